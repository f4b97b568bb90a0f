//! The segment header, which holds the node ID, the first sequence number and the end of every earlier segment,
//! and the entry that describes a segment in memory.
//!
//! Invariant: a later header decides where a segment ends, so bytes after a failed sync are never read. If a header is
//! unreadable, the sync markers still give the nonce. The layout is in `docs/wire.md`.

use crate::group::FramePosition;
use crate::origin::{Epoch, NodeId};
use crate::record::{MARKER_MAGIC, Marker};
use crate::wire::{Put, Take};
use std::collections::BTreeMap;

pub(crate) const MAGIC: [u8; 8] = *b"BULKWAL1";
pub(crate) const VERSION: u16 = 1;
/// The size of the header before the list of recorded ends.
pub(crate) const FIXED_BYTES: usize = 136;
/// The maximum number of segments in a header. Rolling by age stops long before it is reached (see `commit`).
pub(crate) const ENDS_MAX: usize = 1 << 16;
/// The mask bits that this version knows. None are in use yet.
const READ_SAFE_KNOWN: u32 = 0;
const MUST_UNDERSTAND_KNOWN: u32 = 0;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    /// A mask of features that a version which does not know them may ignore.
    pub(crate) ignore_safe: u32,
    /// A mask of features with which such a version may only read.
    pub(crate) read_safe: u32,
    /// A mask of features with which such a version must not read the segment.
    pub(crate) must_understand: u32,
    pub(crate) node: NodeId,
    /// A random number that seeds the checksums of the segment's records.
    pub(crate) nonce: u64,
    pub(crate) segment: u64,
    pub(crate) epoch: Epoch,
    pub(crate) first_seq: u64,
    pub(crate) items_before: u64,
    pub(crate) bytes_before: u64,
    pub(crate) first_time: u64,
    /// The name of the WAL, truncated to 16 bytes.
    pub(crate) log: String,
    /// The number of bytes that were synced before the file was renamed. It is all that recovery wrote, or 0 for a
    /// rolled segment.
    pub(crate) synced_before_rename: u64,
    /// The end offset of every earlier segment that still exists, by segment number.
    pub(crate) ends: BTreeMap<u64, u64>,
}

/// The operations that this version may perform on a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Compatibility {
    Fully,
    /// The segment may be read, but nothing may be written or deleted.
    ReadOnly,
    /// The segment must not be read.
    Not,
}

impl SegmentHeader {
    pub(crate) fn bytes(&self) -> Vec<u8> {
        // Each end is two numbers of 8 bytes, and a checksum of 4 bytes comes last.
        let len = FIXED_BYTES + self.ends.len() * 16 + 4;
        let mut b = Vec::with_capacity(len);
        b.put(&MAGIC);
        b.u16(VERSION);
        b.u16(0);
        b.u32(len as u32);
        b.u32(self.ignore_safe);
        b.u32(self.read_safe);
        b.u32(self.must_understand);
        b.u32(self.ends.len() as u32);
        b.put(&self.node.0);
        for v in [self.nonce, self.segment, self.epoch.counter, self.epoch.random] {
            b.u64(v);
        }
        for v in [self.first_seq, self.items_before, self.bytes_before, self.first_time] {
            b.u64(v);
        }
        let mut name = [0; 16];
        let n = self.log.len().min(16);
        name[..n].copy_from_slice(&self.log.as_bytes()[..n]);
        b.put(&name);
        b.u64(self.synced_before_rename);
        for (segment, end) in &self.ends {
            b.u64(*segment);
            b.u64(*end);
        }
        b.u32(crc32c::crc32c(&b));
        b
    }

    /// Returns the length of the whole header from its first [`FIXED_BYTES`], or `None` if they are not a segment
    /// header.
    pub(crate) fn whole_len(b: &[u8]) -> Option<usize> {
        let b = b.get(..FIXED_BYTES)?;
        if b[..8] != MAGIC {
            return None;
        }
        let len = u32::from_le_bytes(b[12..16].try_into().ok()?) as usize;
        (FIXED_BYTES + 4..=FIXED_BYTES + 4 + ENDS_MAX * 16).contains(&len).then_some(len)
    }

    /// The header and its length in bytes, if it is intact.
    pub(crate) fn read(b: &[u8]) -> Option<(SegmentHeader, u64)> {
        let len = SegmentHeader::whole_len(b)?;
        let b = b.get(..len)?;
        if crc32c::crc32c(&b[..len - 4]).to_le_bytes() != b[len - 4..] {
            return None;
        }
        // The first 16 bytes are the magic number, the version, a reserved field and the length.
        let mut t = Take(&b[16..]);
        let ignore_safe = t.u32()?;
        let read_safe = t.u32()?;
        let must_understand = t.u32()?;
        let count = t.u32()?;
        let node = NodeId(t.array()?);
        let nonce = t.u64()?;
        let segment = t.u64()?;
        let epoch = Epoch { counter: t.u64()?, random: t.u64()? };
        let first_seq = t.u64()?;
        let items_before = t.u64()?;
        let bytes_before = t.u64()?;
        let first_time = t.u64()?;
        let name: [u8; 16] = t.array()?;
        let used = name.iter().position(|c| *c == 0).unwrap_or(16);
        let log = String::from_utf8_lossy(&name[..used]).into_owned();
        let synced_at_rename = t.u64()?;
        let mut ends = BTreeMap::new();
        for _ in 0..count {
            ends.insert(t.u64()?, t.u64()?);
        }
        let header = SegmentHeader {
            ignore_safe,
            read_safe,
            must_understand,
            node,
            nonce,
            segment,
            epoch,
            first_seq,
            items_before,
            bytes_before,
            first_time,
            log,
            synced_before_rename: synced_at_rename,
            ends,
        };
        Some((header, len as u64))
    }

    pub(crate) fn understood(&self) -> Compatibility {
        if self.must_understand & !MUST_UNDERSTAND_KNOWN != 0 {
            Compatibility::Not
        } else if self.read_safe & !READ_SAFE_KNOWN != 0 {
            Compatibility::ReadOnly
        } else {
            Compatibility::Fully
        }
    }
}

/// Returns the file name of a segment. Names sort in the order of their numbers.
pub(crate) fn name(segment: u64) -> String {
    format!("{segment:016x}.seg")
}

/// The number in a segment's file name.
pub(crate) fn number(name: &str) -> Option<u64> {
    let hex = name.strip_suffix(".seg").filter(|h| h.len() == 16)?;
    u64::from_str_radix(hex, 16).ok()
}

/// Finds the first marker that is at the offset it declares; it provides the nonce of a segment whose header is lost.
pub(crate) fn find_marker(bytes: &[u8], at: u64, segment: u64, nonce: Option<u64>) -> Option<Marker> {
    let mut from = 0;
    while let Some(i) = find(&bytes[from..], &MARKER_MAGIC) {
        let here = from + i;
        if let Some(m) = Marker::read(&bytes[here..])
            && m.offset == at + here as u64
            && m.segment == segment
            && nonce.is_none_or(|n| n == m.nonce)
        {
            return Some(m);
        }
        from = here + 1;
    }
    None
}

fn find(bytes: &[u8], what: &[u8; 8]) -> Option<usize> {
    bytes.windows(8).position(|w| w == what)
}

/// An entry of the segment table.
#[derive(Clone, Debug)]
pub(crate) struct Segment {
    /// The number in the segment's file name.
    pub(crate) n: u64,
    /// The nonce, or `None` if neither the segment header nor a marker is readable.
    pub(crate) nonce: Option<u64>,
    /// The offset at which reading begins.
    pub(crate) data_at: u64,
    /// The offset at which readers stop.
    pub(crate) end: u64,
    pub(crate) file_bytes: u64,
    pub(crate) first_seq: u64,
    /// The exclusive upper bound of the segment's sequence numbers.
    pub(crate) upper: u64,
    pub(crate) items_before: u64,
    pub(crate) bytes_before: u64,
    pub(crate) first_time: u64,
    pub(crate) last_time: u64,
    /// The position of about one frame per MiB. It is empty if this process has not written or recovered the frames.
    pub(crate) points: Vec<FramePosition>,
}

impl Segment {
    /// Whether the checksums of its records can be verified.
    pub(crate) fn is_readable(&self) -> bool {
        self.nonce.is_some()
    }

    /// Whether its header is intact. If not, reading begins at the first byte.
    pub(crate) fn has_header(&self) -> bool {
        self.data_at > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_header_round_trips_and_any_damage_is_detected() {
        let h = SegmentHeader {
            ignore_safe: 1,
            read_safe: 0,
            must_understand: 0,
            node: NodeId([9; 16]),
            nonce: 1,
            segment: 2,
            epoch: Epoch { counter: 3, random: 4 },
            first_seq: 5,
            items_before: 6,
            bytes_before: 7,
            first_time: 8,
            log: "quarantine".into(),
            synced_before_rename: 9,
            ends: [(1, 100), (3, 300)].into(),
        };
        let b = h.bytes();
        assert_eq!(SegmentHeader::read(&b), Some((h.clone(), b.len() as u64)));
        assert_eq!(h.understood(), Compatibility::Fully);
        for bit in 0..b.len() * 8 {
            let mut bad = b.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(SegmentHeader::read(&bad), None);
        }
        for cut in 0..b.len() {
            assert_eq!(SegmentHeader::read(&b[..cut]), None);
        }
    }

    #[test]
    fn names_sort_as_numbers_do() {
        assert_eq!(number(&name(255)), Some(255));
        assert!(name(9) < name(10));
        assert_eq!(number("x.seg"), None);
        assert_eq!(number("new.tmp"), None);
    }
}
