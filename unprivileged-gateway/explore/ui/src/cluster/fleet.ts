// The table of nodes that report to this gateway, most urgent first. It is hidden while there are none.
import type { PageContext } from '../app';
import { getJson } from '../api/client';
import type { FleetResponse, FleetNode } from '../api/types';
import { fill, h, region } from '../dom/element';
import * as format from '../dom/format';
import { stateMark, type State } from '../dom/parts';

const POLL_MS = 5_000;
const ROWS_MAX = 500;
const STATES: Record<FleetNode['state'], State> = { ok: 'ok', behind: 'wait', silent: 'wait', failing: 'risk' };
const duration = (ms: number) => format.dur(ms / 1000);

export function fleet({ scope }: PageContext): HTMLElement {
  const [rows, note] = [h('tbody'), h('span.note')];
  const heads = h(
    'tr',
    ['Node', 'State', 'Version'].map((title) => h('th', title)),
    ['Lag', 'Backlog', 'Lost'].map((title) => h('th.r', title)),
    h('th', 'Last error'),
  );
  const table = h('div.tw', region('Nodes that report to this gateway'), h('table', h('thead', heads), rows));
  const section = h('section.sec', { testid: 'fleet' }, h('div.head', h('h2', 'Nodes'), note), table);
  section.hidden = true;
  const load = async () => {
    try {
      const { total, nodes } = await getJson<FleetResponse>('fleet', { limit: ROWS_MAX }, scope.signal);
      section.hidden = total === 0;
      fill(
        note,
        `${format.int(total)} reporting to this gateway` +
          (total > nodes.length ? `; the ${nodes.length} most urgent are shown` : ''),
      );
      fill(rows, nodes.map(row));
    } catch {
      fill(note, 'outdated because the last request to the gateway failed');
    }
  };
  scope.every(POLL_MS, () => void load());
  void load();
  return section;
}

function row(node: FleetNode): HTMLElement {
  const lost = [
    node.lost_bytes && format.bytes(node.lost_bytes),
    node.lost_records && format.counted(node.lost_records, 'record'),
  ]
    .filter(Boolean)
    .join(', ');
  return h(
    'tr',
    { testid: 'node-row' },
    h('td', h('b', format.shown(node.name))),
    h(
      'td',
      stateMark(STATES[node.state]),
      node.state === 'silent' ? ` silent for ${duration(node.report_age_ms)}` : ` ${node.state}`,
    ),
    h('td.mono', format.shown(node.version)),
    h('td.r', node.lag_ms ? duration(node.lag_ms) : 'none'),
    h('td.r', format.bytes(node.waiting_bytes)),
    h(lost ? 'td.r.bad' : 'td.r', lost || 'none'),
    h(
      'td',
      { style: { 'white-space': 'normal', 'min-width': '20em' } },
      node.last_error && `${duration(node.error_age_ms + node.report_age_ms)} ago: ${format.shown(node.last_error)}`,
    ),
  );
}
