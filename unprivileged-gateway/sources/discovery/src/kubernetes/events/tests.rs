//! Tests readers that stop, crash and take over from each other, against the test API.

use super::*;
use crate::kubernetes::tests::short_delays;
use loadgen::kube::{Api, Options};
use loadgen::sink::fault::Fault;
use parking_lot::Mutex;
use serde_json::json;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use testkit::eventually_async;
use tokio::task::JoinHandle;

const TIMEOUT: Duration = Duration::from_secs(30);

/// The storage of one gateway, which outlives its readers.
#[derive(Default)]
struct Wal {
    entries: Mutex<Vec<Entry>>,
    positions: Mutex<BTreeMap<String, u64>>,
    is_full: AtomicBool,
    /// Whether the reader hangs after the next sync, before it can update the Lease.
    hangs: AtomicBool,
}

impl EventSink for Arc<Wal> {
    type Error = String;

    async fn store(&self, entries: &[Entry], positions: &[(String, u64)]) -> Result<(), String> {
        if self.is_full.load(Ordering::SeqCst) {
            return Err("the WAL is full".into());
        }
        let hangs = self.hangs.swap(false, Ordering::SeqCst);
        self.positions.lock().extend(positions.iter().cloned());
        self.entries.lock().extend_from_slice(entries);
        if hangs { std::future::pending().await } else { Ok(()) }
    }

    fn stored_position(&self, key: &str) -> Option<u64> {
        self.positions.lock().get(key).copied()
    }
}

struct Member {
    stop: CancellationToken,
    task: JoinHandle<()>,
    status: Status,
}

impl Member {
    async fn stop(self) {
        self.stop.cancel();
        self.task.await.expect("the reader does not panic");
    }

    async fn crash(self) {
        self.task.abort();
        let _ = self.task.await;
    }
}

struct Cluster {
    api: Api,
    wals: [Arc<Wal>; 2],
    /// The default is so long that a test fails if it has to wait for an expiry.
    lease: Duration,
}

impl Cluster {
    async fn new() -> Cluster {
        let api = Api::start(Options::default()).await.expect("start the test server");
        Cluster { api, wals: Default::default(), lease: 4 * TIMEOUT }
    }

    fn start(&self, member: usize, namespaces: &[&str]) -> Member {
        let stop = CancellationToken::new();
        let status = Status::default();
        let pause = Duration::from_millis(10);
        let namespaces = namespaces.iter().map(|name| (*name).to_owned()).collect();
        let reader = EventReader {
            kubernetes: Kubernetes { api: self.api.url(), ..Kubernetes::default() },
            settings: Events { namespaces, lease: "own/events".into(), ..Events::default() },
            identity: member.to_string(),
            sink: self.wals[member].clone(),
            status: status.clone(),
            timing: Timing { lease: self.lease, poll: pause, batch: pause, retries: short_delays() },
        };
        Member { task: tokio::spawn(reader.run(stop.clone())), stop, status }
    }

    /// Creates or repeats the event `name`, with a number as its message.
    fn emit_as(&self, namespace: &str, name: u32, number: u32) {
        let metadata = json!({ "namespace": namespace, "name": format!("e{name}") });
        let event = json!({ "apiVersion": "v1", "kind": "Event", "metadata": metadata, "message": number.to_string() });
        self.api.apply(event).expect("apply the event");
    }

    /// The names are not in the order of the versions, as in a real list.
    fn emit(&self, numbers: Range<u32>) {
        for number in numbers {
            self.emit_as("shop", number.reverse_bits(), number);
        }
    }

    fn numbers(&self, member: usize) -> Vec<u32> {
        let number = |entry: &Entry| entry.line.split('"').nth(1)?.parse().ok();
        self.wals[member].entries.lock().iter().filter_map(number).collect()
    }

    /// Waits for the last expected number, and then compares all of them.
    async fn expect(&self, member: usize, numbers: impl IntoIterator<Item = u32>) {
        let expected = Vec::from_iter(numbers);
        let has_last = || Some(self.numbers(member)).filter(|all| all.last() != expected.last()).map_or(Ok(()), Err);
        eventually_async("the last event is stored", TIMEOUT, has_last).await;
        assert_eq!(self.numbers(member), expected);
    }
}

#[tokio::test]
async fn one_member_reads_and_the_other_continues_when_it_stops() {
    let cluster = Cluster::new().await;
    // These need several pages, and several lists because of the limit for sorting.
    cluster.emit(0..1_200);
    let first = cluster.start(0, &[]);
    cluster.expect(0, 0..1_200).await;
    let _second = cluster.start(1, &[]);
    cluster.emit_as("shop", 0, 1_200);
    cluster.api.delete("events", "shop", "e0").expect("delete the event");
    cluster.api.cut_watches();
    cluster.emit(1_201..1_210);
    cluster.expect(0, 0..1_210).await;
    first.stop().await;
    cluster.emit(1_210..1_220);
    cluster.expect(1, 1_210..1_220).await;
}

#[tokio::test]
async fn a_list_after_410_skips_what_was_stored() {
    let cluster = Cluster::new().await;
    cluster.emit(0..5);
    let first = cluster.start(0, &[]);
    cluster.expect(0, 0..5).await;
    first.stop().await;
    cluster.emit(5..9);
    cluster.emit_as("shop", 0, 9);
    cluster.api.forget_history();
    let _second = cluster.start(1, &[]);
    cluster.expect(1, 5..10).await;
}

#[tokio::test]
async fn after_a_crash_between_sync_and_lease_only_another_member_repeats_that_batch() {
    let mut cluster = Cluster::new().await;
    let mut member = cluster.start(0, &[]);
    for number in [0, 2] {
        cluster.wals[0].hangs.store(true, Ordering::SeqCst);
        cluster.emit(number..number + 1);
        cluster.expect(0, 0..=number).await;
        member.crash().await;
        if number == 2 {
            break;
        }
        member = cluster.start(0, &[]);
        cluster.emit(1..2);
        cluster.expect(0, 0..2).await;
    }
    cluster.lease = Duration::from_millis(300);
    let _second = cluster.start(1, &[]);
    cluster.emit(3..4);
    cluster.expect(1, 2..4).await;
    assert_eq!(cluster.wals[0].entries.lock()[2], cluster.wals[1].entries.lock()[0]);
}

#[tokio::test]
async fn a_member_whose_wal_is_full_leaves_the_events_to_another() {
    let cluster = Cluster::new().await;
    let _first = cluster.start(0, &[]);
    cluster.emit(0..3);
    cluster.expect(0, 0..3).await;
    let _second = cluster.start(1, &[]);
    cluster.wals[0].is_full.store(true, Ordering::SeqCst);
    cluster.emit(3..6);
    cluster.expect(1, 3..6).await;
}

#[tokio::test]
async fn a_change_of_the_namespaces_neither_repeats_nor_skips() {
    let cluster = Cluster::new().await;
    cluster.emit_as("bank", 0, 1);
    cluster.emit_as("shop", 0, 0);
    for (last, namespaces) in [(0, &["shop"][..]), (1, &[]), (2, &["bank", "shop"])] {
        if last == 2 {
            cluster.emit_as("bank", 1, 2);
        }
        let member = cluster.start(0, namespaces);
        cluster.expect(0, 0..=last).await;
        member.stop().await;
    }
}

#[tokio::test]
async fn a_position_beyond_a_restored_database_is_discarded() {
    let cluster = Cluster::new().await;
    let metadata =
        json!({ "namespace": "own", "name": "events", "annotations": { lease::POSITIONS: r#"{"*":9000}"# } });
    let lease = json!({ "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata });
    cluster.api.apply(lease).expect("apply the Lease");
    cluster.emit(0..3);
    let _member = cluster.start(0, &[]);
    cluster.expect(0, 0..3).await;
}

#[tokio::test]
async fn missing_rights_are_shown_with_the_fix_until_they_are_granted() {
    let cluster = Cluster::new().await;
    cluster.emit(0..1);
    let forbid = |kind: &str| Fault { listener: Some(kind.into()), status: Some(403), ..Fault::default() };
    cluster.api.fault(forbid("leases"));
    let member = cluster.start(0, &[]);
    let trouble = |kind: &str| member.status.snapshot().kinds.get(kind).and_then(|kind| kind.trouble.clone());
    for (kind, fix) in [("leases", "create, get and update on leases"), ("events", "list and watch on events")] {
        cluster.api.fault(forbid(kind));
        eventually_async("the fix is shown", TIMEOUT, || trouble(kind).is_some_and(|text| text.contains(fix))).await;
    }
    cluster.api.fault(Fault::default());
    cluster.expect(0, 0..1).await;
    eventually_async("no error remains", TIMEOUT, || trouble("leases").or(trouble("events")).is_none()).await;
}
