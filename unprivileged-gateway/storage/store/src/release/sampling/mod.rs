//! What tail sampling needs of the store (ADR 41).
//!
//! A new frame of traces is marked as delivered for each destination that samples. The destination's sampler has a
//! cursor of its own, and appends copies of the kept spans as a release does. Debug lines that follow their traces are
//! copied in the same way.
//!
//! Invariant: a sampler's cursor is removed only after every span that it has not decided has been copied.

mod copier;
mod journal;
mod passed_on;
mod samplers;
mod survey;

pub use copier::{Copied, Copier, FrameRole};
pub use journal::{Journal, JournalPosition};
pub(crate) use passed_on::{AppliedDecisions, Selection};
pub use samplers::{ExchangeError, Inbound, Peer, Peers, Samplers, TraceIndex};
pub use survey::Sample;

use crate::reader::BATCH_BYTES;
use crate::recipient::Recipient;
use crate::role::{Role, SAMPLER};
use crate::sampler_cursor::destination_of;
use crate::{Releases, SignalLog};
use config::{Config, Routing};
use logs::chunk::FileLabels;
use model::signal::Signal;
use std::sync::Arc;
use telemetry::now_ns;
use wal::{DestinationId, Disk};

impl Releases {
    pub fn samplers(&self) -> &Samplers {
        &self.samplers
    }

    /// Returns the directory of the sampler of the OTLP destination with this name.
    pub fn sampler_files(&self, name: &str) -> Arc<dyn Disk> {
        self.store.directory().volume().disk(&format!("{SAMPLER}/{name}"))
    }

    /// Removes the cursors of the samplers that are no longer configured, and the files of all but the configured ones.
    pub(crate) fn retire_samplers(self: &Arc<Self>, config: &Config) {
        *self.selections.lock() = config.send.all().map(|(name, to)| Selection::of(config, name, to)).collect();
        for shard in self.store.logs() {
            for cursor in shard.log.unconfigured().iter().filter(|id| Role::of(id) == Role::Sampler) {
                let has_copied_all = self.keep_undecided(shard, cursor);
                if has_copied_all {
                    // After a failure, the cursor is found again at the next reload or start.
                    let _ = shard.log.forget(cursor, now_ns());
                }
            }
        }

        self.retire_sampler_files(config);
    }

    /// Moves the directory of a renamed destination's sampler, and removes those that no sampler uses any more.
    fn retire_sampler_files(&self, config: &Config) {
        let volume = self.store.directory().volume();
        let sampled: Vec<_> = config.send.sampled().map(|(name, to, _)| (name, to)).collect();
        // After a failure, the directories are found again at the next reload or start.
        for name in volume.directories(SAMPLER).unwrap_or_default() {
            if sampled.iter().any(|(own, _)| **own == name) {
                continue;
            }
            let path = format!("{SAMPLER}/{name}");
            // The files only help with late spans, so a failure loses nothing.
            let _ = match sampled.iter().find(|(_, to)| to.common().was.as_ref() == Some(&name)) {
                Some((new, _)) => volume.rename_directory(&path, &format!("{SAMPLER}/{new}")),
                None => volume.remove_directory(&path),
            };
        }
    }

    /// Copies all spans that a sampler has not decided, and moves its cursor to the end. The sampler must have stopped.
    /// It blocks on the disk, and returns whether it has succeeded.
    pub(crate) fn keep_undecided(self: &Arc<Self>, shard: &SignalLog, cursor: &DestinationId) -> bool {
        let Some(destination) = destination_of(cursor) else { return false };
        let configured = self.selections.lock().iter().find(|it| it.recipient.is_named(destination.as_str())).cloned();
        let configured = configured.map(|it| (it.recipient, it.routing));
        let (recipient, routing) = configured.unwrap_or_else(|| (Recipient::named(&destination), Routing::default()));

        let result = copy_undecided(&Copier::new(self, shard, recipient, &routing, &FileLabels::default()), cursor);
        let is_urgent = true;
        shard.committer.wake(0, is_urgent);
        if let Err(error) = &result {
            tracing::error!(%destination, %error, "cannot send the spans that wait for tail sampling");
        }
        result.is_ok()
    }
}

/// Moves `cursor` to the end of the WAL. It passes each batch only after the copies of its undecided spans are synced.
fn copy_undecided(copier: &Copier, cursor: &DestinationId) -> Result<(), Box<dyn std::error::Error>> {
    let shard = copier.shard();
    // Nothing is copied of logs, or for a destination that the WAL no longer has. The cursor still moves.
    let is_needed = shard.signal == Signal::Traces && shard.log.cursor(copier.destination()).is_some();
    let mut reader = shard.log.reader(shard.log.cursor(cursor).unwrap_or_default().seq);
    // The reader sees only synced frames.
    let _synced = shard.log.commit(now_ns())?;
    loop {
        let wal::ReadBatch { mut frames, skipped } = reader.read(BATCH_BYTES)?;
        if frames.is_empty() && skipped.is_empty() {
            return Ok(());
        }
        let items = frames.iter().map(|frame| u64::from(frame.items)).sum();
        let is_last = reader.position() >= shard.log.stats().synced_seq;

        let mut had_undecided = false;
        let mut copy_seqs = Vec::new();
        for frame in &mut frames {
            if is_needed && copier.role(frame).is_undecided() {
                had_undecided = true;
                // The closure chooses every span.
                let copied = copier.copy(frame, &mut |_, _| Some(0)).map_err(|refusal| refusal.message)?;
                copy_seqs.extend(copied.unwrap_or_default().seqs);
            }
        }

        let _synced = shard.log.commit(now_ns())?;
        // A commit of another thread may have failed in the meantime.
        if copy_seqs.iter().any(|seq| shard.log.outcome(*seq) != wal::Outcome::Synced) {
            return Err("the WAL has failed to store some copies".into());
        }
        shard.log.advance(cursor, reader.position(), items, 0);
        // Copies extend the WAL, so after making any, another round must pass them.
        if is_last && !had_undecided {
            return Ok(());
        }
    }
}
