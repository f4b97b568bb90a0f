//! Finds the cgroups of containers and of services by their names.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The maximum number of cgroups that become series, and of those that are looked at.
const FOUND_MAX: usize = 2_000;
const VISITED_MAX: usize = 20_000;
const ID_DIGITS: usize = 64;
/// The names of a container's cgroup under systemd, before its ID.
const RUNTIMES: [&str; 5] = ["docker-", "libpod-", "cri-containerd-", "crio-", "nerdctl-"];

pub(super) struct Cgroup {
    pub(super) path: PathBuf,
    /// Its path below the root of all cgroups.
    pub(super) name: String,
    /// The ID of its container, or `None` for a service.
    pub(super) container: Option<String>,
}

fn container_id(name: &str) -> Option<&str> {
    let name = name.strip_suffix(".scope").unwrap_or(name);
    let id = RUNTIMES.iter().find_map(|runtime| name.strip_prefix(runtime)).unwrap_or(name);
    (id.len() == ID_DIGITS && id.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(id)
}

pub(super) fn children(directory: &Path) -> Vec<PathBuf> {
    // A directory with two links has no directories in it, which saves listing the many files of a cgroup.
    if directory.metadata().is_ok_and(|it| it.nlink() == 2) {
        return Vec::new();
    }
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let directories = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    directories.map(|entry| entry.path()).take(VISITED_MAX).collect()
}

/// The figures of a container include the cgroups within it, so those are not searched.
pub(super) fn all(root: &Path, has_services: bool) -> Vec<Cgroup> {
    let mut found = Vec::new();
    let mut waiting = children(root);
    for _ in 0..VISITED_MAX {
        let Some(path) = waiting.pop().filter(|_| found.len() < FOUND_MAX) else { break };
        let last = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let container = container_id(&last).map(str::to_owned);
        if container.is_none() && waiting.len() < VISITED_MAX {
            waiting.extend(children(&path));
        }
        if container.is_some() || has_services && last.ends_with(".service") {
            let name = format!("/{}", path.strip_prefix(root).unwrap_or(&path).display());
            found.push(Cgroup { path, name, container });
        }
    }
    found
}
