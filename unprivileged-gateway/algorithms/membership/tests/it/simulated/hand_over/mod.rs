//! Scenario: members with a backlog leave and return under network and disk faults, with real WALs on simulated disks.
//!
//! Production code decides which member to contact ([`LeavePlan`]), which ones to query after a start ([`ReturnPlan`]),
//! which frames are marked as delivered ([`wal::HandOverReader`]), and which WALs are orphaned
//! ([`cluster::OrphanedLogs`]). Senders, two sinks, network and clock are simulated. Guarantees:
//!
//! - every acknowledged record reaches both sinks;
//! - nothing arrives twice, except in the two cases in [`delivery_log`];
//! - a leaving member hands everything over if another could accept it, even one that starts late, and otherwise
//!   reports its remaining backlog to a member;
//! - a member that crashes with a backlog and stays away is listed as orphaned by the others;
//! - once the faults end everything is sent, and no WAL is listed as orphaned.

mod connection;
mod delivery_log;
mod member;
mod scenarios;

pub(crate) use scenarios::{Report, run};

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use cluster::{BacklogReport, HandOverOutcome, LeavePlan, LeaveStep, MemberState, ReturnPlan, ReturnStep, Successor};

use super::network::{SECOND, SimNetwork};
use connection::{HANDSHAKE_TIMEOUT, HandOverConnection};
use delivery_log::DeliveryLog;
use member::{Phase, SimMember};

/// These timeouts are the same as in the gateway.
const GRACE: Duration = Duration::from_secs(25);
const RETURN_TIMEOUT: Duration = Duration::from_secs(5);
/// A member that can take over for this long before the deadline must get everything. It covers the time to join, to
/// give up on a successor with partial data, and to transfer.
const LATE_SUCCESSOR: Duration = Duration::from_secs(15);
/// `cluster.orphaned_after`, and the interval between reports of a member's backlog.
const ORPHANED_AFTER: Duration = Duration::from_secs(10);
const REPORT_EVERY: Duration = Duration::from_secs(2);
/// The poll interval while a member leaves or returns, and the one at other times.
const BUSY: Duration = Duration::from_millis(20);
const QUIET: Duration = Duration::from_millis(200);

/// A deliberate bug, which one of the checks must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InjectedBug {
    None,
    /// No successor is queried after a start.
    NoQuery,
    /// The hand-over record is not written before the first frame is sent.
    NoRecord,
    /// The hand-over record is deleted before the cursors are synced.
    RecordDeletedEarly,
    /// Records are marked as delivered when they are sent, not when they are acknowledged.
    AdvanceBeforeAck,
    /// An unreachable member is not retried.
    NoRetry,
    /// Orphaned WALs are not reported.
    NoOrphanReport,
    /// Only the members that were known at the signal are tried.
    SuccessorsAtSignal,
    /// Members do not report their backlogs while they run.
    NoBacklogReport,
}

impl InjectedBug {
    #[cfg_attr(not(test), allow(dead_code, reason = "the example breaks no rules"))]
    pub(crate) const ALL: [InjectedBug; 8] = [
        InjectedBug::NoQuery,
        InjectedBug::NoRecord,
        InjectedBug::RecordDeletedEarly,
        InjectedBug::AdvanceBeforeAck,
        InjectedBug::NoRetry,
        InjectedBug::NoOrphanReport,
        InjectedBug::SuccessorsAtSignal,
        InjectedBug::NoBacklogReport,
    ];
}

/// An operation that spans several steps.
enum Operation {
    Back(ReturnRun),
    Leave(LeaveRun),
}

struct ReturnRun {
    plan: ReturnPlan,
    begun: Duration,
    /// The member that is queried now, and since when.
    querying: Option<(Option<HandOverConnection>, usize, Duration)>,
    keeps: bool,
}

struct LeaveRun {
    plan: LeavePlan,
    begun: Duration,
    link: Option<HandOverConnection>,
    phase: LeavePhase,
    /// The members that could accept everything, and since when.
    healthy: BTreeMap<usize, Duration>,
    /// Whether the leaving member's disk has had a fault.
    faulted: bool,
    /// The members that may have stored more than they acknowledged.
    unsure: BTreeSet<usize>,
    /// The members that are about to leave too.
    also_leaving: Vec<usize>,
    /// The successors that it knew at the signal.
    first_known: Vec<Successor>,
}

#[derive(Clone, Copy)]
enum LeavePhase {
    Decide,
    Meet { successor: usize, since: Duration },
    Give,
    Pause { until: Duration },
}

pub(super) struct SimCluster {
    pub(super) world: SimNetwork,
    members: Vec<SimMember>,
    tasks: Vec<Option<Operation>>,
    deliveries: DeliveryLog,
    /// Whether each sink accepts records.
    open: [bool; 2],
    records: u64,
    /// Whether the senders are idle.
    quiet: bool,
    bug: InjectedBug,
    /// The numbers of members that left without a backlog, and with one.
    left: (u64, u64),
    /// Hand-overs that were completed by a member that was unknown at the signal.
    late: u64,
}

impl SimCluster {
    fn new(seed: u64, size: usize, bug: InjectedBug) -> SimCluster {
        let world = SimNetwork::new(seed, size);
        let members = (0..size).map(|at| SimMember::new(at, seed ^ ((at as u64 + 1) << 48))).collect();
        let tasks = (0..size).map(|_| None).collect();
        SimCluster {
            world,
            members,
            tasks,
            deliveries: DeliveryLog::default(),
            open: [true; 2],
            records: 0,
            quiet: false,
            bug,
            left: (0, 0),
            late: 0,
        }
    }

    fn emit(&self, at: usize, what: &str) {
        if self.world.trace {
            println!("{:>10.3?} member {at} {what}", self.world.now);
        }
    }

    /// Starts a process on the existing disk.
    fn begin(&mut self, at: usize) -> Result<(), String> {
        let now = self.world.now;
        self.members[at].open(now)?;
        let plan = ReturnPlan::new(self.members[at].note());
        self.emit(
            at,
            &format!(
                "restarts with {} records and the hand-over record {:?}",
                self.members[at].backlog(),
                plan_text(&self.members[at])
            ),
        );
        self.tasks[at] = Some(Operation::Back(ReturnRun { plan, begun: now, querying: None, keeps: false }));
        Ok(())
    }

    /// Kills a process without notice.
    fn kill(&mut self, at: usize, power: bool) {
        self.emit(at, if power { "loses power" } else { "is killed" });
        self.tasks[at] = None;
        self.members[at].end(power, &mut self.deliveries);
        if self.world.hosts[at].node.is_some() {
            self.world.crash(at);
        }
    }

    /// Returns the members that `at` sees and that could take over. `also_leaving` lists the others that are about to
    /// leave.
    fn successors(&mut self, at: usize, also_leaving: &[usize]) -> Vec<Successor> {
        let members = self.world.with(at, |node, _| node.members());
        let mut successors = Vec::new();
        for member in members.iter().filter(|member| !member.is_self && member.info.state != MemberState::Terminating) {
            let is_also_leaving = also_leaving.iter().any(|other| self.world.hosts[*other].addr == member.info.addr);
            successors.push(Successor {
                name: member.info.name.clone(),
                at: member.info.addr,
                is_leaving: is_also_leaving,
            });
        }
        successors
    }

    /// Sends SIGTERM for a permanent shutdown. The member stays in the cluster until its hand-over has ended.
    fn leave(&mut self, at: usize, also_leaving: &[usize]) {
        let now = self.world.now;
        let successors = self.successors(at, also_leaving);
        let host = &mut self.members[at];
        host.phase = Phase::Leaving;
        let plan = LeavePlan::new(successors.clone(), host.note(), false, GRACE);
        self.emit(at, &format!("leaves permanently with {} records", self.members[at].backlog()));
        let (healthy, unsure) = Default::default();
        let leave_run = LeaveRun {
            plan,
            begun: now,
            link: None,
            phase: LeavePhase::Decide,
            healthy,
            faulted: false,
            unsure,
            also_leaving: also_leaving.to_vec(),
            first_known: successors,
        };
        self.tasks[at] = Some(Operation::Leave(leave_run));
        self.world.with(at, |node, now| node.set_state(now, MemberState::Terminating));
    }

    fn cut(&self, a: usize, b: usize) -> bool {
        self.world.net.cut.contains(&(a, b)) || self.world.net.cut.contains(&(b, a))
    }

    fn busy(&self) -> bool {
        self.tasks.iter().any(Option::is_some)
    }

    fn tick(&mut self) -> Result<(), String> {
        self.world.run_for(if self.busy() { BUSY } else { QUIET });
        for at in 0..self.members.len() {
            if self.members[at].phase == Phase::Away {
                continue;
            }
            if self.members[at].disk.is_dead() {
                let power = self.world.rng.chance(500);
                self.kill(at, power);
                continue;
            }
            match self.tasks[at].take() {
                Some(Operation::Back(return_run)) => {
                    self.tasks[at] = self.step_return(at, return_run)?.map(Operation::Back)
                }
                Some(Operation::Leave(leave_run)) => {
                    self.tasks[at] = self.step_leave(at, leave_run)?.map(Operation::Leave)
                }
                None => self.serve(at)?,
            }
            self.members[at].commit(self.world.now, &mut self.deliveries);
        }
        Ok(())
    }

    fn serve(&mut self, at: usize) -> Result<(), String> {
        let now = self.world.now;
        // Busy steps are a tenth as long, so only one in ten offers records.
        if !self.quiet && (!self.busy() || self.world.rng.chance(100)) {
            for _ in 0..self.world.rng.below(8) {
                self.records += 1;
                self.members[at].take(self.records, now);
            }
        }
        for sink in 0..2 {
            if self.open[sink] {
                self.members[at].send(sink, &mut self.deliveries)?;
            }
        }
        self.exchange_backlogs(at);
        Ok(())
    }

    fn exchange_backlogs(&mut self, at: usize) {
        let now = self.world.now;
        let host = &mut self.world.hosts[at];
        let member = &mut self.members[at];
        let Some(members) = host.node.as_ref().map(cluster::Node::members) else { return };
        member.orphans.set_members(&members);
        for report in host.backlogs.drain(..) {
            member.orphans.receive(report);
        }
        member.orphans.tick(now, now.as_millis() as u64, ORPHANED_AFTER);
        if now >= member.reported_at + REPORT_EVERY && self.bug != InjectedBug::NoBacklogReport {
            member.reported_at = now;
            let relayed = member.orphans.take_relayed(1);
            let reports = [vec![self.own_report(at, now.as_millis() as u64)], relayed].concat();
            self.world.with(at, |node, _| node.report_backlogs(&reports));
        }
    }

    fn own_report(&mut self, at: usize, number: u64) -> BacklogReport {
        let members = self.world.with(at, |node, _| node.members());
        let incarnation = members.iter().find(|member| member.is_self).map_or(0, |member| member.info.incarnation);
        BacklogReport { member: name(at).into(), incarnation, number, records: self.members[at].backlog(), bytes: 0 }
    }

    fn lists_as_orphan(&self, at: usize, gone: usize) -> bool {
        self.members[at].orphans.orphans().any(|known| *known.report.member == *name(gone))
    }

    /// Connects to the member at an address, if a process there accepts connections.
    fn contact(&mut self, at: usize, addr: SocketAddr) -> Option<HandOverConnection> {
        let other = self.world.hosts.iter().position(|host| host.addr == addr)?;
        let leaving_node = &self.members[at];
        let successor = &self.members[other];
        (successor.phase == Phase::Serving)
            .then(|| HandOverConnection::new(leaving_node, successor, self.world.now, &mut self.world.rng))
    }

    /// Advances both ends of a connection. Returns false if it is closed.
    fn step_connection(&mut self, link: &mut HandOverConnection) -> bool {
        let now = self.world.now;
        let cut = self.cut(link.leaving_node, link.successor);
        let is_alive = link.is_alive(now, &self.members[link.successor], cut);
        if is_alive && !link.is_suspended() {
            link.receive(&mut self.members[link.successor], now, &mut self.world.rng, &mut self.deliveries);
        }
        is_alive
    }

    /// Records that `at` continues without a response from a member that may have some of its data.
    fn no_response(&mut self, at: usize, successor: usize) {
        let member = &self.members[at];
        let from = [0, 1].map(|sink| member.log().cursor(&member::sink(sink)).map_or(0, |cursor| cursor.seq));
        let numbers: BTreeMap<u64, u64> = member.records.iter().map(|(number, record)| (*record, *number)).collect();
        self.deliveries
            .no_response(at, successor, |sink, record| numbers.get(&record).is_some_and(|n| *n >= from[sink]));
    }

    fn step_return(&mut self, at: usize, mut return_run: ReturnRun) -> Result<Option<ReturnRun>, String> {
        let now = self.world.now;
        loop {
            if let Some((link, successor, since)) = &mut return_run.querying {
                let successor = *successor;
                let since = *since;
                let is_alive = link.as_mut().is_none_or(|link| self.step_connection(link));
                let late = now - since >= HANDSHAKE_TIMEOUT || now - return_run.begun >= RETURN_TIMEOUT;
                let welcomed = is_alive && link.as_mut().is_some_and(|link| link.welcomed(now));
                match link.as_ref().filter(|_| welcomed) {
                    Some(link) => {
                        link.settle(&self.members[at])?;
                        self.emit(
                            at,
                            &format!(
                                "has queried member {successor}, and keeps {} records",
                                self.members[at].backlog()
                            ),
                        );
                    }
                    None if is_alive && !late => return Ok(Some(return_run)),
                    None => {
                        self.emit(at, &format!("cannot query member {successor}"));
                        self.no_response(at, successor);
                    }
                }
                return_run.querying = None;
            }
            if return_run.keeps {
                let kept = !self.members[at].log().pending().cursors;
                if !kept && now - return_run.begun < RETURN_TIMEOUT {
                    return Ok(Some(return_run));
                }
                return_run.keeps = false;
                return_run.plan.cursors_saved(kept);
            }
            match return_run.plan.step() {
                ReturnStep::Query { .. } if self.bug == InjectedBug::NoQuery => {}
                ReturnStep::Query { name, at: addr } => {
                    let successor = (0..self.members.len())
                        .find(|other| self::name(*other) == name)
                        .ok_or("the successor is unknown")?;
                    return_run.querying = Some((self.contact(at, addr), successor, now));
                }
                ReturnStep::Keep if self.bug == InjectedBug::RecordDeletedEarly => return_run.plan.cursors_saved(true),
                ReturnStep::Keep => return_run.keeps = true,
                ReturnStep::Forget => self.members[at].delete_record(),
                ReturnStep::Begin => {
                    self.members[at].phase = Phase::Serving;
                    self.world.start(at);
                    return Ok(None);
                }
            }
        }
    }

    fn step_leave(&mut self, at: usize, mut leave_run: LeaveRun) -> Result<Option<LeaveRun>, String> {
        let now = self.world.now;
        let since = |now: Duration| now - leave_run.begun;
        leave_run.faulted |= self.members[at].log().is_closed();
        for successor in 0..self.members.len() {
            let healthy = successor != at
                && self.members[successor].phase == Phase::Serving
                && !self.members[successor].log().is_closed()
                && !self.cut(at, successor);
            if healthy {
                leave_run.healthy.entry(successor).or_insert(now);
            } else {
                leave_run.healthy.remove(&successor);
            }
        }
        if self.bug != InjectedBug::SuccessorsAtSignal {
            leave_run.plan.offer(self.successors(at, &leave_run.also_leaving));
        }
        let mut is_alive = leave_run.link.as_mut().is_some_and(|link| self.step_connection(link));
        loop {
            match leave_run.phase {
                LeavePhase::Pause { until } if now < until => return Ok(Some(leave_run)),
                LeavePhase::Pause { .. } => leave_run.phase = LeavePhase::Decide,
                LeavePhase::Meet { successor, since: begun } => {
                    let welcomed = leave_run.link.as_mut().is_some_and(|link| is_alive && link.welcomed(now));
                    let is_lost = leave_run.link.is_some() && !is_alive;
                    if !welcomed && !is_lost && now - begun < HANDSHAKE_TIMEOUT {
                        return Ok(Some(leave_run));
                    }
                    self.emit(
                        at,
                        &format!("{} member {successor}", if welcomed { "connects to" } else { "cannot connect to" }),
                    );
                    if !welcomed {
                        leave_run.link = None;
                    }
                    leave_run.plan.connected(since(now), welcomed);
                    leave_run.phase = LeavePhase::Decide;
                }
                LeavePhase::Give => {
                    let Some(link) = &mut leave_run.link else { return Err("no successor is connected".to_owned()) };
                    if link.unacked() > wal::UNACKED_MAX {
                        return Err(format!("{} frames are unacknowledged, which exceeds the limit", link.unacked()));
                    }
                    let outcome = if !is_alive {
                        Some(HandOverOutcome::Broken)
                    } else if link.is_suspended() {
                        None
                    } else {
                        link.give(&self.members[at], now, &mut self.world.rng, self.bug)?
                    };
                    match outcome {
                        Some(outcome) => {
                            let why = leave_run.link.as_ref().map_or("", |link| &link.why);
                            self.emit(
                                at,
                                &format!("{outcome:?}, and keeps {} records {why}", self.members[at].backlog()),
                            );
                            leave_run.plan.finished_attempt(since(now), outcome);
                            if outcome == HandOverOutcome::Broken {
                                leave_run.unsure.extend(leave_run.link.as_ref().map(|link| link.successor));
                            }
                            if outcome != HandOverOutcome::All {
                                leave_run.link = None;
                            }
                            leave_run.phase = LeavePhase::Decide;
                        }
                        None if since(now) < GRACE => return Ok(Some(leave_run)),
                        None => leave_run.phase = LeavePhase::Decide,
                    }
                }
                LeavePhase::Decide => match leave_run.plan.step(since(now), self.members[at].backlog() > 0) {
                    LeaveStep::Meet(successor) => {
                        let other = (0..self.members.len())
                            .find(|other| *name(*other) == *successor.name)
                            .ok_or("the successor is unknown")?;
                        let link = self.contact(at, successor.at);
                        leave_run.link = link;
                        is_alive = true;
                        leave_run.phase = LeavePhase::Meet { successor: other, since: now };
                    }
                    LeaveStep::Note(_) if self.bug == InjectedBug::NoRecord => {
                        leave_run.plan.record_saved(since(now), true)
                    }
                    LeaveStep::Note(note) => {
                        let written = self.members[at].write_record(&note).is_ok();
                        leave_run.faulted |= !written;
                        leave_run.plan.record_saved(since(now), written);
                    }
                    LeaveStep::Give => {
                        if let Some(link) = &leave_run.link {
                            link.settle(&self.members[at])?;
                            leave_run.unsure.remove(&link.successor);
                        }
                        for successor in &leave_run.unsure {
                            self.no_response(at, *successor);
                        }
                        leave_run.phase = LeavePhase::Give;
                    }
                    LeaveStep::Wait(_) if self.bug == InjectedBug::NoRetry => {
                        return self.finish_leave(at, leave_run, true).map(|()| None);
                    }
                    LeaveStep::Wait(pause) => leave_run.phase = LeavePhase::Pause { until: now + pause },
                    LeaveStep::End { rest } => return self.finish_leave(at, leave_run, rest).map(|()| None),
                },
            }
        }
    }

    /// Finishes a member's departure, and checks that any remaining backlog is justified and reported.
    fn finish_leave(&mut self, at: usize, leave_run: LeaveRun, rest: bool) -> Result<(), String> {
        let now = self.world.now;
        let backlog = self.members[at].backlog();
        self.emit(at, &format!("has left, with a backlog of {backlog} records"));
        let informed = leave_run.link.as_ref().filter(|link| rest && !link.is_suspended()).map(|link| link.successor);
        if let Some(successor) = informed.filter(|_| self.bug != InjectedBug::NoOrphanReport) {
            let report = self.own_report(at, BacklogReport::DECLARED);
            self.members[successor].orphans.declare(report);
            self.members[successor].orphans.tick(now, now.as_millis() as u64, ORPHANED_AFTER);
        }
        if rest && !leave_run.faulted && now < leave_run.begun + GRACE {
            return Err(format!("member {at} left {backlog} records behind before its deadline"));
        }
        if rest && !leave_run.faulted {
            let could = leave_run.healthy.iter().find(|(_, since)| **since + LATE_SUCCESSOR <= leave_run.begun + GRACE);
            if let Some((successor, _)) = could {
                return Err(format!(
                    "member {at} left {backlog} records behind, although member {successor} could have accepted them \
                     in time"
                ));
            }
        }
        let known = (0..self.members.len()).any(|other| self.lists_as_orphan(other, at));
        let reachable = leave_run.healthy.values().any(|since| now - *since >= GRACE / 2);
        if rest && reachable && !known {
            return Err(format!("member {at} left {backlog} records behind, but no other member lists them"));
        }
        if rest {
            self.left.1 += 1;
        } else {
            self.left.0 += 1;
        }
        let is_newcomer = |successor: usize| leave_run.first_known.iter().all(|known| *known.name != *name(successor));
        self.late += u64::from(!rest && leave_run.link.as_ref().is_some_and(|link| is_newcomer(link.successor)));
        // Closing the WAL commits the cursors.
        self.members[at].commit(now + 2 * SECOND, &mut self.deliveries);
        if !leave_run.plan.has_unconfirmed() && !self.members[at].log().pending().cursors {
            self.members[at].delete_record();
        }
        let last = self.own_report(at, now.as_millis() as u64);
        self.world.with(at, |node, _| node.report_backlogs(&[last]));
        self.members[at].end(false, &mut self.deliveries);
        self.world.leave(at);
        Ok(())
    }
}

fn name(at: usize) -> String {
    format!("node-{at}")
}

fn plan_text(member: &SimMember) -> String {
    member.note().text().replace('\n', "; ")
}
