// Routes of the form `#/logs?q=…`. The path selects a page, and the query holds that page's state.
import { PAGES, type PageName } from '../app';
import { rangeToArg, type Range } from '../timewindow';

/** The lines of a pod are shown for this time before and after a span or a line. */
const POD_MARGIN_MS = 30_000;

export interface Route {
  page: PageName;
  args: URLSearchParams;
}

export function readRoute(): Route {
  const [path = '', query = ''] = location.hash.replace(/^#\/?/, '').split('?', 2);
  const page = PAGES.find((name) => name === path) ?? 'overview';
  return { page, args: new URLSearchParams(query) };
}

/** A link to Logs or Traces stays in the archive that is shown, unless `args` names another source. */
export function routeOf(page: PageName, args: Record<string, string> = {}): string {
  const archive = (page === 'logs' || page === 'traces') && readRoute().args.get('archive');
  const params = new URLSearchParams(
    Object.entries({ archive: archive || '', ...args }).filter(([, value]) => value !== ''),
  );
  const text = params.toString();
  return `#/${page}${text ? `?${text}` : ''}`;
}

export const routeOfPodLines = (namespace: string, pod: string, [from, to]: Range): string =>
  routeOf('logs', { namespace, pod, time: rangeToArg([Math.max(0, from - POD_MARGIN_MS), to + POD_MARGIN_MS]) });

/** Changes the URL without navigating or adding a history entry. */
export function rewrite(page: PageName, args: Record<string, string>): void {
  history.replaceState(null, '', routeOf(page, args));
}
