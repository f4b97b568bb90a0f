//! The local view: the last minutes of every signal in memory, for the web UI.
//!
//! The [`reader`] feeds frames to the [`View`], which decodes them in parts. After each part it evicts the oldest
//! records beyond `max` bytes or the `window`. No signal is evicted below a quarter of the space. Allocator overhead is
//! estimated. [`disk`] is the reader of everything that a node holds. For it the view is a cache, and both compare
//! records with a search in the same way.
//!
//! # Where to start
//!
//! - `disk/scan.rs` reads the blocks that the index of `disk/catalog.rs` cannot exclude, and `disk/part.rs` merges the
//!   results of the nodes. A filter is defined in `disk/queries.rs`, and `search/hint.rs` and `disk/table.rs` apply it
//!   to the index.
//! - `profiles/senders.rs` matches a sender to its process (ADR 30), and `profiles/condense.rs` hides frames.
//! - `services/baseline.rs` decides when a service is marked, `services/causes.rs` finds the service in which the
//!   errors begin, and `services/changes.rs` compares versions.
//! - `usage/mod.rs` computes the cost breakdown and the preview of a rule.

mod counts;
pub mod disk;
mod figures_reader;
mod grid;
mod groups;
mod instance;
mod log_line;
mod logs;
mod metrics;
pub mod own_traces;
mod patterns;
mod profiles;
pub mod reader;
mod records;
mod search;
mod seek;
mod services;
mod span;
mod tail;
mod text_search;
mod traces;
pub mod usage;
mod value;

pub use expression::query::field_term;
pub use grid::Grid;
pub use groups::Grouping;
pub use instance::{FramePlace, PodFilter};
pub use logs::{LINES_MAX, LineId, LogFilter, LogQuery};
pub use metrics::{BadSelector, NAMES_MAX, POINTS_MAX, RESPONSE_SERIES_MAX, RangeQuery, SelectedSeries, Selector, Sum};
pub use patterns::{PatternFilter, Patterns, TREND_POINTS};
pub use profiles::{ExportError, GROUPS_MAX, MergedProfile, NODES_MAX, PROCESSES_MAX, ProfileQuery};
pub use search::{explain, has_operators, level_named};
pub use services::changes::{Observed, compare};
pub use services::combined::{COUNTS_VERSION, InvalidCounts, ServiceCounts};
pub use services::evidence::{Evidence, Suspect};
pub use services::replay::ServiceRange;
pub use tail::Tail;
pub use traces::{SPANS_MAX, SpanChoice, TRACES_MAX, TraceOrder, TraceQuery};

use ::logs::chunk::FileLabels;
use ::metrics::translate::{ResumePoint, TranslateOptions, Translator};
use api::{
    AroundResponse, CoveredRange, LogsResponse, PatternsResponse, RangeResponse, SeriesResponse, TraceResponse,
    TracesResponse,
};
use log_line::Chunk;
use logs::{CompiledFilter, Logs};
use metrics::Metrics;
use model::envelope::IntakeMetadata;
use parking_lot::{Mutex, MutexGuard};
use profiles::Profiles;
use search::line::LineRecord;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::broadcast;
use traces::Traces;

pub(crate) const DAY_MS: u64 = 24 * 3600 * 1000;
/// The memory for translating OTLP metrics to series, in addition to that of the samples.
const TRANSLATOR_BYTES: usize = 4 << 20;
/// The number of chunks that a tail may fall behind before it misses lines.
const TAIL_CHUNKS: usize = 1024;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ViewStats {
    pub bytes: u64,
    pub max_bytes: u64,
    pub lines: u64,
    pub traces: u64,
    pub lines_evicted: u64,
    pub spans_evicted: u64,
    pub series: u64,
    pub samples_evicted: u64,
    /// The number of profile windows in memory. `stacks_evicted` counts the samples that were evicted for space.
    pub profiles: u64,
    pub stacks_evicted: u64,
    /// The range over all signals, or `None` while the view is empty.
    pub covers: Option<CoveredRange>,
    /// The number of traces seen since startup, from which the number of new ones is computed.
    pub traces_seen: u64,
}

/// A frame could not be decoded. Frames are validated before they are stored, so this indicates damage or a bug.
#[derive(Debug, thiserror::Error)]
#[error("cannot decode frame {seq} of {signal}: {source}")]
pub struct FrameError {
    pub seq: u64,
    pub signal: &'static str,
    pub source: Box<dyn std::error::Error + Send + Sync>,
}

/// The service or the route of a query has had no records in its time range.
#[derive(Debug, PartialEq, Eq)]
pub enum UnknownService {
    /// `nearest` is a known name that is similar.
    Name {
        nearest: Option<String>,
    },
    Route,
}

/// A cheaply cloneable handle to the local view.
#[derive(Clone)]
pub struct View(Arc<Inner>);

struct Inner {
    max: usize,
    window: u64,
    buffers: Mutex<SignalBuffers>,
    /// The translator sums delta metrics. It must be locked before `buffers`.
    translator: Mutex<Translator>,
    /// The references are weak, so that a slow reader cannot keep evicted lines in memory.
    tail: broadcast::Sender<Weak<Chunk>>,
}

#[derive(Default)]
struct SignalBuffers {
    logs: Logs,
    traces: Traces,
    metrics: Metrics,
    profiles: Profiles,
    services: services::Services,
}

impl View {
    /// Creates a view of at most `max` bytes.
    pub fn new(max: u64, window: Duration) -> View {
        let (tail, _) = broadcast::channel(TAIL_CHUNKS);
        let window = u64::try_from(window.as_nanos()).unwrap_or(u64::MAX);
        let max = usize::try_from(max).unwrap_or(usize::MAX);
        let translator = Mutex::new(Translator::new(TRANSLATOR_BYTES, TranslateOptions::default()));
        View(Arc::new(Inner { max, window, buffers: Mutex::default(), translator, tail }))
    }

    /// Sets how OTLP metrics become series. Call it before the first frame of metrics.
    pub fn translate_with(&self, options: TranslateOptions) {
        *self.0.translator.lock() = Translator::new(TRANSLATOR_BYTES, options);
    }

    fn buffers(&self) -> MutexGuard<'_, SignalBuffers> {
        self.0.buffers.lock()
    }

    /// Adds one frame of OTLP logs and returns its number of lines, or 0 if it was already added. After an error,
    /// the lines before the damage may remain.
    pub fn logs(
        &self,
        place: impl Into<FramePlace>,
        intake_meta: &IntakeMetadata,
        raw: &[u8],
    ) -> Result<u64, FrameError> {
        let place = place.into();
        let seq = place.number;
        let seen = {
            let logs = &self.buffers().logs;
            if logs.last_seq.is_some_and(|last| seq <= last) {
                return Ok(0);
            }
            logs.seen
        };
        let lines = log_line::decode(place, intake_meta, raw, seen, &mut |chunk| {
            self.add_chunks(seq, intake_meta.received_at, [chunk], true);
        });
        lines.map(u64::from).map_err(|e| FrameError { seq, signal: "logs", source: e.into() })
    }

    /// Adds lines that a frame of file data has completed; `first` of its lines were added earlier. Returns their
    /// number, or 0 if the frame was already added.
    pub fn lines(
        &self,
        place: FramePlace,
        first: u32,
        intake_meta: &IntakeMetadata,
        lines: &[::logs::record::Line<'_>],
        labels: &FileLabels,
    ) -> u64 {
        let seq = place.number;
        let seen = {
            let logs = &self.buffers().logs;
            if first == 0 && logs.last_seq.is_some_and(|last| seq <= last) {
                return 0;
            }
            logs.seen
        };
        let chunks = log_line::of_files(place, first, intake_meta, lines, labels, seen);
        self.add_chunks(seq, intake_meta.received_at, chunks, false);
        lines.len() as u64
    }

    /// `is_sent` says that the service has sent the lines itself.
    fn add_chunks(&self, seq: u64, received_at: u64, chunks: impl IntoIterator<Item = Chunk>, is_sent: bool) {
        let mut buffers = self.buffers();
        buffers.logs.last_seq = Some(seq);
        for chunk in chunks.into_iter().map(Arc::new) {
            // Sending fails only if there is no subscriber.
            let _ = self.0.tail.send(Arc::downgrade(&chunk));
            let service = &chunk.group.service;
            let at_ms = received_at / 1_000_000;
            buffers.services.add_lines(
                service,
                at_ms,
                chunk.lines.iter().map(|line| (line.at / 1_000_000, line.level)),
                is_sent,
            );
            if let Some(instance) = &chunk.group.instance {
                buffers.services.add_instance(service, instance, at_ms);
            }
            buffers.logs.push(chunk);
        }
        buffers.make_space(self.0.max);
        buffers.expire(received_at.saturating_sub(self.0.window));
    }

    /// Adds one frame of traces like [`View::logs`], and returns its number of spans.
    pub fn traces(
        &self,
        place: impl Into<FramePlace>,
        intake_meta: &IntakeMetadata,
        raw: &[u8],
    ) -> Result<u64, FrameError> {
        let place = place.into();
        let seq = place.number;
        if self.buffers().traces.last_seq.is_some_and(|last| seq <= last) {
            return Ok(0);
        }
        let mut take = |spans| self.add_spans(seq, intake_meta, spans);
        span::decode(Some(place), intake_meta, raw, &mut take).map_err(|e| FrameError {
            seq,
            signal: "traces",
            source: e.into(),
        })
    }

    fn add_spans(&self, seq: u64, intake_meta: &IntakeMetadata, spans: Vec<span::HeldSpan>) {
        let mut buffers = self.buffers();
        buffers.traces.last_seq = Some(seq);
        for spans in spans.chunk_by(|a, b| Arc::ptr_eq(&a.origin, &b.origin)) {
            if let Some(end) = spans.iter().filter(|span| span.is_request).map(|span| span.end).min() {
                let received_ms = intake_meta.received_at / 1_000_000;
                buffers.services.add_sender(&spans[0].origin, (end / 1_000_000).min(received_ms), received_ms);
            }
        }
        buffers.traces.push(spans, intake_meta.received_at);
        buffers.make_space(self.0.max);
        buffers.expire(intake_meta.received_at.saturating_sub(self.0.window));
    }

    /// Adds requests and calls to the figures of the services. [`View::traces`] only stores the spans.
    pub fn facts(&self, facts: &::metrics::spans::Facts, now: u64) {
        self.buffers().services.add_facts(facts, now);
    }

    /// Adds the gateway's own spans, which are in no WAL.
    pub fn own_traces(&self, intake_meta: &IntakeMetadata, raw: &[u8]) -> Result<u64, FrameError> {
        let mut take = |spans| {
            let mut buffers = self.buffers();
            buffers.traces.push(spans, intake_meta.received_at);
            buffers.make_space(self.0.max);
        };
        span::decode(None, intake_meta, raw, &mut take).map_err(|e| FrameError {
            seq: 0,
            signal: "traces",
            source: e.into(),
        })
    }

    /// Adds one frame of series like [`View::logs`], and returns its number of samples.
    pub fn series(&self, seq: u64, intake_meta: &IntakeMetadata, raw: &[u8]) -> Result<u64, FrameError> {
        let mut buffers = self.buffers();
        if buffers.metrics.last_seq.is_some_and(|last| seq <= last) {
            return Ok(0);
        }
        buffers.metrics.last_seq = Some(seq);
        let samples = buffers.metrics.push(raw, intake_meta.received_at, self.0.max);
        buffers.make_space(self.0.max);
        buffers.expire(intake_meta.received_at.saturating_sub(self.0.window));
        samples.map_err(|e| FrameError { seq, signal: "metrics", source: e.into() })
    }

    /// Adds one frame of profiles like [`View::logs`], and returns its number of samples.
    pub fn profiles(&self, seq: u64, intake_meta: &IntakeMetadata, raw: &[u8]) -> Result<u64, FrameError> {
        if self.buffers().profiles.last_seq.is_some_and(|last| seq <= last) {
            return Ok(0);
        }
        let window = profiles::Window::read(intake_meta, raw);
        let window = window.map_err(|e| FrameError { seq, signal: "profiles", source: e.into() })?;
        let samples = window.samples();
        let mut buffers = self.buffers();
        buffers.profiles.last_seq = Some(seq);
        buffers.profiles.push(window);
        buffers.make_space(self.0.max);
        buffers.expire(intake_meta.received_at.saturating_sub(self.0.window));
        Ok(samples)
    }

    /// Removes records older than the window at `now` (Unix nanoseconds). Call it periodically, even while idle.
    pub fn expire(&self, now: u64) {
        let mut buffers = self.buffers();
        buffers.expire(now.saturating_sub(self.0.window));
        buffers.services.expire(now / 1_000_000);
    }

    /// Scans all lines outside the lock. It takes milliseconds per MiB, so call it where blocking is allowed.
    pub fn search(&self, query: &LogQuery) -> LogsResponse {
        let (chunks, covers) = self.buffers().logs.snapshot();
        logs::search(&chunks, covers, query)
    }

    /// Returns a line with up to `count` lines of its file or stream on each side, or `None` if it is not in the view.
    pub fn around(&self, id: LineId, count: usize) -> Option<AroundResponse> {
        let (chunks, _) = self.buffers().logs.snapshot();
        logs::around(&chunks, id, count)
    }

    /// Groups the matching lines by pattern. It takes about twice as long as a search.
    pub fn patterns(&self, filter: &LogFilter) -> PatternsResponse {
        let (chunks, covers) = self.buffers().logs.snapshot();
        let filter = CompiledFilter::new(filter);
        let grid = Grid::parts(covers.from_ms, covers.to_ms, TREND_POINTS);
        let mut patterns = Patterns::default();
        for chunk in &chunks {
            for line in chunk.lines.iter().filter(|line| filter.passes(&chunk.group, line)) {
                patterns.add(&LineRecord::held(&chunk.group, line), line.at, &grid);
            }
        }
        patterns.into_response(covers)
    }

    pub fn each_series(&self, mut each: impl FnMut(model::labels::Labels)) {
        self.buffers().metrics.each_series(&mut each);
    }

    pub fn list_traces(&self, query: &TraceQuery) -> TracesResponse {
        self.buffers().traces.list(query)
    }

    /// Returns the trace with the hexadecimal `id`, or `None` if the id is invalid or the trace is not in the view.
    pub fn trace(&self, id: &str) -> Option<TraceResponse> {
        let id = text_search::trace_id(id)?;
        let (detail, chunks) = {
            let buffers = self.buffers();
            let link = buffers.profiles.senders.span_linker();
            (buffers.traces.detail(&id, |span| link(span.shown(), &span.origin)), buffers.logs.chunks.clone())
        };
        let lines = chunks.iter().flat_map(|chunk| chunk.lines.iter());
        let logs = lines.filter(|line| line.trace_id == id).count() as u64;
        detail.map(|detail| TraceResponse { logs, ..detail })
    }

    /// Returns a span with the process that has sent it, if that is known.
    fn link_span(&self, span: api::Span, origin: &span::SpanResource) -> api::Span {
        self.buffers().profiles.senders.span_linker()(span, origin)
    }

    /// Adds one frame of OTLP metrics like [`View::logs`], and returns its number of samples.
    pub fn otlp_metrics(&self, seq: u64, intake_meta: &IntakeMetadata, raw: &[u8]) -> Result<u64, FrameError> {
        if self.buffers().metrics.last_seq.is_some_and(|last| seq <= last) {
            return Ok(0);
        }
        let frame_error = |e: model::Malformed| FrameError { seq, signal: "metrics", source: e.into() };
        let mut translator = self.0.translator.lock();
        let mut from = Some(ResumePoint::default());
        let mut round = Vec::new();
        let mut samples = 0;
        while let Some(position) = from {
            round.clear();
            from = translator.request(raw, intake_meta, position, &mut round).map_err(frame_error)?.next;
            let mut buffers = self.buffers();
            buffers.metrics.last_seq = Some(seq);
            samples += buffers.metrics.push(&round, intake_meta.received_at, self.0.max).map_err(frame_error)?;
            buffers.make_space(self.0.max);
            buffers.expire(intake_meta.received_at.saturating_sub(self.0.window));
        }
        Ok(samples)
    }

    /// Returns the metrics whose name or help contains `q`, up to `limit` and [`NAMES_MAX`]. Unless `service` is
    /// empty, only its series count.
    pub fn series_names(&self, q: &str, service: &str, limit: usize) -> SeriesResponse {
        self.buffers().metrics.list(q, service, limit)
    }

    pub fn range(&self, query: &RangeQuery) -> RangeResponse {
        self.select_series(&query.selector).range(query)
    }

    /// Copies the samples of the matching series, to which those of other nodes can be added.
    pub fn select_series(&self, selector: &Selector) -> SelectedSeries {
        self.buffers().metrics.select(selector)
    }

    pub fn stats(&self) -> ViewStats {
        let buffers = self.buffers();
        let ranges =
            [buffers.logs.covers(), buffers.traces.covers(), buffers.metrics.covers(), buffers.profiles.covers()];
        let filled = ranges.iter().filter(|covers| covers.to_ms > 0);
        let covers = filled.copied().reduce(CoveredRange::with);
        ViewStats {
            bytes: buffers.bytes() as u64,
            max_bytes: self.0.max as u64,
            lines: buffers.logs.lines,
            traces: buffers.traces.len() as u64,
            lines_evicted: buffers.logs.evicted,
            spans_evicted: buffers.traces.evicted,
            series: buffers.metrics.series() as u64,
            samples_evicted: buffers.metrics.evicted,
            profiles: buffers.profiles.len() as u64,
            stacks_evicted: buffers.profiles.evicted,
            covers,
            traces_seen: buffers.traces.seen(),
        }
    }

    /// Subscribes to new lines that match `filter`.
    pub fn tail(&self, filter: LogFilter) -> Tail {
        let buffers = self.buffers();
        let chunks = self.0.tail.subscribe();
        let next = buffers.logs.seen;
        Tail { chunks, next, filter: CompiledFilter::new(&filter) }
    }
}

/// The records of one signal, oldest first.
trait SignalBuffer {
    fn bytes(&self) -> usize;
    /// Returns the receive time of the oldest entry in Unix nanoseconds, or `None` if the buffer is empty.
    fn oldest(&self) -> Option<u64>;
    fn drop_oldest(&mut self);
    /// Removes the oldest entry for lack of space, and counts it as evicted.
    fn evict_oldest(&mut self);
}

macro_rules! buffer {
    ($($buffer:ty),*) => {$(
        impl SignalBuffer for $buffer {
            fn bytes(&self) -> usize {
                self.bytes
            }
            fn oldest(&self) -> Option<u64> {
                self.oldest()
            }
            fn drop_oldest(&mut self) {
                self.pop();
            }
            fn evict_oldest(&mut self) {
                self.evicted += self.pop();
            }
        }
    )*};
}
buffer!(Logs, Traces, Metrics, Profiles);

impl SignalBuffers {
    fn buffers(&mut self) -> [&mut dyn SignalBuffer; 4] {
        [&mut self.logs, &mut self.traces, &mut self.metrics, &mut self.profiles]
    }

    fn bytes(&self) -> usize {
        self.logs.bytes + self.traces.bytes + self.metrics.bytes + self.profiles.bytes
    }

    /// Evicts the oldest entries first, but only from signals that use more than a quarter of the space.
    fn make_space(&mut self, max: usize) {
        while self.bytes() > max {
            // If the total exceeds `max`, at least one of the four signals exceeds its quarter.
            let buffers = self.buffers().into_iter().filter(|buffer| buffer.bytes() > max / 4);
            let oldest = buffers.filter_map(|buffer| Some((buffer.oldest()?, buffer))).min_by_key(|(at, _)| *at);
            match oldest {
                Some((_, buffer)) => buffer.evict_oldest(),
                None => return,
            }
        }
    }

    fn expire(&mut self, before: u64) {
        for buffer in self.buffers() {
            while buffer.oldest().is_some_and(|at| at < before) {
                buffer.drop_oldest();
            }
        }
    }
}

#[cfg(test)]
mod tests;
