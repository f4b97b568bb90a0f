// Tests the Cluster page against the mock: six members, a network partition, and a standalone gateway.
import assert from 'node:assert/strict';
import test from 'node:test';
import { id, on } from './stage.mjs';

test('each member has a row, and all are compared', () =>
  on('well', 'cluster', {}, async (page, mock) => {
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
    const requested = () => mock.requests.filter((path) => path.startsWith('/api/v1/cluster/compare')).length;
    assert.equal(requested(), 1, 'the comparison must be requested once automatically');
    const again = page.waitForResponse((response) => response.url().includes('cluster/compare'));
    await page.getByRole('button', { name: 'Query all members' }).click();
    await again;
    assert.equal(requested(), 2);
  }));

test('an unreachable member keeps its row, and members that disagree are listed with the difference', () =>
  on('down', 'cluster', {}, async (page) => {
    await page.locator(id('gone-row')).nth(2).waitFor();
    assert.equal(await page.locator(id('peer-row')).count(), 3);
    assert.match(await page.locator(`${id('gone-row')}[data-name=n4]`).innerText(), /unreachable since/);
    await page
      .locator(`${id('disagrees')}[data-name=n2]`)
      .getByText('also sees n4; sees n3 as viewer instead of participant')
      .waitFor();
    await page
      .locator(`${id('disagrees')}[data-name=n3]`)
      .getByText('did not respond in time')
      .waitFor();
  }));

test('a standalone gateway shows how to form a cluster, and markup in names is not parsed', async () => {
  await on('first', 'cluster', {}, (page) => page.locator(id('no-cluster')).getByText('join:').waitFor());
  await on('hostile', 'cluster', {}, async (page) => {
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
  }));
