//! Reads a WAL: from memory without a copy near its end, from the disk with checksums further behind.
//!
//! It sees nothing past the synced end, reads a seq once, and never stops at damage: what could not be read comes back as a range of seqs in front of
//! the frames that follow it. Limitation: a payload handed out keeps the whole group it is in alive.

use crate::disk::DiskFile;
use crate::group::FramePosition;
use crate::log::{Inner, Log, lock};
use crate::origin::Origin;
use crate::record::{self, Codec, Epoch, HEADER_BYTES, Header, MARKER_BYTES, MARKER_MAGIC, kind};
use crate::recover::Segment;
use crate::scan::{ScanStep, ScannedRecord, Scanner};
use crate::segment;
use crate::state::{Cursor, DELIVERED_PREFIX, DestinationId, oldest_needed};
use crate::visible::{SyncedGroup, VisibleState};
use bytes::Bytes;
use std::io::ErrorKind;
use std::sync::Arc;

/// A frame as it was appended.
#[derive(Clone, Debug)]
pub struct Frame {
    /// Its number.
    pub seq: u64,
    /// The start that gave the number.
    pub epoch: Epoch,
    /// Records inside.
    pub items: u32,
    /// How the payload is stored.
    pub codec: Codec,
    /// Length once decoded.
    pub raw_len: u32,
    /// Nodes passed.
    pub hops: u8,
    /// Unix nanoseconds.
    pub appended_at: u64,
    /// Its position in the source.
    pub origin: Option<Origin>,
    /// Destinations that need it no more ("kind/name").
    pub done: Vec<String>,
    /// Items of all frames before it.
    pub items_before: u64,
    /// XXH3-128 of the payload as stored.
    pub hash: u128,
    /// As stored.
    pub payload: Bytes,
}

impl Frame {
    /// Out of a record; `ext` is what [`record::read_ext`] gave.
    pub(crate) fn of(h: &Header, (origin, done): (Option<Origin>, Vec<String>), payload: Bytes) -> Frame {
        Frame {
            seq: h.seq,
            epoch: h.epoch,
            items: h.items,
            codec: h.codec,
            raw_len: h.raw_len,
            hops: h.hops,
            appended_at: h.appended_at,
            origin,
            done,
            items_before: h.items_before,
            hash: h.hash,
            payload,
        }
    }

    /// Whether a destination is in the done set.
    pub fn is_done(&self, d: &DestinationId) -> bool {
        self.done.iter().any(|id| id.strip_prefix(DELIVERED_PREFIX).unwrap_or(id) == d.as_str())
    }

    /// Whether another node has already delivered it to that destination.
    pub fn was_delivered(&self, d: &DestinationId) -> bool {
        self.done.iter().any(|id| id.strip_prefix(DELIVERED_PREFIX) == Some(d.as_str()))
    }
}

/// Why frames are missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SkipReason {
    /// A checksum was wrong, or bytes or whole files were gone.
    Damaged,
    /// The log deleted the segment before this reader came to it; no destination needed it.
    Deleted,
}

/// Frames that are permanently missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Skipped {
    /// First missing seq.
    pub from: u64,
    /// Behind the last.
    pub to: u64,
    /// Records in them, where that is known.
    pub items: u64,
    /// Why.
    pub why: SkipReason,
}

/// What one read gave. `skipped` is before `frames`. Both empty: caught up with the synced end.
#[derive(Clone, Debug, Default)]
pub struct ReadBatch {
    /// In seq order, each seq once.
    pub frames: Vec<Frame>,
    /// Ranges that could not be read, in front of `frames`.
    pub skipped: Vec<Skipped>,
}

/// A segment could not be opened. The position is unchanged; try again later.
#[derive(Debug, thiserror::Error)]
#[error("log {log}: segment {segment} cannot be opened: {source}")]
pub struct ReadError {
    /// Which log.
    pub log: String,
    /// Which file.
    pub segment: String,
    /// The system's error.
    pub source: std::io::Error,
}

/// Reads a log from a seq on. Cheap to make; holds one file handle while it is behind.
pub struct Reader {
    inner: Arc<Inner>,
    next: u64,
    /// Items before `next`, once known.
    items: Option<u64>,
    /// Payload bytes up to the end of the last frame that was read.
    bytes: u64,
    /// A search passes the same frames repeatedly, so it neither counts damage nor notes positions.
    is_search: bool,
    disk: Option<SegmentCursor>,
    /// Unreadable bytes were passed since the last whole frame.
    gap_ahead: bool,
    kept: Option<Box<ScannedRecord>>,
    /// Segments opened since the last frame: none is opened twice for the same seq.
    tried: Vec<u64>,
    /// Where the last read of a group in memory stopped: the group's first seq, the next record in it.
    resume: (u64, usize),
}

struct SegmentCursor {
    segment: u64,
    scanner: Scanner,
    file: Arc<dyn DiskFile>,
    nonce: u64,
}

/// What to do at a reader's position.
enum ReadSource {
    CaughtUp { next: u64, items: u64 },
    Memory(Arc<SyncedGroup>),
    Disk(DiskPosition),
}

/// A place in a segment file.
struct DiskPosition {
    segment: u64,
    nonce: Option<u64>,
    at: u64,
    end: u64,
    known: Option<FramePosition>,
}

impl Log {
    /// A reader that begins at `from` (a cursor's seq; 0 is the oldest frame held).
    pub fn reader(&self, from: u64) -> Reader {
        // If the frames at a cursor are lost, only the cursor still tells how many records came before them.
        let registry = lock(&self.0.registry);
        let items = registry.by_uid.values().filter(|d| d.cursor.seq == from).map(|d| d.cursor.items).max();
        Reader {
            inner: self.0.clone(),
            next: from,
            items,
            bytes: 0,
            is_search: false,
            disk: None,
            gap_ahead: false,
            kept: None,
            tried: Vec::new(),
            resume: (0, 0),
        }
    }

    pub(crate) fn search_reader(&self, from: u64) -> Reader {
        Reader { is_search: true, ..self.reader(from) }
    }
}

impl Reader {
    /// The seq that the next frame has at least.
    pub fn position(&self) -> u64 {
        self.next
    }

    pub(crate) fn bytes_passed(&self) -> u64 {
        self.bytes
    }

    /// Synced payload bytes from its position on. None: it is too far behind to tell without the disk.
    pub fn unread_bytes(&self) -> Option<u64> {
        let shown = lock(&self.inner.shown);
        shown.place(self.next).map(|place| shown.totals.bytes.saturating_sub(place.bytes_before))
    }

    /// Frames up to about `max_bytes` of payload, at least one if there is any.
    pub fn read(&mut self, max_bytes: usize) -> Result<ReadBatch, ReadError> {
        let mut batch = ReadBatch::default();
        let mut bytes_left = max_bytes;
        loop {
            let more = match self.here() {
                ReadSource::CaughtUp { next, items } => {
                    self.caught_up(next, items, &mut batch);
                    false
                }
                ReadSource::Memory(chunk) => self.walk_memory(&chunk, &mut batch, &mut bytes_left),
                ReadSource::Disk(on_disk) => self.walk_disk(&on_disk, &mut batch, &mut bytes_left)?,
            };
            if !more || bytes_left == 0 {
                break;
            }
        }
        Ok(batch)
    }

    fn here(&mut self) -> ReadSource {
        let shown = lock(&self.inner.shown);
        if self.next == 0
            && let Some(oldest) = shown.segments.first()
        {
            (self.next, self.items) = (oldest.first_seq, Some(oldest.items_before));
        }
        if self.next >= shown.totals.next_seq {
            return ReadSource::CaughtUp { next: shown.totals.next_seq, items: shown.totals.items };
        }
        // A group in memory serves the position if it begins with or contains it. Older frames are on disk only.
        let i = shown.chunks.partition_point(|c| c.next_seq <= self.next);
        if let Some(chunk) = shown.chunks.get(i)
            && self.kept.is_none()
            && (i > 0 || chunk.first_seq <= self.next)
        {
            self.disk = None;
            return ReadSource::Memory(chunk.clone());
        }
        self.disk_place(&shown)
    }

    fn disk_place(&self, shown: &VisibleState) -> ReadSource {
        let s = &shown.segments;
        let current = self.disk.as_ref().and_then(|d| s.iter().find(|x| x.n == d.segment));
        if let (Some(disk), Some(x)) = (&self.disk, current)
            && (disk.scanner.at < x.end || self.kept.is_some())
        {
            return ReadSource::Disk(DiskPosition {
                segment: x.n,
                nonce: Some(disk.nonce),
                at: disk.scanner.at,
                end: x.end,
                known: None,
            });
        }
        let behind = self.disk.as_ref().map_or(0, |d| d.segment);
        let fresh = |x: &&Segment| x.end > 0 && x.n != behind && !self.tried.contains(&x.n);
        let holds = s.iter().rev().filter(fresh).find(|x| x.first_seq <= self.next && self.next < x.upper);
        let next = || s.iter().filter(fresh).find(|x| x.n > behind && x.upper > self.next);
        let Some(x) = holds.or_else(next) else {
            return ReadSource::CaughtUp { next: shown.totals.next_seq, items: shown.totals.items };
        };
        let point = x.points.iter().rev().find(|p| p.seq <= self.next);
        let at = point.map_or(x.data_at, |p| p.offset);
        ReadSource::Disk(DiskPosition { segment: x.n, nonce: x.nonce, at, end: x.end, known: point.copied() })
    }

    /// Everything synced has been passed; if the end of it was unreadable, report it.
    fn caught_up(&mut self, next: u64, items: u64, batch: &mut ReadBatch) {
        if self.next < next && batch.frames.is_empty() {
            let lost = items.saturating_sub(self.items.unwrap_or(items));
            if self.gap_ahead || lost > 0 {
                self.skip(next, lost, batch);
            }
            (self.next, self.items, self.gap_ahead, self.disk) = (next, Some(items), false, None);
            self.tried.clear();
        }
    }

    /// Reports the hole up to `to`, split at each cursor in it, so that every destination can count its own part.
    fn skip(&self, to: u64, items: u64, batch: &mut ReadBatch) {
        let registry = lock(&self.inner.registry);
        let is_needed = oldest_needed(registry.by_uid.values(), &self.inner.evictable).is_some_and(|c| c.seq < to);
        let mut cursors: Vec<Cursor> = registry.by_uid.values().map(|d| d.cursor).collect();
        drop(registry);
        let deleted = !is_needed && lock(&self.inner.shown).segments.first().is_some_and(|s| to <= s.first_seq);
        self.count_damage(if deleted { "deleted" } else { "frames" });
        let why = if deleted { SkipReason::Deleted } else { SkipReason::Damaged };
        cursors.sort_by_key(|cursor| cursor.seq);
        let mut rest = Skipped { from: self.next, to, items, why };
        let items_at_end = self.items.unwrap_or(0) + items;
        for cursor in cursors {
            if rest.from < cursor.seq && cursor.seq < to {
                let after = items_at_end.saturating_sub(cursor.items).min(rest.items);
                batch.skipped.push(Skipped { to: cursor.seq, items: rest.items - after, ..rest });
                rest = Skipped { from: cursor.seq, items: after, ..rest };
            }
        }
        batch.skipped.push(rest);
    }

    fn count_damage(&self, kind: &'static str) {
        if !self.is_search {
            lock(&self.inner.shown).count(kind);
        }
    }

    fn walk_memory(&mut self, chunk: &SyncedGroup, batch: &mut ReadBatch, bytes_left: &mut usize) -> bool {
        let from = if self.resume.0 == chunk.first_seq { self.resume.1 } else { chunk.records_at };
        for (at, h) in frames_from(chunk, from) {
            if h.seq < self.next {
                continue;
            }
            if !self.check_gap(&h, batch) {
                return false;
            }
            self.resume = (chunk.first_seq, at + h.record_bytes());
            let ext = chunk.bytes.slice(at + HEADER_BYTES..at + h.payload_at());
            let payload = chunk.bytes.slice(at + h.payload_at()..at + h.record_bytes());
            self.take(h, &ext, payload, batch, bytes_left);
            if *bytes_left == 0 {
                break;
            }
        }
        if self.next < chunk.next_seq && *bytes_left > 0 {
            self.next = chunk.next_seq;
        }
        true
    }

    fn walk_disk(
        &mut self,
        on_disk: &DiskPosition,
        batch: &mut ReadBatch,
        bytes_left: &mut usize,
    ) -> Result<bool, ReadError> {
        let &DiskPosition { segment, nonce, at, end, known } = on_disk;
        let Some(nonce) = nonce else {
            // Neither header nor marker is readable: skip the whole segment as a hole.
            self.gap_ahead = true;
            self.count_damage("segments");
            self.tried.push(segment);
            return Ok(true);
        };
        if self.disk.as_ref().is_none_or(|d| d.segment != segment) {
            let opened = self.open(segment, nonce, at, end);
            let gone = opened.as_ref().is_err_and(|e| e.source.kind() == ErrorKind::NotFound);
            if opened.is_ok() || gone {
                self.tried.push(segment);
            }
            if gone {
                // Deleted since the table was read: its frames are reported as missing with the next frame.
                return Ok(true);
            }
            let mut disk = opened?;
            let known = known.or_else(|| self.look_up(&mut disk));
            self.disk = Some(disk);
            if let Some(p) = known.filter(|p| p.seq == self.next) {
                self.items.get_or_insert(p.items_before);
            }
        }
        let (mut first, mut last) = (None, None);
        while *bytes_left > 0 {
            let Some(r) = self.step(end) else { break };
            if r.header.seq < self.next {
                // Already read, or below the requested position.
                self.items = Some(self.items.unwrap_or(0).max(r.header.items_before + u64::from(r.header.items)));
                continue;
            }
            if !self.check_gap(&r.header, batch) {
                self.kept = Some(r);
                return Ok(false);
            }
            first.get_or_insert_with(|| point(r.at, &r.header));
            let ScannedRecord { header, ext, payload, .. } = *r;
            let bytes_before = header.bytes_before + payload.len() as u64;
            let (seq, items_before) = (header.seq + 1, header.items_before + u64::from(header.items));
            last = Some(FramePosition { seq, offset: 0, items_before, bytes_before, appended_at: header.appended_at });
            self.take(header, &ext, payload, batch, bytes_left);
        }
        if !self.is_search {
            let mut shown = lock(&self.inner.shown);
            first.into_iter().chain(last).for_each(|p| shown.note(p));
        }
        Ok(true)
    }

    /// Queries the index for a nearer position, and uses it only if the frame is there.
    fn look_up(&self, disk: &mut SegmentCursor) -> Option<FramePosition> {
        let index = lock(&self.inner.index).clone()?;
        let p = index.place(&self.inner.name, disk.segment, disk.nonce, self.next)?;
        if p.offset >= disk.scanner.end {
            return None;
        }
        if !disk.scanner.is_frame_at(p.offset, p.seq) {
            index.discard("an indexed offset does not hold the expected frame");
            return None;
        }
        disk.scanner.at = disk.scanner.at.max(p.offset);
        Some(p)
    }

    fn open(&self, segment: u64, nonce: u64, at: u64, end: u64) -> Result<SegmentCursor, ReadError> {
        let name = segment::name(segment);
        let file = self.inner.disk.open(&name).map_err(|source| ReadError {
            log: self.inner.name.clone(),
            segment: name.clone(),
            source,
        })?;
        let scanner = Scanner::new(file.clone(), segment, nonce, at, end);
        Ok(SegmentCursor { segment, scanner, file, nonce })
    }

    /// The next whole frame of the open segment; `None` at its end.
    fn step(&mut self, end: u64) -> Option<Box<ScannedRecord>> {
        if let Some(kept) = self.kept.take() {
            return Some(kept);
        }
        let disk = self.disk.as_mut()?;
        if disk.scanner.end < end {
            disk.scanner = Scanner::new(disk.file.clone(), disk.segment, disk.nonce, disk.scanner.at, end);
        }
        loop {
            match disk.scanner.next() {
                ScanStep::End => return None,
                ScanStep::Record(r) if r.header.kind == kind::FRAME => return Some(r),
                ScanStep::Record(_) | ScanStep::Marker(_) => {}
                ScanStep::Bad { .. } => {
                    self.gap_ahead = true;
                    if !self.is_search {
                        lock(&self.inner.shown).count("stretches");
                    }
                }
            }
        }
    }

    /// Checks for a gap between the last frame and this one. False: frames already in the batch are returned first.
    fn check_gap(&mut self, h: &Header, batch: &mut ReadBatch) -> bool {
        let lost = h.items_before.saturating_sub(self.items.unwrap_or(h.items_before));
        if h.seq > self.next && (self.gap_ahead || lost > 0) {
            if !batch.frames.is_empty() {
                return false;
            }
            self.skip(h.seq, lost, batch);
        }
        (self.gap_ahead, self.next, self.items) = (false, h.seq, Some(h.items_before));
        true
    }

    fn take(&mut self, h: Header, ext: &[u8], payload: Bytes, batch: &mut ReadBatch, bytes_left: &mut usize) {
        *bytes_left = bytes_left.saturating_sub(payload.len().max(1));
        (self.next, self.bytes) = (h.seq + 1, h.bytes_before + payload.len() as u64);
        self.tried.clear();
        self.items = Some(h.items_before + u64::from(h.items));
        batch.frames.push(Frame::of(&h, record::read_ext(ext).unwrap_or_default(), payload));
    }
}

fn point(offset: u64, h: &Header) -> FramePosition {
    let (seq, items_before, bytes_before) = (h.seq, h.items_before, h.bytes_before);
    FramePosition { seq, offset, items_before, bytes_before, appended_at: h.appended_at }
}

/// Offset and header of each frame in a written group. The bytes never left memory, so they are not checked again.
pub(crate) fn frames_of(chunk: &SyncedGroup) -> impl Iterator<Item = (usize, Header)> + '_ {
    frames_from(chunk, chunk.records_at)
}

fn frames_from(chunk: &SyncedGroup, from: usize) -> impl Iterator<Item = (usize, Header)> + '_ {
    let (b, mut at) = (&chunk.bytes, from);
    std::iter::from_fn(move || {
        while at < b.len() {
            if b[at..].starts_with(&MARKER_MAGIC) {
                at += MARKER_BYTES;
                continue;
            }
            let header = record::peek(&b[at..])?;
            let here = at;
            at += header.record_bytes();
            if header.kind == kind::FRAME {
                return Some((here, header));
            }
        }
        None
    })
}
