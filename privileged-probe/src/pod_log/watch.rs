//! Change notifications for the folders of all roots.
//!
//! inotify only makes reading prompt: whatever it reports is also found by the periodic scan and poll. A lost event, a refused watch or an
//! overflow of the queue costs seconds, never a line.

use super::find::LogRoot;
use super::open_files::Name;
use nix::errno::Errno;
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify, InotifyEvent, WatchDescriptor};
use std::collections::{HashMap, HashSet};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;

/// Folders that are watched.
const WATCHES_MAX: usize = 16_384;
/// Reads of the queue in one go, of about a hundred events each: a busy node never lets it run empty.
const READS_MAX: usize = 256;

/// Changes that have not been applied.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// Names came, went or changed.
    pub(super) has_names: bool,
    pub(super) written: HashSet<Name>,
}

#[derive(Debug)]
pub(super) struct Watch {
    /// None: inotify is not available.
    inotify: Option<Inotify>,
    /// One folder may belong to several roots.
    folders: HashMap<WatchDescriptor, Vec<Name>>,
    /// Watches that the system refused.
    pub(super) refused: u64,
}

impl Watch {
    pub(super) fn new() -> Watch {
        let inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC).ok();
        Watch { inotify, folders: HashMap::new(), refused: 0 }
    }

    pub(super) fn fd(&self) -> Option<BorrowedFd<'_>> {
        self.inotify.as_ref().map(AsFd::as_fd)
    }

    /// Watches exactly the folders that have these names now. True: one is new, and may have changed since it was scanned.
    pub(super) fn set(&mut self, places: &[LogRoot], names: Vec<Name>) -> bool {
        let Some(inotify) = &self.inotify else { return false };
        let flags = AddWatchFlags::IN_CREATE
            | AddWatchFlags::IN_MOVE
            | AddWatchFlags::IN_MOVE_SELF
            | AddWatchFlags::IN_DELETE
            | AddWatchFlags::IN_DELETE_SELF
            | AddWatchFlags::IN_MODIFY
            | AddWatchFlags::IN_ONLYDIR;
        let before = std::mem::take(&mut self.folders);
        for name in names.into_iter().take(WATCHES_MAX) {
            // Only the root may be a link.
            let flags = if name.1.is_empty() { flags } else { flags | AddWatchFlags::IN_DONT_FOLLOW };
            match inotify.add_watch(&places[name.0].absolute(&name.1), flags) {
                Ok(watch) => self.folders.entry(watch).or_default().push(name),
                Err(Errno::ENOENT | Errno::ENOTDIR) => {}
                Err(_) => self.refused += 1,
            }
        }
        for watch in before.keys().filter(|watch| !self.folders.contains_key(watch)) {
            // Fails if the folder is gone, and the watch with it.
            let _ = inotify.rm_watch(*watch);
        }
        self.folders.keys().any(|watch| !before.contains_key(watch))
    }

    /// Adds the queued events that concern log files to `changes`.
    pub(super) fn read(&self, places: &[LogRoot], changes: &mut Changes) {
        let Some(inotify) = &self.inotify else { return };
        for InotifyEvent { wd, mask, name, .. } in (0..READS_MAX).map_while(|_| inotify.read_events().ok()).flatten() {
            let Some(name) = name else {
                changes.has_names = true;
                continue;
            };
            for (place, folder) in self.folders.get(&wd).into_iter().flatten() {
                let Some(path) = places[*place].wanted(folder, name.as_bytes()) else { continue };
                if mask.contains(AddWatchFlags::IN_MODIFY) {
                    changes.written.insert((*place, path));
                } else {
                    changes.has_names = true;
                }
            }
        }
    }
}
