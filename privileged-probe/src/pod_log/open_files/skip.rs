//! Skips the old content of files, for `--start-at` and `--max-age`.
//!
//! Both apply only to a file of which nothing was read yet. The file gets a position at its end, so later writes are
//! read, and copies and archives of it are recognised. The sizes that the first scan of a set finds are saved with the
//! set's name, so a restart neither sends the old content nor skips what was written since.

use super::rest::REST_WAIT_MAX_MS;
use super::{Name, OpenFiles};
use crate::pod_log::found::ScanResult;
use crate::pod_log::identity::Head;
use crate::pod_log::now::Now;
use crate::pod_log::options::StartAt;
use crate::pod_log::safe_open::Refusal;
use crate::pod_log::tailed::TailedFile;
use std::collections::HashSet;
use std::io;

/// The beginning of a file that is not read.
#[derive(Clone, Copy)]
pub(super) struct Skip {
    /// The offset of the first byte to read. It is `None` for an archive, which is skipped as a whole.
    pub(super) end: Option<u64>,
    /// The label under which the bytes are counted.
    pub(super) reason: &'static str,
}

impl OpenFiles {
    /// Records the sizes of the files of each set that is scanned for the first time and starts at the end.
    pub(super) fn note_first_sizes(&mut self, scanned: &ScanResult) {
        let hung = scanned.refused.iter().filter(|(_, why)| *why == Refusal::Hung).map(|(dir, _)| dir);
        let hung: Vec<&Name> = hung.collect();
        if hung.is_empty() && !self.positions.first_sizes.is_empty() {
            let present: HashSet<_> = scanned.files.iter().map(|found| found.location.id(b"")).collect();
            self.positions.first_sizes.retain(|id, _| present.contains(id));
        }
        let sets = self.places.iter().enumerate().filter_map(|(index, place)| Some((index, place.set()?)));
        let new: Vec<(usize, &str)> = sets.filter(|(_, set)| !self.positions.sets.contains(*set)).collect();
        let from_end = new.iter().filter(|(index, _)| self.places[*index].options.start_at == StartAt::End);
        self.unlisted.extend(from_end.map(|(index, _)| (*index, Vec::new())));
        self.needs_save |= !new.is_empty();
        self.positions.sets.extend(new.into_iter().map(|(_, set)| set.to_owned()));
        let is_unlisted =
            |index, path: &[u8]| self.unlisted.iter().any(|dir| dir.0 == index && is_within(path, &dir.1));
        for found in scanned.files.iter().filter(|found| found.size > 0 && is_unlisted(found.place, &found.path)) {
            let inode = found.location.inode();
            if !self.open.contains_key(&inode) && !self.closed.contains_key(&inode) {
                self.positions.first_sizes.entry(found.location.id(b"")).or_insert(found.size);
                self.needs_save = true;
            }
        }
        // The files on a share that hangs are old too, so its first listing is still to come.
        self.unlisted = hung.into_iter().filter(|dir| is_unlisted(dir.0, &dir.1)).cloned().collect();
    }

    /// Returns what to skip of a file if it turns out to be new.
    pub(super) fn skip(&self, file: &TailedFile, head: &Head, now: Now) -> io::Result<Option<Skip>> {
        let age_ms = now.age_ms(file.modified);
        let is_old = self.places[file.place].options.max_age.is_some_and(|max| u128::from(age_ms) > max.as_millis());
        let first_size = self.positions.first_sizes.get(&file.location.id(b"")).filter(|size| **size <= file.len);
        let (size, reason) = match first_size {
            Some(size) => (*size, "start_at"),
            None if is_old => (file.len, "max_age"),
            None => return Ok(None),
        };
        let end = file.size().saturating_sub(file.len - size);
        let end = match () {
            () if file.compressed.is_some() => None,
            // The writer may be in the middle of a line, which is then read as a whole.
            () if !is_old && age_ms < REST_WAIT_MAX_MS => Some(file.line_start(head, end)?),
            () => Some(end),
        };
        Ok(Some(Skip { end, reason }))
    }
}

fn is_within(path: &[u8], dir: &[u8]) -> bool {
    dir.is_empty() || matches!(path.strip_prefix(dir), Some([] | [b'/', ..]))
}
