//! The local view, which shows the last minutes of every signal, and the search of stored records.
//!
//! [`disk`] is the one reader of log lines and spans. The [`View`] keeps none of them: its [`reader`] counts them for
//! their services, and notes which frames are recent (ADR 44). Samples and profiles are kept in memory, from which the
//! oldest are evicted beyond `max` bytes or the `window`. No signal is evicted below a quarter of the space. Allocator
//! overhead is estimated.
//!
//! # Where to start
//!
//! - `disk/scan.rs` reads the blocks that the index of `disk/catalog.rs` cannot exclude, and `disk/part.rs` merges the
//!   results of the nodes. A filter is defined in `disk/queries.rs`, and `search/hint.rs` and `disk/table.rs` apply it
//!   to the index. `disk/recent/` answers the routes of the local view.
//! - `profiles/senders.rs` matches a sender to its process (ADR 30), and `profiles/condense.rs` hides frames.
//! - `services/baseline.rs` decides when a service is marked, `services/causes/mod.rs` finds where an incident
//!   begins (ADR 52), and `services/changes.rs` compares versions.
//! - `usage/mod.rs` computes the cost breakdown and the preview of a rule.

mod counts;
pub mod disk;
pub mod fields;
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
mod text_search;
mod traces;
pub mod usage;
mod value;

pub use disk::recent::Tail;
pub use expression::query::field_term;
pub use grid::Grid;
pub use groups::Grouping;
pub use instance::PodFilter;
pub use logs::{LINES_MAX, LineId, LogFilter, LogQuery};
pub use metrics::{BadSelector, NAMES_MAX, POINTS_MAX, RESPONSE_SERIES_MAX, RangeQuery, SelectedSeries, Selector, Sum};
pub use patterns::{PatternFilter, Patterns, TREND_POINTS};
pub use profiles::{ExportError, GROUPS_MAX, MergedProfile, NODES_MAX, PROCESSES_MAX, ProfileQuery};
pub use search::{explain, level_named};
pub use services::changes::{Observed, STATUS_KEYS, compare};
pub use services::combined::{COUNTS_VERSION, InvalidCounts, LiveQuery, ServiceCounts};
pub use services::evidence::{Evidence, WantedTraces};
pub use services::replay::ServiceRange;
pub use services::suspects::{Draw, Selection, Suspect};
pub use services::times::{Columns, TimeSearch, Times};
pub use traces::{SPANS_MAX, SpanChoice, TRACES_MAX, TraceOrder, TraceQuery};

use ::metrics::translate::{ResumePoint, TranslateOptions, Translator};
use api::{CoveredRange, RangeResponse, SeriesResponse};
use disk::Storage;
use disk::recent::{OwnSpans, SeenTraces, Window};
use metrics::Metrics;
use model::envelope::IntakeMetadata;
use model::signal::Signal;
use parking_lot::{Mutex, MutexGuard};
use profiles::Profiles;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

pub(crate) const DAY_MS: u64 = 24 * 3600 * 1000;
/// The memory for translating OTLP metrics to series, in addition to that of the samples.
const TRANSLATOR_BYTES: usize = 4 << 20;
/// The recent log lines, and the recent spans, each take at most this fraction of `max` in their WAL.
const RECENT_DIVISOR: u64 = 2;
/// While frames arrive, entries outlast the window by up to this fraction of it, because removing a scrape is costly.
const EXPIRY_DELAY_DIVISOR: u64 = 200;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ViewStats {
    /// The memory of samples, profiles and the gateway's own spans.
    pub bytes: u64,
    pub max_bytes: u64,
    pub lines: u64,
    pub spans: u64,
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
    /// The WALs are known once the readers have been made. Until then, no line or span is recent.
    storage: Mutex<Storage>,
    new_lines: watch::Sender<()>,
    queries: tokio::sync::Notify,
}

struct SignalBuffers {
    logs: Window,
    traces: Window,
    seen_traces: SeenTraces,
    own_spans: OwnSpans,
    metrics: Metrics,
    profiles: Profiles,
    services: services::Services,
}

impl View {
    /// Creates a view of at most `max` bytes.
    pub fn new(max: u64, window: Duration) -> View {
        let window = u64::try_from(window.as_nanos()).unwrap_or(u64::MAX);
        let buffers = SignalBuffers {
            logs: Window::new(max / RECENT_DIVISOR, window),
            traces: Window::new(max / RECENT_DIVISOR, window),
            seen_traces: SeenTraces::default(),
            own_spans: OwnSpans::default(),
            metrics: Metrics::default(),
            profiles: Profiles::default(),
            services: services::Services::default(),
        };

        View(Arc::new(Inner {
            max: usize::try_from(max).unwrap_or(usize::MAX),
            window,
            buffers: Mutex::new(buffers),
            translator: Mutex::new(Translator::new(TRANSLATOR_BYTES, TranslateOptions::default())),
            storage: Mutex::default(),
            new_lines: watch::Sender::default(),
            queries: tokio::sync::Notify::new(),
        }))
    }

    /// Sets the WALs from which recent lines and spans are read, and the labels of their files.
    fn read_from(&self, storage: Storage) {
        *self.0.storage.lock() = storage;
    }

    /// Forgets the texts that it has copied from the records of a signal.
    fn forget(&self, signal: Signal) {
        match signal {
            Signal::Logs | Signal::Traces => self.forget_services(),
            Signal::Metrics => self.buffers().metrics.expire(u64::MAX),
            Signal::Profiles => self.buffers().profiles.expire(u64::MAX),
        }
    }

    /// Sets how OTLP metrics become series. Call it before the first frame of metrics.
    pub fn translate_with(&self, options: TranslateOptions) {
        *self.0.translator.lock() = Translator::new(TRANSLATOR_BYTES, options);
    }

    fn buffers(&self) -> MutexGuard<'_, SignalBuffers> {
        self.0.buffers.lock()
    }

    /// Adds requests and calls to the figures of the services.
    pub fn facts(&self, facts: &::metrics::spans::Facts, now: u64) {
        self.buffers().services.add_facts(facts, now);
    }

    /// Adds one frame of series, and returns its number of samples, or 0 if it was already added.
    pub fn series(&self, seq: u64, intake_meta: &IntakeMetadata, raw: &[u8]) -> Result<u64, FrameError> {
        let mut buffers = self.buffers();
        if buffers.metrics.last_seq.is_some_and(|last| seq <= last) {
            return Ok(0);
        }
        buffers.metrics.last_seq = Some(seq);
        let samples = buffers.metrics.push_frame(raw, intake_meta, self.0.max);
        self.trim(&mut buffers, intake_meta.received_at);
        samples.map_err(|e| FrameError { seq, signal: "metrics", source: e.into() })
    }

    /// Counts the samples of a frame of series as evicted if none of them can be kept, so that it need not be parsed.
    fn skip_series(&self, intake_meta: &IntakeMetadata, samples: u32) -> bool {
        let mut buffers = self.buffers();
        // Old series must expire even if every frame is skipped.
        self.trim(&mut buffers, intake_meta.received_at);

        let is_skipped = buffers.metrics.has_no_room_for(intake_meta);
        if is_skipped {
            buffers.metrics.evicted += u64::from(samples);
        }
        is_skipped
    }

    /// Applies the limits of size and age after a frame has been added.
    fn trim(&self, buffers: &mut SignalBuffers, now: u64) {
        buffers.make_space(self.0.max);

        let before = now.saturating_sub(self.0.window);
        let overdue = before.saturating_sub(self.0.window / EXPIRY_DELAY_DIVISOR);
        if buffers.buffers().iter().any(|buffer| buffer.oldest().is_some_and(|at| at < overdue)) {
            buffers.expire(before);
        }
    }

    /// Adds one frame of profiles like [`View::series`], and returns its number of samples.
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
        self.trim(&mut buffers, intake_meta.received_at);
        Ok(samples)
    }

    /// Removes records older than the window at `now` (Unix nanoseconds). Call it periodically, even while idle.
    pub fn expire(&self, now: u64) {
        let mut buffers = self.buffers();
        buffers.expire(now.saturating_sub(self.0.window));
        buffers.services.expire(now / 1_000_000);
    }

    /// Returns the services that have open incidents in the figures of this node, with their numbers.
    pub fn open_incidents(&self, now_ms: u64) -> Vec<(String, u64)> {
        self.buffers().services.snapshot(now_ms).open_incidents()
    }

    /// Wakes the readers that wait for further commits.
    pub fn note_query(&self) {
        self.0.queries.notify_waiters();
    }

    /// Waits for the next query, unless a client follows the lines.
    async fn queried(&self) {
        if self.0.new_lines.receiver_count() == 0 {
            self.0.queries.notified().await;
        }
    }

    pub fn each_series(&self, mut each: impl FnMut(model::labels::Labels)) {
        self.buffers().metrics.each_series(&mut each);
    }

    /// Returns a span with the process that has sent it, if that is known.
    fn link_span(&self, span: api::Span, origin: &span::SpanResource) -> api::Span {
        self.buffers().profiles.senders.span_linker()(span, origin)
    }

    /// Adds one frame of OTLP metrics like [`View::series`], and returns its number of samples.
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
            self.trim(&mut buffers, intake_meta.received_at);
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
        let SignalBuffers { logs, traces, own_spans, metrics, profiles, .. } = &*buffers;
        let ranges = [logs.covers(), traces.covers(), own_spans.covers(), metrics.covers(), profiles.covers()];
        let filled = ranges.iter().filter(|covers| covers.to_ms > 0);
        let covers = filled.copied().reduce(CoveredRange::with);
        ViewStats {
            bytes: buffers.bytes() as u64,
            max_bytes: self.0.max as u64,
            lines: buffers.logs.records,
            spans: buffers.traces.records,
            lines_evicted: buffers.logs.evicted,
            spans_evicted: buffers.traces.evicted,
            series: buffers.metrics.series() as u64,
            samples_evicted: buffers.metrics.evicted,
            profiles: buffers.profiles.len() as u64,
            stacks_evicted: buffers.profiles.evicted,
            covers,
            traces_seen: buffers.seen_traces.count,
        }
    }
}

/// The records of one signal, oldest first.
trait SignalBuffer {
    fn bytes(&self) -> usize;
    /// Returns the receive time of the oldest entry in Unix nanoseconds, or `None` if the buffer is empty.
    fn oldest(&self) -> Option<u64>;
    /// Removes the oldest entries for lack of space, and counts them as evicted.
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
            fn evict_oldest(&mut self) {
                self.evicted += self.pop();
            }
        }
    )*};
}
buffer!(OwnSpans, Metrics, Profiles);

impl SignalBuffers {
    fn buffers(&mut self) -> [&mut dyn SignalBuffer; 3] {
        [&mut self.own_spans, &mut self.metrics, &mut self.profiles]
    }

    fn bytes(&self) -> usize {
        self.own_spans.bytes + self.metrics.bytes + self.profiles.bytes
    }

    /// Evicts the oldest entries first, but only from signals that use more than a quarter of the space.
    fn make_space(&mut self, max: usize) {
        while self.bytes() > max {
            // If the total exceeds `max`, at least one of the three signals exceeds its quarter.
            let buffers = self.buffers().into_iter().filter(|buffer| buffer.bytes() > max / 4);
            let oldest = buffers.filter_map(|buffer| Some((buffer.oldest()?, buffer))).min_by_key(|(at, _)| *at);
            match oldest {
                Some((_, buffer)) => buffer.evict_oldest(),
                None => return,
            }
        }
    }

    fn expire(&mut self, before: u64) {
        self.logs.expire(before);
        self.traces.expire(before);
        self.metrics.expire(before);
        while self.own_spans.oldest().is_some_and(|at| at < before) {
            self.own_spans.pop();
        }
        self.profiles.expire(before);
    }
}

#[cfg(test)]
mod tests;
