//! Skips the old content of files, for `--start-at` and `--max-age`.
//!
//! Both apply only to a file of which nothing was read yet. The file gets a position at its end, so later writes are
//! read, and copies and archives of it are recognised. The sizes that the first scan of a set finds are saved with the
//! set's name, so a restart neither sends the old content nor skips what was written since.
//!
//! A set is a named group of files with common options. A directory is *unlisted* until the first scan of it succeeds.
//! A scan reads no content, so the key of a size is `location.id(b"")`, the file's ID with an empty first line.

use super::rest::REST_WAIT_MAX_MS;
use super::{Name, OpenFiles};
use crate::pod_log::found::ScanResult;
use crate::pod_log::identity::Head;
use crate::pod_log::names::is_within;
use crate::pod_log::now::Now;
use crate::pod_log::options::StartAt;
use crate::pod_log::safe_open::Refusal;
use crate::pod_log::tailed::TailedFile;
use std::collections::HashSet;
use std::io;

/// The beginning of a file that is not read.
#[derive(Clone, Copy)]
pub(super) struct Skip {
    pub(super) extent: Extent,
    /// The label under which the bytes are counted.
    pub(super) reason: &'static str,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Extent {
    /// The bytes before this offset.
    Before(u64),
    WholeArchive,
}

impl OpenFiles {
    /// Records the sizes of the files of each set that is scanned for the first time and starts at the end.
    pub(super) fn note_first_sizes(&mut self, scanned: &ScanResult) {
        let failed = scanned.refused.iter().filter(|(_, why)| matches!(why, Refusal::Hung | Refusal::Other));
        let failed: Vec<&Name> = failed.map(|(name, _)| name).collect();
        // Forget the sizes of files that are gone. A scan in which something hangs, fails or is paused does not show
        // which those are.
        if failed.is_empty() && !self.may_have_paused_sizes() && !self.positions.first_sizes.is_empty() {
            let present: HashSet<_> = scanned.files.iter().map(|found| found.location.id(b"")).collect();
            self.positions.first_sizes.retain(|id, _| present.contains(id));
        }

        self.register_new_sets();

        for found in &scanned.files {
            if found.len == 0 || !is_within_any(&self.unlisted, found.place, &found.path) {
                continue;
            }
            let inode = found.location.inode();
            if !self.open.contains_key(&inode) && !self.closed.contains_key(&inode) {
                self.positions.first_sizes.entry(found.location.id(b"")).or_insert(found.len);
                self.needs_save = true;
            }
        }
        // The files on a share that hangs or fails are old too, so its first listing is still to come.
        self.unlisted =
            failed.into_iter().filter(|(index, dir)| is_within_any(&self.unlisted, *index, dir)).cloned().collect();
    }

    /// Returns whether some of the first sizes may belong to the files of a paused root.
    fn may_have_paused_sizes(&self) -> bool {
        let paused = self.places.iter().filter(|place| place.is_paused && place.options.start_at == StartAt::End);
        paused.filter_map(|place| place.set()).any(|set| self.positions.sets.contains(set))
    }

    /// Records the sets that were never scanned before. The roots of those that start at the end become unlisted.
    fn register_new_sets(&mut self) {
        let scanned = self.places.iter().enumerate().filter(|(_, place)| !place.is_paused);
        let sets = scanned.filter_map(|(index, place)| Some((index, place.set()?)));
        let new: Vec<(usize, &str)> = sets.filter(|(_, set)| !self.positions.sets.contains(*set)).collect();
        for (index, set) in new {
            if self.places[index].options.start_at == StartAt::End {
                self.unlisted.push((index, Vec::new()));
            }
            self.positions.sets.insert(set.to_owned());
            self.needs_save = true;
        }
    }

    /// Returns what to skip of a file if it turns out to be new.
    pub(super) fn skip(&self, file: &TailedFile, head: &Head, now: Now) -> io::Result<Option<Skip>> {
        let age_ms = now.age_ms(file.modified);
        let is_old = self.places[file.place].options.max_age.is_some_and(|max| u128::from(age_ms) > max.as_millis());
        // A file that has shrunk since the first scan has new content, to which that size does not apply.
        let first_size = self.positions.first_sizes.get(&file.location.id(b"")).filter(|size| **size <= file.len);
        let (size, reason) = match first_size {
            Some(size) => (*size, "start_at"),
            None if is_old => (file.len, "max_age"),
            None => return Ok(None),
        };
        if file.compressed.is_some() {
            return Ok(Some(Skip { extent: Extent::WholeArchive, reason }));
        }

        // `size` and `len` are sizes on disk, but offsets exclude leading NUL bytes.
        let written_since = file.len - size;
        let mut end = file.size().saturating_sub(written_since);
        if !is_old && age_ms < REST_WAIT_MAX_MS {
            // The writer may be in the middle of a line, which is then read as a whole.
            end = file.line_start(head, end)?;
        }
        Ok(Some(Skip { extent: Extent::Before(end), reason }))
    }
}

fn is_within_any(dirs: &[Name], root: usize, path: &[u8]) -> bool {
    dirs.iter().any(|(dir_root, dir)| *dir_root == root && is_within(path, dir))
}
