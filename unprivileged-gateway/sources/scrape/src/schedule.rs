//! Computes when a target is scraped. Its offset within the interval follows from its key and the wall clock.
//!
//! This spreads targets over the interval, and restarts and other nodes use the same times. Offsets are rounded, so
//! that the targets of a busy gateway share its wake-ups.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

/// A scrape that starts this close to its tick gets the tick as its timestamp, because evenly spaced samples compress
/// better. The tolerance is at most a thousandth of the interval.
const TOLERANCE_MS: i64 = 10;

/// Offsets are multiples of the interval divided by this, or of [`STEP_MS_MAX`] if that is less.
const STEPS: i64 = 200;
const STEP_MS_MAX: i64 = 100;

pub fn millis(interval: Duration) -> i64 {
    i64::try_from(interval.as_millis()).unwrap_or(i64::MAX).max(1)
}

/// Returns the first tick at or after `from_ms`. Times are Unix milliseconds, and `key` is `discovery::Target::key`.
pub fn next_slot(key: u64, interval: Duration, from_ms: i64) -> i64 {
    let interval = millis(interval);
    let step = (interval / STEPS).clamp(1, STEP_MS_MAX);
    let offset = (key % interval.unsigned_abs()) as i64 / step * step;
    from_ms.saturating_add(offset.wrapping_sub(from_ms).rem_euclid(interval))
}

/// Intervals above this are long enough that a restart or a hand-over must not cost a scrape.
const LONG_INTERVAL_MS: i64 = 3_600_000;
/// How long after its tick a target with a long interval is still scraped by a gateway that has just taken it over.
const CATCH_UP_MS: i64 = 300_000;

/// Returns when a target that this process has not scraped yet is due. If a tick of a long interval has just passed, it
/// may have been missed during a restart or a hand-over. The target is then due at once, at the risk of a duplicate
/// scrape.
pub fn first_slot(key: u64, interval: Duration, now_ms: i64) -> i64 {
    let next = next_slot(key, interval, now_ms + 1);
    let length = millis(interval);
    let has_just_passed = now_ms - (next - length) <= CATCH_UP_MS.min(length / 100);
    if length > LONG_INTERVAL_MS && has_just_passed { now_ms + 1 } else { next }
}

/// Returns the last tick up to `now_ms` of a target that was due at `due_ms`, and the number of ticks before it.
pub fn last_tick(due_ms: i64, interval: Duration, now_ms: i64) -> (i64, u64) {
    let passed = (now_ms - due_ms).max(0) / millis(interval);
    (due_ms + passed * millis(interval), passed.unsigned_abs())
}

/// Returns the timestamp of the samples, which is the tick if the scrape began close enough to it.
pub fn sample_timestamp(tick_ms: i64, begun_ms: i64, interval: Duration) -> i64 {
    let near = TOLERANCE_MS.min(millis(interval) / 1000);
    if (begun_ms - tick_ms).abs() <= near { tick_ms } else { begun_ms }
}

/// A scrape may always begin this long after its tick, however short its interval is.
const LATE_MS: i64 = 500;

/// Returns whether to skip this tick. A gateway that is short of CPU scrapes as many targets as it can on time, instead
/// of all of them late. The limit is a tenth of the interval, or half of it for a target that was skipped last time, so
/// that no target is always skipped.
pub fn too_late(tick_ms: i64, begun_ms: i64, interval: Duration, was_skipped: bool) -> bool {
    let share = if was_skipped { 2 } else { 10 };
    begun_ms - tick_ms > (millis(interval) / share).max(LATE_MS)
}

/// A queue of entries ordered by due time. Entries cannot be removed, so the loop checks whether each is still valid.
#[derive(Debug)]
pub struct DueQueue<T>(BinaryHeap<Reverse<(i64, T)>>);

impl<T: Ord> Default for DueQueue<T> {
    fn default() -> DueQueue<T> {
        DueQueue(BinaryHeap::new())
    }
}

impl<T: Ord> DueQueue<T> {
    pub fn put(&mut self, at_ms: i64, what: T) {
        self.0.push(Reverse((at_ms, what)));
    }

    pub fn next_ms(&self) -> Option<i64> {
        self.0.peek().map(|Reverse((at_ms, _))| *at_ms)
    }

    /// Returns the next entry without removing it.
    pub fn next(&self) -> Option<(i64, &T)> {
        self.0.peek().map(|Reverse((at_ms, what))| (*at_ms, what))
    }

    /// Removes the next entry, if it is due.
    pub fn due(&mut self, now_ms: i64) -> Option<(i64, T)> {
        self.next_ms().filter(|at_ms| *at_ms <= now_ms)?;
        self.0.pop().map(|Reverse(entry)| entry)
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_restart_at_any_moment_keeps_the_phase(
            key: u64,
            millis in 100_u64..=86_400_000,
            from in 0..i64::MAX / 4,
            later in 0..10_000_000_i64,
        ) {
            let interval = Duration::from_millis(millis);
            let length = millis as i64;
            let first = next_slot(key, interval, from);
            prop_assert!((from..from + length).contains(&first));
            let after = next_slot(key, interval, from + later);
            prop_assert_eq!((after - first).rem_euclid(length), 0);
            prop_assert_eq!(next_slot(key, interval, first + 1), first + length);
        }
    }

    #[test]
    fn targets_are_spread_evenly_over_few_ticks() {
        for (seconds, ticks) in [(10, 200), (60, 600)] {
            let mut targets = std::collections::BTreeMap::<i64, u64>::new();
            for key in 0..60_000 {
                *targets.entry(next_slot(key, Duration::from_secs(seconds), 0)).or_default() += 1;
            }
            assert_eq!(targets.into_values().collect::<Vec<_>>(), vec![60_000 / ticks; ticks as usize]);
        }
    }

    #[test]
    fn a_start_close_to_the_tick_carries_the_tick() {
        let interval = Duration::from_secs(30);
        assert_eq!(
            [10_000, 10_010, 10_011, 9_995].map(|begun| sample_timestamp(10_000, begun, interval)),
            [10_000, 10_000, 10_011, 10_000]
        );
        assert_eq!(
            sample_timestamp(10_000, 10_002, Duration::from_secs(1)),
            10_002,
            "the tolerance is at most a thousandth of the interval"
        );
    }

    #[test]
    fn a_tenth_of_the_interval_is_late_and_half_of_it_for_a_target_that_was_skipped() {
        let late = |late_ms: i64, seconds, was_skipped| {
            too_late(10_000, 10_000 + late_ms, Duration::from_secs(seconds), was_skipped)
        };
        assert_eq!([3_000, 3_001].map(|ms| late(ms, 30, false)), [false, true]);
        assert_eq!([3_001, 15_001].map(|ms| late(ms, 30, true)), [false, true]);
        assert_eq!([500, 501].map(|ms| late(ms, 1, false)), [false, true], "a short interval still allows 500 ms");
    }

    #[test]
    fn the_earliest_entry_comes_first_and_none_before_its_time() {
        let mut queue = DueQueue::default();
        for (at, what) in [(30, 'c'), (10, 'a'), (20, 'b')] {
            queue.put(at, what);
        }
        assert_eq!((queue.next_ms(), queue.due(9)), (Some(10), None));
        assert_eq!([20, 20, 20].map(|now| queue.due(now)), [Some((10, 'a')), Some((20, 'b')), None]);
    }

    #[test]
    fn only_a_tick_of_a_long_interval_that_has_just_passed_is_made_up_for() {
        let first = |hours: u64, now_ms| first_slot(0, Duration::from_secs(hours * 3600), now_ms);
        assert_eq!([first(24, 300_000), first(24, 300_001)], [300_001, 86_400_000]);
        assert_eq!([first(2, 72_000), first(2, 72_001)], [72_001, 7_200_000]);
        assert_eq!(first(1, 1), 3_600_000);
    }
}
