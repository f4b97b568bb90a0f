//! Sends one load of parts until all of it is accepted, dropped or quarantined.
//!
//! - A rejected request is divided by parts, a part by series, until the rejected series is isolated; it goes to quarantine. Prometheus' 1.0 receiver
//!   stores nothing of a rejected request, Mimir and 2.0 keep the good series: sending them again is right for both ([`super::target_queues`]).
//! - A part that an earlier run may have sent is divided once: if both halves are rejected, the receiver has it already.
//! - A failure that does not mention the data is judged by [`crate::evidence`]. While nothing is accepted, single-series trials are sent instead, to
//!   notice the receiver's return and to distinguish a failing request from an outage. Their samples are sent again with the whole: a receiver
//!   accepts the newest sample of a series twice.
//!
//! Limitation: isolating a series costs requests. If the first [`REJECTIONS_MIN`] rejections find nothing that is accepted, or after
//! [`REJECTIONS_MAX`], the rest of what is rejected goes to quarantine together.

mod attempt;

use super::circuit_breaker::CircuitBreaker;
use super::rejected::{REJECTED_AGAIN, RejectedSeries};
use super::response::{Failed, Rejection, Response, TOO_LARGE, classify};
use super::target_queues::{QueuedPart, RequestParts};
use crate::evidence::{Failure, Failures};
use bytes::Bytes;
use futures_util::future::join_all;
use model::remote_write::{Doubt, ItemCounts, Part, Protocol, body, identity};
use net::http::{HttpClient, Reply};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use store::reader::cursor_tracker::Counts;
use store::reader::retry::Backoff;
use store::reader::{quarantine_until_synced, unless_stopped};
use store::{AT_MOST, Ledger, QuarantineItem, QuarantineLog};
use telemetry::{RemoteStorage, Request, Suspects, now_ns};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// Rejections that are followed up in one load; fewer if nothing of it is accepted.
const REJECTIONS_MAX: u32 = 1_024;
const REJECTIONS_MIN: u32 = 64;
/// Longest pause between two tries of a request that fails while others are accepted.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// Loads whose lanes continue without them while their last series is tried for `limits.patience`.
const OUTLASTED_MAX: usize = 8;
/// Reason of records that an operator set aside.
const SET_ASIDE: &str = "set_aside";

/// What all requests of a destination share.
pub(super) struct Sender {
    pub(super) client: HttpClient,
    pub(super) protocol: Protocol,
    pub(super) ledger: Arc<Ledger>,
    pub(super) quarantine: QuarantineLog,
    pub(super) stop: watch::Receiver<bool>,
    /// How long a single series is tried that gets answers as if the receiver were not available.
    pub(super) patience: Duration,
    pub(super) breaker: CircuitBreaker,
    pub(super) rejected: Arc<RejectedSeries>,
    /// Failures of the receiver since the concurrency limit was last updated.
    pub(super) failures: Cell<u32>,
    /// What is known of the loads that fail, by their number.
    pub(super) failing: RefCell<BTreeMap<u64, Suspects>>,
    /// How often an operator has set failing records aside.
    pub(super) set_aside: Cell<u64>,
    /// What was accepted last, with its lane, until that lane sends newer samples: the receiver accepts it again if it accepts anything.
    pub(super) good: RefCell<Option<(u64, Part)>>,
    /// Loads so far.
    pub(super) loads: Cell<u64>,
    /// Lanes that continue although a load of theirs is not at its end, and how many such loads there are.
    pub(super) released: RefCell<Vec<u64>>,
    pub(super) outlasted: Cell<usize>,
    pub(super) is_released: Notify,
}

/// What became of a load.
pub(super) struct Delivered {
    pub(super) lanes: Vec<u64>,
    /// Records in the cursor tracker, and the counts of their parts. None: the process is stopping, and nothing may be counted.
    pub(super) settled: Option<Vec<(u64, Counts)>>,
    /// If it was accepted at the first attempt: how long it took, and samples in it.
    pub(super) took: Option<(Duration, u32)>,
}

/// A part that is not settled: which item it belongs to, and whether it is still all of it.
struct Piece {
    of: usize,
    part: Part,
    is_whole: bool,
}

/// Pieces that are sent in one request.
struct Group {
    pieces: Vec<Piece>,
    failures: Failures,
    /// The last failure's text.
    text: Option<String>,
    /// It, or what it was a half of, has failed while others were accepted.
    is_suspect: bool,
    backoff: Backoff,
    retry_at: Option<Instant>,
    /// A single series identified as the cause, retried until [`Sender::patience`] is over.
    is_outlasting: bool,
}

impl Group {
    fn new(pieces: Vec<Piece>) -> Group {
        // Series that were rejected before are suspect from the start.
        let is_suspect = pieces.iter().any(|piece| piece.part.doubt == Some(Doubt::Refused));
        let (failures, backoff) = (Failures::default(), Backoff::default());
        Group { pieces, failures, text: None, is_suspect, backoff, retry_at: None, is_outlasting: false }
    }

    fn tally(&self) -> ItemCounts {
        self.pieces.iter().fold(ItemCounts::default(), |mut tally, piece| {
            tally += piece.part.tally;
            tally
        })
    }

    fn body(&self) -> Bytes {
        body(self.pieces.iter().map(|piece| &piece.part)).into()
    }

    /// Its only piece if that is one series.
    fn single(&self, protocol: Protocol) -> Option<&Part> {
        match &self.pieces[..] {
            [one] if one.part.count(protocol) < 2 => Some(&one.part),
            _ => None,
        }
    }
}

/// The delivery state of one load.
struct Case<'a> {
    sender: &'a Sender,
    /// Identifies a load.
    who: u64,
    last_seq: u64,
    /// Unix nanoseconds.
    oldest: u64,
    newest: u64,
    heads: Vec<Head>,
    /// The last piece that was accepted, as [`Sender::good`].
    good: Option<Part>,
    counts: Vec<Counts>,
    /// On their way to quarantine, with the item they belong to.
    refused: Vec<(usize, QuarantineItem)>,
    rejections: u32,
    accepted: u32,
    tries: u32,
    /// [`Sender::set_aside`] when it began to fail.
    set_aside: Option<u64>,
    /// Records below it have been dropped.
    floor: u64,
    /// Its lanes continue without it.
    is_released: bool,
    took: Option<(Duration, u32)>,
}

/// What is known of an item.
struct Head {
    /// Its record in the cursor tracker.
    batch: u64,
    seq: u64,
    lane: u64,
    /// An earlier run may have sent it.
    again: bool,
}

/// The end of one try.
enum Outcome {
    Accepted,
    Rejected(Rejection),
    /// A single series that fails while others are accepted.
    GivenUp(Rejection),
    Wait,
    Divide,
    /// Some of the load is not wanted any more: see [`Case::yield_to_operator`].
    Interrupted,
}

impl Sender {
    /// Runs until everything in the load is settled, or the process ends.
    pub(super) async fn deliver(&self, load: RequestParts) -> Delivered {
        let lanes: Vec<u64> = load.iter().map(|item| item.lane).collect();
        let Some((mut case, pieces)) = Case::new(self, load) else {
            return Delivered { lanes, settled: Some(Vec::new()), took: None };
        };
        let settled = unless_stopped(&self.stop, case.settle(pieces)).await.flatten();
        let is_last = self.failing.borrow().keys().all(|who| *who == case.who);
        if settled.is_some() && is_last {
            self.ledger.succeeded();
        }
        let lanes = if case.is_released { Vec::new() } else { lanes };
        Delivered { lanes, settled: settled.map(|()| case.booked()), took: case.took }
    }

    /// Sends metric metadata without retry, since it is sent again every minute. No sample waits for it.
    pub(super) async fn describe(&self, part: Part) -> Delivered {
        let (body, begun) = (Bytes::from(body([&part].into_iter())), Instant::now());
        let reply = match self.breaker.is_open() {
            true => None,
            false => unless_stopped(&self.stop, self.client.post(body.clone())).await,
        };
        if let Some(reply) = reply {
            self.requested(&reply, begun, &body, 0, None);
            match classify(reply, self.protocol, part.tally) {
                Response::Accepted => self.remote().described(part.tally, body.len() as u64),
                Response::Rejected(Rejection { text, .. }) | Response::Failed(Failed { text, .. }) => {
                    tracing::debug!(destination = %self.ledger.id, error = text, "metric metadata not accepted");
                    self.remote().failed(part.tally);
                }
            }
        }
        Delivered { lanes: Vec::new(), settled: Some(Vec::new()), took: None }
    }

    pub(super) fn remote(&self) -> &RemoteStorage {
        &self.ledger.account().remote
    }

    fn requested(
        &self,
        reply: &Result<Reply, String>,
        begun: Instant,
        body: &Bytes,
        items: u32,
        of: Option<&Case<'_>>,
    ) {
        self.ledger.requested(Request {
            signal: self.ledger.signal,
            status: reply.as_ref().map_or(-1, |reply| i32::from(reply.status)),
            seconds: begun.elapsed().as_secs_f64(),
            bytes: body.len() as u64,
            items: items.into(),
            age_s: of.map(|case| Duration::from_nanos(now_ns().saturating_sub(case.oldest)).as_secs_f64()),
            shard: self.ledger.shard,
            last_seq: of.map_or(0, |case| case.last_seq),
        });
    }

    /// Shows the load that has failed for longest, one that fails alone before all others.
    fn show_suspects(&self) {
        let failing = self.failing.borrow();
        let first = failing.values().min_by_key(|suspects| (!suspects.others_accepted, suspects.since_ms));
        self.ledger.suspects(first.cloned());
    }
}

impl<'a> Case<'a> {
    fn new(sender: &'a Sender, load: RequestParts) -> Option<(Case<'a>, Vec<Piece>)> {
        let times = || load.iter().map(|item| item.received_at);
        let head = |item: &QueuedPart| {
            let QueuedPart { batch, seq, lane, possibly_sent: again, .. } = *item;
            Head { batch, seq, lane, again }
        };
        // Doubtful parts hold other series than those of the same record, or older samples.
        let is_newer = |lane| load.iter().any(|item| item.lane == lane && item.part.doubt.is_none());
        sender.good.borrow_mut().take_if(|(lane, _)| is_newer(*lane));
        let case = Case {
            sender,
            who: sender.loads.replace(sender.loads.get() + 1),
            last_seq: load.last()?.seq,
            oldest: times().min()?,
            newest: times().max()?,
            heads: load.iter().map(head).collect(),
            good: None,
            counts: vec![Counts::default(); load.len()],
            refused: Vec::new(),
            rejections: 0,
            accepted: 0,
            tries: 0,
            set_aside: None,
            floor: 0,
            is_released: false,
            took: None,
        };
        let piece = |(of, item): (usize, QueuedPart)| Piece { of, part: item.part, is_whole: true };
        Some((case, load.into_iter().enumerate().map(piece).collect()))
    }

    fn booked(&mut self) -> Vec<(u64, Counts)> {
        self.heads.iter().map(|head| head.batch).zip(std::mem::take(&mut self.counts)).collect()
    }

    /// None: the process ends.
    async fn settle(&mut self, pieces: Vec<Piece>) -> Option<()> {
        let mut groups = VecDeque::from([Group::new(pieces)]);
        loop {
            self.yield_to_operator(&mut groups);
            if !groups.is_empty() && groups.iter().all(|group| group.is_outlasting) {
                self.release();
            }
            // The first that is ready, else the one with the shortest wait.
            let next = groups.iter().enumerate().min_by_key(|(_, group)| group.retry_at).map(|(at, _)| at);
            let Some(mut group) = next.and_then(|at| groups.remove(at)) else { break };
            if group.retry_at.is_some() {
                self.keep_refused().await?;
            }
            match self.send(&mut group).await {
                Outcome::Accepted => self.accept(group),
                Outcome::Rejected(rejection) => self.reject(group, &rejection, &mut groups).await,
                Outcome::GivenUp(rejection) => self.give_up(&group, &rejection),
                Outcome::Divide => self.divide(group, &mut groups),
                Outcome::Wait => groups.push_back(group),
                Outcome::Interrupted => groups.push_front(group),
            }
        }
        self.keep_refused().await
    }

    /// Lets newer samples of the same targets pass, since what is left is unlikely to be accepted. If it is after all, it comes late.
    fn release(&mut self) {
        let Sender { released, outlasted, is_released, .. } = self.sender;
        if self.is_released || outlasted.get() >= OUTLASTED_MAX {
            return;
        }
        self.is_released = true;
        outlasted.set(outlasted.get() + 1);
        released.borrow_mut().extend(self.heads.iter().map(|head| head.lane));
        is_released.notify_one();
    }

    fn accept(&mut self, group: Group) {
        self.accepted += 1;
        let Sender { rejected, protocol, good, .. } = self.sender;
        let mut last = None;
        for Piece { of, part, .. } in group.pieces {
            self.counts[of] += Counts::sent(part.bytes() as u64);
            if part.doubt == Some(Doubt::Refused) {
                for single in part.clone().singles(*protocol) {
                    identity(&single.as_text(*protocol).0).into_iter().for_each(|series| rejected.accepted(series));
                }
            }
            last = Some((self.heads[of].lane, part));
        }
        if self.tries > 0 {
            self.good = last.as_ref().map(|(_, part)| part.clone());
        }
        *good.borrow_mut() = last;
    }

    /// Isolates the rejected series among the pieces of a group, or quarantines it.
    async fn reject(&mut self, mut group: Group, rejection: &Rejection, groups: &mut VecDeque<Group>) {
        self.rejections += 1;
        if group.pieces.len() > 1 {
            let rest = group.pieces.split_off(group.pieces.len() / 2);
            groups.push_front(Group::new(rest));
            groups.push_front(Group::new(group.pieces));
            return;
        }
        let Some(Piece { of, part, is_whole }) = group.pieces.pop() else { return };
        let protocol = self.sender.protocol;
        let piece = |part| Piece { of, part, is_whole: false };
        if is_whole && self.heads[of].again && rejection.reason != TOO_LARGE {
            let halves = part.bisect(protocol).map(|halves| halves.map(piece));
            return match self.rejected_of(halves, groups).await {
                true => {}
                false => self.sender.remote().sent(part.tally, 0, self.newest),
            };
        }
        let limit = if self.accepted > 0 { REJECTIONS_MAX } else { REJECTIONS_MIN };
        let is_single = part.count(protocol) < 2;
        if is_single || rejection.is_whole || self.rejections >= limit {
            return self.refuse(of, &part, rejection, is_single);
        }
        // Series that are likely to be rejected are sent singly: bisecting them would cost more.
        let parts: Vec<Part> = match part.doubt {
            Some(_) => part.singles(protocol),
            None => part.bisect(protocol).into_iter().flatten().collect(),
        };
        parts.into_iter().rev().for_each(|part| groups.push_front(Group::new(vec![piece(part)])));
    }

    /// Sends both halves of a rejected part that an earlier run may have sent. If one of them is rejected alone, or fails, it is put with the
    /// other groups. False: both were rejected, or there is only one series: the receiver has it already.
    async fn rejected_of(&mut self, halves: Option<[Piece; 2]>, groups: &mut VecDeque<Group>) -> bool {
        let Some(halves) = halves else { return false };
        let mut rejected = Vec::new();
        for piece in halves {
            let mut group = Group::new(vec![piece]);
            loop {
                match self.send(&mut group).await {
                    Outcome::Accepted => self.accept(group),
                    Outcome::Rejected(_) => rejected.push(group),
                    Outcome::GivenUp(rejection) => self.give_up(&group, &rejection),
                    Outcome::Wait => continue,
                    Outcome::Divide | Outcome::Interrupted => groups.push_back(group),
                }
                break;
            }
        }
        let is_known = rejected.len() > 1;
        groups.extend(rejected.into_iter().filter(|_| !is_known));
        !is_known
    }

    fn give_up(&mut self, group: &Group, rejection: &Rejection) {
        group.pieces.iter().for_each(|piece| self.refuse(piece.of, &piece.part, rejection, true));
    }

    /// Divides a group into halves, each inheriting its failure.
    fn divide(&mut self, mut group: Group, groups: &mut VecDeque<Group>) {
        let pieces: Vec<Vec<Piece>> = match group.pieces.len() {
            1 => {
                let Some(Piece { of, part, .. }) = group.pieces.pop() else { return };
                let halves = part.bisect(self.sender.protocol).map_or_else(|| vec![part], Vec::from);
                halves.into_iter().map(|part| vec![Piece { of, part, is_whole: false }]).collect()
            }
            all => {
                let rest = group.pieces.split_off(all / 2);
                vec![group.pieces, rest]
            }
        };
        for pieces in pieces.into_iter().rev() {
            let mut half = Group { text: group.text.clone(), is_suspect: true, ..Group::new(pieces) };
            half.failures.add(Failure::Unclear, self.sender.breaker.accepted(), false, Instant::now().into_std());
            groups.push_front(half);
        }
    }

    /// A piece that will not be accepted. `is_single`: it is one series.
    fn refuse(&mut self, of: usize, part: &Part, Rejection { reason, text, .. }: &Rejection, is_single: bool) {
        let Sender { ledger, protocol, rejected, .. } = self.sender;
        let (series, labels) = part.as_text(*protocol);
        let items = u64::from(part.tally.items());
        ledger.rejected(reason, items, text, &labels);
        self.sender.remote().failed(part.tally);
        let known = identity(&series).filter(|_| is_single && *reason != SET_ASIDE);
        // Late samples prove nothing about the next ones of their series.
        if known.is_some_and(|series| !rejected.add(series, reason, part.doubt != Some(Doubt::Late))) {
            self.counts[of] += Counts::dropped(REJECTED_AGAIN, items);
            return;
        }
        let item = QuarantineItem::new(&ledger.id, ledger.signal, self.heads[of].seq, reason, text, "series");
        self.refused.push((of, item.with_labels(labels).with_payload(series.into(), items)));
    }

    /// Quarantines the rejected items with one sync. None: the process is stopping.
    async fn keep_refused(&mut self) -> Option<()> {
        let Sender { quarantine, ledger, stop, .. } = self.sender;
        let refused = std::mem::take(&mut self.refused);
        if let Some((_, first)) = refused.first() {
            let records = refused.iter().map(|(_, item)| item.items).sum::<u64>();
            let (destination, reason, error) = (&ledger.id, first.reason, first.text());
            tracing::warn!(%destination, records, reason, error, "samples rejected, now in quarantine");
        }
        let kept =
            join_all(refused.iter().map(|(_, item)| quarantine_until_synced(quarantine, ledger, stop, item))).await;
        for ((of, item), _) in refused.iter().zip(&kept).filter(|(_, is_kept)| **is_kept) {
            self.counts[*of] += Counts::quarantined(item.reason, item.items, item.bytes());
        }
        kept.into_iter().all(|is_kept| is_kept).then_some(())
    }

    /// Whether an operator, or the backlog limit, has dropped part of this load.
    fn is_interrupted(&self) -> bool {
        let Sender { ledger, set_aside, .. } = self.sender;
        if self.set_aside.is_some() && ledger.takes_set_aside() {
            set_aside.set(set_aside.get() + 1);
        }
        let oldest = self.heads.iter().map(|head| head.seq).min().unwrap_or(u64::MAX);
        self.set_aside.is_some_and(|before| set_aside.get() > before) || ledger.floor() > self.floor.max(oldest)
    }

    /// Removes the pieces that were dropped or set aside.
    fn yield_to_operator(&mut self, groups: &mut VecDeque<Group>) {
        if !self.is_interrupted() {
            return;
        }
        self.floor = self.sender.ledger.floor();
        for group in groups.iter_mut() {
            for piece in group.pieces.extract_if(.., |piece| self.heads[piece.of].seq < self.floor) {
                self.counts[piece.of] += Counts::dropped(AT_MOST, piece.part.tally.items().into());
            }
        }
        let now = self.sender.set_aside.get();
        if self.set_aside.is_some_and(|before| now > before) {
            self.set_aside = Some(now);
            for group in groups.iter_mut() {
                let Some(text) = group.text.clone() else { continue };
                let rejection = Rejection { reason: SET_ASIDE, text, is_whole: false };
                let pieces = std::mem::take(&mut group.pieces);
                pieces.iter().for_each(|piece| self.refuse(piece.of, &piece.part, &rejection, false));
            }
        }
        groups.retain(|group| !group.pieces.is_empty());
    }
}

impl Drop for Case<'_> {
    fn drop(&mut self) {
        let outlasted = &self.sender.outlasted;
        outlasted.set(outlasted.get() - usize::from(self.is_released));
        if self.sender.failing.borrow_mut().remove(&self.who).is_some() {
            self.sender.show_suspects();
        }
    }
}
