// The timeline of the Services page. It has one row for each incident, for each service with deploys, and for each
// destination that a node could not deliver to.
import type { Cause, Outage, ServiceSummary, ServicesResponse, StatusResponse } from '../api/types';
import { timeTicks } from '../chart/axis';
import { h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { head, stateMark, type State } from '../dom/parts';
import { routeOf } from '../shell/router';
import type { Range } from '../timewindow';
import { during, labelOfStart, named, serviceRoute } from './figures';
import { allOf, hitOf, incidentRoute, timesOf } from './incidents';

const ROWS_MAX = 8;
const TICKS = 6;

interface Entry {
  since_ms: number;
  /** The end, which is null if it goes on. A deploy ends when it begins. */
  until_ms: number | null;
  text: string;
  href: string;
}

interface Row {
  state: State;
  label: Child;
  entries: Entry[];
}

function incidentRow(cause: Cause): Row {
  const text = `${cause.text}, ${timesOf(cause)}; ${hitOf(cause)}`;
  return {
    state: cause.symptom === 'errors' ? 'risk' : 'wait',
    label: named(cause.text),
    entries: [{ since_ms: cause.since_ms ?? 0, until_ms: cause.until_ms, text, href: incidentRoute(cause) }],
  };
}

function deployRow({ name, starts }: ServiceSummary): Row {
  const entries = starts
    .filter((start) => start.is_deploy)
    .map((start) => ({
      since_ms: start.at_ms,
      until_ms: start.at_ms,
      text: `${labelOfStart(start)} at ${format.time(start.at_ms)}`,
      href: `${serviceRoute(name)}&compare=versions`,
    }));
  return { state: 'off', label: [named(name), h('span.dim', ' deploy')], entries };
}

function outageRows(outages: readonly Outage[], hasOthers: boolean): Row[] {
  const rows = new Map<string, Row>();
  for (const { node, destination, since_ms, until_ms, text } of outages) {
    const name = hasOthers ? `${destination} from ${node}` : destination;
    const row = rows.get(name) ?? { state: 'wait', label: [named(name), h('span.dim', ' no delivery')], entries: [] };
    const words = `no delivery to ${name} ${during(since_ms, until_ms, format.time)}: ${text}`;
    row.entries.push({ since_ms, until_ms, text: words, href: routeOf('overview') });
    rows.set(name, row);
  }
  return [...rows.values()];
}

export function timeline(response: ServicesResponse, status: StatusResponse | null, [from, to]: Range): Child {
  const percent = (ms: number) => Math.max(0, Math.min(100, (100 * (ms - from)) / (to - from)));
  const isShown = (entry: Entry) => entry.since_ms <= to && (entry.until_ms ?? to) >= from;
  const outages = [...(status?.outages ?? []), ...(status?.nodes?.outages ?? [])];
  const kinds = [
    allOf(response).map(incidentRow),
    outageRows(outages, Boolean(status?.nodes)),
    response.services.map(deployRow),
  ].map((rows) => rows.filter((row) => row.entries.some(isShown)));

  const bar = ({ since_ms, until_ms, text, href }: Entry) => {
    const style = { left: `${percent(since_ms)}%`, width: `${percent(until_ms ?? to) - percent(since_ms)}%` };
    const label = format.shown(text);
    return h('a', { href, style, class: since_ms === until_ms && 'moment', title: label, 'aria-label': label });
  };
  const row = ({ state, label, entries }: Row) =>
    h(
      'div.lane-row',
      { 'data-state': state },
      h('span.name', stateMark(state), label),
      h('span.bars', entries.filter(isShown).map(bar)),
    );

  const { at, step_s } = timeTicks(from, to, TICKS);
  const tick = (ms: number) =>
    h('span', { style: { left: `${percent(ms)}%` } }, (step_s < 60 ? format.time : format.hourMinute)(ms));
  const axis = h('div.lane-row.axis', { 'aria-hidden': 'true' }, h('span'), h('span.bars', at.map(tick)));
  const omitted = kinds.reduce((sum, rows) => sum + Math.max(0, rows.length - ROWS_MAX), 0);
  const isEmpty = kinds.every((rows) => rows.length === 0);
  const note = isEmpty
    ? 'no incident, deploy or delivery failure in this time range'
    : omitted > 0 && `${format.counted(omitted, 'more row')} omitted`;
  return h(
    'section.timeline',
    { 'aria-label': 'Timeline' },
    head('Timeline', note),
    !isEmpty && [kinds.map((rows) => rows.slice(0, ROWS_MAX).map(row)), axis],
  );
}
