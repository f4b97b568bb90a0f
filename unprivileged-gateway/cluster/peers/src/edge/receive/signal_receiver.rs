//! Receives one signal of one edge. Frames are appended in order and acknowledged after the sync.
//!
//! Invariant: a frame and its origin's sequence number are one WAL record, so the WAL itself records the progress
//! ([`store::Store::reach`]). Packs are appended frame by frame. A refused frame ends the stream, and the edge
//! resumes at the last acknowledgement.
//!
//! A member that leaves the cluster sends its backlog in the same way, and also its *history*, the delivered records
//! that it retains. A stream is *ahead* if it carries new frames while another stream carries the older backlog.
//!
//! A message goes from `inbox` through `unpacker` to `pending`, and then waits in `appended` for its sync. A *pack* is
//! several messages that are compressed together. A *gap* is a range of sequence numbers that the sender will not send.
//! A frame stays pending while the WAL reports a slow disk. It is retried after each commit, for at most
//! [`DISK_TIMEOUT`], and nothing is read meanwhile.

use super::super::message_reader::{MessageReader, ReadFailure, ReceivedMessage};
use super::super::{frame_work, hop_limit_message};
use super::context::{PeerAuth, SessionContext};
use super::quarantine;
use super::responses::{refused, send_final};
use super::unpacker::{UnpackFailure, Unpacker};
use crate::wire::{
    Ack, Begin, Frame, Gap, HOPS_MAX, Message, Open, QUARANTINE, RANGES_MAX, Ready, Reason, Refused, WAITING_MAX,
};
use bytes::Bytes;
use model::Malformed;
use model::signal::Signal;
use quinn::{RecvStream, SendStream};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use store::budget::Permit;
use store::hand_over::Incoming;
use store::intake::{Refusal, RefusalClass, RefusalReason};
use store::name_label::NameLabel;
use store::{Relayed, frame_codec};
use telemetry::source::Source;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use wal::{DestinationId, NodeId, Stream, StreamProgress};

/// Reading pauses when a stream has this many unsynced bytes.
const UNSYNCED_MAX: u64 = 4 << 20;
/// How long a frame waits for a slow disk before the edge has to retry.
const DISK_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for writing an acknowledgement or a refusal.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long appended frames may take to be synced when the stream ends.
const SETTLE_MAX: Duration = Duration::from_secs(2);
/// The space for a leaving member's history is checked whenever this much has arrived.
const HISTORY_CHECK_BYTES: u64 = 256 << 10;
/// The retry delay if the WAL gives none.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// The retry delay for a signal that has no destination here.
const UNSERVED: Duration = Duration::from_secs(30);

/// The sender of the frames.
#[derive(Clone)]
pub(super) struct SendingNode {
    pub(super) node: NodeId,
    pub(super) turns: Arc<[StreamLocks; Signal::ALL.len()]>,
    pub(super) name_label: Option<Arc<NameLabel>>,
}

/// Allows one stream of each kind for a signal. The next stream waits until the previous one has finished.
#[derive(Default)]
pub(super) struct StreamLocks {
    backlog: Mutex<()>,
    ahead: Mutex<()>,
}

/// What the first message of a stream says.
struct Opening {
    begin: Begin,
    is_ahead: bool,
    has_packs: bool,
}

/// Why a stream ends.
enum End {
    /// The edge has finished the stream.
    Finished,
    /// The connection is about to close.
    Leaving,
    Refused(Refused),
    /// The stream is broken, so no response can be sent.
    Gone,
}

struct UnsyncedFrames {
    /// The exclusive end of the sequence numbers.
    end: u64,
    items: u64,
    bytes: u64,
}

/// A message that is read but not yet appended to the WAL.
struct PendingMessage {
    message: Message,
    payload: Bytes,
    since: Instant,
    _permit: Option<Permit>,
}

struct SignalReceiver {
    context: Arc<SessionContext>,
    signal: Signal,
    source: Source,
    begin: Begin,
    is_ahead: bool,
    node: NodeId,
    name_label: Option<Arc<NameLabel>>,
    /// The destinations that wait for the frames of a leaving member.
    destinations: Incoming,
    stream: Stream,
    inbox: MessageReader<RecvStream>,
    out: SendStream,
    /// Changes after each commit of the WAL.
    commits: watch::Receiver<u64>,
    /// The sequence number that is expected next.
    next: u64,
    acked: u64,
    appended: VecDeque<UnsyncedFrames>,
    /// The total bytes of `appended`.
    unsynced_bytes: u64,
    /// The payload bytes that have been appended. Only the space check for a history uses it.
    history_bytes: u64,
    pending: Option<PendingMessage>,
    unpacker: Unpacker,
}

pub(super) async fn run(
    context: Arc<SessionContext>,
    origin: SendingNode,
    mut out: SendStream,
    from: RecvStream,
    leaving: CancellationToken,
) {
    let mut inbox = MessageReader::new(from, Some(context.budget.clone()));
    let Some(Opening { begin, is_ahead, has_packs }) = read_opening(&context, &mut inbox).await else {
        context.telemetry.edges().refused(Reason::Malformed.name());
        return;
    };
    if let (QUARANTINE, PeerAuth::Members { .. }) = (begin.signal, &context.listener) {
        return quarantine::run(&context, origin.node, begin, inbox, out).await;
    }
    let Some(signal) = Signal::ALL.get(usize::from(begin.signal)).copied() else {
        let refused = refused(Reason::Unserved, UNSERVED, "the core does not support this signal".into());
        return send_final(&mut out, Message::Refused(refused)).await;
    };

    let locks = &origin.turns[signal as usize];
    let lock = if is_ahead { &locks.ahead } else { &locks.backlog };
    let _turn = lock.lock().await;
    let Some(log) = context.intake.store().log(signal) else {
        let why = format!(
            "the core has no destination for {signal}; configure one on the core, or remove {signal} from `signals` \
             on the edge"
        );
        context.telemetry.edges().refused(Reason::Unserved.name());
        return send_final(&mut out, Message::Refused(refused(Reason::Unserved, UNSERVED, why))).await;
    };
    let destinations = match read_destinations(&context, signal, &mut inbox).await {
        Ok(destinations) => destinations,
        Err(refused) => return send_final(&mut out, Message::Refused(refused)).await,
    };

    let commits = log.committer.rounds();
    let node = origin.node;
    let stream = Stream::Gateway(node, begin.epoch);
    let mut receiver = SignalReceiver {
        signal,
        source: context.source(),
        destinations,
        node,
        stream,
        inbox,
        out,
        commits,
        next: begin.next,
        acked: begin.next,
        appended: VecDeque::new(),
        unsynced_bytes: 0,
        history_bytes: 0,
        pending: None,
        unpacker: Unpacker::default(),
        name_label: origin.name_label.clone(),
        is_ahead,
        begin,
        context,
    };
    let end = receiver.serve(has_packs, &leaving).await.err().unwrap_or(End::Finished);
    receiver.finish(end).await;
}

/// A stream begins with `Open`, or with `Begin` if it has no packs. Returns `None` for anything else.
async fn read_opening(context: &SessionContext, inbox: &mut MessageReader<RecvStream>) -> Option<Opening> {
    let Ok(Some(first)) = inbox.next().await else { return None };
    match (first.message, &context.listener) {
        (Message::Begin(begin), _) => Some(Opening { begin, is_ahead: false, has_packs: false }),
        (Message::Open(Open { begin, is_ahead }), PeerAuth::Edges(_)) => {
            Some(Opening { begin, is_ahead, has_packs: true })
        }
        _ => None,
    }
}

/// Reads the destinations of a leaving member's frames, and registers them in the WAL. An edge names none.
async fn read_destinations(
    context: &Arc<SessionContext>,
    signal: Signal,
    inbox: &mut MessageReader<RecvStream>,
) -> Result<Incoming, Refused> {
    if matches!(context.listener, PeerAuth::Edges(_)) {
        return Ok(Incoming::default());
    }

    let mut ids = Vec::new();
    loop {
        match inbox.next().await {
            Ok(Some(ReceivedMessage { message: Message::Waiting(waiting), .. })) if ids.len() < WAITING_MAX => {
                let (kind, name) = waiting.id.split_once('/').unwrap_or((&waiting.id, ""));
                ids.push(DestinationId::new(kind, name));
                if waiting.last {
                    break;
                }
            }
            _ => return Err(refused(Reason::Malformed, RETRY_AFTER, "expected the list of destinations".into())),
        }
    }
    let store = context.intake.store().clone();
    let adopted = tokio::task::spawn_blocking(move || store.admit(signal, &ids).map_err(|refusal| refusal.message));
    let adopted = adopted.await.unwrap_or_else(|e| Err(e.to_string()));
    adopted.map_err(|why| refused(Reason::Unavailable, RETRY_AFTER, why))
}

fn malformed(why: &Malformed) -> End {
    End::Refused(refused(Reason::Malformed, RETRY_AFTER, why.to_string()))
}

/// Rejects the frame `seq` permanently, so that an edge does not send it again.
fn unacceptable_frame(seq: u64, why: String) -> End {
    End::Refused(Refused { at: seq, ..refused(Reason::UnacceptableFrame, Duration::ZERO, why) })
}

/// Returns the payload with the label, and updates the size and the codec in `frame`.
async fn add_name_label(label: Arc<NameLabel>, frame: &mut Frame, payload: Bytes, budget: u64) -> Result<Bytes, End> {
    let Frame { codec, raw_len, seq, .. } = *frame;
    let labelled = frame_work::run(raw_len, move || {
        let raw = label.add_to_stored(codec, raw_len, &payload, budget).map_err(|error| error.to_string())?;
        Ok((raw.len() as u32, frame_codec::recompress(codec, raw)))
    });
    let (new_raw_len, (new_codec, new_payload)) = labelled.await.map_err(|why| unacceptable_frame(seq, why))?;

    frame.raw_len = new_raw_len;
    frame.codec = new_codec;
    Ok(new_payload)
}

impl SignalReceiver {
    /// Tells the WAL where the sender's backlog begins.
    fn register_backlog(&self) -> Result<(), End> {
        let Begin { epoch, first, next, .. } = self.begin;
        let begun = self.context.intake.store().begin_relay(self.signal, self.node, epoch, first, next);
        begun.map_err(|refusal| self.end_for_store_refusal_without_frame(&refusal))?;
        Ok(())
    }

    /// Prepares for packs, and tells the edge what the core already has.
    async fn send_ready(&mut self) -> Result<(), End> {
        let SessionContext { intake, budget, listener, .. } = &*self.context;
        let PeerAuth::Edges(edges) = listener else { return Ok(()) };

        // These are the sequence numbers that the core has. Each stream that is ahead may add a separate range.
        let ranges = intake.store().synced_watermark(self.signal, &self.stream).unwrap_or_default().ranges;
        if self.is_ahead && ranges.len() >= RANGES_MAX {
            let why = "the backlog has been overtaken too often".to_owned();
            return Err(End::Refused(refused(Reason::Order, RETRY_AFTER, why)));
        }

        let file = edges.shared.partial_frames.of(self.node, self.signal, self.is_ahead);
        // A pack may refer to this many bytes of the earlier packs. That is unrelated to a member's history.
        let (pack_history_bytes, partial) =
            self.unpacker.accept_packs(self.signal, &edges.shared.histories, budget, file).await;
        // The edge counts the `held` frames as sent. So only the ranges that begin after this stream's start are
        // reported: the first range may also cover gaps, for records that the edge has dropped.
        let held = ranges.into_iter().filter(|(from, _)| *from > self.begin.next).map(|(from, to)| from..to).collect();
        self.write(Message::Ready(Ready { history: pack_history_bytes, partial, held })).await
    }

    async fn write(&mut self, message: Message) -> Result<(), End> {
        let written = timeout(WRITE_TIMEOUT, self.out.write_all(&message.bytes(0))).await;
        written.ok().and_then(Result::ok).ok_or(End::Gone)
    }

    /// Receives until the edge finishes the stream. Any other ending is returned as the error.
    async fn serve(&mut self, has_packs: bool, leaving: &CancellationToken) -> Result<(), End> {
        if !self.is_ahead {
            self.register_backlog()?;
        }
        if has_packs {
            self.send_ready().await?;
        }

        loop {
            self.append_received().await?;

            let can_read = self.has_room() && self.unpacker.is_empty();
            let awaits_commit = self.pending.is_some() || !self.appended.is_empty();
            let disk_deadline = self.pending.as_ref().map_or_else(Instant::now, |pending| pending.since) + DISK_TIMEOUT;
            tokio::select! {
                () = leaving.cancelled() => return Err(End::Leaving),
                _ = self.commits.changed(), if awaits_commit => self.acknowledge().await?,
                // A stalled disk sends no event, so only a deadline can end the wait for its commit.
                () = tokio::time::sleep_until(disk_deadline), if self.pending.is_some() => {
                    let why = format!("the disk of the core's {} WAL is too slow", self.signal);
                    return Err(End::Refused(refused(Reason::Unavailable, RETRY_AFTER, why)));
                }
                arrived = self.inbox.next(), if can_read => match arrived {
                    Ok(Some(arrived)) => self.take(arrived).await?,
                    Ok(None) => return Ok(()),
                    Err(fault) => return Err(self.end_for_read_failure(fault)),
                },
            }
        }
    }

    /// Whether the disk keeps up, so that a further message may become the pending one.
    fn has_room(&self) -> bool {
        self.pending.is_none() && self.unsynced_bytes < UNSYNCED_MAX
    }

    /// Appends the pending message, and then those of the open pack while there is room.
    async fn append_received(&mut self) -> Result<(), End> {
        self.append_pending().await?;
        while self.has_room() {
            let Some(unpacked) = self.next_unpacked().await? else { break };
            self.make_pending(unpacked).await?;
            self.append_pending().await?;
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    fn end_for_read_failure(&self, fault: ReadFailure) -> End {
        let why = fault.to_string();
        match fault {
            ReadFailure::Gone(_) => End::Gone,
            ReadFailure::Malformed(_) => End::Refused(refused(Reason::Malformed, RETRY_AFTER, why)),
            ReadFailure::TooLarge { message, .. } => {
                let Message::Frame(Frame { seq: at, items, .. }) = *message else {
                    return End::Refused(refused(Reason::Malformed, RETRY_AFTER, why));
                };
                self.context.telemetry.refused(self.source, self.signal, "too_large", items.into());
                unacceptable_frame(at, why)
            }
        }
    }

    /// Opens a pack. Any other message becomes the pending one.
    async fn take(&mut self, arrived: ReceivedMessage) -> Result<(), End> {
        match self.unpacker.take(arrived).map_err(|error| malformed(&error))? {
            Some(arrived) => self.make_pending(arrived).await,
            None => Ok(()),
        }
    }

    /// Returns the next message of the open pack.
    async fn next_unpacked(&mut self) -> Result<Option<ReceivedMessage>, End> {
        match self.unpacker.next().await {
            Ok(unpacked) => Ok(unpacked),
            Err(UnpackFailure::Read(fault)) => Err(self.end_for_read_failure(fault)),
            Err(UnpackFailure::Unavailable(why)) => Err(End::Refused(refused(Reason::Unavailable, RETRY_AFTER, why))),
        }
    }

    /// Makes a message the next one to append. A frame first gets the edge's name as a label, if that is configured.
    async fn make_pending(
        &mut self,
        ReceivedMessage { mut message, mut payload, permit }: ReceivedMessage,
    ) -> Result<(), End> {
        if let (Some(label), Message::Frame(frame)) = (self.name_label.clone(), &mut message) {
            payload = add_name_label(label, frame, payload, self.context.budget.limit()).await?;
        }

        self.pending = Some(PendingMessage { message, payload, since: Instant::now(), _permit: permit });
        Ok(())
    }

    /// Appends the pending frame or gap. A frame stays pending while the disk is slow.
    async fn append_pending(&mut self) -> Result<(), End> {
        let Some(pending) = self.pending.take() else { return Ok(()) };
        match pending.message {
            Message::Frame(frame) => self.append_frame(frame, pending).await,
            Message::Gap(gap) => self.append_gap(&gap),
            _ => Err(End::Refused(refused(Reason::Malformed, RETRY_AFTER, "expected a frame or a gap".to_owned()))),
        }
    }

    /// `frame` is the message of `pending`.
    async fn append_frame(&mut self, frame: Frame, pending: PendingMessage) -> Result<(), End> {
        let bytes = pending.payload.len() as u64;
        self.check_order(frame.seq, frame.seq.saturating_add(1))?;
        self.check_hops(&frame)?;
        self.check_space_for_history(&frame, bytes)?;

        match self.relay(frame, pending.payload.clone()).await {
            Ok(is_new) => {
                let items = if is_new { frame.items.into() } else { 0 };
                self.next = frame.seq + 1;
                self.unsynced_bytes += bytes;
                self.history_bytes += bytes;
                self.appended.push_back(UnsyncedFrames { end: self.next, items, bytes });
            }
            Err(refusal) if refusal.reason == RefusalReason::DiskSlow => self.pending = Some(pending),
            Err(refusal) => return Err(self.end_for_store_refusal(&refusal, frame.seq, frame.items.into())),
        }
        Ok(())
    }

    fn check_hops(&self, frame: &Frame) -> Result<(), End> {
        // A hand-over is not a hop, because its sender exits and cannot form a loop.
        if self.source == Source::Edge && frame.hops >= HOPS_MAX {
            self.context.telemetry.refused(self.source, self.signal, "hops", frame.items.into());
            return Err(unacceptable_frame(frame.seq, hop_limit_message()));
        }
        Ok(())
    }

    fn check_space_for_history(&self, frame: &Frame, bytes: u64) -> Result<(), End> {
        let before = self.history_bytes;
        let next_check = (before + 1).next_multiple_of(HISTORY_CHECK_BYTES);
        let is_due = before == 0 || before + bytes >= next_check;
        if !self.destinations.is_history() || !is_due {
            return Ok(());
        }
        // No record is at risk, so this is not counted as a refusal.
        let checked = self.context.intake.store().check_space_for_history(self.signal, before);
        checked.map_err(|refusal| {
            End::Refused(Refused { at: frame.seq, ..refused(Reason::Full, RETRY_AFTER, refusal.message) })
        })
    }

    /// Appends a frame to the WAL. Returns false for a duplicate.
    async fn relay(&mut self, frame: Frame, payload: Bytes) -> Result<bool, Refusal> {
        let SignalReceiver { signal, source, node, is_ahead, begin: Begin { epoch, .. }, .. } = *self;
        let Frame { seq, items, codec, raw_len, .. } = frame;
        let hops = if source == Source::Edge { frame.hops + 1 } else { frame.hops };
        let done = self.destinations.done(frame.done);
        let intake = self.context.intake.clone();

        let relay = move || {
            let relayed =
                Relayed { node, epoch, seq, items, codec, raw_len, hops, done: &done, payload: &payload, is_ahead };
            intake.relay(signal, source, &relayed)
        };
        frame_work::run(raw_len, relay).await
    }

    fn append_gap(&mut self, gap: &Gap) -> Result<(), End> {
        self.check_order(gap.from, gap.to)?;
        let declared =
            self.context.intake.store().declare_gap(self.signal, &self.stream, gap.from, gap.to, gap.cause.name());
        declared.map_err(|refusal| self.end_for_store_refusal_without_frame(&refusal))?;
        if gap.records > 0 {
            let node = self.node;
            let signal = self.signal;
            let cause = gap.cause.name();
            tracing::warn!(
                %node, %signal, records = gap.records, cause, "records of an edge are missing; recording the gap"
            );
            self.context.telemetry.edges().missing(signal, cause, gap.records);
        }
        self.next = gap.to;
        self.appended.push_back(UnsyncedFrames { end: gap.to, items: 0, bytes: 0 });
        Ok(())
    }

    fn check_order(&self, from: u64, to: u64) -> Result<(), End> {
        if from == self.next && to > from {
            return Ok(());
        }
        let why = format!("received {} frame {from}, but expected frame {}", self.signal, self.next);
        Err(End::Refused(refused(Reason::Order, RETRY_AFTER, why)))
    }

    fn end_for_store_refusal_without_frame(&self, refusal: &Refusal) -> End {
        self.end_for_store_refusal(refusal, 0, 0)
    }

    /// Counts the `items` records of the frame with the sequence number `at` as refused, and returns the response.
    fn end_for_store_refusal(&self, refusal: &Refusal, at: u64, items: u64) -> End {
        self.context.telemetry.refused(self.source, self.signal, refusal.reason.name(), items);
        let reason = match refusal.class {
            RefusalClass::Invalid => Reason::UnacceptableFrame,
            RefusalClass::Exhausted => Reason::Full,
            RefusalClass::Unavailable => Reason::Unavailable,
        };
        let after = refusal.retry_after.unwrap_or(RETRY_AFTER);
        End::Refused(Refused { at, ..refused(reason, after, refusal.message.clone()) })
    }

    /// Returns how far the frames of this stream are appended and synced.
    fn reach(&self) -> StreamProgress {
        if self.is_ahead {
            self.context.intake.store().reach_from(self.signal, &self.stream, self.begin.next)
        } else {
            self.context.intake.store().reach(self.signal, &self.stream)
        }
    }

    /// Acknowledges the frames that were synced since the last call.
    async fn acknowledge(&mut self) -> Result<(), End> {
        let reach = self.reach();
        // The WAL may be ahead of this stream, if an earlier stream has delivered more.
        let upto = reach.synced.min(self.next);
        while let Some(appended) = self.appended.pop_front_if(|appended| appended.end <= upto) {
            self.unsynced_bytes -= appended.bytes;
            if appended.items > 0 {
                self.context.telemetry.accepted(self.source, self.signal, appended.items, appended.bytes);
            }
        }
        if upto > self.acked {
            self.write(Message::Durable(Ack { upto })).await?;
            self.acked = upto;
        }
        // The WAL has less than this stream has appended only if a failed commit has discarded frames.
        if reach.appended < self.next {
            let why =
                format!("the disk of the core's {} WAL has failed; unacknowledged frames must be resent", self.signal);
            return Err(End::Refused(refused(Reason::Unavailable, RETRY_AFTER, why)));
        }
        Ok(())
    }

    /// Waits for the sync, then sends the last acknowledgement and the reason for closing.
    async fn finish(mut self, end: End) {
        if matches!(end, End::Gone) {
            return;
        }
        let settle = async {
            while !self.appended.is_empty() && self.commits.changed().await.is_ok() {
                if self.acknowledge().await.is_err() {
                    return;
                }
            }
        };
        let _ = timeout(SETTLE_MAX, settle).await;

        if let End::Refused(refused) = end {
            let node = self.node;
            let signal = self.signal;
            tracing::warn!(
                %node,
                %signal,
                reason = refused.reason.name(),
                why = refused.why,
                "refused records of an edge; the edge keeps them"
            );
            self.context.telemetry.edges().refused(refused.reason.name());
            let sending = send_final(&mut self.out, Message::Refused(refused));
            let _ = timeout(WRITE_TIMEOUT, sending).await;
        } else {
            let _ = self.out.finish();
        }
    }
}
