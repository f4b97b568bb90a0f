// Starts the web UI. The theme is applied first, so that it is set before the first paint.
import type { App } from './app';
import { Stream } from './api/stream';
import { getJson } from './api/client';
import type { ServicesResponse, StatusResponse } from './api/types';
import { History } from './history';
import { readRoute, routeOf } from './shell/router';
import { leaveWithSession, signInWithLink } from './shell/session';
import { Shell } from './shell/shell';
import { startTheme } from './theme';
import { TimeWindow } from './timewindow';
import { saved } from './api/saved';

const SHORTEST_RANGE_S = 300;

/** Makes Services the start page if any service has sent spans. Otherwise Overview explains how to send data. */
async function beginWithServices(): Promise<void> {
  const response = await getJson<ServicesResponse>('services', { scope: 'cluster' }).catch(() => null);
  if (response?.services.some((row) => row.requests_per_s > 0) && readRoute().page === 'overview')
    location.replace(routeOf('services'));
}

async function start(): Promise<void> {
  startTheme();
  // This listener comes before that of the pages, which would rewrite the link.
  addEventListener('hashchange', () => void signInWithLink());
  await signInWithLink();
  if (saved && !location.hash) window.history.replaceState(null, '', saved.route);
  const hasNoRoute = !location.hash;
  const stream = new Stream();
  const history = new History();
  const time = new TimeWindow();
  let last: StatusResponse | null = null;
  // A gateway that has just started has little data, which fills the charts best with the shortest time range.
  const begin = (status: StatusResponse) => {
    if (!time.isChosen && status.now_ms - status.node.started_ms < SHORTEST_RANGE_S * 1000)
      time.setRange(SHORTEST_RANGE_S, false);
    if (hasNoRoute && status.view.enabled) void beginWithServices();
  };
  const app: App = { stream, history, time, status: () => last };
  // If the history cannot be loaded, the charts start empty and are filled from status events.
  const load = () => void history.load(time.range_s).catch(() => history.begin(time.range_s, time.now()));
  stream.status.on((status) => {
    if (!last) begin(status);
    last = status;
    time.syncClock(status.now_ms);
    history.push(status);
  });
  stream.changed.on((link) => {
    if (link === 'live') load();
  });
  let range = time.range_s;
  time.changed.on(() => {
    if (range !== time.range_s) load();
    range = time.range_s;
  });
  leaveWithSession(stream);
  new Shell(app);
  stream.start();
}

void start();
