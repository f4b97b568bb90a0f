// Charts of each CPU's samples per second against the configured rate. The last two minutes are kept in the browser.
import type { PageContext } from '../app';
import type { ProbeResponse, ProbeHello, ProbeStatus } from '../api/types';
import type { Point } from '../chart/lines';
import { Lines } from '../chart/lines';
import { h, text } from '../dom/element';

const SHOWN_MS = 120_000;
const KEPT = 200;
const STEP_MS = 10_000; // the polling interval while the user is idle
/** Leaves space above the configured rate, so that its line is visible. */
const HEADROOM = 1.15;

const pointsByCpu = new Map<number, Point[]>();
let start = '';

/** Records the rates of a response. They are kept when the user visits another page. */
export function recordRates(response: ProbeResponse, now_ms: number): void {
  const begun = response.hello?.start ?? '';
  if (begun !== start) pointsByCpu.clear();
  start = begun;
  for (const { cpu, per_s } of response.rates.cpus) {
    const points = pointsByCpu.get(cpu) ?? [];
    pointsByCpu.set(cpu, points);
    points.push([now_ms, per_s]);
    if (points.length > KEPT) points.shift();
  }
}

export interface Strips {
  el: HTMLElement;
  update(response: ProbeResponse, status: ProbeStatus, hello: ProbeHello | null): void;
}

export function cpuStrips(context: PageContext, cpus: readonly number[]): Strips {
  let configuredHz = 0;
  const last = (): [number, number] => [context.app.time.now() - SHOWN_MS, context.app.time.now()];
  const rows = cpus.map((cpu) => {
    const value = h('span');
    const host = h('div.chart', { testid: 'chart' });
    const el = h('div', { testid: 'cpu', 'data-cpu': cpu }, h('div.t', h('span.dim', `cpu ${cpu}`), value), host);
    let lines: Lines | null = null;
    return {
      el,
      update(per_s: number, hz: number) {
        text(value, `${Number.isFinite(per_s) ? per_s.toFixed(0) : '–'}\u2009/s of ${hz}`);
        if (!lines || configuredHz !== hz) {
          host.replaceChildren();
          lines = new Lines(host, {
            scope: context.scope,
            time: context.app.time,
            bounds: last,
            bare: true,
            max: hz * HEADROOM,
            limit: hz,
            label: `CPU ${cpu}, samples per second; ${hz} configured`,
            format: (n) => n.toFixed(0),
          });
        }
        lines.show([{ name: 'samples/s', color: '--profiles', points: pointsByCpu.get(cpu) ?? [] }], STEP_MS);
      },
    };
  });
  return {
    el: h(
      'div.cpus',
      rows.map((row) => row.el),
    ),
    update(response, status, hello) {
      const hz = Math.max(1, hello?.hz ?? status.hz_now);
      const rates = new Map(response.rates.cpus.map((c) => [c.cpu, c.per_s]));
      rows.forEach((row, i) => row.update(rates.get(cpus[i] ?? -1) ?? NaN, hz));
      configuredHz = hz;
    },
  };
}
