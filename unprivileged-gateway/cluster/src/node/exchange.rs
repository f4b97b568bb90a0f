//! Exchanges over streams: how a node joins, and how two members merge their states.
//!
//! ```text
//!     newcomer                        member
//!       | Hello                         |   sealed with the cluster key, but it could be a copy of an old one
//!       |------------------------------>|
//!       |          Challenge(cookie)    |   names the member's session; nothing is stored
//!       |<------------------------------|
//!       | Push(cookie, full state)      |   valid for this member only, and the cookie is seconds old: not a replay
//!       |------------------------------>|
//!       |            State(full state)  |   or Same
//!       |<------------------------------|
//! ```
//!
//! Members begin with `Compare(digest)`, which is nearly always answered by `Same`. If the answer shows that the peer lacks something, or considers
//! the requester dead, a `Push` follows.

use std::net::SocketAddr;
use std::time::Duration;

use foca::{Member as Notified, Message};

use super::{Effect, Node};
use crate::bytes::Reader;
use crate::counters::Refused;
use crate::entry::Entry;
use crate::id::Id;
use crate::seal::{Kind, MessageHeader, Recipient, ReplayWindow};
use crate::settings::EXCHANGE_BYTES_MAX;

/// A request under way.
#[derive(Clone, Debug)]
pub(super) struct PendingExchange {
    number: u64,
    pub(super) at: Duration,
    /// The other's session; 0: not known.
    session: u64,
    cookie: u64,
    /// Requests made in this exchange.
    rounds: u8,
    /// A peer considers this member dead and this node does not: the answer decides.
    disputed: Option<Id>,
}

const ROUNDS_MAX: u8 = 5;
/// Disputes that are settled concurrently; the others are left to the failure detector.
const DISPUTES_MAX: usize = 8;

impl Node {
    /// Starts an exchange, unless one with this address is in progress.
    pub(super) fn start_exchange(&mut self, now: Duration, to: SocketAddr, kind: Kind) {
        self.refute_dispute(now, to, kind, None);
    }

    fn refute_dispute(&mut self, now: Duration, to: SocketAddr, kind: Kind, disputed: Option<Id>) {
        if self.left || to == self.me.addr || self.pending_exchanges.contains_key(&to) {
            return;
        }
        let session = self.foca.iter_membership_state().find(|m| m.id().addr == to).map_or(0, |m| m.id().session);
        let kind = if session == 0 { Kind::Hello } else { kind };
        self.request(to, kind, PendingExchange { number: 0, at: now, session, cookie: 0, rounds: 0, disputed });
    }

    fn request(&mut self, to: SocketAddr, kind: Kind, requested: PendingExchange) {
        let body = match kind {
            Kind::Compare => self.digest().to_le_bytes().to_vec(),
            Kind::Push => {
                [&requested.cookie.to_le_bytes()[..], &self.digest().to_le_bytes(), &self.full_state()].concat()
            }
            _ => Vec::new(),
        };
        let session = if kind == Kind::Hello { 0 } else { requested.session };
        let request = self.close(kind, Recipient { session, request: 0 }, &body);
        self.counters.exchanges_out += 1;
        self.counters.exchange_bytes_out += request.len() as u64;
        self.pending_exchanges
            .insert(to, PendingExchange { number: self.number, rounds: requested.rounds + 1, ..requested });
        self.todo.push_back(Effect::Exchange { to, request });
    }

    /// The response to a request.
    pub(super) fn answer(&mut self, now: Duration, request: &[u8]) -> Result<Vec<u8>, Refused> {
        if self.left {
            return Err(Refused::Left);
        }
        if request.len() > EXCHANGE_BYTES_MAX {
            return Err(Refused::Length);
        }
        let head = self.seal.head(request, self.me.session)?;
        let session = if head.kind == Kind::Hello { 0 } else { self.me.session };
        let body = self.open(head, Recipient { session, request: 0 }, request)?;
        let (kind, body) = match head.kind {
            Kind::Hello => self.challenge(now, head.from),
            Kind::Compare if !self.peers.contains_key(&head.from) => self.challenge(now, head.from),
            Kind::Compare => {
                self.tick_off(now, head)?;
                let theirs = Reader(&body).u64().ok_or(Refused::Malformed)?;
                self.handle_compare(theirs)
            }
            Kind::Push => self.take_push(now, head, &body)?,
            _ => return Err(Refused::Format),
        };
        Ok(self.close(kind, Recipient { session: head.from, request: head.number }, &body))
    }

    fn challenge(&self, now: Duration, session: u64) -> (Kind, Vec<u8>) {
        (Kind::Challenge, self.cookies.issue(session, now).to_le_bytes().to_vec())
    }

    fn handle_compare(&mut self, theirs: u64) -> (Kind, Vec<u8>) {
        let mine = self.digest();
        if mine == theirs {
            return (Kind::Same, self.incarnation.to_le_bytes().to_vec());
        }
        self.counters.states_given += 1;
        (Kind::State, [&mine.to_le_bytes()[..], &self.full_state()].concat())
    }

    fn take_push(&mut self, now: Duration, head: MessageHeader, body: &[u8]) -> Result<(Kind, Vec<u8>), Refused> {
        let mut r = Reader(body);
        let (cookie, theirs) = r.u64().zip(r.u64()).ok_or(Refused::Malformed)?;
        if !self.peers.contains_key(&head.from) && !self.cookies.verify(cookie, head.from, now) {
            return Ok(self.challenge(now, head.from));
        }
        let entries = Entry::read_all(r).ok_or(Refused::Malformed)?;
        let sender = entries.first().map(|e| *e.member.id()).filter(|id| id.session == head.from);
        let sender = sender.ok_or(Refused::Malformed)?;
        if self.peers.contains_key(&head.from) {
            self.tick_off(now, head)?;
        } else {
            if self.foca.num_members() + 1 >= self.settings.members_max && !self.knows(sender.addr) {
                return Err(Refused::Full);
            }
            if !self.newcomers.take(now) {
                return Err(Refused::Rate);
            }
            self.add_peer(now, sender).window = Some(ReplayWindow::after(head.number));
        }
        self.store_view(now, head.from, &entries);
        self.merge(now, entries);
        // Process the updates first: refuting a suspicion raises the incarnation that the response carries.
        self.run_detector(now);
        Ok(self.handle_compare(theirs))
    }

    /// Checks the answer to `requested`, and continues the exchange if necessary.
    pub(super) fn take_answer(
        &mut self,
        now: Duration,
        with: SocketAddr,
        requested: &PendingExchange,
        bytes: &[u8],
    ) -> Result<(), Refused> {
        if self.left {
            return Err(Refused::Left);
        }
        if bytes.len() > EXCHANGE_BYTES_MAX {
            return Err(Refused::Length);
        }
        let head = self.seal.head(bytes, self.me.session)?;
        if requested.session != 0 && head.from != requested.session {
            return Err(Refused::Foreign);
        }
        let body = self.open(head, Recipient { session: self.me.session, request: requested.number }, bytes)?;
        if head.from == self.me.session || self.peers.get(&head.from).is_some_and(|peer| peer.id.addr != with) {
            // A seed can be a second address of a known member, or of this node: no need to contact it again.
            self.seeds.retain(|seed| *seed != with);
            if head.from == self.me.session {
                return Ok(());
            }
        }
        let mut r = Reader(&body);
        let again = match head.kind {
            Kind::Challenge => {
                let cookie = r.u64().ok_or(Refused::Malformed)?;
                let requested = PendingExchange { session: head.from, cookie, ..requested.clone() };
                if requested.rounds < ROUNDS_MAX {
                    self.request(with, Kind::Push, requested);
                }
                return Ok(());
            }
            Kind::Same => {
                let incarnation = r.u16().ok_or(Refused::Malformed)?;
                if let Some(peer) = self.peers.get(&head.from) {
                    self.apply(vec![Notified::new(peer.id, incarnation, foca::State::Alive)]);
                }
                self.store_same_view(now, head.from);
                false
            }
            Kind::State => {
                let theirs = r.u64().ok_or(Refused::Malformed)?;
                let entries = Entry::read_all(r).ok_or(Refused::Malformed)?;
                let me = self.me;
                self.merge(now, entries.clone());
                self.store_view(now, head.from, &entries);
                self.run_detector(now);
                self.me != me || self.digest() != theirs
            }
            _ => return Err(Refused::Format),
        };
        self.mark_alive(now, head.from);
        if let Some(id) = requested.disputed.filter(|id| id.session == head.from) {
            // A peer has wrongly declared it dead. It comes back under a new identity once it knows.
            self.send_message(id, Message::TurnUndead, Vec::new());
        }
        if again && requested.rounds < ROUNDS_MAX {
            self.request(with, Kind::Push, PendingExchange { session: head.from, disputed: None, ..requested.clone() });
        }
        Ok(())
    }

    pub(super) fn not_answered(&mut self, now: Duration, with: SocketAddr, requested: &PendingExchange) {
        if requested.session != 0 && requested.rounds == 1 {
            // It may have restarted: then it cannot read what was meant for its former incarnation.
            return self.request(with, Kind::Hello, PendingExchange { at: now, session: 0, ..requested.clone() });
        }
        self.counters.exchanges_failed += 1;
        if let Some(id) = requested.disputed {
            self.apply(vec![Notified::down(id)]);
        }
    }

    fn open(&self, head: MessageHeader, to: Recipient, bytes: &[u8]) -> Result<Vec<u8>, Refused> {
        match self.peers.get(&head.from) {
            Some(peer) => self.seal.open(&peer.key, head, to, bytes),
            None => self.seal.open(&self.seal.session(head.from), head, to, bytes),
        }
    }

    fn tick_off(&mut self, now: Duration, head: MessageHeader) -> Result<(), Refused> {
        let peer = self.peers.get_mut(&head.from).ok_or(Refused::Foreign)?;
        let window = peer.window.get_or_insert_with(|| ReplayWindow::around(head.number));
        peer.received_at = now;
        window.accept(head.number).then_some(()).ok_or(Refused::Replay)
    }

    /// Merges another member's state.
    pub(super) fn merge(&mut self, now: Duration, entries: Vec<Entry>) {
        self.counters.states_merged += 1;
        let (mut news, mut newcomers) = (Vec::new(), 0);
        for notified in entries.iter().map(|entry| &entry.member) {
            if notified.state() == foca::State::Down && self.is_living(notified.id()) {
                // After a partition each side considers the other dead. Gossip alone must not remove a member that can be probed directly.
                if self.pending_exchanges.values().filter(|a| a.disputed.is_some()).count() < DISPUTES_MAX {
                    self.refute_dispute(now, notified.id().addr, Kind::Push, Some(*notified.id()));
                }
            } else if self.accepts_update(now, notified, &mut newcomers) {
                news.push(notified.clone());
            }
        }
        self.apply(news);
        self.run_detector(now);
        for entry in entries {
            if let Some(info) = entry.info {
                self.update_info(entry.member.id().session, info);
            }
        }
    }

    /// Self first, then all known members, the dead too.
    fn full_state(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.my_entry().write(&mut out);
        for member in self.foca.iter_membership_state() {
            self.entry(member).write(&mut out);
        }
        out
    }
}
