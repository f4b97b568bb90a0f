// What every test of a page against the mock needs: one browser a file, and a mock and a page a scenario.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { Mock } from '../mock/server.mjs';
import { findChromium, openPage, startBrowser } from './browser.mjs';

export let browser;
before(async () => (browser = await startBrowser(await findChromium())));
after(() => browser?.close());

/** Opens a route on a mock of its own; whatever happens, both are closed, and the page had no error of its own. */
export async function on(scenario, route, options, run) {
  const mock = await new Mock({ scenario, auto: options.auto ?? false }).listen();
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
  const end = Date.now() + 10_000;
  while (!(await condition())) {
    if (Date.now() > end) throw new Error(`never: ${what}`);
    await new Promise((go) => setTimeout(go, 20));
  }
}

export const id = (name) => `[data-testid=${name}]`;
/** Thin spaces are between the digits of large numbers. */
export const plain = (text) => text.replaceAll('\u2009', ' ');
