//! Tests that records beyond `max_age` are dropped and counted with or without a core, and that younger ones arrive.

use super::*;
use model::drop_rule::DropRule;
use store::Floor;
use wal::{DestinationId, NewFrame};

/// Stores a frame of `items` records that was received now. Those of [`Gateway::offer`] were received in 1970.
fn store_young(edge: &Gateway, items: u32, done: &[DestinationId]) {
    let log = &edge.storage.store.log(Signal::Logs).expect("logs have a WAL").log;
    let now = telemetry::now_ns();
    let header = model::envelope::header(FrameKind::OtlpLogs, &IntakeMetadata::default());
    let raw_len = header.len() as u32;
    let frame = NewFrame { parts: &[&header], items, raw_len, done, appended_at: now, ..NewFrame::default() };
    log.append(frame).expect("the WAL has space");
    let _ = log.commit(now).expect("the commit succeeds");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_edge_sends_only_the_records_within_max_age() {
    let scenario = TestSetup::new();
    let (core, address, listening) = scenario.core(0);
    let edge = scenario.edge_with("edge", address, "max_age: 20m");
    for n in 1..=3 {
        edge.offer(Signal::Logs, n, body(n, 100)).await;
    }
    store_young(&edge, 10, &[]);
    store_young(&edge, 20, &[DestinationId::new("edge", "core").delivered()]);
    edge.end(Vec::new()).await;

    let edge = scenario.edge_with("edge", address, "max_age: 20m");
    let threads = edge.send();
    eventually_async("the backlog is empty", TIMEOUT, || edge.ledger(Signal::Logs).waiting.records == 0).await;
    let ledger = edge.ledger(Signal::Logs);
    assert_eq!((ledger.accepted, ledger.sent, ledger.dropped.get(DropRule::MaxAge.name())), (36, 10, Some(&6)));
    assert_eq!(ledger.unwanted, 20, "another member has delivered them");
    assert_eq!(core.frames(Signal::Logs).iter().map(|frame| frame.items).collect::<Vec<_>>(), [10]);
    edge.end(threads).await;
    core.end(Vec::new()).await;
    listening.await.expect("the listener stops cleanly");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_expire_while_no_core_responds() {
    let scenario = TestSetup::new();
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").expect("the socket is bound");
    let edge = scenario.edge_with("edge", silent.local_addr().expect("the socket has an address"), "max_age: 20m");
    let threads = edge.send();
    for items in 1..=3 {
        store_young(&edge, items, &[]);
    }
    let ledgers = edge.storage.store.log(Signal::Logs).expect("logs have a WAL").ledgers();
    for ledger in ledgers.values() {
        ledger.drop_below(3, Floor::MaxAge);
    }
    eventually_async("two frames are dropped", TIMEOUT, || {
        edge.ledger(Signal::Logs).dropped.get(DropRule::MaxAge.name()) == Some(&3)
    })
    .await;
    assert_eq!(edge.ledger(Signal::Logs).waiting.records, 3);
    edge.end(threads).await;
}
