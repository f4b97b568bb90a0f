//! The tree of directories in which the WALs and the small files beside them are stored.

use crate::disk::{Disk, RealDisk};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// A tree of directories. Paths are relative to its root, and their parts are separated by slashes.
pub trait Volume: Send + Sync + 'static {
    /// Returns a directory. If it does not exist, it is empty, and is created with its first file.
    fn disk(&self, path: &str) -> Arc<dyn Disk>;
    /// Creates a directory unless it exists.
    fn create_directory(&self, path: &str) -> io::Result<()>;
    /// Returns the names of the directories in a directory. One that does not exist has none.
    fn directories(&self, path: &str) -> io::Result<Vec<String>>;
    /// Removes a directory with all that it contains. It is no error if it does not exist.
    fn remove_directory(&self, path: &str) -> io::Result<()>;
    fn rename_directory(&self, from: &str, to: &str) -> io::Result<()>;
}

/// A directory of the file system, with everything below it.
pub(crate) struct RealVolume(pub(crate) PathBuf);

impl Volume for RealVolume {
    fn disk(&self, path: &str) -> Arc<dyn Disk> {
        Arc::new(RealDisk { path: self.0.join(path) })
    }

    fn create_directory(&self, path: &str) -> io::Result<()> {
        RealDisk::open(&self.0.join(path)).map(drop)
    }

    fn directories(&self, path: &str) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        let Some(entries) = if_present(std::fs::read_dir(self.0.join(path)))? else { return Ok(names) };
        for entry in entries {
            let entry = entry?;
            // This follows a symbolic link, with which an operator may have moved a WAL to another disk.
            if if_present(std::fs::metadata(entry.path()))?.is_some_and(|metadata| metadata.is_dir())
                && let Ok(name) = entry.file_name().into_string()
            {
                names.push(name);
            }
        }
        Ok(names)
    }

    fn remove_directory(&self, path: &str) -> io::Result<()> {
        if_present(std::fs::remove_dir_all(self.0.join(path))).map(drop)
    }

    fn rename_directory(&self, from: &str, to: &str) -> io::Result<()> {
        std::fs::rename(self.0.join(from), self.0.join(to))
    }
}

/// Turns the error of a file that does not exist into `None`. Every other error stays an error.
pub fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Whether a file must survive a power cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    Synced,
    /// After a power cut, the file may have an earlier content, or may be damaged.
    Cached,
}

impl dyn Disk {
    /// Returns the content of a small file.
    pub fn read_file(&self, name: &str) -> io::Result<Vec<u8>> {
        let file = self.open(name)?;
        let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
        let read = file.read_at(&mut bytes, 0)?;
        bytes.truncate(read);
        Ok(bytes)
    }

    /// Replaces a small file, so that a crash of the process leaves either the old content or the new one.
    pub fn replace_file(&self, name: &str, bytes: &[u8], durability: Durability) -> io::Result<()> {
        let new = format!("{name}.new");
        let file = self.create(&new)?;
        file.write_all_at(bytes, 0)?;
        if durability == Durability::Cached {
            return self.rename(&new, name);
        }
        file.sync_data()?;
        self.rename(&new, name)?;
        self.sync_dir()
    }
}
