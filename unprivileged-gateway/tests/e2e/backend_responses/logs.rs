//! Tests delivery to a Loki that enforces its limits, including drops that it does not report.

use super::*;
use e2e::load::sink;
use loadgen::sink::fault::Fault;
use loadgen::sink::settings::{Loki, Settings};

const BAD: u32 = 0xbad;
const GOOD: u32 = 0x600d;

/// Starts a gateway that sends to a Loki with these limits.
async fn scenario(limits: Loki) -> (Setup, Gateway, Sink) {
    scenario_with(limits, "").await
}

/// `more` holds further keys of the destination.
async fn scenario_with(limits: Loki, more: &str) -> (Setup, Gateway, Sink) {
    let sink = sink().await;
    sink.set(Settings { loki: limits, ..Settings::default() });
    let setup = Setup::default().loki("logs", sink.loki, more);
    let gateway = setup.start();
    (setup, gateway, sink)
}

/// Returns tenant limits that no test reaches.
fn unlimited() -> Loki {
    Loki { ingestion_rate_mb: 64.0, ingestion_burst_size_mb: 64.0, ..Loki::default() }
}

fn all_arrive_once(setup: &Setup, sink: &Sink, sender: u32, count: u64) {
    let all = || (arrived(sink, RecordKind::Loki, sender).0 >= count).then_some(());
    meanwhile_lines("every line", setup, sink, all);
    assert_eq!(arrived(sink, RecordKind::Loki, sender), (count, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_lines_of_streams_beyond_the_limit_wait_and_do_not_count_as_sent() {
    let (setup, gateway, sink) = scenario(Loki { max_global_streams_per_user: 5, ..Loki::default() }).await;
    accepted(&setup, "logs", &request("steady", &[line(STEADY, 0, 0, &[])]));
    eventually("the steady stream exists", PROMPT, || arrived(&sink, RecordKind::Loki, STEADY).0 == 1);
    // Each request has a quiet new stream, and the known one is the busiest.
    for seq in 0..20 {
        let new = request(&format!("new-{seq}"), &[line(GOOD, seq, 0, &[])]);
        accepted(&setup, "logs", &[new, request("steady", &[line(STEADY, seq + 1, 2_000, &[])])].concat());
    }

    let problem = crate::problems::wait_for_problem(&setup, "stream_limit", "loki/logs");
    assert!(problem.to_string().contains("max_global_streams_per_user"), "{problem:#}");
    eventually("the steady stream loses nothing", PROMPT, || arrived(&sink, RecordKind::Loki, STEADY) == (21, 0));
    assert!(gateway.destination("loki", "logs").sent <= 21 + 4);

    sink.set(Settings::default());
    all_arrive_once(&setup, &sink, GOOD, 20);
    idle(&gateway, "loki", "logs");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_attribute_name_that_loki_rejects_blocks_no_other_record() {
    let (setup, gateway, sink) = scenario(Loki::default()).await;
    let names = ["é", "日本", "ключ", "_", "__", "-", ""];
    for (seq, name) in names.iter().enumerate() {
        let bad = line(BAD, seq as u64, 0, &[(6, &attribute(name, "v"))]);
        accepted(&setup, "logs", &request("odd", &[line(GOOD, seq as u64, 0, &[]), bad]));
    }
    // Either the name is rewritten, or the record is quarantined with Loki's message.
    let held = meanwhile_lines("every record is delivered, rejected or quarantined", &setup, &sink, || {
        let held = quarantine(&setup);
        (arrived(&sink, RecordKind::Loki, BAD).0 + held.len() as u64 == 7).then_some(held)
    });
    assert_alone(&held, &["label name"]);
    assert_eq!((arrived(&sink, RecordKind::Loki, GOOD), arrived(&sink, RecordKind::Loki, BAD).1), ((7, 0), 0));
    idle(&gateway, "loki", "logs");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_that_makes_loki_fail_is_isolated_and_quarantined() {
    let (setup, gateway, sink) = scenario(Loki::default()).await;
    let text = "no reason that a sender could know";
    let stream = "service_name=\"cursed\"".to_owned();
    let fault = Fault { status: Some(500), stream: Some(stream), text: Some(text.into()), ..Fault::default() };
    sink.fault(fault);
    let requests = [request("fine", &lines(GOOD, 20, 0)), request("cursed", &lines(BAD, 1, 0))];
    accepted(&setup, "logs", &requests.concat());
    let held = meanwhile_lines("the record is quarantined", &setup, &sink, || {
        Some(quarantine(&setup)).filter(|held| !held.is_empty())
    });
    assert_eq!(assert_alone(&held, &[text]), 1);
    assert_eq!((arrived(&sink, RecordKind::Loki, GOOD), arrived(&sink, RecordKind::Loki, BAD)), ((20, 0), (0, 0)));
    idle(&gateway, "loki", "logs");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_request_larger_than_lokis_internal_message_limit_is_split() {
    let (setup, gateway, sink) = scenario(unlimited()).await;
    accepted(&setup, "logs", &request("large", &lines(GOOD, 9_000, 1_000)));
    all_arrive_once(&setup, &sink, GOOD, 9_000);
    idle(&gateway, "loki", "logs");
    assert_eq!(sink.report(false).unreported, 0);
}

/// Sends a stream that exceeds its rate limit together with quiet streams. Loki's response reports only the last stream
/// of a push.
async fn busy_and_quiet(shard_streams: bool, more: &str) {
    let limits =
        Loki { per_stream_rate_limit: 400 << 10, per_stream_rate_limit_burst: 300 << 10, shard_streams, ..unlimited() };
    let (setup, gateway, sink) = scenario_with(limits, more).await;
    let busy = lines(BAD, 4_000, 200);
    let quiet = lines(GOOD, 80, 0);
    for n in 0..20 {
        let busy = request("busy", &busy[n * 200..(n + 1) * 200]);
        let (before, after) = quiet[n * 4..n * 4 + 4].split_at(2);
        // Put quiet streams before and after the busy one, because the position in a request must not matter.
        accepted(&setup, "logs", &[request("a quiet one", before), busy, request("quiet", after)].concat());
    }
    all_arrive_once(&setup, &sink, GOOD, 80);
    meanwhile_lines("the busy stream has no backlog", &setup, &sink, || {
        // One waiting record may be the line that `meanwhile_lines` just sent.
        (gateway.destination("loki", "logs").waiting <= 1).then_some(())
    });
    idle(&gateway, "loki", "logs");
    let (unique, repeats) = arrived(&sink, RecordKind::Loki, BAD);
    let report = sink.report(false);
    let discarded = report.discarded;
    let unreported = report.unreported;
    assert_eq!(unique, 4_000, "dropped by Loki: {discarded:?}, {unreported} of them unreported");
    // When Loki limits entry by entry, it stores part of a refused push and does not report which part.
    assert!(repeats == 0 || !shard_streams, "{repeats} duplicate lines");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn busy_streams_that_share_a_push_lose_nothing_at_their_limit() {
    let per_stream_rate_limit = 400 << 10;
    let per_stream_rate_limit_burst = 100 << 10;
    let limits = Loki { per_stream_rate_limit, per_stream_rate_limit_burst, shard_streams: false, ..unlimited() };
    let (setup, gateway, sink) = scenario(limits).await;
    begin_streams(&setup, &gateway, "logs", &["busy-0", "busy-1", "busy-2", "busy-3"]);
    let streams = (0..4).map(|n| request(&format!("busy-{n}"), &lines(BAD + n, 1_000, 200)));
    accepted(&setup, "logs", &streams.collect::<Vec<_>>().concat());
    idle(&gateway, "loki", "logs");
    assert_eq!([0, 1, 2, 3].map(|n| arrived(&sink, RecordKind::Loki, BAD + n).0), [1_000; 4]);
    assert!(sink.report(false).unreported > 0, "the streams should have shared the first push");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_backlog_is_sent_in_full_pushes_whatever_the_number_of_streams() {
    const MIB: u64 = 1 << 20;
    for streams in [4, 20, 1_000] {
        let limits = Loki { per_stream_rate_limit: 64 * MIB, per_stream_rate_limit_burst: 64 * MIB, ..unlimited() };
        let (setup, gateway, sink) = scenario(limits).await;
        sink.fault(Fault { status: Some(503), ..Fault::default() });
        for first in (0..32_000).step_by(200) {
            let record = |seq| request(&format!("service-{}", seq % streams), &[line(GOOD, seq, 900, &[])]);
            accepted(&setup, "logs", &(first..first + 200).map(record).collect::<Vec<_>>().concat());
        }
        // After a restart the pushes depend only on the WAL, and not on how fast the records have arrived.
        drop(gateway);
        sink.fault(Fault::default());
        idle(&setup.start(), "loki", "logs");
        assert_eq!(arrived(&sink, RecordKind::Loki, GOOD).0, 32_000);
        let counts = &sink.report(false).listeners["loki"];
        let pushes = counts.requests - counts.faulted.values().sum::<u64>();
        let mebibytes = counts.decoded_bytes / MIB;
        // A stream has pushes of its own until Loki has accepted one, within a budget.
        let of_new_streams = (10 * streams).min(3_000);
        assert!(
            pushes <= mebibytes * 6 / 5 + of_new_streams,
            "{pushes} pushes for {mebibytes} MiB of {streams} streams"
        );
    }
}

/// Returns a zstd frame that compresses only runs of `x`, which the gateway's own compressor would never write.
fn simple_zstd(plain: &[u8]) -> Vec<u8> {
    let blocks: Vec<&[u8]> = plain.chunk_by(|a, b| (*a == b'x') == (*b == b'x')).collect();
    let mut frame = b"\x28\xb5\x2f\xfd\x00\x58".to_vec();
    for (number, block) in blocks.iter().enumerate() {
        let is_run = block[0] == b'x';
        let header = block.len() << 3 | usize::from(is_run) << 1 | usize::from(number + 1 == blocks.len());
        frame.extend([&header.to_le_bytes()[..3], if is_run { b"x" } else { block }].concat());
    }
    frame
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_otlp_backend_gets_the_senders_compressed_bytes_only_if_nothing_has_changed() {
    let body = simple_zstd(&[request("good", &lines(GOOD, 1_000, 200)), request("bad", &lines(BAD, 5, 0))].concat());
    for (keys, is_unchanged, bad) in [
        ("compression: zstd", true, 5),
        ("compression: gzip", false, 5),
        ("compression: zstd, where: { service.name: good }", false, 0),
    ] {
        let sink = sink().await;
        let setup =
            Setup::default().otlp("logs", sink.otlp_http, &format!("protocol: http, signals: [ logs ], {keys}"));
        let gateway = setup.start();
        let headers = [("content-type", "application/x-protobuf"), ("content-encoding", "zstd")];
        let response = http::request(setup.otlp_http, "POST", "/v1/logs", &headers, &body);
        assert_eq!(response.expect("send the HTTP request").status, 200);
        idle(&gateway, "otlp", "logs");
        assert_eq!([GOOD, BAD].map(|sender| arrived(&sink, RecordKind::OtlpLogs, sender)), [(1_000, 0), (bad, 0)]);
        let counts = &sink.report(false).listeners["otlp/http"];
        assert_eq!((counts.requests, counts.wire_bytes == body.len() as u64), (1, is_unchanged), "{keys}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_that_is_refused_whole_loses_nothing_beside_quiet_ones() {
    busy_and_quiet(true, "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_limited_stream_of_one_tenant_is_read_again_for_that_tenant() {
    busy_and_quiet(true, "tenant: { rules: [ { where: { service.name: busy|quiet }, name: shop } ], default: rest }")
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_that_is_refused_line_by_line_loses_nothing_beside_quiet_ones() {
    busy_and_quiet(false, "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_above_the_burst_of_the_tenant_arrives_in_parts() {
    let limits = Loki { ingestion_rate_mb: 4.0, ingestion_burst_size_mb: 1.0, ..Loki::default() };
    let (setup, gateway, sink) = scenario(limits).await;
    accepted(&setup, "logs", &request("large", &lines(GOOD, 2_500, 1_000)));
    all_arrive_once(&setup, &sink, GOOD, 2_500);
    idle(&gateway, "loki", "logs");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_loki_that_accepts_no_metadata_gets_lines_without_it_or_the_failure_is_reported() {
    let (setup, gateway, sink) = scenario(Loki { allow_structured_metadata: false, ..Loki::default() }).await;
    let records: Vec<_> = (0..40).map(|seq| line(GOOD, seq, 0, &[(6, &attribute("a", "b"))])).collect();
    accepted(&setup, "logs", &request("shop", &records));
    let row = eventually("the lines arrive or the error is reported", SETTLED, || {
        let row = gateway.destination("loki", "logs");
        let is_reported = row.last_error.contains("allow_structured_metadata");
        (arrived(&sink, RecordKind::Loki, GOOD).0 == 40 || row.quarantined > 0 || is_reported && row.waiting == 40)
            .then_some(row)
    });
    assert_eq!(row.quarantined, 0, "a Loki setting must not cause quarantine: {row:?}");
    assert_eq!(arrived(&sink, RecordKind::Loki, GOOD).1, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lines_that_a_blocked_loki_drops_do_not_count_as_sent() {
    let (setup, gateway, sink) = scenario(Loki { block_ingestion_until_s: 1 << 32, ..Loki::default() }).await;
    accepted(&setup, "logs", &request("shop", &lines(GOOD, 7, 0)));
    eventually("a push to Loki", SETTLED, || sink.report(false).discarded.get("blocked_ingestion").copied());
    let row = eventually("the result of the push is reported", PROMPT, || {
        let row = gateway.destination("loki", "logs");
        (row.sent > 0 || row.last_error.contains("ingestion blocked")).then_some(row)
    });
    assert!(row.sent == 0 && row.adds_up() && row.last_error.contains("ingestion blocked"), "{row:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_line_that_exceeds_a_limit_is_quarantined_and_can_be_replayed() {
    const HOUR: i64 = 3_600_000_000_000;
    let (setup, gateway, sink) =
        scenario(Loki { max_line_size: 1_024, creation_grace_period_s: 60, ..Loki::default() }).await;
    let now = unix_ns();
    let cases = [
        (line_at(now - 8 * 24 * HOUR, BAD, 0, 0, &[]), "has timestamp too old"),
        (line_at(now + HOUR / 12, BAD, 1, 0, &[]), "has timestamp too new"),
        (line(BAD, 2, 2_000, &[]), "max entry size '1024' bytes exceeded"),
    ];
    let good = lines(GOOD, 30, 0);
    for (n, (bad, text)) in cases.into_iter().enumerate() {
        let records = [&good[n * 10..n * 10 + 5], &[bad], &good[n * 10 + 5..(n + 1) * 10]].concat();
        accepted(&setup, "logs", &request("shop", &records));
        let settled = (n as u64 + 1) * 11;
        eventually("all records are sent or quarantined", SETTLED, || {
            let row = gateway.destination("loki", "logs");
            row.waiting == 0 && row.sent + row.quarantined == settled
        });
        let held = quarantine(&setup);
        assert_eq!(assert_alone(&held[n..], &[text]), 1, "{held:#?}");
    }
    let row = gateway.destination("loki", "logs");
    assert!(row.sent == 30 && row.quarantined == 3 && row.adds_up(), "{row:?}");
    assert_eq!((arrived(&sink, RecordKind::Loki, GOOD), arrived(&sink, RecordKind::Loki, BAD)), ((30, 0), (0, 0)));

    sink.set(Settings { loki: Loki { creation_grace_period_s: 60, ..Loki::default() }, ..Settings::default() });
    setup.run(&["wal", "quarantine", "replay", "loki/logs"]);
    assert_eq!(
        (arrived(&sink, RecordKind::Loki, GOOD), arrived(&sink, RecordKind::Loki, BAD)),
        ((30, 0), (1, 0)),
        "the replay should deliver only the long line"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_line_too_far_behind_its_stream_goes_into_a_separate_stream() {
    let (setup, gateway, sink) = scenario(Loki::default()).await;
    let old = line_at(unix_ns() - 3 * 3_600_000_000_000, BAD, 0, 0, &[]);
    accepted(&setup, "logs", &request("shop", &lines(GOOD, 5, 0)));
    eventually("the newer lines arrive", PROMPT, || arrived(&sink, RecordKind::Loki, GOOD) == (5, 0));
    accepted(&setup, "logs", &request("shop", &[&[old][..], &lines(GOOD, 10, 0)[5..]].concat()));
    eventually("all records arrive", PROMPT, || arrived(&sink, RecordKind::Loki, BAD) == (1, 0));
    assert_eq!(arrived(&sink, RecordKind::Loki, GOOD), (10, 0), "the other lines should not be sent twice");
    let row = gateway.destination("loki", "logs");
    assert_eq!(row.quarantined, 0, "{row:?}");
}

/// Quarantining must not sync once per record. The test counts commits, so it does not depend on timing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_good_line_behind_3000_refused_ones_waits_for_few_commits() {
    let sink = sink().await;
    let setup = Setup::default().loki("logs", sink.loki, "limits: { label_value: 30B }");
    let gateway = setup.start();
    accepted(&setup, "logs", &request("a-service-with-a-name-over-the-limit", &lines(BAD, 3_000, 0)));
    accepted(&setup, "logs", &request("shop", &lines(GOOD, 1, 0)));
    eventually("the good line", SETTLED, || arrived(&sink, RecordKind::Loki, GOOD) == (1, 0));
    let commits = setup.metric("bulkhead_wal_commit_seconds_count", "\"quarantine\"").expect("the metric should exist");
    assert!(commits < 300.0, "{commits} commits for 3000 records");
    eventually("all records are quarantined", SETTLED, || gateway.destination("loki", "logs").quarantined == 3_000);
    idle(&gateway, "loki", "logs");
}

/// Go programs also bypass the proxy for destinations on the same machine.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_destination_on_loopback_bypasses_the_proxy_from_the_environment() {
    let sink = sink().await;
    let setup = Setup::default().loki("logs", sink.loki, "");
    // Nothing listens on this port.
    let proxy = format!("http://{}", e2e::free_address());
    let named = ["HTTP_PROXY", "http_proxy", "ALL_PROXY"].map(|name| format!("{name}={proxy}"));
    let without = ["-u", "NO_PROXY", "-u", "no_proxy"].map(str::to_owned);
    let mut gateway = setup.spawn(&[&["env".to_owned()][..], &without, &named, &setup.command()].concat());
    gateway.wait_ready(e2e::gateway::READY_MAX);
    accepted(&setup, "logs", &request("shop", &lines(GOOD, 10, 0)));
    eventually("every line", PROMPT, || arrived(&sink, RecordKind::Loki, GOOD) == (10, 0));
}
