//! Scenario: appenders, the committer and readers run concurrently on a real directory.
//! Guarantee: every reader gets every frame once, in order.

use crate::sim::{Prng, fid_of, payload};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use wal::*;

const APPENDERS: u64 = 3;
const FRAMES: u64 = 1500;

/// Stops the committer even if an assertion fails. Otherwise the scope would wait for it forever and report nothing.
struct Finally<'a>(&'a AtomicBool);

impl Drop for Finally<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

fn open(dir: &std::path::Path, start: u64) -> Log {
    let mut rng = Prng(start);
    let epoch = Epoch { counter: start, random: start };
    let options = LogOptions {
        segment_bytes: 200_000,
        tail_bytes: 50_000,
        ..LogOptions::new("logs", NodeId([1; 16]), epoch, Space::new(1 << 30, &["logs"]), Box::new(move || rng.next()))
    };
    let (log, _) = Log::open(Arc::new(RealDisk::open(dir).unwrap()), options, 1).unwrap();
    let sink = |name: &str| Destination { kind: "sink".into(), name: name.into(), ..Destination::default() };
    log.register(&[sink("fast"), sink("slow")], 1).unwrap();
    log
}

/// Reads all frames, advancing the cursor after each batch. Returns their IDs in order.
fn take_all(log: &Log, name: &str, bytes: usize, done: &AtomicBool) -> Vec<u64> {
    let id = DestinationId::new("sink", name);
    let mut reader = log.reader(log.cursor(&id).unwrap().seq);
    let mut got = Vec::new();
    let mut last = 0;
    while (got.len() as u64) < APPENDERS * FRAMES {
        assert!(!done.load(SeqCst), "another thread failed");
        let batch = reader.read(bytes).unwrap();
        assert!(batch.skipped.is_empty(), "{:?}", batch.skipped);
        for f in &batch.frames {
            assert!(
                f.seq > last && log.outcome(f.seq) == Outcome::Synced,
                "a frame was read out of order or before it was synced"
            );
            last = f.seq;
            got.push(fid_of(&f.payload).expect("read a frame that was never written"));
        }
        match batch.frames.last() {
            Some(f) => log.advance(&id, f.seq + 1, batch.frames.iter().map(|f| u64::from(f.items)).sum(), f.seq + 1),
            None => std::thread::yield_now(),
        }
    }
    got
}

#[test]
fn every_frame_reaches_every_reader_once_and_in_order_while_all_run_together() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path(), 1);
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let finally = Finally(&done);
        let committer = scope.spawn(|| {
            while !done.load(SeqCst) {
                let _ = log.commit(2).unwrap();
                std::thread::yield_now();
            }
        });
        let readers: Vec<_> = [("fast", 1 << 20), ("slow", 3000)]
            .map(|(name, bytes)| {
                scope.spawn({
                    let log = log.clone();
                    let done = &done;
                    move || take_all(&log, name, bytes, done)
                })
            })
            .into();
        for appender in 0..APPENDERS {
            let log = log.clone();
            scope.spawn(move || {
                for i in 0..FRAMES {
                    let body = payload(appender << 32 | i, i % 900);
                    let frame = NewFrame { parts: &[&body], items: 1, appended_at: 1, ..NewFrame::default() };
                    log.append(frame).unwrap();
                }
            });
        }
        for reader in readers {
            let got = reader.join().unwrap();
            for appender in 0..APPENDERS {
                let mine: Vec<u64> = got.iter().filter(|f| *f >> 32 == appender).map(|f| f & 0xffff_ffff).collect();
                assert_eq!(mine, (0..FRAMES).collect::<Vec<_>>(), "frames must be read in append order");
            }
        }
        drop(finally);
        committer.join().unwrap();
    });
    let _ = log.commit(3).unwrap();
    assert_eq!(log.stats().items, APPENDERS * FRAMES);
    // The number of segments so far depends on the machine; a few more frames ensure that old ones are deleted.
    for _ in 0..200 {
        if log.stats().deleted > 0 {
            break;
        }
        let body = payload(u64::MAX, 32 << 10);
        log.append(NewFrame { parts: &[&body], items: 1, appended_at: 1, ..NewFrame::default() }).unwrap();
        let _ = log.commit(3).unwrap();
        for name in ["fast", "slow"] {
            log.advance(&DestinationId::new("sink", name), log.stats().synced_seq, 1, log.stats().synced_seq);
        }
        let _ = log.commit(3).unwrap();
    }
    assert!(log.stats().deleted > 0, "{:?}", log.stats());
    drop(log);
    let log = open(dir.path(), 2);
    assert!(log.stats().destinations.iter().all(|d| d.waiting == Waiting::default()), "{:?}", log.stats());
}
