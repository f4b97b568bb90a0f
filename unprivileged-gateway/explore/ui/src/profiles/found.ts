// Searches the profiles in the WALs of all nodes. The newest part of a long range is shown while the rest is read.
import { getJson, type Query } from '../api/client';
import type { ProcessesResponse, ProcessesSearch, ProfileResponse, ProfileSearch } from '../api/types';
import { NOT_SEARCHED, continued } from '../search/search';
import type { Progress } from '../search/status';

/** The times for which the gateway may search. Each request starts again, so they rise steeply. */
export const WAITS_MS = [1_000, 8_000, 60_000];

/** The queries of the list of processes, the profile, and the profile of the baseline. */
export interface ProfileQueries {
  processes: Query;
  profile: Query;
  baseline: Query | null;
}

export type Profiles = [processes: ProcessesResponse, profile: ProfileResponse, baseline: ProfileResponse | null];

export function profilesInMemory(
  { processes, profile, baseline }: ProfileQueries,
  signal: AbortSignal,
): Promise<Profiles> {
  return Promise.all([
    getJson<ProcessesResponse>('processes', processes, signal),
    getJson<ProfileResponse>('profile', profile, signal),
    baseline && getJson<ProfileResponse>('profile', baseline, signal),
  ]);
}

/** Calls `show` with a larger part each time, until the range is read or the longest wait has passed. */
export async function searchProfiles(
  queries: ProfileQueries,
  waits_ms: readonly number[],
  signal: AbortSignal,
  show: (profiles: Profiles, progress: Progress) => void,
): Promise<void> {
  let processes: ProcessesSearch | undefined, profile: ProfileSearch | undefined, baseline: ProfileSearch | undefined;
  for (const wait_ms of waits_ms) {
    const complete = async <T extends ProcessesSearch | ProfileSearch>(
      known: T | undefined,
      path: string,
      query: Query,
    ) => (known?.searched.has_more === false ? known : getJson<T>(`search/${path}`, { ...query, wait_ms }, signal));
    [processes, profile, baseline] = await Promise.all([
      complete(processes, 'processes', queries.processes),
      complete(profile, 'profile', queries.profile),
      queries.baseline ? complete(baseline, 'profile', queries.baseline) : undefined,
    ]);
    const others = continued(processes.searched, baseline?.searched ?? NOT_SEARCHED);
    const unfinished = [profile, baseline, processes].find((one) => one?.searched.has_more);
    const searched = { ...(unfinished ?? profile).searched, nodes: continued(others, profile.searched).nodes };
    const isRunning = searched.has_more && wait_ms !== waits_ms.at(-1);
    show([processes.processes, profile.profile, baseline?.profile ?? null], { searched, isRunning });
    if (!isRunning) return;
  }
}
