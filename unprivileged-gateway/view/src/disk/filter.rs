//! The Bloom filters of the blocks of one segment: one of keys, such as services and trace IDs, and one of words.
//!
//! The filters are bit-sliced. A row holds the same bit of every block, so one small read covers the whole
//! segment. A word is entered as its runs of four letters at even offsets, ignoring case. A search term is in a block
//! only if all its runs at even offsets are, or all those at odd offsets. Limitation: digits are not indexed, because
//! IDs would set every bit, so a term needs five letters in a row to exclude any block.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A set of the blocks of a segment.
pub(super) type Blocks = u64;
pub(super) const BLOCKS_MAX: u64 = Blocks::BITS as u64;
/// The number of rows that are read and checked together.
pub(super) const PAGE_ROWS: usize = 512;
/// The bytes of a block for each bit of its filters. Together the filters take 2.3 % of a segment.
const BYTES_PER_KEY_ROW: u64 = 8;
const BYTES_PER_WORD_ROW: u64 = 16;
/// The number of bits that a key sets. All are in one page.
const KEY_BITS: usize = 4;

/// A value that the filter of keys holds.
#[derive(Clone, Copy)]
pub(super) enum FilterKey<'a> {
    /// A service and a level. `None` stands for any.
    Records(Option<&'a str>, Option<&'a str>),
    Namespace(&'a str),
    Pod(&'a str),
    Trace(&'a [u8; 16]),
}

impl FilterKey<'_> {
    #[inline]
    pub(super) fn hash(self) -> u64 {
        let text = |text: Option<&str>, seed: u64| text.map_or(seed, |text| xxh3_64_with_seed(text.as_bytes(), seed));
        match self {
            FilterKey::Records(service, level) => text(level, !text(service, 1)),
            FilterKey::Namespace(name) => text(Some(name), 2),
            FilterKey::Pod(name) => text(Some(name), 3),
            FilterKey::Trace(id) => xxh3_64_with_seed(id, 0),
        }
    }
}

/// The numbers of pages of the two filters. Those of the keys come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Layout {
    key_pages: usize,
    word_pages: usize,
}

impl Layout {
    fn key_rows(self, hash: u64) -> [usize; KEY_BITS] {
        let page = scale((hash >> 32) as u32, self.key_pages);
        std::array::from_fn(|bit| page * PAGE_ROWS + (hash >> (9 * bit)) as usize % PAGE_ROWS)
    }

    fn word_rows(self) -> std::ops::Range<usize> {
        self.key_pages * PAGE_ROWS..(self.key_pages + self.word_pages) * PAGE_ROWS
    }
}

/// Maps a hash evenly to `0..count`.
#[inline(always)]
fn scale(hash: u32, count: usize) -> usize {
    ((u64::from(hash) * count as u64) >> 32) as usize
}

/// Returns the hash of four ASCII letters in any case, and 0 for any other bytes. It has no branches.
#[inline(always)]
fn run_hash(bytes: [u8; 4]) -> u32 {
    const HIGH_BITS: u32 = 0x8080_8080;
    let lower = u32::from_le_bytes(bytes) | 0x2020_2020;
    let ascii = lower & !HIGH_BITS;
    // The first sum sets the high bit of a byte from `a` on, and the second from the character after `z` on.
    let letters = (ascii + 0x1f1f_1f1f) & !(ascii + 0x0505_0505) & !lower & HIGH_BITS;
    if letters == HIGH_BITS { lower.wrapping_mul(0x9e37_79b1) } else { 0 }
}

/// The filters of a segment while they are filled, one block after the other.
pub(super) struct FilterWriter {
    pub(super) layout: Layout,
    pub(super) rows: Vec<Blocks>,
    /// The bits of the current block. A byte for each is faster to set, and small enough for the CPU's cache.
    current: Vec<u8>,
}

impl FilterWriter {
    pub(super) fn new(block_bytes: u64) -> FilterWriter {
        let pages = |bytes_per_row: u64| ((block_bytes / bytes_per_row) as usize / PAGE_ROWS).max(1);
        let layout = Layout { key_pages: pages(BYTES_PER_KEY_ROW), word_pages: pages(BYTES_PER_WORD_ROW) };
        let rows = layout.word_rows().end;
        FilterWriter { layout, rows: vec![0; rows], current: vec![0; rows] }
    }

    #[inline]
    pub(super) fn add_key(&mut self, key: FilterKey<'_>) {
        for row in self.layout.key_rows(key.hash()) {
            self.current[row] = 1;
        }
    }

    pub(super) fn add_words(&mut self, text: &[u8]) {
        let bits = &mut self.current[self.layout.word_rows()];
        let count = bits.len();
        let mut hashes = [0; 64];
        for start in [0, 2] {
            for runs in text.get(start..).unwrap_or_default().as_chunks().0.chunks(hashes.len()) {
                // The compiler can use vector instructions for the hashes only in a loop of their own.
                for (hash, run) in hashes.iter_mut().zip(runs) {
                    *hash = run_hash(*run);
                }
                for hash in &hashes[..runs.len()] {
                    bits[scale(*hash, count)] = 1;
                }
            }
        }
    }

    pub(super) fn end_block(&mut self, block: usize) {
        for (row, bit) in self.rows.iter_mut().zip(&self.current) {
            *row |= Blocks::from(*bit) << block;
        }
        self.current.fill(0);
    }
}

/// What a block must hold to have a match.
#[derive(Default)]
pub(super) struct Wanted {
    /// A block must have one key of each list.
    keys: Vec<Vec<u64>>,
    /// For each term, the hashes of its runs at even and at odd offsets.
    terms: Vec<[Vec<u32>; 2]>,
}

impl Wanted {
    pub(super) fn require_one_of<'a>(&mut self, keys: impl IntoIterator<Item = FilterKey<'a>>) {
        self.keys.push(keys.into_iter().map(FilterKey::hash).collect());
    }

    pub(super) fn require_term(&mut self, term: &str) {
        /// Further runs exclude hardly any more blocks, and each costs a read.
        const RUNS_MAX: usize = 8;
        let runs = [0, 1].map(|start| {
            let runs = term.as_bytes().windows(4).skip(start).step_by(2).filter_map(<[u8]>::first_chunk);
            runs.map(|run| run_hash(*run)).filter(|hash| *hash != 0).take(RUNS_MAX).collect::<Vec<_>>()
        });
        if runs.iter().all(|runs| !runs.is_empty()) {
            self.terms.push(runs);
        }
    }

    pub(super) fn is_everything(&self) -> bool {
        self.keys.is_empty() && self.terms.is_empty()
    }

    /// Returns the blocks that may have a match, or `None` if `row` fails to read one of the rows.
    pub(super) fn blocks(&self, layout: Layout, mut row: impl FnMut(usize) -> Option<Blocks>) -> Option<Blocks> {
        let mut all_of = |blocks: Blocks, rows: &mut dyn Iterator<Item = usize>| {
            let mut rows = rows.into_iter();
            Iterator::try_fold(&mut rows, blocks, |blocks, at| Some(if blocks == 0 { 0 } else { blocks & row(at)? }))
        };
        let mut blocks = Blocks::MAX;
        let words = layout.word_rows();
        for keys in &self.keys {
            let with = |any, key: &u64| Some(any | all_of(blocks, &mut layout.key_rows(*key).into_iter())?);
            blocks = keys.iter().try_fold(0, with)?;
        }
        for term in &self.terms {
            let row = |hash: &u32| words.start + scale(*hash, words.len());
            blocks = term.iter().try_fold(0, |any, runs| Some(any | all_of(blocks, &mut runs.iter().map(row))?))?;
        }
        Some(blocks)
    }
}
