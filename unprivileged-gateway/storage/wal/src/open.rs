//! Opens a WAL, at a start or after a disk failure.
//!
//! The recovered state goes into a new segment (header, snapshot, the copied tail) under a temporary name, which is
//! synced and renamed before the directory is synced. Invariant: the tail is not visible before that. If the disk
//! rejects writes, the WAL opens with its intake closed; [`crate::full_disk`] describes what it can still do on a full
//! disk.
//!
//! The *tail* consists of the intact records after the last offset that is known to be synced. A WAL is *frozen* if a
//! later version has written one of its segments; it is then only read. The *reserve* is a file that is deleted on a
//! full disk, so that cursors can still be written. The intake is closed without it.

use crate::bad_sectors::{SegmentFiles, may_be_temporary};
use crate::commit::{AbortOnPanic, is_full, segment_header};
use crate::disk::{Disk, DiskFile};
use crate::group::{CommitGroup, RunningTotals, SegmentRef};
use crate::hang::WatchedMutex;
use crate::log::{AppendState, Committer, Inner, Log, LogOptions, Registry};
use crate::record::{self, Header, PAYLOAD_BYTES_MAX, kind};
use crate::recover::{self, COPY_BYTES, RecoveredLog, Recovery, SeqRange, StateFound, TEMPORARY, UnsyncedRecord};
use crate::scan;
use crate::segment::{self, Segment, SegmentHeader};
use crate::state::{LiveState, oldest_needed};
use crate::visible::VisibleState;
use bytes::BytesMut;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::*;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

/// How often a recovery is repeated if a record of its tail can no longer be read for the copy.
const RECOVERY_RETRIES: u32 = 2;
/// The pause between attempts to open a WAL that cannot be read.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The time for which a start waits for a disk that cannot be read at all.
pub const DISK_WAIT: Duration = Duration::from_secs(30);
const NO_RESERVE: &str = "the disk is full, so the reserve cannot be allocated";

/// The reason why a WAL cannot be opened. A WAL on a failing disk does open, with its intake closed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The directory cannot be listed, or a segment cannot be opened or read.
    #[error("cannot read the {log} WAL: {source}; check the disk and the permissions of the WAL's directory")]
    Unreadable { log: String, source: std::io::Error },
}

/// Why no segment could be begun after a recovery.
struct Unwritable {
    why: String,
    is_disk_full: bool,
    is_tail_unreadable: bool,
}

impl From<io::Error> for Unwritable {
    fn from(error: io::Error) -> Unwritable {
        let is_disk_full = is_full(&error);
        let problem = if is_disk_full { "the disk is full" } else { "failed to create a segment" };
        let is_tail_unreadable = error.kind() == io::ErrorKind::InvalidData;
        Unwritable { why: format!("{problem} ({error})"), is_disk_full, is_tail_unreadable }
    }
}

/// Creates an empty WAL from the options, which recovery then fills.
fn empty(disk: Arc<dyn Disk>, options: LogOptions, now: u64) -> Inner {
    // A disk that is short of space for a while must not lower the size of frames for good.
    let capacity = usize::try_from(options.space.capacity_with(&options.name, u64::MAX)).unwrap_or(usize::MAX);
    Inner {
        files: SegmentFiles::new(disk.clone()),
        disk,
        node: options.node,
        epoch: options.epoch,
        segment_bytes: options.segment_bytes,
        roll_age_ns: options.roll_age_ns,
        tail_bytes: options.tail_bytes,
        retain_ns: options.retain_ns.into(),
        recent: options.recent,
        evictable: options.evictable,
        pinned_seq: AtomicU64::new(options.pinned_seq),
        is_held_by_pin: false.into(),
        earliest_time: options.earliest_time,
        known_end: options.known_end,
        read_bytes: AtomicU64::new(0),
        payload_max: PAYLOAD_BYTES_MAX.min(capacity / 2),
        committer: WatchedMutex::new(Committer {
            nonce: options.nonce,
            file: None,
            place: SegmentRef::default(),
            file_name: String::new(),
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
            is_purging: false,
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
    }
}

impl Log {
    /// Recovers the WAL, copies the tail and starts a segment. If the disk cannot be written, the WAL opens with its
    /// intake closed; its frames can still be read, sent and deleted. It fails at once if the disk cannot be read.
    pub fn open(disk: Arc<dyn Disk>, options: LogOptions, now: u64) -> Result<(Log, Recovery), OpenError> {
        let inner = empty(disk, options, now);
        let recovery = inner.recover_at_start(now);
        inner.into_log(recovery)
    }

    /// Like [`Log::open`], but waits for a disk that fails its reads, and until a bad sector is given up. `sleep` must
    /// return after the time that it is given.
    pub fn open_patiently(
        disk: Arc<dyn Disk>,
        options: LogOptions,
        now: u64,
        sleep: impl Fn(Duration),
    ) -> Result<(Log, Recovery), OpenError> {
        let inner = empty(disk, options, now);
        let mut recovery = inner.recover_at_start(now);
        if let Err(error) = &recovery
            && may_be_temporary(error)
        {
            tracing::warn!(log = inner.name, %error, "cannot read the WAL; the start waits for the disk");
        }

        let mut disk_failed_for = Duration::ZERO;
        while recovery.as_ref().is_err_and(may_be_temporary) && disk_failed_for < DISK_WAIT {
            sleep(RETRY_PAUSE);
            let has_bad_sector = inner.retry_failed_reads(RETRY_PAUSE);
            if !has_bad_sector {
                disk_failed_for += RETRY_PAUSE;
            }
            recovery = inner.recover_at_start(now);
        }
        inner.into_log(recovery)
    }

    /// Runs recovery again after a disk failure, keeping the destinations and cursors in memory. Refused sequence
    /// numbers stay refused. Fails while the disk still rejects writes; on a full disk it deletes delivered segments.
    pub fn reopen(&self, now: u64) -> Result<(), crate::CommitFailed> {
        let _guard = AbortOnPanic;
        let inner = &*self.0;
        let mut committer = inner.committer.lock();
        let failed = |why: String| crate::CommitFailed { log: inner.name.clone(), why };
        // If writes still work, at most the reserve file is missing, and no recovery is needed.
        if committer.write_error.is_none() && !committer.frozen {
            if committer.reserve_used && !inner.allocate_reserve(&mut committer) {
                return Err(failed(NO_RESERVE.into()));
            }
            inner.intake.lock().closed = None;
            inner.visible.lock().closed = None;
            return Ok(());
        }
        let recovery = inner.restart(&mut committer, now).map_err(|error| failed(error.to_string()))?;
        match recovery.closed {
            Some(why) => Err(failed(why)),
            None => Ok(()),
        }
    }
}

impl Inner {
    fn recover_at_start(&self, now: u64) -> io::Result<Recovery> {
        let is_first_open = true;
        self.recover_and_begin(&mut self.committer.lock(), is_first_open, RECOVERY_RETRIES, now)
    }

    fn into_log(self, recovery: io::Result<Recovery>) -> Result<(Log, Recovery), OpenError> {
        match recovery {
            Ok(recovery) => Ok((Log(Arc::new(self)), recovery)),
            Err(source) => Err(OpenError::Unreadable { log: self.name, source }),
        }
    }

    /// Runs recovery and begins a segment. If that cannot be written, the report says why the intake is closed.
    pub(crate) fn restart(&self, committer: &mut Committer, now: u64) -> io::Result<Recovery> {
        // Segments are numbered from 1, so this means that the process has not yet found or created any.
        let is_first_open = committer.newest == 0;
        self.recover_and_begin(committer, is_first_open, RECOVERY_RETRIES, now)
    }

    fn recover_and_begin(
        &self,
        committer: &mut Committer,
        is_first_open: bool,
        retries: u32,
        now: u64,
    ) -> io::Result<Recovery> {
        let mut recovered = recover::run(&self.files)?;
        if let Some(end) = self.known_end.filter(|_| is_first_open) {
            recovered.pass_deleted_end(end, self.segment_bytes);
        }
        let mut report = recovered.report.clone();
        committer.note_recovered(&recovered);
        if is_first_open {
            report.damaged.extend(self.missing_before_oldest(&recovered));
        }
        self.restore_destinations(&mut recovered.state);

        match self.begin_segment(committer, &mut recovered, now) {
            Ok(segment) => {
                committer.write_error = None;
                // The new snapshot has the cursors, so all progress markers from a full disk are obsolete.
                self.remove_markers(None);
                self.install_recovered(committer, recovered, Some(segment));
                let has_reserve = self.allocate_reserve(committer);
                report.closed = if has_reserve { None } else { Some(NO_RESERVE.to_string()) };
            }
            Err(unwritable) if unwritable.is_tail_unreadable && retries > 0 => {
                // The next recovery either reads that record after all, or reports it as missing.
                return self.recover_and_begin(committer, is_first_open, retries - 1, now);
            }
            Err(unwritable) => {
                committer.write_error = Some(unwritable.why.clone());
                // A failed `reopen` keeps the state in memory, but at the start there is none yet.
                if is_first_open {
                    self.install_for_reading(committer, recovered, &unwritable);
                }
                report.closed = Some(unwritable.why);
            }
        }

        let mut intake = self.intake.lock();
        intake.closed.clone_from(&report.closed);
        intake.lacks_only_reserve = report.closed.is_some() && committer.write_error.is_none();
        drop(intake);

        let registry = self.registry.lock();
        let mut visible = self.visible.lock();
        visible.closed.clone_from(&report.closed);
        report.waiting = registry
            .by_uid
            .values()
            .map(|destination| (destination.id(), visible.waiting(&destination.cursor)))
            .collect();
        Ok(report)
    }

    /// Makes the backlog available to readers although no segment could be begun.
    fn install_for_reading(&self, committer: &mut Committer, mut recovered: RecoveredLog, unwritable: &Unwritable) {
        if unwritable.is_disk_full && !recovered.tail.is_empty() {
            let synced = self.sync_tail_in_place(&mut recovered);
            if let Err(error) = synced {
                tracing::warn!(
                    log = self.name,
                    %error,
                    "failed to sync the newest records; they are not sent until there is free disk space"
                );
            }
        }
        self.install_recovered(committer, recovered, None);
    }

    /// Returns the frames between a destination's cursor and the oldest readable segment. The WAL itself never deletes
    /// those.
    fn missing_before_oldest(&self, recovered: &RecoveredLog) -> Option<SeqRange> {
        let needed = oldest_needed(recovered.state.destinations.values(), &self.evictable)?;
        let oldest = recovered.segments.iter().find(|segment| segment.is_readable())?;
        if !oldest.has_header() {
            // Only a reader can determine where this segment begins.
            return None;
        }
        let is_missing = needed.seq < oldest.first_seq && needed.items < oldest.items_before;
        is_missing.then_some(SeqRange { from: needed.seq, to: oldest.first_seq })
    }

    /// Applies the destinations in memory, which are never older than those on disk, to a recovered state.
    fn restore_destinations(&self, state: &mut LiveState) {
        let registry = self.registry.lock();
        state.destinations.retain(|uid, _| registry.leaving.iter().all(|destination| destination.uid != *uid));
        state.destinations.extend(registry.by_uid.clone());
        self.remove_duplicate_destinations(state, &registry);
    }

    /// Keeps one registration of each destination. Version 0.6.0 has added a second one if it could not read the first
    /// at a start, and then moved only one of the two cursors.
    fn remove_duplicate_destinations(&self, state: &mut LiveState, registry: &Registry) {
        // A registration that is in use stays. Otherwise the earlier cursor does, which may repeat records but loses
        // none.
        let mut all: Vec<_> = state.destinations.values().cloned().collect();
        all.sort_by_key(|destination| (!registry.by_uid.contains_key(&destination.uid), destination.cursor.seq));

        let mut kept = BTreeSet::new();
        for destination in all {
            if !kept.insert(destination.id()) {
                state.destinations.remove(&destination.uid);
                tracing::warn!(
                    log = self.name, destination = %destination.id(),
                    "the destination was registered twice; one is removed, and some records may be sent again"
                );
            }
        }
    }

    /// Creates the segment that follows a recovery. On a full disk it frees space and retries once.
    fn begin_segment(
        &self,
        committer: &mut Committer,
        recovered: &mut RecoveredLog,
        now: u64,
    ) -> Result<Segment, Unwritable> {
        if let Some(why) = &recovered.frozen {
            return Err(Unwritable { why: why.clone(), is_disk_full: false, is_tail_unreadable: false });
        }

        // The tail's frames may count as received only once they are durable. So the watermarks are raised in a copy of
        // the state, which is adopted on success.
        let mut with_tail = recovered.state.clone();
        for seen in recovered.tail.iter().filter_map(|record| record.seen.as_ref()) {
            seen.apply(&mut with_tail.marks);
        }

        let mut created = self.write_segment_or_clean_up(committer, recovered, &with_tail, now);
        if created.as_ref().is_err_and(is_full) {
            self.release_reserve(committer);
            if committer.destinations_registered {
                self.delete_delivered(committer, recovered);
            }
            created = self.write_segment_or_clean_up(committer, recovered, &with_tail, now);
        }
        let segment = created?;
        recovered.state = with_tail;
        Ok(segment)
    }

    fn write_segment_or_clean_up(
        &self,
        committer: &mut Committer,
        recovered: &RecoveredLog,
        state: &LiveState,
        now: u64,
    ) -> io::Result<Segment> {
        let written = self.write_segment(committer, recovered, state, now);
        if written.is_err() {
            let _ = self.disk.remove(TEMPORARY);
        }
        written
    }

    /// Writes the segment header, snapshot and tail, and makes them durable before any reader sees them.
    fn write_segment(
        &self,
        committer: &mut Committer,
        recovered: &RecoveredLog,
        state: &LiveState,
        now: u64,
    ) -> io::Result<Segment> {
        let number = committer.newest + 1;
        let (previous, previous_end) = recovered.segments.last().map_or((0, 0), |last| (last.n, last.end));
        let place = SegmentRef { segment: number, nonce: (committer.nonce)(), previous, previous_end };

        // The state's totals include the tail, but the segment begins before it.
        let totals = RunningTotals { next_seq: state.next_seq, items: state.items, bytes: state.bytes };
        let first_tail_frame = first_frame(&recovered.tail);
        let before_tail = first_tail_frame.map_or(totals, RunningTotals::before);
        let (encoded_header, mut segment) =
            segment_header(self, &place, &recovered.segments, state.next_seq, before_tail, now);

        let file = self.disk.create(TEMPORARY)?;
        let mut group = CommitGroup::at_segment_start(place, encoded_header.clone());
        group.push_state(kind::SNAPSHOT, &state.snapshot(), self.epoch, &before_tail, now);
        write_with_tail(&*file, group, &recovered.tail, &mut segment)?;
        write_size_into_header(&*file, &encoded_header, segment.end)?;
        self.sync_and_rename(&*file, number)?;

        committer.newest = number;
        committer.move_to(place);
        committer.end = segment.end;
        committer.file = Some(file);
        committer.with_snapshot.push(number);
        committer.opened_at = now;
        committer.dir_dirty = false;
        committer.holds_frames = first_tail_frame.is_some();
        Ok(segment)
    }

    /// Makes the temporary file durable as segment `number`.
    fn sync_and_rename(&self, file: &dyn DiskFile, number: u64) -> io::Result<()> {
        file.sync_data()?;
        // An interrupted recovery may have left the previous segment's name unsynced. That segment holds the only copy
        // of its tail, so this one must not survive a power cut without it.
        self.disk.sync_dir()?;
        self.disk.rename(TEMPORARY, &segment::name(number))?;
        self.disk.sync_dir()
    }

    /// Replaces the state in memory with the recovered one, except cursors, which may have moved meanwhile.
    /// `begun` is the new segment, or `None` if it could not be written.
    fn install_recovered(&self, committer: &mut Committer, recovered: RecoveredLog, begun: Option<Segment>) {
        let mut intake = self.intake.lock();
        let mut registry = self.registry.lock();
        let mut visible = self.visible.lock();
        let RecoveredLog { mut state, segments, tail, .. } = recovered;
        state.next_seq = state.next_seq.max(intake.totals.next_seq);
        let totals = RunningTotals { next_seq: state.next_seq, items: state.items, bytes: state.bytes };
        // A tail that could not be copied stays hidden from readers.
        let first_hidden = if begun.is_none() { first_frame(&tail) } else { None };
        let visible_totals = first_hidden.map_or(totals, RunningTotals::before);

        for (uid, stored) in state.destinations {
            let synced = Some(stored.cursor);
            registry.by_uid.entry(uid).or_insert(stored).synced = synced;
        }
        intake.totals = totals;
        intake.marks = state.marks.clone();
        intake.group = CommitGroup::new(committer.place, committer.end, committer.end, BytesMut::new());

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

impl Committer {
    fn note_recovered(&mut self, recovered: &RecoveredLog) {
        self.frozen = recovered.frozen.is_some();
        self.stale_segments.clone_from(&recovered.stale_numbers);
        self.start_unknown_at_oldest |= matches!(recovered.report.state, StateFound::PartlyDamaged | StateFound::Lost);
        self.with_snapshot = recovered.with_snapshot.clone();
        self.newest = self.newest.max(recovered.newest);
    }
}

fn first_frame(tail: &[UnsyncedRecord]) -> Option<&Header> {
    tail.iter().map(|record| &record.header).find(|header| header.kind == kind::FRAME)
}

/// Writes `group` and then copies of the tail's records, in groups of about [`COPY_BYTES`].
fn write_with_tail(
    file: &dyn DiskFile,
    mut group: CommitGroup,
    tail: &[UnsyncedRecord],
    segment: &mut Segment,
) -> io::Result<()> {
    for record in tail {
        let header = &record.header;
        let scan::ScannedRecord { ext, payload, .. } = record.read()?;

        // The frames of a group have consecutive numbers, which those of a torn tail need not have.
        let follows_hole =
            header.kind == kind::FRAME && group.frames > 0 && header.seq != group.first_seq + group.frames;
        if follows_hole || group.buf.len() >= COPY_BYTES {
            extend_segment(file, &group, segment)?;
            group = group.next_group(BytesMut::new());
        }

        let rehash = false;
        group.push(header, &ext, &[&payload], &RunningTotals::before(header), rehash);
    }
    extend_segment(file, &group, segment)
}

/// Writes a group without a sync, and adds it to the segment's entry.
fn extend_segment(file: &dyn DiskFile, group: &CommitGroup, segment: &mut Segment) -> io::Result<()> {
    file.write_all_at(&group.buf, group.base)?;
    segment.points.extend_from_slice(&group.points);
    segment.end = group.end();
    segment.file_bytes = segment.end;
    Ok(())
}

/// Writes the header again with the size of the file. The rename follows the sync, so a reader may rely on that size.
fn write_size_into_header(file: &dyn DiskFile, encoded_header: &[u8], size: u64) -> io::Result<()> {
    // Decoding fails only for a header that lists more than `segment::ENDS_MAX` segments.
    let Some((header, _)) = SegmentHeader::read(encoded_header) else { return Ok(()) };
    file.write_all_at(&SegmentHeader { synced_before_rename: size, ..header }.bytes(), 0)
}

/// The copy buffer must be smaller than the largest [`record`], which then bounds the largest copy.
const _: () = assert!(COPY_BYTES < record::PAYLOAD_BYTES_MAX);
