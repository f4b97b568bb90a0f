//! Takes the probe socket from systemd, or creates it.
//!
//! A stale socket is replaced, but one that is in use never is. The mode is 0660 if the socket can be assigned to the
//! peer group. Otherwise any user may connect, and the peer check controls access.

use crate::sys;
use ipc::peer::PeerPolicy;
use nix::unistd::{Gid, chown, geteuid};
use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, PermissionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use thiserror::Error;

#[derive(Debug)]
pub struct ListeningSocket {
    pub listener: UnixListener,
    /// The path to remove at shutdown, if the probe created the socket itself.
    pub made: Option<PathBuf>,
}

/// A failure to create the probe socket. The probe exits with code 69.
#[derive(Debug, Error)]
pub enum ListenError {
    #[error("another probe is listening on {0}; stop it, or choose another path with --socket")]
    Taken(PathBuf),
    #[error("{0} exists and is not a socket; remove it, or choose another path with --socket")]
    Foreign(PathBuf),
    #[error(
        "{path}: {what}: {why}; make the directory writable for the user {}, or choose another path with --socket",
        geteuid()
    )]
    Io {
        path: PathBuf,
        /// The step that failed.
        what: &'static str,
        why: io::Error,
    },
}

impl ListeningSocket {
    /// Uses the socket passed by systemd if there is one, and otherwise creates one at `path`.
    pub fn open(path: &Path, rule: &PeerPolicy) -> Result<ListeningSocket, ListenError> {
        if let Some(fd) = sys::inherited_socket() {
            let listener = UnixListener::from(fd);
            // Reject anything but a Unix socket now, with a clear message, instead of failing at the first client.
            listener.local_addr().map_err(|why| ListenError::Io {
                path: path.to_owned(),
                what: "the socket that systemd passed is not a Unix socket",
                why,
            })?;
            return Ok(ListeningSocket { listener, made: None });
        }
        let io = |what| move |why| ListenError::Io { path: path.to_owned(), what, why };
        if let Some(dir) = path.parent().filter(|f| !f.as_os_str().is_empty() && !f.exists()) {
            DirBuilder::new()
                .recursive(true)
                .mode(0o755)
                .create(dir)
                .map_err(io("failed to create the socket's directory"))?;
        }
        remove_stale_socket(path)?;
        let listener = UnixListener::bind(path).map_err(io("failed to bind the socket"))?;
        let shared = rule.group.is_some_and(|g| chown(path, None, Some(Gid::from_raw(g))).is_ok());
        let mode = if shared && rule.uid.is_none() { 0o660 } else { 0o666 };
        fs::set_permissions(path, Permissions::from_mode(mode))
            .map_err(io("failed to set the socket's permissions"))?;
        Ok(ListeningSocket { listener, made: Some(path.to_owned()) })
    }
}

/// Removes the socket at `path` if no process is listening on it.
fn remove_stale_socket(path: &Path) -> Result<(), ListenError> {
    let Ok(found) = fs::symlink_metadata(path) else { return Ok(()) };
    if !found.file_type().is_socket() {
        return Err(ListenError::Foreign(path.to_owned()));
    }
    match UnixStream::connect(path) {
        Err(e) if e.kind() == io::ErrorKind::ConnectionRefused => fs::remove_file(path)
            .map_err(|why| ListenError::Io { path: path.to_owned(), what: "failed to remove the stale socket", why }),
        // If connecting succeeds or is denied, assume that another process is listening.
        _ => Err(ListenError::Taken(path.to_owned())),
    }
}
