// The recent history of every counter. It is loaded from the gateway once and extended with each status event.
//
// If a step is longer than one second, its values are averaged. Gaps, such as those from a hidden tab or an unreachable
// gateway, are stored as NaN and never interpolated.
import { getJson } from './api/client';
import type { DestinationStatus, HistoryResponse, SignalName, SourceStatus, StatusResponse } from './api/types';
import { EventEmitter } from './event_emitter';
import { nameOf } from './status';

/** Rates are averaged over this time, so that short bursts do not make them jump. */
export const RATE_WINDOW_MS = 5_000;
/** Scrapes and profiles arrive in periodic bursts, so their rates are averaged over a whole interval. */
const BURST_WINDOW_MS = 60_000;
/** SDKs send their spans every 5 s. */
const SPAN_WINDOW_MS = 15_000;
const KEPT_STATUSES = 34;

/** Returns the time over which this signal's rates are averaged. */
export const spanOf = (signal: SignalName | undefined) =>
  signal === 'metrics' || signal === 'profiles'
    ? BURST_WINDOW_MS
    : signal === 'traces'
      ? SPAN_WINDOW_MS
      : RATE_WINDOW_MS;

interface Flow {
  accepted: Map<string, number>;
  refused: Map<string, number>;
  bytes: Map<string, number>;
  sent: Map<string, number>;
}

const sourceKey = (s: SourceStatus) => `${s.name} ${s.signal}`;

function flowOf(status: StatusResponse): Flow {
  const flow: Flow = { accepted: new Map(), refused: new Map(), bytes: new Map(), sent: new Map() };
  for (const s of status.sources) {
    flow.accepted.set(sourceKey(s), s.accepted);
    flow.refused.set(sourceKey(s), s.refused);
    flow.bytes.set(sourceKey(s), s.bytes);
  }
  for (const d of status.destinations) flow.sent.set(nameOf(d), d.sent);
  return flow;
}

/** Returns the undelivered bytes. The destinations of a signal share a WAL, so only their largest backlog counts. */
function waitingBytes(status: StatusResponse): number {
  const largest = new Map<SignalName, number>();
  for (const d of status.destinations) {
    // A destination with several signals reports only a total, which is attributed to its first signal. The local view
    // never holds back the WAL.
    const signal = d.signals[0];
    if (signal && d.kind !== 'view') largest.set(signal, Math.max(largest.get(signal) ?? 0, d.waiting.bytes));
  }
  return [...largest.values()].reduce((sum, bytes) => sum + bytes, 0);
}

export class History {
  readonly changed = new EventEmitter();
  step_s = 1;
  /** The start of the first column. Column i covers [t0 + i·step, t0 + (i + 1)·step). */
  t0_ms = 0;
  #series = new Map<string, number[]>();
  #window_s = 900;
  #recent: { at: number; flow: Flow }[] = [];
  #requestId = 0;

  async load(window_s: number): Promise<void> {
    this.#window_s = window_s;
    const requestId = ++this.#requestId;
    const response = await getJson<HistoryResponse>('history', { window_s });
    if (requestId !== this.#requestId) return;
    if (!response.t0_ms) return this.begin(window_s, this.#recent.at(-1)?.at ?? Date.now());
    this.step_s = Math.max(1, response.step_s);
    this.t0_ms = response.t0_ms;
    this.#series = new Map(
      Object.entries(response.series).map(([name, values]) => [name, values.map((v) => v ?? NaN)]),
    );
    this.changed.emit();
  }

  /** Starts an empty history, for when the gateway has none. */
  begin(window_s: number, now_ms: number): void {
    this.#window_s = window_s;
    this.step_s = Math.max(1, Math.round(window_s / 900));
    this.t0_ms = now_ms - (now_ms % 1000);
    this.#series = new Map();
    this.changed.emit();
  }

  push(status: StatusResponse): void {
    const flow = flowOf(status);
    const last = this.#recent.at(-1);
    if (last && (status.now_ms <= last.at || restarted(last.flow, flow))) this.#recent = [];
    const before = this.#recent.at(-1);
    this.#recent.push({ at: status.now_ms, flow });
    if (this.#recent.length > KEPT_STATUSES) this.#recent.shift();
    if (this.t0_ms) this.#append(status, before ? rates(before, { at: status.now_ms, flow }, status) : new Map());
  }

  names(): string[] {
    return [...this.#series.keys()];
  }

  /** Returns the value of the column that contains `ms`, or NaN if it is unknown. */
  at(name: string, ms: number): number {
    const column = Math.floor((ms - this.t0_ms) / (this.step_s * 1000));
    return this.#series.get(name)?.[column] ?? NaN;
  }

  /**
   * Returns the mean in the `span_ms` that start at `ms`, or NaN if nothing is known. If the series is a part of the
   * series `whole`, it counts as zero wherever only that one is known.
   */
  mean(name: string, ms: number, span_ms: number, whole = name): number {
    const [part, list] = [this.#series.get(name), this.#series.get(whole)];
    if (!list) return NaN;
    const step = this.step_s * 1000;
    const first = Math.floor((ms - this.t0_ms) / step);
    const count = Math.max(1, Math.round(span_ms / step));
    let sum = 0;
    let known = 0;
    for (let i = Math.max(0, first); i < first + count && i < list.length; i++) {
      if (Number.isNaN(list[i] ?? NaN)) continue;
      sum += part?.[i] || 0;
      known++;
    }
    return known ? sum / known : NaN;
  }

  last(name: string): number {
    return this.#series.get(name)?.at(-1) ?? NaN;
  }

  /** Returns a source's recent records or bytes per second, or NaN until two status events have arrived. */
  sourceRate(source: SourceStatus, what: 'accepted' | 'refused' | 'bytes'): number {
    return this.#rate(what, sourceKey(source), spanOf(source.signal));
  }

  sentRate(destination: DestinationStatus, now_ms: number): number {
    const span_ms = Math.max(RATE_WINDOW_MS, ...destination.signals.map(spanOf));
    return this.mean(`out.${nameOf(destination)}`, now_ms - span_ms, span_ms);
  }

  /** Returns the records per second of a signal, or of one of its sources. Those of the sources add up. */
  acceptedRate(signal: SignalName, now_ms: number, source?: string): number {
    const whole = `in.${signal}`;
    return this.mean(source ? `from.${signal}.${source}` : whole, now_ms - spanOf(signal), spanOf(signal), whole);
  }

  #rate(what: keyof Flow, key: string, span_ms: number): number {
    const last = this.#recent.at(-1);
    if (!last) return NaN;
    const first = this.#recent.find((r) => last.at - r.at <= span_ms && r !== last);
    if (!first) return NaN;
    const now = last.flow[what].get(key);
    if (now === undefined) return NaN;
    return Math.max(0, now - (first.flow[what].get(key) ?? 0)) / ((last.at - first.at) / 1000);
  }

  #append(status: StatusResponse, values: Map<string, number>): void {
    const step = this.step_s * 1000;
    const column = Math.floor((status.now_ms - this.t0_ms) / step);
    const kept = Math.ceil(this.#window_s / this.step_s) + 2;
    values.set('wal_bytes', status.storage.bytes);
    values.set('waiting_bytes', waitingBytes(status));
    if (status.storage.commit.p99_ms !== null) values.set('commit_p99_ms', status.storage.commit.p99_ms);
    for (const [name, value] of values) {
      const list = this.#series.get(name) ?? [];
      this.#series.set(name, list);
      if (column < list.length - 1) continue;
      while (list.length < column) list.push(NaN);
      const previous = list[column];
      // A step of several seconds holds a running mean.
      list[column] =
        previous === undefined || Number.isNaN(previous)
          ? value
          : previous + (value - previous) / Math.max(2, this.step_s);
    }
    const surplus = column + 1 - kept;
    if (surplus > 0) {
      for (const list of this.#series.values()) list.splice(0, surplus);
      this.t0_ms += surplus * step;
    }
    this.changed.emit();
  }
}

function restarted(before: Flow, now: Flow): boolean {
  for (const [key, value] of now.accepted) if (value < (before.accepted.get(key) ?? 0)) return true;
  return false;
}

function rates(
  before: { at: number; flow: Flow },
  now: { at: number; flow: Flow },
  status: StatusResponse,
): Map<string, number> {
  const seconds = (now.at - before.at) / 1000;
  const out = new Map<string, number>();
  const delta = (a: Map<string, number>, b: Map<string, number>, key: string) =>
    Math.max(0, ((b.get(key) ?? 0) - (a.get(key) ?? 0)) / seconds);
  const add = (name: string, value: number) => out.set(name, (out.get(name) ?? 0) + value);
  for (const s of status.sources) {
    add(`in.${s.signal}`, delta(before.flow.accepted, now.flow.accepted, sourceKey(s)));
    add(`from.${s.signal}.${s.name}`, delta(before.flow.accepted, now.flow.accepted, sourceKey(s)));
    add('refused', delta(before.flow.refused, now.flow.refused, sourceKey(s)));
  }
  for (const d of status.destinations) add(`out.${nameOf(d)}`, delta(before.flow.sent, now.flow.sent, nameOf(d)));
  return out;
}
