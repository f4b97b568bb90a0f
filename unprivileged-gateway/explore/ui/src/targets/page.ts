// The Targets page lists the scraped and dropped targets, and the reasons why scrapes fail.
import type { PageContext } from '../app';
import { getJson, type Query } from '../api/client';
import { isUserActive } from '../user_activity';
import type { ScrapeJob, Target, TargetsResponse } from '../api/types';
import { fill, h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { debounce, field, head, keyValues, copyableBlock, segments, stateMark } from '../dom/parts';
import { dimmed, skeleton, errorNotice } from '../placeholders';
import { addressOf, keyOf, problemOf, TargetList, WINDOW } from './list';
import { PageLifecycle } from '../page_lifecycle';
import { inspect } from './inspect';
import { nodesNotice } from '../shell/nodes';

const TYPING_MS = 150;
const REFRESH_MS = 5_000;
const IDLE_REFRESH_FACTOR = 6;
const DROPPED_MAX = 500;

type Show = 'all' | Target['health'] | 'dropped';
const SHOWS: readonly (readonly [Show, string])[] = [
  ['all', 'All'],
  ['down', 'Down'],
  ['up', 'Up'],
  ['unknown', 'Not scraped yet'],
  ['dropped', 'Dropped'],
];

export function mount(context: PageContext): void {
  new TargetsPage(context);
}

class TargetsPage {
  private q: string;
  private show: Show;
  private job: string;
  private selected: string;
  private requestId = 0;
  /** Whether the list has the targets of several nodes. */
  private isCombined = false;
  /** The offset of the rows that are being loaded, or -1. */
  private pending = -1;
  private readonly list: TargetList;
  private readonly missing = h('div');
  private readonly jobs = h('div.jobs', { role: 'group', 'aria-label': 'Jobs' });
  private readonly notes = h('div.job-notes', { 'data-testid': 'job-notes', hidden: true });
  private readonly detail = h('div.detail', { role: 'region', 'aria-label': 'Selected target', tabindex: '0' });
  private readonly shows;
  /** The details of the selected target. Only `facts` is redrawn with each response. */
  private opened = { key: '', scope: new PageLifecycle(), facts: h('div') };

  constructor(private readonly context: PageContext) {
    const { app, args, main, scope } = context;
    this.q = args.get('q') ?? '';
    this.job = args.get('job') ?? '';
    this.selected = args.get('target') ?? '';
    this.show = SHOWS.find(([show]) => show === args.get('show'))?.[0] ?? 'all';
    // Successive scroll events report the same missing rows, which are requested only once.
    const need = (offset: number) => void (offset === this.pending || this.load(offset));
    this.list = new TargetList(scope, need, (target) => this.select(target));
    const input = field('Address, label, error', this.q, () => typed(), 'target-filter');
    const typed = debounce(TYPING_MS, () => this.request({ q: input.input.value }));
    context.filter(input.input);
    this.shows = segments<Show>('Show', SHOWS, this.show, (show) => this.request({ show }));
    main.append(
      h('div.toolbar', null, h('div.grow', null, input.el), this.shows.el),
      this.missing,
      this.jobs,
      this.notes,
      h('div.two', null, this.list.el, this.detail),
    );
    this.list.showMessage(skeleton([300]));
    fill(this.detail, h('p.dim.pad', null, 'Select a target.'));
    scope.add(app.stream.changed.on((link) => link === 'live' && void this.load(0)));
    scope.add(() => this.opened.scope.end());
    let ticks = 0;
    scope.every(REFRESH_MS, () => {
      if (ticks++ % IDLE_REFRESH_FACTOR === 0 || isUserActive())
        void this.load(Math.floor(this.list.first / WINDOW) * WINDOW);
    });
  }

  private request(change: { q?: string; show?: Show; job?: string }): void {
    this.q = change.q ?? this.q;
    this.show = change.show ?? this.show;
    this.job = change.job ?? this.job;
    this.keep();
    this.list.begin();
    void this.load(0);
  }

  private keep(): void {
    this.context.keep({ target: this.selected, q: this.q, job: this.job, show: this.show === 'all' ? '' : this.show });
  }

  private query(offset: number): Query {
    const dropped = this.show === 'dropped';
    const health = this.show === 'all' || dropped ? '' : this.show;
    return {
      state: dropped ? 'dropped' : 'active',
      scrapePool: this.job,
      health,
      search: this.q,
      limit: dropped ? DROPPED_MAX : WINDOW,
      offset,
      scope: 'cluster',
    };
  }

  private async load(offset: number): Promise<void> {
    const requestId = ++this.requestId;
    this.pending = offset;
    try {
      const { data } = await dimmed(
        this.list.el,
        getJson<TargetsResponse>('targets', this.query(offset), this.context.scope.signal),
      );
      if (requestId !== this.requestId) return;
      this.pending = -1;
      this.sum(data);
      this.detail.hidden = !data.total;
      if (this.show === 'dropped') return this.list.showMessage(dropped(data));
      if (!data.total) return this.list.showMessage(data.jobs.length ? this.noMatch() : noTargets());
      this.list.show(offset, data.activeTargets, data.total);
      this.refreshSelection(data.activeTargets);
    } catch (cause) {
      if (!this.context.scope.signal.aborted && requestId === this.requestId)
        this.list.showMessage(errorNotice(cause, () => void this.load(offset)));
    }
  }

  /** Refreshes the details of the selected target, or selects one if there is no selection. */
  private refreshSelection(shown: readonly Target[]): void {
    const open = shown.find((target) => keyOf(target) === this.selected);
    if (open) this.select(open, false);
    else if (!this.selected && shown[0])
      this.select(shown.find((target) => target.health === 'down') ?? shown[0], false);
  }

  private select(target: Target, byUser = true): void {
    this.selected = keyOf(target);
    if (byUser) this.keep();
    this.list.mark(this.selected);
    if (this.opened.key !== this.selected) {
      this.opened.scope.end();
      const { scope, facts } = (this.opened = { key: this.selected, scope: new PageLifecycle(), facts: h('div') });
      const isRemote = this.isCombined && target.owner !== this.context.app.status()?.node.name;
      const sections = [
        isRemote
          ? h('p.dim.sec', null, `The web UI of ${format.shown(target.owner)} has the charts and the raw response.`)
          : h('section.sec', null, inspect({ ...this.context, scope }, target)),
        labels('Target labels', target.labels),
        labels('Discovered labels', target.discoveredLabels),
      ];
      fill(this.detail, h('div.pad', { 'data-testid': 'target-details' }, facts, sections));
    }
    fill(this.opened.facts, details(target));
  }

  private sum({ jobs, nodes }: TargetsResponse['data']): void {
    this.isCombined = Boolean(nodes);
    fill(this.missing, nodesNotice(nodes ?? []));
    const of = (key: 'up' | 'down' | 'unknown' | 'dropped') => jobs.reduce((sum, job) => sum + job[key], 0);
    const all = of('up') + of('down') + of('unknown');
    const down = of('down');
    this.context.summary(
      jobs.length
        ? `${format.int(all)} scraped by ${nodes ? 'all nodes' : 'this node'}, ` +
            `${down ? `${format.int(down)} down` : 'none down'}, ${format.int(of('dropped'))} dropped by rules`
        : 'no targets configured',
    );
    const pick = (job: ScrapeJob) => {
      const on = job.id === this.job;
      const state = job.problem || job.down ? (job.up ? 'wait' : 'risk') : job.emptyReason ? 'off' : 'ok';
      return h(
        'button.job',
        {
          type: 'button',
          'aria-pressed': String(on),
          'data-testid': 'scrape-job',
          title: notesOf(job).join('\n'),
          onclick: () => this.request({ job: on ? '' : job.id }),
        },
        stateMark(state),
        h('b', null, job.id),
        h('span.dim', null, `${format.int(job.up)} up`),
        job.down ? h('span.risk', null, `${format.int(job.down)} down`) : null,
        job.unknown ? h('span.dim', null, `${format.int(job.unknown)} not scraped yet`) : null,
        job.elsewhere ? h('span.dim', null, `${format.int(job.elsewhere)} on other nodes`) : null,
        job.dropped ? h('span.dim', null, `${format.int(job.dropped)} dropped`) : null,
        job.emptyReason ? h('span.dim', null, 'no targets') : null,
        job.notice ? h('span.why', null, 'notice') : null,
        job.problem ? h('span.why', null, format.shown(job.problem)) : null,
      );
    };
    const focused = this.jobs.contains(document.activeElement)
      ? [...this.jobs.children].indexOf(document.activeElement as Element)
      : -1;
    fill(this.jobs, [...jobs].sort(worstFirst).map(pick));
    (this.jobs.children[focused] as HTMLElement | undefined)?.focus();
    const notes = jobs.filter((job) => job.id === this.job).flatMap(notesOf);
    this.notes.hidden = !notes.length;
    fill(
      this.notes,
      notes.map((note) => h('p', null, format.shown(note))),
    );
  }

  private noMatch(): Child {
    const clear = () => {
      this.shows.set('all');
      this.request({ q: '', show: 'all', job: '' });
    };
    return h(
      'div.empty',
      null,
      h('p', null, 'No targets match. ', h('button.linklike', { type: 'button', onclick: clear }, 'Clear all filters')),
    );
  }
}

/** Returns the full messages of a job. Its button has space only for the start of one. */
function notesOf(job: ScrapeJob): string[] {
  const notes = [
    ['Problem', job.problem],
    ['No targets', job.emptyReason],
    ['Notice', job.notice],
  ] as const;
  return notes.flatMap(([title, text]) => (text ? [`${title}: ${text}`] : []));
}

const worstFirst = (a: ScrapeJob, b: ScrapeJob) =>
  Number(Boolean(b.problem)) - Number(Boolean(a.problem)) || b.down - a.down || (a.id < b.id ? -1 : 1);

const labels = (title: string, of: Record<string, string>) =>
  h(
    'section.sec',
    null,
    head(title),
    keyValues(Object.entries(of).map(([name, value]) => [name, format.shown(value)] as const)),
  );

function details(t: Target): Child {
  const requested = Date.parse(t.lastScrape);
  const when = requested > 0 ? `${format.time(requested)}, took ${format.dur(t.lastScrapeDuration)}` : 'never';
  return [
    head(addressOf(t)),
    problemOf(t) ? h('p.risk', { 'data-testid': 'target-error' }, format.shown(problemOf(t))) : null,
    keyValues([
      [
        'state',
        t.health === 'unknown' && !t.lastSkipped
          ? 'not scraped yet'
          : t.downSinceMs
            ? `down since ${new Date(t.downSinceMs).toLocaleString('sv')}`
            : t.health,
      ],
      ['last scrape', when],
      ['interval', `${t.scrapeInterval}, timeout ${t.scrapeTimeout}`],
      ['job', t.scrapePool],
      ['scraped by', t.owner],
    ]),
  ];
}

function dropped(data: TargetsResponse['data']): Child {
  const all = Object.values(data.droppedTargetCounts).reduce((sum, count) => sum + count, 0);
  if (!all) return h('div.empty', null, h('p', null, 'No targets were dropped by relabelling rules.'));
  const rows = data.droppedTargets.map((target) =>
    h(
      'details.lost',
      { 'data-testid': 'dropped-target' },
      h(
        'summary',
        null,
        h('span.mono', null, target.discoveredLabels['__address__'] ?? '(no address)'),
        ' ',
        h('span.dim', null, target.scrapePool),
      ),
      keyValues(Object.entries(target.discoveredLabels).map(([name, value]) => [name, format.shown(value)] as const)),
    ),
  );
  return h(
    'div.pad',
    null,
    h(
      'p.dim',
      null,
      `${format.counted(all, 'target')} dropped by relabelling rules. Only the first ones of each job are listed.`,
    ),
    rows,
  );
}

const noTargets = () =>
  h(
    'div.empty',
    { 'data-testid': 'no-targets' },
    h('p.big', null, 'No targets are configured.'),
    h('p.t2', null, 'To scrape a program that exposes Prometheus metrics, add it to the configuration:'),
    copyableBlock('scrape: { static: { node: { targets: [ "127.0.0.1:9100" ] } } }', 'Line to add').el,
  );
