//! A connection between a member that leaves, or comes back, and one that takes over: messages in their order, late, or none at all.
//!
//! What is said is what the daemons say (`docs/wire.md`, "Hand-over"), without the bytes. The leaver's side of the log is [`wal::Desk`], the
//! heir's is [`wal::Log::begin_hop`] and what belongs to it: the daemons' own.

use std::collections::VecDeque;
use std::time::Duration;

use cluster::Gave;
use wal::{Appended, Desk, DestinationId, Frame, Load, NewFrame, NodeId, Opening, Origin, Stream};

use super::Rule;
use super::delivery_log::Book;
use super::member::{House, Phase, SINKS, letter, sink, stamp};
use crate::network::{Dice, MS, SECOND};

/// A connection that hears nothing ends after this time.
pub(super) const SILENCE: Duration = Duration::from_secs(3);
/// How long what is laid may take to reach the heir's disk before it refuses the rest.
const SETTLE: Duration = Duration::from_secs(2);
/// Messages on the way at once, at most.
const WINDOW: u64 = 40;

#[derive(Debug)]
enum Up {
    Hello,
    Begin { opening: Opening, ids: Vec<DestinationId> },
    Frame { frame: Frame, done: u64 },
    Gap { from: u64, to: u64 },
    End,
}

#[derive(Debug)]
enum Down {
    Held { upto: u64 },
    Durable { upto: u64 },
    Refused,
    Finished,
}

/// What the heir knows of the stream that is open.
struct Seat {
    stream: Stream,
    ids: Vec<DestinationId>,
    next: u64,
    told: u64,
    ended: bool,
}

pub(super) struct Road {
    pub(super) leaver: usize,
    pub(super) heir: usize,
    window: usize,
    /// Starts of both when it began: another process knows nothing of it.
    starts: (u64, u64),
    up: VecDeque<(Duration, Up)>,
    down: VecDeque<(Duration, Down)>,
    silent_since: Option<Duration>,
    /// The heir was asked what it has, and waits for its disk.
    asked: bool,
    seat: Option<Seat>,
    refuses_at: Option<Duration>,
    /// For whoever reads the story.
    pub(super) why: String,
    /// The leaver's side.
    held: Option<u64>,
    desk: Option<Desk>,
    /// All of the open stream is said.
    ended: bool,
}

/// Under which a leaver's numbers stand at its heirs.
fn legacy(node: NodeId) -> NodeId {
    NodeId(node.0.map(|byte| byte ^ 0x80))
}

impl Road {
    pub(super) fn new(leaver: &House, heir: &House, now: Duration, dice: &mut Dice) -> Road {
        Road {
            window: 1 + dice.below(WINDOW) as usize,
            leaver: leaver.at,
            heir: heir.at,
            starts: (leaver.starts, heir.starts),
            up: [(now + 2 * MS, Up::Hello)].into(),
            down: VecDeque::new(),
            silent_since: None,
            asked: false,
            seat: None,
            refuses_at: None,
            why: String::new(),
            held: None,
            desk: None,
            ended: false,
        }
    }

    /// Frames that are given and not signed for.
    pub(super) fn unsigned(&self) -> usize {
        self.desk.as_ref().map_or(0, Desk::unsigned)
    }

    /// `cut`: nothing passes between the two now. `false`: the leaver has given it up.
    pub(super) fn lives(&mut self, now: Duration, heir: &House, cut: bool) -> bool {
        let gone = self.starts.1 != heir.starts || heir.phase != Phase::Serving;
        if !cut && !gone {
            self.silent_since = None;
            return true;
        }
        // A process in its place says at once that it knows nothing.
        let since = *self.silent_since.get_or_insert(now);
        now - since < SILENCE && (cut || heir.phase == Phase::Away)
    }

    /// Nothing is on its way while the line is cut; it comes later.
    pub(super) fn rests(&self) -> bool {
        self.silent_since.is_some()
    }

    /// The heir reads, and says what has become safe.
    pub(super) fn hear(&mut self, house: &mut House, now: Duration, dice: &mut Dice, book: &mut Book) {
        let mut say = Vec::new();
        while self.refuses_at.is_none()
            && let Some((_, said)) = self.up.pop_front_if(|(at, _)| *at <= now)
        {
            if let Err(why) = self.take(said, house, now, book) {
                if self.why.is_empty() {
                    self.why = why;
                }
                self.refuses_at = Some(now + SETTLE);
            }
        }
        let reach = |stream| house.log().reach(stream);
        let of = legacy(NodeId([self.leaver as u8 + 1; 16]));
        let whole = house.log().reach_of(of);
        if self.asked && whole.synced >= whole.laid {
            self.asked = false;
            say.push(Down::Held { upto: whole.synced });
        }
        if let Some(seat) = &mut self.seat {
            let reach = reach(&seat.stream);
            let upto = reach.synced.min(seat.next);
            if upto > seat.told {
                seat.told = upto;
                say.push(Down::Durable { upto });
            }
            let lost = reach.laid < seat.next;
            let settled = seat.told == seat.next || lost;
            if lost {
                self.refuses_at.get_or_insert(now);
            }
            if self.refuses_at.is_some_and(|at| settled || now >= at) {
                self.seat = None;
            } else if seat.ended && settled {
                self.seat = None;
                say.push(Down::Finished);
            }
        }
        if self.seat.is_none() && self.refuses_at.take().is_some() {
            say.push(Down::Refused);
        }
        for said in say {
            let way = dice.between(MS, 20 * MS);
            let at = self.down.back().map_or(now, |(at, _)| *at).max(now + way);
            self.down.push_back((at, said));
        }
    }

    /// Errors: the heir refuses.
    fn take(&mut self, said: Up, house: &mut House, now: Duration, book: &mut Book) -> Result<(), String> {
        let log = house.log().clone();
        let seat = self.seat.as_mut().ok_or("nothing was begun");
        match said {
            Up::Hello => self.asked = true,
            Up::Begin { opening: Opening { epoch, first, next, .. }, ids } => {
                let node = legacy(NodeId([self.leaver as u8 + 1; 16]));
                log.adopt(&ids, stamp(now)).map_err(|e| e.to_string())?;
                log.begin_hop(node, epoch, (first, next), stamp(now)).map_err(|e| e.to_string())?;
                self.seat = Some(Seat { stream: Stream::Hop(node, epoch), ids, next, told: next, ended: false });
            }
            Up::Frame { frame, done } => {
                let seat = seat?;
                let has = |(bit, id): (usize, &DestinationId)| (done >> bit & 1 == 1).then(|| id.delivered());
                let done: Vec<DestinationId> = seat.ids.iter().enumerate().filter_map(has).collect();
                let Stream::Hop(node, epoch) = seat.stream else { return Err("no stream of a node".to_owned()) };
                let origin = Origin::Hop { node, epoch, seq: frame.seq };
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
                        house.letters.insert(seq, letter(&frame.payload));
                        book.handed(self.leaver, self.heir, letter(&frame.payload));
                    }
                    Appended::Held { .. } => {}
                    other => return Err(format!("{} is answered with {other:?}", frame.seq)),
                }
                seat.next = frame.seq + 1;
            }
            Up::Gap { from, to } => {
                let seat = seat?;
                if seat.next != from {
                    return Err(format!("a gap from {from} came where {} was due", seat.next));
                }
                log.gap(&seat.stream, from, to, "delivered", stamp(now)).map_err(|e| e.to_string())?;
                seat.next = to;
            }
            Up::End => seat?.ended = true,
        }
        Ok(())
    }

    /// The leaver reads, crosses off, and puts more on the way. Some: it is over.
    pub(super) fn give(
        &mut self,
        house: &House,
        now: Duration,
        dice: &mut Dice,
        rule: Rule,
    ) -> Result<Option<Gave>, String> {
        let log = house.log().clone();
        if self.desk.is_none() {
            self.desk = Some(Desk::of(&log, |_| true));
            if !self.open(now)? {
                return Ok(Some(Gave::All));
            }
        }
        while let Some((_, said)) = self.down.pop_front_if(|(at, _)| *at <= now) {
            let desk = self.desk.as_mut().ok_or("a desk was opened")?;
            match said {
                Down::Held { .. } => return Err("nobody had asked".to_owned()),
                Down::Durable { upto } => {
                    for crossed in desk.signed(upto).map_err(|liar| liar.to_string())? {
                        log.advance(&crossed.id, crossed.upto, crossed.items, crossed.upto);
                    }
                }
                Down::Refused => {
                    self.desk = None;
                    return Ok(Some(Gave::Refused));
                }
                Down::Finished => {
                    if desk.unsigned() > 0 {
                        return Err(format!("{} frames were never signed for", desk.unsigned()));
                    }
                    if !self.open(now)? {
                        self.desk = None;
                        return Ok(Some(Gave::All));
                    }
                }
            }
        }
        while self.up.len() < self.window && !self.ended {
            let Some(desk) = &mut self.desk else { break };
            let said = match desk.load().map_err(|e| e.to_string())? {
                Load::Gap { from, to, .. } => Up::Gap { from, to },
                Load::Frame { frame, done } => {
                    if rule == Rule::Unsigned {
                        (0..SINKS.len()).for_each(|at| log.advance(&sink(at), frame.seq + 1, 1, frame.seq + 1));
                    }
                    Up::Frame { frame, done }
                }
                Load::Wait => break,
                Load::End => {
                    self.ended = true;
                    Up::End
                }
            };
            self.send(said, now, dice.between(MS, 20 * MS));
        }
        Ok(None)
    }

    /// `false`: nothing waits.
    fn open(&mut self, now: Duration) -> Result<bool, String> {
        let Some(desk) = &mut self.desk else { return Ok(false) };
        let Some(opening) = desk.open().map_err(|e| e.to_string())? else { return Ok(false) };
        let ids = desk.destinations().cloned().collect();
        self.ended = false;
        self.send(Up::Begin { opening, ids }, now, MS);
        Ok(true)
    }

    fn send(&mut self, said: Up, now: Duration, way: Duration) {
        let at = self.up.back().map_or(now, |(at, _)| *at).max(now + way);
        self.up.push_back((at, said));
    }

    /// The heir has let the leaver in, and said what it holds.
    pub(super) fn welcomed(&mut self, now: Duration) -> bool {
        if let Some((_, Down::Held { upto })) = self.down.pop_front_if(|(at, _)| *at <= now) {
            self.held = Some(upto);
        }
        self.held.is_some()
    }

    /// Crosses that off in the leaver's log.
    pub(super) fn settle(&self, house: &House) -> Result<(), String> {
        let log = house.log();
        for crossed in Desk::of(log, |_| true).skip(self.held.unwrap_or_default()).map_err(|e| e.to_string())? {
            log.advance(&crossed.id, crossed.upto, crossed.items, crossed.upto);
        }
        Ok(())
    }
}

/// How long a member may take to let somebody in.
pub(super) const WELCOME: Duration = SECOND.saturating_mul(3);
