//! Reads `.gopclntab` (Go 1.18 and later), which even stripped Go programs keep for their stack traces.
//!
//! The table describes each function, and maps its addresses to frame sizes, lines and inlined calls. It can have tens
//! of MiB, so naming a few addresses reads only the parts that concern them. The layouts are those of Go's
//! `runtime/symtab.go` and `runtime/symtabinl.go`.

mod lines;
mod rows;

pub(super) use lines::Lines;
pub(super) use rows::merged_rows;

use super::{Elf, NAME_BYTES_MAX, number, section};
use object::{Object, ObjectSection, ReadRef};
use std::ops::Range;

const SECTIONS: [&str; 2] = [".gopclntab", ".data.rel.ro.gopclntab"];
const MAGIC_1_18: usize = 0xffff_fff0;
const MAGIC_1_20: usize = 0xffff_fff1;
const HEADER_BYTES: u64 = 72;
const INDEX_ENTRY_BYTES: u64 = 8;
/// A description and its lists of further tables fit into this size.
const DESCRIPTION_BYTES_MAX: u64 = 128;
/// The positions in a description of the offsets of its name and tables.
const NAME_AT: usize = 4;
const FRAME_SIZES_AT: usize = 16;
/// The position of the text's address in the module data.
const MODULE_TEXT_AT: usize = 176;

pub(super) struct Table<R> {
    /// The file, or only the section. All other offsets are relative to it.
    data: R,
    end: u64,
    /// Go 1.20 added a field to the descriptions, and changed the entries for inlined calls.
    is_before_1_20: bool,
    /// The unit of the lengths in tables of values.
    instruction_bytes: u64,
    text: u64,
    functions: u64,
    names: u64,
    /// The lists of the files of each compilation unit, and the names to which they refer.
    units: u64,
    files: u64,
    /// The tables that map the addresses of a function to values.
    values: u64,
    /// Holds each function's offset in the text and the offset of its description. A final entry marks the end of the
    /// last function.
    index: u64,
}

struct GoFunction<'d> {
    code: Range<u64>,
    description: &'d [u8],
}

impl<'d> Table<&'d [u8]> {
    /// Reads the section at once, for a walk over all functions.
    pub(super) fn read_whole<R: ReadRef<'d>>(elf: &Elf<'d, R>) -> Option<Self> {
        let bytes = SECTIONS.iter().find_map(|name| section(elf, name))?;
        Table::new(bytes, 0..bytes.len() as u64, || module_text(elf))
    }
}

/// Returns the text's address from the module data, which is its only place since Go 1.26.
fn module_text<'d, R: ReadRef<'d>>(elf: &Elf<'d, R>) -> Option<u64> {
    let text = number::<4>(section(elf, ".go.module")?, MODULE_TEXT_AT)?;
    (text != 0).then_some(text as u64)
}

impl<'d, R: ReadRef<'d>> Table<R> {
    /// Returns the table, which is read on demand, and the addresses of its section.
    fn open(elf: &Elf<'d, R>) -> Option<(Self, Range<u64>)> {
        let section = SECTIONS.iter().find_map(|name| elf.section_by_name(name))?;
        let (start, size) = section.file_range()?;
        let table = Table::new(elf.data(), start..start.checked_add(size)?, || module_text(elf))?;
        Some((table, section.address()..section.address().checked_add(size)?))
    }

    fn new(data: R, range: Range<u64>, module_text: impl FnOnce() -> Option<u64>) -> Option<Self> {
        let header = data.read_bytes_at(range.start, HEADER_BYTES).ok()?;
        let field = |at| Some(number::<4>(header, at)? as u64);
        let offset = |at| range.start.checked_add(field(at)?);
        let magic = number::<4>(header, 0).filter(|magic| [MAGIC_1_18, MAGIC_1_20].contains(magic))?;

        Some(Table {
            data,
            end: range.end,
            is_before_1_20: magic == MAGIC_1_18,
            instruction_bytes: header[6].into(),
            text: field(24).filter(|text| *text != 0).or_else(module_text)?,
            functions: field(8).filter(|count| count * INDEX_ENTRY_BYTES < range.end - range.start)?,
            names: offset(32)?,
            units: offset(40)?,
            files: offset(48)?,
            values: offset(56)?,
            index: offset(64)?,
        })
    }

    /// Returns up to `length` bytes of the section.
    fn bytes(&self, at: u64, length: u64) -> Option<&'d [u8]> {
        self.data.read_bytes_at(at, length.min(self.end.checked_sub(at)?)).ok()
    }

    fn word(&self, at: u64) -> Option<u64> {
        Some(number::<4>(self.bytes(at, 4)?, 0)? as u64)
    }

    fn text_at(&self, at: u64) -> Option<&'d [u8]> {
        // Most names are short, and every read is kept in memory.
        [256, NAME_BYTES_MAX as u64].into_iter().find_map(|length| {
            let bytes = self.bytes(at, length)?;
            memchr::memchr(0, bytes).map(|end| &bytes[..end]).or((length > 256).then_some(bytes))
        })
    }

    fn start_of(&self, function: u64) -> Option<u64> {
        Some(self.text + self.word(self.index + function * INDEX_ENTRY_BYTES)?)
    }

    fn nth(&self, function: u64) -> Option<GoFunction<'d>> {
        let code = self.start_of(function)?..self.start_of(function + 1)?;
        let offset = self.word(self.index + function * INDEX_ENTRY_BYTES + 4)?;
        let description = self.bytes(self.index + offset, DESCRIPTION_BYTES_MAX)?;
        (!code.is_empty()).then_some(GoFunction { code, description })
    }

    /// Returns the function that contains an address.
    fn function(&self, address: u64) -> Option<GoFunction<'d>> {
        let mut candidates = 0..self.functions;
        while candidates.end - candidates.start > 1 {
            let middle = candidates.start.midpoint(candidates.end);
            if self.start_of(middle)? <= address {
                candidates.start = middle;
            } else {
                candidates.end = middle;
            }
        }
        self.nth(candidates.start).filter(|function| function.code.contains(&address))
    }

    fn name_of(&self, function: &GoFunction<'_>) -> Option<&'d [u8]> {
        self.text_at(self.names + number::<4>(function.description, NAME_AT)? as u64)
    }

    /// Returns the position in a description of the lists of further tables, which the flags and a count precede.
    fn lists_at(&self) -> usize {
        if self.is_before_1_20 { 40 } else { 44 }
    }

    /// Returns the ranges of a function with their values, from the table whose offset is at `field` of its
    /// description. Foreign code has no tables.
    ///
    /// A table consists of pairs of variable-length numbers: the zigzag-encoded change of the value, which begins at
    /// -1, and the number of instructions for which it applies. A change of zero ends it, except as the first one.
    fn values(&self, function: &GoFunction<'_>, field: usize) -> impl Iterator<Item = (Range<u64>, i64)> + use<'d, R> {
        let Range { start, end } = function.code;
        let offset = number::<4>(function.description, field).filter(|offset| *offset != 0);
        // A pair takes at most ten bytes, but nearly always two, and covers at least one byte of code.
        let length = 3 * (end - start) + 16;
        let mut rest = offset.and_then(|offset| self.bytes(self.values + offset as u64, length)).unwrap_or_default();

        let instruction_bytes = self.instruction_bytes;
        let mut address = start;
        let mut value = -1_i64;
        std::iter::from_fn(move || {
            let mut next = || {
                let length = rest.iter().take(5).position(|byte| *byte < 0x80)? + 1;
                let digits = rest.split_off(..length)?;
                Some(digits.iter().rev().fold(0, |number, digit| number << 7 | i64::from(digit & 0x7f)))
            };
            let change = next().filter(|change| (*change != 0 || address == start) && address < end)?;
            let bytes = next()? as u64 * instruction_bytes;

            value = value.checked_add((change >> 1) ^ -(change & 1))?;
            let begin = address;
            address += bytes;
            Some((begin..address.min(end), value))
        })
    }
}
