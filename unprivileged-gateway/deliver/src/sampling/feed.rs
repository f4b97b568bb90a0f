//! Sends a sampler's messages to the other nodes, each with the kept traces that the node lacks.
//!
//! A member usually gets only this member's own decisions. After a change of the view it gets all that are remembered,
//! because the member that has made them may be gone. A collector or an edge gets them only if its logs follow them.
//!
//! Invariant: one message at a time is on its way to a node, and what it carried is sent again unless it is confirmed.

use super::kept::Kept;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use prost::Message as _;
use sampling::message::{Ack, Chunk, Message};
use sampling::{Node, Rules};
use std::collections::BTreeMap;
use std::time::Duration;
use store::sampling::{ExchangeError, JournalPosition, Peer, Peers};

const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// A node that is no member gets a message in one of this many rounds, and less often if nothing follows the traces.
const ROUNDS_OF_FOLLOWERS: u64 = 3;
const ROUNDS_OF_OTHERS: u64 = 30;

/// The result of a message, and the position in the journal up to which it has carried kept traces.
pub(super) struct Exchanged {
    peer: Peer,
    reached: Option<JournalPosition>,
    view: u64,
    result: Result<Ack, ExchangeError>,
}

#[derive(Default)]
struct Progress {
    /// The life of the node when it last responded, and how far it has the journal.
    life: u64,
    position: Option<JournalPosition>,
    /// Before this position, it also gets the decisions of other members.
    relays_before: JournalPosition,
    next_ms: u64,
    is_in_flight: bool,
    has_failed: bool,
}

pub(super) struct Feed {
    destination: String,
    round_ms: u64,
    late_ms: u64,
    give_up_ms: u64,
    view: u64,
    nodes: BTreeMap<Peer, Progress>,
    pub(super) in_flight: FuturesUnordered<LocalBoxFuture<'static, Exchanged>>,
    pub(super) sent_bytes: u64,
}

impl Progress {
    fn rewind(&mut self, kept: &Kept, since_ms: u64) {
        let start = kept.journal.position_at(since_ms);
        self.position = Some(self.position.map_or(start, |position| position.min(start)));
        self.relays_before = kept.journal.end();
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
            nodes: BTreeMap::new(),
            in_flight: FuturesUnordered::new(),
            sent_bytes: 0,
        }
    }

    pub(super) fn set_nodes(&mut self, listed: Vec<Peer>) {
        let mut known = std::mem::take(&mut self.nodes);
        for peer in listed {
            let progress = known.remove(&peer).unwrap_or_default();
            self.nodes.insert(peer, progress);
        }
        // A member that is cut off keeps its position, so that it gets the decisions of a long partition.
        let is_needed = |peer: &Peer, it: &Progress| it.is_in_flight || matches!(peer, Peer::Member(_)) && it.life != 0;
        self.nodes.extend(known.into_iter().filter(|(peer, progress)| is_needed(peer, progress)));
    }

    /// Forgets the members for which `is_known` is false.
    pub(super) fn forget(&mut self, is_known: impl Fn(&str) -> bool) {
        self.nodes.retain(|peer, it| it.is_in_flight || !matches!(peer, Peer::Member(name) if !is_known(name)));
    }

    /// Sends the messages that are due. With `applied`, every node gets a last one.
    pub(super) fn send(
        &mut self,
        peers: &dyn Peers,
        node: &mut Node,
        kept: &Kept,
        applied: Option<&[u64]>,
        now_ms: u64,
    ) {
        let is_last = applied.is_some();
        let since_ms = now_ms.saturating_sub(self.late_ms);
        let has_view_changed = std::mem::replace(&mut self.view, node.view()) != node.view();
        for (peer, progress) in &mut self.nodes {
            let member = if let Peer::Member(name) = peer { Some(name.as_str()) } else { None };
            if has_view_changed && member.is_some() && progress.position.is_some() {
                progress.rewind(kept, since_ms);
            }
            let is_due = now_ms >= progress.next_ms || member.is_some_and(|name| node.has_full_report(name));
            if !is_last && (progress.is_in_flight || !is_due) {
                continue;
            }
            let mut reached = progress.position.filter(|_| !progress.has_failed);
            let mut chunks = Vec::new();
            if let Some(position) = &mut reached {
                let relays = match peer {
                    Peer::Member(_) => *position < progress.relays_before,
                    Peer::Collector(_) => false,
                    Peer::Edge(_) => true,
                };
                // After an error the position stays, and the node gets no verdict.
                chunks = kept.journal.read(position).unwrap_or_default();
                chunks.retain(|it: &Chunk| !it.groups.is_empty() && (it.is_own || relays && it.decided_ms >= since_ms));
            }
            let is_at_end = reached == Some(kept.journal.end());
            let has_all_kept = is_at_end && now_ms > kept.failed_ms + self.give_up_ms;
            let mut message = node.message(member.unwrap_or_default(), has_all_kept, now_ms);
            message = Message { destination: self.destination.clone(), kept: chunks, is_last, ..message };
            message.applied = applied.filter(|_| member.is_some()).unwrap_or_default().to_vec();
            message.life = if member.is_some() { message.life } else { 0 };
            let rounds = if member.is_some() { 1 } else { ROUNDS_OF_FOLLOWERS };
            progress.next_ms = if reached.is_none() || is_at_end { now_ms + rounds * self.round_ms } else { now_ms };
            progress.is_in_flight = true;
            let bytes = message.encode_to_vec();
            self.sent_bytes += bytes.len() as u64;
            let response = tokio::time::timeout(EXCHANGE_TIMEOUT, peers.exchange(peer, bytes.into()));
            let peer = peer.clone();
            let view = self.view;
            self.in_flight.push(Box::pin(async move {
                let failed = |why: &dyn ToString| ExchangeError::Failed(why.to_string());
                let bytes = response.await.map_err(|elapsed| failed(&elapsed)).flatten();
                let result = bytes.and_then(|bytes| Ack::decode(bytes).map_err(|error| failed(&error)));
                Exchanged { peer, reached, view, result }
            }));
        }
    }

    /// Handles a result. `cursors` are the positions of the first undecided frames.
    pub(super) fn finish(&mut self, exchanged: Exchanged, node: &mut Node, kept: &Kept, cursors: &[u64], now_ms: u64) {
        let Exchanged { peer, reached, view, result } = exchanged;
        let Some(progress) = self.nodes.get_mut(&peer) else { return };
        progress.is_in_flight = false;
        let was_failing = std::mem::replace(&mut progress.has_failed, result.is_err());
        match (&peer, &result) {
            (Peer::Member(name), Ok(ack)) => node.acknowledged(name, ack, cursors, now_ms),
            (Peer::Member(name), Err(ExchangeError::NoSampler)) => node.refused(name, now_ms),
            (Peer::Member(name), Err(ExchangeError::Failed(why))) => {
                if !was_failing {
                    tracing::info!(member = name, why, "tail sampling waits for a member");
                }
                node.failed(name);
            }
            (_, Ok(Ack { has_followers: false, .. }) | Err(ExchangeError::NoSampler)) => {
                *progress = Progress { next_ms: now_ms + ROUNDS_OF_OTHERS * self.round_ms, ..Progress::default() };
                return;
            }
            _ => {}
        }
        let Ok(ack) = result else { return progress.next_ms = now_ms + self.round_ms };
        if std::mem::replace(&mut progress.life, ack.life) != ack.life {
            progress.rewind(kept, now_ms.saturating_sub(self.late_ms));
            progress.next_ms = now_ms;
        } else if view == self.view || !matches!(peer, Peer::Member(_)) {
            progress.position = reached.or(progress.position);
        }
    }

    /// Returns the time at which the next message is due.
    pub(super) fn next_ms(&self) -> Option<u64> {
        self.nodes.values().filter(|progress| !progress.is_in_flight).map(|progress| progress.next_ms).min()
    }
}
