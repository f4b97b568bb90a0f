//! The gossiped state of a member.

use std::net::SocketAddr;
use std::time::Duration;

use crate::ring::Name;

/// A member's role. It only advances in the order below; a viewer may stay one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum MemberState {
    /// Joined, but takes no work: its configuration is still loading, or it never will.
    Viewer,
    /// Owns its share of the ring.
    Participant,
    /// Shutting down: owns nothing, still counts as a peer.
    Terminating,
}

impl MemberState {
    /// The name used in the API and in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            MemberState::Viewer => "viewer",
            MemberState::Participant => "participant",
            MemberState::Terminating => "terminating",
        }
    }
}

/// What a member announces of itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberInfo {
    /// Unique in the cluster; at most [`NAME_BYTES_MAX`] bytes, longer ones are cut. Its place on the ring follows from it.
    pub name: Name,
    /// Where others reach it: packets and exchanges.
    pub addr: SocketAddr,
    /// Address of its web UI and API. For display only.
    pub http: SocketAddr,
    /// UDP port of its hand-over listener, on the IP of `addr`; 0: none.
    pub hand_over: u16,
    pub state: MemberState,
    /// Which start of the node this is; of two with one address the larger is the live one. Use Unix milliseconds at start; a clock that went
    /// backwards does no harm.
    pub incarnation: u64,
    /// Two members with different ones run different configurations.
    pub config_hash: u64,
}

/// Unit: bytes.
pub const NAME_BYTES_MAX: usize = 128;

/// A member as this node sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct Member {
    pub info: MemberInfo,
    pub is_self: bool,
    /// Smoothed round-trip time. `None`: this node itself, or not measured yet.
    pub rtt: Option<Duration>,
    /// When this node learned of it, on the clock that the caller passes in.
    pub since: Duration,
}

/// A peer's view of the cluster at its last exchange.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerView {
    /// The peer.
    pub of: Name,
    pub at: Duration,
    /// Sorted by name; the dead are left out.
    pub members: Vec<(Name, MemberState)>,
}
