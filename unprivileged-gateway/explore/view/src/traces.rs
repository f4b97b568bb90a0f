//! The filter of traces and spans.

use crate::instance::PodFilter;
use crate::search::Search;
use crate::span::SpanHead;
use expression::Record;

/// The maximum number of traces in a response.
pub const TRACES_MAX: usize = 1000;
/// The maximum number of spans that the local view returns of one trace.
pub const SPANS_MAX: usize = 10_000;
/// The maximum number of services listed per trace.
pub(super) const SERVICES_MAX: usize = 64;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TraceOrder {
    #[default]
    Newest,
    Slowest,
}

/// The spans that a search of the WAL returns or counts, among those that pass its filters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SpanChoice {
    /// All if the search has a wanted term or selects failures. Otherwise the roots, or the requests of its service.
    #[default]
    Listed,
    Requests,
    All,
}

/// Selects traces. The default selects all.
#[derive(Clone, Debug, Default)]
pub struct TraceQuery {
    /// A service that the trace must include. The duration of its span then counts for `min_ms` and for the order.
    pub service: String,
    /// A search that at least one span must match, and whose excluded terms no span may have; see
    /// [`expression::query`].
    pub q: String,
    pub place: PodFilter,
    pub spans: SpanChoice,
    /// Whether to select only traces with a failed span.
    pub failed: bool,
    pub min_ms: f64,
    /// The time range that a trace must overlap.
    pub from_ms: Option<u64>,
    pub to_ms: Option<u64>,
    /// Whether to omit the gateway's own traces.
    pub without_own: bool,
    pub order: TraceOrder,
    /// The number of traces to return, capped at [`TRACES_MAX`].
    pub limit: usize,
    /// Whether to add a sample of all matching traces, if they are more than `limit`.
    pub with_overview: bool,
}

impl TraceQuery {
    /// Whether a search of the WAL lists a span. It does not test the pod.
    pub(super) fn lists(&self, span: &dyn Record, head: &SpanHead<'_>, service: &str, search: &Search) -> bool {
        let is_chosen = match self.spans {
            SpanChoice::All => true,
            SpanChoice::Listed if self.failed || search.query.has_wanted_term() => true,
            SpanChoice::Listed if self.service.is_empty() => head.is_root() && head.is_request(),
            SpanChoice::Listed | SpanChoice::Requests => head.is_request(),
        };
        is_chosen
            && (!self.failed || head.has_failed())
            && (self.service.is_empty() || self.service == service)
            && self.overlaps(head.start, head.end)
            && (head.end - head.start) as f64 >= self.min_ms * 1e6
            && search.query.matches(span)
    }

    pub(super) fn overlaps(&self, start_ns: u64, end_ns: u64) -> bool {
        self.from_ms.is_none_or(|from| from <= end_ns / 1_000_000)
            && self.to_ms.is_none_or(|to| start_ns / 1_000_000 <= to)
    }
}
