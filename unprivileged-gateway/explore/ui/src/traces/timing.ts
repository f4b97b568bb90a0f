// Computes the self times and the critical path of a trace. It does not recurse, because a trace may be 10,000 spans
// deep.
import { nanosBetween } from '../dom/format';
import type { Placed } from './tree';

/** Times are seconds since the start of the trace. */
export interface Timed extends Placed {
  start: number;
  end: number;
  /** The time during which none of the span's children ran. */
  self: number;
  /** Whether the trace would have ended sooner if this span had. */
  critical: boolean;
}

/** `placed` must be in depth-first order, with siblings sorted by start time. */
export function timeSpans(placed: readonly Placed[], start_ns: string): Timed[] {
  const spans = placed.map((p): Timed => ({
    ...p,
    start: nanosBetween(start_ns, p.span.start_ns),
    end: nanosBetween(start_ns, p.span.end_ns),
    self: 0,
    critical: p.depth === 0,
  }));
  const children = new Map<Timed | undefined, Timed[]>(spans.map((span) => [span, []]));
  const ancestors: Timed[] = [];
  for (const span of spans) {
    ancestors[span.depth] = span;
    children.get(ancestors[span.depth - 1])?.push(span);
  }
  for (const span of spans) {
    const below = children.get(span) ?? [];
    let covered = span.start;
    for (const child of [...below, { start: span.end, end: span.end }]) {
      span.self += Math.max(0, Math.min(child.start, span.end) - covered);
      covered = Math.max(covered, child.end);
    }
    // Work backwards: the child that ended last is critical, then the last one that ended before it started.
    let until = span.end;
    for (const child of below.sort((a, b) => b.end - a.end)) {
      child.critical = span.critical && child.start < until && Math.min(child.end, span.end) <= until;
      if (child.critical) until = child.start;
    }
  }
  return spans;
}

/** Returns the self time of each service, largest first. Concurrent spans are all counted. */
export function selfTimeByService(spans: readonly Timed[]): [string, number][] {
  const sums = new Map<string, number>();
  for (const { span, self } of spans) sums.set(span.service, (sums.get(span.service) ?? 0) + self);
  return [...sums].sort((a, b) => b[1] - a[1]);
}
