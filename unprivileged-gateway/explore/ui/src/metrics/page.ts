// The Metrics page shows charts of the stored series on a shared time axis.
import type { PageContext } from '../app';
import { getJson } from '../api/client';
import { isUserActive } from '../user_activity';
import type { SeriesResponse, SeriesName } from '../api/types';
import { fill, h, region, text } from '../dom/element';
import * as format from '../dom/format';
import { button, chip, debounce, field, head, link } from '../dom/parts';
import { nodesNotice } from '../shell/nodes';
import { routeOf } from '../shell/router';
import { PageLifecycle } from '../page_lifecycle';
import { narrow } from '../theme';
import { withView } from '../local_view_guard';
import { dimmed, errorNotice } from '../placeholders';
import { MetricChart, type View } from './chart';
import { OWN_JOB, curated, planOf, type Plan } from './host_dashboard';
import { detail } from './detail';
import { histogramOf, isBuiltIn, isCounter } from './series_semantics';

const NAMES_MAX = 500;
const NAMES_LOADED_MAX = 10_000;
const CHARTS_STEP = 24;
const TYPING_MS = 200;
const NAMES_REFRESH_MS = 15_000;
const TICK_MS = 1_000;
/** Live charts reload at this interval. It is long enough that a screen full of charts does not saturate a CPU. */
const CHART_REFRESH_MS = 5_000;
const CHART_IDLE_REFRESH_MS = 15_000;

export function mount(context: PageContext): void {
  withView(context, [45, 180, 400], () => void new MetricsPage(context));
}

class MetricsPage {
  #q: string;
  #name: string;
  #rows = new Map<string, SeriesName>();
  #charts: MetricChart[] = [];
  #inner = new PageLifecycle();
  #limit = NAMES_MAX;
  #view: View;
  /** If set, only the metrics of this service's jobs are shown. */
  readonly #service: string;
  #count = CHARTS_STEP;
  #requestId = 0;
  #drawnKey = '';
  readonly #list = h('div.pins', { role: 'group', 'aria-label': 'Metric names' });
  readonly #pane = h('div.pane.scroll.pad', region('Charts'));
  readonly #missing = h('div.searched');
  readonly #found = h('p.dim.none', { role: 'status' });
  readonly #visibilityObserver: IntersectionObserver;
  readonly #context: PageContext;

  constructor(context: PageContext) {
    this.#context = context;
    const { app, args, main, scope } = context;
    this.#q = args.get('q') ?? '';
    this.#name = args.get('name') ?? '';
    this.#service = args.get('service') ?? '';
    const where = Object.fromEntries(new URLSearchParams(args.get('where') ?? ''));
    this.#view = { by: args.get('by') ?? '', where, service: this.#service };
    const input = field('Metric name or help text', this.#q, () => typed(), 'metric-filter');
    const typed = debounce(TYPING_MS, () => this.#search(input.input.value));
    context.filter(input.input);
    const side = h('aside.side', { id: 'names', class: narrow() ? 'shut' : '', 'aria-label': 'Names' }, this.#list);
    const open = h(
      'button.btn.sideb',
      {
        'aria-expanded': 'false',
        'aria-controls': 'names',
        onclick: () => open.setAttribute('aria-expanded', String(!side.classList.toggle('shut'))),
      },
      'Names',
    );
    const service =
      this.#service &&
      chip('service', this.#service, () => (location.hash = routeOf('metrics', { q: this.#q, name: this.#name })));
    main.append(this.#missing, h('div.split.wideside', h('div.finder', input.el, open, service), side, this.#pane));
    this.#visibilityObserver = new IntersectionObserver((entries) => this.#onVisibilityChange(entries));
    scope.add(() => this.#visibilityObserver.disconnect());
    scope.add(() => this.#inner.end());
    scope.add(app.time.changed.on(() => this.#reload()));
    scope.add(app.stream.changed.on((state) => state === 'live' && void this.#load()));
    void this.#load();
    scope.every(NAMES_REFRESH_MS, () => this.#drawnKey && app.time.live && void this.#load());
    scope.every(TICK_MS, () => this.#tick());
  }

  #search(q: string): void {
    this.#q = q.trim();
    this.#name = '';
    this.#count = CHARTS_STEP;
    this.#keep();
    void this.#load();
  }

  #keep(): void {
    this.#context.keep({
      q: this.#q,
      name: this.#name,
      service: this.#service,
      by: this.#view.by,
      where: String(new URLSearchParams(this.#view.where)),
    });
  }

  async #load(): Promise<void> {
    const requestId = ++this.#requestId;
    try {
      const response = await dimmed(
        this.#list,
        getJson<SeriesResponse>(
          'series',
          { q: this.#q, service: this.#service, limit: NAMES_LOADED_MAX, scope: 'cluster' },
          this.#context.scope.signal,
        ),
      );
      if (requestId !== this.#requestId) return;
      const rank = (row: SeriesName) => (row.labels['job']?.every((job) => job === OWN_JOB) ? 2 : +isBuiltIn(row.name));
      const names = response.names.sort((a, b) => rank(a) - rank(b));
      this.#rows = new Map(names.map((row) => [row.name, row]));
      const evicted = response.covers.evicted ? `, ${format.int(response.covers.evicted)} older evicted` : '';
      this.#context.summary(
        response.names.length
          ? `${format.counted(response.total, 'metric')}, ${format.int(response.series)} series, ` +
              `covers ${format.hourMinute(response.covers.from_ms)} to now${evicted}`
          : this.#q
            ? 'no metrics match'
            : 'no data yet',
      );
      text(
        this.#found,
        response.total > response.names.length
          ? `${format.int(response.total - response.names.length)} more; filter by name`
          : '',
      );
      fill(this.#missing, nodesNotice(response.nodes ?? []));
      this.#drawList();
      const key = JSON.stringify([this.#q, this.#name, this.#count, response.names.map((row) => row.name)]);
      if (key !== this.#drawnKey) this.#drawCharts(key);
    } catch (cause) {
      if (this.#context.scope.signal.aborted || requestId !== this.#requestId) return;
      this.#drawnKey = '';
      fill(
        this.#pane,
        errorNotice(cause, () => void this.#load()),
      );
    }
  }

  #drawList(): void {
    const focused =
      document.activeElement instanceof HTMLElement && this.#list.contains(document.activeElement)
        ? document.activeElement.dataset['key']
        : undefined;
    const row = (key: string, title: string, note: string, mono: boolean) =>
      h(
        'button.pick',
        {
          'aria-pressed': String(this.#entryOf(this.#name) === key),
          'data-key': key,
          title,
          onclick: () => this.#choose(key),
        },
        h('span.a', { class: mono ? 'mono' : '' }, h('span', title)),
        h('span.c', note),
      );
    const entries = [...this.#rows.values()].filter((r) => this.#entryOf(r.name) === r.name);
    const more =
      entries.length > this.#limit &&
      button(`${format.int(entries.length - this.#limit)} more`, () => {
        this.#limit += NAMES_MAX;
        this.#drawList();
      });
    const rows = entries.slice(0, this.#limit).map(({ name, type, series }) => {
      const isHistogram = name.endsWith('_bucket');
      const kind = isHistogram ? 'histogram' : (type || 'untyped') + (isCounter(type, name) ? ', shown as a rate' : '');
      return row(name, isHistogram ? histogramOf(name) : name, `${kind}, ${format.int(series)} series`, true);
    });
    fill(
      this.#list,
      row(
        '',
        this.#q ? 'All matches' : 'At a glance',
        this.#q ? format.counted(this.#rows.size, 'metric') : 'host, gateway and all metrics',
        false,
      ),
      rows,
      more,
      this.#found,
    );
    if (focused !== undefined) this.#list.querySelector<HTMLElement>(`[data-key="${CSS.escape(focused)}"]`)?.focus();
  }

  /** Returns the name under which a metric is listed. The count and the sum of a histogram are part of its entry. */
  #entryOf(name: string): string {
    const buckets = `${histogramOf(name)}_bucket`;
    return histogramOf(name) !== name && this.#rows.has(buckets) ? buckets : name;
  }

  #choose(name: string, view: View = { by: '', where: {}, service: this.#service }): void {
    this.#view = view;
    this.#name = name;
    this.#keep();
    this.#drawList();
    this.#drawCharts('');
    this.#pane.scrollTop = 0;
  }

  #drawCharts(key: string): void {
    this.#drawnKey = key || JSON.stringify([this.#q, this.#name, this.#count, [...this.#rows.keys()]]);
    this.#inner.end();
    this.#inner = new PageLifecycle();
    this.#charts = [];
    this.#visibilityObserver.disconnect();
    const row = this.#rows.get(this.#name);
    if (row) {
      const context = { ...this.#context, scope: this.#inner };
      const shown = detail(
        context,
        row,
        this.#rows,
        this.#view,
        () => this.#keep(),
        (name, view) => this.#choose(name, view),
      );
      this.#charts.push(shown.chart);
      fill(this.#pane, shown.el);
      this.#visibilityObserver.observe(shown.chart.el);
      return;
    }
    if (this.#name)
      return fill(
        this.#pane,
        unknownMetric(this.#name, () => this.#choose('')),
      );
    if (this.#service && !this.#q && !this.#rows.size)
      return fill(
        this.#pane,
        h('div.empty', h('p', `No series have the job ${this.#service}. `, link('All metrics', '#/metrics'))),
      );
    if (!this.#rows.size) return fill(this.#pane, this.#q ? noMatch(() => this.#clear()) : noMetrics());
    const sections =
      this.#q || this.#service ? [] : curated([...this.#rows.values()], this.#context.app.status()?.node.name ?? '');
    const all = [...this.#rows.values()].filter(({ name }) => this.#entryOf(name) === name || name.endsWith('_count'));
    const rest = all.length - this.#count;
    fill(
      this.#pane,
      sections.map((s) => h('section.sec', head(s.title, s.note), this.#grid(s.plans))),
      h(
        'section.sec',
        head(
          this.#q ? 'Matches' : this.#service || 'All metrics',
          'counters are shown as rates; click a name for details',
        ),
        this.#grid(all.slice(0, this.#count).map(planOf)),
      ),
      rest > 0
        ? h(
            'p.gap',
            button(`Show ${format.int(Math.min(rest, CHARTS_STEP))} more of ${format.int(rest)}`, () => this.#more()),
          )
        : null,
    );
  }

  #more(): void {
    this.#count += CHARTS_STEP;
    const top = this.#pane.scrollTop;
    this.#drawCharts('');
    this.#pane.scrollTop = top;
  }

  #clear(): void {
    const input = document.querySelector<HTMLInputElement>('#metric-filter');
    if (input) input.value = '';
    this.#search('');
  }

  #grid(plans: readonly Plan[]): HTMLElement {
    const context = { ...this.#context, scope: this.#inner };
    const charts = plans.map((plan) => {
      const name = plan.of.length === 1 ? plan.of[0]?.name : undefined;
      return new MetricChart(
        context,
        plan,
        this.#rows,
        { by: '', where: {}, service: this.#service },
        name === undefined ? undefined : () => this.#choose(name),
      );
    });
    this.#charts.push(...charts);
    for (const chart of charts) this.#visibilityObserver.observe(chart.el);
    return h(
      'div.grid',
      charts.map((chart) => chart.el),
    );
  }

  #onVisibilityChange(entries: IntersectionObserverEntry[]): void {
    for (const entry of entries) {
      const chart = this.#charts.find((c) => c.el === entry.target);
      if (!chart) continue;
      chart.isVisible = entry.isIntersecting;
      if (chart.due(Date.now(), CHART_REFRESH_MS)) void chart.load();
    }
  }

  #tick(): void {
    if (!this.#context.app.time.live) return;
    const every = isUserActive() ? CHART_REFRESH_MS : CHART_IDLE_REFRESH_MS;
    for (const chart of this.#charts) {
      if (chart.due(Date.now(), every)) void chart.load();
      else if (chart.isVisible && isUserActive()) chart.redraw();
    }
  }

  /** Reloads the visible charts after the time window has changed. The others reload when they become visible. */
  #reload(): void {
    for (const chart of this.#charts) if (chart.isVisible) void chart.load();
  }
}

const unknownMetric = (name: string, back: () => void) =>
  h(
    'div.empty',
    h('p', h('b', 'The local view has no metric with this name: '), h('span.mono', name)),
    h('p', h('button.linklike', { onclick: back }, 'All metrics')),
  );

const noMatch = (clear: () => void) =>
  h(
    'div.empty',
    h('p', 'No metric name or help text matches. ', h('button.linklike', { onclick: clear }, 'Clear filter')),
  );

const noMetrics = () =>
  h(
    'div.empty',
    { testid: 'no-metrics' },
    h(
      'p',
      h('b', 'No metrics have been received yet. '),
      'They will appear here automatically after the first scrape.',
    ),
    h(
      'p.t2',
      'To collect metrics of the host and this gateway, configure ',
      h('code', 'scrape: { self: { interval: 15s }, host: { interval: 15s } }'),
      '. ',
      link('Active configuration', '#/config'),
    ),
  );
