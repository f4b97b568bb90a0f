// What the gateway answers on /api/v1. Times are milliseconds since the epoch as numbers, nanoseconds are decimal strings.
// Fields that a gateway may leave out (a signal that is not served) are optional here, so that no page trusts them blindly.

export type SignalName = 'logs' | 'metrics' | 'traces' | 'profiles';

export interface SignalStatus {
  served: boolean;
  accepted?: number;
  refused?: Record<string, number>;
  dropped?: Record<string, number>;
  bytes?: number;
  segments?: number;
  guarantee_bytes?: number;
  capacity_bytes?: number;
  fill?: number;
}

export interface SourceStatus {
  name: string;
  title: string;
  signal: SignalName;
  accepted: number;
  refused: number;
  bytes: number;
}

export interface DestinationStatus {
  kind: string;
  name: string;
  signals: SignalName[];
  configured: boolean;
  url?: string;
  state: 'ok' | 'retrying' | 'idle' | 'stopped' | 'removed';
  accepted: number;
  sent: number;
  waiting: { records: number; bytes: number; oldest_age_s: number | null };
  quarantined: number;
  dropped: number;
  damaged: number;
  sent_bytes: number;
  retries: number;
  last_error: { at_ms: number; text: string } | null;
  next_try_ms: number | null;
  /** What it is doing, the bottleneck first. */
  summary?: string;
  /** Since the start, by reason; the newest of each. */
  rejections?: Rejection[];
  /** Records that it fails on. */
  suspects?: Suspects | null;
  /** Label sets of the streams that it limits. */
  limited?: string[];
  /** Records that it should have got and that are no longer stored. */
  given_up?: number;
  /** Set while it responds and refuses every request; `state` is `retrying` then. */
  refusal?: Refusal | null;
  /** It has stopped because rejected records do not fit into the quarantine. */
  quarantine_full?: boolean;
}

export interface Refusal {
  signals: SignalName[];
  since_ms: number;
  status: number | null;
  /** The status, the requested URL and the backend's text. */
  text: string;
}

export interface Rejection {
  reason: string;
  records: number;
  text: string;
  /** The source of the newest record; empty where that is not known. */
  from: string;
  at_ms: number;
}

export interface Suspects {
  records: number;
  from: string;
  text: string;
  since_ms: number;
  others_accepted: boolean;
}

export interface SetAsideAnswer {
  set_aside: { signal: SignalName; records: number; from: string; text: string }[];
}

export interface Status {
  now_ms: number;
  node: { name: string; id: string; version: string; started_ms: number; role: 'node' | 'cluster' };
  ready: { ok: boolean; why: string[] };
  storage: {
    path: string;
    max_bytes: number;
    bytes: number;
    segments: number;
    state: 'ok' | 'warn' | 'high' | 'critical' | 'full' | 'closed';
    thresholds: number[];
    commit: { count: number; p50_ms: number | null; p99_ms: number | null };
  };
  memory: { budget_bytes: number; used_bytes: number; rss_bytes: number; parts: { name: string; bytes: number }[] };
  signals: Partial<Record<SignalName, SignalStatus>>;
  sources: SourceStatus[];
  destinations: DestinationStatus[];
  view: { enabled: boolean; bytes: number; max_bytes: number; covers: Covers | null };
  damage: Record<string, number>;
  /** What has not been replayed. */
  quarantine?: { records: number };
  addresses: { ui?: string; otlp_grpc?: string; otlp_http?: string; remote_write?: string };
  config?: Reloads;
}

/** What became of the newest configuration on the disk. */
export interface Reloads {
  loaded_ms?: number;
  refused: { at_ms: number; text: string } | null;
  needs_restart: string[];
}

export interface Covers {
  from_ms: number;
  to_ms: number;
  evicted?: number;
}

export interface QuarantinedPiece {
  id: number;
  at_ms: number;
  destination: string;
  reason: string;
  text: string;
  labels: string;
  records: number;
}

/** The newest pieces, and how many there are. */
export interface QuarantineAnswer {
  total: number;
  records: number;
  items: QuarantinedPiece[];
}

/** Pieces; `why` is about the first that stays. */
export interface ReplayAnswer {
  destinations: { destination: string; sent: number; refused: number; left: number; why: string | null }[];
}

export interface HistoryAnswer {
  step_s: number;
  t0_ms: number;
  series: Record<string, (number | null)[]>;
}

export interface LogLine {
  id: string;
  ts_ns: string;
  level: string;
  service: string;
  line: string;
  labels: Record<string, string>;
  metadata: Record<string, string>;
  trace_id: string;
  span_id: string;
}

export interface LogsAnswer {
  covers: Covers;
  total: number;
  matched: number;
  facets: { level: Record<string, number>; service: Record<string, number> };
  histogram: { t0_ms: number; step_ms: number; levels: Record<string, number[]> };
  lines: LogLine[];
}

export interface LogsEvent {
  lines: LogLine[];
  skipped: number;
}

export interface TraceRow {
  trace_id: string;
  service: string;
  name: string;
  start_ms: number;
  duration_ms: number;
  spans: number;
  errors: number;
  services: string[];
}

export interface TracesAnswer {
  covers: Covers;
  total: number;
  services: string[];
  traces: TraceRow[];
}

export interface SpanEvent {
  ts_ns: string;
  name: string;
  attributes: Record<string, unknown>;
}

export interface Span {
  instance?: Instance | null;
  span_id: string;
  parent_id: string;
  service: string;
  name: string;
  kind: string;
  start_ns: string;
  end_ns: string;
  status: 'unset' | 'ok' | 'error';
  status_message: string;
  scope: string;
  attributes: Record<string, unknown>;
  resource: Record<string, unknown>;
  events: SpanEvent[];
}

export interface TraceAnswer {
  trace_id: string;
  spans: Span[];
  logs: number;
}

export interface Explained {
  path: string;
  value: string;
  layer: 'default' | 'file' | 'env' | 'flag';
  where: string;
}

export interface ConfigAnswer extends Partial<Reloads> {
  waiting?: KeyChange[];
  yaml: string;
  files: string[];
  explain: Explained[];
}

export interface SeriesName {
  name: string;
  /** `gauge`, `counter`, `histogram`, or empty where unknown. */
  type: string;
  help: string;
  series: number;
  labels: Record<string, string[]>;
}

export interface SeriesAnswer {
  series: number;
  covers: Covers;
  total: number;
  names: SeriesName[];
}

export type Point = readonly [t_ms: number, value: number | null];

export interface RangeAnswer {
  covers: Covers;
  name: string;
  type: string;
  rate: boolean;
  step_ms: number;
  /** Series that matched and are not here. */
  cut: number;
  series: { labels: Record<string, string>; points: Point[] }[];
}

export interface ProcessGroup {
  service: string;
  comm: string;
  container: string;
  namespace: string;
  pod: string;
  samples: number;
  cpu_ms: number;
  processes: { pid: number; comm: string; script?: string; service?: string; samples: number }[];
}

export interface ProcessesAnswer {
  covers: Covers;
  total_samples: number;
  period_ns: number;
  groups: ProcessGroup[];
  timeline: { t0_ms: number; step_ms: number; cores: (number | null)[] };
}

/** Parent (node 0 is the root, parents come first), name, file, kind (0 user, 1 kernel, 2 python, 3 truncated), self, total. */
export type ProfileNode = readonly [
  parent: number,
  name: number,
  file: number,
  kind: number,
  self: number,
  total: number,
];

export interface ProfileAnswer {
  covers: Covers;
  samples: number;
  period_ns: number;
  ends: Record<string, number>;
  names: string[];
  files: string[];
  nodes: ProfileNode[];
  /** Nodes that were left out because they are many and small. */
  cut?: number;
}

export interface Named {
  name: string;
  value: number;
}

export interface ProbeStatus {
  at_ns: number;
  hz_now: number;
  cpus: { cpu: number; samples: number }[];
  lost: Named[];
  ends: Named[];
  log: { read: number; sent: number; durable: number; waiting: number; files_open: number; files_known: number };
  files_refused: Named[];
  log_dropped: Named[];
  /** Bit masks; bits above 40 are not used by any kernel so far, so a double holds them. */
  caps: Record<'effective' | 'permitted' | 'inheritable' | 'ambient' | 'bounding', number>;
  no_new_privs: boolean;
  seccomp: number;
  uid: number;
  gid: number;
  groups: number[];
  dropped_proof: [what: string, refused: boolean][];
  nursery: { alive: boolean; parsers_run: number; failed: number; killed: number };
  rows_used: number;
  rows_max: number;
  processes: number;
  rss_bytes: number;
  cpu_ns: number;
  bpf_ns: number;
  ring_bytes: number;
  ring_max: number;
  stacks_dropped: number;
}

export interface ProbeHello {
  host: string;
  kernel: string;
  cpus: number;
  hz: number;
  start: string;
  features: { name: string; on: boolean; reason: string }[];
}

export interface ProbeAnswer {
  configured: boolean;
  connected: boolean;
  socket?: string;
  since_ms?: number | null;
  last_error?: { at_ms: number; text: string } | null;
  hello?: ProbeHello | null;
  status?: ProbeStatus | null;
  rates?: {
    cpus: { cpu: number; per_s: number }[];
    lost_per_s: number;
    log_bytes_per_s: number;
    probe_cpu_percent: number;
  } | null;
}

/** Prometheus' shape; `jobs`, `total` and `owner` are ours. */
export interface TargetsAnswer {
  data: {
    activeTargets: Target[];
    droppedTargets: { discoveredLabels: Record<string, string>; scrapePool: string }[];
    droppedTargetCounts: Record<string, number>;
    /** Active targets that match, shown or not. */
    total: number;
    jobs: ScrapeJob[];
  };
}

export type Health = 'up' | 'down' | 'unknown';

export interface Target {
  key: string;
  downSinceMs?: number | null;
  discoveredLabels: Record<string, string>;
  labels: Record<string, string>;
  scrapePool: string;
  scrapeUrl: string;
  lastError: string;
  lastSkipped?: string;
  lastWarning?: string;
  lastScrape: string;
  /** Seconds. */
  lastScrapeDuration: number;
  health: Health;
  scrapeInterval: string;
  scrapeTimeout: string;
  owner: string;
}

export interface ScrapeJob {
  id: string;
  problem: string | null;
  /** What is served, but not as it was written. */
  notice: string | null;
  /** Where the search ended, if the job has no target and no problem. */
  emptyReason: string | null;
  scrapeInterval: string;
  up: number;
  down: number;
  unknown: number;
  /** Targets that another node scrapes. */
  elsewhere: number;
  dropped: number;
}

/** `/api/v1/cluster`, and `/api/v0/web/cluster`. */
export interface ClusterAnswer {
  peers: Peer[];
  ring: { tokens: number; version_hash: string };
  self: string;
  /** Clustered targets that this member knows. */
  targets: number;
  /** False: a standalone gateway. */
  enabled: boolean;
  name: string;
  notice: string | null;
  /** The newest first. */
  events: ClusterEvent[];
}

export interface Peer {
  name: string;
  addr: string;
  isSelf: boolean;
  state: 'viewer' | 'participant' | 'terminating';
  http: string;
  rtt_ms: number | null;
  incarnation: number;
  owned_targets: number;
  /** 0 to 1. */
  share: number;
  /** False: its configuration names other targets. */
  same_work: boolean;
}

export interface ClusterEvent {
  at_ms: number;
  member: string;
  /** `joined`, `left`, `lost`, or a state. */
  what: string;
}

/** `/api/v1/cluster/compare`: what another member sees, beside what this one sees. */
export interface Opinion {
  of: string;
  answered: boolean;
  misses: string[];
  adds: string[];
  /** A member's name, its state as the other member sees it, and as this one does. */
  differs: [string, string, string][];
}

export interface FleetNode {
  id: string;
  name: string;
  version: string;
  state: 'ok' | 'behind' | 'silent' | 'failing';
  report_age_ms: number;
  lag_ms: number;
  waiting_bytes: number;
  lost_bytes: number;
  lost_records: number;
  /** Empty: none. */
  last_error: string;
  /** At the time of the report. */
  error_age_ms: number;
}

export interface FleetAnswer {
  total: number;
  nodes: FleetNode[];
}

export type Instance = { pid: number } | { namespace: string; pod: string };

export interface ServiceRow {
  name: string;
  change: 'more_errors' | 'slower' | 'silent' | 'new' | 'none';
  requests_per_s: number;
  errors_per_s: number;
  p95_ms: number | null;
  lines_per_s: number;
  error_lines_per_s: number;
  errors_since_ms: number | null;
  cores: number | null;
  instances: Instance[];
  error_trend: number[];
}

export interface ServicesAnswer {
  services: ServiceRow[];
  is_cut: boolean;
}

export interface UsageAnswer {
  since_ms: number;
  rows: {
    name: string;
    signal: SignalName;
    first_ms: number;
    bytes: number;
    records: number;
    bytes_per_s: number;
    records_per_s: number;
    cost_per_month: number | null;
  }[];
}

export interface PatternsAnswer {
  sampled: boolean;
  other: number;
  patterns: { pattern: string; service: string; level: string; count: number; first_ms: number; trend: number[] }[];
}

export interface KeyChange {
  path: string;
  old: string | null;
  new: string | null;
  needs_restart: boolean;
}

export interface DiffAnswer {
  changes: KeyChange[];
  is_same: boolean;
  targets_won: string[];
  targets_lost: string[];
  drops: { by: string; dropped: number; of: number }[];
  notes: string[];
}
