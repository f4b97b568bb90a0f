//! Scenario: undelivered frames are read for a successor.
//! Guarantee: they come in order, with the destinations that need them, and within the window.

use std::sync::Arc;
use wal::simulated_disk::SimulatedDisk;
use wal::*;

fn sink(name: &str) -> DestinationId {
    DestinationId::new("sink", name)
}

fn append_frames(log: &Log, frames: usize, done: &[DestinationId]) {
    for n in 0..frames {
        let frame = NewFrame { parts: &[b"letter"], items: 1, done, ..NewFrame::default() };
        assert!(matches!(log.append(frame), Ok(Appended::New { .. })));
        if n % 1000 == 0 {
            let _ = log.commit(1).unwrap();
        }
    }
    let _ = log.commit(1).unwrap();
}

#[test]
fn a_transfer_waits_for_acknowledgements_of_needed_frames_only() {
    let epoch = Epoch { counter: 1, random: 1 };
    let mut nonce = 0;
    let nonce = Box::new(move || {
        nonce += 1;
        nonce
    });
    let options = LogOptions::new("logs", NodeId([1; 16]), epoch, Space::new(256 << 20, &["logs"]), nonce);
    let (log, _) = Log::open(Arc::new(SimulatedDisk::new(1)), options, 1).unwrap();
    let named = |name: &str| Destination { kind: "sink".into(), name: name.into(), ..Destination::default() };
    log.register(&[named("a"), named("b")], 1).unwrap();
    let many = UNACKED_MAX + 10;
    append_frames(&log, many, &[sink("a"), sink("b").delivered()]);
    append_frames(&log, many, &[sink("b").delivered()]);

    let mut transfer = HandOverReader::of(&log, |_| true);
    let Some(EpochRange { mut next, .. }) = transfer.open().unwrap() else { panic!("expected a backlog") };
    let mut frames = 0;
    let mut waits = 0;
    let mut advances = Vec::new();
    loop {
        match transfer.next_item().unwrap() {
            HandOverItem::Gap { from, to, damaged: 0 } if from == next && to > from => next = to,
            // Bit 1 means that `b` already has the frame.
            HandOverItem::Frame { frame, done: 2 } if frame.seq == next => {
                next += 1;
                frames += 1;
            }
            HandOverItem::Wait => {
                assert_eq!(transfer.unacked_count(), UNACKED_MAX);
                advances.extend(transfer.ack(next).unwrap());
                waits += 1;
            }
            HandOverItem::End => break,
            other => panic!("expected frame {next}, got {other:?}"),
        }
    }
    assert_eq!(transfer.ack(next + 1), Err(InvalidAck { upto: next + 1, sent: next }));
    advances.extend(transfer.ack(next).unwrap());
    assert!(frames == many && waits > 1 && transfer.unacked_count() == 0, "{frames} frames, {waits} waits");
    let sum = |name: &str, what: fn(&CursorAdvance) -> u64| {
        advances.iter().filter(|c| c.id == sink(name)).map(what).sum::<u64>()
    };
    let both = 2 * many as u64;
    assert_eq!((sum("a", |c| c.items), sum("a", |c| c.excluded), sum("a", |c| c.sent)), (both, both / 2, both / 2));
    assert_eq!((sum("b", |c| c.items), sum("b", |c| c.excluded)), (both, 0));
    assert!(transfer.open().unwrap().is_none(), "the backlog must be empty");
}
