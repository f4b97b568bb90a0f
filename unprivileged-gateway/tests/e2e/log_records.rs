//! Tests what a backend gets from files with `parse`, and from OTLP records with impossible times.

use crate::log_files::setups;
use e2e::load::sink;
use e2e::probe::missing;
use e2e::{eventually, http, skip};
use loadgen::sink::Sink;
use serde_json::{Value, json};
use std::fs;
use std::time::Duration;
use tokio::task::block_in_place;

const TIMEOUT: Duration = Duration::from_secs(60);
const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";

pub(crate) fn now_ns() -> u64 {
    std::time::UNIX_EPOCH.elapsed().expect("read the clock").as_nanos() as u64
}

pub(crate) fn at(record: &Value) -> u64 {
    record["ts_ns"].as_str().and_then(|text| text.parse().ok()).expect("a record has a time")
}

pub(crate) fn metadata<'a>(record: &'a Value, name: &str) -> &'a str {
    let pair = record["metadata"].as_array().into_iter().flatten().find(|pair| pair[0] == name);
    pair.and_then(|pair| pair[1].as_str()).unwrap_or_default()
}

/// Waits for `count` records, and returns them in the order of their times.
pub(crate) fn received(sink: &Sink, count: usize) -> Vec<Value> {
    let mut records = eventually("every record", TIMEOUT, || Some(sink.recent()).filter(|all| all.len() >= count));
    records.sort_by_key(at);
    records
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_of_a_file_arrive_whole_with_their_time_level_ids_and_fields() {
    if let Some(why) = missing() {
        return skip("parsed records of log files", &why);
    }
    let sink = sink().await;
    let parse = "{ labels: { region: ctx.region }, metadata: { user: user }, multiline: { wait: 200ms } }";
    let (mut setup, mut probe) = setups(&sink, &format!("{{ files: {{ app: {{ parse: {parse} }} }} }}"));
    setup.extra.push_str("process: [ { name: fast, signal: logs, drop: { took: { lt: 10ms } } } ]\n");
    let file = probe.dir.join("app.log");
    let second = now_ns() / 1_000_000_000 - 3_600;
    probe.arguments.extend(["--files".into(), format!("app={}", file.display())]);
    let json =
        json!({ "time": second * 1_000, "level": 50, "trace_id": TRACE, "user": "ann", "ctx": { "region": "eu" } });
    let trace = "WARN order 18 failed\njava.lang.IllegalStateException: no stock\n\tat shop.Stock.take(Stock.java:42)";
    let json = json.to_string();
    let logfmt = format!("ts={} level=info took=1.5s", second + 1);
    fs::write(&file, format!("{json}\ntook=2ms\n{logfmt}\n{trace}\n")).expect("write the file");

    block_in_place(|| {
        let _running = (probe.start(), setup.start());
        let shown = |record: &Value| {
            let has_region = record["labels"].as_str().is_some_and(|labels| labels.contains(r#"region="eu""#));
            let values = ["detected_level", "trace_id", "user"].map(|name| metadata(record, name));
            json!([at(record) - second * 1_000_000_000, record["line"], values, has_region])
        };
        let expected = [
            json!([0, json, ["error", TRACE, "ann"], true]),
            json!([1_000_000_000, logfmt, ["info", "", ""], false]),
            json!([1_000_000_001, trace, ["warn", "", ""], false]),
        ];
        assert_eq!(received(&sink, 3).iter().map(shown).collect::<Vec<_>>(), expected);
        assert_eq!(setup.metric("bulkhead_process_dropped_records_total", r#"rule="fast""#), Some(1.0));
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn otlp_records_with_impossible_times_arrive_with_the_time_of_receipt() {
    let sink = sink().await;
    let setup = e2e::gateway::Setup::default().loki("logs", sink.loki, "");
    let times = ["1772359200", "952557003472458", "11651379494838206464", "1772359200000000000000000"];
    let records =
        times.map(|time| json!({ "timeUnixNano": time, "severityText": "SEVERE", "body": { "stringValue": time } }));
    let body = json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": records }] }] }).to_string();
    block_in_place(|| {
        let _gateway = setup.start();
        let before = now_ns();
        let headers = [("content-type", "application/json")];
        let response = http::request(setup.otlp_http, "POST", "/v1/logs", &headers, body.as_bytes()).expect("send");
        assert_eq!((response.status, response.text().contains("rejected")), (200, false));
        for record in received(&sink, times.len()) {
            assert!((before..now_ns()).contains(&at(&record)), "{record}");
            assert_eq!(record["line"], metadata(&record, "original_time_unix_nano"));
            assert_eq!(metadata(&record, "detected_level"), "error");
        }
        assert_eq!(setup.metric("bulkhead_receiver_repaired_requests_total", ""), Some(1.0));
    });
}
