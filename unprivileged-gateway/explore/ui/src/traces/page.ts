// The Traces page lists slow and failed traces, and shows which spans took the time.
//
// The list has the traces of the local view, and those that a search finds in the part of the range that the local view
// lacks. With other nodes that part is the whole range. A trace is previewed beside the list, and takes the whole page
// when it is opened by a click or a link.
import type { PageContext } from '../app';
import { getJson, type Query } from '../api/client';
import { saved } from '../api/saved';
import { isUserActive } from '../user_activity';
import type { TraceSummary, TracesResponse } from '../api/types';
import { followDeploys } from '../chart/deploys';
import { fill, h } from '../dom/element';
import * as format from '../dom/format';
import { button, debounce, field, segments, sidePanel, toast } from '../dom/parts';
import { dimmed, errorNotice } from '../placeholders';
import { sourceChoice } from '../search/archive';
import { FieldList } from '../search/fields';
import { Pace } from '../search/pace';
import { Sources } from '../search/sources';
import { SearchStatus, heldSince } from '../search/status';
import { SEARCH_HINT, TermsLine, withTerm } from '../search/terms';
import { TraceDetail } from './detail';
import { FoundTraces, addTraces, newestFirst, slowestFirst } from './found';
import { HeatMap, type Selection } from './heat_map';
import { TraceList, durationOf } from './list';
import { SelectionDifferences } from './selection';
import { withStatus } from '../local_view_guard';
import { rangeFromArg, rangeToArg, type Range } from '../timewindow';

const TRACES_MAX = 200;
const SLOW_MS = 400;
const TYPING_MS = 200;
const SCROLLED_PX = 40;
const REFRESH_MS = 2_000;
const IDLE_REFRESH_FACTOR = 5;
const HEAT_MAP_MS = 5_000;

type Show = 'all' | 'error' | 'slow';
type Order = 'new' | 'slow';

export const mount = (context: PageContext): void =>
  withStatus(context, [45, 116, 400], () => void new TracesPage(context));

class TracesPage {
  #range: Range | null;
  /** The durations that were selected in the heat map together with the range, in milliseconds. */
  #durations: [number, number] | null;
  readonly #narrowed = h('span.chips');
  readonly #differences = new SelectionDifferences();
  readonly #fields: FieldList;
  readonly #pace = new Pace();
  #arrived = 0;
  readonly #showNewButton = button('Show new', () => void this.#update(), 'away');
  #q: string;
  #show: Show;
  #order: Order;
  #service: string;
  #selected: string;
  #isWide = false;
  readonly #backButton = button('Back to the list', () => this.#backToList());
  readonly #split = h('div.split.of-traces');
  #local: TracesResponse | null = null;
  #found: FoundTraces | null = null;
  #rows: TraceSummary[] = [];
  readonly #sources: Sources;
  readonly #nextSignal: () => AbortSignal;
  /** The signal of the current query. */
  #signal: AbortSignal;
  #isLoading = false;
  /** Whether the user or the URL has selected the trace, and whether the search had ended at the last drawing. */
  #isChosen: boolean;
  #hasSettled = false;
  readonly #status = new SearchStatus();
  readonly #terms: TermsLine;
  readonly #list: TraceList;
  readonly #detail: TraceDetail;
  /** The services that have occurred in any result, so that a filter does not remove them from the choice. */
  readonly #serviceNames = new Set<string>();
  readonly #heatMap: HeatMap;
  readonly #services = h('select', {
    'aria-label': 'Service',
    onchange: () => this.#request({ service: this.#services.value }),
  });
  readonly #context: PageContext;

  constructor(context: PageContext) {
    this.#context = context;
    const { app, args, main, scope } = context;
    this.#q = args.get('q') ?? '';
    this.#service = args.get('service') ?? '';
    const show = args.get('show');
    this.#show = show === 'error' || show === 'slow' ? show : 'all';
    this.#selected = args.get('id') ?? '';
    this.#isChosen = this.#selected !== '';
    this.#sources = new Sources(context, 'traces', () => {
      void this.#load();
      if (this.#selected) this.#open();
    });
    this.#nextSignal = scope.successiveSignals();
    this.#signal = scope.signal;
    this.#detail = new TraceDetail(context, this.#sources, () => this.#keep());
    this.#detail.span = args.get('span') ?? '';
    this.#order = args.get('order') === 'slow' ? 'slow' : 'new';
    this.#range = rangeFromArg(args.get('time'));
    const [, min_ms, max_ms] = /^([\d.]+)-([\d.]+)$/.exec(args.get('ms') ?? '') ?? [];
    this.#durations = this.#range && Number(max_ms) > Number(min_ms) ? [Number(min_ms), Number(max_ms)] : null;
    this.#list = new TraceList(
      (id) => this.#select(id),
      (id) => this.#widen(id),
    );
    const input = field(`Trace ID, duration>1s, ${SEARCH_HINT}`, this.#q, () => typed(), 'trace-filter');
    const typed = debounce(TYPING_MS, () => this.#request({ q: input.input.value }));
    const search = (q: string) => this.#request({ q: (input.input.value = q) });
    this.#terms = new TermsLine('spans', search);
    this.#fields = new FieldList({
      records: 'spans',
      input: input.input,
      omitted: [],
      narrow: (term) => search(withTerm(this.#q, term)),
      loaded: (response) => {
        this.#terms.showUnknown(response);
        this.#drawServices(response.fields.find((field) => field.name === 'service')?.values.map((it) => it.value));
      },
    });
    context.filter(input.input);
    const host = h('div.chart', { testid: 'chart' });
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
    const { archive } = this.#sources;
    const tools = [
      h('div.grow', input.el),
      sourceChoice(context, archive),
      h('div.choose', this.#services),
      shows.el,
      orders.el,
    ];
    const pane = h(
      'div.pane',
      h('div.toolbar', this.#backButton, tools, this.#showNewButton, this.#narrowed),
      this.#terms.el,
      !archive && h('div.hist.tall', host),
      this.#differences.el,
      this.#status.el,
      h('div.two', this.#list.el, this.#detail.el),
    );
    this.#split.classList.toggle('one-pane', archive !== '');
    fill(this.#split, !archive && sidePanel('Fields', this.#fields.el), pane);
    main.append(this.#split);
    this.#setWide(this.#isChosen && args.get('view') !== 'list');
    main.addEventListener('keydown', (event) => this.#key(event), { signal: scope.signal });
    const deploys = followDeploys(context, () => this.#heatMap.redraw());
    this.#heatMap = new HeatMap(host, context, {
      selection: () => this.#selection(),
      select: (selection) => this.#narrow(selection),
      opened: () => this.#rows.find((t) => t.trace_id === this.#selected),
      marks: () => deploys(new Set(this.#service ? [this.#service] : [])),
    });
    let { choices } = app.time;
    scope.add(
      app.time.changed.on(() => {
        if (choices !== app.time.choices) this.#narrow(null);
        else void this.#load();
        choices = app.time.choices;
      }),
    );
    scope.add(app.stream.traces.on((event) => (this.#arrived += event.new)));
    scope.add(app.stream.changed.on((link) => link === 'live' && void this.#load()));
    let ticks = 0;
    scope.every(REFRESH_MS, () => {
      if (archive) return;
      const isDue =
        app.time.live &&
        app.stream.link === 'live' &&
        !this.#isLoading &&
        !saved &&
        (ticks++ % IDLE_REFRESH_FACTOR === 0 || isUserActive());
      // Rows must not move under the pointer, or while the user reads further down.
      const isHeld = this.#list.el.scrollTop > SCROLLED_PX || this.#list.el.querySelector('.tl:hover');
      if (isHeld) this.#drawShowNewButton();
      if (app.time.live && app.stream.link === 'live' && this.#pace.isDue && !saved) this.#loadHeatMap();
      if (isDue && (this.#isPolled() || (this.#arrived && !isHeld))) void this.#update(!isHeld);
    });
    this.#drawServices();
    if (this.#selected) this.#open();
    void this.#load();
  }

  #request(change: { q?: string; show?: Show; service?: string }): void {
    this.#q = change.q ?? this.#q;
    this.#show = change.show ?? this.#show;
    this.#service = change.service ?? this.#service;
    this.#setWide(false);
    this.#keep();
    void this.#load();
  }

  #setWide(isWide: boolean): void {
    this.#isWide = isWide;
    this.#split.classList.toggle('one-trace', isWide);
    this.#backButton.hidden = !isWide;
  }

  #widen(id: string): void {
    if (id !== this.#selected) this.#select(id);
    this.#isChosen = true;
    // The list gets an entry of its own, to which the browser's Back returns.
    this.#keep();
    history.pushState(null, '');
    this.#setWide(true);
    this.#keep();
    this.#backButton.focus();
  }

  #backToList(): void {
    this.#setWide(false);
    this.#keep();
    this.#list.focus();
  }

  #key({ key, target }: KeyboardEvent): void {
    const isTaken = target instanceof Element && target.closest('input, select, dialog');
    if (key === 'Escape' && this.#isWide && !isTaken) this.#backToList();
  }

  #drawShowNewButton(): void {
    this.#showNewButton.classList.toggle('away', !this.#arrived);
  }

  #keep(): void {
    this.#context.keep({
      id: this.#selected,
      span: this.#detail.span,
      view: this.#selected && !this.#isWide ? 'list' : '',
      q: this.#q,
      service: this.#service,
      show: this.#show === 'all' ? '' : this.#show,
      order: this.#order === 'new' ? '' : this.#order,
      time: rangeToArg(this.#range),
      ms: this.#durations?.map((ms) => ms.toFixed(3)).join('-') ?? '',
    });
  }

  #narrow(selection: Selection | null): void {
    this.#range = selection?.range ?? null;
    this.#durations = selection && [selection.min_ms, selection.max_ms];
    if (selection) this.#selected = '';
    this.#request({});
  }

  #selection(): Selection | null {
    const [min_ms, max_ms] = this.#durations ?? [0, Infinity];
    return this.#range && { range: this.#range, min_ms, max_ms };
  }

  /** Offers to remove the selection, or to compare what the filters select without one. */
  #drawNarrowed(): void {
    const durations = this.#durations?.map((ms) => format.dur(ms / 1000)).join(' to ');
    const label = this.#range && [format.interval(this.#range), durations].filter(Boolean).join(', ');
    const compare = () => this.#compare(this.#signal);
    fill(
      this.#narrowed,
      label && button(`${label} ×`, () => this.#narrow(null)),
      !this.#durations &&
        (this.#range || this.#show !== 'all') &&
        !saved &&
        !this.#sources.archive &&
        button('What differs?', compare),
    );
  }

  #compare(signal: AbortSignal): void {
    void this.#differences.show({ ...this.#query(), max_ms: this.#durations?.[1] }, signal);
  }

  #loadHeatMap(): void {
    if (this.#sources.archive) return;
    const signal = this.#signal;
    const report = (cause: unknown) =>
      signal.aborted || toast(`The traces were not counted: ${format.messageOf(cause)}`);
    void this.#pace.run(() => this.#heatMap.load(this.#filter(), signal).catch(report), HEAT_MAP_MS);
  }

  #query(): Query {
    const filter = this.#filter();
    const min_ms = Math.max(Number(filter['min_ms'] ?? 0), this.#durations?.[0] ?? 0);
    return { ...filter, ...this.#context.app.time.toQuery(this.#range), min_ms: min_ms || undefined };
  }

  /** Returns the filters without the selection, which the heat map shows a part of. */
  #filter(): Query {
    return {
      archive: this.#sources.archive,
      q: this.#q,
      service: this.#service,
      status: this.#show === 'error' ? 'error' : '',
      min_ms: this.#show === 'slow' ? SLOW_MS : undefined,
    };
  }

  /** Whether new traces can arrive that the local view does not announce. */
  #isPolled(): boolean {
    return this.#sources.isAlwaysSearched && !this.#range;
  }

  /** Starts a new query. */
  async #load(): Promise<void> {
    const signal = (this.#signal = this.#nextSignal());
    const { time } = this.#context.app;
    const [query, sources] = [this.#query(), this.#sources];
    this.#found = null;
    this.#status.hide();
    this.#isLoading = true;
    this.#drawNarrowed();
    this.#loadHeatMap();
    if (this.#durations && !sources.archive) this.#compare(signal);
    else void this.#differences.show(null, signal);
    void this.#terms
      .show(this.#q, signal)
      .then(() => (sources.archive ? undefined : this.#fields.load(this.#query(), signal)));
    await this.#guarded(async () => {
      const local = await this.#loadLocal();
      if (local && !sources.hasOthers) {
        this.#draw();
        const isEnough = time.isRecent && !this.#range && this.#order === 'new' && local.traces.length >= TRACES_MAX;
        if (isEnough || !(await sources.lacks(Number(query['from_ms']), signal, local.covers))) return;
        if (local.covers.from_ms) query['to_ms'] = Math.min(local.covers.from_ms, Number(query['to_ms'] ?? Infinity));
      }
      this.#found = new FoundTraces(query, this.#order === 'slow' ? TRACES_MAX : 0, time.now(), signal);
      this.#searchOn(this.#found);
    });
    if (!signal.aborted) this.#isLoading = false;
  }

  async #loadLocal(): Promise<TracesResponse | null> {
    this.#arrived = 0;
    this.#drawShowNewButton();
    if (!this.#sources.hasView) return null;
    const { isChosen, live } = this.#context.app.time;
    const query = {
      ...this.#query(),
      // Until a range is chosen, a single gateway lists all its traces, whatever the clocks of their senders say.
      ...(isChosen || !live || this.#range || this.#sources.hasOthers ? {} : { from_ms: undefined }),
      // The gateway's own traces are listed only by a search that does more than exclude.
      own: this.#service || this.#q.replace(/(^|\s)(-|NOT +)("[^"]*"|\S+)/g, '').trim() ? '' : 0,
      sort: this.#order === 'slow' ? 'slowest' : '',
      limit: TRACES_MAX,
    };
    this.#local = await dimmed(this.#list.el, getJson<TracesResponse>('traces', query, this.#signal));
    // These stay in the list when the local view evicts them.
    this.#found?.add(this.#local.traces);
    return this.#local;
  }

  /** Adds the traces that have arrived. Unless they are drawn, they are only announced. */
  async #update(draws = true): Promise<void> {
    const signal = this.#signal;
    this.#isLoading = true;
    await this.#guarded(async () => {
      if (this.#found && this.#isPolled()) this.#arrived += await this.#found.poll(this.#context.app.time.now());
      if (signal.aborted) return;
      if (!draws) return this.#drawShowNewButton();
      await this.#loadLocal();
      this.#draw();
    });
    if (!signal.aborted) this.#isLoading = false;
  }

  #searchOn(found: FoundTraces): void {
    void this.#guarded(() => found.searchOn(() => this.#draw()));
  }

  /** Reports an error in place of the list, or beside it if a search has results that are worth keeping. */
  async #guarded(load: () => Promise<void>): Promise<void> {
    const signal = this.#signal;
    try {
      await load();
    } catch (cause) {
      if (signal.aborted) return;
      if (this.#found?.traces.size) toast(`Request failed: ${format.messageOf(cause)}`);
      else this.#list.showMessage(errorNotice(cause, () => void this.#load()));
    }
  }

  #draw(): void {
    const [local, found] = [this.#local, this.#found];
    const searched = found?.search.searched;
    const from_ms = Number(this.#query()['from_ms']);
    const all = new Map<string, TraceSummary>();
    addTraces(
      all,
      [...(found?.traces.values() ?? [])].filter((t) => t.start_ms + t.duration_ms >= from_ms),
    );
    addTraces(all, local?.traces ?? []);
    const max_ms = this.#durations?.[1] ?? Infinity;
    const selected = [...all.values()].filter((t) => durationOf(t) < max_ms);
    const total = selected.length;
    // There is room for the traces of the local view, and for a last page that has more traces than were wanted.
    const listed = found && this.#order === 'new' ? found.wanted + 2 * TRACES_MAX : TRACES_MAX;
    this.#rows = selected.sort(this.#order === 'new' ? newestFirst : slowestFirst).slice(0, listed);
    const isEmpty = !this.#sources.archive && !local?.total && (!searched || heldSince(searched) === Infinity);
    this.#list.show(
      this.#rows,
      this.#selected,
      searched?.has_more ? 'searching' : isEmpty ? 'nothing stored' : 'no match',
    );
    this.#heatMap.redraw();
    this.#drawServices();
    this.#drawSummary(total, isEmpty);
    // The slowest trace may change until the search has ended.
    const isOpen =
      !this.#selected ||
      (this.#order === 'slow' && !this.#isChosen && found?.search.isRunning === false && !this.#hasSettled);
    if (isOpen && (!this.#sources.isAlwaysSearched || searched?.nodes.length || searched?.archive)) this.#selectFirst();
    this.#hasSettled = found?.search.isRunning === false;
    if (this.#spansOfSelected() > this.#detail.spanCount) this.#open(); // more spans have arrived
  }

  #drawSummary(total: number, isEmpty: boolean): void {
    const [local, found] = [this.#local, this.#found];
    // The usual short search below the local view needs no words.
    const isUsual = !this.#sources.isAlwaysSearched && this.#context.app.time.isRecent && !this.#range;
    const parts = [
      this.#service && `durations of the span of ${format.shown(this.#service)}`,
      total >= TRACES_MAX && `${this.#order === 'slow' ? 'slowest' : 'newest'} ${this.#rows.length} shown`,
      local &&
        (isUsual || !found) &&
        `${format.int(local.total)} stored, covers ${format.hourMinute(local.covers.from_ms)} to now`,
    ];
    this.#context.summary(isEmpty && !total ? 'no data yet' : parts.filter(Boolean).join(', '));
    if (!found) return;
    const { search } = found;
    if (isUsual && !(search.searched.has_more && search.searched.nodes.length)) return this.#status.hide();
    const toggle = () => {
      if (!search.isRunning) return this.#searchOn(found);
      search.stop();
      this.#draw();
    };
    const words =
      this.#order === 'slow'
        ? 'The list has the slowest traces of the searched time.'
        : `Found ${format.counted(total, 'trace')}.`;
    this.#status.show(
      search,
      words + (found.hasHoles ? ' New traces arrive too fast to list them all; pause to see all.' : ''),
      found.isFull || saved ? undefined : toggle,
    );
  }

  #selectFirst(): void {
    const first = this.#rows.slice(0, TRACES_MAX).find((t) => this.#order === 'new' && t.errors > 0) ?? this.#rows[0];
    if (first) this.#select(first.trace_id, false);
  }

  #select(id: string, byUser = true): void {
    if (id !== this.#selected) this.#detail.span = '';
    this.#selected = id;
    this.#isChosen = byUser;
    if (byUser) this.#keep();
    this.#list.mark(id);
    this.#heatMap.redraw();
    this.#open();
  }

  #spansOfSelected(): number {
    return this.#rows.find((t) => t.trace_id === this.#selected)?.spans ?? 0;
  }

  #open(): void {
    void this.#detail.open(this.#selected, this.#spansOfSelected());
  }

  #drawServices(more: readonly string[] = []): void {
    const names = this.#serviceNames;
    const before = names.size;
    for (const name of [
      this.#service,
      ...more,
      ...(this.#local?.services ?? []),
      ...this.#rows.flatMap((t) => t.services),
    ])
      if (name) names.add(name);
    if (names.size === before && this.#services.options.length) return;
    fill(
      this.#services,
      h('option', { value: '' }, 'All services'),
      [...names].sort().map((name) => h('option', { value: name, selected: name === this.#service }, name)),
    );
  }
}
