//! Scenario: the WAL is opened on a disk without a free byte.
//! Guarantee: the whole backlog is readable, destinations can change, delivered segments are deleted, and the intake
//! opens once there is space.

use crate::sim::Prng;
use std::sync::Arc;
use wal::simulated_disk::SimulatedDisk;
use wal::*;

const FRAMES: u64 = 60;

fn open(disk: &SimulatedDisk, start: u64) -> (Log, Recovery) {
    let mut rng = Prng(start);
    let epoch = Epoch { counter: start, random: start };
    let space = Space::new(1 << 20, &["logs"]);
    let options = LogOptions::new("logs", NodeId([1; 16]), epoch, space, Box::new(move || rng.next()));
    Log::open(Arc::new(disk.clone()), LogOptions { segment_bytes: 16 << 10, ..options }, 1).unwrap()
}

fn destination(name: &str) -> Destination {
    Destination { kind: "sink".into(), name: name.into(), ..Destination::default() }
}

fn append(log: &Log) -> Result<Appended, Refused> {
    log.append(NewFrame { parts: &[&[7; 3000]], items: 1, ..NewFrame::default() })
}

/// Returns a disk with a closed WAL that has a backlog for `destinations`.
fn with_backlog(seed: u64, destinations: &[Destination]) -> SimulatedDisk {
    let disk = SimulatedDisk::new(seed);
    let (log, _) = open(&disk, 1);
    log.register(destinations, 1).unwrap();
    for _ in 0..FRAMES {
        append(&log).unwrap();
        let _ = log.commit(1).unwrap();
    }
    disk
}

/// Simulates another program that uses every free byte, including the reserve.
fn fill(disk: &SimulatedDisk) {
    let _ = disk.remove("reserve");
    disk.set_capacity(Some(disk.used()));
}

/// The sequence numbers in a destination's backlog, which must have no hole.
fn backlog(log: &Log, name: &str) -> Vec<u64> {
    let batch = log.reader(log.cursor(&destination(name).id()).unwrap().seq).read(usize::MAX).unwrap();
    assert_eq!(batch.skipped, []);
    batch.frames.iter().map(|frame| frame.seq).collect()
}

fn from(first: u64) -> Vec<u64> {
    (first..=FRAMES).collect()
}

#[test]
fn the_whole_backlog_is_readable_and_the_intake_opens_with_space() {
    let disk = with_backlog(1, &[destination("a")]);
    fill(&disk);
    let (log, recovery) = open(&disk, 2);
    assert!(recovery.tail_frames > 0 && recovery.closed.unwrap().contains("the disk is full"));
    log.register(&[destination("a")], 2).unwrap();
    assert_eq!(backlog(&log, "a"), from(1));
    assert!(matches!(append(&log), Err(Refused::Closed { .. })) && log.reopen(3).is_err());
    disk.set_capacity(None);
    log.reopen(4).unwrap();
    append(&log).unwrap();
    let _ = log.commit(5).unwrap();
    assert_eq!(backlog(&log, "a"), (1..=FRAMES + 1).collect::<Vec<_>>());
}

#[test]
fn a_tail_that_is_read_in_place_survives_a_power_cut() {
    for seed in 1..40 {
        let disk = with_backlog(seed, &[destination("a")]);
        let (log, _) = open(&disk, 2);
        append(&log).unwrap();
        // The write succeeds, and the process dies before its sync.
        disk.arm(1, simulated_disk::Fault::Crash);
        assert!(log.commit(2).is_err());
        disk.restart_process();
        fill(&disk);
        let shown = backlog(&open(&disk, 3).0, "a");
        assert_eq!(shown.last(), Some(&(FRAMES + 1)));
        disk.power_cut();
        disk.set_capacity(None);
        assert_eq!(backlog(&open(&disk, 4).0, "a"), shown, "seed {seed}");
    }
}

#[test]
fn a_reserve_that_is_still_held_is_used_at_the_start() {
    let disk = with_backlog(1, &[destination("a")]);
    disk.set_capacity(Some(disk.used()));
    assert!(open(&disk, 2).0.is_writable());
}

#[test]
fn delivery_alone_frees_the_space_that_opens_the_intake() {
    let disk = with_backlog(1, &[destination("a")]);
    fill(&disk);
    let (log, _) = open(&disk, 2);
    log.register(&[destination("a")], 2).unwrap();
    log.advance(&destination("a").id(), FRAMES + 1, FRAMES, 0);
    log.reopen(3).unwrap();
    append(&log).unwrap();
}

#[test]
fn progress_on_a_disk_that_stays_full_survives_a_power_cut_and_is_not_reported_as_damage() {
    for seed in 1..20 {
        let both = [destination("a"), destination("b")];
        let disk = with_backlog(seed, &both);
        fill(&disk);
        // The other program uses all space that is freed.
        let (log, _) = open(&disk, 2);
        disk.set_capacity(Some(0));
        log.register(&both, 2).unwrap();
        log.advance(&both[0].id(), 50, 49, 0);
        log.advance(&both[1].id(), 30, 29, 0);
        assert!(log.reopen(3).is_err() && log.stats().deleted > 2, "{:?}", log.stats());
        disk.power_cut();
        disk.set_capacity(None);
        let (log, recovery) = open(&disk, 3);
        assert_eq!((backlog(&log, "a"), backlog(&log, "b"), recovery.damaged), (from(30), from(30), vec![]));
        assert_eq!(log.waiting(&both[1].id()).items, FRAMES - 29);
    }
}

#[test]
fn the_progress_of_a_full_disk_does_not_apply_to_a_later_destination() {
    let disk = with_backlog(1, &[destination("a")]);
    fill(&disk);
    let (log, _) = open(&disk, 2);
    log.register(&[destination("a")], 2).unwrap();
    log.advance(&destination("a").id(), 3, 2, 0);
    assert!(log.reopen(3).is_err());
    let marker = disk.list().unwrap().into_iter().find(|name| name.ends_with(".passed")).unwrap();
    disk.set_capacity(None);
    log.reopen(4).unwrap();
    assert!(!disk.list().unwrap().contains(&marker));
    log.register(&[destination("a"), Destination { from: StartAt::Oldest, ..destination("b") }], 5).unwrap();
    // A power cut undoes the removal.
    disk.write_durable(&marker, b"");
    assert_eq!(backlog(&open(&disk, 3).0, "b"), from(1));
}

#[test]
fn destinations_that_change_on_a_full_disk_are_saved_once_there_is_space() {
    let disk = with_backlog(1, &[destination("a"), Destination { on_remove: OnRemove::Discard, ..destination("b") }]);
    fill(&disk);
    let (log, _) = open(&disk, 2);
    let renamed = Destination { was: Some("a".into()), ..destination("renamed") };
    log.register(&[renamed, destination("new")], 2).unwrap();
    assert_eq!(backlog(&log, "renamed"), from(1));
    disk.set_capacity(None);
    log.reopen(3).unwrap();
    append(&log).unwrap();
    let _ = log.commit(4).unwrap();
    disk.power_cut();
    for log in [log, open(&disk, 3).0] {
        let mut waiting: Vec<_> =
            log.stats().destinations.iter().map(|d| (d.id.to_string(), d.waiting.items)).collect();
        waiting.sort();
        assert_eq!(waiting, [("sink/new".into(), 1), ("sink/renamed".into(), FRAMES + 1)]);
    }
}

#[test]
fn a_new_destination_counts_a_refused_frame_that_is_recovered() {
    for from in [StartAt::Now, StartAt::Oldest] {
        let disk = SimulatedDisk::new(1);
        let (log, _) = open(&disk, 1);
        append(&log).unwrap();
        // The frame is written, but its sync and the retry fail.
        for after in [1, 2] {
            disk.arm(after, simulated_disk::Fault::Fail);
        }
        assert!(log.commit(2).is_err());
        assert!(log.register(&[Destination { from, ..destination("a") }], 3).unwrap().unsaved.is_some());
        log.reopen(4).unwrap();
        assert_eq!((backlog(&log, "a"), log.waiting(&destination("a").id()).items), (vec![1], 1), "{from:?}");
    }
}

#[test]
fn a_reader_does_not_pass_a_refused_frame_that_is_recovered() {
    let disk = SimulatedDisk::new(1);
    let (log, _) = open(&disk, 1);
    log.register(&[destination("a")], 1).unwrap();
    let mut reader = log.reader(1);
    append(&log).unwrap();
    for after in [1, 2] {
        disk.arm(after, simulated_disk::Fault::Fail);
    }
    assert!(log.commit(2).is_err());
    assert!(reader.read(usize::MAX).unwrap().frames.is_empty());
    log.reopen(3).unwrap();
    assert_eq!(reader.read(usize::MAX).unwrap().frames.len(), 1);
}

#[test]
fn retained_segments_are_deleted_when_the_disk_is_full() {
    let disk = with_backlog(1, &[destination("a")]);
    let mut rng = Prng(2);
    let epoch = Epoch { counter: 2, random: 2 };
    let space = Space::new(1 << 20, &["logs"]);
    let options = LogOptions::new("logs", NodeId([1; 16]), epoch, space, Box::new(move || rng.next()));
    let _ = disk.remove("reserve");
    // There is space for cursors, but not for the reserve.
    disk.set_capacity(Some(disk.used() + 20_000));
    let (log, _) = Log::open(Arc::new(disk.clone()), LogOptions { retain_ns: 1 << 60, ..options }, 1).unwrap();
    log.register(&[destination("a")], 2).unwrap();
    assert!(log.is_closed());
    log.advance(&destination("a").id(), FRAMES + 1, FRAMES, 0);
    let _ = log.commit(3).unwrap();
    assert!(!log.is_closed(), "{:?}", log.stats());
}

#[test]
fn a_destination_that_could_not_be_forgotten_keeps_its_backlog() {
    let disk = with_backlog(1, &[destination("a")]);
    let (log, _) = open(&disk, 2);
    disk.set_capacity(Some(0));
    assert!(log.forget(&destination("a").id(), 2).is_err());
    disk.set_capacity(None);
    log.reopen(3).unwrap();
    let _ = log.commit(4).unwrap();
    assert_eq!((backlog(&log, "a"), backlog(&open(&disk, 3).0, "a")), (from(1), from(1)));
}

#[test]
fn a_start_without_space_for_the_reserve_accepts_the_frames_that_free_space() {
    let disk = with_backlog(1, &[destination("a")]);
    fill(&disk);
    disk.set_capacity(Some(disk.used() + 8_000));
    let (log, _) = open(&disk, 2);

    assert!(log.is_writable() && append(&log).is_err());
    log.append_into_reserve(NewFrame { parts: &[b"copy"], items: 1, ..NewFrame::default() }).unwrap();
}
