//! Tells the user what a search or a release has read of an archive, and which objects it has skipped.

use crate::commands::text::{printable, size};
use api::ArchiveRead;
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::time::{Duration, Instant};

/// Progress is printed as lines, so that it does not garble the records on a terminal.
const PROGRESS_EVERY: Duration = Duration::from_secs(5);

pub(super) struct ArchiveReport {
    read: ArchiveRead,
    named: BTreeSet<String>,
    printed_at: Instant,
}

impl ArchiveReport {
    pub(super) fn new() -> ArchiveReport {
        ArchiveReport { read: ArchiveRead::default(), named: BTreeSet::new(), printed_at: Instant::now() }
    }

    /// Whether an object of Bulkhead was skipped, so that records may be missing.
    pub(super) fn has_gaps(&self) -> bool {
        self.read.has_gaps
    }

    /// Names each skipped object once.
    pub(super) fn add(&mut self, read: &ArchiveRead, err: &mut dyn Write) -> io::Result<()> {
        for object in read.skipped.iter().filter(|object| self.named.insert(object.name.clone())) {
            writeln!(err, "warning: skipped {}: {}", printable(&object.name, 300), printable(&object.why, 300))?;
        }
        if read.more_skipped > self.read.more_skipped {
            writeln!(err, "warning: skipped {} further objects", read.more_skipped)?;
        }
        let (has_gaps, more_skipped) =
            (self.read.has_gaps || read.has_gaps, self.read.more_skipped.max(read.more_skipped));
        self.read = ArchiveRead { has_gaps, more_skipped, ..read.clone() };
        Ok(())
    }

    /// Prints what has been reached, unless that was done recently.
    pub(super) fn progress(&mut self, reached: &str, err: &mut dyn Write) -> io::Result<()> {
        if self.printed_at.elapsed() < PROGRESS_EVERY {
            return Ok(());
        }
        self.printed_at = Instant::now();
        let limit = self.read.limit.map(|limit| format!(" of at most {}", size(limit))).unwrap_or_default();
        writeln!(err, "note: {reached}; read {}{limit} so far", size(self.read.bytes))
    }

    pub(super) fn finish(&self, err: &mut dyn Write) -> io::Result<()> {
        writeln!(err, "note: read {} of the archive", size(self.read.bytes))
    }
}
