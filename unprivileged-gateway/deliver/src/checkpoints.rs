//! Persists the state of a destination's translation (running sums or start times) across restarts.
//!
//! Invariants: a checkpoint is synced before the cursor enters a segment, and at startup the records between the newest
//! checkpoint and the cursor are translated again without being sent (ADR 16).
//!
//! Limitation: a checkpoint is written by the destination's own thread, which sends nothing meanwhile.

use metrics::translate::EMPTY_CHECKPOINT_BYTES;
use model::Malformed;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use wal::{DestinationId, Log};

pub(crate) struct Checkpoints {
    directory: PathBuf,
    log: Log,
    id: DestinationId,
    /// The first record of the segment that is being read.
    segment: u64,
    /// The sequence numbers of the checkpoints on disk, in ascending order.
    written: Vec<u64>,
}

impl Checkpoints {
    /// Passes to `restore` the newest readable checkpoint in `directory` that is not beyond the cursor of `id`.
    pub(crate) fn open(
        directory: PathBuf,
        log: Log,
        id: DestinationId,
        restore: impl FnMut(&[u8]) -> Result<(), Malformed>,
    ) -> Checkpoints {
        let cursor = log.cursor(&id).unwrap_or_default().seq;
        let mut checkpoints = Checkpoints { directory, log, id, segment: 0, written: Vec::new() };
        checkpoints.restore(cursor, restore);
        checkpoints
    }

    fn restore(&mut self, cursor: u64, mut restore: impl FnMut(&[u8]) -> Result<(), Malformed>) {
        let entries = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        self.written = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
        self.written.sort_unstable();
        // A segment's checkpoint is written when its first record is read, which a cursor at that record has not done.
        self.segment = self.log.segment_of(cursor.saturating_sub(1));
        for seq in self.written.iter().rev().copied().filter(|seq| *seq <= cursor) {
            let path = self.path(seq);
            let read = fs::read(&path).map_err(|e| e.to_string());
            match read.and_then(|bytes| restore(&bytes).map_err(|e| e.to_string())) {
                Ok(()) => {
                    self.segment = seq;
                    return;
                }
                Err(error) => {
                    tracing::error!(
                        path = %path.display(), error, "failed to read a checkpoint; falling back to an older one"
                    );
                }
            }
        }
    }

    /// Returns the record from which everything up to the cursor is to be translated again. Call it before any record.
    pub(crate) fn resumes_at(&self) -> u64 {
        self.segment
    }

    /// Writes a checkpoint of `state` if the next record, `seq`, begins a segment.
    pub(crate) fn begin_record(&mut self, seq: u64, state: impl FnOnce() -> Vec<u8>) {
        let segment_start = self.log.segment_of(seq);
        if segment_start <= self.segment {
            return;
        }
        self.segment = segment_start;
        let checkpoint = state();
        if checkpoint.len() <= EMPTY_CHECKPOINT_BYTES && self.written.is_empty() {
            return;
        }
        match self.write(segment_start, &checkpoint) {
            Ok(()) => {
                // An earlier run may have read further and already written this checkpoint.
                if let Err(at) = self.written.binary_search(&segment_start) {
                    self.written.insert(at, segment_start);
                }
            }
            Err(e) => tracing::error!(
                folder = %self.directory.display(), error = %e,
                "failed to write a checkpoint; a restart will reset delta sums and start times"
            ),
        }
    }

    /// Deletes the checkpoints that the synced cursor no longer needs.
    pub(crate) fn cursor_moved(&mut self) {
        self.remove_before(self.log.cursor_synced(&self.id).unwrap_or_default().seq);
    }

    /// Deletes the checkpoints of a tenant whose state is discarded.
    pub(crate) fn remove_all(&self) {
        let _ = fs::remove_dir_all(&self.directory);
    }

    fn remove_before(&mut self, cursor: u64) {
        let obsolete = self.written.partition_point(|seq| *seq <= cursor).saturating_sub(1);
        for seq in self.written.drain(..obsolete).collect::<Vec<_>>() {
            let _ = fs::remove_file(self.path(seq));
        }
    }

    fn path(&self, seq: u64) -> PathBuf {
        self.directory.join(seq.to_string())
    }

    fn write(&self, seq: u64, checkpoint: &[u8]) -> io::Result<()> {
        fs::create_dir_all(&self.directory)?;
        let path = self.path(seq);
        let new = self.directory.join("new");
        let mut file = File::create(&new)?;
        file.write_all(checkpoint)?;
        file.sync_all()?;
        fs::rename(&new, &path)?;
        sync(&self.directory)
    }
}

fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use wal::simulated_disk::SimulatedDisk;
    use wal::{Destination, Epoch, LogOptions, NewFrame, NodeId, Space};

    /// Returns a WAL of two segments, and the first sequence number of each.
    fn two_segments() -> (Log, u64, u64) {
        let disk = Arc::new(SimulatedDisk::new(1));
        let start = |counter| {
            let epoch = Epoch { counter, random: 1 };
            let space = Space::new(256 << 20, &["metrics"]);
            let mut nonces = fastrand::Rng::with_seed(counter);
            let options = LogOptions::new("metrics", NodeId([1; 16]), epoch, space, Box::new(move || nonces.u64(..)));
            let (log, _) = Log::open(disk.clone(), options, 1).unwrap();
            log.register(&[Destination { kind: "sink".into(), name: "a".into(), ..Default::default() }], 1).unwrap();
            for _ in 0..3 {
                assert!(log.append(NewFrame { parts: &[b"x"], items: 1, ..Default::default() }).is_ok());
                let _ = log.commit(1).unwrap();
            }
            log
        };
        let first = start(1).segment_of(u64::MAX);
        let log = start(2);
        let second = log.segment_of(u64::MAX);
        assert!(first < second);
        (log, first, second)
    }

    fn open(directory: &Path, log: &Log, cursor: u64) -> Checkpoints {
        let mut checkpoints =
            Checkpoints::open(directory.into(), log.clone(), DestinationId::new("sink", "a"), |_| Ok(()));
        checkpoints.restore(cursor, |_| Ok(()));
        checkpoints
    }

    #[test]
    fn a_checkpoint_that_two_runs_have_written_is_kept() {
        let (log, first, second) = two_segments();
        let directory = tempfile::tempdir().unwrap();
        for synced_cursor in [first, second] {
            let mut checkpoints = open(directory.path(), &log, first);
            checkpoints.begin_record(second, || vec![1; EMPTY_CHECKPOINT_BYTES + 1]);
            checkpoints.remove_before(synced_cursor);
            assert!(checkpoints.path(second).exists());
        }
    }

    #[test]
    fn a_cursor_at_the_beginning_of_a_segment_without_a_checkpoint_reads_the_segment_before() {
        let (log, first, second) = two_segments();
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(open(directory.path(), &log, second).resumes_at(), first);
    }
}
