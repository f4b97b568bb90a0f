//! Tests that a hand-over transfers only the needed frames, each once, and only between members with the same key and
//! destinations.

use super::super::hand_over::{HandOverScope, SuccessorConnection};
use super::*;
use crate::cluster_auth::ClusterAuth;
use crate::orphans::OrphanedLogs;
use crate::wire;
use ::cluster::HandOverOutcome;
use store::QuarantineItem;
use wal::DestinationId;

/// Two destinations for logs and one for traces.
const SENDS: &str = "send:\n  loki: { a: { url: 'http://127.0.0.1:1' }, b: { url: 'http://127.0.0.1:1' } }\n  \
                     otlp: { t: { endpoint: '127.0.0.1:1', tls: off, signals: [ traces ] } }\n";

impl TestSetup {
    /// Opens a member of a cluster with the given cluster key.
    fn member(&self, name: &str, key: &str, sends: &str) -> (Gateway, ClusterAuth) {
        let file = self.dir.path().join(format!("{name}.key"));
        std::fs::write(&file, key).expect("the key is written");
        let cluster = format!("cluster: {{ listen: '127.0.0.1:0', key_file: '{}' }}\n", file.display());
        let member = self.open(name, &format!("receive: {{ otlp: {{}} }}\n{cluster}{sends}"));
        let cluster_auth =
            ClusterAuth::open(&member.config).expect("the key is readable").expect("clustering is enabled");
        (member, cluster_auth)
    }
}

impl Gateway {
    /// Starts the hand-over listener.
    fn listen(&self, cluster_auth: &ClusterAuth) -> (SocketAddr, OrphanedLogs, tokio::task::JoinHandle<()>) {
        let budget = Budget::new(32 << 20);
        let orphans = OrphanedLogs::open(&self.config.storage.path, std::time::Duration::MAX);
        let parts = Parts {
            intake: &self.storage.intake,
            telemetry: &self.telemetry,
            budget: &budget,
            queries: &Default::default(),
            storage: &self.config.storage.path,
            name: "successor",
        };
        let at = SocketAddr::from(([127, 0, 0, 1], 0));
        let listener = Listener::bind_hand_over(at, cluster_auth.clone(), orphans.clone(), &parts)
            .unwrap_or_else(|e| panic!("{e}"));
        let address = listener.local_addr().expect("the listener is bound");
        (address, orphans, tokio::spawn(listener.serve(self.stop.token().clone())))
    }

    fn ledger_of(&self, signal: Signal, id: &str) -> telemetry::LedgerSnapshot {
        let (kind, name) = id.split_once('/').expect("the ID has the form kind/name");
        let log = self.storage.store.log(signal).expect("the signal has a WAL");
        let ledger = log.ledger(&DestinationId::new(kind, name)).expect("the destination is registered");
        ledger.snapshot(self.storage.store.shards(signal), &Default::default())
    }

    /// Returns the node and text of each quarantined item, newest first.
    fn quarantined(&self) -> Vec<(String, String)> {
        let mut summary = self.storage.store.quarantine().summary();
        let view = self.storage.store.quarantine_view().expect("the quarantine is readable");
        let list =
            render::log_json::quarantine_list(&view, &mut summary, 10, None, &|frame| Ok(frame.clone())).unwrap();
        list.items.into_iter().map(|item| (item.node, item.text)).collect()
    }

    fn waits(&self, signal: Signal, id: &str) -> u64 {
        self.ledger_of(signal, id).waiting.records
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_backlog_reaches_the_successor_once_with_its_done_sets() {
    let scenario = TestSetup::new();
    let (successor, theirs) = scenario.member("successor", "a key of all members", SENDS);
    let (address, orphans, _listening) = successor.listen(&theirs);
    let (leaving_node, ours) = scenario.member("leaver", "a key of all members", SENDS);
    for n in 1..=4 {
        leaving_node.offer(Signal::Logs, n, body(n, 100)).await;
    }
    leaving_node.offer(Signal::Traces, 7, body(1, 3 << 20)).await;
    // Destination `a` has received the first two frames, and `b` none.
    let log = leaving_node.storage.store.log(Signal::Logs).expect("the signal has a WAL").log.clone();
    log.advance(&DestinationId::new("loki", "a"), 3, 3, 0);
    // Three items are quarantined, and the middle one has been replayed.
    for text in ["first", "sent", "second"] {
        leaving_node.storage.store.quarantine().store(&refused(text)).await.unwrap_or_else(|e| panic!("{}", e.message));
    }
    let pieces = leaving_node
        .storage
        .store
        .quarantine()
        .log()
        .reader(0)
        .read(usize::MAX)
        .expect("the quarantine is readable")
        .frames;
    leaving_node
        .storage
        .store
        .quarantine()
        .mark_resolved(&[pieces[1].hash])
        .unwrap_or_else(|e| panic!("{}", e.message));
    successor.storage.store.quarantine().store(&refused("its own")).await.unwrap_or_else(|e| panic!("{}", e.message));
    // A restart sees only the synced state.
    let directory = tempfile::tempdir().expect("the directory is created");
    let before = directory.path().join("before");
    let one = SuccessorConnection::connect(address, &ours, &leaving_node.storage.releases, "leaver")
        .await
        .unwrap_or_else(|e| panic!("{e}"));
    assert_eq!(
        (
            one.name.as_str(),
            one.apply_known(&leaving_node.storage.releases, HandOverScope::Quarantine).map_err(|e| e.to_string())
        ),
        ("successor", Ok(0))
    );
    copy(&leaving_node.config.storage.path, &before);
    assert_eq!(
        one.transfer(&leaving_node.storage.releases, HandOverScope::Quarantine).await,
        (HandOverOutcome::All, String::new())
    );
    for (signal, id) in [(Signal::Logs, "loki/a"), (Signal::Logs, "loki/b"), (Signal::Traces, "otlp/t")] {
        assert_eq!(leaving_node.waits(signal, id), 0, "{id}");
    }
    assert_eq!(leaving_node.ledger_of(Signal::Logs, "loki/b").sent, 10, "handed-over records count as sent");
    let done: Vec<(u32, Vec<String>)> = successor.frames(Signal::Logs).into_iter().map(|f| (f.items, f.done)).collect();
    let a = || vec!["+loki/a".to_owned()];
    assert_eq!(done, [(1, a()), (2, a()), (3, vec![]), (4, vec![])]);
    let [taken, given] =
        [&successor, &leaving_node].map(|node| store::frame_codec::open(&node.frames(Signal::Traces)[0]).unwrap());
    assert!(taken.raw == given.raw && taken.intake_meta.hidden == Some(Vec::new()));
    assert_eq!(leaving_node.storage.store.quarantine().kept(), 0);
    let quarantined = [("leaver", "second"), ("leaver", "first"), ("successor", "its own")];
    assert_eq!(successor.quarantined(), quarantined.map(|(node, text)| (node.to_owned(), text.to_owned())));
    one.finish(Some(wire::UndeliveredRest { records: 5, bytes: 50, life: 1 })).await;
    eventually_async("the remaining backlog is listed as orphaned", TIMEOUT, || orphans.all().len() == 1).await;
    leaving_node.end(Vec::new()).await;

    // Restoring the disk from before the cursors moved simulates a kill in the middle of the hand-over.
    std::fs::remove_dir_all(scenario.dir.path().join("leaver")).expect("the directory is removed");
    std::fs::rename(&before, scenario.dir.path().join("leaver")).expect("the directory is renamed");
    let (again, ours) = scenario.member("leaver", "a key of all members", SENDS);
    assert_eq!(again.waits(Signal::Logs, "loki/b"), 10);
    let one = SuccessorConnection::connect(address, &ours, &again.storage.releases, "leaver")
        .await
        .unwrap_or_else(|e| panic!("{e}"));
    assert_eq!(
        one.apply_known(&again.storage.releases, HandOverScope::Quarantine).map_err(|e| e.to_string()),
        Ok(20),
        "17 records of the backlog and 3 quarantined items"
    );
    assert_eq!((again.waits(Signal::Logs, "loki/b"), again.waits(Signal::Traces, "otlp/t")), (0, 0));
    again.offer(Signal::Logs, 20, body(9, 100)).await;
    assert_eq!(
        one.transfer(&again.storage.releases, HandOverScope::Quarantine).await,
        (HandOverOutcome::All, String::new())
    );
    let items: Vec<u32> = successor.frames(Signal::Logs).iter().map(|f| f.items).collect();
    assert_eq!(items, [1, 2, 3, 4, 20]);
    assert_eq!(successor.quarantined().len(), 3, "no item is stored twice");
    one.finish(None).await;
    again.end(Vec::new()).await;
    successor.end(Vec::new()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_shard_is_handed_over_once_also_after_an_interruption() {
    let mut scenario = TestSetup::new();
    let (successor, theirs) = scenario.member("successor", "a key of all members", SENDS);
    let (address, _, _listening) = successor.listen(&theirs);
    scenario.shards = 4;
    let directory = scenario.dir.path().join("leaver");
    let before = scenario.dir.path().join("before");
    for (frames, known) in [(1..=20, 0), (21..=40, (1..=20).sum())] {
        let (leaver, ours) = scenario.member("leaver", "a key of all members", SENDS);
        for n in frames {
            leaver.offer(Signal::Logs, n, body(n, 100)).await;
        }
        copy(&directory, &before);
        let one = SuccessorConnection::connect(address, &ours, &leaver.storage.releases, "leaver")
            .await
            .expect("the connection succeeds");
        assert_eq!(
            one.apply_known(&leaver.storage.releases, HandOverScope::Waiting).map_err(|e| e.to_string()),
            Ok(known)
        );
        assert_eq!(
            one.transfer(&leaver.storage.releases, HandOverScope::Waiting).await,
            (HandOverOutcome::All, String::new())
        );
        assert_eq!(leaver.waits(Signal::Logs, "loki/a"), 0);
        one.finish(None).await;
        leaver.end(Vec::new()).await;
        // This simulates a kill before the cursors were synced.
        std::fs::remove_dir_all(&directory).expect("the directory is removed");
        std::fs::rename(&before, &directory).expect("the directory is renamed");
    }
    successor.assert_holds_in_order(Signal::Logs, 40);
    successor.end(Vec::new()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_with_another_key_is_refused() {
    let scenario = TestSetup::new();
    let (successor, theirs) = scenario.member("successor", "a key of all members", SENDS);
    let (address, _, _listening) = successor.listen(&theirs);
    let (leaving_node, ours) = scenario.member("stranger", "another key altogether", SENDS);
    let refused = SuccessorConnection::connect(address, &ours, &leaving_node.storage.releases, "stranger").await.err();
    assert!(refused.is_some_and(|error| error.to_string().contains("key of this cluster")));
    assert_eq!(successor.refused("key"), 1);
    leaving_node.end(Vec::new()).await;
    successor.end(Vec::new()).await;
}

fn refused(text: &str) -> QuarantineItem {
    let item = QuarantineItem::new(&DestinationId::new("loki", "a"), Signal::Logs, 1, "too_old", text, "line");
    item.with_payload(bytes::Bytes::from_static(b"a line"), 1)
}

fn copy(from: &std::path::Path, to: &std::path::Path) {
    std::fs::create_dir_all(to).expect("the directory is created");
    for entry in std::fs::read_dir(from).expect("the directory is readable") {
        let entry = entry.expect("the directory is readable");
        let into = to.join(entry.file_name());
        if entry.file_type().expect("the file type is known").is_dir() {
            copy(&entry.path(), &into);
        } else {
            std::fs::copy(entry.path(), into).expect("the file is copied");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_accepts_queries_only_with_its_key() {
    use crate::query::members;
    use crate::{cluster_auth, transport};
    let setup = TestSetup::new();
    let (member, auth) = setup.member("asked", "the same key of the members", SENDS);
    let (address, _, _task) = member.listen(&auth);
    // Other destinations prevent a hand-over, but not a query.
    let (_same, same) = setup.member("same", "the same key of the members", "");
    members::connect(Some(&same), address).await.expect("the key is accepted");
    let (_other, other) = setup.member("other", "the key of another cluster", SENDS);
    let refused = members::connect(Some(&other), address).await.expect_err("the key is refused").to_string();
    assert!(refused.contains("another cluster key"), "{refused}");

    // The listener must refuse by itself, also if the peer does not check the listener's proof.
    let client = transport::client(cluster_auth::client(wire::QUERY_ALPN).unwrap(), Default::default()).unwrap();
    let connecting = transport::outgoing(address).unwrap().connect_with(client, address, cluster_auth::ANY_NAME);
    let connection = connecting.unwrap().await.unwrap();
    let (mut out, mut from) = connection.open_bi().await.unwrap();
    out.write_all(&[0; 32]).await.unwrap();
    assert!(from.read_to_end(64).await.is_err() && connection.close_reason().is_some());
}
