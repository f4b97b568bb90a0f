// The lines that a search of the WALs has found for one query, with their counts. The gateway does not count on disk.
//
// The lines are always those from the end of the range back to the time that the search has reached, without holes.
import type { Query } from '../api/client';
import type { LogFacets, LogHistogram, LogLine } from '../api/types';
import { Search } from '../search/search';
import type { Range } from '../timewindow';
import { identifier, timeOfId } from './identity';

const PAGE_LINES = 500;
/** A search pauses after this many further lines, until the user asks for more. */
const STEP_LINES = 2_000;
const KEPT_LINES_MAX = 20_000;
/** A poll repeats this much time, because senders and edges deliver in batches. */
const LATE_MS = 30_000;
const COLUMNS = 90;

export class FoundLines {
  readonly search: Search<LogLine>;
  readonly #lines = new Map<string, LogLine>();
  #identify = identifier();
  #polled_ms: number;
  #isPolling = false;

  constructor(query: Query, now_ms: number, signal: AbortSignal) {
    this.search = new Search('logs', { ...query, limit: PAGE_LINES }, signal);
    this.#polled_ms = now_ms;
  }

  get lines(): LogLine[] {
    return [...this.#lines.values()];
  }

  get isFull(): boolean {
    return this.#lines.size >= KEPT_LINES_MAX;
  }

  /** Searches further. `take` gets the new lines of each page, newest first. */
  searchOn(take: (lines: LogLine[]) => void, changed: () => void): Promise<void> {
    const wanted = this.#lines.size + STEP_LINES;
    return this.search.run((records) => {
      take(this.#add(this.#identify(records)));
      return this.#lines.size >= wanted || this.isFull;
    }, changed);
  }

  /** Returns the lines since the last poll, newest first, and whether others before them are missing. */
  async poll(now_ms: number): Promise<[LogLine[], boolean]> {
    if (this.#isPolling) return [[], false];
    this.#isPolling = true;
    let lines: LogLine[] = [];
    // One page has more lines than the list.
    const searched = await this.search.follow(
      this.#polled_ms - LATE_MS,
      (records) => (lines = identifier()(records)).length > 0,
    );
    this.#isPolling = false;
    if (!searched) return [[], false];
    const fresh = this.#add(lines);
    const hasHole = searched.has_more && searched.reached_ms > this.#polled_ms;
    this.#polled_ms = now_ms;
    if (hasHole || this.#lines.size > KEPT_LINES_MAX + STEP_LINES) {
      this.search.stop();
      this.search.continueAt(searched.has_more ? searched.reached_ms : Math.round(now_ms - LATE_MS));
      this.#identify = identifier();
      this.#lines.clear();
      this.#add(lines);
    }
    return [fresh, hasHole];
  }

  #add(lines: LogLine[]): LogLine[] {
    const fresh = lines.filter((line) => !this.#lines.has(line.id));
    for (const line of fresh) this.#lines.set(line.id, line);
    return fresh;
  }
}

export interface Counts {
  facets: LogFacets;
  histogram: LogHistogram;
  total: number;
  oldest_ms: number;
}

/** Counts the lines that are not older than the chart's `range`. */
export function countLines(lines: LogLine[], [from, to]: Range): Counts {
  const step_ms = Math.ceil((to - from) / COLUMNS / 1000) * 1000;
  const t0_ms = from - (from % step_ms);
  // A service may be named like a property of every object.
  const none = () => Object.create(null) as Record<string, never>;
  const facets: LogFacets = { level: none(), service: none() };
  const histogram: LogHistogram = { t0_ms, step_ms, levels: none() };
  let [total, oldest_ms] = [0, Infinity];
  for (const line of lines) {
    const ms = timeOfId(line.id);
    if (ms < from) continue;
    total++;
    oldest_ms = Math.min(oldest_ms, ms);
    for (const kind of ['level', 'service'] as const) facets[kind][line[kind]] = (facets[kind][line[kind]] ?? 0) + 1;
    const column = Math.min(COLUMNS + 1, Math.floor((ms - t0_ms) / step_ms));
    const counts = (histogram.levels[line.level] ??= Array<number>(COLUMNS + 2).fill(0));
    counts[column] = (counts[column] ?? 0) + 1;
  }
  return { facets, histogram, total, oldest_ms };
}
