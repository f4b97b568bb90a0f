//! Makes the directories of Docker and Podman readable for the probe without a capability (ADR 28).
//!
//! Only their owner may list them and read the containers' configurations. Root therefore makes a read-only mount of
//! each one in which that owner appears as the probe's user. `probe prepare` attaches it below [`MOUNTS`]. A probe that
//! starts as root keeps it as a descriptor, which no other process sees.
//!
//! Limitation: this needs a file system with ID-mapped mounts, and a directory that exists when the mount is made.

use crate::privilege::{self, PROBE_UID};
use crate::{parser_sandbox, sys};
use caps::Capability;
use nix::sys::signal::{Signal, kill, raise};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use thiserror::Error;

/// The directory below which `probe prepare` attaches the mounts.
pub const MOUNTS: &str = "/run/bulkhead-containers";
/// Tells the operator how to give the probe access to a directory of containers.
pub(crate) const REMEDY: &str = "as root, run `probe prepare --user USER --containers DIR` with the probe's user, and \
    restart the probe; see docs/reference/log-sources.md";

/// A directory of Docker's or Podman's containers.
#[derive(Clone, Debug)]
pub struct ContainerRoot {
    pub path: PathBuf,
    /// The path of a mount of it that the probe's user may read.
    pub mount: Option<PathBuf>,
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

/// Returns each directory with the path under which the probe opens it. The descriptors must stay open.
///
/// Call it before privileges are dropped, and while the process has only one thread.
pub(crate) fn open(dirs: &[PathBuf]) -> (Vec<ContainerRoot>, Vec<OwnedFd>) {
    let can_mount = nix::unistd::geteuid().is_root() && privilege::holds(Capability::CAP_SYS_ADMIN);
    let mut descriptors = Vec::new();
    let root = |dir: &PathBuf| {
        let mount = match can_mount.then(|| create(dir, PROBE_UID)) {
            Some(Ok(mount)) => {
                let path = format!("/proc/self/fd/{}", mount.as_raw_fd());
                descriptors.push(mount);
                Some(path.into())
            }
            Some(Err(error)) => {
                tracing::warn!(?dir, %error, "cannot mount a directory of containers; reading it as the probe's user");
                None
            }
            None => Some(mount_point(dir)).filter(|point| point.exists()),
        };
        ContainerRoot { path: dir.clone(), mount }
    };
    (dirs.iter().map(root).collect(), descriptors)
}

/// Removes all mounts below [`MOUNTS`], and makes those of `dirs` for this user and group. Returns a report.
pub(crate) fn prepare(dirs: &[PathBuf], uid: u32, gid: u32) -> Result<String, MountError> {
    let failed = |path: &Path, why: io::Error| MountError::Failed { path: path.to_owned(), why };
    let parent = Path::new(MOUNTS);
    for point in fs::read_dir(parent).into_iter().flatten().flatten().map(|entry| entry.path()) {
        // This fails if nothing is mounted there, and the directory cannot be removed if something still is.
        let _ = sys::unmount(&point);
        fs::remove_dir(&point).map_err(|e| failed(&point, e))?;
    }
    let mut report = String::new();
    for dir in dirs {
        let point = mount_point(dir);
        let shown = dir.display();
        let attach = |mount: OwnedFd| {
            fs::create_dir_all(parent)?;
            // The directory's own parents no longer protect it.
            fs::set_permissions(parent, Permissions::from_mode(0o750))?;
            chown(parent, Some(0), Some(gid))?;
            fs::create_dir(&point)?;
            sys::attach_mount(mount.as_fd(), &point).inspect_err(|_| _ = fs::remove_dir(&point))
        };
        report += &match create(dir, uid).and_then(attach) {
            Ok(()) => format!("{shown} is readable for user {uid} at {}\n", point.display()),
            Err(e) if e.kind() == ErrorKind::NotFound => {
                format!("{shown} does not exist; run this command again when it does\n")
            }
            Err(e) if e.kind() == ErrorKind::InvalidFilename => {
                return Err(MountError::NotContainers { dir: dir.clone(), why: e });
            }
            // The directory is listed twice.
            Err(e) if e.kind() == ErrorKind::AlreadyExists => continue,
            Err(e) => return Err(failed(dir, e)),
        };
    }
    Ok(report)
}

/// Returns the path at which `probe prepare` attaches the mount of `dir`.
pub(crate) fn mount_point(dir: &Path) -> PathBuf {
    // Collecting the components removes a final slash.
    let dir: PathBuf = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned()).components().collect();
    Path::new(MOUNTS).join(format!("{:016x}", xxhash_rust::xxh3::xxh3_64(dir.as_os_str().as_bytes())))
}

/// Returns a detached read-only mount of `dir` in which its owner appears as `uid`.
fn create(dir: &Path, uid: u32) -> io::Result<OwnedFd> {
    let opened = File::open(dir)?;
    // A mistake in the path, or a link in a user's directory, must not open up a directory such as /etc.
    let real = fs::read_link(format!("/proc/self/fd/{}", opened.as_raw_fd()))?;
    if !real.as_os_str().as_bytes().ends_with(b"containers") || real.join("storage").exists() {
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
