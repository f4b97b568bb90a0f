//! Keeps the progress of each tenant in a file, so that a restart does not resend what the others have got while one
//! tenant held the cursor back.
//!
//! The file only saves duplicates, so it is not synced. It is ignored if it cannot be read, or if it belongs to another
//! registration of the destination or to other settings, with which a record might have another tenant.

use retry::Progress;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::PathBuf;

pub(crate) struct ProgressFile {
    path: PathBuf,
    owner: u64,
    /// The content of the file, if it exists.
    saved: Option<Progress>,
}

#[derive(Serialize, Deserialize)]
struct Content {
    /// A hash of the registration and of the settings that choose the tenants.
    owner: u64,
    upto: u64,
    behind: BTreeMap<String, u64>,
}

impl ProgressFile {
    pub(crate) fn open(path: PathBuf, owner: u64) -> ProgressFile {
        let content = fs::read(&path).ok().and_then(|bytes| serde_json::from_slice::<Content>(&bytes).ok());
        let saved = content.filter(|content| content.owner == owner);
        ProgressFile { path, owner, saved: saved.map(|Content { upto, behind, .. }| Progress { upto, behind }) }
    }

    pub(super) fn saved(&self) -> Progress {
        self.saved.clone().unwrap_or_default()
    }

    pub(super) fn save(&mut self, progress: Progress) {
        if self.saved.as_ref() == Some(&progress) {
            return;
        }
        match self.write(&progress) {
            Ok(()) => self.saved = Some(progress),
            Err(error) => tracing::debug!(path = %self.path.display(), %error, "failed to save the tenants' progress"),
        }
    }

    fn write(&self, Progress { upto, behind }: &Progress) -> io::Result<()> {
        let content = Content { owner: self.owner, upto: *upto, behind: behind.clone() };
        let new = self.path.with_added_extension("new");
        self.path.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::write(&new, serde_json::to_vec(&content)?)?;
        fs::rename(new, &self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_restored_only_for_its_owner_and_from_a_whole_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("tenants/loki.main.logs");
        let progress = Progress { upto: 90, behind: [("a".to_owned(), 7)].into() };
        ProgressFile::open(path.clone(), 1).save(progress.clone());
        let restored = |owner| ProgressFile::open(path.clone(), owner).saved();
        assert_eq!((restored(1), restored(2)), (progress, Progress::default()));
        let bytes = fs::read(&path).unwrap();
        fs::write(&path, &bytes[..bytes.len() - 3]).unwrap();
        assert_eq!(restored(1), Progress::default());
    }
}
