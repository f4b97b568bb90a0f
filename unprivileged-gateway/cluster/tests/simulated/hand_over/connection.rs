//! A connection between a member that leaves, or comes back, and one that takes over: messages in their order, late, or none at all.
//!
//! What is said is what the daemons say (`docs/wire.md`, "Hand-over"), without the bytes. The leaving node's side of the log is [`wal::HandOverReader`], the
//! successor's is [`wal::Log::begin_epoch`] and what belongs to it: the daemons' own.

use std::collections::VecDeque;
use std::time::Duration;

use cluster::HandOverOutcome;
use wal::{Appended, DestinationId, EpochRange, Frame, HandOverItem, HandOverReader, NewFrame, NodeId, Origin, Stream};

use super::InjectedBug;
use super::delivery_log::DeliveryLog;
use super::member::{Phase, SINKS, SimMember, record, sink, stamp};
use crate::network::{MS, Prng, SECOND};

/// A connection that hears nothing ends after this time.
pub(super) const SILENCE: Duration = Duration::from_secs(3);
/// How long what is laid may take to reach the successor's disk before it refuses the rest.
const SETTLE: Duration = Duration::from_secs(2);
/// Messages on the way at once, at most.
const WINDOW: u64 = 40;

#[derive(Debug)]
enum ToSuccessor {
    Hello,
    Begin { opening: EpochRange, ids: Vec<DestinationId> },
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

/// What the successor knows of the stream that is open.
struct ReceiverStream {
    stream: Stream,
    ids: Vec<DestinationId>,
    next: u64,
    told: u64,
    ended: bool,
}

pub(super) struct HandOverConnection {
    pub(super) leaving_node: usize,
    pub(super) successor: usize,
    window: usize,
    /// Starts of both when it began: another process knows nothing of it.
    starts: (u64, u64),
    up: VecDeque<(Duration, ToSuccessor)>,
    down: VecDeque<(Duration, FromSuccessor)>,
    silent_since: Option<Duration>,
    /// The successor was asked what it has, and waits for its disk.
    asked: bool,
    seat: Option<ReceiverStream>,
    refuses_at: Option<Duration>,
    /// For whoever reads the story.
    pub(super) why: String,
    /// The leaving node's side.
    held: Option<u64>,
    transfer: Option<HandOverReader>,
    /// All of the open stream is said.
    ended: bool,
}

/// Under which a leaving node's numbers stand at its successors.
fn legacy(node: NodeId) -> NodeId {
    NodeId(node.0.map(|byte| byte ^ 0x80))
}

impl HandOverConnection {
    pub(super) fn new(
        leaving_node: &SimMember,
        successor: &SimMember,
        now: Duration,
        dice: &mut Prng,
    ) -> HandOverConnection {
        HandOverConnection {
            window: 1 + dice.below(WINDOW) as usize,
            leaving_node: leaving_node.at,
            successor: successor.at,
            starts: (leaving_node.starts, successor.starts),
            up: [(now + 2 * MS, ToSuccessor::Hello)].into(),
            down: VecDeque::new(),
            silent_since: None,
            asked: false,
            seat: None,
            refuses_at: None,
            why: String::new(),
            held: None,
            transfer: None,
            ended: false,
        }
    }

    /// Frames that are given and not signed for.
    pub(super) fn unsigned(&self) -> usize {
        self.transfer.as_ref().map_or(0, HandOverReader::unacked_count)
    }

    /// `cut`: nothing passes between the two now. `false`: the leaving node has given it up.
    pub(super) fn lives(&mut self, now: Duration, successor: &SimMember, cut: bool) -> bool {
        let gone = self.starts.1 != successor.starts || successor.phase != Phase::Serving;
        if !cut && !gone {
            self.silent_since = None;
            return true;
        }
        // A process in its place says at once that it knows nothing.
        let since = *self.silent_since.get_or_insert(now);
        now - since < SILENCE && (cut || successor.phase == Phase::Away)
    }

    /// Nothing is on its way while the line is cut; it comes later.
    pub(super) fn rests(&self) -> bool {
        self.silent_since.is_some()
    }

    /// The successor reads, and says what has become safe.
    pub(super) fn hear(&mut self, member: &mut SimMember, now: Duration, dice: &mut Prng, book: &mut DeliveryLog) {
        let mut say = Vec::new();
        while self.refuses_at.is_none()
            && let Some((_, said)) = self.up.pop_front_if(|(at, _)| *at <= now)
        {
            if let Err(why) = self.take(said, member, now, book) {
                if self.why.is_empty() {
                    self.why = why;
                }
                self.refuses_at = Some(now + SETTLE);
            }
        }
        let reach = |stream| member.log().stream_progress(stream);
        let of = legacy(NodeId([self.leaving_node as u8 + 1; 16]));
        let whole = member.log().node_progress(of);
        if self.asked && whole.synced >= whole.appended {
            self.asked = false;
            say.push(FromSuccessor::Held { upto: whole.synced });
        }
        if let Some(seat) = &mut self.seat {
            let reach = reach(&seat.stream);
            let upto = reach.synced.min(seat.next);
            if upto > seat.told {
                seat.told = upto;
                say.push(FromSuccessor::Durable { upto });
            }
            let lost = reach.appended < seat.next;
            let settled = seat.told == seat.next || lost;
            if lost {
                self.refuses_at.get_or_insert(now);
            }
            if self.refuses_at.is_some_and(|at| settled || now >= at) {
                self.seat = None;
            } else if seat.ended && settled {
                self.seat = None;
                say.push(FromSuccessor::Finished);
            }
        }
        if self.seat.is_none() && self.refuses_at.take().is_some() {
            say.push(FromSuccessor::Refused);
        }
        for said in say {
            let way = dice.between(MS, 20 * MS);
            let at = self.down.back().map_or(now, |(at, _)| *at).max(now + way);
            self.down.push_back((at, said));
        }
    }

    /// Errors: the successor refuses.
    fn take(
        &mut self,
        said: ToSuccessor,
        member: &mut SimMember,
        now: Duration,
        book: &mut DeliveryLog,
    ) -> Result<(), String> {
        let log = member.log().clone();
        let seat = self.seat.as_mut().ok_or("nothing was begun");
        match said {
            ToSuccessor::Hello => self.asked = true,
            ToSuccessor::Begin { opening: EpochRange { epoch, first, next, .. }, ids } => {
                let node = legacy(NodeId([self.leaving_node as u8 + 1; 16]));
                log.adopt(&ids, stamp(now)).map_err(|e| e.to_string())?;
                log.begin_epoch(node, epoch, (first, next), stamp(now)).map_err(|e| e.to_string())?;
                self.seat =
                    Some(ReceiverStream { stream: Stream::Gateway(node, epoch), ids, next, told: next, ended: false });
            }
            ToSuccessor::Frame { frame, done } => {
                let seat = seat?;
                let has = |(bit, id): (usize, &DestinationId)| (done >> bit & 1 == 1).then(|| id.delivered());
                let done: Vec<DestinationId> = seat.ids.iter().enumerate().filter_map(has).collect();
                let Stream::Gateway(node, epoch) = seat.stream else { return Err("no stream of a node".to_owned()) };
                let origin = Origin::Gateway { node, epoch, seq: frame.seq };
                let new = NewFrame {
                    parts: &[&frame.payload],
                    items: frame.items,
                    origin: Some(&origin),
                    done: &done,
                    appended_at: stamp(now),
                    ..NewFrame::default()
                };
                if frame.seq != seat.next {
                    return Err(format!("{} came where {} was due", frame.seq, seat.next));
                }
                match log.append(new).map_err(|e| e.to_string())? {
                    Appended::New { seq } => {
                        member.records.insert(seq, record(&frame.payload));
                        book.handed(self.leaving_node, self.successor, record(&frame.payload));
                    }
                    Appended::Duplicate { .. } => {}
                    other => return Err(format!("{} is answered with {other:?}", frame.seq)),
                }
                seat.next = frame.seq + 1;
            }
            ToSuccessor::Gap { from, to } => {
                let seat = seat?;
                if seat.next != from {
                    return Err(format!("a gap from {from} came where {} was due", seat.next));
                }
                log.gap(&seat.stream, from, to, "delivered", stamp(now)).map_err(|e| e.to_string())?;
                seat.next = to;
            }
            ToSuccessor::End => seat?.ended = true,
        }
        Ok(())
    }

    /// The leaving node reads, crosses off, and puts more on the way. Some: it is over.
    pub(super) fn give(
        &mut self,
        member: &SimMember,
        now: Duration,
        dice: &mut Prng,
        rule: InjectedBug,
    ) -> Result<Option<HandOverOutcome>, String> {
        let log = member.log().clone();
        if self.transfer.is_none() {
            self.transfer = Some(HandOverReader::of(&log, |_| true));
            if !self.open(now)? {
                return Ok(Some(HandOverOutcome::All));
            }
        }
        while let Some((_, said)) = self.down.pop_front_if(|(at, _)| *at <= now) {
            let transfer = self.transfer.as_mut().ok_or("a desk was opened")?;
            match said {
                FromSuccessor::Held { .. } => return Err("nobody had asked".to_owned()),
                FromSuccessor::Durable { upto } => {
                    for crossed in transfer.ack(upto).map_err(|liar| liar.to_string())? {
                        log.advance(&crossed.id, crossed.upto, crossed.items, crossed.upto);
                    }
                }
                FromSuccessor::Refused => {
                    self.transfer = None;
                    return Ok(Some(HandOverOutcome::Refused));
                }
                FromSuccessor::Finished => {
                    if transfer.unacked_count() > 0 {
                        return Err(format!("{} frames were never signed for", transfer.unacked_count()));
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
            let said = match transfer.next_item().map_err(|e| e.to_string())? {
                HandOverItem::Gap { from, to, .. } => ToSuccessor::Gap { from, to },
                HandOverItem::Frame { frame, done } => {
                    if rule == InjectedBug::Unsigned {
                        (0..SINKS.len()).for_each(|at| log.advance(&sink(at), frame.seq + 1, 1, frame.seq + 1));
                    }
                    ToSuccessor::Frame { frame, done }
                }
                HandOverItem::Wait => break,
                HandOverItem::End => {
                    self.ended = true;
                    ToSuccessor::End
                }
            };
            self.send(said, now, dice.between(MS, 20 * MS));
        }
        Ok(None)
    }

    /// `false`: nothing waits.
    fn open(&mut self, now: Duration) -> Result<bool, String> {
        let Some(transfer) = &mut self.transfer else { return Ok(false) };
        let Some(opening) = transfer.open().map_err(|e| e.to_string())? else { return Ok(false) };
        let ids = transfer.destinations().cloned().collect();
        self.ended = false;
        self.send(ToSuccessor::Begin { opening, ids }, now, MS);
        Ok(true)
    }

    fn send(&mut self, said: ToSuccessor, now: Duration, way: Duration) {
        let at = self.up.back().map_or(now, |(at, _)| *at).max(now + way);
        self.up.push_back((at, said));
    }

    /// The successor has let the leaving node in, and said what it holds.
    pub(super) fn welcomed(&mut self, now: Duration) -> bool {
        if let Some((_, FromSuccessor::Held { upto })) = self.down.pop_front_if(|(at, _)| *at <= now) {
            self.held = Some(upto);
        }
        self.held.is_some()
    }

    /// Crosses that off in the leaving node's log.
    pub(super) fn settle(&self, member: &SimMember) -> Result<(), String> {
        let log = member.log();
        for crossed in
            HandOverReader::of(log, |_| true).skip_to(self.held.unwrap_or_default()).map_err(|e| e.to_string())?
        {
            log.advance(&crossed.id, crossed.upto, crossed.items, crossed.upto);
        }
        Ok(())
    }
}

/// How long a member may take to let somebody in.
pub(super) const WELCOME: Duration = SECOND.saturating_mul(3);
