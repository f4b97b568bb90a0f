//! Assembles traces from spans that arrive in any order.
//!
//! Each trace's summary (root, duration, errors) is updated on arrival. The oldest trace is evicted first; its later
//! spans begin a new one.

use crate::instance::PodFilter;
use crate::log_line::ALLOCATION_BYTES;
use crate::search::Search;
use crate::search::span::SpanRecord;
use crate::span::{HeldSpan, SpanResource, origin_bytes, shown_bytes};
use api::{CoveredRange, TraceResponse, TraceSummary, TracesResponse};
use expression::Record;
use model::hex;
use model::signal::Signal;
use model::sort::CompactSort;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

/// The maximum number of traces in a response.
pub const TRACES_MAX: usize = 1000;
/// The maximum number of spans per trace; further spans are counted as evicted.
pub const SPANS_MAX: usize = 10_000;
/// The maximum size of one trace in a response; further spans are counted as evicted.
const SHOWN_BYTES_MAX: usize = 32 << 20;
/// The maximum number of services listed per trace.
pub(super) const SERVICES_MAX: usize = 64;
/// The maximum number of services listed in a response.
const SERVICES_LISTED_MAX: usize = 1000;
/// The overview has at most about this many columns of time, each of a whole number of [`COLUMN_MS`].
const COLUMNS: u64 = 100;
const COLUMN_MS: u64 = 10_000;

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
    pub(super) fn lists(&self, span: &SpanRecord<'_>, search: &Search) -> bool {
        let head = &span.head;
        let is_chosen = match self.spans {
            SpanChoice::All => true,
            SpanChoice::Listed if self.failed || search.query.has_wanted_term() => true,
            SpanChoice::Listed if self.service.is_empty() => head.is_root(),
            SpanChoice::Listed | SpanChoice::Requests => head.is_request(),
        };
        is_chosen
            && (!self.failed || head.has_failed())
            && (self.service.is_empty() || *self.service == *span.origin.service)
            && self.overlaps(head.start, head.end)
            && (head.end - head.start) as f64 >= self.min_ms * 1e6
            && search.query.matches(span)
    }

    fn overlaps(&self, start_ns: u64, end_ns: u64) -> bool {
        self.from_ms.is_none_or(|from| from <= end_ns / 1_000_000)
            && self.to_ms.is_none_or(|to| start_ns / 1_000_000 <= to)
    }
}

struct Trace {
    /// The receive time of the first span, in Unix nanoseconds.
    received_at: u64,
    spans: Vec<HeldSpan>,
    bytes: usize,
    shown_bytes: usize,
    start: u64,
    end: u64,
    errors: usize,
    services: Vec<Arc<str>>,
    /// The index of the span that names the trace.
    root: usize,
}

#[derive(Default)]
pub(super) struct Traces {
    by_id: HashMap<[u8; 16], Trace>,
    by_arrival: BTreeMap<u64, [u8; 16]>,
    pub(super) bytes: usize,
    next: u64,
    newest_at: u64,
    pub(super) evicted: u64,
    pub(super) last_seq: Option<u64>,
}

impl Traces {
    /// Adds a batch of spans and returns the number of new traces.
    pub(super) fn push(&mut self, spans: Vec<HeldSpan>, received_at: u64) -> u64 {
        self.newest_at = self.newest_at.max(received_at);
        let before = self.next;
        // A resource's size is counted once per trace and batch.
        let mut counted: BTreeSet<([u8; 16], *const SpanResource)> = BTreeSet::new();
        for span in spans {
            let shared =
                if counted.insert((span.trace_id, Arc::as_ptr(&span.origin))) { origin_bytes(&span.origin) } else { 0 };
            self.add(span, shared, received_at);
        }
        self.next - before
    }

    fn add(&mut self, span: HeldSpan, shared: usize, received_at: u64) {
        let trace = self.by_id.entry(span.trace_id).or_insert_with(|| {
            let order = self.next;
            self.next += 1;
            self.by_arrival.insert(order, span.trace_id);
            let trace = Trace::new(received_at);
            self.bytes += trace.bytes;
            trace
        });
        if trace.spans.len() >= SPANS_MAX || trace.shown_bytes >= SHOWN_BYTES_MAX {
            self.evicted += 1;
            return;
        }
        self.bytes -= trace.bytes;
        trace.add(span, shared);
        self.bytes += trace.bytes;
    }

    /// Removes the trace whose first span came first; returns its number of spans.
    pub(super) fn pop(&mut self) -> u64 {
        let Some((_, id)) = self.by_arrival.pop_first() else { return 0 };
        let Some(trace) = self.by_id.remove(&id) else { return 0 };
        self.bytes -= trace.bytes;
        trace.spans.len() as u64
    }

    pub(super) fn oldest(&self) -> Option<u64> {
        let (_, id) = self.by_arrival.first_key_value()?;
        self.by_id.get(id).map(|trace| trace.received_at)
    }

    /// Returns the receive time and the spans of each trace.
    pub(super) fn newest_first(&self) -> impl Iterator<Item = (u64, &[HeldSpan])> {
        let traces = self.by_arrival.values().rev().filter_map(|id| self.by_id.get(id));
        traces.map(|trace| (trace.received_at, &trace.spans[..]))
    }

    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(super) fn seen(&self) -> u64 {
        self.next
    }

    pub(super) fn covers(&self) -> CoveredRange {
        let to_ms = if self.by_id.is_empty() { 0 } else { self.newest_at / 1_000_000 };
        CoveredRange { from_ms: self.oldest().unwrap_or(0) / 1_000_000, to_ms, evicted: self.evicted }
    }

    pub(super) fn list(&self, query: &TraceQuery) -> TracesResponse {
        let search = Search::new(&query.q, Signal::Traces);
        let mut services = BTreeSet::new();
        let mut rows = Vec::new();
        for id in self.by_arrival.values().rev() {
            let Some(trace) = self.by_id.get(id) else { continue };
            if services.len() < SERVICES_LISTED_MAX {
                services.extend(trace.services.iter().cloned());
            }
            if let Some(duration) = trace.duration_if_matching(query, &search) {
                rows.push(Row { id, trace, duration });
            }
        }
        let matched = rows.len() as u64;
        let limit = query.limit.min(TRACES_MAX);
        let summary = |row: &Row<'_>| row.summary(!query.service.is_empty());
        let has_overview = query.with_overview && rows.len() > limit;
        let overview = if has_overview { overview(&mut rows).into_iter().map(summary).collect() } else { Vec::new() };
        match query.order {
            TraceOrder::Newest => rows.compact_sort_by_key(|row| std::cmp::Reverse(row.trace.start)),
            TraceOrder::Slowest => rows.compact_sort_by_key(|row| std::cmp::Reverse(row.duration)),
        }
        TracesResponse {
            covers: self.covers(),
            total: self.by_id.len() as u64,
            matched,
            services: services.into_iter().collect(),
            traces: rows.iter().take(limit).map(summary).collect(),
            overview,
        }
    }

    /// Returns the spans of one trace by start time, with `logs` set to 0.
    pub(super) fn detail(&self, id: &[u8; 16], shown: impl Fn(&HeldSpan) -> api::Span) -> Option<TraceResponse> {
        let trace = self.by_id.get(id)?;
        let mut spans: Vec<&HeldSpan> = trace.spans.iter().collect();
        spans.compact_sort_by_key(|span| (span.start, std::cmp::Reverse(span.end)));
        let spans = spans.into_iter().map(shown).collect();
        Some(TraceResponse { trace_id: hex::encode(id), spans, logs: 0 })
    }
}

impl Trace {
    fn new(received_at: u64) -> Trace {
        let bytes = size_of::<Trace>() + 2 * size_of::<[u8; 16]>() + 4 * ALLOCATION_BYTES;
        let start = u64::MAX;
        let end = 0;
        Trace {
            received_at,
            spans: Vec::new(),
            bytes,
            shown_bytes: 0,
            start,
            end,
            errors: 0,
            services: Vec::new(),
            root: 0,
        }
    }

    fn add(&mut self, span: HeldSpan, shared: usize) {
        self.bytes += span.bytes() + shared;
        self.shown_bytes += shown_bytes(&span.encoded, &span.origin);
        self.start = self.start.min(span.start);
        self.end = self.end.max(span.end);
        self.errors += usize::from(span.has_failed);
        if self.services.len() < SERVICES_MAX && !self.services.contains(&span.origin.service) {
            self.services.push(span.origin.service.clone());
            self.bytes += size_of::<Arc<str>>();
        }
        // A span without a parent names the trace; until one comes, the earliest does.
        let rank = |span: &HeldSpan| (span.parent_id != [0; 8], span.start);
        if self.spans.get(self.root).is_none_or(|root| rank(&span) < rank(root)) {
            self.root = self.spans.len();
        }
        // The capacity grows exactly, so that the accounted size is the allocated size.
        if self.spans.len() == self.spans.capacity() {
            let more = (self.spans.len() / 4).max(1);
            self.spans.reserve_exact(more);
            self.bytes += more * size_of::<HeldSpan>();
        }
        self.spans.push(span);
    }

    fn root(&self) -> (String, Arc<str>) {
        self.spans.get(self.root).map(|span| (span.name(), span.origin.service.clone())).unwrap_or_default()
    }

    /// Returns the duration of the trace in nanoseconds, or that of the longest span of the query's service.
    fn duration_if_matching(&self, query: &TraceQuery, search: &Search) -> Option<u64> {
        let own = self.spans.iter().filter(|span| *span.origin.service == *query.service);
        let duration = if query.service.is_empty() {
            self.end.saturating_sub(self.start)
        } else {
            own.map(|span| span.end - span.start).max()?
        };
        let is_hidden = query.without_own && self.services.iter().all(|name| **name == *telemetry::OWN_SERVICE);
        let is_in_place = |span: &HeldSpan| query.place.has(span.origin.pod().each_ref().map(String::as_str));
        let is_match = !is_hidden
            && query.overlaps(self.start, self.end)
            && (!query.failed || self.errors > 0)
            && duration as f64 / 1e6 >= query.min_ms
            && (query.place.is_empty() || self.spans.iter().any(is_in_place))
            && (search.query.selects_all() || self.matches(search));
        is_match.then_some(duration)
    }

    fn matches(&self, search: &Search) -> bool {
        let records: Vec<_> =
            self.spans.iter().map(|span| SpanRecord { origin: &span.origin, head: span.head() }).collect();
        search.query.matches_among(&records.iter().map(|record| record as &dyn Record).collect::<Vec<_>>())
    }
}

/// A trace that matches a query, with the duration that counts for it.
struct Row<'a> {
    id: &'a [u8; 16],
    trace: &'a Trace,
    duration: u64,
}

impl Row<'_> {
    fn summary(&self, has_service: bool) -> TraceSummary {
        let Row { id, trace, duration } = *self;
        let (name, service) = trace.root();
        TraceSummary {
            trace_id: hex::encode(id),
            service,
            name,
            start_ms: trace.start as f64 / 1e6,
            duration_ms: trace.end.saturating_sub(trace.start) as f64 / 1e6,
            service_ms: has_service.then_some(duration as f64 / 1e6),
            spans: trace.spans.len(),
            errors: trace.errors,
            services: trace.services.clone(),
        }
    }
}

/// Returns the fastest, the median, the slowest and the slowest failed trace of each column of time.
fn overview<'a, 'b>(rows: &'a mut [Row<'b>]) -> Vec<&'a Row<'b>> {
    // The receive time is used because a sender's wrong clock could stretch the range.
    let ms = |row: &Row<'_>| row.trace.received_at / 1_000_000;
    let length = rows.iter().map(ms).max().unwrap_or(0) - rows.iter().map(ms).min().unwrap_or(0);
    let width = (length / (COLUMNS * COLUMN_MS) + 1) * COLUMN_MS;
    rows.compact_sort_by_key(|row| (ms(row) / width, row.duration));
    let pick = |column: &'a [Row<'b>]| {
        let failed = column.iter().rposition(|row| row.trace.errors > 0);
        let picked: BTreeSet<usize> = [0, column.len() / 2, column.len() - 1].into_iter().chain(failed).collect();
        picked.into_iter().map(move |at| &column[at])
    };
    rows.chunk_by(|a, b| ms(a) / width == ms(b) / width).flat_map(pick).collect()
}
