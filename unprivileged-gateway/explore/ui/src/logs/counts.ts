// Counts the matching lines of all nodes by service and level, for the facets and the histogram.
import { getJson, type Query } from '../api/client';
import type { CountResponse, LogFacets, LogHistogram, Searched } from '../api/types';
import type { Choice } from './facets';

const COLUMNS = 90;
const GROUPS_MAX = 2_000;

export interface Counts {
  facets: LogFacets;
  histogram: LogHistogram;
  /** The number of lines that match all filters. */
  matched: number;
  searched: Searched;
}

/** `selected` is the part of the time range of `query` that the user has selected. The histogram has all of it. */
export async function countLines(
  query: Query,
  selected: Query | null,
  choice: Choice,
  signal: AbortSignal,
): Promise<Counts> {
  // A facet also lists the values that its own filter excludes.
  const all = { ...query, level: '', service: '', by: 'service,level', limit: GROUPS_MAX };
  const [whole, part] = await Promise.all([
    getJson<CountResponse>('search/count', { ...all, columns: COLUMNS }, signal),
    selected && getJson<CountResponse>('search/count', { ...all, ...selected }, signal),
  ]);
  return summarise(whole, part ?? whole, choice);
}

function summarise(whole: CountResponse, part: CountResponse, choice: Choice): Counts {
  // A service may be named like a property of every object.
  const none = () => Object.create(null) as Record<string, never>;
  const has = (chosen: Set<string>, value: string) => !chosen.size || chosen.has(value);
  const facets: LogFacets = { level: none(), service: none() };
  let matched = 0;
  for (const { values, count } of part.groups) {
    const [service = '', level = ''] = values;
    if (has(choice.service, service)) facets.level[level] = (facets.level[level] ?? 0) + count;
    if (has(choice.level, level)) facets.service[service] = (facets.service[service] ?? 0) + count;
    if (has(choice.service, service) && has(choice.level, level)) matched += count;
  }
  const histogram: LogHistogram = { t0_ms: whole.t0_ms, step_ms: whole.step_ms, levels: none() };
  for (const { values, columns } of whole.groups) {
    const [service = '', level = ''] = values;
    const sums = histogram.levels[level];
    if (has(choice.service, service)) histogram.levels[level] = columns.map((count, at) => count + (sums?.[at] ?? 0));
  }
  return { facets, histogram, matched, searched: whole.searched };
}
