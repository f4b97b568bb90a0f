// Shows what each stage of process has done, and names the rules and destinations that have matched nothing.
import type { RuleStatus, StatusResponse } from '../api/types';
import { h, region, type Child } from '../dom/element';
import * as format from '../dom/format';
import { table, type Column } from '../dom/table';
import { nameOf } from '../status';
import type { Part } from './page';
import { section } from './section';

function details(rule: RuleStatus): Child {
  if (rule.failure) return h('span.wait', format.shown(rule.failure));
  return rule.seen > 0 && rule.matched === 0 ? h('span.wait', 'has matched nothing') : null;
}

const COLUMNS: readonly Column<RuleStatus>[] = [
  ['Stage', (rule) => [format.shown(rule.name), ' ', h('span.dim', `${rule.action}, ${rule.signal}`)]],
  ['Seen', (rule) => format.int(rule.seen), 'r'],
  ['Matched', (rule) => format.int(rule.matched), 'r'],
  ['Changed', (rule) => format.int(rule.changed), 'r'],
  ['Failed', (rule) => format.int(rule.failed), 'r'],
  ['Details', details],
];

function content(status: StatusResponse): Child[] {
  const unmatched = status.destinations.filter((d) => d.has_matched_nothing);
  return [
    status.rules?.length ? h('div.tw', region('Rules'), table('Rules', COLUMNS, status.rules)) : null,
    unmatched.map((d) =>
      h('p.wait.gap', `The "where" of ${nameOf(d)} has matched none of ${format.counted(d.unwanted, 'record')}.`),
    ),
  ];
}

export const rules = (): Part => section('rules', 'Rules since startup', content);
