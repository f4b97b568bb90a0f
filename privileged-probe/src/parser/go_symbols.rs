//! Reads function names from `.gopclntab` (Go 1.18 and later), which even stripped Go programs keep for their stack
//! traces.

use super::{Elf, SECTION_BYTES_MAX};
use object::{Object, ObjectSection, ReadRef};

pub(super) struct GoSymbols<'d> {
    text: u64,
    names: &'d [u8],
    /// The index, followed by the functions' descriptions.
    table: &'d [u8],
    /// Holds each function's offset in the text and the offset of its description. A final entry marks the end of the
    /// last function.
    index: &'d [[u8; 8]],
}

fn number(bytes: &[u8], at: usize) -> Option<usize> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize)
}

impl<'d> GoSymbols<'d> {
    pub(super) fn of<R: ReadRef<'d>>(elf: &Elf<'d, R>) -> Option<GoSymbols<'d>> {
        let section = [".gopclntab", ".data.rel.ro.gopclntab"].iter().find_map(|name| elf.section_by_name(name))?;
        let data = Some(section).filter(|section| section.size() <= SECTION_BYTES_MAX)?.data().ok()?;
        number(data, 0).filter(|magic| matches!(magic, 0xffff_fff0 | 0xffff_fff1))?;
        let text = match number(data, 24)? {
            // Since Go 1.26, the text address is stored only in the module data.
            0 => number(elf.section_by_name(".go.module")?.data().ok()?, 176).filter(|text| *text != 0)?,
            text => text,
        };
        let table = data.get(number(data, 64)?..)?;
        Some(GoSymbols {
            text: text as u64,
            names: data.get(number(data, 32)?..)?,
            table,
            index: table.as_chunks().0.get(..=number(data, 8)?)?,
        })
    }

    /// Returns the start, end and name of the function that contains an address.
    pub(super) fn function(&self, address: u64) -> Option<(u64, u64, &'d [u8])> {
        let start_of = |entry: &[u8; 8]| self.text + (u64::from_le_bytes(*entry) & 0xffff_ffff);
        let at = self.index.partition_point(|entry| start_of(entry) <= address).checked_sub(1)?;
        let [entry, next] = self.index.get(at..)?.first_chunk()?;
        let name = self.names.get(number(self.table, number(entry, 4)? + 4)?..)?.split(|byte| *byte == 0).next()?;
        Some((start_of(entry), start_of(next), name)).filter(|(start, end, _)| start < end)
    }
}
