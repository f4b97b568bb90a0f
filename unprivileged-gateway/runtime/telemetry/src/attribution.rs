//! Counts how the pods of OTLP resources were identified, and how many requests waited for the pod watch.

use crate::exposition::Family;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// How a resource's pod was identified, or why it was not. `docs/guides/kubernetes.md` explains each result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attribution {
    ByAttributes,
    ByHostName,
    ByAddress,
    Forwarded,
    OtherOrigin,
    UnknownPod,
    AmbiguousName,
    NodeAddress,
    EndedPod,
    UnknownAddress,
}

impl Attribution {
    pub const ALL: [Attribution; 10] = [
        Attribution::ByAttributes,
        Attribution::ByHostName,
        Attribution::ByAddress,
        Attribution::Forwarded,
        Attribution::OtherOrigin,
        Attribution::UnknownPod,
        Attribution::AmbiguousName,
        Attribution::NodeAddress,
        Attribution::EndedPod,
        Attribution::UnknownAddress,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Attribution::ByAttributes => "by_attributes",
            Attribution::ByHostName => "by_host_name",
            Attribution::ByAddress => "by_address",
            Attribution::Forwarded => "forwarded",
            Attribution::OtherOrigin => "other_origin",
            Attribution::UnknownPod => "unknown_pod",
            Attribution::AmbiguousName => "ambiguous_name",
            Attribution::NodeAddress => "node_address",
            Attribution::EndedPod => "ended_pod",
            Attribution::UnknownAddress => "unknown_address",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PodWait {
    Found,
    NotFound,
    /// The request did not wait, because the waiting requests already held too much memory.
    NoMemory,
}

const WAITS: [(PodWait, &str); 3] =
    [(PodWait::Found, "found"), (PodWait::NotFound, "not_found"), (PodWait::NoMemory, "no_memory")];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestAttribution {
    resources: [u32; Attribution::ALL.len()],
    pub wait: Option<PodWait>,
}

impl RequestAttribution {
    pub fn add(&mut self, result: Attribution) {
        self.resources[result as usize] += 1;
    }

    pub fn count(&self, result: Attribution) -> u32 {
        self.resources[result as usize]
    }
}

#[derive(Default)]
pub struct Attributions {
    resources: [AtomicU64; Attribution::ALL.len()],
    waits: [AtomicU64; WAITS.len()],
}

impl Attributions {
    pub fn add(&self, request: &RequestAttribution) {
        for (total, count) in self.resources.iter().zip(request.resources).filter(|(_, count)| *count > 0) {
            total.fetch_add(count.into(), Relaxed);
        }
        if let Some(wait) = request.wait {
            self.waits[wait as usize].fetch_add(1, Relaxed);
        }
    }

    pub(super) fn families(&self) -> [Family; 2] {
        let mut resources = Family::counter(
            "bulkhead_receiver_pod_attributions",
            "OTLP resources, by how their pod was identified (by_...) or why they got no pod metadata.",
        );
        for result in Attribution::ALL {
            resources.count(vec![("result", result.name().to_owned())], self.resources[result as usize].load(Relaxed));
        }
        let mut waits = Family::counter(
            "bulkhead_receiver_pod_waits",
            "Requests that waited for a starting pod to appear in the Kubernetes API, or that the memory limit kept \
             from waiting.",
        );
        for (result, name) in WAITS {
            waits.count(vec![("result", name.to_owned())], self.waits[result as usize].load(Relaxed));
        }
        [resources, waits]
    }
}
