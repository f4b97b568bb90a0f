//! A copy of the summaries of an object's row groups, which stands directly before its footer.
//!
//! A search must know the times and the Bloom filters of every object, and the footer is about fifty times as large as
//! those. Readers of Parquet ignore bytes that the footer does not refer to. The copy is optional, so an object without
//! a valid one is summarised by its footer.

use super::footer::{BloomFilter, FOOTER_BYTES_MAX, GroupSummary};
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64;

const MAGIC: &[u8; 4] = b"BHS1";
const NUMBERS: usize = 9;
const ENTRY_BYTES: usize = NUMBERS * 8;
/// The checksum of the entries, their number, and [`MAGIC`].
const END_BYTES: usize = 8 + 4 + 4;
/// The size of the copy of an object with two row groups. Larger ones need a second request.
pub(crate) const USUAL_COPY_BYTES: u64 = (2 * ENTRY_BYTES + END_BYTES) as u64;

pub(super) fn encode(groups: &[GroupSummary]) -> Vec<u8> {
    let mut out = Vec::new();
    for GroupSummary { starts, longest_ns, records, bytes, checksum, traces: BloomFilter(bits) } in groups {
        let numbers: [u64; NUMBERS] = [
            *starts.start(),
            *starts.end(),
            *longest_ns,
            *records,
            bytes.start,
            bytes.end,
            *checksum,
            bits.start,
            bits.end,
        ];
        out.extend(numbers.into_iter().flat_map(u64::to_le_bytes));
    }

    out.extend(xxh3_64(&out).to_le_bytes());
    out.extend((groups.len() as u32).to_le_bytes());
    out.extend(MAGIC);
    out
}

/// Returns the size of the copy with which these bytes end, if they end with one.
pub(crate) fn copy_bytes(before_footer: &[u8]) -> Option<u64> {
    let count = u32::from_le_bytes(*before_footer.strip_suffix(MAGIC)?.last_chunk()?);
    Some(u64::from(count) * ENTRY_BYTES as u64 + END_BYTES as u64).filter(|bytes| *bytes <= FOOTER_BYTES_MAX)
}

/// `before_footer` must have at least [`copy_bytes`].
pub(crate) fn decode_copy(file_bytes: u64, before_footer: &[u8]) -> Option<Arc<[GroupSummary]>> {
    let start = before_footer.len().checked_sub(copy_bytes(before_footer)? as usize)?;
    let (entries, end) = before_footer[start..].split_last_chunk::<END_BYTES>()?;
    if !end.starts_with(&xxh3_64(entries).to_le_bytes()) {
        return None;
    }

    let numbers = Vec::from_iter(entries.as_chunks().0.iter().copied().map(u64::from_le_bytes));
    let summary = |&[first, last, longest_ns, records, start, end, checksum, bits_start, bits_end]: &[u64; NUMBERS]| {
        let traces = BloomFilter(bits_start..bits_end);
        GroupSummary { starts: first..=last, longest_ns, records, bytes: start..end, checksum, traces }
            .within(file_bytes)
    };
    numbers.as_chunks().0.iter().map(summary).collect()
}
