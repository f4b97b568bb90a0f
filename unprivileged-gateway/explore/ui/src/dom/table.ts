// Builds a table from a list of columns, and the small bar chart that a cell can contain.
import { fill, h, type Child } from './element';

/** A column's title, the function that renders a cell, and the CSS classes of its cells. */
export type Column<T> = readonly [string, (row: T) => Child, string?];

export function table<T>(label: string, columns: readonly Column<T>[], rows: readonly T[]): HTMLElement {
  const heads = columns.map(([title, , cls]) => h('th', { class: cls }, title));
  const cells = (row: T) =>
    columns.map(([title, cell, cls]) => h('td', { class: cls, 'data-title': title }, cell(row)));
  return h(
    'table.list',
    { 'aria-label': label },
    h('thead', h('tr', heads)),
    h(
      'tbody',
      rows.map((row) => h('tr', cells(row))),
    ),
  );
}

/** Draws one bar per value, scaled from zero. Bars above `limit` have the colour of a warning. */
export function trend(
  values: readonly (number | null)[],
  cls = '',
  show: (value: number) => string = String,
  limit = Infinity,
): HTMLElement {
  const max = Math.max(0, ...values.map((value) => value ?? 0)) || 1;
  const label = `oldest first: ${values.map((value) => (value === null ? 'none' : show(value))).join(', ')}`;
  const bar = (value: number | null) =>
    h('i', { class: !value ? 'zero' : value > limit && 'wait', style: { height: `${(100 * (value ?? 0)) / max}%` } });
  return h('span.trend', { class: cls, role: 'img', 'aria-label': label, title: label }, values.map(bar));
}

/** Works like `fill`, but restores the focus to the link or summary that had it, or else to the one in its place. */
export function refill(host: HTMLElement, ...content: Child[]): void {
  const all = () => [...host.querySelectorAll<HTMLElement>('a, summary')];
  const focused = all().find((link) => link === document.activeElement);
  const alike = () => all().filter((link) => link.getAttribute('href') === focused?.getAttribute('href'));
  const [amongAlike, amongAll] = focused ? [alike().indexOf(focused), all().indexOf(focused)] : [-1, -1];
  fill(host, content);
  (alike()[amongAlike] ?? all()[amongAll])?.focus({ preventScroll: true });
}
