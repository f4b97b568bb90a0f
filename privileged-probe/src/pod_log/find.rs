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
            Some(root) if place.is_docker() => containers::scan(&mut scanned, places, index, root),
            Some(root) if !place.is_link_root() => walk(&mut scanned, places, index, root),
            None if place.is_hung => scanned.refused.push(((index, Vec::new()), Refusal::Hung)),
            _ => {}
        }
    }
    scanned
}

fn walk(scanned: &mut ScanResult, places: &[LogRoot], index: usize, root: &Root) {
    let place = &places[index];
    let mut dirs: Vec<Vec<u8>> = vec![Vec::new()];
    let mut listings = 1;
    while let Some(dir) = dirs.pop() {
        let listing = Listing::new(place, &dir);
        if listing.depth > DEPTH_MAX {
            scanned.refused.push(((index, dir.clone()), Refusal::TooDeep));
            continue;
        }
        let mut beyond = 0;
        let mut names = 0;
        let mut is_hung = false;
        let before = (scanned.files.len(), scanned.refused.len(), scanned.watched.len());
        let listed = root.list(&dir, |name, entry| {
            names ^= xxh3_64(name);
            let wanted = listing.wants(name);
            if wanted.directory && entry != EntryType::Other {
                if scanned.watched.len() + dirs.len() + scanned.refused.len() < FOUND_MAX {
                    dirs.push(join(&dir, name))
                } else {
                    beyond += 1;
                }
            }
            if wanted.file && scanned.files.len() + scanned.refused.len() >= FOUND_MAX {
                beyond += 1;
            } else if wanted.file {
                is_hung |= add_file(scanned, places, (index, join(&dir, name))).is_err();
            }
        });
        let is_container = place.is_pods() && listing.depth == POD_DEPTH;
        if is_container && listings < LISTINGS_MAX && names != hash_of_names(root, &dir) {
            // A rotation between listing and `stat` hides a file, and the later files would be read before it. List
            // again.
            scanned.files.truncate(before.0);
            scanned.refused.truncate(before.1);
            scanned.watched.truncate(before.2);
            dirs.push(dir);
            listings += 1;
            continue;
        }
        listings = 1;
        if beyond > 0 {
            scanned.refused.push(((index, dir.clone()), Refusal::TooMany(beyond)));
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
    let added = match places[name.0].find(name.0, &name.1) {
        Err(Refusal::Link) if places[name.0].is_pods() => links::follow(places, &name, scanned),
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
