//! Encodes data points as an `ExportMetricsServiceRequest`.

use super::distribution::{Distribution, filled_buckets};
use super::points::{Point, PointValue, Points, SCOPE_PREFIX};
use super::record::{Form, Metric, value_of};
use super::state::StartTimes;
use crate::series::{Buckets, Exemplar, Histogram, Series, Type};
use crate::translate::point::NO_RECORDED_VALUE;
use crate::translate::walk::CUMULATIVE;
use model::labels::NAME;
use model::metric_names::otlp_unit;
use model::proto::otlp::{
    buckets, data_point, exemplar, exponential_histogram_data_point, histogram_data_point, instrumentation_scope,
    metric, metric_data, metrics_data, number_data_point, resource, resource_metrics, scope_metrics, sum,
    summary_data_point, value_at_quantile,
};
use model::wire::{self, fixed64_key, put_bytes, put_double, put_number, put_varint, zigzag};
use model::{attributes, ids};

/// The scope name for series that have none.
const OWN_SCOPE: &str = "bulkhead";
/// The labels that identify a resource, and their attributes.
const IDENTITY: [(&str, &str); 2] = [("job", "service.name"), ("instance", "service.instance.id")];

/// Writes the points from number `from` on, until `max_bytes` are reached. Also returns the number of the next point.
pub(super) fn request(
    all: &Points<'_>,
    starts: &mut StartTimes,
    from: usize,
    max_bytes: usize,
) -> (Vec<u8>, Option<usize>) {
    // `open` holds the unfinished messages: resource, scope, metric, and the metric's data.
    let mut out = Vec::new();
    let mut open = Vec::new();
    let mut last = None::<[usize; 3]>;
    let mut next = None;
    for (number, point) in all.points.iter().enumerate().skip(from) {
        if number > from && out.len() >= max_bytes {
            next = Some(number);
            break;
        }
        let metric = &all.metrics[point.place[2]];
        let shared = last.map_or(0, |last| last.iter().zip(point.place).take_while(|(a, b)| *a == b).count());
        last = Some(point.place);
        if shared < point.place.len() {
            for start in open.drain(shared..).rev() {
                wire::close(&mut out, start);
            }
            if shared == 0 {
                open.push(wire::open(&mut out, metrics_data::RESOURCE_METRICS));
                put_resource(&mut out, point.series, all.infos.get(&point.place[0]).copied());
            }
            if shared <= 1 {
                open.push(wire::open(&mut out, resource_metrics::SCOPE_METRICS));
                put_scope(&mut out, point.series);
            }
            open.push(wire::open(&mut out, scope_metrics::METRICS));
            open.push(begin_metric(&mut out, metric));
        }
        put_point(&mut out, metric.form, point, starts);
    }
    for start in open.into_iter().rev() {
        wire::close(&mut out, start);
    }
    (out, next)
}

fn put_attribute(out: &mut Vec<u8>, field: u32, name: &str, value: &str) {
    let key = out.len();
    attributes::put(out, name, value);
    out[key] = wire::len_key(field);
}

fn put_fixed(out: &mut Vec<u8>, field: u32, value: u64) {
    out.push(fixed64_key(field));
    out.extend(value.to_le_bytes());
}

fn put_time(out: &mut Vec<u8>, field: u32, ms: i64) {
    put_fixed(out, field, u64::try_from(ms).unwrap_or(0).saturating_mul(1_000_000));
}

fn put_resource(out: &mut Vec<u8>, series: &Series<'_>, info: Option<&Series<'_>>) {
    let resource = wire::open(out, resource_metrics::RESOURCE);
    let own: Vec<_> = IDENTITY.iter().filter_map(|(label, name)| Some((*name, value_of(series, label)?))).collect();
    let is_taken = |label: &str| !is_attribute(label) || own.iter().any(|(name, _)| *name == label);
    let described = info.into_iter().flat_map(|info| &info.labels).filter(|(label, _)| !is_taken(label));
    for (name, value) in own.iter().chain(described) {
        put_attribute(out, resource::ATTRIBUTES, name, value);
    }
    wire::close(out, resource);
}

/// Whether a label is neither the name, nor part of the resource or the scope.
fn is_attribute(label: &str) -> bool {
    label != NAME && IDENTITY.iter().all(|(own, _)| *own != label) && !label.starts_with(SCOPE_PREFIX)
}

fn put_scope(out: &mut Vec<u8>, series: &Series<'_>) {
    let labels = || series.labels.iter().filter_map(|(label, value)| Some((label.strip_prefix(SCOPE_PREFIX)?, *value)));
    let find = |wanted| labels().find(|(name, _)| *name == wanted).map(|(_, value)| value);
    if let Some(url) = find("schema_url") {
        put_bytes(out, scope_metrics::SCHEMA_URL, url.as_bytes());
    }
    let scope = wire::open(out, scope_metrics::SCOPE);
    put_bytes(out, instrumentation_scope::NAME, find("name").unwrap_or(OWN_SCOPE).as_bytes());
    for (name, value) in labels() {
        match name {
            "name" | "schema_url" => {}
            "version" => put_bytes(out, instrumentation_scope::VERSION, value.as_bytes()),
            _ => put_attribute(out, instrumentation_scope::ATTRIBUTES, name, value),
        }
    }
    wire::close(out, scope);
}

/// Writes the fields of a `Metric`, and opens the message that holds its points.
fn begin_metric(out: &mut Vec<u8>, metric: &Metric<'_>) -> usize {
    let (kind, help, unit) = metric.family.map_or((Type::Unknown, "", ""), |of| (of.kind, of.help, of.unit));
    for (field, text) in [(metric::NAME, metric.name), (metric::DESCRIPTION, help), (metric::UNIT, &otlp_unit(unit))] {
        if !text.is_empty() {
            put_bytes(out, field, text.as_bytes());
        }
    }
    put_attribute(
        out,
        metric::METADATA,
        "prometheus.type",
        if kind == Type::Unknown { "unknown" } else { kind.name() },
    );
    let field = match metric.form {
        Form::Gauge => metric::GAUGE,
        Form::Counter | Form::UpDown => metric::SUM,
        Form::Histogram => metric::HISTOGRAM,
        Form::Exponential => metric::EXPONENTIAL_HISTOGRAM,
        Form::Summary => metric::SUMMARY,
    };
    let data = wire::open(out, field);
    if !matches!(metric.form, Form::Gauge | Form::Summary) {
        put_number(out, metric_data::AGGREGATION_TEMPORALITY, CUMULATIVE);
    }
    if metric.form == Form::Counter {
        put_number(out, sum::IS_MONOTONIC, 1);
    }
    data
}

fn put_point(out: &mut Vec<u8>, form: Form, point: &Point<'_>, starts: &mut StartTimes) {
    let (attributes, exemplars, flags) = match form {
        Form::Gauge | Form::Counter | Form::UpDown => {
            (number_data_point::ATTRIBUTES, Some(number_data_point::EXEMPLARS), number_data_point::FLAGS)
        }
        Form::Histogram => {
            (histogram_data_point::ATTRIBUTES, Some(histogram_data_point::EXEMPLARS), histogram_data_point::FLAGS)
        }
        Form::Exponential => (
            exponential_histogram_data_point::ATTRIBUTES,
            Some(exponential_histogram_data_point::EXEMPLARS),
            exponential_histogram_data_point::FLAGS,
        ),
        Form::Summary => (summary_data_point::ATTRIBUTES, None, summary_data_point::FLAGS),
    };
    let message = wire::open(out, metric_data::DATA_POINTS);
    for (label, value) in &point.series.labels {
        match point.step {
            Some((step, bound)) if step == *label => put_attribute(out, attributes, label, &bound.to_string()),
            _ if is_attribute(label) && Some(*label) != form.step_label() => {
                put_attribute(out, attributes, label, value)
            }
            _ => {}
        }
    }
    if form != Form::Gauge {
        put_time(out, data_point::START_TIME_UNIX_NANO, start_ms(form, point, starts));
    }
    put_time(out, data_point::TIME_UNIX_NANO, point.at_ms);
    match &point.value {
        PointValue::Number(value) => {
            put_double(out, number_data_point::AS_DOUBLE, if point.has_ended { 0.0 } else { *value })
        }
        PointValue::Distribution(summary) if form == Form::Summary => put_summary(out, summary),
        PointValue::Distribution(histogram) => put_histogram(out, histogram),
        PointValue::Exponential(histogram) => put_exponential(out, histogram),
    }
    if point.has_ended {
        put_number(out, flags, NO_RECORDED_VALUE);
    }
    if let Some(field) = exemplars {
        for exemplar in &point.exemplars {
            put_exemplar(out, field, exemplar);
        }
    }
    wire::close(out, message);
}

fn start_ms(form: Form, point: &Point<'_>, starts: &mut StartTimes) -> i64 {
    if let Some(stated) = point.start_ms.filter(|stated| (1..=point.at_ms).contains(stated)) {
        return stated;
    }
    let count = match &point.value {
        PointValue::Number(_) if form == Form::UpDown => 0.0,
        PointValue::Number(value) => *value,
        PointValue::Distribution(distribution) => distribution.count as f64,
        PointValue::Exponential(histogram) => histogram.count.value(),
    };
    // A histogram may be both classic and native.
    let key = point.key.wrapping_add(form as u128);
    starts.start_ms(key.into(), point.at_ms, (!point.has_ended).then_some(count))
}

fn put_summary(out: &mut Vec<u8>, summary: &Distribution) {
    put_fixed(out, summary_data_point::COUNT, summary.count);
    put_double(out, summary_data_point::SUM, summary.sum.unwrap_or(0.0));
    for (quantile, value) in &summary.quantiles {
        let message = wire::open(out, summary_data_point::QUANTILE_VALUES);
        put_double(out, value_at_quantile::QUANTILE, *quantile);
        put_double(out, value_at_quantile::VALUE, *value);
        wire::close(out, message);
    }
}

fn put_histogram(out: &mut Vec<u8>, histogram: &Distribution) {
    put_fixed(out, histogram_data_point::COUNT, histogram.count);
    if let Some(sum) = histogram.sum {
        put_double(out, histogram_data_point::SUM, sum);
    }
    let counts = wire::open(out, histogram_data_point::BUCKET_COUNTS);
    out.extend(histogram.counts.iter().flat_map(|count| count.to_le_bytes()));
    wire::close(out, counts);
    let bounds = wire::open(out, histogram_data_point::EXPLICIT_BOUNDS);
    out.extend(histogram.bounds.iter().flat_map(|bound| bound.to_le_bytes()));
    wire::close(out, bounds);
}

fn put_exponential(out: &mut Vec<u8>, histogram: &Histogram) {
    let zero_count = histogram.zero_count.value().round() as u64;
    let in_buckets = put_buckets(out, exponential_histogram_data_point::POSITIVE, &histogram.positive)
        .saturating_add(put_buckets(out, exponential_histogram_data_point::NEGATIVE, &histogram.negative));
    // The count equals that of the buckets, also after rounding, unless NaN was observed.
    let count =
        if histogram.sum.is_nan() { histogram.count.value() as u64 } else { in_buckets.saturating_add(zero_count) };
    put_fixed(out, exponential_histogram_data_point::COUNT, count);
    put_double(out, exponential_histogram_data_point::SUM, histogram.sum);
    put_number(out, exponential_histogram_data_point::SCALE, zigzag(histogram.schema.into()));
    put_fixed(out, exponential_histogram_data_point::ZERO_COUNT, zero_count);
    put_double(out, exponential_histogram_data_point::ZERO_THRESHOLD, histogram.zero_threshold);
}

/// Writes the buckets of one sign, and returns the sum of their counts. Prometheus' bucket `i` is OTLP's `i - 1`.
fn put_buckets(out: &mut Vec<u8>, field: u32, buckets: &Buckets) -> u64 {
    let mut filled = filled_buckets(buckets).peekable();
    let Some(&(mut next, _)) = filled.peek() else { return 0 };
    let message = wire::open(out, field);
    put_number(out, buckets::OFFSET, zigzag(next - 1));
    let counts = wire::open(out, buckets::BUCKET_COUNTS);
    let mut sum = 0_u64;
    for (index, count) in filled {
        out.extend((next..index).map(|_| 0));
        put_varint(out, count);
        next = index + 1;
        sum = sum.saturating_add(count);
    }
    wire::close(out, counts);
    wire::close(out, message);
    sum
}

/// Writes an exemplar. A trace or span ID with an invalid length stays an attribute.
fn put_exemplar(out: &mut Vec<u8>, field: u32, exemplar: &Exemplar<'_>) {
    let message = wire::open(out, field);
    put_time(out, exemplar::TIME_UNIX_NANO, exemplar.at_ms);
    put_double(out, exemplar::AS_DOUBLE, exemplar.value);
    for (name, value) in &exemplar.labels {
        let (field, id) = match (*name, value.len()) {
            ("span_id", 16) => (exemplar::SPAN_ID, ids::id(value.as_bytes(), 8)),
            ("trace_id", 32) => (exemplar::TRACE_ID, ids::id(value.as_bytes(), 16)),
            _ => (exemplar::FILTERED_ATTRIBUTES, Vec::new()),
        };
        if id.is_empty() {
            put_attribute(out, exemplar::FILTERED_ATTRIBUTES, name, value)
        } else {
            put_bytes(out, field, &id)
        }
    }
    wire::close(out, message);
}
