// The columns of figures that the tables of destinations, senders and causes share.
import type { UsageCause, UsageFigures, UsageFlow } from '../api/types';
import { h, type Child } from '../dom/element';
import * as format from '../dom/format';
import type { Column } from '../dom/table';

/** A growth of at least this share is marked. */
const NOTABLE_GROWTH = 0.5;

/** The size by which a backend charges: series for metrics, and otherwise bytes. */
export const sizeOf = (figures: UsageFigures): number => figures.series ?? figures.bytes;

const NOUNS: Record<string, string> = { logs: 'Pattern', traces: 'Span name', metrics: 'Metric' };

/** Returns what the rows of some flows are. */
export function nounOf(flows: readonly UsageFlow[], isAttribute = false): string {
  const [only, ...others] = new Set(flows.map((flow) => NOUNS[flow.signal] ?? 'Profile'));
  return isAttribute ? 'Attribute' : only && !others.length ? only : 'Pattern, span or metric';
}

export const money = (amount: number): string => amount.toFixed(2);

export const signed = (share: number): string =>
  Math.abs(share) < 0.0005 ? '0 %' : `${share > 0 ? '+' : '−'}${format.percent(Math.abs(share))}`;

export const userText = (text: string): Child => (text ? h('bdi', format.shown(text)) : h('span.dim', '(none)'));

export const causeName = ({ level, name }: Pick<UsageCause, 'level' | 'name'>): Child => [
  level && [h('span.dim', `[${format.shown(level)}]`), ' '],
  h('code', userText(name)),
];

export const signalMark = (signal: string): Child => [h('span.sw', { class: signal }), signal];

function growth({ growth: share, is_new }: UsageFigures): Child {
  if (is_new) return h('span.wait', 'new');
  if (share === null) return h('span.dim', { title: 'The earlier range is not stored.' }, '–');
  return h('span', { class: share >= NOTABLE_GROWTH && 'wait' }, signed(share));
}

/** Returns the columns that have a value in any of `flows`. */
export function figureColumns<T extends { figures: UsageFigures }>(flows: readonly UsageFlow[]): Column<T>[] {
  const columns: Column<T>[] = [
    ['Records', (row) => format.int(row.figures.records), 'r'],
    ['Bytes', (row) => format.bytes(row.figures.bytes), 'r'],
  ];
  if (flows.some((flow) => flow.figures.series !== null))
    columns.push(['Series', ({ figures: { series } }) => (series === null ? '–' : format.int(series)), 'r']);
  columns.push(['Growth', (row) => growth(row.figures), 'r']);
  if (flows.some((flow) => flow.figures.cost_per_month !== null))
    columns.push(['Per month', ({ figures: { cost_per_month: cost } }) => (cost === null ? '–' : money(cost)), 'r']);
  return columns;
}
