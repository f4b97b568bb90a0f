// A search of the WALs of all nodes or of an archive, which is read page by page and can be stopped and continued.
import { address, getJson, type Query } from '../api/client';
import { remember, saved } from '../api/saved';
import type { Searched } from '../api/types';
import { messageOf } from '../dom/format';
import { readSoFar } from './archive';

type Kind = 'logs' | 'spans' | 'traces';

interface SearchPage<T> {
  records: T[];
  next: string;
  searched: Searched;
}

export const NOT_SEARCHED: Searched = {
  has_more: true,
  reached_ms: 0,
  unreadable: 0,
  deleted_before_ms: null,
  nodes: [],
};

/** Adds a later page to the earlier ones. A node that has failed once keeps its error, because records are missing. */
export function continued(earlier: Searched, later: Searched): Searched {
  const nodes = new Map(later.nodes.map((node) => [node.name, node]));
  for (const node of earlier.nodes) if (node.error !== null || !nodes.has(node.name)) nodes.set(node.name, node);
  return {
    ...later,
    unreadable: earlier.unreadable + later.unreadable,
    deleted_before_ms: later.deleted_before_ms ?? earlier.deleted_before_ms,
    nodes: [...nodes.values()],
    ...(later.archive && { archive: readSoFar(earlier.archive, later.archive) }),
  };
}

export class Search<T> {
  searched = NOT_SEARCHED;
  isRunning = false;
  /** Why the latest `follow` has failed, or empty. */
  followError = '';
  readonly #kind: Kind;
  readonly #signal: AbortSignal;
  readonly #isSaved: boolean;
  #query: Query;
  /** Replaces the end of the range after `continueAt`. */
  #end: Query = {};
  #cursor = '';
  #pages = 0;
  /** Identifies the latest `run`. The response that an earlier one waits for is ignored. */
  #runId = 0;

  /** `isSaved` says whether the records belong to a saved view. */
  constructor(kind: Kind, query: Query, signal: AbortSignal, isSaved = true) {
    [this.#kind, this.#query, this.#signal, this.#isSaved] = [kind, query, signal, isSaved];
  }

  /** Passes each page to `take`, until that returns true or the range ends. `changed` reports the progress. */
  async run(take: (records: T[]) => boolean, changed?: () => void): Promise<void> {
    const [runId, path] = [++this.#runId, `search/${this.#kind}`];
    this.isRunning = this.searched.has_more;
    changed?.();
    try {
      while (this.isRunning) {
        const page = await getJson<SearchPage<T>>(
          path,
          { ...this.#query, ...this.#end, cursor: this.#cursor },
          this.#signal,
          false,
        );
        if (runId !== this.#runId) return;
        if (this.#isSaved) remember(address(path, this.#query), this.#signal, ++this.#pages);
        this.#cursor = page.next;
        this.searched = continued(this.searched, page.searched);
        this.isRunning = !take(page.records) && page.searched.has_more;
        changed?.();
      }
    } catch (cause) {
      if (runId === this.#runId) this.stop();
      this.#signal.throwIfAborted();
      changed?.();
      // A saved view has only the pages that had been read.
      if (!saved || !this.#pages) throw cause;
    }
  }

  stop(): void {
    this.#runId++;
    this.isRunning = false;
  }

  /** Continues backwards from `to_ms`, with a changed filter. Records of that millisecond may come again. */
  continueAt(to_ms: number, change: Query = {}): void {
    this.#query = { ...this.#query, ...change };
    this.#end = { to_ms };
    this.#cursor = '';
    this.searched = { ...this.searched, has_more: true, reached_ms: to_ms };
  }

  /**
   * Searches the records since `from_ms` once more, to find those that have arrived. Returns how far it has come, or
   * null if it has failed.
   */
  async follow(from_ms: number, take: (records: T[], reached_ms: number) => boolean): Promise<Searched | null> {
    const query = { ...this.#query, from_ms: Math.max(Math.round(from_ms), Number(this.#query['from_ms'])) };
    const recent = new Search<T>(this.#kind, query, this.#signal, false);
    try {
      await recent.run((records) => take(records, recent.searched.reached_ms));
    } catch (cause) {
      this.followError = messageOf(cause);
      return null;
    }
    this.followError = '';
    this.include(recent);
    return recent.searched;
  }

  /** Adds the nodes of another search whose records are shown together with those of this one. */
  include(other: Search<T>): void {
    this.searched = { ...this.searched, nodes: continued(this.searched, other.searched).nodes };
  }
}
