// The Logs page shows a live tail, counts by service and level, and links from lines to their traces.
//
// One query (filter, facets and range) drives the list, the facets with the histogram, and the tail. Scrolling up,
// expanding a line or selecting a range pauses the tail, which then counts new lines instead of showing them.
//
// All counts come from the gateway, and cover all nodes and the whole range. If the local view is enough, it gives the
// lines and the tail, and the list continues on disk where it ends. Otherwise the tail polls a search.
import type { PageContext } from '../app';
import { getJson, type Query } from '../api/client';
import { saved } from '../api/saved';
import type { AroundResponse, CoveredRange, LogLine, LogsResponse, LogsEvent, PatternsResponse } from '../api/types';
import { setClass, fill, h, text } from '../dom/element';
import * as format from '../dom/format';
import { icon } from '../dom/icon';
import { chip, segments, debounce, field, setMark, sidePanel, stateMark, toast } from '../dom/parts';
import { dimmed, errorNotice } from '../placeholders';
import { ARCHIVE_MARGIN_MS, sourceChoice } from '../search/archive';
import { releaseButton } from '../search/release';
import { FieldList } from '../search/fields';
import { Pace } from '../search/pace';
import { Search, continued } from '../search/search';
import { Split } from '../search/split';
import { SEARCH_HINT, TermsLine, withTerm } from '../search/terms';
import { missingOf } from '../shell/nodes';
import { Sources } from '../search/sources';
import { SearchStatus, heldSince, shadeOf } from '../search/status';
import { isUserActive } from '../user_activity';
import { originOf, searchAround } from './around';
import { noLines, noMatch, whyEmpty } from './empty';
import { Facets, emptyChoice, type Choice } from './facets';
import { countLines, type Counts } from './counts';
import { FoundLines } from './found';
import { firstColumn, histogram, type Histogram } from './histogram';
import { identifier, isMemoryId, timeOfId } from './identity';
import { LogList } from './list';
import { withStatus } from '../local_view_guard';
import { routeOf, routeOfPodLines } from '../shell/router';
import { rangeFromArg, rangeToArg, type Range } from '../timewindow';
import { patternTable } from './patterns';
import { saveButtons } from './save';

const LINES_MAX = 200; // per request
const AROUND_LINES = 20;
const AROUND_LINES_MAX = 500;
const FACETS_MS = 5_000;
const POLL_MS = 2_000;
const IDLE_POLL_FACTOR = 5;
const TYPING_MS = 200;
const FLUSH_MS = 250;

export const mount = (context: PageContext): void =>
  withStatus(context, [45, 88, 400], () => void new LogsPage(context));

const VIEWS = [
  ['lines', 'Lines'],
  ['patterns', 'Patterns'],
  ['split', 'Split'],
] as const;
type View = (typeof VIEWS)[number][0];

class LogsPage {
  #view: View;
  /** The ID of the expanded line. */
  #line: string;
  /** The ID of the line whose neighbours are shown in place of the matches, and their number on each side. */
  #around: string;
  #aroundLines = AROUND_LINES;
  /** The query string of that line's file or stream, if the line was found on disk. */
  readonly #origin: string;
  #choice: Choice;
  #range: Range | null;
  #timeChoices: number;
  #following = true;
  #missed = 0;
  readonly #sources: Sources;
  readonly #nextSignal: () => AbortSignal;
  /** The signal of the current query. */
  #signal: AbortSignal;
  #isSearched = false;
  #found: FoundLines | null = null;
  /** The time that the local view holds. */
  #covers: CoveredRange | undefined;
  /** Adds a page of lines from disk before the displayed ones. */
  #searchOlder: (() => Promise<void>) | undefined;
  #buffered: LogLine[] = [];
  #bufferedSkipped = 0;
  #isFlushDue = false;
  readonly #list: LogList;
  readonly #facets: Facets;
  readonly #fields: FieldList;
  readonly #chart: Histogram;
  readonly #input: ReturnType<typeof field>;
  readonly #status = new SearchStatus();
  readonly #terms = new TermsLine('lines', (q) => this.#type(q));
  readonly #split: Split;
  readonly #pace = new Pace();
  #counts: Counts | null = null;
  readonly #release: HTMLElement | null;
  readonly #chips = h('span.chips');
  readonly #mark = stateMark('ok');
  readonly #state = h('span', { testid: 'tail-state' });
  readonly #count = h('span.hide-s');
  readonly #resume = h('button.btn', { testid: 'resume', onclick: () => this.#follow() });
  readonly #context: PageContext;

  constructor(context: PageContext) {
    this.#context = context;
    const { app, args, main, scope } = context;
    this.#choice = emptyChoice(args);
    this.#range = rangeFromArg(args.get('time'));
    const idOf = (id: string | null) => (id && (isMemoryId(id) || timeOfId(id) >= 0) ? id : '');
    [this.#line, this.#around, this.#origin] = [
      idOf(args.get('line')),
      idOf(args.get('around')),
      args.get('origin') ?? '',
    ];
    this.#timeChoices = app.time.choices;
    this.#sources = new Sources(context, 'logs', () => void this.#reload());
    this.#nextSignal = scope.successiveSignals();
    this.#signal = scope.signal;
    this.#release = releaseButton(context, () => {
      const { namespace, pod } = this.#choice;
      const range = this.#range ?? app.time.bounds();
      const what = `all log lines and spans of the pod ${format.shown(pod)} from ${format.interval(range)}`;
      return [what, { namespace, pod, ...app.time.toQuery(range) }];
    });
    this.#view = VIEWS.find(([view]) => view === args.get('view'))?.[0] ?? 'lines';
    if (this.#sources.archive) this.#view = 'lines';
    this.#split = new Split({
      scope,
      records: 'lines',
      by: args.get('by') ?? '',
      query: () => ({ ...this.#query(), ...this.#bounds() }),
      routeOf: (term) => routeOf('logs', { ...this.#args(), q: withTerm(this.#choice.q, term) }),
      changed: () => this.#keep(),
    });
    this.#list = new LogList({
      scope,
      pause: () => this.#pause(),
      follow: () => void (this.#sources.archive || this.#follow()),
      older: (before) => void this.#older(before),
      only: (service) => this.#choose({ service: new Set([service]) }),
      narrow: (term) => this.#type(withTerm(this.#choice.q, term)),
      highlights: () => this.#terms.highlights,
      around: (line) =>
        routeOf('logs', { ...this.#args(), around: line.id, origin: isMemoryId(line.id) ? '' : originOf(line) }),
      pod: ({ labels, metadata, ts_ns }) => {
        const [{ namespace, pod }, ms] = [{ ...labels, ...metadata }, format.nanosToMs(ts_ns)];
        return namespace && pod ? routeOfPodLines(namespace, pod, [ms, ms]) : null;
      },
      opened: (id) => {
        this.#line = id;
        this.#keep();
      },
    });
    this.#facets = new Facets(
      () => this.#choice,
      (change) => this.#choose(change),
    );
    this.#input = field(SEARCH_HINT, this.#choice.q, () => typed(), 'log-filter');
    const typed = debounce(TYPING_MS, () => this.#choose({ q: this.#input.input.value }));
    this.#fields = new FieldList({
      records: 'lines',
      input: this.#input.input,
      omitted: ['service', 'level'],
      narrow: (term) => this.#type(withTerm(this.#choice.q, term)),
      loaded: (response) => this.#terms.showUnknown(response),
    });
    const chartHost = h('div.chart', { testid: 'chart' });
    main.append(this.#layout(chartHost));
    this.#chart = histogram(
      chartHost,
      context,
      () => this.#range,
      (range, done) => this.#brush(range, done),
      () => this.#choice.service,
    );
    context.filter(this.#input.input);
    scope.add(app.stream.logs.on((event) => this.#onLines(event)));
    scope.add(app.time.changed.on(() => this.#timeChanged()));
    scope.add(() => app.stream.follow(null));
    let ticks = 0;
    scope.every(POLL_MS, () => (ticks++ % IDLE_POLL_FACTOR === 0 || isUserActive()) && void this.#poll());
    scope.add(app.stream.changed.on((link) => link === 'live' && this.#following && void this.#reload()));
    this.#refresh();
    scope.every(
      FACETS_MS,
      () => this.#counts && this.#pace.isDue && app.time.live && !saved && void this.#reloadCounts(),
    );
  }

  #layout(chartHost: HTMLElement): HTMLElement {
    const views = segments('View', VIEWS, this.#view, (view) => {
      this.#view = view;
      this.#choose({});
    });
    const saves = saveButtons(async () => {
      const [query, signal] = [{ ...this.#query(), ...this.#bounds() }, this.#signal];
      const isOnDisk = this.#isSearched || (await this.#sources.lacks(query.from_ms, signal, this.#covers));
      return [query, isOnDisk, this.#context.scope.signal];
    });
    const { archive } = this.#sources;
    const tools = [sourceChoice(this.#context, archive), !archive && [views.el, this.#release], saves];
    const bar = h('div.toolbar', h('div.grow', this.#input.el), this.#chips, tools);
    if (archive) return h('div.split.one-pane', h('div.pane', bar, this.#terms.el, this.#status.el, this.#list.el));
    const tail = h('div.tailbar', h('span.state', this.#mark, this.#state), this.#count, h('span.push'), this.#resume);
    const pane = h('div.pane', bar, this.#terms.el, h('div.hist', chartHost), this.#status.el, this.#list.el, tail);
    return h('div.split', sidePanel('Fields', this.#facets.el, this.#fields.el), pane);
  }

  #keep(): void {
    this.#context.keep({
      ...this.#args(),
      line: this.#line,
      around: this.#around,
      origin: this.#around && this.#origin,
      by: this.#view === 'split' ? this.#split.by : '',
      view: this.#view === 'lines' ? '' : this.#view,
    });
  }

  /** Returns the filters as they appear in the URL. */
  #args(): Record<string, string> {
    const { level, service, ...others } = this.#choice;
    return { ...others, level: [...level].join(','), service: [...service].join(','), time: rangeToArg(this.#range) };
  }

  #query(): Query {
    const { q, level, service, trace_id, namespace, pod, pattern = '' } = this.#args();
    return { q, pattern, level, service, trace_id, namespace, pod, archive: this.#sources.archive };
  }

  #bounds(): { from_ms: number; to_ms: number | undefined } {
    return this.#context.app.time.toQuery(this.#range);
  }

  #load<T>(path: string, query: Query): Promise<T> {
    return dimmed(this.#list.el, getJson<T>(path, query, this.#signal));
  }

  #choose(change: Partial<Choice>): void {
    this.#choice = { ...this.#choice, ...change };
    this.#line = this.#around = '';
    this.#refresh();
  }

  #type(q: string): void {
    this.#input.input.value = q;
    this.#choose({ q });
  }

  #clear(): void {
    this.#input.input.value = '';
    this.#range = null;
    this.#choice = emptyChoice(new URLSearchParams());
    this.#refresh();
  }

  /** Reloads everything and updates the URL after the query has changed. */
  #refresh(): void {
    this.#keep();
    this.#drawChips();
    this.#facets.draw();
    this.#following =
      !this.#sources.archive &&
      !this.#range &&
      !this.#line &&
      !this.#around &&
      this.#view === 'lines' &&
      this.#context.app.time.live;
    this.#missed = 0;
    this.#buffered = [];
    this.#bufferedSkipped = 0;
    void this.#reload();
  }

  async #reload(): Promise<void> {
    const signal = (this.#signal = this.#nextSignal());
    const { stream, time } = this.#context.app;
    this.#found = this.#counts = null;
    this.#searchOlder = undefined;
    this.#status.hide();
    this.#keep();
    await this.#guarded(async () => {
      const isRecent = time.isRecent && !this.#range && !timeOfId(this.#line);
      await this.#terms.show(this.#choice.q, signal);
      this.#isSearched = isRecent
        ? this.#sources.isAlwaysSearched
        : (await this.#sources.isSearched(this.#bounds().from_ms, signal)) || timeOfId(this.#line) > 0;
      signal.throwIfAborted();
      stream.follow(this.#isSearched ? null : this.#query());
      this.#drawState();
      void this.#reloadCounts();
      if (!this.#sources.archive) void this.#fields.load({ ...this.#query(), ...this.#bounds() }, signal);
      if (this.#around) await this.#loadAround();
      else if (this.#view !== 'lines') await this.#loadTable();
      else await (this.#isSearched ? this.#search() : this.#loadFromMemory());
    });
  }

  async #loadTable(): Promise<void> {
    if (this.#view === 'split') {
      if (!this.#split.el.isConnected) this.#list.showMessage(h('div.pad', this.#split.el));
      return this.#split.load();
    }
    const patterns = await this.#load<PatternsResponse>('search/patterns', { ...this.#query(), ...this.#bounds() });
    this.#list.showMessage(patternTable(patterns, this.#args()));
  }

  /** Reports an error in place of the list, or beside it if the query has results that are worth keeping. */
  async #guarded(load: () => Promise<void>, keepsLines = () => this.#found?.size): Promise<void> {
    const signal = this.#signal;
    try {
      await load();
    } catch (cause) {
      if (signal.aborted) return;
      if (keepsLines()) toast(`Request failed: ${format.messageOf(cause)}`);
      else this.#list.showMessage(errorNotice(cause, () => void this.#reload()));
    }
    this.#drawState();
  }

  async #loadFromMemory(): Promise<void> {
    const bounds = this.#bounds();
    // If the URL names a line, load that line and the ones before it.
    const before = isMemoryId(this.#line) ? (BigInt(`0x${this.#line}`) + 1n).toString(16).padStart(24, '0') : '';
    const response = await this.#load<LogsResponse>('logs', { ...this.#query(), ...bounds, before, limit: LINES_MAX });
    const { lines, covers, matched } = response;
    this.#list.show(lines, this.#line);
    this.#covers = covers;
    if (matched > lines.length) return;
    const isOnDisk = await this.#sources.lacks(bounds.from_ms, this.#signal, covers);
    if (isOnDisk)
      await this.#guarded(
        () => this.#olderOnDisk(covers.from_ms),
        () => lines.length,
      );
    else if (!lines.length) this.#showEmpty(covers.from_ms || Infinity);
  }

  /** `held_ms` is Infinity if no line is held at all. A line may have arrived in the meantime. */
  #showEmpty(held_ms: number): void {
    if (this.#list.lines.length) return;
    if (this.#sources.archive) return this.#list.showMessage(noMatch(0, () => this.#clear()));
    const unheld_ms = held_ms > this.#bounds().from_ms ? held_ms : 0;
    const why = whyEmpty({ ...this.#query(), ...this.#bounds() }, this.#signal);
    this.#list.showMessage([held_ms < Infinity ? noMatch(unheld_ms, () => this.#clear()) : noLines(), why]);
  }

  async #search(): Promise<void> {
    const query = { ...this.#query(), ...this.#bounds() };
    const found = (this.#found = new FoundLines(query, this.#context.app.time.now(), this.#signal));
    this.#list.showMessage(null);
    // If the URL names a line, the list ends with that line.
    const line_ms = timeOfId(this.#line);
    await Promise.all([line_ms > 0 && this.#olderOnDisk(line_ms), this.#searchOn(found)]);
  }

  #searchOn(found: FoundLines): Promise<void> {
    const { search } = found;
    const take = (lines: LogLine[]) => {
      // The list may have loaded older lines itself.
      const room = this.#searchOlder ? 0 : LINES_MAX - this.#list.lines.length;
      if (room > 0) this.#list.prepend(lines.slice(0, room));
      if (search.searched.has_more || this.#searchOlder) return;
      if (lines.length <= room) this.#list.endOlder();
      this.#showEmpty(heldSince(search.searched));
    };
    return found.searchOn(LINES_MAX, take, () => this.#showFound(found));
  }

  #showFound(found: FoundLines): void {
    const { search } = found;
    const [counts, { archive }] = [this.#counts, this.#sources];
    const isListed = found.size >= LINES_MAX || this.#searchOlder !== undefined;
    const toggle = () => {
      if (!search.isRunning) return void this.#guarded(() => this.#searchOn(found));
      search.stop();
      this.#showFound(found);
    };
    // Once the list is full, only the counts can lack a part of the range.
    const reach = counts && isListed ? counts.searched : search.searched;
    const { nodes } = counts ? continued(search.searched, counts.searched) : search.searched;
    const progress = {
      searched: { ...reach, nodes },
      isRunning: search.isRunning || (!counts && isListed && !archive),
      followError: search.followError,
    };
    const words = counts ? `Found ${this.#matchedText(counts)}.` : '';
    this.#status.show(progress, words, isListed || saved ? undefined : toggle);
  }

  #matchedText({ matched, searched }: Counts): string {
    const isPartial = searched.has_more || missingOf(searched.nodes).length > 0;
    return `${isPartial ? 'at least ' : ''}${format.counted(matched, 'line')}`;
  }

  async #poll(): Promise<void> {
    const [found, { time }] = [this.#found, this.#context.app];
    if (!found || !time.live || this.#range || this.#view !== 'lines' || saved || this.#sources.archive) return;
    const [lines, hasHole] = await found.poll(time.now());
    if (found !== this.#found) return;
    this.#showFound(found);
    if (!lines.length) return;
    if (!this.#following) this.#missed += lines.length;
    else this.#append(lines.slice(0, LINES_MAX).reverse(), hasHole ? Infinity : Math.max(0, lines.length - LINES_MAX));
    this.#drawState();
  }

  async #loadAround(): Promise<void> {
    const widen = () => {
      this.#aroundLines = Math.min(5 * this.#aroundLines, AROUND_LINES_MAX);
      void this.#reload();
    };
    const show = (response: AroundResponse) =>
      this.#list.showAround(response, this.#aroundLines < AROUND_LINES_MAX ? widen : null);
    if (isMemoryId(this.#around))
      return show(await this.#load('logs/around', { id: this.#around, lines: this.#aroundLines }));
    let drawn = '';
    const [{ archive }, ms] = [this.#sources, timeOfId(this.#around)];
    const within = archive && { archive, from_ms: ms - ARCHIVE_MARGIN_MS, to_ms: ms + ARCHIVE_MARGIN_MS };
    const origin = { ...Object.fromEntries(new URLSearchParams(this.#origin)), ...within };
    await searchAround(this.#around, origin, this.#aroundLines, this.#signal, (response, progress) => {
      const { lines, has_earlier, has_later } = response;
      this.#status.show({ ...progress, searched: { ...progress.searched, reached_ms: 0 } });
      // Drawing moves the focus, so it is done only if something has changed.
      const state = [lines.length, has_earlier, has_later].join();
      if (state !== drawn) show(response);
      drawn = state;
      if (!lines.length && !progress.isRunning)
        this.#list.showMessage(h('p.empty', 'This line was not found on disk.'));
    });
  }

  /** Reloads only the facets and the histogram. */
  async #reloadCounts(): Promise<void> {
    if (this.#sources.archive) return;
    const signal = this.#signal;
    const whole = { ...this.#query(), ...this.#context.app.time.toQuery(null) };
    return this.#pace.run(async () => {
      try {
        this.#showCounts(await countLines(whole, this.#range && this.#bounds(), this.#choice, signal));
      } catch (cause) {
        if (!signal.aborted) text(this.#count, `The lines were not counted: ${format.messageOf(cause)}`);
      }
    });
  }

  #showCounts(counts: Counts): void {
    const { facets, histogram, searched } = (this.#counts = counts);
    this.#facets.setData(facets);
    this.#chart.setData(histogram, shadeOf(searched, firstColumn(histogram)), this.#choice.level);
    const held_ms = heldSince(searched);
    this.#context.summary(held_ms < Infinity ? `stored since ${format.stamp(held_ms)}` : 'no data yet');
    text(this.#count, `${this.#matchedText(counts)} matched`);
    if (this.#found) this.#showFound(this.#found);
  }

  #older(before: string): Promise<void> {
    const load = async () => {
      if (!before) return this.#olderOnDisk(Math.floor(format.nanosToMs(this.#list.lines[0]?.ts_ns ?? '')));
      const query = { ...this.#query(), ...this.#bounds(), before, limit: LINES_MAX };
      const { lines, covers } = await this.#load<LogsResponse>('logs', query);
      if (lines.length) this.#list.prepend(lines);
      else if (await this.#sources.lacks(this.#bounds().from_ms, this.#signal, covers))
        await this.#olderOnDisk(covers.from_ms);
      else this.#list.endOlder();
    };
    return this.#guarded(load, () => 1);
  }

  /** The first call starts a search that ends at `to_ms`, and each later one continues it. */
  #olderOnDisk(to_ms: number): Promise<void> {
    if (this.#searchOlder) return this.#searchOlder();
    const bounds = this.#bounds();
    const end = to_ms ? Math.min(to_ms, bounds.to_ms ?? Infinity) : bounds.to_ms;
    const search = new Search<LogLine>(
      'logs',
      { ...this.#query(), ...bounds, to_ms: end, limit: LINES_MAX },
      this.#signal,
    );
    const identify = identifier();
    let total = 0;
    const changed = () => {
      const { has_more, nodes } = search.searched;
      // The usual short search below the local view needs no words.
      const isNotable = has_more ? nodes.length : nodes.some((node) => node.error !== null);
      if (this.#sources.archive) this.#status.show(search);
      else if (this.#found) this.#found.search.include(search);
      else if (isNotable) this.#status.show(search);
      else this.#status.hide();
      if (has_more) return;
      this.#list.endOlder();
      this.#showEmpty(heldSince(search.searched));
    };
    this.#searchOlder = async () => {
      const wanted = total + LINES_MAX / 2;
      const take = (records: LogLine[]) => {
        total += this.#list.prepend(identify(records));
        this.#list.expand(this.#line);
        return total >= wanted;
      };
      await search.run(take, changed);
      if (this.#found && !this.#sources.archive) this.#showFound(this.#found);
    };
    return this.#searchOlder();
  }

  #append(lines: LogLine[], skipped: number): void {
    const oldest = this.#list.lines[0];
    this.#list.append(lines, skipped);
    // If the oldest lines were removed, a search for older ones must start again.
    if (oldest !== this.#list.lines[0]) this.#searchOlder = undefined;
  }

  #onLines(event: LogsEvent): void {
    if (this.#range || this.#isSearched) return;
    if (!this.#following) {
      this.#missed += event.lines.length + event.skipped;
      return this.#drawState();
    }
    this.#buffered.push(...event.lines);
    this.#bufferedSkipped += event.skipped;
    if (!this.#isFlushDue) this.#context.scope.after(FLUSH_MS, () => this.#flush());
    this.#isFlushDue = true;
  }

  /** Adds the buffered lines. Events arrive up to ten times per second, but the DOM is updated only four times. */
  #flush(): void {
    this.#isFlushDue = false;
    const lines = this.#buffered.splice(0);
    const surplus = Math.max(0, lines.length - LINES_MAX);
    const skipped = this.#bufferedSkipped + surplus;
    this.#bufferedSkipped = 0;
    if (this.#following) return this.#append(lines.slice(surplus), skipped);
    this.#missed += lines.length + skipped - surplus;
    this.#drawState();
  }

  #pause(): void {
    if (!this.#following) return;
    this.#following = false;
    this.#missed = 0;
    this.#drawState();
  }

  #follow(): void {
    this.#range = null;
    this.#missed = 0;
    this.#line = this.#around = '';
    this.#following = this.#view === 'lines';
    this.#drawState();
    this.#drawChips();
    if (!this.#context.app.time.live) return this.#context.app.time.setLive(true);
    void this.#reload();
    this.#chart.draw();
  }

  #timeChanged(): void {
    const { live, choices } = this.#context.app.time;
    const isNewRange = choices !== this.#timeChoices;
    this.#timeChoices = choices;
    if (isNewRange) this.#range = null;
    if (isNewRange || (live && !this.#range)) return this.#choose({});
    if (!live) this.#pause();
    void this.#reloadCounts();
  }

  #brush(range: Range | null, done: boolean): void {
    this.#range = range;
    if (range) this.#pause();
    if (!done) return;
    this.#around = '';
    this.#drawChips();
    this.#following = false;
    void this.#reload();
  }

  /** Returns to the tail, unless the window was moved to an earlier time on purpose. */
  #unselect(): void {
    const { time } = this.#context.app;
    this.#range = null;
    if (time.isPast) this.#choose({});
    else this.#follow();
  }

  #drawChips(): void {
    const without = (set: Set<string>, value: string) => new Set([...set].filter((v) => v !== value));
    const { level, service, trace_id, namespace, pod, pattern, pattern_text } = this.#choice;
    if (this.#release) this.#release.hidden = !namespace || !pod;
    fill(
      this.#chips,
      [...level].map((v) => chip('level', v, () => this.#choose({ level: without(level, v) }))),
      [...service].map((v) => chip('service', v, () => this.#choose({ service: without(service, v) }))),
      trace_id ? chip('trace', trace_id.slice(0, 8) + '…', () => this.#choose({ trace_id: '' })) : null,
      namespace && chip('namespace', namespace, () => this.#choose({ namespace: '' })),
      pod && chip('pod', pod, () => this.#choose({ pod: '' })),
      pattern && chip('pattern', pattern_text, () => this.#choose({ pattern: '', pattern_text: '' })),
      this.#around && chip('', 'lines around one line, unfiltered', () => this.#choose({})),
      this.#range ? chip('', format.interval(this.#range), () => this.#unselect()) : null,
    );
  }

  #drawState(): void {
    setMark(this.#mark, this.#following ? 'ok' : 'off');
    text(
      this.#state,
      this.#following
        ? 'Live'
        : this.#range || this.#context.app.time.isPast
          ? 'Paused on the selected range'
          : 'Paused, still receiving',
    );
    setClass(this.#resume, this.#following ? 'btn away' : 'btn');
    this.#resume.disabled = this.#following;
    fill(this.#resume, icon('down'), this.#missed ? `${format.int(this.#missed)} new, resume` : 'Resume');
  }
}
