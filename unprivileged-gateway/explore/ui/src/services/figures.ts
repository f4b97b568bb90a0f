// What the pages of services and the map share: links, notes on changes, small curves, and the table of calls.
import type { Call, Figures, NodeName, ServiceChange, ServiceSummary, Start } from '../api/types';
import { h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { stateMark, type State } from '../dom/parts';
import { refill, table, trend, type Column } from '../dom/table';
import { fieldTerm } from '../search/terms';
import { routeOf } from '../shell/router';

export const ERROR_LEVELS = 'error,critical,fatal';
/** The gateway marks a p95 above this multiple of the usual one. */
const SLOW_ABOVE = 2;

export const none = (): HTMLElement => h('span.dim', null, '–');
export const named = (text: string): HTMLElement => h('bdi', null, format.shown(text));
export const ms = (value: number): string => format.dur(value / 1000);
export const to = (href: string, label: Child, cls = ''): HTMLElement => h('a.linklike', { class: cls, href }, label);

export const keyOfNode = ({ kind, name }: NodeName): string => `${kind}:${name}`;
export const serviceRoute = (name: string, route = ''): string => routeOf('services', { name, route });
export const mapRoute = (node: NodeName): string => routeOf('map', { focus: keyOfNode(node) });

export const stateOf = (change: ServiceChange): State =>
  change === 'more_errors' ? 'risk' : ['slower', 'silent', 'less_traffic'].includes(change) ? 'wait' : 'ok';

export const during = (since_ms: number, until_ms: number | null, show: (ms: number) => string): string =>
  until_ms === null ? `since ${show(since_ms)}` : `from ${show(since_ms)} to ${show(until_ms)}`;

type Slowdown = Pick<
  Figures,
  'slower_since_ms' | 'slower_until_ms' | 'usual_p95_ms' | 'p95_ms' | 'slow_above_ms' | 'slow_share'
>;

function slowdown({
  slower_since_ms: since,
  slower_until_ms: until,
  usual_p95_ms: usual,
  p95_ms: now,
  slow_share,
  slow_above_ms,
}: Slowdown): string {
  if (since === null) return '';
  const hasDoubled = usual !== null && now !== null && now > SLOW_ABOVE * usual;
  const share = slow_share && slow_above_ms ? `, ${format.percent(slow_share)} take over ${ms(slow_above_ms)}` : '';
  const change = hasDoubled ? `, ${ms(usual)} to ${ms(now)}` : share;
  return `slower ${during(since, until, format.hourMinute)}${change}`;
}

const joined = (...notes: (string | false | null)[]): string => notes.filter(Boolean).join('; ');

export const noteOf = (figures: Figures): string =>
  joined(
    figures.errors_since_ms !== null &&
      `more errors ${during(figures.errors_since_ms, figures.errors_until_ms, format.time)}`,
    slowdown(figures),
    figures.client_errors_per_s > 0 &&
      `${format.percent(figures.client_errors_per_s / figures.requests_per_s)} with 4xx`,
  );

export const labelOfStart = ({ is_deploy, version }: Start): string =>
  is_deploy ? `deploy of ${format.shown(version)}` : 'new instance';

export function noteOfService(row: ServiceSummary): string {
  const route = row.slower_route;
  const errors = row.change === 'more_errors' ? 'more errors' : 'errors';
  const start = row.starts.findLast((one) => one.is_deploy) ?? row.starts.at(-1);
  return joined(
    row.change === 'new' && 'new',
    row.errors_since_ms !== null && `${errors} ${during(row.errors_since_ms, row.errors_until_ms, format.time)}`,
    slowdown(row) || (route && `${format.shown(route.name)} is ${slowdown(route.figures)}`),
    row.behind_by_ms !== null && `its messages wait ${ms(row.behind_by_ms)}`,
    row.silent_since_ms !== null && `stopped sending at ${format.time(row.silent_since_ms)}`,
    row.less_traffic_since_ms !== null &&
      `less traffic since ${format.hourMinute(row.less_traffic_since_ms)}, ` +
        `usually ${format.num(row.usual_requests_per_s ?? NaN)}/s`,
    row.late_by_ms !== null && `its records arrive ${ms(row.late_by_ms)} late`,
    start !== undefined && `${labelOfStart(start)} at ${format.hourMinute(start.at_ms)}`,
  );
}

type Changed = Pick<Figures, 'change' | 'errors_until_ms' | 'slower_since_ms' | 'slower_until_ms'>;

/** What has recovered gets a ring, so that a colour always means now. */
export function stateNow({ change, errors_until_ms, slower_since_ms, slower_until_ms }: Changed): State {
  if (change === 'more_errors' && errors_until_ms !== null)
    return slower_since_ms !== null && slower_until_ms === null ? 'wait' : 'off';
  return change === 'slower' && slower_until_ms !== null ? 'off' : stateOf(change);
}

export const title = (state: State, label: Child, note: string): Child => [
  stateMark(state),
  label,
  ' ',
  h('span.dim', null, note),
];

export const p95Bars = (values: readonly (number | null)[], { slower_since_ms, usual_p95_ms }: Slowdown): Child =>
  trend(values, 'dim', ms, slower_since_ms === null ? Infinity : SLOW_ABOVE * (usual_p95_ms ?? Infinity));

type Rates = Pick<Figures, 'requests_per_s' | 'errors_per_s' | 'p95_ms'>;

/** Returns the rate, the share of failures and the p95, each as a link to the traces that `q` finds. */
export function links(rates: Rates, service: string, q: string): [Child, Child, Child] {
  const failed = routeOf('traces', { service, q: `${q} status=error`, show: 'error' });
  return [
    rates.requests_per_s ? to(routeOf('traces', { service, q }), format.num(rates.requests_per_s)) : none(),
    rates.errors_per_s ? to(failed, format.percent(rates.errors_per_s / rates.requests_per_s), 'risk') : none(),
    duration(rates.p95_ms, service, q),
  ];
}

export const serviceTerm = (name: string): string => fieldTerm('service', name);

export const nodeLink = (node: NodeName): Child =>
  node.kind === 'service'
    ? to(serviceRoute(node.name), named(node.name))
    : [to(mapRoute(node), named(node.name)), h('span.dim', null, ` (${node.kind})`)];

const callLinks = (call: Call) => links(call.figures, call.service, call.search);
const CALL_COLUMNS: Column<Call>[] = [
  [
    'Caller and callee',
    (call) => title(stateNow(call.figures), [nodeLink(call.from), ' → ', nodeLink(call.to)], noteOf(call.figures)),
    'lead',
  ],
  ['Calls/s', (call) => callLinks(call)[0], 'r'],
  ['Failed', (call) => callLinks(call)[1], 'r'],
  ['p95', (call) => callLinks(call)[2], 'r'],
];

export const callTable = (calls: readonly Call[]): HTMLElement => table('Calls', CALL_COLUMNS, calls);

/** Returns a duration as a link to the slowest traces that `q` finds. */
export const duration = (value: number | null, service: string, q: string): Child =>
  value === null ? none() : to(routeOf('traces', { service, q, order: 'slow' }), ms(value));

/** Replaces content with newer figures. It waits while a link is hovered or text is selected, and keeps the focus. */
export function refresh(host: HTMLElement, ...content: Child[]): void {
  const selection = getSelection();
  if (host.querySelector('a:hover') || (selection?.isCollapsed === false && host.contains(selection.anchorNode)))
    return;
  refill(host, content);
}
