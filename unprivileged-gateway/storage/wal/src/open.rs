//! Opens a WAL, at a start or after a disk failure.
//!
//! The recovered state goes into a new segment (header, snapshot, the copied tail) under a temporary name, which is
//! synced and renamed before the directory is synced. Invariant: the tail is not visible before that. If the disk
//! rejects writes, the WAL opens with its intake closed; [`crate::full_disk`] describes what it can still do on a full
//! disk.
//!
//! The *tail* consists of the intact records after the last offset that is known to be synced. A WAL is *frozen* if a
//! later version has written one of its segments; it is then only read.

use crate::commit::{AbortOnPanic, is_full, segment_header};
use crate::disk::Disk;
use crate::group::{CommitGroup, RunningTotals, SegmentRef};
use crate::log::{AppendState, Committer, Inner, Log, LogOptions, Registry};
use crate::record::{self, HEADER_BYTES, PAYLOAD_BYTES_MAX, kind};
use crate::recover::{self, COPY_BYTES, RecoveredLog, Recovery, SeqRange, StateFound, TEMPORARY};
use crate::scan;
use crate::segment::{self, Segment, SegmentHeader};
use crate::state::{LiveState, oldest_needed};
use crate::visible::VisibleState;
use bytes::BytesMut;
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::*;
use std::sync::atomic::{AtomicBool, AtomicU64};

/// The reason why a WAL cannot be opened. A WAL on a failing disk does open, with its intake closed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The directory cannot be listed, or a segment cannot be opened.
    #[error("cannot read the {log} WAL: {source}; check the disk and the permissions of the WAL's directory")]
    Unreadable { log: String, source: std::io::Error },
}

/// Creates an empty WAL from the options and fills it by recovery.
fn open(disk: Arc<dyn Disk>, options: LogOptions, now: u64) -> io::Result<(Log, Recovery)> {
    let capacity = usize::try_from(options.space.capacity(&options.name)).unwrap_or(usize::MAX);
    let inner = Inner {
        disk,
        node: options.node,
        epoch: options.epoch,
        segment_bytes: options.segment_bytes,
        roll_age_ns: options.roll_age_ns,
        tail_bytes: options.tail_bytes,
        retain_ns: options.retain_ns,
        recent: options.recent,
        evictable: options.evictable,
        pinned_seq: AtomicU64::new(options.pinned_seq),
        is_held_by_pin: false.into(),
        earliest_time: options.earliest_time,
        read_bytes: AtomicU64::new(0),
        payload_max: PAYLOAD_BYTES_MAX.min(capacity / 2),
        committer: Mutex::new(Committer {
            nonce: options.nonce,
            file: None,
            place: SegmentRef::default(),
            end: 0,
            opened_at: now,
            holds_frames: false,
            newest: 0,
            dir_dirty: true,
            removal_pending: false,
            with_snapshot: Vec::new(),
            destinations_registered: false,
            start_unknown_at_oldest: false,
            write_error: None,
            frozen: false,
            delete_failed: false,
            reserve_used: false,
            reserve_bytes: options.space.reserve_bytes(&options.name),
            state_records: Vec::new(),
            stale_segments: Vec::new(),
        }),
        intake: Mutex::new(AppendState {
            group: CommitGroup::default(),
            totals: RunningTotals::default(),
            marks: Default::default(),
            closed: None,
            lacks_only_reserve: false,
            spares: Vec::new(),
        }),
        registry: Mutex::new(Registry::default()),
        visible: Mutex::new(VisibleState::default()),
        synced_seq: AtomicU64::new(0),
        index: Mutex::new(None),
        out_of_space: AtomicBool::new(false),
        space: options.space,
        name: options.name,
    };
    let mut c = inner.committer.lock();
    let recovery = inner.restart(&mut c, now)?;
    drop(c);
    Ok((Log(Arc::new(inner)), recovery))
}

impl Log {
    /// Recovers the WAL, copies the tail and starts a segment. If the disk cannot be written, the WAL opens with its
    /// intake closed; its frames can still be read, sent and deleted.
    pub fn open(disk: Arc<dyn Disk>, options: LogOptions, now: u64) -> Result<(Log, Recovery), OpenError> {
        let log = options.name.clone();
        open(disk, options, now).map_err(|source| OpenError::Unreadable { log, source })
    }

    /// Runs recovery again after a disk failure, keeping the destinations and cursors in memory. Refused sequence
    /// numbers stay refused. Fails while the disk still rejects writes; on a full disk it deletes delivered segments.
    pub fn reopen(&self, now: u64) -> Result<(), crate::CommitFailed> {
        let _guard = AbortOnPanic;
        let inner = &*self.0;
        let mut c = inner.committer.lock();
        let failed = |why: String| crate::CommitFailed { log: inner.name.clone(), why };
        // If writes still work, at most the reserve file is missing, and no recovery is needed.
        if c.write_error.is_none() && !c.frozen {
            if c.reserve_used && !inner.allocate_reserve(&mut c) {
                return Err(failed("the disk is full, so the reserve cannot be allocated".into()));
            }
            inner.intake.lock().closed = None;
            inner.visible.lock().closed = None;
            return Ok(());
        }
        let recovery = inner.restart(&mut c, now).map_err(|e| failed(e.to_string()))?;
        match recovery.closed {
            Some(why) => Err(failed(why)),
            None => Ok(()),
        }
    }
}

impl Inner {
    /// Runs recovery and begins a segment. If that cannot be written, the report says why the intake is closed.
    pub(crate) fn restart(&self, c: &mut Committer, now: u64) -> io::Result<Recovery> {
        let mut recovered = recover::run(&*self.disk)?;
        let mut report = recovered.report.clone();
        c.frozen = recovered.frozen.is_some();
        c.stale_segments.clone_from(&recovered.stale_numbers);
        c.start_unknown_at_oldest |= matches!(report.state, StateFound::PartlyDamaged | StateFound::Lost);
        c.with_snapshot = recovered.with_snapshot.clone();
        let is_first_open = c.newest == 0;
        c.newest = c.newest.max(recovered.newest);
        if is_first_open {
            report.damaged.extend(self.missing_before_oldest(&recovered));
        }
        self.restore_destinations(&mut recovered.state);

        let created = match &recovered.frozen {
            Some(why) => Err(io::Error::other(why.clone())),
            None => self.begin_segment(c, &mut recovered, now),
        };
        let closed = match created {
            Ok(segment) => {
                c.write_error = None;
                // The new snapshot has the cursors, so all progress markers from a full disk are obsolete.
                self.remove_markers(None);
                self.install_recovered(c, recovered, Some(segment));
                let has_reserve = self.allocate_reserve(c);
                if has_reserve {
                    None
                } else {
                    Some("the disk is full, so the reserve cannot be allocated".to_string())
                }
            }
            Err(e) => {
                let why = match (c.frozen, is_full(&e)) {
                    (true, _) => e.to_string(),
                    (false, true) => format!("the disk is full ({e})"),
                    (false, false) => format!("failed to create a segment ({e})"),
                };
                c.write_error = Some(why.clone());
                // A failed `reopen` keeps the state in memory, but at the start there is none yet.
                if is_first_open {
                    if is_full(&e)
                        && !recovered.tail.is_empty()
                        && let Err(error) = self.sync_tail_in_place(&mut recovered)
                    {
                        tracing::warn!(
                            log = self.name,
                            %error,
                            "failed to sync the newest records; they are not sent until there is free disk space"
                        );
                    }
                    self.install_recovered(c, recovered, None);
                }
                Some(why)
            }
        };

        self.intake.lock().closed.clone_from(&closed);
        let registry = self.registry.lock();
        let mut visible = self.visible.lock();
        visible.closed.clone_from(&closed);
        report.waiting = registry.by_uid.values().map(|r| (r.id(), visible.waiting(&r.cursor))).collect();
        report.closed = closed;
        Ok(report)
    }

    /// Returns the frames between a destination's cursor and the oldest readable segment. The WAL itself never deletes
    /// those.
    fn missing_before_oldest(&self, recovered: &RecoveredLog) -> Option<SeqRange> {
        let needed = oldest_needed(recovered.state.destinations.values(), &self.evictable)?;
        // If a segment's header is lost, only a reader can determine where the segment begins.
        let oldest = recovered.segments.iter().find(|s| s.nonce.is_some()).filter(|s| s.data_at > 0)?;
        let is_missing = needed.seq < oldest.first_seq && needed.items < oldest.items_before;
        is_missing.then_some(SeqRange { from: needed.seq, to: oldest.first_seq })
    }

    /// Applies the destinations in memory, which are never older than those on disk, to a recovered state.
    fn restore_destinations(&self, state: &mut LiveState) {
        let registry = self.registry.lock();
        state.destinations.retain(|uid, _| registry.leaving.iter().all(|d| d.uid != *uid));
        state.destinations.extend(registry.by_uid.clone());
    }

    /// Creates the segment that follows a recovery. On a full disk it frees space and retries once.
    fn begin_segment(&self, c: &mut Committer, recovered: &mut RecoveredLog, now: u64) -> io::Result<Segment> {
        // The tail's frames may count as received only once they are durable. So the watermarks are raised in a copy of
        // the state, which is adopted on success.
        let mut with_tail = recovered.state.clone();
        for seen in recovered.tail.iter().filter_map(|t| t.seen.as_ref()) {
            seen.apply(&mut with_tail.marks);
        }

        let attempt = |c: &mut Committer, recovered: &RecoveredLog| {
            self.begin_with_tail(c, recovered, &with_tail, now).inspect_err(|_| drop(self.disk.remove(TEMPORARY)))
        };
        let mut created = attempt(c, recovered);
        if created.as_ref().is_err_and(is_full) {
            self.release_reserve(c);
            if c.destinations_registered {
                self.delete_delivered(c, recovered);
            }
            created = attempt(c, recovered);
        }
        if created.is_ok() {
            recovered.state = with_tail;
        }
        created
    }

    /// Writes the segment header, snapshot and tail, and makes them durable before any reader sees them.
    fn begin_with_tail(
        &self,
        c: &mut Committer,
        recovered: &RecoveredLog,
        state: &LiveState,
        now: u64,
    ) -> io::Result<Segment> {
        let n = c.newest + 1;
        let last = recovered.segments.last();
        let (previous, previous_end) = last.map_or((0, 0), |s| (s.n, s.end));
        let place = SegmentRef { segment: n, nonce: (c.nonce)(), previous, previous_end };
        let first = recovered.tail.iter().find(|t| t.header.kind == kind::FRAME).map(|t| &t.header);
        let after = RunningTotals { next_seq: state.next_seq, items: state.items, bytes: state.bytes };
        let before = first.map_or(after, RunningTotals::before);
        let (buf, mut segment) = segment_header(self, &place, &recovered.segments, state.next_seq, before, now);
        let new_header = SegmentHeader::read(&buf).map(|(new_header, _)| new_header);

        let file = self.disk.create(TEMPORARY)?;
        let mut group = CommitGroup::new(place, 0, 0, buf);
        group.push_state(kind::SNAPSHOT, &state.snapshot(), self.epoch, &before, now);
        for t in &recovered.tail {
            // Recovery read this record intact. If it is unreadable now, it is skipped and readers report it as
            // missing.
            let len = t.header.record_bytes();
            let b = scan::read(&*t.file, t.at, len);
            if b.len() < len {
                continue;
            }
            let h = &t.header;
            let ext = &b[HEADER_BYTES..h.payload_at()];
            let payload = &b[h.payload_at()..];
            let totals = RunningTotals::before(h);
            // The frames of a group have consecutive numbers, which those of a torn tail need not have.
            let follows_hole = h.kind == kind::FRAME && group.frames > 0 && h.seq != group.first_seq + group.frames;
            if follows_hole || group.buf.len() >= COPY_BYTES {
                file.write_all_at(&group.buf, group.base)?;
                segment.points.extend_from_slice(&group.points);
                group = group.next_group(BytesMut::new());
            }
            let rehash = false;
            group.push(h, ext, &[payload], &totals, rehash);
        }
        file.write_all_at(&group.buf, group.base)?;

        if let Some(new_header) = new_header {
            // The size is known only now. The rename follows the sync, so a reader may rely on this field.
            file.write_all_at(&SegmentHeader { synced_before_rename: group.end(), ..new_header }.bytes(), 0)?;
        }
        file.sync_data()?;
        // An interrupted recovery may have left the previous segment's name unsynced. That segment holds the only copy
        // of its tail, so this one must not survive a power cut without it.
        self.disk.sync_dir()?;
        self.disk.rename(TEMPORARY, &segment::name(n))?;
        self.disk.sync_dir()?;

        segment.points.extend_from_slice(&group.points);
        segment.end = group.end();
        segment.file_bytes = segment.end;
        segment.upper = state.next_seq;
        c.newest = n;
        c.place = place;
        c.end = segment.end;
        c.file = Some(file);
        c.with_snapshot.push(n);
        c.opened_at = now;
        c.dir_dirty = false;
        c.holds_frames = first.is_some();
        Ok(segment)
    }

    /// Replaces the state in memory with the recovered one, except cursors, which may have moved meanwhile.
    /// `begun` is the new segment, or `None` if it could not be written.
    fn install_recovered(&self, c: &mut Committer, recovered: RecoveredLog, begun: Option<Segment>) {
        let mut intake = self.intake.lock();
        let mut registry = self.registry.lock();
        let mut visible = self.visible.lock();
        let RecoveredLog { mut state, segments, tail, .. } = recovered;
        state.next_seq = state.next_seq.max(intake.totals.next_seq);
        let totals = RunningTotals { next_seq: state.next_seq, items: state.items, bytes: state.bytes };
        // A tail that could not be copied stays hidden from readers.
        let uncopied = if begun.is_none() { &tail[..] } else { &[] };
        let first_hidden = uncopied.iter().map(|record| &record.header).find(|header| header.kind == kind::FRAME);
        let visible_totals = first_hidden.map_or(totals, RunningTotals::before);

        for (uid, stored) in state.destinations {
            let synced = Some(stored.cursor);
            registry.by_uid.entry(uid).or_insert(stored).synced = synced;
        }
        intake.totals = totals;
        intake.marks = state.marks.clone();
        intake.group = CommitGroup::new(c.place, c.end, c.end, BytesMut::new());

        visible.marks = state.marks;
        visible.totals = visible_totals;
        visible.segments = segments;
        if let Some(segment) = begun {
            visible.segments.push(segment);
        }
        // Drop all groups and positions in memory, because they describe the WAL before this recovery.
        while visible.remove_oldest_group_if(|_, _| true).is_some() {}
        visible.known_positions.clear();
        visible.rolls += 1;
        let bytes = visible.bytes();
        self.space.set_used(&self.name, bytes);
        self.synced_seq.store(visible_totals.next_seq, Release);
    }
}

/// The copy buffer must be smaller than the largest [`record`], which then bounds the largest copy.
const _: () = assert!(COPY_BYTES < record::PAYLOAD_BYTES_MAX);
