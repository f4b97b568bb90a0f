//! The Bloom filters of the blocks of one segment: one of keys, such as services, IDs and numbers, and one of
//! words.
//!
//! The filters are bit-sliced. A row holds the same bit of every block, so one small read covers the whole
//! segment. A word is entered as its runs of four letters at even offsets, ignoring case. A search term is in a block
//! only if all its runs at even offsets are, or all those at odd offsets. Limitation: a term needs five letters
//! in a row, a long number or an ID to exclude any block.
//!
//! Words and numbers cost several times as much to enter as the other keys, so filters may be made without them.
//!
//! Services and levels occur in most blocks, so they are entered for each section of a block.

mod log_record;
mod page;
mod tokens;

pub use log_record::may_have_as_number;
pub use page::{pack, unpack};
pub use tokens::tokens;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A set of the blocks of a segment.
pub type Blocks = u64;
pub const BLOCKS_MAX: u64 = Blocks::BITS as u64;
/// The maximum number of sections of a block.
pub const SECTIONS: usize = 8;
/// For each section number, the blocks in which that section may have a match.
pub type Selected = [Blocks; SECTIONS];
/// The number of rows that are read and checked together.
pub const PAGE_ROWS: usize = 512;
/// The bytes of a block for each bit of its filters. Together the filters take 3.3 % of a segment.
const BYTES_PER_KEY_ROW: u64 = 5;
const BYTES_PER_WORD_ROW: u64 = 16;
/// Without the tokens of texts, there are fewer keys.
const BYTES_PER_KEY_ROW_WITHOUT_TEXTS: u64 = 8;
const RUN_HASHES: usize = 1 << u16::BITS;
/// The number of bits that a key sets. All are in one page.
const KEY_BITS: usize = 4;

/// A value that the filter of keys holds.
#[derive(Clone, Copy)]
pub enum FilterKey<'a> {
    Namespace(&'a str),
    Pod(&'a str),
    Trace(&'a [u8; 16]),
    /// A number, or the beginning of an ID, within a text.
    Token(&'a [u8]),
}

impl FilterKey<'_> {
    #[inline]
    pub fn hash(self) -> u64 {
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
pub struct SectionKey(u64);

impl SectionKey {
    /// `None` stands for any service or level.
    pub fn new(service: Option<&str>, level: Option<&str>) -> SectionKey {
        let text = |text: Option<&str>, seed: u64| text.map_or(seed, |text| xxh3_64_with_seed(text.as_bytes(), seed));
        SectionKey(text(level, !text(service, 1)))
    }

    /// Only the lower half depends on the section, so that the rows of all sections are in one page.
    fn hash(self, section: usize) -> u64 {
        self.0 ^ u64::from((section as u32).wrapping_mul(0x9e37_79b1))
    }
}

/// What the filters of a segment hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Detail {
    /// They hold services, levels, namespaces, pods and trace IDs.
    Keys,
    /// They also hold the words and the tokens of all texts.
    Texts,
}

/// The numbers of pages of the two filters. Those of the keys come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    key_pages: usize,
    word_pages: usize,
}

impl Layout {
    pub fn detail(self) -> Detail {
        if self.word_pages == 0 { Detail::Keys } else { Detail::Texts }
    }

    fn key_rows(self, hash: u64) -> [usize; KEY_BITS] {
        let page = scale((hash >> 32) as u32, self.key_pages);
        std::array::from_fn(|bit| page * PAGE_ROWS + (hash >> (9 * bit)) as usize % PAGE_ROWS)
    }

    fn word_row(self, hash: u16) -> usize {
        self.key_pages * PAGE_ROWS + scale(u32::from(hash) << u16::BITS, self.word_pages * PAGE_ROWS)
    }
}

/// Maps a hash evenly to `0..count`.
#[inline(always)]
fn scale(hash: u32, count: usize) -> usize {
    ((u64::from(hash) * count as u64) >> 32) as usize
}

/// Returns eight bytes in lower case, and the high bit of each that is not an ASCII letter.
#[inline(always)]
fn letters(bytes: [u8; 8]) -> (u64, u64) {
    const HIGH_BITS: u64 = 0x8080_8080_8080_8080;
    let lower = u64::from_le_bytes(bytes) | 0x2020_2020_2020_2020;
    let ascii = lower & !HIGH_BITS;
    // The first sum sets the high bit of a byte from `a` on, and the second from the character after `z` on.
    let is_letter = (ascii + 0x1f1f_1f1f_1f1f_1f1f) & !(ascii + 0x0505_0505_0505_0505) & !lower;
    (lower, !is_letter & HIGH_BITS)
}

/// Returns the hash of the four bytes at an offset of [`letters`], or 0 unless all are letters. It has no branches.
#[inline(always)]
fn run_hash(lower: u64, others: u64, offset: u32) -> u16 {
    let hash = (((lower >> (8 * offset)) as u32).wrapping_mul(0x9e37_79b1) >> 16) as u16;
    std::hint::select_unpredictable((others >> (8 * offset)) as u32 == 0, hash, 0)
}

/// The filters of a segment while they are filled, one block after the other.
pub struct FilterWriter {
    pub layout: Layout,
    pub rows: Vec<Blocks>,
    /// The set that has only the current block.
    block: Blocks,
    /// The bits of the current block's keys, and a byte for each hash of a run. Unlike `rows`, they fit into the
    /// CPU's cache.
    keys: Vec<u64>,
    runs: Box<[u8; RUN_HASHES]>,
}

impl FilterWriter {
    /// With [`Detail::Keys`], no words or tokens may be added.
    pub fn new(block_bytes: u64, detail: Detail) -> FilterWriter {
        let pages = |bytes_per_row: u64| ((block_bytes / bytes_per_row) as usize / PAGE_ROWS).max(1);
        let layout = match detail {
            Detail::Keys => Layout { key_pages: pages(BYTES_PER_KEY_ROW_WITHOUT_TEXTS), word_pages: 0 },
            Detail::Texts => Layout {
                key_pages: pages(BYTES_PER_KEY_ROW),
                word_pages: pages(BYTES_PER_WORD_ROW).min(RUN_HASHES / PAGE_ROWS),
            },
        };

        let rows = vec![0; (layout.key_pages + layout.word_pages) * PAGE_ROWS];
        let keys = vec![0; layout.key_pages * PAGE_ROWS / 64];
        FilterWriter { layout, rows, block: 1, keys, runs: Box::new([0; RUN_HASHES]) }
    }

    #[inline]
    pub fn add_key(&mut self, key: FilterKey<'_>) {
        self.add_hash(key.hash());
    }

    pub fn add_section_key(&mut self, key: SectionKey, section: usize) {
        self.add_hash(key.hash(section));
    }

    #[inline]
    fn add_hash(&mut self, hash: u64) {
        for row in self.layout.key_rows(hash) {
            self.keys[row / 64] |= 1 << (row % 64);
        }
    }

    // Inlined into a crate that is optimised for size, its loops would be too.
    #[inline(never)]
    pub fn add_tokens(&mut self, text: &[u8]) {
        tokens(text, &mut |_, token| self.add_key(FilterKey::Token(token)));
    }

    pub fn add_words(&mut self, mut text: &[u8]) {
        let runs = &mut *self.runs;
        let mut add = |bytes: [u8; 8]| {
            let (lower, others) = letters(bytes);
            runs[usize::from(run_hash(lower, others, 0))] = 1;
            runs[usize::from(run_hash(lower, others, 2))] = 1;
            runs[usize::from(run_hash(lower, others, 4))] = 1;
        };
        while let Some(bytes) = text.first_chunk() {
            add(*bytes);
            text = &text[6..];
        }
        let mut rest = [0; 8];
        rest[..text.len()].copy_from_slice(text);
        add(rest);
    }

    pub fn end_block(&mut self) {
        for (rows, bits) in self.rows.chunks_mut(64).zip(&mut self.keys) {
            while *bits != 0 {
                rows[bits.trailing_zeros() as usize] |= self.block;
                *bits &= *bits - 1;
            }
        }

        if self.layout.detail() == Detail::Texts {
            for (hash, is_present) in self.runs.iter().enumerate() {
                self.rows[self.layout.word_row(hash as u16)] |= self.block * Blocks::from(*is_present);
            }
            self.runs.fill(0);
        }
        self.block <<= 1;
    }
}

/// What a block must hold to have a match.
pub enum Wanted {
    All(Vec<Wanted>),
    Any(Vec<Wanted>),
    Key(u64),
    /// The hash of a [`FilterKey::Token`].
    Token(u64),
    InSection(SectionKey),
    /// The hash of a run of four letters.
    Run(u16),
}

impl Wanted {
    pub fn key(key: FilterKey<'_>) -> Wanted {
        match key {
            FilterKey::Token(_) => Wanted::Token(key.hash()),
            _ => Wanted::Key(key.hash()),
        }
    }

    pub fn text(text: &[u8]) -> Wanted {
        /// Further runs exclude hardly any more blocks, and each costs a read.
        const RUNS_MAX: usize = 8;
        let hash = |&[a, b, c, d]: &[u8; 4]| {
            let (lower, others) = letters([a, b, c, d, 0, 0, 0, 0]);
            run_hash(lower, others, 0)
        };
        let from = |start| {
            let runs = text.windows(4).skip(start).step_by(2).filter_map(<[u8]>::first_chunk);
            let hashes = runs.map(hash).filter(|hash| *hash != 0);
            Wanted::All(hashes.take(RUNS_MAX).map(Wanted::Run).collect())
        };
        Wanted::Any(vec![from(0), from(1)])
    }

    /// Returns the detail with which filters exclude the most blocks, or `None` if they cannot exclude any.
    pub fn useful_detail(&self) -> Option<Detail> {
        match self {
            Wanted::Any(parts) if parts.iter().any(|part| part.useful_detail().is_none()) => None,
            // No block can have one of no alternatives.
            Wanted::Any(parts) if parts.is_empty() => Some(Detail::Keys),
            Wanted::All(parts) | Wanted::Any(parts) => parts.iter().filter_map(Wanted::useful_detail).max(),
            Wanted::Key(_) | Wanted::InSection(_) => Some(Detail::Keys),
            Wanted::Token(_) | Wanted::Run(_) => Some(Detail::Texts),
        }
    }

    /// Returns those of `blocks` in which this section may have a match, or `None` if `row` fails to read a row.
    pub fn among(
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
            Wanted::Token(_) | Wanted::Run(_) if layout.detail() == Detail::Keys => Some(blocks),
            Wanted::Key(hash) | Wanted::Token(hash) => {
                layout.key_rows(*hash).into_iter().try_fold(blocks, |blocks, at| Some(blocks & row(at)?))
            }
            Wanted::InSection(key) => Wanted::Key(key.hash(section)).among(blocks, section, layout, row),
            Wanted::Run(hash) => Some(blocks & row(layout.word_row(*hash))?),
        }
    }
}
