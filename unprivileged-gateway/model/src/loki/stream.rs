//! The streams of a push, compressed as they fill.
//!
//! A stream's entries are compressed block by block ([`crate::snappy`]) while they are still in the CPU cache, and the
//! blocks are concatenated at the end. Buffered entries then take a quarter of their size, and the whole body is never
//! in memory uncompressed (ADR 0008).

use crate::snappy::{BLOCK, Snappy};
use crate::wire::{put_varint, varint_len};
use std::sync::Arc;

/// Capacity that a stream's buffers may keep between pushes, so that one huge line does not hold its memory forever.
const KEPT_BYTES: usize = 2 * BLOCK;

/// One stream of a push, with its labels and its encoded `Stream.entries` fields.
pub(super) struct Stream {
    pub(super) labels: Arc<str>,
    pub(super) count: u32,
    /// The time of the oldest entry in Unix nanoseconds, or `u64::MAX` if there is none.
    pub(super) oldest: u64,
    /// The entries that are not yet compressed.
    pub(super) entries: Vec<u8>,
    packed: Vec<u8>,
    /// The uncompressed size of `packed`.
    packed_raw_bytes: usize,
}

impl Default for Stream {
    fn default() -> Stream {
        Stream {
            labels: Arc::default(),
            count: 0,
            oldest: u64::MAX,
            entries: Vec::new(),
            packed: Vec::new(),
            packed_raw_bytes: 0,
        }
    }
}

impl Stream {
    /// Counts an entry that was appended with the time `at`.
    #[inline]
    pub(super) fn added(&mut self, at: u64) {
        self.count += 1;
        self.oldest = self.oldest.min(at);
    }

    /// Compresses all complete blocks.
    #[inline]
    pub(super) fn pack(&mut self, snappy: &mut Snappy) {
        if self.entries.len() >= BLOCK {
            self.pack_blocks(snappy);
        }
    }

    fn pack_blocks(&mut self, snappy: &mut Snappy) {
        let whole = self.entries.len() / BLOCK * BLOCK;
        snappy.blocks(&self.entries[..whole], &mut self.packed);
        self.packed_raw_bytes += whole;
        self.entries.drain(..whole);
    }

    /// Encodes the key, length and labels of this stream as a field of `PushRequest`.
    pub(super) fn head(&self) -> Vec<u8> {
        const STREAM: u8 = 1;
        let labels = self.labels.as_bytes();
        let fields = 1 + varint_len(labels.len() as u64) + labels.len() + self.packed_raw_bytes + self.entries.len();
        let mut head = Vec::with_capacity(labels.len() + 24);
        head.push(crate::wire::len_key(STREAM));
        put_varint(&mut head, fields as u64);
        crate::wire::put_bytes(&mut head, 1, labels);
        head
    }

    pub(super) fn raw_bytes(&self) -> usize {
        self.packed_raw_bytes + self.entries.len()
    }

    /// Appends the compressed entries to `body`.
    pub(super) fn write(&self, snappy: &mut Snappy, body: &mut Vec<u8>) {
        body.extend_from_slice(&self.packed);
        snappy.blocks(&self.entries, body);
    }

    /// Resets the stream for another label set, and keeps its buffers.
    pub(super) fn clear(&mut self) {
        for buffer in [&mut self.entries, &mut self.packed] {
            buffer.clear();
            buffer.shrink_to(KEPT_BYTES);
        }
        (self.count, self.oldest, self.packed_raw_bytes, self.labels) = (0, u64::MAX, 0, Arc::default());
    }
}
