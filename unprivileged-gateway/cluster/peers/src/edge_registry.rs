//! What a core has decided about its edges: which have joined, and which an operator has removed or revoked (ADR 50).
//!
//! Decisions only accumulate, so the members of a core merge theirs in any order. They are synced before they take
//! effect for the one who has asked. The list of edges is saved with them, but may be a minute old.

use api::FleetNode;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::private_file;
use telemetry::{Telemetry, unix_ms};
use tokio::sync::watch;

/// The name of the file in `storage.path`.
const FILE: &str = "edges.json";

/// The decisions about one name. Times are in Unix milliseconds, and 0 means never.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Decisions {
    /// The time of each token that was used since the revocation, with the hash of the key that has used it.
    claims: BTreeSet<(u64, String)>,
    revoked_ms: u64,
    removed_ms: u64,
}

impl Decisions {
    fn is_vacated(&self) -> bool {
        self.revoked_ms > 0 && self.claims.is_empty()
    }

    fn merge(&mut self, other: Decisions) {
        self.revoked_ms = self.revoked_ms.max(other.revoked_ms);
        self.removed_ms = self.removed_ms.max(other.removed_ms);
        self.claims.extend(other.claims);
        self.claims.retain(|(invited_ms, _)| *invited_ms > self.revoked_ms);
    }
}

/// What is saved, and what the members exchange.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Snapshot {
    taken_ms: u64,
    names: BTreeMap<String, Decisions>,
    edges: Vec<FleetNode>,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "cannot read {path}, which lists the revoked edges: {why}; restore it from another member or a backup, or remove \
     it and revoke them again"
)]
pub struct Unreadable {
    path: PathBuf,
    why: String,
}

/// Why a token cannot be used.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unclaimable {
    #[error("the name was revoked after the token was made")]
    Revoked,
    #[error("another key has joined under this name; revoke the name, and then invite it again")]
    Taken,
}

/// The default is not saved, and has a fleet of its own.
#[derive(Default)]
pub struct EdgeRegistry {
    telemetry: Telemetry,
    path: Option<PathBuf>,
    names: Mutex<BTreeMap<String, Decisions>>,
    changes: watch::Sender<()>,
    saving: Arc<tokio::sync::Mutex<()>>,
}

impl EdgeRegistry {
    /// Loads the decisions, and puts the edges into the fleet.
    pub fn open(storage: &Path, telemetry: Telemetry) -> Result<EdgeRegistry, Unreadable> {
        let path = storage.join(FILE);
        let saved = match std::fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| error.to_string()),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Snapshot::default()),
            Err(error) => Err(error.to_string()),
        };
        let mut saved = saved.map_err(|why| Unreadable { path: path.clone(), why })?;

        let stopped_ms = unix_ms().saturating_sub(saved.taken_ms);
        for edge in &mut saved.edges {
            edge.report_age_ms = edge.report_age_ms.saturating_add(stopped_ms);
        }
        let registry = EdgeRegistry { telemetry, path: Some(path), ..EdgeRegistry::default() };
        registry.merge(saved);
        Ok(registry)
    }

    pub(crate) fn snapshot(&self) -> Snapshot {
        let edges = self.telemetry.fleet().edges(Instant::now());
        Snapshot { taken_ms: unix_ms(), names: self.names.lock().clone(), edges }
    }

    /// Returns whether there were new decisions.
    pub(crate) fn merge(&self, other: Snapshot) -> bool {
        let mut has_changed = false;
        for (name, decisions) in other.names {
            has_changed |= self.decide(&name, |own| own.merge(decisions));
        }
        for edge in other.edges {
            self.telemetry.fleet().adopt_edge(edge, Instant::now());
        }

        self.remove_from_fleet();
        has_changed
    }

    /// Returns whether anything has changed.
    fn decide(&self, name: &str, change: impl FnOnce(&mut Decisions)) -> bool {
        let mut names = self.names.lock();
        let decisions = names.entry(name.to_owned()).or_default();
        let before = decisions.clone();
        change(decisions);

        let has_changed = *decisions != before;
        if has_changed {
            self.telemetry.fleet().set_claimed_twice(name, decisions.claims.len() > 1);
            self.changes.send_replace(());
        }
        has_changed
    }

    fn remove_from_fleet(&self) {
        let now_ms = unix_ms();
        let names = self.names.lock();
        self.telemetry.fleet().remove_edges(Instant::now(), |name, age: Duration| {
            let reported_ms = now_ms.saturating_sub(age.as_millis() as u64);
            names.get(name).is_some_and(|it| it.is_vacated() || it.removed_ms > 0 && reported_ms <= it.removed_ms)
        });
    }

    pub(crate) fn edges(&self) -> Vec<FleetNode> {
        self.telemetry.fleet().edges(Instant::now())
    }

    /// Whether an edge of this name is listed, has joined, or was removed or revoked.
    pub(crate) fn knows(&self, name: &str) -> bool {
        self.names.lock().contains_key(name) || self.telemetry.fleet().has_edge(name)
    }

    /// Takes an edge off the list. It returns when it connects again.
    pub fn remove(&self, name: &str) {
        self.decide(name, |decisions| decisions.removed_ms = decisions.removed_ms.max(unix_ms()));
        self.remove_from_fleet();
    }

    /// Refuses all certificates and tokens that exist for a name.
    pub fn revoke(&self, name: &str) {
        self.decide(name, |decisions| {
            // The member that has made the token may have a clock that is ahead.
            let revoked_ms = decisions.claims.iter().map(|(invited_ms, _)| *invited_ms).fold(unix_ms(), u64::max);
            decisions.merge(Decisions { revoked_ms, ..Decisions::default() });
        });
        self.remove_from_fleet();
    }

    /// `invited_ms` is 0 for a certificate of the operator's own CA, whose name stays revoked for good.
    pub(crate) fn is_revoked(&self, name: &str, invited_ms: u64) -> bool {
        self.names.lock().get(name).is_some_and(|it| it.revoked_ms > 0 && invited_ms <= it.revoked_ms)
    }

    /// Whether a name was revoked, and no edge has joined under it since.
    pub(crate) fn is_vacated(&self, name: &str) -> bool {
        self.names.lock().get(name).is_some_and(Decisions::is_vacated)
    }

    /// Changes whenever a decision does.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Records that a key uses a token. The same key may do so again, because the response may have been lost.
    pub(crate) fn claim(&self, name: &str, invited_ms: u64, public_key: &[u8]) -> Result<(), Unclaimable> {
        let hash = ring::digest::digest(&ring::digest::SHA256, public_key);
        let claim = (invited_ms, model::hex::encode(hash.as_ref()));

        let mut result = Ok(());
        self.decide(name, |decisions| {
            if invited_ms <= decisions.revoked_ms {
                result = Err(Unclaimable::Revoked);
            } else if decisions.claims.iter().any(|other| *other != claim) {
                result = Err(Unclaimable::Taken);
            } else {
                decisions.claims.insert(claim);
            }
        });
        result
    }

    /// Whether a snapshot has all of this member's decisions about a name.
    pub(crate) fn is_confirmed_by(&self, other: &Snapshot, name: &str) -> bool {
        self.names.lock().get(name) == other.names.get(name)
    }

    /// Returns when the file is synced. A gateway that has never had an edge gets no file.
    pub(crate) async fn save(&self) -> io::Result<()> {
        let turn = self.saving.clone().lock_owned().await;
        let snapshot = self.snapshot();
        let is_needed = |path: &PathBuf| !snapshot.names.is_empty() || !snapshot.edges.is_empty() || path.exists();
        let Some(path) = self.path.clone().filter(is_needed) else { return Ok(()) };

        let bytes = serde_json::to_vec(&snapshot)?;
        // The write continues if the caller is cancelled, and the next one must wait for it all the same.
        let write = move || {
            let _turn = turn;
            private_file::replace(&path, &bytes)
        };
        tokio::task::spawn_blocking(write).await?
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::NodeReport;

    #[test]
    fn a_name_has_one_key_until_it_is_revoked() {
        let registry = EdgeRegistry::default();
        assert_eq!([b"a", b"a"].map(|key| registry.claim("north", 5, key)), [Ok(()), Ok(())]);
        assert_eq!([5, 6].map(|ms| registry.claim("north", ms, b"b").err()), [0; 2].map(|_| Some(Unclaimable::Taken)));
        assert!(!registry.is_revoked("north", 5) && !registry.is_revoked("north", 0));

        registry.revoke("north");
        let later_ms = unix_ms() + 1;
        assert_eq!(registry.claim("north", 6, b"b"), Err(Unclaimable::Revoked));
        assert_eq!(registry.claim("north", later_ms, b"b"), Ok(()));
        assert_eq!([0, 5, later_ms].map(|ms| registry.is_revoked("north", ms)), [true, true, false]);
    }

    #[test]
    fn a_token_that_is_used_at_two_members_at_once_is_refused_by_both() {
        let [one, other] = [b"a", b"b"].map(|key| {
            let registry = EdgeRegistry::default();
            registry.claim("north", 5, key).unwrap();
            (registry, key)
        });
        assert!(one.0.merge(other.0.snapshot()) && other.0.merge(one.0.snapshot()) && !one.0.merge(other.0.snapshot()));

        for (registry, key) in [one, other] {
            assert_eq!(registry.claim("north", 5, key), Err(Unclaimable::Taken));
        }
    }

    #[tokio::test]
    async fn decisions_and_edges_survive_a_restart_and_an_outdated_member() {
        let dir = tempfile::tempdir().unwrap();
        let open = || EdgeRegistry::open(dir.path(), Telemetry::new());
        let registry = open().unwrap();
        let earlier = Instant::now() - Duration::from_secs(60);
        for name in ["kept", "removed", "revoked"] {
            registry.telemetry.fleet().record_edge(name.into(), name, NodeReport::default(), None, earlier);
        }
        let outdated = registry.snapshot();
        registry.remove("removed");
        registry.revoke("revoked");
        registry.save().await.unwrap();

        let restarted = open().unwrap();
        restarted.merge(outdated);
        assert!(restarted.edges().iter().map(|edge| (&*edge.edge, edge.report_age_ms >= 60_000)).eq([("kept", true)]));
        assert!(restarted.is_revoked("revoked", 0) && !restarted.is_revoked("removed", 0));

        std::fs::write(dir.path().join(FILE), "{").unwrap();
        assert!(open().is_err());
    }

    #[test]
    fn a_cancelled_save_keeps_the_next_one_waiting_until_it_has_written() {
        let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
        let _entered = runtime.enter();
        let dir = tempfile::tempdir().unwrap();
        let registry = EdgeRegistry::open(dir.path(), Telemetry::new()).unwrap();
        registry.revoke("north");

        // The write cannot begin while the only thread is taken.
        let (release, released) = std::sync::mpsc::channel::<()>();
        runtime.spawn_blocking(move || released.recv());
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        assert!(std::pin::pin!(registry.save()).poll(&mut context).is_pending());
        assert!(registry.saving.try_lock().is_err());

        drop(release);
        drop(runtime.block_on(registry.saving.lock()));
        assert!(dir.path().join(FILE).exists());
    }

    #[test]
    fn two_boxes_with_one_name_are_reported_until_it_is_revoked() {
        let (one, other) = (EdgeRegistry::default(), EdgeRegistry::default());
        let error = || {
            one.telemetry.fleet().record_edge("1".into(), "box", Default::default(), None, Instant::now());
            one.telemetry.fleet().nodes(Instant::now()).remove(0).report.last_error
        };
        one.claim("box", 1, b"a").unwrap();
        other.claim("box", 1, b"b").unwrap();
        assert_eq!(error(), "");

        one.merge(other.snapshot());
        assert!(error().starts_with("two boxes"));
        one.revoke("box");
        assert_eq!(error(), "");
    }
}
