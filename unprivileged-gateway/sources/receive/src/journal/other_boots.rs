//! Finds out which boots, other than the running one, may have unread entries.
//!
//! In the machine's own journal these boots have ended, so they are read once. A `directory` may get the entries of
//! other machines at any time, and in a container journald may know the running boot by another ID. The files are then
//! examined every [`PAUSE_MIN`], and the boots in those that have changed are read again. The pause grows to
//! [`PAUSE_MAX`] while that finds nothing, as on a Kubernetes node, where only the running boot writes. A file that
//! grows may also hold many boots that have ended, so a boot that stays silent is only read every [`PAUSE_MAX`].

use super::access;
use super::journalctl::Journalctl;
use config::Journal;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A boot is silent after this many readings in a row have found nothing.
const SILENT_AFTER: u8 = 3;
/// With more changed files, all boots are read, because a command line has a limited size.
const NAMED_FILES_MAX: usize = 500;

pub(super) struct OtherBoots {
    /// This is `None` if the other boots have ended.
    watched: Option<Journal>,
    /// The time of the last change of each file.
    files: BTreeMap<PathBuf, SystemTime>,
    pause: Duration,
    examined_at: Instant,
    /// For each boot, the number of readings since its last entry.
    empty_readings: BTreeMap<String, u8>,
    /// The silent boots whose files have changed, and when such boots were last read.
    deferred: BTreeSet<String>,
    deferred_since: Instant,
}

impl OtherBoots {
    /// Notes the state of the files. Call it before all boots are read.
    pub(super) fn new(journalctl: &Journalctl, own_boot: &str) -> Result<OtherBoots, String> {
        let journal = &journalctl.journal;
        let may_grow = journal.directory.is_some() || !journalctl.boots()?.iter().any(|boot| boot == own_boot);
        let watched = may_grow.then(|| journal.clone());
        let mut boots = OtherBoots {
            watched,
            files: BTreeMap::new(),
            pause: PAUSE_MIN,
            examined_at: Instant::now(),
            empty_readings: BTreeMap::new(),
            deferred: BTreeSet::new(),
            deferred_since: Instant::now(),
        };
        boots.changed_files()?;
        Ok(boots)
    }

    pub(super) fn have_ended(&self) -> bool {
        self.watched.is_none()
    }

    pub(super) fn is_due(&self) -> bool {
        self.examined_at.elapsed() >= self.pause
    }

    /// Returns the boots to read now.
    pub(super) fn changed(&mut self, journalctl: &Journalctl) -> Result<Vec<String>, String> {
        let mut boots = self.in_changed_files(journalctl)?;
        let is_silent = |boot: &mut String| self.empty_readings.get(boot).is_some_and(|count| *count >= SILENT_AFTER);
        self.deferred.extend(boots.extract_if(.., is_silent));
        if self.deferred_since.elapsed() >= PAUSE_MAX {
            self.deferred_since = Instant::now();
            boots.extend(std::mem::take(&mut self.deferred));
        }
        Ok(boots)
    }

    /// Returns the boots in the files that have changed since the last call.
    fn in_changed_files(&mut self, journalctl: &Journalctl) -> Result<Vec<String>, String> {
        let files = self.changed_files()?;
        if files.is_empty() {
            return Ok(Vec::new());
        }
        if files.len() > NAMED_FILES_MAX {
            return journalctl.boots();
        }
        // A file may have been renamed meanwhile.
        journalctl.boots_in(&files).or_else(|_| journalctl.boots())
    }

    /// Begins the next pause, after some boots were examined and some of those had unread entries.
    pub(super) fn pause(&mut self, examined: &[String], with_entries: &[&String]) {
        for boot in examined {
            let count = self.empty_readings.entry(boot.clone()).or_default();
            *count = if with_entries.contains(&boot) { 0 } else { count.saturating_add(1) };
        }
        if !with_entries.is_empty() {
            self.pause = PAUSE_MIN;
        } else if !examined.is_empty() {
            self.pause = PAUSE_MAX.min(self.pause * 2);
        }
        self.examined_at = Instant::now();
    }

    fn changed_files(&mut self) -> Result<Vec<PathBuf>, String> {
        let Some(journal) = &self.watched else { return Ok(Vec::new()) };
        let mut files = BTreeMap::new();
        for path in access::files(journal).map_err(|error| error.to_string())? {
            match wal::if_present(path.metadata().and_then(|metadata| metadata.modified())) {
                Ok(Some(modified)) => _ = files.insert(path, modified),
                Ok(None) => {}
                Err(error) => return Err(format!("cannot read {}: {error}", path.display())),
            }
        }
        let earlier = std::mem::replace(&mut self.files, files);
        let changed = self.files.iter().filter(|(path, modified)| earlier.get(*path) != Some(modified));
        Ok(changed.map(|(path, _)| path.clone()).collect())
    }
}
