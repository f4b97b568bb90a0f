// A small metric chart. It loads its series when it becomes visible, and reloads them as the time window moves.
//
// The gateway computes all sums and quantiles, because only it has every series with the times of its samples.
import { missingOf, namesOf } from '../shell/nodes';
import { getJson, type Query } from '../api/client';
import type { RangeResponse, SeriesName } from '../api/types';
import type { Mark } from '../chart/axis';
import { followDeploys } from '../chart/deploys';
import { EventEmitter } from '../event_emitter';
import { readRoute } from '../shell/router';
import { Lines, last, type Line } from '../chart/lines';
import { fill, h, text, type Child } from '../dom/element';
import * as format from '../dom/format';
import type { PageContext } from '../app';
import type { Plan } from './host_dashboard';
import { automaticSplit, isCounter, nameOf, selector, unitOf, type Labels } from './series_semantics';

export const LINES_MAX = 8;
const COLORS = ['--c1', '--c2', '--c3', '--c4', '--c5', '--c6', '--c7', '--c8'];
const POINTS_MAX = 300;
/** A rate needs the sample before the window. */
const BEFORE_MS = 60_000;
const BUCKET = /_bucket$/;

export interface View {
  by: string;
  where: Labels;
  /** If set, only the series of this service's jobs are shown. */
  service: string;
}

/** The charts of one page share one count of the deploys. */
const deploysOfPages = new WeakMap<object, { changed: EventEmitter; marks: () => Mark[] }>();

function deployMarks(context: PageContext, redraw: () => void): () => Mark[] {
  let shared = deploysOfPages.get(context.scope.signal);
  if (!shared) {
    const changed = new EventEmitter();
    const deploys = followDeploys(context, () => changed.emit());
    shared = { changed, marks: () => deploys(new Set(readRoute().args.getAll('service'))) };
    deploysOfPages.set(context.scope.signal, shared);
  }
  context.scope.add(shared.changed.on(redraw));
  return shared.marks;
}

export class MetricChart {
  readonly el: HTMLElement;
  readonly #value = h('span.v');
  readonly #valueName = h('span.of');
  readonly #legend = h('div.legend');
  readonly #note: HTMLElement;
  readonly #lines: Lines;
  readonly #unit: ReturnType<typeof unitOf>;
  #shown: Line[] = [];
  /** The lines whose sum is the headline. If there are none, it is the value of the first line. */
  #parts: Omit<Line, 'color'>[] = [];
  #held_ms = 0;
  #requestId = 0;
  #requested_ms = 0;
  isVisible = false;

  constructor(
    private readonly context: PageContext,
    private readonly plan: Plan,
    private readonly rows: ReadonlyMap<string, SeriesName>,
    private view: View,
    open?: () => void,
    private readonly drawn?: (lines: Line[], response: RangeResponse, format: (n: number) => string) => void,
  ) {
    const [first] = plan.of;
    const name = first?.name ?? '';
    const bucket = BUCKET.test(name);
    this.#unit = unitOf(name, !bucket && this.#rate(name));
    const host = h('div.chart', { testid: 'chart', 'data-name': name });
    this.#note = h('div.k', { title: plan.note }, plan.note);
    const heading: Child = open
      ? h('button.open', { title: name, onclick: open }, plan.title)
      : h('span', { title: name }, plan.title);
    this.el = h(
      'div.mini',
      h(
        'div.t',
        h(open || plan.title !== name ? (plan.title === name ? 'h3.mono' : 'h3') : 'h2.mono', heading),
        this.#valueName,
        this.#value,
      ),
      this.#note,
      host,
      this.#legend,
    );
    this.#lines = new Lines(host, {
      scope: context.scope,
      time: context.app.time,
      label: `${plan.title}, ${plan.note}`,
      format: this.#unit.text,
      tick: this.#unit.tick,
      binary: this.#unit.binary,
      held_ms: () => this.#held_ms,
      marks: deployMarks(context, () => this.redraw()),
    });
    context.scope.add(context.app.time.crossed.on(() => this.#drawValue()));
  }

  #rate(name: string): boolean {
    return isCounter(this.rows.get(name)?.type ?? '', name);
  }

  change(view: View): void {
    this.view = view;
    void this.load();
  }

  /** Whether the chart is visible and its last request is old enough for new samples to exist. */
  due(now: number, every_ms: number): boolean {
    return this.isVisible && now - this.#requested_ms >= every_ms;
  }

  redraw(): void {
    this.#lines.redraw();
  }

  async load(): Promise<void> {
    const requestId = ++this.#requestId;
    this.#requested_ms = Date.now();
    const { app, scope } = this.context;
    const [from, to] = app.time.bounds();
    const one = (part: Plan['of'][number]) =>
      getJson<RangeResponse>(
        'query_range',
        {
          query: selector(part.name, { ...part.where, ...this.view.where }, this.view.service),
          from_ms: Math.round(from - BEFORE_MS),
          to_ms: Math.round(to),
          max_points: POINTS_MAX,
          scope: 'cluster',
          rate: this.#rate(part.name) ? 1 : 0,
          ...this.#grouping(part.name),
        },
        scope.signal,
      );
    try {
      const responses = await Promise.all(this.plan.of.map(one));
      if (requestId !== this.#requestId) return;
      this.#show(responses);
      const missing = responses.map(({ nodes = [] }) => missingOf(nodes)).find((nodes) => nodes.length);
      if (missing) this.#legend.append(h('span.wait', `without ${namesOf(missing)}`));
    } catch (cause) {
      if (!scope.signal.aborted && requestId === this.#requestId)
        fill(this.#legend, h('span.wait', { role: 'alert' }, cause instanceof Error ? cause.message : String(cause)));
    }
  }

  get #by(): string {
    return this.view.by || this.plan.by || '';
  }

  /** Returns the parameters that say how the series of a metric are combined. */
  #grouping(name: string): Query {
    const [by, row] = [this.#by, this.rows.get(name)];
    if (this.plan.of.length > 1) return { sum: 1 };
    if (by === '*') return {};
    // Jobs differ in their buckets, so they are never added up.
    if (BUCKET.test(name)) return { by: ['job', by].filter(Boolean).join(), quantiles: '0.5,0.99' };
    if (by) return { by };
    return row && this.#rate(name) ? { sum: 1, by: automaticSplit(row, this.view.where, LINES_MAX).join() } : {};
  }

  #show(responses: RangeResponse[]): void {
    const [first] = responses;
    if (!first) return;
    const step = Math.max(1000, ...responses.map((a) => a.step_ms));
    const all = this.plan.of.length > 1 ? this.#joined(responses) : this.#split(first);
    const kept = all
      .filter(
        (line) =>
          !this.plan.without?.includes(line.name) && line.points.length && (!this.plan.stacked || size(line) > 0),
      )
      .sort((a, b) => (BUCKET.test(first.name) || this.plan.of.length > 1 ? 0 : size(b) - size(a)));
    const lines = kept.slice(0, LINES_MAX).map((line, i): Line => ({ ...line, color: COLORS[i] ?? '--t3' }));
    const isTotal = first.rate && !first.cut && !this.plan.by && this.#by !== '*' && !BUCKET.test(first.name);
    this.#parts = this.plan.stacked || (isTotal && responses.length === 1) ? kept : [];
    this.#shown = lines;
    this.#held_ms = Math.min(first.covers.from_ms, ...lines.map((line) => line.points[0]?.[0] ?? Infinity));
    this.#lines.show(lines, step, this.plan.stacked === true && lines.length > 1);
    this.#drawLegend(lines, kept.length - lines.length + first.cut);
    this.#drawValue();
    this.drawn?.(
      kept.map((line, i) => ({ ...line, color: COLORS[i] ?? '--t3' })),
      first,
      this.#unit.text,
    );
  }

  #joined(responses: RangeResponse[]): Omit<Line, 'color'>[] {
    return responses.flatMap((response, i) =>
      response.series.map(({ points }) => ({ name: this.plan.of[i]?.as ?? response.name, points })),
    );
  }

  #split(response: RangeResponse): Omit<Line, 'color'>[] {
    const hasQuantiles = BUCKET.test(response.name) && this.#by !== '*';
    const isSplit = this.#by !== '' && this.#by !== '*' && !hasQuantiles;
    const series = response.series.map((one) => ({
      ...one,
      labels: hasQuantiles ? { ...one.labels, quantile: '' } : one.labels,
      prefix: hasQuantiles ? `p${100 * Number(one.labels['quantile'])}` : '',
    }));
    return series.map(({ labels, points, prefix }) => {
      const name = isSplit ? (labels[this.#by] ?? `no ${this.#by}`) : nameOf(labels, series);
      return { name: prefix && name === 'all' ? prefix : `${prefix} ${name}`.trim(), points };
    });
  }

  #drawLegend(lines: readonly Line[], more: number): void {
    if (!lines.length) return fill(this.#legend, h('span.dim', this.#requestId ? 'no data in this time range' : ''));
    const entries =
      lines.length > 1 || lines[0]?.name !== 'all'
        ? lines.map((line) =>
            h(
              'span',
              { title: line.name },
              h('span.sw', { style: { background: `var(${line.color})` } }),
              h('span.dim', line.name),
            ),
          )
        : [];
    fill(this.#legend, entries, more > 0 ? h('span.dim', `and ${format.int(more)} more`) : null);
  }

  #drawValue(): void {
    const t = this.context.app.time.cross;
    const [first] = this.#shown;
    // The points of sums have the same times. A line that has ended has no value at the last of them.
    const now = (line: Omit<Line, 'color'>) => (this.#parts.length ? (line.points.at(-1)?.[1] ?? NaN) : last(line));
    const values = (this.#parts.length ? this.#parts : this.#shown.slice(0, 1))
      .map((line) => (t === null ? now(line) : this.#lines.valueAt(line, t)))
      .filter(Number.isFinite);
    text(this.#value, this.#unit.text(values.length ? values.reduce((a, b) => a + b) : NaN));
    const name = this.#shown.length < 2 ? '' : this.#parts.length ? 'total' : (first?.name ?? '');
    text(this.#valueName, (this.#valueName.title = name));
  }
}

const size = (line: { points: readonly (readonly [number, number | null])[] }) =>
  line.points.reduce((sum, [, v]) => sum + Math.abs(v ?? 0), 0);
