//! The clock for all waiting and all ages. It does not step when the wall clock does, also across a restart (ADR 46).
//!
//! It begins at the time of the wall clock, and remembers each step of that clock. So the wall clock's times that are
//! stored in frames and segments can be converted, and a machine whose clock never steps sees no difference.
//!
//! Invariant: in doubt, a stored time counts as younger than it is.
//!
//! Limitations: a step forward while the machine is off cannot be told from the time that has passed. A step of less
//! than [`STEP_NS_MIN`] is followed.

use crate::clock::{now, now_ns};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A smaller change of the wall clock is no step.
pub const STEP_NS_MIN: u64 = 1_000_000_000;
/// The number of steps that are remembered.
const PERIODS_MAX: usize = 64;

/// A time without a step. Neighbours overlap by the time in which the step between them has happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Period {
    /// Times of the steady clock, in nanoseconds.
    pub from: u64,
    pub until: u64,
    /// The steady clock less the wall clock.
    pub offset: i64,
}

struct State {
    /// The periods that have ended, the oldest first.
    earlier: Vec<Period>,
    current: Period,
    /// The moment at which the steady clock has shown `current.until`.
    read_at: Instant,
}

/// Clones share their state.
#[derive(Clone)]
pub struct SteadyClock(Arc<Mutex<State>>);

/// Returns the times of the monotonic clock and of the wall clock at one moment.
fn read_both() -> (Instant, u64) {
    loop {
        let before = now();
        let wall = now_ns();
        if now() - before < Duration::from_nanos(STEP_NS_MIN / 10) {
            return (before, wall);
        }
    }
}

impl State {
    /// Begins a new period if the wall clock has stepped, and returns the time.
    fn advance(&mut self) -> u64 {
        let (instant, wall) = read_both();
        let last = self.current.until;
        let expected = last + instant.saturating_duration_since(self.read_at).as_nanos() as u64;
        self.read_at = instant;
        self.current.until = wall.saturating_add_signed(self.current.offset);

        if self.current.until.abs_diff(expected) >= STEP_NS_MIN {
            self.earlier.push(Period { until: expected, ..self.current });
            self.current = Period { from: last, until: expected, offset: expected.wrapping_sub(wall) as i64 };
            self.earlier.drain(..self.earlier.len().saturating_sub(PERIODS_MAX));
            self.earlier[0].from = 0;
        }
        self.current.until
    }

    fn newest_first(&self) -> impl Iterator<Item = &Period> {
        std::iter::once(&self.current).chain(self.earlier.iter().rev())
    }

    /// Yields each time at which the wall clock has shown `wall_ns`, the newest first.
    fn times_of(&self, wall_ns: u64) -> impl Iterator<Item = u64> {
        self.newest_first().filter_map(move |period| {
            let steady = wall_ns.saturating_add_signed(period.offset);
            (period.from..=period.until).contains(&steady).then_some(steady)
        })
    }
}

impl SteadyClock {
    pub(crate) fn new() -> SteadyClock {
        let (read_at, until) = read_both();
        let current = Period { from: 0, until, offset: 0 };
        SteadyClock(Arc::new(Mutex::new(State { earlier: Vec::new(), current, read_at })))
    }

    pub fn now_ns(&self) -> u64 {
        self.0.lock().advance()
    }

    pub fn now_ms(&self) -> u64 {
        self.now_ns() / 1_000_000
    }

    /// Returns what this clock has shown when the wall clock has last shown `wall_ns`, or now if it never has.
    pub fn time_of(&self, wall_ns: u64) -> u64 {
        let mut state = self.0.lock();
        // Readers ask for each frame, and most frames are not new.
        let is_past = wall_ns.saturating_add_signed(state.current.offset) <= state.current.until;
        let now = if is_past && state.earlier.is_empty() { state.current.until } else { state.advance() };

        state.times_of(wall_ns).next().unwrap_or(now)
    }

    /// Returns what this clock has shown when the wall clock has first shown `wall_ns`, or now if it never has. It
    /// differs from [`SteadyClock::time_of`] for the times that the wall clock has repeated after a step back.
    pub fn first_time_of(&self, wall_ns: u64) -> u64 {
        let mut state = self.0.lock();
        let now = state.advance();
        state.times_of(wall_ns).last().unwrap_or(now)
    }

    /// Returns the time that has passed since the wall clock has shown `wall_ns`.
    pub fn age_of(&self, wall_ns: u64) -> Duration {
        Duration::from_nanos(self.now_ns().saturating_sub(self.time_of(wall_ns)))
    }

    /// Returns this clock less the wall clock.
    pub fn offset_ns(&self) -> i64 {
        let mut state = self.0.lock();
        state.advance();
        state.current.offset
    }

    pub fn offset_ms(&self) -> i64 {
        self.offset_ns() / 1_000_000
    }

    /// Returns the offset when the wall clock has last shown `wall_ns`, and the offset before the step that preceded
    /// that. Without such a step both are equal.
    pub fn offsets_at(&self, wall_ns: u64) -> (i64, i64) {
        let mut state = self.0.lock();
        state.advance();
        let has_shown = |it: &Period| (it.from..=it.until).contains(&wall_ns.saturating_add_signed(it.offset));
        let skipped = state.newest_first().position(has_shown).unwrap_or(0);
        let mut offsets = state.newest_first().skip(skipped).map(|period| period.offset);
        let offset = offsets.next().unwrap_or(0);
        (offset, offsets.next().unwrap_or(offset))
    }

    /// Returns the lowest time that the wall clock has shown within an age. A lower stored time is certainly older.
    pub fn earliest_within(&self, age_ns: u64) -> u64 {
        let mut state = self.0.lock();
        let since = state.advance().saturating_sub(age_ns);
        let start = |period: &Period| period.from.max(since).saturating_add_signed(-period.offset);
        state.newest_first().filter(|period| period.until >= since).map(start).min().unwrap_or(0)
    }

    /// Returns the state for [`SteadyClock::restore`]. The last period is the current one.
    pub fn periods(&self) -> Vec<Period> {
        let mut state = self.0.lock();
        state.advance();
        state.earlier.iter().copied().chain([state.current]).collect()
    }

    /// Continues the clock of an earlier process. `elapsed` is the time since it was saved, if that is known.
    /// Otherwise, that process may have used its clock for up to `used_for` afterwards.
    pub fn restore(&self, mut periods: Vec<Period>, elapsed: Option<Duration>, used_for: Duration) {
        let Some(saved) = periods.pop() else { return };
        let (read_at, wall) = read_both();
        let by_wall = wall.saturating_add_signed(saved.offset);
        let until = match elapsed {
            Some(elapsed) => saved.until + elapsed.as_nanos() as u64,
            None if by_wall >= saved.until => by_wall,
            None => saved.until + used_for.as_nanos() as u64,
        };

        let mut state = State { earlier: periods, current: Period { until, ..saved }, read_at };
        state.advance();
        *self.0.lock() = state;
    }
}

#[cfg(all(test, feature = "testing"))]
mod tests {
    use super::*;
    use crate::clock::simulate;

    const SECOND: u64 = 1_000_000_000;
    const DAY: u64 = 86_400 * SECOND;
    const START: u64 = 20_000 * DAY;

    #[test]
    fn a_step_in_either_direction_ages_nothing() {
        for step in [30 * DAY as i64, -(30 * DAY as i64)] {
            let origin = Instant::now();
            let set = |seconds: u64, step: i64| {
                simulate(origin + Duration::from_secs(seconds), (START + seconds * SECOND).wrapping_add_signed(step));
            };
            set(0, 0);
            let clock = SteadyClock::new();
            set(5, 0);
            let before = now_ns();
            set(10, step);
            let after = now_ns();
            assert_eq!(clock.now_ns(), START + 10 * SECOND);

            set(20, step);
            assert_eq!([before, after].map(|at| clock.age_of(at).as_secs()), [15, 10]);
            assert!(clock.earliest_within(16 * SECOND) <= before.min(after));
            assert_eq!(clock.earliest_within(4 * SECOND), after + 6 * SECOND);

            let restarted = SteadyClock::new();
            let saved = clock.periods();
            set(30, 0);
            restarted.restore(saved, Some(Duration::from_secs(10)), Duration::ZERO);
            assert_eq!((restarted.now_ns(), restarted.age_of(after).as_secs()), (START + 30 * SECOND, 20));
        }
    }

    #[test]
    fn a_time_that_the_wall_clock_has_repeated_has_a_first_and_a_last_moment() {
        let origin = Instant::now();
        let set = |elapsed: u64, wall: u64| simulate(origin + Duration::from_secs(elapsed), START + wall * SECOND);
        set(0, 0);
        let clock = SteadyClock::new();
        set(30, 30);
        clock.now_ns();

        // The wall clock steps back by 20 s.
        set(31, 11);
        clock.now_ns();
        set(60, 40);

        let moments = |wall: u64| {
            let wall_ns = START + wall * SECOND;
            [clock.first_time_of(wall_ns), clock.time_of(wall_ns)].map(|steady_ns| (steady_ns - START) / SECOND)
        };
        assert_eq!([5, 15, 35, 99].map(moments), [[5, 5], [15, 35], [55, 55], [60, 60]]);
    }

    #[test]
    fn a_machine_that_boots_in_the_past_continues_where_it_has_stopped() {
        let origin = Instant::now();
        simulate(origin, START);
        let saved = SteadyClock::new().periods();

        simulate(origin, START - 30 * DAY);
        let clock = SteadyClock::new();
        clock.restore(saved, None, Duration::from_secs(60));
        assert_eq!((clock.now_ns(), clock.age_of(START - SECOND).as_secs()), (START + 60 * SECOND, 61));
    }
}
