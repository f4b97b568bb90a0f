//! Finds the log files of Docker and Podman below a `--containers` directory, and gets the details of their containers.
//!
//! Docker writes `ID/ID-json.log` and Podman `ID/userdata/ctr.log`; both may have rotated files. The file that
//! describes a container is passed to the parser sandbox unread ([`crate::container_details`]), and again whenever it
//! has changed. The last known details stay in use if that file disappears or cannot be read.
//!
//! `places` are the configured directories, and `root` is the open descriptor of one. A [`Name`] is an index into
//! `places` with a path below that directory.

use super::docker_names::{DOCKER_LOG, PODMAN_DIR, PODMAN_LOG};
use super::found::{FOUND_MAX, ScanResult};
use super::identity::{FileLocation, modified_ns};
use super::links;
use super::log_root::LogRoot;
use super::names::{Name, join, top_level};
use super::safe_open::{Refusal, Root};
use crate::container_details::REPLY_BYTES_MAX;
use crate::parser_sandbox::Sandbox;
use ipc::Container;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::{ErrorKind, Read};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The relative path of the `--containers` directory itself.
const TOP_DIR: &[u8] = b"";
const DOCKER_CONFIG: &[u8] = b"config.v2.json";
/// Podman lists the containers that were started with `--rm` in the second file.
const PODMAN_LISTS: [&[u8]; 2] = [b"containers.json", b"volatile-containers.json"];
/// No log file is read during the wait for a reply, which usually takes a few milliseconds.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// The time for which the sandbox is not asked after it has failed to reply.
const PAUSE_AFTER_TIMEOUT: Duration = Duration::from_secs(20);

/// Adds the files of all containers below `places[index]` to the scan.
pub(super) fn scan(scanned: &mut ScanResult, places: &[LogRoot], index: usize, root: &Root) {
    let place = &places[index];
    let mut ids = Vec::new();
    let mut over_limit = 0;
    let listed = root.list(TOP_DIR, |name, _| match place.directory_path_if_wanted(TOP_DIR, name) {
        Some(id) if ids.len() < FOUND_MAX => ids.push(id),
        Some(_) => over_limit += 1,
        None => {}
    });
    match listed {
        Ok(()) => scanned.watched.push((index, TOP_DIR.to_vec())),
        Err(refusal) => scanned.refused.push(((index, TOP_DIR.to_vec()), refusal)),
    }

    for id in ids {
        if scanned.files.len() + scanned.refused.len() >= FOUND_MAX {
            over_limit += 1;
            continue;
        }
        scan_container(scanned, places, index, root, &id);
    }
    if over_limit > 0 {
        scanned.refused.push(((index, TOP_DIR.to_vec()), Refusal::TooMany(over_limit)));
    }
}

/// Adds the files of the container `id` to the scan, and has their directory watched.
fn scan_container(scanned: &mut ScanResult, places: &[LogRoot], index: usize, root: &Root, id: &[u8]) {
    let podman_dir = join(id, PODMAN_DIR);
    let (dir, live_name) = match root.stat_beneath(&podman_dir) {
        Ok(Some(_)) => (podman_dir, PODMAN_LOG.to_vec()),
        _ => (id.to_vec(), [id, DOCKER_LOG].concat()),
    };
    if let Some(live_path) = places[index].file_path_if_wanted(&dir, &live_name) {
        let live = (index, live_path);
        // Add the live file and its rotated ones. There is no symlink, so the reported name is also the target.
        match links::settled_files_of(places, &live, &live) {
            Ok(files) => scanned.files.extend(files),
            Err(refusal) => scanned.refused.push((live, refusal)),
        }
    }
    scanned.watched.push((index, dir));
}

/// Returns the paths of the files that may describe the container `id`, whose log file is at `log_path`.
fn describing_files(log_path: &[u8], id: &str) -> Vec<Vec<u8>> {
    let is_podman = log_path[id.len()..].starts_with(&[b"/", PODMAN_DIR].concat());
    if is_podman { PODMAN_LISTS.map(<[u8]>::to_vec).into() } else { vec![join(top_level(log_path), DOCKER_CONFIG)] }
}

/// The location, size and modification time of a file.
type Version = (FileLocation, u64, i128);

/// Returns `None` if the file is missing or inaccessible.
fn version_of(root: &Root, path: &[u8]) -> Option<Version> {
    let meta = root.stat_beneath(path).ok().flatten()?;
    Some((FileLocation::of(&meta), meta.len(), modified_ns(&meta)))
}

#[derive(Default)]
struct Known {
    details: String,
    /// The versions of the files from which `details` was last read, or `None` before the first attempt.
    read_from: Option<Vec<Option<Version>>>,
}

/// The sandbox could not be asked, or has not replied in time.
struct NoReply;

/// The details of the containers that have an open file, by root and ID.
pub(super) struct Descriptions {
    sandbox: Arc<dyn Sandbox>,
    known: HashMap<Name, Known>,
    paused_until: Option<Instant>,
    /// The number of containers whose details could not be read.
    pub(super) unreadable: u64,
}

impl Descriptions {
    pub(super) fn new(sandbox: Arc<dyn Sandbox>) -> Descriptions {
        Descriptions { sandbox, known: HashMap::new(), paused_until: None, unreadable: 0 }
    }

    /// Returns the container of the log file at `path` as it is now, or `None` if it is not Docker's or Podman's.
    pub(super) fn of(&mut self, places: &[LogRoot], index: usize, path: &[u8]) -> Option<Container> {
        let place = &places[index];
        if !place.is_docker_or_podman() {
            return None;
        }

        let key = (index, top_level(path).to_vec());
        let id = String::from_utf8_lossy(top_level(path)).into_owned();
        let mut known = self.known.remove(&key).unwrap_or_default();
        if let Some(root) = &place.root
            && self.paused_until.is_none_or(|at| at <= Instant::now())
        {
            let sources = describing_files(path, &id);
            self.refresh(&mut known, root, &sources, &id);
        }
        let details = known.details.clone();
        self.known.insert(key, known);
        Some(Container { id, details })
    }

    /// Reads and caches the details that [`Descriptions::of`] would return.
    pub(super) fn prefetch(&mut self, places: &[LogRoot], index: usize, path: &[u8]) {
        self.of(places, index, path);
    }

    /// Reads the details again if one of the files `sources` has changed.
    fn refresh(&mut self, known: &mut Known, root: &Root, sources: &[Vec<u8>], id: &str) {
        let versions: Vec<Option<Version>> = sources.iter().map(|path| version_of(root, path)).collect();
        if known.read_from.as_ref() == Some(&versions) {
            return;
        }

        let Ok(found) = self.ask_sandbox(root, sources, id) else {
            tracing::warn!(id, "the parser sandbox has not returned the details of a container; retrying later");
            self.paused_until = Some(Instant::now() + PAUSE_AFTER_TIMEOUT);
            return;
        };

        // Only a failure of the first attempt is reported.
        if found.is_none() && known.read_from.is_none() {
            self.unreadable += 1;
            let file = root.real_path(&sources[0]);
            let remedy = crate::container_mounts::REMEDY;
            tracing::warn!(id, ?file, remedy, "cannot read the details of a container; it is named by its ID");
        }
        if let Some(details) = found {
            known.details = details;
        }
        known.read_from = Some(versions);
    }

    /// Returns the details from the first of the files `sources` that has them.
    fn ask_sandbox(&self, root: &Root, sources: &[Vec<u8>], id: &str) -> Result<Option<String>, NoReply> {
        for path in sources {
            let Ok(Some((file, _))) = root.open_file(path) else { continue };
            let descriptor = file.descriptor().map_err(|_| NoReply)?;
            let pipe = self.sandbox.describe_container(descriptor, id).map_err(|_| NoReply)?;
            let reply = read_reply(&pipe).ok_or(NoReply)?;
            if let Ok(details) = String::from_utf8(reply)
                && (1..=REPLY_BYTES_MAX).contains(&details.len())
            {
                return Ok(Some(details));
            }
        }
        Ok(None)
    }

    /// Forgets the containers to which none of these pairs of a root and a path belongs.
    pub(super) fn retain<'a>(&mut self, files: impl Iterator<Item = (usize, &'a [u8])>) {
        if !self.known.is_empty() {
            let used: HashSet<(usize, &[u8])> = files.map(|(index, path)| (index, top_level(path))).collect();
            self.known.retain(|(index, id), _| used.contains(&(*index, &id[..])));
        }
    }
}

/// Returns the reply, or one byte more than its maximum size. Returns `None` if it does not end in time.
fn read_reply(pipe: &File) -> Option<Vec<u8>> {
    let mut reply = Vec::new();
    let deadline = Instant::now() + REPLY_TIMEOUT;
    loop {
        match pipe.take((REPLY_BYTES_MAX + 1 - reply.len()) as u64).read_to_end(&mut reply) {
            Err(e) if e.kind() == ErrorKind::WouldBlock => {}
            done => return done.ok().map(|_| reply),
        }
        let left = PollTimeout::try_from(deadline.checked_duration_since(Instant::now())?).ok()?;
        // The next read shows whether anything has arrived.
        let _ = poll(&mut [PollFd::new(pipe.as_fd(), PollFlags::POLLIN)], left);
    }
}
