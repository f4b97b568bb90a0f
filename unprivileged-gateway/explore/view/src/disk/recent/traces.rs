//! Answers the local view's queries of traces. Each reads the recent frames, so call it where blocking is allowed.
//!
//! All recent spans of a trace are read, so a filter applies to the whole trace, and a trace is listed even if its root
//! is missing. A list keeps one small summary for each trace, and no span.

use super::{Found, Frames};
use crate::disk::queries::{Records, SpanDetail};
use crate::disk::walk::{Content, Head, Sender, SenderDetails};
use crate::search::Search;
use crate::services::details::{Examined, Scope};
use crate::span::{HeldSpan, SpanHead, shown_bytes};
use crate::traces::{SERVICES_MAX, SPANS_MAX, SpanChoice, TRACES_MAX, TraceOrder, TraceQuery};
use crate::value::{VALUE_BYTES_MAX, cut};
use crate::{View, text_search};
use api::{CoveredRange, TraceResponse, TraceSummary, TracesResponse};
use expression::query::SetMatch;
use model::envelope::{self, FrameKind, IntakeMetadata};
use model::hex;
use model::signal::Signal;
use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use wal::Frame;

/// The maximum size of one trace in a response. Its further spans are omitted.
const SHOWN_BYTES_MAX: usize = 32 << 20;
/// A list considers at most this many of the newest traces. The default view has more only in one huge request.
const SUMMARIES_MAX: usize = 1 << 17;
/// The maximum number of services listed in a response.
const SERVICES_LISTED_MAX: usize = 1000;
/// The overview has at most about this many columns of time, each of a whole number of [`COLUMN_MS`].
const COLUMNS: u64 = 100;
const COLUMN_MS: u64 = 10_000;
/// The number of trace IDs by which [`SeenTraces`] recognises further spans of a trace.
const REMEMBERED_IDS: usize = 1 << 14;

/// Counts the traces that have arrived. A trace counts again if thousands of others lie between two of its spans.
#[derive(Default)]
pub(crate) struct SeenTraces {
    pub(crate) count: u64,
    /// One half of an ID's hash chooses the slot, which holds the other half.
    slots: Vec<u32>,
}

impl SeenTraces {
    pub(super) fn add(&mut self, id: [u8; 16]) {
        self.slots.resize(REMEMBERED_IDS, 0);

        let hash = xxhash_rust::xxh3::xxh3_64(&id);
        let slot = &mut self.slots[hash as usize % REMEMBERED_IDS];
        let fingerprint = (hash >> 32) as u32;
        if *slot != fingerprint {
            *slot = fingerprint;
            self.count += 1;
        }
    }
}

/// The gateway's own spans, which are in no WAL. They are kept as frames, oldest first.
#[derive(Default)]
pub(crate) struct OwnSpans {
    frames: VecDeque<Frame>,
    pub(crate) bytes: usize,
    pub(crate) evicted: u64,
}

impl OwnSpans {
    pub(crate) fn oldest(&self) -> Option<u64> {
        self.frames.front().map(|frame| frame.appended_at)
    }

    /// Removes the oldest frame, and returns its number of spans.
    pub(crate) fn pop(&mut self) -> u64 {
        let Some(frame) = self.frames.pop_front() else { return 0 };
        self.bytes -= size_of::<Frame>() + frame.payload.len();
        frame.items.into()
    }

    pub(crate) fn covers(&self) -> CoveredRange {
        covered_by(self.frames.front(), self.frames.back())
    }

    /// Adds the frames after a time. Earlier ones would make the query claim a range in which it lacks other spans.
    pub(super) fn add_to(&self, frames: &mut Frames, after: u64) {
        frames.unstored = self.frames.iter().filter(|frame| frame.appended_at > after).cloned().collect();

        let own = covered_by(frames.unstored.first(), frames.unstored.last());
        frames.covers = frames.covers.with(CoveredRange { evicted: self.evicted, ..own });
    }
}

fn covered_by(first: Option<&Frame>, last: Option<&Frame>) -> CoveredRange {
    let ms = |frame: Option<&Frame>| frame.map_or(0, |frame| frame.appended_at / 1_000_000);
    CoveredRange { from_ms: ms(first), to_ms: ms(last), evicted: 0 }
}

/// Selects all spans of the traces with these hexadecimal IDs or, if there are none, those of a service or of all.
fn spans(trace_ids: Vec<String>, service: &str) -> Records {
    let query = TraceQuery { service: service.to_owned(), spans: SpanChoice::All, ..TraceQuery::default() };
    Records::Spans { query, trace_ids, detail: SpanDetail::Whole }
}

fn copy_of(span: &Found<'_, '_>) -> Option<HeldSpan> {
    let (SenderDetails::Spans(origin, scope), Content::Span(head)) = (&span.sender.shared, &span.head.content) else {
        return None;
    };
    HeldSpan::new(head, span.head.received_at, scope, origin).ok()
}

impl View {
    /// Adds an OTLP request with this number of the gateway's own spans. `now` is in Unix nanoseconds.
    pub fn own_traces(&self, raw: &[u8], spans: u32, now: u64) {
        let intake_meta = IntakeMetadata { received_at: now, ..IntakeMetadata::default() };
        let payload = [&envelope::header(FrameKind::OtlpTraces, &intake_meta), raw].concat();
        let frame = Frame { appended_at: now, ..Frame::unstored(payload.into(), spans) };

        let mut trace_ids = Vec::new();
        let only = Frames { unstored: vec![frame.clone()], ..Frames::default() };
        only.each_match(self::spans(Vec::new(), ""), &mut |span| trace_ids.push(span.head.trace_id));

        let mut buffers = self.buffers();
        for id in trace_ids {
            buffers.seen_traces.add(id);
        }
        buffers.own_spans.bytes += size_of::<Frame>() + frame.payload.len();
        buffers.own_spans.frames.push_back(frame);
        buffers.make_space(self.0.max);
    }

    pub fn list_traces(&self, query: &TraceQuery) -> TracesResponse {
        let frames = self.recent_frames(Signal::Traces);
        let search = Search::new(&query.q, Signal::Traces);
        let (traces, covers) = summarise(&frames, query, &search);

        let mut services = BTreeSet::new();
        for trace in traces.iter().rev() {
            if services.len() < SERVICES_LISTED_MAX {
                services.extend(trace.services.iter().cloned());
            }
        }

        let mut rows: Vec<&Trace> = traces.iter().rev().filter(|trace| trace.matches(query, &search)).collect();
        let limit = query.limit.min(TRACES_MAX);
        let mut overview = Vec::new();
        if query.with_overview && rows.len() > limit {
            overview = sample_of_each_period(&mut rows);
        }

        match query.order {
            TraceOrder::Newest => rows.sort_by_key(|trace| Reverse(trace.start)),
            TraceOrder::Slowest => rows.sort_by_key(|trace| Reverse(trace.ranked_duration())),
        }
        TracesResponse {
            covers,
            total: traces.iter().filter(|trace| !trace.is_hidden(query)).count() as u64,
            matched: rows.len() as u64,
            services: services.into_iter().collect(),
            traces: rows.iter().take(limit).map(|trace| trace.summary()).collect(),
            overview,
        }
    }

    /// Returns the trace with the hexadecimal `id`, or `None` if the ID is invalid or the trace has no recent span.
    pub fn trace(&self, id: &str) -> Option<TraceResponse> {
        let trace_id = hex::encode(text_search::trace_id(id)?);

        let mut found: Vec<HeldSpan> = Vec::new();
        let mut bytes = 0;
        self.recent_frames(Signal::Traces).each_match(spans(vec![trace_id.clone()], ""), &mut |span| {
            if found.len() < SPANS_MAX
                && bytes < SHOWN_BYTES_MAX
                && let Some(span) = copy_of(&span)
            {
                bytes += shown_bytes(&span.encoded, &span.origin);
                found.push(span);
            }
        });
        if found.is_empty() {
            return None;
        }

        found.sort_by_key(|span| (span.start, Reverse(span.end)));
        let shown: Vec<api::Span> = found.iter().map(HeldSpan::shown).collect();
        let spans = {
            let buffers = self.buffers();
            let link = buffers.profiles.senders.span_linker();
            shown.into_iter().zip(&found).map(|(shown, span)| link(shown, &span.origin)).collect()
        };
        Some(TraceResponse { logs: self.count_lines_of_trace(&trace_id), trace_id, spans })
    }

    /// Adds the newest spans of a service, which its page examines.
    pub(crate) fn add_recent_spans(&self, scope: &Scope, examined: &mut Examined) {
        let frames = self.recent_frames(Signal::Traces);

        // The spans of a busy route must not displace those of a rare one.
        let mut of_route = HashSet::new();
        if scope.has_route() {
            frames.each_match(spans(Vec::new(), &scope.name), &mut |Found { head, .. }| {
                if let Content::Span(span) = &head.content
                    && span.is_request()
                    && scope.is_route(&cut(&String::from_utf8_lossy(span.name), VALUE_BYTES_MAX))
                {
                    of_route.insert(span.trace_id);
                }
            });
        }

        frames.each_match(spans(Vec::new(), &scope.name), &mut |span| {
            if (!scope.has_route() || of_route.contains(&span.head.trace_id))
                && let Some(span) = copy_of(&span)
            {
                examined.add_span(span);
                examined.keep_last();
            }
        });
    }
}

/// Returns the summaries of all traces, in the order in which their first spans are read, and their range.
fn summarise(frames: &Frames, query: &TraceQuery, search: &Search) -> (Vec<Trace>, CoveredRange) {
    let mut traces: Vec<Trace> = Vec::new();
    let mut indexes = HashMap::new();
    let mut omitted_spans = 0;

    frames.each_match(spans(Vec::new(), ""), &mut |Found { sender, head, .. }| {
        let Content::Span(span) = &head.content else { return };
        if traces.len() >= SUMMARIES_MAX && !indexes.contains_key(&span.trace_id) {
            omitted_spans += traces.drain(..SUMMARIES_MAX / 4).map(|trace| u64::from(trace.spans)).sum::<u64>();
            indexes.clear();
            indexes.extend(traces.iter().enumerate().map(|(index, trace)| (trace.id, index)));
        }

        let index = *indexes.entry(span.trace_id).or_insert_with(|| {
            traces.push(Trace::new(span, sender, head.received_at));
            traces.len() - 1
        });
        traces[index].add(head, sender, query, search);
    });

    let mut covers = frames.covers();
    if let Some(oldest) = traces.first().filter(|_| omitted_spans > 0) {
        covers.evicted += omitted_spans;
        covers.from_ms = covers.from_ms.max(oldest.received_at / 1_000_000);
    }
    (traces, covers)
}

/// What the spans of one trace add up to, and how they compare with one query. Times are in Unix nanoseconds.
struct Trace {
    id: [u8; 16],
    /// The receive time of the first span.
    received_at: u64,
    start: u64,
    end: u64,
    spans: u32,
    errors: u32,
    services: Vec<Arc<str>>,
    root: Root,
    /// The duration of the longest span of the query's service.
    service_duration: Option<u64>,
    is_in_place: bool,
    terms: SetMatch,
}

/// The span that names a trace. It is the one without a parent or, until that arrives, the earliest.
struct Root {
    rank: (bool, u64),
    name: String,
    service: Arc<str>,
}

impl Root {
    fn rank(span: &SpanHead<'_>) -> (bool, u64) {
        (!span.is_root(), span.start)
    }

    fn of(span: &SpanHead<'_>, sender: &Sender) -> Root {
        let name = cut(&String::from_utf8_lossy(span.name), VALUE_BYTES_MAX);
        Root { rank: Root::rank(span), name, service: sender.service.clone() }
    }
}

impl Trace {
    /// Returns a trace to which `first` must still be added.
    fn new(first: &SpanHead<'_>, sender: &Sender, received_at: u64) -> Trace {
        Trace {
            id: first.trace_id,
            received_at,
            start: first.start,
            end: first.end,
            spans: 0,
            errors: 0,
            services: vec![sender.service.clone()],
            root: Root::of(first, sender),
            service_duration: None,
            is_in_place: false,
            terms: SetMatch::default(),
        }
    }

    fn add(&mut self, head: &Head<'_>, sender: &Sender, query: &TraceQuery, search: &Search) {
        let Content::Span(span) = &head.content else { return };

        self.start = self.start.min(span.start);
        self.end = self.end.max(span.end);
        self.spans += 1;
        if span.has_failed() {
            self.errors += 1;
        }
        if self.services.len() < SERVICES_MAX && !self.services.contains(&sender.service) {
            self.services.push(sender.service.clone());
        }
        if Root::rank(span) < self.root.rank {
            self.root = Root::of(span, sender);
        }

        if !query.service.is_empty() && *sender.service == *query.service {
            self.service_duration = self.service_duration.max(Some(span.end - span.start));
        }
        self.is_in_place |= query.place.has([&sender.namespace, &sender.pod]);
        if !search.query.selects_all() {
            head.with_record(sender, |record| self.terms.add(&search.query, record));
        }
    }

    /// Returns the duration that counts for `min_ms` and for the order.
    fn ranked_duration(&self) -> u64 {
        self.service_duration.unwrap_or(self.end - self.start)
    }

    fn is_hidden(&self, query: &TraceQuery) -> bool {
        query.without_own && self.services.iter().all(|name| **name == *telemetry::OWN_SERVICE)
    }

    fn matches(&self, query: &TraceQuery, search: &Search) -> bool {
        if self.is_hidden(query) {
            return false;
        }

        (query.service.is_empty() || self.service_duration.is_some())
            && query.overlaps(self.start, self.end)
            && (!query.failed || self.errors > 0)
            && self.ranked_duration() as f64 / 1e6 >= query.min_ms
            && self.is_in_place
            && (search.query.selects_all() || self.terms.is_match())
    }

    fn summary(&self) -> TraceSummary {
        TraceSummary {
            trace_id: hex::encode(self.id),
            service: self.root.service.clone(),
            name: self.root.name.clone(),
            start_ms: self.start as f64 / 1e6,
            duration_ms: (self.end - self.start) as f64 / 1e6,
            service_ms: self.service_duration.map(|ns| ns as f64 / 1e6),
            spans: self.spans as usize,
            errors: self.errors as usize,
            services: self.services.clone(),
        }
    }
}

/// Returns the fastest, the median, the slowest and the slowest failed trace of each column of time.
fn sample_of_each_period(traces: &mut [&Trace]) -> Vec<TraceSummary> {
    // The receive time is used because a sender's wrong clock could stretch the range.
    let received_ms = |trace: &&Trace| trace.received_at / 1_000_000;
    let first_ms = traces.iter().map(received_ms).min().unwrap_or(0);
    let last_ms = traces.iter().map(received_ms).max().unwrap_or(0);
    let width_ms = ((last_ms - first_ms) / (COLUMNS * COLUMN_MS) + 1) * COLUMN_MS;
    traces.sort_by_cached_key(|trace| (received_ms(trace) / width_ms, trace.ranked_duration()));

    let mut sample = Vec::new();
    for column in traces.chunk_by(|a, b| received_ms(a) / width_ms == received_ms(b) / width_ms) {
        let failed = column.iter().rposition(|trace| trace.errors > 0);
        let picked: BTreeSet<usize> = [0, column.len() / 2, column.len() - 1].into_iter().chain(failed).collect();
        sample.extend(picked.into_iter().map(|index| column[index].summary()));
    }
    sample
}
