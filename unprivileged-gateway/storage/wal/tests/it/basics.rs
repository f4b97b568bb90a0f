//! Scenario: a WAL in a real directory is written, rolled and reopened.
//! Guarantee: every frame is read back in order.

use std::sync::Arc;
use wal::simulated_disk::SimulatedDisk;
use wal::*;

fn numbers(seed: u64) -> Box<dyn FnMut() -> u64 + Send> {
    let mut rng = fastrand::Rng::with_seed(seed);
    Box::new(move || rng.u64(..))
}

fn options(space: &Arc<Space>, start: u64) -> LogOptions {
    let epoch = Epoch { counter: start, random: start };
    LogOptions {
        segment_bytes: 64 << 10,
        ..LogOptions::new("logs", NodeId([1; 16]), epoch, space.clone(), numbers(start))
    }
}

fn destination(name: &str) -> Destination {
    Destination { kind: "loki".into(), name: name.into(), ..Destination::default() }
}

fn append(log: &Log, i: u64, bytes: usize) -> u64 {
    let payload: Vec<u8> = (0..bytes).map(|k| (i as usize + k) as u8).collect();
    let parts: [&[u8]; 2] = [&payload[..bytes / 2], &payload[bytes / 2..]];
    let frame = NewFrame { parts: &parts, items: 3, appended_at: 1000 + i, ..NewFrame::default() };
    match log.append(frame).unwrap() {
        Appended::New { seq } => seq,
        other => panic!("{other:?}"),
    }
}

fn read_all(log: &Log, from: u64) -> Vec<Frame> {
    let mut reader = log.reader(from);
    let mut out = Vec::new();
    loop {
        let batch = reader.read(50_000).unwrap();
        assert!(batch.skipped.is_empty(), "{:?}", batch.skipped);
        if batch.frames.is_empty() {
            return out;
        }
        out.extend(batch.frames);
    }
}

#[test]
fn the_age_of_a_backlog_excludes_the_quiet_period_after_a_read_from_the_disk() {
    const QUIET: u64 = 60 * ROLL_AGE_NS;
    // The waiting frame is in memory or only on the disk, in the segment of the delivered frame or in the next one.
    for (tail_bytes, next_segment) in [(TAIL_BYTES, false), (TAIL_BYTES, true), (0, true)] {
        let dir = tempfile::tempdir().unwrap();
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(dir.path()).unwrap());
        let options = LogOptions { tail_bytes, ..options(&Space::new(1 << 30, &["logs"]), 1) };
        let (log, _) = Log::open(disk, options, 0).unwrap();
        let id = destination("a").id();
        log.register(&[destination("a")], 1).unwrap();
        let delivered = append(&log, 0, 10);
        let _ = log.commit(1000).unwrap();
        log.advance(&id, delivered + 1, 3, 0);
        let _ = log.commit(1000).unwrap();
        log.release_memory();
        assert_eq!(read_all(&log, delivered).len(), 1);

        let rolls = log.stats().rolls;
        let waiting = append(&log, QUIET, 10);
        let _ = log.commit(if next_segment { QUIET } else { 1000 }).unwrap();
        assert_eq!(log.stats().rolls - rolls, u64::from(next_segment));
        assert_eq!(log.time_at(waiting), Some(1000 + QUIET), "{tail_bytes} {next_segment}");
        assert_eq!(log.waiting(&id).oldest_appended_at, Some(1000 + QUIET));
    }
}

#[test]
fn the_time_of_a_frame_that_was_read_from_the_disk_is_exact_even_if_its_segment_began_later() {
    let dir = tempfile::tempdir().unwrap();
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(dir.path()).unwrap());
    let options = LogOptions { tail_bytes: 0, ..options(&Space::new(1 << 30, &["logs"]), 1) };
    let (log, _) = Log::open(disk, options, 5000).unwrap();
    log.register(&[destination("a")], 5000).unwrap();
    let seq = append(&log, 0, 10);
    let _ = log.commit(5000).unwrap();
    assert_eq!(read_all(&log, seq).len(), 1);
    assert_eq!(log.time_at(seq), Some(1000));
}

#[test]
fn frames_come_back_in_order_across_rolls_and_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(dir.path()).unwrap());
    let space = Space::new(1 << 30, &["logs"]);
    let (log, recovery) = Log::open(disk.clone(), options(&space, 1), 0).unwrap();
    assert_eq!(recovery.state, StateFound::Empty);
    log.register(&[destination("a")], 1).unwrap();
    for i in 0..200 {
        let seq = append(&log, i, 1 + (i as usize * 37) % 5000);
        assert_eq!(seq, i + 1);
        assert_eq!(log.outcome(seq), Outcome::Pending);
        if i % 3 == 0 {
            assert!(log.commit(2).unwrap().below() > seq);
            assert_eq!(log.outcome(seq), Outcome::Synced);
        }
    }
    let _ = log.commit(3).unwrap();
    assert!(!log.commit(3).unwrap().wrote());
    let frames = read_all(&log, 0);
    assert_eq!(frames.iter().map(|f| f.seq).collect::<Vec<_>>(), (1..=200).collect::<Vec<_>>());
    assert!(log.stats().segments > 3);
    let id = destination("a").id();
    assert_eq!(log.waiting(&id).items, 600);
    log.advance(&id, 101, 300, 0);
    let _ = log.commit(4).unwrap();
    assert_eq!((log.waiting(&id).items, log.waiting(&id).oldest_appended_at), (300, Some(1100)));
    drop(log);

    let (log, recovery) = Log::open(disk, options(&space, 2), 5).unwrap();
    assert_eq!(recovery.state, StateFound::Whole);
    assert_eq!(log.cursor(&id).unwrap().seq, 101);
    assert_eq!(log.waiting(&id).items, 300);
    log.register(&[destination("a")], 6).unwrap();
    let again = read_all(&log, 101);
    assert_eq!(again.iter().map(|f| f.seq).collect::<Vec<_>>(), (101..=200).collect::<Vec<_>>());
    for (a, b) in again.iter().zip(&frames[100..]) {
        assert_eq!((a.payload.clone(), a.items, a.epoch, a.hash), (b.payload.clone(), b.items, b.epoch, b.hash));
    }
    log.advance(&id, 201, 300, 0);
    for i in 200..300 {
        append(&log, i, 3000);
        let _ = log.commit(7).unwrap();
    }
    log.advance(&id, 301, 300, 0);
    let _ = log.commit(8).unwrap();
    let stats = log.stats();
    assert!(stats.segments <= 3 && stats.deleted > 3, "{stats:?}");
    assert_eq!(log.waiting(&id), Waiting::default());
}

#[test]
fn a_segment_with_frames_is_rolled_after_a_minute_and_an_empty_one_is_not() {
    let dir = tempfile::tempdir().unwrap();
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(dir.path()).unwrap());
    let space = Space::new(1 << 30, &["logs"]);
    let (log, _) = Log::open(disk, options(&space, 1), 0).unwrap();
    log.register(&[destination("a")], 0).unwrap();
    let before = log.stats().segments;
    assert!(!log.commit(10 * ROLL_AGE_NS).unwrap().wrote());
    append(&log, 1, 10);
    let _ = log.commit(10 * ROLL_AGE_NS).unwrap();
    assert!(!log.commit(10 * ROLL_AGE_NS + 1).unwrap().wrote());
    assert_eq!(log.stats().segments, before);
    assert!(log.commit(11 * ROLL_AGE_NS + 1).unwrap().wrote());
    assert_eq!(log.stats().segments, before + 1);
}

/// The large buffer is used again and again, and each small group is copied out of it.
#[test]
fn groups_that_every_destination_has_passed_do_not_accumulate_after_a_large_one() {
    let disk = Arc::new(SimulatedDisk::new(1));
    let options =
        LogOptions { tail_bytes: 800_000, segment_bytes: 8 << 20, ..options(&Space::new(1 << 30, &["logs"]), 1) };
    let (log, _) = Log::open(disk, options, 0).unwrap();
    log.register(&[destination("a")], 1).unwrap();
    let id = log.stats().destinations.remove(0).id;

    for (number, bytes) in (0..).zip([60_000].into_iter().chain([10_000; 200])) {
        let seq = append(&log, number, bytes);
        assert!(log.commit(2).unwrap().below() > seq);
        log.advance(&id, seq + 1, 3, 0);
        assert!(log.memory_bytes() < 400_000, "{} bytes after {number} commits", log.memory_bytes());
    }
}

#[test]
fn memory_is_released_once_every_destination_has_passed_it() {
    let dir = tempfile::tempdir().unwrap();
    let disk = Arc::new(RealDisk::open(dir.path()).unwrap());
    let (log, _) = Log::open(disk, options(&Space::new(1 << 30, &["logs"]), 1), 0).unwrap();
    log.register(&[destination("a"), destination("b")], 1).unwrap();
    let seq = append(&log, 0, 40_000);
    log.release_memory();
    assert!(log.commit(2).unwrap().below() > seq);
    for destination in log.stats().destinations {
        assert!(log.memory_bytes() >= 40_000);
        log.advance(&destination.id, seq + 1, 3, 0);
        log.release_memory();
    }
    assert_eq!(log.memory_bytes(), 0);
    let [frame] = &read_all(&log, 0)[..] else { panic!("expected exactly one frame on the disk") };
    assert_eq!((frame.payload.len(), frame.hash), (40_000, xxhash_rust::xxh3::xxh3_128(&frame.payload)));
}
