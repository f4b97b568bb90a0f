// The dialog that lists the keyboard shortcuts.
import { h } from '../dom/element';
import { KEYS } from './keyboard';

const JUMPS: readonly (readonly [string, string])[] = [
  ['g s', 'Services'],
  ['g w', 'Map'],
  ['g o', 'Overview'],
  ['g u', 'Usage'],
  ['g p', 'Profiles'],
  ['g l', 'Logs'],
  ['g t', 'Traces'],
  ['g m', 'Metrics'],
  ['g a', 'Targets'],
  ['g c', 'Cluster'],
  ['g b', 'Probe'],
  ['g f', 'Config'],
];

export function helpDialog(): HTMLDialogElement {
  const row = ([keys, what]: readonly [string, string]) =>
    h(
      'div',
      h('span', what),
      h(
        'span',
        keys.split(' ').map((key) => h('kbd', key)),
      ),
    );
  const close = h('button.btn', { onclick: () => dialog.close() }, 'Close');
  const dialog = h(
    'dialog',
    { id: 'help', 'aria-label': 'Keyboard shortcuts' },
    h(
      'div.pad',
      h('div.head', h('h2', 'Keyboard shortcuts'), h('span.push', close)),
      h('div.kc', KEYS.map(row), JUMPS.map(row)),
    ),
  );
  dialog.addEventListener('click', (e) => {
    if (e.target === dialog) dialog.close();
  });
  return dialog;
}
