//! Holds the series of the stages `metric` and `sum` and those of [`spans`], and appends their points (ADR 45).
//!
//! The series live here and not in the stages, so they survive a reload. [`Derived`] owns them and its checkpoint. It
//! may append to the WALs of [`Store`], read them at a start and pin their frames, but it never moves a cursor.
//!
//! A request's *contribution* is the values that the stages `metric` have measured in it, and its samples for the
//! stages `sum`. An *export* turns the state of series into points, at the interval of their stage.
//!
//! Invariant: what a request adds to the series is appended with its records, as a frame of the [`journal`], so one
//! sync covers both. A [`checkpoint`] and the frames after it give the same series again after a crash.
//!
//! Limitation: a request whose sync fails counts again in a stage `metric` when its sender repeats it.

mod checkpoint;
mod forget;
mod journal;
mod span_state;
pub mod spans;
mod sums;

use crate::append::{PENDING_BYTES_MAX, SUM_PEER};
use crate::contribution::Contribution;
use crate::incoming::{IncomingFrame, Refusal, RefusalReason, unavailable};
use crate::{AppendResult, Receipt, SignalLog, Store};
use config::Config;
use journal::{Entry, Positions};
use metrics::derived::{Export, Instruments};
use metrics::sum::{self, Change, Identity, Registry, SeriesAggregator};
use model::envelope::{FrameKind, IntakeMetadata};
use model::signal::Signal;
use parking_lot::{Mutex, MutexGuard};
use spans::{SpanRequest, Spans};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use telemetry::source::Source;
use telemetry::{now, now_ns};
use wal::{Disk, NewFrame};

/// Sums that a start has restored write no point for this long, so that the senders can repeat their requests.
const RESUME_MS: u64 = 10_000;
/// The frames of one sync must stay below the size at which the disk counts as slow.
const SYNC_BYTES: usize = PENDING_BYTES_MAX / 4;

/// The time of the next export of a table, and its interval.
#[derive(Clone, Copy)]
pub(crate) struct Schedule {
    due: Instant,
    interval: Duration,
}

impl Schedule {
    /// A reload does not postpone the export that `old` has planned.
    pub(crate) fn after(old: Option<Schedule>, interval: Duration) -> Schedule {
        let due = now() + interval;
        Schedule { due: old.map_or(due, |old| old.due.min(due)), interval }
    }

    /// Returns whether an export is due, and if so schedules the next one.
    pub(crate) fn advance_if_due(&mut self, is_forced: bool) -> bool {
        let is_due = is_forced || self.due <= now();
        if is_due {
            self.due = (self.due + self.interval).max(now());
        }
        is_due
    }
}

/// The state of the stages `metric`.
struct Measured {
    instruments: Instruments,
    schedules: BTreeMap<String, Schedule>,
    /// The last values of the series that a reload has ended, and points that wait for a checkpoint or for the WAL.
    unwritten: Vec<Export>,
    /// Whether anything has been counted since the last forced export.
    has_changed: bool,
    /// The signal of each stage.
    signals: BTreeMap<String, Signal>,
}

/// The state of the stages `sum`.
struct Sums {
    aggregator: SeriesAggregator,
    /// The labels that each stage `sum` removes, separated by commas.
    stages: BTreeMap<String, String>,
    bytes_max: usize,
    is_full: bool,
    is_clustered: bool,
    /// Whether other members own some sums.
    is_shared: bool,
    /// The time of the steady clock from which points are written.
    resumes_ms: u64,
}

impl Sums {
    /// After a crash, other members have continued the sums. New samples wait until those have come back, because the
    /// increase since the last sample here would otherwise count twice.
    fn holds_samples(&self, now_ms: u64) -> bool {
        self.is_clustered && now_ms < self.resumes_ms
    }
}

/// Passes a frame of points through the stages, and appends it.
type AppendPoints<'a> = &'a (dyn Fn(&IncomingFrame) -> Result<AppendResult, Refusal> + Sync);

/// The metrics that are derived from records. The locks are taken in the order of the fields.
pub struct Derived {
    store: Store,
    saved: Mutex<checkpoint::Saved>,
    pub(crate) spans: Arc<Spans>,
    sums: Mutex<Sums>,
    measured: Mutex<Measured>,
    /// What the stages `sum` have admitted, here and on other members. The running stages share it.
    pub(crate) registry: Arc<Mutex<Registry>>,
    /// Without a checkpoint a start does not read the journal, so contributions to the stages are refused.
    has_checkpoint: AtomicBool,
    /// Whether so many samples of sums wait that further ones are refused.
    is_behind: AtomicBool,
    disk: Arc<dyn Disk>,
}

/// A request's entry for the journal, ready to be appended.
struct PreparedEntry<'a> {
    entry: Entry,
    /// The encoded entry, or `None` if the request needs no frame in the journal.
    payload: Option<Vec<u8>>,
    locked: LockedStages<'a>,
}

/// The state that an entry changes. It stays locked from before the append until the change is applied, so that a
/// checkpoint includes both the frame and its change, or neither.
enum LockedStages<'a> {
    Neither,
    Measured(MutexGuard<'a, Measured>),
    Sums(MutexGuard<'a, Sums>),
}

/// The points that have been taken from the stages `metric`, and are not appended yet.
struct DueExports {
    exports: Vec<Export>,
    /// The journal's note of these exports.
    entry: Entry,
    /// The last frame of each WAL whose values the points may include.
    newest_frames: Vec<Receipt>,
}

/// Returns `None` if the WAL has no position, or no frame before it.
fn last_frame_before(shard: &SignalLog, positions: &Positions) -> Option<Receipt> {
    let seq = positions.get(shard.log.name())?.checked_sub(1)?;
    Some(Receipt::new(shard, seq))
}

/// A frame of derived metrics whose sync is outstanding.
struct AppendedExport {
    result: Result<AppendResult, Refusal>,
    source: Source,
    items: u64,
    bytes: u64,
}

impl AppendedExport {
    fn of(frame: &IncomingFrame, result: Result<AppendResult, Refusal>) -> AppendedExport {
        let bytes = frame.body.iter().map(|part| part.len() as u64).sum();
        AppendedExport { result, source: frame.source, items: frame.items.into(), bytes }
    }
}

impl Derived {
    pub(crate) fn open(store: &Store, config: &Config) -> Derived {
        let directory = store.directory();
        let clock = store.telemetry().clock();
        let own = directory.node().to_string();
        let cluster = config.cluster.as_ref().filter(|cluster| cluster.enabled);
        let shared = cluster.map_or_else(|| own.clone(), |cluster| cluster.name.clone());
        let sums = Sums {
            aggregator: SeriesAggregator::new(Identity::new(own, shared)),
            stages: BTreeMap::new(),
            bytes_max: 0,
            is_full: false,
            is_clustered: cluster.is_some(),
            is_shared: false,
            resumes_ms: 0,
        };
        let measured = Measured {
            instruments: Instruments::new(fastrand::u64(..)),
            schedules: BTreeMap::new(),
            unwritten: Vec::new(),
            has_changed: false,
            signals: BTreeMap::new(),
        };
        let derived = Derived {
            store: store.clone(),
            saved: Mutex::default(),
            spans: Arc::new(Spans::new(config)),
            sums: Mutex::new(sums),
            measured: Mutex::new(measured),
            registry: Arc::default(),
            has_checkpoint: AtomicBool::default(),
            is_behind: AtomicBool::default(),
            disk: directory.volume().disk(""),
        };

        derived.registry.lock().advance(clock.now_ms());
        derived.load(clock.now_ms());
        derived
    }

    /// Delays the next points by [`RESUME_MS`]. Call it when the sums have been restored.
    pub(crate) fn resume(&self, now_ms: u64) {
        let mut sums = self.sums.lock();
        if !sums.aggregator.is_empty() {
            sums.resumes_ms = now_ms + RESUME_MS;
        }
    }

    /// Whether a stage `metric` applies to a signal.
    pub(crate) fn measures(&self, signal: Signal) -> bool {
        self.measured.lock().signals.values().any(|measured| *measured == signal)
    }

    /// Refuses the metrics of senders while the sums cannot keep up.
    pub(crate) fn check_backlog(&self, incoming: &IncomingFrame) -> Result<(), Refusal> {
        let is_own = matches!(incoming.source, Source::Process | Source::SpanMetrics);
        if incoming.signal == Signal::Metrics && !is_own && self.is_behind.load(Relaxed) {
            let message = "too many samples wait for their sums; if this lasts, raise `memory.state`";
            return Err(unavailable(RefusalReason::SumsBehind, message.to_owned()));
        }
        Ok(())
    }

    /// Whether a contribution must be stored. Values are of no use if a reload has just removed all stages.
    fn must_store(&self, Contribution { measured, summed }: &Contribution<'_>) -> bool {
        let has_values = measured.iter().any(|values| !values.is_empty());
        !summed.is_empty() || (has_values && !self.measured.lock().instruments.is_empty())
    }

    fn is_empty(&self) -> bool {
        let sums = self.sums.lock();
        self.spans.counts().is_empty()
            && sums.stages.is_empty()
            && sums.aggregator.is_empty()
            && self.measured.lock().instruments.is_empty()
    }

    /// Applies a change that may include *news*, which tell the registry what the stages `sum` have admitted.
    fn apply(&self, aggregator: &mut SeriesAggregator, mut change: Change) {
        if let Some(news) = change.news.take() {
            self.registry.lock().learn(&news);
        }
        aggregator.apply(change);
    }
}

pub fn frame_of(Export { tenant, request, points }: Export, source: Source) -> IncomingFrame {
    let intake_meta = IntakeMetadata { source: source.name().into(), tenant, ..Default::default() };
    metrics_frame(FrameKind::OtlpMetrics, intake_meta, request, points, source)
}

pub fn frame_of_sums(sum::Export { origin, request, items, .. }: sum::Export) -> IncomingFrame {
    let kind = if origin.target.is_some() { FrameKind::Series } else { FrameKind::OtlpMetrics };
    let peer = [SUM_PEER, &origin.target.unwrap_or_default()].concat();
    let intake_meta = IntakeMetadata { peer, source: origin.source, tenant: origin.tenant, ..Default::default() };
    metrics_frame(kind, intake_meta, request, items, Source::Process)
}

fn metrics_frame(kind: FrameKind, meta: IntakeMetadata, request: Vec<u8>, items: u32, source: Source) -> IncomingFrame {
    let intake_meta = IntakeMetadata { received_at: now_ns(), ..meta };
    IncomingFrame {
        signal: Signal::Metrics,
        kind,
        items,
        intake_meta,
        body: vec![request.into()],
        source,
        origin: None,
    }
}

impl Derived {
    /// Applies the stages of `config`, and saves a checkpoint, because the journal records no settings. It blocks.
    pub(crate) fn configure(&self, config: &Config) {
        self.configure_spans(config);
        self.configure_sums(config);
        self.configure_measured(config);
        self.save();
    }

    fn configure_sums(&self, config: &Config) {
        let sums = &mut *self.sums.lock();
        let earlier = std::mem::take(&mut sums.stages);
        for stage in &config.process {
            if let Some(sum) = &stage.sum {
                sums.stages.insert(stage.name.clone(), sum.without.join(","));
            }
        }

        for (stage, labels) in &earlier {
            if sums.stages.get(stage) != Some(labels) {
                sums.aggregator.end_gauges(stage, self.store.telemetry().clock().now_ms());
            }
        }

        sums.bytes_max = config.memory_of_sums() as usize;
        self.note_memory(sums);
    }

    fn configure_measured(&self, config: &Config) {
        let Measured { instruments, schedules, unwritten, signals, .. } = &mut *self.measured.lock();
        let stages = config.process.iter().filter(|stage| stage.metric.is_some());
        *signals = stages.filter_map(|stage| Some((stage.name.clone(), stage.signal.iter().next()?))).collect();
        let node = self.store.directory().node().to_string();
        let last_values = instruments.configure(config.instruments(&node), now_ns());
        unwritten.extend(last_values);

        let earlier = std::mem::take(schedules);
        for stage in &config.process {
            if let Some(metric) = &stage.metric {
                let schedule = Schedule::after(earlier.get(&stage.name).copied(), metric.interval);
                schedules.insert(stage.name.clone(), schedule);
            }
        }
    }

    /// Stores what a request adds to the derived metrics, and counts it if the request is new.
    ///
    /// `append_request` writes to the WAL. It gets the payload of the journal's frame, if the request needs one.
    /// `has_frame` says that it stores the request's records too.
    pub(crate) fn contribute(
        &self,
        contribution: Contribution<'_>,
        spans: Option<SpanRequest>,
        has_frame: bool,
        append_request: impl FnOnce(Option<&[u8]>) -> Result<AppendResult, Refusal>,
    ) -> Result<AppendResult, Refusal> {
        let has_spans = spans.is_some();
        let result = self.append_and_apply(contribution, spans, has_frame, append_request);
        if has_spans {
            self.count_synced_spans();
        }
        result
    }

    /// Builds the request's entry, appends it, and then applies it to the stages and queues the spans.
    fn append_and_apply(
        &self,
        contribution: Contribution<'_>,
        spans: Option<SpanRequest>,
        has_frame: bool,
        append_request: impl FnOnce(Option<&[u8]>) -> Result<AppendResult, Refusal>,
    ) -> Result<AppendResult, Refusal> {
        let mut entry = Entry::default();
        let mut queue_lock = None;
        if let Some(spans) = &spans {
            entry.at = now_ns();
            entry.spans = self.spans.input_of(spans, has_frame);
            queue_lock = self.spans.lock_queue_for_append();
        }
        let spans_at = entry.at;
        let PreparedEntry { entry, payload, locked } = self.prepare_entry(contribution, entry)?;

        let result = append_request(payload.as_deref())?;

        match result {
            AppendResult::New(_) => self.apply_and_unlock(entry, locked),
            _ => drop(locked),
        }
        drop(payload);
        // Spans are counted only after their sync, so they wait in a queue until then.
        if let Some(spans) = spans {
            self.spans.hold(spans, spans_at, result, queue_lock);
        }
        Ok(result)
    }

    /// Adds a contribution to an entry that has only its part for span metrics, and locks the state that it changes.
    fn prepare_entry(&self, contribution: Contribution<'_>, entry: Entry) -> Result<PreparedEntry<'_>, Refusal> {
        if !self.must_store(&contribution) {
            let payload = if entry.spans.is_some() { Some(entry.payload()) } else { None };
            return Ok(PreparedEntry { entry, payload, locked: LockedStages::Neither });
        }

        if !self.has_checkpoint.load(Relaxed) {
            let message =
                format!("cannot save the sums and metrics of `process` in {}; see the log", self.store.0.path);
            return Err(unavailable(RefusalReason::DiskFailed, message));
        }

        // A stage `sum` applies only to metrics, so a request with samples has neither values nor spans.
        if contribution.summed.is_empty() {
            Ok(self.prepare_values(&contribution, entry))
        } else {
            Ok(self.prepare_samples(contribution.summed))
        }
    }

    /// Adds the values for the stages `metric` to `entry`.
    fn prepare_values(&self, contribution: &Contribution<'_>, entry: Entry) -> PreparedEntry<'_> {
        let by_stage = contribution.measured.into_iter().flatten();
        let values = by_stage.map(|(stage, values)| (stage.to_string(), values.stored().clone()));
        let at = if entry.spans.is_some() { entry.at } else { now_ns() };
        let entry = Entry { measured: values.collect(), at, ..entry };
        let payload = Some(entry.payload());
        PreparedEntry { entry, payload, locked: LockedStages::Measured(self.measured.lock()) }
    }

    /// Makes an entry with the change that samples make to the sums.
    fn prepare_samples(&self, samples: Vec<sum::Part>) -> PreparedEntry<'_> {
        let now_ms = self.store.telemetry().clock().now_ms();
        let sums = self.sums.lock();
        let mut change = sums.aggregator.plan_samples(samples, sums.is_shared, now_ms);
        if sums.holds_samples(now_ms) {
            sums.aggregator.hold_all(&mut change);
        }
        let entry = Entry::of_sums(change);
        let payload = Some(entry.payload());
        PreparedEntry { entry, payload, locked: LockedStages::Sums(sums) }
    }

    /// Counts the values or the samples of an entry that has just been appended.
    fn apply_and_unlock(&self, entry: Entry, locked: LockedStages<'_>) {
        match locked {
            LockedStages::Neither => {}
            LockedStages::Measured(mut measured) => {
                measured.has_changed = true;
                for (stage, values) in &entry.measured {
                    measured.instruments.add(stage, values, entry.at);
                }
            }
            LockedStages::Sums(mut sums) => {
                // A change that is made of samples has no news for the registry.
                sums.aggregator.apply(entry.sums.unwrap_or_default());
                self.note_memory(&mut sums);
            }
        }
    }

    /// Appends a contribution whose records are not stored. `log` is the WAL of their signal, if that has one.
    pub(crate) fn contribute_alone(
        &self,
        contribution: Contribution<'_>,
        spans: Option<SpanRequest>,
        log: Option<&SignalLog>,
        source: Source,
    ) -> Result<AppendResult, Refusal> {
        let log = log.or_else(|| self.store.log_for(Signal::Metrics).ok());
        if let Some(log) = log
            && (spans.is_some() || self.must_store(&contribution))
        {
            self.store.check_capacity(log, source)?;
        }
        let has_frame = false;
        self.contribute(contribution, spans, has_frame, |payload| {
            let (Some(log), Some(payload)) = (log, payload) else { return Ok(AppendResult::Dropped) };
            self.append_entry(log, payload, source.is_urgent()).map(AppendResult::New)
        })
    }

    /// Appends a frame of the journal. The caller has checked the space, unless the frame is small.
    fn append_entry(&self, log: &SignalLog, payload: &[u8], is_urgent: bool) -> Result<Receipt, Refusal> {
        let raw_len = payload.len() as u32;
        let frame = NewFrame { parts: &[payload], raw_len, appended_at: now_ns(), ..NewFrame::default() };
        let appended = log.log.append_beyond_cap(frame).map_err(|refused| self.store.refusal(log, &refused))?;
        log.committer.wake(log.log.pending().bytes, is_urgent);

        let wal::Appended::New { seq } = appended else { unreachable!("a frame without an origin is always new") };
        Ok(Receipt::new(log, seq))
    }

    /// The deltas of an interval would be lost with a frame that is refused, so exports wait for space.
    fn is_export_blocked(&self) -> bool {
        let Ok(shard) = self.store.log_for(Signal::Metrics) else { return false };
        self.store.check_capacity(shard, Source::Process).is_err() || shard.log.stats().closed.is_some()
    }

    /// Appends the due points of the stages `metric`, and then notes the export in the journal. With `is_last`, all
    /// stages are due if anything has been counted.
    pub(crate) async fn export_measured(&self, is_last: bool, append: AppendPoints<'_>) {
        let DueExports { exports, entry, newest_frames } = self.take_due_exports(is_last);
        if exports.is_empty() {
            return;
        }

        // A point must not include values that a crash could take back.
        let mut has_failed = false;
        for receipt in newest_frames {
            self.store.urge(receipt);
            has_failed |= self.store.wait_synced(receipt).await.is_err();
        }
        if has_failed && self.awaits_checkpoint() {
            self.measured.lock().unwritten.splice(..0, exports);
            return;
        }

        let frames = exports.into_iter().map(|export| frame_of(export, Source::Process)).collect();
        let last_group = self.append_in_groups(frames, append).await;
        if let Ok(log) = self.store.log_for(Signal::Metrics) {
            // If this fails, so have the frames, and a restart writes their values again.
            let _ = self.append_entry(log, &entry.payload(), false);
        }
        self.sync_and_count_exports(last_group).await;
    }

    fn take_due_exports(&self, is_last: bool) -> DueExports {
        let mut entry = Entry { at: now_ns(), ..Entry::default() };
        let Measured { instruments, schedules, unwritten, has_changed, .. } = &mut *self.measured.lock();
        let must_wait = self.awaits_checkpoint();
        let can_export = !must_wait && !self.is_export_blocked();

        // At a shutdown, waiting points are offered to a blocked WAL too, so that they are counted as dropped.
        let takes_unwritten = can_export || (is_last && !must_wait);
        let mut exports = if takes_unwritten { std::mem::take(unwritten) } else { Vec::new() };
        if can_export {
            let is_forced = is_last && std::mem::take(has_changed);
            for (stage, schedule) in schedules {
                if schedule.advance_if_due(is_forced) {
                    instruments.export(stage, entry.at, &mut exports);
                    entry.exported.push(stage.clone());
                }
            }
        }
        self.store.telemetry().span_metrics().update_stages(instruments.statistics());

        entry.positions = self.positions();
        let newest_frames = self.store.logs().filter_map(|shard| last_frame_before(shard, &entry.positions)).collect();
        DueExports { exports, entry, newest_frames }
    }

    /// Appends frames in groups of [`SYNC_BYTES`], and waits for the sync of each group but the last. It returns that
    /// one for [`Derived::sync_and_count_exports`], so that the caller can first note the export in the journal.
    async fn append_in_groups(&self, frames: Vec<IncomingFrame>, append: AppendPoints<'_>) -> Vec<AppendedExport> {
        let mut frames = frames.into_iter().peekable();
        loop {
            let mut appended: Vec<AppendedExport> = Vec::new();
            let mut bytes = 0;
            while bytes < SYNC_BYTES
                && let Some(frame) = frames.next()
            {
                let export = AppendedExport::of(&frame, append(&frame));
                bytes += export.bytes as usize;
                appended.push(export);
            }

            if frames.peek().is_none() {
                return appended;
            }
            self.sync_and_count_exports(appended).await;
        }
    }

    /// Waits for the syncs of frames, and counts their points as accepted, or as dropped if they were refused.
    async fn sync_and_count_exports(&self, appended: Vec<AppendedExport>) {
        for AppendedExport { result, source, items, bytes } in appended {
            let synced = match result {
                Ok(AppendResult::New(receipt)) => {
                    // The next export, and the calls for other members, wait for this one.
                    self.store.urge(receipt);
                    self.store.wait_synced(receipt).await
                }
                other => other.map(drop),
            };
            match synced {
                Ok(()) => self.store.telemetry().accepted(source, Signal::Metrics, items, bytes),
                Err(refusal) => {
                    let source = source.name();
                    self.store.telemetry().dropped(
                        Signal::Metrics,
                        &format!("{source}_{}", refusal.reason.name()),
                        items,
                    );
                    tracing::warn!("dropping {items} points of `{source}`: {refusal}");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
