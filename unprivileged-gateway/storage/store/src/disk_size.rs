//! Keeps the WALs within their file system, so that a small disk fills like a small `storage.max`.
//!
//! The size of the file system limits `storage.max` at a start. Its free space limits the part that the WALs share, and
//! the delivered records that they keep. Limitation: the guaranteed part of each WAL does not shrink.

use crate::Store;
use config::Config;
use model::signal::Signal;
use std::collections::BTreeMap;
use std::path::Path;

/// The size of the file system divided by this is left for the other files of the storage directory.
const SPARE_DIVISOR: u64 = 10;
/// A file system is short of space if less than its size divided by this is free. A kubelet evicts pods below 15 %.
const SHORT_DIVISOR: u64 = 5;
/// On such a file system, `storage.retain` may fill the WALs up to the free space divided by this.
const RETAINED_DIVISOR: u64 = 4;

#[derive(Clone, Copy)]
struct DiskSize {
    size: u64,
    free: u64,
}

/// Adds up the file systems of the WALs, since an operator may have linked one to another disk. Returns `None` if they
/// state no size, as some in memory and in the network do.
fn measure(storage: &Path) -> Option<DiskSize> {
    let mut by_id = BTreeMap::new();
    for directory in Signal::ALL.map(Signal::name).into_iter().chain([""]) {
        // The directory of a signal that was never configured does not exist.
        let Ok(disk) = nix::sys::statvfs::statvfs(&storage.join(directory)) else { continue };
        let [size, free] = [disk.blocks(), disk.blocks_available()].map(|blocks| blocks * disk.fragment_size());
        by_id.insert((disk.filesystem_id(), size), free);
    }
    let size = by_id.keys().map(|(_, size)| size).sum();
    (size > 0).then(|| DiskSize { size, free: by_id.values().sum() })
}

/// Returns `storage.max`, or less if the file system is smaller.
pub(crate) fn fitting_max(storage: &config::Storage) -> u64 {
    let Some(DiskSize { size, .. }) = measure(&storage.path) else { return storage.max };
    let fitting = (size - size / SPARE_DIVISOR).max(config::STORAGE_BYTES_MIN);
    if fitting < storage.max {
        tracing::info!(max_bytes = fitting, "the file system is smaller than storage.max, which is lowered to fit");
    }
    fitting.min(storage.max)
}

pub(crate) fn follow_free_space(store: &Store, config: &Config) {
    let Some(DiskSize { size, free }) = measure(&config.storage.path) else { return };
    let space = store.space();
    space.note_free_on_disk(free);
    if config.storage.retain.is_empty() {
        return;
    }

    let limit_bytes = retention_limit(free, size);
    let previous_limit = space.limit_retention(limit_bytes);
    if previous_limit >= space.max() && limit_bytes < space.max() {
        tracing::info!(free_bytes = free, limit_bytes, "the disk is short of space, which limits storage.retain");
    }
}

fn retention_limit(free: u64, size: u64) -> u64 {
    if free < size / SHORT_DIVISOR { free / RETAINED_DIVISOR } else { u64::MAX }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_is_limited_only_while_less_than_a_fifth_of_the_disk_is_free() {
        assert_eq!([200, 196, 0].map(|free| retention_limit(free, 1000)), [u64::MAX, 49, 0]);
    }

    #[test]
    fn a_limit_above_the_size_of_the_file_system_is_lowered() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir(directory.path().join("logs")).unwrap();
        let fitting = |max| fitting_max(&config::Storage { path: directory.path().into(), max, ..Default::default() });
        let disk = nix::sys::statvfs::statvfs(directory.path()).unwrap();
        let size = disk.blocks() * disk.fragment_size();
        assert_eq!([fitting(size / 2), fitting(size * 2)], [size / 2, size - size / 10]);
    }
}
