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
    h('thead', null, h('tr', null, heads)),
    h(
      'tbody',
      null,
      rows.map((row) => h('tr', null, cells(row))),
    ),
  );
}

export function trend(counts: readonly number[], cls = ''): HTMLElement {
  const max = Math.max(1, ...counts);
  return h(
    'span.trend',
    { class: cls, role: 'img', 'aria-label': `oldest first: ${counts.join(', ')}` },
    counts.map((n) => h('i', { class: !n && 'zero', style: { height: `${(100 * n) / max}%` } })),
  );
}

/** Works like `fill`, but restores the focus to the link that had it. */
export function refill(host: HTMLElement, ...content: Child[]): void {
  const href = host.querySelector('a:focus')?.getAttribute('href');
  fill(host, content);
  if (href) host.querySelector<HTMLElement>(`a[href="${CSS.escape(href)}"]`)?.focus({ preventScroll: true });
}
