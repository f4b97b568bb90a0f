// Charts of the accepted (coloured) and delivered (grey) records of each signal.
import type { SignalName, StatusResponse } from '../api/types';
import type { PageContext } from '../app';
import { Strip } from '../chart/strip';
import { h, text } from '../dom/element';
import * as format from '../dom/format';
import { head } from '../dom/parts';
import { RATE_WINDOW_MS, spanOf } from '../history';
import { nameOf } from '../status';
import type { Part } from './page';
import { servedSignals } from './pipeline';

const LEFT_PX = 38;

export function strips(context: PageContext, first: StatusResponse): Part {
  const { app, scope } = context;
  const updates: (() => void)[] = [];
  const boxes = servedSignals(first).map((signal) => {
    const host = h('div.chart');
    const value = h('span');
    const series = [
      {
        name: 'accepted',
        color: `--${signal.name}`,
        at: (t: number, span: number) => accepted(context, signal.name, t, span),
      },
      ...delivered(context, first, signal.name),
    ];
    const strip = new Strip(host, {
      scope,
      time: app.time,
      left: LEFT_PX,
      mode: 'area',
      series: () => series,
      label: `${signal.title}: accepted and delivered per second`,
    });
    updates.push(() => {
      strip.update();
      const now = app.history.acceptedRate(signal.name, app.time.now());
      text(value, `${format.num(now)} ${signal.unit}`);
      strip.relabel(`Now ${format.num(now)} ${signal.unit} accepted`);
    });
    return h(
      'div.strip',
      { class: signal.name, testid: 'chart' },
      h('div.lbl', h('span', h('span.sw'), signal.title), value),
      host,
    );
  });
  const draw = () => {
    if (!document.hidden) for (const update of updates) update();
  };
  scope.add(app.time.changed.on(draw));
  scope.add(app.history.changed.on(draw));
  draw();
  return {
    el: h('section.sec', head('Throughput', 'colour: accepted, grey: delivered'), h('div.strips', boxes)),
    update: () => undefined,
  };
}

/** Averages a signal that arrives in bursts over the preceding interval, because spikes would be unreadable. */
function accepted(context: PageContext, signal: SignalName, t: number, span: number): number {
  const wide = spanOf(signal) > RATE_WINDOW_MS ? Math.max(span, spanOf(signal)) : span;
  return context.app.history.mean(`in.${signal}`, t + span - wide, wide);
}

/** Skips destinations with several signals, because they do not report their records per signal. */
function delivered(context: PageContext, status: StatusResponse, signal: SignalName) {
  const singleSignal = status.destinations.filter((d) => d.signals.length === 1 && d.signals[0] === signal);
  return singleSignal.map((d) => ({
    name: nameOf(d),
    color: '--t3',
    at: (t: number, span: number) => context.app.history.mean(`out.${nameOf(d)}`, t, span),
  }));
}
