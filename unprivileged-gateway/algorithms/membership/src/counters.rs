//! The counters of a node. The metrics derived from them are listed in `docs/reference/metrics.md`.

use std::fmt;

/// The reason why a message was rejected. A rejected message changes nothing but a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Refused {
    /// The message is too long or too short.
    Length,
    /// The format is unknown, or from a later version.
    Format,
    /// The sender's cluster has another name.
    Cluster,
    /// Only one side has a cluster key.
    Unsealed,
    /// The message is addressed to an earlier start of this node. The sender will soon learn of the current one.
    Stale,
    /// Authentication failed. The message has another key, is forged, or was corrupted in transit.
    Seal,
    /// The message was received before.
    Replay,
    /// The sender has not joined, or this node has not learned of it yet.
    Foreign,
    /// The message is authentic but invalid. The sender has another version, or a bug.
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
            Refused::Length => "the message is too long or too short",
            Refused::Format => "unknown message format; the sender runs another version or is not a gateway",
            Refused::Cluster => "the sender's cluster has another name; check that `cluster.name` is the same on both",
            Refused::Unsealed => "only one side has a cluster key; set the same `cluster.key_file` on both",
            Refused::Stale => "the message is addressed to an earlier start of this node",
            Refused::Seal => "authentication failed; check that `cluster.key_file` has the same contents on both sides",
            Refused::Replay => "the message was already received",
            Refused::Foreign => "the sender has not joined this cluster",
            Refused::Malformed => "the message is authentic but invalid; check that all members run the same version",
            Refused::Full => {
                let max = crate::Settings::default().members_max;
                return write!(f, "a cluster has at most {max} members; give further gateways another `cluster.name`");
            }
            Refused::Rate => "too many nodes are joining at once; the sender will retry",
            Refused::Left => "this node has left the cluster",
        })
    }
}

impl std::error::Error for Refused {}

/// Totals since the start, except for the gauges. Byte counts exclude the UDP and TCP headers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    pub packets_in: u64,
    pub packets_out: u64,
    pub packet_bytes_in: u64,
    pub packet_bytes_out: u64,
    /// This field and the next three count the requests and responses of exchanges.
    pub exchanges_in: u64,
    pub exchanges_out: u64,
    pub exchange_bytes_in: u64,
    pub exchange_bytes_out: u64,
    /// The number of this node's requests that got no valid response.
    pub exchanges_failed: u64,
    /// The number of received updates of a member's state.
    pub state_changes: u64,
    /// This field and the next count the full states that were sent and received.
    pub states_given: u64,
    pub states_merged: u64,
    pub joined: u64,
    pub left: u64,
    pub updated: u64,
    /// The number of times that two live members had the same name.
    pub conflicts: u64,
    /// The number of broadcasts of updates.
    pub broadcasts: u64,
    /// A gauge that is 0 when healthy, and increases with each probe that times out, up to 8.
    pub health: u64,
    /// A gauge of the cluster's logical clock.
    pub lamport: u64,
    /// The number of unexpected errors of the failure detector. Any value but 0 is a bug in this crate.
    pub faults: u64,
    refused: [u64; Refused::ALL.len()],
}

impl Counters {
    pub(crate) fn refuse(&mut self, why: Refused) -> Refused {
        self.refused[why as usize] += 1;
        why
    }

    /// Returns every reason with its count, including zeros.
    pub fn refused(&self) -> impl Iterator<Item = (Refused, u64)> {
        Refused::ALL.into_iter().zip(self.refused)
    }
}
