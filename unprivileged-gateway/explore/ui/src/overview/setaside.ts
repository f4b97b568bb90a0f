// The button that quarantines the records on which a destination keeps failing, so that the others can be delivered.
//
// It is shown only while such records exist, and asks for confirmation.
import { postJson } from '../api/client';
import type { DestinationStatus, SetAsideResponse } from '../api/types';
import type { PageContext } from '../app';
import { fill, h } from '../dom/element';
import { button } from '../dom/parts';
import { failsOnSome, nameOf } from '../status';
import { errorNotice } from '../placeholders';

export function setAside(
  { scope }: PageContext,
  first: DestinationStatus,
): { el: HTMLElement; update(d: DestinationStatus): void } {
  const el = h('div.aside', { testid: 'set-aside' });
  let since: number | null = null;

  const offer = () => fill(el, button('Set aside\u2026', confirm));
  const confirm = () => {
    const confirmButton = button('Set aside', () => void send());
    fill(
      el,
      h(
        'p',
        'The failing records will be quarantined so that the backlog can be delivered. You can send them again later.',
      ),
      confirmButton,
      button('Cancel', offer),
    );
    confirmButton.focus();
  };
  const send = async () => {
    fill(el, h('p.dim', { role: 'status' }, 'Setting aside\u2026'));
    try {
      await postJson<SetAsideResponse>(
        `wal/set-aside/${encodeURIComponent(first.kind)}/${encodeURIComponent(first.name)}`,
        {},
        scope.signal,
      );
      fill(el, h('p.dim', { role: 'status' }, 'The records will be quarantined at the next retry.'));
    } catch (cause) {
      if (!scope.signal.aborted) fill(el, errorNotice(cause, offer));
    }
  };

  return {
    el,
    update(d) {
      const now = failsOnSome(d) ? (d.suspects?.since_ms ?? 0) : null;
      if (now === since) return;
      since = now;
      if (now === null) fill(el);
      else offer();
      el.setAttribute('aria-label', `Records that ${nameOf(first)} fails on`);
    },
  };
}
