//! Adds unwind rows for Go code, which has no `.eh_frame`.
//!
//! Compiled functions keep a frame pointer, so neighbours share one row and a large program needs only a few thousand.
//! Functions without a frame and assembly, which may use rbp for data, get their rows from Go's table of frame sizes.
//! Limitation: a sample in the first or last instructions of a compiled function lacks the direct caller.

use super::ROWS_PER_FILE_MAX;
use super::go_symbols::{GoFunction, GoSymbols};
use super::rows::push;
use ebpf_abi::{UnwindRow, UnwindRule};

/// The flags of a function that begins a stack, of one that switches stacks, and of one written in assembly.
const TOP_FRAME: u8 = 1;
const WRITES_SP: u8 = 2;
const ASSEMBLY: u8 = 4;
/// These functions move to the system stack and never return, so the frames that called them may already be gone.
const NO_RETURN: [&[u8]; 2] = [b"runtime.mcall", b"runtime.morestack"];
/// Every frame holds the caller's rbp directly below the return address.
const SAVED_RBP: u8 = 2;

/// Merges the rows of the Go functions into those of the C code around them. Returns `None` if there are more than
/// [`ROWS_PER_FILE_MAX`].
pub(super) fn merged(foreign: &[UnwindRow], go: &GoSymbols<'_>) -> Option<Vec<UnwindRow>> {
    let mut rows = Vec::new();
    let mut foreign = foreign.iter().copied().peekable();
    let mut end = 0;
    for function in go.functions().filter(|function| function.frame_sizes().next().is_some()) {
        if function.start < end || function.end > u32::MAX.into() {
            continue;
        }
        while let Some(before) = foreign.next_if(|row| u64::from(row.pc) < function.start) {
            push(&mut rows, before);
        }
        add(&function, &mut rows);
        end = function.end;
        push(&mut rows, row(end, UnwindRule::Gap, 0, 0));
        if rows.len() > ROWS_PER_FILE_MAX {
            return None;
        }
    }
    for after in foreign {
        push(&mut rows, after);
    }
    (rows.len() <= ROWS_PER_FILE_MAX).then_some(rows)
}

fn add(function: &GoFunction<'_>, rows: &mut Vec<UnwindRow>) {
    let is_frameless = function.frame_sizes().all(|(_, size)| size == 0);
    if function.flags & TOP_FRAME != 0 || NO_RETURN.contains(&function.name) {
        push(rows, row(function.start, UnwindRule::End, 0, 0));
    } else if function.flags & WRITES_SP != 0 || function.flags & ASSEMBLY == 0 && !is_frameless {
        push(rows, row(function.start, UnwindRule::Go, 2, SAVED_RBP));
    } else {
        for (address, size) in function.frame_sizes() {
            let rule = match i16::try_from(size / 8 + 1) {
                Ok(cfa) => row(address, UnwindRule::Rsp, cfa, if size > 0 { SAVED_RBP } else { 0 }),
                Err(_) => row(address, UnwindRule::Go, 2, SAVED_RBP),
            };
            push(rows, rule);
        }
    }
}

fn row(address: u64, kind: UnwindRule, cfa: i16, rbp: u8) -> UnwindRow {
    UnwindRow { pc: address as u32, cfa, kind: kind as u8, rbp }
}
