// Generated from docs/openapi.json by `npm run types`. Change the types in the `api` crate instead.

export type Schema = unknown;
export type SignalName = 'logs' | 'traces' | 'metrics' | 'profiles';
/** How a service differs from its usual state. Services are listed in the order of these values. */
export type ServiceChange = 'more_errors' | 'slower' | 'silent' | 'less_traffic' | 'new' | 'none';
/** What a node of the map is. `external` is a callee that sends no spans. */
export type NodeKind = 'service' | 'database' | 'queue' | 'external';
/**
 * What a line of an incident measures. Times are means in milliseconds, and failures are shares from 0 to
 * 1.
 */
export type LineKind =
  | 'failure'
  | 'failed_calls'
  | 'call_time'
  | 'time_between'
  | 'call_count'
  | 'concurrency'
  | 'wait'
  | 'rate'
  | 'deploy'
  | 'own_time';
export type Symptom = 'errors' | 'delay';
/** Changes are listed in the order of these values. */
export type ChangeKind =
  | 'exception'
  | 'pattern'
  | 'call'
  | 'statement'
  | 'function'
  | 'memory'
  /** The share of the responses that have an HTTP status. */
  | 'status'
  /** The rate, the failures or a percentile of the requests. */
  | 'figure';
export type ChangeUnit =
  | 'per_request'
  | 'per_second'
  | 'ms_per_request'
  | 'ms_per_second'
  | 'ms'
  | 'bytes'
  /** A number from 0 to 1. */
  | 'share';
/** The data of an event named `status`, `logs` or `traces`. */
export type EventData = StatusResponse | LogsEvent | TracesEvent;
/** The watches of the Kubernetes API. `state` is `off` if Kubernetes is not configured or was not found. */
export type KubernetesSnapshot = {
  /**
   * Whether records are stored without their pods, because the API server has not reported them. It is
   * omitted if false.
   */
  is_without_pods?: boolean;
  /** The watches, by the plural name of their kind. */
  kinds: { [k: string]: WatchedKind };
  /** The number of ServiceMonitors and PodMonitors in use. */
  monitors: number;
  rejected: RejectedMonitor[];
  /** The URL of the API server. It is empty if there is none. */
  server: string;
  /** How long records have been waiting for pods on which a rule depends. It is omitted if none wait. */
  waiting_for_pods_ms?: number | null;
} & ({ state: 'off' } | { state: 'connecting' } | { state: 'reachable' } | { state: 'unreachable'; why: string });
export type LossCause = 'truncated' | 'given_up' | 'unreadable' | 'vanished';
/** The states of a node, in order of increasing urgency. */
export type NodeState = 'ok' | 'behind' | 'silent' | 'failing';
/** A pod or process, which links records to CPU profiles. */
export type Instance =
  | { namespace: string; pod: string }
  /** A process on this machine that is not in a container. */
  | { pid: number };
/** Where a profile comes from. */
export type ProfileSource = 'probe' | 'pull' | 'push';
export type TraceState =
  | 'sent'
  | 'undecided'
  | 'not_chosen'
  /** The decisions of that time are not on this node. */
  | 'unknown';

export interface Activity {
  /**
   * The seconds since the last record of a pod that no longer runs, and of a workload that has no running
   * pod.
   */
  gone_pod_idle_s: number | null;
  gone_workload_idle_s: number | null;
  /** Both are empty for the source as a whole. */
  namespace: string;
  /** The records since the member's start. */
  records: number;
  /** The key of the source in the configuration. */
  section: string;
  service: string;
  signal: SignalName;
  /** How long the subject has existed before its first record. */
  unused_for_s: number;
}
/** What a member has received from each source, and from each service of a source. */
export interface ActivityResponse {
  subjects: Activity[];
}
/** The gateway's addresses, as a user would type them. A listener that is off is absent. */
export interface Addresses {
  /** The full URL of the push API, including the path. */
  loki?: string;
  otlp_grpc?: string;
  otlp_http?: string;
  /** The full URL for senders, including the path. */
  remote_write?: string;
  /**
   * The addresses of all syslog listeners, separated by commas, such as `udp://0.0.0.0:1514,
   * tls://[::]:6514`.
   */
  syslog?: string;
  ui?: string;
}
/** The result of a notification from Alertmanager. */
export interface AlertReleaseResponse {
  /** The number of alerts that are resolved, or have no label that selects records. */
  ignored: number;
  /** The number of selections above the maximum for one notification. They were not released. */
  omitted: number;
  /** The sum of the releases. */
  released: ReleaseResponse;
  /** The number of different selections that were released. */
  selections: number;
}
/** The result of a release. The counted records are synced for delivery, and are sent like any backlog. */
export interface ReleaseResponse {
  /** It is set for a release from an archive. */
  archive?: ArchiveRead | null;
  /** The destinations that hold records back or have done so, including those that get nothing. */
  destinations: DestinationRelease[];
  /** Whether a node has reached its limit of records. The same request then releases the next ones. */
  is_cut: boolean;
  /** Whether a node is still searching. It continues, and the numbers are those that it has reached. */
  is_running: boolean;
  /** The number of newly released log lines. A line counts once for each destination that gets it. */
  logs: number;
  /** The nodes that were asked, beginning with the one that responds. */
  nodes: NodeAnswer[];
  /** The number of matching records that an earlier release or tail sampling has sent. */
  released_earlier: number;
  /** The number of newly released spans, counted in the same way. */
  spans: number;
  /** The number of damaged records in the searched part of the WALs. */
  unreadable: number;
  /** Why a release from an archive makes no progress now. */
  waits_for?: string | null;
  /** Why a backend may reject the records of an archive. */
  warnings?: string[];
}
/** What has been read of an archive. */
export interface ArchiveRead {
  /** The bytes of objects, including those of the earlier pages. */
  bytes: number;
  /** Whether Bulkhead has written any of them, so that records may be missing. */
  has_gaps: boolean;
  /** The bytes at which a search stops. */
  limit: number | null;
  /** The number of further ones. */
  more_skipped: number;
  /** The first of the objects that could not be read. */
  skipped: SkippedObject[];
}
export interface SkippedObject {
  /** Its name below the prefix of the archive. */
  name: string;
  /** The reason, and what to do. */
  why: string;
}
/** The records that are newly released to one destination. */
export interface DestinationRelease {
  /** The destination as `KIND/NAME`. */
  destination: string;
  logs: number;
  spans: number;
}
export interface NodeAnswer {
  /** Why the node's records are missing from the result, or null if it has responded. */
  error: string | null;
  /** The time at which the node's oldest record of the signal arrived, or null if it has none. */
  held_since_ms: number | null;
  name: string;
}
/**
 * This gateway, the other members, the collectors and the edges. The figures of the others are some seconds
 * old.
 */
export interface AllNodes {
  count: number;
  /** The sums over the nodes that accept queries. Only the names, the state and the counts are set. */
  destinations: DestinationStatus[];
  /** The services that have an open incident. */
  incidents: string[];
  /** The latest outages of the other nodes. */
  outages: Outage[];
  problems: NodeProblem[];
  /** The refused records of those nodes, by signal. */
  refused: { [k: string]: number };
  targets: TargetCounts;
  /** The number of the other nodes that have a problem, and the 20 most urgent of them. */
  with_problems: number;
}
/** The state of a destination, with its totals over all its signals. */
export interface DestinationStatus {
  /** The sum of the sent, waiting, quarantined, dropped, damaged and unwanted records. */
  accepted: number;
  configured: boolean;
  damaged: number;
  dropped: number;
  /** The parts of `dropped`. */
  dropped_by: DroppedByRule[];
  failing_tenants: FailingTenant[];
  /** The number of records that `at_most`, `max_age`, a full WAL or a full quarantine deleted. */
  given_up: number;
  /** Whether it has a `where` that has selected none of the records since the start. */
  has_matched_nothing: boolean;
  kind: string;
  /** The latest error, which is kept after a recovery. */
  last_error: LastError | null;
  /** The label sets of the streams that the destination rate-limits. */
  limited: string[];
  name: string;
  /** The time of the next retry. */
  next_try_ms: number | null;
  /** Whether delivery has stopped because rejected records do not fit into the quarantine. */
  quarantine_full: boolean;
  quarantined: number;
  refusal: Refusal | null;
  rejections: Rejection[];
  /** The number of requests that were retried. */
  retries: number;
  sent: number;
  /** The compressed size on the wire. */
  sent_bytes: number;
  signals: SignalName[];
  /**
   * The state is `retrying` if the last request failed or was refused, and `stopped` if the quarantine is
   * full.
   */
  state: 'ok' | 'retrying' | 'idle' | 'stopped' | 'removed';
  /** One line about what the destination is doing, with the bottleneck first. */
  summary: string;
  suspects: Suspects | null;
  /** The records for which delivery has lost the outcome. They are also quarantined. It should be 0. */
  unaccounted: number;
  /** The records that the destination's `where` does not select, or that it has got from another member. */
  unwanted: number;
  url: string;
  waiting: Waiting;
}
export interface DroppedByRule {
  /** Whether the records count as `given_up`. */
  is_loss: boolean;
  records: number;
  /** The name of a stage of `process`, or of a rule of the destination. */
  rule: string;
}
/** A tenant that a destination fails on while it accepts others. */
export interface FailingTenant {
  name: string;
  /** The number of its records that wait. */
  records: number;
  since_ms: number;
  /** The latest error. */
  text: string;
}
export interface LastError {
  at_ms: number;
  text: string;
}
/** The response with which a destination refuses every request. */
export interface Refusal {
  /** The signals whose requests are refused. An OTLP destination may accept the others. */
  signals: SignalName[];
  since_ms: number;
  /** The HTTP status, or null if there was none, for example after a TLS error. */
  status: number | null;
  /** The status, the request URL and the backend's error text. */
  text: string;
}
/** The records that a destination has rejected permanently for one reason. */
export interface Rejection {
  /** The time of the latest rejection. */
  at_ms: number;
  /** The stream labels or `service.name` of the latest rejected record. It is empty if they are unknown. */
  from: string;
  reason: string;
  records: number;
  /** The destination's error text for the latest rejection. */
  text: string;
}
/** The request that a destination keeps failing on. */
export interface Suspects {
  /** The stream labels or `service.name` of the records. It is empty if they are unknown. */
  from: string;
  /** Whether the destination has accepted other records since the first failure. */
  others_accepted: boolean;
  /** The number of records that it blocks. */
  records: number;
  since_ms: number;
  text: string;
}
/** The backlog between a destination's cursor and the synced end of a WAL. */
export interface Waiting {
  bytes: number;
  /** The time since the oldest record was appended, or 0 if the backlog is empty. */
  oldest_age_s: number;
  records: number;
}
/** A time of at least ten seconds in which one node could not deliver to one destination. */
export interface Outage {
  /** The destination as `KIND/NAME`. */
  destination: string;
  node: string;
  since_ms: number;
  /** The last error. */
  text: string;
  /** The end, or null if it goes on. */
  until_ms: number | null;
}
export interface NodeProblem {
  /** Whether records are lost or refused, or soon will be. */
  is_at_risk: boolean;
  name: string;
  text: string;
}
/** The targets that are scraped. */
export interface TargetCounts {
  /** The number of targets whose last scrape failed. */
  down: number;
  total: number;
}
export interface AroundResponse {
  /** Whether the local view has further lines of the same file or stream before these. */
  has_earlier: boolean;
  has_later: boolean;
  /** The line and its context, in order of arrival. */
  lines: LogLine[];
}
/** A log line with the labels and structured metadata that it would have in Loki. */
export interface LogLine {
  /** An opaque ID that sorts in order of arrival, or by time in the result of a search of all nodes. */
  id: string;
  /** Whether the line is returned only as the context of others. */
  is_context?: boolean;
  labels: { [k: string]: string };
  /** One of `trace`, `debug`, `info`, `warn`, `error`, `critical`, `fatal` and `unknown`. */
  level: string;
  line: string;
  metadata: { [k: string]: string };
  service: string;
  span_id: string;
  /** The hexadecimal trace ID. It is empty if the line has none, as is `span_id`. */
  trace_id: string;
  ts_ns: string;
}
/**
 * The calls from one node to another. The caller measures them, except that a consumer measures its
 * messages.
 */
export interface Call {
  figures: Figures;
  from: NodeName;
  search: string;
  /** The `service` and the `q` that find the traces. */
  service: string;
  to: NodeName;
}
/**
 * The requests of a service or route, or the calls from one node to another. The live figures are counted
 * before sampling.
 */
export interface Figures {
  /** One of `more_errors`, `slower` and `none`. */
  change: ServiceChange;
  /**
   * The calls that only the client has marked as failed, as it does after a status of 4xx. They are no
   * errors.
   */
  client_errors_per_s: number;
  errors: number;
  errors_per_s: number;
  /** The time since which more have failed than usual. */
  errors_since_ms: number | null;
  /** The ends of the unusual errors and of the slowdown. Each is null while it goes on. */
  errors_until_ms: number | null;
  p50_ms: number | null;
  p95_ms: number | null;
  p99_ms: number | null;
  requests: number;
  requests_per_s: number;
  /** During a slowdown, the duration above which a request is slow, and the share of such requests. */
  slow_above_ms: number | null;
  slow_share: number | null;
  /** The start of the minute since which the p95 or the share of slow requests has been unusual. */
  slower_since_ms: number | null;
  slower_until_ms: number | null;
  /** The p95 of the last minutes that were not slower. */
  usual_p95_ms: number | null;
}
export interface NodeName {
  kind: NodeKind;
  name: string;
}
/** Capability sets as bit masks, read back from the kernel. */
export interface CapabilitySets {
  /** The capabilities that are kept across any exec. */
  ambient: number;
  /** The upper limit of the capabilities that the process can gain. */
  bounding: number;
  /** The capabilities that are in effect. */
  effective: number;
  /** The capabilities that are kept across an exec with file capabilities. */
  inheritable: number;
  /** The capabilities that the process may make effective. */
  permitted: number;
}
/** An incident. Its `origin`, `service`, `wait_ms`, `traces` and `example` are those of its first line. */
export interface Cause {
  /** The other services that fail or are slower, the most distant caller first. */
  affected: string[];
  /** The texts of `lines`. */
  differences: string[];
  examined: number;
  example: SpanReference;
  /**
   * Whether no requests at the system's entry have suffered from it. Only the page of a service lists such a
   * change.
   */
  is_internal: boolean;
  /** What differs from normal, the largest share first. */
  lines: IncidentLine[];
  /** A normal request of the same route, or null if none is stored. */
  normal_example: SpanReference | null;
  origin: NodeName;
  /** The failed or slow requests of one service, or the calls of a marked call. */
  requests: number;
  /** The routes through which the traces lead to it. */
  routes: RouteName[];
  /** The `q` that finds the failed or slow requests of one route that has it. */
  search: string;
  /**
   * The service whose spans show the details. It is the origin, or its caller if only the calls to the origin
   * have changed.
   */
  service: string;
  since_ms: number | null;
  symptom: Symptom;
  /** What the users notice, such as `front and orders fail`. */
  text: string;
  /** The number of traces that show it, out of those that were examined, and the deepest span of one. */
  traces: number;
  /** The end, or null if it goes on. */
  until_ms: number | null;
  /** The version of `origin` or `service` that was deployed just before, or null. */
  version: string | null;
  /** The time for which messages wait, if the origin is a queue whose consumer is behind. */
  wait_ms: number | null;
}
export interface SpanReference {
  span_id: string;
  trace_id: string;
}
/** One measured difference between an incident and normal times. */
export interface IncidentLine {
  callee: NodeName | null;
  /** A span that shows it, and its counterpart in a normal trace. */
  example: SpanReference | null;
  kind: LineKind;
  /** The same figure in the normal traces, or null if they have none. */
  normal: number | null;
  normal_example: SpanReference | null;
  /** This is empty if the line covers all routes, and then its figures are those of all calls. */
  route: string;
  service: string;
  /**
   * The share of the failures or of the extra time that it accounts for. A deploy or a rate has the share of
   * the line that it follows, or 0 if no line concerns its service.
   */
  share: number;
  text: string;
  /** The number of the examined traces that show it. */
  traces: number;
  /** The figure in the bad traces, or the time of a deploy in Unix milliseconds. */
  value: number;
  /** The version of a deploy. */
  version: string | null;
}
export interface RouteName {
  route: string;
  service: string;
}
export interface Change {
  after: number;
  /** `before` is 0 for what is new, and `after` for what is gone. */
  before: number;
  kind: ChangeKind;
  lines_search: string;
  name: string;
  pattern: string;
  /**
   * The `q` that finds the traces or the log records, and the `pattern` that finds the lines. They may be
   * empty.
   */
  traces_search: string;
  unit: ChangeUnit;
}
export interface ChangedRecord {
  /** It is null for a record that would not be sent. */
  after: string | null;
  /** It is null for a record that is not sent now. */
  before: string | null;
}
export interface ChangesResponse {
  after: ComparedSide;
  before: ComparedSide;
  /** The differences that are large and unlikely to be chance, up to 10 of each kind. */
  changes: Change[];
  /** The rate, the failures and the percentiles of the requests, whether or not they have changed. */
  figures: Change[];
  /** Sentences that say what could not be compared. */
  notes: string[];
  /** What the records of both sides cover. */
  searched: Searched;
}
export interface ComparedSide {
  from_ms: number;
  requests: number;
  to_ms: number;
  /** The `service.version`, or an empty string if time ranges are compared. */
  version: string;
}
/** How far a search has come, and which nodes took part. */
export interface Searched {
  /** It is set for the search of an archive. */
  archive?: ArchiveRead | null;
  /** The time before which some node has deleted records. It is set if the requested range begins earlier. */
  deleted_before_ms: number | null;
  /** Whether a part of the time range has not been searched yet. */
  has_more: boolean;
  /** The nodes that were asked, beginning with the one that responds. */
  nodes: NodeAnswer[];
  /** While `has_more` is true, the time up to which the search has come. */
  reached_ms: number;
  /** The number of damaged records in the searched part. */
  unreadable: number;
}
/**
 * A directory that the probe cannot enter or a file that it cannot read, although a sampled process runs
 * code from it.
 */
export interface ClosedPath {
  /** The ID of the process's container, or an empty string. */
  container: string;
  /** A shell command that gives the probe access. */
  fix: string;
  is_directory: boolean;
  /** The path as the process sees it. */
  path: string;
}
/** One change of membership. */
export interface ClusterEvent {
  /** The time at which this gateway learnt of the change. */
  at_ms: number;
  member: string;
  /** The change is `joined`, `left`, `lost`, or the member's new state. */
  what: string;
}
/** A member with all its details. */
export interface ClusterMember {
  /** The IP address and port for gossip. */
  addr: string;
  /** The IP address and port of the member's web UI. */
  http: string;
  incarnation: number;
  isSelf: boolean;
  name: string;
  /** The number of clustered targets that the member owns, among those that this node knows. */
  owned_targets: number;
  rtt_ms: number | null;
  /** Whether the member's scrape configuration equals this node's. */
  same_work: boolean;
  /** The member's share of the hash ring, from 0 to 1. */
  share: number;
  state: 'viewer' | 'participant' | 'terminating';
}
export interface ClusterResponse {
  /** This is false on a standalone gateway. */
  enabled: boolean;
  /** The recent changes of membership, newest first. */
  events: ClusterEvent[];
  /** The value of `cluster.name`. */
  name: string;
  /** A warning for the operator. */
  notice: string | null;
  /** The orphaned WALs that this member knows about. */
  orphans: OrphanedLog[];
  peers: ClusterMember[];
  ring: HashRing;
  /** The name of this member. */
  self: string;
  /** The number of clustered targets that this node knows. */
  targets: number;
}
/** Undelivered data on a volume that no member has mounted. */
export interface OrphanedLog {
  bytes: number;
  /**
   * Whether the volume goes away with its node, as that of an ephemeral member or a collector pod does. The
   * entry then ends after a day.
   */
  is_lost: boolean;
  /** The name of the member, collector pod or edge that is gone. */
  node: string;
  records: number;
  /** The time at which it left. */
  since_ms: number;
}
export interface HashRing {
  tokens: number;
  /** A hash of 16 hexadecimal digits, which is equal on members that see the same participants. */
  version_hash: string;
}
/**
 * The number of commits, and the durations of the recent ones. The durations are null before the first
 * commit.
 */
export interface CommitStatus {
  count: number;
  p50_ms: number | null;
  p99_ms: number | null;
}
/** Compares the failed or the slow requests with the others. */
export interface Comparison {
  /** The largest differences that are unlikely to be chance, up to 8. */
  differences: Difference[];
  others: number;
  requests: number;
}
/** A value of a span's or resource's attribute that is more frequent in the failed or slow requests. */
export interface Difference {
  /** The name of the attribute. The route is `span.request`. */
  key: string;
  others: number;
  /** The numbers of the compared requests and of the others that have this value. */
  requests: number;
  /** The `q` that finds the traces with this value. */
  search: string;
  value: string;
}
/** A part of the gateway that is started and restarted on its own. */
export interface ComponentStatus {
  listeners: ListenerStatus[];
  /** Its name, which is usually the path of its section in the configuration. */
  name: string;
  /** Its last failure. It is absent while the component is healthy. */
  problem?: string;
  /** The number of attempts to start it again after a failure. */
  restarts: number;
  /** The sources under which its records are counted. */
  sources: string[];
}
/** An address on which a component listens. */
export interface ListenerStatus {
  source: string;
  /** What a sender must be given. */
  url: string;
}
/** The active configuration with secrets masked, and the changes that have not been applied. */
export interface ConfigResponse {
  explain: ConfigValue[];
  files: string[];
  /** The keys whose new value takes effect only after a restart. */
  needs_restart: string[];
  /** The latest reload, if it failed. */
  refused: FailedReload | null;
  /** The changed values of those keys. */
  waiting: KeyChange[];
  yaml: string;
}
/** One value and its origin, as `gateway config print --explain` lists it. */
export interface ConfigValue {
  layer: 'default' | 'file' | 'env' | 'flag';
  path: string;
  value: string;
  /**
   * The origin, such as `gateway.yaml:3`, `BULKHEAD_HTTP` or `--http`. For a default, it names what
   * determined the value, or is empty.
   */
  where: string;
}
export interface FailedReload {
  at_ms: number;
  /** The error, as `gateway check` prints it. */
  text: string;
}
/** A changed key, with secrets masked. A value is null if the key is absent on that side. */
export interface KeyChange {
  needs_restart: boolean;
  new: string | null;
  old: string | null;
  path: string;
}
export interface ConnectedEdge {
  address: string;
  /** The names in its certificate. */
  certificate: string[];
  /** The name that the edge reports. */
  name: string;
  since_ms: number;
}
export interface Cost {
  amount: number;
  /** The unit, such as `records waiting`, `records lost`, `bytes unread` or `requests refused`. */
  unit: string;
}
export interface CountGroup {
  /** The number of records in each column. */
  columns: number[];
  count: number;
  /** The number of failed spans. Like the percentiles of their durations, it says nothing about lines. */
  failed: number;
  p50_ms: number | null;
  p95_ms: number | null;
  p99_ms: number | null;
  /** The value of each field. It is empty if the records do not have the field. */
  values: string[];
}
/** The numbers of the matching records of all nodes. A line counts at its own time, and a span at its end. */
export interface CountResponse {
  /** The fields by which the records are grouped. */
  by: string[];
  /** The largest groups. */
  groups: CountGroup[];
  /** Whether there were too many different values. The counts of the groups may then be too low. */
  is_cut: boolean;
  /** The number of records that are in none of `groups`. */
  other: number;
  /** While `has_more` is true, the counts before `reached_ms` are too low. */
  searched: Searched;
  step_ms: number;
  /** The start of the first column, and the length of each. Both are 0 without columns. */
  t0_ms: number;
  /** All matching records. */
  total: CountGroup;
}
/** Compares the containers, monitors, annotated pods or nodes that exist with those that are collected. */
export interface Coverage {
  collected: number;
  /** The number that the operator has excluded. */
  excluded: number;
  /** Whether all members count the same objects, so that their figures are not added. */
  is_shared: boolean;
  of: 'containers' | 'monitors' | 'annotated_pods' | 'nodes';
  /** The figures in words, such as `logs of 41 of 43 containers`. */
  text: string;
  /** The number that exist. */
  total: number;
}
/** The range of receive times that the local view covers. Both ends are zero while it is empty. */
export interface CoveredRange {
  /** The lines, spans or samples that were evicted for space. Expired ones are not counted. */
  evicted: number;
  from_ms: number;
  to_ms: number;
}
/** The number of samples taken on one CPU since the probe's start. */
export interface CpuCount {
  cpu: number;
  samples: number;
}
/** The samples per second on one CPU. */
export interface CpuRate {
  cpu: number;
  per_s: number;
}
/**
 * The CPU cores that the selected processes used over time, or the average number of their sleeping
 * threads.
 */
export interface CpuTimeline {
  cores: number[];
  step_ms: number;
  t0_ms: number;
}
/** One value for each of 15 periods, oldest first. An unknown value is null. */
export interface Curves {
  errors_per_s: (number | null)[];
  p50_ms: (number | null)[];
  p95_ms: (number | null)[];
  p99_ms: (number | null)[];
  requests: number[];
  requests_per_s: (number | null)[];
}
export interface DestinationReplay {
  destination: string;
  /** The number of items that were not sent or got no response. */
  left: number;
  /** The number of records in the accepted items. */
  records: number;
  /** The number of items that were rejected again. */
  refused: number;
  /** The number of accepted items. */
  sent: number;
  /** The reason why the first remaining item was not delivered. */
  why: string | null;
}
/** An estimate of what another configuration would change. */
export interface DiffResponse {
  changes: KeyChange[];
  drops: DroppedShare[];
  /** What the changed stages and destinations would have done to the stored records of the last hour. */
  effect: RuleEffect | null;
  /** Whether the configurations are identical, including their secrets. */
  is_same: boolean;
  /** The keys whose new value would take effect only after a restart. */
  needs_restart: string[];
  notes: string[];
  /** The URL and job of each target that would be removed. */
  targets_lost: string[];
  /** The URL and job of each target that would be added. */
  targets_won: string[];
}
/** How many recent records or series the new rules would drop. */
export interface DroppedShare {
  /** Describes the rules and the data that they were tried on. */
  by: string;
  dropped: number;
  of: number;
}
/** What a change of the rules would have done to the records of a time range. */
export interface RuleEffect {
  /** The destinations and signals that it changes. */
  flows: FlowEffect[];
  from_ms: number;
  is_estimate: boolean;
  nodes: NodeAnswer[];
  /** What the figures do not include. */
  notes: string[];
  /** The number of such records whose messages are not listed. */
  other_unsent_records: number;
  to_ms: number;
  /**
   * The messages or names of the records that would no longer be stored, although no destination gets them
   * now. They are limited like the `messages` of a flow.
   */
  unsent_messages: TakenMessage[];
  /** The effects that are probably not intended. */
  warnings: string[];
}
export interface FlowEffect {
  after: UsageFigures;
  before: UsageFigures;
  /** Like `messages` and `other_records`, for the records that would still be sent, but with another message. */
  changed_messages: TakenMessage[];
  destination: string;
  error_examples: string[];
  examples: ChangedRecord[];
  /** The error lines or failed spans that would no longer be sent, and some of them. */
  lost_errors: number;
  /**
   * The different messages or names of which fewer records would be sent, the most frequent first. Of more
   * than 200, it has the 100 most frequent and the 100 rarest.
   */
  messages: TakenMessage[];
  /** The spans that would still be sent, but without their parents. */
  orphaned_spans: number;
  other_changed_records: number;
  /** The records that would no longer be sent, and whose messages are not listed. */
  other_records: number;
  signal: string;
}
export interface UsageFigures {
  /**
   * The size before compression. For Loki it is that of the lines and their structured metadata, and for
   * other destinations that of the encoded records.
   */
  bytes: number;
  /** The cost of 30 days at this rate, or null without a price in `usage`. */
  cost_per_month: number | null;
  /**
   * The change of the series, or else of the bytes per second, since the earlier range: 0.5 is half as much
   * again. It is null if that range is not stored, or if it had none.
   */
  growth: number | null;
  /** Whether the earlier range is stored and had none. */
  is_new: boolean;
  records: number;
  /** For metrics, the series that are active at the end of the range. */
  series: number | null;
}
export interface TakenMessage {
  level: string;
  /** The message of a line, in which `<*>` stands for a word with a digit, or the name of a span or a metric. */
  message: string;
  namespace: string;
  records: number;
  service: string;
}
/** The backlog that was dropped from one WAL together with its destination. */
export interface DroppedBacklog {
  bytes: number;
  log: string;
  records: number;
}
export interface DroppedTarget {
  discoveredLabels: { [k: string]: string };
  scrapePool: string;
}
/** The result of removing or revoking an edge. */
export interface EdgeChange {
  /** The members that have not confirmed the change. They adopt it as soon as they reach one that has it. */
  unconfirmed_by: string[];
}
/** The run of a gateway that assigned a sequence number. */
export interface Epoch {
  counter: number;
  /** The random part, as 16 hexadecimal digits. */
  random: string;
}
/** The body of every error response below `/api`. */
export interface ErrorResponse {
  /** What went wrong, and the remedy if there is one. */
  error: string;
}
/** The gateway's current state. Counters begin at its start. */
export interface StatusResponse {
  addresses: Addresses;
  components: ComponentStatus[];
  config: ReloadStatus;
  /** The damage that was found in the WALs, by kind. */
  damage: { [k: string]: number };
  destinations: DestinationStatus[];
  /** The gateways that are connected to this one, by node ID. */
  edges: { [k: string]: ConnectedEdge };
  /** The services that have an open incident. */
  incidents: string[];
  /** It is true in the stream of events while there are other nodes whose state is not known. */
  is_asking_nodes?: boolean;
  kubernetes: KubernetesSnapshot;
  memory: MemoryStatus;
  node: NodeStatus;
  /** It is there in the stream of events and with `scope=cluster`, if there are other nodes. */
  nodes?: AllNodes;
  now_ms: number;
  /** The latest times since the start in which a destination has accepted nothing, oldest first. */
  outages: Outage[];
  /** The problems of this gateway, and with `nodes` those of all nodes. */
  problems: ProblemList;
  quarantine: QuarantineStatus;
  ready: Readiness;
  /** The stages of `process`, in their order. Each group of statements counts for itself. */
  rules: RuleStatus[];
  /** The destinations that have `tail_sampling`. */
  sampling: SamplerStatus[];
  /** The status of each of the four signals, by its name. */
  signals: { [k: string]: SignalStatus };
  sources: SourceStatus[];
  storage: StorageStatus;
  targets: TargetCounts;
  view: ViewStatus;
}
export interface ReloadStatus {
  /** The time at which the active configuration was loaded. */
  loaded_ms: number;
  /** The keys whose new value takes effect only after a restart. */
  needs_restart: string[];
  /** The latest reload, if it failed. */
  refused: FailedReload | null;
}
export interface WatchedKind {
  /** The kind, such as `Pod`. */
  kind: string;
  /** Whether the initial list has been received. */
  listed: boolean;
  /** The number of objects that are currently known. */
  objects: number;
  /** The current error, if any. */
  trouble: string | null;
}
/** A monitor that is not scraped, or is only partly scraped. */
export interface RejectedMonitor {
  /** An ID such as `serviceMonitor/NAMESPACE/NAME/INDEX`. */
  id: string;
  why: string;
}
export interface MemoryStatus {
  /** The budget for requests and scrapes. */
  budget_bytes: number;
  /** The resident memory by purpose. */
  parts: MemoryPart[];
  rss_bytes: number;
  /** The part of the budget that is reserved. */
  used_bytes: number;
}
export interface MemoryPart {
  bytes: number;
  name: string;
}
export interface NodeStatus {
  /** The node ID as 32 hexadecimal digits. */
  id: string;
  name: string;
  role: 'node' | 'cluster';
  started_ms: number;
  version: string;
}
/** The problems of one node, or of all nodes. */
export interface ProblemList {
  /** What is collected, compared with what Kubernetes says exists. */
  coverage: Coverage[];
  /** The minimum number of further problems, for which the list has no room. */
  omitted: number;
  /** The problems, most urgent first. */
  problems: Problem[];
}
/** One cause, with all the files, senders or other subjects that it affects. */
export interface Problem {
  /** Tells apart the problems of one kind. Its form may change between versions. */
  cause: string;
  /** What is lost, refused or waiting, if that is known. */
  cost: Cost | null;
  /** The number of affected subjects. */
  count: number;
  /** Some of the other subjects. */
  examples: string[];
  /** Whether records were lost, or a WAL refuses them or soon will. */
  is_at_risk: boolean;
  /** The value of the label `kind` of `bulkhead_problems`, such as `file_skipped`. */
  kind: string;
  /** The affected node, or the first of them. */
  node: string;
  /** The number of affected nodes. */
  node_count: number;
  /** Some of the other affected nodes. */
  other_nodes: string[];
  /** What to do. */
  remedy: string;
  /** The start, on the clock of the node. */
  since_ms: number;
  /** What is affected, such as a path, a sender, a scrape job or a destination. */
  subject: string;
  /** What has happened to `subject`. */
  text: string;
  /** The kind in a few words. */
  title: string;
}
export interface QuarantineStatus {
  /** The number of records that destinations rejected permanently and that are still kept. */
  records: number;
}
export interface Readiness {
  ok: boolean;
  /** The reasons why the gateway is not ready. */
  why: string[];
}
/** The numbers of records that a stage has worked on. */
export interface RuleStatus {
  /** The key of its action, such as `drop`. */
  action: string;
  /** The records that it has changed or dropped. */
  changed: number;
  failed: number;
  /** What has failed last, and why. It never quotes a record. */
  failure: string | null;
  /**
   * The records that `where` selects. For `drop`, `redact`, `delete` and `transform`, it counts those in
   * which the action has also found what it is about.
   */
  matched: number;
  name: string;
  seen: number;
  signal: string;
}
/** The tail sampling of one destination on this node. */
export interface SamplerStatus {
  /** The spans that have arrived up to this time are decided. */
  decided_until_ms: number;
  /** The destination as `KIND/NAME`. */
  destination: string;
  /** Why no copies can be made at present. */
  error: string | null;
  /** The size of the summaries and decisions that were sent to other nodes. */
  exchanged_bytes: number;
  /** The traces that were kept late, and whose earlier records were not looked for because too many were due. */
  incomplete_traces: number;
  /**
   * The traces that this node has kept, by policy. `_unreachable` and `_memory` count those that it could not
   * judge.
   */
  kept_traces: { [k: string]: number };
  /** The ledger of its spans, and those of the destinations whose log lines follow them. */
  ledgers: SamplingLedger[];
  memory_bytes: number;
  /** The members that do not respond, or have other policies. */
  missing_members: string[];
  /** The traces that this node owns and has not decided. */
  open_traces: number;
}
/** The records of one destination and signal that tail sampling chooses among. */
export interface SamplingLedger {
  /** The records that were added to the destination's backlog. */
  chosen: number;
  damaged: number;
  destination: string;
  /** The records that were not chosen at first, and were added when their trace was kept. */
  late: number;
  /** The records that stay only on the disk. */
  not_chosen: number;
  /** The age of the oldest of them. */
  oldest_ms: number;
  signal: string;
  /** The records that wait for the decision about their trace. */
  undecided: number;
  /** Those of the chosen records that were taken because decisions had been lost. */
  unjudged: number;
}
export interface SignalStatus {
  accepted?: number;
  bytes?: number;
  /** The guarantee plus the currently free shared space. */
  capacity_bytes?: number;
  /** Why the WAL accepts no records, if it is closed. */
  closed?: string | null;
  /** Dropped records, by rule. */
  dropped?: { [k: string]: number };
  /** The used fraction of the capacity, from 0 to 1. */
  fill?: number;
  /** The space that is always available to this WAL. */
  guarantee_bytes?: number;
  /** Refused records, by reason. */
  refused?: { [k: string]: number };
  segments?: number;
  /** Whether a destination or the local view uses the signal. If not, the other fields are absent. */
  served: boolean;
}
/** The records of one signal that one source has delivered. */
export interface SourceStatus {
  accepted: number;
  bytes: number;
  name: string;
  refused: number;
  signal: SignalName;
  title: string;
}
export interface StorageStatus {
  bytes: number;
  commit: CommitStatus;
  max_bytes: number;
  path: string;
  segments: number;
  /** The worst state of any served WAL. */
  state: 'ok' | 'warn' | 'high' | 'critical' | 'full' | 'closed';
  /** The fill ratios at which a WAL's state becomes `warn`, `high` and `critical`. */
  thresholds: number[];
}
export interface ViewStatus {
  bytes: number;
  /** The range over all signals, or null while the local view is empty. */
  covers: CoveredRange | null;
  enabled: boolean;
  max_bytes: number;
}
/** The lines that have arrived since the previous `logs` event. */
export interface LogsEvent {
  /** The lines, oldest first. */
  lines: LogLine[];
  /** The number of lines that the client missed. It may include lines that do not match the filter. */
  skipped: number;
}
export interface TracesEvent {
  /** The number of traces that have arrived since the previous `traces` event. */
  new: number;
}
export interface ExceptionGroup {
  /** The latest span that has it. */
  example: SpanReference | null;
  last_ms: number;
  /** The number of log records that have it, and the `q` that finds them. */
  lines: number;
  lines_search: string;
  /** The first line of the latest message. */
  message: string;
  /** The type of the exceptions. */
  name: string;
  /** The number of traces that have it, and the `q` that finds them. */
  traces: number;
  traces_search: string;
  /** The traces or the log records of each of 15 periods, whichever are more. */
  trend: number[];
}
export interface ExportResponse {
  frames: ExportedFrame[];
  /** The `from` of the next page, or null on the last page. */
  next: number | null;
  unreadable: UnreadableRange[];
}
/** A frame as it is stored, with the payload undecoded. */
export interface ExportedFrame {
  /** The time in Unix nanoseconds. It is a string because JSON numbers lose precision above 2^53. */
  appended_at: string;
  /** The destinations that no longer need the frame. */
  done: string[];
  epoch: Epoch;
  /** The number of gateways that have forwarded the frame. */
  hops: number;
  /** The number of records. */
  items: number;
  /** The name of the frame's WAL. */
  log: string;
  lz4: boolean;
  origin: string | null;
  payload_base64: string;
  /** The size of the payload after decompression. */
  raw_len: number;
  seq: number;
}
export interface UnreadableRange {
  /** The path below the storage directory. */
  file: string;
  from: number;
  /** The offset after the last byte. */
  to: number;
  /**
   * Whether the range is below a synced offset, so its contents were acknowledged. Otherwise they may have
   * been.
   */
  was_synced: boolean;
  why: string;
}
export interface FieldValue {
  records: number;
  /** The term that selects the records with this value. */
  term: string;
  value: string;
}
export interface FieldValues {
  distinct: number;
  name: string;
  /** The number of the examined records that have the field, and that of its different values. */
  records: number;
  /** The most frequent values, up to 20. */
  values: FieldValue[];
}
/** The fields of some of the matching records, which are drawn from the whole time range. */
export interface FieldsResponse {
  /** The number of those records. */
  examined: number;
  /** The fields that tell records apart come first. If no record matches, they are those without the search. */
  fields: FieldValues[];
  /** The search with the field that was probably meant, or null. */
  respelled: string | null;
  /** If no record matches, a sentence about a field of the search that no record in the range has, or null. */
  unknown: string | null;
}
/** By default, figures cover the current and the previous minute, and curves the last 15 minutes. */
export interface FiguresPeriod {
  from_ms: number;
  /** What the stored records cover. It is omitted for the live figures. */
  searched?: Searched | null;
  /** The length of each of the 15 periods of a curve or trend. The last one contains `to_ms`. */
  step_ms: number;
  to_ms: number;
}
/** The state of the log files at the last scan. */
export interface FileReport {
  /** Some of the open files, those with the most unread bytes first. */
  files: OpenFile[];
  /** The losses of the last day. */
  lost?: LostText[];
  sets: FileSet[];
  skipped: SkippedPaths[];
}
export interface OpenFile {
  bytes: number;
  path: string;
  set: string;
  unread_bytes: number;
}
/** The files that the probe has stopped following for one cause, although they may have had unread text. */
export interface LostText {
  /** The part of the text whose size is known. */
  bytes: number;
  cause: LossCause;
  files: number;
  /** When the first file was last seen, and when the last loss was noticed, in Unix seconds. */
  from_s: number;
  /** The paths of the latest files, newest first. */
  paths: string[];
  until_s: number;
}
/** A named group of files: `pods`, `docker`, or one `--files NAME`. */
export interface FileSet {
  /** The number of its open files. */
  files: number;
  name: string;
  unread_bytes: number;
}
/** The files, directories or patterns of one set that are not read for one reason. */
export interface SkippedPaths {
  /** The size of those files whose size is known. */
  bytes: number;
  count: number;
  /** The first few of the paths. */
  paths: string[];
  /**
   * `missing_directory`, `no_match`, `position_not_saved`, or a `reason` of
   * `bulkhead_probe_files_refused_total`.
   */
  reason: string;
  remedy: string;
  set: string;
  /** What has happened, phrased to follow a path. */
  text: string;
}
/** A node with its latest report. Counts begin at the node's start. */
export interface FleetNode {
  /** How far an edge's clock is ahead of this gateway's, if it is known. */
  clock_offset_ms: number | null;
  /** The verified name of an edge, or an empty string for a node that reports over HTTP. */
  edge: string;
  /** The age of that error when the report was made. It is not a time, because the clocks of nodes differ. */
  error_age_ms: number;
  id: string;
  /** The time until its next report, or 0 for 10 s. */
  interval_ms: number;
  /** The age of the oldest undelivered record. */
  lag_ms: number;
  /** The most relevant error, or an empty string. */
  last_error: string;
  /** Bytes of log files that could not be read. */
  lost_bytes: number;
  /** Records that were damaged on disk or dropped without a rule, summed over the destinations. */
  lost_records: number;
  name: string;
  /** It is omitted by a version that has no list of problems. */
  problems?: ProblemList;
  report_age_ms: number;
  state: NodeState;
  version: string;
  /** The backlog of the destination that is furthest behind. */
  waiting_bytes: number;
  /** The records of that backlog. It is 0 from a version that does not report them. */
  waiting_records: number;
}
export interface FleetResponse {
  /** The nodes, most urgent first. */
  nodes: FleetNode[];
  /** The number of nodes, regardless of the limit. */
  total: number;
}
export interface ForgetResponse {
  bytes: number;
  destination: string;
  /** The WALs from which the destination was removed. With several nodes, each WAL has their sum. */
  logs: DroppedBacklog[];
  /** The nodes that were asked, if `scope` has others than this one. */
  nodes?: NodeAnswer[];
  records: number;
}
export interface HistoryResponse {
  /** A value is null if there is no sample for that second. */
  series: { [k: string]: (number | null)[] };
  step_s: number;
  /** The time of the first value of each series. */
  t0_ms: number;
}
/** The samples that lack callers or names for one reason. */
export interface IncompleteSamples {
  /** A sentence that says what has happened. */
  cause: string;
  /** `no_access`, `deleted_file`, `no_symbols`, `dotnet`, `jit`, `unread_name`, or a key of `ends`. */
  reason: string;
  /** A sentence that says what helps. */
  remedy: string;
  samples: number;
}
export interface LeaveResponse {
  /** Always true. */
  leaves: boolean;
}
/**
 * Statistics of log reading. `read`, `sent` and `durable` count since the probe's start, and the others are
 * gauges.
 */
export interface LogCounts {
  /** Bytes that were acknowledged. */
  durable: number;
  /** The number of files with a stored position. */
  files_known: number;
  files_open: number;
  /** Bytes read from files. */
  read: number;
  /** Bytes written to the socket, including retransmissions. */
  sent: number;
  /** Bytes of text that are not yet read, in files that still have a name. */
  unread: number;
  /** Bytes of text that are not yet read, in deleted files that the probe keeps open. */
  unread_deleted: number;
  /** Bytes that were read and are not yet acknowledged, or are kept for a record that is not complete. */
  waiting: number;
}
/** Line counts by value. Each facet applies all filters but its own, so that the other choices stay visible. */
export interface LogFacets {
  level: { [k: string]: number };
  service: { [k: string]: number };
}
/** Matched lines by level over time. */
export interface LogHistogram {
  levels: { [k: string]: number[] };
  step_ms: number;
  t0_ms: number;
}
export interface LogLevelResponse {
  /** The log filter that is now in effect. */
  level: string;
}
/** One page of a query over the WAL. */
export interface LogLinePage {
  /** If this is false, `next` returns only records that arrive later. */
  has_more: boolean;
  /**
   * The time of the oldest retained record. It is set on the first page if the requested range begins
   * earlier.
   */
  held_since_ms: number | null;
  /** The `cursor` of the next page. */
  next: string;
  /** The nodes that were asked. It is omitted if no other node was. */
  nodes?: NodeAnswer[];
  records: LogLine[];
  /** The number of records that were deleted during the query, or are damaged. */
  unreadable: number;
}
/** One page of a search of the WALs. It may have no records although the search continues. */
export interface LogLineSearchPage {
  /** The `cursor` of the next page. Any member accepts it. */
  next: string;
  /** The records in the requested order of their own times. A record that several nodes hold occurs once. */
  records: LogLine[];
  searched: Searched;
}
export interface LogPattern {
  count: number;
  /** An opaque value for the parameter `pattern`, which selects the lines that are counted here. */
  filter: string;
  /** The time of the pattern's first line in the range. */
  first_ms: number;
  level: string;
  /** The line with `<*>` in place of its variable words. */
  pattern: string;
  service: string;
  /** The number of lines in each equal part of the covered time range. */
  trend: number[];
}
export interface LogsResponse {
  covers: CoveredRange;
  facets: LogFacets;
  histogram: LogHistogram;
  /** The lines, most recently received first. */
  lines: LogLine[];
  /** The number of lines that match the whole filter. */
  matched: number;
  /** The number of lines in the requested time range. */
  total: number;
}
/** A service with the figures of its requests, or another node with those of all calls to it. */
export interface MapNode {
  change: ServiceChange;
  errors_per_s: number;
  node: NodeName;
  p95_ms: number | null;
  requests_per_s: number;
}
/** One node's part of [`AllNodes`]. */
export interface NodeHealth {
  destinations: DestinationStatus[];
  /** The edges that are connected to this member. */
  edges: FleetNode[];
  /** The services that have an open incident. */
  incidents: string[];
  outages: Outage[];
  problems: ProblemList;
  refused: { [k: string]: number };
  targets: TargetCounts;
}
export interface NodePurge {
  /** Why the node has not answered, or could not delete the records. */
  error: string | null;
  name: string;
  purged: PurgedRecords;
}
/** The delivered records of one signal on one node. */
export interface PurgedRecords {
  bytes: number;
  /** The records that stay, because they or later ones of their segment are still needed. */
  kept_records: number;
  /** The destinations that need them. */
  needed_by: string[];
  records: number;
}
export interface OwnersResponse {
  matches: TargetOwner[];
  /** The number of all matches, including those that are not listed. */
  total: number;
  /**
   * If nothing matches, the member that would own a target with exactly these labels, including
   * `__address__`.
   */
  would: string | null;
}
export interface TargetOwner {
  clustered: boolean;
  job: string;
  labels: string;
  /** This is null if every member scrapes the target, or if none currently does. */
  owner: string | null;
  url: string;
}
/** The sandbox and its parsers. */
export interface ParserSandboxStatus {
  /** Whether the sandbox responds. */
  alive: boolean;
  /** The number of parsers that found nothing usable. */
  failed: number;
  /** The number of parsers killed for exceeding a time or memory limit, or for a forbidden system call. */
  killed: number;
  parsers_run: number;
}
export interface PatternsResponse {
  covers: CoveredRange;
  /** The number of lines that match the filter. */
  matched: number;
  /** The number of lines that did not fit into the maximum number of patterns. */
  other: number;
  /** The patterns, most frequent first. */
  patterns: LogPattern[];
  /** Whether the counts are estimates, because the lines had too many different texts. */
  sampled: boolean;
  /** What the counts cover. It is omitted for the local view. */
  searched?: Searched | null;
}
/** A decoded payload. */
export interface Payload {
  encoding: 'text' | 'otlp' | 'loki' | 'series' | 'records' | 'frame' | 'base64';
  /**
   * A string (`text`), OTLP/JSON (`otlp`), streams with their entries (`loki`), labels and samples
   * (`series`), an envelope as in `gateway wal export` (`frame`), or a payload that is invalid or larger than
   * 1 MiB (`base64`).
   */
  value: unknown;
}
/** A member in the format of Alloy's API. */
export interface Peer {
  /** The IP address and port for gossip. */
  addr: string;
  isSelf: boolean;
  name: string;
  state: 'viewer' | 'participant' | 'terminating';
}
/** Another member's view of the cluster, compared with this node's. */
export interface PeerViewDiff {
  /** The members that only the other member knows. */
  adds: string[];
  /** Whether the member responded in time. If not, the lists are empty. */
  answered: boolean;
  /**
   * The members on whose state the two disagree, each with its name, the state in the other view and the
   * state in this node's.
   */
  differs: [string, string, string][];
  /** The members that only this node knows. */
  misses: string[];
  of: string;
}
/** A counter since the probe's start. */
export interface ProbeCounter {
  /** A name that is usable as a metric label. */
  name: string;
  value: number;
}
/** The state of one feature of the probe on this machine, such as `cpu`, `tables`, `kernel_names` or `logs`. */
export interface ProbeFeature {
  name: string;
  on: boolean;
  /** Explains why the feature is off and how to enable it. It is empty if the feature is on. */
  reason: string;
}
/** Identifies the probe and its machine. */
export interface ProbeHello {
  /** The kernel's boot ID. */
  boot: string;
  /** The number of online CPUs. */
  cpus: number;
  features: ProbeFeature[];
  host: string;
  /** The requested number of samples per second and CPU. */
  hz: number;
  /** The kernel release, as printed by `uname -r`. */
  kernel: string;
  /** A hexadecimal ID that changes at each start of the probe. */
  start: string;
  /** The version of the probe's protocol. */
  version: number;
}
/** Rates per second over the latest ten status messages. */
export interface ProbeRates {
  cpus: CpuRate[];
  log_bytes_per_s: number;
  lost_per_s: number;
  /**
   * The probe's usage as a percentage of one CPU. It includes the BPF programs if the kernel accounts for
   * them.
   */
  probe_cpu_percent: number;
}
export interface ProbeResponse {
  configured: boolean;
  connected: boolean;
  /** The log files at the probe's last scan. It is null if the probe has not reported any. */
  files: FileReport | null;
  /** The probe that connected last. It is kept after the probe disconnects, as is `status`. */
  hello: ProbeHello | null;
  last_error: LastError | null;
  rates: ProbeRates;
  /** The time of the last change of `connected`. */
  since_ms: number;
  socket: string;
  status: ProbeStatus | null;
}
/** The probe's statistics. Counters begin at the probe's start. */
export interface ProbeStatus {
  /** The time of this report, in Unix nanoseconds. */
  at_ns: number;
  /** The CPU time of the probe's BPF programs, or 0 if it is unknown. */
  bpf_ns: number;
  /** The capabilities, as reported by the kernel. */
  caps: CapabilitySets;
  /** The paths that keep the probe from naming the functions of running processes. */
  closed_paths?: ClosedPath[];
  /** The CPU time of the probe. */
  cpu_ns: number;
  cpus: CpuCount[];
  /** The operations that were attempted after dropping privileges, and whether the kernel denied each. */
  dropped_proof: [string, boolean][];
  /** Stacks, by the reason for which unwinding stopped. */
  ends: ProbeCounter[];
  /** Files not opened, by reason. */
  files_refused: ProbeCounter[];
  gid: number;
  /** Supplementary groups. */
  groups: number[];
  /** The current number of samples per second and CPU. It is reduced under pressure. */
  hz_now: number;
  log: LogCounts;
  /** Log bytes that will not be read, by reason. */
  log_dropped: ProbeCounter[];
  /** Samples lost, by cause. */
  lost: ProbeCounter[];
  /** The `no_new_privs` flag, as reported by the kernel. */
  no_new_privs: boolean;
  nursery: ParserSandboxStatus;
  /** Processes known to the profiler. */
  processes: number;
  /** The size of the stack tables in the socket's ring buffer. */
  ring_bytes: number;
  /** The capacity of the ring buffer for stack tables, in bytes. */
  ring_max: number;
  /** Capacity of the unwind table, in rows. */
  rows_max: number;
  /** The number of rows in use in the unwind table. */
  rows_used: number;
  rss_bytes: number;
  /** Frames of language runtimes that could not be unwound or symbolised, by reason. */
  runtime_faults?: ProbeCounter[];
  /** The seccomp mode, as reported by the kernel: 0 is off and 2 is a filter. */
  seccomp: number;
  /** Samples that were dropped from the stacks ring before they were acknowledged. */
  stacks_dropped: number;
  uid: number;
}
/** The problems of one node, or of all nodes. */
export interface ProblemsResponse {
  /** What is collected, compared with what Kubernetes says exists. */
  coverage: Coverage[];
  /** The number of nodes that the list covers. */
  nodes: number;
  now_ms: number;
  /** The minimum number of further problems, for which the list has no room. */
  omitted: number;
  /** The problems, most urgent first. */
  problems: Problem[];
  /** The nodes that are expected, and whose problems are not known yet. */
  unheard: string[];
}
/** The processes of one service, container and pod. */
export interface ProcessGroup {
  /** The name of the process with the most samples. */
  comm: string;
  container: string;
  cpu_ms: number;
  /** The number of omitted processes. */
  cut: number;
  namespace: string;
  pod: string;
  /** The processes, in descending order of samples. */
  processes: ProcessSamples[];
  samples: number;
  service: string;
}
export interface ProcessSamples {
  comm: string;
  pid: number;
  /**
   * The resident memory at the end of the latest profile that has it. It is omitted if the probe has sent
   * none.
   */
  resident_bytes?: number | null;
  samples: number;
  /** The script that the process runs. It is empty if unknown, as is `service`. */
  script: string;
  service: string;
}
export interface ProcessLogResponse {
  /** The log filter, in the syntax of `gateway log-level`. */
  level: string;
  /** The latest lines, separated by newlines. */
  lines: string;
}
export interface ProcessesResponse {
  covers: CoveredRange;
  /** The number of omitted groups. */
  cut: number;
  /** The groups, in descending order of samples. */
  groups: ProcessGroup[];
  /** The sampling period of the newest window. */
  period_ns: number;
  timeline: CpuTimeline;
  total_samples: number;
}
export interface ProcessesSearch {
  processes: ProcessesResponse;
  searched: Searched;
}
/** One flame graph. */
export interface ProfileResponse {
  covers: CoveredRange;
  /** The number of omitted nodes. The smallest are omitted first. */
  cut: number;
  /** Samples by the reason for which unwinding stopped. */
  ends: { [k: string]: number };
  files: string[];
  /** The samples of threads that wait for work, which a condensed profile of time asleep omits. */
  idle_samples: number;
  /** The largest parts of `incomplete_samples`, in descending order. */
  incomplete: IncompleteSamples[];
  /** The samples that lack callers or names. */
  incomplete_samples: number;
  names: string[];
  /**
   * Each node is parent, name, file, kind, self and total; the first three are indices. Node 0 is the root,
   * and parents precede their children. The kinds are 0 for native user code, 1 for the kernel, 2 for Python,
   * 3 for the marker of a truncated stack, 4 for Java, 5 for JavaScript, 6 for PHP, 7 for Ruby and 8 for
   * .NET.
   */
  nodes: [number, number, number, number, number, number][];
  period_ns: number;
  /**
   * The samples of pulled and pushed profiles that are omitted, because the probe has sampled the same
   * processes at the same time.
   */
  replaced_samples: number;
  samples: number;
  /** The samples by where they come from. */
  sources: SourceSamples[];
  /**
   * With `timeline=1`, the usage of the selected processes in the whole local view, whatever the time range
   * is.
   */
  timeline?: CpuTimeline | null;
  /** With `condensed=1`, the nodes of libraries that only pass their samples on to one callee. */
  trunk?: number[];
}
export interface SourceSamples {
  samples: number;
  source: ProfileSource;
}
export interface ProfileSearch {
  profile: ProfileResponse;
  searched: Searched;
}
export interface PurgeResponse {
  destinations: PurgedItems[];
  /** The nodes that were asked, if there is a `scope`. */
  nodes: NodeAnswer[];
  /** Whether the items were deleted, and not only listed. */
  purged: boolean;
}
export interface PurgedItems {
  bytes: number;
  destination: string;
  /** The number of items. */
  pieces: number;
  records: number;
  signal: SignalName;
}
export interface QuarantineItem {
  at_ms: number;
  /** The size of the payload. */
  bytes: number;
  destination: string;
  /** The format of the payload, such as `line`, `otlp`, `loki` or `frame`. */
  format: string;
  id: number;
  /** The label sets of the item's streams, separated by spaces. */
  labels: string;
  /** The gateway that quarantined the item, which may have handed it over since. It may be empty. */
  node: string;
  reason: string;
  records: number;
  /** The sequence number of the original frame in the signal's WAL. */
  seq: number;
  signal: SignalName;
  /** The backend's error text. */
  text: string;
}
export interface QuarantineItemResponse {
  at_ms: number;
  /** The size of the payload. */
  bytes: number;
  destination: string;
  /** The format of the payload, such as `line`, `otlp`, `loki` or `frame`. */
  format: string;
  id: number;
  /** The label sets of the item's streams, separated by spaces. */
  labels: string;
  /** The gateway that quarantined the item, which may have handed it over since. It may be empty. */
  node: string;
  payload: Payload;
  reason: string;
  records: number;
  /** The sequence number of the original frame in the signal's WAL. */
  seq: number;
  signal: SignalName;
  /** The backend's error text. */
  text: string;
}
export interface QuarantineReplayResponse {
  destinations: DestinationReplay[];
  /** The nodes that were asked, if there is a `scope`. */
  nodes: NodeAnswer[];
}
export interface QuarantineResponse {
  bytes: number;
  /** The items, newest first, with `text` and `labels` truncated to 1 KiB. */
  items: QuarantineItem[];
  /** The nodes that were asked, if there is a `scope`. */
  nodes: NodeAnswer[];
  records: number;
  /** The number of items in the whole quarantine, to which `bytes` and `records` also refer. */
  total: number;
}
export interface RangeResponse {
  covers: CoveredRange;
  /** The number of matching series that were omitted. */
  cut: number;
  name: string;
  /** The nodes that were asked. It is omitted if no other node was. */
  nodes?: NodeAnswer[];
  /** Whether the values are increases per second. */
  rate: boolean;
  series: RangeSeries[];
  /** The step of sums or of downsampled points, or else the median time between samples, which may be 0. */
  step_ms: number;
  type: string;
}
export interface RangeSeries {
  labels: { [k: string]: string };
  /** Each point is a time in Unix milliseconds and a value. NaN and infinite values are null. */
  points: [number, number | null][];
}
export interface RelabelingResponse {
  steps: RelabelingStep[];
}
export interface RelabelingStep {
  action: string;
  /** The labels after the rule, or null if it dropped the target. */
  labels: { [k: string]: string } | null;
}
export interface ReplayResponse {
  destination: string;
  signals: SignalReplay[];
}
export interface SignalReplay {
  /** The time since which the WAL is complete. Older records may have been deleted. */
  held_since_ms: number;
  /** The number of records that the backend rejected. */
  refused: number;
  /** The number of records that the backend accepted. */
  sent: number;
  signal: SignalName;
  /** If the backend became unavailable, the receive time of the first record that may not have been sent. */
  stopped_at_ms: number | null;
  /** Why the replay stopped, or else the reason for the first rejection. */
  why: string | null;
}
/** A pod, or a process outside of pods, that the probe has profiled. */
export interface Replica {
  /** The average between those times. */
  cores: number;
  /** The start of its first profile in the time range, and the end of its last one. */
  first_ms: number;
  last_ms: number;
  /** The resident memory in each of 15 parts of the time range. */
  memory_trend: (number | null)[];
  node: string;
  /** This is null for a pod. */
  pid: number | null;
  /** The pod as `NAMESPACE/POD`, or an empty string. */
  pod: string;
  /** The script or the name of its busiest process. */
  program: string;
  /** The latest resident memory of its processes, or null if the probe has sent none. */
  resident_bytes: number | null;
  /** The times at which all processes of that program were replaced. */
  restarts_ms: number[];
}
export interface ReplicasResponse {
  /** Those with the most memory come first, up to 100. */
  replicas: Replica[];
  searched: Searched;
}
/** The requests of a service whose spans have one name. */
export interface Route {
  curves: Curves;
  figures: Figures;
  /** The name of the spans. It is `(other)` for those beyond the maximum number of routes. */
  name: string;
  /** The `q` that finds the traces. */
  search: string;
}
/** A rule for one cause, with its effect. */
export interface RuleOffer {
  effect: RuleEffect;
  helm: string;
  nix: string;
  /** A file for `gateway test`, or null if no stored record is affected. */
  test: string | null;
  /** The rule for `gateway.yaml`, for Helm values and for NixOS. */
  yaml: string;
}
/** What one rule has kept from its destination. A record that several rules hold counts for each of them. */
export interface RuleSaving {
  bytes: number;
  /** The cost of these bytes in 30 days at the same rate, or null without a price in `usage`. */
  cost_per_month: number | null;
  destination: string;
  /** The records that a release of the rule would send, and those that releases have sent in the range. */
  held: number;
  /** Whether some node still has the rule. */
  is_active: boolean;
  /** `hold_back` or `repeats`. */
  kind: string;
  /** The name of a rule of `hold_back`. */
  name: string;
  /** The records that the destination has not got, and their size in its format. */
  records: number;
  released: number;
  signal: string;
}
/** A record of a sample as destinations would get it. */
export interface SampleRecord {
  /** The stage that drops the record. */
  dropped_by: string | null;
  /** The rules that could not be applied in full, each with the reason. */
  failures: string[];
  /** The format that was recognised, if the record was parsed. */
  format: string | null;
  /** Whether the time comes from the sample. Otherwise it is the time of reading. */
  has_own_time: boolean;
  labels: { [k: string]: string };
  level: string | null;
  level_from: string | null;
  line: string;
  /** The number of its first line in the sample, from 1. */
  line_number: number;
  metadata: { [k: string]: string };
  span_id: string | null;
  steps: SampleStep[];
  /** The time in RFC 3339. */
  time: string;
  /** Where the time and the level come from, in words such as `the format`. */
  time_from: string;
  trace_id: string | null;
}
/** The result of one statement of a `transform`. */
export interface SampleStep {
  failure: string | null;
  /** The value of each path that the statements of the rule have changed so far. */
  fields: { [k: string]: string };
  /** This is false if the statement's condition does not hold, or if it has failed. */
  has_run: boolean;
  rule: string;
  statement: string;
}
export interface SampleResponse {
  records: SampleRecord[];
}
/** What policies would keep of the stored traces. The numbers are estimated from a sample if there are many. */
export interface SamplingPreview {
  all: TraceTotals;
  /** The time from which the stored spans were read. */
  from_ms: number;
  kept: TraceTotals;
  nodes: NodeAnswer[];
  /** The kept traces by the policy that has selected them. */
  policies: { [k: string]: TraceTotals };
  /** One in this many traces was judged. */
  sampled_one_in: number;
}
export interface TraceTotals {
  bytes: number;
  spans: number;
  traces: number;
}
/** The totals of one job. Filters do not affect them. */
export interface ScrapeJob {
  down: number;
  dropped: number;
  /** The number of discovered targets that a node outside this response scrapes. */
  elsewhere: number;
  /** The discovery step that found nothing, if the job has no targets and no problem. */
  emptyReason: string | null;
  id: string;
  /** Describes settings that are not applied as written. */
  notice: string | null;
  /** Why the job, or a part of it, cannot be scraped. */
  problem: string | null;
  scrapeInterval: string;
  unknown: number;
  up: number;
}
/** How the text of a search is understood. */
export interface SearchTerms {
  /** The search in words, such as `contains "timeout" and level is "error"`. */
  description: string;
  /** The texts to highlight in the results. */
  highlights: string[];
  /** The search for the whole text as it is, or null if that is what it means already. */
  literal: string | null;
  /** A sentence about an operator of another language or an invalid expression in the search, or null. */
  mistake: string | null;
  /** The search that was probably meant instead, or null. */
  respelled: string | null;
}
export interface Segment {
  bytes: number;
  /** The condition of the segment's header. */
  cover: 'whole' | 'lost' | 'unknown' | 'later';
  /** The offset at which readers stop. Bytes beyond it were left by a failed write. */
  end: number;
  epoch: Epoch | null;
  file: string;
  first_ms: number;
  first_seq: number;
  records_before: number;
  /** The last offset that the segment records as synced. */
  synced: number;
}
/** How the spans of a selection differ from the normal ones of the same names. */
export interface SelectionResponse {
  compared: number;
  /** This is empty if the spans have not failed, and are no slower than the others. */
  differences: Cause[];
  searched: Searched;
  /** The number of the selected spans, and of those that have the names which were compared. */
  selected: number;
}
export interface SenderUsage {
  /** The size after `process` and before compression. */
  bytes: number;
  /** The rate over the current and the previous minute. */
  bytes_per_s: number;
  /**
   * The received bytes of 30 days at `usage.price_per_gb`, or null without that. What a destination costs is
   * in `/api/v1/usage/causes`.
   */
  cost_per_month: number | null;
  /** The time of the sender's first record. */
  first_ms: number;
  name: string;
  /** With `grouped=1`, the senders that this row stands for. */
  parts?: SenderUsage[];
  records: number;
  records_per_s: number;
  signal: SignalName;
}
export interface SeriesName {
  help: string;
  /** The first hundred values of each label, and the empty string if some series lack the label. */
  labels: { [k: string]: string[] };
  name: string;
  /** The number of series with this name. */
  series: number;
  /** The type, such as `counter`, `gauge` or `histogram` (for buckets). It is empty if it is unknown. */
  type: string;
}
export interface SeriesOverflow {
  /** The label that has the most values among the series beyond the limit. */
  label: string;
  metric: string;
  stage: string;
}
export interface SeriesResponse {
  covers: CoveredRange;
  names: SeriesName[];
  /** The nodes that were asked. It is omitted if no other node was. */
  nodes?: NodeAnswer[];
  /** The number of series of all matching names, listed or not. */
  series: number;
  /** The number of matching names, regardless of the limit. */
  total: number;
}
export interface ServiceMapResponse {
  /** The nodes that were asked. It is omitted if no other node was. */
  asked_nodes?: NodeAnswer[];
  calls: Call[];
  causes: Cause[];
  /** Whether services or calls were omitted because there are too many or a name is too long. */
  is_cut: boolean;
  nodes: MapNode[];
  /** The time range of the figures, and the length of a period of the curves. */
  period: FiguresPeriod;
  /** The incidents in which no difference was found. */
  unexplained: Cause[];
}
/**
 * One service, or one of its routes. The exceptions, statements and comparisons come from the stored
 * records of the local view, so sampling lowers their counts.
 */
export interface ServiceResponse {
  /** The calls to and from the service. */
  calls: Call[];
  /** The causes that involve the service. */
  causes: Cause[];
  /** The start of the first period of every curve. */
  curves_from_ms: number;
  /** The most frequent types, up to 50. */
  exceptions: ExceptionGroup[];
  failed: Comparison;
  /** The nodes that were asked. It is omitted if no other node was. */
  nodes?: NodeAnswer[];
  /** The time range of the figures, and the length of a period of the curves. */
  period: FiguresPeriod;
  /** The requests of the chosen route. Without one, it has all requests and an empty name. */
  requests: Route;
  /** The routes that have changed, and then the busiest. */
  routes: Route[];
  /** The slow requests take longer than `slow_above_ms`. */
  slow: Comparison;
  /** This is that of the figures during a slowdown, and otherwise the p95 of the examined requests. */
  slow_above_ms: number | null;
  /** The end of the oldest span that was examined, or null if the service has none. */
  spans_since_ms: number | null;
  /** The statements that have added the most time, and then those that take the most, up to 20. */
  statements: Statement[];
  summary: ServiceSummary;
  /** Its incidents in which no difference was found. */
  unexplained: Cause[];
}
/** The database statements that differ only in their values. */
export interface Statement {
  /** How much that time has grown since the first periods, or null if it has hardly grown. */
  added_ms: number | null;
  calls: number;
  /** The calls and their time for each request of the last two periods. */
  calls_per_request: number | null;
  errors: number;
  max_ms: number;
  ms_per_request: number | null;
  /** The p95 of the last two minutes in which the statement ran. */
  p95_ms: number;
  /** The p95 of each of 15 periods. */
  p95_trend: (number | null)[];
  /** The `q` that finds the traces. */
  search: string;
  slowest: SpanReference;
  /** The statement with `?` in place of each value. */
  text: string;
  total_ms: number;
}
/**
 * A service's figures. A span counts at its end, and a line at its own time. A request is a root, server or
 * consumer span.
 */
export interface ServiceSummary {
  /** The time for which its messages wait in a queue, if it is behind. */
  behind_by_ms: number | null;
  change: ServiceChange;
  /** The CPU cores in use, or null if no instance is profiled. */
  cores: number | null;
  error_lines_per_s: number;
  /** The failed requests and error lines of each of 15 periods. */
  error_trend: number[];
  errors: number;
  errors_per_s: number;
  /**
   * The time of the first error since the last whole minute without one. With `more_errors`, it is that of
   * the first error since the last usual minute.
   */
  errors_since_ms: number | null;
  /** The ends of the unusual errors and of the slowdown. Each is null while it goes on. */
  errors_until_ms: number | null;
  instances: Instance[];
  /** The age of the records that arrive now, if they are too old for the curves. */
  late_by_ms: number | null;
  /** The start of the period since which the rate has been below a quarter of `usual_requests_per_s`. */
  less_traffic_since_ms: number | null;
  lines_per_s: number;
  name: string;
  p50_ms: number | null;
  p95_ms: number | null;
  /** The p95 of each of 15 periods, or null for a minute without requests. */
  p95_trend: (number | null)[];
  p99_ms: number | null;
  profiled_replicas: number;
  /** The number of instances that have sent requests, and the number of those that `cores` covers. */
  replicas: number;
  requests: number;
  requests_per_s: number;
  /** The time of the last span or OTLP log record, if the service has sent no records or metrics for a minute. */
  silent_since_ms: number | null;
  /** During a slowdown, the duration above which a request is slow, and the share of such requests. */
  slow_above_ms: number | null;
  slow_share: number | null;
  /** The route that has slowed down the most, or null if none has. It may be too rare to change `p95_ms`. */
  slower_route: Route | null;
  /** The start of the minute since which the p95 or the share of slow requests has been unusual. */
  slower_since_ms: number | null;
  slower_until_ms: number | null;
  /** The deploys and restarts in the time of the curves, and an earlier deploy at the start of an incident. */
  starts: Start[];
  /** The p95 of the last minutes in which the service was not slower. */
  usual_p95_ms: number | null;
  usual_requests_per_s: number | null;
}
/** Instances of a service that have begun to send within one minute. */
export interface Start {
  at_ms: number;
  instances: number;
  /** Whether no earlier instance had this version. */
  is_deploy: boolean;
  /** Their `service.version`, or an empty string. */
  version: string;
}
export interface ServicesResponse {
  causes: Cause[];
  /** Whether services were omitted because there are too many or a name is too long. */
  is_cut: boolean;
  /** The nodes that were asked. It is omitted if no other node was. */
  nodes?: NodeAnswer[];
  /** The time range of the figures, and the length of a period of the curves. */
  period: FiguresPeriod;
  services: ServiceSummary[];
  /** The incidents in which no difference was found. Their `origin` only has the symptom, and is not to blame. */
  unexplained: Cause[];
}
/** Records that will be quarantined at the next retry. */
export interface SetAsideRecords {
  /** The stream labels or `service.name` of the records. It is empty if they are unknown. */
  from: string;
  records: number;
  signal: SignalName;
  /** The backend's error text. */
  text: string;
}
export interface SetAsideResponse {
  destination: string;
  set_aside: SetAsideRecords[];
}
export interface SignalPurgeResponse {
  /** Whether the records were deleted, and not only counted. */
  is_confirmed: boolean;
  nodes: NodePurge[];
  signal: SignalName;
}
export interface Span {
  attributes: { [k: string]: unknown };
  end_ns: string;
  events: SpanEvent[];
  /** Whether the probe has seen processes of the span's service, even if the span's own is unknown. */
  has_profiles?: boolean;
  /** The pod or process by which the span's CPU profile is found. */
  instance: Instance | null;
  /** One of `internal`, `server`, `client`, `producer`, `consumer` and `unspecified`. */
  kind: string;
  name: string;
  /** The ID of the parent span. It is empty for a root span. */
  parent_id: string;
  resource: { [k: string]: unknown };
  /** The name of the instrumentation scope. */
  scope: string;
  service: string;
  span_id: string;
  start_ns: string;
  status: 'unset' | 'ok' | 'error';
  status_message: string;
  trace_id: string;
}
export interface SpanEvent {
  attributes: { [k: string]: unknown };
  name: string;
  ts_ns: string;
}
/** One page of a query over the WAL. */
export interface SpanPage {
  /** If this is false, `next` returns only records that arrive later. */
  has_more: boolean;
  /**
   * The time of the oldest retained record. It is set on the first page if the requested range begins
   * earlier.
   */
  held_since_ms: number | null;
  /** The `cursor` of the next page. */
  next: string;
  /** The nodes that were asked. It is omitted if no other node was. */
  nodes?: NodeAnswer[];
  records: Span[];
  /** The number of records that were deleted during the query, or are damaged. */
  unreadable: number;
}
/** One page of a search of the WALs. It may have no records although the search continues. */
export interface SpanSearchPage {
  /** The `cursor` of the next page. Any member accepts it. */
  next: string;
  /** The records in the requested order of their own times. A record that several nodes hold occurs once. */
  records: Span[];
  searched: Searched;
}
/** A stage `drop` or `sample`. */
export interface StageSaving {
  /**
   * The records that it has dropped since the nodes started. They are not stored, so the range does not
   * apply.
   */
  dropped: number;
  name: string;
  signal: string;
}
export interface Target {
  discoveredLabels: { [k: string]: string };
  downSinceMs: number | null;
  globalUrl: string;
  health: 'up' | 'down' | 'unknown';
  /** Identifies the target within its job. */
  key: string;
  labels: { [k: string]: string };
  lastError: string;
  /** The time in RFC 3339 format. It is in the year 1 before the first scrape. */
  lastScrape: string;
  /** The duration in seconds. */
  lastScrapeDuration: number;
  /** Why scrapes were skipped since the last one. It is empty if none were. */
  lastSkipped: string;
  /** Describes the samples that the last scrape discarded. It is empty if there were none. */
  lastWarning: string;
  /** The node that scrapes the target. */
  owner: string;
  scrapeInterval: string;
  scrapePool: string;
  scrapeTimeout: string;
  scrapeUrl: string;
}
/** What a target returns now, with secrets masked. */
export interface TargetResponse {
  /** The size of the whole body. */
  bytes: number;
  content_type: string;
  /** Whether `text` is only the first 256 KiB of the body. */
  is_cut: boolean;
  text: string;
}
export interface TargetsData {
  activeTargets: Target[];
  /** The number of dropped targets per job, which may exceed the number that is listed. */
  droppedTargetCounts: { [k: string]: number };
  droppedTargets: DroppedTarget[];
  jobs: ScrapeJob[];
  /** The nodes that were asked. It is omitted if no other node was. */
  nodes?: NodeAnswer[];
  /** The number of active targets that match, before `offset` and `limit` apply. */
  total: number;
}
export interface TargetsResponse {
  data: TargetsData;
  /** Always `success`. */
  status: string;
}
export interface TraceDecision {
  destination: string;
  /** The policy that has kept the trace. */
  policy: string | null;
  state: TraceState;
}
/** What tail sampling has done with one trace. */
export interface TraceDecisions {
  /** One entry for each destination that has `tail_sampling`. */
  destinations: TraceDecision[];
}
export interface TraceResponse {
  /** The number of log lines in the view that have this trace ID. */
  logs: number;
  /** The spans, sorted by start time. */
  spans: Span[];
  trace_id: string;
}
export interface TraceSummary {
  duration_ms: number;
  /** The number of failed spans. */
  errors: number;
  /** The name of the same span. */
  name: string;
  /** The service of the root span, or of the earliest span until the root arrives. */
  service: string;
  /** The duration of the longest span of the service that the request names, or null if it names none. */
  service_ms: number | null;
  services: string[];
  spans: number;
  start_ms: number;
  trace_id: string;
}
/** One page of a search of the WALs. It may have no records although the search continues. */
export interface TraceSummarySearchPage {
  /** The `cursor` of the next page. Any member accepts it. */
  next: string;
  /** The records in the requested order of their own times. A record that several nodes hold occurs once. */
  records: TraceSummary[];
  searched: Searched;
}
export interface TracesResponse {
  covers: CoveredRange;
  matched: number;
  /**
   * With `overview=1`, a few matching traces of every period, including the slowest and a failed one. It is
   * empty if `traces` has all that match.
   */
  overview: TraceSummary[];
  /** The services of all traces in the view. */
  services: string[];
  /** The number of traces in the view, before filtering. With `own=0` it omits the gateway's own. */
  total: number;
  traces: TraceSummary[];
}
/** A log pattern, a span name, a metric or an attribute of one service. */
export interface UsageCause {
  /** The values of `action` that `/api/v1/usage/rule` accepts for it. */
  actions: string[];
  /** The more specific patterns that have some of the lines which this pattern covers. */
  except: string[];
  figures: UsageFigures;
  /** A hash of its destination, its sender, its level and its name. */
  id: string;
  is_attribute: boolean;
  /** The labels that have more than one value, the one with the most first. */
  labels: UsageLabel[];
  level: string;
  /** In a pattern, `<*>` stands for a variable word. A name that ends in `_bucket` covers the whole histogram. */
  name: string;
  namespace: string;
  service: string;
}
export interface UsageLabel {
  /** The number of its values in the earlier range, or null if that is not stored. */
  earlier_values: number | null;
  name: string;
  values: number;
}
/** What was sent of the records that have arrived in a time range, by the rules of their time. */
export interface UsageCauses {
  /** The value of `usage.currency`, or an empty string. */
  currency: string;
  /** One entry for each destination and signal, the largest first. */
  flows: UsageFlow[];
  from_ms: number;
  /** Whether the figures were scaled up from a part of the records. */
  is_estimate: boolean;
  nodes: NodeAnswer[];
  /** The metrics that have exceeded the `max_series` of a stage `sum`. */
  overflows: SeriesOverflow[];
  /** The rules of destinations that are active or have saved something in the range, the largest saving first. */
  rules: RuleSaving[];
  stages: StageSaving[];
  to_ms: number;
}
/** The records of one signal that one destination gets. */
export interface UsageFlow {
  /** The name of an archive that gets all these records too, so that holding them back loses none. */
  archive: string | null;
  /** The largest attributes of lines and spans. Their bytes are a part of those in `causes`. */
  attributes: UsageCause[];
  /** The largest log patterns, span names or metrics. */
  causes: UsageCause[];
  /** The destination as `KIND/NAME`. */
  destination: string;
  figures: UsageFigures;
  /** The start of the part of the range that is stored. */
  from_ms: number;
  /** The largest come first, here and in `causes`. */
  senders: UsageSender[];
  signal: string;
}
export interface UsageSender {
  figures: UsageFigures;
  namespace: string;
  service: string;
}
export interface UsageResponse {
  /** The nodes that were asked. It is omitted if no other node was. */
  nodes?: NodeAnswer[];
  /** The senders, highest rate first. */
  rows: SenderUsage[];
  /** The time at which counting began. */
  since_ms: number;
}
export interface VerifiedSegment {
  bytes: number;
  /** The condition of the segment's header. */
  cover: 'whole' | 'lost' | 'unknown' | 'later';
  /** The offset at which readers stop. Bytes beyond it were left by a failed write. */
  end: number;
  epoch: Epoch | null;
  file: string;
  first_ms: number;
  first_seq: number;
  frames: number;
  records: number;
  records_before: number;
  /** The last offset that the segment records as synced. */
  synced: number;
  unreadable_bytes: number;
}
export interface VerifiedWal {
  /** Unreadable bytes below a synced offset. Their contents were acknowledged. */
  damaged_bytes: number;
  /** The newest 1,000 segments. */
  files: VerifiedSegment[];
  first_ms: number | null;
  first_seq: number | null;
  frames: number;
  last_ms: number | null;
  last_seq: number | null;
  /**
   * The number of unreadable records, according to the running totals in the frames. A loss after the last
   * readable frame shows only as unreadable bytes.
   */
  lost_records: number;
  name: string;
  ok: boolean;
  payload_bytes: number;
  /** The number of telemetry records in the frames. */
  records: number;
  /** The number of duplicate frames, which a failed write leaves. */
  repeated_frames: number;
  segments: number;
  state_records: number;
  stretches: UnreadableRange[];
  /** The number of unreadable ranges, including those that `stretches` omits. */
  stretches_found: number;
  /** Unreadable bytes above the last recorded synced offset. Their contents may have been acknowledged. */
  torn_bytes: number;
  /** The number of WAL records whose kind this version does not know. */
  unknown_records: number;
}
export interface VerifyResponse {
  logs: VerifiedWal[];
  /** The node ID as 32 hexadecimal digits. */
  node: string | null;
  ok: boolean;
  path: string;
  /** The gateway's process ID, or null if `gateway wal` reads the directory of a stopped gateway. */
  pid: number | null;
  /** The problems of a stopped gateway's directory. A running gateway omits this field. */
  problems?: string[];
}
export interface WalBacklog {
  bytes: number;
  oldest_age_s: number | null;
  /** The time at which the oldest record was appended, or null if the backlog is empty. */
  oldest_ms: number | null;
  records: number;
}
export interface WalDestination {
  /** This is null for a stopped gateway, unless `gateway wal` was given its configuration. */
  configured: boolean | null;
  /** The destination as `KIND/NAME`. */
  destination: string;
  /** The destination's cursor. */
  next_seq: number;
  on_remove: 'keep' | 'discard';
  registered_ms: number;
  waiting: WalBacklog;
}
export interface WalStats {
  bytes: number;
  /** Why the WAL accepts no records, if it is closed. */
  closed: string | null;
  /** The damage that was found, by kind. */
  damage?: { [k: string]: number };
  destinations: WalDestination[];
  /** The newest 1,000 segments. */
  files: Segment[];
  /** The used fraction of the capacity, from 0 to 1. It is absent unless the WAL is open, as is `damage`. */
  fill?: number;
  /** Deleted files that reappeared after a power cut. They are never read, and the next start removes them. */
  left_over: string[];
  name: string;
  next_seq: number;
  oldest_seq: number;
  /** The number of records that were ever appended. */
  records_ever: number;
  segments: number;
  /** Whether the gateway has opened this WAL. It is absent for a stopped gateway. */
  served?: boolean;
  /**
   * Whether recovery found the destinations' cursors intact (`whole`), partly damaged (`hurt`) or not at all
   * (`lost`).
   */
  state: 'empty' | 'whole' | 'hurt' | 'lost';
}
export interface WalStatsResponse {
  logs: WalStats[];
  max_bytes: number;
  /** The node ID as 32 hexadecimal digits. */
  node: string | null;
  path: string;
  /** The gateway's process ID, or null if `gateway wal` reads the directory of a stopped gateway. */
  pid: number | null;
  /** The problems of a stopped gateway's directory. A running gateway omits this field. */
  problems?: string[];
}
/** The records that have come from one source since the node's start. */
export interface WhyArrival {
  /** The records that each rule has dropped, if it has done so within the time range. */
  dropped: { [k: string]: number };
  idle_ms: number;
  signal: SignalName;
  source: string;
  stored: number;
}
/** What one destination has done with the stored records of one signal. */
export interface WhyDestination {
  /** Why records wait, if the destination fails. */
  error: string;
  /** The records of all senders that each limit has dropped since the node's start. */
  given_up: { [k: string]: number };
  /** The records that each rule of `hold_back` has held. */
  held_back: { [k: string]: number };
  is_gateway: boolean;
  name: string;
  /** The records from before the destination existed, or while it had `intake: false`. */
  not_taken: number;
  /** The records of the quarantined items that name the sender, and the backend's newest text. */
  rejected: number;
  rejection: string;
  /** The records that were left to tail sampling. */
  sampled: number;
  sent: number;
  signal: SignalName;
  /** The records that its `where` does not select. */
  unselected: number;
  waiting: number;
}
/** What one node knows. */
export interface WhyFacts {
  arrivals: WhyArrival[];
  destinations: WhyDestination[];
  /** The containers and targets that this node should read. */
  inputs: WhyInput[];
  /** Whether it has the list of pods from Kubernetes. */
  knows_pods: boolean;
  /** Whether there were too many senders to count all of them. */
  lacks_arrivals: boolean;
  pods: WhyPod[];
  problems: Problem[];
  stored: WhyStored;
}
export interface WhyInput {
  /** Such as `the container web`. */
  name: string;
  /** What to do. It is empty if the input is read. */
  remedy: string;
  /** What happens to it, phrased to follow its name. */
  state: string;
}
export interface WhyPod {
  name: string;
  namespace: string;
  node: string;
  /** The phase, or `deleted`. */
  phase: string;
}
/** The log records and spans of the time range that are on the disk. */
export interface WhyStored {
  /** Whether there may be more, because the search has run out of time or met damage. */
  is_cut: boolean;
  /** Those that the node has received itself, and those that it has got from another gateway. */
  received: number;
  relayed: number;
}
export interface WhyResponse {
  /**
   * The kind of the conclusion: `not_found`, `not_read`, `problem`, `nothing_received`, `dropped`,
   * `no_destination`, `unselected`, `held_back`, `sampled`, `waiting`, `rejected`, `given_up`, `sent` or
   * `unknown`.
   */
  cause: string;
  /** The most likely cause of a missing record, and the remedy. */
  conclusion: string;
  nodes: NodeAnswer[];
  /** One line for each step on the way to the destinations. */
  steps: WhyStep[];
}
export interface WhyStep {
  /** `found`, `read`, `problem`, `received`, `dropped`, `stored`, or a destination as `KIND/NAME`. */
  step: string;
  text: string;
}
