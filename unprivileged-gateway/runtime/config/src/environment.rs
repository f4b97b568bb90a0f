//! Access to variables, host name, memory limit and files, behind a trait that tests replace.
//!
//! Limitation: the memory limit is read once at startup, so a later change is not noticed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The parts of the environment that loading a configuration reads.
pub trait Environment {
    fn variable(&self, name: &str) -> Option<String>;
    fn host_name(&self) -> Option<String>;
    /// Returns the cgroup's memory limit in bytes, if there is one.
    fn memory_limit(&self) -> Option<u64>;
    fn exists(&self, path: &Path) -> bool;
}

/// The environment of the running process.
pub struct SystemEnvironment;

impl Environment for SystemEnvironment {
    fn variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok()
    }

    fn host_name(&self) -> Option<String> {
        let name = std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
        Some(name.trim().to_owned()).filter(|name| !name.is_empty())
    }

    fn memory_limit(&self) -> Option<u64> {
        let membership = std::fs::read_to_string("/proc/self/cgroup").ok()?;
        cgroup_limit(&membership, Path::new("/sys/fs/cgroup"))
    }

    fn exists(&self, path: &Path) -> bool {
        path.exists()
    }
}

/// A fake environment for tests.
#[derive(Clone, Debug, Default)]
pub struct FakeEnvironment {
    pub variables: BTreeMap<String, String>,
    pub host_name: Option<String>,
    pub memory_limit: Option<u64>,
    pub paths: BTreeSet<PathBuf>,
}

impl Environment for FakeEnvironment {
    fn variable(&self, name: &str) -> Option<String> {
        self.variables.get(name).cloned()
    }
    fn host_name(&self) -> Option<String> {
        self.host_name.clone()
    }
    fn memory_limit(&self) -> Option<u64> {
        self.memory_limit
    }
    fn exists(&self, path: &Path) -> bool {
        self.paths.contains(path)
    }
}

/// cgroup v1 represents "no limit" as a number near 2^63. No real limit is this high.
const UNLIMITED_FROM: u64 = 1 << 60;

/// Returns the lowest limit of this process's cgroup and its ancestors, for cgroup v2 (`0::/path`) or v1
/// (`N:memory:/path`). Inside a container the host's path may not exist, and the mounted root is then this cgroup.
fn cgroup_limit(membership: &str, mount: &Path) -> Option<u64> {
    let line_of = |line: &str| {
        let mut parts = line.splitn(3, ':').skip(1);
        let controllers = parts.next()?;
        let path = parts.next()?;
        if controllers.is_empty() {
            Some((mount.to_owned(), path.to_owned(), "memory.max"))
        } else if controllers.split(',').any(|name| name == "memory") {
            Some((mount.join("memory"), path.to_owned(), "memory.limit_in_bytes"))
        } else {
            None
        }
    };
    let limit_of = |(root, path, file): (PathBuf, String, &str)| {
        let relative = Path::new(path.trim_start_matches('/')).to_owned();
        let groups = relative.ancestors().map(|group| root.join(group).join(file)).collect::<Vec<_>>();
        groups.iter().filter_map(|file| std::fs::read_to_string(file).ok()?.trim().parse::<u64>().ok()).min()
    };
    membership.lines().filter_map(line_of).filter_map(limit_of).min().filter(|limit| *limit < UNLIMITED_FROM)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{create_dir_all, write};

    #[test]
    fn smallest_limit_of_all_ancestor_cgroups_applies() -> std::io::Result<()> {
        let mount = tempfile::tempdir()?;
        create_dir_all(mount.path().join("a/b"))?;
        write(mount.path().join("a/memory.max"), "268435456\n")?;
        write(mount.path().join("a/b/memory.max"), "max\n")?;
        assert_eq!(cgroup_limit("0::/a/b\n", mount.path()), Some(268_435_456));
        write(mount.path().join("a/b/memory.max"), "1048576\n")?;
        assert_eq!(cgroup_limit("0::/a/b\n", mount.path()), Some(1_048_576));
        Ok(())
    }

    #[test]
    fn cgroup_v1_is_read_and_its_unlimited_value_is_none() -> std::io::Result<()> {
        let mount = tempfile::tempdir()?;
        create_dir_all(mount.path().join("memory"))?;
        let membership = "5:cpu,cpuacct:/x\n4:memory:/docker/abc\n0::/\n";
        write(mount.path().join("memory/memory.limit_in_bytes"), "9223372036854771712\n")?;
        assert_eq!(cgroup_limit(membership, mount.path()), None);
        write(mount.path().join("memory/memory.limit_in_bytes"), "536870912\n")?;
        assert_eq!(cgroup_limit(membership, mount.path()), Some(536_870_912));
        assert_eq!(cgroup_limit("nonsense", mount.path()), None);
        Ok(())
    }
}
