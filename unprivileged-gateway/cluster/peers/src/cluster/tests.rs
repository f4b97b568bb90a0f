//! Tests that each of a thousand targets has one owner while members on loopback join and leave.

use super::*;
use config::{FakeEnvironment, Request, load};
use discovery::relabel::{self, TargetDefaults};
use discovery::{Jobs, MissingReport, Settings as JobSettings};
use model::labels::Labels;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};

/// This is far longer than any test needs, and ends a test that is stuck.
const TIMEOUT: Duration = Duration::from_secs(20);
const TARGETS: usize = 1000;

struct TestMember {
    cluster: Cluster,
    stop: DropGuard,
    engine: JoinHandle<()>,
}

fn config(name: &str, more: &str) -> Config {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("gateway.yaml");
    let text = format!(
        "node: {{ name: {name} }}\nstorage: {{ path: /nowhere }}\nreceive: {{ otlp: {{}} }}\nlocal_view: {{}}\n\
         cluster: {{ listen: '127.0.0.1:0', name: c1{more} }}\n"
    );
    std::fs::write(&file, text).unwrap();
    load(&Request { files: vec![file], ..Request::default() }, &FakeEnvironment::default()).unwrap().config
}

fn registry() -> JobRegistry {
    let settings = JobSettings::default();
    let found = (0..TARGETS).map(|n| Labels::new([("__address__", format!("10.0.0.1:{}", n + 1).as_str())]));
    let job =
        relabel::job("static/a", settings.clone(), TargetDefaults::new("a", &settings), &Default::default(), found);
    let registry = JobRegistry::default();
    registry.replace_jobs("static", Jobs::from([(job.id.clone(), Arc::new(job))]));
    registry
}

fn start_member(name: &str, join: &[&TestMember], more: &str) -> TestMember {
    start_lacking(name, join, more, &[]).0
}

fn start_lacking(name: &str, join: &[&TestMember], more: &str, lists: &[&str]) -> (TestMember, MissingReport) {
    let join: Vec<String> = join.iter().map(|other| format!("'{}'", other.address())).collect();
    let config = config(name, &format!(", join: [ {} ]{more}", join.join(", ")));
    let (cluster, engine) = Cluster::open(&config, SocketAddr::from(([127, 0, 0, 1], 12345)), None).unwrap();
    cluster.watch(registry(), Box::new(|_| false));
    let missing = cluster.missing_lists().report("");
    missing.set(lists.iter().map(|name| (*name).to_owned()));
    let stopped = CancellationToken::new();
    let stop = stopped.clone().drop_guard();
    let engine = tokio::spawn(engine.unwrap().run(stopped));
    cluster.activate();
    (TestMember { cluster, stop, engine }, missing)
}

impl TestMember {
    fn address(&self) -> SocketAddr {
        self.cluster.peers().iter().find(|peer| peer.is_self).unwrap().addr.parse().unwrap()
    }

    /// Waits until this member sees the given number of participants.
    async fn sees(&self, participants: usize) {
        let mut changes = self.cluster.changes();
        let seen = async {
            while self.cluster.0.table.load().ring.participants().len() != participants {
                changes.changed().await.unwrap();
            }
        };
        let late =
            || panic!("{} does not see {participants} participants: {:?}", self.cluster.0.me, self.cluster.peers());
        timeout(TIMEOUT, seen).await.unwrap_or_else(|_| late());
    }
}

#[tokio::test]
async fn every_target_has_one_owner_as_members_change() {
    let first = start_member("n1", &[], "");
    first.sees(1).await;
    let registry = registry();
    let keys: Vec<u64> = registry.jobs().values().flat_map(|job| job.targets.iter().map(|t| t.key)).collect();
    assert!(keys.len() == TARGETS && keys.iter().all(|key| first.cluster.owns(*key)));
    let second = start_member("n2", &[&first], "");
    let third = start_member("n3", &[&first], "");
    let all = [&first, &second, &third];
    for member in all {
        member.sees(3).await;
    }
    let owners = |key: &u64| all.iter().filter(|member| member.cluster.owns(*key)).count();
    assert!(keys.iter().all(|key| owners(key) == 1));
    let shown = first.cluster.shown();
    let owned: Vec<usize> = shown.peers.iter().map(|peer| peer.owned_targets).collect();
    assert_eq!((owned.iter().sum::<usize>(), shown.targets, shown.notice), (TARGETS, TARGETS, None));
    assert!(owned.iter().all(|owned| *owned > TARGETS / 5), "{owned:?}");
    third.stop.token().cancel();
    third.engine.await.unwrap();
    for member in [&first, &second] {
        member.sees(2).await;
    }
    assert!(keys.iter().all(|key| first.cluster.owns(*key) != second.cluster.owns(*key)));
    let events = first.cluster.shown().events;
    assert!(events.iter().any(|event| &*event.member == "n3" && event.what == "left"), "{events:?}");
}

#[tokio::test]
async fn a_new_member_waits_for_the_lists_that_a_participant_has_and_for_no_other() {
    let (first, _dead) = start_lacking("n1", &[], "", &["dead"]);
    first.sees(1).await;
    let (second, missing) = start_lacking("n2", &[&first], "", &["dead", "pods"]);
    second.sees(1).await;
    // A member that starts later has joined by now, and the second one still waits.
    let third = start_lacking("n3", &[&first], "", &["dead"]);
    second.sees(2).await;
    assert!(first.cluster.has_participant("n1") && !second.cluster.has_participant("n2"));
    assert!(second.cluster.awaited().is_some_and(|why| why.ends_with("until it has dead, pods")));

    missing.set(["dead".to_owned()]);
    for member in [&first, &second, &third.0] {
        member.sees(3).await;
    }
    assert_eq!((second.cluster.awaited(), second.cluster.notice()), (None, None));
}

#[tokio::test]
async fn a_member_without_its_lists_works_only_while_no_other_has_them() {
    let (blind, _pods) = start_lacking("n1", &[], "", &["pods"]);
    blind.sees(1).await;
    let informed = start_member("n2", &[&blind], "");
    let owns_all = |member: &TestMember| (0..64).all(|n| member.cluster.owns(n << 58));
    let has_stepped_back = || informed.cluster.peers().len() == 2 && owns_all(&informed);
    testkit::eventually_async("the first member steps back", TIMEOUT, has_stepped_back).await;

    informed.stop.token().cancel();
    testkit::eventually_async("it takes over again", TIMEOUT, || owns_all(&blind)).await;
}

#[test]
fn two_participants_never_step_back_for_each_other() {
    let sets: Vec<BTreeSet<String>> =
        (0..8).map(|bits| (0..3).filter(|list| bits >> list & 1 == 1).map(|list| list.to_string()).collect()).collect();
    let may_work = |own, other| first_lists::answer(&first_lists::question(own, true), other);
    for one in &sets {
        for other in &sets {
            assert!(may_work(one, other) || may_work(other, one), "{one:?} {other:?}");
        }
    }
}

#[tokio::test]
async fn no_member_owns_targets_below_the_required_size() {
    let first = start_member("n1", &[], ", wait_for_size: 2");
    first.sees(1).await;
    assert!(!first.cluster.owns(7));
    assert_eq!(
        first.cluster.notice().as_deref(),
        Some("the cluster has 1 of 2 required members, so clustered targets are not scraped (cluster.wait_for_size)")
    );
    let second = start_member("n2", &[&first], ", wait_for_size: 2");
    first.sees(2).await;
    second.sees(2).await;
    assert!(first.cluster.owns(7) != second.cluster.owns(7));
}

#[tokio::test]
async fn the_newer_of_two_members_with_one_name_owns_nothing_and_reports_why() {
    let older = start_member("n1", &[], "");
    older.sees(1).await;
    let newer = start_member("n1", &[&older], "");
    let message = format!("the member at {} is also named n1", older.address());
    let mut changes = newer.cluster.changes();
    let notified = async {
        while !newer.cluster.notice().is_some_and(|notice| notice.starts_with(&message)) {
            changes.changed().await.unwrap();
        }
    };
    timeout(TIMEOUT, notified).await.unwrap_or_else(|_| panic!("{:?}", newer.cluster.notice()));
    assert!(older.cluster.owns(7) && !newer.cluster.owns(7));
}

#[tokio::test]
async fn a_member_that_finds_no_peer_reports_it_and_works() {
    let gone = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let config = config("n1", &format!(", join: [ '{gone}' ]"));
    let (cluster, engine) = Cluster::open(&config, gone, None).unwrap();
    let stopped = CancellationToken::new();
    tokio::spawn(engine.unwrap().run(stopped));
    assert!(!cluster.owns(1), "nothing is owned before the configuration is served");
    cluster.activate();
    let mut changes = cluster.changes();
    while !cluster.owns(1) {
        timeout(TIMEOUT, changes.changed()).await.unwrap().unwrap();
    }
    let notice = cluster.notice().unwrap();
    assert!(notice.starts_with("alone in the cluster, but 1 more expected (cluster.join); 127.0.0.1:"), "{notice}");
}

#[test]
fn an_owner_is_found_by_some_of_the_labels() {
    let cluster = Cluster::alone("n1", SocketAddr::from(([127, 0, 0, 1], 12345)));
    cluster.watch(registry(), Box::new(|_| false));
    let found = cluster.owners(&"{instance=\"10.0.0.1:7\"}".parse().unwrap());
    assert_eq!((found.total, found.would.as_deref()), (1, None));
    assert_eq!((found.matches[0].owner.as_deref(), &*found.matches[0].url), (Some("n1"), "http://10.0.0.1:7/metrics"));
    let none = cluster.owners(&"{job=\"b\"}".parse().unwrap());
    assert_eq!((none.total, none.would.as_deref()), (0, Some("n1")));
    assert_eq!(cluster.owners(&"{job=\"a\"}".parse().unwrap()).total, TARGETS);
}
