//! Reads a `.gz` file through sandboxed processes ([`crate::gzip`]) without blocking.
//!
//! Methods return `WouldBlock` until the reply has arrived. A file has at most one process. Inspecting and reading each
//! have their own [`JOBS_MAX`] slots, so a long read does not delay detecting that another file was already read.
//!
//! To inspect a file is to get its [`Head`], or its [`Survey`]: the size of its content, and hashes of the bytes before
//! given offsets.

use super::identity::Head;
use crate::fingerprint::HEAD_BYTES;
use crate::gzip::{COMPLETE, REPLY_BYTES_MAX, Request, Survey};
use crate::parser_sandbox::Sandbox;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

const JOBS_MAX: usize = 3;
/// A file counts as unreadable after this many of its processes have exited without a complete reply.
const FAILURES_MAX: u32 = 5;

/// Starts the decompression processes and limits their number across all files.
pub(super) struct Decompressor {
    sandbox: Arc<dyn Sandbox>,
    /// Each running job holds a clone of `inspecting` or `reading`, so the reference counts track the used slots.
    inspecting: Arc<()>,
    reading: Arc<()>,
}

impl Decompressor {
    pub(super) fn new(sandbox: Arc<dyn Sandbox>) -> Arc<Decompressor> {
        Arc::new(Decompressor { sandbox, inspecting: Arc::default(), reading: Arc::default() })
    }

    fn start(&self, file: &File, request: Request) -> io::Result<Job> {
        let slots = if matches!(request, Request::Read(_)) { &self.reading } else { &self.inspecting };
        // The count includes our own reference, so this is true once `JOBS_MAX` jobs run.
        if Arc::strong_count(slots) > JOBS_MAX {
            return Err(ErrorKind::WouldBlock.into());
        }
        let pipe = self.sandbox.gunzip(file, &request)?;
        Ok(Job { request, pipe, bytes: Vec::new(), _slot: slots.clone() })
    }
}

/// A running process. Dropping the job closes the pipe, so the process exits at its next write.
struct Job {
    /// For [`Request::Read`], the offset is that of the first byte in `bytes`.
    request: Request,
    pipe: File,
    bytes: Vec<u8>,
    _slot: Arc<()>,
}

pub(super) struct Compressed {
    decompressor: Arc<Decompressor>,
    job: Option<Job>,
    failures: u32,
    head: Option<Head>,
    survey: Option<Survey>,
}

/// Reads all bytes of a file, and discards them.
fn read_through(file: &File) -> io::Result<()> {
    let mut buffer = vec![0; 64 << 10];
    let mut offset = 0;
    loop {
        match std::os::unix::fs::FileExt::read_at(file, &mut buffer, offset)? {
            0 => return Ok(()),
            len => offset += len as u64,
        }
    }
}

impl Compressed {
    pub(super) fn new(decompressor: Arc<Decompressor>) -> Compressed {
        Compressed { decompressor, job: None, failures: 0, head: None, survey: None }
    }

    /// Discards all cached results. Call it when the file has changed.
    pub(super) fn reset(&mut self) {
        *self = Compressed::new(self.decompressor.clone());
    }

    /// Cancels the running job to free its slot for another file.
    pub(super) fn pause(&mut self) {
        self.job = None;
    }

    pub(super) fn pipe(&self) -> Option<BorrowedFd<'_>> {
        self.job.as_ref().map(|job| job.pipe.as_fd())
    }

    pub(super) fn surveyed(&self) -> Option<&Survey> {
        self.survey.as_ref()
    }

    pub(super) fn head(&mut self, file: &File) -> io::Result<Head> {
        if let Some(head) = &self.head {
            return Ok(head.clone());
        }
        let bytes = self.reply(file, Request::Head)?;
        Ok(self.head.insert(Head::new(&bytes[..bytes.len().min(HEAD_BYTES)])).clone())
    }

    pub(super) fn survey(&mut self, file: &File, offsets: &[u64]) -> io::Result<Survey> {
        let covers = |survey: &Survey| offsets.iter().all(|at| *at > survey.size || survey.tails.contains_key(at));
        if let Some(survey) = self.survey.clone().filter(covers) {
            return Ok(survey);
        }
        let bytes = self.reply(file, Request::Survey(offsets.to_vec()))?;
        match Survey::decode(&bytes).filter(covers) {
            Some(survey) => Ok(self.survey.insert(survey).clone()),
            None => Err(self.fail(file)),
        }
    }

    /// Reads exactly `len` bytes of content. A read that starts within the previous one reuses its process.
    pub(super) fn read(&mut self, file: &File, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        if let Some(Job { request: Request::Read(from), bytes, .. }) = &mut self.job
            && (*from..=*from + bytes.len() as u64).contains(&offset)
        {
            bytes.drain(..(offset - *from) as usize);
            *from = offset;
        }
        let bytes = self.receive(file, Request::Read(offset), len)?.get(..len).map(<[u8]>::to_vec);
        bytes.ok_or_else(|| self.fail(file))
    }

    fn reply(&mut self, file: &File, request: Request) -> io::Result<Vec<u8>> {
        let reply = self.receive(file, request, REPLY_BYTES_MAX)?.strip_suffix(&[COMPLETE]).map(<[u8]>::to_vec);
        self.job = None;
        reply.ok_or_else(|| self.fail(file))
    }

    /// Returns the output of a request once it has `len` bytes or the process has exited.
    fn receive(&mut self, file: &File, request: Request, len: usize) -> io::Result<&[u8]> {
        // A job for another request is dropped first, which frees its slot.
        let running = self.job.take().filter(|job| job.request == request);
        let job = match running {
            Some(job) => job,
            None => self.decompressor.start(file, request)?,
        };
        let job = self.job.insert(job);

        let missing = len.saturating_sub(job.bytes.len());
        // If this returns `WouldBlock`, the job keeps the bytes so far for the next call.
        (&job.pipe).take(missing as u64).read_to_end(&mut job.bytes)?;
        Ok(&job.bytes)
    }

    /// Counts a process that gave no complete reply. Returns `WouldBlock` while another attempt is allowed.
    fn fail(&mut self, file: &File) -> io::Error {
        self.job = None;
        // The process cannot say why it has ended. An error of the disk may pass, so it is no failure of the file.
        if let Err(error) = read_through(file) {
            return error;
        }
        self.failures += 1;
        if self.failures < FAILURES_MAX {
            ErrorKind::WouldBlock.into()
        } else {
            io::Error::other(format!("the decompression process exited early {FAILURES_MAX} times"))
        }
    }
}
