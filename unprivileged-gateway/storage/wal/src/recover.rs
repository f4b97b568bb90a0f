//! Recovers the state of a WAL.
//!
//! Segment headers record where earlier segments end. Recovery starts from the newest intact snapshot and replays the
//! frames and state records after it. A hole below a recorded synced offset is damage. The bytes above the last such
//! offset are the tail, which no reader may see before it has been copied and synced again. Only the last segment is
//! read, so the time of a restart does not depend on the backlog. Limitation: damage in older segments is found only
//! when they are read. A failed read ends the recovery with an error, because the state would otherwise be a guess.
//!
//! The *base* is the segment with the newest intact snapshot. A segment's *stated* end is the one that a later segment
//! records for it. A *hole* is a range of unreadable bytes; its frames count as *torn* if it is in the tail.
//! The *nonce* of a segment seeds its checksums. *Sync markers* between the records repeat it, in case the header is
//! lost. To *walk* a segment is to read all its records.
//!
//! For example, the last segment has records at the offsets 1,000, 2,000 and 3,000, and the third states that the file
//! was synced up to 2,000 when it was written. The last two records are then the tail. A hole at 1,000 would be damage,
//! and one at 2,000 would be torn.

use crate::bad_sectors::{SegmentFiles, SegmentHandle};
use crate::group::{FramePosition, POINT_EVERY_BYTES, RunningTotals};
use crate::origin::ReceivedRange;
use crate::progress_marker::apply_markers;
use crate::record::{self, HEADER_BYTES, Header, Marker, kind};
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

/// How far a WAL has been synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    /// The number of its newest segment.
    pub segment: u64,
    pub next_seq: u64,
    /// The number of records ever synced.
    pub items: u64,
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
    nonce: u64,
    file: SegmentHandle,
    pub(crate) at: u64,
    pub(crate) header: Header,
    /// The source range that the record covers. It counts once the record is known to be synced, or has been copied.
    pub(crate) seen: Option<ReceivedRange>,
}

impl UnsyncedRecord {
    /// Reads the record again. Its checksums are verified, because a copy gets new ones, which would hide any damage.
    /// Fails with `InvalidData` if it is no longer intact, or cannot be read.
    pub(crate) fn read(&self) -> io::Result<scan::ScannedRecord> {
        let end = self.at + self.header.record_bytes() as u64;
        match Scanner::new(self.file.clone(), self.nonce, self.at, end).next() {
            Ok(ScanStep::Record(record)) => Ok(*record),
            _ => {
                let why = format!("a record of {} has become unreadable", segment::name(self.segment));
                Err(io::Error::new(io::ErrorKind::InvalidData, why))
            }
        }
    }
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

impl RecoveredLog {
    /// Reports the newest segments as damage if they have been deleted. Their numbers and those of their frames are not
    /// used again, because other gateways may know them.
    pub(crate) fn pass_deleted_end(&mut self, known: LogEnd, segment_bytes: u64) {
        if self.newest >= known.segment || self.frozen.is_some() {
            return;
        }
        let from = self.state.next_seq;
        let to = known.next_seq.max(from + 1);
        self.report.damaged.push(SeqRange { from, to });

        // After a crash, the known end may lie a whole segment before the real one.
        let frames_max = (segment_bytes + record::PAYLOAD_BYTES_MAX as u64) / HEADER_BYTES as u64;
        self.state.next_seq = to + frames_max;
        self.state.items = self.state.items.max(known.items);
        self.newest = known.segment;
    }
}

pub(crate) struct SegmentFile {
    pub(crate) n: u64,
    file: SegmentHandle,
    pub(crate) bytes: u64,
    pub(crate) header: Option<SegmentHeader>,
    pub(crate) nonce: Option<u64>,
    pub(crate) data_at: u64,
}

/// Recovers the state from the disk. Its only change is to remove a leftover temporary file.
pub(crate) fn run(files: &Arc<SegmentFiles>) -> io::Result<RecoveredLog> {
    let disk = files.disk();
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
        segment_files.push(open_segment_file(files, *n, &mut ends).map_err(in_segment(*n))?);
    }
    drop_stale_segments(&mut segment_files, &mut recovered);
    recovered.report.segments = segment_files.len();
    recovered.frozen = segment_files.iter().find_map(frozen_reason);

    let base = find_base(&segment_files, &ends)?;
    let mut walk = walk_segments(&segment_files, &ends, base, &mut recovered.segments)?;

    // On a full disk, the position that all cursors have passed is saved as the name of an empty file.
    apply_markers(&names, recovered.newest, &mut walk.state);
    finish(&mut recovered, walk, base, &segment_files);
    Ok(recovered)
}

/// Returns a function that adds the name of segment `n` to an error.
fn in_segment(n: u64) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", segment::name(n)))
}

/// Adds an entry for each file to `segments`. A segment before the base is walked only if its end is not stated.
fn walk_segments(
    segment_files: &[SegmentFile],
    ends: &BTreeMap<u64, u64>,
    base: Option<u64>,
    segments: &mut Vec<Segment>,
) -> io::Result<Walk> {
    let mut walk = Walk { state: LiveState { next_seq: 1, ..LiveState::default() }, ..Walk::default() };
    for (i, segment_file) in segment_files.iter().enumerate() {
        let stated_end = ends.get(&segment_file.n).copied();
        let is_before_base = base.is_some_and(|base| segment_file.n < base);
        if is_before_base && let Some(end) = stated_end {
            segments.push(segment_from_header(segment_file, end));
        } else {
            walk.first_walked.get_or_insert(i);
            segments.push(walk.walk_segment(segment_file, stated_end, base).map_err(in_segment(segment_file.n))?);
        }
    }
    Ok(walk)
}

/// Returns why the WAL may only be read, if a later version has marked this segment accordingly.
fn frozen_reason(segment_file: &SegmentFile) -> Option<String> {
    let header = segment_file.header.as_ref()?;
    if header.understood() == Compatibility::Fully {
        return None;
    }
    Some(format!(
        "segment {} was written by a later version (masks {:#x}, {:#x}); upgrade the gateway to that version",
        segment::name(segment_file.n),
        header.read_safe,
        header.must_understand
    ))
}

/// Opens segment `n` and reads its header. The ends that it states for earlier segments are added to `ends`.
pub(crate) fn open_segment_file(
    files: &Arc<SegmentFiles>,
    n: u64,
    ends: &mut BTreeMap<u64, u64>,
) -> io::Result<SegmentFile> {
    let file = files.open(n)?;
    let bytes = file.file.len()?;
    // The length of the header is in the first sector.
    let mut head = file.read(0, 1, HEADER_READ_BYTES)?;
    if let Some(len) = SegmentHeader::whole_len(&head).filter(|len| *len > head.len()) {
        head = file.read(0, len, len)?;
    }
    let mut segment_file = SegmentFile { n, file, bytes, header: None, nonce: None, data_at: 0 };
    match SegmentHeader::read(&head).filter(|(header, _)| header.segment == n) {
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
            if let Some(marker) = first_marker(&segment_file)? {
                segment_file.nonce = Some(marker.nonce);
                // Segments are numbered from 1, and 0 means that there was no previous one.
                if marker.previous != 0 {
                    ends.insert(marker.previous, marker.previous_end);
                }
            }
        }
    }
    Ok(segment_file)
}

fn first_marker(segment_file: &SegmentFile) -> io::Result<Option<Marker>> {
    let mut at = 0;
    while at < segment_file.bytes {
        let window = segment_file.file.read(at, scan::WINDOW_BYTES, scan::WINDOW_BYTES)?;
        if let Some(marker) = segment::find_marker(&window, at, segment_file.n, None) {
            return Ok(Some(marker));
        }
        if window.len() < scan::WINDOW_BYTES {
            break;
        }
        // The windows overlap, so that a marker across their boundary is found.
        at += (window.len() - record::MARKER_BYTES + 1) as u64;
    }
    Ok(None)
}

/// Drops deleted segments that have reappeared. The newest header lists every earlier segment that existed when it was
/// written.
fn drop_stale_segments(segment_files: &mut Vec<SegmentFile>, recovered: &mut RecoveredLog) {
    let Some((newest, listed)) =
        segment_files.iter().rev().find_map(|file| Some((file.n, file.header.as_ref()?.ends.clone())))
    else {
        return;
    };
    segment_files.retain(|file| {
        let stale = file.n < newest && !listed.contains_key(&file.n);
        if stale {
            recovered.stale_numbers.push(file.n);
        }
        !stale
    });
}

/// Returns the newest segment that has an intact snapshot below its recorded end.
fn find_base(segment_files: &[SegmentFile], ends: &BTreeMap<u64, u64>) -> io::Result<Option<u64>> {
    for file in segment_files.iter().rev() {
        if has_snapshot(file, ends.get(&file.n).copied()).map_err(in_segment(file.n))? {
            return Ok(Some(file.n));
        }
    }
    Ok(None)
}

fn has_snapshot(segment_file: &SegmentFile, stated_end: Option<u64>) -> io::Result<bool> {
    let Some(nonce) = segment_file.nonce else { return Ok(false) };
    let end = stated_end.unwrap_or(segment_file.bytes);
    let mut scanner = Scanner::new(segment_file.file.clone(), nonce, segment_file.data_at, end);
    // The snapshot is preceded by at most the rest of the header, a marker and a torn marker.
    for _ in 0..4 {
        match scanner.next()? {
            ScanStep::Record(record) if record.header.kind == kind::SNAPSHOT => {
                return Ok(LiveState::read(&record.payload).is_some());
            }
            ScanStep::Record(_) | ScanStep::End => break,
            ScanStep::Marker(_) | ScanStep::Bad { .. } => {}
        }
    }
    Ok(false)
}

/// Describes a segment from its header alone.
fn segment_from_header(segment_file: &SegmentFile, end: u64) -> Segment {
    let header = segment_file.header.as_ref();
    Segment {
        n: segment_file.n,
        nonce: segment_file.nonce,
        data_at: segment_file.data_at,
        end,
        file_bytes: segment_file.bytes,
        first_seq: header.map_or(UNKNOWN_SEQ, |header| header.first_seq),
        upper: 0,
        items_before: header.map_or(0, |header| header.items_before),
        bytes_before: header.map_or(0, |header| header.bytes_before),
        first_time: header.map_or(0, |header| header.first_time),
        last_time: 0,
        points: Vec::new(),
    }
}

/// An unreadable byte range, and the sequence numbers that are missing there.
struct Hole {
    at: u64,
    bytes: u64,
    from_seq: u64,
    /// The next readable sequence number, or `None` if nothing readable follows in this segment.
    to_seq: Option<u64>,
}

/// A hole at the end of a segment, so that no later record shows how many frames it held.
struct TrailingHole {
    first_seq: u64,
    bytes: u64,
    in_tail: bool,
}

/// What the walk has learnt about the segment that it is in.
struct SegmentFindings {
    segment: Segment,
    /// The number that the next frame has unless some are missing.
    expected_seq: u64,
    holes: Vec<Hole>,
    /// Each record and marker states how far the file was synced when it was written. This is the maximum.
    synced: u64,
}

impl SegmentFindings {
    fn add_marker(&mut self, marker: &Marker) {
        self.synced = self.synced.max(marker.synced);
        close_holes(&mut self.holes, marker.next_seq);
        self.expected_seq = self.expected_seq.max(marker.next_seq);
        if self.segment.first_seq == UNKNOWN_SEQ {
            self.segment.first_seq = marker.next_seq;
            self.segment.items_before = marker.items_before;
        }
    }

    fn add_hole(&mut self, at: u64, bytes: u64) {
        self.holes.push(Hole { at, bytes, from_seq: self.expected_seq, to_seq: None });
    }

    fn add_record(&mut self, record: &scan::ScannedRecord) {
        self.synced = self.synced.max(record.header.synced);
        close_holes(&mut self.holes, record.header.seq);
        if record.header.kind == kind::FRAME {
            note_point(&mut self.segment, record.at, &record.header);
            self.expected_seq = record.header.seq + 1;
            self.segment.upper = self.segment.upper.max(self.expected_seq);
        }
    }
}

/// The findings of reading segments record by record, oldest first.
#[derive(Default)]
struct Walk {
    state: LiveState,
    tail: Vec<UnsyncedRecord>,
    torn: Vec<SeqRange>,
    damaged: Vec<SeqRange>,
    unreadable: u64,
    trailing_holes: Vec<TrailingHole>,
    frames_seen: bool,
    /// The index of the first segment of which more than the header was read.
    first_walked: Option<usize>,
    /// The offset after the base snapshot.
    snapshot_end: u64,
    /// The offset after the last intact record of each segment, including the tail.
    intact_ends: BTreeMap<u64, u64>,
}

impl Walk {
    /// Reads all records of a segment, replays them from the base on, and returns its entry for the segment table.
    ///
    /// A stated end is both the end of the scan and the synced offset. Without one, the whole file is scanned, and its
    /// own contents say how far it was synced. The entry ends at the synced offset, which hides the tail from readers.
    fn walk_segment(
        &mut self,
        segment_file: &SegmentFile,
        stated_end: Option<u64>,
        base: Option<u64>,
    ) -> io::Result<Segment> {
        let synced_at_rename = segment_file.header.as_ref().map_or(0, |header| header.synced_before_rename);
        // If the file is shorter than it was when it was synced, the missing part is scanned as a hole.
        let scan_end = stated_end.unwrap_or(segment_file.bytes.max(synced_at_rename));
        let segment = segment_from_header(segment_file, scan_end);
        let Some(nonce) = segment_file.nonce else {
            self.note_unreadable_segment(segment_file.bytes, scan_end);
            return Ok(Segment { end: stated_end.unwrap_or(0), ..segment });
        };

        let mut scanner = Scanner::new(segment_file.file.clone(), nonce, segment_file.data_at, scan_end);
        let mut findings =
            SegmentFindings { expected_seq: segment.first_seq, segment, holes: Vec::new(), synced: synced_at_rename };
        let earlier_tail_len = self.tail.len();
        loop {
            match scanner.next()? {
                ScanStep::End => break,
                ScanStep::Marker(marker) => findings.add_marker(&marker),
                ScanStep::Bad { from, to } => findings.add_hole(from, to - from),
                ScanStep::Record(record) => {
                    self.intact_ends.insert(segment_file.n, scanner.at);
                    findings.add_record(&record);
                    self.apply_record(segment_file, nonce, &record, base);
                }
            }
            // Records enter the tail as they are read. Removing the synced ones after each step keeps it short.
            self.remove_synced_from_tail(earlier_tail_len, stated_end.unwrap_or(findings.synced));
        }

        let synced = stated_end.unwrap_or(findings.synced);
        self.remove_synced_from_tail(earlier_tail_len, synced);
        self.classify_holes(findings.holes, synced);
        self.skip_numbers_past_end(segment_file, nonce, scan_end)?;
        Ok(Segment { end: synced.min(scan_end), ..findings.segment })
    }

    /// Counts a whole segment as one hole, because no checksum can be verified without its nonce.
    fn note_unreadable_segment(&mut self, bytes: u64, end: u64) {
        if bytes > 0 && end > 0 {
            self.trailing_holes.push(TrailingHole { first_seq: self.state.next_seq, bytes, in_tail: true });
            self.unreadable += bytes;
        }
    }

    /// Replays a record unless it precedes the base, and keeps it in the tail until it is known to be synced.
    fn apply_record(
        &mut self,
        segment_file: &SegmentFile,
        nonce: u64,
        record: &scan::ScannedRecord,
        base: Option<u64>,
    ) {
        self.frames_seen |= record.header.kind == kind::FRAME;
        let is_replayed = base.is_none_or(|base| segment_file.n >= base);
        if is_replayed {
            self.replay(segment_file, record, base);
        }

        if !matches!(record.header.kind, kind::SNAPSHOT | kind::PADDING) {
            let seen = if is_replayed { received_range(record) } else { None };
            let file = segment_file.file.clone();
            let header = record.header.clone();
            self.tail.push(UnsyncedRecord { segment: segment_file.n, nonce, file, at: record.at, header, seen });
        }
    }

    /// Removes the records below `synced` from the tail, and applies their source ranges to the watermarks.
    /// The records before index `first` stay, because their offsets refer to earlier segments.
    fn remove_synced_from_tail(&mut self, first: usize, synced: u64) {
        let keep =
            self.tail[first..].iter().position(|record| record.at >= synced).map_or(self.tail.len(), |i| first + i);
        for record in self.tail.drain(first..keep) {
            if let Some(seen) = record.seen {
                seen.apply(&mut self.state.marks);
            }
        }
    }

    fn replay(&mut self, segment_file: &SegmentFile, record: &scan::ScannedRecord, base: Option<u64>) {
        let header = &record.header;
        match header.kind {
            kind::SNAPSHOT if Some(segment_file.n) == base => {
                self.snapshot_end = record.at + header.record_bytes() as u64;
                if let Some(state) = LiveState::read(&record.payload) {
                    self.state = state;
                }
            }
            kind::FRAME => {
                let items = u64::from(header.items);
                let bytes = u64::from(header.payload_len);
                self.raise_totals(header.seq + 1, header.items_before + items, header.bytes_before + bytes);
            }
            kind::DESTINATION => {
                self.state.replay_destination(&record.payload);
            }
            kind::CURSOR => {
                self.state.replay_cursor(&record.payload);
            }
            _ => {}
        }
        self.raise_totals(header.seq, header.items_before, header.bytes_before);
    }

    /// Raises the totals. A record's running totals include all earlier frames, readable or not, so a hole in the tail
    /// keeps its sequence numbers and record count, and readers report it.
    fn raise_totals(&mut self, next_seq: u64, items: u64, bytes: u64) {
        let state = &mut self.state;
        state.next_seq = state.next_seq.max(next_seq);
        state.items = state.items.max(items);
        state.bytes = state.bytes.max(bytes);
    }

    /// Records that a failed sync left past a segment's end are not read, but their numbers are not reused.
    fn skip_numbers_past_end(&mut self, segment_file: &SegmentFile, nonce: u64, end: u64) -> io::Result<()> {
        let mut scanner = Scanner::new(segment_file.file.clone(), nonce, end, segment_file.bytes);
        loop {
            match scanner.next()? {
                ScanStep::End => return Ok(()),
                ScanStep::Record(record) if record.header.kind == kind::FRAME => {
                    self.state.next_seq = self.state.next_seq.max(record.header.seq + 1);
                }
                ScanStep::Record(_) | ScanStep::Marker(_) | ScanStep::Bad { .. } => {}
            }
        }
    }

    fn classify_holes(&mut self, holes: Vec<Hole>, synced: u64) {
        for hole in holes {
            let in_tail = hole.at >= synced;
            self.unreadable += hole.bytes;
            match hole.to_seq {
                Some(to) if to > hole.from_seq => {
                    let list = if in_tail { &mut self.torn } else { &mut self.damaged };
                    list.push(SeqRange { from: hole.from_seq, to });
                }
                // No sequence number is missing, so the hole held no frame.
                Some(_) => {}
                None => self.trailing_holes.push(TrailingHole { first_seq: hole.from_seq, bytes: hole.bytes, in_tail }),
            }
        }
    }

    /// A cursor proves that the frames before it have existed, even if they are unreadable now.
    fn raise_totals_to_cursors(&mut self) {
        let cursors: Vec<_> = self.state.destinations.values().map(|destination| destination.cursor).collect();
        for cursor in cursors {
            self.raise_totals(cursor.seq, cursor.items, cursor.bytes);
        }
    }

    /// Skips as many sequence numbers as the trailing holes could have held, and lists them as torn or damaged.
    fn skip_numbers_of_trailing_holes(&mut self) {
        let skipped: u64 = self.trailing_holes.iter().map(|hole| hole.bytes / HEADER_BYTES as u64 + 1).sum();
        self.state.next_seq += skipped;
        for hole in &self.trailing_holes {
            let list = if hole.in_tail { &mut self.torn } else { &mut self.damaged };
            list.push(SeqRange { from: hole.first_seq.max(1), to: self.state.next_seq });
        }
    }

    /// Lets readers see the tail where it is, because a WAL that may only be read cannot copy it.
    fn accept_tail_in_place(&mut self, segments: &mut [Segment]) {
        let past_every_record = u64::MAX;
        self.remove_synced_from_tail(0, past_every_record);
        for segment in segments {
            segment.end = segment.end.max(self.intact_ends.get(&segment.n).copied().unwrap_or(0));
        }
    }

    fn state_found(&self, base: Option<u64>, segment_files: &[SegmentFile]) -> StateFound {
        let Some(newest) = segment_files.last() else { return StateFound::Empty };
        match base {
            None if self.frames_seen || self.unreadable > 0 => StateFound::Lost,
            None => StateFound::Empty,
            Some(base) if self.unreadable > 0 || base != newest.n => StateFound::PartlyDamaged,
            Some(_) => StateFound::Whole,
        }
    }
}

/// The source range covered by a frame's origin or by a gap record.
fn received_range(record: &scan::ScannedRecord) -> Option<ReceivedRange> {
    match record.header.kind {
        kind::FRAME => {
            let (origin, _) = record::read_ext(&record.ext)?;
            origin.map(|origin| ReceivedRange::of(&origin, record.header.appended_at))
        }
        kind::GAP => state::read_gap(&record.payload, record.header.appended_at),
        _ => None,
    }
}

/// Ends the holes that are still open at `seq`, the first sequence number that is readable after them.
fn close_holes(holes: &mut [Hole], seq: u64) {
    for hole in holes.iter_mut().rev() {
        if hole.to_seq.is_some() {
            break;
        }
        hole.to_seq = Some(seq);
    }
}

fn note_point(segment: &mut Segment, at: u64, header: &Header) {
    segment.last_time = segment.last_time.max(header.appended_at);
    if segment.points.last().is_none_or(|point| at - point.offset >= POINT_EVERY_BYTES) {
        segment.points.push(FramePosition::of(header, at));
    }
}

/// Moves the findings of the walk into `recovered` and its report.
fn finish(recovered: &mut RecoveredLog, mut walk: Walk, base: Option<u64>, segment_files: &[SegmentFile]) {
    walk.raise_totals_to_cursors();
    walk.skip_numbers_of_trailing_holes();
    if recovered.frozen.is_some() {
        walk.accept_tail_in_place(&mut recovered.segments);
    }

    set_upper_bounds(&mut recovered.segments, walk.first_walked, &walk.state);
    // The snapshot of the base counts only if it lies in the synced part of its segment.
    if let Some(segment) = recovered.segments.iter().find(|segment| Some(segment.n) == base)
        && segment.end >= walk.snapshot_end
    {
        recovered.with_snapshot.push(segment.n);
    }
    recovered.report.state = walk.state_found(base, segment_files);

    set_tail(recovered, walk.tail);

    walk.torn.truncate(RANGES_MAX);
    walk.damaged.truncate(RANGES_MAX);
    recovered.report.torn = walk.torn;
    recovered.report.damaged = walk.damaged;
    recovered.report.unreadable_bytes = walk.unreadable;
    recovered.state = walk.state;
    recovered.base = base;
}

/// Stores the tail in the order in which it is copied: each frame once, by number, and then the state records.
fn set_tail(recovered: &mut RecoveredLog, tail: Vec<UnsyncedRecord>) {
    let (mut frames, others): (Vec<_>, Vec<_>) = tail.into_iter().partition(|record| record.header.kind == kind::FRAME);
    frames.sort_by_key(|record| record.header.seq);
    frames.dedup_by_key(|record| record.header.seq);
    recovered.report.tail_frames = frames.len() as u64;
    recovered.tail = frames.into_iter().chain(others).collect();
}

/// Sets each segment's upper bound. An unread segment holds nothing at or above its successor's first sequence number.
/// One whose header is lost is assumed to be empty and to directly precede its successor.
fn set_upper_bounds(segments: &mut [Segment], first_walked: Option<usize>, state: &LiveState) {
    let mut successor = RunningTotals { next_seq: state.next_seq, items: state.items, bytes: state.bytes };
    for (i, segment) in segments.iter_mut().enumerate().rev() {
        let is_unread = first_walked.is_none_or(|first| i < first);
        if is_unread || !segment.is_readable() {
            segment.upper = segment.upper.max(successor.next_seq);
        }
        if segment.first_seq == UNKNOWN_SEQ {
            segment.first_seq = successor.next_seq;
            segment.items_before = successor.items;
            segment.bytes_before = successor.bytes;
        }
        segment.upper = segment.upper.max(segment.first_seq);
        successor =
            RunningTotals { next_seq: segment.first_seq, items: segment.items_before, bytes: segment.bytes_before };
    }
}
