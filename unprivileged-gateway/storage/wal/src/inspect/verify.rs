//! Verifies a WAL by comparing the records that are readable with those that should exist.
//!
//! Every frame stores how many records were appended before it, so a hole is counted in records even if none of it can
//! be read. Missing files before the oldest segment count only from a destination's cursor on, because the WAL deletes
//! the others itself, also during a verification.
//!
//! Limitation: a loss after the last readable record shows only as unreadable bytes.

use super::{Entry, Found, LocatedRecord, LogView, SegmentInfo, Unreadable};
use crate::state::{Cursor, EVICTABLE_KIND, oldest_needed};

/// The maximum number of unreadable ranges that a [`Verified`] lists. Further ones are only counted.
pub const RANGES_MAX: usize = 1_000;

impl LogView {
    /// Reads every record of the WAL.
    pub fn verify(&self) -> Verified {
        let mut sum = Verified {
            segments: self
                .segments
                .iter()
                .map(|s| SegmentCheck { info: s.info.clone(), ..SegmentCheck::default() })
                .collect(),
            ..Verified::default()
        };
        let mut walk = self.walk(0);
        for found in &mut walk {
            match found {
                Found::Unreadable(u) => sum.unreadable(u),
                Found::Record(r) => sum.record(&r),
            }
        }
        sum.repeated = walk.repeated();
        sum.lost_items = self.lost_items(&sum.segments);
        sum
    }

    /// Returns the number of records that the WAL should hold, minus those that were read.
    fn lost_items(&self, segments: &[SegmentCheck]) -> u64 {
        // Deletion goes oldest first, so no segment after one that still exists was deleted during the walk. The
        // cursors are read after that check, so they have passed every segment that was deleted before it.
        let deleted =
            segments.iter().take_while(|s| matches!(self.files.disk().contains(&s.info.file), Ok(false))).count();
        let remaining = &segments[deleted..];
        let needed = self.oldest_needed();

        // Records are expected from the oldest segment on, or from a cursor that still needs an earlier one.
        let (first_seq, mut expected_from) =
            remaining.first().map_or((self.next_seq, self.items), |s| (s.info.first_seq, s.info.items_before));
        if let Some(first_read) = remaining.iter().find_map(|s| s.items_before_first_frame) {
            expected_from = expected_from.min(first_read);
        }
        if let Some(cursor) = needed
            && cursor.seq < first_seq
        {
            expected_from = expected_from.min(cursor.items);
        }

        let read: u64 = remaining.iter().map(|s| s.items).sum();
        self.items.saturating_sub(expected_from + read)
    }

    fn oldest_needed(&self) -> Option<Cursor> {
        match &self.live {
            Some(log) => oldest_needed(log.0.registry.lock().by_uid.values(), &log.0.evictable),
            None => oldest_needed(&self.registered, &[EVICTABLE_KIND.into()]),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct SegmentCheck {
    pub info: SegmentInfo,
    /// The number of intact WAL records, including state records.
    pub records: u64,
    /// The number of distinct frames.
    pub frames: u64,
    /// The number of telemetry records in the frames.
    pub items: u64,
    pub unreadable_bytes: u64,
    /// Locates the start of a segment whose header is lost.
    items_before_first_frame: Option<u64>,
}

#[derive(Clone, Debug, Default)]
pub struct Verified {
    /// The result for each segment, oldest first.
    pub segments: Vec<SegmentCheck>,
    /// The number of distinct frames.
    pub frames: u64,
    /// The number of telemetry records in the frames.
    pub items: u64,
    /// The stored size of the frames' payloads.
    pub payload_bytes: u64,
    pub state_records: u64,
    /// The number of WAL records that were skipped because this version does not know their kind.
    pub unknown_records: u64,
    /// The number of duplicate frames, which a failed write leaves. Each frame is read once.
    pub repeated: u64,
    /// The sequence numbers of the first and last frame.
    pub seqs: Option<(u64, u64)>,
    /// The append times of the first and last frame, in Unix nanoseconds.
    pub times: Option<(u64, u64)>,
    /// The number of records that were appended and cannot be read, according to the running totals in the frames.
    pub lost_items: u64,
    /// The first [`RANGES_MAX`] unreadable ranges.
    pub stretches: Vec<Unreadable>,
    /// The total number of unreadable ranges.
    pub stretches_found: u64,
    /// Unreadable bytes below a synced offset. Their contents were acknowledged.
    pub damaged_bytes: u64,
    /// Unreadable bytes above the last recorded synced offset. Their contents may have been acknowledged.
    pub torn_bytes: u64,
}

impl Verified {
    /// Whether nothing is unreadable or missing.
    pub fn is_whole(&self) -> bool {
        self.stretches_found == 0 && self.lost_items == 0
    }

    fn unreadable(&mut self, u: Unreadable) {
        let bytes = u.to - u.from;
        if u.was_synced {
            self.damaged_bytes += bytes;
        } else {
            self.torn_bytes += bytes;
        }
        self.segments[u.segment].unreadable_bytes += bytes;
        self.stretches_found += 1;
        if self.stretches.len() < RANGES_MAX {
            self.stretches.push(u);
        }
    }

    fn record(&mut self, r: &LocatedRecord) {
        let segment = &mut self.segments[r.segment];
        segment.records += 1;
        match &r.entry {
            Entry::Frame(f) => {
                segment.items_before_first_frame.get_or_insert(f.items_before);
                segment.frames += 1;
                segment.items += u64::from(f.items);
                self.frames += 1;
                self.items += u64::from(f.items);
                self.payload_bytes += f.payload.len() as u64;
                self.seqs = Some((self.seqs.map_or(f.seq, |(first, _)| first), f.seq));
                self.times = Some((self.times.map_or(f.appended_at, |(first, _)| first), f.appended_at));
            }
            Entry::Unknown { .. } => self.unknown_records += 1,
            _ => self.state_records += 1,
        }
    }
}
