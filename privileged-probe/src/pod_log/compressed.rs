//! Reads a `.gz` file through sandboxed processes ([`crate::gzip`]) without ever waiting for one.
//!
//! Every method returns `WouldBlock` until its answer is there. A file has at most one process; at most [`JOBS_MAX`] inspect files and
//! as many read them, so that a long read does not delay the finding that another file was read already.

use super::identity::{HEAD_BYTES, Head};
use crate::gzip::{ANSWER_BYTES_MAX, COMPLETE, Request, Sandbox, Survey};
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

const JOBS_MAX: usize = 3;
/// Processes of one file that may end without their answer before the file counts as unreadable.
const FAILURES_MAX: u32 = 5;

/// Starts the processes of all files.
pub(super) struct Decompressor {
    sandbox: Arc<dyn Sandbox>,
    /// Each running job holds a clone of one of them.
    inspecting: Arc<()>,
    reading: Arc<()>,
}

impl Decompressor {
    pub(super) fn new(sandbox: Arc<dyn Sandbox>) -> Arc<Decompressor> {
        Arc::new(Decompressor { sandbox, inspecting: Arc::default(), reading: Arc::default() })
    }

    fn start(&self, file: &File, request: Request) -> io::Result<Job> {
        let slots = if matches!(request, Request::Read(_)) { &self.reading } else { &self.inspecting };
        if Arc::strong_count(slots) > JOBS_MAX {
            return Err(ErrorKind::WouldBlock.into());
        }
        let pipe = self.sandbox.gunzip(file, &request)?;
        Ok(Job { request, pipe, bytes: Vec::new(), _slot: slots.clone() })
    }
}

/// A running process. Dropping it closes the pipe, which ends the process at its next write.
struct Job {
    /// Of a read: with the offset at which `bytes` begin.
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

impl Compressed {
    pub(super) fn new(decompressor: Arc<Decompressor>) -> Compressed {
        Compressed { decompressor, job: None, failures: 0, head: None, survey: None }
    }

    /// The file has changed.
    pub(super) fn reset(&mut self) {
        *self = Compressed::new(self.decompressor.clone());
    }

    /// Frees its slot for another file.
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
        let bytes = self.answer(file, Request::Head)?;
        Ok(self.head.insert(Head::new(&bytes[..bytes.len().min(HEAD_BYTES)])).clone())
    }

    pub(super) fn survey(&mut self, file: &File, offsets: &[u64]) -> io::Result<Survey> {
        let covers = |survey: &Survey| offsets.iter().all(|at| *at > survey.size || survey.tails.contains_key(at));
        if let Some(survey) = self.survey.clone().filter(covers) {
            return Ok(survey);
        }
        let bytes = self.answer(file, Request::Survey(offsets.to_vec()))?;
        match Survey::decode(&bytes).filter(covers) {
            Some(survey) => Ok(self.survey.insert(survey).clone()),
            None => Err(self.fail()),
        }
    }

    /// Exactly `len` bytes of content. A read that begins within the one before uses the same process.
    pub(super) fn read(&mut self, file: &File, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        if let Some(Job { request: Request::Read(from), bytes, .. }) = &mut self.job
            && (*from..=*from + bytes.len() as u64).contains(&offset)
        {
            bytes.drain(..(offset - *from) as usize);
            *from = offset;
        }
        let bytes = self.receive(file, Request::Read(offset), len)?.get(..len).map(<[u8]>::to_vec);
        bytes.ok_or_else(|| self.fail())
    }

    fn answer(&mut self, file: &File, request: Request) -> io::Result<Vec<u8>> {
        let answer = self.receive(file, request, ANSWER_BYTES_MAX)?.strip_suffix(&[COMPLETE]).map(<[u8]>::to_vec);
        self.job = None;
        answer.ok_or_else(|| self.fail())
    }

    /// The output of a request, once there are `len` bytes or the process has ended.
    fn receive(&mut self, file: &File, request: Request, len: usize) -> io::Result<&[u8]> {
        let running = self.job.take().filter(|job| job.request == request);
        let job = self.job.insert(running.map_or_else(|| self.decompressor.start(file, request), Ok)?);
        let missing = len.saturating_sub(job.bytes.len());
        (&job.pipe).take(missing as u64).read_to_end(&mut job.bytes)?;
        Ok(&job.bytes)
    }

    fn fail(&mut self) -> io::Error {
        self.job = None;
        self.failures += 1;
        match self.failures < FAILURES_MAX {
            true => ErrorKind::WouldBlock.into(),
            false => io::Error::other(format!("its decompressing process ended early {FAILURES_MAX} times")),
        }
    }
}
