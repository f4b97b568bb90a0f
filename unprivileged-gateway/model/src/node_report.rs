//! The state that a node reports to a gateway, for its list of nodes.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Time between two reports of a node.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Counts are since the node's start. A field that a version does not send has its default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    pub name: String,
    pub version: String,
    /// Age of the oldest undelivered record.
    pub lag_ms: u64,
    /// The backlog of the destination that is furthest behind.
    pub waiting_bytes: u64,
    /// Bytes of log files that could not be read.
    pub lost_bytes: u64,
    /// Records that were damaged on disk or dropped without a rule, summed over the destinations.
    pub lost_records: u64,
    /// Empty: none.
    pub last_error: String,
    /// An age rather than a time, since the clocks of nodes differ.
    pub error_age_ms: u64,
}
