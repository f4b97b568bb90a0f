// The banner of an incident: its sentence, its times, what differs from the normal traces, and the links to the
// evidence.
import type { Cause, SpanReference } from '../api/types';
import { h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { routeOf } from '../shell/router';
import { rangeToArg } from '../timewindow';
import { during, keyOfNode, mapRoute, named, nodeLink, serviceRoute, to } from './figures';

const BANNERS_MAX = 6;

export interface Incidents {
  causes: readonly Cause[];
  unexplained: readonly Cause[];
}

/** Returns those that go on first. */
export const allOf = ({ causes, unexplained }: Incidents): Cause[] =>
  [...causes, ...unexplained].sort((a, b) => Number(a.until_ms !== null) - Number(b.until_ms !== null));

const kindOf = ({ symptom }: Cause): string => (symptom === 'errors' ? 'failed' : 'slow');

/** The backlog of a queue is known only to the minute. */
export const timesOf = ({ since_ms, until_ms, wait_ms }: Cause): string =>
  since_ms === null ? '' : during(since_ms, until_ms, wait_ms === null ? format.time : format.hourMinute);

export const hitOf = (cause: Cause): string =>
  `about ${format.counted(cause.requests, cause.wait_ms === null ? `${kindOf(cause)} request` : 'message')}`;

const referenceArg = (span: SpanReference | null): string => (span ? `${span.trace_id}-${span.span_id}` : '');

export const pairRoute = ({ example, normal_example }: Cause): string =>
  routeOf('services', { bad: referenceArg(example), normal: referenceArg(normal_example) });

export function evidenceOf(cause: Cause): Child {
  const { traces, examined, example } = cause;
  if (!examined) return null;
  const words = traces
    ? `${traces} of ${examined} ${kindOf(cause)} traces show it`
    : `${examined} ${kindOf(cause)} traces were examined`;
  return [
    to(routeOf('traces', { id: example.trace_id, span: example.span_id }), words),
    cause.normal_example && to(pairRoute(cause), 'Compare with a normal trace'),
  ];
}

export const differencesOf = ({ differences }: Cause): Child =>
  differences.length > 0 &&
  h(
    'ul.differences',
    differences.map((text) => h('li', named(text))),
  );

function requestsOf(cause: Cause): Child {
  const { since_ms, until_ms, search } = cause;
  const time = since_ms !== null && until_ms !== null ? rangeToArg([since_ms, until_ms]) : '';
  return cause.requests > 0 && to(routeOf('traces', { q: search, time }), hitOf(cause));
}

/** Returns a banner for each of the first incidents. `actions` makes further links. */
export function banners(incidents: Incidents, actions: (cause: Cause) => Child): Child {
  const banner = (cause: Cause) =>
    h(
      'div.banner.cause',
      { class: cause.until_ms !== null ? 'over' : cause.symptom === 'errors' && 'risk', testid: 'cause' },
      h('span', h('b', named(cause.text)), cause.since_ms !== null && `, ${timesOf(cause)}`),
      differencesOf(cause),
      h('div.row.evidence', requestsOf(cause), evidenceOf(cause), actions(cause)),
    );

  const all = allOf(incidents);
  const others = all.slice(BANNERS_MAX).filter((cause) => incidents.causes.includes(cause));
  const rest = [...new Map(others.map((cause) => [keyOfNode(cause.origin), cause])).values()];
  const origin = (cause: Cause, at: number) => [at > 0 && ', ', nodeLink(cause.origin)];
  return [
    all.slice(0, BANNERS_MAX).map(banner),
    rest.length > 0 && h('p.t2.cause', 'Other errors or delays begin at ', rest.map(origin), '.'),
  ];
}

/** Returns the service whose page says the most. A callee that only has failed calls may have no page. */
export const serviceOf = ({ origin, service, version }: Cause): string =>
  origin.kind === 'service' && version !== null ? origin.name : service;

export const openCause = (cause: Cause): Child =>
  to(serviceRoute(serviceOf(cause)), ['Open ', named(serviceOf(cause))]);
export const showCause = (cause: Cause): Child => to(mapRoute(cause.origin), 'Show on the map');
