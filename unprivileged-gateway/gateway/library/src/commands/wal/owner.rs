//! Lets root change the storage directory of a stopped service as its owner, because the service could not write to
//! files that belong to root.

use nix::unistd::{Gid, Uid, getegid, geteuid, setegid, seteuid};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// While this exists, the whole process works in the storage directory, with the user and group of that directory.
pub(super) struct AsOwner {
    previous_group: Gid,
    previous_directory: Option<PathBuf>,
}

impl AsOwner {
    /// Returns `None` unless the process is root and the directory belongs to another user.
    pub(super) fn enter(directory: &Path) -> io::Result<Option<AsOwner>> {
        let metadata = directory.metadata()?;
        if !geteuid().is_root() || metadata.uid() == 0 {
            return Ok(None);
        }

        let guard = AsOwner { previous_group: getegid(), previous_directory: std::env::current_dir().ok() };
        // The owner may be unable to reach the directory by its path: systemd keeps it below /var/lib/private.
        std::env::set_current_dir(directory)?;
        setegid(Gid::from_raw(metadata.gid()))?;
        seteuid(Uid::from_raw(metadata.uid()))?;
        Ok(Some(guard))
    }
}

impl Drop for AsOwner {
    fn drop(&mut self) {
        // Errors are ignored, because the command only has to print its result after this.
        let _ = seteuid(Uid::from_raw(0));
        let _ = setegid(self.previous_group);
        if let Some(directory) = &self.previous_directory {
            let _ = std::env::set_current_dir(directory);
        }
    }
}
