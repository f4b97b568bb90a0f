// A table from a list of columns, and the small bar chart of a cell.
import { fill, h, type Child } from './element';

/** Title, content, and the classes of its cells. */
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
  const most = Math.max(1, ...counts);
  return h(
    'span.trend',
    { class: cls, role: 'img', 'aria-label': `oldest first: ${counts.join(', ')}` },
    counts.map((n) => h('i', { class: !n && 'zero', style: { height: `${(100 * n) / most}%` } })),
  );
}

/** As `fill`, and a link that had the focus has it again. */
export function refill(host: HTMLElement, ...content: Child[]): void {
  const href = host.querySelector('a:focus')?.getAttribute('href');
  fill(host, content);
  if (href) host.querySelector<HTMLElement>(`a[href="${CSS.escape(href)}"]`)?.focus({ preventScroll: true });
}
