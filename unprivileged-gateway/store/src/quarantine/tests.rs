//! Storing, listing and evicting large numbers of quarantined items.

use super::*;
use crate::{Store, log_json};
use config::{FakeEnvironment, Request, load};
use serde_json::json;

struct Fixture {
    _dir: tempfile::TempDir,
    store: Store,
}

impl Fixture {
    fn new() -> Fixture {
        Fixture::within("4GiB")
    }

    fn within(max: &str) -> Fixture {
        let dir = tempfile::tempdir().expect("a folder");
        let file = dir.path().join("c.yaml");
        let text = format!("storage: {{ path: '{}/s', max: {max}, commit_window: 5ms }}\n", dir.path().display());
        std::fs::write(&file, text).expect("written");
        let request = Request { files: vec![file], ..Request::default() };
        let config = load(&request, &FakeEnvironment::default()).unwrap_or_else(|e| panic!("{e}")).config;
        let store = Store::open(&config, Telemetry::new()).expect("a fresh store opens");
        Fixture { _dir: dir, store }
    }

    fn view(&self) -> LogView {
        LogView::live(self.store.quarantine().log()).expect("readable")
    }

    /// Numbers in the list, newest first, and how many pieces there are.
    fn list(&self, limit: usize, before: Option<u64>) -> (Vec<u64>, u64) {
        let list = self.store.quarantine_list(limit, before).expect("readable");
        let numbers = list["items"].as_array().into_iter().flatten().filter_map(|item| item["id"].as_u64()).collect();
        (numbers, list["total"].as_u64().expect("a number"))
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.store.close();
    }
}

fn piece(n: u64, bytes: usize) -> QuarantineItem {
    let id = DestinationId::new("loki", "logs");
    QuarantineItem::new(&id, Signal::Logs, n, "refused", "no", "line").with_payload(vec![7; bytes].into(), 1)
}

#[tokio::test]
async fn many_pieces_wait_for_few_syncs_and_none_is_kept_twice() {
    let quarantined = Fixture::new();
    let quarantine = quarantined.store.quarantine();
    let pieces: Vec<QuarantineItem> = (0..3_000).map(|n| piece(n, 300)).collect();
    let before = quarantine.log().stats().commits;
    quarantine.keep_all(&pieces).await.expect("there is space");
    let commits = quarantine.log().stats().commits - before;
    assert!(commits < 30, "{commits} syncs");
    assert_eq!(quarantine.kept(), 3_000);
    quarantine.keep_all(&pieces).await.expect("nothing is left to do");
    assert_eq!(quarantine.kept(), 3_000);
    quarantine.keep_all(&[pieces[0].clone()]).await.expect("there is space");
    assert_eq!(quarantine.kept(), 3_001, "a copy is another piece");
}

#[tokio::test]
async fn listing_a_few_of_many_items_reads_little() {
    let quarantined = Fixture::new();
    let quarantine = quarantined.store.quarantine();
    let mut read = Vec::new();
    for total in [1_000, 20_000] {
        let more: Vec<QuarantineItem> = (quarantine.kept()..total).map(|n| piece(n, 300)).collect();
        quarantine.keep_all(&more).await.expect("there is space");
        quarantine.count();
        let (view, mut summary) = (quarantined.view(), quarantine.summary());
        let list = log_json::quarantine_list(&view, &mut summary, 100, None);
        assert_eq!((&list["total"], &list["items"][0]["id"]), (&json!(total), &json!(total)));
        assert_eq!(list["bytes"], 300 * total);
        assert!(log_json::quarantine_show(&view, &mut summary, total / 2).is_some());
        read.push(view.bytes_read());
    }
    // Places are known at every MiB.
    assert!(read[1] < read[0] + (3 << 20), "{read:?} bytes");
}

#[tokio::test]
async fn totals_and_pages_exclude_resolved_and_released_items() {
    let quarantined = Fixture::new();
    let quarantine = quarantined.store.quarantine();
    let pieces: Vec<QuarantineItem> = (1..=3_000).map(|n| piece(n, 10)).collect();
    quarantine.keep_all(&pieces).await.expect("there is space");
    assert_eq!(quarantined.list(2, None), (vec![3_000, 2_999], 3_000));
    assert_eq!(quarantined.list(2, Some(11)), (vec![10, 9], 3_000));
    let hashes: Vec<u128> = log_json::frames(&quarantined.view(), 2_990).take(10).map(|frame| frame.hash).collect();
    quarantine.mark_resolved(&hashes).await.expect("there is space");
    assert_eq!(quarantined.list(2, None), (vec![3_000, 2_989], 2_990));
    quarantine.release_up_to(1_501, 1_500);
    assert_eq!(quarantined.list(2, Some(1_503)), (vec![1_502, 1_501], 1_490));
    quarantine.store(&piece(7, 10)).await.expect("there is space");
    assert_eq!(quarantined.list(1, None), (vec![3_002], 1_491), "3,001 is the note");
    let reread = log_json::quarantine_list(&quarantined.view(), &mut Summary::default(), 1, None);
    assert_eq!((&reread["total"], &reread["records"]), (&json!(1_491), &json!(1_491)));
    quarantine.release_up_to(3_003, 1_491);
    assert_eq!(quarantined.list(2, None), (vec![], 0));
}

#[tokio::test]
async fn a_full_quarantine_evicts_the_oldest_items_and_accepts_all_new_ones() {
    let quarantined = Fixture::within("64MiB");
    let quarantine = quarantined.store.quarantine();
    // The share of quarantine is a fiftieth, and what is free of the others'.
    let pieces: Vec<QuarantineItem> = (0..200).map(|n| piece(n, 500 << 10)).collect();
    quarantine.keep_all(&pieces).await.expect("the oldest are evicted");
    assert!((1..200).contains(&quarantine.kept()), "{} are kept", quarantine.kept());
}
