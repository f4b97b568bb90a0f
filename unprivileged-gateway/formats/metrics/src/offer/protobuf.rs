//! Writes a metric as a `MetricFamily` of Prometheus' protobuf format, preceded by its length.

use super::{Exemplar, Family, Kind, PageOptions, Point, Role};
use crate::series::{Buckets, Count, Histogram};
use model::attributes;
use model::proto::client_model::{
    bucket, counter, exemplar, histogram, label_pair, metric, metric_family, quantile, summary,
};
use model::proto::remote_write::bucket_span;
use model::wire::{self, put_bytes, put_number, zigzag};

/// Writes a number even if it is zero, because a reader of proto2 can tell that from a missing one.
fn put_double(out: &mut Vec<u8>, field: u32, value: f64) {
    out.push(wire::fixed64_key(field));
    out.extend(value.to_le_bytes());
}

fn put_whole(out: &mut Vec<u8>, field: u32, value: u64) {
    out.push(wire::varint_key(field));
    wire::put_varint(out, value);
}

fn put_message(out: &mut Vec<u8>, field: u32, write: impl FnOnce(&mut Vec<u8>)) {
    let start = wire::open(out, field);
    write(out);
    wire::close(out, start);
}

/// A metric and an exemplar have the same field number for their labels.
fn put_labels(out: &mut Vec<u8>, labels: &[u8]) {
    for (name, value) in attributes::pairs(labels) {
        put_message(out, metric::LABEL, |out| {
            put_bytes(out, label_pair::NAME, name.as_bytes());
            put_bytes(out, label_pair::VALUE, value.as_bytes());
        });
    }
}

fn put_exemplar(out: &mut Vec<u8>, field: u32, point: &Point) {
    let Some(Exemplar { labels, value, at_ms }) = point.exemplar.as_deref() else { return };
    put_message(out, field, |out| {
        put_labels(out, labels);
        put_double(out, exemplar::VALUE, *value);
        put_message(out, exemplar::TIMESTAMP, |out| {
            put_number(out, 1, at_ms.div_euclid(1000) as u64);
            put_number(out, 2, at_ms.rem_euclid(1000) as u64 * 1_000_000);
        });
    });
}

fn put_summary(out: &mut Vec<u8>, points: &[Point]) {
    for point in points {
        match point.role {
            Role::Count => put_whole(out, summary::SAMPLE_COUNT, point.value as u64),
            Role::Sum => put_double(out, summary::SAMPLE_SUM, point.value),
            Role::Quantile(rank) => put_message(out, summary::QUANTILE, |out| {
                put_double(out, quantile::QUANTILE, rank);
                put_double(out, quantile::VALUE, point.value);
            }),
            Role::Value | Role::Bucket(_) | Role::Native => {}
        }
    }
}

fn put_count(out: &mut Vec<u8>, whole_field: u32, float_field: u32, count: Count) {
    match count {
        Count::Whole(count) => put_whole(out, whole_field, count),
        Count::Float(count) => put_double(out, float_field, count),
    }
}

/// The spans, the deltas and the counts are three consecutive fields.
fn put_buckets(out: &mut Vec<u8>, field: u32, buckets: &Buckets) {
    for span in &buckets.spans {
        put_message(out, field, |out| {
            put_whole(out, bucket_span::OFFSET, zigzag(span.offset.into()));
            put_whole(out, bucket_span::LENGTH, span.length.into());
        });
    }
    for delta in &buckets.deltas {
        put_whole(out, field + 1, zigzag(*delta));
    }
    for count in &buckets.counts {
        put_double(out, field + 2, *count);
    }
}

fn put_native(out: &mut Vec<u8>, native: &Histogram) {
    put_count(out, histogram::SAMPLE_COUNT, histogram::SAMPLE_COUNT_FLOAT, native.count);
    put_double(out, histogram::SAMPLE_SUM, native.sum);
    put_whole(out, histogram::SCHEMA, zigzag(native.schema.into()));
    put_double(out, histogram::ZERO_THRESHOLD, native.zero_threshold);
    put_count(out, histogram::ZERO_COUNT, histogram::ZERO_COUNT_FLOAT, native.zero_count);
    put_buckets(out, histogram::NEGATIVE_SPAN, &native.negative);
    put_buckets(out, histogram::POSITIVE_SPAN, &native.positive);
    if native.positive.spans.is_empty() {
        // An empty span tells a reader that the histogram is a native one.
        put_message(out, histogram::POSITIVE_SPAN, |_| {});
    }
}

fn put_histogram(out: &mut Vec<u8>, points: &[Point]) {
    let is_count = |point: &&Point| matches!(point.role, Role::Bucket(_) | Role::Count);
    let is_whole = points.iter().filter(is_count).all(|point| point.value.fract() == 0.0);
    let count = |point: &Point| if is_whole { Count::Whole(point.value as u64) } else { Count::Float(point.value) };
    for point in points {
        match point.role {
            Role::Count => put_count(out, histogram::SAMPLE_COUNT, histogram::SAMPLE_COUNT_FLOAT, count(point)),
            Role::Sum => put_double(out, histogram::SAMPLE_SUM, point.value),
            Role::Bucket(at_most) => put_message(out, histogram::BUCKET, |out| {
                put_count(out, bucket::CUMULATIVE_COUNT, bucket::CUMULATIVE_COUNT_FLOAT, count(point));
                put_double(out, bucket::UPPER_BOUND, at_most);
                put_exemplar(out, bucket::EXEMPLAR, point);
            }),
            Role::Native => put_native(out, &point.histogram().unwrap_or_default()),
            Role::Value | Role::Quantile(_) => {}
        }
    }
}

pub(super) fn family(name: &str, family: &Family, options: &PageOptions) -> Vec<u8> {
    // The first number is that of the enum `MetricType`.
    let (kind, field) = match family.kind {
        Kind::Counter => (0, metric::COUNTER),
        Kind::Gauge => (1, metric::GAUGE),
        Kind::Summary => (2, metric::SUMMARY),
        Kind::Unknown => (3, metric::UNTYPED),
        Kind::Histogram => (4, metric::HISTOGRAM),
    };
    let mut message = Vec::new();
    put_bytes(&mut message, metric_family::NAME, name.as_bytes());
    put_bytes(&mut message, metric_family::HELP, family.help.as_bytes());
    put_whole(&mut message, metric_family::TYPE, kind);
    for (labels, points) in &family.members {
        let Some(newest) = points.iter().max_by_key(|point| point.at_ms) else { continue };
        put_message(&mut message, metric_family::METRIC, |out| {
            put_labels(out, labels);
            put_message(out, field, |out| match family.kind {
                Kind::Summary => put_summary(out, points),
                Kind::Histogram => put_histogram(out, points),
                Kind::Gauge | Kind::Unknown => put_double(out, counter::VALUE, newest.value),
                Kind::Counter => {
                    put_double(out, counter::VALUE, newest.value);
                    put_exemplar(out, counter::EXEMPLAR, newest);
                }
            });
            if options.has_timestamps {
                put_whole(out, metric::TIMESTAMP_MS, newest.at_ms as u64);
            }
        });
    }
    let mut delimited = Vec::with_capacity(message.len() + 5);
    wire::put_varint(&mut delimited, message.len() as u64);
    delimited.extend(message);
    delimited
}
