//! Scenario: large groups are padded and written without the page cache.
//! Guarantee: they survive power cuts like any other group, and the cache is kept for frames that will be read from it.

use crate::sim::*;
use std::sync::Arc;
use wal::simulated_disk::SimulatedDisk;
use wal::{Destination, Epoch, Log, LogOptions, NewFrame, NodeId, Space};

const BLOCK_BYTES: usize = 64;

#[test]
fn padded_groups_survive_power_cuts_and_failed_writes() {
    let weights = Weights {
        append: 30,
        commit: 14,
        deliver: 20,
        configure: 1,
        time: 2,
        crash: 3,
        fail: 3,
        kill: 1,
        power: 3,
        full: 2,
        b_takes: true,
    };
    let mut direct_writes = 0;
    for seed in 1..=100 {
        let mut sim = Sim::new(seed, 8192, 1 << 30);
        sim.disk.set_block_bytes(BLOCK_BYTES);
        assert_eq!(sim.run(&history(&mut Prng(seed), 60, &weights)), Ok(()), "seed {seed}");
        direct_writes += sim.disk.direct_writes();
    }
    assert!(direct_writes > 50, "only {direct_writes} writes were direct");
}

/// Opens a WAL with one destination, which reads nothing.
fn open(kind: &str, tail_bytes: usize, retain_ns: u64) -> (Log, SimulatedDisk) {
    let disk = SimulatedDisk::new(1);
    disk.set_block_bytes(BLOCK_BYTES);
    let epoch = Epoch { counter: 1, random: 1 };
    let space = Space::new(1 << 30, &["logs"]);
    let options = LogOptions::new("logs", NodeId([1; 16]), epoch, space, Box::new(|| 7));
    let (log, _) = Log::open(Arc::new(disk.clone()), LogOptions { tail_bytes, retain_ns, ..options }, 1).unwrap();
    log.register(&[Destination { kind: kind.into(), name: "a".into(), ..Destination::default() }], 1).unwrap();
    (log, disk)
}

fn commit_1000_bytes(log: &Log) {
    log.append(NewFrame { parts: &[&[7; 1_000]], items: 1, ..NewFrame::default() }).unwrap();
    assert_eq!(log.commit(2).unwrap().frames(), 1);
}

/// Commits ten groups, and returns the number of direct writes.
fn direct_writes(tail_bytes: usize, is_followed: bool) -> u64 {
    let (log, disk) = open(if is_followed { "view" } else { "loki" }, tail_bytes, 1);
    if is_followed {
        log.follow_from(0);
    }
    let before = disk.direct_writes();
    for _ in 0..10 {
        commit_1000_bytes(&log);
    }
    disk.direct_writes() - before
}

#[test]
fn the_page_cache_is_used_only_for_a_lagging_destination_or_index() {
    // The first group may begin within a block.
    assert!(direct_writes(1 << 20, false) >= 9);
    assert!((3..=4).contains(&direct_writes(2_000, false)));
    assert!(direct_writes(1 << 20, true) <= 1);
}

#[test]
fn a_destination_is_outrun_only_while_it_could_catch_up_in_memory() {
    let outrunning_after = |kind| {
        let (log, _) = open(kind, 3_300, 0);
        let is_outrunning = |_: &u32| {
            commit_1000_bytes(&log);
            log.is_outrunning()
        };
        (1..=10).filter(is_outrunning).collect::<Vec<_>>()
    };
    assert_eq!(outrunning_after("loki"), [2, 3, 4, 5, 6]);
    assert_eq!(outrunning_after("view"), [0; 0], "the local view must not delay commits");

    let (log, _) = open("loki", 3_300, 0);
    for _ in 0..3 {
        commit_1000_bytes(&log);
    }
    assert_eq!(log.reader(0).read(usize::MAX).unwrap().frames.len(), 3);
    assert!(!log.is_outrunning(), "the frames are being sent, and the reader needs more");
}

#[test]
fn unread_groups_stay_in_memory_until_their_records_reach_the_limit_or_their_buffers_twice_that() {
    let groups_in_memory = |original: Option<&[u8]>| {
        let (log, _) = open("loki", 1_000_000, 0);
        for _ in 0..20 {
            log.append(NewFrame { parts: &[&[7; 100_000]], items: 1, original, ..NewFrame::default() }).unwrap();
            assert_eq!(log.commit(2).unwrap().frames(), 1);
        }
        (1..=20).filter(|seq| log.reader(*seq).unread_bytes().is_some()).count()
    };
    // Each buffer is at least a quarter larger than its group.
    assert_eq!(groups_in_memory(None), 9);
    assert_eq!(groups_in_memory(Some(&[7; 300_000])), 4);
}
