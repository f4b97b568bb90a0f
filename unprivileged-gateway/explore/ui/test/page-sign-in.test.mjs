// Tests the page for signing in, which the real gateway in BULKHEAD_BIN_DIR serves.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { findChromium, openPage, startBrowser, waitForText } from './browser.mjs';
import { skip, startGateway } from './incident.mjs';

const chromium = skip ? null : await findChromium();
const reason = skip || (chromium ? false : 'Chromium is not installed');
if (reason) console.log(`SKIP signing in: ${reason}`);

test('a deep link survives a wrong token, and opens from another site once signed in', { skip: reason }, async (t) => {
  const [gateway, browser] = [await startGateway(), await startBrowser(chromium)];
  t.after(() => Promise.all([browser.close(), gateway.stop()]));
  const { page } = await openPage(browser.context);
  const { origin, searchParams } = new URL(gateway.url);
  const link = `${origin}/#/services`;
  const signIn = async (token) => {
    await page.getByLabel('Token').fill(token);
    await page.getByRole('button', { name: 'Sign in' }).click();
  };
  const waitForServices = () => page.waitForFunction(() => document.title.includes('Services'));

  await page.goto(link);
  await signIn(`${searchParams.get('token')}%`);
  await waitForText(page, 'That token is not valid');
  await page.waitForLoadState();
  assert.equal(page.url(), link);

  await signIn(searchParams.get('token'));
  await waitForServices();

  await page.route('http://other.example/', (route) =>
    route.fulfill({ contentType: 'text/html', body: `<a href="${link}">alert</a>` }),
  );
  await page.goto('http://other.example/');
  await page.getByText('alert').click();
  await waitForServices();
});
