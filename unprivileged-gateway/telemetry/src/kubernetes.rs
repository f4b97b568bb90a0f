//! The state of the Kubernetes watches, under Prometheus' metric names.

use crate::StatusSnapshot;
use crate::exposition::Family;
use serde::Serialize;
use std::collections::BTreeMap;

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
    vec![events, failures, objects]
}

/// The values of the `event` label of `prometheus_sd_kubernetes_events_total`.
pub const EVENTS: [&str; 3] = ["add", "update", "delete"];

/// The state of the connection to the API server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "state", content = "why")]
pub enum ApiState {
    /// Kubernetes is not configured, or no API server was found.
    #[default]
    Off,
    Connecting,
    Reachable,
    Unreachable(String),
}

/// The state of the watch of one kind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Watched {
    /// The kind, such as `Pod`.
    pub kind: &'static str,
    /// The number of objects that are currently known.
    pub objects: usize,
    /// Whether the initial list has been received.
    pub listed: bool,
    /// The current error, if any.
    pub trouble: Option<String>,
    /// The number of events since startup, in the order of [`EVENTS`].
    #[serde(skip)]
    pub events: [u64; 3],
}

/// A monitor that is not scraped, or is only partly scraped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Rejected {
    /// An ID such as `serviceMonitor/NAMESPACE/NAME/INDEX`.
    pub id: String,
    pub why: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct KubernetesSnapshot {
    #[serde(flatten)]
    pub reach: ApiState,
    /// The URL of the API server. It is empty if there is none.
    pub server: String,
    /// The watches, by the plural name of their kind.
    pub kinds: BTreeMap<&'static str, Watched>,
    /// The number of ServiceMonitors and PodMonitors in use.
    pub monitors: usize,
    pub rejected: Vec<Rejected>,
    /// The number of failed lists and watches since startup.
    #[serde(skip)]
    pub failures: u64,
}
