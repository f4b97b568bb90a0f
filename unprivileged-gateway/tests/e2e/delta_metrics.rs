//! Tests that OTLP deltas are each counted once in the sums at a remote write receiver, even if the gateway crashes.

use e2e::gateway::Setup;
use e2e::load::sink;
use e2e::prometheus::{Prometheus, binary};
use e2e::{eventually, free_address, http, now_ms, skip, tool};
use loadgen::sink::series::identity;
use serde_json::json;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const TIMEOUT: Duration = Duration::from_secs(60);
/// The number of deltas to send, and of kills during that time.
const DELTAS: u64 = 240;
const KILLS: u64 = 4;

/// Returns the n-th delta, which has `n` orders and one wait, and is one millisecond after the previous one.
fn delta(begin_ms: u64, n: u64) -> Vec<u8> {
    let point = |mut value: serde_json::Value| {
        value["startTimeUnixNano"] = json!(((begin_ms + n - 1) * 1_000_000).to_string());
        value["timeUnixNano"] = json!(((begin_ms + n) * 1_000_000).to_string());
        json!({ "aggregationTemporality": 1, "isMonotonic": true, "dataPoints": [value] })
    };
    let orders = point(json!({ "asInt": n.to_string() }));
    let mut wait = point(json!({ "count": "1", "sum": 2.0, "bucketCounts": ["0", "1"], "explicitBounds": [1.0] }));
    wait.as_object_mut().expect("the value should be an object").remove("isMonotonic");
    let metrics = json!([{ "name": "orders", "sum": orders }, { "name": "wait", "histogram": wait }]);
    let resource = json!({ "attributes": [{ "key": "service.name", "value": { "stringValue": "till" } }] });
    json!({ "resourceMetrics": [{ "resource": resource, "scopeMetrics": [{ "metrics": metrics }] }] })
        .to_string()
        .into_bytes()
}

/// Retries each delta until it is acknowledged, as an SDK does, and records the progress in `acked`.
fn send_all(to: SocketAddr, begin_ms: u64, acked: &AtomicU64) {
    for n in 1..=DELTAS {
        let body = delta(begin_ms, n);
        eventually("the gateway accepts a delta", TIMEOUT, || {
            let response =
                http::request(to, "POST", "/v1/metrics", &[("content-type", "application/json")], &body).ok()?;
            assert!(response.status == 200 || response.status >= 500, "{}: {}", response.status, response.text());
            (response.status == 200).then_some(())
        });
        acked.store(n, SeqCst);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn deltas_add_up_to_the_same_sums_through_kills_of_the_gateway() {
    let sink = sink().await;
    let to = sink.remote_write.expect("the sink should have this listener");
    let extra = format!("send: {{ remote_write: {{ sink: {{ url: \"http://{to}/api/v1/write\" }} }} }}\n");
    let setup = Setup { extra, ..Setup::default() };
    let mut gateway = setup.start();
    let begin_ms = now_ms();
    let acked = Arc::new(AtomicU64::new(0));
    let sender = {
        let listener = setup.otlp_http;
        let acked = acked.clone();
        std::thread::spawn(move || send_all(listener, begin_ms, &acked))
    };
    for kill in 1..=KILLS {
        let far = || (acked.load(SeqCst) >= kill * DELTAS / (KILLS + 1)).then_some(());
        eventually("some deltas are acknowledged", TIMEOUT, far);
        gateway.kill();
        gateway = setup.start();
    }
    sender.join().expect("the thread should not panic");
    let value = |name: &str, more: &[(&str, &str)], n: u64| {
        let labels = [("__name__", name), ("job", "till")].into_iter().chain(more.iter().copied());
        let series = identity(labels);
        sink.series(|all| all.at(series, (begin_ms + n) as i64)).map(f64::from_bits)
    };
    eventually("the last sum", TIMEOUT, || value("orders_total", &[], DELTAS));
    for n in 1..=DELTAS {
        let sum = (n * (n + 1) / 2) as f64;
        assert_eq!(value("orders_total", &[], n), Some(sum), "after {n} deltas");
        assert_eq!(value("wait_count", &[], n), Some(n as f64), "after {n} deltas");
    }
    let counts = sink.series(|series| series.counts.clone());
    assert_eq!((counts.conflicting, counts.late), (0, 0), "{counts:?}");
    let ledger = gateway.destination("remote_write", "sink");
    // A kill between the write and the response makes the sender repeat a request, whose two points are then dropped.
    assert!(ledger.adds_up() && ledger.dropped <= 2 * KILLS && ledger.damaged == 0, "{ledger:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_kill_after_a_purge_leaves_the_sums_right() {
    let sink = sink().await;
    let send = format!("remote_write: {{ sink: {{ url: 'http://{}/api/v1/write' }} }}", sink.remote_write.unwrap());
    let setup = Setup { send, ..Setup::default() };
    let mut gateway = setup.start();
    let begin_ms = now_ms();
    let series = identity([("__name__", "orders_total"), ("job", "till")].into_iter());

    for n in 1..=12 {
        let headers = [("content-type", "application/json")];
        let response = http::request(setup.otlp_http, "POST", "/v1/metrics", &headers, &delta(begin_ms, n));
        assert_eq!(response.unwrap().status, 200);
        let sum = eventually("the sum arrives", TIMEOUT, || sink.series(|all| all.at(series, (begin_ms + n) as i64)));
        assert_eq!(f64::from_bits(sum), (n * (n + 1) / 2) as f64, "after {n} deltas");
        if n % 5 == 0 {
            eventually("it is confirmed", TIMEOUT, || gateway.destination("remote_write", "sink").waiting == 0);
            setup.run_ok(&["wal", "purge", "metrics", "--yes"]);
        }
        if n == 10 {
            gateway.kill();
            gateway = setup.start();
        }
    }
}

/// Starts Prometheus, and configures a gateway that writes to it.
fn with_prometheus(scenario: &str, config: &str) -> Option<(Setup, Prometheus)> {
    let binary = binary(scenario)?;
    let at = free_address();
    let send = format!("remote_write: {{ prometheus: {{ url: \"http://{at}/api/v1/write\" }} }}");
    let setup = Setup { send, ..Setup::default() };
    let prometheus = Prometheus::start(&binary, &setup.scratch.path().join("prometheus"), config, at);
    Some((setup, prometheus))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn metrics_of_the_python_sdk_are_in_prometheus_under_the_names_that_queries_use() {
    let scenario = "metrics_of_the_python_sdk_are_in_prometheus_under_the_names_that_queries_use";
    let Some((setup, prometheus)) = with_prometheus(scenario, "{}") else { return };
    let _gateway = setup.start();
    for form in ["delta", "cumulative"] {
        let endpoint = format!("http://{}", setup.otlp_http);
        let wanted = match tokio::task::block_in_place(|| tool::python_metrics(form, &endpoint, 5)) {
            Ok(wanted) => wanted,
            Err(why) => return skip(scenario, &why),
        };
        for (query, value) in wanted.as_object().expect("the value should be an object") {
            let mut found = Vec::new();
            let response = || {
                found = prometheus.query(query).expect("query Prometheus");
                let text = found.first()?["value"][1].as_str()?;
                (found.len() == 1 && text.parse().ok() == value.as_f64()).then_some(())
            };
            eventually(&format!("{query} is {value}"), TIMEOUT, response);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn prometheus_accepts_late_samples_in_its_window_and_older_ones_block_no_others() {
    let scenario = "prometheus_accepts_late_samples_in_its_window_and_older_ones_block_no_others";
    let config = "storage: { tsdb: { out_of_order_time_window: 30m } }\n";
    let Some((setup, prometheus)) = with_prometheus(scenario, config) else { return };
    let gateway = setup.start();
    // Sends fifty current samples and one that is `age_s` seconds old.
    let send = |age_s: u64, value: f64| {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock should be after 1970");
        let point = |n: u64| {
            let time = now - Duration::from_secs(if n == 0 { age_s } else { 0 });
            let attributes = json!([{ "key": "n", "value": { "intValue": n } }]);
            let nanos = time.as_nanos().to_string();
            json!({ "asDouble": value, "timeUnixNano": nanos, "attributes": attributes })
        };
        let points: Vec<_> = (0..=50).map(point).collect();
        let metrics = json!([{ "name": "g", "gauge": { "dataPoints": points } }]);
        let resource = json!({ "attributes": [{ "key": "service.name", "value": { "stringValue": "late" } }] });
        let body = json!({ "resourceMetrics": [{ "resource": resource, "scopeMetrics": [{ "metrics": metrics }] }] });
        let headers = [("content-type", "application/json")];
        let response = http::request(setup.otlp_http, "POST", "/v1/metrics", &headers, body.to_string().as_bytes());
        assert_eq!(response.expect("send the HTTP request").status, 200);
    };
    let count = |query: &str| -> Option<f64> {
        prometheus.query(query).expect("query Prometheus").first()?["value"][1].as_str()?.parse().ok()
    };
    let samples = r#"sum(count_over_time(g{job="late"}[1h]))"#;
    send(0, 1.0);
    eventually("all samples are in Prometheus", TIMEOUT, || count(samples) == Some(51.0));
    send(60, 2.0);
    eventually("the late sample is in Prometheus", TIMEOUT, || count(samples) == Some(102.0));
    send(3 * 3_600, 3.0);
    let settled = || Some(gateway.destination("remote_write", "prometheus")).filter(|it| it.waiting == 0);
    let ledger = eventually("the backlog is empty", TIMEOUT, settled);
    assert!(ledger.adds_up() && ledger.quarantined == 1, "{ledger:?}");
    assert_eq!(count(samples), Some(152.0));
}
