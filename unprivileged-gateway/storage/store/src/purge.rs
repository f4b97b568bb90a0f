//! `gateway wal purge`: deletes the delivered records of a signal before their time.
//!
//! Only whole segments are deleted, so a delivered record stays while a destination needs a later one of its segment.

use crate::{Role, Storage};
use api::PurgedRecords;
use model::signal::Signal;
use telemetry::now_ns;
use wal::{CommitFailed, Log, SegmentInfo};

impl Storage {
    /// Deletes the records, or without `is_confirmed` only counts them. It blocks on the disk.
    pub fn purge(&self, signal: Signal, is_confirmed: bool) -> Result<PurgedRecords, CommitFailed> {
        if is_confirmed {
            // The derived metrics keep the frames that follow their checkpoint.
            self.derived.save();
        }
        let mut purged = PurgedRecords::default();
        for shard in self.store.shards(signal) {
            purge_log(&shard.log, is_confirmed, &mut purged)?;
        }
        purged.needed_by.sort();
        purged.needed_by.dedup();
        Ok(purged)
    }
}

fn purge_log(log: &Log, is_confirmed: bool, purged: &mut PurgedRecords) -> Result<(), CommitFailed> {
    let segments = log.segments();
    let mut destinations = log.stats().destinations;
    destinations.retain(|destination| Role::of(&destination.id) != Role::View);
    let mut first_kept = destinations.iter().map(|destination| destination.cursor.seq).min().unwrap_or(u64::MAX);
    if is_confirmed {
        log.purge(now_ns())?;
        first_kept = log.segments().first().map_or(u64::MAX, |segment| segment.seqs.start);
    }

    for SegmentInfo { seqs, items, offsets, .. } in &segments {
        if seqs.end <= first_kept {
            purged.records += items.end - items.start;
            purged.bytes += offsets.end - offsets.start;
        } else {
            purged.kept_records += items.end - items.start;
        }
    }
    let end = segments.last().filter(|segment| segment.seqs.end > first_kept).map_or(0, |segment| segment.seqs.end);
    let behind = destinations.iter().filter(|destination| destination.cursor.seq < end);
    purged.needed_by.extend(behind.map(|destination| destination.id.to_string()));
    Ok(())
}
