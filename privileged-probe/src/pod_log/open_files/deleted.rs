//! Limits the disk space of the deleted files that stay open because the probe is behind.
//!
//! Only the probe can free that space, and `du` does not show it. A deleted file is closed if its archive is open, and
//! the oldest ones are given up when their file system becomes short of space. Their unread bytes are counted.
//!
//! An archive is the `.gz` file that a rotation makes of a log file before it deletes it.
//! A file is *held* if it is deleted and has unread text. A *group* is the files that have had one name, in reading
//! order. `ending` has the files that are closed once they are read, which includes deleted ones and archives. A file
//! `awaits_line_end` if only an unfinished line is unread.

use super::{Inode, OpenFiles, RETRY_AT_ONCE};
use crate::pod_log::compressed::Compressed;
use crate::pod_log::now::Now;
use crate::pod_log::sink::LogSink;
use crate::pod_log::tailed::TailedFile;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::io::{self, ErrorKind};

/// Deleted files must leave 1/N of their file system free. A kubelet evicts pods below 10 to 15 %.
const FREE_DIVISOR: u64 = 5;
/// If other files have used that space, deleted files may still take 1/N of what is left.
const REMAINDER_DIVISOR: u64 = 20;
/// The time after its deletion during which a file may wait for the comparison with an archive.
const COMPARING_MS: u64 = 3_000;
/// Reading has stopped if no chunk could be sent for this long.
const STOPPED_MS: u64 = 10_000;

/// The bytes of text that have not been read.
#[derive(Default)]
pub(in crate::pod_log) struct Unread {
    pub(in crate::pod_log) named: u64,
    pub(in crate::pod_log) deleted: u64,
}

/// Returns the space that deleted files may take on a file system. `available` would be free without them.
///
/// On a disk of 1,000 MB, they may take 100 of 300 available MB, and 5 of 100.
fn allowed_bytes(available: u64, size: u64) -> u64 {
    available.saturating_sub(size / FREE_DIVISOR).max(available / REMAINDER_DIVISOR)
}

impl OpenFiles {
    pub(in crate::pod_log) fn unread_bytes(&self) -> Unread {
        let mut unread = Unread::default();
        for (inode, file) in self.open.iter().filter(|(_, file)| !file.awaits_line_end) {
            let total = if file.is_deleted() { &mut unread.deleted } else { &mut unread.named };
            if !self.is_read(*inode, file) {
                *total += file.unread_text();
            }
        }
        let unopened = self.queued.iter().filter(|found| !self.closed.contains_key(&found.location.inode()));
        unread.named += unopened.map(|found| found.len).sum::<u64>();
        unread
    }

    /// Closes deleted files that take too many descriptors or too much space. Call it when reading is behind.
    pub(super) fn limit_deleted(&mut self, sink: &dyn LogSink, now: Now) {
        let comparing = self.close_archived(sink, now);
        let held = self.held_files();

        // While new files wait for a descriptor, deleted ones may hold only half of all descriptors.
        let excess = if self.queued.is_empty() { 0 } else { held.len().saturating_sub(self.files_max.div_ceil(2)) };
        for inode in &held[..excess] {
            self.give_up(*inode, "open_files", sink, now);
        }

        let mut by_device = BTreeMap::<u64, Vec<Inode>>::new();
        for inode in &held[excess..] {
            by_device.entry(inode.0).or_default().push(*inode);
        }
        self.free_at_excess.retain(|device, _| by_device.contains_key(device));
        for (device, inodes) in by_device {
            self.limit_device(device, inodes, &comparing, sink, now);
        }
    }

    /// Gives up the oldest of the held files of one file system, until the others fit into the allowed space.
    fn limit_device(
        &mut self,
        device: u64,
        inodes: Vec<Inode>,
        comparing: &HashSet<Inode>,
        sink: &dyn LogSink,
        now: Now,
    ) {
        // Some network and FUSE file systems report no size.
        let Ok((free, size @ 1..)) = self.open[&inodes[0]].disk_space() else { return };
        let mut held_bytes: u64 = inodes.iter().map(|inode| self.open[inode].allocated_bytes).sum();
        let allowed = allowed_bytes(free.saturating_add(held_bytes), size);
        if held_bytes <= allowed {
            return;
        }
        let free_at_excess = *self.free_at_excess.entry(device).or_insert(free);
        if self.may_finish_reading(free, free_at_excess, now) {
            return;
        }

        for inode in inodes {
            // A file that is still compared with an archive may soon free its space without a loss.
            if held_bytes <= allowed || comparing.contains(&inode) {
                break;
            }
            held_bytes -= self.open[&inode].allocated_bytes;
            self.give_up(inode, "disk_space", sink, now);
        }
    }

    /// Returns whether the files may exceed their limit, because reading goes on and the disk has hardly got fuller.
    /// A file takes no more space than before its deletion. `free_at_excess` is the free space when the files first
    /// exceeded the limit.
    fn may_finish_reading(&self, free: u64, free_at_excess: u64, now: Now) -> bool {
        let is_reading = now.mono < self.sent_at + STOPPED_MS;
        let free_min = free_at_excess - free_at_excess / REMAINDER_DIVISOR;
        is_reading && free > free_min
    }

    /// Returns the deleted files that have unread text, oldest first.
    fn held_files(&self) -> Vec<Inode> {
        let is_held = |inode: &Inode| {
            self.open.get(inode).is_some_and(|file| file.is_deleted() && !file.is_hung() && !self.is_read(*inode, file))
        };
        let mut held: Vec<Inode> = self.ending.iter().copied().filter(is_held).collect();
        held.sort_by_cached_key(|inode| (self.open[inode].gone_since, self.open[inode].order));
        held
    }

    fn give_up(&mut self, inode: Inode, reason: &'static str, sink: &dyn LogSink, now: Now) {
        let file = &self.open[&inode];
        let bytes = file.unread_text();
        let path = self.places[file.place].absolute(&file.path);
        tracing::warn!(
            ?path,
            bytes,
            reason,
            "dropping the unread text of a deleted log file, because the node needs its resources; check that the \
             gateway runs and accepts logs"
        );
        *self.dropped.entry(reason).or_default() += bytes;
        self.lose(inode, ipc::LossCause::GivenUp, bytes, now);
        let is_ended = false;
        self.close_file(inode, ipc::DROPPED, is_ended, sink, now);
    }

    /// Closes the deleted files whose archives are open. Returns those for which that is not known yet.
    fn close_archived(&mut self, sink: &dyn LogSink, now: Now) -> HashSet<Inode> {
        let by_size = self.archives_by_size();

        let mut comparing = HashSet::new();
        for inode in self.held_files() {
            let file = &self.open[&inode];
            let is_recent = file.gone_since.is_some_and(|since| now.mono < since + COMPARING_MS);
            if file.compressed.is_some() {
                continue;
            }
            // A gzip trailer has the size modulo 4 GiB.
            let Some(archives) = by_size.get(&(file.len as u32)) else { continue };
            for archive in archives {
                match self.is_archive_of(*archive, inode) {
                    Ok(true) => {
                        self.continue_with(*archive, inode, sink, now);
                        break;
                    }
                    Err(error) if is_recent && error.kind() == ErrorKind::WouldBlock => _ = comparing.insert(inode),
                    Ok(false) | Err(_) => {}
                }
            }
        }
        comparing
    }

    /// Returns the open archives by the uncompressed size that their trailers state.
    fn archives_by_size(&self) -> HashMap<u32, Vec<Inode>> {
        let mut by_size = HashMap::<u32, Vec<Inode>>::new();
        for inode in &self.ending {
            if let Some(size) = self.open.get(inode).and_then(TailedFile::stated_size) {
                by_size.entry(size).or_default().push(*inode);
            }
        }
        by_size
    }

    /// Compares a file with an archive that states its size. Fails with `WouldBlock` until the sandbox has replied.
    fn is_archive_of(&mut self, archive: Inode, inode: Inode) -> io::Result<bool> {
        let [Some(archive), Some(file)] = self.open.get_disjoint_mut([&archive, &inode]) else { return Ok(false) };
        // Only an archive of the same root that was opened after the file, and is not being read, can replace it.
        if archive.stream.is_some() || archive.place != file.place || archive.order < file.order {
            return Ok(false);
        }

        if self.places[file.place].has_containers() {
            // The first line has a time in nanoseconds, so no other file of the container has the same.
            return Ok(archive.group == file.group && has_same_first_line(archive, file)?);
        }
        let is_end_equal = has_same_end(archive, file)?;
        Ok(is_end_equal && has_same_first_line(archive, file)?)
    }

    /// Closes a file, and gives its place in the reading order to its archive, which continues at its position.
    fn continue_with(&mut self, archive: Inode, inode: Inode, sink: &dyn LogSink, now: Now) {
        let [Some(successor), Some(file)] = self.open.get_disjoint_mut([&archive, &inode]) else { return };
        successor.order = file.order;
        let former_group = std::mem::replace(&mut successor.group, file.group.clone());
        self.groups.entry(former_group.clone()).or_default().retain(|other| *other != archive);

        let group = self.groups.entry(file.group.clone()).or_default();
        let index_of_file = group.iter().position(|other| *other == inode).unwrap_or(0);
        group.insert(index_of_file, archive);
        self.unresolved.insert(archive, RETRY_AT_ONCE);
        let is_ended = false;
        self.close_file(inode, ipc::EVICTED, is_ended, sink, now);
        self.sort_group(&former_group, now);
    }
}

/// Compares the hashes of the last bytes. Fails with `WouldBlock` until [`super::resume`] has examined the archive.
fn has_same_end(archive: &TailedFile, file: &TailedFile) -> io::Result<bool> {
    let examined = archive.compressed.as_ref().and_then(Compressed::surveyed).ok_or(ErrorKind::WouldBlock)?;
    if examined.is_damaged {
        return Ok(false);
    }
    let end_hash = file.tail_at(file.size())?;
    Ok(examined.tails.get(&file.size()) == Some(&end_hash))
}

fn has_same_first_line(archive: &mut TailedFile, file: &mut TailedFile) -> io::Result<bool> {
    // `|_| false` makes `head` skip leading NUL bytes, whatever the stored positions say.
    let first_line = match &file.stream {
        Some(stream) => stream.head.line.clone(),
        None => file.head(|_| false)?.line,
    };
    Ok(archive.head(|_| false)?.line == first_line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_files_leave_a_fifth_of_the_disk_free_or_most_of_what_is_left() {
        assert_eq!([1_000, 300, 200, 100, 0].map(|available| allowed_bytes(available, 1_000)), [800, 100, 10, 5, 0]);
    }
}
