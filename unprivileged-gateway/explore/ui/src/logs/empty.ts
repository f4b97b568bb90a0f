// The messages of a list of log lines that is empty.
import { h } from '../dom/element';
import * as format from '../dom/format';
import { link } from '../dom/parts';

export const noLines = (): HTMLElement =>
  h(
    'div.empty',
    h('p', 'No log lines are stored. New ones will appear here automatically.'),
    h('p.dim', 'See ', link('Overview', '#/overview'), ' for how to send data.'),
  );

/** `held_ms` is the time of the oldest line that is held if the chosen range begins before it, and otherwise 0. */
export const noMatch = (held_ms: number, clear: () => void): HTMLElement =>
  h(
    'div.empty',
    h('p', 'No log lines match in this time range. ', h('button.linklike', { onclick: clear }, 'Clear all filters')),
    held_ms > 0 &&
      h(
        'p',
        h('b', `The time before ${format.stamp(held_ms).slice(0, -3)} was not searched, `),
        'because it is no longer stored. ',
        h('code', 'storage.retain'),
        ' keeps delivered lines on disk for longer.',
      ),
  );
