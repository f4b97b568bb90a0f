// Tests the Targets page against the mock, which has ten thousand targets, three thousand of them down.
import assert from 'node:assert/strict';
import test from 'node:test';
import { id, on, plain } from './stage.mjs';

test('ten thousand targets use few DOM elements, and each can be reached', () =>
  on('well', 'targets', {}, async (page) => {
    const rows = page.locator(id('target-row'));
    await rows.first().waitFor();
    assert.ok((await rows.count()) < 80);
    await page.getByText(/10.000 scraped by this node, 3.000 down, 1 dropped by rules/).waitFor();
    await page.locator('.targets').evaluate((el) => (el.scrollTop = el.scrollHeight));
    await page
      .locator(`${id('target-row')}[data-at="9999"]`)
      .getByText('10.0.39.15:9100')
      .waitFor();
    assert.ok((await rows.count()) < 80);
  }));

test('a click on a target shows its details', () =>
  on('well', 'targets', {}, async (page) => {
    await page.locator(id('target-row')).first().waitFor();
    await page.locator(`${id('target-row')}[data-at="9"]`).click();
    await page.locator(id('target-details')).getByText('10.0.0.9:9100').first().waitFor();
  }));

test('targets whose URLs are equal once masked are distinguished by their instance', () =>
  on('misconfigured', 'targets', {}, async (page) => {
    await page.locator(`${id('target-row')}[data-at="9"]`).click();
    await page.locator(id('target-details')).getByText('10.0.0.9:9100 via http://blackbox').waitFor();
    assert.equal(await page.locator(`${id('target-row')}[aria-selected=true]`).count(), 1);
  }));

test('the error of a target is shown in its row and details, and can be searched for', () =>
  on('well', 'targets', {}, async (page) => {
    await page.getByRole('button', { name: 'Down', exact: true }).click();
    await page.locator('[data-health=up]').first().waitFor({ state: 'detached' });
    await page.getByLabel('Address, label, error').fill('refused node');
    await page
      .locator(`${id('target-row')}[data-at="0"]`)
      .getByText('Connection refused')
      .waitFor();
    await page.locator(id('target-row')).first().click();
    assert.match(await page.locator(id('target-error')).innerText(), /Connection refused/);
    assert.match(page.url(), /show=down/);
  }));

test('an invalid monitor shows its error, and a dropped target is shown with its labels', () =>
  on('well', 'targets', {}, async (page) => {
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
  on('well', 'targets', {}, async (page) => {
    await page.locator(id('target-row')).first().waitFor();
    await page.locator(`${id('target-row')}[data-at="1"]`).click();
    await page.locator('.targets').focus();
    for (let i = 0; i < 60; i++) await page.keyboard.press('ArrowDown');
    await page.locator(`${id('target-row')}[data-at="61"][aria-selected=true]`).waitFor();
  }));

test('an example is shown if there are no targets, and markup in labels is not parsed', async () => {
  await on('first', 'targets', {}, (page) => page.locator(id('no-targets')).getByText('scrape: { static').waitFor());
  await on('hostile', 'targets', {}, async (page) => {
    await page.locator(id('target-details')).waitFor();
    assert.equal(await page.locator('.targets img, .detail img').count(), 0);
  });
});

test('a job without targets shows its reason and its notice when it is selected', () =>
  on('well', 'targets', {}, async (page) => {
    await page.locator(id('scrape-job')).filter({ hasText: 'no targets' }).click();
    await page
      .locator(id('job-notes'))
      .getByText('No targets: the service shop/cart matches but has no port')
      .waitFor();
    await page.locator(id('job-notes')).getByText('Notice: `scrapeClass` is ignored').waitFor();
  }));
