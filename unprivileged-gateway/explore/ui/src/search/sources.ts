// Decides whether the local view is enough for a query of one signal, or whether the WALs must be searched.
//
// The local view responds at once, and announces new records. It is enough if no other node holds records, and the WAL
// holds nothing in the range that the local view lacks.
import { getJson } from '../api/client';
import type { CoveredRange, NodeAnswer, Searched } from '../api/types';
import type { PageContext } from '../app';

/** A range without records, for requests that only ask what is held. `held` sets them apart in a saved view. */
const NOTHING = { from_ms: 1, to_ms: 1, held: 1 };
const NODES_VALID_MS = 30_000;
/** The local view begins with its oldest record, which is a little later than the start of the time that it covers. */
const SLACK_MS = 30_000;

export class Sources {
  /** The name of the archive that is searched in place of the nodes, or empty. */
  readonly archive: string;
  readonly #context: PageContext;
  readonly #kind: string;
  readonly #changed: () => void;
  #nodes: Promise<NodeAnswer[]> | undefined;
  #asked_ms = 0;
  #hasOthers = false;

  /** `changed` is called when other nodes turn out to exist, so that the caller can load their records too. */
  constructor(context: PageContext, kind: 'logs' | 'traces' | 'processes', changed: () => void) {
    [this.#context, this.#kind, this.#changed] = [context, kind, changed];
    this.archive = kind === 'processes' ? '' : (context.args.get('archive') ?? '');
    if (this.archive) return;
    const isJoined = () => {
      const status = context.app.status();
      return status?.node.role === 'cluster' || Object.keys(status?.edges ?? {}).length > 0;
    };
    this.#hasOthers = isJoined();
    context.scope.add(context.app.stream.status.on(() => this.#learn(isJoined())));
    // The status does not list collectors, or edges that are not connected now.
    if (!this.#hasOthers) void this.#askNodes();
  }

  get hasOthers(): boolean {
    return this.#hasOthers;
  }

  get hasView(): boolean {
    return !this.archive && this.#context.app.status()?.view.enabled === true;
  }

  /** Whether the local view can never give the whole result. */
  get isAlwaysSearched(): boolean {
    return this.#hasOthers || !this.hasView;
  }

  /** Whether the range that begins at `from_ms` must be searched. */
  async isSearched(from_ms: number, signal: AbortSignal): Promise<boolean> {
    const isSearched = this.isAlwaysSearched || (await this.lacks(from_ms + SLACK_MS, signal));
    return isSearched || this.#hasOthers;
  }

  /** Whether the WAL holds records after `from_ms` that are older than the local view. */
  async lacks(from_ms: number, signal: AbortSignal, known?: CoveredRange): Promise<boolean> {
    const request = () => getJson<{ covers: CoveredRange }>(this.#kind, NOTHING, signal).catch(() => null);
    const covers = known ?? (await request())?.covers;
    signal.throwIfAborted();
    if (!covers || (covers.to_ms && covers.from_ms <= from_ms)) return false;
    const held_ms = (await this.#askNodes())[0]?.held_since_ms ?? Infinity;
    signal.throwIfAborted();
    return held_ms < (covers.from_ms || Infinity);
  }

  /** Returns no nodes if the request fails, so that the local view is still shown. */
  #askNodes(): Promise<NodeAnswer[]> {
    if (this.#nodes && Date.now() - this.#asked_ms < NODES_VALID_MS) return this.#nodes;
    this.#asked_ms = Date.now();
    const request = getJson<{ searched: Searched }>(`search/${this.#kind}`, NOTHING, this.#context.scope.signal);
    return (this.#nodes = request.then(
      ({ searched: { nodes } }) => {
        this.#learn(nodes.length > 1);
        return nodes;
      },
      () => {
        this.#asked_ms = 0;
        return [];
      },
    ));
  }

  #learn(hasOthers: boolean): void {
    if (!hasOthers || this.#hasOthers) return;
    this.#hasOthers = true;
    this.#changed();
  }
}
