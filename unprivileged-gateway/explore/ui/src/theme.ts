// The light and dark themes, which follow the system until the user selects one, and the CSS tokens for canvases.
import { EventEmitter } from './event_emitter';
import { loadPreference, savePreference } from './preferences';

export type Theme = 'light' | 'dark';

export const themeChanged = new EventEmitter<Theme>();
const systemLight = matchMedia('(prefers-color-scheme: light)');
let tokens = new Map<string, string>();

export function currentTheme(): Theme {
  return document.documentElement.dataset['theme'] === 'light' ? 'light' : 'dark';
}

export function startTheme(): void {
  const chosen = () => loadPreference('theme');
  const follow = () => {
    const wanted = chosen();
    put(wanted === 'light' || wanted === 'dark' ? wanted : systemLight.matches ? 'light' : 'dark');
  };
  follow();
  systemLight.addEventListener('change', follow);
}

export function flipTheme(): void {
  const next = currentTheme() === 'dark' ? 'light' : 'dark';
  savePreference('theme', next);
  put(next);
}

function put(theme: Theme): void {
  document.documentElement.dataset['theme'] = theme;
  tokens = new Map();
  themeChanged.emit(theme);
}

/** Returns the value of a CSS token, such as `--logs`. */
export function token(name: string): string {
  let value = tokens.get(name);
  if (value === undefined) {
    value = getComputedStyle(document.documentElement).getPropertyValue(name).trim();
    tokens.set(name, value);
  }
  return value;
}

/** Adds an opacity to a `#rrggbb` colour. */
export function alpha(hex: string, opacity: number): string {
  const n = parseInt(hex.slice(1), 16);
  return `rgba(${n >> 16},${(n >> 8) & 255},${n & 255},${opacity})`;
}

const reducedMotion = matchMedia('(prefers-reduced-motion: reduce)');
export const prefersReducedMotion = () => reducedMotion.matches;

const NARROW_PX = 760;
export const narrow = () => innerWidth <= NARROW_PX;
