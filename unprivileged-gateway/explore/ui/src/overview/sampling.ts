// Shows the ledgers of tail sampling, the traces that each policy has kept, and what keeps it from deciding.
import type { SamplerStatus, SamplingLedger, StatusResponse } from '../api/types';
import { h, region, type Child } from '../dom/element';
import * as format from '../dom/format';
import { table, type Column } from '../dom/table';
import { policyName } from '../traces/decision';
import type { Part } from './page';
import { section } from './section';

const TITLE = 'Tail sampling since startup';

const COLUMNS: readonly Column<SamplingLedger>[] = [
  ['Destination', (ledger) => [format.shown(ledger.destination), ' ', h('span.dim', ledger.signal)]],
  ['Undecided', (ledger) => format.int(ledger.undecided), 'r'],
  ['Chosen', (ledger) => format.int(ledger.chosen), 'r'],
  ['Not chosen', (ledger) => format.int(ledger.not_chosen), 'r'],
  ['Chosen late', (ledger) => format.int(ledger.late), 'r'],
  ['Damaged', (ledger) => format.int(ledger.damaged), 'r'],
];

function notes(sampler: SamplerStatus): Child[] {
  const to = format.shown(sampler.destination);
  const kept = Object.entries(sampler.kept_traces).filter(([policy, traces]) => traces || !policy.startsWith('_'));
  const counts = kept.map(([policy, traces]) => `${format.int(traces)} ${policyName(policy)}`);
  const missing = sampler.missing_members.map((name) => format.shown(name)).join(', ');
  return [
    h('p.dim.gap', `Traces that this member has kept for ${to}: ${counts.join(', ')}.`),
    missing && h('p.wait', `These members do not respond, or have other policies for ${to}: ${missing}.`),
    sampler.error && h('p.risk', `Nothing is chosen for ${to}: ${format.shown(sampler.error)}.`),
  ];
}

function content({ sampling }: StatusResponse): Child[] {
  if (!sampling?.length) return [];
  const ledgers = sampling.flatMap((sampler) => sampler.ledgers);
  return [h('div.tw', region('Tail sampling'), table('Tail sampling', COLUMNS, ledgers)), sampling.map(notes)];
}

export const sampling = (): Part => section('sampling', TITLE, content);
