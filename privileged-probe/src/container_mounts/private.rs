//! The mount that a probe makes for itself if it starts as root. It is only a descriptor, so no other process sees it.
//!
//! If the directory is missing, a child keeps the capabilities for a mount until it appears, sends the mount and exits.
//! The child reads nothing from the probe, and also exits when the probe does.

use super::{RETRY_INTERVAL_MS, create};
use crate::parser_sandbox::sys::{fork, receive};
use crate::privilege::{self, PROBE_UID};
use caps::{CapSet, Capability};
use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::socket::{ControlMessage, MsgFlags, sendmsg};
use nix::sys::wait::waitpid;
use nix::unistd::Pid;
use std::io::{self, ErrorKind, IoSlice, Write};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// The child keeps the same capabilities as the unit `bulkhead-probe-containers`.
const CAPABILITIES: [Capability; 6] = [
    Capability::CAP_CHOWN,
    Capability::CAP_DAC_READ_SEARCH,
    Capability::CAP_SETFCAP,
    Capability::CAP_SETGID,
    Capability::CAP_SETUID,
    Capability::CAP_SYS_ADMIN,
];

#[derive(Debug)]
pub(super) struct PrivateMount {
    mount: OnceLock<OwnedFd>,
    /// The child that waits for the directory, and the socket on which it sends the mount.
    child: Option<(Pid, UnixStream)>,
}

impl PrivateMount {
    /// Logs the reason and returns `None` if the mount fails.
    pub(super) fn open(dir: &Path) -> Option<PrivateMount> {
        let opened = match create(dir, PROBE_UID) {
            Ok(mount) => Ok(PrivateMount { mount: mount.into(), child: None }),
            Err(error) if error.kind() == ErrorKind::NotFound => PrivateMount::start_child(dir),
            Err(error) => Err(error),
        };
        opened.inspect_err(|error| report(dir, error)).ok()
    }

    fn start_child(dir: &Path) -> io::Result<PrivateMount> {
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_nonblocking(true)?;

        let Some(child) = fork()? else {
            drop(ours);
            if let Err(error) = confine().and_then(|()| send_when_created(dir, &theirs)) {
                report(dir, &error);
                // A message without a descriptor tells the probe that the child is exiting.
                let _ = (&theirs).write(&[0]);
            }
            std::process::exit(0);
        };
        Ok(PrivateMount { mount: OnceLock::new(), child: Some((child, ours)) })
    }

    /// Returns the path of the mount, or `None` while the directory is missing.
    pub(super) fn path(&self) -> Option<PathBuf> {
        if self.mount.get().is_none() {
            let (child, socket) = self.child.as_ref()?;
            let (_, mut descriptors) = receive(socket.as_fd(), &mut [0])?;
            // The child exits right after its message.
            let _ = waitpid(*child, None);
            self.mount.set(descriptors.pop()?).ok()?;
        }

        Some(format!("/proc/self/fd/{}", self.mount.get()?.as_raw_fd()).into())
    }
}

fn confine() -> io::Result<()> {
    nix::sys::prctl::set_no_new_privs()?;

    let kept = CAPABILITIES.into_iter().filter(|capability| privilege::holds(*capability)).collect();
    for set in [CapSet::Effective, CapSet::Permitted] {
        caps::set(None, set, &kept).map_err(io::Error::other)?;
    }
    Ok(())
}

fn send_when_created(dir: &Path, probe: &UnixStream) -> io::Result<()> {
    let mount = loop {
        // Without any requested event, `poll` reports only that the probe has closed its socket.
        if poll(&mut [PollFd::new(probe.as_fd(), PollFlags::empty())], RETRY_INTERVAL_MS)? > 0 {
            return Ok(());
        }
        match create(dir, PROBE_UID) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            result => break result?,
        }
    };

    let rights = [ControlMessage::ScmRights(&[mount.as_raw_fd()])];
    sendmsg::<()>(probe.as_raw_fd(), &[IoSlice::new(&[0])], &rights, MsgFlags::MSG_NOSIGNAL, None)?;
    Ok(())
}

fn report(dir: &Path, error: &io::Error) {
    tracing::warn!(?dir, %error, "cannot mount a directory of containers; reading it as the probe's user");
}
