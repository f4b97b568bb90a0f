//! Parses the endpoints of services: `EndpointSlice` and the older `Endpoints`.

use super::{Kind, ObjectMetadata, absent, protocol};
use pods::object::{Endpoint, EndpointPort, Endpoints, Key};
use serde::Deserialize;
use std::sync::Arc;

/// The label that names a slice's service.
const SERVICE_NAME: &str = "kubernetes.io/service-name";

#[derive(Debug, Deserialize)]
pub(crate) struct SliceWire {
    metadata: ObjectMetadata,
    #[serde(default, deserialize_with = "absent")]
    ports: Vec<PortWire>,
    #[serde(default, deserialize_with = "absent")]
    endpoints: Vec<EndpointWire>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct PortWire {
    #[serde(deserialize_with = "absent")]
    name: String,
    #[serde(deserialize_with = "absent")]
    port: i64,
    #[serde(deserialize_with = "absent")]
    protocol: String,
}

impl PortWire {
    fn port(self) -> EndpointPort {
        // Without a number every port is meant; nothing can be scraped there.
        let number = u16::try_from(self.port).unwrap_or(0);
        EndpointPort { name: self.name, number, protocol: protocol(self.protocol) }
    }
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
    target_ref: Option<TargetWire>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct EndpointConditions {
    ready: Option<bool>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct TargetWire {
    kind: String,
    namespace: Arc<str>,
    name: Arc<str>,
}

impl TargetWire {
    fn target(self) -> (String, Key) {
        (self.kind, Key { namespace: self.namespace, name: self.name })
    }
}

/// Marker of the kind `EndpointSlice`.
pub(crate) struct EndpointSlices;

impl Kind for EndpointSlices {
    const GROUP: &'static str = "discovery.k8s.io";
    const KIND: &'static str = "EndpointSlice";
    const PLURAL: &'static str = "endpointslices";
    type Wire = SliceWire;
    type Object = Vec<Arc<Endpoints>>;

    fn convert(wire: SliceWire) -> (ObjectMetadata, Vec<Arc<Endpoints>>) {
        let mut head = wire.metadata;
        let meta = head.meta();
        let endpoint = |wire: EndpointWire| Endpoint {
            addresses: wire.addresses.iter().filter_map(|address| address.parse().ok()).collect(),
            ready: wire.conditions.ready,
            hostname: wire.hostname,
            node: wire.node_name,
            target: wire.target_ref.map(TargetWire::target),
        };
        let endpoints = Endpoints {
            service: meta.labels.get(SERVICE_NAME).map(|name| name.as_str().into()).unwrap_or_default(),
            ports: wire.ports.into_iter().map(PortWire::port).collect(),
            endpoints: wire.endpoints.into_iter().map(endpoint).collect(),
            meta,
        };
        (head, vec![endpoints.into()])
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

/// Marker of the kind `Endpoints`, for clusters without slices. Each subset has its own ports and is treated as one slice.
pub(crate) struct OldEndpoints;

impl Kind for OldEndpoints {
    const GROUP: &'static str = "";
    const KIND: &'static str = "Endpoints";
    const PLURAL: &'static str = "endpoints";
    type Wire = EndpointsWire;
    type Object = Vec<Arc<Endpoints>>;

    fn convert(wire: EndpointsWire) -> (ObjectMetadata, Vec<Arc<Endpoints>>) {
        let mut head = wire.metadata;
        let meta = head.meta();
        let endpoint = |ready: bool| {
            move |wire: AddressWire| Endpoint {
                addresses: wire.ip.parse().into_iter().collect(),
                ready: Some(ready),
                hostname: wire.hostname,
                node: wire.node_name,
                target: wire.target_ref.map(TargetWire::target),
            }
        };
        let pieces = wire.subsets.into_iter().enumerate().map(|(at, subset)| {
            let mut meta = meta.clone();
            let service = meta.key.name.clone();
            if at > 0 {
                // No object can have this name.
                meta.key.name = format!("{service}#{at}").into();
            }
            let ready = subset.addresses.into_iter().map(endpoint(true));
            let endpoints = ready.chain(subset.not_ready_addresses.into_iter().map(endpoint(false))).collect();
            Arc::new(Endpoints {
                ports: subset.ports.into_iter().map(PortWire::port).collect(),
                service,
                endpoints,
                meta,
            })
        });
        let pieces = pieces.collect();
        (head, pieces)
    }
}
