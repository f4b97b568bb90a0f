//! Estimates when each cgroup was created, as cAdvisor does.
//!
//! The kernel gives a cgroup's file the time of its first use, and changes the time of the directory with its children.
//! Both can only be too late, so the earliest time that has been seen counts. Only the cgroups of the last scrape are
//! remembered.

use std::collections::HashMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Unix seconds by inode. A restarted service has the same path, but a new inode.
#[derive(Default)]
pub(super) struct StartTimes {
    previous: HashMap<u64, i64>,
    current: HashMap<u64, i64>,
}

impl StartTimes {
    pub(super) fn begin_scrape(&mut self) {
        self.previous = std::mem::take(&mut self.current);
    }

    /// Returns `None` if the cgroup no longer exists.
    pub(super) fn of(&mut self, cgroup: &Path) -> Option<i64> {
        let directory = cgroup.metadata().ok()?;
        let started = match self.previous.get(&directory.ino()) {
            Some(known) => *known,
            None => directory.mtime().min(cgroup.join("cgroup.controllers").metadata().ok()?.mtime()),
        };

        self.current.insert(directory.ino(), started);
        Some(started)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{self, File};
    use std::time::{Duration, UNIX_EPOCH};

    #[test]
    fn the_earlier_time_counts_until_the_cgroup_is_replaced() {
        let root = tempfile::tempdir().unwrap();
        let cgroup = root.path().join("a.service");
        let mut times = StartTimes::default();
        let mut scrape = |of_directory, of_file| {
            let time = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
            fs::create_dir_all(&cgroup).unwrap();
            File::create(cgroup.join("cgroup.controllers")).unwrap().set_modified(time(of_file)).unwrap();
            File::open(&cgroup).unwrap().set_modified(time(of_directory)).unwrap();
            times.begin_scrape();
            times.of(&cgroup)
        };

        assert_eq!(scrape(100, 120), Some(100));
        assert_eq!(scrape(200, 220), Some(100));
        assert_eq!(scrape(300, 320), Some(100));

        fs::rename(&cgroup, root.path().join("old")).unwrap();
        assert_eq!(scrape(420, 400), Some(400));
    }
}
