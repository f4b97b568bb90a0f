// The Services page lists request rates, errors and latency by service. Each number links to the records behind it.
import type { Page, PageContext, PageName } from '../app';
import { getJson } from '../api/client';
import type { ServiceSummary, ServicesResponse } from '../api/types';
import { fill, h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { field, link, stateMark } from '../dom/parts';
import { refill, table, trend, type Column } from '../dom/table';
import { withView } from '../local_view_guard';
import { errorNotice } from '../placeholders';
import { readRoute, routeOf } from '../shell/router';

const REFRESH_MS = 3_000;
const CHANGES = { more_errors: 'more errors', slower: 'slower', silent: 'stopped sending', new: 'new', none: '' };

export const services: Page = {
  title: 'Services',
  icon: 'services',
  key: 's',
  timeless: true,
  mount: (context) => withView(context, [45, 400], () => start(context)),
};

/** Makes this the start page if any service has sent spans. Otherwise Overview explains how to send data. */
export async function beginWithServices(): Promise<void> {
  const response = await getJson<ServicesResponse>('services').catch(() => null);
  if (response?.services.some((row) => row.requests_per_s > 0) && readRoute().page === 'overview')
    location.replace(routeOf('services'));
}

const none = () => h('span.dim', null, '–');
const to = (row: ServiceSummary, page: PageName, label: string, args: Record<string, string> = {}, cls = '') =>
  h(
    'a.linklike',
    { class: cls, href: routeOf(page, { service: row.name, ...args }), title: `${page} of ${row.name}` },
    label,
  );

function title(row: ServiceSummary): Child {
  const note = [
    CHANGES[row.change],
    row.errors_since_ms && `${row.change === 'more_errors' ? '' : 'errors '}since ${format.time(row.errors_since_ms)}`,
  ]
    .filter(Boolean)
    .join(', ');
  const state = row.change === 'more_errors' ? 'risk' : note && note !== 'new' ? 'wait' : 'ok';
  return [stateMark(state), h('b', null, h('bdi', null, format.shown(row.name))), ' ', h('span.dim', null, note)];
}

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

const COLUMNS: Column<ServiceSummary>[] = [
  ['Service', title, 'lead'],
  ['Requests/s', (r) => (r.requests_per_s ? to(r, 'traces', format.num(r.requests_per_s)) : none()), 'r'],
  [
    'Failed',
    (r) =>
      r.errors_per_s
        ? to(r, 'traces', format.percent(r.errors_per_s / r.requests_per_s), { show: 'error' }, 'risk')
        : none(),
    'r',
  ],
  ['p95', (r) => (r.p95_ms === null ? none() : to(r, 'traces', format.dur(r.p95_ms / 1000), { order: 'slow' })), 'r'],
  ['Lines/s', (r) => to(r, 'logs', format.num(r.lines_per_s)), 'r'],
  [
    'Error lines/s',
    (r) =>
      r.error_lines_per_s
        ? to(r, 'logs', format.num(r.error_lines_per_s), { level: 'error,critical,fatal' }, 'risk')
        : none(),
    'r',
  ],
  ['Errors, 15 m', (r) => trend(r.error_trend, 'risk')],
  ['Cores', (r) => (r.cores === null ? none() : to(r, 'profiles', format.num(r.cores))), 'r'],
  ['Runs as', instances],
  ['More', (r) => to(r, 'metrics', 'Metrics')],
];

function start(context: PageContext): void {
  const body = h('div.tw.gap');
  let response: ServicesResponse = { services: [], is_cut: false };
  const draw = () => {
    const q = filter.input.value.toLowerCase();
    const rows = response.services.filter((row) => row.name.toLowerCase().includes(q));
    context.keep({ q });
    context.summary(
      `${format.counted(response.services.length, 'service')}, ` +
        `${response.services.filter((row) => row.errors_since_ms).length} with errors; ` +
        'rates cover the last one to two minutes',
    );
    const empty = h(
      'div.empty',
      null,
      h(
        'p',
        null,
        q
          ? 'No services match.'
          : ['No service has sent logs or spans in the last 15 minutes. ', link('How to send data', '#/overview')],
      ),
    );
    refill(
      body,
      rows.length ? table('Services', COLUMNS, rows) : empty,
      response.is_cut && h('p.dim', null, 'Some services are omitted; ', link('Usage', '#/usage'), ' lists more.'),
    );
  };
  const load = async () => {
    try {
      response = await getJson<ServicesResponse>('services', {}, context.scope.signal);
      if (!body.querySelector('a:hover')) draw();
    } catch (cause) {
      fill(
        body,
        errorNotice(cause, () => void load()),
      );
    }
  };
  const filter = field('Service', context.args.get('q') ?? '', draw, 'service-filter');
  context.filter(filter.input);
  context.main.append(h('div.row', null, filter.el), body);
  context.scope.every(REFRESH_MS, () => void load());
}
