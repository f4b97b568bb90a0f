//! Scenario: whole segments are removed or overwritten, while the WAL is closed or open.
//! Guarantee: readers and verification count exactly the records that are lost, and never those that were delivered.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use wal::inspect::{Inspection, LogView};
use wal::*;

const FRAMES: u64 = 100;
/// The number of records in each frame.
const ITEMS: u64 = 3;

struct Storage(tempfile::TempDir);

impl Storage {
    /// Creates a WAL of several segments, in which `loki/a` has passed the first two frames.
    fn filled() -> (Storage, Log) {
        let storage = Storage(tempfile::tempdir().unwrap());
        let log = storage.open(1).0;
        for _ in 0..FRAMES {
            append(&log);
        }
        log.advance(&destination("a").id(), 3, 2 * ITEMS, 0);
        let _ = log.commit(1).unwrap();
        (storage, log)
    }

    fn open(&self, start: u64) -> (Log, Recovery) {
        self.open_knowing(start, None)
    }

    fn open_knowing(&self, start: u64, known_end: Option<LogEnd>) -> (Log, Recovery) {
        let epoch = Epoch { counter: start, random: start };
        let mut nonce = start << 32;
        let nonce = Box::new(move || {
            nonce += 1;
            nonce
        });
        let options = LogOptions::new("logs", NodeId([1; 16]), epoch, Space::new(1 << 30, &["logs"]), nonce);
        let options = LogOptions { segment_bytes: 16 << 10, tail_bytes: 0, known_end, ..options };
        let disk = RealDisk::open(&self.0.path().join("logs")).unwrap();
        let (log, recovery) = Log::open(Arc::new(disk), options, 1).unwrap();
        log.register(&[destination("a")], 1).unwrap();
        (log, recovery)
    }

    fn segments(&self) -> Vec<PathBuf> {
        let files = fs::read_dir(self.0.path().join("logs")).unwrap().map(|entry| entry.unwrap().path());
        let mut segments: Vec<PathBuf> = files.filter(|path| path.extension().is_some_and(|e| e == "seg")).collect();
        segments.sort();
        segments
    }

    fn verified_loss(&self) -> u64 {
        Inspection::open(self.0.path()).unwrap().log("logs").unwrap().verify().lost_items
    }
}

fn destination(name: &str) -> Destination {
    Destination { kind: "loki".into(), name: name.into(), ..Destination::default() }
}

fn append(log: &Log) {
    log.append(NewFrame { parts: &[&[7; 1000]], items: ITEMS as u32, ..NewFrame::default() }).unwrap();
    let _ = log.commit(1).unwrap();
}

/// Reads the backlog of `loki/a`. Returns the records that were read and those that were reported as damaged.
fn deliver(log: &Log) -> (u64, u64) {
    let mut reader = log.reader(log.cursor(&destination("a").id()).unwrap().seq);
    let mut read = 0;
    let mut damaged = 0;
    loop {
        let batch = reader.read(4000).unwrap();
        if batch.frames.is_empty() && batch.skipped.is_empty() {
            return (read, damaged);
        }
        assert!(batch.skipped.iter().all(|hole| hole.why == SkipReason::Damaged), "{:?}", batch.skipped);
        read += batch.frames.iter().map(|frame| u64::from(frame.items)).sum::<u64>();
        damaged += batch.skipped.iter().map(|hole| hole.items).sum::<u64>();
    }
}

fn remove(segments: &[PathBuf]) {
    for path in segments {
        fs::remove_file(path).unwrap();
    }
}

fn zero(segments: &[PathBuf]) {
    for path in segments {
        fs::write(path, vec![0; fs::read(path).unwrap().len()]).unwrap();
    }
}

type Loss = (&'static str, fn(&[PathBuf]));

const LOSSES: [Loss; 6] = [
    ("the oldest is removed", |all| remove(&all[..1])),
    ("the oldest is zeroed", |all| zero(&all[..1])),
    ("the oldest is emptied", |all| fs::write(&all[0], b"").unwrap()),
    ("all but the newest are removed", |all| remove(&all[..all.len() - 1])),
    ("all but the newest are zeroed", |all| zero(&all[..all.len() - 1])),
    ("the oldest is removed and the next zeroed", |all| {
        remove(&all[..1]);
        zero(&all[1..2]);
    }),
];

#[test]
fn the_records_of_deleted_newest_segments_are_counted_once_and_their_numbers_are_not_reused() {
    for deleted in [0, 1, 2] {
        let (storage, log) = Storage::filled();
        let end = log.synced_end().unwrap();
        drop(log);
        let all = storage.segments();
        remove(&all[all.len() - deleted..]);

        let (log, recovery) = storage.open_knowing(2, Some(end));
        assert_eq!(recovery.damaged.is_empty(), deleted == 0);
        assert!(log.end().0 >= end.next_seq && log.synced_end().unwrap().segment > end.segment);
        append(&log);
        let (read, damaged) = deliver(&log);
        let passed = log.cursor(&destination("a").id()).unwrap().items;
        assert_eq!((passed + read + damaged, damaged == 0), ((FRAMES + 1) * ITEMS, deleted == 0));

        drop(log);
        assert_eq!(storage.open_knowing(3, Some(end)).1.damaged, []);
    }
}

#[test]
fn a_loss_while_the_wal_is_closed_is_counted_by_verification_recovery_and_readers() {
    for (what, lose) in LOSSES {
        let (storage, log) = Storage::filled();
        drop(log);
        lose(&storage.segments());
        let verified = storage.verified_loss();
        let (log, recovery) = storage.open(2);
        let (read, damaged) = deliver(&log);
        assert!(damaged > 0 && read + damaged == (FRAMES - 2) * ITEMS, "{what}: {read} read, {damaged} damaged");
        assert_eq!(verified, damaged, "{what}");
        assert_eq!(recovery.damaged, [SeqRange { from: 3, to: 3 + damaged / ITEMS }], "{what}");
    }
}

#[test]
fn a_loss_while_the_wal_is_open_is_counted_by_verification_and_readers() {
    for (what, lose) in LOSSES {
        let (storage, log) = Storage::filled();
        lose(&storage.segments());
        let verified = LogView::live(&log).unwrap().verify().lost_items;
        let (read, damaged) = deliver(&log);
        assert!(damaged > 0 && read + damaged == (FRAMES - 2) * ITEMS, "{what}: {read} read, {damaged} damaged");
        // An overwritten file is still there, so its two delivered frames may count as unreadable too.
        assert!([damaged, damaged + 2 * ITEMS].contains(&verified), "{what}: {verified} for {damaged}");
    }
}

#[test]
fn an_unreadable_segment_that_is_removed_later_does_not_stop_a_reader() {
    let (storage, log) = Storage::filled();
    drop(log);
    zero(&storage.segments()[..1]);
    let log = storage.open(2).0;
    remove(&storage.segments()[..1]);
    let (read, damaged) = deliver(&log);
    assert_eq!(read + damaged, (FRAMES - 2) * ITEMS);
}

#[test]
fn a_reader_that_begins_in_a_removed_segment_reports_the_gap() {
    let (storage, log) = Storage::filled();
    remove(&storage.segments()[..1]);
    let batch = log.reader(5).read(1).unwrap();
    let gaps: Vec<_> = batch.skipped.iter().map(|gap| (gap.from, gap.to)).collect();
    assert_eq!(gaps, [(5, batch.frames[0].seq)]);
}

#[test]
fn a_lost_header_of_the_oldest_segment_is_not_a_loss() {
    let (storage, log) = Storage::filled();
    drop(log);
    let oldest = &storage.segments()[0];
    let mut bytes = fs::read(oldest).unwrap();
    bytes[..64].fill(0);
    fs::write(oldest, bytes).unwrap();
    assert_eq!(storage.verified_loss(), 0);
    let (log, recovery) = storage.open(2);
    assert_eq!((deliver(&log), recovery.damaged), (((FRAMES - 2) * ITEMS, 0), vec![]));
}

#[test]
fn nothing_is_acknowledged_into_a_segment_that_was_removed() {
    let (storage, log) = Storage::filled();
    remove(&storage.segments());
    append(&log);
    drop(log);
    assert_eq!(deliver(&storage.open(2).0), (ITEMS, (FRAMES - 2) * ITEMS));
}

#[test]
fn a_hand_over_charges_each_destination_with_its_own_part_of_a_loss() {
    let (storage, log) = Storage::filled();
    let b = Destination { from: StartAt::Oldest, ..destination("b") };
    log.register(&[destination("a"), b.clone()], 1).unwrap();
    remove(&storage.segments()[..1]);
    let lost_for_a = deliver(&log).1;
    let advances = HandOverReader::of(&log, |_| true).skip_to(FRAMES + 1).unwrap();
    let damaged = |id| advances.iter().filter(|advance| advance.id == id).map(|advance| advance.damaged).sum::<u64>();
    assert_eq!((damaged(destination("a").id()), damaged(b.id())), (lost_for_a, lost_for_a + 2 * ITEMS));
}

#[test]
fn segments_that_are_delivered_and_deleted_during_a_verification_are_not_a_loss() {
    let (_storage, log) = Storage::filled();
    let view = LogView::live(&log).unwrap();
    log.advance(&destination("a").id(), 60, 57 * ITEMS, 0);
    let _ = log.commit(1).unwrap();
    assert!(log.stats().deleted > 1);
    assert!(view.verify().is_whole(), "{:?}", view.verify());

    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for seq in 61..600 {
                append(&log);
                log.advance(&destination("a").id(), seq, ITEMS, 0);
            }
            is_over.store(true, Ordering::Relaxed);
        });
        while !is_over.load(Ordering::Relaxed) {
            let verified = LogView::live(&log).unwrap().verify();
            assert!(verified.is_whole(), "{} records are reported as lost", verified.lost_items);
        }
    });
}

#[test]
fn segments_that_only_the_local_view_has_not_read_are_not_a_loss() {
    let (storage, log) = Storage::filled();
    let view = Destination { kind: "view".into(), from: StartAt::Oldest, ..destination("local") };
    log.register(&[destination("a"), view], 1).unwrap();
    log.advance(&destination("a").id(), FRAMES + 1, (FRAMES - 2) * ITEMS, 0);
    let _ = log.commit(1).unwrap();
    drop(log);
    remove(&storage.segments()[..2]);
    assert_eq!((storage.verified_loss(), storage.open(2).1.damaged), (0, vec![]));
}
