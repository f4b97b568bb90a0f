//! Tests that a stopped or killed member's backlog is reported as an orphaned WAL until the member returns, and that a
//! member without a backlog is not reported. The backlog of an ephemeral member is reported as lost.

use crate::problems::{listed, wait_for_problem};
use e2e::gateway::Setup;
use e2e::load::{Load, sink};
use e2e::{eventually, free_port, http};
use loadgen::sink::Sink;
use loadgen::sink::fault::Fault;
use loadgen::{Protocol, Signal as Records};
use serde_json::Value;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(40);

/// Configures members that all join each other, with a backend that is down.
async fn cluster<const N: usize>(names: [&str; N]) -> (Sink, [Setup; N]) {
    let sink = sink().await;
    sink.fault(Fault { status: Some(503), ..Fault::default() });
    let members = names.map(|name| (name, format!("'127.0.0.1:{}'", free_port())));
    let join = members.each_ref().map(|(_, listen)| listen.as_str()).join(", ");
    let setups = members.map(|(name, listen)| {
        let keys = "hand_over_port: 0, join_timeout: 0s, orphaned_after: 3s";
        let extra = format!("cluster: {{ listen: {listen}, join: [ {join} ], {keys} }}\n");
        Setup { name: name.to_owned(), extra, ..Setup::default() }.loki("logs", sink.loki, "")
    });
    (sink, setups)
}

fn status(at: &Setup) -> Value {
    http::get(at.http, "/api/v0/web/cluster").expect("send the HTTP request").json()
}

fn wait_for_members(at: &Setup, count: usize) {
    eventually("the members are known", TIMEOUT, || (status(at)["peers"].as_array()?.len() == count).then_some(()));
}

fn orphaned(at: &Setup, member: &str) -> Option<u64> {
    at.metric("bulkhead_orphaned_wal_records", &format!("node=\"{member}\"")).map(|records| records as u64)
}

async fn send(to: &Setup, records: u64) {
    assert_eq!(Load::new(to, Protocol::Grpc, Records::Logs).records(records).send().await.summary.acked, records);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_backlog_is_reported_as_orphaned_until_its_member_returns() {
    let (_sink, [stays, stopped, killed, newcomer]) = cluster(["stays", "stopped", "killed", "newcomer"]).await;
    let observer = stays.start();
    let to_stop = stopped.start();
    // This member starts with a backlog, which it reports to each member that it meets.
    let first_run = killed.start();
    send(&killed, 300).await;
    assert!(first_run.terminate().0.success());
    let to_kill = killed.start();
    for member in [&stays, &stopped, &killed] {
        wait_for_members(member, 3);
    }
    // Only the report that the member sends at its departure can include the second load.
    send(&stopped, 100).await;
    send(&stopped, 100).await;
    assert!(to_stop.terminate().0.success());
    to_kill.kill();

    let both = |at: &Setup| (orphaned(at, "stopped"), orphaned(at, "killed"));
    eventually("both WALs are reported as orphaned", TIMEOUT, || both(&stays) == (Some(200), Some(300)));
    let notice = status(&stays)["notice"].to_string();
    assert!(notice.contains("killed (300 records), stopped (200 records)"), "{notice}");
    assert!(observer.terminate().0.success());
    let _observer = stays.start();
    assert_eq!(both(&stays), (Some(200), Some(300)), "the list should survive a restart");
    let _newcomer = newcomer.start();
    eventually("a new member reports the orphaned WALs too", TIMEOUT, || both(&newcomer) == both(&stays));

    let _returned = stopped.start();
    for at in [&stays, &newcomer] {
        eventually("the returned member is no longer reported", TIMEOUT, || both(at) == (None, Some(300)));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_member_that_has_handed_over_is_not_reported_by_one_that_was_down_meanwhile() {
    let (_sink, [stays, away, leaves]) = cluster(["stays", "away", "leaves"]).await;
    let mut leaving = leaves.start();
    send(&leaves, 100).await;
    let _successor = stays.start();
    let restarting = away.start();
    for member in [&stays, &away, &leaves] {
        wait_for_members(member, 3);
    }
    assert!(restarting.terminate().0.success());
    let remembered = || {
        let lines: Value = serde_json::from_slice(&std::fs::read(away.storage.join("backlogs.json")).ok()?).ok()?;
        lines.as_array()?.iter().find(|line| line["node"] == "leaves")?["records"].as_u64()
    };
    assert_eq!(remembered(), Some(100));

    leaves.run_ok(&["leave"]);
    assert!(leaving.wait_exit(TIMEOUT).success());
    let _back = away.start();
    eventually("the stale backlog entry is corrected", TIMEOUT, || remembered() == Some(0));
    assert_eq!((orphaned(&away, "leaves"), orphaned(&stays, "leaves")), (None, None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_backlog_of_an_ephemeral_member_is_listed_as_lost_until_its_disk_returns() {
    let (_sink, [mut stays, mut evicted]) = cluster(["stays", "evicted"]).await;
    let key = stays.scratch.path().join("key");
    std::fs::write(&key, "k".repeat(32)).expect("write the key");
    for member in [&mut stays, &mut evicted] {
        member.extra = member.extra.replace("join:", &format!("key_file: {}, join:", key.display()));
    }
    evicted.storage_more = "ephemeral: true".into();
    let (observer, to_kill) = (stays.start(), evicted.start());
    wait_for_members(&stays, 2);
    send(&evicted, 300).await;
    wait_for_problem(&stays, "destination_down", "loki/logs");
    to_kill.kill();

    // Its replacement has the same name, but an empty disk.
    let disk = evicted.scratch.path().join("first-disk");
    std::fs::rename(&evicted.storage, &disk).expect("move the directory");
    let replacement = evicted.start();
    let lost = wait_for_problem(&stays, "backlog_lost", "evicted");
    assert_eq!(lost["cost"], serde_json::json!({ "amount": 300, "unit": "records lost" }));
    assert!(stays.metric("bulkhead_fleet_lost_backlog_bytes", "node=\"evicted\"").is_some_and(|bytes| bytes > 0.0));

    assert!(replacement.terminate().0.success() && observer.terminate().0.success());
    let _observer = stays.start();
    assert_eq!(listed(&stays, "backlog_lost"), [lost], "the loss should survive a restart");

    evicted.storage = disk;
    let _returned = evicted.start();
    eventually("the loss is no longer listed", TIMEOUT, || listed(&stays, "backlog_lost").is_empty());
}
