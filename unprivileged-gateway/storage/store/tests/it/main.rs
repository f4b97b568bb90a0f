//! Tests a ledger's health and its lines in the process log. The logger is global, so these tests have a process of
//! their own, and each uses a different destination.

use config::{FakeEnvironment, Request, load};
use model::envelope::{FrameKind, IntakeMetadata};
use model::signal::Signal;
use serde_json::Value;
use std::sync::{Arc, Once};
use std::time::{Duration, Instant};
use store::intake::{FrameSink, IncomingFrame};
use store::{Floor, Ledger, Storage};
use telemetry::source::Source;
use telemetry::{DestinationState, FinishedRecords, Suspects, Telemetry, logging};
use wal::DestinationId;

const PAUSE: Duration = Duration::from_secs(1);
const REFUSAL: &str = "HTTP 400 from http://127.0.0.1:1/push: 400 The plain HTTP request was sent to HTTPS port";

/// One destination with a backlog of seven records.
struct Fixture {
    ledger: Arc<Ledger>,
    storage: Storage,
    _dir: tempfile::TempDir,
}

impl Fixture {
    async fn new(kind: &str, name: &str) -> Fixture {
        static LOG: Once = Once::new();
        LOG.call_once(|| logging::start(Some(true), Some("warn")).expect("failed to start logging"));
        let dir = tempfile::tempdir().expect("failed to create a temporary directory");
        let file = dir.path().join("c.yaml");
        let text = format!(
            "storage: {{ path: '{}/s' }}\nsend: {{ {kind}: {{ {name}: {{ url: 'http://127.0.0.1:1/push' }} }} }}\n",
            dir.path().display()
        );
        std::fs::write(&file, text).expect("failed to write the configuration");
        let request = Request { files: vec![file], ..Request::default() };
        let config = load(&request, &FakeEnvironment::default()).unwrap_or_else(|e| panic!("{e}")).config;
        let storage = Storage::open(&config, Telemetry::new()).expect("failed to open the store");
        let (signal, frame) = if kind == "loki" {
            (Signal::Logs, FrameKind::OtlpLogs)
        } else {
            (Signal::Metrics, FrameKind::OtlpMetrics)
        };
        let intake_meta = IntakeMetadata::default();
        let body = vec![vec![7_u8; 100].into()];
        let source = Source::OtlpHttp;
        let frame = IncomingFrame { signal, kind: frame, items: 7, intake_meta, body, source, origin: None };
        storage.intake.accept(frame).await.expect("failed to append the frame");
        let ledger = storage
            .store
            .log(signal)
            .and_then(|log| log.ledger(&DestinationId::new(kind, name)))
            .expect("the destination should be registered");
        Fixture { ledger, storage, _dir: dir }
    }

    /// Returns the fields of the log lines about this destination.
    fn lines(&self) -> Vec<Value> {
        let parse = |line| serde_json::from_str::<Value>(line).expect("the log line should be JSON")["fields"].take();
        let all = logging::last_lines();
        all.lines().map(parse).filter(|fields| fields["destination"] == self.ledger.id.to_string()).collect()
    }

    /// Checks that there is one line for each of `prefixes`.
    #[track_caller]
    fn assert_logged(&self, prefixes: &[&str]) {
        let lines = self.lines();
        let messages: Vec<&str> = lines.iter().filter_map(|line| line["message"].as_str()).collect();
        let all_match = messages.iter().zip(prefixes).all(|(message, prefix)| message.starts_with(prefix));
        assert!(messages.len() == prefixes.len() && all_match, "{messages:#?}");
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.storage.close();
    }
}

fn in_seconds(seconds: u64) -> Instant {
    Instant::now() + Duration::from_secs(seconds)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_that_turns_into_a_refusal_is_reported_until_the_recovery() {
    let fixture = Fixture::new("loki", "outage").await;
    let ledger = &fixture.ledger;
    for _ in 0..3 {
        ledger.failed("connection refused".to_owned(), PAUSE);
    }
    assert_eq!((ledger.health().state, ledger.health().refusal), (DestinationState::Retrying, None));
    ledger.announce(in_seconds(61));
    for _ in 0..3 {
        ledger.refused(REFUSAL.to_owned(), PAUSE);
    }
    let refusal = ledger.health().refusal.expect("the ledger should report a refusal");
    assert_eq!((ledger.health().state, refusal.status), (DestinationState::Refused, Some(400)));
    ledger.announce(in_seconds(122));
    for _ in 0..3 {
        ledger.succeeded();
    }
    assert_eq!((ledger.health().state, ledger.health().refusal), (DestinationState::Ok, None));
    fixture.assert_logged(&[
        "push failed, will retry",
        "destination is still down",
        "destination refuses everything",
        "destination still refuses everything",
        "destination has recovered",
    ]);
    let lines = fixture.lines();
    assert!(lines[2]["error"] == REFUSAL && lines[3]["error"] == REFUSAL, "{lines:#?}");
    assert!(lines[3]["duration_s"].as_u64() >= Some(122) && lines[4]["duration_s"].is_u64(), "{lines:#?}");
    assert!([1, 3, 4].iter().all(|at| lines[*at]["backlog_records"] == 7), "{lines:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_failures_of_one_program_name_it_and_do_not_flood_the_log() {
    let fixture = Fixture::new("loki", "program").await;
    let ledger = &fixture.ledger;
    ledger.suspects(Some(Suspects { from: "shop/cart".to_owned(), others_accepted: true, ..Suspects::default() }));
    for _ in 0..1_000 {
        ledger.succeeded();
        ledger.failed("HTTP 500".to_owned(), PAUSE);
    }
    ledger.announce(in_seconds(61));
    fixture.assert_logged(&["push failed", "destination has recovered", "push failed", "destination keeps failing"]);
    assert_eq!(fixture.lines()[3]["from"], "shop/cart");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_quarantine_stops_the_destination_until_there_is_space() {
    let fixture = Fixture::new("loki", "full").await;
    let ledger = &fixture.ledger;
    ledger.quarantine_full(true);
    ledger.succeeded();
    assert_eq!(ledger.health().state, DestinationState::Stopped, "a request that was in flight changes nothing");
    for second in [0, 1, 61] {
        ledger.announce(in_seconds(second));
    }
    ledger.quarantine_full(false);
    assert_eq!(ledger.health().state, DestinationState::Ok);
    for second in [62, 200] {
        ledger.announce(in_seconds(second));
    }
    fixture.assert_logged(&["destination has stopped", "destination has stopped", "destination no longer waits"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_drop_rule_has_its_own_floor_and_its_own_line() {
    let fixture = Fixture::new("loki", "drops").await;
    let ledger = &fixture.ledger;
    ledger.drop_below(5, Floor::AtMost);
    ledger.drop_below(9, Floor::MaxAge);
    ledger.drop_below(2, Floor::MaxAge);
    assert_eq!(ledger.floor(), 9);
    assert_eq!(
        [4, 5, 8, 9].map(|seq| ledger.floor_above(seq)),
        [Some(Floor::AtMost), Some(Floor::MaxAge), Some(Floor::MaxAge), None]
    );
    let dropped = [("at_most", 1), ("max_age", 2), ("quarantine_full", 3), ("intake_off", 4)];
    ledger.account().record_finished(Signal::Logs, &FinishedRecords { dropped: &dropped, ..Default::default() }, || ());
    ledger.announce(Instant::now());
    fixture.assert_logged(&["backlog exceeds `at_most`", "backlog is older than `max_age`", "quarantine is full"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn late_samples_are_logged_with_the_setting_of_the_out_of_order_window() {
    let samples = Fixture::new("remote_write", "late").await;
    let logs = Fixture::new("loki", "late").await;
    samples.ledger.rejected("out_of_order", 1, "out of order sample", "");
    samples.ledger.rejected("out_of_bounds", 1, "out of bounds", "");
    samples.ledger.rejected("too_large", 1, "too large", "");
    logs.ledger.rejected("out_of_order", 1, "entry out of order", "");
    let has_hint = |line: &Value| line["hint"].as_str().is_some_and(|hint| hint.contains("out_of_order_time_window"));
    let hints: Vec<bool> = samples.lines().iter().chain(&logs.lines()).map(has_hint).collect();
    assert_eq!(hints, [true, true, false, false]);
}
