//! Lists, for each frame that a leaving member hands over, the traces whose records its samplers have sent (ADR 41).
//!
//! The successor then sends the records of a trace that is kept later, and none twice.
//!
//! Limitation: a frame lists at most [`SENT_TRACES_MAX`] traces. The records of further ones are sent twice.

use super::{Copier, FrameRole, Journal};
use crate::recipient::Recipient;
use crate::{Releases, SignalLog};
use config::{Config, DestinationRef, Routing};
use logs::chunk::FileLabels;
use model::signal::Signal;
use sampling::key;
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;
use wal::{DestinationId, Frame};

const SENT_TRACES_MAX: usize = 8_192;
/// A frame may get late decisions for this long after its `late_window`.
const MARGIN: Duration = Duration::from_secs(300);

/// What the copies for one destination depend on.
#[derive(Clone)]
pub(crate) struct Selection {
    pub(super) recipient: Recipient,
    pub(super) routing: Routing,
    files: Arc<FileLabels>,
    /// The name of the destination whose sampler decides, and its `late_window`.
    sampler: Option<(String, Duration)>,
}

impl Selection {
    pub(super) fn of(config: &Config, name: &str, to: DestinationRef<'_>) -> Selection {
        let id = DestinationId::new(to.kind().name(), name);
        let sampled = to.common().follow_traces.as_deref().unwrap_or(id.as_str());
        let settings = config.send.find(sampled).and_then(|sampled| sampled.facts().tail_sampling);
        let sampler = sampled.split_once('/').zip(settings).map(|((_, name), it)| (name.to_owned(), it.late_window));

        let files = crate::reader::file_lines::labels(config);
        Selection { recipient: Recipient::new(config, &id), routing: to.routing(), files, sampler }
    }
}

/// The decisions that one sampler has applied to one WAL.
pub(crate) struct AppliedDecisions {
    copier: Copier,
    passed_seq: u64,
    /// No late decision concerns the frames before this time of the wall clock.
    since_ns: u64,
    /// The keys of the kept traces whose records have been copied.
    keys: HashSet<u64>,
}

impl AppliedDecisions {
    /// The samplers must have stopped.
    pub(crate) fn all(releases: &Arc<Releases>, shard: &SignalLog) -> Vec<AppliedDecisions> {
        if !matches!(shard.signal, Signal::Traces | Signal::Logs) {
            return Vec::new();
        }
        let selections = releases.selections.lock();
        selections.iter().filter_map(|selection| AppliedDecisions::read(releases, shard, selection)).collect()
    }

    /// Returns `None` if the destination has no sampler in this WAL, or its journal is unreadable.
    fn read(releases: &Arc<Releases>, shard: &SignalLog, selection: &Selection) -> Option<AppliedDecisions> {
        let Selection { recipient, routing, files, sampler } = selection;
        let clock = releases.store.telemetry().clock();
        let (name, late_window) = sampler.as_ref()?;
        let copier = Copier::new(releases, shard, recipient.clone(), routing, files);
        let passed_seq = shard.log.cursor(copier.cursor())?.seq;

        let window = *late_window + MARGIN;
        let since_ms = clock.now_ms().saturating_sub(2 * window.as_millis() as u64);
        let keys = Journal::open(releases.sampler_files(name)).and_then(|journal| journal.applied_since(since_ms));
        let warn =
            |error: &_| tracing::warn!(%error, "cannot read the journal of tail sampling; spans may be sent twice");
        let keys = keys.inspect_err(warn).ok()?;
        Some(AppliedDecisions { copier, passed_seq, since_ns: clock.earliest_within(window.as_nanos() as u64), keys })
    }

    /// Returns the entry of [`model::envelope::IntakeMetadata::sent`], if the sampler has passed the frame.
    pub(crate) fn sent_from(&self, frame: &Frame) -> Option<(String, Vec<u32>)> {
        if frame.seq >= self.passed_seq || frame.appended_at < self.since_ns {
            return None;
        }
        let frame = &mut frame.clone();
        let role = self.copier.role(frame);
        if role == FrameRole::Foreign {
            return None;
        }

        let mut sent: BTreeSet<u32> = self.copier.sent_from(frame).into_iter().flatten().collect();
        self.copier.visit(frame, &mut |id, _| {
            if sent.len() < SENT_TRACES_MAX && (role == FrameRole::Released || self.keys.contains(&key(id))) {
                sent.insert(key(id) as u32);
            }
            None
        });
        Some((self.copier.destination().to_string(), sent.into_iter().collect()))
    }
}
