//! Finds log files by scanning the directories of all roots.
//!
//! A scan opens only directories, and treats names as bytes. Names that match no pattern use no memory and do not count
//! towards a limit.

use super::glob::{Glob, fits};
use super::names::{file_name, has_other_compression};
use super::open_files::Name;
use super::safe_open::{EntryType, Refusal, Root, reject_reason};
use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use xxhash_rust::xxh3::xxh3_64;

/// The maximum number of files in one scan, and also of directories.
pub(super) const FOUND_MAX: usize = 65_536;
/// The maximum length of a chain of symlinks.
const LINKS_MAX: usize = 4;
/// The maximum number of times that one scan lists a container directory that keeps changing.
const LISTINGS_MAX: usize = 8;

/// The directory tree of one `--log-root` or `--files` flag.
#[derive(Debug)]
pub(super) struct LogRoot {
    /// The NAME of `--files`, or `None` for pod logs.
    pub(super) name: Option<String>,
    path: PathBuf,
    levels: Vec<Vec<u8>>,
    /// The open directory, or `None` while it does not exist.
    pub(super) root: Option<Root>,
}

#[derive(Clone, Debug)]
pub(super) struct FoundFile {
    pub(super) place: usize,
    /// The path relative to the root.
    pub(super) path: Vec<u8>,
    /// The target relative to the root, if the path is a symlink.
    pub(super) target: Option<Vec<u8>>,
    pub(super) device: u64,
    pub(super) inode: u64,
    pub(super) size: u64,
    /// The modification time in Unix nanoseconds.
    pub(super) changed: i128,
}

#[derive(Debug, Default)]
pub(super) struct ScanResult {
    pub(super) files: Vec<FoundFile>,
    /// The directories to watch for changes.
    pub(super) dirs: Vec<Name>,
    /// The paths that are not read, each with the reason.
    pub(super) refused: Vec<(Name, Refusal)>,
}

impl LogRoot {
    pub(super) fn pods(path: &Path) -> LogRoot {
        let levels = vec![b"*".to_vec(), b"*".to_vec(), b"*".to_vec()];
        LogRoot { name: None, path: path.to_owned(), levels, root: None }
    }

    pub(super) fn files(name: &str, glob: Glob) -> LogRoot {
        LogRoot { name: Some(name.to_owned()), path: glob.root, levels: glob.levels, root: None }
    }

    pub(super) fn is_pods(&self) -> bool {
        self.name.is_none()
    }

    /// Reopens the root by its path. Returns whether it is a different directory than before.
    pub(super) fn open(&mut self) -> io::Result<bool> {
        match Root::open(&self.path) {
            Ok(root) => {
                let is_other = self.root.as_ref().is_none_or(|before| !before.is_same(&root));
                self.root = Some(root);
                Ok(is_other)
            }
            Err(e) => {
                // Keep a root that was opened with the startup privileges, even if its path is no longer accessible.
                self.root.take_if(|_| matches!(e.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory));
                Err(e)
            }
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the absolute form of a path that is relative to the root.
    pub(super) fn absolute(&self, dir: &[u8]) -> PathBuf {
        if dir.is_empty() { self.path.clone() } else { self.path.join(OsStr::from_bytes(dir)) }
    }

    /// Returns the path of `name` in `dir` if it matches the pattern.
    pub(super) fn wanted(&self, dir: &[u8], name: &[u8]) -> Option<Vec<u8>> {
        let level = if dir.is_empty() { 0 } else { dir.split(|b| *b == b'/').count() };
        self.wants(level, name).then(|| join(dir, name))
    }

    /// Returns the file at `path`, if there is one. `index` is the index of this root.
    pub(super) fn find(&self, index: usize, path: &[u8]) -> Result<Option<FoundFile>, Refusal> {
        let Some(root) = &self.root else { return Ok(None) };
        let mut target: Option<Vec<u8>> = None;
        for _ in 0..=LINKS_MAX {
            let at = target.as_deref().unwrap_or(path);
            let Some(stat) = root.stat_beneath(at)? else { return Ok(None) };
            match reject_reason(&stat, self.is_pods()) {
                Some(Refusal::Link) if !self.is_pods() => target = Some(self.follow(at).ok_or(Refusal::Link)?),
                // A pattern often matches a directory, which is not worth a warning.
                Some(Refusal::Directory) if !self.is_pods() => return Ok(None),
                Some(refusal) => return Err(refusal),
                None if has_other_compression(path) => return Err(Refusal::Compression),
                None => {
                    let changed = i128::from(stat.st_mtime) * 1_000_000_000 + i128::from(stat.st_mtime_nsec);
                    let (device, inode, size) = (stat.st_dev, stat.st_ino, u64::try_from(stat.st_size).unwrap_or(0));
                    return Ok(Some(FoundFile {
                        place: index,
                        path: path.to_vec(),
                        target,
                        device,
                        inode,
                        size,
                        changed,
                    }));
                }
            }
        }
        Err(Refusal::Link)
    }

    /// Returns a symlink's directory relative to the root, and its absolute target.
    fn link_target<'a>(&self, link: &'a [u8]) -> Option<(&'a [u8], PathBuf)> {
        let dir = &link[..(link.len() - file_name(link).len()).saturating_sub(1)];
        Some((dir, self.absolute(dir).join(self.root.as_ref()?.read_link(link)?)))
    }

    /// Returns a symlink's target if it is beneath the symlink's directory. This is safe because a user who can create
    /// the symlink can also rename the target.
    fn follow(&self, link: &[u8]) -> Option<Vec<u8>> {
        let (dir, target) = self.link_target(link)?;
        let beneath = target.strip_prefix(self.absolute(dir)).ok()?;
        let stays = beneath.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
        stays.then(|| join(dir, beneath.as_os_str().as_bytes()))
    }

    /// Returns advice for the operator about a refused path.
    pub(super) fn remedy(&self, path: &[u8], why: Refusal) -> String {
        match why {
            Refusal::Link | Refusal::Outside => match self.link_target(path) {
                Some((_, target)) => {
                    format!("this symlink is not followed; use its target {target:?} in a --files pattern")
                }
                None => {
                    "the path contains a symlink, which is not followed; use its target in a --files pattern".into()
                }
            },
            Refusal::TooMany(names) => format!(
                "this directory exceeds the limit of {FOUND_MAX} files or directories per scan by {names}; \
                 narrow the pattern or remove old files"
            ),
            Refusal::Compression => {
                "only gzip compression is supported; rotate with gzip, or exclude these files from the pattern".into()
            }
            Refusal::Denied => "grant read permission to the probe's user or one of its groups".into(),
            Refusal::HardLink => "a container log must not have hard links; remove the other links".into(),
            Refusal::Fifo | Refusal::Socket | Refusal::Device | Refusal::Directory => {
                "only regular files are read".into()
            }
            Refusal::Other => "the probe retries every few seconds; check the open file limit and the disk".into(),
        }
    }

    fn wants(&self, level: usize, name: &[u8]) -> bool {
        let Some(pattern) = self.levels.get(level) else { return false };
        match (self.is_pods(), level + 1 == self.levels.len()) {
            (true, true) => ipc::container_log_base(name).is_some() && !name.ends_with(b".tmp"),
            // A pod directory may begin with a dot. The gateway labels it `invalid`.
            (true, false) => true,
            (false, _) => fits(pattern, name),
        }
    }
}

/// Scans all roots that are open.
pub(super) fn scan(places: &[LogRoot]) -> ScanResult {
    let mut scanned = ScanResult::default();
    for (i, place) in places.iter().enumerate() {
        if place.root.is_some() {
            walk(&mut scanned, i, place);
        }
    }
    scanned
}

fn walk(scanned: &mut ScanResult, index: usize, place: &LogRoot) {
    let Some(root) = &place.root else { return };
    let mut dirs: Vec<(Vec<u8>, usize)> = vec![(Vec::new(), 0)];
    let mut listings = 1;
    while let Some((dir, level)) = dirs.pop() {
        let is_last = level + 1 == place.levels.len();
        let (mut beyond, mut names) = (0, 0);
        let before = (scanned.files.len(), scanned.refused.len());
        let listed = root.list(&dir, |name, entry| {
            names ^= xxh3_64(name);
            if !place.wants(level, name) || !is_last && entry == EntryType::Other {
                return;
            }
            let found = if is_last { scanned.files.len() } else { scanned.dirs.len() + dirs.len() };
            if found + scanned.refused.len() >= FOUND_MAX {
                beyond += 1;
                return;
            }
            let path = join(&dir, name);
            match is_last.then(|| place.find(index, &path)) {
                None => dirs.push((path, level + 1)),
                Some(Ok(found)) => scanned.files.extend(found),
                Some(Err(refusal)) => scanned.refused.push(((index, path), refusal)),
            }
        });
        if is_last && place.is_pods() && listings < LISTINGS_MAX && names != hash_of_names(root, &dir) {
            // A rotation between listing and `stat` hides a file, and the later files would be read before it. List
            // again.
            scanned.files.truncate(before.0);
            scanned.refused.truncate(before.1);
            dirs.push((dir, level));
            listings += 1;
            continue;
        }
        listings = 1;
        if beyond > 0 {
            scanned.refused.push(((index, dir.clone()), Refusal::TooMany(beyond)));
        }
        match listed {
            Ok(()) => scanned.dirs.push((index, dir)),
            // A directory that disappeared during the scan is not counted as refused.
            Err(Refusal::Other) => {}
            Err(refusal) => scanned.refused.push(((index, dir), refusal)),
        }
    }
}

/// Hashes the names in a directory regardless of their order. A directory that cannot be listed counts as empty.
fn hash_of_names(root: &Root, dir: &[u8]) -> u64 {
    let mut names = 0;
    let _ = root.list(dir, |name, _| names ^= xxh3_64(name));
    names
}

fn join(dir: &[u8], name: &[u8]) -> Vec<u8> {
    if dir.is_empty() { name.to_vec() } else { [dir, b"/", name].concat() }
}
