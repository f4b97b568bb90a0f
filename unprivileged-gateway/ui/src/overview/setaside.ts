// The remedy for a destination that fails on some records: they go to quarantine, and the others get through.
//
// Requires a confirmation, and shows where the records are afterwards. Shown only while there is something to set aside.
import { postJson } from '../api/client';
import type { DestinationStatus, SetAsideAnswer } from '../api/types';
import type { PageContext } from '../app';
import { fill, h } from '../dom/element';
import { button } from '../dom/parts';
import { failsOnSome, nameOf } from '../health';
import { errorNotice } from '../placeholders';

export function setAside(
  { scope }: PageContext,
  first: DestinationStatus,
): { el: HTMLElement; update(d: DestinationStatus): void } {
  const el = h('div.aside', { 'data-testid': 'set-aside' });
  let since: number | null = null;

  const offer = () => fill(el, button('Set aside\u2026', confirm));
  const confirm = () => {
    const go = button('Set aside', () => void send());
    fill(
      el,
      h(
        'p',
        null,
        'These records go to quarantine, and what waits behind them is sent. From quarantine they can be sent again.',
      ),
      go,
      button('Leave them', offer),
    );
    go.focus();
  };
  const send = async () => {
    fill(el, h('p.dim', { role: 'status' }, 'Setting aside\u2026'));
    try {
      await postJson<SetAsideAnswer>(
        `wal/set-aside/${encodeURIComponent(first.kind)}/${encodeURIComponent(first.name)}`,
        {},
        scope.signal,
      );
      fill(el, h('p.dim', { role: 'status' }, 'They go to quarantine with the next try.'));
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
