// The Profiles page shows the CPU usage of processes and functions over time, and the share of truncated stacks.
import type { PageContext } from '../app';
import { getJson, type Query } from '../api/client';
import { isUserActive } from '../user_activity';
import type {
  CpuTimeline,
  ProbeResponse,
  ProcessesResponse,
  ProfileResponse,
  ProfileSearch,
  Searched,
} from '../api/types';
import type { Shade } from '../chart/axis';
import { Strip } from '../chart/strip';
import { fill, h, region, text, type Child } from '../dom/element';
import * as format from '../dom/format';
import { button, debounce, field, link, segments, sidePanel, toast } from '../dom/parts';
import { endTitle, isComplete } from '../probe/caps';
import { disconnected } from '../probe/state';
import { withStatus } from '../local_view_guard';
import { dimmed, errorNotice } from '../placeholders';
import { NOT_SEARCHED } from '../search/search';
import { Sources } from '../search/sources';
import { SearchStatus, heldSince, shadeOf, type Progress } from '../search/status';
import { Flame } from './flame';
import { WAITS_MS, profilesInMemory, searchProfiles, type ProfileQueries, type Profiles } from './found';
import { shortened } from './names';
import { notices } from './notices';
import { ProcessList, type Picked } from './processes';
import { legend, ranked, callersAndCallees, topTable, type Order } from './tables';
import {
  around,
  buildTree,
  collapse,
  keyOf,
  matched,
  matching,
  nameAt,
  pathTo,
  same,
  type Fn,
  type Tree,
} from './tree';
import { routeOf } from '../shell/router';
import { bodyOf, save } from '../shell/save';
import { rangeFromArg, rangeToArg, type Range } from '../timewindow';
import { comparison } from './compare';

const TYPING_MS = 200;
/** The probe sends a profile every 15 s, so more frequent requests would return nothing new. */
const REFRESH_MS = 15_000;
const EMPTY_REFRESH_MS = 3_000;
/** A search is repeated only after this multiple of the time that it took, so that a long range costs little. */
const SEARCH_PAUSE_FACTOR = 20;
const LEFT_PX = 48;
const EDGE_MS = 1_000;
const CRUMBS_SHOWN = 4;
const CRUMB_LETTERS = 60;
const REASONS_SHOWN = 3;

type View = 'all' | 'callers' | 'callees';

export function mount(context: PageContext): void {
  withStatus(context, [72, 45, 400], () => void new ProfilesPage(context));
}

class ProfilesPage {
  #picked: Picked;
  #q: string;
  #pod: string;
  #kind: '' | 'off_cpu';
  /** The time range with which the selected range is compared. */
  #baseline: Range | null;
  #baselineTree: Tree | null = null;
  readonly #legend = h('div');
  readonly #kinds: HTMLElement;
  readonly #traces = h('a.btn', 'Traces');
  readonly #compare = button('Compare', () => this.#toggleBaseline());
  /** Whether the frames of interpreters and the trunk are shown. */
  #hasAllFrames: boolean;
  readonly #allFrames = button('All frames', () => {
    this.#hasAllFrames = !this.#hasAllFrames;
    this.#pick(this.#picked);
  });
  /** The first names of the collapsed runs that the user has opened. */
  readonly #opened = new Set<string>();
  readonly #unit = h('span.dim.unit', { testid: 'unit' });
  #order: Order = 'self';
  #view: View = 'all';
  #range: [number, number] | null = null;
  /** The range of the latest request, which differs from `#range` while the user drags. */
  #requested: Range | null = null;
  #response: ProfileResponse | null = null;
  #tree: Tree | null = null;
  #shown: Tree | null = null;
  #fns: Fn[] = [];
  #key = -1;
  #path: string[] = [];
  readonly #sources: Sources;
  readonly #nextSignal: () => AbortSignal;
  readonly #status = new SearchStatus();
  /** The progress of the search, or null if the local view is used. */
  #progress: Progress | null = null;
  #timeline: CpuTimeline | null | undefined;
  /** The selection and the window of a timeline from a search, which stays while ranges are selected in it. */
  #timelineKey = '';
  /** The end of the newest profile in the timeline. */
  #newest_ms = 0;
  #shade: Shade = [0];
  #timeChoices: number;
  /** The time at which the latest load ended, or Infinity while it runs, and how long it took. */
  #loaded_ms = Infinity;
  #took_ms = 0;
  #processes: ProcessesResponse | null = null;
  #probe: ProbeResponse | null = null;
  readonly #flame: Flame;
  readonly #strip: Strip;
  readonly #list: ProcessList;
  readonly #views: ReturnType<typeof segments<View>>;
  readonly #share = h('span.dim.share', { role: 'status', testid: 'match-share' });
  readonly #cover = h('span.dim.cover', { testid: 'covers' });
  readonly #cut = h('span.dim', { testid: 'truncated' });
  readonly #crumbs = h('nav.crumbs', { 'aria-label': 'Zoomed to', hidden: true });
  readonly #table = h('div.ftable.scroll', region('Functions'));
  readonly #notice = h('div.fnotice');
  readonly #empty = h('div.pane.pad', { hidden: true });
  readonly #pane: HTMLElement;
  readonly #context: PageContext;

  constructor(context: PageContext) {
    this.#context = context;
    const { app, args, main, scope } = context;
    this.#picked = { service: args.get('service') ?? '', pid: args.get('pid') ?? '' };
    this.#sources = new Sources(context, 'processes', () => void this.#load());
    this.#nextSignal = scope.successiveSignals();
    this.#timeChoices = app.time.choices;
    this.#q = args.get('q') ?? '';
    this.#pod = args.get('pod') ?? '';
    this.#kind = args.get('kind') === 'off_cpu' ? 'off_cpu' : '';
    [this.#range, this.#baseline] = [rangeFromArg(args.get('time')), rangeFromArg(args.get('baseline'))];
    this.#hasAllFrames = args.get('frames') === 'all';
    this.#path = args.get('zoom')?.split('\n') ?? [];
    this.#kinds = segments(
      'Kind',
      [
        ['', 'CPU'],
        ['off_cpu', 'Asleep'],
      ],
      this.#kind,
      (kind) => {
        this.#kind = kind;
        this.#pick(this.#picked);
      },
    ).el;
    const saving = (format: string, name: string) =>
      button(
        `Save ${format}`,
        () =>
          save(
            name,
            bodyOf(this.#progress ? 'search/profile' : 'profile', {
              ...app.time.toQuery(this.#range),
              ...this.#filter(),
              format,
              wait_ms: WAITS_MS.at(-1),
            }),
          ),
        'hide-s',
      );
    this.#list = new ProcessList(
      () => this.#picked,
      (next) => this.#pick(next),
    );
    this.#flame = new Flame({
      scope,
      zoomed: (node) => this.#zoomed(node),
      opened: (node) => {
        if (this.#shown) this.#opened.add(nameAt(this.#shown, node));
        this.#drawGraph(true);
      },
      period_ns: () => this.#response?.period_ns ?? 0,
    });
    this.#views = segments<View>(
      'View',
      [
        ['all', 'All'],
        ['callers', 'Callers'],
        ['callees', 'Callees'],
      ],
      'all',
      (v) => this.#setView(v),
    );
    const search = field('Search functions', this.#q, () => typed(), 'frame-search');
    const typed = debounce(TYPING_MS, () => this.#search(search.input.value));
    context.filter(search.input);
    const chart = h('div.chart', { testid: 'chart' });
    this.#pane = h(
      'div.pane',
      this.#notice,
      h('div.hist', this.#unit, chart),
      h(
        'div.toolbar.bare',
        h('div.grow', search.el),
        this.#share,
        this.#views.el,
        this.#kinds,
        this.#allFrames,
        this.#compare,
        this.#traces,
        saving('pprof', 'profile.pb.gz'),
        saving('folded', 'profile.folded'),
      ),
      h('div.under', this.#legend, this.#cover, this.#cut),
      this.#crumbs,
      this.#flame.el,
      this.#table,
    );
    const filter = field('Process, pod, namespace', '', (v) => this.#list.narrow(v), 'process-filter');
    const side = sidePanel('Processes', h('div.within', filter.el), this.#list.el);
    main.append(this.#status.el, h('div.split.tallpage', side, this.#pane, this.#empty));
    const line = { name: 'in use', color: '--profiles', at: (ms: number) => this.#coresAt(ms) };
    this.#strip = new Strip(chart, {
      scope,
      time: app.time,
      mode: 'area',
      left: LEFT_PX,
      series: () => [line],
      label: 'Usage of the selected processes. Drag to select a range',
      format: (n) => `${format.num(n)} ${this.#kind ? 'threads' : 'cores'}`,
      brush: { get: () => this.#range, set: (range, done) => this.#brush(range, done) },
      column_ms: () => Math.max(1000, this.#timeline?.step_ms ?? 0),
      phase_ms: () => this.#timeline?.t0_ms ?? 0,
      shade: () => this.#shade,
    });
    scope.add(app.time.changed.on(() => this.#timeChanged()));
    scope.add(app.stream.changed.on((state) => state === 'live' && void this.#load()));
    void this.#load();
    scope.every(1_000, () => this.#tick());
  }

  #coresAt(ms: number): number {
    const t = this.#timeline;
    // A column that starts at the end of the newest profile has no data yet, which is not the same as zero.
    if (ms > this.#newest_ms - EDGE_MS || (this.#progress && ms + (t?.step_ms ?? 0) < this.#shade[0])) return NaN;
    return t?.step_ms ? (t.cores[Math.floor((ms - t.t0_ms) / t.step_ms)] ?? NaN) : NaN;
  }

  /** Returns the query parameters that select the process, pod and kind. */
  #selection(): Record<string, string> {
    return { ...this.#picked, pod: this.#pod, kind: this.#kind };
  }

  /** Nodes know the service of a pod or process only for their own recent senders, so a search omits it. */
  #filter(): Query {
    const isPlaced = this.#pod || (this.#picked.pid && !this.#sources.hasOthers);
    return { ...this.#selection(), ...(this.#progress && isPlaced ? { service: '' } : {}) };
  }

  /** Makes the displayed range the baseline, or clears the baseline. */
  #toggleBaseline(): void {
    this.#baseline = this.#baseline ? null : (this.#range ?? this.#context.app.time.bounds());
    if (this.#baseline) toast('This range is now the baseline. Drag in the chart to select a range to compare.');
    void this.#load();
  }

  #drawTools(): void {
    const processes =
      this.#processes?.groups.filter((g) => g.service === this.#picked.service).flatMap((g) => g.processes) ?? [];
    const names = new Set(
      processes.filter((p) => !this.#picked.pid || String(p.pid) === this.#picked.pid).map((p) => p.service ?? ''),
    );
    const [service = this.#picked.service] = names.size > 1 ? [''] : names;
    this.#traces.href = routeOf('traces', { service, time: rangeToArg(this.#range), order: 'slow' });
    this.#kinds.hidden =
      !this.#kind &&
      !this.#sources.hasOthers &&
      !this.#probe?.hello?.features.some((f) => f.name === 'off_cpu' && f.on);
    const { service: chosen, pid } = this.#picked;
    const who = [chosen.replace(/^ebpf\//, ''), this.#pod, Number(pid) && `pid ${pid}`].filter(Boolean).join(', ');
    text(this.#unit, `${this.#kind ? 'Sleeping threads' : 'CPU cores'} of ${format.shown(who || 'all processes')}`);
    this.#allFrames.setAttribute('aria-pressed', String(this.#hasAllFrames));
    this.#compare.setAttribute('aria-pressed', String(this.#baseline !== null));
    text(this.#compare, this.#baseline ? `Baseline ${format.interval(this.#baseline)}` : 'Compare');
  }

  /** A refresh keeps the graph until all of the new one is read. */
  async #load(isRefresh = false): Promise<void> {
    const [signal, started_ms, { time }] = [this.#nextSignal(), Date.now(), this.#context.app];
    this.#loaded_ms = Infinity;
    this.#keep();
    try {
      const [range, baseline] = [(this.#requested = this.#range), this.#baseline];
      const from_ms = Math.min(time.toQuery(range).from_ms, baseline?.[0] ?? Infinity, time.bounds()[0]);
      const [isSearched, probe] = await Promise.all([
        this.#sources.isSearched(from_ms, signal),
        // The probe's status only explains missing data, so its failure must not hide the profiles.
        getJson<ProbeResponse>('probe', {}, signal).catch(() => null),
      ]);
      signal.throwIfAborted();
      // The profiles of a cluster come from the probes of other nodes.
      this.#probe = this.#sources.hasOthers ? null : probe;
      if (!isSearched) this.#showProgress(null);
      else if (!isRefresh || !this.#progress) this.#showProgress({ searched: NOT_SEARCHED, isRunning: true });
      const selection = { ...this.#filter(), condensed: this.#hasAllFrames ? '' : 1 };
      const queries = {
        processes: { ...time.toQuery(baseline ? null : range), kind: this.#kind },
        // The timeline of a search covers only the range of its profile.
        profile: { ...time.toQuery(range), ...selection, timeline: isSearched && range ? '' : 1 },
        baseline: baseline && { ...time.toQuery(baseline), ...selection, baseline: 1 },
      };
      if (isSearched) await this.#searchDisks(queries, isRefresh, signal);
      else this.#showResponse(await dimmed(this.#flame.el, profilesInMemory(queries, signal)));
    } catch (cause) {
      if (signal.aborted) return;
      this.#response = null;
      this.#status.hide();
      this.#swap(errorNotice(cause, () => void this.#load()));
    }
    [this.#loaded_ms, this.#took_ms] = [Date.now(), Date.now() - started_ms];
  }

  async #searchDisks(queries: ProfileQueries, isRefresh: boolean, signal: AbortSignal): Promise<void> {
    const { time } = this.#context.app;
    const key = JSON.stringify([this.#filter(), time.choices]);
    if (key !== this.#timelineKey) [this.#timeline, this.#timelineKey] = [null, ''];
    const setTimeline = ({ timeline, covers }: ProfileResponse, searched: Searched) => {
      [this.#timeline, this.#newest_ms, this.#timelineKey] = [timeline, covers.to_ms, searched.has_more ? '' : key];
      this.#shade = shadeOf(searched, covers.from_ms || Infinity);
      this.#strip.update();
    };
    this.#flame.el.classList.toggle('dimmed', !isRefresh);
    await searchProfiles(queries, WAITS_MS.slice(isRefresh ? -1 : 0), signal, (profiles, progress) => {
      this.#flame.el.classList.remove('dimmed');
      this.#showProgress(progress);
      if (queries.profile['timeline']) setTimeline(profiles[1], progress.searched);
      this.#showResponse(profiles);
    });
    if (queries.profile['timeline'] || this.#timelineKey) return;
    // The flame graph is shown without its chart if this fails.
    const query = { ...time.toQuery(null), ...this.#filter(), timeline: 1, wait_ms: WAITS_MS.at(-1) };
    const whole = await getJson<ProfileSearch>('search/profile', query, signal).catch(() => signal.throwIfAborted());
    if (whole) setTimeline(whole.profile, whole.searched);
  }

  #showProgress(progress: Progress | null): void {
    this.#progress = progress;
    // The usual search of a single gateway's last minutes needs no words.
    const isUsual = !this.#sources.hasOthers && this.#context.app.time.isRecent && !progress?.searched.reached_ms;
    if (!progress || (isUsual && !progress.searched.unreadable)) return this.#status.hide();
    this.#status.show(
      progress,
      progress.searched.has_more && !progress.isRunning ? 'Choose a shorter range for the rest.' : '',
    );
  }

  #showResponse([processes, profile, baseline]: Profiles): void {
    [this.#processes, this.#response, this.#baselineTree] = [processes, profile, baseline && buildTree(baseline)];
    const searched = this.#progress?.searched;
    const { covers } = processes;
    if (!searched)
      [this.#timeline, this.#newest_ms, this.#shade, this.#timelineKey] = [profile.timeline, covers.to_ms, [0], ''];
    this.#list.setData(processes);
    const hasProfiles = searched ? heldSince(searched) < Infinity : covers.to_ms > 0;
    if (!hasProfiles) return this.#swap(this.#noProfiles());
    this.#swap(null);
    const evicted = covers.evicted ? `, ${format.int(covers.evicted)} older evicted` : '';
    this.#context.summary(
      format.counted(processes.groups.length, 'service') +
        (searched
          ? ''
          : `, covers ${format.hourMinute(covers.from_ms)} to ${format.hourMinute(covers.to_ms)}${evicted}`),
    );
    this.#tree = buildTree(profile);
    fill(this.#legend, legend(this.#tree));
    this.#drawTools();
    this.#fns = ranked(this.#tree);
    if (this.#key >= 0 && !this.#fns.some((fn) => fn.key === this.#key)) this.#key = -1;
    this.#strip.update();
    const latest = this.#coresAt(this.#newest_ms - (this.#timeline?.step_ms ?? 0));
    this.#strip.relabel(`${this.#unit.textContent}: ${format.num(latest)} in the latest profile`);
    const isOpen = this.#notice.querySelector('details')?.open;
    fill(this.#notice, notices(this.#probe, profile, searched ? '' : this.#picked.service, isOpen));
    this.#drawCovers(profile);
    this.#drawGraph(true);
  }

  #noProfiles(): Child {
    this.#context.summary('no data yet');
    const probe = this.#probe;
    if (probe && !probe.connected) return disconnected(probe);
    const off = probe?.hello?.features.find((f) => f.name === 'cpu' && !f.on);
    if (off)
      return h(
        'div.empty',
        { testid: 'no-cpu' },
        h('p.big', 'The probe is connected but is not sampling.'),
        h('p', `Its feature "cpu" is off: ${off.reason || 'no reason given'}.`),
        h('p', link('Show probe status', '#/probe')),
      );
    return h(
      'div.empty',
      { testid: 'no-profile' },
      h('p.big', this.#progress ? 'No profiles are stored.' : 'No profiles have been received yet.'),
      h('p.t2', 'The probe sends a profile every 15 s. The first one will appear here automatically.'),
    );
  }

  /** Shows `instead` in place of the graph, or shows the graph if it is null. */
  #swap(instead: Child): void {
    this.#pane.hidden = instead !== null;
    this.#empty.hidden = instead === null;
    fill(this.#empty, instead);
  }

  #drawCovers(profile: ProfileResponse): void {
    const [from, to] = this.#context.app.time.bounds();
    const range = this.#requested ?? [Math.max(profile.covers.from_ms, from), Math.min(profile.covers.to_ms || to, to)];
    const small = profile.cut ? `, ${format.counted(profile.cut, 'small frame')} omitted` : '';
    const time = (samples: number) => format.dur((samples * profile.period_ns) / 1e9);
    const idle = profile.idle_samples ? `, without ${time(profile.idle_samples)} of waiting for work` : '';
    const amount = this.#kind
      ? `${time(profile.samples)} asleep${idle}`
      : `${format.counted(profile.samples, 'sample')}, ${time(profile.samples)} of CPU`;
    fill(
      this.#cover,
      this.#requested && 'profiles that overlap ',
      `${format.interval(range)}, ${amount}${small}`,
      this.#requested ? [' ', button('Clear selection', () => this.#brush(null, true), 'ghost')] : null,
    );
    const reasons = Object.entries(profile.ends)
      .filter(([name, n]) => !isComplete(name) && n > 0)
      .sort((a, b) => b[1] - a[1]);
    const sum = reasons.reduce((all, [, n]) => all + n, 0);
    const named = reasons
      .slice(0, REASONS_SHOWN)
      .map(([name, n]) => `${endTitle(name)} ${format.percent(n / (profile.samples || 1))}`);
    // The list of reasons above the chart says the same.
    this.#cut.hidden = profile.incomplete_samples > 0;
    text(
      this.#cut,
      profile.samples
        ? sum
          ? `${format.percent(sum / profile.samples)} of samples are truncated: ${named.join(', ')}`
          : 'all stacks are complete'
        : '',
    );
  }

  #fn(): Fn | undefined {
    return this.#fns.find((fn) => fn.key === this.#key);
  }

  #drawGraph(keepZoom: boolean): void {
    if (!this.#tree) return;
    const fn = this.#fn() ?? this.#fns[0];
    if (this.#view !== 'all' && fn) {
      this.#key = fn.key;
      this.#shown = around(this.#tree, fn.key, this.#view);
    } else this.#shown = collapse(this.#tree, this.#response?.trunk ?? [], matching(this.#tree, this.#q), this.#opened);
    const zoom = keepZoom && this.#path.length ? same(this.#shown, this.#path) : 0;
    this.#flame.show(this.#shown, zoom);
    this.#flame.search(this.#q);
    this.#drawCrumbs(zoom);
    this.#drawTable();
    this.#drawShare();
  }

  #drawTable(): void {
    const tree = this.#tree;
    const fn = this.#fn();
    if (!tree || !this.#response) return;
    const choose = (key: number) => this.#choose(key);
    const sort = (order: Order) => {
      this.#order = order;
      this.#drawTable();
      this.#table.querySelector<HTMLElement>('[aria-sort] button')?.focus();
    };
    fill(
      this.#table,
      this.#view !== 'all' && fn
        ? callersAndCallees(tree, fn, choose)
        : this.#baselineTree
          ? comparison(this.#baselineTree, tree, this.#q)
          : topTable(tree, this.#fns, this.#q, this.#response.period_ns, choose, [this.#order, sort]),
    );
  }

  #drawShare(): void {
    const flags = this.#shown && matching(this.#shown, this.#q);
    const share = this.#shown && flags ? matched(this.#shown, flags) / (this.#shown.total[0] || 1) : null;
    text(this.#share, share === null ? '' : `${format.percent(share)} of samples match`);
  }

  #drawCrumbs(zoom: number): void {
    const tree = this.#shown;
    this.#crumbs.hidden = !tree || zoom === 0;
    if (!tree || zoom === 0) return fill(this.#crumbs);
    const path = pathTo(tree, zoom);
    const kept = path.length > CRUMBS_SHOWN + 2 ? [path[0] ?? 0, -1, ...path.slice(-CRUMBS_SHOWN)] : path;
    const last = path.at(-1);
    const crumb = (node: number): Child => {
      if (node < 0) return h('span.dim', `${path.length - CRUMBS_SHOWN - 1} more`);
      const name = nameAt(tree, node);
      const label = h('bdi', shortened(name, CRUMB_LETTERS));
      return node === last
        ? h('span', { 'aria-current': 'true' }, label)
        : h('button.linklike', { onclick: () => this.#flame.zoomTo(node) }, label);
    };
    fill(
      this.#crumbs,
      kept.map((node, i) => [i ? h('span.dim', { 'aria-hidden': 'true' }, '›') : null, crumb(node)]),
    );
  }

  #zoomed(node: number): void {
    const tree = this.#shown;
    if (!tree) return;
    this.#path = pathTo(tree, node)
      .slice(1)
      .map((n) => nameAt(tree, n));
    this.#keep();
    if (node > 0) this.#key = keyOf(tree, node);
    this.#drawCrumbs(node);
    if (this.#view !== 'all') this.#drawTable();
  }

  /** Shows the callers of a function that was selected in a table. */
  #choose(key: number): void {
    this.#key = key;
    this.#path = [];
    if (this.#view === 'all') this.#view = 'callers';
    this.#views.set(this.#view);
    this.#drawGraph(false);
    this.#table.scrollTop = 0;
  }

  #setView(view: View): void {
    this.#view = view;
    this.#path = [];
    this.#drawGraph(false);
  }

  #search(q: string): void {
    this.#q = q;
    this.#keep();
    this.#drawGraph(true);
  }

  #pick(picked: Picked): void {
    if (picked !== this.#picked) this.#pod = '';
    this.#picked = picked;
    this.#path = [];
    this.#opened.clear();
    this.#list.draw();
    void this.#load();
  }

  #keep(): void {
    this.#context.keep({
      ...this.#selection(),
      q: this.#q,
      frames: this.#hasAllFrames ? 'all' : '',
      time: rangeToArg(this.#range),
      baseline: rangeToArg(this.#baseline),
      zoom: this.#path.join('\n'),
    });
  }

  #brush(range: [number, number] | null, done: boolean): void {
    this.#range = range;
    if (!done) return;
    this.#strip.update();
    void this.#load();
  }

  #timeChanged(): void {
    const { live, choices } = this.#context.app.time;
    if (live || choices !== this.#timeChoices) this.#range = null;
    this.#timeChoices = choices;
    this.#strip.update();
    void this.#load();
  }

  #tick(): void {
    const { live } = this.#context.app.time;
    if (!live) return;
    this.#strip.update();
    const age_ms = Date.now() - this.#loaded_ms;
    if (this.#progress && age_ms < SEARCH_PAUSE_FACTOR * this.#took_ms) return;
    if (age_ms < (this.#empty.hidden ? REFRESH_MS : EMPTY_REFRESH_MS)) return;
    if (!this.#flame.busy && (isUserActive() || age_ms > 2 * REFRESH_MS || !this.#empty.hidden)) void this.#load(true);
  }
}
