//! Scenario: bits, blocks and ends of segments are damaged.
//! Guarantee: no panic; all other frames are read, and lost ones are reported by sequence number.

use crate::sim::{Prng, fid_of, payload};
use std::collections::BTreeSet;
use std::sync::Arc;
use wal::simulated_disk::SimulatedDisk;
use wal::*;

const FRAMES: u64 = 120;

fn try_open(disk: &SimulatedDisk, start: u64) -> (Log, Recovery) {
    let mut rng = Prng(start);
    let epoch = Epoch { counter: start, random: start };
    let options = LogOptions {
        segment_bytes: 40_000,
        tail_bytes: 0,
        ..LogOptions::new("logs", NodeId([1; 16]), epoch, Space::new(1 << 30, &["logs"]), Box::new(move || rng.next()))
    };
    Log::open_patiently(Arc::new(disk.clone()), options, 1, |_| ()).unwrap()
}

fn a() -> Destination {
    Destination { kind: "sink".into(), name: "a".into(), ..Destination::default() }
}

/// Returns a disk with a closed WAL of a few segments. The destination has finished the first ten frames.
fn written() -> SimulatedDisk {
    let disk = SimulatedDisk::new(1);
    let (log, _) = try_open(&disk, 1);
    log.register(&[a()], 1).unwrap();
    for fid in 1..=FRAMES {
        let body = payload(fid, 200 + (fid * 131) % 2500);
        let frame = NewFrame { parts: &[&body], items: 2, appended_at: fid, ..NewFrame::default() };
        log.append(frame).unwrap();
        if fid % 4 == 0 {
            let _ = log.commit(2).unwrap();
        }
    }
    log.advance(&a().id(), 11, 20, 11);
    let _ = log.commit(3).unwrap();
    disk
}

struct ReadBack {
    fids: BTreeSet<u64>,
    reported: Vec<(u64, u64)>,
    items_skipped: u64,
}

fn read_back(disk: &SimulatedDisk) -> ReadBack {
    let (log, recovery) = try_open(disk, 2);
    log.register(&[a()], 4).unwrap();
    let mut reported: Vec<_> = recovery.torn.iter().chain(&recovery.damaged).map(|r| (r.from, r.to)).collect();
    let mut reader = log.reader(1);
    let mut fids = BTreeSet::new();
    let mut items_skipped = 0;
    let mut last = 0;
    loop {
        let Ok(batch) = reader.read(10_000) else {
            log.retry_failed_reads(GIVE_UP_AFTER);
            continue;
        };
        reported.extend(batch.skipped.iter().map(|s| (s.from, s.to)));
        items_skipped += batch.skipped.iter().map(|s| s.items).sum::<u64>();
        if batch.frames.is_empty() && batch.skipped.is_empty() {
            break;
        }
        for f in batch.frames {
            assert!(f.seq > last, "frames are out of order");
            last = f.seq;
            assert_eq!(fid_of(&f.payload), Some(f.seq), "read a frame that was never written");
            fids.insert(f.seq);
        }
    }
    ReadBack { fids, reported, items_skipped }
}

fn assert_losses_reported(seen: &ReadBack, lost_max: u64, what: &str) {
    let lost: Vec<u64> = (1..=FRAMES).filter(|f| !seen.fids.contains(f)).collect();
    for seq in &lost {
        assert!(
            seen.reported.iter().any(|(a, b)| a <= seq && seq < b),
            "{what}: seq {seq} is missing and was not reported: {:?}",
            seen.reported
        );
    }
    assert!(lost.len() as u64 <= lost_max, "{what}: {} frames lost", lost.len());
}

fn segments(disk: &SimulatedDisk) -> Vec<(String, usize)> {
    let mut names: Vec<_> = disk.list().unwrap().into_iter().filter(|n| n.ends_with(".seg")).collect();
    names.sort();
    names.into_iter().map(|n| (n.clone(), disk.content(&n).unwrap().len())).collect()
}

#[test]
#[ignore = "slow"]
fn one_flipped_bit_loses_at_most_one_frame() {
    let disk = written();
    let files = segments(&disk);
    assert!(files.len() >= 4, "{files:?}");
    let mut rng = Prng(9);
    for round in 0..500 {
        let (name, len) = &files[rng.below(files.len() as u64) as usize];
        let at = rng.below(*len as u64) as usize;
        let bit = rng.below(8) as u8;
        let damaged = disk.fork();
        assert!(damaged.flip(name, at, bit));
        assert_losses_reported(&read_back(&damaged), 1, &format!("round {round}: {name} byte {at} bit {bit}"));
    }
}

#[test]
fn a_flipped_payload_bit_loses_one_frame_and_counts_its_items() {
    let disk = written();
    let (name, _) = &segments(&disk)[1];
    let content = disk.content(name).unwrap();
    // The payload of fid 40 begins with its number.
    let needle = 40u64.to_le_bytes();
    let body = payload(40, 200 + (40 * 131) % 2500);
    let at =
        content.windows(body.len()).position(|w| w == body).or_else(|| content.windows(8).position(|w| w == needle));
    let Some(at) = at else { panic!("fid 40 is not in {name}") };
    disk.flip(name, at + 20, 3);
    let seen = read_back(&disk);
    assert_losses_reported(&seen, 1, "payload");
    assert_eq!((seen.fids.len() as u64, seen.items_skipped), (FRAMES - 1, 2));
}

#[test]
fn a_lost_segment_header_loses_nothing() {
    let disk = written();
    for (name, _) in segments(&disk) {
        for at in [0, 9, 13, 40, 60, 130] {
            let damaged = disk.fork();
            damaged.flip(&name, at, 2);
            assert_losses_reported(&read_back(&damaged), 0, &format!("{name} byte {at}"));
        }
    }
}

#[test]
fn no_frame_is_skipped_while_the_next_segment_cannot_be_opened() {
    let disk = written();
    let (log, _) = try_open(&disk, 2);
    for (name, _) in &segments(&disk)[1..3] {
        let mut reader = log.reader(1);
        disk.fail_opens(Some(name));
        let mut frames = reader.read(usize::MAX).map(|batch| batch.frames).unwrap_or_default();
        assert!(reader.read(usize::MAX).is_err());

        disk.fail_opens(None);
        frames.extend(reader.read(usize::MAX).unwrap().frames);
        assert_eq!(frames.len() as u64, FRAMES, "{name}");
    }
}

#[test]
fn unreadable_blocks_truncation_and_missing_files_are_reported() {
    let disk = written();
    let files = segments(&disk);
    for (name, len) in &files {
        for block in 0..len.div_ceil(4096) {
            let damaged = disk.fork();
            damaged.fail_reads(name, block);
            assert_losses_reported(&read_back(&damaged), 40, &format!("{name} block {block}"));
        }
        // Only its contents show where the newest segment ends, so a truncation is detected only by a partial record.
        let newest = Some(name) == files.last().map(|f| &f.0);
        for cut in [1, len / 3, len - 1].into_iter().filter(|_| !newest) {
            let damaged = disk.fork();
            let mut bytes = disk.content(name).unwrap();
            bytes.truncate(len - cut);
            damaged.write_durable(name, &bytes);
            assert_losses_reported(&read_back(&damaged), 40, &format!("{name} without its last {cut} bytes"));
        }
    }
    let damaged = disk.fork();
    damaged.remove(&files[1].0).unwrap();
    assert_losses_reported(&read_back(&damaged), 40, "a missing file");
}

#[test]
fn many_flips_never_panic_and_garbage_is_not_read_as_a_segment() {
    let disk = written();
    let files = segments(&disk);
    let mut rng = Prng(17);
    for _ in 0..60 {
        let damaged = disk.fork();
        for _ in 0..rng.below(40) {
            let (name, len) = &files[rng.below(files.len() as u64) as usize];
            damaged.flip(name, rng.below(*len as u64) as usize, rng.below(8) as u8);
        }
        let garbage: Vec<u8> = (0..rng.below(5000)).map(|_| rng.next() as u8).collect();
        damaged.write_durable("00000000000000ff.seg", &garbage);
        damaged.write_durable("new.tmp", &garbage);
        assert_losses_reported(&read_back(&damaged), FRAMES, "many flips");
    }
}

#[test]
fn with_every_snapshot_lost_an_unknown_destination_starts_at_the_oldest_frame() {
    let disk = written();
    for (name, len) in segments(&disk) {
        // Every snapshot begins right after the segment header and a marker.
        let header_len = u32::from_le_bytes(disk.content(&name).unwrap()[12..16].try_into().unwrap()) as usize;
        assert!(header_len + 200 < len && disk.flip(&name, header_len + 80 + 104 + 3, 0));
    }
    let (log, recovery) = try_open(&disk, 2);
    assert_eq!(recovery.state, StateFound::Lost);
    let b = Destination { name: "b".into(), ..a() };
    log.register(&[a(), b.clone()], 5).unwrap();
    assert_eq!(log.cursor(&a().id()).unwrap().seq, 11, "the registration and cursor records are still readable");
    assert_eq!(log.cursor(&b.id()).unwrap().seq, 1, "`from: now` is ignored when the state is lost");
}

/// Deletion waits for two snapshots, so that one of them may be damaged.
#[test]
fn one_damaged_snapshot_loses_no_destination() {
    let disk = SimulatedDisk::new(4);
    let (log, _) = try_open(&disk, 1);
    let b = Destination { name: "b".into(), ..a() };
    log.register(&[a(), b.clone()], 1).unwrap();
    for fid in 1..=150 {
        let body = payload(fid, 1500);
        log.append(NewFrame { parts: &[&body], items: 1, appended_at: fid, ..NewFrame::default() }).unwrap();
        let _ = log.commit(2).unwrap();
        for id in [a().id(), b.id()] {
            log.advance(&id, fid, 1, fid);
        }
        for (name, len) in segments(&disk) {
            let header_len = u32::from_le_bytes(disk.content(&name).unwrap()[12..16].try_into().unwrap()) as usize;
            let damaged = disk.fork();
            assert!(header_len + 200 < len && damaged.flip(&name, header_len + 80 + 104 + 3, 0));
            let (again, _) = try_open(&damaged, 2);
            for id in [a().id(), b.id()] {
                let cursor = again.cursor(&id);
                assert!(cursor.is_some(), "{id} is forgotten when the snapshot of {name} is damaged at frame {fid}");
                assert!(cursor.unwrap().seq + 2 >= fid, "{id} fell back to {cursor:?} at frame {fid}");
            }
        }
    }
    assert!(log.stats().deleted > 2);
}

/// A power cut may keep any sectors of the last group.
#[test]
fn a_hole_in_the_middle_of_the_tail_loses_only_its_frame() {
    let disk = SimulatedDisk::new(1);
    let (log, _) = try_open(&disk, 1);
    log.register(&[a()], 1).unwrap();
    for fid in 1..=3 {
        log.append(NewFrame { parts: &[&payload(fid, 1000)], items: 2, ..NewFrame::default() }).unwrap();
    }
    let _ = log.commit(2).unwrap();
    let (name, len) = &segments(&disk)[0];
    disk.flip(name, len - 1500, 0);
    let seen = read_back(&disk);
    assert_eq!((seen.fids, seen.items_skipped), ([1, 3].into(), 2));
}

#[test]
fn a_block_that_fails_between_recovery_and_the_copy_of_the_tail_is_not_copied_as_zeros() {
    let disk = SimulatedDisk::new(1);
    let (log, _) = try_open(&disk, 1);
    log.register(&[a()], 1).unwrap();
    for fid in 1..=20 {
        log.append(NewFrame { parts: &[&payload(fid, 1_000)], items: 1, ..NewFrame::default() }).unwrap();
    }
    let _ = log.commit(2).unwrap();

    // The nonce of the new segment is drawn between the two.
    let (failing, (newest, _)) = (disk.clone(), segments(&disk).pop().unwrap());
    let nonce = Box::new(move || {
        failing.fail_reads(&newest, 2);
        7
    });
    let epoch = Epoch { counter: 2, random: 2 };
    let options = LogOptions::new("logs", NodeId([1; 16]), epoch, Space::new(1 << 30, &["logs"]), nonce);
    let (log, recovery) = Log::open_patiently(Arc::new(disk), options, 3, |_| ()).unwrap();

    assert!(recovery.closed.is_none() && !recovery.torn.is_empty());
    let frames = log.reader(1).read(usize::MAX).unwrap().frames;
    assert!(!frames.is_empty());
    assert!(frames.iter().all(|frame| frame.payload == payload(frame.seq, 1_000)));
}
