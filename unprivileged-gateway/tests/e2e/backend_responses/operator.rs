//! Tests an operator's remedies for a failing destination: setting records aside and limiting the backlog.

use super::*;
use e2e::load::sink;
use loadgen::sink::fault::Fault;

/// Runs a command against the gateway of `setup`, and returns its output if it succeeds.
fn run_command(setup: &Setup, words: &[&str]) -> Option<String> {
    let output = setup.run(words);
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_record_that_times_out_is_named_set_aside_and_sent_again() {
    let sink = sink().await;
    sink.fault(Fault { stall: true, ..Fault::default() });
    // With this timeout a request is almost always in flight when the command arrives.
    let setup = Setup::default().loki("logs", sink.loki, "timeout: 3s");
    let gateway = setup.start();
    accepted(&setup, "logs", &request("cart", &lines(1, 1, 0)));
    let reported = eventually("`wal set-aside` reports the record", SETTLED, || {
        run_command(&setup, &["wal", "set-aside", "loki/logs"])
    });
    assert!(reported.contains("cart"), "{reported}");
    idle(&gateway, "loki", "logs");
    assert_eq!(assert_alone(&quarantine(&setup), &["set aside"]), 1);
    sink.fault(Fault::default());
    run_command(&setup, &["wal", "quarantine", "replay", "loki/logs"]).expect("replay the quarantine");
    assert_eq!(arrived(&sink, RecordKind::Loki, 1).0, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_dead_destination_with_a_limit_loses_its_oldest_records_and_the_healthy_one_none() {
    const REQUESTS: u32 = 64;
    const LINES: u64 = 250;
    let main = sink().await;
    let archive = sink().await;
    archive.fault(Fault { status: Some(503), ..Fault::default() });
    let setup = Setup::default().loki("main", main.loki, "").loki("archive", archive.loki, "at_most: 4MiB");
    let gateway = setup.start();
    for sender in 1..=REQUESTS {
        accepted(&setup, "logs", &request("shop", &lines(sender, LINES, 1_000)));
    }
    let all = u64::from(REQUESTS) * LINES;
    // The batch in which the limit falls is kept whole. It has up to 3 MiB and one more request.
    let kept_max = ((4 + 3) << 20) / 1_000 + LINES;
    eventually("the backlog shrinks to its limit", SETTLED, || {
        gateway.destination("loki", "archive").waiting <= kept_max
    });
    archive.fault(Fault::default());
    idle(&gateway, "loki", "archive");
    idle(&gateway, "loki", "main");
    let dropped =
        setup.metric("bulkhead_destination_dropped_records_total", "at_most").expect("the metric should exist");
    assert_eq!((main.report(false).unique, archive.report(false).unique + dropped as u64), (all, all));
    assert_eq!([1, REQUESTS].map(|sender| arrived(&archive, RecordKind::Loki, sender)), [(0, 0), (LINES, 0)]);
}
