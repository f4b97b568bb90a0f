//! Labels `__meta_kubernetes_...`: what relabelling may know of a pod, a service and an endpoint.
//!
//! [`PodPort`] and [`ServiceEndpointTarget`] keep the objects and produce the labels on demand. Names are Prometheus', those of the roles `endpoints`
//! and `endpointslice` side by side, so that rules written for the one work with the other. Limitation: where two names differ only in
//! characters that a label cannot have, one hides the other, as in Prometheus.

use crate::relabel::{self, Collector, DiscoveredTarget, Outcome, Source, TargetDefaults};
use model::labels::LabelsBuilder;
use model::relabel::Rules;
use pods::object::{Container, ContainerPort, Endpoint, EndpointPort, Endpoints, LabelledObject, Meta, Pod, Service};
use std::collections::HashMap;
use std::fmt::Write;
use std::net::IpAddr;
use std::sync::Arc;

const PREFIX: &str = "__meta_kubernetes_";

/// The addresses of the objects that a target is made of. Valid only while they are referenced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Identity([usize; 4], EndpointIndex);

/// A source for which equal identities imply equal labels.
pub(super) trait Identified: Source + 'static {
    fn identity(&self) -> Identity;
}

/// Outcomes of relabelling, kept from one round to the next for targets whose objects are unchanged.
#[derive(Debug, Default)]
pub(super) struct RelabelCache(HashMap<Identity, Outcome>);

impl RelabelCache {
    /// Relabels new targets and collects all. Outcomes hold their objects, so no other object can reuse their addresses.
    pub(super) fn round<S: Identified>(
        &mut self,
        found: impl IntoIterator<Item = S>,
        preset: &Arc<TargetDefaults>,
        rules: &Rules,
        keep_dropped: usize,
    ) -> Collector {
        let mut before = std::mem::take(&mut self.0);
        let mut collector = Collector::new(keep_dropped);
        for found in found {
            let identity = found.identity();
            let outcome = before.remove(&identity).unwrap_or_else(|| {
                let discovered = DiscoveredTarget { preset: preset.clone(), source: Arc::new(found) };
                relabel::target(discovered, rules)
            });
            collector.add(outcome.clone());
            self.0.insert(identity, outcome);
        }
        collector
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

/// A pod's port, or the pod's address where the container declares none.
#[derive(Clone, Debug)]
pub(super) struct PodPort {
    pub(super) pod: Arc<Pod>,
    pub(super) node: Option<Arc<LabelledObject>>,
    /// Index into the pod's containers.
    pub(super) container: usize,
    /// Index into the container's ports.
    pub(super) port: Option<usize>,
}

impl PodPort {
    /// A port by its number, in the container that declares it; an init container only if no other does.
    pub(super) fn numbered(pod: &Arc<Pod>, number: u16) -> Option<PodPort> {
        let declares = |container: &Container| container.ports.iter().position(|port| port.number == number);
        let found = |init: bool| {
            let containers = pod.containers.iter().enumerate().filter(move |(_, container)| container.init == init);
            containers.filter_map(|(at, container)| Some((at, declares(container)?))).next()
        };
        let (container, port) = found(false).or_else(|| found(true))?;
        Some(PodPort { pod: pod.clone(), node: None, container, port: Some(port) })
    }

    /// The pod without a port: in its only container, or in none if it has several.
    pub(super) fn without_port(pod: &Arc<Pod>) -> PodPort {
        let mut containers = pod.containers.iter().enumerate().filter(|(_, container)| !container.init);
        let only = containers.next().filter(|_| containers.next().is_none());
        PodPort { pod: pod.clone(), node: None, container: only.map_or(usize::MAX, |(at, _)| at), port: None }
    }

    /// Every declared port of every container, and each container without one.
    pub(super) fn all<'a>(
        pod: &'a Arc<Pod>,
        node: Option<&'a Arc<LabelledObject>>,
    ) -> impl Iterator<Item = PodPort> + 'a {
        pod.containers.iter().enumerate().flat_map(move |(container, of)| {
            let alone = of.ports.is_empty().then_some(None);
            let ports = alone.into_iter().chain((0..of.ports.len()).map(Some));
            ports.map(move |port| PodPort { pod: pod.clone(), node: node.cloned(), container, port })
        })
    }

    pub(super) fn port(&self) -> Option<&ContainerPort> {
        self.pod.containers.get(self.container)?.ports.get(self.port?)
    }
}

impl Identified for PodPort {
    fn identity(&self) -> Identity {
        let spot = EndpointIndex::Pod { container: self.container, port: self.port.unwrap_or(usize::MAX) };
        Identity([Arc::as_ptr(&self.pod).addr(), address_of(self.node.as_ref()), 0, 0], spot)
    }
}

impl Source for PodPort {
    fn describe(&self, labels: &mut LabelsBuilder) {
        let mut writer = Writer::new(labels);
        let Some(ip) = self.pod.ips.first() else { return };
        writer.address(*ip, self.port().map(|port| port.number));
        writer.set("namespace", &self.pod.meta.key.namespace);
        writer.pod(&self.pod);
        writer.node(self.node.as_deref());
        if let Some(container) = self.pod.containers.get(self.container) {
            writer.container(container, self.port());
            writer.set("pod_container_id", &container.id);
            writer.set("pod_container_init", if container.init { "true" } else { "false" });
        }
    }
}

/// An address behind a service with one of its ports, or another port of the pod that is there.
#[derive(Clone, Debug)]
pub(super) struct ServiceEndpointTarget {
    pub(super) service: Arc<Service>,
    pub(super) piece: Arc<Endpoints>,
    pub(super) pod: Option<Arc<Pod>>,
    pub(super) node: Option<Arc<LabelledObject>>,
    pub(super) place: EndpointIndex,
}

/// Where a target is in its endpoint slice or in its pod; all are indices.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum EndpointIndex {
    Endpoint {
        endpoint: usize,
        address: usize,
        port: usize,
    },
    /// A port that a container declares and the service does not have.
    Pod {
        container: usize,
        port: usize,
    },
}

impl ServiceEndpointTarget {
    /// The container, and its port with the number of this target.
    pub(super) fn container(&self) -> Option<(&Container, &ContainerPort)> {
        let containers = &self.pod.as_ref()?.containers;
        match self.place {
            EndpointIndex::Pod { container, port } => {
                let container = containers.get(container)?;
                Some((container, container.ports.get(port)?))
            }
            EndpointIndex::Endpoint { port, .. } => {
                let number = self.piece.ports.get(port)?.number;
                let declares = |container: &'_ Container| container.ports.iter().position(|port| port.number == number);
                // Of several that declare it the last counts, as in Prometheus.
                let container = containers.iter().rev().find(|c| !c.init && declares(c).is_some())?;
                Some((container, container.ports.get(declares(container)?)?))
            }
        }
    }
}

impl Identified for ServiceEndpointTarget {
    fn identity(&self) -> Identity {
        let objects = [Arc::as_ptr(&self.piece).addr(), Arc::as_ptr(&self.service).addr()];
        Identity([objects[0], objects[1], address_of(self.pod.as_ref()), address_of(self.node.as_ref())], self.place)
    }
}

impl Source for ServiceEndpointTarget {
    fn describe(&self, labels: &mut LabelsBuilder) {
        let mut writer = Writer::new(labels);
        writer.set("namespace", &self.piece.meta.key.namespace);
        writer.set("endpoints_name", &self.piece.service);
        writer.set("endpointslice_name", &self.piece.meta.key.name);
        writer.maps("endpoints", &self.piece.meta);
        writer.maps("endpointslice", &self.piece.meta);
        writer.set("service_name", &self.service.meta.key.name);
        writer.maps("service", &self.service.meta);
        writer.node(self.node.as_deref());
        match self.place {
            EndpointIndex::Endpoint { endpoint, address, port } => {
                let (Some(endpoint), Some(port)) = (self.piece.endpoints.get(endpoint), self.piece.ports.get(port))
                else {
                    return;
                };
                let Some(ip) = endpoint.addresses.get(address) else { return };
                writer.address(*ip, Some(port.number));
                writer.endpoint(endpoint, port, *ip);
            }
            EndpointIndex::Pod { .. } => {
                let ip = self.pod.as_ref().and_then(|pod| pod.ips.first());
                if let (Some(ip), Some((_, port))) = (ip, self.container()) {
                    writer.address(*ip, Some(port.number));
                }
            }
        }
        if let Some(pod) = &self.pod {
            writer.pod(pod);
        }
        if let Some((container, port)) = self.container() {
            writer.container(container, Some(port));
        }
    }
}

fn address_of<T>(object: Option<&Arc<T>>) -> usize {
    object.map_or(0, |object| Arc::as_ptr(object).addr())
}

/// The part of a meta label's name that comes from a Kubernetes name: everything but letters, digits and `_` becomes `_`.
pub(super) fn sanitised(name: &str) -> String {
    name.chars().map(|c| if c.is_ascii_alphanumeric() || c == '_' { c } else { '_' }).collect()
}

/// `10.0.0.1:80`, `[fd00::1]:80`, or the address alone.
pub(super) fn dialled(ip: IpAddr, port: Option<u16>, out: &mut String) {
    let _ = match (ip, port) {
        (IpAddr::V6(ip), Some(port)) => write!(out, "[{ip}]:{port}"),
        (IpAddr::V6(ip), None) => write!(out, "[{ip}]"),
        (ip, Some(port)) => write!(out, "{ip}:{port}"),
        (ip, None) => write!(out, "{ip}"),
    };
}

struct Writer<'a> {
    labels: &'a mut LabelsBuilder,
    name: String,
    value: String,
}

impl Writer<'_> {
    fn new(labels: &mut LabelsBuilder) -> Writer<'_> {
        Writer { labels, name: PREFIX.to_owned(), value: String::new() }
    }

    fn set(&mut self, name: &str, value: &str) {
        self.name.truncate(PREFIX.len());
        self.name.push_str(name);
        self.labels.set(&self.name, value);
    }

    fn show(&mut self, name: &str, value: impl std::fmt::Display) {
        self.value.clear();
        let _ = write!(self.value, "{value}");
        let value = std::mem::take(&mut self.value);
        self.set(name, &value);
        self.value = value;
    }

    fn address(&mut self, ip: IpAddr, port: Option<u16>) {
        self.value.clear();
        dialled(ip, port, &mut self.value);
        self.labels.set("__address__", &self.value);
    }

    /// `KIND_label_X`, `KIND_labelpresent_X` and the same for annotations.
    fn maps(&mut self, kind: &str, meta: &Meta) {
        for (word, map) in [("label", &meta.labels), ("annotation", &meta.annotations)] {
            for (key, value) in map {
                for (present, value) in [("", value.as_str()), ("present", "true")] {
                    self.name.truncate(PREFIX.len());
                    let _ = write!(self.name, "{kind}_{word}{present}_");
                    self.name.extend(key.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }));
                    self.labels.set(&self.name, value);
                }
            }
        }
    }

    fn pod(&mut self, pod: &Pod) {
        self.set("pod_name", &pod.meta.key.name);
        self.set("pod_uid", &pod.meta.uid);
        self.set("pod_node_name", &pod.node);
        self.set("pod_phase", &pod.phase);
        self.set("pod_ready", pod.ready.map_or("unknown", |ready| if ready { "true" } else { "false" }));
        if let Some(ip) = pod.ips.first() {
            self.show("pod_ip", ip);
        }
        if let Some(ip) = pod.host_ip {
            self.show("pod_host_ip", ip);
        }
        if let Some((kind, name)) = &pod.controller {
            self.set("pod_controller_kind", kind);
            self.set("pod_controller_name", name);
        }
        self.maps("pod", &pod.meta);
    }

    fn container(&mut self, container: &Container, port: Option<&ContainerPort>) {
        self.set("pod_container_name", &container.name);
        self.set("pod_container_image", &container.image);
        if let Some(port) = port {
            self.set("pod_container_port_name", &port.name);
            self.show("pod_container_port_number", port.number);
            self.set("pod_container_port_protocol", &port.protocol);
        }
    }

    fn node(&mut self, node: Option<&LabelledObject>) {
        if let Some(node) = node {
            self.set("node_name", &node.meta.key.name);
            self.maps("node", &node.meta);
        }
    }

    fn endpoint(&mut self, endpoint: &Endpoint, port: &EndpointPort, ip: IpAddr) {
        // An endpoint without conditions is ready.
        let ready = if endpoint.ready.unwrap_or(true) { "true" } else { "false" };
        self.set("endpoint_ready", ready);
        self.set("endpointslice_endpoint_conditions_ready", ready);
        self.set("endpointslice_address_type", if ip.is_ipv4() { "IPv4" } else { "IPv6" });
        self.show("endpointslice_port", port.number);
        let target = endpoint.target.as_ref();
        let both = [
            ("endpoint_port_name", "endpointslice_port_name", port.name.as_str()),
            ("endpoint_port_protocol", "endpointslice_port_protocol", &port.protocol),
            ("endpoint_node_name", "endpointslice_endpoint_node_name", &endpoint.node),
            ("endpoint_hostname", "endpointslice_endpoint_hostname", &endpoint.hostname),
            ("endpoint_address_target_kind", "endpointslice_address_target_kind", target.map_or("", |(kind, _)| kind)),
            (
                "endpoint_address_target_name",
                "endpointslice_address_target_name",
                target.map_or("", |(_, key)| &key.name),
            ),
        ];
        for (endpoints, slices, value) in both {
            self.set(endpoints, value);
            self.set(slices, value);
        }
    }
}
