//! Receives the quarantined records of a leaving member into our quarantine.
//!
//! They are appended in order and acknowledged after each sync. A full quarantine refuses the rest, which the leaving
//! member still holds.

use super::super::message_reader::{MessageReader, ReceivedMessage};
use super::context::SessionContext;
use super::responses::{refused, send_final};
use crate::wire::{Ack, Begin, Frame, Message, Reason, Refused};
use futures_util::FutureExt;
use quinn::{RecvStream, SendStream};
use std::time::Duration;
use telemetry::now_ns;
use wal::{NewFrame, NodeId, Stream};

/// A sync is awaited after this many appended bytes.
const UNSYNCED_BYTES_MAX: usize = 1 << 20;
/// The retry delay for a refused member.
const RETRY_AFTER: Duration = Duration::from_secs(1);

pub(super) async fn run(
    context: &SessionContext,
    node: NodeId,
    begin: Begin,
    mut inbox: MessageReader<RecvStream>,
    mut out: SendStream,
) {
    if let Err(refused) = receive_frames(context, node, begin, &mut inbox, &mut out).await {
        tracing::warn!(%node, why = refused.why, "refused the quarantined records of a leaving member");
        send_final(&mut out, Message::Refused(refused)).await;
    }
}

async fn receive_frames(
    context: &SessionContext,
    node: NodeId,
    begin: Begin,
    inbox: &mut MessageReader<RecvStream>,
    out: &mut SendStream,
) -> Result<(), Refused> {
    let quarantine = context.intake.store().quarantine();
    let stream = Stream::Gateway(node, begin.epoch);
    let unavailable = |why: String| refused(Reason::Unavailable, RETRY_AFTER, why);
    let begun = quarantine.log().begin_epoch(node, begin.epoch, begin.first, begin.next, now_ns());
    begun.map_err(|e| unavailable(e.to_string()))?;

    let mut next = begin.next;
    let mut acked = begin.next;
    let mut unsynced = 0;
    loop {
        // Take the messages that have already arrived. Sync and acknowledge before waiting for another one.
        let ready = if unsynced < UNSYNCED_BYTES_MAX { inbox.next().now_or_never() } else { None };
        let arrived = match ready {
            Some(arrived) => arrived,
            None => {
                if next > acked {
                    quarantine.reached(&stream, next).await.map_err(|refusal| unavailable(refusal.message))?;
                    if out.write_all(&Message::Durable(Ack { upto: next }).bytes(0)).await.is_err() {
                        return Ok(());
                    }
                    acked = next;
                    unsynced = 0;
                }
                inbox.next().await
            }
        };
        let Ok(Some(ReceivedMessage { message, payload, .. })) = arrived else { break };

        match message {
            // The only destination is the operator's cursor, which needs no registration.
            Message::Waiting(_) => {}
            Message::Frame(Frame { seq, items, raw_len, codec, .. }) if seq == next => {
                let stamp = wal::FrameOrigin::Gateway { node, epoch: begin.epoch, seq };
                let parts = [&payload[..]];
                let origin = Some(&stamp);
                let frame = NewFrame {
                    parts: &parts,
                    items,
                    codec,
                    raw_len,
                    origin,
                    appended_at: now_ns(),
                    ..NewFrame::default()
                };
                quarantine.append_frames(frame).map_err(|refusal| unavailable(refusal.message))?;
                next = seq + 1;
                unsynced += payload.len();
            }
            Message::Gap(gap) if gap.from == next => {
                let declared = quarantine.log().gap(&stream, gap.from, gap.to, gap.cause.name(), now_ns());
                declared.map_err(|e| unavailable(e.to_string()))?;
                next = gap.to;
            }
            _ => return Err(refused(Reason::Order, RETRY_AFTER, format!("expected quarantine frame {next}"))),
        }
    }

    if next > acked {
        quarantine.reached(&stream, next).await.map_err(|refusal| unavailable(refusal.message))?;
        let _ = out.write_all(&Message::Durable(Ack { upto: next }).bytes(0)).await;
    }
    let _ = out.finish();
    Ok(())
}
