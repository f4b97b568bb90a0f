//! Destinations that answer as real servers do: each scenario sends what a real one refused, limited or dropped.
//!
//! Guarantee: good records arrive once, a bad one is quarantined alone with the server's message, and nothing else waits for it. Records carry a
//! sender and a number that the recording servers count; each sender represents a program.

mod logs;
mod operator;
mod profiles;
mod refusals;
mod traces;

use e2e::gateway::{Gateway, Setup};
use e2e::http::{self, Answer};
use e2e::wait_for;
use loadgen::sink::Sink;
use loadgen::sink::record::RecordKind;
use loadgen::wire::{put_bytes, put_fixed, put_int};
use serde_json::Value;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// For what takes several tries with pauses between them.
const SETTLED: Duration = Duration::from_secs(90);
/// For a good record behind a bad one.
const PROMPT: Duration = Duration::from_secs(15);
/// The sender that keeps sending valid records.
const STEADY: u32 = 0xfeed;

fn unix_ns() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_nanos() as i64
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

/// Records of one program as an OTLP request for logs or traces.
fn request(service: &str, records: &[Vec<u8>]) -> Vec<u8> {
    let records: Vec<(u32, &[u8])> = records.iter().map(|record| (2, &record[..])).collect();
    let resource = message(&[(1, &attribute("service.name", service))]);
    message(&[(1, &message(&[(1, &resource), (2, &message(&records))]))])
}

/// A log record of now; `more`: further fields.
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

fn post(setup: &Setup, signal: &str, request: &[u8]) -> Answer {
    let path = format!("/v1/{signal}");
    http::request(setup.otlp_http, "POST", &path, &[("content-type", "application/x-protobuf")], request)
        .expect("the gateway answers")
}

fn accepted(setup: &Setup, signal: &str, request: &[u8]) {
    let answer = post(setup, signal, request);
    assert_eq!(answer.status, 200, "{}", answer.text());
}

/// Records of a program at the sink: distinct ones, and repeats.
fn arrived(sink: &Sink, lane: RecordKind, sender: u32) -> (u64, u64) {
    let senders = sink.report(false).senders;
    let found = senders.iter().find(|row| row.lane == lane && row.sender == sender);
    found.map_or((0, 0), |row| (row.unique, row.duplicates))
}

/// Pieces in quarantine, oldest first.
fn quarantine(setup: &Setup) -> Vec<Value> {
    let answer = http::get(setup.http, "/api/v1/wal/quarantine").expect("the gateway answers").json();
    let mut pieces = answer["items"].as_array().cloned().unwrap_or_default();
    pieces.reverse();
    pieces
}

/// Asserts that quarantine holds single records only, each with one of these texts. Gives their number.
fn assert_alone(pieces: &[Value], texts: &[&str]) -> u64 {
    for piece in pieces {
        let text = piece["text"].as_str().unwrap_or_default();
        assert!(piece["records"] == 1 && texts.iter().any(|known| text.contains(known)), "{piece:#}");
    }
    pieces.len() as u64
}

/// Waits for something while [`STEADY`] continues: its records must keep arriving, each once.
fn meanwhile<T>(
    what: &str,
    (setup, sink, signal, lane): (&Setup, &Sink, &str, RecordKind),
    record: impl Fn(u64) -> Vec<u8>,
    mut found: impl FnMut() -> Option<T>,
) -> T {
    let (begun, first) = (Instant::now(), arrived(sink, lane, STEADY).0);
    for seq in first.. {
        if let Some(value) = found() {
            return value;
        }
        assert!(begun.elapsed() < SETTLED, "timed out after {SETTLED:?} waiting for: {what}");
        accepted(setup, signal, &request("steady", &[record(seq)]));
        wait_for("a good record behind it", PROMPT, || (arrived(sink, lane, STEADY) == (seq + 1, 0)).then_some(()));
    }
    unreachable!("numbers do not end")
}

/// The same for lines to a Loki.
fn meanwhile_lines<T>(what: &str, setup: &Setup, sink: &Sink, found: impl FnMut() -> Option<T>) -> T {
    meanwhile(what, (setup, sink, "logs", RecordKind::Loki), |seq| line(STEADY, seq, 0, &[]), found)
}

/// Waits until nothing waits for a destination any more, and checks that its counters and its state report it.
fn idle(gateway: &Gateway, kind: &str, name: &str) {
    let row = wait_for("nothing waits", SETTLED, || {
        let status = gateway.status();
        let rows = status["destinations"].as_array().cloned().unwrap_or_default();
        let row = rows.into_iter().find(|row| row["kind"] == kind && row["name"] == name)?;
        (row["waiting"]["records"] == 0 && row["state"] == "idle").then_some(row)
    });
    assert!(gateway.destination(kind, name).adds_up(), "{row:#}");
}
