//! Tests tail sampling with real processes: a cluster, late spans, log lines that follow, reloads and the API.

use super::backend::Backend;
use super::release::{HOLDS_DEBUG, OTLP, SPANS, log, receives, release, resource, retaining, trace};
use super::{PUSH, TIMEOUT, post};
use crate::node_logs::now_text;
use crate::queries::{expect_nodes, get, member};
use e2e::gateway::Setup;
use e2e::probe::{ProbeSetup, missing};
use e2e::{eventually, free_address, now_ms, skip};
use serde_json::{Value, json};
use std::fs;
use tokio::task::block_in_place;

const POLICIES: &str = "policies: [ { name: errors, status_code: { status_codes: [ ERROR ] } }, \
    { name: long, span_count: { min_spans: 3 } } ]";

fn sampling(backend: &Backend, setup: Setup, settings: &str) -> Setup {
    let setup = Setup { storage_more: retaining().storage_more, ..setup };
    setup.otlp("tempo", Some(backend.address), &format!("{OTLP}, tail_sampling: {{ {settings} }}"))
}

fn quickly() -> String {
    format!("decision_wait: 2s, patience: 20s, {POLICIES}")
}

/// Sends spans, each with the number of its trace and its marker. One whose marker ends in `!` has failed.
fn spans(to: &Setup, spans: &[(u32, &str)]) {
    let time = (now_ms() * 1_000_000).to_string();
    let span = |(number, marker): &(u32, &str)| {
        json!({
            "traceId": trace(*number), "spanId": format!("{:016x}", fastrand::u64(1..)),
            "name": format!("<<{marker}>>"), "status": { "code": if marker.ends_with('!') { 2 } else { 0 } },
            "startTimeUnixNano": time, "endTimeUnixNano": time,
        })
    };
    let scopes = json!([{ "spans": spans.iter().map(span).collect::<Vec<_>>() }]);
    post(to, SPANS, "", &json!({ "resourceSpans": [{ "resource": resource("shop/web"), "scopeSpans": scopes }] }));
}

#[track_caller]
fn wait_for_outcome(at: &Setup, signal: &str, outcome: &str, records: u64) {
    let count = || {
        // A sampler that has just started is not in the status yet.
        let status = get(at, "status");
        let ledgers = status["sampling"][0]["ledgers"].as_array()?;
        ledgers.iter().find(|ledger| ledger["signal"] == signal)?[outcome].as_u64()
    };
    eventually(&format!("{records} {signal} are {outcome}"), TIMEOUT, || count() == Some(records));
}

fn decision(at: &Setup, number: u32, ended_ms: u64) -> Value {
    let found = get(at, &format!("sampling/trace?trace_id={}&ended_ms={ended_ms}", trace(number)));
    json!([found["destinations"][0]["state"], found["destinations"][0]["policy"]])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_cluster_sends_whole_traces_once_through_a_kill_a_late_error_and_a_member_that_leaves() {
    let [tempo, archive] = [(); 2].map(|()| Backend::start());
    let first = free_address();
    let [a, b] = [("a", first), ("b", free_address())].map(|(name, listen)| {
        sampling(&tempo, member(name, listen, first, "k"), &quickly()).otlp("archive", Some(archive.address), OTLP)
    });
    block_in_place(|| {
        let _staying = a.start();
        let killed = b.start();
        expect_nodes(&b, &[("a", "")]);
        spans(&a, &[(1, "1a"), (2, "2a"), (2, "2c"), (3, "3a"), (4, "4a")]);
        spans(&b, &[(1, "1b!"), (2, "2b"), (3, "3b"), (4, "4b")]);
        let sent_ms = now_ms();
        killed.kill();
        let mut leaving = b.start();
        receives(&tempo, SPANS, &["- 1a", "- 1b!", "- 2a", "- 2b", "- 2c"]);
        wait_for_outcome(&b, "traces", "not_chosen", 2);
        assert_eq!(decision(&b, 2, sent_ms), json!(["sent", "long"]));
        assert_eq!(decision(&a, 3, sent_ms - 1_000), json!(["not_chosen", null]));
        assert_eq!(decision(&a, 9, now_ms()), json!(["undecided", null]));

        // The release has sent the spans of trace 4 that its late error would send.
        assert_eq!(release(&a, &format!("--trace {}", trace(1))), (0, 0));
        assert_eq!(release(&a, &format!("--trace {}", trace(4))), (0, 2));
        assert_eq!(decision(&b, 4, sent_ms - 1_000), json!(["sent", "_release"]));
        assert_eq!(decision(&b, 3, sent_ms - 1_000), json!(["not_chosen", null]));
        spans(&b, &[(1, "1late"), (4, "4late!")]);
        let all = ["- 1a", "- 1b!", "- 1late", "- 2a", "- 2b", "- 2c", "- 4a", "- 4b", "- 4late!"];
        receives(&tempo, SPANS, &all);

        spans(&b, &[(5, "5b!")]);
        spans(&a, &[(5, "5a"), (6, "6a")]);
        b.run_ok(&["leave"]);
        assert!(leaving.wait_exit(TIMEOUT).success());
        spans(&a, &[(3, "3late!")]);
        let mut all = [&all[..], &["- 3a", "- 3b", "- 3late!", "- 5a", "- 5b!"]].concat();
        all.sort_unstable();
        receives(&tempo, SPANS, &all);
        let mut everything = archive.received(SPANS);
        everything.dedup();
        assert_eq!(everything.len(), all.len() + 1);
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn debug_lines_follow_their_traces_also_from_the_files_of_a_collector() {
    if let Some(why) = missing() {
        return skip("log lines that follow their traces", &why);
    }
    let backend = Backend::start();
    let follows = format!("{HOLDS_DEBUG}, follow_traces: otlp/tempo");
    let node = || sampling(&backend, Setup::default(), &quickly()).loki("logs", Some(backend.address), &follows);
    let gateway = node();
    let mut collector = node();
    let mut probe = ProbeSetup::default();
    probe.arguments.push("--no-cpu".into());
    collector.name = "node-1".into();
    collector.extra = format!(
        "probe: {{ socket: {} }}\nlogs: {{ pods: {{ parse: auto }} }}\n\
         fleet: {{ url: 'http://{}', allow_queries: true }}\n",
        probe.socket().display(),
        gateway.http
    );
    let line = |number| {
        let fields = json!({ "level": "debug", "msg": format!("<<file {number}>>"), "trace_id": trace(number) });
        format!("{} stdout F {fields}\n", now_text())
    };
    let directory = probe.log_root.join("shop_web_0d1c2b3a-0000-4000-8000-00000000abcd/web");
    fs::create_dir_all(&directory).expect("create the directory");
    block_in_place(|| {
        let _running = (gateway.start(), probe.start(), collector.start());
        fs::write(directory.join("0.log"), [1, 2, 3].map(line).concat()).expect("write the file");
        log(&gateway, "shop/web", &[("DEBUG", "otlp 1", 1, 0), ("INFO", "info 1", 1, 0), ("DEBUG", "otlp 2", 2, 0)]);
        spans(&gateway, &[(1, "1!"), (2, "2"), (3, "3")]);
        receives(&backend, PUSH, &["- file 1", "- info 1", "- otlp 1"]);
        wait_for_outcome(&gateway, "logs", "not_chosen", 1);
        eventually("the collector has passed its lines", TIMEOUT, || {
            collector.metric("bulkhead_sampling_undecided_records", "signal=\"logs\"") == Some(0.0)
        });
        spans(&gateway, &[(2, "2!")]);
        receives(&backend, PUSH, &["- file 1", "- file 2", "- info 1", "- otlp 1", "- otlp 2"]);
        assert_eq!(release(&gateway, &format!("--trace {}", trace(2))), (0, 0));
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_preview_reads_the_stored_spans_and_no_span_is_lost_when_a_reload_turns_sampling_on_or_off() {
    let backend = Backend::start();
    let mut setup = retaining().otlp("tempo", Some(backend.address), OTLP);
    let plain = setup.otlp.clone();
    block_in_place(|| {
        let _running = setup.start();
        backend.respond("-", 503);
        spans(&setup, &[(1, "1a"), (1, "1b!"), (2, "2"), (3, "3"), (4, "4")]);
        setup.otlp[0].2 += &format!(", tail_sampling: {{ decision_wait: 10m, {POLICIES} }}");
        setup.write();
        let preview: Value = serde_json::from_str(&setup.run_ok(&["sampling", "--format", "json"])).expect("JSON");
        let totals = [&preview["all"], &preview["kept"], &preview["policies"]["errors"], &preview["policies"]["long"]];
        assert_eq!(json!(totals.map(|it| [&it["traces"], &it["spans"]])), json!([[4, 5], [1, 2], [1, 2], [0, 0]]));

        setup.run_ok(&["reload"]);
        spans(&setup, &[(5, "5")]);
        wait_for_outcome(&setup, "traces", "undecided", 1);
        backend.respond("-", 200);
        receives(&backend, SPANS, &["- 1a", "- 1b!", "- 2", "- 3", "- 4"]);
        setup.otlp = plain;
        setup.otlp[0].0 = "renamed".into();
        setup.otlp[0].2 += ", was: tempo";
        setup.write();
        setup.run_ok(&["reload"]);
        spans(&setup, &[(6, "6")]);
        receives(&backend, SPANS, &["- 1a", "- 1b!", "- 2", "- 3", "- 4", "- 5", "- 6"]);
        assert_eq!(get(&setup, "status")["sampling"], json!([]));
        assert!(!setup.run_ok(&["wal", "stats"]).contains("sampling"));
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn traces_that_do_not_fit_into_the_memory_are_sent_and_counted() {
    let backend = Backend::start();
    let setup = sampling(&backend, Setup::default(), &format!("decision_wait: 5s, max_memory: 1MiB, {POLICIES}"));
    block_in_place(|| {
        let _running = setup.start();
        spans(&setup, &(1..=8_000).map(|number| (number, "a")).collect::<Vec<_>>());
        let unjudged = || setup.metric("bulkhead_sampling_kept_traces_total", "policy=\"_memory\"");
        let unjudged = eventually("traces are kept", TIMEOUT, || unjudged().filter(|count| *count > 0.0)) as u64;
        wait_for_outcome(&setup, "traces", "not_chosen", 8_000 - unjudged);
        eventually("they arrive", TIMEOUT, || backend.count() as u64 == unjudged);
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_late_span_follows_a_decision_that_no_longer_fits_into_the_memory() {
    let backend = Backend::start();
    let setup = sampling(&backend, Setup::default(), &format!("decision_wait: 1s, max_memory: 1MiB, {POLICIES}"));
    block_in_place(|| {
        let _running = setup.start();
        for first in [1, 4_001] {
            spans(&setup, &(first..first + 4_000).map(|number| (number, "a!")).collect::<Vec<_>>());
            wait_for_outcome(&setup, "traces", "chosen", u64::from(first) + 3_999);
        }
        spans(&setup, &[(1, "late")]);
        wait_for_outcome(&setup, "traces", "chosen", 8_001);
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_conditions_of_a_destination_hold_for_the_undecided_spans_when_sampling_is_removed() {
    let backend = Backend::start();
    let conditions = format!("{OTLP}, where: {{ status: error }}, release_ignores: [ status ]");
    let mut setup = retaining().otlp("tempo", Some(backend.address), &conditions);
    setup.otlp[0].2 += &format!(", tail_sampling: {{ decision_wait: 10m, {POLICIES} }}");
    block_in_place(|| {
        let _running = setup.start();
        spans(&setup, &[(1, "1"), (2, "2!")]);
        setup.otlp[0].2 = conditions;
        setup.write();
        setup.run_ok(&["reload"]);
        receives(&backend, SPANS, &["- 2!"]);
    });
}
