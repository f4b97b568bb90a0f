//! Reads the default root of pods only while the gateway wants it.
//!
//! The files of a paused root are closed as if their descriptors were needed, so they continue at their positions. The
//! outbox withholds what was read and not acknowledged. Limitation: a file that is deleted meanwhile is never read.

use super::{Inode, OpenFiles};
use crate::pod_log::now::Now;
use crate::pod_log::sink::LogSink;

impl OpenFiles {
    /// Pauses or resumes the roots that are read on request. Returns whether one has changed, which needs a scan.
    pub(in crate::pod_log) fn follow_request(&mut self, sink: &dyn LogSink, now: Now) -> bool {
        let should_pause = !sink.wants_pods();
        let mut has_changed = false;
        for place in self.places.iter_mut().filter(|place| place.is_on_request && place.is_paused != should_pause) {
            has_changed = true;
            if should_pause {
                place.pause();
            } else {
                place.is_paused = false;
            }
        }

        if has_changed && should_pause {
            self.close_paused_files(sink, now);
        }
        has_changed
    }

    fn close_paused_files(&mut self, sink: &dyn LogSink, now: Now) {
        let paused = self.open.iter().filter(|(_, file)| self.places[file.place].is_paused);
        let paused: Vec<Inode> = paused.map(|(inode, _)| *inode).collect();
        for inode in paused {
            let is_ended = false;
            self.unfollow(inode);
            self.close_file(inode, ipc::EVICTED, is_ended, sink, now);
            // A scan looks at a closed file again only if it changes, but this one may have unread text.
            self.closed.remove(&inode);
        }

        self.queued.retain(|found| !self.places[found.place].is_paused);
        self.refusals.retain(|((place, _), _), _| !self.places[*place].is_paused);
    }
}
