// The WAL gauge plots the backlog over the time window. Its full height is storage.max, and the dashed lines are the
// configured thresholds. It is redrawn once per second.
//
// If the gateway's history has only the total (`waiting_bytes` but not `waiting.logs` and so on), the time before the
// web UI was opened is not coloured by signal.
import type { StatusResponse } from '../api/types';
import type { PageContext } from '../app';
import { canvas, setText } from '../chart/canvas';
import { setClass, fill, h, text } from '../dom/element';
import * as format from '../dom/format';
import { keyValues } from '../dom/parts';
import { hideTip, showTip } from '../dom/tip';
import { fullest, isView, assessHealth, keepsLocal, secondsToFull, secondsToRefusal } from '../health';
import { walRatesOf } from '../fill_rate';
import { alpha, token } from '../theme';
import type { Part } from './page';
import { SIGNALS } from './pipeline';

const COLUMN_PX = 3;
const MIN_HEIGHT_PX = 1.5;
const THRESHOLD_WORDS = ['warn', 'high', 'critical'];

export function walGauge(context: PageContext): Part {
  const { app, scope } = context;
  const big = h('div.big');
  const share = h('span');
  const forecast = h('span');
  const plot = h('canvas');
  const el = h('div.gauge', { role: 'img', testid: 'gauge' }, plot, h('div.read', big, share, forecast));
  const drawing = canvas(plot, scope, (g, w, hgt) => {
    const status = app.status();
    if (status) draw(g, w, hgt, status, context);
  });
  el.addEventListener('pointermove', (e) => {
    const box = el.getBoundingClientRect();
    const [from, to] = app.time.bounds();
    const t = from + ((e.clientX - box.left) / box.width) * (to - from);
    const each = SIGNALS.map((s) => [s.title, app.history.at(`waiting.${s.name}`, t)] as const).filter(([, v]) =>
      Number.isFinite(v),
    );
    showTip(
      e.clientX,
      e.clientY,
      keyValues([
        [format.time(t), 'backlog'],
        ...each.map(([name, v]) => [name, format.bytes(v)] as const),
        ['Total', format.bytes(app.history.at('waiting_bytes', t))],
      ]),
    );
  });
  el.addEventListener('pointerleave', hideTip);
  scope.add(app.history.changed.on(() => !document.hidden && drawing.redraw()));
  return {
    el,
    update(status) {
      const rates = walRatesOf(status, app.history);
      const waiting = app.history.last('waiting_bytes');
      const oldest = Math.max(
        0,
        ...status.destinations.filter((d) => !isView(d)).map((d) => d.waiting.oldest_age_s ?? 0),
      );
      fill(big, format.bytes(waiting), h('small', 'backlog on disk'));
      text(share, shareOf(waiting, status, oldest));
      const full_s = secondsToFull(status, rates);
      const outage_s = secondsToRefusal(status, rates.inflow_bps);
      const health = assessHealth(status, rates);
      const line = forecastFor(status, full_s, outage_s, health.state !== 'ok');
      text(forecast, line);
      setClass(forecast, health.state === 'risk' ? 'risk' : health.state === 'wait' ? 'wait' : '');
      el.setAttribute('aria-label', `Write-ahead log. ${big.textContent ?? ''}. ${share.textContent ?? ''}. ${line}.`);
    },
  };
}

function shareOf(waiting: number, status: StatusResponse, oldest_s: number): string {
  const { max_bytes } = status.storage;
  const quarantined = status.quarantine.records;
  if (waiting === 0 && quarantined) return `nothing waiting; ${format.int(quarantined)} in quarantine`;
  if (waiting === 0) return `of ${format.size(max_bytes)}, all delivered`;
  const share = format.percent(fullest(status), 0);
  return `of ${format.size(max_bytes)}, WAL ${share} full, oldest record ${format.dur(oldest_s)}`;
}

function forecastFor(status: StatusResponse, full_s: number, outage_s: number, isUnhealthy: boolean): string {
  if (status.storage.state === 'closed' || status.storage.state === 'full' || full_s === 0) return 'Full';
  if (keepsLocal(status)) return 'No destination is configured; data goes only to the local view';
  if (Number.isFinite(full_s) && isUnhealthy) return `Full in ${format.dur(full_s)} at this rate`;
  return Number.isFinite(outage_s)
    ? `Space for ${format.dur(outage_s)} if all destinations go down`
    : 'Almost no data is arriving';
}

function draw(g: CanvasRenderingContext2D, w: number, hgt: number, status: StatusResponse, context: PageContext): void {
  const { history, time } = context.app;
  const [from, to] = time.bounds();
  const columns = Math.max(2, Math.round(w / COLUMN_PX));
  const cap = Math.max(1, status.storage.max_bytes);
  const at = (i: number) => from + ((to - from) * i) / columns - (i === columns ? history.step_s * 500 : 0);
  const Y = (bytes: number) => Math.min(hgt - MIN_HEIGHT_PX, hgt - (bytes / cap) * hgt);
  const sample = (name: string) => Array.from({ length: columns + 1 }, (_, i) => history.at(name, at(i)));
  const live = (list: number[], name: string) => {
    // The newest column may still be empty, so use the last received value.
    if (!Number.isFinite(list[columns])) list[columns] = time.live ? history.last(name) : NaN;
    return list;
  };
  const zero = Array<number>(columns + 1).fill(0);
  area(g, w, hgt, zero, live(sample('waiting_bytes'), 'waiting_bytes'), Y, token('--line-3'));
  let base = zero;
  for (const signal of [...SIGNALS].reverse()) {
    const name = `waiting.${signal.name}`;
    const layer = live(sample(name), name);
    if (!layer.some(Number.isFinite)) continue;
    const next = base.map((b, i) => b + (layer[i] ?? NaN));
    area(g, w, hgt, base, next, Y, token(`--${signal.name}`));
    label(
      g,
      w,
      hgt,
      `${signal.title.toLowerCase()}  ${format.bytes(layer.at(-1) ?? 0)}`,
      base.at(-1) ?? 0,
      next.at(-1) ?? 0,
      Y,
    );
    base = next.map((n, i) => (Number.isFinite(n) ? n : (base[i] ?? 0)));
  }
  marks(g, w, hgt, status, (status.storage.bytes || 0) / cap);
}

function area(
  g: CanvasRenderingContext2D,
  w: number,
  hgt: number,
  base: number[],
  top: number[],
  Y: (n: number) => number,
  color: string,
): void {
  const X = (i: number) => (i / (top.length - 1)) * w;
  for (let i = 0; i < top.length;) {
    if (!Number.isFinite(top[i])) {
      i++;
      continue;
    }
    let end = i;
    while (end + 1 < top.length && Number.isFinite(top[end + 1])) end++;
    g.beginPath();
    for (let k = i; k <= end; k++) g.lineTo(X(k), Y(top[k] ?? 0));
    g.strokeStyle = alpha(color, 0.9);
    g.lineWidth = 1.2;
    g.stroke();
    for (let k = end; k >= i; k--) g.lineTo(X(k), base[k] ? Y(base[k] ?? 0) : hgt + 2);
    g.closePath();
    g.fillStyle = alpha(color, Number(token('--water-a')));
    g.fill();
    i = end + 1;
  }
}

const LABEL_PX = 26;

function label(
  g: CanvasRenderingContext2D,
  w: number,
  hgt: number,
  words: string,
  low: number,
  high: number,
  Y: (n: number) => number,
): void {
  if (!(Y(low) - Y(high) > LABEL_PX)) return;
  g.fillStyle = token('--t1');
  setText(g, 'right', 'middle', 12);
  g.fillText(words, w - 12, Math.min(Y((low + high) / 2) + 6, (low ? Y(low) : hgt) - 10));
}

function marks(g: CanvasRenderingContext2D, w: number, hgt: number, status: StatusResponse, level: number): void {
  setText(g, 'right', 'bottom');
  status.storage.thresholds.forEach((share, i) => {
    const y = Math.round(hgt - share * hgt) + 0.5;
    const over = level > share;
    const hot = token(i > 0 ? '--risk' : '--wait');
    g.strokeStyle = over ? hot : token('--line-2');
    g.setLineDash([2, 4]);
    g.beginPath();
    g.moveTo(0, y);
    g.lineTo(w, y);
    g.stroke();
    g.setLineDash([]);
    g.fillStyle = over ? hot : token('--t3');
    g.fillText(`${format.percent(share, 0)} ${THRESHOLD_WORDS[i] ?? ''}`.trim(), w - 12, y - 2);
  });
}
