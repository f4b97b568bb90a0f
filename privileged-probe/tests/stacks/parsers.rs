//! Tests malicious files with real parser processes, including their resource limits and seccomp filter.

use crate::Test;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use probe::parser::{ParseReply, ParseRequest};
use probe::parser_sandbox::{PARSER_SECONDS, ParseFailure, ParserSandbox};
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

/// The number of mutations that are parsed in a real process. The unit tests run ten thousand through the same code.
const MUTATIONS: usize = 300;

pub(crate) fn tests<'a>(sandbox: &'a ParserSandbox, killed: ParserSandbox) -> Vec<Test<'a>> {
    vec![
        ("a_system_library_yields_rows_and_names", Box::new(|| valid_library(sandbox))),
        ("mutated_executables_never_crash_the_sandbox", Box::new(|| mutated(sandbox))),
        ("huge_truncated_and_empty_files_fail_in_time", Box::new(|| invalid_sizes(sandbox))),
        ("a_parser_is_killed_at_its_time_limit", Box::new(|| endless(sandbox))),
        ("the_sandbox_has_no_capabilities_and_no_inherited_files", Box::new(|| bare(sandbox))),
        ("only_regular_files_are_parsed", Box::new(|| irregular(sandbox))),
        ("a_killed_sandbox_is_detected_and_requests_fail", Box::new(move || death(killed))),
    ]
}

fn layout(sandbox: &ParserSandbox, file: &File) -> Result<ParseReply, ParseFailure> {
    sandbox.submit(&[(file, ParseRequest::Layout)]).remove(0)
}

fn temp(bytes: &[u8]) -> File {
    let mut file = tempfile::tempfile().expect("create a temporary file");
    file.write_all(bytes).expect("write the data");
    file
}

fn small_binary() -> Vec<u8> {
    std::fs::read("/usr/bin/true").or_else(|_| std::fs::read("/bin/true")).expect("read the `true` binary")
}

fn valid_library(sandbox: &ParserSandbox) {
    let maps = std::fs::read_to_string("/proc/self/maps").expect("read the file");
    let libc = maps
        .lines()
        .filter_map(|l| l.split_whitespace().nth(5))
        .find(|p| p.contains("libc.so"))
        .expect("libc should be mapped");
    let file = File::open(libc).expect("open the file");
    let Ok(ParseReply::Layout(layout)) = layout(sandbox, &file) else { panic!("expected a layout of libc") };
    assert!(layout.rows.len() > 10_000, "{} rows", layout.rows.len());
    let middle = u64::from(layout.rows[layout.rows.len() / 2].pc);
    let Ok(ParseReply::Names(names)) = sandbox.submit(&[(&file, ParseRequest::Names(vec![middle]))]).remove(0) else {
        panic!("expected a Names reply")
    };
    assert!(names.iter().all(|f| f.start <= middle && middle < f.end));
}

fn mutated(sandbox: &ParserSandbox) {
    let original = small_binary();
    let mut rng = fastrand::Rng::with_seed(1);
    let files: Vec<File> = (0..MUTATIONS)
        .map(|_| {
            let mut bytes = original.clone();
            for _ in 0..=rng.usize(..12) {
                let place = if rng.bool() { rng.usize(..512) } else { rng.usize(..bytes.len()) };
                bytes[place] = rng.u8(..);
            }
            if rng.usize(..10) == 0 {
                bytes.truncate(rng.usize(..bytes.len()));
            }
            temp(&bytes)
        })
        .collect();
    let before = sandbox.counts();
    let jobs: Vec<(&File, ParseRequest)> = files.iter().map(|f| (f, ParseRequest::Layout)).collect();
    let replies = sandbox.submit(&jobs);
    let after = sandbox.counts();
    assert!(after.alive, "the parser sandbox must survive every file");
    assert_eq!(after.parsers_run - before.parsers_run, MUTATIONS as u64);
    let lost = replies.iter().filter(|a| a.is_err()).count() as u64;
    assert_eq!((after.failed - before.failed) + (after.killed - before.killed), lost, "each failure should be counted");
    assert!(lost > 0 && lost < MUTATIONS as u64, "{lost} of {MUTATIONS} failed; expected some but not all");
    assert!(layout(sandbox, &temp(&original)).is_ok(), "the next valid file should be parsed");
}

fn invalid_sizes(sandbox: &ParserSandbox) {
    let original = small_binary();
    let endless = temp(&original);
    endless.set_len(1 << 40).expect("set the file's length");
    let cut = temp(&original[..original.len() / 3]);
    let empty = temp(b"");
    let replies = sandbox.submit(&[
        (&endless, ParseRequest::Layout),
        (&cut, ParseRequest::Layout),
        (&empty, ParseRequest::Names(vec![1, 2, 3])),
    ]);
    assert!(
        matches!(&replies[0], Err(ParseFailure::Rejected(why)) if why.contains("larger than 16 GiB")),
        "{:?}",
        replies[0]
    );
    assert!(replies[1].is_err(), "a truncated ELF file should fail");
    assert!(matches!(&replies[2], Err(ParseFailure::Rejected(_))));
}

/// Parses a small file whose unwind section takes hours to evaluate, because very many functions share one very long
/// preamble.
fn endless(sandbox: &ParserSandbox) {
    const FUNCTIONS: u32 = 60_000;
    const PREAMBLE: usize = 200_000;
    let mut frames = Vec::new();
    let mut cie = vec![0, 0, 0, 0, 1, 0, 1, 0x78, 16, 0x0c, 7, 8, 0x90, 1];
    // Each pair of DW_CFA_remember_state and DW_CFA_restore_state costs time but produces no row.
    for _ in 0..PREAMBLE {
        cie.extend_from_slice(&[0x0a, 0x0b]);
    }
    while cie.len() % 4 != 0 {
        cie.push(0);
    }
    frames.extend_from_slice(&(cie.len() as u32).to_le_bytes());
    frames.extend_from_slice(&cie);
    for n in 0..FUNCTIONS {
        let back = frames.len() as u32 + 4;
        frames.extend_from_slice(&20u32.to_le_bytes());
        frames.extend_from_slice(&back.to_le_bytes());
        frames.extend_from_slice(&(u64::from(n) * 16 + 0x1000).to_le_bytes());
        frames.extend_from_slice(&16u64.to_le_bytes());
    }
    frames.extend_from_slice(&[0; 4]);
    let file = temp(&elf_with(&frames));
    let before = sandbox.counts().killed;
    let begun = Instant::now();
    assert_eq!(layout(sandbox, &file), Err(ParseFailure::ParserDied));
    let took = begun.elapsed();
    assert!(took > Duration::from_millis(500), "{took:?}: the file was rejected before the time limit");
    assert!(took < Duration::from_secs(u64::from(PARSER_SECONDS) + 3), "{took:?}");
    // The kernel closes the pipe of a killed parser before the process becomes a zombie.
    testkit::eventually("the parser's exit", Duration::from_secs(30), || parsers_at_work() == 0);
    assert_eq!(sandbox.counts().killed, before + 1);
    assert!(sandbox.alive());
}

/// Builds a minimal ELF file with an `.eh_frame`: the header, section names, the section and three section headers.
fn elf_with(frames: &[u8]) -> Vec<u8> {
    let names = b"\0.eh_frame\0.shstrtab\0";
    let frames_at = 64 + names.len().next_multiple_of(8);
    let table_at = (frames_at + frames.len()).next_multiple_of(8);
    let mut out = vec![0x7f, b'E', b'L', b'F', 2, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    out.extend_from_slice(&[3, 0, 62, 0, 1, 0, 0, 0]);
    out.extend_from_slice(&[0; 16]);
    out.extend_from_slice(&(table_at as u64).to_le_bytes());
    out.extend_from_slice(&[0, 0, 0, 0, 64, 0, 56, 0, 0, 0, 64, 0, 3, 0, 2, 0]);
    out.extend_from_slice(names);
    out.resize(frames_at, 0);
    out.extend_from_slice(frames);
    out.resize(table_at + 64, 0);
    for (name, kind, at, len) in [(1u32, 1u32, frames_at, frames.len()), (11, 3, 64, names.len())] {
        out.extend_from_slice(&name.to_le_bytes());
        out.extend_from_slice(&kind.to_le_bytes());
        for word in [0u64, 0, at as u64, len as u64, 0, 1, 0] {
            out.extend_from_slice(&word.to_le_bytes());
        }
    }
    out
}

fn children(parent: u32) -> Vec<u32> {
    let stat = |pid: u32| std::fs::read_to_string(format!("/proc/{pid}/stat")).ok();
    let ppid = |text: &str| text.rsplit(')').next()?.split_whitespace().nth(1)?.parse::<u32>().ok();
    std::fs::read_dir("/proc")
        .expect("list the directory")
        .filter_map(|e| e.ok()?.file_name().to_str()?.parse::<u32>().ok())
        .filter(|pid| stat(*pid).and_then(|t| ppid(&t)) == Some(parent))
        .collect()
}

fn sandboxes() -> Vec<u32> {
    let named = |pid: &u32| std::fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|c| c.trim() == "sandbox");
    children(std::process::id()).into_iter().filter(named).collect()
}

/// Returns the number of parsers that have not exited.
fn parsers_at_work() -> usize {
    let works = |pid: &u32| {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        stat.contains("(parser)") && !stat.contains("(parser) Z")
    };
    sandboxes().into_iter().flat_map(children).filter(works).count()
}

fn bare(sandbox: &ParserSandbox) {
    assert!(sandbox.alive());
    let found = sandboxes();
    assert!(!found.is_empty());
    for pid in found {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("read the file");
        let field = |name: &str| status.lines().find_map(|l| l.strip_prefix(name)).unwrap_or("?").trim().to_owned();
        for set in ["CapInh:", "CapPrm:", "CapEff:", "CapAmb:"] {
            assert_eq!(field(set), "0000000000000000", "{set}");
        }
        assert_eq!((field("NoNewPrivs:").as_str(), field("Seccomp:").as_str()), ("1", "2"));
        let fds = std::fs::read_dir(format!("/proc/{pid}/fd")).map(|d| d.count());
        // If the descriptors cannot be listed, the process is not dumpable, which is also fine.
        assert!(fds.is_err() || fds.is_ok_and(|n| n == 2), "only stderr and the socket should be open");
    }
}

fn irregular(sandbox: &ParserSandbox) {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    for file in [File::open("/dev/zero").expect("open the file"), File::open(dir.path()).expect("open the directory")] {
        assert!(matches!(layout(sandbox, &file), Err(ParseFailure::Rejected(_))));
    }
    let writable = temp(&small_binary());
    assert!(layout(sandbox, &writable).is_ok());
    let mut first = [0; 4];
    writable.read_exact_at(&mut first, 0).expect("read the file");
    assert_eq!(&first, b"\x7fELF", "the parser must not modify the file");
}

fn death(killed: ParserSandbox) {
    assert!(killed.alive());
    // The second sandbox was started later, so it has the higher PID.
    let pid = sandboxes().into_iter().max().expect("a sandbox should be running");
    kill(Pid::from_raw(pid as i32), Signal::SIGKILL).expect("send the signal");
    let mut fds = [PollFd::new(killed.exit_fd(), PollFlags::empty())];
    let woken = poll(&mut fds, PollTimeout::from(10_000u16)).expect("poll the descriptor");
    assert_eq!(woken, 1, "the descriptor should report a hang-up when the sandbox exits");
    assert!(!killed.alive());
    let file = temp(&small_binary());
    assert_eq!(layout(&killed, &file), Err(ParseFailure::SandboxGone));
    assert!(!killed.counts().alive);
}
