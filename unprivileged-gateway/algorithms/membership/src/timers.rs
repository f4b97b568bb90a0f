//! A timer queue that tolerates a suspended process.
//!
//! If the first timer fires late, all others are postponed by as much. Otherwise a resumed node would declare its peers
//! dead before reading their packets.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

/// Delays up to this are normal on a busy machine and postpone nothing.
const DELAY_TOLERANCE: Duration = Duration::from_millis(200);

pub(crate) struct TimerQueue<T> {
    /// Each timer with its due time excluding suspensions, and a running number that keeps equal times in order.
    items: BinaryHeap<Reverse<(Duration, T, u64)>>,
    added: u64,
    /// The total time for which the process was suspended.
    suspended_for: Duration,
}

impl<T: Ord> TimerQueue<T> {
    pub(crate) fn new() -> TimerQueue<T> {
        TimerQueue { items: BinaryHeap::new(), added: 0, suspended_for: Duration::ZERO }
    }

    pub(crate) fn add(&mut self, at: Duration, item: T) {
        self.added += 1;
        self.items.push(Reverse((at.saturating_sub(self.suspended_for), item, self.added)));
    }

    pub(crate) fn next(&self) -> Option<Duration> {
        self.items.peek().map(|Reverse((at, ..))| *at + self.suspended_for)
    }

    /// Detects a suspension. Call it first on every wake-up, so that timers added afterwards are not postponed.
    pub(crate) fn resumed(&mut self, now: Duration) {
        let late = self.next().map_or(Duration::ZERO, |next| now.saturating_sub(next));
        if late > DELAY_TOLERANCE {
            self.suspended_for += late;
        }
    }

    pub(crate) fn due(&mut self, now: Duration) -> Option<T> {
        self.next().filter(|next| *next <= now)?;
        self.items.pop().map(|Reverse((_, item, _))| item)
    }

    pub(crate) fn len(&self) -> usize {
        self.items.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_suspension_postpones_all_timers() {
        let mut timers = TimerQueue::new();
        timers.add(SECOND, "probe");
        timers.add(3 * SECOND, "bury");
        assert_eq!(timers.due(SECOND - SECOND / 10), None);
        // The process wakes up 59 s late.
        timers.resumed(60 * SECOND);
        timers.add(61 * SECOND, "new");
        timers.resumed(60 * SECOND);
        assert_eq!(timers.due(60 * SECOND), Some("probe"));
        assert_eq!(timers.due(60 * SECOND), None);
        assert_eq!(timers.due(61 * SECOND), Some("new"));
        assert_eq!(timers.due(62 * SECOND), Some("bury"));
    }
}
