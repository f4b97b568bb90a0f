//! Tests packs, the pieces of large frames, `max_rate` and `fresh_first`.

use super::exactly_once::comparable;
use super::hostile::{responses, start};
use super::*;
use crate::edge::pack::History;
use crate::wire::{Frame as FrameMessage, Message, PACK_BYTES_MAX, Pack, Partial, Piece, Reason};
use std::sync::atomic::Ordering::Relaxed;
use wal::{Codec, NewFrame};

fn noise(seed: u64, bytes: usize) -> Vec<u8> {
    let mut noise = vec![0; bytes];
    fastrand::Rng::with_seed(seed).fill(&mut noise);
    noise
}

impl Gateway {
    fn sent_bytes(&self) -> u64 {
        self.telemetry.edges().link("edge/core", "udp").sent.load(Relaxed)
    }

    async fn wait_until_delivered(&self, signal: Signal) {
        eventually_async("the backlog is empty", TIMEOUT, || self.ledger(signal).waiting.records == 0).await;
    }

    fn store_received_ago(&self, items: u32, body: &[u8], age: Duration) {
        let log = &self.storage.store.log(Signal::Logs).expect("logs have a WAL").log;
        let header = model::envelope::header(FrameKind::OtlpLogs, &IntakeMetadata::default());
        let raw_len = (header.len() + body.len()) as u32;
        let appended_at = telemetry::now_ns() - age.as_nanos() as u64;

        log.append(NewFrame { parts: &[&header, body], items, raw_len, appended_at, ..NewFrame::default() }).unwrap();
        let _ = log.commit(appended_at).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_scrape_costs_a_fraction_of_the_first() {
    let scenario = TestSetup::new();
    let (core, address, _listening) = scenario.core(0);
    let edge = scenario.edge("edge", address);
    let threads = edge.send();

    let mut totals = Vec::new();
    for n in 1..=2 {
        edge.offer(Signal::Metrics, n, noise(1, 150_000)).await;
        edge.wait_until_delivered(Signal::Metrics).await;
        totals.push(edge.sent_bytes());
    }

    assert!(totals[0] > 150_000 && totals[1] - totals[0] < 15_000, "{totals:?}");
    assert_eq!(comparable(&core.frames(Signal::Metrics)), comparable(&edge.frames(Signal::Metrics)));
    edge.end(threads).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_frame_continues_where_the_last_connection_has_ended() {
    const BYTES: u64 = 3 << 20;
    let scenario = TestSetup::new();
    let (core, address, _listening) = scenario.core(0);
    let edge = scenario.edge_with("edge", address, "max_rate: 400KiB");
    edge.offer(Signal::Logs, 1, noise(1, BYTES as usize)).await;
    edge.offer(Signal::Logs, 2, noise(2, 10)).await;
    let partial_bytes = || {
        let files = std::fs::read_dir(core.config.storage.path.join("partial")).into_iter().flatten().flatten();
        files.filter_map(|file| Some(file.metadata().ok()?.len())).sum::<u64>()
    };

    let threads = edge.send();
    eventually_async("a third has arrived", TIMEOUT, || partial_bytes() > BYTES / 3).await;
    edge.end(threads).await;
    assert!(core.frames(Signal::Logs).is_empty(), "max_rate has no effect");

    let edge = scenario.edge("edge", address);
    let threads = edge.send();
    edge.wait_until_delivered(Signal::Logs).await;
    assert!(edge.sent_bytes() < BYTES * 9 / 10, "{} bytes were sent", edge.sent_bytes());
    assert_eq!(comparable(&core.frames(Signal::Logs)), comparable(&edge.frames(Signal::Logs)));
    assert_eq!(partial_bytes(), 0);
    edge.end(threads).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_frames_overtake_a_backlog_and_are_stored_once_although_the_edge_restarts() {
    const OLD_FRAMES: usize = 100;
    const NEW: u32 = 1_000;
    let scenario = TestSetup::new();
    let (core, address, _listening) = scenario.core(0);
    let edge = scenario.edge_with("edge", address, "max_rate: 16KiB, fresh_first: 1h");
    for n in 1..=OLD_FRAMES {
        edge.store_received_ago(n as u32, &noise(n as u64, 20_000), Duration::from_secs(600));
    }
    let stored = || core.frames(Signal::Logs).iter().map(|frame| frame.items).collect::<Vec<_>>();

    let threads = edge.send();
    eventually_async("the backlog is on its way", TIMEOUT, || !stored().is_empty()).await;
    edge.offer(Signal::Logs, NEW, noise(0, 100)).await;
    eventually_async("the new frame arrives", TIMEOUT, || stored().contains(&NEW)).await;
    assert!(stored().len() < OLD_FRAMES);
    edge.end(threads).await;

    let edge = scenario.edge("edge", address);
    let threads = edge.send();
    edge.wait_until_delivered(Signal::Logs).await;
    let mut stored = stored();
    stored.sort_unstable();
    assert_eq!(stored, (1..=OLD_FRAMES as u32).chain([NEW]).collect::<Vec<_>>());
    let ledger = edge.ledger(Signal::Logs);
    assert_eq!(ledger.sent, ledger.accepted);
    edge.end(threads).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_signals_share_the_rate() {
    const FRAMES: usize = 40;
    let scenario = TestSetup::new();
    let (core, address, _listening) = scenario.core(0);
    let edge = scenario.edge_with("edge", address, "max_rate: 256KiB");
    for (n, signal) in (1..).zip(Signal::ALL.into_iter().cycle().take(4 * FRAMES)) {
        edge.offer(signal, n, noise(n.into(), 30_000)).await;
    }
    let stored = || Signal::ALL.map(|signal| core.frames(signal).len());

    let threads = edge.send();
    eventually_async("every signal has frames at the core", TIMEOUT, || !stored().contains(&0)).await;
    assert!(!stored().contains(&FRAMES), "{:?}", stored());
    edge.end(threads).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn packs_cannot_make_the_core_exceed_its_budget() {
    const BUDGET: u32 = 4 << 20;
    let scenario = TestSetup::new();
    let (core, address, _listening) = scenario.core_with(0, BUDGET.into(), |_| {});
    let foreign = scenario.connect_raw(&scenario.pair("mine"), address, start(1)).await;
    let pack = |content: &[u8], declared: usize| {
        let compressed = History::new(0).compress(content, 1).unwrap();
        [Message::Pack(Pack { content: declared as u32 }).bytes(compressed.len()), compressed].concat()
    };
    let piece = |total| {
        let frame = FrameMessage { seq: 7, items: 1, raw_len: total, codec: Codec::Raw, hops: 0, done: 0 };
        let content = [Message::Piece(Piece { frame, total, after: Partial::default() }).bytes(2), vec![0; 2]].concat();
        pack(&content, content.len())
    };

    let zeros = vec![0; 2 * BUDGET as usize];
    let cases = [
        (pack(&zeros, zeros.len()), Reason::Malformed),
        (pack(&zeros, PACK_BYTES_MAX), Reason::Malformed),
        (piece(1), Reason::Malformed),
        (piece(BUDGET + 1), Reason::UnacceptableFrame),
    ];
    for (bytes, expected) in cases {
        let (mut out, inbox) = foreign.stream_of_packs(start(1), 7).await;
        out.write_all(&bytes).await.unwrap();
        let reported = responses(inbox).await;
        assert!(matches!(reported.last(), Some(Message::Refused(it)) if it.reason == expected), "{reported:?}");
    }
    assert!(core.frames(Signal::Logs).is_empty());
}
