// Tests the first run of the web UI against the real gateway in BULKHEAD_BIN_DIR.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { access, appendFile, chmod, mkdir, mkdtemp, rm } from 'node:fs/promises';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { after, before, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { findChromium, openPage, signIn, startBrowser, tokenOf } from './browser.mjs';

const root = path.resolve(path.dirname(fileURLToPath(import.meta.url)), '../../../..');
const bin = process.env.BULKHEAD_BIN_DIR && path.join(process.env.BULKHEAD_BIN_DIR, 'gateway');
const skip = bin ? false : 'BULKHEAD_BIN_DIR is not set';
if (skip) console.log(`SKIP web UI against the real gateway: ${skip}`);

const TRACE = 'a1'.repeat(16);
const JSON_LINE = `{"level":50,"msg":"second light","trace_id":"${TRACE}","order":{"id":12345678901234567890}}\n`;
const children = [];
let directory, browser, at;
/** The reason why the probe's tests cannot run, or null. */
let noProbe = 'the gateway was not started';

/** Starts a child process, which is killed after the tests. */
function start(command, args, options = {}) {
  const child = spawn(command, args, { stdio: ['ignore', 'pipe', 'inherit'], ...options });
  children.push(child);
  return child;
}

/** Returns the first line of `child`'s output that matches. */
async function line(child, pattern) {
  for await (const text of createInterface({ input: child.stdout })) {
    const found = text.match(pattern);
    if (found) return found;
  }
  throw new Error(`the process exited without printing ${pattern}`);
}

/** Parses the addresses that the gateway prints at startup. */
async function addresses(child) {
  const found = {};
  for await (const text of createInterface({ input: child.stdout })) {
    const page = text.match(/web UI\s+(http\S+)/);
    const otlp = text.match(/OTLP\s+grpc (\S+)\s+http (\S+)/);
    if (page) found.page = page[1];
    if (otlp) [, found.grpc, found.http] = otlp;
    if (/demo --endpoint/.test(text)) return found;
  }
  throw new Error('the gateway exited before it was ready');
}

const STATEMENTS = ['set(log.body, "<i>hi</i>")', 'set(log.body, ParseJSON(log.body))'];
const STAGES = [{ name: 'greeting', signal: 'logs', where: { line: '^hello$' }, transform: STATEMENTS }];

before(async () => {
  if (skip) return;
  // The temporary directory is often a tmpfs, which the WAL rejects.
  directory = await mkdtemp('/var/tmp/bulkhead-');
  noProbe = await startProbe();
  const gateway = start(
    bin,
    [
      ...['--storage', directory, '--http', '127.0.0.1:0', '--otlp-grpc', '127.0.0.1:0', '--otlp-http', '127.0.0.1:0'],
      ...['--set', `process=${JSON.stringify(STAGES)}`],
    ],
    {
      env: {
        ...process.env,
        BULKHEAD_SHOW_TOKEN: '1',
        BULKHEAD_PROBE_SOCKET: path.join(directory, 'run', 'probe.sock'),
      },
    },
  );
  at = await addresses(gateway);
  await line(start(bin, ['demo', '--endpoint', `http://${at.http}`]), /sample traces with their logs/);
  const python = path.join(root, 'target/tools/venv/bin/python');
  if (
    await access(python).then(
      () => true,
      () => false,
    )
  ) {
    const sender = start(python, [
      path.join(root, 'unprivileged-gateway/tests/senders/python/send.py'),
      'http',
      `http://${at.http}`,
      '25',
    ]);
    sender.stdout.resume();
    await new Promise((done) => sender.on('exit', done));
  } else {
    console.log('SKIP records of a real SDK in the web UI: target/tools/venv is missing (the scenarios create it)');
  }
  browser = await startBrowser(await findChromium());
});

after(async () => {
  await browser?.close();
  for (const child of children) if (child.exitCode === null) child.kill('SIGTERM');
  await Promise.all(children.map((c) => c.exitCode === null && new Promise((done) => c.on('exit', done))));
  if (directory) await rm(directory, { recursive: true, force: true });
});

/** Starts the probe if possible. It drops root, so its directories must be accessible to other users. */
async function startProbe() {
  const probe = path.join(process.env.BULKHEAD_BIN_DIR, 'probe');
  if (process.getuid() !== 0) return 'only root can start the probe: run the tests as root';
  if (
    !(await access(probe).then(
      () => true,
      () => false,
    ))
  )
    return `no probe at ${probe}: run cargo build -p privileged-probe`;
  await chmod(directory, 0o755);
  for (const name of ['run', 'state', 'logs']) {
    await mkdir(path.join(directory, name));
    await chmod(path.join(directory, name), 0o777);
  }
  await appendFile(path.join(directory, 'logs', 'app.log'), 'first light of a file\n' + JSON_LINE);
  const child = start(
    probe,
    [
      '--socket',
      path.join(directory, 'run', 'probe.sock'),
      '--state',
      path.join(directory, 'state'),
      '--files',
      `app=${directory}/logs/*.log`,
      '--peer-uid',
      '0',
    ],
    { stdio: ['ignore', 'ignore', 'pipe'] },
  );
  for await (const text of createInterface({ input: child.stderr })) {
    if (/ready/.test(text)) return null;
    if (/"ERROR"|\bERROR\b/.test(text)) return text;
  }
  return 'the probe exited before it was ready';
}

/** Skips the test, and prints the reason, if `why` is set. Returns whether the test can run. */
function need(t, why) {
  if (why) {
    console.log(`skipped: ${t.name}: ${why}`);
    t.skip(why);
  }
  return !why;
}

async function visit(hash, check) {
  const { page, errors } = await openPage(browser.context);
  await signIn(page, at.page);
  await page.goto(`${new URL(at.page).origin}/${hash}`);
  await check(page);
  assert.deepEqual(errors, [], 'unexpected console error, script error or request to another host');
  assert.deepEqual(await page.evaluate(() => globalThis.violations), [], 'the content security policy was violated');
  await page.close();
}

test('the overview shows a ledger that adds up', { skip }, () =>
  visit('#/overview', async (page) => {
    const row = page.getByTestId('ledger-row').first();
    await row.waitFor();
    await page.waitForFunction(() =>
      /[1-9]/.test(document.querySelector('[data-testid=ledger-row]')?.textContent ?? ''),
    );
    assert.match(await row.textContent(), /yes/);
  }),
);

test('log lines of the demo are shown', { skip }, () =>
  visit('#/logs', async (page) => {
    await page
      .getByTestId('log-line')
      .getByText(/charged in|checkout of order/)
      .first()
      .waitFor();
  }),
);

test('a trace opens as a waterfall', { skip }, () =>
  visit('#/traces', async (page) => {
    await page.getByTestId('trace-row').filter({ hasText: 'POST /checkout' }).first().click();
    await page.getByTestId('waterfall').getByText('POST /charge').first().waitFor();
  }),
);

test('metrics of the host and the gateway are charted without an exporter', { skip }, () =>
  visit('#/metrics', async (page) => {
    const chart = (title) =>
      page.locator('.mini', { has: page.getByRole('heading', { name: title, exact: true }) }).first();
    await page.getByRole('heading', { name: 'This host' }).waitFor();
    for (const title of ['CPU', 'Load', 'Memory', 'Accepted']) await chart(title).waitFor();
    // Rates need two scrapes, 15 s apart.
    await chart('CPU').locator('.legend').getByText('user').waitFor();
    await chart('Memory').locator('.legend').getByText('available').waitFor();
    assert.match(await chart('Memory').locator('.v').innerText(), /iB$/);
  }),
);

test('the detail view of a metric can be split by a label', { skip }, () =>
  visit('#/metrics?name=node_cpu_seconds_total', async (page) => {
    const full = page.getByTestId('metric-detail');
    await full.getByRole('combobox', { name: 'Split by' }).selectOption('mode');
    await full.locator('tbody tr', { hasText: 'idle' }).waitFor();
  }),
);

test('commits and pushes of the gateway appear as traces', { skip }, () =>
  visit(
    '#/traces?q=bulkhead',
    async (page) => {
      await page.getByTestId('trace-row').first().waitFor();
      await page.getByTestId('waterfall').waitFor();
    },
    'traces-own',
  ),
);

test('the overview lists the sources other than OTLP', { skip }, () =>
  visit('#/overview', async (page) => {
    for (const title of ['This host', 'Journal']) await page.locator('.src', { hasText: title }).first().waitFor();
  }),
);

test(
  'the probe reports its remaining privileges, and passes its privilege checks',
  { skip },
  (t) =>
    need(t, noProbe) &&
    visit(
      '#/probe',
      async (page) => {
        await page.getByTestId('privileges').locator('summary').click();
        await page.getByTestId('caps').first().waitFor();
        await page.getByTestId('proof').first().waitFor();
        assert.equal(await page.locator('[data-testid=proof] .st:not([data-state=ok])').count(), 0);
        assert.match(await page.locator('[data-testid=caps][data-name=effective]').innerText(), /SYS_PTRACE/);
        assert.equal(await page.getByText('SYS_ADMIN, ').count(), 0);
        await page.getByText('mode 2, filter').waitFor();
      },
      'probe',
    ),
);

test(
  'the Probe page lists the file that the probe has read to its end',
  { skip },
  (t) =>
    need(t, noProbe) &&
    visit('#/probe', (page) =>
      page
        .getByTestId('files')
        .getByRole('row', { name: /logs\/app\.log app [1-9]\d*\sB 0\sB$/ })
        .waitFor(),
    ),
);

test(
  'a line that the probe read from a file is shown with its file name',
  { skip },
  (t) =>
    need(t, noProbe) &&
    visit('#/logs?q=first%20light', async (page) => {
      await page.getByTestId('log-line').getByText('of a file').first().click();
      await page
        .getByTestId('log-details')
        .getByText(/logs\/app\.log$/)
        .waitFor();
    }),
);

test(
  'a JSON line of a file is shown with its level, its fields and a link to its trace',
  { skip },
  (t) =>
    need(t, noProbe) &&
    visit(
      '#/logs?q=second%20light',
      async (page) => {
        await page.getByTestId('log-line').getByText('error', { exact: true }).click();
        const details = page.getByTestId('log-details');
        assert.match(await details.innerText(), /order\.id\s+12345678901234567890/);
        assert.match(await details.getByText('Open trace').getAttribute('href'), /id=(a1){16}$/);
      },
      'log-fields',
    ),
);

test('the rules are tried on pasted lines', { skip }, () =>
  visit(
    '#/config',
    async (page) => {
      await page.getByText('Try the rules on lines of a log').click();
      const lines = '2026-03-01T10:00:00Z ERROR <b>no stock</b>\n\tat shop.Stock.take\nlevel=info user=ann\n';
      await page.getByLabel('Lines of a log').fill(lines);
      await page.getByLabel('Settings of parse').fill('{ metadata: all }');
      await page.getByText('Show records').click();
      await page.getByText('2 records, 0 dropped.').waitFor();
      const [first, second] = await page.getByTestId('sample-record').allInnerTexts();
      assert.match(first, /<b>no stock<\/b>\n\tat shop\.Stock\.take\s/);
      assert.match(first, /Time\s+2026-03-01T10:00:00Z, from the text\s+Level\s+error/);
      assert.match(second, /^Line 3.*user="ann"$/s);
    },
    'config-sample',
  ),
);

test('each statement is shown with its result', { skip }, () =>
  visit(
    '#/config',
    async (page) => {
      await page.getByText('Try the rules on lines of a log').click();
      await page.getByLabel('Lines of a log').fill('hello\n');
      await page.getByText('Show records').click();
      await page.getByTestId('sample-step').first().waitFor();
      const [first, second] = await page.getByTestId('sample-step').allInnerTexts();
      assert.match(first, /log\.body\s+<i>hi<\/i>$/);
      assert.match(second, /Failed: the string is not a JSON object/);
    },
    'config-statements',
  ),
);

test('a stage that has matched nothing is marked', { skip }, () =>
  visit(
    '#/overview',
    (page) =>
      page
        .getByTestId('rules')
        .getByRole('row', { name: /greeting.*has matched nothing/ })
        .waitFor(),
    'overview-rules',
  ),
);

test('programs of this machine appear in a flame graph', { skip }, async (t) => {
  if (!need(t, noProbe)) return;
  const { features } = await fetch(`${new URL(at.page).origin}/api/v1/probe`, {
    headers: { authorization: `Bearer ${tokenOf(at.page)}` },
  }).then(async (r) => (await r.json()).hello);
  const off = features.find((f) => f.name === 'cpu' && !f.on);
  if (off) {
    // The Profiles page must then show the probe's reason.
    await visit('#/profiles', (page) => page.getByTestId('no-cpu').getByText(off.reason).waitFor());
    return void need(t, `the probe does not sample: ${off.reason}`);
  }
  await visit('#/profiles', async (page) => {
    // The probe sends a profile every 15 s.
    await page.getByTestId('function-row').first().waitFor();
    assert.ok(Number(await page.getByTestId('flamegraph').getAttribute('data-drawn')) > 10);
    assert.ok((await page.getByTestId('process').count()) > 2);
  });
});

test('the active configuration is shown with the layer of each value', { skip }, () =>
  visit('#/config', async (page) => {
    await page.getByTestId('config').waitFor();
    await page.getByRole('button', { name: 'All', exact: true }).click();
    await page.locator('.cfg .ln', { hasText: 'scrape' }).first().waitFor();
    assert.doesNotMatch(await page.locator('main').innerText(), new RegExp(tokenOf(at.page)));
  }),
);
