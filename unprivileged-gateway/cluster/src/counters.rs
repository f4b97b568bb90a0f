//! The counters of a node. The metrics made from them are listed in `docs/metrics.md`.

use std::fmt;

/// Why bytes from the network were not used. Nothing changes when one is returned, except its counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Refused {
    /// Too long or too short.
    Length,
    /// Not our format, or one of a later version.
    Format,
    /// Of a cluster with another name.
    Cluster,
    /// One side has a key, the other has none.
    Unsealed,
    /// Addressed to an earlier start of this node; the sender will soon learn of the current one.
    Stale,
    /// Authentication failed: another key, forged, or corrupted in transit.
    Seal,
    /// It was received before.
    Replay,
    /// Its sender has not joined, or this node has not learned of it yet.
    Foreign,
    /// Authentic but invalid: from a member of another version, or a broken one.
    Malformed,
    /// The cluster has reached its member limit.
    Full,
    /// Too many nodes are joining; they will retry.
    Rate,
    /// This node has left the cluster.
    Left,
}

impl Refused {
    pub const ALL: [Refused; 12] = [
        Refused::Length,
        Refused::Format,
        Refused::Cluster,
        Refused::Unsealed,
        Refused::Stale,
        Refused::Seal,
        Refused::Replay,
        Refused::Foreign,
        Refused::Malformed,
        Refused::Full,
        Refused::Rate,
        Refused::Left,
    ];

    /// The value of the metric's label.
    pub fn reason(self) -> &'static str {
        match self {
            Refused::Length => "length",
            Refused::Format => "format",
            Refused::Cluster => "cluster",
            Refused::Unsealed => "unsealed",
            Refused::Stale => "stale",
            Refused::Seal => "seal",
            Refused::Replay => "replay",
            Refused::Foreign => "stranger",
            Refused::Malformed => "malformed",
            Refused::Full => "full",
            Refused::Rate => "rate",
            Refused::Left => "left",
        }
    }
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Refused::Length => "longer or shorter than any message of ours",
            Refused::Format => "not our format; a peer of another version, or no peer at all",
            Refused::Cluster => "from a cluster of another name; compare `cluster.name`",
            Refused::Unsealed => {
                "one side has a cluster key, the other has none; give both the same `cluster.key_file`"
            }
            Refused::Stale => "meant for an earlier start of this node",
            Refused::Seal => "the seal does not fit; compare the contents of `cluster.key_file`",
            Refused::Replay => "it was received before",
            Refused::Foreign => "its sender has not joined this cluster",
            Refused::Malformed => "authentic but invalid; do all members run the same version?",
            Refused::Full => {
                let max = crate::Settings::default().members_max;
                return write!(f, "a cluster has at most {max} members; give further gateways another `cluster.name`");
            }
            Refused::Rate => "too many newcomers at a time; it will try again",
            Refused::Left => "this node has left the cluster",
        })
    }
}

impl std::error::Error for Refused {}

/// Totals since the start, unless a field states otherwise. Bytes are those handed over, without the headers of UDP or TCP.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    pub packets_in: u64,
    pub packets_out: u64,
    pub packet_bytes_in: u64,
    pub packet_bytes_out: u64,
    /// Requests and answers of exchanges.
    pub exchanges_in: u64,
    pub exchanges_out: u64,
    pub exchange_bytes_in: u64,
    pub exchange_bytes_out: u64,
    /// Own requests that were not answered.
    pub exchanges_failed: u64,
    /// Updates of a member's state.
    pub state_changes: u64,
    /// Full states sent and received.
    pub states_given: u64,
    pub states_merged: u64,
    pub joined: u64,
    pub left: u64,
    pub updated: u64,
    /// Two live members with one name were seen.
    pub conflicts: u64,
    /// Updates queued for gossip.
    pub broadcasts: u64,
    /// Gauge: 0 is healthy; rises by one with each probe that was not answered in time, up to 8.
    pub health: u64,
    /// Gauge: the cluster's logical clock.
    pub lamport: u64,
    /// Unexpected errors of the failure detector. Anything but 0 is a bug in this crate.
    pub faults: u64,
    refused: [u64; Refused::ALL.len()],
}

impl Counters {
    pub(crate) fn refuse(&mut self, why: Refused) -> Refused {
        self.refused[why as usize] += 1;
        why
    }

    /// Every reason with how often it was given; zeros too.
    pub fn refused(&self) -> impl Iterator<Item = (Refused, u64)> {
        Refused::ALL.into_iter().zip(self.refused)
    }
}
