// Checks that the web UI leads from the failing service in incident.mjs to the cause, and that a view can be saved.
import assert from 'node:assert/strict';
import { readFile, writeFile } from 'node:fs/promises';
import { after, before, test } from 'node:test';
import { axe } from './accessibility.mjs';
import { findChromium, openPage, signIn, startBrowser, waitForText } from './browser.mjs';
import { FAILED, LARGE, line, skip, startIncident, until } from './incident.mjs';

let incident, browser;
before(async () => {
  if (skip) return;
  incident = await startIncident();
  browser = await startBrowser(await findChromium());
  await signIn(browser.context, incident.url);
});
after(() => Promise.all([browser?.close(), incident?.stop()]));

async function visit(hash, run, options) {
  const { page, errors } = await openPage(browser.context, options);
  await page.goto(hash.startsWith('file:') ? hash : `${new URL(incident.url).origin}/${hash}`);
  await run(
    page,
    (name) => page.getByRole('button', { name }).click(),
    (text) => waitForText(page, text),
  ).finally(() => page.close());
  assert.deepEqual(
    errors.filter((text) => !text.includes('422')),
    [],
  );
}

async function download(page, name) {
  const [file] = await Promise.all([page.waitForEvent('download'), page.getByRole('button', { name }).click()]);
  const path = `${incident.directory}/${file.suggestedFilename()}`;
  await file.saveAs(path);
  return path;
}

test('the keyboard leads from the start page to the error line, its trace, and back', { skip }, () =>
  visit('', async (page, _, see) => {
    await page.locator('.list tbody tr:first-child a[href*="level=error"]').press('Enter');
    await page.getByTestId('log-line').press('Enter');
    await page.getByRole('link', { name: 'Open trace' }).press('Enter');
    await see('Stacks at this time');
    assert.match(await page.getByTestId('time-by-service').innerText(), /payment 800.*web 300/s);
    await page.goBack();
    await page.getByTestId('log-details').getByText('at charge').first().waitFor();
  }),
);

test('every span of 10,000 can be reached, with few of them in the document', { skip }, () =>
  visit(`#/traces?id=${FAILED}`, async (page, press, see) => {
    const chosen = (name) => page.locator('.wf[aria-pressed=true]', { hasText: name }).waitFor();
    await press('Critical path');
    assert.equal(await page.locator('button.wf').count(), 2);
    await page.getByText('Slowest', { exact: true }).click();
    await chosen('row 8999');
    await press('Next error');
    await chosen('row 4499');
    await page.locator('.spans').press('End');
    await chosen('row 9998');
    assert.ok((await page.locator('.wf').count()) < 100);
    assert.ok((await page.getByTestId('span-details').boundingBox()).y < 800);
    await page.locator('#span-search').fill('row 7777');
    await see(/^1 span$/);
    assert.match(page.url(), new RegExp(`id=${LARGE}.*order=slow`));
  }),
);

test('a pattern leads to its lines, which can be saved', { skip }, () =>
  visit('#/logs?view=patterns', async (page) => {
    await page.getByRole('link', { name: 'cache miss' }).click();
    await page.getByRole('button', { name: 'Remove pattern cache miss' }).waitFor();
    const saved = await readFile(await download(page, 'Save text'), 'utf8');
    assert.deepEqual([saved.match(/web: cache miss/g).length, saved.match(/web: /g).length], [2500, 2500]);
  }),
);

test('the lines around a match are those of its own stream, and Back returns to the matches', { skip }, async () => {
  await visit('#/logs?q="cache miss key=5000"', async (page, press) => {
    await page.getByTestId('log-line').click();
    await page.getByRole('link', { name: 'Lines around this one' }).click();
    await page.locator('.lg[aria-current]', { hasText: 'key=5000' }).waitFor();
    const numbers = async () => (await page.locator('.lg .ms').allInnerTexts()).map((text) => +/\d+/.exec(text));
    assert.deepEqual(
      await numbers(),
      Array.from({ length: 41 }, (_, i) => 4980 + i),
    );
    await press('Earlier lines');
    await page.getByText('cache miss key=4900').waitFor();
    await page.goBack();
    await page.getByTestId('log-details').waitFor();
    assert.deepEqual(await numbers(), [5000]);
  });
});

test('an empty list names the time that is not stored', { skip }, () =>
  visit('#/logs?q=refund&range=3600', (page, _, see) => see(/The time before \d\d:\d\d was not searched/)),
);

test('the traces of a service are ordered by its own span, and a minus excludes a whole trace', { skip }, async () => {
  await visit('#/traces?service=payment&order=slow', async (page) => {
    assert.match(await page.getByTestId('trace-row').first().innerText(), /800\sms/);
  });
  await visit('#/traces?q=-audit', async (page) => {
    await page.getByTestId('trace-row').first().waitFor();
    assert.equal(await page.locator(`[data-id="${FAILED}"]`).count(), 0);
  });
});

test('a metric keeps the service as its filter', { skip }, () =>
  visit('#/metrics?service=payment', async (page) => {
    await page.locator('.pins').getByRole('button', { name: /^up/ }).click();
    await page.locator('[data-testid=metric-detail] tbody tr').first().waitFor();
    assert.deepEqual(await page.locator('[data-testid=metric-detail] tbody td:nth-child(2)').allInnerTexts(), ['1']);
  }),
);

test('a target that is down has a badge, and a problem that leads to it', { skip }, () =>
  visit('#/overview', async (page) => {
    const problem = page.locator('[data-testid=problem][data-kind=target_down]');
    // A target is listed after it has been down for 15 s.
    await until('the target is listed', () => problem.count());
    assert.match(await problem.innerText(), /\bdb\b.*500/);
    await page.getByRole('link', { name: /Targets 1 down/ }).waitFor();
    await problem.getByRole('link', { name: 'Targets' }).click();
    assert.match(await page.getByTestId('target-row').innerText(), /broken.*500/s);
  }),
);

test('a late batch is inserted by timestamp', { skip }, async () => {
  await incident.logs({ late: [line(20_001, 'first'), line(20_003, 'third')] });
  await visit('#/logs?service=late', async (page, _, see) => {
    await see('third');
    // The tail may open after the list is drawn.
    while (!(await page.getByText('second').count()))
      await incident.logs({ late: [line(20_002, 'second')] }).then(() => page.waitForTimeout(500));
    assert.deepEqual([...new Set(await page.locator('.lg .ms').allInnerTexts())], ['first', 'second', 'third']);
  });
});

test('a saved view opens without a request, and contains no other data', { skip }, async () => {
  await incident.logs({ markup: [line(20_000, '</script><!-- <b>')] });
  for (const [hash, text] of [
    [`#/traces?id=${FAILED}`, 'Stacks at this time'],
    ['#/logs?service=markup', '</script><!-- <b>'],
    ['#/services', 'payment'],
  ]) {
    let file;
    await visit(hash, (page, _, see) => see(text).then(async () => (file = await download(page, 'Save this view'))));
    assert.doesNotMatch(await readFile(file, 'utf8'), /served cart/);
    await visit(`file://${file}`, async (page, _, see) => {
      await see(text);
      assert.deepEqual(await page.evaluate(() => globalThis.violations), []);
    });
  }
});

test('the palette finds services, metrics and traces', { skip }, () =>
  visit('#/metrics?service=payment', async (page, _, see) => {
    await see('queue_length');
    await page.keyboard.press('Control+k');
    for (const [text, group] of [
      ['paym', 'Service'],
      ['queue_len', 'Metric'],
      ['broken', 'Target'],
      [FAILED, 'Trace'],
    ]) {
      await page.locator('#palette input').fill(text);
      await page.getByRole('option', { name: new RegExp(`^${group}.*${text}`) }).waitFor();
    }
  }),
);

test('a target shows when it went down, its raw response and its relabelling steps', { skip }, async () => {
  await visit('#/targets?job=static/db', (page, _, see) => see(/down since 20/).then(() => see(/pool exhausted/)));
  await visit('#/targets?job=static/payment', async (page, press, see) => {
    await press('Fetch raw response');
    await see('queue_length 3');
    await press('Relabelling steps');
    await see('team: (none) -> money');
  });
});

test(
  'a preview cannot read the environment of the process, and a pending value is shown next to the active one',
  { skip },
  () =>
    visit('#/config', async (page, press, see) => {
      const next = { ...incident.config, local_view: { max: '100MiB' } };
      await page.getByText('Preview a change').click();
      for (const [text, expected] of [
        [JSON.stringify(next), 'on restart'],
        ['node:\n  name: ${SECRET}', /SECRET.* not set/],
      ]) {
        await page.getByLabel('New configuration').fill(text);
        await press('Show changes');
        await see(expected);
      }
      await writeFile(incident.file, JSON.stringify(next));
      await page.getByRole('row', { name: /local_view.max 256MiB 100MiB/ }).waitFor();
    }),
);

for (const options of [
  { width: 1440, theme: 'dark' },
  { width: 360, theme: 'light' },
]) {
  test(`pages pass axe-core and do not scroll sideways at ${options.width} px`, { skip }, async () => {
    for (const [hash, ready] of [
      ['services', '.list'],
      ['usage', '.list'],
      ['logs?view=patterns', '.list'],
      [`traces?id=${LARGE}`, 'button.wf'],
      ['metrics?service=payment&name=up', '.metric tbody tr'],
      ['cluster', '.copyable'],
    ]) {
      await visit(
        `#/${hash}`,
        async (page) => {
          await page.locator(ready).first().waitFor();
          assert.deepEqual({ hash, findings: await axe(page) }, { hash, findings: [] });
          assert.ok(await page.evaluate(() => document.querySelector('main').scrollWidth <= innerWidth), hash);
        },
        options,
      );
    }
  });
}

test('a saved trace is an OTLP request with the same spans', { skip }, () =>
  visit(`#/traces?id=${FAILED}`, async (page) => {
    const copy = 'ef'.repeat(16);
    await incident.send(
      'traces',
      JSON.parse((await readFile(await download(page, 'Save OTLP'), 'utf8')).replaceAll(FAILED, copy)),
    );
    assert.deepEqual(await incident.run('traces', copy), await incident.run('traces', FAILED));
  }),
);
