//! Reads the body of a scrape target within its size limit and the memory that scraping may use.
//!
//! Small bodies are charged to the memory budget. A body that outgrows a sixteenth of the budget moves to one of
//! [`LARGE_SLOTS`] slots outside it, so it delays neither small targets nor senders. Targets whose last scrape failed
//! share one of these slots.
//!
//! A body that exceeds the limit of its job is an error. Without a limit, it is truncated at the size of the budget.
//! The rest is read and discarded, so that an interrupted or endless response is still an error.
//!
//! Limitation: a compressed body is in memory in both forms until it is decompressed.

use super::connection::{RequestPhase, TargetConnection};
use super::{FetchError, ScrapeResponse, http1};
use bytes::{Buf, Bytes};
use metrics::scrape::FailureReason;
use model::quantity::print_size;
use net::connect::ByteStream;
use std::future::poll_fn;
use std::io::Read;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use store::budget::{Budget, BudgetExceeded, BudgetShare, Permit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

/// The minimum and maximum size of a decompression step, in bytes.
const STEP_MIN: u64 = 4 << 10;
const STEP_MAX: u64 = 256 << 10;
const LARGE_SLOTS: usize = 2;
/// The maximum address space that a large body reserves to avoid copies as it grows, in bytes.
const RESERVE_MAX: u64 = 1 << 30;
/// The size limit and the timeout for reading the body of an error response.
const EXCERPT_BYTES: usize = 4 << 10;
const EXCERPT_WAIT: Duration = Duration::from_millis(500);

pub(super) type Response = http1::Response<Box<dyn ByteStream>>;

/// The memory that the bodies of all targets share.
pub(super) struct Memory {
    budget: Budget,
    large: Arc<Semaphore>,
    large_of_failed: Arc<Semaphore>,
}

impl Memory {
    pub(super) fn new(budget: Budget) -> Memory {
        Memory { budget, large: Arc::new(Semaphore::new(LARGE_SLOTS)), large_of_failed: Arc::new(Semaphore::new(1)) }
    }

    fn is_large(&self, bytes: u64) -> bool {
        bytes > self.budget.limit() / 16
    }
}

/// The memory reserved for one body.
#[derive(Debug)]
pub struct Reservation {
    pub(super) permit: Permit,
    /// This is empty while the body is small.
    slots: Vec<OwnedSemaphorePermit>,
}

impl Reservation {
    fn is_large(&self) -> bool {
        !self.slots.is_empty()
    }

    /// Waits for a slot for large bodies, and releases the budget.
    async fn enlarge(&mut self, memory: &Memory, connection: &mut TargetConnection) {
        if self.is_large() {
            return;
        }
        connection.step = RequestPhase::Budget;
        connection.is_large = true;
        for slots in connection.failed.then_some(&memory.large_of_failed).into_iter().chain([&memory.large]) {
            // Neither semaphore is ever closed.
            self.slots.extend(slots.clone().acquire_owned().await);
        }
        self.permit.shrink_to(0);
    }

    /// Reserves space for `buffer` to grow to `bytes`, if that is large.
    async fn reserve(
        &mut self,
        buffer: &mut Vec<u8>,
        bytes: u64,
        max: u64,
        memory: &Memory,
        connection: &mut TargetConnection,
    ) {
        if memory.is_large(bytes) {
            self.enlarge(memory, connection).await;
            // Untouched pages cost nothing. If the reservation fails, the buffer grows in steps.
            let _ = buffer.try_reserve_exact((max.min(RESERVE_MAX) as usize + 1).saturating_sub(buffer.len()));
        }
    }
}

/// Returns the beginning of an error response's body as one line.
pub(super) async fn excerpt(response: &mut Response, deadline: Instant) -> Option<String> {
    let wait = EXCERPT_WAIT.min(deadline.saturating_duration_since(Instant::now()) / 2);
    let first = timeout(wait, response.data()).await.ok()?.ok()??;
    let mut bytes = Vec::new();
    match first[..] {
        // The stream may be truncated. The part that could be decompressed is shown.
        [0x1f, 0x8b, ..] => {
            _ = flate2::read::GzDecoder::new(&first[..]).take(EXCERPT_BYTES as u64).read_to_end(&mut bytes)
        }
        _ => bytes.extend(first.iter().take(EXCERPT_BYTES)),
    }
    let text = String::from_utf8_lossy(&bytes).replace(model::visible::is_hidden, " ");
    Some(text.split_whitespace().collect::<Vec<_>>().join(" ")).filter(|text| !text.is_empty())
}

/// Reads and decompresses the body. `limit` is the job's limit, or 0 for none.
pub(super) async fn read(
    response: &mut Response,
    limit: u64,
    memory: &Memory,
    connection: &mut TargetConnection,
    deadline: Instant,
) -> Result<ScrapeResponse, FetchError> {
    let max = if limit == 0 { memory.budget.limit() } else { limit };
    if limit > 0 && response.announced() > limit {
        return Err(too_large(limit));
    }
    let mut reservation = Reservation { permit: memory.budget.permit(BudgetShare::Scrape), slots: Vec::new() };
    // The slot is taken before anything is read, so that the body holds no budget while it waits.
    if connection.is_large || memory.is_large(response.announced()) {
        reservation.enlarge(memory, connection).await;
    }
    let mut body = gather(response, max, &mut reservation, memory, connection).await?;
    let mut taken = body.len() as u64;
    if limit > 0 && taken > limit {
        return Err(too_large(limit));
    }
    while taken > max
        && let Some(data) = response.data().await.map_err(|e| interrupted(taken, &e))?
    {
        taken += data.len() as u64;
        connection.step = RequestPhase::Body(taken);
    }
    if is_gzip(&response.head.content_encoding, &body)? {
        body = decompress(body, max, &mut reservation, memory, connection, deadline).await?;
    }
    let is_cut = body.len() as u64 > max;
    if limit > 0 && is_cut {
        return Err(too_large(limit));
    }
    connection.is_large = memory.is_large(body.len() as u64);
    let content_type = std::mem::take(&mut response.head.content_type);
    Ok(ScrapeResponse { content_type, body, is_cut, reservation, authorization: None })
}

/// Devices put anything into `Content-Encoding`, such as a character set. Prometheus ignores every value but `gzip`, so
/// another one counts only if the body agrees with it.
fn is_gzip(encoding: &str, body: &[u8]) -> Result<bool, FetchError> {
    if encoding == "gzip" {
        return Ok(true);
    }
    match encoding.to_ascii_lowercase().as_str() {
        "gzip" | "x-gzip" => Ok(body.starts_with(&[0x1f, 0x8b])),
        "br" | "deflate" | "zstd" if std::str::from_utf8(body).is_err() => Err(FetchError::new(
            FailureReason::Broken,
            format!("the response has Content-Encoding {encoding:?}, but only gzip is supported"),
        )),
        _ => Ok(false),
    }
}

fn too_large(limit: u64) -> FetchError {
    FetchError::new(
        FailureReason::BodyLimit,
        format!("the response is larger than {}; raise `limits.body` of the job", print_size(limit)),
    )
}

fn interrupted(taken: u64, error: &std::io::Error) -> FetchError {
    FetchError::new(FailureReason::Broken, format!("the response was interrupted after {taken} bytes: {error}"))
}

/// Reads at most `max + 1` bytes of the body.
async fn gather(
    response: &mut Response,
    max: u64,
    reservation: &mut Reservation,
    memory: &Memory,
    connection: &mut TargetConnection,
) -> Result<Bytes, FetchError> {
    let mut taken = 0;
    let mut first = Bytes::new();
    let mut all = Vec::new();
    while taken <= max && !response.has_ended() {
        let mut data = pin!(response.data());
        let next = poll_fn(|context| {
            // While the budget is exhausted, the body is not polled, so TCP flow control holds the target back.
            if !reservation.is_large() && !reservation.permit.poll_capacity(context) {
                connection.step = RequestPhase::Budget;
                return Poll::Pending;
            }
            connection.step = RequestPhase::Body(taken);
            data.as_mut().poll(context)
        });
        let Some(mut data) = next.await.map_err(|e| interrupted(taken, &e))? else { break };
        data.truncate(usize::try_from((max - taken).saturating_add(1)).unwrap_or(usize::MAX));
        taken += data.len() as u64;
        if !reservation.is_large() {
            reservation.permit.force_charge(data.len() as u64);
        }
        reservation.reserve(&mut all, taken, max, memory, connection).await;
        if first.is_empty() && all.is_empty() {
            // Most bodies arrive in one chunk, which is never copied.
            first = data;
        } else {
            all.extend_from_slice(&std::mem::take(&mut first));
            all.extend_from_slice(&data);
        }
    }
    Ok(if all.is_empty() { first } else { Bytes::from(all) })
}

/// Decompresses to at most `max + 1` bytes.
async fn decompress(
    compressed: Bytes,
    max: u64,
    reservation: &mut Reservation,
    memory: &Memory,
    connection: &mut TargetConnection,
    deadline: Instant,
) -> Result<Bytes, FetchError> {
    let taken = compressed.len() as u64;
    let mut size = declared_size(&compressed).clamp(STEP_MIN, STEP_MAX);
    let mut decoder = flate2::bufread::MultiGzDecoder::new(compressed.reader());
    let mut out = Vec::new();
    loop {
        // One byte more than allowed is read, to distinguish "exactly full" from "too large".
        let more = size.min(max.saturating_add(1) - out.len() as u64);
        let bytes = out.len() as u64 + more;
        reservation.reserve(&mut out, bytes, max, memory, connection).await;
        if !reservation.is_large() {
            connection.step = RequestPhase::Budget;
            let max_wait = deadline.saturating_duration_since(Instant::now());
            reservation.permit.grow(more, max_wait).await.map_err(|short: BudgetExceeded| {
                let reason = if matches!(short, BudgetExceeded::Busy { .. }) {
                    FailureReason::Busy
                } else {
                    FailureReason::Memory
                };
                FetchError::new(reason, short.to_string())
            })?;
        }
        connection.step = RequestPhase::Body(taken);
        out.reserve_exact(more as usize);
        let read = catch_unwind(AssertUnwindSafe(|| decoder.by_ref().take(more).read_to_end(&mut out)));
        match read {
            Err(_) => return Err(unreadable("the decoder panicked")),
            Ok(Err(e)) => return Err(unreadable(e)),
            Ok(Ok(read)) if (read as u64) < more || out.len() as u64 > max => break,
            Ok(Ok(_)) => {}
        }
        size = STEP_MAX;
        tokio::task::yield_now().await;
    }
    drop(decoder);
    reservation.permit.shrink_to(out.len() as u64);
    Ok(Bytes::from(out))
}

/// Returns the size that the gzip trailer declares, plus one, so that a valid body is read in one step.
fn declared_size(compressed: &[u8]) -> u64 {
    compressed.last_chunk().map_or(0, |size| u64::from(u32::from_le_bytes(*size)) + 1)
}

fn unreadable(why: impl std::fmt::Display) -> FetchError {
    FetchError::new(FailureReason::Broken, format!("cannot decompress the response: {why}"))
}
