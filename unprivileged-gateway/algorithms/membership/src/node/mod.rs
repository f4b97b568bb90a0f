//! One member of the cluster. It runs SWIM with suspicion, using `foca`, and periodically exchanges the full state.
//!
//! [`packet`] handles datagrams. A probe that times out is repeated over a stream, so blocked UDP marks no member dead.
//! [`exchange`] handles joins and state exchanges, [`peers`] handles names, states and conflicts, and [`periodic`] runs
//! the timers. [`calls`] carries the halves of calls for the service graph.
//!
//! Limitation: both halves of a partitioned cluster scrape every target.

mod calls;
mod exchange;
mod packet;
mod peers;
mod periodic;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::num::{NonZeroU8, NonZeroUsize};
use std::time::Duration;

use foca::{AccumulatingRuntime, Foca, Member as FocaMember, NoCustomBroadcast};

use crate::counters::{Counters, Refused};
use crate::entry::MemberRecord;
use crate::id::{Id, Prng, START_MAX};
use crate::member::{MemberInfo, MemberState};
use crate::orphans::BacklogReport;
use crate::seal::{JoinCookies, MessageHeader, MessageKind, OVERHEAD, Recipient, Seal, SessionKey};
use crate::settings::{MEMBERS_MAX, PACKET_BYTES_MAX, Settings};
use crate::swim::Codec;
use crate::timers::TimerQueue;

pub use calls::{CALLS_BYTES_MAX, CallsTicket};
use exchange::PendingExchange;
use packet::Probe;
use peers::Peer;
use periodic::{JoinLimiter, Task};

/// An action that the caller must perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Send one datagram. It may be lost.
    Send { to: SocketAddr, bytes: Vec<u8> },
    /// Open a stream, send the request, and pass the response or the error to [`Node::exchanged`] within about 2 s.
    Exchange { to: SocketAddr, request: Vec<u8> },
    /// Read [`Node::members`] again, because members or their states have changed.
    Changed,
    /// Pass these reports from a member to [`OrphanedLogs::receive`](crate::OrphanedLogs::receive).
    Backlogs(Vec<BacklogReport>),
}

/// One member. Drain [`Node::poll`] after every call.
pub struct Node {
    settings: Settings,
    seal: Seal,
    cookies: JoinCookies,
    key: SessionKey,
    /// The number of the last sealed message.
    number: u64,
    me: Id,
    info: MemberRecord,
    since: Duration,
    /// The number of suspicions that this node has refuted, as last announced.
    incarnation: u16,
    foca: Foca<Id, Codec, Prng, NoCustomBroadcast>,
    out: AccumulatingRuntime<Id>,
    rng: Prng,
    probe: Option<Probe>,
    /// All members in `foca`'s list, and for half a minute the nodes that requested to join, by session.
    peers: BTreeMap<u64, Peer>,
    pending_exchanges: BTreeMap<SocketAddr, PendingExchange>,
    seeds: Vec<SocketAddr>,
    /// The expected members that are missing, with the time since which they are missing and the time of the next
    /// retry.
    missing: BTreeMap<SocketAddr, (Duration, Duration)>,
    /// The sessions whose records have changed, with the remaining number of transmissions.
    pending_gossip: BTreeMap<u64, u8>,
    /// The body of the last packet with backlogs, which is repeated with the departure.
    backlogs: Vec<u8>,
    gossip_planned: bool,
    gossiped: Duration,
    newcomers: JoinLimiter,
    timers: TimerQueue<Task>,
    effects: VecDeque<Effect>,
    changed: bool,
    /// The members at the last [`Effect::Changed`].
    published: Vec<MemberInfo>,
    last_conflict_at: Duration,
    left: bool,
    counters: Counters,
}

/// Each node that receives an update piggybacks it on this many messages.
const TRANSMISSIONS: NonZeroU8 = NonZeroU8::new(9).unwrap();
/// The number of members that receive one round of gossip, or that help with a probe.
const FAN_OUT: NonZeroUsize = NonZeroUsize::new(3).unwrap();

/// A time far in the future that can still be added to any time without overflow.
const NEVER: Duration = Duration::from_secs(u32::MAX as u64);

impl Node {
    /// Creates a member that knows no peer yet.
    ///
    /// `random` must come from the operating system, because replay protection and the seal depend on it. It is used
    /// only during this call.
    pub fn new(
        mut settings: Settings,
        me: MemberInfo,
        mut random: impl FnMut() -> u64 + Send + 'static,
        now: Duration,
    ) -> Node {
        settings.members_max = settings.members_max.clamp(1, MEMBERS_MAX);
        let seal = Seal::new(&settings);
        let addr = SocketAddr::new(me.addr.ip().to_canonical(), me.addr.port());
        let id = Id { addr, start: me.incarnation.min(START_MAX), session: random() };
        let config = foca::Config {
            probe_period: settings.probe_every,
            probe_rtt: settings.probe_rtt,
            num_indirect_probes: FAN_OUT,
            max_transmissions: TRANSMISSIONS,
            suspect_to_down_after: settings.suspect_for,
            remove_down_after: None,
            max_packet_size: NonZeroUsize::new(PACKET_BYTES_MAX - OVERHEAD).expect("a packet is larger than its seal"),
            notify_down_members: true,
            // The module `periodic` does these tasks, and sends nothing when there is nothing to gossip.
            periodic_announce: None,
            periodic_announce_to_down_members: None,
            periodic_gossip: None,
        };
        let mut node = Node {
            cookies: JoinCookies::new([random(), random(), random(), random()]),
            key: seal.session(id.session),
            seal,
            number: 0,
            me: id,
            info: MemberRecord::new(&me),
            since: now,
            incarnation: 0,
            foca: Foca::new(id, config, Prng(random()), Codec),
            out: AccumulatingRuntime::new(),
            rng: Prng(random()),
            probe: None,
            peers: BTreeMap::new(),
            pending_exchanges: BTreeMap::new(),
            seeds: Vec::new(),
            missing: BTreeMap::new(),
            pending_gossip: BTreeMap::new(),
            backlogs: Vec::new(),
            gossip_planned: false,
            gossiped: now,
            newcomers: JoinLimiter::full(now),
            timers: TimerQueue::new(),
            effects: VecDeque::new(),
            changed: false,
            published: vec![me],
            last_conflict_at: Duration::ZERO,
            left: false,
            counters: Counters::default(),
            settings,
        };
        node.schedule_tasks(now);
        node
    }

    pub fn packet(&mut self, now: Duration, from: SocketAddr, bytes: &[u8]) -> Result<(), Refused> {
        self.timers.resumed(now);
        self.counters.packets_in += 1;
        self.counters.packet_bytes_in += bytes.len() as u64;
        let outcome = self.handle_packet(now, from, bytes);
        self.run_detector(now);
        outcome.map_err(|why| self.counters.refuse(why))
    }

    /// Handles a request from a stream. Send the response on the same stream; if there is none, close it.
    pub fn exchange(&mut self, now: Duration, _from: SocketAddr, request: &[u8]) -> Result<Vec<u8>, Refused> {
        self.timers.resumed(now);
        self.counters.exchanges_in += 1;
        self.counters.exchange_bytes_in += request.len() as u64;
        let response = self.respond(now, request);
        self.run_detector(now);
        let response = response.map_err(|why| self.counters.refuse(why))?;
        self.counters.exchange_bytes_out += response.len() as u64;
        Ok(response)
    }

    /// Handles the response to an [`Effect::Exchange`]. `None` means that the exchange has failed.
    pub fn exchanged(&mut self, now: Duration, with: SocketAddr, response: Option<&[u8]>) {
        self.timers.resumed(now);
        if let Some(requested) = self.pending_exchanges.remove(&with) {
            match response {
                Some(bytes) => {
                    self.counters.exchange_bytes_in += bytes.len() as u64;
                    if let Err(why) = self.handle_response(now, with, &requested, bytes) {
                        self.counters.refuse(why);
                        self.handle_no_response(now, with, &requested);
                    }
                }
                None => self.handle_no_response(now, with, &requested),
            }
        }
        self.run_detector(now);
    }

    /// Runs the timers that are due. Call it at [`Node::next_deadline`]; an earlier call does no harm.
    pub fn tick(&mut self, now: Duration) {
        self.seal.expire(now);
        self.timers.resumed(now);
        while let Some(task) = self.timers.due(now) {
            self.run_task(now, task);
            self.run_detector(now);
        }
    }

    /// Replaces the cluster key. The previous one stays valid for [`crate::PREVIOUS_KEY_ACCEPTED`].
    pub fn rotate_key(&mut self, now: Duration, key: &crate::Secret) {
        self.seal.rotate(now, key);
        self.key = self.seal.session(self.me.session);
        for (session, peer) in &mut self.peers {
            peer.key = self.seal.session(*session);
        }
    }

    /// When [`Node::tick`] is due next.
    pub fn next_deadline(&self) -> Duration {
        self.timers.next().unwrap_or(NEVER)
    }

    /// Returns the next pending action.
    pub fn poll(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    /// Announces this node's new state to all members.
    pub fn set_state(&mut self, now: Duration, state: MemberState) {
        if !self.left && self.info.state != state {
            self.info.state = state;
            self.update_own_record();
            self.broadcast_to_all();
            self.run_detector(now);
        }
    }

    /// Sends reports of backlogs to all members, in one datagram each.
    pub fn report_backlogs(&mut self, reports: &[BacklogReport]) {
        self.backlogs.clear();
        for report in reports {
            report.write(&mut self.backlogs);
        }
        let all: Vec<Id> = self.living().collect();
        self.send_backlogs(&all);
    }

    fn send_backlogs(&mut self, all: &[Id]) {
        let body = self.backlogs.clone();
        if !body.is_empty() {
            for to in all {
                self.send(*to, MessageKind::Backlogs, &body);
            }
        }
    }

    /// Contacts these seed addresses now, and keeps doing so until each is a member. Each call replaces the previous
    /// seeds.
    pub fn join(&mut self, now: Duration, seeds: &[SocketAddr]) {
        if self.left {
            return;
        }
        self.seeds = seeds.iter().map(|s| SocketAddr::new(s.ip().to_canonical(), s.port())).collect();
        self.seeds.retain(|seed| *seed != self.me.addr);
        self.seeds.truncate(self.settings.members_max);
        self.contact_seeds(now);
        self.run_detector(now);
    }

    /// Announces the departure to all members. Continue calling [`Node::tick`] for [`Node::LEAVE_DURATION`], because it
    /// is sent five times.
    pub fn leave(&mut self, now: Duration) {
        if !self.left {
            self.announce_leave(now);
            self.run_detector(now);
        }
    }

    /// How long announcing the departure takes.
    pub const LEAVE_DURATION: Duration = Duration::from_millis(250);

    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// The number of entries in all of the node's tables. It is at most about a dozen times [`Settings::members_max`].
    pub fn tracked_count(&self) -> usize {
        self.peers.len()
            + self.pending_exchanges.len()
            + self.seeds.len()
            + self.missing.len()
            + self.pending_gossip.len()
            + self.timers.len()
            + self.effects.len()
            + self.foca.iter_membership_state().len()
            + self.foca.updates_backlog()
    }

    fn seal_message(&mut self, kind: MessageKind, to: Recipient, body: &[u8]) -> Vec<u8> {
        self.number += 1;
        self.seal.seal_message(&self.key, MessageHeader { kind, from: self.me.session, number: self.number }, to, body)
    }

    /// Passes member updates to the failure detector.
    fn apply(&mut self, updates: Vec<FocaMember<Id>>) {
        if self.foca.apply_many(updates.into_iter(), true, &mut self.out).is_err() {
            self.counters.faults += 1;
        }
    }
}
