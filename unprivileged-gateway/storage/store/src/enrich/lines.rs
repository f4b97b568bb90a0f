//! Pod metadata for container logs.
//!
//! The file's path provides namespace, pod and container. The watch adds the application, the node, the runtime and,
//! for a static pod, its uid in the API. The first chunk of a file may arrive before the watch reports the pod. It then
//! waits briefly, because lines with and without `app` would form two streams.
//!
//! Waiting delays later lines, so it is suspended for a while after a timeout. If a rule depends on the pod, every
//! chunk waits until the pod is known or has turned out not to exist.

use super::names;
use logs::file::{POD_NAME, POD_UID, PodLogPath};
use model::pod_metadata::{MetadataTarget, UNKNOWN_POD};
use pods::PodIndex;
use pods::object::Pod;
use std::time::{Duration, Instant};

/// The maximum time that a chunk waits for its pod's metadata, counted from its receipt.
pub const TIMEOUT: Duration = pods::WAIT_MAX;
/// How long waiting is suspended after a timeout.
const WAIT_SUSPENSION: Duration = Duration::from_secs(60);

/// The metadata that is stored with each chunk of a container log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileMetadata {
    /// The pairs for [`model::envelope::IntakeMetadata::enrichment`].
    pub enrichment: Vec<(String, String)>,
    /// The values of `kubernetes.metadata`, for [`model::envelope::FileRef::labels`].
    pub labels: Vec<(String, String)>,
}

/// Looks up pod metadata for the log files of one probe.
pub struct LogFileMetadata {
    pods: PodIndex,
    max_wait: Duration,
    /// Waiting is suspended until this time.
    next_wait_from: Option<Instant>,
}

impl LogFileMetadata {
    /// `max_wait` is usually [`TIMEOUT`].
    pub fn new(pods: PodIndex, max_wait: Duration) -> LogFileMetadata {
        LogFileMetadata { pods, max_wait, next_wait_from: None }
    }

    pub fn pods(&self) -> &PodIndex {
        &self.pods
    }

    /// Returns the current metadata of the file's pod. If a rule reads the pod while it, its namespace or its node is
    /// unknown, the result is marked with [`UNKNOWN_POD`].
    pub fn known(&self, file: &PodLogPath) -> FileMetadata {
        let pod = self.pods.by_uid(&file.uid);
        let is_undecided = self.pods.is_read(MetadataTarget::PodLogs)
            && pod.as_ref().is_none_or(|pod| self.pods.lacks_objects(MetadataTarget::PodLogs, Some(pod)));

        let mut metadata = pod.map(|pod| self.of_pod(file, &pod)).unwrap_or_default();
        if is_undecided {
            metadata.enrichment.push((UNKNOWN_POD.to_owned(), String::new()));
        }
        metadata
    }

    fn of_pod(&self, file: &PodLogPath, pod: &Pod) -> FileMetadata {
        let container = pod.containers.iter().find(|c| c.name == file.container);
        let runtime = container.and_then(|c| c.id.split_once("://")).map(|(runtime, _)| runtime.to_owned());
        let runtime = runtime.or_else(|| self.pods.runtime_of(&pod.node).map(|runtime| runtime.to_string()));
        // The path of a static pod has the uid that the kubelet gave it, whereas the API has given it another.
        let is_static = pod.meta.uid != file.uid;
        let pairs = [
            ("app", names::app(pod).map(str::to_owned)),
            ("container_runtime", runtime),
            ("k8s.node.name", Some(pod.node.to_string())),
            (POD_NAME, is_static.then(|| pod.meta.key.name.to_string())),
            (POD_UID, is_static.then(|| pod.meta.uid.clone())),
        ];
        let pairs = pairs.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));

        let chosen = self.pods.chosen().for_target(MetadataTarget::PodLogs);
        let chosen = chosen.iter().flat_map(|chosen| chosen.attributes(pod));
        FileMetadata {
            enrichment: pairs.filter(|(_, value)| !value.is_empty()).collect(),
            labels: chosen.map(|(name, value)| (name.to_owned(), value)).collect(),
        }
    }

    /// Returns whether a chunk received at `since` should keep waiting for its pod's metadata. `first` marks the first
    /// chunk of a file; later chunks do not wait for an unknown pod.
    pub fn should_wait(&mut self, file: &PodLogPath, first: bool, since: Instant) -> bool {
        if self.pods.is_required(MetadataTarget::PodLogs) {
            let must_wait = self.pods.must_wait_for_uid(MetadataTarget::PodLogs, &file.uid);
            if first && !must_wait && self.pods.by_uid(&file.uid).is_none() {
                let PodLogPath { namespace, pod, .. } = file;
                tracing::warn!(namespace, pod, "the pod of a log file is unknown, so conditions on it are undecided");
            }
            return must_wait;
        }

        // Either the first list from the API is still pending, or the watch has yet to report a new pod.
        let may_be_reported_soon =
            self.pods.is_expected() || (first && self.pods.is_watched() && self.pods.by_uid(&file.uid).is_none());
        if !may_be_reported_soon {
            return false;
        }

        let now = Instant::now();
        if self.next_wait_from.is_some_and(|from| now < from) {
            return false;
        }
        let late = now.saturating_duration_since(since) >= self.max_wait;
        if late {
            self.next_wait_from = Some(now + WAIT_SUSPENSION);
        }
        !late
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pods::sample;
    use std::sync::Arc;

    fn file(uid: &str) -> PodLogPath {
        let [namespace, pod, uid, container] = ["shop", "cart", uid, "web"].map(str::to_owned);
        PodLogPath { namespace, pod, uid, container, restart: 0 }
    }

    fn known(lines: &LogFileMetadata, uid: &str) -> String {
        let pairs = lines.known(&file(uid)).enrichment;
        pairs.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn lines_get_the_pod_metadata_that_their_path_lacks() {
        let pods = PodIndex::default();
        let lines = LogFileMetadata::new(pods.clone(), TIMEOUT);
        assert_eq!(known(&lines, "a"), "");
        let mut pod = sample("a", "10.0.0.1");
        pod.meta.labels.insert("app.kubernetes.io/name".into(), "cart".into());
        pods.put(Arc::new(pod));
        assert_eq!(known(&lines, "a"), "app=cart container_runtime=containerd k8s.node.name=n1");
    }

    #[test]
    fn a_static_pod_gets_the_uid_by_which_the_api_knows_it() {
        let pods = PodIndex::default();
        let lines = LogFileMetadata::new(pods.clone(), TIMEOUT);
        let mut pod = sample("api-uid", "10.0.0.1");
        pod.mirror = Some("0123abcd".into());
        pod.containers[0].id = String::new();
        pods.put(Arc::new(sample("other", "10.0.0.2")));
        pods.put(Arc::new(pod));
        let expected = "container_runtime=containerd k8s.node.name=n1 k8s.pod.name=cart-api-uid k8s.pod.uid=api-uid";
        assert_eq!(known(&lines, "0123abcd"), expected, "its container has no id yet, but the node's runtime is known");
    }

    #[test]
    fn only_the_first_bytes_of_a_file_wait_and_only_where_a_watch_works() {
        let pods = PodIndex::default();
        let now = Instant::now();
        let mut lines = LogFileMetadata::new(pods.clone(), TIMEOUT);
        assert!(!lines.should_wait(&file("late"), true, now), "there is no API server");
        pods.replace_all(Vec::new());
        assert!(lines.should_wait(&file("late"), true, now));
        assert!(!lines.should_wait(&file("late"), false, now));
        pods.watched(false);
        assert!(!lines.should_wait(&file("late"), true, now), "the API server is unreachable");
        pods.watched(true);
        pods.put(Arc::new(sample("late", "10.0.0.1")));
        assert!(!lines.should_wait(&file("late"), true, now), "the pod is known");
        let long_ago = now.checked_sub(TIMEOUT).expect("the uptime should exceed the timeout");
        assert!(!lines.should_wait(&file("never"), true, long_ago));
        assert!(!lines.should_wait(&file("another"), true, now), "waiting should be suspended after a timeout");
    }
}
