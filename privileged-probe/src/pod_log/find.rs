//! Finds log files by scanning the directories of all roots.
//!
//! A scan opens only directories, and treats names as bytes. Names that match no pattern use no memory and do not count
//! towards a limit.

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
            Some(root) if !place.is_link_root() => walk(&mut scanned, places, index, root),
            None if place.is_hung => scanned.refused.push(((index, Vec::new()), Refusal::Hung)),
            _ => {}
        }
    }
    scanned
}

/// Adds the wanted files and directories below `places[index]` to the scan. `root` is its open directory.
fn walk(scanned: &mut ScanResult, places: &[LogRoot], index: usize, root: &Root) {
    let place = &places[index];
    // The directories that remain to be listed. The empty path is the root itself.
    let mut dirs: Vec<Vec<u8>> = vec![Vec::new()];
    let mut attempts = 1;
    while let Some(dir) = dirs.pop() {
        let listing = Listing::new(place, &dir);
        if listing.depth > DEPTH_MAX {
            scanned.refused.push(((index, dir.clone()), Refusal::TooDeep));
            continue;
        }

        let mut over_limit = 0;
        let mut names_hash = 0;
        let mut is_hung = false;
        let files_before = scanned.files.len();
        let refused_before = scanned.refused.len();
        let watched_before = scanned.watched.len();
        let listed = root.list(&dir, |name, entry| {
            names_hash ^= xxh3_64(name);
            let wanted = listing.wants(name);
            if wanted.directory && entry != EntryType::Other {
                if scanned.watched.len() + dirs.len() + scanned.refused.len() < FOUND_MAX {
                    dirs.push(join(&dir, name))
                } else {
                    over_limit += 1;
                }
            }
            if wanted.file && scanned.files.len() + scanned.refused.len() >= FOUND_MAX {
                over_limit += 1;
            } else if wanted.file {
                is_hung |= add_file(scanned, places, (index, join(&dir, name))).is_err();
            }
        });

        let is_container = place.is_pods() && listing.depth == POD_DEPTH;
        if is_container && attempts < LISTINGS_MAX && names_hash != hash_of_names(root, &dir) {
            // A rotation between listing and `stat` hides a file, and the later files would be read before it. List
            // again.
            scanned.files.truncate(files_before);
            scanned.refused.truncate(refused_before);
            scanned.watched.truncate(watched_before);
            dirs.push(dir);
            attempts += 1;
            continue;
        }
        attempts = 1;

        if over_limit > 0 {
            scanned.refused.push(((index, dir.clone()), Refusal::TooMany(over_limit)));
        }
        if is_hung {
            scanned.refused.push(((index, dir.clone()), Refusal::Hung));
        }
        match listed {
            Ok(()) => scanned.watched.push((index, dir)),
            // A directory that disappeared during the scan is not counted as refused.
            Err(Refusal::Other) => {}
            // `**` passes over symlinks, most of which do not lead to a directory.
            Err(Refusal::Link) if place.patterns().iter().any(Levels::is_recursive) => {}
            Err(refusal) => scanned.refused.push(((index, dir), refusal)),
        }
    }
}

/// Adds a file or its refusal to the scan. Fails if its share hangs, which is reported once for the whole directory.
fn add_file(scanned: &mut ScanResult, places: &[LogRoot], name: Name) -> Result<(), Refusal> {
    let (index, path) = &name;
    let added = match places[*index].find(*index, path) {
        Err(Refusal::Link) if places[*index].is_pods() => links::follow(places, &name, scanned),
        found => found.map(|found| scanned.files.extend(found)),
    };
    match added {
        Ok(()) | Err(Refusal::Hung) => added,
        Err(refusal) => {
            scanned.refused.push((name, refusal));
            Ok(())
        }
    }
}

/// Hashes the names in a directory regardless of their order. A directory that cannot be listed counts as empty.
fn hash_of_names(root: &Root, dir: &[u8]) -> u64 {
    let mut names = 0;
    let _ = root.list(dir, |name, _| names ^= xxh3_64(name));
    names
}
