// Placeholders for the loading, error and empty states. Errors and empty states tell the user what to do next.
import { h } from './dom/element';
import { messageOf } from './dom/format';
import { link, copyableBlock } from './dom/parts';

/** Returns grey blocks with the heights of the expected content, for use before the first response. */
export function skeleton(heights_px: readonly number[]): HTMLElement {
  return h(
    'div.skeleton',
    { role: 'status', 'aria-label': 'Loading' },
    heights_px.map((px) => h('div', { style: { height: `${px}px` } })),
  );
}

const DIM_AFTER_MS = 300;

/** Awaits a request, and dims the old content if the response is noticeably slow. */
export async function dimmed<T>(el: HTMLElement, request: Promise<T>): Promise<T> {
  const id = setTimeout(() => el.classList.add('dimmed'), DIM_AFTER_MS);
  try {
    return await request;
  } finally {
    clearTimeout(id);
    el.classList.remove('dimmed');
  }
}

/** Shows the gateway's error message, with a button if the request can be retried. */
export function errorNotice(cause: unknown, retry?: () => void): HTMLElement {
  return h(
    'div.empty',
    { role: 'alert', testid: 'trouble' },
    h('p', h('b', 'Request failed: '), messageOf(cause)),
    retry && h('p.dim', h('button.linklike', { onclick: retry }, 'Retry')),
  );
}

/** Explains how to enable the local view. */
export function localViewOff(file: string | undefined): HTMLElement {
  return h(
    'div.empty',
    { testid: 'view-off' },
    h('p.big', 'The local view is disabled.'),
    h(
      'p.t2',
      'Records are accepted, stored and delivered, but this page needs the local view. To see them here, ' +
        'add this line to ',
      h('code', file ?? 'the configuration file'),
      ' and restart the gateway:',
    ),
    copyableBlock('local_view: { max: 64MiB }', 'Line to add').el,
    h('p.dim', 'This keeps the last 15 minutes, up to 64 MiB. ', link('Active configuration', '#/config')),
  );
}
