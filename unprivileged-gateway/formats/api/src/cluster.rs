//! The members of the cluster, and the nodes that report to this gateway.

use crate::ProblemList;
use std::sync::Arc;
use std::time::Duration;

/// The interval at which a node sends its [`NodeReport`], unless that names another.
pub const NODE_REPORT_INTERVAL: Duration = Duration::from_secs(10);

deserializable!(
    pub struct ClusterResponse {
        pub peers: Vec<ClusterMember>,
        pub ring: HashRing,
        /// The name of this member.
        #[serde(rename = "self")]
        pub me: Arc<str>,
        /// The number of clustered targets that this node knows.
        pub targets: usize,
        /// This is false on a standalone gateway.
        pub enabled: bool,
        /// The value of `cluster.name`.
        pub name: String,
        /// A warning for the operator.
        pub notice: Option<String>,
        /// The recent changes of membership, newest first.
        pub events: Vec<ClusterEvent>,
        /// The orphaned WALs that this member knows about.
        pub orphans: Vec<OrphanedLog>,
    }

    /// A member in the format of Alloy's API.
    pub struct Peer {
        pub name: Arc<str>,
        /// The IP address and port for gossip.
        pub addr: String,
        #[serde(rename = "isSelf")]
        pub is_self: bool,
        #[cfg_attr(test, schemars(extend("enum" = ["viewer", "participant", "terminating"])))]
        pub state: String,
    }

    /// A member with all its details.
    pub struct ClusterMember {
        #[serde(flatten)]
        pub peer: Peer,
        /// The IP address and port of the member's web UI.
        pub http: String,
        pub rtt_ms: Option<f64>,
        pub incarnation: u64,
        /// The number of clustered targets that the member owns, among those that this node knows.
        pub owned_targets: usize,
        /// The member's share of the hash ring, from 0 to 1.
        pub share: f64,
        /// Whether the member's scrape configuration equals this node's.
        pub same_work: bool,
    }

    pub struct HashRing {
        pub tokens: usize,
        /// A hash of 16 hexadecimal digits, which is equal on members that see the same participants.
        pub version_hash: String,
    }

    /// One change of membership.
    pub struct ClusterEvent {
        /// The time at which this gateway learnt of the change.
        pub at_ms: u64,
        pub member: Arc<str>,
        /// The change is `joined`, `left`, `lost`, or the member's new state.
        pub what: String,
    }

    /// Undelivered data on a volume that no member has mounted.
    #[derive(PartialEq, Eq)]
    pub struct OrphanedLog {
        /// The name of the member, collector pod or edge that is gone.
        pub node: String,
        pub records: u64,
        pub bytes: u64,
        /// The time at which it left.
        pub since_ms: u64,
        /// Whether the volume goes away with its node, as that of an ephemeral member or a collector pod does. The
        /// entry then ends after a day.
        #[serde(default)]
        pub is_lost: bool,
    }

    pub struct OwnersResponse {
        pub matches: Vec<TargetOwner>,
        /// The number of all matches, including those that are not listed.
        pub total: usize,
        /// If nothing matches, the member that would own a target with exactly these labels, including `__address__`.
        pub would: Option<Arc<str>>,
    }

    pub struct TargetOwner {
        /// This is null if every member scrapes the target, or if none currently does.
        pub owner: Option<Arc<str>>,
        pub clustered: bool,
        pub job: Arc<str>,
        pub url: String,
        pub labels: String,
    }

    pub struct LeaveResponse {
        /// Always true.
        pub leaves: bool,
    }

    /// The state that a node reports to a gateway. Counts begin at the node's start.
    #[derive(PartialEq, Eq)]
    pub struct NodeReport {
        pub name: String,
        pub version: String,
        /// The age of the oldest undelivered record.
        pub lag_ms: u64,
        /// The backlog of the destination that is furthest behind.
        pub waiting_bytes: u64,
        /// The records of that backlog. It is 0 from a version that does not report them.
        #[serde(default)]
        pub waiting_records: u64,
        /// Bytes of log files that could not be read.
        pub lost_bytes: u64,
        /// Records that were damaged on disk or dropped without a rule, summed over the destinations.
        pub lost_records: u64,
        /// The most relevant error, or an empty string.
        pub last_error: String,
        /// The age of that error when the report was made. It is not a time, because the clocks of nodes differ.
        pub error_age_ms: u64,
        /// The time until its next report, or 0 for 10 s.
        pub interval_ms: u64,
        /// It is omitted by a version that has no list of problems.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[cfg_attr(test, schemars(with = "ProblemList"))]
        pub problems: Option<ProblemList>,
    }

    pub struct FleetResponse {
        /// The number of nodes, regardless of the limit.
        pub total: usize,
        /// The nodes, most urgent first.
        pub nodes: Vec<FleetNode>,
    }

    /// A node with its latest report. Counts begin at the node's start.
    pub struct FleetNode {
        pub id: String,
        pub state: NodeState,
        pub report_age_ms: u64,
        /// The verified name of an edge, or an empty string for a node that reports over HTTP.
        pub edge: String,
        /// How far an edge's clock is ahead of this gateway's, if it is known.
        pub clock_offset_ms: Option<i64>,
        #[serde(flatten)]
        pub report: NodeReport,
    }

    /// The result of removing or revoking an edge.
    pub struct EdgeChange {
        /// The members that have not confirmed the change. They adopt it as soon as they reach one that has it.
        pub unconfirmed_by: Vec<String>,
    }
);

serializable!(
    /// Another member's view of the cluster, compared with this node's.
    #[derive(PartialEq, Eq)]
    pub struct PeerViewDiff {
        pub of: Arc<str>,
        /// Whether the member responded in time. If not, the lists are empty.
        pub answered: bool,
        /// The members that only this node knows.
        pub misses: Vec<Arc<str>>,
        /// The members that only the other member knows.
        pub adds: Vec<Arc<str>>,
        /// The members on whose state the two disagree, each with its name, the state in the other view and the state
        /// in this node's.
        pub differs: Vec<(Arc<str>, &'static str, &'static str)>,
    }

    /// The states of a node, in order of increasing urgency.
    #[derive(Copy, Default, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum NodeState {
        #[default]
        Ok,
        Behind,
        Silent,
        Failing,
    }
);
