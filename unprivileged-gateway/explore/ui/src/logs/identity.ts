// Gives the lines of searches IDs that are the same in every search, which the gateway's IDs are not.
import type { LogLine } from '../api/types';

const MEMORY_ID = /^[0-9a-f]{24}$/;
const FOUND_ID = /^(\d{1,20})-\w+-\d+$/;

/** Whether this is the ID of a line in the local view. Such IDs sort as text in order of arrival. */
export const isMemoryId = (id: string): boolean => MEMORY_ID.test(id);

/** Returns the millisecond of a line that a search has found, or NaN for any other ID. */
export const timeOfId = (id: string): number => Number(FOUND_ID.exec(id)?.[1]?.padStart(7, '0').slice(0, -6));

/** The 32-bit FNV-1a hash. It only has to tell apart the lines of one nanosecond. */
function hash(text: string): string {
  let sum = 0x811c9dc5;
  for (let i = 0; i < text.length; i++) sum = Math.imul(sum ^ text.charCodeAt(i), 0x01000193);
  return (sum >>> 0).toString(36);
}

/** Returns a function that replaces the IDs in the pages of one search. Equal lines are numbered. */
export function identifier(): (lines: LogLine[]) => LogLine[] {
  const counts = new Map<string, number>();
  return (lines) =>
    lines.map((line) => {
      const content = `${line.ts_ns}-${hash(JSON.stringify([line.line, line.labels, line.metadata]))}`;
      const count = counts.get(content) ?? 0;
      counts.set(content, count + 1);
      return { ...line, id: `${content}-${count}` };
    });
}
