//! Tracks the nodes that should have a collector, but from which this process has no report.

use super::Fleet;
use api::NODE_REPORT_INTERVAL;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A new collector needs this long to start, and a running one to find a new replica.
const GRACE: Duration = Duration::from_secs(90);

#[derive(Default)]
pub(super) struct Unheard {
    checked_at: Option<Instant>,
    /// Since when each node has been expected.
    since: BTreeMap<Arc<str>, Instant>,
}

impl Fleet {
    /// Updates the nodes that should report. Listing them is expensive, so `expected` is not called every time.
    pub fn note_expected(&self, now: Instant, expected: impl FnOnce() -> BTreeSet<Arc<str>>) {
        if self.unheard.lock().checked_at.is_some_and(|at| now.duration_since(at) < NODE_REPORT_INTERVAL) {
            return;
        }
        let mut missing = expected();
        for node in self.nodes.lock().values() {
            missing.remove(node.report.name.as_str());
        }

        let mut unheard = self.unheard.lock();
        unheard.checked_at = Some(now);
        unheard.since.retain(|name, _| missing.contains(name));
        for name in missing {
            unheard.since.entry(name).or_insert(now);
        }
    }

    /// Returns the nodes whose first report is overdue.
    pub fn unheard(&self, now: Instant) -> Vec<String> {
        let unheard = self.unheard.lock();
        let overdue = unheard.since.iter().filter(|(_, since)| now.duration_since(**since) >= GRACE);
        overdue.map(|(name, _)| name.to_string()).collect()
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
            fleet.note_expected(now, || nodes.split(' ').map(Arc::from).collect());
            fleet.unheard(now).join(" ")
        };

        assert_eq!(unheard(0, "a b"), "");
        assert_eq!(unheard(1, "a b new"), "a b");
        fleet.record("1".into(), NodeReport { name: "a".into(), ..NodeReport::default() }, start);
        assert_eq!(unheard(2, "a new"), "new");
    }
}
