//! Explains why a monitor has no targets, which may be due to the labels, the namespace, the port or the endpoints.
//!
//! It runs only for such monitors, and costs at most one pass over the services or pods of all namespaces.

use super::select_targets::{Ports, endpoint_sets};
use super::selector::LabelSelector;
use super::{Cluster, CompiledEndpoint};
use crate::job::Emptiness::{self, Idle, Mismatch};
use crate::object_cache::{Named, ObjectCache};
use crate::objects::{Endpoint, Service};
use crate::operator::spec::Port;
use crate::role::place;
use pods::object::Pod;
use std::collections::BTreeSet;

/// Maximum number of ports that a reason lists.
const PORTS_LISTED: usize = 10;

fn name(object: &impl Named) -> String {
    format!("{}/{}", object.meta().key.namespace, object.meta().key.name)
}

/// Explains that no object of a kind matches, and names one that would in another namespace.
pub(super) fn none_matches<T: Named>(
    kind: &str,
    all: &ObjectCache<T>,
    label_selector: &LabelSelector,
    namespaces: &[String],
) -> String {
    let labels = if label_selector.text().is_empty() {
        String::new()
    } else {
        format!(" with the labels `{}`", label_selector.text())
    };
    let missing = format!("there is no {kind}{labels} {}", place(namespaces));
    match all.iter().find(|object| label_selector.matches(&object.meta().labels)) {
        Some(other) => {
            format!("{missing}; {} matches, but `namespaceSelector` does not name its namespace", name(&**other))
        }
        None => missing,
    }
}

pub(super) fn of_services(plan: &CompiledEndpoint, cluster: &Cluster) -> Emptiness {
    let services = || cluster.services.within(&plan.namespaces);
    let matching: Vec<&Service> =
        services().filter(|one| plan.label_selector.matches(&one.meta.labels)).map(|one| &**one).collect();
    // A service that has the port passed the most checks, so its reason is the most useful.
    let Some(service) = matching.iter().find(|service| has_port(plan, cluster, service)).or(matching.first()) else {
        let missing = none_matches("service", &cluster.services, &plan.label_selector, &plan.namespaces);
        return Mismatch(
            match services().find(|one| !one.selector.is_empty() && plan.label_selector.matches(&one.selector)) {
                Some(near) => {
                    format!(
                        "{missing}; {} has them only in `spec.selector`, but monitors match `metadata.labels`",
                        name(&**near)
                    )
                }
                None => missing,
            },
        );
    };

    let with_name = |fault| format!("the service {} matches but {fault}", name(*service));
    match service_fault(plan, cluster, service) {
        Idle(fault) => Idle(with_name(fault)),
        Mismatch(fault) => Mismatch(with_name(fault)),
    }
}

fn ports<'a>(cluster: &'a Cluster, service: &'a Service) -> impl Iterator<Item = &'a crate::objects::Port> {
    let subsets = endpoint_sets(cluster, service).flat_map(|set| &set.subsets);
    service.ports.iter().chain(subsets.flat_map(|subset| &subset.ports))
}

fn has_port(plan: &CompiledEndpoint, cluster: &Cluster, service: &Service) -> bool {
    !matches!(plan.ports, Ports::OfService(_)) || ports(cluster, service).any(|port| plan.ports.select_of_service(port))
}

fn service_fault(plan: &CompiledEndpoint, cluster: &Cluster, service: &Service) -> Emptiness {
    let wanted = plan.port.as_ref().map(Port::to_string).unwrap_or_default();
    if !has_port(plan, cluster, service) {
        let known = list(ports(cluster, service).map(|port| (port.name.as_str(), port.number)));
        return Mismatch(format!("has no port named `{wanted}`; it has {known}"));
    }
    let subsets = endpoint_sets(cluster, service).flat_map(|set| &set.subsets);
    let endpoints: Vec<&Endpoint> = subsets.flat_map(|subset| &subset.endpoints).collect();
    let keys = endpoints.iter().filter_map(|endpoint| endpoint.target_of("Pod"));
    let pods: Vec<&Pod> =
        keys.filter_map(|key| Some(&**cluster.pods.get(&service.meta.key.namespace, &key.name)?)).collect();
    if endpoints.is_empty() && service.selector.is_empty() {
        Mismatch("has no endpoints, and no selector from which Kubernetes would create them".to_owned())
    } else if endpoints.is_empty() {
        let labels: Vec<String> = service.selector.iter().map(|(key, value)| format!("{key}={value}")).collect();
        Idle(format!("has no endpoints: no running pod has the labels `{}`", labels.join(",")))
    } else if endpoints.iter().all(|endpoint| endpoint.terminating == Some(true)) {
        Idle("all its pods are terminating".to_owned())
    } else if !pods.is_empty() && pods.iter().all(|pod| !plan.runs(&pod.phase)) {
        Idle("all its pods have terminated".to_owned())
    } else if matches!(plan.ports, Ports::OfService(_)) {
        let advice = "check that the pods declare that port's `targetPort`";
        Mismatch(format!("none of its endpoints has the port `{wanted}`; {advice}"))
    } else if matches!(plan.ports, Ports::All) {
        Mismatch("its endpoints have no ports".to_owned())
    } else if pods.is_empty() {
        Mismatch("its endpoints are not pods, which `targetPort` needs; use `port`".to_owned())
    } else {
        Mismatch(format!("its pods declare no port `{wanted}`; they have {}", declared(&pods)))
    }
}

pub(super) fn of_pods(plan: &CompiledEndpoint, cluster: &Cluster) -> Emptiness {
    let matching = cluster.pods.within(&plan.namespaces).filter(|pod| plan.label_selector.matches(&pod.meta.labels));
    let matching: Vec<&Pod> = matching.map(|pod| &**pod).collect();
    let running: Vec<&Pod> =
        matching.iter().copied().filter(|pod| !pod.ips.is_empty() && plan.runs(&pod.phase)).collect();
    match (running.first(), matching.first()) {
        (Some(pod), _) => {
            let wanted = plan.port.as_ref().map(Port::to_string).unwrap_or_default();
            let named = if matches!(plan.ports, Ports::Named(_)) { " named" } else { "" };
            Mismatch(format!(
                "the pod {} matches but declares no port{named} `{wanted}`; it has {}",
                name(*pod),
                declared(&[pod])
            ))
        }
        (None, Some(pod)) if plan.runs(&pod.phase) => {
            Idle(format!("the pod {} matches but has no address yet", name(*pod)))
        }
        (None, Some(pod)) => Idle(format!("the pod {} matches but has terminated", name(*pod))),
        (None, None) => Mismatch(none_matches("pod", &cluster.pods, &plan.label_selector, &plan.namespaces)),
    }
}

fn declared(pods: &[&Pod]) -> String {
    let ports = pods.iter().flat_map(|pod| &pod.containers).flat_map(|container| &container.ports);
    list(ports.map(|port| (port.name.as_str(), Some(port.number))))
}

/// Lists ports by name, and by number where they have none.
fn list<'a>(ports: impl Iterator<Item = (&'a str, Option<u16>)>) -> String {
    let shown = ports.map(|port| match port {
        ("", number) => format!("{} without a name", number.map_or("a port".to_owned(), |number| number.to_string())),
        (name, _) => format!("`{name}`"),
    });
    let shown: Vec<String> = shown.collect::<BTreeSet<_>>().into_iter().take(PORTS_LISTED).collect();
    if shown.is_empty() { "none".to_owned() } else { shown.join(", ") }
}
