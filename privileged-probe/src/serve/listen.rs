//! Takes the probe socket from systemd, or creates it.
//!
//! The socket of a dead process is replaced, a live one never. Its mode is 0660 if it can be given to the peer group; otherwise any
//! user may connect and the peer check decides.

use crate::sys;
use ipc::peer::PeerPolicy;
use nix::unistd::{Gid, chown};
use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, PermissionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use thiserror::Error;

/// The listening socket and what to remove at the end.
#[derive(Debug)]
pub struct ListeningSocket {
    /// The socket.
    pub listener: UnixListener,
    /// Its path, when it was made here.
    pub made: Option<PathBuf>,
}

/// Why there is no socket: exit code 69.
#[derive(Debug, Error)]
pub enum ListenError {
    /// Another process answers there.
    #[error("{0}: another probe listens there; end it first, or give this one another path with --socket")]
    Taken(PathBuf),
    /// The path exists and is not a socket.
    #[error("{0} exists and is no socket; remove it, or give another path with --socket")]
    Foreign(PathBuf),
    /// The system refused.
    #[error("{path}: {what}: {why}; make the folder for this user, or give another path with --socket")]
    Io {
        /// The socket's path.
        path: PathBuf,
        /// What was tried.
        what: &'static str,
        /// The cause.
        why: io::Error,
    },
}

impl ListeningSocket {
    /// systemd's socket if there is one, else a new one at `path`.
    pub fn open(path: &Path, rule: &PeerPolicy) -> Result<ListeningSocket, ListenError> {
        if let Some(fd) = sys::inherited_socket() {
            let listener = UnixListener::from(fd);
            // Anything but a Unix socket fails here with a clear message, and not at the first client.
            listener.local_addr().map_err(|why| ListenError::Io {
                path: path.to_owned(),
                what: "the socket that systemd passed is no Unix socket",
                why,
            })?;
            return Ok(ListeningSocket { listener, made: None });
        }
        let io = |what| move |why| ListenError::Io { path: path.to_owned(), what, why };
        if let Some(folder) = path.parent().filter(|f| !f.as_os_str().is_empty() && !f.exists()) {
            DirBuilder::new().recursive(true).mode(0o755).create(folder).map_err(io("making its folder"))?;
        }
        remove_stale_socket(path)?;
        let listener = UnixListener::bind(path).map_err(io("binding"))?;
        let shared = rule.group.is_some_and(|g| chown(path, None, Some(Gid::from_raw(g))).is_ok());
        let mode = if shared && rule.uid.is_none() { 0o660 } else { 0o666 };
        fs::set_permissions(path, Permissions::from_mode(mode)).map_err(io("setting its mode"))?;
        Ok(ListeningSocket { listener, made: Some(path.to_owned()) })
    }
}

/// Removes the socket of a dead process.
fn remove_stale_socket(path: &Path) -> Result<(), ListenError> {
    let Ok(found) = fs::symlink_metadata(path) else { return Ok(()) };
    if !found.file_type().is_socket() {
        return Err(ListenError::Foreign(path.to_owned()));
    }
    match UnixStream::connect(path) {
        Err(e) if e.kind() == io::ErrorKind::ConnectionRefused => fs::remove_file(path)
            .map_err(|why| ListenError::Io { path: path.to_owned(), what: "removing a dead one", why }),
        // Connected, or not allowed to: another process listens.
        _ => Err(ListenError::Taken(path.to_owned())),
    }
}
