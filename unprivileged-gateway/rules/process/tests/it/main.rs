//! Checks with prost's decoder that the stages drop the right records, leave the others unchanged and count correctly.

mod doubt;
mod fuzz;
mod lines;
mod manual;
mod parsed_requests;
mod quotas;
mod redaction;
mod routes;
mod statements;
mod sums;

use fixtures::{Prng, damage};
use metrics::series::{Part, SeriesWriter, parts};
use model::attributes::{ResourceAttributes, ResourceAttributesBuilder, pairs, put};
use model::envelope::IntakeMetadata;
use model::otlp::{RequestKind, check};
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest as Logs;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest as Metrics;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest as Traces;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value::Value};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span};
use process::otlp::ProcessedRequest;
use process::{Action, Hasher, Replacement, Selector, Stage, StagePipeline, StageSignal};
use proptest::prelude::*;
use prost::Message;
use std::sync::Arc;

const MAX: usize = 64 << 20;
const KINDS: [(StageSignal, RequestKind); 3] = [
    (StageSignal::Logs, RequestKind::Logs),
    (StageSignal::Traces, RequestKind::Traces),
    (StageSignal::Metrics, RequestKind::Metrics),
];

pub(crate) fn owned<T: for<'a> From<&'a str>>(pairs: &[(&str, &str)]) -> Vec<(String, T)> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).into())).collect()
}

pub(crate) fn fields(pairs: &[(&str, &str)]) -> Selector {
    Selector::of_map("drop", pairs)
}

pub(crate) fn stage(signal: StageSignal, chosen: &[(&str, &str)], action: Action) -> Stage {
    Stage { selector: fields(chosen), ..Stage::new(format!("{}-{}", signal.name(), action.name()), signal, action) }
}

pub(crate) fn pipeline(stages: &[Stage]) -> StagePipeline {
    StagePipeline::new(stages).unwrap_or_else(|bad| panic!("{bad:?}"))
}

fn stars() -> Replacement {
    Replacement::Text("***".to_owned())
}

fn encoded(signal: StageSignal, rng: &mut Prng) -> Vec<u8> {
    match signal {
        StageSignal::Logs => fixtures::logs(rng).encode_to_vec(),
        StageSignal::Traces => fixtures::traces(rng).encode_to_vec(),
        StageSignal::Metrics => fixtures::metrics(rng).encode_to_vec(),
    }
}

/// Generates a stage of any kind that is likely to change something.
fn any_stage(signal: StageSignal, rng: &mut Prng) -> Stage {
    let field = match signal {
        StageSignal::Logs => rng.pick(&["line", "level", "http.method", "service.name"]),
        _ => rng.pick(&["name", "http.method", "service.name", "k8s.namespace.name"]),
    };
    let some = rng.pick(&["GET", "shop|cart", ".+", "", "info", "x"]);
    let text = if field == "level" { "http.method" } else { field };
    let action = match rng.below(7) {
        0 => Action::Drop(fields(&[(field, some)])),
        1 => Action::Redact(owned(&[(text, some)]), stars()),
        2 => Action::Set(owned(&[("service.name", "all"), ("new", "")])),
        3 => Action::Delete(vec!["http.method".to_owned(), "host.name".to_owned()]),
        4 => Action::Rename(owned(&[("http.method", "method"), ("service.name", "host.name")])),
        5 => Action::Sample(0.5),
        _ => {
            let rule =
                |text: &str| metrics::relabel::Rule { source_labels: vec!["service_name".into()], ..named(text) };
            Action::Relabel(vec![rule("host_name"), metrics::relabel::Rule { regex: some.into(), ..drop_rule() }])
        }
    };
    let chosen = [("service.name", "shop|cart|"), ("http.method", ".*")];
    let by_record =
        matches!(action, Action::Drop(_) | Action::Sample(_) | Action::Relabel(_)) || signal != StageSignal::Logs;
    stage(signal, if by_record { &chosen[..rng.below(3)] } else { &chosen[..1] }, action)
}

fn named(target: &str) -> metrics::relabel::Rule {
    metrics::relabel::Rule { target_label: target.to_owned(), ..Default::default() }
}

fn drop_rule() -> metrics::relabel::Rule {
    let source_labels = vec!["http_method".to_owned()];
    metrics::relabel::Rule { source_labels, action: metrics::relabel::Action::Drop, ..Default::default() }
}

fn enriched() -> IntakeMetadata {
    IntakeMetadata { resources: enrichment(), ..IntakeMetadata::default() }
}

fn enrichment() -> ResourceAttributes {
    let mut table = ResourceAttributesBuilder::default();
    let mut pod = Vec::new();
    put(&mut pod, "k8s.namespace.name", "shop");
    put(&mut pod, "host.name", "n1");
    let set = table.add(pod);
    for set in [set, 0, set] {
        table.next(set);
    }
    table.finish()
}

fn dropped_count(result: &ProcessedRequest) -> usize {
    result.tally.dropped.iter().map(|(_, records)| *records as usize).sum()
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 700, max_shrink_iters: 0, failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    #[ignore = "slow"]
    fn unmatched_request_is_unchanged(seed in any::<u64>()) {
        let rng = &mut Prng(seed);
        let never = |signal| {
            let nothing = [("service.name", "no such thing")];
            let delete = Action::Delete(vec!["absent".to_owned()]);
            [Action::Drop(fields(&nothing)), Action::Redact(owned(&nothing), stars()), delete]
                .map(|action| stage(signal, &[], action))
                .into_iter()
                .chain([
                    stage(signal, &nothing, Action::Set(owned(&[("a", "b")]))),
                    stage(signal, &nothing, Action::Sample(0.0)),
                ])
                .collect::<Vec<_>>()
        };
        for (signal, _) in KINDS {
            let bytes = encoded(signal, rng);
            for stages in [Vec::new(), never(signal)] {
                let result = pipeline(&stages).otlp(signal, &bytes, &enriched(), MAX);
                let ProcessedRequest { body, resources, promoted, tally } = result.unwrap();
                prop_assert_eq!((body, resources, promoted, tally.dropped_total()), (None, None, Vec::new(), 0));
                prop_assert!(tally.rules.iter().all(|counts| counts.matched == 0));
            }
        }
    }

    #[test]
    #[ignore = "slow"]
    fn whatever_the_stages_the_result_is_a_request_and_its_records_add_up(seed in any::<u64>()) {
        let rng = &mut Prng(seed);
        for (signal, kind) in KINDS {
            let bytes = encoded(signal, rng);
            let stages = rng.many(4, |rng| any_stage(signal, rng));
            let result = pipeline(&stages).otlp(signal, &bytes, &enriched(), MAX).unwrap();
            let before = check(kind, &bytes).unwrap().items as usize;
            let left = result.body.as_ref().map_or(&bytes, |body| body);
            let after = check(kind, left).map(|counts| counts.items as usize);
            prop_assert_eq!(after, Ok(before - dropped_count(&result)), "{:?}", stages);
            prop_assert!(left.len() <= MAX);
            let again = pipeline(&stages).otlp(signal, &bytes, &enriched(), MAX).unwrap();
            prop_assert_eq!(again, result, "processing is deterministic");
        }
    }

    #[test]
    #[ignore = "slow"]
    fn hostile_bytes_never_panic(seed in any::<u64>()) {
        let rng = &mut Prng(seed);
        for (signal, _) in KINDS {
            let mut bytes = encoded(rng.pick(&KINDS).0, rng);
            for _ in 0..3 {
                bytes = damage(rng, &bytes, &encoded(signal, &mut Prng(seed ^ 1)));
                let stages = rng.many(4, |rng| any_stage(signal, rng));
                let pipeline = pipeline(&stages);
                let _ = (pipeline.otlp(signal, &bytes, &enriched(), MAX), pipeline.series(&bytes, &enriched(), MAX));
            }
        }
    }

    /// The expected count is computed from the decoded structs.
    #[test]
    #[ignore = "slow"]
    fn dropped_records_match_an_independent_implementation(seed in any::<u64>()) {
        let request = fixtures::logs(&mut Prng(seed));
        let bytes = request.encode_to_vec();
        let action = Action::Drop(fields(&[("line", "GET|x")]));
        let drop = pipeline(&[stage(StageSignal::Logs, &[("service.name", "shop|cart")], action)]);
        let result = drop.otlp(StageSignal::Logs, &bytes, &IntakeMetadata::default(), MAX).unwrap();
        let text = |attributes: &[KeyValue]| {
            attributes.iter().find(|pair| pair.key == "service.name").map(|pair| shown(pair.value.as_ref()))
        };
        let mut expected = 0;
        for resource in &request.resource_logs {
            for scope in &resource.scope_logs {
                for record in &scope.log_records {
                    let of_scope = scope.scope.as_ref().and_then(|scope| text(&scope.attributes));
                    let of_resource = resource.resource.as_ref().and_then(|resource| text(&resource.attributes));
                    let name = text(&record.attributes).or(of_scope).or(of_resource).unwrap_or_default();
                    let line = shown(record.body.as_ref());
                    expected +=
                        usize::from(["shop", "cart"].contains(&&*name) && (line.contains("GET") || line.contains('x')));
                }
            }
        }
        prop_assert_eq!(dropped_count(&result), expected);
    }
}

/// Formats a value with the reference implementation.
fn shown(value: Option<&AnyValue>) -> String {
    let Some(value) = value else { return String::new() };
    fixtures::value_text::text(value)
}

fn text(value: &str) -> AnyValue {
    AnyValue { value: Some(Value::StringValue(value.to_owned())) }
}

fn attributes(all: &[(&str, &str)]) -> Vec<KeyValue> {
    all.iter()
        .map(|(key, value)| KeyValue { key: (*key).into(), value: Some(text(value)), ..Default::default() })
        .collect()
}

fn shown_pairs(all: &[KeyValue]) -> String {
    all.iter().map(|pair| format!("{}={}", pair.key, shown(pair.value.as_ref()))).collect::<Vec<_>>().join(" ")
}

fn logs(service: &str, lines: &[&str]) -> Logs {
    let record = |line: &&str| LogRecord { body: Some(text(line)), ..Default::default() };
    let scope_logs = vec![ScopeLogs { log_records: lines.iter().map(record).collect(), ..Default::default() }];
    let resource = Some(Resource { attributes: attributes(&[("service.name", service)]), ..Default::default() });
    Logs { resource_logs: vec![ResourceLogs { resource, scope_logs, ..Default::default() }] }
}

fn bodies(logs: &Logs) -> Vec<String> {
    let scopes = logs.resource_logs.iter().flat_map(|resource| &resource.scope_logs);
    scopes.flat_map(|scope| &scope.log_records).map(|record| shown(record.body.as_ref())).collect()
}

#[test]
fn each_stage_sees_the_output_of_the_previous_one() {
    let stages = [
        stage(StageSignal::Logs, &[], Action::Redact(owned(&[("line", r"\b\d{16}\b")]), stars())),
        stage(StageSignal::Logs, &[], Action::Drop(fields(&[("line", r"\d{16}")]))),
        stage(StageSignal::Logs, &[("service.name", "shop")], Action::Drop(fields(&[("line", r"\*\*\*$")]))),
    ];
    let request = logs("shop", &["card 1234567890123456 and 6543210987654321 ok", "card 1234567890123456", "hello"]);
    let result =
        pipeline(&stages).otlp(StageSignal::Logs, &request.encode_to_vec(), &IntakeMetadata::default(), MAX).unwrap();
    let left = Logs::decode(&result.body.unwrap()[..]).unwrap();
    assert_eq!(bodies(&left), ["card *** and *** ok", "hello"]);
    assert_eq!(result.tally.dropped, [("logs-drop".into(), 1)]);
}

#[test]
fn secret_in_a_map_is_found_at_any_position() {
    let map = |pairs: Vec<KeyValue>| AnyValue {
        value: Some(Value::KvlistValue(opentelemetry_proto::tonic::common::v1::KeyValueList { values: pairs })),
    };
    let mut request = logs("shop", &["", ""]);
    let records = &mut request.resource_logs[0].scope_logs[0].log_records;
    records[0].body = Some(map(attributes(&[("user", "ann"), ("password", "hunter2!")])));
    let number = KeyValue {
        key: "card".into(),
        value: Some(AnyValue { value: Some(Value::IntValue(12345678)) }),
        ..Default::default()
    };
    records[1].body = Some(map(vec![number]));
    let redact = stage(StageSignal::Logs, &[], Action::Redact(owned(&[("line", r"hunter2|\d{8}")]), stars()));
    let result =
        pipeline(&[redact]).otlp(StageSignal::Logs, &request.encode_to_vec(), &IntakeMetadata::default(), MAX).unwrap();
    let left = Logs::decode(&result.body.unwrap()[..]).unwrap();
    assert_eq!(bodies(&left), [r#"{"password":"***!","user":"ann"}"#, r#"{"card":"***"}"#]);
}

#[test]
fn equal_secrets_have_equal_hashes() {
    let hash = Replacement::Hash(Hasher(Arc::new(|text| text.len() as u64)));
    let redact = stage(StageSignal::Logs, &[], Action::Redact(owned(&[("line", "a+")]), hash));
    let request = logs("shop", &["aa b aa c aaa"]);
    let result =
        pipeline(&[redact]).otlp(StageSignal::Logs, &request.encode_to_vec(), &IntakeMetadata::default(), MAX).unwrap();
    let left = Logs::decode(&result.body.unwrap()[..]).unwrap();
    assert_eq!(bodies(&left), ["0000000000000002 b 0000000000000002 c 0000000000000003"]);
}

fn spans(all: &[(u8, &str, &str)]) -> Traces {
    let span = |(trace, name, route): &(u8, &str, &str)| Span {
        trace_id: vec![*trace; 16],
        name: (*name).to_owned(),
        attributes: attributes(&[("http.route", route), ("env", "own")]),
        ..Default::default()
    };
    let scope_spans = vec![ScopeSpans { spans: all.iter().map(span).collect(), ..Default::default() }];
    let resource =
        Some(Resource { attributes: attributes(&[("service.name", "shop"), ("env", "old")]), ..Default::default() });
    Traces { resource_spans: vec![ResourceSpans { resource, scope_spans, ..Default::default() }] }
}

#[test]
fn set_overrides_and_applies_only_to_selected_records() {
    let stages = [stage(
        StageSignal::Traces,
        &[("http.route", "/a")],
        Action::Set(owned(&[("env", "prod"), ("host.name", "h")])),
    )];
    let request = spans(&[(1, "one", "/a"), (2, "two", "/b"), (3, "three", "/a")]).encode_to_vec();
    let result = pipeline(&stages).otlp(StageSignal::Traces, &request, &enriched(), MAX).unwrap();
    let left = Traces::decode(&result.body.unwrap()[..]).unwrap();
    let shown: Vec<String> = left
        .resource_spans
        .iter()
        .map(|resource| {
            let spans = resource.scope_spans.iter().flat_map(|scope| &scope.spans);
            let spans: Vec<String> =
                spans.map(|span| format!("{}({})", span.name, shown_pairs(&span.attributes))).collect();
            format!("{} | {}", shown_pairs(&resource.resource.as_ref().unwrap().attributes), spans.join(" "))
        })
        .collect();
    assert_eq!(
        shown,
        [
            "service.name=shop env=old | two(http.route=/b env=own)",
            "service.name=shop env=prod host.name=h | one(http.route=/a) three(http.route=/a)",
        ]
    );
    let table = result.resources.unwrap();
    let of = |resource| {
        pairs(table.of(resource)).map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
    };
    assert_eq!([of(0), of(1)], ["k8s.namespace.name=shop host.name=n1", "k8s.namespace.name=shop"]);
}

#[test]
fn spans_of_a_trace_are_sampled_together() {
    let sample = pipeline(&[stage(StageSignal::Traces, &[], Action::Sample(0.3))]);
    let all: Vec<(u8, &str, &str)> = (0..200).flat_map(|trace| [(trace, "a", "/a"), (trace, "b", "/b")]).collect();
    let together =
        sample.otlp(StageSignal::Traces, &spans(&all).encode_to_vec(), &IntakeMetadata::default(), MAX).unwrap();
    let kept = Traces::decode(&together.body.unwrap()[..]).unwrap().resource_spans[0].scope_spans[0].spans.clone();
    assert!(kept.len().is_multiple_of(2) && (80..160).contains(&kept.len()), "{}", kept.len());
    for span in &all {
        let alone = sample
            .otlp(StageSignal::Traces, &spans(&[*span]).encode_to_vec(), &IntakeMetadata::default(), MAX)
            .unwrap();
        let is_dropped = alone.body.is_some_and(|body| body.is_empty());
        assert_eq!(
            is_dropped,
            !kept.iter().any(|kept| kept.trace_id[0] == span.0),
            "the decision must not depend on the other spans of the request"
        );
    }
}

#[test]
fn relabelling_renames_the_metric_of_some_points() {
    use opentelemetry_proto::tonic::metrics::v1::{
        Gauge, Metric, NumberDataPoint, ResourceMetrics, ScopeMetrics, metric::Data,
    };
    let point = |device: &str| NumberDataPoint { attributes: attributes(&[("device", device)]), ..Default::default() };
    let data = Some(Data::Gauge(Gauge { data_points: ["a", "b", "c"].map(point).to_vec() }));
    let metrics = vec![Metric { name: "disk".into(), unit: "By".into(), data, ..Default::default() }];
    let scope_metrics = vec![ScopeMetrics { metrics, ..Default::default() }];
    let request = Metrics { resource_metrics: vec![ResourceMetrics { scope_metrics, ..Default::default() }] };
    let rule = |regex: &str, target: &str, to: &str| metrics::relabel::Rule {
        source_labels: vec!["device".into()],
        regex: regex.into(),
        target_label: target.into(),
        replacement: to.into(),
        ..Default::default()
    };
    let drop_c = metrics::relabel::Rule { source_labels: vec!["device".into()], regex: "c".into(), ..drop_rule() };
    let stages = [stage(
        StageSignal::Metrics,
        &[],
        Action::Relabel(vec![rule("b", "__name__", "other"), rule("a", "device", "A"), drop_c]),
    )];
    let result = pipeline(&stages)
        .otlp(StageSignal::Metrics, &request.encode_to_vec(), &IntakeMetadata::default(), MAX)
        .unwrap();
    let left = Metrics::decode(&result.body.unwrap()[..]).unwrap();
    let shown: Vec<String> = left.resource_metrics[0].scope_metrics[0]
        .metrics
        .iter()
        .map(|metric| {
            let Some(Data::Gauge(gauge)) = &metric.data else { panic!("{metric:?}") };
            let points: Vec<String> = gauge.data_points.iter().map(|point| shown_pairs(&point.attributes)).collect();
            format!("{} {} {}", metric.name, metric.unit, points.join(","))
        })
        .collect();
    assert_eq!(shown, ["disk By device=A", "other By device=b"]);
    assert_eq!(result.tally.dropped_total(), 1);
}

#[test]
fn a_secret_leaves_a_series_in_any_case_and_also_its_exemplars() {
    use model::proto::remote_write::{exemplar, label, time_series, write_request};
    let field = |number: u32, content: &[u8]| [&[model::wire::len_key(number), content.len() as u8], content].concat();
    let pair = |name: &[u8], value: &[u8]| [field(label::NAME, name), field(label::VALUE, value)].concat();
    let series = [
        field(time_series::LABELS, &pair(b"Password", b"hunter22")),
        field(time_series::LABELS, &pair(b"__name__", b"logins")),
        field(time_series::SAMPLES, &[]),
        field(time_series::EXEMPLARS, &field(exemplar::LABELS, &pair(b"url", b"/login/hunter22"))),
    ];
    let raw = field(write_request::TIMESERIES, &series.concat());
    let text_after = |action| {
        let result = pipeline(&[stage(StageSignal::Metrics, &[], action)]).series(&raw, &enriched(), MAX).unwrap();
        String::from_utf8_lossy(&result.body.unwrap()).into_owned()
    };

    assert!(text_after(Action::Redact(owned(&[("password", ".+")]), stars())).contains("/login/***"));
    assert!(!text_after(Action::Delete(vec!["password".into()])).contains("Password"));
}

#[test]
fn stages_edit_and_drop_series() {
    let mut writer = SeriesWriter::new(&[("job", "node"), ("instance", "n1")]);
    for (name, device) in [("go_gc_seconds", "x"), ("disk", "sda"), ("disk", "sdb"), ("net", "eth0")] {
        writer.sample(name, &[("device", device)], 1.0, 5);
    }
    let raw = writer.finish();
    let stages = [
        stage(StageSignal::Metrics, &[], Action::Drop(fields(&[("name", "go_gc_.*")]))),
        stage(StageSignal::Metrics, &[("device", "sdb")], Action::Set(owned(&[("deployment.environment", "prod")]))),
        stage(StageSignal::Metrics, &[("name", "net")], Action::Rename(owned(&[("device", "nic")]))),
        stage(StageSignal::Metrics, &[], Action::Redact(owned(&[("instance", ".+")]), stars())),
        stage(StageSignal::Metrics, &[("name", "disk")], Action::Delete(vec!["job".into()])),
    ];
    let result = pipeline(&stages).series(&raw, &enriched(), MAX).unwrap();
    let shown: Vec<String> = parts(&result.body.unwrap())
        .map(|part| match part.unwrap() {
            Part::Series(series) => {
                assert_eq!(series.samples, [(5, 1.0)]);
                series.labels.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
            }
            part => panic!("{part:?}"),
        })
        .collect();
    assert_eq!(
        shown,
        [
            "__name__=disk device=sda instance=***",
            "__name__=disk deployment_environment=prod device=sdb instance=***",
            "__name__=net instance=*** job=node nic=eth0",
        ]
    );
    assert_eq!(result.tally.dropped_total(), 1);
    let nothing = pipeline(&[stage(StageSignal::Metrics, &[], Action::Drop(fields(&[("name", ".*")])))])
        .series(&raw, &enriched(), MAX)
        .unwrap();
    assert_eq!((nothing.body, nothing.tally.dropped_total()), (Some(Vec::new()), 4));
}

#[test]
fn replacement_that_exceeds_the_size_limit_is_rejected() {
    let grow = Replacement::Text("x".repeat(128));
    let redact = pipeline(&[stage(StageSignal::Logs, &[], Action::Redact(owned(&[("line", "a")]), grow))]);
    let request = logs("shop", &[&"a".repeat(20_000)]).encode_to_vec();
    assert!(redact.otlp(StageSignal::Logs, &request, &IntakeMetadata::default(), 1 << 20).is_err());
    assert!(redact.otlp(StageSignal::Logs, &request, &IntakeMetadata::default(), 16 << 20).is_ok());
}
