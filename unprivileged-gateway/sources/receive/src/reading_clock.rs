//! The clock by which the open records of the journal and of syslog time out.
//!
//! It runs only while their reader waits for input, so a lack of CPU time or a slow WAL splits no record.

use std::time::{Duration, Instant};

pub(crate) struct ReadingClock {
    nanoseconds: u64,
    last_tick: Instant,
}

impl ReadingClock {
    pub(crate) fn new(now: Instant) -> ReadingClock {
        ReadingClock { nanoseconds: 0, last_tick: now }
    }

    /// Returns the time in nanoseconds. `waited` is the timeout with which the caller has waited for input since the
    /// last call. For any time beyond that, it was busy or did not run.
    pub(crate) fn tick(&mut self, now: Instant, waited: Duration) -> u64 {
        let elapsed = now - std::mem::replace(&mut self.last_tick, now);
        self.nanoseconds += elapsed.min(waited).as_nanos() as u64;
        self.nanoseconds
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_of_the_process_counts_as_one_wait() {
        let start = Instant::now();
        let mut clock = ReadingClock::new(start);
        let times = [30, 130, 9_000].map(|at| clock.tick(start + Duration::from_nanos(at), Duration::from_nanos(100)));
        assert_eq!(times, [30, 130, 230]);
    }
}
