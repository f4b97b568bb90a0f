//! A token bucket like the rate limiters of the real servers. It starts full, and is reset when its limits change.

use std::time::Instant;

/// How fast a bucket refills, per second, and how much it holds.
#[derive(Clone, Copy)]
pub(super) struct RateLimit {
    pub(super) rate: f64,
    pub(super) burst: f64,
}

#[derive(Clone, Debug)]
pub(super) struct Bucket {
    /// The units that are added per second, up to `burst`.
    rate: f64,
    burst: f64,
    left: f64,
    at: Instant,
}

impl Bucket {
    pub(super) fn new(rate: f64, burst: f64, now: Instant) -> Bucket {
        Bucket { rate, burst, left: burst, at: now }
    }

    /// Takes all of `amount` or nothing. An amount above the burst always fails.
    pub(super) fn take(&mut self, limit: RateLimit, amount: f64, now: Instant) -> bool {
        let RateLimit { rate, burst } = limit;
        if (self.rate, self.burst) != (rate, burst) {
            *self = Bucket::new(rate, burst, now);
        }
        let passed = now.saturating_duration_since(self.at).as_secs_f64();
        self.left = (self.left + passed * rate).min(burst);
        self.at = self.at.max(now);
        let has_enough = amount <= self.left;
        if has_enough {
            self.left -= amount;
        }
        has_enough
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn gives_its_burst_then_its_rate_and_never_more_than_the_burst() {
        let start = Instant::now();
        let limits = RateLimit { rate: 10.0, burst: 20.0 };
        let mut bucket = Bucket::new(10.0, 20.0, start);
        assert!(
            !bucket.take(limits, 21.0, start) && bucket.take(limits, 20.0, start) && !bucket.take(limits, 1.0, start)
        );
        assert!(bucket.take(limits, 10.0, start + Duration::from_secs(1)));
        assert!(!bucket.take(limits, 21.0, start + Duration::from_secs(900)));
        let larger = RateLimit { burst: 30.0, ..limits };
        assert!(bucket.take(larger, 30.0, start + Duration::from_secs(900)), "new limits must refill the bucket");
    }
}
