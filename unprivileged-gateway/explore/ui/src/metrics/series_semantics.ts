// Pure functions that derive a metric's presentation from its name: the unit from its suffix, rates for counters, and
// quantiles for buckets.
import type { RangeResponse, SeriesName } from '../api/types';
import * as format from '../dom/format';

const THIN = '\u2009';
const KIB = 1024;
const PER_SECOND: Record<string, number> = {
  seconds: 1,
  milliseconds: 1e3,
  ms: 1e3,
  microseconds: 1e6,
  nanoseconds: 1e9,
};

export type Labels = Record<string, string>;
export type Series = RangeResponse['series'][number];

/** Whether the metric is shown as a rate. For an untyped metric, the suffix decides. */
export function isCounter(type: string, name: string): boolean {
  if (type === 'counter' || type === 'histogram') return true;
  return !type && /_(total|count|sum|bucket)$/.test(name);
}

export interface Unit {
  binary: boolean;
  text(n: number): string;
  tick(n: number): string;
}

const plain = (suffix: string): Unit => ({
  binary: false,
  text: (n) => (Number.isFinite(n) ? format.num(n) + suffix : format.num(n)),
  tick: format.tick,
});

/** Returns the unit implied by a metric's suffix. A rate of seconds has no unit: it is a share or a core count. */
export function unitOf(name: string, rate: boolean): Unit {
  const stem = name.replace(/_(total|sum|bucket|count)$/, '');
  if (/_(time|timestamp)_seconds$/.test(stem) && !rate && !/_io_time|_cpu_/.test(stem))
    return { binary: false, text: timestamp, tick: format.tick };
  if (/_count$/.test(name)) return plain(rate ? '/s' : '');
  if (/(^|_)bytes$/.test(stem) || /^node_memory_(?!HugePages_)/.test(stem)) {
    const suffix = rate ? '/s' : '';
    return { binary: true, text: (n) => (Number.isFinite(n) ? bytes(n) + suffix : format.bytes(n)), tick: binaryTick };
  }
  const perSecond = PER_SECOND[/(?:^|_)([a-z]*seconds|ms)$/.exec(stem)?.[1] ?? ''];
  if (perSecond)
    return {
      binary: false,
      text: (n) => (rate ? format.num : format.dur)(n / perSecond),
      tick: (n) => (rate ? format.tick : shortSeconds)(n / perSecond),
    };
  if (/(_ratio|_percent)$/.test(stem) && !rate) {
    const whole = /_percent$/.test(stem) ? 100 : 1;
    return {
      binary: false,
      text: (n) => format.percent(n / whole),
      tick: (n) => format.tick((n / whole) * 100) + THIN + '%',
    };
  }
  if (/_celsius$/.test(stem)) return plain(THIN + '°C');
  if (/_hertz$/.test(stem)) return plain(THIN + 'Hz');
  return plain(rate ? '/s' : '');
}

const bytes = (n: number) => (n < 0 ? `-${format.bytes(-n)}` : format.bytes(n));
const timestamp = (s: number) =>
  Number.isFinite(s) && Math.abs(s) < 8e12
    ? new Date(s * 1000).toISOString().replace('T', ' ').slice(0, 19)
    : format.num(s);

function binaryTick(n: number): string {
  const a = Math.abs(n);
  const short = (v: number) => String(+v.toFixed(v < 10 ? 2 : 0));
  if (a >= KIB ** 4) return short(n / KIB ** 4) + THIN + 'Ti';
  if (a >= KIB ** 3) return short(n / KIB ** 3) + THIN + 'Gi';
  if (a >= KIB ** 2) return short(n / KIB ** 2) + THIN + 'Mi';
  return a >= KIB ? short(n / KIB) + THIN + 'Ki' : short(n);
}

function shortSeconds(n: number): string {
  const a = Math.abs(n);
  if (a === 0 || a >= 1) return format.tick(n) + THIN + 's';
  return a >= 1e-3 ? format.tick(n * 1e3) + THIN + 'ms' : format.tick(n * 1e6) + THIN + 'µs';
}

const escaped = (value: string) => value.replace(/\\/g, '\\\\').replace(/"/g, '\\"').replace(/\n/g, '\\n');

/** Returns the PromQL selector for a metric with the given label values. A service's job may have a namespace. */
export function selector(name: string, where: Labels, service = ''): string {
  const matchers = Object.entries(where).map(
    ([label, value]) => `${/^[a-z_]\w*$/i.test(label) ? label : `"${escaped(label)}"`}="${escaped(value)}"`,
  );
  if (service) matchers.push(`job=~"(.*/)?${escaped(service.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&'))}"`);
  if (!/^[a-z_:][\w:]*$/i.test(name)) return `{${[`"${escaped(name)}"`, ...matchers].join(',')}}`;
  return matchers.length ? `${name}{${matchers.join(',')}}` : name;
}

/** Returns the labels that distinguish the metric's series, those with the fewest values first. */
export function splitting(row: SeriesName): string[] {
  const many = Object.entries(row.labels).filter(([, values]) => values.length > 1);
  return many.sort((a, b) => a[1].length - b[1].length || (a[0] < b[0] ? -1 : 1)).map(([label]) => label);
}

/**
 * Returns the labels by which a counter is drawn if the user has chosen none: all that distinguish a few series, or
 * else the job or the label with the fewest values. Without any label, the chart shows the total.
 */
export function automaticSplit(row: SeriesName, where: Labels, linesMax: number): string[] {
  const free = splitting(row).filter((label) => !(label in where));
  if (row.series <= linesMax && free.length <= linesMax) return free;
  const few = free.filter((label) => (row.labels[label]?.length ?? 0) <= linesMax);
  return few.includes('job') ? ['job'] : few.slice(0, 1);
}

/** Returns the name without the suffix of a histogram's buckets, count or sum. */
export const histogramOf = (name: string): string => name.replace(/_(bucket|count|sum)$/, '');

/** Whether the metric describes a runtime, an SDK or the scrape, and not what the application does. */
export const isBuiltIn = (name: string): boolean =>
  /^(go|process|python|cpython|jvm|nodejs|v8js|dotnet|promhttp|scrape|otel|otlp)_|^(up|target_info)$/.test(name);

/** Returns a legend name made of the label values in which a series differs from the others. */
export function nameOf(labels: Labels, all: readonly Series[]): string {
  const differs = Object.keys(labels).filter((label) => all.some((s) => (s.labels[label] ?? '') !== labels[label]));
  const parts = differs.map((label) => labels[label] ?? '').filter(Boolean);
  return (
    parts.join(' ') || (all.some((s) => Object.keys(s.labels).some((label) => !(label in labels))) ? 'other' : 'all')
  );
}
