//! Tests that a real Prometheus has every host metric sample after an outage and a `kill -9` of either side.

use crate::shared;
use e2e::gateway::{Gateway, Setup};
use e2e::{free_port, http, skip, wait_for};
use serde_json::Value;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

struct Prometheus(Child);

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts `BULKHEAD_PROMETHEUS_BIN`, or else Debian's Prometheus, which `make test` unpacks and names in
/// `BULKHEAD_PROMETHEUS`.
fn start(dir: &Path, at: SocketAddr, scenario: &str) -> Option<Prometheus> {
    let named = ["BULKHEAD_PROMETHEUS_BIN", "BULKHEAD_PROMETHEUS"].into_iter().find_map(std::env::var_os);
    let Some(binary) = named.filter(|name| !name.is_empty()) else {
        skip(scenario, "BULKHEAD_PROMETHEUS is not set; `make test` unpacks one");
        return None;
    };
    fs::create_dir_all(dir).expect("create the directory");
    fs::write(dir.join("prometheus.yml"), "global: {}\n").expect("write the file");
    let log = fs::File::options().create(true).append(true).open(dir.join("log")).expect("open the log file");
    let second = log.try_clone().expect("duplicate the descriptor");
    let child = Command::new(&binary)
        .arg(format!("--config.file={}", dir.join("prometheus.yml").display()))
        .arg(format!("--storage.tsdb.path={}", dir.join("data").display()))
        .arg(format!("--web.listen-address={at}"))
        .args(["--web.enable-remote-write-receiver", "--enable-feature=native-histograms"])
        .stdin(Stdio::null())
        .stdout(second)
        .stderr(log)
        .spawn();
    let prometheus = Prometheus(child.unwrap_or_else(|e| panic!("{}: {e}", binary.display())));
    wait_for("Prometheus is ready", TIMEOUT, || http::get(at, "/-/ready").ok().filter(|a| a.status == 200));
    Some(prometheus)
}

/// Returns the time in Unix milliseconds and the value of every sample of the one series that a selector matches.
fn samples(at: SocketAddr, selector: &str) -> Vec<(i64, f64)> {
    let query: String = format!("{selector}[1h]").bytes().map(|b| format!("%{b:02X}")).collect();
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
async fn a_real_prometheus_has_every_sample_after_outages_and_kills_on_both_sides() {
    let _guard = shared().await;
    let scenario = "a_real_prometheus_has_every_sample_after_outages_and_kills_on_both_sides";
    let at = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let extra = format!(
        "scrape: {{ self: {{ interval: 1s }}, host: {{ interval: 1s }} }}
local_view: {{}}
send: {{ remote_write: {{ prometheus: {{ url: \"http://{at}/api/v1/write\", external_labels: {{ cluster: c1 }} }} }} }}
"
    );
    let setup = Setup { extra, ..Setup::default() };
    let dir = setup.scratch.path().join("prometheus");
    let Some(prometheus) = start(&dir, at, scenario) else { return };
    let gateway = setup.start();
    let host = r#"up{cluster="c1",job="host"}"#;
    wait_for("the first samples arrive", TIMEOUT, || (samples(at, host).len() >= 4).then_some(()));
    gateway.kill();
    let gateway = setup.start();
    wait_for("more samples", TIMEOUT, || (samples(at, host).len() >= 7).then_some(()));
    drop(prometheus);
    let before = shown(&setup, "up", "host").len();
    let last = wait_for("four scrapes during the outage", TIMEOUT, || {
        let points = shown(&setup, "up", "host");
        points.last().filter(|_| points.len() >= before + 4).map(|(at_ms, _)| *at_ms)
    });
    gateway.kill();
    let gateway: Gateway = setup.start();
    let _prometheus = start(&dir, at, scenario).expect("restart Prometheus");
    // The local view reloads its window after a restart.
    let all = |job: &str| shown(&setup, "up", job).iter().any(|(at_ms, _)| *at_ms >= last);
    wait_for("the local view has the last samples", TIMEOUT, || (all("host") && all("bulkhead")).then_some(()));
    // Samples are ordered per target only, so wait for both targets.
    let arrived =
        |job: &str| samples(at, &format!(r#"up{{cluster="c1",job="{job}"}}"#)).iter().any(|(at_ms, _)| *at_ms >= last);
    wait_for("all records arrive", TIMEOUT, || (arrived("host") && arrived("bulkhead")).then_some(()));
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
