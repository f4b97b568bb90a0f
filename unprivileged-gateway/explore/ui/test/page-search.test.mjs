// Tests Logs, Traces and Profiles with searches: typed ranges, other nodes, and releases.
import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import test from 'node:test';
import { axe } from './accessibility.mjs';
import { times } from './incident.mjs';
import { logLine, sendProfile, sendSpans } from './otlp.mjs';
import { MARKUP, delivered, order, startShop } from './shop.mjs';
import { id, on, until } from './stage.mjs';

const HOUR_MS = 3_600_000;
const OLD_TRACE = 'd150'.padEnd(32, 'f');

const MINUTE_MS = 60_000;
const PAGE_LINES = 60;

const holdBack = (signal) => ({ signal, where: { service: 'cart' } });
const start = () =>
  startShop({}, { signals: ['logs', 'traces'], hold_back: { lines: holdBack('logs'), spans: holdBack('traces') } });

/** Durations rise with age up to 200 minutes. */
const rootSpan = (now, minutes) => ({
  ...{ trace: `d${minutes}`.padEnd(32, 'f'), service: 'cart', name: `GET /${minutes}` },
  ...{ start: now - minutes * MINUTE_MS, ms: 3000 + (minutes <= 200 ? minutes * 10 : 0) },
});

/** Sends a line and a trace for each minute before the default range, back to 5 and 12 hours. */
async function feedOld(gateway) {
  const now = (gateway.now = Date.now());
  const minutes = (hours) =>
    times(60 * hours, (i) => i)
      .slice(15)
      .reverse();
  const line = (i) => logLine(now - i * MINUTE_MS, `order ${i} minutes ago`, i % 50 ? 'info' : 'error');
  await gateway.logs({ cart: minutes(5).map(line) });
  await sendSpans(
    gateway,
    minutes(12).map((i) => rootSpan(now, i)),
  );
  const labels = { service_name: 'cart', namespace: 'shop', pod: 'cart-0' };
  for (const [hours, type] of [
    [48.5, 'cpu'],
    [2.5, 'cpu'],
    [2.5, 'off_cpu'],
  ])
    await sendProfile(gateway, labels, now - hours * HOUR_MS, 15_000, [[90, ['main', 'pay']]], type);
  await delivered(gateway);
}

async function feedRecent(gateway) {
  const now = (gateway.now = Date.now());
  await gateway.logs({ cart: times(10, (i) => logLine(now - i, `recent ${i}`)) });
  await sendSpans(gateway, order(1, now - 2_000));
  await delivered(gateway);
}

const [OLD, RECENT] = [feedOld, feedRecent].map((feed) => ({ start, feed }));

/** Makes the WAL seem as old as its records, and the pages of lines short. `api.holds` selects requests that wait. */
async function alone(api, page) {
  Object.assign(api, { others: [], held: [], cancelled: 0 });
  api.edits['search/*'] = ({ searched }) => {
    if (searched)
      searched.nodes = [{ ...searched.nodes[0], held_since_ms: api.gateway.now - 72 * HOUR_MS }, ...api.others];
  };
  // The local view evicts by the time of arrival, so it still has the old trace.
  await page.route(`**/api/v1/traces/${OLD_TRACE}*`, (route) => route.fulfill({ status: 404 }));
  page.on('requestfailed', (request) => (api.cancelled += Number(api.held.some((one) => one.request === request))));
  await page.route('**/api/v1/search/*', async (route) => {
    const request = route.request();
    const url = new URL(request.url());
    if (api.holds?.(url.searchParams)) await new Promise((go) => api.held.push({ request, go }));
    if (url.pathname.endsWith('/logs') && url.searchParams.get('limit') > PAGE_LINES)
      url.searchParams.set('limit', PAGE_LINES);
    await route.fallback({ url: url.href });
  });
}

function resume(api) {
  api.holds = null;
  for (const { go } of api.held.splice(0)) go();
}

/** Makes the gateway a member of a cluster of three, of which n3 fails. */
async function inCluster(api, page) {
  await alone(api, page);
  api.others.push(
    { name: 'n2', held_since_ms: api.gateway.now, error: null },
    { name: 'n3', held_since_ms: null, error: `timed out ${MARKUP}` },
  );
  api.edits.status = ({ node }) => (node.role = 'cluster');
  api.edits.release = ({ nodes }) => nodes.push(...api.others);
}

const texts = (page) => page.locator('.lg .ms').allInnerTexts();
const says = (page, text) => page.locator(id('searched')).getByText(text).first().waitFor();
const press = (page, name, role = 'button') => page.getByRole(role, { name, exact: true }).press('Enter');
/** Returns the parameters of the requests to a route, except those that only ask what is held. */
const asked = (api, route) =>
  api.requests
    .filter((url) => url.startsWith(`/api/v1/${route}?`) && !url.includes('held='))
    .map((url) => Object.fromEntries(new URLSearchParams(url.split('?')[1])));

async function typeRange(page, text) {
  await page.locator('main').focus();
  await page.keyboard.press('r');
  await page.keyboard.type(text);
  await page.keyboard.press('Enter');
}

test('a typed range is searched on disk and fills in, newest first, and a changed filter cancels it', async () => {
  await on('well', 'logs', {}, async (page, api) => {
    await page.locator(id('log-line')).first().waitFor();
    assert.deepEqual(asked(api, 'search/logs'), [], 'the default range of a single gateway is not searched');
  });
  await on(OLD, 'logs', { prepare: alone }, async (page, api) => {
    await page.getByText('No log lines match').waitFor();
    api.holds = (params) => params.has('cursor');
    await typeRange(page, '2d');
    await says(page, /Searching back to .*Found 285 lines\. Stored on 1 node since/);
    assert.match(page.url(), /range=172800/);
    assert.equal((await texts(page)).at(-1), 'order 15 minutes ago');
    await page.locator('#log-filter').fill('"order 2"');
    // Waiting for the cancellation would also accept the timeout of the request.
    await until('the second search has begun', () => api.held.length === 2);
    assert.equal(api.cancelled, 1);
    resume(api);
    await says(page, 'Searched the whole range. Found 110 lines.');
    assert.deepEqual((await texts(page)).slice(0, 2), ['order 299 minutes ago', 'order 298 minutes ago']);
    assert.match(await page.locator('.facet').innerText(), /error\s+2\b/);
  });
});

/** Makes the timeouts of a tab's further requests expire only when the returned function is called. */
async function manualTimeouts(page) {
  await page.evaluate(() => {
    const timeouts = new Map();
    AbortSignal.timeout = (ms) => {
      const controller = new AbortController();
      timeouts.set(controller, ms);
      return controller.signal;
    };
    globalThis.elapse = (elapsed_ms) => timeouts.forEach((ms, controller) => ms <= elapsed_ms && controller.abort());
  });
  return (ms) => page.evaluate((ms) => globalThis.elapse(ms), ms);
}

test('a slow search is awaited for two minutes, and can then be retried', () =>
  on(OLD, 'config', { prepare: alone, expect: /404/ }, async (page, api) => {
    await page.locator(id('config')).waitFor();
    const elapse = await manualTimeouts(page);
    api.holds = (params) => params.has('trace_id');
    await page.goto(`${api.url}/#/traces?id=${OLD_TRACE}`);
    await until('the spans are requested', () => api.held.length === 1);
    await elapse(120_000);
    const notice = page.locator('.detail').locator(id('trouble'));
    assert.match(await notice.innerText(), /did not respond within 120 s\s+Retry$/);
    await press(notice, 'Retry');
    await until('the spans are requested again', () => api.held.length === 2);
    await elapse(119_000);
    resume(api);
    await page.locator(id('waterfall')).waitFor();
  }));

test('a search can be stopped and continued, and ends when the user leaves', () => {
  const prepare = (api, page) => {
    api.holds = (params) => params.has('cursor');
    return alone(api, page);
  };
  return on(OLD, 'logs?range=21600', { prepare }, async (page, api) => {
    await says(page, /^Searching back to/);
    await press(page, 'Stop');
    await says(page, /^Searched back to/);
    await press(page, 'Search further');
    await until('the next page is requested again', () => api.held.length === 2);
    await press(page, 'Config', 'link');
    await page.locator(id('config')).waitFor();
    assert.equal(api.cancelled, 2);
  });
});

test('a range that is not understood is explained, and one with an end survives a reload', () =>
  on(OLD, 'logs', { prepare: alone }, async (page) => {
    const input = page.getByLabel('Other time range');
    await typeRange(page, 'soon');
    await page.getByText('"soon" is not a time range.').waitFor();
    assert.equal(await input.getAttribute('aria-invalid'), 'true');
    await typeRange(page, '2h30s..110m30s');
    await says(page, 'Found 10 lines.');
    const shown = await input.inputValue();
    await page.reload();
    await says(page, 'Found 10 lines.');
    assert.equal(await input.inputValue(), shown);
  }));

test('in the default range the list continues on disk where the local view ends', () => {
  const prepare = async (api, page) => {
    await alone(api, page);
    await api.gateway.logs({ cart: [logLine(api.gateway.now - 600_000, 'evicted')] });
    api.edits.logs = (response) => Object.assign(response, { lines: [], matched: 0 });
  };
  return on(RECENT, 'logs?q=evicted', { prepare, hasOwnGateway: true }, async (page, api) => {
    await page.locator(id('log-line')).waitFor();
    assert.deepEqual(await texts(page), ['evicted']);
    await until('the tail is open', () => api.isTailing);
  });
});

test('a cluster is searched by default, names a missing node, and follows new lines without repeating any', () => {
  return on(RECENT, 'logs', { prepare: inCluster, hasOwnGateway: true }, async (page, { gateway, others }) => {
    await page.locator(id('missing-nodes')).getByText(`n3: timed out ${MARKUP}`).waitFor();
    assert.equal((await texts(page)).length, 10);
    // The node is still named after it has returned, because its earlier lines are missing.
    others[1].error = null;
    const twice = logLine(gateway.now + 1, 'twice');
    await gateway.logs({ cart: [twice, twice, logLine(gateway.now - 1_000, 'late')] });
    await page.locator(id('log-line')).nth(12).waitFor();
    await says(page, 'Found 13 lines.');
    const all = await texts(page);
    assert.deepEqual([all.length, all[0], ...all.slice(-3)], [13, 'late', 'recent 0', 'twice', 'twice']);
    assert.equal(await page.locator(id('missing-nodes')).count(), 1);
  });
});

test('collectors, which the status does not list, also make a page search', () => {
  const prepare = async (api, page) => {
    await alone(api, page);
    api.others.push({ name: 'collector', held_since_ms: api.gateway.now - MINUTE_MS, error: null });
    api.edits['search/logs'] = ({ searched }) => (searched.deleted_before_ms = api.gateway.now);
  };
  return on(RECENT, 'logs', { prepare }, (page) =>
    says(page, /Found 10 lines\. Stored on 2 nodes since .*, but completely only since/),
  );
});

test('lines from disk have older lines, neighbours and patterns, and Back returns to the expanded one', () =>
  on(OLD, 'logs?range=21600', { prepare: alone }, async (page, api) => {
    await says(page, 'Searched the whole range. Found 285 lines.');
    await press(page, 'Older lines');
    await page.getByText('order 299 minutes ago').waitFor();
    assert.equal((await texts(page)).length, 285);
    await page.getByText('order 250 minutes ago').click();
    await press(page, 'Lines around this one', 'link');
    await page.locator('.lg[aria-current]', { hasText: 'order 250' }).waitFor();
    const around = Array.from({ length: 41 }, (_, i) => `order ${270 - i} minutes ago`);
    await until('both sides are shown', async () => String(await texts(page)) === String(around));
    assert.equal(asked(api, 'search/logs').at(-1)['label.pod'], 'cart-0');
    await page.goBack();
    await page.locator('.lg[aria-expanded=true]', { hasText: 'order 250' }).waitFor();
    await press(page, 'Patterns');
    await page.getByRole('row', { name: 'order <*> minutes ago cart info 280' }).waitFor();
  }));

const halfDay = { prepare: alone, expect: /404/ };

test('the slowest traces are found in the whole range, with a minimum that rises, and the slowest is opened', () =>
  on(OLD, 'traces?range=43200&order=slow', halfDay, async (page, api) => {
    await says(page, 'Searched the whole range.');
    assert.match(await page.locator(id('trace-row')).first().innerText(), /GET \/200/);
    assert.equal(asked(api, 'search/traces').at(-1).min_ms, '3000');
    await page.locator('.detail').getByText('d200'.padEnd(32, 'f')).waitFor();
  }));

async function withRemoteSpan(api, page) {
  await inCluster(api, page);
  api.edits['search/spans'] = ({ records }) => {
    const child = records.find((span) => span.parent_id);
    if (child) records.push({ ...child, span_id: 'ab'.repeat(8), name: 'on n2' });
  };
  // The local view does not list the traces of other nodes.
  api.edits.traces = (response) => (response.traces = response.traces.filter(({ service }) => service !== 'cart'));
}

test('on a cluster a trace has the spans of all nodes, and new traces of other nodes are listed', () =>
  on(RECENT, 'traces', { prepare: withRemoteSpan, hasOwnGateway: true }, async (page, { gateway }) => {
    await page.locator(id('waterfall')).getByText('on n2').waitFor();
    assert.equal(await page.locator('button.wf').count(), 9);
    await page.locator('.detail').getByText('Spans may be missing, because n3 did not respond.').waitFor();
    await sendSpans(gateway, [rootSpan(Date.now(), 0)]);
    await page.locator(id('trace-row')).getByText('GET /0').waitFor();
  }));

test('an old trace leads to its lines, to those of its pod, and to its flame graph', () =>
  on(OLD, `traces?id=${OLD_TRACE}`, { prepare: alone, expect: /404/ }, async (page, api) => {
    const start_ms = api.gateway.now - 2.5 * HOUR_MS;
    const follow = async (name, route) => {
      const before = asked(api, route).length;
      await press(page, name, 'link');
      await until(`${name} searches`, () => asked(api, route).length > before);
      const query = asked(api, route)[before];
      assert.ok(query.from_ms <= start_ms + 1000 && query.to_ms >= start_ms, `${name}: ${JSON.stringify(query)}`);
      await page.goBack();
      return query;
    };
    assert.equal((await follow('Logs of this trace', 'search/logs')).trace_id, OLD_TRACE);
    assert.equal((await follow('Pod logs at this time', 'search/logs')).pod, 'cart-0');
    const { pod, service } = await follow('Stacks at this time', 'search/profile');
    assert.deepEqual([pod, service], ['shop/cart-0', 'cart']);
    const sleeper = page.locator(`${id('waited-in')} a`).first();
    assert.match(await sleeper.getAttribute('href'), /kind=off_cpu.*q=\w/);
  }));

test('a profile shows its newest part while the rest is read', () => {
  const prepare = (api, page) => {
    api.holds = (params) => params.get('wait_ms') !== '1000';
    api.edits['search/profile'] = ({ searched }, params) => {
      if (params.get('wait_ms') === '1000')
        Object.assign(searched, { has_more: true, reached_ms: Date.now() - 3 * HOUR_MS });
    };
    return inCluster(api, page);
  };
  return on(OLD, 'profiles?range=21600', { prepare }, async (page, api) => {
    await page.locator(id('function-row')).first().waitFor();
    await says(page, /^Searching back to/);
    resume(api);
    await says(page, 'Searched the whole range.');
    assert.deepEqual(asked(api, 'profile'), []);
  });
});

async function feedHeldBack(gateway) {
  gateway.now = Date.now();
  const span = rootSpan(gateway.now, 150);
  await sendSpans(gateway, [span]);
  await gateway.logs({ cart: times(12, (i) => logLine(span.start + i, `step ${i}`, 'info', { traceId: OLD_TRACE })) });
  await delivered(gateway);
}

test('a release is explained before it is sent, and its result afterwards', () =>
  on(
    { start, feed: feedHeldBack },
    `traces?id=${OLD_TRACE}`,
    { prepare: inCluster, expect: /404/ },
    async (page, api) => {
      const dialog = page.getByRole('dialog', { name: 'Release to backends' });
      await press(page, 'Release to backends…');
      await dialog.getByText('This sends the spans and log lines of this trace').waitFor();
      await page.keyboard.press('Enter');
      await dialog.waitFor({ state: 'detached' });
      assert.deepEqual(asked(api, 'release'), [], 'the first button cancels');
      await press(page, 'Release to backends…');
      await press(page, 'Send');
      await dialog.getByText('Queued 12 log lines and 1 span for otlp/tempo.').waitFor();
      await dialog.getByText(/n3: timed out.*not sent/).waitFor();
      await page.keyboard.press('Escape');
      await press(page, 'Pod logs at this time', 'link');
      await page.locator('.chip').getByText('cart-0').waitFor();
      await press(page, 'Release to backends…');
      await press(page, 'Send');
      await dialog.getByText('The destination has got 13 records already.').waitFor();
      const [ofTrace, { namespace, pod, from_ms, to_ms }] = asked(api, 'release');
      assert.deepEqual([ofTrace, namespace, pod], [{ trace_id: OLD_TRACE }, 'shop', 'cart-0']);
      assert.ok(to_ms - from_ms > 60_000 && to_ms - from_ms < 65_000);
    },
  ));

async function sampled(api, page) {
  await inCluster(api, page);
  const ledger = { undecided: 204, oldest_ms: 30_000, chosen: 310, unjudged: 0, not_chosen: 812, late: 4 };
  const sampling = [
    {
      destination: 'otlp/tempo',
      ledgers: [{ destination: 'otlp/tempo', signal: 'traces', damaged: 0, ...ledger }],
      kept_traces: { _memory: 0, _unreachable: 3, '<b>errors': 41 },
      missing_members: ['n3'],
      error: null,
    },
  ];
  const destinations = [
    { destination: 'otlp/tempo', state: 'sent', policy: '<b>errors' },
    { destination: 'otlp/archive', state: 'not_chosen', policy: null },
  ];
  api.edits.status = (status) => Object.assign(status, { sampling, node: { ...status.node, role: 'cluster' } });
  api.edits['sampling/trace'] = (response) => Object.assign(response, { destinations });
}

test('a trace says what tail sampling has done with it, and the Overview has its ledger', () =>
  on(OLD, `traces?id=${OLD_TRACE}`, { prepare: sampled, expect: /404/ }, async (page) => {
    await page.getByText('Sent to otlp/tempo by the policy <b>errors. No policy has chosen this trace, so').waitFor();
    await press(page, 'Overview', 'link');
    const section = page.getByTestId('sampling');
    await section.getByText('3 because a member could not be reached, 41 by the policy <b>errors.').waitFor();
    await section.getByText('have other policies for otlp/tempo: n3.').waitFor();
    const cells = await section.getByRole('cell').allTextContents();
    assert.deepEqual(cells, ['otlp/tempo traces', '204', '310', '812', '4', '0']);
  }));

test('the lines of a search can be saved, and so can the view with all its pages', () =>
  on(OLD, 'logs?range=21600', { prepare: inCluster, expect: /404/ }, async (page, api) => {
    const download = async (name) => {
      const [file] = await Promise.all([page.waitForEvent('download'), press(page, name)]);
      await file.saveAs(`${await file.path()}.html`);
      return `${await file.path()}.html`;
    };
    await says(page, 'Found at least 285 lines.');
    assert.equal((await readFile(await download('Save text'), 'utf8')).match(/minutes ago\n/g).length, 285);
    await page.goto(`file://${await download('Save this view as one HTML file')}`);
    await says(page, 'Searched the whole range. Found at least 285 lines.');
    await page.goto(`${api.url}/#/traces?id=${OLD_TRACE}`);
    await page.locator(id('waterfall')).waitFor();
    await page.goto(`file://${await download('Save this view as one HTML file')}`);
    await page.locator(id('waterfall')).waitFor();
  }));

for (const look of [
  { theme: 'dark', width: 360 },
  { theme: 'light', width: 800 },
]) {
  test(`searches pass axe-core and fit the window, ${look.theme}, ${look.width} px`, () =>
    on(OLD, 'logs?range=21600', { ...look, prepare: inCluster, expect: /404/ }, async (page, api) => {
      const check = async (ready) => {
        await page.locator(ready).first().waitFor();
        assert.deepEqual(await axe(page), [], ready);
        const overflow = (el) => el.scrollWidth - el.clientWidth;
        for (const part of ['main', 'header', '.tools.time'])
          assert.equal(await page.locator(part).evaluate(overflow), 0, `${part} with ${ready}`);
      };
      await check(id('log-line'));
      await page.goto(`${api.url}/#/profiles?range=3600&end=${Date.now() - 48 * HOUR_MS}`);
      await check(id('function-row'));
      await page.goto(`${api.url}/#/traces?id=${OLD_TRACE}`);
      await check('button.wf');
      await press(page, 'Release to backends…');
      await press(page, 'Send');
      await check(`dialog ${id('missing-nodes')}`);
    }));
}
