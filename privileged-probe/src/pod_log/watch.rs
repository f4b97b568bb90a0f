//! Watches the directories of all roots for changes.
//!
//! inotify only reduces latency, because the periodic scan and poll find the same changes. A lost event, a refused
//! watch or a queue overflow delays lines by seconds but never loses them.

use super::find::LogRoot;
use super::open_files::Name;
use nix::errno::Errno;
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify, InotifyEvent, WatchDescriptor};
use std::collections::{HashMap, HashSet};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;

const WATCHES_MAX: usize = 16_384;
/// The maximum number of reads per call, of about 100 events each. On a busy node the queue never becomes empty.
const READS_MAX: usize = 256;

/// Changes that have not been applied.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// Whether files were created, deleted or renamed.
    pub(super) has_names: bool,
    pub(super) written: HashSet<Name>,
}

#[derive(Debug)]
pub(super) struct Watch {
    /// The inotify instance, or `None` if inotify is not available.
    inotify: Option<Inotify>,
    /// The names of each watched directory, which may belong to several roots.
    dirs: HashMap<WatchDescriptor, Vec<Name>>,
    /// The number of watches that the kernel refused.
    pub(super) refused: u64,
}

impl Watch {
    pub(super) fn new() -> Watch {
        let inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC).ok();
        Watch { inotify, dirs: HashMap::new(), refused: 0 }
    }

    pub(super) fn fd(&self) -> Option<BorrowedFd<'_>> {
        self.inotify.as_ref().map(AsFd::as_fd)
    }

    /// Replaces the set of watched directories. Returns whether one is new, since it may have changed after it was
    /// scanned.
    pub(super) fn set(&mut self, places: &[LogRoot], names: Vec<Name>) -> bool {
        let Some(inotify) = &self.inotify else { return false };
        let flags = AddWatchFlags::IN_CREATE
            | AddWatchFlags::IN_MOVE
            | AddWatchFlags::IN_MOVE_SELF
            | AddWatchFlags::IN_DELETE
            | AddWatchFlags::IN_DELETE_SELF
            | AddWatchFlags::IN_MODIFY
            | AddWatchFlags::IN_ONLYDIR;
        let before = std::mem::take(&mut self.dirs);
        for name in names.into_iter().take(WATCHES_MAX) {
            // Only the root may be a symlink.
            let flags = if name.1.is_empty() { flags } else { flags | AddWatchFlags::IN_DONT_FOLLOW };
            match inotify.add_watch(&places[name.0].absolute(&name.1), flags) {
                Ok(watch) => self.dirs.entry(watch).or_default().push(name),
                Err(Errno::ENOENT | Errno::ENOTDIR) => {}
                Err(_) => self.refused += 1,
            }
        }
        for watch in before.keys().filter(|watch| !self.dirs.contains_key(watch)) {
            // This fails if the directory was deleted, which also removed the watch.
            let _ = inotify.rm_watch(*watch);
        }
        self.dirs.keys().any(|watch| !before.contains_key(watch))
    }

    /// Adds the queued events that concern log files to `changes`.
    pub(super) fn read(&self, places: &[LogRoot], changes: &mut Changes) {
        let Some(inotify) = &self.inotify else { return };
        for InotifyEvent { wd, mask, name, .. } in (0..READS_MAX).map_while(|_| inotify.read_events().ok()).flatten() {
            let Some(name) = name else {
                changes.has_names = true;
                continue;
            };
            for (place, dir) in self.dirs.get(&wd).into_iter().flatten() {
                let Some(path) = places[*place].wanted(dir, name.as_bytes()) else { continue };
                if mask.contains(AddWatchFlags::IN_MODIFY) {
                    changes.written.insert((*place, path));
                } else {
                    changes.has_names = true;
                }
            }
        }
    }
}
