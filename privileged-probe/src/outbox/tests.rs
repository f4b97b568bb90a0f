//! Tests the outbox against a model of the gateway. Across disconnects, every byte arrives in order, and exactly once
//! after duplicates are trimmed.

use super::*;
use ipc::{Decoder, Frame, Message, Root};
use proptest::prelude::*;
use std::collections::BTreeMap;

pub(super) fn opened(file: u32) -> Opened {
    Opened {
        file,
        root: Root::Pods,
        path: format!("ns_pod_uid/c/{file}.log").into_bytes(),
        id: [file as u8; 16],
        generation: 0,
        device: 1,
        inode: u64::from(file),
        length: 0,
        position: 0,
        rotated: false,
        container: None,
        text: Default::default(),
    }
}

pub(super) fn closed(file: u32, end: u64) -> Closed {
    Closed { file, end, reason: "deleted".into() }
}

pub(super) fn frame(item: &OutgoingFrame) -> Frame {
    let bytes = [&item.head[..], &item.bulk[..]].concat();
    let mut rest = &bytes[..];
    Decoder::new().feed(&mut rest).expect("decode the frame").expect("the frame should be complete")
}

/// Takes all pending frames and describes each as text.
pub(super) fn drain(outbox: &Outbox) -> Vec<String> {
    std::iter::from_fn(|| outbox.next())
        .map(|p| {
            let f = frame(&p);
            match f.message {
                Message::Opened(o) => format!("open {} at {}", o.file, o.position),
                Message::Closed(c) => format!("close {} at {}", c.file, c.end),
                Message::LogBytes(b) => format!("{}: {}+{} of {}", f.seq, b.offset, f.bulk.len(), b.file),
                Message::Stacks(s) => format!("{}: {} samples", f.seq, s.samples),
                other => panic!("{other:?}"),
            }
        })
        .collect()
}

pub(super) fn readable(fd: BorrowedFd<'_>) -> bool {
    use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
    poll(&mut [PollFd::new(fd, PollFlags::POLLIN)], PollTimeout::ZERO).expect("poll the descriptor") > 0
}

#[test]
fn nothing_is_sent_before_a_client_connects() {
    let outbox = Outbox::new().expect("create the outbox");
    outbox.opened(opened(1));
    outbox.stacks(Stacks { samples: 3, ..Stacks::default() }, vec![]);
    assert!(drain(&outbox).is_empty());
    outbox.connected();
    assert_eq!(drain(&outbox).len(), 2);
}

#[test]
fn unacknowledged_bytes_are_resent_after_their_files_are_announced() {
    let outbox = Outbox::new().expect("create the outbox");
    outbox.connected();
    outbox.opened(opened(1));
    assert!(outbox.log_bytes(1, 0, vec![b'a'; 10], false));
    assert!(outbox.log_bytes(1, 10, vec![b'b'; 5], false));
    outbox.closed(closed(1, 15));
    assert_eq!(drain(&outbox), ["open 1 at 0", "1: 0+10 of 1", "2: 10+5 of 1", "close 1 at 15"]);
    outbox.durable(StreamId::Logs, 1).expect("nothing is kept");
    outbox.connected();
    assert_eq!(
        drain(&outbox),
        ["open 1 at 10", "2: 10+5 of 1", "close 1 at 15"],
        "the position should be the acknowledged offset"
    );
    outbox.durable(StreamId::Logs, 2).expect("nothing is kept");
    outbox.connected();
    assert_eq!(
        drain(&outbox),
        ["open 1 at 15", "close 1 at 15"],
        "Closed should be kept until later bytes are acknowledged"
    );
    outbox.opened(opened(2));
    assert!(outbox.log_bytes(2, 0, vec![b'c'], false));
    assert_eq!(drain(&outbox), ["open 2 at 0", "3: 0+1 of 2"]);
    outbox.durable(StreamId::Logs, 3).expect("nothing is kept");
    outbox.connected();
    assert_eq!(drain(&outbox), ["open 2 at 1"]);
}

#[test]
fn durable_offsets_are_returned_once_and_signalled_by_a_descriptor() {
    let outbox = Outbox::new().expect("create the outbox");
    outbox.connected();
    outbox.opened(opened(1));
    outbox.log_bytes(1, 0, vec![0; 10], false);
    outbox.log_bytes(1, 10, vec![0; 10], false);
    drain(&outbox);
    assert!(!readable(outbox.durable_fd()));
    outbox.durable(StreamId::Logs, 0).expect("nothing is kept");
    assert!(!readable(outbox.durable_fd()), "sequence number 0 should acknowledge nothing");
    outbox.durable(StreamId::Logs, 2).expect("nothing is kept");
    assert!(readable(outbox.durable_fd()));
    assert_eq!(outbox.take_durable(), [(1, 20)]);
    assert!(!readable(outbox.durable_fd()));
    assert!(outbox.take_durable().is_empty());
    let log = outbox.snapshot().log;
    assert_eq!((log.sent, log.durable, log.waiting), (20, 20, 0));
}

#[test]
fn a_full_log_queue_has_no_space_until_an_acknowledgement() {
    let outbox = Outbox::new().expect("create the outbox");
    outbox.connected();
    outbox.opened(opened(1));
    assert!(outbox.has_log_space(LOG_BYTES_MAX));
    assert!(
        outbox.log_bytes(1, 0, vec![0; LOG_BYTES_MAX], false),
        "bytes that exceed a frame should be split, not refused"
    );
    assert_eq!(drain(&outbox).len(), 1 + LOG_BYTES_MAX / ipc::LOG_BULK_BYTES_MAX);
    assert!(!outbox.has_log_space(1));
    outbox.durable(StreamId::Logs, 1).expect("nothing is kept");
    assert!(outbox.has_log_space(ipc::LOG_BULK_BYTES_MAX));
}

#[test]
fn stopping_wakes_the_reader_and_refuses_further_bytes() {
    let outbox = Outbox::new().expect("create the outbox");
    assert!(!readable(outbox.stop_fd()));
    outbox.stop();
    assert!(outbox.stopping() && readable(outbox.stop_fd()));
    assert!(!outbox.log_bytes(1, 0, vec![], false));
}

#[test]
fn a_full_stacks_queue_drops_the_oldest_and_counts_its_samples() {
    let outbox = Outbox::new().expect("create the outbox");
    for samples in 1..=9 {
        outbox.stacks(Stacks { samples, ..Stacks::default() }, vec![0; 1024 * 1024]);
    }
    // 8 MiB hold seven windows of 1 MiB with their headers.
    assert!(outbox.stacks_fill() > 0.87 && outbox.stacks_fill() <= 1.0, "{}", outbox.stacks_fill());
    assert_eq!(outbox.snapshot().stacks_dropped, 1 + 2);
    outbox.connected();
    let sent = drain(&outbox);
    assert_eq!((sent.len(), sent[0].as_str()), (7, "3: 3 samples"), "sequence numbers should not be reused");
    outbox.durable(StreamId::Profiles, 8).expect("nothing is kept");
    outbox.connected();
    assert_eq!(drain(&outbox), ["9: 9 samples"]);
    outbox.stacks(Stacks { samples: 50, ..Stacks::default() }, vec![0; ipc::STACKS_BULK_BYTES_MAX + 1]);
    assert_eq!(outbox.snapshot().stacks_dropped, 53, "oversized stacks should be dropped and counted");
}

#[test]
fn opening_and_closing_empty_files_uses_bounded_memory() {
    let outbox = Outbox::new().expect("create the outbox");
    for file in 0..20_000 {
        outbox.opened(opened(file));
        outbox.closed(closed(file, 0));
    }
    outbox.opened(opened(20_000));
    outbox.connected();
    let sent = drain(&outbox);
    assert!(sent.len() <= logs::EVENTS_MAX + 1, "{}", sent.len());
    assert_eq!(sent.last().map(String::as_str), Some("open 20000 at 0"));
}

#[test]
fn logs_and_stacks_are_sent_alternately() {
    let outbox = Outbox::new().expect("create the outbox");
    outbox.connected();
    for i in 0..3 {
        outbox.log_bytes(1, i, vec![0], false);
        outbox.stacks(Stacks { samples: 1, ..Stacks::default() }, vec![]);
    }
    let kinds: Vec<_> = std::iter::from_fn(|| outbox.next()).filter_map(|p| p.number.map(|n| n.0)).collect();
    assert_eq!(kinds.iter().filter(|k| **k == StreamId::Logs).count(), 3);
    assert!(kinds.windows(2).all(|w| w[0] != w[1]), "{kinds:?}");
}

#[derive(Clone, Debug)]
enum Step {
    Open,
    Bytes { pick: usize, len: usize },
    Close { pick: usize },
    Send { count: usize },
    Ack { back: u64 },
    Cut,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        1 => Just(Step::Open),
        6 => (any::<usize>(), 0usize..50).prop_map(|(pick, len)| Step::Bytes { pick, len }),
        1 => any::<usize>().prop_map(|pick| Step::Close { pick }),
        4 => (1usize..6).prop_map(|count| Step::Send { count }),
        2 => (0u64..4).prop_map(|back| Step::Ack { back }),
        1 => Just(Step::Cut),
    ]
}

/// A model of the gateway. It knows only the files announced on the current connection, and never loses stored bytes.
#[derive(Default)]
struct Reader {
    open: BTreeMap<u32, u64>,
    held: BTreeMap<u32, Vec<u8>>,
    ended: BTreeMap<u32, u64>,
    seq: u64,
}

impl Reader {
    fn take(&mut self, item: &OutgoingFrame) {
        let f = frame(item);
        match f.message {
            Message::Opened(o) => {
                let held = self.held.entry(o.file).or_default().len() as u64;
                assert!(o.position <= held, "file {} begins at {} and only {held} bytes were sent", o.file, o.position);
                self.open.insert(o.file, o.position);
            }
            Message::LogBytes(b) => {
                let at = self.open.get_mut(&b.file).expect("the file should be announced on this connection");
                assert_eq!(*at, b.offset, "offsets should be contiguous");
                *at += f.bulk.len() as u64;
                let held = self.held.entry(b.file).or_default();
                let new = held.len().saturating_sub(b.offset as usize).min(f.bulk.len());
                held.extend_from_slice(&f.bulk[new..]);
                assert_eq!(f.seq, self.seq + 1, "sequence numbers should be consecutive");
                self.seq = f.seq;
            }
            Message::Closed(c) => {
                assert_eq!(self.open.remove(&c.file), Some(c.end), "all bytes should arrive before Closed");
                self.ended.insert(c.file, c.end);
            }
            other => panic!("{other:?}"),
        }
    }
}

proptest! {
    #[test]
    #[ignore = "slow"]
    fn every_byte_arrives_in_order_across_disconnects(steps in proptest::collection::vec(step(), 1..120)) {
        let outbox = Outbox::new().expect("create the outbox");
        outbox.connected();
        let mut wrote: BTreeMap<u32, Vec<u8>> = BTreeMap::new();
        let mut live: Vec<u32> = vec![];
        let mut durable_ends: BTreeMap<u32, u64> = BTreeMap::new();
        let mut reader = Reader::default();
let mut acked = 0u64;
let mut value = 0u8;
        for step in steps {
            match step {
                Step::Open => {
                    let file = wrote.len() as u32;
                    wrote.insert(file, vec![]);
                    live.push(file);
                    outbox.opened(opened(file));
                }
                Step::Bytes { pick, len } if !live.is_empty() => {
                    let file = live[pick % live.len()];
                    let all = wrote.entry(file).or_default();
                    let bytes: Vec<u8> = (0..len).map(|_| { value = value.wrapping_add(1); value }).collect();
                    outbox.log_bytes(file, all.len() as u64, bytes.clone(), false);
                    all.extend(bytes);
                }
                Step::Close { pick } if !live.is_empty() => {
                    let file = live.remove(pick % live.len());
                    outbox.closed(closed(file, wrote[&file].len() as u64));
                }
                Step::Send { count } => for _ in 0..count {
                    let Some(item) = outbox.next() else { break };
                    reader.take(&item);
                },
                Step::Ack { back } => {
                    acked = acked.max(reader.seq.saturating_sub(back));
                    outbox.durable(StreamId::Logs, acked).expect("nothing is kept");
                }
                Step::Cut => {
                    reader.open.clear();
                    reader.seq = acked;
                    outbox.connected();
                }
                _ => {}
            }
        }
        while let Some(item) = outbox.next() {
            reader.take(&item);
        }
        outbox.durable(StreamId::Logs, reader.seq).expect("nothing is kept");
        for (file, end) in outbox.take_durable() {
            durable_ends.insert(file, end);
        }
        for (file, bytes) in &wrote {
            prop_assert_eq!(reader.held.get(file).map_or(&[][..], |b| b), &bytes[..]);
            prop_assert_eq!(durable_ends.get(file).copied().unwrap_or(0), bytes.len() as u64);
            if !live.contains(file) {
                prop_assert_eq!(reader.ended.get(file), Some(&(bytes.len() as u64)));
            }
        }
        prop_assert_eq!(outbox.snapshot().log.waiting, 0);
    }
}
