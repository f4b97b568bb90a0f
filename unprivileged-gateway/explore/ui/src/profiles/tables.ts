// The flame graph's data as tables: the top functions, or the callers and callees of one function.
import { h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { LISTED_LETTERS, shortened } from './names';
import { KINDS, TRUNCATED, around, functions, matching, nameAt, type Fn, type Tree } from './tree';

const ROWS_MAX = 60;
const SIDE_MAX = 12;
const BAR_PX = 90;

export type Order = 'self' | 'total';

const swatch = (kind: number) => h('span.fsw', { class: `k${kind}`, role: 'img', 'aria-label': KINDS[kind] ?? '' });

export function topTable(
  tree: Tree,
  all: readonly Fn[],
  q: string,
  period_ns: number,
  choose: (key: number) => void,
  [order, sort]: [Order, (order: Order) => void],
): Child {
  const flags = matching(tree, q);
  const found = all.filter((fn) => !flags || flags[Math.floor(fn.key / KINDS.length)] === 1);
  const rows = found.sort((a, b) => b[order] - a[order]).slice(0, ROWS_MAX);
  const totalSamples = tree.total[0] || 1;
  const maxSelf = all[0]?.self || 1;
  const sortable = (by: Order, title: string) =>
    h(
      'th.r',
      by === order ? { 'aria-sort': 'descending' } : null,
      h('button.open', { onclick: () => sort(by) }, title),
    );
  if (!rows.length) return h('p.dim.pad', q ? 'No functions match.' : 'No samples in this time range.');
  const row = (fn: Fn) =>
    h(
      'tr',
      { testid: 'function-row' },
      h(
        'td.clip.mono',
        { title: fn.file ? `${fn.name}\n${fn.file}` : fn.name },
        h('button.open', { onclick: () => choose(fn.key) }, h('bdi', shortened(fn.name, LISTED_LETTERS))),
      ),
      h('td.dim', swatch(fn.kind), h('span.hide-s', { 'aria-hidden': 'true' }, KINDS[fn.kind])),
      h('td.r', format.percent(fn.self / totalSamples, 2)),
      h(
        'td.hide-s',
        { 'aria-hidden': 'true' },
        h('span.self-bar', {
          class: `k${fn.kind}`,
          style: { width: `${Math.max(1, (fn.self / maxSelf) * BAR_PX)}px` },
        }),
      ),
      h('td.r', format.percent(fn.total / totalSamples, 2)),
      h('td.r.hide-s', format.dur((fn.self * period_ns) / 1e9)),
    );
  return [
    h(
      'table',
      { 'aria-label': `Functions by ${order} time` },
      h(
        'thead',
        h(
          'tr',
          h('th', 'Function'),
          h('th', 'Origin'),
          sortable('self', 'Self'),
          h('th.hide-s', h('span.vh', 'Self as a bar')),
          sortable('total', 'Total'),
          h('th.r.hide-s', 'Time'),
        ),
      ),
      h('tbody', rows.map(row)),
    ),
    found.length > ROWS_MAX
      ? h('p.dim.pad', `${format.int(found.length - ROWS_MAX)} more; search to narrow the list.`)
      : null,
  ];
}

/** Lists the direct callers and callees of a function, with their share of its samples. */
export function callersAndCallees(tree: Tree, fn: Fn, choose: (key: number) => void): Child {
  const totalSamples = tree.total[0] || 1;
  const side = (title: string, direction: 'callers' | 'callees', own: string): HTMLElement => {
    const near = around(tree, fn.key, direction);
    const middle = near.kids[near.first[0] ?? 0] ?? 0;
    const base = near.total[middle] || 1;
    const kids = [...near.kids.subarray(near.first[middle], near.first[middle + 1])];
    const rows: [Child, number, number][] = kids.map((kid) => {
      const key = (near.name[kid] ?? 0) * KINDS.length + (near.kind[kid] ?? 0);
      return [
        h('button.open', { onclick: () => choose(key) }, h('bdi', shortened(nameAt(near, kid), LISTED_LETTERS))),
        near.kind[kid] ?? 0,
        near.total[kid] ?? 0,
      ];
    });
    if (near.self[middle]) rows.push([h('span.dim', own), fn.kind, near.self[middle] ?? 0]);
    rows.sort((a, b) => b[2] - a[2]);
    return h(
      'div.c6',
      h(
        'table',
        { 'aria-label': title },
        h('thead', h('tr', h('th', title), h('th.r', 'Share'), h('th.r', 'Samples'))),
        h(
          'tbody',
          rows
            .slice(0, SIDE_MAX)
            .map(([name, kind, n]) =>
              h(
                'tr',
                h('td.clip.mono', swatch(kind), name),
                h('td.r', format.percent(n / base)),
                h('td.r', format.int(n)),
              ),
            ),
        ),
      ),
      rows.length > SIDE_MAX ? h('p.dim', `${rows.length - SIDE_MAX} more in the graph`) : null,
    );
  };
  return [
    h(
      'div.head',
      h('h2.mono', h('bdi', fn.name)),
      h(
        'span.note',
        `self ${format.percent(fn.self / totalSamples, 2)}, total ${format.percent(fn.total / totalSamples, 2)}, ` +
          `${KINDS[fn.kind] ?? ''}${fn.file ? `, ${fn.file}` : ''}`,
      ),
    ),
    h(
      'div.cols',
      { testid: 'sandwich' },
      side('Called by', 'callers', fn.kind === TRUNCATED ? '(stack truncated)' : '(root of the stack)'),
      side('Calls', 'callees', '(self)'),
    ),
  ];
}

export const ranked = functions;

/** Returns a legend of the frame origins that occur in the tree. */
export function legend(tree: Tree): HTMLElement {
  return h(
    'div.legend',
    KINDS.map(
      (word, kind) =>
        tree.kind.includes(kind) && h('span', h('span.fsw', { class: `k${kind}`, 'aria-hidden': 'true' }), word),
    ),
  );
}
