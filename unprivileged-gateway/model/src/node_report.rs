//! The state that a node reports to a gateway, for its list of nodes.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The interval between two reports of a node.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// A node's report. Counters start when the node starts. Fields that a version does not send get their default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    pub name: String,
    pub version: String,
    /// The age of the oldest undelivered record.
    pub lag_ms: u64,
    /// The backlog of the destination that is furthest behind.
    pub waiting_bytes: u64,
    /// The number of bytes of log files that could not be read.
    pub lost_bytes: u64,
    /// Records that were damaged on disk or dropped without a rule, summed over the destinations.
    pub lost_records: u64,
    /// The most recent error, or an empty string if there was none.
    pub last_error: String,
    /// The age of the last error. It is not a timestamp, because the clocks of nodes differ.
    pub error_age_ms: u64,
}
