//! `gateway wal purge`: deletes the delivered records of a signal before their time.
//!
//! Only whole segments are deleted, so a delivered record stays while a destination needs a later one of its segment.
//! The counts are those of the records that were stored before the purge began.

use crate::incoming::Refusal;
use crate::{Role, SignalLog, Storage};
use api::PurgedRecords;
use model::signal::Signal;
use std::time::Duration;
use telemetry::now_ns;
use wal::{CommitFailed, DestinationId, Log, SegmentInfo};

/// A purge waits for this many intervals until the newest records are delivered.
const POLLS_MAX: usize = 150;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, thiserror::Error)]
pub enum PurgeError {
    #[error(transparent)]
    Wal(#[from] CommitFailed),
    #[error("cannot erase the resolved items of the quarantine: {0}")]
    Quarantine(Refusal),
    #[error("{0} has not saved its running sums, so nothing was deleted; try again")]
    UnsavedState(DestinationId),
}

impl Storage {
    /// Deletes the records, or without `is_confirmed` only counts them. It blocks on the disk and on the destinations.
    pub fn purge(&self, signal: Signal, is_confirmed: bool) -> Result<PurgedRecords, PurgeError> {
        let shards = self.store.shards(signal);
        let segments = Vec::from_iter(shards.iter().map(|shard| shard.log.segments()));
        if is_confirmed {
            self.store.quarantine().erase_resolved().map_err(PurgeError::Quarantine)?;
            let mut ends = Vec::new();
            for shard in shards {
                // Later records must not share a segment with these.
                shard.log.roll(now_ns())?;
                ends.push((shard, shard.log.end().0));
                for ledger in shard.ledgers().values() {
                    ledger.hurry();
                }
            }
            for _ in 0..POLLS_MAX {
                if ends.iter().all(|(shard, end)| behind(&shard.log, *end).is_empty() && unsaved(shard, *end).is_none())
                {
                    break;
                }
                telemetry::clock::sleep(POLL_INTERVAL);
            }
            if let Some(id) = ends.iter().find_map(|(shard, end)| unsaved(shard, *end)) {
                return Err(PurgeError::UnsavedState(id));
            }
            // This also saves the derived metrics, which keep the frames that follow their checkpoint.
            self.forget_derived(signal);
        }

        let mut purged = PurgedRecords::default();
        for (shard, segments) in shards.iter().zip(&segments) {
            purge_log(&shard.log, segments, is_confirmed, &mut purged)?;
        }
        purged.needed_by.sort();
        purged.needed_by.dedup();
        Ok(purged)
    }
}

/// Returns the destinations that need a frame before `end`, each with the first such frame.
fn behind(log: &Log, end: u64) -> Vec<(DestinationId, u64)> {
    let mut all = log.stats().destinations;
    all.retain(|destination| Role::of(&destination.id) != Role::View && destination.cursor.seq < end);
    all.into_iter().map(|destination| (destination.id, destination.cursor.seq)).collect()
}

/// Returns a destination that has passed the frames before `end`, and would need them to restore its encoders.
fn unsaved(shard: &SignalLog, end: u64) -> Option<DestinationId> {
    let has_passed =
        |id: &DestinationId| shard.is_configured(id) && shard.log.cursor(id).is_some_and(|it| it.seq >= end);
    let ledgers = shard.ledgers();
    ledgers.values().find(|ledger| has_passed(&ledger.id) && !ledger.has_saved_state(end)).map(|it| it.id.clone())
}

fn purge_log(
    log: &Log,
    segments: &[SegmentInfo],
    is_confirmed: bool,
    purged: &mut PurgedRecords,
) -> Result<(), CommitFailed> {
    let destinations = behind(log, u64::MAX);
    let mut first_kept = destinations.iter().map(|(_, seq)| *seq).min().unwrap_or(u64::MAX);
    if is_confirmed {
        log.purge(now_ns())?;
        first_kept = log.segments().first().map_or(u64::MAX, |segment| segment.seqs.start);
    }

    for SegmentInfo { seqs, items, offsets, .. } in segments {
        if seqs.end <= first_kept {
            purged.records += items.end - items.start;
            purged.bytes += offsets.end - offsets.start;
        } else {
            purged.kept_records += items.end - items.start;
        }
    }
    let end = segments.last().filter(|segment| segment.seqs.end > first_kept).map_or(0, |segment| segment.seqs.end);
    purged.needed_by.extend(destinations.iter().filter(|(_, seq)| *seq < end).map(|(id, _)| id.to_string()));
    Ok(())
}
