// Services that call each other. For the last four minutes, billing throws and a query of orders is slow.
import { randomBytes } from 'node:crypto';
import { pairs, times, until } from './incident.mjs';
import { CLIENT, CONSUMER, PRODUCER, SERVER, nanos, sendSpans } from './otlp.mjs';
import { delivered, noise, startEmpty } from './shop.mjs';

const [LENGTH_S, INCIDENT_S] = [780, 240];
const node = (name, kind = 'service') => ({ kind, name });
const DATABASE = node('shop', 'database');
export const EXAMPLE = { trace_id: 'ab'.repeat(16), span_id: '1'.padStart(16, '0') };
export const NORMAL = { trace_id: 'ef'.repeat(16), span_id: '2'.padStart(16, '0') };

const request = (service, name, ms, calls = [], more = {}) => ({ service, name, kind: SERVER, ms, calls, ...more });
const call = (callee) => ({ name: 'call', kind: CLIENT, ms: callee.ms, error: callee.error, calls: [callee] });
const query = (ms, attributes) => ({ name: 'query', kind: CLIENT, ms, attributes });
const sql = (ms, name, text) => query(ms, { 'db.system': 'postgresql', 'db.name': name, 'db.statement': text });

/** Flattens a tree of calls into the spans of one trace. */
function spansOf(root, start, trace = randomBytes(16).toString('hex')) {
  const spans = [];
  const add = ({ calls = [], ...own }, caller) => {
    const span = { service: caller?.service, ...own, trace, start, id: spans.length + 1, parent: caller?.id };
    spans.push(span);
    for (const one of calls) add(one, span);
  };
  add(root);
  return spans;
}

function purchase(start, hasFailed) {
  const exception = pairs({ 'exception.type': '<b>KeyError', 'exception.message': 'plan' });
  const outcome = {
    attributes: { 'customer.plan': hasFailed ? 'trial' : 'paid' },
    ...(hasFailed && {
      error: 'failed',
      events: [{ timeUnixNano: nanos(start), name: 'exception', attributes: exception }],
    }),
  };
  const queue = { attributes: { 'messaging.system': 'kafka', 'messaging.destination.name': 'receipts' } };
  const mail = request('mailer', 'receipts process', 95, [], { ...queue, kind: CONSUMER });
  const bank = query(19, { 'server.address': 'api.bank.example', 'server.port': 443 });
  const calls = [
    call(request('billing', 'POST /charge', 24, [bank], outcome)),
    { ...queue, name: 'receipts publish', kind: PRODUCER, ms: 2, calls: [mail] },
  ];
  return request('front', 'POST /buy', 60, [call(request('orders', 'POST /orders', 50, calls, outcome))], outcome);
}

function history(ms) {
  const events = sql(ms - 38, 'shop', 'SELECT "event"."id", "event"."at" FROM "event" WHERE "event"."note" LIKE ?');
  const lookups = [query(0.4, { 'db.system': 'redis' }), call(request('<b>stock</b>', 'GET /stock', 7))];
  return request('front', 'GET /account', ms + 20, [
    call(request('orders', 'GET /orders/{id}/history', ms, [events])),
    call(request('catalog', 'GET /items', 18, lookups)),
  ]);
}

/** Returns the calls of six layers of services, each with one to three callers before it, and some databases. */
function mesh() {
  const name = (i) => `${['auth', 'cart', 'feed', 'geo', 'media', 'price', 'search', 'user'][i % 8]}-${i}`;
  const starts = [0, 6, 24, 64, 114, 160];
  return times(194, (i) => {
    const layer = starts.findLastIndex((start) => start <= i);
    const callee = request(name(i), 'GET /', 5, i % 5 ? [] : [sql(1, `db-${i % 12}`, 'SELECT 1')]);
    return times(1 + (i % 3), (n) => {
      const first = starts[Math.max(0, layer - 1 - (n >> 1))];
      const caller = first + Math.floor(noise(i * 7 + n) * (starts[layer] - first));
      return request(layer ? name(caller) : 'front', 'GET /', 5, [call(callee)]);
    });
  }).flat();
}

async function feed(gateway) {
  const begin = Date.now() - 1000 * LENGTH_S;
  const second = (s) => {
    const [start, isBad] = [begin + 1000 * s, s >= LENGTH_S - INCIDENT_S];
    return [purchase(start, isBad && s % 3 === 0), history(isBad ? 950 : 50)].flatMap((root) => spansOf(root, start));
  };
  for (let s = 0; s < LENGTH_S; s += 20) await sendSpans(gateway, times(20, (i) => second(s + i)).flat());
  for (const [example, start] of [
    [EXAMPLE, Date.now() - 5_000],
    [NORMAL, Date.now() - 6_000],
  ])
    await sendSpans(gateway, spansOf(purchase(start, example === EXAMPLE), start, example.trace_id));

  // A service that stops sending gets another mark. The traffic ends when the gateway has stopped.
  const traffic = setInterval(
    () => sendSpans(gateway, second(Math.floor((Date.now() - begin) / 1000) - 1)).catch(() => clearInterval(traffic)),
    1000,
  ).unref();
  await delivered(gateway);
  await until(
    'the figures have both incidents',
    async () => (await gateway.get('services?minutes=15')).causes.length >= 2,
  );
}

async function feedMesh(gateway) {
  await feed(gateway);
  await sendSpans(
    gateway,
    mesh().flatMap((root) => spansOf(root, Date.now() - 10_000)),
  );
  await until('the map has all nodes', async () => (await gateway.get('service_map?minutes=15')).nodes.length === 216);
}

/** Returns incidents with lines of every form. page-timeline.test.mjs follows those that the gateway finds itself. */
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
      line('failure', 'billing', 0.9, 'billing: <b>KeyError, in 18 of 20 failed traces', traced),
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

export function explain(response) {
  response.causes = incidents(response.causes[0].since_ms);
}

/** Only a probe reports replicas. */
function replicas(response) {
  const now = Date.now();
  const replica = (name, mib, restarts_ms) => {
    const memory_trend = Array.from({ length: 15 }, (_, at) => mib(at) * 2 ** 20);
    const times = { first_ms: now - 900_000, last_ms: now, restarts_ms };
    const figures = { cores: 0.4, resident_bytes: memory_trend[14], memory_trend };
    return { node: 'node-1', pod: `shop/${name}`, pid: null, program: 'app.py', ...times, ...figures };
  };
  response.replicas = [replica('orders-0', (at) => 57 + 13 * at, []), replica('orders-1', () => 61, [now - 120_000])];
}

function changes(response, params) {
  const [from_ms, to_ms] = ['from_ms', 'to_ms'].map((key) => Number(params.get(key)));
  const side = (version) => ({ from_ms, to_ms, version: params.has('before_from_ms') ? '' : version, requests: 900 });
  const searches = { traces_search: '', lines_search: '', pattern: '' };
  const row = (kind, name, unit, before, after, more) => ({ kind, name, unit, before, after, ...searches, ...more });
  Object.assign(response, {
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
  });
}

const edits = { services: explain, service_map: explain, 'service/replicas': replicas, 'service/changes': changes };
export const INCIDENT = { start: startEmpty, feed, edits };
export const MESH = { start: startEmpty, feed: feedMesh, edits };
