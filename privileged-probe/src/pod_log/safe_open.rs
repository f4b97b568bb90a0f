//! Opens a log file without leaving its root.
//!
//! [`Root::open_file`] resolves paths with `openat2` beneath the root and follows no symlink. It checks the file's type
//! before and after a non-blocking open. Hard links are refused beneath a pod root, but are read among plain files.

use nix::dir::{Dir, Type};
use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2, readlinkat};
use nix::sys::stat::{FileStat, Mode, SFlag, fstat};
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Why a file is not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Refusal {
    /// The path is or contains a symlink.
    Link,
    Fifo,
    Socket,
    Device,
    Directory,
    /// The file has more than one hard link.
    HardLink,
    /// The path leads outside the root.
    Outside,
    Denied,
    /// The file is compressed in a format other than gzip.
    Compression,
    /// A directory exceeds the limit of a scan by this many entries.
    TooMany(usize),
    /// The file disappeared, or the system returned another error.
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
            Refusal::HardLink => "hard_link",
            Refusal::Outside => "outside",
            Refusal::Denied => "denied",
            Refusal::Compression => "compression",
            Refusal::TooMany(_) => "too_many",
            Refusal::Other => "other",
        }
    }
}

#[derive(Debug)]
pub(super) enum OpenResult {
    Open(File, FileStat),
    Refused(Refusal),
    /// The file no longer exists, which is not counted as a refusal.
    Gone,
}

/// A directory that paths cannot escape from.
#[derive(Debug)]
pub(super) struct Root {
    fd: OwnedFd,
}

impl Root {
    /// Opens a root. Symlinks in the root's own path are followed, because the operator configured that path.
    pub(super) fn open(path: &Path) -> io::Result<Root> {
        let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        let fd = nix::fcntl::open(path, flags, Mode::empty())?;
        Ok(Root { fd })
    }

    fn resolve(&self, path: &[u8], flags: OFlag) -> Result<OwnedFd, Errno> {
        let resolve =
            ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS | ResolveFlag::RESOLVE_NO_MAGICLINKS;
        let how = OpenHow::new().flags(flags | OFlag::O_CLOEXEC).resolve(resolve);
        let path = if path.is_empty() { OsStr::new(".") } else { OsStr::from_bytes(path) };
        // EAGAIN means that a directory was renamed during the kernel's path walk, so retry.
        let attempt = || openat2(self.fd.as_fd(), path, how);
        (0..RETRIES).map(|_| attempt()).find(|r| !matches!(r, Err(Errno::EAGAIN))).unwrap_or(Err(Errno::EAGAIN))
    }

    pub(super) fn is_same(&self, other: &Root) -> bool {
        let inode = |root: &Root| fstat(&root.fd).map(|stat| (stat.st_dev, stat.st_ino));
        inode(self) == inode(other)
    }

    pub(super) fn read_link(&self, path: &[u8]) -> Option<OsString> {
        readlinkat(self.resolve(path, OFlag::O_PATH | OFlag::O_NOFOLLOW).ok()?, "").ok()
    }

    /// Calls `each` with every name of a directory beneath the root.
    pub(super) fn list(&self, dir: &[u8], mut each: impl FnMut(&[u8], EntryType)) -> Result<(), Refusal> {
        let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NONBLOCK;
        let fd = self.resolve(dir, flags).map_err(refusal)?;
        let mut dir = Dir::from_fd(fd).map_err(refusal)?;
        for entry in dir.iter() {
            let Ok(entry) = entry else { break };
            let name = entry.file_name().to_bytes();
            if name == b"." || name == b".." {
                continue;
            }
            let kind = match entry.file_type() {
                Some(Type::Directory) => EntryType::Directory,
                None | Some(Type::Symlink) => EntryType::Unknown,
                Some(_) => EntryType::Other,
            };
            each(name, kind);
        }
        Ok(())
    }

    /// Returns the metadata of a path without opening the file, or `None` if it does not exist.
    pub(super) fn stat_beneath(&self, path: &[u8]) -> Result<Option<FileStat>, Refusal> {
        match self.resolve(path, OFlag::O_PATH | OFlag::O_NOFOLLOW) {
            Ok(fd) => fstat(&fd).map(Some).map_err(refusal),
            Err(Errno::ENOENT | Errno::ENOTDIR) => Ok(None),
            Err(e) => Err(refusal(e)),
        }
    }

    /// Opens a regular file beneath the root for reading, without blocking or following symlinks.
    pub(super) fn open_file(&self, path: &[u8], refuse_hard_links: bool) -> OpenResult {
        match self.stat_beneath(path) {
            Ok(Some(stat)) => {
                if let Some(refusal) = reject_reason(&stat, refuse_hard_links) {
                    return OpenResult::Refused(refusal);
                }
            }
            Ok(None) => return OpenResult::Gone,
            Err(refusal) => return OpenResult::Refused(refusal),
        }
        self.open_checked(path, refuse_hard_links)
    }

    /// Performs the second half of [`Root::open_file`], which detects a file that was swapped in after the first check.
    pub(super) fn open_checked(&self, path: &[u8], refuse_hard_links: bool) -> OpenResult {
        let flags = OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_NOFOLLOW | OFlag::O_NOCTTY;
        let fd = match self.resolve(path, flags) {
            Ok(fd) => fd,
            Err(Errno::ENOENT | Errno::ENOTDIR) => return OpenResult::Gone,
            // Opening fails this way for a socket, and for a device without a driver.
            Err(Errno::ENXIO | Errno::ENODEV) => return OpenResult::Refused(Refusal::Device),
            Err(e) => return OpenResult::Refused(refusal(e)),
        };
        match fstat(&fd) {
            Ok(stat) => match reject_reason(&stat, refuse_hard_links) {
                None => OpenResult::Open(File::from(fd), stat),
                Some(refusal) => OpenResult::Refused(refusal),
            },
            Err(e) => OpenResult::Refused(refusal(e)),
        }
    }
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
pub(super) fn reject_reason(stat: &FileStat, refuse_hard_links: bool) -> Option<Refusal> {
    let kind = SFlag::from_bits_truncate(stat.st_mode & SFlag::S_IFMT.bits());
    match kind {
        SFlag::S_IFREG if refuse_hard_links && stat.st_nlink > 1 => Some(Refusal::HardLink),
        SFlag::S_IFREG => None,
        SFlag::S_IFLNK => Some(Refusal::Link),
        SFlag::S_IFIFO => Some(Refusal::Fifo),
        SFlag::S_IFSOCK => Some(Refusal::Socket),
        SFlag::S_IFDIR => Some(Refusal::Directory),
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
        let (good, link, fifo) = (path.with_extension("g"), path.with_extension("l"), path.with_extension("f"));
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
    fn a_swap_between_check_and_open_is_caught_by_the_second_check() {
        let dir = tempfile::tempdir().expect("create the directory");
        let (pods, secret) = (dir.path().join("pods"), dir.path().join("secret"));
        fs::create_dir(&pods).expect("create the root");
        fs::write(&secret, "root:secret\n").expect("write the secret");
        let (root, stop) = (Root::open(&pods).expect("open the root"), AtomicBool::new(false));
        let (mut contents, mut refused) = (std::collections::BTreeSet::new(), 0);
        std::thread::scope(|scope| {
            let swapper = scope.spawn(|| swap(&pods.join("0.log"), &secret, &stop));
            for i in 0..200_000 {
                // Half of the attempts skip the first check, as if the file had been swapped after it.
                match if i % 2 == 0 { root.open_file(b"0.log", true) } else { root.open_checked(b"0.log", true) } {
                    OpenResult::Open(file, _) => _ = contents.insert(io::read_to_string(file).ok()),
                    OpenResult::Refused(_) => refused += 1,
                    OpenResult::Gone => {}
                }
            }
            stop.store(true, Ordering::Relaxed);
            assert!(swapper.join().expect("the thread should not panic") > 100);
        });
        assert_eq!(Vec::from_iter(contents), [Some("honest\n".to_owned())]);
        assert!(refused > 0, "some attempts should be refused");
    }
}
