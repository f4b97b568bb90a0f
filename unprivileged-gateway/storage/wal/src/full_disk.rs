//! Keeps a WAL delivering and freeing space on a disk where no segment can be created.
//!
//! Nothing here needs a free block. The tail is synced where it is instead of being copied. The position that every
//! destination has passed is saved as the name of an empty file, the [`crate::progress_marker`], and delivered
//! segments are deleted on that basis.
//!
//! Limitations: the two newest segments with a snapshot stay. Where overwriting needs free blocks, as on btrfs and ZFS,
//! the tail stays hidden until there is space.
//!
//! The *tail* consists of the intact records that recovery has found after the last offset that is known to be synced.

use crate::commit::is_full;
use crate::log::{Committer, Inner};
use crate::progress_marker::{marker_name, parse_marker};
use crate::recover::{COPY_BYTES, RecoveredLog};
use crate::segment;
use crate::state::{Cursor, oldest_needed};
use std::io;

/// Returns the offset after the last record that the tail has in a segment, or 0 if it has none there.
fn tail_end(recovered: &RecoveredLog, segment: u64) -> u64 {
    let records = recovered.tail.iter().filter(|record| record.segment == segment);
    records.map(|record| record.at + record.header.record_bytes() as u64).max().unwrap_or(0)
}

/// Returns the number of the second newest segment with a usable snapshot, or 0 if there is none.
fn second_newest_snapshot(recovered: &RecoveredLog) -> u64 {
    // `base` is the newest segment in which recovery has read a snapshot. Every segment begins with one, so an older
    // segment counts if it has synced bytes and the nonce of its checksums is known.
    let Some(newest) = recovered.base else { return 0 };
    let readable = recovered.segments.iter().filter(|segment| segment.end > 0 && segment.nonce.is_some());
    readable.rev().filter(|segment| segment.n <= newest).nth(1).map_or(0, |segment| segment.n)
}

impl Inner {
    /// Makes the tail durable in its own segment, so that readers may see it.
    ///
    /// The bytes are written again before the sync, because after a failed sync they may be in the page cache only.
    pub(crate) fn sync_tail_in_place(&self, recovered: &mut RecoveredLog) -> io::Result<()> {
        let ends: Vec<u64> = recovered.segments.iter().map(|s| tail_end(recovered, s.n).max(s.end)).collect();
        for (s, end) in recovered.segments.iter().zip(&ends).filter(|(s, end)| s.end < **end) {
            let file = self.disk.open(&segment::name(s.n))?;
            for at in (s.end..*end).step_by(COPY_BYTES) {
                let mut bytes = vec![0; (end - at).min(COPY_BYTES as u64) as usize];
                let read = file.read_at(&mut bytes, at)?;
                file.write_all_at(&bytes[..read], at)?;
            }
            file.sync_data()?;
        }
        self.disk.sync_dir()?;

        for (s, end) in recovered.segments.iter_mut().zip(ends) {
            s.end = end;
        }
        recovered.tail.clear();
        Ok(())
    }

    /// Saves the destinations' progress as a marker, and deletes the segments that they have passed.
    pub(crate) fn delete_delivered(&self, c: &mut Committer, recovered: &mut RecoveredLog) {
        let slowest_cursor = oldest_needed(self.registry.lock().by_uid.values(), &self.evictable);
        // If no destination prevents deletion, all synced frames count as passed.
        let passed = slowest_cursor.unwrap_or_else(|| Cursor::at(self.visible.lock().totals));
        let marker = marker_name(recovered.newest, &passed);
        let saved = self.save_marker(&marker);
        // Any error except a lack of space stops the deletion. For lack of space, the marker is retried below.
        if saved.as_ref().is_err_and(|error| !is_full(error)) {
            return;
        }

        let first_kept_segment = second_newest_snapshot(recovered);
        let first_kept_seq = passed.seq.min(self.pinned_seq.load(std::sync::atomic::Ordering::Acquire));
        let mut deleted = 0;
        for segment in &recovered.segments {
            let is_needed = segment.n >= first_kept_segment || segment.upper > first_kept_seq;
            if is_needed || !self.remove_segment(c, segment.n) {
                break;
            }
            deleted += 1;
        }
        recovered.segments.drain(..deleted);

        // Some file systems need space even for an empty file, and only the deletion provides it. A crash before this
        // second attempt loses nothing, but the next start reports the deleted records as damaged.
        if saved.is_err() && deleted > 0 {
            let _ = self.save_marker(&marker);
        }
    }

    fn save_marker(&self, name: &str) -> io::Result<()> {
        self.disk.create(name)?;
        self.disk.sync_dir()?;
        self.remove_markers(Some(name));
        Ok(())
    }

    /// Failures are ignored, because an outdated marker has no effect.
    pub(crate) fn remove_markers(&self, except: Option<&str>) {
        for name in self.disk.list().unwrap_or_default() {
            if parse_marker(&name).is_some() && except != Some(&name) {
                let _ = self.disk.remove(&name);
            }
        }
    }
}
