//! The gossiped state of a member.

use std::net::SocketAddr;
use std::time::Duration;

use crate::ring::Name;

/// A member's role. It only advances in the order below, and may remain `Viewer` permanently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum MemberState {
    /// The member has joined but owns no targets, either while its configuration loads or permanently.
    Viewer,
    /// The member owns its share of the ring.
    Participant,
    /// The member is shutting down. It owns nothing, but still counts as a peer.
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

/// The information that a member announces about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberInfo {
    /// The unique name, which determines the member's position on the ring. It is truncated to [`NAME_BYTES_MAX`].
    pub name: Name,
    /// The address for packets and exchanges.
    pub addr: SocketAddr,
    /// The address of the web UI and API, for display only.
    pub http: SocketAddr,
    /// The UDP port of the hand-over listener on the IP address of `addr`, or 0 if there is none.
    pub hand_over: u16,
    pub state: MemberState,
    /// Identifies this start of the node. If two have the same address, the larger is the live one. Use the start time
    /// in Unix milliseconds; a clock that went backwards does no harm.
    pub incarnation: u64,
    /// Members with different hashes run different configurations.
    pub config_hash: u64,
}

pub const NAME_BYTES_MAX: usize = 128;

/// A member as this node sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct Member {
    pub info: MemberInfo,
    pub is_self: bool,
    /// The smoothed round-trip time, or `None` for this node itself and before the first measurement.
    pub rtt: Option<Duration>,
    /// The time at which this node learned of the member, on the caller's clock.
    pub since: Duration,
}

/// A peer's view of the cluster at its last exchange.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerView {
    /// The peer's name.
    pub of: Name,
    pub at: Duration,
    /// The live members, sorted by name.
    pub members: Vec<(Name, MemberState)>,
}
