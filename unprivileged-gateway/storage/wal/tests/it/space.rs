//! Scenario: several WALs compete for one size limit.
//! Guarantee: each keeps its share, and the local view is evicted before a sender is refused.

use crate::sim::{Prng, fid_of, payload};
use std::sync::Arc;
use wal::simulated_disk::SimulatedDisk;
use wal::*;

const MINUTE: u64 = 60_000_000_000;

fn open(disk: &SimulatedDisk, name: &str, space: &Arc<Space>, retain_ns: u64) -> Log {
    let mut rng = Prng(1);
    let epoch = Epoch { counter: 1, random: 1 };
    let options = LogOptions {
        segment_bytes: 16_384,
        retain_ns,
        tail_bytes: 20_000,
        ..LogOptions::new(name, NodeId([1; 16]), epoch, space.clone(), Box::new(move || rng.next()))
    };
    Log::open(Arc::new(disk.clone()), options, 1).unwrap().0
}

fn destination(kind: &str, name: &str) -> Destination {
    Destination { kind: kind.into(), name: name.into(), ..Destination::default() }
}

fn append(log: &Log, fid: u64) -> Result<u64, Refused> {
    let body = payload(fid, 3000);
    let frame = NewFrame { parts: &[&body], items: 1, appended_at: fid, ..NewFrame::default() };
    log.append(frame).map(|a| match a {
        Appended::New { seq } => seq,
        other => panic!("{other:?}"),
    })
}

#[test]
fn the_local_view_is_evicted_before_a_sender_is_refused() {
    let space = Space::new(1 << 20, &["logs"]);
    let log = open(&SimulatedDisk::new(1), "logs", &space, 0);
    let sink = destination("loki", "a");
    let view = destination("view", "local");
    log.register(&[sink.clone(), view.clone()], 1).unwrap();
    let mut reader = log.reader(1);
    assert_eq!(append(&log, 1).unwrap(), 1);
    let _ = log.commit(2).unwrap();
    assert_eq!(reader.read(1).unwrap().frames.len(), 1);
    for fid in 2..=1000 {
        append(&log, fid).expect("the local view must not retain delivered frames");
        log.advance(&sink.id(), fid, 1, fid);
        let _ = log.commit(2).unwrap();
    }
    assert!(log.stats().deleted > 10 && space.pressure("logs").fraction < 1.0, "{:?}", log.stats());
    // The view's reader reports the frames that it missed, and continues.
    let batch = reader.read(1 << 20).unwrap();
    let [skipped] = batch.skipped[..] else { panic!("{:?}", batch.skipped) };
    assert_eq!((skipped.from, skipped.why), (2, SkipReason::Deleted));
    let first = &batch.frames[0];
    assert_eq!((skipped.to, skipped.items), (first.seq, first.seq - 2));
    assert_eq!(fid_of(&first.payload), Some(first.seq));
}

#[test]
fn delivered_segments_are_retained_only_while_there_is_space() {
    let space = Space::new(1 << 20, &["logs"]);
    let log = open(&SimulatedDisk::new(1), "logs", &space, 10 * MINUTE);
    let sink = destination("loki", "a");
    log.register(std::slice::from_ref(&sink), 1).unwrap();
    let take = |fid: u64, now: u64| {
        append(&log, fid).unwrap();
        let _ = log.commit(now).unwrap();
        log.advance(&sink.id(), fid + 1, 1, fid);
        let _ = log.commit(now).unwrap();
    };
    for fid in 1..=40 {
        take(fid, MINUTE);
    }
    assert_eq!(log.stats().deleted, 0, "all segments are younger than ten minutes");
    take(41, 12 * MINUTE);
    assert!(log.stats().deleted > 3);
    for fid in 42..=500 {
        take(fid, 12 * MINUTE);
    }
    assert!((0.55..0.65).contains(&space.pressure("logs").fraction), "{:?}", log.stats());
    space.limit_retention(5 * 16_384);
    let _ = log.commit(12 * MINUTE).unwrap();
    assert!((3 * 16_384..5 * 16_384).contains(&space.used()), "{:?}", log.stats());
    space.limit_retention(0);
    let _ = log.commit(12 * MINUTE).unwrap();
    assert!(space.used() < 3 * 16_384, "{:?}", log.stats());
}

#[test]
#[ignore = "slow"]
fn retained_segments_give_way_to_the_backlog_of_another_wal_but_not_to_its_retained_ones() {
    let space = Space::new(4 << 20, &["logs", "traces"]);
    let [logs, traces] = ["logs", "traces"].map(|name| open(&SimulatedDisk::new(1), name, &space, 10 * MINUTE));
    let sink = destination("otlp", "a");
    for (log, frames) in [(&logs, 400), (&traces, 2000)] {
        log.register(std::slice::from_ref(&sink), 1).unwrap();
        for fid in 1..=frames {
            append(log, fid).unwrap();
            let _ = log.commit(2).unwrap();
            log.advance(&sink.id(), fid + 1, 1, fid);
            let _ = logs.commit(2).unwrap();
        }
    }
    assert!(logs.stats().deleted == 0 && traces.stats().deleted > 0, "{:?}", logs.stats());
    while space.pressure("traces").level < Level::High85 {
        append(&traces, 1).unwrap();
        let _ = (traces.commit(2).unwrap(), logs.commit(2).unwrap());
    }
    let without_logs = Space::new(4 << 20, &["logs", "traces"]).capacity("traces");
    assert_eq!(space.capacity("traces"), without_logs);
}

#[test]
fn a_wal_that_is_never_drained_leaves_the_others_their_share() {
    let space = Space::new(4 << 20, &["logs", "traces", QUARANTINE]);
    let logs = open(&SimulatedDisk::new(1), "logs", &space, 0);
    let traces = open(&SimulatedDisk::new(2), "traces", &space, 0);
    for log in [&logs, &traces] {
        log.register(&[destination("otlp", "a")], 1).unwrap();
    }
    let fill = |log: &Log| {
        let mut n = 0;
        while append(log, n).is_ok() {
            let _ = log.commit(2).unwrap();
            n += 1;
        }
        n * 3000
    };
    let taken = fill(&traces);
    assert!(taken > 2 << 20, "a single busy WAL uses the shared part: {taken}");
    assert_eq!(space.pressure("logs").level, Level::Ok);
    let left = fill(&logs);
    // The guaranteed eighth is 524,288 bytes of segments, including headers, markers and snapshots.
    assert!(left > 450_000, "the guaranteed eighth must be available: {left}");
}

#[test]
fn nothing_is_deleted_before_the_registrations_of_this_start_are_synced() {
    let disk = SimulatedDisk::new(1);
    let space = Space::new(1 << 30, &["logs"]);
    let sink = destination("loki", "a");
    let wanted = std::slice::from_ref(&sink);
    let log = open(&disk, "logs", &space, 0);
    log.register(wanted, 1).unwrap();
    for fid in 1..=40 {
        append(&log, fid).unwrap();
        let _ = log.commit(2).unwrap();
    }
    log.advance(&sink.id(), 41, 40, 40);
    // This writes the cursor and deletes nothing.
    log.register(wanted, 3).unwrap();
    assert_eq!(log.stats().deleted, 0);
    drop(log);
    let log = open(&disk, "logs", &space, 0);
    let held = log.stats().segments;
    let _ = log.commit(4).unwrap();
    assert_eq!((log.stats().deleted, log.stats().segments), (0, held));
    log.register(wanted, 5).unwrap();
    let _ = log.commit(6).unwrap();
    assert!(log.stats().deleted > 5, "{:?}", log.stats());
}

#[test]
fn the_newest_bytes_are_found_without_known_positions_too() {
    let space = Space::new(1 << 30, &["logs"]);
    let disk = SimulatedDisk::new(1);
    let open = |epoch| {
        let mut rng = Prng(epoch);
        let epoch = Epoch { counter: epoch, random: 1 };
        let nonce = Box::new(move || rng.next());
        let options = LogOptions {
            segment_bytes: 64 << 20,
            tail_bytes: 1 << 20,
            ..LogOptions::new("logs", NodeId([1; 16]), epoch, space.clone(), nonce)
        };
        Log::open(Arc::new(disk.clone()), options, 1).unwrap().0
    };
    let near = |log: &Log| {
        for kept in [0_u64, 5, 17, 39, 40, 1_000] {
            // Each frame has a quarter of a MiB; the result may be up to 2 MiB after the exact one.
            let exact = 41 - kept.min(40);
            let seq = log.newest(kept << 18).unwrap();
            assert!((exact..=exact + 8).contains(&seq) && seq <= 41, "{kept} frames: {seq} for {exact}");
        }
    };
    let log = open(1);
    log.register(&[destination("loki", "a")], 1).unwrap();
    let body = vec![7; 1 << 18];
    for at in 1..=40 {
        log.append(NewFrame { parts: &[&body], items: 1, appended_at: at, ..NewFrame::default() }).unwrap();
        let _ = log.commit(2).unwrap();
    }
    near(&log);
    drop(log);
    near(&open(2));
}
