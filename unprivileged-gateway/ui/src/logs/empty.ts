// The messages of a list of log lines that is empty.
import { h } from '../dom/element';
import * as format from '../dom/format';
import { link } from '../dom/parts';

export const noLines = (): HTMLElement =>
  h(
    'div.empty',
    h('p', 'No log lines have been received yet. They will appear here automatically.'),
    h('p.dim', 'See ', link('Overview', '#/overview'), ' for how to send data.'),
  );

/** `held_ms` is the time of the local view's oldest line if the chosen range begins before it, and otherwise 0. */
export const noMatch = (q: string, held_ms: number, clear: () => void): HTMLElement =>
  h(
    'div.empty',
    h(
      'p',
      'No log lines match in this time range. ',
      h('button.linklike', { type: 'button', onclick: clear }, 'Clear all filters'),
    ),
    held_ms > 0 &&
      h(
        'p',
        h('b', `The time before ${format.hourMinute(held_ms)} was not searched, `),
        'because the local view does not hold it. ',
        h('code', 'gateway logs --since all'),
        ' searches everything on disk.',
      ),
    q &&
      h(
        'p.dim',
        'The text or attributes of a line must contain every term of ',
        h('code', q),
        ', in any order. Case is ignored.',
      ),
  );
