// Shared setup of the browser tests. A file has one browser and one gateway of each kind, and a test has its own tab.
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { WAIT_MAX_MS, findChromium, openPage, signIn, startBrowser } from './browser.mjs';
import { SCENARIOS } from './scenarios.mjs';
import { violationsOf } from './schema.mjs';

export let browser;
const gateways = [];
before(async () => (browser = await startBrowser(await findChromium())));
after(() => Promise.all([browser?.close(), ...gateways.map(({ gateway }) => gateway.stop())]));

/** Runs in the page. `page.route` cannot change a stream, so each event takes a detour through the test. */
function divertEvents() {
  EventSource.prototype.addEventListener = function (type, listener) {
    globalThis.eventSource = this;
    EventTarget.prototype.addEventListener.call(this, type, async (event) => {
      const data = await globalThis.editEvent(type, event.data);
      if (this.readyState === EventSource.OPEN) listener({ data });
    });
  };
}

/** Records the traffic between a tab and its gateway, and edits the responses. */
class Api {
  requests = [];
  /** The types of the events so far. */
  events = [];
  isTailing = false;
  /** The web UI chooses its default range by the gateway's age. */
  age_ms = 900_000;
  violations = new Set();

  constructor(gateway, edits) {
    this.gateway = gateway;
    this.url = new URL(gateway.url).origin;
    /** Functions by route, which change a successful response in place. `search/*` applies to all searches. */
    this.edits = { ...edits };
  }

  /** Switches to the edits of another scenario. The gateway stays the same. */
  become(name) {
    this.edits = { ...SCENARIOS[name].edits };
  }

  async attach(page) {
    page.on('request', (request) => this.requests.push(request.url().replace(this.url, '')));
    page.on('response', (response) => (this.isTailing ||= /\/events\?.*logs=1/.test(response.url())));
    await page.route('**/api/v1/**', (route) => this.#forward(route));
    await page.exposeFunction('editEvent', (type, data) => {
      this.events.push(type);
      return type === 'status' ? JSON.stringify(this.#edit('GET', type, JSON.parse(data))) : data;
    });
    await page.addInitScript(divertEvents);
  }

  #editsOf(name) {
    const setAge = (status) => (status.node.started_ms = status.now_ms - this.age_ms);
    const ofSearches = name.startsWith('search/') && this.edits['search/*'];
    return [name === 'status' && setAge, ofSearches, this.edits[name]].filter(Boolean);
  }

  #edit(method, name, json, params) {
    for (const edit of this.#editsOf(name)) edit(json, params);
    for (const violation of violationsOf(method, name, json)) this.violations.add(violation);
    return json;
  }

  async #forward(route) {
    const { pathname, searchParams } = new URL(route.request().url());
    const name = pathname.replace('/api/v1/', '');
    if (!this.#editsOf(name).length) return route.continue();

    const response = await route.fetch();
    if (!response.ok()) return route.fulfill({ response });
    await route.fulfill({ json: this.#edit(route.request().method(), name, await response.json(), searchParams) });
  }
}

/**
 * Opens a route, runs the test, and checks that the browser reported no unexpected errors. `scenario` is a name in
 * `SCENARIOS` or an object like theirs. A test that changes the gateway sets `hasOwnGateway`.
 */
export async function on(scenario, route, options, run) {
  const { start, feed, edits } = SCENARIOS[scenario] ?? scenario;
  let shared = !options.hasOwnGateway && gateways.find((one) => one.start === start && one.feed === feed);
  if (!shared) {
    shared = { gateway: await start(), ...(!options.hasOwnGateway && { start, feed }) };
    gateways.push(shared);
    await feed?.(shared.gateway);
  }

  const api = new Api(shared.gateway, edits);
  const { page, errors } = await openPage(browser.context, options);
  try {
    await signIn(page, api.gateway.url);
    await api.attach(page);
    await options.prepare?.(api, page);
    await page.goto(`${api.url}/#/${route}`);
    await run(page, api);
    const unexpected = errors.filter((error) => !options.expect?.test(error));
    assert.deepEqual([...unexpected, ...api.violations], []);
    assert.deepEqual(await page.evaluate(() => globalThis.violations), []);
  } finally {
    await page.unrouteAll({ behavior: 'ignoreErrors' });
    await page.close();
    if (options.hasOwnGateway) await gateways.pop().gateway.stop();
  }
}

export async function until(what, condition) {
  const end = Date.now() + WAIT_MAX_MS;
  while (!(await condition())) {
    if (Date.now() > end) throw new Error(`timed out waiting for: ${what}`);
    await new Promise((go) => setTimeout(go, 20));
  }
}

export const id = (name) => `[data-testid=${name}]`;
/** Returns the lines of one kind in the list of problems. */
export const problemOf = (page, kind) => page.locator(`${id('problem')}[data-kind=${kind}]`);
/** Replaces the thin spaces in formatted numbers with ordinary ones. */
export const plain = (text) => text.replaceAll('\u2009', ' ');
