// Tests the Targets page with ten thousand targets.
import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import test from 'node:test';
import { startGateway, times, until } from './incident.mjs';
import { MARKUP } from './shop.mjs';
import { id, on, plain } from './stage.mjs';

/** Returns a scenario whose jobs have targets with these labels. Only the job `node` is scraped often. */
function withTargets(jobs, edits) {
  async function sections(address, _, directory) {
    const files = {};
    for (const [name, all] of Object.entries(jobs)) {
      const file = `${directory}/${name}.json`;
      await writeFile(file, JSON.stringify(all.map((labels) => ({ targets: [address], labels }))));
      const relabel = [{ source_labels: ['__meta_kubernetes_pod_phase'], regex: 'Succeeded', action: 'drop' }];
      files[name] = {
        paths: [file],
        relabel,
        ...(name === 'node' ? { interval: '2s', timeout: '2s' } : { interval: '1h' }),
      };
    }
    return { scrape: { files } };
  }
  const feed = (gateway) =>
    until('all targets are found, and those of node are scraped', async () => {
      const found = (await gateway.get('targets?limit=1')).data.jobs;
      const isReady = ({ id, up, down, unknown }) => (id.endsWith('node') ? up + down && !unknown : up + unknown);
      return found.filter(isReady).length === Object.keys(jobs).length;
    });
  return { start: () => startGateway({ sections }), feed, edits };
}

/** Monitors need the API of Kubernetes. */
function addMonitors({ data: { jobs } }) {
  const empty = { ...jobs[0], up: 0, down: 0, unknown: 0, dropped: 0 };
  const emptyReason = 'the service shop/cart matches but has no port named `9100`; it has `metrics`';
  jobs.push(
    { ...empty, id: 'serviceMonitor/shop/cart/0', emptyReason, notice: '`scrapeClass` is ignored' },
    { ...empty, id: 'serviceMonitor/shop/broken/1', problem: 'the Secret shop/token has no key "password"' },
  );
}

const MANY = withTargets(
  {
    api: [
      ...times(9_990, (i) => ({ __metrics_path__: `/${i}/metrics`, pod: `api-${i}` })),
      { __meta_kubernetes_pod_phase: 'Succeeded' },
    ],
    node: times(10, (i) => ({ __metrics_path__: i < 3 ? '/broken' : `/node/${i}`, pod: `node-${i}` })),
  },
  { targets: addMonitors },
);
const BLACKBOX = withTargets({ api: times(12, (i) => ({ __param_target: `site-${i}`, instance: `site-${i}` })) });
const HOSTILE = withTargets(
  { node: [{ __metrics_path__: '/broken', __meta_kubernetes_pod_name: MARKUP, pod: MARKUP }] },
  { targets: ({ data }) => data.activeTargets.forEach((target) => (target.lastError = MARKUP)) },
);

const targetAt = async ({ gateway }, at) => (await gateway.get(`targets?offset=${at}&limit=1`)).data.activeTargets[0];
const pathAt = async (api, at) => new URL((await targetAt(api, at)).scrapeUrl).pathname;

test('ten thousand targets use few DOM elements, and each can be reached', () =>
  on(MANY, 'targets', {}, async (page, api) => {
    const rows = page.locator(id('target-row'));
    await rows.first().waitFor();
    assert.ok((await rows.count()) < 80);
    await page.getByText(/10.000 scraped by this node, 3 down, 1 dropped by rules/).waitFor();
    await page.locator('.targets').evaluate((el) => (el.scrollTop = el.scrollHeight));
    await page
      .locator(`${id('target-row')}[data-at="9999"]`)
      .getByText(await pathAt(api, 9_999))
      .waitFor();
    assert.ok((await rows.count()) < 80);
  }));

test('a click on a target shows its details', () =>
  on(MANY, 'targets', {}, async (page, api) => {
    await page.locator(id('target-row')).first().waitFor();
    await page.locator(`${id('target-row')}[data-at="9"]`).click();
    await page
      .locator(id('target-details'))
      .getByText(await pathAt(api, 9))
      .first()
      .waitFor();
  }));

test('targets whose URLs are equal once masked are distinguished by their instance', () =>
  on(BLACKBOX, 'targets', {}, async (page, api) => {
    await page.locator(`${id('target-row')}[data-at="9"]`).click();
    await page
      .locator(id('target-details'))
      .getByText(`${(await targetAt(api, 9)).labels.instance} via http://127.0.0.1`)
      .waitFor();
    assert.equal(await page.locator(`${id('target-row')}[aria-selected=true]`).count(), 1);
  }));

test('the error of a target is shown in its row and details, and can be searched for', () =>
  on(MANY, 'targets', {}, async (page) => {
    await page.getByRole('button', { name: 'Down', exact: true }).click();
    await page.locator('[data-health=up]').first().waitFor({ state: 'detached' });
    await page.getByLabel('Address, label, error').fill('internal node-2');
    await until('one target matches', async () => (await page.locator(id('target-row')).count()) === 1);
    await page
      .locator(`${id('target-row')}[data-at="0"]`)
      .getByText('500 Internal Server Error')
      .waitFor();
    await page.locator(id('target-row')).first().click();
    assert.match(await page.locator(id('target-error')).innerText(), /500 Internal Server Error/);
    assert.match(page.url(), /show=down/);
  }));

test('an invalid monitor shows its error, and a dropped target is shown with its labels', () =>
  on(MANY, 'targets', {}, async (page) => {
    const broken = page.locator(id('scrape-job')).first();
    assert.match(
      plain(await broken.innerText()),
      /serviceMonitor\/shop\/broken\/1[^]*the Secret shop\/token has no key "password"/,
    );
    await page.getByRole('button', { name: 'Dropped', exact: true }).click();
    await page.locator(id('dropped-target')).first().click();
    await page.getByText('__meta_kubernetes_pod_phase').waitFor();
  }));

test('the arrow keys move through the list beyond the visible rows', () =>
  on(MANY, 'targets', {}, async (page) => {
    await page.locator(id('target-row')).first().waitFor();
    await page.locator(`${id('target-row')}[data-at="1"]`).click();
    await page.locator('.targets').focus();
    for (let i = 0; i < 60; i++) await page.keyboard.press('ArrowDown');
    await page.locator(`${id('target-row')}[data-at="61"][aria-selected=true]`).waitFor();
  }));

test('an example is shown if there are no targets, and markup in labels is not parsed', async () => {
  await on('first', 'targets', {}, (page) => page.locator(id('no-targets')).getByText('scrape: { static').waitFor());
  await on(HOSTILE, 'targets', {}, async (page) => {
    await page.locator(id('target-details')).waitFor();
    assert.equal(await page.locator('.targets img, .detail img').count(), 0);
  });
});

test('a job without targets shows its reason and its notice when it is selected', () =>
  on(MANY, 'targets', {}, async (page) => {
    await page.locator(id('scrape-job')).filter({ hasText: 'no targets' }).click();
    await page
      .locator(id('job-notes'))
      .getByText('No targets: the service shop/cart matches but has no port')
      .waitFor();
    await page.locator(id('job-notes')).getByText('Notice: `scrapeClass` is ignored').waitFor();
  }));
