//! The state machines of a hand-over and of a return after an interrupted one. The caller does the I/O.
//!
//! [`LeavePlan`] tries members in turn until its deadline, including those that appear meanwhile, and waits briefly for
//! one that already has part of the data. Invariant: a successor is recorded in the [`HandOverRecord`] before it gets
//! data. [`ReturnPlan`] queries those successors and removes the record once the cursors are corrected. Limitation: if
//! a successor is unreachable then, the last records that it accepted are delivered twice.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use crate::ring::Name;

/// How long to wait for a member that has received part of the data before sending the same data to another.
pub const PARTIAL_WAIT: Duration = Duration::from_secs(5);
/// The pause before a member that was unreachable or full is retried.
pub const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The maximum wait before the caller offers the members again.
const OFFER_EVERY: Duration = Duration::from_millis(200);
/// How long after the deadline a leaving node may still look for a member to report its orphaned WAL to.
const INFORM_GRACE: Duration = Duration::from_secs(3);
/// The maximum number of successors in a hand-over record. The newest are kept.
pub const NOTED_MAX: usize = 16;

/// Another member that may take over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Successor {
    pub name: Name,
    /// The address of its hand-over listener.
    pub at: SocketAddr,
    /// Whether it is about to leave too. It is then a last resort, and is tried only once.
    pub is_leaving: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandOverOutcome {
    All,
    /// The successor refuses more data for now. It has stored exactly the frames that it acknowledged.
    Refused,
    /// The connection was lost. The successor may have stored more than it acknowledged.
    Broken,
}

/// The next action of a leaving member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaveStep {
    /// Connect to this successor, then call [`LeavePlan::connected`].
    Meet(Successor),
    /// Sync the hand-over record to disk, then call [`LeavePlan::record_saved`].
    Note(HandOverRecord),
    /// Mark the frames that the successor already has as delivered, hand over the backlog, then call
    /// [`LeavePlan::finished_attempt`].
    Give,
    /// Wait, because no successor is available now, then call [`LeavePlan::offer`].
    Wait(Duration),
    /// Close the last connection and stop. If `rest` is set, a backlog remains, and its size is reported to that
    /// member.
    End { rest: bool },
}

struct Candidate {
    successor: Successor,
    /// The time of the next attempt, or `None` if it is not retried.
    retry_at: Option<Duration>,
    /// The time since which it may have stored more than it acknowledged.
    unconfirmed_since: Option<Duration>,
    /// Whether it was among the members that were last offered.
    is_member: bool,
    /// Whether it was reachable at the last attempt.
    is_reachable: bool,
    /// Whether it was contacted to report the orphaned WAL.
    informed: bool,
}

/// The state machine of a leaving member.
pub struct LeavePlan {
    candidates: Vec<Candidate>,
    until: Duration,
    record: HandOverRecord,
    /// The connected candidate, and whether it is in the hand-over record.
    current: Option<(usize, bool)>,
    /// Whether the disk is lost with the process, so that a failure to save the record does not stop the hand-over.
    ephemeral: bool,
    is_complete: bool,
    /// Whether a member may still start, so that the plan waits even if it knows none.
    expects_newcomers: bool,
}

impl LeavePlan {
    /// Creates a plan. `successors` are in order of preference, and `record` is the hand-over record on disk. All times
    /// are on one clock.
    pub fn new(successors: Vec<Successor>, record: HandOverRecord, ephemeral: bool, until: Duration) -> LeavePlan {
        let mut plan = LeavePlan {
            candidates: Vec::new(),
            until,
            record,
            current: None,
            ephemeral,
            is_complete: false,
            expects_newcomers: true,
        };
        plan.offer(successors);
        plan
    }

    /// Sets whether another member may still start. If not, the plan ends when no known member is left to try.
    pub fn expecting_newcomers(self, expects_newcomers: bool) -> LeavePlan {
        LeavePlan { expects_newcomers, ..self }
    }

    /// Sets the members that can take over now, in order of preference. Call it before each [`LeavePlan::step`].
    pub fn offer(&mut self, successors: Vec<Successor>) {
        for candidate in &mut self.candidates {
            candidate.is_member = successors.contains(&candidate.successor);
        }
        let connected = self.current.map(|(at, _)| at);
        for successor in successors {
            if self.candidates.iter().any(|candidate| candidate.successor == successor) {
                continue;
            }
            let mut new = Candidate {
                successor,
                retry_at: Some(Duration::ZERO),
                unconfirmed_since: None,
                is_member: true,
                is_reachable: false,
                informed: false,
            };
            // A restarted pod has another address, but still has the data that it accepted.
            let has_moved = |(at, candidate): &(usize, &mut Candidate)| {
                !candidate.is_member && candidate.successor.name == new.successor.name && connected != Some(*at)
            };
            match self.candidates.iter_mut().enumerate().find(has_moved) {
                Some((_, old)) => {
                    new.unconfirmed_since = old.unconfirmed_since;
                    *old = new;
                }
                None => self.candidates.push(new),
            }
        }
    }

    /// Whether a successor may have more than it acknowledged; if so, the hand-over record is kept.
    pub fn has_unconfirmed(&self) -> bool {
        let interrupted = !self.is_complete && self.current.is_some_and(|(_, is_recorded)| is_recorded);
        interrupted || self.candidates.iter().any(|candidate| candidate.unconfirmed_since.is_some())
    }

    /// Returns the next action. `has_backlog` is whether anything is left to hand over.
    pub fn step(&mut self, now: Duration, has_backlog: bool) -> LeaveStep {
        if !has_backlog {
            return LeaveStep::End { rest: false };
        }
        if self.is_complete || now >= self.until {
            return self.report_orphan(now);
        }
        if let Some((at, is_recorded)) = self.current {
            if is_recorded {
                let to = self.candidates[at].successor.at;
                assert!(
                    self.record.0.iter().any(|(recorded, _)| *recorded == to),
                    "hand-over to {to} was not recorded"
                );
                // The successor has just reported the frames that it has.
                self.candidates[at].unconfirmed_since = None;
                return LeaveStep::Give;
            }
            // Save the record first, so that a crash from here on causes no duplicates.
            let Successor { name, at, .. } = &self.candidates[at].successor;
            self.record.add(name, *at);
            return LeaveStep::Note(self.record.clone());
        }
        let is_awaited =
            |candidate: &Candidate| candidate.unconfirmed_since.is_some_and(|since| now < since + PARTIAL_WAIT);
        let waited_for =
            self.candidates.iter().position(|candidate| candidate.retry_at.is_some() && is_awaited(candidate));
        let soonest = || {
            // An attempt to reach a former member takes seconds, in which a new one could have taken over.
            let members = self.candidates.iter().enumerate().filter(|(_, candidate)| candidate.is_member);
            let ranked =
                members.filter_map(|(at, candidate)| Some((candidate.retry_at?, candidate.successor.is_leaving, at)));
            ranked.min().map(|(.., at)| at)
        };
        let longest_wait = OFFER_EVERY.min(self.until - now);
        let Some((at, retry_at)) = waited_for.or_else(soonest).and_then(|at| Some((at, self.candidates[at].retry_at?)))
        else {
            return if self.expects_newcomers { LeaveStep::Wait(longest_wait) } else { self.report_orphan(now) };
        };
        if retry_at > now {
            return LeaveStep::Wait((retry_at - now).min(longest_wait));
        }
        self.current = Some((at, false));
        LeaveStep::Meet(self.candidates[at].successor.clone())
    }

    /// Finds a member to report the orphaned WAL to.
    fn report_orphan(&mut self, now: Duration) -> LeaveStep {
        // An unreachable member would use up the remaining time.
        let uninformed =
            self.candidates.iter().enumerate().filter(|(_, candidate)| !candidate.informed && candidate.is_member);
        let next = uninformed
            .min_by_key(|(_, candidate)| (!candidate.is_reachable, candidate.successor.is_leaving))
            .map(|(at, _)| at);
        let next = next.filter(|_| self.current.is_none() && now < self.until + INFORM_GRACE);
        if let Some(at) = next {
            self.candidates[at].informed = true;
            self.current = Some((at, false));
            return LeaveStep::Meet(self.candidates[at].successor.clone());
        }
        LeaveStep::End { rest: true }
    }

    /// Records the result of connecting. `is_reachable` is false if the successor was unreachable or refused the
    /// connection.
    pub fn connected(&mut self, now: Duration, is_reachable: bool) {
        if let Some((at, _)) = self.current {
            self.candidates[at].is_reachable = is_reachable;
        }
        if !is_reachable {
            self.disconnect(now, false);
        }
    }

    /// Records whether the hand-over record was written.
    pub fn record_saved(&mut self, now: Duration, written: bool) {
        match &mut self.current {
            Some((_, is_recorded)) if written || self.ephemeral => *is_recorded = true,
            // The next start on this volume sends the remaining backlog. Data handed over without a record would be
            // sent twice.
            _ => self.disconnect(now, false),
        }
    }

    /// Records the result of an attempt. Do not call it if the deadline passed before the successor responded, because
    /// it is then still connected.
    pub fn finished_attempt(&mut self, now: Duration, outcome: HandOverOutcome) {
        match outcome {
            HandOverOutcome::All => self.is_complete = true,
            HandOverOutcome::Refused => self.disconnect(now, false),
            HandOverOutcome::Broken => self.disconnect(now, true),
        }
    }

    fn disconnect(&mut self, now: Duration, is_unconfirmed: bool) {
        let Some(candidate) = self.current.take().and_then(|(at, _)| self.candidates.get_mut(at)) else { return };
        candidate.retry_at = (!candidate.successor.is_leaving).then_some(now + RETRY_AFTER);
        if is_unconfirmed {
            // Retry immediately, because broken connections are often transient.
            candidate.retry_at = candidate.retry_at.map(|_| now);
            candidate.unconfirmed_since = Some(now);
            candidate.is_reachable = false;
        }
    }
}

/// The successors that were sent data. On disk, each line has an address and a name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HandOverRecord(Vec<(SocketAddr, String)>);

impl HandOverRecord {
    /// Parses a record, skipping invalid lines.
    pub fn read(text: &str) -> HandOverRecord {
        let line = |line: &str| {
            let (at, name) = line.split_once(' ').unwrap_or((line, ""));
            Some((at.parse().ok()?, name.to_owned()))
        };
        let mut record = HandOverRecord::default();
        for (at, name) in text.lines().filter_map(line) {
            record.add(&name, at);
        }
        record
    }

    pub fn text(&self) -> String {
        self.0.iter().map(|(at, name)| format!("{at} {name}\n")).collect()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn add(&mut self, name: &str, at: SocketAddr) {
        self.0.retain(|(known, _)| *known != at);
        self.0.push((at, name.to_owned()));
        self.0.drain(..self.0.len().saturating_sub(NOTED_MAX));
    }
}

/// The next action of a restarted member, before it sends anything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReturnStep {
    /// Query which frames this successor has, mark them as delivered, then call [`ReturnPlan::step`].
    Query { name: String, at: SocketAddr },
    /// Sync the cursors, then call [`ReturnPlan::cursors_saved`].
    Keep,
    /// Delete the hand-over record.
    Forget,
    /// Start sending.
    Begin,
}

/// The state machine of a member that restarts on its old disk.
pub struct ReturnPlan {
    query: VecDeque<(SocketAddr, String)>,
    is_saved: Option<bool>,
    ended: bool,
}

impl ReturnPlan {
    pub fn new(record: HandOverRecord) -> ReturnPlan {
        let ended = record.is_empty();
        // The last successor has the most data.
        ReturnPlan { query: record.0.into_iter().rev().collect(), is_saved: None, ended }
    }

    pub fn step(&mut self) -> ReturnStep {
        if self.ended {
            return ReturnStep::Begin;
        }
        if let Some((at, name)) = self.query.pop_front() {
            return ReturnStep::Query { name, at };
        }
        match self.is_saved {
            None => ReturnStep::Keep,
            Some(true) => {
                self.ended = true;
                ReturnStep::Forget
            }
            // The delivered frames are marked only in memory, so the next start must query again.
            Some(false) => ReturnStep::Begin,
        }
    }

    pub fn cursors_saved(&mut self, is_saved: bool) {
        self.is_saved = Some(is_saved);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn successors(names: &[&str]) -> Vec<Successor> {
        let successor = |(port, name): (u16, &&str)| Successor {
            name: (*name).into(),
            at: SocketAddr::from(([127, 0, 0, 1], port)),
            is_leaving: name.starts_with("goes"),
        };
        (1..).zip(names).map(successor).collect()
    }

    fn leaving(names: &[&str]) -> LeavePlan {
        LeavePlan::new(successors(names), HandOverRecord::default(), false, 25 * SECOND)
    }

    /// Returns the name of the successor that the plan connects to next.
    fn next_successor(leaving: &mut LeavePlan, now: Duration) -> Option<String> {
        match leaving.step(now, true) {
            LeaveStep::Meet(successor) => Some(successor.name.to_string()),
            _ => None,
        }
    }

    #[test]
    fn the_record_is_written_first_and_a_successor_with_partial_data_is_waited_for() {
        let mut leaving = leaving(&["goes-too", "a", "b"]);
        assert_eq!(next_successor(&mut leaving, SECOND).as_deref(), Some("a"), "a member that stays is preferred");
        leaving.connected(SECOND, true);
        let LeaveStep::Note(record) = leaving.step(SECOND, true) else {
            panic!("expected the record to be saved first")
        };
        assert_eq!(record.text(), "127.0.0.1:2 a\n");
        leaving.record_saved(SECOND, true);
        assert_eq!(leaving.step(SECOND, true), LeaveStep::Give);
        leaving.finished_attempt(2 * SECOND, HandOverOutcome::Broken);
        assert_eq!(
            next_successor(&mut leaving, 2 * SECOND).as_deref(),
            Some("a"),
            "a broken connection is retried immediately"
        );
        leaving.connected(2 * SECOND, false);
        assert_eq!(
            leaving.step(2 * SECOND, true),
            LeaveStep::Wait(OFFER_EVERY),
            "the same data is not sent to another member yet"
        );
        assert_eq!(next_successor(&mut leaving, 3 * SECOND).as_deref(), Some("a"));
        leaving.connected(6 * SECOND, false);
        assert_eq!(
            next_successor(&mut leaving, 7 * SECOND).as_deref(),
            Some("b"),
            "the wait for a successor with partial data is limited"
        );
        leaving.connected(7 * SECOND, false);
        assert_eq!(next_successor(&mut leaving, 7 * SECOND).as_deref(), Some("goes-too"));
        leaving.connected(7 * SECOND, false);
        assert_eq!(
            next_successor(&mut leaving, 8 * SECOND).as_deref(),
            Some("a"),
            "successors are retried in turn until the deadline"
        );
        leaving.connected(8 * SECOND, false);
        assert_eq!(leaving.step(9 * SECOND, false), LeaveStep::End { rest: false });
        assert_eq!(
            next_successor(&mut leaving, 25 * SECOND).as_deref(),
            Some("a"),
            "the remaining backlog is reported to a member"
        );
        leaving.connected(26 * SECOND, false);
        assert_eq!(next_successor(&mut leaving, 26 * SECOND).as_deref(), Some("b"));
        leaving.connected(26 * SECOND, true);
        assert_eq!(leaving.step(26 * SECOND, true), LeaveStep::End { rest: true });
        assert!(leaving.has_unconfirmed(), "`a` may have stored more than it acknowledged");
    }

    #[test]
    fn without_a_saved_record_only_an_ephemeral_disk_is_handed_over() {
        for (ephemeral, then) in [(true, LeaveStep::Give), (false, LeaveStep::Wait(OFFER_EVERY))] {
            let mut leaving = LeavePlan::new(successors(&["a"]), HandOverRecord::default(), ephemeral, 25 * SECOND);
            assert!(next_successor(&mut leaving, SECOND).is_some());
            leaving.connected(SECOND, true);
            assert!(matches!(leaving.step(SECOND, true), LeaveStep::Note(_)));
            leaving.record_saved(SECOND, false);
            assert_eq!(leaving.step(SECOND, true), then);
        }
    }

    #[test]
    fn a_member_without_a_successor_waits_for_one_until_the_deadline() {
        let mut plan = leaving(&[]);
        assert_eq!(plan.step(24 * SECOND, true), LeaveStep::Wait(OFFER_EVERY));
        plan.offer(successors(&["goes-too", "late"]));
        assert_eq!(next_successor(&mut plan, 24 * SECOND).as_deref(), Some("late"));
        assert_eq!(leaving(&[]).step(25 * SECOND, true), LeaveStep::End { rest: true });
        assert_eq!(leaving(&[]).step(SECOND, false), LeaveStep::End { rest: false });
        assert_eq!(leaving(&[]).expecting_newcomers(false).step(SECOND, true), LeaveStep::End { rest: true });
    }

    #[test]
    fn a_former_member_is_skipped_and_one_with_partial_data_is_followed_to_its_new_address() {
        let mut plan = leaving(&["gone", "a"]);
        plan.offer(successors(&["gone", "a"]).split_off(1));
        assert_eq!(next_successor(&mut plan, SECOND).as_deref(), Some("a"));
        plan.connected(SECOND, true);
        assert!(matches!(plan.step(SECOND, true), LeaveStep::Note(_)));
        plan.record_saved(SECOND, true);
        plan.finished_attempt(SECOND, HandOverOutcome::Broken);
        let moved = successors(&["-", "-", "b", "a"]).split_off(2);
        plan.offer(moved.clone());
        assert_eq!(plan.step(2 * SECOND, true), LeaveStep::Meet(moved[1].clone()));
    }

    #[test]
    fn the_record_is_bounded_reads_back_and_is_deleted_once_cursors_are_synced() {
        let mut record = HandOverRecord::read("nonsense\n127.0.0.1:1\n[::1]:2 b\n127.0.0.1:1 a\n");
        assert_eq!(record.text(), "[::1]:2 b\n127.0.0.1:1 a\n");
        for port in 100..200 {
            record.add("x", SocketAddr::from(([10, 0, 0, 1], port)));
        }
        assert_eq!((record.0.len(), HandOverRecord::read(&record.text())), (NOTED_MAX, record));
        for (is_saved, then) in
            [(true, [ReturnStep::Forget, ReturnStep::Begin]), (false, [ReturnStep::Begin, ReturnStep::Begin])]
        {
            let mut returning = ReturnPlan::new(HandOverRecord::read("127.0.0.1:1 a\n127.0.0.1:2 b\n"));
            let requested = [returning.step(), returning.step()].map(|back| match back {
                ReturnStep::Query { name, .. } => name,
                other => panic!("{other:?}"),
            });
            assert_eq!((requested, returning.step()), (["b".to_owned(), "a".to_owned()], ReturnStep::Keep));
            returning.cursors_saved(is_saved);
            assert_eq!([returning.step(), returning.step()], then);
        }
        assert_eq!(ReturnPlan::new(HandOverRecord::default()).step(), ReturnStep::Begin);
    }
}
