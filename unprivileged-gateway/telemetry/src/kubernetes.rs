//! The state of the Kubernetes watches, under Prometheus' metric names.

use crate::StatusSnapshot;
use crate::exposition::Family;
use serde::Serialize;
use std::collections::BTreeMap;

pub(super) fn families(snapshot: &StatusSnapshot) -> Vec<Family> {
    let look = &snapshot.kubernetes;
    if look.server.is_empty() {
        return Vec::new();
    }
    let mut events = Family::counter(
        "prometheus_sd_kubernetes_events",
        "Objects of the Kubernetes API that appeared, changed in a way that matters here, or went, by kind.",
    );
    let mut objects = Family::gauge("bulkhead_kubernetes_objects", "Objects of the Kubernetes API that are known now.");
    for watched in look.kinds.values() {
        let role = || ("role", watched.kind.to_lowercase());
        for (event, count) in EVENTS.iter().zip(watched.events) {
            events.count(vec![role(), ("event", (*event).to_owned())], count);
        }
        objects.count(vec![role()], watched.objects as u64);
    }
    let mut failures = Family::counter(
        "prometheus_sd_kubernetes_failures",
        "Lists and watches of the Kubernetes API that failed; a kind that is not installed is no failure.",
    );
    failures.count(Vec::new(), look.failures);
    vec![events, failures, objects]
}

/// Names of `prometheus_sd_kubernetes_events_total{event}`.
pub const EVENTS: [&str; 3] = ["add", "update", "delete"];

/// The API server as a whole.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "state", content = "why")]
pub enum ApiState {
    /// Not wanted, or there is none.
    #[default]
    Off,
    Connecting,
    Reachable,
    Unreachable(String),
}

/// One kind that is watched.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Watched {
    /// `Pod`.
    pub kind: &'static str,
    /// Objects known now.
    pub objects: usize,
    /// The first list has been received.
    pub listed: bool,
    /// Why it does not work at the moment, or nothing.
    pub trouble: Option<String>,
    /// Changes since the start, in the order of [`EVENTS`].
    #[serde(skip)]
    pub events: [u64; 3],
}

/// A monitor of which nothing, or not everything, is scraped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Rejected {
    /// `serviceMonitor/NAMESPACE/NAME/INDEX` or `podMonitor/...`.
    pub id: String,
    pub why: String,
}

/// One snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct KubernetesSnapshot {
    #[serde(flatten)]
    pub reach: ApiState,
    /// URL of the API server; empty: none.
    pub server: String,
    /// By the plural name of the kind.
    pub kinds: BTreeMap<&'static str, Watched>,
    /// ServiceMonitors and PodMonitors that are served.
    pub monitors: usize,
    pub rejected: Vec<Rejected>,
    /// Failed lists and watches since the start.
    #[serde(skip)]
    pub failures: u64,
}
