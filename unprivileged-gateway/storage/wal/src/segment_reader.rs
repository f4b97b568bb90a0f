//! Reads a part of one segment by its offsets, for a caller that keeps an index of its own.
//!
//! Invariant: every frame from the disk passes its checksum, and is returned for only one segment, although recovery
//! may have copied it to a later one. Reading neither counts damage nor holds back deletion.

use crate::frame::{Frame, Location};
use crate::log::Log;
use crate::record::{self, kind};
use crate::scan::{ScanStep, Scanner};
use crate::segment;
use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The synced part of a segment that holds frames.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentInfo {
    pub number: u64,
    /// The random number that distinguishes segments of the same number, or `None` if the segment is unreadable.
    pub nonce: Option<u64>,
    pub offsets: Range<u64>,
    pub seqs: Range<u64>,
    /// The segment's records, counted from the first record that the WAL ever had.
    pub items: Range<u64>,
    /// The time at which the segment was begun, in Unix nanoseconds.
    pub begun_at: u64,
    /// The time at which the next segment was begun, or `None` while this one still grows.
    pub sealed_at: Option<u64>,
}

/// Yields the intact frames of a range of offsets, each with its offset. It ends after a failed read.
pub struct SegmentReader {
    /// An unreadable segment has none.
    scanner: Option<Scanner>,
    segment: u64,
    seq_end: u64,
    has_damage: bool,
}

impl Log {
    /// Returns the segments that hold frames, oldest first.
    pub fn segments(&self) -> Vec<SegmentInfo> {
        let visible = self.0.visible.lock();
        let mut seq_end = visible.totals.next_seq;
        let mut items_end = visible.totals.items;
        let mut sealed_at = None;
        let mut segments = Vec::with_capacity(visible.segments.len());
        // The newest comes first, because each segment ends where its successor begins.
        for segment in visible.segments.iter().rev() {
            let seqs = segment.first_seq..segment.upper.min(seq_end);
            if !seqs.is_empty() {
                let items = segment.items_before..items_end;
                seq_end = seqs.start;
                items_end = items.start;
                let offsets = segment.data_at..segment.end;
                let begun_at = segment.first_time;
                let number = segment.n;
                let nonce = segment.nonce;
                segments.push(SegmentInfo { number, nonce, offsets, seqs, items, begun_at, sealed_at });
            }
            sealed_at = Some(segment.first_time);
        }
        segments.reverse();
        segments
    }

    /// Opens a range that begins and ends between records. Fails with `NotFound` if the segment has been deleted.
    pub fn read_segment(&self, segment: &SegmentInfo, offsets: Range<u64>) -> io::Result<SegmentReader> {
        let file = self.0.files.open(segment.number)?;
        let scanner = segment.nonce.map(|nonce| Scanner::new(file, nonce, offsets.start, offsets.end));
        Ok(SegmentReader { has_damage: scanner.is_none(), scanner, segment: segment.number, seq_end: segment.seqs.end })
    }

    /// Keeps the frames from `seq` on in memory for a reader that has no cursor, within the limit that destinations
    /// have.
    pub fn follow_from(&self, seq: u64) {
        self.0.visible.lock().followed_from = Some(seq);
    }

    /// The size at which a segment is sealed. Its last group ends beyond it.
    pub fn segment_bytes(&self) -> u64 {
        self.0.segment_bytes
    }

    /// Starts to read ranges of a segment into the page cache. The kernel does that itself only for reads that go
    /// forwards without gaps.
    pub fn read_ahead(&self, segment: &SegmentInfo, ranges: impl Iterator<Item = Range<u64>>) {
        if let Ok(file) = self.0.disk.open(&segment::name(segment.number)) {
            for range in ranges {
                file.read_ahead(range);
            }
        }
    }

    /// Marks frames that another node has taken over for searches. They stay until they are deleted as usual.
    pub fn set_handed_over(&self, seqs: Vec<Range<u64>>) {
        self.0.visible.lock().handed_over = seqs;
    }

    pub fn handed_over(&self) -> Vec<Range<u64>> {
        self.0.visible.lock().handed_over.clone()
    }

    pub fn is_handed_over(&self, seq: u64) -> bool {
        self.0.visible.lock().handed_over.iter().any(|seqs| seqs.contains(&seq))
    }

    /// How long delivered segments are kept.
    pub fn retention(&self) -> Duration {
        Duration::from_nanos(self.0.retain_ns.load(Ordering::Acquire))
    }

    /// Replaces [`crate::LogOptions::retain_ns`].
    pub fn set_retention(&self, retain_ns: u64) {
        self.0.retain_ns.store(retain_ns, Ordering::Release);
    }

    /// Whether delivered segments are kept for a time.
    pub fn retains(&self) -> bool {
        !self.retention().is_zero()
    }
}

impl SegmentReader {
    /// Returns whether damaged bytes were skipped since the last call.
    pub fn take_damage(&mut self) -> bool {
        std::mem::take(&mut self.has_damage)
    }
}

impl Iterator for SegmentReader {
    type Item = io::Result<(u64, Frame)>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let step = match self.scanner.as_mut()?.next() {
                Ok(step) => step,
                Err(error) => {
                    self.scanner = None;
                    return Some(Err(error));
                }
            };
            match step {
                ScanStep::End => return None,
                ScanStep::Record(found) if found.header.kind == kind::FRAME && found.header.seq < self.seq_end => {
                    let (origin, done) = record::read_ext(&found.ext).unwrap_or_default();
                    let location = Some(Location { segment: self.segment, offset: found.at });
                    let frame = Frame { location, ..Frame::of(&found.header, origin, done, found.payload) };
                    return Some(Ok((found.at, frame)));
                }
                ScanStep::Record(_) | ScanStep::Marker(_) => {}
                ScanStep::Bad { .. } => self.has_damage = true,
            }
        }
    }
}
