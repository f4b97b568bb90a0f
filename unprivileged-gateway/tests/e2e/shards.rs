//! Tests logs and traces of eight senders in a sharded WAL whose shard count changes between starts. Destinations,
//! counters, searches and the `wal` commands must see one WAL with every record.

use e2e::gateway::Setup;
use e2e::load::{Load, Sent, sink};
use e2e::{eventually, http};
use loadgen::sink::fault::Fault;
use loadgen::{Protocol, Signal};
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);
const RECORDS: u64 = 8_000;

async fn send(setup: &Setup, signal: Signal) -> Sent {
    let load = Load::new(setup, Protocol::Grpc, signal).records(RECORDS);
    load.with(|o| {
        o.connections = 8;
        o.in_flight = 1;
        o.own_addresses = true;
    })
    .send()
    .await
}

fn objects(lines: &str) -> Vec<Value> {
    lines.lines().map(|line| serde_json::from_str(line).expect("parse the JSON output")).collect()
}

fn distinct(records: &[Value], key: &str) -> u64 {
    records.iter().map(|record| record[key].to_string()).collect::<BTreeSet<_>>().len() as u64
}

/// Exports the WAL of logs, and returns the numbers of records and of shards in it.
fn exported(setup: &Setup) -> (u64, u64) {
    let frames = objects(&setup.run_ok(&["wal", "export", "--signal", "logs"]));
    assert!(frames.iter().all(|frame| frame["signal"] == "logs"));
    (frames.iter().filter_map(|frame| frame["items"].as_u64()).sum(), distinct(&frames, "shard"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_backlog_outlives_a_kill_and_every_change_of_the_number_of_shards() {
    let a = sink().await;
    let b = sink().await;
    for sink in &[&a, &b] {
        sink.fault(Fault { status: Some(503), ..Fault::default() });
    }
    let mut setup = Setup::default().loki("a", a.loki, "").loki("b", b.loki, "");
    let running = setup.start();
    let unsharded = send(&setup, Signal::Logs).await;
    running.kill();

    // The new shards keep records for `b` too, although it is not configured when they are created.
    let absent = setup.loki.remove(1);
    setup.shards = 4;
    let running = setup.start();
    let sharded = send(&setup, Signal::Logs).await;
    for name in ["a", "b"] {
        let row = running.destination("loki", name);
        assert!(row.waiting == 2 * RECORDS && row.adds_up(), "{name}: {row:?}");
    }
    let (records, shards) = exported(&setup);
    assert!(records == 2 * RECORDS && shards > 2, "{records} records in {shards} shards");
    running.kill();
    assert_eq!(exported(&setup), (records, shards), "the offline export should match the online one");

    setup.loki.push(absent);
    setup.shards = 1;
    for sink in &[&a, &b] {
        sink.fault(Fault::default());
    }
    let running = setup.start();
    for (name, sink) in [("a", &a), ("b", &b)] {
        unsharded.assert_complete_and_once(sink);
        sharded.assert_complete_and_once(sink);
        eventually("all records are counted as sent", TIMEOUT, || {
            running.destination("loki", name).sent == 2 * RECORDS
        });
        let row = running.destination("loki", name);
        assert!(row.waiting == 0 && row.adds_up(), "{name}: {row:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_local_view_searches_and_a_replay_find_the_records_of_all_shards() {
    let sink = sink().await;
    let mut setup = Setup::default().loki("logs", sink.loki, "").otlp("spans", sink.otlp_grpc, "signals: [traces]");
    setup.shards = 4;
    setup.extra = "local_view: { window: 10m, max: 128MiB }\n".into();
    let _running = setup.start();
    send(&setup, Signal::Logs).await.assert_complete_and_once(&sink);
    send(&setup, Signal::Traces).await.assert_complete_and_once(&sink);

    let view =
        |query: &str| http::get(setup.http, &format!("/api/v1/logs?{query}")).expect("send the HTTP request").json();
    eventually("every line in the view", TIMEOUT, || view("limit=1")["total"] == RECORDS);
    let mut shown: Vec<Value> = Vec::new();
    while (shown.len() as u64) < RECORDS {
        let before = shown.last().and_then(|line| line["id"].as_str()).unwrap_or_default();
        let page = view(&format!("limit=1000&before={before}"))["lines"]
            .as_array()
            .cloned()
            .expect("the response should have lines");
        assert!(!page.is_empty(), "the pages end after {} lines", shown.len());
        shown.extend(page);
    }
    assert_eq!(distinct(&shown, "line"), RECORDS);

    let first = http::get(setup.http, "/api/v1/stored/logs").expect("send the HTTP request").json();
    assert_eq!(first["has_more"], true, "the search below should need several pages");
    let found = objects(&setup.run_ok(&["logs", "--since", "all", "--format", "json"]));
    assert_eq!([found.len() as u64, distinct(&found, "line"), distinct(&found, "id")], [RECORDS; 3]);

    let replayed = setup.run_ok(&["wal", "replay", "loki/logs"]);
    assert!(replayed.contains(&format!("{RECORDS} records of logs sent")), "{replayed}");
}
