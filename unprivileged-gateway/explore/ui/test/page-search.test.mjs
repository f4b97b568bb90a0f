// Tests Logs, Traces and Profiles against the mock's search: typed ranges, other nodes, and releases.
import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import test from 'node:test';
import { MARKUP } from '../mock/four.mjs';
import { axe } from './accessibility.mjs';
import { id, on, until } from './stage.mjs';

const HOUR_MS = 3_600_000;
const OLD_TRACE = 'd150'.padEnd(32, 'f');

const alone = (mock) => mock.disks.age(5);
const inCluster = (mock) => mock.disks.age(5).join(`timed out ${MARKUP}`);
const texts = (page) => page.locator('.lg .ms').allInnerTexts();
const says = (page, text) => page.locator(id('searched')).getByText(text).first().waitFor();
const press = (page, name, role = 'button') => page.getByRole(role, { name, exact: true }).press('Enter');
/** Returns the parameters of the requests to a route, except those that only ask what is held. */
const asked = (mock, route) =>
  mock.requests
    .filter((url) => url.startsWith(`/api/v1/${route}?`) && !url.includes('held='))
    .map((url) => Object.fromEntries(new URLSearchParams(url.split('?')[1])));

async function typeRange(page, text) {
  await page.locator('main').focus();
  await page.keyboard.press('r');
  await page.keyboard.type(text);
  await page.keyboard.press('Enter');
}

test('a typed range is searched on disk and fills in, newest first, and a changed filter cancels it', () =>
  on('well', 'logs', { prepare: alone }, async (page, mock) => {
    await page.locator(id('log-line')).first().waitFor();
    assert.deepEqual(asked(mock, 'search/logs'), [], 'the default range of a single gateway is not searched');
    mock.disks.holds = (params) => params.has('cursor');
    await typeRange(page, '2d');
    await says(page, /Searching back to .*Found 285 lines\. Stored on 1 node since/);
    assert.match(page.url(), /range=172800/);
    assert.equal((await texts(page)).at(-1), 'order 15 minutes ago');
    await page.locator('#log-filter').fill('order 2');
    // Waiting for the cancellation would also accept the timeout of the request.
    await until('the second search has begun', () => mock.disks.held.length === 2);
    assert.equal(mock.disks.cancelled, 1);
    mock.disks.resume();
    await says(page, 'Searched the whole range. Found 110 lines.');
    assert.deepEqual((await texts(page)).slice(0, 2), ['order 299 minutes ago', 'order 298 minutes ago']);
    assert.match(await page.locator('.facet').innerText(), /error\s+2\b/);
  }));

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
  on('well', 'config', { prepare: alone, expect: /404/ }, async (page, mock) => {
    await page.locator(id('config')).waitFor();
    const elapse = await manualTimeouts(page);
    mock.disks.holds = (params) => params.has('trace_id');
    await page.goto(`${mock.url}/#/traces?id=${OLD_TRACE}`);
    await until('the spans are requested', () => mock.disks.held.length === 1);
    await elapse(120_000);
    const notice = page.locator('.detail').locator(id('trouble'));
    assert.match(await notice.innerText(), /did not respond within 120 s\s+Retry$/);
    await press(notice, 'Retry');
    await until('the spans are requested again', () => mock.disks.held.length === 2);
    await elapse(119_000);
    mock.disks.resume();
    await page.locator(id('waterfall')).waitFor();
  }));

test('a search can be stopped and continued, and ends when the user leaves', () => {
  const prepare = (mock) => (alone(mock).holds = (params) => params.has('cursor'));
  return on('well', 'logs?range=21600', { prepare }, async (page, mock) => {
    await says(page, /^Searching back to/);
    await press(page, 'Stop');
    await says(page, /^Searched back to/);
    await press(page, 'Search further');
    await until('the next page is requested again', () => mock.disks.held.length === 2);
    await press(page, 'Config', 'link');
    await page.locator(id('config')).waitFor();
    assert.equal(mock.disks.cancelled, 2);
  });
});

test('a range that is not understood is explained, and one with an end survives a reload', () =>
  on('well', 'logs', { prepare: alone }, async (page) => {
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
  const prepare = ({ disks }) => disks.age(1).lines.push(disks.line('evicted', disks.now - 850_000));
  return on('well', 'logs?q=evicted', { prepare }, async (page, mock) => {
    await page.locator(id('log-line')).waitFor();
    assert.deepEqual(await texts(page), ['evicted']);
    await until('the tail is open', () => [...mock.streams].some((s) => s.tail));
  });
});

test('a cluster is searched by default, names a missing node, and follows new lines without repeating any', () => {
  const prepare = (mock) => mock.disks.join(`timed out ${MARKUP}`);
  return on('well', 'logs', { prepare }, async (page, { disks }) => {
    await page.locator(id('missing-nodes')).getByText(`n3: timed out ${MARKUP}`).waitFor();
    assert.equal((await texts(page)).length, 10);
    // The node is still named after it has returned, because its earlier lines are missing.
    disks.nodes[2].error = null;
    disks.lines.push(...[1, 2].map(() => disks.line('twice', disks.now + 1)), disks.line('late', disks.now - 5_000));
    await says(page, 'Found 13 lines.');
    const all = await texts(page);
    assert.deepEqual([all.length, all[0], ...all.slice(-3)], [13, 'late', 'recent 0', 'twice', 'twice']);
    assert.equal(await page.locator(id('missing-nodes')).count(), 1);
  });
});

test('collectors, which the status does not list, also make a page search', () => {
  const prepare = ({ disks }) => {
    disks.nodes.push({ name: 'collector', held_since_ms: disks.now - 60_000, error: null });
    disks.deleted_before_ms = disks.now;
  };
  return on('well', 'logs', { prepare }, (page) =>
    says(page, /Found 10 lines\. Stored on 2 nodes since .*, but completely only since/),
  );
});

test('lines from disk have older lines, neighbours and patterns, and Back returns to the expanded one', () =>
  on('well', 'logs?range=21600', { prepare: alone }, async (page, mock) => {
    await says(page, 'Searched the whole range. Found 285 lines.');
    await press(page, 'Older lines');
    await page.getByText('order 299 minutes ago').waitFor();
    assert.equal((await texts(page)).length, 285);
    await page.getByText('order 250 minutes ago').click();
    await press(page, 'Lines around this one', 'link');
    await page.locator('.lg[aria-current]', { hasText: 'order 250' }).waitFor();
    const around = Array.from({ length: 41 }, (_, i) => `order ${270 - i} minutes ago`);
    await until('both sides are shown', async () => String(await texts(page)) === String(around));
    assert.equal(asked(mock, 'search/logs').at(-1)['label.pod'], 'cart-0');
    await page.goBack();
    await page.locator('.lg[aria-expanded=true]', { hasText: 'order 250' }).waitFor();
    await press(page, 'Patterns');
    await page.getByRole('row', { name: 'order <*> minutes ago cart info 285' }).waitFor();
  }));

const halfDay = { prepare: (mock) => mock.disks.age(12), expect: /404/ };

test('the slowest traces are found in the whole range, with a minimum that rises, and the slowest is opened', () =>
  on('well', 'traces?range=43200&order=slow', halfDay, async (page, mock) => {
    await says(page, 'Searched the whole range.');
    assert.match(await page.locator(id('trace-row')).first().innerText(), /GET \/200/);
    assert.equal(asked(mock, 'search/traces').at(-1).min_ms, '3000');
    await page.locator('.detail').getByText('d200'.padEnd(32, 'f')).waitFor();
  }));

test('on a cluster a trace has the spans of all nodes, and new traces of other nodes are listed', () =>
  on('well', 'traces', { prepare: inCluster }, async (page, { disks }) => {
    await page.locator(id('waterfall')).getByText('on n2').waitFor();
    assert.equal(await page.locator('button.wf').count(), 9);
    await page.locator('.detail').getByText('Spans may be missing, because n3 did not respond.').waitFor();
    disks.traces.push(disks.trace(0, Date.now()));
    await page.locator(id('trace-row')).getByText('GET /0').waitFor();
  }));

test('an old trace leads to its lines, to those of its pod, and to its flame graph', () =>
  on('well', `traces?id=${OLD_TRACE}`, { prepare: alone, expect: /404/ }, async (page, mock) => {
    const start_ms = mock.disks.now - 2.5 * HOUR_MS;
    const follow = async (name, route) => {
      const before = asked(mock, route).length;
      await press(page, name, 'link');
      await until(`${name} searches`, () => asked(mock, route).length > before);
      const query = asked(mock, route)[before];
      assert.ok(query.from_ms <= start_ms + 1000 && query.to_ms >= start_ms, `${name}: ${JSON.stringify(query)}`);
      await page.goBack();
      return query;
    };
    assert.equal((await follow('Logs of this trace', 'search/logs')).trace_id, OLD_TRACE);
    assert.equal((await follow('Pod logs at this time', 'search/logs')).pod, 'cart-0');
    const { pod, service } = await follow('Stacks at this time', 'search/profile');
    assert.deepEqual([pod, service], ['shop/cart-0', 'storefront']);
    const sleeper = page.locator(`${id('waited-in')} a`).first();
    assert.match(await sleeper.getAttribute('href'), /kind=off_cpu.*q=\w/);
  }));

test('a profile shows its newest part while the rest is read', () => {
  const prepare = (mock) => (inCluster(mock).holds = (params) => params.get('wait_ms') !== '1000');
  return on('well', 'profiles?range=21600', { prepare }, async (page, mock) => {
    await page.locator(id('function-row')).first().waitFor();
    await says(page, /^Searching back to/);
    mock.disks.resume();
    await says(page, 'Searched the whole range.');
    assert.deepEqual(asked(mock, 'profile'), []);
  });
});

test('a release is explained before it is sent, and its result afterwards', () =>
  on('well', `traces?id=${OLD_TRACE}`, { prepare: inCluster, expect: /404/ }, async (page, mock) => {
    const dialog = page.getByRole('dialog', { name: 'Release to backends' });
    await press(page, 'Release to backends…');
    await dialog.getByText('This sends the spans and log lines of this trace').waitFor();
    await page.keyboard.press('Enter');
    await dialog.waitFor({ state: 'detached' });
    assert.deepEqual(asked(mock, 'release'), [], 'the first button cancels');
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
    const [ofTrace, { namespace, pod, from_ms, to_ms }] = asked(mock, 'release');
    assert.deepEqual([ofTrace, namespace, pod], [{ trace_id: OLD_TRACE }, 'shop', 'cart-0']);
    assert.ok(to_ms - from_ms > 60_000 && to_ms - from_ms < 65_000);
  }));

function sampled(mock) {
  inCluster(mock);
  const ledger = { undecided: 204, oldest_ms: 30_000, chosen: 310, unjudged: 0, not_chosen: 812, late: 4 };
  mock.scenario.sampling = [
    {
      destination: 'otlp/tempo',
      ledgers: [{ destination: 'otlp/tempo', signal: 'traces', damaged: 0, ...ledger }],
      kept_traces: { _memory: 0, _unreachable: 3, '<b>errors': 41 },
      missing_members: ['n3'],
      error: null,
    },
  ];
  mock.scenario.decisions = [
    { destination: 'otlp/tempo', state: 'sent', policy: '<b>errors' },
    { destination: 'otlp/archive', state: 'not_chosen', policy: null },
  ];
}

test('a trace says what tail sampling has done with it, and the Overview has its ledger', () =>
  on('well', `traces?id=${OLD_TRACE}`, { prepare: sampled, expect: /404/ }, async (page) => {
    await page.getByText('Sent to otlp/tempo by the policy <b>errors. No policy has chosen this trace, so').waitFor();
    await press(page, 'Overview', 'link');
    const section = page.getByTestId('sampling');
    await section.getByText('3 because a member could not be reached, 41 by the policy <b>errors.').waitFor();
    await section.getByText('have other policies for otlp/tempo: n3.').waitFor();
    const cells = await section.getByRole('cell').allTextContents();
    assert.deepEqual(cells, ['otlp/tempo traces', '204', '310', '812', '4', '0']);
  }));

test('the lines of a search can be saved, and so can the view with all its pages', () =>
  on('well', 'logs?range=21600', { prepare: inCluster, expect: /404/ }, async (page, mock) => {
    const download = async (name) => {
      const [file] = await Promise.all([page.waitForEvent('download'), press(page, name)]);
      await file.saveAs(`${await file.path()}.html`);
      return `${await file.path()}.html`;
    };
    await says(page, 'Found at least 285 lines.');
    assert.equal((await readFile(await download('Save text'), 'utf8')).match(/minutes ago\n/g).length, 285);
    await page.goto(`file://${await download('Save this view as one HTML file')}`);
    await says(page, 'Searched the whole range. Found at least 285 lines.');
    await page.goto(`${mock.url}/#/traces?id=${OLD_TRACE}`);
    await page.locator(id('waterfall')).waitFor();
    await page.goto(`file://${await download('Save this view as one HTML file')}`);
    await page.locator(id('waterfall')).waitFor();
  }));

for (const look of [
  { theme: 'dark', width: 360 },
  { theme: 'light', width: 800 },
]) {
  test(`searches pass axe-core and fit the window, ${look.theme}, ${look.width} px`, () =>
    on('well', 'logs?range=21600', { ...look, prepare: inCluster, expect: /404/ }, async (page, mock) => {
      const check = async (ready) => {
        await page.locator(ready).first().waitFor();
        assert.deepEqual(await axe(page), [], ready);
        const overflow = (el) => el.scrollWidth - el.clientWidth;
        for (const part of ['main', 'header', '.tools.time'])
          assert.equal(await page.locator(part).evaluate(overflow), 0, `${part} with ${ready}`);
      };
      await check(id('log-line'));
      await page.goto(`${mock.url}/#/profiles?range=3600&end=${Date.now() - 48 * HOUR_MS}`);
      await check(id('function-row'));
      await page.goto(`${mock.url}/#/traces?id=${OLD_TRACE}`);
      await check('button.wf');
      await press(page, 'Release to backends…');
      await press(page, 'Send');
      await check(`dialog ${id('missing-nodes')}`);
    }));
}
