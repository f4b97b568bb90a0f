// The table of log line counts by pattern. Each pattern links to its lines.
import type { PatternsResponse } from '../api/types';
import { h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { table, trend, type Column } from '../dom/table';
import { routeOf } from '../shell/router';

const PHRASES_MAX = 8;

function searchOf(pattern: string): string {
  const phrases = pattern
    .split(/<\*>|"/)
    .map((part) => part.trim())
    .filter((part) => /\p{L}/u.test(part));
  return phrases
    .slice(0, PHRASES_MAX)
    .map((part) => `"${part}"`)
    .join(' ');
}

const COLUMNS: Column<PatternsResponse['patterns'][number]>[] = [
  [
    'Pattern',
    ({ pattern, service, level }) =>
      h(
        'a.linklike',
        { href: routeOf('logs', { service, level, q: searchOf(pattern) }) },
        format.shown(pattern.trim()) || '(empty)',
      ),
    'lead',
  ],
  ['Service', (p) => format.shown(p.service)],
  ['Level', (p) => p.level],
  ['Lines', (p) => format.int(p.count), 'r'],
  ['Trend', (p) => trend(p.trend, p.level === 'error' ? 'risk' : '')],
  ['First seen', (p) => format.time(p.first_ms), 'r'],
];

export function patternTable({ patterns, sampled, other }: PatternsResponse): Child {
  const notes = [
    !patterns.length && 'No log lines match.',
    sampled && 'Counts for frequent levels are estimated from a sample. ',
    other > 0 && `Other patterns account for ${format.counted(other, 'line')}.`,
  ];
  return h('div.pad', null, table('Patterns', COLUMNS, patterns), h('p.dim', null, notes));
}
