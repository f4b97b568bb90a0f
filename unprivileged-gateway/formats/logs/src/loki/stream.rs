//! The streams of a push, compressed as they fill.
//!
//! A stream's entries are compressed block by block ([`model::snappy`]) while they are still in the CPU cache, and the
//! blocks are concatenated at the end. Buffered entries then take a quarter of their size, and the whole body is never
//! in memory uncompressed (ADR 0008). A block holds whole entries, so a stream can continue in another push after it.

use model::proto::loki::{push_request, stream_adapter};
use model::snappy::{BLOCK, Snappy};
use model::wire::{len_key, put_bytes, put_varint, varint_len};
use std::ops::Range;
use std::sync::Arc;

/// The size from which entries are compressed. It leaves room for the last entry in snappy's block.
pub(super) const BLOCK_BYTES: usize = BLOCK - (4 << 10);
/// Capacity that the compressed blocks may keep between pushes, so that one huge line does not hold its memory forever.
const KEPT_BYTES: usize = 2 * BLOCK;

/// The totals of some entries of a stream.
#[derive(Clone, Copy, Debug)]
pub struct Amount {
    pub entries: u32,
    /// The size before compression.
    pub raw_bytes: usize,
    /// The size that counts against Loki's limits: the lines and their metadata, without the level.
    pub counted_bytes: usize,
    /// The time of the oldest entry in Unix nanoseconds, or `u64::MAX` if there is none.
    pub oldest: u64,
}

impl Default for Amount {
    fn default() -> Amount {
        Amount { entries: 0, raw_bytes: 0, counted_bytes: 0, oldest: u64::MAX }
    }
}

impl Amount {
    #[inline]
    fn plus(self, other: Amount) -> Amount {
        Amount {
            entries: self.entries + other.entries,
            raw_bytes: self.raw_bytes + other.raw_bytes,
            counted_bytes: self.counted_bytes + other.counted_bytes,
            oldest: self.oldest.min(other.oldest),
        }
    }
}

struct Block {
    amount: Amount,
    /// The position of its elements in `Stream::packed`.
    packed: Range<usize>,
}

/// One stream, with its labels and its encoded `Stream.entries` fields.
#[derive(Default)]
pub(super) struct Stream {
    pub(super) labels: Arc<str>,
    /// The entries that are not yet compressed. `open` has their totals.
    pub(super) entries: Vec<u8>,
    open: Amount,
    packed: Vec<u8>,
    blocks: Vec<Block>,
}

impl Stream {
    /// Counts an entry that was appended with the time `at`, and compresses the entries once they reach `block_bytes`.
    #[inline]
    pub(super) fn added(&mut self, at: u64, counted_bytes: usize, block_bytes: usize, snappy: &mut Snappy) {
        self.open = self.open.plus(Amount { entries: 1, raw_bytes: 0, counted_bytes, oldest: at });
        if self.entries.len() >= block_bytes {
            self.end_block(snappy);
        }
    }

    /// Compresses the open entries, if there are any.
    pub(super) fn end_block(&mut self, snappy: &mut Snappy) {
        if self.entries.is_empty() {
            return;
        }
        let start = self.packed.len();
        snappy.blocks(&self.entries, &mut self.packed);
        let amount = Amount { raw_bytes: self.entries.len(), ..std::mem::take(&mut self.open) };
        self.blocks.push(Block { amount, packed: start..self.packed.len() });
        self.entries.clear();
    }

    /// Appends the entries of another stream with the same labels.
    pub(super) fn append(&mut self, later: &Stream, block_bytes: usize, snappy: &mut Snappy) {
        // Open entries are joined if they fit into a block, because small blocks compress badly.
        if !later.blocks.is_empty() || self.entries.len() + later.entries.len() >= block_bytes {
            self.end_block(snappy);
        }
        let shift = |range: &Range<usize>| range.start + self.packed.len()..range.end + self.packed.len();
        self.blocks.extend(later.blocks.iter().map(|block| Block { packed: shift(&block.packed), ..*block }));
        self.packed.extend_from_slice(&later.packed);
        self.entries.extend_from_slice(&later.entries);
        self.open = self.open.plus(later.open);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.blocks.is_empty() && self.entries.is_empty()
    }

    /// Returns all blocks that have been ended.
    pub(super) fn whole(&self) -> Part<'_> {
        Part::new(self, &self.blocks)
    }

    /// Returns the bytes that the stream occupies, without its labels.
    pub(super) fn memory(&self) -> usize {
        let buffers = self.entries.capacity() + self.packed.capacity() + self.blocks.capacity() * size_of::<Block>();
        size_of::<Stream>() + buffers
    }

    /// Resets the stream for another label set, and keeps its buffers.
    pub(super) fn clear(&mut self) {
        // The entries rarely exceed a block, but their buffer has grown by doubling.
        self.entries.clear();
        self.entries.shrink_to(BLOCK);
        self.packed.clear();
        self.packed.shrink_to(KEPT_BYTES);
        self.blocks.clear();
        (self.open, self.labels) = Default::default();
    }
}

/// A stream, or consecutive entries of one, that is ready to be sent.
#[derive(Clone, Copy)]
pub struct Part<'a> {
    stream: &'a Stream,
    blocks: &'a [Block],
    pub amount: Amount,
}

impl<'a> Part<'a> {
    fn new(stream: &'a Stream, blocks: &'a [Block]) -> Part<'a> {
        Part { stream, blocks, amount: blocks.iter().fold(Amount::default(), |sum, block| sum.plus(block.amount)) }
    }

    pub fn labels(&self) -> &'a str {
        &self.stream.labels
    }

    /// The maximum size that the part adds to a push before compression.
    pub(super) fn push_bytes(&self) -> usize {
        /// The keys and lengths of the stream and of its labels.
        const HEAD_BYTES_MAX: usize = 12;
        HEAD_BYTES_MAX + self.labels().len() + self.amount.raw_bytes
    }

    /// Removes and returns the first blocks, as many as fit into `room` bytes of a push, but at least `blocks_min`.
    pub(super) fn take_front(&mut self, room: usize, blocks_min: usize) -> Part<'a> {
        let mut bytes = self.push_bytes() - self.amount.raw_bytes;
        let fitting = self.blocks.iter().take_while(|block| {
            bytes += block.amount.raw_bytes;
            bytes <= room
        });
        let (front, rest) = self.blocks.split_at(fitting.count().max(blocks_min).min(self.blocks.len()));
        *self = Part::new(self.stream, rest);
        Part::new(self.stream, front)
    }

    /// Encodes the key, length and labels of this part as a field of `PushRequest`.
    pub(super) fn head(&self) -> Vec<u8> {
        let labels = self.labels().as_bytes();
        let fields = 1 + varint_len(labels.len() as u64) + labels.len() + self.amount.raw_bytes;
        let mut head = Vec::with_capacity(labels.len() + 24);
        head.push(len_key(push_request::STREAMS));
        put_varint(&mut head, fields as u64);
        put_bytes(&mut head, stream_adapter::LABELS, labels);
        head
    }

    /// Returns the compressed entries.
    pub(super) fn packed(&self) -> &'a [u8] {
        let ends = self.blocks.first().zip(self.blocks.last());
        ends.map_or(&[], |(first, last)| &self.stream.packed[first.packed.start..last.packed.end])
    }
}
