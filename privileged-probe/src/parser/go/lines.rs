//! Finds the source line of an address of a Go program, and the functions that were inlined there.
//!
//! The trees of inlined calls lie outside the table, at an address that only the program's module data has. If that
//! cannot be found, inlined code counts as its caller and has no line.

use super::super::names::readable;
use super::super::{Elf, Function, INLINED_MAX, SourceLine, number, section};
use super::{GoFunction, Table};
use object::{Object, ObjectSection, ReadRef};
use std::ops::Range;

/// The positions in a function's description.
const FILES_AT: usize = 20;
const LINES_AT: usize = 24;
const TABLE_COUNT_AT: usize = 28;
const UNIT_AT: usize = 32;
/// `PCDATA_InlTreeIndex` and `FUNCDATA_InlTree`, which are indices into the two lists of a description.
const INLINED_CALL_TABLE: usize = 2;
const INLINED_CALL_TREE: usize = 3;
/// The positions of `gofunc`, which the trees are relative to, in the module data of Go 1.18 and of Go 1.20.
const TREES_AT_1_18: usize = 304;
const TREES_AT: usize = 320;
/// Since Go 1.26 the trees lie in the table's section, so `gofunc` is recognised among this many words.
const TREES_SEARCH_WORDS: usize = 8;

pub(in super::super) struct Lines<R> {
    table: Table<R>,
    /// The offset in the file to which the trees of inlined calls are relative.
    trees: Option<u64>,
}

impl<'d, R: ReadRef<'d>> Lines<R> {
    /// Returns `None` if the file is not a Go program.
    pub(in super::super) fn of(elf: &Elf<'d, R>) -> Option<Self> {
        let (table, addresses) = Table::open(elf)?;
        let trees = trees_address(elf, &table, &addresses).and_then(|address| {
            elf.sections().find_map(|section| {
                let (start, size) = section.file_range().filter(|_| section.address() != 0)?;
                start.checked_add(address.checked_sub(section.address()).filter(|offset| *offset < size)?)
            })
        });
        Some(Lines { table, trees })
    }

    /// Returns the range around `address` that has the same lines, or `None` if the table lacks its function.
    pub(in super::super) fn at(&self, address: u64) -> Option<Function> {
        let function = self.table.function(address)?;
        let mut range = function.code.clone();
        for field in [Some(LINES_AT), Some(FILES_AT), self.inlined_call_field(&function)].into_iter().flatten() {
            let (same, _) = self.value(&function, field, address).unwrap_or((address..address + 1, 0));
            range = range.start.max(same.start)..range.end.min(same.end);
        }

        let name = readable(self.table.name_of(&function)?);
        let lines = self.lines(&function, &name, address).unwrap_or_default();
        Some(Function { lines, ..Function::new(range.start, range.end, name) })
    }

    /// Follows the inlined calls from the innermost one outwards. Each has an address that stands for its call site.
    fn lines(&self, function: &GoFunction<'_>, name: &str, mut address: u64) -> Option<Vec<SourceLine>> {
        let mut lines = Vec::new();
        let mut inner_call = i64::MAX;
        loop {
            let call = self.inlined_call_field(function).and_then(|field| self.value(function, field, address));
            let Some((_, call @ 0..)) = call else { break };
            // A call comes after its caller in the tree, which also ends this loop for a corrupt file.
            if call >= std::mem::replace(&mut inner_call, call) {
                return None;
            }

            let (callee, call_site) = self.inlined_call(function, call as u64)?;
            lines.push(self.line(function, readable(callee), address)?);
            address = call_site;
        }

        lines.push(self.line(function, name.to_owned(), address)?);
        lines.drain(..lines.len().saturating_sub(INLINED_MAX));
        Some(lines)
    }

    fn line(&self, function: &GoFunction<'_>, name: String, address: u64) -> Option<SourceLine> {
        let value = |field| u32::try_from(self.value(function, field, address)?.1).ok();
        let unit = number::<4>(function.description, UNIT_AT)? as u64;
        let file = self.table.word(self.table.units + 4 * (unit + u64::from(value(FILES_AT)?)))?;

        let file = readable(self.table.text_at(self.table.files + file)?);
        Some(SourceLine { function: name, file, line: value(LINES_AT)? })
    }

    fn value(&self, function: &GoFunction<'_>, field: usize, address: u64) -> Option<(Range<u64>, i64)> {
        self.table.values(function, field).find(|(range, _)| range.contains(&address))
    }

    /// Returns the position in the description of the table that maps addresses to inlined calls.
    fn inlined_call_field(&self, function: &GoFunction<'_>) -> Option<usize> {
        let tables = number::<4>(function.description, TABLE_COUNT_AT)?;
        (tables > INLINED_CALL_TABLE).then(|| self.table.lists_at() + 4 * INLINED_CALL_TABLE)
    }

    /// Returns the name of the inlined function, and the address that stands for its call site.
    fn inlined_call(&self, function: &GoFunction<'_>, call: u64) -> Option<(&'d [u8], u64)> {
        let tables = number::<4>(function.description, TABLE_COUNT_AT)?;
        let tree = number::<4>(function.description, self.table.lists_at() + 4 * (tables + INLINED_CALL_TREE))?;
        let (entry_bytes, name_at) = if self.table.is_before_1_20 { (20, 12) } else { (16, 4) };
        let at = self.trees?.checked_add(call.checked_mul(entry_bytes)?)?.checked_add(tree as u64)?;
        let entry = self.table.data.read_bytes_at(at, entry_bytes).ok()?;

        let name = self.table.text_at(self.table.names + number::<4>(entry, name_at)? as u64)?;
        let call_site = function.code.start + number::<4>(entry, name_at + 4)? as u64;
        function.code.contains(&call_site).then_some((name, call_site))
    }
}

/// Returns `gofunc` from the module data.
fn trees_address<'d, R: ReadRef<'d>>(elf: &Elf<'d, R>, table: &Table<R>, addresses: &Range<u64>) -> Option<u64> {
    if let Some(module) = section(elf, ".go.module") {
        let mut words = (0..TREES_SEARCH_WORDS).filter_map(|word| number::<8>(module, TREES_AT + 8 * word));
        return words.find(|word| addresses.contains(&(*word as u64))).map(|word| word as u64);
    }

    // The module data has no symbol in a stripped program, but begins with the address of the table.
    let data = section(elf, ".noptrdata")?;
    let module = 8 * data.as_chunks().0.iter().position(|word| u64::from_le_bytes(*word) == addresses.start)?;
    let field = if table.is_before_1_20 { TREES_AT_1_18 } else { TREES_AT };
    number::<8>(data, module + field).map(|address| address as u64)
}
