//! Tests destinations that respond as real servers do. Each test sends data that a real server has refused, limited or
//! dropped.
//!
//! Valid records must arrive exactly once. An invalid one must be quarantined alone with the server's message, and must
//! not delay other records. Each record carries a sender, which represents a program, and a sequence number that the
//! recording servers count.

mod limits;
mod logs;
mod operator;
mod partial_success;
mod profiles;
mod refusals;
mod traces;

use e2e::eventually;
use e2e::gateway::{Gateway, Setup};
use e2e::http::{self, Response};
use loadgen::sink::Sink;
use loadgen::sink::record::RecordKind;
use loadgen::wire::{put_bytes, put_fixed, put_int};
use serde_json::Value;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The timeout for outcomes that need several retries with backoff.
const SETTLED: Duration = Duration::from_secs(90);
/// The timeout for a valid record that follows an invalid one.
const PROMPT: Duration = Duration::from_secs(15);
/// The sender that keeps sending valid records.
const STEADY: u32 = 0xfeed;

fn unix_ns() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock should be after 1970").as_nanos() as i64
}

fn message(fields: &[(u32, &[u8])]) -> Vec<u8> {
    let mut message = Vec::new();
    for (number, bytes) in fields {
        put_bytes(&mut message, *number, bytes);
    }
    message
}

fn attribute(name: &str, value: &str) -> Vec<u8> {
    message(&[(1, name.as_bytes()), (2, &message(&[(1, value.as_bytes())]))])
}

fn number(sender: u32, seq: u64) -> String {
    format!("bh:{sender:08x}:{seq:012x}")
}

/// Encodes the records of one service as an OTLP request for logs or traces.
fn request(service: &str, records: &[Vec<u8>]) -> Vec<u8> {
    let records: Vec<(u32, &[u8])> = records.iter().map(|record| (2, &record[..])).collect();
    let resource = message(&[(1, &attribute("service.name", service))]);
    message(&[(1, &message(&[(1, &resource), (2, &message(&records))]))])
}

/// Encodes a log record with the current time and the additional fields in `more`.
fn line(sender: u32, seq: u64, length: usize, more: &[(u32, &[u8])]) -> Vec<u8> {
    line_at(unix_ns(), sender, seq, length, more)
}

fn line_at(at_ns: i64, sender: u32, seq: u64, length: usize, more: &[(u32, &[u8])]) -> Vec<u8> {
    let text = format!("{:x<length$}", number(sender, seq));
    let mut record = message(&[&[(5, &message(&[(1, text.as_bytes())])[..])], more].concat());
    put_fixed(&mut record, 1, at_ns as u64);
    record
}

fn lines(sender: u32, count: u64, length: usize) -> Vec<Vec<u8>> {
    (0..count).map(|seq| line(sender, seq, length, &[])).collect()
}

fn post(setup: &Setup, signal: &str, request: &[u8]) -> Response {
    let path = format!("/v1/{signal}");
    http::request(setup.otlp_http, "POST", &path, &[("content-type", "application/x-protobuf")], request)
        .expect("send the HTTP request")
}

fn accepted(setup: &Setup, signal: &str, request: &[u8]) {
    let response = post(setup, signal, request);
    assert_eq!(response.status, 200, "{}", response.text());
}

/// Returns the numbers of unique and duplicate records of a sender at the sink.
fn arrived(sink: &Sink, lane: RecordKind, sender: u32) -> (u64, u64) {
    let senders = sink.report(false).senders;
    let found = senders.iter().find(|row| row.lane == lane && row.sender == sender);
    found.map_or((0, 0), |row| (row.unique, row.duplicates))
}

/// Returns the quarantined items, oldest first.
fn quarantine(setup: &Setup) -> Vec<Value> {
    let response = http::get(setup.http, "/api/v1/wal/quarantine").expect("send the HTTP request").json();
    let mut pieces = response["items"].as_array().cloned().unwrap_or_default();
    pieces.reverse();
    pieces
}

/// Asserts that each quarantined item is a single record with one of these error texts. Returns the number of items.
fn assert_alone(pieces: &[Value], texts: &[&str]) -> u64 {
    for piece in pieces {
        let text = piece["text"].as_str().unwrap_or_default();
        assert!(piece["records"] == 1 && texts.iter().any(|known| text.contains(known)), "{piece:#}");
    }
    pieces.len() as u64
}

/// Waits for a condition while [`STEADY`] keeps sending. Each of its records must arrive exactly once.
fn meanwhile<T>(
    what: &str,
    setup: &Setup,
    sink: &Sink,
    signal: &str,
    lane: RecordKind,
    record: impl Fn(u64) -> Vec<u8>,
    mut found: impl FnMut() -> Option<T>,
) -> T {
    let begun = Instant::now();
    let first = arrived(sink, lane, STEADY).0;
    for seq in first.. {
        if let Some(value) = found() {
            return value;
        }
        assert!(begun.elapsed() < SETTLED, "timed out after {SETTLED:?} waiting for: {what}");
        accepted(setup, signal, &request("steady", &[record(seq)]));
        eventually("the following valid record arrives", PROMPT, || arrived(sink, lane, STEADY) == (seq + 1, 0));
    }
    unreachable!("the loop is infinite")
}

/// Calls [`meanwhile`] with log lines that go to Loki.
fn meanwhile_lines<T>(what: &str, setup: &Setup, sink: &Sink, found: impl FnMut() -> Option<T>) -> T {
    meanwhile(what, setup, sink, "logs", RecordKind::Loki, |seq| line(STEADY, seq, 0, &[]), found)
}

/// Delivers a line of each service to a Loki destination, because only streams that are not new share a push.
fn begin_streams(setup: &Setup, gateway: &Gateway, name: &str, services: &[&str]) {
    for (seq, service) in (0..).zip(services) {
        accepted(setup, "logs", &request(service, &[line(0xf157, seq, 0, &[])]));
    }
    idle(gateway, "loki", name);
}

/// Waits until a destination is idle and has no backlog, and checks that its ledger adds up.
fn idle(gateway: &Gateway, kind: &str, name: &str) {
    let row = eventually("the backlog is empty", SETTLED, || {
        let status = gateway.status();
        let rows = status["destinations"].as_array().cloned().unwrap_or_default();
        let row = rows.into_iter().find(|row| row["kind"] == kind && row["name"] == name)?;
        (row["waiting"]["records"] == 0 && row["state"] == "idle").then_some(row)
    });
    assert!(gateway.destination(kind, name).adds_up(), "{row:#}");
}
