// The messages of a list of log lines that is empty.
import { type Query, getJson } from '../api/client';
import type { WhyResponse } from '../api/types';
import { fill, h } from '../dom/element';
import * as format from '../dom/format';
import { keyValues, link, withCode } from '../dom/parts';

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

/** Says what has become of the lines of the pod or the service in `query`. It is null if that names neither. */
export function whyEmpty({ namespace, pod, service, from_ms }: Query, signal: AbortSignal): HTMLElement | null {
  if (!pod && !service) return null;
  const el = h('div.empty', { 'data-testid': 'why', 'aria-live': 'polite' });
  const show = ({ steps, conclusion, nodes }: WhyResponse) => {
    const absent = nodes.filter((node) => node.error !== null).map((node) => node.name);
    fill(
      el,
      h('p', withCode(conclusion)),
      keyValues(steps.map(({ step, text }) => [format.shown(step), withCode(text)])),
      absent.length > 0 && h('p.dim', `No response from ${format.shown(absent.join(', '))}.`),
    );
  };
  getJson<WhyResponse>('why', { namespace, from_ms, ...(pod ? { pod } : { service }) }, signal, false).then(
    show,
    (error: unknown) => fill(el, h('p.dim', `The cause is not known: ${format.shown(String(error))}`)),
  );
  return el;
}
