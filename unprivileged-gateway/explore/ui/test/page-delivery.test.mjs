// Tests the Overview page while a destination needs an operator.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { id, on, problemOf } from './stage.mjs';

const LOKI = `${id('destination')}[data-name="loki/logs"]`;

test('a destination that refuses all requests is shown with the status, URL and response until it recovers', () =>
  on('misconfigured', 'overview', {}, async (page, api) => {
    await page.locator(`${LOKI} .st.wait`).waitFor();
    assert.equal(await page.locator(id('state')).innerText(), 'Destination refuses');
    const response = /HTTP 400 from http:\/\/127.0.0.1:3100\/loki\/api\/v1\/push: .* sent to <b>HTTPS<\/b> port/;
    assert.match(await problemOf(page, 'destination_refuses').innerText(), response);
    assert.match(await page.locator(LOKI).innerText(), response);
    api.become('well');
    await page.locator(id('state')).getByText('All delivered').waitFor();
  }));

test('a destination that has stopped reports the full quarantine and is not shown as catching up', () =>
  on('stopped', 'overview', {}, async (page) => {
    await page.locator(id('quarantined')).first().waitFor();
    assert.equal(await page.locator(id('state')).innerText(), '2 problems');
    assert.match(await problemOf(page, 'quarantine_full').innerText(), /^loki\/logs: it has stopped, because the/);
    assert.match(await problemOf(page, 'records_quarantined').innerText(), /41 records waiting$/);
    assert.match(
      await page.locator(LOKI).innerText(),
      /quarantine is full; rejected records from .*\n.* backlog, oldest/,
    );
  }));
