//! Chooses the next push to a destination, and handles those that fail.
//!
//! Normally pushes are sent in order, several at a time, and never two with the same stream. When one fails and nothing else was accepted meanwhile,
//! the destination may be down: then one small trial push at a time is sent, with growing pauses, until one is accepted. The trials also divide a
//! failing push, so that its good records prove that the destination works. [`Failures`] decides when a push is divided and a single record rejected.
//! Sizes that a destination refuses are remembered, and larger pushes are divided before they are sent.
//!
//! Pure: time and randomness are arguments. Limitation: waiting pushes are in memory; the caller adds more only while [`Dispatcher::has_capacity`].

use crate::evidence::{Failure, Failures, Step};
use std::collections::{BTreeMap, HashSet};
use std::time::{Duration, Instant};

/// Size of a push that tries whether a destination works. Unit: bytes before compression.
const TRIAL_BYTES: usize = 64 << 10;
/// Trials before pauses grow: enough to find a good record in any push, while the destination fails without a reason or reports that it is down.
const QUICK_TRIALS: u32 = 24;
const QUICK_TRIALS_DOWN: u32 = 4;
const FIRST_TRIALS: u32 = 10;
const QUICK_PAUSE: Duration = Duration::from_millis(2);
const FIRST_PAUSE: Duration = Duration::from_millis(100);
/// Longest pause: a destination that returns is noticed within it.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// The longest pause that a destination may request.
const HINT_MAX: Duration = Duration::from_secs(300);
/// Waiting bytes and pushes beyond which no more are added.
const WAITING_BYTES: usize = 8 << 20;
const WAITING_MAX: usize = 1_024;
/// Smallest limit that is learnt from an answer that blames the rate rather than the size.
const LARGEST_MIN: usize = 64 << 10;
/// Accepted pushes after which a learnt limit is raised by a quarter: the destination's limit may have been raised.
const RAISE_AFTER: u64 = 256;
/// A destination that accepted a push this recently counts as working: a push that fails without a reason is divided immediately, into at most this
/// many parts.
const ALIVE_FOR: Duration = Duration::from_millis(250);
const PARTS_MAX: usize = 256;
/// Rejected records after which the same answer needs less proof.
const KNOWN_AFTER: u32 = 3;
/// Answers that are remembered for that.
const KNOWN_MAX: usize = 32;
/// Distance between the order numbers of two pushes, reserved for the parts that one may be divided into.
const ORDER_STEP: u64 = 1 << 24;

/// A request with one or more records.
pub(super) trait Load: Sized {
    /// Size as the destination counts it. Unit: bytes before compression.
    fn bytes(&self) -> usize;
    /// Streams in it whose records must arrive in order.
    fn streams(&self) -> &[u64];
    fn is_single(&self) -> bool;
    /// Two loads that hold its records in order. None: it cannot be divided.
    fn halves(&self) -> Option<[Self; 2]>;
}

/// A destination's response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    Accepted,
    /// Permanently rejected.
    Rejected,
    TooLarge,
    /// `text`: hash of the answer without its numbers.
    Failed {
        failure: Failure,
        after: Option<Duration>,
        text: u64,
    },
}

/// What the caller has to do.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Settled<L> {
    Accepted(L),
    /// A single record, or a load that cannot be divided, that the destination will not take.
    Rejected(L),
    /// It is sent again, whole or in parts.
    Waits,
}

/// A load with its history.
#[derive(Debug)]
pub(super) struct Piece<L> {
    pub(super) load: L,
    order: u64,
    /// The range of order numbers, from `order` on, reserved for it.
    span: u64,
    failures: Failures,
    /// When it may be sent again if the destination has accepted another push since, and when in any case.
    soon: Option<Instant>,
    due: Option<Instant>,
    /// Accepted pushes of the destination when it was sent.
    accepted: u64,
    is_trial: bool,
    /// It turned out that it cannot be divided.
    is_whole: bool,
}

impl<L: Load> Piece<L> {
    fn new(load: L, order: u64, span: u64) -> Piece<L> {
        Piece {
            load,
            order,
            span,
            failures: Failures::default(),
            soon: None,
            due: None,
            accepted: 0,
            is_trial: false,
            is_whole: false,
        }
    }

    fn is_single(&self) -> bool {
        self.is_whole || self.load.is_single()
    }

    fn is_retry(&self) -> bool {
        self.is_trial || self.failures.tries() > 0
    }

    fn ready_at(&self, accepted: u64) -> Option<Instant> {
        if self.failures.can_decide(accepted) { self.soon } else { self.due }
    }

    fn untried_bytes(&self) -> usize {
        if self.failures.tries() == 0 { self.load.bytes() } else { 0 }
    }

    /// A single record that fails delays no other.
    fn can_be_overtaken(&self) -> bool {
        self.is_single() && self.failures.tries() >= 2
    }
}

/// The destination may be down.
#[derive(Debug)]
struct Pause {
    until: Instant,
    failures: u32,
    has_trial: bool,
}

/// The pushes of one destination and signal.
pub(super) struct Dispatcher<L> {
    waiting: BTreeMap<u64, Piece<L>>,
    waiting_bytes: usize,
    /// Of those that have not failed.
    untried_bytes: usize,
    next_order: u64,
    in_flight: usize,
    /// Of those, the ones that have failed before or try a destination that may be down.
    retrying: usize,
    busy: HashSet<u64>,
    accepted: u64,
    accepted_at: Option<Instant>,
    pause: Option<Pause>,
    width: usize,
    width_max: usize,
    /// Largest push that the destination takes, if it was learnt, and the accepted pushes at that time.
    largest: Option<(usize, u64)>,
    /// Hashes of answers to rejected records, and how many there were.
    known: Vec<(u64, u32)>,
}

impl<L: Load> Dispatcher<L> {
    /// `width`: most pushes at a time.
    pub(super) fn new(width: usize) -> Dispatcher<L> {
        Dispatcher {
            waiting: BTreeMap::new(),
            waiting_bytes: 0,
            untried_bytes: 0,
            next_order: 0,
            in_flight: 0,
            retrying: 0,
            busy: HashSet::new(),
            accepted: 0,
            accepted_at: None,
            pause: None,
            width,
            width_max: width,
            largest: None,
            known: Vec::new(),
        }
    }

    /// Adds a load behind all others.
    pub(super) fn push(&mut self, load: L) {
        let order = self.next_order;
        self.next_order += ORDER_STEP;
        self.wait(Piece::new(load, order, ORDER_STEP));
    }

    fn wait(&mut self, piece: Piece<L>) {
        self.waiting_bytes += piece.load.bytes();
        self.untried_bytes += piece.untried_bytes();
        self.waiting.insert(piece.order, piece);
    }

    fn take(&mut self, order: u64) -> Option<Piece<L>> {
        let piece = self.waiting.remove(&order)?;
        self.waiting_bytes -= piece.load.bytes();
        self.untried_bytes -= piece.untried_bytes();
        Some(piece)
    }

    /// Whether more may be added. While the destination may be down, only enough for a trial with new records: if everything that waits has failed,
    /// those records may be the cause.
    pub(super) fn has_capacity(&self) -> bool {
        self.waiting_bytes < WAITING_BYTES
            && self.waiting.len() < WAITING_MAX
            && (self.pause.is_none() || self.untried_bytes < TRIAL_BYTES)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.in_flight == 0
    }

    pub(super) fn is_paused(&self) -> bool {
        self.pause.is_some()
    }

    /// Whether records that failed are being sent again: [`Dispatcher::suspect`] and [`Dispatcher::remove`] do not see them meanwhile.
    pub(super) fn is_retrying(&self) -> bool {
        self.retrying > 0
    }

    /// Larger pushes are divided before they are sent. Unit: bytes.
    pub(super) fn limit(&mut self, bytes: usize) {
        self.learn(bytes);
    }

    /// The load that has failed most often, when it failed first, and whether others were accepted since.
    pub(super) fn suspect(&self) -> Option<(&L, Instant, bool)> {
        let worst = self.waiting.values().max_by_key(|piece| piece.failures.tries())?;
        Some((&worst.load, worst.failures.since()?, worst.failures.confirmed() > 0))
    }

    /// Takes out the loads that `wanted` accepts by their failures. Those that are being sent stay.
    pub(super) fn remove(&mut self, wanted: impl Fn(&L, &Failures) -> bool) -> Vec<L> {
        let chosen = |piece: &Piece<L>| wanted(&piece.load, &piece.failures);
        let orders: Vec<u64> = self.waiting.values().filter(|piece| chosen(piece)).map(|piece| piece.order).collect();
        orders.into_iter().filter_map(|order| self.take(order)).map(|piece| piece.load).collect()
    }

    /// The next push to be sent now, if there is one.
    pub(super) fn next(&mut self, now: Instant) -> Option<Piece<L>> {
        let is_trial = match &self.pause {
            Some(pause) if pause.has_trial || now < pause.until => return None,
            Some(_) => true,
            None if self.in_flight >= self.width => return None,
            None => false,
        };
        let order = self.choose(is_trial, now)?;
        let mut piece = self.take(order)?;
        let largest = self.largest.map_or(usize::MAX, |(bytes, _)| bytes);
        let is_suspect = is_trial && piece.failures.tries() > 0;
        let most = if is_trial { largest.min(TRIAL_BYTES) } else { largest };
        // A push that has failed is tried in ever smaller parts, until one of them holds none of the records that cause it.
        if is_suspect && self.waiting.len() < WAITING_MAX {
            piece = self.first_half(piece);
        }
        while piece.load.bytes() > most && !piece.is_single() {
            piece = self.first_half(piece);
        }
        (piece.accepted, piece.is_trial) = (self.accepted, is_trial);
        self.in_flight += 1;
        self.retrying += usize::from(piece.is_retry());
        self.busy.extend(piece.load.streams());
        if let Some(pause) = &mut self.pause {
            pause.has_trial = true;
        }
        Some(piece)
    }

    /// Among the pushes that stream order allows: the first that is ready; for a trial, the one tried least.
    fn choose(&self, is_trial: bool, now: Instant) -> Option<u64> {
        let (mut held, mut best): (HashSet<u64>, Option<(u32, u64)>) = (HashSet::new(), None);
        for piece in self.waiting.values() {
            let streams = piece.load.streams();
            let is_free = !streams.iter().any(|stream| self.busy.contains(stream) || held.contains(stream));
            let rank = (piece.failures.tries(), piece.order);
            if is_free && is_trial {
                best = Some(best.map_or(rank, |best| best.min(rank)));
            } else if is_free && piece.ready_at(self.accepted).is_none_or(|at| at <= now) {
                return Some(piece.order);
            }
            if !piece.can_be_overtaken() {
                held.extend(streams);
            }
        }
        best.map(|(_, order)| order)
    }

    /// Puts the second half back, if there are two.
    fn first_half(&mut self, piece: Piece<L>) -> Piece<L> {
        if piece.is_single() {
            return piece;
        }
        match Self::divided(&piece) {
            Some([first, second]) => {
                self.wait(second);
                first
            }
            None => Piece { is_whole: true, ..piece },
        }
    }

    fn divided(piece: &Piece<L>) -> Option<[Piece<L>; 2]> {
        let span = Some(piece.span / 2).filter(|span| *span > 0 && !piece.is_single())?;
        let [first, second] = piece.load.halves()?;
        Some([Piece::new(first, piece.order, span), Piece::new(second, piece.order + span, span)])
    }

    /// When [`Dispatcher::next`] may have something that it does not have now. None: not before an answer or another push.
    pub(super) fn wakes(&self, now: Instant) -> Option<Instant> {
        match &self.pause {
            Some(pause) => (!pause.has_trial && !self.waiting.is_empty()).then_some(pause.until),
            None if self.in_flight >= self.width => None,
            None => {
                self.waiting.values().filter_map(|piece| piece.ready_at(self.accepted)).filter(|at| *at > now).min()
            }
        }
    }

    /// A push that [`Dispatcher::next`] gave has its answer. `random` in 0..1.
    pub(super) fn answered(&mut self, piece: Piece<L>, reply: Reply, now: Instant, random: f64) -> Settled<L> {
        self.in_flight -= 1;
        self.retrying -= usize::from(piece.is_retry());
        piece.load.streams().iter().for_each(|stream| {
            self.busy.remove(stream);
        });
        if let Some(pause) = self.pause.as_mut().filter(|_| piece.is_trial) {
            pause.has_trial = false;
        }
        match reply {
            Reply::Accepted => {
                (self.accepted, self.accepted_at) = (self.accepted + 1, Some(now));
                self.works();
                self.width = (self.width * 2).min(self.width_max);
                self.raise();
                Settled::Accepted(piece.load)
            }
            Reply::Rejected => {
                self.works();
                self.divide_or_reject(piece)
            }
            Reply::TooLarge => {
                self.works();
                self.learn(piece.load.bytes() / 2);
                self.divide_or_reject(piece)
            }
            Reply::Failed { failure, after, text } => self.failed(piece, (failure, after, text), now, random),
        }
    }

    fn failed(
        &mut self,
        mut piece: Piece<L>,
        (failure, after, text): (Failure, Option<Duration>, u64),
        now: Instant,
        random: f64,
    ) -> Settled<L> {
        let others_accepted = self.accepted > piece.accepted;
        let is_single = piece.is_single();
        let is_known = self.known.iter().any(|(known, records)| *known == text && *records >= KNOWN_AFTER);
        // Small pushes are not the cause of a rate limit: they just wait.
        let can_be_blamed = failure != Failure::Limited || piece.load.bytes() >= LARGEST_MIN;
        let is_alive =
            self.accepted_at.is_some_and(|at| now.duration_since(at) < ALIVE_FOR) && self.waiting.len() < PARTS_MAX;
        let step = match piece.failures.add(failure, self.accepted, is_single, now) {
            Step::Wait if is_single && is_known && piece.failures.confirmed() > 0 => Step::Reject,
            Step::Wait if !is_single && is_alive && (is_known || failure == Failure::Unclear) => Step::Divide,
            Step::Reject | Step::Divide if !can_be_blamed => Step::Wait,
            step => step,
        };
        match step {
            Step::Reject => {
                self.remember(text);
                return Settled::Rejected(piece.load);
            }
            Step::Divide => {
                if failure == Failure::Limited {
                    self.learn((piece.load.bytes() / 2).max(LARGEST_MIN));
                }
                match Self::divided(&piece) {
                    Some(halves) => halves.into_iter().for_each(|half| self.wait(half)),
                    None => self.wait(Piece { is_whole: true, ..piece }),
                }
                return Settled::Waits;
            }
            Step::Wait => {}
        }
        let tries = piece.failures.tries();
        let soon = if failure == Failure::Unclear { QUICK_PAUSE } else { FIRST_PAUSE * 2 };
        piece.soon = Some(now + jittered(soon, tries, random));
        piece.due = Some(now + jittered(FIRST_PAUSE, tries, random));
        let is_trial = piece.is_trial;
        self.wait(piece);
        let failures = match &self.pause {
            // Sent before the pause began: it shows nothing new.
            Some(_) if !is_trial => return Settled::Waits,
            Some(pause) => pause.failures + 1,
            None if others_accepted => return Settled::Waits,
            None => 1,
        };
        let pause = match (after, failure) {
            // A little later than requested, so that senders do not all retry at the same moment.
            (Some(after), _) => after.min(HINT_MAX) + FIRST_PAUSE.mul_f64(5.0 * random),
            (None, Failure::Unclear) if failures <= QUICK_TRIALS => QUICK_PAUSE,
            (None, Failure::Unavailable) if failures <= QUICK_TRIALS_DOWN => QUICK_PAUSE,
            (None, Failure::Unclear) => jittered(FIRST_PAUSE, failures - QUICK_TRIALS, random),
            (None, _) => jittered(FIRST_PAUSE, failures.saturating_sub(FIRST_TRIALS), random),
        };
        self.pause = Some(Pause { until: now + pause, failures, has_trial: false });
        Settled::Waits
    }

    /// The destination answers. After a pause it begins with one push at a time.
    fn works(&mut self) {
        if self.pause.take().is_some() {
            self.width = 1;
        }
    }

    fn divide_or_reject(&mut self, piece: Piece<L>) -> Settled<L> {
        match Self::divided(&piece) {
            Some(halves) => {
                halves.into_iter().for_each(|half| self.wait(half));
                Settled::Waits
            }
            None => Settled::Rejected(piece.load),
        }
    }

    fn learn(&mut self, bytes: usize) {
        let known = self.largest.map_or(usize::MAX, |(bytes, _)| bytes);
        self.largest = Some((known.min(bytes.max(1)), self.accepted));
    }

    fn raise(&mut self) {
        if let Some((bytes, since)) = &mut self.largest
            && self.accepted - *since >= RAISE_AFTER
        {
            (*bytes, *since) = (*bytes + *bytes / 4 + 1, self.accepted);
        }
    }

    fn remember(&mut self, text: u64) {
        if let Some((_, records)) = self.known.iter_mut().find(|(known, _)| *known == text) {
            *records += 1;
            return;
        }
        if self.known.len() >= KNOWN_MAX {
            self.known.remove(0);
        }
        self.known.push((text, 1));
    }
}

/// A pause that doubles with each try up to [`LONGEST_PAUSE`], with jitter between half and all of that.
fn jittered(first: Duration, tries: u32, random: f64) -> Duration {
    let ceiling = first.saturating_mul(1 << tries.saturating_sub(1).min(16)).min(LONGEST_PAUSE);
    ceiling.mul_f64(0.5 + random.clamp(0.0, 1.0) / 2.0)
}

#[cfg(test)]
mod tests;
