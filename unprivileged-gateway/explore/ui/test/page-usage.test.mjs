// Checks that the Usage page leads from a destination to a cause, its effect and its rule.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { axe } from './accessibility.mjs';
import { findChromium, openPage, signIn, startBrowser } from './browser.mjs';
import { line, skip, startIncident } from './incident.mjs';

const MARKUP = '<img src=x onerror=alert()>';

let incident, browser;
before(async () => {
  if (skip) return;
  incident = await startIncident({ hasView: false, moreLogs: { forum: [line(0, MARKUP)] } });
  browser = await startBrowser(await findChromium());
  await signIn(browser.context, incident.url);
});
after(() => Promise.all([browser?.close(), incident?.stop()]));

async function visit(hash, run, options) {
  const { page, errors } = await openPage(browser.context, options);
  await page.goto(`${new URL(incident.url).origin}/#/${hash}`);
  await run(page).finally(() => page.close());
  assert.deepEqual(errors, []);
}

const press = (page, name) => page.getByRole('button', { name, exact: true }).click();
const LOGS = 'usage?destination=otlp/down&signal=logs';

test('a destination opens into a service, a pattern, and the rule that holds it back', { skip }, () =>
  visit('usage', async (page) => {
    await page
      .getByRole('row', { name: /^otlp\/down logs/ })
      .getByRole('link')
      .click();
    await page.getByRole('table', { name: 'Senders' }).getByRole('link', { name: 'web' }).click();
    await page.getByRole('navigation', { name: 'Selection' }).getByRole('link', { name: 'web' }).waitFor();
    assert.equal(await page.getByRole('link', { name: /checkout of customer/ }).count(), 0);
    await page.getByRole('link', { name: /cache miss/ }).click();
    await press(page, 'Keep on disk only');
    const effect = await page.getByRole('table', { name: 'Effect' }).innerText();
    assert.match(effect, /10.002 → 7.502/);
    assert.match(await page.getByRole('table', { name: 'Messages' }).innerText(), /cache miss.*web\s+2.500/);
    // With little CPU time, the preview reads only some of the spans, and says so.
    const warnings = page.getByTestId('rule-warning').filter({ hasNotText: 'Only a part of the records was read' });
    assert.deepEqual(await warnings.allInnerTexts(), []);
    const rule = page.getByRole('region', { name: 'Rule' });
    assert.match(await rule.innerText(), /down:\n\s+hold_back:/);
    await press(page, 'NixOS');
    assert.match(await rule.innerText(), /^services\.bulkhead\.gateway\.settings/);
    await page.goBack();
    await page
      .getByRole('link', { name: /served cart/ })
      .first()
      .waitFor();
  }),
);

test('a rule that hides the errors of a service is marked, and a line stays text', { skip }, () =>
  visit(LOGS, async (page) => {
    await page.getByRole('link', { name: MARKUP }).waitFor();
    await page.getByRole('link', { name: /checkout of customer/ }).click();
    await press(page, 'Drop');
    assert.match(await page.getByTestId('lost-errors').innerText(), /1 error would no longer reach.*customer 47/s);
    assert.match(
      await page.getByTestId('rule-warning').first().innerText(),
      /none of the error lines of shop\/payment/,
    );
  }),
);

test('the preview of a rule passes axe-core and fits a phone', { skip }, () =>
  visit(
    LOGS,
    async (page) => {
      await page.getByRole('link', { name: /cache miss/ }).click();
      await press(page, 'Sample');
      await page.getByTestId('effect').waitFor();
      assert.deepEqual(await axe(page), []);
      assert.ok(await page.evaluate(() => document.querySelector('main').scrollWidth <= innerWidth));
    },
    { width: 360, theme: 'dark' },
  ),
);
