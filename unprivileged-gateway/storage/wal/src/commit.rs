//! Implements group commit: one write and one sync precede every acknowledgement.
//!
//! Invariants: a segment is never written again after a failed write or sync. Its unacknowledged frames go to the next
//! segment under the same sequence numbers, whose header records where the failed one ends. Two failures in a row close
//! the intake; reading and deletion continue.
//!
//! Rolling, snapshots and deletion run on the same thread between groups. A panic here aborts the process, since the
//! state in memory would be ahead of the disk.
//!
//! A *group* is the buffer of all records that were appended since the last commit. To *roll* is to begin a new
//! segment. The *reserve* is a file that is deleted on a full disk, so that cursors can still be written.
//! A *snapshot* of all destinations, cursors and watermarks (`marks`) follows the header of each segment.
//!
//! A commit has three steps: `take_group` replaces the open group with an empty one, `write_and_sync` stores it while
//! appends continue, and `publish` shows it to readers.

use crate::group::{CommitGroup, PADDED_BLOCKS_MIN, RunningTotals, SegmentRef};
use crate::log::{AppendState, Committer, Inner, LAGGING_TAILS, Log, Registry};
use crate::record::kind;
use crate::segment::{self, Segment, SegmentHeader};
use crate::state::{self, Cursor, RegisteredDestination};
use crate::visible::VisibleState;
use bytes::BytesMut;
use std::io;
use std::sync::atomic::Ordering::*;

/// Rolling by age stops while this many segments are held, so that segment headers stay small in a year-long outage.
pub(crate) const AGED_SEGMENTS_MAX: usize = 1_024;
/// The maximum number of group buffers that are kept for reuse.
const SPARES_MAX: usize = 2;
/// The maximum number of refused ranges that are remembered. The oldest is dropped first; no sender can still be
/// waiting for it.
const REFUSED_MAX: usize = 4_096;
/// The name of the reserve file.
pub(crate) const RESERVE: &str = "reserve";

/// Proof that everything below `seq` is synced or refused; required for an acknowledgement. It is created in one place,
/// after the sync of data and directory.
#[derive(Debug)]
#[must_use = "acknowledgements are issued from this value"]
pub struct Synced {
    seq: u64,
    frames: u64,
    bytes: u64,
    wrote: bool,
    _only_here: (),
}

impl Synced {
    /// All frames below this number are synced or refused: see [`Log::outcome`].
    pub fn below(&self) -> u64 {
        self.seq
    }
    /// The number of frames in this group.
    pub fn frames(&self) -> u64 {
        self.frames
    }
    /// The number of bytes written for this group.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
    /// Whether anything was written to the disk.
    pub fn wrote(&self) -> bool {
        self.wrote
    }
}

/// The group could not be made durable. Its frames are refused and the intake is closed. Cursors stay in memory.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot write to the {log} WAL: {why}; the backlog is still delivered, and intake reopens when the disk \
    accepts writes"
)]
pub struct CommitFailed {
    pub log: String,
    pub why: String,
}

struct PendingCommit {
    group: CommitGroup,
    totals: RunningTotals,
    /// The cursors that this group saves, each with the UID of its destination.
    cursors: Vec<(u64, Cursor)>,
    /// The segment that this group begins, if any.
    begun: Option<Segment>,
    /// Whether the group is written without the page cache.
    is_direct: bool,
}

/// Why the intake is closed.
#[derive(Clone, Copy, PartialEq)]
enum CloseCause {
    /// Writes work, but only in the space of the reserve.
    ReserveReleased,
    /// Nothing more can be written until [`Log::reopen`].
    WriteFailure,
}

/// Aborts the process if a commit panics.
pub(crate) struct AbortOnPanic;

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            std::process::abort();
        }
    }
}

impl Inner {
    pub(crate) fn commit(&self, now: u64) -> Result<Synced, CommitFailed> {
        let _guard = AbortOnPanic;
        let mut committer = self.committer.lock();
        let result = self.commit_locked(&mut committer, now);
        self.delete(&mut committer, now);
        self.free_space(&mut committer, now);
        result
    }

    /// Commits the group without deleting segments.
    pub(crate) fn commit_locked(&self, committer: &mut Committer, now: u64) -> Result<Synced, CommitFailed> {
        self.check_writable(committer)?;
        let roll = self.roll_due(committer, now);
        self.write_group(committer, now, roll)
    }

    pub(crate) fn check_writable(&self, committer: &Committer) -> Result<(), CommitFailed> {
        let Some(why) = committer.write_error.clone() else { return Ok(()) };
        Err(CommitFailed { log: self.name.clone(), why })
    }

    /// Whether the segment is large or old enough to be rolled. One without frames never is.
    fn roll_due(&self, committer: &Committer, now: u64) -> bool {
        let aged = now.abs_diff(committer.opened_at) >= self.roll_age_ns
            && self.visible.lock().segments.len() < AGED_SEGMENTS_MAX;
        committer.holds_frames && (committer.end >= self.segment_bytes || aged)
    }

    pub(crate) fn write_group(&self, committer: &mut Committer, now: u64, roll: bool) -> Result<Synced, CommitFailed> {
        let taken = match self.take_group(committer, now, roll, None) {
            Ok(taken) => taken,
            Err(error) => return self.retry_in_new_segment(committer, None, error, now),
        };
        let Some(pending) = taken else {
            let seq = self.synced_seq.load(Acquire);
            return Ok(Synced { seq, frames: 0, bytes: 0, wrote: false, _only_here: () });
        };
        match self.write_and_sync(committer, &pending) {
            Ok(()) => Ok(self.publish(committer, pending, now)),
            Err(error) => self.retry_in_new_segment(committer, Some(pending), error, now),
        }
    }

    /// Takes the open group, or returns `None` if there is nothing to write. `failed` is a group whose segment failed;
    /// its frames go first.
    fn take_group(
        &self,
        committer: &mut Committer,
        now: u64,
        roll: bool,
        failed: Option<&CommitGroup>,
    ) -> io::Result<Option<PendingCommit>> {
        let place = if roll { self.create_segment_file(committer)? } else { committer.place };
        let search_index_lags = self.visible.lock().follower_lags();
        let mut intake = self.intake.lock();
        let mut registry = self.registry.lock();
        let totals = intake.totals;

        let mut begun = None;
        if roll {
            let (first_group, segment) = self.first_group_of_segment(&mut intake, &mut registry, &place, now);
            move_to_new_segment(&mut intake, first_group, failed);
            begun = Some(segment);
        }

        let cursors = unsaved_cursors(&registry);
        let group = &mut intake.group;
        if group.buf.is_empty() && committer.state_records.is_empty() && cursors.is_empty() {
            return Ok(None);
        }

        for (kind, payload) in &committer.state_records {
            group.push_state(*kind, payload, self.epoch, &totals, now);
        }
        // A roll needs no cursor records, because its snapshot contains the cursors.
        if !roll {
            self.push_cursor_records(group, &registry, &totals, now);
        }

        // A copy in the page cache costs more than the write and the sync, so it is made only if it will soon be read.
        let needs_page_cache = search_index_lags || self.has_lagging_destination(&registry, &totals);
        let mut is_direct = false;
        if let Some(block_bytes) = direct_block_bytes(committer, group)
            && !needs_page_cache
        {
            group.pad(block_bytes, self.epoch, &totals, now);
            is_direct = group.is_aligned(block_bytes);
        }
        // The records tell recovery how far their segment was synced before them: not at all, if it is new.
        group.set_synced_offset(if roll { 0 } else { committer.end });

        let group = replace_open_group(&mut intake);
        Ok(Some(PendingCommit { group, totals, cursors, begun, is_direct }))
    }

    /// Adds a record for each cursor that has moved. The cursor of a new destination is in its registration.
    fn push_cursor_records(&self, group: &mut CommitGroup, registry: &Registry, totals: &RunningTotals, now: u64) {
        for destination in registry.by_uid.values() {
            let is_new = destination.synced.is_none();
            if !is_new && destination.has_unsaved_cursor() {
                let payload = state::cursor_payload(destination.uid, &destination.cursor);
                group.push_state(kind::CURSOR, &payload, self.epoch, totals, now);
            }
        }
    }

    fn has_lagging_destination(&self, registry: &Registry, totals: &RunningTotals) -> bool {
        let lag = |destination: &RegisteredDestination| totals.bytes.saturating_sub(destination.cursor.bytes);
        let lag_max = LAGGING_TAILS * self.tail_bytes as u64;
        registry.by_uid.values().any(|destination| lag(destination) > lag_max)
    }

    /// Creates a new segment's file. Its header is written with the group.
    fn create_segment_file(&self, committer: &mut Committer) -> io::Result<SegmentRef> {
        committer.newest += 1;
        let file = self.disk.create(&segment::name(committer.newest))?;
        let (previous, previous_end) =
            self.visible.lock().segments.last().map_or((0, 0), |segment| (segment.n, segment.end));
        committer.file = Some(file);
        committer.dir_dirty = true;
        let place = SegmentRef { segment: committer.newest, nonce: (committer.nonce)(), previous, previous_end };
        committer.move_to(place);
        committer.end = 0;
        Ok(place)
    }

    /// Returns a group that begins with the segment header and a snapshot. The snapshot holds only the watermarks of
    /// synced frames.
    fn first_group_of_segment(
        &self,
        intake: &mut AppendState,
        registry: &mut Registry,
        place: &SegmentRef,
        now: u64,
    ) -> (CommitGroup, Segment) {
        let mut visible = self.visible.lock();
        let expired_before = self.aged_until(state::FILE_MEMORY_NS, now + 1);
        state::prune(&mut visible.marks, expired_before);
        state::prune(&mut intake.marks, expired_before);
        let (buf, segment) =
            segment_header(self, place, &visible.segments, intake.totals.next_seq, visible.totals, now);
        let mut group = CommitGroup::at_segment_start(*place, buf);
        // Sequence numbers are never reused, so the next one comes from the intake; the counts cover synced frames
        // only.
        let totals = RunningTotals { next_seq: intake.totals.next_seq, ..visible.totals };
        let payload = state::snapshot(&totals, &registry.by_uid, &visible.marks);
        group.push_state(kind::SNAPSHOT, &payload, self.epoch, &visible.totals, now);
        group.records_at = group.buf.len();
        (group, segment)
    }

    /// Writes and syncs the group, and syncs the directory if the segment is new.
    fn write_and_sync(&self, committer: &mut Committer, pending: &PendingCommit) -> io::Result<()> {
        let file = committer.file.as_ref().ok_or_else(|| io::Error::other("no segment is open"))?;
        let CommitGroup { buf, base, .. } = &pending.group;
        if pending.is_direct { file.write_blocks_at(buf, *base) } else { file.write_all_at(buf, *base) }?;
        file.sync_data()?;
        if committer.dir_dirty {
            self.disk.sync_dir()?;
            committer.dir_dirty = false;
            committer.removal_pending = false;
        }
        // A removed file still accepts writes and syncs, but neither a reader nor the next start would find them.
        if matches!(self.disk.contains(&committer.file_name), Ok(false)) {
            return Err(io::Error::other("another program has removed the segment's file"));
        }
        Ok(())
    }

    /// Makes a synced group visible to readers and creates its [`Synced`].
    fn publish(&self, committer: &mut Committer, pending: PendingCommit, now: u64) -> Synced {
        committer.note_written(&pending, now);
        let PendingCommit { group, totals, cursors, begun, .. } = pending;

        let before = self.synced_seq.load(Acquire);
        assert!(totals.next_seq >= before, "{}: the synced sequence number would decrease from {before}", self.name);
        let passed = self.mark_cursors_synced(cursors, &totals);

        let mut visible = self.visible.lock();
        visible.note_synced(&group, begun, totals, now);
        let frames = group.frames;
        let bytes = group.buf.len() as u64;
        let spares = visible.publish(group, totals.next_seq, self.tail_bytes, passed);
        self.space.set_used(&self.name, visible.bytes());
        // This must precede the unlock, because a reader of a frame may check immediately whether it is synced.
        self.synced_seq.store(totals.next_seq, Release);
        drop(visible);

        if !spares.is_empty() {
            let mut intake = self.intake.lock();
            intake.spares.extend(spares);
            intake.spares.truncate(SPARES_MAX);
        }
        Synced { seq: totals.next_seq, frames, bytes, wrote: true, _only_here: () }
    }

    /// Records that these cursors are on the disk. Returns the sequence number that every destination has reached.
    fn mark_cursors_synced(&self, cursors: Vec<(u64, Cursor)>, totals: &RunningTotals) -> u64 {
        let mut registry = self.registry.lock();
        // The tombstones of removed destinations are synced now, so their cursors no longer prevent deletion.
        registry.leaving.clear();
        for (uid, cursor) in cursors {
            if let Some(destination) = registry.by_uid.get_mut(&uid) {
                // Deletion follows this cursor.
                let has_moved = destination.synced.is_some_and(|synced| cursor.seq > synced.seq);
                assert!(!has_moved || cursor.seq <= totals.next_seq, "{}: a cursor passed the synced end", self.name);
                destination.synced = Some(cursor);
            }
        }
        registry.passed()
    }

    /// Ends the segment at its last sync and retries in a new one. A second failure closes the intake.
    fn retry_in_new_segment(
        &self,
        committer: &mut Committer,
        pending: Option<PendingCommit>,
        error: io::Error,
        now: u64,
    ) -> Result<Synced, CommitFailed> {
        tracing::warn!(
            log = self.name,
            segment = segment::name(committer.newest),
            %error,
            "a write or sync failed; retrying in a new segment"
        );
        self.end_segment(committer, pending.as_ref());
        let is_disk_full = is_full(&error);
        if is_disk_full {
            self.release_reserve(committer);
        }

        match self.write_to_new_segment(committer, pending.as_ref().map(|pending| &pending.group), now) {
            Ok(synced) => {
                if is_disk_full {
                    // The group is durable, but what remains of the reserve is needed for cursors.
                    self.close(committer, format!("the disk is full ({error})"), CloseCause::ReserveReleased);
                }
                Ok(synced)
            }
            Err(second_error) => {
                let why = format!("two consecutive writes failed ({error}; then {second_error})");
                self.close(committer, why.clone(), CloseCause::WriteFailure);
                Err(CommitFailed { log: self.name.clone(), why })
            }
        }
    }

    /// Commits the frames of `failed` and the open group to a new segment, without a further retry.
    fn write_to_new_segment(
        &self,
        committer: &mut Committer,
        failed: Option<&CommitGroup>,
        now: u64,
    ) -> io::Result<Synced> {
        let roll = true;
        let Some(pending) = self.take_group(committer, now, roll, failed)? else {
            return Err(io::Error::other("nothing to write"));
        };
        if let Err(error) = self.write_and_sync(committer, &pending) {
            self.end_segment(committer, Some(&pending));
            return Err(error);
        }
        Ok(self.publish(committer, pending, now))
    }

    /// Finalises the current segment after a failure. A new segment that readers never saw is listed as empty.
    fn end_segment(&self, committer: &mut Committer, pending: Option<&PendingCommit>) {
        let mut visible = self.visible.lock();
        visible.failures += 1;
        let file_bytes = committer.file.as_ref().and_then(|f| f.len().ok()).unwrap_or(committer.end);
        let is_listed = visible.segments.last().is_some_and(|segment| segment.n == committer.place.segment);
        if !is_listed && let Some(begun) = pending.and_then(|pending| pending.begun.clone()) {
            visible.segments.push(Segment { end: 0, upper: begun.first_seq, ..begun });
        }
        if let Some(segment) = visible.segments.last_mut().filter(|segment| segment.n == committer.place.segment) {
            segment.file_bytes = file_bytes;
        }
        let bytes = visible.bytes();
        self.space.set_used(&self.name, bytes);
    }

    /// Closes the intake.
    fn close(&self, committer: &mut Committer, why: String, cause: CloseCause) {
        tracing::error!(log = self.name, why, "intake is closed");
        let mut intake = self.intake.lock();
        let mut registry = self.registry.lock();
        let mut visible = self.visible.lock();
        if cause == CloseCause::WriteFailure {
            self.refuse_unsynced(&mut intake, &mut registry, &mut visible);
            intake.group = CommitGroup::new(committer.place, committer.end, committer.end, BytesMut::new());
            committer.write_error = Some(why.clone());
        }
        visible.closed = Some(why.clone());
        intake.closed = Some(why);
        intake.lacks_only_reserve = committer.write_error.is_none() && !committer.frozen;
    }

    /// Refuses the unsynced frames, and reverts the watermarks to the synced ones.
    ///
    /// The numbers of these frames are not reused. Readers stay before them, because `reopen` may recover them with
    /// their watermarks, after which a sender's retry is acknowledged as a duplicate.
    fn refuse_unsynced(&self, intake: &mut AppendState, registry: &mut Registry, visible: &mut VisibleState) {
        let synced_end = visible.totals.next_seq;
        let appended_end = intake.totals.next_seq;

        // A destination that was registered after frames that are now refused would miscount its backlog.
        for destination in registry.by_uid.values_mut().filter(|destination| destination.cursor.seq > synced_end) {
            destination.cursor = Cursor::at(visible.totals);
        }

        if synced_end < appended_end {
            visible.refused.push((synced_end, appended_end));
            if visible.refused.len() > REFUSED_MAX {
                visible.refused.remove(0);
            }
            self.synced_seq.store(appended_end, Release);
        }

        intake.marks = visible.marks.clone();
        intake.totals = RunningTotals { next_seq: appended_end, ..visible.totals };
    }
}

impl Committer {
    pub(crate) fn move_to(&mut self, place: SegmentRef) {
        self.place = place;
        self.file_name = segment::name(place.segment);
    }

    /// Moves the end of the current segment past a group that is synced.
    fn note_written(&mut self, pending: &PendingCommit, now: u64) {
        let PendingCommit { group, begun, .. } = pending;
        self.end = group.end();
        self.state_records.clear();
        if begun.is_some() {
            self.opened_at = now;
            self.holds_frames = false;
            self.with_snapshot.push(self.place.segment);
        }
        if group.frames > 0 && !self.holds_frames {
            // Age counts from the first frame, so the time that a segment was empty does not count.
            self.opened_at = now;
            self.holds_frames = true;
        }
    }
}

impl VisibleState {
    /// Extends the segment table, the totals and the watermarks to a synced group, which may have begun a segment.
    fn note_synced(&mut self, group: &CommitGroup, begun: Option<Segment>, totals: RunningTotals, now: u64) {
        self.commits += 1;
        if let Some(segment) = begun {
            self.rolls += 1;
            self.segments.push(segment);
        }
        // The watermarks, by which duplicates are recognised, now include the ranges that this group has received.
        for seen in &group.seen {
            seen.apply(&mut self.marks);
        }
        self.totals = totals;
        if let Some(segment) = self.segments.last_mut() {
            segment.end = group.end();
            segment.file_bytes = group.end();
            segment.upper = totals.next_seq;
            segment.points.extend_from_slice(&group.points);
            segment.last_time = now;
        }
    }
}

/// Makes the first group of a new segment the open one, and adds the frames of `failed` and of the old open group.
fn move_to_new_segment(intake: &mut AppendState, mut first_group: CommitGroup, failed: Option<&CommitGroup>) {
    // Checksums depend on the segment and the offset, so the records are encoded again.
    if let Some(failed) = failed {
        first_group.rewrite_from(failed);
    }
    first_group.rewrite_from(&intake.group);
    intake.group = first_group;
}

/// Returns the open group, and opens an empty one that follows it in the segment.
fn replace_open_group(intake: &mut AppendState) -> CommitGroup {
    let spare = intake.spares.pop().unwrap_or_default();
    let next = intake.group.next_group(spare);
    std::mem::replace(&mut intake.group, next)
}

fn unsaved_cursors(registry: &Registry) -> Vec<(u64, Cursor)> {
    let unsaved = registry.by_uid.values().filter(|destination| destination.has_unsaved_cursor());
    unsaved.map(|destination| (destination.uid, destination.cursor)).collect()
}

/// Returns the block size of direct I/O, if the file supports that and the group is large enough to be worth padding.
fn direct_block_bytes(committer: &Committer, group: &CommitGroup) -> Option<usize> {
    let block_bytes = committer.file.as_ref()?.block_bytes()?;
    if group.buf.len() >= PADDED_BLOCKS_MIN * block_bytes { Some(block_bytes) } else { None }
}

pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Returns the encoded header of a new segment and its entry in the segment table.
///
/// `held` are the earlier segments, `totals` cover their frames, and `upper` is the number after the new one's frames.
pub(crate) fn segment_header(
    inner: &Inner,
    place: &SegmentRef,
    held: &[Segment],
    upper: u64,
    totals: RunningTotals,
    now: u64,
) -> (BytesMut, Segment) {
    let new_header = SegmentHeader {
        ignore_safe: 0,
        read_safe: 0,
        must_understand: 0,
        node: inner.node,
        nonce: place.nonce,
        segment: place.segment,
        epoch: inner.epoch,
        first_seq: totals.next_seq,
        items_before: totals.items,
        bytes_before: totals.bytes,
        first_time: now,
        log: inner.name.clone(),
        synced_before_rename: 0,
        ends: held.iter().map(|segment| (segment.n, segment.end)).collect(),
    };
    let bytes = new_header.bytes();
    let segment = Segment {
        n: place.segment,
        nonce: Some(place.nonce),
        data_at: bytes.len() as u64,
        end: 0,
        file_bytes: 0,
        first_seq: totals.next_seq,
        upper,
        items_before: totals.items,
        bytes_before: totals.bytes,
        first_time: now,
        last_time: now,
        points: Vec::new(),
    };
    (BytesMut::from(&bytes[..]), segment)
}

impl Log {
    /// Commits the open group, the moved cursors and other pending state with one write and one sync, and rolls and
    /// deletes segments. Does no I/O if there is nothing to do. Concurrent calls are serialised, and appends continue
    /// meanwhile.
    pub fn commit(&self, now: u64) -> Result<Synced, CommitFailed> {
        self.0.commit(now)
    }

    /// Commits into a new segment, and deletes the segments that are no longer needed.
    pub fn roll(&self, now: u64) -> Result<(), CommitFailed> {
        let _guard = AbortOnPanic;
        let mut committer = self.0.committer.lock();
        self.0.check_writable(&committer)?;
        let roll = true;
        let written = self.0.write_group(&mut committer, now, roll);
        self.0.delete(&mut committer, now);
        written.map(drop)
    }

    /// Whether commits can currently be written to the disk. It does not wait for a commit that is running.
    pub fn is_writable(&self) -> bool {
        let intake = self.0.intake.lock();
        intake.closed.is_none() || intake.lacks_only_reserve
    }
}
