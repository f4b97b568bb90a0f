// Tests the list of services, the details of one service and the map.
import assert from 'node:assert/strict';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import path from 'node:path';
import test from 'node:test';
import { axe } from './accessibility.mjs';
import { EXAMPLE, INCIDENT, MESH, NORMAL, explain } from './calls.mjs';
import { id, on, plain, problemOf, until } from './stage.mjs';
import { problem } from './troubles.mjs';

const argsOf = (href) => Object.fromEntries(new URLSearchParams(href.split('?')[1]));
const focused = (page) => page.evaluate(() => document.activeElement.dataset.node);
const boxes = (page) =>
  page.locator('.vertex').evaluateAll((all) => all.map((el) => el.getBoundingClientRect().toJSON()));

for (const [theme, width] of [
  ['dark', 360],
  ['light', 1440],
]) {
  test(`the pages pass axe-core and fit the window, ${theme}, ${width} px`, () =>
    on(INCIDENT, 'services', { theme, width }, async (page, api) => {
      for (const [route, ready] of [
        ['services', 'table[aria-label=Services]'],
        ['services?name=orders&compare=versions', 'table[aria-label=Changes]'],
        ['map?focus=service:orders', '.vertex'],
      ]) {
        await page.goto(`${api.url}/#/${route}`);
        await page.locator(ready).first().waitFor();
        assert.deepEqual({ route, findings: await axe(page) }, { route, findings: [] });
        assert.equal(await page.locator('main').evaluate((main) => main.scrollWidth - main.clientWidth), 0, route);
      }
    }));
}

/** The real number depends on the second in which the test runs. */
function withFourSlowMinutes({ edits }) {
  edits.services = (response) => {
    explain(response);
    response.services
      .find(({ name }) => name === 'orders')
      .p95_trend.fill(50)
      .fill(950, -4);
  };
}

test('the list names the incidents, and says since when and by how much a service is slower', () =>
  on(INCIDENT, 'services', { prepare: withFourSlowMinutes }, async (page) => {
    const row = page.locator('tr', { hasText: 'orders' });
    assert.match(plain(await row.innerText()), /slower since \d\d:\d\d, 50.5 ms to 962 ms/);
    assert.equal(await row.locator('[data-title="p95 over time"] i.wait').count(), 4);
    assert.match(await page.locator(id('cause')).first().innerText(), /^front, orders and billing fail, since/);
    await page.getByText('Why are some cores missing?').click();
    await page.getByText('OTEL_EXPERIMENTAL_RESOURCE_DETECTORS=process').waitFor();
  }));

test('each line has its share and one link, and what is unfolded stays so', () =>
  on(INCIDENT, 'services', {}, async (page) => {
    const links = page.locator('.differences a:visible');
    const more = page.getByText('1 more line');
    await more.waitFor();
    assert.equal(await links.count(), 3);
    assert.match(await links.first().innerText(), /<b>KeyError/);

    await more.press('Enter');
    const element = await more.elementHandle();
    await until('the banners are redrawn', () => element.evaluate((el) => !el.isConnected));
    assert.equal(await page.locator(':focus').innerText(), '1 more line');
    const lines = await links.evaluateAll((all) => all.map((a) => [a.firstChild.textContent, a.href]));
    assert.deepEqual(
      lines.map(([share, href]) => [plain(share), argsOf(href)]),
      [
        ['90 %', { bad: `${EXAMPLE.trace_id}-${EXAMPLE.span_id}`, normal: `${NORMAL.trace_id}-${NORMAL.span_id}` }],
        ['', { name: 'billing', compare: 'versions' }],
        ['', { name: 'billing', route: 'POST /orders' }],
        ['10 %', { name: 'orders' }],
      ],
    );
  }));

test('a marked call is on the timeline, and leads to its search', () =>
  on(INCIDENT, 'services', {}, async (page) => {
    const bar = page.getByRole('link', { name: /^calls from catalog .* about 864 slow calls/ });
    for (const link of [bar, page.locator('.differences a').last()])
      assert.equal(argsOf(await link.getAttribute('href')).q, 'service=catalog kind=client duration>1ms');
  }));

test('many incidents push neither the map nor the comparison out of a small window', () => {
  const triple = (response) => {
    explain(response);
    response.causes.push(...response.causes, ...response.causes);
  };
  const prepare = ({ edits }) => Object.assign(edits, { services: triple, service_map: triple });
  return on(INCIDENT, 'map', { width: 1366, height: 768, prepare }, async (page) => {
    await page.getByText('5 more incidents').waitFor();
    const { y, height } = await page.locator('.graph').boundingBox();
    assert.ok(y + height <= 768, `the map ends at ${y + height}`);
    await page.locator('.differences a').first().click();
    await page.locator('.traces-pair').getByText('<b>KeyError').first().waitFor();
    assert.ok((await page.locator('.traces-pair').boundingBox()).y < 100);
  });
});

test('the badges and the problems of Overview cover all nodes', () =>
  on(INCIDENT, 'overview', {}, async (page, { edits }) => {
    await page.getByRole('link', { name: 'Services 3 affected' }).waitFor();
    const nodes = {
      ...{ count: 2, with_problems: 1, problems: [{ name: 'n2', is_at_risk: false, text: 'it does not respond' }] },
      ...{ destinations: [], refused: {}, outages: [], targets: { total: 17, down: 5 } },
      incidents: ['billing', 'front', 'mailer', 'orders'],
    };
    const targets = { subject: 'db', cause: 'db', count: 5, node: 'n2', node_count: 2, other_nodes: ['n1'] };
    edits.status = (status) => {
      status.nodes = nodes;
      status.problems.problems = [problem('target_down', 'Target down', 'it is down', targets)];
    };
    for (const name of ['Services 4 affected', 'Targets 5 down', 'Overview 1 problem'])
      await page.getByRole('link', { name }).waitFor();
    assert.match(await problemOf(page, 'target_down').innerText(), /^db\s*and 4 more: .*n2 and 1 more node, for /s);
  }));

test('the keyboard leads from an incident to the route and the statement, and every number is a link', () =>
  on(INCIDENT, 'services', {}, async (page, api) => {
    await page.locator('summary', { hasText: 'front and orders are slower' }).press('Enter');
    await page.getByRole('link', { name: 'Open orders' }).press('Enter');
    const slowest = page.locator('[data-title=Slowest] a').first();
    await slowest.focus();
    const requests = () => api.requests.filter((url) => url.includes('/service?')).length;
    const [before, element] = [requests(), await slowest.elementHandle()];
    await until(
      'the tables are redrawn',
      async () => requests() > before && !(await element.evaluate((a) => a.isConnected)),
    );
    const { id: trace, span, service } = argsOf(await page.evaluate(() => document.activeElement.href));
    const found = (await api.gateway.get(`traces/${trace}`)).spans.find(({ span_id }) => span_id === span);
    assert.deepEqual(
      [found.name, BigInt(found.end_ns) - BigInt(found.start_ns), service],
      ['query', 912_000_000n, 'orders'],
    );
    const unlinked = (cells) => cells.filter((td) => /\d/.test(td.textContent) && !td.querySelector('a')).length;
    assert.equal(await page.locator('table:not([aria-label=Replicas]) td.r').evaluateAll(unlinked), 0);
    const failed = await page.locator('[aria-label=Routes] [data-title=Failed] a').getAttribute('href');
    assert.equal(argsOf(failed).q, 'service=orders span.request="POST /orders" status=error');
    await page.getByRole('link', { name: 'GET /orders/{id}/history', exact: true }).press('Enter');
    await page.getByRole('heading', { name: 'orders › GET /orders/{id}/history' }).waitFor();
    assert.match(plain(await page.locator('.strip').last().innerText()), /usually 50.5 ms, p95 962 ms/);
  }));

test('a service shows its replicas, and compares versions or ranges on request', () =>
  on(INCIDENT, 'services?name=orders', {}, async (page, api) => {
    assert.match(plain(await page.locator('tr', { hasText: 'orders-0' }).innerText()), /239 MiB/);
    assert.equal(api.requests.filter((url) => url.includes('service/changes')).length, 0);
    await page.getByRole('button', { name: 'Last deploy' }).click();
    const row = page.locator('tr', { hasText: 'warn: <b>cache</b> is cold' });
    assert.match(await row.innerText(), /new$/);
    assert.equal(argsOf(await row.locator('a').getAttribute('href')).pattern, '1-1');
    await page.getByRole('button', { name: 'A day earlier' }).click();
    await page.getByText('1.4.2').waitFor({ state: 'detached' });
    const asked = argsOf(api.requests.findLast((url) => url.includes('service/changes')));
    assert.deepEqual([asked.from_ms - asked.before_from_ms, argsOf(page.url()).compare], [86_400_000, 'day']);
  }));

test('a service that is gone shows no old figures', () =>
  on(INCIDENT, 'services?name=orders', { expect: /404/ }, async (page) => {
    await page.locator('.statement').first().waitFor();
    await page.route(/\/service\?/, (route) =>
      route.continue({ url: route.request().url().replace('orders', 'gone') }),
    );
    await page.getByText('no service named `gone`').waitFor();
    assert.equal(await page.locator('table:visible, canvas:visible').count(), 0);
  }));

test('the map marks the largest changes, and works with the keyboard alone', () =>
  on(INCIDENT, 'services', {}, async (page) => {
    await page.locator('table').waitFor();
    for (const key of 'gw') await page.keyboard.press(key);
    await page.locator('.vertex').first().waitFor();
    const origins = await page
      .locator('.origin')
      .evaluateAll((all) => all.map((el) => el.title + el.lastChild.textContent));
    assert.deepEqual(origins.sort(), ['billinglargest change', 'redislargest change', 'shoplargest change']);
    assert.equal(await page.locator('.vertex', { hasText: '<b>stock</b>' }).count(), 1);
    await page.getByRole('button', { name: 'Fit' }).press('Tab');
    assert.equal(await focused(page), 'service:billing');
    for (const key of ['ArrowLeft', 'Enter']) await page.keyboard.press(key);
    await page.getByRole('heading', { name: 'Calls to and from orders' }).waitFor();
    assert.deepEqual([await page.locator('tbody tr').count(), argsOf(page.url()).focus], [4, 'service:orders']);
    const [{ width }] = await boxes(page);
    await page.keyboard.press('+');
    assert.equal(((await boxes(page))[0].width / width).toFixed(2), '1.25');
    await page.keyboard.press('Escape');
    assert.equal(await page.locator('.vertex[aria-pressed=true]').count(), 0);
  }));

test('a map of 200 services opens at the incidents, and any node can be found and read', () =>
  on(MESH, 'map', {}, async (page) => {
    const check = async (key, count) => {
      const all = await boxes(page);
      const overlaps = (a, b) =>
        a !== b && a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom;
      assert.ok(count(all.length), `${all.length} nodes`);
      assert.ok(all.every((a) => a.width > 150 && !all.some((b) => overlaps(a, b))));
      const [node, frame] = await Promise.all(
        [`[data-node="${key}"]`, '.graph'].map((s) => page.locator(s).boundingBox()),
      );
      assert.ok(node.x >= frame.x && node.x + node.width <= frame.x + frame.width, key);
      assert.ok(node.y >= frame.y && node.y + node.height <= frame.y + frame.height, key);
    };
    const find = async (name) => {
      await page.keyboard.press('f');
      await page.keyboard.type(`${name}\n`);
      assert.equal(await focused(page), `service:${name}`);
    };
    await page.getByText('24 of 216 nodes are shown, around what has changed').waitFor();
    await check('service:billing', (count) => count === 24);
    await find('cart-161');
    await check('service:cart-161', (count) => count > 3 && count <= 24);
    await page.getByRole('button', { name: 'All', exact: true }).press('Enter');
    await find('feed-42');
    await check('service:feed-42', (count) => count === 216);
    await page.keyboard.press('0');
    assert.ok(await page.locator('.graph').evaluate((el) => el.scrollHeight <= el.clientHeight));
  }));

test('the palette and the help know the pages, and a saved view shows them without the gateway', async (t) => {
  const directory = await mkdtemp(path.join(tmpdir(), 'bulkhead-saved-'));
  t.after(() => rm(directory, { recursive: true }));
  await on(INCIDENT, 'services', {}, async (page, api) => {
    await page.locator('table').waitFor();
    assert.match(await page.locator('#help').textContent(), /move on the map.*Mapgw/);
    for (const [text, option, ready] of [
      ['orders', /^Service\s*orders/, '.statement'],
      ['receipts', /^Map\s*receipts/, '.vertex.queue[aria-pressed=true]'],
    ]) {
      await page.goto(`${api.url}/#/services`);
      await page.locator('table').waitFor();
      await page.keyboard.press('Control+k');
      await page.keyboard.type(text);
      await page.getByRole('option', { name: option }).click();
      await page.locator(ready).first().waitFor();
      const save = page.getByRole('button', { name: 'Save this view' });
      const [file] = await Promise.all([page.waitForEvent('download'), save.click()]);
      await file.saveAs(path.join(directory, `${text}.html`));
      await page.goto(`file://${directory}/${text}.html`);
      await page.locator(ready).first().waitFor();
    }
  });
});
