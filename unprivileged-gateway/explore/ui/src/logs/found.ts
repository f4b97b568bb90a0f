// The lines that a search of the WALs has found for one query.
//
// The lines are always those from the end of the range back to the time that the search has reached, without holes.
import type { Query } from '../api/client';
import type { LogLine } from '../api/types';
import { Search } from '../search/search';
import { identifier } from './identity';

const PAGE_LINES = 500;
/** The lines are remembered to recognise them in a poll. Above this number the older ones are forgotten. */
const KEPT_LINES_MAX = 20_000;
/** A poll repeats this much time, because senders and edges deliver in batches. */
const LATE_MS = 30_000;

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

  get size(): number {
    return this.#lines.size;
  }

  /** Searches until `wanted` lines are found. `take` gets the new lines of each page, newest first. */
  searchOn(wanted: number, take: (lines: LogLine[]) => void, changed: () => void): Promise<void> {
    return this.search.run((records) => {
      take(this.#add(this.#identify(records)));
      return this.#lines.size >= wanted;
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
    if (hasHole || this.#lines.size > KEPT_LINES_MAX) {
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
