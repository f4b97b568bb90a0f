//! The set of open log files, from discovery to acknowledgement.
//!
//! [`discover`] opens the files that a scan found, [`resume`] decides where to start reading each, and [`send`] queues
//! their chunks round-robin. [`unacked`] advances the positions. [`skip`] skips old content, [`rest`] holds back a
//! line that is not finished, [`moved`] follows renamed files, and [`deleted`] limits the space of deleted ones.
//! [`report`] tells the gateway what is read and what is not, and [`on_request`] pauses the pods that it does not want.
//! [`vanished`] notices the files that were lost. This module tracks changes to open files and closes them.
//!
//! A container's file is announced only after all its earlier files are closed. A position belongs to at most one open
//! file, and at most [`FILES_MAX`] files are open. The work per chunk does not depend on the number of files.
//!
//! Terms:
//! - A *place* is a configured root directory, and `file.place` is its index.
//! - A *group* is the files that have had one name, such as a container's live file and its rotated ones.
//! - A *position* records how far some content has been read. It is stored under a *key*.
//! - A file is *unresolved* until its position is known. It is then *announced* to the gateway, and has a *stream*.

mod deleted;
mod discover;
mod moved;
mod on_request;
mod read_errors;
mod report;
mod rest;
mod resume;
mod send;
mod skip;
mod unacked;
mod vanished;

use super::compressed::Decompressor;
use super::containers::Descriptions;
use super::followed::Truncation;
use super::found::FoundFile;
use super::identity::Id;
use super::log_root::LogRoot;
use super::names::{Name, container_log};
use super::now::Now;
use super::positions::Positions;
use super::safe_open::Refusal;
use super::sink::LogSink;
use super::tailed::{PIECE_BYTES, TailedFile};
use crate::parser_sandbox::Sandbox;
use send::Turns;
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use unacked::Unacked;

pub(super) const FILES_MAX: usize = 4096;
/// How long a file must be unchanged after it was rotated, deleted or moved out of its pattern before it is final. Its
/// writer may still have it open.
const ROTATED_QUIET_MS: u64 = 1_000;
const DELETED_QUIET_MS: u64 = 2_000;
const MOVED_QUIET_MS: u64 = 10_000;
/// The retry time of an unresolved file that need not wait.
const RETRY_AT_ONCE: u64 = 0;

/// Device and inode.
type Inode = (u64, u64);
/// Counts by reason.
pub(super) type Counts = BTreeMap<&'static str, u64>;

/// A closed file with nothing left to read. It is reopened when it changes.
struct ClosedFile {
    len: u64,
    modified: i128,
    key: Option<Id>,
}

/// A file or directory that is not read.
struct Refused {
    why: Refusal,
    /// The time of the first refusal, in monotonic milliseconds.
    since: u64,
    /// The size of the file, or 0 if it is not known.
    bytes: u64,
}

pub(super) struct OpenFiles {
    pub(super) places: Vec<LogRoot>,
    pub(super) positions: Positions,
    decompressor: Arc<Decompressor>,
    pub(super) descriptions: Descriptions,
    files_max: usize,
    open: HashMap<Inode, TailedFile>,
    closed: HashMap<Inode, ClosedFile>,
    /// Idle files that no longer match their pattern. See [`moved`].
    moved: HashMap<Inode, TailedFile>,
    /// Files that wait for a descriptor.
    queued: VecDeque<FoundFile>,
    /// The inode of each path in the last scan.
    by_name: HashMap<Name, Inode>,
    /// The file that last used each position. See [`OpenFiles::holder`].
    by_key: HashMap<Id, Inode>,
    /// Open files of each group in reading order.
    groups: HashMap<Vec<u8>, Vec<Inode>>,
    /// Open files that have content but no stream yet, with the time of their next retry in monotonic milliseconds.
    unresolved: HashMap<Inode, u64>,
    /// Open files that are closed once they are final and read.
    ending: HashSet<Inode>,
    /// Files that wait for a decompression process.
    stalled: HashSet<Inode>,
    /// The open and closed files whose last read has failed.
    failing: HashMap<Inode, read_errors::ReadFailure>,
    /// The directories whose files `--start-at` has yet to see. See [`skip`].
    unlisted: Vec<Name>,
    /// Files that send nothing until their new position is saved.
    unsaved: HashSet<Inode>,
    /// Whether the positions should be saved without the usual delay.
    pub(super) needs_save: bool,
    turns: Turns,
    /// When the last chunk was sent, in monotonic milliseconds.
    sent_at: u64,
    /// For each device, its free space when its deleted files first exceeded their limit.
    free_at_excess: HashMap<u64, u64>,
    /// The files that may have got or lost unread text in this round.
    woken: HashSet<Inode>,
    pub(super) unacked: Unacked,
    /// The number that the next stream gets on the socket.
    next_number: u32,
    /// The number of scans so far. A container's file is read only once this exceeds its `scan`.
    scans: u64,
    /// Whether names have changed since the last scan.
    is_scan_stale: bool,
    /// The number of files that were opened so far, which gives each its `order`.
    opened: u64,
    /// The names that are not read, with the name of the reason. Each is logged once.
    refusals: HashMap<(Name, &'static str), Refused>,
    /// What the exclusions have covered in the last scan.
    excluded: Vec<Name>,
    /// The roots whose patterns have matched nothing in the last scan.
    unmatched: Vec<usize>,
    /// When [`vanished`] has last looked, in Unix seconds.
    last_look_s: Option<u64>,
    /// When the round before the current one began, in monotonic milliseconds.
    pub(super) previous_round_at: u64,
    /// The name that the probe's own pod has, if it runs in one.
    pub(super) own_pod: Vec<u8>,
    pub(super) refused: Counts,
    pub(super) dropped: Counts,
    pub(super) read_bytes: u64,
}

impl OpenFiles {
    pub(super) fn new(
        places: Vec<LogRoot>,
        positions: Positions,
        sandbox: Arc<dyn Sandbox>,
        files_max: usize,
    ) -> OpenFiles {
        OpenFiles {
            places,
            positions,
            decompressor: Decompressor::new(sandbox.clone()),
            descriptions: Descriptions::new(sandbox),
            files_max: files_max.clamp(1, FILES_MAX),
            open: HashMap::new(),
            closed: HashMap::new(),
            moved: HashMap::new(),
            queued: VecDeque::new(),
            by_name: HashMap::new(),
            by_key: HashMap::new(),
            groups: HashMap::new(),
            unresolved: HashMap::new(),
            ending: HashSet::new(),
            stalled: HashSet::new(),
            failing: HashMap::new(),
            unlisted: Vec::new(),
            unsaved: HashSet::new(),
            needs_save: false,
            turns: Turns::default(),
            sent_at: 0,
            free_at_excess: HashMap::new(),
            woken: HashSet::new(),
            unacked: Unacked::default(),
            next_number: 1,
            scans: 0,
            is_scan_stale: false,
            opened: 0,
            refusals: HashMap::new(),
            excluded: Vec::new(),
            unmatched: Vec::new(),
            last_look_s: None,
            previous_round_at: 0,
            own_pod: Vec::new(),
            refused: Counts::new(),
            dropped: Counts::new(),
            read_bytes: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.open.len() + self.moved.len()
    }

    /// Returns whether any file is waiting for a timeout.
    pub(super) fn is_waiting(&self) -> bool {
        self.needs_save || !self.unresolved.is_empty() || !self.ending.is_empty() || !self.queued.is_empty()
    }

    /// Saves the positions. The files that waited for it are read even if that fails, because the worst result is a
    /// duplicate.
    pub(super) fn save(&mut self) -> io::Result<()> {
        self.needs_save = false;
        for inode in std::mem::take(&mut self.unsaved) {
            self.wake(inode);
        }
        self.positions.save()
    }

    /// Returns the pipes of the decompression processes that stalled files are waiting for.
    pub(super) fn pipes(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.stalled.iter().filter_map(|inode| self.open.get(inode)?.compressed.as_ref()?.pipe())
    }

    /// Identifies, reads and closes all files that are ready. Returns whether there is more work to do immediately.
    pub(super) fn advance(&mut self, sink: &dyn LogSink, now: Now) -> bool {
        for inode in std::mem::take(&mut self.stalled) {
            self.wake(inode);
        }
        let has_resolved = self.resolve_all(sink, now);
        let has_more = self.send(sink, now);
        // A stopping outbox may have refused a file's last bytes. Closing the file would then split the line that they
        // belong to.
        if sink.stopping() {
            return false;
        }

        let has_closed = self.close_finished(sink, now);
        // While reading is behind, deleted files stay open and keep their disk space.
        if has_more || !sink.has_log_space(PIECE_BYTES) {
            self.limit_deleted(sink, now);
        } else if self.ending.is_empty() {
            self.free_at_excess.clear();
        }
        self.announce_more(sink);
        has_closed || has_resolved || has_more
    }

    /// Checks all open files for changes.
    pub(super) fn poll_all(&mut self, sink: &dyn LogSink, now: Now) {
        let inodes: Vec<Inode> = self.open.keys().copied().collect();
        for inode in inodes {
            self.poll(inode, sink, now);
        }
        self.poll_moved(now);
    }

    fn poll(&mut self, inode: Inode, sink: &dyn LogSink, now: Now) {
        let Some(file) = self.open.get_mut(&inode) else { return };
        let truncation = Self::truncation_of(file, self.previous_round_at, now);
        match poll_change(file, now) {
            Ok(Change::Rewritten) => self.rewritten(inode, truncation, sink, now),
            Ok(Change::Modified) if file.stream.is_none() => _ = self.unresolved.entry(inode).or_insert(RETRY_AT_ONCE),
            Ok(Change::Modified | Change::Unchanged) => {}
            Err(e) => return self.unreadable(inode, &e, sink, now),
        }

        let can_flush = self.open.get(&inode).is_some_and(|file| self.can_flush(file, now));
        let Some(file) = self.open.get_mut(&inode) else { return };
        // A poll that has failed is no problem any more, unless something is left to read.
        if file.stream.is_some() && !file.is_ready() {
            self.failing.remove(&inode);
        }
        if can_flush {
            file.awaits_line_end = false;
        }
        if file.is_deleted() {
            self.mark_gone(inode, now);
        }
        self.wake(inode);
    }

    /// Restarts a rewritten file from its beginning. The old position is kept in case a copy of the old content
    /// appears.
    fn rewritten(&mut self, inode: Inode, truncation: Truncation, sink: &dyn LogSink, now: Now) {
        let Some(file) = self.open.get_mut(&inode) else { return };
        // A read may detect the rewrite before a poll does. An error here recurs when the file is resolved.
        let _ = file.poll(now.mono);
        let Some(stream) = file.take_stream() else { return };
        self.close_stream(&stream, "truncated", false, sink);
        let truncated_at = u64::try_from(self.open[&inode].modified).ok();
        if let Some(followed) = self.positions.followed.get_mut(&stream.key) {
            followed.truncation = Some(truncation);
        }
        self.retire(stream.key, truncated_at);
        self.unresolved.insert(inode, RETRY_AT_ONCE);
    }

    /// Reports an open file as skipped until the probe can read it.
    fn note_waiting(&mut self, inode: Inode, why: Refusal, now: Now) {
        let Some(file) = self.open.get(&inode) else { return };
        let refused = Refused { why, since: now.mono, bytes: file.unread() };
        self.refusals.entry(((file.place, file.path.clone()), why.name())).or_insert(refused);
    }

    /// Records that a file no longer has a name that matches its pattern.
    fn mark_gone(&mut self, inode: Inode, now: Now) {
        let Some(file) = self.open.get(&inode).filter(|file| file.gone_since.is_none()) else { return };
        // The file may never have been seen under its rotated name, so keep it ordered after the earlier files.
        let rank = self.earlier(inode, file).chain([file]).map(|file| &file.rank).max().cloned().unwrap_or_default();
        let Some(file) = self.open.get_mut(&inode) else { return };
        file.gone_since = Some(now.mono);
        file.rank = rank;
        self.ending.insert(inode);
    }

    fn is_of_container(&self, file: &TailedFile) -> bool {
        self.places[file.place].has_containers()
    }

    /// Returns the open files of the same group that are read before `file`.
    fn earlier<'a>(&'a self, inode: Inode, file: &TailedFile) -> impl Iterator<Item = &'a TailedFile> + use<'a> {
        let group = self.groups.get(&file.group).into_iter().flatten();
        group.take_while(move |other| **other != inode).filter_map(|other| self.open.get(other))
    }

    /// Returns whether a container's file needs another scan. One during a rotation may see the newest file but miss
    /// the previous one.
    fn is_unconfirmed(&self, file: &TailedFile) -> bool {
        file.scan >= self.scans
    }

    /// Returns whether a file has to wait for an earlier file of its group.
    fn is_blocked(&self, inode: Inode, file: &TailedFile) -> bool {
        if self.is_of_container(file) {
            self.is_unconfirmed(file) || self.earlier(inode, file).next().is_some()
        } else {
            // A plain file may be written to long after it was moved away.
            self.earlier(inode, file).any(|earlier| earlier.is_ready() && !earlier.is_hung())
        }
    }

    /// Orders a container's rotated files by name, which ends in a timestamp, and puts the live file last. Plain files
    /// stay in order of discovery.
    fn sort_group(&mut self, group: &[u8], now: Now) {
        let Some(mut inodes) = self.groups.remove(group) else { return };
        inodes.retain(|inode| self.open.contains_key(inode));
        let Some(first) = inodes.first().and_then(|inode| self.open.get(inode)) else { return };
        if self.is_of_container(first) {
            inodes.sort_by_key(|inode| self.open.get(inode).map(|file| (is_live(file), &file.rank, file.order)));
            self.apply_reading_order(&inodes, now);
        }
        for inode in &inodes {
            self.wake(*inode);
        }
        self.groups.insert(group.to_vec(), inodes);
    }

    /// Marks each of a container's files but the last as having a successor, so that it is closed once it is read.
    fn apply_reading_order(&mut self, inodes: &[Inode], now: Now) {
        for (at, inode) in inodes.iter().enumerate() {
            let Some(file) = self.open.get_mut(inode) else { continue };
            let has_successor = at + 1 < inodes.len();
            if has_successor {
                file.next_since.get_or_insert(now.mono);
                self.ending.insert(*inode);
            } else {
                file.next_since = None;
            }
            // Only the first file is being read, so the others need no decompression process.
            if at > 0
                && let Some(compressed) = &mut file.compressed
            {
                compressed.pause();
            }
        }
    }

    /// Whether the file can no longer grow.
    fn is_final(&self, file: &TailedFile, now: Now) -> bool {
        if file.is_hung() {
            return false;
        }
        if file.compressed.is_some() {
            return true;
        }

        let is_quiet = |since: u64, ms: u64| now.mono.saturating_sub(since.max(file.changed_at)) >= ms;
        // `next_since` is when a later file of the container appeared, and `gone_since` when this one lost its name.
        match (file.next_since, file.gone_since) {
            (Some(since), _) => is_quiet(since, ROTATED_QUIET_MS) || now.age_ms(file.modified) >= ROTATED_QUIET_MS,
            // The kubelet deletes a rotated file when it has compressed it. The next scan finds the file in which its
            // last line continues.
            _ if file.is_deleted() && self.is_of_container(file) && self.is_scan_stale => false,
            (_, Some(since)) if file.is_deleted() => is_quiet(since, DELETED_QUIET_MS),
            (_, Some(since)) => is_quiet(since, MOVED_QUIET_MS) && (file.unread() == 0 || self.has_waited(file, now)),
            _ => false,
        }
    }

    /// Returns whether the file's current content has been passed to the outbox completely.
    fn is_read(&self, inode: Inode, file: &TailedFile) -> bool {
        !self.unresolved.contains_key(&inode) && (file.stream.is_none() || file.unread() == 0)
    }

    /// Closes the files that are final and fully read. Returns whether there were any.
    fn close_finished(&mut self, sink: &dyn LogSink, now: Now) -> bool {
        self.ending.retain(|inode| self.open.get(inode).is_some_and(can_end));
        let due: Vec<Inode> = self.ending.iter().copied().filter(|inode| self.seems_finished(*inode, now)).collect();

        let before = self.open.len();
        for inode in due {
            // The file may have grown since the last poll.
            self.poll(inode, sink, now);
            self.close_if_read(inode, sink, now);
        }
        self.open.len() < before
    }

    fn seems_finished(&self, inode: Inode, now: Now) -> bool {
        let Some(file) = self.open.get(&inode) else { return false };
        !self.unresolved.contains_key(&inode) && !file.is_ready() && self.is_final(file, now)
    }

    fn close_if_read(&mut self, inode: Inode, sink: &dyn LogSink, now: Now) {
        let Some(file) = self.open.get(&inode) else { return };
        if !self.is_read(inode, file) || file.is_hung() {
            return;
        }
        // A plain file that was only renamed keeps its descriptor, because its writer may continue.
        if !self.is_of_container(file) && !file.is_deleted() && file.compressed.is_none() {
            self.set_aside(inode, sink, now);
            return;
        }

        let is_deleted = file.is_deleted() && file.next_since.is_none();
        // An editor saves a file as a new one with the same name, which continues at this position.
        let is_replaced =
            is_deleted && self.by_name.get(&(file.place, file.path.clone())).is_some_and(|current| *current != inode);
        let reason = if file.is_damaged() {
            ipc::DAMAGED
        } else if is_deleted {
            "deleted"
        } else {
            "rotated"
        };
        if is_replaced {
            self.unfollow(inode);
        }
        self.close_file(inode, reason, !is_replaced, sink, now);
    }

    /// Closes a file and its stream. `is_ended` means that it was read to its end and will not grow.
    fn close_file(&mut self, inode: Inode, reason: &'static str, is_ended: bool, sink: &dyn LogSink, now: Now) {
        let stream = self.open.get_mut(&inode).and_then(|file| file.stream.take());
        if let Some(stream) = &stream {
            self.close_stream(stream, reason, is_ended, sink);
        }
        self.release(inode, stream.map(|stream| stream.key), now);
    }

    /// Adds a file whose content has yet to be identified.
    fn insert(&mut self, inode: Inode, file: TailedFile, now: Now) {
        let group = file.group.clone();
        self.open.insert(inode, file);
        self.unresolved.insert(inode, RETRY_AT_ONCE);
        self.groups.entry(group.clone()).or_default().push(inode);
        self.sort_group(&group, now);
    }

    /// Closes the descriptor of a file that has no stream. `key` is the key of its position.
    fn release(&mut self, inode: Inode, key: Option<Id>, now: Now) {
        let Some(file) = self.open.remove(&inode) else { return };
        self.unresolved.remove(&inode);
        if key != Some(file.location.id(b"")) {
            self.positions.followed.remove(&file.location.id(b""));
        }
        if file.gone_since.is_none() {
            self.closed.insert(inode, ClosedFile { len: file.len, modified: file.modified, key });
            if let Some(key) = key {
                self.by_key.insert(key, inode);
            }
        }
        self.sort_group(&file.group, now);

        // The gateway may still expect more text, so the next file of the group must tell it whether there is any.
        if file.announced_more != Some(false)
            && let Some(next) = self.groups.get(&file.group).and_then(|group| self.open.get_mut(group.first()?))
        {
            next.announced_more = None;
        }
    }

    /// Returns the open or closed file that holds the content of a position.
    fn holder(&self, key: &Id) -> Option<Inode> {
        let inode = self.by_key.get(key)?;
        let open = self.open.get(inode).and_then(|file| file.stream.as_ref()).map(|stream| stream.key);
        let current_key = open.or_else(|| self.closed.get(inode)?.key)?;
        if current_key == *key { Some(*inode) } else { None }
    }
}

enum Change {
    Unchanged,
    Modified,
    Rewritten,
}

fn poll_change(file: &mut TailedFile, now: Now) -> io::Result<Change> {
    if !file.poll(now.mono)? {
        return Ok(Change::Unchanged);
    }
    Ok(if file.is_rewritten()? { Change::Rewritten } else { Change::Modified })
}

/// Returns whether a file has a successor, has lost its name, or is an archive.
fn can_end(file: &TailedFile) -> bool {
    file.next_since.is_some() || file.gone_since.is_some() || file.compressed.is_some()
}

/// Returns whether a file still has the name under which it is written.
fn is_live(file: &TailedFile) -> bool {
    file.gone_since.is_none() && file.compressed.is_none() && container_log(&file.path) == file.path
}
