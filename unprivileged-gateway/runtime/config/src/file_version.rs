//! Detects that a file has changed, without reading it.
//!
//! Limitation: a change that keeps the inode, the length and the modification time is not seen.

use std::path::Path;
use std::time::SystemTime;

/// The metadata that reveals a changed file. Symlinks are followed, so that Kubernetes volume updates are detected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileVersion {
    modified: Option<SystemTime>,
    length: u64,
    inode: u64,
}

impl FileVersion {
    /// Returns the current version of a file, or `None` if its metadata cannot be read.
    pub fn of(path: &Path) -> Option<FileVersion> {
        use std::os::unix::fs::MetadataExt;
        let data = crate::slow_file::access(path, |path| std::fs::metadata(path)).ok()?;
        Some(FileVersion { modified: data.modified().ok(), length: data.len(), inode: data.ino() })
    }
}
