// Finds the neighbours of a line on disk, with one search backwards and one forwards in its file or stream.
import type { Query } from '../api/client';
import type { AroundResponse, LogLine } from '../api/types';
import { Search, continued } from '../search/search';
import type { Progress } from '../search/status';
import { identifier, timeOfId } from './identity';

/** The line is looked for among this many lines of its millisecond. */
const SAME_TIME_MAX = 20_000;
const PAGE_LINES_MIN = 200;

/** Returns the query string that selects the file or stream of a line, as `api::origin` defines it. */
export function originOf({ service, labels, metadata }: LogLine): string {
  const names = Object.keys(labels).filter((name) => name !== 'stream' && name !== 'level');
  const query = new URLSearchParams(service.includes(',') ? {} : { service });
  for (const name of [...names, 'filename', 'pod']) {
    const value = metadata[name] ?? labels[name];
    if (value) query.set(`label.${name}`, value);
  }
  return query.toString();
}

/** Calls `show` after each page. The response has no lines until the line itself is found. */
export async function searchAround(
  id: string,
  origin: Query,
  count: number,
  signal: AbortSignal,
  show: (response: AroundResponse, progress: Progress) => void,
): Promise<void> {
  const query = { ...origin, limit: Math.max(PAGE_LINES_MIN, count + 1) };
  const ms = timeOfId(id);
  const backwards = new Search<LogLine>('logs', { ...query, to_ms: ms }, signal);
  const forwards = new Search<LogLine>('logs', { ...query, from_ms: ms + 1, order: 'oldest' }, signal);
  const identify = identifier();
  // All lines, oldest first. The search backwards also returns the later lines of the same millisecond.
  const lines: LogLine[] = [];
  const position = () => lines.findIndex((line) => line.id === id);
  let [earlier, later] = [0, 0];
  const changed = () => {
    const at = position();
    const near = at < 0 ? [] : lines.slice(Math.max(0, at - count), at + count + 1);
    const isRunning = backwards.isRunning || forwards.isRunning;
    show(
      {
        lines: near.map((line) => ({ ...line, is_context: line.id !== id })),
        has_earlier: at > count,
        has_later: lines.length > at + count + 1,
      },
      { isRunning, searched: { ...continued(forwards.searched, backwards.searched), has_more: isRunning } },
    );
  };
  const takeEarlier = (records: LogLine[]) => {
    lines.unshift(...identify(records).reverse());
    earlier += records.length;
    const hasPassed = records.length > 0 && timeOfId(lines[0]?.id ?? '') < ms;
    return position() < 0 ? hasPassed || earlier > SAME_TIME_MAX : position() > count;
  };
  const takeLater = (records: LogLine[]) => {
    lines.push(...identify(records));
    return (later += records.length) > count;
  };
  await Promise.all([backwards.run(takeEarlier, changed), forwards.run(takeLater, changed)]);
}
