//! Wraps the calls that no crate provides: taking over systemd's socket, tuning the allocator, ID-mapped mounts, and
//! system calls that are expected to fail.
//!
//! This module needs `unsafe` because systemd passes its socket as the raw descriptor 3, and because the privilege
//! checks call `bpf`, `perf_event_open` and `execve` only to see which error they return. Each check is one call with
//! constant arguments, and a descriptor that it returns is closed unused.

#![allow(unsafe_code)]

use nix::NixPath;
use nix::errno::Errno;
use nix::libc;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

/// The first descriptor passed by systemd's socket activation (`SD_LISTEN_FDS_START`).
const LISTEN_FD: i32 = 3;

/// Moves this process into a new user namespace.
pub(crate) fn enter_new_user_namespace() -> nix::Result<()> {
    // SAFETY: the call has no pointer arguments.
    Errno::result(unsafe { libc::unshare(libc::CLONE_NEWUSER) }).map(drop)
}

/// Returns a detached copy of the mount at `dir`, without the mounts below it. It is read-only, and shows owners as
/// `user_namespace` maps them.
pub(crate) fn mapped_mount(dir: BorrowedFd<'_>, user_namespace: BorrowedFd<'_>) -> io::Result<OwnedFd> {
    let flags = libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC | libc::AT_EMPTY_PATH as libc::c_uint;
    // SAFETY: the path is a valid C string.
    let fd = Errno::result(unsafe { libc::syscall(libc::SYS_open_tree, dir.as_raw_fd(), c"".as_ptr(), flags) })?;
    // SAFETY: the kernel has just created this descriptor, so it has no other owner.
    let mount = unsafe { OwnedFd::from_raw_fd(fd as i32) };
    let restricted = libc::MOUNT_ATTR_RDONLY | libc::MOUNT_ATTR_NOSUID | libc::MOUNT_ATTR_NODEV;
    let attributes = libc::mount_attr {
        attr_set: restricted | libc::MOUNT_ATTR_NOEXEC | libc::MOUNT_ATTR_IDMAP,
        attr_clr: 0,
        // Otherwise the secrets and shared memory that are later mounted for a container would appear here too.
        propagation: libc::MS_PRIVATE,
        userns_fd: user_namespace.as_raw_fd() as u64,
    };
    let fd = mount.as_raw_fd();
    let size = size_of_val(&attributes);
    // SAFETY: the path is a valid C string, and the kernel reads `size` bytes of `attributes`.
    Errno::result(unsafe {
        libc::syscall(libc::SYS_mount_setattr, fd, c"".as_ptr(), libc::AT_EMPTY_PATH, &raw const attributes, size)
    })?;
    Ok(mount)
}

/// Attaches a detached mount at the directory `point`.
pub(crate) fn attach_mount(mount: BorrowedFd<'_>, point: &Path) -> io::Result<()> {
    let fd = mount.as_raw_fd();
    let flags = libc::MOVE_MOUNT_F_EMPTY_PATH;
    // SAFETY: both paths are valid C strings.
    let result = point.with_nix_path(|point| unsafe {
        libc::syscall(libc::SYS_move_mount, fd, c"".as_ptr(), libc::AT_FDCWD, point.as_ptr(), flags)
    })?;
    Ok(Errno::result(result).map(drop)?)
}

/// Detaches the mount at `point`. Files that are open on it stay readable.
pub(crate) fn unmount(point: &Path) -> nix::Result<()> {
    let flags = libc::MNT_DETACH | libc::UMOUNT_NOFOLLOW;
    // SAFETY: the path is a valid C string.
    Errno::result(point.with_nix_path(|point| unsafe { libc::umount2(point.as_ptr(), flags) })?).map(drop)
}

/// Takes ownership of the socket that systemd passed to this process, if any. Later calls return `None`.
pub(crate) fn inherited_socket() -> Option<OwnedFd> {
    static TAKEN: AtomicBool = AtomicBool::new(false);
    let number = |name: &str| std::env::var(name).ok()?.parse::<u32>().ok();
    if number("LISTEN_PID") != Some(std::process::id()) || number("LISTEN_FDS").unwrap_or(0) == 0 {
        return None;
    }
    if TAKEN.swap(true, Ordering::SeqCst) {
        return None;
    }
    // SAFETY: the LISTEN_FDS protocol guarantees that the descriptor is open and belongs to this process alone, and
    // TAKEN ensures that it gets only one owner.
    Some(unsafe { OwnedFd::from_raw_fd(LISTEN_FD) })
}

/// Returns free memory to the kernel, and makes the allocator return large blocks as soon as they are freed. Otherwise
/// glibc would keep the 16 MiB needed to load the BPF program, and as much again after the largest executable.
pub(crate) fn return_free_memory() {
    #[cfg(target_env = "gnu")]
    // SAFETY: both functions take only integers and lock the allocator themselves.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, 512 << 10);
        libc::mallopt(libc::M_TRIM_THRESHOLD, 1 << 20);
        libc::malloc_trim(0);
    }
}

/// Converts the return value of a raw system call to a `Result`.
fn result(rc: libc::c_long) -> Result<(), Errno> {
    if rc < 0 { Err(Errno::last()) } else { Ok(()) }
}

/// Closes the descriptor that a call returned if it unexpectedly succeeded.
fn close(rc: libc::c_long) {
    if let Ok(fd @ 0..) = i32::try_from(rc) {
        // SAFETY: the kernel has just returned this descriptor, so it has no other owner.
        drop(unsafe { OwnedFd::from_raw_fd(fd) });
    }
}

/// Requests a BPF map of a type that needs CAP_BPF whatever `unprivileged_bpf_disabled` is.
pub(crate) fn try_map_create() -> Result<(), Errno> {
    const MAP_CREATE: libc::c_long = 0;
    const LRU_HASH: u32 = 9;
    // `union bpf_attr` begins with map_type, key_size, value_size and max_entries. The other members are zero.
    let mut attr = [0u32; 32];
    attr[..4].copy_from_slice(&[LRU_HASH, 4, 4, 1]);
    // SAFETY: the kernel reads `size_of_val(&attr)` bytes from an owned array and writes nothing.
    let rc = unsafe { libc::syscall(libc::SYS_bpf, MAP_CREATE, attr.as_ptr(), size_of_val(&attr)) };
    let result = result(rc);
    close(rc);
    result
}

/// Tries to open a perf event that samples every process on CPU 0.
pub(crate) fn try_perf_event() -> Result<(), Errno> {
    const ATTR_BYTES: u32 = 64; // PERF_ATTR_SIZE_VER0
    const SOFTWARE: u32 = 1; // PERF_TYPE_SOFTWARE; config 0: PERF_COUNT_SW_CPU_CLOCK
    let mut attr = [0u32; ATTR_BYTES as usize / 4];
    attr[0] = SOFTWARE;
    attr[1] = ATTR_BYTES;
    // SAFETY: the kernel reads ATTR_BYTES bytes from an owned array of that size.
    let rc = unsafe { libc::syscall(libc::SYS_perf_event_open, attr.as_ptr(), -1, 0, -1, 0) };
    let result = result(rc);
    close(rc);
    result
}

/// Tries to execute a program that does not exist. Only the seccomp filter makes this fail with EPERM.
pub(crate) fn try_exec() -> Result<(), Errno> {
    let nothing: [*const libc::c_char; 1] = [std::ptr::null()];
    // SAFETY: the path is a constant C string below a device file, so the call cannot succeed. Both arrays contain only
    // their terminating null pointer.
    let rc = unsafe { libc::execve(c"/dev/null/nothing".as_ptr(), nothing.as_ptr(), nothing.as_ptr()) };
    result(rc.into())
}
