//! Remembers the pods of this node across restarts, because their log files can outlast them in the API.
//!
//! The gateway cannot see those files. The kubelet removes them soon after the pod, but the probe may still hold them
//! open behind a full WAL, so a deleted pod is kept for [`KEPT_MS`]. Limitation: at most [`PODS_MAX`] pods are kept.
//! A missing or damaged file only makes the conditions on deleted pods undecided.

use pods::PodIndex;
use pods::object::Pod;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The file in `storage.path`.
const FILE: &str = "pods.json";
const KEPT_MS: u64 = 7 * 24 * 3600 * 1000;
const PODS_MAX: usize = 1024;
/// Changes of pods within this time are written together.
const WRITE_DELAY: Duration = Duration::from_secs(1);
/// This annotation repeats the whole manifest, whose environment variables may be secret.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Entry {
    pod: Arc<Pod>,
    /// The Unix time in milliseconds at which the pod was first found to be deleted.
    deleted_ms: Option<u64>,
}

#[derive(Clone)]
pub struct RememberedPods {
    path: PathBuf,
    node: String,
    pods: PodIndex,
    by_uid: BTreeMap<String, Entry>,
}

/// Removes what no rule reads, so that a change of the pod's status causes no write.
fn lasting_part(pod: &Pod) -> Pod {
    let mut pod = Pod { ips: Vec::new(), phase: String::new(), ready: None, ..pod.clone() };
    pod.meta.annotations.remove(LAST_APPLIED);
    pod
}

/// Applies [`KEPT_MS`] and [`PODS_MAX`].
fn within_limits(by_uid: BTreeMap<String, Entry>, now_ms: u64) -> BTreeMap<String, Entry> {
    let mut kept: Vec<(String, Entry)> = by_uid.into_iter().collect();
    kept.retain(|(_, entry)| entry.deleted_ms.is_none_or(|at| now_ms.saturating_sub(at) < KEPT_MS));
    // Existing pods come first, and then the most recently deleted ones.
    kept.sort_by_key(|(_, entry)| Reverse(entry.deleted_ms.unwrap_or(u64::MAX)));
    kept.into_iter().take(PODS_MAX).collect()
}

impl RememberedPods {
    /// Gives the index the pods that an earlier process has saved in `directory`.
    pub fn open(directory: &Path, node: &str, pods: &PodIndex) -> RememberedPods {
        let path = directory.join(FILE);
        let saved = crate::saved_state::read_file_at_start(&path).and_then(|json| serde_json::from_slice(&json).ok());

        let remembered =
            RememberedPods { path, node: node.to_owned(), pods: pods.clone(), by_uid: saved.unwrap_or_default() };
        remembered.publish();
        remembered
    }

    fn publish(&self) {
        self.pods.remember(self.by_uid.values().map(|entry| entry.pod.clone()));
    }

    /// Saves the pods whenever they have changed, and once more when it is stopped.
    pub async fn run(mut self, stop: CancellationToken) {
        let mut changes = self.pods.changes();
        loop {
            let is_last = stop.is_cancelled();
            if self.update(telemetry::unix_ms()) {
                let copy = self.clone();
                if let Ok(Err(error)) = tokio::task::spawn_blocking(move || copy.save()).await {
                    tracing::warn!(path = %self.path.display(), %error, "failed to save the pods of this node");
                }
            }
            if is_last {
                return;
            }

            stop.run_until_cancelled(changes.changed()).await;
            stop.run_until_cancelled(tokio::time::sleep(WRITE_DELAY)).await;
        }
    }

    /// Takes over what the watch knows, and returns whether anything has changed.
    fn update(&mut self, now_ms: u64) -> bool {
        // Before the first list, every pod would seem deleted.
        if !self.pods.is_listed() {
            return false;
        }
        let next = within_limits(self.merged_with_watch(now_ms), now_ms);
        let has_changed = next != self.by_uid;
        if has_changed {
            self.by_uid = next;
            self.publish();
        }
        has_changed
    }

    /// Returns the remembered pods together with those that the watch has now.
    fn merged_with_watch(&self, now_ms: u64) -> BTreeMap<String, Entry> {
        let mut watched = self.pods.all();
        // If no pod has this node's name, the pods of all nodes are kept.
        if watched.iter().any(|(pod, _)| *pod.node == self.node) {
            watched.retain(|(pod, _)| *pod.node == self.node);
        }

        // Every known pod counts as deleted, unless the watch still has it.
        let mut merged = self.by_uid.clone();
        for entry in merged.values_mut() {
            entry.deleted_ms.get_or_insert(now_ms);
        }
        for (pod, is_deleted) in watched.into_iter().take(PODS_MAX) {
            let since = merged.get(&pod.meta.uid).and_then(|known| known.deleted_ms).unwrap_or(now_ms);
            let entry = Entry { pod: Arc::new(lasting_part(&pod)), deleted_ms: is_deleted.then_some(since) };
            merged.insert(pod.meta.uid.clone(), entry);
        }
        merged
    }

    fn save(&self) -> io::Result<()> {
        crate::private_file::replace(&self.path, &serde_json::to_vec(&self.by_uid)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_pod_that_is_deleted_during_a_restart_is_known_for_a_week() {
        let directory = tempfile::tempdir().unwrap();
        let mut pod = pods::sample("job", "10.0.0.1");
        pod.meta.labels.insert("team".into(), "red".into());
        pod.meta.annotations.insert(LAST_APPLIED.into(), "PASSWORD".into());

        let before = PodIndex::default();
        before.replace_all(vec![Arc::new(pod)]);
        let stop = CancellationToken::new();
        stop.cancel();
        RememberedPods::open(directory.path(), "n1", &before).run(stop).await;
        assert!(!std::fs::read_to_string(directory.path().join(FILE)).unwrap().contains("PASSWORD"));

        let after = PodIndex::default();
        let mut remembered = RememberedPods::open(directory.path(), "n1", &after);
        assert!(!remembered.update(5 * KEPT_MS), "no list has arrived");
        after.replace_all(Vec::new());
        assert!(remembered.update(6 * KEPT_MS) && !remembered.update(7 * KEPT_MS - 1));
        assert_eq!(after.by_uid("job").unwrap().meta.labels["team"], "red");

        assert!(remembered.update(7 * KEPT_MS));
        assert_eq!(after.by_uid("job"), None);
    }
}
