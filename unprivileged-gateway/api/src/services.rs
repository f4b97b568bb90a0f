//! The health of each service, the calls between services, and the volume that each one sends.

use crate::NodeAnswer;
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
        pub causes: Vec<Cause>,
        /// Whether services were omitted because there are too many or a name is too long.
        pub is_cut: bool,
        /// The nodes that were asked. It is omitted if no other node was.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub nodes: Vec<NodeAnswer>,
    }

    /// A service's rates over the current and the previous minute. A request is a root, server or consumer span.
    pub struct ServiceSummary {
        pub name: String,
        pub change: ServiceChange,
        pub requests_per_s: f64,
        pub errors_per_s: f64,
        pub p95_ms: Option<f64>,
        pub lines_per_s: f64,
        pub error_lines_per_s: f64,
        /// The time of the first error since the last whole minute without one. With `more_errors`, it is that of the
        /// first error since the last usual minute.
        pub errors_since_ms: Option<u64>,
        /// The start of the minute since which the p95 has been much higher than usual.
        pub slower_since_ms: Option<u64>,
        /// The p95 of the last minutes in which the service was not slower.
        pub usual_p95_ms: Option<f64>,
        /// The route that has slowed down the most, or null if none has. It may be too rare to change `p95_ms`.
        pub slower_route: Option<Route>,
        /// The time of the last span or OTLP log record, if the service has sent no records or metrics for a minute.
        pub silent_since_ms: Option<u64>,
        /// The CPU cores in use, or null if no instance is profiled.
        pub cores: Option<f64>,
        #[serde(skip_deserializing)]
        pub instances: BTreeSet<Instance>,
        /// The failed requests and error lines of each of the last 15 minutes.
        pub error_trend: Vec<u64>,
        /// The p95 of each of the last 15 minutes, or null for a minute without requests.
        pub p95_trend: Vec<Option<f64>>,
    }

    /// The requests of a service or route, or the calls from one node to another, in the current and the previous
    /// minute. They are counted before sampling.
    pub struct Figures {
        /// One of `more_errors`, `slower` and `none`.
        pub change: ServiceChange,
        pub requests_per_s: f64,
        pub errors_per_s: f64,
        pub p95_ms: Option<f64>,
        /// The p95 of the last minutes that were not slower.
        pub usual_p95_ms: Option<f64>,
        /// The time since which more have failed than usual.
        pub errors_since_ms: Option<u64>,
        /// The start of the minute since which the p95 has been much higher than usual.
        pub slower_since_ms: Option<u64>,
    }

    /// One value for each of the last 15 minutes, oldest first. An unknown value is null.
    pub struct Curves {
        pub requests_per_s: Vec<Option<f64>>,
        pub errors_per_s: Vec<Option<f64>>,
        pub p95_ms: Vec<Option<f64>>,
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

    /// A place where errors or a delay begin.
    pub struct Cause {
        pub symptom: Symptom,
        pub origin: NodeName,
        /// The service whose spans show the details. It is the origin, or its caller if only the calls to the origin
        /// have changed.
        pub service: String,
        /// The services that fail or are slower as a result, the most distant caller first.
        pub affected: Vec<String>,
        pub since_ms: Option<u64>,
        /// A sentence such as `front and orders fail because billing does`.
        pub text: String,
    }

    pub struct ServiceMapResponse {
        pub nodes: Vec<MapNode>,
        pub calls: Vec<Call>,
        pub causes: Vec<Cause>,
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
        /// The requests of the chosen route. Without one, it has all requests and an empty name.
        pub requests: Route,
        /// The start of the first minute of every curve.
        pub curves_from_ms: u64,
        /// The routes that have changed, and then the busiest.
        pub routes: Vec<Route>,
        /// The calls to and from the service.
        pub calls: Vec<Call>,
        /// The causes that involve the service.
        pub causes: Vec<Cause>,
        /// The receive time of the oldest span that was examined, or null if the service has none.
        pub spans_since_ms: Option<u64>,
        /// The most frequent types, up to 50.
        pub exceptions: Vec<ExceptionGroup>,
        /// The slowest statements, up to 20.
        pub statements: Vec<Statement>,
        pub failed: Comparison,
        /// The slow requests take longer than `slow_above_ms`.
        pub slow: Comparison,
        /// This is twice the usual p95 during a slowdown, and otherwise the p95 of the examined requests.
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
        /// The traces or the log records of each of the last 15 minutes, whichever are more.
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
        /// The p95 of the last two minutes in which the statement ran.
        pub p95_ms: f64,
        /// The p95 of each of the last 15 minutes.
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
        /// The cost of 30 days at the current rate, or null without `usage.price_per_gb`.
        pub cost_per_month: Option<f64>,
        /// With `grouped=1`, the senders that this row stands for.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub parts: Vec<SenderUsage>,
    }
);
