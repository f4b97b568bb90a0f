//! Gives equal lines of a stream distinct times, because Loki discards an entry with the time and the text of another.
//!
//! The first one keeps its time, and each further one gets a nanosecond more. Only the lines of one frame are compared,
//! so a frame gets the same times whenever it is sent, and however it is divided among pushes.
//!
//! Limitation: equal lines with the same time in two frames, or more than [`LINES_MAX`] apart, stay equal.

use super::entry::patch_timestamp;
use super::resource::ByHash;
use model::wire::{Fields, Value};
use xxhash_rust::xxh3::xxh3_64;

const LINES_MAX: usize = 1 << 16;
/// A larger table is freed after its frame, because clearing it takes time in proportion to its size.
const KEPT_LINES_MAX: usize = 1 << 12;

/// Identifies the text of a line. The default is that of an empty or missing line.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct LineHash(u64);

impl LineHash {
    #[inline(always)]
    pub(super) fn of(line: &[u8]) -> LineHash {
        if line.is_empty() { LineHash::default() } else { LineHash(xxh3_64(line)) }
    }
}

/// The number of entries so far, by a hash of their stream, their text and their time.
#[derive(Default)]
pub struct DistinctTimes(ByHash<u64>);

impl DistinctTimes {
    /// Forgets the lines. Call it before each frame.
    pub fn clear(&mut self) {
        self.0.clear();
        self.0.shrink_to(KEPT_LINES_MAX);
    }

    /// Moves the time of an entry that was just written if an earlier one equals it, and returns its time.
    #[inline]
    pub(super) fn place(&mut self, entry: &mut [u8], stream: u64, line: LineHash, own: u64) -> u64 {
        if self.0.len() >= LINES_MAX {
            self.0.clear();
        }

        let text = line.0 ^ stream.rotate_left(32);
        let mut at = own;
        loop {
            let count = self.0.entry(text ^ at.wrapping_mul(0x9e37_79b9_7f4a_7c15)).or_default();
            let earlier = std::mem::replace(count, *count + 1);
            if earlier == 0 {
                break;
            }
            at = at.wrapping_add(earlier);
        }

        if at != own {
            set_time(entry, at);
        }
        at
    }
}

#[cold]
fn set_time(entry: &mut [u8], at: u64) {
    // The fields of every entry begin with its time.
    if let Some(Ok((_, Value::Bytes(fields)))) = Fields(entry).next() {
        patch_timestamp(entry, entry.len() - fields.len(), at);
    }
}
