//! Kubernetes objects, reduced to the fields that decide a target, a label or an attribute.
//!
//! Ten thousand pods then take a few tens of MiB, and changes of other fields are ignored.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// Names to values: labels and annotations.
pub type Map = BTreeMap<String, String>;

/// Namespace and name: unique within a kind at any moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Key {
    pub namespace: Arc<str>,
    pub name: Arc<str>,
}

/// What every object has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Meta {
    pub key: Key,
    pub uid: String,
    pub labels: Map,
    pub annotations: Map,
}

/// A pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pod {
    pub meta: Meta,
    /// `spec.nodeName`.
    pub node: Arc<str>,
    pub host_network: bool,
    /// `status.podIPs`, the first one first; empty until the pod has a network.
    pub ips: Vec<IpAddr>,
    pub host_ip: Option<IpAddr>,
    /// `Pending`, `Running`, `Succeeded`, `Failed`, `Unknown`.
    pub phase: String,
    /// Of the condition `Ready`; none: unknown.
    pub ready: Option<bool>,
    /// `status.startTime`, RFC 3339.
    pub started: Option<String>,
    /// Kind and name of the owner that controls it, such as `ReplicaSet` and `web-5d9f`.
    pub controller: Option<(String, String)>,
    /// Init containers first, as they are listed.
    pub containers: Vec<Container>,
    /// `metadata.annotations["kubernetes.io/config.mirror"]`: logs of a static pod are under this instead of its uid.
    pub mirror: Option<String>,
}

/// A container of a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Container {
    pub name: String,
    pub image: String,
    /// `containerd://0123...`; empty until it runs.
    pub id: String,
    pub init: bool,
    pub ports: Vec<ContainerPort>,
}

/// A declared port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContainerPort {
    pub name: String,
    pub number: u16,
    /// `TCP`, `UDP`, `SCTP`.
    pub protocol: String,
}

/// A service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Service {
    pub meta: Meta,
}

/// A slice of a service's endpoints; an `Endpoints` object becomes one of these.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Endpoints {
    pub meta: Meta,
    /// Label `kubernetes.io/service-name` of a slice; the name of an `Endpoints` object.
    pub service: Arc<str>,
    pub ports: Vec<EndpointPort>,
    pub endpoints: Vec<Endpoint>,
}

/// A port that every endpoint of the slice has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EndpointPort {
    pub name: String,
    pub number: u16,
    pub protocol: String,
}

/// One address behind a service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Endpoint {
    pub addresses: Vec<IpAddr>,
    pub ready: Option<bool>,
    pub hostname: String,
    pub node: String,
    /// Kind (`Pod`, `Node`), namespace and name of what is behind it.
    pub target: Option<(String, Key)>,
}

/// A namespace or a node: only its labels and annotations are needed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LabelledObject {
    pub meta: Meta,
}
