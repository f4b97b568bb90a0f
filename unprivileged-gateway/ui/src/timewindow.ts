// The stretch of time that every chart of a page shows: its length, whether it moves, and the moment under the pointer.
// Pausing stops the window, never the data.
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
  /** The user or the address has set the range. */
  isChosen = false;
  live = true;
  /** The moment under the pointer, ms, or null. All charts draw it. */
  cross: number | null = null;
  private end_ms = 0;
  /** How far the gateway's clock is ahead of this one, ms. */
  private ahead_ms = 0;
  private queued = false;

  /** Now, by the gateway's clock. */
  now(): number {
    return saved?.now_ms ?? Date.now() + this.ahead_ms;
  }

  learn(now_ms: number): void {
    this.ahead_ms = now_ms - Date.now();
  }

  bounds(): [number, number] {
    const end = this.live ? this.now() : this.end_ms;
    return [end - this.range_s * 1000, end];
  }

  toArgs(): Record<string, string> {
    return { range: this.isChosen ? String(this.range_s) : '', end: this.live ? '' : String(Math.round(this.end_ms)) };
  }

  /** Values that an address does not specify stay as they are, from page to page. */
  fromArgs(args: URLSearchParams): void {
    const [range, end] = [RANGES.find(([s]) => String(s) === args.get('range')), Number(args.get('end'))];
    if (end > 0) [this.live, this.end_ms] = [false, end];
    if (range) this.setRange(range[0]);
  }

  setRange(range_s: number, isChosen = true): void {
    this.isChosen = isChosen;
    this.range_s = range_s;
    this.changed.emit();
  }

  setLive(live: boolean): void {
    if (live === this.live) return;
    if (!live) this.end_ms = this.now();
    this.live = live;
    this.changed.emit();
  }

  setCross(ms: number | null): void {
    this.cross = ms;
    if (this.queued) return;
    this.queued = true;
    requestAnimationFrame(() => {
      this.queued = false;
      this.crossed.emit();
    });
  }
}

/** A range that was drawn in a chart, in Unix milliseconds. */
export type Range = [number, number];

export const rangeToArg = (range: Range | null): string => range?.map(Math.round).join('-') ?? '';

export function rangeFromArg(text: string | null): Range | null {
  const found = /^(\d{1,15})-(\d{1,15})$/.exec(text ?? '');
  return found && [Number(found[1]), Number(found[2])];
}
