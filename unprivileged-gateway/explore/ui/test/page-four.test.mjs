// Tests the Profiles, Metrics and Probe pages, including hostile content and very large profiles.
import assert from 'node:assert/strict';
import test from 'node:test';
import { nanos } from './otlp.mjs';
import { shopWith } from './scenarios.mjs';
import { MARKUP, delivered, feedShop, noise } from './shop.mjs';
import { id, on, plain, until } from './stage.mjs';

const ready = (page) => page.locator(id('function-row')).first().waitFor();
/** Returns the number of boxes that the flame graph has drawn. */
const drawn = (page) => page.locator(id('flamegraph')).getAttribute('data-drawn').then(Number);

test('a flame graph is drawn with its time range, the truncated share and the reasons', () =>
  on('well', 'profiles', {}, async (page) => {
    await ready(page);
    assert.ok((await drawn(page)) > 30);
    assert.match(
      plain(await page.locator(id('covers')).innerText()),
      /^\d\d:\d\d:\d\d to \d\d:\d\d:\d\d, 85 000 samples, 14 m 36 s of CPU$/,
    );
    assert.match(
      plain(await page.locator(id('truncated')).innerText()),
      /^7\.0 % of samples are truncated: no unwind rule for address 4\.9 %, unwind table not loaded 2\.1 %$/,
    );
    for (const word of ['program', 'kernel', 'Python', 'truncated'])
      await page.locator('.under .legend').getByText(word, { exact: true }).waitFor();
  }));

test('a click zooms, the breadcrumbs zoom out, and the keyboard does the same', () =>
  on('well', 'profiles', {}, async (page) => {
    await ready(page);
    const graph = page.locator(id('flamegraph'));
    await graph.click({ position: { x: 300, y: 90 } });
    const crumbs = page.getByRole('navigation', { name: 'Zoomed to' });
    await crumbs.getByText('catalog_api::main').waitFor();
    const zoomed = await drawn(page);
    await crumbs.getByRole('button', { name: 'all', exact: true }).click();
    await until('the graph is zoomed out', async () => !(await crumbs.isVisible()) && (await drawn(page)) > zoomed);
    await graph.focus();
    for (const key of ['ArrowDown', 'ArrowDown', 'ArrowDown', 'ArrowDown', 'ArrowRight', 'Enter'])
      await page.keyboard.press(key);
    await crumbs.getByText('Py_BytesMain').waitFor();
    await page.keyboard.press('Escape');
    await crumbs.waitFor({ state: 'hidden' });
  }));

test('keyboard navigation announces the name, origin, share and callees of a frame', () =>
  on('well', 'profiles', {}, async (page) => {
    await ready(page);
    await page.locator(id('flamegraph')).focus();
    await page.keyboard.press('ArrowDown');
    await page.waitForFunction(() =>
      [...document.querySelectorAll('[aria-live=polite]')].some((el) =>
        /^_start, program, 8\d\.\d.% of samples, self 0\.0.%, 1 callee$/.test(el.textContent ?? ''),
      ),
    );
  }));

test('a tooltip shows self and total in samples, time and share', () =>
  on('well', 'profiles', {}, async (page) => {
    await ready(page);
    await page.locator(id('flamegraph')).hover({ position: { x: 300, y: 30 } });
    const tip = page.locator('.tip');
    await tip.getByText('_start').waitFor();
    assert.match(
      plain(await tip.innerText()),
      /total\n8\d\.\d\d %, [\d ]+ samples, 1\d m \d\d s of CPU\nself\n0\.00 %, 0 samples, 0 s of CPU/,
    );
  }));

test('a search shows the matched share, counting each sample once, and filters the table', () =>
  on('well', 'profiles', {}, async (page) => {
    await ready(page);
    await page.keyboard.press('f');
    await page.keyboard.type('postings::');
    // 9,000 + 7,000 + 6,900 of 85,000 samples.
    await page
      .locator(id('match-share'))
      .getByText(/26\.9.% of samples match/)
      .waitFor();
    await until('two functions', async () => (await page.locator(id('function-row')).count()) === 2);
    assert.match(page.url(), /q=postings/);
  }));

test('both callers of a function are listed with their shares', () =>
  on('well', 'profiles', {}, async (page) => {
    await ready(page);
    await page.getByRole('button', { name: 'postings::decode', exact: true }).click();
    assert.equal(await page.getByRole('button', { name: 'Callers' }).getAttribute('aria-pressed'), 'true');
    const by = page.getByRole('table', { name: 'Called by' });
    assert.deepEqual(
      (await by.locator('tbody tr').allInnerTexts()).map((t) => plain(t).split(/\t/)),
      [
        ['query::execute', '50.4 %', '7 000'],
        ['cache::fill', '49.6 %', '6 900'],
      ],
    );
    await by.getByRole('button', { name: 'cache::fill' }).click();
    await page.locator('.ftable h2').getByText('cache::fill').waitFor();
    await page.getByRole('button', { name: 'Callees' }).click();
    assert.deepEqual(
      (await page.getByRole('table', { name: 'Calls', exact: true }).locator('tbody tr').allInnerTexts()).map(
        (t) => t.split(/\t/)[0],
      ),
      ['postings::decode'],
    );
  }));

test('a process is selected by service and PID, and the selection is stored in the URL', () =>
  on('well', 'profiles', {}, async (page, api) => {
    await ready(page);
    await page.locator(`${id('process')}[data-key="ebpf/python3"]`).click();
    await until('python only', async () => /26.?100 samples/.test(plain(await page.locator(id('covers')).innerText())));
    await page.locator(`${id('process')}[data-key="ebpf/python3 5211"]`).click();
    await until('a request with the PID', () =>
      api.requests.some(
        (r) => r.includes('/profile') && r.includes('pid=5211') && r.includes('service=ebpf%2Fpython3'),
      ),
    );
    assert.match(page.url(), /service=ebpf%2Fpython3&pid=5211/);
  }));

test('selecting a range in the CPU chart queries only that range, and can be cleared', () =>
  on('well', 'profiles', {}, async (page, api) => {
    await ready(page);
    const before = await page.locator(id('covers')).innerText();
    const box = await page.locator('.hist canvas').boundingBox();
    await page.mouse.move(box.x + box.width * 0.5, box.y + 20);
    await page.mouse.down();
    await page.mouse.move(box.x + box.width * 0.7, box.y + 20, { steps: 4 });
    await page.mouse.up();
    await page.getByRole('button', { name: 'Clear selection' }).waitFor();
    const requested = api.requests.filter((r) => r.startsWith('/api/v1/profile?')).at(-1);
    const range = new URLSearchParams(requested.split('?')[1]);
    assert.ok(Math.abs(Number(range.get('to_ms')) - Number(range.get('from_ms')) - 180_000) < 30_000, requested);
    assert.notEqual(await page.locator(id('covers')).innerText(), before);
    await page.getByRole('button', { name: 'Clear selection' }).click();
    await page.getByRole('button', { name: 'Clear selection' }).waitFor({ state: 'detached' });
  }));

test('without a probe Profiles shows the error from the gateway, and recovers automatically', () =>
  on('noprobe', 'profiles', { hasOwnGateway: true }, async (page, api) => {
    await page.locator(id('no-probe')).getByText('Cannot connect to the probe at /run/bulkhead/probe.sock.').waitFor();
    await page.locator(id('no-probe')).getByText('no such file; start the probe').waitFor();
    await feedShop(api.gateway);
    api.become('well');
    await ready(page);
  }));

test('markup and control characters in frame names are not interpreted and do not break the layout', () =>
  on('hostile', 'profiles', { width: 360, height: 780 }, async (page) => {
    await ready(page);
    assert.equal(await page.locator('main img').count(), 0);
    const names = await page.locator(`${id('function-row')} button`).allInnerTexts();
    assert.ok(names.includes(MARKUP), 'markup must be shown literally');
    assert.ok(
      names.every((n) => !/[\u202a-\u202e\u2066-\u2069\0\n]/.test(n)),
      'control characters must be replaced',
    );
    const wide = await page.evaluate(
      () => document.querySelector('main').scrollWidth - document.querySelector('main').clientWidth,
    );
    assert.ok(wide <= 0, `${wide} px too wide`);
    await page.locator(id('flamegraph')).click({ position: { x: 60, y: 30 } });
    await page.getByRole('navigation', { name: 'Zoomed to' }).getByText(MARKUP).waitFor();
    assert.equal(await page.locator('main img').count(), 0);
  }));

/** Returns a profile with 50,000 nodes, which is the maximum for a response. */
function huge() {
  const names = ['', ...Array.from({ length: 9_000 }, (_, i) => `module_${i % 97}::function_${i}`)];
  const nodes = [[0, 0, 0, 0, 0, 0]];
  for (let i = 1; i < 50_000; i++) {
    const parent = i < 40 ? 0 : Math.floor(i / (2 + 3 * noise(i)));
    nodes.push([
      parent,
      1 + Math.floor(noise(i * 3) * 9_000),
      0,
      noise(i) > 0.9 ? 1 : noise(i) < 0.01 ? 3 : 0,
      1 + Math.floor(noise(i * 7) * 20),
      0,
    ]);
  }
  for (let i = nodes.length - 1; i > 0; i--) {
    nodes[i][5] += nodes[i][4];
    nodes[nodes[i][0]][5] += nodes[i][5];
  }
  return { samples: nodes[0][5], names, files: [''], nodes, ends: { complete: nodes[0][5] }, trunk: [], cut: 1_234 };
}

test('only the visible frames of fifty thousand are drawn', () =>
  on(shopWith({ profile: (profile) => Object.assign(profile, huge()) }), 'profiles', {}, async (page) => {
    await ready(page);
    const boxes = await drawn(page);
    assert.ok(boxes > 500 && boxes < 10_000, `${boxes} boxes`);
    await page
      .locator(id('covers'))
      .getByText(/1.?234 small frames omitted/)
      .waitFor();
  }));

test('the default charts show CPU by mode, memory, disk, network and pressure, with their units', () =>
  on('well', 'metrics', {}, async (page) => {
    const chart = (title) =>
      page.locator('.mini', { has: page.getByRole('heading', { name: title, exact: true }) }).first();
    await chart('CPU').locator('.legend').getByText('user').waitFor();
    assert.equal(await chart('CPU').locator('.legend').getByText('idle').count(), 0, 'idle time must not be drawn');
    await chart('Memory').locator('.legend').getByText('available').waitFor();
    assert.match(
      plain(await chart('Memory').locator('.v').innerText()),
      /^[3-6]\.\d\d GiB$/,
      'the value must be the available memory, not the total of over 7 GiB',
    );
    assert.match(plain(await chart('Network in').locator('.v').innerText()), /KiB\/s$/);
    for (const title of ['Pressure', 'Disk reads', 'Load']) await chart(title).waitFor();
    assert.match(
      await chart('CPU').locator('canvas').getAttribute('aria-label'),
      /^CPU, cores in use, by mode\. Now user 0\.\d+, system 0\.\d+$/,
    );
  }));

test('counters are queried as rates, gauges as raw values, and buckets as quantiles', () =>
  on('well', 'metrics?q=bulkhead', {}, async (page, api) => {
    const commit = page.locator('.mini', { hasText: 'bulkhead_wal_commit_seconds_bucket' });
    await commit.locator('.legend').getByText('p99').waitFor();
    assert.match(plain(await commit.locator('.t').innerText()), /p50\s+1\.00 ms$/);
    const accepted = page.locator('.mini', { hasText: 'bulkhead_accepted_records_total' });
    await accepted.locator('.legend').getByText('traces').waitFor();
    assert.match(plain(await accepted.locator('.t').innerText()), /total\s+[23]\d\.\d k\/s$/);
    const requested = (name) => api.requests.find((r) => r.includes('query_range') && r.includes(name));
    assert.match(requested('bulkhead_accepted_records_total'), /rate=1/);
    assert.match(requested('bulkhead_waiting_bytes'), /rate=0/);
    assert.match(requested('bulkhead_wal_commit_seconds_bucket'), /by=job&quantiles=0.5%2C0.99/);
  }));

test('charts share one time axis and one crosshair', () =>
  on('well', 'metrics', {}, async (page) => {
    await page.locator('.mini .legend .dim').first().waitFor();
    const charts = page.locator('.mini canvas');
    const image = (i) => charts.nth(i).evaluate((c) => c.toDataURL());
    await until('drawn', async () => (await charts.nth(2).evaluate((c) => c.width)) > 0);
    const values = () => page.locator('.mini .v').allInnerTexts();
    const before = await values();
    const box = await charts.nth(0).boundingBox();
    const other = await image(2);
    await page.mouse.move(box.x + box.width * 0.4, box.y + 40);
    await until('the crosshair appears in another chart too', async () => (await image(2)) !== other);
    await until(
      'the values follow the crosshair',
      async () => JSON.stringify(await values()) !== JSON.stringify(before),
    );
  }));

test('the detail view of a metric is split by one label and filtered by another', () =>
  on('well', 'metrics', {}, async (page, api) => {
    await page
      .locator('.pins')
      .getByRole('button', { name: /^node_cpu_seconds_total/ })
      .click();
    const full = page.locator(id('metric-detail'));
    await full.locator('tbody tr').first().waitFor();
    assert.equal(await full.locator('tbody tr').count(), 8);
    await full.getByRole('combobox', { name: 'Split by' }).selectOption('mode');
    await until('one line per mode', async () => (await full.locator('tbody tr').count()) === 4);
    await full.getByRole('combobox', { name: 'cpu' }).selectOption({ label: '1' });
    await until('a filtered request', () =>
      api.requests.some((r) => decodeURIComponent(r.replaceAll('+', ' ')).includes('node_cpu_seconds_total{cpu="1"}')),
    );
    assert.match(page.url(), /name=node_cpu_seconds_total/);
    await full.getByRole('button', { name: 'All metrics' }).click();
    await page.getByRole('heading', { name: 'This host' }).waitFor();
  }));

test('a search is sent to the gateway, and can be cleared if nothing matches', () =>
  on('well', 'metrics', {}, async (page, api) => {
    await page.locator('.mini').first().waitFor();
    await page.keyboard.press('f');
    await page.keyboard.type('zzz');
    await page.getByText('No metric name or help text matches.').waitFor();
    assert.ok(api.requests.some((r) => r.startsWith('/api/v1/series?q=zzz')));
    await page.getByRole('button', { name: 'Clear filter' }).click();
    await page.getByRole('heading', { name: 'This host' }).waitFor();
  }));

test('hostile label values are escaped in the query and displayed as text', () =>
  on('hostile', 'metrics?q=evil', {}, async (page, api) => {
    await page.locator('.mini h3 button').click();
    const full = page.locator(id('metric-detail'));
    await full.locator('tbody tr').first().waitFor();
    assert.equal(await page.locator('main img').count(), 0);
    await full.getByRole('combobox', { name: 'path' }).selectOption('quote " and \\ back');
    await until('one series', async () => (await full.locator('tbody tr').count()) === 1);
    assert.ok(
      api.requests.some((r) =>
        new URLSearchParams(r.split('?')[1]).get('query')?.endsWith('{path="quote \\" and \\\\ back"}'),
      ),
    );
  }));

test('the Probe page shows rates, losses, unwind results, resource usage and privileges', () =>
  on('well', 'probe', {}, async (page) => {
    assert.equal(
      await page
        .locator(id('cpu'))
        .count()
        .then(() => page.locator(id('cpu')).first().waitFor())
        .then(() => page.locator(id('cpu')).count()),
      4,
    );
    assert.match(plain(await page.locator(id('cpu')).first().innerText()), /^cpu 0\n\d\d \/s of 97/);
    assert.equal(await page.locator(id('end-row')).first().getAttribute('data-name'), 'complete');
    assert.match(plain(await page.locator(id('end-row')).first().innerText()), /95\.\d %/);
    await page.locator(`${id('privileges')} summary`).click();
    const effective = page.locator(`${id('caps')}[data-name=effective]`);
    assert.match(await effective.innerText(), /0000000000080000\s+SYS_PTRACE/);
    assert.match(await page.locator(`${id('caps')}[data-name=permitted]`).innerText(), /DAC_READ_SEARCH, SYS_PTRACE/);
    await page.getByText('mode 2, filter').waitFor();
    assert.equal(await page.locator(`${id('proof')} .st[data-state=ok]`).count(), 3);
    await page
      .locator(`${id('feature')}[data-name=kernel_names]`)
      .getByText('kernel.kptr_restrict is 2')
      .waitFor();
    await page.getByText('0.83 % of one core'.replace(' %', '\u2009%')).waitFor();
    assert.equal(await page.locator('td.bad').count(), 0);
  }));

test('lost samples, a failed privilege check and a stopped sandbox are reported', () =>
  on('hostile', 'probe', {}, async (page) => {
    await page.locator('td.bad').getByText('41').waitFor();
    await page.locator(id('privileges')).getByText('2 of 3 checks passed').click();
    await page.locator(id('proof')).getByText('allowed, but should be denied').waitFor();
    await page.getByText('not running; new programs get no unwind tables').waitFor();
    await page.getByText('unknown; requires the sysctl').waitFor();
    assert.equal(await page.locator('main img').count(), 0);
  }));

test('instructions are shown for an unconfigured or disconnected probe until it connects', () =>
  on('first', 'probe', {}, async (page, api) => {
    await page.locator(id('no-probe')).getByText('probe: { socket: /run/bulkhead/probe.sock }').waitFor();
    api.become('noprobe');
    await page.locator(id('no-probe')).getByText('probe doctor').waitFor();
    api.become('well');
    await page.locator(id('cpu')).first().waitFor();
  }));

/** Adds the sources that depend on the machine. */
function addSources({ sources }) {
  for (const [name, title, signal] of [
    ['journal', 'Journal', 'logs'],
    ['probe', 'Probe', 'logs'],
    ['probe', 'Probe', 'profiles'],
    ['host', 'This host', 'metrics'],
    ['own', 'This gateway', 'metrics'],
  ])
    sources.push({ name, title, signal, accepted: 0, refused: 0, bytes: 0 });
}

test('the overview lists every source, and lines from pods, files and the journal show their origin', () =>
  on(shopWith({ status: addSources }), 'overview', { hasOwnGateway: true }, async (page, { gateway }) => {
    for (const [title, via] of [
      ['Journal', 'journalctl'],
      ['This host', 'kernel counters'],
      ['This gateway', 'internal metrics'],
      ['Probe', 'log files'],
      ['Probe', 'stacks'],
    ]) {
      await page.locator('.src', { hasText: title }).filter({ hasText: via }).waitFor();
    }
    const origins = [{ filename: '/var/log/syslog' }, { unit: 'ssh.service' }, { pod: 'cart-0', stream: 'stderr' }];
    const streams = origins.map((stream) => ({ stream, values: [[nanos(Date.now()), 'started']] }));
    await page.request.post((await gateway.get('status')).addresses.loki, {
      data: { streams },
      failOnStatusCode: true,
    });
    await delivered(gateway);
    await page.goto(page.url().replace('#/overview', '#/logs'));
    const rows = page.locator(id('log-line'));
    await rows.first().waitFor();
    const wanted = new Set(['filename', 'unit', 'stream']);
    for (let i = 0; i < origins.length; i++) {
      await rows.nth(-1 - i).click();
      const text = await page.locator(id('log-details')).innerText();
      for (const label of wanted) if (text.includes(`${label}\n`)) wanted.delete(label);
      await rows.nth(-1 - i).click();
    }
    assert.deepEqual([...wanted], []);
  }));

test('the shortest time range is the default only for a gateway that has just started', async () => {
  for (const [age_ms, range] of [
    [20_000, '5 m'],
    [900_000, '15 m'],
  ]) {
    await on('well', 'overview', { prepare: (api) => (api.age_ms = age_ms) }, async (page) => {
      await page.locator(id('ledger-row')).first().waitFor();
      assert.equal(await page.getByRole('button', { name: range, exact: true }).getAttribute('aria-pressed'), 'true');
    });
  }
});
