//! Tests the load generator against its own sinks. It must detect a sink that acknowledges records and loses them.

use loadgen::run::{Options, run};
use loadgen::send_log::SendLog;
use loadgen::sink::fault::{Fault, InvalidResponse};
use loadgen::sink::{self, Sink};
use loadgen::summary::Summary;
use loadgen::verify::{Verification, evaluate, lane_of};
use loadgen::{Compression, Endpoint, Protocol, Signal};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use tokio::sync::watch;

const ANY: &str = "127.0.0.1:0";

async fn sink(fault: Fault) -> Sink {
    let any = Some(ANY.parse().expect("the address is valid"));
    let options = sink::Options {
        otlp_grpc: any,
        otlp_http: any,
        loki: any,
        pyroscope: None,
        control: any,
        keep: 0,
        fault,
        ..sink::Options::default()
    };
    Sink::start(options).await.expect("failed to start the sink")
}

fn endpoint(protocol: Protocol, address: Option<SocketAddr>) -> Endpoint {
    Endpoint { protocol, address: address.expect("the listener is enabled") }
}

struct Scratch(tempfile::TempDir);

impl Scratch {
    fn new() -> Scratch {
        Scratch(tempfile::tempdir().expect("failed to create a temporary directory"))
    }
    fn ledger(&self) -> PathBuf {
        self.0.path().join("ledger.json")
    }
}

async fn send(mut options: Options, scratch: &Scratch) -> (Summary, SendLog) {
    options.out = Some(scratch.ledger());
    let (_stop, stopping) = watch::channel(false);
    let summary = run(options, stopping).await.expect("failed to write the ledger");
    (summary, SendLog::read(&scratch.ledger()).expect("failed to read the ledger"))
}

fn verdict(ledger: &SendLog, sink: &Sink) -> Verification {
    let report = sink.report(true);
    evaluate(ledger, &report, lane_of(ledger.signal.expect("the ledger has a header"), &report))
        .expect("failed to verify the report")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sink_that_loses_exactly_137_records_is_detected() {
    let sink = sink(Fault { lose: 137, ..Fault::default() }).await;
    let scratch = Scratch::new();
    let mut options = Options::new(endpoint(Protocol::Grpc, sink.otlp_grpc), Signal::Logs);
    options.records = Some(20_000);
    let (summary, ledger) = send(options, &scratch).await;
    let verdict = verdict(&ledger, &sink);
    assert_eq!((summary.acked, verdict.acked, verdict.lost, verdict.duplicated), (20_000, 20_000, 137, 0));
    assert!(!verdict.lost_runs.is_empty());

    // The binary must report the same, and exit with 3.
    let control = format!("http://{}", sink.control.expect("the control port is enabled"));
    let ledger = scratch.ledger();
    let checked = tokio::task::spawn_blocking(move || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_loadgen"));
        command.arg("judge").arg("--ledger").arg(ledger).args(["--report", &control]).output()
    });
    let checked = checked.await.expect("the task panicked").expect("failed to run loadgen");
    let text = String::from_utf8_lossy(&checked.stdout);
    assert!(text.contains("\"lost\": 137") && checked.status.code() == Some(3), "{text} {:?}", checked.status);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn every_listener_signal_and_compression_arrives_whole_and_once() {
    let listeners = [(Protocol::Grpc, 1), (Protocol::Http, 3)];
    for (protocol, connections) in listeners {
        for signal in [Signal::Logs, Signal::Traces] {
            for compression in [Compression::None, Compression::Gzip, Compression::Zstd] {
                let sink = sink(Fault::default()).await;
                let scratch = Scratch::new();
                let address = if protocol == Protocol::Grpc { sink.otlp_grpc } else { sink.otlp_http };
                let mut options = Options::new(endpoint(protocol, address), signal);
                options.records = Some(3_000);
                options.batch = 70;
                options.compression = compression;
                options.connections = connections;
                let (summary, ledger) = send(options, &scratch).await;
                let v = verdict(&ledger, &sink);
                let sent = 43 * 70; // the first multiple of the batch at or above 3,000
                assert_eq!(
                    (v.acked, v.unique_at_sink, v.lost, v.duplicated),
                    (sent, sent, 0, 0),
                    "{protocol:?} {signal:?}"
                );
                assert_eq!((summary.calls_broken, summary.calls_refused), (0, 0));
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusals_keep_their_code_and_retry_info_and_are_not_counted_as_acked() {
    for (protocol, code) in [(Protocol::Grpc, 8), (Protocol::Http, 429)] {
        let fault = Fault { status: Some(429), ratio: Some(0.5), retry_after_s: Some(2), ..Fault::default() };
        let sink = sink(fault).await;
        let scratch = Scratch::new();
        let address = if protocol == Protocol::Grpc { sink.otlp_grpc } else { sink.otlp_http };
        let mut options = Options::new(endpoint(protocol, address), Signal::Logs);
        options.rate = Some(50_000.0);
        options.records = Some(4_000);
        let (summary, ledger) = send(options, &scratch).await;
        let v = verdict(&ledger, &sink);
        assert_eq!((v.acked, v.refused, v.lost, v.stored_though_refused), (2_000, 2_000, 0, 0));
        assert_eq!(summary.refusals_by_code.get(&code), Some(&20));
        assert!(ledger.refusals.iter().all(|r| r.retry_after_ms == Some(2_000)), "{:?}", ledger.refusals);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_stored_despite_a_failed_request_are_counted() {
    for (invalid, status) in [(None, Some(503)), (Some(InvalidResponse::Close), None)] {
        let fault = Fault { status, invalid, stores: true, ratio: Some(0.5), ..Fault::default() };
        let sink = sink(fault).await;
        let scratch = Scratch::new();
        let mut options = Options::new(endpoint(Protocol::Http, sink.otlp_http), Signal::Logs);
        options.rate = Some(50_000.0);
        options.records = Some(4_000);
        options.connections = 1;
        let (_, ledger) = send(options, &scratch).await;
        let v = verdict(&ledger, &sink);
        assert_eq!((v.acked, v.lost, v.unique_at_sink), (2_000, 0, 4_000));
        let expected = if status.is_some() { (2_000, 0) } else { (0, 2_000) };
        assert_eq!((v.stored_though_refused, v.stored_in_the_dark), expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_receiver_cannot_hide_its_delay_from_an_open_loop() {
    let sink = sink(Fault { stall: true, for_s: Some(0.6), ..Fault::default() }).await;
    let scratch = Scratch::new();
    let mut options = Options::new(endpoint(Protocol::Grpc, sink.otlp_grpc), Signal::Logs);
    options.rate = Some(20_000.0);
    options.records = Some(16_000);
    options.connections = 1;
    options.in_flight = 1;
    let (summary, ledger) = send(options, &scratch).await;
    // Only one request is stalled, but the delay also counts for all that became due meanwhile.
    assert!(summary.acked_latency_us.p50 > 50_000, "{:?}", summary.acked_latency_us);
    assert_eq!((verdict(&ledger, &sink).lost, summary.acked), (0, 16_000));
}

#[tokio::test]
async fn a_receiver_that_starts_late_is_waited_for() {
    let address = testkit::free_address();
    let scratch = Scratch::new();
    let mut options = Options::new(endpoint(Protocol::Grpc, Some(address)), Signal::Logs);
    options.records = Some(1_000);
    options.duration = Duration::from_secs(20);
    options.out = Some(scratch.ledger());
    let (_stop, stopping) = watch::channel(false);
    let sending = tokio::spawn(run(options, stopping));
    // The paused clock advances only while every task waits, so the sender has tried to connect when this sleep ends.
    tokio::time::pause();
    tokio::time::sleep(Duration::from_millis(200)).await;
    tokio::time::resume();
    let sink = Sink::start(sink::Options { otlp_grpc: Some(address), ..sink::Options::default() })
        .await
        .expect("failed to start the sink");
    let summary = sending.await.expect("the task panicked").expect("failed to write the ledger");
    assert!(summary.connects_failed > 0 && summary.acked == 1_000 && summary.calls_broken == 0, "{summary:?}");
    assert_eq!(sink.report(false).unique, 1_000);
}

#[tokio::test]
async fn other_machines_are_refused_as_targets_and_as_addresses_to_listen_on() {
    assert!("grpc://192.0.2.1:4317".parse::<Endpoint>().is_err_and(|e| e.contains("not a loopback address")));
    let open =
        sink::Options { loki: Some("0.0.0.0:0".parse().expect("the address is valid")), ..sink::Options::default() };
    assert!(Sink::start(open).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_push_is_malformed_and_the_sink_keeps_running() {
    let sink = sink(Fault::default()).await;
    let client = |path: &'static str, at: Option<SocketAddr>, body: Vec<u8>| {
        tokio::task::spawn_blocking(move || {
            use std::io::{Read, Write};
            let mut socket =
                std::net::TcpStream::connect(at.expect("the listener is enabled")).expect("failed to connect");
            write!(
                socket,
                "POST {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: {}\r\n\r\n",
                body.len()
            )
            .and_then(|()| socket.write_all(&body))
            .expect("failed to send the request");
            let mut response = String::new();
            socket.read_to_string(&mut response).expect("failed to read the response");
            response
        })
    };
    for body in [
        vec![],
        vec![0xff; 50],
        b"hello".to_vec(),
        snap::raw::Encoder::new().compress_vec(b"\x0a\x05abc").expect("failed to compress"),
    ] {
        let response = client("/loki/api/v1/push", sink.loki, body).await.expect("the task panicked");
        assert!(response.starts_with("HTTP/1.1 400"), "{response}");
    }
    assert_eq!(sink.report(false).listeners["loki"].malformed, 4);
}

#[tokio::test]
async fn invalid_responses_can_be_turned_on_and_off() {
    let sink = sink(Fault { invalid: Some(InvalidResponse::Close), ..Fault::default() }).await;
    let mut options = Options::new(endpoint(Protocol::Http, sink.otlp_http), Signal::Logs);
    options.records = Some(500);
    options.connections = 1;
    let (_stop, stopping) = watch::channel(false);
    let summary = run(options.clone(), stopping.clone()).await.expect("a run without a ledger cannot fail");
    assert_eq!((summary.calls_broken, summary.acked), (5, 0), "{summary:?}");
    sink.fault(Fault::default());
    options.first_sender = 9;
    assert_eq!(run(options, stopping).await.expect("a run without a ledger cannot fail").acked, 500);
}
