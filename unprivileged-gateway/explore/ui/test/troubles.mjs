// Problems of delivery that take minutes or gigabytes to produce. Each edits the status of a healthy gateway,
// including its list of problems.
const GIB = 2 ** 30;
const UNHEALTHY = '503 from 127.0.0.1:3100: too many unhealthy instances in the ring';

export const REJECTIONS = [
  {
    reason: 'refused',
    records: 40,
    text: 'HTTP 400: entry too far behind, <b>text</b> stays text',
    from: '{job="syslog", hostname="n1"}',
  },
  {
    reason: 'line_too_long',
    records: 1,
    text: 'a line of 300000 bytes; limits.line is 262144',
    from: '{service_name="catalog-api"}',
  },
];

const lokiOf = (status) => status.destinations.find(({ kind }) => kind === 'loki');
const set = (status, fields) => Object.assign(lokiOf(status), fields);
const SINCE_MS = Date.now() - 360_000;

/** Returns an entry of the list of problems. */
export const problem = (kind, title, text, more) => ({
  ...{ kind, title, text, subject: 'loki/logs', cause: 'loki/logs', remedy: 'Repair it.', is_at_risk: false },
  ...{ count: 1, examples: [], node: 'n1', node_count: 1, other_nodes: [], since_ms: SINCE_MS, cost: null },
  ...more,
});
const list = (status, ...problems) => (status.problems.problems = problems);

const DOWN = problem('destination_down', 'Destination down', `it is down: ${UNHEALTHY}`, {
  cost: { amount: 10_166_400, unit: 'records waiting' },
});
const QUARANTINED = problem(
  'records_quarantined',
  'Records in quarantine',
  `it has rejected records: ${REJECTIONS[0].text}`,
  { cost: { amount: 41, unit: 'records waiting' } },
);

export function down(status) {
  const waiting = { records: 10_166_400, bytes: GIB, oldest_age_s: 360 };
  Object.assign(status.signals.logs, { bytes: GIB, capacity_bytes: 7 * GIB, fill: 1 / 7 });
  set(status, {
    state: 'retrying',
    summary: `down for 9 min: ${UNHEALTHY}`,
    accepted: lokiOf(status).sent + waiting.records + 2,
    quarantined: 2,
    waiting,
    last_error: { at_ms: status.now_ms - 4_000, text: UNHEALTHY },
    next_try_ms: status.now_ms + 6_000,
  });
  list(status, DOWN);
}

export function full(status) {
  down(status);
  // A source shows its refusals while their counter rises.
  const refused = Math.floor(status.now_ms / 25);
  status.storage.state = 'high';
  status.sources.find(({ signal }) => signal === 'logs').refused = refused;
  Object.assign(status.signals.logs, { bytes: 6.5 * GIB, fill: 6.5 / 7, refused: { full: refused } });
  const wal = { subject: 'the logs WAL', cause: 'the logs WAL', is_at_risk: true };
  list(status, problem('wal_full', 'WAL full', 'it is 93 % full, so new records are refused', wal), DOWN);
}

export function gap(status) {
  lokiOf(status).sent -= 7;
}

export function refused(status) {
  status.quarantine.records = 41;
  set(status, { rejections: REJECTIONS.map((one) => ({ ...one, at_ms: SINCE_MS })) });
  list(status, QUARANTINED);
}

export function dropped(status) {
  refused(status);
  status.quarantine.records = 0;
  set(status, { given_up: 40 });
  const loss = { cause: 'loki/logs logs max_age', is_at_risk: true, cost: { amount: 40, unit: 'records lost' } };
  list(status, problem('records_dropped', 'Records dropped', 'logs were dropped by `max_age`', loss));
}

export function stopped(status) {
  down(status);
  refused(status);
  const [{ from, text }] = REJECTIONS;
  const summary = `stopped because the quarantine is full; rejected records from ${from}: ${text}`;
  set(status, { summary, state: 'stopped', quarantine_full: true, next_try_ms: null });
  list(
    status,
    problem('quarantine_full', 'Quarantine full', 'it has stopped, because the quarantine is full'),
    QUARANTINED,
  );
}

export function stuck(status) {
  const text = 'HTTP 500: normalization for label name "_" resulted in invalid name "_"';
  set(status, {
    state: 'retrying',
    summary: `retrying 1 record from shop/cart while others are accepted: ${text}`,
    suspects: { records: 1, from: 'shop/cart', text, since_ms: SINCE_MS, others_accepted: true },
  });
  const what = `it fails on records from shop/cart while it accepts others: ${text}`;
  list(status, problem('records_failing', 'Records failing', what, { cost: { amount: 1, unit: 'records waiting' } }));
}

export function misconfigured(status) {
  down(status);
  const text =
    'HTTP 400 from http://127.0.0.1:3100/loki/api/v1/push: 400 The plain HTTP request was sent to <b>HTTPS</b> port';
  set(status, {
    summary: `has refused all requests for 6 min: ${text}`,
    refusal: { signals: ['logs'], since_ms: SINCE_MS, status: 400, text },
    last_error: { at_ms: status.now_ms - 4_000, text },
  });
  list(status, problem('destination_refuses', 'Destination refuses', `it refuses all requests: ${text}`));
}

export function tenant(status) {
  const text = 'HTTP 429: ingestion rate limit exceeded for user <b>shop</b>';
  set(status, {
    summary: `fails on the tenant shop while others are accepted: ${text}`,
    failing_tenants: [{ name: 'shop', records: 1200, text, since_ms: SINCE_MS }],
    accepted: lokiOf(status).accepted + 728,
    unwanted: 500,
    dropped: 228,
    dropped_by: [{ rule: 'quiet', records: 228, is_loss: false }],
  });
  const what = `its requests fail while others are accepted: ${text}`;
  list(status, problem('tenant_failing', 'Tenant failing', what, { subject: 'the tenant shop of loki/logs' }));
}
