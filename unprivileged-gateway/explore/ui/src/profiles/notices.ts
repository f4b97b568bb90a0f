// The explanations above the flame graph of why samples or names are missing.
import type { IncompleteSamples, ProbeResponse, ProfileResponse, ProfileSource } from '../api/types';
import { h, region, type Child } from '../dom/element';
import * as format from '../dom/format';
import { link } from '../dom/parts';
import { probeMissingNotice } from '../probe/state';

export const NO_PROCESS =
  "No process of this service is known. The probe must run on the sender's machine, and the sender must connect " +
  'directly. Behind a proxy or a collector, send the resource attribute process.pid; in Python, set ' +
  'OTEL_EXPERIMENTAL_RESOURCE_DETECTORS=process.';

const SOURCES: Record<ProfileSource, string> = { probe: 'the probe', pull: 'pulled profiles', push: 'pushed profiles' };

const sumOf = (parts: IncompleteSamples[]): number => parts.reduce((sum, part) => sum + part.samples, 0);

/** Returns the reasons that have the same remedy, the largest group first. */
function byRemedy(parts: IncompleteSamples[]): [string, IncompleteSamples[]][] {
  const groups = new Map<string, IncompleteSamples[]>();
  for (const part of parts) groups.set(part.remedy, [...(groups.get(part.remedy) ?? []), part]);
  return [...groups].sort(([, a], [, b]) => sumOf(b) - sumOf(a));
}

function incomplete({ samples, incomplete_samples, incomplete: parts }: ProfileResponse, isOpen = false): Child {
  if (!incomplete_samples) return null;

  const cause = (part: IncompleteSamples) =>
    h('li', format.percent(part.samples / samples), ' ', h('bdi', format.shown(part.cause)));
  const group = ([remedy, causes]: [string, IncompleteSamples[]]) =>
    h(
      'li',
      h('b', format.percent(sumOf(causes) / samples), ' ', h('bdi', format.shown(remedy))),
      h('ul', causes.map(cause)),
    );
  return h(
    'details.incomplete.t2',
    { testid: 'incomplete', open: isOpen },
    h('summary', `${format.percent(incomplete_samples / samples)} of the samples lack callers or names`),
    h('div.scroll', region('Reasons for missing names'), h('ul', byRemedy(parts).map(group))),
  );
}

/** Says where the samples come from, unless only the probe has had any. */
function sources({ sources: parts, replaced_samples, period_ns }: ProfileResponse): Child {
  if (parts.every(({ source }) => source === 'probe') && !replaced_samples) return null;

  const time = (samples: number) => format.dur((samples * period_ns) / 1e9);
  return h(
    'p.incomplete.t2',
    { testid: 'sources' },
    `${parts.map(({ source, samples }) => `${time(samples)} from ${SOURCES[source]}`).join(', ')}.`,
    replaced_samples > 0 &&
      ` ${time(replaced_samples)} of other profiles are omitted, because the probe has sampled that time.`,
  );
}

/** `isOpen` is whether the reasons for incomplete samples were shown before this refresh. */
export function notices(
  probe: ProbeResponse | null,
  profile: ProfileResponse,
  service: string,
  isOpen?: boolean,
): Child {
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
    sources(profile),
    incomplete(profile, isOpen),
  ];
}
