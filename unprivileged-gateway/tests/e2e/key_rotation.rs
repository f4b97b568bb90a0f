//! Tests that a cluster stays whole while its key is replaced, and that its health covers every member.

use crate::cluster::{Member, names};
use crate::queries::get;
use e2e::gateway::Setup;
use e2e::load::Load;
use e2e::{eventually, free_address};
use loadgen::{Protocol, Signal};
use std::net::SocketAddr;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
const OLD_KEY: &str = "the key with which the cluster starts";
const NEW_KEY: &str = "the key that the vault writes later";

/// Starts the member `nN`, which has its own copy of the key, as each pod has its own volume.
fn member(n: usize, listeners: &[SocketAddr], key: &str, mut setup: Setup) -> Member {
    setup.name = format!("n{n}");
    let file = setup.scratch.path().join("key");
    std::fs::write(&file, key).expect("write the file");
    let join = listeners.iter().map(|at| format!("'{at}'")).collect::<Vec<_>>().join(", ");
    setup.extra += &format!(
        "cluster: {{ listen: '{}', join: [ {join} ], join_timeout: 0s, key_file: {} }}\nlocal_view: {{}}\n",
        listeners[n],
        file.display()
    );
    Member { gateway: setup.start(), setup }
}

fn rotate(member: &Member) {
    std::fs::write(member.setup.scratch.path().join("key"), NEW_KEY).expect("write the file");
    let log = || std::fs::read_to_string(member.setup.stderr_path()).unwrap_or_default();
    eventually("the member reads the new key", TIMEOUT, || log().contains("the key has changed"));
}

/// Waits until all members see each other, and then checks that each can query the others.
fn assert_whole(members: &[Member]) {
    let all = names(members);
    eventually("all members see each other", TIMEOUT, || members.iter().all(|member| member.sees() == all));
    for member in members {
        let nodes = &get(&member.setup, "search/count")["searched"]["nodes"];
        let answered = nodes.as_array().into_iter().flatten().filter(|node| node["error"].is_null());
        assert_eq!(answered.count(), members.len(), "{}: {nodes}", member.setup.name);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_get_a_new_key_at_different_times_stay_one_cluster() {
    let listeners = [free_address(), free_address(), free_address()];
    let mut members = Vec::from([0, 1].map(|n| member(n, &listeners, OLD_KEY, Setup::default())));
    assert_whole(&members);

    rotate(&members[0]);
    assert_whole(&members);

    rotate(&members[1]);
    members.push(member(2, &listeners, NEW_KEY, Setup::default()));
    assert_whole(&members);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_search_names_a_replica_that_has_another_key() {
    let listeners = [free_address(), free_address()];
    let members = [(0, OLD_KEY), (1, NEW_KEY)].map(|(n, key)| member(n, &listeners, key, Setup::default()));

    eventually("the search names the other replica", TIMEOUT, || {
        let warnings = String::from_utf8_lossy(&members[0].setup.run(&["logs"]).stderr).into_owned();
        warnings.contains(&listeners[1].to_string()) && warnings.contains("another cluster key")
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_healthy_member_names_the_one_that_cannot_deliver() {
    let listeners = [free_address(), free_address()];
    let failing = Setup::default().loki("logs", Some(free_address()), "");
    let members = [member(0, &listeners, OLD_KEY, Setup::default()), member(1, &listeners, OLD_KEY, failing)];
    assert_whole(&members);
    let probe = members[0].setup.metric("bulkhead_probe_connected", "");
    assert!(probe.is_some_and(f64::is_nan), "it has no probe that could be down");

    Load::new(&members[1].setup, Protocol::Grpc, Signal::Logs).records(10).send().await;
    eventually("the status of all nodes has the backlog of the other member", TIMEOUT, || {
        let status = get(&members[0].setup, "status?scope=cluster").to_string();
        status.contains("loki") && status.contains("n1") && status.contains("onnection refused")
    });
    assert!(!get(&members[0].setup, "status").to_string().contains("onnection refused"));
}
