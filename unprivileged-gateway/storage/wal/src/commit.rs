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

use crate::group::{CommitGroup, PADDED_BLOCKS_MIN, RunningTotals, SegmentRef};
use crate::log::{AppendState, Committer, Inner, LAGGING_TAILS, Log, Registry};
use crate::record::kind;
use crate::segment::{self, Segment, SegmentHeader};
use crate::state::{self, Cursor, RegisteredDestination};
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
    cursors: Vec<(u64, Cursor)>,
    /// The segment that this group begins, if any.
    begun: Option<Segment>,
    /// Whether the group is written without the page cache.
    is_direct: bool,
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
        let mut c = self.committer.lock();
        let result = self.commit_locked(&mut c, now);
        self.delete(&mut c, now);
        self.free_space(&mut c, now);
        result
    }

    /// Commits the group without deleting segments.
    pub(crate) fn commit_locked(&self, c: &mut Committer, now: u64) -> Result<Synced, CommitFailed> {
        self.check_writable(c)?;
        let roll = self.roll_due(c, now);
        self.write_group(c, now, roll)
    }

    pub(crate) fn check_writable(&self, c: &Committer) -> Result<(), CommitFailed> {
        let Some(why) = c.write_error.clone() else { return Ok(()) };
        Err(CommitFailed { log: self.name.clone(), why })
    }

    /// Whether the segment is large or old enough to be rolled. One without frames never is.
    fn roll_due(&self, c: &Committer, now: u64) -> bool {
        let aged =
            now.abs_diff(c.opened_at) >= self.roll_age_ns && self.visible.lock().segments.len() < AGED_SEGMENTS_MAX;
        c.holds_frames && (c.end >= self.segment_bytes || aged)
    }

    pub(crate) fn write_group(&self, c: &mut Committer, now: u64, roll: bool) -> Result<Synced, CommitFailed> {
        let pending = match self.take_group(c, now, roll, None) {
            Ok(None) => {
                let seq = self.synced_seq.load(Acquire);
                return Ok(Synced { seq, frames: 0, bytes: 0, wrote: false, _only_here: () });
            }
            Ok(Some(pending)) => pending,
            Err(e) => return self.retry_in_new_segment(c, None, e, now),
        };
        match self.write_and_sync(c, &pending) {
            Ok(()) => Ok(self.publish(c, pending, now)),
            Err(e) => self.retry_in_new_segment(c, Some(pending), e, now),
        }
    }

    /// Takes the open group, or returns `None` if there is nothing to write. `failed` is a group whose segment failed;
    /// its frames go first.
    fn take_group(
        &self,
        c: &mut Committer,
        now: u64,
        roll: bool,
        failed: Option<&CommitGroup>,
    ) -> io::Result<Option<PendingCommit>> {
        let mut begun = None;
        let place = if roll { self.create_segment_file(c)? } else { c.place };
        let follower_lags = self.visible.lock().follower_lags();
        let mut intake = self.intake.lock();
        let mut registry = self.registry.lock();
        let totals = intake.totals;
        if roll {
            let (mut group, segment) = self.add_segment_header(&mut intake, &mut registry, &place, now);
            begun = Some(segment);
            if let Some(failed) = failed {
                group.rewrite_from(failed);
            }
            // Checksums depend on the segment and the offset, so the records are encoded again for the new segment.
            group.rewrite_from(&intake.group);
            intake.group = group;
        }

        let cursors: Vec<(u64, Cursor)> =
            registry.by_uid.values().filter(|d| d.has_unsaved_cursor()).map(|d| (d.uid, d.cursor)).collect();
        // A copy in the page cache costs more than the write and the sync, so it is made only if it will soon be read.
        let is_read_from_disk = follower_lags || self.has_lagging_destination(&registry, &totals);
        let group = &mut intake.group;
        if group.buf.is_empty() && c.state_records.is_empty() && cursors.is_empty() {
            return Ok(None);
        }

        for (kind, payload) in &c.state_records {
            group.push_state(*kind, payload, self.epoch, &totals, now);
        }
        if !roll {
            // A roll needs no cursor records, because its snapshot contains the cursors.
            let written =
                cursors.iter().filter(|(uid, _)| registry.by_uid.get(uid).is_some_and(|d| d.synced.is_some()));
            for (uid, cursor) in written {
                group.push_state(kind::CURSOR, &state::cursor_payload(*uid, cursor), self.epoch, &totals, now);
            }
        }

        // Direct I/O writes whole blocks, and only a large group is worth the padding.
        let mut is_direct = false;
        if let Some(block_bytes) = c.file.as_ref().and_then(|file| file.block_bytes())
            && group.buf.len() >= PADDED_BLOCKS_MIN * block_bytes
            && !is_read_from_disk
        {
            group.pad(block_bytes, self.epoch, &totals, now);
            is_direct = group.is_aligned(block_bytes);
        }
        // The records tell recovery how far their segment was synced before them: not at all, if it is new.
        group.set_synced_offset(if roll { 0 } else { c.end });

        let spare = intake.spares.pop().unwrap_or_default();
        let next = intake.group.next_group(spare);
        let group = std::mem::replace(&mut intake.group, next);
        Ok(Some(PendingCommit { group, totals, cursors, begun, is_direct }))
    }

    fn has_lagging_destination(&self, registry: &Registry, totals: &RunningTotals) -> bool {
        let lag = |destination: &RegisteredDestination| totals.bytes.saturating_sub(destination.cursor.bytes);
        let lag_max = LAGGING_TAILS * self.tail_bytes as u64;
        registry.by_uid.values().any(|destination| lag(destination) > lag_max)
    }

    /// Creates a new segment's file. Its header is written with the group.
    fn create_segment_file(&self, c: &mut Committer) -> io::Result<SegmentRef> {
        c.newest += 1;
        let file = self.disk.create(&segment::name(c.newest))?;
        let (previous, previous_end) = self.visible.lock().segments.last().map_or((0, 0), |s| (s.n, s.end));
        c.file = Some(file);
        c.dir_dirty = true;
        c.place = SegmentRef { segment: c.newest, nonce: (c.nonce)(), previous, previous_end };
        c.end = 0;
        Ok(c.place)
    }

    /// Returns a group that begins with the segment header and a snapshot. The snapshot holds only the watermarks of
    /// synced frames.
    fn add_segment_header(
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
        let mut group = CommitGroup::new(*place, 0, 0, buf);
        // Sequence numbers are never reused, so the next one comes from the intake; the counts cover synced frames
        // only.
        let totals = RunningTotals { next_seq: intake.totals.next_seq, ..visible.totals };
        let payload = state::snapshot(&totals, &registry.by_uid, &visible.marks);
        group.push_state(kind::SNAPSHOT, &payload, self.epoch, &visible.totals, now);
        group.records_at = group.buf.len();
        (group, segment)
    }

    /// Writes and syncs the group, and syncs the directory if the segment is new.
    fn write_and_sync(&self, c: &mut Committer, pending: &PendingCommit) -> io::Result<()> {
        let file = c.file.as_ref().ok_or_else(|| io::Error::other("no segment is open"))?;
        let CommitGroup { buf, base, .. } = &pending.group;
        if pending.is_direct { file.write_blocks_at(buf, *base) } else { file.write_all_at(buf, *base) }?;
        file.sync_data()?;
        if c.dir_dirty {
            self.disk.sync_dir()?;
            c.dir_dirty = false;
            c.removal_pending = false;
        }
        // A removed file still accepts writes and syncs, but neither a reader nor the next start would find them.
        if matches!(self.disk.contains(&segment::name(c.place.segment)), Ok(false)) {
            return Err(io::Error::other("another program has removed the segment's file"));
        }
        Ok(())
    }

    /// Makes a synced group visible to readers and creates its [`Synced`].
    fn publish(&self, c: &mut Committer, pending: PendingCommit, now: u64) -> Synced {
        let PendingCommit { group, totals, cursors, begun, .. } = pending;
        c.end = group.end();
        c.state_records.clear();
        if begun.is_some() {
            c.opened_at = now;
            c.holds_frames = false;
            c.with_snapshot.push(c.place.segment);
        }
        if group.frames > 0 && !c.holds_frames {
            // Age counts from the first frame, so the time that a segment was empty does not count.
            c.opened_at = now;
            c.holds_frames = true;
        }

        let before = self.synced_seq.load(Acquire);
        assert!(totals.next_seq >= before, "{}: the synced sequence number would decrease from {before}", self.name);
        let mut registry = self.registry.lock();
        // The tombstones of removed destinations are synced now, so their cursors no longer prevent deletion.
        registry.leaving.clear();
        for (uid, cursor) in cursors {
            if let Some(d) = registry.by_uid.get_mut(&uid) {
                // Deletion follows this cursor.
                let has_moved = d.synced.is_some_and(|synced| cursor.seq > synced.seq);
                assert!(!has_moved || cursor.seq <= totals.next_seq, "{}: a cursor passed the synced end", self.name);
                d.synced = Some(cursor);
            }
        }
        let passed = registry.passed();
        drop(registry);

        let mut visible = self.visible.lock();
        visible.commits += 1;
        if let Some(segment) = begun {
            visible.rolls += 1;
            visible.segments.push(segment);
        }
        // The watermarks, by which duplicates are recognised, now include the ranges that this group has received.
        for seen in &group.seen {
            seen.apply(&mut visible.marks);
        }
        visible.totals = totals;
        if let Some(s) = visible.segments.last_mut() {
            s.end = c.end;
            s.file_bytes = c.end;
            s.upper = totals.next_seq;
            s.points.extend_from_slice(&group.points);
            s.last_time = now;
        }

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

    /// Ends the segment at its last sync and retries in a new one. A second failure closes the intake.
    fn retry_in_new_segment(
        &self,
        c: &mut Committer,
        pending: Option<PendingCommit>,
        error: io::Error,
        now: u64,
    ) -> Result<Synced, CommitFailed> {
        tracing::warn!(
            log = self.name,
            segment = segment::name(c.newest),
            %error,
            "a write or sync failed; retrying in a new segment"
        );
        self.end_segment(c, pending.as_ref());
        let full = is_full(&error);
        if full {
            self.release_reserve(c);
        }

        let roll = true;
        let retry = self.take_group(c, now, roll, pending.as_ref().map(|l| &l.group));
        let second_error = match retry {
            Ok(Some(retry)) => match self.write_and_sync(c, &retry) {
                Ok(()) => {
                    let synced = self.publish(c, retry, now);
                    if full {
                        // The group is durable, but what remains of the reserve is needed for cursors.
                        let is_write_failure = false;
                        self.close(c, format!("the disk is full ({error})"), is_write_failure);
                    }
                    return Ok(synced);
                }
                Err(e) => {
                    self.end_segment(c, Some(&retry));
                    e
                }
            },
            Ok(None) => io::Error::other("nothing to write"),
            Err(e) => e,
        };
        let why = format!("two consecutive writes failed ({error}; then {second_error})");
        let is_write_failure = true;
        self.close(c, why.clone(), is_write_failure);
        Err(CommitFailed { log: self.name.clone(), why })
    }

    /// Finalises the current segment after a failure. A new segment that readers never saw is listed as empty.
    fn end_segment(&self, c: &mut Committer, pending: Option<&PendingCommit>) {
        let mut visible = self.visible.lock();
        visible.failures += 1;
        let file_bytes = c.file.as_ref().and_then(|f| f.len().ok()).unwrap_or(c.end);
        if visible.segments.last().is_none_or(|s| s.n != c.place.segment)
            && let Some(begun) = pending.and_then(|l| l.begun.clone())
        {
            visible.segments.push(Segment { end: 0, upper: begun.first_seq, ..begun });
        }
        if let Some(s) = visible.segments.last_mut().filter(|s| s.n == c.place.segment) {
            s.file_bytes = file_bytes;
        }
        let bytes = visible.bytes();
        self.space.set_used(&self.name, bytes);
    }

    /// Closes the intake. If `is_write_failure`, unsynced frames are refused and watermarks revert to the synced ones.
    /// Their numbers are not reused. Readers stay before them, because `reopen` may recover them with their
    /// watermarks, after which a sender's retry is acknowledged as a duplicate.
    pub(crate) fn close(&self, c: &mut Committer, why: String, is_write_failure: bool) {
        tracing::error!(log = self.name, why, "intake is closed");
        let mut intake = self.intake.lock();
        let mut registry = self.registry.lock();
        let mut visible = self.visible.lock();
        let from = visible.totals.next_seq;
        let next = intake.totals.next_seq;
        if is_write_failure {
            // A destination that was registered after frames that are now refused would miscount its backlog.
            let end = Cursor::at(visible.totals);
            for d in registry.by_uid.values_mut().filter(|d| d.cursor.seq > from) {
                d.cursor = end;
            }

            if from < next {
                visible.refused.push((from, next));
                if visible.refused.len() > REFUSED_MAX {
                    visible.refused.remove(0);
                }
                self.synced_seq.store(next, Release);
            }

            intake.marks = visible.marks.clone();
            intake.totals = RunningTotals { next_seq: next, ..visible.totals };
            intake.group = CommitGroup::new(c.place, c.end, c.end, BytesMut::new());
            c.write_error = Some(why.clone());
        }
        visible.closed = Some(why.clone());
        intake.closed = Some(why);
        intake.lacks_only_reserve = c.write_error.is_none() && !c.frozen;
    }
}

pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Returns the encoded header of a new segment and its entry in the segment table.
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
        ends: held.iter().map(|s| (s.n, s.end)).collect(),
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
        let mut c = self.0.committer.lock();
        self.0.check_writable(&c)?;
        let roll = true;
        let written = self.0.write_group(&mut c, now, roll);
        self.0.delete(&mut c, now);
        written.map(drop)
    }

    /// Whether commits can currently be written to the disk.
    pub fn is_writable(&self) -> bool {
        self.0.committer.lock().write_error.is_none()
    }
}
