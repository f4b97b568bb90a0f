// Tests the pages against the search of a real gateway. It has no local view, so every result comes from its WALs.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { findChromium, openPage, signIn, startBrowser, waitForText } from './browser.mjs';
import { FAILED, LARGE, line, skip, startIncident } from './incident.mjs';

let incident, browser;
before(async () => {
  if (skip) return;
  incident = await startIncident({ hasView: false });
  browser = await startBrowser(await findChromium());
  await signIn(browser.context, incident.url);
});
after(() => Promise.all([browser?.close(), incident?.stop()]));

async function visit(route, run) {
  const { page, errors } = await openPage(browser.context);
  await page.goto(`${new URL(incident.url).origin}/#/${route}`);
  await run(page, (text) => waitForText(page, text)).finally(() => page.close());
  assert.deepEqual(errors, []);
}

const texts = (page) => page.locator('.lg .ms').allInnerTexts();
const follow = (page, name) => page.getByRole('link', { name, exact: true }).click();

test('a line from hours ago has its neighbours, also among lines of the same time', { skip }, async () => {
  const numbers = Array.from({ length: 700 }, (_, i) => `step ${i}`);
  await incident.logs({ batch: numbers.map((text) => line(-3 * 3_600_000, text)) });
  await visit('logs?range=21600&q="step 350"', async (page, see) => {
    await page.getByTestId('log-line').click();
    await follow(page, 'Lines around this one');
    await see('step 330');
    assert.deepEqual(await texts(page), numbers.slice(330, 371));
  });
});

test('a pattern selects exactly the lines that were counted', { skip }, async () => {
  const odd = ['a "b" /c/ (Größe) 7\n\tat x=1', 'a "b" /c/ (Größe) x88\n\tat x=2', 'a "b" /c/ (Größe) y\n\tat x=1'];
  const others = ['a "b" /c/ (Größe) 7 more', odd[0].toUpperCase()];
  await incident.logs({ odd: [...odd, ...others].map((text, i) => line(i, text)) });
  await visit('logs?service=odd&view=patterns', async (page, see) => {
    await page
      .getByRole('row', { name: / odd info 3 / })
      .getByRole('link')
      .click();
    await see('Found 3 lines.');
    assert.deepEqual(await page.locator('.lg .ms').allTextContents(), odd);
  });
});

test('lines of any format are split by a field, and a value leads to its lines', { skip }, async () => {
  const lines = ['{"msg":"paid","plan":"gold"}', 'msg=refunded plan=gold', 'msg=paid plan=golden'];
  await incident.logs({ till: lines.map((text, i) => line(i, text)) });
  await visit('logs?service=till&view=split', async (page, see) => {
    await page.locator('#split-by').fill('plan');
    await page.getByRole('row', { name: /^gold 2 / }).waitFor();
    await follow(page, 'gold');
    await see('Found 2 lines.');
    await page.getByTestId('log-line').nth(1).waitFor();
    assert.deepEqual(await texts(page), ['paid plan=gold', 'refunded plan=gold']);
  });
});

test('a search is shown as it was understood, and can be taken literally', { skip }, async () => {
  await incident.logs({ worker: [line(0, 'retry OR abort'), line(1, 'abort')] });
  await visit('logs?service=worker&q=retry OR abort', async (page, see) => {
    await see('Found 2 lines.');
    assert.match(await page.getByTestId('terms').innerText(), /retry.* or .*abort/i);
    await page.getByText('Search for the text as it is').click();
    await see('Found 1 line.');
    await follow(page, 'Traces');
    await page.waitForURL(/traces\?.*service=worker/);
    assert.equal(await page.locator('#trace-filter').inputValue(), '"retry OR abort"');
  });
});

test('new lines are followed, and none is shown twice', { skip }, async () => {
  const age_ms = Date.now() - Number(line(0).timeUnixNano.slice(0, -6));
  await incident.logs({ tail: [line(age_ms, 'first')] });
  await visit('logs?service=tail', async (page, see) => {
    await see('Found 1 line.');
    await incident.logs({ tail: [line(age_ms + 1, 'second')] });
    await see('Found 2 lines.');
    await page.getByTestId('log-line').nth(1).waitFor();
    assert.deepEqual(await texts(page), ['first', 'second']);
  });
});

test('a trace has all its spans, and leads to its lines and to those of its pod', { skip }, async () => {
  await visit(`traces?id=${LARGE}&show=error`, (_, see) => see(/10.000 spans/));
  await visit('traces?service=payment', async (page, see) => {
    await page.locator('code', { hasText: FAILED }).waitFor();
    for (const name of ['Logs of this trace', 'Pod logs at this time']) {
      await follow(page, name);
      await see('Found 1 line.');
      await see('checkout of customer 47 failed');
      await page.goBack();
    }
  });
});
