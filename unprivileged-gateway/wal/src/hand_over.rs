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

/// Numbers of one start of this node, about to be handed over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochRange {
    /// Whose numbers follow.
    pub epoch: Epoch,
    /// The lowest cursor that is on the disk: nothing below it will ever come again.
    pub first: u64,
    /// Where it continues.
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
        /// Of the transfer's destinations, in their order, those that need it no more.
        done: u64,
    },
    /// Too much is not acknowledged.
    Wait,
    /// All that there is under this start's numbers. What is acknowledged may leave more under the next one's.
    End,
}

/// A destination's cursor passes what another node has acknowledged. Unit: records, unless stated otherwise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CursorAdvance {
    /// Whose.
    pub id: DestinationId,
    /// Everything below this number is done.
    pub upto: u64,
    /// All records passed; the next ones are parts of it.
    pub items: u64,
    /// Taken over.
    pub sent: u64,
    /// Their stored bytes.
    pub bytes: u64,
    /// Unreadable here.
    pub damaged: u64,
    /// That the destination never had to take, by an operator's word.
    pub excluded: u64,
}

/// The other node has acknowledged what it was not given.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("it confirms number {upto}, and was sent up to {sent}")]
pub struct InvalidAck {
    /// The acknowledged number.
    pub upto: u64,
    /// What is true.
    pub sent: u64,
}

struct PendingDestination {
    id: DestinationId,
    /// Lowest frame that it has not finished.
    from: u64,
}

/// On the batch, or passed over, and not acknowledged.
struct UnackedFrame {
    end: u64,
    items: u64,
    bytes: u64,
    /// Bits of those that have nothing to do with it, by an operator's word.
    excluded: u64,
    damaged: bool,
}

/// Numbers of one start.
struct EpochReader {
    epoch: Epoch,
    /// Behind the last number that was reported.
    next: u64,
    /// Behind the last number that was looked at.
    passed: u64,
    reader: Reader,
    /// Read and not looked at; holes are before frames.
    holes: VecDeque<Skipped>,
    frames: VecDeque<Frame>,
    ended: bool,
}

/// See the module.
pub struct HandOverReader {
    log: Log,
    owed: Vec<PendingDestination>,
    batch: Option<EpochReader>,
    unsigned: VecDeque<UnackedFrame>,
}

impl HandOverReader {
    /// What waits in `log` for the destinations for which `counts` holds.
    pub fn of(log: &Log, counts: impl Fn(&DestinationId) -> bool) -> HandOverReader {
        let registered = log.stats().destinations.into_iter().map(|d| d.id).filter(|id| counts(id));
        let owed = registered.filter_map(|id| Some(PendingDestination { from: log.cursor(&id)?.seq, id })).collect();
        HandOverReader { log: log.clone(), owed, batch: None, unsigned: VecDeque::new() }
    }

    /// For whom something may wait. More than [`DESTINATIONS_MAX`] cannot be distinguished on the way.
    pub fn destinations(&self) -> impl ExactSizeIterator<Item = &DestinationId> {
        self.owed.iter().map(|one| &one.id)
    }

    /// Unacknowledged frames.
    pub fn unacked_count(&self) -> usize {
        self.unsigned.len()
    }

    fn first(&self) -> Option<u64> {
        self.owed.iter().map(|one| one.from).min()
    }

    /// Everything below `upto` is at the other node already: returns what that changes. Call it before anything is sent anywhere.
    pub fn skip_to(&mut self, upto: u64) -> Result<Vec<CursorAdvance>, ReadError> {
        let mut crossed = Vec::new();
        let Some(first) = self.first().filter(|first| *first < upto) else { return Ok(crossed) };
        let mut reader = self.log.reader(first);
        loop {
            let batch = reader.read(READ_BYTES)?;
            let mut signed: Vec<UnackedFrame> = batch.skipped.iter().map(hole).collect();
            signed.extend(batch.frames.iter().map(|frame| note(&self.owed, frame)));
            signed.retain(|sent| sent.end <= upto);
            if signed.is_empty() {
                return Ok(crossed);
            }
            crossed.extend(self.cursor_advances(&signed));
        }
    }

    /// Begins with the oldest frame that a destination needs. None: nothing waits. All that was given before must be acknowledged, or is given again.
    pub fn open(&mut self) -> Result<Option<EpochRange>, ReadError> {
        (self.batch, self.unsigned) = (None, VecDeque::new());
        let Some(next) = self.first() else { return Ok(None) };
        let mut reader = self.log.reader(next);
        let batch = reader.read(READ_BYTES)?;
        if batch.frames.is_empty() && batch.skipped.is_empty() {
            return Ok(None);
        }
        // A hole without a frame behind it is the newest thing there is.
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
            if self.unsigned.len() >= UNACKED_MAX {
                // Frames that no destination needs are acknowledged too, but only after they were announced.
                return Ok(batch.gap(batch.passed, 0).unwrap_or(HandOverItem::Wait));
            }
            if let Some(skipped) = batch.holes.pop_front() {
                batch.passed = batch.passed.max(skipped.to);
                self.unsigned.push_back(hole(&skipped));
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
            self.unsigned.push_back(note(&self.owed, &frame));
            if done != all_destinations {
                return Ok(HandOverItem::Frame { frame, done });
            }
        }
        Ok(batch.gap(batch.passed, 0).unwrap_or(HandOverItem::End))
    }

    /// The other node has everything below `upto` on its disk: returns what that changes.
    pub fn ack(&mut self, upto: u64) -> Result<Vec<CursorAdvance>, InvalidAck> {
        let sent = self.batch.as_ref().map_or(0, |batch| batch.next);
        if upto > sent {
            return Err(InvalidAck { upto, sent });
        }
        let signed: Vec<UnackedFrame> =
            std::iter::from_fn(|| self.unsigned.pop_front_if(|sent| sent.end <= upto)).collect();
        Ok(self.cursor_advances(&signed))
    }

    /// For every destination that had not got it.
    fn cursor_advances(&mut self, signed: &[UnackedFrame]) -> Vec<CursorAdvance> {
        let Some(end) = signed.last().map(|last| last.end) else { return Vec::new() };
        let mut all = Vec::new();
        for (at, one) in self.owed.iter_mut().enumerate().filter(|(_, one)| one.from < end) {
            let mut crossed =
                CursorAdvance { id: one.id.clone(), upto: end, items: 0, sent: 0, bytes: 0, damaged: 0, excluded: 0 };
            for sent in signed.iter().filter(|sent| sent.end > one.from) {
                crossed.items += sent.items;
                match (sent.damaged, sent.excluded.checked_shr(at as u32).is_some_and(|bits| bits & 1 == 1)) {
                    (true, _) => crossed.damaged += sent.items,
                    (false, true) => crossed.excluded += sent.items,
                    (false, false) => {
                        crossed.sent += sent.items;
                        crossed.bytes += sent.bytes;
                    }
                }
            }
            one.from = end;
            all.push(crossed);
        }
        all
    }
}

/// Bits of those for whom `which` holds.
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
    /// None: there is no number to be missed.
    fn gap(&mut self, to: u64, damaged: u64) -> Option<HandOverItem> {
        let from = self.next;
        (to > from).then(|| {
            self.next = to;
            HandOverItem::Gap { from, to, damaged }
        })
    }
}
