//! Remembers which files may still get text, so that one which vanishes is reported, also after a restart.
//!
//! A file is *followed* from when it is identified until its end is durable. Its entry has the key of its position, or
//! the ID of its location while it has no position. [`super::open_files`] compares the entries with the files that it
//! has. The entries and the losses are saved with the positions.

use super::identity::Id;
use super::skipped::shown;
use ipc::{LossCause, LostText};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// The gateway lists a loss for this long.
const LOSS_LIFETIME_S: u64 = 24 * 3_600;
/// The limit keeps a report within a control message.
const PATHS_MAX: usize = 4;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FollowedFile {
    /// The absolute path under which it was identified.
    pub(super) path: Vec<u8>,
    /// Its modification time then, in Unix nanoseconds. Whatever a rotation makes of it is not older.
    pub(super) modified: i64,
    /// What is known of its end, if it was truncated while it was open.
    #[serde(default)]
    pub(super) truncation: Option<Truncation>,
    #[serde(skip)]
    pub(super) absence: Option<Absence>,
}

impl FollowedFile {
    pub(super) fn path(&self) -> &Path {
        Path::new(OsStr::from_bytes(&self.path))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Truncation {
    /// It had been read, and had not changed lately.
    WhileIdle,
    /// This many bytes are known to have been unread.
    WhileWritten(u64),
}

/// The state of an entry whose content no file has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Absence {
    /// When that was noticed, in monotonic milliseconds.
    pub(super) noticed_at: u64,
    /// When the file was last known to be there, in Unix seconds.
    pub(super) last_seen_s: u64,
    pub(super) has_looked_for_rotated: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Followed {
    files: HashMap<Id, FollowedFile>,
    /// There is at most one for each cause.
    losses: Vec<LostText>,
    #[serde(skip)]
    pub(super) is_unsaved: bool,
}

impl Followed {
    pub(super) fn insert(&mut self, key: Id, path: &Path, modified: i128) {
        let path = path.as_os_str().as_bytes().to_vec();
        let modified = i64::try_from(modified).unwrap_or(i64::MAX);
        // Text that is not durable yet may be older than the file's last change.
        let modified = self.files.get(&key).map_or(modified, |known| known.modified.min(modified));

        let file = FollowedFile { path, modified, truncation: None, absence: None };
        self.is_unsaved |= self.files.get(&key) != Some(&file);
        self.files.insert(key, file);
    }

    pub(super) fn remove(&mut self, key: &Id) {
        self.is_unsaved |= self.files.remove(key).is_some();
    }

    /// Follows a position to another key. An entry that is there already stays, because it has yet to be reported.
    pub(super) fn transfer(&mut self, from: &Id, to: Id) {
        if let Some(file) = self.files.remove(from) {
            self.files.entry(to).or_insert(file);
            self.is_unsaved = true;
        }
    }

    pub(super) fn get_mut(&mut self, key: &Id) -> Option<&mut FollowedFile> {
        self.files.get_mut(key)
    }

    pub(super) fn set_absence(&mut self, key: &Id, absence: Absence) {
        self.files.entry(*key).and_modify(|file| file.absence = Some(absence));
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Id, &FollowedFile)> {
        self.files.iter()
    }

    /// `bytes` is 0 if the size is not known. The times are in Unix seconds.
    pub(super) fn add_loss(&mut self, cause: LossCause, path: &Path, bytes: u64, from_s: u64, until_s: u64) {
        self.forget_old_losses(until_s);
        if self.losses.iter().all(|loss| loss.cause != cause) {
            self.losses.push(LostText { cause, files: 0, paths: Vec::new(), bytes: 0, from_s, until_s });
        }
        let Some(loss) = self.losses.iter_mut().find(|loss| loss.cause == cause) else { return };

        loss.files += 1;
        loss.bytes = loss.bytes.saturating_add(bytes);
        loss.from_s = loss.from_s.min(from_s);
        loss.until_s = until_s;
        let path = shown(path);
        loss.paths.retain(|earlier| *earlier != path);
        loss.paths.insert(0, path);
        loss.paths.truncate(PATHS_MAX);
        self.is_unsaved = true;
    }

    pub(super) fn losses(&mut self, now_s: u64) -> Vec<LostText> {
        self.forget_old_losses(now_s);
        self.losses.clone()
    }

    fn forget_old_losses(&mut self, now_s: u64) {
        self.losses.retain(|loss| now_s.saturating_sub(loss.until_s) < LOSS_LIFETIME_S);
    }
}
