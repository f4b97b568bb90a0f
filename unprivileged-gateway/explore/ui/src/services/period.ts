// Loads the figures of services for the chosen time. They are live for up to the last 15 minutes, and are counted from
// the stored records for any other range.
import type { Query } from '../api/client';
import type { FiguresPeriod, NodeAnswer } from '../api/types';
import type { PageContext } from '../app';
import { h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { Pace } from '../search/pace';
import { coverageNotice } from '../search/status';
import { nodesNotice } from '../shell/nodes';
import { routeOf } from '../shell/router';
import type { TimeWindow } from '../timewindow';
import { isUserActive } from '../user_activity';

const MINUTES_MAX = 15;
const REFRESH_MS = 3_000;
const IDLE_REFRESH_FACTOR = 5;
const RANGE_REFRESH_MS = 30_000;
const RANGE_WAIT_MS = 60_000;

/** The live figures have whole minutes, of which the current one is not over yet. */
const minutesOf = ({ range_s }: TimeWindow): number => Math.min(MINUTES_MAX, Math.ceil(range_s / 60) + 1);

/** Calls `load` now, when the time window changes, and regularly while it is live. Returns a function that reloads. */
export function keepLoading(
  { app: { time }, scope }: PageContext,
  load: (query: Query, signal: AbortSignal) => Promise<void>,
): () => void {
  const nextSignal = scope.successiveSignals();
  const pace = new Pace();
  let isLoading = false;
  const reload = () => {
    const signal = nextSignal();
    if (!time.isRecent) {
      isLoading = false;
      const query = { scope: 'cluster', ...time.toQuery(null), wait_ms: RANGE_WAIT_MS };
      return void pace.run(() => load(query, signal), RANGE_REFRESH_MS);
    }
    isLoading = true;
    void load({ scope: 'cluster', minutes: minutesOf(time) }, signal).finally(() => (isLoading &&= signal.aborted));
  };
  let ticks = 0;
  scope.add(time.changed.on(reload));
  scope.every(REFRESH_MS, () => {
    const isDue = time.isRecent
      ? !isLoading && (ticks % IDLE_REFRESH_FACTOR === 0 || isUserActive())
      : time.live && pace.isDue;
    if (ticks++ === 0 || isDue) reload();
  });
  return reload;
}

export const periodText = ({ from_ms, to_ms, searched }: FiguresPeriod): string =>
  searched
    ? `stored records from ${format.interval([from_ms, to_ms])}`
    : `figures from ${format.hourMinute(from_ms)} to now`;

export const whenOf = ({ searched }: FiguresPeriod): string =>
  searched ? 'in this time range' : 'in the last 15 minutes';

/** Says which nodes and which part of the time range the figures lack. */
export const periodNotice = ({ searched }: FiguresPeriod, nodes: NodeAnswer[] = []): Child =>
  searched ? coverageNotice(searched) : nodesNotice(nodes);

/** Returns the links between the two views of the services. */
export function views(current: 'services' | 'map'): HTMLElement {
  const view = (page: 'services' | 'map', label: string) =>
    h('a', { href: routeOf(page), 'aria-current': page === current && 'true' }, label);
  return h('div.seg', { role: 'group', 'aria-label': 'View' }, view('services', 'List'), view('map', 'Map'));
}
