//! A root is a configured directory tree with log files. It decides which names in it are wanted, and looks them up.
//!
//! Variables call a [`LogRoot`] a `place`, to tell it from its open directory, the [`Root`]. A set is a named group of
//! files with common options. A share is a file system that may hang, such as NFS, and is called through an [`Access`].

use super::docker_names;
use super::found::{FOUND_MAX, FoundFile};
use super::glob::{LevelSet, Levels};
use super::identity::{FileLocation, modified_ns};
use super::names::{container_log, file_name, has_other_compression, join};
use super::options::{DOCKER, PODS, PODS_ROOT, SetOptions};
use super::permission;
use super::safe_open::{OpenResult, Refusal, Root, reject_reason};
use super::shares::{Access, Shares, is_hang};
use crate::container_mounts::ContainerRoot;
use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

/// The maximum length of a chain of symlinks.
const LINKS_MAX: usize = 4;
/// The maximum number of directory levels below a root.
pub(super) const DEPTH_MAX: usize = 32;
/// The number of directory levels above a container's files: the pod and the container.
pub(super) const POD_DEPTH: usize = 2;

/// What a root holds.
#[derive(Debug)]
pub(super) enum Kind {
    Pods,
    /// The containers of Docker or Podman ([`super::containers`]).
    Docker(ContainerRoot),
    /// The files of the set `name` that match one of the patterns.
    Files {
        name: String,
        patterns: Vec<Levels>,
    },
    /// The targets of links below a pod root ([`super::links`]). It is not scanned.
    Links,
}

/// The directory tree of one `--log-root`, `--containers` or `--link-root`, or of the patterns of one set that begin
/// alike.
#[derive(Debug)]
pub(super) struct LogRoot {
    pub(super) kind: Kind,
    pub(super) options: SetOptions,
    path: PathBuf,
    /// The open directory, or `None` while it does not exist.
    pub(super) root: Option<Root>,
    /// Whether the last attempt to open the directory timed out.
    pub(super) is_hung: bool,
    /// The error of the last attempt, if it has failed.
    pub(super) open_error: Option<ErrorKind>,
    /// Whether it is normal that the directory does not exist.
    pub(super) is_optional: bool,
    /// Whether it is read only while the gateway wants pods.
    pub(super) is_on_request: bool,
    /// Whether the directory stays closed, because the gateway does not want it now.
    pub(super) is_paused: bool,
    shares: Arc<Shares>,
    /// The access for opening the directory, whose path may lead to a share through a symlink.
    opening: Access,
}

/// Whether a name in a directory is of interest as a file, and as a directory.
#[derive(Clone, Copy, Default)]
pub(super) struct Wanted {
    pub(super) file: bool,
    pub(super) directory: bool,
    /// Whether only an exclusion keeps it from being wanted.
    pub(super) is_excluded: bool,
}

/// A directory with the state of each pattern of its root.
pub(super) struct Listing<'a> {
    place: &'a LogRoot,
    dir: &'a [u8],
    pub(super) depth: usize,
    states: Vec<(&'a Levels, LevelSet)>,
}

impl<'a> Listing<'a> {
    pub(super) fn new(place: &'a LogRoot, dir: &'a [u8]) -> Listing<'a> {
        let depth = if dir.is_empty() { 0 } else { dir.split(|b| *b == b'/').count() };
        let states = place.patterns().iter().map(|levels| (levels, levels.after(dir))).collect();
        Listing { place, dir, depth, states }
    }

    pub(super) fn wants(&self, name: &[u8]) -> Wanted {
        let matched = self.match_name(name);
        let exclude = &self.place.options.exclude;
        let is_match = matched.file || matched.directory;
        if !is_match || exclude.is_empty() {
            return matched;
        }

        let path = self.place.absolute(&join(self.dir, name));
        let path = path.as_os_str().as_bytes();
        let file = matched.file && !self.excludes_file(path);
        let directory = matched.directory && !exclude.iter().any(|exclusion| exclusion.covers_directory(path));
        Wanted { file, directory, is_excluded: file != matched.file || directory != matched.directory }
    }

    /// Returns the wanted name of which this one is made with a suffix such as `.1.gz` or `-20270104`.
    pub(super) fn before_rotation<'n>(&self, name: &'n [u8]) -> Option<&'n [u8]> {
        let begins_suffix =
            |at: &usize| matches!(name[*at], b'.' | b'-') && name.get(at + 1).is_some_and(u8::is_ascii_digit);
        (1..name.len()).filter(begins_suffix).map(|at| &name[..at]).find(|original| self.wants(original).file)
    }

    /// Whether an exclusion covers a file, regardless of the patterns.
    pub(super) fn excludes(&self, name: &[u8]) -> bool {
        self.excludes_file(self.place.absolute(&join(self.dir, name)).as_os_str().as_bytes())
    }

    /// Compares a name with the layout of the container runtime, or with the root's patterns. It ignores exclusions.
    fn match_name(&self, name: &[u8]) -> Wanted {
        let mut wanted = Wanted::default();
        if self.place.is_pods() {
            // A pod directory may begin with a dot. The gateway labels it `invalid`.
            wanted.directory = self.depth < POD_DEPTH;
            wanted.file = !wanted.directory && ipc::container_log_base(name).is_some() && !name.ends_with(b".tmp");
        }
        if self.place.is_docker_or_podman() {
            wanted.directory = docker_names::is_directory(self.depth, name);
            wanted.file = self.depth > 0 && docker_names::log_base(name).is_some();
        }
        for (levels, state) in &self.states {
            let state = levels.step(*state, name);
            wanted.file |= levels.is_match(state);
            wanted.directory |= levels.may_contain(state);
        }

        wanted
    }

    fn excludes_file(&self, path: &[u8]) -> bool {
        let exclude = &self.place.options.exclude;
        if exclude.iter().any(|exclusion| exclusion.covers_file(path)) {
            return true;
        }
        if !self.place.has_containers() {
            return false;
        }
        // The rotated files of a container are skipped together with its live file.
        let live_path = container_log(path);
        exclude.iter().any(|exclusion| exclusion.covers_file(live_path))
    }
}

/// Opens a file that a scan has found. For a symlink it opens the target, which may be in another place.
pub(super) fn open_found(places: &[LogRoot], found: &FoundFile) -> OpenResult {
    let (real_place, real_path) = match &found.target {
        Some((place, path)) => (*place, path),
        None => (found.place, &found.path),
    };
    let Some(root) = &places[real_place].root else { return Ok(None) };
    root.open_file(real_path)
}

impl LogRoot {
    pub(super) fn new(kind: Kind, path: &Path, options: SetOptions, shares: &Arc<Shares>) -> LogRoot {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let opening = shares.new_access();
        let shares = shares.clone();
        // A machine without pods does not have the default root.
        let is_optional = matches!(kind, Kind::Pods) && path == Path::new(PODS_ROOT);
        LogRoot {
            kind,
            options,
            path,
            root: None,
            is_hung: false,
            open_error: None,
            is_optional,
            is_on_request: false,
            is_paused: false,
            shares,
            opening,
        }
    }

    pub(super) fn is_pods(&self) -> bool {
        matches!(self.kind, Kind::Pods)
    }

    pub(super) fn is_docker_or_podman(&self) -> bool {
        matches!(self.kind, Kind::Docker(_))
    }

    /// Returns whether a container runtime writes and rotates the root's files.
    pub(super) fn has_containers(&self) -> bool {
        self.is_pods() || self.is_docker_or_podman()
    }

    pub(super) fn is_link_root(&self) -> bool {
        matches!(self.kind, Kind::Links)
    }

    /// Returns whether the root holds plain files, as opposed to containers' logs.
    pub(super) fn is_plain(&self) -> bool {
        matches!(self.kind, Kind::Files { .. })
    }

    /// Returns the name of the set to which the root's files belong.
    pub(super) fn set(&self) -> Option<&str> {
        match &self.kind {
            Kind::Pods => Some(PODS),
            Kind::Docker(_) => Some(DOCKER),
            Kind::Files { name, .. } => Some(name),
            Kind::Links => None,
        }
    }

    pub(super) fn patterns(&self) -> &[Levels] {
        if let Kind::Files { patterns, .. } = &self.kind { patterns } else { &[] }
    }

    /// Closes the directory and forgets its errors, so that scans neither find nor report anything in it.
    pub(super) fn pause(&mut self) {
        self.is_paused = true;
        self.root = None;
        self.is_hung = false;
        self.open_error = None;
    }

    /// Reopens the root by its path, unless it is paused. Returns whether it is a different directory than before.
    pub(super) fn open(&mut self) -> io::Result<bool> {
        if self.is_paused {
            return Ok(false);
        }

        let path = if let Kind::Docker(root) = &self.kind { root.readable_path() } else { self.path.clone() };
        let shares = self.shares.clone();
        // If the path reaches a share through a symlink, only the real path of the open directory shows which one.
        let previous_access = self.root.as_ref().and_then(|root| shares.of(&root.real_path(b"")));
        let access = shares.of(&path).or(previous_access).unwrap_or_else(|| self.opening.clone());

        let opened = access.run(move || Root::open(&path, shares)).flatten();
        self.is_hung = opened.as_ref().is_err_and(is_hang);
        self.open_error = opened.as_ref().err().map(io::Error::kind);
        match opened {
            Ok(root) => {
                let is_other = self.root.as_ref().is_none_or(|before| !before.is_same(&root));
                self.root = Some(root);
                Ok(is_other)
            }
            Err(e) => {
                // Keep an open root whose path is no longer accessible, unless the directory is gone.
                if matches!(e.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) {
                    self.root = None;
                }
                Err(e)
            }
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the first of the root's patterns, or its path if it has none.
    pub(super) fn first_pattern(&self) -> PathBuf {
        self.absolute(&self.patterns().first().map(Levels::text).unwrap_or_default())
    }

    /// Returns the part of an absolute path below the root, which may be named with or without its symlinks.
    pub(super) fn strip_root<'a>(&self, path: &'a Path) -> Option<&'a Path> {
        path.strip_prefix(&self.path).ok().or_else(|| path.strip_prefix(self.root.as_ref()?.real_path(b"")).ok())
    }

    /// Returns the absolute form of a path that is relative to the root.
    pub(super) fn absolute(&self, dir: &[u8]) -> PathBuf {
        if dir.is_empty() { self.path.clone() } else { self.path.join(OsStr::from_bytes(dir)) }
    }

    /// Returns the path of `name` in `dir` if a scan would look at it.
    pub(super) fn path_if_wanted(&self, dir: &[u8], name: &[u8], is_directory: bool) -> Option<Vec<u8>> {
        let wanted = Listing::new(self, dir).wants(name);
        let is_wanted = if is_directory { wanted.directory } else { wanted.file };
        if is_wanted { Some(join(dir, name)) } else { None }
    }

    pub(super) fn file_path_if_wanted(&self, dir: &[u8], name: &[u8]) -> Option<Vec<u8>> {
        let is_directory = false;
        self.path_if_wanted(dir, name, is_directory)
    }

    pub(super) fn directory_path_if_wanted(&self, dir: &[u8], name: &[u8]) -> Option<Vec<u8>> {
        let is_directory = true;
        self.path_if_wanted(dir, name, is_directory)
    }

    /// Returns the file at `path`, if there is one. `index` is the index of this root.
    pub(super) fn find(&self, index: usize, path: &[u8]) -> Result<Option<FoundFile>, Refusal> {
        let Some(root) = &self.root else { return Ok(None) };
        let mut target: Option<Vec<u8>> = None;
        for _ in 0..=LINKS_MAX {
            let at = target.as_deref().unwrap_or(path);
            let Some(meta) = root.stat_beneath(at)? else { return Ok(None) };
            match reject_reason(&meta) {
                Some(Refusal::Link) if self.is_plain() => target = Some(self.follow(at).ok_or(Refusal::Link)?),
                // A pattern often matches a directory, which is not worth a warning.
                Some(Refusal::Directory) if self.is_plain() => return Ok(None),
                Some(refusal) => return Err(refusal),
                None if has_other_compression(path) => return Err(Refusal::Compression),
                None => {
                    return Ok(Some(FoundFile {
                        place: index,
                        path: path.to_vec(),
                        target: target.map(|target| (index, target)),
                        rotations: 0,
                        location: FileLocation::of(&meta),
                        len: meta.len(),
                        modified: modified_ns(&meta),
                    }));
                }
            }
        }
        Err(Refusal::Link)
    }

    /// Returns a symlink's directory relative to the root, and its absolute target.
    pub(super) fn link_target<'a>(&self, link: &'a [u8]) -> Option<(&'a [u8], PathBuf)> {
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

    fn exclusion_advice(&self) -> String {
        format!(
            "skip it with --exclude {}=PATTERN, or with `exclude` in the probe's file",
            self.set().unwrap_or(super::PODS)
        )
    }

    fn permission_advice(&self, path: &[u8]) -> String {
        let absolute = self.absolute(path);
        let access = match &self.root {
            Some(root) => root.access(path),
            None => self.shares.of(&absolute).unwrap_or_else(|| self.opening.clone()),
        };
        access.run(move || permission::remedy(&absolute)).unwrap_or_else(|_| permission::GENERAL_REMEDY.into())
    }

    /// Returns advice for the operator about a refused path.
    pub(super) fn remedy(&self, path: &[u8], why: Refusal) -> String {
        match why {
            Refusal::Denied if self.is_docker_or_podman() => crate::container_mounts::REMEDY.into(),
            Refusal::Link | Refusal::Outside if self.is_docker_or_podman() => "symlinks are not followed here".into(),
            Refusal::Link | Refusal::Outside => match self.link_target(path) {
                Some((_, target)) if self.is_pods() => format!(
                    "this symlink to {target:?} is not followed; if Docker runs the containers, pass its directory, \
                     such as /var/lib/docker/containers, with --link-root"
                ),
                Some((_, target)) => {
                    format!("this symlink is not followed; exclude it, and use {target:?} in a --files pattern")
                }
                None => {
                    "the path contains a symlink, which is not followed; use its target in a --files pattern".into()
                }
            },
            Refusal::TooMany(names) => format!(
                "this directory exceeds the limit of {FOUND_MAX} files or directories per scan by {names}; \
                 narrow the pattern or remove old files"
            ),
            Refusal::TooDeep => format!("only {DEPTH_MAX} levels of directories are searched; add a longer pattern"),
            Refusal::Binary => self.exclusion_advice(),
            Refusal::Hung => "check the server of the file system; reading continues when it responds".into(),
            Refusal::Compression => {
                "only gzip compression is supported; rotate with gzip, or exclude these files from the pattern".into()
            }
            Refusal::Denied => self.permission_advice(path),
            Refusal::Fifo | Refusal::Socket | Refusal::Device | Refusal::Directory => {
                format!("narrow the pattern, or {}", self.exclusion_advice())
            }
            Refusal::Unreadable => "see the probe's process log for the error, and check the disk".into(),
            Refusal::Unsaved => "make the probe's state directory writable, and free space on its disk".into(),
            Refusal::Gone | Refusal::Other => {
                "the probe retries every few seconds; check the open file limit and the disk".into()
            }
        }
    }
}
