//! Watches the directories of all roots for changes.
//!
//! inotify only reduces latency, because the periodic scan and poll find the same changes. A lost event, a refused
//! watch or a queue overflow delays lines by seconds but never loses them. Only the events show whether the writer
//! of a plain file still has it open ([`Writer`]).
//!
//! A [`Name`] is the index of a log root and a path beneath it, which is empty for the root itself. *Plain* files are
//! those of `--files`, as opposed to the logs of containers.

use super::found::FOUND_MAX;
use super::log_root::LogRoot;
use super::names::{Name, join};
use nix::errno::Errno;
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify, InotifyEvent, WatchDescriptor};
use std::collections::{HashMap, HashSet};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;

const WATCHES_MAX: usize = 16_384;
/// The maximum number of reads per call, of about 100 events each. On a busy node the queue never becomes empty.
const READS_MAX: usize = 256;

/// What is known about the program that last wrote to a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Writer {
    /// No write was reported. That is so before the probe's start, and for writes of another machine.
    Unknown,
    Open,
    Closed,
}

/// Changes that have not been applied.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// Whether files were created, deleted or renamed.
    pub(super) needs_scan: bool,
    pub(super) written: HashSet<Name>,
    /// The latest state of the writers of plain files.
    pub(super) writers: HashMap<Name, Writer>,
    /// The same for files that were then renamed, under the names that the last scan knows.
    pub(super) renamed_writers: HashMap<Name, Writer>,
    /// Files that match no pattern and were closed by a writer. One may be a log that was renamed.
    pub(super) closed_elsewhere: HashSet<Name>,
}

#[derive(Debug)]
pub(super) struct Watch {
    /// The inotify instance, or `None` if inotify is not available.
    inotify: Option<Arc<Inotify>>,
    /// The names of each watched directory, which may belong to several roots.
    dirs: HashMap<WatchDescriptor, Vec<Name>>,
    /// The number of watches that the kernel refused.
    pub(super) refused: u64,
}

impl Watch {
    pub(super) fn new() -> Watch {
        let inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC).ok().map(Arc::new);
        Watch { inotify, dirs: HashMap::new(), refused: 0 }
    }

    pub(super) fn fd(&self) -> Option<BorrowedFd<'_>> {
        self.inotify.as_deref().map(AsFd::as_fd)
    }

    /// Replaces the set of watched directories. Returns whether one is new, since it may have changed after it was
    /// scanned.
    pub(super) fn set(&mut self, log_roots: &[LogRoot], names: Vec<Name>) -> bool {
        let Some(inotify) = &self.inotify else { return false };
        let flags = AddWatchFlags::IN_CREATE
            | AddWatchFlags::IN_MOVE
            | AddWatchFlags::IN_MOVE_SELF
            | AddWatchFlags::IN_DELETE
            | AddWatchFlags::IN_DELETE_SELF
            | AddWatchFlags::IN_MODIFY;

        let before = std::mem::take(&mut self.dirs);
        for (index, dir) in names.into_iter().take(WATCHES_MAX) {
            let log_root = &log_roots[index];
            let Some(root) = &log_root.root else { continue };
            let mut flags = flags;
            // Only the root may be a symlink.
            flags.set(AddWatchFlags::IN_DONT_FOLLOW, !dir.is_empty());
            flags.set(AddWatchFlags::IN_ONLYDIR, !log_root.is_link_root());
            flags.set(AddWatchFlags::IN_CLOSE_WRITE, log_root.is_plain());
            let inotify = inotify.clone();
            let path = root.real_path(&dir);
            match root.access(&dir).run(move || inotify.add_watch(&path, flags)) {
                Ok(Ok(watch)) => self.dirs.entry(watch).or_default().push((index, dir)),
                // The directory is gone, or its file system does not respond.
                Ok(Err(Errno::ENOENT | Errno::ENOTDIR)) | Err(_) => {}
                Ok(Err(_)) => self.refused += 1,
            }
        }

        for watch in before.keys().filter(|watch| !self.dirs.contains_key(watch)) {
            // This fails if the directory was deleted, which also removed the watch.
            let _ = inotify.rm_watch(*watch);
        }
        self.dirs.keys().any(|watch| !before.contains_key(watch))
    }

    /// Adds the queued events that concern log files to `changes`.
    pub(super) fn read(&self, log_roots: &[LogRoot], changes: &mut Changes) {
        let Some(inotify) = &self.inotify else { return };
        for _ in 0..READS_MAX {
            let Ok(events) = inotify.read_events() else { return };
            for event in events {
                self.apply_event(event, log_roots, changes);
            }
        }
    }

    fn apply_event(
        &self,
        InotifyEvent { wd, mask, name, .. }: InotifyEvent,
        log_roots: &[LogRoot],
        changes: &mut Changes,
    ) {
        let is_write = mask.contains(AddWatchFlags::IN_MODIFY);
        let is_close = mask.contains(AddWatchFlags::IN_CLOSE_WRITE);
        let watched = self.dirs.get(&wd).into_iter().flatten();
        let Some(name) = name else {
            // The event concerns the watched directory itself, or a file beneath a link root.
            if is_write {
                changes.written.extend(watched.cloned());
            } else {
                changes.needs_scan = true;
            }
            return;
        };

        for (index, dir) in watched {
            let log_root = &log_roots[*index];
            match log_root.path_if_wanted(dir, name.as_bytes(), mask.contains(AddWatchFlags::IN_ISDIR)) {
                Some(path) if is_write => {
                    if log_root.is_plain() {
                        changes.note_writer((*index, path.clone()), Writer::Open);
                    }
                    changes.written.insert((*index, path));
                }
                Some(path) if is_close => changes.note_writer((*index, path), Writer::Closed),
                // The name was created, deleted or renamed.
                Some(path) => {
                    changes.needs_scan = true;
                    if let Some((name, writer)) = changes.writers.remove_entry(&(*index, path)) {
                        changes.renamed_writers.entry(name).or_insert(writer);
                    }
                }
                None if is_close && changes.closed_elsewhere.len() < FOUND_MAX => {
                    changes.closed_elsewhere.insert((*index, join(dir, name.as_bytes())));
                }
                None => {}
            }
        }
    }
}

impl Changes {
    fn note_writer(&mut self, name: Name, writer: Writer) {
        if self.writers.len() < FOUND_MAX || self.writers.contains_key(&name) {
            self.writers.insert(name, writer);
        }
    }
}
