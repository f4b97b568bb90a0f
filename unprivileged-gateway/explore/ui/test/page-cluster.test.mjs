// Tests the Cluster page: six members, a network partition, and a standalone gateway.
import assert from 'node:assert/strict';
import test from 'node:test';
import { axe } from './accessibility.mjs';
import { comparison, fleetOf, node, shopWith, sixMembers } from './scenarios.mjs';
import { MARKUP } from './shop.mjs';
import { id, on, plain } from './stage.mjs';

/** Three members are cut off. n2 still sees one of them, and n3 does not respond. */
const PARTITION = shopWith({
  cluster(cluster) {
    sixMembers(cluster);
    for (const { name } of cluster.peers.splice(3))
      cluster.events.unshift({ at_ms: Date.now() - 42_000, member: name, what: 'lost' });
  },
  'cluster/compare': (all) =>
    all.push(
      comparison('n2', { adds: ['n4'], differs: [['n3', 'viewer', 'participant']] }),
      comparison('n3', { answered: false }),
    ),
});
const HOSTILE = shopWith({
  cluster(cluster) {
    sixMembers(cluster);
    for (const peer of cluster.peers.slice(1)) peer.name = MARKUP;
    cluster.peers[1].state = 'viewer';
  },
});

test('each member has a row, and all are compared', () =>
  on('well', 'cluster', {}, async (page, api) => {
    const rows = page.locator(id('peer-row'));
    await rows.first().waitFor();
    assert.deepEqual(await rows.evaluateAll((all) => all.map((row) => row.dataset.name)), [
      'n1',
      'n2',
      'n3',
      'n4',
      'n5',
      'n6',
    ]);
    await page.getByText(/6 members in c1, sharing 10.000 targets/).waitFor();
    await page.locator(id('agreed')).getByText('All 5 other members report the same members').waitFor();
    const requested = () => api.requests.filter((path) => path.startsWith('/api/v1/cluster/compare')).length;
    assert.equal(requested(), 1, 'the comparison must be requested once automatically');
    const again = page.waitForResponse((response) => response.url().includes('cluster/compare'));
    await page.getByRole('button', { name: 'Query all members' }).click();
    await again;
    assert.equal(requested(), 2);
  }));

test('an unreachable member keeps its row, and members that disagree are listed with the difference', () =>
  on(PARTITION, 'cluster', {}, async (page) => {
    await page.locator(id('gone-row')).nth(2).waitFor();
    assert.equal(await page.locator(id('peer-row')).count(), 3);
    assert.match(await page.locator(`${id('gone-row')}[data-name=n4]`).innerText(), /unreachable since/);
    await page
      .locator(`${id('disagrees')}[data-name=n2]`)
      .getByText('also sees n4; sees n3 as viewer instead of up')
      .waitFor();
    await page
      .locator(`${id('disagrees')}[data-name=n3]`)
      .getByText('did not respond in time')
      .waitFor();
  }));

test('a standalone gateway shows how to form a cluster, and markup in names is not parsed', async () => {
  await on('first', 'cluster', {}, (page) => page.locator(id('no-cluster')).getByText('join:').waitFor());
  await on(HOSTILE, 'cluster', {}, async (page) => {
    await page.locator(id('peer-row')).nth(1).waitFor();
    assert.equal(await page.locator('main img').count(), 0);
  });
});

test('each reporting node has a row with version, lag, losses and its last error as text', () =>
  on('well', 'cluster', {}, async (page) => {
    const rows = page.locator(id('node-row'));
    await rows.nth(2).waitFor();
    const [failing, silent] = await rows.allTextContents();
    assert.match(failing, /pool-2.*failing0\.1\.04.*MiB4.*KiB.*502 <h1>Bad Gateway/);
    assert.match(silent, /silent for 50/);
    assert.equal(await page.getByRole('columnheader', { name: 'Edge' }).count(), 0);
  }));

test('200 edges fit the page, each with its verified name, last contact, lag, version and clock', () => {
  const markup = `<img src=x>\u202e${'W'.repeat(240)}`;
  const nodes = [
    node('till', 'failing', { edge: 'north', clock_offset_ms: 7_200_000, last_error: 'its clock is 120 min ahead' }),
    node('till', 'silent', { edge: 'south', clock_offset_ms: -4_000, report_age_ms: 259_200_000, lag_ms: 90_000 }),
    node(markup, 'ok', { edge: markup, version: markup, last_error: markup }),
    node('pool-1', 'ok'),
    ...Array.from({ length: 197 }, (_, n) => node(`box-${n}`, 'ok', { edge: `box-${n}`, clock_offset_ms: -150 })),
  ];
  const prepare = (api) => (api.edits.fleet = fleetOf(nodes));

  return on('well', 'cluster', { prepare }, async (page) => {
    const [section, rows] = [page.locator(id('fleet')), page.locator(id('node-row'))];
    await rows.nth(200).waitFor();
    const cells = async (row) =>
      (await row.locator('th, td').allTextContents()).slice(0, 7).map((text) => plain(text).trim());
    const shown = await Promise.all([section.locator('thead'), ...[0, 1, 3, 4].map((n) => rows.nth(n))].map(cells));
    assert.deepEqual(shown, [
      ['Edge', 'Node', 'State', 'Version', 'Last contact', 'Clock', 'Lag'],
      ['north', 'till', 'failing', '0.1.0', '2.00 s ago', '2 h 00 m ahead', 'none'],
      ['south', 'till', 'silent', '0.1.0', '3 d ago', '4.00 s behind', '1 m 30 s'],
      ['–', 'pool-1', 'ok', '0.1.0', '2.00 s ago', '–', 'none'],
      ['box-0', 'box-0', 'ok', '0.1.0', '2.00 s ago', 'in step', 'none'],
    ]);
    await section.getByText('201 reporting to this gateway: 1 failing, 1 silent').waitFor();

    assert.equal((await cells(rows.nth(2)))[0], markup.replace('\u202e', '\ufffd'));
    assert.equal(await section.locator('img').count(), 0);
    const lastError = await section.getByRole('columnheader', { name: 'Last error' }).boundingBox();
    assert.ok(lastError.x < page.viewportSize().width - 100, 'long texts must not push a column out of the window');
    assert.deepEqual(await axe(page), []);
  });
});
