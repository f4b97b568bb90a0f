//! Scenario: reads fail for a while or in one sector for good, or a sync does not return.
//! Guarantee: every frame whose bytes are intact is read, the others are counted, and a hang closes the intake.

use crate::sim::{Prng, fid_of, payload};
use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};
use wal::simulated_disk::{Outage, SimulatedDisk};
use wal::*;

const FRAMES: u64 = 100;
const SECOND: Duration = Duration::from_secs(1);

fn options(start: u64) -> LogOptions {
    let mut rng = Prng(start);
    let epoch = Epoch { counter: start, random: start };
    let space = Space::new(1 << 30, &["logs"]);
    let options = LogOptions::new("logs", NodeId([1; 16]), epoch, space, Box::new(move || rng.next()));
    LogOptions { segment_bytes: 40_000, tail_bytes: 0, ..options }
}

fn open(disk: &SimulatedDisk, start: u64) -> Log {
    Log::open(Arc::new(disk.clone()), options(start), 1).unwrap().0
}

fn sink() -> Destination {
    Destination { kind: "sink".into(), name: "a".into(), ..Destination::default() }
}

fn append(log: &Log, fid: u64) -> Result<Appended, Refused> {
    log.append(NewFrame { parts: &[&payload(fid, 1_000)], items: 2, ..NewFrame::default() })
}

/// Returns a disk with a closed WAL of three segments, none of whose frames has been delivered.
fn written() -> SimulatedDisk {
    let disk = SimulatedDisk::new(1);
    let log = open(&disk, 1);
    log.register(&[sink()], 1).unwrap();
    for fid in 1..=FRAMES {
        append(&log, fid).unwrap();
        let _ = log.commit(2).unwrap();
    }
    disk
}

fn oldest_segment(disk: &SimulatedDisk) -> String {
    disk.list().unwrap().into_iter().filter(|name| name.ends_with(".seg")).min().unwrap()
}

/// Reads until an error or the end, and returns the frames and the number of skipped records.
fn read_on(reader: &mut Reader) -> (Vec<u64>, u64) {
    let (mut fids, mut skipped) = (Vec::new(), 0);
    while let Ok(batch) = reader.read(5_000)
        && !(batch.frames.is_empty() && batch.skipped.is_empty())
    {
        fids.extend(batch.frames.iter().map(|frame| fid_of(&frame.payload).unwrap()));
        skipped += batch.skipped.iter().map(|gap| gap.items).sum::<u64>();
    }
    (fids, skipped)
}

fn all_frames() -> (Vec<u64>, u64) {
    ((1..=FRAMES).collect(), 0)
}

#[test]
fn a_reader_skips_nothing_however_long_the_whole_disk_fails() {
    let disk = written();
    let log = open(&disk, 2);
    let mut reader = log.reader(1);
    disk.set_outage(Some(Outage::Reads));
    for _ in 0..10 {
        assert_eq!(read_on(&mut reader), (vec![], 0));
        log.retry_failed_reads(GIVE_UP_AFTER);
    }

    disk.set_outage(None);
    assert_eq!(read_on(&mut reader), all_frames());
    assert!(log.stats().damage.is_empty());
}

#[test]
fn a_bad_sector_is_given_up_after_minutes_and_costs_only_its_own_frames() {
    let disk = written();
    let log = open(&disk, 2);
    let segment = oldest_segment(&disk);
    for sector in [3, 4] {
        disk.fail_reads(&segment, sector);
    }
    let mut reader = log.reader(1);
    let (before, _) = read_on(&mut reader);
    for _ in 1..GIVE_UP_AFTER.as_secs() {
        log.retry_failed_reads(SECOND);
        assert_eq!(read_on(&mut reader), (vec![], 0));
    }

    log.retry_failed_reads(SECOND);
    let (after, skipped) = read_on(&mut reader);
    // A record has a header of 104 bytes before its payload.
    let content = disk.content(&segment).unwrap();
    let is_hit = |fid: &u64| {
        let payload = payload(*fid, 1_000);
        let at = content.windows(payload.len()).position(|bytes| bytes == payload);
        at.is_some_and(|at| at + payload.len() > 3 * 4096 && at - 104 < 5 * 4096)
    };
    let (hit, intact): (Vec<u64>, Vec<u64>) = (1..=FRAMES).partition(is_hit);
    assert_eq!(([before, after].concat(), skipped), (intact, 2 * hit.len() as u64));
    assert_eq!(log.stats().damage["sectors"], 2);
}

#[test]
fn a_start_fails_at_any_read_that_fails_and_changes_nothing() {
    let mut failures = 0;
    for after in 0..12 {
        let disk = written();
        disk.fail_next_reads(after, u64::from(u32::MAX));
        failures += u32::from(Log::open(Arc::new(disk.clone()), options(2), 1).is_err());

        disk.disarm();
        let log = open(&disk, 3);
        assert_eq!(log.waiting(&sink().id()).items, 2 * FRAMES, "after {after} reads");
        assert_eq!(read_on(&mut log.reader(1)), all_frames(), "after {after} reads");
    }
    assert!((1..12).contains(&failures), "{failures} starts have failed");
}

#[test]
fn a_patient_start_waits_half_a_minute_for_the_disk() {
    for (outage_s, opens) in [(29, true), (31, false)] {
        let disk = written();
        disk.set_outage(Some(Outage::Everything));
        let waited = Cell::new(Duration::ZERO);
        let sleep = |pause| {
            waited.set(waited.get() + pause);
            if waited.get().as_secs() >= outage_s {
                disk.set_outage(None);
            }
        };
        let opened = Log::open_patiently(Arc::new(disk.clone()), options(2), 1, sleep);
        assert_eq!(opened.ok().map(|(log, _)| read_on(&mut log.reader(1))), opens.then(all_frames));
    }
}

#[test]
fn the_bad_sectors_of_a_segment_share_one_wait_of_a_start() {
    let disk = written();
    let newest = disk.list().unwrap().into_iter().filter(|name| name.ends_with(".seg")).max().unwrap();
    for sector in [1, 3, 5] {
        disk.fail_reads(&newest, sector);
    }
    let waited = Cell::new(Duration::ZERO);
    let sleep = |pause| waited.set(waited.get() + pause);
    let (log, _) = Log::open_patiently(Arc::new(disk.clone()), options(2), 1, sleep).unwrap();
    assert_eq!((waited.get(), log.stats().damage["sectors"]), (GIVE_UP_AFTER, 3));
}

#[test]
fn a_destination_that_was_registered_twice_keeps_its_earlier_cursor() {
    let disk = written();
    let log = open(&disk, 2);
    log.register_duplicate(&sink(), 3);
    let cursors = |log: &Log| log.stats().destinations.iter().map(|it| it.cursor.seq).collect::<Vec<_>>();
    let _ = log.commit(3).unwrap();
    assert_eq!(cursors(&log).iter().sum::<u64>(), 1 + FRAMES + 1);

    for start in [3, 4] {
        assert_eq!(cursors(&open(&disk, start)), [1]);
    }
}

#[test]
fn a_sync_that_hangs_closes_the_intake_until_it_returns() {
    let disk = written();
    let log = open(&disk, 2);
    let start = Instant::now();
    let Ok(Appended::New { seq }) = append(&log, 1) else { panic!("the WAL should accept a frame") };
    let hang = disk.hang_next_sync();
    let committing = log.clone();
    let commit = std::thread::spawn(move || committing.commit(3).is_ok());
    assert!(hang.wait_until_reached());

    log.check_for_hang(start);
    log.check_for_hang(start + HANG_AFTER - SECOND);
    assert!(append(&log, 2).is_ok() && log.stats().closed.is_none());
    log.check_for_hang(start + HANG_AFTER);
    assert!(matches!(append(&log, 3), Err(Refused::Closed { .. })));
    assert!(log.stats().closed.is_some_and(|why| why.contains("30 s")));

    hang.end();
    assert!(commit.join().unwrap());
    assert_eq!(log.outcome(seq), Outcome::Synced);
    assert!(append(&log, 4).is_ok() && log.stats().closed.is_none());
    // A WAL that is idle for long does not hang.
    for later in [2, 4] {
        log.check_for_hang(start + later * HANG_AFTER);
    }
    assert!(!log.is_closed());
}
