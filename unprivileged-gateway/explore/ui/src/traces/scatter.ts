// A scatter plot of trace durations on a logarithmic axis. The list of traces is its text alternative.
import type { TraceSummary } from '../api/types';
import type { PageContext } from '../app';
import { drawTimeAxis, shadeUnheld, type Shade } from '../chart/axis';
import { canvas, rule, setText } from '../chart/canvas';
import { h } from '../dom/element';
import * as format from '../dom/format';
import { keyValues } from '../dom/parts';
import { hideTip, showTip } from '../dom/tip';
import { alpha, token } from '../theme';
import { durationOf } from './list';

const LEFT_PX = 50;
const AXIS_PX = 17;
const REACH_PX = 20;

interface Scale {
  low: number;
  decades: number;
}

/** Returns a scale of at least three whole decades that covers all durations. */
function scaleOf(rows: readonly TraceSummary[]): Scale {
  const known = rows.map((t) => Math.max(0.001, durationOf(t)));
  const low = Math.floor(Math.log10(Math.min(10, ...known)));
  const high = Math.ceil(Math.log10(Math.max(1000, ...known)));
  return { low, decades: Math.max(3, high - low) };
}

export function scatter(
  host: HTMLElement,
  context: PageContext,
  rows: () => readonly TraceSummary[],
  shade: () => Shade,
  selected: () => string,
  select: (id: string) => void,
): { update(): void } {
  const { time } = context.app;
  const X = (ms: number, w: number) => {
    const [from, to] = time.bounds();
    return LEFT_PX + ((ms - from) / (to - from)) * (w - LEFT_PX);
  };
  const Y = (ms: number, hgt: number, scale: Scale) => {
    const floor = hgt - AXIS_PX;
    return floor - ((Math.log10(Math.max(0.001, ms)) - scale.low) / scale.decades) * (floor - 6);
  };
  const drawing = canvas(
    host.appendChild(h('canvas')),
    context.scope,
    (g, w, hgt) => {
      const scale = scaleOf(rows());
      drawGrid(g, w, hgt, scale, (ms) => Y(ms, hgt, scale));
      drawTimeAxis(g, w, hgt, LEFT_PX, ...time.bounds());
      const [until_ms, why] = shade();
      shadeUnheld(g, LEFT_PX, X(until_ms, w), hgt - AXIS_PX, why);
      for (const t of rows())
        drawTrace(g, X(t.start_ms, w), Y(durationOf(t), hgt, scale), t, t.trace_id === selected());
    },
    'Durations of the traces in the list below, and of a sample of the others. Failed traces are squares.',
  );
  const nearest = (event: MouseEvent): TraceSummary | undefined => {
    const box = drawing.el.getBoundingClientRect();
    const scale = scaleOf(rows());
    let best: TraceSummary | undefined;
    let reach = REACH_PX ** 2;
    for (const t of rows()) {
      const distance =
        (X(t.start_ms, box.width) - (event.clientX - box.left)) ** 2 +
        (Y(durationOf(t), box.height, scale) - (event.clientY - box.top)) ** 2;
      if (distance < reach) {
        reach = distance;
        best = t;
      }
    }
    return best;
  };
  drawing.el.addEventListener('click', (e) => {
    const t = nearest(e);
    if (t) select(t.trace_id);
  });
  drawing.el.addEventListener('pointermove', (e) => {
    const t = nearest(e);
    drawing.el.classList.toggle('hit', t !== undefined);
    if (!t) return hideTip();
    showTip(
      e.clientX,
      e.clientY,
      keyValues([
        [format.stamp(t.start_ms), t.name],
        ['Service', t.service],
        ['Duration', format.dur(durationOf(t) / 1000)],
        ['Spans', `${t.spans}, ${t.errors} failed`],
      ]),
    );
  });
  drawing.el.addEventListener('pointerleave', hideTip);
  context.scope.every(1000, () => {
    if (time.live) drawing.redraw();
  });
  return { update: () => drawing.redraw() };
}

function drawGrid(g: CanvasRenderingContext2D, w: number, hgt: number, scale: Scale, Y: (ms: number) => number): void {
  setText(g, 'right');
  const step = Math.max(1, Math.ceil(scale.decades / ((hgt - AXIS_PX) / 22)));
  for (let d = 0; d <= scale.decades; d += step) {
    const ms = 10 ** (scale.low + d);
    const y = Math.round(Y(ms)) + 0.5;
    rule(g, '--line', LEFT_PX, y, w, y);
    g.fillStyle = token('--t3');
    g.fillText(format.dur(ms / 1000).replace(/\.0+(?=\D)/, ''), LEFT_PX - 7, y);
  }
}

function drawTrace(g: CanvasRenderingContext2D, x: number, y: number, t: TraceSummary, on: boolean): void {
  if (x < LEFT_PX) return;
  if (t.errors > 0) {
    g.fillStyle = token('--risk');
    g.fillRect(x - 2.5, y - 2.5, 5, 5);
  } else {
    g.fillStyle = alpha(token('--traces'), 0.75);
    g.beginPath();
    g.arc(x, y, 2, 0, 7);
    g.fill();
  }
  if (!on) return;
  g.strokeStyle = token('--t1');
  g.lineWidth = 1.5;
  g.beginPath();
  g.arc(x, y, 5.5, 0, 7);
  g.stroke();
}
