// Tests every page in a browser. The tests wait for conditions instead of sleeping.
import assert from 'node:assert/strict';
import test from 'node:test';
import { axe } from './accessibility.mjs';
import { times } from './incident.mjs';
import { logLine, sendSpans } from './otlp.mjs';
import { quarantineOf } from './scenarios.mjs';
import { order, startEmpty } from './shop.mjs';
import { id, on, plain, problemOf, until } from './stage.mjs';
import { REJECTIONS } from './troubles.mjs';

const CSP =
  "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; " +
  "img-src 'self' data:; form-action 'none'; base-uri 'none'; frame-ancestors 'none'";

const tailing = (api) => until('the tail is open', () => api.isTailing);
const emitLines = ({ gateway }, count) => gateway.logs({ tail: times(count, (i) => logLine(Date.now(), `new ${i}`)) });
const number = (text) => Number(text.replace(/\u2009/g, ''));

for (const [scenario, route, wait] of [
  ['first', 'overview', id('first-run')],
  ['down', 'overview', id('problem')],
  ['full', 'overview', id('problem')],
  ['refused', 'overview', id('quarantined')],
  ['stuck', 'overview', `${id('set-aside')} button`],
  ['off', 'logs', id('log-line')],
  ['first', 'logs', '.empty'],
  ['first', 'traces', '.empty'],
  ['first', 'metrics', id('no-metrics')],
  ['first', 'profiles', id('no-probe')],
  ['noprobe', 'profiles', id('no-probe')],
  ['noprobe', 'probe', id('no-probe')],
  ['first', 'probe', id('no-probe')],
  ['off', 'metrics', id('view-off')],
  ['off', 'profiles', id('function-row')],
  ['hostile', 'profiles', id('function-row')],
  ['hostile', 'metrics', '.mini .legend .dim'],
  ['hostile', 'probe', id('cpu')],
  ['well', 'metrics?name=node_cpu_seconds_total', id('metric-detail')],
]) {
  test(`${route} in the scenario "${scenario}" passes axe-core in both themes`, async () => {
    for (const theme of ['dark', 'light']) {
      await on(scenario, route, { theme }, async (page) => {
        await page.locator(wait).first().waitFor();
        assert.deepEqual(await axe(page), []);
      });
    }
  });
}

test('dialogs, an expanded line and an empty search pass axe-core in both themes', async () => {
  for (const theme of ['dark', 'light']) {
    await on('well', 'logs', { theme }, async (page) => {
      await page.locator(id('log-line')).first().waitFor();
      await page.locator(id('log-line')).last().click();
      await page.locator(id('log-details')).waitFor();
      assert.deepEqual(await axe(page), [], 'an opened line');
      await page.keyboard.press('/');
      await page.locator('#palette[open]').waitFor();
      assert.deepEqual(await axe(page), [], 'the palette');
      await page.keyboard.type('nothing has this name');
      assert.deepEqual(await axe(page), [], 'an empty palette');
      await page.keyboard.press('Escape');
      await page.keyboard.press('?');
      await page.locator('#help[open]').waitFor();
      assert.deepEqual(await axe(page), [], 'the keyboard shortcuts');
    });
  }
});

test('the content security policy is sent and the browser enforces it', () =>
  on('well', 'overview', { expect: /Content Security Policy/ }, async (page) => {
    const response = await page.reload();
    assert.equal(response.headers()['content-security-policy'], CSP);
    await page.evaluate(() => {
      const script = document.createElement('script');
      script.textContent = 'globalThis.inlineRan = true';
      document.body.append(script);
    });
    await page.waitForFunction(() => globalThis.violations.some((v) => v.startsWith('script-src')));
    assert.equal(await page.evaluate(() => globalThis.inlineRan), undefined);
    assert.equal(await page.evaluate(() => globalThis.violations.splice(0).length), 1);
  }));

test('quarantined records show their reason, can be sent again, and remain until they are accepted', () =>
  on('refused', 'overview', {}, async (page, api) => {
    const rows = page.locator(id('quarantined'));
    await rows.first().waitFor();
    assert.equal(await rows.count(), 2);
    assert.match(await rows.last().innerText(), /entry too far behind, <b>text<\/b> stays text/);
    const box = page.locator(id('quarantine'));
    const replayLeaves = (left) => (response) => {
      const counts = { sent: 1, records: 1, refused: left.length, left: 0 };
      response.destinations = [{ destination: 'loki/logs', ...counts, why: left[0]?.text ?? null }];
      api.edits['wal/quarantine'] = quarantineOf(left);
      if (!left.length) api.become('well');
    };
    api.edits['wal/quarantine/replay'] = replayLeaves(REJECTIONS.slice(0, 1));
    await box.getByRole('button', { name: 'Send again' }).click();
    await box.getByText('1 item sent; 1 rejected again').waitFor();
    await until('the list is reloaded', async () => (await rows.count()) === 1);
    api.edits['wal/quarantine/replay'] = replayLeaves([]);
    await box.getByRole('button', { name: 'Send again' }).click();
    await until('the quarantine is empty', async () => (await rows.count()) === 0);
    assert.match(await box.innerText(), /loki\/logs 1 item sent$/m);
    assert.ok(await box.getByRole('button', { name: 'Send again' }).isDisabled());
  }));

test('a record on which a destination fails is reported, and is set aside after confirmation', () =>
  on('stuck', 'overview', {}, async (page, api) => {
    await page.route('**/api/v1/wal/set-aside/loki/logs*', (route) => {
      assert.equal(route.request().method(), 'POST');
      api.become('well');
      const set_aside = [{ signal: 'logs', records: 1, from: 'shop/cart', text: 'HTTP 500' }];
      return route.fulfill({ json: { destination: 'loki/logs', set_aside } });
    });
    assert.match(await problemOf(page, 'records_failing').innerText(), /from shop\/cart .* 1 record waiting$/s);
    const loki = page.locator(`${id('destination')}[data-name="loki/logs"]`);
    assert.match(await loki.innerText(), /retrying 1 record from shop\/cart while others are accepted: HTTP 500: /);
    await loki.getByRole('button', { name: 'Set aside\u2026' }).click();
    await loki.getByText('You can send them again later.').waitFor();
    assert.ok(!api.requests.some((r) => r.includes('set-aside')), 'the request was sent before the confirmation');
    await loki.getByRole('button', { name: 'Cancel' }).click();
    await loki.getByRole('button', { name: 'Set aside\u2026' }).click();
    await loki.getByRole('button', { name: 'Set aside', exact: true }).click();
    await page.locator(id('state')).getByText('All delivered').waitFor();
    assert.equal(await loki.getByRole('button').count(), 0);
  }));

test('delivery problems fit the width of a phone', async () => {
  for (const name of ['refused', 'stuck', 'dropped', 'misconfigured', 'stopped', 'tenant']) {
    await on(name, 'overview', { width: 360 }, async (page) => {
      await page.locator(id('problem')).first().waitFor();
      if (name === 'refused') await page.locator(id('quarantined')).first().waitFor();
      const wide = await page.evaluate(() =>
        [...document.querySelectorAll('main *')]
          .filter(
            (el) => !el.closest('.tw:not(:has(.quarantine))') && el.getBoundingClientRect().right > innerWidth + 1,
          )
          .map((el) => el.className),
      );
      assert.deepEqual(wide, [], name);
      for (const row of await page.locator(`${id('quarantined')} td`).all())
        assert.ok((await row.boundingBox()).width <= 336, 'a cell is wider than the window');
    });
  }
});

test('the ledger adds up exactly', () =>
  on('down', 'overview', {}, async (page) => {
    await page.locator(id('ledger-row')).first().waitFor();
    const rows = await page
      .locator(id('ledger-row'))
      .evaluateAll((all) => all.map((row) => [...row.cells].map((cell) => cell.textContent)));
    assert.equal(rows.length, 3);
    for (const [, , accepted, sent, waiting, quarantined, dropped, damaged, unwanted, verdict] of rows) {
      assert.equal(
        number(accepted),
        [sent, waiting, quarantined, dropped, damaged, unwanted].map(number).reduce((a, b) => a + b),
      );
      assert.equal(verdict, 'yes');
    }
  }));

test('a ledger that does not add up shows the difference', () =>
  on('gap', 'overview', {}, async (page) => {
    const row = page.locator(`${id('ledger-row')}[data-name="loki/logs"]`);
    await row.getByText('off by 7').waitFor();
    assert.match(await row.getByText('off by 7').getAttribute('class'), /bad/);
  }));

test('a destination that is down is marked with an amber diamond and a description until it recovers', () =>
  on('down', 'overview', {}, async (page, api) => {
    const loki = page.locator(`${id('destination')}[data-name="loki/logs"]`);
    await loki.locator('.st.wait').waitFor();
    assert.match(await loki.innerText(), /down for 9 min: 503 [^\n]*\n[^\n]* backlog, oldest .*, next retry in \d+ s/);
    const shape = await loki.locator('.st').evaluate((el) => getComputedStyle(el).transform);
    assert.notEqual(shape, 'none', 'the mark must be rotated into a diamond');
    assert.equal(await page.locator(id('state')).innerText(), 'Destination down');
    assert.equal(await problemOf(page, 'destination_down').getAttribute('data-state'), 'wait');
    assert.equal(await loki.locator('.top').innerText(), 'loki/logs');
    const tempo = page.locator(`${id('destination')}[data-name="otlp/tempo"] .st`);
    assert.equal(await tempo.getAttribute('data-state'), 'ok');
    api.become('well');
    await page.locator(id('state')).getByText('All delivered').waitFor();
    assert.equal(await loki.locator('.st').getAttribute('data-state'), 'ok');
    assert.equal(await page.locator(id('problem')).count(), 0);
  }));

test('a nearly full WAL is shown in red, with a note that senders keep the refused data', () =>
  on('full', 'overview', {}, async (page) => {
    assert.equal(await problemOf(page, 'wal_full').getAttribute('data-state'), 'risk');
    await page.locator('.pill.risk').getByText('2 problems').waitFor();
    const bar = page.locator(`${id('wal-bar')}[data-state=risk]`);
    assert.equal(await bar.getAttribute('aria-valuenow'), '93');
    const [whole, level] = [await bar.boundingBox(), await bar.locator('i').boundingBox()];
    assert.ok(Math.abs(level.height / whole.height - 0.93) < 0.02, `${level.height} of ${whole.height} px are filled`);
    assert.match(plain(await page.locator(id('gauge')).innerText()), /is 93 % full\. New records are refused\.$/);
    await page.locator('.lane').getByText('refused, kept by sender').first().waitFor();
    await page.locator(`${id('destination')}[data-name="loki/logs"] .st.risk`).waitFor();
  }));

/** A gateway that really has no configuration would collect the records of this machine at once. */
const UNCONFIGURED = {
  start: startEmpty,
  edits: {
    config: (config) => (config.files = []),
    status: (status) => (status.sources = status.sources.filter(({ signal }) => signal !== 'metrics')),
  },
};

test('the first run shows instructions, which the pipeline replaces after the first record', () =>
  on(UNCONFIGURED, 'overview', { hasOwnGateway: true }, async (page, api) => {
    const { otlp_http } = (await api.gateway.get('status')).addresses;
    const first = page.locator(id('first-run'));
    await first.getByText('Running without a configuration. No data leaves this machine.').waitFor();
    const lines = await first.locator('pre').first().innerText();
    assert.match(lines, new RegExp(`OTEL_EXPORTER_OTLP_ENDPOINT=${otlp_http}`));
    assert.match(lines, /OTEL_METRICS_EXPORTER=none/, 'the exporter of an unserved signal must be disabled');
    await first.getByText('gateway demo').waitFor();
    await first.getByRole('button', { name: 'curl' }).click();
    assert.match(await first.locator('pre').first().innerText(), new RegExp(`^curl ${otlp_http}/v1/logs`));
    await emitLines(api, 1);
    await page.locator(id('gauge')).waitFor();
    assert.equal(await page.locator(id('destination')).count(), 1);
  }));

test('data is dimmed while the gateway is unreachable, and the web UI reconnects', () =>
  on('well', 'overview', { expect: /ERR_|Failed to load/ }, async (page) => {
    await page.locator(id('ledger-row')).first().waitFor();
    const refuse = (route) => route.abort('connectionrefused');
    await page.route('**/*', refuse);
    await page.evaluate(() => globalThis.eventSource.dispatchEvent(new Event('error')));
    await page.locator(id('gone')).getByText('The gateway is not responding.').waitFor();
    assert.equal(await page.locator(id('ledger-row')).count(), 3);
    assert.equal(
      await page
        .locator('main > *')
        .last()
        .evaluate((el) => getComputedStyle(el).opacity),
      '0.5',
    );
    assert.deepEqual(
      await axe(page).then((all) => all.filter((v) => !v.startsWith('color-contrast'))),
      [],
      'only low contrast is allowed, because the content is dimmed',
    );
    await page.unroute('**/*', refuse);
    await page.locator(id('gone')).waitFor({ state: 'detached' });
    assert.equal(await page.locator(id('state')).innerText(), 'All delivered');
  }));

const unauthorised = (route) => route.fulfill({ status: 401, json: { error: 'a token is required' } });
const lock = (_, page) => page.route('**/api/**', unauthorised);

test('without a token the web UI offers to sign in, and loads once access is granted', () =>
  on('well', 'logs', { expect: /401/, prepare: lock }, async (page) => {
    await page.locator(id('unauthorised')).getByRole('button', { name: 'Sign in again' }).waitFor();
    await page.unroute('**/api/**', unauthorised);
    await page.locator(id('log-line')).first().waitFor();
    assert.equal(await page.locator(id('unauthorised')).count(), 0);
  }));

test('without an event stream the web UI polls the status and does not reconnect in a tight loop', () => {
  const prepare = (_, page) => page.route('**/api/v1/events*', (route) => route.fulfill({ status: 503 }));
  return on('down', 'overview', { prepare, expect: /503/ }, async (page, api) => {
    await page.locator(id('ledger-row')).first().waitFor();
    api.become('well');
    await page.locator(id('state')).getByText('All delivered').waitFor();
    const events = api.requests.filter((r) => r.startsWith('/api/v1/events')).length;
    assert.ok(events <= 3, `${events} streams were opened`);
  });
});

test('the token does not stay in the address bar', () =>
  on('well', 'overview', {}, async (page, api) => {
    await page.goto(api.gateway.url);
    await page.waitForURL(/#\/overview/);
  }));

test('a disabled local view shows the configuration that enables it', () =>
  on('off', 'metrics', {}, async (page) => {
    await page.locator(id('view-off')).getByText('local_view: { max: 64MiB }').waitFor();
    await page.locator(id('view-off')).getByText('gateway.yaml').waitFor();
  }));

test('the tail follows, pauses on scroll, counts new lines, and resumes', () =>
  on('well', 'logs', { hasOwnGateway: true }, async (page, api) => {
    const rows = page.locator(id('log-line'));
    const state = page.locator(id('tail-state'));
    await rows.first().waitFor();
    await tailing(api);
    const before = await rows.count();
    await emitLines(api, 3);
    await until('three more lines', async () => (await rows.count()) === before + 3);
    const list = page.locator('.loglist');
    assert.ok(
      await list.evaluate((el) => el.scrollHeight - el.scrollTop - el.clientHeight < 3),
      'the newest line must be visible',
    );
    await list.hover();
    await page.mouse.wheel(0, -400);
    await state.getByText('Paused, still receiving').waitFor();
    const held = await rows.count();
    await emitLines(api, 5);
    await page.locator(id('resume')).getByText('5 new, resume').waitFor();
    assert.equal(await rows.count(), held, 'rows were added while the tail was paused');
    await emitLines(api, 300);
    await page.locator(id('resume')).getByText('305 new, resume').waitFor();
    await page.locator(id('resume')).click();
    await state.getByText('Live', { exact: true }).waitFor();
    await until('the newest line is in view again', () =>
      list.evaluate((el) => el.scrollHeight - el.scrollTop - el.clientHeight < 3),
    );
  }));

test('older lines are fetched on request, each of them once', () =>
  on('well', 'logs', {}, async (page, api) => {
    const rows = page.locator(id('log-line'));
    await rows.first().waitFor();
    await page.getByRole('button', { name: 'Older lines' }).click();
    await until('a second page of lines', async () => (await rows.count()) > 380);
    const ids = await rows.evaluateAll((all) => all.map((row) => row.dataset.id));
    assert.equal(new Set(ids).size, ids.length, 'a line is shown twice');
    assert.deepEqual([...ids].sort(), ids, 'the lines of the two responses are out of order');
    const numbers = (await rows.locator('.ms').allTextContents()).map((text) => Number(/#(\d+)/.exec(text)[1]));
    assert.equal(numbers.at(-1) - numbers[0] + 1, ids.length);
    assert.ok(api.requests.some((r) => r.includes('before=')));
  }));

test('at most 400 lines are in the document, and lines that arrived too fast are counted', () =>
  on('well', 'logs', { hasOwnGateway: true }, async (page, api) => {
    const rows = page.locator(id('log-line'));
    await rows.first().waitFor();
    await tailing(api);
    for (let i = 0; i < 4; i++) await emitLines(api, 250);
    await page
      .locator('.skipped')
      .first()
      .getByText(/^\d+ lines arrived too fast/)
      .waitFor();
    await until('the list is trimmed', async () => (await page.locator('.loglist > *').count()) === 400);
  }));

test('facets and the filter narrow the lines, are stored in the URL, and can be cleared', () =>
  on('well', 'logs', {}, async (page) => {
    const rows = page.locator(id('log-line'));
    await rows.first().waitFor();
    await page
      .locator('.facet')
      .getByRole('button', { name: /^error/ })
      .click();
    await until(
      'errors only',
      async () =>
        (await rows.evaluateAll((all) => all.every((r) => r.classList.contains('error')))) && (await rows.count()) > 0,
    );
    assert.match(page.url(), /level=error/);
    await page.keyboard.press('f');
    await page.keyboard.type('deadlock');
    await page.locator('.ms mark').first().waitFor();
    assert.match(page.url(), /q=deadlock/);
    await page.keyboard.type('zzz');
    await page.getByText('No log lines match in this time range.').waitFor();
    await page.getByRole('button', { name: 'Clear all filters' }).click();
    await rows.first().waitFor();
    assert.ok(!page.url().includes('?'));
  }));

test('an empty list of lines says what has become of the chosen service, whose name stays text', () =>
  on('well', `logs?service=${encodeURIComponent('<b>cart')}`, {}, async (page) => {
    await page.locator(id('why')).getByText('Nothing has come from <b>cart;').waitFor();
    assert.deepEqual(await page.locator(id('why')).locator('dt').allInnerTexts(), ['received', 'stored']);
  }));

test('markup in a log line is displayed as text', () =>
  on('well', 'logs', {}, async (page) => {
    await page.locator(id('log-line')).getByText('<img src=x onerror=alert(1)>').first().waitFor();
    assert.equal(await page.locator('.loglist img').count(), 0);
  }));

test('a line opens with labels and metadata, leads to its trace, and the trace leads back to its lines', () =>
  on('well', 'logs', {}, async (page) => {
    const rows = page.locator(id('log-line'));
    await rows.first().waitFor();
    await page.locator('.loglist').focus();
    await page.keyboard.press('ArrowUp');
    for (let i = 0; i < 12; i++) {
      await page.keyboard.press('Enter');
      if (await page.getByRole('link', { name: 'Open trace' }).count()) break;
      await page.keyboard.press('Enter');
      await page.keyboard.press('ArrowUp');
    }
    const details = page.locator(id('log-details'));
    await details.getByText('service_name').waitFor();
    await details.getByText('detected_level').waitFor();
    await page.getByRole('link', { name: 'Open trace' }).click();
    const waterfall = page.locator(id('waterfall'));
    await waterfall.waitFor();
    assert.equal(await waterfall.locator('button').count(), 8);
    const wanted = new URLSearchParams(page.url().split('?')[1]).get('span');
    assert.equal(await waterfall.locator('button[aria-pressed=true]').getAttribute('data-span'), wanted);
    await page.getByRole('link', { name: /Logs of this trace/ }).click();
    await rows.first().waitFor();
    await page.locator('.chip').getByText('trace').waitFor();
    assert.match(page.url(), /#\/logs\?trace_id=[0-9a-f]{32}/);
  }));

test('dragging on the histogram selects a range and pauses; Escape clears it', () =>
  on('well', 'logs', {}, async (page) => {
    await page.locator(id('log-line')).first().waitFor();
    const box = await page.locator('.hist canvas').boundingBox();
    await page.mouse.move(box.x + box.width * 0.5, box.y + 30);
    await page.mouse.down();
    await page.mouse.move(box.x + box.width * 0.7, box.y + 30, { steps: 4 });
    await page.mouse.up();
    await page.locator(id('tail-state')).getByText('Paused on the selected range').waitFor();
    await page
      .locator('.chip')
      .getByText(/\d\d:\d\d:\d\d to \d\d:\d\d:\d\d/)
      .waitFor();
    await page.locator('.hist canvas').focus();
    await page.keyboard.press('Escape');
    await page.locator('.chip').waitFor({ state: 'detached' });
  }));

test('traces can be selected with the arrow keys and filtered by failure, and a span shows its attributes', () =>
  on('well', 'traces', {}, async (page) => {
    await page.locator(id('waterfall')).waitFor();
    const list = page.getByRole('listbox', { name: 'Traces' });
    await list.focus();
    const first = await page.locator(`${id('trace-row')}[aria-selected=true]`).getAttribute('data-id');
    await page.keyboard.press('ArrowDown');
    const second = await page.locator(`${id('trace-row')}[aria-selected=true]`).getAttribute('data-id');
    assert.notEqual(first, second);
    assert.ok(page.url().includes(second));
    await page.getByRole('button', { name: 'Failed', exact: true }).click();
    await until(
      'failed ones only',
      async () =>
        (await page.locator(`${id('trace-row')}:not(.err)`).count()) === 0 &&
        (await page.locator(id('trace-row')).count()) > 0,
    );
    await page
      .locator(`${id('waterfall')} button`)
      .nth(2)
      .click();
    await page.locator(id('span-details')).getByText('server.address').waitFor();
  }));

test('an opened trace has the width of the window, and Escape or Back returns to the list', () =>
  on('well', 'traces?show=error', { width: 1366, height: 768 }, async (page) => {
    const list = page.getByRole('listbox', { name: 'Traces' });
    const hasWidth = (part, px) =>
      page.waitForFunction(([part, px]) => document.querySelector(part)?.offsetWidth > px, [part, px]);
    await hasWidth('.tl .name', 180);
    await page.locator(id('trace-row')).first().click();
    await hasWidth('.wf.err .ax', 800);
    const colorOf = (part) => page.evaluate((it) => getComputedStyle(document.querySelector(it)).backgroundColor, part);
    assert.equal(await colorOf('.wf.err .ax i'), await colorOf('.tl.err .d i'));

    await page.keyboard.press('Escape');
    await list.waitFor();
    await page.keyboard.press('Enter');
    await page.reload();
    await hasWidth('.wf .ax', 800);
    await page.goBack();
    await list.waitFor();
  }));

test('new traces do not move the list under a user who has scrolled', () =>
  on('well', 'traces', { hasOwnGateway: true }, async (page, api) => {
    await page.locator(id('waterfall')).waitFor();
    const requested = () => api.requests.filter((r) => r.startsWith('/api/v1/traces?')).length;
    const list = page.getByRole('listbox', { name: 'Traces' });
    await list.hover();
    await page.mouse.wheel(0, 300);
    await until('scrolled', () => list.evaluate((el) => el.scrollTop > 100));
    const before = requested();
    const events = (type) => api.events.filter((one) => one === type).length;
    let n = 100;
    const announceTrace = async () => {
      const [traces, statuses] = [events('traces'), events('status')];
      await sendSpans(api.gateway, order(n++, Date.now()));
      await until('the trace is announced', () => events('traces') > traces && events('status') > statuses);
    };
    // Four statuses take twice the refresh interval.
    for (let i = 0; i < 4; i++) await announceTrace();
    assert.equal(requested(), before);
    await list.evaluate((el) => (el.scrollTop = 0));
    await page.getByRole('button', { name: 'Show new' }).waitFor();
    await page.mouse.move(0, 0);
    await until('the list is requested again', () => announceTrace().then(() => requested() > before));
  }));

test('a trace that no node holds is reported as missing', () =>
  on('well', 'traces?id=00000000000000000000000000000001', { expect: /404/ }, async (page) => {
    await page.getByText('This trace was not found.').waitFor();
  }));

test('records that a rule drops are named by that rule, and are not shown as a loss', () =>
  on('tenant', 'overview', {}, async (page) => {
    await page.locator(id('dropped-by')).getByText('Dropped for loki/logs: 228 by the rule quiet.').waitFor();
    assert.equal(await page.locator('.ledger .bad').count(), 0);
  }));

test('the configuration shows the source of each value', () =>
  on('well', 'config', {}, async (page) => {
    const line = page.locator('.cfg .ln', { hasText: 'tenant: demo' });
    await line.getByText('--set').waitFor();
    assert.equal(await page.locator('.cfg .def').count(), 0, 'defaults must be hidden at first');
    await page.locator('.cfg .ln', { hasText: 'loki:' }).last().waitFor();
    await page.getByRole('button', { name: 'All', exact: true }).click();
    await page.locator('.cfg .def').first().waitFor();
    await page.getByRole('button', { name: 'Explain' }).click();
    await page.locator(id('explain')).getByText('send.loki.logs.bearer').waitFor();
    await page.locator(id('explain')).getByText('(secret)').waitFor();
    await page.getByRole('button', { name: 'Env 1' }).click();
    assert.equal(await page.locator(`${id('explain')} tbody tr`).count(), 1);
  }));

test('every page and dialog has a keyboard shortcut', () =>
  on('well', 'overview', {}, async (page) => {
    await page.locator(id('ledger-row')).first().waitFor();
    const hash = (name) => page.waitForFunction((want) => location.hash.startsWith(`#/${want}`), name);
    await page.keyboard.press('/');
    await page.getByRole('combobox', { name: 'Search or go to' }).waitFor();
    await page.keyboard.type('trac');
    await page.keyboard.press('Enter');
    await hash('traces');
    for (const [key, name] of [
      ['o', 'overview'],
      ['p', 'profiles'],
      ['l', 'logs'],
      ['t', 'traces'],
      ['m', 'metrics'],
      ['a', 'targets'],
      ['c', 'cluster'],
      ['b', 'probe'],
      ['f', 'config'],
    ]) {
      await page.keyboard.press('g');
      await page.keyboard.press(key);
      await hash(name);
    }
    await page.keyboard.press('Control+k');
    assert.equal(await page.locator('#palette').evaluate((d) => d.open), true);
    await page.keyboard.press('Escape');
    await page.keyboard.press('?');
    assert.equal(await page.locator('#help').evaluate((d) => d.open), true);
    await page.keyboard.press('Escape');
    await page.keyboard.press('t');
    assert.equal(await page.evaluate(() => document.documentElement.dataset.theme), 'light');
    await page.keyboard.press('t');
    await page.keyboard.press('g');
    await page.keyboard.press('l');
    await page.locator(id('log-line')).first().waitFor();
    await page.keyboard.press('f');
    assert.equal(await page.evaluate(() => document.activeElement.id), 'log-filter');
    await page.keyboard.press('Escape');
    await page.keyboard.press('Space');
    await page.locator('.btn.live').getByText('Paused').waitFor();
    await page.keyboard.press('Space');
    await page.locator('.btn.live').getByText('Live').waitFor();
    await page.keyboard.press(']');
    assert.equal(await page.getByRole('button', { name: '1 h' }).getAttribute('aria-pressed'), 'true');
    await page.keyboard.press('[');
    assert.equal(await page.getByRole('button', { name: '15 m' }).getAttribute('aria-pressed'), 'true');
  }));

test('the focus is always visible, and the first stop skips to the content', () =>
  on('well', 'overview', {}, async (page) => {
    await page.locator(id('ledger-row')).first().waitFor();
    await page.keyboard.press('Tab');
    assert.equal(await page.evaluate(() => document.activeElement.textContent), 'Skip to content');
    for (let i = 0; i < 22; i++) {
      await page.keyboard.press('Tab');
      const bare = await page.evaluate(() => {
        const el = document.activeElement;
        const style = getComputedStyle(el);
        return el === document.body || (style.outlineStyle !== 'none' && parseFloat(style.outlineWidth) >= 2)
          ? null
          : el.outerHTML.slice(0, 80);
      });
      assert.equal(bare, null, 'the focused element has no focus ring');
    }
  }));

test('on a narrow window the rail is a drawer and the fields are collapsed', () =>
  on('well', 'logs', { width: 360, height: 780 }, async (page) => {
    await page.locator(id('log-line')).first().waitFor();
    assert.equal(await page.locator('.rail').isVisible(), false);
    await page.getByRole('button', { name: 'Pages' }).click();
    await page.locator('.rail').getByRole('link', { name: 'Logs' }).waitFor();
    await page.keyboard.press('Escape');
    assert.equal(await page.locator('.rail').isVisible(), false);
    const facets = page.getByRole('button', { name: 'Fields' });
    assert.equal(await page.locator('.facet').isVisible(), false);
    await facets.click();
    await page.locator('.facet').getByText('orders-db').waitFor();
  }));
