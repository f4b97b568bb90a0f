//! Reconstructs pods from the `__meta_kubernetes_` labels of another collector's targets.
//!
//! The result suffices for discovery by annotation. Sanitised names are restored only where discovery depends on them.

use crate::object_cache::ObjectCache;
use model::labels::Labels;
use pods::object::{Container, ContainerPort, Meta, ObjectKey, Pod};
use std::collections::BTreeMap;

const PREFIX: &str = "__meta_kubernetes_";

/// Returns the pods of these targets, with the containers and ports that their labels name.
pub(super) fn pods(found: &[Labels]) -> ObjectCache<Pod> {
    let mut pods: BTreeMap<(&str, &str), Pod> = BTreeMap::new();
    for labels in found {
        let meta = |name: &str| labels.get(&format!("{PREFIX}{name}"));
        let namespace = meta("namespace");
        let name = meta("pod_name");
        if !name.is_empty() {
            let pod = pods.entry((namespace, name)).or_insert_with(|| pod_from_labels(labels, namespace, name));
            add_container(pod, &meta);
        }
    }
    let mut cache = ObjectCache::default();
    for pod in pods.into_values() {
        drop(cache.put(pod.into()));
    }
    cache
}

fn pod_from_labels(labels: &Labels, namespace: &str, name: &str) -> Pod {
    let below = |kind: &str| {
        let prefix = format!("{PREFIX}pod_{kind}_");
        let entry = |(name, value): (&str, &str)| Some((original(name.strip_prefix(&prefix)?), value.to_owned()));
        labels.iter().filter_map(entry).collect()
    };
    let meta = |name: &str| labels.get(&format!("{PREFIX}{name}"));
    Pod {
        meta: Meta {
            key: ObjectKey { namespace: namespace.into(), name: name.into() },
            uid: meta("pod_uid").to_owned(),
            labels: below("label"),
            annotations: below("annotation"),
        },
        node: meta("pod_node_name").into(),
        ips: meta("pod_ip").parse().into_iter().collect(),
        phase: meta("pod_phase").to_owned(),
        ..Pod::default()
    }
}

/// Restores the Kubernetes spelling of the names that discovery looks up.
fn original(name: &str) -> String {
    match name.strip_prefix("prometheus_io_param_") {
        Some(param) => format!("prometheus.io/param_{param}"),
        None if name == "app_kubernetes_io_name" => "app.kubernetes.io/name".to_owned(),
        None => name.to_owned(),
    }
}

fn add_container<'a>(pod: &mut Pod, meta: &impl Fn(&str) -> &'a str) {
    let name = meta("pod_container_name");
    if name.is_empty() {
        return;
    }
    let at = pod.containers.iter().position(|container| container.name == name).unwrap_or_else(|| {
        let init = meta("pod_container_init") == "true";
        pod.containers.push(Container { name: name.to_owned(), init, ..Container::default() });
        pod.containers.len() - 1
    });
    if let Ok(number) = meta("pod_container_port_number").parse() {
        let port = ContainerPort {
            name: meta("pod_container_port_name").to_owned(),
            number,
            protocol: meta("pod_container_port_protocol").to_owned(),
        };
        if !pod.containers[at].ports.contains(&port) {
            pod.containers[at].ports.push(port);
        }
    }
}
