// The table of log line counts by pattern. Each pattern links to exactly the lines that were counted for it.
import type { PatternsResponse } from '../api/types';
import { h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { table, trend, type Column } from '../dom/table';
import { coverageNotice } from '../search/status';
import { routeOf } from '../shell/router';

const TEXT_CHARS_MAX = 40;

const columns = (args: Record<string, string>): Column<PatternsResponse['patterns'][number]>[] => [
  [
    'Pattern',
    ({ pattern, filter, service, level }) => {
      const text = format.shown(pattern.trim() || '(empty)');
      const pattern_text = text.length > TEXT_CHARS_MAX ? `${[...text].slice(0, TEXT_CHARS_MAX).join('')}…` : text;
      return h(
        'a.linklike',
        { href: routeOf('logs', { ...args, service, level, pattern: filter, pattern_text }) },
        text,
      );
    },
    'lead',
  ],
  ['Service', (p) => format.shown(p.service)],
  ['Level', (p) => p.level],
  ['Lines', (p) => format.int(p.count), 'r'],
  ['Trend', (p) => trend(p.trend, p.level === 'error' ? 'risk' : '')],
  ['First seen', (p) => format.stamp(p.first_ms), 'r'],
];

/** `args` are the filters with which the patterns were counted. */
export function patternTable(
  { patterns, sampled, other, searched }: PatternsResponse,
  args: Record<string, string>,
): Child {
  const notes = [
    !patterns.length && 'No log lines match.',
    sampled && 'The counts are estimates, because the lines have too many different texts. ',
    other > 0 && `Other patterns account for ${format.counted(other, 'line')}.`,
  ];
  return h(
    'div.pad',
    searched && coverageNotice(searched),
    table('Patterns', columns(args), patterns),
    h('p.dim', notes),
  );
}
