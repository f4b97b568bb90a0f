//! Queues the frames of one stream of the probe socket until they are appended and acknowledged.
//!
//! Invariants: a refused frame stays at the front. A frame is acknowledged when it and all earlier frames are synced.
//! If the WAL discards an appended frame after two failed writes, the connection is closed and the probe resends it.
//! The size of the queue is bounded ([`StreamQueue::is_full`]).

use super::files::{ChunkContext, LogFile};
use super::session::Disconnect;
use bytes::Bytes;
use futures_util::FutureExt;
use ipc::Closed;
use model::signal::Signal;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;
use store::budget::Permit;
use store::enrich::lines::{FileMetadata, LogFileMetadata};
use store::intake::{Refusal, RefusalClass, RefusalReason};
use store::{AppendResult, Receipt, SignalLog, Store};
use telemetry::source::Source;
use telemetry::{FileFault, Telemetry, now_ns};
use wal::Stream;

/// Reading pauses when a queue holds this many bytes. The probe never has more than 4 MiB of log data in flight.
pub(super) const QUEUE_BYTES_MAX: u64 = 6 << 20;
/// A chunk that the WAL rejects as too large is halved until it is no larger than this.
const PIECE_BYTES_MIN: usize = 4 << 10;

/// A frame that is not yet appended to the WAL.
pub(super) enum QueuedFrame {
    Bytes {
        seq: u64,
        file: Arc<LogFile>,
        offset: u64,
        bytes: Bytes,
        chunk_context: ChunkContext,
    },
    /// The end of a file. It has no sequence number.
    Close {
        file: Arc<LogFile>,
        closed: Closed,
        chunk_context: ChunkContext,
    },
    /// The pieces of a window that are not yet appended, in order. An unreadable window has none, and only its number
    /// is recorded in the WAL.
    Window {
        seq: u64,
        start: [u8; 16],
        pieces: VecDeque<store::intake::IncomingFrame>,
        unreadable: bool,
    },
}

struct QueueEntry {
    item: QueuedFrame,
    since: Instant,
    permit: Permit,
    /// The records and bytes of this frame that are already appended, and the last receipt.
    appended: AppendedTotals,
    refused: bool,
}

#[derive(Clone, Copy, Default)]
struct AppendedTotals {
    receipt: Option<Receipt>,
    items: u64,
    bytes: u64,
}

struct Sent {
    seq: u64,
    sum: AppendedTotals,
}

/// The description and size of a permanently lost part of a stream.
pub(super) struct Gap {
    pub(super) what: String,
    pub(super) amount: u64,
}

/// The frames of one stream, from receipt to acknowledgement.
pub(super) struct StreamQueue {
    signal: Signal,
    waiting: VecDeque<QueueEntry>,
    bytes: u64,
    sent: VecDeque<Sent>,
    /// The frame that the next one must not overtake.
    last: Option<Receipt>,
    /// The highest sequence number received on this connection.
    newest: Option<u64>,
}

/// The reason why a frame stays at the front of the queue.
enum BlockedReason {
    /// The metadata of the frame's pod may arrive in a moment.
    AwaitsMetadata,
    Refused(Refusal),
    Lost(Disconnect),
}

impl StreamQueue {
    pub(super) fn new(signal: Signal) -> StreamQueue {
        StreamQueue { signal, waiting: VecDeque::new(), bytes: 0, sent: VecDeque::new(), last: None, newest: None }
    }

    /// Checks that a sequence number is in order. Stacks may skip numbers, because the probe's ring buffer drops its
    /// oldest windows.
    pub(super) fn number(&mut self, seq: u64) -> Result<(), String> {
        let (signal, newest) = (self.signal, self.newest);
        let next = match (newest, signal) {
            (None, _) => true,
            (Some(newest), Signal::Logs) => newest.checked_add(1) == Some(seq),
            (Some(newest), _) => seq > newest,
        };
        match next {
            true => self.newest = Some(seq),
            false => return Err(format!("frame {seq} of {signal} arrived after frame {}", newest.unwrap_or(0))),
        }
        Ok(())
    }

    pub(super) fn push(&mut self, item: QueuedFrame, mut permit: Permit) {
        permit.shrink_to(item.bytes());
        self.bytes += item.bytes();
        self.waiting.push_back(QueueEntry {
            item,
            since: Instant::now(),
            permit,
            appended: AppendedTotals::default(),
            refused: false,
        });
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= QUEUE_BYTES_MAX
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Appends frames until one is blocked, and passes every gap to `emit`. Returns the refusal that blocks the queue,
    /// if any. A frame that waits for its pod's metadata blocks the queue too, but without a refusal.
    pub(super) fn append(
        &mut self,
        store: &Store,
        telemetry: &Telemetry,
        names: &mut LogFileMetadata,
        emit: &mut dyn FnMut(Gap),
    ) -> Result<Option<Refusal>, Disconnect> {
        let Some(log) = store.log(self.signal) else { return Ok(None) };
        while let Some(front) = self.waiting.front_mut() {
            let before = front.item.bytes();
            let since = front.since;
            let mut append_frames = AppendAttempt {
                store,
                telemetry,
                log,
                names,
                since,
                last: &mut self.last,
                sum: &mut front.appended,
                emit,
            };
            let blocked = append_frames.item(&mut front.item);
            let left = front.item.bytes();
            self.bytes = self.bytes.saturating_sub(before.saturating_sub(left));
            front.permit.shrink_to(left);
            match blocked {
                Ok(()) => {}
                Err(BlockedReason::Lost(end)) => return Err(end),
                Err(BlockedReason::AwaitsMetadata) => return Ok(None),
                Err(BlockedReason::Refused(refusal)) => {
                    if !std::mem::replace(&mut front.refused, true) {
                        telemetry.refused(Source::Probe, self.signal, refusal.reason.name(), front.item.items());
                    }
                    return Ok(Some(refusal));
                }
            }
            if let Some(done) = self.waiting.pop_front()
                && let Some(seq) = done.item.seq()
            {
                self.bytes = self.bytes.saturating_sub(left);
                self.sent.push_back(Sent { seq, sum: done.appended });
            }
        }
        Ok(None)
    }

    /// Waits until the next frame is synced, and returns the number up to which all frames are synced. It stays pending
    /// while nothing is appended, and is cancel safe. Fails if the WAL has discarded an appended frame.
    pub(super) async fn acknowledged(&mut self, store: &Store, telemetry: &Telemetry) -> Result<u64, Disconnect> {
        let Some(at) = self.sent.iter().position(|s| s.sum.receipt.is_some()) else {
            return std::future::pending().await;
        };
        self.settled(store, at).await?;
        let mut upto = at;
        while let Some(next) = (upto + 1..self.sent.len()).find(|i| self.sent[*i].sum.receipt.is_some()) {
            match self.settled(store, next).now_or_never() {
                Some(settled) => settled?,
                None => break,
            }
            upto = next;
        }
        let mut seq = 0;
        for sent in self.sent.drain(..=upto) {
            telemetry.accepted(Source::Probe, self.signal, sent.sum.items, sent.sum.bytes);
            seq = sent.seq;
        }
        Ok(seq)
    }

    async fn settled(&self, store: &Store, at: usize) -> Result<(), Disconnect> {
        match self.sent.get(at).and_then(|s| s.sum.receipt) {
            Some(receipt) => store.wait_synced(receipt).await.map_err(|refusal| Disconnect::Refused(refusal.message)),
            None => Ok(()),
        }
    }
}

impl QueuedFrame {
    fn seq(&self) -> Option<u64> {
        match self {
            QueuedFrame::Bytes { seq, .. } | QueuedFrame::Window { seq, .. } => Some(*seq),
            QueuedFrame::Close { .. } => None,
        }
    }

    /// Returns the size of the data that is not yet appended.
    fn bytes(&self) -> u64 {
        match self {
            QueuedFrame::Bytes { bytes, .. } => bytes.len() as u64,
            QueuedFrame::Close { .. } => 0,
            QueuedFrame::Window { pieces, .. } => pieces.iter().flat_map(|p| &p.body).map(|b| b.len() as u64).sum(),
        }
    }

    /// Returns the number of records, for the refusal counter.
    fn items(&self) -> u64 {
        match self {
            QueuedFrame::Bytes { bytes, .. } => bytes.iter().filter(|b| **b == b'\n').count().max(1) as u64,
            QueuedFrame::Close { .. } => 0,
            QueuedFrame::Window { pieces, .. } => pieces.len() as u64,
        }
    }
}

/// One attempt to append the front of the queue.
struct AppendAttempt<'a> {
    store: &'a Store,
    telemetry: &'a Telemetry,
    log: &'a SignalLog,
    names: &'a mut LogFileMetadata,
    /// The time at which the frame was queued.
    since: Instant,
    last: &'a mut Option<Receipt>,
    sum: &'a mut AppendedTotals,
    emit: &'a mut dyn FnMut(Gap),
}

impl AppendAttempt<'_> {
    fn item(&mut self, item: &mut QueuedFrame) -> Result<(), BlockedReason> {
        match item {
            QueuedFrame::Bytes { file, offset, bytes, chunk_context, .. } => {
                self.bytes(file, offset, bytes, chunk_context)
            }
            QueuedFrame::Close { file, closed, chunk_context } => self.close(file, closed, chunk_context),
            QueuedFrame::Window { seq, start, pieces, unreadable } => self.window(*seq, *start, pieces, *unreadable),
        }
    }

    /// Removes the appended part from the front of `bytes`, so that the next attempt resumes after it.
    fn bytes(
        &mut self,
        file: &LogFile,
        offset: &mut u64,
        bytes: &mut Bytes,
        chunk_context: &ChunkContext,
    ) -> Result<(), BlockedReason> {
        let mut len_max = bytes.len();
        if file.pod.as_ref().is_some_and(|pod| self.names.should_wait(pod, *offset == 0, self.since)) {
            return Err(BlockedReason::AwaitsMetadata);
        }
        let names = self.names_of(file);
        while !bytes.is_empty() {
            self.close_gap(&file.stream(), 0, *offset, |missing| Gap {
                what: format!("{} bytes of {}/{} before byte {offset}", missing, file.root, file.path),
                amount: missing,
            })?;
            let len = len_max.min(bytes.len());
            let (frame, is_misread) = file.chunk(chunk_context, &names, *offset, bytes.slice(..len));
            let appended = match self.store.append(&frame, *self.last) {
                Err(e) if e.class == RefusalClass::Invalid && len > PIECE_BYTES_MIN => {
                    len_max = file.cut(*offset, &bytes[..len]);
                    continue;
                }
                appended => appended.map_err(blocked)?,
            };
            let done = match appended {
                AppendResult::New(receipt) => {
                    self.count(receipt, frame.items.into(), len as u64);
                    if is_misread {
                        self.telemetry.probe().file_fault(&file.path, FileFault::Encoding);
                    }
                    len
                }
                AppendResult::Duplicate(receipt) => {
                    self.note(receipt);
                    len
                }
                // The bytes before the new part are stored already; only the new part is appended.
                AppendResult::Trim { from, to } => {
                    len_max = usize::try_from(to.saturating_sub(from)).unwrap_or(len).max(1);
                    usize::try_from(from.saturating_sub(*offset)).unwrap_or(len).min(len)
                }
                AppendResult::Rewind { to } => {
                    return Err(blocked(unexpected_append(format!(
                        "the WAL expects the file to continue at byte {to}"
                    ))));
                }
                // The range of a file's bytes is recorded even if they are dropped.
                AppendResult::Dropped => len,
            };
            if !matches!(appended, AppendResult::Trim { .. }) {
                len_max = bytes.len();
            }
            *offset += done as u64;
            drop(bytes.split_to(done));
        }
        Ok(())
    }

    fn names_of(&self, file: &LogFile) -> FileMetadata {
        file.pod.as_ref().map(|pod| self.names.known(pod)).unwrap_or_default()
    }

    /// A file without stored bytes needs no end marker.
    fn close(&mut self, file: &LogFile, closed: &Closed, chunk_context: &ChunkContext) -> Result<(), BlockedReason> {
        if self.log.log.watermark(&file.stream()).is_none() {
            return Ok(());
        }
        match self.store.append(&file.last(chunk_context, &self.names_of(file), closed), *self.last).map_err(blocked)? {
            AppendResult::New(receipt) | AppendResult::Duplicate(receipt) => self.note(receipt),
            AppendResult::Trim { .. } | AppendResult::Rewind { .. } | AppendResult::Dropped => {}
        }
        Ok(())
    }

    fn window(
        &mut self,
        seq: u64,
        start: [u8; 16],
        pieces: &mut VecDeque<store::intake::IncomingFrame>,
        unreadable: bool,
    ) -> Result<(), BlockedReason> {
        let stream = Stream::Stack(start);
        self.close_gap(&stream, 1, seq, |missing| Gap {
            what: format!("{missing} windows of stacks before number {seq}"),
            amount: missing,
        })?;
        while let Some(piece) = pieces.front() {
            if let Some(origin @ wal::Origin::Stack { start: of, .. }) = &piece.origin
                && *of != start
            {
                // The streams of additional pieces skip every window that was not split, so their gaps are not losses.
                let (stream, from, _) = origin.range();
                self.close_gap(&stream, 1, from, |_| Gap { what: String::new(), amount: 0 })?;
            }
            match self.store.append(piece, *self.last) {
                Ok(AppendResult::New(receipt)) => {
                    let bytes = piece.body.iter().map(|b| b.len() as u64).sum();
                    self.count(receipt, piece.items.into(), bytes);
                }
                Ok(AppendResult::Duplicate(receipt)) => self.note(receipt),
                Ok(other) => {
                    return Err(blocked(unexpected_append(format!(
                        "the WAL returned {other:?} for a window of stacks"
                    ))));
                }
                Err(e) if e.class == RefusalClass::Invalid => {
                    (self.emit)(Gap { what: format!("an invalid profile: {e}"), amount: 1 });
                }
                Err(e) => return Err(blocked(e)),
            }
            pieces.pop_front();
        }
        // The number is always marked as stored. Otherwise the window would be requested again after a restart.
        self.close_gap(&stream, 1, seq.saturating_add(1), |missing| Gap {
            what: format!("window {seq} of stacks, which could not be read"),
            amount: if unreadable { missing } else { 0 },
        })
    }

    /// Records a gap between the stored end of a stream and `upto`, if there is one.
    fn close_gap(
        &mut self,
        stream: &Stream,
        first: u64,
        upto: u64,
        gap: impl Fn(u64) -> Gap,
    ) -> Result<(), BlockedReason> {
        let held = self.log.log.watermark(stream).and_then(|m| m.contiguous_end());
        let from = held.unwrap_or(first).max(first);
        if from >= upto {
            return Ok(());
        }
        let reason = match held {
            Some(_) => "the probe is beyond what this log holds",
            None => "the probe began here, or an earlier log held what is before",
        };
        let declared = self.log.log.gap(stream, from, upto, reason, now_ns());
        declared.map_err(|e| blocked(Refusal { reason: RefusalReason::Closed, ..unexpected_append(e.to_string()) }))?;
        let gap = gap(upto - from);
        if gap.amount > 0 {
            (self.emit)(gap);
        }
        Ok(())
    }

    fn note(&mut self, receipt: Receipt) {
        *self.last = Some(receipt);
        self.sum.receipt = Some(receipt);
    }

    fn count(&mut self, receipt: Receipt, items: u64, bytes: u64) {
        self.note(receipt);
        self.sum.items += items;
        self.sum.bytes += bytes;
    }
}

/// A refusal is retried unless the WAL has discarded the previous frame, in which case the connection must be closed.
fn blocked(refusal: Refusal) -> BlockedReason {
    match refusal.reason {
        RefusalReason::Order => BlockedReason::Lost(Disconnect::Refused(refusal.message)),
        _ => BlockedReason::Refused(refusal),
    }
}

fn unexpected_append(message: String) -> Refusal {
    Refusal { class: RefusalClass::Unavailable, reason: RefusalReason::Origin, message, retry_after: None }
}
