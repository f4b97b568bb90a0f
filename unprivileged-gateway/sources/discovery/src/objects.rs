//! Kubernetes objects other than pods, reduced to the fields that decide a target or a meta label.
//!
//! A change of any other field, such as a node's heartbeat, leaves the reduced object equal and causes no work.

use pods::object::{Map, Meta, ObjectKey};
use std::sync::Arc;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Node {
    pub meta: Meta,
    pub provider_id: String,
    /// The type and the status of each condition, such as `Ready` and `True`.
    pub conditions: Vec<(String, String)>,
    /// The type and the value of each address, such as `InternalIP` and `10.0.0.1`, in the API's order.
    pub addresses: Vec<(String, String)>,
    pub kubelet_port: u16,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Namespace {
    pub meta: Meta,
}

/// A ReplicaSet or a Job. Its `meta` has no labels or annotations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodOwner {
    pub meta: Meta,
    /// The kind and the name of the object that controls this one.
    pub controller: Option<(String, String)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Service {
    pub meta: Meta,
    /// The value of `spec.type`, such as `ClusterIP`.
    pub kind: String,
    pub cluster_ip: String,
    pub external_name: String,
    /// The addresses of its load balancer, joined by commas.
    pub load_balancer_ip: String,
    pub ports: Vec<Port>,
    /// The labels of the pods behind it. It is empty if Kubernetes does not manage the endpoints.
    pub selector: Map,
    pub publishes_unready: bool,
    /// The first of `spec.ipFamilies` if the service is dual-stack.
    pub primary_family: Option<String>,
}

/// An EndpointSlice, which has one subset, or an Endpoints object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EndpointSet {
    pub meta: Meta,
    /// The name of its service, which need not exist.
    pub service: Arc<str>,
    /// `IPv4`, `IPv6` or `FQDN`. An Endpoints object has none.
    pub address_type: String,
    pub subsets: Vec<Subset>,
}

/// Endpoints that have the same ports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subset {
    pub ports: Vec<Port>,
    pub endpoints: Vec<Endpoint>,
}

/// A port of a service or of its endpoints.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Port {
    pub name: String,
    /// A slice may omit the number, which means every port.
    pub number: Option<u16>,
    pub protocol: String,
    pub app_protocol: String,
}

/// One pod or host behind a service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Endpoint {
    /// IP addresses, or names in a slice of the type `FQDN`.
    pub addresses: Vec<String>,
    pub ready: Option<bool>,
    pub serving: Option<bool>,
    pub terminating: Option<bool>,
    pub hostname: String,
    pub node: String,
    pub zone: String,
    /// The value of `deprecatedTopology`.
    pub topology: Map,
    /// The kind (`Pod`, `Node`), the namespace and the name of the object behind it.
    pub target: Option<(String, ObjectKey)>,
}

impl Endpoint {
    /// Returns the object behind this endpoint if it is of the given kind.
    pub fn target_of(&self, kind: &str) -> Option<&ObjectKey> {
        self.target.as_ref().filter(|(actual, _)| actual == kind).map(|(_, key)| key)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ingress {
    pub meta: Meta,
    pub class: String,
    /// The hosts that have a certificate. The first part of a name may be `*`.
    pub tls_hosts: Vec<String>,
    /// The host and the path of each route. A rule without paths has the one path `/`.
    pub routes: Vec<(String, String)>,
}
