//! Makes the report of the files that are read and of those that are skipped, which the gateway lists as problems.
//!
//! Limitation: the report names only as many open files and containers as fit into a control message.

use super::{OpenFiles, Refused};
use crate::pod_log::log_root::POD_DEPTH;
use crate::pod_log::names::Name;
use crate::pod_log::now::Now;
use crate::pod_log::safe_open::Refusal;
use crate::pod_log::skipped::{Skipped, shown};
use ipc::{FileReport, FileSet, OpenFile, PodContainers, directory_key};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// A file may be refused for a moment, for example between its creation and `chmod`.
const REFUSED_FOR_MS: u64 = 4_000;
const SETS_MAX: usize = 64;
const FILES_BYTES_MAX: usize = 12 << 10;
/// The size of an entry for a file without its texts.
const FILE_FIELDS_BYTES: usize = 50;
const CONTAINERS_MAX: usize = 2_000;

impl OpenFiles {
    pub(in crate::pod_log) fn report(&mut self, now: Now) -> FileReport {
        self.forget_ended_refusals();

        // The oldest refusal comes first, so that the subject of a problem stays the same.
        let mut lasting: Vec<(&Name, &Refused)> = self.refusals.iter().map(|((name, _), it)| (name, it)).collect();
        lasting.retain(|(_, refused)| now.mono.saturating_sub(refused.since) >= REFUSED_FOR_MS);
        lasting.sort_by_key(|(name, refused)| (refused.since, *name));

        let mut skipped = Skipped::default();
        skipped.add_roots(&self.places, &self.unmatched);
        for ((index, path), refused) in lasting {
            skipped.add_refused(&self.places[*index], path, refused.why, refused.bytes);
        }

        let (sets, files) = self.sets_and_files();
        let lost = self.positions.followed.losses(now.wall_s());
        FileReport { sets, files, skipped: skipped.into_entries(), lost, containers: self.pod_containers() }
    }

    /// Forgets the refusals of the files that have been opened since.
    fn forget_ended_refusals(&mut self) {
        self.refusals.retain(|(name, _), refused| {
            let Some(inode) = self.by_name.get(name) else { return true };
            let has_ended = match (refused.why, self.open.get(inode)) {
                (Refusal::Unreadable, _) => !self.failing.contains_key(inode),
                // These are found only after the file has been opened.
                (Refusal::Binary | Refusal::Unsaved, Some(file)) => file.stream.is_some(),
                (_, Some(_)) => true,
                (_, None) => self.closed.get(inode).is_some_and(|closed| closed.key.is_some()),
            };
            !has_ended
        });
    }

    fn sets_and_files(&self) -> (Vec<FileSet>, Vec<OpenFile>) {
        let mut sets: BTreeMap<&str, FileSet> = BTreeMap::new();
        for name in self.places.iter().filter_map(|place| place.set()) {
            sets.insert(name, FileSet { name: name.to_owned(), ..FileSet::default() });
        }

        let mut open = Vec::new();
        for (inode, file) in &self.open {
            let Some(set) = self.places[file.place].set().and_then(|name| sets.get_mut(name)) else { continue };
            let unread_bytes = if self.is_read(*inode, file) { 0 } else { file.unread_text() };
            set.files += 1;
            set.unread_bytes += unread_bytes;
            open.push((unread_bytes, file));
        }
        open.sort_unstable_by_key(|(unread_bytes, file)| (Reverse(*unread_bytes), file.place, &file.path));

        let mut files = Vec::new();
        let mut bytes = 0;
        for (unread_bytes, file) in open {
            let place = &self.places[file.place];
            let set = place.set().unwrap_or_default().to_owned();
            let path = shown(&place.absolute(&file.path));
            bytes += FILE_FIELDS_BYTES + set.len() + path.len();
            if bytes > FILES_BYTES_MAX {
                break;
            }
            files.push(OpenFile { set, path, bytes: file.len, unread_bytes });
        }

        // The gateway takes a set that is not listed for one that is not read, unless none is listed.
        let sets = if sets.len() <= SETS_MAX { sets.into_values().collect() } else { Vec::new() };
        (sets, files)
    }

    fn pod_containers(&self) -> Option<PodContainers> {
        let is_followed = |inode| self.open.contains_key(inode) || self.closed.contains_key(inode);
        let read = self.by_name.iter().filter(|(_, inode)| is_followed(*inode)).map(|(name, _)| name);
        let containers = PodContainers {
            read: self.directory_keys(read),
            skipped: self.directory_keys(self.refusals.keys().map(|(name, _)| name)),
            excluded: self.directory_keys(self.excluded.iter()),
        };
        let listed = containers.read.len() + containers.skipped.len() + containers.excluded.len();
        if listed <= CONTAINERS_MAX { Some(containers) } else { None }
    }

    /// Returns the keys of the containers' directories that hold these names. A name above them stands for itself.
    fn directory_keys<'a>(&self, names: impl Iterator<Item = &'a Name>) -> Vec<u32> {
        let mut keys = BTreeSet::new();
        for (_, path) in names.filter(|(index, _)| self.places[*index].is_pods()) {
            let directories: Vec<&[u8]> = path.split(|byte| *byte == b'/').take(POD_DEPTH).collect();
            keys.insert(directory_key(&directories.join(&b'/')));
        }
        keys.into_iter().collect()
    }
}
