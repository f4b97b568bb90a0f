//! Tests of the parser: rows compared with gimli's, names, segments, and malicious files.

mod fixture;
#[path = "../../../../unprivileged-gateway/tests/fuzz/bodies/elf.rs"]
mod fuzz;
#[cfg(target_arch = "x86_64")]
mod this_machine;

use super::*;
use ebpf_abi::{RBP_AT_RBP, RBP_LOST, UnwindRow, UnwindRule};
use fixture::{FUNCTIONS, TEXT, TEXT_BYTES};
use gimli::{CfaRule, EhFrame, EndianSlice, Reader, RegisterRule, UnwindContext, X86_64};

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
    let frames = EhFrame::new(section, gimli::LittleEndian);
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
                let ours = rule_at(&rows, pc).unwrap_or_else(|| panic!("no row for {pc:#x}"));
                compared += 1;
                unsupported += usize::from(ours.kind == UnwindRule::Unsupported as u8);
                same(ours, theirs, &frames, signal, pc);
            }
        }
    }
    (compared, unsupported)
}

/// Asserts that a row matches gimli's rule, without using `rows::row`.
fn same(
    ours: UnwindRow,
    theirs: &gimli::UnwindTableRow<usize>,
    frames: &EhFrame<EndianSlice<'_, gimli::LittleEndian>>,
    signal: bool,
    pc: u64,
) {
    let cfa = theirs.cfa();
    if let Some(step) = ours.kind.checked_sub(ebpf_abi::RSP_FAR) {
        let offset = 8 * (i64::from(step) * ebpf_abi::FAR_STEP + i64::from(ours.cfa));
        return assert_eq!(*cfa, CfaRule::RegisterAndOffset { register: X86_64::RSP, offset }, "{pc:#x}");
    }
    let kind = UnwindRule::ALL[usize::from(ours.kind)];
    let offset = i64::from(ours.cfa) * 8;
    match kind {
        UnwindRule::Signal => assert!(signal, "{pc:#x}"),
        UnwindRule::End => assert_eq!(theirs.register(X86_64::RA), Some(RegisterRule::Undefined), "{pc:#x}"),
        UnwindRule::Rsp => assert_eq!(*cfa, CfaRule::RegisterAndOffset { register: X86_64::RSP, offset }, "{pc:#x}"),
        UnwindRule::Rbp => assert_eq!(*cfa, CfaRule::RegisterAndOffset { register: X86_64::RBP, offset }, "{pc:#x}"),
        UnwindRule::Plt | UnwindRule::RbpDeref | UnwindRule::RspDeref => {
            let CfaRule::Expression(e) = cfa else { panic!("{pc:#x}: {cfa:?}") };
            let code = e.get(frames).expect("read the expression").0.slice();
            let first = if kind == UnwindRule::RbpDeref { 0x76 } else { 0x77 };
            assert_eq!(code[0], first, "{pc:#x}");
            if kind != UnwindRule::Plt {
                let mut operand = EndianSlice::new(&code[1..], gimli::LittleEndian);
                assert_eq!(operand.read_sleb128().expect("read the operand"), offset, "{pc:#x}");
            }
        }
        UnwindRule::Unsupported => {
            let plain = matches!(cfa, CfaRule::RegisterAndOffset { register, offset }
                if (*register == X86_64::RSP || *register == X86_64::RBP)
                    && offset % 8 == 0 && offset.unsigned_abs() < 4 << 20);
            let ra = theirs.register(X86_64::RA) == Some(RegisterRule::Offset(-8));
            assert!(!(plain && ra), "{pc:#x}: {cfa:?} should be supported");
        }
        UnwindRule::Go => panic!("{pc:#x} is not Go code"),
        UnwindRule::Gap => panic!("{pc:#x} has a rule but is marked as a gap"),
    }
    if !matches!(kind, UnwindRule::Signal | UnwindRule::End | UnwindRule::Unsupported) {
        match (ours.rbp, theirs.register(X86_64::RBP)) {
            (0, None | Some(RegisterRule::SameValue)) => {}
            (RBP_AT_RBP, Some(RegisterRule::Expression(_))) | (RBP_LOST, Some(_)) => {}
            (n, Some(RegisterRule::Offset(o))) => assert_eq!(i64::from(n) * 8, -o, "{pc:#x}"),
            other => panic!("{pc:#x}: rbp {other:?}"),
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
        assert_eq!(row.kind, function.last_rule as u8, "function {index}");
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
