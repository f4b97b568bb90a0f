//! The health of each service, the calls between services, and the volume that each one sends.

use crate::{NodeAnswer, Searched};
use std::collections::BTreeSet;

serializable!(
    /// A pod or process, which links records to CPU profiles.
    #[derive(PartialEq, Eq, PartialOrd, Ord)]
    #[serde(untagged)]
    pub enum Instance {
        Pod {
            namespace: String,
            pod: String,
        },
        /// A process on this machine that is not in a container.
        Process {
            pid: u32,
        },
    }

    /// How a service differs from its usual state. Services are listed in the order of these values.
    #[derive(Copy, Default, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum ServiceChange {
        MoreErrors,
        Slower,
        Silent,
        LessTraffic,
        New,
        #[default]
        #[serde(other)]
        None,
    }

    /// What a node of the map is. `external` is a callee that sends no spans.
    #[derive(Copy, Default, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum NodeKind {
        #[default]
        Service,
        Database,
        Queue,
        #[serde(other)]
        External,
    }

    /// What a line of an incident measures. Times are means in milliseconds, and failures are shares from 0 to 1.
    #[derive(Copy, Default, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum LineKind {
        Failure,
        FailedCalls,
        CallTime,
        TimeBetween,
        CallCount,
        Concurrency,
        Wait,
        Rate,
        Deploy,
        #[default]
        #[serde(other)]
        OwnTime,
    }

    #[derive(Copy, Default, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum Symptom {
        #[default]
        Errors,
        #[serde(other)]
        Delay,
    }
);

deserializable!(
    pub struct ServicesResponse {
        pub services: Vec<ServiceSummary>,
        /// The time range of the figures, and the length of a period of the curves.
        pub period: FiguresPeriod,
        pub causes: Vec<Cause>,
        /// The incidents in which no difference was found. Their `origin` only has the symptom, and is not to blame.
        pub unexplained: Vec<Cause>,
        /// Whether services were omitted because there are too many or a name is too long.
        pub is_cut: bool,
        /// The nodes that were asked. It is omitted if no other node was.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub nodes: Vec<NodeAnswer>,
    }

    /// By default, figures cover the current and the previous minute, and curves the last 15 minutes.
    pub struct FiguresPeriod {
        pub from_ms: u64,
        pub to_ms: u64,
        /// The length of each of the 15 periods of a curve or trend. The last one contains `to_ms`.
        pub step_ms: u64,
        /// What the stored records cover. It is omitted for the live figures.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub searched: Option<Searched>,
    }

    /// Instances of a service that have begun to send within one minute.
    #[derive(PartialEq)]
    pub struct Start {
        pub at_ms: u64,
        /// Their `service.version`, or an empty string.
        pub version: String,
        /// Whether no earlier instance had this version.
        pub is_deploy: bool,
        pub instances: u64,
    }

    /// A service's figures. A span counts at its end, and a line at its own time. A request is a root, server or
    /// consumer span.
    pub struct ServiceSummary {
        pub name: String,
        pub change: ServiceChange,
        pub requests: u64,
        pub errors: u64,
        pub requests_per_s: f64,
        pub errors_per_s: f64,
        pub p50_ms: Option<f64>,
        pub p95_ms: Option<f64>,
        pub p99_ms: Option<f64>,
        /// During a slowdown, the duration above which a request is slow, and the share of such requests.
        pub slow_above_ms: Option<f64>,
        pub slow_share: Option<f64>,
        /// The start of the period since which the rate has been below a quarter of `usual_requests_per_s`.
        pub less_traffic_since_ms: Option<u64>,
        pub usual_requests_per_s: Option<f64>,
        /// The age of the records that arrive now, if they are too old for the curves.
        pub late_by_ms: Option<u64>,
        /// The time for which its messages wait in a queue, if it is behind.
        pub behind_by_ms: Option<f64>,
        /// The deploys and restarts in the time of the curves, and an earlier deploy at the start of an incident.
        pub starts: Vec<Start>,
        pub lines_per_s: f64,
        pub error_lines_per_s: f64,
        /// The time of the first error since the last whole minute without one. With `more_errors`, it is that of the
        /// first error since the last usual minute.
        pub errors_since_ms: Option<u64>,
        /// The start of the minute since which the p95 or the share of slow requests has been unusual.
        pub slower_since_ms: Option<u64>,
        /// The ends of the unusual errors and of the slowdown. Each is null while it goes on.
        pub errors_until_ms: Option<u64>,
        pub slower_until_ms: Option<u64>,
        /// The p95 of the last minutes in which the service was not slower.
        pub usual_p95_ms: Option<f64>,
        /// The route that has slowed down the most, or null if none has. It may be too rare to change `p95_ms`.
        pub slower_route: Option<Route>,
        /// The time of the last span or OTLP log record, if the service has sent no records or metrics for a minute.
        pub silent_since_ms: Option<u64>,
        /// The CPU cores in use, or null if no instance is profiled.
        pub cores: Option<f64>,
        /// The number of instances that have sent requests, and the number of those that `cores` covers.
        pub replicas: u64,
        pub profiled_replicas: u64,
        #[serde(skip_deserializing)]
        pub instances: BTreeSet<Instance>,
        /// The failed requests and error lines of each of 15 periods.
        pub error_trend: Vec<u64>,
        /// The p95 of each of 15 periods, or null for a minute without requests.
        pub p95_trend: Vec<Option<f64>>,
    }

    /// The requests of a service or route, or the calls from one node to another. The live figures are counted before
    /// sampling.
    pub struct Figures {
        /// One of `more_errors`, `slower` and `none`.
        pub change: ServiceChange,
        pub requests: u64,
        pub errors: u64,
        pub requests_per_s: f64,
        pub errors_per_s: f64,
        /// The calls that only the client has marked as failed, as it does after a status of 4xx. They are no errors.
        pub client_errors_per_s: f64,
        pub p50_ms: Option<f64>,
        pub p95_ms: Option<f64>,
        pub p99_ms: Option<f64>,
        /// During a slowdown, the duration above which a request is slow, and the share of such requests.
        pub slow_above_ms: Option<f64>,
        pub slow_share: Option<f64>,
        /// The p95 of the last minutes that were not slower.
        pub usual_p95_ms: Option<f64>,
        /// The time since which more have failed than usual.
        pub errors_since_ms: Option<u64>,
        /// The start of the minute since which the p95 or the share of slow requests has been unusual.
        pub slower_since_ms: Option<u64>,
        /// The ends of the unusual errors and of the slowdown. Each is null while it goes on.
        pub errors_until_ms: Option<u64>,
        pub slower_until_ms: Option<u64>,
    }

    /// One value for each of 15 periods, oldest first. An unknown value is null.
    pub struct Curves {
        pub requests: Vec<u64>,
        pub requests_per_s: Vec<Option<f64>>,
        pub errors_per_s: Vec<Option<f64>>,
        pub p50_ms: Vec<Option<f64>>,
        pub p95_ms: Vec<Option<f64>>,
        pub p99_ms: Vec<Option<f64>>,
    }

    /// The requests of a service whose spans have one name.
    pub struct Route {
        /// The name of the spans. It is `(other)` for those beyond the maximum number of routes.
        pub name: String,
        /// The `q` that finds the traces.
        pub search: String,
        pub figures: Figures,
        pub curves: Curves,
    }

    #[derive(PartialEq, Eq, PartialOrd, Ord)]
    pub struct NodeName {
        pub kind: NodeKind,
        pub name: String,
    }

    #[derive(PartialEq, Eq, PartialOrd, Ord)]
    pub struct RouteName {
        pub service: String,
        pub route: String,
    }

    /// One measured difference between an incident and normal times.
    pub struct IncidentLine {
        pub kind: LineKind,
        pub service: String,
        /// This is empty if the line covers all routes, and then its figures are those of all calls.
        pub route: String,
        pub callee: Option<NodeName>,
        /// The figure in the bad traces, or the time of a deploy in Unix milliseconds.
        pub value: f64,
        /// The same figure in the normal traces, or null if they have none.
        pub normal: Option<f64>,
        /// The version of a deploy.
        pub version: Option<String>,
        /// The share of the failures or of the extra time that it accounts for. A deploy or a rate has the share of the
        /// line that it follows, or 0 if no line concerns its service.
        pub share: f64,
        /// The number of the examined traces that show it.
        pub traces: u64,
        /// A span that shows it, and its counterpart in a normal trace.
        pub example: Option<SpanReference>,
        pub normal_example: Option<SpanReference>,
        pub text: String,
    }

    /// An incident. Its `origin`, `service`, `wait_ms`, `traces` and `example` are those of its first line.
    pub struct Cause {
        pub symptom: Symptom,
        pub origin: NodeName,
        /// The service whose spans show the details. It is the origin, or its caller if only the calls to the origin
        /// have changed.
        pub service: String,
        /// The other services that fail or are slower, the most distant caller first.
        pub affected: Vec<String>,
        /// The routes through which the traces lead to it.
        pub routes: Vec<RouteName>,
        pub since_ms: Option<u64>,
        /// The end, or null if it goes on.
        pub until_ms: Option<u64>,
        /// The failed or slow requests of one service, or the calls of a marked call.
        pub requests: u64,
        /// The `q` that finds the failed or slow requests of one route that has it.
        pub search: String,
        /// The time for which messages wait, if the origin is a queue whose consumer is behind.
        pub wait_ms: Option<f64>,
        /// The version of `origin` or `service` that was deployed just before, or null.
        pub version: Option<String>,
        /// The number of traces that show it, out of those that were examined, and the deepest span of one.
        pub traces: u64,
        pub examined: u64,
        pub example: SpanReference,
        /// A normal request of the same route, or null if none is stored.
        pub normal_example: Option<SpanReference>,
        /// What differs from normal, the largest share first.
        pub lines: Vec<IncidentLine>,
        /// The texts of `lines`.
        pub differences: Vec<String>,
        /// What the users notice, such as `front and orders fail`.
        pub text: String,
        /// Whether no requests at the system's entry have suffered from it. Only the page of a service lists such a
        /// change.
        pub is_internal: bool,
    }

    /// How the spans of a selection differ from the normal ones of the same names.
    pub struct SelectionResponse {
        /// The number of the selected spans, and of those that have the names which were compared.
        pub selected: u64,
        pub compared: u64,
        /// This is empty if the spans have not failed, and are no slower than the others.
        pub differences: Vec<Cause>,
        pub searched: Searched,
    }

    pub struct ServiceMapResponse {
        pub nodes: Vec<MapNode>,
        /// The time range of the figures, and the length of a period of the curves.
        pub period: FiguresPeriod,
        pub calls: Vec<Call>,
        pub causes: Vec<Cause>,
        /// The incidents in which no difference was found.
        pub unexplained: Vec<Cause>,
        /// Whether services or calls were omitted because there are too many or a name is too long.
        pub is_cut: bool,
        /// The nodes that were asked. It is omitted if no other node was.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub asked_nodes: Vec<NodeAnswer>,
    }

    /// A service with the figures of its requests, or another node with those of all calls to it.
    pub struct MapNode {
        pub node: NodeName,
        pub change: ServiceChange,
        pub requests_per_s: f64,
        pub errors_per_s: f64,
        pub p95_ms: Option<f64>,
    }

    /// The calls from one node to another. The caller measures them, except that a consumer measures its messages.
    pub struct Call {
        pub from: NodeName,
        pub to: NodeName,
        /// The `service` and the `q` that find the traces.
        pub service: String,
        pub search: String,
        pub figures: Figures,
    }

    /// One service, or one of its routes. The exceptions, statements and comparisons come from the stored records of
    /// the local view, so sampling lowers their counts.
    pub struct ServiceResponse {
        pub summary: ServiceSummary,
        /// The time range of the figures, and the length of a period of the curves.
        pub period: FiguresPeriod,
        /// The requests of the chosen route. Without one, it has all requests and an empty name.
        pub requests: Route,
        /// The start of the first period of every curve.
        pub curves_from_ms: u64,
        /// The routes that have changed, and then the busiest.
        pub routes: Vec<Route>,
        /// The calls to and from the service.
        pub calls: Vec<Call>,
        /// The causes that involve the service.
        pub causes: Vec<Cause>,
        /// Its incidents in which no difference was found.
        pub unexplained: Vec<Cause>,
        /// The end of the oldest span that was examined, or null if the service has none.
        pub spans_since_ms: Option<u64>,
        /// The most frequent types, up to 50.
        pub exceptions: Vec<ExceptionGroup>,
        /// The statements that have added the most time, and then those that take the most, up to 20.
        pub statements: Vec<Statement>,
        pub failed: Comparison,
        /// The slow requests take longer than `slow_above_ms`.
        pub slow: Comparison,
        /// This is that of the figures during a slowdown, and otherwise the p95 of the examined requests.
        pub slow_above_ms: Option<f64>,
        /// The nodes that were asked. It is omitted if no other node was.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub nodes: Vec<NodeAnswer>,
    }

    pub struct ExceptionGroup {
        /// The type of the exceptions.
        pub name: String,
        /// The first line of the latest message.
        pub message: String,
        pub last_ms: u64,
        /// The number of traces that have it, and the `q` that finds them.
        pub traces: u64,
        pub traces_search: String,
        /// The number of log records that have it, and the `q` that finds them.
        pub lines: u64,
        pub lines_search: String,
        /// The traces or the log records of each of 15 periods, whichever are more.
        pub trend: Vec<u64>,
        /// The latest span that has it.
        pub example: Option<SpanReference>,
    }

    pub struct SpanReference {
        pub trace_id: String,
        pub span_id: String,
    }

    /// The database statements that differ only in their values.
    pub struct Statement {
        /// The statement with `?` in place of each value.
        pub text: String,
        /// The `q` that finds the traces.
        pub search: String,
        pub calls: u64,
        pub errors: u64,
        pub total_ms: f64,
        /// The calls and their time for each request of the last two periods.
        pub calls_per_request: Option<f64>,
        pub ms_per_request: Option<f64>,
        /// How much that time has grown since the first periods, or null if it has hardly grown.
        pub added_ms: Option<f64>,
        /// The p95 of the last two minutes in which the statement ran.
        pub p95_ms: f64,
        /// The p95 of each of 15 periods.
        pub p95_trend: Vec<Option<f64>>,
        pub max_ms: f64,
        pub slowest: SpanReference,
    }

    /// Compares the failed or the slow requests with the others.
    pub struct Comparison {
        pub requests: u64,
        pub others: u64,
        /// The largest differences that are unlikely to be chance, up to 8.
        pub differences: Vec<Difference>,
    }

    /// A value of a span's or resource's attribute that is more frequent in the failed or slow requests.
    pub struct Difference {
        /// The name of the attribute. The route is `span.request`.
        pub key: String,
        pub value: String,
        /// The `q` that finds the traces with this value.
        pub search: String,
        /// The numbers of the compared requests and of the others that have this value.
        pub requests: u64,
        pub others: u64,
    }

    pub struct UsageResponse {
        /// The time at which counting began.
        pub since_ms: u64,
        /// The senders, highest rate first.
        pub rows: Vec<SenderUsage>,
        /// The nodes that were asked. It is omitted if no other node was.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub nodes: Vec<NodeAnswer>,
    }

    pub struct SenderUsage {
        pub name: String,
        #[cfg_attr(test, schemars(with = "crate::openapi::SignalName"))]
        pub signal: String,
        /// The time of the sender's first record.
        pub first_ms: u64,
        /// The size after `process` and before compression.
        pub bytes: u64,
        pub records: u64,
        /// The rate over the current and the previous minute.
        pub bytes_per_s: f64,
        pub records_per_s: f64,
        /// The received bytes of 30 days at `usage.price_per_gb`, or null without that. What a destination costs is in
        /// `/api/v1/usage/causes`.
        pub cost_per_month: Option<f64>,
        /// With `grouped=1`, the senders that this row stands for.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub parts: Vec<SenderUsage>,
    }
);
