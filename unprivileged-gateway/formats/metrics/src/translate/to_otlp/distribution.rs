//! Reassembles classic histograms and summaries from their series, and reads the buckets of native histograms.

use crate::series::{Buckets, Histogram};

/// The role of a series in its histogram or summary.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Role {
    Count,
    Sum,
    /// A bucket with its upper bound, or a quantile.
    Step(f64),
}

/// A histogram with explicit bounds, or a summary.
#[derive(Debug, Default)]
pub(super) struct Distribution {
    pub(super) count: u64,
    pub(super) sum: Option<f64>,
    /// The finite upper bounds in ascending order. `counts` has one more element, for the last bucket.
    pub(super) bounds: Vec<f64>,
    pub(super) counts: Vec<u64>,
    pub(super) quantiles: Vec<(f64, f64)>,
}

/// Converts a value to a count, or returns `None` if the conversion would be lossy.
fn whole(value: f64) -> Option<u64> {
    (value >= 0.0 && value.fract() == 0.0 && value < u64::MAX as f64).then_some(value as u64)
}

impl Distribution {
    /// Returns the totals and the sorted steps, or `None` if the count is missing or a part occurs twice.
    fn totals(parts: impl Iterator<Item = (Role, f64)>) -> Option<(Distribution, Vec<(f64, f64)>)> {
        let mut count = None;
        let mut sum = None;
        let mut steps = Vec::new();
        for (role, value) in parts {
            match role {
                Role::Count if count.replace(value).is_some() => return None,
                Role::Sum if sum.replace(value).is_some() => return None,
                Role::Count | Role::Sum => {}
                Role::Step(bound) => steps.push((bound, value)),
            }
        }
        steps.sort_by(|a, b| a.0.total_cmp(&b.0));
        let totals = Distribution { count: whole(count?)?, sum, ..Distribution::default() };
        steps.is_sorted_by(|a, b| a.0 < b.0).then_some((totals, steps))
    }

    /// Returns `None` if the series cannot be represented exactly, for example if the buckets do not add up.
    pub(super) fn histogram(parts: impl Iterator<Item = (Role, f64)>) -> Option<Distribution> {
        let (mut histogram, mut steps) = Distribution::totals(parts)?;
        if let Some((_, all)) = steps.pop_if(|(bound, _)| *bound == f64::INFINITY) {
            whole(all).filter(|all| *all == histogram.count)?;
        }
        let mut below = 0;
        for (bound, up_to) in steps {
            let up_to = whole(up_to).filter(|_| bound.is_finite())?;
            histogram.bounds.push(bound);
            histogram.counts.push(up_to.checked_sub(below)?);
            below = up_to;
        }
        histogram.counts.push(histogram.count.checked_sub(below)?);
        Some(histogram)
    }

    pub(super) fn summary(parts: impl Iterator<Item = (Role, f64)>) -> Option<Distribution> {
        let (totals, quantiles) = Distribution::totals(parts)?;
        let is_valid = quantiles.iter().all(|(quantile, _)| (0.0..=1.0).contains(quantile));
        is_valid.then_some(Distribution { quantiles, ..totals })
    }

    /// Converts a native histogram with custom buckets. Returns `None` if it has a bucket without a bound.
    pub(super) fn of_custom_buckets(native: &Histogram) -> Option<Distribution> {
        let mut counts = vec![0; native.custom_values.len() + 1];
        for (index, count) in filled_buckets(&native.positive) {
            *counts.get_mut(usize::try_from(index).ok()?)? = count;
        }
        let count = counts.iter().fold(0, |all: u64, count| all.saturating_add(*count));
        let bounds = native.custom_values.clone();
        Some(Distribution { count, sum: Some(native.sum), bounds, counts, quantiles: Vec::new() })
    }
}

/// Returns the index and count of each non-empty bucket. Float counts are rounded, because OTLP has only integers.
pub(super) fn filled_buckets(buckets: &Buckets) -> impl Iterator<Item = (i64, u64)> {
    let runs = buckets.spans.iter().scan(0_i64, |end, span| {
        let first = *end + i64::from(span.offset);
        *end = first + i64::from(span.length);
        Some(first..*end)
    });
    let whole = buckets.deltas.iter().scan(0_i64, |count, delta| {
        *count = count.wrapping_add(*delta);
        Some(u64::try_from(*count).unwrap_or(0))
    });
    let counts = whole.chain(buckets.counts.iter().map(|count| count.round() as u64));
    runs.flatten().zip(counts).filter(|(_, count)| *count > 0)
}
