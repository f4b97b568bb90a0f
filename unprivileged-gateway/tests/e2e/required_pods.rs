//! Tests that records wait for their pod if a rule depends on it, whatever is wrong with the API server.

use crate::log_files::setups;
use crate::log_records::received;
use crate::node_logs::now_text;
use e2e::gateway::{Gateway, Setup};
use e2e::load::sink;
use e2e::probe::missing;
use e2e::{eventually, free_address, http, skip};
use loadgen::kube::{Api, Options, generate};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::task::block_in_place;

const TIMEOUT: Duration = Duration::from_secs(60);
const REDACT: &str =
    "process: [ { name: secrets, signal: logs, where: { team: red }, redact: { line: no stock, with: HIDDEN } } ]\n";

fn kubernetes(api: SocketAddr, more: &str) -> String {
    format!("kubernetes: {{ api: 'http://{api}', metadata: [ {{ name: team, from: [ pod.label.team ] }} ], {more} }}\n")
}

/// Returns a pod whose address is that of the test process. The rule spares its lines only if the pod is known.
fn pod(at: usize) -> Value {
    let mut pod = generate::pod(at);
    pod["metadata"]["labels"]["team"] = "blue".into();
    pod["status"]["podIP"] = "127.0.0.1".into();
    pod["status"]["podIPs"] = json!([{ "ip": "127.0.0.1" }]);
    pod
}

fn send(setup: &Setup) -> u16 {
    send_with(setup, &json!([]))
}

fn send_with(setup: &Setup, attributes: &Value) -> u16 {
    let scopes = json!([{ "logRecords": [{ "body": { "stringValue": "no stock" } }] }]);
    let body = json!({ "resourceLogs": [{ "resource": { "attributes": attributes }, "scopeLogs": scopes }] });
    let headers = [("content-type", "application/json")];
    http::request(setup.otlp_http, "POST", "/v1/logs", &headers, body.to_string().as_bytes()).expect("send").status
}

/// The gateway is not ready while it waits for the first list.
fn start_unready(setup: &Setup) -> Gateway {
    let gateway = setup.spawn(&setup.command());
    let says_why = || http::get(setup.http, "/-/ready").is_ok_and(|it| it.text().contains("on which a rule depends"));
    eventually("the gateway says that it waits", TIMEOUT, says_why);
    gateway
}

fn lines(records: &[Value]) -> Vec<&str> {
    records.iter().filter_map(|record| record["line"].as_str()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn lines_wait_in_their_files_for_the_first_list_and_for_a_watch_that_has_died_silently() {
    if let Some(why) = missing() {
        return skip("pod logs that wait for their pods", &why);
    }
    let sink = sink().await;
    let (mut setup, probe) = setups(&sink, "{ pods: {} }");
    let listen = free_address();
    setup.extra += &(kubernetes(listen, "") + REDACT);
    let write = |at: usize| {
        let metadata = pod(at)["metadata"].take();
        let name = ["namespace", "name", "uid"].map(|key| metadata[key].as_str().unwrap_or_default()).join("_");
        let directory = probe.log_root.join(name).join("app");
        std::fs::create_dir_all(&directory).expect("create the directory");
        let line = format!("{} stdout F {at}: no stock\n", now_text());
        std::fs::write(directory.join("0.log"), line).expect("write the file");
    };
    write(1);
    let _running = block_in_place(|| (probe.start(), start_unready(&setup)));
    let has_waited = || setup.metric("bulkhead_kubernetes_pod_wait_seconds", "") >= Some(5.0);
    block_in_place(|| eventually("the wait is reported", TIMEOUT, has_waited));
    assert_eq!(sink.recent().len(), 0);

    let api = Api::start(Options { listen, ..Options::default() }).await.expect("start the test server");
    api.apply(pod(1)).expect("apply the pod");
    block_in_place(|| {
        assert_eq!(lines(&received(&sink, 1)), ["1: no stock"]);
        eventually("the watch is open", TIMEOUT, || api.bookmarks() > 0);
        api.silence_watches();
        api.apply(pod(2)).expect("apply the pod");
        write(2);
        // This pod has been deleted, and must not hold the others up.
        write(3);
        assert_eq!(lines(&received(&sink, 3)), ["1: no stock", "2: no stock", "3: HIDDEN"]);
    });
    assert_eq!(setup.metric("bulkhead_kubernetes_pod_wait_seconds", ""), Some(0.0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sender_is_refused_until_the_api_has_said_whether_it_is_a_pod() {
    let sink = sink().await;
    let listen = free_address();
    let setup = Setup { extra: kubernetes(listen, "") + REDACT, ..Setup::default() }.loki("logs", sink.loki, "");
    let gateway = block_in_place(|| start_unready(&setup));
    assert_eq!(block_in_place(|| send(&setup)), 503);
    let api = Api::start(Options { listen, ..Options::default() }).await.expect("start the test server");
    block_in_place(|| {
        eventually("the watch is open", TIMEOUT, || gateway.ready() && api.bookmarks() > 0);
        api.silence_watches();
        api.apply(pod(1)).expect("apply the pod");
        eventually("the line is accepted", TIMEOUT, || send(&setup) == 200);
        assert_eq!(lines(&received(&sink, 1)), ["no stock"]);
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn one_absent_pod_of_a_forwarder_says_nothing_about_its_next_one() {
    let sink = sink().await;
    let listen = free_address();
    let api = Api::start(Options { listen, ..Options::default() }).await.expect("start the test server");
    let setup = Setup { extra: kubernetes(listen, "") + REDACT, ..Setup::default() }.loki("logs", sink.loki, "");
    let is_accepted = |at: usize| {
        let uid = json!([{ "key": "k8s.pod.uid", "value": { "stringValue": pod(at)["metadata"]["uid"] } }]);
        send_with(&setup, &uid) == 200
    };
    block_in_place(|| {
        let _running = setup.start();
        eventually("the line of a deleted pod is accepted", TIMEOUT, || is_accepted(1));
        eventually("the watch is open", TIMEOUT, || api.bookmarks() > 0);
        api.silence_watches();
        api.apply(pod(2)).expect("apply the pod");
        eventually("the line of a new pod is accepted", TIMEOUT, || is_accepted(2));
        let received = received(&sink, 2);
        let mut lines = lines(&received);
        lines.sort_unstable();
        assert_eq!(lines, ["HIDDEN", "no stock"]);
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spans_wait_if_the_tenant_of_their_metrics_depends_on_the_pod() {
    let extra = kubernetes(free_address(), "") + "span_metrics: {}\n";
    let by_namespace = "tenant: { from: [ namespace ], default: platform }";
    let send = format!("remote_write: {{ mimir: {{ url: 'http://{}/push', {by_namespace} }} }}", free_address());
    let setup = Setup { extra, send, ..Setup::default() };
    let span = json!({ "traceId": "ab".repeat(16), "spanId": "cd".repeat(8), "name": "GET /" });
    let body = json!({ "resourceSpans": [{ "scopeSpans": [{ "spans": [span] }] }] }).to_string();
    block_in_place(|| {
        let _running = start_unready(&setup);
        let headers = [("content-type", "application/json")];
        let response = http::request(setup.otlp_http, "POST", "/v1/traces", &headers, body.as_bytes()).expect("send");
        assert_eq!(response.status, 503);
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn nothing_waits_without_such_a_rule_or_after_the_limit() {
    let unrelated = "process: [ { name: all, signal: logs, where: { level: info }, redact: { line: x, with: y } } ]\n";
    let view = "local_view: {}\n";
    let free = Setup { extra: kubernetes(free_address(), "") + unrelated + view, ..Setup::default() };
    let limited = Setup { extra: kubernetes(free_address(), "wait_for_pods: 6s") + REDACT + view, ..Setup::default() };
    block_in_place(|| {
        let _running = [&free, &limited].map(|setup| setup.spawn(&setup.command()));
        for setup in [&free, &limited] {
            let is_reported = || setup.metric("bulkhead_kubernetes_without_pods", "") == Some(1.0);
            eventually("the gateway says that it runs without pods", TIMEOUT, || {
                http::get(setup.http, "/-/live").is_ok() && is_reported()
            });
            assert_eq!(send(setup), 200);
        }
    });
}
