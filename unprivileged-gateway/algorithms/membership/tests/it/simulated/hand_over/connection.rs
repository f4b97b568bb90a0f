//! A simulated connection from a leaving or returning member to a successor. Messages arrive in order, late, or not at
//! all.
//!
//! The messages are those of the real protocol (`docs/wire.md`, "Hand-over"), unencoded. Both sides use production
//! code: [`wal::HandOverReader`] on the leaving node, [`wal::Log::begin_epoch`] and related calls on the successor.

use std::collections::VecDeque;
use std::time::Duration;

use cluster::HandOverOutcome;
use wal::{
    Appended, DestinationId, EpochRange, Frame, FrameOrigin, HandOverItem, HandOverReader, NewFrame, NodeId, Stream,
};

use super::super::network::{MS, Prng, SECOND};
use super::InjectedBug;
use super::delivery_log::DeliveryLog;
use super::member::{Phase, SINKS, SimMember, record, sink, stamp};

/// A connection that receives nothing ends after this time.
pub(super) const SILENCE: Duration = Duration::from_secs(3);
/// How long the successor waits for appended frames to be synced before it refuses the rest.
const SETTLE: Duration = Duration::from_secs(2);
/// The maximum number of messages in flight.
const WINDOW: u64 = 40;

#[derive(Debug)]
enum ToSuccessor {
    Hello,
    Begin { range: EpochRange, ids: Vec<DestinationId> },
    Frame { frame: Frame, done: u64 },
    Gap { from: u64, to: u64 },
    End,
}

#[derive(Debug)]
enum FromSuccessor {
    Held { upto: u64 },
    Durable { upto: u64 },
    Refused,
    Finished,
}

/// The successor's state of the open stream.
struct ReceiverStream {
    stream: Stream,
    ids: Vec<DestinationId>,
    next: u64,
    acked: u64,
    ended: bool,
}

pub(super) struct HandOverConnection {
    pub(super) leaving_node: usize,
    pub(super) successor: usize,
    window: usize,
    /// The incarnations of both ends when it was opened. A restart closes the connection.
    starts: (u64, u64),
    up: VecDeque<(Duration, ToSuccessor)>,
    down: VecDeque<(Duration, FromSuccessor)>,
    silent_since: Option<Duration>,
    /// Whether the successor was queried and is waiting for its disk.
    requested: bool,
    slot: Option<ReceiverStream>,
    refuses_at: Option<Duration>,
    /// The reason for a refusal, for the trace.
    pub(super) why: String,
    /// This field and the following ones are the leaving node's state.
    held: Option<u64>,
    transfer: Option<HandOverReader>,
    /// Whether all items of the open stream have been sent.
    ended: bool,
}

/// The node id under which successors store a leaving node's frames.
fn hand_over_id(node: NodeId) -> NodeId {
    NodeId(node.0.map(|byte| byte ^ 0x80))
}

impl HandOverConnection {
    pub(super) fn new(
        leaving_node: &SimMember,
        successor: &SimMember,
        now: Duration,
        rng: &mut Prng,
    ) -> HandOverConnection {
        HandOverConnection {
            window: 1 + rng.below(WINDOW) as usize,
            leaving_node: leaving_node.at,
            successor: successor.at,
            starts: (leaving_node.starts, successor.starts),
            up: [(now + 2 * MS, ToSuccessor::Hello)].into(),
            down: VecDeque::new(),
            silent_since: None,
            requested: false,
            slot: None,
            refuses_at: None,
            why: String::new(),
            held: None,
            transfer: None,
            ended: false,
        }
    }

    /// The number of frames that are sent and not acknowledged.
    pub(super) fn unacked(&self) -> usize {
        self.transfer.as_ref().map_or(0, HandOverReader::unacked_count)
    }

    /// Returns false if the leaving node has abandoned the connection. `cut` is whether the two nodes are partitioned.
    pub(super) fn is_alive(&mut self, now: Duration, successor: &SimMember, cut: bool) -> bool {
        let gone = self.starts.1 != successor.starts || successor.phase != Phase::Serving;
        if !cut && !gone {
            self.silent_since = None;
            return true;
        }
        // A restarted process resets the connection immediately.
        let since = *self.silent_since.get_or_insert(now);
        now - since < SILENCE && (cut || successor.phase == Phase::Away)
    }

    /// Whether delivery is suspended by a partition. The messages arrive later.
    pub(super) fn is_suspended(&self) -> bool {
        self.silent_since.is_some()
    }

    /// The successor reads, and acknowledges synced frames.
    pub(super) fn receive(
        &mut self,
        member: &mut SimMember,
        now: Duration,
        rng: &mut Prng,
        deliveries: &mut DeliveryLog,
    ) {
        let mut outgoing = Vec::new();
        while self.refuses_at.is_none()
            && let Some((_, message)) = self.up.pop_front_if(|(at, _)| *at <= now)
        {
            if let Err(why) = self.take(message, member, now, deliveries) {
                if self.why.is_empty() {
                    self.why = why;
                }
                self.refuses_at = Some(now + SETTLE);
            }
        }
        let reach = |stream| member.log().stream_progress(stream);
        let of = hand_over_id(NodeId([self.leaving_node as u8 + 1; 16]));
        let whole = member.log().node_progress(of);
        if self.requested && whole.synced >= whole.appended {
            self.requested = false;
            outgoing.push(FromSuccessor::Held { upto: whole.synced });
        }
        if let Some(slot) = &mut self.slot {
            let reach = reach(&slot.stream);
            let upto = reach.synced.min(slot.next);
            if upto > slot.acked {
                slot.acked = upto;
                outgoing.push(FromSuccessor::Durable { upto });
            }
            let lost = reach.appended < slot.next;
            let settled = slot.acked == slot.next || lost;
            if lost {
                self.refuses_at.get_or_insert(now);
            }
            if self.refuses_at.is_some_and(|at| settled || now >= at) {
                self.slot = None;
            } else if slot.ended && settled {
                self.slot = None;
                outgoing.push(FromSuccessor::Finished);
            }
        }
        if self.slot.is_none() && self.refuses_at.take().is_some() {
            outgoing.push(FromSuccessor::Refused);
        }
        for message in outgoing {
            let delay = rng.between(MS, 20 * MS);
            let at = self.down.back().map_or(now, |(at, _)| *at).max(now + delay);
            self.down.push_back((at, message));
        }
    }

    /// Handles a message on the successor. An error makes it refuse the stream.
    fn take(
        &mut self,
        message: ToSuccessor,
        member: &mut SimMember,
        now: Duration,
        deliveries: &mut DeliveryLog,
    ) -> Result<(), String> {
        let log = member.log().clone();
        let slot = self.slot.as_mut().ok_or("no stream is open");
        match message {
            ToSuccessor::Hello => self.requested = true,
            ToSuccessor::Begin { range: EpochRange { epoch, first, next, .. }, ids } => {
                let node = hand_over_id(NodeId([self.leaving_node as u8 + 1; 16]));
                log.adopt(&ids, stamp(now)).map_err(|e| e.to_string())?;
                log.begin_epoch(node, epoch, first, next, stamp(now)).map_err(|e| e.to_string())?;
                self.slot =
                    Some(ReceiverStream { stream: Stream::Gateway(node, epoch), ids, next, acked: next, ended: false });
            }
            ToSuccessor::Frame { frame, done } => {
                let slot = slot?;
                let has = |(bit, id): (usize, &DestinationId)| (done >> bit & 1 == 1).then(|| id.delivered());
                let done: Vec<DestinationId> = slot.ids.iter().enumerate().filter_map(has).collect();
                let Stream::Gateway(node, epoch) = slot.stream else {
                    return Err("the stream is not from a gateway".to_owned());
                };
                let origin = FrameOrigin::Gateway { node, epoch, seq: frame.seq };
                let new = NewFrame {
                    parts: &[&frame.payload],
                    items: frame.items,
                    origin: Some(&origin),
                    done: &done,
                    appended_at: stamp(now),
                    ..NewFrame::default()
                };
                if frame.seq != slot.next {
                    return Err(format!("expected frame {}, got {}", slot.next, frame.seq));
                }
                match log.append(new).map_err(|e| e.to_string())? {
                    Appended::New { seq } => {
                        member.records.insert(seq, record(&frame.payload));
                        deliveries.handed(self.leaving_node, self.successor, record(&frame.payload));
                    }
                    Appended::Duplicate { .. } => {}
                    other => return Err(format!("appending frame {} returned {other:?}", frame.seq)),
                }
                slot.next = frame.seq + 1;
            }
            ToSuccessor::Gap { from, to } => {
                let slot = slot?;
                if slot.next != from {
                    return Err(format!("expected frame {}, got a gap from {from}", slot.next));
                }
                log.gap(&slot.stream, from, to, "delivered", stamp(now)).map_err(|e| e.to_string())?;
                slot.next = to;
            }
            ToSuccessor::End => slot?.ended = true,
        }
        Ok(())
    }

    /// The leaving node applies acknowledgements and sends more. Returns the outcome once the attempt is over.
    pub(super) fn give(
        &mut self,
        member: &SimMember,
        now: Duration,
        rng: &mut Prng,
        bug: InjectedBug,
    ) -> Result<Option<HandOverOutcome>, String> {
        let log = member.log().clone();
        if self.transfer.is_none() {
            self.transfer = Some(HandOverReader::of(&log, |_| true));
            if !self.open(now)? {
                return Ok(Some(HandOverOutcome::All));
            }
        }
        while let Some((_, message)) = self.down.pop_front_if(|(at, _)| *at <= now) {
            let transfer = self.transfer.as_mut().ok_or("no transfer is open")?;
            match message {
                FromSuccessor::Held { .. } => return Err("received an unrequested Held message".to_owned()),
                FromSuccessor::Durable { upto } => {
                    for movement in transfer.ack(upto).map_err(|invalid_ack| invalid_ack.to_string())? {
                        log.advance(&movement.id, movement.upto, movement.items, movement.upto);
                    }
                }
                FromSuccessor::Refused => {
                    self.transfer = None;
                    return Ok(Some(HandOverOutcome::Refused));
                }
                FromSuccessor::Finished => {
                    if transfer.unacked_count() > 0 {
                        return Err(format!("{} frames were never acknowledged", transfer.unacked_count()));
                    }
                    if !self.open(now)? {
                        self.transfer = None;
                        return Ok(Some(HandOverOutcome::All));
                    }
                }
            }
        }
        while self.up.len() < self.window && !self.ended {
            let Some(transfer) = &mut self.transfer else { break };
            let message = match transfer.next_item().map_err(|e| e.to_string())? {
                HandOverItem::Gap { from, to, .. } => ToSuccessor::Gap { from, to },
                HandOverItem::Frame { frame, done } => {
                    if bug == InjectedBug::AdvanceBeforeAck {
                        for at in 0..SINKS.len() {
                            log.advance(&sink(at), frame.seq + 1, 1, frame.seq + 1);
                        }
                    }
                    ToSuccessor::Frame { frame, done }
                }
                HandOverItem::Wait => break,
                HandOverItem::End => {
                    self.ended = true;
                    ToSuccessor::End
                }
            };
            self.send(message, now, rng.between(MS, 20 * MS));
        }
        Ok(None)
    }

    /// Opens the next epoch. Returns false if there is no backlog.
    fn open(&mut self, now: Duration) -> Result<bool, String> {
        let Some(transfer) = &mut self.transfer else { return Ok(false) };
        let Some(range) = transfer.open().map_err(|e| e.to_string())? else { return Ok(false) };
        let ids = transfer.destinations().cloned().collect();
        self.ended = false;
        self.send(ToSuccessor::Begin { range, ids }, now, MS);
        Ok(true)
    }

    fn send(&mut self, message: ToSuccessor, now: Duration, delay: Duration) {
        let at = self.up.back().map_or(now, |(at, _)| *at).max(now + delay);
        self.up.push_back((at, message));
    }

    /// Whether the successor has admitted the leaving node and reported which frames it has.
    pub(super) fn welcomed(&mut self, now: Duration) -> bool {
        if let Some((_, FromSuccessor::Held { upto })) = self.down.pop_front_if(|(at, _)| *at <= now) {
            self.held = Some(upto);
        }
        self.held.is_some()
    }

    /// Marks the frames that the successor has as delivered in the leaving node's WAL.
    pub(super) fn settle(&self, member: &SimMember) -> Result<(), String> {
        let log = member.log();
        for movement in
            HandOverReader::of(log, |_| true).skip_to(self.held.unwrap_or_default()).map_err(|e| e.to_string())?
        {
            log.advance(&movement.id, movement.upto, movement.items, movement.upto);
        }
        Ok(())
    }
}

pub(super) const HANDSHAKE_TIMEOUT: Duration = SECOND.saturating_mul(3);
