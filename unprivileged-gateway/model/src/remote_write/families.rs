//! Descriptions of metric families for protocol 1, which sends them separately from the series: type, help and unit.
//!
//! Every record brings those of its families. [`Families`] keeps each once until [`Families::take`], which a sender calls about once a
//! minute, as agents do. Parts hold at most [`REQUEST_MAX`] descriptions and no series, so that a receiver that does not want them refuses
//! no samples. Limitation: beyond [`FAMILIES_MAX`] different ones, or [`BYTES_MAX`], the rest of that minute is left out.

use super::{ItemCounts, Part};
use crate::snappy::Snappy;
use std::collections::HashSet;
use xxhash_rust::xxh3::xxh3_64;

/// Descriptions of one request.
const REQUEST_MAX: u32 = 2_000;
/// Descriptions between two calls of [`Families::take`], and their bytes before compression.
const FAMILIES_MAX: usize = 20_000;
const BYTES_MAX: usize = 8 << 20;

#[derive(Default)]
pub(super) struct Families {
    known: HashSet<u64>,
    /// Encoded and concatenated, as fields of a `WriteRequest`.
    written: Vec<u8>,
    /// Where each ends in `written`.
    ends: Vec<usize>,
}

impl Families {
    /// `whole`: a `metadata` field of a `WriteRequest` with its key and length.
    pub(super) fn meet(&mut self, whole: &[u8]) {
        let is_full = self.ends.len() >= FAMILIES_MAX || self.written.len() + whole.len() > BYTES_MAX;
        if !is_full && self.known.insert(xxh3_64(whole)) {
            self.written.extend_from_slice(whole);
            self.ends.push(self.written.len());
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Those since the last call, ready to be sent.
    pub(super) fn take(&mut self) -> Vec<Part> {
        let (mut parts, mut from) = (Vec::new(), 0);
        for ends in self.ends.chunks(REQUEST_MAX as usize) {
            let to = ends.last().copied().unwrap_or(from);
            let raw = &self.written[from..to];
            let mut packed = Vec::with_capacity(raw.len() / 3);
            Snappy::default().blocks(raw, &mut packed);
            let tally = ItemCounts { families: ends.len() as u32, ..ItemCounts::default() };
            parts.push(Part { packed, raw_bytes: raw.len(), tally, ..Part::default() });
            from = to;
        }
        *self = Families::default();
        parts
    }
}
