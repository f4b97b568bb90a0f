//! Tests that a release sends the held-back records once, to the destinations that allow it, and changes no other
//! number.

use super::backend::Backend;
use super::{PUSH, TIMEOUT, attributes, finished, post};
use crate::edge::Certificates;
use crate::leave::sees_both;
use e2e::gateway::Setup;
use e2e::probe::{ProbeSetup, missing};
use e2e::{eventually, free_address, free_port, http, now_ms, skip};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;
use tokio::task::block_in_place;

pub(super) const SPANS: &str = "/v1/traces";
pub(super) const HOLDS_DEBUG: &str = "where: { level: { not: debug } }, release_ignores: [ level ]";
pub(super) const OTLP: &str = "signals: [ traces ], protocol: http, compression: none";
const HOLDS_SPANS: &str = "where: { trace_percent: { lt: 0 } }, release_ignores: [ trace_percent ]";
const HOUR_MS: u64 = 3_600_000;

pub(super) fn retaining() -> Setup {
    Setup { storage_more: "retain: { logs: 1h, traces: 1h }".into(), ..Setup::default() }
}

pub(super) fn trace(number: u32) -> String {
    format!("{number:032x}")
}

/// Returns the resource of a pod, which is named `NAMESPACE/POD`. Its service has the pod's name.
pub(super) fn resource(pod: &str) -> Value {
    let (namespace, pod) = pod.split_once('/').expect("a pod has a namespace");
    let names = [("k8s.namespace.name", namespace), ("k8s.pod.name", pod), ("service.name", pod)];
    json!({ "attributes": attributes(&names) })
}

/// Sends lines, each with its level, its marker, the number of its trace and its age.
pub(super) fn log(to: &Setup, pod: &str, lines: &[(&str, &str, u32, u64)]) {
    let record = |&(level, marker, number, age_ms): &(&str, &str, u32, u64)| {
        let body = json!({ "stringValue": format!("<<{marker}>>") });
        let time = (now_ms() - age_ms) * 1_000_000;
        json!({ "severityText": level, "body": body, "traceId": trace(number), "timeUnixNano": time.to_string() })
    };
    let scopes = json!([{ "logRecords": lines.iter().map(record).collect::<Vec<_>>() }]);
    post(to, "/v1/logs", "", &json!({ "resourceLogs": [{ "resource": resource(pod), "scopeLogs": scopes }] }));
}

/// Sends one span of each trace. Its marker is the pod and the number of the trace.
fn spans(to: &Setup, pod: &str, traces: impl IntoIterator<Item = u32>) {
    let time = (now_ms() * 1_000_000).to_string();
    let span = |number| {
        json!({
            "traceId": trace(number), "spanId": format!("{:016x}", pod.len()), "name": format!("<<{pod} {number}>>"),
            "kind": 2, "status": { "code": 2 }, "startTimeUnixNano": time, "endTimeUnixNano": time,
        })
    };
    let scopes = json!([{ "spans": traces.into_iter().map(span).collect::<Vec<_>>() }]);
    post(to, SPANS, "", &json!({ "resourceSpans": [{ "resource": resource(pod), "scopeSpans": scopes }] }));
}

/// Runs `gateway release`, and returns the numbers of log lines and spans.
#[track_caller]
pub(super) fn release(at: &Setup, arguments: &str) -> (u64, u64) {
    let words: Vec<&str> = ["release", "--format", "json"].into_iter().chain(arguments.split(' ')).collect();
    let response: Value = serde_json::from_str(&at.run_ok(&words)).expect("the output should be JSON");
    ["logs", "spans"].map(|key| response[key].as_u64().expect("a number")).into()
}

#[track_caller]
pub(super) fn receives(backend: &Backend, path: &str, expected: &[&str]) {
    let received = eventually("the records arrive", TIMEOUT, || {
        Some(backend.received(path)).filter(|received| received.len() >= expected.len())
    });
    assert_eq!(received, expected);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_release_survives_an_outage_and_a_kill_and_reaches_only_its_own_team_once() {
    let [shop, errors, archive] = [(); 3].map(|()| Backend::start());
    let team = "where: { namespace: shop, level: { not: debug } }, release_ignores: [ level ], \
        tenant: { from: [ pod ], default: rest }";
    let mut setup = retaining().loki("shop", Some(shop.address), team).loki("archive", Some(archive.address), "");
    setup = setup.loki("errors", Some(errors.address), "where: { level: error }");
    setup.shards = 2;
    setup.extra = "local_view: {}\n".into();
    block_in_place(|| {
        let gateway = setup.start();
        let lines = [("INFO", "a", 1, 0), ("DEBUG", "b", 1, 0), ("DEBUG", "c", 2, 0), ("DEBUG", "old", 2, HOUR_MS)];
        log(&setup, "shop/web", &lines);
        log(&setup, "shop/cart", &[("DEBUG", "d", 1, 0), ("DEBUG", "e", 2, 0)]);
        log(&setup, "office/web", &[("DEBUG", "secret", 1, 0)]);
        finished(&gateway, "loki", "archive", 7);
        assert_eq!(finished(&gateway, "loki", "shop", 7).unwanted, 6);
        for tenant in ["web", "cart"] {
            shop.respond(tenant, 503);
        }
        let by_trace = format!("--trace {}", trace(1));
        assert_eq!(release(&setup, &format!("{by_trace} --dry-run")), (2, 0));
        let printed = setup.run_ok(&["release", "--trace", &trace(1)]);
        assert_eq!(printed, "released 2 log lines to loki/shop\nsearched 1 of 1 node\n");
        assert_eq!(gateway.destination("loki", "shop").waiting, 2);
        assert_eq!(setup.metric("bulkhead_released_records_total", ""), Some(2.0));
        assert_eq!(setup.metric("bulkhead_accepted_records_total", "logs"), Some(7.0));
        assert_eq!(finished(&gateway, "loki", "archive", 9).sent, 7);
        gateway.kill();

        for tenant in ["web", "cart"] {
            shop.respond(tenant, 200);
        }
        let gateway = setup.start();
        assert_eq!(release(&setup, &by_trace), (0, 0));
        assert_eq!(release(&setup, "--pod web --around now"), (1, 0));
        receives(&shop, PUSH, &["cart d", "web a", "web b", "web c"]);
        log(&setup, "shop/web", &[("ERROR", "last", 3, 0)]);
        receives(&errors, PUSH, &["- last"]);
        let everything = ["- a", "- b", "- c", "- d", "- e", "- last", "- old", "- secret"];
        receives(&archive, PUSH, &everything);
        assert_eq!(setup.run_ok(&["logs", "--since", "all"]).matches("<<").count(), everything.len());
        let viewed = || http::get(setup.http, "/api/v1/logs?from_ms=0").expect("query the view").text();
        let viewed =
            eventually("the view has all lines", TIMEOUT, || Some(viewed()).filter(|all| all.contains("last")));
        assert_eq!(viewed.matches("<<b>>").count(), 1);
        assert!(gateway.destination("loki", "shop").adds_up());
        setup.run_ok(&["wal", "replay", "loki/archive"]);
        assert_eq!(archive.count(), 2 * everything.len(), "a replay must not send the copies for another destination");

        let refused = setup.run(&["release", "--trace", &trace(1), "--destination", "loki/errors"]);
        let message = String::from_utf8_lossy(&refused.stderr);
        assert!(message.contains("no destination named loki/errors has `hold_back` or"), "{message}");
        assert_eq!(refused.status.code(), Some(1));
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_share_of_the_traces_is_sent_whole_and_a_release_adds_another_without_counting_it_again() {
    let sampled = Backend::start();
    let keys = format!("{OTLP}, where: {{ trace_percent: {{ lt: 25 }} }}, release_ignores: [ trace_percent ]");
    let mut setup = retaining().otlp("tempo", Some(sampled.address), &keys);
    setup.extra = "local_view: {}\n".into();
    // The local view gets its figures from the analysis that also produces span metrics.
    let counted_before = |marker: &str| {
        spans(&setup, &format!("shop/{marker}"), [1_000]);
        eventually("the last span is counted", TIMEOUT, || {
            let response = http::get(setup.http, "/api/v1/services").ok()?.json();
            let failed = |name: &str| {
                let service = response["services"].as_array()?.iter().find(|service| service["name"] == name)?;
                service["error_trend"].as_array()?.iter().map(Value::as_u64).sum::<Option<u64>>()
            };
            failed(marker).filter(|failed| *failed > 0).and(failed("cart"))
        })
    };
    block_in_place(|| {
        let gateway = setup.start();
        for pod in ["shop/web", "shop/cart"] {
            spans(&setup, pod, 1..=200);
        }
        let sent = finished(&gateway, "otlp", "tempo", 400).sent;
        let times = |number: u32| sampled.received(SPANS).iter().filter(|s| s.ends_with(&format!(" {number}"))).count();
        assert!((60..140).contains(&sent) && (1..=200).all(|number| times(number) != 1), "{sent} spans were sent");
        let [held, kept] = [0, 2].map(|count| (1..=200).find(|number| times(*number) == count).expect("a trace"));
        assert_eq!(release(&setup, &format!("--trace {}", trace(kept))), (0, 0));
        assert_eq!(release(&setup, &format!("--trace {}", trace(held))), (0, 2));
        assert_eq!((finished(&gateway, "otlp", "tempo", 402).sent, times(held)), (sent + 2, 2));
        assert_eq!(setup.run_ok(&["traces", &trace(held)]).matches("<<shop/cart").count(), 1);
        assert_eq!(counted_before("first"), 200);
        assert!(gateway.terminate().0.success());
        let _gateway = setup.start();
        assert_eq!(counted_before("second"), 200);
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn what_an_edge_releases_passes_the_where_of_its_core_and_skips_its_other_core() {
    let backend = Backend::start();
    let other_backend = Backend::start();
    let addresses = [free_address(), free_address()];
    let mut core = retaining().loki("logs", Some(backend.address), HOLDS_DEBUG);
    let mut other = Setup::default().loki("logs", Some(other_backend.address), "");
    let certificates = Certificates::new(&core);
    let server = certificates.tls("core");
    let client = certificates.tls("edge");
    [core.receive, other.receive] = addresses.map(|at| format!("edge: {{ listen: '{at}', {server} }}"));
    let [first, second] = addresses.map(|at| format!("endpoint: '{at}', {client}"));
    let send = format!("edge: {{ core: {{ {first}, allow_queries: true, {HOLDS_DEBUG} }}, other: {{ {second} }} }}");
    let edge = Setup { name: "edge".into(), send, ..retaining() };
    block_in_place(|| {
        let _core = core.start();
        let _other = other.start();
        let gateway = edge.start();
        log(&edge, "shop/web", &[("INFO", "a", 1, 0), ("DEBUG", "b", 1, 0), ("DEBUG", "c", 2, 0)]);
        receives(&backend, PUSH, &["- a"]);
        let by_trace = format!("--trace {}", trace(1));
        let preview = || core.run(&["release", "--trace", &trace(1), "--dry-run"]).stdout;
        eventually("the edge accepts queries", TIMEOUT, || {
            preview().starts_with(b"would release 1 log line to edge/core")
        });
        assert_eq!(release(&core, &by_trace), (1, 0));
        receives(&backend, PUSH, &["- a", "- b"]);
        assert_eq!(release(&core, &by_trace), (0, 0));
        assert_eq!(core.run_ok(&["logs"]).matches("<<b>>").count(), 1);
        assert_eq!(finished(&gateway, "edge", "other", 4).sent, 3);
        receives(&other_backend, PUSH, &["- a", "- b", "- c"]);
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn pushed_lines_and_the_lines_of_pods_are_released() {
    if let Some(why) = missing() {
        return skip("releases of pod logs", &why);
    }
    let backend = Backend::start();
    let pushes = free_address();
    let mut probe = ProbeSetup::default();
    probe.arguments = vec!["--no-cpu".into()];
    let mut setup = retaining().loki("logs", Some(backend.address), HOLDS_DEBUG);
    setup.receive = format!("loki: {{ listen: '{pushes}' }}");
    setup.extra = format!("probe: {{ socket: {} }}\nlogs: {{ pods: {{}} }}\n", probe.socket().display());
    let directory = probe.log_root.join("shop_web_0d1c2b3a-0000-4000-8000-00000000abcd/web");
    let lines = ["10:00:00Z stdout P DEBUG <<fi", "10:00:00Z stdout F le>>", "11:00:00Z stdout F DEBUG <<later>>"];
    let text: String = lines.iter().map(|line| format!("2025-12-26T{line}\n")).collect();
    fs::create_dir_all(&directory).and_then(|()| fs::write(directory.join("0.log"), text)).expect("write the file");
    block_in_place(|| {
        let _probe = probe.start();
        let gateway = setup.start();
        let line = json!([(now_ms() * 1_000_000).to_string(), format!("DEBUG <<pushed>> trace_id={}", trace(1))]);
        let body = json!({ "streams": [{ "stream": { "app": "a" }, "values": [line] }] }).to_string();
        let headers = [("content-type", "application/json")];
        let pushed = http::request(pushes, "POST", "/loki/api/v1/push", &headers, body.as_bytes());
        assert_eq!(pushed.expect("send the push").status, 204);
        finished(&gateway, "loki", "logs", 4);
        assert_eq!(release(&setup, &format!("--trace {}", trace(1))), (1, 0));
        assert_eq!(release(&setup, "--pod web --namespace shop --around 2025-12-26T10:01Z"), (1, 0));
        receives(&backend, PUSH, &["- file", "- pushed"]);
    });
}

/// Returns two members of a cluster that hold back debug lines and all spans.
pub(super) fn members(backend: &Backend) -> [Setup; 2] {
    let ports = [free_port(), free_port()];
    let keys = format!("{OTLP}, {HOLDS_SPANS}");
    [0, 1].map(|at| {
        let setup = retaining().loki("logs", Some(backend.address), HOLDS_DEBUG);
        let key = setup.scratch.path().join("key");
        fs::write(&key, "a key that both of them know").expect("write the key");
        let extra = format!(
            "cluster: {{ listen: '127.0.0.1:{}', join: [ '127.0.0.1:{}' ], key_file: {}, hand_over_port: 0, \
             join_timeout: 0s }}\n",
            ports[at],
            ports[1 - at],
            key.display()
        );
        Setup { name: format!("member-{at}"), extra, ..setup.otlp("tempo", Some(backend.address), &keys) }
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn the_successor_of_a_leaving_member_delivers_its_release_and_does_not_repeat_it() {
    let backend = Backend::start();
    let [stays, goes] = members(&backend);
    backend.respond("-", 503);
    block_in_place(|| {
        let _stays = stays.start();
        let mut leaving = goes.start();
        eventually("both members see each other", TIMEOUT, || sees_both(&stays).and(sees_both(&goes)));
        log(&goes, "shop/web", &[("INFO", "a", 1, 0), ("DEBUG", "b", 1, 0), ("DEBUG", "c", 2, 0)]);
        assert_eq!(release(&goes, &format!("--trace {} --scope node", trace(1))), (1, 0));
        goes.run_ok(&["leave"]);
        assert!(leaving.wait_exit(TIMEOUT).success());
        assert_eq!(release(&stays, "--pod web --around now --scope node"), (1, 0));
        backend.respond("-", 200);
        receives(&backend, PUSH, &["- a", "- b", "- c"]);
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn firing_alerts_release_the_records_of_all_members() {
    let backend = Backend::start();
    let [one, other] = members(&backend);
    let notify = |alerts: &[Value]| {
        let body = json!({ "version": "4", "status": "firing", "alerts": alerts }).to_string();
        let path = "/api/v1/release/alertmanager?window=1m";
        http::request(one.http, "POST", path, &[], body.as_bytes()).expect("send the notification")
    };
    let now = Command::new("date").args(["-u", "+%FT%T.%3NZ"]).output().expect("run date").stdout;
    let now = String::from_utf8_lossy(now.trim_ascii());
    let alert = |status: &str, labels: Value| json!({ "status": status, "labels": labels, "startsAt": now });
    let alerts = [
        alert("firing", json!({ "namespace": "shop", "pod": "web", "service": "kube-state-metrics" })),
        alert("firing", json!({ "namespace": "shop", "pod": "web", "alertname": "Another" })),
        alert("firing", json!({ "service": "mail" })),
        alert("firing", json!({ "trace_id": trace(7) })),
        alert("firing", json!({ "namespace": "shop" })),
        alert("resolved", json!({ "namespace": "shop", "pod": "cart" })),
    ];
    block_in_place(|| {
        let _one = one.start();
        let second = other.start();
        eventually("both members see each other", TIMEOUT, || sees_both(&one).and(sees_both(&other)));
        log(&one, "shop/web", &[("DEBUG", "a", 1, 0), ("DEBUG", "old", 1, 120_000)]);
        log(&other, "shop/web", &[("DEBUG", "b", 1, 0)]);
        log(&other, "office/web", &[("DEBUG", "other namespace", 1, 0)]);
        log(&other, "office/mail", &[("DEBUG", "c", 1, 0)]);
        for (to, pod) in [(&one, "shop/cart"), (&other, "shop/db")] {
            spans(to, pod, [7, 8]);
        }
        for (logs, spans) in [(3, 2), (0, 0)] {
            let response = notify(&alerts).json();
            let numbers = ["/released/logs", "/released/spans", "/selections", "/ignored"];
            assert_eq!(numbers.map(|at| response.pointer(at)?.as_u64()), [logs, spans, 3, 2].map(Some), "{response}");
        }
        receives(&backend, PUSH, &["- a", "- b", "- c"]);
        receives(&backend, SPANS, &["- shop/cart 7", "- shop/db 7"]);
        let many: Vec<Value> = (100..125).map(|n| alert("firing", json!({ "trace_id": trace(n) }))).collect();
        assert_eq!(notify(&many).json()["omitted"], 5);

        second.kill();
        let refused = notify(&alerts[..1]);
        assert!(refused.status == 503 && refused.text().contains("node member-1"), "{}", refused.text());
        let old = json!({ "status": "firing", "labels": { "service": "db" }, "startsAt": "2025-01-01T00:00:00Z" });
        assert_eq!(notify(&[old]).status, 200);
        assert_eq!(one.run(&["release", "--trace", &trace(7)]).status.code(), Some(69));
    });
}
