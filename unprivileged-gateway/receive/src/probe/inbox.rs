//! Reads frames from the probe socket within the memory budget.
//!
//! The first 24 bytes give the length, which is reserved before the rest is read. Each read waits at most [`SILENCE`].

use ipc::{CONTROL_BYTES_MAX, Decoder, Frame, HEADER_BYTES, STACKS_BULK_BYTES_MAX};
use std::time::Duration;
use store::budget::{Budget, BudgetExceeded, BudgetShare, Permit};
use tokio::io::{AsyncRead, AsyncReadExt};

/// The probe sends its status each second; after this long without a byte it is not alive.
pub(super) const SILENCE: Duration = Duration::from_secs(30);
/// Timeout of one request to the memory budget.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Taken off the socket at a time. Unit: bytes.
const CHUNK: usize = 64 << 10;
/// Kind of a frame with stacks in its header.
const STACKS_KIND: u8 = 5;
/// Memory for turning a table of stacks into a profile, as a multiple of the table's size.
const STACKS_FACTOR: u64 = 3;

/// A frame, and the memory it takes until it is in the log.
pub(super) struct ReceivedFrame {
    pub(super) frame: Frame,
    pub(super) permit: Permit,
}

/// Why no frame comes.
#[derive(Debug)]
pub(super) enum FrameError {
    /// The other end is gone, or its machine is in trouble: no protocol error.
    Gone(String),
    /// A protocol error.
    Broken(String),
}

/// The reading half of a connection.
pub(super) struct FrameReader<R> {
    from: R,
    budget: Budget,
    decoder: Decoder,
    head: [u8; HEADER_BYTES],
    have: usize,
    /// Of the frame's body, once its header was taken.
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
            have: 0,
            rest: None,
            permit: None,
            chunk: vec![0; CHUNK].into(),
        }
    }

    /// The next frame. Safe to cancel: what was read stays.
    pub(super) async fn next(&mut self) -> Result<ReceivedFrame, FrameError> {
        loop {
            while self.have < HEADER_BYTES {
                let taken = read(&mut self.from, &mut self.head[self.have..]).await?;
                if taken == 0 {
                    return Err(self.ended());
                }
                self.have += taken;
            }
            let rest = match self.rest {
                Some(rest) => rest,
                None => {
                    self.pay().await?;
                    let (head, body) = (self.head, self.body());
                    if let Some(frame) = self.feed(&head)? {
                        return Ok(self.whole(frame));
                    }
                    self.rest = Some(body);
                    body
                }
            };
            let len_max = rest.min(self.chunk.len());
            let taken = read(&mut self.from, &mut self.chunk[..len_max]).await?;
            if taken == 0 {
                return Err(self.ended());
            }
            self.rest = Some(rest - taken);
            let fed = self.decoder.feed(&mut &self.chunk[..taken]);
            if let Some(frame) = fed.map_err(|e| FrameError::Broken(e.to_string()))? {
                return Ok(self.whole(frame));
            }
        }
    }

    /// Length of what follows the header, limited to the caps, so that the decoder gets to report a length above them.
    fn body(&self) -> usize {
        let word =
            |at: usize| u32::from_le_bytes([self.head[at], self.head[at + 1], self.head[at + 2], self.head[at + 3]]);
        (word(8) as usize).min(CONTROL_BYTES_MAX) + (word(12) as usize).min(STACKS_BULK_BYTES_MAX)
    }

    /// Waits for the frame's memory.
    async fn pay(&mut self) -> Result<(), FrameError> {
        let factor = if self.head[4] == STACKS_KIND { STACKS_FACTOR } else { 1 };
        // A budget so small that a frame takes half of it still gets frames, one at a time.
        let need = (self.body() as u64 * factor).min(self.budget.limit() / 2).max(self.body() as u64);
        let budget = &self.budget;
        let permit = self.permit.get_or_insert_with(|| budget.permit(BudgetShare::Ingest));
        while permit.bytes() < need {
            match permit.grow(need - permit.bytes(), TIMEOUT).await {
                Ok(()) => {}
                // The budget is in use: the probe waits, as every sender does.
                Err(BudgetExceeded::Busy { .. }) => {}
                Err(e @ BudgetExceeded::Never { .. }) => {
                    return Err(FrameError::Broken(format!("a frame of {need} bytes: {e}")));
                }
            }
        }
        Ok(())
    }

    fn feed(&mut self, bytes: &[u8]) -> Result<Option<Frame>, FrameError> {
        self.decoder.feed(&mut &*bytes).map_err(|e| FrameError::Broken(e.to_string()))
    }

    fn whole(&mut self, frame: Frame) -> ReceivedFrame {
        (self.have, self.rest) = (0, None);
        let budget = &self.budget;
        let permit = self.permit.take().unwrap_or_else(|| budget.permit(BudgetShare::Ingest));
        ReceivedFrame { frame, permit }
    }

    fn ended(&self) -> FrameError {
        match self.have {
            0 => FrameError::Gone("the probe closed the connection".into()),
            _ => FrameError::Gone("the probe closed the connection in the middle of a frame".into()),
        }
    }
}

async fn read(from: &mut (impl AsyncRead + Unpin), into: &mut [u8]) -> Result<usize, FrameError> {
    match tokio::time::timeout(SILENCE, from.read(into)).await {
        Ok(Ok(taken)) => Ok(taken),
        Ok(Err(e)) => Err(FrameError::Gone(format!("reading from the probe failed: {e}"))),
        Err(_) => Err(FrameError::Gone(format!("the probe has sent nothing for {} s", SILENCE.as_secs()))),
    }
}
