//! Tail sampling: its counters, the decision about one trace, and previews of policies.

use crate::NodeAnswer;
use std::collections::BTreeMap;

deserializable!(
    /// The tail sampling of one destination on this node.
    pub struct SamplerStatus {
        /// The destination as `KIND/NAME`.
        pub destination: String,
        /// The ledger of its spans, and those of the destinations whose log lines follow them.
        pub ledgers: Vec<SamplingLedger>,
        /// The traces that this node has kept, by policy. `_unreachable` and `_memory` count those that it could not
        /// judge.
        pub kept_traces: BTreeMap<String, u64>,
        /// The traces that were kept late, and whose earlier records were not looked for because too many were due.
        pub incomplete_traces: u64,
        /// The traces that this node owns and has not decided.
        pub open_traces: u64,
        /// The spans that have arrived up to this time are decided.
        pub decided_until_ms: u64,
        /// The members that do not respond, or have other policies.
        pub missing_members: Vec<String>,
        pub memory_bytes: u64,
        /// The size of the summaries and decisions that were sent to other nodes.
        pub exchanged_bytes: u64,
        /// Why no copies can be made at present.
        pub error: Option<String>,
    }

    /// The records of one destination and signal that tail sampling chooses among.
    pub struct SamplingLedger {
        pub destination: String,
        pub signal: String,
        /// The records that wait for the decision about their trace.
        pub undecided: u64,
        /// The age of the oldest of them.
        pub oldest_ms: u64,
        /// The records that were added to the destination's backlog.
        pub chosen: u64,
        /// Those of the chosen records that were taken because decisions had been lost.
        pub unjudged: u64,
        /// The records that stay only on the disk.
        pub not_chosen: u64,
        /// The records that were not chosen at first, and were added when their trace was kept.
        pub late: u64,
        pub damaged: u64,
    }

    /// What tail sampling has done with one trace.
    pub struct TraceDecisions {
        /// One entry for each destination that has `tail_sampling`.
        pub destinations: Vec<TraceDecision>,
    }

    pub struct TraceDecision {
        pub destination: String,
        pub state: TraceState,
        /// The policy that has kept the trace.
        pub policy: Option<String>,
    }

    /// What policies would keep of the stored traces. The numbers are estimated from a sample if there are many.
    pub struct SamplingPreview {
        /// The time from which the stored spans were read.
        pub from_ms: u64,
        /// One in this many traces was judged.
        pub sampled_one_in: u64,
        pub all: TraceTotals,
        pub kept: TraceTotals,
        /// The kept traces by the policy that has selected them.
        pub policies: BTreeMap<String, TraceTotals>,
        pub nodes: Vec<NodeAnswer>,
    }

    pub struct TraceTotals {
        pub traces: u64,
        pub spans: u64,
        pub bytes: u64,
    }
);

#[derive(Clone, Copy, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum TraceState {
    Sent,
    Undecided,
    NotChosen,
    /// The decisions of that time are not on this node.
    #[default]
    Unknown,
}
