//! Recovers the state of a WAL.
//!
//! Segment headers record where earlier segments end. Recovery starts from the newest intact snapshot and replays the
//! frames and state records after it. A hole below a recorded synced offset is damage. The bytes above the last such
//! offset are the tail, which no reader may see before it has been copied and synced again. Only the last segment is
//! read, so the time of a restart does not depend on the backlog. Limitation: damage in older segments is found only
//! when they are read.
//!
//! The *base* is the segment with the newest intact snapshot. A segment's *stated* end is the one that a later segment
//! records for it. A *hole* is a range of unreadable bytes; its frames count as *torn* if it is in the tail.

use crate::disk::{Disk, DiskFile};
use crate::group::{FramePosition, POINT_EVERY_BYTES, RunningTotals};
use crate::origin::ReceivedRange;
use crate::progress_marker::apply_markers;
use crate::record::{self, HEADER_BYTES, Header, kind};
use crate::scan::{self, ScanStep, Scanner};
use crate::segment::{self, Compatibility, Segment, SegmentHeader};
use crate::state::{self, DestinationId, LiveState};
use crate::stats::Waiting;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// The name of the segment while recovery writes it.
pub(crate) const TEMPORARY: &str = "new.tmp";
/// The tail is copied in chunks of about this size.
pub(crate) const COPY_BYTES: usize = 4 << 20;
const HEADER_READ_BYTES: usize = 8 * 1024;
/// The maximum length of each list of ranges in a report.
const RANGES_MAX: usize = 1_000;
/// Stands for the first sequence number of a segment whose header is lost. Frames are numbered from 1.
const UNKNOWN_SEQ: u64 = 0;

/// The sequence numbers `from..to`, which could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeqRange {
    pub from: u64,
    pub to: u64,
}

/// The condition in which recovery found the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum StateFound {
    /// The WAL is new.
    #[default]
    Empty,
    /// The newest snapshot and everything after it are intact.
    Whole,
    /// An older snapshot was used, or a record after the snapshot was unreadable. Unknown destinations start at the
    /// oldest frame.
    PartlyDamaged,
    /// No snapshot is readable. Unknown destinations start at the oldest frame.
    Lost,
}

#[derive(Clone, Debug, Default)]
pub struct Recovery {
    pub state: StateFound,
    /// The number of segments before this start.
    pub segments: usize,
    /// The number of frames above the last recorded synced offset, which were copied into the new segment.
    pub tail_frames: u64,
    /// Unreadable frames in the tail. They may have been acknowledged, so their numbers are not reused.
    pub torn: Vec<SeqRange>,
    /// Frames that are unreadable below a synced offset, as far as recovery read, or missing before the oldest segment.
    pub damaged: Vec<SeqRange>,
    /// The number of unreadable bytes in `torn` and `damaged`.
    pub unreadable_bytes: u64,
    /// The registered destinations with their backlogs.
    pub waiting: Vec<(DestinationId, Waiting)>,
    /// The reason why the intake is closed, if it is.
    pub closed: Option<String>,
}

/// A record of the tail, to be copied.
pub(crate) struct UnsyncedRecord {
    pub(crate) segment: u64,
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) at: u64,
    pub(crate) header: Header,
    /// The source range that the record covers. It counts once the record is known to be synced, or has been copied.
    pub(crate) seen: Option<ReceivedRange>,
}

/// The result of recovery, before anything is written.
#[derive(Default)]
pub(crate) struct RecoveredLog {
    pub(crate) state: LiveState,
    pub(crate) segments: Vec<Segment>,
    /// The numbers of deleted segments that reappeared after a power cut.
    pub(crate) stale_numbers: Vec<u64>,
    /// The segments known to have an intact, synced snapshot. Recovery checks only `base`.
    pub(crate) with_snapshot: Vec<u64>,
    /// The segment whose snapshot the state is based on.
    pub(crate) base: Option<u64>,
    /// The highest segment number ever seen.
    pub(crate) newest: u64,
    pub(crate) tail: Vec<UnsyncedRecord>,
    /// The reason why the WAL may only be read, if a later version has written one of its segments.
    pub(crate) frozen: Option<String>,
    pub(crate) report: Recovery,
}

pub(crate) struct SegmentFile {
    pub(crate) n: u64,
    file: Arc<dyn DiskFile>,
    pub(crate) bytes: u64,
    pub(crate) header: Option<SegmentHeader>,
    pub(crate) nonce: Option<u64>,
    pub(crate) data_at: u64,
}

/// Recovers the state from the disk. Its only change is to remove a leftover temporary file.
pub(crate) fn run(disk: &dyn Disk) -> io::Result<RecoveredLog> {
    let names = disk.list()?;
    if names.iter().any(|n| n == TEMPORARY) {
        // An interrupted recovery left this file. Nothing in it was ever visible to a reader.
        let _ = disk.remove(TEMPORARY);
    }

    let mut numbers: Vec<u64> = names.iter().filter_map(|n| segment::number(n)).collect();
    numbers.sort_unstable();
    let mut recovered = RecoveredLog { newest: numbers.last().copied().unwrap_or(0), ..RecoveredLog::default() };
    let mut segment_files = Vec::new();
    let mut ends = BTreeMap::new();
    for n in &numbers {
        segment_files.push(open_segment_file(disk, *n, &mut ends)?);
    }
    drop_stale_segments(&mut segment_files, &mut recovered);
    recovered.report.segments = segment_files.len();

    let base = find_base(&segment_files, &ends);
    let mut walk = Walk { state: LiveState { next_seq: 1, ..LiveState::default() }, ..Walk::default() };
    for (i, segment_file) in segment_files.iter().enumerate() {
        if let Some(h) = segment_file.header.as_ref().filter(|h| h.understood() != Compatibility::Fully) {
            recovered.frozen.get_or_insert(format!(
                "segment {} was written by a later version (masks {:#x}, {:#x}); upgrade the gateway to that version",
                segment::name(segment_file.n),
                h.read_safe,
                h.must_understand
            ));
        }
        let stated_end = ends.get(&segment_file.n).copied();
        let is_before_base = base.is_some_and(|base| segment_file.n < base);
        let segment = match stated_end {
            Some(end) if is_before_base => segment_from_header(segment_file, end),
            _ => walk.segment(segment_file, stated_end, base, i),
        };
        recovered.segments.push(segment);
    }

    apply_markers(&names, recovered.newest, &mut walk.state);
    finish(&mut recovered, walk, base, &segment_files);
    Ok(recovered)
}

/// Opens segment `n` and reads its header. The ends that it states for earlier segments are added to `ends`.
pub(crate) fn open_segment_file(disk: &dyn Disk, n: u64, ends: &mut BTreeMap<u64, u64>) -> io::Result<SegmentFile> {
    let file = disk.open(&segment::name(n))?;
    let bytes = file.len()?;
    let mut head = scan::read(&*file, 0, HEADER_READ_BYTES);
    if let Some(len) = SegmentHeader::whole_len(&head).filter(|len| *len > head.len()) {
        head = scan::read(&*file, 0, len);
    }
    let mut segment_file = SegmentFile { n, file, bytes, header: None, nonce: None, data_at: 0 };
    match SegmentHeader::read(&head).filter(|(h, _)| h.segment == n) {
        Some((header, len)) => {
            ends.extend(header.ends.iter().map(|(k, v)| (*k, *v)));
            if header.understood() != Compatibility::Not {
                segment_file.nonce = Some(header.nonce);
            }
            segment_file.data_at = len;
            segment_file.header = Some(header);
        }
        None => {
            // The header is lost, but a marker still has the nonce and the end of the previous segment.
            let mut at = 0;
            while at < bytes && segment_file.nonce.is_none() {
                let b = scan::read(&*segment_file.file, at, scan::WINDOW_BYTES);
                if let Some(m) = segment::find_marker(&b, at, n, None) {
                    segment_file.nonce = Some(m.nonce);
                    // Segments are numbered from 1, and 0 means that there was no previous one.
                    if m.previous != 0 {
                        ends.insert(m.previous, m.previous_end);
                    }
                }
                if b.len() < scan::WINDOW_BYTES {
                    break;
                }
                // The windows overlap, so that a marker across their boundary is found.
                at += (b.len() - record::MARKER_BYTES + 1) as u64;
            }
        }
    }
    Ok(segment_file)
}

/// Drops deleted segments that have reappeared. The newest header lists every earlier segment that existed when it was
/// written.
fn drop_stale_segments(segment_files: &mut Vec<SegmentFile>, recovered: &mut RecoveredLog) {
    let Some((newest, listed)) = segment_files.iter().rev().find_map(|p| Some((p.n, p.header.as_ref()?.ends.clone())))
    else {
        return;
    };
    segment_files.retain(|p| {
        let stale = p.n < newest && !listed.contains_key(&p.n);
        if stale {
            recovered.stale_numbers.push(p.n);
        }
        !stale
    });
}

/// Returns the newest segment that has an intact snapshot below its recorded end.
fn find_base(segment_files: &[SegmentFile], ends: &BTreeMap<u64, u64>) -> Option<u64> {
    segment_files.iter().rev().find(|p| snapshot(p, ends.get(&p.n).copied()).is_some()).map(|p| p.n)
}

fn snapshot(segment_file: &SegmentFile, stated_end: Option<u64>) -> Option<LiveState> {
    let end = stated_end.unwrap_or(segment_file.bytes);
    let mut scanner =
        Scanner::new(segment_file.file.clone(), segment_file.n, segment_file.nonce?, segment_file.data_at, end);
    // The snapshot is preceded by at most the rest of the header, a marker and a torn marker.
    for _ in 0..4 {
        match scanner.next() {
            ScanStep::Record(r) if r.header.kind == kind::SNAPSHOT => return LiveState::read(&r.payload),
            ScanStep::Record(_) | ScanStep::End => return None,
            ScanStep::Marker(_) | ScanStep::Bad { .. } => {}
        }
    }
    None
}

/// Describes a segment from its header alone.
fn segment_from_header(segment_file: &SegmentFile, end: u64) -> Segment {
    let h = segment_file.header.as_ref();
    Segment {
        n: segment_file.n,
        nonce: segment_file.nonce,
        data_at: segment_file.data_at,
        end,
        file_bytes: segment_file.bytes,
        first_seq: h.map_or(UNKNOWN_SEQ, |h| h.first_seq),
        upper: 0,
        items_before: h.map_or(0, |h| h.items_before),
        bytes_before: h.map_or(0, |h| h.bytes_before),
        first_time: h.map_or(0, |h| h.first_time),
        last_time: 0,
        points: Vec::new(),
    }
}

/// An unreadable byte range, and the sequence numbers that are missing there.
struct Hole {
    at: u64,
    bytes: u64,
    from: u64,
    /// The next readable sequence number, or `None` if nothing readable follows in this segment.
    to: Option<u64>,
}

/// A hole at the end of a segment, so that no later record shows how many frames it held.
struct OpenHole {
    first_seq: u64,
    bytes: u64,
    in_tail: bool,
}

/// The findings of reading segments record by record, oldest first.
#[derive(Default)]
struct Walk {
    state: LiveState,
    tail: Vec<UnsyncedRecord>,
    torn: Vec<SeqRange>,
    damaged: Vec<SeqRange>,
    unreadable: u64,
    open_holes: Vec<OpenHole>,
    frames_seen: bool,
    /// The index of the first segment of which more than the header was read.
    first_walked: Option<usize>,
    /// The offset after the base snapshot.
    snapshot_end: u64,
    /// The offset after the last intact record of each segment, including the tail.
    whole_ends: BTreeMap<u64, u64>,
}

impl Walk {
    /// Reads all records of a segment, replays them from the base on, and returns its entry for the segment table.
    fn segment(
        &mut self,
        segment_file: &SegmentFile,
        stated_end: Option<u64>,
        base: Option<u64>,
        index: usize,
    ) -> Segment {
        self.first_walked.get_or_insert(index);
        let synced_at_rename = segment_file.header.as_ref().map_or(0, |h| h.synced_before_rename);
        let end = stated_end.unwrap_or(segment_file.bytes.max(synced_at_rename));
        let mut s = segment_from_header(segment_file, end);
        // The checksums are seeded with the nonce, so without it the whole segment is one hole.
        let Some(nonce) = segment_file.nonce else {
            if segment_file.bytes > 0 && end > 0 {
                self.open_holes.push(OpenHole {
                    first_seq: self.state.next_seq,
                    bytes: segment_file.bytes,
                    in_tail: true,
                });
                self.unreadable += segment_file.bytes;
            }
            s.end = stated_end.unwrap_or(0);
            return s;
        };

        let replay = base.is_none_or(|b| segment_file.n >= b);
        let mut scanner = Scanner::new(segment_file.file.clone(), segment_file.n, nonce, segment_file.data_at, end);
        let mut expected_seq = if segment_file.header.is_some() { s.first_seq } else { UNKNOWN_SEQ };
        let mut holes: Vec<Hole> = Vec::new();
        // Each record and marker states how far the file was synced when it was written. This is the maximum.
        let mut synced: u64 = synced_at_rename;
        let first_tail = self.tail.len();
        loop {
            match scanner.next() {
                ScanStep::End => break,
                ScanStep::Marker(m) => {
                    synced = synced.max(m.synced);
                    close_hole(&mut holes, m.next_seq);
                    expected_seq = expected_seq.max(m.next_seq);
                    if s.first_seq == UNKNOWN_SEQ {
                        s.first_seq = m.next_seq;
                        s.items_before = m.items_before;
                    }
                }
                ScanStep::Bad { from, to } => {
                    holes.push(Hole { at: from, bytes: to - from, from: expected_seq, to: None });
                }
                ScanStep::Record(r) => {
                    self.whole_ends.insert(segment_file.n, scanner.at);
                    synced = synced.max(r.header.synced);
                    close_hole(&mut holes, r.header.seq);
                    if r.header.kind == kind::FRAME {
                        self.frames_seen = true;
                        note_point(&mut s, r.at, &r.header);
                        expected_seq = r.header.seq + 1;
                        s.upper = s.upper.max(expected_seq);
                    }
                    if replay {
                        self.replay(segment_file, &r, base);
                    }
                    // A record belongs to the tail until a later one shows that it was synced.
                    if !matches!(r.header.kind, kind::SNAPSHOT | kind::PADDING) {
                        let seen = if replay { received_range(&r) } else { None };
                        let file = segment_file.file.clone();
                        let header = r.header.clone();
                        self.tail.push(UnsyncedRecord { segment: segment_file.n, file, at: r.at, header, seen });
                    }
                }
            }
            self.remove_synced_from_tail(first_tail, stated_end.unwrap_or(synced));
        }

        let synced = stated_end.unwrap_or(synced);
        self.remove_synced_from_tail(first_tail, synced);
        self.classify_holes(holes, synced);
        self.skip_numbers_past_end(segment_file, nonce, end);
        s.end = synced.min(end);
        s
    }

    /// Removes the records below `synced` from the tail, and applies their source ranges to the watermarks.
    /// The records before index `first` stay, because their offsets refer to earlier segments.
    fn remove_synced_from_tail(&mut self, first: usize, synced: u64) {
        let keep = self.tail[first..].iter().position(|t| t.at >= synced).map_or(self.tail.len(), |i| first + i);
        for synced in self.tail.drain(first..keep) {
            if let Some(seen) = synced.seen {
                seen.apply(&mut self.state.marks);
            }
        }
    }

    fn replay(&mut self, segment_file: &SegmentFile, r: &scan::ScannedRecord, base: Option<u64>) {
        let h = &r.header;
        match h.kind {
            kind::SNAPSHOT if Some(segment_file.n) == base => {
                self.snapshot_end = r.at + h.record_bytes() as u64;
                if let Some(s) = LiveState::read(&r.payload) {
                    self.state = s;
                }
            }
            kind::FRAME => {
                let items = u64::from(h.items);
                let bytes = u64::from(h.payload_len);
                self.raise_totals(h.seq + 1, h.items_before + items, h.bytes_before + bytes);
            }
            kind::DESTINATION => {
                self.state.replay_destination(&r.payload);
            }
            kind::CURSOR => {
                self.state.replay_cursor(&r.payload);
            }
            _ => {}
        }
        self.raise_totals(h.seq, h.items_before, h.bytes_before);
    }

    /// Raises the totals. A record's running totals include all earlier frames, readable or not, so a hole in the tail
    /// keeps its sequence numbers and record count, and readers report it.
    fn raise_totals(&mut self, next_seq: u64, items: u64, bytes: u64) {
        let s = &mut self.state;
        s.next_seq = s.next_seq.max(next_seq);
        s.items = s.items.max(items);
        s.bytes = s.bytes.max(bytes);
    }

    /// Records that a failed sync left past a segment's end are not read, but their numbers are not reused.
    fn skip_numbers_past_end(&mut self, segment_file: &SegmentFile, nonce: u64, end: u64) {
        let mut scanner = Scanner::new(segment_file.file.clone(), segment_file.n, nonce, end, segment_file.bytes);
        loop {
            match scanner.next() {
                ScanStep::End => return,
                ScanStep::Record(r) if r.header.kind == kind::FRAME => {
                    self.state.next_seq = self.state.next_seq.max(r.header.seq + 1);
                }
                ScanStep::Record(_) | ScanStep::Marker(_) | ScanStep::Bad { .. } => {}
            }
        }
    }

    fn classify_holes(&mut self, holes: Vec<Hole>, synced: u64) {
        for hole in holes {
            let in_tail = hole.at >= synced;
            self.unreadable += hole.bytes;
            match hole.to {
                Some(to) if to > hole.from => {
                    let list = if in_tail { &mut self.torn } else { &mut self.damaged };
                    list.push(SeqRange { from: hole.from, to });
                }
                // No sequence number is missing, so the hole held no frame.
                Some(_) => {}
                None => self.open_holes.push(OpenHole { first_seq: hole.from, bytes: hole.bytes, in_tail }),
            }
        }
    }
}

/// The source range covered by a frame's origin or by a gap record.
fn received_range(r: &scan::ScannedRecord) -> Option<ReceivedRange> {
    match r.header.kind {
        kind::FRAME => {
            let (origin, _) = record::read_ext(&r.ext)?;
            origin.map(|origin| ReceivedRange::of(&origin, r.header.appended_at))
        }
        kind::GAP => state::read_gap(&r.payload, r.header.appended_at),
        _ => None,
    }
}

/// Ends the holes that are still open at `seq`, the first sequence number that is readable after them.
fn close_hole(holes: &mut [Hole], seq: u64) {
    for hole in holes.iter_mut().rev() {
        if hole.to.is_some() {
            break;
        }
        hole.to = Some(seq);
    }
}

fn note_point(s: &mut Segment, at: u64, h: &Header) {
    s.last_time = s.last_time.max(h.appended_at);
    if s.points.last().is_none_or(|p| at - p.offset >= POINT_EVERY_BYTES) {
        s.points.push(FramePosition::of(h, at));
    }
}

/// Moves the findings of the walk into `recovered` and its report.
fn finish(recovered: &mut RecoveredLog, mut walk: Walk, base: Option<u64>, segment_files: &[SegmentFile]) {
    // A cursor proves that the frames before it have existed, even if they are unreadable now.
    let cursors: Vec<_> = walk.state.destinations.values().map(|d| d.cursor).collect();
    for c in cursors {
        walk.raise_totals(c.seq, c.items, c.bytes);
    }

    // Skip as many sequence numbers as the unreadable bytes could have held.
    let skipped: u64 = walk.open_holes.iter().map(|hole| hole.bytes / HEADER_BYTES as u64 + 1).sum();
    walk.state.next_seq += skipped;
    let mut torn = std::mem::take(&mut walk.torn);
    let mut damaged = std::mem::take(&mut walk.damaged);
    for hole in &walk.open_holes {
        let list = if hole.in_tail { &mut torn } else { &mut damaged };
        list.push(SeqRange { from: hole.first_seq.max(1), to: walk.state.next_seq });
    }

    if recovered.frozen.is_some() {
        // This WAL is never written, so the tail cannot be copied and is read in place.
        let past_every_record = u64::MAX;
        walk.remove_synced_from_tail(0, past_every_record);
        for s in &mut recovered.segments {
            s.end = s.end.max(walk.whole_ends.get(&s.n).copied().unwrap_or(0));
        }
    }

    // Frames are sorted and deduplicated. State records follow them in their original order.
    let (mut frames, others): (Vec<_>, Vec<_>) = walk.tail.into_iter().partition(|t| t.header.kind == kind::FRAME);
    frames.sort_by_key(|t| t.header.seq);
    frames.dedup_by_key(|t| t.header.seq);
    recovered.report.tail_frames = frames.len() as u64;
    recovered.tail = frames.into_iter().chain(others).collect();
    set_upper_bounds(&mut recovered.segments, walk.first_walked, &walk.state);
    recovered.with_snapshot =
        recovered.segments.iter().filter(|s| Some(s.n) == base && s.end >= walk.snapshot_end).map(|s| s.n).collect();

    let newest = segment_files.last().map(|p| p.n);
    recovered.report.state = match base {
        _ if segment_files.is_empty() => StateFound::Empty,
        None if walk.frames_seen || walk.unreadable > 0 => StateFound::Lost,
        None => StateFound::Empty,
        Some(_) if walk.unreadable > 0 || base != newest => StateFound::PartlyDamaged,
        Some(_) => StateFound::Whole,
    };
    torn.truncate(RANGES_MAX);
    damaged.truncate(RANGES_MAX);
    recovered.report.torn = torn;
    recovered.report.damaged = damaged;
    recovered.report.unreadable_bytes = walk.unreadable;
    recovered.state = walk.state;
    recovered.base = base;
}

/// Sets each segment's upper bound. An unread segment holds nothing at or above its successor's first sequence number.
/// One whose header is lost is assumed to be empty and to directly precede its successor.
fn set_upper_bounds(segments: &mut [Segment], first_walked: Option<usize>, state: &LiveState) {
    let walked = first_walked.unwrap_or(segments.len());
    let mut next = RunningTotals { next_seq: state.next_seq, items: state.items, bytes: state.bytes };
    for (i, s) in segments.iter_mut().enumerate().rev() {
        if i < walked || s.nonce.is_none() {
            s.upper = s.upper.max(next.next_seq);
        }
        if s.first_seq == UNKNOWN_SEQ {
            s.first_seq = next.next_seq;
            s.items_before = next.items;
            s.bytes_before = next.bytes;
        }
        s.upper = s.upper.max(s.first_seq);
        next = RunningTotals { next_seq: s.first_seq, items: s.items_before, bytes: s.bytes_before };
    }
}
