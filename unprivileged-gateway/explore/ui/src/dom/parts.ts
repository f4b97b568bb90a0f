// Small components shared by all pages: headings, key-value lists, segmented buttons, fields and notifications.
import { fill, h, region, type Child } from './element';
import { narrow } from '../theme';
import { shown } from './format';
import { icon } from './icon';

export function head(title: string, note?: Child, ...push: Child[]): HTMLElement {
  return h('div.head', h('h2', title), note ? h('span.note', note) : null, push.length ? h('span.push', push) : null);
}

/** The gateway writes the names of keys and commands between backticks. */
export const withCode = (note: string): Child =>
  shown(note)
    .split('`')
    .map((part, index) => (index % 2 ? h('code', part) : part));

export function keyValues(pairs: readonly (readonly [Child, Child, string?])[], cls?: string): HTMLElement {
  return h(
    'dl.kv',
    { class: cls },
    pairs.map(([key, value, c]) => [h('dt', key), h('dd', { class: c }, value)]),
  );
}

/** Each state has a shape as well as a colour: `ok` is a circle, `wait` a diamond, `risk` a square and `off` a ring. */
export type State = 'ok' | 'wait' | 'risk' | 'off';

export function stateMark(state: State): HTMLElement {
  return h(`span.st`, { class: state === 'ok' ? '' : state, 'data-state': state });
}

export function setMark(el: HTMLElement, state: State): void {
  const cls = state === 'ok' ? 'st' : `st ${state}`;
  if (el.className !== cls) el.className = cls;
  el.dataset['state'] = state;
}

export interface Segments<V> {
  el: HTMLElement;
  set(value: V): void;
  step(by: 1 | -1): void;
}

export function segments<V extends string | number>(
  label: string,
  items: readonly (readonly [V, Child])[],
  value: V,
  pick: (value: V) => void,
): Segments<V> {
  let current = value;
  const buttons = items.map(([v, text]) => h('button', { 'data-v': String(v), onclick: () => choose(v) }, text));
  const el = h('div.seg', { role: 'group', 'aria-label': label }, buttons);
  const draw = () => buttons.forEach((b, i) => b.setAttribute('aria-pressed', String(items[i]?.[0] === current)));
  const choose = (v: V) => {
    current = v;
    draw();
    pick(v);
  };
  draw();
  return {
    el,
    set(v) {
      current = v;
      draw();
    },
    step(by) {
      const next = items[items.findIndex(([v]) => v === current) + by];
      if (next) choose(next[0]);
    },
  };
}

export function field(
  label: string,
  value: string,
  change: (value: string) => void,
  id: string,
): { el: HTMLElement; input: HTMLInputElement } {
  const input = h('input', {
    type: 'text',
    id,
    placeholder: label,
    spellcheck: 'false',
    autocomplete: 'off',
    oninput: () => change(input.value),
  });
  input.value = value;
  return { el: h('label.field', icon('search'), h('span.vh', label), input), input };
}

export function button(label: Child, run: () => void, cls = ''): HTMLButtonElement {
  return h('button.btn', { class: cls, onclick: run }, label);
}

export function link(label: Child, href: string): HTMLElement {
  return h('a.linklike', { href }, label);
}

/** Returns a page's side panel, and the button that opens it in a narrow window. */
export function sidePanel(title: string, ...content: Child[]): HTMLElement[] {
  const id = title.toLowerCase();
  const side = h('aside.side', { id, class: narrow() && 'shut', 'aria-label': title }, content);
  const open = button(title, () => open.setAttribute('aria-expanded', String(!side.classList.toggle('shut'))), 'sideb');
  open.setAttribute('aria-expanded', 'false');
  open.setAttribute('aria-controls', id);
  return [open, side];
}

/** Returns an active filter with a button that removes it. */
export function chip(label: string, value: string, remove: () => void): HTMLElement {
  return h(
    'span.chip',
    h('span', label ? h('span.dim', `${label} `) : null, value),
    h('button', { 'aria-label': `Remove ${label} ${value}`.trim(), onclick: remove }, '×'),
  );
}

/** Returns a block of text with a button that copies it. */
export function copyableBlock(lines: string, label: string): { el: HTMLElement; show(lines: string): void } {
  const pre = h('pre.paste', region(label), lines);
  return {
    el: h(
      'div.copyable',
      pre,
      button('Copy', () => copy(pre.textContent ?? '')),
    ),
    show: (text) => fill(pre, text),
  };
}

const TOAST_MS = 3_200;

export function toast(text: string, ms = TOAST_MS): void {
  const el = h('div.toast', { role: 'status' }, text);
  document.body.append(el);
  setTimeout(() => el.remove(), ms);
}

export function copy(text: string): void {
  const clipboard = navigator.clipboard as Clipboard | undefined; // only in secure contexts
  if (!clipboard) return toast('The clipboard requires localhost or TLS; copy the text manually');
  clipboard.writeText(text).then(
    () => toast('Copied'),
    () => toast('The browser denied clipboard access; copy the text manually'),
  );
}

const liveRegion = h('div.vh', { 'aria-live': 'polite' });

/** Announces something to a screen reader without showing it. */
export function announce(text: string): void {
  if (!liveRegion.isConnected) document.body.append(liveRegion);
  liveRegion.textContent = text;
}

/** Delays `run` until there has been no call for `ms`, so that typing in a filter sends only one request. */
export function debounce(ms: number, run: () => void): () => void {
  let id: ReturnType<typeof setTimeout> | undefined;
  return () => {
    clearTimeout(id);
    id = setTimeout(run, ms);
  };
}
