//! Tests the bytes that a gateway asks the outbox to keep.

use super::logs::KEEPS_PER_FRAME;
use super::tests::{closed, drain, frame, opened, readable};
use super::*;
use ipc::{KEEP_NOTHING, KEPT_BYTES_MAX, LOG_BULK_BYTES_MAX, Message};
use std::collections::BTreeMap;

fn connected_outbox() -> Outbox {
    let outbox = Outbox::new().expect("create the outbox");
    outbox.connected();
    outbox
}

#[test]
fn a_record_that_spans_a_rotation_is_sent_again_in_order() {
    let outbox = connected_outbox();
    outbox.opened(opened(1));
    outbox.log_bytes(1, 0, vec![0; 10], false);
    outbox.closed(closed(1, 10));
    outbox.opened(opened(2));
    outbox.log_bytes(2, 0, vec![0; 5], false);
    outbox.log_bytes(2, 5, vec![0; 5], false);
    drain(&outbox);
    assert_eq!((outbox.keep(1, 7), outbox.keep(2, 0), outbox.durable(StreamId::Logs, 2)), (Ok(()), Ok(()), Ok(())));
    assert_eq!(outbox.take_durable(), [(1, 7)]);
    outbox.disconnected();
    outbox.durable(StreamId::Logs, 3).expect("a first acknowledgement may name any frame that was sent");
    outbox.connected();
    let again = ["open 1 at 7", "4: 7+3 of 1", "close 1 at 10", "open 2 at 0", "5: 0+5 of 2", "6: 5+5 of 2"];
    assert_eq!(drain(&outbox), again);
    outbox.durable(StreamId::Logs, 6).expect("nothing is kept");
    assert_eq!(outbox.take_durable(), [(1, 10), (2, 10)], "the keeps should have ended with their connection");
}

#[test]
fn a_later_keep_releases_bytes_without_an_acknowledgement() {
    let outbox = connected_outbox();
    outbox.opened(opened(1));
    outbox.log_bytes(1, 0, vec![0; 10], false);
    drain(&outbox);
    assert_eq!((outbox.keep(1, 0), outbox.durable(StreamId::Logs, 1)), (Ok(()), Ok(())));
    assert!(readable(outbox.durable_fd()), "the reader should learn that the window has space");
    assert!(outbox.take_durable().is_empty());
    for (offset, end) in [(4, 4), (KEEP_NOTHING, 10)] {
        assert_eq!(outbox.keep(1, offset), Ok(()));
        assert!(readable(outbox.durable_fd()));
        assert_eq!(outbox.take_durable(), [(1, end)]);
        assert_eq!(outbox.snapshot().log.waiting, 10 - end);
    }
}

#[test]
fn kept_bytes_leave_the_window_up_to_their_own_limit() {
    let outbox = connected_outbox();
    outbox.opened(opened(1));
    let frames = (KEPT_BYTES_MAX / LOG_BULK_BYTES_MAX) as u64;
    for seq in 1..=frames {
        outbox.log_bytes(1, (seq - 1) * LOG_BULK_BYTES_MAX as u64, vec![0; LOG_BULK_BYTES_MAX], false);
        drain(&outbox);
        assert_eq!((outbox.keep(1, 0), outbox.durable(StreamId::Logs, seq)), (Ok(()), Ok(())));
        assert!(outbox.has_log_space(LOG_BYTES_MAX));
    }
    outbox.log_bytes(1, KEPT_BYTES_MAX as u64, vec![0], false);
    drain(&outbox);
    assert_eq!(outbox.durable(StreamId::Logs, frames + 1), Err(InvalidKeep::TooLarge(KEPT_BYTES_MAX + 1)));
    outbox.disconnected();
    assert!(!outbox.has_log_space(1) && outbox.take_durable().is_empty());
}

#[test]
fn keeps_need_an_announced_file_and_are_limited_by_the_frames_sent() {
    let outbox = connected_outbox();
    outbox.opened(opened(1));
    assert_eq!(outbox.keep(1, 0), Err(InvalidKeep::UnknownFile(1)));
    outbox.closed(closed(1, 0));
    outbox.opened(opened(2));
    outbox.log_bytes(2, 0, vec![0], false);
    drain(&outbox);
    outbox.durable(StreamId::Logs, 1).expect("nothing is kept");
    assert_eq!(outbox.keep(3, 0), Err(InvalidKeep::UnknownFile(3)));
    for _ in 0..2 * KEEPS_PER_FRAME {
        assert_eq!(outbox.keep(1, 0), Ok(()), "a file of which nothing is left should be ignored");
    }
    assert_eq!(outbox.keep(2, 1), Err(InvalidKeep::TooOften));
    outbox.connected();
    assert_eq!(drain(&outbox), ["open 2 at 1"]);
    assert_eq!(outbox.keep(1, 0), Err(InvalidKeep::UnknownFile(1)));
}

/// One file in the model. Each byte is the number of the step that wrote it, so that the order can be checked.
#[derive(Default)]
struct ModelFile {
    steps: Vec<u8>,
    opened_in: u8,
    closed_in: Option<u8>,
    /// The offset of the next byte on this connection, once the file is announced.
    received: Option<u64>,
    acknowledged: u64,
    keep_from: Option<u64>,
    durable: u64,
    reported: u64,
    has_seen_end: bool,
}

/// A reader and a gateway that act at random.
#[derive(Default)]
struct Model {
    files: BTreeMap<u32, ModelFile>,
    /// The sequence number, file and end offset of the frames of this connection.
    frames: Vec<(u64, u32, u64)>,
    /// The step that created the latest message of this connection.
    latest_step: u8,
    keeps_left: u64,
}

impl Model {
    fn receive(&mut self, item: &OutgoingFrame) {
        let received = frame(item);
        let step = match received.message {
            Message::Opened(opened) => {
                let file = self.files.get_mut(&opened.file).expect("the file exists");
                assert_eq!(file.received.replace(opened.position), None, "a file should be announced once");
                assert_eq!(
                    opened.position, file.durable,
                    "a file should continue at its first byte that is not synced"
                );
                file.opened_in
            }
            Message::LogBytes(bytes) => {
                let file = self.files.get_mut(&bytes.file).expect("the file exists");
                let end = bytes.offset + received.bulk.len() as u64;
                assert_eq!(file.received.replace(end), Some(bytes.offset), "offsets should be contiguous");
                assert_eq!(received.bulk, file.steps[bytes.offset as usize..end as usize]);
                assert!(self.frames.last().is_none_or(|last| received.seq == last.0 + 1), "a number was skipped");
                self.frames.push((received.seq, bytes.file, end));
                self.keeps_left += KEEPS_PER_FRAME;
                received.bulk[0]
            }
            Message::Closed(closed) => {
                let file = self.files.get_mut(&closed.file).expect("the file exists");
                assert_eq!(file.received, Some(closed.end), "all bytes should arrive before Closed");
                file.has_seen_end = true;
                file.closed_in.expect("the file is closed")
            }
            other => panic!("{other:?}"),
        };
        assert!(std::mem::replace(&mut self.latest_step, step) < step, "messages should keep their order");
    }

    fn acknowledge(&mut self, outbox: &Outbox, count: usize) {
        for (_, file, end) in &self.frames[..count] {
            self.files.entry(*file).and_modify(|file| file.acknowledged = file.acknowledged.max(*end));
        }
        let seq = self.frames[..count].last().map_or(0, |last| last.0);
        outbox.durable(StreamId::Logs, seq).expect("the acknowledgement is valid");
    }

    fn reconnect(&mut self, outbox: &Outbox) {
        for file in self.files.values_mut() {
            file.received = None;
            file.keep_from = None;
            file.acknowledged = file.durable;
            // A gateway that still needs bytes of a file needs its end again too.
            file.has_seen_end &= file.durable == file.steps.len() as u64;
        }
        self.frames = Vec::new();
        self.latest_step = 0;
        self.keeps_left = 0;
        outbox.disconnected();
        outbox.connected();
    }

    /// Checks that exactly the bytes that are acknowledged and not kept were reported as durable.
    fn check(&mut self, outbox: &Outbox) {
        for (file, end) in outbox.take_durable() {
            self.files.entry(file).and_modify(|file| file.reported = end);
        }
        for file in self.files.values_mut() {
            file.durable = file.acknowledged.min(file.keep_from.unwrap_or(KEEP_NOTHING));
            assert_eq!(file.reported, file.durable);
        }
        let waiting: u64 = self.files.values().map(|file| file.steps.len() as u64 - file.durable).sum();
        assert_eq!(outbox.snapshot().log.waiting, waiting);
    }

    fn step(&mut self, step: u8, outbox: &Outbox, rng: &mut fastrand::Rng) {
        let count = self.files.len() as u32;
        let number = count.saturating_sub(rng.u32(1..=4));
        match (rng.u8(..20), self.files.get_mut(&number)) {
            (0, _) | (_, None) => {
                self.files.insert(count, ModelFile { opened_in: step, ..ModelFile::default() });
                outbox.opened(opened(count));
            }
            (1, Some(file)) if file.closed_in.is_none() => {
                file.closed_in = Some(step);
                outbox.closed(closed(number, file.steps.len() as u64));
            }
            (2..=7, Some(file)) if file.closed_in.is_none() => {
                let bytes = vec![step; rng.usize(1..20)];
                outbox.log_bytes(number, file.steps.len() as u64, bytes.clone(), false);
                file.steps.extend(bytes);
            }
            (8..=11, Some(file)) if self.keeps_left > 0 => {
                let Some(received) = file.received else { return };
                file.keep_from = (rng.u8(..5) > 0).then(|| rng.u64(file.durable..=received));
                self.keeps_left -= 1;
                outbox.keep(number, file.keep_from.unwrap_or(KEEP_NOTHING)).expect("the keep is valid");
            }
            (12..=14, _) => self.acknowledge(outbox, self.frames.len().saturating_sub(rng.usize(..3))),
            (15, _) => self.reconnect(outbox),
            _ => {
                for item in std::iter::from_fn(|| outbox.next()).take(rng.usize(1..12)) {
                    self.receive(&item);
                }
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn no_byte_is_durable_while_it_is_kept_and_every_byte_is_sent_again_in_order() {
    for seed in 0..500 {
        println!("seed {seed}");
        let outbox = connected_outbox();
        let mut model = Model::default();
        let mut rng = fastrand::Rng::with_seed(seed);
        for step in 1..=u8::MAX {
            model.step(step, &outbox, &mut rng);
            model.check(&outbox);
        }
        model.reconnect(&outbox);
        for item in std::iter::from_fn(|| outbox.next()) {
            model.receive(&item);
        }
        model.acknowledge(&outbox, model.frames.len());
        model.check(&outbox);
        assert_eq!(outbox.snapshot().log.waiting, 0);
        assert!(model.files.values().all(|file| file.has_seen_end == file.closed_in.is_some()));
    }
}
