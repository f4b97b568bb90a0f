//! The loop of the sandbox process, and the parsers that it forks.
//!
//! The sandbox drops all privileges before it reads a request, and each parser also loses the ability to fork. Neither
//! returns to its caller.

use super::{DESCRIBE_CONTAINER, GUNZIP, PARSER_SECONDS, filter, sys};
use crate::parser::{self, ADDRESSES_MAX, ParseReply, ParseRequest, PreadFile};
use crate::{container_details, gzip};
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

/// The maximum number of concurrent parsers. It exceeds the number that the probe uses, so a few hung parsers do no
/// harm.
pub(crate) const PARSERS_MAX: usize = 24;
/// The limit of a parser's address space.
const PARSER_MEMORY_BYTES: u64 = 512 << 20;
/// The limit of a parser's CPU time. On an emulated machine, node and libjvm need more than 2 s.
const PARSER_CPU_SECONDS: u64 = 8;
/// The CPU time limit for decompressing a log file. There is no wall-clock limit, because the process blocks while the
/// gateway is not reading.
const GUNZIP_CPU_SECONDS: u64 = 300;
/// The sandbox keeps only this descriptor and its control socket.
const STDERR: RawFd = 2;

/// Runs the sandbox's main loop until the probe exits.
pub(super) fn run(control: OwnedFd, parent: Pid) -> ! {
    if let Err(e) = drop_privileges(&control, parent) {
        let _ = writeln!(std::io::stderr(), "parser sandbox: {e}; exiting");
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
                    Task::Parse(parse_request) => parse(File::from(file), File::from(pipe), &parse_request),
                    Task::Gunzip(request) => gunzip(&File::from(file), File::from(pipe), &request),
                    Task::DescribeContainer(id) => describe_container(&File::from(file), File::from(pipe), &id),
                }
            }
            // The pipe closes without a reply, which the probe counts as a failure.
            Err(_) => {}
        }
    }
    exit(0)
}

enum Task {
    Parse(ParseRequest),
    Gunzip(gzip::Request),
    DescribeContainer(String),
}

fn task(bytes: &[u8]) -> Option<Task> {
    let addresses = |rest: &[u8]| rest.as_chunks().0.iter().map(|address| u64::from_le_bytes(*address)).collect();
    match bytes.split_first()? {
        (0, []) => Some(Task::Parse(ParseRequest::Layout)),
        (1, rest) => Some(Task::Parse(ParseRequest::Names(addresses(rest)))),
        (3, rest) => Some(Task::Parse(ParseRequest::PerfMap(addresses(rest)))),
        (5, rest) => Some(Task::Parse(ParseRequest::Pages(addresses(rest)))),
        (&GUNZIP, rest) => gzip::Request::decode(rest).map(Task::Gunzip),
        (&DESCRIBE_CONTAINER, id) => String::from_utf8(id.to_vec()).ok().map(Task::DescribeContainer),
        _ => None,
    }
}

fn drop_privileges(control: &OwnedFd, parent: Pid) -> Result<(), String> {
    fn step<E: std::fmt::Display>(what: &'static str) -> impl FnOnce(E) -> String {
        move |e| format!("{what}: {e}")
    }
    // The kernel delivers this signal because the sandbox has the same user as the probe. Otherwise the closed socket
    // stops the sandbox.
    prctl::set_pdeathsig(Signal::SIGKILL).map_err(step("failed to set the parent-death signal"))?;
    if getppid() != parent {
        return Err("the probe has already exited".into());
    }
    let _ = prctl::set_name(c"sandbox");
    // Ctrl-C is sent to the whole process group, but the sandbox must not exit before the probe.
    let mut ignored = SigSet::empty();
    for s in [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP] {
        ignored.add(s);
    }
    ignored.thread_block().map_err(step("failed to block signals"))?;
    for set in [CapSet::Ambient, CapSet::Inheritable, CapSet::Effective, CapSet::Permitted] {
        caps::clear(None, set).map_err(step("failed to drop capabilities"))?;
    }
    prctl::set_no_new_privs().map_err(step("failed to set no_new_privs"))?;
    prctl::set_dumpable(false).map_err(step("failed to make the process non-dumpable"))?;
    close_all_but(control.as_raw_fd()).map_err(step("failed to close inherited descriptors"))?;
    setrlimit(Resource::RLIMIT_CORE, 0, 0).map_err(step("failed to disable core dumps"))?;
    filter::lock_sandbox().map_err(step("failed to install the seccomp filter"))
}

fn close_all_but(keep: RawFd) -> std::io::Result<()> {
    let open: Vec<RawFd> = std::fs::read_dir("/proc/self/fd")?
        .filter_map(|e| e.ok()?.file_name().to_str()?.parse().ok())
        .filter(|fd| *fd != keep && *fd != STDERR)
        .collect();
    for fd in open {
        // One descriptor belonged to the directory listing and is already closed.
        let _ = nix::unistd::close(fd);
    }
    Ok(())
}

/// Sets the resource limits and installs the filter, or exits if that fails. Call it before reading the file.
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

fn describe_container(file: &File, mut pipe: File, id: &str) -> ! {
    nix::unistd::alarm::set(PARSER_SECONDS);
    confine(PARSER_CPU_SECONDS);
    exit(i32::from(container_details::serve(file, id, &mut pipe).is_err()))
}

fn parse(file: File, mut pipe: File, parse_request: &ParseRequest) -> ! {
    // The default action of SIGALRM terminates the process, even during a read.
    nix::unistd::alarm::set(PARSER_SECONDS);
    confine(PARSER_CPU_SECONDS);
    let answer = match PreadFile::new(file) {
        Ok(file) => {
            let cache = ReadCache::new(file);
            parser::parse_file(&cache, parse_request)
        }
        Err(e) => ParseReply::Rejected(e.to_string()),
    };
    let done = pipe.write_all(&answer.encode());
    exit(i32::from(done.is_err()))
}
