//! The origin of a frame, and the watermarks that deduplicate by it.
//!
//! A [`Stream`] is a numbered source (an epoch of another node, a file, a probe start, a journal). A [`Watermark`]
//! lists its stored ranges: the contiguous part and, rarely, separate ranges beyond it. The intake trims frames against
//! watermarks. Invariant: origin and frame are one checksummed record, so nothing is stored twice. Limitation: a
//! forgotten stream (a file not seen for 7 days, or beyond 65,536 files) is read again.

use crate::wire::{Put, Take};
use std::collections::BTreeMap;

/// The random 128-bit ID of a storage directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct NodeId(pub [u8; 16]);

impl std::fmt::Display for NodeId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.iter().try_for_each(|b| write!(f, "{b:02x}"))
    }
}

/// A start counter and 64 random bits, which make frame IDs unique even on a cloned disk. Every record stores one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct Epoch {
    /// The number of starts on this storage directory, from 1.
    pub counter: u64,
    /// A random number that is generated at each start.
    pub random: u64,
}

/// Identifies a file of the probe. The generation increases when the file is truncated or replaced in place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct FileKey {
    /// An ID from the probe, which the WAL does not interpret.
    pub id: [u8; 16],
    pub generation: u32,
}

/// A frame's position in its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FrameOrigin {
    /// A frame of another node, from an edge or a hand-over.
    Gateway {
        /// The sending node.
        node: NodeId,
        /// The sender's epoch that numbered the frame.
        epoch: Epoch,
        /// The sequence number on the sending node.
        seq: u64,
    },
    /// Bytes of a log file.
    LogBytes {
        file: FileKey,
        /// The offset of the first byte in the file.
        offset: u64,
        /// The length in the file, which may differ from that of the payload.
        len: u64,
    },
    /// A window of stacks.
    Stack {
        /// The random ID of the probe's start.
        start: [u8; 16],
        seq: u64,
    },
    /// An entry of the system journal.
    Journal {
        /// The ID of the journal.
        journal: [u8; 16],
        seq: u64,
        /// The journal's own cursor, at which reading resumes. At most 255 bytes are stored.
        cursor: String,
    },
}

/// A source whose items are numbered.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Stream {
    /// One start of another node.
    Gateway(NodeId, Epoch),
    /// One generation of a file.
    File(FileKey),
    /// One start of the probe.
    Stack([u8; 16]),
    /// One journal.
    Journal([u8; 16]),
}

const CURSOR_TEXT_MAX: usize = 255;

impl FrameOrigin {
    /// Returns the stream and the half-open range that the frame covers in it.
    pub fn range(&self) -> (Stream, u64, u64) {
        match self {
            FrameOrigin::Gateway { node, epoch, seq } => (Stream::Gateway(*node, *epoch), *seq, seq.saturating_add(1)),
            FrameOrigin::LogBytes { file, offset, len } => (Stream::File(*file), *offset, offset.saturating_add(*len)),
            FrameOrigin::Stack { start, seq } => (Stream::Stack(*start), *seq, seq.saturating_add(1)),
            FrameOrigin::Journal { journal, seq, .. } => (Stream::Journal(*journal), *seq, seq.saturating_add(1)),
        }
    }

    /// The text that is stored with the watermark, which is the journal's cursor.
    pub(crate) fn text(&self) -> &str {
        match self {
            FrameOrigin::Journal { cursor, .. } => cursor,
            _ => "",
        }
    }

    pub(crate) fn write(origin: Option<&FrameOrigin>, to: &mut Vec<u8>) {
        match origin {
            None => to.u8(0),
            Some(FrameOrigin::Gateway { node, epoch, seq }) => {
                to.u8(1);
                to.put(&node.0);
                to.u64(epoch.counter);
                to.u64(epoch.random);
                to.u64(*seq);
            }
            Some(FrameOrigin::LogBytes { file, offset, len }) => {
                to.u8(2);
                to.put(&file.id);
                to.u32(file.generation);
                to.u64(*offset);
                to.u64(*len);
            }
            Some(FrameOrigin::Stack { start, seq }) => {
                to.u8(3);
                to.put(start);
                to.u64(*seq);
            }
            Some(FrameOrigin::Journal { journal, seq, cursor }) => {
                to.u8(4);
                to.put(journal);
                to.u64(*seq);
                to.text(&cursor.as_bytes()[..cursor.len().min(CURSOR_TEXT_MAX)]);
            }
        }
    }

    /// Returns `Some(None)` for a frame without an origin, and `None` if the bytes are invalid.
    pub(crate) fn read(t: &mut Take<'_>) -> Option<Option<FrameOrigin>> {
        Some(match t.u8()? {
            0 => None,
            1 => Some(FrameOrigin::Gateway { node: NodeId(t.array()?), epoch: read_epoch(t)?, seq: t.u64()? }),
            2 => Some(FrameOrigin::LogBytes { file: read_file(t)?, offset: t.u64()?, len: t.u64()? }),
            3 => Some(FrameOrigin::Stack { start: t.array()?, seq: t.u64()? }),
            4 => Some(FrameOrigin::Journal { journal: t.array()?, seq: t.u64()?, cursor: t.string()? }),
            _ => return None,
        })
    }
}

pub(crate) fn read_epoch(t: &mut Take<'_>) -> Option<Epoch> {
    Some(Epoch { counter: t.u64()?, random: t.u64()? })
}

fn read_file(t: &mut Take<'_>) -> Option<FileKey> {
    Some(FileKey { id: t.array()?, generation: t.u32()? })
}

impl Stream {
    pub(crate) fn write(&self, to: &mut Vec<u8>) {
        match self {
            Stream::Gateway(node, epoch) => {
                to.u8(1);
                to.put(&node.0);
                to.u64(epoch.counter);
                to.u64(epoch.random);
            }
            Stream::File(file) => {
                to.u8(2);
                to.put(&file.id);
                to.u32(file.generation);
            }
            Stream::Stack(start) => {
                to.u8(3);
                to.put(start);
            }
            Stream::Journal(journal) => {
                to.u8(4);
                to.put(journal);
            }
        }
    }

    pub(crate) fn read(t: &mut Take<'_>) -> Option<Stream> {
        Some(match t.u8()? {
            1 => Stream::Gateway(NodeId(t.array()?), read_epoch(t)?),
            2 => Stream::File(read_file(t)?),
            3 => Stream::Stack(t.array()?),
            4 => Stream::Journal(t.array()?),
            _ => return None,
        })
    }
}

/// The stored part of a stream, as disjoint half-open ranges in ascending order.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Watermark {
    /// The first range is the contiguous part. The others follow gaps.
    pub ranges: Vec<(u64, u64)>,
    /// The time of the last append to the stream, in Unix nanoseconds.
    pub touched_at: u64,
    /// The journal cursor of the highest stored entry.
    pub text: String,
}

impl Watermark {
    /// The end of the contiguous part, where a sender continues.
    pub fn contiguous_end(&self) -> Option<u64> {
        self.ranges.first().map(|r| r.1)
    }
    /// The end of the last range.
    pub fn end(&self) -> Option<u64> {
        self.ranges.last().map(|r| r.1)
    }
    /// Whether all of `[from, to)` is stored.
    pub fn covers(&self, from: u64, to: u64) -> bool {
        self.ranges.iter().any(|&(a, b)| a <= from && to <= b)
    }
    /// Sets the start of the stream. If the stored ranges begin later, this adds an empty contiguous part.
    pub(crate) fn begin(&mut self, first: u64) {
        if self.ranges.first().is_none_or(|r| first < r.0) {
            self.ranges.insert(0, (first, first));
        }
    }
    /// Adds `[from, to)`, merging adjacent and overlapping ranges.
    pub(crate) fn add(&mut self, from: u64, to: u64) {
        if from >= to {
            return;
        }
        let mut from = from;
        let mut to = to;
        let first_merged = self.ranges.partition_point(|&(_, end)| end < from);
        let mut after_merged = first_merged;
        while let Some(&(start, end)) = self.ranges.get(after_merged)
            && start <= to
        {
            from = from.min(start);
            to = to.max(end);
            after_merged += 1;
        }
        self.ranges.splice(first_merged..after_merged, [(from, to)]);
    }
    /// The first part of `[from, to)` that is not stored yet.
    pub(crate) fn trim(&self, mut from: u64, mut to: u64) -> (u64, u64) {
        for &(a, b) in &self.ranges {
            if a <= from && from < b {
                from = b;
            }
        }
        for &(a, _) in &self.ranges {
            if a >= from {
                to = to.min(a);
                break;
            }
        }
        (from, to.max(from))
    }
}

pub(crate) type Watermarks = BTreeMap<Stream, Watermark>;

/// A received range, to be added to the watermarks.
#[derive(Clone, Debug)]
pub(crate) struct ReceivedRange {
    pub(crate) stream: Stream,
    pub(crate) from: u64,
    pub(crate) to: u64,
    pub(crate) at: u64,
    pub(crate) text: String,
}

impl ReceivedRange {
    pub(crate) fn of(origin: &FrameOrigin, at: u64) -> ReceivedRange {
        let (stream, from, to) = origin.range();
        ReceivedRange { stream, from, to, at, text: origin.text().to_string() }
    }
    pub(crate) fn apply(&self, marks: &mut Watermarks) {
        let mark = marks.entry(self.stream.clone()).or_default();
        let highest = mark.ranges.last().is_none_or(|r| r.1 <= self.to);
        mark.add(self.from, self.to);
        mark.touched_at = mark.touched_at.max(self.at);
        if highest && !self.text.is_empty() {
            mark.text.clone_from(&self.text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watermark_merges_ranges_only_when_they_touch() {
        let mut m = Watermark::default();
        m.add(0, 10);
        m.add(20, 30);
        assert_eq!(m.contiguous_end(), Some(10));
        assert!(m.covers(22, 30) && !m.covers(9, 21));
        assert_eq!(m.trim(5, 40), (10, 20));
        assert_eq!(m.trim(25, 40), (30, 40));
        m.add(10, 20);
        assert_eq!(m.ranges, [(0, 30)]);
        m.add(40, 40);
        assert_eq!(m.ranges, [(0, 30)]);
        m.add(28, 50);
        m.add(60, 70);
        m.add(0, 100);
        assert_eq!(m.ranges, [(0, 100)]);
    }

    #[test]
    fn every_origin_round_trips() {
        let epoch = Epoch { counter: 1, random: 2 };
        for o in [
            FrameOrigin::Gateway { node: NodeId([1; 16]), epoch, seq: 9 },
            FrameOrigin::LogBytes { file: FileKey { id: [2; 16], generation: 3 }, offset: 4, len: 5 },
            FrameOrigin::Stack { start: [6; 16], seq: 7 },
            FrameOrigin::Journal { journal: [8; 16], seq: 9, cursor: "s=1;i=2".into() },
        ] {
            let mut b = Vec::new();
            FrameOrigin::write(Some(&o), &mut b);
            assert_eq!(FrameOrigin::read(&mut Take(&b)), Some(Some(o.clone())));
            for cut in 0..b.len() {
                assert_eq!(FrameOrigin::read(&mut Take(&b[..cut])), None);
            }
            let mut b = Vec::new();
            o.range().0.write(&mut b);
            assert_eq!(Stream::read(&mut Take(&b)), Some(o.range().0));
        }
    }
}
