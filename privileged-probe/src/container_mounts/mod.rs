//! Makes the directories of Docker and Podman readable for the probe without a capability (ADR 28).
//!
//! Only their owner may list them and read the containers' configurations. Root therefore makes a read-only mount of
//! each one in which that owner appears as the probe's user. `probe prepare` attaches it below [`MOUNTS`]. A probe that
//! starts as root keeps it as a descriptor ([`private`]). Both can wait for a directory that does not exist yet.
//!
//! Limitations: this needs a file system with ID-mapped mounts, and a mount does not follow a replaced directory.

mod private;

use crate::privilege;
use crate::{parser_sandbox, sys};
use caps::Capability;
use nix::fcntl::OFlag;
use nix::sys::signal::{Signal, kill, raise};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use private::PrivateMount;
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thiserror::Error;

/// The directory below which `probe prepare` attaches the mounts.
pub const MOUNTS: &str = "/run/bulkhead-containers";
/// Tells the operator how to give the probe access to a directory of containers.
pub(crate) const REMEDY: &str = "as root, run `probe prepare --user USER --containers DIR` with the probe's user; see \
    docs/guides/collecting-logs.md";
/// The interval at which a missing directory is looked for.
pub(crate) const RETRY_INTERVAL_MS: u16 = 1_000;

/// A directory of Docker's or Podman's containers.
#[derive(Clone, Debug)]
pub struct ContainerRoot {
    pub path: PathBuf,
    private: Option<Arc<PrivateMount>>,
}

impl ContainerRoot {
    pub fn new(path: PathBuf) -> ContainerRoot {
        ContainerRoot { path, private: None }
    }

    /// Returns the path of a mount that the probe's user may read, or that of the directory while there is no mount.
    pub(crate) fn readable_path(&self) -> PathBuf {
        if let Some(path) = self.private.as_ref().and_then(|mount| mount.path()) {
            return path;
        }

        let prepared = mount_point(&self.path);
        if prepared.exists() { prepared } else { self.path.clone() }
    }
}

/// The reason why `probe prepare` cannot mount a directory of containers.
#[derive(Debug, Error)]
pub enum MountError {
    #[error("cannot prepare {dir}: {why}")]
    NotContainers { dir: PathBuf, why: io::Error },
    /// A mount cannot be made, or an earlier one cannot be removed.
    #[error(
        "cannot prepare {path}: {why}; run this command as root with CAP_SYS_ADMIN, on a file system with ID-mapped \
         mounts such as ext4, XFS or Btrfs"
    )]
    Failed { path: PathBuf, why: io::Error },
}

/// Mounts each directory for this process if it has the privileges for that.
///
/// Call it before privileges are dropped, and while the process has only one thread.
pub(crate) fn open(dirs: &[PathBuf]) -> Vec<ContainerRoot> {
    let mut roots: Vec<ContainerRoot> = dirs.iter().cloned().map(ContainerRoot::new).collect();
    if nix::unistd::geteuid().is_root() && privilege::holds(Capability::CAP_SYS_ADMIN) {
        for root in &mut roots {
            root.private = PrivateMount::open(&root.path).map(Arc::new);
        }
    }
    roots
}

/// Removes all mounts below [`MOUNTS`].
pub(crate) fn detach_all() -> Result<(), MountError> {
    for path in fs::read_dir(MOUNTS).into_iter().flatten().flatten().map(|entry| entry.path()) {
        // This fails if nothing is mounted there, and the directory cannot be removed if something still is.
        let _ = sys::unmount(&path);
        fs::remove_dir(&path).map_err(|why| MountError::Failed { path, why })?;
    }
    Ok(())
}

/// Mounts `dir` below [`MOUNTS`] for this user and group. Returns the mount point, or `None` if `dir` does not exist.
pub(crate) fn attach(dir: &Path, uid: u32, gid: u32) -> Result<Option<PathBuf>, MountError> {
    let point = mount_point(dir);
    let attached = create(dir, uid).and_then(|mount| {
        fs::create_dir_all(MOUNTS)?;
        // The directory's own parents no longer protect it.
        fs::set_permissions(MOUNTS, Permissions::from_mode(0o750))?;
        chown(MOUNTS, Some(0), Some(gid))?;
        fs::create_dir(&point)?;
        sys::attach_mount(mount.as_fd(), &point).inspect_err(|_| _ = fs::remove_dir(&point))
    });

    let Err(why) = attached else { return Ok(Some(point)) };
    match why.kind() {
        ErrorKind::NotFound => Ok(None),
        // The directory is listed twice.
        ErrorKind::AlreadyExists => Ok(Some(point)),
        ErrorKind::InvalidFilename => Err(MountError::NotContainers { dir: dir.to_owned(), why }),
        _ => Err(MountError::Failed { path: dir.to_owned(), why }),
    }
}

/// Returns the path at which `probe prepare` attaches the mount of `dir`.
pub(crate) fn mount_point(dir: &Path) -> PathBuf {
    // Collecting the components removes a final slash.
    let dir: PathBuf = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned()).components().collect();
    Path::new(MOUNTS).join(format!("{:016x}", xxhash_rust::xxh3::xxh3_64(dir.as_os_str().as_bytes())))
}

/// Returns a detached read-only mount of `dir` in which its owner appears as `uid`.
fn create(dir: &Path, uid: u32) -> io::Result<OwnedFd> {
    let opened = File::options().read(true).custom_flags(OFlag::O_DIRECTORY.bits()).open(dir)?;
    // A mistake in the path, or a link in a user's directory, must not open up a directory such as /etc.
    let real = fs::read_link(format!("/proc/self/fd/{}", opened.as_raw_fd()))?;
    if !real.as_os_str().as_bytes().ends_with(b"containers") || real.join("storage").try_exists()? {
        let why = "it is neither Docker's `containers` directory nor Podman's `overlay-containers`";
        return Err(io::Error::new(ErrorKind::InvalidFilename, why));
    }
    let meta = opened.metadata()?;
    sys::mapped_mount(opened.as_fd(), user_namespace(meta.uid(), uid, meta.gid())?.as_fd())
}

/// Returns a user namespace that maps one user to another and one group to itself. A child creates it and is killed.
fn user_namespace(owner: u32, uid: u32, gid: u32) -> io::Result<File> {
    let Some(child) = parser_sandbox::sys::fork()? else {
        if sys::enter_new_user_namespace().is_ok() {
            let _ = raise(Signal::SIGSTOP);
        }
        std::process::exit(1);
    };
    if !matches!(waitpid(child, Some(WaitPidFlag::WUNTRACED))?, WaitStatus::Stopped(..)) {
        return Err(io::Error::other("cannot create a user namespace; check the setting user.max_user_namespaces"));
    }
    let namespace = fs::write(format!("/proc/{child}/uid_map"), format!("{owner} {uid} 1"))
        .and_then(|()| fs::write(format!("/proc/{child}/gid_map"), format!("{gid} {gid} 1")))
        .and_then(|()| File::open(format!("/proc/{child}/ns/user")));
    kill(child, Signal::SIGKILL)?;
    waitpid(child, None)?;
    namespace
}
