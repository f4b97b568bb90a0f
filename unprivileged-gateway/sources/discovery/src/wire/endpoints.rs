//! Parses the endpoints of services: `EndpointSlice` and the older `Endpoints`.

use super::{Kind, ObjectMetadata, PortWire, absent};
use crate::objects::{Endpoint, EndpointSet, Subset};
use pods::object::{Map, ObjectKey};
use serde::Deserialize;
use std::sync::Arc;

/// The label that names a slice's service.
const SERVICE_NAME: &str = "kubernetes.io/service-name";

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SliceWire {
    metadata: ObjectMetadata,
    #[serde(default, deserialize_with = "absent")]
    address_type: String,
    #[serde(default, deserialize_with = "absent")]
    ports: Vec<PortWire>,
    #[serde(default, deserialize_with = "absent")]
    endpoints: Vec<EndpointWire>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct EndpointWire {
    #[serde(deserialize_with = "absent")]
    addresses: Vec<String>,
    #[serde(deserialize_with = "absent")]
    conditions: EndpointConditions,
    #[serde(deserialize_with = "absent")]
    hostname: String,
    #[serde(deserialize_with = "absent")]
    node_name: String,
    #[serde(deserialize_with = "absent")]
    zone: String,
    #[serde(deserialize_with = "absent")]
    deprecated_topology: Map,
    target_ref: Option<TargetWire>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct EndpointConditions {
    ready: Option<bool>,
    serving: Option<bool>,
    terminating: Option<bool>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct TargetWire {
    kind: String,
    namespace: Arc<str>,
    name: Arc<str>,
}

impl TargetWire {
    fn target(self) -> (String, ObjectKey) {
        (self.kind, ObjectKey { namespace: self.namespace, name: self.name })
    }
}

pub(crate) struct EndpointSlices;

impl Kind for EndpointSlices {
    const GROUP: &'static str = "discovery.k8s.io";
    const KIND: &'static str = "EndpointSlice";
    const PLURAL: &'static str = "endpointslices";
    type Wire = SliceWire;
    type Object = EndpointSet;

    fn convert(wire: SliceWire) -> EndpointSet {
        let mut metadata = wire.metadata;
        let meta = metadata.meta();
        let endpoint = |wire: EndpointWire| Endpoint {
            addresses: wire.addresses,
            ready: wire.conditions.ready,
            serving: wire.conditions.serving,
            terminating: wire.conditions.terminating,
            hostname: wire.hostname,
            node: wire.node_name,
            zone: wire.zone,
            topology: wire.deprecated_topology,
            target: wire.target_ref.map(TargetWire::target),
        };
        let subset = Subset {
            ports: wire.ports.into_iter().map(PortWire::port).collect(),
            endpoints: wire.endpoints.into_iter().map(endpoint).collect(),
        };
        let service = meta.labels.get(SERVICE_NAME).map(|name| name.as_str().into()).unwrap_or_default();
        EndpointSet { meta, service, address_type: wire.address_type, subsets: vec![subset] }
    }
}

#[derive(Debug, Deserialize)]
pub(crate) struct EndpointsWire {
    metadata: ObjectMetadata,
    #[serde(default, deserialize_with = "absent")]
    subsets: Vec<SubsetWire>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct SubsetWire {
    #[serde(deserialize_with = "absent")]
    addresses: Vec<AddressWire>,
    #[serde(deserialize_with = "absent")]
    not_ready_addresses: Vec<AddressWire>,
    #[serde(deserialize_with = "absent")]
    ports: Vec<PortWire>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct AddressWire {
    ip: String,
    #[serde(deserialize_with = "absent")]
    hostname: String,
    #[serde(deserialize_with = "absent")]
    node_name: String,
    target_ref: Option<TargetWire>,
}

pub(crate) struct Endpoints;

impl Kind for Endpoints {
    const GROUP: &'static str = "";
    const KIND: &'static str = "Endpoints";
    const PLURAL: &'static str = "endpoints";
    type Wire = EndpointsWire;
    type Object = EndpointSet;

    fn convert(wire: EndpointsWire) -> EndpointSet {
        let mut metadata = wire.metadata;
        let meta = metadata.meta();
        let endpoint = |ready: bool| {
            move |wire: AddressWire| Endpoint {
                addresses: vec![wire.ip],
                ready: Some(ready),
                hostname: wire.hostname,
                node: wire.node_name,
                target: wire.target_ref.map(TargetWire::target),
                ..Endpoint::default()
            }
        };
        let subset = |wire: SubsetWire| {
            let ready = wire.addresses.into_iter().map(endpoint(true));
            Subset {
                ports: wire.ports.into_iter().map(PortWire::port).collect(),
                endpoints: ready.chain(wire.not_ready_addresses.into_iter().map(endpoint(false))).collect(),
            }
        };
        let service = meta.key.name.clone();
        let subsets = wire.subsets.into_iter().map(subset).collect();
        EndpointSet { meta, service, address_type: String::new(), subsets }
    }
}
