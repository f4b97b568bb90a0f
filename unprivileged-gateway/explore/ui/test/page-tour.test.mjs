// Opens every page in a browser. This is the browser's part of `make test-slow`.
import assert from 'node:assert/strict';
import test from 'node:test';
import { axe } from './accessibility.mjs';
import { on } from './stage.mjs';

const PAGES = ['overview', 'profiles', 'logs', 'traces', 'metrics', 'targets', 'cluster', 'probe', 'config'];
const READY = {
  overview: '[data-testid=ledger-row]',
  logs: '[data-testid=log-line]',
  traces: '[data-testid=waterfall]',
  config: '[data-testid=config]',
  metrics: '.mini .legend .dim',
  probe: '[data-testid=cpu]',
  profiles: '[data-testid=function-row]',
  targets: '[data-testid=target-details]',
  cluster: '[data-testid=peer-row]',
};

// The short run makes one pass.
const isShort = process.env.BULKHEAD_SHORT === '1';

for (const theme of isShort ? ['dark'] : ['dark', 'light']) {
  for (const width of isShort ? [1440] : [360, 1440]) {
    test(`every page passes axe-core, logs no errors and fits the window, ${theme}, ${width} px`, async () => {
      for (const name of PAGES) {
        await on('well', name, { theme, width }, async (page) => {
          await page.locator(READY[name]).first().waitFor();
          assert.equal(await page.evaluate(() => document.documentElement.dataset.theme), theme);
          assert.deepEqual(await axe(page), [], name);
          const wide = await page.evaluate(() =>
            Math.max(
              document.documentElement.scrollWidth - innerWidth,
              document.querySelector('main').scrollWidth - document.querySelector('main').clientWidth,
            ),
          );
          assert.ok(wide <= 0, `${name} is ${wide} px wider than the window`);
          assert.equal(
            await page.evaluate(() => document.getAnimations().length),
            0,
            'an animation runs despite reduced motion',
          );
          for (const canvas of await page.locator('canvas').all())
            assert.ok(
              (await canvas.getAttribute('aria-label')) || (await canvas.getAttribute('aria-hidden')) === 'true',
              `${name}: a canvas has no text alternative`,
            );
        });
      }
    });
  }
}
