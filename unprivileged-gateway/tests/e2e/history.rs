//! Tests that searches keep the records of a member that has left, or name what they lack.

use crate::queries::{column, expect_nodes, get, member};
use e2e::gateway::{Gateway, Setup};
use e2e::load::sink;
use e2e::{eventually, free_address, http};
use loadgen::sink::Sink;
use loadgen::sink::fault::Fault;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::task::block_in_place;

const TIMEOUT: Duration = Duration::from_secs(60);

fn retaining(name: &str, listen: std::net::SocketAddr, join: std::net::SocketAddr, sink: &Sink) -> Setup {
    let setup = member(name, listen, join, "k").loki("logs", sink.loki, "");
    Setup { storage_more: "retain: { logs: 1h }".into(), storage_max: "64MiB".into(), ..setup }
}

/// Sends lines of 2 KB that cannot be compressed much.
fn send(to: &Setup, lines: usize) {
    for _ in 0..lines / 50 {
        let text = || (0..125).map(|_| format!("{:016x}", fastrand::u64(..))).collect::<String>();
        let records: Vec<Value> = (0..50).map(|_| json!({ "body": { "stringValue": text() } })).collect();
        let resource = json!({ "attributes": [{ "key": "service.name", "value": { "stringValue": "shop" } }] });
        let body =
            json!({ "resourceLogs": [{ "resource": resource, "scopeLogs": [{ "logRecords": records }] }] }).to_string();
        let response =
            http::request(to.otlp_http, "POST", "/v1/logs", &[("content-type", "application/json")], body.as_bytes());
        assert_eq!(response.expect("send the HTTP request").status, 200);
    }
}

/// Returns the number of lines, and the errors of the nodes.
fn counted(at: &Setup, range: &str) -> (u64, String) {
    let count = get(at, &format!("search/count?{range}"));
    (count["total"]["count"].as_u64().unwrap_or_default(), column(&count["searched"]["nodes"], "error").concat())
}

fn wait_until_delivered(gateway: &Gateway) {
    eventually("the lines are delivered", TIMEOUT, || gateway.destination("loki", "logs").waiting == 0);
}

fn leave(setup: &Setup, mut gateway: Gateway) {
    setup.run_ok(&["leave"]);
    assert!(gateway.wait_exit(TIMEOUT).success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn history_follows_the_backlog_and_is_neither_delivered_nor_counted_twice() {
    let sink = sink().await;
    let first = free_address();
    let [a, b] = [("a", first), ("b", free_address())].map(|(name, listen)| retaining(name, listen, first, &sink));
    block_in_place(|| {
        let staying = a.start();
        let leaving = b.start();
        expect_nodes(&b, &[("a", "")]);
        send(&b, 1_500);
        wait_until_delivered(&leaving);
        sink.fault(Fault { status: Some(503), ..Fault::default() });
        send(&b, 100);
        leave(&b, leaving);
        eventually("the search has all lines", TIMEOUT, || {
            Some(counted(&a, "")).filter(|it| *it == (1_600, String::new()))
        });
        sink.fault(Fault::default());
        wait_until_delivered(&staying);
        let ledger = staying.destination("loki", "logs");
        assert!(ledger.sent == 100 && ledger.adds_up(), "{ledger:?}");

        let _returned = b.start();
        expect_nodes(&b, &[("a", "")]);
        send(&b, 50);
        assert_eq!(counted(&b, ""), (1_650, String::new()));
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_period_that_does_not_fit_is_named_also_by_a_member_that_joins_later() {
    let sink = sink().await;
    let first = free_address();
    let names = [("a", first), ("b", free_address()), ("c", free_address())];
    let [mut a, b, c] = names.map(|(name, listen)| retaining(name, listen, first, &sink));
    a.storage_max = "24MiB".into();
    block_in_place(|| {
        let staying = a.start();
        let leaving = b.start();
        expect_nodes(&b, &[("a", "")]);
        // The members note each other shortly after they have met.
        eventually("a has noted b", TIMEOUT, || a.storage.join("nodes.json").exists());
        send(&b, 5_000);
        wait_until_delivered(&leaving);
        leave(&b, leaving);
        staying.terminate();
        let _running = (a.start(), c.start());
        for at in [&a, &c] {
            let is_named = |(_, error): &(u64, String)| {
                error.starts_with("it has left the cluster; this affects what it received")
            };
            let (lines, _) = eventually("b is named", TIMEOUT, || Some(counted(at, "")).filter(is_named));
            assert!((500..5_000).contains(&lines), "{lines}");
            assert_eq!(counted(at, &format!("from_ms={}", e2e::now_ms())), (0, String::new()));
        }
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_member_that_returns_releases_the_records_that_it_has_handed_over() {
    let sink = sink().await;
    let first = free_address();
    let [a, b] = [("a", first), ("b", free_address())].map(|(name, listen)| {
        let setup = member(name, listen, first, "k");
        let setup = setup.loki("logs", sink.loki, "where: { level: error }, release_ignores: [ level ]");
        Setup { storage_more: "retain: { logs: 1h }".into(), ..setup }
    });
    block_in_place(|| {
        let _staying = a.start();
        let leaving = b.start();
        expect_nodes(&b, &[("a", "")]);
        send(&b, 50);
        wait_until_delivered(&leaving);
        leave(&b, leaving);
        let _returned = b.start();
        expect_nodes(&b, &[("a", "")]);
        let output = b.run_ok(&["release", "--service", "shop", "--around", "now"]);
        assert!(output.contains("released 50 log lines"), "{output}");
    });
}

#[tokio::test]
async fn a_gateway_that_has_just_restarted_names_the_collectors_that_have_not_returned() {
    let gateway = Setup { extra: "local_view: {}\n".into(), ..Setup::default() };
    let fleet = format!("local_view: {{}}\nfleet: {{ url: 'http://{}', allow_queries: true }}\n", gateway.http);
    let collector = Setup { name: "node-1".into(), extra: fleet, ..Setup::default() };
    let running = gateway.start();
    let collecting = collector.start();
    eventually("the collector is noted", TIMEOUT, || gateway.storage.join("nodes.json").exists());
    collecting.signal(nix::sys::signal::Signal::SIGSTOP);
    running.kill();
    let _restarted = gateway.start();
    assert!(counted(&gateway, "").1.starts_with("it is not connected"), "{:?}", counted(&gateway, ""));
    collecting.signal(nix::sys::signal::Signal::SIGCONT);
    eventually("the collector is asked again", TIMEOUT, || counted(&gateway, "").1.is_empty());
}
