// Estimates how fast the WAL fills, from the last minute of history, and how long its space will last.
import type { StatusResponse } from './api/types';
import type { History } from './history';
import { catchingUp, isStalled, isView } from './status';

/** Recent rates of the WAL. A rate that is not yet known is NaN. */
export interface WalRates {
  /** The growth of the backlog in bytes per second, which is negative while it shrinks. */
  growth_bps: number;
  /** Received bytes per second, by signal. */
  inflow_bps: Partial<Record<string, number>>;
}

/** The fraction of a signal's disk share at which senders are refused. It matches the store's `PUSH_REFUSED_FROM`. */
export const REFUSED_FROM = 0.85;
const LOOK_BACK_MS = 60_000;
const YEAR_S = 365 * 86_400;

export function walRatesOf(status: StatusResponse, history: History): WalRates {
  const inflow_bps: WalRates['inflow_bps'] = {};
  for (const source of status.sources)
    inflow_bps[source.signal] = (inflow_bps[source.signal] ?? 0) + (history.sourceRate(source, 'bytes') || 0);
  return { growth_bps: growth(status, history), inflow_bps };
}

/** Measures the backlog instead of file sizes, which drop a segment at a time and would make the estimate jump. */
function growth(status: StatusResponse, history: History): number {
  const now = history.last('waiting_bytes');
  for (let back = LOOK_BACK_MS; back >= 5_000; back -= 5_000) {
    const then = history.at('waiting_bytes', status.now_ms - back);
    if (Number.isFinite(then) && Number.isFinite(now)) return (now - then) / (back / 1000);
  }
  return NaN;
}

/** Returns the seconds until the WAL is full at the current rate, or Infinity if it is not growing. */
export function secondsToFull(status: StatusResponse, rates: WalRates): number {
  const hasBacklog = (signal: string) =>
    status.destinations.some(
      (d) => !isView(d) && (isStalled(d) || catchingUp(d)) && d.signals.some((s) => s === signal),
    );
  const backloggedInflows = Object.entries(rates.inflow_bps).filter(([signal]) => hasBacklog(signal));
  const inflow = backloggedInflows.reduce((sum, [, rate = 0]) => sum + rate, 0);
  if (fullest(status) >= REFUSED_FROM) return 0;
  return rates.growth_bps > 0
    ? secondsToRefusal(
        status,
        Object.fromEntries(backloggedInflows.map(([signal, rate = 0]) => [signal, (rates.growth_bps * rate) / inflow])),
      )
    : Infinity;
}

/** Returns the seconds until any signal is refused. Each can use its guarantee and the unused shared space. */
export function secondsToRefusal(status: StatusResponse, growth_bps: WalRates['inflow_bps']): number {
  const wals = Object.entries(status.signals).map(([signal, s]) => ({
    rate: growth_bps[signal] || 0,
    bytes: s.bytes ?? 0,
    guarantee: s.guarantee_bytes ?? 0,
    capacity: s.capacity_bytes ?? 0,
  }));
  const refuses = (seconds: number) => {
    const sharedBytes = (wal: (typeof wals)[number]) =>
      Math.max(0, wal.bytes + wal.rate * seconds - Math.max(wal.bytes, wal.guarantee));
    const all = wals.reduce((sum, wal) => sum + sharedBytes(wal), 0);
    return wals.some(
      (wal) =>
        wal.rate > 0 &&
        wal.bytes + wal.rate * seconds >= REFUSED_FROM * Math.max(wal.guarantee, wal.capacity - all + sharedBytes(wal)),
    );
  };
  let [low, high] = [0, YEAR_S];
  while (low < high) {
    const middle = Math.floor((low + high) / 2);
    [low, high] = refuses(middle) ? [low, middle] : [middle + 1, high];
  }
  return low < YEAR_S ? low : Infinity;
}

/** Returns the fill level of the signal that is closest to its limit. */
export const fullest = (status: StatusResponse): number =>
  Math.max(0, ...Object.values(status.signals).map((s) => s.fill ?? 0));
