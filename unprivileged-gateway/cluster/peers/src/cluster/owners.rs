//! Finds the members that own the traces of calls, or the sums of series, and sends them their batches.
//!
//! The owners are the participants that accept an empty batch. So all members omit the same ones, such as those with
//! other rules.

use super::Cluster;
use super::transport::ExchangeError;
use ::cluster::{MemberState, Name, Ring};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;

/// A member that did not accept a batch is asked again after a delay that doubles between these bounds.
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(30);

struct Candidate {
    name: Name,
    /// The time of the next attempt and the delay before it, or `None` while the member accepts batches.
    retry: Option<(Instant, Duration)>,
    /// Whether it has had every announcement of [`Owners::tell`].
    is_told: bool,
}

impl Candidate {
    fn record(&mut self, is_accepted: bool) {
        let delay = self.retry.map_or(RETRY_MIN, |(_, delay)| (2 * delay).clamp(RETRY_MIN, RETRY_MAX));
        self.retry = (!is_accepted).then(|| (Instant::now() + delay, delay));
        self.is_told &= is_accepted;
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Fate {
    Accepted,
    Refused,
    Unknown,
}

/// The owners of one kind of batch.
pub(super) struct Owners {
    empty_batch: &'static [u8],
    /// The other participants, by address and incarnation.
    candidates: BTreeMap<(SocketAddr, u64), Candidate>,
    ring: Ring,
}

impl Owners {
    pub(super) fn new(empty_batch: &'static [u8]) -> Owners {
        Owners { empty_batch, candidates: BTreeMap::new(), ring: Ring::default() }
    }

    /// Returns whether another member is an owner. A member that is stopping is none.
    pub(super) async fn update(&mut self, cluster: &Cluster) -> bool {
        let table = cluster.0.table.load_full();
        let participants = table.members.iter().filter(|member| member.info.state == MemberState::Participant);
        let mut known = std::mem::take(&mut self.candidates);
        for info in participants.clone().filter(|member| !member.is_self).map(|member| &member.info) {
            let key = (info.addr, info.incarnation);
            let new =
                || Candidate { name: info.name.clone(), retry: Some((Instant::now(), Duration::ZERO)), is_told: false };
            self.candidates.insert(key, known.remove(&key).unwrap_or_else(new));
        }
        let mut probes = Vec::new();
        for ((address, _), candidate) in &mut self.candidates {
            if candidate.retry.is_some_and(|(at, _)| at <= Instant::now()) {
                let fate = cluster.send_batch(*address, self.empty_batch);
                probes.push(async move { candidate.record(fate.await == Fate::Accepted) });
            }
        }
        join_all(probes).await;
        let me = participants.filter(|member| member.is_self && !cluster.is_terminating());
        let others = self.accepting().map(|(_, candidate)| candidate.name.clone());
        let mut names: Vec<Name> = me.map(|member| member.info.name.clone()).chain(others).collect();
        names.sort_unstable();
        if names != self.ring.participants() {
            self.ring = Ring::new(names);
        }
        self.accepting().next().is_some()
    }

    fn accepting(&self) -> impl Iterator<Item = (SocketAddr, &Candidate)> {
        let all = self.candidates.iter().map(|((address, _), candidate)| (*address, candidate));
        all.filter(|(_, candidate)| candidate.retry.is_none())
    }

    /// Returns a function from a hash to the number of its owner, which is `None` for this member and for one that has
    /// just failed.
    pub(super) fn numbers(&self) -> impl Fn(u64) -> Option<usize> {
        let numbers: BTreeMap<&str, usize> = self.accepting().map(|(_, candidate)| &*candidate.name).zip(0..).collect();
        move |hash| numbers.get(self.ring.owner(hash)?).copied()
    }

    /// Sends `news` to every other owner, or else `everything` if it has missed any.
    pub(super) async fn tell(&mut self, cluster: &Cluster, news: Vec<Vec<u8>>, everything: impl Fn() -> Vec<Vec<u8>>) {
        let everything = if self.accepting().all(|(_, it)| it.is_told) { Vec::new() } else { everything() };
        let mut addressed = Vec::new();
        for (member, candidate) in self.candidates.values_mut().filter(|it| it.retry.is_none()).enumerate() {
            let batches = if std::mem::replace(&mut candidate.is_told, true) { &news } else { &everything };
            addressed.extend(batches.iter().map(|batch| (member, &batch[..])));
        }
        self.send(cluster, &addressed, &|_, _| {}).await;
    }

    pub(super) fn forget_told(&mut self) {
        for candidate in self.candidates.values_mut() {
            candidate.is_told = false;
        }
    }

    /// Sends pairs of a member's number and a batch, and calls `settle` with the index and the fate of each. Returns
    /// whether all were accepted.
    pub(super) async fn send(
        &mut self,
        cluster: &Cluster,
        batches: &[(usize, &[u8])],
        settle: &(dyn Fn(usize, Fate) + Sync),
    ) -> bool {
        let send_to = |(member, (address, candidate)): (usize, (SocketAddr, &Candidate))| {
            let name = candidate.name.clone();
            async move {
                let mut fate = Fate::Accepted;
                for (at, (owner, batch)) in batches.iter().enumerate() {
                    if *owner == member {
                        fate = if fate == Fate::Accepted {
                            cluster.send_batch(address, batch).await
                        } else {
                            Fate::Refused
                        };
                        settle(at, fate);
                    }
                }
                (fate != Fate::Accepted).then_some(name)
            }
        };
        let sends: Vec<_> = self.accepting().enumerate().map(send_to).collect();
        let failed: Vec<Name> = join_all(sends).await.into_iter().flatten().collect();
        for name in &failed {
            tracing::debug!("cluster: {name} did not accept a batch of calls or sums; other members take its share");
            for it in self.candidates.values_mut().filter(|it| it.name == *name) {
                it.record(false);
            }
        }
        failed.is_empty()
    }
}

impl Cluster {
    async fn send_batch(&self, to: SocketAddr, batch: &[u8]) -> Fate {
        match self.ask(to, batch).await {
            Ok(true) => Fate::Accepted,
            Err(ExchangeError::Timeout) => Fate::Unknown,
            Ok(false) | Err(ExchangeError::Failed(_)) => Fate::Refused,
        }
    }

    /// Sends a batch or a question to a member, and returns whether that accepts it.
    pub(super) async fn ask(&self, to: SocketAddr, batch: &[u8]) -> Result<bool, ExchangeError> {
        let Some(membership) = &self.0.membership else { return Ok(false) };
        let Some((request, ticket)) = membership.node.lock().seal_calls(to, batch) else { return Ok(false) };
        let response = membership.gossip.exchange(to, request).await?;
        Ok(membership.node.lock().is_accepted(ticket, &response))
    }

    pub(super) fn is_terminating(&self) -> bool {
        let membership = self.0.membership.as_ref();
        membership.is_some_and(|membership| membership.terminating.load(std::sync::atomic::Ordering::SeqCst))
    }
}
