//! A node's timers. Each runs only while it has work.

use std::net::SocketAddr;
use std::time::Duration;

use foca::{Member as FocaMember, Message, Timer};

use super::{Effect, FAN_OUT, Node};
use crate::id::Id;
use crate::member::MemberState;
use crate::seal::{MessageKind, OVERHEAD};
use crate::settings::PACKET_BYTES_MAX;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Task {
    /// A timer of the failure detector.
    Detect(Timer<Id>),
    /// A suspect is probed over a stream, before it is declared dead.
    ProbeOverStream(SocketAddr),
    /// Updates are sent to a few members.
    Gossip,
    /// The full state is compared with one member.
    Sync,
    /// Missing members are retried; long-dead ones are forgotten.
    Cleanup,
    /// The departure is announced again.
    AnnounceLeave(Vec<Id>),
}

/// The number of probes of a suspect over a stream. They are spread evenly over the suspicion timeout.
pub(super) const RECHECKS: u32 = 2;

const CLEANUP_EVERY: Duration = Duration::from_secs(1);
/// How long dead members are retried.
const RETRY_DEAD_FOR: Duration = Duration::from_secs(3600);
/// The number of addresses that `join` tries concurrently. The others follow at one per second.
const CONCURRENT_SEEDS: usize = 5;
/// A fallback timeout. The caller should report a failed exchange long before it.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Limits joins to 4 per second, with bursts of 32.
pub(super) struct JoinLimiter {
    left: u32,
    filled: Duration,
}

const BURST: u32 = 32;
const REFILL_EVERY: Duration = Duration::from_millis(250);

impl JoinLimiter {
    pub(super) fn full(now: Duration) -> JoinLimiter {
        JoinLimiter { left: BURST, filled: now }
    }

    pub(super) fn take(&mut self, now: Duration) -> bool {
        while self.left < BURST && now >= self.filled + REFILL_EVERY {
            self.left += 1;
            self.filled += REFILL_EVERY;
        }
        if self.left == BURST {
            self.filled = now;
        }
        let some = self.left > 0;
        self.left -= u32::from(some);
        some
    }
}

impl Node {
    pub(super) fn schedule_tasks(&mut self, now: Duration) {
        self.timers.add(now + CLEANUP_EVERY, Task::Cleanup);
        self.timers.add(now + self.settings.sync_every, Task::Sync);
    }

    pub(super) fn run_task(&mut self, now: Duration, task: Task) {
        match task {
            Task::AnnounceLeave(all) => self.send_departure(&all),
            _ if self.left => {}
            Task::Detect(timer) => self.detect(now, timer),
            Task::ProbeOverStream(addr) => {
                let suspected = |m: &&FocaMember<Id>| m.id().addr == addr && m.state() == foca::State::Suspect;
                let suspect = self.foca.iter_members().find(suspected).cloned();
                if let Some(suspect) = suspect {
                    self.send_message(*suspect.id(), Message::Gossip, vec![suspect]);
                    self.start_exchange(now, addr, MessageKind::Push);
                }
            }
            Task::Gossip => {
                self.gossip_planned = false;
                self.gossiped = now;
                self.gossip();
            }
            Task::Sync => {
                self.timers.add(now + self.settings.sync_every, Task::Sync);
                if let Some(one) = self.random_alive_peer() {
                    self.start_exchange(now, one, MessageKind::Compare);
                }
            }
            Task::Cleanup => {
                self.timers.add(now + CLEANUP_EVERY, Task::Cleanup);
                self.forget(now);
                self.retry_missing(now);
            }
        }
    }

    fn detect(&mut self, now: Duration, timer: Timer<Id>) {
        if let Timer::SendIndirectProbe { probed_id, .. } = &timer
            && self.awaits_ack(probed_id)
        {
            self.counters.health = (self.counters.health + 1).min(8);
            self.start_exchange(now, probed_id.addr, MessageKind::Push);
        }
        if let Timer::ChangeSuspectToDown { member_id, .. } = &timer {
            // A restart, or a packet that arrived meanwhile, outweighs a missed probe.
            let received_at = self.peers.get(&member_id.session).map_or(Duration::ZERO, |peer| peer.received_at);
            if !self.is_living(member_id) || received_at + self.settings.suspect_for > now {
                return;
            }
        }
        if self.foca.handle_timer(timer, &mut self.out).is_err() {
            self.counters.faults += 1;
        }
    }

    pub(super) fn plan_gossip(&mut self, now: Duration) {
        let some = self.foca.updates_backlog() > 0 || !self.pending_gossip.is_empty();
        if some && !self.gossip_planned && !self.left && self.foca.num_members() > 0 {
            self.gossip_planned = true;
            // The first update is delayed briefly, so that updates that arrive together share a packet.
            let soon = now + Duration::from_millis(10);
            self.timers.add(soon.max(self.gossiped + self.settings.gossip_every), Task::Gossip);
        }
    }

    fn gossip(&mut self) {
        if self.foca.updates_backlog() > 0 && self.foca.gossip(&mut self.out).is_err() {
            self.counters.faults += 1;
        }
        let all = self.living().collect();
        for to in self.rng.sample(all, FAN_OUT.get()) {
            let body = self.encode_pending_gossip();
            if !body.is_empty() {
                self.counters.broadcasts += 1;
                self.send(to, MessageKind::News, &body);
            }
        }
    }

    /// Encodes the updates that fit into one packet, starting with the least often sent.
    fn encode_pending_gossip(&mut self) -> Vec<u8> {
        let mut sessions: Vec<(u8, u64)> =
            self.pending_gossip.iter().map(|(session, left)| (*left, *session)).collect();
        sessions.sort_unstable_by(|a, b| b.cmp(a));
        let mut body = Vec::new();
        for (left, session) in sessions {
            let before = body.len();
            if session == self.me.session {
                self.my_entry().write(&mut body);
            } else if let Some(member) = self.foca.iter_members().find(|m| m.id().session == session) {
                self.entry(member).write(&mut body);
            }
            if body.len() > PACKET_BYTES_MAX - OVERHEAD {
                body.truncate(before);
                break;
            }
            if left > 1 && body.len() > before {
                self.pending_gossip.insert(session, left - 1);
            } else {
                self.pending_gossip.remove(&session);
            }
        }
        body
    }

    pub(super) fn contact_seeds(&mut self, now: Duration) {
        let missing = self.seeds.iter().copied().filter(|seed| !self.living().any(|id| id.addr == *seed)).collect();
        for seed in self.rng.sample(missing, CONCURRENT_SEEDS) {
            self.start_exchange(now, seed, MessageKind::Push);
        }
    }

    /// Retries a few missing members at a time, less often the longer they are missing. A partition thus heals within
    /// seconds, and a machine that is off costs an occasional packet.
    fn retry_missing(&mut self, now: Duration) {
        let is_abandoned = |id: &Id| {
            let peer = self.peers.get(&id.session);
            peer.is_none_or(|p| {
                p.left
                    || p.down_since.is_some_and(|down| down + RETRY_DEAD_FOR < now)
                    || p.info.as_ref().is_some_and(|info| info.state == MemberState::Terminating)
            })
        };
        let dead =
            self.foca.iter_membership_state().filter(|m| m.state() == foca::State::Down && !is_abandoned(m.id()));
        let mut missing: Vec<SocketAddr> = self.seeds.iter().copied().chain(dead.map(|m| m.id().addr)).collect();
        missing.retain(|addr| !self.living().any(|id| id.addr == *addr));
        self.missing.retain(|addr, _| missing.contains(addr));
        for addr in &missing {
            self.missing.entry(*addr).or_insert((now, now));
        }
        let mut due: Vec<SocketAddr> =
            self.missing.iter().filter(|(_, (_, next))| *next <= now).map(|(a, _)| *a).collect();
        // Live members are contacted too if their record has not arrived yet.
        due.extend(
            self.living().filter(|id| self.peers.get(&id.session).is_none_or(|p| p.info.is_none())).map(|id| id.addr),
        );
        for (place, addr) in self.rng.sample(due, FAN_OUT.get()).into_iter().enumerate() {
            if let Some((since, next)) = self.missing.get_mut(&addr) {
                let pause = (now - *since) / 60;
                *next = now + pause.clamp(CLEANUP_EVERY / 2, Duration::from_secs(15));
            }
            let dead =
                self.foca.iter_membership_state().find(|m| m.id().addr == addr && m.state() == foca::State::Down);
            if let Some(id) = dead.map(|member| *member.id()) {
                // A running member learns from this datagram that it is considered dead. A stream would have to time
                // out first.
                self.send_message(id, Message::Gossip, Vec::new());
            }
            if place == 0 {
                self.start_exchange(now, addr, MessageKind::Push);
            }
        }
    }

    /// Removes expired state. Dead members are kept until they exceed the member limit, so that stale gossip cannot
    /// revive them.
    fn forget(&mut self, now: Duration) {
        let mut dead: Vec<(Duration, Id)> = Vec::new();
        for member in self.foca.iter_membership_state().filter(|m| m.state() == foca::State::Down) {
            let peer = self.peers.get(&member.id().session);
            dead.push((peer.and_then(|p| p.down_since).unwrap_or_default(), *member.id()));
        }
        dead.sort_unstable();
        dead.truncate(dead.len().saturating_sub(self.settings.members_max));
        for (_, id) in dead {
            self.detect(now, Timer::RemoveDown(id));
        }
        self.remove_unlisted_peers(now);
        self.pending_exchanges.retain(|_, requested| now < requested.at + EXCHANGE_TIMEOUT);
    }

    pub(super) fn announce_leave(&mut self, now: Duration) {
        let all: Vec<Id> = self.living().collect();
        self.info.state = MemberState::Terminating;
        self.update_own_record();
        self.left = true;
        self.pending_exchanges.clear();
        self.seeds.clear();
        self.missing.clear();
        self.pending_gossip.clear();
        // Pending requests and updates are discarded.
        self.effects.retain(|effect| !matches!(effect, Effect::Exchange { .. }));
        self.send_departure(&all);
        // In a cluster of two no peer relays the announcement. At 5 % loss, all five copies are lost once in three
        // million departures.
        for part in 1..=4 {
            self.timers.add(now + Node::LEAVE_DURATION * part / 4, Task::AnnounceLeave(all.clone()));
        }
    }

    fn send_departure(&mut self, all: &[Id]) {
        self.send_backlogs(all);
        for to in all {
            let own_departure = FocaMember::new(self.me, self.incarnation, foca::State::Down);
            self.send_message(*to, Message::Gossip, vec![own_departure]);
        }
        self.counters.broadcasts += 1;
    }
}
