// One cause of usage: its figures, its labels, and the rules that would reduce it, each with its effect and its text.
import { getJson } from '../api/client';
import type { RuleOffer, UsageCause, UsageCauses, UsageFlow, UsageLabel } from '../api/types';
import { fill, h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { copyableBlock, head, segments } from '../dom/parts';
import { table, type Column } from '../dom/table';
import { errorNotice, skeleton } from '../placeholders';
import { showEffect } from './effect';
import { causeName, figureColumns, nounOf, userText } from './figures';

const ACTIONS: Record<string, string> = {
  hold: 'Keep on disk only',
  sample: 'Sample',
  count: 'Count instead of sending',
  merge: 'Merge repeats',
  sum: 'Remove a label',
  drop: 'Drop',
  delete: 'Delete the attribute',
};
const PERCENTS = [1, 10, 50].map((percent) => [percent, `Send ${percent} %`] as const);
const DEFAULT_PERCENT = 10;
const FORMS = [
  ['yaml', 'gateway.yaml'],
  ['helm', 'Helm values'],
  ['nix', 'NixOS'],
  ['test', 'Test'],
] as const;
type Form = (typeof FORMS)[number][0];
/** These labels tell the parts of one histogram or summary apart, so they cannot be removed. */
const STRUCTURAL_LABELS = ['le', 'quantile'];

const LABEL_COLUMNS: Column<UsageLabel>[] = [
  ['Label', (label) => h('code', userText(label.name)), 'lead'],
  ['Values', (label) => format.int(label.values), 'r'],
  ['Earlier', (label) => (label.earlier_values === null ? '–' : format.int(label.earlier_values)), 'r'],
];

export function showCause(usage: UsageCauses, flow: UsageFlow, cause: UsageCause, signal: AbortSignal): Child {
  const columns: Column<UsageCause>[] = [
    [nounOf([flow], cause.is_attribute), causeName, 'lead'],
    ...figureColumns<UsageCause>([flow]),
  ];
  return [
    h('div.tw', table('Selected row', columns, [cause])),
    cause.labels.length > 0 && h('div.tw.gap', table('Labels', LABEL_COLUMNS, cause.labels)),
    cause.actions.length > 0
      ? chooser(usage, flow, cause, signal)
      : h('p.dim.gap', 'No rule can be offered for these records.'),
  ];
}

function chooser(usage: UsageCauses, flow: UsageFlow, cause: UsageCause, pageSignal: AbortSignal): Child {
  const removable = cause.labels.map(({ name }) => name).filter((name) => !STRUCTURAL_LABELS.includes(name));
  const labels = new Set(removable.slice(0, 1));
  let [action, percent] = ['', DEFAULT_PERCENT];
  let request: AbortController | undefined;
  const result = h('div', { role: 'status', testid: 'offer' });

  const load = (): void => {
    request?.abort();
    request = new AbortController();
    const signal = AbortSignal.any([pageSignal, request.signal]);
    percentChoice.hidden = action !== 'sample';
    labelChoice.hidden = action !== 'sum';
    if (action === 'sum' && !labels.size) return fill(result, h('p.dim', 'Select the labels to remove.'));
    const { namespace, service, level, name } = cause;
    const selection = { destination: flow.destination, signal: flow.signal, namespace, service, level, name };
    const except = cause.except.join('\n');
    const range = { scope: 'cluster', from_ms: usage.from_ms, to_ms: usage.to_ms };
    const query = { action, ...selection, except, ...range, percent, labels: [...labels].join(',') };
    fill(result, skeleton([120, 160]));
    getJson<RuleOffer>('usage/rule', query, signal).then(
      (offer) => fill(result, showEffect(offer.effect), texts(offer)),
      (error) => signal.aborted || fill(result, errorNotice(error, load)),
    );
  };

  const percents = segments<number>('Share to send', PERCENTS, percent, (value) => {
    percent = value;
    load();
  });
  const percentChoice = h('div.row', { hidden: true }, percents.el);
  const checkbox = (name: string): Child => {
    const toggle = (): void => {
      if (!labels.delete(name)) labels.add(name);
      load();
    };
    return h(
      'label',
      h('input', { type: 'checkbox', checked: labels.has(name), onchange: toggle }),
      ' ',
      userText(name),
    );
  };
  const labelChoice = h('div.row', { hidden: true, role: 'group', 'aria-label': 'Remove' }, removable.map(checkbox));
  const offered = cause.actions.map((name) => [name, ACTIONS[name] ?? name] as const);
  const actions = segments<string>('Action', offered, action, (value) => {
    action = value;
    load();
  });
  return h(
    'section.sec',
    head('What can be done', 'this shows the effect and the lines of configuration, and changes nothing'),
    h('div.row.actions', actions.el),
    percentChoice,
    labelChoice,
    result,
  );
}

function texts(offer: RuleOffer): Child {
  const block = copyableBlock(offer.yaml, 'Rule');
  const forms = FORMS.filter(([form]) => offer[form] !== null);
  const choice = segments<Form>('Form', forms, 'yaml', (form) => block.show(offer[form] ?? ''));
  return h('section.sec', head('The rule', null, choice.el), block.el);
}
