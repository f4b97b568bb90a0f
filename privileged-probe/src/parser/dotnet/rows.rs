//! Adds unwind rows for the precompiled methods of x86-64 that keep no frame pointer.
//!
//! Each function has an `UNWIND_INFO` as on Windows, which lists what its prologue does to the stack. The other methods
//! are left as gaps, through which the frame pointer leads. Limitation: an epilogue has its rule only at its last byte.

use super::super::rows::push;
use super::super::{ROWS_PER_FILE_MAX, number};
use super::Assembly;
use super::ready_to_run::Image;
use crate::arch::X86;
use ebpf_abi::{RuleKind, UnwindRow, UnwindRule};
use object::ReadRef;

/// The header has four bytes, and each of the few codes of a prologue two.
const INFO_BYTES_MAX: usize = 64;
const PUSH: u8 = 0;
const ALLOCATE_LARGE: u8 = 1;
const ALLOCATE_SMALL: u8 = 2;
const RBP: u8 = 5;

pub(super) fn rows<'d, R: ReadRef<'d>>(assembly: &Assembly<'d, R>) -> Vec<UnwindRow> {
    let by_size = |bytes: usize| UnwindRule {
        offset: bytes as i32 + 8,
        base: X86.index_of(X86.stack_pointer).unwrap_or_default(),
        return_address: X86.return_address_at_entry,
        ..UnwindRule::of(RuleKind::Offset)
    };

    let mut rows = Vec::new();
    for function in Image::of(assembly).and_then(|image| image.functions()).unwrap_or_default() {
        // The functions of arm64 have only two fields, and always keep a frame pointer.
        let [Some(start), Some(end), Some(info)] = [0, 4, 8].map(|at| number::<4>(function, at)) else { break };
        let Some(steps) = assembly.bytes(info, INFO_BYTES_MAX).and_then(prologue) else { continue };
        if rows.len() + steps.len() + 3 > ROWS_PER_FILE_MAX {
            break;
        }

        let mut bytes = 0;
        for (offset, added) in [(0, 0)].into_iter().chain(steps).filter(|(offset, _)| start + offset < end) {
            bytes += added;
            push(&mut rows, (start + offset) as u64, by_size(bytes));
        }
        push(&mut rows, end.saturating_sub(1) as u64, by_size(0));
        push(&mut rows, end as u64, UnwindRule::of(RuleKind::Gap));
    }
    rows
}

/// Returns the end of each instruction of a prologue with the bytes that it adds to the stack, or `None` if the
/// function has a frame pointer.
fn prologue(info: &[u8]) -> Option<Vec<(usize, usize)>> {
    let [_, _, count, 0, codes @ ..] = info else { return None };
    let mut codes = codes.as_chunks::<2>().0.get(..usize::from(*count))?.iter();

    let mut steps = Vec::new();
    while let Some([offset, code]) = codes.next() {
        let bytes = match (code & 15, code >> 4) {
            (PUSH, register) if register != RBP => 8,
            (ALLOCATE_SMALL, slots) => 8 * usize::from(slots + 1),
            (ALLOCATE_LARGE, 0) => 8 * number::<2>(codes.next()?, 0)?,
            _ => return None,
        };
        steps.push((usize::from(*offset), bytes));
    }
    // The codes are listed in the order in which they are undone.
    steps.reverse();
    Some(steps)
}
