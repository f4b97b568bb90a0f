//! The metrics of the backlogs that have gone away with their nodes.

use super::NODE_SERIES_MAX;
use crate::LostBacklogs;
use crate::exposition::Family;
use std::collections::BTreeMap;

/// How long a loss has a series, and therefore how long its alert fires.
const SERIES_LIFETIME_MS: u64 = 3_600_000;

/// A gateway to which no node reports has these families only after a loss.
pub(crate) fn families(lost: &LostBacklogs, has_nodes: bool, now_ms: u64) -> Vec<Family> {
    if !has_nodes && lost.total == 0 && lost.listed.is_empty() {
        return Vec::new();
    }
    let mut total = Family::counter("bulkhead_fleet_lost_nodes", "Nodes that have fallen silent with a backlog.");
    total.count(Vec::new(), lost.total);

    let mut by_name: BTreeMap<&str, u64> = BTreeMap::new();
    let recent = lost.listed.iter().filter(|loss| now_ms.saturating_sub(loss.since_ms) < SERIES_LIFETIME_MS);
    for loss in recent.take(NODE_SERIES_MAX) {
        let sum = by_name.entry(&loss.node).or_default();
        *sum = sum.saturating_add(loss.bytes);
    }

    let mut backlog = Family::gauge(
        "bulkhead_fleet_lost_backlog_bytes",
        "The last reported backlog of a node that has fallen silent within the last hour.",
    );
    for (name, bytes) in by_name {
        backlog.count(vec![("node", name.to_owned())], bytes);
    }
    vec![total, backlog]
}
