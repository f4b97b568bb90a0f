// Tests the logic that needs no browser: the headline, history, span trees, number formats and configuration paths.
import assert from 'node:assert/strict';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import path from 'node:path';
import test, { after } from 'node:test';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { build } from 'esbuild';
import * as troubles from './troubles.mjs';

const root = path.join(path.dirname(fileURLToPath(import.meta.url)), '..');
const out = await mkdtemp(path.join(tmpdir(), 'bulkhead-logic-'));
after(() => rm(out, { recursive: true, force: true }));

const modules = [
  'problems',
  'history',
  'fill_rate',
  'traces/tree',
  'traces/timing',
  'profiles/compare',
  'dom/format',
  'config/paths',
  'chart/axis',
  'profiles/tree',
  'profiles/names',
  'probe/caps',
  'typed_range',
  'logs/message',
  'traces/fold',
];
const source =
  modules.map((name) => `export * from './src/${name}';`).join('\n') +
  `
export { unexplained } from './src/overview/ledger';
export { ordered } from './src/logs/list';
export { arranged } from './src/search/fields';
export { rank } from './src/shell/palette';
export { isCounter, unitOf, selector, automaticSplit } from './src/metrics/series_semantics';`;
globalThis.matchMedia = () => ({ matches: false, addEventListener() {} });
globalThis.document = {
  getElementById: () => null,
  createElement: () => ({ setAttribute() {}, append() {}, addEventListener() {}, style: {} }),
  documentElement: { dataset: {} },
};
globalThis.addEventListener = () => {};
globalThis.Node = class {};
await build({
  stdin: { contents: source, resolveDir: root, loader: 'ts' },
  bundle: true,
  format: 'esm',
  outfile: path.join(out, 'logic.mjs'),
  logLevel: 'silent',
});
const it = await import(pathToFileURL(path.join(out, 'logic.mjs')));

const NOW = 1_790_000_000_000;
const steady = { growth_bps: 0, inflow_bps: { logs: 1e6 } };

/** Returns the fields of a status that the logic reads. `name` is `well`, `first` or one of the troubles. */
function status(name) {
  const loki = {
    ...{ kind: 'loki', name: 'logs', signals: ['logs'], configured: true, state: 'ok', last_error: null },
    ...{ accepted: 900, sent: 886, quarantined: 2, dropped: 0, damaged: 0, unwanted: 0, given_up: 0, sent_bytes: 0 },
    ...{ dropped_by: [], rejections: [], limited: [], failing_tenants: [] },
    waiting: { records: 12, bytes: 1440, oldest_age_s: 0.05 },
  };
  const space = { bytes: 0, guarantee_bytes: 2 ** 30, capacity_bytes: 7 * 2 ** 30, fill: 0 };
  const result = {
    now_ms: NOW,
    node: { name: 'n1', started_ms: NOW - 900_000 },
    ready: { ok: true, why: [] },
    storage: { max_bytes: 2 ** 33, bytes: 3e7, state: 'ok', thresholds: [0.7, 0.85, 0.95], commit: {} },
    signals: { logs: { served: true, accepted: 900, refused: {}, dropped: {}, ...space } },
    sources: [{ name: 'otlp/grpc', signal: 'logs', accepted: 900, refused: 0, bytes: 9000 }],
    destinations: [...(name === 'first' ? [] : [loki]), { ...loki, kind: 'view', name: 'local' }],
    ...{ sampling: [], kubernetes: { kinds: {} }, damage: {}, quarantine: { records: 0 } },
    problems: { problems: [], omitted: 0, coverage: [] },
  };
  troubles[name]?.(result);
  return result;
}

const lokiState = (s) => it.destinationState(s.destinations[0], s);

test('the headline names a single problem, counts several, and is red if any is a risk', () => {
  assert.deepEqual(it.headline(status('down')), { state: 'wait', word: 'Destination down', badge: '1 problem' });
  assert.deepEqual(it.headline(status('dropped')), { state: 'risk', word: 'Records dropped', badge: '1 problem' });
  assert.deepEqual(it.headline(status('full')), { state: 'risk', word: '2 problems', badge: '2 problems' });

  const crowded = status('down');
  crowded.problems.omitted = 4;
  assert.equal(it.headline(crowded).word, '5 problems');
});

test('an empty list means that all is delivered only if the gateway is ready, complete and has a destination', () => {
  const word = (more) => it.headline({ ...status('well'), ...more }).word;
  assert.deepEqual(it.headline(status('well')), { state: 'ok', word: 'All delivered', badge: '' });
  assert.equal(it.headline(status('first')).word, 'No destination');
  assert.equal(word({ ready: { ok: false, why: ['starting'] } }), 'Not ready');
  assert.equal(word({ is_asking_nodes: true }), 'Checking other nodes');
});

test('a destination has the colour of its problems, and is red if it is down while the WAL is at risk', () => {
  const expected = { well: 'ok', down: 'wait', refused: 'wait', tenant: 'wait', dropped: 'risk', full: 'risk' };
  for (const [name, state] of Object.entries(expected)) assert.equal(lokiState(status(name)), state, name);
  assert.deepEqual([it.walState(status('down')), it.walState(status('full'))], ['ok', 'risk']);
});

test('the problems of other nodes colour neither the WAL nor the destinations of this one', () => {
  const states = (nodes) => {
    const s = status('well');
    s.problems.problems = status('full').problems.problems.map((one) => ({ ...one, node: 'n2', ...nodes }));
    return [it.walState(s), lokiState(s)];
  };
  assert.deepEqual(states({}), ['ok', 'ok']);
  assert.deepEqual(states({ node_count: 2, other_nodes: ['n1'] }), ['risk', 'wait']);
});

test('the time until the WAL is full follows from the growth of the backlog', () => {
  const s = status('down');
  const growth_bps = (0.85 * s.signals.logs.capacity_bytes - s.signals.logs.bytes) / 119.9;
  assert.equal(it.secondsToFull(s, { ...steady, growth_bps }), 120);
  assert.equal(it.secondsToFull(s, steady), Infinity);
});

test('unwanted records balance the ledger', () => {
  assert.equal(it.unexplained(status('tenant').destinations[0]), 0);
});

test('the ledger computes the imbalance of a row', () => {
  const [whole] = status('well').destinations;
  const [gap] = status('gap').destinations;
  assert.equal(it.unexplained(whole), 0);
  assert.equal(it.unexplained(gap), 7);
});

test('history appends the difference between two statuses, and preserves gaps', () => {
  const history = new it.History();
  const at = (seconds) => ({
    ...status('well'),
    now_ms: NOW + seconds * 1000,
    sources: [{ name: 'otlp/grpc', signal: 'logs', accepted: 100 * seconds, refused: 0, bytes: 1000 * seconds }],
    destinations: [],
  });
  history.begin(300, NOW);
  history.push(at(0));
  history.push(at(1));
  history.push(at(4));
  assert.equal(history.at('in.logs', NOW + 1000), 100);
  assert.ok(Number.isNaN(history.at('in.logs', NOW + 2000)), 'a second without a status must be a gap');
  assert.equal(history.at('in.logs', NOW + 4000), 100);
  assert.equal(history.sourceRate({ name: 'otlp/grpc', signal: 'logs' }, 'bytes'), 1000);
});

test('counters that are reset by a restart produce no negative rate', () => {
  const history = new it.History();
  const at = (seconds, accepted) => ({
    ...status('well'),
    now_ms: NOW + seconds * 1000,
    sources: [{ name: 'a', signal: 'logs', accepted, refused: 0, bytes: 0 }],
    destinations: [],
  });
  history.begin(300, NOW);
  history.push(at(0, 5000));
  history.push(at(1, 10));
  assert.ok(Number.isNaN(history.sourceRate({ name: 'a', signal: 'logs' }, 'accepted')));
  history.push(at(2, 30));
  assert.equal(history.sourceRate({ name: 'a', signal: 'logs' }, 'accepted'), 20);
});

test('history starts from the current time if the gateway has none', async () => {
  const history = new it.History();
  globalThis.fetch = async () => Response.json({ step_s: 1, t0_ms: 0, series: {} });
  history.push({ ...status('well'), now_ms: NOW });
  await history.load(300);
  history.push({ ...status('well'), now_ms: NOW + 1000 });
  assert.ok(Number.isFinite(history.at('in.logs', NOW + 1000)));
});

test('a chart point is the mean of its interval, ignoring gaps', () => {
  const history = new it.History();
  history.begin(300, NOW);
  for (const [second, bytes] of [
    [0, 10],
    [1, 20],
    [3, 60],
  ])
    history.push({ ...status('first'), now_ms: NOW + second * 1000, storage: { ...status('first').storage, bytes } });
  assert.equal(history.mean('wal_bytes', NOW, 4000), 30);
});

test('history keeps no more columns than the window', () => {
  const history = new it.History();
  history.begin(60, NOW);
  for (let i = 0; i < 500; i++) history.push({ ...status('well'), now_ms: NOW + i * 1000 });
  assert.ok(Number.isNaN(history.at('wal_bytes', NOW + 100_000)));
  assert.ok(Number.isFinite(history.at('wal_bytes', NOW + 450_000)));
});

const span = (span_id, parent_id, start) => ({
  span_id,
  parent_id,
  start_ns: String(start),
  end_ns: String(start + 5),
});

test('spans follow their parents, ordered by start time', () => {
  const placed = it.buildSpanTree([span('c', 'a', 30), span('b', 'a', 20), span('a', '', 10), span('d', 'b', 25)]);
  assert.deepEqual(
    placed.map((p) => [p.span.span_id, p.depth]),
    [
      ['a', 0],
      ['b', 1],
      ['d', 2],
      ['c', 1],
    ],
  );
});

test('spans with a cycle of parents or a missing parent stay visible', () => {
  const placed = it.buildSpanTree([span('a', 'b', 1), span('b', 'a', 2), span('s', 's', 3), span('o', 'gone', 4)]);
  assert.deepEqual(placed.map((p) => p.span.span_id).sort(), ['a', 'b', 'o', 's']);
  assert.equal(placed.find((p) => p.span.span_id === 'o').orphan, true);
});

test('ten thousand spans in one chain do not overflow the stack', () => {
  const chain = Array.from({ length: 10_000 }, (_, i) => span(`s${i}`, i ? `s${i - 1}` : '', i));
  assert.equal(it.buildSpanTree(chain).at(-1).depth, 9_999);
});

test('numbers have three significant digits and their unit', () => {
  const plain = (s) => s.replaceAll('\u2009', ' ');
  assert.equal(plain(it.num(28_240)), '28.2 k');
  assert.equal(plain(it.int(1_827_936_743)), '1 827 936 743');
  assert.equal(plain(it.bytes(3.21 * 2 ** 30)), '3.21 GiB');
  assert.equal(plain(it.size(8 * 2 ** 30)), '8 GiB');
  assert.equal(plain(it.dur(546)), '9 m 06 s');
  assert.equal(plain(it.dur(0.0027)), '2.70 ms');
  assert.equal(plain(it.percent(0.00001, 2)), 'under 0.01 %');
  assert.equal(it.num(NaN), '–');
});

test('nanoseconds keep their last digit, and non-numeric text becomes NaN', () => {
  assert.equal(it.nanosBetween('1790000000000000001', '1790000000000000003'), 2e-9);
  assert.ok(Number.isNaN(it.nanosToMs('<b>')));
});

test('log lines sort numerically by timestamp, then by arrival', () => {
  const line = (id, ts_ns) => ({ id, ts_ns });
  assert.deepEqual(
    it.ordered([line('04', '10'), line('03', '9'), line('02', '10'), line('01', '11')]).map((l) => l.id),
    ['03', '02', '04', '01'],
  );
});

test('a typed range is a length, a start, or both ends, and anything else is explained', () => {
  const at = (text) => new Date(text).getTime();
  const now = at('2026-03-10T15:00');
  const between = (from, to) => ({ from_ms: at(from), to_ms: at(to) });
  for (const [text, expected] of [
    ['6h', { length_ms: 6 * 3_600_000 }],
    [' 1H 30m ', { length_ms: 90 * 60_000 }],
    ['2d..now', { length_ms: 2 * 86_400_000 }],
    ['14:05', { from_ms: at('2026-03-10T14:05') }],
    ['16:05:30..', { from_ms: at('2026-03-09T16:05:30') }],
    ['14:05..14:20', between('2026-03-10T14:05', '2026-03-10T14:20')],
    ['23:50 .. 0:10', between('2026-03-09T23:50', '2026-03-10T00:10')],
    ['14:05..18:00', { from_ms: at('2026-03-10T14:05') }],
    ['3h..2h', between('2026-03-10T12:00', '2026-03-10T13:00')],
    ['2026-03-01', between('2026-03-01T00:00', '2026-03-02T00:00')],
    ['2026-03-10', { from_ms: at('2026-03-10T00:00') }],
    ['2026-03-01..2026-03-03', between('2026-03-01T00:00', '2026-03-04T00:00')],
    ['2026-03-01 14:05..14:20', between('2026-03-01T14:05', '2026-03-01T14:20')],
    ['2026-03-01T14:05:00.5+02:00', { from_ms: at('2026-03-01T12:05:00.5Z') }],
  ])
    assert.deepEqual(it.parseRange(text, now), expected, text);
  for (const [text, why] of [
    ...['6', 'soon', '25:00', '2026-02-30', '..14:00', '3h..2h..1h', '6h ago'].map((text) => [
      text,
      /Type, for example/,
    ]),
    ['2h..3h', /must end/],
    ['0s', /must end/],
    ['2027-01-01', /in the future/],
    ['400d', /more than a year/],
  ])
    assert.throws(() => it.parseRange(text, now), why, text);
});

test('a time axis of any length has about the wanted number of ticks', () => {
  for (const days of [0.01, 2, 30, 365]) {
    const { length } = it.timeTicks(1e12, 1e12 + days * 86_400_000, 10).at;
    assert.ok(length >= 3 && length <= 11, `${length} ticks in ${days} days`);
  }
});

test('each line of the printed configuration is mapped to its key', () => {
  const yaml = [
    'http:',
    '  listen: 127.0.0.1:12345',
    '  hosts:',
    '    - a',
    'send:',
    '  loki:',
    '    logs:',
    '      url: "http://x:1/y"',
  ];
  assert.deepEqual(it.pathsOf(yaml), [
    'http',
    'http.listen',
    'http.hosts',
    'http.hosts',
    'send',
    'send.loki',
    'send.loki.logs',
    'send.loki.logs.url',
  ]);
});

test('the palette ranks a name that begins with the word first', () => {
  const entry = (name) => ({ group: 'Go to', name, hint: '', run() {} });
  assert.deepEqual(
    it.rank([entry('my traces'), entry('traces'), entry('logs')], ['trac']).map((e) => e.name),
    ['traces', 'my traces'],
  );
});

const profile = (nodes, names) => ({
  names: ['', ...names],
  files: [''],
  nodes: [[0, 0, 0, 0, 0, nodes.reduce((sum, n) => sum + n[4], 0)], ...nodes],
});
const named = (fns, name) => fns.find((fn) => fn.name === name);

test('a recursive function counts once per stack', () => {
  // f -> f -> g: 10 samples in g, 5 in the inner f.
  const tree = it.buildTree(
    profile(
      [
        [0, 1, 0, 0, 0, 15],
        [1, 1, 0, 0, 5, 15],
        [2, 2, 0, 0, 10, 10],
      ],
      ['f', 'g'],
    ),
  );
  const fns = it.functions(tree);
  assert.deepEqual([named(fns, 'f').self, named(fns, 'f').total], [5, 15]);
  assert.deepEqual([named(fns, 'g').self, named(fns, 'g').total], [10, 10]);
  assert.equal(it.matched(tree, it.matching(tree, 'f')), 15);
});

test('callers and callees of a function include all of its samples', () => {
  // a -> f -> x (3), b -> f (4), f under f under a (2)
  const tree = it.buildTree(
    profile(
      [
        [0, 1, 0, 0, 0, 5],
        [1, 3, 0, 0, 0, 5],
        [2, 4, 0, 0, 3, 3],
        [2, 3, 0, 0, 2, 2],
        [0, 2, 0, 0, 0, 4],
        [5, 3, 0, 0, 4, 4],
      ],
      ['a', 'b', 'f', 'x'],
    ),
  );
  const f = named(it.functions(tree), 'f');
  const kids = (t, node) =>
    [...t.kids.subarray(t.first[node], t.first[node + 1])].map((kid) => [it.nameAt(t, kid), t.total[kid], t.self[kid]]);
  const up = it.around(tree, f.key, 'callers');
  assert.deepEqual(kids(up, 0), [['f', 9, 0]]);
  assert.deepEqual(kids(up, 1), [
    ['a', 5, 5],
    ['b', 4, 4],
  ]);
  const down = it.around(tree, f.key, 'callees');
  assert.deepEqual(kids(down, 1), [
    ['x', 3, 3],
    ['f', 2, 2],
  ]);
  assert.equal(down.self[1], 4);
});

test('a profile with invalid indexes is still laid out', () => {
  const tree = it.buildTree({
    names: [''],
    files: [],
    nodes: [
      [0, 0, 0, 0, 0, 9],
      [7, 99, 99, 9, 9, 9],
      [-3, 0, 0, 0, 0, 0],
      [3, 0, 0, 0, 0, 0],
    ],
  });
  assert.deepEqual([...tree.parent], [0, 0, 0, 0]);
  assert.equal(it.nameAt(tree, 1), '(no name)');
  assert.equal(it.buildTree({ names: [], files: [], nodes: [] }).count, 1);
});

test('a chain of fifty thousand frames does not overflow the stack', () => {
  const chain = Array.from({ length: 49_999 }, (_, i) => [i, 1 + (i % 3), 0, 0, i === 49_998 ? 1 : 0, 1]);
  const tree = it.buildTree(profile(chain, ['a', 'b', 'c']));
  assert.equal(tree.deepest, 49_999);
  const [a] = it.functions(tree).filter((fn) => fn.name === 'a');
  assert.equal(a.total, 1);
  assert.equal(it.around(tree, a.key, 'callees').count, 50_000);
});

test('capability sets are decoded to capability names', () => {
  assert.deepEqual(it.capabilities(2 ** 19 + 2 ** 39 + 2 ** 38 + 2 ** 21), [
    'SYS_PTRACE',
    'SYS_ADMIN',
    'PERFMON',
    'BPF',
  ]);
  assert.deepEqual(it.capabilities(2 ** 45), ['bit 45']);
  assert.deepEqual(it.capabilities(0), []);
  assert.equal(it.mask(2 ** 19), '0000000000080000');
});

test('a metric name determines its unit, and counters are shown as rates', () => {
  const plain = (s) => s.replaceAll('\u2009', ' ');
  const show = (name, rate, n) => plain(it.unitOf(name, rate).text(n));
  assert.equal(show('node_network_receive_bytes_total', true, 2 ** 20), '1.00 MiB/s');
  assert.equal(show('node_memory_MemFree_bytes', false, 2 ** 30), '1.00 GiB');
  assert.equal(show('bulkhead_wal_commit_seconds_bucket', false, 0.0027), '2.70 ms');
  assert.equal(show('node_cpu_seconds_total', true, 0.5), '0.50');
  assert.equal(show('node_boot_time_seconds', false, 1_790_000_000), '2026-09-21 14:13:20');
  assert.equal(show('http_requests_total', true, 12), '12/s');
  assert.ok(it.isCounter('counter', 'x') && it.isCounter('', 'x_total') && !it.isCounter('gauge', 'x_total'));
});

test('quotes, backslashes and newlines in a label value are escaped in the selector', () => {
  assert.equal(it.selector('a.b', { 'c.d': 'e' }), '{"a.b","c.d"="e"}');
  assert.equal(it.selector('up', { a: 'say "x"\\\n' }), 'up{a="say \\"x\\"\\\\\\n"}');
});

test('a service selects its jobs in every namespace, and its name is not read as a pattern', () => {
  assert.equal(it.selector('up', { a: '' }, 'c++.api'), String.raw`up{a="",job=~"(.*/)?c\\+\\+\\.api"}`);
});

test('a counter with many series is split by its job, by its smallest label, or not at all', () => {
  const values = (count) => Array.from({ length: count }, (_, i) => String(i));
  const row = { series: 90, labels: { job: values(3), method: values(2), route: values(15), zone: values(1) } };
  assert.deepEqual(it.automaticSplit(row, {}, 8), ['job']);
  assert.deepEqual(it.automaticSplit(row, { job: '0' }, 8), ['method']);
  assert.deepEqual(it.automaticSplit(row, { job: '0', method: '1' }, 8), []);
  assert.deepEqual(it.automaticSplit({ ...row, series: 8 }, {}, 8), ['method', 'job', 'route']);
});

test('the rates of the sources add up from the first second, also if one of them began later', async () => {
  const history = new it.History();
  const series = {
    'in.metrics': [60, 0, 0, 120],
    'from.metrics.a': [60, 0, 0, 20],
    'from.metrics.b': [null, null, null, 100],
  };
  globalThis.fetch = async () => Response.json({ step_s: 15, t0_ms: NOW - 60_000, series });
  await history.load(900);
  const rates = [undefined, 'a', 'b', 'idle'].map((source) => history.acceptedRate('metrics', NOW, source));
  assert.deepEqual(rates, [45, 20, 25, 0]);
});

test('the WAL counts as full when any signal reaches 85 % of its available space', () => {
  const log = { bytes: 0, guarantee_bytes: 100, capacity_bytes: 1000 };
  const room = (growth) => it.secondsToRefusal({ signals: { logs: log, traces: log } }, growth);
  assert.deepEqual([room({ logs: 1 }), room({ logs: 1, traces: 1 }), room({})], [850, 506, Infinity]);
  assert.equal(
    it.secondsToFull({ destinations: [], signals: { logs: { fill: 0.85 } } }, steady),
    0,
    'a WAL that refuses data must count as full although it has stopped growing',
  );
});

test('durations keep the unit of their name', () => {
  for (const [unit, value] of [
    ['seconds', 0.071],
    ['milliseconds', 71],
    ['microseconds', 71e3],
    ['nanoseconds', 71e6],
  ]) {
    assert.equal(it.unitOf(`http_server_duration_${unit}_bucket`, false).text(value), it.dur(0.071));
  }
});

test('overlapping children count once, and a child that delays nothing is not critical', () => {
  const span = (span_id, parent_id, start, end) => ({
    span_id,
    parent_id,
    service: span_id,
    start_ns: String(start * 1e9),
    end_ns: String(end * 1e9),
  });
  const timed = it.timeSpans(
    it.buildSpanTree([
      span('root', '', 0, 10),
      span('first', 'root', 1, 3),
      span('long', 'root', 3, 9),
      span('beside', 'root', 4, 6),
    ]),
    '0',
  );
  assert.deepEqual(
    timed.map((t) => [t.self, t.critical]),
    [
      [2, true],
      [2, true],
      [6, true],
      [2, false],
    ],
  );
});

test('ranges of different length are compared by shares', () => {
  const tree = (a, b, c) =>
    it.buildTree({
      names: ['', 'a', 'b', 'c'],
      files: [''],
      nodes: [[0, 0, 0, 0, 0, a + b + c], ...[a, b, c].map((n, i) => [0, i + 1, 0, 0, n, n])],
    });
  assert.deepEqual(it.changes(tree(50, 40, 10), tree(2, 2, 6))[0], { name: 'c', self: [0.1, 0.6], total: [0.1, 0.6] });
});

test('a row begins with the message of its line', () => {
  const trace = 'ab'.repeat(16);
  for (const [line, expected] of [
    [`{"level":50,"time":1,"pid":7,"trace_id":"${trace}","order":5,"msg":"declined"}`, ['declined', 'order=5']],
    ['ts=2026-03-01T10:00:00Z level=info msg="cache miss" key=a', ['cache miss', 'key=a']],
    [`2026-03-01 10:00:00,123 ERROR [orders] [trace_id=${trace}] - no stock`, ['no stock', '[orders]']],
    ['[orders] ERROR is a word here', ['[orders] ERROR is a word here', '']],
    ['10:00:00 INFO', ['10:00:00 INFO', '']],
  ])
    assert.deepEqual(it.splitMessage(line), expected);
  assert.deepEqual(it.splitMessage('msg=paid user=ann pid=4711', ['4711']), ['paid', 'pid=4711 user=ann']);
});

test('five or more equal siblings are folded, unless they have failed or have children', () => {
  const select = (row, { status = 'ok', children = 0 } = {}) => {
    const attributes = { 'db.statement': `select * from reviews where item = ${row}` };
    return { children, span: { parent_id: 'p', service: 'shop', name: 'select', status, attributes } };
  };
  const run = (length) => Array.from({ length }, (_, row) => select(row));
  const lengths = (...spans) => [...it.runsOf(spans.flat()).values()].map((spans) => spans.length);
  assert.deepEqual(lengths(run(30)), [30]);
  assert.deepEqual(lengths(run(4), select(1, { status: 'error' }), run(5)), [5]);
  assert.deepEqual(lengths(run(6), select(1, { children: 1 }), run(7)), [6, 7]);
});

test('a row has the exception of its record once', () => {
  const metadata = { exception_type: 'KeyError', exception_message: "'cents'\nmore" };
  assert.equal(it.withException('Exception on /orders', metadata), "Exception on /orders: KeyError: 'cents'");
  assert.equal(it.withException("failed: KeyError('cents')", metadata), "failed: KeyError('cents')");
  assert.equal(it.withException('served', {}), 'served');
});

test('the fields about the source code come last, and are closed', () => {
  const fields = ['code_file_path', 'code.line.number', 'code'].map((name) => ({ name, records: 9, distinct: 2 }));
  const listed = it.arranged(fields).map(([{ name }, isOpen]) => `${name} ${isOpen}`);
  assert.deepEqual(listed, ['code true', 'code_file_path false', 'code.line.number false']);
});

test('a long name keeps the function and what fits of its arguments', () => {
  for (const [name, max, expected] of [
    ['ptr::drop::<vec::Vec<shop::Größe>>', 34, 'ptr::drop::<vec::Vec<shop::Größe>>'],
    ['ptr::drop::<vec::Vec<shop::Größe>>', 33, 'ptr::drop::<Vec<Größe>>'],
    ['ptr::drop::<vec::Vec<shop::Größe>>', 20, 'ptr::drop::<Vec<Gr…>'],
    ['ptr::drop::<http::serve::{closure#0}>', 36, 'ptr::drop::<serve::{closure#0}>'],
    ['<Vec<fn() -> u8> as Checkout<Cash>>::total', 30, '<Vec<…> as Checkout<…>>::total'],
    ['Shop::order<Cash>(shop::Cart const&, int) const', 29, 'Shop::order<Cash>(Car…) const'],
    ['std::ostream<char, traits>::operator<<', 27, 'std::ostream<…>::operator<<'],
    ['Shop.Api.Cart::<Add>b__0', 21, 'Shop.Ap…rt::<Add>b__0'],
    ['org.example.web.Handler.invoke', 21, 'org.exa…andler.invoke'],
  ])
    assert.equal(it.shortened(name, max), expected);
  assert.deepEqual(it.pathOf('http::serve::<a::B>::{closure#1}'), ['http', 'serve<…>::{closure#1}']);
  assert.deepEqual(it.pathOf('<h1::Conn<Io> as tower::Service<Request>>::call'), ['h1', 'Conn<…>', 'call']);
  assert.deepEqual(it.pathOf('<module>'), ['<module>']);
});
