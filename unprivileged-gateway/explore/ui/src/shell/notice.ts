// The banner that appears while the gateway is unreachable or denies access. The last data stays visible, dimmed.
import { RETRY_MS, type Stream } from '../api/stream';
import type { StatusResponse } from '../api/types';
import { h, type Child } from '../dom/element';
import { time } from '../dom/format';

export function linkNotice(stream: Stream, status: StatusResponse | null): Child {
  const retry = `The web UI retries every ${RETRY_MS / 1000} s and reconnects automatically.`;
  if (stream.link === 'gone') {
    const old = status ? `The data below was last updated at ${time(status.now_ms)}. ` : '';
    return h('div.banner.lost', { testid: 'gone' }, h('b', 'The gateway is not responding.'), h('span', old, retry));
  }
  if (stream.link === 'unauthorised') {
    return h(
      'div.banner.lost',
      { testid: 'unauthorised' },
      h('b', 'Authentication required.'),
      h(
        'span',
        `Response: ${stream.why}. `,
        h('button.linklike', { onclick: () => location.reload() }, 'Sign in again'),
      ),
    );
  }
  return null;
}
