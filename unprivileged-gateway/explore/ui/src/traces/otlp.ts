// Exports a trace as OTLP JSON. The local view does not store span links, and it truncates long values.
import type { TraceResponse } from '../api/types';

const KINDS = ['unspecified', 'internal', 'server', 'client', 'producer', 'consumer'];
const STATUSES = ['unset', 'ok', 'error'];

function anyValue(value: unknown): object {
  if (typeof value === 'string') return { stringValue: value };
  if (typeof value === 'boolean') return { boolValue: value };
  if (typeof value === 'number')
    return Number.isSafeInteger(value) ? { intValue: String(value) } : { doubleValue: value };
  if (Array.isArray(value)) return { arrayValue: { values: value.map(anyValue) } };
  return value ? { kvlistValue: { values: pairs(value) } } : {};
}

const pairs = (values: object): object[] =>
  Object.entries(values).map(([key, value]) => ({ key, value: anyValue(value) }));

export function asOtlp(trace: TraceResponse): string {
  const groups = new Map<string, { resource: object; scopeSpans: [{ scope: object; spans: object[] }] }>();
  for (const span of trace.spans) {
    const key = JSON.stringify([span.resource, span.scope]);
    if (!groups.has(key))
      groups.set(key, {
        resource: { attributes: pairs(span.resource) },
        scopeSpans: [{ scope: { name: span.scope }, spans: [] }],
      });
    groups
      .get(key)
      ?.scopeSpans[0].spans.push({
        traceId: trace.trace_id,
        spanId: span.span_id,
        parentSpanId: span.parent_id,
        name: span.name,
        kind: KINDS.indexOf(span.kind),
        startTimeUnixNano: span.start_ns,
        endTimeUnixNano: span.end_ns,
        attributes: pairs(span.attributes),
        events: span.events.map((event) => ({
          timeUnixNano: event.ts_ns,
          name: event.name,
          attributes: pairs(event.attributes),
        })),
        status: { code: STATUSES.indexOf(span.status), message: span.status_message },
      });
  }
  return JSON.stringify({ resourceSpans: [...groups.values()] });
}
