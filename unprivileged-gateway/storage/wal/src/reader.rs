//! Reads a WAL. Recent frames come from memory without a copy, and older ones from the disk with checksum verification.
//!
//! A reader sees nothing past the synced end, reads each sequence number once, and never stops at damage. Damaged
//! frames are returned as a range before the frames that follow them. A failed read is an error and skips nothing.
//! Limitation: a returned payload keeps its whole group in memory.
//!
//! A *group* holds the records of one commit. A *hole* is a range of frames that cannot be read. `items` are telemetry
//! records, and each frame states how many came before it. So if the frames read so far end at record 100, and the next
//! one has `items_before` 130, the hole between them had 30 records.
//!
//! A read repeats two steps until its batch is full: it chooses the group or segment that has the next frame, and adds
//! frames from there. A hole ends a batch that already has frames, and the next batch begins by reporting it.

use crate::frame::{Frame, Location};
use crate::group::{FramePosition, RunningTotals};
use crate::log::{Inner, Log};
use crate::record::{self, Header, kind};
use crate::scan::{ScanStep, ScannedRecord, Scanner};
use crate::segment::{self, Segment};
use crate::state::{Cursor, oldest_needed};
use crate::visible::{SyncedGroup, VisibleState, frames_from};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::Ordering;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SkipReason {
    /// A checksum was wrong, or bytes or whole files were missing.
    Damaged,
    /// The WAL deleted the segment before this reader reached it, because no destination needed it.
    Deleted,
}

/// The frames `[from, to)`, which are permanently missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Skipped {
    pub from: u64,
    pub to: u64,
    /// The number of records in the frames, as far as it is known.
    pub items: u64,
    pub why: SkipReason,
}

/// The result of one read. Both lists are empty if the reader has caught up with the synced end.
#[derive(Clone, Debug, Default)]
pub struct ReadBatch {
    /// The frames in sequence order, each once.
    pub frames: Vec<Frame>,
    /// The ranges that could not be read. They precede `frames`.
    pub skipped: Vec<Skipped>,
}

/// A file could not be opened or read. The position is unchanged, so the read can be retried.
#[derive(Debug, thiserror::Error)]
#[error("cannot read the file {file} of the {log} WAL: {source}")]
pub struct ReadError {
    pub log: String,
    pub file: String,
    pub source: io::Error,
}

/// Reads a WAL from a sequence number on. It is cheap to create, and holds one file handle while it reads from disk.
pub struct Reader {
    inner: Arc<Inner>,
    /// The lowest sequence number that the next frame can have. 0 stands for the oldest stored frame.
    next_seq: u64,
    /// The number of records before `next_seq`, once it is known.
    items_before: Option<u64>,
    /// Payload bytes up to the end of the last frame that was read.
    bytes: u64,
    /// A search passes the same frames repeatedly, so it neither counts damage nor records positions.
    is_search: bool,
    open_segment: Option<OpenSegment>,
    /// Whether unreadable bytes were skipped since the last intact frame.
    skipped_unreadable: bool,
    /// A frame from the disk that follows a hole, and so has to wait for the next batch.
    deferred: Option<Box<ScannedRecord>>,
    /// The segments opened since the last frame, so that none is opened twice for the same sequence number.
    tried: Vec<u64>,
    /// The first sequence number of the group in which the last read from memory stopped.
    resume_group: u64,
    /// The offset of the next record in that group.
    resume_at: usize,
}

struct OpenSegment {
    segment: u64,
    scanner: Scanner,
    nonce: u64,
}

/// The source of the frames at a reader's position.
enum ReadSource {
    /// No readable frame is left before the synced end, which has these totals.
    CaughtUp(RunningTotals),
    Memory(Arc<SyncedGroup>),
    Disk(DiskPosition),
}

/// Whether a read may add frames from another source to its batch.
enum Progress {
    Continue,
    /// The reader has caught up, or has met a hole, which only the beginning of a batch can report.
    EndBatch,
}

/// A position in a segment file.
struct DiskPosition {
    segment: u64,
    nonce: Option<u64>,
    at: u64,
    end: u64,
    /// The frame at `at`, if the segment table lists it.
    known: Option<FramePosition>,
}

impl Log {
    /// Returns a reader that begins at `from`, usually a cursor's sequence number. 0 selects the oldest stored frame.
    pub fn reader(&self, from: u64) -> Reader {
        // If the frames at a cursor are lost, only the cursor still records how many records came before them.
        let registry = self.0.registry.lock();
        let items_before = registry.by_uid.values().filter(|d| d.cursor.seq == from).map(|d| d.cursor.items).max();
        Reader {
            inner: self.0.clone(),
            next_seq: from,
            items_before,
            bytes: 0,
            is_search: false,
            open_segment: None,
            skipped_unreadable: false,
            deferred: None,
            tried: Vec::new(),
            resume_group: 0,
            resume_at: 0,
        }
    }

    /// Returns a reader that counts no damage, for a caller that passes the same frames repeatedly.
    pub fn search_reader(&self, from: u64) -> Reader {
        Reader { is_search: true, ..self.reader(from) }
    }
}

impl Reader {
    /// The lowest sequence number that the next frame can have.
    pub fn position(&self) -> u64 {
        self.next_seq
    }

    /// Goes back to a frame that it has returned, so that the next read begins with that.
    pub fn return_to(&mut self, frame: &Frame) {
        let fresh = Log(self.inner.clone()).reader(frame.seq);
        *self = Reader { items_before: Some(frame.items_before), is_search: self.is_search, ..fresh };
    }

    pub(crate) fn bytes_passed(&self) -> u64 {
        self.bytes
    }

    /// Returns the synced payload bytes from the reader's position on, or `None` if that would require reading the
    /// disk.
    pub fn unread_bytes(&self) -> Option<u64> {
        let visible = self.inner.visible.lock();
        visible.exact_position(self.next_seq).map(|place| visible.totals.bytes.saturating_sub(place.bytes_before))
    }

    /// Reads frames with about `max_bytes` of payload, and at least one frame if there is any.
    pub fn read(&mut self, max_bytes: usize) -> Result<ReadBatch, ReadError> {
        let mut batch = ReadBatch::default();
        let mut bytes_left = max_bytes;
        loop {
            match self.read_next_source(&mut batch, &mut bytes_left) {
                Ok(Progress::EndBatch) => break,
                Ok(Progress::Continue) if bytes_left == 0 => break,
                Ok(Progress::Continue) => {}
                Err(error) if batch.frames.is_empty() && batch.skipped.is_empty() => return Err(error),
                // The position has passed the batch, so it must be returned. The next read meets the error again.
                Err(_) => break,
            }
        }
        if !self.is_search {
            self.inner.read_bytes.fetch_max(self.bytes, Ordering::Relaxed);
        }
        Ok(batch)
    }

    fn read_next_source(&mut self, batch: &mut ReadBatch, bytes_left: &mut usize) -> Result<Progress, ReadError> {
        match self.switch_source() {
            ReadSource::CaughtUp(end) => {
                self.move_to_synced_end(end, batch);
                Ok(Progress::EndBatch)
            }
            ReadSource::Memory(group) => Ok(self.walk_memory(&group, batch, bytes_left)),
            ReadSource::Disk(position) => {
                let is_open = self.enter_segment(&position)?;
                if !is_open {
                    // Its frames are a hole. A reader that begins in it cannot tell that from the numbers of records.
                    self.skipped_unreadable = true;
                    self.tried.push(position.segment);
                    return Ok(Progress::Continue);
                }
                self.walk_disk(&position, batch, bytes_left).map_err(|error| self.failure(position.segment, error))
            }
        }
    }

    /// Chooses the source of the next frame. It replaces position 0 with the oldest frame, and closes the open segment
    /// when the reader reaches the groups in memory.
    fn switch_source(&mut self) -> ReadSource {
        let visible = self.inner.visible.lock();
        if self.next_seq == 0
            && let Some(oldest) = visible.segments.first()
        {
            self.next_seq = oldest.first_seq;
            self.items_before = Some(oldest.items_before);
        }
        if self.next_seq >= visible.totals.next_seq {
            return ReadSource::CaughtUp(visible.totals);
        }
        if self.deferred.is_none()
            && let Some(group) = group_at(&visible, self.next_seq)
        {
            self.open_segment = None;
            return ReadSource::Memory(group.clone());
        }
        self.disk_source(&visible)
    }

    /// Continues in the open segment while it has more to read, or else chooses another one.
    fn disk_source(&self, visible: &VisibleState) -> ReadSource {
        if let Some(open) = &self.open_segment
            && let Some(entry) = visible.segments.iter().find(|segment| segment.n == open.segment)
            && (open.scanner.at < entry.end || self.deferred.is_some())
        {
            return ReadSource::Disk(DiskPosition {
                segment: entry.n,
                nonce: Some(open.nonce),
                at: open.scanner.at,
                end: entry.end,
                known: None,
            });
        }

        let Some(segment) = self.next_segment(&visible.segments) else {
            return ReadSource::CaughtUp(visible.totals);
        };
        let known = segment.points.iter().rev().find(|point| point.seq <= self.next_seq).copied();
        let at = known.map_or(segment.data_at, |point| point.offset);
        ReadSource::Disk(DiskPosition { segment: segment.n, nonce: segment.nonce, at, end: segment.end, known })
    }

    /// Chooses the newest untried segment that may hold the next frame, or else the oldest one with later frames.
    fn next_segment<'a>(&self, segments: &'a [Segment]) -> Option<&'a Segment> {
        // Segments are numbered from 1, so 0 excludes none.
        let finished = self.open_segment.as_ref().map_or(0, |open| open.segment);
        let mut untried = segments.iter().filter(|s| s.end > 0 && s.n != finished && !self.tried.contains(&s.n));
        let holding = untried.clone().rfind(|segment| (segment.first_seq..segment.upper).contains(&self.next_seq));
        holding.or_else(|| untried.find(|segment| segment.n > finished && segment.upper > self.next_seq))
    }

    /// Moves to the synced end, and reports the frames before it if they were unreadable.
    fn move_to_synced_end(&mut self, end: RunningTotals, batch: &mut ReadBatch) {
        // A hole must precede the frames of its batch. If there are frames already, the next read reports it.
        if self.next_seq >= end.next_seq || !batch.frames.is_empty() {
            return;
        }
        self.move_to(end, batch);
        self.open_segment = None;
        self.tried.clear();
    }

    /// Reports the hole up to `to`, split at each cursor in it, so that every destination can count its own part.
    fn report_hole(&self, to: u64, items: u64, batch: &mut ReadBatch) {
        let registry = self.inner.registry.lock();
        let is_needed = oldest_needed(registry.by_uid.values(), &self.inner.evictable).is_some_and(|c| c.seq < to);
        let cursors: Vec<Cursor> = registry.by_uid.values().map(|d| d.cursor).collect();
        drop(registry);
        // The WAL deletes only its oldest segments, and only if they are not needed. Any other hole is damage.
        let deleted = !is_needed && self.inner.visible.lock().segments.first().is_some_and(|s| to <= s.first_seq);
        self.count_damage(if deleted { "deleted" } else { "frames" });
        let why = if deleted { SkipReason::Deleted } else { SkipReason::Damaged };

        let hole = Skipped { from: self.next_seq, to, items, why };
        let items_at_end = self.items_before.unwrap_or(0) + items;
        split_at_cursors(hole, items_at_end, cursors, &mut batch.skipped);
    }

    fn count_damage(&self, kind: &'static str) {
        if !self.is_search {
            self.inner.visible.lock().count_damage(kind);
        }
    }

    /// Adds frames of a group in memory to the batch.
    fn walk_memory(&mut self, group: &SyncedGroup, batch: &mut ReadBatch, bytes_left: &mut usize) -> Progress {
        let from = if self.resume_group == group.first_seq { self.resume_at } else { group.records_at };
        for (at, header) in frames_from(group, from) {
            if header.seq < self.next_seq {
                continue;
            }
            if self.waits_for_next_batch(&header, batch) {
                return Progress::EndBatch;
            }
            self.move_to(RunningTotals::before(&header), batch);
            self.resume_group = group.first_seq;
            self.resume_at = at + header.record_bytes();
            self.add_to_batch(&header, group.frame(at, &header), batch, bytes_left);
            if *bytes_left == 0 {
                return Progress::Continue;
            }
        }
        // The group has no more frames, so any of its numbers that remain are unused.
        if *bytes_left > 0 {
            self.next_seq = self.next_seq.max(group.next_seq);
        }
        Progress::Continue
    }

    /// Opens a segment near the next frame, unless it is open already. Returns false if it is unreadable or gone.
    fn enter_segment(&mut self, position: &DiskPosition) -> Result<bool, ReadError> {
        let &DiskPosition { segment, nonce, at, end, known } = position;
        let Some(nonce) = nonce else {
            // Neither the header nor a marker is readable, so no checksum can be verified.
            self.count_damage("segments");
            return Ok(false);
        };
        if self.open_segment.as_ref().is_some_and(|open| open.segment == segment) {
            return Ok(true);
        }

        let mut open = match self.open(segment, nonce, at, end) {
            Ok(open) => open,
            // The segment was deleted after the table was read.
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
            Err(error) => return Err(self.failure(segment, error)),
        };
        self.tried.push(segment);
        let start = known.or_else(|| self.seek_by_index(&mut open));
        self.open_segment = Some(open);
        if let Some(start) = start
            && start.seq == self.next_seq
        {
            self.items_before.get_or_insert(start.items_before);
        }
        Ok(true)
    }

    /// Adds frames of the open segment to the batch.
    fn walk_disk(
        &mut self,
        position: &DiskPosition,
        batch: &mut ReadBatch,
        bytes_left: &mut usize,
    ) -> io::Result<Progress> {
        let &DiskPosition { segment, end, .. } = position;
        // The positions before the first and after the last frame are remembered, because a cursor may stop there.
        let mut first = None;
        let mut last = None;
        while *bytes_left > 0 {
            let Some(record) = self.next_disk_frame(end)? else { break };
            if record.header.seq < self.next_seq {
                // The frame was already read, or is below the requested position.
                let items_after = position_after(&record.header).items_before;
                self.items_before = Some(self.items_before.unwrap_or(0).max(items_after));
                continue;
            }
            if self.waits_for_next_batch(&record.header, batch) {
                self.deferred = Some(record);
                return Ok(Progress::EndBatch);
            }
            self.move_to(RunningTotals::before(&record.header), batch);

            let ScannedRecord { at: offset, header, ext, payload, .. } = *record;
            first.get_or_insert_with(|| FramePosition::of(&header, offset));
            last = Some(position_after(&header));
            let (origin, done) = record::read_ext(&ext).unwrap_or_default();
            let location = Some(Location { segment, offset });
            let frame = Frame { location, ..Frame::of(&header, origin, done, payload) };
            self.add_to_batch(&header, frame, batch, bytes_left);
        }
        if !self.is_search {
            let mut visible = self.inner.visible.lock();
            for position in first.into_iter().chain(last) {
                visible.remember_position(position);
            }
        }
        Ok(Progress::Continue)
    }

    /// Queries the index for a nearer position, and uses it only if the frame is there.
    fn seek_by_index(&self, open: &mut OpenSegment) -> Option<FramePosition> {
        let index = self.inner.index.lock().clone()?;
        let position = index.position_before(&self.inner.name, open.segment, open.nonce, self.next_seq)?;
        if position.offset >= open.scanner.end {
            return None;
        }
        // After a failed read the scan begins at an earlier position, and meets the error itself.
        if !open.scanner.is_frame_at(position.offset, position.seq).ok()? {
            index.discard("an indexed offset does not hold the expected frame");
            return None;
        }
        open.scanner.at = open.scanner.at.max(position.offset);
        Some(position)
    }

    fn open(&self, segment: u64, nonce: u64, at: u64, end: u64) -> io::Result<OpenSegment> {
        let scanner = Scanner::new(self.inner.files.open(segment)?, nonce, at, end);
        Ok(OpenSegment { segment, scanner, nonce })
    }

    fn failure(&self, segment: u64, source: io::Error) -> ReadError {
        ReadError { log: self.inner.name.clone(), file: segment::name(segment), source }
    }

    /// Returns the next intact frame of the open segment, or `None` at its end.
    fn next_disk_frame(&mut self, end: u64) -> io::Result<Option<Box<ScannedRecord>>> {
        if let Some(deferred) = self.deferred.take() {
            return Ok(Some(deferred));
        }
        let Some(open) = &mut self.open_segment else { return Ok(None) };
        open.scanner.extend_to(end);
        loop {
            match open.scanner.next()? {
                ScanStep::End => return Ok(None),
                ScanStep::Record(record) if record.header.kind == kind::FRAME => return Ok(Some(record)),
                ScanStep::Record(_) | ScanStep::Marker(_) => {}
                ScanStep::Bad { .. } => {
                    self.skipped_unreadable = true;
                    if !self.is_search {
                        self.inner.visible.lock().count_damage("stretches");
                    }
                }
            }
        }
    }

    /// Returns the number of records in the hole before `target`, or `None` if there is no hole.
    fn hole_before(&self, target: RunningTotals) -> Option<u64> {
        let lost = target.items.saturating_sub(self.items_before.unwrap_or(target.items));
        // A jump in the numbers alone is no loss, because recovery and failed writes leave numbers unused.
        let is_hole = target.next_seq > self.next_seq && (self.skipped_unreadable || lost > 0);
        if is_hole { Some(lost) } else { None }
    }

    /// Whether a frame has to wait for the next batch, because a hole separates it from the frames in this one.
    fn waits_for_next_batch(&self, header: &Header, batch: &ReadBatch) -> bool {
        !batch.frames.is_empty() && self.hole_before(RunningTotals::before(header)).is_some()
    }

    /// Moves the position to a frame or to the synced end, and reports any hole before it.
    fn move_to(&mut self, target: RunningTotals, batch: &mut ReadBatch) {
        if let Some(lost) = self.hole_before(target) {
            self.report_hole(target.next_seq, lost, batch);
        }
        self.skipped_unreadable = false;
        self.next_seq = target.next_seq;
        self.items_before = Some(target.items);
    }

    fn add_to_batch(&mut self, header: &Header, frame: Frame, batch: &mut ReadBatch, bytes_left: &mut usize) {
        /// A frame counts as if it were compressed by at most this factor, which bounds a decompressed batch.
        const RATIO_MAX: usize = 32;
        *bytes_left = bytes_left.saturating_sub(frame.payload.len().max(frame.raw_len as usize / RATIO_MAX).max(1));
        self.next_seq = header.seq + 1;
        self.bytes = header.bytes_before + frame.payload.len() as u64;
        self.tried.clear();
        self.items_before = Some(header.items_before + u64::from(header.items));
        batch.frames.push(frame);
    }
}

/// Returns the group in memory that has the first frame from `seq` on, unless that frame may be on the disk only.
fn group_at(visible: &VisibleState, seq: u64) -> Option<&Arc<SyncedGroup>> {
    let index = visible.groups.partition_point(|group| group.next_seq <= seq);
    let group = visible.groups.get(index)?;
    let precedes_all_groups = index == 0 && seq < group.first_seq;
    if precedes_all_groups { None } else { Some(group) }
}

/// Adds the parts of a hole to `parts`. `items_at_end` counts all records of the WAL up to the end of the hole.
///
/// If the hole has the records 100 to 130, a cursor with 110 `items` splits it into parts of 10 and 20 records.
fn split_at_cursors(hole: Skipped, items_at_end: u64, mut cursors: Vec<Cursor>, parts: &mut Vec<Skipped>) {
    cursors.sort_by_key(|cursor| cursor.seq);
    let mut rest = hole;
    for cursor in cursors {
        if rest.from < cursor.seq && cursor.seq < rest.to {
            let items_after = items_at_end.saturating_sub(cursor.items).min(rest.items);
            parts.push(Skipped { to: cursor.seq, items: rest.items - items_after, ..rest });
            rest = Skipped { from: cursor.seq, items: items_after, ..rest };
        }
    }
    parts.push(rest);
}

/// Returns the totals after a frame, with that frame's time and without an offset.
fn position_after(header: &Header) -> FramePosition {
    FramePosition {
        seq: header.seq + 1,
        offset: 0,
        items_before: header.items_before + u64::from(header.items),
        bytes_before: header.bytes_before + u64::from(header.payload_len),
        appended_at: header.appended_at,
    }
}
