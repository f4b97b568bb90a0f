// Groups the lines that a search has found by pattern, because the gateway does that only for its local view.
//
// Only words with a digit are variable. That rule can be written as a term of a search, which selects the same lines.
import type { LogLine, LogPattern, PatternsResponse } from '../api/types';
import type { Range } from '../timewindow';
import { timeOfId } from './identity';

const READ_CHARS_MAX = 600;
const PATTERN_CHARS_MAX = 120;
const PATTERNS_PER_LEVEL = 100;
const TREND_PARTS = 15;
/** Stands for a variable word. It is a digit, so no constant text contains it. */
const VARIABLE = '0';

/** Returns a `/regex/` without the spaces and quotes that would end a term. */
function termOf(shape: string, isCut: boolean): string {
  const parts = [...shape].map((c) =>
    c === VARIABLE ? '(?-u:\\w*\\d\\w*)' : /\w/.test(c) ? c : `\\x{${c.codePointAt(0)?.toString(16)}}`,
  );
  return `/(?-i)^${parts.join('')}${isCut ? '' : '$'}/`;
}

export function patternsOf(
  lines: LogLine[],
  [from, to]: Range,
): Pick<PatternsResponse, 'patterns' | 'sampled' | 'other'> {
  const groups = new Map<string, LogPattern>();
  for (const { id, line, service, level } of lines) {
    const chars = [...line.slice(0, READ_CHARS_MAX).replace(/\w+/g, (word) => (/\d/.test(word) ? VARIABLE : word))];
    const isCut = chars.length > PATTERN_CHARS_MAX || line.length > READ_CHARS_MAX;
    const shape = chars.slice(0, PATTERN_CHARS_MAX).join('');
    const [key, ms] = [JSON.stringify([service, level, shape, isCut]), timeOfId(id)];
    const group = groups.get(key) ?? {
      service,
      level,
      pattern: shape.replaceAll(VARIABLE, '<*>') + (isCut ? '…' : ''),
      filter: termOf(shape, isCut),
      count: 0,
      first_ms: ms,
      trend: Array<number>(TREND_PARTS).fill(0),
    };
    const part = Math.max(0, Math.min(TREND_PARTS - 1, Math.floor((TREND_PARTS * (ms - from)) / (to - from))));
    group.trend[part] = (group.trend[part] ?? 0) + 1;
    group.count++;
    group.first_ms = Math.min(group.first_ms, ms);
    groups.set(key, group);
  }
  // Each level has its own limit, so that errors are never displaced by other lines.
  const ranks = new Map<string, number>();
  const patterns = [...groups.values()]
    .sort((a, b) => b.count - a.count)
    .filter(({ level }) => (ranks.set(level, (ranks.get(level) ?? 0) + 1).get(level) ?? 0) <= PATTERNS_PER_LEVEL);
  return { patterns, sampled: false, other: patterns.reduce((rest, { count }) => rest - count, lines.length) };
}
