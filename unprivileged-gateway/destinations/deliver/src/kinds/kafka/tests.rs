//! Compares the messages of a request with what prost and serde read in them.

use super::messages::{Keys, Layout, Unfit};
use bytes::Bytes;
use config::KafkaEncoding;
use model::otlp::RequestKind;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value::Value};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span};
use prost::Message;
use serde_json::json;

fn any(value: Value) -> Option<AnyValue> {
    Some(AnyValue { value: Some(value) })
}

fn resource(name: &str) -> Option<Resource> {
    let attribute =
        KeyValue { key: "service.name".into(), value: any(Value::StringValue(name.into())), ..Default::default() };
    Some(Resource { attributes: vec![attribute], ..Resource::default() })
}

fn logs(resource_name: &str, log_records: Vec<LogRecord>) -> ResourceLogs {
    let scope_logs = vec![ScopeLogs { log_records, ..ScopeLogs::default() }];
    ResourceLogs { resource: resource(resource_name), scope_logs, ..ResourceLogs::default() }
}

fn line(text: String) -> LogRecord {
    LogRecord { body: any(Value::StringValue(text)), ..LogRecord::default() }
}

fn encoded(resource_logs: Vec<ResourceLogs>) -> Bytes {
    ExportLogsServiceRequest { resource_logs }.encode_to_vec().into()
}

fn layout(encoding: KafkaEncoding, value_bytes: usize) -> Layout {
    Layout { kind: RequestKind::Logs, encoding, keys: Keys::None, value_bytes }
}

fn records(groups: Vec<ResourceLogs>) -> Vec<(Option<Resource>, LogRecord)> {
    let mut all = Vec::new();
    for ResourceLogs { resource, scope_logs, .. } in groups {
        all.extend(scope_logs.into_iter().flat_map(|scope| scope.log_records).map(|record| (resource.clone(), record)));
    }
    all
}

#[test]
fn every_record_is_in_one_message_that_fits() {
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..50 {
        let mut groups = Vec::new();
        for group in 0..random.usize(1..6) {
            let lines =
                (0..random.usize(0..40)).map(|index| line(format!("{index}{}", "\"".repeat(random.usize(..400)))));
            groups.push(logs(&format!("service-{group}"), lines.collect()));
        }
        let limit = random.usize(1_100..8_000);

        for encoding in [KafkaEncoding::OtlpProto, KafkaEncoding::OtlpJson] {
            let mut read = Vec::new();
            for message in layout(encoding, limit).messages(&encoded(groups.clone())).unwrap() {
                assert!(message.value.len() <= limit);
                let request: ExportLogsServiceRequest = match encoding {
                    KafkaEncoding::OtlpProto => Message::decode(message.value).unwrap(),
                    _ => serde_json::from_slice(&message.value).unwrap(),
                };
                read.extend(request.resource_logs);
            }
            assert_eq!(records(read), records(groups.clone()), "{encoding:?}");
        }
    }
}

#[test]
fn a_record_that_can_never_fit_is_named() {
    let request = encoded(vec![logs("a", vec![line("small".into()), line("x".repeat(5_000))])]);
    for encoding in [KafkaEncoding::OtlpProto, KafkaEncoding::OtlpJson, KafkaEncoding::Json] {
        let result = layout(encoding, 4_000).messages(&request);
        assert!(matches!(result, Err(Unfit::Record { bytes: 5_000..5_300 })), "{encoding:?}: {result:?}");
    }
}

fn spans(resource_name: &str, traces: impl Iterator<Item = u16>) -> Bytes {
    let span = |trace: u16| Span { trace_id: trace.to_be_bytes().repeat(8), span_id: vec![1; 8], ..Span::default() };
    let scope_spans = vec![ScopeSpans { spans: traces.map(span).collect(), ..ScopeSpans::default() }];
    let group = ResourceSpans { resource: resource(resource_name), scope_spans, ..ResourceSpans::default() };
    ExportTraceServiceRequest { resource_spans: vec![group] }.encode_to_vec().into()
}

fn by_trace() -> Layout {
    Layout { kind: RequestKind::Traces, keys: Keys::TraceId, ..layout(KafkaEncoding::OtlpProto, 1 << 20) }
}

#[test]
fn each_trace_has_a_message_with_its_id_as_the_key() {
    let messages = by_trace().messages(&spans("a", [2, 1, 2].into_iter())).unwrap();
    let found = Vec::from_iter(messages.into_iter().map(|message| (message.key.unwrap(), message.value)));
    let expected =
        [("0002".repeat(8), spans("a", [2, 2].into_iter())), ("0001".repeat(8), spans("a", [1].into_iter()))];
    assert_eq!(found, expected.map(|(key, value)| (Bytes::from(key), value)));
}

#[test]
fn a_large_resource_is_not_repeated_without_a_bound() {
    let name = "x".repeat(500_000);
    assert_eq!(by_trace().messages(&spans(&name, 1..10_000)), Err(Unfit::Request));
    let lines = encoded(vec![logs(&name, vec![LogRecord::default(); 10_000])]);
    assert_eq!(layout(KafkaEncoding::Json, 1 << 20).messages(&lines), Err(Unfit::Request));
}

#[test]
fn json_has_one_flat_object_for_each_record() {
    let full = LogRecord {
        time_unix_nano: 1_700_000_000_000_000_100,
        severity_number: 17,
        severity_text: "ERROR".into(),
        attributes: vec![KeyValue { key: "status".into(), value: any(Value::IntValue(500)), ..Default::default() }],
        trace_id: vec![0xab; 16],
        ..line("two\nlines".into())
    };
    let messages =
        layout(KafkaEncoding::Json, 4_000).messages(&encoded(vec![logs("a", vec![full, LogRecord::default()])]));

    let objects: Vec<serde_json::Value> =
        messages.unwrap().iter().map(|message| serde_json::from_slice(&message.value).unwrap()).collect();
    let full = json!({
        "time": "2023-11-14T22:13:20.000000100Z", "level": "ERROR", "severity_number": 17, "body": "two\nlines",
        "trace_id": "ab".repeat(16), "attributes": { "status": 500 }, "resource": { "service.name": "a" },
    });
    assert_eq!(objects, [full, json!({ "body": null, "resource": { "service.name": "a" } })]);
}
