// Finds and starts Chromium for the tests, and collects its errors.
import { access, constants, mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { chromium } from 'playwright-core';

/** How long a test waits for an event. Only a failing test waits this long, so it allows for a busy machine. */
export const WAIT_MAX_MS = Number(process.env.BULKHEAD_WAIT_MS ?? 120_000);

const FLAGS = [
  '--headless',
  '--no-sandbox',
  '--disable-gpu',
  '--disable-quic',
  '--no-first-run',
  '--disable-background-networking',
  '--disable-component-update',
  '--disable-sync',
];

export async function findChromium() {
  const at = process.env.CHROMIUM || '/usr/bin/chromium';
  try {
    await access(at, constants.X_OK);
    return at;
  } catch {
    return null;
  }
}

/** Starts a browser with a fresh profile. `close` stops it and deletes the profile. */
export async function startBrowser(executablePath, options = {}) {
  const profile = await mkdtemp(path.join(tmpdir(), 'bulkhead-ui-'));
  const context = await chromium.launchPersistentContext(profile, {
    executablePath,
    args: FLAGS,
    headless: true,
    ...options,
  });
  context.setDefaultTimeout(WAIT_MAX_MS);
  return {
    context,
    async close() {
      await context.close();
      await rm(profile, { recursive: true, force: true });
    },
  };
}

/** Opens a tab that records console errors, script errors, CSP violations and requests to other hosts. */
export async function openPage(context, { width = 1440, height = 900, theme = 'dark', reducedMotion = true } = {}) {
  const page = await context.newPage();
  await page.setViewportSize({ width, height });
  await page.emulateMedia({ colorScheme: theme, reducedMotion: reducedMotion ? 'reduce' : 'no-preference' });
  const errors = [];
  page.on('console', (m) => m.type() === 'error' && errors.push(m.text()));
  page.on('pageerror', (e) => errors.push(String(e)));
  page.on(
    'request',
    (r) => /^(http:\/\/127\.0\.0\.1|file:|data:|blob:)/.test(r.url()) || errors.push(`request to ${r.url()}`),
  );
  await page.addInitScript(() => {
    globalThis.violations = [];
    document.addEventListener('securitypolicyviolation', (e) =>
      globalThis.violations.push(`${e.violatedDirective} ${e.blockedURI}`),
    );
  });
  return { page, errors };
}

/** Waits until a text is visible. Hidden matches are ignored, because a closed field may have the text as a value. */
export function waitForText(page, text) {
  return page.getByText(text).filter({ visible: true }).first().waitFor();
}

/** Returns the token in the link that the gateway prints. */
export const tokenOf = (link) => new URL(link).hash.replace('#token=', '');

/** Gives a page or a context the session that the link would give it. */
export const signIn = ({ request }, link) => request.post(new URL(link).origin, { form: { token: tokenOf(link) } });
