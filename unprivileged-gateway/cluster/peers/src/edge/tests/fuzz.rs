//! Runs the fuzz body of the edge protocol (`unprivileged-gateway/tests/fuzz`) briefly.

#[path = "../../../../../tests/fuzz/bodies/edge_protocol.rs"]
mod edge_protocol;
#[path = "../../../../../tests/fuzz/bodies/smoke.rs"]
mod smoke;

use super::super::pack;
use crate::wire;
use wal::{Codec, Epoch, NodeId};
use wire::{
    Ack, Begin, Cause, Frame, Gap, GoAway, Hello, KeyProof, Message, PendingDestination, Reason, Refused, StoredUpTo,
    UndeliveredRest, Welcome,
};

#[test]
fn arbitrary_stream() {
    let node = NodeId([7; 16]);
    let epoch = Epoch { counter: 3, random: 0x0102_0304_0506_0708 };
    let reported = [
        Message::Hello(Hello { version: 1, node, epoch, name: "édge-1".into(), queries: None }),
        Message::Welcome(Welcome {
            version: 1,
            node,
            name: String::new(),
            raw_bytes_max: 9,
            offers: 2,
            revision: 2,
            is_renewal_due: true,
        }),
        Message::Begin(Begin { signal: 2, epoch, first: 5, next: 6, last: 9 }),
        Message::Gap(Gap { from: 6, to: 7, records: 100, cause: Cause::Damaged }),
        Message::Durable(Ack { upto: 8 }),
        Message::Refused(Refused { reason: Reason::Full, after_ms: 1_000, at: 9, why: "no room".into() }),
        Message::Leaving(GoAway::Draining),
        Message::KeyProof(KeyProof { proof: [3; 32] }),
        Message::Waiting(PendingDestination { id: "loki/logs".into(), last: true }),
        Message::Held(StoredUpTo { signal: 3, upto: 78 }),
        Message::Remains(UndeliveredRest { records: 5, bytes: 6, life: 7 }),
    ];
    let frame = Message::Frame(Frame { seq: 7, items: 1, raw_len: 9, codec: Codec::Lz4, hops: 2, done: 5 });
    let mut seeds: Vec<Vec<u8>> = reported.iter().map(|message| message.bytes(0)).collect();
    seeds.push([frame.bytes(6), b"letter".to_vec()].concat());
    let packed = Message::Frame(Frame { seq: 1, items: 1, raw_len: 6, codec: Codec::Lz4, hops: 0, done: 0 });
    let content = [packed.bytes(6), b"letter".to_vec()].concat().repeat(3);
    let compressed = pack::History::new(0).compress(&content, 1).expect("zstd has memory");
    seeds.push(
        [Message::Pack(wire::Pack { content: content.len() as u32 }).bytes(compressed.len()), compressed].concat(),
    );
    seeds.push(seeds.concat());
    smoke::run_case(&seeds, edge_protocol::messages);
}
