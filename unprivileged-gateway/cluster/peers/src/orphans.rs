//! Persists and logs the other members' backlogs and orphaned WALs ([`cluster::OrphanedLogs`]).
//!
//! If the file cannot be written, the list is lost at exit, and the other members relay it again.

use crate::wire::UndeliveredRest;
use ::cluster::{BacklogReport, KnownBacklog, Member};
use api::OrphanedLog;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use telemetry::unix_ms;
use wal::{Disk, Durability, RealDisk};

/// The name of the file in `storage.path`.
const FILE: &str = "backlogs.json";
/// The file of earlier versions. They would show every entry of the new file as an orphan.
const DECLARED_FILE: &str = "orphans.json";
/// The minimum interval between writes of the backlogs of live members, which change constantly.
const SAVE_EVERY: Duration = Duration::from_secs(30);

/// An entry of the file.
#[derive(Serialize, Deserialize)]
struct StoredBacklog {
    #[serde(flatten)]
    backlog: OrphanedLog,
    /// See [`BacklogReport::incarnation`].
    #[serde(default)]
    life: u64,
    /// This is `None` in [`DECLARED_FILE`].
    number: Option<u64>,
    #[serde(default)]
    is_orphaned: bool,
}

impl From<StoredBacklog> for KnownBacklog {
    fn from(StoredBacklog { backlog, life, number, is_orphaned }: StoredBacklog) -> KnownBacklog {
        let OrphanedLog { node, records, bytes, since_ms } = backlog;
        let number = number.unwrap_or(BacklogReport::DECLARED);
        let report = BacklogReport { member: node.into(), incarnation: life, number, records, bytes };
        KnownBacklog { report, since_ms, is_orphaned }
    }
}

impl From<&KnownBacklog> for StoredBacklog {
    fn from(KnownBacklog { report, since_ms, is_orphaned }: &KnownBacklog) -> StoredBacklog {
        let node = report.member.to_string();
        let records = report.records;
        let bytes = report.bytes;
        let backlog = OrphanedLog { node, records, bytes, since_ms: *since_ms };
        StoredBacklog { backlog, life: report.incarnation, number: Some(report.number), is_orphaned: *is_orphaned }
    }
}

/// The known backlogs of other members. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct OrphanedLogs(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    directory: PathBuf,
    orphaned_after: Duration,
    origin: Instant,
    state: Mutex<Backlogs>,
}

#[derive(Debug)]
struct Backlogs {
    list: ::cluster::OrphanedLogs,
    /// The content and time of the last attempt to write the file.
    saved: Vec<KnownBacklog>,
    saved_at: Instant,
}

impl OrphanedLogs {
    /// Loads the list from the storage directory. An unreadable file counts as empty.
    pub fn open(storage: &Path, orphaned_after: Duration) -> OrphanedLogs {
        let read = |name| serde_json::from_slice::<Vec<StoredBacklog>>(&std::fs::read(storage.join(name)).ok()?).ok();
        let lines = [FILE, DECLARED_FILE].into_iter().filter_map(read).flatten();
        let list = ::cluster::OrphanedLogs::restore(lines.map(KnownBacklog::from));
        let origin = Instant::now();
        let state = Mutex::new(Backlogs { list, saved: Vec::new(), saved_at: origin });
        OrphanedLogs(Arc::new(Inner { directory: storage.to_owned(), orphaned_after, origin, state }))
    }

    /// Records the backlog that a leaving member has declared.
    pub fn note(&self, node: &str, UndeliveredRest { records, bytes, life }: UndeliveredRest) {
        let number = BacklogReport::DECLARED;
        self.0.state.lock().list.declare(BacklogReport {
            member: node.into(),
            incarnation: life,
            number,
            records,
            bytes,
        });
        self.tick();
    }

    pub(crate) fn receive(&self, reports: Vec<BacklogReport>) {
        let mut state = self.0.state.lock();
        for report in reports {
            state.list.receive(report);
        }
    }

    pub(crate) fn set_members(&self, members: &[Member]) {
        self.0.state.lock().list.set_members(members);
        self.tick();
    }

    pub(crate) fn take_relayed(&self) -> Vec<BacklogReport> {
        self.0.state.lock().list.take_relayed()
    }

    /// Logs new orphans, and writes the file if the missing members have changed or a write is due.
    pub(crate) fn tick(&self) {
        let mut state = self.0.state.lock();
        let orphaned = state.list.tick(self.0.origin.elapsed(), unix_ms(), self.0.orphaned_after);
        for BacklogReport { member, records, bytes, .. } in orphaned {
            tracing::error!(
                node = &*member,
                records,
                bytes,
                "a member has left with undelivered records; they remain on its volume until a member with the same \
                 name starts on it"
            );
        }
        let is_missed = |known: &&KnownBacklog| known.since_ms != 0;
        let is_same = state.list.known().filter(is_missed).eq(state.saved.iter().filter(is_missed));
        if !is_same || state.saved_at.elapsed() >= SAVE_EVERY {
            drop(state);
            self.save();
        }
    }

    pub fn all(&self) -> Vec<OrphanedLog> {
        self.0.state.lock().list.orphans().map(|known| StoredBacklog::from(known).backlog).collect()
    }

    /// Writes the file. A failure is only logged, because the WAL reports a failing disk.
    pub(crate) fn save(&self) {
        let mut state = self.0.state.lock();
        if state.list.known().eq(&state.saved) {
            return;
        }
        state.saved = state.list.known().cloned().collect();
        state.saved_at = Instant::now();
        let text = serde_json::to_vec_pretty(&state.saved.iter().map(StoredBacklog::from).collect::<Vec<_>>());
        let file = self.0.directory.join(FILE);
        match self.write(&text.unwrap_or_default()) {
            // The old file's entries are now in the new file.
            Ok(()) => drop(std::fs::remove_file(file.with_file_name(DECLARED_FILE))),
            Err(error) => tracing::warn!(%error, file = %file.display(), "cannot write the list of backlogs"),
        }
    }

    fn write(&self, bytes: &[u8]) -> std::io::Result<()> {
        let disk: &dyn Disk = &RealDisk::open(&self.0.directory)?;
        disk.replace_file(FILE, bytes, Durability::Cached)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn listed(directory: &Path, orphaned_after: Duration) -> Vec<(String, u64, u64)> {
        let orphans = OrphanedLogs::open(directory, orphaned_after);
        orphans.tick();
        orphans.all().into_iter().map(|orphan| (orphan.node, orphan.records, orphan.bytes)).collect()
    }

    #[test]
    fn declared_and_reported_backlogs_survive_a_restart() {
        let directory = tempfile::tempdir().expect("the directory is created");
        let orphans = OrphanedLogs::open(directory.path(), HOUR);
        orphans.receive(vec![BacklogReport { member: "b".into(), incarnation: 1, number: 1, records: 2, bytes: 3 }]);
        orphans.note("a", UndeliveredRest { records: 7, bytes: 900, life: 40 });
        let both = [("a".to_owned(), 7, 900), ("b".to_owned(), 2, 3)];
        assert_eq!(listed(directory.path(), HOUR), both[..1]);
        assert_eq!(listed(directory.path(), Duration::ZERO), both);
        assert_eq!(listed(directory.path(), HOUR), both, "an orphan remains an orphan");
    }

    #[test]
    fn the_list_of_an_earlier_version_is_taken_over() {
        let directory = tempfile::tempdir().expect("the directory is created");
        let old = directory.path().join(DECLARED_FILE);
        std::fs::write(&old, r#"[{"node":"a","records":7,"bytes":900,"since_ms":5,"life":40}]"#)
            .expect("the file is written");
        for _ in 0..2 {
            assert_eq!((listed(directory.path(), HOUR), old.exists()), (vec![("a".to_owned(), 7, 900)], false));
        }
    }
}
