//! Writes metric families as length-delimited `io.prometheus.client.MetricFamily` messages.

use super::{Family, MetricKind, Row, Value};
use crate::histogram::HistogramCounts;
use model::proto::client_model::{bucket, counter, histogram, label_pair, metric, metric_family};
use model::wire::{close, open, put_bytes, put_double, put_number, put_varint};

/// The values of the enum `MetricType`.
const COUNTER: u64 = 0;
const GAUGE: u64 = 1;
const HISTOGRAM: u64 = 4;

pub(super) fn encode(families: &[Family]) -> Vec<u8> {
    let mut out = Vec::new();
    for family in families.iter().filter(|family| !family.rows.is_empty()) {
        let message = family_message(family);
        put_varint(&mut out, message.len() as u64);
        out.extend_from_slice(&message);
    }
    out
}

fn family_message(family: &Family) -> Vec<u8> {
    let (suffix, metric_type) = match family.kind {
        MetricKind::Counter => ("_total", COUNTER),
        MetricKind::Gauge => ("", GAUGE),
        MetricKind::Histogram => ("", HISTOGRAM),
    };
    let mut out = Vec::new();
    put_bytes(&mut out, metric_family::NAME, format!("{}{suffix}", family.name).as_bytes());
    put_bytes(&mut out, metric_family::HELP, family.help.as_bytes());
    put_number(&mut out, metric_family::TYPE, metric_type);
    for row in &family.rows {
        let start = open(&mut out, metric_family::METRIC);
        put_row(&mut out, family.kind, row);
        close(&mut out, start);
    }
    out
}

fn put_row(out: &mut Vec<u8>, kind: MetricKind, row: &Row) {
    for (name, value) in &row.labels {
        let start = open(out, metric::LABEL);
        put_bytes(out, label_pair::NAME, name.as_bytes());
        put_bytes(out, label_pair::VALUE, value.as_bytes());
        close(out, start);
    }
    let value = match &row.value {
        Value::Whole(value) => *value as f64,
        Value::Real(value) => *value,
        Value::Histogram(histogram) => return put_histogram(out, &histogram.counts()),
    };
    let start = open(out, if kind == MetricKind::Counter { metric::COUNTER } else { metric::GAUGE });
    put_double(out, counter::VALUE, value);
    close(out, start);
}

fn put_histogram(out: &mut Vec<u8>, counts: &HistogramCounts) {
    let start = open(out, metric::HISTOGRAM);
    put_number(out, histogram::SAMPLE_COUNT, counts.count);
    put_double(out, histogram::SAMPLE_SUM, counts.sum);
    let mut cumulative = 0;
    for (bound, count) in &counts.buckets {
        cumulative += count;
        let bucket_start = open(out, histogram::BUCKET);
        put_number(out, bucket::CUMULATIVE_COUNT, cumulative);
        put_double(out, bucket::UPPER_BOUND, *bound);
        close(out, bucket_start);
    }
    close(out, start);
}
