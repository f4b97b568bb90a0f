//! Running sums of metrics that come as deltas, kept over restarts.
//!
//! [`DeltaToCumulative`] holds the translator of one destination. Invariants: each record once and in order, a checkpoint on the disk before the
//! cursor enters a segment, and after a start everything from the newest checkpoint to the cursor again, without sending it. Limitation: a checkpoint
//! is written by the destination's own thread, which sends nothing meanwhile; it is some MiB at most.

use model::Malformed;
use model::envelope::IntakeMetadata;
use model::translate::{self, ResumePoint, Translator};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use wal::Log;

/// Bytes of a checkpoint in which nothing is remembered, at most.
const EMPTY_BYTES: usize = 16;

pub(super) struct DeltaToCumulative {
    folder: PathBuf,
    translator: Translator,
    /// The first record of the segment that is being read.
    segment: u64,
    /// Numbers of the checkpoints on the disk, ascending.
    written: Vec<u64>,
}

/// What became of the points of one request.
#[derive(Default)]
pub(super) struct Points {
    /// Points seen before, or deltas of a repeated request.
    pub(super) repeated: u32,
    /// More than ten minutes after their receipt.
    pub(super) too_far_ahead: u32,
    /// No series can express them.
    pub(super) unfit: u32,
    pub(super) why: Option<&'static str>,
    /// Counters that were reset.
    pub(super) restarted: u32,
}

impl DeltaToCumulative {
    /// Opens what `folder` holds for a reader whose cursor is `cursor`. Returns the record from which everything up to the cursor is to be
    /// read again ([`DeltaToCumulative::request`], and nothing is sent).
    pub(super) fn open(folder: PathBuf, log: &Log, cursor: u64) -> (DeltaToCumulative, u64) {
        let mut written: Vec<u64> = fs::read_dir(&folder)
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
            .collect();
        written.sort_unstable();
        // A segment's checkpoint is written when its first record is read, which a cursor at that record has not done.
        let segment_start = log.segment_of(cursor.saturating_sub(1));
        let mut sums = DeltaToCumulative { folder, translator: Translator::default(), segment: segment_start, written };
        for seq in sums.written.iter().rev().copied().filter(|seq| *seq <= cursor) {
            let path = sums.path(seq);
            let read = fs::read(&path).map_err(|e| e.to_string());
            match read.and_then(|bytes| Translator::restore(&bytes).map_err(|e| e.to_string())) {
                Ok(translator) => {
                    (sums.translator, sums.segment) = (translator, seq);
                    break;
                }
                Err(e) => {
                    tracing::error!(path = %path.display(), error = e, "running sums cannot be read; an older checkpoint is tried")
                }
            }
        }
        let from = sums.segment;
        (sums, from)
    }

    /// Record `seq` comes next: if it begins a segment, the sums so far are recorded.
    pub(super) fn begin_segment(&mut self, log: &Log, seq: u64) {
        let segment_start = log.segment_of(seq);
        if segment_start <= self.segment {
            return;
        }
        self.segment = segment_start;
        let checkpoint = self.translator.checkpoint();
        if checkpoint.len() <= EMPTY_BYTES && self.written.is_empty() {
            return;
        }
        match self.write(segment_start, &checkpoint) {
            Ok(()) => {
                // An earlier start may have read further, and written the same.
                if let Err(at) = self.written.binary_search(&segment_start) {
                    self.written.insert(at, segment_start);
                }
            }
            Err(e) => {
                tracing::error!(folder = %self.folder.display(), error = %e, "running sums cannot be written; after a crash counters that come as deltas restart")
            }
        }
    }

    /// Checkpoints that no start can need are deleted.
    pub(super) fn remove_old_checkpoints(&mut self, cursor: u64) {
        if self.written.len() < 2 {
            return;
        }
        let useless = self.written.partition_point(|seq| *seq <= cursor).saturating_sub(1);
        for seq in self.written.drain(..useless).collect::<Vec<_>>() {
            let _ = fs::remove_file(self.path(seq));
        }
    }

    /// Translates a whole request; each round of series goes to `take`, and behind it those that are late.
    pub(super) fn request(
        &mut self,
        raw: &[u8],
        intake_meta: &IntakeMetadata,
        mut take: impl FnMut(&[u8], bool) -> Result<(), Malformed>,
    ) -> Result<Points, Malformed> {
        let (mut points, mut place, mut out) = (Points::default(), ResumePoint::default(), Vec::new());
        loop {
            out.clear();
            let translate::TranslateCounts { repeated, too_far_ahead, late_bytes, unfit, why, restarted, next, .. } =
                self.translator.request(raw, intake_meta, place, &mut out)?;
            points.repeated += repeated;
            points.too_far_ahead += too_far_ahead;
            points.unfit += unfit;
            points.restarted += restarted;
            points.why = points.why.or(why);
            let (series, late) = out.split_at(out.len() - late_bytes);
            take(series, false)?;
            if !late.is_empty() {
                take(late, true)?;
            }
            match next {
                Some(next) => place = next,
                None => return Ok(points),
            }
        }
    }

    fn path(&self, seq: u64) -> PathBuf {
        self.folder.join(seq.to_string())
    }

    fn write(&self, seq: u64, checkpoint: &[u8]) -> io::Result<()> {
        fs::create_dir_all(&self.folder)?;
        let (path, new) = (self.path(seq), self.folder.join("new"));
        let mut file = File::create(&new)?;
        file.write_all(checkpoint)?;
        file.sync_all()?;
        fs::rename(&new, &path)?;
        sync(&self.folder)
    }
}

fn sync(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use opentelemetry_proto::tonic::metrics::v1 as m;
    use prost::Message;
    use std::sync::Arc;
    use wal::simulated_disk::SimulatedDisk;
    use wal::{Destination, Epoch, LogOptions, NewFrame, NodeId, Space};

    /// A WAL of two segments, and the first sequence number of each.
    fn two_segments() -> (Log, u64, u64) {
        let disk = Arc::new(SimulatedDisk::new(1));
        let start = |counter| {
            let (epoch, space) = (Epoch { counter, random: 1 }, Space::new(256 << 20, &["metrics"]));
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

    #[test]
    fn a_checkpoint_that_two_starts_have_written_is_kept() {
        let point = m::NumberDataPoint { value: Some(m::number_data_point::Value::AsInt(1)), ..Default::default() };
        let sum = m::Sum { data_points: vec![point], aggregation_temporality: 1, is_monotonic: true };
        let metrics = vec![m::Metric { name: "a".into(), data: Some(m::metric::Data::Sum(sum)), ..Default::default() }];
        let scope_metrics = vec![m::ScopeMetrics { metrics, ..Default::default() }];
        let request =
            m::MetricsData { resource_metrics: vec![m::ResourceMetrics { scope_metrics, ..Default::default() }] };
        let ((log, first, second), folder) = (two_segments(), tempfile::tempdir().unwrap());
        for synced_cursor in [first, second] {
            let (mut sums, _) = DeltaToCumulative::open(folder.path().into(), &log, first);
            sums.request(&request.encode_to_vec(), &IntakeMetadata::default(), |_, _| Ok(())).unwrap();
            sums.begin_segment(&log, second);
            sums.remove_old_checkpoints(synced_cursor);
            assert!(sums.path(second).exists());
        }
    }

    #[test]
    fn a_cursor_at_the_beginning_of_a_segment_without_a_checkpoint_reads_the_segment_before() {
        let ((log, first, second), folder) = (two_segments(), tempfile::tempdir().unwrap());
        assert_eq!(DeltaToCumulative::open(folder.path().into(), &log, second).1, first);
    }
}
