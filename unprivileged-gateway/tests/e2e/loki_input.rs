//! Tests `receive.loki`: what a backend gets from a push, what the sender is told, and what survives a kill.

use crate::log_records::{at, metadata, now_ns, received};
use crate::remote_write_input::reload;
use e2e::gateway::Setup;
use e2e::http::{self, Response};
use e2e::load::sink;
use e2e::{eventually, free_address};
use loadgen::sink::fault::Fault;
use loadgen::wire::{put_bytes, put_int};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::task::block_in_place;

const TIMEOUT: Duration = Duration::from_secs(60);
const JSON: (&str, &str) = ("content-type", "application/json");

type Headers<'a> = &'a [(&'a str, &'a str)];

fn push(to: SocketAddr, headers: Headers<'_>, body: &[u8]) -> Response {
    http::request(to, "POST", "/loki/api/v1/push", headers, body).expect("send the HTTP request")
}

fn json_push(values: &Value) -> Vec<u8> {
    json!({ "streams": [{ "stream": { "app": "a" }, "values": values }] }).to_string().into()
}

fn protobuf_push(labels: &str, seconds: u64, line: &str) -> Vec<u8> {
    let [mut time, mut entry, mut stream, mut request] = [const { Vec::new() }; 4];
    put_int(&mut time, 1, seconds);
    put_bytes(&mut entry, 1, &time);
    put_bytes(&mut entry, 2, line.as_bytes());
    put_bytes(&mut stream, 1, labels.as_bytes());
    put_bytes(&mut stream, 2, &entry);
    put_bytes(&mut request, 1, &stream);
    snap::raw::Encoder::new().compress_vec(&request).expect("compress the push")
}

/// Returns RFC 1951's form of a text that is not compressed.
fn raw_deflate(text: &[u8]) -> Vec<u8> {
    let length = text.len() as u16;
    [&[1][..], &length.to_le_bytes(), &(!length).to_le_bytes(), text].concat()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_pushes_survive_a_kill_with_their_labels_times_metadata_and_tenant() {
    let sink = sink().await;
    let listener = free_address();
    sink.fault(Fault { status: Some(503), ..Fault::default() });
    let mut setup = Setup::default().loki("logs", sink.loki, "");
    setup.receive = format!("loki: {{ listen: '{listener}', labels: {{ via: edge }}, tenant_header: X-Scope-OrgID }}");
    // With a long window, a response that came before its sync would also come long before the write.
    setup.storage_max.push_str(", commit_window: 1s");
    let second = now_ns() / 1_000_000_000 - 3_600;
    let hour_ago = second * 1_000_000_000;
    block_in_place(|| {
        let gateway = setup.start();
        let body = json_push(&json!([[(hour_ago + 1).to_string(), "as JSON", { "user": "ann" }]]));
        assert_eq!(push(listener, &[JSON, ("x-scope-orgid", "shop")], &body).status, 204);
        assert_eq!(push(listener, &[], &protobuf_push(r#"{app="b",via="me"}"#, second, "as protobuf")).status, 204);
        let body = raw_deflate(&json_push(&json!([[(hour_ago + 2).to_string(), "deflated"]])));
        assert_eq!(push(listener, &[JSON, ("content-encoding", "deflate")], &body).status, 204);
        gateway.kill();

        let export = setup.run_ok(&["wal", "export", "--signal", "logs"]);
        let first: Value = serde_json::from_str(export.lines().next().unwrap_or_default()).expect("a line of JSON");
        let first = &first["payload"]["value"];
        assert_eq!(
            json!([first["source"], first["tenant"], first["records"][0]["line"]]),
            json!(["loki", "shop", "as JSON"])
        );

        sink.fault(Fault::default());
        let _gateway = setup.start();
        let shown = |it: &Value| json!([at(it) - hour_ago, it["labels"], it["line"], metadata(it, "user")]);
        let expected = [
            json!([0, r#"{app="b", via="edge"}"#, "as protobuf", ""]),
            json!([1, r#"{app="a", via="edge"}"#, "as JSON", "ann"]),
            json!([2, r#"{app="a", via="edge"}"#, "deflated", ""]),
        ];
        assert_eq!(received(&sink, 3).iter().map(shown).collect::<Vec<_>>(), expected);
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sender_learns_what_is_wrong_and_its_valid_entries_pass_the_stages() {
    let sink = sink().await;
    let listener = free_address();
    let mut setup = Setup::default().loki("logs", sink.loki, "");
    setup.extra = "local_view: {}
process:
- { name: quiet, signal: logs, drop: { line: noise } }
- { name: fields, signal: logs, parse: auto }
- { name: fair, signal: logs, where: { app: greedy }, quota: { per: app, rate: 1KiB, burst: 1KiB, above: refuse } }
"
    .into();
    block_in_place(|| {
        let gateway = setup.start();
        setup.receive = format!("loki: {{ listen: '{listener}', max_request: 4KiB }}");
        assert_eq!(reload(&setup).text(), "loaded; changed: receive.loki\n");
        assert_eq!(gateway.status()["addresses"]["loki"], format!("http://{listener}/loki/api/v1/push"));
        assert_eq!(http::get(listener, "/ready").expect("send the HTTP request").status, 200);

        let now = now_ns() | 1;
        let second = now_ns() / 1_000_000_000;
        let kept = format!("ts={} msg=kept", now / 1_000_000_000);
        let sent_at = now;
        let now = now.to_string();
        let partly_valid = json_push(&json!([[now, kept], [now], [now, "noise"]]));
        let large = protobuf_push("{}", 1, &"x".repeat(5_000));
        let table: [(Headers<'_>, &[u8], u16, &str); 6] = [
            (&[JSON], &partly_valid, 400, "2 entries were stored; 1 skipped as malformed: stream 1, entry 2"),
            (&[JSON], b"{\"streams\":", 400, "not valid JSON"),
            (&[("content-type", "application/x-protobuf")], &partly_valid, 400, "Content-Type: application/json"),
            (&[], &large, 413, "send smaller batches"),
            (&[JSON, ("content-encoding", "br")], &partly_valid, 415, "gzip"),
            (&[JSON, ("origin", "https://example.org")], &partly_valid, 403, "browsers"),
        ];
        for (headers, body, status, text) in table {
            let response = push(listener, headers, body);
            assert!(response.status == status && response.text().contains(text), "{text}: {}", response.text());
        }
        let shown = |it: &Value| json!([at(it), it["line"]]);
        assert_eq!(received(&sink, 1).iter().map(shown).collect::<Vec<_>>(), [json!([sent_at, kept])]);
        let refused = r#"source="loki",reason="malformed""#;
        assert_eq!(setup.metric("bulkhead_refused_records_total", refused), Some(3.0));
        assert_eq!(setup.metric("bulkhead_process_dropped_records_total", "quiet"), Some(1.0));
        let greedy = protobuf_push(r#"{app="greedy"}"#, second, &"x".repeat(3_000));
        let refusal = (0..5).map(|_| push(listener, &[], &greedy)).find(|response| response.status != 204);
        assert_eq!(refusal.map(|it| (it.status, it.header("retry-after").is_some())), Some((429, true)));
        eventually("the local view has the entry", TIMEOUT, || {
            setup.run_ok(&["logs", "--service", "a"]).contains("kept")
        });
    });
}
