// The Usage page shows what each destination gets in the chosen time, and opens that into senders and causes.
// One response has all three levels, so only a change of the time makes the nodes read their records again.
import type { PageContext } from '../app';
import { getJson } from '../api/client';
import type { UsageCauses } from '../api/types';
import { fill, h } from '../dom/element';
import * as format from '../dom/format';
import { button, segments } from '../dom/parts';
import { dimmed, errorNotice, skeleton } from '../placeholders';
import { showCause } from './cause';
import { causeOf, crumbs, notices, placeOf, showFlow, showFlows } from './lists';
import { received } from './received';
import { showSavings } from './savings';

/** The distance of the range that growth is measured against, in seconds. With 0 it ends where the window starts. */
const COMPARISONS = [
  [0, 'Previous range'],
  [86_400, '1 day earlier'],
  [604_800, '1 week earlier'],
] as const;
const REUSED_FOR_MS = 120_000;

let latest: { key: string; at_ms: number; usage: UsageCauses } | undefined;

export function mount(context: PageContext): void {
  const { time } = context.app;
  const place = placeOf(context.args);
  let by = context.args.get('by') ?? '';
  const keep = () => context.keep({ ...place, by });
  const body = h('div', skeleton([120, 300]));
  const nextSignal = context.scope.successiveSignals();

  const draw = (usage: UsageCauses, signal: AbortSignal): void => {
    const flow = usage.flows.find((it) => it.destination === place.destination && it.signal === place.signal);
    const cause = flow && causeOf(flow, place);
    const costs = usage.currency ? `; costs are in ${format.shown(usage.currency)}` : '';
    context.summary(`records received from ${format.interval([usage.from_ms, usage.to_ms])}${costs}`);
    const content = !flow
      ? showFlows(usage, place)
      : cause
        ? showCause(usage, flow, cause, signal)
        : showFlow(flow, place);
    // The savings of a rule are not known for each sender.
    const savings = !cause && !place.namespace && !place.service && showSavings(context, usage, flow, reload);
    fill(body, notices(usage, place, flow), h('div.gap', content), savings);
  };

  const load = async (mayReuse = false): Promise<void> => {
    const signal = nextSignal();
    const key = JSON.stringify([time.toArgs(), place.compare]);
    if (mayReuse && latest?.key === key && Date.now() - latest.at_ms < REUSED_FOR_MS) return draw(latest.usage, signal);
    const distance_ms = 1000 * Number(place.compare);
    const earlier_to_ms = distance_ms > 0 ? Math.round(time.bounds()[1]) - distance_ms : undefined;
    const query = { scope: 'cluster', ...time.toQuery(null), earlier_to_ms };
    try {
      const usage = await dimmed(body, getJson<UsageCauses>('usage/causes', query, signal));
      latest = { key, at_ms: Date.now(), usage };
      draw(usage, signal);
    } catch (cause) {
      if (!signal.aborted) fill(body, errorNotice(cause, reload));
    }
  };
  const reload = (): void => void load();

  const comparison = segments<number>('Compare with', COMPARISONS, Number(place.compare), (seconds) => {
    place.compare = seconds ? String(seconds) : '';
    keep();
    reload();
  });
  const keepGrouping = (value: string): void => {
    by = value;
    keep();
  };
  context.main.append(
    h(
      'div.row',
      crumbs(place),
      h('div.row.push', h('span.dim', 'Growth since'), comparison.el),
      button('Refresh', reload),
    ),
    body,
    h('div.sec', !place.destination && received(context, keepGrouping)),
  );
  context.scope.add(time.changed.on(reload));
  void load(true);
}
