//! What a scan of the log directories has found.

use super::identity::FileLocation;
use super::names::{Name, container_log};
use super::safe_open::Refusal;
use std::collections::BTreeSet;

/// The maximum number of files in one scan, and also of directories.
pub(super) const FOUND_MAX: usize = 65_536;

#[derive(Clone, Debug)]
pub(super) struct FoundFile {
    /// The index of the root below which the file was found.
    pub(super) place: usize,
    /// The path relative to the root.
    pub(super) path: Vec<u8>,
    /// The file to open, if the path stands for a symlink.
    pub(super) target: Option<Name>,
    /// How often Docker has rotated the file. It is 0 for all other files.
    pub(super) rotations: u32,
    pub(super) location: FileLocation,
    pub(super) len: u64,
    /// The modification time in Unix nanoseconds.
    pub(super) modified: i128,
}

impl FoundFile {
    /// Returns the key by which a container's rotated files are ordered. Docker renames all of them at each rotation,
    /// so they share one key and stay in the order in which they were found.
    pub(super) fn rank(&self) -> &[u8] {
        if self.target.is_some() { container_log(&self.path) } else { &self.path }
    }
}

#[derive(Debug, Default)]
pub(super) struct ScanResult {
    pub(super) files: Vec<FoundFile>,
    /// The directories to watch for changes, and the files beneath a link root.
    pub(super) watched: Vec<Name>,
    /// The paths that are not read, each with the reason.
    pub(super) refused: Vec<(Name, Refusal)>,
    /// The directories and live files that an exclusion covers, up to [`FOUND_MAX`].
    pub(super) excluded: Vec<Name>,
    /// The roots in which a name has matched no pattern.
    pub(super) has_unmatched: BTreeSet<usize>,
}
