// The list of traces. A bar's width is the square root of the duration, so that short traces stay visible.
import type { TraceSummary } from '../api/types';
import { fill, h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { stateMark } from '../dom/parts';

/** Returns the duration of the chosen service's span, or that of the whole trace if no service is chosen. */
export const durationOf = (t: TraceSummary): number => t.service_ms ?? t.duration_ms;

export class TraceList {
  readonly el = h('div.traces', { role: 'listbox', 'aria-label': 'Traces', tabindex: '0' });
  #ids: string[] = [];
  /** The displayed rows, which are reused so that a new trace does not rebuild the whole list. */
  #rows = new Map<string, HTMLElement>();

  /** The arrow keys call `select`, and a click or Enter calls `open`. */
  constructor(
    private readonly select: (id: string) => void,
    private readonly open: (id: string) => void,
  ) {
    this.el.addEventListener('keydown', (e) => this.#key(e));
    this.el.addEventListener('click', (e) => {
      const row = e.target instanceof Element ? e.target.closest<HTMLElement>('.tl') : null;
      if (row?.dataset['id']) this.open(row.dataset['id']);
    });
  }

  /** `why` explains an empty list. */
  show(rows: TraceSummary[], selected: string, why: 'searching' | 'nothing stored' | 'no match'): void {
    const top = this.el.scrollTop;
    const longest = Math.max(0.001, ...rows.map(durationOf));
    this.#ids = rows.map((t) => t.trace_id);
    this.el.setAttribute('role', 'listbox');
    const next = new Map<string, HTMLElement>();
    for (const t of rows) {
      const key = `${t.trace_id} ${t.spans} ${t.errors} ${durationOf(t)} ${t.name}`;
      const el = this.#rows.get(key) ?? row(t);
      el.querySelector<HTMLElement>('.d i')?.style.setProperty(
        'width',
        `${Math.max(0.5, Math.sqrt(durationOf(t) / longest) * 100)}%`,
      );
      next.set(key, el);
    }
    this.#rows = next;
    this.el.replaceChildren(...next.values());
    if (!rows.length)
      this.showMessage(
        why === 'no match'
          ? h('p.dim.pad', 'No traces match in this time range. Clear the filter, or select All.')
          : why === 'nothing stored' && empty(),
      );
    this.mark(selected);
    this.el.scrollTop = top;
  }

  showMessage(what: Child): void {
    this.#ids = [];
    this.#rows.clear();
    this.el.setAttribute('role', 'group'); // a listbox must contain options
    this.el.removeAttribute('aria-activedescendant');
    fill(this.el, what);
  }

  mark(selected: string): void {
    for (const el of this.el.querySelectorAll<HTMLElement>('.tl')) {
      const on = el.dataset['id'] === selected;
      el.setAttribute('aria-selected', String(on));
      if (on) this.el.setAttribute('aria-activedescendant', el.id);
    }
  }

  #key(event: KeyboardEvent): void {
    const now = this.el.querySelector<HTMLElement>('[aria-selected=true]')?.dataset['id'] ?? '';
    if (event.key === 'Enter' && now) {
      // The key would otherwise also press the button that gets the focus.
      event.preventDefault();
      return this.open(now);
    }
    const by =
      event.key === 'ArrowDown' || event.key === 'j' ? 1 : event.key === 'ArrowUp' || event.key === 'k' ? -1 : 0;
    if (!by || !this.#ids.length) return;
    event.preventDefault();
    const next = this.#ids[Math.max(0, Math.min(this.#ids.length - 1, this.#ids.indexOf(now) + by))];
    if (!next) return;
    this.select(next);
    this.focus();
  }

  focus(): void {
    this.el.focus();
    this.el.querySelector('[aria-selected=true]')?.scrollIntoView({ block: 'nearest' });
  }
}

function row(t: TraceSummary): HTMLElement {
  const failed = t.errors > 0;
  return h(
    'div.tl',
    {
      class: failed ? 'err' : '',
      role: 'option',
      id: `trace-${t.trace_id}`,
      'aria-selected': 'false',
      'data-id': t.trace_id,
      testid: 'trace-row',
    },
    h('span.mono.dim.ts', format.stamp(t.start_ms)),
    stateMark(failed ? 'risk' : 'ok'),
    h(
      'span.name',
      { title: `${t.name} ${t.service}` },
      failed ? h('span.vh', 'failed ') : null,
      t.name,
      ' ',
      h('span.dim', t.service),
    ),
    h(
      'span.r.d',
      { title: `whole trace: ${format.dur(t.duration_ms / 1000)}` },
      format.dur(durationOf(t) / 1000),
      h('i'),
    ),
    h('span.dim.sp.r', t.spans, h('span.vh', t.spans === 1 ? ' span' : ' spans')),
  );
}

const empty = () =>
  h(
    'div.empty',
    h('p', 'No spans are stored. New traces will appear here automatically.'),
    h('p.dim', 'See ', h('a.linklike', { href: '#/overview' }, 'Overview'), ' for how to send data.'),
  );
