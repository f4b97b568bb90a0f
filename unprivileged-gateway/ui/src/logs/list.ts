// The list of log lines, newest last, with at most ROWS_MAX rows in the DOM. The arrow keys move between rows, and
// Enter or a click expands one.
import type { AroundResponse, LogLine } from '../api/types';
import { fill, h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { button, copy, keyValues } from '../dom/parts';
import type { PageLifecycle } from '../page_lifecycle';
import { narrow } from '../theme';
import { levelClass } from './facets';
import { jsonFields } from './fields';

const ROWS_MAX = 400;
const MARKS_MAX = 16;
const NEAR_END_PX = 30;
const RESOURCE = /^(cloud|container|deployment|host|k8s|os|process|scope|service|telemetry)_/;

interface Actions {
  scope: PageLifecycle;
  pause(): void;
  follow(): void;
  older(before: string): void;
  only(service: string): void;
  /** Returns the address of the lines around a line. */
  around(id: string): string;
  /** Called with the ID of an expanded line, or with an empty string when the line is collapsed. */
  opened(id: string): void;
}

export class LogList {
  readonly el = h('div.loglist', { tabindex: '0', role: 'group', 'aria-label': 'Log lines, newest last' });
  readonly #lines = new WeakMap<Element, LogLine>();
  readonly #more = h('button.linklike.older', { type: 'button', onclick: () => this.#loadOlder() }, 'Older lines');
  /** The last scroll position set by code, which distinguishes the resulting scroll event from the user's. */
  #placed = -1;

  constructor(private readonly actions: Actions) {
    actions.scope.listen(this.el, 'scroll', () => this.#scrolled());
    this.el.addEventListener('keydown', (e) => this.#key(e));
    this.el.addEventListener('click', (e) => this.#click(e));
  }

  show(lines: LogLine[], q: string, open: string): void {
    fill(
      this.el,
      this.#more,
      ordered(lines).map((line) => this.#row(line, q)),
    );
    const expanded = open && this.el.querySelector<HTMLElement>(`.lg[data-id="${CSS.escape(open)}"]`);
    if (expanded) this.#toggle(expanded);
    this.#toEnd();
  }

  /** Shows a line among its neighbours, in the order in which they were written. */
  showAround({ lines, has_earlier, has_later }: AroundResponse, q: string, widen: (() => void) | null): void {
    const more = (label: string) => widen && h('button.linklike.older', { type: 'button', onclick: widen }, label);
    const rows = lines.map((line) => this.#row(line, q));
    fill(this.el, has_earlier && more('Earlier lines'), rows, has_later && more('Later lines'));
    const chosen = rows[lines.findIndex((line) => !line.is_context)];
    chosen?.setAttribute('aria-current', 'true');
    chosen?.scrollIntoView({ block: 'center' });
    chosen?.focus({ preventScroll: true });
  }

  showMessage(what: Child): void {
    fill(this.el, what);
  }

  append(lines: LogLine[], q: string, skipped: number): void {
    if (!this.el.querySelector('.lg')) fill(this.el, this.#more);
    // Skip the lines that a reload has already added.
    const newest = this.#ids().reduce((a, b) => (a > b ? a : b), '');
    const fresh = ordered(lines).filter((line) => line.id > newest);
    if (!fresh.length) return;
    if (skipped > 0)
      this.el.append(
        h(
          'div.skipped',
          `${format.counted(skipped, 'line')} arrived too fast to display. Add a filter, or use "Older lines".`,
        ),
      );
    // Services send in batches, so a line may belong before some that are shown.
    let next: Element | null = null;
    for (const line of fresh.reverse()) {
      for (
        let row: Element | null = next ? next.previousElementSibling : this.el.lastElementChild;
        row && byTime(this.#lines.get(row) ?? line, line) > 0;
        row = row.previousElementSibling
      )
        next = row;
      next = this.el.insertBefore(this.#row(line, q), next);
    }
    this.#trim('first');
    this.#toEnd();
  }

  prepend(lines: LogLine[], q: string): void {
    if (!lines.length) {
      this.#more.remove();
      return;
    }
    const height = this.el.scrollHeight;
    this.#more.after(...ordered(lines).map((line) => this.#row(line, q)));
    this.#place(this.el.scrollTop + this.el.scrollHeight - height);
    this.#trim('last');
  }

  #loadOlder(): void {
    const [first = '', ...rest] = this.#ids();
    this.actions.pause();
    if (first) this.actions.older(rest.reduce((a, b) => (a < b ? a : b), first));
  }

  /** Returns the IDs of the displayed lines. IDs sort as text in order of arrival, as the `before` parameter does. */
  #ids(): string[] {
    return [...this.el.querySelectorAll<HTMLElement>('.lg')].map((row) => row.dataset['id'] ?? '');
  }

  #trim(end: 'first' | 'last'): void {
    while (this.el.childElementCount > ROWS_MAX) {
      const victim =
        end === 'last'
          ? this.el.lastElementChild
          : this.#more.isConnected
            ? this.#more.nextElementSibling
            : this.el.firstElementChild;
      victim?.remove();
    }
  }

  #toEnd(): void {
    this.#place(this.el.scrollHeight);
  }

  #place(top: number): void {
    this.el.scrollTop = top;
    this.#placed = this.el.scrollTop;
  }

  #scrolled(): void {
    if (Math.abs(this.el.scrollTop - this.#placed) <= 1) return;
    this.#placed = -1;
    const end = this.el.scrollHeight - this.el.scrollTop - this.el.clientHeight < NEAR_END_PX;
    if (!end) this.actions.pause();
  }

  #row(line: LogLine, q: string): HTMLElement {
    const ms = format.nanosToMs(line.ts_ns);
    const el = h(
      'div.lg',
      {
        class: levelClass(line.level),
        tabindex: '-1',
        role: 'button',
        'aria-expanded': 'false',
        'data-testid': 'log-line',
        'data-id': line.id,
      },
      h('i'),
      h('span.ts', Number.isFinite(ms) ? format.time(ms, !narrow()) : '–'),
      h('span.lv', { 'data-letter': line.level.charAt(0).toUpperCase() }, line.level),
      h('span.ap', line.service),
      h('span.ms', marked(line.line, q)),
    );
    this.#lines.set(el, line);
    return el;
  }

  #click(event: MouseEvent): void {
    const row = event.target instanceof Element ? event.target.closest<HTMLElement>('.lg') : null;
    if (row && !getSelection()?.toString()) this.#toggle(row);
  }

  #toggle(row: HTMLElement): void {
    const next = row.nextElementSibling;
    if (next?.classList.contains('lgx')) {
      next.remove();
      row.setAttribute('aria-expanded', 'false');
      return this.actions.opened('');
    }
    const line = this.#lines.get(row);
    if (!line) return;
    this.actions.pause();
    row.setAttribute('aria-expanded', 'true');
    row.after(this.#details(line));
    row.nextElementSibling?.firstElementChild?.scrollIntoView({ block: 'nearest' });
    this.actions.opened(line.id);
  }

  #details(line: LogLine): HTMLElement {
    const ms = format.nanosToMs(line.ts_ns);
    const block = (title: string, values: Record<string, string>) =>
      h(
        'div',
        h('div.dim', title),
        Object.keys(values).length ? keyValues(Object.entries(values)) : h('div.dim', 'none'),
      );
    const trace = line.trace_id
      ? h(
          'a.btn',
          {
            href:
              `#/traces?id=${encodeURIComponent(line.trace_id)}` +
              (line.span_id ? `&span=${encodeURIComponent(line.span_id)}` : ''),
          },
          'Open trace',
        )
      : null;
    const when = Number.isFinite(ms)
      ? new Date(ms).toISOString().replace(/\.\d+Z$/, `.${line.ts_ns.slice(-9)}Z`)
      : line.ts_ns;
    const { exception_type: type, exception_message: message, exception_stacktrace: stack, ...others } = line.metadata;
    const part = (ofResource: boolean) =>
      Object.fromEntries(Object.entries(others).filter(([name]) => RESOURCE.test(name) === ofResource));
    const fields = jsonFields(line.line);
    const ids = {
      ...(line.trace_id ? { trace_id: line.trace_id } : {}),
      ...(line.span_id ? { span_id: line.span_id } : {}),
    };
    return h(
      'div.lgx',
      { 'data-testid': 'log-details' },
      h(
        'div.acts',
        trace,
        h('a.btn', { href: this.actions.around(line.id) }, 'Lines around this one'),
        line.service ? button(`Only ${line.service}`, () => this.actions.only(line.service)) : null,
        button('Copy line', () => copy(line.line)),
      ),
      type || message || stack
        ? h('pre.raw', [[type, message].filter(Boolean).join(': '), stack].filter(Boolean).join('\n'))
        : null,
      fields.length ? block('Fields of the line', Object.fromEntries(fields)) : null,
      block('Structured metadata', { timestamp: when, ...ids, ...part(false) }),
      block('Stream labels', line.labels),
      h('details', h('summary.dim', 'Resource'), keyValues(Object.entries(part(true)))),
    );
  }

  #key(event: KeyboardEvent): void {
    const rows = [...this.el.querySelectorAll<HTMLElement>('.lg')];
    const at = rows.findIndex((row) => row === document.activeElement);
    const by =
      event.key === 'ArrowDown' || event.key === 'j' ? 1 : event.key === 'ArrowUp' || event.key === 'k' ? -1 : 0;
    if (by) {
      event.preventDefault();
      this.actions.pause();
      rows[at < 0 ? rows.length - 1 : Math.max(0, Math.min(rows.length - 1, at + by))]?.focus();
    } else if ((event.key === 'Enter' || event.key === ' ') && at >= 0 && event.target === rows[at]) {
      event.preventDefault();
      const row = rows[at];
      if (row) this.#toggle(row);
    }
  }
}

/** Sorts by timestamp, then by arrival. Timestamps are decimal strings, so a shorter one is earlier. */
export function ordered(lines: LogLine[]): LogLine[] {
  return [...lines].sort(byTime);
}

const byText = (a: string, b: string) => (a < b ? -1 : a > b ? 1 : 0);
const byTime = (a: LogLine, b: LogLine) =>
  a.ts_ns.length - b.ts_ns.length || byText(a.ts_ns, b.ts_ns) || byText(a.id, b.id);

/** Highlights the words and phrases of the search. */
function marked(line: string, q: string): Child {
  const terms = (q.match(/-?"[^"]+"|\S+/g) ?? [])
    .filter((term) => !term.startsWith('-'))
    .map((term) => term.replace(/^"(.+)"$/, '$1').replace(/[^\w\s]/g, '\\$&'));
  return terms.length
    ? line
        .split(new RegExp(`(${terms.join('|')})`, 'i'))
        .map((part, i) => (i % 2 && i < 2 * MARKS_MAX ? h('mark', part) : part))
    : line;
}
