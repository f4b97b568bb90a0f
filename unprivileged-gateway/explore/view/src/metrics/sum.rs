//! Adds up series whose samples have different times, as `sum by` and `histogram_quantile` of PromQL do.
//!
//! All series are evaluated at the same multiples of a step. A gauge keeps its value until its next sample. The rate of
//! a counter is its average over the step, with each increase spread evenly between two samples, so the area below the
//! curve is the true increase. After its last sample, a series continues until two scrapes or exports have been missed.
//!
//! Memory is proportional to the number of points in the response, however many series there are.

use super::points::{POINTS_MAX, median_interval, rates};
use super::{Labels, RESPONSE_SERIES_MAX, RangeQuery, label_of};
use api::RangeSeries;
use std::collections::BTreeMap;

/// As in Prometheus, a value is never continued for longer than this.
const LOOKBACK_MS: i64 = 300_000;
const BOUND: &str = "le";

/// How the matching series are combined.
#[derive(Clone, Debug, Default)]
pub struct Sum {
    /// The labels that distinguish the sums. Without any, there is one sum.
    pub by: Vec<String>,
    /// If there are any, the series are the buckets of histograms, and these quantiles of each sum are returned.
    pub quantiles: Vec<f64>,
}

pub(super) struct Sums {
    pub(super) series: Vec<RangeSeries>,
    pub(super) step_ms: u64,
    pub(super) cut: u64,
}

type Samples = Vec<(i64, f64)>;
/// The value at each time of a [`Grid`].
type Values = Vec<Option<f64>>;

struct Grid {
    times: Vec<i64>,
    step: i64,
    is_rate: bool,
    /// The usual time between two samples, and the time of the newest sample of any series.
    interval: i64,
    newest: i64,
}

/// `samples_of` returns the samples of a series in order of time.
pub(super) fn sums<S: Copy>(
    series: &[(&Labels, S)],
    samples_of: impl Fn(S) -> Samples,
    query: &RangeQuery,
    sum: &Sum,
) -> Sums {
    let grid = Grid::new(series.iter().map(|(_, series)| samples_of(*series)), query);
    let mut groups: BTreeMap<Vec<&str>, Vec<(&Labels, S)>> = BTreeMap::new();
    for one in series {
        groups.entry(sum.by.iter().map(|name| label_of(one.0, name)).collect()).or_default().push(*one);
    }
    let total = |series: &[(&Labels, S)]| {
        let mut total = vec![None; grid.times.len()];
        for (_, series) in series {
            grid.add(&samples_of(*series), &mut total);
        }
        total
    };
    let each = sum.quantiles.len().max(1);
    let shown = groups.len().min(RESPONSE_SERIES_MAX / each);
    let mut sums = Sums { series: Vec::new(), step_ms: grid.step as u64, cut: ((groups.len() - shown) * each) as u64 };
    for (values, group) in groups.into_iter().take(shown) {
        let labels = sum.by.iter().cloned().zip(values.into_iter().map(str::to_owned));
        let labels: BTreeMap<String, String> = labels.filter(|(_, value)| !value.is_empty()).collect();
        if sum.quantiles.is_empty() {
            sums.series.push(grid.series(labels, total(&group)));
            continue;
        }
        for (quantile, values) in sum.quantiles.iter().zip(quantiles(group, &sum.quantiles, total)) {
            let labels = labels.clone().into_iter().chain([("quantile".to_owned(), quantile.to_string())]);
            sums.series.push(grid.series(labels.collect(), values));
        }
    }
    sums
}

/// Interpolates each quantile within its bucket. The buckets are summed one at a time, from the lowest bound.
fn quantiles<'a, S>(
    mut buckets: Vec<(&'a Labels, S)>,
    quantiles: &[f64],
    total: impl Fn(&[(&'a Labels, S)]) -> Values,
) -> Vec<Values> {
    let bound = |bucket: &(&Labels, S)| label_of(bucket.0, BOUND).parse::<f64>().unwrap_or(f64::NAN);
    buckets.retain(|bucket| !bound(bucket).is_nan());
    buckets.sort_by(|a, b| bound(a).total_cmp(&bound(b)));
    let (finite, infinite) = buckets.split_at(buckets.partition_point(|bucket| bound(bucket) < f64::INFINITY));
    let all = total(infinite);
    let mut results = vec![vec![None; all.len()]; quantiles.len()];
    let mut low = None;
    let mut below = vec![None; all.len()];
    for same in finite.chunk_by(|a, b| bound(a) == bound(b)) {
        let high = bound(&same[0]);
        let up_to = total(same);
        let from = low.unwrap_or(high.min(0.0));
        for (quantile, values) in quantiles.iter().zip(&mut results) {
            for (at, value) in values.iter_mut().enumerate().filter(|(_, value)| value.is_none()) {
                let Some(rank) = all[at].filter(|all| *all > 0.0).map(|all| quantile * all) else { continue };
                let below = below[at].unwrap_or(0.0);
                let up_to = up_to[at].unwrap_or(0.0);
                if up_to >= rank && up_to > below {
                    *value = Some(from + (high - from) * (rank - below) / (up_to - below));
                }
            }
        }
        low = Some(high);
        below = up_to;
    }
    // A quantile above all finite bounds is reported as the highest of them.
    for (value, all) in results.iter_mut().flat_map(|values| values.iter_mut().zip(&all)) {
        *value = value.or(low.filter(|_| all.is_some_and(|all| all > 0.0)));
    }
    results
}

impl Grid {
    fn new(series: impl Iterator<Item = Samples>, query: &RangeQuery) -> Grid {
        let mut firsts = Vec::new();
        let mut intervals = Vec::new();
        let mut newest = i64::MIN;
        for samples in series {
            firsts.extend(samples.first().map(|(at, _)| *at));
            newest = samples.last().map_or(newest, |(at, _)| newest.max(*at));
            intervals.extend((samples.len() > 1).then(|| median_interval(&samples)));
        }
        intervals.sort_unstable();
        let interval = intervals.get(intervals.len() / 2).map_or(0, |ms| (*ms).min(LOOKBACK_MS as u64) as i64);
        // The view may hold the first sample of some senders and not yet that of others, which would look like a rise.
        let oldest = firsts.iter().copied().min().unwrap_or(i64::MAX);
        let complete = firsts.into_iter().filter(|at| *at < oldest.saturating_add(interval)).max().unwrap_or(oldest);
        let ms = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
        let from = query.from_ms.map_or(complete, |from| ms(from).max(complete)).max(0);
        let to = query.to_ms.map_or(newest, |to| ms(to).min(newest));
        let length = to.saturating_sub(from).max(0) as u64;
        let step = ms((length.div_ceil(query.max_points.clamp(2, POINTS_MAX) as u64 - 1).div_ceil(1000)).max(1) * 1000);
        let next = |at: i64| at.saturating_add(step - 1) / step * step;
        let first = next(from.saturating_add(if query.rate && from == complete { step } else { 0 }));
        let times = std::iter::successors(Some(first), |at| at.checked_add(step));
        let times = times.take_while(|at| from <= to && *at <= next(to)).take(POINTS_MAX).collect();
        Grid { times, step, is_rate: query.rate, interval, newest }
    }

    fn series(&self, labels: BTreeMap<String, String>, values: Values) -> RangeSeries {
        let values = values.into_iter().map(|value| value.filter(|value| value.is_finite()));
        RangeSeries { labels, points: self.times.iter().copied().zip(values).collect() }
    }

    fn add(&self, samples: &[(i64, f64)], total: &mut Values) {
        let Some(&(last, _)) = samples.last() else { return };
        let interval = self.interval.max(median_interval(samples).min(LOOKBACK_MS as u64) as i64);
        let allowed = if interval == 0 { LOOKBACK_MS } else { (2 * interval).min(LOOKBACK_MS) };
        let is_alive = self.newest.saturating_sub(last) <= allowed;
        if self.is_rate {
            return self.add_rates(samples, is_alive.then_some(interval), total);
        }
        let end = if is_alive { i64::MAX } else { last.saturating_add(interval) };
        for (at, sum) in self.times.iter().zip(total).filter(|(at, _)| **at < end) {
            let latest = samples[..samples.partition_point(|(time, _)| time <= at)].last();
            // A staleness marker is a NaN.
            if let Some((_, value)) =
                latest.filter(|(time, value)| at.saturating_sub(*time) < LOOKBACK_MS && !value.is_nan())
            {
                *sum.get_or_insert(0.0) += value;
            }
        }
    }

    /// `interval` is the series' usual time between samples, unless it has ended.
    fn add_rates(&self, samples: &[(i64, f64)], interval: Option<i64>, total: &mut Values) {
        let mut spread = |from: i64, to: i64, rate: f64| {
            let first = self.times.partition_point(|at| *at <= from);
            for (at, sum) in self.times.iter().zip(&mut *total).skip(first).take_while(|(at, _)| **at - self.step < to)
            {
                let shared = to.min(*at) - from.max(*at - self.step);
                *sum.get_or_insert(0.0) += rate * shared as f64 / self.step as f64;
            }
        };
        let mut last = None;
        for pair in samples.windows(2) {
            let from = pair[0].0;
            let rate = rates(pair).pop();
            last = rate.filter(|(_, rate)| rate.is_finite()).map(|(to, rate)| (from, to, rate));
            if let Some((from, to, rate)) = last {
                spread(from, to, rate);
            }
        }
        if let Some(((from, to, rate), interval)) = last.zip(interval) {
            // The first interval of an OTLP counter may be very short, and its rate then says little about the next.
            let length = to.saturating_sub(from) as f64;
            spread(to, i64::MAX, rate * length / length.max(interval as f64 / 2.0));
        }
    }
}
