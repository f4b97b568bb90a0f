// The scenarios that several test files use. `start` returns a real gateway, `feed` sends its records, and `edits`
// change its responses for states that need root, other machines or a long time.
import { times } from './incident.mjs';
import { LONG, MARKUP, RTL, feedHostile, feedShop, startEmpty, startShop } from './shop.mjs';
import { REJECTIONS, down, dropped, full, gap, misconfigured, refused, stopped, stuck, tenant } from './troubles.mjs';

const SOCKET = '/run/bulkhead/probe.sock';
const [DAC_READ_SEARCH, SYS_PTRACE] = [1 << 2, 1 << 19];
const counters = (values) => Object.entries(values).map(([name, value]) => ({ name, value }));

export function connectedProbe(probe) {
  const features = ['cpu', 'tables', 'logs'].map((name) => ({ name, on: true, reason: '' }));
  features.push({ name: 'kernel_names', on: false, reason: 'kernel.kptr_restrict is 2; addresses are shown instead' });
  const permitted = DAC_READ_SEARCH | SYS_PTRACE;
  Object.assign(probe, { configured: true, connected: true, socket: SOCKET, since_ms: Date.now() - 900_000 });
  Object.assign(probe.rates, { cpus: times(4, (cpu) => ({ cpu, per_s: 50 + 10 * cpu })), probe_cpu_percent: 0.83 });
  probe.hello = { host: 'n1', kernel: '6.18.5', cpus: 4, hz: 97, start: 'a'.repeat(32), features };
  probe.files = {
    sets: [{ name: 'app', files: 2, unread_bytes: 3 << 20 }],
    files: [
      { path: '/var/log/app/orders.log', set: 'app', bytes: 8 << 20, unread_bytes: 3 << 20 },
      { path: '/var/log/app/audit.log', set: 'app', bytes: 4096, unread_bytes: 0 },
    ],
    skipped: [],
  };
  probe.status = {
    ...{ at_ns: Date.now() * 1e6, hz_now: 97, cpus: times(4, (cpu) => ({ cpu, samples: 54_000 })) },
    lost: counters({ ring_full: 0, map_full: 0 }),
    ends: counters({ complete: 207_900, gap: 3_600, frame_pointer: 900, kernel_only: 5_400, no_table: 31, depth: 0 }),
    log: {
      read: 9e6,
      sent: 9e6,
      durable: 8e6,
      waiting: 1e6,
      files_open: 2,
      files_known: 4,
      unread: 3 << 20,
      unread_deleted: 0,
    },
    files_refused: counters({ link: 1 }),
    log_dropped: counters({ deleted_unread: 0 }),
    caps: { effective: SYS_PTRACE, permitted, inheritable: 0, ambient: 0, bounding: permitted },
    ...{ no_new_privs: true, seccomp: 2, uid: 65534, gid: 65534, groups: [0, 4] },
    dropped_proof: ['open /proc/1/root/etc/shadow', 'bpf map create', 'socket(AF_INET)'].map((call) => [call, true]),
    nursery: { alive: true, parsers_run: 61, failed: 4, killed: 1 },
    ...{ rows_used: 2_910_000, rows_max: 4_194_304, processes: 87, rss_bytes: 54e6, cpu_ns: 37e8, bpf_ns: 38e8 },
    ...{ ring_bytes: 120_000, ring_max: 8 << 20, stacks_dropped: 0 },
  };
}

function hostileProbe(probe) {
  connectedProbe(probe);
  const { files, hello, status } = probe;
  files.files[0].path = `/var/log/${MARKUP}/${LONG}`;
  files.skipped.push({
    ...{ set: 'app', reason: 'permission', count: 5, bytes: 900, paths: [`/var/log/${MARKUP}`, `/${RTL}/${LONG}`] },
    ...{ text: 'it is not read, because permission is denied', remedy: 'grant read permission' },
  });
  hello.features.at(-1).reason = MARKUP + LONG;
  status.lost[0].value = 41;
  status.ends.push({ name: RTL + MARKUP, value: 3 });
  status.dropped_proof[2][1] = false;
  status.nursery.alive = false;
  status.bpf_ns = 0;
}

function missingProbe(probe) {
  const text = `${SOCKET}: no such file; start the probe, or take probe.socket out of the configuration`;
  Object.assign(probe, { configured: true, socket: SOCKET, last_error: { at_ms: Date.now() - 3_000, text } });
}

export function sixMembers(cluster) {
  const peers = times(6, (i) => ({
    ...{ name: `n${i + 1}`, addr: `10.0.0.${i + 1}:7946`, http: `10.0.0.${i + 1}:12345`, isSelf: !i, incarnation: 1 },
    ...{ state: 'participant', rtt_ms: i ? 0.5 : null, owned_targets: 1_667, share: 1 / 6, same_work: true },
  }));
  const events = peers.slice(1).map(({ name }) => ({ at_ms: Date.now() - 900_000, member: name, what: 'joined' }));
  Object.assign(cluster, { enabled: true, name: 'c1', targets: 10_000, peers, events });
}

export const comparison = (of, more) => ({ of, answered: true, misses: [], adds: [], differs: [], ...more });

export const node = (name, state, more) => ({
  ...{ id: name, name, state, version: '0.1.0', edge: '', report_age_ms: 2000, interval_ms: 0, clock_offset_ms: null },
  ...{ lag_ms: 0, waiting_bytes: 0, lost_bytes: 0, lost_records: 0, last_error: '', error_age_ms: 0 },
  ...more,
});
export const fleetOf = (nodes) => (fleet) => Object.assign(fleet, { total: nodes.length, nodes });

export const quarantineOf = (rejections) => (quarantine) => {
  const item = { at_ms: Date.now(), destination: 'loki/logs', signal: 'logs', node: 'n1', seq: 7, format: 'otlp' };
  const items = rejections.map(({ from, ...more }, id) => ({ ...item, ...more, id, labels: from, bytes: 900 }));
  const records = items.reduce((sum, one) => sum + one.records, 0);
  Object.assign(quarantine, { total: items.length, records, bytes: 900 * items.length, items: items.reverse() });
};

export const shopWith = (edits) => ({ start: startShop, feed: feedShop, edits });

export const SCENARIOS = {
  well: shopWith({
    probe: connectedProbe,
    cluster: sixMembers,
    'cluster/compare': (all) => all.push(...times(5, (i) => comparison(`n${i + 2}`))),
    fleet: fleetOf([
      node('pool-2', 'failing', {
        lag_ms: 240_000,
        waiting_bytes: 5 << 20,
        lost_bytes: 4096,
        last_error: 'loki/logs: 502 <h1>Bad Gateway</h1>',
      }),
      node('pool-3', 'silent', { report_age_ms: 50_000 }),
      node('pool-1', 'ok'),
    ]),
  }),
  first: { start: startEmpty },
  noprobe: { start: startEmpty, edits: { probe: missingProbe } },
  off: {
    start: () => startShop({ local_view: undefined, scrape: {} }, { signals: ['traces', 'metrics', 'profiles'] }),
    feed: feedShop,
  },
  hostile: {
    start: startShop,
    feed: feedHostile,
    edits: {
      probe: hostileProbe,
      profile: ({ ends }) => (ends[MARKUP] = 3),
      processes: ({ groups }) => groups.forEach((group) => (group.comm = group.processes[0].comm = MARKUP)),
    },
  },
  down: shopWith({ status: down }),
  full: shopWith({ status: full }),
  gap: shopWith({ status: gap }),
  stuck: shopWith({ status: stuck }),
  dropped: shopWith({ status: dropped }),
  misconfigured: shopWith({ status: misconfigured }),
  tenant: shopWith({ status: tenant }),
  refused: shopWith({ status: refused, 'wal/quarantine': quarantineOf(REJECTIONS) }),
  stopped: shopWith({ status: stopped, 'wal/quarantine': quarantineOf(REJECTIONS) }),
};
