// Follows the incidents of hotel.mjs through the timeline, the heat map and the list of fields of a real gateway.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { axe } from './accessibility.mjs';
import { openPage, signIn, waitForText } from './browser.mjs';
import { DEPLOY_S, ROLLBACK_S, startHotel } from './hotel.mjs';
import { skip } from './incident.mjs';
import { browser, id } from './stage.mjs';

let hotel;
before(async () => (hotel = !skip && (await startHotel())));
after(() => hotel && hotel.stop());

async function visit(route, run) {
  await signIn(browser.context, hotel.url);
  const { page, errors } = await openPage(browser.context);
  await page.goto(`${new URL(hotel.url).origin}/#/${route}`);
  await run(page, (text) => waitForText(page, text));
  await page.waitForFunction(() => !document.getAnimations().length);
  assert.deepEqual([...(await axe(page)), ...errors], []);
  await page.close();
}

test('the timeline leads from an incident that has ended to a bad trace beside a normal one', { skip }, () =>
  visit('services?range=900', async (page, see) => {
    const bar = page.getByRole('link', { name: /^web and booking fail, from .* to/ });
    const [{ width }, lane] = [await bar.boundingBox(), await bar.locator('..').boundingBox()];
    assert.equal(Math.round((900 * width) / lane.width / 10) * 10, DEPLOY_S - ROLLBACK_S);
    await page.getByRole('link', { name: /^deploy of 2\.1\.0 at/ }).waitFor();

    await bar.click();
    await see('7 × SELECT');
    const sides = await page.locator('.traces-pair .waterfall').allInnerTexts();
    assert.deepEqual(
      sides.map((text) => /7 × SELECT/.test(text)),
      [false, true],
    );
  }),
);

test('a selection in the heat map says what differs', { skip }, () =>
  visit('traces?range=900', async (page, see) => {
    const map = page.getByRole('img', { name: /in all, \d+ failed/ });
    const { x, y, width, height } = await map.boundingBox();
    await page.mouse.move(x + 0.7 * width, y + 2);
    await page.mouse.down();
    await page.mouse.move(x + width - 2, y + 0.6 * height * 0.7);
    await page.mouse.up();
    await see('to the database hotel with `SELECT ? FROM rooms` takes');
    assert.match(page.url(), /time=\d+-\d+&ms=[\d.]+-[\d.]+/);
  }),
);

test('a value narrows the search, the box completes it, and an unknown field is named', { skip }, () =>
  visit('traces?range=900&service=booking', async (page, see) => {
    const box = page.locator('#trace-filter');
    const fields = page.locator(id('fields'));
    const field = fields.locator('details', { has: page.getByText('hotel.id', { exact: true }) });
    if ((await field.getAttribute('open')) === null) await field.locator('summary').click();
    await field.getByRole('button', { name: 'alpenhof' }).click();
    assert.equal(await box.inputValue(), 'hotel.id=alpenhof');

    await box.fill('kind=server hotel.id=se');
    await fields.locator('option[value="kind=server hotel.id=seeblick"]').waitFor({ state: 'attached' });

    await box.fill('id=alpenhof');
    await see('No span in this time range has the field id.');
    await page.getByTestId('respelled').click();
    assert.equal(await box.inputValue(), 'hotel.id=alpenhof');
  }),
);
