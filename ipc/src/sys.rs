//! Wraps `getsockopt(SO_PEERGROUPS)`, which returns a list of variable length.
//!
//! This needs `unsafe` because nix offers `PeerCredentials` (a fixed struct) but nothing for a list of groups. The
//! kernel receives the size of the buffer and returns the size it needs. The buffer holds plain `u32`s and outlives the
//! call.

#![allow(unsafe_code)]

use nix::libc;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

/// The initial size of the buffer, in groups. If it is too small, the call is retried with the required size.
const INITIAL_GROUPS: usize = 64;

/// Returns the supplementary groups of a Unix socket's peer. Fails if there are more than `max`.
pub(crate) fn peer_groups(socket: BorrowedFd<'_>, max: usize) -> io::Result<Vec<u32>> {
    let mut groups = vec![0u32; INITIAL_GROUPS.min(max)];
    loop {
        let capacity = groups.len() * size_of::<u32>();
        let mut bytes = libc::socklen_t::try_from(capacity).map_err(|_| io::ErrorKind::InvalidInput)?;
        // SAFETY: the pointer points to `capacity` bytes of an owned buffer, the kernel writes at most `bytes` (=
        // capacity) of them and then sets `bytes`; any bit pattern is a valid u32; the descriptor is borrowed, hence
        // open.
        let rc = unsafe {
            libc::getsockopt(
                socket.as_raw_fd(),
                libc::SOL_SOCKET,
                libc::SO_PEERGROUPS,
                groups.as_mut_ptr().cast(),
                &raw mut bytes,
            )
        };
        let count = bytes as usize / size_of::<u32>();
        if rc == 0 {
            groups.truncate(count);
            return Ok(groups);
        }
        let error = io::Error::last_os_error();
        if error.raw_os_error() != Some(libc::ERANGE) || count <= groups.len() || count > max {
            return Err(error);
        }
        groups.resize(count, 0);
    }
}
