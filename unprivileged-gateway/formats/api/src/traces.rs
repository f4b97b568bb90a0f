//! Traces of the local view, and spans of the local view and the WAL.

use crate::{CoveredRange, Instance};
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use std::sync::Arc;

serializable!(
    pub struct TracesResponse {
        pub covers: CoveredRange,
        /// The number of traces in the view, before filtering. With `own=0` it omits the gateway's own.
        pub total: u64,
        pub matched: u64,
        /// The services of all traces in the view.
        pub services: Vec<Arc<str>>,
        pub traces: Vec<TraceSummary>,
        /// With `overview=1`, a few matching traces of every period, including the slowest and a failed one. It is
        /// empty if `traces` has all that match.
        pub overview: Vec<TraceSummary>,
    }

    #[derive(Default, PartialEq)]
    pub struct TraceSummary {
        pub trace_id: String,
        /// The service of the root span, or of the earliest span until the root arrives.
        pub service: Arc<str>,
        /// The name of the same span.
        pub name: String,
        pub start_ms: f64,
        pub duration_ms: f64,
        /// The duration of the longest span of the service that the request names, or null if it names none.
        pub service_ms: Option<f64>,
        pub spans: usize,
        /// The number of failed spans.
        pub errors: usize,
        pub services: Vec<Arc<str>>,
    }

    pub struct TraceResponse {
        pub trace_id: String,
        /// The spans, sorted by start time.
        pub spans: Vec<Span>,
        /// The number of log lines in the view that have this trace ID.
        pub logs: u64,
    }

    pub struct SpanEvent {
        pub ts_ns: String,
        pub name: String,
        pub attributes: Map<String, Value>,
    }

    pub struct TracesEvent {
        /// The number of traces that have arrived since the previous `traces` event.
        pub new: u64,
    }
);

deserializable!(
    pub struct Span {
        pub trace_id: String,
        /// The pod or process by which the span's CPU profile is found.
        #[serde(skip_deserializing)]
        pub instance: Option<Instance>,
        /// Whether the probe has seen processes of the span's service, even if the span's own is unknown.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub has_profiles: bool,
        pub span_id: Box<str>,
        /// The ID of the parent span. It is empty for a root span.
        pub parent_id: Box<str>,
        pub service: Arc<str>,
        pub name: Box<str>,
        /// One of `internal`, `server`, `client`, `producer`, `consumer` and `unspecified`.
        pub kind: String,
        pub start_ns: String,
        pub end_ns: String,
        #[cfg_attr(test, schemars(extend("enum" = ["unset", "ok", "error"])))]
        pub status: String,
        pub status_message: Box<str>,
        /// The name of the instrumentation scope.
        pub scope: Arc<str>,
        #[cfg_attr(test, schemars(with = "Map<String, Value>"))]
        pub attributes: Box<RawValue>,
        #[cfg_attr(test, schemars(with = "Map<String, Value>"))]
        pub resource: Option<Arc<RawValue>>,
        #[cfg_attr(test, schemars(with = "Vec<SpanEvent>"))]
        pub events: Box<RawValue>,
    }
);
