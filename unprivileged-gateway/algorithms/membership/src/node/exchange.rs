//! Exchanges over streams, by which a node joins and two members merge their states.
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
//! Members begin with `Compare(digest)`, to which the response is nearly always `Same`. If the response shows that the
//! peer lacks something, or considers the requester dead, a `Push` follows.

use std::net::SocketAddr;
use std::time::Duration;

use foca::{Member as FocaMember, Message};

use super::{Effect, Node};
use crate::bytes::Reader;
use crate::counters::Refused;
use crate::entry::Entry;
use crate::id::Id;
use crate::seal::{MessageHeader, MessageKind, Recipient, ReplayWindow};
use crate::settings::EXCHANGE_BYTES_MAX;

/// An exchange that is waiting for a response.
#[derive(Clone, Debug)]
pub(super) struct PendingExchange {
    number: u64,
    pub(super) at: Duration,
    /// The peer's session, or 0 if it is unknown.
    session: u64,
    cookie: u64,
    /// The number of requests sent in this exchange.
    rounds: u8,
    /// The member, if a peer considers it dead and this node does not. The response decides.
    disputed: Option<Id>,
}

const ROUNDS_MAX: u8 = 5;
/// The maximum number of concurrent disputes. Further ones are left to the failure detector.
const DISPUTES_MAX: usize = 8;

impl Node {
    /// Starts an exchange, unless one with this address is in progress.
    pub(super) fn start_exchange(&mut self, now: Duration, to: SocketAddr, kind: MessageKind) {
        self.start_exchange_with_dispute(now, to, kind, None);
    }

    fn start_exchange_with_dispute(&mut self, now: Duration, to: SocketAddr, kind: MessageKind, disputed: Option<Id>) {
        if self.left || to == self.me.addr || self.pending_exchanges.contains_key(&to) {
            return;
        }
        let session = self.foca.iter_membership_state().find(|m| m.id().addr == to).map_or(0, |m| m.id().session);
        let kind = if session == 0 { MessageKind::Hello } else { kind };
        self.request(to, kind, PendingExchange { number: 0, at: now, session, cookie: 0, rounds: 0, disputed });
    }

    fn request(&mut self, to: SocketAddr, kind: MessageKind, requested: PendingExchange) {
        let body = match kind {
            MessageKind::Compare => self.digest().to_le_bytes().to_vec(),
            MessageKind::Push => {
                [&requested.cookie.to_le_bytes()[..], &self.digest().to_le_bytes(), &self.full_state()].concat()
            }
            _ => Vec::new(),
        };
        let session = if kind == MessageKind::Hello { 0 } else { requested.session };
        let request = self.seal_message(kind, Recipient { session, request: 0 }, &body);
        self.counters.exchanges_out += 1;
        self.counters.exchange_bytes_out += request.len() as u64;
        self.pending_exchanges
            .insert(to, PendingExchange { number: self.number, rounds: requested.rounds + 1, ..requested });
        self.effects.push_back(Effect::Exchange { to, request });
    }

    pub(super) fn respond(&mut self, now: Duration, request: &[u8]) -> Result<Vec<u8>, Refused> {
        if self.left {
            return Err(Refused::Left);
        }
        if request.len() > EXCHANGE_BYTES_MAX {
            return Err(Refused::Length);
        }
        let head = self.seal.head(request, self.me.session)?;
        let session = if head.kind == MessageKind::Hello { 0 } else { self.me.session };
        let body = self.open(head, Recipient { session, request: 0 }, request)?;
        let (kind, body) = match head.kind {
            MessageKind::Hello => self.challenge(now, head.from),
            MessageKind::Compare if !self.peers.contains_key(&head.from) => self.challenge(now, head.from),
            MessageKind::Compare => {
                self.check_replay(now, head)?;
                let theirs = Reader(&body).u64().ok_or(Refused::Malformed)?;
                self.handle_compare(theirs)
            }
            MessageKind::Push => self.handle_push(now, head, &body)?,
            _ => return Err(Refused::Format),
        };
        Ok(self.seal_message(kind, Recipient { session: head.from, request: head.number }, &body))
    }

    fn challenge(&self, now: Duration, session: u64) -> (MessageKind, Vec<u8>) {
        (MessageKind::Challenge, self.cookies.issue(session, now).to_le_bytes().to_vec())
    }

    fn handle_compare(&mut self, theirs: u64) -> (MessageKind, Vec<u8>) {
        let mine = self.digest();
        if mine == theirs {
            return (MessageKind::Same, self.incarnation.to_le_bytes().to_vec());
        }
        self.counters.states_given += 1;
        (MessageKind::State, [&mine.to_le_bytes()[..], &self.full_state()].concat())
    }

    fn handle_push(
        &mut self,
        now: Duration,
        head: MessageHeader,
        body: &[u8],
    ) -> Result<(MessageKind, Vec<u8>), Refused> {
        let mut r = Reader(body);
        let (cookie, theirs) = r.u64().zip(r.u64()).ok_or(Refused::Malformed)?;
        if !self.peers.contains_key(&head.from) && !self.cookies.verify(cookie, head.from, now) {
            return Ok(self.challenge(now, head.from));
        }
        let entries = Entry::read_all(r).ok_or(Refused::Malformed)?;
        let sender = entries.first().map(|e| *e.member.id()).filter(|id| id.session == head.from);
        let sender = sender.ok_or(Refused::Malformed)?;
        if self.peers.contains_key(&head.from) {
            self.check_replay(now, head)?;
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
        // Process the updates first, because refuting a suspicion raises the incarnation that the response carries.
        self.run_detector(now);
        Ok(self.handle_compare(theirs))
    }

    /// Checks the response to `requested`, and continues the exchange if necessary.
    pub(super) fn handle_response(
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
            // A seed can be a second address of a known member, or of this node, which need not be contacted again.
            self.seeds.retain(|seed| *seed != with);
            if head.from == self.me.session {
                return Ok(());
            }
        }
        let mut r = Reader(&body);
        let again = match head.kind {
            MessageKind::Challenge => {
                let cookie = r.u64().ok_or(Refused::Malformed)?;
                let requested = PendingExchange { session: head.from, cookie, ..requested.clone() };
                if requested.rounds < ROUNDS_MAX {
                    self.request(with, MessageKind::Push, requested);
                }
                return Ok(());
            }
            MessageKind::Same => {
                let incarnation = r.u16().ok_or(Refused::Malformed)?;
                if let Some(peer) = self.peers.get(&head.from) {
                    self.apply(vec![FocaMember::new(peer.id, incarnation, foca::State::Alive)]);
                }
                self.store_same_view(now, head.from);
                false
            }
            MessageKind::State => {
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
            // A peer has wrongly declared this member dead. It rejoins under a new identity when it gets this message.
            self.send_message(id, Message::TurnUndead, Vec::new());
        }
        if again && requested.rounds < ROUNDS_MAX {
            self.request(
                with,
                MessageKind::Push,
                PendingExchange { session: head.from, disputed: None, ..requested.clone() },
            );
        }
        Ok(())
    }

    pub(super) fn handle_no_response(&mut self, now: Duration, with: SocketAddr, requested: &PendingExchange) {
        if requested.session != 0 && requested.rounds == 1 {
            // The peer may have restarted, and then cannot read a message for its former incarnation.
            return self.request(
                with,
                MessageKind::Hello,
                PendingExchange { at: now, session: 0, ..requested.clone() },
            );
        }
        self.counters.exchanges_failed += 1;
        if let Some(id) = requested.disputed {
            self.apply(vec![FocaMember::down(id)]);
        }
    }

    pub(super) fn open(&self, head: MessageHeader, to: Recipient, bytes: &[u8]) -> Result<Vec<u8>, Refused> {
        match self.peers.get(&head.from) {
            Some(peer) => self.seal.open(&peer.key, head, to, bytes),
            None => self.seal.open(&self.seal.session(head.from), head, to, bytes),
        }
    }

    fn check_replay(&mut self, now: Duration, head: MessageHeader) -> Result<(), Refused> {
        self.peers.entry(head.from).and_modify(|peer| peer.received_at = now);
        self.check_number(head)
    }

    /// Accepts each message number of a known member once.
    pub(super) fn check_number(&mut self, head: MessageHeader) -> Result<(), Refused> {
        let peer = self.peers.get_mut(&head.from).ok_or(Refused::Foreign)?;
        let window = peer.window.get_or_insert_with(|| ReplayWindow::around(head.number));
        window.accept(head.number).then_some(()).ok_or(Refused::Replay)
    }

    /// Merges another member's state.
    pub(super) fn merge(&mut self, now: Duration, entries: Vec<Entry>) {
        self.counters.states_merged += 1;
        let mut updates = Vec::new();
        let mut newcomers = 0;
        for update in entries.iter().map(|entry| &entry.member) {
            if update.state() == foca::State::Down && self.is_living(update.id()) {
                // After a partition each side considers the other dead. Gossip alone must not remove a member that can
                // be probed directly.
                if self.pending_exchanges.values().filter(|a| a.disputed.is_some()).count() < DISPUTES_MAX {
                    self.start_exchange_with_dispute(now, update.id().addr, MessageKind::Push, Some(*update.id()));
                }
            } else if self.accepts_update(now, update, &mut newcomers) {
                updates.push(update.clone());
            }
        }
        self.apply(updates);
        self.run_detector(now);
        for entry in entries {
            if let Some(info) = entry.info {
                self.update_info(entry.member.id().session, info);
            }
        }
    }

    /// Encodes this node, followed by all known members including the dead ones.
    fn full_state(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.my_entry().write(&mut out);
        for member in self.foca.iter_membership_state() {
            self.entry(member).write(&mut out);
        }
        out
    }
}
