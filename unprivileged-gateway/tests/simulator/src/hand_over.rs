//! Carries the frames of a hand-over between two stores, as the connection between two members does.

use futures_util::FutureExt;
use std::sync::Arc;
use store::hand_over::{Agreement, Outgoing};
use store::history::{self, History};
use store::{Intake, Relayed, Releases, SignalLog, Store};
use telemetry::source::Source;
use wal::{Epoch, HandOverItem, NodeId, Stream};

/// How far the transfer gets. Whatever the successor has received by then is synced, but is not acknowledged.
pub(crate) struct Interruption {
    pub(crate) after_frames: usize,
}

fn sender(leaving: &Store, agreement: &Agreement, shard: &SignalLog) -> NodeId {
    agreement.sender(leaving.directory().node().of_shard(shard.shard))
}

/// Passes the frames that the successor already has.
pub(crate) fn reconcile(leaving: &Arc<Releases>, successor: &Intake) {
    let agreement = Agreement::new(leaving.store(), &successor.store().offers());
    for shard in leaving.store().logs() {
        let held =
            successor.store().stored_up_to(shard.signal, sender(leaving.store(), &agreement, shard)).now_or_never();
        let _ = Outgoing::of_signal(leaving, shard, &agreement).skip_to(held.unwrap_or_default());
    }
}

/// Returns whether the whole backlog was transferred, except for destinations that the successor does not have.
pub(crate) fn transfer(leaving: &Arc<Releases>, successor: &Intake, interruption: &mut Interruption) -> bool {
    let agreement = Agreement::new(leaving.store(), &successor.store().offers());
    let transfer = |shard| {
        let outgoing = Outgoing::of_signal(leaving, shard, &agreement);
        transfer_wal(outgoing, shard, sender(leaving.store(), &agreement, shard), successor, interruption)
    };
    leaving.store().logs().map(transfer).filter(Option::is_none).count() == 0
}

/// Gives the successor all retained records, up to the first for which it lacks a stage.
pub(crate) fn transfer_history(histories: &[History], successor: &Intake) {
    let offers = successor.store().offers();
    for history in histories {
        let signal = history.signal;
        let node = NodeId(fastrand::u128(..).to_le_bytes());
        let epoch = Epoch::default();
        let incoming = successor.store().admit(signal, &[history::destination()]).unwrap();
        successor.store().begin_relay(signal, node, epoch, 1, 1).unwrap();
        let frames =
            history.segments().into_iter().flat_map(|it| history.frames(&it, &offers).unwrap()).map_while(Result::ok);
        for (seq, (wal::Frame { items, codec, raw_len, hops, payload, .. }, done)) in (1..).zip(frames) {
            let done = &incoming.done(done);
            let frame =
                Relayed { node, epoch, seq, items, codec, raw_len, hops, done, payload: &payload, is_ahead: false };
            successor.relay(signal, Source::HandOver, &frame).unwrap();
        }
        successor.store().log(signal).unwrap().committer.commit_now();
    }
}

fn transfer_wal(
    mut outgoing: Outgoing<'_>,
    shard: &SignalLog,
    node: NodeId,
    successor: &Intake,
    interruption: &mut Interruption,
) -> Option<()> {
    let signal = shard.signal;
    while let Some(range) = outgoing.open().ok()? {
        let incoming = successor.store().admit(signal, outgoing.destinations()).ok()?;
        let epoch = range.epoch;
        let stream = Stream::Gateway(node, epoch);
        successor.store().begin_relay(signal, node, epoch, range.first, range.next).ok()?;
        let mut next = range.next;
        let mut is_refused = false;
        while !is_refused {
            match outgoing.next_item().ok()? {
                HandOverItem::Gap { from, to, .. } => {
                    is_refused = successor.store().declare_gap(signal, &stream, from, to, "delivered").is_err();
                    next = if is_refused { next } else { to };
                }
                HandOverItem::Frame { frame, done } => {
                    interruption.after_frames = interruption.after_frames.checked_sub(1)?;
                    let wal::Frame { seq, items, codec, raw_len, hops, .. } = frame;
                    let done = &incoming.done(done);
                    let frame = Relayed {
                        node,
                        epoch,
                        seq,
                        items,
                        codec,
                        raw_len,
                        hops,
                        done,
                        payload: &frame.payload,
                        is_ahead: false,
                    };
                    is_refused = successor.relay(signal, Source::HandOver, &frame).is_err();
                    next = if is_refused { next } else { seq + 1 };
                }
                HandOverItem::Wait | HandOverItem::End => break,
            }
        }
        successor.store().log(signal)?.committer.commit_now();
        outgoing.ack(successor.store().reach(signal, &stream).synced.min(next)).unwrap();
        if is_refused || !outgoing.is_acknowledged() {
            return None;
        }
    }
    Some(())
}
