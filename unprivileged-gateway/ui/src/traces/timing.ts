// Where the time of a trace went. Pure, and without recursion, since a trace may be 10,000 spans deep.
import { nanosBetween } from '../dom/format';
import type { Placed } from './tree';

/** Times are seconds since the start of the trace. */
export interface Timed extends Placed {
  start: number;
  end: number;
  /** While none of its children ran. */
  self: number;
  /** The trace would have ended sooner if this span had. */
  critical: boolean;
}

/** `placed`: depth first, siblings by their start. */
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
    // Backwards: the child that ended last, then the last that ended before that one began.
    let until = span.end;
    for (const child of below.sort((a, b) => b.end - a.end)) {
      child.critical = span.critical && child.start < until && Math.min(child.end, span.end) <= until;
      if (child.critical) until = child.start;
    }
  }
  return spans;
}

/** Largest first. Spans that run side by side all count. */
export function selfTimeByService(spans: readonly Timed[]): [string, number][] {
  const sums = new Map<string, number>();
  for (const { span, self } of spans) sums.set(span.service, (sums.get(span.service) ?? 0) + self);
  return [...sums].sort((a, b) => b[1] - a[1]);
}
