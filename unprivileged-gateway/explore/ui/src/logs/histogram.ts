// The histogram of log lines by level. Dragging selects a time range.
import type { LogHistogram } from '../api/types';
import type { PageContext } from '../app';
import type { Shade } from '../chart/axis';
import { followDeploys } from '../chart/deploys';
import { Strip } from '../chart/strip';
import * as format from '../dom/format';
import { LEVELS, levelClass } from './facets';

export interface Histogram {
  setData(response: LogHistogram, shade: Shade, only: Set<string>): void;
  draw(): void;
}

const LEFT_PX = 40;

/** Returns the start of the first column that has lines, or Infinity. */
export function firstColumn({ levels, t0_ms, step_ms }: LogHistogram): number {
  const firsts = Object.values(levels).map((counts) => counts.findIndex(Boolean));
  return t0_ms + Math.min(...firsts.filter((i) => i >= 0)) * step_ms;
}

export function histogram(
  host: HTMLElement,
  context: PageContext,
  range: () => [number, number] | null,
  brush: (range: [number, number] | null, done: boolean) => void,
  services: () => ReadonlySet<string>,
): Histogram {
  let response: LogHistogram = { t0_ms: 0, step_ms: 1000, levels: {} };
  let shade: Shade = [0];
  let sums = new Map<string, number[]>();
  const series = [...LEVELS]
    .reverse()
    .map((level) => ({
      name: level,
      color: `--lv-${level}`,
      at: (ms: number) => sums.get(level)?.[Math.floor((ms - response.t0_ms) / response.step_ms)] ?? 0,
    }));
  const deploys = followDeploys(context, () => strip.update());
  const strip: Strip = new Strip(host, {
    scope: context.scope,
    time: context.app.time,
    mode: 'bars',
    left: LEFT_PX,
    series: () => series,
    label: 'Log lines by level over time. Drag to select a range.',
    brush: { get: range, set: brush },
    column_ms: () => Math.max(1000, response.step_ms),
    phase_ms: () => response.t0_ms,
    shade: () => shade,
    marks: () => deploys(services()),
  });
  context.scope.add(context.app.time.changed.on(() => strip.update()));
  return {
    setData(next, nextShade, only) {
      [response, shade] = [next, nextShade];
      sums = new Map();
      for (const [level, counts] of Object.entries(response.levels)) {
        if (only.size && !only.has(level)) continue;
        const kind = levelClass(level);
        const totals = sums.get(kind) ?? [];
        counts.forEach((n, i) => (totals[i] = (totals[i] ?? 0) + n));
        sums.set(kind, totals);
      }
      strip.update();
      strip.relabel(
        LEVELS.map((level) => `${level} ${format.int((sums.get(level) ?? []).reduce((a, b) => a + b, 0))}`).join(', '),
      );
    },
    draw: () => strip.update(),
  };
}
