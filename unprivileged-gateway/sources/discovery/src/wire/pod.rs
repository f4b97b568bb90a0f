//! Parses pods.

use super::placement::{Affinity, NodeSelector, Toleration, placement};
use super::{Kind, ObjectMetadata, absent, protocol};
use pods::object::{Container, ContainerPort, Pod};
use serde::Deserialize;
use std::net::IpAddr;
use std::sync::Arc;

/// The annotation of a static pod that holds the ID in the path of its log files.
const MIRROR: &str = "kubernetes.io/config.mirror";

#[derive(Debug, Deserialize)]
pub(crate) struct PodWire {
    metadata: ObjectMetadata,
    #[serde(default)]
    spec: PodSpec,
    #[serde(default)]
    status: PodStatus,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PodSpec {
    #[serde(deserialize_with = "absent")]
    node_name: Arc<str>,
    #[serde(deserialize_with = "absent")]
    host_network: bool,
    #[serde(deserialize_with = "absent")]
    hostname: String,
    #[serde(deserialize_with = "absent")]
    tolerations: Vec<Toleration>,
    #[serde(deserialize_with = "absent")]
    node_selector: NodeSelector,
    #[serde(deserialize_with = "absent")]
    affinity: Affinity,
    #[serde(deserialize_with = "absent")]
    init_containers: Vec<ContainerWire>,
    #[serde(deserialize_with = "absent")]
    containers: Vec<ContainerWire>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ContainerWire {
    name: String,
    image: String,
    #[serde(deserialize_with = "absent")]
    ports: Vec<ContainerPortWire>,
    #[serde(rename = "restartPolicy", deserialize_with = "absent")]
    restart_policy: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ContainerPortWire {
    name: String,
    container_port: i64,
    protocol: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PodStatus {
    phase: String,
    #[serde(rename = "podIP")]
    pod_ip: String,
    #[serde(rename = "podIPs", deserialize_with = "absent")]
    pod_ips: Vec<IpWire>,
    #[serde(rename = "hostIP")]
    host_ip: String,
    start_time: Option<String>,
    #[serde(deserialize_with = "absent")]
    conditions: Vec<ConditionWire>,
    #[serde(deserialize_with = "absent")]
    init_container_statuses: Vec<ContainerStatusWire>,
    #[serde(deserialize_with = "absent")]
    container_statuses: Vec<ContainerStatusWire>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct IpWire {
    ip: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ConditionWire {
    #[serde(rename = "type")]
    kind: String,
    status: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ContainerStatusWire {
    name: String,
    #[serde(rename = "containerID", deserialize_with = "absent")]
    container_id: String,
    #[serde(deserialize_with = "absent")]
    last_state: ContainerStateWire,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ContainerStateWire {
    #[serde(deserialize_with = "absent")]
    terminated: TerminatedWire,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct TerminatedWire {
    #[serde(rename = "containerID", deserialize_with = "absent")]
    container_id: String,
}

fn container(wire: ContainerWire, init: bool, statuses: &mut [ContainerStatusWire]) -> Container {
    let status = statuses.iter_mut().find(|status| status.name == wire.name).map(std::mem::take).unwrap_or_default();
    let port = |port: ContainerPortWire| {
        let number = u16::try_from(port.container_port).ok()?;
        Some(ContainerPort { name: port.name, number, protocol: protocol(port.protocol) })
    };
    Container {
        id: status.container_id,
        previous_id: status.last_state.terminated.container_id,
        ports: wire.ports.into_iter().filter_map(port).collect(),
        name: wire.name,
        image: wire.image,
        init,
        is_sidecar: init && wire.restart_policy == "Always",
    }
}

pub(crate) struct Pods;

impl Kind for Pods {
    const GROUP: &'static str = "";
    const KIND: &'static str = "Pod";
    const PLURAL: &'static str = "pods";
    type Wire = PodWire;
    type Object = Pod;

    fn convert(wire: PodWire) -> Pod {
        let PodWire { mut metadata, spec, mut status } = wire;
        let meta = metadata.meta();
        let owner = metadata.owner_references.iter().find(|owner| owner.controller);
        let condition = status.conditions.iter().find(|condition| condition.kind == "Ready");
        let mut ips: Vec<IpAddr> = status.pod_ips.iter().filter_map(|one| one.ip.parse().ok()).collect();
        if ips.is_empty() {
            ips.extend(status.pod_ip.parse::<IpAddr>());
        }
        let init =
            spec.init_containers.into_iter().map(|wire| container(wire, true, &mut status.init_container_statuses));
        let mut containers: Vec<Container> = init.collect();
        containers
            .extend(spec.containers.into_iter().map(|wire| container(wire, false, &mut status.container_statuses)));
        Pod {
            placement: placement(&spec.tolerations, &spec.node_selector, &spec.affinity),
            node: spec.node_name,
            host_network: spec.host_network,
            hostname: spec.hostname,
            ips,
            host_ip: status.host_ip.parse().ok(),
            phase: status.phase,
            ready: condition.and_then(|condition| match condition.status.as_str() {
                "True" => Some(true),
                "False" => Some(false),
                _ => None,
            }),
            started: status.start_time,
            controller: owner.map(|owner| (owner.kind.clone(), owner.name.clone())),
            controller_uid: owner.map(|owner| owner.uid.clone()).unwrap_or_default(),
            containers,
            mirror: meta.annotations.get(MIRROR).cloned(),
            meta,
        }
    }
}
