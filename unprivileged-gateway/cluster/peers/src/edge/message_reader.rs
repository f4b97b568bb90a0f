//! Reads messages from a stream, reserving memory from the budget before each body.
//!
//! [`MessageReader::next`] is cancel-safe. A stalled message holds its memory for at most [`STALL_MAX`].
//!
//! A message has a header of a fixed size, a body with its fields, and then its payload, which is called the bulk.

use crate::wire::{HEAD_BYTES, Message, MessageHeader};
use bytes::{BufMut, Bytes, BytesMut};
use model::Malformed;
use std::time::Duration;
use store::budget::{Budget, BudgetExceeded, BudgetShare, Permit};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::{Instant, timeout_at};

/// How long a partly received message may stall.
const STALL_MAX: Duration = Duration::from_secs(30);
/// The timeout of one request for memory, after which the request is queued again.
const SPACE_TIMEOUT: Duration = Duration::from_secs(10);

/// A message with its payload.
#[derive(Debug)]
pub(super) struct ReceivedMessage {
    pub(super) message: Message,
    pub(super) payload: Bytes,
    /// The permit is held as long as the payload or its decompressed form.
    pub(super) permit: Option<Permit>,
}

#[derive(Debug, thiserror::Error)]
pub enum ReadFailure {
    #[error("{0}")]
    Gone(String),
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// The message can never fit into the memory budget.
    #[error("{why}")]
    TooLarge { message: Box<Message>, why: String },
}

enum ReadState {
    Head,
    Body(MessageHeader),
    /// The message is read, and a payload of this many bytes follows.
    Bulk(Message, usize),
}

pub(super) struct MessageReader<R> {
    from: R,
    /// This is `None` on streams whose messages have no payload.
    budget: Option<Budget>,
    permit: Option<Permit>,
    part: ReadState,
    bytes: BytesMut,
    progressed_at: Instant,
}

impl<R: AsyncRead + Unpin> MessageReader<R> {
    pub(super) fn new(from: R, budget: Option<Budget>) -> MessageReader<R> {
        MessageReader {
            from,
            budget,
            permit: None,
            part: ReadState::Head,
            bytes: BytesMut::new(),
            progressed_at: Instant::now(),
        }
    }

    /// Reads the next message, or returns `None` if the stream ends between two messages. It is cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<ReceivedMessage>, ReadFailure> {
        loop {
            match &self.part {
                ReadState::Head => {
                    if !self.fill(HEAD_BYTES).await? {
                        return Ok(None);
                    }
                    let mut head = [0; HEAD_BYTES];
                    head.copy_from_slice(&self.bytes.split_to(HEAD_BYTES));
                    self.part = ReadState::Body(MessageHeader::read(&head)?);
                }
                ReadState::Body(head) => {
                    let head = *head;
                    self.fill(head.body).await?;
                    let message = head.message(&self.bytes.split_to(head.body))?;
                    self.part = ReadState::Bulk(message, head.bulk);
                }
                ReadState::Bulk(message, bulk) => {
                    let bulk = *bulk;
                    // A pack is briefly in memory twice, compressed and decompressed.
                    let decompressed = match message {
                        Message::Pack(pack) => pack.content as usize,
                        _ => 0,
                    };
                    self.reserve_memory(bulk, decompressed).await?;
                    self.fill(bulk).await?;
                    let payload = self.bytes.split_to(bulk).freeze();
                    self.bytes = BytesMut::new();
                    let permit = self.permit.take();
                    if let ReadState::Bulk(message, _) = std::mem::replace(&mut self.part, ReadState::Head) {
                        return Ok(Some(ReceivedMessage { message, payload, permit }));
                    }
                }
            }
        }
    }

    async fn reserve_memory(&mut self, bulk: usize, decompressed: usize) -> Result<(), ReadFailure> {
        if bulk == 0 {
            return Ok(());
        }
        let Some(budget) = &self.budget else {
            let what = "unexpected payload on this stream";
            return Err(ReadFailure::Malformed(Malformed { part: "message of the edge protocol", what, at: 0 }));
        };

        let permit = self.permit.get_or_insert_with(|| budget.permit(BudgetShare::Ingest));
        let wanted = (bulk + decompressed) as u64;
        while permit.bytes() < wanted {
            match permit.grow(wanted - permit.bytes(), SPACE_TIMEOUT).await {
                Ok(()) => self.progressed_at = Instant::now(),
                // The stream's window is full by now, so the sender waits too.
                Err(BudgetExceeded::Busy { .. }) => {}
                Err(short @ BudgetExceeded::Never { .. }) => {
                    let ReadState::Bulk(message, _) = &self.part else { return Ok(()) };
                    return Err(ReadFailure::TooLarge { message: Box::new(message.clone()), why: short.to_string() });
                }
            }
        }
        Ok(())
    }

    /// Reads until `wanted` bytes are buffered. Returns false if the stream ends between two messages.
    async fn fill(&mut self, wanted: usize) -> Result<bool, ReadFailure> {
        self.bytes.reserve(wanted.saturating_sub(self.bytes.len()));
        while self.bytes.len() < wanted {
            let idle = matches!(self.part, ReadState::Head) && self.bytes.is_empty();
            let space = wanted - self.bytes.len();
            let mut into = (&mut self.bytes).limit(space);
            let reading = self.from.read_buf(&mut into);
            let read = if idle {
                reading.await
            } else {
                match timeout_at(self.progressed_at + STALL_MAX, reading).await {
                    Ok(read) => read,
                    Err(_) => {
                        return Err(ReadFailure::Gone(format!("a partly received message stalled for {STALL_MAX:?}")));
                    }
                }
            };
            self.progressed_at = Instant::now();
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
    use super::*;
    use crate::wire::{Ack, Frame};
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
            // The future is cancelled after every poll that finds no data.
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
        let held = budget.take(BudgetShare::Scrape, 1 << 20, SPACE_TIMEOUT).await.expect("the budget is unused");
        let (mut there, here) = tokio::io::duplex(1 << 22);
        let mut inbox = MessageReader::new(here, Some(budget.clone()));
        there.write_all(&frame(&[7; 1000])).await.expect("the write succeeds");
        assert!(tokio::time::timeout(Duration::from_secs(25), inbox.next()).await.is_err(), "the budget is exhausted");
        assert_eq!(budget.used(), 1 << 20);
        drop(held);
        let arrived = inbox.next().await.expect("the read succeeds").expect("a message arrives");
        assert_eq!((arrived.payload.len(), budget.used()), (1000, 1000));
        drop(arrived);
        there.write_all(&frame(&vec![7; (1 << 20) + 1])).await.expect("the write succeeds");
        assert!(matches!(inbox.next().await, Err(ReadFailure::TooLarge { .. })));
        assert_eq!(budget.used(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_message_times_out() {
        let (mut there, here) = tokio::io::duplex(1 << 16);
        let mut inbox = MessageReader::new(here, None);
        there.write_all(&Message::Durable(Ack { upto: 3 }).bytes(0)[..9]).await.expect("the write succeeds");
        assert!(matches!(inbox.next().await, Err(ReadFailure::Gone(_))));
    }
}
