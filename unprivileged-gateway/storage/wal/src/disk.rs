//! The WAL's interface to the disk: one flat directory of files that are read, written and synced.
//!
//! [`RealDisk`] uses the operating system; tests use a simulated one. Nothing is durable before `sync_data` (bytes) and
//! `sync_dir` (names), even if it was written with direct I/O.

use crate::page_cache::ReadPages;
use nix::fcntl::{FallocateFlags, FcntlArg, OFlag, PosixFadviseAdvice, fallocate, fcntl};
use parking_lot::Mutex;
use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// Direct I/O needs offsets, lengths and addresses that are multiples of the device's block size, and so of this.
pub(crate) const BLOCK_BYTES: usize = 4096;

/// A flat directory of files.
pub trait Disk: Send + Sync + 'static {
    /// Returns the names of all files, in no particular order.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Creates an empty file, truncating an existing one. The name is durable only after [`Disk::sync_dir`].
    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;
    /// Opens an existing file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;
    fn contains(&self, name: &str) -> io::Result<bool> {
        Ok(self.list()?.iter().any(|known| known == name))
    }
    /// Renames a file atomically. The change is durable after [`Disk::sync_dir`].
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file. The change is durable after [`Disk::sync_dir`].
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes all earlier creations, renames and removals durable.
    fn sync_dir(&self) -> io::Result<()>;
}

pub trait DiskFile: Send + Sync {
    /// Fills `into`, or reads fewer bytes at the end of the file.
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Whether the block at an aligned offset exists and can be read, even without the page cache.
    fn can_read_from_device(&self, offset: u64) -> bool {
        matches!(self.read_at(&mut [0; BLOCK_BYTES], offset), Ok(1..))
    }
    /// Announces that a range will be read soon, without waiting for it.
    fn read_ahead(&self, _: Range<u64>) {}
    /// Writes all bytes. After an error, an unknown part of them has been written.
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Returns the size of the blocks that [`DiskFile::write_blocks_at`] needs, or `None` if it has no advantage.
    fn block_bytes(&self) -> Option<usize> {
        None
    }
    /// Writes whole blocks like [`DiskFile::write_all_at`], but does not copy them into the page cache.
    fn write_blocks_at(&self, blocks: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(blocks, offset)
    }
    /// Calls `fdatasync`. After an error the kernel may have discarded the bytes, so it is never retried on the same
    /// file.
    fn sync_data(&self) -> io::Result<()>;
    fn len(&self) -> io::Result<u64>;
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Reserves blocks so that the file can hold `len` bytes.
    fn allocate(&self, len: u64) -> io::Result<()>;
}

/// A directory in the file system.
#[derive(Clone, Debug)]
pub struct RealDisk {
    pub(crate) path: PathBuf,
}

impl RealDisk {
    /// Opens the directory. If it is missing, creates it and syncs its parent.
    pub fn open(path: &Path) -> io::Result<RealDisk> {
        if !path.is_dir() {
            // The directory holds third-party telemetry, so only its owner may read it. An existing one keeps its mode.
            std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path)?;
            if let Some(parent) = path.parent().filter(|p| !p.as_os_str().is_empty()) {
                File::open(parent)?.sync_all()?;
            }
        }
        Ok(RealDisk { path: path.into() })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Disk for RealDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        let entries = match std::fs::read_dir(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(names),
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            if entry.file_type()?.is_file()
                && let Ok(name) = entry.file_name().into_string()
            {
                names.push(name);
            }
        }
        Ok(names)
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        // The directory is missing if the disk was full at the start, or if it was removed since.
        RealDisk::open(&self.path)?;
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(true).open(self.path.join(name))?;
        Ok(Arc::new(RealFile::new(file)))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let path = self.path.join(name);
        // The backlog in a read-only directory can still be delivered.
        let file = OpenOptions::new().read(true).write(true).open(&path).or_else(|_| File::open(&path))?;
        Ok(Arc::new(RealFile::new(file)))
    }

    fn contains(&self, name: &str) -> io::Result<bool> {
        self.path.join(name).try_exists()
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        std::fs::rename(self.path.join(from), self.path.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        std::fs::remove_file(self.path.join(name))
    }

    fn sync_dir(&self) -> io::Result<()> {
        File::open(&self.path)?.sync_all()
    }
}

/// An append of up to this size allocates [`AHEAD_BYTES`] in advance.
const SMALL_APPEND_BYTES: u64 = 16 << 10;
const AHEAD_BYTES: u64 = 256 << 10;

pub(crate) struct RealFile {
    file: File,
    /// Whether the file system has refused direct I/O.
    needs_cache: AtomicBool,
    read_pages: Mutex<ReadPages>,
    /// The offset up to which [`RealFile::allocate_ahead`] has asked for blocks.
    allocated_end: AtomicU64,
}

impl Drop for RealFile {
    fn drop(&mut self) {
        self.read_pages.get_mut().deactivate(&self.file);

        // Truncating a file to its own length frees the blocks beyond it.
        if *self.allocated_end.get_mut() > 0 {
            let _ = self.len().and_then(|len| self.file.set_len(len));
        }
    }
}

impl RealFile {
    pub(crate) fn new(file: File) -> RealFile {
        RealFile { file, needs_cache: AtomicBool::new(false), read_pages: Mutex::default(), allocated_end: 0.into() }
    }

    /// Allocates the blocks for many small appends at once, without changing the file's length. Their syncs then write
    /// no block bitmap to the file system's journal, which saves a quarter of the bytes on ext4.
    fn allocate_ahead(&self, append: Range<u64>) {
        let is_small = append.end - append.start <= SMALL_APPEND_BYTES;
        if !is_small || append.start == 0 || append.end <= self.allocated_end.load(Relaxed) {
            return;
        }

        self.allocated_end.store(append.start + AHEAD_BYTES, Relaxed);
        // Without the blocks, the append only costs more.
        let _ = fallocate(&self.file, FallocateFlags::FALLOC_FL_KEEP_SIZE, append.start as i64, AHEAD_BYTES as i64);
    }
}

impl DiskFile for RealFile {
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut done = 0;
        while done < into.len() {
            match self.file.read_at(&mut into[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(n) => done += n,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        self.read_pages.lock().add(&self.file, offset..offset + done as u64);
        Ok(done)
    }

    fn can_read_from_device(&self, offset: u64) -> bool {
        #[repr(align(4096))]
        struct Block([u8; BLOCK_BYTES]);

        let Block(block) = &mut Block([0; BLOCK_BYTES]);
        // A file system without direct I/O refuses the flag or the read, and is then read through the page cache.
        let _ = fcntl(&self.file, FcntlArg::F_SETFL(OFlag::O_DIRECT));
        let direct = self.file.read_at(block, offset);
        let _ = fcntl(&self.file, FcntlArg::F_SETFL(OFlag::empty()));
        match direct {
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => matches!(self.read_at(block, offset), Ok(1..)),
            direct => matches!(direct, Ok(1..)),
        }
    }

    fn read_ahead(&self, range: Range<u64>) {
        let offset = range.start as i64;
        let len = range.end.saturating_sub(range.start) as i64;
        // If the advice fails, the read only takes longer.
        let _ = nix::fcntl::posix_fadvise(&self.file, offset, len, PosixFadviseAdvice::POSIX_FADV_WILLNEED);
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.allocate_ahead(offset..offset + bytes.len() as u64);
        self.file.write_all_at(bytes, offset)
    }

    fn block_bytes(&self) -> Option<usize> {
        (!self.needs_cache.load(Relaxed)).then_some(BLOCK_BYTES)
    }

    fn write_blocks_at(&self, blocks: &[u8], offset: u64) -> io::Result<()> {
        // The flag affects only this handle, which no reader shares.
        if fcntl(&self.file, FcntlArg::F_SETFL(OFlag::O_DIRECT)).is_ok() {
            let written = self.file.write_all_at(blocks, offset);
            fcntl(&self.file, FcntlArg::F_SETFL(OFlag::empty()))?;
            if !written.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::InvalidInput) {
                return written;
            }
        }
        // The file system does not support direct writes, so this and all later writes use the page cache.
        self.needs_cache.store(true, Relaxed);
        self.file.write_all_at(blocks, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        let len = i64::try_from(len).map_err(|_| io::ErrorKind::InvalidInput)?;
        nix::fcntl::posix_fallocate(&self.file, 0, len).map_err(io::Error::from)
    }
}

/// These tests depend on the machine's file systems, so the flake does not run them.
#[cfg(test)]
mod this_machine {
    use super::*;

    #[test]
    fn a_real_directory_reads_back_what_was_written() {
        let dir = tempfile::tempdir().unwrap();
        let disk = RealDisk::open(&dir.path().join("logs")).unwrap();
        let file = disk.create("a").unwrap();
        file.write_all_at(b"hello", 3).unwrap();
        file.sync_data().unwrap();
        disk.rename("a", "b").unwrap();
        disk.sync_dir().unwrap();
        let mut back = [9; 16];
        assert_eq!(disk.open("b").unwrap().read_at(&mut back, 0).unwrap(), 8);
        assert_eq!(&back[..8], b"\0\0\0hello");
        assert_eq!(disk.list().unwrap(), ["b"]);
        file.allocate(4096).unwrap();
        assert_eq!(file.len().unwrap(), 4096);
        disk.remove("b").unwrap();
        assert!(disk.list().unwrap().is_empty());
    }

    #[test]
    fn blocks_that_were_allocated_ahead_are_invisible_and_are_freed() {
        let dir = tempfile::tempdir().unwrap();
        let file = RealDisk::open(dir.path()).unwrap().create("a").unwrap();
        file.write_all_at(b"head", 0).unwrap();
        file.write_all_at(b"tail", 4).unwrap();
        assert_eq!(file.len().unwrap(), 8);

        drop(file);
        let metadata = std::fs::metadata(dir.path().join("a")).unwrap();
        assert!(metadata.len() == 8 && std::os::unix::fs::MetadataExt::blocks(&metadata) * 512 < AHEAD_BYTES);
    }

    #[test]
    fn blocks_are_written_even_if_direct_io_refuses_them() {
        let dir = tempfile::tempdir().unwrap();
        let file = RealDisk::open(dir.path()).unwrap().create("a").unwrap();
        file.write_blocks_at(b"not a block", 1).unwrap();
        file.write_all_at(b"!", 12).unwrap();
        let mut back = [9; 13];
        file.read_at(&mut back, 0).unwrap();
        assert_eq!(&back, b"\0not a block!");
    }
}
