// The time window that all charts share: its length, whether it is live, and the time under the pointer.
// Pausing freezes the window but does not stop data from arriving.
import { EventEmitter } from './event_emitter';
import { saved } from './api/saved';

export const RANGES: readonly (readonly [number, string])[] = [
  [300, '5 m'],
  [900, '15 m'],
  [3600, '1 h'],
  [21600, '6 h'],
];

export class TimeWindow {
  readonly changed = new EventEmitter();
  readonly crossed = new EventEmitter();
  range_s = 900;
  /** Whether the user or the URL has set the range. */
  isChosen = false;
  live = true;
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

  bounds(): [number, number] {
    const end = this.live ? this.now() : this.#end_ms;
    return [end - this.range_s * 1000, end];
  }

  toArgs(): Record<string, string> {
    return { range: this.isChosen ? String(this.range_s) : '', end: this.live ? '' : String(Math.round(this.#end_ms)) };
  }

  /** Applies the values in a URL. Those that it omits are carried over from the previous page. */
  fromArgs(args: URLSearchParams): void {
    const [range, end] = [RANGES.find(([s]) => String(s) === args.get('range')), Number(args.get('end'))];
    if (end > 0) [this.live, this.#end_ms] = [false, end];
    if (range) this.setRange(range[0]);
  }

  setRange(range_s: number, isChosen = true): void {
    this.isChosen = isChosen;
    this.range_s = range_s;
    this.changed.emit();
  }

  setLive(live: boolean): void {
    if (live === this.live) return;
    if (!live) this.#end_ms = this.now();
    this.live = live;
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
