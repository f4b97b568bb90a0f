#![forbid(unsafe_code)]
//! Checks span metrics and the service graph by decoding their exports with the generated OTLP types.

use metrics::spans::{
    Analyzer, Batch, Export, GraphSettings, Histogram, Input, SeriesSettings, Settings, SpanMetricsSettings,
};
use model::counted::Counted;
use model::envelope::IntakeMetadata;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value::Value};
use opentelemetry_proto::tonic::metrics::v1::{Metric, metric::Data, number_data_point};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind::{self, Client, Consumer, Internal, Producer, Server};
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, Status};
use proptest::prelude::*;
use prost::Message;

const MS: u64 = 1_000_000;
const NOW: u64 = 1_000_000 * MS;
/// A time at which no half waits any longer.
const LATER: u64 = NOW + 11_000 * MS;
const CALLS: &str = "calls";
const REQUESTS: &str = "traces_service_graph_request_total";

fn settings() -> Settings {
    let series = SeriesSettings {
        instance: String::new(),
        histogram: Histogram::Explicit(vec![10e6, 100e6]),
        has_exemplars: true,
        is_delta: false,
        expire_ns: 60_000 * MS,
        series_max: 100,
    };
    let span_metrics = SpanMetricsSettings {
        tenant_attributes: Vec::new(),
        series: series.clone(),
        series_per_resource_max: 50,
        namespace: String::new(),
        is_in_seconds: false,
        dimensions: Vec::new(),
        excluded: vec!["span.kind".into(), "status.code".into()],
        event_dimensions: Vec::new(),
    };
    let graph = GraphSettings { series, has_virtual_node_label: false };
    Settings { span_metrics: Some(span_metrics), graph: Some(graph), ..Settings::default() }
}

fn analyzer(seed: u64, change: impl FnOnce(&mut SpanMetricsSettings)) -> Analyzer {
    let mut analyzer = Analyzer::for_view(seed);
    let mut settings = settings();
    settings.span_metrics.as_mut().map(change);
    analyzer.configure(settings, NOW);
    analyzer
}

fn attributes(pairs: &[(&str, &str)]) -> Vec<KeyValue> {
    let value = |text: &str| Some(AnyValue { value: Some(Value::StringValue(text.into())) });
    pairs.iter().map(|(key, text)| KeyValue { key: (*key).into(), value: value(text), ..Default::default() }).collect()
}

/// Returns a span of 50 ms in the only trace. A parent of 0 makes it a root.
fn span(kind: SpanKind, id: u8, parent: u8, pairs: &[(&str, &str)]) -> Span {
    Span {
        trace_id: vec![7; 16],
        span_id: vec![id; 8],
        parent_span_id: vec![parent; if parent == 0 { 0 } else { 8 }],
        name: "work".into(),
        kind: kind.into(),
        end_time_unix_nano: 50 * MS,
        attributes: attributes(pairs),
        ..Default::default()
    }
}

fn lasting(id: u8, duration_ns: u64) -> Span {
    Span { start_time_unix_nano: NOW, end_time_unix_nano: NOW + duration_ns, ..span(Internal, id, 0, &[]) }
}

fn request(service: &str, spans: Vec<Span>) -> Vec<u8> {
    let resource = Some(Resource { attributes: attributes(&[("service.name", service)]), ..Default::default() });
    let scope_spans = vec![ScopeSpans { spans, ..Default::default() }];
    let resource_spans = vec![ResourceSpans { resource, scope_spans, ..Default::default() }];
    ExportTraceServiceRequest { resource_spans }.encode_to_vec()
}

fn read(analyzer: &mut Analyzer, service: &str, spans: Vec<Span>) {
    analyzer.read(&Input::new(&request(service, spans), &IntakeMetadata::default()), NOW);
}

fn export(analyzer: &mut Analyzer, now: u64) -> Vec<Export> {
    let mut exports = Vec::new();
    analyzer.expire(now);
    analyzer.export_span_metrics(now, &mut exports);
    analyzer.export_graph(now, &mut exports);
    exports
}

fn data(exports: &[Export], name: &str) -> Vec<Data> {
    let decode = |export: &Export| ExportMetricsServiceRequest::decode(&export.request[..]).expect("decode the export");
    let scopes = exports.iter().flat_map(|export| decode(export).resource_metrics).flat_map(|it| it.scope_metrics);
    scopes.flat_map(|it| it.metrics).filter(|it| it.name == name).filter_map(|Metric { data, .. }| data).collect()
}

/// Returns each point of a counter as its attribute values and its value, which is `stale` if it has none.
fn points(exports: &[Export], name: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for data in data(exports, name) {
        let Data::Sum(sum) = data else { panic!("{name} is not a sum") };
        for point in sum.data_points {
            let values = point.attributes.iter().map(|pair| match pair.value.clone().and_then(|any| any.value) {
                Some(Value::StringValue(text)) => text,
                other => format!("{}={}", pair.key, other == Some(Value::BoolValue(true))),
            });
            let Some(number_data_point::Value::AsInt(value)) = point.value else { panic!("{point:?}") };
            let value = if point.flags == 1 { "stale".to_owned() } else { value.to_string() };
            lines.push(values.chain([value]).filter(|text| !text.is_empty()).collect::<Vec<_>>().join(" "));
        }
    }
    lines
}

/// Returns the sorted points without the zeros with which series begin.
fn counts(exports: &[Export], name: &str) -> Vec<String> {
    let mut lines: Vec<String> = points(exports, name).into_iter().filter(|line| !line.ends_with(" 0")).collect();
    lines.sort();
    lines
}

#[test]
fn a_series_begins_with_zero_continues_and_ends_with_a_stale_marker() {
    let mut analyzer = analyzer(1, |_| {});
    read(&mut analyzer, "cart", vec![lasting(1, MS), lasting(2, MS)]);
    assert_eq!(points(&export(&mut analyzer, NOW + MS), CALLS), ["cart work 0", "cart work 2"]);
    assert!(analyzer.configure(settings(), NOW).is_empty(), "equal settings must keep the series");
    read(&mut analyzer, "cart", vec![lasting(3, MS)]);
    assert_eq!(points(&export(&mut analyzer, LATER), CALLS), ["cart work 3"]);
    assert_eq!(points(&export(&mut analyzer, NOW + 60_000 * MS), CALLS), ["cart work 3", "cart work stale"]);
    assert_eq!(analyzer.statistics().series, [0, 0]);
    read(&mut analyzer, "cart", vec![lasting(4, MS)]);
    assert_eq!(counts(&analyzer.configure(Settings::default(), NOW), CALLS), ["cart work 1", "cart work stale"]);
}

#[test]
fn deltas_hold_only_their_interval() {
    let mut analyzer = analyzer(1, |settings| settings.series.is_delta = true);
    for count in [2, 1] {
        read(&mut analyzer, "cart", vec![lasting(1, MS); count]);
        assert_eq!(points(&export(&mut analyzer, LATER), CALLS), [format!("cart work {count}")]);
    }
    assert!(export(&mut analyzer, LATER).is_empty());
}

#[test]
fn a_span_without_a_start_is_a_call_without_a_duration() {
    let mut analyzer = analyzer(1, |_| {});
    let at = 1_772_359_200_000 * MS;
    let from =
        |id, start_time_unix_nano| Span { start_time_unix_nano, end_time_unix_nano: at + 5 * MS, ..lasting(id, 0) };
    let spans = request("cart", vec![from(1, at), from(2, 0), from(3, at / MS)]);
    analyzer.read(&Input::new(&spans, &IntakeMetadata::default()), NOW);
    let [Data::Histogram(histogram)] = &data(&export(&mut analyzer, LATER), "duration")[..] else { panic!() };
    assert_eq!((histogram.data_points[1].count, histogram.data_points[1].sum), (3, Some(5.0)));
}

#[test]
fn bounds_are_inclusive_and_exemplars_are_stored_spans() {
    let mut analyzer = analyzer(1, |_| {});
    let spans = [10 * MS, 10 * MS + 1, 90 * MS, 500 * MS].into_iter().zip(1..).map(|(ns, id)| lasting(id, ns));
    let spans: Vec<Span> = spans.collect();
    let all = request("cart", spans.clone());
    let stored = request("cart", spans[1..3].to_vec());
    analyzer.read(&Input { stored: Some(&stored), ..Input::new(&all, &IntakeMetadata::default()) }, NOW);
    let [Data::Histogram(histogram)] = &data(&export(&mut analyzer, LATER), "duration")[..] else { panic!() };
    let point = &histogram.data_points[1];
    assert_eq!((&point.bucket_counts[..], &point.explicit_bounds[..]), (&[1, 2, 1][..], &[10.0, 100.0][..]));
    assert_eq!((point.count, point.sum), (4, Some(610.000001)));
    assert!(point.exemplars.iter().map(|exemplar| exemplar.span_id[0]).eq([2, 3]));
}

#[test]
fn series_beyond_the_limits_keep_their_totals() {
    let mut analyzer = analyzer(1, |settings| settings.series_per_resource_max = 2);
    let named = |name: &str| Span { name: name.into(), ..lasting(1, MS) };
    read(&mut analyzer, "cart", ["a", "b", "c", "d", "a"].map(named).into());
    read(&mut analyzer, "shop", vec![named("a")]);
    let expected = ["cart a 2", "cart b 1", "cart otel.metric.overflow=true 2", "shop a 1"];
    assert_eq!(counts(&export(&mut analyzer, LATER), CALLS), expected);
    assert_eq!(analyzer.statistics().overflowed, [2, 0]);
    for n in 0..5000 {
        read(&mut analyzer, &format!("service-{n}"), vec![named("a")]);
    }
    let lines = counts(&export(&mut analyzer, LATER), CALLS);
    let total: u64 = lines.iter().filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum();
    assert_eq!((lines.len(), total), (2101, 5006));
}

#[test]
fn tenants_are_kept_apart_and_marked_spans_are_skipped() {
    let mut analyzer = analyzer(1, |_| {});
    let body = request("cart", vec![span(Server, 1, 0, &[])]);
    for (tenant, counted) in [("a", Counted::default()), ("b", Counted::SERVICE_GRAPH), ("c", Counted::SPAN_METRICS)] {
        let intake_meta = IntakeMetadata { tenant: tenant.into(), ..IntakeMetadata::default() };
        analyzer.read(&Input { counted, ..Input::new(&body, &intake_meta) }, NOW);
    }
    let exports = export(&mut analyzer, LATER);
    let tenants = |name| {
        let has = |export: &&Export| !data(std::slice::from_ref(export), name).is_empty();
        exports.iter().filter(has).map(|export| &*export.tenant).collect::<String>()
    };
    assert_eq!([CALLS, REQUESTS].map(tenants), ["ab", "ac"]);
    let facts = analyzer.take_facts();
    assert_eq!((facts.requests().count(), facts.calls().len()), (3, 3));
}

/// Returns the spans of one trace with every kind of call, each with its service.
fn trace() -> Vec<(&'static str, Span)> {
    let failed = |span| Span { status: Some(Status { code: 2, ..Default::default() }), ..span };
    let queue = [("messaging.destination.name", "orders")];
    vec![
        ("shop", span(Server, 1, 0, &[])),
        ("shop", span(Client, 2, 1, &[("server.address", "cart.internal")])),
        ("cart", failed(span(Server, 3, 2, &[]))),
        ("cart", span(Client, 4, 3, &[("db.system", "postgresql"), ("db.name", "carts")])),
        ("cart", span(Client, 5, 3, &[("db.system.name", "redis"), ("db.namespace", "0")])),
        ("shop", failed(span(Client, 6, 1, &[("http.url", "https://user:secret@pay.example:8443/a?b=c")]))),
        ("shop", span(Client, 7, 1, &[])),
        ("shop", span(Producer, 8, 1, &queue)),
        ("mail", span(Consumer, 9, 8, &queue)),
        ("stock", span(Consumer, 10, 8, &queue)),
        ("shop", span(Producer, 11, 1, &[("messaging.system", "kafka")])),
        ("audit", span(Consumer, 12, 0, &queue)),
        ("cart", span(Server, 13, 99, &[])),
    ]
}

const CALLS_OF_TRACE: [&str; 10] = [
    "cart carts database failed=false 1",
    "cart redis database failed=false 1",
    "orders audit messaging_system failed=false 1",
    "shop cart failed=true 1",
    "shop kafka messaging_system failed=false 1",
    "shop mail messaging_system failed=false 1",
    "shop pay.example:8443 virtual_node failed=true 1",
    "shop stock messaging_system failed=false 1",
    "shop unknown virtual_node failed=false 1",
    "user shop virtual_node failed=false 1",
];

proptest! {
    #[test]
    #[ignore = "slow"]
    fn calls_do_not_depend_on_the_order_or_the_member_of_their_spans(
        spans in Just(trace()).prop_shuffle(),
        steps in prop::collection::vec((0..3usize, any::<bool>()), 13),
    ) {
        let mut members = [1, 2, 3].map(|seed| analyzer(seed, |_| {}));
        let forward = |members: &mut [Analyzer; 3], from: usize| {
            for batch in members[from].take_foreign(|_| (from != 0).then_some(0), 1 << 18, NOW) {
                assert!(members[batch.member].receive(&batch.bytes, NOW));
            }
        };
        for ((service, span), (member, is_forwarded)) in spans.into_iter().zip(steps) {
            read(&mut members[member], service, vec![span]);
            if is_forwarded {
                forward(&mut members, member);
            }
        }
        for member in 1..3 {
forward(&mut members, member);
}
        let exports: Vec<Export> = members.iter_mut().flat_map(|member| export(member, LATER)).collect();
        prop_assert_eq!(counts(&exports, REQUESTS), CALLS_OF_TRACE);
        prop_assert_eq!(counts(&exports, "traces_service_graph_unpaired_spans_total"), ["cart 1"]);
        prop_assert_eq!(counts(&exports, "traces_service_graph_request_failed_total").len(), 2);
    }

    #[test]
    fn exponential_buckets_hold_their_spans(durations in prop::collection::vec(0..1u64 << 36, 1..40), max in 2..40) {
        let mut analyzer = analyzer(1, |settings| settings.series.histogram = Histogram::Exponential(max as usize));
        read(&mut analyzer, "cart", durations.iter().map(|ns| lasting(1, *ns)).collect());
        let all = data(&export(&mut analyzer, LATER), "duration");
        let [Data::ExponentialHistogram(histogram)] = &all[..] else { panic!("{all:?}") };
        let point = &histogram.data_points[1];
        let buckets = point.positive.clone().unwrap_or_default();
        prop_assert!(buckets.bucket_counts.len() <= max as usize);
        let bound = |index: i32| (f64::from(index) * f64::from(-point.scale).exp2()).exp2() * MS as f64;
        for (index, count) in (buckets.offset..).zip(&buckets.bucket_counts) {
            let is_inside = |ns: &&u64| bound(index) < **ns as f64 && **ns as f64 <= bound(index + 1);
            prop_assert_eq!(durations.iter().filter(is_inside).count() as u64, *count);
        }
        prop_assert_eq!(buckets.bucket_counts.iter().sum::<u64>() + point.zero_count, durations.len() as u64);
    }

    #[test]
    fn damaged_requests_and_batches_cause_no_panic(at in any::<prop::sample::Index>(), byte in any::<u8>()) {
        let damaged = |mut bytes: Vec<u8>| {
            *at.get_mut(&mut bytes) = byte;
            bytes
        };
        let mut analyzer = analyzer(1, |_| {});
        let body = damaged(request("shop", trace().into_iter().map(|(_, span)| span).collect()));
        analyzer.read(&Input::new(&body, &IntakeMetadata::default()), NOW);
        for batch in analyzer.take_foreign(|_| Some(0), 1 << 18, NOW) {
            analyzer.receive(&damaged(batch.bytes), NOW);
        }
        data(&export(&mut analyzer, LATER), REQUESTS);
    }
}

#[test]
fn waiting_halves_are_bounded_and_batches_fit_their_limit() {
    let mut analyzer = Analyzer::new(1, false);
    let mut settings = settings();
    assert!(!analyzer.receive(Batch::EMPTY, NOW), "a member that pairs nothing must decline");
    settings.calls.waiting_max = 5000;
    analyzer.configure(settings, NOW);
    let client = |n: u64| Span { span_id: n.to_le_bytes().into(), ..span(Client, 1, 0, &[]) };
    read(&mut analyzer, "shop", (1..=5003).map(client).collect());
    assert_eq!((analyzer.statistics().waiting, analyzer.statistics().dropped), (5000, 3));
    let batches = analyzer.take_foreign(|_| Some(0), 100_000, NOW);
    assert!(batches.len() > 1 && batches.iter().all(|batch| batch.bytes.len() <= 100_000));
    assert!(batches.iter().all(|batch| analyzer.receive(&batch.bytes, NOW)));
    let exports = export(&mut analyzer, LATER);
    assert_eq!(counts(&exports, REQUESTS), ["shop unknown virtual_node failed=false 5000"]);
    assert_eq!(counts(&exports, "traces_service_graph_dropped_spans_total"), ["shop 3"]);
}
