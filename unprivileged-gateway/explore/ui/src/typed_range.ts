// Reads a time range that the user has typed. Times are in the browser's time zone unless they name another.

/** A length that ends now, a start without an end, or both ends. Times are Unix milliseconds. */
export type TypedRange = { length_ms: number } | { from_ms: number; to_ms?: number };

const DAY_MS = 86_400_000;
const UNIT_MS: Record<string, number> = { s: 1000, m: 60_000, h: 3_600_000, d: DAY_MS, w: 7 * DAY_MS };
const DURATION = /(\d+(?:\.\d+)?) ?([smhdw]) ?/g;
const CLOCK = /^([01]?\d|2[0-3]):([0-5]\d)(?::([0-5]\d))?$/;
const DATE = /^(\d{4}-\d\d-\d\d)(?:[ t](\d\d:\d\d(?::\d\d(?:\.\d+)?)?) ?(z|[+-]\d\d:\d\d)?)?$/;
export const RANGE_MAX_MS = 365 * DAY_MS;
export const RANGE_EXAMPLES = '6h, 2d, 14:05, 2026-03-01, 14:05..14:20 or 2026-03-01 14:05..14:20';

/** Returns NaN if the text is not a duration such as `1h30m`. */
function durationOf(text: string): number {
  let sum = 0;
  const rest = text.replace(DURATION, (_, count: string, unit: string) => {
    sum += Number(count) * (UNIT_MS[unit] ?? NaN);
    return '';
  });
  return rest || !text ? NaN : sum;
}

const addDays = (date: Date, days: number) => date.setDate(date.getDate() + days);

/**
 * Reads one end of a range. A time of day is the latest such time, or the first after `from_ms` if that is given. A
 * date is the start of that day, or its end if `from_ms` is given.
 */
function pointOf(text: string, now_ms: number, from_ms?: number): number {
  const isEnd = from_ms !== undefined;
  const [, hours, minutes, seconds = 0] = CLOCK.exec(text) ?? [];
  if (hours) {
    const date = new Date(from_ms ?? now_ms);
    const ms = date.setHours(Number(hours), Number(minutes), Number(seconds), 0);
    return addDays(date, isEnd ? Number(ms < from_ms) : -Number(ms > now_ms));
  }
  const [, day, clock, zone = ''] = DATE.exec(text) ?? [];
  if (!day) return text === 'now' ? now_ms : now_ms - durationOf(text);
  // Browsers read 30 February as a day in March.
  if (!new Date(day).toJSON()?.startsWith(day)) return NaN;
  const date = new Date(`${day}T${clock ?? '00:00'}${zone.toUpperCase()}`);
  return isEnd && !clock ? addDays(date, 1) : date.getTime();
}

/** Throws an error that tells the user what to type instead. */
export function parseRange(typed: string, now_ms: number): TypedRange {
  const text = typed.trim().toLowerCase();
  // A date alone means that day.
  const [first = '', last = /^[\d-]+$/.test(text) ? text : '', surplus] = text.split(/ *\.\. */);
  const from_ms = pointOf(first, now_ms);
  const to_ms = last ? pointOf(last, now_ms, from_ms) : now_ms;
  const fail = (why: string) => new Error(`"${typed.trim()}" ${why}`);
  if (Number.isNaN(from_ms + to_ms) || surplus !== undefined)
    throw fail(`is not a time range. Type, for example, ${RANGE_EXAMPLES}.`);
  if (from_ms > now_ms) throw fail('is in the future. Type an earlier time.');
  if (to_ms - from_ms < 1000) throw fail('must end at least 1 s after its start.');
  if (now_ms - from_ms > RANGE_MAX_MS) throw fail('begins more than a year ago. Type a later time.');
  if (to_ms < now_ms) return { from_ms, to_ms };
  return durationOf(first) ? { length_ms: now_ms - from_ms } : { from_ms };
}
