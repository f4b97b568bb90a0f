// Links a span to the profiles of its process, and names the functions in which that process slept.
//
// Limitation: a profile covers 15 seconds of all threads, so it shows where the process waited around the span.
import { getJson } from '../api/client';
import type { ProfileSearch, Span } from '../api/types';
import { fill, h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { routeOf } from '../shell/router';
import { rangeToArg, type Range } from '../timewindow';

/** A shorter self time needs no explanation. */
const SELF_SECONDS_MIN = 0.1;
const NAMED_MAX = 3;
const SHARE_MIN = 0.05;
/** A sleep in a library is attributed to the function of the application that has called it. */
const LIBRARY =
  /\/lib(64)?\/(python|ruby)|node_modules\/|\/gems\/|\/vendor\/|\.so\b|^(java|jdk|sun|runtime|sync|std|System|Microsoft)[.:]/;

export const rangeOf = (span: Span): Range => [format.nanosToMs(span.start_ns), format.nanosToMs(span.end_ns) + 1];

/** Returns null if no process of the span's service is profiled. */
function selectionOf({ instance, has_profiles, service }: Span): Record<string, string> | null {
  if (!instance) return has_profiles ? { service } : null;
  return 'pid' in instance
    ? { service, pid: String(instance.pid) }
    : { service, pod: `${instance.namespace}/${instance.pod}` };
}

const profilesOf = (span: Span, args: Record<string, string>) =>
  routeOf('profiles', { ...selectionOf(span), ...args, time: rangeToArg(rangeOf(span)) });

export const profileLinks = (span: Span): Child =>
  selectionOf(span) && [
    h('a.btn', { href: profilesOf(span, {}) }, 'Stacks at this time'),
    h('a.btn', { href: profilesOf(span, { kind: 'off_cpu' }) }, 'Sleeps at this time'),
  ];

/** Returns the functions with their shares of the time asleep, the largest first. */
function sleepers({ names, files, nodes, samples }: ProfileSearch['profile']): [string, number][] {
  const owners: string[] = [];
  const shares = new Map<string, number>();
  for (const [at, [parent = 0, name = 0, file = 0, , own = 0]] of nodes.entries()) {
    const isLibrary = LIBRARY.test(names[name] ?? '') || LIBRARY.test(files[file] ?? '');
    const owner = (isLibrary && owners[parent]) || (names[name] ?? '');
    owners.push(at === 0 ? '' : owner);
    if (at > 0 && own > 0) shares.set(owner, (shares.get(owner) ?? 0) + own / samples);
  }
  return [...shares].filter(([, share]) => share >= SHARE_MIN).sort((a, b) => b[1] - a[1]);
}

/** Returns an element that fills itself if the probe has recorded sleeps. A call spends its time in the callee. */
export function waitedIn(span: Span, self_s: number): Child {
  const selection = selectionOf(span);
  if (!selection || self_s < SELF_SECONDS_MIN || span.kind === 'client') return null;
  const el = h('p.t2', { hidden: true, testid: 'waited-in' });
  const [from_ms, to_ms] = rangeOf(span).map(Math.round);
  const show = ({ profile }: ProfileSearch) => {
    const link = ([name, share]: [string, number], at: number) => [
      at > 0 && ', ',
      h('a.linklike.mono', { href: profilesOf(span, { kind: 'off_cpu', q: name }) }, format.shown(name)),
      ` (${format.percent(share, 0)})`,
    ];
    const links = sleepers(profile).slice(0, NAMED_MAX).map(link);
    el.hidden = links.length === 0;
    fill(el, 'Around this span, the process waited in ', links, '.');
  };
  // If the request fails, the link beside it still leads to the profile, and shows the error.
  getJson<ProfileSearch>('search/profile', { ...selection, kind: 'off_cpu', condensed: 1, from_ms, to_ms }).then(
    show,
    () => {},
  );
  return el;
}
