// Starts a gateway with thirteen minutes of traces of a hotel. From DEPLOY_S to ROLLBACK_S before now, version 2.1.0 of
// `rooms` lacks a route that `booking` needs. From SLOW_S before now on, each of its statements is slower.
import { randomBytes } from 'node:crypto';
import { startGateway, until } from './incident.mjs';

export const [DEPLOY_S, ROLLBACK_S, SLOW_S] = [500, 370, 140];
const [LENGTH_S, PER_SECOND, STATEMENTS] = [780, 2, 7];
export const [BOOKINGS, PER_REQUEST] = [LENGTH_S * PER_SECOND - 2, 20];
export const FAILED_BOOKINGS = (DEPLOY_S - ROLLBACK_S) * PER_SECOND;

const pairs = (values) =>
  Object.entries(values).map(([key, value]) => ({
    key,
    value: typeof value === 'number' ? { intValue: value } : { stringValue: value },
  }));

/** Returns the spans of one booking, each with its service and its version. */
function booking(now_ms, number) {
  const ago_s = LENGTH_S - number / PER_SECOND;
  const isBroken = ago_s <= DEPLOY_S && ago_s > ROLLBACK_S;
  const statement_ms = (ago_s <= SLOW_S ? 45 : 1) * (1 + (number % 5) / 10);
  const rooms_ms = isBroken ? 1 : 2 + STATEMENTS * statement_ms;
  const traceId = randomBytes(16).toString('hex');

  const spanId = (id) => (id ? id.toString(16).padStart(16, '0') : '');
  const ns = (ms) => String(BigInt(now_ms - ago_s * 1000) * 1_000_000n + BigInt(Math.round(ms * 1e6)));
  const span = (service, [id, parent], kind, name, [start, end], attributes, hasFailed) => ({
    service,
    version: service !== 'rooms' ? '1.0.0' : isBroken ? '2.1.0' : '2.0.0',
    span: {
      ...{ traceId, spanId: spanId(id), parentSpanId: spanId(parent), kind, name },
      ...{ startTimeUnixNano: ns(start), endTimeUnixNano: ns(end) },
      ...{ attributes: pairs(attributes), status: { code: hasFailed ? 2 : 0 } },
    },
  });
  const status = (broken) => ({ 'http.response.status_code': isBroken ? broken : 200 });
  const hotel = { 'hotel.id': number % 4 ? 'seeblick' : 'alpenhof' };
  const statement = { 'db.system': 'sqlite', 'db.name': 'hotel', 'db.statement': 'SELECT 1 FROM rooms' };
  const times = (at) => [7 + at * statement_ms, 7 + (at + 1) * statement_ms];
  return [
    span('web', [1, 0], 2, 'POST /book', [0, rooms_ms + 12], status(500), isBroken),
    span('web', [2, 1], 3, 'POST', [2, rooms_ms + 10], status(500), isBroken),
    span('booking', [3, 2], 2, 'POST /bookings', [3, rooms_ms + 9], { ...status(500), ...hotel }, isBroken),
    span('booking', [4, 3], 3, 'GET', [5, rooms_ms + 7], status(404), isBroken),
    span('rooms', [5, 4], 2, 'GET /rooms', [6, rooms_ms + 6], status(404)),
    ...Array.from({ length: isBroken ? 0 : STATEMENTS }, (_, at) =>
      span('rooms', [6 + at, 5], 3, 'SELECT', times(at), statement),
    ),
  ];
}

/** Returns the request of OTLP with the bookings from `first` on. */
export function traces(now_ms, first) {
  const length = Math.min(PER_REQUEST, BOOKINGS - first);
  const spans = Array.from({ length }, (_, at) => booking(now_ms, first + at)).flat();
  const resources = new Map();
  for (const { service, version, span } of spans) {
    const attributes = pairs({ 'service.name': service, 'service.version': version });
    const key = `${service} ${version}`;
    if (!resources.has(key)) resources.set(key, { resource: { attributes }, scopeSpans: [{ spans: [] }] });
    resources.get(key).scopeSpans[0].spans.push(span);
  }
  return { resourceSpans: [...resources.values()] };
}

export async function startHotel() {
  const gateway = await startGateway();
  const now_ms = Math.floor(Date.now() / 1000) * 1000;
  try {
    for (let first = 0; first < BOOKINGS; first += PER_REQUEST) await gateway.send('traces', traces(now_ms, first));
    await until('the figures have both incidents', async () => {
      const { causes } = await gateway.get('services?minutes=15');
      return causes.length === 2 && causes.some((cause) => cause.version);
    });
  } catch (error) {
    // A gateway that still runs would keep the failed test from exiting.
    await gateway.stop();
    throw error;
  }
  return { ...gateway, now_ms };
}
