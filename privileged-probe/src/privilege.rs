//! Drops the probe's capabilities and verifies that they cannot be regained.
//!
//! The probe starts either under its own uid with ambient capabilities (systemd, `setpriv`), or as root with SETUID,
//! SETGID and SETPCAP (Kubernetes), in which case it changes its uid first. BPF and PERFMON are dropped once the
//! programs are attached. SYS_PTRACE is kept: it allows opening files through `/proc/PID/root`, subject to their
//! permissions.

use crate::sys;
use caps::{CapSet, Capability, CapsHashSet};
use nix::errno::Errno;
use nix::sys::prctl;
use nix::unistd::{Gid, Uid, getegid, geteuid, getgroups, getresuid, setgroups, setresgid, setresuid};
use std::fs::{DirBuilder, File, Permissions};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, lchown};
use std::path::Path;
use thiserror::Error;

/// The uid that the probe switches to when it starts as root. It lies above the range of ordinary users.
pub const PROBE_UID: u32 = 62_474;

/// The capabilities that are needed until the programs are attached.
pub const STARTUP_CAPABILITIES: [Capability; 2] = [Capability::CAP_BPF, Capability::CAP_PERFMON];
/// The capabilities that are kept, in order to read `/proc/PID`.
pub const RUNTIME_CAPABILITIES: [Capability; 1] = [Capability::CAP_SYS_PTRACE];
/// The capabilities that are needed to switch from root to another user.
const SWITCH_USER_CAPABILITIES: [Capability; 2] = [Capability::CAP_SETUID, Capability::CAP_SETGID];

/// A failure to drop privileges. The probe exits with code 77.
#[derive(Debug, Error)]
pub enum PrivilegeError {
    #[error(
        "the probe was started as root without {missing} and cannot switch to user {PROBE_UID}; run it as a non-root \
         user with the ambient capabilities BPF, PERFMON and SYS_PTRACE (systemd: AmbientCapabilities=; shell: \
         setpriv --reuid ... --ambient-caps +bpf,+perfmon,+sys_ptrace), or add SETUID, SETGID and SETPCAP to the \
         container"
    )]
    Root { missing: String },
    #[error("{step}: {why}; refusing to run without dropping privileges")]
    Step {
        /// The step that failed, as the beginning of the message.
        step: &'static str,
        why: String,
    },
    /// A forbidden operation was not refused after privileges were dropped.
    #[error("privilege check failed: {what} was not refused ({outcome}); refusing to run without dropping privileges")]
    Open { what: String, outcome: String },
}

fn step<E: std::fmt::Display>(step: &'static str) -> impl FnOnce(E) -> PrivilegeError {
    move |e| PrivilegeError::Step { step, why: e.to_string() }
}

/// A forbidden operation that is attempted to verify that privileges were dropped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DropCheck {
    /// The operation, as the status reports it.
    pub what: String,
    /// Whether the kernel refused it.
    pub refused: bool,
    /// The result of the operation, for the error message.
    pub outcome: String,
}

impl DropCheck {
    fn of(what: &str, outcome: Result<(), Errno>, want: Option<Errno>) -> DropCheck {
        let refused = match (outcome, want) {
            (Err(e), Some(want)) => e == want,
            (Err(_), None) => true,
            (Ok(()), _) => false,
        };
        let outcome = match outcome {
            Ok(()) => "succeeded".to_owned(),
            Err(e) => e.to_string(),
        };
        DropCheck { what: what.to_owned(), refused, outcome }
    }
}

/// Returns whether a capability is in this thread's effective set.
pub fn holds(capability: Capability) -> bool {
    caps::has_cap(None, CapSet::Effective, capability).unwrap_or(false)
}

/// Switches from root to an unprivileged user, and drops all capabilities that the probe does not need.
///
/// Call it before any other thread exists: capabilities are per thread, and new threads inherit them.
pub fn become_probe_user(groups: &[u32]) -> Result<(), PrivilegeError> {
    let permitted = caps::read(None, CapSet::Permitted).map_err(step("failed to read capabilities"))?;
    let wanted: CapsHashSet =
        STARTUP_CAPABILITIES.into_iter().chain(RUNTIME_CAPABILITIES).filter(|c| permitted.contains(c)).collect();
    // The probe never calls exec, so it needs no bounding set. Without SETPCAP only the parent process can clear it.
    if permitted.contains(&Capability::CAP_SETPCAP) {
        caps::raise(None, CapSet::Effective, Capability::CAP_SETPCAP).map_err(step("failed to raise SETPCAP"))?;
        for capability in caps::all() {
            if caps::has_cap(None, CapSet::Bounding, capability).unwrap_or(false) {
                caps::drop(None, CapSet::Bounding, capability)
                    .map_err(step("failed to clear the capability bounding set"))?;
            }
        }
    }
    if geteuid().is_root() {
        leave_root(PROBE_UID, groups)?;
    } else if let Some(missing) = groups.iter().find(|group| !is_member(Gid::from_raw(**group))) {
        tracing::warn!(group = missing, "only root can join a group, so `--group` has no effect; add the user to it");
    }
    caps::clear(None, CapSet::Ambient).map_err(step("failed to clear ambient capabilities"))?;
    set_capabilities(&wanted)?;
    prctl::set_no_new_privs().map_err(step("failed to set no_new_privs"))?;
    // Prevent core dumps, which would contain other processes' stacks, and debuggers that run under the same uid.
    prctl::set_dumpable(false).map_err(step("failed to make the process non-dumpable"))
}

fn is_member(group: Gid) -> bool {
    getegid() == group || getgroups().is_ok_and(|all| all.contains(&group))
}

/// Creates a missing directory for the user that the probe becomes, if it is still root. A failure is reported later,
/// by the step that needs the directory.
pub fn create_own_directory(path: &Path, mode: u32) {
    if geteuid().is_root() && holds(Capability::CAP_CHOWN) && create_directory(path, mode).is_ok() {
        _ = lchown(path, Some(PROBE_UID), None);
    }
}

/// Creates a directory and its missing parents, whatever the umask is. Fails if it exists.
fn create_directory(path: &Path, mode: u32) -> std::io::Result<()> {
    if let Some(parent) = path.parent().filter(|parent| !parent.exists()) {
        _ = create_directory(parent, 0o755);
    }
    DirBuilder::new().mode(mode).create(path)?;
    std::fs::set_permissions(path, Permissions::from_mode(mode))
}

/// Switches from root to `uid`, with only group 0 and `groups`. Capabilities stay permitted but not effective.
pub(crate) fn leave_root(uid: u32, groups: &[u32]) -> Result<(), PrivilegeError> {
    let permitted = caps::read(None, CapSet::Permitted).map_err(step("failed to read capabilities"))?;
    let missing: Vec<String> =
        SWITCH_USER_CAPABILITIES.iter().filter(|c| !permitted.contains(c)).map(Capability::to_string).collect();
    if !missing.is_empty() {
        return Err(PrivilegeError::Root { missing: missing.join(" and ") });
    }
    for capability in SWITCH_USER_CAPABILITIES {
        caps::raise(None, CapSet::Effective, capability).map_err(step("failed to raise SETUID and SETGID"))?;
    }
    prctl::set_keepcaps(true).map_err(step("failed to enable PR_SET_KEEPCAPS"))?;
    let group = Gid::from_raw(0);
    let user = Uid::from_raw(uid);
    // Group 0 can read log files that are owned by root and have mode 0640.
    let all: Vec<Gid> = std::iter::once(group).chain(groups.iter().copied().map(Gid::from_raw)).collect();
    setgroups(&all).map_err(step("failed to drop supplementary groups"))?;
    setresgid(group, group, group).map_err(step("failed to switch to group 0"))?;
    setresuid(user, user, user).map_err(step("failed to switch to the probe's user"))?;
    prctl::set_keepcaps(false).map_err(step("failed to disable PR_SET_KEEPCAPS"))
}

/// Sets the permitted and effective capabilities to exactly `wanted`, and clears the inheritable ones.
fn set_capabilities(wanted: &CapsHashSet) -> Result<(), PrivilegeError> {
    let none = CapsHashSet::new();
    caps::set(None, CapSet::Effective, &none).map_err(step("failed to clear effective capabilities"))?;
    caps::set(None, CapSet::Inheritable, &none).map_err(step("failed to clear inheritable capabilities"))?;
    caps::set(None, CapSet::Permitted, wanted).map_err(step("failed to reduce permitted capabilities"))?;
    caps::set(None, CapSet::Effective, wanted).map_err(step("failed to reduce effective capabilities"))
}

/// Drops the capabilities that only profiles need, which are all. Call it before any thread exists.
pub fn drop_all_capabilities() -> Result<(), PrivilegeError> {
    set_capabilities(&CapsHashSet::new())
}

/// Drops BPF and PERFMON. Call after everything is loaded and attached, and before any thread exists.
pub fn drop_startup_capabilities() -> Result<(), PrivilegeError> {
    let permitted = caps::read(None, CapSet::Permitted).map_err(step("failed to read capabilities"))?;
    set_capabilities(&RUNTIME_CAPABILITIES.into_iter().filter(|c| permitted.contains(c)).collect())
}

/// Tries operations that must fail without the dropped capabilities, with or without the seccomp filter.
pub fn prove_drop() -> Vec<DropCheck> {
    let mut proofs: Vec<DropCheck> = STARTUP_CAPABILITIES
        .into_iter()
        .map(|c| {
            let refused = caps::raise(None, CapSet::Effective, c).is_err() && !holds(c);
            let outcome = if refused { "EPERM" } else { "succeeded" }.to_owned();
            DropCheck { what: format!("raising {c}"), refused, outcome }
        })
        .collect();
    proofs.push(DropCheck::of("bpf(MAP_CREATE)", sys::try_map_create(), Some(Errno::EPERM)));
    let root =
        |r: nix::Result<nix::unistd::ResUid>| r.map(|r| [r.real, r.effective, r.saved].iter().any(|u| u.is_root()));
    let is_root = root(getresuid()).unwrap_or(true);
    let outcome = if is_root { "a user ID is 0" } else { "no user ID is 0" }.to_owned();
    proofs.push(DropCheck { what: "being user 0".into(), refused: !is_root, outcome });
    // In its own PID namespace the probe may be process 1, and it can always read its own memory.
    if std::process::id() != 1 {
        for path in ["/proc/1/mem", "/proc/1/root/etc/shadow"] {
            let outcome = File::open(path).map(|_| ()).map_err(|e| Errno::from_raw(e.raw_os_error().unwrap_or(0)));
            proofs.push(DropCheck::of(&format!("opening {path}"), outcome, None));
        }
    }
    proofs
}

/// Tries operations that the seccomp filter must refuse regardless of capabilities.
pub fn prove_filter() -> Vec<DropCheck> {
    vec![
        DropCheck::of("execve", sys::try_exec(), Some(Errno::EPERM)),
        DropCheck::of("perf_event_open", sys::try_perf_event(), Some(Errno::EPERM)),
        DropCheck::of("bpf(MAP_CREATE) under the filter", sys::try_map_create(), Some(Errno::EPERM)),
        DropCheck::of(
            "socket",
            std::net::UdpSocket::bind(("127.0.0.1", 0))
                .map(|_| ())
                .map_err(|e| Errno::from_raw(e.raw_os_error().unwrap_or(0))),
            Some(Errno::EPERM),
        ),
    ]
}

/// Fails at the first operation that was not refused.
pub fn require_refused(proofs: &[DropCheck]) -> Result<(), PrivilegeError> {
    match proofs.iter().find(|p| !p.refused) {
        None => Ok(()),
        Some(p) => Err(PrivilegeError::Open { what: p.what.clone(), outcome: p.outcome.clone() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_counts_as_refused_only_with_the_expected_errno() {
        assert!(DropCheck::of("x", Err(Errno::EPERM), Some(Errno::EPERM)).refused);
        assert!(
            !DropCheck::of("x", Err(Errno::ENOENT), Some(Errno::EPERM)).refused,
            "ENOENT must not count as a refusal"
        );
        assert!(DropCheck::of("x", Err(Errno::EACCES), None).refused);
        assert!(!DropCheck::of("x", Ok(()), None).refused);
    }

    #[test]
    fn one_operation_that_is_not_refused_fails_the_start_and_is_named() {
        let refused_check = DropCheck { what: "a".into(), refused: true, outcome: "EPERM".into() };
        let open = DropCheck { what: "raising CAP_BPF".into(), refused: false, outcome: "succeeded".into() };
        assert!(require_refused(std::slice::from_ref(&refused_check)).is_ok());
        let why = require_refused(&[refused_check, open]).expect_err("the check should fail").to_string();
        assert!(why.contains("raising CAP_BPF was not refused (succeeded)"), "{why}");
    }
}
