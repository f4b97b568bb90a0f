// Searches the gateway's data for the command palette: services, metrics, targets, processes and trace IDs.
// Any text can also be searched for in logs and traces.
import type { PageName } from '../app';
import { getJson } from '../api/client';
import type {
  ProcessesResponse,
  SeriesResponse,
  ServiceMapResponse,
  ServicesResponse,
  TargetsResponse,
} from '../api/types';
import { keyOfNode } from '../services/figures';
import { addressOf } from '../targets/list';
import type { Entry } from './palette';
import { routeOf } from './router';

const EACH_MAX = 8;

const entry = (group: string, name: string, hint: string, page: PageName, args: Record<string, string>): Entry => ({
  group,
  name,
  hint,
  run: () => void (location.hash = routeOf(page, args)),
});

export async function lookUp(typed: string, hasView: boolean): Promise<Entry[]> {
  const text = typed.toLowerCase();
  if (/^[0-9a-f]{32}$/.test(text)) return [entry('Trace', text, '', 'traces', { id: text })];
  const matching = (entries: Entry[]) =>
    entries.filter((e) => `${e.name} ${e.hint}`.toLowerCase().includes(text)).slice(0, EACH_MAX);
  const inView = () => [
    getJson<ServicesResponse>('services', { scope: 'cluster' }).then((a) =>
      matching(a.services.map((s) => entry('Service', s.name, '', 'services', { name: s.name }))),
    ),
    getJson<ServiceMapResponse>('service_map', { scope: 'cluster' }).then((a) =>
      matching(a.nodes.map(({ node }) => entry('Map', node.name, '', 'map', { focus: keyOfNode(node) }))),
    ),
    getJson<SeriesResponse>('series', { q: text, limit: EACH_MAX, scope: 'cluster' }).then((a) =>
      a.names.map(({ name }) => entry('Metric', name, '', 'metrics', { name, q: name })),
    ),
    getJson<ProcessesResponse>('processes').then((a) =>
      matching(
        a.groups.flatMap((g) =>
          g.processes.map((p) =>
            entry('Process', p.service || p.script || p.comm, `${p.comm} ${p.pid || ''}`, 'profiles', {
              service: g.service,
              pid: String(p.pid),
            }),
          ),
        ),
      ),
    ),
  ];
  const targets = getJson<TargetsResponse>('targets', {
    state: 'active',
    search: text,
    limit: EACH_MAX,
    scope: 'cluster',
  }).then((a) =>
    a.data.activeTargets.map((t) =>
      entry('Target', addressOf(t), t.health, 'targets', { q: t.labels['instance'] ?? text, job: t.scrapePool }),
    ),
  );
  const results = await Promise.allSettled([...(hasView ? inView() : []), targets]);
  return [
    ...results.flatMap((result) => (result.status === 'fulfilled' ? result.value : [])),
    entry('Search', 'Logs with this text', typed, 'logs', { q: typed }),
    entry('Search', 'Traces with this text', typed, 'traces', { q: typed }),
  ];
}
