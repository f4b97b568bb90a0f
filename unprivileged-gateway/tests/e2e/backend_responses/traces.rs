//! Tests delivery to Tempo and to Loki's OTLP endpoint, with compressed responses and invalid IDs.

use super::*;
use e2e::load::sink;

const GOOD: u32 = 0x600d;
const BAD: u32 = 0xbad;

fn span(sender: u32, seq: u64, trace: &[u8], span: &[u8]) -> Vec<u8> {
    let mut record = message(&[(1, trace), (2, span), (5, b"work"), (9, &attribute("load.id", &number(sender, seq)))]);
    put_fixed(&mut record, 7, unix_ns() as u64);
    put_fixed(&mut record, 8, unix_ns() as u64 + 1);
    record
}

pub(super) fn good(sender: u32, seq: u64) -> Vec<u8> {
    let id = [&u64::from(sender).to_be_bytes()[..], &(seq + 1).to_be_bytes()].concat();
    span(sender, seq, &id, &id[8..])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn spans_arrive_once_at_a_server_that_compresses_its_responses() {
    for compression in ["", ", compression: gzip", ", compression: zstd", ", compression: none"] {
        let sink = sink().await;
        let setup = Setup::default().otlp("tempo", sink.otlp_grpc, &format!("signals: [ traces ]{compression}"));
        let gateway = setup.start();
        for n in 0..50 {
            accepted(&setup, "traces", &request("shop", &[good(GOOD, 2 * n), good(GOOD, 2 * n + 1)]));
        }
        eventually("every span", PROMPT, || arrived(&sink, RecordKind::OtlpTraces, GOOD).0 == 100);
        idle(&gateway, "otlp", "tempo");
        assert_eq!(
            (arrived(&sink, RecordKind::OtlpTraces, GOOD), gateway.destination("otlp", "tempo").sent),
            ((100, 0), 100)
        );
    }
}

/// Returns the number of records that a response reports as rejected.
fn rejected(response: &Response) -> u64 {
    use loadgen::wire::{Fields, Value, messages};
    let mut partial = messages(&response.body, 1).filter_map(Result::ok).flat_map(Fields).filter_map(Result::ok);
    partial.find_map(|field| if let (1, Value::Int(count)) = field { Some(count) } else { None }).unwrap_or(0)
}

/// The signal under test, and the kind of record as which the sink counts it.
struct Tested {
    signal: &'static str,
    lane: RecordKind,
}

/// Sends each invalid record among three valid ones, and checks that it affects no other record. The listener may
/// refuse it, alone or with its request, or it may be repaired or quarantined with the server's message.
fn one_among_good_ones(
    setup: &Setup,
    gateway: &Gateway,
    sink: &Sink,
    Tested { signal, lane }: Tested,
    good: impl Fn(u32, u64) -> Vec<u8>,
    bad: &[Vec<u8>],
    texts: &[&str],
) {
    let mut taken = 0;
    let mut reported_rejected = 0;
    for bad in bad {
        let records = [good(GOOD, 3 * taken), good(GOOD, 3 * taken + 1), bad.clone(), good(GOOD, 3 * taken + 2)];
        let response = post(setup, signal, &request("shop", &records));
        assert!([200, 400].contains(&response.status), "{}", response.text());
        if response.status == 200 {
            taken += 1;
            reported_rejected += rejected(&response);
        }
    }
    let steady = |seq| good(STEADY, seq);
    let held =
        meanwhile("every record is delivered, rejected or quarantined", setup, sink, signal, lane, steady, || {
            let held = quarantine(setup);
            let kept: u64 = held.iter().filter_map(|piece| piece["records"].as_u64()).sum();
            let placed = arrived(sink, lane, GOOD).0 + arrived(sink, lane, BAD).0 + reported_rejected + kept;
            (placed >= 4 * taken).then_some(held)
        });
    assert_alone(&held, texts);
    assert_eq!((arrived(sink, lane, GOOD), arrived(sink, lane, BAD).1), ((3 * taken, 0), 0), "{held:#?}");
    idle(gateway, "otlp", "backend");
}

const TEXTS: [&str; 3] =
    ["invalid TraceID length", "invalid SpanID length", "trace ids must be 128 bit, received 0 bits"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spans_with_wrong_ids_affect_no_others() {
    let bad: Vec<_> = [(8, 8), (20, 8), (16, 4), (16, 16), (0, 8)]
        .into_iter()
        .enumerate()
        .map(|(seq, (trace, id))| span(BAD, seq as u64, &vec![7; trace], &vec![7; id]))
        .chain([span(BAD, 5, &[0; 16], &[7; 8])])
        .collect();
    for protocol in ["grpc", "http"] {
        let sink = sink().await;
        let at = if protocol == "grpc" { sink.otlp_grpc } else { sink.otlp_http };
        let more = format!("protocol: {protocol}, signals: [ traces ], compression: none");
        let setup = Setup::default().otlp("backend", at, &more);
        let gateway = setup.start();
        one_among_good_ones(
            &setup,
            &gateway,
            &sink,
            Tested { signal: "traces", lane: RecordKind::OtlpTraces },
            good,
            &bad,
            &TEXTS,
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_records_that_lokis_otlp_endpoint_refuses_affect_no_others() {
    let sink = sink().await;
    let at = sink.loki.expect("the sink should have this listener");
    let send = format!("otlp: {{ backend: {{ endpoint: \"http://{at}/otlp\", protocol: http, signals: [ logs ] }} }}");
    let setup = Setup { send, ..Setup::default() };
    let gateway = setup.start();
    let bad = [
        line(BAD, 0, 0, &[(9, &[7; 8])]),
        line(BAD, 1, 0, &[(9, &[7; 20])]),
        line(BAD, 2, 0, &[(10, &[7; 4])]),
        line(BAD, 3, 0, &[(6, &attribute("é", "v"))]),
    ];
    let good = |sender, seq| line(sender, seq, 0, &[]);
    let texts = [&TEXTS[..], &["normalization for label name"]].concat();
    one_among_good_ones(
        &setup,
        &gateway,
        &sink,
        Tested { signal: "logs", lane: RecordKind::OtlpLogs },
        good,
        &bad,
        &texts,
    );
}
