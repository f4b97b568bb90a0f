//! Persists the list of orphaned WALs ([`cluster::OrphanedLogs`]). If the file cannot be written, the list ends with the process.

use crate::edge::wire::UndeliveredRest;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use telemetry::cluster::OrphanedLog;
use telemetry::unix_ms;

/// Name of the file below `storage.path`.
const FILE: &str = "orphans.json";

/// A line of the file.
#[derive(Serialize, Deserialize)]
struct Line {
    #[serde(flatten)]
    orphan: OrphanedLog,
    /// See [`cluster::OrphanedLog::incarnation`].
    #[serde(default)]
    life: u64,
}

/// The list. Cheap to clone.
#[derive(Clone, Debug)]
pub struct OrphanedLogs(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    file: PathBuf,
    all: Mutex<::cluster::OrphanedLogs>,
}

impl OrphanedLogs {
    /// `storage`: the folder. A list that cannot be read is begun again.
    pub fn open(storage: &Path) -> OrphanedLogs {
        let file = storage.join(FILE);
        let read = std::fs::read(&file).ok().and_then(|text| serde_json::from_slice::<Vec<Line>>(&text).ok());
        let mut all = ::cluster::OrphanedLogs::default();
        for Line { orphan: OrphanedLog { node, records, bytes, since_ms }, life } in read.unwrap_or_default() {
            all.note(&node, ::cluster::OrphanedLog { records, bytes, since_ms, incarnation: life });
        }
        OrphanedLogs(Arc::new(Inner { file, all: Mutex::new(all) }))
    }

    fn lock(&self) -> MutexGuard<'_, ::cluster::OrphanedLogs> {
        self.0.all.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A member reports what it leaves behind.
    pub fn note(&self, node: &str, remains: UndeliveredRest) {
        let UndeliveredRest { records, bytes, life } = remains;
        tracing::error!(
            node,
            records,
            bytes,
            "a member has left and could not hand everything over: the rest is on its volume until a member of that name starts there again"
        );
        let mut all = self.lock();
        if all.note(node, ::cluster::OrphanedLog { records, bytes, since_ms: unix_ms(), incarnation: life }) {
            self.keep(&all);
        }
    }

    /// A member is present with this incarnation.
    pub fn is_back(&self, node: &str, life: u64) {
        let mut all = self.lock();
        if all.owner_returned(node, life) {
            self.keep(&all);
        }
    }

    pub fn all(&self) -> Vec<OrphanedLog> {
        lines(&self.lock()).map(|line| line.orphan).collect()
    }

    /// Best effort: a failing disk is reported by the WAL.
    fn keep(&self, all: &::cluster::OrphanedLogs) {
        let text = serde_json::to_vec_pretty(&lines(all).collect::<Vec<_>>()).unwrap_or_default();
        let fresh = self.0.file.with_extension("new");
        if let Err(error) = std::fs::write(&fresh, text).and_then(|()| std::fs::rename(&fresh, &self.0.file)) {
            tracing::warn!(%error, file = %self.0.file.display(), "the list of orphaned logs could not be written");
        }
    }
}

fn lines(all: &::cluster::OrphanedLogs) -> impl Iterator<Item = Line> {
    let line = |(node, one): (&str, &::cluster::OrphanedLog)| {
        let ::cluster::OrphanedLog { records, bytes, since_ms, incarnation: life } = *one;
        Line { orphan: OrphanedLog { node: node.to_owned(), records, bytes, since_ms }, life }
    };
    all.all().map(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_orphaned_log_is_listed_across_restarts_until_its_member_returns() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let orphans = OrphanedLogs::open(folder.path());
        orphans.note("gateway-4", UndeliveredRest { records: 7, bytes: 900, life: 40 });
        let again = OrphanedLogs::open(folder.path());
        let all = again.all();
        assert_eq!((all.len(), all[0].node.as_str(), all[0].records, all[0].bytes), (1, "gateway-4", 7, 900));
        again.is_back("gateway-4", 40);
        assert_eq!(again.all().len(), 1, "it is still about to leave");
        again.is_back("gateway-4", 41);
        assert_eq!((again.all().len(), OrphanedLogs::open(folder.path()).all().len()), (0, 0));
    }
}
