//! One member's part in the decisions: as the holder of spans, and as the owner of traces.
//!
//! The members that take part, with their incarnations, form the view, which gives each trace an owner. When it
//! changes, every owner forgets its open traces and every holder reports its undecided spans again, from its WAL. A
//! member exchanges the same messages with itself as with the others.
//!
//! Invariants: an owner decides a trace only after every member of its view has reported all spans up to that time. A
//! holder treats a span as decided only after every owner has said so, and has sent all traces that it has kept.

use crate::judge::Judge;
use crate::message::{Ack, Chunk, Decisions, Message, Missed, Report, Verdict};
use crate::participants::Participants;
use crate::policy::Rules;
use crate::summary::{ByKey, Summary, TraceId, key};
use cluster::Ring;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use xxhash_rust::xxh3::Xxh3;

/// A report is sent as soon as it has this many traces.
const REPORT_TRACES: usize = 16_384;
/// One frame may add traces up to this number.
const REPORT_TRACES_MAX: usize = 3 * REPORT_TRACES;
const TOLERANCE_MS_MAX: u64 = 5_000;
/// A new view needs several exchanges before its first decision. For this many rounds, they are this much faster.
const QUICK_ROUNDS: u64 = 2;
const QUICK_DIVISOR: u64 = 8;

/// Why a trace is kept without a policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    Unreachable,
    Memory,
}

impl Doubt {
    pub const ALL: [Doubt; 2] = [Doubt::Unreachable, Doubt::Memory];

    /// The text that stands in place of a policy's name. No policy's name begins with `_`.
    pub const fn name(self) -> &'static str {
        match self {
            Doubt::Unreachable => "_unreachable",
            Doubt::Memory => "_memory",
        }
    }
}

/// The next report to one owner.
struct Outbox {
    session: u64,
    from: Vec<u64>,
    to: Vec<u64>,
    /// The time up to which each shard has been read.
    through_ms: Vec<u64>,
    traces: ByKey<(TraceId, Summary, u64)>,
}

/// What an owner has of one holder.
struct Received {
    to: Vec<u64>,
    through_ms: u64,
    /// The owner's clock less the holder's. It is measured once, so that a time converts back to itself.
    offset_ms: i64,
}

/// A member of the view, which may be this one.
#[derive(Default)]
struct Link {
    /// It is `None` until the owner has said where to continue, and after a failed exchange.
    outbox: Option<Outbox>,
    /// Whether it has responded with this view, and so has said what it has missed of all its members.
    has_agreed: bool,
    received: Option<Received>,
    /// The last verdict for this member as a holder, and from it as an owner.
    given: Option<Verdict>,
    taken: Option<Verdict>,
    /// What it has decided without third members.
    missed_others: Vec<Missed>,
}

pub struct Node {
    name: String,
    incarnation: u64,
    rules: Rules,
    participants: Participants,
    judge: Judge,
    kept: Decisions,
    /// The members of the view by name, and their ring.
    links: BTreeMap<String, Link>,
    ring: Ring,
    has_one_owner: bool,
    view: u64,
    view_began_ms: u64,
    session: u64,
    /// Whether its decisions may have omitted the spans of a member that it does not know yet.
    has_worked: bool,
    /// Another member has decided traces without the spans that have arrived here up to this time.
    missed_ms: u64,
    /// The time of its start, if it had no undecided spans then.
    empty_ms: Option<u64>,
    /// The time up to which the spans are decided, and that at which it last moved on.
    decided_ms: u64,
    progress_ms: u64,
}

impl Node {
    /// `incarnation` must be random and not 0.
    pub fn new(name: String, incarnation: u64, rules: Rules, mut participants: Participants, now_ms: u64) -> Node {
        participants.resume(now_ms);
        let mut node = Node {
            name,
            incarnation,
            participants,
            judge: Judge::new(rules.clone()),
            kept: Decisions::default(),
            links: BTreeMap::new(),
            ring: Ring::default(),
            has_one_owner: rules.needs_one_owner(),
            view: 0,
            view_began_ms: now_ms,
            session: incarnation,
            has_worked: false,
            missed_ms: 0,
            empty_ms: None,
            decided_ms: 0,
            progress_ms: now_ms,
            rules,
        };
        node.update_view(now_ms);
        node
    }

    /// Notes that this member starts without undecided spans, so that no earlier decision can have missed any.
    pub fn start_empty(&mut self, now_ms: u64) {
        self.empty_ms = Some(now_ms);
    }

    /// Follows the cluster, which lists these other members now.
    pub fn set_members(&mut self, listed: &[String], now_ms: u64) {
        for name in listed {
            self.meet(name, now_ms);
        }
        self.participants.expire(listed, self.rules.patience_ms, now_ms);
        self.update_view(now_ms);
    }

    fn meet(&mut self, name: &str, now_ms: u64) {
        self.participants.meet(name, now_ms, self.tolerance_ms());
    }

    /// The spans that a new member has received this long before the others have met it count as late ones.
    fn tolerance_ms(&self) -> u64 {
        (self.rules.wait_ms / 4).min(TOLERANCE_MS_MAX)
    }

    /// Returns the time between two messages to a member.
    pub fn round_ms(&self, now_ms: u64) -> u64 {
        let round_ms = self.rules.round_ms();
        if now_ms < self.view_began_ms + QUICK_ROUNDS * round_ms { round_ms / QUICK_DIVISOR } else { round_ms }
    }

    fn update_view(&mut self, now_ms: u64) {
        let members: BTreeMap<&str, u64> =
            self.participants.present().chain([(&*self.name, self.incarnation)]).collect();
        let mut hash = Xxh3::with_seed(self.rules.fingerprint);
        for (name, incarnation) in &members {
            hash.update(name.as_bytes());
            hash.update(&incarnation.to_le_bytes());
        }
        if std::mem::replace(&mut self.view, hash.digest()) == self.view {
            return;
        }
        self.links = members.keys().map(|name| ((*name).to_owned(), Link::default())).collect();
        let owners = if self.has_one_owner { 1 } else { members.len() };
        self.ring = Ring::new(members.into_keys().take(owners).map(Into::into));
        self.judge.clear();
        self.session = self.session.wrapping_add(1);
        self.view_began_ms = now_ms;
    }

    pub fn view(&self) -> u64 {
        self.view
    }

    pub fn participants(&self) -> &Participants {
        &self.participants
    }

    pub fn judge(&self) -> &Judge {
        &self.judge
    }

    /// Returns the members whose silence delays or has prevented decisions.
    pub fn missing_members(&self, now_ms: u64) -> Vec<String> {
        let since_ms = now_ms.saturating_sub(TOLERANCE_MS_MAX + self.rules.round_ms());
        self.participants.silent_since(since_ms).map(str::to_owned).collect()
    }

    /// Returns the position in a shard from which spans are to be reported next, or `None` if no report has room.
    pub fn unreported(&self, shard: usize) -> Option<u64> {
        let outboxes = || self.links.values().filter_map(|link| link.outbox.as_ref());
        let is_full = outboxes().any(|outbox| outbox.traces.len() >= REPORT_TRACES);
        // Until a new member has responded, it is suspected of having handed over spans that decisions have missed.
        let is_agreed = self.links.values().all(|link| link.has_agreed) && self.participants.has_majority(&self.name);
        outboxes().map(|outbox| outbox.to[shard]).min().filter(|_| !is_full && is_agreed)
    }

    /// Returns the time up to which others have decided traces without the spans that have arrived here.
    pub fn missed_ms(&self) -> u64 {
        self.missed_ms
    }

    /// Whether a trace may have been decided without these spans. They were received here, or by a member that
    /// has handed them over. `received_ms` is more than one moment only if the wall clock has stepped back since.
    pub fn is_missed(&self, received_ms: RangeInclusive<u64>, appended_ms: u64, is_handed_over: bool) -> bool {
        let (earliest_ms, latest_ms) = received_ms.into_inner();
        let handed_over_ms = appended_ms + 3 * self.rules.round_ms();
        let covers = |missed: Missed| earliest_ms <= missed.received_ms && missed.held_ms <= handed_over_ms;
        let elsewhere = self.links.values().flat_map(|link| link.missed_others.iter().copied());
        // The member that has decided without spans so old may be away, and unable to say so. By the earliest moment,
        // every hand-over would be overdue for as long as the step back was.
        let is_overdue = appended_ms > latest_ms + self.rules.give_up_ms();
        appended_ms <= self.missed_ms
            || is_handed_over && (is_overdue || self.participants.missed(&self.name).chain(elsewhere).any(covers))
    }

    /// Adds spans of the frame `seq` to the report for their owner.
    pub fn report(&mut self, shard: usize, seq: u64, id: TraceId, summary: &Summary, arrived_ms: u64) {
        let key = key(id);
        let link = self.ring.owner(key).and_then(|owner| self.links.get_mut(owner));
        let Some(outbox) = link.and_then(|link| link.outbox.as_mut()).filter(|outbox| outbox.to[shard] <= seq) else {
            return;
        };
        if outbox.traces.len() >= REPORT_TRACES_MAX {
            return self.keep(id, Doubt::Memory);
        }
        let (_, known, first_ms) = outbox.traces.entry(key).or_insert((id, Summary::default(), arrived_ms));
        known.merge(summary);
        *first_ms = arrived_ms.min(*first_ms);
    }

    /// Notes that [`Node::report`] has had the frames of a shard before `to`, which are all up to `through_ms`.
    pub fn reported(&mut self, shard: usize, to: u64, through_ms: u64) {
        for outbox in self.links.values_mut().filter_map(|link| link.outbox.as_mut()).filter(|it| it.to[shard] <= to) {
            outbox.to[shard] = to;
            outbox.through_ms[shard] = through_ms.max(outbox.through_ms[shard]);
        }
    }

    pub fn keep(&mut self, id: TraceId, doubt: Doubt) {
        self.kept.add(id, doubt.name(), 0, 0);
    }

    /// Returns the traces that this member has kept since the last call. They must be passed on before any verdict.
    pub fn take_kept(&mut self, now_ms: u64) -> Vec<Chunk> {
        self.kept.take(now_ms)
    }

    /// Decides the traces for which all members have reported.
    pub fn decide(&mut self, now_ms: u64) {
        let through = |link: &Link| link.received.as_ref().map_or(0, |received| received.through_ms);
        let until_ms = self.links.values().map(through).min().unwrap_or_default().min(now_ms);
        // Spans that were handed over lie later in their new WAL than the times at which their traces are due.
        if until_ms < self.view_began_ms || !self.participants.has_majority(&self.name) {
            return;
        }
        self.has_worked |= self.links.len() > 1 || self.judge.open_traces() > 0;
        let arrived_ms = self.judge.decide_into(until_ms, self.ring.share(&self.name), &mut self.kept);
        if self.has_worked {
            self.participants.note_decisions(until_ms);
        }
        for link in self.links.values_mut() {
            link.given = link.received.as_ref().map(|received| Verdict {
                view: self.view,
                to: received.to.clone(),
                arrived_ms: arrived_ms.saturating_add_signed(-received.offset_ms),
            });
        }
    }

    /// Whether the traces of a frame are decided.
    pub fn is_decided(&self, shard: usize, seq: u64, arrived_ms: u64) -> bool {
        let covers = |verdict: &Verdict| arrived_ms <= verdict.arrived_ms && verdict.to.get(shard) > Some(&seq);
        self.links.values().all(|link| link.taken.as_ref().is_some_and(covers))
    }

    /// Whether a frame has waited for so long that its traces must be kept.
    pub fn is_overdue(&self, arrived_ms: u64, now_ms: u64) -> bool {
        now_ms > arrived_ms + self.rules.give_up_ms() && now_ms > self.progress_ms + self.rules.stall_ms()
    }

    /// Returns the time up to which all owners have decided the spans that have arrived.
    pub fn decided_ms(&self) -> u64 {
        self.decided_ms
    }

    /// Whether the report for a member should not wait for the next round.
    pub fn has_full_report(&self, to: &str) -> bool {
        self.links.get(to).and_then(|link| link.outbox.as_ref()).is_some_and(|it| it.traces.len() >= REPORT_TRACES)
    }

    /// Returns the next message for a node, without the kept traces. `has_all_kept` says whether it will have them all.
    pub fn message(&mut self, to: &str, has_all_kept: bool, now_ms: u64) -> Message {
        let link = self.links.get_mut(to);
        let verdict = link.as_ref().and_then(|link| link.given.clone()).filter(|_| has_all_kept);
        let report = link.and_then(|link| link.outbox.as_mut()).map(|outbox| {
            let mut report = Report {
                session: outbox.session,
                from: std::mem::replace(&mut outbox.from, outbox.to.clone()),
                to: outbox.to.clone(),
                through_ms: outbox.through_ms.iter().copied().min().unwrap_or(now_ms),
                base_ms: now_ms,
                parts: Vec::with_capacity(outbox.traces.len()),
            };
            for (id, summary, arrived_ms) in std::mem::take(&mut outbox.traces).into_values() {
                report.push(id, &summary, arrived_ms);
            }
            report
        });
        let decided_ms = if has_all_kept { self.decided_ms } else { 0 };
        Message {
            sender: self.name.clone(),
            incarnation: self.incarnation,
            now_ms,
            report,
            verdict,
            decided_ms,
            ..Message::default()
        }
    }

    /// Says that this member stops, in its own list of participants. Its last messages must say so too.
    pub fn stop(&mut self) {
        self.participants.stop();
    }

    /// Returns the message which says that this member has handed over all its spans after it has stopped.
    pub fn farewell(&self) -> Message {
        Message {
            sender: self.name.clone(),
            incarnation: self.incarnation,
            is_last: true,
            has_left: true,
            ..Message::default()
        }
    }

    /// Handles a message whose kept traces the caller has taken.
    pub fn receive(&mut self, message: Message, now_ms: u64) -> Ack {
        let offset_ms = now_ms.wrapping_sub(message.now_ms) as i64;
        if let Some(report) = message.report.as_ref().filter(|report| report.session == self.session) {
            self.accept(&message.sender, report, offset_ms);
        }
        if message.is_last {
            self.participants.part(&message.sender, message.incarnation);
            for (name, missed_ms) in &message.missed_ms {
                let missed_ms = missed_ms.saturating_add_signed(offset_ms);
                if *name == self.name {
                    self.missed_ms = self.missed_ms.max(missed_ms);
                } else {
                    self.participants.inherit(name, missed_ms, now_ms);
                }
            }
            // Its successor reports the same spans, so nothing is decided until the view has changed.
            if let Some(link) = self.links.get_mut(&message.sender) {
                link.received = None;
            }
        }
        if message.has_left {
            self.participants.leave(&message.sender, message.incarnation);
            self.update_view(now_ms);
        }
        if let Some(verdict) = message.verdict.filter(|verdict| verdict.view == self.view) {
            self.take_verdict(&message.sender, verdict, now_ms);
        }
        let received = self.links.get(&message.sender).and_then(|link| link.received.as_ref());
        let missed_ms = if message.sender == self.name { 0 } else { self.participants.missed_ms(&message.sender) };
        let of_sender = |ms: u64| ms.saturating_add_signed(offset_ms.saturating_neg());
        let convert = |it: Missed| Missed { received_ms: of_sender(it.received_ms), held_ms: of_sender(it.held_ms) };
        Ack {
            incarnation: self.incarnation,
            rules: self.rules.fingerprint,
            view: self.view,
            session: self.session,
            received: received.map(|received| received.to.clone()).unwrap_or_default(),
            missed_ms: if missed_ms == 0 { 0 } else { of_sender(missed_ms) },
            missed_others: self.participants.missed(&message.sender).map(convert).collect(),
            has_followers: false,
            left: self.participants.left(),
            empty_ago_ms: self.empty_ms.map(|at_ms| now_ms.saturating_sub(at_ms)),
        }
    }

    /// A report that begins before the end of the last one is a repeat. One may begin later if its holder has given up.
    fn accept(&mut self, sender: &str, report: &Report, offset_ms: i64) {
        let Some(link) = self.links.get_mut(sender) else { return };
        let received = link.received.get_or_insert(Received { to: Vec::new(), through_ms: 0, offset_ms });
        if report.from.iter().zip(&received.to).any(|(from, known)| from < known) {
            return;
        }
        received.to.clone_from(&report.to);
        if report.through_ms > 0 {
            received.through_ms = received.through_ms.max(report.through_ms.saturating_add_signed(received.offset_ms));
        }
        for (id, summary, arrived_ms) in report.traces() {
            if !self.judge.add(id, summary, arrived_ms.saturating_add_signed(received.offset_ms)) {
                self.kept.add(id, Doubt::Memory.name(), 0, 0);
            }
        }
    }

    fn take_verdict(&mut self, sender: &str, verdict: Verdict, now_ms: u64) {
        if let Some(link) = self.links.get_mut(sender) {
            link.taken = Some(verdict);
        }
        let of_link = |link: &Link| link.taken.as_ref().map_or(0, |verdict| verdict.arrived_ms);
        let decided_ms = self.links.values().map(of_link).min().unwrap_or_default();
        if decided_ms > self.decided_ms {
            self.decided_ms = decided_ms;
            self.progress_ms = now_ms;
        }
    }

    /// Handles the response to the last message. `cursors` are the positions of the first undecided frames.
    pub fn acknowledged(&mut self, by: &str, ack: &Ack, cursors: &[u64], now_ms: u64) {
        if self.participants.forget_if_returned(by, ack.incarnation) {
            self.meet(by, now_ms);
        }
        for (name, incarnation) in &ack.left {
            self.participants.leave(name, *incarnation);
        }
        if let Some(ago_ms) = ack.empty_ago_ms {
            self.participants.note_empty_start(by, now_ms.saturating_sub(ago_ms) + self.tolerance_ms());
        }
        self.participants.hear(by, ack.incarnation, ack.rules == self.rules.fingerprint, now_ms);
        self.update_view(now_ms);
        if ack.view == self.view {
            self.participants.agree(by);
        }
        self.missed_ms = self.missed_ms.max(ack.missed_ms);
        let Some(link) = self.links.get_mut(by) else { return };
        link.has_agreed |= ack.view == self.view;
        link.missed_others.clone_from(&ack.missed_others);
        let continues = |outbox: &Outbox| outbox.session == ack.session && outbox.from == ack.received;
        if ack.view != self.view {
            link.outbox = None;
        } else if !link.outbox.as_ref().is_some_and(continues) {
            let received = ack.received.iter().chain(std::iter::repeat(&0));
            let from: Vec<u64> = cursors.iter().zip(received).map(|(cursor, known)| *cursor.max(known)).collect();
            let through_ms = vec![0; from.len()];
            link.outbox =
                Some(Outbox { session: ack.session, to: from.clone(), from, through_ms, traces: ByKey::default() });
        }
    }

    /// Notes that the last message may not have arrived.
    pub fn failed(&mut self, to: &str) {
        if let Some(link) = self.links.get_mut(to) {
            link.outbox = None;
        }
    }

    /// Notes that a member has responded that it does not sample for this destination.
    pub fn refused(&mut self, by: &str, now_ms: u64) {
        self.failed(by);
        // It may have decided without this member while the two were apart, and can no longer say so.
        if self.participants.has_lost(by) {
            self.missed_ms = self.missed_ms.max(now_ms);
        }
        self.participants.exclude(by);
        self.update_view(now_ms);
    }

    /// Exchanges a message with this member itself.
    pub fn loop_back(&mut self, cursors: &[u64], now_ms: u64) {
        let name = self.name.clone();
        let message = self.message(&name, true, now_ms);
        let ack = self.receive(message, now_ms);
        self.acknowledged(&name, &ack, cursors, now_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 10_000_000;

    fn node() -> Node {
        let (wait_ms, patience_ms, late_ms, memory_bytes) = (6_000, 8_000, 60_000, 1 << 20);
        let rules = Rules { policies: Vec::new(), wait_ms, patience_ms, late_ms, memory_bytes, fingerprint: 0 };
        Node::new("a".into(), 1, rules, Participants::default(), NOW_MS)
    }

    #[test]
    fn spans_are_missed_if_a_lost_member_returns_without_a_sampler() {
        let mut node = node();
        let members = ["had one".to_owned(), "never had one".to_owned()];
        node.set_members(&members, NOW_MS);
        node.acknowledged("had one", &Ack { incarnation: 2, ..Ack::default() }, &[0], NOW_MS);
        node.set_members(&members, NOW_MS + 9_000);

        node.refused("never had one", NOW_MS + 10_000);
        assert_eq!(node.missed_ms(), 0);
        node.refused("had one", NOW_MS + 11_000);
        node.refused("had one", NOW_MS + 12_000);
        assert_eq!(node.missed_ms(), NOW_MS + 11_000, "later spans are judged by the policies");
    }

    #[test]
    fn handed_over_spans_are_missed_if_they_may_have_been_received_while_a_member_was_absent() {
        let mut node = node();
        let (hour_ago_ms, recent_ms) = (NOW_MS - 3_600_000, NOW_MS - 100);
        assert!(!node.is_missed(hour_ago_ms..=recent_ms, NOW_MS, true));
        assert!(node.is_missed(hour_ago_ms..=hour_ago_ms, NOW_MS, true));

        let missed_ms = BTreeMap::from([("c".into(), NOW_MS - 5_000)]);
        let last = Message { sender: "b".into(), incarnation: 2, now_ms: NOW_MS, is_last: true, ..Message::default() };
        node.receive(Message { missed_ms, ..last }, NOW_MS);

        assert!(node.is_missed(NOW_MS - 6_000..=recent_ms, NOW_MS, true));
        assert!(!node.is_missed(NOW_MS - 4_000..=recent_ms, NOW_MS, true));
        assert!(!node.is_missed(NOW_MS - 6_000..=recent_ms, NOW_MS, false));
    }
}
