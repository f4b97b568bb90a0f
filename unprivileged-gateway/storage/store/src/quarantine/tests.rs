//! Tests of storing, listing and purging large numbers of items in the quarantine.

use super::*;
use crate::Storage;
use config::{FakeEnvironment, Request, load};
use frames::quarantine::frames;
use model::drop_rule::DropRule;
use opentelemetry_proto::tonic::logs::v1::{LogsData, ResourceLogs, ScopeLogs};
use prost::Message;
use render::log_json;

fn unchanged(frame: &wal::Frame) -> std::io::Result<wal::Frame> {
    Ok(frame.clone())
}

struct Fixture {
    _dir: tempfile::TempDir,
    storage: Storage,
}

impl Fixture {
    fn new() -> Fixture {
        Fixture::within("4GiB")
    }

    fn within(max: &str) -> Fixture {
        let dir = tempfile::tempdir().expect("failed to create a temporary directory");
        let file = dir.path().join("c.yaml");
        let text = format!(
            "storage: {{ path: '{}/s', max: {max}, commit_window: 5ms }}\nlocal_view: {{}}\n",
            dir.path().display()
        );
        std::fs::write(&file, text).expect("failed to write the configuration");
        let request = Request { files: vec![file], ..Request::default() };
        let config = load(&request, &FakeEnvironment::default()).unwrap_or_else(|e| panic!("{e}")).config;
        let storage = Storage::open(&config, Telemetry::new()).expect("failed to open the store");
        Fixture { _dir: dir, storage }
    }

    fn view(&self) -> LogView {
        LogView::live(self.storage.store.quarantine().log()).expect("failed to read the quarantine")
    }

    /// Returns the listed ids, newest first, and the total number of items.
    fn list(&self, limit: usize, before: Option<u64>) -> (Vec<u64>, u64) {
        let mut summary = self.storage.store.quarantine().summary();
        let list = log_json::quarantine_list(&self.view(), &mut summary, limit, before, &unchanged).unwrap();
        (list.items.iter().map(|item| item.id).collect(), list.total)
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.storage.close();
    }
}

fn piece(n: u64, bytes: usize) -> QuarantineItem {
    piece_of("logs", n, bytes)
}

fn piece_of(name: &str, n: u64, bytes: usize) -> QuarantineItem {
    let id = DestinationId::new("loki", name);
    QuarantineItem::new(&id, Signal::Logs, n, "refused", "no", "line").with_payload(vec![7; bytes].into(), 1)
}

#[tokio::test]
async fn many_items_share_few_syncs_and_none_is_stored_twice() {
    let fixture = Fixture::new();
    let quarantine = fixture.storage.store.quarantine();
    let items: Vec<QuarantineItem> = (0..3_000).map(|n| piece(n, 300)).collect();
    let before = quarantine.log().stats().commits;
    quarantine.keep_all(&items).await.expect("failed to append to the quarantine");
    let commits = quarantine.log().stats().commits - before;
    assert!(commits < 30, "{commits} syncs");
    assert_eq!(quarantine.kept(), 3_000);
    quarantine.keep_all(&items).await.expect("storing the same items again should succeed");
    assert_eq!(quarantine.kept(), 3_000);
    quarantine.keep_all(&[items[0].clone()]).await.expect("failed to append to the quarantine");
    assert_eq!(quarantine.kept(), 3_001, "a clone should count as a new item");
}

#[tokio::test]
#[ignore = "slow"]
async fn listing_a_few_of_many_items_reads_little() {
    let fixture = Fixture::new();
    let quarantine = fixture.storage.store.quarantine();
    let mut read = Vec::new();
    for total in [1_000, 20_000] {
        let more: Vec<QuarantineItem> = (quarantine.kept()..total).map(|n| piece(n, 300)).collect();
        quarantine.keep_all(&more).await.expect("failed to append to the quarantine");
        quarantine.count();
        let view = fixture.view();
        let mut summary = quarantine.summary();
        let list = log_json::quarantine_list(&view, &mut summary, 100, None, &unchanged).unwrap();
        assert_eq!((list.total, list.items[0].id, list.bytes), (total, total, 300 * total));
        assert!(log_json::quarantine_show(&view, &mut summary, total / 2, &unchanged).unwrap().is_some());
        read.push(view.bytes_read());
    }
    // The WAL has an index entry per MiB.
    assert!(read[1] < read[0] + (3 << 20), "{read:?} bytes");
}

#[tokio::test]
async fn totals_and_pages_exclude_resolved_and_released_items() {
    let fixture = Fixture::new();
    let quarantine = fixture.storage.store.quarantine();
    let items: Vec<QuarantineItem> = (1..=3_000).map(|n| piece(n, 10)).collect();
    quarantine.keep_all(&items).await.expect("failed to append to the quarantine");
    assert_eq!(fixture.list(2, None), (vec![3_000, 2_999], 3_000));
    assert_eq!(fixture.list(2, Some(11)), (vec![10, 9], 3_000));
    let hashes: Vec<u128> =
        frames(&fixture.view(), 2_990).map(Result::unwrap).take(10).map(|frame| frame.hash).collect();
    quarantine.mark_resolved(&hashes).expect("failed to append to the quarantine");
    assert_eq!(fixture.list(2, None), (vec![3_000, 2_989], 2_990));
    quarantine.release_up_to(1_501, 1_500);
    assert_eq!(fixture.list(2, Some(1_503)), (vec![1_502, 1_501], 1_490));
    quarantine.store(&piece(7, 10)).await.expect("failed to append to the quarantine");
    assert_eq!(fixture.list(1, None), (vec![3_002], 1_491), "frame 3,001 is the marker");
    let reread = log_json::quarantine_list(&fixture.view(), &mut Summary::default(), 1, None, &unchanged).unwrap();
    assert_eq!((reread.total, reread.records), (1_491, 1_491));
    quarantine.release_up_to(3_003, 3_001);
    assert_eq!(fixture.list(2, None), (vec![], 0));
}

/// Stores items until the quarantine is full. The first and then every `rare`-th are for `loki/rare`.
async fn fill(quarantine: &QuarantineLog, bytes: usize, rare: u64) -> u64 {
    for n in 0..10_000 {
        if let Err(refusal) = quarantine.store(&piece_of(if n % rare == 0 { "rare" } else { "flood" }, n, bytes)).await
        {
            assert_eq!(refusal.reason, RefusalReason::Full);
            return n;
        }
    }
    panic!("the quarantine never became full")
}

fn source_seqs(view: &LogView) -> Vec<u64> {
    unresolved(view)
        .unwrap()
        .map(Result::unwrap)
        .filter_map(|item| Selection::default().of(&item).map(|(header, _)| header.seq))
        .collect()
}

#[tokio::test]
async fn a_full_quarantine_refuses_new_items_and_keeps_the_old_ones() {
    let fixture = Fixture::within("16MiB");
    let quarantine = fixture.storage.store.quarantine();
    let items: Vec<QuarantineItem> = (0..200).map(|n| piece(n, 100 << 10)).collect();
    assert_eq!(quarantine.keep_all(&items).await.map_err(|refusal| refusal.reason), Err(RefusalReason::Full));
    let kept: Vec<u64> = (0..200).filter(|n| items[*n as usize].is_kept()).collect();
    assert!((50..200).contains(&kept.len()), "{} are kept", kept.len());
    assert_eq!((quarantine.kept(), source_seqs(&fixture.view())), (kept.len() as u64, kept));
    let handed_over = quarantine.append_frames(frame(&[&[7; 100 << 10]], 1, 1));
    assert_eq!(handed_over.map_err(|refusal| refusal.reason), Err(RefusalReason::Full));
}

#[tokio::test]
async fn a_purge_frees_a_full_quarantine_although_its_oldest_item_stays() {
    // With the signals' WALs full, the quarantine has only its guarantee, which is less than one segment.
    for is_crowded in [false, true] {
        let fixture = Fixture::within("16MiB");
        let quarantine = fixture.storage.store.quarantine();
        for log in fixture.storage.store.logs().filter(|_| is_crowded) {
            log.log.register(&[wal::Destination::default()], 1).expect("failed to write to the WAL");
            while log.log.append(frame(&[&[7; 64 << 10]], 1, 1)).is_ok() {
                let _ = log.log.commit(1).expect("failed to write to the WAL");
            }
        }
        let bytes = if is_crowded { 8 << 10 } else { 200 << 10 };
        let stored = fill(quarantine, bytes, 4).await;
        while quarantine.store(&piece_of("flood", 0, 0)).await.is_ok() && is_crowded {}
        let flood = DestinationId::new("loki", "flood");
        let before = quarantine.kept();
        let selection = Selection { destination: Some(flood), id: None };
        let response =
            quarantine.purge(&fixture.view(), &selection).expect("a purge should succeed in a full quarantine");

        let rare: Vec<u64> = (0..stored).step_by(4).collect();
        let purged = before - rare.len() as u64;
        assert_eq!((source_seqs(&fixture.view()), quarantine.kept()), (rare.clone(), rare.len() as u64));
        let dropped = quarantine.0.telemetry.dropped_by_rule(Signal::Logs, &Default::default());
        assert_eq!((response.destinations[0].records, dropped[DropRule::Purged.name()]), (purged, purged));
        assert!(fixture.view().verify().is_whole());
        let again = fill(quarantine, bytes, 4).await;
        assert!(again * 3 >= stored * 2, "{again} items fit after the purge, and {stored} before");
    }
}

#[tokio::test]
async fn an_item_that_is_larger_than_the_quarantine_fits_once_that_is_empty() {
    let fixture = Fixture::within("16MiB");
    let quarantine = fixture.storage.store.quarantine();
    let large = piece(2, 9 << 20);
    quarantine.store(&piece(1, 10)).await.expect("failed to append to the quarantine");
    assert_eq!(quarantine.store(&large).await.map_err(|refusal| refusal.reason), Err(RefusalReason::Full));
    quarantine.purge(&fixture.view(), &Selection::default()).expect("failed to write to the WAL");
    quarantine.store(&large).await.expect("an empty quarantine should accept the item");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_small_item_with_very_many_records_is_shown_as_base64() {
    let dir = tempfile::tempdir().unwrap();
    let storage = config::Storage { path: dir.path().join("storage"), ..Default::default() };
    let storage = Storage::open(&config::Config { storage, ..Default::default() }, Telemetry::new()).unwrap();
    for (records, encoding) in [(5_000, "otlp"), (100_000, "base64")] {
        let scope_logs = vec![ScopeLogs { log_records: vec![Default::default(); records], ..Default::default() }];
        let request = LogsData { resource_logs: vec![ResourceLogs { scope_logs, ..Default::default() }] };
        let item = QuarantineItem::new(&DestinationId::new("otlp", "a"), Signal::Logs, 1, "refused", "no", "otlp");
        storage.store.quarantine().store(&item.with_payload(request.encode_to_vec().into(), 1)).await.unwrap();
        let view = LogView::live(storage.store.quarantine().log()).unwrap();
        let shown = log_json::quarantine_show(
            &view,
            &mut Summary::default(),
            frames(&view, 0).last().unwrap().unwrap().seq,
            &unchanged,
        )
        .unwrap()
        .unwrap();
        assert_eq!(shown.payload["encoding"], encoding);
    }
    storage.close();
}
