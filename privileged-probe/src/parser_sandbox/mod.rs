//! The parser sandbox: a process without privileges that forks one parser for each request.
//!
//! The sandbox is forked before the probe has threads, and keeps only its socket. A request carries two descriptors:
//! the read-only file and a pipe for the reply. Replies have a size limit and a timeout and are validated
//! ([`crate::parser::wire`]), and failures are counted. A parser that hangs in a file system cannot be killed. Once
//! [`child::PARSERS_MAX`] parsers hang, no more files are parsed.

pub(crate) mod child;
pub(crate) mod filter;
pub(crate) mod sys;

use crate::gzip;
use crate::parser::wire::{ParseReply, REPLY_BYTES_MAX};
use crate::parser::{ADDRESSES_MAX, ParseRequest};
use nix::fcntl::OFlag;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{AddressFamily, ControlMessage, MsgFlags, SockFlag, SockType, sendmsg, socketpair};
use nix::unistd::pipe2;
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, IoSlice, Read};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use thiserror::Error;

/// A parser's wall-clock limit, enforced by an alarm. It exceeds the CPU limit in [`child`], because a valid file can
/// take a long time in a throttled pod or on a busy node.
pub const PARSER_SECONDS: u32 = 10;
/// How long the probe waits for a reply: the parser's limit, and a margin for a busy machine.
const REPLY_TIMEOUT: Duration = Duration::from_secs(PARSER_SECONDS as u64 + 2);
const IN_FLIGHT_MAX: usize = 4;
/// The size of one read from a reply pipe.
const CHUNK_BYTES: usize = 64 * 1024;

/// The byte that precedes a [`gzip::Request`].
const GUNZIP: u8 = 2;
/// The byte that precedes the ID of a container.
const DESCRIBE_CONTAINER: u8 = 4;

/// Parses files for the log reader in isolation, so that a malicious file can do no harm. Each method returns the
/// non-blocking read end of the pipe to which the reply is written.
pub trait Sandbox: Send + Sync {
    /// Runs [`gzip::serve`].
    fn gunzip(&self, file: &File, request: &gzip::Request) -> io::Result<File>;
    /// Runs [`crate::container_details::serve`].
    fn describe_container(&self, file: &File, id: &str) -> io::Result<File>;
}

/// The reason why a request has no result.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ParseFailure {
    /// The parser rejected the file, for example because it is not an ELF file or is too large.
    #[error("{0}")]
    Rejected(String),
    /// The parser crashed, exceeded its time or memory limit, or wrote an invalid reply.
    #[error("the parser crashed or was killed")]
    ParserDied,
    #[error("the parser sandbox has exited")]
    SandboxGone,
}

/// The probe's handle to the sandbox process.
#[derive(Debug)]
pub struct ParserSandbox {
    control: OwnedFd,
    run: AtomicU64,
    failed: AtomicU64,
    killed: AtomicU64,
}

impl ParserSandbox {
    /// Forks the sandbox. Call it while the process has only one thread, and before opening anything that the sandbox
    /// must not see. Fails if the socket or the process cannot be created.
    pub fn start() -> io::Result<ParserSandbox> {
        let flags = SockFlag::SOCK_CLOEXEC;
        let (control, theirs) = socketpair(AddressFamily::Unix, SockType::SeqPacket, None, flags)?;
        let parent = nix::unistd::getpid();
        if sys::fork()?.is_none() {
            drop(control);
            child::run(theirs, parent);
        }
        Ok(ParserSandbox { control, run: AtomicU64::new(0), failed: AtomicU64::new(0), killed: AtomicU64::new(0) })
    }

    /// Returns a handle without a sandbox process, for tests that send no request.
    #[cfg(test)]
    pub(crate) fn disconnected() -> ParserSandbox {
        let (control, _) = socketpair(AddressFamily::Unix, SockType::SeqPacket, None, SockFlag::SOCK_CLOEXEC)
            .expect("create a socket pair");
        ParserSandbox { control, run: AtomicU64::new(0), failed: AtomicU64::new(0), killed: AtomicU64::new(0) }
    }

    /// Returns a descriptor that reports `POLLHUP` once the sandbox has exited, and is never readable before.
    pub fn exit_fd(&self) -> BorrowedFd<'_> {
        self.control.as_fd()
    }

    pub fn alive(&self) -> bool {
        let mut fds = [PollFd::new(self.control.as_fd(), PollFlags::empty())];
        !matches!(poll(&mut fds, PollTimeout::ZERO), Ok(1..))
    }

    /// Returns the counters for the probe's status.
    pub fn counts(&self) -> ipc::ParserSandboxStatus {
        ipc::ParserSandboxStatus {
            alive: self.alive(),
            parsers_run: self.run.load(Ordering::Relaxed),
            failed: self.failed.load(Ordering::Relaxed),
            killed: self.killed.load(Ordering::Relaxed),
        }
    }

    /// Parses several files, a few at a time; results are in the order of the requests.
    pub fn submit(&self, jobs: &[(&File, ParseRequest)]) -> Vec<Result<ParseReply, ParseFailure>> {
        let mut out: Vec<Result<ParseReply, ParseFailure>> =
            jobs.iter().map(|_| Err(ParseFailure::ParserDied)).collect();
        let mut waiting: VecDeque<usize> = (0..jobs.len()).collect();
        let mut context = ParserRequests::default();
        while !waiting.is_empty() || context.in_flight() > 0 {
            while context.in_flight() < IN_FLIGHT_MAX
                && let Some(job) = waiting.pop_front()
                && let Some((file, parse_request)) = jobs.get(job)
            {
                context.submit(self, job, file, parse_request);
            }
            for (job, done) in context.wait(self, REPLY_TIMEOUT) {
                if let Some(slot) = out.get_mut(job) {
                    *slot = done;
                }
            }
        }
        out
    }

    fn count(&self, done: &Result<ParseReply, ParseFailure>) {
        match done {
            Ok(_) => {}
            Err(ParseFailure::Rejected(_)) => _ = self.failed.fetch_add(1, Ordering::Relaxed),
            Err(ParseFailure::ParserDied | ParseFailure::SandboxGone) => {
                _ = self.killed.fetch_add(1, Ordering::Relaxed)
            }
        }
    }

    fn send(&self, file: &File, message: &[u8]) -> nix::Result<File> {
        let (mine, theirs) = pipe2(OFlag::O_CLOEXEC)?;
        nix::fcntl::fcntl(&mine, nix::fcntl::FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
        let fds = [file.as_raw_fd(), theirs.as_raw_fd()];
        let flags = MsgFlags::MSG_NOSIGNAL;
        let rights = [ControlMessage::ScmRights(&fds)];
        sendmsg::<()>(self.control.as_raw_fd(), &[IoSlice::new(message)], &rights, flags, None)?;
        Ok(File::from(mine))
    }
}

impl Sandbox for ParserSandbox {
    fn describe_container(&self, file: &File, id: &str) -> io::Result<File> {
        Ok(self.send(file, &[&[DESCRIBE_CONTAINER], id.as_bytes()].concat())?)
    }

    fn gunzip(&self, file: &File, request: &gzip::Request) -> io::Result<File> {
        let pipe = self.send(file, &[&[GUNZIP], &request.encode()[..]].concat())?;
        // A pipe that holds a whole chunk saves wake-ups, but the default size also works.
        let _ = nix::fcntl::fcntl(&pipe, nix::fcntl::FcntlArg::F_SETPIPE_SZ(512 << 10));
        Ok(pipe)
    }
}

/// Encodes a request as its kind followed by its addresses.
fn request(parse_request: &ParseRequest) -> Vec<u8> {
    let (kind, addresses): (u8, &[u64]) = match parse_request {
        ParseRequest::Layout => (0, &[]),
        ParseRequest::Names(addresses) => (1, addresses),
        ParseRequest::PerfMap(addresses) => (3, addresses),
        ParseRequest::Pages(offsets) => (5, offsets),
    };
    std::iter::once(kind).chain(addresses.iter().take(ADDRESSES_MAX).flat_map(|a| a.to_le_bytes())).collect()
}

/// The requests in flight, each with a tag chosen by the caller. Replies arrive in any order.
#[derive(Debug)]
pub struct ParserRequests<T> {
    running: Vec<(T, Running)>,
    /// Requests that could not be sent.
    lost: Vec<T>,
}

impl<T> Default for ParserRequests<T> {
    fn default() -> ParserRequests<T> {
        ParserRequests { running: Vec::new(), lost: Vec::new() }
    }
}

impl<T> ParserRequests<T> {
    /// Returns the number of requests whose result has not been collected.
    pub fn in_flight(&self) -> usize {
        self.running.len() + self.lost.len()
    }

    /// Whether another request may be sent.
    pub fn has_capacity(&self) -> bool {
        self.in_flight() < IN_FLIGHT_MAX
    }

    pub fn submit(&mut self, sandbox: &ParserSandbox, name: T, file: &File, parse_request: &ParseRequest) {
        sandbox.run.fetch_add(1, Ordering::Relaxed);
        match sandbox.send(file, &request(parse_request)) {
            Ok(pipe) => self.running.push((name, Running { pipe, bytes: Vec::new(), begun: Instant::now() })),
            Err(_) => self.lost.push(name),
        }
    }

    /// Returns the completed replies; waits at most `at_most` for the first.
    pub fn wait(&mut self, sandbox: &ParserSandbox, at_most: Duration) -> Vec<(T, Result<ParseReply, ParseFailure>)> {
        if self.lost.is_empty() && !self.running.is_empty() {
            let left = self.running.iter().map(|(_, r)| REPLY_TIMEOUT.saturating_sub(r.begun.elapsed())).min();
            let left = left.unwrap_or_default().min(at_most);
            let mut fds: Vec<PollFd<'_>> =
                self.running.iter().map(|(_, r)| PollFd::new(r.pipe.as_fd(), PollFlags::POLLIN)).collect();
            // Every parser is checked, whatever poll returned.
            let _ = poll(&mut fds, PollTimeout::try_from(left).unwrap_or(PollTimeout::MAX));
        }
        let mut done: Vec<(T, Result<ParseReply, ParseFailure>)> =
            self.lost.drain(..).map(|name| (name, Err(ParseFailure::SandboxGone))).collect();
        for (name, mut running) in std::mem::take(&mut self.running) {
            match running.advance() {
                Some(reply) => done.push((name, reply)),
                None => self.running.push((name, running)),
            }
        }
        for (_, reply) in &done {
            sandbox.count(reply);
        }
        done
    }
}

#[derive(Debug)]
struct Running {
    pipe: File,
    bytes: Vec<u8>,
    begun: Instant,
}

impl Running {
    /// Reads the available bytes, and returns the result once the request is complete.
    fn advance(&mut self) -> Option<Result<ParseReply, ParseFailure>> {
        let mut chunk = [0; CHUNK_BYTES];
        loop {
            match self.pipe.read(&mut chunk) {
                Ok(0) => return Some(decode(&self.bytes)),
                Ok(n) if self.bytes.len() + n > REPLY_BYTES_MAX => return Some(Err(ParseFailure::ParserDied)),
                Ok(n) => self.bytes.extend_from_slice(chunk.get(..n).unwrap_or_default()),
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => break,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return Some(Err(ParseFailure::ParserDied)),
            }
        }
        (self.begun.elapsed() >= REPLY_TIMEOUT).then_some(Err(ParseFailure::ParserDied))
    }
}

fn decode(bytes: &[u8]) -> Result<ParseReply, ParseFailure> {
    match ParseReply::decode(bytes) {
        Ok(ParseReply::Rejected(why)) => Err(ParseFailure::Rejected(why)),
        Ok(reply) => Ok(reply),
        Err(_) => Err(ParseFailure::ParserDied),
    }
}
