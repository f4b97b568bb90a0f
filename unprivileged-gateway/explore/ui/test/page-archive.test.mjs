// Tests Logs and Traces with an archive as their source.
import assert from 'node:assert/strict';
import { mkdir, writeFile } from 'node:fs/promises';
import path from 'node:path';
import test from 'node:test';
import { axe } from './accessibility.mjs';
import { startGateway, times } from './incident.mjs';
import { logLine, sendSpans } from './otlp.mjs';
import { delivered } from './shop.mjs';
import { id, on, until } from './stage.mjs';

const HOUR_MS = 3_600_000;
const THEN_MS = Date.now() - 90 * 24 * HOUR_MS;
const TRACE = 'a1'.repeat(16);
const RANGE = `range=3600&end=${THEN_MS + HOUR_MS / 2}`;

async function sections(backend, _, directory) {
  await mkdir(path.join(directory, 'archive/logs'), { recursive: true });
  await writeFile(path.join(directory, 'archive/logs/<b>notes.txt'), 'no object');
  const year = { url: `file://${directory}/archive`, close_after: '1s' };
  return { scrape: undefined, send: { archive: { year }, loki: { logs: { url: `http://${backend}/up/push` } } } };
}

async function feed(gateway) {
  const lines = times(600, (i) => logLine(THEN_MS + i * 1000, `order ${i}`));
  await gateway.logs({ cart: [...lines, { ...logLine(THEN_MS + 500, 'card declined', 'error'), traceId: TRACE }] });
  await sendSpans(gateway, [{ trace: TRACE, service: 'cart', name: 'POST /pay', start: THEN_MS, ms: 900 }]);
  await delivered(gateway);
}

const ARCHIVED = { start: () => startGateway({ hasView: false, sections }), feed };
const texts = (page) => page.locator('.lg .ms').allInnerTexts();

test('an archive is searched when it is chosen, and leads from a line to its trace and back', () =>
  on(ARCHIVED, `logs?q=declined&${RANGE}`, {}, async (page, api) => {
    await page.locator(id('searched')).getByText('Stored on 1 node').waitFor();
    assert.ok(!api.requests.some((url) => url.includes('archive=')));

    await page.getByLabel('Source').selectOption('year');
    await page
      .locator(id('searched'))
      .getByText(/Searched the whole range. Read .* of the archive/)
      .waitFor();
    assert.deepEqual(await texts(page), ['card declined']);
    assert.match(await page.locator(id('skipped-objects')).innerText(), /logs\/<b>notes.txt/);
    assert.deepEqual(await axe(page), []);

    await page.getByText('card declined').click();
    await page.getByRole('link', { name: 'Open trace' }).click();
    await page.getByRole('heading', { name: 'POST /pay' }).first().waitFor();
    await page.getByRole('link', { name: 'Logs of this trace' }).click();
    await until('the line is shown', async () => (await texts(page)).join() === 'card declined');

    await page.getByLabel('Source').selectOption('');
    await page.locator(id('searched')).getByText('Stored on 1 node').waitFor();
  }));

test('the lines around a line come from the archive too', () =>
  on(ARCHIVED, `logs?archive=year&q="order 300"&${RANGE}`, {}, async (page) => {
    await page.locator('.lg .ms').getByText('order 300').click();
    await page.getByRole('link', { name: /around/ }).click();
    await until('the neighbours are shown', async () => (await texts(page)).length === 41);
    assert.equal((await texts(page))[0], 'order 280');
  }));

test('a search of an archive can be stopped and continued', () => {
  let go;
  const held = new Promise((resolve) => (go = resolve));
  const prepare = (_, page) => page.route('**/search/traces?*', (route) => held.then(() => route.fallback()));
  return on(ARCHIVED, `traces?archive=year&${RANGE}`, { prepare }, async (page) => {
    await page.getByRole('button', { name: 'Stop' }).click();
    go();
    await page.getByRole('button', { name: 'Search further' }).click();
    await page.locator(id('searched')).getByText('Found 1 trace.').waitFor();
  });
});
