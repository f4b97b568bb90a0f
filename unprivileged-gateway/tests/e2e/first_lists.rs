//! Tests that a new member takes no targets before it knows them, for each kind of discovery.

use crate::cluster::Member;
use e2e::gateway::Setup;
use e2e::{eventually, free_address, http};
use loadgen::kube::{Api, Options, generate};
use loadgen::sink::fault::Fault;
use serde_json::json;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::task::block_in_place;

const TIMEOUT: Duration = Duration::from_secs(60);
const TARGETS: usize = 24;

fn start(name: &str, gossip: SocketAddr, join: SocketAddr, discovery: &str) -> Member {
    let extra = format!("cluster: {{ listen: '{gossip}', join: [ '{join}' ] }}\nlocal_view: {{}}\n{discovery}\n");
    let setup = Setup { name: name.to_owned(), extra, ..Setup::default() };
    Member { gateway: setup.spawn(&setup.command()), setup }
}

/// Starts a member whose list is there, and one whose list `name` is missing until `deliver` is called.
fn check(with_list: &str, without_list: &str, name: &str, deliver: impl FnOnce()) {
    let gossip = free_address();
    let mut first = start("first", gossip, gossip, with_list);
    first.wait();
    eventually("the first member has all targets", TIMEOUT, || first.scraped_urls().len() == TARGETS);

    let second = start("second", free_address(), gossip, without_list);
    eventually("the second member says what it waits for", TIMEOUT, || {
        let cluster = http::get(second.setup.http, "/api/v0/web/cluster").map(|response| response.text());
        let cluster = cluster.unwrap_or_default();
        if cluster.contains(&format!("until it has {name}\"")) { Ok(()) } else { Err(cluster) }
    });
    assert!(!second.gateway.ready());
    assert_eq!((first.sees(), first.scraped_urls().len()), (BTreeSet::from(["first".to_owned()]), TARGETS));

    deliver();
    eventually("the members share the targets", TIMEOUT, || {
        let shares = [first.scraped_urls(), second.scraped_urls()];
        let all: BTreeSet<&String> = shares.iter().flatten().collect();
        !shares[1].is_empty() && shares[0].len() + shares[1].len() == TARGETS && all.len() == TARGETS
    });
    eventually("the second member is ready", TIMEOUT, || second.gateway.ready());
}

fn list() -> String {
    let targets: Vec<String> = (0..TARGETS).map(|n| format!("127.1.0.{}:9", n + 1)).collect();
    json!([{ "targets": targets }]).to_string()
}

async fn serve_list(listener: TcpListener) {
    let response = format!("HTTP/1.0 200 OK\r\ncontent-type: application/json\r\n\r\n{}", list());
    while let Ok((mut stream, _)) = listener.accept().await {
        if stream.read(&mut [0; 4096]).await.is_ok() {
            let _ = stream.write_all(response.as_bytes()).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_member_waits_for_pods_that_are_slow_fail_or_are_denied() {
    let (healthy, faulty) =
        (Api::start(Options::default()).await.unwrap(), Api::start(Options::default()).await.unwrap());
    for api in [&healthy, &faulty] {
        for at in 0..TARGETS {
            api.apply(generate::sending_pod(at)).unwrap();
        }
    }
    let with = |api: &Api| {
        format!("kubernetes: {{ api: '{}' }}\nscrape: {{ kubernetes: {{ pods: {{ role: pod }} }} }}", api.url())
    };
    let failing = |status| Fault { status: Some(status), ..Fault::default() };
    for fault in [Fault { stall: true, ..Fault::default() }, failing(500), failing(403)] {
        faulty.fault(fault);
        let deliver = || faulty.fault(Fault::default());
        block_in_place(|| check(&with(&healthy), &with(&faulty), "the pods of all namespaces", deliver));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_member_waits_for_the_list_of_a_server() {
    let (fast, slow) =
        (TcpListener::bind("127.0.0.1:0").await.unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let [with_list, without_list] = [&fast, &slow].map(|listener| {
        format!("scrape: {{ http: {{ web: {{ url: 'http://{}' }} }} }}", listener.local_addr().unwrap())
    });
    tokio::spawn(serve_list(fast));
    block_in_place(|| {
        check(&with_list, &without_list, "the list of http/web", || drop(tokio::spawn(serve_list(slow))))
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_member_waits_for_a_file() {
    let scratch = e2e::Scratch::default();
    let [early, late] = ["early.json", "late.json"].map(|name| scratch.path().join(name));
    let [with_list, without_list] =
        [&early, &late].map(|file| format!("scrape: {{ files: {{ web: {{ paths: [ '{}' ] }} }} }}", file.display()));
    std::fs::write(&early, list()).unwrap();
    block_in_place(|| {
        check(&with_list, &without_list, "path 1 of files/web", || std::fs::write(&late, list()).unwrap())
    });
}
