//! The state of the Kubernetes watches, under Prometheus' metric names.

use crate::StatusSnapshot;
use crate::exposition::Family;

pub use api::{ApiState, KubernetesSnapshot, RejectedMonitor, WatchedKind};

pub(super) fn families(snapshot: &StatusSnapshot) -> Vec<Family> {
    let state = &snapshot.kubernetes;
    if state.server.is_empty() {
        return Vec::new();
    }
    let mut events = Family::counter(
        "prometheus_sd_kubernetes_events",
        "Kubernetes objects that were added, deleted or changed in a relevant field, by kind.",
    );
    let mut objects = Family::gauge("bulkhead_kubernetes_objects", "Kubernetes objects that are currently known.");
    for watched in state.kinds.values() {
        let role = || ("role", watched.kind.to_lowercase());
        for (event, count) in EVENTS.iter().zip(watched.events) {
            events.count(vec![role(), ("event", (*event).to_owned())], count);
        }
        objects.count(vec![role()], watched.objects as u64);
    }
    let mut failures = Family::counter(
        "prometheus_sd_kubernetes_failures",
        "Failed list and watch requests to the Kubernetes API. A kind that is not installed does not count.",
    );
    failures.count(Vec::new(), state.failures);
    let mut waiting = Family::gauge(
        "bulkhead_kubernetes_pod_wait_seconds",
        "How long records have been waiting for pods on which a rule or a tenant depends.",
    );
    waiting.count(Vec::new(), state.waiting_for_pods_ms.unwrap_or(0) / 1000);
    let mut without = Family::gauge(
        "bulkhead_kubernetes_without_pods",
        "Whether records are stored without their pods, because the API server has not reported them.",
    );
    without.count(Vec::new(), state.is_without_pods.into());
    vec![events, failures, objects, waiting, without]
}

/// The values of the `event` label of `prometheus_sd_kubernetes_events_total`.
pub const EVENTS: [&str; 3] = ["add", "update", "delete"];
