//! Tests that a successor delivers each record exactly once when a gateway shuts down permanently while its backend is
//! down.
//!
//! `BULKHEAD_LEAVES` sets the number of rounds, and `BULKHEAD_LEAVE_MB` the backlog in each. In the second round and
//! every twentieth after it, the leaving node is killed during the hand-over and restarted on its disk.

use e2e::gateway::{Gateway, READY_MAX, Setup};
use e2e::load::{Load, sink};
use e2e::{binary, eventually, free_address, free_port, http, print_line, rounds};
use loadgen::Protocol;
use loadgen::Signal as Records;
use loadgen::kube::Api;
use loadgen::sink::fault::Fault;
use nix::sys::signal::Signal;
use serde_json::Value;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);
/// The size of one generated record in the WAL.
const RECORD_BYTES: u64 = 256;

/// Configures one of two cluster members that have the same destinations.
fn member(name: &str, sink: &loadgen::sink::Sink, own: SocketAddr, other: SocketAddr, key: &Path) -> Setup {
    let mut setup = Setup::default().loki("logs", sink.loki, "").otlp("tempo", sink.otlp_grpc, "signals: [ traces ]");
    setup.name = name.to_owned();
    setup.extra = format!(
        "cluster: {{ name: c1, listen: '{own}', join: [ '{other}' ], key_file: {}, hand_over_port: 0, \
         join_timeout: 0s }}\n",
        key.display()
    );
    setup
}

/// Returns the directory with the cluster key, the member that stays, and the member that leaves.
fn pair(names: [&str; 2], sink: &loadgen::sink::Sink) -> (e2e::Scratch, [Setup; 2]) {
    let stored = e2e::Scratch::default();
    let key = stored.path().join("key");
    std::fs::write(&key, "a key that both of them know").expect("write the file");
    let [one, other] = [free_port(), free_port()].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    let both = [member(names[0], sink, one, other, &key), member(names[1], sink, other, one, &key)];
    (stored, both)
}

/// Returns the number of records that a successor received from leaving members.
fn taken(successor: &Setup) -> u64 {
    successor.metric("bulkhead_accepted_records_total", "leaver").unwrap_or_default() as u64
}

pub(super) fn sees_both(at: &Setup) -> Option<()> {
    let peers = http::get(at.http, "/api/v0/web/peers").ok()?.json();
    let there = peers.as_array()?.iter().filter(|peer| peer["state"] == "participant").count();
    (there == 2).then_some(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn timed_a_gateway_that_leaves_hands_over_its_backlog() {
    let sink = sink().await;
    let (_stored, [stays, goes]) = pair(["stays", "goes"], &sink);
    let successor = stays.start();
    let megabytes: u64 = std::env::var("BULKHEAD_LEAVE_MB").ok().and_then(|n| n.parse().ok()).unwrap_or(4);
    let records = (megabytes << 20) / RECORD_BYTES;
    let mut killed = 0;
    let mut slowest = Duration::ZERO;
    let mut handed = 0;
    let all = rounds("BULKHEAD_LEAVES", 3);
    for round in 0..all {
        let leaving_node = goes.start();
        eventually("both members see each other", TIMEOUT, || sees_both(&goes).and(sees_both(&stays)));
        sink.fault(Fault { status: Some(503), ..Fault::default() });
        let logs = Load::new(&goes, Protocol::Grpc, Records::Logs).records(records / 2).send().await;
        let traces = Load::new(&goes, Protocol::Http, Records::Traces).records(records / 2).send().await;
        let before = taken(&stays);
        let begun = Instant::now();
        let kill = round % 20 == 1;
        let left = leave(&goes, leaving_node, kill, || taken(&stays) > before);
        if kill {
            killed += 1;
            // Restart the node on its old disk.
            let back = goes.start();
            sink.fault(Fault::default());
            settled(&back);
            let (status, _) = back.terminate();
            assert!(status.success());
        } else {
            assert!(left, "the leaving gateway should exit successfully");
            slowest = slowest.max(begun.elapsed());
            handed += taken(&stays) - before;
            sink.fault(Fault::default());
        }
        settled(&successor);
        for sent in [logs, traces] {
            sent.assert_complete_and_once(&sink);
        }
    }
    print_line(&format!(
        "{all} gateways left with a backlog of {megabytes} MiB each, {killed} of them killed halfway: {handed} \
         records handed over, 0 lost, 0 duplicated; the slowest exited after {slowest:?}"
    ));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_successor_with_a_corrected_url_takes_the_backlog() {
    let sink = sink().await;
    let (_stored, [stays, mut goes]) = pair(["stays", "goes"], &sink);
    goes.loki[0].1 = free_address();
    let successor = stays.start();
    let leaving_node = goes.start();
    eventually("both members see each other", TIMEOUT, || sees_both(&goes).and(sees_both(&stays)));
    let sent = Load::new(&goes, Protocol::Grpc, Records::Logs).records(500).send().await;
    assert!(leave(&goes, leaving_node, false, || true));
    settled(&successor);
    sent.assert_complete_and_once(&sink);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn one_command_forgets_a_removed_destination_on_all_members() {
    let sink = sink().await;
    let (_stored, members) = pair(["one", "other"], &sink);
    let mut members = members.map(|member| member.loki("trial", Some(free_address()), ""));
    let _running = members.each_ref().map(Setup::start);
    eventually("both members see each other", TIMEOUT, || sees_both(&members[0]).and(sees_both(&members[1])));
    let forget = ["wal", "forget", "loki/trial", "--all-nodes"];
    let mut outputs = Vec::new();
    for number in 0..2 {
        let member = &mut members[number];
        Load::new(member, Protocol::Grpc, Records::Logs).records(100).send().await;
        member.loki.pop();
        member.write();
        assert_eq!(http::request(member.http, "POST", "/-/reload", &[], &[]).expect("reload").status, 200);
        let output = members[0].run(&forget);
        outputs.push((output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned()));
    }
    let (code, text) = &outputs[0];
    assert!(*code == Some(1) && text.contains("other: failed") && text.contains("100 records"), "{text}");
    let (code, text) = &outputs[1];
    assert!(*code == Some(0) && text.contains("other: done") && text.contains("100 records"), "{text}");
    assert!(members.iter().all(|member| !member.run_ok(&["wal", "stats"]).contains("loki/trial")));
}

/// Only the StatefulSet shows whether SIGTERM means a restart or a scale-down.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_restarting_replica_keeps_its_wal_and_a_surplus_one_hands_it_over() {
    let sink = sink().await;
    sink.fault(Fault { status: Some(503), ..Fault::default() });
    let api = Api::start(Default::default()).await.expect("start the test server");
    let want = |replicas: u32| {
        let set = serde_json::json!({
            "apiVersion": "apps/v1", "kind": "StatefulSet",
            "metadata": { "namespace": "telemetry", "name": "gateway" }, "spec": { "replicas": replicas },
        });
        api.apply(set).expect("apply the Kubernetes object");
    };
    let (_stored, mut replicas) = pair(["gateway-0", "gateway-1"], &sink);
    let start = |setup: &Setup| {
        let pod = format!("POD_NAME={}", setup.name);
        let mut gateway =
            setup.spawn(&[vec!["env".into(), pod, "POD_NAMESPACE=telemetry".into()], setup.command()].concat());
        gateway.wait_ready(READY_MAX);
        gateway
    };
    for replica in &mut replicas {
        replica.extra.push_str(&format!("kubernetes: {{ api: \"{}\" }}\n", api.url()));
    }
    let [stays, goes] = &replicas;
    want(2);
    let successor = start(stays);
    let restarted = start(goes);
    let sent = Load::new(goes, Protocol::Grpc, Records::Logs).records(1_000).send().await;
    let (status, took) = restarted.terminate();
    assert!(status.success() && took < Duration::from_secs(5), "{status} after {took:?}");
    assert_eq!(taken(stays), 0, "a restarting replica should not hand over");

    let surplus = start(goes);
    assert_eq!(surplus.destination("loki", "logs").waiting, sent.summary.acked);
    eventually("both members see each other", TIMEOUT, || sees_both(goes).and(sees_both(stays)));
    want(1);
    let (status, _) = surplus.terminate();
    assert!(status.success(), "{status}");
    assert_eq!(taken(stays), sent.summary.acked);
    sink.fault(Fault::default());
    settled(&successor);
    sent.assert_complete_and_once(&sink);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_on_an_ephemeral_disk_is_not_lost_silently() {
    let unreachable_address = free_address();
    let setup = Setup::default().loki("logs", Some(unreachable_address), "");
    let mut gateway = setup.spawn(&[setup.command(), vec!["--set".into(), "storage.ephemeral=true".into()]].concat());
    gateway.wait_ready(READY_MAX);
    let sent = Load::new(&setup, Protocol::Grpc, Records::Logs).records(100).send().await;
    let (status, _) = gateway.terminate();
    let log = std::fs::read_to_string(setup.stderr_path()).expect("read the process log");
    assert_eq!(status.code(), Some(1), "{log}");
    assert!(
        log.contains("not handed over are lost") && log.contains(&format!("{} in the backlog", sent.summary.acked)),
        "{log}"
    );
}

/// The quarantine must be handed over too, because nobody can read it once the disk is deleted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quarantined_records_outlive_an_ephemeral_disk() {
    let sink = sink().await;
    let (_stored, [stays, goes]) = pair(["stays", "goes"], &sink);
    let _successor = stays.start();
    let mut leaving_node =
        goes.spawn(&[goes.command(), vec!["--set".into(), "storage.ephemeral=true".into()]].concat());
    leaving_node.wait_ready(READY_MAX);
    sink.fault(Fault { status: Some(400), ..Fault::default() });
    let refused = Load::new(&goes, Protocol::Grpc, Records::Logs).records(100).send().await.summary.acked;
    eventually("all records are quarantined", TIMEOUT, || {
        Some(leaving_node.destination("loki", "logs")).filter(|ledger| ledger.quarantined == refused)
    });
    eventually("both members see each other", TIMEOUT, || sees_both(&goes).and(sees_both(&stays)));
    let held = quarantine(&goes);
    let before = quarantine(&stays);
    assert_eq!((records(&held), records(&before)), (refused, 0), "{held:#?}");
    let (status, _) = leaving_node.terminate();
    let log = std::fs::read_to_string(goes.stderr_path()).expect("read the process log");
    assert_eq!(status.code(), Some(0), "{log}");
    assert_eq!(quarantine(&stays), held);
}

/// Returns the quarantined items as an operator sees them, without their node-specific IDs.
fn quarantine(of: &Setup) -> Vec<Value> {
    let config = of.scratch.path().join("gateway.yaml");
    let process = Command::new(binary("gateway"))
        .args(["wal", "quarantine", "list", "--format", "json", "-c"])
        .arg(config)
        .output();
    let process = process.expect("run the gateway command");
    assert!(process.status.success(), "{}", String::from_utf8_lossy(&process.stderr));
    let mut response: Value = serde_json::from_slice(&process.stdout).expect("parse the JSON output");
    let mut pieces = response["items"].take().as_array().cloned().unwrap_or_default();
    for piece in &mut pieces {
        piece["id"].take();
    }
    pieces
}

fn records(pieces: &[Value]) -> u64 {
    pieces.iter().filter_map(|piece| piece["records"].as_u64()).sum()
}

/// Runs `gateway leave`, and returns whether the gateway exited successfully. If `kill` is set, kills the gateway as
/// soon as `begun` returns true.
fn leave(setup: &Setup, mut gateway: Gateway, kill: bool, begun: impl Fn() -> bool) -> bool {
    let process = Command::new(binary("gateway")).arg("leave").arg("-c").arg(setup.write()).spawn();
    let mut process = process.expect("run the gateway command");
    if kill {
        eventually("the hand-over begins", TIMEOUT, begun);
        gateway.signal(Signal::SIGKILL);
    }
    let status = gateway.wait_exit(TIMEOUT);
    let reported = process.wait().expect("wait for the child process");
    assert!(reported.success(), "{reported}");
    status.success()
}

fn settled(gateway: &Gateway) {
    for (kind, name) in [("loki", "logs"), ("otlp", "tempo")] {
        let ledger = eventually("the backlog is empty", TIMEOUT, || {
            Some(gateway.destination(kind, name)).filter(|ledger| ledger.waiting == 0)
        });
        assert!(ledger.adds_up() && ledger.damaged + ledger.dropped + ledger.quarantined == 0, "{ledger:?}");
    }
}
