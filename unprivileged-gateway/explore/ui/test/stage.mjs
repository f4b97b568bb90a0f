// Shared setup for tests against the mock: one browser per file, and one mock and tab per scenario.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { Mock } from '../mock/server.mjs';
import { findChromium, openPage, startBrowser, WAIT_MAX_MS } from './browser.mjs';

export let browser;
before(async () => (browser = await startBrowser(await findChromium())));
after(() => browser?.close());

/** Opens a route against a new mock, runs the test, and checks that the browser reported no unexpected errors. */
export async function on(scenario, route, options, run) {
  const mock = await new Mock({ scenario, auto: options.auto ?? false }).listen();
  options.prepare?.(mock);
  const { page, errors } = await openPage(browser.context, options);
  try {
    await page.goto(`${mock.url}/#/${route}`);
    await run(page, mock);
    const allowed = options.expect ?? /^$/;
    assert.deepEqual(
      errors.filter((e) => !allowed.test(e)),
      [],
    );
    assert.deepEqual(await page.evaluate(() => globalThis.violations), []);
  } finally {
    await page.close();
    await mock.close();
  }
}

export async function until(what, condition) {
  const end = Date.now() + WAIT_MAX_MS;
  while (!(await condition())) {
    if (Date.now() > end) throw new Error(`timed out waiting for: ${what}`);
    await new Promise((go) => setTimeout(go, 20));
  }
}

export const id = (name) => `[data-testid=${name}]`;
/** Replaces the thin spaces in formatted numbers with ordinary ones. */
export const plain = (text) => text.replaceAll('\u2009', ' ');
