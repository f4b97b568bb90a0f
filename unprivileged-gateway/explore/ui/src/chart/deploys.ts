// Finds the deploys in the time window, which the charts of Logs, Traces and Metrics mark.
import { getJson } from '../api/client';
import { saved } from '../api/saved';
import type { CountResponse } from '../api/types';
import type { PageContext } from '../app';
import * as format from '../dom/format';
import { Pace } from '../search/pace';
import type { Mark } from './axis';

const REFRESH_MS = 30_000;
const COLUMNS = 450;
const GROUPS_MAX = 1_000;
/** A version that appears this soon after the first request of its service was probably running before. */
const GRACE_MS = 30_000;
const MARKS_MAX = 12;

interface Deploy {
  at_ms: number;
  service: string;
  version: string;
}

export function deploysOf({ groups, t0_ms, step_ms }: CountResponse): Deploy[] {
  const starts = groups.map(({ values: [service = '', version = ''], columns }) => {
    return { service, version, at_ms: t0_ms + columns.findIndex(Boolean) * step_ms };
  });
  const follows = (later: Deploy) =>
    starts.some((earlier) => earlier.service === later.service && earlier.at_ms + GRACE_MS < later.at_ms);
  return starts.filter((start) => start.version && follows(start)).sort((a, b) => a.at_ms - b.at_ms);
}

/** Keeps the deploys current, and returns a function that gives the marks of some services, or of all. */
export function followDeploys(
  { app: { time }, scope }: PageContext,
  changed: () => void,
): (services: ReadonlySet<string>) => Mark[] {
  let deploys: Deploy[] = [];
  const nextSignal = scope.successiveSignals();
  const pace = new Pace();
  const load = async () => {
    const query = { records: 'requests', by: 'service,service.version', columns: COLUMNS, limit: GROUPS_MAX };
    const counting = getJson<CountResponse>('search/count', { ...query, ...time.toQuery(null) }, nextSignal(), false);
    // The charts are right without their marks, so a failure is not reported.
    const counted = await counting.catch(() => null);
    if (counted) deploys = deploysOf(counted);
    if (deploys.length) changed();
  };

  const reload = () => saved || void pace.run(load, REFRESH_MS);
  scope.add(time.changed.on(reload));
  scope.every(REFRESH_MS, () => pace.isDue && (time.live || !deploys.length) && reload());

  return (services) =>
    deploys
      .filter(({ service }) => !services.size || services.has(service))
      .slice(-MARKS_MAX)
      .map(({ at_ms, service, version }) => [at_ms, format.shown(`${service} ${version}`)]);
}
