//! The blocks of the table that the BPF program reads; `abi.h` describes their layout.

use crate::{Language, MAPPINGS_MAX, UnwindRow};
use std::collections::HashMap;

/// The control cell that thins out samples. A value of N keeps one sample in N, and 0 keeps none.
pub const CELL_KEEP_ONE_OF: usize = 0;
/// The control cell that makes the BPF program resend all symbols when its value changes.
pub const CELL_GENERATION: usize = 1;
pub const CELL_DIRECTORY: usize = 8;
pub const BUCKETS: usize = 4096;
pub const BUCKET_CELLS: usize = 8;
/// The first cell after the directory.
pub const CELL_BLOCKS: usize = CELL_DIRECTORY + BUCKETS * BUCKET_CELLS;
pub const RUNTIME_WORDS: usize = 48;

/// One executable mapping of a process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mapping {
    pub start: u64,
    pub end: u64,
    /// The run-time address minus the ELF virtual address.
    pub bias: u64,
    /// The first cell of the file's block, or 0 if the file has no rows.
    pub file: u32,
}

/// Encodes the block of a process. `mappings` must be sorted, and those beyond [`MAPPINGS_MAX`] are omitted.
pub fn process_block(space: u64, mappings: &[Mapping], runtime: Option<(Language, Vec<u64>)>) -> Vec<u64> {
    let mappings = &mappings[..mappings.len().min(MAPPINGS_MAX)];
    let mut cells = vec![space, mappings.len() as u64, runtime.as_ref().map_or(0, |(language, _)| *language as u64)];
    cells.extend(mappings.iter().flat_map(|m| [m.start, m.end, m.bias, m.file.into()]));
    if let Some((_, mut words)) = runtime {
        words.resize(RUNTIME_WORDS, 0);
        cells.extend(words);
    }
    cells
}

/// Packs ascending rows into 4 bytes each. Returns `None` if there are no rows or more than 65,536 distinct rules.
///
/// Each file has its own list of rules, so that one file cannot exhaust the rule numbers of the others.
pub fn file_block(rows: &[UnwindRow]) -> Option<Vec<u64>> {
    let first_page = rows.first()?.pc >> 16;
    let last_page = rows.last()?.pc >> 16;
    let pages = last_page.checked_sub(first_page)? + 1;
    let first_row = 3 + pages + 1;
    let first_rule = (first_row + rows.len() as u32).div_ceil(2);
    let mut words = vec![first_page, pages, first_rule];
    words.extend(
        (first_page..=last_page + 1).map(|page| first_row + rows.partition_point(|row| row.pc >> 16 < page) as u32),
    );
    let mut numbers = HashMap::new();
    let mut rules = Vec::new();
    for row in rows {
        let number = *numbers.entry(row.rule).or_insert_with(|| {
            rules.push(u64::from_le_bytes(row.rule.to_bytes()));
            rules.len() - 1
        });
        words.push(u32::from(u16::try_from(number).ok()?) << 16 | row.pc & 0xffff);
    }

    words.resize(words.len().next_multiple_of(2), 0);
    let cells = words.as_chunks().0.iter().map(|[low, high]| u64::from(*high) << 32 | u64::from(*low));
    Some(cells.chain(rules).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{RuleKind, UnwindRule};

    fn row(pc: u32, offset: i32) -> UnwindRow {
        UnwindRow { pc, rule: UnwindRule { offset, ..UnwindRule::of(RuleKind::Offset) } }
    }

    #[test]
    fn rows_share_rules_and_an_empty_page_has_no_rows() {
        let cells = file_block(&[row(0x2_0010, 8), row(0x2_ffff, 16), row(0x4_0000, 8)]).unwrap();
        let words: Vec<u32> = cells.iter().flat_map(|cell| [*cell as u32, (cell >> 32) as u32]).collect();
        assert_eq!(words, [2, 3, 5, 7, 9, 9, 10, 0x10, 0x1_ffff, 0, 8, 1, 16, 1]);
    }

    #[test]
    fn a_file_with_too_many_rules_has_no_block() {
        let rows: Vec<_> = (0..=1 << 16).map(|pc| row(pc, pc as i32)).collect();
        assert!(file_block(&rows).is_none() && file_block(&rows[1..]).is_some());
    }
}
