//! Reads undelivered frames for transfer to another node, in sequence order ([`HandOverReader::next_item`]).
//!
//! Each carries the destinations that already have it. [`HandOverReader::ack`] returns the cursor movement for each destination ([`CursorAdvance`]);
//! the caller applies it. Intake and delivery must have stopped.

use crate::log::Log;
use crate::reader::{Frame, ReadBatch, ReadError, Reader, Skipped};
use crate::record::Epoch;
use crate::state::DestinationId;
use std::collections::VecDeque;

/// Destinations that a transfer may have: one bit each in `done`.
pub const DESTINATIONS_MAX: usize = 64;
/// Limit of unacknowledged frames; at it, [`HandOverReader::next_item`] returns no more.
pub const UNACKED_MAX: usize = 16 << 10;
/// Read at a time. Unit: stored bytes.
const READ_BYTES: usize = 512 << 10;

/// The sequence numbers of one epoch that are about to be handed over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochRange {
    /// The epoch that assigned them.
    pub epoch: Epoch,
    /// The lowest synced cursor: nothing below it will be sent again.
    pub first: u64,
    /// The first number to be sent.
    pub next: u64,
    /// Behind the newest number.
    pub last: u64,
}

/// What to send next.
#[derive(Clone, Debug)]
pub enum HandOverItem {
    /// Nothing comes for the numbers `[from, to)`: every destination has them, or the disk has damaged them.
    Gap {
        /// First number.
        from: u64,
        /// Behind the last.
        to: u64,
        /// Records in them that are damaged; 0: every destination has them.
        damaged: u64,
    },
    /// A frame that a destination needs.
    Frame {
        /// As it is in the log.
        frame: Frame,
        /// A bit for each destination of the transfer, in order, that no longer needs it.
        done: u64,
    },
    /// Too many frames are unacknowledged.
    Wait,
    /// The end of this epoch. After its acknowledgement the next epoch may have more.
    End,
}

/// A destination's cursor passes what another node has acknowledged. Unit: records, unless stated otherwise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CursorAdvance {
    /// The destination.
    pub id: DestinationId,
    /// Everything below this number is done.
    pub upto: u64,
    /// All records passed; the following counts are parts of it.
    pub items: u64,
    /// Handed over.
    pub sent: u64,
    /// Their stored bytes.
    pub bytes: u64,
    /// Unreadable here.
    pub damaged: u64,
    /// Excluded from this destination by the operator.
    pub excluded: u64,
}

/// The other node has acknowledged frames that were not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("acknowledged frame {upto}, but only frames up to {sent} were sent")]
pub struct InvalidAck {
    /// The acknowledged number.
    pub upto: u64,
    /// The end of what was sent.
    pub sent: u64,
}

struct PendingDestination {
    id: DestinationId,
    /// Lowest frame that it has not finished.
    from: u64,
}

/// A frame that was sent or skipped, and is not acknowledged.
struct UnackedFrame {
    end: u64,
    items: u64,
    bytes: u64,
    /// A bit for each destination that the operator excluded from it.
    excluded: u64,
    damaged: bool,
}

/// Reads the frames of one epoch.
struct EpochReader {
    epoch: Epoch,
    /// Behind the last number that was reported.
    next: u64,
    /// Behind the last number that was looked at.
    passed: u64,
    reader: Reader,
    /// Read but not yet processed; holes precede frames.
    holes: VecDeque<Skipped>,
    frames: VecDeque<Frame>,
    ended: bool,
}

/// Reads the undelivered frames of one WAL and tracks their acknowledgement.
pub struct HandOverReader {
    log: Log,
    owed: Vec<PendingDestination>,
    batch: Option<EpochReader>,
    unacked: VecDeque<UnackedFrame>,
}

impl HandOverReader {
    /// A reader of the backlog in `log` of the destinations that `counts` selects.
    pub fn of(log: &Log, counts: impl Fn(&DestinationId) -> bool) -> HandOverReader {
        let registered = log.stats().destinations.into_iter().map(|d| d.id).filter(|id| counts(id));
        let owed = registered.filter_map(|id| Some(PendingDestination { from: log.cursor(&id)?.seq, id })).collect();
        HandOverReader { log: log.clone(), owed, batch: None, unacked: VecDeque::new() }
    }

    /// The selected destinations. A transfer can distinguish at most [`DESTINATIONS_MAX`].
    pub fn destinations(&self) -> impl ExactSizeIterator<Item = &DestinationId> {
        self.owed.iter().map(|one| &one.id)
    }

    /// Unacknowledged frames.
    pub fn unacked_count(&self) -> usize {
        self.unacked.len()
    }

    fn first(&self) -> Option<u64> {
        self.owed.iter().map(|one| one.from).min()
    }

    /// The other node already has everything below `upto`: returns the cursor movements. Call it before anything is sent anywhere.
    pub fn skip_to(&mut self, upto: u64) -> Result<Vec<CursorAdvance>, ReadError> {
        let mut movement = Vec::new();
        let Some(first) = self.first().filter(|first| *first < upto) else { return Ok(movement) };
        let mut reader = self.log.reader(first);
        loop {
            let batch = reader.read(READ_BYTES)?;
            let mut acked: Vec<UnackedFrame> = batch.skipped.iter().map(hole).collect();
            acked.extend(batch.frames.iter().map(|frame| note(&self.owed, frame)));
            acked.retain(|sent| sent.end <= upto);
            if acked.is_empty() {
                return Ok(movement);
            }
            movement.extend(self.cursor_advances(&acked));
        }
    }

    /// Begins with the oldest frame that a destination needs. None: nothing waits. Unacknowledged frames are returned again.
    pub fn open(&mut self) -> Result<Option<EpochRange>, ReadError> {
        (self.batch, self.unacked) = (None, VecDeque::new());
        let Some(next) = self.first() else { return Ok(None) };
        let mut reader = self.log.reader(next);
        let batch = reader.read(READ_BYTES)?;
        if batch.frames.is_empty() && batch.skipped.is_empty() {
            return Ok(None);
        }
        // A hole with no frame after it belongs to the current epoch.
        let epoch = batch.frames.first().map_or(self.log.0.epoch, |frame| frame.epoch);
        let synced = self.owed.iter().filter_map(|one| self.log.cursor_synced(&one.id)).map(|c| c.seq).min();
        let opening = EpochRange {
            epoch,
            first: synced.unwrap_or_default().min(next),
            next,
            last: self.log.stats().next_seq.max(next),
        };
        let ReadBatch { frames, skipped } = batch;
        let (holes, frames) = (skipped.into(), frames.into());
        self.batch = Some(EpochReader { epoch, next, passed: next, reader, holes, frames, ended: false });
        Ok(Some(opening))
    }

    /// The next item to send, in the order of the numbers.
    pub fn next_item(&mut self) -> Result<HandOverItem, ReadError> {
        let Some(batch) = &mut self.batch else { return Ok(HandOverItem::End) };
        let all_destinations = bits(&self.owed, |_| true);
        while !batch.ended {
            if self.unacked.len() >= UNACKED_MAX {
                // Frames that no destination needs are acknowledged too, but only after they were announced.
                return Ok(batch.gap(batch.passed, 0).unwrap_or(HandOverItem::Wait));
            }
            if let Some(skipped) = batch.holes.pop_front() {
                batch.passed = batch.passed.max(skipped.to);
                self.unacked.push_back(hole(&skipped));
                if let Some(gap) = batch.gap(skipped.to, skipped.items) {
                    return Ok(gap);
                }
                continue;
            }
            let Some(frame) = batch.frames.pop_front() else {
                let ReadBatch { frames, skipped } = batch.reader.read(READ_BYTES)?;
                batch.ended = frames.is_empty() && skipped.is_empty();
                (batch.holes, batch.frames) = (skipped.into(), frames.into());
                continue;
            };
            if frame.epoch != batch.epoch {
                batch.ended = true;
                continue;
            }
            let done = bits(&self.owed, |one| frame.seq < one.from || frame.is_done(&one.id));
            if done != all_destinations {
                if let Some(gap) = batch.gap(frame.seq, 0) {
                    batch.frames.push_front(frame);
                    return Ok(gap);
                }
                batch.next = frame.seq + 1;
            }
            batch.passed = frame.seq + 1;
            self.unacked.push_back(note(&self.owed, &frame));
            if done != all_destinations {
                return Ok(HandOverItem::Frame { frame, done });
            }
        }
        Ok(batch.gap(batch.passed, 0).unwrap_or(HandOverItem::End))
    }

    /// The other node has synced everything below `upto`: returns the cursor movements.
    pub fn ack(&mut self, upto: u64) -> Result<Vec<CursorAdvance>, InvalidAck> {
        let sent = self.batch.as_ref().map_or(0, |batch| batch.next);
        if upto > sent {
            return Err(InvalidAck { upto, sent });
        }
        let acked: Vec<UnackedFrame> =
            std::iter::from_fn(|| self.unacked.pop_front_if(|sent| sent.end <= upto)).collect();
        Ok(self.cursor_advances(&acked))
    }

    /// One for each destination that still needed the acknowledged frames.
    fn cursor_advances(&mut self, acked: &[UnackedFrame]) -> Vec<CursorAdvance> {
        let Some(end) = acked.last().map(|last| last.end) else { return Vec::new() };
        let mut all = Vec::new();
        for (at, one) in self.owed.iter_mut().enumerate().filter(|(_, one)| one.from < end) {
            let mut movement =
                CursorAdvance { id: one.id.clone(), upto: end, items: 0, sent: 0, bytes: 0, damaged: 0, excluded: 0 };
            for sent in acked.iter().filter(|sent| sent.end > one.from) {
                movement.items += sent.items;
                match (sent.damaged, sent.excluded.checked_shr(at as u32).is_some_and(|bits| bits & 1 == 1)) {
                    (true, _) => movement.damaged += sent.items,
                    (false, true) => movement.excluded += sent.items,
                    (false, false) => {
                        movement.sent += sent.items;
                        movement.bytes += sent.bytes;
                    }
                }
            }
            one.from = end;
            all.push(movement);
        }
        all
    }
}

/// A bit for each destination that `which` selects.
fn bits(owed: &[PendingDestination], which: impl Fn(&PendingDestination) -> bool) -> u64 {
    let bit = |at: usize| 1_u64.checked_shl(at as u32).unwrap_or_default();
    owed.iter().enumerate().filter(|(_, one)| which(one)).fold(0, |all, (at, _)| all | bit(at))
}

fn note(owed: &[PendingDestination], frame: &Frame) -> UnackedFrame {
    let excluded = bits(owed, |one| frame.is_done(&one.id) && !frame.was_delivered(&one.id));
    let (items, bytes) = (frame.items.into(), frame.payload.len() as u64);
    UnackedFrame { end: frame.seq + 1, items, bytes, excluded, damaged: false }
}

fn hole(skipped: &Skipped) -> UnackedFrame {
    UnackedFrame { end: skipped.to, items: skipped.items, bytes: 0, excluded: 0, damaged: true }
}

impl EpochReader {
    /// The gap up to `to`. None: it is empty.
    fn gap(&mut self, to: u64, damaged: u64) -> Option<HandOverItem> {
        let from = self.next;
        (to > from).then(|| {
            self.next = to;
            HandOverItem::Gap { from, to, damaged }
        })
    }
}
