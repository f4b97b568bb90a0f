//! Holds the series of the stages `metric` and `sum`, and appends all metrics that the gateway derives (ADR 42).
//!
//! The series live here and not in the stages, so they survive a reload. What a stage has collected from a request is
//! added after the request's append.
//!
//! Limitations: a request whose sync fails is counted again when its sender repeats it. A crash loses what has not been
//! written yet. After an orderly stop the sums continue from a file, and the other metrics begin at zero.

use crate::append::SUM_PEER;
use crate::intake::IncomingFrame;
use crate::{AppendResult, Store};
use config::Config;
use metrics::derived::{Export, Instruments};
use metrics::sum::{self, Batch, Identity, Summer};
use model::envelope::{FrameKind, IntakeMetadata};
use model::signal::Signal;
use parking_lot::Mutex;
use process::Tally;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use telemetry::source::Source;
use telemetry::{now_ns, unix_ms};
use wal::{Directory, Disk, Durability};

/// The file in `storage.path` with the sums of a gateway that has stopped.
const SUMS_FILE: &str = "summed.bin";
/// The rules under which samples are counted that no sum has got.
const SUM_MEMORY: &str = "sum_memory";
const SUM_TIMEOUT: &str = "sum_peer_timeout";

/// The time of the next export of a table, and its interval.
#[derive(Clone, Copy)]
pub(crate) struct Schedule {
    due: Instant,
    interval: Duration,
}

impl Schedule {
    /// A reload does not postpone the export that `old` has planned.
    pub(crate) fn after(old: Option<Schedule>, interval: Duration) -> Schedule {
        let due = Instant::now() + interval;
        Schedule { due: old.map_or(due, |old| old.due.min(due)), interval }
    }

    pub(crate) fn take_turn(&mut self, is_forced: bool) -> bool {
        let is_due = is_forced || self.due <= Instant::now();
        if is_due {
            self.due = (self.due + self.interval).max(Instant::now());
        }
        is_due
    }
}

struct Measured {
    instruments: Instruments,
    schedules: BTreeMap<String, Schedule>,
    /// The last values of the series that a reload has ended.
    ended: Vec<Export>,
    /// Whether anything has been counted since the last forced export.
    has_changed: bool,
    signals: BTreeSet<Signal>,
}

pub(crate) struct Derived {
    measured: Mutex<Measured>,
    summer: Mutex<Summer>,
    /// The labels that each stage `sum` removes.
    sum_stages: Mutex<BTreeMap<String, Vec<String>>>,
    disk: Arc<dyn Disk>,
}

impl Derived {
    pub(crate) fn open(directory: &Directory, config: &Config) -> Derived {
        let own = directory.node().to_string();
        let cluster = config.cluster.as_ref().filter(|cluster| cluster.enabled);
        let shared = cluster.map_or_else(|| own.clone(), |cluster| cluster.name.clone());
        let mut summer = Summer::new(Identity { own, shared }, unix_ms());
        let disk = directory.volume().disk("");
        // The file must be gone before a sum moves on, or a crash would set its total back.
        if let Ok(saved) = disk.read_file(SUMS_FILE)
            && disk.remove(SUMS_FILE).is_ok()
            && !summer.receive(&saved, unix_ms())
        {
            tracing::warn!("failed to read {SUMS_FILE}; the sums of `process` begin at zero");
        }
        let instruments = Instruments::new(fastrand::u64(..));
        let measured = Measured {
            instruments,
            schedules: BTreeMap::new(),
            ended: Vec::new(),
            has_changed: false,
            signals: BTreeSet::new(),
        };
        Derived { measured: Mutex::new(measured), summer: Mutex::new(summer), sum_stages: Mutex::default(), disk }
    }

    /// Whether a stage `metric` applies to a signal.
    pub(crate) fn measures(&self, signal: Signal) -> bool {
        self.measured.lock().signals.contains(&signal)
    }
}

pub fn frame_of(Export { tenant, request, points }: Export, source: Source) -> IncomingFrame {
    let intake_meta = IntakeMetadata { source: source.name().into(), tenant, ..Default::default() };
    metrics_frame(FrameKind::OtlpMetrics, intake_meta, request, points, source)
}

pub fn frame_of_sums(sum::Export { origin, request, items }: sum::Export) -> IncomingFrame {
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

impl Store {
    pub(crate) fn configure_derived(&self, config: &Config) {
        let derived = &self.0.derived;
        let without = |stage: &config::Stage| Some((stage.name.clone(), stage.sum.as_ref()?.without.clone()));
        let sum_stages: BTreeMap<_, _> = config.process.iter().filter_map(without).collect();
        let earlier = std::mem::replace(&mut *derived.sum_stages.lock(), sum_stages.clone());
        for (stage, _) in earlier.iter().filter(|(stage, labels)| sum_stages.get(*stage) != Some(labels)) {
            derived.summer.lock().end_gauges(stage);
        }
        let Measured { instruments, schedules, ended, signals, .. } = &mut *derived.measured.lock();
        *signals = config.process.iter().filter(|it| it.metric.is_some()).map(|it| it.signal.signal()).collect();
        ended.extend(instruments.configure(config.instruments(&self.directory().node().to_string()), now_ns()));
        let schedule = |stage: &config::Stage| {
            let old = schedules.get(&stage.name).copied();
            Some((stage.name.clone(), Schedule::after(old, stage.metric.as_ref()?.interval)))
        };
        *schedules = config.process.iter().filter_map(schedule).collect();
    }

    /// Counts what the rules did to the records of a frame. Call it after the append.
    pub fn count_processed(&self, tally: &Tally, signal: Signal) {
        crate::process::count(tally, signal, self.telemetry());
        if !tally.measured.is_empty() {
            let mut measured = self.0.derived.measured.lock();
            measured.has_changed = true;
            for (stage, measurements) in &tally.measured {
                measured.instruments.add(stage, measurements, now_ns());
            }
        }
        if !tally.summed.is_empty() {
            let now_ms = unix_ms();
            let mut summer = self.0.derived.summer.lock();
            for part in &tally.summed {
                summer.add(part.clone(), now_ms);
            }
        }
    }

    /// Whether this gateway has a stage `sum`, and so can own sums.
    pub fn sums_series(&self) -> bool {
        !self.0.derived.sum_stages.lock().is_empty()
    }

    /// See [`Summer::take_foreign`].
    pub fn take_foreign_sums(&self, owner: impl Fn(u64) -> Option<usize>, bytes_max: usize) -> Vec<Batch> {
        self.0.derived.summer.lock().take_foreign(owner, bytes_max, unix_ms())
    }

    /// See [`Summer::work_alone`].
    pub fn keep_sums(&self) {
        self.0.derived.summer.lock().work_alone(unix_ms());
    }

    /// See [`Summer::receive`].
    pub fn receive_sums(&self, batch: &[u8]) -> bool {
        self.sums_series() && self.0.derived.summer.lock().receive(batch, unix_ms())
    }

    /// Counts the samples of a batch whose member has not responded.
    pub fn count_lost_sums(&self, samples: u64) {
        self.telemetry().dropped(Signal::Metrics, SUM_TIMEOUT, samples);
    }

    /// Writes the sums that no other member has taken to the disk, for the next start. It blocks.
    pub fn save_sums(&self) {
        let Some(batch) = self.take_foreign_sums(|_| Some(0), usize::MAX / 2).pop() else { return };
        if let Err(error) = self.0.derived.disk.replace_file(SUMS_FILE, &batch.bytes, Durability::Synced) {
            tracing::warn!(%error, "failed to write {SUMS_FILE}; the sums of `process` will begin at zero");
        }
    }

    /// Appends the metrics of the stages that are due, or with `is_last` all that have changed. Calls must not overlap,
    /// because the points of a series must stay in order.
    pub async fn export_stage_metrics(&self, is_last: bool) {
        let derived = &self.0.derived;
        let exports = {
            let Measured { instruments, schedules, ended, has_changed, .. } = &mut *derived.measured.lock();
            let is_forced = is_last && std::mem::take(has_changed);
            let mut exports = std::mem::take(ended);
            for (stage, schedule) in schedules {
                if schedule.take_turn(is_forced) {
                    instruments.export(stage, now_ns(), &mut exports);
                }
            }
            self.telemetry().span_metrics().update_stages(instruments.statistics());
            exports
        };
        let (sums, lost) = {
            let stages = derived.sum_stages.lock().clone();
            let mut summer = derived.summer.lock();
            (summer.export(|stage| stages.contains_key(stage), unix_ms()), summer.take_lost())
        };
        if lost > 0 {
            self.telemetry().dropped(Signal::Metrics, SUM_MEMORY, lost);
        }
        let frames = exports.into_iter().map(|export| frame_of(export, Source::Process));
        self.append_derived(frames.chain(sums.into_iter().map(frame_of_sums)).collect()).await;
    }

    /// Appends frames and waits for their syncs. A frame that is refused is dropped and counted.
    pub(crate) async fn append_derived(&self, frames: Vec<IncomingFrame>) {
        let mut frames = frames.into_iter().peekable();
        while frames.peek().is_some() {
            let mut appended = Vec::new();
            let mut bytes = 0;
            // The frames of one sync must stay below the size at which the disk counts as slow.
            while let Some(frame) = frames.next_if(|_| bytes < crate::append::PENDING_BYTES_MAX / 4) {
                let size: usize = frame.body.iter().map(|part| part.len()).sum();
                bytes += size;
                appended.push((self.append(&frame, None), frame.source, u64::from(frame.items), size as u64));
            }
            for (result, source, items, size) in appended {
                let synced = match result {
                    Ok(AppendResult::New(receipt)) => self.wait_synced(receipt).await,
                    other => other.map(drop),
                };
                let Err(refusal) = synced else {
                    self.telemetry().accepted(source, Signal::Metrics, items, size);
                    continue;
                };
                let source = source.name();
                self.telemetry().dropped(Signal::Metrics, &format!("{source}_{}", refusal.reason.name()), items);
                tracing::warn!("dropping {items} points of `{source}`: {refusal}");
            }
        }
    }
}
