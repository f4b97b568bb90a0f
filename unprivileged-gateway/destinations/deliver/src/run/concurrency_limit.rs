//! Adapts the number of concurrent requests, as TCP Vegas does.
//!
//! Comparing each response time with the best for that request size estimates the receiver's queue. A short queue
//! raises the limit; a long one or an error lowers it. No series is resharded when the limit changes. Limitation: a
//! receiver that is always slow gets a few requests too many.

use std::time::Duration;

/// The target length of the receiver's queue. The limit rises below this range and falls above it.
const TARGET_QUEUE: std::ops::Range<f64> = 1.5..4.0;
/// The change of the limit per response.
const STEP: f64 = 0.25;
/// After this many responses the best times are measured again, because the receiver may have moved. The concurrency is
/// halved first, so that queueing does not distort them.
const REMEASURE_AFTER: u32 = 256;
/// The number of request size classes, which are powers of two.
const SIZE_CLASSES: usize = 24;

#[derive(Clone)]
pub(crate) struct ConcurrencyLimit {
    wanted: f64,
    max: f64,
    /// The best response time of each size class, in seconds.
    best: [f64; SIZE_CLASSES],
    responses: u32,
}

impl ConcurrencyLimit {
    pub(crate) fn new(max: u32) -> ConcurrencyLimit {
        let max = f64::from(max.max(1));
        ConcurrencyLimit { wanted: max.min(2.0), max, best: [f64::INFINITY; SIZE_CLASSES], responses: 0 }
    }

    /// Returns the maximum number of concurrent requests, which is at least one.
    pub(crate) fn limit(&self) -> usize {
        self.wanted as usize
    }

    /// Returns the limit before rounding.
    pub(crate) fn wanted(&self) -> f64 {
        self.wanted
    }

    /// Records an accepted request. `busy` means that more requests were ready than the limit allowed.
    pub(crate) fn succeeded(&mut self, took: Duration, samples: u32, busy: bool) {
        self.responses += 1;
        if self.responses >= REMEASURE_AFTER {
            self.wanted = (self.wanted / 2.0).max(1.0);
            self.responses = 0;
            self.best = [f64::INFINITY; SIZE_CLASSES];
        }
        let took = took.as_secs_f64().max(1e-6);
        let best = &mut self.best[(samples.max(1).ilog2() as usize).min(SIZE_CLASSES - 1)];
        *best = best.min(took);
        let queue = self.wanted * (1.0 - *best / took);
        if queue > TARGET_QUEUE.end {
            self.wanted = (self.wanted - STEP).max(1.0);
        } else if busy && queue < TARGET_QUEUE.start {
            self.wanted = (self.wanted + STEP).min(self.max);
        }
    }

    /// Halves the limit after a failed request.
    pub(crate) fn failed(&mut self) {
        self.wanted = (self.wanted / 2.0).max(1.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the final limit for a receiver that handles `workers` requests at a time, in `ms` milliseconds each.
    fn settled(workers: f64, ms: f64, max: u32) -> f64 {
        let mut throttle = ConcurrencyLimit::new(max);
        for _ in 0..2_000 {
            let rounds = (throttle.limit() as f64 / workers).max(1.0);
            throttle.succeeded(Duration::from_secs_f64(ms * rounds / 1e3), 2_000, true);
        }
        throttle.wanted()
    }

    #[test]
    fn the_limit_converges_on_the_receivers_capacity_up_to_the_maximum() {
        let found = settled(4.0, 20.0, 50);
        assert!((4.0..=9.0).contains(&found), "{found}");
        assert_eq!(settled(1_000.0, 80.0, 16), 16.0, "a distant idle receiver should get the maximum");
        assert_eq!(settled(1_000.0, 80.0, 1), 1.0);
    }

    #[test]
    fn the_limit_grows_only_when_busy_and_errors_halve_it() {
        let mut throttle = ConcurrencyLimit::new(16);
        for _ in 0..100 {
            throttle.succeeded(Duration::from_millis(5), 10, false);
        }
        assert_eq!(throttle.limit(), 2);
        for _ in 0..200 {
            throttle.succeeded(Duration::from_millis(5), 10, true);
        }
        throttle.failed();
        assert_eq!(throttle.limit(), 8);
        for _ in 0..9 {
            throttle.failed();
        }
        assert_eq!(throttle.limit(), 1);
    }
}
