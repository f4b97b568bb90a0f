//! The seccomp filters of the sandbox and of its parsers.
//!
//! The sandbox may fork, but not open files or connect. A parser may not fork either, and is killed by the first call
//! that is not on its list. Resource limits bound its memory and time.

use nix::libc;
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule,
};
use std::collections::BTreeMap;

/// The system calls that a parser may make, each with its reason.
const PARSER: &[(libc::c_long, &str)] = &[
    (libc::SYS_pread64, "the file"),
    (libc::SYS_fstat, "size and type of the file"),
    (libc::SYS_newfstatat, "fstat in the C library"),
    (libc::SYS_statx, "fstat in the standard library"),
    (libc::SYS_write, "the reply"),
    (libc::SYS_close, "descriptors"),
    (libc::SYS_brk, "memory"),
    (libc::SYS_mremap, "memory"),
    (libc::SYS_munmap, "memory"),
    (libc::SYS_madvise, "memory"),
    (libc::SYS_futex, "locks of the standard library"),
    (libc::SYS_getrandom, "seeds of hash tables"),
    (libc::SYS_sigaltstack, "process exit"),
    (libc::SYS_rt_sigaction, "process exit"),
    (libc::SYS_rt_sigprocmask, "process exit"),
    (libc::SYS_rt_sigreturn, "signals"),
    (libc::SYS_exit, "process exit"),
    (libc::SYS_exit_group, "process exit"),
];

/// The additional system calls that the sandbox may make, each with its reason.
const SANDBOX: &[(libc::c_long, &str)] = &[
    (libc::SYS_recvmsg, "requests"),
    (libc::SYS_clone, "forking a parser"),
    (libc::SYS_wait4, "reaping parsers"),
    (libc::SYS_set_robust_list, "process startup"),
    (libc::SYS_rseq, "process startup"),
    (libc::SYS_gettid, "process startup"),
    (libc::SYS_getpid, "process startup"),
    (libc::SYS_getppid, "whether the probe is still running"),
    (libc::SYS_prctl, "a parser's name and parent-death signal"),
    (libc::SYS_prlimit64, "a parser's limits"),
    (libc::SYS_setrlimit, "a parser's limits"),
    (libc::SYS_setitimer, "a parser's alarm"),
    (libc::SYS_seccomp, "a parser's own filter"),
];

/// Calls that are allowed only without `PROT_EXEC`.
const NOT_EXECUTABLE: [libc::c_long; 2] = [libc::SYS_mmap, libc::SYS_mprotect];

fn program(
    lists: &[&[(libc::c_long, &str)]],
    otherwise: SeccompAction,
) -> Result<BpfProgram, seccompiler::BackendError> {
    let mut rules: BTreeMap<i64, Vec<SeccompRule>> =
        lists.iter().flat_map(|l| l.iter()).map(|(call, _)| (*call, vec![])).collect();
    #[cfg(target_arch = "x86_64")]
    if lists.len() > 1 {
        rules.insert(libc::SYS_alarm, vec![]);
    }
    // In debug builds, the standard library checks that a descriptor is open before closing it.
    let getfd = SeccompCondition::new(1, SeccompCmpArgLen::Dword, SeccompCmpOp::Eq, libc::F_GETFD as u64)?;
    rules.insert(libc::SYS_fcntl, vec![SeccompRule::new(vec![getfd])?]);
    for call in NOT_EXECUTABLE {
        let exec = libc::PROT_EXEC as u64;
        let only = SeccompCondition::new(2, SeccompCmpArgLen::Dword, SeccompCmpOp::MaskedEq(exec), 0)?;
        rules.insert(call, vec![SeccompRule::new(vec![only])?]);
    }
    let arch = std::env::consts::ARCH.try_into()?;
    SeccompFilter::new(rules, otherwise, SeccompAction::Allow, arch)?.try_into()
}

/// Installs the sandbox's filter, under which a call that is not on the list fails with EPERM.
pub(super) fn lock_sandbox() -> Result<(), String> {
    let filter = program(&[PARSER, SANDBOX], SeccompAction::Errno(libc::EPERM as u32)).map_err(|e| e.to_string())?;
    seccompiler::apply_filter(&filter).map_err(|e| e.to_string())
}

/// Installs a parser's filter, under which a call that is not on the list kills the process.
pub(super) fn lock_parser() -> Result<(), String> {
    let filter = program(&[PARSER], SeccompAction::KillProcess).map_err(|e| e.to_string())?;
    seccompiler::apply_filter(&filter).map_err(|e| e.to_string())
}
