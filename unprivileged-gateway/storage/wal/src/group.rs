//! The buffer of one group commit.
//!
//! A payload is copied and checksummed once. The next group fills while this one is written. After a failed write its
//! records are encoded again, since checksums depend on the position. After the sync it stays in memory for readers
//! that keep up. A large group has an aligned buffer and is padded to whole blocks, so that direct I/O can write it.
//!
//! A *sync marker* lets a scan resume after damage. A *point* is a frame position at which a reader can start.

use crate::disk::BLOCK_BYTES;
use crate::origin::{Epoch, ReceivedRange};
use crate::record::{self, Header, MARKER_BYTES, MARKER_EVERY_BYTES, MARKER_MAGIC, Marker, kind};
use bytes::{Buf, Bytes, BytesMut};

/// The interval at which frame positions are recorded in a segment.
pub(crate) const POINT_EVERY_BYTES: u64 = 1 << 20;

/// A group of fewer blocks is not padded, because the padding would waste more than a sixteenth on average.
pub(crate) const PADDED_BLOCKS_MIN: usize = 8;

/// The segment that a group is meant for.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SegmentRef {
    pub(crate) segment: u64,
    pub(crate) nonce: u64,
    /// The number of the preceding segment. Each sync marker repeats it and its end, in case the header is lost.
    pub(crate) previous: u64,
    pub(crate) previous_end: u64,
}

/// A frame's position, and the totals before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FramePosition {
    pub(crate) seq: u64,
    pub(crate) offset: u64,
    pub(crate) items_before: u64,
    pub(crate) bytes_before: u64,
    pub(crate) appended_at: u64,
}

impl FramePosition {
    /// The position of the frame that has this header and is at `offset` in its segment.
    pub(crate) fn of(header: &Header, offset: u64) -> FramePosition {
        let Header { seq, items_before, bytes_before, appended_at, .. } = *header;
        FramePosition { seq, offset, items_before, bytes_before, appended_at }
    }
}

/// Totals over all frames appended so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(crate) struct RunningTotals {
    pub(crate) next_seq: u64,
    pub(crate) items: u64,
    pub(crate) bytes: u64,
}

impl RunningTotals {
    /// The totals of all frames before the record with this header.
    pub(crate) fn before(header: &Header) -> RunningTotals {
        RunningTotals { next_seq: header.seq, items: header.items_before, bytes: header.bytes_before }
    }
}

#[derive(Debug, Default)]
pub(crate) struct CommitGroup {
    pub(crate) place: SegmentRef,
    /// The segment offset of the first byte.
    pub(crate) base: u64,
    pub(crate) buf: BytesMut,
    /// The index in `buf` of the first record after a new segment's header and snapshot.
    pub(crate) records_at: usize,
    /// The synced offset of the segment when the group was created.
    pub(crate) synced: u64,
    pub(crate) frames: u64,
    pub(crate) payload_bytes: u64,
    pub(crate) first_seq: u64,
    pub(crate) first_time: u64,
    /// The source ranges that its frames and gaps cover. They enter the synced watermarks after the commit.
    pub(crate) seen: Vec<ReceivedRange>,
    /// The position of one frame in every [`POINT_EVERY_BYTES`].
    pub(crate) points: Vec<FramePosition>,
    /// The [`crate::NewFrame::original`] of each frame that has one, by ascending sequence number.
    pub(crate) originals: Vec<(u64, Bytes)>,
    /// The size of the previous group, which this one will probably reach too.
    expected_bytes: usize,
    /// The segment offset of the last point of an earlier group.
    last_point: Option<u64>,
    /// The segment offset of the group's last sync marker.
    last_marker: Option<u64>,
    /// The index in `buf` of the group's first sync marker.
    first_marker: Option<usize>,
}

impl CommitGroup {
    /// Creates an empty group for `place`, whose first byte will be at `base`.
    pub(crate) fn new(place: SegmentRef, base: u64, synced: u64, buf: BytesMut) -> CommitGroup {
        CommitGroup { place, base, synced, buf, ..CommitGroup::default() }
    }

    /// Creates the first group of a new segment, which begins with the segment's encoded header.
    pub(crate) fn at_segment_start(place: SegmentRef, header: BytesMut) -> CommitGroup {
        CommitGroup { place, buf: header, ..CommitGroup::default() }
    }

    /// The group that follows this one in the same segment.
    pub(crate) fn next_group(&self, buf: BytesMut) -> CommitGroup {
        let last_point = self.points.last().map(|p| p.offset).or(self.last_point);
        CommitGroup {
            last_point,
            expected_bytes: self.buf.len(),
            ..CommitGroup::new(self.place, self.end(), self.synced, buf)
        }
    }

    /// The segment offset after the last byte.
    pub(crate) fn end(&self) -> u64 {
        self.base + self.buf.len() as u64
    }

    /// The maximum number of bytes that a frame of this size adds, including markers.
    pub(crate) fn cost(ext: usize, payload: usize) -> u64 {
        (2 * MARKER_BYTES + record::HEADER_BYTES + ext + payload) as u64
    }

    /// Makes room for `more` bytes in a buffer that begins at a block boundary.
    fn reserve(&mut self, more: usize) {
        let needed = self.buf.len() + more;
        if needed <= self.buf.capacity() {
            return;
        }
        let capacity = if needed <= self.expected_bytes { self.expected_bytes * 5 / 4 } else { needed * 3 / 2 };
        let mut buf = BytesMut::with_capacity(capacity + BLOCK_BYTES);
        // The bytes up to the next address that is a multiple of the block size are skipped.
        let unaligned = buf.as_ptr().addr().wrapping_neg() % BLOCK_BYTES;
        buf.resize(unaligned, 0);
        buf.advance(unaligned);
        buf.extend_from_slice(&self.buf);
        self.buf = buf;
    }

    /// Appends a record that makes the group end at a multiple of `block_bytes`, which is at most [`BLOCK_BYTES`].
    pub(crate) fn pad(&mut self, block_bytes: usize, epoch: Epoch, totals: &RunningTotals, now: u64) {
        self.reserve(CommitGroup::cost(0, block_bytes) as usize);
        // A marker that becomes due must be in place before the length is computed.
        self.push_marker_if_due(record::HEADER_BYTES + block_bytes, totals);
        let missing = (self.end() + record::HEADER_BYTES as u64).wrapping_neg() % block_bytes as u64;
        self.push_state(kind::PADDING, &[0; BLOCK_BYTES][..missing as usize], epoch, totals, now);
    }

    /// Whether the group begins and ends at multiples of `block_bytes`.
    pub(crate) fn is_aligned(&self, block_bytes: usize) -> bool {
        [self.base, self.end()].iter().all(|offset| offset.is_multiple_of(block_bytes as u64))
    }

    /// Appends a sync marker if one is due before a record of `record_bytes`. One starts the group, and one follows
    /// every 64 KiB.
    fn push_marker_if_due(&mut self, record_bytes: usize, totals: &RunningTotals) {
        let at = self.end();
        let due = self.last_marker.is_none_or(|m| at + record_bytes as u64 - m > MARKER_EVERY_BYTES);
        if !due {
            return;
        }
        self.first_marker.get_or_insert(self.buf.len());
        self.last_marker = Some(at);
        let marker = Marker {
            nonce: self.place.nonce,
            segment: self.place.segment,
            offset: at,
            synced: self.synced,
            next_seq: totals.next_seq,
            items_before: totals.items,
            previous: self.place.previous,
            previous_end: self.place.previous_end,
        };
        self.buf.extend_from_slice(&marker.bytes());
    }

    /// Appends a record whose payload is `parts`. With `rehash`, the header's hash is replaced by that of the payload.
    pub(crate) fn push(&mut self, header: &Header, ext: &[u8], parts: &[&[u8]], totals: &RunningTotals, rehash: bool) {
        let payload: usize = parts.iter().map(|p| p.len()).sum();
        self.reserve(CommitGroup::cost(ext.len(), payload) as usize);
        self.push_marker_if_due(record::HEADER_BYTES + ext.len() + payload, totals);
        let at = self.end();
        if header.kind == kind::FRAME {
            if self.frames == 0 {
                self.first_seq = header.seq;
                self.first_time = header.appended_at;
            }
            assert_eq!(header.seq, self.first_seq + self.frames, "a gap in the sequence numbers of a group");
            self.frames += 1;
            self.payload_bytes += payload as u64;
            let last = self.points.last().map(|p| p.offset).or(self.last_point);
            if last.is_none_or(|p| at - p >= POINT_EVERY_BYTES) {
                self.points.push(FramePosition::of(header, at));
            }
        }
        let header = Header { synced: self.synced, ..header.clone() };
        record::write(&mut self.buf, self.place.nonce, at, &header, ext, parts, rehash);
    }

    /// Appends a state record; it does not consume a sequence number.
    pub(crate) fn push_state(&mut self, kind: u8, payload: &[u8], epoch: Epoch, totals: &RunningTotals, now: u64) {
        let header = Header {
            kind,
            version: record::VERSION,
            codec: record::Codec::Raw,
            hops: 0,
            payload_len: 0,
            ext_len: 0,
            synced: self.synced,
            seq: totals.next_seq,
            epoch,
            items: 0,
            raw_len: payload.len() as u32,
            appended_at: now,
            items_before: totals.items,
            bytes_before: totals.bytes,
            hash: 0,
            payload_crc: 0,
        };
        self.push(&header, &[], &[payload], totals, true);
    }

    /// Copies the frames and gaps of another group with their sequence numbers, epochs and hashes. State records are
    /// not copied, because the newer state in memory is written instead.
    pub(crate) fn rewrite_from(&mut self, other: &CommitGroup) {
        let b = &other.buf;
        let mut at = other.records_at;
        while at < b.len() {
            if b[at..].starts_with(&MARKER_MAGIC) {
                at += MARKER_BYTES;
                continue;
            }
            // These bytes never left memory, so a parse failure is a bug.
            let header = record::peek(&b[at..]).expect("a group holds complete records and markers only");
            let body = at + header.payload_at();
            let next = at + header.record_bytes();
            if matches!(header.kind, kind::FRAME | kind::GAP) {
                let ext = &b[at + record::HEADER_BYTES..body];
                self.push(&header, ext, &[&b[body..next]], &RunningTotals::before(&header), false);
            }
            at = next;
        }
        self.seen.extend(other.seen.iter().cloned());
    }

    /// Stores the current synced offset, which is the end of the previous group, in the group's first marker.
    pub(crate) fn set_synced_offset(&mut self, synced: u64) {
        self.synced = synced;
        let Some(at) = self.first_marker else { return };
        let slot = &mut self.buf[at..at + MARKER_BYTES];
        if let Some(marker) = Marker::read(slot) {
            slot.copy_from_slice(&Marker { synced, ..marker }.bytes());
        }
    }
}
