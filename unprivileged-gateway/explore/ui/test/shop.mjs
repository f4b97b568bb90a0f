// A gateway with two working backends, and the logs, traces, metrics and profiles of a shop.
import { pairs, spanId, startGateway, times, until } from './incident.mjs';
import { CLIENT, SERVER, logLine, nanos, sendMetrics, sendProfile, sendSpans } from './otlp.mjs';

export const MARKUP = '<img src=x onerror=alert(1)>';
export const LONG = `core::ops::function::FnOnce::call_once<${'very::long::path::'.repeat(120)}T>`;
export const RTL = '\u05e9\u05dc\u05d5\u05dd\u202ecipher\u202c';

/** Returns a deterministic pseudo-random number in [0, 1). */
export function noise(n) {
  let x = Math.imul(n ^ 0x9e3779b9, 0x85ebca6b);
  x = Math.imul(x ^ (x >>> 13), 0xc2b2ae35);
  return ((x ^ (x >>> 16)) >>> 0) / 2 ** 32;
}

export const startEmpty = () => startGateway({ sections: () => ({ scrape: {} }) });

/** `tempo` has further keys of that destination. */
export function startShop(sections = {}, tempo = {}) {
  return startGateway({
    args: ['--set', 'send.loki.logs.tenant=demo', '--set', 'send.loki.logs.bearer=${SECRET}'],
    env: { BULKHEAD_OTLP_GRPC: '127.0.0.1:0' },
    sections: (backend, { storage, receive }) => ({
      node: { name: 'n1' },
      storage: { ...storage, retain: { logs: '1d', traces: '1d', profiles: '1d' } },
      receive: { ...receive, loki: { listen: '127.0.0.1:0' } },
      scrape: { static: { node: { targets: [backend], interval: '2s', timeout: '2s' } } },
      send: {
        loki: { logs: { url: `http://${backend}/up/push` } },
        otlp: { tempo: { endpoint: `http://${backend}/up`, protocol: 'http', signals: ['traces'], ...tempo } },
      },
      ...sections,
    }),
  });
}

/** The local view is one of the destinations. */
export const delivered = (gateway) =>
  until('all records are delivered', async () =>
    (await gateway.get('status')).destinations.every(({ waiting }) => waiting.records === 0),
  );

const SERVICES = ['storefront', 'catalog-api', 'checkout', 'payment', 'orders-db'];
const LINES = [
  ['info', 'GET /v2/search?q=desk lamp 200 in 27ms, 3613 hits'],
  ['info', 'rendered /p/19123 in 3ms'],
  ['debug', 'cache miss for key items:13246, loading from index'],
  ['warn', 'slow query: 7ms for "desk lamp", postings decoded 63999'],
  ['info', 'order 92745 placed, 3 lines, total 84.20'],
  ['error', 'deadlock detected; process 18203 waits for ShareLock on transaction 87000'],
  ['info', 'payment authorised for order 56512 in 182ms'],
  ['info', '<img src=x onerror=alert(1)> is text and stays text'],
];
const SPANS = [
  ['storefront', 'POST /v2/orders', 0, 0, 1],
  ['checkout', 'PlaceOrder', 1, 0.03, 0.92],
  ['checkout', 'quote', 2, 0.05, 0.1],
  ['orders-db', 'SELECT stock', 2, 0.2, 0.08],
  ['payment', 'Authorize', 2, 0.34, 0.4],
  ['payment', 'POST issuer', 5, 0.38, 0.34],
  ['orders-db', 'INSERT orders', 2, 0.78, 0.1],
  ['catalog-api', 'publish order.placed', 2, 0.9, 0.05],
];
const traceId = (n) => `a${n}`.padEnd(32, 'e');

/** Returns the spans of one trace. Every seventh fails. */
export function order(n, start) {
  const ms = Math.round(20 * 2 ** (noise(n) * 6));
  return SPANS.map(([service, name, parent, at, share], i) => ({
    ...{ trace: traceId(n), id: i + 1, parent, service, name, kind: parent ? CLIENT : SERVER },
    ...{ start: start + ms * at, ms: ms * share, error: n % 7 === 0 && i === 7 && 'not leader for partition' },
    attributes: { 'server.address': `${service}.shop` },
    events: i === 5 ? [{ timeUnixNano: nanos(start + ms / 2), name: 'retry', attributes: pairs({ attempt: 2 }) }] : [],
  }));
}

/** Sends 600 numbered lines, of which every third has a trace. */
function sendLines(gateway, now) {
  const line = (n) => {
    const [level, text] = LINES[n % LINES.length];
    const trace = n % 3 === 0 && { traceId: traceId(n % 100), spanId: spanId(2) };
    const attributes = pairs({ region: n % 2 ? '<b>eu' : 'us' });
    return logLine(now - 60_000 + 100 * n, `${text} #${n}`, level, { ...trace, attributes });
  };
  return gateway.logs(Object.fromEntries(SERVICES.map((name, i) => [name, times(120, (n) => line(120 * i + n))])));
}

/** Returns the points of the last 14 minutes. `fields` gets the seconds since the first, and a factor near 1. */
const points = (now, labels, fields) =>
  times(57, (i) => ({
    attributes: pairs(labels),
    timeUnixNano: nanos(now - 840_000 + 15_000 * i),
    ...fields(15 * i, 0.85 + 0.3 * noise(i)),
  }));
const levels = (now, labels, level) => points(now, labels, (_, wave) => ({ asDouble: level * wave }));

async function sendSeries(gateway, now) {
  const gauge = (name, level, labels = {}) => ({ name, gauge: { dataPoints: levels(now, labels, level) } });
  const counter = (name, rate, labels = {}) => {
    const dataPoints = points(now, labels, (s, wave) => ({ asDouble: rate * (s + wave) }));
    return { name, sum: { aggregationTemporality: 2, isMonotonic: true, dataPoints } };
  };
  const modes = Object.entries({ idle: 0.62, iowait: 0.01, system: 0.1, user: 0.27 });
  await sendMetrics(gateway, 'host', [
    ...['0', '1'].flatMap((cpu) => modes.map(([mode, rate]) => counter('node_cpu_seconds_total', rate, { cpu, mode }))),
    gauge('node_load1', 1.4),
    gauge('node_memory_MemTotal_bytes', 9e9),
    gauge('node_memory_MemAvailable_bytes', 5.1e9),
    counter('node_pressure_cpu_waiting_seconds_total', 0.12),
    counter('node_disk_read_bytes_total', 4.1e6, { device: 'vda' }),
    counter('node_network_receive_bytes_total', 2.2e5, { device: 'eth0' }),
  ]);
  const dataPoints = points(now, {}, (s) => ({
    count: 180 * s,
    explicitBounds: [0.001, 0.005, 0.01],
    bucketCounts: [90, 80, 9, 1].map((rate) => rate * s),
  }));
  await sendMetrics(gateway, 'bulkhead', [
    counter('bulkhead_accepted_records_total', 28_240, { signal: 'logs' }),
    counter('bulkhead_accepted_records_total', 4_507, { signal: 'traces' }),
    gauge('bulkhead_waiting_bytes', 68_700, { destination: 'loki/logs' }),
    { name: 'bulkhead_wal_commit_seconds', histogram: { aggregationTemporality: 2, dataPoints } },
  ]);
}

const kernel = (...names) => names.map((name) => ['[kernel]', name]);
const python = (...names) => names.map((name) => ['[python]', name]);
const truncated = (reason) => ['', `[truncated: ${reason}]`];
/** The numbers of `UnwindEnd`. */
const [GAP, NO_TABLE] = [2, 8];
const MAIN = ['_start', '__libc_start_main_impl', 'main'];
const SEARCH = [...MAIN, 'catalog_api::main', 'Runtime::block_on', 'Server::poll', 'catalog_api::routes::search'];
const WORKER = [...MAIN, 'Py_BytesMain', ...python('Worker.run', 'score_batch')];
/** The 8,500 samples of each of ten windows, by service. */
const STACKS = {
  'ebpf/shop/catalog': [
    [900, [...SEARCH, 'query::execute', 'postings::intersect']],
    [700, [...SEARCH, 'query::execute', 'postings::decode']],
    [603, [...SEARCH, 'serde_json::ser::format_escaped_str']],
    [810, [...SEARCH, 'writev', ...kernel('entry_SYSCALL_64', 'do_writev', 'tcp_sendmsg', 'copy_from_iter')]],
    [690, [...MAIN, 'catalog_api::main', 'cache::fill', 'postings::decode']],
    [417, [truncated('gap'), 'aes_gcm_dec_update', 'vaes_loop'], { end: GAP }],
  ],
  'ebpf/python3': [
    [1_500, [...WORKER, 'dgemm_kernel_SKYLAKEX'], { pid: 5210 }],
    [932, WORKER, { pid: 5211 }],
    [178, [truncated('no_table'), '_PyEval_EvalFrameDefault'], { pid: 5210, end: NO_TABLE }],
  ],
  'ebpf/postgres': [
    [1_470, [...MAIN, 'PostmasterMain', 'ServerLoop', 'exec_simple_query', 'ExecutorRun']],
    [300, kernel('ret_from_fork', 'kthread', 'worker_thread')],
  ],
};

export async function feedShop(gateway) {
  const now = Date.now();
  const windows = ([service_name, stacks]) =>
    times(10, (i) => sendProfile(gateway, { service_name }, now - 45_000 * (i + 1), 45_000, stacks));
  await Promise.all(Object.entries(STACKS).flatMap(windows));
  await sendSpans(gateway, times(100, (n) => order(n, now - 62_000 + 600 * n)).flat());
  await sendLines(gateway, now);
  await sendSeries(gateway, now);
  await delivered(gateway);
}

/** Sends names with markup, control characters, right-to-left text and excessive length. */
export async function feedHostile(gateway) {
  const now = Date.now();
  await sendProfile(gateway, { service_name: `ebpf/${MARKUP}`, namespace: RTL, pod: LONG }, now - 15_000, 15_000, [
    [500, [MARKUP, LONG, RTL, 'a\nb\tc\0d']],
    [300, [truncated('gap'), ...kernel(MARKUP), RTL], { end: GAP }],
    [100, ['', ' ', '\u202e']],
    [60, Array(300).fill('again')],
  ]);
  const paths = [MARKUP, RTL, 'quote " and \\ back', ...times(60, (i) => `v${i}`)];
  const gauge = { dataPoints: paths.flatMap((path) => levels(now, { path }, 3)) };
  const description = `${MARKUP} ${RTL} ${'help '.repeat(300)}`;
  await sendMetrics(gateway, 'host', [{ name: `evil_${'x'.repeat(400)}`, description, gauge }]);
  await sendSeries(gateway, now);
  await delivered(gateway);
}
