// Sends the spans of an exception storm to a real gateway, and checks what `gateway services` says about them.
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { after, before, test } from 'node:test';
import { skip, startIncident, until } from './incident.mjs';

const pairs = (values) => Object.entries(values).map(([key, stringValue]) => ({ key, value: { stringValue } }));

/** Returns one request through front, orders and billing. It fails for the plan `trial`, which is new. */
function trace(number, minutesAgo) {
  const end_ms = Date.now() - 60_000 * minutesAgo;
  const [traceId, plan] = [randomBytes(16).toString('hex'), number % 3 || minutesAgo > 2 ? 'paid' : 'trial'];
  const status = { code: plan === 'trial' ? 2 : 0 };
  const exception = {
    name: 'exception',
    attributes: pairs({ 'exception.type': 'KeyError', 'exception.message': 'vat' }),
  };
  const statement = {
    'db.system': 'postgresql',
    'db.name': 'shop',
    'db.statement': `SELECT 1 FROM t WHERE id = ${number}`,
  };
  const span = (service, id, parent, kind, name, more) => ({
    resource: { attributes: pairs({ 'service.name': service }) },
    scopeSpans: [
      {
        spans: [
          {
            ...{ traceId, spanId: `${id}`.repeat(16), parentSpanId: `${parent}`.repeat(16), kind, name, status },
            ...{ startTimeUnixNano: `${end_ms - 50}000000`, endTimeUnixNano: `${end_ms}000000`, ...more },
          },
        ],
      },
    ],
  });
  return [
    span('front', 1, '', 2, 'POST /checkout'),
    span('front', 2, 1, 3, 'POST'),
    span('orders', 3, 2, 2, 'POST /orders'),
    span('orders', 4, 3, 3, 'POST'),
    span('billing', 5, 4, 2, 'POST /charge', { attributes: pairs({ plan }), events: status.code ? [exception] : [] }),
    span('billing', 6, 5, 3, 'SELECT', { attributes: pairs(statement), status: {} }),
  ];
}

let incident;
const output = async (...args) => (await incident.run('services', ...args)).out.replace(/ +/g, ' ');
before(async () => {
  if (skip) return;
  incident = await startIncident();
  for (const minutesAgo of [4, 3, 2, 1, 0])
    await incident.send('traces', { resourceSpans: Array.from({ length: 60 }, (_, i) => trace(i, minutesAgo)).flat() });
  await until('billing has its figures and spans', async () => /KeyError 60/.test(await output('billing')));
});
after(() => incident?.stop());

test('the list and the calls have the incident and its exception', { skip }, async () => {
  const list = await output();
  assert.match(list, /\nfront, orders and billing fail, since .*\n 100 % POST \/charge of billing: KeyError: vat, in /);
  assert.match(list, /\n about \d+ failed requests; (\d+) of \1 /);
  assert.match(list, /`gateway services billing` shows the details/);
  assert.match(await output('--calls'), /\norders billing .* more errors since [^]*\nbilling shop \(database\) /);
});

test('the details of a service have its route, exception, statement and difference', { skip }, async () => {
  const page = await output('billing');
  for (const expected of [
    /\nPOST \/charge .* more errors since /,
    /\nKeyError 60 0 [0-9a-f]{32} vat\n/,
    / 300 0 [0-9a-f]{32} SELECT \? FROM t WHERE id = \?\n/,
    /60 of \d+ requests failed, and these attributes set them apart:\n.*\n100 % 0 % plan=trial\n/,
  ])
    assert.match(page, expected);
  const { exceptions } = JSON.parse(await output('billing', '--route=POST /charge', '--format=json'));
  const { out } = await incident.run('traces', '--grep', exceptions[0].traces_search);
  assert.equal(out.trimEnd().split('\n').length, 60);
});

test('an unknown service or route is named', { skip }, async () => {
  const [name, route] = [
    await incident.run('services', 'biling'),
    await incident.run('services', 'billing', '--route=x'),
  ];
  assert.deepEqual([name.code, route.code], [1, 1]);
  assert.match(name.err, /no service named `biling` .* did you mean `billing`\?/);
  assert.match(route.err, /`billing` has had no request named `x`/);
});
