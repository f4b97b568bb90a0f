// Builds elements without markup: h('div.cls', { onclick, 'aria-label': … }, ...children), or h('p', ...children).
// Strings become text nodes, so data from senders is never parsed as HTML. Styles are set through the CSSOM, which a
// strict CSP allows.

export type Child = Node | string | number | null | undefined | false | readonly Child[];

type TagOf<S extends string> = S extends `${infer Name}.${string}` ? Name : S;
type ElementOf<S extends string> =
  TagOf<S> extends keyof HTMLElementTagNameMap ? HTMLElementTagNameMap[TagOf<S>] : HTMLElement;

export interface Props {
  class?: string | false | undefined;
  /** The name by which tests find the element. */
  testid?: string | undefined;
  style?: Record<string, string>;
  [name: string]: unknown;
}

export function h<S extends string>(spec: S, first?: Props | Child, ...kids: Child[]): ElementOf<S> {
  const [name, ...classes] = spec.split('.');
  const el = document.createElement(name || 'div');
  if (name === 'button') el.setAttribute('type', 'button');
  if (classes.length) el.className = classes.join(' ');
  if (isProps(first)) for (const [key, value] of Object.entries(first)) set(el, key, value);
  else put(el, first);
  put(el, kids);
  return el as ElementOf<S>;
}

const isProps = (value: Props | Child): value is Props =>
  value instanceof Object && !(value instanceof Node) && !Array.isArray(value);

function set(el: HTMLElement, key: string, value: unknown): void {
  if (value === null || value === undefined || value === false) return;
  if (key === 'class') el.classList.add(...String(value).split(' ').filter(Boolean));
  else if (key === 'style')
    for (const [name, text] of Object.entries(value as Record<string, string>)) el.style.setProperty(name, text);
  else if (key.startsWith('on')) el.addEventListener(key.slice(2), value as EventListener);
  else el.setAttribute(key === 'testid' ? 'data-testid' : key, value === true ? '' : String(value));
}

function put(el: Element, child: Child): void {
  if (child === null || child === undefined || child === false) return;
  if (Array.isArray(child)) for (const one of child as readonly Child[]) put(el, one);
  else el.append(child instanceof Node ? child : String(child));
}

/** Returns the properties of a named area that the keyboard can focus and scroll. */
export const region = (label: string): Props => ({ tabindex: '0', role: 'region', 'aria-label': label });

/** Replaces the children of an element. */
export function fill(el: Element, ...kids: Child[]): void {
  el.replaceChildren();
  put(el, kids);
}

/** Sets the text only if it differs, so that an unchanged number causes no layout. */
export function text(el: Element, value: string): void {
  if (el.textContent !== value) el.textContent = value;
}

/** Sets a class name only if it differs. */
export function setClass(el: Element, value: string): void {
  if (el.className !== value) el.className = value;
}
