// The Services page has a timeline of the incidents, and lists request rates, errors and latency by service. Each
// number links to the records behind it. With `name` in the URL it shows one service.
import type { PageContext } from '../app';
import { getJson, type Query } from '../api/client';
import type { ServiceSummary, ServicesResponse } from '../api/types';
import { fill, h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { field, link } from '../dom/parts';
import { table, trend, type Column } from '../dom/table';
import { withView } from '../local_view_guard';
import { dimmed, errorNotice, skeleton } from '../placeholders';
import { routeOf } from '../shell/router';
import { NO_PROCESS } from '../profiles/notices';
import { cores, errorLines, lines } from './cells';
import { duration, links, named, none, noteOfService, p95Bars, refresh } from './figures';
import { serviceRoute, serviceTerm, stateNow, title, to } from './figures';
import { allOf, banners, openCause, referenceArg, showCause } from './incidents';
import { pair } from './pair';
import { showService } from './service';
import { keepLoading, periodNotice, periodText, views, whenOf } from './period';
import { timeline } from './timeline';

export const mount = (context: PageContext): void =>
  withView(context, [45, 400], () => (context.args.get('name') ? showService : start)(context));

function instances({ instances: all }: ServiceSummary): Child {
  const names = all.map((one) => ('pod' in one ? one.pod : `pid ${one.pid}`));
  return all[0]
    ? h(
        'span',
        { title: names.join(', ') },
        all.length === 1 ? names : `${all.length} ${'pod' in all[0] ? 'pods' : 'processes'}`,
      )
    : none();
}

const requests = (row: ServiceSummary) => links(row, row.name, serviceTerm(row.name));
const nameOf = (row: ServiceSummary) => to(serviceRoute(row.name), h('b', null, named(row.name)));

const COLUMNS: Column<ServiceSummary>[] = [
  ['Service', (r) => title(stateNow(r), nameOf(r), noteOfService(r)), 'lead'],
  ['Requests/s', (r) => requests(r)[0], 'r'],
  ['Failed', (r) => requests(r)[1], 'r'],
  ['p50', (r) => duration(r.p50_ms, r.name, serviceTerm(r.name)), 'r'],
  ['p95', (r) => requests(r)[2], 'r'],
  ['p99', (r) => duration(r.p99_ms, r.name, serviceTerm(r.name)), 'r'],
  ['p95 over time', (r) => p95Bars(r.p95_trend, r)],
  ['Errors', (r) => trend(r.error_trend, 'risk')],
  ['Lines/s', lines, 'r'],
  ['Error lines/s', errorLines, 'r'],
  ['Cores', cores, 'r'],
  ['Runs as', instances],
  ['More', (r) => to(routeOf('metrics', { service: r.name }), 'Metrics')],
];

const linesShownBy = (example: string, response: ServicesResponse): Child =>
  allOf(response)
    .flatMap((cause) => cause.lines)
    .filter((line) => referenceArg(line.example) === example)
    .map((line) => h('p', named(line.text)));

function start(context: PageContext): void {
  const [causes, body] = [h('div'), h('div.tw.gap', skeleton([400]))];
  const cure = h('details.gap.dim', { hidden: true }, h('summary', null, 'Why are some cores missing?'), NO_PROCESS);
  const [bad, normal] = [context.args.get('bad') ?? '', context.args.get('normal') ?? ''];
  const caption = h('div.caption');
  let response: ServicesResponse | undefined;
  const draw = () => {
    if (!response) return;
    const q = filter.input.value.toLowerCase();
    const { from_ms, to_ms, step_ms } = response.period;
    // The trends have 15 periods, of which a shorter range covers only the last.
    const covered = -Math.ceil((to_ms - from_ms + 1) / step_ms);
    const rows = response.services
      .filter((row) => row.name.toLowerCase().includes(q))
      .map((row) => ({ ...row, p95_trend: row.p95_trend.slice(covered), error_trend: row.error_trend.slice(covered) }));
    context.keep({ q, bad, normal });
    context.summary(
      `${format.counted(response.services.length, 'service')}, ` +
        `${response.services.filter((row) => row.errors_since_ms).length} with errors; ` +
        periodText(response.period),
    );
    const empty = h(
      'div.empty',
      null,
      h(
        'p',
        null,
        q
          ? 'No services match.'
          : [`No service has sent logs or spans ${whenOf(response.period)}. `, link('How to send data', '#/overview')],
      ),
    );
    refresh(
      causes,
      periodNotice(response.period, response.nodes),
      response.services.length > 0 && timeline(response, context.app.status(), context.app.time.bounds()),
      banners(response, (cause) => [openCause(cause), showCause(cause)]),
    );
    refresh(
      body,
      rows.length ? table('Services', COLUMNS, rows) : empty,
      response.is_cut && h('p.dim', null, 'Some services are omitted; ', link('Usage', '#/usage'), ' lists more.'),
    );
    // Newer figures have other examples, so the caption stays once it is found.
    if (bad && !caption.childElementCount) fill(caption, linesShownBy(bad, response));
    cure.hidden = !rows.some((row) => row.cores === null && row.requests_per_s > 0);
  };
  const load = async (query: Query, signal: AbortSignal) => {
    try {
      response = await dimmed(body, getJson<ServicesResponse>('services', query, signal));
      // A banner that appears would move the rows under the pointer.
      if (!body.querySelector('a:hover')) draw();
    } catch (cause) {
      if (signal.aborted) return;
      fill(causes);
      fill(body, errorNotice(cause, reload));
    }
  };
  const search = () => {
    fill(body);
    draw();
  };
  const filter = field('Service', context.args.get('q') ?? '', search, 'service-filter');
  context.filter(filter.input);
  context.main.append(
    ...(bad ? [pair(context, bad, normal, caption)] : []),
    causes,
    h('div.row', null, views('services'), filter.el),
    body,
    cure,
  );
  const reload = keepLoading(context, load);
}
