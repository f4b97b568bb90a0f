// Runs the tests, and prints a SKIP line for those that cannot run on this machine. With `--short`, the browser only
// opens each page.
import { spawnSync } from 'node:child_process';
import { readdir } from 'node:fs/promises';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

/** Returns why the browser tests cannot run, or null. */
async function browserProblem() {
  // Playwright ends the process if it is imported by an older version, such as that of Debian 12.
  if (Number.parseInt(process.versions.node, 10) < 26)
    return `The tests need Node.js 26, and this is ${process.version}. Put a newer one or micromamba on the PATH.`;
  if (!process.env.BULKHEAD_BIN_DIR) return 'BULKHEAD_BIN_DIR does not name the directory of the gateway.';
  const { findChromium } = await import('./browser.mjs');
  if (await findChromium()) return null;
  return `no Chromium at ${process.env.CHROMIUM || '/usr/bin/chromium'}. Install it or set CHROMIUM=/path/to/chromium.`;
}

const problem = await browserProblem();
const here = path.dirname(fileURLToPath(import.meta.url));
const needsBrowser = (file) => file.startsWith('page');
const isShort = process.argv.includes('--short');
const isSelected = (file) => !isShort || !needsBrowser(file) || file === 'page-tour.test.mjs';
const files = (await readdir(here)).filter((file) => file.endsWith('.test.mjs') && isSelected(file)).sort();
const run = files.filter((file) => !problem || !needsBrowser(file));
const reporters = ['--test-reporter=spec', '--test-reporter-destination=stdout'];
if (process.env.JUNIT) reporters.push('--test-reporter=junit', `--test-reporter-destination=${process.env.JUNIT}`);
const { status } = spawnSync(
  process.execPath,
  ['--test', '--test-concurrency=1', ...reporters, ...run.map((file) => path.join(here, file))],
  { stdio: 'inherit', env: { ...process.env, BULKHEAD_SHORT: isShort ? '1' : '' } },
);
const skipped = files.filter((file) => !run.includes(file));
if (skipped.length) console.log(`SKIP ${skipped.join(', ')}: ${problem}`);
process.exitCode = status ?? 1;
