//! Keeps plain files open after they were renamed to a name that their pattern does not match.
//!
//! A program that is not told to reopen its log continues to write to the renamed file, and only the descriptor still
//! leads there. Its stream is closed while it is idle. The file is read again when it grows, and closed when it is
//! deleted or rewritten, after [`IDLE_MS`], or when its descriptor is needed.

use super::{Inode, OpenFiles};
use crate::pod_log::now::Now;
use crate::pod_log::shares::is_hang;
use crate::pod_log::sink::LogSink;

const IDLE_MS: u64 = 24 * 3_600_000;

impl OpenFiles {
    /// Ends the stream of a moved file that was read to its end, but keeps its descriptor.
    pub(super) fn set_aside(&mut self, inode: Inode, sink: &dyn LogSink, now: Now) {
        let Some(file) = self.open.remove(&inode) else { return };
        if let Some(stream) = &file.stream {
            self.close_stream(stream, "rotated", true, sink);
        } else {
            self.positions.followed.remove(&file.location.id(b""));
        }
        self.sort_group(&file.group, now);
        self.moved.insert(inode, file);
    }

    /// Continues with the moved files that have grown, and closes those that are no longer worth a descriptor.
    pub(super) fn poll_moved(&mut self, now: Now) {
        for (inode, mut file) in std::mem::take(&mut self.moved) {
            let has_grown = file.poll(now.mono).and_then(|_| Ok(file.unread() > 0 && !file.is_rewritten()?));
            match has_grown {
                Ok(true) => {
                    file.take_stream();
                    self.ending.insert(inode);
                    self.insert(inode, file, now);
                }
                Ok(false) => {
                    // Unread bytes that did not count as growth can only be new content.
                    let is_rewritten = file.unread() > 0;
                    if !file.is_deleted() && !is_rewritten && now.mono - file.changed_at < IDLE_MS {
                        self.moved.insert(inode, file);
                    }
                }
                // This is the only way to reach the file, so it is tried again at the next poll.
                Err(error) if is_hang(&error) || now.mono - file.changed_at < IDLE_MS => {
                    self.moved.insert(inode, file);
                }
                Err(error) => tracing::warn!(%error, "cannot read a log file that was moved away; it is closed"),
            }
        }
    }

    /// Closes the moved file that has been idle longest. Returns `false` if there is none.
    pub(super) fn evict_moved(&mut self) -> bool {
        let oldest = self.moved.iter().min_by_key(|(_, file)| file.changed_at).map(|(inode, _)| *inode);
        oldest.and_then(|inode| self.moved.remove(&inode)).is_some()
    }
}
