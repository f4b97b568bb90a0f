// The detail view of one metric, with grouping, label filters and a table of values.
import type { PageContext } from '../app';
import type { SeriesName } from '../api/types';
import { last, type Line } from '../chart/lines';
import { fill, h, region } from '../dom/element';
import * as format from '../dom/format';
import { button, copy, segments } from '../dom/parts';
import { MetricChart, type View } from './chart';
import { planOf } from './host_dashboard';
import { histogramOf, isCounter, selector, splitting } from './series_semantics';

const ROWS_MAX = 60;
const PARTS = [
  ['_bucket', 'Quantiles'],
  ['_count', 'Count'],
  ['_sum', 'Sum'],
] as const;

export function detail(
  context: PageContext,
  row: SeriesName,
  rows: ReadonlyMap<string, SeriesName>,
  view: View,
  changed: () => void,
  open: (name: string, view?: View) => void,
): { el: HTMLElement; chart: MetricChart } {
  const body = h('tbody');
  const note = h('p.dim');
  const drawn = (lines: Line[], response: { cut: number }, show: (n: number) => string) => {
    fill(
      body,
      lines.slice(0, ROWS_MAX).map((line) => values(line, show)),
    );
    const hidden = Math.max(0, lines.length - ROWS_MAX) + response.cut;
    fill(
      note,
      hidden > 0 ? `${format.int(hidden)} more series not shown. Split by another label or add a filter.` : null,
    );
  };
  const plan = { ...planOf(row), note: '' };
  const chart = new MetricChart(context, plan, rows, view, undefined, drawn);
  chart.el.classList.add('wide');
  const change = (next: Partial<View>) => {
    Object.assign(view, next);
    chart.change({ ...view });
    changed();
  };
  const labels = splitting(row).filter((label) => label !== 'le');
  const choose = (
    label: string,
    chosen: string | undefined,
    options: [string, string][],
    pick: (value: string) => void,
  ) =>
    h(
      'label.pickone',
      h('span.dim', label),
      h(
        'select',
        { 'aria-label': label, onchange: (e: Event) => pick((e.target as HTMLSelectElement).value) },
        options.map(([value, title]) => h('option', { value, selected: value === chosen }, title)),
      ),
    );
  const bucket = /_bucket$/.test(row.name);
  const split = choose(
    'Split by',
    view.by,
    [
      ['', bucket ? 'p50, p99' : 'automatic'],
      ...labels.map((l): [string, string] => [l, `${l} (${row.labels[l]?.length ?? 0})`]),
      ['*', 'individual series'],
    ],
    (by) => change({ by }),
  );
  // The prefix distinguishes the empty value, which selects the series without the label, from "all".
  const filters = labels.map((label) =>
    choose(
      label,
      label in view.where ? `=${view.where[label]}` : '',
      [['', 'all'], ...(row.labels[label] ?? []).map((v): [string, string] => [`=${v}`, v || '(none)'])],
      (value) => {
        const where = { ...view.where };
        if (value) where[label] = value.slice(1);
        else delete where[label];
        change({ where });
      },
    ),
  );
  const parts = PARTS.map(([suffix, title]) => [histogramOf(row.name) + suffix, title] as const);
  const siblings = parts.filter(([name]) => rows.has(name));
  const kind =
    `${row.type || 'untyped'}${isCounter(row.type, row.name) ? ', shown as a rate per second' : ''}, ` +
    `${format.int(row.series)} series`;
  const fixed = Object.entries(row.labels)
    .filter(([, v]) => v.length === 1)
    .map(([label, v]) => h('span.chip', h('span.dim', label), v[0]));
  const el = h(
    'div.metric',
    { testid: 'metric-detail' },
    h(
      'div.row',
      button('All metrics', () => open('')),
      button('Copy query', () => copy(selector(row.name, view.where, view.service))),
      siblings.length > 1 && segments('Part of the histogram', siblings, row.name, (name) => open(name, view)).el,
    ),
    h('p.t2', row.help || 'This metric has no help text.', ' ', h('span.dim', kind)),
    fixed.length ? h('div.chips.gap', fixed) : null,
    h('div.row.gap', labels.length || bucket ? split : null, filters),
    chart.el,
    h(
      'div.tw',
      region('Values of the chart'),
      h(
        'table',
        h(
          'thead',
          h(
            'tr',
            h('th', 'Series'),
            ['Now', 'Min', 'Max'].map((t) => h('th.r', t)),
          ),
        ),
        body,
      ),
    ),
    note,
  );
  return { el, chart };
}

function values(line: Line, show: (n: number) => string): HTMLElement {
  let [min, max] = [NaN, NaN];
  for (const [, v] of line.points) {
    if (v === null) continue;
    if (!(v >= min)) min = v;
    if (!(v <= max)) max = v;
  }
  return h(
    'tr',
    h('td.clip.mono', { title: line.name }, h('span.sw', { style: { '--sig': `var(${line.color})` } }), line.name),
    [last(line), min, max].map((v) => h('td.r', show(v))),
  );
}
