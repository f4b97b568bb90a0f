//! Kubernetes objects, reduced to the fields that decide a target, a label or an attribute.
//!
//! Ten thousand pods then take a few tens of MiB, and changes of other fields are ignored.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// Labels or annotations.
pub type Map = BTreeMap<String, String>;

/// A namespace and a name, which are unique within a kind at any moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct ObjectKey {
    pub namespace: Arc<str>,
    pub name: Arc<str>,
}

/// The metadata that every object has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Meta {
    pub key: ObjectKey,
    pub uid: String,
    pub labels: Map,
    pub annotations: Map,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pod {
    pub meta: Meta,
    /// `spec.nodeName`.
    pub node: Arc<str>,
    pub host_network: bool,
    /// `spec.hostname`, which is empty if the pod's name is its host name.
    pub hostname: String,
    /// `status.podIPs`, with the primary address first. It is empty until the pod has a network.
    pub ips: Vec<IpAddr>,
    pub host_ip: Option<IpAddr>,
    /// `Pending`, `Running`, `Succeeded`, `Failed`, `Unknown`.
    pub phase: String,
    /// The status of the condition `Ready`, or `None` if it is unknown.
    pub ready: Option<bool>,
    /// `status.startTime`, RFC 3339.
    pub started: Option<String>,
    /// The kind and name of the pod's controller, such as `ReplicaSet` and `web-5d9f`.
    pub controller: Option<(String, String)>,
    pub controller_uid: String,
    /// The init containers followed by the regular ones, in the order of the spec.
    pub containers: Vec<Container>,
    /// The annotation `kubernetes.io/config.mirror`. The logs of a static pod are stored under it instead of the UID.
    pub mirror: Option<String>,
    #[serde(skip)]
    pub placement: Placement,
}

/// What a pod's rules for the scheduler say about its node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    /// The node that a DaemonSet has created the pod for. It is known before the pod is scheduled.
    pub wanted_node: Option<Arc<str>>,
    /// Whether it tolerates a taint that would keep a plain DaemonSet away.
    pub tolerates_taints: bool,
    pub is_for_windows: bool,
}

/// The kubelet truncates a host name to the length of a DNS label.
const HOSTNAME_BYTES_MAX: usize = 63;

impl Pod {
    /// Whether the pod has terminated. Its status may still show an address that it has released.
    pub fn has_ended(&self) -> bool {
        matches!(self.phase.as_str(), "Succeeded" | "Failed")
    }

    /// Whether the container at this position has ended for good.
    pub fn has_finished(&self, container: usize) -> bool {
        let container = &self.containers[container];
        self.has_ended() || container.init && !container.is_sidecar && self.phase == "Running"
    }

    /// Whether the pod is on a node and has not reported its address yet. Its containers may already be running.
    pub fn is_starting(&self) -> bool {
        self.ips.is_empty() && !self.node.is_empty() && !self.host_network && !self.has_ended()
    }

    pub fn has_address(&self, address: IpAddr) -> bool {
        self.ips.iter().any(|own| own.to_canonical() == address.to_canonical())
    }

    /// The host name that its processes see. A pod in the node's network has the node's name instead of its own.
    pub fn own_hostname(&self) -> Option<&str> {
        let name = if self.hostname.is_empty() { &*self.meta.key.name } else { &self.hostname };
        let truncated = name.get(..HOSTNAME_BYTES_MAX).map_or(name, |start| start.trim_end_matches(['-', '.']));
        (!self.host_network).then_some(truncated)
    }

    /// The position of the container that has or had this id, with or without the name of the runtime.
    pub fn container_by_id(&self, id: &str) -> Option<usize> {
        let id = bare(id);
        self.containers.iter().position(|container| container.ids().any(|own| own == id))
    }

    /// The position of the only container that is not an init container.
    pub fn only_container(&self) -> Option<usize> {
        let mut regular = self.containers.iter().enumerate().filter(|(_, container)| !container.init);
        regular.next().filter(|_| regular.next().is_none()).map(|(at, _)| at)
    }
}

/// A container's id without the name of its runtime.
pub fn bare(id: &str) -> &str {
    id.rsplit_once("://").map_or(id, |(_, id)| id)
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Container {
    pub name: String,
    pub image: String,
    /// The ID, such as `containerd://0123...`. It is empty until the container runs.
    pub id: String,
    /// The ID before the last restart, or an empty string.
    pub previous_id: String,
    pub init: bool,
    /// Whether it is an init container that keeps running beside the others.
    pub is_sidecar: bool,
    pub ports: Vec<ContainerPort>,
}

impl Container {
    /// The current and the previous ID, without the name of the runtime.
    pub fn ids(&self) -> impl Iterator<Item = &str> {
        [&self.id, &self.previous_id].into_iter().filter(|id| !id.is_empty()).map(|id| bare(id))
    }
}

/// A declared port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerPort {
    pub name: String,
    pub number: u16,
    /// `TCP`, `UDP`, `SCTP`.
    pub protocol: String,
}
