// The traces that a search of the WALs has found for one query. The gateway returns them newest first.
import type { Query } from '../api/client';
import type { TraceSummary } from '../api/types';
import { Search } from '../search/search';
import { durationOf } from './list';

/** The gateway reads at most this many spans for a page. */
const PAGE_SPANS = 100;
/** A search for the newest traces pauses after this many further ones, until the user asks for more. */
const STEP_TRACES = 300;
const KEPT_TRACES_MAX = 3_000;
/** A poll repeats this much time, because a span is sent only after it has ended. */
const LATE_MS = 60_000;
/** If that time has more than a page of spans, a poll repeats only the usual delay of a sender. */
const USUAL_DELAY_MS = 10_000;
const POLL_PAGES_MAX = 5;

/** Combines two summaries of one trace, each of which may know only a part of its spans. */
function merged(a: TraceSummary, b: TraceSummary): TraceSummary {
  const first = a.start_ms < b.start_ms || (a.start_ms === b.start_ms && a.duration_ms > b.duration_ms) ? a : b;
  const endOf = (t: TraceSummary) => t.start_ms - first.start_ms + t.duration_ms;
  return {
    ...first,
    duration_ms: Math.max(endOf(a), endOf(b)),
    spans: Math.max(a.spans, b.spans),
    errors: Math.max(a.errors, b.errors),
    service_ms: durationOf(a) > durationOf(b) ? a.service_ms : b.service_ms,
  };
}

/** Adds summaries to those by trace ID. */
export function addTraces(known: Map<string, TraceSummary>, traces: TraceSummary[]): void {
  for (const trace of traces) known.set(trace.trace_id, merged(known.get(trace.trace_id) ?? trace, trace));
}

export const newestFirst = (a: TraceSummary, b: TraceSummary): number => b.start_ms - a.start_ms;
export const slowestFirst = (a: TraceSummary, b: TraceSummary): number => durationOf(b) - durationOf(a);

export class FoundTraces {
  readonly search: Search<TraceSummary>;
  readonly traces = new Map<string, TraceSummary>();
  /** The number of slowest traces that are wanted, or 0 if the newest are wanted. */
  readonly #slowest: number;
  /** Whether traces have arrived faster than the polls could read them. */
  hasHoles = false;
  /** The number of traces that the user has asked for. */
  wanted = 0;
  #min_ms = 0;
  #polled_ms: number;

  constructor(query: Query, slowest: number, now_ms: number, signal: AbortSignal) {
    this.search = new Search('traces', { ...query, limit: PAGE_SPANS }, signal);
    [this.#slowest, this.#polled_ms] = [slowest, now_ms];
  }

  get isFull(): boolean {
    return !this.#slowest && this.traces.size >= KEPT_TRACES_MAX;
  }

  /** Searches further. The slowest traces are searched in the whole range, with a minimum duration that rises. */
  searchOn(changed: () => void): Promise<void> {
    this.wanted = this.traces.size + STEP_TRACES;
    return this.search.run((records) => {
      this.add(records);
      const last = this.#slowest ? this.#sorted()[this.#slowest] : undefined;
      const { has_more, reached_ms } = this.search.searched;
      if (last && has_more && durationOf(last) > this.#min_ms)
        this.search.continueAt(reached_ms, { min_ms: (this.#min_ms = durationOf(last)) });
      return this.isFull || (!this.#slowest && this.traces.size >= this.wanted);
    }, changed);
  }

  /** Adds the newest traces since the last poll, and returns how many of them are new. */
  async poll(now_ms: number): Promise<number> {
    let [added, pages] = [0, 0];
    const searched = await this.search.follow(this.#polled_ms - LATE_MS, (records, reached_ms) => {
      added += this.add(records);
      return reached_ms < this.#polled_ms - USUAL_DELAY_MS || ++pages >= POLL_PAGES_MAX;
    });
    this.hasHoles ||= pages >= POLL_PAGES_MAX && searched?.has_more === true;
    if (searched) this.#polled_ms = now_ms;
    return added;
  }

  /** Returns the number of new traces. Above the limit, those that would be listed last are forgotten. */
  add(traces: TraceSummary[]): number {
    const before = this.traces.size;
    addTraces(this.traces, traces);
    const added = this.traces.size - before;
    if (this.traces.size > KEPT_TRACES_MAX)
      for (const { trace_id } of this.#sorted().slice(KEPT_TRACES_MAX)) this.traces.delete(trace_id);
    return added;
  }

  #sorted(): TraceSummary[] {
    return [...this.traces.values()].sort(this.#slowest ? slowestFirst : newestFirst);
  }
}
