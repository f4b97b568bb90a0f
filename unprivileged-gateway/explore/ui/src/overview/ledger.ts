// The ledger checks accepted = sent + waiting + quarantined + dropped + damaged + unwanted for each destination.
// It shows the exact counters of /api/v1/status and /metrics, without rounding.
import type { DestinationStatus, SignalName, StatusResponse } from '../api/types';
import { h, region, text, setClass } from '../dom/element';
import * as format from '../dom/format';
import { head } from '../dom/parts';
import { isStalled, isView, nameOf } from '../status';
import type { Part } from './page';
import { SIGNALS } from './pipeline';

/** Returns the number of accepted records that the six outcomes do not account for. */
export const unexplained = (d: DestinationStatus) =>
  d.accepted - (d.sent + d.waiting.records + d.quarantined + d.dropped + d.damaged + d.unwanted);

type Cell = { text: string; style: string };
const count = (n: number | null, style = ''): Cell => ({
  text: n === null ? '' : format.int(n),
  style: n ? style : 'z',
});
const isDelayed = (d: DestinationStatus) => isStalled(d) || d.state === 'removed' || (d.waiting.oldest_age_s ?? 0) > 10;
function balance(d: DestinationStatus): Cell {
  if (d.unaccounted) return { text: `${format.int(d.unaccounted)} unaccounted`, style: 'bad' };
  const off = unexplained(d);
  return off ? { text: `off by ${format.int(off)}`, style: 'bad' } : { text: 'yes', style: 'z' };
}

const COLUMNS: { title: string; cell: (d: DestinationStatus, refused: number | null) => Cell }[] = [
  { title: 'Accepted', cell: (d) => count(d.accepted) },
  { title: 'Sent', cell: (d) => count(d.sent) },
  { title: 'Waiting', cell: (d) => count(d.waiting.records, isDelayed(d) ? 'hold' : '') },
  { title: 'Quarantined', cell: (d) => count(d.quarantined) },
  { title: 'Dropped', cell: (d) => count(d.dropped, d.given_up ? 'bad' : '') },
  { title: 'Damaged', cell: (d) => count(d.damaged, 'bad') },
  { title: 'Filtered', cell: (d) => count(d.unwanted) },
  { title: 'Balanced', cell: balance },
  { title: 'Refused (kept by sender)', cell: (_, refused) => count(refused, 'bad') },
];

export function ledger(): Part {
  const body = h('tbody');
  const rules = h('p.dim.gap', { testid: 'dropped-by' });
  const scope = h('p.dim.gap', { testid: 'ledger-scope' });
  const rows = new Map<string, { el: HTMLElement; cells: HTMLElement[] }>();
  const table = h(
    'table.ledger',
    h(
      'thead',
      h(
        'tr',
        h('th', 'Signal'),
        h('th', 'Destination'),
        COLUMNS.map(({ title }) => h('th.r', title)),
      ),
    ),
    body,
  );
  return {
    el: h(
      'section.sec',
      head(
        'Ledger since startup',
        'accepted = sent + waiting + quarantined + dropped + damaged + filtered, held back or sampled out',
      ),
      h('div.tw', region('Ledger'), table),
      scope,
      rules,
    ),
    update(status) {
      const destinations = status.nodes?.destinations ?? status.destinations;
      text(scope, status.nodes ? `These are the sums of ${format.counted(status.nodes.count, 'node')}.` : '');
      scope.hidden = !status.nodes;
      for (const [key, { el }] of rows) el.hidden = !destinations.some((d) => nameOf(d) === key);

      const dropping = destinations.filter((d) => d.dropped_by?.length);
      text(rules, dropping.map(droppedBy).join(' '));
      rules.hidden = !dropping.length;
      const seen = new Set<SignalName>();
      for (const d of destinations) {
        const key = nameOf(d);
        let row = rows.get(key);
        if (!row) {
          row = newRow(d);
          rows.set(key, row);
          body.append(row.el);
        }
        write(row.cells, d, refusedAtIntake(status, d, seen));
      }
    },
  };
}

function droppedBy(d: DestinationStatus): string {
  const parts = d.dropped_by.map(
    ({ rule, records, is_loss }) =>
      `${format.int(records)} ${is_loss ? 'lost to' : 'by the rule'} ${format.shown(rule)}`,
  );
  return `Dropped for ${nameOf(d)}: ${parts.join(', ')}.`;
}

function newRow(d: DestinationStatus): { el: HTMLElement; cells: HTMLElement[] } {
  const cells = COLUMNS.map(() => h('td.r'));
  const titles = d.signals.map((name) =>
    h('span', { class: name }, h('span.sw'), SIGNALS.find((s) => s.name === name)?.title ?? name),
  );
  const name = [nameOf(d), isView(d) && h('span.dim.hide-s', ' web UI')];
  return {
    el: h('tr', { testid: 'ledger-row', 'data-name': nameOf(d) }, h('td.sigs', titles), h('td', name), cells),
    cells,
  };
}

/** Requests are refused before they reach a destination, so the count appears only in each signal's first row. */
function refusedAtIntake(status: StatusResponse, d: DestinationStatus, seen: Set<SignalName>): number | null {
  const fresh = d.signals.filter((signal) => !seen.has(signal));
  for (const signal of fresh) seen.add(signal);
  if (!fresh.length) return null;
  const own = (signal: SignalName) => Object.values(status.signals[signal]?.refused ?? {}).reduce((a, b) => a + b, 0);
  return fresh.reduce((sum, signal) => sum + (status.nodes?.refused[signal] ?? own(signal)), 0);
}

function write(cells: HTMLElement[], d: DestinationStatus, refused: number | null): void {
  COLUMNS.forEach((column, i) => {
    const [el, cell] = [cells[i], column.cell(d, refused)];
    if (!el) return;
    text(el, cell.text);
    setClass(el, `r ${cell.style}`.trim());
  });
}
