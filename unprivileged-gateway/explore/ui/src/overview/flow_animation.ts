// Draws the pipes between the sources, the WAL and the destinations on two narrow canvases, which keeps repaints
// small.
//
// Dashes move at a speed that is logarithmic in the throughput. Without traffic, or with reduced motion, the pipes are
// redrawn only once per second. Positions are also measured once per second instead of on every frame.
import type { SignalName, StatusResponse } from '../api/types';
import { isUserActive } from '../user_activity';
import type { PageContext } from '../app';
import { canvas } from '../chart/canvas';
import { h } from '../dom/element';
import { alpha, prefersReducedMotion, narrow, token } from '../theme';

export type Valve = 'open' | 'refused' | 'shut-wait' | 'shut-risk';

export interface Pipe {
  signal: SignalName;
  /** `outer` and `inner` return the viewport y at which the pipe meets its source or destination, and the WAL. */
  outer(): number;
  inner(): number;
  /** Returns bytes per second. NaN and 0 mean no traffic. */
  bytes(): number;
  valve(): Valve;
}

interface Placed {
  signal: SignalName;
  outer: number;
  inner: number;
  bytes: number;
  valve: Valve;
}

const FRAMES_PER_S = 12;
/** Only one frame in three is drawn while the user is idle, because a frame costs 0.5 % of a CPU without a GPU. */
const IDLE_FRAME_DIVISOR = 3;
const DASH_PX: [number, number] = [7, 13];

export function pipes(
  context: PageContext,
  root: HTMLElement,
  wal: HTMLElement,
  left: Pipe[],
  right: Pipe[],
): (status: StatusResponse) => void {
  const { scope } = context;
  const elLeft = h('canvas');
  const elRight = h('canvas');
  root.append(elLeft, elRight);
  let placedLeft: Placed[] = [];
  let placedRight: Placed[] = [];
  let seconds = 0;
  let frame = 0;
  const drawLeft = canvas(elLeft, scope, (g, w) =>
    placedLeft.forEach((p) => drawPipe(g, p, seconds, [2, p.outer, w, p.inner])),
  );
  const drawRight = canvas(elRight, scope, (g, w) =>
    placedRight.forEach((p) => drawPipe(g, p, seconds, [0, p.inner, w - 3, p.outer])),
  );
  const flows = (list: Placed[]) => list.some((p) => p.bytes > 0);
  const place = () => {
    if (!root.isConnected || narrow()) return;
    const base = root.getBoundingClientRect();
    const box = wal.getBoundingClientRect();
    const lane = root.querySelector('.lane')?.getBoundingClientRect();
    const outs = root.querySelector('.outs')?.getBoundingClientRect();
    if (!lane || !outs) return;
    span(elLeft, lane.right - base.left + 6, box.left - base.left);
    span(elRight, box.right - base.left, outs.left - base.left - 6);
    const fix = (p: Pipe): Placed => ({
      signal: p.signal,
      outer: p.outer() - base.top,
      inner: p.inner() - base.top,
      bytes: p.bytes(),
      valve: p.valve(),
    });
    placedLeft = left.map(fix);
    placedRight = right.map(fix);
    drawLeft.redraw();
    drawRight.redraw();
  };
  scope.frames(FRAMES_PER_S, (at) => {
    if (prefersReducedMotion() || narrow() || (frame++ % IDLE_FRAME_DIVISOR && !isUserActive())) return;
    seconds = at;
    if (flows(placedLeft)) drawLeft.redraw();
    if (flows(placedRight)) drawRight.redraw();
  });
  scope.listen(window, 'resize', place);
  requestAnimationFrame(place);
  return place;
}

function span(el: HTMLElement, left: number, right: number): void {
  el.style.left = `${left}px`;
  el.style.width = `${Math.max(1, right - left)}px`;
}

const width = (bytes: number) => Math.max(1.5, Math.min(9, (Math.log10((bytes || 0) + 1) - 2.6) * 2));

function drawPipe(
  g: CanvasRenderingContext2D,
  p: Placed,
  seconds: number,
  [x1, y1, x2, y2]: [number, number, number, number],
): void {
  const shut = p.valve === 'shut-wait' || p.valve === 'shut-risk';
  const color = token(`--${p.signal}`);
  const wide = shut ? 5 : width(p.bytes);
  const m = (x1 + x2) / 2;
  g.beginPath();
  g.moveTo(x1, y1);
  g.bezierCurveTo(m, y1, m, y2, x2, y2);
  g.lineWidth = wide;
  g.strokeStyle = alpha(color, shut ? 0.14 : 0.22);
  g.stroke();
  if (!shut && p.bytes > 0) {
    g.setLineDash(DASH_PX);
    const speed = 8 + Math.log10(p.bytes + 1) * 7;
    g.lineDashOffset = prefersReducedMotion() ? 0 : -((seconds * speed) % (DASH_PX[0] + DASH_PX[1]));
    g.lineWidth = Math.max(1.2, wide * 0.34);
    g.strokeStyle = alpha(color, 0.9);
    g.stroke();
    g.setLineDash([]);
  }
  if (shut) drawValve(g, m, (y1 + y2) / 2, token(p.valve === 'shut-risk' ? '--risk' : '--wait'));
  if (p.valve === 'refused') {
    g.fillStyle = token('--risk');
    g.fillRect(x2 - 9, y2 - 7, 3, 14);
  }
}

/** Draws a closed valve as two triangles and a handle. */
function drawValve(g: CanvasRenderingContext2D, x: number, y: number, color: string): void {
  g.fillStyle = token('--bg');
  g.fillRect(x - 11, y - 10, 22, 20);
  g.fillStyle = color;
  g.beginPath();
  g.moveTo(x - 8, y - 7);
  g.lineTo(x + 8, y + 7);
  g.lineTo(x + 8, y - 7);
  g.lineTo(x - 8, y + 7);
  g.closePath();
  g.fill();
  g.fillRect(x - 0.75, y - 11, 1.5, 11);
  g.fillRect(x - 5, y - 12, 10, 1.5);
}
