//! Tracks the nodes that should have a collector, but from which this process has no report.

use super::Fleet;
use api::NODE_REPORT_INTERVAL;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A new collector needs this long to start, and a running one to find a new replica.
const GRACE: Duration = Duration::from_secs(90);
/// A DaemonSet creates the pod for a node within this time.
const GRACE_WITHOUT_POD: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(super) struct Unheard {
    checked_at: Option<Instant>,
    /// The nodes that should have a collector.
    pub(super) expected: BTreeSet<Arc<str>>,
    /// Since when each node has been expected, with or without a collector's pod.
    since: BTreeMap<(Arc<str>, bool), Instant>,
}

impl Fleet {
    /// Updates the nodes that should report, each with whether its collector's pod exists. Listing them is expensive,
    /// so `expected` is not called every time.
    pub fn note_expected(&self, now: Instant, expected: impl FnOnce() -> BTreeMap<Arc<str>, bool>) {
        if self.unheard.lock().checked_at.is_some_and(|at| now.duration_since(at) < NODE_REPORT_INTERVAL) {
            return;
        }
        let mut missing = expected();
        let expected = missing.keys().cloned().collect();
        for node in self.nodes.lock().values() {
            missing.remove(node.report.name.as_str());
        }

        let mut unheard = self.unheard.lock();
        unheard.checked_at = Some(now);
        unheard.expected = expected;
        unheard.since.retain(|(name, has_pod), _| missing.get(name) == Some(has_pod));
        for node in missing {
            unheard.since.entry(node).or_insert(now);
        }
    }

    /// Returns the nodes whose first report is overdue.
    pub fn unheard(&self, now: Instant) -> Vec<String> {
        let unheard = self.unheard.lock();
        let mut overdue = Vec::new();
        for ((name, has_pod), since) in &unheard.since {
            let grace = if *has_pod { GRACE } else { GRACE_WITHOUT_POD };
            if now.duration_since(*since) >= grace {
                overdue.push(name.to_string());
            }
        }
        overdue
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::NodeReport;

    #[test]
    fn an_expected_node_is_named_until_it_reports_or_is_removed() {
        let fleet = Fleet::default();
        let start = Instant::now();
        let unheard = |after: u32, nodes: &str| {
            let now = start + GRACE * after;
            fleet.note_expected(now, || nodes.split(' ').map(|name| (name.into(), true)).collect());
            fleet.unheard(now).join(" ")
        };

        assert_eq!(unheard(0, "a b"), "");
        assert_eq!(unheard(1, "a b new"), "a b");
        fleet.record("1".into(), NodeReport { name: "a".into(), ..NodeReport::default() }, start);
        assert_eq!(unheard(2, "a new"), "new");
    }

    #[test]
    fn a_node_without_a_pod_is_named_sooner() {
        let fleet = Fleet::default();
        let start = Instant::now();
        fleet.note_expected(start, || [("starting".into(), true), ("denied".into(), false)].into());
        assert_eq!(fleet.unheard(start + GRACE_WITHOUT_POD), ["denied"]);
    }
}
