//! Remote write through outages and crashes: store and destination as they are, a receiver as strict as Prometheus'.
//!
//! The receiver keeps every distinct (series, time, value). What was synced into the log must be there in the end, and nothing may be there
//! with two values. `BULKHEAD_KILLS` sets the rounds of the kill scenario. Time is compressed: records carry times of a scrape every 30 s and
//! are appended as fast as the disk takes them.

mod culprits;
mod feeder;

use feeder::{SeriesPlan, SeriesSource};
use loadgen::sink::fault::{Fault, InvalidResponse};
use loadgen::sink::series::{OrderingRules, identity};
use loadgen::sink::{Options, Sink};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

async fn receiver(order: OrderingRules) -> Sink {
    let any = Some("127.0.0.1:0".parse().expect("an address"));
    Sink::start(Options { remote_write: any, order, ..Options::default() }).await.expect("a free port")
}

fn url(sink: &Sink) -> String {
    format!("http://{}/api/v1/write", sink.remote_write.expect("a listener"))
}

/// Samples of the plan's rounds that the receiver does not have, or has with another value.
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

/// Waits until the receiver has had nothing new for a while, or all is there.
async fn settle(sink: &Sink, wanted: impl Fn() -> u64) -> u64 {
    let (mut last, mut since) = (0, Instant::now());
    loop {
        let left = wanted();
        if left == 0 || since.elapsed() > Duration::from_secs(30) {
            return left;
        }
        let now = sink.series(|series| series.counts.samples);
        if now != last {
            (last, since) = (now, Instant::now());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Two hours of scraping while the receiver is down, then fails in every partial way, then recovers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outage_of_two_hours_loses_and_changes_no_sample() {
    for protocol in [1, 2] {
        let (sink, dir) = (receiver(OrderingRules::Prometheus).await, tempfile::tempdir().expect("a temporary folder"));
        let plan = SeriesPlan { targets: 40, series: 25 };
        sink.fault(Fault { status: Some(503), ..Fault::default() });
        let feeder = SeriesSource::start(dir.path(), &url(&sink), protocol);
        let rounds = 2 * 60 * 2;
        for round in 0..rounds {
            feeder.feed(&plan, round).await;
        }
        let ledger = feeder.ledger();
        assert_eq!(ledger.waiting.records, u64::from(plan.targets * plan.series * rounds), "{ledger:?}");
        let troubles = [
            Fault { status: Some(429), retry_after_s: Some(1), ratio: Some(0.2), ..Fault::default() },
            Fault { invalid: Some(InvalidResponse::Close), stores: true, ratio: Some(0.3), ..Fault::default() },
            Fault { status: Some(500), stores: true, ratio: Some(0.3), ..Fault::default() },
        ];
        for trouble in troubles {
            let before = faulted(&sink);
            sink.fault(trouble);
            let begun = Instant::now();
            // Until the fault has hit some requests, or everything got through in spite of it.
            while faulted(&sink) < before + 3 && begun.elapsed() < Duration::from_secs(6) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
        sink.fault(Fault::default());
        let healed = Instant::now();
        let all = || (0..plan.targets).flat_map(|target| (0..rounds).map(move |round| (target, round)));
        // Looking for each sample locks the receiver, so that is done once, when their number is right.
        let wanted = u64::from(plan.targets * plan.series * rounds);
        settle(&sink, || wanted.saturating_sub(sink.series(|series| series.counts.samples))).await;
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

/// One target exposes a series that the receiver refuses; the other targets' samples, and its own good ones, arrive.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_request_costs_the_refused_series_and_no_other() {
    for (order, protocol) in [(OrderingRules::Prometheus, 1), (OrderingRules::Mimir, 1), (OrderingRules::Mimir, 2)] {
        let (sink, dir) = (receiver(order).await, tempfile::tempdir().expect("a temporary folder"));
        let plan = SeriesPlan { targets: 4, series: 200 };
        let feeder = SeriesSource::start(dir.path(), &url(&sink), protocol);
        feeder.feed(&plan, 5).await;
        let first = || (0..plan.targets).map(|target| (target, 5));
        assert_eq!(settle(&sink, || missing(&sink, &plan, first())).await, 0);
        // Two of its series come with an old time, beside good ones.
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

/// This test again, as the process that is killed.
fn child(dir: &Path, url: &str, drain: bool) -> Child {
    let this = std::env::current_exe().expect("the path of this test");
    Command::new(this)
        .args(["--exact", "the_process_that_is_killed", "--nocapture", "--test-threads=1"])
        .env("BULKHEAD_FEEDER", dir)
        .env("BULKHEAD_FEEDER_URL", url)
        .env("BULKHEAD_FEEDER_DRAIN", if drain { "1" } else { "" })
        .stdout(Stdio::null())
        .spawn()
        .expect("this test runs")
}

const KILL_PLAN: SeriesPlan = SeriesPlan { targets: 12, series: 20 };

/// Not a test of its own: appends records until it is killed, and records what is synced.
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
            // The receiver refuses samples that it had stored before the kill. They cannot be told from late ones.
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
async fn kill_9_at_any_moment_loses_and_changes_no_synced_sample() {
    let kills: u64 = std::env::var("BULKHEAD_KILLS").ok().and_then(|v| v.parse().ok()).unwrap_or(10);
    let (sink, dir) = (receiver(OrderingRules::Prometheus).await, tempfile::tempdir().expect("a temporary folder"));
    for round in 0..kills {
        sink.fault(match round % 5 {
            0 => Fault { status: Some(503), ratio: Some(0.5), ..Fault::default() },
            1 => Fault { invalid: Some(InvalidResponse::Close), stores: true, ratio: Some(0.5), ..Fault::default() },
            2 => Fault { delay_ms: 40, ..Fault::default() },
            _ => Fault::default(),
        });
        let mut process = child(dir.path(), &url(&sink), false);
        // The moments are spread over a commit and over a second of cursors, and are the same in every run.
        tokio::time::sleep(Duration::from_millis(300 + round * 617 % 1_900)).await;
        process.kill().expect("a process of ours");
        process.wait().expect("a process of ours");
    }
    sink.fault(Fault::default());
    let mut last = child(dir.path(), &url(&sink), true);
    let ended = tokio::task::spawn_blocking(move || last.wait()).await.expect("no panic").expect("a process of ours");
    assert!(ended.success(), "the last start did not deliver everything");
    let synced = feeder::synced(dir.path());
    let left = missing(&sink, &KILL_PLAN, synced.iter().copied());
    let counts = sink.series(|series| series.counts.clone());
    println!("{kills} kills, {} records synced; missing {left}, {counts:?}", synced.len());
    assert!(synced.len() as u64 > kills, "nothing was appended");
    assert_eq!((left, counts.conflicting, counts.late), (0, 0, 0), "{counts:?}");
}
