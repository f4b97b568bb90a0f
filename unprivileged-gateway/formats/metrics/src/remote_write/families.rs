//! Collects the metadata of metric families (type, help and unit), which protocol 1 sends separately from the series.
//!
//! Every record carries the metadata of its families. [`Families`] keeps each entry once until [`Families::take`],
//! which a sender calls about once a minute, as other agents do. The parts hold at most [`REQUEST_MAX`] entries and no
//! series, so a receiver that rejects metadata rejects no samples. Limitation: beyond [`FAMILIES_MAX`] distinct entries
//! or [`BYTES_MAX`], further metadata is skipped until the next call.

use super::{ItemCounts, Part};
use model::snappy::Snappy;
use std::collections::HashSet;
use xxhash_rust::xxh3::xxh3_64;

/// The maximum number of metadata entries in one request.
const REQUEST_MAX: u32 = 2_000;
/// The maximum number and uncompressed size of the entries between two calls of [`Families::take`].
const FAMILIES_MAX: usize = 20_000;
const BYTES_MAX: usize = 8 << 20;

#[derive(Default)]
pub(super) struct Families {
    seen: HashSet<u64>,
    /// The entries, encoded as fields of a `WriteRequest`.
    written: Vec<u8>,
    /// The end offset of each entry in `written`.
    ends: Vec<usize>,
}

impl Families {
    /// Adds a `metadata` field of a `WriteRequest`, given with its key and length.
    pub(super) fn add(&mut self, field: &[u8]) {
        let is_full = self.ends.len() >= FAMILIES_MAX || self.written.len() + field.len() > BYTES_MAX;
        if !is_full && self.seen.insert(xxh3_64(field)) {
            self.written.extend_from_slice(field);
            self.ends.push(self.written.len());
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Returns the entries since the last call as parts that are ready to be sent.
    pub(super) fn take(&mut self) -> Vec<Part> {
        let mut parts = Vec::new();
        let mut from = 0;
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
