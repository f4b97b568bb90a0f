// Formats values for display. Numbers have three significant digits, and a thin space before the unit and between
// thousands.

const THIN = '\u2009';
const KIB = 1024;
const MIB = KIB * 1024;
const GIB = MIB * 1024;
const MINUTE_S = 60;
const HOUR_S = 3600;
const DAY_S = 86_400;
const NONE = '–';

const grouped = (n: number) => Math.round(n).toLocaleString('en-US').replace(/,/g, THIN);
const three = (n: number) => (n >= 100 ? n.toFixed(0) : n >= 10 ? n.toFixed(1) : n.toFixed(2));
const two = (n: number) => String(Math.floor(n)).padStart(2, '0');
const short = (n: number) => String(Math.abs(n) < 0.1 ? +n.toPrecision(3) : +n.toFixed(n < 10 ? 2 : 1));

/** Formats an exact count. */
export function int(n: number): string {
  return Number.isFinite(n) ? grouped(n) : NONE;
}

/** Formats a count with its noun, which is plural unless the count is 1. */
export const counted = (n: number, noun: string): string => `${int(n)} ${noun}${n === 1 ? '' : 's'}`;

/** Formats a rounded number, such as a rate. */
export function num(n: number): string {
  if (!Number.isFinite(n)) return NONE;
  const a = Math.abs(n);
  if (a >= 1e9) return three(n / 1e9) + THIN + 'G';
  if (a >= 1e6) return three(n / 1e6) + THIN + 'M';
  if (a >= 1e4) return three(n / 1e3) + THIN + 'k';
  return a >= 100 || Number.isInteger(n) ? grouped(n) : three(n);
}

/** Formats a label for the axis of a chart. */
export function tick(n: number): string {
  const a = Math.abs(n);
  if (a >= 1e9) return short(n / 1e9) + THIN + 'G';
  if (a >= 1e6) return short(n / 1e6) + THIN + 'M';
  return a >= 1e3 ? short(n / 1e3) + THIN + 'k' : short(n);
}

export function bytes(n: number): string {
  if (!Number.isFinite(n)) return NONE;
  if (n >= GIB) return three(n / GIB) + THIN + 'GiB';
  if (n >= MIB) return three(n / MIB) + THIN + 'MiB';
  return n >= KIB ? three(n / KIB) + THIN + 'KiB' : Math.round(n) + THIN + 'B';
}

/** Formats a configured size without trailing zeros: 8 GiB instead of 8.00 GiB. */
export function size(n: number): string {
  return bytes(n).replace(/\.0+(?=\D)/, '');
}

export function percent(fraction: number, digits = 1): string {
  const smallest = 10 ** -digits / 100;
  if (fraction > 0 && fraction < smallest) return `under ${(smallest * 100).toFixed(digits)}${THIN}%`;
  return Number.isFinite(fraction) ? (fraction * 100).toFixed(digits) + THIN + '%' : NONE;
}

/** Formats a duration given in seconds. */
export function dur(s: number): string {
  if (!Number.isFinite(s)) return NONE;
  if (s <= 0) return `0${THIN}s`;
  if (s < 1e-6) return `${Math.round(s * 1e9)}${THIN}ns`;
  if (s < 1e-3) return three(s * 1e6) + THIN + 'µs';
  if (s < 1) return three(s * 1e3) + THIN + 'ms';
  if (s < MINUTE_S) return three(s) + THIN + 's';
  if (s < HOUR_S) return `${Math.floor(s / MINUTE_S)}${THIN}m${THIN}${two(s % MINUTE_S)}${THIN}s`;
  if (s < 2 * DAY_S) return `${Math.floor(s / HOUR_S)}${THIN}h${THIN}${two((s % HOUR_S) / MINUTE_S)}${THIN}m`;
  return `${Math.floor(s / DAY_S)}${THIN}d`;
}

/** Formats how long a state has lasted, in whole seconds at most. */
export const age = (s: number): string => (s < MINUTE_S ? `${Math.max(1, Math.floor(s))}${THIN}s` : dur(s));

/** Formats a Unix time in ms as the time of day in the browser's time zone. */
export function time(ms: number, millis = false): string {
  const d = new Date(ms);
  const clock = `${two(d.getHours())}:${two(d.getMinutes())}:${two(d.getSeconds())}`;
  return millis ? `${clock}.${String(d.getMilliseconds()).padStart(3, '0')}` : clock;
}

export function hourMinute(ms: number): string {
  const d = new Date(ms);
  return `${two(d.getHours())}:${two(d.getMinutes())}`;
}

/** Formats the day of a Unix time in ms as `YYYY-MM-DD`. */
export function date(ms: number): string {
  const d = new Date(ms);
  return `${d.getFullYear()}-${two(d.getMonth() + 1)}-${two(d.getDate())}`;
}

/** Formats the day of a Unix time in ms as `Mar 01`. */
export const day = (ms: number): string => new Date(ms).toDateString().slice(4, 10);

/** Works like `time`, but names any day other than today, and then omits the milliseconds. */
export const stamp = (ms: number, millis = false): string =>
  date(ms) === date(Date.now()) ? time(ms, millis) : `${day(ms)} ${time(ms)}`;

export const interval = ([from, to]: readonly [number, number]): string =>
  `${stamp(from)} to ${date(from) === date(to) ? time(to) : `${day(to)} ${time(to)}`}`;

export const messageOf = (cause: unknown): string => (cause instanceof Error ? cause.message : String(cause));

/** Converts decimal nanoseconds to fractional milliseconds. Returns NaN if the untrusted text is not a number. */
export function nanosToMs(ns: string): number {
  if (!/^\d{1,20}$/.test(ns)) return NaN;
  const whole = BigInt(ns);
  return Number(whole / 1_000_000n) + Number(whole % 1_000_000n) / 1e6;
}

/** Returns the seconds between two decimal nanosecond timestamps, which are too large to subtract as doubles. */
export function nanosBetween(from: string, to: string): number {
  if (!/^\d{1,20}$/.test(from) || !/^\d{1,20}$/.test(to)) return NaN;
  return Number(BigInt(to) - BigInt(from)) / 1e9;
}

/** Makes text safe to display on one line by replacing control and bidirectional formatting characters. */
export function shown(text: string): string {
  return (
    // eslint-disable-next-line no-control-regex -- the pattern is meant to match control characters
    text.replace(/[\u0000-\u001f\u007f-\u009f\u200e\u200f\u202a-\u202e\u2066-\u2069]/g, '\ufffd').trim() || '(no name)'
  );
}
