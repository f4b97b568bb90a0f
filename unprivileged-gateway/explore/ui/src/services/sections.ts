// The tables of one service: routes, calls, exceptions, statements, and what differs in failed and slow requests.
import type { Comparison, Difference, ExceptionGroup, Route, ServiceResponse, Statement } from '../api/types';
import { h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { head } from '../dom/parts';
import { table, trend, type Column } from '../dom/table';
import { routeOf } from '../shell/router';
import {
  callTable,
  links,
  ms,
  named,
  none,
  noteOf,
  p95Bars,
  duration,
  serviceRoute,
  stateNow,
  title,
  to,
} from './figures';

type Args = Record<string, string>;

const section = (name: string, note: string, content: Child) =>
  h('section.sec', { 'aria-label': name }, head(name, note), content);
const storedNote = ({ spans_since_ms: since }: ServiceResponse) =>
  since === null ? '' : `in the stored spans since ${format.time(since)}`;
const code = (text: string) => h('span.mono', null, named(text));

function routes(service: string, rows: readonly Route[]): HTMLElement {
  const cells = (route: Route) => links(route.figures, service, route.search);
  const label = (route: Route) => to(serviceRoute(service, route.name), named(route.name));
  const columns: Column<Route>[] = [
    ['Route', (r) => title(stateNow(r.figures), label(r), noteOf(r.figures)), 'lead'],
    ['Requests/s', (r) => cells(r)[0], 'r'],
    ['Failed', (r) => cells(r)[1], 'r'],
    ['p50', (r) => duration(r.figures.p50_ms, service, r.search), 'r'],
    ['p95', (r) => cells(r)[2], 'r'],
    ['p99', (r) => duration(r.figures.p99_ms, service, r.search), 'r'],
    ['Requests', (r) => trend(r.curves.requests_per_s, 'dim', format.num), 'curve'],
    ['Failures', (r) => trend(r.curves.errors_per_s, 'risk', format.num), 'curve'],
    ['p95 over time', (r) => p95Bars(r.curves.p95_ms, r.figures), 'curve'],
  ];
  return table('Routes', columns, rows);
}

function exceptions(service: string, rows: readonly ExceptionGroup[]): HTMLElement {
  const traces = (row: ExceptionGroup, args: Args = {}) =>
    routeOf('traces', { service, q: row.traces_search, ...args });
  const lines = (row: ExceptionGroup) => routeOf('logs', { service, q: row.lines_search });
  const latest = (row: ExceptionGroup) =>
    row.example ? traces(row, { id: row.example.trace_id, span: row.example.span_id }) : lines(row);
  const columns: Column<ExceptionGroup>[] = [
    ['Type', (r) => [to(latest(r), code(r.name)), ' ', r.message && h('span.t2', null, named(r.message))], 'lead'],
    ['Traces', (r) => (r.traces ? to(traces(r), format.int(r.traces)) : none()), 'r'],
    ['Log records', (r) => (r.lines ? to(lines(r), format.int(r.lines)) : none()), 'r'],
    ['Latest', (r) => to(latest(r), format.time(r.last_ms)), 'r'],
    ['Over time', (r) => trend(r.trend, 'risk'), 'curve'],
  ];
  return table('Exceptions', columns, rows);
}

function statements(service: string, rows: readonly Statement[]): HTMLElement {
  const traces = (row: Statement, args: Args = {}) => routeOf('traces', { service, q: row.search, ...args });
  const slowest = (row: Statement) =>
    traces(row, { order: 'slow', id: row.slowest.trace_id, span: row.slowest.span_id });
  const failed = (row: Statement) => traces(row, { q: `${row.search} status=error` });
  const columns: Column<Statement>[] = [
    ['Statement', (r) => h('span.statement', { title: r.text }, code(r.text)), 'lead'],
    ['Calls per request', (r) => to(traces(r), format.num(r.calls_per_request ?? NaN)), 'r'],
    [
      'Time per request',
      (r) => [
        duration(r.ms_per_request, service, r.search),
        r.added_ms !== null && h('span.wait', ` +${ms(r.added_ms)}`),
      ],
      'r',
    ],
    ['Recent p95', (r) => to(traces(r, { order: 'slow' }), ms(r.p95_ms)), 'r'],
    ['Slowest', (r) => to(slowest(r), ms(r.max_ms)), 'r'],
    ['Calls', (r) => to(traces(r), format.int(r.calls)), 'r'],
    ['Failed', (r) => (r.errors ? to(failed(r), format.int(r.errors), 'risk') : none()), 'r'],
    ['p95 over time', (r) => trend(r.p95_trend, 'dim', ms), 'curve'],
  ];
  return table('Statements', columns, rows);
}

/** `narrow` returns the arguments that limit a search to the compared requests. */
function comparison(page: ServiceResponse, name: string, verb: string, of: Comparison, narrow: (q: string) => Args) {
  const traces = (args: Args) => routeOf('traces', { service: page.summary.name, ...args });
  const share = (part: number, whole: number, args: Args) =>
    part ? to(traces(args), format.percent(part / whole, 0)) : none();
  const columns: Column<Difference>[] = [
    [
      'Attribute',
      (d) => [h('span.dim', null, d.key === 'span.request' ? 'route' : named(d.key)), ' ', code(d.value)],
      'lead',
    ],
    [`Of the ${name}`, (d) => share(d.requests, of.requests, narrow(d.search)), 'r'],
    ['Of the others', (d) => share(d.others, of.others, { q: d.search }), 'r'],
  ];
  const result = !of.others
    ? ', so there are none to compare them with.'
    : of.differences.length
      ? '.'
      : ', and no attribute sets them apart.';
  const heading = `What differs in ${name} requests`;
  return (
    of.requests > 0 &&
    section(heading, storedNote(page), [
      h(
        'p.t2',
        null,
        to(traces(narrow(page.requests.search)), format.int(of.requests)),
        ' of ',
        to(traces({ q: page.requests.search }), format.counted(of.requests + of.others, 'request')),
        ` ${verb}${result}`,
      ),
      of.differences.length > 0 && table(heading, columns, of.differences),
    ])
  );
}

export function sections(page: ServiceResponse): Child {
  const { name } = page.summary;
  const stored = storedNote(page);
  const isWhole = !page.requests.name;
  const failed = (q: string) => ({ q: `${q} status=error`, show: 'error' });
  const slow = (q: string) => ({ q, order: 'slow' });
  return [
    isWhole &&
      section(
        'Routes',
        '',
        page.routes.length
          ? routes(name, page.routes)
          : h('p.dim', null, 'This service has sent no spans of requests.'),
      ),
    page.exceptions.length > 0 &&
      section('Exceptions', stored && `${stored}, and in the logs`, exceptions(name, page.exceptions)),
    h(
      'div.pair',
      null,
      comparison(page, 'failed', 'failed', page.failed, failed),
      comparison(page, 'slow', `took over ${ms(page.slow_above_ms ?? 0)}`, page.slow, slow),
    ),
    page.statements.length > 0 && section('Statements', stored, statements(name, page.statements)),
    page.calls.length > 0 && section('Calls', isWhole ? '' : 'of the whole service', callTable(page.calls)),
    page.routes.length > 0 &&
      !stored &&
      h('p.dim.sec', null, 'No spans are stored for these requests, because they were sampled out or evicted.'),
  ];
}
