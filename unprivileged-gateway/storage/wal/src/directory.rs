//! Opens and locks the storage directory.
//!
//! `lock` is held with `flock` and contains its holder's PID. `identity` is a random 128-bit node ID that is generated
//! once, and `epoch` counts starts. Both are replaced atomically and synced before anything is accepted. On a full disk
//! only the identity is required, so the PID and the epoch may not be written.
//!
//! Limitation: `flock` does not work across machines, so only one gateway may use a directory on a shared file system.

use crate::commit::is_full;
use crate::disk::{Disk, RealDisk};
use crate::origin::{Epoch, NodeId};
use crate::volume::{RealVolume, Volume};
use crate::wire::{Put, Take};
use nix::fcntl::{Flock, FlockArg};
use nix::sys::statfs;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The reason why a storage directory cannot be used. The directory is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    /// Another process holds the lock.
    #[error("storage directory {} is in use by process {}; stop it or choose another storage.path", path.display(),
        holder_pid.map_or("(unknown)".to_string(), |p| p.to_string()))]
    InUse {
        path: PathBuf,
        /// The PID in the lock file.
        holder_pid: Option<u32>,
    },
    /// The directory cannot be created or written.
    #[error("cannot write to storage directory {}: {source}; check the disk and the directory's owner and \
        permissions, or choose another storage.path", path.display())]
    Unwritable {
        /// The directory, or a file in it.
        path: PathBuf,
        source: io::Error,
    },
    /// A file in the directory cannot be read.
    #[error("cannot read {}: {source}; check the disk and the file's owner and permissions", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    /// A new directory cannot be created for lack of space.
    #[error("cannot create storage directory {}: {source}; free space or change storage.path", path.display())]
    Full {
        /// The directory, or a file in it.
        path: PathBuf,
        source: io::Error,
    },
    /// The file system does not survive a reboot.
    #[error("storage directory {} is on {fs}, which does not survive a reboot; set storage.path to a directory on a \
        persistent disk", path.display())]
    Volatile { path: PathBuf, fs: &'static str },
    /// A file in the directory is damaged.
    #[error("{} is damaged ({what}); restore it from a backup, or move the directory aside to start with an empty \
        one", path.display())]
    Corrupt { path: PathBuf, what: &'static str },
}

impl DirectoryError {
    fn of_write(path: &Path, source: io::Error) -> DirectoryError {
        let path = path.into();
        if is_full(&source) {
            DirectoryError::Full { path, source }
        } else {
            DirectoryError::Unwritable { path, source }
        }
    }
}

/// Ignores a full disk, for writes that are not required to start.
fn unless_full(written: io::Result<()>) -> io::Result<()> {
    written.or_else(|error| if is_full(&error) { Ok(()) } else { Err(error) })
}

#[derive(Clone, Copy, Debug, Default)]
pub struct DirectoryOptions {
    /// Whether tmpfs and ramfs are accepted, as in tests and demonstrations.
    pub allow_volatile: bool,
}

/// The locked storage directory. The lock is released when it is dropped.
pub struct Directory {
    path: PathBuf,
    node: NodeId,
    epoch: Epoch,
    volume: Arc<dyn Volume>,
    _lock: Option<Flock<File>>,
}

impl std::fmt::Debug for Directory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} of node {}", self.path.display(), self.node)
    }
}

pub(crate) const IDENTITY_MAGIC: [u8; 4] = *b"BHid";
pub(crate) const EPOCH_MAGIC: [u8; 4] = *b"BHep";

impl Directory {
    /// Creates and locks the directory, reads or generates the identity, and increments the epoch. Rejects volatile
    /// file systems.
    pub fn open(path: &Path, random: &mut dyn FnMut() -> u64) -> Result<Directory, DirectoryError> {
        Directory::open_with(path, DirectoryOptions::default(), random)
    }

    /// Like [`Directory::open`], but with options.
    pub fn open_with(
        path: &Path,
        options: DirectoryOptions,
        random: &mut dyn FnMut() -> u64,
    ) -> Result<Directory, DirectoryError> {
        let unwritable = |source| DirectoryError::of_write(path, source);
        RealDisk::open(path).map_err(unwritable)?;
        if let Some(fs) = volatile(path)
            && !options.allow_volatile
        {
            return Err(DirectoryError::Volatile { path: path.into(), fs });
        }

        let lock = take_lock(path)?;
        let node = match load(path, "identity", IDENTITY_MAGIC)? {
            Some(b) => NodeId(b),
            None => {
                let mut id = [0; 16];
                id[..8].copy_from_slice(&random().to_le_bytes());
                id[8..].copy_from_slice(&random().to_le_bytes());
                store(path, "identity", IDENTITY_MAGIC, id).map_err(unwritable)?;
                NodeId(id)
            }
        };

        // A lost counter is harmless, because the random half makes the epoch unique.
        let last = load(path, "epoch", EPOCH_MAGIC).unwrap_or_default().unwrap_or_default();
        let mut t = Take(&last);
        let epoch = Epoch { counter: t.u64().unwrap_or(0).saturating_add(1), random: random() };
        let mut b = [0; 16];
        b[..8].copy_from_slice(&epoch.counter.to_le_bytes());
        b[8..].copy_from_slice(&epoch.random.to_le_bytes());
        unless_full(store(path, "epoch", EPOCH_MAGIC, b)).map_err(unwritable)?;
        Ok(Directory { path: path.into(), node, epoch, volume: Arc::new(RealVolume(path.into())), _lock: Some(lock) })
    }

    /// Returns a directory on a volume that no other process can reach.
    #[cfg(feature = "testing")]
    pub fn simulated(volume: impl Volume, node: NodeId, epoch: Epoch) -> Directory {
        Directory { path: "simulated".into(), node, epoch, volume: Arc::new(volume), _lock: None }
    }

    pub fn volume(&self) -> &Arc<dyn Volume> {
        &self.volume
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
    /// The node ID, which is generated once for this directory.
    pub fn node(&self) -> NodeId {
        self.node
    }
    /// The epoch, generated for this start.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }
    /// Opens the subdirectory of one WAL. On a full disk a new one is created later, with its first file.
    pub fn disk(&self, log: &str) -> io::Result<Arc<dyn Disk>> {
        unless_full(self.volume.create_directory(log))?;
        Ok(self.volume.disk(log))
    }
}

fn take_lock(path: &Path) -> Result<Flock<File>, DirectoryError> {
    let file = path.join("lock");
    let unwritable = |source| DirectoryError::of_write(&file, source);
    let handle =
        OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&file).map_err(unwritable)?;
    match Flock::lock(handle, FlockArg::LockExclusiveNonblock) {
        Ok(lock) => {
            let pid = format!("{}\n", std::process::id());
            // Overwriting needs no new block. If it fails anyway, the previous holder's PID must be removed.
            let written = lock.write_all_at(pid.as_bytes(), 0);
            let length = if written.is_ok() { pid.len() as u64 } else { 0 };
            unless_full(lock.set_len(length).and(written)).map_err(unwritable)?;
            Ok(lock)
        }
        Err((mut handle, nix::errno::Errno::EWOULDBLOCK)) => {
            let mut text = String::new();
            let _ = Read::by_ref(&mut handle).take(32).read_to_string(&mut text);
            Err(DirectoryError::InUse { path: path.into(), holder_pid: text.trim().parse().ok() })
        }
        Err((_, e)) => Err(unwritable(e.into())),
    }
}

/// The name of the file system, if it is memory-backed.
fn volatile(path: &Path) -> Option<&'static str> {
    // The value is from linux/magic.h, because nix has no constant for ramfs.
    const RAMFS_MAGIC: u64 = 0x8584_58f6;
    let kind = statfs::statfs(path).ok()?.filesystem_type();
    if kind == statfs::TMPFS_MAGIC {
        return Some("tmpfs");
    }
    (kind.0 as u64 == RAMFS_MAGIC).then_some("ramfs")
}

/// Reads a file that consists of `magic`, 16 bytes and a CRC32C. Returns `None` if it does not exist.
pub(crate) fn load(path: &Path, name: &'static str, magic: [u8; 4]) -> Result<Option<[u8; 16]>, DirectoryError> {
    let path = path.join(name);
    let b = match std::fs::read(&path) {
        Ok(b) => b,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(DirectoryError::Unreadable { path, source }),
    };
    let whole = b.len() == 24 && b[..4] == magic && crc32c::crc32c(&b[..20]).to_le_bytes() == b[20..];
    match b.get(4..20).and_then(|value| value.try_into().ok()) {
        Some(value) if whole => Ok(Some(value)),
        _ => Err(DirectoryError::Corrupt { path, what: "invalid length, magic number or checksum" }),
    }
}

fn store(path: &Path, name: &str, magic: [u8; 4], value: [u8; 16]) -> io::Result<()> {
    let mut b = Vec::new();
    b.put(&magic);
    b.put(&value);
    b.u32(crc32c::crc32c(&b));
    let temporary = path.join(format!("{name}.tmp"));
    let mut file = File::create(&temporary)?;
    file.write_all(&b)?;
    file.sync_all()?;
    std::fs::rename(&temporary, path.join(name))?;
    File::open(path)?.sync_all()
}

/// These tests depend on the machine's file systems, so the flake does not run them.
#[cfg(test)]
mod this_machine {
    use super::*;

    fn open(path: &Path) -> Result<Directory, DirectoryError> {
        let mut n = 0;
        Directory::open_with(path, DirectoryOptions { allow_volatile: true }, &mut || {
            n += 7;
            n
        })
    }

    #[test]
    fn a_new_directory_is_accessible_to_its_owner_only() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        let directory = open(&path).unwrap();
        directory.disk("logs").unwrap();
        for created in [path.clone(), path.join("logs")] {
            assert_eq!(
                std::fs::metadata(&created).unwrap().permissions().mode() & 0o777,
                0o700,
                "{}",
                created.display()
            );
        }
    }

    #[test]
    fn opening_a_locked_directory_reports_the_holder() {
        let dir = tempfile::tempdir().unwrap();
        let first = open(dir.path()).unwrap();
        let second = open(dir.path()).unwrap_err();
        assert!(second.to_string().contains(&std::process::id().to_string()), "{second}");
        let node = first.node();
        let epoch = first.epoch();
        drop(first);
        let third = open(dir.path()).unwrap();
        assert_eq!(third.node(), node);
        assert_eq!(third.epoch().counter, epoch.counter + 1);
    }

    #[test]
    fn a_damaged_identity_is_reported_and_a_damaged_epoch_is_regenerated() {
        let dir = tempfile::tempdir().unwrap();
        drop(open(dir.path()).unwrap());
        std::fs::write(dir.path().join("epoch"), b"").unwrap();
        assert_eq!(open(dir.path()).unwrap().epoch().counter, 1);
        std::fs::write(dir.path().join("identity"), b"BHid").unwrap();
        let e = open(dir.path()).unwrap_err();
        assert!(matches!(e, DirectoryError::Corrupt { .. }) && e.to_string().contains("identity"), "{e}");
    }

    #[test]
    fn an_unwritable_path_is_reported() {
        let e = open(Path::new("/proc/nowhere/storage")).unwrap_err();
        assert!(matches!(e, DirectoryError::Unwritable { .. }) && e.to_string().contains("/proc/nowhere"), "{e}");
    }

    #[test]
    fn a_memory_backed_file_system_is_rejected() {
        let shm = Path::new("/dev/shm");
        if volatile(shm).is_none() {
            return testkit::skip("a_memory_backed_file_system_is_rejected", "/dev/shm is not a tmpfs");
        }
        let dir = tempfile::tempdir_in(shm).unwrap();
        let e = Directory::open(dir.path(), &mut || 1).unwrap_err();
        assert!(matches!(e, DirectoryError::Volatile { fs: "tmpfs", .. }), "{e}");
    }
}
