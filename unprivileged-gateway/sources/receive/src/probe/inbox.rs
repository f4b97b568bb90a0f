//! Reads frames from the probe socket within the memory budget.
//!
//! The first 24 bytes give the length, which is reserved before the rest is read. Each read waits at most [`SILENCE`].

use ipc::{CONTROL_BYTES_MAX, Decoder, Frame, HEADER_BYTES, STACKS_BULK_BYTES_MAX};
use std::time::Duration;
use store::budget::{Budget, BudgetExceeded, BudgetShare, Permit};
use tokio::io::{AsyncRead, AsyncReadExt};

/// The probe sends its status every second, so it is considered dead after this long without data.
pub(super) const SILENCE: Duration = Duration::from_secs(30);
/// The timeout of one request to the memory budget.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of bytes per read from the socket.
const CHUNK: usize = 64 << 10;
// The offsets of the fields of a frame's header.
const KIND_AT: usize = 4;
const CONTROL_LEN_AT: usize = 8;
const BULK_LEN_AT: usize = 12;
/// The header's `kind` value for a frame of stacks.
const STACKS_KIND: u8 = 5;
/// The memory needed to convert a table of stacks to a profile, as a multiple of the table's size.
const STACKS_FACTOR: u64 = 3;

/// A frame, and the memory that it holds until it is in the WAL.
pub(super) struct ReceivedFrame {
    pub(super) frame: Frame,
    pub(super) permit: Permit,
}

#[derive(Debug)]
pub(super) enum FrameError {
    /// The connection was closed, failed or timed out. This is not a protocol error.
    Gone(String),
    /// The probe violated the protocol.
    Broken(String),
}

/// The reason why a connection to the probe ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Disconnect {
    Stopped,
    /// The connection was closed or failed. This is not a protocol error.
    Gone(String),
    /// The probe violated the protocol.
    Broken(String),
    /// The WAL failed to store an appended frame. The probe resends it on the next connection.
    Refused(String),
}

impl From<FrameError> for Disconnect {
    fn from(error: FrameError) -> Disconnect {
        match error {
            FrameError::Gone(text) => Disconnect::Gone(text),
            FrameError::Broken(text) => Disconnect::Broken(text),
        }
    }
}

/// The reading half of a connection.
pub(super) struct FrameReader<R> {
    from: R,
    budget: Budget,
    decoder: Decoder,
    head: [u8; HEADER_BYTES],
    header_len: usize,
    /// The number of body bytes still to read. It is `None` until the header has been decoded.
    rest: Option<usize>,
    permit: Option<Permit>,
    chunk: Box<[u8]>,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    pub(super) fn new(from: R, budget: Budget) -> FrameReader<R> {
        FrameReader {
            from,
            budget,
            decoder: Decoder::new(),
            head: [0; HEADER_BYTES],
            header_len: 0,
            rest: None,
            permit: None,
            chunk: vec![0; CHUNK].into(),
        }
    }

    /// Reads the next frame. It is cancel safe, because bytes that were already read are kept.
    pub(super) async fn next(&mut self) -> Result<ReceivedFrame, FrameError> {
        self.read_header().await?;
        // A cancelled call may already have begun the body.
        if let Some(rest) = self.rest {
            return self.read_body(rest).await;
        }

        self.reserve_memory().await?;
        let head = self.head;
        let body_len = self.body_len();
        // A frame without a body is complete after its header.
        if let Some(frame) = self.feed(&head)? {
            return Ok(self.finish_frame(frame));
        }
        self.rest = Some(body_len);
        self.read_body(body_len).await
    }

    /// Reads what is missing of the header.
    async fn read_header(&mut self) -> Result<(), FrameError> {
        while self.header_len < HEADER_BYTES {
            let count = read(&mut self.from, &mut self.head[self.header_len..]).await?;
            if count == 0 {
                return Err(self.closed_error());
            }
            self.header_len += count;
        }
        Ok(())
    }

    /// Passes the remaining `rest` bytes of the body to the decoder, and returns the frame.
    async fn read_body(&mut self, mut rest: usize) -> Result<ReceivedFrame, FrameError> {
        loop {
            let len_max = rest.min(self.chunk.len());
            let count = read(&mut self.from, &mut self.chunk[..len_max]).await?;
            if count == 0 {
                return Err(self.closed_error());
            }
            rest -= count;
            self.rest = Some(rest);
            let fed = self.decoder.feed(&mut &self.chunk[..count]);
            if let Some(frame) = fed.map_err(|e| FrameError::Broken(e.to_string()))? {
                return Ok(self.finish_frame(frame));
            }
        }
    }

    /// Returns the length of the frame's body. It is capped, so that the decoder is reached and reports an excessive
    /// length.
    fn body_len(&self) -> usize {
        let word =
            |at: usize| u32::from_le_bytes([self.head[at], self.head[at + 1], self.head[at + 2], self.head[at + 3]]);
        let control_len = (word(CONTROL_LEN_AT) as usize).min(CONTROL_BYTES_MAX);
        let bulk_len = (word(BULK_LEN_AT) as usize).min(STACKS_BULK_BYTES_MAX);
        control_len + bulk_len
    }

    /// Waits until the frame's memory is reserved.
    async fn reserve_memory(&mut self) -> Result<(), FrameError> {
        let factor = if self.head[KIND_AT] == STACKS_KIND { STACKS_FACTOR } else { 1 };
        // The estimate is capped at half of the budget, so that a small budget can grant it. The body itself is always
        // reserved in full.
        let need = (self.body_len() as u64 * factor).min(self.budget.limit() / 2).max(self.body_len() as u64);
        let budget = &self.budget;
        let permit = self.permit.get_or_insert_with(|| budget.permit(BudgetShare::Ingest));
        while permit.bytes() < need {
            match permit.grow(need - permit.bytes(), TIMEOUT).await {
                Ok(()) => {}
                // While the budget is exhausted, the probe waits like any other sender.
                Err(BudgetExceeded::Busy { .. }) => {}
                Err(e @ BudgetExceeded::Never { .. }) => {
                    return Err(FrameError::Broken(format!("cannot reserve {need} bytes for a frame: {e}")));
                }
            }
        }
        Ok(())
    }

    fn feed(&mut self, bytes: &[u8]) -> Result<Option<Frame>, FrameError> {
        self.decoder.feed(&mut &*bytes).map_err(|e| FrameError::Broken(e.to_string()))
    }

    fn finish_frame(&mut self, frame: Frame) -> ReceivedFrame {
        self.header_len = 0;
        self.rest = None;
        let budget = &self.budget;
        let permit = self.permit.take().unwrap_or_else(|| budget.permit(BudgetShare::Ingest));
        ReceivedFrame { frame, permit }
    }

    fn closed_error(&self) -> FrameError {
        match self.header_len {
            0 => FrameError::Gone("the probe closed the connection".into()),
            _ => FrameError::Gone("the probe closed the connection in the middle of a frame".into()),
        }
    }
}

async fn read(from: &mut (impl AsyncRead + Unpin), into: &mut [u8]) -> Result<usize, FrameError> {
    match tokio::time::timeout(SILENCE, from.read(into)).await {
        Ok(Ok(count)) => Ok(count),
        Ok(Err(e)) => Err(FrameError::Gone(format!("reading from the probe failed: {e}"))),
        Err(_) => Err(FrameError::Gone(format!("the probe has sent nothing for {} s", SILENCE.as_secs()))),
    }
}
