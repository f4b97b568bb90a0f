//! The streams of a push, compressed as they fill.
//!
//! A stream's entries are compressed block by block ([`crate::snappy`]) while they are still in the CPU cache, and concatenated at the end under one
//! length: buffered entries take a quarter of their size, and the whole body is never in memory uncompressed (ADR 0008).

use crate::snappy::{BLOCK, Snappy};
use crate::wire::{put_varint, varint_len};
use std::sync::Arc;

/// Capacity that a stream's buffers may keep between pushes, so that one huge line does not hold its memory forever.
const KEPT_BYTES: usize = 2 * BLOCK;

/// One stream of a push: labels, and entries as `Stream.entries` fields.
pub(super) struct Stream {
    pub(super) labels: Arc<str>,
    pub(super) hash: u64,
    pub(super) count: u32,
    /// Time of the oldest entry, unix nanoseconds; `u64::MAX` without one.
    pub(super) oldest: u64,
    /// Not yet compressed.
    pub(super) entries: Vec<u8>,
    packed: Vec<u8>,
    /// Bytes that went into `packed`.
    packed_from: usize,
}

impl Default for Stream {
    fn default() -> Stream {
        Stream {
            labels: Arc::default(),
            hash: 0,
            count: 0,
            oldest: u64::MAX,
            entries: Vec::new(),
            packed: Vec::new(),
            packed_from: 0,
        }
    }
}

impl Stream {
    /// One more entry, with its time.
    #[inline]
    pub(super) fn added(&mut self, at: u64) {
        self.count += 1;
        self.oldest = self.oldest.min(at);
    }

    /// Compresses what fills whole blocks.
    #[inline]
    pub(super) fn pack(&mut self, snappy: &mut Snappy) {
        if self.entries.len() >= BLOCK {
            self.pack_blocks(snappy);
        }
    }

    fn pack_blocks(&mut self, snappy: &mut Snappy) {
        let whole = self.entries.len() / BLOCK * BLOCK;
        snappy.blocks(&self.entries[..whole], &mut self.packed);
        self.packed_from += whole;
        self.entries.drain(..whole);
    }

    /// Key, length and labels of this stream as a field of `PushRequest`.
    pub(super) fn head(&self) -> Vec<u8> {
        const STREAM: u8 = 1;
        let labels = self.labels.as_bytes();
        let fields = 1 + varint_len(labels.len() as u64) + labels.len() + self.packed_from + self.entries.len();
        let mut head = Vec::with_capacity(labels.len() + 24);
        head.push(crate::wire::len_key(STREAM));
        put_varint(&mut head, fields as u64);
        crate::wire::put_bytes(&mut head, 1, labels);
        head
    }

    pub(super) fn raw_bytes(&self) -> usize {
        self.packed_from + self.entries.len()
    }

    /// Appends the compressed entries to `body`.
    pub(super) fn write(&self, snappy: &mut Snappy, body: &mut Vec<u8>) {
        body.extend_from_slice(&self.packed);
        snappy.blocks(&self.entries, body);
    }

    /// Ready for another label set; buffers stay.
    pub(super) fn clear(&mut self) {
        for buffer in [&mut self.entries, &mut self.packed] {
            buffer.clear();
            buffer.shrink_to(KEPT_BYTES);
        }
        (self.count, self.oldest, self.packed_from, self.labels) = (0, u64::MAX, 0, Arc::default());
    }
}
