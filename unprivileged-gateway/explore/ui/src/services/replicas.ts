// The cores, the memory and the restarts of each pod or process of a service.
import { getJson } from '../api/client';
import type { Replica, ReplicasResponse } from '../api/types';
import type { PageContext } from '../app';
import { fill, h } from '../dom/element';
import * as format from '../dom/format';
import { head } from '../dom/parts';
import { refill, table, trend, type Column } from '../dom/table';
import { errorNotice } from '../placeholders';
import { Pace } from '../search/pace';
import { coverageNotice } from '../search/status';
import { routeOf } from '../shell/router';
import { named, none, to } from './figures';

/** The probe sends a profile this often. */
const REFRESH_MS = 15_000;

function columnsOf(service: string): Column<Replica>[] {
  const profile = ({ pod, pid }: Replica) => routeOf('profiles', { service, pod, pid: String(pid ?? '') });
  const restarts = ({ restarts_ms }: Replica) =>
    restarts_ms.length ? `${restarts_ms.length}, last at ${format.time(restarts_ms.at(-1) ?? 0)}` : none();
  return [
    [
      'Replica',
      (r) => [to(profile(r), named(r.pod || `${r.program} ${r.pid}`)), ' ', h('span.dim', named(r.node))],
      'lead',
    ],
    ['Cores', (r) => to(profile(r), format.num(r.cores)), 'r'],
    ['Memory', (r) => (r.resident_bytes === null ? none() : format.bytes(r.resident_bytes)), 'r'],
    ['Restarts', restarts, 'r'],
    ['Seen', (r) => format.interval([r.first_ms, r.last_ms]), 'r'],
    ['Memory over time', (r) => trend(r.memory_trend, 'dim', format.bytes), 'curve'],
  ];
}

/** Returns a section that keeps itself current. It is hidden while the probe has no profile of the service. */
export function replicas({ app: { time }, scope }: PageContext, name: string): HTMLElement {
  const content = h('div.tw');
  const el = h('section.sec', { hidden: true, 'aria-label': 'Replicas' }, head('Replicas', 'from the probe'), content);
  const nextSignal = scope.successiveSignals();
  const pace = new Pace();
  const load = async () => {
    const signal = nextSignal();
    try {
      const response = await getJson<ReplicasResponse>('service/replicas', { name, ...time.toQuery(null) }, signal);
      el.hidden = response.replicas.length === 0;
      refill(
        content,
        !el.hidden && [coverageNotice(response.searched), table('Replicas', columnsOf(name), response.replicas)],
      );
    } catch (cause) {
      if (!signal.aborted) fill(content, errorNotice(cause));
    }
  };
  const reload = () => void pace.run(load, REFRESH_MS);
  scope.add(time.changed.on(reload));
  let isFirst = true;
  scope.every(REFRESH_MS, () => {
    if (isFirst || (time.live && pace.isDue)) reload();
    isFirst = false;
  });
  return el;
}
