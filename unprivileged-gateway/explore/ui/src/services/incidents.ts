// The banner of an incident: its headline, its times, and what differs from normal. Each line links to its evidence.
import type { Cause, IncidentLine, SpanReference } from '../api/types';
import { h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { routeOf } from '../shell/router';
import { rangeToArg } from '../timewindow';
import { during, mapRoute, named, serviceRoute, to } from './figures';

const BANNERS_SHOWN = 4;
const LINES_SHOWN = 3;
const INTERNAL = "; no incident, because no requests at the system's entry suffer";

export interface Incidents {
  causes: readonly Cause[];
  unexplained: readonly Cause[];
}

/** Returns those that go on first. */
export const allOf = ({ causes, unexplained }: Incidents): Cause[] =>
  [...causes, ...unexplained].sort((a, b) => Number(a.until_ms !== null) - Number(b.until_ms !== null));

const kindOf = ({ symptom }: Cause): string => (symptom === 'errors' ? 'failed' : 'slow');
const isMarkedCall = ({ examined, lines }: Cause): boolean => examined === 0 && Boolean(lines[0]?.callee);

/** The backlog of a queue and the delay of a marked call are known only to the minute. */
export function timesOf(cause: Cause): string {
  const isCoarse = cause.wait_ms !== null || (isMarkedCall(cause) && cause.symptom === 'delay');
  const show = isCoarse ? format.hourMinute : format.time;
  return cause.since_ms === null ? '' : during(cause.since_ms, cause.until_ms, show);
}

export function hitOf(cause: Cause): string {
  const noun = cause.wait_ms === null ? `${kindOf(cause)} ${isMarkedCall(cause) ? 'call' : 'request'}` : 'message';
  return `about ${format.counted(cause.requests, noun)}`;
}

export const referenceArg = (span: SpanReference | null): string => (span ? `${span.trace_id}-${span.span_id}` : '');

const exampleRoute = (bad: SpanReference, normal: SpanReference | null): string =>
  normal
    ? routeOf('services', { bad: referenceArg(bad), normal: referenceArg(normal) })
    : routeOf('traces', { id: bad.trace_id, span: bad.span_id });

function searchRoute({ since_ms, until_ms, search }: Cause): string {
  const time = since_ms !== null && until_ms !== null ? rangeToArg([since_ms, until_ms]) : '';
  return routeOf('traces', { q: search, time });
}

export const incidentRoute = (cause: Cause): string =>
  cause.examined
    ? exampleRoute(cause.example, cause.lines[0]?.normal_example ?? cause.normal_example)
    : searchRoute(cause);

function lineRoute(line: IncidentLine, cause: Cause): string {
  // A new call has no counterpart, and any normal trace shows that.
  if (line.example) return exampleRoute(line.example, line.normal_example ?? cause.normal_example);
  if (line.kind === 'deploy') return routeOf('services', { name: line.service, compare: 'versions' });
  return isMarkedCall(cause) && line.callee ? searchRoute(cause) : serviceRoute(line.service, line.route);
}

/** What the user has folded or unfolded. It outlasts new figures, and a visit to the evidence. */
const choices = new Map<string, boolean>();

function fold(key: string, isOpenAtFirst: boolean, label: Child, ...content: Child[]): HTMLElement {
  const summary = h('summary', { onclick: () => choices.set(key, !details.open) }, label);
  const details = h('details', { open: choices.get(key) ?? isOpenAtFirst }, summary, content);
  return details;
}

/** The start of an incident can still move while it goes on. */
const keyOf = ({ text, service, until_ms }: Cause): string => JSON.stringify([text, service, until_ms]);

export function linesOf(cause: Cause): Child {
  const title = `The share of the ${cause.symptom === 'errors' ? 'failures' : 'extra time'} that this accounts for`;
  const items = cause.lines.map((line) => {
    const hasShare = line.kind !== 'deploy' && line.kind !== 'rate';
    const share = hasShare ? h('span', { title }, format.percent(line.share, 0)) : h('span');
    return h('li', h('a', { href: lineRoute(line, cause) }, share, ' ', h('span.linklike', named(line.text))));
  });
  if (!items.length) return cause.examined > 0 && h('p.t2', 'No difference from the normal traces was found.');

  const rest = items.splice(LINES_SHOWN);
  const more = format.counted(rest.length, 'more line');
  return h(
    'div.differences',
    h('ol', items),
    rest.length > 0 && fold(`lines ${keyOf(cause)}`, false, more, h('ol', { start: LINES_SHOWN + 1 }, rest)),
  );
}

export function evidenceOf(cause: Cause): Child {
  const { traces, examined, example } = cause;
  const words = traces
    ? `${traces} of ${examined} ${kindOf(cause)} traces show the first line`
    : `${examined} ${kindOf(cause)} traces were examined`;
  return examined ? to(exampleRoute(example, null), words) : h('span', 'no trace was examined');
}

/** Returns a banner for each incident, of which only the first is unfolded. `actions` makes further links. */
export function banners(incidents: Incidents, actions: (cause: Cause) => Child): Child {
  const banner = (cause: Cause, at: number) => {
    const headline = [
      h('b', named(cause.text)),
      cause.since_ms !== null && `, ${timesOf(cause)}`,
      cause.is_internal && INTERNAL,
    ];
    const links = [cause.requests > 0 && to(searchRoute(cause), hitOf(cause)), evidenceOf(cause), actions(cause)];
    return h(
      'div.banner.cause',
      {
        class: cause.until_ms !== null ? 'over' : cause.symptom === 'errors' && !cause.is_internal && 'risk',
        testid: 'cause',
      },
      fold(keyOf(cause), at === 0, headline, linesOf(cause), h('div.row.evidence', links)),
    );
  };

  const shown = allOf(incidents).map(banner);
  const rest = shown.splice(BANNERS_SHOWN);
  const more = rest.length > 0 && fold('incidents', false, format.counted(rest.length, 'more incident'), rest);
  return shown.length > 0 && h('div.incidents', shown, more);
}

/** Returns the service whose page says the most. A callee that only has failed calls may have no page. */
export const serviceOf = ({ origin, service, version }: Cause): string =>
  origin.kind === 'service' && version !== null ? origin.name : service;

export const openCause = (cause: Cause): Child =>
  to(serviceRoute(serviceOf(cause)), ['Open ', named(serviceOf(cause))]);
export const showCause = (cause: Cause): Child => to(mapRoute(cause.origin), 'Show on the map');
