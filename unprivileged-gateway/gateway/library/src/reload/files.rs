//! Detects changes of the configuration files.
//!
//! The files are polled every two seconds, or less often while the gateway is idle, and symlinks are followed, which
//! works with editors, ConfigMaps and network file systems. A change takes effect when the next poll finds the same
//! version, so half-written files are skipped.

use config::FileVersion;
use config::Request;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The current version of each file, or `None` if its metadata cannot be read.
pub type FileVersions = Vec<(PathBuf, Option<FileVersion>)>;

/// Returns the versions of the files that `request` would read, and of `others`.
pub fn versions(request: &Request, others: &[PathBuf]) -> FileVersions {
    let named = request.files.iter().flat_map(|path| config_files_at(path));
    named.chain(others.iter().cloned()).map(|path| (path.clone(), FileVersion::of(&path))).collect()
}

/// Returns the YAML files of a directory in order, or `path` itself if it cannot be listed.
fn config_files_at(path: &Path) -> Vec<PathBuf> {
    let Ok(mut files) = config::slow_file::list(path, usize::MAX, is_yaml) else { return vec![path.to_owned()] };
    files.sort();
    files
}

fn is_yaml(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "yaml")
}

/// Tracks the file versions of the last load and of the last poll.
pub(super) struct Watch {
    read: FileVersions,
    seen: FileVersions,
}

impl Watch {
    /// `read` must have been taken before the active configuration was loaded.
    pub(super) fn new(read: FileVersions) -> Watch {
        Watch { seen: read.clone(), read }
    }

    /// Returns whether the files have changed since the last load and were the same in the last two polls.
    pub(super) fn is_due(&mut self, now: FileVersions) -> bool {
        let is_stable = now == self.seen;
        self.seen = now;
        is_stable && self.has_changed()
    }

    pub(super) fn has_changed(&self) -> bool {
        self.seen != self.read
    }

    /// Records the versions that are being loaded, regardless of what triggered the reload.
    pub(super) fn mark_as_read(&mut self, now: FileVersions) {
        self.read = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::symlink;

    #[test]
    fn a_swapped_config_map_triggers_one_reload_after_it_is_stable() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let at = |name: &str| dir.path().join(name);
        // This is the kubelet's layout: file -> ..data/file, and ..data -> a timestamped directory.
        for (version, text) in [("..1", "node: {}\n"), ("..2", "node: { name: b }\n")] {
            fs::create_dir(at(version)).expect("a directory");
            fs::write(at(version).join("gateway.yaml"), text).expect("a file");
        }
        symlink("..1", at("..data")).expect("a link");
        symlink("..data/gateway.yaml", at("gateway.yaml")).expect("a link");
        for named in [at("gateway.yaml"), dir.path().to_owned()] {
            let request = Request { files: vec![named], ..Request::default() };
            let mut watch = Watch::new(versions(&request, &[]));
            assert!(!watch.is_due(versions(&request, &[])));
            let swap = |to| {
                symlink(to, at("..data_tmp")).expect("a link");
                fs::rename(at("..data_tmp"), at("..data")).expect("a swap");
            };
            swap("..2");
            assert!(!watch.is_due(versions(&request, &[])), "the file may still be incomplete");
            assert!(watch.is_due(versions(&request, &[])));
            watch.mark_as_read(versions(&request, &[]));
            assert!(!watch.is_due(versions(&request, &[])));
            swap("..1");
        }
    }

    #[test]
    fn a_new_yaml_file_in_the_directory_is_a_change() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        fs::write(dir.path().join("a.yaml"), "").expect("a file");
        let request = Request { files: vec![dir.path().to_owned()], ..Request::default() };
        let before = versions(&request, &[]);
        fs::write(dir.path().join("notes.txt"), "").expect("a file");
        assert_eq!(versions(&request, &[]), before);
        fs::write(dir.path().join("b.yaml"), "").expect("a file");
        assert_ne!(versions(&request, &[]), before);
    }
}
