//! Tests that every acknowledged record reaches the backend when a gateway under load is killed at arbitrary moments.

use e2e::gateway::{Gateway, Setup};
use e2e::load::{Load, Sending, Sent, sink};
use e2e::{eventually, rounds};
use loadgen::sink::Sink;
use loadgen::sink::fault::Fault;
use loadgen::sink::record::RecordKind;
use loadgen::{Protocol, Signal};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The maximum CPU time until readiness after `kill -9`, regardless of the backlog.
const READY_AFTER_KILL: Duration = Duration::from_secs(2);
/// After a crash, the records of this last period may be resent, plus the slack of two pushes.
const RESEND_WINDOW_S: f64 = 1.0;
const RESEND_SLACK: u64 = 20_000;
/// A request that the stalled backend holds must first time out, and its source is then paused.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(90);
/// The records per second of each signal.
const RATE: f64 = 4_000.0;

/// How many records a sink had received at past moments, from which the allowed duplicates are computed.
struct ReceiveRate {
    samples: Arc<Mutex<Vec<(Instant, u64)>>>,
    task: tokio::task::JoinHandle<()>,
}

fn received(sink: &Sink) -> u64 {
    sink.report(false).listeners.values().map(|d| d.records).sum()
}

impl ReceiveRate {
    fn start(sink: &Arc<Sink>) -> ReceiveRate {
        let samples = Arc::new(Mutex::new(Vec::new()));
        let task = tokio::spawn({
            let sink = sink.clone();
            let samples = samples.clone();
            async move {
                loop {
                    samples.lock().push((Instant::now(), received(&sink)));
                    // This is the sampling interval.
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            }
        });
        ReceiveRate { samples, task }
    }

    /// Returns the number of records received within the last `window`.
    fn lately(&self, sink: &Sink, window: Duration) -> u64 {
        let samples = self.samples.lock();
        let now = Instant::now();
        let before = samples.iter().rev().find(|s| now - s.0 >= window).map_or(0, |s| s.1);
        received(sink) - before
    }
}

impl Drop for ReceiveRate {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn loads(setup: &Setup) -> Vec<Sending> {
    let pairs = [(Protocol::Grpc, Signal::Logs), (Protocol::Http, Signal::Traces)];
    let load = |(protocol, signal)| Load::new(setup, protocol, signal).rate(RATE, 600.0).with(|o| o.batch = 40).begin();
    pairs.map(load).into()
}

/// Returns the backend's fault for a round. In the first rounds the backend is down, so no cursor has ever been
/// written.
fn backend_faults(round: u32) -> (&'static str, Fault) {
    let fault = match round {
        0..3 => Fault { invalid: Some(loadgen::sink::fault::InvalidResponse::Close), ..Fault::default() },
        _ => match round % 4 {
            0 => Fault { status: Some(503), ratio: Some(0.5), ..Fault::default() },
            1 => Fault { stall: true, ..Fault::default() },
            _ => Fault::default(),
        },
    };
    let name = ["503 half the time", "stalled", "healthy", "healthy"][(round % 4) as usize];
    (if round < 3 { "down from the start" } else { name }, fault)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn timed_kill_9_loses_nothing_that_was_acknowledged() {
    let sink = Arc::new(sink().await);
    let mut setup = Setup::default().loki("logs", sink.loki, "").otlp(
        "tempo",
        sink.otlp_grpc,
        "protocol: grpc, signals: [ traces ]",
    );
    // Segments then have 2 MiB, so some kills happen while a segment is rolled.
    setup.storage_max = "128MiB".into();
    let meter = ReceiveRate::start(&sink);
    let mut sent = Vec::new();
    let mut allowed = 0;
    let mut slowest = Duration::ZERO;
    let kills = rounds("BULKHEAD_KILLS", 10);
    let mut gateway = setup.start();
    for round in 0..kills {
        let (name, fault) = backend_faults(round);
        sink.fault(fault);
        let loads = loads(&setup);
        // Spread the kills over the commit window and the cursor interval, identically in every run.
        tokio::time::sleep(Duration::from_millis(250 + u64::from(round) * 617 % 1_300)).await;
        gateway.kill();
        allowed += meter.lately(&sink, Duration::from_secs_f64(RESEND_WINDOW_S)) + RESEND_SLACK;
        if round % 2 == 1 {
            let _ = std::fs::remove_dir_all(setup.storage.join("index")); // the index is disposable
        }
        gateway = setup.spawn(&setup.command());
        let ready = gateway.wait_ready(e2e::gateway::READY_MAX);
        slowest = slowest.max(gateway.cpu_time());
        for load in loads {
            sent.push(load.stop().await);
        }
        println!("round {round}: backend {name}, ready again after {} ms", ready.as_millis());
    }
    sink.fault(Fault::default());
    let duplicates = settle(&sent, &sink, &gateway);
    println!("{kills} kills, slowest start {} CPU-ms, duplicates {duplicates}, allowed {allowed}", slowest.as_millis());
    assert!(
        duplicates <= allowed,
        "{duplicates} duplicate records exceed the {allowed} sent in the last second before each kill"
    );
    assert!(slowest <= READY_AFTER_KILL, "a start took {slowest:?} of CPU time");
    assert!(
        sink.missing(RecordKind::Loki, u32::MAX, 1) == 1,
        "the sink should report a record that was never sent as missing"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_kill_during_an_outage_loses_nothing() {
    let sink = sink().await;
    sink.fault(Fault { status: Some(503), ..Fault::default() });
    let setup = Setup::default().loki("logs", sink.loki, "").otlp(
        "tempo",
        sink.otlp_grpc,
        "protocol: grpc, signals: [ traces ]",
    );
    let gateway = setup.start();

    let logs = Load::new(&setup, Protocol::Grpc, Signal::Logs).records(1_000).send().await;
    let spans = Load::new(&setup, Protocol::Http, Signal::Traces).records(1_000).send().await;
    for (kind, name) in [("loki", "logs"), ("otlp", "tempo")] {
        eventually("a request has failed", DRAIN_TIMEOUT, || !gateway.destination(kind, name).last_error.is_empty());
        assert_eq!(gateway.destination(kind, name).waiting, 1_000);
    }
    gateway.kill();

    sink.fault(Fault::default());
    settle(&[logs, spans], &sink, &setup.start());
}

/// Verifies every load, and returns the number of duplicates.
fn settle(sent: &[Sent], sink: &Sink, gateway: &Gateway) -> u64 {
    let mut duplicates = 0;
    let mut acked = 0;
    for one in sent {
        let v = one.verdict(sink);
        assert_eq!((v.lost, v.stored_though_refused), (0, 0), "{v:?}\n{:?}", one.summary);
        duplicates += v.duplicated;
        acked += v.acked;
    }
    assert!(acked > 0, "no record was acknowledged");
    for (kind, name) in [("loki", "logs"), ("otlp", "tempo")] {
        let ledger = eventually("the backlog is empty", DRAIN_TIMEOUT, || {
            Some(gateway.destination(kind, name)).filter(|d| d.waiting == 0)
        });
        assert!(ledger.adds_up() && ledger.damaged == 0 && ledger.dropped == 0, "{ledger:?}");
    }
    duplicates
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn timed_a_backlog_neither_delays_the_start_nor_fills_the_memory() {
    let sink = sink().await;
    sink.fault(Fault { stall: true, ..Fault::default() });
    let setup = Setup::default().loki("logs", sink.loki, "");
    let gateway = setup.start();
    let load = Load::new(&setup, Protocol::Grpc, Signal::Logs).records(1_000_000).with(|o| o.batch = 1_000);
    let sent = load.send().await;
    assert_eq!(sent.summary.calls_refused, 0, "{:?}", sent.summary);
    gateway.kill();
    let mut gateway = setup.spawn(&setup.command());
    let ready = gateway.wait_ready(e2e::gateway::READY_MAX);
    let cpu_time = gateway.cpu_time();
    let waiting = gateway.destination("loki", "logs");
    assert!(waiting.waiting >= sent.summary.acked && waiting.adds_up(), "{waiting:?}");
    sink.fault(Fault::default());
    let v = sent.verdict(&sink);
    let peak = gateway.memory().1 >> 20;
    println!("ready after {} ms with {} records waiting, peak {peak} MiB, {v:?}", ready.as_millis(), waiting.waiting);
    assert_eq!(v.lost, 0, "{v:?}");
    assert!(cpu_time <= READY_AFTER_KILL, "the start took {cpu_time:?} of CPU time");
    assert!(peak <= 128, "peak {peak} MiB");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn timed_sigterm_exits_with_0_within_five_seconds_and_keeps_the_backlog() {
    let sink = sink().await;
    sink.fault(Fault { stall: true, ..Fault::default() });
    let setup = Setup::default().loki("logs", sink.loki, "");
    let gateway = setup.start();
    let load = Load::new(&setup, Protocol::Grpc, Signal::Logs).rate(10_000.0, 600.0).begin();
    eventually("a backlog", Duration::from_secs(10), || gateway.destination("loki", "logs").waiting > 5_000);
    let (status, took) = gateway.terminate();
    let sent = load.stop().await;
    assert_eq!(status.code(), Some(0));
    assert!(took < Duration::from_secs(5), "took {took:?}");
    sink.fault(Fault::default());
    let _gateway = setup.start();
    let v = sent.verdict(&sink);
    assert_eq!((v.lost, v.stored_though_refused), (0, 0), "{v:?}");
}
