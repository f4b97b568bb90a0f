// The page of the cluster in a real browser against the mock: six members, a cut network, no cluster at all.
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
    await page.getByText(/6 members of c1, 10.000 targets shared out/).waitFor();
    await page.locator(id('agreed')).getByText('All 5 others see the same members').waitFor();
    const requested = () => mock.requests.filter((path) => path.startsWith('/api/v1/cluster/compare')).length;
    assert.equal(requested(), 1, 'once automatically');
    const again = page.waitForResponse((response) => response.url().includes('cluster/compare'));
    await page.getByRole('button', { name: 'Query every member' }).click();
    await again;
    assert.equal(requested(), 2);
  }));

test('who vanished keeps a row, and who sees it otherwise is named with the difference', () =>
  on('down', 'cluster', {}, async (page) => {
    await page.locator(id('gone-row')).nth(2).waitFor();
    assert.equal(await page.locator(id('peer-row')).count(), 3);
    assert.match(await page.locator(`${id('gone-row')}[data-name=n4]`).innerText(), /does not answer since/);
    await page
      .locator(`${id('disagrees')}[data-name=n2]`)
      .getByText('also sees n4; sees n3 as viewer, this one as participant')
      .waitFor();
    await page
      .locator(`${id('disagrees')}[data-name=n3]`)
      .getByText('did not answer in time')
      .waitFor();
  }));

test('a standalone gateway shows how to form a cluster, and foreign names stay text', async () => {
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
