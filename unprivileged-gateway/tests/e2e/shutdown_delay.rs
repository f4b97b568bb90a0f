//! Tests SIGTERM with `receive.otlp.shutdown_delay` while a load balancer is still sending. The gateway must report
//! that it is not ready, respond to every request, and make its senders reconnect.

use e2e::eventually;
use e2e::gateway::Setup;
use e2e::load::{Load, sink};
use loadgen::{Protocol, Signal as Records};
use nix::sys::signal::Signal;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(20);

/// Sends one log record, and returns the head of the response in lower case.
fn post(connection: &mut BufReader<TcpStream>) -> String {
    let body = r#"{"resourceLogs":[{"scopeLogs":[{"logRecords":[{"body":{"stringValue":"a line"}}]}]}]}"#;
    let head = "POST /v1/logs HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json";
    write!(connection.get_mut(), "{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).expect("send the request");
    let lines = connection.by_ref().lines().map(|line| line.expect("read a line").to_lowercase());
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    connection
        .read_exact(&mut vec![0; length.expect("the response should have a content length")])
        .expect("read from the socket");
    head.join("\n")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_serves_through_its_shutdown_delay_and_a_second_signal_ends_it() {
    let sink = sink().await;
    let mut setup = Setup::default().loki("logs", sink.loki, "");
    setup.otlp_more = "shutdown_delay: 1m".to_owned();
    let gateway = setup.start();
    let mut kept_open = BufReader::new(TcpStream::connect(setup.otlp_http).expect("connect to the listener"));
    let before = post(&mut kept_open);
    assert!(before.starts_with("http/1.1 200") && !before.contains("connection: close"), "{before}");

    gateway.signal(Signal::SIGTERM);
    let log = || std::fs::read_to_string(setup.stderr_path()).unwrap_or_default();
    eventually("the delay begins", TIMEOUT, || log().contains("receive.otlp.shutdown_delay"));
    assert!(!gateway.ready());
    let during = post(&mut kept_open);
    assert!(during.starts_with("http/1.1 200") && during.contains("connection: close"), "{during}");
    let mut accepted = 2;
    for protocol in [Protocol::Grpc, Protocol::Http] {
        let sent = Load::new(&setup, protocol, Records::Logs).records(500).send().await;
        assert_eq!(sent.summary.acked, 500);
        accepted += sent.summary.acked;
    }
    eventually("all records are delivered", TIMEOUT, || gateway.destination("loki", "logs").sent == accepted);
    assert!(gateway.terminate().0.success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_exits_when_its_shutdown_delay_is_over() {
    let setup = Setup { otlp_more: "shutdown_delay: 2s".into(), extra: "local_view: {}\n".into(), ..Setup::default() };
    let (status, took) = setup.start().terminate();
    assert!(status.success() && took >= Duration::from_secs(2), "{status} after {took:?}");
}
