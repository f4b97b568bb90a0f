//! Tests that the local view serves host metrics, the gateway's own metrics and spans, and OTLP metrics.

use e2e::gateway::{Gateway, Setup};
use e2e::load::{Load, sink};
use e2e::{eventually, http};
use loadgen::{Protocol, Signal};
use serde_json::Value;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(20);

fn send_request(setup: &Setup, path: &str) -> Value {
    let response = http::get(setup.http, path).expect("send the HTTP request");
    assert_eq!(response.status, 200, "{path}: {}", response.text());
    response.json()
}

/// Returns the timestamps of the first series in a response.
fn times(response: &Value) -> Vec<i64> {
    let points = response["series"][0]["points"].as_array().cloned().unwrap_or_default();
    points.iter().filter_map(|point| point[0].as_i64()).collect()
}

/// Waits until a job's `up` series has at least `n` points, and returns their timestamps.
fn ups(setup: &Setup, job: &str, n: usize) -> Vec<i64> {
    let path = format!("/api/v1/query_range?query=up%7Bjob=%22{job}%22%7D&max_points=2000");
    eventually("points of `up`", TIMEOUT, || Some(times(&send_request(setup, &path))).filter(|times| times.len() >= n))
}

fn scraping() -> Setup {
    let extra = "scrape: { self: { interval: 1s }, host: { interval: 1s } }\nlocal_view: {}\n".to_owned();
    Setup { extra, ..Setup::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_host_and_the_gateway_are_charted_and_a_kill_loses_no_earlier_point() {
    let setup = scraping();
    let gateway = setup.start();
    let before = [ups(&setup, "host", 3), ups(&setup, "bulkhead", 3)];
    let names = send_request(&setup, "/api/v1/series?limit=2000");
    let names: Vec<&str> = names["names"].as_array().unwrap().iter().filter_map(|row| row["name"].as_str()).collect();
    for name in ["node_load1", "node_cpu_seconds_total", "node_memory_MemAvailable_bytes", "bulkhead_wal_bytes"] {
        assert!(names.contains(&name), "{name} is missing from {names:?}");
    }
    let rate = send_request(&setup, "/api/v1/query_range?query=node_context_switches_total&rate=1");
    assert!(rate["series"][0]["points"][0][1].as_f64().is_some_and(|rate| rate > 0.0), "{rate}");
    assert_eq!(
        (rate["type"].as_str(), rate["series"][0]["labels"]["instance"].as_str()),
        (Some("counter"), Some("e2e"))
    );
    gateway.kill();
    let _gateway: Gateway = setup.start();
    for (job, before) in ["host", "bulkhead"].into_iter().zip(before) {
        let after = ups(&setup, job, before.len() + 1);
        assert!(before.iter().all(|at| after.contains(at)), "{job}: {before:?} is not within {after:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commits_and_pushes_are_traced_in_the_local_view_only() {
    let sink = sink().await;
    let setup = scraping().loki("logs", sink.loki, "").otlp("tempo", sink.otlp_grpc, "signals: [ traces ]");
    let gateway = setup.start();
    let logs = Load::new(&setup, Protocol::Grpc, Signal::Logs).records(10).send().await;
    let traces = Load::new(&setup, Protocol::Grpc, Signal::Traces).records(10).send().await;
    logs.assert_complete_and_once(&sink);
    let sent = traces.assert_complete_and_once(&sink).acked;
    for push in ["push loki/logs", "push otlp/tempo"] {
        let spans = eventually("a commit with its push", TIMEOUT, || {
            let list = send_request(&setup, "/api/v1/traces?service=bulkhead-gateway&q=commit&limit=1000");
            let rows = list["traces"].as_array()?.iter().filter(|row| row["spans"] == 2 || row["spans"] == 3);
            let mut details =
                rows.map(|row| send_request(&setup, &format!("/api/v1/traces/{}", row["trace_id"].as_str().unwrap())));
            details.find_map(|detail| {
                let spans = detail["spans"].as_array()?.clone();
                spans.iter().any(|span| span["name"] == push).then_some(spans)
            })
        });
        let child = spans.iter().find(|span| span["name"] == push).unwrap();
        let parent = spans
            .iter()
            .find(|span| span["span_id"] == child["parent_id"])
            .expect("the push should have a commit span");
        let signal = if push.contains("loki") { "logs" } else { "traces" };
        assert_eq!(parent["name"], format!("commit {signal}"));
        assert!(child["start_ns"].as_str() >= parent["start_ns"].as_str(), "{spans:?}");
    }
    // The gateway's own spans have existed for seconds. If they had been written to the WAL, Tempo would have them too.
    let tempo = gateway.destination("otlp", "tempo");
    assert_eq!((tempo.accepted, tempo.dropped), (sent, 0), "{tempo:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_sent_as_otlp_are_charted_under_the_names_that_prometheus_gives_them() {
    let setup = Setup { extra: "local_view: {}\n".to_owned(), ..Setup::default() };
    let gateway = setup.start();
    let now_ns = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_nanos() as u64;
    for (second, value) in [(1, 10), (2, 16), (3, 4)] {
        let at = now_ns - (10 - second) * 1_000_000_000;
        let request = serde_json::json!({ "resourceMetrics": [{
            "resource": { "attributes": [{ "key": "service.name", "value": { "stringValue": "shop" } }] },
            "scopeMetrics": [{ "metrics": [{
                "name": "http.requests", "unit": "{request}", "description": "Requests served.",
                "sum": { "aggregationTemporality": 2, "isMonotonic": true, "dataPoints": [{
                    "timeUnixNano": at.to_string(), "asInt": value.to_string(),
                    "attributes": [{ "key": "http.method", "value": { "stringValue": "GET" } }],
                }] },
            }] }],
        }] });
        let headers = [("content-type", "application/json")];
        let response = http::request(setup.otlp_http, "POST", "/v1/metrics", &headers, request.to_string().as_bytes());
        assert_eq!(response.expect("send the HTTP request").status, 200);
    }
    let path = "/api/v1/query_range?query=http_requests_total%7Bhttp_method=%22GET%22%7D&rate=1";
    let response = eventually("two rates", TIMEOUT, || {
        Some(send_request(&setup, path)).filter(|response| times(response).len() == 2)
    });
    assert_eq!(
        (response["type"].as_str(), response["series"][0]["labels"]["job"].as_str()),
        (Some("counter"), Some("shop"))
    );
    let rates: Vec<f64> =
        response["series"][0]["points"].as_array().unwrap().iter().filter_map(|point| point[1].as_f64()).collect();
    // The counter starts from zero after the reset.
    assert_eq!(rates, [6.0, 4.0]);
    // The view shows a frame before it counts it.
    let counted = || Some(gateway.destination("view", "local")).filter(|view| view.sent >= 3);
    let view = eventually("the view has counted the points", TIMEOUT, counted);
    assert!(view.adds_up() && view.sent == 3, "{view:?}");
}
