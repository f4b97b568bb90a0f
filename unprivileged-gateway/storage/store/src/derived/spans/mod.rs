//! Passes accepted trace requests to the [`Analyzer`], and appends the metrics that it produces (ADR 29).
//!
//! The *halves* of a call are its client span and its server span. Members exchange them, so that one member has both.
//! A *step* is a change of the state other than a request: such an exchange, an expiry of halves, or an export.
//!
//! Invariant: a request is counted once, and only after its sync, so one that is refused and sent again counts once.
//! Its frame records the metrics that it is counted in, and later gateways skip those.
//!
//! The *journal* consists of extra frames in the WALs, which restore the state after a crash. A request's entry is in
//! the same commit as its spans. The requests of each WAL are counted in order, so one position per WAL says which of
//! them a state includes.
//!
//! Limitation: beyond [`UNSYNCED_BYTES_MAX`], requests are counted before their sync, and so twice if that sync fails.

use super::journal::{Entry, Positions, SpanInput, SpanStep};
use super::span_state::SpanState;
use super::{AppendPoints, Derived};
use super::{Schedule, frame_of};
use crate::frame_codec::{self, DecodedFrame};
use crate::incoming::IncomingFrame;
use crate::process::{ProcessedFrame, Stages};
use crate::{AppendResult, Receipt, Relayed, Store};
use bytes::Bytes;
use config::Config;
use metrics::spans::{Analyzer, Batch, Export, Facts, Input, Settings};
use model::counted::Counted;
use model::envelope::{self, FrameKind, IntakeMetadata};
use model::signal::Signal;
use parking_lot::{Mutex, MutexGuard};
use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};
use telemetry::now_ns;
use telemetry::source::Source;
use tokio::sync::Notify;
use wal::{Codec, Outcome};

/// The maximum size of the requests that wait for their sync. Beyond it, the oldest are counted at once.
const UNSYNCED_BYTES_MAX: usize = 64 << 20;
/// The subscriber is woken at most this often, so that it gets the facts of many small requests together.
const FACTS_INTERVAL: Duration = Duration::from_millis(20);

/// A trace request that is to be counted.
pub(crate) struct SpanRequest {
    request: Bytes,
    /// The stored request, if it has fewer spans.
    stored: Option<Bytes>,
    intake_meta: IntakeMetadata,
}

/// A request whose sync is outstanding.
struct Unsynced {
    /// It is `None` if nothing of the request is stored.
    receipt: Option<Receipt>,
    at: u64,
    spans: SpanRequest,
}

impl Unsynced {
    fn outcome(&self, store: &Store) -> Outcome {
        self.receipt.map_or(Outcome::Synced, |receipt| store.outcome(receipt))
    }
}

/// The held requests in the order of their appends.
#[derive(Default)]
pub(super) struct UnsyncedQueue {
    requests: VecDeque<Unsynced>,
    bytes: usize,
}

impl UnsyncedQueue {
    /// Whether the oldest request must leave, because its sync has ended or the queue is too large.
    fn is_due(&self, store: &Store) -> bool {
        let Some(oldest) = self.requests.front() else { return false };
        oldest.outcome(store) != Outcome::Pending || self.bytes > UNSYNCED_BYTES_MAX
    }
}

fn joined_body(frame: &IncomingFrame) -> Bytes {
    match &frame.body[..] {
        [only] => only.clone(),
        several => several.concat().into(),
    }
}

impl SpanRequest {
    fn bytes(&self) -> usize {
        size_of::<Unsynced>() + self.request.len() + self.stored.as_ref().map_or(0, Bytes::len)
    }
}

/// The locks are taken in the order of the fields.
pub(crate) struct Spans {
    pub(super) state: Mutex<SpanState>,
    unsynced: Mutex<UnsyncedQueue>,
    /// The metrics that are configured.
    counts: Mutex<Counted>,
    has_view: bool,
    is_member: bool,
    since: u64,
    new_facts: Notify,
}

impl Spans {
    pub(crate) fn new(config: &Config) -> Spans {
        let has_view = config.local_view.is_some();
        let state = Mutex::new(SpanState::new(has_view));
        let (unsynced, counts, new_facts) = Default::default();
        let is_member = config.cluster.as_ref().is_some_and(|cluster| cluster.enabled);
        Spans { state, unsynced, counts, has_view, is_member, since: now_ns(), new_facts }
    }

    pub(crate) fn counts(&self) -> Counted {
        *self.counts.lock()
    }

    fn is_active(&self) -> bool {
        self.has_view || !self.counts().is_empty()
    }

    /// Returns what to count of a frame that this gateway has received itself, or `None` if there is nothing.
    pub(crate) fn of_received(
        &self,
        incoming: &IncomingFrame,
        processed: &ProcessedFrame,
        stages: &Stages,
    ) -> Option<SpanRequest> {
        if incoming.kind != FrameKind::OtlpTraces || !self.is_active() {
            return None;
        }

        let kept = processed.modified.as_ref().unwrap_or(incoming);
        // Dropped spans are counted too, unless they cannot be redacted.
        if processed.tally.dropped_total() > 0
            && let Ok(edited) = stages.edit_spans(incoming)
        {
            let all = edited.as_ref().unwrap_or(incoming);
            let stored = Some(joined_body(kept));
            return Some(SpanRequest { request: joined_body(all), stored, intake_meta: all.intake_meta.clone() });
        }
        Some(SpanRequest { request: joined_body(kept), stored: None, intake_meta: kept.intake_meta.clone() })
    }

    /// Returns what to count of another gateway's frame. If `is_forwarded`, it also returns the payload to store
    /// instead, whose mark keeps the next gateway from counting it again.
    pub(crate) fn of_relayed(
        &self,
        frame: &Relayed<'_>,
        source: Source,
        is_forwarded: bool,
    ) -> Option<(SpanRequest, Option<MarkedPayload>)> {
        if !self.is_active() {
            return None;
        }
        let DecodedFrame { kind, mut intake_meta, raw } = frame.decode().ok()?;
        if kind != FrameKind::OtlpTraces {
            return None;
        }
        if source == Source::HandOver {
            // The leaving member has counted them, even those of its edges, which it has not marked.
            intake_meta.counted = Counted::ALL;
        }

        let mut marked = None;
        if is_forwarded && !intake_meta.counted.has(self.counts()) {
            let counted = intake_meta.counted.with(self.counts());
            let whole =
                [&envelope::header(kind, &IntakeMetadata { counted, ..intake_meta.clone() }), &raw[..]].concat();
            let raw_len = whole.len() as u32;
            let (codec, bytes) = frame_codec::recompress(frame.codec, whole.into());
            marked = Some(MarkedPayload { codec, raw_len, bytes });
        }
        Some((SpanRequest { request: raw, stored: None, intake_meta }, marked))
    }

    /// Returns what the journal needs of a request, unless only the local view counts it. `has_frame` says that the
    /// entry will follow a frame with the spans that `process` has kept.
    pub(super) fn input_of(&self, spans: &SpanRequest, has_frame: bool) -> Option<SpanInput> {
        let counted = spans.intake_meta.counted;
        if counted.has(self.counts()) {
            return None;
        }

        let has_dropped = spans.stored.is_some() || !has_frame;
        let mut payload = Vec::new();
        // The entry needs its own copy of the spans only if a replay cannot read them all from the preceding frame.
        if has_dropped {
            payload = envelope::header(FrameKind::OtlpTraces, &spans.intake_meta);
            payload.extend(self.state.lock().analyzer.essentials(&spans.request));
        }
        Some(SpanInput {
            payload: payload.into(),
            is_in_span_metrics: counted.has(Counted::SPAN_METRICS),
            is_in_graph: counted.has(Counted::SERVICE_GRAPH),
            has_dropped,
        })
    }

    /// The journal needs the queue in the order of the WAL, so this lock is held across the append. If only the local
    /// view counts, there is no journal, and this returns `None` so that the shards append in parallel.
    pub(super) fn lock_queue_for_append(&self) -> Option<MutexGuard<'_, UnsyncedQueue>> {
        let has_journal = !self.counts().is_empty();
        if has_journal { Some(self.unsynced.lock()) } else { None }
    }

    /// Holds a request until its frame is synced. `at` is the time in its entry of the journal, `result` is that of its
    /// append, and `early_lock` comes from [`Spans::lock_queue_for_append`].
    pub(super) fn hold<'a>(
        &'a self,
        spans: SpanRequest,
        at: u64,
        result: AppendResult,
        early_lock: Option<MutexGuard<'a, UnsyncedQueue>>,
    ) {
        let mut unsynced = early_lock.unwrap_or_else(|| self.unsynced.lock());

        let receipt = match result {
            AppendResult::New(receipt) => Some(receipt),
            AppendResult::Dropped => None,
            // The request is a repeat, or will be sent again.
            _ => return,
        };
        unsynced.bytes += spans.bytes();
        unsynced.requests.push_back(Unsynced { receipt, at, spans });
    }
}

pub(crate) struct MarkedPayload {
    pub(crate) codec: Codec,
    pub(crate) raw_len: u32,
    pub(crate) bytes: Bytes,
}

impl Derived {
    /// Applies `span_metrics` and `service_graph`. A section whose series are unchanged keeps its counts.
    pub(crate) fn configure_spans(&self, config: &Config) {
        let settings = config.span_settings(&self.store.directory().node().to_string());
        let spans = &self.spans;
        *spans.counts.lock() = settings.counts();
        let state = &mut *spans.state.lock();
        state.calls = settings.calls.clone();
        state.unwritten.extend(state.analyzer.configure(settings, now_ns()));
        state.span_metrics_schedule =
            config.span_metrics.as_ref().map(|it| Schedule::after(state.span_metrics_schedule, it.series.interval));
        state.graph_schedule =
            config.service_graph.as_ref().map(|it| Schedule::after(state.graph_schedule, it.series.interval));
    }

    /// Counts the held requests that are synced by now, and forgets those that the disk has refused.
    pub(crate) fn count_synced_spans(&self) {
        let spans = &self.spans;
        while spans.unsynced.lock().is_due(&self.store) {
            // A request leaves the queue and is counted under one lock, so that the positions match the state.
            let mut state = spans.state.lock();
            let mut unsynced = spans.unsynced.lock();
            // Another thread may have taken the request since the check above.
            if !unsynced.is_due(&self.store) {
                return;
            }
            let Some(held) = unsynced.requests.pop_front() else { return };
            unsynced.bytes -= held.spans.bytes();
            drop(unsynced);

            if held.outcome(&self.store) != Outcome::Refused {
                let SpanRequest { request, stored, intake_meta } = &held.spans;
                let input = Input { request, intake_meta, stored: stored.as_deref(), counted: intake_meta.counted };
                state.analyzer.read(&input, held.at);
                state.has_changed = true;
                spans.new_facts.notify_one();
            }
        }
    }

    /// Returns the first frame of each WAL whose spans the locked state lacks.
    pub(super) fn counted_positions(&self, _locked: &SpanState) -> Positions {
        let unsynced = self.spans.unsynced.lock();
        let shards = self.store.shards(Signal::Traces).iter().chain(self.store.shards(Signal::Metrics));
        let position = |shard: &crate::SignalLog| {
            let first_held = unsynced.requests.iter().find_map(|held| held.receipt?.seq_in(shard));
            (shard.log.name().to_owned(), first_held.unwrap_or_else(|| shard.log.end().0))
        };
        shards.map(position).collect()
    }

    /// Appends a step that has just been applied to the locked state. If that fails, a crash undoes the step.
    fn journal_step(&self, state: &SpanState, step: SpanStep, at: u64) -> Option<Receipt> {
        let log = self.store.log_for(Signal::Metrics).ok()?;
        let entry = Entry { span_step: Some(step), positions: self.counted_positions(state), at, ..Entry::default() };
        let is_urgent = false;
        self.append_entry(log, &entry.payload(), is_urgent).ok()
    }

    /// Whether the journal needs the steps of halves, and has space for them.
    fn journals_halves(&self) -> bool {
        self.spans.counts().has(Counted::SERVICE_GRAPH) && !self.is_export_blocked()
    }

    async fn sync_step(&self, receipt: Option<Receipt>) {
        if let Some(receipt) = receipt {
            self.store.urge(receipt);
            // The state in memory has the step, so a failed sync matters only if a crash follows.
            let _ = self.store.wait_synced(receipt).await;
        }
    }

    /// Whether this gateway pairs the halves of calls, for the service graph or the local view.
    pub fn pairs_calls(&self) -> bool {
        self.spans.has_view || self.spans.counts().has(Counted::SERVICE_GRAPH)
    }

    /// See [`Analyzer::take_foreign`]. The removal is synced, so that a crash lets no second member count a call.
    pub async fn take_foreign_halves(&self, owner: impl Fn(u64) -> Option<usize>, bytes_max: usize) -> Vec<Batch> {
        self.count_synced_spans();
        let (batches, receipt) = self.remove_foreign_halves(&owner, bytes_max);
        self.sync_step(receipt).await;
        batches
    }

    /// Returns the halves of the traces that other members own, and the receipt of the step if one was appended.
    fn remove_foreign_halves(
        &self,
        owner: &impl Fn(u64) -> Option<usize>,
        bytes_max: usize,
    ) -> (Vec<Batch>, Option<Receipt>) {
        let state = &mut *self.spans.state.lock();
        let at = now_ns();
        // The journal needs the hashes of those traces, so they are collected while the analyzer asks for their owners.
        let traces = RefCell::new(BTreeSet::new());
        let noting_owner = |trace| {
            let member = owner(trace)?;
            traces.borrow_mut().insert(trace);
            Some(member)
        };
        let batches = state.analyzer.take_foreign(noting_owner, bytes_max, at);
        if batches.is_empty() || !self.journals_halves() {
            return (batches, None);
        }

        let step = SpanStep { sent_traces: traces.take().into_iter().collect(), ..SpanStep::default() };
        (batches, self.journal_step(state, step, at))
    }

    /// See [`Analyzer::receive`]. It returns when the halves are synced.
    pub async fn receive_halves(&self, batch: &[u8]) -> bool {
        let receipt = {
            let state = &mut *self.spans.state.lock();
            let at = now_ns();
            let is_accepted = state.analyzer.receive(batch, at);
            state.has_changed |= batch != Batch::EMPTY;
            if !is_accepted || batch == Batch::EMPTY || !self.journals_halves() {
                return is_accepted;
            }
            self.journal_step(state, SpanStep { received: batch.to_vec(), ..SpanStep::default() }, at)
        };
        self.sync_step(receipt).await;
        true
    }

    /// Resolves the halves whose time is up, and appends the metrics that are due. With `is_last`, all that have
    /// changed are due. Calls must not overlap, because the points of a series must stay in order.
    pub(crate) async fn export_span_metrics(&self, is_last: bool, append: AppendPoints<'_>) {
        let spans = &self.spans;
        self.count_synced_spans();
        let exports = self.take_due_points(is_last);
        spans.new_facts.notify_one();

        if exports.is_empty() {
            return;
        }

        let frames = exports.into_iter().map(|export| frame_of(export, Source::SpanMetrics)).collect();
        let last_group = self.append_in_groups(frames, append).await;
        self.journal_step(&spans.state.lock(), SpanStep { has_written: true, ..SpanStep::default() }, now_ns());
        self.sync_and_count_exports(last_group).await;
    }

    /// Returns the step that expires halves and makes the due exports, and advances the schedules of those.
    fn plan_export(&self, state: &mut SpanState, is_last: bool) -> SpanStep {
        let is_forced = is_last && state.has_changed;
        if is_forced {
            state.has_changed = false;
        }

        // A member that stops may never return, so it resolves all halves now. A gateway without a cluster keeps
        // them, because their partners may come after the restart.
        let expires_all = is_last && self.spans.is_member;
        let mut step = SpanStep { expires: true, expires_all, ..SpanStep::default() };
        if self.is_export_blocked() {
            return step;
        }

        if let Some(schedule) = &mut state.span_metrics_schedule {
            step.exports_span_metrics = schedule.advance_if_due(is_forced);
        }
        if let Some(schedule) = &mut state.graph_schedule {
            step.exports_graph = schedule.advance_if_due(is_forced);
        }
        step
    }

    fn take_due_points(&self, is_last: bool) -> Vec<Export> {
        let state = &mut *self.spans.state.lock();
        let step = self.plan_export(state, is_last);

        let at = now_ns();
        let waiting = state.analyzer.statistics().waiting;
        state.apply(&step, at);
        let statistics = state.analyzer.statistics();
        self.store.telemetry().span_metrics().update(statistics);

        let has_expired_halves = statistics.waiting != waiting;
        if !state.unwritten.is_empty() || (has_expired_halves && self.journals_halves()) {
            self.journal_step(state, step, at);
        }
        std::mem::take(&mut state.unwritten)
    }

    /// Returns the source of the requests and calls that the local view counts. There may be only one.
    pub fn subscribe_to_spans(&self) -> Subscription {
        Subscription { spans: self.spans.clone(), taken_at: None }
    }
}

/// Delivers the [`Facts`] of all spans that this process has accepted, if `local_view` is configured.
pub struct Subscription {
    spans: Arc<Spans>,
    taken_at: Option<Instant>,
}

impl Subscription {
    /// Returns the time from which appended frames are covered, in Unix nanoseconds.
    pub fn since(&self) -> u64 {
        self.spans.since
    }

    /// Returns a new analyzer for the frames before [`Subscription::since`], which recognises calls in the same way.
    pub fn analyzer(&self) -> Analyzer {
        let mut analyzer = Analyzer::for_view(fastrand::u64(..));
        let calls = self.spans.state.lock().calls.clone();
        analyzer.configure(Settings { calls, ..Settings::default() }, now_ns());
        analyzer
    }

    /// Waits for further facts. This is cancel safe, and needs a runtime with timers.
    pub async fn next(&mut self) -> Facts {
        if let Some(at) = self.taken_at {
            tokio::time::sleep_until((at + FACTS_INTERVAL).into()).await;
        }
        loop {
            let facts = self.spans.state.lock().analyzer.take_facts();
            if !facts.is_empty() {
                self.taken_at = Some(Instant::now());
                return facts;
            }
            self.spans.new_facts.notified().await;
        }
    }
}

#[cfg(test)]
mod tests;
