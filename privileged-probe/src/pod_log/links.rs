//! Finds a container's files behind the link that a kubelet on Docker makes.
//!
//! `N.log` is then a symlink to `ID-json.log` in Docker's directory. It is followed only into a `--link-root`, and only
//! to a name that ends in `.log`, because the same directory holds the container's environment. Docker rotates the file
//! to `.1`, `.2` and so on, with `.gz` if it compresses. These files are reported as `N.log.1` and so on. They are
//! found by name, because Docker lets group 0 enter its directories but not list them.

use super::found::{FoundFile, ScanResult};
use super::log_root::LogRoot;
use super::names::Name;
use super::safe_open::Refusal;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path};

/// The maximum number of rotated files of one container.
const ROTATED_MAX: u32 = 1_000;
/// The maximum number of times that one scan looks at files that keep being renamed.
const ATTEMPTS_MAX: usize = 8;

/// Adds the files behind the link `name` to the scan.
pub(super) fn follow(places: &[LogRoot], name: &Name, scanned: &mut ScanResult) -> Result<(), Refusal> {
    let (index, path) = name;
    let (_, target) = places[*index].link_target(path).ok_or(Refusal::Link)?;
    let target = beneath_link_root(places, &target).ok_or(Refusal::Link)?;
    if !path.ends_with(b".log") {
        return Err(Refusal::Link);
    }

    scanned.files.extend(settled_files_of(places, name, &target)?);
    scanned.watched.push(target);
    Ok(())
}

/// Returns the live file `target` and its rotated files, which are reported under `name`.
pub(super) fn settled_files_of(places: &[LogRoot], name: &Name, target: &Name) -> Result<Vec<FoundFile>, Refusal> {
    let mut files = files_of(places, name, target)?;
    // A rotation during the search may hide a file, and the later files would be read before it.
    for _ in 1..ATTEMPTS_MAX {
        let before = std::mem::replace(&mut files, files_of(places, name, target)?);
        if before.iter().map(|found| found.location).eq(files.iter().map(|found| found.location)) {
            break;
        }
    }
    Ok(files)
}

fn beneath_link_root(places: &[LogRoot], target: &Path) -> Option<Name> {
    places.iter().enumerate().filter(|(_, place)| place.is_link_root()).find_map(|(index, place)| {
        let beneath = place.strip_root(target)?;
        let stays = beneath.components().all(|part| matches!(part, Component::Normal(_)));
        let path = beneath.as_os_str().as_bytes();
        (stays && path.ends_with(b".log")).then(|| (index, path.to_vec()))
    })
}

/// Returns the live file and the rotated ones, newest first.
fn files_of(places: &[LogRoot], link: &Name, target: &Name) -> Result<Vec<FoundFile>, Refusal> {
    let find = |suffix: &str, rotations| find_with_suffix(places, link, target, suffix, rotations);
    let mut files = Vec::from_iter(find("", 0)?);
    for number in 1..=ROTATED_MAX {
        // Docker writes an archive in place, and removes the plain file once the archive is complete.
        match find(&format!(".{number}"), number)? {
            Some(plain) => files.push(plain),
            None => files.extend(find(&format!(".{number}.gz"), number)?),
        }
        // One number is missing while the files are renamed, so only two missing ones end the search.
        let last_found = files.last().map_or(0, |found| found.rotations);
        if number >= last_found + 2 {
            break;
        }
    }
    Ok(files)
}

/// Looks up the target's path with `suffix`, and reports that file under the link's path with the same suffix.
fn find_with_suffix(
    places: &[LogRoot],
    (link_root, link_path): &Name,
    (target_root, target_path): &Name,
    suffix: &str,
    rotations: u32,
) -> Result<Option<FoundFile>, Refusal> {
    let with_suffix = |path: &[u8]| [path, suffix.as_bytes()].concat();
    let Some(found) = places[*target_root].find(*target_root, &with_suffix(target_path))? else { return Ok(None) };
    let target = Some((*target_root, found.path));
    Ok(Some(FoundFile { place: *link_root, path: with_suffix(link_path), target, rotations, ..found }))
}
