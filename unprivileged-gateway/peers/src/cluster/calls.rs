//! Sends the halves of calls that have no partner here to the member that owns their trace (ADR 29).
//!
//! The owners are the participants that accept an empty batch. So all members omit the same ones, such as those of an
//! earlier release. A batch that is refused is kept, and one whose fate is unknown is counted as lost, because sending
//! it again could count its calls twice.

use super::Cluster;
use super::transport::ExchangeError;
use ::cluster::{CALLS_BYTES_MAX, MemberState, Name, Ring};
use futures_util::future::join_all;
use metrics::spans::Batch;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use store::Store;
use telemetry::Telemetry;
use tokio::time::Instant;

/// A member that did not accept a batch is asked again after a delay that doubles between these bounds.
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(30);

struct Candidate {
    name: Name,
    /// The time of the next attempt and the delay before it, or `None` while the member accepts batches.
    retry: Option<(Instant, Duration)>,
}

impl Candidate {
    fn record(&mut self, is_accepted: bool) {
        let delay = self.retry.map_or(RETRY_MIN, |(_, delay)| (2 * delay).clamp(RETRY_MIN, RETRY_MAX));
        self.retry = (!is_accepted).then(|| (Instant::now() + delay, delay));
    }
}

/// The sending side of one member.
pub struct CallForwarder {
    cluster: Cluster,
    store: Store,
    telemetry: Telemetry,
    /// The other participants, by address and incarnation.
    candidates: BTreeMap<(SocketAddr, u64), Candidate>,
    owners: Ring,
}

impl CallForwarder {
    /// Also lets `store` receive the batches of other members.
    pub fn new(cluster: Cluster, store: Store, telemetry: Telemetry) -> CallForwarder {
        if let Some(membership) = &cluster.0.membership {
            membership.store.get_or_init(|| store.clone());
        }
        CallForwarder { cluster, store, telemetry, candidates: BTreeMap::new(), owners: Ring::default() }
    }

    /// Sends all waiting halves that other members own. A member that is stopping owns none.
    pub async fn forward(&mut self) {
        if self.cluster.is_alone() || !self.store.pairs_calls() {
            return;
        }
        self.find_owners().await;
        let accepting = self.candidates.iter_mut().filter(|(_, candidate)| candidate.retry.is_none());
        let accepting: Vec<_> = accepting.collect();
        if accepting.is_empty() {
            return;
        }
        let numbers: BTreeMap<&str, usize> = accepting.iter().map(|(_, candidate)| &*candidate.name).zip(0..).collect();
        let owner = |trace| numbers.get(self.owners.owner(trace)?).copied();
        let batches = self.store.take_foreign_halves(owner, CALLS_BYTES_MAX);
        let cluster = &self.cluster;
        let store = &self.store;
        let counters = self.telemetry.span_metrics();
        let batches = &batches;
        let send_to = |(member, ((address, _), candidate)): (usize, (&(SocketAddr, u64), &mut Candidate))| {
            let address = *address;
            let name = candidate.name.clone();
            async move {
                let mut is_accepting = true;
                for batch in batches.iter().filter(|batch| batch.member == member) {
                    let sent = if is_accepting { cluster.send_calls(address, &batch.bytes).await } else { Some(false) };
                    is_accepting = sent == Some(true);
                    match sent {
                        Some(true) => counters.sent(batch.halves),
                        Some(false) if store.receive_halves(&batch.bytes) => {}
                        _ => counters.lost(batch.halves),
                    }
                }
                (!is_accepting).then_some(name)
            }
        };
        let sends: Vec<_> = accepting.into_iter().enumerate().map(send_to).collect();
        for name in join_all(sends).await.into_iter().flatten() {
            tracing::debug!("cluster: {name} did not accept halves of calls; pairing its traces elsewhere");
            for it in self.candidates.values_mut().filter(|it| it.name == name) {
                it.record(false);
            }
        }
    }

    async fn find_owners(&mut self) {
        let table = self.cluster.0.table.load_full();
        let participants = table.members.iter().filter(|member| member.info.state == MemberState::Participant);
        let mut known = std::mem::take(&mut self.candidates);
        for info in participants.clone().filter(|member| !member.is_self).map(|member| &member.info) {
            let key = (info.addr, info.incarnation);
            let new = || Candidate { name: info.name.clone(), retry: Some((Instant::now(), Duration::ZERO)) };
            self.candidates.insert(key, known.remove(&key).unwrap_or_else(new));
        }
        let mut probes = Vec::new();
        for ((address, _), candidate) in &mut self.candidates {
            if candidate.retry.is_some_and(|(at, _)| at <= Instant::now()) {
                let response = self.cluster.send_calls(*address, Batch::EMPTY);
                probes.push(async move { candidate.record(response.await == Some(true)) });
            }
        }
        join_all(probes).await;
        let me = participants.filter(|member| member.is_self && !self.cluster.is_terminating());
        let others = self.candidates.values().filter(|it| it.retry.is_none()).map(|it| it.name.clone());
        let mut names: Vec<Name> = me.map(|member| member.info.name.clone()).chain(others).collect();
        names.sort_unstable();
        if names != self.owners.participants() {
            self.owners = Ring::new(names);
        }
    }
}

impl Cluster {
    /// Returns whether the member has accepted the batch, or `None` if that is unknown.
    async fn send_calls(&self, to: SocketAddr, batch: &[u8]) -> Option<bool> {
        let Some(membership) = &self.0.membership else { return Some(false) };
        let Some((request, ticket)) = membership.node.lock().seal_calls(to, batch) else { return Some(false) };
        match membership.gossip.exchange(to, request).await {
            Ok(response) => Some(membership.node.lock().is_accepted(ticket, &response)),
            Err(ExchangeError::Timeout) => None,
            Err(ExchangeError::Failed(_)) => Some(false),
        }
    }

    /// Hands a received batch to the store. Returns whether it was accepted.
    pub(super) fn receive_calls(&self, batch: &[u8]) -> bool {
        let store = self.0.membership.as_ref().and_then(|membership| membership.store.get());
        !self.is_terminating() && store.is_some_and(|store| store.receive_halves(batch))
    }

    fn is_terminating(&self) -> bool {
        let membership = self.0.membership.as_ref();
        membership.is_some_and(|membership| membership.terminating.load(std::sync::atomic::Ordering::SeqCst))
    }
}
