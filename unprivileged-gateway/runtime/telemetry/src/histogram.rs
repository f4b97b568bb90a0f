//! A histogram with fixed buckets, whose counts can be read for every format of `/metrics`.
//!
//! Clones share their counts.

use parking_lot::Mutex;
use std::sync::Arc;

#[derive(Clone, Debug)]
pub struct Histogram(Arc<Mutex<HistogramCounts>>);

#[derive(Clone, Debug)]
pub(crate) struct HistogramCounts {
    pub(crate) sum: f64,
    pub(crate) count: u64,
    /// The upper bound and the count of each bucket. The counts are not cumulative, and the last bound is infinite.
    pub(crate) buckets: Vec<(f64, u64)>,
}

impl Histogram {
    /// `bounds` must be finite and ascending.
    pub fn new(bounds: impl IntoIterator<Item = f64>) -> Histogram {
        let buckets = bounds.into_iter().chain([f64::INFINITY]).map(|bound| (bound, 0)).collect();
        Histogram(Arc::new(Mutex::new(HistogramCounts { sum: 0.0, count: 0, buckets })))
    }

    pub fn observe(&self, value: f64) {
        let counts = &mut *self.0.lock();
        counts.sum += value;
        counts.count += 1;
        // NaN is below no bound, and belongs to the last bucket.
        let found = counts.buckets.iter().position(|(bound, _)| value <= *bound);
        let index = found.unwrap_or(counts.buckets.len() - 1);
        counts.buckets[index].1 += 1;
    }

    pub(crate) fn counts(&self) -> HistogramCounts {
        self.0.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_counts_in_the_first_bucket_that_holds_it() {
        let histogram = Histogram::new([1.0, 2.0]);
        for value in [0.5, 1.0, 1.5, 7.0] {
            histogram.clone().observe(value);
        }
        let counts = histogram.counts();
        assert_eq!(counts.buckets, [(1.0, 2), (2.0, 1), (f64::INFINITY, 1)]);
        assert_eq!(counts.count, 4);
        assert_eq!(counts.sum, 10.0);
    }
}
