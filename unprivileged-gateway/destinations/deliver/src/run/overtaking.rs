//! Lets a tenant's new records overtake its backlog, for a destination with `fresh_first` (ADR 48).
//!
//! A tenant that cannot take a batch falls behind, as it does in a destination with tenants. When it can take a new
//! batch again, the frames in between become a [`Gap`], which is read again whenever few requests wait. So a new record
//! waits only for about half a second of the backlog. The newest gap is read first, and each of the last seconds gets a
//! gap of its own, so that a record which has just missed its turn does not wait for the whole backlog.
//!
//! Invariant: a gap has no frame that changes the state of an encoder, because those must be encoded in order.
//!
//! The *allowance* is the size of the queued requests at which reads of the backlog pause.

use super::slice::Position;
use super::tenant::SLOW_AFTER;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// With this many gaps, records are sent in order until a gap is closed.
const GAPS_MAX: usize = 64;
/// The time for which a request may wait behind others.
const QUEUE_TIME: Duration = Duration::from_millis(500);
/// The number of seconds before a new batch that get gaps of their own.
const RECENT_SECONDS: u64 = 15;
const SECOND_NS: u64 = 1_000_000_000;
const ALLOWANCE_MIN: usize = 32 << 10;

pub(super) struct Gap {
    pub(super) start: Position,
    pub(super) end: u64,
}

/// For each of the last seconds in which frames were appended: that second, and the start of its first batch.
#[derive(Default)]
pub(super) struct RecentPositions(VecDeque<(u64, Position)>);

impl RecentPositions {
    /// `appended_at` is the time of the batch's last frame.
    pub(super) fn note_batch(&mut self, start: &Position, appended_at: u64) {
        let second = appended_at / SECOND_NS;
        self.0.retain(|(known, _)| (*known..known + RECENT_SECONDS).contains(&second));
        if self.0.back().is_none_or(|(known, _)| *known < second) {
            self.0.push_back((second, start.clone()));
        }
    }
}

/// How much of the backlog is read.
#[derive(Clone, Copy)]
enum Pace {
    /// Up to the allowance.
    Measured,
    /// The destination is down, so a tenant gets only this many portions, which will all precede the new records.
    /// The number grows slowly: if the first records cause the failures, only sending others can reveal that.
    Stalled(usize),
    /// The destination refuses records, and the engine needs others to find out why.
    Unlimited,
}

pub(super) struct Overtaking {
    pub(super) gaps: VecDeque<Gap>,
    /// The end of the last gap that it has had.
    pub(super) gaps_end: u64,
    /// Whether new records have to wait for the backlog, which is then sent at full speed.
    pub(super) is_in_order: bool,
    pace: Pace,
    /// The size of the requests that the destination takes in [`QUEUE_TIME`].
    allowance: usize,
    /// The time of a response when no other request waits.
    fastest: Duration,
    failing_since: Option<Instant>,
}

/// An accepted request.
pub(super) struct Accepted {
    pub(super) bytes: usize,
    /// The time of its exchange, and the time since its records were read.
    pub(super) took: Duration,
    pub(super) age: Duration,
    /// The size of all requests that were waiting or in flight with it.
    pub(super) queued_bytes: usize,
}

impl Default for Overtaking {
    fn default() -> Overtaking {
        Overtaking {
            gaps: VecDeque::new(),
            gaps_end: 0,
            is_in_order: false,
            pace: Pace::Measured,
            allowance: ALLOWANCE_MIN,
            fastest: Duration::ZERO,
            failing_since: None,
        }
    }
}

impl Overtaking {
    pub(super) fn has_room_for_gap(&self) -> bool {
        self.gaps.len() < GAPS_MAX
    }

    /// Turns the frames from `start` to `end` into gaps, which are split at the `recent` positions.
    pub(super) fn add_gaps(&mut self, mut start: Position, end: u64, recent: &RecentPositions) {
        self.gaps_end = end;
        for (_, next) in &recent.0 {
            if start.seq < next.seq && next.seq < end {
                self.gaps.push_back(Gap { start: std::mem::replace(&mut start, next.clone()), end: next.seq });
            }
        }
        if start.seq < end {
            self.gaps.push_back(Gap { start, end });
        }
    }

    /// Returns the index of the gap that is read next.
    fn next_index(&self) -> usize {
        if self.is_in_order { 0 } else { self.gaps.len().saturating_sub(1) }
    }

    pub(super) fn next_gap(&self) -> Option<&Gap> {
        self.gaps.get(self.next_index())
    }

    /// Notes that the next gap has been read up to a position.
    pub(super) fn shorten_gap(&mut self, read_to: Position) {
        let index = self.next_index();
        match self.gaps.get_mut(index) {
            Some(gap) if read_to.seq < gap.end => gap.start = read_to,
            _ => drop(self.gaps.remove(index)),
        }
    }

    /// Whether new records would be sent soon. `silent_for` is the time for which a request has had no response.
    pub(super) fn keeps_up(&self, queued_bytes: usize, silent_for: Duration) -> bool {
        // A read of the backlog may exceed the allowance by a frame, which must not turn the new records away.
        let has_room = queued_bytes < 2 * self.allowance + crate::push::PLANNED_BYTES;
        has_room && silent_for < 2 * self.fastest + SLOW_AFTER && self.failing_since.is_none()
    }

    pub(super) fn may_read_backlog(&self, queued_bytes: usize, portions: usize) -> bool {
        match self.pace {
            _ if self.is_in_order => true,
            Pace::Measured => queued_bytes < self.allowance,
            Pace::Stalled(portions_max) => portions < portions_max,
            Pace::Unlimited => true,
        }
    }

    /// Returns the maximum size of a read of the backlog.
    pub(super) fn read_bytes(&self) -> usize {
        match self.pace {
            _ if self.is_in_order => usize::MAX,
            Pace::Measured => self.allowance / 2,
            // A read returns at least one frame, so this is the smallest one.
            Pace::Stalled(_) => 1,
            Pace::Unlimited => usize::MAX,
        }
    }

    pub(super) fn note_failure(&mut self, is_transient: bool, now: Instant) {
        let seconds = (now - *self.failing_since.get_or_insert(now)).as_secs();
        // Two portions at first, and one more whenever the length of the outage doubles.
        self.pace = if is_transient { Pace::Stalled(2 + (seconds + 1).ilog2() as usize) } else { Pace::Unlimited };
    }

    pub(super) fn note_response(&mut self) {
        self.failing_since = None;
        self.pace = Pace::Measured;
    }

    /// Raises the allowance if a request has waited no longer than intended, and lowers it otherwise.
    pub(super) fn measure(&mut self, Accepted { bytes, took, age, queued_bytes }: Accepted) {
        // A request that was alone shows the current response time, even if the destination has become slower.
        let is_alone = queued_bytes <= bytes;
        self.fastest = if is_alone || self.fastest.is_zero() { took } else { self.fastest.min(took) };

        // A response says nothing about an allowance that was not used.
        if 2 * queued_bytes < self.allowance {
            return;
        }
        let is_timely = age <= self.fastest + self.fastest / 2 + QUEUE_TIME;
        self.allowance = if is_timely { self.allowance + bytes / 2 } else { ALLOWANCE_MIN.max(self.allowance / 4 * 3) };
    }
}
