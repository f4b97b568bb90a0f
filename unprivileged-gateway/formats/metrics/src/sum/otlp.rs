//! Reads the inputs of a sum from OTLP points, and writes the sum as one. Deltas become a cumulative sum.

use super::message::{Form, Kind, Part, Sample, Shape};
use super::reading::{Bucket, FIXED, NEGATIVE, POSITIVE, Reading};
use super::{BUCKETS_MAX, HELP_BYTES_MAX, Point};
use crate::derived::INSTANCE;
use model::attributes;
use model::edit::last;
use model::proto::otlp::{metric, metric_data, sum};
use model::wire::{self, Fields};
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value};
use opentelemetry_proto::tonic::metrics::v1::exponential_histogram_data_point::Buckets;
use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use opentelemetry_proto::tonic::metrics::v1::number_data_point::Value;
use opentelemetry_proto::tonic::metrics::v1::{
    AggregationTemporality, ExponentialHistogram, ExponentialHistogramDataPoint, Gauge, Histogram, HistogramDataPoint,
    Metric, MetricsData, NumberDataPoint, ResourceMetrics, ScopeMetrics, Sum,
};
use opentelemetry_proto::tonic::resource::v1::Resource;
use prost::Message;

const SCOPE: &str = "bulkhead/sum";
/// The flag of a point that has no value.
const NO_RECORDED_VALUE: u32 = 1;
const MS_NS: u64 = 1_000_000;

/// Returns what the sums of a `Metric` share, or `None` for a summary. Its points are in the field `data`.
pub fn shape_of_metric(encoded: &[u8], data: u32) -> Option<Shape> {
    let number = |wanted: u32| {
        let fields = Fields(last(encoded, data)).readable().filter(|(found, _)| *found == wanted);
        if let Some((_, wire::Value::Varint(value))) = fields.last() { value } else { 0 }
    };
    let form = match data {
        metric::GAUGE => Form::Gauge,
        metric::SUM if number(sum::IS_MONOTONIC) != 0 => Form::MonotonicSum,
        metric::SUM => Form::Sum,
        metric::HISTOGRAM => Form::ExplicitHistogram,
        metric::EXPONENTIAL_HISTOGRAM => Form::ExponentialHistogram,
        _ => return None,
    };
    let kind = match form {
        Form::Gauge => Kind::Gauge,
        _ if number(metric_data::AGGREGATION_TEMPORALITY) == AggregationTemporality::Delta as u64 => Kind::Delta,
        Form::Sum => Kind::Gauge,
        _ => Kind::Counter,
    };
    let text = |field| String::from_utf8_lossy(last(encoded, field)).into_owned();
    let name = text(metric::NAME);
    let unit = text(metric::UNIT);
    let mut description = text(metric::DESCRIPTION);
    description.truncate(description.floor_char_boundary(HELP_BYTES_MAX));
    Some(Shape { kind: kind.into(), form: form.into(), name, unit, description, ..Shape::default() })
}

/// Returns a point as a sample for the sum with this shape, or `None` if it cannot be added up.
pub fn read_point(encoded: &[u8], mut shape: Shape, input: u64) -> Option<Part> {
    let (times, flags, reading) = match shape.form() {
        Form::ExplicitHistogram => {
            let point = HistogramDataPoint::decode(encoded).ok()?;
            let buckets = buckets(FIXED, 0, &point.bucket_counts).collect();
            let reading = Reading { value: point.count as f64, sum: point.sum.unwrap_or(0.0), scale: 0, buckets };
            shape.bounds = point.explicit_bounds;
            ([point.start_time_unix_nano, point.time_unix_nano], point.flags, reading)
        }
        Form::ExponentialHistogram => {
            let point = ExponentialHistogramDataPoint::decode(encoded).ok()?;
            let mut all: Vec<Bucket> = buckets(FIXED, 0, &[point.zero_count]).collect();
            for (side, of_side) in [(NEGATIVE, &point.negative), (POSITIVE, &point.positive)] {
                all.extend(of_side.iter().flat_map(|it| buckets(side, it.offset, &it.bucket_counts)));
            }
            let sum = point.sum.unwrap_or(0.0);
            let reading = Reading { value: point.count as f64, sum, scale: point.scale, buckets: all };
            shape.zero_threshold = point.zero_threshold;
            ([point.start_time_unix_nano, point.time_unix_nano], point.flags, reading)
        }
        _ => {
            let point = NumberDataPoint::decode(encoded).ok()?;
            let value = match point.value {
                Some(Value::AsDouble(value)) => value,
                Some(Value::AsInt(value)) => value as f64,
                None => 0.0,
            };
            ([point.start_time_unix_nano, point.time_unix_nano], point.flags, Reading::of_number(value))
        }
    };
    if reading.buckets.len().max(shape.bounds.len()) > BUCKETS_MAX {
        return None;
    }
    let reading = if flags & NO_RECORDED_VALUE == 0 { Some(reading.checked()?) } else { None };
    let [start_ms, at_ms] = times.map(|ns| ns / MS_NS);
    Some(Part::of(shape, vec![Sample { input, at_ms, start_ms, reading, ..Sample::default() }]))
}

fn buckets(side: i32, offset: i32, counts: &[u64]) -> impl Iterator<Item = Bucket> {
    let bucket = move |(at, count): (i32, &u64)| Bucket { side, index: offset.wrapping_add(at), count: *count as f64 };
    (0..).zip(counts).map(bucket)
}

/// Appends a point to a request, after the zero with which it may begin. Returns the number of points.
pub(super) fn write(point: &Point<'_>, out: &mut Vec<u8>) -> u32 {
    let zero = point.zero();
    if let Some(zero) = &zero {
        write_one(&Point { at_ms: point.total.started_ms, has_ended: false, ..*point }, zero, out);
    }
    write_one(point, &point.total.reading, out);
    1 + u32::from(zero.is_some())
}

fn write_one(point: &Point<'_>, reading: &Reading, out: &mut Vec<u8>) {
    let Point { shape, labels, total, at_ms, has_ended, .. } = *point;
    let attributes = key_values(attributes::pairs(labels).chain([(INSTANCE, total.instance.as_str())]));
    let start_time_unix_nano = total.started_ms * MS_NS;
    let time_unix_nano = at_ms * MS_NS;
    let flags = if has_ended { NO_RECORDED_VALUE } else { 0 };
    let aggregation_temporality = AggregationTemporality::Cumulative.into();
    let whole = |counts: Vec<f64>| counts.into_iter().map(|count| count.round() as u64).collect::<Vec<_>>();
    let count = reading.value.round() as u64;
    let sum = Some(reading.sum);
    let data = match shape.form() {
        Form::ExplicitHistogram => {
            let mut bucket_counts = whole(reading.dense(FIXED).1);
            if !shape.bounds.is_empty() {
                bucket_counts.resize(shape.bounds.len() + 1, 0);
            }
            let explicit_bounds = shape.bounds.clone();
            let point = HistogramDataPoint { attributes, bucket_counts, explicit_bounds, ..Default::default() };
            let point = HistogramDataPoint { start_time_unix_nano, time_unix_nano, flags, count, sum, ..point };
            Data::Histogram(Histogram { data_points: vec![point], aggregation_temporality })
        }
        Form::ExponentialHistogram => {
            let side = |side| {
                let (offset, counts) = reading.dense(side);
                Some(Buckets { offset, bucket_counts: whole(counts) })
            };
            let point = ExponentialHistogramDataPoint {
                attributes,
                start_time_unix_nano,
                time_unix_nano,
                flags,
                count,
                sum,
                scale: reading.scale,
                zero_count: whole(reading.dense(FIXED).1).into_iter().sum(),
                zero_threshold: shape.zero_threshold,
                negative: side(NEGATIVE),
                positive: side(POSITIVE),
                ..Default::default()
            };
            Data::ExponentialHistogram(ExponentialHistogram { data_points: vec![point], aggregation_temporality })
        }
        form => {
            let value = Some(Value::AsDouble(reading.value));
            let exemplars = Vec::new();
            let data_points =
                vec![NumberDataPoint { attributes, start_time_unix_nano, time_unix_nano, exemplars, flags, value }];
            match form {
                Form::Gauge => Data::Gauge(Gauge { data_points }),
                _ => Data::Sum(Sum { data_points, aggregation_temporality, is_monotonic: form == Form::MonotonicSum }),
            }
        }
    };
    let [name, description, unit] = [&shape.name, &shape.description, &shape.unit].map(String::clone);
    let metric = Metric { name, description, unit, data: Some(data), ..Metric::default() };
    let scope = Some(InstrumentationScope { name: SCOPE.into(), ..InstrumentationScope::default() });
    let scope_metrics = vec![ScopeMetrics { scope, metrics: vec![metric], ..ScopeMetrics::default() }];
    let resource = Some(Resource { attributes: key_values(attributes::pairs(&shape.resource)), ..Resource::default() });
    let resource_metrics = vec![ResourceMetrics { resource, scope_metrics, ..ResourceMetrics::default() }];
    out.extend(MetricsData { resource_metrics }.encode_to_vec());
}

fn key_values<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<KeyValue> {
    let key_value = |(key, value): (&str, &str)| KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue { value: Some(any_value::Value::StringValue(value.to_owned())) }),
        ..KeyValue::default()
    };
    pairs.map(key_value).collect()
}
