//! Sends a sampler's messages to its *peers*: the other members of the cluster, collectors and edges. [`Node`] is this
//! sampler's own state.
//!
//! The *journal* lists the decisions to keep traces. Each peer has a position in it, and a message carries the
//! decisions from there on. A collector or an edge gets them only if it has *followers*, which are destinations for the
//! logs of the kept traces.
//!
//! Members and collectors hear from every member, so they usually get only this member's own decisions. When the set
//! of members changes, one may be gone before it has sent all of its own. So these peers are *rewound*: their position
//! moves back, and the decisions of other members are *relayed* to them too.
//!
//! Invariant: one message at a time is on its way to a peer, and what it carried is sent again unless it is confirmed.

use super::kept::Kept;
use bytes::Bytes;
use futures_util::future::{BoxFuture, LocalBoxFuture};
use futures_util::stream::FuturesUnordered;
use prost::Message as _;
use sampling::message::{Ack, Chunk, Message};
use sampling::{Node, Rules};
use std::collections::BTreeMap;
use std::time::Duration;
use store::sampling::{ExchangeError, JournalPosition, Peer, Peers};
use tokio::time::Timeout;

const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// A peer that is no member gets a message in one of this many rounds, and less often if nothing follows the traces.
const ROUNDS_OF_FOLLOWERS: u64 = 3;
const ROUNDS_OF_OTHERS: u64 = 30;

/// The result of a message, and the position in the journal up to which it has carried kept traces.
pub(super) struct Exchanged {
    peer: Peer,
    reached: Option<JournalPosition>,
    view: u64,
    is_last: bool,
    result: Result<Ack, ExchangeError>,
}

#[derive(Default)]
struct Progress {
    /// A number from the peer's latest response, which changes when it restarts. It is 0 before the first response.
    incarnation: u64,
    /// How far it has the journal. While this is `None`, its messages carry no decisions.
    position: Option<JournalPosition>,
    /// Before this position, it also gets the decisions of other members.
    relays_before: JournalPosition,
    /// The time at which its next message is due. 0 means at once.
    next_ms: u64,
    is_in_flight: bool,
    has_failed: bool,
    /// Whether the latest read of the journal for this peer has failed.
    has_read_failed: bool,
    /// Whether it needs no further *last* message, which a sampler sends when it stops.
    has_last: bool,
}

pub(super) struct Feed {
    destination: String,
    /// The length of a *round*, the usual interval between messages to a member.
    round_ms: u64,
    /// How long a decision is remembered. A peer that may lack any decision is rewound by this time.
    late_ms: u64,
    /// The age at which an undecided span is kept, which is at most half of `late_ms`. A peer that can lack only the
    /// latest decisions is rewound by this time.
    give_up_ms: u64,
    /// Identifies the set of members that take part.
    view: u64,
    peers: BTreeMap<Peer, Progress>,
    pub(super) in_flight: FuturesUnordered<LocalBoxFuture<'static, Exchanged>>,
    pub(super) sent_bytes: u64,
}

/// The part of the journal that one message carries.
struct Excerpt {
    chunks: Vec<Chunk>,
    /// The position after the chunks. It is `None` if this message carries no part of the journal.
    reached: Option<JournalPosition>,
}

fn member_name(peer: &Peer) -> Option<&str> {
    if let Peer::Member(name) = peer { Some(name.as_str()) } else { None }
}

/// Returns the message for a peer, without its destination and its kept traces.
fn message_for(peer: &Peer, node: &mut Node, has_all_kept: bool, is_last: bool, now_ms: u64) -> Message {
    let member = member_name(peer);
    let mut message = node.message(member.unwrap_or_default(), has_all_kept, now_ms);
    message.is_last = is_last;
    if member.is_none() {
        // By this 0, a collector or an edge knows that the sender is its gateway and not a fellow member.
        message.incarnation = 0;
    } else if is_last {
        message.missed_ms = node.participants().missed_by_name();
    }
    message
}

/// Returns the time between the messages to a peer for which no decisions wait.
fn interval_ms(peer: &Peer, node: &Node, round_ms: u64, now_ms: u64) -> u64 {
    if matches!(peer, Peer::Member(_)) { node.round_ms(now_ms) } else { ROUNDS_OF_FOLLOWERS * round_ms }
}

async fn await_ack(response: Timeout<BoxFuture<'static, Result<Bytes, ExchangeError>>>) -> Result<Ack, ExchangeError> {
    match response.await {
        Ok(Ok(bytes)) => Ack::decode(bytes).map_err(|error| ExchangeError::Failed(error.to_string())),
        Ok(Err(error)) => Err(error),
        Err(elapsed) => Err(ExchangeError::Failed(elapsed.to_string())),
    }
}

/// Gives this sampler's node the result of a message to a member. Only the first failure in a row is logged.
fn report_to_node(
    node: &mut Node,
    member: &str,
    result: &Result<Ack, ExchangeError>,
    was_failing: bool,
    cursors: &[u64],
    now_ms: u64,
) {
    match result {
        Ok(ack) => node.acknowledged(member, ack, cursors, now_ms),
        Err(ExchangeError::NoSampler) => node.refused(member, now_ms),
        Err(ExchangeError::Failed(why)) => {
            if !was_failing {
                tracing::info!(member, why, "tail sampling waits for a member");
            }
            node.failed(member);
        }
    }
}

impl Progress {
    fn has_responded(&self) -> bool {
        self.incarnation != 0
    }

    fn end_exchange(&mut self, exchanged: &Exchanged, kept: &Kept) {
        let has_all_decisions = exchanged.result.is_ok() && exchanged.reached == Some(kept.journal.end());
        let has_no_sampler = matches!(exchanged.result, Err(ExchangeError::NoSampler));
        self.is_in_flight = false;
        self.has_last = exchanged.is_last && (has_all_decisions || has_no_sampler);
        self.has_failed = exchanged.result.is_err();
    }

    /// Rewinds a member or a collector, because a member that has gone may not have sent it all its decisions.
    fn follow_new_view(&mut self, peer: &Peer, kept: &Kept, since_ms: u64, now_ms: u64) {
        if matches!(peer, Peer::Member(_) | Peer::Collector(_)) && self.position.is_some() {
            self.rewind(kept, since_ms);
        }
        if matches!(peer, Peer::Member(_)) {
            self.next_ms = now_ms;
        }
    }

    fn needs_message(&self, peer: &Peer, node: &Node, is_last: bool, now_ms: u64) -> bool {
        if self.is_in_flight {
            return false;
        }
        if is_last {
            return !self.has_last;
        }
        now_ms >= self.next_ms || member_name(peer).is_some_and(|name| node.has_full_report(name))
    }

    /// Makes the next messages repeat the decisions of all members since a time.
    fn rewind(&mut self, kept: &Kept, since_ms: u64) {
        let start = kept.journal.position_at(since_ms);
        self.position = Some(self.position.map_or(start, |position| position.min(start)));
        self.relays_before = kept.journal.end();
    }

    /// Reads the next decisions for a peer. None from before `since_ms` is relayed.
    ///
    /// A failed read is repeated with the next regular message. Only the first failure in a row is logged.
    fn next_excerpt(&mut self, peer: &Peer, kept: &Kept, is_last: bool, since_ms: u64) -> Excerpt {
        // After a failure, a peer gets no decisions until it responds again, except in a last message.
        let start = if self.has_failed && !is_last { None } else { self.position };
        let Some(mut position) = start else { return Excerpt { chunks: Vec::new(), reached: None } };

        // An edge is connected to only one member, which must therefore send it the decisions of all.
        let relays = matches!(peer, Peer::Edge(_)) || position < self.relays_before;
        let read = kept.journal.read(&mut position);
        if let Err(error) = &read
            && !self.has_read_failed
        {
            tracing::error!(%error, "cannot read the journal of tail sampling for another node, will retry");
        }
        self.has_read_failed = read.is_err();
        let Ok(mut chunks) = read else { return Excerpt { chunks: Vec::new(), reached: None } };
        chunks.retain(|chunk| !chunk.groups.is_empty() && (chunk.is_own || (relays && chunk.decided_ms >= since_ms)));
        Excerpt { chunks, reached: Some(position) }
    }
}

impl Feed {
    pub(super) fn new(destination: &str, rules: &Rules) -> Feed {
        Feed {
            destination: destination.to_owned(),
            round_ms: rules.round_ms(),
            late_ms: rules.late_ms,
            give_up_ms: rules.give_up_ms(),
            view: 0,
            peers: BTreeMap::new(),
            in_flight: FuturesUnordered::new(),
            sent_bytes: 0,
        }
    }

    pub(super) fn set_nodes(&mut self, listed: Vec<Peer>) {
        let mut known = std::mem::take(&mut self.peers);
        for peer in listed {
            let progress = known.remove(&peer).unwrap_or_default();
            self.peers.insert(peer, progress);
        }
        // A member that is cut off keeps its position, so that it gets the decisions of a long partition.
        for (peer, progress) in known {
            let is_known_member = matches!(peer, Peer::Member(_)) && progress.has_responded();
            if progress.is_in_flight || is_known_member {
                self.peers.insert(peer, progress);
            }
        }
    }

    /// Forgets the members for which `is_known` is false.
    pub(super) fn forget(&mut self, is_known: impl Fn(&str) -> bool) {
        self.peers.retain(|peer, progress| match peer {
            Peer::Member(name) => progress.is_in_flight || is_known(name),
            _ => true,
        });
    }

    /// Notes a message from a member. One that has restarted gets its next message at once.
    pub(super) fn note_message(&mut self, name: &str, incarnation: u64) {
        if let Some(progress) =
            self.peers.get_mut(&Peer::Member(name.to_owned())).filter(|it| it.incarnation != incarnation)
        {
            progress.next_ms = 0;
        }
    }

    /// Sends the messages that are due. With `is_last`, the peers get their last ones.
    pub(super) fn send(&mut self, transport: &dyn Peers, node: &mut Node, kept: &Kept, is_last: bool, now_ms: u64) {
        let has_view_changed = self.view != node.view();
        self.view = node.view();
        for (peer, progress) in &mut self.peers {
            let is_collector = matches!(peer, Peer::Collector(_));
            // A collector hears from every member, so it can only lack the last decisions of one that has gone.
            let since_ms = now_ms.saturating_sub(if is_collector { self.give_up_ms } else { self.late_ms });
            if has_view_changed {
                progress.follow_new_view(peer, kept, since_ms, now_ms);
            }
            if !progress.needs_message(peer, node, is_last, now_ms) {
                continue;
            }

            let Excerpt { chunks, reached } = progress.next_excerpt(peer, kept, is_last, since_ms);
            let is_at_end = reached == Some(kept.journal.end());
            // After a recent failed write, even the whole journal may lack some kept traces.
            let has_all_kept = is_at_end && now_ms > kept.failed_ms + self.give_up_ms;
            let mut message = message_for(peer, node, has_all_kept, is_last, now_ms);
            message.destination.clone_from(&self.destination);
            message.kept = chunks;

            let has_more_decisions = reached.is_some() && !is_at_end;
            progress.next_ms =
                if has_more_decisions { now_ms } else { now_ms + interval_ms(peer, node, self.round_ms, now_ms) };
            progress.is_in_flight = true;

            let bytes = message.encode_to_vec();
            self.sent_bytes += bytes.len() as u64;
            let response = tokio::time::timeout(EXCHANGE_TIMEOUT, transport.exchange(peer, bytes.into()));
            let peer = peer.clone();
            let view = self.view;
            self.in_flight.push(Box::pin(async move {
                let result = await_ack(response).await;
                Exchanged { peer, reached, view, is_last, result }
            }));
        }
    }

    /// Handles a result. `cursors` are the positions of the first undecided frames.
    pub(super) fn finish(&mut self, exchanged: Exchanged, node: &mut Node, kept: &Kept, cursors: &[u64], now_ms: u64) {
        let Some(progress) = self.peers.get_mut(&exchanged.peer) else { return };
        let was_failing = progress.has_failed;
        progress.end_exchange(&exchanged, kept);

        let Exchanged { peer, result, is_last, .. } = &exchanged;
        if let Peer::Member(name) = peer {
            report_to_node(node, name, result, was_failing, cursors, now_ms);
        } else if matches!(result, Ok(Ack { has_followers: false, .. }) | Err(ExchangeError::NoSampler)) {
            // This collector or edge needs no decisions, so it is only asked now and then whether that has changed.
            let next_ms = now_ms + ROUNDS_OF_OTHERS * self.round_ms;
            *progress = Progress { next_ms, has_last: *is_last, ..Progress::default() };
            return;
        }

        match result {
            Ok(ack) => self.update_position(&exchanged, ack, kept, now_ms),
            Err(_) => progress.next_ms = now_ms + self.round_ms,
        }
    }

    /// Moves a peer's position past the decisions that it has confirmed, or rewinds it if the peer has restarted.
    fn update_position(&mut self, exchanged: &Exchanged, ack: &Ack, kept: &Kept, now_ms: u64) {
        let Some(progress) = self.peers.get_mut(&exchanged.peer) else { return };
        let is_new_incarnation = progress.incarnation != ack.incarnation;
        progress.incarnation = ack.incarnation;
        if is_new_incarnation && !exchanged.is_last {
            // The peer is new or has restarted, so it may lack any of the recent decisions.
            progress.rewind(kept, now_ms.saturating_sub(self.late_ms));
            progress.next_ms = now_ms;
        } else if exchanged.view == self.view || matches!(exchanged.peer, Peer::Edge(_)) {
            // A change of the view rewinds all peers but edges, which the response to an older message must not undo.
            progress.position = exchanged.reached.or(progress.position);
        }
    }

    /// Prepares the last messages, which also carry the recent decisions of members that may be gone.
    pub(super) fn begin_stop(&mut self, listed: &[Peer], kept: &Kept, now_ms: u64) {
        self.in_flight.clear();
        self.set_nodes(listed.to_vec());
        // `set_nodes` also keeps some unlisted peers. Last messages go only to listed ones, and to a collector or an
        // edge only if it has responded.
        self.peers.retain(|peer, it| listed.contains(peer) && (it.has_responded() || matches!(peer, Peer::Member(_))));
        for (peer, progress) in &mut self.peers {
            progress.is_in_flight = false;
            if matches!(peer, Peer::Member(_)) {
                let is_reachable = progress.has_responded() && !progress.has_failed;
                progress.rewind(kept, now_ms.saturating_sub(if is_reachable { self.give_up_ms } else { self.late_ms }));
            }
        }
    }

    /// Whether all peers have had their last message.
    pub(super) fn has_stopped(&self) -> bool {
        self.peers.values().all(|progress| progress.has_last)
    }

    /// Returns the time at which the next message is due.
    pub(super) fn next_ms(&self) -> Option<u64> {
        self.peers.values().filter(|progress| !progress.is_in_flight).map(|progress| progress.next_ms).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use wal::Disk;
    use wal::simulated_disk::SimulatedDisk;

    #[test]
    fn a_failed_read_of_the_journal_reaches_no_position_and_is_repeated() {
        let disk: Arc<dyn Disk> = Arc::new(SimulatedDisk::default());
        let rules = Rules {
            policies: Vec::new(),
            wait_ms: 1_000,
            patience_ms: 0,
            late_ms: 60_000,
            memory_bytes: 1 << 20,
            fingerprint: 0,
        };
        let (mut kept, _) = Kept::restore(disk.clone(), &rules, 1_000_000);
        kept.journal.append(&[Chunk { is_own: true, ..Chunk::default() }], 1_000_000).unwrap();
        let file = disk.list().unwrap().remove(0);
        let peer = Peer::Member("other".to_owned());
        let mut progress = Progress { position: Some((0, 0)), ..Progress::default() };
        let is_last = false;

        // Any position before the journal's end would make the next message due at once.
        disk.rename(&file, "away").unwrap();
        assert_eq!(progress.next_excerpt(&peer, &kept, is_last, 0).reached, None);

        disk.rename("away", &file).unwrap();
        assert_eq!(progress.next_excerpt(&peer, &kept, is_last, 0).reached, Some(kept.journal.end()));
    }
}
