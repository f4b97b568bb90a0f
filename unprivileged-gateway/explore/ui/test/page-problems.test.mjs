// Tests the list of problems in the header and on Overview, and the files on the Probe page.
import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import test from 'node:test';
import { axe } from './accessibility.mjs';
import { times } from './incident.mjs';
import { shopWith } from './scenarios.mjs';
import { MARKUP, startShop } from './shop.mjs';
import { id, on, plain, problemOf, until } from './stage.mjs';
import { problem } from './troubles.mjs';

/** A real fault stays on the list for minutes, so a test that causes one needs its own gateway. */
const onOwnGateway = (options, run) => on({ start: startShop }, 'overview', { ...options, hasOwnGateway: true }, run);

const header = (page, word) => page.locator(id('state')).getByText(word, { exact: true }).waitFor();
const textOf = async (locator) => plain(await locator.innerText());

/** Sends an empty request to the gateway's OTLP listener, and returns the status of the response. */
async function post(gateway, path, headers) {
  const { otlp_http } = (await gateway.get('status')).addresses;
  const request = { method: 'POST', headers: { 'content-type': 'application/json', ...headers }, body: '{}' };
  return (await fetch(otlp_http + path, request)).status;
}

/** Runs in the page. Returns the texts that extend beyond the window or beyond any element around them. */
function textsOutOfBounds(root) {
  const found = [];
  const walker = document.createTreeWalker(root, NodeFilter.SHOW_TEXT);
  while (walker.nextNode()) {
    const range = document.createRange();
    range.selectNode(walker.currentNode);
    const text = range.getBoundingClientRect();
    let isInside = text.left >= 0 && text.right <= innerWidth;
    for (let el = walker.currentNode.parentElement; el.tagName !== 'MAIN'; el = el.parentElement) {
      const box = el.getBoundingClientRect();
      isInside &&= text.right <= box.right + 1 && text.bottom <= box.bottom + 1;
    }
    if (text.width && !isInside) found.push(walker.currentNode.data.slice(0, 60));
  }
  return found;
}

const excessWidth = (page) =>
  page
    .locator('main')
    .evaluate((main) =>
      Math.max(main.scrollWidth - main.clientWidth, document.documentElement.scrollWidth - innerWidth),
    );

test('an empty list is shown as "All delivered" and "No problems"', () =>
  on('well', 'overview', {}, async (page, { gateway }) => {
    assert.deepEqual((await gateway.get('problems')).problems, []);
    await header(page, 'All delivered');
    assert.equal(await textOf(page.locator(id('problems'))), 'No problems');
    assert.equal(await page.locator(`${id('problems')} .st`).getAttribute('data-state'), 'ok');
    assert.equal(await page.title(), 'Overview · Bulkhead');
  }));

test('a refused sender appears in the header and as one line, and its user agent and path stay text', () =>
  onOwnGateway({}, async (page, { gateway }) => {
    await header(page, 'All delivered');
    const lines = problemOf(page, 'sender_refused');

    const headers = { origin: 'http://127.0.0.1', 'user-agent': MARKUP };
    for (let i = 0; i < 3; i++) assert.equal(await post(gateway, '/v1/logs', headers), 403);
    await header(page, 'Sender refused');
    await lines.getByText('3 requests refused').waitFor();
    assert.equal(await page.locator(id('problem')).count(), 1);
    assert.equal(await lines.getAttribute('data-state'), 'wait');
    assert.equal(await textOf(lines.locator('b')), `127.0.0.1 (${MARKUP}, to /v1/logs)`);
    assert.match(await textOf(lines), /refuses it with 403: .* Allow the sender, or stop it\./);
    assert.equal(await page.title(), '(Sender refused) Overview · Bulkhead');

    // A path cannot have markup unless it is percent-encoded, so the web UI must not decode it.
    const path = `/${encodeURIComponent(MARKUP)}`;
    assert.equal(await post(gateway, path, { 'user-agent': 'shipper' }), 404);
    await header(page, '2 problems');
    const unknown = lines.filter({ hasText: 'refuses it with 404' });
    assert.equal(await textOf(unknown.locator('b')), `127.0.0.1 (shipper, to ${path})`);
    assert.equal(await page.locator('img').count(), 0);

    await page.getByRole('link', { name: 'Logs', exact: true }).click();
    await page.getByRole('link', { name: 'Overview 2 problems' }).waitFor();
    await header(page, '2 problems');
  }));

test('a rejected configuration is listed with its error until it is corrected', () =>
  onOwnGateway({}, async (page, { gateway }) => {
    const reload = (config) => writeFile(gateway.file, JSON.stringify(config)).then(() => gateway.run('reload'));
    await reload({ ...gateway.config, ulr: 1 });
    await header(page, 'New configuration rejected');
    assert.match(
      await textOf(problemOf(page, 'reload_rejected')),
      /gateway\.yaml: it was rejected, .*unknown key `ulr`/,
    );

    await reload(gateway.config);
    await header(page, 'All delivered');
    assert.equal(await page.locator(id('problem')).count(), 0);
  }));

/** Its texts are as long as the gateway allows, and have hardly a place for a line break. */
const LONGEST = problem('destination_down', 'Destination down', 'it is down: '.padEnd(1_190, 'x') + ' the cause', {
  subject: 's'.repeat(400),
  remedy: 'r'.repeat(1_200),
  node: 'n'.repeat(253),
});

for (const [width, height] of [
  [1366, 768],
  [360, 780],
]) {
  const scenario = shopWith({ status: ({ problems }) => (problems.problems = [LONGEST]) });
  test(`a long error is shown whole, ${width} px`, () =>
    on(scenario, 'overview', { width, height }, async (page) => {
      const line = page.locator(id('problem'));
      assert.equal(await textOf(line.locator('p')), `${LONGEST.subject}: ${LONGEST.text}. ${LONGEST.remedy}`);
      assert.deepEqual(await line.evaluate(textsOutOfBounds), []);
      assert.equal(await excessWidth(page), 0);
    }));
}

test('"and N more" unfolds the other senders, which stay unfolded through updates', () =>
  onOwnGateway({}, async (page, { gateway }) => {
    const refuse = (n) => post(gateway, '/unknown', { 'user-agent': `${MARKUP} ${n}` });
    const senders = (count) => times(count, (i) => `127.0.0.1 (${MARKUP} ${count - i}, to /unknown)`);
    const line = problemOf(page, 'sender_refused').filter({ hasText: '404' });
    const more = (count) => line.getByRole('button', { name: `and ${count} more` });
    const examples = () => line.locator('li:visible').allInnerTexts();

    for (const n of [1, 2, 3]) await refuse(n);
    await more(2).waitFor();
    assert.deepEqual(await examples(), []);
    await more(2).press('Enter');
    assert.deepEqual(await examples(), senders(2));

    await refuse(4);
    await more(3).waitFor();
    assert.deepEqual(await examples(), senders(3));
    assert.equal(await textOf(page.locator(':focus')), 'and 3 more');

    await post(gateway, '/v1/logs', { origin: 'http://127.0.0.1' });
    await until('the list has another line', async () => (await page.locator(id('problem')).count()) === 2);
    assert.deepEqual(await examples(), senders(3));
    assert.equal(await more(3).getAttribute('aria-expanded'), 'true');
    assert.equal(await textOf(page.locator(':focus')), 'and 3 more');
    assert.deepEqual(await axe(page), []);

    await more(3).click();
    assert.deepEqual(await examples(), []);
  }));

/** The gateway has these counts only in Kubernetes. */
function addCoverage({ problems }) {
  problems.coverage = [
    { of: 'containers', total: 43, collected: 41, excluded: 2, text: 'logs of 41 of 43 containers (2 excluded)' },
    { of: 'monitors', total: 12, collected: 12, excluded: 0, text: 'targets of 12 of 12 monitors' },
  ];
}

test('the coverage is shown, also at the width of a phone', () =>
  on(shopWith({ status: addCoverage }), 'overview', { width: 360 }, async (page) => {
    const coverage = page.locator(id('coverage'));
    await coverage.waitFor();
    assert.equal(await textOf(coverage), 'logs of 41 of 43 containers (2 excluded), targets of 12 of 12 monitors');
    assert.deepEqual(await coverage.evaluate(textsOutOfBounds), []);
  }));

test('the Probe page begins with the files and their unread bytes, and the privileges are folded', () =>
  on('well', 'probe', { width: 1366, height: 768 }, async (page, api) => {
    const files = page.locator(id('files'));
    await files.getByText(/^app: 2 open, 3.00\sMiB unread$/).waitFor();
    assert.equal(await page.locator('main section').first().getAttribute('data-testid'), 'files');
    assert.deepEqual(
      (await files.locator('tr').allInnerTexts()).map((row) => plain(row).split('\t')),
      [
        ['File', 'Set', 'Size', 'Unread'],
        ['/var/log/app/orders.log', 'app', '8.00 MiB', '3.00 MiB'],
        ['/var/log/app/audit.log', 'app', '4.00 KiB', '0 B'],
      ],
    );

    const privileges = page.locator(id('privileges'));
    assert.equal(await textOf(privileges), 'Privileges SYS_PTRACE; 3 of 3 checks passed');
    await privileges.locator('summary').press('Enter');
    api.become('hostile');
    await privileges.getByText('2 of 3 checks passed').waitFor();
    assert.ok(await page.locator(id('caps')).first().isVisible(), 'an update has folded the privileges');
    assert.deepEqual(await axe(page), []);
  }));

test('skipped files are shown with their reason and remedy, and their paths stay text and fit a phone', () =>
  on('hostile', 'probe', { width: 360 }, async (page) => {
    const skipped = page.locator(id('skipped'));
    const lines = (await textOf(skipped)).split('\n');
    assert.equal(lines[0], `/var/log/${MARKUP}`);
    assert.equal(lines.at(-1), 'and 3 more: it is not read, because permission is denied; grant read permission.');
    assert.equal(await page.locator('main img').count(), 0);
    assert.deepEqual(await skipped.evaluate(textsOutOfBounds), []);
    assert.equal(await excessWidth(page), 0);
  }));
