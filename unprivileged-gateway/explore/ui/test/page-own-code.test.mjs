// Tests that the Profiles page leads to the application's own code, and that it says what a profile lacks.
import assert from 'node:assert/strict';
import test from 'node:test';
import { id, on, until } from './stage.mjs';

const FRAMEWORK_FRAMES = 40;
const CLOSED = { path: '/home/app', is_directory: true, container: '', fix: 'setfacl -m u:474:x /home/app' };

/** Changes the responses of one route further, and reloads. */
async function change(page, api, route, edit) {
  const earlier = api.edits[route];
  api.edits[route] = (json) => {
    earlier?.(json);
    Object.assign(json, edit(json));
  };
  await page.reload();
}

/** Returns a profile with one stack, in which the frames of a framework call `hot`. */
function deep(profile) {
  const numbers = Array.from({ length: FRAMEWORK_FRAMES }, (_, i) => i + 1);
  return {
    ...profile,
    samples: 9,
    names: ['', ...numbers.map((i) => `layer${i}`), 'hot'],
    files: ['', '/home/app/lib.so'],
    nodes: [
      [0, 0, 0, 0, 0, 9],
      ...numbers.map((i) => [i - 1, i, 1, 2, 0, 9]),
      [FRAMEWORK_FRAMES, FRAMEWORK_FRAMES + 1, 0, 2, 9, 9],
    ],
    trunk: numbers,
  };
}

test('the trunk is one frame until it is searched or clicked', () =>
  on('well', 'profiles?service=orders', {}, async (page, api) => {
    await change(page, api, 'profile', deep);
    const graph = page.locator(id('flamegraph'));
    const hasRows = (rows) => until(`${rows} rows`, async () => (await graph.getAttribute('data-drawn')) === `${rows}`);
    await hasRows(3);
    assert.equal(await page.locator(id('unit')).innerText(), 'CPU cores of orders');
    await graph.hover({ position: { x: 300, y: 30 } });
    await page.locator('.tip').getByText('40 frames from layer1').waitFor();
    await page.getByLabel('Search functions').fill('layer20');
    await hasRows(5);
    await page.getByLabel('Search functions').fill('');
    await hasRows(3);
    await graph.click({ position: { x: 300, y: 30 } });
    await until('the trunk is open', async () => Number(await graph.getAttribute('data-drawn')) > 10);
  }));

test('long type arguments do not hide the name of a method', () =>
  on('well', 'profiles?service=orders', {}, async (page, api) => {
    const withArguments = (name) => name && `<Server>::${name}::<${'net::Stream, '.repeat(9)}net::Body>`;
    await change(page, api, 'profile', (json) => ({ ...deep(json), names: deep(json).names.map(withArguments) }));
    await page.getByRole('button', { name: /^<Server>::hot::<Stream, .*…>$/ }).waitFor();
    await page.locator(id('flamegraph')).hover({ position: { x: 300, y: 30 } });
    await page.locator('.tip').getByText('40 frames from layer1<…>').waitFor();
  }));

test('a closed directory is named on Probe', () =>
  on('well', 'probe', {}, async (page, api) => {
    await change(page, api, 'probe', (probe) => ({ ...probe, status: { ...probe.status, closed_paths: [CLOSED] } }));
    const notice = await page.locator(id('closed-path')).innerText();
    assert.match(notice, /cannot enter \/home\/app, .* setfacl -m u:474:x \/home\/app$/);
  }));

test('a profile says what it lacks, and which sources it has', () =>
  on('well', 'profiles', {}, async (page, api) => {
    await change(page, api, 'profile', (profile) => ({
      ...deep(profile),
      period_ns: 1e9,
      sources: [{ source: 'probe', samples: 9 }],
      replaced_samples: 8,
      incomplete_samples: 6,
      incomplete: [
        { reason: 'deleted_file', samples: 3, cause: '<b>.so was deleted.', remedy: 'Restart it.' },
        { reason: 'no_symbols', samples: 2, cause: 'a has none.', remedy: 'Install them.' },
        { reason: 'no_symbols', samples: 2, cause: 'b has none.', remedy: 'Install them.' },
      ],
    }));
    const reasons = async () => (await page.locator(id('incomplete')).innerText()).replace(/\s+/g, ' ');
    assert.equal(await reasons(), '66.7 % of the samples lack callers or names');
    await page.setViewportSize({ width: 1366, height: 768 });
    const heights = await page.locator('.flame').evaluate((el) => [el.clientHeight, el.parentElement.clientHeight]);
    assert.ok(heights[0] > heights[1] / 2, `the graph and the page are ${heights} pixels high`);

    await page.locator(id('incomplete')).locator('summary').click();
    const groups = '44.4 % Install them. 22.2 % a has none. 22.2 % b has none. 33.3 % Restart it. 33.3 % <b>.so was';
    assert.ok((await reasons()).includes(groups), await reasons());
    assert.match(await page.locator(id('sources')).innerText(), /^9\S*\ss from the probe\. 8\S*\ss of other profiles/);
  }));
