//! Tests that every frame reaches the core once, in order and unchanged, while the edge or the core restarts.

use super::*;
use wal::FrameOrigin;

/// Returns the number, codec, record count and bytes of each frame, which must be equal on both disks.
pub(super) fn comparable(frames: &[Frame]) -> Vec<(u64, wal::Codec, u32, Vec<u8>)> {
    let number = |f: &Frame| match f.origin {
        Some(FrameOrigin::Gateway { seq, .. }) => seq,
        _ => f.seq,
    };
    frames.iter().map(|f| (number(f), f.codec, f.items, f.payload.to_vec())).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_signals_arrive_once_in_order_and_unchanged() {
    let scenario = TestSetup::new();
    let (core, address, listening) = scenario.core(0);
    let edge = scenario.edge("edge", address);
    let threads = edge.send();
    for n in 1..=50 {
        for signal in Signal::ALL {
            edge.offer(signal, n, body(n, 20 * n as usize * n as usize)).await;
        }
    }
    for signal in Signal::ALL {
        eventually_async("the edge has marked everything as delivered", TIMEOUT, || {
            edge.ledger(signal).waiting.records == 0
        })
        .await;
        let there = core.frames(signal);
        let here = edge.frames(signal);
        assert_eq!(comparable(&there), comparable(&here), "{signal}");
        assert!(there.iter().all(|f| f.hops == 1), "{signal}");
        let ledger = edge.ledger(signal);
        assert_eq!((ledger.sent, ledger.accepted, ledger.retries), (1275, 1275, 0), "{signal}");
    }
    for signal in [Signal::Logs, Signal::Traces, Signal::Metrics] {
        assert!(core.frames(signal).iter().any(|f| f.codec == wal::Codec::Lz4), "{signal} are stored with LZ4");
    }
    edge.end(threads).await;
    core.end(Vec::new()).await;
    listening.await.expect("the listener stops cleanly");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn either_end_may_stop_and_start_again() {
    let scenario = TestSetup::new();
    let (mut core, address, mut listening) = scenario.core(0);
    let mut edge = scenario.edge("edge", address);
    let mut threads = edge.send();
    let mut n = 0;
    for round in 0..6 {
        for _ in 0..20 {
            n += 1;
            edge.offer(Signal::Logs, n, body(n, 5_000)).await;
        }
        if round % 2 == 0 {
            edge.end(threads).await;
            edge = scenario.edge("edge", address);
            threads = edge.send();
        } else {
            core.end(Vec::new()).await;
            listening.await.expect("the listener stops cleanly");
            // Quinn closes its socket a moment after the last connection.
            eventually_async("the port is free", TIMEOUT, || std::net::UdpSocket::bind(address).is_ok()).await;
            (core, _, listening) = scenario.core(address.port());
        }
    }
    eventually_async("the core has all frames", TIMEOUT, || core.frames(Signal::Logs).len() >= n as usize).await;
    eventually_async("the edge has marked everything as delivered", TIMEOUT, || {
        edge.ledger(Signal::Logs).waiting.records == 0
    })
    .await;
    let items: Vec<u32> = core.frames(Signal::Logs).iter().map(|f| f.items).collect();
    assert_eq!(items, (1..=n).collect::<Vec<_>>(), "every frame arrives once and in order");
    edge.end(threads).await;
    core.end(Vec::new()).await;
    listening.await.expect("the listener stops cleanly");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_shard_of_an_edge_arrives_once_across_its_restarts() {
    let mut scenario = TestSetup::new();
    let (core, address, listening) = scenario.core(0);
    scenario.shards = 4;
    for round in 0..3 {
        let edge = scenario.edge("edge", address);
        let threads = edge.send();
        for n in round * 20 + 1..=round * 20 + 20 {
            for signal in Signal::ALL {
                edge.offer(signal, n, body(n, 500)).await;
            }
        }
        assert!(edge.storage.store.shards(Signal::Logs).iter().filter(|shard| shard.log.stats().items > 0).count() > 2);
        if round == 2 {
            eventually_async("everything is delivered", TIMEOUT, || {
                Signal::ALL.iter().all(|of| edge.ledger(*of).waiting.records == 0)
            })
            .await;
        }
        edge.end(threads).await;
    }
    for signal in Signal::ALL {
        core.assert_holds_in_order(signal, 60);
    }
    core.end(Vec::new()).await;
    listening.await.expect("the listener stops cleanly");
}
