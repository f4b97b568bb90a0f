//! Describes the paths that the configuration asks for and that are not read. The probe's status and `probe doctor`
//! both use it.
//!
//! Paths of one set with the same reason are one entry, so the size of the result does not depend on their number.

use super::found::ScanResult;
use super::log_root::LogRoot;
use super::safe_open::Refusal;
use ipc::SkippedPaths;
use std::collections::{BTreeMap, HashSet};
use std::io::ErrorKind;
use std::path::Path;

/// The limits keep a report within a control message.
const PATHS_MAX: usize = 6;
const PATH_BYTES_MAX: usize = 300;
const REMEDY_BYTES_MAX: usize = 600;
const ENTRIES_BYTES_MAX: usize = 16 << 10;

/// The entries by set and reason.
#[derive(Default)]
pub(super) struct Skipped(BTreeMap<(String, &'static str), SkippedPaths>);

impl Skipped {
    /// Adds a file or directory below a root. `bytes` is 0 if its size is not known.
    pub(super) fn add_refused(&mut self, place: &LogRoot, path: &[u8], why: Refusal, bytes: u64) {
        let entry = self.add(place, why.name(), &place.absolute(path));
        entry.bytes = entry.bytes.saturating_add(bytes);
        if entry.count == 1 {
            entry.text = format!("it is not read, because {}", why.explanation());
            entry.remedy = place.remedy(path, why);
            entry.remedy.truncate(entry.remedy.floor_char_boundary(REMEDY_BYTES_MAX));
        }
    }

    /// Adds the roots that cannot be opened, and those in `unmatched`.
    pub(super) fn add_roots(&mut self, places: &[LogRoot], unmatched: &[usize]) {
        for place in places.iter().filter(|place| place.root.is_none() && !place.is_hung) {
            match place.open_error {
                Some(ErrorKind::NotFound | ErrorKind::NotADirectory) if place.is_optional => {}
                Some(ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                    let entry = self.add(place, SkippedPaths::MISSING_DIRECTORY, &place.first_pattern());
                    entry.text = "its directory does not exist".to_owned();
                    entry.remedy = "correct the path in the probe's settings, or create or mount the directory".into();
                }
                Some(ErrorKind::PermissionDenied) => self.add_refused(place, b"", Refusal::Denied, 0),
                Some(_) => self.add_refused(place, b"", Refusal::Other, 0),
                None => {}
            }
        }

        for place in unmatched.iter().map(|index| &places[*index]) {
            let entry = self.add(place, SkippedPaths::NO_MATCH, &place.first_pattern());
            entry.text = "it matches none of the names in its directory".to_owned();
            entry.remedy = "correct the pattern in the probe's settings, unless the file is yet to be written".into();
        }
    }

    fn add(&mut self, place: &LogRoot, reason: &'static str, path: &Path) -> &mut SkippedPaths {
        let set = place.set().unwrap_or(super::PODS);
        let new = || SkippedPaths { set: set.to_owned(), reason: reason.to_owned(), ..SkippedPaths::default() };
        let entry = self.0.entry((set.to_owned(), reason)).or_insert_with(new);
        entry.count += 1;
        if entry.paths.len() < PATHS_MAX {
            entry.paths.push(shown(path));
        }
        entry
    }

    /// Returns the entries. Those that exceed the size limit are counted in a last one.
    pub(super) fn into_entries(self) -> Vec<SkippedPaths> {
        let mut entries = Vec::new();
        let mut others: Option<SkippedPaths> = None;
        let mut bytes = 0;
        for entry in self.0.into_values() {
            bytes += size_of_entry(&entry);
            if bytes <= ENTRIES_BYTES_MAX {
                entries.push(entry);
            } else if let Some(others) = &mut others {
                others.count += entry.count;
                others.text = "these paths of several sets are not read".to_owned();
                others.remedy = "see the probe's process log, or run `probe doctor`".to_owned();
            } else {
                others = Some(entry);
            }
        }
        entries.extend(others);
        entries
    }
}

fn size_of_entry(entry: &SkippedPaths) -> usize {
    const FIELDS_BYTES: usize = 100;
    let texts = [&entry.set, &entry.text, &entry.remedy].into_iter().chain(&entry.paths);
    FIELDS_BYTES + texts.map(String::len).sum::<usize>()
}

/// Returns a path as text. A long one loses its beginning.
pub(super) fn shown(path: &Path) -> String {
    let text = path.to_string_lossy();
    if text.len() <= PATH_BYTES_MAX {
        return text.into_owned();
    }
    format!("…{}", &text[text.ceil_char_boundary(text.len() - PATH_BYTES_MAX)..])
}

/// Returns the roots whose patterns match nothing, although their directory is not empty. An empty directory only
/// waits for its first file.
pub(super) fn unmatched_roots(places: &[LogRoot], scanned: &ScanResult) -> Vec<usize> {
    let found = scanned.files.iter().map(|found| found.place);
    let refused = scanned.refused.iter().map(|((index, _), _)| *index);
    let excluded = scanned.excluded.iter().map(|(index, _)| *index);
    let matched: HashSet<usize> = found.chain(refused).chain(excluded).collect();

    let mut unmatched = Vec::new();
    for (index, place) in places.iter().enumerate() {
        if place.is_plain() && !place.is_optional && !matched.contains(&index) && scanned.has_unmatched.contains(&index)
        {
            unmatched.push(index);
        }
    }
    unmatched
}
