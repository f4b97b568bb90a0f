//! Selects the services, pods and ports of a monitor's endpoint, before any label is written.
//!
//! As Prometheus finds them with the roles `endpoints` and `pod`: every address of a service with every port of it, ready or not; then
//! ports that the pods behind it declare and the service does not have, which only `targetPort` can mean.
//!
//! Limitation: of a service with both IPv4 and IPv6 addresses one family is scraped, that of its first pod; objects of kind `Endpoints`, which older
//! collectors read, hold one family too.

use super::rules::{self, Step};
use super::selector::within;
use super::spec::{Monitor, PodEndpoint, Port, ScrapeSpec, ServiceEndpoint, filled};
use super::{Cluster, CompiledEndpoint, Kind};
use crate::kubernetes_labels::{EndpointIndex, PodPort, ServiceEndpointTarget};
use model::relabel::{Budget, Pattern};
use pods::object::{Endpoint, EndpointPort, Endpoints, LabelledObject, Pod, Service};
use std::sync::Arc;

/// Which ports are selected.
#[derive(Debug)]
pub(super) enum Ports {
    All,
    /// Name of the service's port.
    OfService(Pattern),
    /// Name of the container's port.
    Named(Pattern),
    /// Number of the container's port.
    Numbered(u16),
}

impl Ports {
    fn of_container(port: Option<Port>) -> Result<Ports, String> {
        match port {
            None => Ok(Ports::All),
            Some(Port::Number(number)) => Ok(Ports::Numbered(number)),
            Some(Port::Name(name)) => pattern(&name).map(Ports::Named),
        }
    }

    /// Whether a container's port is selected; None is a port that no container declares.
    fn mean(&self, name: Option<&str>, number: Option<u16>) -> bool {
        match self {
            Ports::All | Ports::OfService(_) => true,
            Ports::Named(pattern) => pattern.is_match(name.unwrap_or_default()),
            Ports::Numbered(wanted) => number == Some(*wanted),
        }
    }
}

fn pattern(name: &str) -> Result<Pattern, String> {
    Pattern::new(name, &mut Budget::default()).map_err(|why| format!("the port `{name}` {why}"))
}

impl Kind for ServiceEndpoint {
    const NAME: &'static str = "serviceMonitor";
    type Found = ServiceEndpointTarget;

    fn requested(&self) -> &ScrapeSpec {
        &self.requested
    }

    fn ports(&self) -> Result<Ports, String> {
        match filled(&self.port) {
            Some(name) => pattern(name).map(Ports::OfService),
            None => Ports::of_container(self.container_port()),
        }
    }

    fn steps(&self, monitor: &Monitor<Self>) -> Result<Vec<Step>, String> {
        rules::of_service(monitor, self)
    }

    fn found(monitor: &Monitor<Self>, plan: &CompiledEndpoint, cluster: &Cluster) -> Vec<ServiceEndpointTarget> {
        let own = &monitor.meta.key.namespace;
        let mut search = Search { plan, cluster, nodes: monitor.spec.attach_metadata.node, found: Vec::new() };
        for service in within(&cluster.services, &monitor.spec.namespace_selector, own) {
            if plan.chosen.matches(&service.meta.labels) {
                search.service(service);
            }
        }
        search.found
    }
}

struct Search<'a> {
    plan: &'a CompiledEndpoint,
    cluster: &'a Cluster,
    nodes: bool,
    found: Vec<ServiceEndpointTarget>,
}

impl Search<'_> {
    fn service(&mut self, service: &Arc<Service>) {
        let pieces = || self.cluster.endpoints.of(&service.meta.key);
        let is_v4 = |piece: &Endpoints| Some(piece.endpoints.first()?.addresses.first()?.is_ipv4());
        let first = pieces().find_map(|piece| is_v4(piece));
        let mixed = pieces().any(|piece| is_v4(piece).is_some_and(|v4| Some(v4) != first));
        let pods =
            || pieces().flat_map(|piece| piece.endpoints.iter().filter_map(|endpoint| self.pod(piece, endpoint)));
        let family =
            if mixed { pods().find_map(|pod| pod.ips.first()).map(|ip| ip.is_ipv4()).or(first) } else { first };
        for piece in self.cluster.endpoints.of(&service.meta.key).filter(|piece| is_v4(piece) == family) {
            self.piece(service, piece);
        }
    }

    fn pod(&self, piece: &Endpoints, endpoint: &Endpoint) -> Option<&Arc<Pod>> {
        let (_, key) = endpoint.target.as_ref().filter(|(kind, _)| kind == "Pod")?;
        let namespace = if key.namespace.is_empty() { &piece.meta.key.namespace } else { &key.namespace };
        self.cluster.pods.get(namespace, &key.name)
    }

    fn node(&self, endpoint: &Endpoint) -> Option<&Arc<LabelledObject>> {
        let of_kind = endpoint.target.as_ref().filter(|(kind, _)| kind == "Node").map(|(_, key)| &*key.name);
        let name = Some(endpoint.node.as_str()).filter(|name| !name.is_empty()).or(of_kind)?;
        self.cluster.nodes.get("", name).filter(|_| self.nodes)
    }

    fn piece(&mut self, service: &Arc<Service>, piece: &Arc<Endpoints>) {
        let of_service = |port: &EndpointPort| match &self.plan.ports {
            Ports::OfService(pattern) => pattern.is_match(&port.name),
            _ => true,
        };
        let ports: Vec<usize> =
            piece.ports.iter().enumerate().filter(|(_, port)| of_service(port)).map(|(at, _)| at).collect();
        for (at, endpoint) in piece.endpoints.iter().enumerate() {
            let pod = self.pod(piece, endpoint).cloned();
            if pod.as_ref().is_some_and(|pod| !self.plan.runs(&pod.phase)) {
                continue;
            }
            let node = self.node(endpoint).cloned();
            let behind = |place| ServiceEndpointTarget {
                service: service.clone(),
                piece: piece.clone(),
                pod: pod.clone(),
                node: node.clone(),
                place,
            };
            for address in 0..endpoint.addresses.len() {
                let spots = ports.iter().map(|port| EndpointIndex::Endpoint { endpoint: at, address, port: *port });
                self.found.extend(spots.map(behind).filter(|found| self.plan.meant(found)));
            }
            if let Some(pod) = pod.as_ref().filter(|pod| self.plan.looks_beyond() && !pod.ips.is_empty()) {
                let extra = undeclared(piece, pod).map(behind).filter(|found| self.plan.meant(found));
                self.found.extend(extra);
            }
        }
    }
}

/// Ports of a pod that its service does not have.
fn undeclared<'a>(piece: &'a Endpoints, pod: &'a Pod) -> impl Iterator<Item = EndpointIndex> + 'a {
    let containers = pod.containers.iter().enumerate().filter(|(_, container)| !container.init);
    containers.flat_map(move |(at, container)| {
        let ports = container.ports.iter().enumerate();
        let new = ports.filter(|(_, port)| piece.ports.iter().all(|known| known.number != port.number));
        new.map(move |(port, _)| EndpointIndex::Pod { container: at, port })
    })
}

impl CompiledEndpoint {
    fn meant(&self, found: &ServiceEndpointTarget) -> bool {
        let port = found.container().map(|(_, port)| port);
        self.ports.mean(port.map(|port| port.name.as_str()), port.map(|port| port.number))
    }

    /// Whether it can select ports that the service does not have.
    fn looks_beyond(&self) -> bool {
        !matches!(self.ports, Ports::OfService(_))
    }
}

impl Kind for PodEndpoint {
    const NAME: &'static str = "podMonitor";
    type Found = PodPort;

    fn requested(&self) -> &ScrapeSpec {
        &self.requested
    }

    fn ports(&self) -> Result<Ports, String> {
        Ports::of_container(self.container_port())
    }

    fn steps(&self, monitor: &Monitor<Self>) -> Result<Vec<Step>, String> {
        rules::of_pod(monitor, self)
    }

    fn found(monitor: &Monitor<Self>, plan: &CompiledEndpoint, cluster: &Cluster) -> Vec<PodPort> {
        let mut found = Vec::new();
        for pod in within(&cluster.pods, &monitor.spec.namespace_selector, &monitor.meta.key.namespace) {
            if pod.ips.is_empty() || !plan.runs(&pod.phase) || !plan.chosen.matches(&pod.meta.labels) {
                continue;
            }
            let node = monitor.spec.attach_metadata.node.then(|| cluster.nodes.get("", &pod.node)).flatten();
            let meant = PodPort::all(pod, node).filter(|found| {
                let port = found.port();
                plan.ports.mean(port.map(|port| port.name.as_str()), port.map(|port| port.number))
            });
            found.extend(meant);
        }
        found
    }
}
