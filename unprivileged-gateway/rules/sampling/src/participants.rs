//! The members that take part in the decisions, and those that have recently been absent. It is saved on the disk.
//!
//! A member that stops responding still takes part for the time of the patience, so that a restart only delays
//! decisions. After that the others continue if they are the majority, and note that they have missed its spans. A
//! member that has handed over its spans says so, and is not waited for.
//!
//! Limitation: an absent member is forgotten after [`FORGOTTEN_AFTER_MS`]. Both sides of a longer partition then decide
//! by their own spans.

use crate::message::Missed;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const FORGOTTEN_AFTER_MS: u64 = 10 * 60_000;
/// A member may finish requests for this long after its last message.
const LAST_SPANS_MS: u64 = 10_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Participants {
    members: BTreeMap<String, Member>,
    /// Whether this member has said that it stops, and not all others have heard of it since. They do not count it
    /// meanwhile.
    has_stopped: bool,
    /// The time up to which this member has decided.
    #[serde(skip)]
    decided_ms: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Member {
    /// It is 0 until the member has responded to this process.
    #[serde(skip)]
    incarnation: u64,
    /// Whether it has had the same view as this process, and so counts this member.
    #[serde(skip)]
    has_agreed: bool,
    /// If it was new and had no undecided spans, the time before which no decision can have missed any.
    #[serde(skip)]
    empty_ms: u64,
    /// The times at which it became known, and at which it last responded with the same rules.
    since_ms: u64,
    heard_ms: u64,
    has_responded: bool,
    /// Whether it has said that it stops or does not sample. It then gets no spans that the others would miss.
    has_stopped: bool,
    is_absent: bool,
    /// Whether it has handed over all its spans, so that no decision can miss them.
    has_left: bool,
    /// The time at which it became known or last became absent, and that up to which traces were decided without it.
    absent_from_ms: u64,
    missed_ms: u64,
}

impl Member {
    /// Returns the time up to which it may have received spans that were not considered.
    fn missed_spans_ms(&self) -> u64 {
        if self.has_stopped { self.missed_ms.min(self.heard_ms + LAST_SPANS_MS) } else { self.missed_ms }
    }
}

impl Participants {
    /// Continues after a restart, through which the others have probably kept running.
    pub(crate) fn resume(&mut self, now_ms: u64) {
        for member in self.members.values_mut() {
            if member.is_absent && !member.has_left {
                member.missed_ms = member.missed_ms.max(if self.has_stopped { 0 } else { now_ms });
            } else if !member.has_stopped {
                member.heard_ms = now_ms;
            }
        }
    }

    /// Adds a member unless it is known. Spans that it has received in the last `tolerance_ms` count as late ones.
    pub(crate) fn meet(&mut self, name: &str, now_ms: u64, tolerance_ms: u64) {
        if !self.members.contains_key(name) {
            let missed_ms = self.decided_ms.saturating_sub(tolerance_ms);
            // The spans that were handed over before now are not this member's.
            let member =
                Member { since_ms: now_ms, heard_ms: now_ms, absent_from_ms: now_ms, missed_ms, ..Member::default() };
            self.members.insert(name.to_owned(), member);
        }
    }

    /// Notes that a member which responds for the first time has no undecided spans from before a time.
    pub(crate) fn note_empty_start(&mut self, name: &str, at_ms: u64) {
        let Some(member) = self.members.get_mut(name).filter(|member| !member.has_responded) else { return };
        member.empty_ms = at_ms;
        if member.missed_ms < at_ms {
            member.missed_ms = 0;
        }
    }

    /// Notes a response. A member with other rules is running, but does not take part.
    pub(crate) fn hear(&mut self, name: &str, incarnation: u64, has_same_rules: bool, now_ms: u64) {
        let Some(member) = self.members.get_mut(name) else { return };
        // The last message of an incarnation may overtake its last response.
        if member.has_stopped && member.incarnation == incarnation {
            return;
        }
        member.has_responded = true;
        member.has_stopped = false;
        if has_same_rules {
            member.incarnation = incarnation;
            member.heard_ms = now_ms;
            member.is_absent = false;
        }
    }

    pub(crate) fn agree(&mut self, name: &str) {
        if let Some(member) = self.members.get_mut(name) {
            member.has_agreed = true;
        }
    }

    /// Notes the last message of a member's incarnation.
    pub(crate) fn part(&mut self, name: &str, incarnation: u64) {
        if let Some(member) = self.members.get_mut(name).filter(|member| member.incarnation == incarnation) {
            member.has_stopped = true;
        }
    }

    /// Notes that a member has handed over all its spans, unless it has been heard with another incarnation.
    pub(crate) fn leave(&mut self, name: &str, incarnation: u64) {
        if let Some(member) = self.members.get_mut(name).filter(|member| [incarnation, 0].contains(&member.incarnation))
        {
            member.incarnation = incarnation;
            member.has_stopped = true;
            member.is_absent = true;
            member.has_left = true;
        }
    }

    /// Forgets a member that has left and responds again, so that it is met like a new one.
    pub(crate) fn forget_if_returned(&mut self, name: &str, incarnation: u64) -> bool {
        let has_returned =
            self.members.get(name).is_some_and(|member| member.has_left && member.incarnation != incarnation);
        has_returned && self.members.remove(name).is_some()
    }

    /// Returns the members that have left since this process has begun, with their incarnations.
    pub(crate) fn left(&self) -> BTreeMap<String, u64> {
        let left = self.members.iter().filter(|(_, member)| member.has_left && member.incarnation != 0);
        left.map(|(name, member)| (name.clone(), member.incarnation)).collect()
    }

    /// Notes that a member has no sampler. One that has had one may be starting, and keeps its time.
    pub(crate) fn exclude(&mut self, name: &str) {
        if let Some(member) = self.members.get_mut(name).filter(|member| member.is_absent || !member.has_responded) {
            member.has_stopped = true;
            member.is_absent = true;
        }
    }

    /// Whether a member has taken part, and has become absent without saying that it stops.
    pub(crate) fn has_lost(&self, name: &str) -> bool {
        self.members.get(name).is_some_and(|member| member.has_responded && member.is_absent && !member.has_stopped)
    }

    pub(crate) fn stop(&mut self) {
        self.has_stopped = true;
    }

    /// `listed` are the members that the cluster has now.
    pub(crate) fn expire(&mut self, listed: &[String], patience_ms: u64, now_ms: u64) {
        for member in self.members.values_mut().filter(|it| !it.is_absent && now_ms > it.heard_ms + patience_ms) {
            member.is_absent = true;
            member.absent_from_ms = now_ms;
        }
        let is_remembered = |member: &Member| !member.is_absent || now_ms < member.heard_ms + FORGOTTEN_AFTER_MS;
        self.members.retain(|name, member| is_remembered(member) || listed.contains(name));
        self.has_stopped &= !self.members.values().all(|member| member.has_stopped || member.has_agreed);
    }

    pub fn has(&self, name: &str) -> bool {
        self.members.contains_key(name)
    }

    pub fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    /// Yields the other members that take part, with their incarnations.
    pub(crate) fn present(&self) -> impl Iterator<Item = (&str, u64)> {
        self.members.iter().filter(|(_, it)| !it.is_absent).map(|(name, member)| (name.as_str(), member.incarnation))
    }

    /// Yields the members that may have spans, and have not responded since a time.
    pub(crate) fn silent_since(&self, since_ms: u64) -> impl Iterator<Item = &str> {
        let is_silent = move |it: &Member| it.heard_ms < since_ms && !(it.is_absent && it.has_stopped);
        self.members.iter().filter(move |(_, member)| is_silent(member)).map(|(name, _)| name.as_str())
    }

    /// Whether the absent members cannot be deciding by themselves. In a tie, the side with the first name decides.
    pub(crate) fn has_majority(&self, own_name: &str) -> bool {
        let lost = || self.members.iter().filter(|(_, member)| member.is_absent && !member.has_stopped);
        let Some(parted_ms) = lost().map(|(_, member)| member.heard_ms).min() else { return true };
        // The other side does not know the members that have joined since.
        let counts = |member: &Member| !member.is_absent && !member.has_stopped && member.since_ms <= parted_ms;
        let others = self.members.iter().filter(|(_, member)| counts(member)).map(|(name, _)| name.as_str());
        let side: Vec<&str> = others.chain([own_name]).collect();
        let has_first_name = side.iter().copied().min() < lost().map(|(name, _)| name.as_str()).min();
        !self.has_stopped && (side.len(), has_first_name) > (lost().count(), false)
    }

    pub(crate) fn note_decisions(&mut self, until_ms: u64) {
        self.decided_ms = until_ms;
        for member in self.members.values_mut().filter(|member| member.is_absent && !member.has_left) {
            member.missed_ms = until_ms;
        }
    }

    /// Returns the time up to which traces were decided without each member that has been absent.
    pub fn missed_by_name(&self) -> BTreeMap<String, u64> {
        let missed = self.members.iter().filter(|(_, member)| member.missed_ms > 0);
        missed.map(|(name, member)| (name.clone(), member.missed_spans_ms())).collect()
    }

    /// Takes over the note of a member that stops. An unknown member does not take part until it responds.
    pub(crate) fn inherit(&mut self, name: &str, missed_ms: u64, now_ms: u64) {
        let unknown = Member {
            since_ms: now_ms,
            heard_ms: missed_ms.saturating_sub(LAST_SPANS_MS),
            absent_from_ms: missed_ms,
            has_stopped: true,
            is_absent: true,
            missed_ms: self.decided_ms,
            ..Member::default()
        };
        let member = self.members.entry(name.to_owned()).or_insert(unknown);
        if missed_ms >= member.empty_ms {
            member.missed_ms = member.missed_ms.max(missed_ms);
        }
    }

    pub(crate) fn missed_ms(&self, name: &str) -> u64 {
        self.members.get(name).map_or(self.decided_ms, |member| member.missed_ms)
    }

    /// Yields what has been decided without each of the members other than `except`.
    pub(crate) fn missed(&self, except: &str) -> impl Iterator<Item = Missed> {
        let others = self.members.iter().filter(move |(name, member)| *name != except && member.missed_ms > 0);
        others.map(|(_, member)| Missed { received_ms: member.missed_spans_ms(), held_ms: member.absent_from_ms })
    }

    /// Whether they differ in more than the times that move on in every round.
    pub fn differs_from(&self, other: &Participants) -> bool {
        let states = |participants: &Participants| -> Vec<_> {
            let state = |it: &Member| (it.has_responded, it.has_stopped, it.is_absent, it.has_left);
            participants.members.iter().map(|(name, member)| (name.clone(), state(member))).collect()
        };
        self.has_stopped != other.has_stopped || states(self) != states(other)
    }
}
