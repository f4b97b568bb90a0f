//! Opens and checks datagrams, passes them to the failure detector, and sends its messages.

use std::net::SocketAddr;
use std::time::Duration;

use foca::{Header, Member as FocaMember, Message, OwnedNotification as Notification, Timer};

use super::periodic::{RECHECKS, Task};
use super::{Effect, Node};
use crate::bytes::Reader;
use crate::counters::Refused;
use crate::entry::{Entry, MemberRecord};
use crate::id::Id;
use crate::orphans::BacklogReport;
use crate::seal::{MessageKind, Recipient, ReplayWindow};
use crate::settings::PACKET_BYTES_MAX;
use crate::swim::Swim;

/// The member that was probed last.
pub(super) struct Probe {
    to: Id,
    number: u8,
    at: Duration,
}

impl Node {
    pub(super) fn handle_packet(&mut self, now: Duration, from: SocketAddr, bytes: &[u8]) -> Result<(), Refused> {
        if self.left {
            return Err(Refused::Left);
        }
        if bytes.len() > PACKET_BYTES_MAX {
            return Err(Refused::Length);
        }
        let head = self.seal.head(bytes, self.me.session)?;
        let to = Recipient { session: self.me.session, request: 0 };
        let Some(peer) = self.peers.get_mut(&head.from) else {
            // This is an unknown member or a replayed packet. Only an exchange can distinguish them.
            self.seal.open(&self.seal.session(head.from), head, to, bytes)?;
            if self.newcomers.take(now) {
                // Over HTTP, `from` is not a listener's address, so a known member is queried instead.
                let known = self.knows(from) || self.seeds.contains(&from);
                let target = if known { Some(from) } else { self.random_alive_peer() };
                if let Some(to) = target {
                    self.start_exchange(now, to, MessageKind::Push);
                }
            }
            return Err(Refused::Foreign);
        };
        let body = self.seal.open(&peer.key, head, to, bytes)?;
        if !peer.window.get_or_insert_with(|| ReplayWindow::around(head.number)).accept(head.number) {
            return Err(Refused::Replay);
        }
        peer.received_at = now;
        let id = peer.id;
        match head.kind {
            MessageKind::Swim => self.handle_swim(now, id, &body),
            MessageKind::News => {
                let entries = Entry::read_all(Reader(&body)).ok_or(Refused::Malformed)?;
                self.counters.state_changes += 1;
                self.merge(now, entries);
                Ok(())
            }
            MessageKind::Backlogs => {
                let reports = BacklogReport::read_all(Reader(&body)).ok_or(Refused::Malformed)?;
                self.effects.push_back(Effect::Backlogs(reports));
                Ok(())
            }
            _ => Err(Refused::Format),
        }
    }

    fn handle_swim(&mut self, now: Duration, from: Id, body: &[u8]) -> Result<(), Refused> {
        let mut swim = Swim::unpack(body, from, self.me).ok_or(Refused::Malformed)?;
        if let Message::Ack(number) = swim.header.message {
            self.handle_ack(now, from, number);
        }
        let own_departure =
            |update: &FocaMember<Id>| update.id().session == from.session && update.state() == foca::State::Down;
        if swim.updates.iter().any(own_departure) {
            self.peers.entry(from.session).and_modify(|peer| peer.left = true);
        }
        let mut newcomers = 0;
        swim.updates.retain(|update| self.accepts_update(now, update, &mut newcomers));
        self.foca.handle_data(&swim.to_foca(), &mut self.out).map_err(|_| Refused::Malformed)
    }

    fn handle_ack(&mut self, now: Duration, from: Id, number: u8) {
        let Some(probe) = self.probe.take_if(|p| p.to.session == from.session && p.number == number) else { return };
        self.counters.health = self.counters.health.saturating_sub(1);
        if let Some(peer) = self.peers.get_mut(&from.session) {
            let took = now.saturating_sub(probe.at);
            peer.rtt = Some(peer.rtt.map_or(took, |before| (before * 7 + took) / 8));
        }
    }

    /// Whether the ack from the probed member is still outstanding.
    pub(super) fn awaits_ack(&self, probed: &Id) -> bool {
        self.probe.as_ref().is_some_and(|probe| probe.to == *probed)
    }

    /// Records that an exchange has shown a member to be alive. That counts as the ack of a probe.
    pub(super) fn mark_alive(&mut self, now: Duration, session: u64) {
        self.peers.entry(session).and_modify(|peer| peer.received_at = now);
        if let Some(probe) = self.probe.take_if(|probe| probe.to.session == session) {
            let message = Message::Ack(probe.number);
            let header = Header { src: probe.to, src_incarnation: 0, dst: self.me, message };
            let ack = Swim { header, updates: Vec::new() };
            if self.foca.handle_data(&ack.to_foca(), &mut self.out).is_err() {
                self.counters.faults += 1;
            }
        }
    }

    /// Whether this update may be passed to the failure detector. `newcomers` counts the unknown members in the same
    /// batch.
    pub(super) fn accepts_update(&mut self, now: Duration, update: &FocaMember<Id>, newcomers: &mut usize) -> bool {
        let id = update.id();
        if id.addr == self.me.addr {
            if id.session != self.me.session && foca::Identity::win_addr_conflict(id, &self.me) {
                // This node restarted with a clock that went backwards, so other members consider it the older
                // incarnation.
                self.reclaim_address(now, id.start);
            }
            return *id == self.me;
        }
        let known = self.foca.iter_membership_state().find(|known| known.id().addr == id.addr).map(FocaMember::state);
        // A member that was declared dead and returns counts towards the limit again.
        let returns = known == Some(foca::State::Down) && update.state() != foca::State::Down;
        if known.is_some() && !returns {
            return true;
        }
        let has_space = self.foca.num_members() + *newcomers + 1 < self.settings.members_max;
        if !has_space {
            self.counters.refuse(Refused::Full);
        }
        let is_admitted = has_space && update.state() != foca::State::Down;
        *newcomers += usize::from(is_admitted);
        is_admitted
    }

    /// Takes a newer identity than `start`. This happens at most once per second, so that two nodes that claim one
    /// address do not flood the cluster.
    fn reclaim_address(&mut self, now: Duration, start: u64) {
        if now >= self.last_conflict_at {
            self.last_conflict_at = now + Duration::from_secs(1);
            let renewed = self.me.renewed_after(start);
            if self.foca.change_identity(renewed, &mut self.out).is_ok() {
                self.renewed(renewed);
            }
        }
    }

    fn renewed(&mut self, id: Id) {
        self.me = id;
        self.incarnation = 0;
        self.update_own_record();
        // Any input reactivates the detector.
        self.apply(Vec::new());
    }

    /// Runs the failure detector's actions until none is left.
    pub(super) fn run_detector(&mut self, now: Duration) {
        loop {
            if let Some(notification) = self.out.to_notify() {
                self.handle_notification(now, notification);
            } else if let Some((after, timer)) = self.out.to_schedule() {
                if let Timer::ChangeSuspectToDown { member_id, .. } = &timer {
                    for part in 1..=RECHECKS {
                        self.timers.add(now + after * part / (RECHECKS + 1), Task::ProbeOverStream(member_id.addr));
                    }
                }
                self.timers.add(now + after, Task::Detect(timer));
            } else if let Some((to, data)) = self.out.to_send() {
                self.send_swim(now, to, &data);
            } else {
                break;
            }
        }
        self.plan_gossip(now);
        self.publish_changes();
    }

    fn handle_notification(&mut self, now: Duration, notification: Notification<Id>) {
        self.changed = true;
        match notification {
            Notification::MemberUp(id) => {
                self.counters.joined += 1;
                self.add_peer(now, id);
            }
            Notification::Rename(before, id) => {
                self.counters.updated += 1;
                // A restarted node keeps its record until it announces a new one.
                let info = self.peers.get(&before.session).and_then(|peer| peer.info.clone());
                let peer = self.add_peer(now, id);
                if peer.info.is_none() {
                    peer.info = info.map(|info| MemberRecord { time: 0, ..info });
                }
            }
            Notification::MemberDown(id) => {
                self.counters.left += 1;
                self.peers.entry(id.session).and_modify(|peer| peer.down_since = Some(now));
            }
            Notification::Rejoin(id) => self.renewed(id),
            Notification::Active | Notification::Idle | Notification::Defunct => {}
        }
    }

    fn send_swim(&mut self, now: Duration, to: Id, data: &[u8]) {
        let Some(mut swim) = Swim::of_foca(data) else {
            self.counters.faults += 1;
            return;
        };
        self.incarnation = swim.header.src_incarnation;
        if let Message::Ping(number) = swim.header.message {
            self.probe = Some(Probe { to, number, at: now });
        }
        // After an identity change, foca declares the old identity dead. Sending that would make others drop this node
        // briefly.
        let mine = FocaMember::new(self.me, self.incarnation, foca::State::Alive);
        for update in swim.updates.iter_mut().filter(|update| update.id().session == self.me.session && !self.left) {
            *update = mine.clone();
        }
        self.send(to, MessageKind::Swim, &swim.pack());
    }

    pub(super) fn send_message(&mut self, to: Id, message: Message<Id>, updates: Vec<FocaMember<Id>>) {
        let header = Header { src: self.me, src_incarnation: self.incarnation, dst: to, message };
        self.send(to, MessageKind::Swim, &Swim { header, updates }.pack());
    }

    pub(super) fn send(&mut self, to: Id, kind: MessageKind, body: &[u8]) {
        let bytes = self.seal_message(kind, Recipient { session: to.session, request: 0 }, body);
        self.counters.packets_out += 1;
        self.counters.packet_bytes_out += bytes.len() as u64;
        self.effects.push_back(Effect::Send { to: to.addr, bytes });
    }
}
