// Starts a real gateway with the data of an incident: `payment` is failing and slow, `web` logs heavily, and one of two
// targets is down.
import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout } from 'node:timers/promises';
import { tokenOf } from './browser.mjs';

export const gateway = process.env.BULKHEAD_BIN_DIR && path.join(process.env.BULKHEAD_BIN_DIR, 'gateway');
export const skip = gateway ? false : 'BULKHEAD_BIN_DIR is not set';
export const [FAILED, LARGE] = ['ab', 'cd'].map((byte) => byte.repeat(16));

const START_MS = Date.now() - 30_000;
const at = (ms) => `${START_MS + ms}000000`;
export const pairs = (values) =>
  Object.entries(values).map(([key, value]) => ({
    key,
    value: typeof value === 'number' ? { intValue: value } : { stringValue: value },
  }));
export const resource = (name) => ({
  attributes: pairs({ 'service.name': name, 'k8s.namespace.name': 'shop', 'k8s.pod.name': `${name}-0` }),
});
export const spanId = (n) => (n ? n.toString(16).padStart(16, '0') : '');
const span = (traceId, id, parent, name, start, end, more) => ({
  traceId,
  spanId: spanId(id),
  parentSpanId: spanId(parent),
  name,
  startTimeUnixNano: at(start),
  endTimeUnixNano: at(end),
  ...more,
});
export const times = (length, make) => Array.from({ length }, (_, i) => make(i));
export const line = (ms, text, more) => ({
  timeUnixNano: at(ms),
  severityNumber: 9,
  body: { stringValue: text },
  ...more,
});

export async function until(what, condition) {
  for (const end = Date.now() + 90_000; Date.now() < end; await setTimeout(200)) if (await condition()) return;
  assert.fail(`timed out after 90 s waiting for: ${what}`);
}

/** Acts as the scrape targets, and as a backend that is down except below `/up`. */
function respond({ method, url }, response) {
  if (url === '/up/push') response.writeHead(204).end();
  else if (url.startsWith('/up/')) response.writeHead(200, { 'content-type': 'application/x-protobuf' }).end();
  else if (method === 'POST') response.writeHead(503).end();
  else if (url === '/broken') response.writeHead(500).end('pool exhausted');
  else response.writeHead(200, { 'content-type': 'text/plain' }).end('queue_length 3\ndebug_calls 4\n');
}

/**
 * Without a local view, the records wait in the WALs for a backend that is down. `sections` gets the address of the
 * backend, the configuration and the directory, and returns the sections to replace.
 */
export async function startGateway({ hasView = true, sections, args = [], env } = {}) {
  const directory = await mkdtemp('/var/tmp/bulkhead-');
  const target = createServer(respond);
  await once(target.listen(0, '127.0.0.1'), 'listening');
  const job = { targets: [`127.0.0.1:${target.address().port}`], interval: '2s', timeout: '2s' };
  const config = {
    storage: { path: path.join(directory, 'data') },
    receive: { otlp: { http: '127.0.0.1:0', grpc: '127.0.0.1:0' } },
    ...(hasView
      ? { local_view: { max: '256MiB' } }
      : { send: { otlp: { down: { endpoint: `http://${job.targets[0]}`, protocol: 'http', series: true } } } }),
    usage: { price_per_gb: 0.5 },
    scrape: {
      static: {
        payment: { ...job, relabel: [{ target_label: 'team', replacement: 'money' }] },
        db: { ...job, path: '/broken' },
      },
    },
  };
  Object.assign(config, await sections?.(job.targets[0], config, directory));
  const file = path.join(directory, 'gateway.yaml');
  await writeFile(file, JSON.stringify(config));
  const child = spawn(gateway, ['-c', file, '--http=127.0.0.1:0', '--log-level=error', ...args], {
    stdio: ['ignore', 'pipe', 'inherit'],
    env: { SECRET: 'of the process', BULKHEAD_SHOW_TOKEN: '1', ...env },
  });
  target.unref();
  const kill = () => child.kill();
  process.on('exit', kill);
  let url, otlp;
  for await (const text of createInterface({ input: child.stdout })) {
    url ??= /web UI\s+(http\S+)/.exec(text)?.[1];
    otlp ??= /OTLP.*http (\S+)/.exec(text)?.[1];
    if (url && otlp) break;
  }
  const post = async (route, type, body) => {
    const response = await fetch(`http://${otlp}/${route}`, {
      method: 'POST',
      headers: { 'content-type': type },
      body,
    });
    assert.equal(response.status, 200, await response.text());
  };
  const send = (signal, body) => post(`v1/${signal}`, 'application/json', JSON.stringify(body));
  const logs = (by) =>
    send('logs', {
      resourceLogs: Object.entries(by).map(([name, logRecords]) => ({
        resource: resource(name),
        scopeLogs: [{ logRecords }],
      })),
    });
  const flags = ['--storage', config.storage.path, '--http', new URL(url).host];
  const run = (...args) =>
    new Promise((resolve) =>
      execFile(gateway, [...args, ...flags], { maxBuffer: 1 << 28 }, (error, out, err) =>
        resolve({ code: error?.code ?? 0, out, err }),
      ),
    );
  const headers = { authorization: `Bearer ${tokenOf(url)}` };
  const get = async (route) => (await fetch(`${new URL(url).origin}/api/v1/${route}`, { headers })).json();
  const stop = async () => {
    process.off('exit', kill);
    kill();
    await once(child, 'exit');
    await rm(directory, { recursive: true });
  };
  return { url, directory, file, config, flags, run, get, post, send, logs, stop };
}

/** All log lines are in one request, of which the Usage page reads every line however little CPU time it gets. */
export async function startIncident({ hasView = true, moreLogs } = {}) {
  const started = await startGateway({ hasView });
  const { run, send, logs } = started;
  const spans = (name, list) =>
    send('traces', { resourceSpans: [{ resource: resource(name), scopeSpans: [{ spans: list }] }] });

  const exception = pairs({
    'exception.message': 'card expired',
    'exception.stacktrace': 'at charge\nat main',
    'http.status_code': 502,
  });
  await logs({
    web: times(10_000, (i) =>
      line(i, i % 4 ? `served cart ${i} for ${['ann', 'bob', 'eve'][i % 3]}` : `cache miss key=${i}`),
    ),
    payment: [
      line(10_500, 'checkout of customer 47 failed\u0007', {
        severityNumber: 17,
        traceId: FAILED,
        spanId: spanId(2),
        attributes: exception,
      }),
    ],
    ...moreLogs,
  });
  const failure = { status: { code: 2, message: 'refused' }, attributes: pairs({ 'http.status_code': 502 }) };
  await spans('import', [
    span(LARGE, 1, 0, 'import', 0, 11_000),
    ...times(9_999, (i) => span(LARGE, i + 2, 1, `row ${i}`, i, i + 1, i % 4_500 === 4_499 && { status: { code: 2 } })),
  ]);
  await spans('web', [
    span(FAILED, 1, 0, 'POST /checkout', 10_000, 11_000),
    span(FAILED, 3, 1, 'audit', 10_200, 10_300),
  ]);
  await spans('payment', [span(FAILED, 2, 1, 'charge', 10_100, 10_900, { kind: 2, ...failure })]);
  if (hasView)
    await until('the local view has all records', async () =>
      JSON.parse((await run('services', '--format=json')).out).services.some(
        (s) => s.errors_per_s && s.error_lines_per_s,
      ),
    );
  return started;
}
