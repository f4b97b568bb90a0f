//! The FIFO queue of log messages.
//!
//! Acknowledged entries are removed from the front. A new connection first receives the files that are open at the
//! front, then the whole queue. [`Closed`] has no sequence number and stays queued until later bytes are acknowledged,
//! so it may be sent twice but is never lost.
//!
//! The gateway may ask to keep the end of a file ([`ipc::Ack::keep`]). Acknowledged bytes from that offset on leave the
//! queue and its window, but are not reported as durable. A disconnect puts them back in their original order. The work
//! per acknowledgement and per keep does not depend on the number of files.
//!
//! While the gateway wants no pods, their messages are *withheld*: they leave the queue and its window, and are neither
//! sent nor reported as durable. They return to the queue in their order when pods are wanted again.

use super::{LOG_BYTES_MAX, OutgoingFrame};
use ipc::{
    Closed, KEEP_NOTHING, KEPT_BYTES_MAX, LOG_BULK_BYTES_MAX, LogBytes, LogCounts, Message, Opened, Root, encode_head,
};
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The maximum number of queued [`Opened`] and [`Closed`] entries. Beyond it the oldest are dropped, unless bytes
/// precede them.
pub(super) const EVENTS_MAX: usize = 4096;
/// The number of keeps that the gateway may send for each [`LogBytes`] or [`Closed`] frame of a connection.
pub(super) const KEEPS_PER_FRAME: u64 = 8;

/// A violation of the rules for [`ipc::Ack::keep`], which closes the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidKeep {
    #[error("the client asked to keep bytes of file {0}, which was not announced on this connection")]
    UnknownFile(u32),
    #[error("the client asked to keep bytes more than {KEEPS_PER_FRAME} times per frame")]
    TooOften,
    #[error("the client asked to keep {0} bytes; the maximum is {KEPT_BYTES_MAX}")]
    TooLarge(usize),
}

#[derive(Debug)]
struct Chunk {
    file: u32,
    offset: u64,
    bytes: Arc<Vec<u8>>,
    has_more: bool,
}

impl Chunk {
    /// Removes the bytes below `offset` and returns their number. The rest is copied, which frees the old buffer.
    fn cut_below(&mut self, offset: u64) -> usize {
        let len = offset.saturating_sub(self.offset).min(self.bytes.len() as u64) as usize;
        if len > 0 {
            self.offset += len as u64;
            self.bytes = Arc::new(self.bytes[len..].to_vec());
        }
        len
    }
}

#[derive(Debug)]
enum QueuedMessage {
    Opened(Opened),
    Bytes(Chunk),
    Closed(Closed),
}

impl QueuedMessage {
    fn file(&self) -> u32 {
        match self {
            QueuedMessage::Opened(opened) => opened.file,
            QueuedMessage::Bytes(chunk) => chunk.file,
            QueuedMessage::Closed(closed) => closed.file,
        }
    }
}

/// The messages of pods that wait for a gateway that wants them.
#[derive(Debug, Default)]
struct Withheld {
    files: HashSet<u32>,
    messages: Vec<QueuedMessage>,
}

impl Withheld {
    /// Takes a message if it belongs to a pod, and returns any other. A file's announcement must come first.
    fn take(&mut self, message: QueuedMessage) -> Option<QueuedMessage> {
        if let QueuedMessage::Opened(Opened { file, root: Root::Pods, .. }) = &message {
            self.files.insert(*file);
        }
        if !self.files.contains(&message.file()) {
            return Some(message);
        }
        self.messages.push(message);
        None
    }
}

/// The number of a message in the order of creation.
type Order = u64;

/// A file of which a message is queued or would be sent on a new connection.
#[derive(Debug)]
struct KnownFile {
    /// The announcement once it has left the queue. Its position is the offset of the first byte that is not durable.
    opened: Option<(Order, Opened)>,
    /// Whether the file was announced on this connection.
    is_announced: bool,
    /// The offset from which acknowledged bytes are kept.
    keep_from: u64,
    kept: VecDeque<(Order, Chunk)>,
    /// The end of the file, if it has left the queue while bytes are kept.
    closed: Option<(Order, Closed)>,
}

/// The progress of the current connection.
#[derive(Debug, Default)]
struct Connection {
    /// The files that are open at the front of the queue and have not been announced yet.
    announce: VecDeque<u32>,
    /// The numbers of queued entries, and of the chunks among them, that were sent.
    sent_entries: usize,
    sent_chunks: u64,
    /// The range of the file numbers that were announced. It stands for the files that are no longer known.
    announced: Option<RangeInclusive<u32>>,
    keeps_left: u64,
}

#[derive(Debug, Default)]
pub(super) struct LogQueue {
    files: HashMap<u32, KnownFile>,
    entries: VecDeque<(Order, QueuedMessage)>,
    last_order: Order,
    connection: Option<Connection>,
    /// It is `Some` while the gateway wants no pods.
    withheld: Option<Withheld>,
    /// The number of [`Opened`] and [`Closed`] entries.
    events: usize,
    /// The queued chunks have the sequence numbers that follow this one.
    seq_before_front: u64,
    /// The numbers of bytes in the queue and of kept bytes.
    queued_bytes: usize,
    kept_bytes: usize,
    sent: u64,
    durable_bytes: u64,
    durable: BTreeMap<u32, u64>,
}

impl LogQueue {
    pub(super) fn opened(&mut self, opened: Opened) {
        self.add(QueuedMessage::Opened(opened));
    }

    pub(super) fn closed(&mut self, closed: Closed) {
        self.add(QueuedMessage::Closed(closed));
    }

    /// Queues or withholds a message.
    fn add(&mut self, message: QueuedMessage) {
        let wanted = match &mut self.withheld {
            Some(withheld) => withheld.take(message),
            None => Some(message),
        };
        let Some(message) = wanted else { return };

        match &message {
            QueuedMessage::Opened(opened) => {
                let kept = VecDeque::new();
                let known =
                    KnownFile { opened: None, is_announced: false, keep_from: KEEP_NOTHING, kept, closed: None };
                self.files.insert(opened.file, known);
                self.event(message);
            }
            QueuedMessage::Bytes(chunk) => {
                self.queued_bytes += chunk.bytes.len();
                self.push(message);
            }
            QueuedMessage::Closed(_) => self.event(message),
        }
    }

    fn event(&mut self, entry: QueuedMessage) {
        self.push(entry);
        self.events += 1;
        // Files that open and close without a byte would otherwise grow the queue without bound.
        while self.events > EVENTS_MAX
            && !matches!(self.entries.front(), Some((_, QueuedMessage::Bytes(_))) | None)
            && self.connection.as_ref().is_none_or(|connection| connection.sent_entries > 0)
        {
            self.drop_front();
        }
    }

    fn push(&mut self, entry: QueuedMessage) {
        self.last_order += 1;
        self.entries.push_back((self.last_order, entry));
    }

    pub(super) fn has_space(&self, len: usize) -> bool {
        self.queued_bytes + len <= LOG_BYTES_MAX && self.kept_bytes <= KEPT_BYTES_MAX
    }

    pub(super) fn bytes(&mut self, file: u32, mut offset: u64, mut bytes: Vec<u8>, has_more: bool) {
        while bytes.len() > LOG_BULK_BYTES_MAX {
            let remainder = bytes.split_off(LOG_BULK_BYTES_MAX);
            self.add(QueuedMessage::Bytes(Chunk { file, offset, bytes: Arc::new(bytes), has_more: true }));
            offset += LOG_BULK_BYTES_MAX as u64;
            bytes = remainder;
        }
        self.add(QueuedMessage::Bytes(Chunk { file, offset, bytes: Arc::new(bytes), has_more }));
    }

    fn queued_chunks(&self) -> u64 {
        (self.entries.len() - self.events) as u64
    }

    pub(super) fn connected(&mut self) {
        self.disconnected();
        let open = self.files.iter().filter_map(|(file, known)| Some((known.opened.as_ref()?.0, *file)));
        let announce = open.collect::<BTreeMap<Order, u32>>().into_values().collect();
        self.connection = Some(Connection { announce, ..Connection::default() });
    }

    /// Forgets all keeps, and puts the kept bytes back at the front of the queue.
    pub(super) fn disconnected(&mut self) {
        self.connection = None;
        for known in self.files.values_mut() {
            known.is_announced = false;
            known.keep_from = KEEP_NOTHING;
        }
        let Some(first) = self.files.values().filter_map(|known| Some(known.kept.front()?.0)).min() else { return };
        // All chunks get new numbers, so that the first acknowledgement of a connection cannot cover the kept ones.
        self.seq_before_front += self.queued_chunks();
        let mut restored = BTreeMap::new();
        for known in self.files.values_mut() {
            // A successor must not be announced before the end of the file that it follows.
            let opened = known.opened.take_if(|(order, _)| *order > first);
            self.events += usize::from(opened.is_some()) + usize::from(known.closed.is_some());
            restored.extend(opened.map(|(order, opened)| (order, QueuedMessage::Opened(opened))));
            restored.extend(known.kept.drain(..).map(|(order, chunk)| (order, QueuedMessage::Bytes(chunk))));
            restored.extend(known.closed.take().map(|(order, closed)| (order, QueuedMessage::Closed(closed))));
        }
        for entry in restored.into_iter().rev() {
            self.entries.push_front(entry);
        }
        self.queued_bytes += std::mem::take(&mut self.kept_bytes);
    }

    /// Withholds the queued and the future messages of pods. There must be no connection, so no bytes are kept.
    pub(super) fn withhold_pods(&mut self) {
        if self.withheld.is_some() {
            return;
        }
        // The chunks that remain get new numbers, so that the first acknowledgement of a connection cannot cover them.
        self.seq_before_front += self.queued_chunks();

        let open_at_front: BTreeMap<Order, Opened> = self.files.drain().filter_map(|(_, known)| known.opened).collect();
        let queued = std::mem::take(&mut self.entries).into_iter().map(|(_, message)| message);
        self.events = 0;
        self.queued_bytes = 0;
        self.withheld = Some(Withheld::default());
        for message in open_at_front.into_values().map(QueuedMessage::Opened).chain(queued) {
            self.add(message);
        }
    }

    /// Puts the withheld messages at the end of the queue.
    pub(super) fn restore_pods(&mut self) {
        let Some(withheld) = self.withheld.take() else { return };
        for message in withheld.messages {
            self.add(message);
        }
    }

    pub(super) fn next(&mut self) -> Option<OutgoingFrame> {
        loop {
            let (seq, message, bulk) = self.next_message()?;
            // Encoding fails only for a path that is too long to open.
            match encode_head(seq, &message, bulk.len()) {
                Ok(head) => return Some(OutgoingFrame { head, bulk, number: message.stream().map(|id| (id, seq)) }),
                Err(e) => tracing::error!(
                    "failed to encode a message for the gateway and skipped it: {e}; please report this bug"
                ),
            }
        }
    }

    /// Returns the sequence number, control part and bulk part of the next frame, and records it as sent.
    fn next_message(&mut self) -> Option<(u64, Message, Arc<Vec<u8>>)> {
        let connection = self.connection.as_mut()?;
        let mut open_at_front = std::iter::from_fn(|| connection.announce.pop_front());
        let opened = match open_at_front.find_map(|file| self.files.get(&file)?.opened.as_ref()) {
            Some((_, opened)) => opened.clone(),
            None => {
                let (_, entry) = self.entries.get(connection.sent_entries)?;
                connection.sent_entries += 1;
                match entry {
                    QueuedMessage::Opened(opened) => opened.clone(),
                    QueuedMessage::Closed(closed) => {
                        connection.keeps_left += KEEPS_PER_FRAME;
                        return Some((0, Message::Closed(closed.clone()), Arc::default()));
                    }
                    QueuedMessage::Bytes(Chunk { file, offset, bytes, has_more }) => {
                        connection.keeps_left += KEEPS_PER_FRAME;
                        connection.sent_chunks += 1;
                        self.sent += bytes.len() as u64;
                        let message = Message::LogBytes(LogBytes { file: *file, offset: *offset, has_more: *has_more });
                        return Some((self.seq_before_front + connection.sent_chunks, message, bytes.clone()));
                    }
                }
            }
        };
        let file = opened.file;
        self.files.entry(file).and_modify(|known| known.is_announced = true);
        let (lowest, highest) = connection.announced.take().map_or((file, file), RangeInclusive::into_inner);
        connection.announced = Some(lowest.min(file)..=highest.max(file));
        Some((0, Message::Opened(opened), Arc::default()))
    }

    /// Removes all entries up to `seq`. Returns whether there were any.
    pub(super) fn acknowledge(&mut self, seq: u64) -> Result<bool, InvalidKeep> {
        let before = self.seq_before_front;
        while self.seq_before_front < seq && self.queued_chunks() > 0 {
            self.drop_front();
        }
        if self.kept_bytes > KEPT_BYTES_MAX {
            Err(InvalidKeep::TooLarge(self.kept_bytes))
        } else {
            Ok(self.seq_before_front > before)
        }
    }

    /// Keeps the bytes of a file from `offset` on, and releases those below it. Returns whether bytes became durable.
    pub(super) fn keep(&mut self, file: u32, offset: u64) -> Result<bool, InvalidKeep> {
        let is_in_range = |connection: &&mut Connection| connection.announced.iter().any(|all| all.contains(&file));
        let is_announced = self.files.get(&file).is_none_or(|known| known.is_announced);
        let connection = self.connection.as_mut().filter(is_in_range).filter(|_| is_announced);
        let connection = connection.ok_or(InvalidKeep::UnknownFile(file))?;
        connection.keeps_left = connection.keeps_left.checked_sub(1).ok_or(InvalidKeep::TooOften)?;
        self.files.entry(file).and_modify(|known| known.keep_from = offset);
        Ok(self.release(file))
    }

    fn drop_front(&mut self) {
        let Some((order, entry)) = self.entries.pop_front() else { return };
        let is_chunk = matches!(entry, QueuedMessage::Bytes(_));
        self.events -= usize::from(!is_chunk);
        self.seq_before_front += u64::from(is_chunk);
        if let Some(connection) = &mut self.connection {
            connection.sent_entries = connection.sent_entries.saturating_sub(1);
            connection.sent_chunks = connection.sent_chunks.saturating_sub(u64::from(is_chunk));
        }
        match entry {
            QueuedMessage::Opened(opened) => {
                self.files.entry(opened.file).and_modify(|known| known.opened = Some((order, opened)));
            }
            QueuedMessage::Closed(closed) => {
                let file = closed.file;
                self.files.entry(file).and_modify(|known| known.closed = Some((order, closed)));
                self.release(file);
            }
            QueuedMessage::Bytes(chunk) => {
                let file = chunk.file;
                let len = chunk.bytes.len();
                self.queued_bytes -= len;
                let Some(known) = self.files.get_mut(&file) else { return };
                match known.kept.back_mut() {
                    Some((_, last)) if len == 0 => last.has_more = chunk.has_more,
                    _ => known.kept.push_back((order, chunk)),
                }
                self.kept_bytes += len;
                self.release(file);
            }
        }
    }

    /// Makes the acknowledged bytes of a file durable as far as its keep allows, and forgets a closed file of which
    /// nothing is kept. Returns whether bytes became durable.
    fn release(&mut self, file: u32) -> bool {
        let Some(known) = self.files.get_mut(&file) else { return false };
        let before = self.durable_bytes;
        while let Some((_, chunk)) = known.kept.front_mut().filter(|(_, chunk)| chunk.offset < known.keep_from) {
            let len = chunk.cut_below(known.keep_from);
            self.kept_bytes -= len;
            self.durable_bytes += len as u64;
            self.durable.insert(file, chunk.offset);
            if let Some((_, opened)) = &mut known.opened {
                opened.position = chunk.offset;
            }
            if chunk.bytes.is_empty() {
                known.kept.pop_front();
            }
        }
        if known.kept.is_empty() && known.closed.is_some() {
            self.files.remove(&file);
        }
        self.durable_bytes > before
    }

    pub(super) fn take_durable(&mut self) -> Vec<(u32, u64)> {
        std::mem::take(&mut self.durable).into_iter().collect()
    }

    pub(super) fn count(&self, counts: &mut LogCounts) {
        let waiting = (self.queued_bytes + self.kept_bytes) as u64;
        counts.sent = self.sent;
        counts.durable = self.durable_bytes;
        counts.waiting = waiting;
    }
}
