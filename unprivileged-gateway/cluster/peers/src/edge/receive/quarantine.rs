//! Receives the quarantined records of a leaving member into our quarantine.
//!
//! They are appended in order and acknowledged after each sync. A full quarantine refuses the rest, which the leaving
//! member still holds.

use super::super::message_reader::{MessageReader, ReceivedMessage};
use super::context::SessionContext;
use super::responses::{refused, send_final};
use crate::wire::{Ack, Begin, Frame, Gap, Message, Reason, Refused};
use futures_util::FutureExt;
use quinn::{RecvStream, SendStream};
use std::time::Duration;
use store::QuarantineLog;
use telemetry::now_ns;
use wal::{Epoch, NewFrame, NodeId, Stream};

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
    let mut appender = Appender::begin(context.intake.store().quarantine(), node, begin)?;
    loop {
        // The messages that have already arrived share a sync. They are acknowledged before waiting for another one.
        let ready = if appender.unsynced_bytes < UNSYNCED_BYTES_MAX { inbox.next().now_or_never() } else { None };
        if ready.is_none() && appender.has_unsynced() {
            let ack = appender.wait_for_sync().await?;
            if out.write_all(&Message::Durable(ack).bytes(0)).await.is_err() {
                return Ok(());
            }
        }

        let arrived = match ready {
            Some(arrived) => arrived,
            None => inbox.next().await,
        };
        let Ok(Some(ReceivedMessage { message, payload, .. })) = arrived else { break };
        appender.append(message, &payload)?;
    }

    if appender.has_unsynced() {
        let ack = appender.wait_for_sync().await?;
        let _ = out.write_all(&Message::Durable(ack).bytes(0)).await;
    }
    let _ = out.finish();
    Ok(())
}

/// Appends the messages of one stream to our quarantine. The sequence numbers are those of the leaving member.
struct Appender<'a> {
    quarantine: &'a QuarantineLog,
    node: NodeId,
    epoch: Epoch,
    /// The sequence number that is expected next.
    next: u64,
    /// Everything below this number is synced here, or was acknowledged before this stream.
    synced: u64,
    unsynced_bytes: usize,
}

impl<'a> Appender<'a> {
    fn begin(quarantine: &'a QuarantineLog, node: NodeId, begin: Begin) -> Result<Appender<'a>, Refused> {
        let Begin { epoch, first, next, .. } = begin;
        let begun = quarantine.log().begin_epoch(node, epoch, first, next, now_ns());
        begun.map_err(|error| unavailable(error.to_string()))?;
        Ok(Appender { quarantine, node, epoch, next, synced: next, unsynced_bytes: 0 })
    }

    fn stream(&self) -> Stream {
        Stream::Gateway(self.node, self.epoch)
    }

    fn append(&mut self, message: Message, payload: &[u8]) -> Result<(), Refused> {
        match message {
            // This names a destination. The only one is the operator's cursor, which needs no registration.
            Message::Waiting(_) => Ok(()),
            Message::Frame(frame) if frame.seq == self.next => self.append_frame(frame, payload),
            Message::Gap(gap) if gap.from == self.next => self.append_gap(gap),
            _ => Err(refused(Reason::Order, RETRY_AFTER, format!("expected quarantine frame {}", self.next))),
        }
    }

    fn append_frame(&mut self, header: Frame, payload: &[u8]) -> Result<(), Refused> {
        let Frame { seq, items, raw_len, codec, .. } = header;
        let origin = wal::FrameOrigin::Gateway { node: self.node, epoch: self.epoch, seq };
        let parts = [payload];
        let frame = NewFrame {
            parts: &parts,
            items,
            codec,
            raw_len,
            origin: Some(&origin),
            appended_at: now_ns(),
            ..NewFrame::default()
        };
        self.quarantine.append_frames(frame).map_err(|refusal| unavailable(refusal.message))?;
        self.next = seq + 1;
        self.unsynced_bytes += payload.len();
        Ok(())
    }

    /// Records a range of sequence numbers that the member will not send.
    fn append_gap(&mut self, gap: Gap) -> Result<(), Refused> {
        let declared = self.quarantine.log().gap(&self.stream(), gap.from, gap.to, gap.cause.name(), now_ns());
        declared.map_err(|error| unavailable(error.to_string()))?;
        self.next = gap.to;
        Ok(())
    }

    fn has_unsynced(&self) -> bool {
        self.next > self.synced
    }

    /// Returns the acknowledgement of everything that has been appended, once that is synced.
    async fn wait_for_sync(&mut self) -> Result<Ack, Refused> {
        self.quarantine.reached(&self.stream(), self.next).await.map_err(|refusal| unavailable(refusal.message))?;
        self.synced = self.next;
        self.unsynced_bytes = 0;
        Ok(Ack { upto: self.next })
    }
}

fn unavailable(why: String) -> Refused {
    refused(Reason::Unavailable, RETRY_AFTER, why)
}
