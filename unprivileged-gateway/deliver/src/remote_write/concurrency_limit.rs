//! Adapts the number of concurrent requests, as TCP Vegas does.
//!
//! Each response time is compared with the best for a request of that size, which gives the number of requests queued at the receiver.
//! Few raise the limit; many, or an error, lower it. No series is resharded when it changes. Limitation: an always slow receiver gets a
//! few requests too many.

use std::time::Duration;

/// Requests that may wait in the receiver's queue before we go slower, and below which we go faster.
const QUEUE: std::ops::Range<f64> = 1.5..4.0;
/// What one answer changes.
const STEP: f64 = 0.25;
/// Responses after which the best times are measured again, at half the concurrency: a receiver may have moved, and a time measured in a queue would
/// pass for the best.
const MEASURE_AGAIN: u32 = 256;
/// Sizes that are kept apart: powers of two.
const SIZES: usize = 24;

pub(crate) struct ConcurrencyLimit {
    wanted: f64,
    max: f64,
    /// Seconds, by size.
    best: [f64; SIZES],
    answers: u32,
}

impl ConcurrencyLimit {
    pub(crate) fn new(max: u32) -> ConcurrencyLimit {
        let max = f64::from(max.max(1));
        ConcurrencyLimit { wanted: max.min(2.0), max, best: [f64::INFINITY; SIZES], answers: 0 }
    }

    /// Concurrent requests, at least one.
    pub(crate) fn limit(&self) -> usize {
        self.wanted as usize
    }

    /// The same before rounding.
    pub(crate) fn wanted(&self) -> f64 {
        self.wanted
    }

    /// A request was accepted. `busy`: more requests were ready than the limit allowed.
    pub(crate) fn answered(&mut self, took: Duration, samples: u32, busy: bool) {
        self.answers += 1;
        if self.answers >= MEASURE_AGAIN {
            (self.wanted, self.answers) = ((self.wanted / 2.0).max(1.0), 0);
            self.best = [f64::INFINITY; SIZES];
        }
        let took = took.as_secs_f64().max(1e-6);
        let best = &mut self.best[(samples.max(1).ilog2() as usize).min(SIZES - 1)];
        *best = best.min(took);
        let queue = self.wanted * (1.0 - *best / took);
        if queue > QUEUE.end {
            self.wanted = (self.wanted - STEP).max(1.0);
        } else if busy && queue < QUEUE.start {
            self.wanted = (self.wanted + STEP).min(self.max);
        }
    }

    /// A request failed: halves the limit.
    pub(crate) fn failed(&mut self) {
        self.wanted = (self.wanted / 2.0).max(1.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A receiver that works on `workers` requests at a time, `ms` each; gives where the number settles.
    fn settled(workers: f64, ms: f64, max: u32) -> f64 {
        let mut throttle = ConcurrencyLimit::new(max);
        for _ in 0..2_000 {
            let rounds = (throttle.limit() as f64 / workers).max(1.0);
            throttle.answered(Duration::from_secs_f64(ms * rounds / 1e3), 2_000, true);
        }
        throttle.wanted()
    }

    #[test]
    fn it_finds_what_the_receiver_can_do_and_stays_within_the_bound() {
        let found = settled(4.0, 20.0, 50);
        assert!((4.0..=9.0).contains(&found), "{found}");
        assert_eq!(settled(1_000.0, 80.0, 16), 16.0, "far away and never busy: all that is allowed");
        assert_eq!(settled(1_000.0, 80.0, 1), 1.0);
    }

    #[test]
    fn without_need_it_does_not_grow_and_errors_halve_it() {
        let mut throttle = ConcurrencyLimit::new(16);
        (0..100).for_each(|_| throttle.answered(Duration::from_millis(5), 10, false));
        assert_eq!(throttle.limit(), 2);
        (0..200).for_each(|_| throttle.answered(Duration::from_millis(5), 10, true));
        throttle.failed();
        assert_eq!(throttle.limit(), 8);
        (0..9).for_each(|_| throttle.failed());
        assert_eq!(throttle.limit(), 1);
    }
}
