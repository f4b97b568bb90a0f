//! Opens a log file without leaving its root.
//!
//! [`Root::open_file`] resolves paths with `openat2` beneath the root and follows no symlink. It checks the file's type
//! before and after a non-blocking open. Every call goes through the [`Access`] of its path, so a network share that
//! hangs yields [`Refusal::Hung`].
//!
//! A file may have other hard links, because AKS gives one to the log of every system pod.

use super::shares::{Access, GuardedFile, Shares};
use nix::dir::{Dir, OwningIter, Type};
use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2, readlinkat};
use nix::sys::stat::Mode;
use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The number of names that one call reads from a directory, so that a large one does not look like a hung share.
const NAMES_AT_ONCE: usize = 256;

/// Why a file is not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Refusal {
    /// The path is or contains a symlink.
    Link,
    Fifo,
    Socket,
    Device,
    Directory,
    /// The path leads outside the root.
    Outside,
    Denied,
    /// The file is compressed in a format other than gzip.
    Compression,
    /// The file is not text.
    Binary,
    /// The file system does not respond.
    Hung,
    /// A directory is nested too deeply.
    TooDeep,
    /// A directory exceeds the limit of a scan by this many entries.
    TooMany(usize),
    /// Reading the open file has failed.
    Unreadable,
    /// The file was rewritten, and its new position cannot be saved.
    Unsaved,
    /// A directory has disappeared since its name was listed.
    Gone,
    /// The system returned another error.
    Other,
}

impl Refusal {
    /// Returns the value of the metric label.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Refusal::Link => "link",
            Refusal::Fifo => "fifo",
            Refusal::Socket => "socket",
            Refusal::Device => "device",
            Refusal::Directory => "directory",
            Refusal::Outside => "outside",
            Refusal::Denied => "denied",
            Refusal::Compression => "compression",
            Refusal::Binary => "binary",
            Refusal::Hung => "not_responding",
            Refusal::TooDeep => "too_deep",
            Refusal::TooMany(_) => "too_many",
            Refusal::Unreadable => "unreadable",
            Refusal::Unsaved => "position_not_saved",
            Refusal::Gone | Refusal::Other => "other",
        }
    }

    /// Returns the reason for the operator, phrased to follow "because".
    pub(super) const fn explanation(self) -> &'static str {
        match self {
            Refusal::Link => "its path has a symlink",
            Refusal::Fifo | Refusal::Socket | Refusal::Device | Refusal::Directory => "it is not a regular file",
            Refusal::Outside => "it leads out of its directory",
            Refusal::Denied => "permission is denied",
            Refusal::Compression => "its compression is not supported",
            Refusal::Binary => "it does not begin with text",
            Refusal::Hung => "its file system does not respond",
            Refusal::TooDeep => "it is nested too deeply",
            Refusal::TooMany(_) => "it has too many entries",
            Refusal::Unreadable => "reading it has failed",
            Refusal::Unsaved => "its position cannot be saved",
            Refusal::Gone | Refusal::Other => "it cannot be opened",
        }
    }
}

/// A directory that paths cannot escape from.
#[derive(Debug)]
pub(super) struct Root {
    fd: Arc<OwnedFd>,
    /// The directory's path without symlinks.
    real_path: PathBuf,
    inode: (u64, u64),
    shares: Arc<Shares>,
    /// The access of the directory itself, which stays on its share even after that is unmounted.
    access: Access,
}

impl Root {
    /// Opens a root, which may block. Symlinks in the root's own path are followed, because the operator configured
    /// that path.
    pub(super) fn open(path: &Path, shares: Arc<Shares>) -> io::Result<Root> {
        let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        let dir = File::from(nix::fcntl::open(path, flags, Mode::empty())?);
        let meta = dir.metadata()?;
        let real_path = match std::fs::read_link(format!("/proc/self/fd/{}", dir.as_raw_fd())) {
            Ok(resolved) if !path.starts_with("/proc/self/fd") => resolved,
            // A detached mount has no other path than that of its descriptor.
            _ => path.to_owned(),
        };
        let access = shares.of(&real_path).unwrap_or_default();
        Ok(Root { fd: Arc::new(dir.into()), real_path, inode: (meta.dev(), meta.ino()), shares, access })
    }

    pub(super) fn is_same(&self, other: &Root) -> bool {
        self.inode == other.inode
    }

    /// Returns the absolute form, without symlinks, of a path beneath the root.
    pub(super) fn real_path(&self, path: &[u8]) -> PathBuf {
        if path.is_empty() { self.real_path.clone() } else { self.real_path.join(OsStr::from_bytes(path)) }
    }

    pub(super) fn access(&self, path: &[u8]) -> Access {
        self.shares.of(&self.real_path(path)).unwrap_or_else(|| self.access.clone())
    }

    /// Makes a call with the root's descriptor and a path beneath it.
    fn call<T: Send + 'static>(
        &self,
        path: &[u8],
        call: impl FnOnce(&OwnedFd, &[u8]) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        let root = self.fd.clone();
        let owned = path.to_vec();
        self.access(path).run(move || call(&root, &owned)).unwrap_or(Err(Refusal::Hung))
    }

    pub(super) fn read_link(&self, path: &[u8]) -> Option<OsString> {
        let read = |root: &OwnedFd, path: &[u8]| {
            resolve(root, path, OFlag::O_PATH | OFlag::O_NOFOLLOW).and_then(|fd| readlinkat(fd, "")).map_err(refusal)
        };
        self.call(path, read).ok()
    }

    /// Calls `each` with every name of a directory beneath the root.
    pub(super) fn list(&self, dir: &[u8], mut each: impl FnMut(&[u8], EntryType)) -> Result<(), Refusal> {
        let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NONBLOCK;
        let (mut names, mut rest) = self.call(dir, move |root, dir| {
            let opened = resolve(root, dir, flags).and_then(Dir::from_fd).map_err(listing_refusal)?;
            next_names(opened.into_iter())
        })?;
        loop {
            for (name, kind) in names.iter().filter(|(name, _)| name != b"." && name != b"..") {
                each(name, *kind);
            }
            let Some(entries) = rest else { return Ok(()) };
            (names, rest) = self.call(dir, move |_, _| next_names(entries))?;
        }
    }

    /// Returns the metadata of a path without opening the file, or `None` if it does not exist.
    pub(super) fn stat_beneath(&self, path: &[u8]) -> Result<Option<Metadata>, Refusal> {
        self.call(path, |root, path| match resolve(root, path, OFlag::O_PATH | OFlag::O_NOFOLLOW) {
            Ok(fd) => File::from(fd).metadata().map(Some).map_err(|_| Refusal::Other),
            Err(Errno::ENOENT | Errno::ENOTDIR) => Ok(None),
            Err(e) => Err(refusal(e)),
        })
    }

    /// Opens a regular file beneath the root for reading, without blocking or following symlinks. Returns `None` if the
    /// file no longer exists.
    pub(super) fn open_file(&self, path: &[u8]) -> OpenResult {
        let Some(meta) = self.stat_beneath(path)? else { return Ok(None) };
        if let Some(refusal) = reject_reason(&meta) {
            return Err(refusal);
        }
        self.open_checked(path)
    }

    /// Performs the second half of [`Root::open_file`], which detects a file that was swapped in after the first check.
    fn open_checked(&self, path: &[u8]) -> OpenResult {
        let opened = self.call(path, move |root, path| {
            let flags = OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_NOFOLLOW | OFlag::O_NOCTTY;
            let file = match resolve(root, path, flags) {
                Ok(fd) => File::from(fd),
                Err(Errno::ENOENT | Errno::ENOTDIR) => return Ok(None),
                // Opening fails this way for a socket, and for a device without a driver.
                Err(Errno::ENXIO | Errno::ENODEV) => return Err(Refusal::Device),
                Err(e) => return Err(refusal(e)),
            };
            let meta = file.metadata().map_err(|_| Refusal::Other)?;
            match reject_reason(&meta) {
                Some(refusal) => Err(refusal),
                None => Ok(Some((file, meta))),
            }
        })?;
        Ok(opened.map(|(file, meta)| (GuardedFile::new(file, self.access(path)), meta)))
    }
}

pub(super) type OpenResult = Result<Option<(GuardedFile, Metadata)>, Refusal>;

fn resolve(root: &OwnedFd, path: &[u8], flags: OFlag) -> Result<OwnedFd, Errno> {
    let resolve = ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS | ResolveFlag::RESOLVE_NO_MAGICLINKS;
    let how = OpenHow::new().flags(flags | OFlag::O_CLOEXEC).resolve(resolve);
    let path = if path.is_empty() { OsStr::new(".") } else { OsStr::from_bytes(path) };
    // EAGAIN means that a directory was renamed during the kernel's path walk, so retry.
    for _ in 0..RETRIES {
        match openat2(root, path, how) {
            Err(Errno::EAGAIN) => {}
            result => return result,
        }
    }
    Err(Errno::EAGAIN)
}

type Names = Vec<(Vec<u8>, EntryType)>;

/// Reads some names of a directory, and returns the directory if it may have more.
fn next_names(mut entries: OwningIter) -> Result<(Names, Option<OwningIter>), Refusal> {
    let mut names = Vec::new();
    for entry in entries.by_ref().take(NAMES_AT_ONCE) {
        let entry = entry.map_err(listing_refusal)?;
        let kind = match entry.file_type() {
            Some(Type::Directory) => EntryType::Directory,
            None | Some(Type::Symlink) => EntryType::Unknown,
            Some(_) => EntryType::Other,
        };
        names.push((entry.file_name().to_bytes().to_vec(), kind));
    }
    let rest = (names.len() == NAMES_AT_ONCE).then_some(entries);
    Ok((names, rest))
}

fn listing_refusal(e: Errno) -> Refusal {
    if matches!(e, Errno::ENOENT | Errno::ENOTDIR) { Refusal::Gone } else { refusal(e) }
}

/// The maximum number of `openat2` attempts while it returns EAGAIN.
const RETRIES: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EntryType {
    Directory,
    Other,
    Unknown,
}

fn refusal(e: Errno) -> Refusal {
    match e {
        Errno::ELOOP => Refusal::Link,
        Errno::EXDEV => Refusal::Outside,
        Errno::EACCES | Errno::EPERM => Refusal::Denied,
        _ => Refusal::Other,
    }
}

/// Returns the reason why a file with this metadata must not be read, if there is one.
pub(super) fn reject_reason(meta: &Metadata) -> Option<Refusal> {
    match meta.file_type() {
        kind if kind.is_file() => None,
        kind if kind.is_symlink() => Some(Refusal::Link),
        kind if kind.is_fifo() => Some(Refusal::Fifo),
        kind if kind.is_socket() => Some(Refusal::Socket),
        kind if kind.is_dir() => Some(Refusal::Directory),
        _ => Some(Refusal::Device),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::unistd::mkfifo;
    use std::fs;
    use std::os::unix::fs::symlink;
    use std::sync::atomic::{AtomicBool, Ordering};

    /// Replaces `path` with a file, a symlink and a FIFO in turn, as fast as possible, until `stop` is set.
    fn swap(path: &Path, secret: &Path, stop: &AtomicBool) -> u64 {
        let good = path.with_extension("g");
        let link = path.with_extension("l");
        let fifo = path.with_extension("f");
        let mut swaps = 0;
        while !stop.load(Ordering::Relaxed) {
            fs::write(&good, "honest\n").expect("write the file");
            fs::rename(&good, path).expect("rename the file");
            symlink(secret, &link).expect("create the symlink");
            fs::rename(&link, path).expect("rename the file");
            mkfifo(&fifo, Mode::S_IRUSR).expect("create the FIFO");
            fs::rename(&fifo, path).expect("rename the file");
            swaps += 3;
        }
        swaps
    }

    #[test]
    #[ignore = "slow"]
    fn a_swap_between_check_and_open_is_caught_by_the_second_check() {
        let dir = tempfile::tempdir().expect("create the directory");
        let pods = dir.path().join("pods");
        let secret = dir.path().join("secret");
        fs::create_dir(&pods).expect("create the root");
        fs::write(&secret, "root:secret\n").expect("write the secret");
        let shares = Shares::start().expect("start the workers");
        let root = Root::open(&pods, shares).expect("open the root");
        let stop = AtomicBool::new(false);
        let mut contents = std::collections::BTreeSet::new();
        let mut refused = 0;
        std::thread::scope(|scope| {
            let swapper = scope.spawn(|| swap(&pods.join("0.log"), &secret, &stop));
            for i in 0..200_000 {
                // Half of the attempts skip the first check, as if the file had been swapped after it.
                match if i % 2 == 0 { root.open_file(b"0.log") } else { root.open_checked(b"0.log") } {
                    Ok(Some((file, _))) => _ = contents.insert(file.call(|file| io::read_to_string(file)).ok()),
                    Err(_) => refused += 1,
                    Ok(None) => {}
                }
            }
            stop.store(true, Ordering::Relaxed);
            assert!(swapper.join().expect("the thread should not panic") > 100);
        });
        assert_eq!(Vec::from_iter(contents), [Some("honest\n".to_owned())]);
        assert!(refused > 0, "some attempts should be refused");
    }
}
