//! Reads messages from a stream, reserving memory from the budget before each body.
//!
//! [`MessageReader::next`] is cancel-safe. A stalled message holds its memory for at most [`STALL_MAX`].

use super::wire::{HEAD_BYTES, Message, MessageHeader};
use bytes::{BufMut, Bytes, BytesMut};
use model::Malformed;
use std::time::Duration;
use store::budget::{Budget, BudgetExceeded, BudgetShare, Permit};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::{Instant, timeout_at};

/// How long a partly received message may stall.
const STALL_MAX: Duration = Duration::from_secs(30);
/// Timeout of one request for memory; it is then queued again.
const SPACE_TIMEOUT: Duration = Duration::from_secs(10);

/// A message with its payload.
#[derive(Debug)]
pub(super) struct ReceivedMessage {
    pub(super) message: Message,
    pub(super) payload: Bytes,
    /// Held as long as the payload is, or what it becomes.
    pub(super) permit: Option<Permit>,
}

/// Why nothing more can be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadFailure {
    #[error("{0}")]
    Gone(String),
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// It will never fit.
    #[error("{why}")]
    TooLarge { message: Box<Message>, why: String },
}

enum Part {
    Head,
    Body(MessageHeader),
    /// The message is read, and so many bytes follow.
    Bulk(Message, usize),
}

/// One stream, from its reader's side.
pub(super) struct MessageReader<R> {
    from: R,
    /// None: nothing follows a message here.
    budget: Option<Budget>,
    permit: Option<Permit>,
    part: Part,
    bytes: BytesMut,
    moved: Instant,
}

impl<R: AsyncRead + Unpin> MessageReader<R> {
    pub(super) fn new(from: R, budget: Option<Budget>) -> MessageReader<R> {
        MessageReader { from, budget, permit: None, part: Part::Head, bytes: BytesMut::new(), moved: Instant::now() }
    }

    /// The next message; none when the stream has ended between two. Safe to cancel.
    pub(super) async fn next(&mut self) -> Result<Option<ReceivedMessage>, ReadFailure> {
        loop {
            match &self.part {
                Part::Head => {
                    if !self.fill(HEAD_BYTES).await? {
                        return Ok(None);
                    }
                    let mut head = [0; HEAD_BYTES];
                    head.copy_from_slice(&self.bytes.split_to(HEAD_BYTES));
                    self.part = Part::Body(MessageHeader::read(&head)?);
                }
                Part::Body(head) => {
                    let head = *head;
                    self.fill(head.body).await?;
                    let message = head.message(&self.bytes.split_to(head.body))?;
                    self.part = Part::Bulk(message, head.bulk);
                }
                Part::Bulk(message, bulk) => {
                    let bulk = *bulk;
                    // A bundle is briefly in memory twice: compressed and decompressed.
                    let open = if let Message::Bundle(bundle) = message { bundle.content as usize } else { 0 };
                    self.reserve_memory(bulk, open).await?;
                    self.fill(bulk).await?;
                    let payload = self.bytes.split_to(bulk).freeze();
                    self.bytes = BytesMut::new();
                    let permit = self.permit.take();
                    if let Part::Bulk(message, _) = std::mem::replace(&mut self.part, Part::Head) {
                        return Ok(Some(ReceivedMessage { message, payload, permit }));
                    }
                }
            }
        }
    }

    async fn reserve_memory(&mut self, bulk: usize, open: usize) -> Result<(), ReadFailure> {
        let Some(budget) = self.budget.as_ref().filter(|_| bulk > 0) else {
            return match bulk {
                0 => Ok(()),
                _ => Err(ReadFailure::Malformed(Malformed {
                    part: "message of the edge protocol",
                    what: "a frame, backwards",
                    at: 0,
                })),
            };
        };
        let (permit, wanted) =
            (self.permit.get_or_insert_with(|| budget.permit(BudgetShare::Ingest)), (bulk + open) as u64);
        while permit.bytes() < wanted {
            match permit.grow(wanted - permit.bytes(), SPACE_TIMEOUT).await {
                Ok(()) => self.moved = Instant::now(),
                // The stream's window is full by now, so the sender waits too.
                Err(BudgetExceeded::Busy { .. }) => {}
                Err(short @ BudgetExceeded::Never { .. }) => {
                    let Part::Bulk(message, _) = &self.part else { return Ok(()) };
                    return Err(ReadFailure::TooLarge { message: Box::new(message.clone()), why: short.to_string() });
                }
            }
        }
        Ok(())
    }

    /// Reads until `wanted` bytes are here. False: the stream ended before the first of them, in front of a message.
    async fn fill(&mut self, wanted: usize) -> Result<bool, ReadFailure> {
        self.bytes.reserve(wanted.saturating_sub(self.bytes.len()));
        while self.bytes.len() < wanted {
            let idle = matches!(self.part, Part::Head) && self.bytes.is_empty();
            let space = wanted - self.bytes.len();
            let mut into = (&mut self.bytes).limit(space);
            let reading = self.from.read_buf(&mut into);
            let read = match idle {
                true => reading.await,
                false => match timeout_at(self.moved + STALL_MAX, reading).await {
                    Ok(read) => read,
                    Err(_) => return Err(ReadFailure::Gone(format!("a message stopped halfway for {STALL_MAX:?}"))),
                },
            };
            self.moved = Instant::now();
            match read {
                Ok(0) if idle => return Ok(false),
                Ok(0) => return Err(ReadFailure::Gone("the stream ended within a message".into())),
                Ok(_) => {}
                Err(e) => return Err(ReadFailure::Gone(e.to_string())),
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::super::wire::{Ack, Frame};
    use super::*;
    use tokio::io::AsyncWriteExt;
    use wal::Codec;

    fn frame(payload: &[u8]) -> Vec<u8> {
        let head = Frame { seq: 1, items: 1, raw_len: payload.len() as u32, codec: Codec::Raw, hops: 0, done: 0 };
        [Message::Frame(head).bytes(payload.len()), payload.to_vec()].concat()
    }

    #[tokio::test]
    async fn a_reader_that_is_cancelled_at_every_byte_loses_none() {
        let (mut there, here) = tokio::io::duplex(1 << 16);
        let mut inbox = MessageReader::new(here, Some(Budget::new(1 << 20)));
        let bytes = [frame(b"hello"), Message::Durable(Ack { upto: 3 }).bytes(0), frame(b"")].concat();
        let mut read = Vec::new();
        for byte in bytes {
            there.write_all(&[byte]).await.expect("the write succeeds");
            // Cancelled after every poll that finds nothing.
            while let Some(Ok(Some(arrived))) = futures_util::FutureExt::now_or_never(inbox.next()) {
                read.push(arrived.payload);
            }
        }
        assert_eq!(read, [&b"hello"[..], b"", b""]);
        drop(there);
        assert!(matches!(inbox.next().await, Ok(None)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_payload_waits_for_memory_and_one_that_never_fits_is_reported() {
        let budget = Budget::new(1 << 20);
        let held = budget.take(BudgetShare::ReadAhead, 1 << 20, SPACE_TIMEOUT).await.expect("it is empty");
        let (mut there, here) = tokio::io::duplex(1 << 22);
        let mut inbox = MessageReader::new(here, Some(budget.clone()));
        there.write_all(&frame(&[7; 1000])).await.expect("the write succeeds");
        assert!(tokio::time::timeout(Duration::from_secs(25), inbox.next()).await.is_err(), "the budget is exhausted");
        assert_eq!(budget.used(), 1 << 20);
        drop(held);
        let arrived = inbox.next().await.expect("it is whole").expect("it is there");
        assert_eq!((arrived.payload.len(), budget.used()), (1000, 1000));
        drop(arrived);
        there.write_all(&frame(&vec![7; (1 << 20) + 1])).await.expect("the write succeeds");
        assert!(matches!(inbox.next().await, Err(ReadFailure::TooLarge { .. })));
        assert_eq!(budget.used(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn half_a_message_is_not_waited_for_for_ever() {
        let (mut there, here) = tokio::io::duplex(1 << 16);
        let mut inbox = MessageReader::new(here, None);
        there.write_all(&Message::Durable(Ack { upto: 3 }).bytes(0)[..9]).await.expect("the write succeeds");
        assert!(matches!(inbox.next().await, Err(ReadFailure::Gone(_))));
    }
}
