//! Tests that the metric curves of the web UI equal those of a real Prometheus that got the same samples.

use e2e::gateway::Setup;
use e2e::prometheus::{Prometheus, binary, encoded};
use e2e::{eventually, free_address, http, now_ms};
use serde_json::{Value, json};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
const EXPORTS: u64 = 24;
const INTERVAL_MS: u64 = 10_000;
/// With 12 buckets each, the workers have more series than one response can hold.
const WORKERS: u64 = 20;
const BOUNDS: [u64; 11] = [5, 10, 25, 50, 75, 100, 250, 500, 750, 1000, 2500];

/// Returns the n-th export of a worker. The workers export at different moments, and later ones are slower.
fn export(begin_ms: u64, worker: u64, n: u64) -> Value {
    let start_ms = begin_ms + worker * INTERVAL_MS / WORKERS;
    let points = |mut point: Value| {
        point["startTimeUnixNano"] = json!((start_ms * 1_000_000).to_string());
        point["timeUnixNano"] = json!(((start_ms + n * INTERVAL_MS) * 1_000_000).to_string());
        json!([point])
    };
    let counts: Vec<u64> =
        (0..=BOUNDS.len() as u64).map(|at| n * 9_u64.saturating_sub(at.abs_diff(worker / 4) * 2)).collect();
    let latency = json!({ "count": counts.iter().sum::<u64>(), "bucketCounts": counts, "explicitBounds": BOUNDS });
    let requests = points(json!({ "asInt": n * (worker + 3) }));
    let metrics = json!([
        { "name": "requests", "sum": { "aggregationTemporality": 2, "isMonotonic": true, "dataPoints": requests } },
        { "name": "queued", "gauge": { "dataPoints": points(json!({ "asInt": (n * 7 + worker) % 11 })) } },
        { "name": "latency", "histogram": { "aggregationTemporality": 2, "dataPoints": points(latency) } },
    ]);
    let attributes = [("service.name", "orders".to_owned()), ("service.instance.id", worker.to_string())];
    let attributes = attributes.map(|(key, value)| json!({ "key": key, "value": { "stringValue": value } }));
    json!({ "resource": { "attributes": attributes }, "scopeMetrics": [{ "metrics": metrics }] })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn sums_and_quantiles_of_workers_that_export_at_different_moments_equal_those_of_prometheus() {
    let Some(binary) = binary("metric curves of the web UI") else { return };
    let at = free_address();
    let send = format!("send: {{ remote_write: {{ real: {{ url: \"http://{at}/api/v1/write\" }} }} }}");
    let setup = Setup { extra: format!("{send}\nlocal_view: {{}}\n"), ..Setup::default() };
    let prometheus = Prometheus::start(&binary, &setup.scratch.path().join("prometheus"), "{}", at);
    let _gateway = setup.start();
    let begin_ms = now_ms() - (EXPORTS + 1) * INTERVAL_MS;
    for n in 1..=EXPORTS {
        let workers: Vec<Value> = (0..WORKERS).map(|worker| export(begin_ms, worker, n)).collect();
        let headers = [("content-type", "application/json")];
        let body = json!({ "resourceMetrics": workers });
        let response = http::request(setup.otlp_http, "POST", "/v1/metrics", &headers, body.to_string().as_bytes());
        assert_eq!(response.expect("the gateway should respond").status, 200);
    }
    let all = (EXPORTS * WORKERS).to_string();
    eventually("Prometheus has all samples", TIMEOUT, || {
        let count = prometheus.query("sum(count_over_time(queued[10m]))").unwrap_or_default();
        count.first().is_some_and(|count| count["value"][1] == all)
    });

    // Prometheus needs a whole range of 30 s for a rate, so the comparison begins after that.
    let range = format!("from_ms={}&to_ms={}", begin_ms + 6 * INTERVAL_MS, begin_ms + (EXPORTS - 1) * INTERVAL_MS);
    let buckets = "sum by (le) (rate(latency_bucket[30s]))";
    for (query, expression) in [
        ("requests_total&rate=1&sum=1", "sum(rate(requests_total[30s]))".to_owned()),
        ("queued&sum=1", "sum(queued)".to_owned()),
        ("latency_bucket&rate=1&quantiles=0.5", format!("histogram_quantile(0.5, {buckets})")),
        ("latency_bucket&rate=1&quantiles=0.99", format!("histogram_quantile(0.99, {buckets})")),
    ] {
        let points = eventually("the local view has all samples", TIMEOUT, || {
            let series = http::get(setup.http, "/api/v1/query_range?query=queued").ok()?.json();
            let samples = series["series"].as_array()?.iter().filter_map(|series| series["points"].as_array());
            let is_complete = samples.map(Vec::len).sum::<usize>() as u64 == EXPORTS * WORKERS;

            let path = format!("/api/v1/query_range?query={query}&{range}&max_points=60");
            let response = http::get(setup.http, &path).ok()?.json();
            response["series"][0]["points"].as_array().filter(|_| is_complete).cloned()
        });
        assert!(points.len() > 40, "{query} has only {} points", points.len());
        for point in points {
            let seconds = point[0].as_f64().expect("a point begins with its time") / 1e3;
            let path = format!("/api/v1/query?query={}&time={seconds}", encoded(&expression));
            let data = prometheus.send_request(&path).expect("the expression should be valid");
            let theirs: f64 =
                data["result"][0]["value"][1].as_str().and_then(|text| text.parse().ok()).expect("a value");
            let ours = point[1].as_f64().unwrap_or(f64::NAN);
            assert!((ours - theirs).abs() <= 1e-6 * theirs, "{expression} at {seconds} is {theirs}, and not {ours}");
        }
    }
}
