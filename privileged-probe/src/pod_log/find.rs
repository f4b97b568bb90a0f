//! Finds log files by scanning the directories of all roots.
//!
//! A scan opens only directories, and treats names as bytes. Names that match no pattern use no memory and do not count
//! towards a limit.
//!
//! `places` are the configured roots. A [`Name`] is an index into them with a path below that root.

use super::found::{FOUND_MAX, ScanResult};
use super::glob::Levels;
use super::log_root::{DEPTH_MAX, Listing, LogRoot, POD_DEPTH};
use super::names::{Name, join};
use super::safe_open::{EntryType, Refusal, Root};
use super::{containers, links};
use xxhash_rust::xxh3::xxh3_64;

/// The maximum number of times that one scan lists a container directory that keeps changing.
const LISTINGS_MAX: usize = 8;

/// Scans all roots that are open.
pub(super) fn scan(places: &[LogRoot]) -> ScanResult {
    let mut scanned = ScanResult::default();
    for (index, place) in places.iter().enumerate() {
        match &place.root {
            Some(root) if place.is_docker_or_podman() => containers::scan(&mut scanned, places, index, root),
            Some(root) if !place.is_link_root() => {
                Walk { scanned: &mut scanned, places, index, root, pending: Vec::new() }.run();
            }
            None if place.is_hung => scanned.refused.push(((index, Vec::new()), Refusal::Hung)),
            _ => {}
        }
    }
    scanned
}

/// Adds the wanted files and directories below `places[index]` to a scan.
struct Walk<'a> {
    scanned: &'a mut ScanResult,
    places: &'a [LogRoot],
    index: usize,
    /// The open directory of `places[index]`.
    root: &'a Root,
    /// The directories that remain to be listed.
    pending: Vec<Vec<u8>>,
}

/// The outcome of listing one directory, apart from the files and directories that were found.
struct Listed {
    result: Result<(), Refusal>,
    /// See [`hash_of_names`].
    names_hash: u64,
    /// The number of wanted names that exceeded [`FOUND_MAX`].
    over_limit: usize,
    /// Whether the file system did not respond for one of the files.
    is_hung: bool,
}

impl Walk<'_> {
    fn run(mut self) {
        let place = &self.places[self.index];
        // The empty path is the root itself.
        self.pending.push(Vec::new());
        while let Some(dir) = self.pending.pop() {
            let listing = Listing::new(place, &dir);
            if listing.depth > DEPTH_MAX {
                self.refuse(&dir, Refusal::TooDeep);
                continue;
            }

            let is_container = place.is_pods() && listing.depth == POD_DEPTH;
            let listed = if is_container { self.list_until_stable(&dir, &listing) } else { self.list(&dir, &listing) };
            self.report(dir, &listed);
        }
    }

    /// Lists a container's directory again if its names have changed meanwhile. A rotation between listing and `stat`
    /// hides a file, and the later files would be read before it.
    fn list_until_stable(&mut self, dir: &[u8], listing: &Listing<'_>) -> Listed {
        let files_before = self.scanned.files.len();
        let refused_before = self.scanned.refused.len();
        let watched_before = self.scanned.watched.len();
        for _ in 1..LISTINGS_MAX {
            let listed = self.list(dir, listing);
            if listed.names_hash == hash_of_names(self.root, dir) {
                return listed;
            }
            self.scanned.files.truncate(files_before);
            self.scanned.refused.truncate(refused_before);
            self.scanned.watched.truncate(watched_before);
        }
        self.list(dir, listing)
    }

    /// Adds the wanted files of a directory to the scan, and its wanted directories to `pending`.
    fn list(&mut self, dir: &[u8], listing: &Listing<'_>) -> Listed {
        let mut names_hash = 0;
        let mut over_limit = 0;
        let mut is_hung = false;
        let mut has_unmatched = false;
        let mut has_rotated = false;
        let root = self.root;
        let result = root.list(dir, |name, entry| {
            names_hash ^= xxh3_64(name);
            let wanted = listing.wants(name);
            if wanted.is_excluded {
                self.note_excluded(dir, name, listing);
            } else if !wanted.file && (!wanted.directory || entry == EntryType::Other) {
                has_unmatched = true;
                has_rotated = has_rotated || listing.before_rotation(name).is_some();
            }
            if wanted.directory && entry != EntryType::Other {
                if self.scanned.watched.len() + self.pending.len() + self.scanned.refused.len() < FOUND_MAX {
                    self.pending.push(join(dir, name));
                } else {
                    over_limit += 1;
                }
            }
            if wanted.file {
                if self.scanned.files.len() + self.scanned.refused.len() < FOUND_MAX {
                    let file = (self.index, join(dir, name));
                    match add_file(self.scanned, self.places, &file) {
                        Ok(()) => {}
                        // This is reported once for the whole directory.
                        Err(Refusal::Hung) => is_hung = true,
                        Err(refusal) => self.scanned.refused.push((file, refusal)),
                    }
                } else {
                    over_limit += 1;
                }
            }
        });
        // After a rotation, a file may be missing until its program writes again.
        if has_unmatched && !has_rotated {
            self.scanned.has_unmatched.insert(self.index);
        }
        Listed { result, names_hash, over_limit, is_hung }
    }

    fn note_excluded(&mut self, dir: &[u8], name: &[u8], listing: &Listing<'_>) {
        // A container whose rotated files are excluded is still wanted.
        let is_rotated = self.places[self.index].is_pods() && listing.depth == POD_DEPTH && !name.ends_with(b".log");
        if !is_rotated && self.scanned.excluded.len() < FOUND_MAX {
            self.scanned.excluded.push((self.index, join(dir, name)));
        }
    }

    /// Adds the problems of a directory to the scan, and has it watched if it could be listed.
    fn report(&mut self, dir: Vec<u8>, listed: &Listed) {
        if listed.over_limit > 0 {
            self.refuse(&dir, Refusal::TooMany(listed.over_limit));
        }
        if listed.is_hung {
            self.refuse(&dir, Refusal::Hung);
        }
        match listed.result {
            Ok(()) => self.scanned.watched.push((self.index, dir)),
            // A directory that disappeared during the scan is not counted as refused.
            Err(Refusal::Gone) => {}
            // `**` passes over symlinks, most of which do not lead to a directory.
            Err(Refusal::Link) if self.places[self.index].patterns().iter().any(Levels::is_recursive) => {}
            Err(refusal) => self.refuse(&dir, refusal),
        }
    }

    fn refuse(&mut self, dir: &[u8], why: Refusal) {
        self.scanned.refused.push(((self.index, dir.to_vec()), why));
    }
}

/// Adds a file to the scan if it still exists. A symlink below a pod root is followed.
fn add_file(scanned: &mut ScanResult, places: &[LogRoot], name: &Name) -> Result<(), Refusal> {
    let (index, path) = name;
    match places[*index].find(*index, path) {
        Ok(found) => {
            scanned.files.extend(found);
            Ok(())
        }
        Err(Refusal::Link) if places[*index].is_pods() => links::follow(places, name, scanned),
        Err(refusal) => Err(refusal),
    }
}

/// Hashes the names in a directory regardless of their order. A directory that cannot be listed counts as empty.
fn hash_of_names(root: &Root, dir: &[u8]) -> u64 {
    let mut names = 0;
    let _ = root.list(dir, |name, _| names ^= xxh3_64(name));
    names
}
