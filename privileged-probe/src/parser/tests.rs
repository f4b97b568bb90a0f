//! Tests of the parser: rows compared with gimli's, names, segments, and malicious files.

#[path = "../../../unprivileged-gateway/fuzz/bodies/elf.rs"]
mod fuzz;

use super::*;
use ebpf_abi::{RBP_AT_RBP, RBP_LOST, UnwindRow, UnwindRule};
use gimli::{CfaRule, EhFrame, EndianSlice, Reader, RegisterRule, UnwindContext, X86_64};
use std::path::PathBuf;
use testkit::skip;

fn read(path: &str) -> Vec<u8> {
    std::fs::read(path).unwrap_or_else(|e| panic!("{path}: {e}"))
}

fn layout_of(bytes: &[u8]) -> Layout {
    match parse_file(bytes, &ParseRequest::Layout) {
        ParseReply::Layout(layout) => layout,
        other => panic!("expected a layout, got {other:?}"),
    }
}

/// Returns the path of the C library that this test has loaded.
fn libc_path() -> String {
    let maps = std::fs::read_to_string("/proc/self/maps").expect("read the file");
    maps.lines()
        .filter_map(|l| l.split_whitespace().nth(5))
        .find(|p| p.contains("libc.so"))
        .expect("libc should be mapped")
        .to_owned()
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
fn rows_of_the_c_library_match_gimli_at_every_address() {
    let bytes = read(&libc_path());
    let (compared, unsupported) = compare_with_gimli(&bytes);
    assert!(compared > 500_000, "{compared} addresses");
    assert!(unsupported * 1000 < compared, "{unsupported} of {compared} unsupported");
}

#[test]
fn rows_of_this_program_match_gimli_at_every_address() {
    let (compared, _) = compare_with_gimli(&read("/proc/self/exe"));
    assert!(compared > 500_000, "{compared} addresses");
}

#[test]
fn rows_of_python_match_gimli_at_every_address() {
    let Some(path) = ["/usr/bin/python3", "/usr/local/bin/python3"].into_iter().find(|p| PathBuf::from(p).exists())
    else {
        return skip("rows of python", "python3 is missing; apt-get install python3");
    };
    let (compared, _) = compare_with_gimli(&read(path));
    assert!(compared > 1000, "{compared} addresses");
}

#[test]
fn rows_of_hand_written_ciphers_match_gimli_at_every_address() {
    let Some(path) = ["/usr/lib/x86_64-linux-gnu/libcrypto.so.3", "/usr/lib64/libcrypto.so.3"]
        .into_iter()
        .find(|p| PathBuf::from(p).exists())
    else {
        return skip("rows of ciphers", "libcrypto.so.3 is missing; apt-get install libssl3");
    };
    let bytes = read(path);
    let (compared, _) = compare_with_gimli(&bytes);
    assert!(compared > 100_000, "{compared} addresses");
    let deref = layout_of(&bytes).rows.iter().filter(|r| r.kind == UnwindRule::RspDeref as u8).count();
    assert!(deref > 20, "only {deref} rows are of kind RspDeref");
}

#[test]
fn frames_of_half_a_megabyte_have_rows_too() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let source = dir.path().join("a.c");
    let out = dir.path().join("a");
    let text = "void use(void *); __attribute__((noinline)) void use(void *p) { __asm__(\"\" :: \"r\"(p) : \
        \"memory\"); }\n\
        int main(void) { char big[536632]; use(big); return big[5]; }";
    std::fs::write(&source, text).expect("write the file");
    let run =
        std::process::Command::new("gcc").args(["-O1", "-fomit-frame-pointer", "-o"]).arg(&out).arg(&source).status();
    if !run.is_ok_and(|s| s.success()) {
        return skip("rows of large frames", "gcc is missing; apt-get install gcc");
    }
    let bytes = std::fs::read(&out).expect("read the file");
    let far = layout_of(&bytes).rows.iter().filter(|r| r.kind >= ebpf_abi::RSP_FAR).count();
    assert!(far > 0, "no row has a frame above 256 KiB");
    compare_with_gimli(&bytes);
}

#[test]
fn rows_are_ascending_and_include_end_signal_and_plt_rules() {
    let layout = layout_of(&read("/proc/self/exe"));
    assert!(layout.rows.is_sorted_by(|a, b| a.pc < b.pc));
    assert!(layout.rows.iter().any(|r| r.kind == UnwindRule::End as u8), "_start should have an End row");
    assert!(!layout.build_id.is_empty());
    let libc = layout_of(&read(&libc_path()));
    assert!(libc.rows.iter().any(|r| r.kind == UnwindRule::Signal as u8), "__restore_rt should have a Signal row");
    assert!(libc.rows.iter().any(|r| r.kind == UnwindRule::Plt as u8), "libc should have Plt rows");
}

#[test]
fn symbols_give_names_and_stripped_code_gives_function_starts() {
    let exe = read("/proc/self/exe");
    let own = symbols_give_names_and_stripped_code_gives_function_starts as fn() as usize as u64;
    let bias = own_bias();
    let ParseReply::Names(found) = parse_file(&exe[..], &ParseRequest::Names(vec![own - bias + 1])) else {
        panic!("expected a Names reply")
    };
    assert_eq!(found.len(), 1);
    assert!(found[0].name.ends_with("symbols_give_names_and_stripped_code_gives_function_starts"), "{found:?}");
    assert!(found[0].start <= own - bias && own - bias < found[0].end);
    let libc = read(&libc_path());
    let rows = layout_of(&libc).rows;
    let some: Vec<u64> = rows.iter().step_by(rows.len() / 500).map(|r| u64::from(r.pc)).collect();
    let ParseReply::Names(found) = parse_file(&libc[..], &ParseRequest::Names(some)) else {
        panic!("expected a Names reply")
    };
    assert!(found.iter().any(|f| f.name.is_empty()), "static functions of a stripped library should have no name");
    assert!(found.iter().any(|f| !f.name.is_empty()), "exported functions should have a name");
    assert!(found.iter().all(|f| f.start < f.end));
}

/// Returns this program's load bias, which is the run-time address minus the ELF address.
fn own_bias() -> u64 {
    let exe = std::fs::read_link("/proc/self/exe").expect("read the symlink");
    let maps = std::fs::read_to_string("/proc/self/maps").expect("read the file");
    let first = maps.lines().find(|l| l.ends_with(&*exe.to_string_lossy())).expect("the test binary should be mapped");
    u64::from_str_radix(first.split('-').next().expect("the line should begin with an address"), 16)
        .expect("parse the hexadecimal number")
}

/// Returns a small system binary, so that ten thousand mutations of it take only seconds.
fn small_binary() -> Vec<u8> {
    let path = std::env::var_os("PATH").expect("PATH should be set");
    std::env::split_paths(&path)
        .find_map(|dir| std::fs::read(dir.join("true")).ok())
        .expect("`true` should be on the PATH")
}

#[test]
fn ten_thousand_mutations_of_a_system_binary_never_cause_a_panic() {
    let original = small_binary();
    let elf = parse(&original[..]).expect("parse the ELF file");
    // Three quarters of the mutations hit the headers and the unwind section, where they matter most.
    let (at, len) =
        elf.section_by_name(".eh_frame").and_then(|s| s.file_range()).expect(".eh_frame should have a file range");
    let table = elf.elf_header().e_shoff.get(LittleEndian) as usize;
    let mut rng = fastrand::Rng::with_seed(1);
    let mut parsed = 0;
    for round in 0..10_000 {
        let mut bytes = original.clone();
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
    let original = small_binary();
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

#[test]
fn only_the_executable_segment_is_reported_for_gnu_ld_and_lld_alike() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let source = dir.path().join("a.c");
    std::fs::write(&source, "int main(void){return 0;}").expect("write the file");
    for (linker, package) in [("bfd", "binutils"), ("lld", "lld")] {
        let out = dir.path().join(linker);
        let run = std::process::Command::new("gcc")
            .args(["-O2", &format!("-fuse-ld={linker}"), "-o"])
            .arg(&out)
            .arg(&source)
            .output();
        if !run.is_ok_and(|r| r.status.success()) {
            skip(
                &format!("segments of {linker}"),
                &format!("gcc or the linker is missing; apt-get install gcc {package}"),
            );
            continue;
        }
        let bytes = std::fs::read(&out).expect("read the file");
        let layout = layout_of(&bytes);
        let text = parse(&bytes[..])
            .expect("parse the ELF file")
            .section_by_name(".text")
            .map(|s| s.address())
            .expect("the file should have .text");
        assert_eq!(layout.segments.len(), 1, "{linker}");
        let s = layout.segments[0];
        assert!((s.address..s.address + s.size).contains(&text), "{linker}: {s:?} does not contain .text at {text:#x}");
    }
}
