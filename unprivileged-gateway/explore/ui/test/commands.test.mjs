// Checks that the command line finds the same causes of the incident in incident.mjs as the web UI.
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { writeFile } from 'node:fs/promises';
import { after, before, test } from 'node:test';
import { FAILED, LARGE, gateway, line, skip, startIncident, until } from './incident.mjs';
import { sendProfile } from './otlp.mjs';

let incident;
if (skip) console.log(`SKIP commands against the real gateway: ${skip}`);
before(async () => (incident = skip ? null : await startIncident()));
after(() => incident?.stop());

async function lines(...args) {
  const { code, out, err } = await incident.run(...args);
  assert.deepEqual([code, err], [0, '']);
  return out
    .trimEnd()
    .split('\n')
    .map((text) => text.trim().replace(/ +/g, ' '));
}

test('the failing service is listed first, with the time of its first error', { skip }, async () => {
  assert.match((await lines('services'))[1], /^payment .* 100\.0 % 80\d\.\d ms .* errors since \d\d:\d\d/);
});

test('a request larger than a page is printed once and in order', { skip }, async () => {
  const numbers = (await lines('logs', '--service=web', '--format=json')).map((text) =>
    Number(/\d+/.exec(JSON.parse(text).line)),
  );
  assert.deepEqual(numbers, [...Array(10_000).keys()]);
});

test('each filter finds the error line', { skip }, async () => {
  for (const filter of [
    '--level=warn',
    `--trace=${FAILED}`,
    ...['47 CHECKOUT', 'expired', 'http.status_code=502', '/cust.*47/', '-cart -cache'].map((q) => `--grep=${q}`),
  ]) {
    assert.deepEqual(
      (await lines('logs', filter)).map((text) => text.slice(25)),
      [`error payment: checkout of customer 47 failed exception=card expired trace=${FAILED}`],
      filter,
    );
  }
  for (const [code, ...args] of [
    [1, 'logs', '--grep=refund'],
    [1, 'logs', '--until=10m'],
    [1, 'profile'],
    [2, 'logs', '--since=yesterday'],
    [2, 'traces', 'abc'.repeat(10)],
  ]) {
    assert.equal((await incident.run(...args)).code, code, String(args));
  }
});

test('-C prints the neighbours of a match, and --details its stack trace', { skip }, async () => {
  const around = await lines('logs', '--grep="key=5000"', '-C1');
  assert.deepEqual(
    around.map((text) => text.replace(/\S+Z info web: /, '')),
    ['served cart 4999 for bob', '> cache miss key=5000', 'served cart 5001 for ann'],
  );
  assert.match(String(await lines('logs', '--level=error', '--details')), /exception_stacktrace:,at charge,at main/);
  assert.match(String(await lines('traces', FAILED, '--details')), /http.status_code: 502/);
});

test('a search that only excludes lists requests, and not every other span', { skip }, async () => {
  assert.match((await lines('traces', '--grep=-import')).join('\n'), /^[^\n]* web: POST \/checkout$/);
});

test('a misspelt service and a missing flag of the probe are named', { skip }, async () => {
  assert.match((await incident.run('logs', '--service=paymnet')).err, /no service named `paymnet`.*`payment`/);
  assert.match((await incident.run('profile', '--off-cpu')).err, /--off-cpu-ms/);
});

test('long type arguments do not hide the name of a method', { skip }, async () => {
  const method = `<Server<${'net::Stream, '.repeat(9)}net::Body>>::flush`;
  await sendProfile(incident, { 'service.name': 'rust' }, Date.now() - 15_000, 10_000, [[100, [method]]]);
  const table = async () => (await incident.run('profile', '--service=rust')).out;
  await until('the profile is stored', table);
  assert.match(await table(), / <Server<Stream, .*…>>::flush /);
});

test('help works as a command, and reload reports a rejected file', { skip }, async () => {
  assert.match(execFileSync(gateway, ['help', 'logs'], { encoding: 'utf8' }), /--context <N>/);
  await writeFile(incident.file, 'sned: {}');
  const { code, err } = await incident.run('reload');
  assert.equal(code, 78);
  assert.match(err, /sned.*previous configuration is still active/s);
  await writeFile(incident.file, JSON.stringify(incident.config));
  assert.equal((await incident.run('reload')).code, 0);
});

test('10,001 lines are three patterns', { skip }, async () => {
  const patterns = (await lines('logs', '--patterns', '--format=json'))
    .map(JSON.parse)
    .map((p) => `${p.count} ${p.pattern}`);
  assert.deepEqual(patterns, [
    '7500 served cart <*> for <*>',
    '2500 cache miss key=<*>',
    '1 checkout of customer <*> failed\u0007',
  ]);
});

test('a trace is a tree with self times', { skip }, async () => {
  assert.deepEqual((await lines('traces', FAILED)).slice(1), [
    '0.0 ms 1.00 s 200.0 ms web: POST /checkout',
    '100.0 ms 800.0 ms 800.0 ms payment: charge 502 ERROR refused',
    '200.0 ms 100.0 ms 100.0 ms web: audit',
  ]);
  assert.equal((await lines('traces', LARGE)).length, 10_001);
  assert.match(String(await lines('traces', '--slowest=1')), new RegExp(`^\\S+ 11.00 s ${LARGE} import: import$`));
  assert.equal((await lines('traces', '--level=error')).length, 3);
  assert.equal((await lines('traces', '--grep=http.status_code=502')).length, 1);
});

test('records are counted per sender, even within one request', { skip }, async () => {
  const rows = async (by) =>
    JSON.parse((await incident.run('top', `--by=${by}`, '--format=json')).out).rows.filter(
      (row) => row.signal === 'logs',
    );
  assert.deepEqual(
    (await rows('service')).map((row) => [row.name, row.records]),
    [
      ['web', 10_000],
      ['payment', 1],
    ],
  );
  const [shop] = await rows('namespace');
  assert.deepEqual(
    [shop.name, shop.records, shop.cost_per_month.toFixed(6)],
    ['shop', 10_001, (shop.bytes_per_s * 0.001296).toFixed(6)],
  );
});

test('diff lists changed keys, restarts, targets and dropped records, and applies nothing', { skip }, async () => {
  const next = structuredClone(incident.config);
  next.storage.max = '3GiB';
  next.scrape.static.db.path = '/mended';
  next.scrape.static.payment.metric_relabel = [{ action: 'drop', source_labels: ['__name__'], regex: 'debug_.*' }];
  next.process = [{ name: 'quiet', signal: 'logs', drop: { line: 'cache miss' } }];
  const file = `${incident.directory}/new.yaml`;
  await writeFile(file, JSON.stringify(next));
  let text;
  await until('a scrape', async () => /metric_relabel of/.test((text = (await lines('diff', '-c', file)).join('\n'))));
  for (const pattern of [
    /~ storage.max: \S+ -> 3GiB/,
    /needs a restart: storage.max\nnew target: \S+mended .*\nlost target: \S+broken/,
    /would drop 1 of 2/,
    /logs: would drop 2500 of 10001/,
  ])
    assert.match(text, pattern);
  assert.deepEqual(await lines('diff', '-c', incident.file), ['no changes']);
});

test('--follow prints each new line once', { skip }, async (t) => {
  const child = spawn(gateway, ['logs', '--follow', '--service=late', ...incident.flags]);
  t.after(() => child.kill());
  let out = '';
  child.stdout.on('data', (bytes) => (out += bytes));
  for (const word of ['one', 'two']) {
    await incident.logs({ late: [line(20_000, word)] });
    await until(word, () => out.includes(word));
  }
  assert.deepEqual(out.match(/late: \w+/g), ['late: one', 'late: two']);
});
