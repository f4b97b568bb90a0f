// Tick positions for the two axes of a chart, its marks, and the shading of the time for which there is no data.
import { day, hourMinute, time } from '../dom/format';
import { alpha, token } from '../theme';
import { rule, setText } from './canvas';

const STEPS_S = [1, 2, 5, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 14_400, 21_600, 43_200];
const DAY_S = 86_400;
const TICK_PX = 90;
const TICK_NARROW_PX = 62;
const NARROW_CHART_PX = 420;
const MARK_LABEL_PX = 90;

/** Rounds up to 1, 2, 2.5, 5 or 10 times a power of ten. */
export function roundUp(max: number): number {
  if (!(max > 0)) return 1;
  const power = 10 ** Math.floor(Math.log10(max));
  const m = max / power;
  return (m <= 1 ? 1 : m <= 2 ? 2 : m <= 2.5 ? 2.5 : m <= 5 ? 5 : 10) * power;
}

/** Returns about `count` or fewer tick times between `from` and `to`, in ms, and their interval in seconds. */
export function timeTicks(from: number, to: number, count: number): { at: number[]; step_s: number } {
  const range_s = (to - from) / 1000;
  const step_s = STEPS_S.find((s) => range_s / s <= count) ?? Math.ceil(range_s / count / DAY_S) * DAY_S;
  const step = step_s * 1000;
  const at: number[] = [];
  // Ticks are at round local times, also where daylight saving time begins or ends.
  const offset = (ms: number) => new Date(ms).getTimezoneOffset() * 60_000;
  const shift = offset(from);
  for (let t = Math.ceil((from - shift) / step) * step + shift; t <= to; t += step)
    at.push(step_s > 3600 ? t - shift + offset(t) : t);
  return { at, step_s };
}

export function drawTimeAxis(
  g: CanvasRenderingContext2D,
  width: number,
  height: number,
  left: number,
  from: number,
  to: number,
): void {
  const plotWidth = width - left;
  const { at, step_s } = timeTicks(
    from,
    to,
    Math.max(2, Math.floor(plotWidth / (width < NARROW_CHART_PX ? TICK_NARROW_PX : TICK_PX))),
  );
  setText(g, 'center', 'alphabetic');
  g.fillStyle = token('--t3');
  for (const t of at) {
    const x = left + ((t - from) / (to - from)) * plotWidth;
    if (x < left + 16 || x > width - 18) continue;
    const label = step_s < 60 ? time(t) : hourMinute(t);
    g.fillText(label === '00:00' ? day(t) : label, x, height - 2);
  }
}

/** A moment, such as that of a deploy, with its label. */
export type Mark = readonly [at_ms: number, label: string];

/** `marks` must be in the order of their times. A label that would cover the previous one is omitted. */
export function drawMarks(
  g: CanvasRenderingContext2D,
  marks: readonly Mark[],
  X: (ms: number) => number,
  floor: number,
  width: number,
): void {
  let free_x = 0;
  for (const [at_ms, label] of marks) {
    const x = Math.round(X(at_ms)) + 0.5;
    rule(g, '--t3', x, 0, x, floor);

    setText(g, 'left');
    const length = Math.min(MARK_LABEL_PX, g.measureText(label).width);
    const left = x + 4 + length > width ? x - 4 - length : x + 4;
    if (left < free_x) continue;
    free_x = left + length;
    g.fillStyle = alpha(token('--bg'), 0.8);
    g.fillRect(left - 2, 1, length + 4, 14);
    g.fillStyle = token('--t2');
    g.fillText(label, left, 8, MARK_LABEL_PX);
  }
}

/** The time before which a chart has no data, and the reason if the data does not come from the local view. */
export type Shade = readonly [until_ms: number, label?: string];

/** Shades a plot up to `x`, where its data begins, so that the part does not look like a quiet time. */
export function shadeUnheld(
  g: CanvasRenderingContext2D,
  left: number,
  x: number,
  floor: number,
  label = 'not in the local view',
): void {
  if (!(x > left)) return;
  const right = Math.min(x, g.canvas.clientWidth);
  g.fillStyle = alpha(token('--t3'), 0.1);
  g.fillRect(left, 0, right - left, floor);
  setText(g, 'center');
  if (g.measureText(label).width > 0.9 * (right - left)) return;
  g.fillStyle = token('--t2');
  g.fillText(label, (left + right) / 2, floor / 4);
}
