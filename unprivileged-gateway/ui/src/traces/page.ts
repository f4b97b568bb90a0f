// The Traces page lists slow and failed traces, and shows which spans took the time.
import type { Page, PageContext } from '../app';
import { ApiError, getJson, type Query } from '../api/client';
import { isUserActive } from '../user_activity';
import type { TraceResponse, TraceSummary, TracesResponse } from '../api/types';
import { fill, h } from '../dom/element';
import * as format from '../dom/format';
import { button, debounce, field, segments } from '../dom/parts';
import { dimmed, errorNotice } from '../placeholders';
import { scatter } from './scatter';
import { TraceList, durationOf } from './list';
import { waterfall } from './waterfall';
import { withView } from '../local_view_guard';
import { rangeFromArg, rangeToArg, type Range } from '../timewindow';

const TRACES_MAX = 200;
const SLOW_MS = 400;
const TYPING_MS = 200;
const SCROLLED_PX = 40;
const REFRESH_MS = 2_000;
const IDLE_REFRESH_FACTOR = 5;

type Show = 'all' | 'error' | 'slow';
type Order = 'new' | 'slow';

export const traces: Page = {
  title: 'Traces',
  icon: 'traces',
  key: 't',
  fill: true,
  mount: (context) => withView(context, [45, 116, 400], () => void new TracesPage(context)),
};

class TracesPage {
  #range: Range | null;
  #arrived = 0;
  readonly #showNewButton = button('Show new', () => void this.#load(), 'away');
  #q: string;
  #show: Show;
  #order: Order;
  #service: string;
  #selected: string;
  #span: string;
  #rows: TraceSummary[] = [];
  /** The listed traces and a sample of the others, so that the chart covers its whole range. */
  #plotted: TraceSummary[] = [];
  #held_ms = 0;
  #requestId = 0;
  /** The number of spans in the displayed trace. */
  #openSpanCount = Infinity;
  readonly #list: TraceList;
  readonly #detail = h('div.detail', { role: 'region', 'aria-label': 'Selected trace', tabindex: '0' });
  readonly #dots: { update(): void };
  readonly #services = h('select', {
    'aria-label': 'Service',
    onchange: () => this.#request({ service: this.#services.value }),
  });

  constructor(private readonly context: PageContext) {
    const { app, args, main, scope } = context;
    this.#q = args.get('q') ?? '';
    this.#service = args.get('service') ?? '';
    const show = args.get('show');
    this.#show = show === 'error' || show === 'slow' ? show : 'all';
    this.#selected = args.get('id') ?? '';
    this.#span = args.get('span') ?? '';
    this.#order = args.get('order') === 'slow' ? 'slow' : 'new';
    this.#range = rangeFromArg(args.get('time'));
    this.#list = new TraceList((id) => this.#select(id));
    const input = field('Name, trace ID, key=value', this.#q, () => typed(), 'trace-filter');
    const typed = debounce(TYPING_MS, () => this.#request({ q: input.input.value }));
    context.filter(input.input);
    const host = h('div.chart', { 'data-testid': 'chart' });
    const shows = segments<Show>(
      'Show',
      [
        ['all', 'All'],
        ['error', 'Failed'],
        ['slow', `Over ${SLOW_MS} ms`],
      ],
      this.#show,
      (v) => this.#request({ show: v }),
    );
    const orders = segments<Order>(
      'Order',
      [
        ['new', 'Newest'],
        ['slow', 'Slowest'],
      ],
      this.#order,
      (v) => {
        [this.#order, this.#selected] = [v, ''];
        this.#request({});
      },
    );
    const narrowed =
      this.#range &&
      button(`${this.#range.map((ms) => format.time(ms)).join(' to ')} ×`, () => {
        this.#range = null;
        narrowed?.remove();
        this.#request({});
      });
    main.append(
      h(
        'div.toolbar',
        h('div.grow', input.el),
        h('div.choose', this.#services),
        shows.el,
        orders.el,
        narrowed,
        this.#showNewButton,
      ),
      h('div.hist.tall', host),
      h('div.two', this.#list.el, this.#detail),
    );
    this.#dots = scatter(
      host,
      context,
      () => this.#plotted,
      () => this.#held_ms,
      () => this.#selected,
      (id) => this.#select(id),
    );
    scope.add(app.time.changed.on(() => void this.#load()));
    scope.add(app.stream.traces.on((event) => (this.#arrived += event.new)));
    scope.add(app.stream.changed.on((link) => link === 'live' && void this.#load()));
    let ticks = 0;
    scope.every(REFRESH_MS, () => {
      // Rows must not move under the pointer, or while the user reads further down.
      if (this.#list.el.scrollTop > SCROLLED_PX || this.#list.el.querySelector('.tl:hover'))
        return this.#drawShowNewButton();
      if (this.#arrived && app.time.live && (ticks++ % IDLE_REFRESH_FACTOR === 0 || isUserActive())) void this.#load();
    });
    this.#drawServices([]);
    if (this.#selected) void this.#open();
    else fill(this.#detail, h('p.dim.pad', 'Select a trace.'));
    void this.#load();
  }

  #request(change: { q?: string; show?: Show; service?: string }): void {
    this.#q = change.q ?? this.#q;
    this.#show = change.show ?? this.#show;
    this.#service = change.service ?? this.#service;
    this.#keep();
    void this.#load();
  }

  #drawShowNewButton(): void {
    this.#showNewButton.classList.toggle('away', !this.#arrived);
  }

  #keep(): void {
    this.context.keep({
      id: this.#selected,
      span: this.#span,
      q: this.#q,
      service: this.#service,
      show: this.#show === 'all' ? '' : this.#show,
      order: this.#order === 'new' ? '' : this.#order,
      time: rangeToArg(this.#range),
    });
  }

  #query(): Query {
    // The gateway's own traces are listed only in search results.
    const filter = {
      own: this.#service || this.#q ? '' : 0,
      from_ms: this.#range?.[0],
      to_ms: this.#range?.[1],
      q: this.#q,
      service: this.#service,
      status: this.#show === 'error' ? 'error' : '',
    };
    return {
      ...filter,
      min_ms: this.#show === 'slow' ? SLOW_MS : undefined,
      sort: this.#order === 'slow' ? 'slowest' : '',
      limit: TRACES_MAX,
      overview: 1,
    };
  }

  async #load(): Promise<void> {
    const requestId = ++this.#requestId;
    this.#arrived = 0;
    this.#drawShowNewButton();
    try {
      const response = await dimmed(
        this.#list.el,
        getJson<TracesResponse>('traces', this.#query(), this.context.scope.signal),
      );
      if (requestId !== this.#requestId) return;
      this.#rows = response.traces;
      this.#plotted = [...new Map([...response.overview, ...this.#rows].map((t) => [t.trace_id, t])).values()];
      this.#held_ms = Math.min(response.covers.from_ms, ...this.#plotted.map((t) => t.start_ms));
      this.#drawServices(response.services);
      this.context.summary(
        response.total
          ? (this.#service ? `durations of the span of ${format.shown(this.#service)}, ` : '') +
              (response.traces.length < TRACES_MAX
                ? ''
                : `${this.#order === 'slow' ? 'slowest' : 'newest'} ${TRACES_MAX} shown, `) +
              `${format.int(response.total)} stored, covers ${format.hourMinute(response.covers.from_ms)} to now`
          : 'no data yet',
      );
      this.#draw(response.total === 0);
      if (!this.#selected) this.#selectFirst();
      const row = this.#rows.find((t) => t.trace_id === this.#selected);
      if (row && row.spans > this.#openSpanCount) void this.#open(); // more spans have arrived
    } catch (cause) {
      if (!this.context.scope.signal.aborted && requestId === this.#requestId)
        this.#list.showMessage(errorNotice(cause, () => void this.#load()));
    }
  }

  #selectFirst(): void {
    const first = this.#rows.find((t) => this.#order === 'new' && t.errors > 0) ?? this.#rows[0];
    if (first) this.#select(first.trace_id, false);
  }

  #draw(isViewEmpty = false): void {
    const sorted = [...this.#rows].sort(
      this.#order === 'new' ? (a, b) => b.start_ms - a.start_ms : (a, b) => durationOf(b) - durationOf(a),
    );
    this.#list.show(sorted, this.#selected, isViewEmpty);
    this.#dots.update();
  }

  #select(id: string, byUser = true): void {
    if (id !== this.#selected) this.#span = '';
    this.#openSpanCount = Infinity; // until the trace is loaded
    this.#selected = id;
    if (byUser) this.#keep();
    this.#list.mark(id);
    this.#dots.update();
    void this.#open();
  }

  async #open(): Promise<void> {
    const id = this.#selected;
    try {
      const response = await dimmed(
        this.#detail,
        getJson<TraceResponse>(`traces/${encodeURIComponent(id)}`, {}, this.context.scope.signal),
      );
      if (id !== this.#selected) return;
      this.#openSpanCount = response.spans.length;
      fill(
        this.#detail,
        waterfall(response, this.#span, (span) => {
          this.#span = span;
          this.#keep();
        }),
      );
    } catch (cause) {
      if (this.context.scope.signal.aborted || id !== this.#selected) return;
      fill(
        this.#detail,
        cause instanceof ApiError && cause.kind === 'missing'
          ? notFound(id)
          : errorNotice(cause, () => void this.#open()),
      );
    }
  }

  #drawServices(names: string[]): void {
    const all = [...new Set([...names, ...(this.#service ? [this.#service] : [])])].sort();
    const key = all.join('\n');
    if (this.#services.dataset['key'] === key && this.#services.options.length) return;
    this.#services.dataset['key'] = key;
    fill(
      this.#services,
      h('option', { value: '' }, 'All services'),
      all.map((name) => h('option', { value: name, selected: name === this.#service }, name)),
    );
  }
}

function notFound(id: string): HTMLElement {
  return h(
    'div.empty',
    h(
      'p',
      h('b', 'This trace is not in the local view. '),
      'Only the newest traces are kept. It may have been evicted, or its spans may not have arrived yet.',
    ),
    h('p', h('code', id)),
    h('p', h('a.linklike', { href: `#/logs?trace_id=${encodeURIComponent(id)}` }, 'Logs of this trace')),
  );
}
