//! Running sums of metrics that come as deltas, kept over restarts.
//!
//! [`Sums`] holds the translator of one destination. Invariants: each record once and in order, a checkpoint on the disk before the
//! cursor enters a segment, and after a start everything from the newest checkpoint to the cursor once more, without sending it.
//! Limitation: a checkpoint is written by the destination's own thread, which sends nothing meanwhile; it is some MiB at most.

use model::Malformed;
use model::envelope::Sidecar;
use model::translate::{self, Place, Translator};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use wal::Log;

/// Bytes of a checkpoint in which nothing is remembered, at most.
const EMPTY_BYTES: usize = 16;

pub(super) struct Sums {
    folder: PathBuf,
    translator: Translator,
    /// The first record of the segment that is being read.
    page: u64,
    /// Numbers of the checkpoints on the disk, ascending.
    written: Vec<u64>,
}

/// What became of the points of one request.
#[derive(Default)]
pub(super) struct Points {
    /// There before, or deltas that are no newer than the last one of their series.
    pub(super) repeated: u32,
    /// More than ten minutes after their receipt.
    pub(super) too_far_ahead: u32,
    /// No series can express them.
    pub(super) unfit: u32,
    pub(super) why: Option<&'static str>,
    /// Counters that had to begin anew.
    pub(super) restarted: u32,
}

impl Sums {
    /// Opens what `folder` holds for a reader whose cursor is `cursor`. Returns the record from which everything up to the cursor is to be
    /// read again ([`Sums::request`], and nothing is sent).
    pub(super) fn open(folder: PathBuf, log: &Log, cursor: u64) -> (Sums, u64) {
        let mut written: Vec<u64> = fs::read_dir(&folder)
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
            .collect();
        written.sort_unstable();
        let page = log.segment_of(cursor);
        let mut sums = Sums { folder, translator: Translator::default(), page, written };
        for seq in sums.written.iter().rev().copied().filter(|seq| *seq <= cursor) {
            let path = sums.path(seq);
            let read = fs::read(&path).map_err(|e| e.to_string());
            match read.and_then(|bytes| Translator::restore(&bytes).map_err(|e| e.to_string())) {
                Ok(translator) => {
                    (sums.translator, sums.page) = (translator, seq);
                    break;
                }
                Err(e) => {
                    tracing::error!(path = %path.display(), error = e, "running sums cannot be read; an older checkpoint is tried")
                }
            }
        }
        let from = sums.page;
        (sums, from)
    }

    /// Record `seq` comes next: if it begins a segment, the sums so far are written down.
    pub(super) fn turn(&mut self, log: &Log, seq: u64) {
        let page = log.segment_of(seq);
        if page <= self.page {
            return;
        }
        self.page = page;
        let checkpoint = self.translator.checkpoint();
        if checkpoint.len() <= EMPTY_BYTES && self.written.is_empty() {
            return;
        }
        match self.write(page, &checkpoint) {
            Ok(()) => self.written.push(page),
            Err(e) => {
                tracing::error!(folder = %self.folder.display(), error = %e, "running sums cannot be written; after a crash counters that come as deltas begin anew")
            }
        }
    }

    /// Checkpoints that no start will ask for any more go.
    pub(super) fn passed(&mut self, cursor: u64) {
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
        sidecar: &Sidecar,
        mut take: impl FnMut(&[u8], bool) -> Result<(), Malformed>,
    ) -> Result<Points, Malformed> {
        let (mut points, mut place, mut out) = (Points::default(), Place::default(), Vec::new());
        loop {
            out.clear();
            let translate::Sums { repeated, too_far_ahead, late_bytes, unfit, why, restarted, next, .. } =
                self.translator.request(raw, sidecar, place, &mut out)?;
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
