//! Reads the functions in `.gopclntab` (Go 1.18 and later), which even stripped Go programs keep for their stack
//! traces.

use super::{Elf, SECTION_BYTES_MAX};
use object::{Object, ObjectSection, ReadRef};

const MAGIC_1_18: usize = 0xffff_fff0;
/// Go 1.20 added a field of four bytes to a function's description, before its flags.
const MAGIC_1_20: usize = 0xffff_fff1;

pub(super) struct GoSymbols<'d> {
    text: u64,
    names: &'d [u8],
    /// The tables that map the addresses of a function to values, such as the size of its frame.
    values: &'d [u8],
    /// The index, followed by the functions' descriptions.
    table: &'d [u8],
    /// Holds each function's offset in the text and the offset of its description. A final entry marks the end of the
    /// last function.
    index: &'d [[u8; 8]],
    /// The position of the flags in a description.
    flags_at: usize,
}

pub(super) struct GoFunction<'d> {
    pub(super) start: u64,
    pub(super) end: u64,
    pub(super) name: &'d [u8],
    pub(super) flags: u8,
    /// The beginning of the encoded table of frame sizes. It is empty for foreign code.
    sizes: &'d [u8],
}

fn number(bytes: &[u8], at: usize) -> Option<usize> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize)
}

impl<'d> GoSymbols<'d> {
    pub(super) fn of<R: ReadRef<'d>>(elf: &Elf<'d, R>) -> Option<GoSymbols<'d>> {
        let section = [".gopclntab", ".data.rel.ro.gopclntab"].iter().find_map(|name| elf.section_by_name(name))?;
        let data = Some(section).filter(|section| section.size() <= SECTION_BYTES_MAX)?.data().ok()?;
        let flags_at = match number(data, 0)? {
            MAGIC_1_18 => 37,
            MAGIC_1_20 => 41,
            _ => return None,
        };
        let text = match number(data, 24)? {
            // Since Go 1.26, the text address is stored only in the module data.
            0 => number(elf.section_by_name(".go.module")?.data().ok()?, 176).filter(|text| *text != 0)?,
            text => text,
        };
        let table = data.get(number(data, 64)?..)?;
        Some(GoSymbols {
            text: text as u64,
            names: data.get(number(data, 32)?..)?,
            values: data.get(number(data, 56)?..)?,
            table,
            index: table.as_chunks().0.get(..=number(data, 8)?)?,
            flags_at,
        })
    }

    fn start_of(&self, entry: &[u8; 8]) -> u64 {
        self.text + (u64::from_le_bytes(*entry) & 0xffff_ffff)
    }

    fn nth(&self, at: usize) -> Option<GoFunction<'d>> {
        let [entry, next] = self.index.get(at..)?.first_chunk()?;
        let description = self.table.get(number(entry, 4)?..)?;
        let function = GoFunction {
            start: self.start_of(entry),
            end: self.start_of(next),
            name: self.names.get(number(description, 4)?..)?.split(|byte| *byte == 0).next()?,
            flags: *description.get(self.flags_at)?,
            sizes: match number(description, 16)? {
                0 => &[],
                offset => self.values.get(offset..)?,
            },
        };
        (function.start < function.end).then_some(function)
    }

    /// Returns the function that contains an address.
    pub(super) fn function(&self, address: u64) -> Option<GoFunction<'d>> {
        self.nth(self.index.partition_point(|entry| self.start_of(entry) <= address).checked_sub(1)?)
    }

    /// Returns all valid functions in the order of the index, which is by address.
    pub(super) fn functions(&self) -> impl Iterator<Item = GoFunction<'d>> {
        (0..self.index.len()).filter_map(|at| self.nth(at))
    }
}

impl GoFunction<'_> {
    /// Returns each address at which the size of the frame changes, with the new size excluding the return address.
    ///
    /// The table consists of pairs of variable-length numbers: the zigzag-encoded change of the size, which begins at
    /// -1, and the number of bytes for which it applies. A change of zero ends it.
    pub(super) fn frame_sizes(&self) -> impl Iterator<Item = (u64, i64)> {
        let mut rest = self.sizes;
        let mut address = self.start;
        let mut size = -1i64;
        std::iter::from_fn(move || {
            let mut next = || {
                let length = rest.iter().take(5).position(|byte| *byte < 0x80)? + 1;
                let digits = rest.split_off(..length)?;
                Some(digits.iter().rev().fold(0, |number, digit| number << 7 | i64::from(digit & 0x7f)))
            };
            let change = next().filter(|change| *change != 0)?;
            let bytes = next().filter(|bytes| *bytes != 0)?;
            size = size.checked_add((change >> 1) ^ -(change & 1))?;
            let begin = address;
            address += bytes as u64;
            (begin < self.end).then_some((begin, size))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::go_rows::merged;
    use super::*;
    use ebpf_abi::UnwindRow;
    use ebpf_abi::UnwindRule::{self, End, Gap, Go, Rsp};

    const TEXT: u32 = 0x1000;
    const FUNCTION_BYTES: u32 = 0x10;
    /// These tables of frame sizes have 0 for 16 bytes, and 0 for 4 bytes followed by 24 for 12 bytes.
    const FRAMELESS: &[u8] = &[2, 16, 0];
    const FRAMED: &[u8] = &[2, 4, 48, 12, 0];

    fn row(pc: u32, kind: UnwindRule, cfa: i16, rbp: u8) -> UnwindRow {
        UnwindRow { pc, cfa, kind: kind as u8, rbp }
    }

    /// Returns the rows of a program with adjacent Go functions, each given by its name, flags and frame sizes.
    fn rows(functions: &[(&str, u8, &[u8])], foreign: &[UnwindRow]) -> Vec<UnwindRow> {
        let mut names = Vec::new();
        let mut values = vec![0];
        let mut table = vec![0; 8 * (functions.len() + 1)];
        let put = |bytes: &mut [u8], number: usize| bytes[..4].copy_from_slice(&(number as u32).to_le_bytes());
        for (at, (name, flags, sizes)) in functions.iter().enumerate() {
            let mut description = [0; 44];
            let offset = table.len();
            put(&mut description[4..], names.len());
            put(&mut description[16..], if sizes.is_empty() { 0 } else { values.len() });
            description[41] = *flags;
            put(&mut table[8 * at + 4..], offset);
            put(&mut table[8 * at + 8..], (at + 1) * FUNCTION_BYTES as usize);
            table.extend(description);
            names.extend(name.bytes().chain([0]));
            values.extend(*sizes);
        }
        let index = &table.as_chunks().0[..=functions.len()];
        let go = GoSymbols { text: TEXT.into(), names: &names, values: &values, table: &table, index, flags_at: 41 };
        merged(foreign, &go).expect("the rows should fit")
    }

    #[test]
    fn each_kind_of_function_gets_its_rule() {
        let top_frame = 1;
        let writes_sp = 2;
        let assembly = 4;
        let by_rbp = vec![row(TEXT, Go, 2, 2)];
        let outermost = vec![row(TEXT, End, 0, 0)];
        for (name, flags, sizes, mut expected) in [
            ("main.compiled", 0, FRAMED, by_rbp.clone()),
            ("main.leaf", 0, FRAMELESS, vec![row(TEXT, Rsp, 1, 0)]),
            ("sha512.block", assembly, FRAMED, vec![row(TEXT, Rsp, 1, 0), row(TEXT + 4, Rsp, 4, 2)]),
            ("runtime.systemstack", assembly | writes_sp, FRAMELESS, by_rbp),
            ("runtime.goexit", assembly | top_frame, FRAMELESS, outermost.clone()),
            ("runtime.mcall", assembly | writes_sp, FRAMELESS, outermost),
        ] {
            expected.push(row(TEXT + FUNCTION_BYTES, Gap, 0, 0));
            assert_eq!(rows(&[(name, flags, sizes)], &[]), expected, "{name}");
        }
    }

    #[test]
    fn compiled_neighbours_share_a_row_and_c_code_keeps_its_own() {
        let functions = [("cgo_helper", 0, &[][..]), ("main.a", 0, FRAMED), ("main.b", 0, FRAMED)];
        let [first, helper, last] = [(0x800, 3), (TEXT, 4), (0x1030, 5)].map(|(pc, cfa)| row(pc, Rsp, cfa, 0));
        let foreign = [first, helper, row(0x1010, Gap, 0, 0), last];
        assert_eq!(rows(&functions, &foreign), [first, helper, row(0x1010, Go, 2, 2), last]);
    }
}
