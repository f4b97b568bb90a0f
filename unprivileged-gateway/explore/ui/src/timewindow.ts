// The time window that all pages share: its length or its start, whether it is live, and the time under the pointer.
// Pausing freezes the window but does not stop data from arriving.
import { EventEmitter } from './event_emitter';
import { saved } from './api/saved';
import { RANGE_MAX_MS, type TypedRange } from './typed_range';

export const RANGES: readonly (readonly [number, string])[] = [
  [300, '5 m'],
  [900, '15 m'],
  [3600, '1 h'],
  [21600, '6 h'],
];

const DEFAULT_RANGE_S = 900;
/** The time that is shown on each side of a range to which a link leads. */
const MARGIN_MS = 60_000;

export class TimeWindow {
  readonly changed = new EventEmitter();
  readonly crossed = new EventEmitter();
  range_s = DEFAULT_RANGE_S;
  /** The start of a window that grows instead of moving, or 0. */
  since_ms = 0;
  /** Counts the choices of a range. Pausing and resuming are no such choices. */
  choices = 0;
  /** Whether the user or the URL has set the range. */
  isChosen = false;
  live = true;
  /** Whether the window has an end that was typed or linked to. That is false after a mere pause. */
  isPast = false;
  /** The time under the pointer in ms, or null. All charts draw a crosshair there. */
  cross: number | null = null;
  #end_ms = 0;
  /** How far the gateway's clock is ahead of the browser's. */
  #ahead_ms = 0;
  #queued = false;

  /** Returns the current time according to the gateway's clock. */
  now(): number {
    return saved?.now_ms ?? Date.now() + this.#ahead_ms;
  }

  syncClock(now_ms: number): void {
    this.#ahead_ms = now_ms - Date.now();
  }

  bounds(): Range {
    const end = this.live ? this.now() : this.#end_ms;
    return [this.since_ms || end - this.range_s * 1000, end];
  }

  /** Whether the window is live, and not longer than the time that the local view holds by default. */
  get isRecent(): boolean {
    return this.live && !this.since_ms && this.range_s <= DEFAULT_RANGE_S;
  }

  /** Returns the parameters that select `range`, or else the window. A live window has no end. */
  toQuery(range: Range | null): { from_ms: number; to_ms: number | undefined } {
    const [from, to] = range ?? this.bounds();
    return { from_ms: Math.round(from), to_ms: range || !this.live ? Math.round(to) : undefined };
  }

  toArgs(): Record<string, string> {
    return {
      range: this.isChosen ? String(this.range_s) : '',
      since: this.since_ms ? String(this.since_ms) : '',
      end: this.live ? '' : String(Math.round(this.#end_ms)),
    };
  }

  /**
   * Applies the values in a URL. Those that it omits are carried over from the previous page. If the URL names a range
   * as `time` or `at` that lies outside the window, the window moves there.
   */
  fromArgs(args: URLSearchParams): void {
    const [range_s = 0, since = 0, end = 0] = ['range', 'since', 'end'].map((name) =>
      Number(/^\d{1,13}$/.exec(args.get(name) ?? '')?.[0] ?? 0),
    );
    if (end) [this.live, this.isPast, this.#end_ms] = [false, true, end];
    if (range_s) this.setRange(range_s, true, since < this.bounds()[1] ? since : 0);
    const [from, to] = this.bounds();
    const target = rangeFromArg(args.get('time') ?? args.get('at'));
    if (!target || end || (target[0] >= from && (this.live || target[1] <= to))) return;
    const length_ms = Math.max(DEFAULT_RANGE_S * 1000, target[1] - target[0] + 2 * MARGIN_MS);
    const from_ms = (target[0] + target[1] - length_ms) / 2;
    const isPast = from_ms + length_ms < this.now();
    this.setTyped(isPast ? { from_ms, to_ms: from_ms + length_ms } : { length_ms });
  }

  setRange(range_s: number, isChosen = true, since_ms = 0): void {
    this.isChosen = isChosen;
    this.range_s = Math.min(Math.ceil(range_s), RANGE_MAX_MS / 1000);
    this.since_ms = since_ms;
    this.choices++;
    this.changed.emit();
  }

  setTyped(range: TypedRange): void {
    this.isPast = 'to_ms' in range;
    this.live = !this.isPast;
    if ('length_ms' in range) return this.setRange(range.length_ms / 1000);
    this.#end_ms = range.to_ms ?? this.now();
    this.setRange((this.#end_ms - range.from_ms) / 1000, true, this.live ? range.from_ms : 0);
  }

  setLive(live: boolean): void {
    if (live === this.live) return;
    if (!live) this.#end_ms = this.now();
    [this.live, this.isPast] = [live, false];
    this.changed.emit();
  }

  setCross(ms: number | null): void {
    this.cross = ms;
    if (this.#queued) return;
    this.#queued = true;
    requestAnimationFrame(() => {
      this.#queued = false;
      this.crossed.emit();
    });
  }
}

/** A range that was selected in a chart, in Unix milliseconds. */
export type Range = [number, number];

export const rangeToArg = (range: Range | null): string => range?.map(Math.round).join('-') ?? '';

export function rangeFromArg(text: string | null): Range | null {
  const found = /^(\d{1,15})-(\d{1,15})$/.exec(text ?? '');
  return found && [Number(found[1]), Number(found[2])];
}
