//! Converts `.eh_frame` into the rows of the table that the BPF unwinder searches.
//!
//! Nearly all unwind rules are a register plus an offset, so each fits into 8 bytes. Rules that do not fit become
//! `Unsupported`. Functions are processed in address order and end at the start of the next one, so rows are always
//! ascending. A hole between functions becomes a gap row, unless it is padding, to which no return address can point.
//! See DWARF 5 section 6.4, and LSB "Exception Frames".

use super::ROWS_PER_FILE_MAX;
use crate::arch::Architecture;
use ebpf_abi::{RuleKind, Slot, UnwindRow, UnwindRule};
use gimli::{
    BaseAddresses, CfaRule, CieOrFde, CommonInformationEntry, EhFrame, EhFrameOffset, EndianSlice,
    FrameDescriptionEntry, LittleEndian, Reader, Register, RegisterRule, UnwindContext, UnwindSection, UnwindTableRow,
};
use std::collections::HashMap;

pub(crate) type Slice<'a> = EndianSlice<'a, LittleEndian>;
type Fde<'a> = FrameDescriptionEntry<Slice<'a>>;

/// The maximum number of functions per file.
const FUNCTIONS_MAX: usize = 1 << 20;
/// A hole between functions of up to this size is treated as padding.
pub(crate) const PADDING_BYTES_MAX: u64 = 15;
/// `DW_OP_breg0`. The operation that reads register N and adds an offset is this plus N.
const READ_REGISTER: u8 = 0x70;

/// Returns all functions in address order, or `None` if there are more than [`FUNCTIONS_MAX`]. Functions at address 0
/// were discarded by the linker and are skipped.
pub(crate) fn functions<'a>(section: &EhFrame<Slice<'a>>, bases: &BaseAddresses) -> Option<Vec<Fde<'a>>> {
    let mut found = Vec::new();
    let mut cies: HashMap<EhFrameOffset, CommonInformationEntry<Slice<'a>>> = HashMap::new();
    let mut entries = section.entries(bases);
    while let Ok(Some(entry)) = entries.next() {
        let CieOrFde::Fde(partial) = entry else { continue };
        let fde = partial.parse(|section, bases, offset| match cies.get(&offset) {
            Some(cie) => Ok(cie.clone()),
            None => {
                let cie = section.cie_from_offset(bases, offset)?;
                cies.insert(offset, cie.clone());
                Ok(cie)
            }
        });
        let Ok(fde) = fde else { continue };
        let end = fde.initial_address().checked_add(fde.len());
        if fde.initial_address() == 0 || fde.len() == 0 || end.is_none_or(|e| e > u64::from(u32::MAX)) {
            continue;
        }
        if found.len() == FUNCTIONS_MAX {
            return None;
        }
        found.push(fde);
    }
    found.sort_by_key(|f| (f.initial_address(), f.len()));
    Some(found)
}

/// Returns the rows of a section in strictly ascending order, or `None` if there are more than [`ROWS_PER_FILE_MAX`].
/// Functions with invalid entries become gaps.
pub(crate) fn rows(bytes: &[u8], bases: &BaseAddresses, architecture: &Architecture) -> Option<Vec<UnwindRow>> {
    let mut section = EhFrame::new(bytes, LittleEndian);
    section.set_vendor(architecture.vendor);
    let functions = functions(&section, bases)?;
    let converter = Converter { section, bases, architecture };

    let mut context = UnwindContext::new();
    let mut out: Vec<UnwindRow> = Vec::new();
    for (i, fde) in functions.iter().enumerate() {
        let next = functions.get(i + 1).map_or(u64::MAX, |n| n.initial_address());
        let end = (fde.initial_address() + fde.len()).min(next);
        converter.add_function(fde, &mut context, end, &mut out);
        if end < next && next - end > PADDING_BYTES_MAX {
            push(&mut out, end, UnwindRule::of(RuleKind::Gap));
        }
        if out.len() > ROWS_PER_FILE_MAX {
            return None;
        }
    }
    Some(out)
}

/// Appends a row, unless it has the same rule as the last one. A row at the same address replaces the last one. The
/// address must fit into a u32.
pub(super) fn push(out: &mut Vec<UnwindRow>, address: u64, rule: UnwindRule) {
    let pc = address as u32;
    out.pop_if(|last| last.pc == pc);
    if out.last().is_none_or(|last| last.pc < pc && last.rule != rule) {
        out.push(UnwindRow { pc, rule });
    }
}

struct Converter<'a> {
    section: EhFrame<Slice<'a>>,
    bases: &'a BaseAddresses,
    architecture: &'a Architecture,
}

impl<'a> Converter<'a> {
    fn add_function(&self, fde: &Fde<'a>, context: &mut UnwindContext<usize>, end: u64, out: &mut Vec<UnwindRow>) {
        let mut at = fde.initial_address();
        if fde.is_signal_trampoline() {
            return push(out, at, UnwindRule::of(RuleKind::Signal));
        }
        let Ok(mut table) = fde.rows(&self.section, self.bases, context) else {
            return push(out, at, UnwindRule::of(RuleKind::Gap));
        };

        while let Ok(Some(unwind)) = table.next_row() {
            let pc = unwind.start_address();
            if pc < at || pc >= end || out.len() > ROWS_PER_FILE_MAX {
                break;
            }
            at = pc;
            push(out, pc, self.rule(unwind).unwrap_or(UnwindRule::of(RuleKind::Unsupported)));
        }
    }

    /// Returns `None` if the table cannot express the rule.
    fn rule(&self, unwind: &UnwindTableRow<usize>) -> Option<UnwindRule> {
        let return_address = unwind.register(self.architecture.return_address);
        if return_address == Some(RegisterRule::Undefined) {
            return Some(UnwindRule::of(RuleKind::End));
        }

        let (kind, base, offset) = match unwind.cfa() {
            CfaRule::RegisterAndOffset { register, offset } => {
                (RuleKind::Offset, *register, i32::try_from(*offset).ok()?)
            }
            CfaRule::Expression(expression) => self.frame_address(expression.get(&self.section).ok()?.0)?,
        };
        let mut rule = UnwindRule { offset, base: self.architecture.index_of(base)?, ..UnwindRule::of(kind) };

        let frame_pointer = unwind.register(self.architecture.frame_pointer);
        rule.frame_pointer = self.slot(frame_pointer, &rule, base).unwrap_or(Slot::LOST);
        rule.return_address = self.slot(return_address, &rule, base)?;
        (rule.return_address != Slot::UNCHANGED || self.architecture.has_link_register()).then_some(rule)
    }

    /// Recognises the expressions for the CFA that linkers, compilers and OpenSSL write.
    fn frame_address(&self, mut code: Slice<'a>) -> Option<(RuleKind, Register, i32)> {
        const DEREFERENCE: u8 = 0x06;
        const ADD_CONSTANT: u8 = 0x23;
        const TIMES_8_AND_ADD: [u8; 3] = [0x38, 0x1e, 0x22];

        let (mut base, stored_at) = register_and_offset(&mut code)?;
        let is_stack_pointer = base == self.architecture.stack_pointer;
        // rsp + 8 + ((rip & 15) >= N ? 8 : 0) is how GNU ld and lld describe the PLT entries of x86-64.
        if let (8, [0x80, 0, 0x3f, 0x1a, literal @ 0x30..=0x3f, 0x2a, 0x33, 0x24, 0x22]) = (stored_at, code.slice()) {
            return Some((RuleKind::Plt, base, i32::from(literal - 0x30)));
        }

        let mut kind = RuleKind::Stored;
        if let [_, 0, rest @ ..] = code.slice()
            && is_stack_pointer
            && rest.starts_with(&TIMES_8_AND_ADD)
        {
            (kind, base) = (RuleKind::Indexed, register_and_offset(&mut code)?.0);
            code.skip(TIMES_8_AND_ADD.len()).ok()?;
        }

        let addend = match code.slice() {
            [DEREFERENCE] => 0,
            [DEREFERENCE, ADD_CONSTANT, ..] => {
                code.skip(2).ok()?;
                code.read_uleb128().ok().filter(|_| code.is_empty())?
            }
            _ => return None,
        };
        Some((kind, base, UnwindRule::stored_offset(stored_at.try_into().ok()?, addend.try_into().ok()?)))
    }

    /// Returns where a register is saved, given the rule for the CFA and its base register.
    fn slot(&self, saved: Option<RegisterRule<usize>>, cfa: &UnwindRule, base: Register) -> Option<Slot> {
        match saved {
            None | Some(RegisterRule::SameValue) => Some(Slot::UNCHANGED),
            Some(RegisterRule::Offset(offset)) => Slot::below_cfa(offset).or_else(|| {
                let from_base = offset.checked_add(cfa.offset.into())?;
                Slot::above_base(from_base).filter(|_| cfa.kind == RuleKind::Offset)
            }),
            Some(RegisterRule::Expression(expression)) => {
                let mut code = expression.get(&self.section).ok()?.0;
                let (register, offset) = register_and_offset(&mut code)?;
                Slot::above_base(offset).filter(|_| register == base && code.is_empty())
            }
            Some(_) => None,
        }
    }
}

/// Consumes a `DW_OP_bregN` and its offset.
fn register_and_offset(code: &mut Slice<'_>) -> Option<(Register, i64)> {
    let register = code.read_u8().ok()?.checked_sub(READ_REGISTER).filter(|number| *number < 32)?;
    Some((Register(register.into()), code.read_sleb128().ok()?))
}
