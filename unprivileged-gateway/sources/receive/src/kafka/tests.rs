//! Tests the decoders, and the reader with a scripted consumer. `tests/brokers` tests with a real broker.

use super::health::{HealthWatch, LagTrend};
use super::lines::LineDecoder;
use super::reader::Reader;
use super::writer::Writer;
use config::{FakeEnvironment, KafkaSource, Request, load};
use kafka::{Consumer, Incoming, Lag};
use logs::record::stored;
use model::signal::Signal;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::Storage;
use store::budget::Budget;
use telemetry::Telemetry;
use tokio_util::sync::CancellationToken;

const NOW: u64 = 1_800_000_000_000_000_000;

fn source(keys: &str) -> KafkaSource {
    serde_json::from_str(&format!(r#"{{ "brokers": ["k:1"], "topics": {{ "logs": ["t"] }}, {keys} }}"#)).unwrap()
}

fn message(offset: i64, value: &str) -> Incoming {
    let value = value.to_owned().into();
    Incoming { topic: "t".into(), offset, time_ms: Some(1_700_000_000_000), value, ..Incoming::default() }
}

/// Describes each record as `labels: time level text`.
fn decoded(keys: &str, messages: &[Incoming]) -> Vec<String> {
    let mut shown = Vec::new();
    for stream in LineDecoder::new(&source(keys)).unwrap().decode(messages, NOW).unwrap().streams {
        let labels = Vec::from_iter(stream.labels.iter().map(|(name, value)| format!("{name}={value}"))).join(",");
        for record in stored::records(&stream.body) {
            let text = String::from_utf8_lossy(&record.text);
            shown.push(format!("{labels}: {} {} {text}", record.at, record.parsed_level.unwrap_or("-")));
        }
    }
    shown
}

#[test]
fn equal_lines_of_one_millisecond_get_different_times() {
    let without_time = Incoming { time_ms: None, ..message(9, "b") };
    assert_eq!(
        decoded(r#""encoding": "lines""#, &[message(7, "a\r\n"), message(8, "a"), without_time]),
        [
            "job=kafka,topic=t: 1700000000000000007 - a",
            "job=kafka,topic=t: 1700000000000000008 - a",
            "job=kafka,topic=t: 1800000000000000002 - b",
        ]
    );
}

#[test]
fn rules_see_the_key_of_a_message() {
    let keys = r#""encoding": "lines", "field_labels": {}, "time": "receipt", "relabel": [
        { "source_labels": ["__meta_kafka_message_key"], "regex": "noise", "action": "drop" },
        { "source_labels": ["__meta_kafka_message_key"], "target_label": "app" } ]"#;
    let with_key = |key: &'static str| Incoming { key: key.into(), ..message(1, key) };
    assert_eq!(decoded(keys, &[with_key("noise"), with_key("cart")]), [format!("app=cart,job=kafka: {NOW} - cart")]);
}

#[test]
fn azure_may_indent_a_record_and_begin_its_time_with_the_month() {
    for time in ["01/10/2027 17:14:50", "1/10/2027 5:14:50 PM", "1/10/2027 5:14:50.000 PM +00:00"] {
        let record = format!("{{\r\n  \"time\": \"{time}\"\n}}");
        assert_eq!(super::azure::header(&record, NOW).time_ns, Some(1_799_601_290_000_000_000), "{time}");
        assert_eq!(super::azure::on_one_line(&record), format!(r#"{{"time": "{time}"}}"#));
    }
}

#[test]
fn each_record_of_azure_is_a_line_with_its_own_time_category_and_resource() {
    let audit = r#"{"time":"2024-01-01T00:00:00.1234567Z","resourceId":"/S/A","category":"kube-audit","p":{"time":1}}"#;
    let other = r#"{"Level":"Warning","timeStamp":"2024-01-01T01:00:00+01:00","ResourceId":"/S/\u0042","Category":7}"#;
    let text = format!("\u{feff}{{\"records\": [ {audit}, {other}, \"odd\" ]}}");
    assert_eq!(
        decoded(r#""encoding": "azure_resource_logs""#, &[message(5, &text)]),
        [
            format!("category=kube-audit,job=kafka,resource=/S/A,topic=t: 1704067200123456700 - {audit}"),
            format!("job=kafka,resource=/S/B,topic=t: 1704067200000000000 warn {other}"),
            "job=kafka,topic=t: 1700000000000000005 - \"odd\"".to_owned(),
        ]
    );
}

#[test]
fn only_a_lag_that_grows_and_lasts_is_a_problem() {
    // Each case gives the position and the end at a second.
    let is_behind = |at: fn(i64) -> (i64, i64)| {
        let (mut trend, start) = (LagTrend::default(), Instant::now());
        (0..120).step_by(5).any(|second| {
            let (position, end) = at(second);
            let lags = [Lag { topic: "t".into(), partition: 0, position, end }];
            !trend.growing_topics(&lags, start + Duration::from_secs(second as u64)).is_empty()
        })
    };
    assert!(is_behind(|s| (0, 1 + s)), "reading has stopped");
    assert!(is_behind(|s| (50 * s, 100 * s)), "reading is too slow");
    assert!(!is_behind(|s| (200 * s, 1_000_000 + 100 * s)), "a backlog shrinks");
    assert!(!is_behind(|s| (100 * s, 101 * s + 50)), "the rate grows");
    assert!(!is_behind(|_| (10, 11)), "the last offset is the marker of a transaction");
}

/// Yields its messages, and stops the reader when they are committed or when it is paused.
struct Script {
    messages: VecDeque<Incoming>,
    storage: Storage,
    stop: CancellationToken,
    /// The last offset of each commit, with the numbers of records that were then synced and quarantined.
    commits: Vec<(i64, u64, u64)>,
    was_paused: bool,
}

impl Consumer for Script {
    fn poll(&mut self, unstored: &mut Vec<Incoming>, timeout: Duration) -> Result<(), kafka::Error> {
        match self.messages.pop_front() {
            Some(message) => unstored.push(message),
            None if unstored.is_empty() => self.stop.cancel(),
            // A real consumer without messages also waits until the timeout.
            None => std::thread::sleep(timeout),
        }
        Ok(())
    }

    fn set_paused(&mut self, is_paused: bool) {
        if is_paused {
            self.was_paused = true;
            self.stop.cancel();
        }
    }

    fn commit(&mut self, stored: &[Incoming]) {
        let synced =
            |log: &wal::Log| log.reader(0).read(usize::MAX).unwrap().frames.iter().map(|it| u64::from(it.items)).sum();
        let store = &self.storage.store;
        let counts = (synced(&store.log(Signal::Logs).unwrap().log), synced(store.quarantine().log()));
        self.commits.push((stored.last().unwrap().offset, counts.0, counts.1));
    }
}

/// Runs a reader on the messages. Returns the script, and the text and the payload of each quarantined item.
fn read(settings: &str, encoding: &str, messages: Vec<Incoming>) -> (Script, Vec<(String, Vec<u8>)>) {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("gateway.yaml");
    let path = directory.path().join("storage");
    std::fs::write(&file, format!("storage: {{ path: '{}', max: 64MiB }}\n{settings}", path.display())).unwrap();
    let loaded = load(&Request { files: vec![file], ..Request::default() }, &FakeEnvironment::default());
    let telemetry = Telemetry::new();
    let config = loaded.unwrap_or_else(|e| panic!("{e}")).config;
    let storage = Storage::open(&config, telemetry.clone()).unwrap();
    storage.set_stages(store::process::Stages::new(&config, &pods::PodIndex::default()).unwrap());

    let source = source(&format!(r#""encoding": "{encoding}""#));
    let writer = Writer::new("a", &source, Signal::Logs, storage.intake.clone(), Budget::new(64 << 20)).unwrap();
    let stop = CancellationToken::new();
    let reader = Reader::new(writer, Arc::new(HealthWatch::new("a", Signal::Logs, telemetry)), stop.clone()).unwrap();
    let mut script = Script { messages: messages.into(), storage, stop, commits: Vec::new(), was_paused: false };
    reader.run(&mut script).unwrap();

    let frames = script.storage.store.quarantine().log().reader(0).read(usize::MAX).unwrap().frames;
    let items = frames.iter().filter_map(|frame| store::quarantine::open(&frame.payload));
    let items = items.map(|(header, payload)| (header.text, payload.to_vec())).collect();
    script.storage.close();
    (script, items)
}

#[test]
fn an_offset_is_committed_after_its_message_is_synced_or_quarantined() {
    let valid = [
        ("azure_resource_logs", r#"{"records":[{},{}]}"#),
        ("otlp_json", r#"{"resourceLogs":[{"scopeLogs":[{"logRecords":[{},{}]}]}]}"#),
        ("otlp_proto", "\n\u{6}\u{12}\u{4}\u{12}\0\u{12}\0"),
    ];
    for (encoding, valid) in valid {
        let invalid = r#"{"level":"hunter2"}"#;
        let (script, items) =
            read("local_view: {}", encoding, vec![message(0, valid), message(1, invalid), message(2, valid)]);
        assert_eq!(script.commits.last(), Some(&(2, 4, 1)), "{encoding}");
        let [(text, payload)] = &items[..] else { panic!("{items:?}") };
        assert!(text.contains("offset 1 of t, partition 0") && !text.contains("hunter2"), "{text}");
        assert_eq!(payload, invalid.as_bytes());
    }
}

#[test]
fn a_message_that_no_stage_has_read_is_not_kept_if_a_stage_hides_secrets() {
    let settings = "local_view: {}\nprocess: [ { name: hide, signal: logs, redact: { line: 'hunter.' } } ]";
    let (script, items) = read(settings, "otlp_proto", vec![message(0, "password hunter2")]);
    assert_eq!((script.commits, items[0].1.len()), (vec![(0, 0, 1)], 0));
}

#[test]
fn without_a_destination_reading_pauses_and_commits_nothing() {
    let settings = "send: { otlp: { a: { endpoint: 'http://127.0.0.1:1', signals: [ traces ] } } }";
    let (script, items) = read(settings, "lines", vec![message(0, "a")]);
    assert!(script.was_paused && script.commits.is_empty() && items.is_empty());
}
