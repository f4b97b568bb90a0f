//! Persists the state of a destination's translation (running sums or start times) across restarts.
//!
//! A checkpoint is named after the position from which it is valid. Invariants: a changed state is synced before the
//! cursor enters the next segment, and at startup the records of the cursor's segment are translated again without
//! being sent (ADR 16). Records that were handed over to another member leave no trace in the state.
//!
//! For example, segments begin at 100 and 200, and record 150 is the last of its segment to change the state.
//! Checkpoint 151 is written when record 200 is read. A restart with the cursor at 230 restores that checkpoint, and
//! translates records 200 to 229 again.
//!
//! Limitation: a checkpoint is written by the destination's own thread, which sends nothing meanwhile.

use model::Malformed;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use wal::{DestinationId, Disk, Durability, Log, Volume};

/// Where the state of one tenant is kept, and the position for which it is wanted.
#[derive(Clone)]
pub(crate) struct StatePlace {
    pub(crate) volume: Arc<dyn Volume>,
    pub(crate) directory: String,
    pub(crate) log: Log,
    pub(crate) id: DestinationId,
    pub(crate) position: u64,
    /// The state begins anew at this position, because the records before it were handed over.
    pub(crate) handed_over_upto: u64,
    /// It is set when the disk has failed to list or read checkpoints, so that the restored state may be wrong.
    pub(crate) has_failed: Arc<AtomicBool>,
}

impl StatePlace {
    fn disk(&self) -> Arc<dyn Disk> {
        self.volume.disk(&self.directory)
    }

    fn note_failure(&self, error: &io::Error) {
        tracing::error!(folder = self.directory, %error, "failed to read the checkpoints");
        self.has_failed.store(true, Relaxed);
    }

    /// Returns the position before which the checkpoints have all changes of the state.
    pub(crate) fn resume_at(&self) -> u64 {
        // A segment's changes are saved when the next one is read, which a cursor at its first record has not done.
        let segment = self.log.segment_of(self.position.saturating_sub(1));
        // 0 means that the record precedes all segments, so there is nothing earlier to translate again.
        let start = if segment == 0 { self.position } else { segment };
        start.max(self.handed_over_upto.min(self.position))
    }
}

/// The checkpoint that was restored, with its position.
enum Restored {
    Newest(u64),
    Older(u64),
    Nothing,
}

/// `written` has the positions of the checkpoints, in ascending order.
fn restore_newest_readable(
    place: &StatePlace,
    written: &[u64],
    mut restore: impl FnMut(&[u8]) -> Result<(), Malformed>,
) -> Restored {
    for (failures, &seq) in written.iter().rev().enumerate() {
        let bytes = place.disk().read_file(&seq.to_string()).inspect_err(|error| place.note_failure(error));
        let result = bytes
            .map_err(|error| error.to_string())
            .and_then(|bytes| restore(&bytes).map_err(|error| error.to_string()));
        match result {
            Ok(()) if failures == 0 => return Restored::Newest(seq),
            Ok(()) => return Restored::Older(seq),
            Err(error) => {
                let path = format!("{}/{seq}", place.directory);
                tracing::error!(path, error, "failed to read a checkpoint; falling back to an older one");
            }
        }
    }
    Restored::Nothing
}

pub(crate) struct Checkpoints {
    place: StatePlace,
    /// The state has the changes of all records before this one.
    resumes_at: u64,
    /// The record that is being translated, and the first one of its segment.
    record: u64,
    segment: u64,
    /// The position after the last record that has changed the state.
    changed_upto: u64,
    is_saved: bool,
    /// The positions of the checkpoints on disk, in ascending order.
    written: Vec<u64>,
}

impl Checkpoints {
    /// Passes to `restore` the newest readable checkpoint that is not beyond the position. Later ones are deleted,
    /// because their records are translated again.
    pub(crate) fn open(place: StatePlace, restore: impl FnMut(&[u8]) -> Result<(), Malformed>) -> Checkpoints {
        let disk = place.disk();
        let names = disk.list().inspect_err(|error| place.note_failure(error)).unwrap_or_default();
        let mut written: Vec<u64> = names.iter().filter_map(|name| name.parse().ok()).collect();
        written.sort_unstable();
        for invalid in written.extract_if(.., |seq| *seq > place.position || *seq <= place.handed_over_upto) {
            let _ = disk.remove(&invalid.to_string());
        }

        let usual_start = place.resume_at();
        let resumes_at = match restore_newest_readable(&place, &written, restore) {
            // Only the newest checkpoint is known to have all changes before the usual start.
            Restored::Newest(seq) => usual_start.max(seq),
            Restored::Older(seq) => seq,
            Restored::Nothing => usual_start,
        };
        Checkpoints { place, resumes_at, record: 0, segment: 0, changed_upto: 0, is_saved: true, written }
    }

    /// Returns the record from which everything up to the position is to be translated again.
    pub(crate) fn resumes_at(&self) -> u64 {
        self.resumes_at
    }

    /// Writes a checkpoint of `state` if it has changed in a segment before that of the next record, `seq`. Returns
    /// whether the state lacks that record.
    pub(crate) fn begin_record(&mut self, seq: u64, state: impl FnOnce() -> Vec<u8>) -> bool {
        self.record = seq;
        let segment = self.place.log.segment_of(seq);
        if segment > self.segment {
            self.segment = segment;
            self.save(state);
        }
        seq >= self.resumes_at
    }

    /// Notes that the current record changes the state.
    pub(crate) fn note_change(&mut self) {
        self.changed_upto = self.record + 1;
        self.is_saved = false;
    }

    pub(crate) fn has_changed_since(&self, position: u64) -> bool {
        self.changed_upto > position
    }

    fn save(&mut self, state: impl FnOnce() -> Vec<u8>) {
        if self.is_saved {
            return;
        }
        match self.place.disk().replace_file(&self.changed_upto.to_string(), &state(), Durability::Synced) {
            Ok(()) => {
                self.written.push(self.changed_upto);
                self.is_saved = true;
            }
            Err(error) => tracing::error!(
                folder = self.place.directory, %error,
                "failed to write a checkpoint; a restart will reset delta sums and start times"
            ),
        }
    }

    /// Deletes the checkpoints that the synced cursor no longer needs.
    pub(crate) fn remove_obsolete(&mut self) {
        if self.written.len() < 2 {
            return;
        }
        let cursor = self.place.log.cursor_synced(&self.place.id).unwrap_or_default().seq;
        // A restart needs the newest checkpoint at or before the cursor, so that one stays.
        let obsolete = self.written.partition_point(|seq| *seq <= cursor).saturating_sub(1);
        for seq in self.written.drain(..obsolete) {
            let _ = self.place.disk().remove(&seq.to_string());
        }
    }

    /// Deletes the checkpoints of a tenant whose state is discarded.
    pub(crate) fn remove_all(&mut self) {
        let disk = self.place.disk();
        for seq in self.written.drain(..) {
            let _ = disk.remove(&seq.to_string());
        }
        // The directory of the default tenant holds those of the others.
        if self.place.volume.directories(&self.place.directory).is_ok_and(|names| names.is_empty()) {
            let _ = self.place.volume.remove_directory(&self.place.directory);
        }
    }
}
