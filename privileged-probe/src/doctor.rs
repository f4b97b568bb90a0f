//! `probe doctor`: checks what the kernel and the user's rights allow, and prints the fix for what is missing.
//!
//! The same checks explain at startup why profiling is disabled, so the two never disagree. When started as root, the
//! command checks groups and directories as the probe's own user. It sees only the capabilities that it was started
//! with, so run it the same way as the probe.

use crate::arch::Architecture;
use crate::config::{Logs, Options};
use crate::container_mounts::{self, ContainerRoot};
use crate::profiler::{KERNEL_MIN, KERNEL_NAMES, kernel_version, paranoid_fix, pid_namespace};
use crate::{pod_log, privilege};
use caps::{CapSet, Capability};
use nix::unistd::{AccessFlags, access, getegid, geteuid, getgroups};
use serde::Serialize;
use std::fmt::Write;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

/// The highest `perf_event_paranoid` at which CAP_PERFMON is sufficient.
const PARANOID_MAX: i32 = 2;

/// The result of one check, shown as one row of the table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CheckResult {
    /// The name of the check, which identifies the row in the JSON output.
    pub check: &'static str,
    pub found: String,
    pub needed: &'static str,
    /// How to meet the requirement. Empty if it is met.
    pub fix: String,
    pub ok: bool,
}

impl CheckResult {
    fn new(check: &'static str, ok: bool, found: impl Into<String>, needed: &'static str, fix: &str) -> CheckResult {
        CheckResult { check, ok, found: found.into(), needed, fix: if ok { String::new() } else { fix.to_owned() } }
    }
}

fn text(path: &str) -> Option<String> {
    std::fs::read_to_string(path).ok().map(|t| t.trim().to_owned())
}

/// Runs all checks. If the process runs as root, it switches to another user first, as the probe does.
pub fn examine(options: &Options) -> Vec<CheckResult> {
    let mut rows = machine();
    rows.extend(capabilities());
    let service_user = service_user(options);
    // The installed service uses prepared mounts, which only root and that user's own group can reach.
    let (own, prepared) =
        if service_user.is_some() { (&[][..], options.containers()) } else { (options.containers(), &[][..]) };
    let containers = container_mounts::open(own);
    let prepared: Vec<CheckResult> = prepared.iter().map(|dir| prepared_check(dir, service_user)).collect();
    let creates_directories = geteuid().is_root() && privilege::holds(Capability::CAP_CHOWN);
    rows.push(user(service_user, &options.groups));
    rows.extend(access_rights(options, creates_directories));
    rows.extend(containers.iter().map(containers_check).chain(prepared));
    if let Some(logs) = &options.logs {
        rows.extend(log_files(&logs.reader_options(containers, &options.state)));
    }
    rows
}

/// Returns a row for each reason for which the probe would skip some files, as the gateway would list them.
fn log_files(options: &pod_log::Options) -> Vec<CheckResult> {
    const CHECK: &str = "log files";
    const NEEDED: &str = "readable files for each pattern";
    let skipped = match pod_log::skipped_paths(options) {
        Ok(skipped) => skipped,
        Err(error) => return vec![CheckResult::new(CHECK, false, error.to_string(), NEEDED, "correct the settings")],
    };
    if skipped.is_empty() {
        return vec![CheckResult::new(CHECK, true, "none is skipped", NEEDED, "")];
    }

    let mut rows = Vec::new();
    for ipc::SkippedPaths { paths, count, text, remedy, .. } in skipped {
        // Anyone who can create a file chooses its name.
        let first = paths.first().map(|path| path.escape_debug().to_string()).unwrap_or_default();
        let others = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };
        rows.push(CheckResult::new(CHECK, false, format!("{first}{others}: {text}"), NEEDED, &remedy));
    }
    rows
}

/// Returns the user of an installed service, which owns the state directory, if an administrator runs this next to it.
fn service_user(options: &Options) -> Option<u32> {
    let is_admin = geteuid().is_root() && privilege::holds(Capability::CAP_DAC_OVERRIDE);
    let owner = std::fs::metadata(&options.state).map(|metadata| metadata.uid()).ok();
    owner.filter(|uid| is_admin && is_socket(&options.socket) && ![0, privilege::PROBE_UID].contains(uid))
}

/// Switches from root to the probe's user, so that the directory checks see the probe's permissions.
fn user(service_user: Option<u32>, groups: &[u32]) -> CheckResult {
    const NEEDED: &str = "a non-root user, or root with SETUID and SETGID";
    if !geteuid().is_root() {
        return CheckResult::new("user", true, geteuid().to_string(), NEEDED, "");
    }
    let uid = service_user.unwrap_or(privilege::PROBE_UID);
    let has_changed = privilege::leave_root(uid, groups).is_ok();
    let found = if has_changed { format!("0, switched to {uid}") } else { "0".to_owned() };
    let fix = "run the probe as a non-root user, or add the capabilities SETUID, SETGID and SETPCAP";
    CheckResult::new("user", has_changed, found, NEEDED, fix)
}

fn is_socket(path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|file| file.file_type().is_socket())
}

/// Returns the rows that depend on the user and the groups.
fn access_rights(options: &Options, creates_directories: bool) -> Vec<CheckResult> {
    const SOCKET: &str = "socket activation by systemd, or a writable directory";
    let writable_dir = |check, path: &Path, needed| {
        if creates_directories && !path.exists() {
            return CheckResult::new(check, true, format!("{} (will be created)", path.display()), needed, "");
        }
        writable_dir(check, path, needed)
    };
    let mut rows = vec![groups()];
    if let Some(logs) = &options.logs {
        rows.extend(log_roots(logs));
    }
    rows.push(writable_dir("state folder", &options.state, "a writable directory"));
    rows.push(match std::env::var_os("LISTEN_FDS") {
        Some(_) => CheckResult::new("socket", true, "passed by systemd", SOCKET, ""),
        None if is_socket(&options.socket) => {
            CheckResult::new("socket", true, options.socket.display().to_string(), SOCKET, "")
        }
        None => writable_dir("socket", options.socket.parent().unwrap_or(Path::new("/")), SOCKET),
    });
    rows
}

fn machine() -> Vec<CheckResult> {
    let release = text("/proc/sys/kernel/osrelease").unwrap_or_default();
    let paranoid = text("/proc/sys/kernel/perf_event_paranoid");
    let level = paranoid.as_deref().and_then(|p| p.parse::<i32>().ok());
    let btf = Path::new("/sys/kernel/btf/vmlinux").exists();
    let actions = text("/proc/sys/kernel/seccomp/actions_avail").unwrap_or_default();
    vec![
        CheckResult::new(
            "kernel",
            kernel_version(&release).is_some_and(|v| v >= KERNEL_MIN),
            match kernel_version(&release) {
                Some(found) if found >= KERNEL_NAMES => format!("{release}: full stacks with kernel symbols"),
                Some(found) if found >= KERNEL_MIN => format!("{release}: full stacks; kernel symbols require 5.13"),
                _ => release,
            },
            "5.8 or newer",
            "upgrade the kernel to enable profiling; log files can be read without it",
        ),
        CheckResult::new(
            "cpu architecture",
            Architecture::native().is_some(),
            std::env::consts::ARCH,
            "x86_64 or aarch64 for profiles",
            "use such a machine for profiling; log files can be read on any architecture",
        ),
        CheckResult::new(
            "kernel type information (BTF)",
            btf,
            if btf { "/sys/kernel/btf/vmlinux" } else { "not found" },
            "/sys/kernel/btf/vmlinux",
            "boot a kernel built with CONFIG_DEBUG_INFO_BTF=y (the default in most distributions)",
        ),
        CheckResult::new(
            "perf_event_paranoid",
            level.is_some_and(|l| l <= PARANOID_MAX),
            paranoid.unwrap_or_else(|| "the kernel does not support perf events".into()),
            "2 or lower",
            paranoid_fix(),
        ),
        CheckResult::new(
            "processes",
            true,
            if pid_namespace().is_some() { "only this PID namespace" } else { "all processes on this machine" },
            "the node's PID namespace (hostPID in a pod) to profile all processes",
            "",
        ),
        CheckResult::new(
            "seccomp",
            actions.split(' ').any(|a| a == "errno"),
            if actions.is_empty() { "the kernel does not support seccomp filters".into() } else { actions },
            "filters with the errno action",
            "boot a kernel built with CONFIG_SECCOMP_FILTER=y",
        ),
    ]
}

fn capabilities() -> Vec<CheckResult> {
    const HOW: &str = "with systemd, set AmbientCapabilities=CAP_BPF CAP_PERFMON CAP_SYS_PTRACE; in a shell, use \
        setpriv with --inh-caps and --ambient-caps +bpf,+perfmon,+sys_ptrace; in a container, add BPF, PERFMON, \
        SYS_PTRACE, SETUID, SETGID and SETPCAP";
    let row = |name, capability: Capability, needed| {
        let held = caps::has_cap(None, CapSet::Permitted, capability).unwrap_or(false);
        CheckResult::new(name, held, if held { "permitted" } else { "not permitted" }, needed, HOW)
    };
    vec![
        row("capability BPF", Capability::CAP_BPF, "to load BPF programs; dropped after startup"),
        row("capability PERFMON", Capability::CAP_PERFMON, "to sample all processes; dropped after startup"),
        row("capability SYS_PTRACE", Capability::CAP_SYS_PTRACE, "to open executables of other users"),
    ]
}

fn groups() -> CheckResult {
    let mut ids: Vec<u32> = getgroups().unwrap_or_default().into_iter().map(|g| g.as_raw()).collect();
    ids.push(getegid().as_raw());
    ids.sort_unstable();
    ids.dedup();
    let adm = nix::unistd::Group::from_name("adm").ok().flatten().map(|g| g.gid.as_raw());
    let ok = ids.contains(&0) || adm.is_some_and(|a| ids.contains(&a));
    let found = ids.iter().map(u32::to_string).collect::<Vec<_>>().join(" ");
    CheckResult::new(
        "groups",
        ok,
        found,
        "group 0 or adm, to read log files",
        "in a shell, use setpriv --groups 0,adm; with systemd, set SupplementaryGroups=root adm",
    )
}

fn log_roots(logs: &Logs) -> Vec<CheckResult> {
    let links = logs.link_roots.iter().map(|root| link_root_check(root));
    logs.roots.iter().map(|root| log_root_check(root)).chain(links).collect()
}

fn log_root_check(root: &Path) -> CheckResult {
    const NEEDED: &str = "a readable directory";
    // The default root is optional: a machine without pods does not have it, and the probe finds it if it appears
    // later.
    if root == Path::new(crate::pod_log::PODS_ROOT) && !root.exists() {
        return CheckResult::new(
            "log folder",
            true,
            format!("{} does not exist (no pods)", root.display()),
            NEEDED,
            "",
        );
    }
    let readable = access(root, AccessFlags::R_OK | AccessFlags::X_OK);
    let found = match readable {
        Ok(()) => root.display().to_string(),
        Err(e) => format!("{}: {}", root.display(), e.desc()),
    };
    CheckResult::new(
        "log folder",
        readable.is_ok(),
        found,
        NEEDED,
        "add the probe's user to group 0, or specify another directory with --log-root",
    )
}

fn prepared_check(dir: &Path, user: Option<u32>) -> CheckResult {
    let is_mounted = std::fs::metadata(container_mounts::mount_point(dir)).ok().map(|meta| meta.uid()) == user;
    let found = format!("{}{}", dir.display(), if is_mounted { "" } else { ": not mounted" });
    CheckResult::new("containers", is_mounted, found, "a mount for the service's user", container_mounts::REMEDY)
}

fn containers_check(root: &ContainerRoot) -> CheckResult {
    let listed = access(&root.readable_path(), AccessFlags::R_OK | AccessFlags::X_OK);
    let shown = root.path.display();
    let found = listed.map_or_else(|e| format!("{shown}: {}", e.desc()), |()| shown.to_string());
    CheckResult::new("containers", listed.is_ok(), found, "a readable directory", container_mounts::REMEDY)
}

/// A link root need not be readable, because its files are found by name.
fn link_root_check(root: &Path) -> CheckResult {
    let entered = access(root, AccessFlags::X_OK);
    let found = entered.map_or_else(|e| format!("{}: {}", root.display(), e.desc()), |()| root.display().to_string());
    let fix = "add the probe's user to group 0, or specify another directory with --link-root";
    CheckResult::new("link root", entered.is_ok(), found, "a directory that the probe may enter", fix)
}

/// Checks that `path` is writable or, if it does not exist, that its nearest existing ancestor is.
fn writable_dir(check: &'static str, path: &Path, needed: &'static str) -> CheckResult {
    let existing = path.ancestors().find(|p| p.exists()).unwrap_or(Path::new("/"));
    let ok = access(existing, AccessFlags::W_OK | AccessFlags::X_OK).is_ok();
    let found = match (ok, existing == path) {
        (true, true) => path.display().to_string(),
        (true, false) => format!("{} (will be created)", path.display()),
        (false, _) => format!("{}: not writable", existing.display()),
    };
    let fix = format!("install -d -m 0755 -o {} {}", geteuid(), path.display());
    CheckResult::new(check, ok, found, needed, &fix)
}

/// Returns the failed checks that prevent CPU profiling, with their fixes, or an empty string if there are none.
pub fn cpu_profiling_blockers() -> String {
    const FOR_CPU: [&str; 5] =
        ["kernel", "kernel type information (BTF)", "perf_event_paranoid", "capability BPF", "capability PERFMON"];
    let rows = machine().into_iter().chain(capabilities()).filter(|c| !c.ok && FOR_CPU.contains(&c.check));
    rows.map(|c| format!("{}: {} (required: {}): {}", c.check, c.found, c.needed, c.fix)).collect::<Vec<_>>().join("; ")
}

pub fn table(rows: &[CheckResult]) -> String {
    let mut out = String::new();
    let width = |f: fn(&CheckResult) -> usize| rows.iter().map(f).max().unwrap_or(0).min(48);
    let name = width(|c| c.check.len());
    let found = width(|c| c.found.len());
    for c in rows {
        let mark = if c.ok { "ok     " } else { "missing" };
        let _ = writeln!(out, "{mark}  {:name$}  {:found$}  {}", c.check, c.found, c.needed);
        if !c.ok {
            let _ = writeln!(out, "         -> {}", c.fix);
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernel_releases_are_parsed_as_major_and_minor_version() {
        assert_eq!(kernel_version("6.1.0-18-amd64"), Some((6, 1)));
        assert_eq!(kernel_version("5.17"), Some((5, 17)));
        assert_eq!(kernel_version("linux"), None);
    }

    #[test]
    fn every_failed_check_has_a_fix_and_every_row_is_printed() {
        let options = crate::config::load(&crate::cli::Flags {
            state: Some("/proc/nowhere".into()),
            socket: Some("/proc/nowhere/x.sock".into()),
            log_root: vec!["/nowhere".into()],
            ..Default::default()
        })
        .expect("load the configuration");
        let rows = [machine(), capabilities(), access_rights(&options, false)].concat();
        let names: Vec<_> = rows.iter().map(|c| c.check).collect();
        for want in
            ["kernel", "perf_event_paranoid", "capability SYS_PTRACE", "groups", "log folder", "state folder", "socket"]
        {
            assert!(names.contains(&want), "{want}");
        }
        let missing: Vec<_> = rows.iter().filter(|c| !c.ok).collect();
        assert!(missing.iter().any(|c| c.check == "log folder"));
        assert!(missing.iter().all(|c| !c.fix.is_empty() && !c.found.is_empty()));
        let table = table(&rows);
        assert!(rows.iter().all(|c| table.contains(c.check)));
    }
}
