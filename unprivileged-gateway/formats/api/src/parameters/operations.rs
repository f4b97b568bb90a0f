//! The parameters of the routes that show and change the state of gateways.

choices!(
    /// The nodes that a request covers, in addition to the one that receives it.
    pub enum Scope {
        /// The members, the collectors, and the edges of all of them.
        Cluster = "cluster",
        /// The edges that send to this node, and the nodes behind them.
        Edges = "edges",
        Node = "node",
    }

    pub enum TargetState {
        Active = "active",
        Dropped = "dropped",
        Any = "any",
    }

    pub enum TargetHealth {
        Up = "up",
        Down = "down",
        Unknown = "unknown",
    }
);

parameters!(
    pub struct StatusParameters {
        /// `cluster` adds `nodes`.
        pub scope: Option<Scope>,
    }

    pub struct ProblemsParameters {
        /// `node` omits the other members, the collector pods and the edges.
        pub scope: Option<Scope>,
    }

    pub struct WhyParameters {
        /// Considers only this namespace.
        pub namespace: String,
        /// The name of a pod. Exactly one of `pod`, `service`, `file`, `target` and `trace_id` is required.
        pub pod: String,
        /// The name of a service.
        pub service: String,
        /// The absolute path of a log file.
        pub file: String,
        /// The address, the URL or the pod of a scrape target.
        pub target: String,
        /// The ID of a trace.
        pub trace_id: String,
        /// The start of the time range, in Unix milliseconds. The default is 15 minutes ago, and none for a trace.
        pub from_ms: Option<u64>,
    }

    pub struct HistoryParameters {
        /// The length of the history. The default and maximum is 900.
        pub window_s: Option<u64>,
    }

    pub struct LogLevelParameters {
        /// A filter in the syntax of `gateway log-level`.
        #[parameter(is_required = true)]
        pub level: String,
    }

    pub struct UsageParameters {
        /// Returns one row for all programs that the probe profiles.
        pub grouped: bool,
        /// `service` (the default), `namespace` or `app`.
        pub by: String,
        /// `node` (the default), `edges` for this node and its edges, or `cluster`.
        pub scope: Option<Scope>,
    }

    pub struct SurveyRange {
        /// The start of the range of receive times. The default is an hour before its end.
        pub from_ms: Option<u64>,
        /// The end of that range. The default is now.
        pub to_ms: Option<u64>,
        /// `cluster` (the default), `edges` for this node and its edges, or `node`.
        pub scope: Option<Scope>,
    }

    pub struct CausesParameters {
        pub range: SurveyRange,
        /// The end of the range to compare with. The default is `from_ms`.
        pub earlier_to_ms: Option<u64>,
    }

    pub struct RuleParameters {
        /// `hold`, `sample`, `count`, `merge`, `drop` or `sum`, or `delete` for an attribute.
        #[parameter(is_required = true)]
        pub action: String,
        /// The destination as `KIND/NAME`.
        #[parameter(is_required = true)]
        pub destination: String,
        /// `logs`, `traces` or `metrics`.
        #[parameter(is_required = true)]
        pub signal: String,
        /// The name of the cause.
        #[parameter(is_required = true)]
        pub name: String,
        /// The namespace of the cause.
        pub namespace: String,
        /// Its service.
        pub service: String,
        /// Its level.
        pub level: String,
        /// Its `except`, separated by line feeds.
        pub except: String,
        /// For `sample`, the percentage that is sent. The default is 10.
        pub percent: Option<f64>,
        /// For `sum`, the labels to remove, separated by commas.
        pub labels: Vec<String>,
        pub range: SurveyRange,
    }

    pub struct SurveyParameters {
        /// The version of the response's format.
        pub version: String,
        /// The time range and what it is compared with, as JSON.
        pub survey: String,
        pub range: SurveyRange,
    }

    pub struct TargetsParameters {
        /// `node` (the default), `edges` for this node and its edges, or `cluster`.
        pub scope: Option<Scope>,
        /// The default is `any`.
        pub state: Option<TargetState>,
        /// The ID of a job.
        #[parameter(name = "scrapePool")]
        pub pool: String,
        /// The result of the last scrape.
        pub health: Option<TargetHealth>,
        /// Words that must all occur in the labels, the URL or the error.
        pub search: String,
        /// The maximum number of results.
        pub limit: Option<usize>,
        /// The number of active targets to skip.
        pub offset: Option<usize>,
        /// The node at which the rows begin, and to which `offset` applies.
        #[parameter(is_internal = true)]
        pub first: String,
        /// The node at which the rows end.
        #[parameter(is_internal = true)]
        pub last: String,
        /// The number of rows of that node.
        #[parameter(is_internal = true)]
        pub last_limit: Option<usize>,
    }

    pub struct TargetParameters {
        /// The target's job.
        #[parameter(name = "scrapePool", is_required = true)]
        pub pool: String,
        /// The target's `key`.
        #[parameter(is_required = true)]
        pub key: String,
    }

    pub struct OwnerParameters {
        /// A label set such as `{job="node"}`.
        #[parameter(is_required = true)]
        pub labels: String,
    }

    pub struct FleetParameters {
        /// The maximum number of results.
        pub limit: Option<usize>,
    }

    pub struct EdgeParameters {
        /// The verified name of the edge.
        pub name: String,
        /// Accepts a name that no edge has used yet.
        pub force: bool,
    }

    pub struct DecisionParameters {
        /// A trace ID of 32 hexadecimal digits.
        pub trace_id: String,
        /// The end of the trace. Without it, only a kept trace is known.
        pub ended_ms: Option<u64>,
    }

    pub struct PreviewParameters {
        /// The section `tail_sampling` as JSON.
        pub settings: String,
        /// The time from which spans count. The default is an hour ago.
        pub from_ms: Option<u64>,
        /// Set by nodes, which ask each other for the summaries of their traces.
        pub part: bool,
        /// `cluster` (the default), `edges` for this node and its edges, or `node`.
        pub scope: Option<Scope>,
    }

    pub struct ReleaseSelection {
        /// A trace ID of 32 hexadecimal digits.
        pub trace_id: String,
        /// A Kubernetes namespace.
        pub namespace: String,
        /// The name of a pod.
        pub pod: String,
        /// The name of a service.
        pub service: String,
        /// A search, such as `timeout OR refused`, `status>=500` or `"a phrase" -health`.
        pub q: String,
        /// The name of a rule of `hold_back`, which need not exist any more.
        pub rule: String,
        /// The start of the time range.
        pub from_ms: Option<u64>,
        /// The end of the time range.
        pub to_ms: Option<u64>,
        pub options: ReleaseOptions,
    }

    pub struct ReleaseOptions {
        /// Restricts the release to one destination, as `KIND/NAME`.
        pub destination: String,
        /// With `true`, the records are only counted.
        pub dry_run: bool,
    }

    pub struct ReleaseParameters {
        pub wanted: ReleaseSelection,
        /// `cluster` (the default), `edges` for this node and its edges, or `node`.
        pub scope: Option<Scope>,
        /// Set by nodes, in place of the other parameters.
        pub selection: String,
        /// Set by nodes, which repeat a request with it until the release has ended.
        pub job: Option<u64>,
    }

    pub struct ArchiveReleaseParameters {
        /// The name of the archive.
        pub archive: String,
        pub wanted: ReleaseSelection,
        /// A random number. Repeat the request with it until `is_running` is false.
        pub job: Option<u64>,
    }

    pub struct AlertParameters {
        /// The time before and after the start of an alert. The default is `5m`.
        pub window: String,
        pub options: ReleaseOptions,
        /// `cluster` (the default), `edges` for this node and its edges, or `node`.
        pub scope: Option<Scope>,
    }

    pub struct ExportParameters {
        /// The first sequence number.
        pub from: Option<u64>,
    }

    pub struct QuarantineParameters {
        /// The maximum number of results.
        pub limit: Option<usize>,
        /// Selects items with a lower ID.
        pub before: Option<u64>,
        /// `cluster` includes the other members, the collector pods and the edges. The default is `node`.
        pub scope: Option<Scope>,
    }

    pub struct QuarantineSelection {
        /// Selects the items of one destination, as `KIND/NAME`.
        pub destination: String,
        /// Selects one item.
        pub id: Option<u64>,
        /// `cluster` includes the other members, the collector pods and the edges. The default is `node`.
        pub scope: Option<Scope>,
    }

    pub struct PurgeParameters {
        pub items: QuarantineSelection,
        /// Without `true`, the items are only counted.
        pub confirm: bool,
    }

    pub struct ReplayParameters {
        /// Selects one signal.
        pub signal: String,
        /// The earliest receive time, in Unix milliseconds.
        pub from: Option<u64>,
        /// The end of the range of receive times, in Unix milliseconds.
        pub to: Option<u64>,
    }

    pub struct SignalPurgeParameters {
        /// The signal whose records are deleted.
        pub signal: String,
        /// `node` (the default), `edges` for this node and its edges, or `cluster`.
        pub scope: Option<Scope>,
        /// Without `true`, the records are only counted.
        pub confirm: bool,
    }

    pub struct ForgetParameters {
        /// `node` (the default), `edges` for this node and its edges, or `cluster`.
        pub scope: Option<Scope>,
        /// Whether it is no error that a node does not have the destination.
        pub if_known: bool,
    }
);
