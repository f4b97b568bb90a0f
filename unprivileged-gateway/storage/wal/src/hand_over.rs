//! Reads undelivered frames for transfer to another node, in sequence order ([`HandOverReader::next_item`]).
//!
//! Each frame carries the destinations that already have it. [`HandOverReader::ack`] returns the cursor movement for
//! each destination ([`CursorAdvance`]); the caller applies it. Intake and delivery must have stopped.
//!
//! Frames are sent one *epoch*, which is one start of this node, at a time. A *hole* is a range of unreadable frames. A
//! *gap* tells the other node that a range of sequence numbers will not be sent.
//!
//! If every destination has the frames 5 and 6 but one lacks 7, the items are the gap `5..7` and then frame 7.
//! Examining 5 and 6 yields no item, and moves only `examined_upto` to 7. The gap brings `reported_upto` to 7 as well,
//! and frame 7 moves both to 8.

use crate::frame::Frame;
use crate::log::Log;
use crate::origin::Epoch;
use crate::reader::{ReadBatch, ReadError, Reader, Skipped};
use crate::state::DestinationId;
use std::collections::VecDeque;

/// The maximum number of destinations in a transfer. Each has one bit in `done`.
pub const DESTINATIONS_MAX: usize = 64;
/// The maximum number of unacknowledged frames. At this limit [`HandOverReader::next_item`] returns no more frames.
pub const UNACKED_MAX: usize = 16 << 10;
/// The number of stored bytes that are read at a time.
const READ_BYTES: usize = 512 << 10;

/// The sequence numbers of one epoch that are about to be handed over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochRange {
    /// The epoch that assigned them.
    pub epoch: Epoch,
    /// The lowest synced cursor. Nothing below it will be sent again.
    pub first: u64,
    /// The first number to be sent.
    pub next: u64,
    /// The number after that of the newest frame.
    pub last: u64,
}

/// The next item to send.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly every item is a frame")]
pub enum HandOverItem {
    /// No frames are sent for `[from, to)`, because every destination has them or they are damaged.
    Gap {
        from: u64,
        to: u64,
        /// The number of damaged records. It is 0 if every destination has the frames.
        damaged: u64,
    },
    /// A frame that a destination needs.
    Frame {
        frame: Frame,
        /// A bit for each destination of the transfer, in order, that no longer needs it.
        done: u64,
    },
    /// Too many frames are unacknowledged.
    Wait,
    /// This epoch is complete. The next epoch can be opened once it is acknowledged.
    End,
}

/// The movement of a destination's cursor past frames that another node has acknowledged. All counts but `bytes` are
/// records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CursorAdvance {
    pub id: DestinationId,
    /// Everything below this number is done.
    pub upto: u64,
    /// The sum of `sent`, `damaged` and `excluded`.
    pub items: u64,
    /// The records that were handed over.
    pub sent: u64,
    /// The stored size of the records in `sent`.
    pub bytes: u64,
    /// The records that are unreadable on this node.
    pub damaged: u64,
    /// The records that the operator excluded from this destination.
    pub excluded: u64,
}

/// The other node has acknowledged frames that were not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("acknowledged frame {upto}, but only frames up to {sent} were sent")]
pub struct InvalidAck {
    pub upto: u64,
    /// The number after that of the last frame sent.
    pub sent: u64,
}

struct PendingDestination {
    id: DestinationId,
    /// The lowest sequence number that the destination has not finished.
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
    /// The value of `done` for a frame that no destination needs.
    all_done: u64,
    /// The number after the last one that was reported.
    reported_upto: u64,
    /// The number after the last one that was examined. The frames from `reported_upto` to here form the next gap.
    examined_upto: u64,
    reader: Reader,
    /// The holes that were read but not yet processed. They precede `frames`.
    holes: VecDeque<Skipped>,
    frames: VecDeque<Frame>,
    ended: bool,
}

/// Reads the undelivered frames of one WAL and tracks their acknowledgement.
pub struct HandOverReader {
    log: Log,
    destinations: Vec<PendingDestination>,
    current: Option<EpochReader>,
    unacked: VecDeque<UnackedFrame>,
}

impl HandOverReader {
    /// Creates a reader for the backlog of the destinations that `is_selected` accepts.
    pub fn of(log: &Log, is_selected: impl Fn(&DestinationId) -> bool) -> HandOverReader {
        let registered = log.stats().destinations.into_iter().map(|d| d.id).filter(|id| is_selected(id));
        let destinations =
            registered.filter_map(|id| Some(PendingDestination { from: log.cursor(&id)?.seq, id })).collect();
        HandOverReader { log: log.clone(), destinations, current: None, unacked: VecDeque::new() }
    }

    /// The selected destinations. A transfer can distinguish at most [`DESTINATIONS_MAX`].
    pub fn destinations(&self) -> impl ExactSizeIterator<Item = &DestinationId> {
        self.destinations.iter().map(|d| &d.id)
    }

    pub fn unacked_count(&self) -> usize {
        self.unacked.len()
    }

    fn oldest_needed(&self) -> Option<u64> {
        self.destinations.iter().map(|d| d.from).min()
    }

    /// Skips the frames below `upto`, which the other node already has, and returns the cursor movements. Call it
    /// before anything is sent anywhere.
    pub fn skip_to(&mut self, upto: u64) -> Result<Vec<CursorAdvance>, ReadError> {
        let mut movement = Vec::new();
        let Some(first) = self.oldest_needed().filter(|first| *first < upto) else { return Ok(movement) };
        let mut reader = self.log.reader(first);
        loop {
            let batch = reader.read(READ_BYTES)?;
            let mut acked: Vec<UnackedFrame> = batch.skipped.iter().map(unacked_hole).collect();
            acked.extend(batch.frames.iter().map(|frame| unacked_frame(&self.destinations, frame)));
            acked.retain(|frame| frame.end <= upto);
            if acked.is_empty() {
                return Ok(movement);
            }
            movement.extend(self.advance_destinations(&acked));
        }
    }

    /// Starts at the oldest frame that a destination needs, or returns `None` if there is no backlog. Unacknowledged
    /// frames are read again.
    pub fn open(&mut self) -> Result<Option<EpochRange>, ReadError> {
        self.current = None;
        self.unacked = VecDeque::new();
        let Some(next) = self.oldest_needed() else { return Ok(None) };
        let mut reader = self.log.reader(next);
        let batch = reader.read(READ_BYTES)?;
        if batch.frames.is_empty() && batch.skipped.is_empty() {
            return Ok(None);
        }

        // A hole with no frame after it belongs to the current epoch.
        let epoch = batch.frames.first().map_or(self.log.0.epoch, |frame| frame.epoch);
        let synced = self.destinations.iter().filter_map(|d| self.log.cursor_synced(&d.id)).map(|c| c.seq).min();
        let range = EpochRange {
            epoch,
            first: synced.unwrap_or_default().min(next),
            next,
            last: self.log.stats().next_seq.max(next),
        };
        let ReadBatch { frames, skipped } = batch;
        let holes = skipped.into();
        let frames = frames.into();
        self.current = Some(EpochReader {
            epoch,
            all_done: bits(&self.destinations, |_| true),
            reported_upto: next,
            examined_upto: next,
            reader,
            holes,
            frames,
            ended: false,
        });
        Ok(Some(range))
    }

    /// Returns the next item to send, in sequence order.
    pub fn next_item(&mut self) -> Result<HandOverItem, ReadError> {
        let Some(current) = &mut self.current else { return Ok(HandOverItem::End) };
        while !current.ended {
            if self.unacked.len() >= UNACKED_MAX {
                // Frames that no destination needs are acknowledged too, but only after they were announced.
                return Ok(current.take_pending_gap().unwrap_or(HandOverItem::Wait));
            }

            let item = current.examine_next(&self.destinations, &mut self.unacked)?;
            if let Some(item) = item {
                return Ok(item);
            }
        }
        Ok(current.take_pending_gap().unwrap_or(HandOverItem::End))
    }

    /// Records that the other node has synced everything below `upto`, and returns the cursor movements.
    pub fn ack(&mut self, upto: u64) -> Result<Vec<CursorAdvance>, InvalidAck> {
        let sent = self.current.as_ref().map_or(0, |current| current.reported_upto);
        if upto > sent {
            return Err(InvalidAck { upto, sent });
        }
        let acked: Vec<UnackedFrame> =
            std::iter::from_fn(|| self.unacked.pop_front_if(|frame| frame.end <= upto)).collect();
        Ok(self.advance_destinations(&acked))
    }

    /// Moves each destination that still needed the acknowledged frames past them, and returns these movements.
    fn advance_destinations(&mut self, acked: &[UnackedFrame]) -> Vec<CursorAdvance> {
        let Some(end) = acked.last().map(|last| last.end) else { return Vec::new() };
        let mut all = Vec::new();
        for (at, d) in self.destinations.iter_mut().enumerate().filter(|(_, d)| d.from < end) {
            let mut movement =
                CursorAdvance { id: d.id.clone(), upto: end, items: 0, sent: 0, bytes: 0, damaged: 0, excluded: 0 };
            for frame in acked.iter().filter(|frame| frame.end > d.from) {
                movement.items += frame.items;
                if frame.damaged {
                    movement.damaged += frame.items;
                } else if frame.excluded & bit(at) != 0 {
                    movement.excluded += frame.items;
                } else {
                    movement.sent += frame.items;
                    movement.bytes += frame.bytes;
                }
            }
            d.from = end;
            all.push(movement);
        }
        all
    }
}

/// Returns the bit of the destination with this index, or 0 from [`DESTINATIONS_MAX`] on.
fn bit(index: usize) -> u64 {
    1_u64.checked_shl(index as u32).unwrap_or_default()
}

/// Returns a mask with a bit for each destination that `is_selected` accepts.
fn bits(destinations: &[PendingDestination], is_selected: impl Fn(&PendingDestination) -> bool) -> u64 {
    destinations.iter().enumerate().filter(|(_, d)| is_selected(d)).fold(0, |all, (at, _)| all | bit(at))
}

fn unacked_frame(destinations: &[PendingDestination], frame: &Frame) -> UnackedFrame {
    let excluded = bits(destinations, |d| frame.is_done(&d.id) && !frame.was_delivered(&d.id));
    let items = frame.items.into();
    let bytes = frame.payload.len() as u64;
    UnackedFrame { end: frame.seq + 1, items, bytes, excluded, damaged: false }
}

fn unacked_hole(skipped: &Skipped) -> UnackedFrame {
    UnackedFrame { end: skipped.to, items: skipped.items, bytes: 0, excluded: 0, damaged: true }
}

impl EpochReader {
    /// Examines the next hole or frame, or reads more if none is left. Returns the item to send, if that yields one.
    fn examine_next(
        &mut self,
        destinations: &[PendingDestination],
        unacked: &mut VecDeque<UnackedFrame>,
    ) -> Result<Option<HandOverItem>, ReadError> {
        if let Some(hole) = self.holes.pop_front() {
            return Ok(self.examine_hole(&hole, unacked));
        }
        if let Some(frame) = self.frames.pop_front() {
            return Ok(self.examine_frame(frame, destinations, unacked));
        }
        self.refill()?;
        Ok(None)
    }

    /// Adds a hole to `unacked` and returns its gap, which also covers the frames that were skipped just before it.
    fn examine_hole(&mut self, hole: &Skipped, unacked: &mut VecDeque<UnackedFrame>) -> Option<HandOverItem> {
        self.examined_upto = self.examined_upto.max(hole.to);
        unacked.push_back(unacked_hole(hole));
        self.take_gap(hole.to, hole.items)
    }

    /// Returns the frame, or the gap that must precede it. Returns `None` if the frame is skipped or ends the epoch.
    fn examine_frame(
        &mut self,
        frame: Frame,
        destinations: &[PendingDestination],
        unacked: &mut VecDeque<UnackedFrame>,
    ) -> Option<HandOverItem> {
        if frame.epoch != self.epoch {
            self.ended = true;
            return None;
        }

        let done = bits(destinations, |destination| frame.seq < destination.from || frame.is_done(&destination.id));
        if done == self.all_done {
            // The frame is skipped, and becomes part of the next gap.
            self.examined_upto = frame.seq + 1;
            unacked.push_back(unacked_frame(destinations, &frame));
            return None;
        }
        if self.reported_upto < frame.seq {
            // The numbers before the frame are reported first, and the next call examines it again.
            let gap = self.take_gap(frame.seq, 0);
            self.frames.push_front(frame);
            return gap;
        }

        self.examined_upto = frame.seq + 1;
        self.reported_upto = frame.seq + 1;
        unacked.push_back(unacked_frame(destinations, &frame));
        Some(HandOverItem::Frame { frame, done })
    }

    /// Reads the next holes and frames, or notes that there are none.
    fn refill(&mut self) -> Result<(), ReadError> {
        let ReadBatch { frames, skipped } = self.reader.read(READ_BYTES)?;
        self.ended = frames.is_empty() && skipped.is_empty();
        self.holes = skipped.into();
        self.frames = frames.into();
        Ok(())
    }

    /// Returns the gap of the frames that were examined and not yet reported, which no destination needs.
    fn take_pending_gap(&mut self) -> Option<HandOverItem> {
        self.take_gap(self.examined_upto, 0)
    }

    /// Returns the gap up to `to`, which then counts as reported, or `None` if it is empty.
    fn take_gap(&mut self, to: u64, damaged: u64) -> Option<HandOverItem> {
        let from = self.reported_upto;
        if to <= from {
            return None;
        }
        self.reported_upto = to;
        Some(HandOverItem::Gap { from, to, damaged })
    }
}
