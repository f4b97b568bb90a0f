//! Tests that a real Prometheus has every host metric sample after an outage and a `kill -9` of either side.

use e2e::gateway::{Gateway, Setup};
use e2e::prometheus::{self, Prometheus, encoded};
use e2e::{eventually, free_address, http};
use serde_json::Value;
use std::net::SocketAddr;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the time in Unix milliseconds and the value of every sample of the one series that a selector matches.
fn samples(at: SocketAddr, selector: &str) -> Vec<(i64, f64)> {
    let query = encoded(&format!("{selector}[1h]"));
    let Ok(response) = http::get(at, &format!("/api/v1/query?query={query}")) else { return Vec::new() };
    let rows = response.json()["data"]["result"][0]["values"].as_array().cloned().unwrap_or_default();
    let one = |row: &Value| Some(((row[0].as_f64()? * 1e3).round() as i64, row[1].as_str()?.parse().ok()?));
    rows.iter().filter_map(one).collect()
}

/// Returns the samples of one series from the gateway's local view.
fn shown(setup: &Setup, name: &str, job: &str) -> Vec<(i64, f64)> {
    let path = format!("/api/v1/query_range?query={name}%7Bjob=%22{job}%22%7D&max_points=5000");
    let response = http::get(setup.http, &path).expect("send the HTTP request").json();
    let points = response["series"][0]["points"].as_array().cloned().unwrap_or_default();
    points.iter().filter_map(|point| Some((point[0].as_i64()?, point[1].as_f64()?))).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_real_prometheus_has_every_sample_after_outages_and_kills_on_both_sides() {
    let scenario = "a_real_prometheus_has_every_sample_after_outages_and_kills_on_both_sides";
    let at = free_address();
    let extra = format!(
        "scrape: {{ self: {{ interval: 1s }}, host: {{ interval: 1s }} }}
local_view: {{}}
send: {{ remote_write: {{ prometheus: {{ url: \"http://{at}/api/v1/write\", external_labels: {{ cluster: c1 }} }} }} }}
"
    );
    let setup = Setup { extra, ..Setup::default() };
    let dir = setup.scratch.path().join("prometheus");
    let Some(binary) = prometheus::binary(scenario) else { return };
    let prometheus = Prometheus::start(&binary, &dir, "{}", at);
    let gateway = setup.start();
    let host = r#"up{cluster="c1",job="host"}"#;
    eventually("the first samples arrive", TIMEOUT, || samples(at, host).len() >= 4);
    gateway.kill();
    let gateway = setup.start();
    eventually("more samples", TIMEOUT, || samples(at, host).len() >= 7);
    drop(prometheus);
    let before = shown(&setup, "up", "host").len();
    let last = eventually("four scrapes during the outage", TIMEOUT, || {
        let points = shown(&setup, "up", "host");
        points.last().filter(|_| points.len() >= before + 4).map(|(at_ms, _)| *at_ms)
    });
    gateway.kill();
    let gateway: Gateway = setup.start();
    let _prometheus = Prometheus::start(&binary, &dir, "{}", at);
    // The local view reloads its window after a restart.
    let all = |job: &str| shown(&setup, "up", job).iter().any(|(at_ms, _)| *at_ms >= last);
    eventually("the local view has the last samples", TIMEOUT, || all("host") && all("bulkhead"));
    // Samples are ordered per target only, so wait for both targets.
    let arrived =
        |job: &str| samples(at, &format!(r#"up{{cluster="c1",job="{job}"}}"#)).iter().any(|(at_ms, _)| *at_ms >= last);
    eventually("all records arrive", TIMEOUT, || arrived("host") && arrived("bulkhead"));
    for (name, job) in [("up", "host"), ("up", "bulkhead"), ("node_load1", "host"), ("bulkhead_wal_bytes", "bulkhead")]
    {
        let ours: Vec<_> = shown(&setup, name, job).into_iter().filter(|(at_ms, _)| *at_ms <= last).collect();
        let more = if name == "bulkhead_wal_bytes" { r#",signal="metrics""# } else { "" };
        let theirs = samples(at, &format!(r#"{name}{{cluster="c1",job="{job}"{more}}}"#));
        assert!(
            ours.len() >= 8 && !theirs.is_empty(),
            "{name} of {job}: too few samples: {} in the gateway, {} in Prometheus",
            ours.len(),
            theirs.len()
        );
        if more.is_empty() {
            let missing: Vec<_> = ours.iter().filter(|sample| !theirs.contains(sample)).collect();
            assert!(missing.is_empty(), "{name} of {job}: {missing:?} are not in {theirs:?}");
        }
    }
    let ledger = gateway.destination("remote_write", "prometheus");
    assert!(ledger.adds_up() && ledger.quarantined + ledger.dropped + ledger.damaged == 0, "{ledger:?}");
}
