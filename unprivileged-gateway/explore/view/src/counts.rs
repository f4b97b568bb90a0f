//! Counts records, their failures and their durations. Percentiles are accurate to 5 %.

use serde::{Deserialize, Serialize};

const BUCKETS_PER_DOUBLING: f64 = 8.0;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Counts {
    pub(crate) records: u64,
    pub(crate) failures: u64,
    /// The calls that only the client has marked as failed. They are no `failures`.
    pub(crate) client_errors: u64,
    /// The sum of the durations.
    pub(crate) total_ms: f64,
    pub(crate) first_failure_ms: Option<u64>,
    /// A histogram of the durations, sorted by the logarithm of their microseconds.
    buckets: Vec<(u8, u32)>,
}

fn bucket_ms(bucket: u8) -> f64 {
    (f64::from(bucket) / BUCKETS_PER_DOUBLING).exp2() / 1e3
}

/// Returns the bucket whose duration is nearest on the logarithmic scale. It avoids `log2`, which is slow.
fn bucket_of(duration_ns: u64) -> u8 {
    /// The factors between 1 and 2 at which the next bucket becomes the nearest, which are 2^((2k + 1) / 16).
    const MIDPOINTS: [f64; BUCKETS_PER_DOUBLING as usize] =
        [1.044_274, 1.138_789, 1.241_858, 1.354_256, 1.476_826, 1.610_49, 1.756_252, 1.915_207];

    let Some(doublings) = (duration_ns / 1000).checked_ilog2() else { return 0 };
    let factor = duration_ns as f64 / (1000_u64 << doublings) as f64;
    let steps = MIDPOINTS.iter().filter(|midpoint| **midpoint <= factor).count();
    u8::try_from(doublings as usize * MIDPOINTS.len() + steps).unwrap_or(u8::MAX)
}

impl Counts {
    /// Adds a record without a duration.
    pub(crate) fn add(&mut self, at_ms: u64, has_failed: bool) {
        self.records += 1;
        if has_failed {
            self.failures += 1;
            self.first_failure_ms = Some(self.first_failure_ms.map_or(at_ms, |first| first.min(at_ms)));
        }
    }

    pub(crate) fn add_timed(&mut self, at_ms: u64, duration_ns: u64, has_failed: bool) {
        self.add(at_ms, has_failed);
        // The last bucket also limits the sum, so that one span with a wrong clock does not count as years.
        self.total_ms += (duration_ns as f64 / 1e6).min(bucket_ms(u8::MAX));
        self.add_to_bucket(bucket_of(duration_ns), 1);
    }

    fn add_to_bucket(&mut self, bucket: u8, count: u32) {
        match self.buckets.binary_search_by_key(&bucket, |(bucket, _)| *bucket) {
            Ok(at) => self.buckets[at].1 = self.buckets[at].1.saturating_add(count),
            Err(at) => self.buckets.insert(at, (bucket, count)),
        }
    }

    pub(crate) fn merge(mut self, other: &Counts) -> Counts {
        for (bucket, count) in &other.buckets {
            self.add_to_bucket(*bucket, *count);
        }
        self.records = self.records.saturating_add(other.records);
        self.failures = self.failures.saturating_add(other.failures);
        self.client_errors = self.client_errors.saturating_add(other.client_errors);
        self.total_ms += other.total_ms;
        self.first_failure_ms = self.first_failure_ms.into_iter().chain(other.first_failure_ms).min();
        self
    }

    pub(crate) fn without_histogram(&self) -> Counts {
        Counts { buckets: Vec::new(), ..*self }
    }

    /// Requests and calls have durations, and log lines have none.
    pub(crate) fn has_durations(&self) -> bool {
        self.total_ms > 0.0
    }

    /// Returns the number of the records above a duration, or else that of the failures.
    pub(crate) fn bad(&self, slow_above_ms: Option<f64>) -> u64 {
        slow_above_ms.map_or(self.failures, |ms| self.longer_than(ms))
    }

    pub(crate) fn mean_ms(&self) -> f64 {
        self.total_ms / self.records.max(1) as f64
    }

    pub(crate) fn p95_ms(&self) -> Option<f64> {
        self.percentile_ms(95)
    }

    pub(crate) fn percentile_ms(&self, percent: u64) -> Option<f64> {
        let timed = self.longer_than(0.0);
        let mut below = 0;
        let (bucket, _) = self.buckets.iter().find(|(_, count)| {
            below += u64::from(*count);
            100 * below >= percent * timed
        })?;
        Some(bucket_ms(*bucket))
    }

    pub(crate) fn longer_than(&self, ms: f64) -> u64 {
        let first = self.buckets.partition_point(|(bucket, _)| bucket_ms(*bucket) <= ms);
        self.buckets[first..].iter().map(|(_, count)| u64::from(*count)).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_counts_in_the_bucket_of_its_rounded_logarithm() {
        let mut random = fastrand::Rng::with_seed(1);
        let durations = std::iter::repeat_with(|| random.u64(..) >> random.u32(..64));

        for duration_ns in durations.take(10_000).chain([0, 999, 1000, u64::MAX]) {
            let exact = ((duration_ns as f64 / 1e3).log2() * BUCKETS_PER_DOUBLING).clamp(0.0, 255.0);
            assert!((f64::from(bucket_of(duration_ns)) - exact).abs() < 0.5001, "{duration_ns}");
        }
    }
}
