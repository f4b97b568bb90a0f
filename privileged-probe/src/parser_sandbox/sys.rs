//! Unsafe wrappers for `fork` and for receiving descriptors.
//!
//! `fork` copies only the calling thread, so it is sound only in a single-threaded process. The probe makes its
//! mounts and starts the sandbox before any thread, and the sandbox never starts one. Descriptors in a control message
//! are plain integers until an `OwnedFd` takes them; the kernel created them for this process when it delivered the
//! message.

#![allow(unsafe_code)]

use nix::cmsg_space;
use nix::sys::socket::{ControlMessageOwned, MsgFlags, recvmsg};
use nix::unistd::{ForkResult, Pid};
use std::io::IoSliceMut;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};

/// Forks the process. Returns the child's PID in the parent, and `None` in the child.
pub(crate) fn fork() -> nix::Result<Option<Pid>> {
    // SAFETY: the process has only one thread at this point (see the module header), so no lock in the child is held by
    // a thread that does not exist there. Tests fork from the first thread of their own binary.
    match unsafe { nix::unistd::fork() }? {
        ForkResult::Parent { child } => Ok(Some(child)),
        ForkResult::Child => Ok(None),
    }
}

/// Receives one message with its descriptors. Returns `None` if the peer has closed the socket or the message was
/// truncated.
pub(crate) fn receive(socket: BorrowedFd<'_>, buffer: &mut [u8]) -> Option<(usize, Vec<OwnedFd>)> {
    let mut space = cmsg_space!([RawFd; 2]);
    let mut parts = [IoSliceMut::new(buffer)];
    let message = recvmsg::<()>(socket.as_raw_fd(), &mut parts, Some(&mut space), MsgFlags::MSG_CMSG_CLOEXEC).ok()?;
    let mut fds = Vec::new();
    for part in message.cmsgs().ok()? {
        if let ControlMessageOwned::ScmRights(numbers) = part {
            // SAFETY: the kernel installed these descriptors for this message, so they have no other owner.
            fds.extend(numbers.into_iter().map(|n| unsafe { OwnedFd::from_raw_fd(n) }));
        }
    }
    let cut = message.flags.intersects(MsgFlags::MSG_CTRUNC | MsgFlags::MSG_TRUNC);
    (message.bytes > 0 && !cut).then_some((message.bytes, fds))
}
