//! Decides when text at the end of a file counts as a line although it has no newline.
//!
//! A program that writes through a buffer stops in the middle of a line until its next block is full. Sending the two
//! halves separately would break the record, and could let a secret pass a rule. So the text waits longer if the writer
//! still has the file open, or if the file ends at a block boundary. It never waits longer than [`REST_WAIT_MAX_MS`].

use super::{Name, OpenFiles};
use crate::pod_log::now::Now;
use crate::pod_log::tailed::TailedFile;
use crate::pod_log::watch::Writer;
use std::collections::{HashMap, HashSet};

/// The wait in a plain file without a sign that the line continues.
pub(super) const LINE_QUIET_MS: u64 = 3_000;
/// The wait in a container's log. A runtime leaves such text only when it crashes.
const RECORD_QUIET_MS: u64 = 10_000;
/// The wait at a block boundary after the writer has closed the file. It may open it again for the next block.
const CLOSED_BLOCK_QUIET_MS: u64 = 15_000;
pub(super) const REST_WAIT_MAX_MS: u64 = 600_000;

impl OpenFiles {
    /// Moves each entry of `writers` to its open file. An entry without one is kept while files wait to be opened.
    pub(in crate::pod_log) fn apply_writers(&mut self, writers: &mut HashMap<Name, Writer>) {
        writers.retain(|name, writer| match self.by_name.get(name).and_then(|inode| self.open.get_mut(inode)) {
            Some(file) => {
                file.writer = *writer;
                false
            }
            None => !self.queued.is_empty(),
        });
    }

    /// Records that writers have closed these files, which match no pattern. They are looked up only while a renamed
    /// file has a writer.
    pub(in crate::pod_log) fn apply_closed(&mut self, names: HashSet<Name>) {
        let has_writer = |inode| self.open.get(inode).is_some_and(|file| file.writer == Writer::Open);
        if names.is_empty() || !self.ending.iter().any(has_writer) {
            return;
        }
        for (index, path) in names {
            if let Ok(Some(found)) = self.places[index].find(index, &path) {
                self.open.entry(found.location.inode()).and_modify(|file| file.writer = Writer::Closed);
            }
        }
    }

    /// Returns whether a file has been unchanged for long enough that its last line will not be continued.
    pub(super) fn has_waited(&self, file: &TailedFile, now: Now) -> bool {
        let wait_ms = match (file.writer, file.ends_at_block) {
            _ if self.is_of_container(file) => RECORD_QUIET_MS,
            (Writer::Open, _) | (Writer::Unknown, true) => REST_WAIT_MAX_MS,
            (Writer::Closed, true) => CLOSED_BLOCK_QUIET_MS,
            (Writer::Closed | Writer::Unknown, false) => LINE_QUIET_MS,
        };
        let unchanged_ms = now.mono.saturating_sub(file.changed_at);
        // The modification time counts only for an old file, because a server's clock may differ from ours.
        let is_old = !file.has_changed && now.age_ms(file.modified) >= REST_WAIT_MAX_MS;
        unchanged_ms >= wait_ms || (is_old && unchanged_ms >= LINE_QUIET_MS)
    }

    /// Returns whether text at the end of a file counts as a line although it has no newline.
    pub(super) fn can_flush(&self, file: &TailedFile, now: Now) -> bool {
        self.has_waited(file, now) || self.is_final(file, now)
    }
}
