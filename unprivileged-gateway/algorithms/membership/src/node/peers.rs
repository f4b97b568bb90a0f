//! This node's view of the members.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use foca::Member as FocaMember;
use xxhash_rust::xxh64::xxh64;

use super::{Effect, Node, TRANSMISSIONS};
use crate::bytes::Put;
use crate::entry::{Entry, MemberRecord};
use crate::id::Id;
use crate::member::{Member, MemberInfo, MemberState, PeerView};
use crate::ring::Name;
use crate::seal::{MessageKind, ReplayWindow, SessionKey};

/// A session whose messages this node accepts.
pub(super) struct Peer {
    pub(super) id: Id,
    pub(super) key: SessionKey,
    /// The replay window, or `None` if the peer is only known from other members.
    pub(super) window: Option<ReplayWindow>,
    pub(super) info: Option<MemberRecord>,
    pub(super) rtt: Option<Duration>,
    pub(super) since: Duration,
    /// The time of the last authentic message from the peer.
    pub(super) received_at: Duration,
    pub(super) down_since: Option<Duration>,
    /// Whether the peer has announced its departure. It is then not contacted again.
    pub(super) left: bool,
    view: Option<PeerView>,
}

/// Up to this cluster size updates go to all members directly; above it they are gossiped.
const DIRECT_BROADCAST_MAX: usize = 32;

impl Node {
    /// Returns the members, including this node, sorted by name. Those whose record has not arrived are omitted.
    pub fn members(&self) -> Vec<Member> {
        let info = self.info.info(self.me);
        let mut all = vec![Member { info, is_self: true, rtt: None, since: self.since }];
        all.extend(self.living().filter_map(|id| {
            let peer = self.peers.get(&id.session)?;
            let info = peer.info.as_ref()?.info(id);
            Some(Member { info, is_self: false, rtt: peer.rtt, since: peer.since })
        }));
        all.sort_by(|a, b| (&a.info.name, a.info.addr).cmp(&(&b.info.name, b.info.addr)));
        all
    }

    /// Queries the views of all members concurrently; [`Node::views`] has the responses.
    pub fn request_views(&mut self, now: Duration) {
        let all: Vec<Id> = self.living().collect();
        for id in all {
            self.start_exchange(now, id.addr, MessageKind::Compare);
        }
        self.run_detector(now);
    }

    /// Each peer's view at its last exchange with this node.
    pub fn views(&self) -> Vec<PeerView> {
        self.living().filter_map(|id| self.peers.get(&id.session)?.view.clone()).collect()
    }

    /// The address of an older member with this node's name. While there is one, this node owns nothing.
    pub fn conflict(&self) -> Option<SocketAddr> {
        let same_name = self.living().filter(|id| self.record_of(id).is_some_and(|info| info.name == self.info.name));
        same_name
            .map(|id| (id.start, id.addr))
            .min()
            .filter(|oldest| *oldest < (self.me.start, self.me.addr))
            .map(|o| o.1)
    }

    /// All other members that are not known to be dead.
    pub(super) fn living(&self) -> impl Iterator<Item = Id> {
        self.foca.iter_members().map(|member| *member.id()).filter(|_| !self.left)
    }

    pub(super) fn is_living(&self, id: &Id) -> bool {
        self.living().any(|living| living == *id)
    }

    pub(super) fn random_alive_peer(&mut self) -> Option<SocketAddr> {
        let all: Vec<Id> = self.living().collect();
        self.rng.sample(all, 1).first().map(|id| id.addr)
    }

    pub(super) fn knows(&self, addr: SocketAddr) -> bool {
        self.foca.iter_membership_state().any(|member| member.id().addr == addr)
    }

    fn record_of(&self, id: &Id) -> Option<&MemberRecord> {
        self.peers.get(&id.session)?.info.as_ref()
    }

    /// Starts accepting messages from `id`.
    pub(super) fn add_peer(&mut self, now: Duration, id: Id) -> &mut Peer {
        let key = || self.seal.session(id.session);
        let peer = self.peers.entry(id.session).or_insert_with(|| Peer {
            id,
            key: key(),
            window: None,
            info: None,
            rtt: None,
            since: now,
            received_at: Duration::ZERO,
            down_since: None,
            left: false,
            view: None,
        });
        peer.id = id;
        peer.left = false;
        if peer.down_since.take().is_some() {
            peer.since = now;
        }
        peer
    }

    /// Applies a member record, received from its owner or by gossip.
    pub(super) fn update_info(&mut self, session: u64, info: MemberRecord) {
        self.counters.lamport = self.counters.lamport.max(info.time);
        let Some(peer) = self.peers.get_mut(&session) else { return };
        if peer.info.as_ref().is_some_and(|known| known.time >= info.time) {
            return;
        }
        let id = peer.id;
        let newcomer = peer.info.is_none();
        let has_same_name =
            |other: &Id| other.session != session && self.record_of(other).is_some_and(|c| c.name == info.name);
        if newcomer
            && (self.info.name == info.name || self.living().any(|other| has_same_name(&other)))
            && self.is_living(&id)
        {
            self.counters.conflicts += 1;
        }
        self.peers.entry(session).and_modify(|peer| peer.info = Some(info));
        self.pending_gossip.insert(session, TRANSMISSIONS.get());
        self.changed = true;
    }

    /// Gives this node's record a later time than any received, and queues it for gossip.
    pub(super) fn update_own_record(&mut self) {
        self.counters.lamport = self.counters.lamport.max(self.info.time).saturating_add(1);
        self.info.time = self.counters.lamport;
        self.pending_gossip.insert(self.me.session, TRANSMISSIONS.get());
        self.changed = true;
    }

    pub(super) fn broadcast_to_all(&mut self) {
        if self.foca.num_members() <= DIRECT_BROADCAST_MAX {
            let mut body = Vec::new();
            self.my_entry().write(&mut body);
            let all: Vec<Id> = self.living().collect();
            for to in all {
                self.send(to, MessageKind::News, &body);
            }
            self.counters.broadcasts += 1;
        }
    }

    pub(super) fn my_entry(&self) -> Entry {
        let member = FocaMember::new(self.me, self.incarnation, foca::State::Alive);
        Entry { member, info: Some(self.info.clone()) }
    }

    pub(super) fn entry(&self, member: &FocaMember<Id>) -> Entry {
        let info = self.record_of(member.id()).filter(|_| member.state() != foca::State::Down);
        Entry { member: member.clone(), info: info.cloned() }
    }

    /// Returns a hash that is equal on two members exactly when they see the same members with the same records. Dead
    /// members are excluded, because some nodes forget them sooner.
    pub(super) fn digest(&self) -> u64 {
        let mut all: Vec<(Id, u64)> = self.living().map(|id| (id, self.record_of(&id).map_or(0, |c| c.time))).collect();
        all.push((self.me, self.info.time));
        all.sort_unstable();
        let mut bytes = Vec::with_capacity(all.len() * 32);
        for (id, time) in all {
            id.write(&mut bytes);
            bytes.bytes(&time.to_le_bytes());
        }
        xxh64(&bytes, 0)
    }

    /// Emits [`Effect::Changed`] if [`Node::members`] has changed.
    pub(super) fn publish_changes(&mut self) {
        if std::mem::take(&mut self.changed) {
            let published: Vec<MemberInfo> = self.members().into_iter().map(|member| member.info).collect();
            if published != self.published {
                self.published = published;
                self.effects.push_back(Effect::Changed);
            }
        }
    }

    pub(super) fn store_view(&mut self, now: Duration, session: u64, entries: &[Entry]) {
        let seen = entries.iter().filter(|entry| entry.member.state() != foca::State::Down);
        let members = seen.filter_map(|entry| entry.info.as_ref()).map(|info| (info.name.clone(), info.state));
        self.keep_view(now, session, members.collect());
    }

    /// Stores this node's view as that of a member whose digest is equal.
    pub(super) fn store_same_view(&mut self, now: Duration, session: u64) {
        let members = self.members().into_iter().map(|member| (member.info.name, member.info.state));
        self.keep_view(now, session, members.collect());
    }

    fn keep_view(&mut self, at: Duration, session: u64, mut members: Vec<(Name, MemberState)>) {
        members.sort_unstable();
        if let Some(peer) = self.peers.get_mut(&session)
            && let Some(info) = &peer.info
        {
            peer.view = Some(PeerView { of: info.name.clone(), at, members });
        }
    }

    /// Removes nodes that are in no list any more. Nodes whose join was refused stay until their cookie expires, so
    /// that a replay of their request is still detected.
    pub(super) fn remove_unlisted_peers(&mut self, now: Duration) {
        let listed: BTreeMap<u64, ()> = self.foca.iter_membership_state().map(|m| (m.id().session, ())).collect();
        let fresh = |peer: &Peer| now < peer.since + Duration::from_secs(30);
        self.peers.retain(|session, peer| listed.contains_key(session) || fresh(peer));
        self.pending_gossip.retain(|session, _| *session == self.me.session || self.peers.contains_key(session));
    }
}
