//! Reads a request body within the memory budget.
//!
//! While no memory is free, the socket is not read, which slows the sender down. For a declared length, memory is
//! reserved up to [`STEP`] ahead. Without one, each chunk is read when the budget has capacity and is charged in the
//! same poll. A body that arrives in one chunk is never copied. Other bodies are copied once.

use super::call::Call;
use super::decompress::{ContentCoding, inflate};
use super::errors::RequestError;
use bytes::Bytes;
use http_body::Body;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;
use store::budget::{Budget, BudgetShare, Permit};
use tokio::time::{Instant, Sleep, sleep, timeout};

/// How far ahead of the received bytes memory is reserved, in bytes.
pub(crate) const STEP: u64 = 1 << 20;
/// The total time for which one request may wait for memory, so that it is refused within a second.
pub(crate) const TIMEOUT: Duration = Duration::from_millis(500);
/// The maximum time between two chunks of a body.
pub(crate) const BODY_IDLE: Duration = Duration::from_secs(10);
/// The minimum average rate of a body after [`BODY_IDLE`], in bytes per second. Slower bodies would tie up memory.
pub(crate) const BODY_RATE_MIN: u64 = 1024;

/// The memory that one request holds, and the time for which it may still wait for more.
pub(crate) struct RequestMemory {
    permit: Permit,
    max_wait: Duration,
}

impl RequestMemory {
    pub(crate) fn new(budget: &Budget) -> RequestMemory {
        RequestMemory { permit: budget.permit(BudgetShare::Ingest), max_wait: TIMEOUT }
    }

    /// Reserves memory up to `total` bytes.
    pub(crate) async fn reach(&mut self, total: u64) -> Result<(), RequestError> {
        match total.checked_sub(self.permit.bytes()) {
            None | Some(0) => Ok(()),
            Some(more) => self.grow(more).await,
        }
    }

    /// Reserves `more` bytes on top of what is reserved.
    pub(crate) async fn grow(&mut self, more: u64) -> Result<(), RequestError> {
        if self.permit.try_grow(more) {
            return Ok(());
        }

        let start = Instant::now();
        let grown = self.permit.grow(more, self.max_wait).await.map_err(RequestError::NoMemory);
        self.max_wait = self.max_wait.saturating_sub(start.elapsed());
        grown
    }

    /// Reserves `more` bytes only if they are free now.
    pub(crate) fn try_grow(&mut self, more: u64) -> bool {
        self.permit.try_grow(more)
    }

    pub(crate) fn shrink_to(&mut self, bytes: u64) {
        self.permit.shrink_to(bytes);
    }

    pub(crate) fn held(&self) -> u64 {
        self.permit.bytes()
    }
}

/// Returns a whole HTTP body, decompressed, with the memory that it holds.
/// `max` applies before and after decompression.
pub(crate) async fn read_whole<B>(
    body: B,
    coding: Option<ContentCoding>,
    max: usize,
    budget: &Budget,
    call: &mut Call<'_>,
) -> Result<(Bytes, RequestMemory), RequestError>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    let declared = body.size_hint().exact();
    if let Some(length) = declared
        && length > max as u64
    {
        return Err(RequestError::TooLarge(format!(
            "the request body has {length} bytes, but the maximum is {max}; send smaller batches"
        )));
    }

    let mut reader = Reader::new(body, budget);
    let body = reader.gather(Bytes::new(), declared.map(|length| length as usize), max).await;
    call.wire_bytes = reader.taken;
    let mut body = body?;

    if let Some(coding) = coding
        && !body.is_empty()
    {
        body = inflate(coding, body, max, &mut reader.memory).await?;
    }
    Ok((body, reader.memory))
}

/// An HTTP frame with data or trailers, an error of the connection, or `None` at the end of the body.
type NextFrame<E> = Option<Result<http_body::Frame<Bytes>, E>>;

/// The budget has no capacity for the next chunk, so the body was not polled.
struct BudgetExhausted;

/// What the caller expects next from a body.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Expected {
    Data,
    /// The end needs no memory, so the body is polled even if the budget is exhausted.
    End,
}

/// Reads a body chunk by chunk, and charges each chunk to the memory budget.
pub(crate) struct Reader<B> {
    body: B,
    pub(crate) memory: RequestMemory,
    started: Instant,
    /// The number of body bytes read so far.
    pub(crate) taken: u64,
}

impl<B> Reader<B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    pub(crate) fn new(body: B, budget: &Budget) -> Reader<B> {
        Reader { body, memory: RequestMemory::new(budget), started: Instant::now(), taken: 0 }
    }

    /// Waits for the end of the body. Returns false if more data arrives.
    pub(crate) async fn ends(&mut self) -> Result<bool, RequestError> {
        if self.body.is_end_stream() {
            return Ok(true);
        }
        loop {
            match self.next_chunk(Expected::End).await? {
                None => return Ok(true),
                Some(chunk) if chunk.is_empty() => {}
                Some(_) => return Ok(false),
            }
        }
    }

    /// Returns the next chunk, which is charged to the budget, or `None` at the end of the body.
    pub(crate) async fn chunk(&mut self) -> Result<Option<Bytes>, RequestError> {
        self.next_chunk(Expected::Data).await
    }

    async fn next_chunk(&mut self, expected: Expected) -> Result<Option<Bytes>, RequestError> {
        let Some(frame) = self.next_frame(expected).await? else { return Ok(None) };
        let frame =
            frame.map_err(|error| RequestError::BodyTimeout(format!("failed to read the request body: {error}")))?;
        // A frame of trailers yields an empty chunk.
        let data = frame.into_data().unwrap_or_default();

        self.charge(data.len() as u64);
        if self.is_too_slow() {
            return Err(self.timeout_error());
        }
        Ok(Some(data))
    }

    /// Waits for the next HTTP frame, and for capacity in the budget if the frame needs it.
    async fn next_frame(&mut self, expected: Expected) -> Result<NextFrame<B::Error>, RequestError> {
        let Reader { body, memory, taken, .. } = self;
        let frame_if_capacity = poll_fn(|context| {
            let is_reserved = memory.permit.bytes() > *taken;
            let needs_capacity = expected == Expected::Data && !is_reserved && !body.is_end_stream();
            if needs_capacity && !memory.permit.poll_capacity(context) {
                return Poll::Ready(Err(BudgetExhausted));
            }
            Pin::new(&mut *body).poll_frame(context).map(Ok)
        });

        // While the budget is exhausted, the body is not polled, so flow control holds the sender back.
        match timeout(BODY_IDLE, frame_if_capacity).await {
            Ok(Ok(frame)) => Ok(frame),
            Ok(Err(BudgetExhausted)) => self.frame_after_capacity().await,
            Err(_elapsed) => Err(self.timeout_error()),
        }
    }

    /// Whether the average rate of the body is below [`BODY_RATE_MIN`].
    fn is_too_slow(&self) -> bool {
        self.started.elapsed() > BODY_IDLE && self.taken < BODY_RATE_MIN * self.started.elapsed().as_secs()
    }

    /// Waits until the budget has capacity, within the request's timeout, and then reads a frame. This is the slow
    /// path.
    async fn frame_after_capacity(&mut self) -> Result<NextFrame<B::Error>, RequestError> {
        let start = Instant::now();
        let mut memory_timeout: Pin<Box<Sleep>> = Box::pin(sleep(self.memory.max_wait));
        let mut idle_timeout: Pin<Box<Sleep>> = Box::pin(sleep(BODY_IDLE));

        let Reader { body, memory, .. } = self;
        let mut has_capacity = false;
        // This yields `None` after either timeout.
        let frame = poll_fn(|context| {
            has_capacity = memory.permit.poll_capacity(context);
            if has_capacity {
                if let Poll::Ready(frame) = Pin::new(&mut *body).poll_frame(context) {
                    return Poll::Ready(Some(frame));
                }
                return idle_timeout.as_mut().poll(context).map(|()| None);
            }
            memory_timeout.as_mut().poll(context).map(|()| None)
        })
        .await;

        self.memory.max_wait = self.memory.max_wait.saturating_sub(start.elapsed());
        match frame {
            Some(frame) => Ok(frame),
            None if has_capacity => Err(self.timeout_error()),
            None => Err(self.no_capacity_error()),
        }
    }

    /// Counts received bytes, and charges those that were not reserved in advance.
    fn charge(&mut self, bytes: u64) {
        self.taken += bytes;
        let unreserved = self.taken.saturating_sub(self.memory.held());
        if unreserved > 0 {
            self.memory.permit.force_charge(unreserved);
        }
    }

    fn timeout_error(&self) -> RequestError {
        let received = self.taken;
        let seconds = self.started.elapsed().as_secs();
        RequestError::BodyTimeout(format!(
            "timed out reading the request body after {received} bytes in {seconds} s; retry the request"
        ))
    }

    fn no_capacity_error(&self) -> RequestError {
        // The size of the next chunk is unknown, so the error is that for a single byte.
        RequestError::NoMemory(self.memory.permit.short(1, TIMEOUT))
    }

    /// Returns the memory to hold while `missing` declared bytes are unread: all that was read, and up to one [`STEP`].
    fn reservation_for(&self, missing: usize) -> u64 {
        self.taken + (missing as u64).min(STEP)
    }

    /// Reads the rest of the body into one buffer. It must have exactly `declared` bytes if that is set, and otherwise
    /// at most `max`.
    ///
    /// `first` holds the bytes that were already read. The caller must have compared a declared length with `max`.
    pub(crate) async fn gather(
        &mut self,
        first: Bytes,
        declared: Option<usize>,
        max: usize,
    ) -> Result<Bytes, RequestError> {
        match declared {
            Some(length) => self.gather_exactly(first, length).await,
            None => self.gather_to_end(first, max).await,
        }
    }

    /// Reads a body of a declared length, and reserves memory ahead of each chunk.
    async fn gather_exactly(&mut self, mut first: Bytes, length: usize) -> Result<Bytes, RequestError> {
        if first.is_empty() && length > 0 {
            self.memory.reach(self.reservation_for(length)).await?;
            first = self.chunk().await?.unwrap_or_default();
        }
        // A body that arrives in one chunk is returned without a copy.
        if first.len() == length {
            return Ok(first);
        }

        let mut buffer = Vec::with_capacity(length);
        buffer.extend_from_slice(&first);
        drop(first);
        while buffer.len() != length {
            if let Some(missing) = length.checked_sub(buffer.len()) {
                self.memory.reach(self.reservation_for(missing)).await?;
            }
            let Some(chunk) = self.chunk().await? else {
                let why = format!("the body ended after {} of {length} bytes", buffer.len());
                return Err(RequestError::Malformed(why));
            };
            buffer.extend_from_slice(&chunk);
            if buffer.len() > length {
                return Err(RequestError::Malformed(format!("the body exceeds its declared length of {length} bytes")));
            }
        }
        Ok(Bytes::from(buffer))
    }

    /// Reads a body of an unknown length, whose chunks are charged as they arrive.
    async fn gather_to_end(&mut self, first: Bytes, max: usize) -> Result<Bytes, RequestError> {
        let mut buffer = first.to_vec();
        drop(first);
        while let Some(chunk) = self.chunk().await? {
            buffer.extend_from_slice(&chunk);
            if buffer.len() > max {
                let why = format!("the request is larger than {max} bytes; send smaller batches");
                return Err(RequestError::TooLarge(why));
            }
        }
        Ok(Bytes::from(buffer))
    }
}
