//! Generates random requests and random damage to them. The seed alone reproduces a failure.
#![allow(dead_code, reason = "each test binary uses only some of this")]

pub(crate) mod push;
pub(crate) mod reference;

use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value as V;
use opentelemetry_proto::tonic::common::v1::{
    AnyValue, ArrayValue, EntityRef, InstrumentationScope, KeyValue, KeyValueList,
};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
use opentelemetry_proto::tonic::metrics::v1::{self as m, Metric, ResourceMetrics, ScopeMetrics};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, Status, span};

/// A SplitMix64 generator.
pub(crate) struct Prng(pub(crate) u64);

impl Prng {
    pub(crate) fn roll(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
    pub(crate) fn below(&mut self, n: usize) -> usize {
        (self.roll() % n.max(1) as u64) as usize
    }
    pub(crate) fn one_in(&mut self, n: usize) -> bool {
        self.below(n) == 0
    }
    pub(crate) fn pick<T: Clone>(&mut self, from: &[T]) -> T {
        from[self.below(from.len())].clone()
    }
    pub(crate) fn many<T>(&mut self, max: usize, mut make: impl FnMut(&mut Prng) -> T) -> Vec<T> {
        (0..self.below(max + 1)).map(|_| make(self)).collect()
    }
    pub(crate) fn maybe<T>(&mut self, make: impl FnOnce(&mut Prng) -> T) -> Option<T> {
        if self.one_in(3) { None } else { Some(make(self)) }
    }
    fn bytes(&mut self, max: usize) -> Vec<u8> {
        self.many(max, |rng| rng.roll() as u8)
    }
}

const KEYS: [&str; 27] = [
    "service.name",
    "service.namespace",
    "service.instance.id",
    "k8s.namespace.name",
    "k8s.pod.name",
    "k8s.container.name",
    "k8s.pod.label.app.kubernetes.io/name",
    "host.name",
    "host_name",
    "http.method",
    "http/method",
    "größe",
    "größer.日",
    "",
    "_",
    "9",
    "trace_id",
    "span.id",
    "severity_text",
    "severity.number",
    "detected_level",
    "scope_name",
    "scope.version",
    "event_name",
    "level",
    "loki.attribute.labels",
    "loki.resource.labels",
];
const TEXTS: [&str; 14] = [
    "",
    "GET",
    "shop",
    "cart",
    "a \"quoted\" \\ value",
    "line\nbreak\ttab\u{1}\u{7f}",
    "é日本\u{1f600}",
    "zero\u{200b}width",
    "http.method, host.name",
    "loki",
    "a=1 b=\"x y\"",
    "<html>&\u{2028}",
    "null",
    "x",
];

pub(crate) fn text(rng: &mut Prng) -> String {
    match rng.below(12) {
        0 => "0123456789é".repeat(rng.below(12)),
        _ => rng.pick(&TEXTS).to_owned(),
    }
}

pub(crate) fn any_value(rng: &mut Prng, depth: usize) -> AnyValue {
    let value = match rng.below(if depth == 0 { 9 } else { 13 }) {
        0 => return AnyValue::default(),
        1 => V::BoolValue(rng.one_in(2)),
        2 => V::IntValue(rng.roll() as i64 >> rng.below(64)),
        3 => V::DoubleValue(double(rng)),
        4 => V::BytesValue(rng.bytes(7)),
        5 if rng.one_in(4) => V::StringValueStrindex(rng.below(9) as i32),
        9 | 10 => V::ArrayValue(ArrayValue { values: rng.many(4, |rng| any_value(rng, depth - 1)) }),
        11 | 12 => V::KvlistValue(KeyValueList { values: rng.many(4, |rng| key_value(rng, depth - 1)) }),
        _ => V::StringValue(text(rng)),
    };
    AnyValue { value: Some(value) }
}

fn double(rng: &mut Prng) -> f64 {
    match rng.below(4) {
        0 => {
            rng.pick(&[0.0, -0.0, f64::NAN, f64::INFINITY, f64::NEG_INFINITY, 1e21, 1e-7, 123.0, 0.1, f64::MAX, 5e-324])
        }
        1 => f64::from_bits(rng.roll()),
        2 => rng.below(10_000) as f64 / 100.0,
        _ => (rng.roll() as i64 >> rng.below(64)) as f64,
    }
}

pub(crate) fn key_value(rng: &mut Prng, depth: usize) -> KeyValue {
    KeyValue {
        key: rng.pick(&KEYS).to_owned(),
        value: if rng.one_in(12) { None } else { Some(any_value(rng, depth)) },
        key_strindex: if rng.one_in(9) { 3 } else { 0 },
    }
}

fn attributes(rng: &mut Prng, max: usize) -> Vec<KeyValue> {
    rng.many(max, |rng| key_value(rng, 3))
}

pub(crate) fn resource(rng: &mut Prng) -> Resource {
    let entity_refs = rng.many(1, |rng| EntityRef {
        schema_url: text(rng),
        r#type: text(rng),
        id_keys: rng.many(2, text),
        description_keys: rng.many(2, text),
    });
    Resource { attributes: attributes(rng, 6), dropped_attributes_count: rng.below(3) as u32, entity_refs }
}

pub(crate) fn scope(rng: &mut Prng) -> InstrumentationScope {
    let name = if rng.one_in(3) { String::new() } else { text(rng) };
    InstrumentationScope { name, version: text(rng), attributes: attributes(rng, 3), dropped_attributes_count: 0 }
}

pub(crate) fn log_record(rng: &mut Prng) -> LogRecord {
    let id = |rng: &mut Prng, len: usize| match rng.below(5) {
        0 => vec![],
        1 => vec![0; len],
        2 => rng.bytes(20),
        _ => (0..len).map(|_| rng.roll() as u8).collect(),
    };
    let time = |rng: &mut Prng| if rng.one_in(3) { 0 } else { rng.roll() >> rng.below(40) };
    LogRecord {
        time_unix_nano: time(rng),
        observed_time_unix_nano: time(rng),
        severity_number: if rng.one_in(8) { rng.roll() as i32 } else { rng.below(26) as i32 },
        severity_text: rng.pick(&["", "INFO", "Warning", "error", "notice", "Ünder", "fatal", "trc"]).to_owned(),
        body: rng.maybe(|rng| any_value(rng, 4)),
        attributes: attributes(rng, 8),
        dropped_attributes_count: rng.below(2) as u32,
        flags: rng.below(3) as u32,
        trace_id: id(rng, 16),
        span_id: id(rng, 8),
        event_name: rng.pick(&["", "", "", "login"]).to_owned(),
    }
}

pub(crate) fn logs(rng: &mut Prng) -> ExportLogsServiceRequest {
    let resource_logs = rng.many(3, |rng| ResourceLogs {
        resource: rng.maybe(resource),
        scope_logs: rng.many(3, |rng| ScopeLogs {
            scope: rng.maybe(scope),
            log_records: rng.many(4, log_record),
            schema_url: text(rng),
        }),
        schema_url: text(rng),
    });
    ExportLogsServiceRequest { resource_logs }
}

pub(crate) fn traces(rng: &mut Prng) -> ExportTraceServiceRequest {
    let resource_spans = rng.many(3, |rng| ResourceSpans {
        resource: rng.maybe(resource),
        scope_spans: rng.many(3, |rng| ScopeSpans {
            scope: rng.maybe(scope),
            spans: rng.many(3, a_span),
            schema_url: text(rng),
        }),
        schema_url: text(rng),
    });
    ExportTraceServiceRequest { resource_spans }
}

fn a_span(rng: &mut Prng) -> Span {
    Span {
        trace_id: rng.bytes(20),
        span_id: rng.bytes(10),
        trace_state: text(rng),
        parent_span_id: rng.bytes(10),
        flags: rng.roll() as u32,
        name: text(rng),
        kind: rng.below(7) as i32 - 1,
        start_time_unix_nano: rng.roll(),
        end_time_unix_nano: rng.roll(),
        attributes: attributes(rng, 4),
        dropped_attributes_count: rng.roll() as u32,
        events: rng.many(2, |rng| span::Event {
            time_unix_nano: rng.roll(),
            name: text(rng),
            attributes: attributes(rng, 2),
            dropped_attributes_count: 1,
        }),
        dropped_events_count: rng.below(300) as u32,
        links: rng.many(2, |rng| span::Link {
            trace_id: rng.bytes(16),
            span_id: rng.bytes(8),
            trace_state: text(rng),
            attributes: attributes(rng, 2),
            dropped_attributes_count: 1,
            flags: 7,
        }),
        dropped_links_count: 2,
        status: rng.maybe(|rng| Status { message: text(rng), code: rng.below(4) as i32 }),
    }
}

pub(crate) fn metrics(rng: &mut Prng) -> ExportMetricsServiceRequest {
    let resource_metrics = rng.many(2, |rng| ResourceMetrics {
        resource: rng.maybe(resource),
        scope_metrics: rng.many(2, |rng| ScopeMetrics {
            scope: rng.maybe(scope),
            metrics: rng.many(4, metric),
            schema_url: text(rng),
        }),
        schema_url: text(rng),
    });
    ExportMetricsServiceRequest { resource_metrics }
}

fn metric(rng: &mut Prng) -> Metric {
    use m::metric::Data;
    let data = match rng.below(6) {
        0 => None,
        1 => Some(Data::Gauge(m::Gauge { data_points: rng.many(3, number_point) })),
        2 => Some(Data::Sum(m::Sum {
            data_points: rng.many(3, number_point),
            aggregation_temporality: 2,
            is_monotonic: rng.one_in(2),
        })),
        3 => Some(Data::Histogram(m::Histogram {
            data_points: rng.many(3, histogram_point),
            aggregation_temporality: 1,
        })),
        4 => Some(Data::ExponentialHistogram(m::ExponentialHistogram {
            data_points: rng.many(3, exponential_point),
            aggregation_temporality: 1,
        })),
        _ => Some(Data::Summary(m::Summary { data_points: rng.many(3, summary_point) })),
    };
    Metric { name: text(rng), description: text(rng), unit: text(rng), metadata: attributes(rng, 2), data }
}

fn exemplar(rng: &mut Prng) -> m::Exemplar {
    m::Exemplar {
        filtered_attributes: attributes(rng, 2),
        time_unix_nano: rng.roll(),
        span_id: rng.bytes(8),
        trace_id: rng.bytes(16),
        value: rng.maybe(|rng| {
            if rng.one_in(2) {
                m::exemplar::Value::AsDouble(double(rng))
            } else {
                m::exemplar::Value::AsInt(rng.roll() as i64)
            }
        }),
    }
}

fn number_point(rng: &mut Prng) -> m::NumberDataPoint {
    use m::number_data_point::Value;
    m::NumberDataPoint {
        attributes: attributes(rng, 3),
        start_time_unix_nano: rng.roll(),
        time_unix_nano: rng.roll(),
        exemplars: rng.many(2, exemplar),
        flags: rng.below(2) as u32,
        value: rng
            .maybe(|rng| if rng.one_in(2) { Value::AsDouble(double(rng)) } else { Value::AsInt(rng.roll() as i64) }),
    }
}

fn histogram_point(rng: &mut Prng) -> m::HistogramDataPoint {
    m::HistogramDataPoint {
        attributes: attributes(rng, 3),
        start_time_unix_nano: rng.roll(),
        time_unix_nano: rng.roll(),
        count: rng.roll(),
        sum: rng.maybe(double),
        bucket_counts: rng.many(4, Prng::roll),
        explicit_bounds: rng.many(4, double),
        exemplars: rng.many(1, exemplar),
        flags: 1,
        min: rng.maybe(double),
        max: rng.maybe(double),
    }
}

fn exponential_point(rng: &mut Prng) -> m::ExponentialHistogramDataPoint {
    use m::exponential_histogram_data_point::Buckets;
    let buckets = |rng: &mut Prng| Buckets {
        offset: rng.roll() as i32,
        bucket_counts: rng.many(5, |rng| rng.roll() >> rng.below(64)),
    };
    m::ExponentialHistogramDataPoint {
        attributes: attributes(rng, 2),
        start_time_unix_nano: rng.roll(),
        time_unix_nano: rng.roll(),
        count: 4,
        sum: rng.maybe(double),
        scale: rng.roll() as i32,
        zero_count: 1,
        positive: rng.maybe(buckets),
        negative: rng.maybe(buckets),
        flags: 0,
        exemplars: rng.many(1, exemplar),
        min: rng.maybe(double),
        max: rng.maybe(double),
        zero_threshold: double(rng),
    }
}

fn summary_point(rng: &mut Prng) -> m::SummaryDataPoint {
    let quantile =
        |rng: &mut Prng| m::summary_data_point::ValueAtQuantile { quantile: double(rng), value: double(rng) };
    m::SummaryDataPoint {
        attributes: attributes(rng, 2),
        start_time_unix_nano: rng.roll(),
        time_unix_nano: rng.roll(),
        count: rng.roll(),
        sum: double(rng),
        quantile_values: rng.many(3, quantile),
        flags: 3,
    }
}

/// Damages `bytes`, possibly by inserting parts of `other`.
pub(crate) fn damage(rng: &mut Prng, bytes: &[u8], other: &[u8]) -> Vec<u8> {
    let mut out = bytes.to_vec();
    for _ in 0..1 + rng.below(3) {
        out = if rng.one_in(4) { damage_bytes(rng, &out, other) } else { damage_field(rng, &out, other, 0) };
    }
    out
}

/// Damages bytes without regard to the protobuf structure.
fn damage_bytes(rng: &mut Prng, bytes: &[u8], other: &[u8]) -> Vec<u8> {
    let mut out = bytes.to_vec();
    let at = rng.below(out.len() + 1);
    let end = (at + rng.below(12)).min(out.len());
    match rng.below(5) {
        0 => out.truncate(at),
        1 if !out.is_empty() => {
            let at = rng.below(out.len());
            out[at] ^= 1 << rng.below(8);
        }
        2 => drop(out.drain(at..end)),
        3 => drop(out.splice(at..at, rng.bytes(12))),
        _ => {
            let from = rng.below(other.len() + 1);
            let to = (from + rng.below(40)).min(other.len());
            drop(out.splice(at..end, other[from..to].iter().copied()));
        }
    }
    out
}

/// A field's number, wire type, content without its length, and complete encoding.
type Field = (u32, u8, Vec<u8>, Vec<u8>);

fn fields(mut b: &[u8]) -> Option<Vec<Field>> {
    use model::wire;
    let mut found = Vec::new();
    while !b.is_empty() {
        let whole = b;
        let (number, wire) = wire::key(&mut b).ok()?;
        let content = if wire == wire::LEN {
            wire::bytes(&mut b).ok()?.to_vec()
        } else {
            wire::skip(&mut b, number, wire, 100).ok()?;
            vec![]
        };
        found.push((number, wire, content, whole[..whole.len() - b.len()].to_vec()));
    }
    Some(found)
}

fn put(number: u32, wire: u8, content: &[u8]) -> Vec<u8> {
    use model::wire;
    let mut out = Vec::new();
    wire::put_varint(&mut out, u64::from(number) << 3 | u64::from(wire));
    if wire == wire::LEN {
        wire::put_varint(&mut out, content.len() as u64);
    }
    out.extend_from_slice(content);
    out
}

/// Damages one nested field and corrects all enclosing lengths, so that decoders reach it.
fn damage_field(rng: &mut Prng, bytes: &[u8], other: &[u8], depth: usize) -> Vec<u8> {
    let Some(mut parts) = fields(bytes).filter(|f| !f.is_empty()) else { return damage_bytes(rng, bytes, other) };
    let at = rng.below(parts.len());
    let (number, wire, content, whole) = parts[at].clone();
    if wire == 2 && depth < 12 && !rng.one_in(4) && fields(&content).is_some_and(|f| !f.is_empty()) {
        parts[at].3 = put(number, wire, &damage_field(rng, &content, other, depth + 1));
        return parts.into_iter().flat_map(|p| p.3).collect();
    }
    let changed = match rng.below(9) {
        0 => put(number, rng.below(8) as u8, &content),
        1 => put(rng.below(18) as u32, wire, if wire == 2 { &content } else { &[1, 0, 0, 0, 0, 0, 0, 0] }),
        2 => [&whole[..], &whole].concat(),
        3 => [&whole[..], &parts[rng.below(parts.len())].3].concat(),
        4 => [&unknown(rng, 0)[..], &whole].concat(),
        5 => put(number, 2, &rng.bytes(6)),
        6 => put(number, 2, text(rng).as_bytes()),
        7 => {
            let from = rng.below(other.len() + 1);
            put(number, 2, &other[from..(from + rng.below(30)).min(other.len())])
        }
        _ => {
            parts.swap(at, 0);
            return parts.into_iter().flat_map(|p| p.3).collect();
        }
    };
    parts[at].3 = changed;
    parts.into_iter().flat_map(|p| p.3).collect()
}

/// Generates a field that OTLP does not define, with any wire type including groups.
fn unknown(rng: &mut Prng, depth: usize) -> Vec<u8> {
    let number = 17 + rng.below(3_000) as u32;
    match rng.below(6) {
        0 => put(number, 0, &[0x80, 0x01]),
        1 => put(number, 1, &[7; 8]),
        2 => put(number, 5, &[7; 4]),
        3 => put(number, 2, &rng.bytes(9)),
        _ if depth > 4 => vec![],
        _ => {
            let inner: Vec<u8> = rng.many(3, |rng| unknown(rng, depth + 1)).concat();
            let end = if rng.one_in(9) { number + 1 } else { number };
            [put(number, 3, &inner), put(end, 4, &[])].concat()
        }
    }
}
