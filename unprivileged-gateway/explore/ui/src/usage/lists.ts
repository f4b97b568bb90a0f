// The tables that lead from the destinations to a namespace, a service and a cause.
import type { UsageCause, UsageCauses, UsageFigures, UsageFlow, UsageSender } from '../api/types';
import { h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { head, link } from '../dom/parts';
import { table, type Column } from '../dom/table';
import { nodesNotice } from '../shell/nodes';
import { routeOf } from '../shell/router';
import { causeName, figureColumns, nounOf, signalMark, sizeOf, userText } from './figures';

const PLACE_KEYS = ['destination', 'signal', 'namespace', 'service', 'cause', 'compare'] as const;
const LARGEST_SHOWN = 10;
const SENDERS_SHOWN = 20;
const CAUSES_SHOWN = 200;
const ATTRIBUTES_SHOWN = 20;
const LABELS_SHOWN = 3;
/** Records that start later than the range by more than this are reported. */
const LATE_START_MS = 60_000;

/** What the URL selects. An empty value selects everything. */
export type Place = Record<(typeof PLACE_KEYS)[number], string>;

export const placeOf = (args: URLSearchParams): Place =>
  Object.fromEntries(PLACE_KEYS.map((key) => [key, args.get(key) ?? ''])) as Place;

type CauseRow = UsageCause & { flow: UsageFlow };

const routeOfFlow = ({ destination, signal }: UsageFlow | Place, compare: string, more: Partial<Place> = {}): string =>
  routeOf('usage', { destination, signal, compare, ...more });

export const causeOf = (flow: UsageFlow, place: Place): UsageCause | undefined =>
  [...flow.causes, ...flow.attributes].find(({ id }) => id === place.cause);

export function crumbs(place: Place): Child {
  const { destination, signal, namespace, service, compare } = place;
  const links = [
    link('All destinations', routeOf('usage', { compare })),
    destination && link(userText(`${destination}, ${signal}`), routeOfFlow(place, compare)),
    namespace && link(userText(namespace), routeOfFlow(place, compare, { namespace })),
    service && link(userText(service), routeOfFlow(place, compare, { namespace, service })),
  ].filter(Boolean);
  const separated = links.map((one, index) => [index > 0 && h('span.dim', ' › '), one]);
  return h('nav.path', { 'aria-label': 'Selection' }, destination && separated);
}

/** Says what the figures lack, and which metrics exceed their limit of series. */
export function notices(usage: UsageCauses, place: Place, shown: UsageFlow | undefined): Child {
  const start_ms = Math.max(...(shown ? [shown] : usage.flows).map((flow) => flow.from_ms));
  const isGone = shown ? place.cause && !causeOf(shown, place) : place.destination;
  return [
    nodesNotice(usage.nodes),
    isGone && h('div.banner', 'The selected records are not among those of this time range.'),
    shown?.archive &&
      h('p.dim', { testid: 'archived' }, [
        'The archive ',
        userText(shown.archive),
        ' gets all of these records, so holding them back loses none.',
      ]),
    usage.overflows.map(({ metric, stage, label }) =>
      h(
        'div.banner.nodes',
        { testid: 'series-overflow' },
        h('b', userText(metric), ' has too many series.'),
        h('span', 'Its label ', h('code', label), ' has grown. The stage ', h('code', stage), ' adds up the excess.'),
      ),
    ),
    usage.is_estimate && h('p.dim', 'These figures are estimated from a part of the records.'),
    start_ms > usage.from_ms + LATE_START_MS &&
      h(
        'p.dim',
        `${shown ? 'The' : 'Some'} stored records start at ${format.stamp(start_ms)}. `,
        h('code', 'storage.retain'),
        ' sets how long they are kept.',
      ),
  ];
}

const shareOf = (figures: UsageFigures, flow: UsageFlow): number => sizeOf(figures) / (sizeOf(flow.figures) || 1);

function causeTable(rows: CauseRow[], flows: UsageFlow[], compare: string): Child {
  const lead = (row: CauseRow): Child => {
    const route = routeOfFlow(row.flow, compare, { namespace: row.namespace, service: row.service, cause: row.id });
    const labels = row.labels.slice(0, LABELS_SHOWN).map((it) => `${format.shown(it.name)} (${format.int(it.values)})`);
    return [link(causeName(row), route), labels.length > 0 && h('div.dim', labels.join(', '))];
  };
  const destination: Column<CauseRow> = ['Destination', (row) => userText(row.flow.destination)];
  const noun = nounOf(flows, rows[0]?.is_attribute);
  const columns: Column<CauseRow>[] = [
    [noun, lead, 'lead'],
    ['Service', (row) => userText(row.service)],
    ...(flows.length > 1 ? [destination] : []),
    ['Share', (row) => format.percent(shareOf(row.figures, row.flow)), 'r'],
    ...figureColumns<CauseRow>(flows),
  ];
  return h('div.tw', table(noun, columns, rows));
}

const causesOf = (flow: UsageFlow): CauseRow[] => flow.causes.map((cause) => ({ ...cause, flow }));

export function showFlows({ flows }: UsageCauses, { compare }: Place): Child {
  if (!flows.length)
    return h(
      'div.empty',
      h('p', 'No records of this time range are stored for a destination.'),
      h(
        'p.dim',
        'Usage needs a destination, and the delivered records that are kept by ',
        h('code', 'storage.retain'),
        '.',
      ),
    );
  const columns: Column<UsageFlow>[] = [
    ['Destination', (flow) => link(h('b', userText(flow.destination)), routeOfFlow(flow, compare)), 'lead'],
    ['Signal', (flow) => signalMark(flow.signal)],
    ...figureColumns<UsageFlow>(flows),
  ];
  // Money is the only measure that compares series with bytes.
  const hasPrices = flows.every((flow) => flow.figures.cost_per_month !== null);
  const weight = ({ figures }: CauseRow): number => (hasPrices ? (figures.cost_per_month ?? 0) : figures.bytes);
  const causes = flows.flatMap(causesOf).sort((a, b) => weight(b) - weight(a));
  return [
    h('div.tw', table('Destinations', columns, flows)),
    flows.every((flow) => flow.figures.cost_per_month === null) &&
      h('p.dim.gap', 'To estimate costs, set ', h('code', 'usage.price_per_gb'), '.'),
    causes.length > 0 &&
      h(
        'section.sec',
        head('The largest', 'select one to see what can be done'),
        causeTable(causes.slice(0, LARGEST_SHOWN), flows, compare),
      ),
  ];
}

export function showFlow(flow: UsageFlow, { namespace, service, compare }: Place): Child {
  const isSelected = (row: UsageSender): boolean =>
    (!namespace || row.namespace === namespace) && (!service || row.service === service);
  const senders = flow.senders.filter(isSelected);
  const causes = causesOf(flow).filter(isSelected);
  const attributes = flow.attributes.filter(isSelected).map((attribute) => ({ ...attribute, flow }));
  const narrowing = (text: string, more: Partial<Place>): Child =>
    text ? link(userText(text), routeOfFlow(flow, compare, more)) : userText(text);
  const columns: Column<UsageSender>[] = [
    ['Service', (row) => narrowing(row.service, { namespace: row.namespace, service: row.service }), 'lead'],
    ['Namespace', (row) => narrowing(row.namespace, { namespace: row.namespace })],
    ['Share', (row) => format.percent(shareOf(row.figures, flow)), 'r'],
    ...figureColumns<UsageSender>([flow]),
  ];
  const rest = (count: number, noun: string): Child =>
    count > 0 && h('p.dim.gap', `${format.counted(count, noun)} not shown. Run "gateway usage --limit" to list more.`);
  return [
    h('div.tw', table('Senders', columns, senders.slice(0, SENDERS_SHOWN))),
    rest(senders.length - SENDERS_SHOWN, 'smaller sender'),
    causes.length > 0 &&
      h(
        'section.sec',
        head(`${nounOf([flow])}s`, 'select one to see what can be done'),
        causeTable(causes.slice(0, CAUSES_SHOWN), [flow], compare),
        rest(causes.length - CAUSES_SHOWN, 'smaller row'),
      ),
    attributes.length > 0 &&
      h(
        'section.sec',
        head('Attributes', 'their bytes are a part of those above'),
        causeTable(attributes.slice(0, ATTRIBUTES_SHOWN), [flow], compare),
        rest(attributes.length - ATTRIBUTES_SHOWN, 'smaller attribute'),
      ),
  ];
}
