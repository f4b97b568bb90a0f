// Global keyboard shortcuts. Except for Ctrl K, they are ignored in inputs, in dialogs and with a modifier key.

export interface KeyActions {
  palette(): void;
  help(): void;
  theme(): void;
  filter(): void;
  pause(): void;
  range(by: 1 | -1): void;
  typeRange(): void;
  /** Handles the letter pressed after `g`. Returns false if no page has that letter. */
  go(letter: string): boolean;
  escape(): void;
}

export const KEYS: readonly (readonly [string, string])[] = [
  ['/', 'search or go to'],
  ['Ctrl K', 'search or go to'],
  ['f', 'focus the filter'],
  ['Space', 'pause or resume'],
  ['[ ]', 'shorter or longer time range'],
  ['r', 'type a time range'],
  ['t', 'switch theme'],
  ['↑ ↓', 'previous or next row'],
  ['Enter', 'expand'],
  ['Esc', 'clear or close'],
  ['Shift →', 'widen the selected range'],
  ['← → ↑ ↓', 'move on the map'],
  ['+ - 0', 'zoom or fit the map'],
  ['?', 'show this list'],
];

const SECOND_KEY_MS = 1_200;

export function listenKeys(actions: KeyActions): void {
  let since = -Infinity; // when `g` was pressed
  const single: Record<string, () => void> = {
    '/': actions.palette,
    '?': actions.help,
    t: actions.theme,
    f: actions.filter,
    r: actions.typeRange,
    '[': () => actions.range(-1),
    ']': () => actions.range(1),
    ' ': actions.pause,
    Escape: actions.escape,
  };
  addEventListener('keydown', (event) => {
    if ((event.ctrlKey || event.metaKey) && event.key.toLowerCase() === 'k') {
      event.preventDefault();
      return actions.palette();
    }
    if (event.defaultPrevented || event.ctrlKey || event.metaKey || event.altKey || isCaptured(event)) return;
    const armed = event.timeStamp - since < SECOND_KEY_MS;
    since = -Infinity;
    if (armed && actions.go(event.key)) return event.preventDefault();
    if (event.key === 'g') {
      since = event.timeStamp;
      return;
    }
    const run = single[event.key];
    if (!run || (event.key === ' ' && pressable(event.target))) return;
    if (event.key !== 'Escape') event.preventDefault();
    run();
  });
}

function isCaptured(event: KeyboardEvent): boolean {
  if (document.querySelector('dialog[open]')) return true;
  const target = event.target;
  if (!(target instanceof HTMLElement) || !/^(INPUT|SELECT|TEXTAREA)$/.test(target.tagName)) return false;
  if (event.key === 'Escape') target.blur();
  return true;
}

/** Whether Space already activates the target. */
function pressable(target: EventTarget | null): boolean {
  return target instanceof HTMLElement && target.closest('button, a, summary, [role=button]') !== null;
}
