// The Logs page shows a live tail, counts by service and level, and links from lines to their traces.
//
// One query (filter, facets and range) drives the list, the facets with the histogram, and the tail. Scrolling up,
// expanding a line or selecting a range pauses the tail, which then counts new lines instead of showing them.
import type { Page, PageContext } from '../app';
import { getJson, type Query } from '../api/client';
import type { AroundResponse, LogLine, LogsResponse, LogsEvent, PatternsResponse } from '../api/types';
import { setClass, fill, h, text } from '../dom/element';
import * as format from '../dom/format';
import { icon } from '../dom/icon';
import { button, chip, segments, debounce, field, announce, setMark, stateMark, toast } from '../dom/parts';
import { narrow } from '../theme';
import { dimmed, errorNotice } from '../placeholders';
import { noLines, noMatch } from './empty';
import { Facets, emptyChoice, type Choice } from './facets';
import { histogram, type Histogram } from './histogram';
import { LogList, ordered } from './list';
import { withView } from '../local_view_guard';
import { routeOf } from '../shell/router';
import { save } from '../shell/save';
import { rangeFromArg, rangeToArg } from '../timewindow';
import { patternTable } from './patterns';

const LINES_MAX = 200; // per request
const SAVED_MAX = 20_000;
const AROUND_LINES = 20;
const AROUND_LINES_MAX = 500;
const FACETS_MS = 5_000;
const TYPING_MS = 200;
const FLUSH_MS = 250;

export const logs: Page = {
  title: 'Logs',
  icon: 'logs',
  key: 'l',
  fill: true,
  mount: (context) => withView(context, [45, 88, 400], () => void new LogsPage(context)),
};

class LogsPage {
  #view: 'lines' | 'patterns';
  /** The ID of the expanded line. */
  #line: string;
  /** The ID of the line whose neighbours are shown in place of the matches, and their number on each side. */
  #around: string;
  #aroundLines = AROUND_LINES;
  #choice: Choice;
  #range: [number, number] | null = null;
  #following = true;
  #missed = 0;
  #requestId = 0;
  #buffered: LogLine[] = [];
  #bufferedSkipped = 0;
  #cancelFlush: (() => void) | undefined;
  readonly #list: LogList;
  readonly #facets: Facets;
  readonly #chart: Histogram;
  readonly #input: ReturnType<typeof field>;
  readonly #chips = h('span.chips');
  readonly #mark = stateMark('ok');
  readonly #state = h('span', { 'data-testid': 'tail-state' });
  readonly #count = h('span.hide-s');
  readonly #resume = h('button.btn', { type: 'button', 'data-testid': 'resume', onclick: () => this.#follow() });

  constructor(private readonly context: PageContext) {
    const { app, args, main, scope } = context;
    this.#choice = emptyChoice(args);
    this.#range = rangeFromArg(args.get('time'));
    const idOf = (name: string) => /^[0-9a-f]{24}$/.exec(args.get(name) ?? '')?.[0] ?? '';
    [this.#line, this.#around] = [idOf('line'), idOf('around')];
    this.#view = args.get('view') === 'patterns' ? 'patterns' : 'lines';
    this.#list = new LogList({
      scope,
      pause: () => this.#pause(),
      follow: () => this.#follow(),
      older: (before) => void this.#older(before),
      only: (service) => this.#choose({ service: new Set([service]) }),
      around: (id) => routeOf('logs', { ...this.#args(), around: id }),
      opened: (id) => {
        this.#line = id;
        this.#keep();
      },
    });
    this.#facets = new Facets(
      () => this.#choice,
      (change) => this.#choose(change),
    );
    this.#input = field('Words, "a phrase", -exclude, key=value, /regex/', this.#choice.q, () => typed(), 'log-filter');
    const typed = debounce(TYPING_MS, () => this.#choose({ q: this.#input.input.value }));
    const chartHost = h('div.chart', { 'data-testid': 'chart' });
    main.append(this.#layout(chartHost));
    this.#chart = histogram(
      chartHost,
      context,
      () => this.#range,
      (range, done) => this.#brush(range, done),
    );
    context.filter(this.#input.input);
    scope.add(app.stream.logs.on((event) => this.#onLines(event)));
    scope.add(app.time.changed.on(() => this.#timeChanged()));
    scope.add(() => app.stream.follow(null));
    scope.every(FACETS_MS, () => void this.#reloadFacets());
    scope.add(app.stream.changed.on((link) => link === 'live' && this.#following && void this.#reload()));
    this.#refresh();
  }

  #layout(chartHost: HTMLElement): HTMLElement {
    const side = h(
      'aside.side',
      { id: 'facets', class: narrow() ? 'shut' : '', 'aria-label': 'Facets' },
      this.#facets.el,
    );
    const open = h(
      'button.btn.sideb',
      {
        type: 'button',
        'aria-expanded': 'false',
        'aria-controls': 'facets',
        onclick: () => open.setAttribute('aria-expanded', String(!side.classList.toggle('shut'))),
      },
      'Facets',
    );
    const views = segments(
      'View',
      [
        ['lines', 'Lines'],
        ['patterns', 'Patterns'],
      ],
      this.#view,
      (view) => {
        this.#view = view;
        this.#choose({});
      },
    );
    const text = (line: LogLine) =>
      `${new Date(format.nanosToMs(line.ts_ns)).toISOString()} ${line.level} ${line.service}: ${line.line}`;
    const saves = [
      button('Save text', () => save('lines.log', this.#allLines(text)), 'hide-s'),
      button('Save JSON', () => save('lines.jsonl', this.#allLines(JSON.stringify)), 'hide-s'),
    ];
    const bar = h('div.toolbar', h('div.grow', this.#input.el), this.#chips, views.el, saves);
    const tail = h('div.tailbar', h('span.state', this.#mark, this.#state), this.#count, h('span.push'), this.#resume);
    return h('div.split', open, side, h('div.pane', bar, h('div.hist', chartHost), this.#list.el, tail));
  }

  /** Returns the newest SAVED_MAX matching lines as the content of a file. */
  async #allLines(write: (line: LogLine) => string): Promise<string> {
    const [query, all] = [{ ...this.#query(), ...this.#bounds(), limit: SAVED_MAX }, [] as LogLine[]];
    while (all.length < SAVED_MAX) {
      const { lines } = await getJson<LogsResponse>('logs', { ...query, before: all.at(-1)?.id });
      if (!lines.length) break;
      all.push(...lines);
    }
    if (all.length >= SAVED_MAX)
      toast(`Saved the newest ${format.int(all.length)} lines. Run "gateway logs" to get all of them.`);
    return ordered(all)
      .map((line) => `${write(line)}\n`)
      .join('');
  }

  #keep(): void {
    this.context.keep({
      ...this.#args(),
      line: this.#line,
      around: this.#around,
      view: this.#view === 'lines' ? '' : this.#view,
    });
  }

  /** Returns the filters as they appear in the URL. */
  #args(): Record<string, string> {
    return { ...this.#query(), pattern_text: this.#choice.pattern_text, time: rangeToArg(this.#range) };
  }

  #query(): Record<string, string> {
    const { q, level, service, trace_id, pattern } = this.#choice;
    return { q, level: [...level].join(','), service: [...service].join(','), trace_id, pattern };
  }

  #bounds(): Query {
    if (this.#range) return { from_ms: Math.round(this.#range[0]), to_ms: Math.round(this.#range[1]) };
    const [from, to] = this.context.app.time.bounds();
    return this.context.app.time.live
      ? { from_ms: Math.round(from) }
      : { from_ms: Math.round(from), to_ms: Math.round(to) };
  }

  #choose(change: Partial<Choice>): void {
    this.#choice = { ...this.#choice, ...change };
    this.#line = this.#around = '';
    this.#refresh();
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
      !this.#range && !this.#line && !this.#around && this.#view === 'lines' && this.context.app.time.live;
    this.#missed = 0;
    this.#buffered = [];
    this.#bufferedSkipped = 0;
    this.context.app.stream.follow(this.#query());
    void this.#reload();
    void this.#reloadFacets();
  }

  async #reload(): Promise<void> {
    const requestId = ++this.#requestId;
    // If the URL names a line, load that line and the ones before it.
    const before = this.#line && (BigInt(`0x${this.#line}`) + 1n).toString(16).padStart(24, '0');
    this.#keep();
    try {
      if (this.#around) return await this.#loadAround(requestId);
      if (this.#view === 'patterns') {
        const patterns = await dimmed(
          this.#list.el,
          getJson<PatternsResponse>('patterns', { ...this.#query(), ...this.#bounds() }, this.context.scope.signal),
        );
        if (requestId === this.#requestId) this.#list.showMessage(patternTable(patterns, this.#args()));
        return this.#drawState();
      }
      const response = await dimmed(
        this.#list.el,
        getJson<LogsResponse>(
          'logs',
          { ...this.#query(), ...this.#bounds(), before, limit: LINES_MAX },
          this.context.scope.signal,
        ),
      );
      if (requestId !== this.#requestId) return;
      const { lines, covers } = response;
      const isPartlyHeld = covers.from_ms > (this.#range ?? this.context.app.time.bounds())[0];
      if (lines.length) this.#list.show(lines, this.#choice.q, this.#line);
      else if (!covers.to_ms) this.#list.showMessage(noLines());
      else this.#list.showMessage(noMatch(this.#choice.q, isPartlyHeld ? covers.from_ms : 0, () => this.#clear()));
      this.#showResponse(response);
    } catch (cause) {
      if (!this.context.scope.signal.aborted && requestId === this.#requestId)
        this.#list.showMessage(errorNotice(cause, () => void this.#reload()));
    }
    this.#drawState();
  }

  async #loadAround(requestId: number): Promise<void> {
    const query = { id: this.#around, lines: this.#aroundLines };
    const response = await dimmed(
      this.#list.el,
      getJson<AroundResponse>('logs/around', query, this.context.scope.signal),
    );
    if (requestId !== this.#requestId) return;
    const widen = () => {
      this.#aroundLines = Math.min(5 * this.#aroundLines, AROUND_LINES_MAX);
      void this.#reload();
    };
    this.#list.showAround(response, this.#choice.q, this.#aroundLines < AROUND_LINES_MAX ? widen : null);
    this.#drawState();
  }

  /** Reloads only the facets and the histogram. Errors are ignored here, because the list reports them. */
  async #reloadFacets(): Promise<void> {
    const [from, to] = this.context.app.time.bounds();
    try {
      const wide = { from_ms: Math.round(from), ...(this.context.app.time.live ? {} : { to_ms: Math.round(to) }) };
      this.#showResponse(
        await getJson<LogsResponse>('logs', { ...this.#query(), ...wide, limit: 1 }, this.context.scope.signal),
      );
    } catch {
      return;
    }
  }

  #showResponse(response: LogsResponse): void {
    this.#facets.setData(response.facets);
    this.#chart.setData(response, this.#choice.level);
    const { covers } = response;
    const evicted = covers.evicted ? `, ${format.int(covers.evicted)} older evicted` : '';
    this.context.summary(
      response.total
        ? `covers ${format.hourMinute(covers.from_ms)} to ` +
            `${this.context.app.time.live ? 'now' : format.hourMinute(covers.to_ms)}${evicted}`
        : 'no data yet',
    );
    text(this.#count, `${format.int(response.matched)} of ${format.counted(response.total, 'line')} matched`);
  }

  async #older(before: string): Promise<void> {
    try {
      const response = await dimmed(
        this.#list.el,
        getJson<LogsResponse>(
          'logs',
          { ...this.#query(), ...this.#bounds(), before, limit: LINES_MAX },
          this.context.scope.signal,
        ),
      );
      this.#list.prepend(response.lines, this.#choice.q);
    } catch (cause) {
      if (!this.context.scope.signal.aborted) announce(cause instanceof Error ? cause.message : String(cause));
    }
  }

  #onLines(event: LogsEvent): void {
    if (this.#range) return;
    if (!this.#following) {
      this.#missed += event.lines.length + event.skipped;
      return this.#drawState();
    }
    this.#buffered.push(...event.lines);
    this.#bufferedSkipped += event.skipped;
    this.#cancelFlush ??= this.context.scope.after(FLUSH_MS, () => this.#flush());
  }

  /** Adds the buffered lines. Events arrive up to ten times per second, but the DOM is updated only four times. */
  #flush(): void {
    this.#cancelFlush = undefined;
    const lines = this.#buffered.splice(0);
    const surplus = Math.max(0, lines.length - LINES_MAX);
    const skipped = this.#bufferedSkipped + surplus;
    this.#bufferedSkipped = 0;
    if (this.#following) return this.#list.append(lines.slice(surplus), this.#choice.q, skipped);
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
    if (!this.context.app.time.live) return this.context.app.time.setLive(true);
    void this.#reload();
    this.#chart.draw();
  }

  #timeChanged(): void {
    if (this.context.app.time.live) {
      if (!this.#range) return this.#refresh();
    } else this.#pause();
    void this.#reloadFacets();
  }

  #brush(range: [number, number] | null, done: boolean): void {
    this.#range = range;
    if (range) this.#pause();
    if (!done) return;
    this.#around = '';
    this.#drawChips();
    this.#following = false;
    void this.#reload();
  }

  #drawChips(): void {
    const without = (set: Set<string>, value: string) => new Set([...set].filter((v) => v !== value));
    const { level, service, trace_id, pattern, pattern_text } = this.#choice;
    fill(
      this.#chips,
      [...level].map((v) => chip('level', v, () => this.#choose({ level: without(level, v) }))),
      [...service].map((v) => chip('service', v, () => this.#choose({ service: without(service, v) }))),
      trace_id ? chip('trace', trace_id.slice(0, 8) + '…', () => this.#choose({ trace_id: '' })) : null,
      pattern && chip('pattern', pattern_text, () => this.#choose({ pattern: '', pattern_text: '' })),
      this.#around && chip('', 'lines around one line, unfiltered', () => this.#choose({})),
      this.#range
        ? chip('', `${format.time(this.#range[0])} to ${format.time(this.#range[1])}`, () => this.#follow())
        : null,
    );
  }

  #drawState(): void {
    setMark(this.#mark, this.#following ? 'ok' : 'off');
    text(
      this.#state,
      this.#following ? 'Live' : this.#range ? 'Paused on the selected range' : 'Paused, still receiving',
    );
    setClass(this.#resume, this.#following ? 'btn away' : 'btn');
    this.#resume.disabled = this.#following;
    fill(this.#resume, icon('down'), this.#missed ? `${format.int(this.#missed)} new, resume` : 'Resume');
  }
}
