//! Parses the JSON of the Kubernetes API directly into reduced objects.
//!
//! Unneeded fields are skipped while parsing and never stored. [`Kind`] defines a kind's API path and format, and
//! [`WatchedObject`] adapts it for the watches. In a built-in kind, a value of an unexpected type fails the whole
//! page, but the server validates those types. It may not do so for custom resources, so each `spec` is decoded
//! separately.

mod endpoints;
mod ingress;
mod monitor;
mod node;
mod pod;
mod related;
mod service;

pub(crate) use endpoints::{EndpointSlices, Endpoints};
pub(crate) use ingress::Ingresses;
pub(crate) use monitor::{PodMonitors, Probes, ScrapeConfigs, ServiceMonitors};
pub(crate) use node::Nodes;
pub(crate) use pod::Pods;
pub(crate) use related::{Jobs, Namespaces, ReplicaSets};
pub(crate) use service::Services;

use crate::objects::Port;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use pods::object::{Map, Meta, ObjectKey};
use serde::Deserialize;
use serde::de::{DeserializeOwned, Deserializer};
use std::borrow::Cow;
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

    fn convert(wire: Self::Wire) -> (ObjectMetadata, Self::Object);
}

/// The `metadata` of any kind.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ObjectMetadata {
    name: Arc<str>,
    #[serde(deserialize_with = "absent")]
    namespace: Arc<str>,
    uid: String,
    resource_version: String,
    #[serde(deserialize_with = "absent")]
    labels: Map,
    #[serde(deserialize_with = "absent")]
    annotations: Map,
    #[serde(deserialize_with = "absent")]
    owner_references: Vec<OwnerWire>,
}

impl ObjectMetadata {
    /// Moves out the fields that are kept. The name and the resource version remain.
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

/// One object from the API. `kube`'s watcher needs its name and version.
pub(crate) struct WatchedObject<K: Kind> {
    meta: ObjectMeta,
    pub(crate) object: K::Object,
}

impl<K: Kind> WatchedObject<K> {
    pub(crate) fn key(&self) -> ObjectKey {
        let text = |part: &Option<String>| part.as_deref().unwrap_or_default().into();
        ObjectKey { namespace: text(&self.meta.namespace), name: text(&self.meta.name) }
    }
}

impl<K: Kind> Clone for WatchedObject<K> {
    fn clone(&self) -> Self {
        WatchedObject { meta: self.meta.clone(), object: self.object.clone() }
    }
}

impl<K: Kind> Debug for WatchedObject<K> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {:?}", K::KIND, self.key())
    }
}

impl<'de, K: Kind> Deserialize<'de> for WatchedObject<K> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let (metadata, object) = K::convert(K::Wire::deserialize(from)?);
        let text = |part: &str| Some(part.to_owned()).filter(|part| !part.is_empty());
        let meta = ObjectMeta {
            name: text(&metadata.name),
            namespace: text(&metadata.namespace),
            resource_version: text(&metadata.resource_version),
            ..ObjectMeta::default()
        };
        Ok(WatchedObject { meta, object })
    }
}

impl<K: Kind> kube::Resource for WatchedObject<K> {
    type DynamicType = ();
    type Scope = kube::core::DynamicResourceScope;

    fn kind(_: &()) -> Cow<'_, str> {
        K::KIND.into()
    }
    fn group(_: &()) -> Cow<'_, str> {
        K::GROUP.into()
    }
    fn version(_: &()) -> Cow<'_, str> {
        K::VERSION.into()
    }
    fn plural(_: &()) -> Cow<'_, str> {
        K::PLURAL.into()
    }
    fn meta(&self) -> &ObjectMeta {
        &self.meta
    }
    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.meta
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct OwnerWire {
    kind: String,
    name: String,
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
