//! Retries the files whose reads fail, whether they change or not.
//!
//! After an error of the disk, a file stays open at its position and is read again at every poll, so that it is not
//! lost if it is deleted meanwhile. Its container's later files wait for it, but for at most [`WAIT_MS`]. It is then
//! closed, like a file that has failed in another way, and scans open it again at growing intervals. A deleted
//! file cannot be opened again, so its unread bytes are then counted as dropped.

use super::{Inode, OpenFiles};
use crate::pod_log::now::Now;
use crate::pod_log::safe_open::Refusal;
use crate::pod_log::shares::is_hang;
use crate::pod_log::sink::LogSink;
use std::io;

const WAIT_MS: u64 = 180_000;
const REOPEN_DELAY_MAX_MS: u64 = 300_000;

/// The times of a file that has not been read since it failed.
#[derive(Clone, Copy)]
pub(super) struct ReadFailure {
    first_ms: u64,
    last_ms: u64,
}

impl OpenFiles {
    pub(super) fn unreadable(&mut self, inode: Inode, error: &io::Error, sink: &dyn LogSink, now: Now) {
        // A file system that does not respond is retried at the next poll.
        if is_hang(error) {
            return;
        }
        let Some(file) = self.open.get(&inode) else { return };
        let known = self.failing.get(&inode).copied();
        if known.is_none() {
            let path = self.places[file.place].absolute(&file.path);
            tracing::warn!(?path, %error, "cannot read a log file, will retry");
            *self.refused.entry(Refusal::Unreadable.name()).or_default() += 1;
        }
        let first_ms = known.map_or(now.mono, |failure| failure.first_ms);
        self.failing.insert(inode, ReadFailure { first_ms, last_ms: now.mono });
        self.note_waiting(inode, Refusal::Unreadable, now);

        let is_disk_error = error.raw_os_error().is_some();
        if is_disk_error && now.mono - first_ms < WAIT_MS {
            return;
        }
        if let Some(file) = self.open.get(&inode).filter(|file| file.is_deleted()) {
            // The size of an archive's text is unknown if it could not be read.
            let bytes = if file.compressed.is_some() { file.unread_text().max(file.len) } else { file.unread_text() };
            let path = self.places[file.place].absolute(&file.path);
            tracing::error!(?path, bytes, %error, "dropping the unread text of a deleted log file that cannot be read");
            *self.dropped.entry(Refusal::Unreadable.name()).or_default() += bytes;
            self.lose(inode, ipc::LossCause::Unreadable, bytes, now);
        }
        self.close_file(inode, ipc::UNREADABLE, false, sink, now);
    }

    /// Whether a closed file has failed, and has since waited for as long as it had failed before.
    pub(super) fn is_retry_due(&self, inode: Inode, now: Now) -> bool {
        let Some(ReadFailure { first_ms, last_ms }) = self.failing.get(&inode) else { return false };
        now.mono - last_ms >= (last_ms - first_ms).min(REOPEN_DELAY_MAX_MS)
    }
}
