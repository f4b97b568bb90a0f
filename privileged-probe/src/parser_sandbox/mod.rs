//! The parser sandbox: a process without privileges that forks one parser for each request.
//!
//! It is forked before the probe has threads, and keeps only its socket. A request carries two descriptors: the file, read-only, and a
//! pipe for the reply. Replies are read with a size limit and a deadline and validated ([`crate::parser::wire`]); failures are counted.
//! Limitation: a parser that hangs in a file system cannot be killed; beyond [`child::PARSERS_MAX`] of them no file is parsed.

pub(crate) mod child;
pub(crate) mod filter;
pub(crate) mod sys;

use crate::gzip;
use crate::parser::wire::{ANSWER_BYTES_MAX, ParseReply};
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

/// A parser's wall-clock limit, seconds; an alarm ends it. More than its CPU limit ([`child`]): in a pod with little CPU, or on a busy node, a valid
/// file takes long.
pub const PARSER_SECONDS: u32 = 10;
/// How long the probe waits for a reply: the parser's limit, and a margin for a busy machine.
const ANSWER_WITHIN: Duration = Duration::from_secs(PARSER_SECONDS as u64 + 2);
/// Maximum number of concurrent requests.
const IN_FLIGHT_MAX: usize = 4;
/// How much is read from a pipe at a time, bytes.
const CHUNK_BYTES: usize = 64 * 1024;

/// First byte of a [`gzip::Request`].
const GUNZIP: u8 = 2;

/// Why there is no answer.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ParseFailure {
    /// The parser rejected the file: not an ELF file, too large, ...
    #[error("{0}")]
    Rejected(String),
    /// The parser died, was ended for time or memory, or wrote an invalid reply.
    #[error("its parser died or was ended")]
    ParserDied,
    /// The sandbox is gone.
    #[error("the parser sandbox is gone")]
    SandboxGone,
}

/// The probe's side.
#[derive(Debug)]
pub struct ParserSandbox {
    control: OwnedFd,
    run: AtomicU64,
    failed: AtomicU64,
    killed: AtomicU64,
}

impl ParserSandbox {
    /// Forks the sandbox. Call from the first thread, before there is another, and before anything is open that it need not see.
    ///
    /// Errors: the kernel's, when it gives no socket or no process.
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

    /// A sandbox that is gone already, for tests that send no request.
    #[cfg(test)]
    pub(crate) fn disconnected() -> ParserSandbox {
        let (control, _) =
            socketpair(AddressFamily::Unix, SockType::SeqPacket, None, SockFlag::SOCK_CLOEXEC).expect("sockets");
        ParserSandbox { control, run: AtomicU64::new(0), failed: AtomicU64::new(0), killed: AtomicU64::new(0) }
    }

    /// Reports `POLLHUP` once the sandbox has exited; never readable otherwise.
    pub fn exit_fd(&self) -> BorrowedFd<'_> {
        self.control.as_fd()
    }

    /// Whether the sandbox is there.
    pub fn alive(&self) -> bool {
        let mut fds = [PollFd::new(self.control.as_fd(), PollFlags::empty())];
        !matches!(poll(&mut fds, PollTimeout::ZERO), Ok(1..))
    }

    /// The counters, for Status.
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
                && let Some((file, question)) = jobs.get(job)
            {
                context.submit(self, job, file, question);
            }
            for (job, done) in context.wait(self, ANSWER_WITHIN) {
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

impl gzip::Sandbox for ParserSandbox {
    fn gunzip(&self, file: &File, request: &gzip::Request) -> io::Result<File> {
        let pipe = self.send(file, &[&[GUNZIP], &request.encode()[..]].concat())?;
        // A pipe that holds a whole chunk saves wake-ups; the default size works too.
        let _ = nix::fcntl::fcntl(&pipe, nix::fcntl::FcntlArg::F_SETPIPE_SZ(512 << 10));
        Ok(pipe)
    }
}

/// Encodes a request: kind, then addresses.
fn request(question: &ParseRequest) -> Vec<u8> {
    match question {
        ParseRequest::Layout => vec![0],
        ParseRequest::Names(addresses) | ParseRequest::PerfMap(addresses) => {
            let mut out = vec![if matches!(question, ParseRequest::Names(_)) { 1 } else { 3 }];
            addresses.iter().take(ADDRESSES_MAX).for_each(|a| out.extend_from_slice(&a.to_le_bytes()));
            out
        }
    }
}

/// Requests in flight, each with a tag of the caller's choice. Replies come in any order.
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
    /// Requests without a reply yet.
    pub fn in_flight(&self) -> usize {
        self.running.len() + self.lost.len()
    }

    /// Whether another request may be sent.
    pub fn has_capacity(&self) -> bool {
        self.in_flight() < IN_FLIGHT_MAX
    }

    /// Sends a request.
    pub fn submit(&mut self, sandbox: &ParserSandbox, name: T, file: &File, question: &ParseRequest) {
        sandbox.run.fetch_add(1, Ordering::Relaxed);
        match sandbox.send(file, &request(question)) {
            Ok(pipe) => self.running.push((name, Running { pipe, bytes: Vec::new(), begun: Instant::now() })),
            Err(_) => self.lost.push(name),
        }
    }

    /// Returns the completed replies; waits at most `at_most` for the first.
    pub fn wait(&mut self, sandbox: &ParserSandbox, at_most: Duration) -> Vec<(T, Result<ParseReply, ParseFailure>)> {
        if self.lost.is_empty() && !self.running.is_empty() {
            let left = self.running.iter().map(|(_, r)| ANSWER_WITHIN.saturating_sub(r.begun.elapsed())).min();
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
                Some(answer) => done.push((name, answer)),
                None => self.running.push((name, running)),
            }
        }
        done.iter().for_each(|(_, answer)| sandbox.count(answer));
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
    /// Reads the available bytes; `Some` when this request is complete.
    fn advance(&mut self) -> Option<Result<ParseReply, ParseFailure>> {
        let mut chunk = [0; CHUNK_BYTES];
        loop {
            match self.pipe.read(&mut chunk) {
                Ok(0) => return Some(decode(&self.bytes)),
                Ok(n) if self.bytes.len() + n > ANSWER_BYTES_MAX => return Some(Err(ParseFailure::ParserDied)),
                Ok(n) => self.bytes.extend_from_slice(chunk.get(..n).unwrap_or_default()),
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => break,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return Some(Err(ParseFailure::ParserDied)),
            }
        }
        (self.begun.elapsed() >= ANSWER_WITHIN).then_some(Err(ParseFailure::ParserDied))
    }
}

fn decode(bytes: &[u8]) -> Result<ParseReply, ParseFailure> {
    match ParseReply::decode(bytes) {
        Ok(ParseReply::Rejected(why)) => Err(ParseFailure::Rejected(why)),
        Ok(answer) => Ok(answer),
        Err(_) => Err(ParseFailure::ParserDied),
    }
}
