//! The index speeds up seeks; a missing, damaged or foreign one changes no result.

use crate::sim::{Prng, fid_of, payload};
use std::sync::Arc;
use wal::*;

fn log(dir: &std::path::Path, start: u64) -> Log {
    let mut rng = Prng(start);
    let space = Space::new(1 << 30, &["logs"]);
    let epoch = Epoch { counter: start, random: start };
    let options = LogOptions {
        segment_bytes: 4 << 20,
        tail_bytes: 0,
        ..LogOptions::new("logs", NodeId([1; 16]), epoch, space, Box::new(move || rng.next()))
    };
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(&dir.join("logs")).unwrap());
    let (log, _) = Log::open(disk, options, 1).unwrap();
    log.register(&[Destination { kind: "sink".into(), name: "a".into(), ..Destination::default() }], 1).unwrap();
    log
}

fn fill(log: &Log, frames: u64) {
    for i in 0..frames {
        let body = payload(i, 20_000);
        let frame = NewFrame { parts: &[&body], items: 1, appended_at: 100 + i, ..NewFrame::default() };
        log.append(frame).unwrap();
        if i % 16 == 0 {
            let _ = log.commit(1).unwrap();
        }
    }
    let _ = log.commit(1).unwrap();
}

/// Asserts that the index lacks the old segments, and that it stores them.
fn build_from_empty(index: &Index, log: &Log) {
    assert!(index.update(log) > 0, "the index should begin empty");
    assert!((0..10).any(|_| index.update(log) == 0), "the index should keep the segments that it has read");
}

fn one(log: &Log, seq: u64) -> u64 {
    let frame = log.reader(seq).read(1).unwrap().frames.remove(0);
    assert_eq!(fid_of(&frame.payload), Some(seq - 1));
    frame.seq
}

#[test]
fn a_reader_far_behind_finds_its_position_with_and_without_the_index() {
    let dir = tempfile::tempdir().unwrap();
    fill(&log(dir.path(), 1), 600);
    let log = log(dir.path(), 2);
    let path = dir.path().join("index");
    let index = Index::open(&path);
    build_from_empty(&index, &log);
    index.attach(&log);
    for seq in [1, 2, 150, 151, 333, 600] {
        assert_eq!(one(&log, seq), seq);
    }
    index.discard("requested by the test");
    assert_eq!(one(&log, 333), 333);
    build_from_empty(&index, &log);
}

#[test]
fn an_index_overwritten_with_garbage_is_discarded() {
    let dir = tempfile::tempdir().unwrap();
    fill(&log(dir.path(), 1), 600);
    let log = log(dir.path(), 2);
    let path = dir.path().join("index");
    drop(Index::open(&path));
    for entry in std::fs::read_dir(&path).unwrap() {
        let file = entry.unwrap().path();
        if file.is_file() {
            std::fs::write(file, [0x5a; 3000]).unwrap();
        }
    }
    let index = Index::open(&path);
    index.attach(&log);
    build_from_empty(&index, &log);
    assert_eq!(one(&log, 77), 77);
}

#[test]
#[ignore = "slow"]
fn an_index_of_another_wal_is_not_used() {
    let dir = tempfile::tempdir().unwrap();
    let a = tempfile::tempdir().unwrap();
    let b = tempfile::tempdir().unwrap();
    fill(&log(a.path(), 1), 400);
    let first = log(a.path(), 2);
    let index = Index::open(&dir.path().join("index"));
    while index.update(&first) > 0 {}
    // The two WALs have the same name and segment numbers. Only the nonce distinguishes them.
    fill(&log(b.path(), 3), 600);
    let second = log(b.path(), 4);
    index.attach(&second);
    for seq in [1, 100, 250, 599] {
        assert_eq!(one(&second, seq), seq);
    }
}
