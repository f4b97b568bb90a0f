//! Tests remote write through outages and crashes, with the real store and destination and a receiver as strict as
//! Prometheus.
//!
//! The receiver keeps every distinct series, time and value. Every synced sample must arrive in the end, and never with
//! two different values. `BULKHEAD_KILLS` sets the number of rounds of the kill test. Time is compressed: records have
//! the timestamps of a scrape every 30 s, but are appended as fast as the disk allows.

mod culprits;
mod feeder;

use feeder::{SeriesPlan, SeriesSource};
use loadgen::sink::fault::{Fault, InvalidResponse};
use loadgen::sink::series::{OrderingRules, identity};
use loadgen::sink::{Options, Sink};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use testkit::eventually_async;

const TIMEOUT: Duration = Duration::from_secs(180);

async fn receiver(order: OrderingRules) -> Sink {
    let any = Some("127.0.0.1:0".parse().expect("an address"));
    Sink::start(Options { remote_write: any, order, ..Options::default() }).await.expect("a free port")
}

fn url(sink: &Sink) -> String {
    format!("http://{}/api/v1/write", sink.remote_write.expect("a listener"))
}

/// Counts the samples of these rounds that the receiver lacks or has with a different value.
fn missing(sink: &Sink, plan: &SeriesPlan, rounds: impl Iterator<Item = (u32, u32)>) -> u64 {
    sink.series(|series| {
        let mut missing = 0;
        for (target, round) in rounds {
            for (labels, at_ms, value) in plan.samples(target, round) {
                let id = identity(labels.iter().map(|(name, value)| (name.as_str(), value.as_str())));
                missing += u64::from(series.at(id, at_ms) != Some(value.to_bits()));
            }
        }
        missing
    })
}

fn faulted(sink: &Sink) -> u64 {
    sink.report(false).listeners.values().flat_map(|listener| listener.faulted.values()).sum()
}

/// Waits until `remaining` returns 0 or the receiver has received nothing for 30 s. Returns the last value.
async fn settle(sink: &Sink, remaining: impl Fn() -> u64) -> u64 {
    let mut last = 0;
    let mut since = Instant::now();
    eventually_async("the receiver is complete or idle", Duration::MAX, || {
        let now = sink.series(|series| series.counts.samples);
        if now != last {
            last = now;
            since = Instant::now();
        }
        Some(remaining()).filter(|left| *left == 0 || since.elapsed() > Duration::from_secs(30))
    })
    .await
}

/// Scrapes for two hours while the receiver is down. The receiver then fails intermittently in several ways, and
/// recovers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_outage_of_two_hours_loses_and_changes_no_sample() {
    for protocol in [1, 2] {
        let sink = receiver(OrderingRules::Prometheus).await;
        let dir = tempfile::tempdir().expect("a temporary directory");
        let plan = SeriesPlan { targets: 40, series: 25 };
        sink.fault(Fault { status: Some(503), ..Fault::default() });
        let feeder = SeriesSource::start(dir.path(), &url(&sink), protocol);
        let rounds = 2 * 60 * 2;
        for round in 0..rounds {
            feeder.feed_at_once(&plan, round).await;
        }
        let ledger = feeder.ledger();
        assert_eq!(ledger.waiting.records, u64::from(plan.targets * plan.series * rounds), "{ledger:?}");
        let faults = [
            Fault { status: Some(429), retry_after_s: Some(1), ratio: Some(0.2), ..Fault::default() },
            Fault { invalid: Some(InvalidResponse::Close), stores: true, ratio: Some(0.3), ..Fault::default() },
            Fault { status: Some(500), stores: true, ratio: Some(0.3), ..Fault::default() },
        ];
        for fault in faults {
            let before = faulted(&sink);
            sink.fault(fault);
            let has_hit = || faulted(&sink) >= before + 3 || feeder.ledger().waiting.records == 0;
            eventually_async("the fault hits three requests, or the backlog is empty", TIMEOUT, has_hit).await;
        }
        sink.fault(Fault::default());
        let healed = Instant::now();
        let all = || (0..plan.targets).flat_map(|target| (0..rounds).map(move |round| (target, round)));
        // Looking up every sample locks the receiver, so do it only once, after the count has been reached.
        let expected = u64::from(plan.targets * plan.series * rounds);
        settle(&sink, || expected.saturating_sub(sink.series(|series| series.counts.samples))).await;
        let left = missing(&sink, &plan, all());
        let counts = sink.series(|series| series.counts.clone());
        let ledger = feeder.drained().await;
        println!("protocol {protocol}: healed in {:?}; missing {left}, {counts:?}", healed.elapsed());
        assert_eq!((left, counts.conflicting, counts.late, counts.refused), (0, 0, 0, 0), "{counts:?}");
        assert_eq!((ledger.sent, ledger.waiting.records), (counts.samples, 0), "{ledger:?}");
        assert!(ledger.adds_up() && ledger.quarantined.is_empty(), "{ledger:?}");
        feeder.stop().await;
    }
}

/// One target has series that the receiver rejects. Its other series and the other targets must still arrive.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_rejected_request_loses_only_the_rejected_series() {
    for (order, protocol) in [(OrderingRules::Prometheus, 1), (OrderingRules::Mimir, 1), (OrderingRules::Mimir, 2)] {
        let sink = receiver(order).await;
        let dir = tempfile::tempdir().expect("a temporary directory");
        let plan = SeriesPlan { targets: 4, series: 200 };
        let feeder = SeriesSource::start(dir.path(), &url(&sink), protocol);
        feeder.feed(&plan, 5).await;
        let first = || (0..plan.targets).map(|target| (target, 5));
        assert_eq!(settle(&sink, || missing(&sink, &plan, first())).await, 0);
        // Two series of this target have an old timestamp.
        feeder.feed_late(&plan, 1, 6, &[17, 150]).await;
        feeder.feed(&plan, 7).await;
        let second = || (0..plan.targets).map(|target| (target, 7));
        assert_eq!(settle(&sink, || missing(&sink, &plan, second())).await, 0);
        let ledger = feeder.drained().await;
        let counts = sink.series(|series| series.counts.clone());
        let refused = ledger.quarantined.get("out_of_order").copied().unwrap_or_default();
        println!("{order:?}, protocol {protocol}: {} requests refused, {ledger:?}", counts.refused);
        assert_eq!((refused.records, ledger.quarantined_records()), (2, 2), "{ledger:?}");
        assert_eq!(missing(&sink, &plan, [(1, 6)].into_iter()), 2, "its good series are stored");
        assert!(ledger.adds_up() && counts.conflicting == 0 && counts.refused < 40, "{ledger:?} {counts:?}");
        feeder.stop().await;
    }
}

/// Starts this test binary as the child process that is killed.
fn child(dir: &Path, url: &str, drain: bool) -> Child {
    let this = std::env::current_exe().expect("the path of this test");
    Command::new(this)
        .args(["--exact", "remote_write::the_process_that_is_killed", "--nocapture", "--test-threads=1"])
        .env("BULKHEAD_FEEDER", dir)
        .env("BULKHEAD_FEEDER_URL", url)
        .env("BULKHEAD_FEEDER_DRAIN", if drain { "1" } else { "" })
        .stdout(Stdio::null())
        .spawn()
        .expect("this test runs")
}

const KILL_PLAN: SeriesPlan = SeriesPlan { targets: 12, series: 20 };

/// The body of the child process, which appends records until it is killed. It does nothing in a normal test run.
#[test]
fn the_process_that_is_killed() {
    let Some(dir) = std::env::var_os("BULKHEAD_FEEDER") else { return };
    let url = std::env::var("BULKHEAD_FEEDER_URL").expect("a receiver");
    let drain = std::env::var("BULKHEAD_FEEDER_DRAIN").is_ok_and(|v| !v.is_empty());
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let feeder = SeriesSource::start(Path::new(&dir), &url, 1);
        if drain {
            let ledger = feeder.drained().await;
            // The receiver rejects samples that it stored before the kill, because they look like late ones.
            let only_repeats = ledger.quarantined.keys().all(|reason| reason == "out_of_order");
            assert!(ledger.adds_up() && only_repeats && ledger.damaged == 0, "{ledger:?}");
            feeder.stop().await;
            return;
        }
        loop {
            feeder.feed_on(&KILL_PLAN).await;
        }
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn kill_9_at_any_moment_loses_and_changes_no_synced_sample() {
    let kills = u64::from(testkit::rounds("BULKHEAD_KILLS", 10));
    let sink = receiver(OrderingRules::Prometheus).await;
    let dir = tempfile::tempdir().expect("a temporary directory");
    for round in 0..kills {
        sink.fault(match round % 5 {
            0 => Fault { status: Some(503), ratio: Some(0.5), ..Fault::default() },
            1 => Fault { invalid: Some(InvalidResponse::Close), stores: true, ratio: Some(0.5), ..Fault::default() },
            2 => Fault { delay_ms: 40, ..Fault::default() },
            _ => Fault::default(),
        });
        let mut process = child(dir.path(), &url(&sink), false);
        // The kill times are deterministic, and are spread over the commit and the one-second cursor interval.
        tokio::time::sleep(Duration::from_millis(300 + round * 617 % 1_900)).await;
        process.kill().expect("the child process exists");
        process.wait().expect("the child process exists");
    }
    sink.fault(Fault::default());
    let mut last = child(dir.path(), &url(&sink), true);
    let ended =
        tokio::task::spawn_blocking(move || last.wait()).await.expect("no panic").expect("the child process exists");
    assert!(ended.success(), "the last start did not deliver everything");
    let synced = feeder::synced(dir.path());
    let left = missing(&sink, &KILL_PLAN, synced.iter().copied());
    let counts = sink.series(|series| series.counts.clone());
    println!("{kills} kills, {} records synced; missing {left}, {counts:?}", synced.len());
    assert!(synced.len() as u64 > kills, "nothing was appended");
    assert_eq!((left, counts.conflicting, counts.late), (0, 0, 0), "{counts:?}");
}
