//! The state visible to readers. Invariant: all of it is synced.
//!
//! It consists of the segment table, the synced totals and watermarks, and the most recent groups. These are kept in
//! memory up to a limit, so that a reader that keeps up never reads the disk. Positions that readers have passed are
//! remembered, so that a cursor's bytes are exact there. Its age is exact if its frame is in memory or began a read
//! from the disk. The rest is estimated.

use crate::disk::BLOCK_BYTES;
use crate::frame::{Frame, Location};
use crate::group::{CommitGroup, FramePosition, RunningTotals};
use crate::origin::Watermarks;
use crate::record::{self, HEADER_BYTES, Header, MARKER_BYTES, MARKER_MAGIC, kind};
use crate::segment::Segment;
use crate::state::{Cursor, RegisteredDestination};
use crate::stats::{DestinationStats, Waiting};
use bytes::{Bytes, BytesMut};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The maximum number of positions that are remembered for lagging readers.
const KNOWN_POSITIONS_MAX: usize = 4_096;
/// A larger buffer is not reused.
const SPARE_BYTES_MAX: usize = 8 << 20;
/// A group that fills less than 1/`COPY_OUT_RATIO` of its buffer is copied out of it.
const COPY_OUT_RATIO: usize = 4;
/// This fraction of the limit is kept although every destination has passed it, for readers that have no cursor.
const KEPT_DIVISOR: usize = 8;
/// Groups that a destination still needs may hold this multiple of the limit, if their records fit within the limit.
/// Reused buffers are often half empty, and a reader would otherwise reach the disk before commits wait for it.
const NEEDED_MEMORY_FACTOR: usize = 2;

/// A written group, kept for readers.
pub(crate) struct SyncedGroup {
    /// The number of its segment, and its offset there.
    pub(crate) segment: u64,
    pub(crate) base: u64,
    pub(crate) records_at: usize,
    pub(crate) first_seq: u64,
    pub(crate) next_seq: u64,
    /// The memory that `bytes` and `originals` hold.
    pub(crate) capacity: usize,
    pub(crate) bytes: Bytes,
    /// The values for [`Frame::original`], sorted by sequence number.
    originals: Vec<(u64, Bytes)>,
}

impl SyncedGroup {
    /// Returns the frame that [`frames_from`] has found at a position.
    pub(crate) fn frame(&self, at: usize, header: &Header) -> Frame {
        let ext = &self.bytes[at + HEADER_BYTES..at + header.payload_at()];
        let (origin, done) = record::read_ext(ext).unwrap_or_default();
        let payload = self.bytes.slice(at + header.payload_at()..at + header.record_bytes());
        let original = self.originals.binary_search_by_key(&header.seq, |(seq, _)| *seq).ok();
        let original = original.map(|index| self.originals[index].1.clone());
        let location = Some(Location { segment: self.segment, offset: self.base + at as u64 });
        Frame { original, location, ..Frame::of(header, origin, done, payload) }
    }
}

/// The state visible to readers.
#[derive(Default)]
pub(crate) struct VisibleState {
    pub(crate) segments: Vec<Segment>,
    /// The most recent groups, oldest first. A group holds the records of one commit.
    pub(crate) groups: VecDeque<Arc<SyncedGroup>>,
    /// The memory that `groups` hold, and the part of it that their records fill.
    pub(crate) group_memory: usize,
    filled_bytes: usize,
    /// The first frame that the search index has not read, if the index follows this WAL.
    pub(crate) followed_from: Option<u64>,
    /// See [`crate::Log::set_handed_over`].
    pub(crate) handed_over: Vec<std::ops::Range<u64>>,
    /// The totals of the synced frames.
    pub(crate) totals: RunningTotals,
    pub(crate) marks: Watermarks,
    /// The half-open ranges of sequence numbers that were refused after a failed write.
    pub(crate) refused: Vec<(u64, u64)>,
    pub(crate) damage: BTreeMap<&'static str, u64>,
    /// The positions that readers have passed, by sequence number. Their totals are exact, but the position at the end
    /// of a read has the offset 0 and the time of the previous frame.
    pub(crate) known_positions: BTreeMap<u64, FramePosition>,
    pub(crate) closed: Option<String>,
    pub(crate) commits: u64,
    pub(crate) rolls: u64,
    pub(crate) deleted: u64,
    pub(crate) failures: u64,
}

impl VisibleState {
    /// Whether a sequence number was assigned and then refused.
    pub(crate) fn has_refused(&self, seq: u64) -> bool {
        self.refused.iter().any(|&(a, b)| a <= seq && seq < b)
    }

    /// Whether the search index needs a frame that is no longer in memory.
    pub(crate) fn follower_lags(&self) -> bool {
        self.followed_from.zip(self.groups.front()).is_some_and(|(seq, oldest)| seq < oldest.first_seq)
    }

    /// The size of all segment files.
    pub(crate) fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.file_bytes).sum()
    }

    pub(crate) fn count_damage(&mut self, kind: &'static str) {
        *self.damage.entry(kind).or_default() += 1;
    }

    pub(crate) fn remember_position(&mut self, position: FramePosition) {
        self.known_positions.insert(position.seq, position);
        if self.known_positions.len() > KNOWN_POSITIONS_MAX {
            self.known_positions.pop_first();
        }
    }

    /// Returns a position with the exact totals before a frame, if they are known without reading the disk.
    pub(crate) fn exact_position(&self, seq: u64) -> Option<FramePosition> {
        // The synced end has totals, but no frame yet, and so neither an offset nor a time.
        if seq >= self.totals.next_seq {
            let RunningTotals { next_seq, items, bytes } = self.totals;
            return Some(FramePosition {
                seq: next_seq,
                offset: 0,
                items_before: items,
                bytes_before: bytes,
                appended_at: 0,
            });
        }
        if let Some(position) = self.known_positions.get(&seq) {
            return Some(*position);
        }
        self.position_in_memory(seq)
    }

    fn position_in_memory(&self, seq: u64) -> Option<FramePosition> {
        let group = self.groups.iter().find(|group| group.first_seq <= seq && seq < group.next_seq)?;
        let (at, header) = frames_of(group).find(|(_, header)| header.seq >= seq)?;
        Some(FramePosition { seq, ..FramePosition::of(&header, group.base + at as u64) })
    }

    /// Estimates the records and bytes before a cursor that moves by `items` to a position that is not known exactly.
    pub(crate) fn estimate(&self, cursor: &Cursor, items: u64) -> (u64, u64) {
        let items = (cursor.items + items).min(self.totals.items);
        let passed_items = items.saturating_sub(cursor.items);
        let backlog_items = self.totals.items.saturating_sub(cursor.items).max(1);
        let backlog_bytes = self.totals.bytes.saturating_sub(cursor.bytes);
        let passed_bytes = u128::from(backlog_bytes) * u128::from(passed_items) / u128::from(backlog_items);
        (items, cursor.bytes + passed_bytes as u64)
    }

    pub(crate) fn waiting(&self, cursor: &Cursor) -> Waiting {
        if cursor.seq >= self.totals.next_seq {
            return Waiting::default();
        }
        let items = self.totals.items.saturating_sub(cursor.items);
        let bytes = self.totals.bytes.saturating_sub(cursor.bytes);
        let oldest_appended_at = if items > 0 || bytes > 0 { self.time_at(cursor.seq) } else { None };
        Waiting { items, bytes, oldest_appended_at }
    }

    /// Returns the append time of the frame. If it is only on the disk, this may be an estimate from its segment.
    pub(crate) fn time_at(&self, seq: u64) -> Option<u64> {
        let read_from_disk = self.known_positions.get(&seq).copied().filter(|position| position.offset > 0);
        if let Some(position) = read_from_disk.or_else(|| self.position_in_memory(seq)) {
            return Some(position.appended_at);
        }
        let segment = self.segments.iter().rev().find(|segment| segment.first_seq <= seq).or(self.segments.first())?;
        let remembered = self
            .known_positions
            .range(..=seq)
            .next_back()
            .map(|(_, position)| position)
            .filter(|position| position.seq >= segment.first_seq);
        let point = segment.points.iter().rev().find(|position| position.seq <= seq);
        // The latest is usually the closest. It is too late for a frame that a roll or a recovery moved to the segment.
        let times = [
            Some(segment.first_time),
            remembered.map(|position| position.appended_at),
            point.map(|position| position.appended_at),
        ];
        times.into_iter().flatten().max()
    }

    pub(crate) fn destination(&self, registered: &RegisteredDestination) -> DestinationStats {
        let synced = registered.synced.map_or(0, |cursor| cursor.seq);
        let all_but_newest = &self.segments[..self.segments.len().saturating_sub(1)];
        let holds_segments =
            all_but_newest.iter().filter(|segment| segment.upper > synced && segment.upper > segment.first_seq).count();
        DestinationStats {
            id: registered.id(),
            configured: registered.configured,
            registered_at: registered.registered_at,
            cursor: registered.cursor,
            waiting: self.waiting(&registered.cursor),
            holds_segments,
        }
    }

    /// Keeps a written group for readers, within the limit. Returns the buffers that no reader needs any more.
    /// Every destination has finished the frames below `passed`.
    pub(crate) fn publish(&mut self, group: CommitGroup, next_seq: u64, limit: usize, passed: u64) -> Vec<BytesMut> {
        let mut spares = Vec::new();
        if group.frames == 0 {
            return spares;
        }

        let memory_before = self.group_memory;
        self.keep_group(group, next_seq, &mut spares);

        // The search index has no cursor, but needs its frames as a destination does.
        let passed = self.followed_from.map_or(passed, |seq| seq.min(passed));
        while let Some(oldest) = self.groups.front() {
            let needs_room = spares.is_empty() || self.group_memory > memory_before;
            if !self.should_evict(oldest, limit, passed, needs_room) {
                break;
            }
            let evicted = self.remove_oldest_group();
            // A buffer can be reused only if no reader still refers to it.
            if let Some(unshared) = evicted.and_then(Arc::into_inner)
                && let Ok(buf) = unshared.bytes.try_into_mut()
            {
                spares.extend(reusable_buffer(buf));
            }
        }
        spares
    }

    /// Adds a group to those in memory. If it is copied out of its buffer, that buffer may become a spare.
    fn keep_group(&mut self, group: CommitGroup, next_seq: u64, spares: &mut Vec<BytesMut>) {
        let CommitGroup { first_seq, base, records_at, originals, .. } = group;
        let (capacity, bytes) = if group.buf.len() * COPY_OUT_RATIO < group.buf.capacity() {
            // A small group in a large buffer would keep the whole buffer allocated.
            let copy = Bytes::copy_from_slice(&group.buf);
            spares.extend(reusable_buffer(group.buf));
            (copy.len(), copy)
        } else {
            (group.buf.capacity(), group.buf.freeze())
        };
        let capacity = capacity + originals.iter().map(|(_, original)| original.len()).sum::<usize>();
        self.group_memory += capacity;
        self.filled_bytes += bytes.len();
        self.groups.push_back(Arc::new(SyncedGroup {
            segment: self.segments.last().map_or(0, |segment| segment.n),
            base,
            records_at,
            first_seq,
            next_seq,
            capacity,
            bytes,
            originals,
        }));
    }

    fn should_evict(&self, oldest: &SyncedGroup, limit: usize, passed: u64, needs_room: bool) -> bool {
        let is_needed = oldest.next_seq > passed;
        if is_needed {
            return self.filled_bytes > limit || self.group_memory > NEEDED_MEMORY_FACTOR * limit;
        }
        // Each commit needs one buffer, and room for its group. If it takes both from finished groups, the memory
        // grows only with the readers' lag.
        self.group_memory > limit || (needs_room && self.group_memory - oldest.capacity >= limit / KEPT_DIVISOR)
    }

    pub(crate) fn remove_oldest_group_if(
        &mut self,
        condition: impl FnOnce(&VisibleState, &SyncedGroup) -> bool,
    ) -> Option<Arc<SyncedGroup>> {
        let oldest = self.groups.front()?;
        if !condition(self, oldest) {
            return None;
        }
        self.remove_oldest_group()
    }

    fn remove_oldest_group(&mut self) -> Option<Arc<SyncedGroup>> {
        let oldest = self.groups.pop_front()?;
        self.group_memory -= oldest.capacity;
        self.filled_bytes -= oldest.bytes.len();
        Some(oldest)
    }
}

/// The buffer for reuse, unless it is very large or not aligned for direct I/O.
fn reusable_buffer(mut buf: BytesMut) -> Option<BytesMut> {
    buf.clear();
    (buf.capacity() <= SPARE_BYTES_MAX && buf.as_ptr().addr().is_multiple_of(BLOCK_BYTES)).then_some(buf)
}

/// Returns the offset and header of each frame in a written group. The bytes never left memory, so they are not checked
/// again.
pub(crate) fn frames_of(group: &SyncedGroup) -> impl Iterator<Item = (usize, Header)> + '_ {
    frames_from(group, group.records_at)
}

pub(crate) fn frames_from(group: &SyncedGroup, from: usize) -> impl Iterator<Item = (usize, Header)> + '_ {
    let b = &group.bytes;
    let mut at = from;
    std::iter::from_fn(move || {
        while at < b.len() {
            if b[at..].starts_with(&MARKER_MAGIC) {
                at += MARKER_BYTES;
                continue;
            }
            let header = record::peek(&b[at..])?;
            let offset = at;
            at += header.record_bytes();
            if header.kind == kind::FRAME {
                return Some((offset, header));
            }
        }
        None
    })
}
