//! Tests that records reach the backend exactly once, for each listener, encoding and compression.

use e2e::gateway::Setup;
use e2e::load::{Load, sink};
use e2e::{eventually, stand_in};
use loadgen::{Compression, Protocol, Signal};
use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

const COMPRESSIONS: [Compression; 3] = [Compression::None, Compression::Gzip, Compression::Zstd];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn logs_reach_loki_complete_and_once() {
    let sink = sink().await;
    let setup = Setup::default().loki("logs", sink.loki, "");
    let gateway = setup.start();
    let mut total = 0;
    for protocol in [Protocol::Grpc, Protocol::Http] {
        for compression in COMPRESSIONS {
            let load = Load::new(&setup, protocol, Signal::Logs).records(10_000).with(|o| o.compression = compression);
            let sent = load.send().await;
            assert_eq!((sent.summary.calls_refused, sent.summary.calls_broken), (0, 0), "{:?}", sent.summary);
            total += sent.assert_complete_and_once(&sink).acked;
        }
    }
    let ledger = eventually("every record counted as sent", Duration::from_secs(5), || {
        Some(gateway.destination("loki", "logs")).filter(|d| d.sent == total)
    });
    assert!(ledger.adds_up() && ledger.accepted == total, "{ledger:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn traces_reach_an_otlp_backend_complete_and_once() {
    for (out, more) in [(Protocol::Grpc, "protocol: grpc"), (Protocol::Http, "protocol: http")] {
        for compression_name in ["none", "gzip", "zstd"] {
            let sink = sink().await;
            let at = if out == Protocol::Grpc { sink.otlp_grpc } else { sink.otlp_http };
            let setup = Setup::default().otlp(
                "tempo",
                at,
                &format!("{more}, signals: [ traces ], compression: {compression_name}"),
            );
            let gateway = setup.start();
            let mut total = 0;
            for protocol in [Protocol::Grpc, Protocol::Http] {
                let sent = Load::new(&setup, protocol, Signal::Traces).records(4_000).send().await;
                total += sent.assert_complete_and_once(&sink).acked;
            }
            let ledger = eventually("every span counted as sent", Duration::from_secs(5), || {
                Some(gateway.destination("otlp", "tempo")).filter(|d| d.sent == total)
            });
            assert!(ledger.adds_up(), "{ledger:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn every_destination_gets_every_record_of_its_signals() {
    let one = sink().await;
    let two = sink().await;
    let three = sink().await;
    let setup = Setup::default().loki("one", one.loki, "").loki("two", two.loki, "").otlp(
        "both",
        three.otlp_grpc,
        "protocol: grpc, signals: [ logs, traces ]",
    );
    let gateway = setup.start();
    let logs = Load::new(&setup, Protocol::Grpc, Signal::Logs).records(5_000).send().await;
    let traces = Load::new(&setup, Protocol::Http, Signal::Traces).records(5_000).send().await;
    for sink in [&one, &two, &three] {
        logs.assert_complete_and_once(sink);
    }
    traces.assert_complete_and_once(&three);
    drop(gateway);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signal_without_a_destination_is_not_served() {
    let sink = sink().await;
    let setup = Setup::default().loki("logs", sink.loki, "");
    let _gateway = setup.start();
    for (protocol, code) in [(Protocol::Grpc, 12), (Protocol::Http, 404)] {
        let sent = Load::new(&setup, protocol, Signal::Traces).records(100).send().await;
        assert_eq!(sent.summary.refusals_by_code.keys().copied().collect::<Vec<_>>(), [code], "{:?}", sent.summary);
        assert_eq!(sent.summary.acked, 0);
    }
}

/// Starts a server that reports the value of each of these headers for every request.
fn header_recorder<const N: usize>(names: [&'static str; N]) -> (SocketAddr, Receiver<[String; N]>) {
    let (sender, receiver) = channel();
    let address = stand_in::start(move |request| {
        let _ = sender.send(names.map(|name| request.header(name).unwrap_or("missing").to_owned()));
        (204, "")
    });
    (address, receiver)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn headers_and_tokens_may_have_text_outside_ascii() {
    let (loki, pushes) = header_recorder(["authorization", "x-site"]);
    let (fleet, reports) = header_recorder(["authorization"]);
    let setup = Setup::default();
    let token = setup.scratch.path().join("token");
    std::fs::write(&token, "pässword\n").expect("write the file");
    let bearer_file = format!("bearer_file: \"{}\"", token.display());
    let extra = format!("fleet: {{ url: 'http://{fleet}', {bearer_file} }}\n");
    let settings = format!("{bearer_file}, headers: {{ X-Site: Zürich }}");
    let setup = Setup { extra, ..setup }.loki("logs", Some(loki), &settings);
    let _gateway = setup.start();
    Load::new(&setup, Protocol::Grpc, Signal::Logs).records(100).send().await;

    let timeout = Duration::from_secs(40);
    assert_eq!(eventually("a push arrives", timeout, || pushes.try_recv().ok()), ["Bearer pässword", "Zürich"]);
    assert_eq!(eventually("a report arrives", timeout, || reports.try_recv().ok()), ["Bearer pässword"]);
}
