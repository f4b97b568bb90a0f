// Estimates how fast the WAL fills, from the last minute of history.
import type { StatusResponse } from './api/types';
import type { History } from './history';
import type { WalRates } from './health';

const LOOK_BACK_MS = 60_000;

export function walRatesOf(status: StatusResponse, history: History): WalRates {
  const inflow_bps: WalRates['inflow_bps'] = {};
  for (const source of status.sources)
    inflow_bps[source.signal] = (inflow_bps[source.signal] ?? 0) + (history.sourceRate(source, 'bytes') || 0);
  const signals = [...new Set(status.sources.map((s) => s.signal))];
  const refused_rps = signals.reduce((sum, signal) => sum + (history.walRefusalRate(signal) || 0), 0);
  return { growth_bps: growth(status, history), inflow_bps, refused_rps };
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
