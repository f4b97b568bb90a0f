//! Parses nodes.

use super::{Kind, ObjectMetadata, absent};
use crate::objects::Node;
use serde::Deserialize;

#[derive(Debug, Deserialize)]
pub(crate) struct NodeWire {
    metadata: ObjectMetadata,
    #[serde(default, deserialize_with = "absent")]
    spec: Spec,
    #[serde(default, deserialize_with = "absent")]
    status: Status,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Spec {
    #[serde(rename = "providerID")]
    provider_id: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Status {
    #[serde(deserialize_with = "absent")]
    conditions: Vec<ConditionOrAddress>,
    #[serde(deserialize_with = "absent")]
    addresses: Vec<ConditionOrAddress>,
    daemon_endpoints: DaemonEndpoints,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ConditionOrAddress {
    #[serde(rename = "type")]
    kind: String,
    status: String,
    address: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct DaemonEndpoints {
    kubelet_endpoint: DaemonEndpoint,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct DaemonEndpoint {
    // The API capitalises this field.
    #[serde(rename = "Port")]
    port: i64,
}

pub(crate) struct Nodes;

impl Kind for Nodes {
    const GROUP: &'static str = "";
    const KIND: &'static str = "Node";
    const PLURAL: &'static str = "nodes";
    type Wire = NodeWire;
    type Object = Node;

    fn convert(wire: NodeWire) -> Node {
        let NodeWire { mut metadata, spec, status } = wire;
        Node {
            meta: metadata.meta(),
            provider_id: spec.provider_id,
            conditions: status.conditions.into_iter().map(|one| (one.kind, one.status)).collect(),
            addresses: status.addresses.into_iter().map(|one| (one.kind, one.address)).collect(),
            kubelet_port: status.daemon_endpoints.kubelet_endpoint.port.try_into().unwrap_or(0),
        }
    }
}
