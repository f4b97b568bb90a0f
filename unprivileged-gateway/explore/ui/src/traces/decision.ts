// Says whether tail sampling has sent a trace, and by which policy.
import { getJson } from '../api/client';
import type { TraceDecision, TraceDecisions, TraceResponse } from '../api/types';
import { fill, h } from '../dom/element';
import * as format from '../dom/format';

/** The reasons for which a trace is sent although no policy has chosen it. */
const OTHER_REASONS = new Map([
  ['_unreachable', 'because a member could not be reached'],
  ['_memory', 'because memory was short'],
  ['_release', 'by a release'],
]);

/** Returns the words that follow "kept" or "sent". */
export const policyName = (policy: string): string =>
  OTHER_REASONS.get(policy) ?? `by the policy ${format.shown(policy)}`;

function sentence({ destination, state, policy }: TraceDecision): string {
  const to = format.shown(destination);
  switch (state) {
    case 'sent':
      return `Sent to ${to} ${policyName(policy ?? '')}.`;
    case 'undecided':
      return `Tail sampling for ${to} has not decided yet.`;
    case 'not_chosen':
      return `No policy has chosen this trace, so ${to} gets it only by a release.`;
    case 'unknown':
      return `This node does not have the decision for ${to}.`;
  }
}

/** Returns a paragraph that gets its text when the gateway has responded. */
export function decision({ trace_id, spans }: TraceResponse, signal: AbortSignal): HTMLElement {
  const el = h('p.dim', { testid: 'decision' });
  const ends = spans.map((span) => format.nanosToMs(span.end_ns));
  const ended_ms = Math.round(ends.reduce((a, b) => Math.min(a, b)));
  getJson<TraceDecisions>('sampling/trace', { trace_id, ended_ms }, signal).then(
    ({ destinations }) => fill(el, destinations.map(sentence).join(' ')),
    (cause: unknown) => fill(el, `The decision of tail sampling is not available: ${format.messageOf(cause)}`),
  );
  return el;
}
