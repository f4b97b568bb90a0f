// The explanations above the flame graph of why samples or names are missing.
import type { ProbeResponse, ProfileResponse } from '../api/types';
import { h, type Child } from '../dom/element';
import { link } from '../dom/parts';
import { closedPathNotice, probeMissingNotice } from '../probe/state';

export const NO_PROCESS =
  "No process of this service is known. The probe must run on the sender's machine, and the sender must connect " +
  'directly. Behind a proxy or a collector, send the resource attribute process.pid; in Python, set ' +
  'OTEL_EXPERIMENTAL_RESOURCE_DETECTORS=process.';

export function notices(probe: ProbeResponse | null, profile: ProfileResponse, service: string): Child {
  const missing = probe && probeMissingNotice(probe);
  const isUnmatched = service && !profile.samples && !profile.timeline?.cores.some(Boolean);
  return [
    missing &&
      h(
        'div.banner',
        { testid: 'probe-gone' },
        h('b', 'No probe connected: '),
        h('span', `${missing} The profiles below were received earlier. `, link('How to start the probe', '#/probe')),
      ),
    isUnmatched && !missing && h('div.banner', { testid: 'no-process' }, h('span', NO_PROCESS)),
    probe?.status?.closed_paths
      ?.filter(({ path }) => profile.files.some((file) => `${file}/`.startsWith(`${path}/`)))
      .map(closedPathNotice),
  ];
}
