//! Identifies the peer of a Unix socket through the kernel, once per connection.
//!
//! User id and groups are those the peer had when it connected, so a later `setuid` or a recycled pid changes nothing.
//! Any process with the allowed uid counts as the gateway.

use crate::sys;
use nix::sys::socket::{getsockopt, sockopt};
use std::io;
use std::os::fd::AsFd;

/// The maximum number of supplementary groups that are read. It equals Linux's `NGROUPS_MAX`.
pub const GROUPS_MAX: usize = 65_536;

/// The credentials of a peer at the time of `connect`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The process ID. It may be recycled, so it is only used in messages.
    pub pid: i32,
    /// Effective user id.
    pub uid: u32,
    /// Effective group id.
    pub gid: u32,
    /// Supplementary groups.
    pub groups: Vec<u32>,
}

impl Peer {
    /// Queries the kernel about a connected Unix socket.
    pub fn of(socket: &impl AsFd) -> io::Result<Peer> {
        let c = getsockopt(socket, sockopt::PeerCredentials)?;
        let groups = sys::peer_groups(socket.as_fd(), GROUPS_MAX)?;
        Ok(Peer { pid: c.pid(), uid: c.uid(), gid: c.gid(), groups })
    }
}

/// Selects the peers that may connect. One match is sufficient, and an empty policy accepts no peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerPolicy {
    pub uid: Option<u32>,
    /// Accepts peers that have this effective or supplementary group.
    pub group: Option<u32>,
}

impl PeerPolicy {
    pub fn allows(&self, peer: &Peer) -> bool {
        self.uid == Some(peer.uid) || self.group.is_some_and(|g| g == peer.gid || peer.groups.contains(&g))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::net::UnixStream;

    #[test]
    fn the_kernel_reports_this_process_and_all_its_groups() {
        let (a, _b) = UnixStream::pair().expect("a socket pair");
        let peer = Peer::of(&a).expect("credentials");
        assert_eq!(peer.pid, std::process::id().cast_signed());
        assert_eq!(peer.uid, nix::unistd::geteuid().as_raw());
        let mut want: Vec<u32> =
            nix::unistd::getgroups().expect("groups").into_iter().map(nix::unistd::Gid::as_raw).collect();
        let mut got = peer.groups.clone();
        want.sort_unstable();
        got.sort_unstable();
        assert_eq!(got, want);
    }

    #[test]
    fn a_policy_requires_the_uid_or_a_group_and_an_empty_one_rejects_all() {
        let peer = Peer { pid: 1, uid: 1000, gid: 1000, groups: vec![4, 27] };
        assert!(PeerPolicy { uid: Some(1000), group: None }.allows(&peer));
        assert!(PeerPolicy { uid: None, group: Some(27) }.allows(&peer));
        assert!(PeerPolicy { uid: Some(0), group: Some(1000) }.allows(&peer));
        assert!(!PeerPolicy { uid: Some(0), group: Some(5) }.allows(&peer));
        assert!(!PeerPolicy::default().allows(&Peer { pid: 1, uid: 0, gid: 0, groups: vec![0] }));
    }
}
