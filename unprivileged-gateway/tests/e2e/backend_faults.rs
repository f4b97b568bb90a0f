//! Tests backends that are down or slow, refuse requests, or send invalid responses. Records must stay in the backlog,
//! and only permanently rejected ones may be quarantined.

use e2e::gateway::{Gateway, Setup};
use e2e::load::{Load, Sent, sink, sink_at};
use e2e::{eventually, free_address};
use loadgen::sink::Sink;
use loadgen::sink::fault::{Fault, InvalidResponse};
use loadgen::{Protocol, Signal};
use std::time::Duration;

/// The timeout allows for retries with backoff on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Starts a gateway and sends records while the sink injects `fault`. The caller clears the fault.
async fn send_under_fault(fault: Fault) -> (Setup, Gateway, Sink, Sent) {
    let sink = sink().await;
    sink.fault(fault);
    let setup = Setup::default().loki("logs", sink.loki, "");
    let gateway = setup.start();
    let sent = Load::new(&setup, Protocol::Grpc, Signal::Logs).records(5_000).send().await;
    assert_eq!((sent.summary.calls_refused, sent.summary.calls_broken), (0, 0), "{:?}", sent.summary);
    (setup, gateway, sink, sent)
}

fn faults_met(sink: &Sink) -> u64 {
    sink.report(false).listeners.get("loki").map_or(0, |d| d.faulted.values().sum())
}

async fn waits_and_delivers(fault: Fault) {
    let name = format!("{fault:?}");
    let (_setup, gateway, sink, sent) = send_under_fault(fault).await;
    eventually("the gateway reports the fault", TIMEOUT, || !gateway.destination("loki", "logs").last_error.is_empty());
    let met = faults_met(&sink);
    eventually("the gateway retries", TIMEOUT, || faults_met(&sink) > met);
    let waiting = gateway.destination("loki", "logs");
    assert!(waiting.waiting == 5_000 && waiting.adds_up(), "{name}: {waiting:?}");
    assert!(gateway.ready(), "a failing backend must not affect readiness: {name}");
    sink.fault(Fault::default());
    let v = sent.verdict(&sink);
    assert_eq!((v.lost, v.duplicated), (0, 0), "{name}: {v:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backend_that_responds_with_503_is_retried() {
    waits_and_delivers(Fault { status: Some(503), ..Fault::default() }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backend_that_is_out_of_quota_is_retried() {
    waits_and_delivers(Fault { status: Some(429), ..Fault::default() }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_invalid_response_does_not_count_as_success() {
    waits_and_delivers(Fault { invalid: Some(InvalidResponse::OddStatus), ..Fault::default() }).await;
    waits_and_delivers(Fault { invalid: Some(InvalidResponse::Close), ..Fault::default() }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_response_causes_duplicates_but_no_loss() {
    let fault = Fault { invalid: Some(InvalidResponse::Close), stores: true, ..Fault::default() };
    let (_setup, _gateway, sink, sent) = send_under_fault(fault).await;
    eventually("the sink has injected the fault", TIMEOUT, || faults_met(&sink) >= 1);
    sink.fault(Fault::default());
    eventually("the request without a response is resent", TIMEOUT, || sink.report(false).duplicates > 0);
    let v = sent.verdict(&sink);
    assert!(v.lost == 0 && v.duplicated > 0, "{v:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backend_that_starts_late_gets_everything() {
    let late = free_address();
    let setup = Setup::default().loki("logs", Some(late), "");
    let gateway = setup.start();
    let sent = Load::new(&setup, Protocol::Grpc, Signal::Logs).records(5_000).send().await;
    let waiting = gateway.destination("loki", "logs");
    assert_eq!((waiting.waiting, sent.summary.acked), (5_000, 5_000), "{waiting:?}");
    let sink = sink_at(Some(late)).await;
    sent.assert_complete_and_once(&sink);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_400_with_a_known_reason_sets_the_batch_aside_until_an_operator_sends_it_again() {
    let (setup, gateway, sink, sent) = send_under_fault(Fault { status: Some(400), ..Fault::default() }).await;
    let aside = eventually("records are quarantined", TIMEOUT, || {
        Some(gateway.destination("loki", "logs")).filter(|d| d.quarantined > 0 && d.waiting == 0)
    });
    sink.fault(Fault::default());
    assert!(aside.adds_up(), "{aside:?}");
    let v = sent.verdict(&sink);
    assert_eq!(v.lost, aside.quarantined, "only quarantined records should be missing: {v:?}");
    let after = Load::new(&setup, Protocol::Grpc, Signal::Logs).records(1_000).send().await;
    after.assert_complete_and_once(&sink);
    let reported = setup.run(&["wal", "quarantine", "replay", "loki/logs"]);
    assert!(reported.status.success() && reported.stderr.is_empty(), "{reported:?}");
    sent.assert_complete_and_once(&sink);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timed_a_400_with_an_endless_body_is_read_with_a_cap() {
    let (_setup, mut gateway, _sink, _sent) =
        send_under_fault(Fault { invalid: Some(InvalidResponse::Endless), ..Fault::default() }).await;
    eventually("the gateway stops reading and reports the response", TIMEOUT, || {
        let row = gateway.destination("loki", "logs");
        let (now, peak) = gateway.data_memory();
        assert!(peak < 64 << 20, "{now} bytes now, {peak} at the peak");
        row.last_error.contains("400") || row.quarantined > 0
    });
    assert!(gateway.alive());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_over_its_limit_does_not_hold_up_the_others() {
    let fault = Fault { status: Some(429), stream: Some("service_name=\"cart\"".into()), ..Fault::default() };
    let (_setup, gateway, sink, sent) = send_under_fault(fault).await;
    // The load has four services in equal parts. Three of them must arrive while the fourth is over its limit.
    eventually("the other streams at the sink", TIMEOUT, || sink.report(false).unique >= 3_750);
    let row = gateway.destination("loki", "logs");
    assert!(row.adds_up() && row.quarantined == 0, "{row:?}");
    sink.fault(Fault::default());
    let v = sent.verdict(&sink);
    println!("one stream over its limit: {v:?}");
    assert_eq!(v.lost, 0, "{v:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn timed_a_stalled_backend_does_not_block_senders() {
    let sink = sink().await;
    sink.fault(Fault { stall: true, ..Fault::default() });
    let setup = Setup::default().loki("logs", sink.loki, "");
    let gateway = setup.start();
    let sent = Load::new(&setup, Protocol::Grpc, Signal::Logs).records(30_000).send().await;
    let s = &sent.summary;
    // The `stall` lane of `make bench` measures the latency.
    assert_eq!((s.calls_refused, s.calls_broken, s.acked, sink.report(false).unique), (0, 0, 30_000, 0), "{s:?}");
    sink.fault(Fault::default());
    let v = sent.verdict(&sink);
    assert_eq!((v.lost, v.stored_though_refused), (0, 0), "{v:?}");
    let peak = gateway.memory().1 >> 20;
    println!("stalled: peak {peak} MiB, {v:?}");
    assert!(peak <= 128, "peak {peak} MiB");
}
