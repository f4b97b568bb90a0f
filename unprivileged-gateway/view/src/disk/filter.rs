//! The Bloom filters of the blocks of one segment: one of keys, such as services, IDs and numbers, and one of
//! words.
//!
//! The filters are bit-sliced. A row holds the same bit of every block, so one small read covers the whole
//! segment. A word is entered as its runs of four letters at even offsets, ignoring case. A search term is in a block
//! only if all its runs at even offsets are, or all those at odd offsets. Limitation: a term needs five letters
//! in a row, a long number or an ID to exclude any block.
//!
//! Services and levels occur in most blocks, so they are entered for each section of a block.

use crate::search::hint::{self, Hint};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A set of the blocks of a segment.
pub(super) type Blocks = u64;
pub(super) const BLOCKS_MAX: u64 = Blocks::BITS as u64;
/// The maximum number of sections of a block.
pub(super) const SECTIONS: usize = 8;
/// For each section number, the blocks in which that section may have a match.
pub(super) type Selected = [Blocks; SECTIONS];
/// The number of rows that are read and checked together.
pub(super) const PAGE_ROWS: usize = 512;
/// The bytes of a block for each bit of its filters. Together the filters take 3.3 % of a segment.
const BYTES_PER_KEY_ROW: u64 = 5;
const BYTES_PER_WORD_ROW: u64 = 16;
/// The number of bits that a key sets. All are in one page.
const KEY_BITS: usize = 4;

/// A value that the filter of keys holds.
#[derive(Clone, Copy)]
pub(super) enum FilterKey<'a> {
    Namespace(&'a str),
    Pod(&'a str),
    Trace(&'a [u8; 16]),
    /// A number, or the beginning of an ID, within a text.
    Token(&'a [u8]),
}

impl FilterKey<'_> {
    #[inline]
    pub(super) fn hash(self) -> u64 {
        match self {
            FilterKey::Namespace(name) => xxh3_64_with_seed(name.as_bytes(), 2),
            FilterKey::Pod(name) => xxh3_64_with_seed(name.as_bytes(), 3),
            FilterKey::Token(token) => xxh3_64_with_seed(token, 4),
            FilterKey::Trace(id) => xxh3_64_with_seed(id, 0),
        }
    }
}

/// A service and a level, which the filter of keys holds for each section.
#[derive(Clone, Copy)]
pub(super) struct SectionKey(u64);

impl SectionKey {
    /// `None` stands for any service or level.
    pub(super) fn new(service: Option<&str>, level: Option<&str>) -> SectionKey {
        let text = |text: Option<&str>, seed: u64| text.map_or(seed, |text| xxh3_64_with_seed(text.as_bytes(), seed));
        SectionKey(text(level, !text(service, 1)))
    }

    /// Only the lower half depends on the section, so that the rows of all sections are in one page.
    fn hash(self, section: usize) -> u64 {
        self.0 ^ u64::from((section as u32).wrapping_mul(0x9e37_79b1))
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
        self.add_hash(key.hash());
    }

    pub(super) fn add_section_key(&mut self, key: SectionKey, section: usize) {
        self.add_hash(key.hash(section));
    }

    #[inline]
    fn add_hash(&mut self, hash: u64) {
        for row in self.layout.key_rows(hash) {
            self.current[row] = 1;
        }
    }

    #[inline]
    pub(super) fn add_tokens(&mut self, text: &[u8]) {
        hint::tokens(text, &mut |_, token| self.add_key(FilterKey::Token(token)));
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
pub(super) enum Wanted {
    All(Vec<Wanted>),
    Any(Vec<Wanted>),
    Key(u64),
    InSection(SectionKey),
    /// The hash of a run of four letters.
    Run(u32),
}

impl Wanted {
    pub(super) fn key(key: FilterKey<'_>) -> Wanted {
        Wanted::Key(key.hash())
    }

    pub(super) fn of(hint: &Hint) -> Wanted {
        match hint {
            Hint::All(hints) => Wanted::All(hints.iter().map(Wanted::of).collect()),
            Hint::Any(hints) => Wanted::Any(hints.iter().map(Wanted::of).collect()),
            Hint::Text { needle, .. } => Wanted::text(needle.literal.as_bytes()),
            Hint::Token(token) => Wanted::key(FilterKey::Token(token)),
            Hint::Trace(id) => Wanted::key(FilterKey::Trace(id)),
        }
    }

    fn text(text: &[u8]) -> Wanted {
        /// Further runs exclude hardly any more blocks, and each costs a read.
        const RUNS_MAX: usize = 8;
        let from = |start| {
            let runs = text.windows(4).skip(start).step_by(2).filter_map(<[u8]>::first_chunk);
            let hashes = runs.map(|run| run_hash(*run)).filter(|hash| *hash != 0);
            Wanted::All(hashes.take(RUNS_MAX).map(Wanted::Run).collect())
        };
        Wanted::Any(vec![from(0), from(1)])
    }

    pub(super) fn is_everything(&self) -> bool {
        match self {
            Wanted::All(parts) => parts.iter().all(Wanted::is_everything),
            Wanted::Any(parts) => parts.iter().any(Wanted::is_everything),
            Wanted::Key(_) | Wanted::InSection(_) | Wanted::Run(_) => false,
        }
    }

    /// Returns those of `blocks` in which this section may have a match, or `None` if `row` fails to read a row.
    pub(super) fn among(
        &self,
        blocks: Blocks,
        section: usize,
        layout: Layout,
        row: &mut dyn FnMut(usize) -> Option<Blocks>,
    ) -> Option<Blocks> {
        match self {
            _ if blocks == 0 => Some(0),
            Wanted::All(parts) => {
                parts.iter().try_fold(blocks, |blocks, part| part.among(blocks, section, layout, row))
            }
            Wanted::Any(parts) => {
                parts.iter().try_fold(0, |any, part| Some(any | part.among(blocks, section, layout, row)?))
            }
            Wanted::Key(hash) => {
                layout.key_rows(*hash).into_iter().try_fold(blocks, |blocks, at| Some(blocks & row(at)?))
            }
            Wanted::InSection(key) => Wanted::Key(key.hash(section)).among(blocks, section, layout, row),
            Wanted::Run(hash) => Some(blocks & row(layout.word_rows().start + scale(*hash, layout.word_rows().len()))?),
        }
    }
}
