//! Whether a file of the configuration has changed.
//!
//! Files are polled every two seconds through all links, which covers editors, ConfigMaps and network disks. A change counts when a
//! second poll finds the file unchanged.

use config::Request;
use net::tls::FileVersion;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Time between two polls.
pub(super) const LOOK_EVERY: Duration = Duration::from_secs(2);

/// The current version of each file; none: its metadata cannot be read.
pub(super) type Stamps = Vec<(PathBuf, Option<FileVersion>)>;

/// What `request` would read, and `others`.
pub(super) fn look(request: &Request, others: &[PathBuf]) -> Stamps {
    let in_folder = |path: &Path| {
        let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
        let mut files: Vec<PathBuf> = entries.map(|entry| entry.path()).filter(|path| is_yaml(path)).collect();
        files.sort();
        files
    };
    let named = request.files.iter().flat_map(|path| if path.is_dir() { in_folder(path) } else { vec![path.clone()] });
    named.chain(others.iter().cloned()).map(|path| (path.clone(), FileVersion::of(&path))).collect()
}

fn is_yaml(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "yaml")
}

/// Remembers what was read, and what was seen last.
pub(super) struct Watch {
    read: Stamps,
    seen: Stamps,
}

impl Watch {
    /// `read`: taken before the configuration in force was read.
    pub(super) fn new(read: Stamps) -> Watch {
        Watch { seen: read.clone(), read }
    }

    /// True: the files differ from those that were read last, and have been unchanged for two polls.
    pub(super) fn is_due(&mut self, now: Stamps) -> bool {
        let rests = now == self.seen;
        self.seen = now;
        rests && self.seen != self.read
    }

    /// Records that the files are being read, whatever the trigger.
    pub(super) fn read(&mut self, now: Stamps) {
        self.read = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::symlink;

    #[test]
    fn a_swapped_config_map_is_due_once_it_rests_and_only_once() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let at = |name: &str| folder.path().join(name);
        // The kubelet's layout: file -> ..data/file, ..data -> a folder with a time in its name.
        for (version, text) in [("..1", "node: {}\n"), ("..2", "node: { name: b }\n")] {
            fs::create_dir(at(version)).expect("a folder");
            fs::write(at(version).join("gateway.yaml"), text).expect("a file");
        }
        symlink("..1", at("..data")).expect("a link");
        symlink("..data/gateway.yaml", at("gateway.yaml")).expect("a link");
        for named in [at("gateway.yaml"), folder.path().to_owned()] {
            let request = Request { files: vec![named], ..Request::default() };
            let mut watch = Watch::new(look(&request, &[]));
            assert!(!watch.is_due(look(&request, &[])));
            let swap = |to| {
                symlink(to, at("..data_tmp")).expect("a link");
                fs::rename(at("..data_tmp"), at("..data")).expect("a swap");
            };
            swap("..2");
            assert!(!watch.is_due(look(&request, &[])), "it may not be whole yet");
            assert!(watch.is_due(look(&request, &[])));
            watch.read(look(&request, &[]));
            assert!(!watch.is_due(look(&request, &[])));
            swap("..1");
        }
    }

    #[test]
    fn a_file_that_comes_or_goes_in_the_folder_is_a_change() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        fs::write(folder.path().join("a.yaml"), "").expect("a file");
        let request = Request { files: vec![folder.path().to_owned()], ..Request::default() };
        let before = look(&request, &[]);
        fs::write(folder.path().join("notes.txt"), "").expect("a file");
        assert_eq!(look(&request, &[]), before);
        fs::write(folder.path().join("b.yaml"), "").expect("a file");
        assert_ne!(look(&request, &[]), before);
    }
}
