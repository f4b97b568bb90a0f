//! Reads the new spans of one WAL, and gives their summaries to the node.
//!
//! A frame is *missed* if its traces may have been decided while this node took no part. They are kept, to be safe.

use super::kept::Kept;
use model::envelope::FrameKind;
use process::FrameFields;
use process::sampling::Summariser;
use sampling::{Doubt, Node, Summary, TraceId, key};
use std::ops::RangeInclusive;
use store::frame_codec;
use store::reader::BATCH_BYTES;
use store::sampling::{Copier, FrameRole};
use wal::{Frame, FrameOrigin, ReadError, Reader};

/// Returns the role of a frame that has just been read, and converts its time to that of the steady clock.
pub(super) fn receive(copier: &Copier, frame: &mut Frame) -> FrameRole {
    frame.appended_at = copier.clock().time_of(frame.appended_at);
    copier.role(frame)
}

/// The frame must have passed [`receive`].
pub(super) fn arrived_ms(frame: &Frame) -> u64 {
    frame.appended_at / 1_000_000
}

/// Returns the first and the last moment at which the wall clock has shown a time.
fn moments_ms(copier: &Copier, wall_ms: u64) -> RangeInclusive<u64> {
    let (clock, wall_ns) = (copier.clock(), wall_ms * 1_000_000);
    clock.first_time_of(wall_ns) / 1_000_000..=clock.time_of(wall_ns) / 1_000_000
}

/// Calls `add` with the time at which a gateway has first received the frame, and with its traces.
pub(super) fn summarise(summariser: &Summariser, frame: &Frame, add: &mut dyn FnMut(u64, TraceId, &Summary)) {
    let Some(decoded) = frame_codec::open(frame).ok().filter(|it| it.kind == FrameKind::OtlpTraces) else { return };
    let intake_meta = &decoded.intake_meta;
    let source = intake_meta.source_name(decoded.kind);
    let received_ms = intake_meta.received_at / 1_000_000;
    let fields = FrameFields::of(&source, intake_meta);
    summariser.summarise(fields, &decoded.raw, intake_meta, &mut |id, summary| add(received_ms, id, summary));
}

#[derive(Default)]
pub(super) struct Reporter {
    reader: Option<Reader>,
    /// The node's [`Node::missed_ms`], and the end of the WAL when it was learnt. No later frame can have been missed.
    missed_ms: u64,
    missed_before: u64,
}

impl Reporter {
    /// Reports one batch, and returns its size.
    pub(super) fn report(
        &mut self,
        copier: &Copier,
        summariser: &Summariser,
        kept: &Kept,
        node: &mut Node,
        now_ms: u64,
    ) -> Result<usize, ReadError> {
        let shard = copier.shard();
        let Some(from) = node.unreported(shard.shard) else { return Ok(0) };
        self.reader.take_if(|reader| reader.position() != from);
        let reader = self.reader.get_or_insert_with(|| shard.log.search_reader(from));
        let stats = shard.log.stats();
        if node.missed_ms() > self.missed_ms {
            self.missed_ms = node.missed_ms();
            self.missed_before = stats.next_seq;
        }

        let mut frames = reader.read(BATCH_BYTES)?.frames;
        for frame in &mut frames {
            // After a step back of the wall clock, a frame may be older than `receive` says.
            let may_be_missed = frame.seq < self.missed_before
                && copier.clock().first_time_of(frame.appended_at) / 1_000_000 <= self.missed_ms;
            if receive(copier, frame) != FrameRole::Undecided {
                continue;
            }

            // A hand-over does not count as a hop.
            let is_handed_over = matches!(frame.origin, Some(FrameOrigin::Gateway { .. })) && frame.hops == 0;
            let arrived_ms = arrived_ms(frame);
            // Unless the answer is known already, the node is asked once, at the first trace that needs it.
            let mut cached_is_missed = if may_be_missed { Some(true) } else { None };
            summarise(summariser, frame, &mut |received_ms, id, summary| {
                if id == 0 || kept.traces.get(key(id)).is_some() {
                    return;
                }
                let is_missed = *cached_is_missed
                    .get_or_insert_with(|| node.is_missed(moments_ms(copier, received_ms), arrived_ms, is_handed_over));
                if is_missed {
                    node.keep(id, Doubt::Unreachable);
                } else if kept.may_have_forgotten(key(id)) {
                    node.keep(id, Doubt::Memory);
                } else {
                    node.report(shard.shard, frame.seq, id, summary, arrived_ms.min(now_ms));
                }
            });
        }

        let through_ms =
            if reader.position() >= stats.synced_seq { now_ms } else { frames.last().map_or(0, arrived_ms) };
        node.reported(shard.shard, reader.position(), through_ms.min(now_ms));
        Ok(frames.iter().map(|frame| frame.payload.len()).sum())
    }
}
