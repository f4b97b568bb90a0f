// Shows what a change of the rules would have done to the stored records, on the pages Usage and Config.
import type { FlowEffect, RuleEffect, TakenMessage, UsageFigures } from '../api/types';
import { h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { withCode } from '../dom/parts';
import { table, type Column } from '../dom/table';
import { nodesNotice } from '../shell/nodes';
import { causeName, money, signalMark, signed, userText } from './figures';

type Figure = readonly [string, (figures: UsageFigures) => number | null, (value: number) => string];

const FIGURES: Figure[] = [
  ['Records', (figures) => figures.records, format.int],
  ['Bytes', (figures) => figures.bytes, format.bytes],
  ['Series', (figures) => figures.series, format.int],
  ['Per month', (figures) => figures.cost_per_month, money],
];

function change([, read, show]: Figure, flow: FlowEffect): Child {
  const [before, after] = [read(flow.before), read(flow.after)];
  if (before === null || after === null) return '–';
  return [`${show(before)} → `, h('b', show(after)), before > 0 && h('span.dim', ` (${signed(after / before - 1)})`)];
}

const MESSAGE_COLUMNS: Column<TakenMessage>[] = [
  ['Message', ({ level, message }) => causeName({ level, name: message }), 'lead'],
  ['Service', (row) => userText(row.service)],
  ['Records', (row) => format.int(row.records), 'r'],
];

function messages(title: string, rows: TakenMessage[], otherRecords: number): Child {
  return [
    rows.length > 0 && [h('p.gap', h('b', title)), h('div.tw', table('Messages', MESSAGE_COLUMNS, rows))],
    otherRecords > 0 && h('p.dim.gap', `So are ${format.counted(otherRecords, 'record')} with other messages.`),
  ];
}

function examples(flow: FlowEffect): Child {
  const text = (record: string | null): Child =>
    record === null ? h('span.dim', 'not sent') : h('code', userText(record));
  const columns: Column<FlowEffect['examples'][number]>[] = [
    [`Sent to ${format.shown(flow.destination)} now`, (example) => text(example.before), 'lead'],
    ['With the change', (example) => text(example.after), 'lead'],
  ];
  return [
    flow.lost_errors > 0 &&
      h(
        'div.banner.risk.nodes.gap',
        { testid: 'lost-errors' },
        h('b', `${format.counted(flow.lost_errors, 'error')} would no longer reach `, userText(flow.destination), '.'),
        h(
          'span',
          flow.error_examples.map((example) => h('div', text(example))),
        ),
      ),
    messages(`Changed for ${format.shown(flow.destination)}`, flow.changed_messages, flow.other_changed_records),
    messages(`No longer sent to ${format.shown(flow.destination)}`, flow.messages, flow.other_records),
    flow.examples.length > 0 && [
      h('p.gap', h('b', 'Examples')),
      h('div.tw', table('Examples', columns, flow.examples)),
    ],
  ];
}

export function showEffect(effect: RuleEffect): Child {
  const figures = FIGURES.filter(([, read]) => effect.flows.some((flow) => read(flow.before) !== null));
  const columns: Column<FlowEffect>[] = [
    ['Destination', (flow) => userText(flow.destination), 'lead'],
    ['Signal', (flow) => signalMark(flow.signal)],
    ...figures.map((figure): Column<FlowEffect> => [figure[0], (flow) => change(figure, flow), 'r']),
  ];
  const estimate = effect.is_estimate ? ', estimated from a part of them' : '';
  return h(
    'div.gap',
    { testid: 'effect' },
    nodesNotice(effect.nodes),
    effect.warnings.map((warning) => h('div.banner.risk.nodes', { testid: 'rule-warning' }, format.shown(warning))),
    h(
      'p.dim',
      `The effect on the records received from ${format.interval([effect.from_ms, effect.to_ms])}${estimate}:`,
    ),
    effect.flows.length
      ? h('div.tw.gap', table('Effect', columns, effect.flows))
      : h('p', 'Every destination would get the same.'),
    effect.flows.map(examples),
    messages('Not sent now, and no longer stored', effect.unsent_messages, effect.other_unsent_records),
    effect.notes.map((note) => h('p.dim.gap', withCode(note))),
  );
}
