//! Selects a core when a name has several addresses.
//!
//! The choice depends on the node ID, so it survives a restart and edges spread evenly. An edge moves only after a
//! minute without its core, because only that core recognises duplicates. A core with a new address counts as another
//! core.

use std::net::SocketAddr;
use std::time::{Duration, Instant};
use wal::NodeId;

/// How long a core may be unreachable before its edges move to another one.
pub(super) const STICKY_FOR: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct CoreSelector {
    node: NodeId,
    /// The core that last accepted a connection.
    at: Option<SocketAddr>,
    gone_since: Option<Instant>,
    /// The number of failed attempts since the last connection.
    failures: usize,
    drains: bool,
}

impl CoreSelector {
    pub(super) fn new(node: NodeId) -> CoreSelector {
        CoreSelector { node, at: None, gone_since: None, failures: 0, drains: false }
    }

    /// Returns the address to try next, or `None` if `found` is empty.
    fn select(&self, found: &[SocketAddr], now: Instant) -> Option<SocketAddr> {
        let mut ranked = found.to_vec();
        ranked.sort_by_cached_key(|address| std::cmp::Reverse(self.weight(*address)));
        ranked.dedup();
        match self.at.filter(|at| ranked.contains(at)) {
            Some(at) if !self.may_move(now) => Some(at),
            Some(at) => {
                // The others are tried in turn, and then this one again, because it may be the only one running.
                let others: Vec<SocketAddr> = ranked.into_iter().filter(|other| *other != at).chain([at]).collect();
                others.get(self.failures % others.len()).copied()
            }
            None => ranked.get(self.failures % ranked.len().max(1)).copied(),
        }
    }

    /// Returns the addresses to try concurrently, the preferred one first. There is at most one of each family, because
    /// a core often has an address in a family that it does not listen on, or that the network does not carry.
    pub(super) fn candidates(&self, found: &[SocketAddr], now: Instant) -> Vec<SocketAddr> {
        let Some(first) = self.select(found, now) else { return Vec::new() };
        if self.at == Some(first) && !self.may_move(now) {
            return vec![first];
        }
        let others: Vec<_> = found.iter().copied().filter(|other| other.is_ipv4() != first.is_ipv4()).collect();
        [first].into_iter().chain(self.select(&others, now)).collect()
    }

    /// Whether the last core has announced its shutdown, or has been unreachable for too long.
    fn may_move(&self, now: Instant) -> bool {
        self.drains || self.gone_since.is_some_and(|since| now.duration_since(since) >= STICKY_FOR)
    }

    /// Implements rendezvous hashing, so that adding or removing an address moves only its own edges.
    fn weight(&self, address: SocketAddr) -> u64 {
        xxhash_rust::xxh3::xxh3_64([&self.node.0[..], address.to_string().as_bytes()].concat().as_slice())
    }

    pub(super) fn welcomed(&mut self, at: SocketAddr) {
        self.at = Some(at);
        self.gone_since = None;
        self.failures = 0;
        self.drains = false;
    }

    /// Records a disconnect. `drains` is true if the core has announced its shutdown.
    pub(super) fn disconnected(&mut self, drains: bool, now: Instant) {
        self.gone_since = Some(now);
        self.drains = drains;
    }

    pub(super) fn failed(&mut self, now: Instant) {
        self.gone_since.get_or_insert(now);
        // While the edge waits for its own core, it does not advance in the list of the other cores.
        if self.at.is_none() || self.may_move(now) {
            self.failures += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::{BTreeMap, BTreeSet};

    fn cores(n: u8) -> Vec<SocketAddr> {
        (1..=n).map(|i| SocketAddr::from(([10, 0, 0, i], 4319))).collect()
    }

    #[test]
    fn it_stays_for_a_minute_then_moves_and_stays_there() {
        let all = cores(3);
        let t = Instant::now();
        let mut selector = CoreSelector::new(NodeId([1; 16]));
        let first = selector.select(&all, t).expect("a core is selected");
        selector.welcomed(first);
        selector.disconnected(false, t);
        for s in [0, 5, 59] {
            let now = t + Duration::from_secs(s);
            assert_eq!(selector.select(&all, now), Some(first), "after {s} s");
            selector.failed(now);
        }
        let now = t + STICKY_FOR;
        let mut tried = Vec::new();
        for _ in 0..3 {
            tried.extend(selector.select(&all, now));
            selector.failed(now);
        }
        assert_eq!(tried.last(), Some(&first), "the other cores are tried first: {tried:?}");
        assert_eq!(tried.iter().collect::<BTreeSet<_>>().len(), 3);
        selector.welcomed(tried[0]);
        selector.disconnected(false, now);
        assert_eq!(selector.select(&all, now), Some(tried[0]), "the edge stays with the new core");
    }

    #[test]
    fn it_leaves_a_draining_core_immediately_unless_there_is_no_other() {
        let all = cores(2);
        let t = Instant::now();
        let mut selector = CoreSelector::new(NodeId([1; 16]));
        selector.welcomed(all[0]);
        selector.disconnected(true, t);
        assert_eq!(selector.select(&all, t), Some(all[1]));
        assert_eq!(selector.select(&all[..1], t), Some(all[0]));
        // The name no longer resolves to the core's address, so the edge does not wait for it.
        selector.disconnected(false, t);
        assert_eq!(selector.select(&all[1..], t), Some(all[1]));
        assert_eq!(selector.select(&[], t), None);
    }

    #[test]
    fn both_families_are_tried_unless_the_edge_waits_for_its_core() {
        let (v4, v6): (SocketAddr, SocketAddr) = (cores(1)[0], "[fd00::1]:4319".parse().unwrap());
        let t = Instant::now();
        let mut selector = CoreSelector::new(NodeId([1; 16]));
        let tried = |selector: &CoreSelector, now| BTreeSet::from_iter(selector.candidates(&[v6, v4], now));
        assert_eq!(tried(&selector, t), [v4, v6].into());
        assert_eq!(selector.candidates(&cores(3), t).len(), 1);

        selector.welcomed(v4);
        selector.disconnected(false, t);
        assert_eq!(tried(&selector, t), [v4].into());
        assert_eq!(tried(&selector, t + STICKY_FOR), [v4, v6].into());
        selector.disconnected(true, t);
        assert_eq!(tried(&selector, t), [v4, v6].into());
    }

    #[test]
    fn edges_spread_over_cores_and_find_theirs_again() {
        let all = cores(4);
        let t = Instant::now();
        let mut loads: BTreeMap<SocketAddr, u32> = BTreeMap::new();
        for i in 0..=255 {
            let node = NodeId([i; 16]);
            let mut backwards = all.clone();
            backwards.reverse();
            let chosen = CoreSelector::new(node).select(&all, t);
            assert_eq!(chosen, CoreSelector::new(node).select(&backwards, t));
            *loads.entry(chosen.expect("a core is selected")).or_default() += 1;
        }
        assert!(loads.len() == 4 && loads.values().all(|n| (32..=96).contains(n)), "{loads:?}");
    }
}
