//! The FIFO queue of log messages.
//!
//! Acknowledged entries are removed from the front. A new connection first receives the files that are open at the
//! front, then the whole queue. [`Closed`] has no sequence number and stays queued until later bytes are acknowledged,
//! so it may be sent twice but is never lost.

use super::{LOG_BYTES_MAX, OutgoingFrame};
use ipc::{Closed, LOG_BULK_BYTES_MAX, LogBytes, LogCounts, Message, Opened, encode_head};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The maximum number of queued [`Opened`] and [`Closed`] entries. Beyond it the oldest are dropped, unless bytes
/// precede them.
pub(super) const EVENTS_MAX: usize = 4096;

#[derive(Debug)]
enum QueuedMessage {
    Opened(Opened),
    Bytes { seq: u64, file: u32, offset: u64, bytes: Arc<Vec<u8>> },
    Closed(Closed),
}

#[derive(Debug, Default)]
pub(super) struct LogQueue {
    /// The files that are open at the front of the queue, each with the offset of its next bytes.
    open_at_front: BTreeMap<u32, Opened>,
    entries: VecDeque<QueuedMessage>,
    /// The files in `open_at_front` that have not been announced on this connection yet.
    announce: VecDeque<u32>,
    /// The number of entries that were sent on this connection.
    sent_count: usize,
    connected: bool,
    /// The number of [`Opened`] and [`Closed`] entries.
    events: usize,
    last_seq: u64,
    waiting: usize,
    sent: u64,
    durable_bytes: u64,
    durable: Vec<(u32, u64)>,
}

impl LogQueue {
    pub(super) fn opened(&mut self, opened: Opened) {
        self.event(QueuedMessage::Opened(opened));
    }

    pub(super) fn closed(&mut self, closed: Closed) {
        self.event(QueuedMessage::Closed(closed));
    }

    fn event(&mut self, entry: QueuedMessage) {
        self.entries.push_back(entry);
        self.events += 1;
        // Files that open and close without a byte would otherwise grow the queue without bound.
        while self.events > EVENTS_MAX
            && !matches!(self.entries.front(), Some(QueuedMessage::Bytes { .. }) | None)
            && (self.sent_count > 0 || !self.connected)
        {
            self.drop_front();
        }
    }

    pub(super) fn has_capacity(&self, len: usize) -> bool {
        self.waiting == 0 || self.waiting + len <= LOG_BYTES_MAX
    }

    pub(super) fn bytes(&mut self, file: u32, offset: u64, bytes: Vec<u8>) {
        self.waiting += bytes.len();
        let mut offset = offset;
        let mut rest = bytes;
        while rest.len() > LOG_BULK_BYTES_MAX {
            let remainder = rest.split_off(LOG_BULK_BYTES_MAX);
            self.push_chunk(file, offset, rest);
            offset += LOG_BULK_BYTES_MAX as u64;
            rest = remainder;
        }
        self.push_chunk(file, offset, rest);
    }

    fn push_chunk(&mut self, file: u32, offset: u64, bytes: Vec<u8>) {
        self.last_seq += 1;
        self.entries.push_back(QueuedMessage::Bytes { seq: self.last_seq, file, offset, bytes: Arc::new(bytes) });
    }

    pub(super) fn connected(&mut self) {
        self.connected = true;
        self.sent_count = 0;
        self.announce = self.open_at_front.keys().copied().collect();
    }

    pub(super) fn disconnected(&mut self) {
        self.connected = false;
    }

    pub(super) fn next(&mut self) -> Option<OutgoingFrame> {
        if !self.connected {
            return None;
        }
        while let Some(file) = self.announce.pop_front() {
            if let Some(opened) = self.open_at_front.get(&file)
                && let Some(item) = item(0, &Message::Opened(opened.clone()), None)
            {
                return Some(item);
            }
        }
        while let Some(entry) = self.entries.get(self.sent_count) {
            self.sent_count += 1;
            let item = match entry {
                QueuedMessage::Opened(o) => item(0, &Message::Opened(o.clone()), None),
                QueuedMessage::Closed(c) => item(0, &Message::Closed(c.clone()), None),
                QueuedMessage::Bytes { seq, file, offset, bytes } => {
                    self.sent += bytes.len() as u64;
                    let message = Message::LogBytes(LogBytes { file: *file, offset: *offset });
                    item(*seq, &message, Some(bytes))
                }
            };
            if item.is_some() {
                return item;
            }
        }
        None
    }

    /// Removes all entries up to `seq`. Returns whether bytes became durable.
    pub(super) fn durable(&mut self, seq: u64) -> bool {
        let Some(last) =
            self.entries.iter().rposition(|e| matches!(e, QueuedMessage::Bytes { seq: s, .. } if *s <= seq))
        else {
            return false;
        };
        for _ in 0..=last {
            self.drop_front();
        }
        true
    }

    fn drop_front(&mut self) {
        self.sent_count = self.sent_count.saturating_sub(1);
        match self.entries.pop_front() {
            None => {}
            Some(QueuedMessage::Opened(o)) => {
                self.events -= 1;
                self.open_at_front.insert(o.file, o);
            }
            Some(QueuedMessage::Closed(c)) => {
                self.events -= 1;
                self.open_at_front.remove(&c.file);
            }
            Some(QueuedMessage::Bytes { file, offset, bytes, .. }) => {
                let end = offset + bytes.len() as u64;
                self.waiting -= bytes.len();
                self.durable_bytes += bytes.len() as u64;
                if let Some(o) = self.open_at_front.get_mut(&file) {
                    o.position = end;
                }
                match self.durable.iter_mut().rfind(|(f, _)| *f == file) {
                    Some((_, e)) => *e = end,
                    None => self.durable.push((file, end)),
                }
            }
        }
    }

    pub(super) fn take_durable(&mut self) -> Vec<(u32, u64)> {
        std::mem::take(&mut self.durable)
    }

    pub(super) fn count(&self, counts: &mut LogCounts) {
        (counts.sent, counts.durable, counts.waiting) = (self.sent, self.durable_bytes, self.waiting as u64);
    }
}

/// Encodes a frame. Returns `None` if the message exceeds the protocol's limits, which would need a path too long to
/// open.
fn item(seq: u64, message: &Message, bulk: Option<&Arc<Vec<u8>>>) -> Option<OutgoingFrame> {
    let bulk = bulk.cloned().unwrap_or_default();
    match encode_head(seq, message, bulk.len()) {
        Ok(head) => Some(OutgoingFrame { head, bulk, number: message.stream().map(|index| (index, seq)) }),
        Err(e) => {
            tracing::error!("failed to encode a message for the gateway and skipped it: {e}; please report this bug");
            None
        }
    }
}
