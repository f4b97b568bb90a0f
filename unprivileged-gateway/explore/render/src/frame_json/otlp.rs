//! Converts an OTLP request to OTLP/JSON, decoding one record or data point at a time.
//!
//! Limitation: a single record that would take more than [`DECODED_BYTES_MAX`] is not decoded, and its request is then
//! shown as base64.

use bytes::Bytes;
use model::otlp::{self, RequestKind, Shape, occurrences, put_field};
use model::proto::otlp::{
    logs_data, metric, metric_data, metrics_data, resource_logs, resource_metrics, resource_spans, scope_logs,
    scope_metrics, scope_spans, traces_data,
};
use model::signal::Signal;
use model::wire::{Fields, Value};
use opentelemetry_proto::tonic::{logs::v1 as logs, metrics::v1 as metrics, trace::v1 as trace};
use prost::Message;
use serde::ser::{Error as _, SerializeMap};
use serde::{Serialize, Serializer};
use serde_json::value::{RawValue, to_raw_value};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The maximum estimated size of a message that is decoded whole. Tests lower it, so that small requests are split.
const DECODED_BYTES_MAX: usize = if cfg!(test) { 16 << 10 } else { 4 << 20 };

/// A valid OTLP request that has not been decoded yet.
pub struct Otlp {
    bytes: Bytes,
    kind: RequestKind,
}

impl Otlp {
    /// Checks that the bytes can be written as JSON. The error is a message for the user.
    pub(super) fn new(signal: Signal, bytes: Bytes) -> Result<Otlp, String> {
        let kind = match signal {
            Signal::Logs => RequestKind::Logs,
            Signal::Traces => RequestKind::Traces,
            Signal::Metrics => RequestKind::Metrics,
            Signal::Profiles => return Err("profiles are not stored as OTLP".to_owned()),
        };
        otlp::check(kind, &bytes).map_err(|e| format!("invalid OTLP {signal} request: {e}"))?;
        let request = Otlp { bytes, kind };
        if !request.root().can_be_decoded() {
            return Err("one record, resource or scope has too many values to be decoded".to_owned());
        }
        Ok(request)
    }

    fn root(&self) -> Part<'_> {
        let level = match self.kind {
            RequestKind::Logs => &LOGS,
            RequestKind::Traces => &TRACES,
            RequestKind::Metrics => &METRICS,
        };
        Part { bytes: &self.bytes, level, shape: Shape::of(self.kind) }
    }
}

impl Serialize for Otlp {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.root().serialize(serializer)
    }
}

/// A message type, and the fields along which a large message is split.
struct Level {
    json: fn(&[u8]) -> Result<Box<RawValue>, String>,
    /// Holds one repeated field, or the variants of a oneof, or nothing.
    children: &'static [Child],
}

/// The number of a field, its name in JSON, and its type.
struct Child(u32, &'static str, &'static Level);

const fn level<M: Message + Default + Serialize>(children: &'static [Child]) -> Level {
    let json = |bytes: &[u8]| to_raw_value(&M::decode(bytes).map_err(|e| e.to_string())?).map_err(|e| e.to_string());
    Level { json, children }
}

static LOGS: Level = level::<logs::LogsData>(&[Child(logs_data::RESOURCE_LOGS, "resourceLogs", &RESOURCE_LOGS)]);
static RESOURCE_LOGS: Level =
    level::<logs::ResourceLogs>(&[Child(resource_logs::SCOPE_LOGS, "scopeLogs", &SCOPE_LOGS)]);
static SCOPE_LOGS: Level =
    level::<logs::ScopeLogs>(&[Child(scope_logs::LOG_RECORDS, "logRecords", &level::<logs::LogRecord>(&[]))]);

static TRACES: Level =
    level::<trace::TracesData>(&[Child(traces_data::RESOURCE_SPANS, "resourceSpans", &RESOURCE_SPANS)]);
static RESOURCE_SPANS: Level =
    level::<trace::ResourceSpans>(&[Child(resource_spans::SCOPE_SPANS, "scopeSpans", &SCOPE_SPANS)]);
static SCOPE_SPANS: Level =
    level::<trace::ScopeSpans>(&[Child(scope_spans::SPANS, "spans", &level::<trace::Span>(&[]))]);

static METRICS: Level =
    level::<metrics::MetricsData>(&[Child(metrics_data::RESOURCE_METRICS, "resourceMetrics", &RESOURCE_METRICS)]);
static RESOURCE_METRICS: Level =
    level::<metrics::ResourceMetrics>(&[Child(resource_metrics::SCOPE_METRICS, "scopeMetrics", &SCOPE_METRICS)]);
static SCOPE_METRICS: Level = level::<metrics::ScopeMetrics>(&[Child(scope_metrics::METRICS, "metrics", &METRIC)]);
static METRIC: Level = level::<metrics::Metric>(&[
    Child(metric::GAUGE, "gauge", &level::<metrics::Gauge>(&[points(&level::<metrics::NumberDataPoint>(&[]))])),
    Child(metric::SUM, "sum", &level::<metrics::Sum>(&[points(&level::<metrics::NumberDataPoint>(&[]))])),
    Child(
        metric::HISTOGRAM,
        "histogram",
        &level::<metrics::Histogram>(&[points(&level::<metrics::HistogramDataPoint>(&[]))]),
    ),
    Child(metric::EXPONENTIAL_HISTOGRAM, "exponentialHistogram", &EXPONENTIAL_HISTOGRAM),
    Child(metric::SUMMARY, "summary", &level::<metrics::Summary>(&[points(&level::<metrics::SummaryDataPoint>(&[]))])),
]);
static EXPONENTIAL_HISTOGRAM: Level =
    level::<metrics::ExponentialHistogram>(&[points(&level::<metrics::ExponentialHistogramDataPoint>(&[]))]);

const fn points(point: &'static Level) -> Child {
    Child(metric_data::DATA_POINTS, "dataPoints", point)
}

/// One encoded message of a valid request.
#[derive(Clone, Copy)]
struct Part<'a> {
    bytes: &'a [u8],
    level: &'static Level,
    shape: Shape,
}

/// The contents of the field along which a message is split.
struct Children<'a> {
    key: &'static str,
    level: &'static Level,
    shape: Shape,
    content: Content<'a>,
}

enum Content<'a> {
    /// The parent message, and the number of its repeated field.
    List(&'a [u8], u32),
    /// The variant of a oneof, with its occurrences merged.
    One(Cow<'a, [u8]>),
}

impl<'a> Part<'a> {
    fn is_small(self) -> bool {
        self.shape.decoded_bytes(self.bytes) <= DECODED_BYTES_MAX
    }

    fn can_be_decoded(self) -> bool {
        self.is_small()
            || self.split().is_some_and(|(rest, children)| {
                Part { bytes: &rest, ..self }.is_small() && children.parts().all(Part::can_be_decoded)
            })
    }

    /// Returns the message without its children, and the children. Returns `None` if it has none.
    fn split(self) -> Option<(Vec<u8>, Children<'a>)> {
        let mut rest = Vec::new();
        let mut last = None::<&Child>;
        let mut merged = Cow::Borrowed(&[][..]);
        let is_oneof = self.level.children.len() > 1;
        for (number, value) in Fields(self.bytes).flatten() {
            match (self.level.children.iter().find(|child| child.0 == number), value) {
                (Some(child), Value::Bytes(bytes)) => match last.replace(child) {
                    // As in protobuf, the last variant wins, and its consecutive occurrences are merged.
                    Some(before) if is_oneof && before.0 == number => merged.to_mut().extend_from_slice(bytes),
                    _ => merged = bytes.into(),
                },
                _ => put_field(&mut rest, number, value),
            }
        }
        let &Child(number, key, level) = last?;
        let content = if is_oneof { Content::One(merged) } else { Content::List(self.bytes, number) };
        Some((rest, Children { key, level, shape: self.shape.child(number)?, content }))
    }
}

impl Children<'_> {
    fn parts(&self) -> impl Iterator<Item = Part<'_>> {
        let (list, one) = match &self.content {
            Content::List(parent, number) => (Some(occurrences(parent, *number).flatten()), None),
            Content::One(bytes) => (None, Some(&**bytes)),
        };
        list.into_iter().flatten().chain(one).map(|bytes| Part { bytes, level: self.level, shape: self.shape })
    }
}

impl Serialize for Children<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.content {
            Content::List(..) => serializer.collect_seq(self.parts()),
            Content::One(_) => self.parts().next().serialize(serializer),
        }
    }
}

impl Serialize for Part<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Some((rest, children)) = (!self.is_small()).then(|| self.split()).flatten() else {
            return (self.level.json)(self.bytes).map_err(S::Error::custom)?.serialize(serializer);
        };
        let rest = (self.level.json)(&rest).map_err(S::Error::custom)?;
        let fields: BTreeMap<&str, &RawValue> = serde_json::from_str(rest.get()).map_err(S::Error::custom)?;
        let mut map = serializer.serialize_map(None)?;
        for (key, value) in fields.into_iter().filter(|(key, _)| *key != children.key) {
            map.serialize_entry(key, value)?;
        }
        map.serialize_entry(children.key, &children)?;
        map.end()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use opentelemetry_proto::tonic::metrics::v1::metric::Data;
    use opentelemetry_proto::tonic::resource::v1::Resource;

    /// A number of empty messages that is too large to decode at once.
    const MANY: usize = DECODED_BYTES_MAX / 40;

    fn assert_same(signal: Signal, request: impl Message + Serialize) {
        let split = Otlp::new(signal, request.encode_to_vec().into()).expect("the request should be valid");
        assert!(!split.root().is_small());
        assert_eq!(serde_json::to_value(&split).unwrap(), serde_json::to_value(&request).unwrap());
    }

    #[test]
    fn splitting_a_request_does_not_change_its_json() {
        let resource = Some(Resource { dropped_attributes_count: 3, ..Resource::default() });
        let scope =
            logs::ScopeLogs { log_records: vec![Default::default(); MANY], schema_url: "s".into(), scope: None };
        let scope_logs = vec![scope, Default::default()];
        let resource_logs = vec![logs::ResourceLogs { resource, scope_logs, schema_url: "r".into() }];
        assert_same(Signal::Logs, logs::LogsData { resource_logs });

        let scope_spans = vec![trace::ScopeSpans { spans: vec![Default::default(); MANY], ..Default::default() }];
        let resource_spans = vec![trace::ResourceSpans { scope_spans, ..Default::default() }];
        assert_same(Signal::Traces, trace::TracesData { resource_spans });

        for data in [
            Data::Gauge(metrics::Gauge { data_points: vec![Default::default(); MANY] }),
            Data::Sum(metrics::Sum {
                data_points: vec![Default::default(); MANY],
                aggregation_temporality: 1,
                is_monotonic: true,
            }),
            Data::Histogram(metrics::Histogram {
                data_points: vec![Default::default(); MANY],
                aggregation_temporality: 2,
            }),
            Data::ExponentialHistogram(metrics::ExponentialHistogram {
                data_points: vec![Default::default(); MANY],
                aggregation_temporality: 2,
            }),
            Data::Summary(metrics::Summary { data_points: vec![Default::default(); MANY] }),
        ] {
            let metrics = vec![metrics::Metric { name: "m".into(), data: Some(data), ..Default::default() }];
            let scope_metrics = vec![metrics::ScopeMetrics { metrics, ..Default::default() }];
            let resource_metrics = vec![metrics::ResourceMetrics { scope_metrics, ..Default::default() }];
            assert_same(Signal::Metrics, metrics::MetricsData { resource_metrics });
        }
    }

    #[test]
    fn a_record_with_too_many_values_is_not_decoded() {
        let log_records = vec![logs::LogRecord { attributes: vec![Default::default(); MANY], ..Default::default() }];
        let scope_logs = vec![logs::ScopeLogs { log_records, ..Default::default() }];
        let request = logs::LogsData { resource_logs: vec![logs::ResourceLogs { scope_logs, ..Default::default() }] };
        let problem = Otlp::new(Signal::Logs, request.encode_to_vec().into()).err();
        assert!(problem.is_some_and(|problem| problem.contains("too many values")));
    }
}
