//! Opens the files that a process executes. This is the probe's only use of SYS_PTRACE.
//!
//! Paths are resolved within `/proc/PID/root` (RESOLVE_IN_ROOT). The main executable is opened through `/proc/PID/exe`,
//! which works even after it was deleted. Only regular files of limited size are opened, without blocking. A library
//! below a directory that the probe's user cannot enter is opened through `/proc/PID/cwd` if that leads around the
//! directory. Otherwise it gets no unwind table.

use super::maps::Mapped;
use crate::parser::FILE_BYTES_MAX;
use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use std::ffi::OsStr;
use std::fs::{File, OpenOptions};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// The identity of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct FileIdentity {
    device: u64,
    inode: u64,
    size: u64,
    changed_ns: i128,
}

impl FileIdentity {
    /// The key of the vDSO, which has no inode.
    pub(super) const VDSO: FileIdentity = FileIdentity { device: 0, inode: 0, size: 0, changed_ns: 0 };

    /// Returns the file's size in bytes.
    pub(super) fn size(&self) -> u64 {
        self.size
    }

    fn of(meta: &std::fs::Metadata) -> FileIdentity {
        let changed_ns = i128::from(meta.mtime()) * 1_000_000_000 + i128::from(meta.mtime_nsec());
        FileIdentity { device: meta.dev(), inode: meta.ino(), size: meta.size(), changed_ns }
    }
}

/// The reason why a file was not opened, as a metric label value.
pub(super) type Refused = &'static str;
pub(super) const NO_PERMISSION: Refused = "no_permission";
pub(super) const DELETED: Refused = "deleted";
pub(super) const REPLACED: Refused = "replaced";

/// Opens files within the root directory of one process.
#[derive(Debug)]
pub(super) struct Opener {
    root: File,
    proc: PathBuf,
    exe: Option<PathBuf>,
}

impl Opener {
    /// Fails if the process has exited or SYS_PTRACE is missing.
    pub(super) fn new(proc: &Path) -> Result<Opener, Refused> {
        let root = directory(&proc.join("root"))?;
        Ok(Opener { root, exe: std::fs::read_link(proc.join("exe")).ok(), proc: proc.to_owned() })
    }

    pub(super) fn open(&self, mapped: &Mapped) -> Result<(File, FileIdentity), Refused> {
        let is_exe = self.exe.as_ref().is_some_and(|e| {
            let shown = e.as_os_str().as_bytes();
            shown.strip_suffix(b" (deleted)").unwrap_or(shown) == mapped.path
        });
        let file = if is_exe {
            let flags = (OFlag::O_NONBLOCK | OFlag::O_NOCTTY).bits();
            OpenOptions::new().read(true).custom_flags(flags).open(self.proc.join("exe")).map_err(|e| reason(&e))?
        } else if mapped.deleted {
            return Err(DELETED);
        } else {
            return match self.open_path(&mapped.path) {
                Err(NO_PERMISSION) => self.open_near_cwd(mapped).ok_or(NO_PERMISSION),
                opened => opened.and_then(|(file, key)| same_file(mapped, file, key)),
            };
        };
        regular(file)
    }

    /// Opens a regular file by its path within the process's root.
    pub(super) fn open_path(&self, path: &[u8]) -> Result<(File, FileIdentity), Refused> {
        regular(open_within(&self.root, Path::new(OsStr::from_bytes(path)), READ)?)
    }

    /// Opens a file from the directory that it shares with the working directory, such as a project with its virtual
    /// environment. The process can move at any time, so the result must be the mapped inode.
    fn open_near_cwd(&self, mapped: &Mapped) -> Option<(File, FileIdentity)> {
        let mut link = self.proc.join("cwd");
        let cwd = std::fs::read_link(&link).ok()?;
        let path = Path::new(OsStr::from_bytes(&mapped.path));
        let (up, rest) =
            cwd.ancestors().enumerate().find_map(|(up, above)| Some((up, path.strip_prefix(above).ok()?)))?;
        link.extend(std::iter::repeat_n("..", up));
        let opened = regular(open_within(&directory(&link).ok()?, rest, READ).ok()?).ok();
        opened.filter(|(_, key)| key.inode == mapped.inode)
    }

    /// For a path that cannot be opened, returns the first directory that cannot be entered, or else the path itself.
    pub(super) fn closed_part<'p>(&self, path: &'p Path) -> &'p Path {
        path.ancestors().find(|part| open_within(&self.root, part, OFlag::O_PATH).is_ok()).unwrap_or(path)
    }
}

const READ: OFlag = OFlag::O_RDONLY.union(OFlag::O_NONBLOCK).union(OFlag::O_NOCTTY);

fn directory(path: &Path) -> Result<File, Refused> {
    let flags = (OFlag::O_PATH | OFlag::O_DIRECTORY).bits();
    OpenOptions::new().read(true).custom_flags(flags).open(path).map_err(|e| reason(&e))
}

fn open_within(root: &File, path: &Path, flags: OFlag) -> Result<File, Refused> {
    let resolve = ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS;
    let opened = openat2(root, path, OpenHow::new().flags(flags | OFlag::O_CLOEXEC).resolve(resolve));
    opened.map(File::from).map_err(|e| errno_reason(Some(e)))
}

fn regular(file: File) -> Result<(File, FileIdentity), Refused> {
    let meta = file.metadata().map_err(|e| reason(&e))?;
    if !meta.is_file() {
        return Err("no_regular_file");
    }
    if meta.size() > FILE_BYTES_MAX {
        return Err("too_large");
    }
    Ok((file, FileIdentity::of(&meta)))
}

fn same_file(mapped: &Mapped, file: File, key: FileIdentity) -> Result<(File, FileIdentity), Refused> {
    // A different inode on the same device means that the mapped file was replaced. A different device proves nothing,
    // because overlayfs and btrfs report other device numbers in `stat` than in `/proc/PID/maps`.
    let device = nix::sys::stat::makedev(u64::from(mapped.device.0), u64::from(mapped.device.1));
    if key.device == device && key.inode != mapped.inode { Err(REPLACED) } else { Ok((file, key)) }
}

fn reason(e: &std::io::Error) -> Refused {
    errno_reason(e.raw_os_error().map(Errno::from_raw))
}

fn errno_reason(errno: Option<Errno>) -> Refused {
    match errno {
        Some(Errno::EACCES | Errno::EPERM) => NO_PERMISSION,
        Some(Errno::ENOENT | Errno::ESRCH | Errno::ENOTDIR) => "gone",
        Some(Errno::ELOOP | Errno::EXDEV) => "link",
        _ => "error",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mapped(path: &Path) -> Mapped {
        Mapped {
            start: 1,
            end: 2,
            offset: 0,
            inode: 0,
            device: (0, 0),
            path: path.as_os_str().as_bytes().to_vec(),
            deleted: false,
        }
    }

    #[test]
    fn only_regular_files_are_opened_and_a_pipe_is_not_waited_for() {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let opener = Opener::new(Path::new("/proc/self")).expect("open the root of this process");
        let pipe = dir.path().join("pipe");
        nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).expect("create the FIFO");
        assert_eq!(opener.open(&mapped(&pipe)).unwrap_err(), "no_regular_file");
        assert_eq!(opener.open(&mapped(dir.path())).unwrap_err(), "no_regular_file");
        assert_eq!(opener.open(&mapped(Path::new("/dev/null"))).unwrap_err(), "no_regular_file");
        assert_eq!(opener.open(&mapped(&dir.path().join("nothing"))).unwrap_err(), "gone");
        let file = dir.path().join("file");
        std::fs::write(&file, "x").expect("write the file");
        let (_, first) = opener.open(&mapped(&file)).expect("open the file");
        std::fs::write(&file, "xy").expect("write the file");
        assert_ne!(opener.open(&mapped(&file)).expect("open the file").1, first, "the key should change with the size");
        let exe = std::fs::read_link("/proc/self/exe").expect("read the symlink");
        let (_, key) = opener.open(&mapped(&exe)).expect("open the file");
        assert_eq!(key, FileIdentity::of(&std::fs::metadata("/proc/self/exe").expect("read the file's metadata")));
        let mut gone = mapped(&file);
        gone.deleted = true;
        assert_eq!(opener.open(&gone).unwrap_err(), "deleted");
        let meta = std::fs::metadata(&file).expect("read the file's metadata");
        let mut other = mapped(&file);
        other.device = (nix::sys::stat::major(meta.dev()) as u32, nix::sys::stat::minor(meta.dev()) as u32);
        other.inode = meta.ino() + 1;
        assert_eq!(opener.open(&other).unwrap_err(), "replaced");
    }

    #[test]
    fn a_symlink_is_resolved_within_the_root_of_the_process() {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        std::os::unix::fs::symlink("/etc/hostname", dir.path().join("link")).expect("create the symlink");
        let root =
            OpenOptions::new().read(true).custom_flags(OFlag::O_PATH.bits()).open(dir.path()).expect("open the file");
        let opener = Opener { root, proc: "/proc/self".into(), exe: None };
        assert_eq!(opener.open(&mapped(Path::new("/link"))).unwrap_err(), "gone");
        assert_eq!(opener.open(&mapped(Path::new("/../../../../etc/hostname"))).unwrap_err(), "gone");
    }
}
