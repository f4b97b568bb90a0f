//! Turns samples into the points of a chart: selects the time range, computes rates, and downsamples.
//!
//! Downsampling keeps the lowest and highest sample of each column, so no spike is lost. A decrease of a counter is a
//! reset, as in Prometheus. The rate over a gap is its average.

use super::RangeQuery;

/// The maximum number of points per series in a response.
pub const POINTS_MAX: usize = 2000;
/// The minimum number of points, which is one column with its lowest and highest sample.
const POINTS_MIN: usize = 2;

/// The settings and the step that all series of a response share.
pub(super) struct Window {
    from: i64,
    to: i64,
    max_points: usize,
    rate: bool,
    /// The widest column of any downsampled series so far.
    column_ms: u64,
    /// The median time between the samples of the first series that has at least two.
    interval_ms: u64,
}

impl Window {
    pub(super) fn new(query: &RangeQuery) -> Window {
        let ms = |ms: Option<u64>, other: i64| ms.map_or(other, |ms| i64::try_from(ms).unwrap_or(i64::MAX));
        Window {
            from: ms(query.from_ms, i64::MIN),
            to: ms(query.to_ms, i64::MAX),
            max_points: query.max_points.clamp(POINTS_MIN, POINTS_MAX),
            rate: query.rate,
            column_ms: 0,
            interval_ms: 0,
        }
    }

    pub(super) fn step_ms(&self) -> u64 {
        if self.column_ms > 0 { self.column_ms } else { self.interval_ms }
    }

    /// `samples` must be in order of time.
    pub(super) fn points(&mut self, mut samples: Vec<(i64, f64)>) -> Vec<(i64, Option<f64>)> {
        samples.retain(|(at, _)| *at <= self.to);
        if self.rate {
            samples = rates(&samples);
        }
        // The rate at the first point needs the sample before it, so the beginning is cut only now.
        samples.retain(|(at, _)| *at >= self.from);
        if self.interval_ms == 0 {
            self.interval_ms = median_interval(&samples);
        }
        if samples.len() > self.max_points {
            samples = self.downsample(&samples);
        }
        samples.into_iter().map(|(at, value)| (at, value.is_finite().then_some(value))).collect()
    }

    /// Reduces the samples to at most `max_points` by keeping the lowest and the highest of each column.
    fn downsample(&mut self, samples: &[(i64, f64)]) -> Vec<(i64, f64)> {
        let (Some((first, _)), Some((last, _))) = (samples.first(), samples.last()) else { return Vec::new() };
        let columns = (self.max_points / 2).max(1) as u64;
        let width = (last.abs_diff(*first) / columns + 1).max(1);
        self.column_ms = self.column_ms.max(width);
        let mut points = Vec::with_capacity(self.max_points);
        for column in samples.chunk_by(|a, b| a.0.abs_diff(*first) / width == b.0.abs_diff(*first) / width) {
            let by_value = |a: &&(i64, f64), b: &&(i64, f64)| a.1.total_cmp(&b.1);
            let mut ends: Vec<(i64, f64)> =
                column.iter().min_by(by_value).into_iter().chain(column.iter().max_by(by_value)).copied().collect();
            ends.sort_by_key(|(at, _)| *at);
            ends.dedup_by_key(|(at, _)| *at);
            points.extend(ends);
        }
        points
    }
}

/// Returns the increase per second between adjacent samples, at the time of the later one.
pub(super) fn rates(samples: &[(i64, f64)]) -> Vec<(i64, f64)> {
    let rate = |pair: &[(i64, f64)]| {
        let [(before_ms, before), (at_ms, value)] = pair else { return None };
        let seconds = at_ms.abs_diff(*before_ms) as f64 / 1000.0;
        let increase = if value < before { *value } else { value - before };
        (seconds > 0.0).then_some((*at_ms, increase / seconds))
    };
    samples.windows(2).filter_map(rate).collect()
}

/// Returns the median time between adjacent samples.
pub(super) fn median_interval(samples: &[(i64, f64)]) -> u64 {
    let mut gaps: Vec<u64> = samples.windows(2).map(|pair| pair[1].0.abs_diff(pair[0].0)).collect();
    gaps.sort_unstable();
    gaps.get(gaps.len() / 2).copied().unwrap_or(0)
}
