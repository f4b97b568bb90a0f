//! Iterates over all frames of a WAL in sequence order, each once.
//!
//! Normally segments are read one after another. If the end of a failed segment is no longer known, two segments may
//! hold the same frames. Both are then merged by sequence number. To limit the number of read buffers, a segment is
//! opened only when it may hold a lower sequence number than all open ones.

use super::{HeaderCondition, LogView, SegmentRange};
use crate::frame::Frame;
use crate::origin::Epoch;
use crate::record::{self, Header, kind};
use crate::scan::{self, ScannedRecord, Scanner};
use crate::state::{Cursor, DestinationId, LiveState, RegisteredDestination};
use crate::wire::Take;
use std::sync::atomic::Ordering::Relaxed;

/// The sequence number of the first frame of a WAL.
const FIRST_SEQ: u64 = 1;

/// An unreadable byte range of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreadable {
    /// An index into [`LogView::segments`].
    pub segment: usize,
    pub file: String,
    /// The offset of the first byte.
    pub from: u64,
    /// The offset after the last byte.
    pub to: u64,
    /// Whether the range is below a synced offset, so its contents were acknowledged. Otherwise they may have been.
    pub was_synced: bool,
    pub why: String,
    /// Whether a read has failed, so that the bytes may be intact. The range then extends to the end of the segment.
    pub may_be_intact: bool,
}

/// The contents of an intact WAL record.
#[derive(Clone, Debug)]
pub enum Entry {
    Frame(Box<Frame>),
    /// The live state at the head of a segment.
    Snapshot {
        /// The number of the next frame at the time of the snapshot.
        next_seq: u64,
        /// The number of registered destinations.
        destinations: usize,
        /// The number of streams that have a watermark.
        streams: usize,
    },
    /// A destination is registered, renamed or removed.
    Destination {
        /// The operation: "add", "change" or "delete".
        what: &'static str,
        id: DestinationId,
        cursor: Cursor,
    },
    /// A destination's cursor has moved.
    Cursor {
        /// The destination's UID, which does not change when it is renamed.
        uid: u64,
        cursor: Cursor,
    },
    /// A sender declared that it cannot supply `[from, to)`.
    Gap {
        from: u64,
        to: u64,
        /// The reason that the sender gave.
        reason: String,
    },
    /// A kind of record that this version does not know.
    Unknown {
        kind: u8,
    },
}

/// An intact WAL record and its position.
#[derive(Clone, Debug)]
pub struct LocatedRecord {
    /// An index into [`LogView::segments`].
    pub segment: usize,
    pub file: String,
    /// The offset of the record in the file.
    pub at: u64,
    /// The total size of header, extension and payload.
    pub bytes: u64,
    /// The epoch that wrote the record.
    pub epoch: Epoch,
    pub entry: Entry,
}

/// One step of a [`Walk`].
#[derive(Clone, Debug)]
pub enum Found {
    /// An intact record. Frames are returned in sequence order, each once.
    Record(LocatedRecord),
    Unreadable(Unreadable),
}

/// Iterates over the records and the unreadable ranges of a WAL.
pub struct Walk<'a> {
    view: &'a LogView,
    /// Frames below this number are skipped.
    from: u64,
    /// The next frame has at least this number.
    next_seq: u64,
    repeated: u64,
    /// The index of the first segment that has not been opened.
    next_to_open: usize,
    open: Vec<OpenSegment>,
}

struct OpenSegment {
    /// An index into [`LogView::segments`].
    index: usize,
    scanner: Scanner,
    next_frame: Option<Box<ScannedRecord>>,
}

/// The next frame of the segment `open[slot]`. The order is by sequence number, and then by slot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct NextFrame {
    seq: u64,
    slot: usize,
}

impl<'a> Walk<'a> {
    pub(super) fn new(view: &'a LogView, from: u64) -> Walk<'a> {
        let first_with_frames = view.segments.iter().position(|s| s.upper > from).unwrap_or(view.segments.len());
        // Frames are numbered from 1. A walk from 0 visits every segment, whatever is known about its frames.
        let next_to_open = if from == 0 { 0 } else { first_with_frames };
        Walk { view, from, next_seq: from, repeated: 0, next_to_open, open: Vec::new() }
    }

    /// The number of duplicate frames that were skipped.
    pub fn repeated(&self) -> u64 {
        self.repeated
    }

    fn lowest_frame(&self) -> Option<NextFrame> {
        let slots = self.open.iter().enumerate();
        slots.filter_map(|(slot, open)| Some(NextFrame { seq: open.next_frame.as_ref()?.header.seq, slot })).min()
    }

    fn should_open_next(&self, lowest: Option<NextFrame>) -> bool {
        let Some(unopened) = self.view.segments.get(self.next_to_open) else { return false };
        lowest.is_none_or(|frame| unopened.info.first_seq <= frame.seq)
    }

    /// Opens the next segment. Returns an unreadable range if none of it can be read.
    fn open_next(&mut self) -> Option<Found> {
        let index = self.next_to_open;
        self.next_to_open += 1;
        let segment = self.view.segments.get(index)?;
        // The checksums are seeded with the nonce, so no record can be verified without it.
        let Some(nonce) = segment.nonce else {
            let header_condition = &segment.info.cover;
            let why = match header_condition {
                HeaderCondition::Later => "written by a later version in a format that this version cannot read",
                _ => "neither its segment header nor a sync marker can be read",
            };
            return unreadable_segment(index, segment, why);
        };
        let file = match self.view.files.open(segment.n) {
            Ok(file) => file,
            // The segment was delivered and deleted after the inspection began.
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => return None,
            Err(e) => return Some(failed_read(index, segment, 0, &format!("cannot be opened: {e}"))),
        };
        let mut scanner = Scanner::new(file, nonce, segment.data_at, segment.info.end);
        if self.from > segment.info.first_seq {
            self.skip_ahead(segment, nonce, &mut scanner);
        }
        self.open.push(OpenSegment { index, scanner, next_frame: None });
        None
    }

    /// Skips to the last known position before the first wanted frame, if the frame recorded for that position is still
    /// there.
    fn skip_ahead(&self, segment: &SegmentRange, nonce: u64, scanner: &mut Scanner) {
        // Frames that this process wrote or recovered have positions in memory. Others may be in the index.
        let known = segment.points.iter().rev().find(|p| p.seq <= self.from).copied();
        let listed = || self.view.index.as_ref()?.position_before(&self.view.name, segment.n, nonce, self.from);
        if let Some(p) = known.or_else(listed)
            && p.offset < scanner.end
            && matches!(scanner.is_frame_at(p.offset, p.seq), Ok(true))
        {
            scanner.at = scanner.at.max(p.offset);
        }
    }

    /// Reads one record of `self.open[slot]`, and returns what is to be reported at once, if anything. A frame is kept
    /// for the merge instead, and a segment that has ended is closed.
    fn read_record(&mut self, slot: usize) -> Option<Found> {
        let open = &mut self.open[slot];
        let index = open.index;
        let segment = &self.view.segments[open.index];
        let step = match open.scanner.next() {
            Ok(step) => step,
            Err(error) => {
                let from = self.open.remove(slot).scanner.at;
                return Some(failed_read(index, segment, from, &format!("cannot be read: {error}")));
            }
        };
        if let scan::ScanStep::Record(scanned) = &step {
            self.view.read.fetch_add(scanned.header.record_bytes() as u64, Relaxed);
        }
        match step {
            scan::ScanStep::End => {
                self.open.remove(slot);
                None
            }
            scan::ScanStep::Marker(_) => None,
            scan::ScanStep::Bad { from, to } if self.view.files.has_given_up(segment.n, from..to) => {
                Some(unreadable(index, segment, from, to, "the disk cannot read a sector"))
            }
            scan::ScanStep::Bad { from, to } => {
                Some(unreadable(index, segment, from, to, "checksum or length is wrong"))
            }
            scan::ScanStep::Record(scanned) if scanned.header.kind == kind::FRAME => {
                if scanned.header.seq >= self.next_seq.max(FIRST_SEQ) {
                    open.next_frame = Some(scanned);
                } else if scanned.header.seq >= self.from {
                    self.repeated += 1;
                }
                None
            }
            scan::ScanStep::Record(scanned) if scanned.header.kind == kind::PADDING => None,
            scan::ScanStep::Record(scanned) => Some(locate(index, segment, &scanned)),
        }
    }
}

impl Iterator for Walk<'_> {
    type Item = Found;

    fn next(&mut self) -> Option<Found> {
        loop {
            // First, every open segment is read up to its next frame.
            if let Some(slot) = self.open.iter().position(|s| s.next_frame.is_none()) {
                if let Some(found) = self.read_record(slot) {
                    return Some(found);
                }
                continue;
            }

            // Then the next segment is opened, if it may hold a frame that comes before all of those.
            let lowest = self.lowest_frame();
            if self.should_open_next(lowest) {
                if let Some(found) = self.open_next() {
                    return Some(found);
                }
                continue;
            }

            // Finally, the lowest frame is returned, unless another segment has already supplied it.
            let slot = lowest?.slot;
            let open = &mut self.open[slot];
            let Some(scanned) = open.next_frame.take() else { continue };
            if scanned.header.seq < self.next_seq {
                self.repeated += 1;
                continue;
            }
            self.next_seq = scanned.header.seq + 1;
            return Some(locate(open.index, &self.view.segments[open.index], &scanned));
        }
    }
}

/// Reports a whole segment as unreadable, unless it is empty.
fn unreadable_segment(index: usize, segment: &SegmentRange, why: &str) -> Option<Found> {
    if segment.info.end == 0 { None } else { Some(unreadable(index, segment, 0, segment.info.end, why)) }
}

impl Unreadable {
    fn new(index: usize, segment: &SegmentRange, from: u64, to: u64, why: &str) -> Unreadable {
        let was_synced = from < segment.info.synced;
        let file = segment.info.file.clone();
        Unreadable { segment: index, file, from, to, was_synced, why: why.into(), may_be_intact: false }
    }
}

fn unreadable(index: usize, segment: &SegmentRange, from: u64, to: u64, why: &str) -> Found {
    Found::Unreadable(Unreadable::new(index, segment, from, to, why))
}

fn failed_read(index: usize, segment: &SegmentRange, from: u64, why: &str) -> Found {
    Found::Unreadable(Unreadable {
        may_be_intact: true,
        ..Unreadable::new(index, segment, from, segment.info.end, why)
    })
}

fn locate(index: usize, segment: &SegmentRange, scanned: &ScannedRecord) -> Found {
    let bytes = scanned.header.record_bytes() as u64;
    match decode(scanned) {
        Ok(entry) => Found::Record(LocatedRecord {
            segment: index,
            file: segment.info.file.clone(),
            at: scanned.at,
            bytes,
            epoch: scanned.header.epoch,
            entry,
        }),
        Err(why) => unreadable(index, segment, scanned.at, scanned.at + bytes, why),
    }
}

/// Decodes a record. Its checksums are valid, so an invalid record was written that way.
fn decode(scanned: &ScannedRecord) -> Result<Entry, &'static str> {
    let header = &scanned.header;
    let entry = match header.kind {
        kind::FRAME => return frame(header, scanned).map(|f| Entry::Frame(Box::new(f))),
        kind::SNAPSHOT => LiveState::read(&scanned.payload).map(|s| Entry::Snapshot {
            next_seq: s.next_seq,
            destinations: s.destinations.len(),
            streams: s.marks.len(),
        }),
        kind::DESTINATION => destination(&scanned.payload),
        kind::CURSOR => {
            let mut t = Take(&scanned.payload);
            t.u64().zip(Cursor::read(&mut t)).map(|(uid, cursor)| Entry::Cursor { uid, cursor })
        }
        kind::GAP => gap(&scanned.payload),
        kind => Some(Entry::Unknown { kind }),
    };
    entry.ok_or("the checksum is valid, but the payload cannot be decoded")
}

fn frame(header: &Header, scanned: &ScannedRecord) -> Result<Frame, &'static str> {
    let (origin, done) = record::read_ext(&scanned.ext).ok_or("the origin or done set cannot be decoded")?;
    if xxhash_rust::xxh3::xxh3_128(&scanned.payload) != header.hash {
        return Err("the checksum is valid, but the content hash does not match");
    }
    Ok(Frame::of(header, origin, done, scanned.payload.clone()))
}

fn destination(payload: &[u8]) -> Option<Entry> {
    let mut t = Take(payload);
    let what = match t.u8()? {
        1 => "add",
        2 => "change",
        3 => "delete",
        _ => return None,
    };
    let d = RegisteredDestination::read(&mut t)?;
    Some(Entry::Destination { what, id: d.id(), cursor: d.cursor })
}

fn gap(payload: &[u8]) -> Option<Entry> {
    let mut t = Take(payload);
    crate::origin::Stream::read(&mut t)?;
    Some(Entry::Gap { from: t.u64()?, to: t.u64()?, reason: t.string()? })
}
