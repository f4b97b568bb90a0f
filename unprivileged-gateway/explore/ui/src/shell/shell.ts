// The frame around every page: navigation rail, header, status pill and dialogs. It also switches between pages.
import { PAGES, type App, type Page, type PageName } from '../app';
import { setClass, fill, h, text } from '../dom/element';
import * as format from '../dom/format';
import { icon, mark } from '../dom/icon';
import { setMark, stateMark } from '../dom/parts';
import { hideTip } from '../dom/tip';
import { pages, sharedArgs } from '../pages';
import { errorNotice } from '../placeholders';
import { PageLifecycle } from '../page_lifecycle';
import { headline, type Headline } from '../problems';
import { nameOf, ofAllNodes } from '../status';
import { prefersReducedMotion, flipTheme } from '../theme';
import { helpDialog } from './help';
import { listenKeys } from './keyboard';
import { Palette, type Entry } from './palette';
import { linkNotice } from './notice';
import { RangePicker } from './range_picker';
import { readRoute, rewrite, routeOf } from './router';
import { requests, saved } from '../api/saved';
import { lookUp } from './lookup';
import { save, viewAsHtml } from './save';
import { signOut } from './session';
import { hasSession } from '../api/client';

const PRELOAD_AFTER_MS = 2_000;

export class Shell {
  #current: PageName = 'overview';
  #args: Record<string, string> = {};
  #scope = new PageLifecycle();
  #filter: HTMLInputElement | null = null;
  readonly #main = h('main.main', { id: 'main', tabindex: '-1' });
  readonly #title = h('h1');
  readonly #sum = h('span.sum');
  readonly #mark = stateMark('off');
  readonly #word = h('span', 'Connecting');
  readonly #pill = h('a.pill', { href: '#/overview', 'aria-live': 'polite', testid: 'state' }, this.#mark, this.#word);
  /** The dot blinks on each status event instead of on a timer, so it shows that the stream works. */
  readonly #dot = h('span.d');
  readonly #live = h('button.btn.live', { onclick: () => this.#pause() }, this.#dot, h('span', 'Live'));
  readonly #range: RangePicker;
  readonly #times = h('div.tools.time');
  readonly #nodeInfo = h('div.me');
  readonly #notice = h('div.notice', { role: 'alert' });
  readonly #menu = h(
    'button.btn.icon.menu',
    { 'aria-label': 'Pages', 'aria-expanded': 'false', onclick: () => this.#drawer() },
    icon('menu'),
  );
  readonly #signOut = h(
    'button.btn.icon',
    { 'aria-label': 'Sign out', title: 'Sign out', hidden: true, onclick: () => void signOut() },
    icon('leave'),
  );
  readonly #links = new Map<PageName, { a: HTMLElement; n: HTMLElement }>();
  readonly #rail: HTMLElement;
  readonly #frame: HTMLElement;
  readonly #help = helpDialog();
  readonly #palette = new Palette(
    () => this.#entries(),
    (text) => lookUp(text, this.#app.status()?.view.enabled === true),
  );
  readonly #app: App;

  constructor(app: App) {
    this.#app = app;
    this.#range = new RangePicker(app.time);
    fill(this.#times, this.#range.elements, this.#live);
    this.#rail = this.#buildRail();
    this.#frame = h('div.app', this.#rail, this.#buildBar(), h('div.body', this.#notice, this.#main));
    const skip = h('a.skip', { href: '#main', onclick: (e: Event) => this.#skip(e) }, 'Skip to content');
    document.body.append(skip, this.#frame, this.#palette.el, this.#help);
    this.#listen();
    this.#enter();
  }

  #buildRail(): HTMLElement {
    const nav = h('div.nav');
    for (const name of PAGES) {
      if (name === 'overview') nav.append(h('div.sep'), h('span.t.group', 'Pipeline'));
      const page = pages[name];
      if (page.partOf) continue;
      const n = h('span.n');
      const a = h('a', { href: routeOf(name), title: page.title }, icon(name), h('span.t', page.title), n);
      this.#links.set(name, { a, n });
      nav.append(a);
    }
    return h(
      'nav.rail',
      { 'aria-label': 'Pages' },
      h('a.brand', { href: '#/overview' }, mark(), h('span.t', 'Bulkhead')),
      nav,
      this.#nodeInfo,
    );
  }

  #buildBar(): HTMLElement {
    const tool = (name: 'search' | 'theme' | 'save' | 'help', label: string, run: () => void) =>
      h(
        'button.btn.icon',
        { class: name === 'help' || name === 'save' ? 'wide' : '', 'aria-label': label, title: label, onclick: run },
        icon(name),
      );
    const right = h(
      'div.tools',
      this.#pill,
      tool('search', 'Search or go to (/ or Ctrl K)', () => this.#palette.open()),
      saved ? null : tool('save', 'Save this view as one HTML file', () => this.#save()),
      tool('theme', 'Switch theme (t)', flipTheme),
      tool('help', 'Keyboard shortcuts (?)', () => this.#help.showModal()),
      this.#signOut,
    );
    return h('header.bar', this.#menu, this.#title, this.#sum, this.#times, right);
  }

  #listen(): void {
    addEventListener('hashchange', () => {
      this.#enter();
      this.#main.focus({ preventScroll: true });
    });
    this.#app.time.changed.on(() => {
      this.#drawTools();
      this.#keep(this.#args);
    });
    this.#app.stream.status.on(() => {
      if (document.hidden) return;
      if (!prefersReducedMotion()) this.#dot.classList.toggle('beat');
      this.#drawStatus();
    });
    this.#app.stream.changed.on(() => this.#drawStatus());
    listenKeys({
      palette: () => this.#palette.open(),
      help: () => this.#help.showModal(),
      theme: flipTheme,
      filter: () => this.#filter?.focus(),
      pause: () => this.#pause(),
      range: (by) => this.#range.step(by),
      typeRange: () => this.#range.focus(),
      go: (letter) => this.#jump(letter),
      escape: () => this.#drawer(false),
    });
  }

  /** Unmounts the current page and mounts the one that the URL names. */
  #enter(): void {
    const { page: name, args } = readRoute();
    const page = pages[name];
    this.#scope.end();
    this.#scope = new PageLifecycle();
    this.#current = name;
    this.#args = Object.fromEntries(args);
    this.#app.time.fromArgs(args);
    this.#keep(this.#args);
    requests.clear();
    this.#filter = null;
    this.#app.time.setCross(null);
    hideTip();
    this.#drawer(false);
    this.#main.replaceChildren();
    setClass(this.#main, page.fill ? 'main fill' : 'main');
    this.#main.scrollTop = 0;
    text(this.#title, page.title);
    text(this.#sum, '');
    this.#times.hidden = page.timeless === true || saved !== null;
    for (const [key, { a }] of this.#links)
      key === (page.partOf ?? name) ? a.setAttribute('aria-current', 'page') : a.removeAttribute('aria-current');
    this.#drawTools();
    void this.#mount(page, args);
    this.#drawStatus();
  }

  async #mount(page: Page, args: URLSearchParams): Promise<void> {
    const scope = this.#scope;
    const code = await page.load().catch(() => null);
    if (scope.signal.aborted) return;
    const why = 'this page could not be loaded; the gateway may be down, or may have a new version or token';
    if (!code)
      return fill(
        this.#main,
        errorNotice(why, () => location.reload()),
      );
    code.mount({
      app: this.#app,
      main: this.#main,
      scope,
      args,
      summary: (line) => text(this.#sum, line),
      filter: (input) => (this.#filter = input),
      keep: (state) => this.#keep(state),
    });
    // The other pages are loaded soon, so that they still open when the gateway is down or has been upgraded.
    scope.after(PRELOAD_AFTER_MS, () => void Promise.allSettled(PAGES.map((name) => pages[name].load())));
  }

  #drawStatus(): void {
    const { link } = this.#app.stream;
    const status = this.#app.status();
    this.#frame.classList.toggle('stale', link === 'gone' || link === 'unauthorised');
    this.#signOut.hidden = !hasSession;
    this.#drawNotice();
    const health = status && headline(status);
    this.#drawPill(health);
    this.#drawBadge('overview', health?.badge ?? '', health?.state ?? '');
    if (status) {
      // During an upgrade, the status may come from a replica that lacks these fields.
      const { targets, incidents = [] } = ofAllNodes(status);
      this.#drawBadge('targets', targets?.down ? `${format.int(targets.down)} down` : '', 'wait');
      this.#drawBadge('services', incidents.length ? `${format.int(incidents.length)} affected` : '', 'risk');
      const local = status.destinations.every((d) => d.kind === 'view');
      const lines = [
        status.node.name,
        `gateway ${status.node.version}`,
        local ? 'no destination' : `role ${status.node.role}`,
      ];
      lines.forEach((line, i) =>
        text(this.#nodeInfo.children[i] ?? this.#nodeInfo.appendChild(h(i ? 'span' : 'b')), line),
      );
    }
    document.title = `${health?.badge ? `(${health.word}) ` : ''}${pages[this.#current].title} · Bulkhead`;
  }

  #drawBadge(page: PageName, badge: string, state: string): void {
    const n = this.#links.get(page)?.n;
    if (!n) return;
    text(n, badge);
    setClass(n, `n ${badge ? state : ''}`.trim());
  }

  /** Redraws the notice only when it changes, because screen readers announce an alert on every update. */
  #drawNotice(): void {
    const { link, why } = this.#app.stream;
    const key = `${link} ${why}`;
    if (this.#notice.dataset['key'] === key) return;
    this.#notice.dataset['key'] = key;
    fill(
      this.#notice,
      saved
        ? h('div.banner', `Saved at ${new Date(saved.now_ms).toISOString()}. This file contains only one view.`)
        : linkNotice(this.#app.stream, this.#app.status()),
    );
  }

  #drawPill(health: Headline | null): void {
    const { link } = this.#app.stream;
    const [state, word] =
      link === 'gone'
        ? (['off', 'No response'] as const)
        : link === 'unauthorised'
          ? (['off', 'No access'] as const)
          : health
            ? ([health.state, health.word] as const)
            : (['off', 'Connecting'] as const);
    setMark(this.#mark, state);
    text(this.#word, word);
    setClass(this.#pill, state === 'wait' || state === 'risk' ? `pill ${state}` : 'pill');
  }

  #drawTools(): void {
    this.#range.draw();
    this.#live.setAttribute('aria-pressed', String(this.#app.time.live));
    const label = this.#live.lastElementChild;
    if (label) text(label, this.#app.time.live ? 'Live' : 'Paused');
  }

  #keep(args: Record<string, string>): void {
    this.#args = args;
    rewrite(this.#current, { ...args, ...this.#app.time.toArgs() });
    for (const [name, { a }] of this.#links) a.setAttribute('href', this.#routeTo(name));
  }

  #routeTo(name: PageName): string {
    return routeOf(name, sharedArgs(this.#current, this.#args, name));
  }

  #save(): void {
    save(`bulkhead-${this.#current}.html`, viewAsHtml(this.#app));
  }

  #pause(): void {
    if (!this.#times.hidden) this.#app.time.setLive(!this.#app.time.live);
  }

  #drawer(open = !this.#rail.classList.contains('open')): void {
    this.#rail.classList.toggle('open', open);
    this.#menu.setAttribute('aria-expanded', String(open));
  }

  #skip(event: Event): void {
    event.preventDefault();
    this.#main.focus();
  }

  #jump(letter: string): boolean {
    const name = PAGES.find((page) => pages[page].key === letter);
    if (name) location.hash = this.#routeTo(name);
    return name !== undefined;
  }

  #entries(): Entry[] {
    const go = (hash: string) => () => void (location.hash = hash);
    const status = this.#app.status();
    return [
      ...PAGES.map((name) => ({
        group: 'Go to',
        name: pages[name].title,
        hint: `g ${pages[name].key}`,
        run: go(this.#routeTo(name)),
      })),
      ...(status?.destinations ?? []).map((d) => ({
        group: 'Destination',
        name: nameOf(d),
        hint: d.url ?? d.state,
        run: go('#/overview'),
      })),
      { group: 'Logs', name: 'Errors', hint: 'level error', run: go(routeOf('logs', { level: 'error' })) },
      { group: 'Traces', name: 'Failed traces', hint: 'status error', run: go(routeOf('traces', { show: 'error' })) },
      { group: 'Action', name: 'Save this view', hint: 'as one HTML file', run: () => this.#save() },
      { group: 'Action', name: 'Switch theme', hint: 't', run: flipTheme },
      { group: 'Action', name: this.#app.time.live ? 'Pause' : 'Resume', hint: 'space', run: () => this.#pause() },
      { group: 'Action', name: 'Keyboard shortcuts', hint: '?', run: () => this.#help.showModal() },
    ];
  }
}
