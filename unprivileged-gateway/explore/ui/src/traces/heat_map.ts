// A heat map of the matching traces of the whole time range, by time and duration. Dragging selects a part of it.
//
// The gateway counts the durations in bands, of which band `n` begins at 2^(n/2) microseconds.
import { getJson, type Query } from '../api/client';
import type { CountResponse, TraceSummary } from '../api/types';
import type { PageContext } from '../app';
import { drawMarks, drawTimeAxis, shadeUnheld, type Mark, type Shade } from '../chart/axis';
import { canvas, rule, setText, type Canvas } from '../chart/canvas';
import { h } from '../dom/element';
import * as format from '../dom/format';
import { keyValues } from '../dom/parts';
import { hideTip, showTip } from '../dom/tip';
import { shadeOf } from '../search/status';
import { alpha, token } from '../theme';
import type { Range } from '../timewindow';
import { durationOf } from './list';

const LEFT_PX = 50;
const AXIS_PX = 17;
const LABEL_PX = 20;
const COLUMNS = 120;
const GROUPS_MAX = 200;
/** The axis has at least the bands from 1 ms to 1 s. */
const [LOW_BAND, HIGH_BAND] = [20, 39];
const LABEL = 'The number of matching traces by time and duration. Failed ones are red. Drag to select some.';

export interface Selection {
  range: Range;
  min_ms: number;
  max_ms: number;
}

interface Cell {
  column: number;
  band: number;
}

export interface HeatMapOptions {
  selection(): Selection | null;
  select(selection: Selection): void;
  /** The trace that is open. */
  opened(): TraceSummary | undefined;
  marks(): readonly Mark[];
}

const startOfBand = (band: number): number => 2 ** (band / 2) / 1000;
const bandAt = (ms: number): number => 2 * Math.log2(Math.max(0.001, ms) * 1000);

export class HeatMap {
  readonly #canvas: Canvas;
  /** The successful and the failed traces in each column of each band. */
  #counts = new Map<number, [number[], number[]]>();
  #grid = { t0_ms: 0, step_ms: 1000 };
  #shade: Shade = [0];
  #dragged: Selection | null = null;

  constructor(
    host: HTMLElement,
    private readonly context: PageContext,
    private readonly o: HeatMapOptions,
  ) {
    const el = host.appendChild(h('canvas.brush'));
    this.#canvas = canvas(el, context.scope, (g, width, height) => this.#draw(g, width, height), LABEL);

    let start: Cell | null = null;
    el.addEventListener('pointerdown', (event) => {
      start = this.#cellAt(event);
      el.setPointerCapture(event.pointerId);
    });
    el.addEventListener('pointermove', (event) => {
      this.#dragged = start && this.#between(start, this.#cellAt(event));
      if (start) this.redraw();
      else this.#describe(event);
    });
    el.addEventListener('pointerup', (event) => {
      const selection = start && this.#between(start, this.#cellAt(event));
      start = this.#dragged = null;
      if (selection) o.select(selection);
    });
    el.addEventListener('pointercancel', () => (start = this.#dragged = null));
    el.addEventListener('pointerleave', hideTip);
    context.scope.every(1000, () => context.app.time.live && this.redraw());
  }

  redraw(): void {
    this.#canvas.redraw();
  }

  async load(filter: Query, signal: AbortSignal): Promise<void> {
    const form = { records: 'listed', by: 'span.band,span.failed', columns: COLUMNS, limit: GROUPS_MAX };
    const query = { ...filter, ...form, ...this.context.app.time.toQuery(null) };
    const { groups, total, t0_ms, step_ms, searched } = await getJson<CountResponse>('search/count', query, signal);

    this.#counts = new Map();
    for (const { values, columns } of groups.filter((group) => group.values[0])) {
      const band = this.#counts.get(Number(values[0])) ?? [[], []];
      band[values[1] === '1' ? 1 : 0] = columns;
      this.#counts.set(Number(values[0]), band);
    }
    this.#grid = { t0_ms, step_ms };
    const first = total.columns.findIndex(Boolean);
    this.#shade = shadeOf(searched, first < 0 ? Infinity : t0_ms + first * step_ms);
    this.#canvas.el.setAttribute('aria-label', `${LABEL} ${format.int(total.count)} in all, ${total.failed} failed.`);
    this.redraw();
  }

  /** Returns the lowest band of the axis, and the one above its highest. */
  #bands(): [number, number] {
    const bands = [...this.#counts.keys()];
    return [Math.min(LOW_BAND, ...bands), Math.max(HIGH_BAND, ...bands) + 1];
  }

  #x(ms: number): number {
    const [from, to] = this.context.app.time.bounds();
    return LEFT_PX + ((ms - from) / (to - from)) * (this.#canvas.width - LEFT_PX);
  }

  #y(band: number): number {
    const [low, high] = this.#bands();
    return ((high - band) / (high - low)) * (this.#canvas.height - AXIS_PX);
  }

  #cellAt(event: PointerEvent): Cell {
    const box = this.#canvas.el.getBoundingClientRect();
    const share = (px: number, length: number) => Math.max(0, Math.min(0.9999, px / length));
    const [[from, to], [low, high]] = [this.context.app.time.bounds(), this.#bands()];
    const ms = from + share(event.clientX - box.left - LEFT_PX, box.width - LEFT_PX) * (to - from);
    return {
      column: Math.floor((ms - this.#grid.t0_ms) / this.#grid.step_ms),
      band: high - 1 - Math.floor(share(event.clientY - box.top, box.height - AXIS_PX) * (high - low)),
    };
  }

  #between(a: Cell, b: Cell): Selection {
    const time = (column: number) => this.#grid.t0_ms + column * this.#grid.step_ms;
    return {
      range: [time(Math.min(a.column, b.column)), time(Math.max(a.column, b.column) + 1)],
      min_ms: startOfBand(Math.min(a.band, b.band)),
      max_ms: startOfBand(Math.max(a.band, b.band) + 1),
    };
  }

  #describe(event: PointerEvent): void {
    const cell = this.#cellAt(event);
    const [good = 0, failed = 0] = this.#counts.get(cell.band)?.map((columns) => columns[cell.column] ?? 0) ?? [];
    if (!good && !failed) return hideTip();

    const { range, min_ms, max_ms } = this.#between(cell, cell);
    const rows = [
      ['Time', format.interval(range)],
      ['Duration', `${format.dur(min_ms / 1000)} to ${format.dur(max_ms / 1000)}`],
      ['Traces', `${format.int(good + failed)}, ${format.int(failed)} failed`],
    ] as const;
    showTip(event.clientX, event.clientY, keyValues(rows));
  }

  #draw(g: CanvasRenderingContext2D, width: number, height: number): void {
    const floor = height - AXIS_PX;
    this.#drawGrid(g, width);
    drawTimeAxis(g, width, height, LEFT_PX, ...this.context.app.time.bounds());

    g.save();
    g.beginPath();
    g.rect(LEFT_PX, 0, width - LEFT_PX, floor);
    g.clip();
    shadeUnheld(g, LEFT_PX, this.#x(this.#shade[0]), floor, this.#shade[1]);
    this.#drawCells(g);
    drawMarks(g, this.o.marks(), (ms) => this.#x(ms), floor, width);

    g.lineWidth = 1.5;
    const opened = this.o.opened();
    if (opened) {
      g.strokeStyle = token('--t1');
      g.beginPath();
      g.arc(this.#x(opened.start_ms + opened.duration_ms), this.#y(bandAt(durationOf(opened))), 4.5, 0, 7);
      g.stroke();
    }
    const selection = this.#dragged ?? this.o.selection();
    if (selection) {
      const [left, right] = [this.#x(selection.range[0]), this.#x(selection.range[1])];
      const top = Math.max(1, this.#y(bandAt(selection.max_ms)));
      g.strokeStyle = token('--focus');
      g.strokeRect(left, top, right - left, Math.min(floor - 1, this.#y(bandAt(selection.min_ms))) - top);
    }
    g.restore();
  }

  #drawGrid(g: CanvasRenderingContext2D, width: number): void {
    const [low, high] = this.#bands();
    setText(g, 'right');
    g.lineWidth = 1;
    let last_y = Infinity;
    for (let ms = 0.001; bandAt(ms) < high; ms *= 10) {
      const y = Math.round(this.#y(bandAt(ms))) + 0.5;
      if (bandAt(ms) < low - 0.5 || last_y - y < LABEL_PX) continue;
      last_y = y;
      rule(g, '--line', LEFT_PX, y, width, y);
      g.fillStyle = token('--t3');
      g.fillText(format.dur(ms / 1000).replace(/\.0+(?=\D)/, ''), LEFT_PX - 7, Math.max(y, 6));
    }
  }

  /** A cell is red if a tenth of its traces have failed, so that everyday failures do not colour a busy map. */
  #drawCells(g: CanvasRenderingContext2D): void {
    const { t0_ms, step_ms } = this.#grid;
    const most = Math.max(2, ...[...this.#counts.values()].map(([good, failed]) => Math.max(...good, ...failed)));
    const width = this.#x(step_ms) - this.#x(0);

    for (const [band, [good, failed]] of this.#counts) {
      const [top, bottom] = [this.#y(band + 1), this.#y(band)];
      for (let column = 0; column < Math.max(good.length, failed.length); column++) {
        const count = (good[column] ?? 0) + (failed[column] ?? 0);
        if (!count) continue;
        const color = token(10 * (failed[column] ?? 0) >= count ? '--risk' : '--traces');
        g.fillStyle = alpha(color, Math.min(1, 0.25 + (0.75 * Math.log(count)) / Math.log(most)));
        g.fillRect(this.#x(t0_ms + column * step_ms), top, Math.max(1, width - 0.5), Math.max(1, bottom - top - 0.5));
      }
    }
  }
}
