//! Adds unwind rows for Go code, which has no `.eh_frame`.
//!
//! Compiled functions keep a frame pointer, so neighbours share one row and a large program needs only a few thousand.
//! Functions without a frame and assembly, which may use rbp for data, get their rows from Go's table of frame sizes.
//! Limitation: a sample in the first or last instructions of a compiled function lacks the direct caller.

use super::super::ROWS_PER_FILE_MAX;
use super::super::rows::push;
use super::{FRAME_SIZES_AT, GoFunction, Table};
use crate::arch::Architecture;
use ebpf_abi::{RuleKind, Slot, UnwindRow, UnwindRule};

/// The flags of a function that begins a stack, of one that switches stacks, and of one written in assembly.
const TOP_FRAME: u8 = 1;
const WRITES_SP: u8 = 2;
const ASSEMBLY: u8 = 4;
/// These functions move to the system stack and never return, so the frames that called them may already be gone.
const NO_RETURN: [&[u8]; 2] = [b"runtime.mcall", b"runtime.morestack"];
/// On x86-64, every frame holds the caller's frame pointer directly below the return address.
const SAVED_FRAME_POINTER: Slot = Slot(-2);

/// Merges the rows of the Go functions into those of the C code around them. Returns `None` if there are more than
/// [`ROWS_PER_FILE_MAX`].
pub(in super::super) fn merged_rows(
    foreign: &[UnwindRow],
    table: &Table<&[u8]>,
    architecture: &Architecture,
) -> Option<Vec<UnwindRow>> {
    let mut rows = Vec::new();
    let mut foreign = foreign.iter().peekable();
    let mut end = 0;
    for function in (0..table.functions).filter_map(|index| table.nth(index)) {
        let is_foreign = table.values(&function, FRAME_SIZES_AT).next().is_none();
        if is_foreign || function.code.start < end || function.code.end > u32::MAX.into() {
            continue;
        }

        while let Some(before) = foreign.next_if(|row| u64::from(row.pc) < function.code.start) {
            push(&mut rows, before.pc.into(), before.rule);
        }
        add(table, &function, architecture, &mut rows);
        end = function.code.end;
        push(&mut rows, end, UnwindRule::of(RuleKind::Gap));
        if rows.len() > ROWS_PER_FILE_MAX {
            return None;
        }
    }

    for after in foreign {
        push(&mut rows, after.pc.into(), after.rule);
    }
    (rows.len() <= ROWS_PER_FILE_MAX).then_some(rows)
}

fn add(table: &Table<&[u8]>, function: &GoFunction<'_>, architecture: &Architecture, rows: &mut Vec<UnwindRow>) {
    let flags = function.description.get(table.lists_at() - 3).copied().unwrap_or(0);
    let sizes = || table.values(function, FRAME_SIZES_AT);
    let by_frame_pointer = UnwindRule::of(RuleKind::Go);

    if flags & TOP_FRAME != 0 || NO_RETURN.contains(&table.name_of(function).unwrap_or_default()) {
        push(rows, function.code.start, UnwindRule::of(RuleKind::End));
    } else if flags & WRITES_SP != 0 || flags & ASSEMBLY == 0 && sizes().any(|(_, size)| size != 0) {
        push(rows, function.code.start, by_frame_pointer);
    } else {
        for (range, size) in sizes() {
            push(rows, range.start, by_frame_size(size, architecture).unwrap_or(by_frame_pointer));
        }
    }
}

/// Returns the rule for a frame of `size` bytes, or `None` if the frame pointer leads to the caller.
fn by_frame_size(size: i64, architecture: &Architecture) -> Option<UnwindRule> {
    let offset = match (architecture.has_link_register(), size) {
        (true, 0) => 0,
        // Assembly for arm64 has enough registers to leave the frame pointer alone.
        (true, _) => return None,
        (false, _) => size.checked_add(8)?,
    };

    Some(UnwindRule {
        offset: offset.try_into().ok()?,
        kind: RuleKind::Offset,
        base: architecture.index_of(architecture.stack_pointer)?,
        frame_pointer: if size > 0 { SAVED_FRAME_POINTER } else { Slot::UNCHANGED },
        return_address: architecture.return_address_at_entry,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arch::{ARM, X86};

    const TEXT: u32 = 0x1000;
    const FUNCTION_BYTES: u32 = 0x10;
    /// These tables of frame sizes have 0 for 16 bytes, and 0 for 4 bytes followed by 24 for 12 bytes.
    const FRAMELESS: &[u8] = &[2, 16, 0];
    const FRAMED: &[u8] = &[2, 4, 48, 12, 0];

    fn row(pc: u32, kind: RuleKind) -> UnwindRow {
        UnwindRow { pc, rule: UnwindRule::of(kind) }
    }

    fn by_rsp(pc: u32, offset: i32, frame_pointer: i8) -> UnwindRow {
        let (frame_pointer, return_address) = (Slot(frame_pointer), Slot(-1));
        let rule = UnwindRule { offset, kind: RuleKind::Offset, base: 19, frame_pointer, return_address };
        UnwindRow { pc, rule }
    }

    /// Returns the rows of a program with adjacent Go functions, each given by its name, flags and frame sizes.
    fn rows(functions: &[(&str, u8, &[u8])], foreign: &[UnwindRow], architecture: &Architecture) -> Vec<UnwindRow> {
        let mut names = Vec::new();
        let mut values = vec![0];
        let mut index = vec![0; 8 * (functions.len() + 1)];
        let put = |bytes: &mut [u8], number: usize| bytes[..4].copy_from_slice(&(number as u32).to_le_bytes());
        for (at, (name, flags, sizes)) in functions.iter().enumerate() {
            let mut description = [0; 44];
            let offset = index.len();
            put(&mut description[4..], names.len());
            put(&mut description[16..], if sizes.is_empty() { 0 } else { values.len() });
            description[41] = *flags;
            put(&mut index[8 * at + 4..], offset);
            put(&mut index[8 * at + 8..], (at + 1) * FUNCTION_BYTES as usize);
            index.extend(description);
            names.extend(name.bytes().chain([0]));
            values.extend(*sizes);
        }

        let mut section = vec![0; 72];
        for (at, number) in [(0, 0xffff_fff1), (4, 1 << 16), (8, functions.len()), (24, TEXT as usize)] {
            put(&mut section[at..], number);
        }
        for (at, part) in [(32, names), (56, values), (64, index)] {
            let offset = section.len();
            put(&mut section[at..], offset);
            section.extend(part);
        }
        let table = Table::new(&section[..], 0..section.len() as u64, || None).expect("read the header");
        merged_rows(foreign, &table, architecture).expect("the rows should fit")
    }

    #[test]
    fn each_kind_of_function_gets_its_rule() {
        let by_frame_pointer = vec![row(TEXT, RuleKind::Go)];
        let outermost = vec![row(TEXT, RuleKind::End)];
        for (name, flags, sizes, mut expected) in [
            ("main.compiled", 0, FRAMED, by_frame_pointer.clone()),
            ("main.leaf", 0, FRAMELESS, vec![by_rsp(TEXT, 8, 0)]),
            ("sha512.block", ASSEMBLY, FRAMED, vec![by_rsp(TEXT, 8, 0), by_rsp(TEXT + 4, 32, -2)]),
            ("runtime.systemstack", ASSEMBLY | WRITES_SP, FRAMELESS, by_frame_pointer),
            ("runtime.goexit", ASSEMBLY | TOP_FRAME, FRAMELESS, outermost.clone()),
            ("runtime.mcall", ASSEMBLY | WRITES_SP, FRAMELESS, outermost),
        ] {
            expected.push(row(TEXT + FUNCTION_BYTES, RuleKind::Gap));
            assert_eq!(rows(&[(name, flags, sizes)], &[], &X86), expected, "{name}");
        }
    }

    #[test]
    fn on_arm64_the_return_address_is_in_its_register_until_there_is_a_frame() {
        let in_register = UnwindRow { pc: TEXT, rule: UnwindRule { base: 31, ..UnwindRule::of(RuleKind::Offset) } };
        let expected = [in_register, row(TEXT + 4, RuleKind::Go), row(TEXT + FUNCTION_BYTES, RuleKind::Gap)];
        assert_eq!(rows(&[("sha512.block", ASSEMBLY, FRAMED)], &[], &ARM), expected);
    }

    #[test]
    fn compiled_neighbours_share_a_row_and_c_code_keeps_its_own() {
        let functions = [("cgo_helper", 0, &[][..]), ("main.a", 0, FRAMED), ("main.b", 0, FRAMED)];
        let [first, helper, last] = [(0x800, 24), (TEXT, 32), (0x1030, 40)].map(|(pc, offset)| by_rsp(pc, offset, 0));
        let foreign = [first, helper, row(0x1010, RuleKind::Gap), last];
        assert_eq!(rows(&functions, &foreign, &X86), [first, helper, row(0x1010, RuleKind::Go), last]);
    }
}
