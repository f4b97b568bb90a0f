//! Selects the services, pods and ports of a monitor's endpoint, before any label is written.
//!
//! The result matches Prometheus' roles `endpoints` and `pod`. It has every address of a service with each of its
//! ports, ready or not, followed by the ports that only the pods declare, which only `targetPort` can select.
//!
//! ServiceMonitors read EndpointSlices, whatever their `serviceDiscoveryRole`. With the default role, terminating pods
//! and the second address of a dual-stack pod are skipped, because an Endpoints object would not hold them.

use super::rules::{self, Step};
use super::{Cluster, CompiledEndpoint, Kind, empty_reason};
use crate::job::Emptiness;
use crate::object_cache::ObjectCache;
use crate::object_cache::Resource;
use crate::objects::{self, Endpoint, EndpointSet, Service};
use crate::operator::spec::{DiscoveryRole, Monitor, PodEndpoint, Port, ScrapeSpec, ServiceEndpoint, filled};
use crate::role::View;
use crate::role::endpoints::{self, EndpointTarget, Filter, LabelNames, is_second_family};
use crate::role::pod::PodPort;
use model::pattern::{Budget, Pattern};
use pods::object::{ContainerPort, Pod};
use std::sync::Arc;

/// The ports that an endpoint selects.
#[derive(Debug)]
pub(super) enum Ports {
    All,
    /// Matches the name of the service's port.
    OfService(Pattern),
    /// Matches the name of the container's port.
    Named(Pattern),
    /// Matches the number of the container's port.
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

    /// Whether a container's port is selected. `None` stands for a port that no container declares.
    pub(super) fn select_declared(&self, port: Option<&ContainerPort>) -> bool {
        match self {
            Ports::All | Ports::OfService(_) => true,
            Ports::Named(pattern) => pattern.is_match(port.map_or("", |port| &port.name)),
            Ports::Numbered(wanted) => port.is_some_and(|port| port.number == *wanted),
        }
    }

    /// Whether a service's port is selected.
    pub(super) fn select_of_service(&self, port: &objects::Port) -> bool {
        match self {
            Ports::OfService(pattern) => pattern.is_match(&port.name),
            _ => true,
        }
    }
}

fn pattern(name: &str) -> Result<Pattern, String> {
    Pattern::new(name, &mut Budget::default()).map_err(|why| format!("the port `{name}` {why}"))
}

/// Returns the slices of a service, or its Endpoints object if it has none.
pub(super) fn endpoint_sets<'a>(
    cluster: &'a Cluster,
    service: &Service,
) -> impl Iterator<Item = &'a Arc<EndpointSet>> + use<'a> {
    let key = &service.meta.key;
    let mut slices = cluster.slices.of(key).peekable();
    let older = slices.peek().is_none().then(|| cluster.endpoints.get(&key.namespace, &key.name)).flatten();
    slices.chain(older)
}

fn view<'a, E>(monitor: &Monitor<E>, cluster: &'a Cluster) -> View<'a> {
    View::whole(cluster, config::AttachMetadata { node: monitor.spec.attach_metadata.node, ..Default::default() })
}

impl Kind for ServiceEndpoint {
    const NAME: &'static str = "serviceMonitor";
    const RESOURCE: Resource = Resource::ServiceMonitors;
    type Found = EndpointTarget;

    fn monitors(cluster: &Cluster) -> &ObjectCache<Monitor<Self>> {
        &cluster.service_monitors
    }

    fn resources(cluster: &Cluster) -> &'static [Resource] {
        if cluster.lacks(Resource::EndpointSlices) {
            &[Resource::Services, Resource::Pods, Resource::EndpointSlices, Resource::Endpoints]
        } else {
            &[Resource::Services, Resource::Pods, Resource::EndpointSlices]
        }
    }

    fn requested(&self) -> &ScrapeSpec {
        &self.requested
    }

    fn port(&self) -> Option<Port> {
        filled(&self.port).map(|name| Port::Name(name.to_owned())).or_else(|| self.container_port())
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

    fn found(monitor: &Monitor<Self>, plan: &CompiledEndpoint, cluster: &Cluster) -> Vec<EndpointTarget> {
        let view = view(monitor, cluster);
        let mut found = Vec::new();
        let as_endpoints = monitor.spec.service_discovery_role == DiscoveryRole::Endpoints;
        let mut keep = |target: EndpointTarget| {
            if plan.ports.select_declared(target.container().map(|(_, port)| port)) {
                found.push(target);
            }
        };
        for service in
            cluster.services.within(&plan.namespaces).filter(|one| plan.label_selector.matches(&one.meta.labels))
        {
            let filter = MonitorFilter { plan, keeps_terminating: !as_endpoints || service.publishes_unready };
            for set in endpoint_sets(cluster, service) {
                // Kubernetes calls a headless service without a selector dual-stack, but its hosts are all different.
                if !(is_second_family(service, set) && (!as_endpoints || has_pods(service, set))) {
                    endpoints::walk(&view, set, Some(service), LabelNames::Both, &filter, &mut keep);
                }
            }
        }
        found
    }

    fn empty_reason(plan: &CompiledEndpoint, cluster: &Cluster) -> Emptiness {
        empty_reason::of_services(plan, cluster)
    }
}

fn has_pods(service: &Service, set: &EndpointSet) -> bool {
    let mut endpoints = set.subsets.iter().flat_map(|subset| &subset.endpoints);
    !service.selector.is_empty() || endpoints.any(|endpoint| endpoint.target_of("Pod").is_some())
}

struct MonitorFilter<'a> {
    plan: &'a CompiledEndpoint,
    keeps_terminating: bool,
}

impl Filter for MonitorFilter<'_> {
    fn keeps_endpoint(&self, endpoint: &Endpoint, pod: Option<&Pod>) -> bool {
        (self.keeps_terminating || endpoint.terminating != Some(true))
            && pod.is_none_or(|pod| self.plan.runs(&pod.phase))
    }

    fn keeps_port(&self, port: &objects::Port) -> bool {
        self.plan.ports.select_of_service(port)
    }

    fn keeps_pod_ports(&self) -> bool {
        !matches!(self.plan.ports, Ports::OfService(_))
    }
}

impl Kind for PodEndpoint {
    const NAME: &'static str = "podMonitor";
    const RESOURCE: Resource = Resource::PodMonitors;
    type Found = PodPort;

    fn monitors(cluster: &Cluster) -> &ObjectCache<Monitor<Self>> {
        &cluster.pod_monitors
    }

    fn resources(_: &Cluster) -> &'static [Resource] {
        &[Resource::Pods]
    }

    fn requested(&self) -> &ScrapeSpec {
        &self.requested
    }

    fn port(&self) -> Option<Port> {
        self.container_port()
    }

    fn ports(&self) -> Result<Ports, String> {
        Ports::of_container(self.container_port())
    }

    fn steps(&self, monitor: &Monitor<Self>) -> Result<Vec<Step>, String> {
        rules::of_pod(monitor, self)
    }

    fn found(monitor: &Monitor<Self>, plan: &CompiledEndpoint, cluster: &Cluster) -> Vec<PodPort> {
        let view = view(monitor, cluster);
        let mut found = Vec::new();
        for pod in cluster.pods.within(&plan.namespaces) {
            if pod.ips.is_empty() || !plan.runs(&pod.phase) || !plan.label_selector.matches(&pod.meta.labels) {
                continue;
            }
            let attached = view.attached(&pod.meta.key.namespace, &pod.node, Some(pod));
            found.extend(PodPort::all(pod, &attached).filter(|found| plan.ports.select_declared(found.port())));
        }
        found
    }

    fn empty_reason(plan: &CompiledEndpoint, cluster: &Cluster) -> Emptiness {
        empty_reason::of_pods(plan, cluster)
    }
}
