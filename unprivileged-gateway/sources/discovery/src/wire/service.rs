//! Parses services.

use super::{Kind, ObjectMetadata, PortWire, absent};
use crate::objects::Service;
use pods::object::Map;
use serde::Deserialize;

#[derive(Debug, Deserialize)]
pub(crate) struct ServiceWire {
    metadata: ObjectMetadata,
    #[serde(default, deserialize_with = "absent")]
    spec: Spec,
    #[serde(default, deserialize_with = "absent")]
    status: Status,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Spec {
    #[serde(rename = "type")]
    kind: String,
    #[serde(rename = "clusterIP")]
    cluster_ip: String,
    #[serde(rename = "loadBalancerIP")]
    load_balancer_ip: String,
    external_name: String,
    #[serde(deserialize_with = "absent")]
    ports: Vec<PortWire>,
    #[serde(deserialize_with = "absent")]
    selector: Map,
    publish_not_ready_addresses: bool,
    #[serde(deserialize_with = "absent")]
    ip_families: Vec<String>,
    #[serde(deserialize_with = "absent")]
    ip_family_policy: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Status {
    load_balancer: LoadBalancer,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct LoadBalancer {
    #[serde(deserialize_with = "absent")]
    ingress: Vec<LoadBalancerAddress>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct LoadBalancerAddress {
    ip: String,
}

pub(crate) struct Services;

impl Kind for Services {
    const GROUP: &'static str = "";
    const KIND: &'static str = "Service";
    const PLURAL: &'static str = "services";
    type Wire = ServiceWire;
    type Object = Service;

    fn convert(wire: ServiceWire) -> Service {
        let ServiceWire { mut metadata, spec, status } = wire;
        let assigned = status.load_balancer.ingress.into_iter().map(|address| address.ip);
        let assigned: Vec<String> = assigned.filter(|ip| !ip.is_empty()).collect();
        let is_dual_stack = spec.ip_family_policy.ends_with("DualStack") || spec.ip_families.len() > 1;
        Service {
            meta: metadata.meta(),
            kind: spec.kind,
            cluster_ip: spec.cluster_ip,
            external_name: spec.external_name,
            load_balancer_ip: if assigned.is_empty() { spec.load_balancer_ip } else { assigned.join(",") },
            ports: spec.ports.into_iter().map(PortWire::port).collect(),
            selector: spec.selector,
            publishes_unready: spec.publish_not_ready_addresses,
            primary_family: spec.ip_families.into_iter().next().filter(|_| is_dual_stack),
        }
    }
}
