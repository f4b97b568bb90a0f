//! The status of the gateway: its sources, WALs and destinations with their counters.

use crate::{CoveredRange, FailedReload, FleetNode, ProblemList};
use std::collections::BTreeMap;

deserializable!(
    /// The gateway's current state. Counters begin at its start.
    pub struct StatusResponse {
        pub now_ms: u64,
        pub node: NodeStatus,
        pub ready: Readiness,
        /// The problems of this gateway, and with `nodes` those of all nodes.
        pub problems: ProblemList,
        pub storage: StorageStatus,
        pub memory: MemoryStatus,
        /// The status of each of the four signals, by its name.
        pub signals: BTreeMap<String, SignalStatus>,
        pub sources: Vec<SourceStatus>,
        /// The gateways that are connected to this one, by node ID.
        pub edges: BTreeMap<String, ConnectedEdge>,
        pub destinations: Vec<DestinationStatus>,
        pub targets: TargetCounts,
        /// The services that have an open incident.
        pub incidents: Vec<String>,
        pub view: ViewStatus,
        /// The damage that was found in the WALs, by kind.
        pub damage: BTreeMap<String, u64>,
        pub quarantine: QuarantineStatus,
        #[serde(skip_deserializing)]
        pub kubernetes: KubernetesSnapshot,
        pub addresses: Addresses,
        pub config: ReloadStatus,
        #[serde(default)]
        pub components: Vec<ComponentStatus>,
        /// The stages of `process`, in their order. Each group of statements counts for itself.
        #[serde(default)]
        pub rules: Vec<RuleStatus>,
        /// The destinations that have `tail_sampling`.
        #[serde(default)]
        pub sampling: Vec<crate::SamplerStatus>,
        /// The latest times since the start in which a destination has accepted nothing, oldest first.
        #[serde(default)]
        pub outages: Vec<Outage>,
        /// It is there in the stream of events and with `scope=cluster`, if there are other nodes.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[cfg_attr(test, schemars(with = "AllNodes"))]
        pub nodes: Option<AllNodes>,
        /// It is true in the stream of events while there are other nodes whose state is not known.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub is_asking_nodes: bool,
    }

    /// This gateway, the other members, the collectors and the edges. The figures of the others are some seconds old.
    pub struct AllNodes {
        pub count: u64,
        /// The number of the other nodes that have a problem, and the 20 most urgent of them.
        pub with_problems: u64,
        pub problems: Vec<NodeProblem>,
        /// The sums over the nodes that accept queries. Only the names, the state and the counts are set.
        pub destinations: Vec<DestinationStatus>,
        /// The refused records of those nodes, by signal.
        pub refused: BTreeMap<String, u64>,
        pub targets: TargetCounts,
        /// The services that have an open incident.
        pub incidents: Vec<String>,
        /// The latest outages of the other nodes.
        pub outages: Vec<Outage>,
    }

    /// A time of at least ten seconds in which one node could not deliver to one destination.
    #[derive(PartialEq, Eq)]
    pub struct Outage {
        pub node: String,
        /// The destination as `KIND/NAME`.
        pub destination: String,
        pub since_ms: u64,
        /// The end, or null if it goes on.
        pub until_ms: Option<u64>,
        /// The last error.
        pub text: String,
    }

    pub struct NodeProblem {
        pub name: String,
        /// Whether records are lost or refused, or soon will be.
        pub is_at_risk: bool,
        pub text: String,
    }

    /// One node's part of [`AllNodes`].
    pub struct NodeHealth {
        pub problems: ProblemList,
        /// The edges that are connected to this member.
        pub edges: Vec<FleetNode>,
        pub targets: TargetCounts,
        /// The services that have an open incident.
        pub incidents: Vec<String>,
        pub destinations: Vec<DestinationStatus>,
        pub refused: BTreeMap<String, u64>,
        pub outages: Vec<Outage>,
    }

    /// The numbers of records that a stage has worked on.
    pub struct RuleStatus {
        pub name: String,
        pub signal: String,
        /// The key of its action, such as `drop`.
        pub action: String,
        pub seen: u64,
        /// The records that `where` selects. For `drop`, `redact`, `delete` and `transform`, it counts those in which
        /// the action has also found what it is about.
        pub matched: u64,
        /// The records that it has changed or dropped.
        pub changed: u64,
        pub failed: u64,
        /// What has failed last, and why. It never quotes a record.
        pub failure: Option<String>,
    }

    /// A part of the gateway that is started and restarted on its own.
    pub struct ComponentStatus {
        /// Its name, which is usually the path of its section in the configuration.
        pub name: String,
        /// Its last failure. It is absent while the component is healthy.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[cfg_attr(test, schemars(with = "String"))]
        pub problem: Option<String>,
        /// The number of attempts to start it again after a failure.
        pub restarts: u64,
        /// The sources under which its records are counted.
        pub sources: Vec<String>,
        pub listeners: Vec<ListenerStatus>,
    }

    /// An address on which a component listens.
    pub struct ListenerStatus {
        pub source: String,
        /// What a sender must be given.
        pub url: String,
    }

    /// The targets that are scraped.
    pub struct TargetCounts {
        pub total: u64,
        /// The number of targets whose last scrape failed.
        pub down: u64,
    }

    pub struct NodeStatus {
        pub name: String,
        /// The node ID as 32 hexadecimal digits.
        pub id: String,
        pub version: String,
        pub started_ms: u64,
        #[cfg_attr(test, schemars(extend("enum" = ["node", "cluster"])))]
        pub role: String,
    }

    pub struct Readiness {
        pub ok: bool,
        /// The reasons why the gateway is not ready.
        pub why: Vec<String>,
    }

    pub struct StorageStatus {
        pub path: String,
        pub max_bytes: u64,
        pub bytes: u64,
        pub segments: u64,
        /// The worst state of any served WAL.
        #[cfg_attr(test, schemars(extend("enum" = ["ok", "warn", "high", "critical", "full", "closed"])))]
        pub state: String,
        /// The fill ratios at which a WAL's state becomes `warn`, `high` and `critical`.
        pub thresholds: Vec<f64>,
        pub commit: CommitStatus,
    }

    /// The number of commits, and the durations of the recent ones. The durations are null before the first commit.
    pub struct CommitStatus {
        pub count: u64,
        pub p50_ms: Option<f64>,
        pub p99_ms: Option<f64>,
    }

    pub struct MemoryStatus {
        /// The budget for requests and scrapes.
        pub budget_bytes: u64,
        /// The part of the budget that is reserved.
        pub used_bytes: u64,
        pub rss_bytes: u64,
        /// The resident memory by purpose.
        pub parts: Vec<MemoryPart>,
    }

    pub struct MemoryPart {
        pub name: String,
        pub bytes: u64,
    }

    pub struct SignalStatus {
        /// Whether a destination or the local view uses the signal. If not, the other fields are absent.
        pub served: bool,
        #[serde(flatten)]
        pub details: Option<SignalDetails>,
    }

    pub struct SignalDetails {
        pub accepted: u64,
        /// Refused records, by reason.
        pub refused: BTreeMap<String, u64>,
        /// Dropped records, by rule.
        pub dropped: BTreeMap<String, u64>,
        pub bytes: u64,
        pub segments: u64,
        /// The space that is always available to this WAL.
        pub guarantee_bytes: u64,
        /// The guarantee plus the currently free shared space.
        pub capacity_bytes: u64,
        /// The used fraction of the capacity, from 0 to 1.
        pub fill: f64,
        /// Why the WAL accepts no records, if it is closed.
        pub closed: Option<String>,
    }

    /// The records of one signal that one source has delivered.
    pub struct SourceStatus {
        pub name: String,
        pub title: String,
        #[cfg_attr(test, schemars(with = "crate::openapi::SignalName"))]
        pub signal: String,
        pub accepted: u64,
        pub refused: u64,
        pub bytes: u64,
    }

    #[derive(PartialEq, Eq)]
    pub struct ConnectedEdge {
        /// The name that the edge reports.
        pub name: String,
        /// The names in its certificate.
        pub certificate: Vec<String>,
        pub address: String,
        pub since_ms: u64,
    }

    /// The state of a destination, with its totals over all its signals.
    pub struct DestinationStatus {
        pub kind: String,
        pub name: String,
        #[cfg_attr(test, schemars(with = "Vec<crate::openapi::SignalName>"))]
        pub signals: Vec<String>,
        pub configured: bool,
        pub url: String,
        /// The state is `retrying` if the last request failed or was refused, and `stopped` if the quarantine is full.
        #[cfg_attr(test, schemars(extend("enum" = ["ok", "retrying", "idle", "stopped", "removed"])))]
        pub state: String,
        #[serde(flatten)]
        pub totals: DestinationTotals,
        /// The latest error, which is kept after a recovery.
        pub last_error: Option<LastError>,
        /// The time of the next retry.
        pub next_try_ms: Option<u64>,
        /// One line about what the destination is doing, with the bottleneck first.
        pub summary: String,
        pub rejections: Vec<Rejection>,
        pub suspects: Option<Suspects>,
        /// The label sets of the streams that the destination rate-limits.
        pub limited: Vec<String>,
        pub failing_tenants: Vec<FailingTenant>,
        /// The number of records that `at_most`, `max_age`, a full WAL or a full quarantine deleted.
        pub given_up: u64,
        /// The parts of `dropped`.
        pub dropped_by: Vec<DroppedByRule>,
        pub refusal: Option<Refusal>,
        /// Whether delivery has stopped because rejected records do not fit into the quarantine.
        pub quarantine_full: bool,
        /// Whether it has a `where` that has selected none of the records since the start.
        #[serde(default)]
        pub has_matched_nothing: bool,
    }

    pub struct DroppedByRule {
        /// The name of a stage of `process`, or of a rule of the destination.
        pub rule: String,
        pub records: u64,
        /// Whether the records count as `given_up`.
        pub is_loss: bool,
    }

    /// A destination's totals over all its signals.
    #[derive(Copy)]
    pub struct DestinationTotals {
        /// The sum of the sent, waiting, quarantined, dropped, damaged and unwanted records.
        pub accepted: u64,
        pub sent: u64,
        pub waiting: Waiting,
        pub quarantined: u64,
        pub dropped: u64,
        pub damaged: u64,
        /// The records that the destination's `where` does not select, or that it has got from another member.
        pub unwanted: u64,
        /// The records for which delivery has lost the outcome. They are also quarantined. It should be 0.
        #[serde(default)]
        pub unaccounted: u64,
        /// The compressed size on the wire.
        pub sent_bytes: u64,
        /// The number of requests that were retried.
        pub retries: u64,
    }

    /// The backlog between a destination's cursor and the synced end of a WAL.
    #[derive(Copy, PartialEq)]
    pub struct Waiting {
        pub records: u64,
        pub bytes: u64,
        /// The time since the oldest record was appended, or 0 if the backlog is empty.
        pub oldest_age_s: f64,
    }

    #[derive(PartialEq, Eq)]
    pub struct LastError {
        pub at_ms: u64,
        pub text: String,
    }

    /// The records that a destination has rejected permanently for one reason.
    pub struct Rejection {
        pub reason: String,
        pub records: u64,
        /// The destination's error text for the latest rejection.
        pub text: String,
        /// The stream labels or `service.name` of the latest rejected record. It is empty if they are unknown.
        pub from: String,
        /// The time of the latest rejection.
        pub at_ms: u64,
    }

    /// The request that a destination keeps failing on.
    #[derive(PartialEq, Eq)]
    pub struct Suspects {
        /// The number of records that it blocks.
        pub records: u64,
        /// The stream labels or `service.name` of the records. It is empty if they are unknown.
        pub from: String,
        pub text: String,
        pub since_ms: u64,
        /// Whether the destination has accepted other records since the first failure.
        pub others_accepted: bool,
    }

    /// A tenant that a destination fails on while it accepts others.
    #[derive(PartialEq, Eq)]
    pub struct FailingTenant {
        pub name: String,
        /// The number of its records that wait.
        pub records: u64,
        /// The latest error.
        pub text: String,
        pub since_ms: u64,
    }

    /// The response with which a destination refuses every request.
    pub struct Refusal {
        /// The signals whose requests are refused. An OTLP destination may accept the others.
        #[cfg_attr(test, schemars(with = "Vec<crate::openapi::SignalName>"))]
        pub signals: Vec<String>,
        pub since_ms: u64,
        /// The HTTP status, or null if there was none, for example after a TLS error.
        pub status: Option<u16>,
        /// The status, the request URL and the backend's error text.
        pub text: String,
    }

    pub struct ViewStatus {
        pub enabled: bool,
        pub bytes: u64,
        pub max_bytes: u64,
        /// The range over all signals, or null while the local view is empty.
        pub covers: Option<CoveredRange>,
    }

    pub struct QuarantineStatus {
        /// The number of records that destinations rejected permanently and that are still kept.
        pub records: u64,
    }

    /// The gateway's addresses, as a user would type them. A listener that is off is absent.
    pub struct Addresses {
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(test, schemars(with = "String"))]
        pub ui: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(test, schemars(with = "String"))]
        pub otlp_grpc: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(test, schemars(with = "String"))]
        pub otlp_http: Option<String>,
        /// The full URL for senders, including the path.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(test, schemars(with = "String"))]
        pub remote_write: Option<String>,
        /// The full URL of the push API, including the path.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(test, schemars(with = "String"))]
        pub loki: Option<String>,
        /// The addresses of all syslog listeners, separated by commas, such as `udp://0.0.0.0:1514, tls://[::]:6514`.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(test, schemars(with = "String"))]
        pub syslog: Option<String>,
    }

    pub struct ReloadStatus {
        /// The time at which the active configuration was loaded.
        pub loaded_ms: u64,
        /// The latest reload, if it failed.
        pub refused: Option<FailedReload>,
        /// The keys whose new value takes effect only after a restart.
        pub needs_restart: Vec<String>,
    }
);

serializable!(
    /// The watches of the Kubernetes API. `state` is `off` if Kubernetes is not configured or was not found.
    #[derive(Default, PartialEq, Eq)]
    pub struct KubernetesSnapshot {
        #[serde(flatten)]
        pub reach: ApiState,
        /// The URL of the API server. It is empty if there is none.
        pub server: String,
        /// The watches, by the plural name of their kind.
        pub kinds: BTreeMap<&'static str, WatchedKind>,
        /// The number of ServiceMonitors and PodMonitors in use.
        pub monitors: usize,
        pub rejected: Vec<RejectedMonitor>,
        /// How long records have been waiting for pods on which a rule depends. It is omitted if none wait.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub waiting_for_pods_ms: Option<u64>,
        /// Whether records are stored without their pods, because the API server has not reported them. It is omitted
        /// if false.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub is_without_pods: bool,
        /// The number of failed lists and watches since startup.
        #[serde(skip)]
        pub failures: u64,
        /// Why the API is not used, although the configuration needs it.
        #[serde(skip)]
        pub unusable: Option<String>,
    }

    /// The state of the connection to the API server.
    #[derive(Default, PartialEq, Eq)]
    #[serde(rename_all = "snake_case", tag = "state", content = "why")]
    pub enum ApiState {
        #[default]
        Off,
        Connecting,
        Reachable,
        Unreachable(String),
    }

    #[derive(Default, PartialEq, Eq)]
    pub struct WatchedKind {
        /// The kind, such as `Pod`.
        pub kind: &'static str,
        /// The number of objects that are currently known.
        pub objects: usize,
        /// Whether the initial list has been received.
        pub listed: bool,
        /// The current error, if any.
        pub trouble: Option<String>,
        /// The same, unless the kind is not installed or the operator has excluded its namespace.
        #[serde(skip)]
        pub failure: Option<String>,
        /// The numbers of added, updated and deleted objects since startup.
        #[serde(skip)]
        pub events: [u64; 3],
    }

    /// A monitor that is not scraped, or is only partly scraped.
    #[derive(PartialEq, Eq)]
    pub struct RejectedMonitor {
        /// An ID such as `serviceMonitor/NAMESPACE/NAME/INDEX`.
        pub id: String,
        pub why: String,
    }
);
