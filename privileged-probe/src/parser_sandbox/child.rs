//! The loop of the sandbox process, and the parsers that it forks.
//!
//! The sandbox drops all rights before it reads a request; each parser also loses the right to fork. Neither returns.

use super::{GUNZIP, PARSER_SECONDS, filter, sys};
use crate::gzip;
use crate::parser::{self, ADDRESSES_MAX, ParseReply, ParseRequest, PreadFile};
use caps::CapSet;
use nix::sys::prctl;
use nix::sys::resource::{Resource, setrlimit};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, getppid};
use object::read::ReadCache;
use std::fs::File;
use std::io::Write;
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::process::exit;

/// Parsers that may exist at one time; more than the probe uses concurrently, so that a few that hang do no harm.
pub(crate) const PARSERS_MAX: usize = 24;
/// Address space of a parser, bytes.
const PARSER_MEMORY_BYTES: u64 = 512 << 20;
/// Processor time of a parser, seconds. On an emulated machine node and libjvm need more than 2.
const PARSER_CPU_SECONDS: u64 = 8;
/// The same for decompressing a log file. It has no wall-clock limit: it blocks for as long as the gateway does not read.
const GUNZIP_CPU_SECONDS: u64 = 300;
/// The sandbox keeps only this descriptor and its control socket.
const STDERR: RawFd = 2;

/// The sandbox's main loop. Ends with the probe.
pub(super) fn run(control: OwnedFd, parent: Pid) -> ! {
    if let Err(e) = drop_privileges(&control, parent) {
        let _ = writeln!(std::io::stderr(), "parser sandbox: {e}; no parser is started");
        exit(1);
    }
    let mut alive = 0usize;
    let mut buffer = vec![0; 1 + ADDRESSES_MAX * 8];
    while let Some((len, fds)) = sys::receive(control.as_fd(), &mut buffer) {
        while let Ok(WaitStatus::Exited(..) | WaitStatus::Signaled(..)) = waitpid(None, Some(WaitPidFlag::WNOHANG)) {
            alive = alive.saturating_sub(1);
        }
        let Ok([file, pipe]) = <[OwnedFd; 2]>::try_from(fds) else { continue };
        let Some(task) = buffer.get(..len).and_then(task) else { continue };
        if alive >= PARSERS_MAX {
            continue;
        }
        match sys::fork() {
            Ok(Some(_)) => alive += 1,
            Ok(None) => {
                drop(control);
                match task {
                    Task::Parse(question) => parse(File::from(file), File::from(pipe), &question),
                    Task::Gunzip(request) => gunzip(&File::from(file), File::from(pipe), &request),
                }
            }
            // The pipe closes without an answer, which the probe counts.
            Err(_) => {}
        }
    }
    exit(0)
}

enum Task {
    Parse(ParseRequest),
    Gunzip(gzip::Request),
}

fn task(bytes: &[u8]) -> Option<Task> {
    let addresses = |rest: &[u8]| rest.as_chunks().0.iter().map(|address| u64::from_le_bytes(*address)).collect();
    match bytes.split_first()? {
        (0, []) => Some(Task::Parse(ParseRequest::Layout)),
        (1, rest) => Some(Task::Parse(ParseRequest::Names(addresses(rest)))),
        (3, rest) => Some(Task::Parse(ParseRequest::PerfMap(addresses(rest)))),
        (&GUNZIP, rest) => gzip::Request::decode(rest).map(Task::Gunzip),
        _ => None,
    }
}

fn drop_privileges(control: &OwnedFd, parent: Pid) -> Result<(), String> {
    fn step<E: std::fmt::Display>(what: &'static str) -> impl FnOnce(E) -> String {
        move |e| format!("{what}: {e}")
    }
    // Same user as the probe, so that the kernel may deliver this when the probe dies. As a fallback, the socket closes.
    prctl::set_pdeathsig(Signal::SIGKILL).map_err(step("setting the signal that ends it with the probe"))?;
    if getppid() != parent {
        return Err("the probe is gone already".into());
    }
    let _ = prctl::set_name(c"sandbox");
    // A Ctrl-C goes to the whole group; the sandbox ends when the probe does, not before.
    let mut ignored = SigSet::empty();
    [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP].into_iter().for_each(|s| ignored.add(s));
    ignored.thread_block().map_err(step("leaving signals to the probe"))?;
    for set in [CapSet::Ambient, CapSet::Inheritable, CapSet::Effective, CapSet::Permitted] {
        caps::clear(None, set).map_err(step("giving up capabilities"))?;
    }
    prctl::set_no_new_privs().map_err(step("setting no_new_privs"))?;
    prctl::set_dumpable(false).map_err(step("closing the process to debuggers"))?;
    close_all_but(control.as_raw_fd()).map_err(step("closing what was inherited"))?;
    setrlimit(Resource::RLIMIT_CORE, 0, 0).map_err(step("limiting core files"))?;
    filter::lock_sandbox().map_err(step("locking in"))
}

fn close_all_but(keep: RawFd) -> std::io::Result<()> {
    let open: Vec<RawFd> = std::fs::read_dir("/proc/self/fd")?
        .filter_map(|e| e.ok()?.file_name().to_str()?.parse().ok())
        .filter(|fd| *fd != keep && *fd != STDERR)
        .collect();
    for fd in open {
        // One of them is the listing itself, closed already.
        let _ = nix::unistd::close(fd);
    }
    Ok(())
}

/// Sets the limits, then the filter, before a byte of the file is read. Ends the process if that fails.
fn confine(cpu_seconds: u64) {
    let limited = prctl::set_pdeathsig(Signal::SIGKILL)
        .and_then(|()| prctl::set_name(c"parser"))
        .and_then(|()| setrlimit(Resource::RLIMIT_AS, PARSER_MEMORY_BYTES, PARSER_MEMORY_BYTES))
        .and_then(|()| setrlimit(Resource::RLIMIT_CPU, cpu_seconds, cpu_seconds));
    if limited.is_err() || filter::lock_parser().is_err() {
        exit(1);
    }
}

fn gunzip(file: &File, mut pipe: File, request: &gzip::Request) -> ! {
    confine(GUNZIP_CPU_SECONDS);
    exit(i32::from(gzip::serve(file, request, &mut pipe).is_err()))
}

fn parse(file: File, mut pipe: File, question: &ParseRequest) -> ! {
    // The alarm's default action ends the process, also in the middle of a read.
    nix::unistd::alarm::set(PARSER_SECONDS);
    confine(PARSER_CPU_SECONDS);
    let answer = match PreadFile::new(file) {
        Ok(file) => {
            let cache = ReadCache::new(file);
            parser::answer(&cache, question)
        }
        Err(e) => ParseReply::Rejected(e.to_string()),
    };
    let done = pipe.write_all(&answer.encode());
    exit(i32::from(done.is_err()))
}
