//! Opens a log file without leaving its root.
//!
//! [`Root::open_file`] resolves with `openat2` beneath the root and follows no link. It checks the file's type before and after a
//! non-blocking open. Limitation: a hard link among plain files is read; below a pod root a file with a second name is refused.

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
    /// A symbolic link, as the file or on the way to it.
    Link,
    Fifo,
    Socket,
    Device,
    Directory,
    /// The file has a second name.
    HardLink,
    /// The way leads out of the root.
    Outside,
    Denied,
    /// Compressed with something else than gzip.
    Compression,
    /// So many names of a folder are beyond the limit of a scan.
    TooMany(usize),
    /// It vanished, or the system returned another error.
    Other,
}

impl Refusal {
    /// The metric label.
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

/// The result of opening a file.
#[derive(Debug)]
pub(super) enum OpenResult {
    Open(File, FileStat),
    Refused(Refusal),
    /// It is not there any more; nothing to count.
    Gone,
}

/// A directory that paths cannot escape from.
#[derive(Debug)]
pub(super) struct Root {
    fd: OwnedFd,
}

impl Root {
    /// Links in the path of the root itself are followed: the operator wrote it.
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
        // EAGAIN: a directory was renamed during the kernel's path walk, so the call has to be repeated.
        let attempt = || openat2(self.fd.as_fd(), path, how);
        (0..RETRIES).map(|_| attempt()).find(|r| !matches!(r, Err(Errno::EAGAIN))).unwrap_or(Err(Errno::EAGAIN))
    }

    pub(super) fn is_same(&self, other: &Root) -> bool {
        let inode = |root: &Root| fstat(&root.fd).map(|stat| (stat.st_dev, stat.st_ino));
        inode(self) == inode(other)
    }

    /// The text of a link.
    pub(super) fn read_link(&self, path: &[u8]) -> Option<OsString> {
        readlinkat(self.resolve(path, OFlag::O_PATH | OFlag::O_NOFOLLOW).ok()?, "").ok()
    }

    /// Calls `each` with every name of a directory beneath the root.
    pub(super) fn list(&self, dir: &[u8], mut each: impl FnMut(&[u8], Entry)) -> Result<(), Refusal> {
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
                Some(Type::Directory) => Entry::Directory,
                None | Some(Type::Symlink) => Entry::Unknown,
                Some(_) => Entry::Other,
            };
            each(name, kind);
        }
        Ok(())
    }

    /// What is at a path, without opening it. `None`: nothing.
    pub(super) fn stat_beneath(&self, path: &[u8]) -> Result<Option<FileStat>, Refusal> {
        match self.resolve(path, OFlag::O_PATH | OFlag::O_NOFOLLOW) {
            Ok(fd) => fstat(&fd).map(Some).map_err(refusal),
            Err(Errno::ENOENT | Errno::ENOTDIR) => Ok(None),
            Err(e) => Err(refusal(e)),
        }
    }

    /// Opens a regular file beneath the root for reading; never waits, never follows.
    pub(super) fn open_file(&self, path: &[u8], lone: bool) -> OpenResult {
        match self.stat_beneath(path) {
            Ok(Some(stat)) => {
                if let Some(refusal) = reject_reason(&stat, lone) {
                    return OpenResult::Refused(refusal);
                }
            }
            Ok(None) => return OpenResult::Gone,
            Err(refusal) => return OpenResult::Refused(refusal),
        }
        self.open_checked(path, lone)
    }

    /// The second half of [`Root::open_file`]: catches a file that was swapped in after the first check.
    pub(super) fn open_checked(&self, path: &[u8], lone: bool) -> OpenResult {
        let flags = OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_NOFOLLOW | OFlag::O_NOCTTY;
        let fd = match self.resolve(path, flags) {
            Ok(fd) => fd,
            Err(Errno::ENOENT | Errno::ENOTDIR) => return OpenResult::Gone,
            // A socket cannot be opened, nor a device without a driver.
            Err(Errno::ENXIO | Errno::ENODEV) => return OpenResult::Refused(Refusal::Device),
            Err(e) => return OpenResult::Refused(refusal(e)),
        };
        match fstat(&fd) {
            Ok(stat) => match reject_reason(&stat, lone) {
                None => OpenResult::Open(File::from(fd), stat),
                Some(refusal) => OpenResult::Refused(refusal),
            },
            Err(e) => OpenResult::Refused(refusal(e)),
        }
    }
}

/// How often `openat2` is retried after EAGAIN.
const RETRIES: usize = 8;

/// The file type in a directory entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Entry {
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

/// Why a file with this metadata is not read; `None` if it is.
pub(super) fn reject_reason(stat: &FileStat, lone: bool) -> Option<Refusal> {
    let kind = SFlag::from_bits_truncate(stat.st_mode & SFlag::S_IFMT.bits());
    match kind {
        SFlag::S_IFREG if lone && stat.st_nlink > 1 => Some(Refusal::HardLink),
        SFlag::S_IFREG => None,
        SFlag::S_IFLNK => Some(Refusal::Link),
        SFlag::S_IFIFO => Some(Refusal::Fifo),
        SFlag::S_IFSOCK => Some(Refusal::Socket),
        SFlag::S_IFDIR => Some(Refusal::Directory),
        _ => Some(Refusal::Device),
    }
}
