//! Finds the PID namespace whose process ids `/proc` shows.
//!
//! The BPF program reports processes by their ID in that namespace and skips those outside it. Otherwise, on a node
//! that is itself a container (kind, k3d), the probe would look up host IDs and find the wrong process or none.

use std::os::unix::fs::MetadataExt;

/// The inode of the initial PID namespace (`PROC_PID_INIT_INO`).
const INITIAL: u32 = 0xEFFF_FFFC;

/// Returns the inode of the namespace, or `None` if it is that of the whole machine or cannot be determined.
pub fn pid_namespace() -> Option<u32> {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let link = if is_in_namespace_of_proc(&status) { "/proc/self/ns/pid" } else { "/proc/1/ns/pid" };
    let inode = u32::try_from(std::fs::metadata(link).ok()?.ino()).ok()?;
    (inode != INITIAL).then_some(inode)
}

/// `NSpid` lists a process's ids from the namespace of `/proc` down to its own.
fn is_in_namespace_of_proc(status: &str) -> bool {
    status.lines().find_map(|line| line.strip_prefix("NSpid:")).is_some_and(|ids| ids.split_whitespace().count() == 1)
}
