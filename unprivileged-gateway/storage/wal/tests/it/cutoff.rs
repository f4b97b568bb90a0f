//! Scenario: backlogs are limited by size and by age.
//! Guarantee: the cut is exact to the frame, in this process's segments and in those of an earlier one.

use crate::sim::Prng;
use std::sync::Arc;
use wal::simulated_disk::SimulatedDisk;
use wal::*;

fn open(disk: &SimulatedDisk, segment_bytes: u64, now: u64) -> Log {
    let mut rng = Prng(now);
    let epoch = Epoch { counter: now, random: now };
    let space = Space::new(1 << 30, &["logs"]);
    let options = LogOptions::new("logs", NodeId([1; 16]), epoch, space, Box::new(move || rng.next()));
    let options = LogOptions { segment_bytes, tail_bytes: 20_000, ..options };
    let (log, _) = Log::open(Arc::new(disk.clone()), options, now).unwrap();
    log.register(&[Destination { kind: "sink".into(), name: "a".into(), ..Destination::default() }], now).unwrap();
    log
}

fn append(log: &Log, bytes: u64, appended_at: u64, now: u64) {
    let body = vec![7; bytes as usize];
    log.append(NewFrame { parts: &[&body], items: 1, appended_at, ..NewFrame::default() }).unwrap();
    let _ = log.commit(now).unwrap();
}

#[test]
fn several_wals_keep_the_newest_frames_of_all() {
    for seed in 1..=12 {
        let mut rng = Prng(seed);
        let disks = [1, 2, 3].map(SimulatedDisk::new);
        let mut logs = disks.each_ref().map(|disk| open(disk, 30_000, 1));
        // The WAL, the sequence number and the size of each frame, oldest first. The first WAL is the busy one.
        let mut frames = Vec::new();
        for now in 10..300 {
            let at = rng.below(20).saturating_sub(17) as usize;
            let bytes = 1 + rng.below(4000);
            frames.push((at, logs[at].stats().next_seq, bytes));
            append(&logs[at], bytes, now, now);
            if rng.below(100) == 0 {
                logs = disks.each_ref().map(|disk| open(disk, 30_000, now));
            }
        }
        let from = [1 + rng.below(100), 1 + rng.below(3), 1];
        frames.retain(|(at, seq, _)| *seq >= from[*at]);
        for limit in [0, 1, 5_000, rng.below(400_000), rng.below(400_000), u64::MAX] {
            let mut expected = logs.each_ref().map(|log| log.stats().next_seq);
            let mut kept = 0;
            for (at, seq, bytes) in frames.iter().rev() {
                kept += bytes;
                if kept <= limit {
                    expected[*at] = *seq;
                }
            }
            let backlogs: Vec<(&Log, u64)> = logs.iter().zip(from).collect();
            assert_eq!(keep_newest(&backlogs, limit).unwrap(), expected, "seed {seed}, limit {limit}");
        }
    }
}

#[test]
fn the_cut_by_age_never_passes_a_younger_frame() {
    let disk = SimulatedDisk::new(1);
    let mut rng = Prng(1);
    let mut log = open(&disk, 10_000, 1);
    let mut times = Vec::new();
    for now in 100..300 {
        // A slow scrape is appended well after the time that it carries.
        times.push(now - rng.below(20));
        append(&log, 1000, times[times.len() - 1], now);
        if now % 70 == 0 {
            log = open(&disk, 10_000, now);
        }
    }
    for (from, since) in (70..310).flat_map(|since| [(1, since), (90, since)]) {
        let expected = (from..=200).find(|seq| times[*seq as usize - 1] >= since).unwrap_or(201);
        assert_eq!(log.first_since(from, since).unwrap(), expected, "from {from}, since {since}");
    }
}

#[test]
fn a_clock_that_was_set_back_does_not_expire_earlier_frames() {
    let disk = SimulatedDisk::new(1);
    let log = open(&disk, 10_000, 500);
    for now in 1000..1005 {
        append(&log, 1000, now, now);
    }
    assert_eq!(open(&disk, 10_000, 7).first_since(1, 900).unwrap(), 1);
}

#[test]
fn a_search_skips_damage_without_counting_it() {
    let disk = SimulatedDisk::new(1);
    let log = open(&disk, 10_000, 1);
    for now in 1..=100 {
        append(&log, 1000, now, now);
    }
    disk.remove("0000000000000001.seg").unwrap();
    let oldest = log.first_since(1, 0).unwrap();
    assert_eq!((log.newest(u64::MAX).unwrap(), log.stats().damage.len()), (oldest, 0));
    assert_eq!(log.reader(1).read(1).unwrap().frames[0].seq, oldest);
}
