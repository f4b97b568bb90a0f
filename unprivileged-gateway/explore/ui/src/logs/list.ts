// The list of log lines, newest last, with at most ROWS_MAX rows in the DOM. The arrow keys move between rows, and
// Enter or a click expands one.
import type { AroundResponse, LogLine } from '../api/types';
import { fill, h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { button, copy, keyValues } from '../dom/parts';
import type { PageLifecycle } from '../page_lifecycle';
import { narrow } from '../theme';
import { levelClass } from './facets';
import { fieldTerm } from '../search/terms';
import { routeOf } from '../shell/router';
import { fieldsOf } from './fields';
import { splitMessage, withException } from './message';
import { identifier, isMemoryId } from './identity';

const ROWS_MAX = 400;
const MARKS_MAX = 16;
const FILTERED_CHARS_MAX = 200;
const NEAR_END_PX = 30;
const RESOURCE = /^(cloud|container|deployment|host|k8s|os|process|scope|service|telemetry)_/;

interface Actions {
  scope: PageLifecycle;
  pause(): void;
  follow(): void;
  /** `before` is the ID of the oldest line from the local view, or empty if lines from disk are shown. */
  older(before: string): void;
  only(service: string): void;
  /** Adds a term to the search. */
  narrow(term: string): void;
  highlights(): readonly string[];
  /** Returns the address of the lines around a line. */
  around(line: LogLine): string;
  /** Returns the address of the lines of a line's pod around its time, or null if it has no pod. */
  pod(line: LogLine): string | null;
  /** Called with the ID of an expanded line, or with an empty string when the line is collapsed. */
  opened(id: string): void;
}

export class LogList {
  readonly el = h('div.loglist', { tabindex: '0', role: 'group', 'aria-label': 'Log lines, newest last' });
  readonly #lines = new WeakMap<Element, LogLine>();
  readonly #more = h('button.linklike.older', { onclick: () => this.#loadOlder() }, 'Older lines');
  /** The last scroll position set by code, which distinguishes the resulting scroll event from the user's. */
  #placed = -1;
  readonly #actions: Actions;

  constructor(actions: Actions) {
    this.#actions = actions;
    actions.scope.listen(this.el, 'scroll', () => this.#scrolled());
    // The lowest line stays in place when a notice above the list appears.
    let height = 0;
    new ResizeObserver(() => {
      if (height > this.el.clientHeight) this.#place(this.el.scrollTop + height - this.el.clientHeight);
      height = this.el.clientHeight;
    }).observe(this.el);
    this.el.addEventListener('keydown', (e) => this.#key(e));
    this.el.addEventListener('click', (e) => this.#click(e));
  }

  /** The displayed lines, oldest first. */
  get lines(): LogLine[] {
    return [...this.el.children].flatMap((row) => this.#lines.get(row) ?? []);
  }

  /** Replaces the lines. Like `prepend`, it takes them newest first. */
  show(lines: LogLine[], open: string): void {
    fill(
      this.el,
      this.#more,
      ordered(lines).map((line) => this.#row(line)),
    );
    this.expand(open);
    this.#toEnd();
  }

  /** Shows a line among its neighbours, in the order in which they were written. */
  showAround({ lines, has_earlier, has_later }: AroundResponse, widen: (() => void) | null): void {
    const more = (label: string) => widen && h('button.linklike.older', { onclick: widen }, label);
    const rows = lines.map((line) => this.#row(line));
    fill(this.el, has_earlier && more('Earlier lines'), rows, has_later && more('Later lines'));
    const chosen = rows[lines.findIndex((line) => !line.is_context)];
    chosen?.setAttribute('aria-current', 'true');
    chosen?.scrollIntoView({ block: 'center' });
    chosen?.focus({ preventScroll: true });
  }

  showMessage(what: Child): void {
    fill(this.el, what);
  }

  /** Takes lines oldest first. `skipped` is Infinity if the number of lines that are missing before them is unknown. */
  append(lines: LogLine[], skipped: number): void {
    if (!this.el.querySelector('.lg')) fill(this.el, this.#more);
    // Skip the lines that a reload has already added.
    const newest = this.#ids().filter(isMemoryId).sort().at(-1) ?? '';
    const fresh = lines.filter((line) => !isMemoryId(line.id) || line.id > newest).sort(byTime);
    if (!fresh.length) return;
    if (skipped > 0)
      this.el.append(
        h(
          'div.skipped',
          `${skipped < Infinity ? format.counted(skipped, 'line') : 'More lines'} arrived too fast to display. ` +
            'Add a filter, or use "Older lines".',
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
      next = this.el.insertBefore(this.#row(line), next);
    }
    this.#trim('first');
    this.#toEnd();
  }

  /** Adds older lines, except for those that are shown already. Returns the number of added lines. */
  prepend(lines: LogLine[]): number {
    const shown = this.lines;
    const known = new Set([...shown, ...identifier()(shown)].map((line) => line.id));
    const added = ordered(lines.filter((line) => !known.has(line.id)));
    if (!added.length) return 0;
    if (!shown.length) fill(this.el, this.#more);
    const height = this.el.scrollHeight;
    // A line that has arrived during the search may be newer than some that are shown.
    let previous: Element = this.#more;
    for (const line of added) {
      const isEarlier = (row: Element | null) => row && byTime(this.#lines.get(row) ?? line, line) < 0;
      while (isEarlier(previous.nextElementSibling)) previous = previous.nextElementSibling ?? previous;
      previous = this.el.insertBefore(this.#row(line), previous.nextSibling);
    }
    this.#place(this.el.scrollTop + this.el.scrollHeight - height);
    this.#trim('last');
    return added.length;
  }

  /** Removes the button for older lines, and keeps the keyboard's focus in the list. */
  endOlder(): void {
    if (document.activeElement === this.#more) this.el.focus();
    this.#more.remove();
  }

  /** Expands a line, if it is shown and collapsed. */
  expand(id: string): void {
    const row = this.el.querySelector<HTMLElement>(`.lg[data-id="${CSS.escape(id)}"][aria-expanded=false]`);
    if (row) this.#toggle(row);
  }

  #loadOlder(): void {
    const ids = this.#ids();
    this.#actions.pause();
    this.#actions.older(ids.every(isMemoryId) ? (ids.sort()[0] ?? '') : '');
  }

  #ids(): string[] {
    return this.lines.map((line) => line.id);
  }

  #trim(end: 'first' | 'last'): void {
    // Lines that are removed at the top can be loaded again.
    if (end === 'first' && this.el.childElementCount > ROWS_MAX && !this.#more.isConnected) this.el.prepend(this.#more);
    while (this.el.childElementCount > ROWS_MAX) {
      const victim = end === 'last' ? this.el.lastElementChild : this.#more.nextElementSibling;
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
    if (!end) this.#actions.pause();
  }

  #row(line: LogLine): HTMLElement {
    const ms = format.nanosToMs(line.ts_ns);
    const highlights = this.#actions.highlights();
    const [body, rest] = splitMessage(line.line, highlights);
    const message = withException(body, line.metadata);
    const el = h(
      'div.lg',
      {
        class: levelClass(line.level),
        tabindex: '-1',
        role: 'button',
        'aria-expanded': 'false',
        testid: 'log-line',
        'data-id': line.id,
      },
      h('i'),
      h('span.ts', Number.isFinite(ms) ? format.stamp(ms, !narrow()) : '–'),
      h('span.lv', { 'data-letter': line.level.charAt(0).toUpperCase() }, line.level),
      h('span.ap', line.service),
      h('span.ms', marked(message, highlights), rest && h('span.dim', ' ', marked(rest, highlights))),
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
      return this.#actions.opened('');
    }
    const line = this.#lines.get(row);
    if (!line) return;
    this.#actions.pause();
    row.setAttribute('aria-expanded', 'true');
    row.after(this.#details(line));
    row.nextElementSibling?.firstElementChild?.scrollIntoView({ block: 'nearest' });
    this.#actions.opened(line.id);
  }

  #details(line: LogLine): HTMLElement {
    const ms = format.nanosToMs(line.ts_ns);
    const block = (title: string, values: Record<string, string>) =>
      h('div', h('div.dim', title), Object.keys(values).length ? this.#fields(values) : h('div.dim', 'none'));
    const trace = line.trace_id
      ? h('a.btn', { href: routeOf('traces', { id: line.trace_id, span: line.span_id ?? '' }) }, 'Open trace')
      : null;
    const when = Number.isFinite(ms)
      ? new Date(ms).toISOString().replace(/\.\d+Z$/, `.${line.ts_ns.slice(-9)}Z`)
      : line.ts_ns;
    const { exception_type: type, exception_message: message, exception_stacktrace: stack, ...others } = line.metadata;
    const part = (ofResource: boolean) =>
      Object.fromEntries(Object.entries(others).filter(([name]) => RESOURCE.test(name) === ofResource));
    const fields = fieldsOf(line.line);
    const pod = this.#actions.pod(line);
    const ids = {
      ...(line.trace_id ? { trace_id: line.trace_id } : {}),
      ...(line.span_id ? { span_id: line.span_id } : {}),
    };
    return h(
      'div.lgx',
      { testid: 'log-details' },
      h(
        'div.acts',
        trace,
        h('a.btn', { href: this.#actions.around(line) }, 'Lines around this one'),
        pod && h('a.btn', { href: pod }, 'Pod logs at this time'),
        line.service ? button(`Only ${line.service}`, () => this.#actions.only(line.service)) : null,
        button('Copy line', () => copy(line.line)),
      ),
      type || message || stack
        ? h('pre.raw', [[type, message].filter(Boolean).join(': '), stack].filter(Boolean).join('\n'))
        : null,
      splitMessage(line.line)[0] !== line.line && h('pre.raw', { testid: 'raw-line' }, line.line),
      fields.length ? block('Fields of the line', Object.fromEntries(fields)) : null,
      block('Structured metadata', { timestamp: when, ...ids, ...part(false) }),
      block('Stream labels', line.labels),
      h('details', h('summary.dim', 'Resource'), this.#fields(part(true))),
    );
  }

  /** Lists fields, each with buttons that filter by its value or exclude it. */
  #fields(values: Record<string, string>): HTMLElement {
    const row = ([key, value]: [string, string]): [string, Child] => {
      if (key === 'timestamp' || !value || value.length > FILTERED_CHARS_MAX) return [key, value];
      const act = (label: string, sign: string, prefix: string) => {
        const title = `${label} ${key}`;
        const onclick = () => this.#actions.narrow(prefix + fieldTerm(key, value));
        return h('button.narrow', { title, 'aria-label': title, 'data-sign': sign, onclick });
      };
      return [key, [value, act('Only this', '+', ''), act('Exclude this', '−', '-')]];
    };
    return keyValues(Object.entries(values).map(row));
  }

  #key(event: KeyboardEvent): void {
    const rows = [...this.el.querySelectorAll<HTMLElement>('.lg')];
    const at = rows.findIndex((row) => row === document.activeElement);
    const by =
      event.key === 'ArrowDown' || event.key === 'j' ? 1 : event.key === 'ArrowUp' || event.key === 'k' ? -1 : 0;
    if (by) {
      event.preventDefault();
      this.#actions.pause();
      rows[at < 0 ? rows.length - 1 : Math.max(0, Math.min(rows.length - 1, at + by))]?.focus();
    } else if ((event.key === 'Enter' || event.key === ' ') && at >= 0 && event.target === rows[at]) {
      event.preventDefault();
      const row = rows[at];
      if (row) this.#toggle(row);
    }
  }
}

/** Takes lines newest first, and sorts them by timestamp. Those with equal timestamps end up in order of arrival. */
export const ordered = (lines: LogLine[]): LogLine[] => [...lines].reverse().sort(byTime);

const byText = (a: string, b: string) => (a < b ? -1 : a > b ? 1 : 0);
/** Timestamps are decimal strings, so a shorter one is earlier. */
const byTime = (a: LogLine, b: LogLine) => a.ts_ns.length - b.ts_ns.length || byText(a.ts_ns, b.ts_ns);

function marked(line: string, highlights: readonly string[]): Child {
  const terms = highlights.filter(Boolean).map((term) => term.replace(/[^\w\s]/g, '\\$&'));
  if (!terms.length) return line;
  const parts = line.split(new RegExp(`(${terms.join('|')})`, 'i'));
  return parts.map((part, i) => (i % 2 && i < 2 * MARKS_MAX ? h('mark', part) : part));
}
