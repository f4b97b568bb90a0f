// The mock's services. In `incident`, billing throws and a query of orders is slow; `mesh` adds 194 healthy services.
import { noise } from './scenario.mjs';

const MINUTE_MS = 60_000;
const node = (name, kind = 'service') => ({ kind, name });
const [DATABASE, QUEUE] = [node('shop', 'database'), node('receipts', 'queue')];
const EXAMPLE = { trace_id: 'ab'.repeat(16), span_id: 'cd'.repeat(8) };
const NORMAL = { trace_id: 'ef'.repeat(16), span_id: '12'.repeat(8) };
/** Returns 15 minutes, of which the last four are the incident. */
const curve = (usual, now) => Array.from({ length: 15 }, (_, i) => (i < 11 ? usual : now) * (0.95 + noise(i) / 10));

/** The rate, the share of failures, the usual p95 and the current one. */
const SHOP = {
  billing: [12, 0.31, 24, 24],
  front: [48, 0.08, 210, 1020],
  orders: [24, 0.15, 185, 960],
  catalog: [31, 0, 18, 18],
  mailer: [8, 0, 95, 95],
  '<b>stock</b>': [3, 0, 7, 7],
};
const CALLS = [
  [node('orders'), node('billing'), SHOP.billing],
  [node('front'), node('orders'), SHOP.orders],
  [node('orders'), DATABASE, [70, 0, 12, 880]],
  [node('front'), node('catalog'), SHOP.catalog],
  [node('catalog'), node('redis', 'database'), [90, 0, 0.4, 0.4]],
  [node('catalog'), node('<b>stock</b>'), SHOP['<b>stock</b>']],
  [node('orders'), QUEUE, [8, 0, 2, 2]],
  [QUEUE, node('mailer'), SHOP.mailer],
  [node('billing'), node('api.bank.example:443', 'external'), [8, 0, 19, 19]],
];

/** Returns six layers of services, each with one to three callers in the layers before it, and some databases. */
function mesh(count) {
  const name = (i) => `${['auth', 'cart', 'feed', 'geo', 'media', 'price', 'search', 'user'][i % 8]}-${i}`;
  const load = (i) => [1 + 20 * noise(i), 0, ...Array(2).fill(5 + 90 * noise(i + 999))];
  const starts = [0, 6, 24, 64, 114, 160];
  const calls = new Map();
  const add = (from, to, i) => calls.set(`${from.name} ${to.name}`, [from, to, load(i)]);
  for (let i = 0; i < count; i++) {
    const layer = starts.findLastIndex((start) => start <= i);
    for (let n = 0; n <= i % 3; n++) {
      const first = starts[Math.max(0, layer - 1 - (n >> 1))];
      const caller = first + Math.floor(noise(i * 7 + n) * (starts[layer] - first));
      add(node(layer ? name(caller) : 'front'), node(name(i)), i);
    }
    if (i % 5 === 0) add(node(name(i)), node(`db-${i % 12}`, 'database'), i);
  }
  return [Object.fromEntries(Array.from({ length: count }, (_, i) => [name(i), load(i)])), [...calls.values()]];
}

function incidents(since_ms) {
  const traced = { traces: 18, example: EXAMPLE, normal_example: NORMAL };
  const line = (kind, service, share, text, more) => ({
    ...{ kind, service, share, text, route: '', callee: null, traces: 0, example: null, normal_example: null },
    ...more,
  });
  const incident = (symptom, text, lines) => ({
    ...{ symptom, text, lines, origin: lines[0].callee ?? node(lines[0].service), service: lines[0].service },
    ...{ affected: ['front', 'orders'], routes: [], version: null, since_ms, until_ms: null, wait_ms: null },
    ...{ requests: 864, search: 'status=error', examined: 20, ...traced },
  });
  const slowCall = 'a call from orders to the database shop takes 880 ms, normally 12 ms';
  const markedCall = 'a call from catalog to the database redis takes 9.0 ms, normally 0.4 ms';
  return [
    incident('errors', 'front, orders and billing fail', [
      line('failure', 'billing', 0.9, 'billing fails in 90 % of its requests in these traces (<b>KeyError)', traced),
      line('deploy', 'billing', 0.9, 'billing 1.5.0 was deployed near the start'),
      line('rate', 'billing', 0.9, 'POST /orders of billing gets 12 requests a second', { route: 'POST /orders' }),
      line('failed_calls', 'orders', 0.1, '31 % of the calls from orders to billing fail', { callee: node('billing') }),
    ]),
    incident('delay', 'front and orders are slower', [
      line('call_time', 'orders', 0.97, slowCall, { ...traced, callee: DATABASE }),
    ]),
    {
      ...incident('delay', 'calls from catalog to the database redis are slower', [
        line('call_time', 'catalog', 1, markedCall, { callee: node('redis', 'database') }),
      ]),
      ...{ affected: [], traces: 0, examined: 0, example: { trace_id: '', span_id: '' }, normal_example: null },
      search: 'service=catalog kind=client duration>1ms',
    },
  ];
}

export class Services {
  constructor(scenario, now) {
    const [more, calls] = mesh(scenario === 'mesh' ? 194 : 0);
    const isEmpty = !['incident', 'mesh'].includes(scenario);
    this.loads = isEmpty ? {} : { ...SHOP, ...more };
    this.edges = isEmpty ? [] : [...CALLS, ...calls];
    this.since = (Math.floor(now / MINUTE_MS) - 3) * MINUTE_MS;
    this.period = { from_ms: (Math.floor(now / MINUTE_MS) - 14) * MINUTE_MS, to_ms: now, step_ms: MINUTE_MS };
    this.causes = isEmpty ? [] : incidents(this.since);
  }

  figures([rate, failed, usual, p95]) {
    return {
      change: failed ? 'more_errors' : p95 > usual ? 'slower' : 'none',
      requests_per_s: rate,
      errors_per_s: rate * failed,
      client_errors_per_s: 0,
      ...{ p50_ms: usual / 2, p95_ms: p95, p99_ms: 1.2 * p95, slow_above_ms: null, slow_share: null },
      usual_p95_ms: usual,
      errors_since_ms: failed ? this.since : null,
      slower_since_ms: p95 > usual ? this.since : null,
      ...{ errors_until_ms: null, slower_until_ms: null },
    };
  }

  route(service, name, load) {
    const [rate, failed, usual, p95] = load;
    return {
      name,
      search: `service=${service}${name && ` span.request="${name}"`}`,
      figures: this.figures(load),
      curves: {
        requests_per_s: curve(rate, rate),
        errors_per_s: curve(0, rate * failed),
        p50_ms: curve(usual / 2, usual / 2),
        p95_ms: curve(usual, p95),
        p99_ms: curve(1.2 * usual, 1.2 * p95),
      },
    };
  }

  summary(name) {
    const load = this.loads[name];
    return {
      name,
      ...this.figures(load),
      client_errors_per_s: undefined,
      slower_route: null,
      ...{ silent_since_ms: null, less_traffic_since_ms: null, late_by_ms: null, behind_by_ms: null },
      starts: name === 'mailer' ? [{ at_ms: this.since, version: '1.5.0', is_deploy: true, instances: 1 }] : [],
      lines_per_s: 2 * load[0],
      error_lines_per_s: load[0] * load[1],
      cores: name === 'billing' ? null : load[0] / 80,
      instances: name === 'billing' ? [] : [{ pid: 4000 + name.length }],
      error_trend: curve(0, 60 * load[0] * load[1]).map(Math.round),
      p95_trend: curve(load[2], load[3]),
    };
  }

  calls() {
    return this.edges.map(([from, to, load]) => {
      const service = from.kind === 'service' ? from.name : to.name;
      return { from, to, service, search: `service=${service} kind=client`, figures: this.figures(load) };
    });
  }

  list() {
    return {
      services: Object.keys(this.loads).map((name) => this.summary(name)),
      causes: this.causes,
      unexplained: [],
      is_cut: false,
      period: this.period,
    };
  }

  map() {
    const nodes = new Map(Object.entries(this.loads).map(([name, load]) => [name, [node(name), load]]));
    for (const [, to, load] of this.edges) if (!nodes.has(to.name)) nodes.set(to.name, [to, load]);
    const described = [...nodes.values()].map(([one, load]) => {
      const { change, requests_per_s, errors_per_s, p95_ms } = this.figures(load);
      return { node: one, change, requests_per_s, errors_per_s, p95_ms };
    });
    return {
      nodes: described,
      calls: this.calls(),
      causes: this.causes,
      unexplained: [],
      is_cut: false,
      period: this.period,
    };
  }

  /** Returns the details of a service, or null. All services have the routes, exceptions and statements of orders. */
  page(params, now) {
    const [name, route] = [params.get('name'), params.get('route') ?? ''];
    if (!Object.hasOwn(this.loads, name)) return null;
    const routes = [
      this.route(name, 'POST /orders', [12, 0.3, 60, 60]),
      this.route(name, 'GET /orders/{id}/history', [4, 0, 50, 950]),
      this.route(name, 'GET /orders/{id}', [8, 0, 21, 21]),
    ];
    const statement = (text, usual, p95_ms) => ({
      text,
      search: `service=${name} span.statement=${text.length}`,
      ...{ calls: 3600, errors: 0, total_ms: 900 * p95_ms, p95_ms, max_ms: 1.4 * p95_ms },
      ...{ p95_trend: curve(usual, p95_ms), slowest: EXAMPLE },
      ...{ calls_per_request: 1, ms_per_request: p95_ms, added_ms: p95_ms > usual ? p95_ms - usual : null },
    });
    const difference = (key, value, requests, others) => ({
      key,
      value,
      search: `${key}="${value}"`,
      requests,
      others,
    });
    const exception = {
      ...{ name: 'requests.exceptions.HTTPError', message: '500 Server Error for url: http://billing/charge' },
      ...{ last_ms: now, traces: 864, lines: 864, trend: curve(0, 216).map(Math.round), example: EXAMPLE },
      ...{ traces_search: `service=${name} exception.type=HTTPError`, lines_search: 'exception.type=HTTPError' },
    };
    return {
      summary: this.summary(name),
      requests: routes.find((one) => one.name === route) ?? this.route(name, '', this.loads[name]),
      curves_from_ms: (Math.floor(now / MINUTE_MS) - 14) * MINUTE_MS,
      period: this.period,
      routes,
      calls: this.calls().filter((call) => call.from.name === name || call.to.name === name),
      causes: this.causes.filter((cause) => [cause.service, ...cause.affected].includes(name)),
      unexplained: [],
      spans_since_ms: now - 14 * MINUTE_MS,
      exceptions: [exception],
      statements: [
        statement(
          'SELECT "event"."id", "event"."at" FROM "event" WHERE "event"."note" LIKE ? ORDER BY ? DESC',
          12,
          880,
        ),
        statement('INSERT INTO "order" ("customer", "total") VALUES (?)', 3, 3),
      ],
      failed: { requests: 864, others: 19_000, differences: [difference('customer.plan', 'trial', 850, 2100)] },
      slow: { requests: 960, others: 18_904, differences: [difference('span.request', routes[1].name, 960, 2640)] },
      slow_above_ms: 370,
    };
  }
}

const searched = { has_more: false, reached_ms: 0, unreadable: 0, deleted_before_ms: null, nodes: [] };

export function replicas(now) {
  const replica = (name, mib, restarts_ms) => {
    const memory_trend = Array.from({ length: 15 }, (_, at) => mib(at) * 2 ** 20);
    const times = { first_ms: now - 900_000, last_ms: now, restarts_ms };
    const figures = { cores: 0.4, resident_bytes: memory_trend[14], memory_trend };
    return { node: 'node-1', pod: `shop/${name}`, pid: null, program: 'app.py', ...times, ...figures };
  };
  const rows = [replica('orders-0', (at) => 57 + 13 * at, []), replica('orders-1', () => 61, [now - 120_000])];
  return { replicas: rows, searched };
}

export function changes(params) {
  const [from_ms, to_ms] = ['from_ms', 'to_ms'].map((key) => Number(params.get(key)));
  const side = (version) => ({ from_ms, to_ms, version: params.has('before_from_ms') ? '' : version, requests: 900 });
  const searches = { traces_search: '', lines_search: '', pattern: '' };
  const row = (kind, name, unit, before, after, more) => ({ kind, name, unit, before, after, ...searches, ...more });
  return {
    before: side('1.4.2'),
    after: side('1.5.0'),
    figures: [row('figure', 'rate', 'per_second', 3, 3), row('figure', 'p95', 'ms', 185, 960)],
    changes: [
      row('pattern', 'warn: <b>cache</b> is cold for <*>', 'per_request', 0, 0.2, { pattern: '1-1' }),
      row('statement', 'select * from reviews where id = ?', 'per_request', 1, 30, { traces_search: 'reviews' }),
      row('function', 'render_review', 'ms_per_request', 0.4, 12),
      row('memory', 'the largest replica', 'bytes', 61 * 2 ** 20, 239 * 2 ** 20),
    ],
    notes: [],
    searched,
  };
}
