// Compares two time ranges, largest change first. It uses each function's share, because the ranges differ in length.
import { h } from '../dom/element';
import * as format from '../dom/format';
import { table, type Column } from '../dom/table';
import { LISTED_LETTERS, shortened } from './names';
import { functions, type Tree } from './tree';

const ROWS_MAX = 50;

interface Change {
  name: string;
  self: [number, number];
  total: [number, number];
}

const growth = ([before, now]: [number, number]) => now - before;

export function changes(baseline: Tree, current: Tree): Change[] {
  const byName = new Map<string, Change>();
  [baseline, current].forEach((tree, side) => {
    for (const { name, kind, self, total } of functions(tree)) {
      const change = byName.get(kind + name) ?? { name, self: [0, 0], total: [0, 0] };
      [change.self[side], change.total[side]] = [self / (tree.total[0] || 1), total / (tree.total[0] || 1)];
      byName.set(kind + name, change);
    }
  });
  return [...byName.values()].sort(
    (a, b) =>
      Math.abs(growth(b.self)) - Math.abs(growth(a.self)) || Math.abs(growth(b.total)) - Math.abs(growth(a.total)),
  );
}

const points = (n: number) =>
  h('span', { class: n > 0.01 ? 'risk' : n < -0.01 ? 'ok' : 'dim' }, `${n > 0 ? '+' : ''}${(100 * n).toFixed(1)}`);

const COLUMNS: Column<Change>[] = [
  ['Function', (c) => h('bdi.mono', { title: c.name }, shortened(c.name, LISTED_LETTERS)), 'lead'],
  ['Self, baseline', (c) => format.percent(c.self[0]), 'r'],
  ['Self, selected', (c) => format.percent(c.self[1]), 'r'],
  ['Self change, % points', (c) => points(growth(c.self)), 'r'],
  ['Total change, % points', (c) => points(growth(c.total)), 'r'],
];

export function comparison(baseline: Tree, current: Tree, q: string): HTMLElement {
  return table(
    'Changes from the baseline',
    COLUMNS,
    changes(baseline, current)
      .filter((c) => c.name.toLowerCase().includes(q.toLowerCase()))
      .slice(0, ROWS_MAX),
  );
}
