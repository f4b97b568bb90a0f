//! Sums up an inspection: the records that are there, and those that should be.
//!
//! Every frame carries how many records were appended before it, so that a hole is counted in records even when nothing of
//! it can be read. Missing files before the oldest one count only from a destination's cursor on: the log deletes the
//! others itself, also during a verification.
//!
//! Limitation: what was lost behind the last readable record leaves no trace but unreadable bytes.

use super::{Entry, Found, LocatedRecord, LogView, SegmentInfo, Unreadable};
use crate::log::lock;
use crate::state::{Cursor, EVICTABLE_KIND, oldest_needed};

/// Unreadable stretches listed in a [`Verified`]; more are counted.
pub const STRETCHES_MAX: usize = 1_000;

impl LogView {
    /// Reads every record of the log.
    pub fn verify(&self) -> Verified {
        let mut sum = Verified {
            segments: self
                .spans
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

    /// The records that the log should hold, less those that were read.
    fn lost_items(&self, segments: &[SegmentCheck]) -> u64 {
        // Deletion goes oldest first, so no segment after one that still exists was deleted during the walk. The
        // cursors are read after that check, so they have passed every segment that was deleted before it.
        let gone = segments.iter().take_while(|s| matches!(self.disk.contains(&s.info.file), Ok(false))).count();
        let held = &segments[gone..];
        let needed = self.oldest_needed();
        let (first_seq, items_before) =
            held.first().map_or((self.next_seq, self.items), |s| (s.info.first_seq, s.info.items_before));
        let first_read = held.iter().find_map(|s| s.items_before_first_frame);
        let missing_from = needed.filter(|cursor| cursor.seq < first_seq).map(|cursor| cursor.items);
        let start = first_read.into_iter().chain(missing_from).fold(items_before, u64::min);
        self.items.saturating_sub(start + held.iter().map(|s| s.items).sum::<u64>())
    }

    fn oldest_needed(&self) -> Option<Cursor> {
        match &self.live {
            Some(log) => oldest_needed(lock(&log.0.registry).by_uid.values(), &log.0.evictable),
            None => oldest_needed(&self.registered, &[EVICTABLE_KIND.into()]),
        }
    }
}

/// What was read of one segment.
#[derive(Clone, Debug, Default)]
pub struct SegmentCheck {
    /// The file.
    pub info: SegmentInfo,
    /// Whole records, state records included.
    pub records: u64,
    /// Frames among them, each seq once.
    pub frames: u64,
    /// Records in those.
    pub items: u64,
    /// Unreadable.
    pub unreadable_bytes: u64,
    /// Tells where a segment begins whose header is lost.
    items_before_first_frame: Option<u64>,
}

/// What reading every record of a log found.
#[derive(Clone, Debug, Default)]
pub struct Verified {
    /// By segment, oldest first.
    pub segments: Vec<SegmentCheck>,
    /// Frames, each seq once.
    pub frames: u64,
    /// Records in them.
    pub items: u64,
    /// Their payloads, as stored.
    pub payload_bytes: u64,
    /// Records that carry state.
    pub state_records: u64,
    /// Records of a kind that this version does not know; read past.
    pub unknown_records: u64,
    /// Frames met again, as a failed write leaves them; read once.
    pub repeated: u64,
    /// Number of the first and last frame.
    pub seqs: Option<(u64, u64)>,
    /// When the first and last frame were appended, unix nanoseconds.
    pub times: Option<(u64, u64)>,
    /// Records that were appended and cannot be read, by the running totals that every frame carries.
    pub lost_items: u64,
    /// Unreadable stretches, at most [`STRETCHES_MAX`].
    pub stretches: Vec<Unreadable>,
    /// How many there are.
    pub stretches_found: u64,
    /// Unreadable below a synced offset: was acknowledged.
    pub damaged_bytes: u64,
    /// Unreadable above the last stated one: may have been acknowledged.
    pub torn_bytes: u64,
}

impl Verified {
    /// Nothing is unreadable, nothing is missing.
    pub fn is_whole(&self) -> bool {
        self.stretches_found == 0 && self.lost_items == 0
    }

    fn unreadable(&mut self, u: Unreadable) {
        let bytes = u.to - u.from;
        *(if u.was_synced { &mut self.damaged_bytes } else { &mut self.torn_bytes }) += bytes;
        self.segments[u.segment].unreadable_bytes += bytes;
        self.stretches_found += 1;
        if self.stretches.len() < STRETCHES_MAX {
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
