//! Tests requests of a few megabytes that hold millions of tiny values or reuse one long value many times. The local
//! view, searches, exports and configuration previews must need little more memory than the request itself.

use e2e::gateway::{Gateway, Setup};
use e2e::{binary, eventually, http};
use serde_json::json;
use std::process::Command;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);
/// The memory limit for the whole gateway, of which the local view has 16 MiB.
const MEMORY_MAX: u64 = 100 << 20;
/// One record may have hardly more values than this.
const VALUES: usize = 1_000_000;

fn field(number: u8, content: &[u8]) -> Vec<u8> {
    let mut bytes = vec![number << 3 | 2];
    let mut length = content.len();
    while length > 0x7f {
        bytes.push(length as u8 | 0x80);
        length >>= 7;
    }
    bytes.push(length as u8);
    [&bytes, content].concat()
}

/// Encodes a request with one resource and one scope.
fn request(resource: &[u8], records: &[u8]) -> Vec<u8> {
    field(1, &[field(1, resource), field(2, records)].concat())
}

/// Encodes `count` attributes with different names and values of `bytes` each.
fn attributes(number: u8, count: usize, bytes: usize) -> Vec<u8> {
    let value = field(2, &field(1, &vec![b'v'; bytes]));
    (0..count).flat_map(|at| field(number, &[field(1, at.to_string().as_bytes()), value.clone()].concat())).collect()
}

fn start() -> (Setup, Gateway) {
    let setup = Setup { extra: "local_view: { max: 16MiB }\n".into(), ..Setup::default() };
    let gateway = setup.start();
    (setup, gateway)
}

fn assert_small(gateway: &Gateway, what: &str) {
    let (_, peak) = gateway.data_memory();
    assert!(peak < MEMORY_MAX, "{what} took {} MiB", peak >> 20);
}

/// Sends one request to a new gateway, waits until the local view has read it, and requests the API paths in `pages`.
fn check(what: &str, signal: &str, body: &[u8], pages: &[&str]) -> (Setup, Gateway) {
    let (setup, gateway) = start();
    let headers = [("Content-Type", "application/x-protobuf")];
    let response = http::request(setup.otlp_http, "POST", &format!("/v1/{signal}"), &headers, body).expect(what);
    assert_eq!(response.status, 200, "{what}: {}", response.text());
    eventually("the view has read the request", TIMEOUT, || {
        (setup.metric("bulkhead_waiting_records", "")? == 0.0 && setup.metric("bulkhead_sent_records_total", "")? > 0.0)
            .then_some(())
    });
    assert_small(&gateway, what);
    for path in pages {
        assert_eq!(http::get(setup.http, &format!("/api/v1/{path}")).expect(path).status, 200, "{what}: {path}");
        assert_small(&gateway, &format!("{path} of {what}"));
    }
    (setup, gateway)
}

#[tokio::test]
#[ignore = "slow"]
async fn logs_are_decoded_in_parts() {
    let empty = |number, count| field(number, &[]).repeat(count);
    let pages = ["logs?limit=1000", "stored/logs"];
    let (setup, _gateway) = check("many records", "logs", &request(&[], &empty(2, 1_000_000)), &pages);
    let export = "ulimit -d 200000 && exec \"$0\" wal export -c \"$1\" >/dev/null";
    let status = Command::new("sh").args(["-c", export]).arg(binary("gateway")).arg(setup.write()).status();
    assert!(status.expect("run the command").success(), "the export needs more than 200 MB");

    for (what, body) in [
        ("many attributes", request(&[], &field(2, &empty(6, VALUES)).repeat(3))),
        ("a long list", request(&[], &field(2, &field(5, &field(5, &empty(1, VALUES)))).repeat(4))),
        ("a large resource", request(&attributes(1, 60, 8_000), &empty(2, 1_000))),
        ("many attributes of a resource", request(&empty(1, VALUES), &empty(2, 1)).repeat(3)),
        (
            "many scopes",
            field(1, &[field(1, &attributes(1, 10, 8_000)), field(2, &empty(2, 1)).repeat(4_000)].concat()),
        ),
    ] {
        check(what, "logs", &body, &pages);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn spans_are_decoded_in_parts() {
    let ids = |trace: u128| [field(1, &trace.to_be_bytes()), field(2, &[1; 8])].concat();
    let traces: Vec<u8> = (1..300_000).flat_map(|trace| field(2, &ids(trace))).collect();
    check("many spans", "traces", &request(&[], &traces), &["traces", "stored/spans"]);
    for (what, body) in [
        ("many events", request(&[], &field(2, &[ids(1), field(11, &[]).repeat(VALUES)].concat()).repeat(3))),
        ("a large resource", request(&attributes(1, 10, 8_000), &field(2, &ids(1)).repeat(3_000))),
    ] {
        check(what, "traces", &body, &[&format!("traces/{:032x}", 1), "stored/spans"]);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn metrics_are_decoded_in_parts() {
    let summary = [field(1, b"m"), field(11, &field(1, &field(6, &[]).repeat(VALUES)).repeat(7))].concat();
    check("many quantiles", "metrics", &request(&[], &field(2, &summary)), &["series"]);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_configuration_is_limited_after_its_expansion() {
    let (setup, gateway) = start();
    let long = "x".repeat(500_000);
    let aliases = |count| format!("a: &a {long}\nb: [{}]\n", vec!["*a"; count].join(","));
    let unknown_keys: String = (0..40_000).map(|at| format!("k{at}: 1, ")).collect();
    let targets: Vec<String> = (0..1_000).map(|at| format!("host-{at}")).collect();
    let job = json!({ "static": { "a": { "labels": { "a": long }, "targets": targets } } });
    for (files, expected) in [
        (vec![format!("local_view: {{}}\nscrape: {job}")], "a preview of its jobs"),
        (vec![aliases(1_000)], "larger than 8 MiB"),
        (vec![aliases(10); 3], "larger than 8 MiB"),
        (vec![format!("a: {}", "${LONG}".repeat(1_000))], "larger than 8 MiB"),
        (vec![format!("a:\n{}", "- ${LONG}\n".repeat(1_000))], "larger than 8 MiB"),
        (vec![format!("a: {}{long}{}", "&n [".repeat(30), "]".repeat(30))], "larger than 8 MiB"),
        (vec![format!("send:\n loki:\n  ? {long}\n  : {{ {unknown_keys} }}")], "key is longer"),
        (vec![format!("{{ {unknown_keys} }}")], "only 200 errors"),
        (vec!["[".repeat(1_000_000)], "not valid YAML"),
        (vec!["[".repeat(60_000)], "not valid YAML"),
    ] {
        let files: Vec<_> = files.iter().map(|text| ("new.yaml", text)).collect();
        let body = json!({ "files": files, "variables": { "LONG": long } }).to_string();
        let response = http::request_within(TIMEOUT, setup.http, "POST", "/api/v1/config/diff", &[], body.as_bytes());
        let response = response.expect(expected);
        assert!(response.status == 422 && response.text().contains(expected), "{expected}: {:.300}", response.text());
        assert_small(&gateway, expected);
    }
}

/// Each of these would repeat a long or wide part for every record, or compare every attribute with every other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn odd_requests_are_refused_or_delivered_in_512_mib() {
    let sink = e2e::load::sink().await;
    let setup = Setup { extra: "local_view: {}\n".into(), ..Setup::default() }.loki("logs", sink.loki, "");
    let capped = [vec!["prlimit".to_owned(), format!("--data={}", 512 << 20)], setup.command()].concat();
    let mut gateway = setup.spawn(&capped);
    gateway.wait_ready(TIMEOUT);
    let post = |signal: &str, body: &[u8]| {
        let headers = [("Content-Type", "application/x-protobuf")];
        http::request(setup.otlp_http, "POST", &format!("/v1/{signal}"), &headers, body).expect(signal)
    };
    let long_name = field(1, &[field(1, b"service.name"), field(2, &field(1, &[b's'; 16_000]))].concat());
    let line = field(2, &field(5, &field(1, b"line")));

    let points = field(2, &[field(1, b"m"), field(5, &field(1, &[]).repeat(100_000))].concat());
    for (signal, records) in [("metrics", points), ("logs", line.repeat(100_000))] {
        let response = post(signal, &request(&long_name, &records));
        assert!(response.status == 413 && response.text().contains("512 MiB"), "{signal}: {}", response.text());
    }

    assert_eq!(post("logs", &request(&[], &field(2, &attributes(6, 500_000, 1)))).status, 200);
    // Loki would refuse this name as a label, so the lines are quarantined, without a copy of it for each.
    assert_eq!(post("logs", &request(&long_name, &line.repeat(30_000))).status, 200);
    eventually("all records have an outcome", TIMEOUT, || {
        let loki = gateway.destination("loki", "logs");
        (loki.sent, loki.quarantined) == (1, 30_000)
    });
    assert!(setup.metric("bulkhead_wal_bytes", "quarantine").is_some_and(|bytes| bytes < 4e6));
}
