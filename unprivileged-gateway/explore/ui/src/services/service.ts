// Shows one service, or one of its routes: figures and curves, followed by the sections of sections.ts.
import type { PageContext } from '../app';
import { ApiError, getJson, type Query } from '../api/client';
import type { Curves, ServiceResponse } from '../api/types';
import { Lines, type LinesOptions, type Point } from '../chart/lines';
import { fill, h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { head, link } from '../dom/parts';
import { errorNotice, skeleton } from '../placeholders';
import { routeOf } from '../shell/router';
import { Split } from '../search/split';
import { NO_PROCESS } from '../profiles/notices';
import { cores, errorLines, lines } from './cells';
import { Changes } from './changes';
import { replicas } from './replicas';
import { labelOfStart, links, mapRoute, ms, named, noteOf, noteOfService } from './figures';
import { refresh, serviceRoute, stateNow, title, to } from './figures';
import { banners, openCause, serviceOf, showCause } from './incidents';
import { sections } from './sections';
import { keepLoading, periodNotice, periodText } from './period';

const CHARTS: readonly { curve: keyof Curves; label: string; figure: string; color: string }[] = [
  { curve: 'requests_per_s', label: 'Requests per second', figure: '', color: '--traces' },
  { curve: 'errors_per_s', label: 'Failed per second', figure: 'share ', color: '--risk' },
  { curve: 'p95_ms', label: 'p50, p95 and p99', figure: 'p95 ', color: '--logs' },
];

const PERCENTILES = [
  ['p95', 'p95_ms', '--logs'],
  ['p50', 'p50_ms', '--traces'],
  ['p99', 'p99_ms', '--t3'],
] as const;

const legend = (): Child =>
  h(
    'span.legend',
    [...PERCENTILES]
      .sort()
      .map(([name, , color]) => h('span', h('span.sw', { style: { '--sig': `var(${color})` } }), name)),
  );

function heading({ summary, requests }: ServiceResponse): Child {
  const { name } = summary;
  const [state, label, note] = requests.name
    ? [
        stateNow(requests.figures),
        [to(serviceRoute(name), named(name)), ' › ', named(requests.name)],
        noteOf(requests.figures),
      ]
    : [stateNow(summary), named(name), noteOfService(summary)];
  const fact = (what: string, value: Child) => h('span', null, h('span.dim', null, what), ' ', value);
  return [
    h('div.subject', null, title(state, h('h2', null, label), note)),
    h(
      'div.row.gap.facts-row',
      null,
      fact('Lines/s', lines(summary)),
      fact('Error lines/s', errorLines(summary)),
      fact('Cores', cores(summary)),
      to(routeOf('metrics', { service: name }), 'Metrics'),
      to(mapRoute({ kind: 'service', name }), 'Map'),
      link('All services', routeOf('services')),
    ),
  ];
}

export function showService(context: PageContext): void {
  const { app, args, main, scope } = context;
  const [name, route] = [args.get('name') ?? '', args.get('route') ?? ''];
  const [top, failure, below] = [h('div', skeleton([45, 160])), h('div'), h('div.sec')];
  let bounds: [number, number] = [0, 1];
  const charts = CHARTS.map((chart) => {
    const [host, figure] = [h('div.chart'), h('span')];
    const options: LinesOptions = { scope, time: app.time, label: chart.label, bounds: () => bounds };
    if (chart.curve === 'p95_ms') Object.assign(options, { format: ms, tick: tickOfMs, left: 52 });
    const el = h(
      'div.strip',
      null,
      h('div.lbl', null, chart.curve === 'p95_ms' ? legend() : chart.label, figure),
      host,
    );
    return { ...chart, el, host: figure, options, lines: new Lines(host, options) };
  });
  const strips = h('div.strips.curves.sec', { hidden: true }, ...charts.map((chart) => chart.el));
  let requestsSearch = '';
  const keep = (): void => context.keep({ name, route, by: split.by, compare: changes.choice });
  const split: Split = new Split({
    scope,
    records: 'requests',
    by: args.get('by') ?? '',
    query: () => ({ service: name, q: requestsSearch, ...app.time.toQuery(null) }),
    routeOf: (term) => routeOf('traces', { service: name, q: `${requestsSearch} ${term}` }),
    changed: keep,
  });
  const changes = new Changes(context, name, keep);
  const ofWhole = h('div.sec', { hidden: true }, !route && [changes.el, replicas(context, name)]);
  const splitting = h(
    'section.sec',
    { hidden: true, 'aria-label': 'Split' },
    head('Split', 'the stored requests of the time range'),
    split.el,
  );

  const draw = (page: ServiceResponse) => {
    const { figures, curves, search } = page.requests;
    const { from_ms, to_ms, step_ms, searched } = page.period;
    bounds = [from_ms, to_ms];
    context.summary(periodText(page.period));
    const actions = banners(page, (cause) => [serviceOf(cause) !== name && openCause(cause), showCause(cause)]);
    refresh(top, heading(page), periodNotice(page.period, page.nodes), actions);
    const values = links(figures, name, search);
    strips.hidden = page.routes.length === 0;
    charts.forEach((chart, at) => {
      const usual = chart.curve === 'p95_ms' ? figures.usual_p95_ms : null;
      if (usual !== null) chart.options.limit = usual;
      const note = `${usual === null ? '' : `usually ${ms(usual)}, `}${chart.figure}`;
      refresh(chart.host, h('span.dim', null, note), values[at]);
      const point = (value: number | null, period: number): Point => [
        Math.min(to_ms, page.curves_from_ms + (period + 0.5) * step_ms),
        value,
      ];
      const line = (name: string, color: string, values: (number | null)[]) => ({
        name,
        color,
        points: values.map(point),
      });
      const percentiles = PERCENTILES.map(([name, curve, color]) => line(name, color, curves[curve]));
      chart.options.marks = () => page.summary.starts.map((start) => [start.at_ms, labelOfStart(start)]);
      chart.lines.show(
        chart.curve === 'p95_ms' ? percentiles : [line(chart.label, chart.color, curves[chart.curve])],
        step_ms,
      );
    });
    splitting.hidden = strips.hidden;
    ofWhole.hidden = false;
    if (!route && page.summary.starts.some((start) => start.is_deploy)) changes.showDeploy();
    if (search !== requestsSearch || searched) {
      requestsSearch = search;
      void split.load();
    }
    refresh(below, sections(page), page.summary.cores === null && h('p.dim.sec', null, NO_PROCESS));
    fill(failure);
  };
  const load = async (query: Query, signal: AbortSignal) => {
    try {
      draw(await getJson<ServiceResponse>('service', { name, route, ...query }, signal));
    } catch (cause) {
      if (signal.aborted) return;
      // Old figures must not stay as if they were current.
      [top, below].forEach((el) => fill(el));
      strips.hidden = splitting.hidden = ofWhole.hidden = true;
      const back = route ? link('All routes', serviceRoute(name)) : link('All services', routeOf('services'));
      if (cause instanceof ApiError && cause.kind === 'missing')
        refresh(failure, h('div.empty', null, h('p', null, cause.message), h('p', null, back)));
      else fill(failure, errorNotice(cause, reload));
    }
  };
  main.append(failure, top, strips, ofWhole, below, splitting);
  const reload = keepLoading(context, load);
}

const tickOfMs = (value: number) => (value < 1000 ? `${format.tick(value)} ms` : `${format.tick(value / 1000)} s`);
