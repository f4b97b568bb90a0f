// Tests the page for signing in, which the real gateway in BULKHEAD_BIN_DIR serves.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { findChromium, openPage, startBrowser, tokenOf, waitForText } from './browser.mjs';
import { skip, startGateway } from './incident.mjs';

const chromium = skip ? null : await findChromium();
const reason = skip || (chromium ? false : 'Chromium is not installed');
if (reason) console.log(`SKIP signing in: ${reason}`);

test('a deep link survives a wrong token, and opens from another site once signed in', { skip: reason }, async (t) => {
  const [gateway, browser] = [await startGateway(), await startBrowser(chromium)];
  t.after(() => Promise.all([browser.close(), gateway.stop()]));
  const { page } = await openPage(browser.context);
  const [{ origin }, token] = [new URL(gateway.url), tokenOf(gateway.url)];
  const link = `${origin}/#/services`;
  const signIn = async (text) => {
    await page.getByLabel('Token').fill(text);
    await page.getByRole('button', { name: 'Sign in' }).click();
  };
  const waitForServices = () => page.waitForFunction(() => document.title.includes('Services'));

  await page.goto(link);
  await signIn(`${token}%`);
  await waitForText(page, 'That token is not valid');
  await page.waitForLoadState();
  assert.equal(page.url(), link);

  await signIn(token);
  await waitForServices();

  await page.route('http://other.example/', (route) =>
    route.fulfill({ contentType: 'text/html', body: `<a href="${link}">alert</a>` }),
  );
  await page.goto('http://other.example/');
  await page.getByText('alert').click();
  await waitForServices();
});

test(
  'the printed link signs in without sending the token in a URL, and Sign out ends it',
  { skip: reason },
  async (t) => {
    const [gateway, browser] = [await startGateway(), await startBrowser(chromium)];
    t.after(() => Promise.all([browser.close(), gateway.stop()]));
    const { page } = await openPage(browser.context);
    const sent = [];
    page.on('request', (request) => sent.push(request.url().split('#')[0], request.headers().referer));

    await page.goto(gateway.url);
    await page.getByRole('button', { name: 'Sign out' }).waitFor();
    const cookies = await browser.context.cookies();
    assert.ok(!JSON.stringify([sent, page.url(), cookies]).includes(tokenOf(gateway.url)));

    await page.getByRole('button', { name: 'Sign out' }).click();
    await page.getByLabel('Token').waitFor();
    assert.deepEqual(await browser.context.cookies(), []);
    await browser.context.addCookies(cookies);
    assert.equal((await page.reload()).status(), 401);

    await page.goto(gateway.url);
    await page.getByRole('button', { name: 'Sign out' }).waitFor();

    await page.evaluate(() => fetch('sign-out', { method: 'POST' }));
    await page.getByLabel('Token').waitFor();
  },
);
