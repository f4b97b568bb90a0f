//! Parses the JSON of the Kubernetes API directly into reduced objects.
//!
//! Unneeded fields are skipped while parsing and never stored. [`Kind`] defines a kind's API path and format, and
//! the watches receive a [`RawObject`]. In a built-in kind, a value of an unexpected type fails the whole
//! list, but the server validates those types. It may not do so for custom resources, so each `spec` is decoded
//! separately.

mod endpoints;
mod ingress;
mod monitor;
mod node;
mod placement;
mod pod;
mod raw;
mod related;
mod service;

pub(crate) use endpoints::{EndpointSlices, Endpoints};
pub(crate) use ingress::Ingresses;
pub(crate) use monitor::{PodMonitors, Probes, ScrapeConfigs, ServiceMonitors};
pub(crate) use node::Nodes;
pub(crate) use pod::Pods;
pub(crate) use raw::RawObject;
pub(crate) use related::{Jobs, Namespaces, ReplicaSets};
pub(crate) use service::Services;

use crate::objects::Port;
use kube::core::{ApiResource, GroupVersionKind};
use pods::object::{Map, Meta, ObjectKey};
use serde::Deserialize;
use serde::de::{DeserializeOwned, Deserializer};
use std::fmt::Debug;
use std::sync::Arc;

/// `kubectl apply` stores a copy of the whole object here.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// A kind of object that can be watched.
pub(crate) trait Kind: Send + Sync + 'static {
    /// The API group, which is empty for the core group.
    const GROUP: &'static str;
    const VERSION: &'static str = "v1";
    const KIND: &'static str;
    const PLURAL: &'static str;
    /// The object as the server sends it.
    type Wire: DeserializeOwned;
    /// The reduced object that is cached.
    type Object: Clone + Debug + PartialEq + Send + Sync + 'static;

    fn convert(wire: Self::Wire) -> Self::Object;
}

/// Describes a kind to `kube`.
pub(crate) fn resource<K: Kind>() -> ApiResource {
    ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk(K::GROUP, K::VERSION, K::KIND), K::PLURAL)
}

/// The `metadata` of any kind.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ObjectMetadata {
    name: Arc<str>,
    #[serde(deserialize_with = "absent")]
    namespace: Arc<str>,
    uid: String,
    #[serde(deserialize_with = "absent")]
    labels: Map,
    #[serde(deserialize_with = "absent")]
    annotations: Map,
    #[serde(deserialize_with = "absent")]
    owner_references: Vec<OwnerWire>,
}

impl ObjectMetadata {
    /// Moves out the fields that are kept. The name and the owners remain.
    pub(crate) fn meta(&mut self) -> Meta {
        self.annotations.remove(LAST_APPLIED);
        Meta {
            key: ObjectKey { namespace: self.namespace.clone(), name: self.name.clone() },
            uid: std::mem::take(&mut self.uid),
            labels: std::mem::take(&mut self.labels),
            annotations: std::mem::take(&mut self.annotations),
        }
    }
}

/// Treats `null` as absent.
fn absent<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(from: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct OwnerWire {
    kind: String,
    name: String,
    uid: String,
    #[serde(deserialize_with = "absent")]
    controller: bool,
}

/// An absent protocol is TCP.
fn protocol(given: String) -> String {
    if given.is_empty() { "TCP".to_owned() } else { given }
}

/// An object of which only the metadata is needed.
#[derive(Debug, Deserialize)]
pub(crate) struct MetadataOnly {
    metadata: ObjectMetadata,
}

/// A port of a service or of its endpoints.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PortWire {
    #[serde(deserialize_with = "absent")]
    name: String,
    port: Option<i64>,
    #[serde(deserialize_with = "absent")]
    protocol: String,
    #[serde(deserialize_with = "absent")]
    app_protocol: String,
}

impl PortWire {
    fn port(self) -> Port {
        let number = self.port.map(|number| u16::try_from(number).unwrap_or(0));
        Port { name: self.name, number, protocol: protocol(self.protocol), app_protocol: self.app_protocol }
    }
}
