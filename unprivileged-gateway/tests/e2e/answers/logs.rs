//! Loki's limits, and what it does not report.

use super::*;
use crate::shared;
use e2e::load::sink;
use e2e::{binary, free_port};
use loadgen::sink::fault::Fault;
use loadgen::sink::settings::{Loki, Settings};
use std::process::Command;

const BAD: u32 = 0xbad;
const GOOD: u32 = 0x600d;

/// A gateway before a Loki with these limits.
async fn scenario(limits: Loki) -> (Setup, Gateway, Sink) {
    let sink = sink().await;
    sink.set(Settings { loki: limits, ..Settings::default() });
    let setup = Setup::default().loki("logs", sink.loki, "");
    let gateway = setup.start();
    (setup, gateway, sink)
}

/// Limits of a tenant that no scenario reaches.
fn unlimited() -> Loki {
    Loki { ingestion_rate_mb: 64.0, ingestion_burst_size_mb: 64.0, ..Loki::default() }
}

fn all_arrive_once(setup: &Setup, sink: &Sink, sender: u32, count: u64) {
    let all = || (arrived(sink, RecordKind::Loki, sender).0 >= count).then_some(());
    meanwhile_lines("every line", setup, sink, all);
    assert_eq!(arrived(sink, RecordKind::Loki, sender), (count, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_attribute_name_that_loki_cannot_write_holds_up_nothing() {
    let _guard = shared().await;
    let (setup, gateway, sink) = scenario(Loki::default()).await;
    let names = ["é", "日本", "ключ", "_", "__", "-", ""];
    for (seq, name) in names.iter().enumerate() {
        let bad = line(BAD, seq as u64, 0, &[(6, &attribute(name, "v"))]);
        accepted(&setup, "logs", &request("odd", &[line(GOOD, seq as u64, 0, &[]), bad]));
    }
    // Either the name is rewritten, or the record is quarantined with Loki's message.
    let held = meanwhile_lines("every record has its place", &setup, &sink, || {
        let held = quarantine(&setup);
        (arrived(&sink, RecordKind::Loki, BAD).0 + held.len() as u64 == 7).then_some(held)
    });
    assert_alone(&held, &["label name"]);
    assert_eq!((arrived(&sink, RecordKind::Loki, GOOD), arrived(&sink, RecordKind::Loki, BAD).1), ((7, 0), 0));
    idle(&gateway, "loki", "logs");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_that_makes_loki_fail_is_found_and_kept_alone() {
    let _guard = shared().await;
    let (setup, gateway, sink) = scenario(Loki::default()).await;
    let (text, stream) = ("no reason that a sender could know", "service_name=\"cursed\"".to_owned());
    let fault = Fault { status: Some(500), stream: Some(stream), text: Some(text.into()), ..Fault::default() };
    sink.fault(fault);
    let requests = [request("fine", &lines(GOOD, 20, 0)), request("cursed", &lines(BAD, 1, 0))];
    accepted(&setup, "logs", &requests.concat());
    let held = meanwhile_lines("it is in quarantine", &setup, &sink, || {
        Some(quarantine(&setup)).filter(|held| !held.is_empty())
    });
    assert_eq!(assert_alone(&held, &[text]), 1);
    assert_eq!((arrived(&sink, RecordKind::Loki, GOOD), arrived(&sink, RecordKind::Loki, BAD)), ((20, 0), (0, 0)));
    idle(&gateway, "loki", "logs");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_larger_than_a_message_inside_loki_arrives_in_parts() {
    let _guard = shared().await;
    let (setup, gateway, sink) = scenario(unlimited()).await;
    accepted(&setup, "logs", &request("large", &lines(GOOD, 9_000, 1_000)));
    all_arrive_once(&setup, &sink, GOOD, 9_000);
    idle(&gateway, "loki", "logs");
    assert_eq!(sink.report(false).unreported, 0);
}

/// A busy stream over its rate and quiet ones, in the same requests. Loki's response reports only the last stream of a push.
async fn busy_and_quiet(shard_streams: bool) {
    let _guard = shared().await;
    let limits =
        Loki { per_stream_rate_limit: 400 << 10, per_stream_rate_limit_burst: 300 << 10, shard_streams, ..unlimited() };
    let (setup, gateway, sink) = scenario(limits).await;
    let (busy, quiet) = (lines(BAD, 4_000, 200), lines(GOOD, 80, 0));
    for n in 0..20 {
        let busy = request("busy", &busy[n * 200..(n + 1) * 200]);
        let (before, after) = quiet[n * 4..n * 4 + 4].split_at(2);
        // Before and after it: the position in a request must not matter.
        accepted(&setup, "logs", &[request("a quiet one", before), busy, request("quiet", after)].concat());
    }
    all_arrive_once(&setup, &sink, GOOD, 80);
    meanwhile_lines("no busy line waits", &setup, &sink, || {
        // One may be the line that was sent meanwhile.
        (gateway.destination("loki", "logs").waiting <= 1).then_some(())
    });
    idle(&gateway, "loki", "logs");
    let ((unique, repeats), report) = (arrived(&sink, RecordKind::Loki, BAD), sink.report(false));
    let (discarded, unreported) = (report.discarded, report.unreported);
    assert_eq!(unique, 4_000, "dropped by Loki: {discarded:?}, {unreported} of them without a word");
    // Entry by entry Loki keeps a part of what it refuses and does not report which.
    assert!(repeats == 0 || !shard_streams, "{repeats} lines twice");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_that_is_refused_whole_loses_nothing_beside_quiet_ones() {
    busy_and_quiet(true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_that_is_refused_line_by_line_loses_nothing_beside_quiet_ones() {
    busy_and_quiet(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_above_the_burst_of_the_tenant_arrives_in_parts() {
    let _guard = shared().await;
    let limits = Loki { ingestion_rate_mb: 4.0, ingestion_burst_size_mb: 1.0, ..Loki::default() };
    let (setup, gateway, sink) = scenario(limits).await;
    accepted(&setup, "logs", &request("large", &lines(GOOD, 2_500, 1_000)));
    all_arrive_once(&setup, &sink, GOOD, 2_500);
    idle(&gateway, "loki", "logs");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_loki_that_takes_no_metadata_gets_lines_without_it_or_the_failure_is_reported() {
    let _guard = shared().await;
    let (setup, gateway, sink) = scenario(Loki { allow_structured_metadata: false, ..Loki::default() }).await;
    let records: Vec<_> = (0..40).map(|seq| line(GOOD, seq, 0, &[(6, &attribute("a", "b"))])).collect();
    accepted(&setup, "logs", &request("shop", &records));
    let row = wait_for("the lines, or a clear word", SETTLED, || {
        let row = gateway.destination("loki", "logs");
        let is_reported = row.last_error.contains("allow_structured_metadata");
        (arrived(&sink, RecordKind::Loki, GOOD).0 == 40 || row.quarantined > 0 || is_reported && row.waiting == 40)
            .then_some(row)
    });
    assert_eq!(row.quarantined, 0, "it is a setting and not wrong data: {row:?}");
    assert_eq!(arrived(&sink, RecordKind::Loki, GOOD).1, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lines_that_a_blocked_loki_drops_do_not_count_as_sent() {
    let _guard = shared().await;
    let (setup, gateway, sink) = scenario(Loki { block_ingestion_until_s: 1 << 32, ..Loki::default() }).await;
    accepted(&setup, "logs", &request("shop", &lines(GOOD, 7, 0)));
    wait_for("a push to Loki", SETTLED, || sink.report(false).discarded.get("blocked_ingestion").copied());
    let row = wait_for("what became of it is shown", PROMPT, || {
        let row = gateway.destination("loki", "logs");
        (row.sent > 0 || row.last_error.contains("ingestion blocked")).then_some(row)
    });
    assert!(row.sent == 0 && row.adds_up() && row.last_error.contains("ingestion blocked"), "{row:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_a_push_with_one_line_over_a_limit_only_that_line_is_kept_and_sent_again() {
    let _guard = shared().await;
    const HOUR: i64 = 3_600_000_000_000;
    let (setup, gateway, sink) = scenario(Loki { max_line_size: 1_024, ..Loki::default() }).await;
    let now = unix_ns();
    let cases = [
        (line_at(now - 8 * 24 * HOUR, BAD, 0, 0, &[]), "has timestamp too old"),
        (line_at(now + HOUR, BAD, 1, 0, &[]), "has timestamp too new"),
        (line(BAD, 2, 2_000, &[]), "max entry size '1024' bytes exceeded"),
    ];
    let good = lines(GOOD, 30, 0);
    for (n, (bad, text)) in cases.into_iter().enumerate() {
        let records = [&good[n * 10..n * 10 + 5], &[bad], &good[n * 10 + 5..(n + 1) * 10]].concat();
        accepted(&setup, "logs", &request("shop", &records));
        let settled = (n as u64 + 1) * 11;
        wait_for("it is settled", SETTLED, || {
            let row = gateway.destination("loki", "logs");
            (row.waiting == 0 && row.sent + row.quarantined == settled).then_some(())
        });
        let held = quarantine(&setup);
        assert_eq!(assert_alone(&held[n..], &[text]), 1, "{held:#?}");
    }
    let row = gateway.destination("loki", "logs");
    assert!(row.sent == 30 && row.quarantined == 3 && row.adds_up(), "{row:?}");
    assert_eq!((arrived(&sink, RecordKind::Loki, GOOD), arrived(&sink, RecordKind::Loki, BAD)), ((30, 0), (0, 0)));

    sink.set(Settings::default());
    let mut replay = Command::new(binary("gateway"));
    replay.args(["wal", "quarantine", "replay", "loki/logs", "-c"]).arg(setup.write());
    replay.output().expect("the verb runs");
    assert_eq!(
        (arrived(&sink, RecordKind::Loki, GOOD), arrived(&sink, RecordKind::Loki, BAD)),
        ((30, 0), (1, 0)),
        "the long line now"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_line_too_far_behind_its_stream_goes_into_one_of_its_own() {
    let _guard = shared().await;
    let (setup, gateway, sink) = scenario(Loki::default()).await;
    let old = line_at(unix_ns() - 3 * 3_600_000_000_000, BAD, 0, 0, &[]);
    accepted(&setup, "logs", &request("shop", &lines(GOOD, 5, 0)));
    wait_for("newer lines first", PROMPT, || (arrived(&sink, RecordKind::Loki, GOOD) == (5, 0)).then_some(()));
    accepted(&setup, "logs", &request("shop", &[&[old][..], &lines(GOOD, 10, 0)[5..]].concat()));
    wait_for("all of them", PROMPT, || (arrived(&sink, RecordKind::Loki, BAD) == (1, 0)).then_some(()));
    assert_eq!(arrived(&sink, RecordKind::Loki, GOOD), (10, 0), "the others are not sent twice");
    let row = gateway.destination("loki", "logs");
    assert_eq!(row.quarantined, 0, "{row:?}");
}

/// Each refused record must not wait for a sync of its own: counted in commits, which depend on no clock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_good_line_behind_3000_refused_ones_waits_for_few_commits() {
    let _guard = shared().await;
    let sink = sink().await;
    let setup = Setup::default().loki("logs", sink.loki, "limits: { label_value: 30B }");
    let gateway = setup.start();
    accepted(&setup, "logs", &request("a-service-with-a-name-over-the-limit", &lines(BAD, 3_000, 0)));
    accepted(&setup, "logs", &request("shop", &lines(GOOD, 1, 0)));
    wait_for("the good line", SETTLED, || (arrived(&sink, RecordKind::Loki, GOOD) == (1, 0)).then_some(()));
    let commits = setup.metric("bulkhead_wal_commit_seconds_count", "\"quarantine\"").expect("commits of quarantine");
    assert!(commits < 300.0, "{commits} commits for 3000 records");
    wait_for("all are in quarantine", SETTLED, || {
        (gateway.destination("loki", "logs").quarantined == 3_000).then_some(())
    });
    idle(&gateway, "loki", "logs");
}

/// As programs in Go do it: a destination on this machine is reached without the proxy.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_destination_on_loopback_is_reached_past_a_proxy_from_the_environment() {
    let _guard = shared().await;
    let sink = sink().await;
    let setup = Setup::default().loki("logs", sink.loki, "");
    // Nothing listens there.
    let proxy = format!("http://127.0.0.1:{}", free_port());
    let named = ["HTTP_PROXY", "http_proxy", "ALL_PROXY"].map(|name| format!("{name}={proxy}"));
    let without = ["-u", "NO_PROXY", "-u", "no_proxy"].map(str::to_owned);
    let mut gateway = setup.spawn(&[&["env".to_owned()][..], &without, &named, &setup.command()].concat());
    gateway.wait_ready(e2e::gateway::READY_MAX);
    accepted(&setup, "logs", &request("shop", &lines(GOOD, 10, 0)));
    wait_for("every line", PROMPT, || (arrived(&sink, RecordKind::Loki, GOOD) == (10, 0)).then_some(()));
}
