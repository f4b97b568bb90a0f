// Sends records to a gateway over OTLP. Times are Unix milliseconds.
import { pairs, resource, spanId } from './incident.mjs';

const PERIOD_NS = Math.round(1e9 / 97);
const SEVERITIES = { debug: 5, info: 9, warn: 13, error: 17 };
export const [SERVER, CLIENT, PRODUCER, CONSUMER] = [2, 3, 4, 5];

export const nanos = (ms) => `${Math.round(ms * 1000)}000`;

export const logLine = (ms, text, level = 'info', more = {}) => ({
  timeUnixNano: nanos(ms),
  severityNumber: SEVERITIES[level],
  body: { stringValue: text },
  ...more,
});

export function sendSpans(gateway, spans) {
  const encode = ({ trace, id = 1, parent, name, kind = SERVER, start, ms, error, attributes = {}, events }) => ({
    ...{ traceId: trace, spanId: spanId(id), parentSpanId: spanId(parent), name, kind, events },
    ...{ startTimeUnixNano: nanos(start), endTimeUnixNano: nanos(start + ms), attributes: pairs(attributes) },
    status: error ? { code: 2, message: error } : {},
  });
  const resourceSpans = [...new Set(spans.map((span) => span.service))].map((service) => ({
    resource: resource(service),
    scopeSpans: [{ spans: spans.filter((span) => span.service === service).map(encode) }],
  }));
  return gateway.send('traces', { resourceSpans });
}

export function sendMetrics(gateway, job, metrics) {
  const attributes = pairs({ 'service.name': job, 'service.instance.id': 'n1' });
  return gateway.send('metrics', { resourceMetrics: [{ resource: { attributes }, scopeMetrics: [{ metrics }] }] });
}

const varint = (n) => (n < 128 ? [n] : [128 + (n % 128), ...varint(Math.floor(n / 128))]);

/** Encodes a message from its values by field number. An array is a repeated field, and a BigInt is a fixed64. */
function protobuf(message) {
  const field = (number, value) => {
    if (typeof value === 'number') return [number * 8, ...varint(value)];
    if (typeof value === 'bigint') return [number * 8 + 1, ...new Uint8Array(BigUint64Array.of(value).buffer)];
    const bytes = typeof value === 'string' ? Buffer.from(value) : protobuf(value);
    return [number * 8 + 2, ...varint(bytes.length), ...bytes];
  };
  return Object.entries(message).flatMap(([number, values]) => [values].flat().flatMap((one) => field(number, one)));
}

/**
 * Sends one profile, which has no JSON form. A stack has its samples, its frames from the root on, and numeric labels.
 * A frame is a name, or a mapping and a name.
 */
export function sendProfile(gateway, labels, start, ms, stacks, type = 'cpu') {
  const [mappings, locations, functions, strings, attributes, paths] = [[{}], [{}], [{}], [''], [{}], [{}]];
  const add = (table, entry) => table.push(entry) - 1;
  const text = (value) => (strings.includes(value) ? strings.indexOf(value) : add(strings, value));
  const location = (frame) => {
    const [mapping, name] = Array.isArray(frame) ? frame : ['/usr/bin/app', frame];
    const line = { 1: add(functions, { 1: text(name) }) };
    return add(locations, { 1: mapping ? add(mappings, { 4: text(mapping) }) : 0, 3: line });
  };
  const samples = stacks.map(([count, frames, numbers = {}]) => ({
    1: add(paths, { 1: frames.map(location).reverse() }),
    2: Object.entries(numbers).map(([key, value]) => add(attributes, { 1: text(key), 2: { 3: value } })),
    4: count * PERIOD_NS,
  }));
  const unit = { 1: text(type), 2: text('nanoseconds') };
  const profile = { 1: unit, 2: samples, 3: BigInt(nanos(start)), 4: ms * 1e6, 5: unit, 6: PERIOD_NS };
  const sender = { 1: Object.entries(labels).map(([key, value]) => ({ 1: key, 2: { 1: value } })) };
  const dictionary = { 1: mappings, 2: locations, 3: functions, 5: strings, 6: attributes, 7: paths };
  const request = protobuf({ 1: { 1: sender, 2: { 2: profile } }, 2: dictionary });
  return gateway.post('v1development/profiles', 'application/x-protobuf', Buffer.from(request));
}
