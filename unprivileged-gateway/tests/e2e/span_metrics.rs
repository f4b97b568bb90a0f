//! Tests that spans and calls are each counted once in Prometheus, wherever and however they arrive.

use crate::edge::Certificates;
use e2e::gateway::Setup;
use e2e::load::sink;
use e2e::prometheus::{Prometheus, binary};
use e2e::{eventually, free_address, http};
use loadgen::sink::fault::Fault;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);
const SPANS: &str = "traces_span_metrics_calls_total";
const CALLS: &str = "traces_service_graph_request_total";
const SPAN_METRICS: &str = "span_metrics: { interval: 1s }\n";
/// No half expires during a test, however slow the machine is.
const SERVICE_GRAPH: &str = "service_graph: { interval: 1s, wait: 1m }\n";

/// Starts a Prometheus, and returns it with a gateway's settings that send to it.
pub(crate) fn prometheus(scenario: &str) -> Option<(Prometheus, Setup)> {
    let binary = binary(scenario)?;
    let at = free_address();
    let send = format!("remote_write: {{ prometheus: {{ url: \"http://{at}/api/v1/write\" }} }}");
    let setup = Setup { send, ..Setup::default() };
    Some((Prometheus::start(&binary, &setup.scratch.path().join("prometheus"), "{}", at), setup))
}

/// Sends one half of a call for each of these traces, and returns the status. `shop` is the client of `cart`.
fn send(to: &Setup, service: &str, traces: Range<u64>) -> u16 {
    let text = |key: &str, value: &str| json!({ "key": key, "value": { "stringValue": value } });
    let (kind, id, parent) = if service == "shop" { (3, 2, 1) } else { (2, 3, 2) };
    let span = |trace: u64| {
        json!({
            "traceId": format!("{:032x}", trace + 1), "spanId": format!("{id:016x}"),
            "parentSpanId": format!("{parent:016x}"), "name": "GET /items", "kind": kind,
            "startTimeUnixNano": "1000000000", "endTimeUnixNano": "1050000000", "attributes": [text("card", "4111")],
        })
    };
    let spans: Vec<Value> = traces.map(span).collect();
    let resource = json!({ "attributes": [text("service.name", service)] });
    let body = json!({ "resourceSpans": [{ "resource": resource, "scopeSpans": [{ "spans": spans }] }] }).to_string();
    let response =
        http::request(to.otlp_http, "POST", "/v1/traces", &[("content-type", "application/json")], body.as_bytes());
    response.expect("send the spans").status
}

pub(crate) fn value(prometheus: &Prometheus, expression: &str) -> f64 {
    let rows = prometheus.query(expression).expect("query Prometheus");
    rows.iter().filter_map(|row| row["value"][1].as_str()?.parse::<f64>().ok()).sum()
}

/// Waits until the sum of these series has reached `expected`, and checks that it is not above.
pub(crate) fn reaches(prometheus: &Prometheus, expression: &str, expected: u64) {
    let what = format!("{expression} is {expected}");
    let found =
        eventually(&what, TIMEOUT, || Some(value(prometheus, expression)).filter(|sum| *sum >= expected as f64));
    assert_eq!(found, expected as f64, "{expression}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_halves_of_calls_are_paired_across_members() {
    let Some((prometheus, first)) = prometheus("the_halves_of_calls_are_paired_across_members") else { return };
    let key = first.scratch.path().join("key");
    let seed = free_address();
    std::fs::write(&key, "a key that all members know").expect("write the key");
    let member = |n: usize, gossip: SocketAddr, sections: &str| {
        let cluster = format!("listen: '{gossip}', hand_over_port: 0, join: [ '{seed}' ], key_file: {}", key.display());
        let extra = format!("cluster: {{ {cluster} }}\n{sections}");
        Setup { name: format!("n{n}"), send: first.send.clone(), extra, ..Setup::default() }
    };
    let both = [SPAN_METRICS, SERVICE_GRAPH].concat();
    // The last member pairs nothing, like one of an earlier version, so it must own no traces.
    let setups = [
        member(0, seed, &both),
        member(1, free_address(), &both),
        member(2, free_address(), &both),
        member(3, free_address(), ""),
    ];
    let mut gateways = Vec::from(setups.each_ref().map(Setup::start));
    let members = |at: &Setup| http::get(at.http, "/api/v0/web/peers").ok()?.json().as_array().map(Vec::len);
    eventually("all members see each other", TIMEOUT, || setups.iter().all(|setup| members(setup) == Some(4)));

    for (n, traces) in [0..100, 100..200, 200..300].into_iter().enumerate() {
        assert_eq!([send(&setups[n], "shop", traces.clone()), send(&setups[(n + 1) % 3], "cart", traces)], [200; 2]);
    }
    let direct = format!("{CALLS}{{client=\"shop\", server=\"cart\", connection_type=\"\"}}");
    reaches(&prometheus, &direct, 300);
    reaches(&prometheus, &format!("{SPANS}{{service_name=\"cart\"}}"), 300);
    assert_eq!(value(&prometheus, &format!("count({SPANS}{{service_name=\"cart\"}})")), 3.0);

    // A member that stops passes on the halves that wait on it.
    assert_eq!(send(&setups[2], "shop", 300..400), 200);
    assert!(gateways.remove(2).terminate().0.success());
    assert_eq!(send(&setups[0], "cart", 300..400), 200);
    reaches(&prometheus, &direct, 400);
    reaches(&prometheus, SPANS, 800);
    assert_eq!(value(&prometheus, CALLS), 400.0, "no half may become a call to a virtual node");
    assert_eq!(gateways[0].destination("remote_write", "prometheus").quarantined, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn spans_are_counted_before_sampling_and_once_through_reloads_and_restarts() {
    let Some((prometheus, mut setup)) = prometheus("spans_are_counted_before_sampling") else { return };
    let sections = |interval: &str| {
        format!(
            "span_metrics: {{ interval: {interval}, dimensions: [ card ] }}\nlocal_view: {{}}\nprocess:\n\
             - {{ name: rate, signal: traces, quota: {{ rate: 100KiB, above: refuse }} }}\n\
             - {{ name: few, signal: traces, sample: 10% }}\n\
             - {{ name: cards, signal: traces, redact: {{ card: '.*', with: hidden }} }}\n"
        )
    };
    setup.extra = sections("1s");
    let gateway = setup.start();
    assert_eq!(send(&setup, "cart", 0..100), 200);
    reaches(&prometheus, &format!("{SPANS}{{card=\"hidden\"}}"), 100);
    let read_exemplars = || prometheus.exemplars("__name__", "traces_span_metrics_duration_milliseconds_bucket");
    eventually("an exemplar has arrived", TIMEOUT, || !read_exemplars().is_empty());
    let exemplars = read_exemplars();
    let trace = exemplars[0].1.split("\"trace_id\":\"").nth(1).and_then(|rest| rest.get(..32)).expect("a trace ID");
    let stored = || http::get(setup.http, &format!("/api/v1/traces/{trace}")).is_ok_and(|it| it.status == 200);
    eventually("the exemplar's trace is among the stored ones", TIMEOUT, stored);

    // Only the shutdown exports the spans after this reload.
    setup.extra = sections("5m");
    setup.write();
    assert_eq!(http::request(setup.http, "POST", "/-/reload", &[], b"").expect("reload").status, 200);
    let accepted = (0..100).take_while(|_| send(&setup, "cart", 0..1000) == 200).count() as u64;
    assert!((1..100).contains(&accepted), "the quota should refuse a request");
    assert!(gateway.terminate().0.success());
    setup.extra = sections("1s");
    let _gateway = setup.start();
    reaches(&prometheus, &format!("max_over_time({SPANS}[5m])"), 100 + 1000 * accepted);

    assert_eq!(send(&setup, "shop", 0..7), 200);
    reaches(&prometheus, &format!("{SPANS}{{service_name=\"shop\"}}"), 7);
    assert_eq!(value(&prometheus, &format!("resets({SPANS}[5m])")), 0.0, "the WAL's spans must not be counted again");
    assert_eq!(value(&prometheus, "count({card=\"4111\"}) or count(target_info)"), 0.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn each_gateway_of_a_chain_counts_only_what_the_earlier_ones_have_not() {
    let Some((prometheus, mut core)) = prometheus("each_gateway_of_a_chain_counts") else { return };
    let certificates = Certificates::new(&core);
    let addresses = [free_address(), free_address()];
    let listener =
        |at: usize| format!("edge: {{ listen: '{}', {} }}", addresses[at], certificates.tls(&format!("core{at}")));
    let sending = |name: &str, at: usize, extra: String| {
        let send = format!("edge: {{ next: {{ endpoint: '{}', {} }} }}", addresses[at], certificates.tls(name));
        Setup { name: name.to_owned(), send, extra, ..Setup::default() }
    };
    let both = [SPAN_METRICS, SERVICE_GRAPH].concat();
    core.receive = listener(0);
    core.extra = format!("{both}local_view: {{}}\n");
    let middle = Setup { receive: listener(1), ..sending("middle", 0, both) };
    let counting = sending("counting", 1, SPAN_METRICS.into());
    let plain = sending("plain", 1, String::new());
    let gateways = [&core, &middle, &counting, &plain].map(Setup::start);
    assert_eq!([send(&counting, "shop", 0..20), send(&plain, "cart", 0..20)], [200; 2]);
    let arrived = || core.metric("bulkhead_accepted_records_total", "signal=\"traces\"") == Some(40.0);
    eventually("the spans are at the core", TIMEOUT, arrived);
    // The core's export of these spans would also hold the earlier ones, if it had counted them.
    assert_eq!([send(&core, "shop", 20..21), send(&core, "cart", 20..21)], [200; 2]);
    let id = gateways[0].status()["node"]["id"].as_str().expect("the node's ID").to_owned();
    reaches(&prometheus, &format!("{SPANS}{{collector_instance_id=\"{id}\"}}"), 2);
    reaches(&prometheus, &format!("{CALLS}{{collector_instance_id=\"{id}\"}}"), 1);
    reaches(&prometheus, SPANS, 42);
    reaches(&prometheus, CALLS, 21);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn spans_that_are_replayed_from_the_quarantine_are_not_counted_again() {
    let Some((prometheus, setup)) = prometheus("spans_that_are_replayed_from_the_quarantine") else { return };
    let sink = sink().await;
    sink.fault(Fault { status: Some(400), ..Fault::default() });
    let setup = Setup { extra: SPAN_METRICS.into(), ..setup }.otlp("traces", sink.otlp_grpc, "signals: [ traces ]");
    let gateway = setup.start();
    assert_eq!(send(&setup, "cart", 0..1), 200);
    eventually("the span is quarantined", TIMEOUT, || gateway.destination("otlp", "traces").quarantined == 1);
    sink.fault(Fault::default());
    let report = setup.run_ok(&["wal", "quarantine", "replay", "otlp/traces"]);
    assert!(report.contains("1 record"), "{report}");
    // The export of these spans would also hold the replayed one, if it had been counted.
    assert_eq!(send(&setup, "cart", 1..11), 200);
    reaches(&prometheus, SPANS, 11);
}
