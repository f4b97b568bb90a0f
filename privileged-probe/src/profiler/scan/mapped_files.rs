//! Finds the file of each mapping of a process, and queues the new ones for a parser.
//!
//! A file that was deleted or replaced cannot be opened without further privileges. If it was read before, it is
//! recognised by the device and inode in `/proc/PID/maps`, and keeps its table and names.

use super::super::maps::Mapped;
use super::super::open::{DELETED, FileIdentity, NO_PERMISSION, Opener, REPLACED, Refused};
use super::super::shared::CLOSED_PATHS_MAX;
use super::super::vdso;
use super::{ProcessScanner, UnparsedFile};
use ipc::ClosedPath;
use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The minimum time between two attempts to find a file's debug file during scans.
const DEBUG_FILE_INTERVAL: Duration = Duration::from_secs(5);

/// The device and the inode of a mapping. They can differ from those that `stat` reports.
pub(super) type MappedInode = ((u32, u32), u64);
/// The file of a mapping, or the reason why it has none.
pub(super) type MappedFile = Result<FileIdentity, Refused>;

impl ProcessScanner {
    /// Returns the file of each mapping, and the paths that the probe has no permission to open.
    pub(super) fn open_mapped_files(
        &mut self,
        tgid: u32,
        mappings: &[Mapped],
        container: &str,
    ) -> (Vec<MappedFile>, Vec<ClosedPath>) {
        let proc = PathBuf::from(format!("/proc/{tgid}"));
        let opener = Opener::new(&proc).inspect_err(|reason| self.shared.refuse(reason)).ok();
        let mut inaccessible = Vec::new();
        // A process can map both the old and the new file of one path.
        let mut files: HashMap<(&[u8], u64), MappedFile> = HashMap::new();

        for mapped in mappings {
            if mapped.path.is_empty() || files.contains_key(&(&mapped.path[..], mapped.inode)) {
                continue;
            }

            let file = match self.open_mapped_file(mapped, opener.as_ref()) {
                Ok((file, key)) => Ok(self.known(key, file, mapped, opener.as_ref())),
                Err(reason) => self.read_before(tgid, mapped).ok_or(reason),
            };
            if let (Err(NO_PERMISSION), Some(opener)) = (file, &opener) {
                let path = Path::new(OsStr::from_bytes(&mapped.path));
                let closed = self.closed.report(opener.closed_part(path), path, container);
                if inaccessible.len() < CLOSED_PATHS_MAX && !inaccessible.contains(&closed) {
                    inaccessible.push(closed);
                }
            }
            files.insert((&mapped.path, mapped.inode), file.inspect_err(|reason| self.shared.refuse(reason)));
        }

        let file_of = |mapped: &Mapped| files.get(&(&mapped.path[..], mapped.inode)).copied().unwrap_or(Err("no_file"));
        (mappings.iter().map(file_of).collect(), inaccessible)
    }

    fn open_mapped_file(&self, mapped: &Mapped, opener: Option<&Opener>) -> Result<(File, FileIdentity), Refused> {
        if mapped.path == vdso::PATH {
            let file = self.vdso.as_ref().and_then(|file| file.try_clone().ok()).ok_or("error")?;
            return Ok((file, FileIdentity::VDSO));
        }

        match opener {
            Some(opener) if mapped.path.starts_with(b"/") => opener.open(mapped),
            _ => Err("no_file"),
        }
    }

    /// Returns the file of a mapping that can no longer be opened, if it is still cached.
    fn read_before(&self, tgid: u32, mapped: &Mapped) -> Option<FileIdentity> {
        let key = *self.by_inode.get(&(mapped.device, mapped.inode))?;
        if self.live.get(&tgid).is_some_and(|live| live.files.contains(&key)) {
            return Some(key);
        }

        // An inode's number is not reused while the probe holds the file. The subvolumes of btrfs share their numbers,
        // so the path must be the same too.
        let path = match self.executables.get(&key) {
            Some(cached) => cached.executable.file().map(|_| &cached.executable.path)?,
            None => &self.unknown.get(&key)?.path,
        };
        (path.as_bytes() == mapped.path).then_some(key)
    }

    /// Marks a cached file as used, or queues a new one for a parser. Returns `key`.
    pub(super) fn known(
        &mut self,
        key: FileIdentity,
        file: File,
        mapped: &Mapped,
        opener: Option<&Opener>,
    ) -> FileIdentity {
        self.by_inode.insert((mapped.device, mapped.inode), key);
        let Some(cached) = self.executables.get_mut(&key) else {
            let path = String::from_utf8_lossy(&mapped.path).into_owned();
            self.unknown.entry(key).or_insert(UnparsedFile { file, path, is_requested: false });
            return key;
        };

        cached.last_used = Instant::now();
        cached.executable.reopen(file);
        // A short-lived process has exited by the time that its frames are named.
        if let Some(opener) = opener.filter(|_| cached.last_used >= cached.debug_file_due) {
            cached.debug_file_due = cached.last_used + DEBUG_FILE_INTERVAL;
            cached.executable.find_debug_file(opener);
        }
        key
    }
}

/// Whether a restart of the process would give the probe a file that it lacks.
pub(super) fn is_lost(mapped: &Mapped, file: MappedFile) -> bool {
    // The kernel also marks memory files and shared anonymous memory as deleted.
    let is_memory = [&b"/memfd:"[..], b"/dev/zero", b"/SYSV"].iter().any(|prefix| mapped.path.starts_with(prefix));
    matches!(file, Err(DELETED | REPLACED)) && !is_memory
}
