//! Tests the stages `metric` and `sum` with a Prometheus, through reloads, restarts and a scale-down.

use crate::leave::sees_both;
use crate::span_metrics::{prometheus, reaches, value};
use e2e::gateway::Setup;
use e2e::{eventually, free_port, http, now_ms};
use serde_json::{Value, json};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);

fn attribute(key: &str, value: &str) -> Value {
    json!({ "key": key, "value": { "stringValue": value } })
}

fn post(to: &Setup, path: &str, body: &Value) {
    let headers = [("content-type", "application/json")];
    let response = http::request(to.otlp_http, "POST", path, &headers, body.to_string().as_bytes());
    assert_eq!(response.expect("send the request").status, 200);
}

fn reload(setup: &Setup) {
    setup.write();
    assert_eq!(http::request(setup.http, "POST", "/-/reload", &[], b"").expect("reload").status, 200);
}

fn send_requests(to: &Setup, count: usize) {
    let record = |n: usize| {
        let line = format!("route=/{} user=u{n} took={}", ["a", "b"][n % 2], ["20ms", "2s"][n % 2]);
        json!({ "body": { "stringValue": line } })
    };
    let scopes = json!([{ "logRecords": (0..count).map(record).collect::<Vec<_>>() }]);
    let resource = json!({ "attributes": [attribute("service.name", "web")] });
    post(to, "/v1/logs", &json!({ "resourceLogs": [{ "resource": resource, "scopeLogs": scopes }] }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn lines_are_measured_before_they_are_dropped_and_through_a_reload() {
    let Some((prometheus, mut setup)) = prometheus("lines_are_measured_before_they_are_dropped") else { return };
    let stages = |more: &str| {
        format!(
            "process:\n{more}- {{ name: fields, signal: logs, parse: {{ format: logfmt }} }}\n\
             - {{ name: count, signal: logs, metric: {{ name: requests, dimensions: [ route ], interval: 1s }} }}\n\
             - {{ name: users, signal: logs, metric: {{ name: visits, dimensions: [ user ], max_series: 10, \
                  interval: 1s }} }}\n\
             - {{ name: time, signal: logs, metric: {{ name: took, type: histogram, value: took, unit: s, \
                  buckets: [ 100ms, 1s ], interval: 1s }} }}\n\
             - {{ name: all, signal: logs, drop: {{ service: web }} }}\n"
        )
    };
    setup.extra = stages("");
    let gateway = setup.start();
    send_requests(&setup, 100);
    reaches(&prometheus, "requests_total{route=\"/a\", job=\"web\"}", 50);
    setup.extra = stages("- { name: new, signal: logs, set: { team: shop } }\n");
    reload(&setup);
    send_requests(&setup, 100);
    reaches(&prometheus, "requests_total", 200);
    reaches(&prometheus, "took_seconds_count", 200);
    reaches(&prometheus, "took_seconds_bucket{le=\"0.1\"}", 100);
    assert!((value(&prometheus, "took_seconds_sum") - 202.0).abs() < 1e-6);
    reaches(&prometheus, "visits_total", 200);
    assert_eq!(value(&prometheus, "count(visits_total{otel_metric_overflow=\"\"})"), 10.0);
    assert_eq!(value(&prometheus, "resets(requests_total[5m])"), 0.0);
    assert_eq!(gateway.destination("remote_write", "prometheus").quarantined, 0);
}

/// Sends the counter `orders` and the gauge `queue` of pods that have started now or at `since_ms`.
fn send_totals(to: &Setup, since_ms: u64, totals: &[(&str, u64)]) {
    let points = |pod: &str, total: u64| {
        json!([{
            "startTimeUnixNano": (since_ms * 1_000_000).to_string(), "timeUnixNano": (now_ms() * 1_000_000).to_string(),
            "asInt": total, "attributes": [attribute("pod", pod), attribute("shop", &pod[..1])],
        }])
    };
    let metrics = |&(pod, total): &(&str, u64)| {
        let sum = json!({ "aggregationTemporality": 2, "isMonotonic": true, "dataPoints": points(pod, total) });
        [json!({ "name": "orders", "sum": sum }), json!({ "name": "queue", "gauge": { "dataPoints": points(pod, 3) } })]
    };
    let scopes = json!([{ "metrics": totals.iter().flat_map(metrics).collect::<Vec<_>>() }]);
    post(to, "/v1/metrics", &json!({ "resourceMetrics": [{ "scopeMetrics": scopes }] }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_sum_continues_through_a_reset_a_scale_down_and_a_restart() {
    let Some((prometheus, first)) = prometheus("a_sum_continues") else { return };
    let key = first.scratch.path().join("key");
    std::fs::write(&key, "a key that all members know").expect("write the key");
    let ports = [free_port(), free_port()];
    let [stays, goes] = [0, 1].map(|at| {
        let extra = format!(
            "cluster: {{ listen: '127.0.0.1:{}', join: [ '127.0.0.1:{}' ], key_file: {}, hand_over_port: 0, \
             join_timeout: 0s }}\n\
             process: [ {{ name: pods, signal: metrics, sum: {{ without: [ pod ], interval: 1s }} }} ]\n",
            ports[at],
            ports[1 - at],
            key.display()
        );
        Setup { name: format!("member-{at}"), send: first.send.clone(), extra, ..Setup::default() }
    });
    let staying = stays.start();
    let mut leaving = goes.start();
    eventually("both members see each other", TIMEOUT, || sees_both(&stays).and(sees_both(&goes)));
    // With eight shops, each member is likely to own some of the sums.
    let pods = |number: u32| -> Vec<String> { ('a'..='h').map(|shop| format!("{shop}{number}")).collect() };
    let send = |to: &Setup, number: u32, since_ms: u64, total: u64| {
        send_totals(to, since_ms, &pods(number).iter().map(|pod| (pod.as_str(), total)).collect::<Vec<_>>());
    };
    let started_ms = now_ms();
    send(&stays, 1, started_ms, 10);
    send(&goes, 2, started_ms, 20);
    reaches(&prometheus, "orders_total", 8 * 30);
    reaches(&prometheus, "queue", 8 * 6);

    // The first pod restarts, and the second one moves to the other member.
    let restarted_ms = now_ms();
    send(&stays, 1, restarted_ms, 4);
    send(&stays, 2, started_ms, 25);
    reaches(&prometheus, "orders_total", 8 * 39);
    goes.run_ok(&["leave"]);
    assert!(leaving.wait_exit(TIMEOUT).success());
    send(&stays, 2, started_ms, 26);
    reaches(&prometheus, "orders_total", 8 * 40);
    assert!(staying.terminate().0.success());
    let gateway = stays.start();
    send(&stays, 1, restarted_ms, 6);
    reaches(&prometheus, "orders_total", 8 * 42);
    assert_eq!(value(&prometheus, "count(count_over_time(orders_total[5m]))"), 8.0);
    assert_eq!(value(&prometheus, "resets(orders_total[5m])"), 0.0);
    assert_eq!(gateway.destination("remote_write", "prometheus").quarantined, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_series_beyond_a_budget_become_one_and_usage_names_the_label() {
    let Some((prometheus, mut setup)) = prometheus("the_series_beyond_a_budget") else { return };
    setup.extra = "process: [ { name: budget, signal: metrics, sum: { max_series: 5, interval: 1s } } ]\n".into();
    let _gateway = setup.start();
    let pods: Vec<String> = (0..50).map(|number| format!("a{number}")).collect();
    send_totals(&setup, now_ms(), &pods.iter().map(|pod| (pod.as_str(), 2)).collect::<Vec<_>>());
    reaches(&prometheus, "orders_total", 100);
    assert_eq!(value(&prometheus, "count(orders_total)"), 6.0);
    assert_eq!(value(&prometheus, "orders_total{otel_metric_overflow=\"true\"}"), 90.0);
    let printed = setup.run_ok(&["usage"]);
    assert!(printed.contains("orders exceeds `max_series` of the stage budget; its label pod has grown"), "{printed}");
}
