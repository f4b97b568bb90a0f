// The list of pages. The code of each is loaded when it is first needed.
import type { Page, PageName } from './app';

export const pages: Record<PageName, Page> = {
  services: { title: 'Services', key: 's', shares: ['service'], load: () => import('./services/page') },
  map: { title: 'Map', key: 'w', partOf: 'services', load: () => import('./map/page') },
  logs: { title: 'Logs', key: 'l', fill: true, shares: ['service', 'q'], load: () => import('./logs/page') },
  traces: { title: 'Traces', key: 't', fill: true, shares: ['service', 'q'], load: () => import('./traces/page') },
  profiles: { title: 'Profiles', key: 'p', fill: true, shares: ['service'], load: () => import('./profiles/page') },
  metrics: { title: 'Metrics', key: 'm', fill: true, shares: ['service'], load: () => import('./metrics/page') },
  overview: { title: 'Overview', key: 'o', load: () => import('./overview/page') },
  usage: { title: 'Usage', key: 'u', load: () => import('./usage/page') },
  targets: { title: 'Targets', key: 'a', fill: true, timeless: true, load: () => import('./targets/page') },
  cluster: { title: 'Cluster', key: 'c', timeless: true, load: () => import('./cluster/page') },
  probe: { title: 'Probe', key: 'b', timeless: true, load: () => import('./probe/page') },
  config: { title: 'Config', key: 'f', timeless: true, load: () => import('./config/page') },
};

/** Returns the filters of one page that another one keeps when the user goes there. */
export function sharedArgs(from: PageName, args: Record<string, string>, to: PageName): Record<string, string> {
  // The page of one service has it as `name`, and `g s` leads to the list of all.
  if (from === 'services') args = { service: args['name'] ?? '' };
  const names =
    from === to || to === 'services'
      ? []
      : (pages[from].shares ?? []).filter((name) => pages[to].shares?.includes(name));
  // Only Logs can select several services.
  const isKept = (name: string) => name !== 'service' || !args[name]?.includes(',');
  return Object.fromEntries(names.filter(isKept).map((name) => [name, args[name] ?? '']));
}
