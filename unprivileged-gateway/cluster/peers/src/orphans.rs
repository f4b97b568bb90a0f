//! Persists, logs and lists the backlogs of other members, and those that have gone away with a member, a collector pod
//! or an edge ([`cluster::OrphanedLogs`]).
//!
//! If the file cannot be written, the list is lost at exit, and the other members relay it again.

use crate::wire::UndeliveredRest;
use ::cluster::{BacklogReport, KnownBacklog, Member};
use api::{FleetNode, NodeState, OrphanedLog};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::saved_state::read_file_at_start;
use telemetry::problems::{Finding, Kind, Observations, Unit};
use telemetry::{LostBacklogs, unix_ms};
use wal::{Disk, Durability, RealDisk};

/// The name of the file in `storage.path`.
const FILE: &str = "backlogs.json";
/// The file of earlier versions. They would show every entry of the new file as an orphan.
const DECLARED_FILE: &str = "orphans.json";
/// The minimum interval between writes of the backlogs of live members, which change constantly.
const SAVE_EVERY: Duration = Duration::from_secs(30);
/// Younger records were only in flight when a node reported them, and are no backlog.
const BACKLOG_MS_MIN: u64 = 5_000;
/// A node that has been silent for longer was noted before, and its entry may have expired.
const NOTED_WITHIN_MS: u64 = 3_600_000;

/// An entry of the file.
#[derive(Serialize, Deserialize)]
struct StoredBacklog {
    /// See [`BacklogReport::member`].
    node: String,
    records: u64,
    bytes: u64,
    since_ms: u64,
    /// It replaces `records` for a disk, so that an earlier version does not wait for a member of that name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    disk_records: Option<u64>,
    /// See [`BacklogReport::incarnation`].
    #[serde(default)]
    life: u64,
    /// This is `None` in [`DECLARED_FILE`].
    number: Option<u64>,
    #[serde(default)]
    is_orphaned: bool,
}

impl From<StoredBacklog> for KnownBacklog {
    fn from(stored: StoredBacklog) -> KnownBacklog {
        let StoredBacklog { node, records, bytes, since_ms, disk_records, life, number, is_orphaned } = stored;
        let records = disk_records.unwrap_or(records);
        let number = number.unwrap_or(BacklogReport::DECLARED);
        let report = BacklogReport { member: node.into(), incarnation: life, number, records, bytes };
        KnownBacklog { report, since_ms, is_orphaned }
    }
}

impl From<&KnownBacklog> for StoredBacklog {
    fn from(KnownBacklog { report, since_ms, is_orphaned }: &KnownBacklog) -> StoredBacklog {
        let is_disk = report.node_of_disk().is_some();
        StoredBacklog {
            node: report.member.to_string(),
            records: if is_disk { 0 } else { report.records },
            disk_records: is_disk.then_some(report.records),
            bytes: report.bytes,
            since_ms: *since_ms,
            life: report.incarnation,
            number: Some(report.number),
            is_orphaned: *is_orphaned,
        }
    }
}

/// The known backlogs of other nodes. It is cheap to clone.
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
    lost_total: u64,
}

impl OrphanedLogs {
    /// Loads the list from the storage directory. A damaged file counts as empty.
    pub fn open(storage: &Path, orphaned_after: Duration) -> OrphanedLogs {
        let read = |name| serde_json::from_slice::<Vec<StoredBacklog>>(&read_file_at_start(&storage.join(name))?).ok();
        let lines = [FILE, DECLARED_FILE].into_iter().filter_map(read).flatten();
        let list = ::cluster::OrphanedLogs::restore(lines.map(KnownBacklog::from));
        let origin = Instant::now();
        let state = Mutex::new(Backlogs { list, saved: Vec::new(), saved_at: origin, lost_total: 0 });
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

    pub(crate) fn take_relayed(&self, own: usize) -> Vec<BacklogReport> {
        self.0.state.lock().list.take_relayed(own)
    }

    /// Records the backlog of this member's ephemeral disk, and returns the report for the other members.
    pub(crate) fn refresh_disk(&self, report: BacklogReport) -> BacklogReport {
        self.0.state.lock().list.refresh_disk(report)
    }

    /// Notes the collector pods and edges that have fallen silent with a backlog, and those that have returned.
    pub fn follow_fleet(&self, nodes: &[FleetNode], now_ms: u64) {
        let mut state = self.0.state.lock();
        let has_losses = state.list.known().any(|known| known.report.records > 0);
        for FleetNode { id, state: node_state, report, report_age_ms, .. } in nodes {
            let at_ms = now_ms.saturating_sub(*report_age_ms);
            let of_disk = |records, bytes| BacklogReport::of_disk(&report.name, id, at_ms, records, bytes);
            if *node_state != NodeState::Silent {
                if has_losses && state.list.has_backlog(&of_disk(0, 0).member) {
                    state.list.refresh_disk(of_disk(0, 0));
                }
            } else if report.lag_ms >= BACKLOG_MS_MIN && *report_age_ms < NOTED_WITHIN_MS {
                state.list.lose_disk(of_disk(report.waiting_records, report.waiting_bytes));
            }
        }
        drop(state);
        self.tick();
    }

    /// Logs new orphans, and writes the file if the missing members have changed or a write is due.
    pub(crate) fn tick(&self) {
        let mut state = self.0.state.lock();
        let orphaned = state.list.tick(self.0.origin.elapsed(), unix_ms(), self.0.orphaned_after);
        for report in orphaned {
            let BacklogReport { records, bytes, .. } = report;
            if let Some(node) = report.node_of_disk() {
                state.lost_total += 1;
                let message = "a node has fallen silent with a backlog, which is lost unless its disk returns";
                tracing::error!(node, records, bytes, "{message}");
            } else {
                tracing::error!(
                    node = &*report.member,
                    records,
                    bytes,
                    "a member has left with undelivered records; they remain on its volume until a member with the \
                     same name starts on it"
                );
            }
        }
        let is_missed = |known: &&KnownBacklog| known.since_ms != 0;
        let is_same = state.list.known().filter(is_missed).eq(state.saved.iter().filter(is_missed));
        if !is_same || state.saved_at.elapsed() >= SAVE_EVERY {
            drop(state);
            self.save();
        }
    }

    pub fn all(&self) -> Vec<OrphanedLog> {
        self.0.state.lock().list.orphans().map(shown).collect()
    }

    pub fn lost(&self) -> LostBacklogs {
        let listed = self.all().into_iter().filter(|orphan| orphan.is_lost).collect();
        LostBacklogs { listed, total: self.0.state.lock().lost_total }
    }

    pub fn observe(&self, observed: &mut Observations) {
        for OrphanedLog { node, records, since_ms, is_lost, .. } in self.all() {
            let finding = if is_lost {
                let text = "it has gone away with a backlog, which is lost unless its disk returns";
                let remedy = "If the node still exists, start its gateway. Repair the destination of those records.";
                Finding::new(Kind::BacklogLost, &node, text, remedy).costing(records, Unit::RecordsLost)
            } else {
                let text = "it has left the cluster with a backlog, which remains on its volume";
                let remedy = "Start a member with the same name on that volume.";
                Finding::new(Kind::BacklogOrphaned, &node, text, remedy).costing(records, Unit::RecordsWaiting)
            };
            observed.add(finding.on_node(&node).since(since_ms));
        }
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

fn shown(KnownBacklog { report, since_ms, .. }: &KnownBacklog) -> OrphanedLog {
    OrphanedLog {
        node: report.node_of_disk().unwrap_or(&report.member).to_owned(),
        records: report.records,
        bytes: report.bytes,
        since_ms: *since_ms,
        is_lost: report.node_of_disk().is_some(),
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
    fn a_node_that_falls_silent_with_a_backlog_is_listed_once_and_after_a_restart_until_its_disk_returns() {
        let directory = tempfile::tempdir().expect("the directory is created");
        let node = |id: &str, name: &str, state, lag_ms| {
            let name = name.to_owned();
            let report = api::NodeReport { name, lag_ms, waiting_records: 4, waiting_bytes: 814, ..Default::default() };
            FleetNode { id: id.repeat(32), state, report, report_age_ms: 40_000, ..FleetNode::default() }
        };
        let silent = [node("a", "spot", NodeState::Silent, 100_000), node("b", "drained", NodeState::Silent, 200)];

        let orphans = OrphanedLogs::open(directory.path(), HOUR);
        for later_ms in [0, 1] {
            orphans.follow_fleet(&silent, unix_ms() + later_ms);
        }
        assert_eq!(orphans.lost().total, 1);
        assert_eq!(listed(directory.path(), HOUR), [("spot".to_owned(), 4, 814)]);
        let stored = std::fs::read_to_string(directory.path().join(FILE)).expect("the file is written");
        assert!(stored.contains("\"records\": 0,"), "an earlier version would report an orphan for ever: {stored}");

        let restarted = OrphanedLogs::open(directory.path(), HOUR);
        restarted.follow_fleet(&[node("c", "spot", NodeState::Ok, 0)], unix_ms());
        assert_eq!(restarted.lost().listed.len(), 1, "a new disk with the same name brings nothing back");
        restarted.follow_fleet(&[node("a", "spot", NodeState::Behind, 100_000)], unix_ms());
        assert_eq!(listed(directory.path(), HOUR), []);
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
