//! Tests of the parser: rows compared with gimli's, names, segments, and malicious files.

mod fixture;
#[path = "../../../../unprivileged-gateway/tests/fuzz/bodies/elf.rs"]
mod fuzz;
mod this_machine;

use super::*;
use ebpf_abi::{RuleKind, Slot, UnwindRow, UnwindRule};
use fixture::{FUNCTIONS, TEXT, TEXT_BYTES};
use gimli::{CfaRule, EhFrame, EvaluationResult, Location, Register, RegisterRule, UnwindContext, Value};

fn layout_of(bytes: &[u8]) -> Layout {
    match parse_file(bytes, &ParseRequest::Layout) {
        ParseReply::Layout(layout) => layout,
        other => panic!("expected a layout, got {other:?}"),
    }
}

fn rule_at(rows: &[UnwindRow], pc: u64) -> Option<UnwindRow> {
    rows.get(rows.partition_point(|r| u64::from(r.pc) <= pc).checked_sub(1)?).copied()
}

/// Compares the row at every address of every function with gimli. Returns the numbers of compared and unsupported
/// addresses.
fn compare_with_gimli(bytes: &[u8]) -> (usize, usize) {
    let rows = layout_of(bytes).rows;
    let elf = parse(bytes).expect("parse the ELF file");
    let (section, bases) = eh_frame(&elf).expect("read .eh_frame").expect("the file should have .eh_frame");
    let architecture = architecture(&elf).expect("the architecture should be supported");
    let mut frames = EhFrame::new(section, gimli::LittleEndian);
    frames.set_vendor(architecture.vendor);
    let functions = rows::functions(&frames, &bases).expect("list the functions");
    let mut context = UnwindContext::new();
    let mut compared = 0;
    let mut unsupported = 0;
    for (i, fde) in functions.iter().enumerate() {
        let next = functions.get(i + 1).map_or(u64::MAX, |n| n.initial_address());
        let end = (fde.initial_address() + fde.len()).min(next);
        let signal = fde.is_signal_trampoline();
        let mut table = fde.rows(&frames, &bases, &mut context).expect("evaluate the unwind rules");
        while let Some(theirs) = table.next_row().expect("read the next row") {
            let last = theirs.end_address().min(end);
            for pc in theirs.start_address()..last {
                let ours = rule_at(&rows, pc).unwrap_or_else(|| panic!("no row for {pc:#x}")).rule;
                compared += 1;
                unsupported += usize::from(ours.kind == RuleKind::Unsupported);
                if signal {
                    assert_eq!(ours.kind, RuleKind::Signal, "{pc:#x}");
                } else {
                    Machine { architecture, frames: &frames, pc }.assert_same(ours, theirs);
                }
            }
        }
    }
    (compared, unsupported)
}

/// A machine with arbitrary registers and memory, on which a rule and gimli's evaluation must find the same addresses.
struct Machine<'a> {
    architecture: &'a Architecture,
    frames: &'a EhFrame<rows::Slice<'a>>,
    pc: u64,
}

impl Machine<'_> {
    fn by_index(index: u8) -> u64 {
        (u64::from(index) + 1) * 0x1_0101_0000
    }

    /// The only register without an index in a real expression is the program counter.
    fn register(&self, register: Register) -> u64 {
        self.architecture.index_of(register).map_or(self.pc, Machine::by_index)
    }

    fn memory(address: u64) -> u64 {
        address.wrapping_mul(3) >> 1
    }

    fn evaluate(&self, expression: &gimli::UnwindExpression<usize>) -> u64 {
        let encoding = gimli::Encoding { address_size: 8, format: gimli::Format::Dwarf32, version: 4 };
        let mut evaluation = expression.get(self.frames).unwrap().evaluation(encoding);
        let mut state = evaluation.evaluate();
        loop {
            state = match state.unwrap() {
                EvaluationResult::RequiresRegister { register, .. } => {
                    evaluation.resume_with_register(Value::Generic(self.register(register)))
                }
                EvaluationResult::RequiresMemory { address, .. } => {
                    evaluation.resume_with_memory(Value::Generic(Machine::memory(address)))
                }
                _ => break,
            };
        }
        let Location::Address { address } = evaluation.result()[0].location else { panic!("{:#x}", self.pc) };
        address
    }

    fn assert_same(&self, ours: UnwindRule, theirs: &gimli::UnwindTableRow<usize>) {
        let (pc, architecture) = (self.pc, self.architecture);
        let return_address = theirs.register(architecture.return_address);
        let base = Machine::by_index(ours.base);
        let stored = |base: u64| {
            let at = base.wrapping_add_signed((ours.offset as i16).into());
            Machine::memory(at).wrapping_add_signed((ours.offset >> 16).into())
        };

        let cfa = match ours.kind {
            RuleKind::Offset => base.wrapping_add_signed(ours.offset.into()),
            RuleKind::Stored => stored(base),
            RuleKind::Indexed => stored(self.register(architecture.stack_pointer) + 8 * base),
            RuleKind::Plt => base + if pc & 15 >= ours.offset as u64 { 16 } else { 8 },
            RuleKind::End => return assert_eq!(return_address, Some(RegisterRule::Undefined), "{pc:#x}"),
            RuleKind::Unsupported => {
                let is_plain = matches!(theirs.cfa(), CfaRule::RegisterAndOffset { .. })
                    && return_address == Some(RegisterRule::Offset(-8));
                return assert!(!is_plain, "{pc:#x}: {theirs:?} should be supported");
            }
            RuleKind::Gap | RuleKind::Signal | RuleKind::Go => panic!("{pc:#x} has {ours:?} instead of {theirs:?}"),
        };
        let expected = match theirs.cfa() {
            CfaRule::RegisterAndOffset { register, offset } => self.register(*register).wrapping_add_signed(*offset),
            CfaRule::Expression(expression) => self.evaluate(expression),
        };
        assert_eq!(cfa, expected, "{pc:#x}: {ours:?}");

        let frame_pointer = (ours.frame_pointer, theirs.register(architecture.frame_pointer));
        for (slot, saved) in [(ours.return_address, return_address), frame_pointer] {
            let address = match i64::from(slot.0) {
                slot @ ..0 => cfa.wrapping_add_signed(8 * slot),
                slot => base.wrapping_add_signed(8 * (slot - 1)),
            };
            match (slot, saved) {
                (Slot::UNCHANGED, None | Some(RegisterRule::SameValue)) | (Slot::LOST, Some(_)) => {}
                (_, Some(RegisterRule::Offset(offset))) => assert_eq!(address, cfa.wrapping_add_signed(offset)),
                (_, Some(RegisterRule::Expression(expression))) => assert_eq!(address, self.evaluate(&expression)),
                other => panic!("{pc:#x}: {other:?}"),
            }
        }
    }
}

#[test]
fn the_layout_has_the_code_segment_the_build_id_and_a_row_for_each_rule() {
    let bytes = fixture::executable();
    let layout = layout_of(&bytes);

    assert_eq!(layout.build_id, fixture::BUILD_ID);
    assert_eq!(layout.segments.iter().map(|it| (it.address, it.size)).collect::<Vec<_>>(), [(TEXT, TEXT_BYTES)]);
    assert!(layout.rows.is_sorted_by(|a, b| a.pc < b.pc));
    for (index, function) in FUNCTIONS.iter().enumerate() {
        let row = rule_at(&layout.rows, fixture::address(index + 1) - 1).expect("the function should have a row");
        assert_eq!(row.rule.kind, function.last_rule, "function {index}");
    }
    assert_eq!(compare_with_gimli(&bytes), (TEXT_BYTES as usize, 0));
}

#[test]
fn a_function_has_the_name_of_its_symbol_and_otherwise_only_its_range() {
    let bytes = fixture::executable();
    for (index, function) in FUNCTIONS.iter().enumerate() {
        let start = fixture::address(index);
        let ParseReply::Names(found) = parse_file(&bytes[..], &ParseRequest::Names(vec![start + 1])) else {
            panic!("expected a Names reply")
        };

        let found: Vec<_> = found.iter().map(|it| (it.name.as_str(), it.start, it.end)).collect();
        assert_eq!(found, [(function.symbol, start, fixture::address(index + 1))]);
    }
}

#[test]
#[ignore = "slow"]
fn ten_thousand_mutations_never_cause_a_panic() {
    parse_mutations_of(&fixture::executable());
}

fn parse_mutations_of(original: &[u8]) {
    let elf = parse(original).expect("parse the ELF file");
    // Three quarters of the mutations hit the headers and the unwind section, where they matter most.
    let (at, len) =
        elf.section_by_name(".eh_frame").and_then(|s| s.file_range()).expect(".eh_frame should have a file range");
    let table = elf.elf_header().e_shoff.get(LittleEndian) as usize;
    let mut rng = fastrand::Rng::with_seed(1);
    let mut parsed = 0;
    for round in 0..10_000 {
        let mut bytes = original.to_vec();
        for _ in 0..=rng.usize(..8) {
            let place = match rng.usize(..4) {
                0 => rng.usize(..1024),
                1 => at as usize + rng.usize(..len as usize),
                2 => (table + rng.usize(..2048)).min(bytes.len() - 1),
                _ => rng.usize(..bytes.len()),
            };
            bytes[place] = match rng.usize(..4) {
                0 => 0,
                1 => 0xff,
                2 => bytes[place] ^ (1 << rng.usize(..8)),
                _ => rng.u8(..),
            };
        }
        if round % 10 == 0 {
            bytes.truncate(rng.usize(..original.len()));
        }
        parsed += usize::from(fuzz::executable(&bytes));
    }
    assert!(parsed > 2000, "the mutations are too destructive: only {parsed} files were parsed");
}

#[test]
fn sections_with_an_invalid_size_or_offset_are_rejected_with_a_reason() {
    let original = fixture::executable();
    let header = |bytes: &mut Vec<u8>, field: usize, value: u64| {
        let elf = parse(&original[..]).expect("parse the ELF file");
        let index = elf.section_by_name(".eh_frame").expect("the section should exist").index().0;
        let place = elf.elf_header().e_shoff.get(LittleEndian) as usize + index * 64 + field;
        bytes[place..place + 8].copy_from_slice(&value.to_le_bytes());
    };
    for (field, value) in [(32, u64::MAX), (32, 1 << 40), (24, u64::MAX), (24, 1 << 40), (16, u64::MAX)] {
        let mut bytes = original.clone();
        header(&mut bytes, field, value);
        match parse_file(&bytes[..], &ParseRequest::Layout) {
            ParseReply::Rejected(why) => assert!(!why.is_empty()),
            ParseReply::Layout(layout) => assert!(layout.rows.is_sorted_by(|a, b| a.pc < b.pc)),
            ParseReply::Names(_) | ParseReply::Pages(_) => panic!("expected a layout"),
        }
    }
    for cut in [0, 1, 4, 63, 64, 100, original.len() / 2] {
        assert!(
            !matches!(parse_file(&original[..cut], &ParseRequest::Layout), ParseReply::Layout(l) if !l.rows.is_empty())
        );
    }
}
