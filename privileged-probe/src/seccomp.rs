//! The probe's seccomp filter: the allowed system calls ([`CALLS`]), each with its reason.
//!
//! Other calls fail with EPERM, so a call that is missing from the list is logged instead of killing the process. The
//! filter covers all threads and forbids fork, exec, new threads, new sockets and executable memory. File access is
//! controlled by uid, groups and permissions.

use nix::libc::{self, c_long};
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule,
};
use std::collections::BTreeMap;

/// A restriction on the arguments of a system call. The `u8` is the index of the argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArgFilter {
    Any,
    /// The lower 32 bits of the argument must equal one of these values.
    Arg(u8, &'static [u64]),
    /// The argument must not contain `PROT_EXEC`.
    NoExec(u8),
    /// The argument must be the probe's own process ID.
    OwnPid(u8),
}

#[derive(Clone, Copy, Debug)]
pub struct AllowedCall {
    /// The call's number on this architecture.
    pub number: c_long,
    pub name: &'static str,
    pub only: ArgFilter,
    pub why: &'static str,
}

macro_rules! calls {
    ($($name:ident $only:expr, $why:literal;)*) => {
        &[$(AllowedCall { number: libc::$name, name: stringify!($name), only: $only, why: $why }),*]
    };
}

/// Queries one mapping of `/proc/PID/maps` and its build ID in binary form.
const PROCMAP_QUERY: u64 = 0xc068_6611;
/// Changes the sampling rate.
const PERF_EVENT_IOC_PERIOD: u64 = 0x4008_2404;
const PERF_EVENT_IOC_ENABLE: u64 = 0x2400;
const PERF_EVENT_IOC_DISABLE: u64 = 0x2401;
/// The standard library uses this to make a socket non-blocking.
const FIONBIO: u64 = 0x5421;

/// `BPF_OBJ_GET_INFO_BY_FD` is the only command needed, because maps are accessed through shared memory.
const BPF_INFO: &[u64] = &[15];
const IOCTLS: &[u64] = &[PROCMAP_QUERY, PERF_EVENT_IOC_PERIOD, PERF_EVENT_IOC_ENABLE, PERF_EVENT_IOC_DISABLE, FIONBIO];
/// `PR_SET_NAME` and `PR_SET_VMA`, with which new threads name themselves and the allocator names its mappings.
const PRCTLS: &[u64] = &[15, 0x5356_4d41];

use ArgFilter::{Any, Arg, NoExec, OwnPid};

/// The system calls that are allowed on every architecture.
pub const CALLS: &[AllowedCall] = calls! {
    SYS_read Any, "files, eventfd, signalfd, inotify";
    SYS_readv Any, "files";
    SYS_pread64 Any, "log files at an offset";
    SYS_write Any, "the socket, eventfd, stderr, positions";
    SYS_writev Any, "stderr";
    SYS_pwrite64 Any, "positions";
    SYS_sendto Any, "the socket; requests to the parser sandbox";
    SYS_sendmsg Any, "the socket; a read-only descriptor to the parser sandbox";
    SYS_recvfrom Any, "replies from the parser sandbox";
    SYS_recvmsg Any, "acknowledgements, without a buffer for descriptors; a late mount of containers";
    SYS_accept4 Any, "connections from the gateway";
    SYS_getsockopt Any, "the gateway's credentials";
    SYS_getsockname Any, "the gateway's credentials";
    SYS_shutdown Any, "the socket";
    SYS_close Any, "descriptors";
    SYS_pipe2 Any, "the reply pipe of each parser request";
    SYS_openat Any, "/proc/PID, log directories, positions";
    SYS_openat2 Any, "log files, beneath their root only";
    SYS_newfstatat Any, "log files";
    SYS_fstat Any, "log files, executables";
    SYS_fstatfs Any, "log files: the free space beside deleted ones";
    SYS_statx Any, "log files: birth time";
    SYS_readlinkat Any, "/proc/PID/exe, ns";
    SYS_faccessat Any, "/proc/PID";
    SYS_getdents64 Any, "log directories, /proc";
    SYS_lseek Any, "files";
    SYS_fcntl Any, "descriptors";
    SYS_dup Any, "descriptors";
    SYS_fsync Any, "positions";
    SYS_fdatasync Any, "positions";
    SYS_ftruncate Any, "positions";
    SYS_renameat Any, "positions";
    SYS_renameat2 Any, "positions";
    SYS_unlinkat Any, "positions";
    SYS_flock Any, "the state directory";
    SYS_inotify_add_watch Any, "log directories";
    SYS_inotify_rm_watch Any, "log directories";
    SYS_ppoll Any, "the event loop of every thread";
    SYS_epoll_ctl Any, "ring buffers";
    SYS_epoll_pwait Any, "ring buffers";
    SYS_futex Any, "locks";
    SYS_nanosleep Any, "waiting";
    SYS_clock_nanosleep Any, "waiting";
    SYS_clock_gettime Any, "time, if the vDSO falls back to a system call";
    SYS_clock_getres Any, "time";
    SYS_gettimeofday Any, "time, if the vDSO falls back to a system call";
    SYS_sched_yield Any, "locks";
    SYS_sched_getaffinity Any, "number of CPUs; thread startup";
    SYS_getrandom Any, "hash seeds";
    SYS_brk Any, "memory";
    SYS_mmap NoExec(2), "memory, ring buffers, row tables; never executable";
    SYS_mprotect NoExec(2), "memory; never executable";
    SYS_munmap Any, "memory";
    SYS_mremap Any, "memory";
    SYS_madvise Any, "memory";
    SYS_bpf Arg(0, BPF_INFO), "the run time of the BPF program; maps and programs cannot be created";
    SYS_ioctl Arg(1, IOCTLS), "one mapping of a process; the sampling rate; non-blocking sockets";
    SYS_prctl Arg(0, PRCTLS), "names of threads and memory";
    SYS_capget Any, "own capabilities, for Status";
    SYS_getpid Any, "messages";
    SYS_gettid Any, "messages";
    SYS_getuid Any, "Status";
    SYS_geteuid Any, "Status";
    SYS_getgid Any, "Status";
    SYS_getegid Any, "Status";
    SYS_getgroups Any, "Status";
    SYS_uname Any, "Hello";
    SYS_sysinfo Any, "memory";
    SYS_getrusage Any, "own resource use, for Status";
    SYS_wait4 Any, "the exit of the parser sandbox, and of the child that has made a late mount";
    SYS_waitid Any, "the exit of the parser sandbox";
    SYS_pidfd_open Any, "detecting reuse of a process ID";
    SYS_rt_sigaction Any, "signals";
    SYS_rt_sigprocmask Any, "signals";
    SYS_rt_sigreturn Any, "signals";
    SYS_rt_sigtimedwait Any, "signals";
    SYS_sigaltstack Any, "thread startup and exit";
    SYS_set_robust_list Any, "thread startup";
    SYS_rseq Any, "thread startup";
    SYS_restart_syscall Any, "waits that a signal interrupted";
    SYS_tgkill OwnPid(0), "abort";
    SYS_exit Any, "thread exit";
    SYS_exit_group Any, "process exit";
};

/// The additional system calls that are allowed on this architecture.
#[cfg(target_arch = "x86_64")]
pub const CALLS_OF_ARCH: &[AllowedCall] = calls! {
    SYS_poll Any, "the event loop of every thread";
    SYS_epoll_wait Any, "ring buffers";
    SYS_open Any, "older C libraries";
    SYS_stat Any, "older C libraries";
    SYS_lstat Any, "older C libraries";
    SYS_readlink Any, "/proc/PID/exe, ns";
    SYS_access Any, "/proc/PID";
    SYS_rename Any, "positions";
    SYS_unlink Any, "positions";
    SYS_time Any, "time, if the vDSO falls back to a system call";
};

/// The additional system calls that are allowed on this architecture.
#[cfg(not(target_arch = "x86_64"))]
pub const CALLS_OF_ARCH: &[AllowedCall] = &[];

fn rules(call: &AllowedCall) -> Result<Vec<SeccompRule>, seccompiler::BackendError> {
    let one = |arg, op, value| {
        SeccompCondition::new(arg, SeccompCmpArgLen::Dword, op, value).and_then(|c| SeccompRule::new(vec![c]))
    };
    match call.only {
        Any => Ok(vec![]),
        Arg(arg, values) => values.iter().map(|v| one(arg, SeccompCmpOp::Eq, *v)).collect(),
        // PROT_EXEC is a positive constant.
        NoExec(arg) => Ok(vec![one(arg, SeccompCmpOp::MaskedEq(libc::PROT_EXEC as u64), 0)?]),
        OwnPid(arg) => Ok(vec![one(arg, SeccompCmpOp::Eq, u64::from(std::process::id()))?]),
    }
}

/// Compiles the allowlist into a BPF program for this architecture.
fn program() -> Result<BpfProgram, seccompiler::BackendError> {
    let mut all: BTreeMap<i64, Vec<SeccompRule>> = BTreeMap::new();
    for call in CALLS.iter().chain(CALLS_OF_ARCH) {
        all.insert(call.number, rules(call)?);
    }
    let refuse = SeccompAction::Errno(libc::EPERM as u32);
    SeccompFilter::new(all, refuse, SeccompAction::Allow, std::env::consts::ARCH.try_into()?)?.try_into()
}

/// The reason why the filter is not installed.
#[derive(Debug, thiserror::Error)]
pub enum FilterError {
    #[error("cannot compile the system call allowlist: {0}")]
    Compile(seccompiler::BackendError),
    #[error("the kernel rejected the filter: {0}")]
    Install(seccompiler::Error),
}

/// Installs the filter on every thread of this process, permanently. Requires `no_new_privs`.
pub fn apply() -> Result<(), FilterError> {
    let program = program().map_err(FilterError::Compile)?;
    seccompiler::apply_filter_all_threads(&program).map_err(FilterError::Install)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_call_is_on_the_list_once_with_a_reason() {
        let all: Vec<&AllowedCall> = CALLS.iter().chain(CALLS_OF_ARCH).collect();
        let numbers: BTreeSet<c_long> = all.iter().map(|c| c.number).collect();
        assert_eq!(numbers.len(), all.len());
        assert!(all.iter().all(|c| !c.why.is_empty() && c.name.starts_with("SYS_")));
        let program = program().expect("compile the filter");
        assert!(program.len() < 1000, "{} instructions", program.len());
    }

    #[test]
    fn dangerous_calls_are_not_allowed() {
        let numbers: BTreeSet<c_long> = CALLS.iter().chain(CALLS_OF_ARCH).map(|c| c.number).collect();
        for forbidden in [
            libc::SYS_execve,
            libc::SYS_execveat,
            libc::SYS_clone,
            libc::SYS_clone3,
            libc::SYS_socket,
            libc::SYS_socketpair,
            libc::SYS_connect,
            libc::SYS_bind,
            libc::SYS_ptrace,
            libc::SYS_process_vm_readv,
            libc::SYS_process_vm_writev,
            libc::SYS_pidfd_getfd,
            libc::SYS_kcmp,
            libc::SYS_perf_event_open,
            libc::SYS_capset,
            libc::SYS_setresuid,
            libc::SYS_mount,
            libc::SYS_setns,
            libc::SYS_unshare,
            libc::SYS_kill,
            libc::SYS_memfd_create,
            libc::SYS_io_uring_setup,
            libc::SYS_open_by_handle_at,
            libc::SYS_chroot,
            libc::SYS_init_module,
            libc::SYS_pkey_mprotect,
        ] {
            assert!(!numbers.contains(&forbidden), "system call {forbidden} must not be allowed");
        }
    }
}
