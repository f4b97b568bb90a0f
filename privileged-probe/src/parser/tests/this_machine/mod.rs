//! Parses this machine's own libraries, and what its compiler and linkers produce. The flake does not run these tests.

mod languages;

use super::*;
use std::path::PathBuf;
use testkit::skip;

fn read(path: &str) -> Vec<u8> {
    std::fs::read(path).unwrap_or_else(|e| panic!("{path}: {e}"))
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

#[test]
#[ignore = "slow"]
fn rows_of_the_c_library_match_gimli_at_every_address() {
    let bytes = read(&libc_path());
    let (compared, unsupported) = compare_with_gimli(&bytes);
    assert!(compared > 500_000, "{compared} addresses");
    assert!(unsupported * 1000 < compared, "{unsupported} of {compared} unsupported");
}

#[test]
#[ignore = "slow"]
fn rows_of_this_program_match_gimli_at_every_address() {
    let (compared, _) = compare_with_gimli(&read("/proc/self/exe"));
    assert!(compared > 500_000, "{compared} addresses");
}

#[test]
#[ignore = "slow"]
fn rows_of_python_match_gimli_at_every_address() {
    let Some(path) = ["/usr/bin/python3", "/usr/local/bin/python3"].into_iter().find(|p| PathBuf::from(p).exists())
    else {
        return skip("rows of python", "python3 is missing; apt-get install python3");
    };
    let (compared, _) = compare_with_gimli(&read(path));
    assert!(compared > 1000, "{compared} addresses");
}

#[test]
#[ignore = "slow"]
fn every_rule_of_hand_written_ciphers_is_supported_and_matches_gimli() {
    let multiarch = format!("/usr/lib/{}-linux-gnu/libcrypto.so.3", std::env::consts::ARCH);
    let Some(path) = [&multiarch, "/usr/lib64/libcrypto.so.3"].into_iter().find(|p| PathBuf::from(p).exists()) else {
        return skip("rows of ciphers", "libcrypto.so.3 is missing; apt-get install libssl3");
    };
    let (compared, unsupported) = compare_with_gimli(&read(path));
    assert!(compared > 100_000 && unsupported == 0, "{unsupported} of {compared} addresses are unsupported");
}

#[test]
#[ignore = "slow"]
fn rows_of_the_c_library_for_arm64_match_gimli_at_every_address() {
    let paths = ["/usr/aarch64-linux-gnu/lib/libc.so.6", "/usr/lib/aarch64-linux-gnu/libc.so.6"];
    let Some(path) = paths.into_iter().find(|p| PathBuf::from(p).exists()) else {
        return skip("rows for arm64", "its C library is missing; apt-get install libc6-arm64-cross");
    };
    let (compared, unsupported) = compare_with_gimli(&read(path));
    assert!(compared > 500_000 && unsupported * 1000 < compared, "{unsupported} of {compared} unsupported");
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
    let Ok(status) = run else { return skip("rows of large frames", "gcc is missing; apt-get install gcc") };
    assert!(status.success(), "the program does not compile");

    let bytes = std::fs::read(&out).expect("read the file");
    let far = layout_of(&bytes).rows.iter().filter(|r| r.rule.offset > 500_000).count();
    assert!(far > 0, "no row has a frame above 256 KiB");
    compare_with_gimli(&bytes);
}

#[test]
#[cfg(target_arch = "x86_64")]
fn rows_are_ascending_and_include_end_signal_and_plt_rules() {
    let layout = layout_of(&read("/proc/self/exe"));
    assert!(layout.rows.is_sorted_by(|a, b| a.pc < b.pc));
    assert!(layout.rows.iter().any(|r| r.rule.kind == RuleKind::End), "_start should have an End row");
    let libc = layout_of(&read(&libc_path()));
    assert!(libc.rows.iter().any(|r| r.rule.kind == RuleKind::Signal), "__restore_rt should have a Signal row");
    assert!(libc.rows.iter().any(|r| r.rule.kind == RuleKind::Plt), "libc should have Plt rows");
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
#[ignore = "slow"]
fn ten_thousand_mutations_of_a_system_binary_never_cause_a_panic() {
    parse_mutations_of(&small_binary());
}

#[test]
#[ignore = "slow"]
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
