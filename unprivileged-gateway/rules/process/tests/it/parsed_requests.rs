//! Checks with prost's decoder what a `parse` stage makes of OTLP log records.

use super::{MAX, fields, owned, pipeline, stage, stars};
use logs::parse::Settings;
use model::envelope::IntakeMetadata;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest as Logs;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value::Value};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
use opentelemetry_proto::tonic::resource::v1::Resource;
use process::{Action, Stage, StageSignal};
use prost::Message;

/// 2026-11-01T12:00:00.5Z.
const SENT_AT: u64 = 1_793_534_400_500_000_000;

fn string(text: &str) -> Option<AnyValue> {
    Some(AnyValue { value: Some(Value::StringValue(text.to_owned())) })
}

fn attributes(pairs: &[(&str, &str)]) -> Vec<KeyValue> {
    pairs
        .iter()
        .map(|(key, value)| KeyValue { key: (*key).to_owned(), value: string(value), ..KeyValue::default() })
        .collect()
}

fn record(body: &str) -> LogRecord {
    LogRecord { time_unix_nano: SENT_AT, body: string(body), ..LogRecord::default() }
}

fn with_level(severity_number: i32, text: &str, record: LogRecord) -> LogRecord {
    LogRecord { severity_number, severity_text: text.to_owned(), ..record }
}

fn resource(pairs: &[(&str, &str)], log_records: Vec<LogRecord>) -> ResourceLogs {
    let resource = Some(Resource { attributes: attributes(pairs), ..Resource::default() });
    let scope_logs = vec![ScopeLogs { log_records, schema_url: "scope".into(), ..ScopeLogs::default() }];
    ResourceLogs { resource, scope_logs, schema_url: "resource".into() }
}

/// Returns the resources after the stages, and the names of those attributes that have become labels.
fn processed(settings: Settings, later: &[Stage], sent: ResourceLogs) -> (Vec<ResourceLogs>, Vec<String>) {
    let stages = [&[stage(StageSignal::Logs, &[], Action::Parse(Box::new(settings)))], later].concat();
    let request = Logs { resource_logs: vec![sent] };
    let meta = IntakeMetadata { received_at: SENT_AT, ..Default::default() };
    let result =
        pipeline(&stages).with_label_values(2).otlp(StageSignal::Logs, &request.encode_to_vec(), &meta, MAX).unwrap();
    let body = result.body.unwrap();
    let decoded = Logs::decode(&body[..]).unwrap();
    assert_eq!(decoded.encoded_len(), body.len(), "no private or duplicate field may remain");
    (decoded.resource_logs, result.promoted)
}

#[test]
fn a_body_gives_its_time_level_ids_and_fields_and_labels_split_the_resource() {
    let settings = Settings {
        line: Some("msg".into()),
        labels: owned(&[("region", "region")]),
        metadata: owned(&[("card", "card")]),
        ..Settings::default()
    };
    let later = [
        stage(StageSignal::Logs, &[], Action::Drop(fields(&[("path", "/healthz")]))),
        stage(StageSignal::Logs, &[], Action::Redact(owned(&[("line", r"\d{8}")]), stars())),
    ];
    let first =
        format!("ts=2026-11-01T11:30:00Z level=warn trace_id={} region=eu card=12345678 msg=a", "01".repeat(16));
    let bodies = [&first, "path=/healthz", "region=us msg=b path=/", "region=eu msg=c", "region=cn msg=d", "plain"];
    let sent = resource(&[("service.name", "shop")], bodies.map(record).into());
    let a = LogRecord {
        time_unix_nano: 1_793_532_600_000_000_000,
        trace_id: vec![1; 16],
        attributes: attributes(&[("card", "***")]),
        ..with_level(13, "WARN", record("a"))
    };
    let d = LogRecord { attributes: attributes(&[("region", "cn")]), ..record("d") };
    let expected = vec![
        resource(&[("service.name", "shop")], vec![d, record("plain")]),
        resource(&[("service.name", "shop"), ("region", "eu")], vec![a, record("c")]),
        resource(&[("service.name", "shop"), ("region", "us")], vec![record("b")]),
    ];
    assert_eq!(processed(settings, &later, sent), (expected, vec!["region".to_owned()]));
}

#[test]
fn the_text_of_a_journal_entry_corrects_only_the_default_priority() {
    let journal = |level, records| resource(&[(logs::loki::JOURNAL, "journal"), ("level", level)], records);
    let error = record("2026-11-01T12:00:00Z ERROR a");
    let warning = with_level(13, "warn", record("ERROR b"));
    let sent = journal("info", vec![with_level(9, "info", error.clone()), warning.clone()]);
    let expected = [journal("info", vec![warning]), journal("error", vec![with_level(17, "ERROR", error)])];
    assert_eq!(processed(Settings::default(), &[], sent).0, expected);
}
