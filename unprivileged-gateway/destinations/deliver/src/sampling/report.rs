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

/// The limits of the frames that may have been missed.
#[derive(Clone, Copy, Default)]
struct Absence {
    /// The node's [`Node::missed_ms`].
    until_ms: u64,
    /// The end of the WAL when that time was learnt. No later frame can have been missed.
    before_seq: u64,
}

#[derive(Default)]
pub(super) struct Reporter {
    reader: Option<Reader>,
    absence: Absence,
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
        if node.missed_ms() > self.absence.until_ms {
            self.absence = Absence { until_ms: node.missed_ms(), before_seq: stats.next_seq };
        }

        let mut frames = reader.read(BATCH_BYTES)?.frames;
        for frame in &mut frames {
            report_frame(frame, self.absence, copier, summariser, kept, node, now_ms);
        }

        let through_ms =
            if reader.position() >= stats.synced_seq { now_ms } else { frames.last().map_or(0, arrived_ms) };
        node.reported(shard.shard, reader.position(), through_ms.min(now_ms));
        Ok(frames.iter().map(|frame| frame.payload.len()).sum())
    }
}

/// Reports the traces of a frame that are not kept yet. Those whose decision may be unknown here are kept instead.
fn report_frame(
    frame: &mut Frame,
    absence: Absence,
    copier: &Copier,
    summariser: &Summariser,
    kept: &Kept,
    node: &mut Node,
    now_ms: u64,
) {
    // After a step back of the wall clock, a frame may be older than `receive` says.
    let may_be_missed = frame.seq < absence.before_seq
        && copier.clock().first_time_of(frame.appended_at) / 1_000_000 <= absence.until_ms;
    let role = receive(copier, frame);
    if role != FrameRole::Undecided {
        return;
    }

    // A hand-over does not count as a hop.
    let is_handed_over = matches!(frame.origin, Some(FrameOrigin::Gateway { .. })) && frame.hops == 0;
    let shard = copier.shard().shard;
    let arrived_ms = arrived_ms(frame);
    // Unless the answer is known already, the node is asked once, at the first trace that needs it.
    let mut cached_is_missed = if may_be_missed { Some(true) } else { None };
    summarise(summariser, frame, &mut |received_ms, id, summary| {
        // An ID of 0 means that the span has no trace, so there is nothing to decide.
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
            node.report(shard, frame.seq, id, summary, arrived_ms.min(now_ms));
        }
    });
}
