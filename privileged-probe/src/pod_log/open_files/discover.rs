//! Applies scans and change notifications. It opens new and changed files, follows renames and reports refused files.
//!
//! When all descriptors are in use, the files that have been idle longest are closed. A write to such a file reopens
//! it.
//!
//! A *place* is a configured root directory, and a [`Name`] is its index with a path below it. A *group* is the files
//! that have had one name, in reading order. An open file is `unresolved`, and has no `stream`, until its read position
//! is known. It is `ending` if it will be closed once it is read. A `moved` file was renamed out of its pattern, and
//! keeps its descriptor in case it grows.
//!
//! A scan during a rotation may see a container's newest file but miss the previous one. So such a file is read only
//! after a later scan has *confirmed* the order, which is when the counter `self.scans` has passed `file.scan`. A file
//! that is opened after scan 7 has `scan` 7, and is read after scan 8.

use super::{Inode, Name, OpenFiles, Refused};
use crate::pod_log::compressed::Compressed;
use crate::pod_log::found::{FoundFile, ScanResult};
use crate::pod_log::identity::FileLocation;
use crate::pod_log::log_root::open_found;
use crate::pod_log::names::{container_log, is_gzip};
use crate::pod_log::now::Now;
use crate::pod_log::safe_open::Refusal;
use crate::pod_log::sink::LogSink;
use crate::pod_log::skipped::unmatched_roots;
use crate::pod_log::tailed::TailedFile;
use std::cmp::Reverse;
use std::collections::HashSet;

/// When a descriptor is needed, 1/N of the open files are closed at once, so that the costly selection runs rarely.
const EVICT_ONE_IN: usize = 16;
/// A value of `file.scan` that every scan has passed, because the first one has the number 1.
const ALREADY_CONFIRMED: u64 = 0;
/// Replaces the size of a closed file that is queued. No file has this size, so the next scan sees a change, and queues
/// the file again if it is still closed.
const LEN_WHILE_QUEUED: u64 = u64::MAX;
const UNKNOWN_SIZE: u64 = 0;

impl OpenFiles {
    pub(in crate::pod_log) fn apply_scan(&mut self, scanned: ScanResult, sink: &dyn LogSink, now: Now) {
        self.scans += 1;
        self.is_scan_stale = false;
        self.note_first_sizes(&scanned);
        self.unmatched = unmatched_roots(&self.places, &scanned);
        self.excluded = scanned.excluded;
        let seen = self.apply_found_files(scanned.files, sink, now);
        self.forget_unseen(&seen, sink, now);

        // Renames may have changed the reading order.
        let several = self.groups.iter().filter(|(_, files)| files.len() > 1);
        for group in several.map(|(group, _)| group.clone()).collect::<Vec<_>>() {
            self.sort_group(&group, now);
        }

        // Forget the refusals of names that are gone, so that they are logged again if they return.
        let refused: HashSet<(&Name, &str)> = scanned.refused.iter().map(|(name, why)| (name, why.name())).collect();
        // A deleted file whose reads fail stays in the report while it is open.
        let failing = self.failing.keys().filter_map(|inode| self.open.get(inode));
        let failing: HashSet<Name> = failing.map(|file| (file.place, file.path.clone())).collect();
        self.refusals.retain(|(name, why), _| {
            refused.contains(&(name, *why)) || self.by_name.contains_key(name) || failing.contains(name)
        });
        for (name, why) in scanned.refused {
            self.refuse(name, why, UNKNOWN_SIZE, now);
        }
    }

    /// Forgets the files that the scan has not seen. Those that are open are still read to their end.
    fn forget_unseen(&mut self, seen: &HashSet<Inode>, sink: &dyn LogSink, now: Now) {
        for (inode, closed) in self.closed.extract_if(|inode, _| !seen.contains(inode)) {
            // It was read when it was closed, and a write since then would have been notified.
            if let Some(key) =
                closed.key.filter(|_| closed.len != LEN_WHILE_QUEUED && !self.failing.contains_key(&inode))
                && self.by_key.get(&key) == Some(&inode)
            {
                self.positions.followed.remove(&key);
            }
        }
        self.failing.retain(|inode, _| seen.contains(inode) || self.open.contains_key(inode));
        self.by_key.retain(|_, inode| seen.contains(inode) || self.open.contains_key(inode));
        self.descriptions.retain(self.open.values().map(|file| (file.place, &file.path[..])));
        let is_gone = |(inode, file): &(&Inode, &TailedFile)| !seen.contains(inode) && !file.is_hung();
        let gone: Vec<Inode> = self.open.iter().filter(is_gone).map(|(inode, _)| *inode).collect();
        for inode in gone {
            self.mark_gone(inode, now);
            self.poll(inode, sink, now);
        }
    }

    /// Updates the known files, and queues the new ones. Returns the inodes of all of them.
    fn apply_found_files(&mut self, mut files: Vec<FoundFile>, sink: &dyn LogSink, now: Now) -> HashSet<Inode> {
        // Sort a container's files in reading order, and a file before the symlinks to it.
        files.sort_by(|a, b| scan_order(a).cmp(&scan_order(b)));
        let mut seen: HashSet<Inode> = HashSet::with_capacity(files.len());
        // An inode may be reused during a scan, so only the birth time shows that two names lead to one file.
        let mut locations: HashSet<FileLocation> = HashSet::with_capacity(files.len());
        self.by_name.clear();
        self.queued.clear();

        for found in files {
            let inode = found.location.inode();
            if locations.insert(found.location) {
                seen.insert(inode);
                if let Some(target) = &found.target {
                    self.by_name.insert(target.clone(), inode);
                }
                self.by_name.insert((found.place, found.path.clone()), inode);
                let state = (found.len, found.modified);
                self.apply_found(inode, found, now);
                if self.open.get(&inode).is_some_and(|file| (file.len, file.modified) != state) {
                    self.poll(inode, sink, now);
                }
            }
        }
        seen
    }

    /// Queues a file that is new, or closed and changed or to be retried. For any other, it records the name that the
    /// scan has seen.
    fn apply_found(&mut self, inode: Inode, found: FoundFile, now: Now) {
        if let Some(file) = self.open.get_mut(&inode) {
            file.gone_since = None;
            // A file keeps the place in which it was opened, and a path below another place is not valid there.
            if file.place != found.place {
                return;
            }
            file.path.clone_from(&found.path);
            found.rank().clone_into(&mut file.rank);
            if let Some(stream) = &file.stream {
                self.positions.seen(&stream.key, &found.path, now.wall_s());
            }
        } else if let Some(closed) = self.closed.get(&inode)
            && (closed.len, closed.modified) == (found.len, found.modified)
            && !self.is_retry_due(inode, now)
        {
            if let Some(key) = &closed.key {
                self.positions.seen(key, &found.path, now.wall_s());
            }
        } else {
            self.closed.entry(inode).and_modify(|closed| closed.len = LEN_WHILE_QUEUED);
            self.queued.push_back(found);
        }
    }

    /// Records which closed files have been written to, so that a scan which misses one knows of its unread text.
    pub(in crate::pod_log) fn note_writes_to_closed(&mut self, names: &HashSet<Name>) {
        for inode in names.iter().filter_map(|name| self.by_name.get(name)) {
            self.closed.entry(*inode).and_modify(|closed| closed.len = LEN_WHILE_QUEUED);
        }
    }

    /// Handles a notification that a file was written to.
    pub(in crate::pod_log) fn written(&mut self, name: &Name, sink: &dyn LogSink, now: Now) {
        let (index, path) = name;
        let Some(&inode) = self.by_name.get(name) else { return };
        if self.open.contains_key(&inode) {
            self.poll(inode, sink, now);
        } else if self.places[*index].is_link_root() {
            // Only a scan finds the link that leads to this file.
            self.is_scan_stale = true;
        } else if let Some(closed) = self.closed.get_mut(&inode)
            && std::mem::replace(&mut closed.len, LEN_WHILE_QUEUED) != LEN_WHILE_QUEUED
            && let Ok(Some(found)) = self.places[*index].find(*index, path)
            && found.location.inode() == inode
        {
            self.queued.push_back(found);
        }
    }

    /// Records that names have changed since the last scan.
    pub(in crate::pod_log) fn expect_scan(&mut self) {
        self.is_scan_stale = true;
    }

    /// Returns whether a container's file is waiting for a scan to find or confirm it.
    pub(in crate::pod_log) fn wants_scan(&self) -> bool {
        let mut files = self.unresolved.keys().filter_map(|inode| self.open.get(inode));
        self.is_scan_stale || files.any(|file| self.is_unconfirmed(file) && self.is_of_container(file))
    }

    /// Opens queued files while descriptors are available. Returns whether the queue became shorter.
    pub(in crate::pod_log) fn open_queued(&mut self, sink: &dyn LogSink, now: Now) -> bool {
        let before = self.queued.len();
        while !self.queued.is_empty() {
            let has_descriptor = self.len() < self.files_max || self.evict_moved() || self.evict(sink, now);
            if !has_descriptor {
                break;
            }
            let Some(found) = self.queued.pop_front() else { break };
            self.open_file(found, now);
        }
        self.queued.len() < before
    }

    fn open_file(&mut self, found: FoundFile, now: Now) {
        let is_of_container = self.places[found.place].has_containers();
        let (file, meta) = match open_found(&self.places, &found) {
            Ok(Some(opened)) => opened,
            // The next scan reports a share that hangs.
            Ok(None) | Err(Refusal::Hung) => return self.postpone_later_files(&found),
            Err(why) => return self.refuse((found.place, found.path), why, found.len, now),
        };

        let file = TailedFile::new(&found, file, &meta, now.mono);
        // Two rotations after the scan, a new file may have both the name and the inode of the one that was found.
        if is_of_container && file.location != found.location {
            return self.postpone_later_files(&found);
        }
        let inode = file.location.inode();
        // If a moved file matches a pattern again, the new descriptor replaces the one that was kept.
        self.moved.remove(&inode);
        if !self.open.contains_key(&inode) {
            self.register(inode, file, now);
        }
    }

    /// Adds a file that was just opened to its group.
    fn register(&mut self, inode: Inode, mut file: TailedFile, now: Now) {
        // The container may be removed before its file is read.
        self.descriptions.prefetch(&self.places, file.place, &file.path);

        let name = if self.is_of_container(&file) { container_log(&file.path) } else { &file.path };
        file.group = group_of(file.place, name);
        self.opened += 1;
        file.order = self.opened;
        file.scan = if self.continues_closed_file(inode, &file) { ALREADY_CONFIRMED } else { self.scans };
        self.closed.remove(&inode);

        if is_gzip(&file.path) {
            file.compressed = Some(Compressed::new(self.decompressor.clone()));
            self.ending.insert(inode);
        }
        self.insert(inode, file, now);
    }

    /// Returns whether a file was closed only to free its descriptor, so that its place in the order is known.
    fn continues_closed_file(&self, inode: Inode, file: &TailedFile) -> bool {
        let Some(key) = self.closed.get(&inode).and_then(|closed| closed.key) else { return false };
        let Some(position) = self.positions.get(&key) else { return false };
        let was_finished = position.ended;
        let is_truncated = file.len < position.highest_read;
        !was_finished && !is_truncated
    }

    /// Postpones a container's later files until the next scan, because `missed` was renamed or compressed since the
    /// last one.
    fn postpone_later_files(&mut self, missed: &FoundFile) {
        if self.places[missed.place].has_containers() {
            let log = (missed.place, container_log(&missed.path));
            self.queued.retain(|found| (found.place, container_log(&found.path)) != log);
            self.is_scan_stale = true;
            // A later file that is already open needs another scan to confirm it.
            for inode in self.groups.get(&group_of(log.0, log.1)).into_iter().flatten() {
                let unread = self.open.get_mut(inode).filter(|file| file.stream.is_none());
                if let Some(file) = unread {
                    file.scan = self.scans;
                }
            }
        }
    }

    /// Closes some of the files that have nothing to read. Returns `false` if there are none.
    fn evict(&mut self, sink: &dyn LogSink, now: Now) -> bool {
        let idle = self.open.iter().filter(|(inode, file)| self.is_read(**inode, file) && !self.ending.contains(inode));
        let idle = idle.filter(|(_, file)| !file.is_hung());
        let mut idle: Vec<(i128, Inode)> = idle.map(|(inode, file)| (file.modified, *inode)).collect();
        idle.sort_unstable();
        idle.truncate(self.files_max.div_ceil(EVICT_ONE_IN));
        for (_, inode) in &idle {
            *self.dropped.entry("files_evicted").or_default() += 1;
            let is_ended = false;
            self.close_file(*inode, ipc::EVICTED, is_ended, sink, now);
        }
        !idle.is_empty()
    }

    /// Counts and logs a file that is not read, once for each reason.
    pub(super) fn refuse(&mut self, name: Name, why: Refusal, bytes: u64, now: Now) {
        let place = &self.places[name.0];
        let key = (name.clone(), why.name());
        let since = self.refusals.get(&key).map_or(now.mono, |earlier| earlier.since);
        if self.refusals.insert(key, Refused { why, since, bytes }).is_none() {
            *self.refused.entry(why.name()).or_default() += 1;
            let path = place.absolute(&name.1);
            let remedy = place.remedy(&name.1, why);
            tracing::warn!(?path, reason = why.name(), remedy, "skipping a log file");
        }
    }
}

fn group_of(place: usize, name: &[u8]) -> Vec<u8> {
    [&place.to_le_bytes(), name].concat()
}

fn scan_order(found: &FoundFile) -> impl Ord {
    let log = container_log(&found.path);
    let is_link = found.target.is_some();
    let is_live = log == found.path;
    (is_link, found.place, log, is_live, Reverse(found.rotations), &found.path)
}

#[cfg(test)]
mod tests {
    use crate::outbox::Outbox;
    use crate::parser_sandbox::ParserSandbox;
    use crate::pod_log::{LogTailer, Options, find};
    use std::sync::Arc;

    #[test]
    fn a_live_file_that_was_born_after_the_scan_waits_for_the_next_one() {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        std::fs::create_dir_all(dir.path().join("pod/web")).expect("create the directory");
        std::fs::write(dir.path().join("pod/web/0.log"), "line\n").expect("write the file");
        let options = Options { roots: vec![dir.path().into()], state: dir.path().into(), ..Options::default() };
        let mut tailer = LogTailer::open(&options, Arc::new(ParserSandbox::disconnected())).expect("open the root");
        let sink = Outbox::new().expect("create the outbox");
        let now = tailer.now();
        for (age, expected) in [(1, (0, true)), (0, (1, true))] {
            let mut scanned = find::scan(&tailer.files.places);
            // The scan saw an older file with the same name and inode.
            scanned.files[0].location.born = scanned.files[0].location.born.wrapping_sub(age);
            tailer.files.apply_scan(scanned, &sink, now);
            tailer.files.open_queued(&sink, now);
            assert_eq!((tailer.files.len(), tailer.files.wants_scan()), expected);
        }
    }

    #[test]
    fn a_deleted_file_stays_open_until_a_late_scan_has_looked_for_its_successor() {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let log = dir.path().join("pod/web/0.log");
        std::fs::create_dir_all(dir.path().join("pod/web")).expect("create the directory");
        std::fs::write(&log, "").expect("write the file");
        let options = Options { roots: vec![dir.path().into()], state: dir.path().into(), ..Options::default() };
        let mut tailer = LogTailer::open(&options, Arc::new(ParserSandbox::disconnected())).expect("open the root");
        let sink = Outbox::new().expect("create the outbox");
        let mut now = tailer.now();
        let files = &mut tailer.files;
        files.apply_scan(find::scan(&files.places), &sink, now);
        files.open_queued(&sink, now);
        std::fs::remove_file(&log).expect("delete the file");
        files.poll_all(&sink, now);
        now.mono += 60_000;

        files.expect_scan();
        assert!(!files.is_final(files.open.values().next().expect("the file is open"), now));
        files.apply_scan(find::scan(&files.places), &sink, now);
        assert!(files.is_final(files.open.values().next().expect("the file is open"), now));
    }
}
