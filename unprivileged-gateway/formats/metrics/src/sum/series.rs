//! Reads the inputs of a sum from Prometheus series, and writes the sum as one.

use super::message::{Form, Kind, Part, Sample, Shape};
use super::reading::{Bucket, FIXED, NEGATIVE, POSITIVE, Reading};
use super::{BUCKETS_MAX, Point};
use crate::derived::INSTANCE;
use crate::series::{self, Buckets, CUSTOM_BUCKETS, Count, Histogram, Reset, SCHEMA_MAX, STALE, Span};
use model::labels::LabelsBuilder;
use model::proto::remote_write::{time_series, write_request};
use model::{attributes, metric_names, wire};

/// Returns the samples of a `TimeSeries` for the sum with this shape, or `None` if they cannot be added up.
pub fn read_series(encoded: &[u8], shape: Shape, input: u64) -> Option<Vec<Part>> {
    let series = series::read_series(encoded).ok()?;
    let sample = |at_ms: i64, start_ms: Option<i64>, reading| {
        let start_ms = start_ms.unwrap_or(0).max(0) as u64;
        Sample { input, at_ms: at_ms.max(0) as u64, start_ms, reading, ..Sample::default() }
    };

    let mut parts = Vec::new();
    for histogram in series.histograms.iter().filter(|histogram| histogram.sum.to_bits() != STALE) {
        let histogram = histogram.open().ok().filter(|histogram| histogram.buckets() <= BUCKETS_MAX)?;
        let samples = vec![sample(histogram.at_ms, histogram.began_ms, Some(reading_of(&histogram).checked()?))];
        let kind = if histogram.reset == Reset::Gauge { Kind::Gauge } else { Kind::Counter };
        let is_custom = histogram.schema == CUSTOM_BUCKETS;
        let shape = Shape {
            kind: kind.into(),
            is_guessed: false,
            form: Form::NativeHistogram.into(),
            bounds: if is_custom { [histogram.custom_values, vec![f64::INFINITY]].concat() } else { Vec::new() },
            zero_threshold: histogram.zero_threshold,
            ..shape.clone()
        };
        parts.push(Part::of(shape, samples));
    }

    let of_number = |(index, &(at_ms, value)): (usize, &(i64, f64))| {
        let start = series.starts.binary_search_by_key(&index, |(of, _)| *of).ok().map(|at| series.starts[at].1);
        match value.to_bits() {
            STALE => Some(sample(at_ms, start, None)),
            _ => Some(sample(at_ms, start, Some(Reading::of_number(value).checked()?))),
        }
    };
    if !series.samples.is_empty() {
        parts.push(Part::of(shape, series.samples.iter().enumerate().map(of_number).collect::<Option<_>>()?));
    }
    Some(parts)
}

fn reading_of(histogram: &Histogram) -> Reading {
    let is_custom = histogram.schema == CUSTOM_BUCKETS;
    let mut buckets = vec![Bucket { side: FIXED, index: 0, count: histogram.zero_count.value() }];
    for (side, of_side) in [(NEGATIVE, &histogram.negative), (POSITIVE, &histogram.positive)] {
        for (index, count) in of_side.indexed() {
            let index = index as i32;
            // Prometheus numbers an exponential bucket by its upper bound, and OTLP by its lower one.
            let own = if is_custom { (FIXED, index) } else { (side, index.wrapping_sub(1)) };
            buckets.push(Bucket { side: own.0, index: own.1, count });
        }
    }
    let scale = if is_custom { 0 } else { histogram.schema };
    Reading { value: histogram.count.value(), sum: histogram.sum, scale, buckets }
}

/// Appends a `TimeSeries` to a `WriteRequest`, and returns its number of samples.
pub(super) fn write(point: &Point<'_>, out: &mut Vec<u8>) -> u32 {
    let Point { shape, labels: own, total, at_ms, has_ended, .. } = *point;
    let mut labels = LabelsBuilder::default();
    for (name, value) in attributes::pairs(own) {
        labels.set(name, value);
    }
    labels.set(&metric_names::label(INSTANCE), &total.instance);
    let whole = wire::open(out, write_request::TIMESERIES);
    for (name, value) in labels.iter() {
        series::put_label(out, name, value);
    }
    let zero = point.zero();
    let stale = Reading { value: f64::from_bits(STALE), sum: f64::from_bits(STALE), ..Reading::default() };
    let first = zero.as_ref().map(|zero| (total.started_ms, zero));
    let mut samples = 0;
    for (at_ms, reading) in first.into_iter().chain([(at_ms, if has_ended { &stale } else { &total.reading })]) {
        if shape.form() == Form::Series {
            series::put_sample(out, at_ms as i64, reading.value);
        } else {
            histogram_of(shape, reading, at_ms).put(out, time_series::HISTOGRAMS);
        }
        samples += 1;
    }
    wire::close(out, whole);
    samples
}

fn histogram_of(shape: &Shape, reading: &Reading, at_ms: u64) -> Histogram {
    let buckets = |side: i32, shift: i32| {
        let (first, counts) = reading.dense(side);
        let span = Span { offset: first.wrapping_add(shift), length: counts.len() as u32 };
        Buckets { spans: Vec::from_iter((!counts.is_empty()).then_some(span)), deltas: Vec::new(), counts }
    };
    let mut histogram = Histogram {
        at_ms: at_ms as i64,
        count: Count::Float(if reading.value.is_nan() { 0.0 } else { reading.value }),
        sum: reading.sum,
        zero_count: Count::Float(0.0),
        reset: if shape.kind() == Kind::Gauge { Reset::Gauge } else { Reset::Unknown },
        ..Histogram::default()
    };
    if let Some((_, finite)) = shape.bounds.split_last() {
        histogram.schema = CUSTOM_BUCKETS;
        histogram.custom_values = finite.to_vec();
        histogram.positive = buckets(FIXED, 0);
        return histogram;
    }
    histogram.schema = reading.scale;
    histogram.zero_threshold = shape.zero_threshold;
    histogram.zero_count = Count::Float(reading.dense(FIXED).1.iter().sum::<f64>() + 0.0);
    histogram.negative = buckets(NEGATIVE, 1);
    histogram.positive = buckets(POSITIVE, 1);
    while histogram.schema > SCHEMA_MAX && histogram.coarser() {}
    histogram
}
