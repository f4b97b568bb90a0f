// A virtual list of targets. It has the height of all rows, but only the visible rows are in the DOM.
//
// Rows are loaded in pages. While a page is loading, its rows are empty and the scroll position is unchanged.
import type { Target } from '../api/types';
import { fill, h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { stateMark, type State } from '../dom/parts';
import type { PageLifecycle } from '../page_lifecycle';

const ROW_PX = 27;
/** The number of rows per request, which is more than fit on any screen. */
export const WINDOW = 200;
const OVERSCAN_ROWS = 10;

const STATES: Record<Target['health'], State> = { up: 'ok', down: 'risk', unknown: 'off' };

export const keyOf = (t: Target) => `${t.scrapePool} ${t.key} ${t.owner}`;

/** Adds the instance for blackbox targets, whose URLs differ only in a masked query value. */
export const addressOf = (t: Target): string =>
  t.scrapeUrl.includes('(secret)') && t.labels['instance'] ? `${t.labels['instance']} via ${t.scrapeUrl}` : t.scrapeUrl;

/** Returns the reason why the last scrape failed, was skipped or is incomplete, or an empty string. */
export const problemOf = (t: Target): string => t.lastError || t.lastSkipped || t.lastWarning || '';

export class TargetList {
  private readonly space = h('div.space');
  readonly el = h('div.targets', { role: 'listbox', 'aria-label': 'Targets', tabindex: '0' }, this.space);
  private total = 0;
  private readonly rows = new Map<number, Target>();
  private selected = '';

  constructor(
    scope: PageLifecycle,
    private readonly need: (offset: number) => void,
    private readonly select: (target: Target) => void,
  ) {
    scope.listen(this.el, 'scroll', () => this.draw());
    const resized = new ResizeObserver(() => this.draw());
    resized.observe(this.el);
    scope.add(() => resized.disconnect());
    this.el.addEventListener('click', (e) => {
      const row = e.target instanceof Element ? e.target.closest<HTMLElement>('.tg') : null;
      if (row) this.pick(Number(row.dataset['at']));
    });
    this.el.addEventListener('keydown', (e) => this.key(e));
  }

  /** Discards the loaded rows after the query has changed. */
  begin(): void {
    this.rows.clear();
    this.el.scrollTop = 0;
  }

  /** Stores the rows that start at `offset` in a list of `total` rows. */
  show(offset: number, targets: readonly Target[], total: number): void {
    if (total !== this.total) for (const at of [...this.rows.keys()]) if (at >= total) this.rows.delete(at);
    this.total = total;
    targets.forEach((target, i) => this.rows.set(offset + i, target));
    this.space.style.setProperty('height', `${total * ROW_PX}px`);
    if (!this.space.isConnected) fill(this.el, this.space);
    this.el.setAttribute('role', 'listbox');
    this.draw();
  }

  showMessage(what: Child): void {
    this.total = 0;
    this.rows.clear();
    this.el.setAttribute('role', 'group'); // a listbox must contain options
    this.el.removeAttribute('aria-activedescendant');
    fill(this.el, what);
  }

  /** The index of the first visible row. */
  get first(): number {
    return Math.floor(this.el.scrollTop / ROW_PX);
  }

  mark(key: string): void {
    this.selected = key;
    this.draw();
  }

  private draw(): void {
    if (!this.total) return;
    const from = Math.max(0, this.first - OVERSCAN_ROWS);
    const to = Math.min(this.total, this.first + Math.ceil(this.el.clientHeight / ROW_PX) + OVERSCAN_ROWS);
    const visible: HTMLElement[] = [];
    let missing = -1;
    for (let at = from; at < to; at++) {
      const target = this.rows.get(at);
      if (target) visible.push(this.row(at, target));
      else if (missing < 0) missing = at;
    }
    this.space.replaceChildren(...visible);
    if (missing >= 0) this.need(Math.floor(missing / WINDOW) * WINDOW);
  }

  private row(at: number, t: Target): HTMLElement {
    const on = keyOf(t) === this.selected;
    const id = `target-${at}`;
    if (on) this.el.setAttribute('aria-activedescendant', id);
    return h(
      'div.tg',
      {
        id,
        class: problemOf(t) && 'problem',
        role: 'option',
        'aria-selected': String(on),
        'aria-posinset': String(at + 1),
        'aria-setsize': String(this.total),
        'data-at': String(at),
        'data-testid': 'target-row',
        'data-health': t.health,
        style: { top: `${at * ROW_PX}px` },
      },
      stateMark(STATES[t.health]),
      h('span.mono', null, h('span.vh', null, `${t.health} `), addressOf(t).replace(/^http:\/\//, '')),
      h('span.dim', null, t.labels['job'] ?? t.scrapePool),
      problemOf(t)
        ? h('span.risk', { title: problemOf(t) }, format.shown(problemOf(t)))
        : h('span.r', null, t.health === 'up' ? format.dur(t.lastScrapeDuration) : 'not scraped yet'),
    );
  }

  private pick(at: number): void {
    const target = this.rows.get(at);
    if (target) this.select(target);
  }

  private key(event: KeyboardEvent): void {
    const by =
      event.key === 'ArrowDown' || event.key === 'j' ? 1 : event.key === 'ArrowUp' || event.key === 'k' ? -1 : 0;
    if (!by || !this.total) return;
    event.preventDefault();
    const now = [...this.rows].find(([, target]) => keyOf(target) === this.selected)?.[0] ?? -1;
    const next = Math.max(0, Math.min(this.total - 1, now + by));
    const top = next * ROW_PX;
    if (top < this.el.scrollTop) this.el.scrollTop = top;
    else if (top + ROW_PX > this.el.scrollTop + this.el.clientHeight)
      this.el.scrollTop = top + ROW_PX - this.el.clientHeight;
    this.pick(next);
  }
}
