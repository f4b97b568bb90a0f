//! Tests responses that do not identify a record, programs whose records all fail, and a full quarantine.

use super::*;
use e2e::load::sink;
use loadgen::sink::fault::{Fault, InvalidResponse};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

const GOOD: u32 = 0x600d;
const BAD: u32 = 0xbad;
const DESTINATIONS: [(&str, &str); 4] = [("loki", "l"), ("otlp", "grpc"), ("otlp", "http"), ("remote_write", "r")];

fn status(status: u16, text: &str) -> Fault {
    Fault { status: Some(status), text: Some(text.into()), ..Fault::default() }
}

fn remote_write(sink: &Sink) -> String {
    format!("remote_write: {{ r: {{ url: \"http://{}/api/v1/write\" }} }}", sink.remote_write.unwrap())
}

/// Logs go to Loki and to OTLP over HTTP, spans to OTLP over gRPC, and metrics to remote write.
fn every_protocol(sink: &Sink) -> Setup {
    let setup = Setup { send: remote_write(sink), ..Setup::default() }.loki("l", sink.loki, "");
    setup.otlp("grpc", sink.otlp_grpc, "signals: [ traces ]").otlp(
        "http",
        sink.otlp_http,
        "protocol: http, signals: [ logs ]",
    )
}

/// Returns a request with one sample of each of `series` series.
fn gauge(service: &str, series: u64, at_ns: i64) -> Vec<u8> {
    let point = |n| {
        let mut point = message(&[(7, &attribute("n", &number(0, n)))]);
        put_fixed(&mut point, 3, at_ns as u64);
        put_fixed(&mut point, 6, 1);
        message(&[(1, &point)])
    };
    request(service, &[message(&[(1, b"g"), (5, &(0..series).flat_map(point).collect::<Vec<_>>())])])
}

/// Sends ten records to each destination of [`every_protocol`].
fn send_round(setup: &Setup, round: u64) {
    let numbers = round * 10..round * 10 + 10;
    accepted(setup, "logs", &request("shop", &numbers.clone().map(|seq| line(GOOD, seq, 0, &[])).collect::<Vec<_>>()));
    accepted(setup, "traces", &request("shop", &numbers.map(|seq| traces::good(GOOD, seq)).collect::<Vec<_>>()));
    accepted(setup, "metrics", &gauge("shop", 10, unix_ns() + round as i64 * 1_000_000));
}

fn all_arrived(gateway: &Gateway, sink: &Sink, records: u64) {
    for (kind, name) in DESTINATIONS {
        idle(gateway, kind, name);
        let row = gateway.destination(kind, name);
        assert_eq!((row.sent, row.quarantined, row.dropped), (records, 0, 0), "{kind}/{name}");
    }
    assert_eq!(RecordKind::ALL.map(|kind| arrived(sink, kind, GOOD)), [(records, 0); 3]);
    // Each request also produces a sample of `target_info`.
    assert_eq!(sink.series(|series| series.counts.samples), records + records / 10);
}

fn row(gateway: &Gateway, name: &str) -> Value {
    let rows = gateway.status()["destinations"].as_array().cloned().unwrap_or_default();
    rows.into_iter().find(|row| row["name"] == name).unwrap()
}

fn command(setup: &Setup, words: &[&str]) -> (Option<i32>, String) {
    let output = setup.run(words);
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_backend_that_refuses_everything_is_reported_and_waited_for() {
    let sink = sink().await;
    let setup = every_protocol(&sink);
    let gateway = setup.start();
    let page = Fault { invalid: Some(InvalidResponse::Html), ..status(200, "<html><title>Sign in</title></html>") };
    let faults = [
        (status(400, "unsupported path"), "unsupported path"),
        (page, "Sign in"),
        (status(404, "no route"), "no route"),
    ];
    for (round, (fault, text)) in (0..).zip(faults) {
        sink.fault(fault);
        send_round(&setup, round);
        for (_, name) in DESTINATIONS {
            let row = eventually("the refusal is reported", SETTLED, || {
                Some(row(&gateway, name)).filter(|row| row["refusal"].is_object())
            });
            let reported = row["refusal"]["text"].as_str().unwrap();
            assert!(reported.contains(text) && reported.contains("from http://127.0.0.1:"), "{row:#}");
            assert!(row["state"] == "retrying" && row["waiting"]["records"] == 10, "{row:#}");
        }
        let (code, output) = command(&setup, &["check"]);
        assert_eq!((code, output.matches(text).count()), (Some(69), 4), "{output}");
        sink.fault(Fault::default());
        all_arrived(&gateway, &sink, 10 * (round + 1));
    }
    let (code, output) = command(&setup, &["check"]);
    assert_eq!(code, Some(0), "{output}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_finds_a_wrong_scheme_and_a_doubled_path() {
    let sink = sink().await;
    let loki = sink.loki.unwrap();
    let otlp = sink.otlp_http.unwrap();
    let send = format!(
        "loki: {{ l: {{ url: \"https://{loki}/loki/api/v1/push\" }} }}\n  \
         otlp: {{ o: {{ endpoint: \"http://{otlp}/v1/traces\", protocol: http, signals: [ traces ] }} }}"
    );
    let (code, output) = command(&Setup { send, ..Setup::default() }, &["check"]);
    assert_eq!(code, Some(69), "{output}");
    for text in ["does not speak TLS", "/v1/traces/v1/traces", "remove `/v1/traces`"] {
        assert!(output.contains(text), "{text}: {output}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_backend_that_fails_every_second_request_gets_everything() {
    let sink = sink().await;
    sink.fault(Fault { ratio: Some(0.5), ..status(500, "one replica is broken") });
    let setup = every_protocol(&sink);
    let gateway = setup.start();
    for round in 0..20 {
        send_round(&setup, round);
        eventually("the records of the round arrive", PROMPT, || {
            arrived(&sink, RecordKind::Loki, GOOD).0 == 10 * (round + 1)
        });
    }
    all_arrived(&gateway, &sink, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_program_whose_lines_all_fail_is_named_and_delays_no_other() {
    let sink = sink().await;
    sink.fault(Fault { stream: Some("service_name=\"cart\"".into()), ..status(500, "no space left") });
    let setup = Setup::default().loki("l", sink.loki, "");
    let gateway = setup.start();
    let bad = lines(BAD, 30_000, 0);
    for (seq, bad) in (0..).zip(bad.chunks(1_000)) {
        accepted(&setup, "logs", &[request("cart", bad), request("shop", &[line(GOOD, seq, 0, &[])])].concat());
        eventually("the good line", PROMPT, || arrived(&sink, RecordKind::Loki, GOOD) == (seq + 1, 0));
    }
    eventually("the good lines count as sent", PROMPT, || gateway.destination("loki", "l").sent == 30);
    assert!(row(&gateway, "l")["summary"].as_str().unwrap().contains("cart"), "{:#}", row(&gateway, "l"));
    sink.fault(Fault::default());
    idle(&gateway, "loki", "l");
    assert_eq!(command(&setup, &["wal", "quarantine", "replay"]).0, Some(0));
    assert_eq!(arrived(&sink, RecordKind::Loki, BAD), (30_000, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_record_is_quarantined_although_nothing_is_sent_after_it() {
    let sink = sink().await;
    let setup = Setup::default().loki("l", sink.loki, "");
    let gateway = setup.start();
    begin_streams(&setup, &gateway, "l", &["cart", "shop"]);
    sink.fault(Fault { stream: Some("service_name=\"cart\"".into()), ..status(403, "blocked by a filter") });
    accepted(&setup, "logs", &[request("cart", &lines(BAD, 1, 0)), request("shop", &lines(GOOD, 4, 0))].concat());
    idle(&gateway, "loki", "l");
    assert_eq!(assert_alone(&quarantine(&setup), &["blocked by a filter"]), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn every_sample_of_a_backlog_that_is_too_old_can_be_replayed() {
    let sink = sink().await;
    sink.fault(status(400, "out of order sample"));
    let setup = every_protocol(&sink);
    let gateway = setup.start();
    for round in 0..20 {
        accepted(&setup, "metrics", &gauge("shop", 200, unix_ns() + round * 1_000_000));
    }
    idle(&gateway, "remote_write", "r");
    let row = gateway.destination("remote_write", "r");
    assert_eq!((row.sent, row.quarantined, row.dropped), (0, 4_000, 0));
    assert!(
        sink.report(false).listeners["remote_write"].requests < 500,
        "too many requests; samples were retried one by one"
    );
    // This receiver has a window for old samples.
    let any = Some("127.0.0.1:0".parse().unwrap());
    let options = loadgen::sink::Options {
        remote_write: any,
        order: loadgen::sink::series::OrderingRules::Any,
        ..Default::default()
    };
    let tolerant = Sink::start(options).await.unwrap();
    gateway.terminate();
    let setup = Setup { send: remote_write(&tolerant), ..setup };
    let _gateway = setup.start();
    assert_eq!(command(&setup, &["wal", "quarantine", "replay"]).0, Some(0));
    assert_eq!(
        tolerant.series(|series| series.counts.samples),
        4_020,
        "expected all samples and those of `target_info`"
    );
}

/// Sends lines that Loki rejects explicitly until the quarantine is full. Returns the number of acknowledged lines.
fn flood(setup: &Setup, is_full: impl Fn() -> bool) -> u64 {
    let noise = |seq: u64| {
        (0..100).map(|i| format!("{:016x}", (seq * 100 + i).wrapping_mul(0x9e37_79b9_7f4a_7c15))).collect::<String>()
    };
    let mut sent = 0;
    eventually("the quarantine is full", SETTLED, || {
        let records: Vec<_> =
            (sent..sent + 300).map(|seq| line(BAD, seq, 0, &[(6, &attribute("a", &noise(seq)))])).collect();
        sent += if post(setup, "logs", &request("cart", &records)).status == 200 { 300 } else { 0 };
        is_full().then_some(sent)
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn with_the_rule_to_wait_a_full_quarantine_stops_the_destination_and_loses_nothing() {
    let sink = sink().await;
    sink.fault(Fault { status: Some(400), stream: Some("service_name=\"cart\"".into()), ..Fault::default() });
    let setup =
        Setup { storage_max: "32MiB".into(), ..Setup::default() }.loki("l", sink.loki, "on_quarantine_full: wait");
    let gateway = setup.start();
    let sent = flood(&setup, || row(&gateway, "l")["quarantine_full"] == true);
    sink.fault(Fault::default());
    eventually("replays make room for the rest", SETTLED, || {
        command(&setup, &["wal", "quarantine", "replay"]);
        arrived(&sink, RecordKind::Loki, BAD).0 == sent
    });
    idle(&gateway, "loki", "l");
    assert_eq!(gateway.destination("loki", "l").dropped, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn with_the_rule_to_drop_a_full_quarantine_keeps_its_records_and_stops_nothing() {
    let sink = sink().await;
    sink.fault(Fault { status: Some(400), stream: Some("service_name=\"cart\"".into()), ..Fault::default() });
    let setup =
        Setup { storage_max: "32MiB".into(), ..Setup::default() }.loki("l", sink.loki, "on_quarantine_full: drop");
    let gateway = setup.start();
    let sent = flood(&setup, || gateway.destination("loki", "l").dropped > 0);
    idle(&gateway, "loki", "l");
    // The delivered segments are deleted only when the cursor has been synced.
    let good = request("shop", &lines(GOOD, 1, 0));
    eventually("the WAL has space again", PROMPT, || post(&setup, "logs", &good).status == 200);
    eventually("a good line", PROMPT, || arrived(&sink, RecordKind::Loki, GOOD) == (1, 0));
    let dropped = setup.metric("bulkhead_destination_dropped_records_total", "quarantine_full").unwrap() as u64;
    sink.fault(Fault::default());
    command(&setup, &["wal", "quarantine", "replay"]);
    assert_eq!(arrived(&sink, RecordKind::Loki, BAD).0 + dropped, sent);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_oldest_rejected_records_give_way_and_are_counted() {
    let sink = sink().await;
    sink.fault(Fault { status: Some(400), stream: Some("service_name=\"cart\"".into()), ..Fault::default() });
    let setup = Setup { storage_max: "32MiB".into(), ..Setup::default() }.loki("l", sink.loki, "");
    let gateway = setup.start();
    let dropped = || setup.metric("bulkhead_dropped_records_total", "quarantine_full").unwrap_or_default() as u64;
    let sent = flood(&setup, || dropped() > 0);
    idle(&gateway, "loki", "l");
    crate::problems::wait_for_problem(&setup, "records_dropped", "logs");

    let good = request("shop", &lines(GOOD, 1, 0));
    eventually("the WAL has space", PROMPT, || post(&setup, "logs", &good).status == 200);
    eventually("a good line", PROMPT, || arrived(&sink, RecordKind::Loki, GOOD) == (1, 0));
    sink.fault(Fault::default());
    eventually("every line is replayed or counted", SETTLED, || {
        command(&setup, &["wal", "quarantine", "replay"]);
        arrived(&sink, RecordKind::Loki, BAD).0 + dropped() == sent
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_backend_that_is_down_gives_up_what_the_other_has_and_gets_the_rest() {
    let (working, failing) = (sink().await, sink().await);
    failing.fault(status(503, "down"));
    let setup = Setup { storage_max: "16MiB".into(), ..Setup::default() };
    let setup = setup.loki("working", working.loki, "where: { service: cart }").loki("failing", failing.loki, "");
    let gateway = setup.start();
    accepted(&setup, "logs", &request("only-failing", &lines(GOOD, 5, 0)));

    let dropped = || gateway.destination("loki", "failing").dropped;
    let sent = flood(&setup, || dropped() > 0);
    eventually("the working backend gets all", SETTLED, || arrived(&working, RecordKind::Loki, BAD).0 == sent);
    crate::problems::wait_for_problem(&setup, "records_dropped", "loki/failing");

    failing.fault(Fault::default());
    idle(&gateway, "loki", "failing");
    assert_eq!(arrived(&failing, RecordKind::Loki, GOOD), (5, 0));
    assert_eq!(arrived(&failing, RecordKind::Loki, BAD).0 + dropped(), sent);
}

/// Keeps its first connection open and responds there with 503, and passes later connections on to `backend`.
fn stale_balancer(backend: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        let mut connections = listener.incoming().flatten();
        let mut first = connections.next().unwrap();
        std::thread::spawn(move || {
            while first.read(&mut [0; 1 << 16]).is_ok_and(|bytes| bytes > 0) {
                let _ = first.write_all(b"HTTP/1.1 503 Gone away\r\ncontent-length: 0\r\n\r\n");
            }
        });
        for client in connections {
            let server = TcpStream::connect(backend).unwrap();
            for (mut from, mut to) in [(client.try_clone().unwrap(), server.try_clone().unwrap()), (server, client)] {
                std::thread::spawn(move || std::io::copy(&mut from, &mut to));
            }
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_connection_that_only_fails_is_replaced() {
    let sink = sink().await;
    let setup = Setup::default().loki("l", Some(stale_balancer(sink.loki.unwrap())), "");
    let _gateway = setup.start();
    accepted(&setup, "logs", &request("shop", &lines(GOOD, 1, 0)));
    eventually("the line arrives", PROMPT, || arrived(&sink, RecordKind::Loki, GOOD) == (1, 0));
}
