// The Profiles page shows the CPU usage of processes and functions over time, and the share of truncated stacks.
import type { Page, PageContext } from '../app';
import { getJson, type Query } from '../api/client';
import { isUserActive } from '../user_activity';
import type { ProbeResponse, ProcessesResponse, ProfileResponse } from '../api/types';
import { Strip } from '../chart/strip';
import { fill, h, text, type Child } from '../dom/element';
import * as format from '../dom/format';
import { button, debounce, field, link, segments, toast } from '../dom/parts';
import { endTitle, isComplete } from '../probe/caps';
import { disconnected } from '../probe/state';
import { narrow } from '../theme';
import { withView } from '../local_view_guard';
import { dimmed, errorNotice } from '../placeholders';
import { Flame } from './flame';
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
const LEFT_PX = 48;
const EDGE_MS = 1_000;
const CRUMBS_SHOWN = 4;
const CRUMB_LETTERS = 60;
const REASONS_SHOWN = 3;

type View = 'all' | 'callers' | 'callees';

export const profiles: Page = {
  title: 'Profiles',
  icon: 'profiles',
  key: 'p',
  fill: true,
  mount(context) {
    withView(context, [72, 45, 400], () => void new ProfilesPage(context));
  },
};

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
  readonly #unit = h('span.dim.unit', { 'data-testid': 'unit' });
  #order: Order = 'self';
  #view: View = 'all';
  #range: [number, number] | null = null;
  #response: ProfileResponse | null = null;
  #tree: Tree | null = null;
  #shown: Tree | null = null;
  #fns: Fn[] = [];
  #key = -1;
  #path: string[] = [];
  #requestId = 0;
  #requested_ms = 0;
  #processes: ProcessesResponse | null = null;
  #probe: ProbeResponse | null = null;
  readonly #flame: Flame;
  readonly #strip: Strip;
  readonly #list: ProcessList;
  readonly #views: ReturnType<typeof segments<View>>;
  readonly #share = h('span.dim.share', { role: 'status', 'data-testid': 'match-share' });
  readonly #cover = h('span.dim.cover', { 'data-testid': 'covers' });
  readonly #cut = h('span.dim', { 'data-testid': 'truncated' });
  readonly #crumbs = h('nav.crumbs', { 'aria-label': 'Zoomed to', hidden: true });
  readonly #table = h('div.ftable.scroll', { tabindex: '0', role: 'region', 'aria-label': 'Functions' });
  readonly #notice = h('div.fnotice');
  readonly #empty = h('div.pane.pad', { hidden: true });
  readonly #pane: HTMLElement;

  constructor(private readonly context: PageContext) {
    const { app, args, main, scope } = context;
    this.#picked = { service: args.get('service') ?? '', pid: args.get('pid') ?? '' };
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
        () => save(name, bodyOf('profile', { ...this.#bounds(), ...this.#selection(), format })),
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
    const chart = h('div.chart', { 'data-testid': 'chart' });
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
    main.append(this.#layout());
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
      column_ms: () => Math.max(1000, this.#response?.timeline?.step_ms ?? 0),
      phase_ms: () => this.#response?.timeline?.t0_ms ?? 0,
    });
    scope.add(app.time.changed.on(() => this.#timeChanged()));
    scope.add(app.stream.changed.on((state) => state === 'live' && void this.#load()));
    void this.#load();
    scope.every(1_000, () => this.#tick());
  }

  #layout(): HTMLElement {
    const filter = field('Process, pod, namespace', '', (v) => this.#list.narrow(v), 'process-filter');
    const side = h(
      'aside.side',
      { id: 'processes', class: narrow() ? 'shut' : '', 'aria-label': 'Processes' },
      h('div.within', filter.el),
      this.#list.el,
    );
    const open = h(
      'button.btn.sideb',
      {
        type: 'button',
        'aria-expanded': 'false',
        'aria-controls': 'processes',
        onclick: () => open.setAttribute('aria-expanded', String(!side.classList.toggle('shut'))),
      },
      'Processes',
    );
    return h('div.split.tallpage', open, side, this.#pane, this.#empty);
  }

  #coresAt(ms: number): number {
    const t = this.#response?.timeline;
    // A column that starts at the end of the newest profile has no data yet, which is not the same as zero.
    if (ms > (this.#processes?.covers.to_ms ?? 0) - EDGE_MS) return NaN;
    return t?.step_ms ? (t.cores[Math.floor((ms - t.t0_ms) / t.step_ms)] ?? NaN) : NaN;
  }

  #bounds(range = this.#range): Query {
    const [from, to] = range ?? this.context.app.time.bounds();
    return range || !this.context.app.time.live
      ? { from_ms: Math.round(from), to_ms: Math.round(to) }
      : { from_ms: Math.round(from) };
  }

  /** Returns the query parameters that select the process, pod and kind. */
  #selection(): Record<string, string> {
    return { ...this.#picked, pod: this.#pod, kind: this.#kind };
  }

  /** Makes the displayed range the baseline, or clears the baseline. */
  #toggleBaseline(): void {
    this.#baseline = this.#baseline ? null : (this.#range ?? this.context.app.time.bounds());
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
    this.#kinds.hidden = !this.#kind && !this.#probe?.hello?.features.some((f) => f.name === 'off_cpu' && f.on);
    const { service: chosen, pid } = this.#picked;
    const who = [chosen.replace(/^ebpf\//, ''), this.#pod, pid && `pid ${pid}`].filter(Boolean).join(', ');
    text(this.#unit, `${this.#kind ? 'Sleeping threads' : 'CPU cores'} of ${format.shown(who) || 'all processes'}`);
    this.#allFrames.setAttribute('aria-pressed', String(this.#hasAllFrames));
    this.#compare.setAttribute('aria-pressed', String(this.#baseline !== null));
    text(
      this.#compare,
      this.#baseline ? `Baseline ${this.#baseline.map((ms) => format.time(ms)).join(' to ')}` : 'Compare',
    );
  }

  async #load(): Promise<void> {
    const requestId = ++this.#requestId;
    this.#requested_ms = Date.now();
    this.#keep();
    const [from_ms, to_ms] = this.#baseline?.map(Math.round) ?? [];
    const { signal } = this.context.scope;
    const selection = { ...this.#selection(), condensed: this.#hasAllFrames ? '' : 1 };
    try {
      const [processes, profile, probe, baseline] = await dimmed(
        this.#flame.el,
        Promise.all([
          getJson<ProcessesResponse>(
            'processes',
            { ...this.#bounds(this.#baseline ? null : this.#range), kind: this.#kind },
            signal,
          ),
          getJson<ProfileResponse>('profile', { ...this.#bounds(), ...selection, timeline: 1 }, signal),
          // The probe's status only explains missing data, so its failure must not hide the profiles.
          getJson<ProbeResponse>('probe', {}, signal).catch(() => null),
          this.#baseline && getJson<ProfileResponse>('profile', { from_ms, to_ms, ...selection, baseline: 1 }, signal),
        ]),
      );
      if (requestId !== this.#requestId) return;
      this.#baselineTree = baseline && buildTree(baseline);
      this.#showResponse(processes, profile, probe);
    } catch (cause) {
      if (signal.aborted || requestId !== this.#requestId) return;
      this.#response = null;
      this.#swap(errorNotice(cause, () => void this.#load()));
    }
  }

  #showResponse(processes: ProcessesResponse, profile: ProfileResponse, probe: ProbeResponse | null): void {
    [this.#processes, this.#probe, this.#response] = [processes, probe, profile];
    this.#list.setData(processes);
    const hasProfiles = processes.covers.to_ms > 0;
    if (!hasProfiles) return this.#swap(this.#noProfiles());
    this.#swap(null);
    const { covers } = processes;
    const evicted = covers.evicted ? `, ${format.int(covers.evicted)} older evicted` : '';
    this.context.summary(
      `${format.counted(processes.groups.length, 'service')}, ` +
        `covers ${format.hourMinute(covers.from_ms)} to ${format.hourMinute(covers.to_ms)}${evicted}`,
    );
    this.#tree = buildTree(profile);
    fill(this.#legend, legend(this.#tree));
    this.#drawTools();
    this.#fns = ranked(this.#tree);
    if (this.#key >= 0 && !this.#fns.some((fn) => fn.key === this.#key)) this.#key = -1;
    this.#strip.update();
    const latest = this.#coresAt(covers.to_ms - (profile.timeline?.step_ms ?? 0));
    this.#strip.relabel(`${this.#unit.textContent}: ${format.num(latest)} in the latest profile`);
    fill(this.#notice, notices(probe, profile, this.#picked.service));
    this.#drawCovers(profile);
    this.#drawGraph(true);
  }

  #noProfiles(): Child {
    this.context.summary('no data yet');
    const probe = this.#probe;
    if (probe && !probe.connected) return disconnected(probe);
    const off = probe?.hello?.features.find((f) => f.name === 'cpu' && !f.on);
    if (off)
      return h(
        'div.empty',
        { 'data-testid': 'no-cpu' },
        h('p.big', 'The probe is connected but is not sampling.'),
        h('p', `Its feature "cpu" is off: ${off.reason || 'no reason given'}.`),
        h('p', link('Show probe status', '#/probe')),
      );
    return h(
      'div.empty',
      { 'data-testid': 'no-profile' },
      h('p.big', 'No profiles have been received yet.'),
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
    const [from, to] = this.#range ?? [
      Math.max(profile.covers.from_ms, this.context.app.time.bounds()[0]),
      profile.covers.to_ms,
    ];
    const small = profile.cut ? `, ${format.counted(profile.cut, 'small frame')} omitted` : '';
    fill(
      this.#cover,
      this.#range && 'profiles that overlap ',
      `${format.time(from)} to ${format.time(to)}, ${format.counted(profile.samples, 'sample')}, ` +
        `${format.dur((profile.samples * profile.period_ns) / 1e9)} ${this.#kind ? 'asleep' : 'of CPU'}${small}`,
      this.#range ? [' ', button('Clear selection', () => this.#brush(null, true), 'ghost')] : null,
    );
    const reasons = Object.entries(profile.ends)
      .filter(([name, n]) => !isComplete(name) && n > 0)
      .sort((a, b) => b[1] - a[1]);
    const sum = reasons.reduce((all, [, n]) => all + n, 0);
    const named = reasons
      .slice(0, REASONS_SHOWN)
      .map(([name, n]) => `${endTitle(name)} ${format.percent(n / (profile.samples || 1))}`);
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
      const label = h('bdi', name.length > CRUMB_LETTERS ? '…' + name.slice(-CRUMB_LETTERS) : name);
      return node === last
        ? h('span', { 'aria-current': 'true' }, label)
        : h('button.linklike', { type: 'button', onclick: () => this.#flame.zoomTo(node) }, label);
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
    this.context.keep({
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
    if (this.context.app.time.live) this.#range = null;
    this.#strip.update();
    void this.#load();
  }

  #tick(): void {
    const { live } = this.context.app.time;
    if (!live) return;
    this.#strip.update();
    const age_ms = Date.now() - this.#requested_ms;
    if (age_ms < (this.#empty.hidden ? REFRESH_MS : EMPTY_REFRESH_MS)) return;
    if (!this.#flame.busy && (isUserActive() || age_ms > 2 * REFRESH_MS || !this.#empty.hidden)) void this.#load();
  }
}
