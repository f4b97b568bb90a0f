// Finds runs of equal sibling spans, such as one statement that is run for each row, which the waterfall shows as one.
import type { Placed } from './tree';

const RUN_MIN = 5;

export const statementOf = ({ span }: Placed): string =>
  String(span.attributes['db.query.text'] ?? span.attributes['db.statement'] ?? '');

/** Returns each run under its first span. Spans that have failed or have children are never part of one. */
export function runsOf<T extends Placed>(spans: readonly T[]): Map<T, T[]> {
  const keyOf = (p: T) =>
    p.children || p.span.status === 'error'
      ? null
      : [p.span.parent_id, p.span.service, p.span.name, statementOf(p).replace(/'[^']*'|\d+/g, '?')].join('\n');
  const runs: T[][] = [];
  let last: string | null = null;
  for (const p of spans) {
    const key = keyOf(p);
    if (key !== null && key === last) runs.at(-1)?.push(p);
    else runs.push([p]);
    last = key;
  }
  return new Map(runs.flatMap((run) => (run[0] && run.length >= RUN_MIN ? [[run[0], run] as const] : [])));
}
