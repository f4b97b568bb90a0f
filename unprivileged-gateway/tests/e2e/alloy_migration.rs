//! Tests that the two Alloy files of a deployment convert to valid configurations, which start with Alloy's command
//! line and deliver data.

use crate::cluster::{Member, names};
use e2e::gateway::{READY_MAX, Setup};
use e2e::load::{Load, missing_lines, pods, sink};
use e2e::probe::{ProbeSetup, missing};
use e2e::{binary, eventually, free_port, skip, workspace};
use loadgen::sink::Sink;
use loadgen::targets::{self, Targets};
use loadgen::{Protocol, Signal};
use serde_json::json;
use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
/// The directory in which converted files expect secrets.
const SECRETS: &str = "/etc/bulkhead/secrets";

/// Returns an Alloy file of the deployment with its backends replaced by the sink.
fn deployed(name: &str, sink: &Sink) -> String {
    let path = workspace().join("unprivileged-gateway/convert/tests/alloy").join(name);
    let open =
        |listener: Option<std::net::SocketAddr>| listener.expect("the sink should have this listener").to_string();
    let loki = open(sink.loki);
    let series = open(sink.remote_write);
    let profiles = open(sink.pyroscope);
    fs::read_to_string(path)
        .expect("read the file")
        .replace("loki-gateway.monitoring.svc", &loki)
        .replace("prometheus.monitoring.svc:9090", &series)
        .replace("mimir-gateway.monitoring.svc", &series)
        .replace("tempo.monitoring.svc:4317", &open(sink.otlp_grpc))
        .replace("pyroscope.monitoring.svc:4040", &profiles)
}

/// Runs the gateway binary, and returns its exit code and all its output.
fn run_gateway(arguments: &[&str]) -> (Option<i32>, String) {
    let done = Command::new(binary("gateway")).args(arguments).output().expect("run the command");
    (done.status.code(), String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned())
}

fn path_str(path: &Path) -> &str {
    path.to_str().expect("the path should be UTF-8")
}

/// Converts an Alloy file, writes the secrets that the report lists, and checks the result. Returns the new file.
fn convert(dir: &Path, alloy: &str, code: i32) -> PathBuf {
    let [old, new, report] = ["config.alloy", "gateway.yaml", "report.md"].map(|name| dir.join(name));
    fs::write(&old, alloy).expect("write the file");
    let (exit, text) = run_gateway(&[
        "convert",
        "--from",
        "alloy",
        path_str(&old),
        "--output",
        path_str(&new),
        "--report",
        path_str(&report),
    ]);
    assert_eq!(exit, Some(code), "{text}");
    let report = fs::read_to_string(report).expect("read the file");
    let secrets = dir.join("secrets");
    fs::create_dir_all(&secrets).expect("create the directory");
    for (at, _) in report.match_indices(SECRETS) {
        let name = report[at + SECRETS.len() + 1..].split('`').next().expect("the report should name the secret");
        fs::write(secrets.join(name), "a secret of sixteen characters\n").expect("write the file");
    }
    let yaml = fs::read_to_string(&new).expect("read the file").replace(SECRETS, path_str(&secrets));
    fs::write(&new, yaml).expect("write the file");
    let (exit, text) = run_gateway(&["check", "--offline", "-c", path_str(&new)]);
    assert!(exit == Some(0) && text.ends_with(": valid\n"), "{text}");
    new
}

/// Returns the command line of Alloy's chart, with the converted file in place of the original.
fn alloy_command_line(setup: &Setup, file: &Path) -> Vec<String> {
    let words = [
        path_str(&binary("gateway")).to_owned(),
        "run".to_owned(),
        path_str(file).to_owned(),
        format!("--storage.path={}", setup.storage.display()),
        format!("--server.http.listen-addr={}", setup.http),
        "--server.http.ui-path-prefix=/".to_owned(),
        "--disable-reporting".to_owned(),
        "--stability.level=generally-available".to_owned(),
        // The harness reads the status without a token.
        "--set=http.auth=none".to_owned(),
    ];
    words.to_vec()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn alloys_gateway_is_converted_and_passes_logs_traces_and_series() {
    let sink = sink().await;
    let setup = Setup::default();
    let alloy = deployed("gateway.alloy", &sink)
        .replace("0.0.0.0:4317", &setup.grpc.to_string())
        .replace("0.0.0.0:4318", &setup.otlp_http.to_string())
        .replace("histograms.demo.svc:8080", &setup.http.to_string())
        .replace("\"15s\"", "\"1s\"");
    let file = convert(setup.scratch.path(), &alloy, 0);
    let mut gateway = setup.spawn(&alloy_command_line(&setup, &file));
    gateway.wait_ready(READY_MAX);
    for (protocol, signal) in [(Protocol::Grpc, Signal::Logs), (Protocol::Http, Signal::Traces)] {
        Load::new(&setup, protocol, signal).records(2_000).send().await.assert_complete_and_once(&sink);
    }
    eventually("series of the listed target", TIMEOUT, || sink.series(|series| series.counts.series) > 0);
    for name in ["prometheus", "mimir"] {
        eventually("each destination receives series", TIMEOUT, || gateway.destination("remote_write", name).sent > 0);
    }
    let log = fs::read_to_string(setup.stderr_path()).expect("read the process log");
    assert!(log.contains("`--storage.path` is an Alloy flag") && log.contains("write `--storage DIR`"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_converted_gateway_on_alloys_address_requires_the_generated_token() {
    let sink = sink().await;
    let setup = Setup::default();
    let alloy = deployed("gateway.alloy", &sink)
        .replace("0.0.0.0:4317", &setup.grpc.to_string())
        .replace("0.0.0.0:4318", &setup.otlp_http.to_string())
        .replace("histograms.demo.svc:8080", &setup.http.to_string());
    let line = [
        path_str(&binary("gateway")).to_owned(),
        "run".to_owned(),
        path_str(&convert(setup.scratch.path(), &alloy, 0)).to_owned(),
        format!("--storage.path={}", setup.storage.display()),
        format!("--server.http.listen-addr=0.0.0.0:{}", setup.http.port()),
        "--set=kubernetes.api=off".to_owned(),
    ];
    let mut gateway = setup.spawn(&line);
    gateway.wait_ready(READY_MAX);

    let status = |path: &str, headers: &[(&str, &str)]| {
        e2e::http::request(setup.http, "GET", path, headers, &[]).expect("send the HTTP request").status
    };
    let token = fs::read_to_string(setup.storage.join("token")).expect("read the token");
    assert_eq!(status("/api/v1/status", &[]), 401);
    assert_eq!(status("/api/v1/status", &[("authorization", &format!("Bearer {}", token.trim()))]), 200);
    assert_eq!(status("/metrics", &[]), 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stages_behind_the_loki_exporter_act_on_its_entries() {
    let sink = sink().await;
    let setup = Setup::default();
    let alloy = r#"
        otelcol.receiver.otlp "in" {
            http { endpoint = "LISTEN" }
            output { logs = [otelcol.exporter.loki.entries.input] }
        }
        otelcol.exporter.loki "entries" { forward_to = [loki.process.edit.receiver] }
        loki.process "edit" {
            stage.match {
                selector = "{job=\"health\"}"
                action = "drop"
            }
            stage.static_labels { values = { stream = "otel" } }
            stage.label_drop { values = ["exporter", "job"] }
            stage.replace {
                expression = "token=(\\w+)"
                replace = "***"
            }
            stage.json { expressions = { name = "resources.\"service.name\"" } }
            stage.labels { values = { app = "name" } }
            forward_to = [loki.write.out.receiver]
        }
        loki.write "out" {
            endpoint { url = "http://LOKI/loki/api/v1/push" }
        }"#;
    let loki = sink.loki.expect("the sink should have this listener").to_string();
    let file =
        convert(setup.scratch.path(), &alloy.replace("LISTEN", &setup.otlp_http.to_string()).replace("LOKI", &loki), 0);
    let mut gateway = setup.spawn(&alloy_command_line(&setup, &file));
    gateway.wait_ready(READY_MAX);

    let text = |key: &str, value: &str| json!([{ "key": key, "value": { "stringValue": value } }]);
    let record = json!({ "body": { "stringValue": "paid" }, "attributes": text("url", "/pay?token=abc") });
    let scopes = json!([{ "logRecords": [record] }]);
    let of = |service| json!({ "resource": { "attributes": text("service.name", service) }, "scopeLogs": scopes });
    let request = json!({ "resourceLogs": [of("health"), of("cart")] }).to_string();
    let headers = [("content-type", "application/json")];
    let response = e2e::http::request(setup.otlp_http, "POST", "/v1/logs", &headers, request.as_bytes());
    assert_eq!(response.expect("send the HTTP request").status, 200);

    let ledger = || gateway.destination("loki", "out");
    eventually("both records have an outcome", TIMEOUT, || ledger().accepted == 2 && ledger().waiting == 0);
    assert!(ledger().adds_up() && ledger().sent == 1, "{:?}", ledger());
    let [entry] = &sink.recent()[..] else { panic!("one entry should arrive") };
    assert_eq!(entry["labels"], r#"{app="cart", stream="otel"}"#);
    assert_eq!(
        entry["line"],
        r#"{"body":"paid","attributes":{"url":"/pay?token=***"},"resources":{"service.name":"cart"}}"#
    );
}

/// The number of targets in the cluster, and of series per target.
const TARGETS: usize = 12;
const SERIES: usize = 10;
/// The number of series that every scrape adds: `up` and four that begin with `scrape_`.
const REPORT_SERIES: usize = 5;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn alloys_gateway_is_converted_and_two_replicas_share_the_targets() {
    let sink = sink().await;
    let options = targets::Options { count: TARGETS, series: SERIES, ..targets::Options::default() };
    let fixture = Targets::start(options).await.expect("start the test server");
    let listed: Vec<String> =
        fixture.generated().map(|at| format!("{{ __address__ = \"{at}\", app = \"histograms\" }}")).collect();
    let written = "{\n\t\t__address__ = \"histograms.demo.svc:8080\",\n\t\tapp         = \"histograms\",\n\t}";
    let alloy = deployed("gateway.alloy", &sink).replace("\"15s\"", "\"1s\"");
    assert!(alloy.contains(written), "the Alloy file does not list the expected target");
    let alloy = alloy.replace(written, &listed.join(", "));
    let page = |port| SocketAddr::from(([127, 0, 0, 1], port));
    let listeners = [page(free_port()), page(free_port())];
    let start = |n: usize| {
        let setup = Setup { name: format!("n{}", n + 1), http: listeners[n], ..Setup::default() };
        let alloy = alloy
            .replace("0.0.0.0:4317", &setup.grpc.to_string())
            .replace("0.0.0.0:4318", &setup.otlp_http.to_string());
        let mut line = alloy_command_line(&setup, &convert(setup.scratch.path(), &alloy, 0));
        // As in Alloy's chart, members gossip over the admin port.
        line.push("--cluster.enabled=true".to_owned());
        line.push(format!("--cluster.join-addresses={}", listeners[1 - n]));
        line.push(format!("--cluster.node-name={}", setup.name));
        line.extend(["--set", "cluster.transport=http"].map(str::to_owned));
        Member { gateway: setup.spawn(&line), setup }
    };
    let mut members = [start(0), start(1)];
    for member in &mut members {
        member.wait();
    }
    let all = names(&members);
    eventually("both members see each other", TIMEOUT, || members.iter().all(|member| member.sees() == all));
    let wanted: BTreeSet<String> = fixture.generated().map(|at| format!("http://{at}/metrics")).collect();
    eventually("each target has one owner, and each member has targets", TIMEOUT, || {
        let lists = members.each_ref().map(Member::scraped_urls);
        let requested: BTreeSet<String> = lists.iter().flatten().cloned().collect();
        let once = lists.iter().map(Vec::len).sum::<usize>() == TARGETS;
        once && requested == wanted && lists.iter().all(|list| !list.is_empty())
    });
    eventually("every series of every target", TIMEOUT, || {
        sink.series(|series| series.counts.series) == (TARGETS * (SERIES + REPORT_SERIES)) as u64
    });
    for member in &members {
        let load = Load::new(&member.setup, Protocol::Grpc, Signal::Logs).records(1_000);
        load.send().await.assert_complete_and_once(&sink);
        eventually("the member sends series", TIMEOUT, || member.gateway.destination("remote_write", "mimir").sent > 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn alloys_collector_is_converted_and_passes_pod_logs_and_profiles() {
    if let Some(why) = missing() {
        return skip("a converted collector", &why);
    }
    let sink = sink().await;
    let setup = Setup::default();
    let mut probe = ProbeSetup::default();
    probe.arguments = vec!["--window".into(), "1s".into()];
    let _probe = probe.start();
    // This host has no pods, so its other processes are profiled too.
    let alloy = deployed("collector.alloy", &sink).replace("sample_rate", "targets_only = false\nsample_rate");
    // The profiler gets its targets without rules, and that connection is not verified.
    let file = convert(setup.scratch.path(), &alloy, 4);
    let mut line = alloy_command_line(&setup, &file);
    line.extend(["--set".to_owned(), format!("probe.socket={}", probe.socket().display())]);
    let mut gateway = setup.spawn(&line);
    gateway.wait_ready(READY_MAX);
    let pods = pods(&probe.log_root, 2, 1_000);
    eventually("a profile arrives", TIMEOUT, || !sink.profiles().by_id.is_empty());
    let written = pods.stop();
    eventually("every line of every pod", TIMEOUT, || missing_lines(&sink, &written) == 0);
    let lines = sink.recent();
    let labelled = |line: &&serde_json::Value| {
        let text = line.to_string();
        ["namespace", "pod", "container", "job", "cluster"].iter().all(|label| text.contains(label))
    };
    assert!(lines.iter().any(|line| labelled(&line)), "{:?}", lines.first());
}
