//! Decides whether the pod behind a connection wrote a request's records or only forwarded them.
//!
//! The request's headers determine a [`Via`], and the pod's containers a [`Role`]. A collector or a proxy next to an
//! application is a sidecar, so the pod's address still identifies the application. Programs are recognised by the
//! usual names of their containers and images, and the annotation [`FORWARDER`] overrides the result.

use crate::object::{Container, Pod};

/// If this annotation is `true`, the pod's address never identifies records. If it is `false`, the address identifies
/// them regardless of the containers, unless the request has a forwarding header.
pub const FORWARDER: &str = "bulkhead/forwarder";

/// Substrings of collectors' container and image names. Names that are too short for a substring search are in
/// [`COLLECTORS`].
const COLLECTOR_PARTS: [&str; 10] = [
    "opentelemetry-collector",
    "otel-collector",
    "otelcol",
    "otc-container",
    "grafana-agent",
    "jaeger-agent",
    "jaeger-collector",
    "fluent-bit",
    "fluentd",
    "bulkhead-gateway",
];
const COLLECTORS: [&str; 2] = ["alloy", "vector"];
const MESH_PROXIES: [&str; 5] = ["istio-proxy", "linkerd-proxy", "envoy", "consul-dataplane", "kuma-sidecar"];
/// These containers accompany collectors and send nothing. `probe` is the container in Bulkhead's chart.
const COMPANIONS: [&str; 6] =
    ["config-reloader", "configmap-reload", "prometheus-config-reloader", "reloader", "kube-rbac-proxy", "probe"];
/// Pods with one of these in their name are collectors, whatever their containers are called.
const COLLECTOR_PODS: [&str; 2] = ["jaeger-agent", "jaeger-collector"];

/// The route of a request, according to its headers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Via {
    #[default]
    Direct,
    /// A proxy forwarded it without naming a client, as the sidecar of the sending pod does.
    Proxy,
    /// The user agent is a collector's.
    Collector,
    /// A proxy forwarded it for another client.
    Forwarded,
}

/// The purpose of a pod's containers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Role {
    /// The number of regular containers that are not known as a collector, a mesh proxy or a companion.
    applications: u8,
    has_collector: bool,
    has_proxy: bool,
    is_forwarder: Option<bool>,
}

impl Role {
    pub fn of(pod: &Pod) -> Role {
        let declared = pod.meta.annotations.get(FORWARDER).and_then(|value| value.parse().ok());
        let by_name = COLLECTOR_PODS.iter().any(|part| pod.meta.key.name.contains(part)).then_some(true);
        let mut role = Role { is_forwarder: declared.or(by_name), ..Role::default() };
        for container in &pod.containers {
            let is = |test: &dyn Fn(&str) -> bool| test(&container.name) || test(image_name(container));
            if is(&|name| COLLECTORS.contains(&name) || COLLECTOR_PARTS.iter().any(|part| name.contains(part))) {
                role.has_collector = true;
            } else if is_mesh_proxy(container) {
                role.has_proxy = true;
            } else if !container.init && !is(&|name| COMPANIONS.contains(&name)) {
                role.applications = role.applications.saturating_add(1);
            }
        }
        role
    }

    /// Whether a request from this pod's address holds the records of others.
    pub fn forwards(self, via: Via) -> bool {
        match (via, self.is_forwarder) {
            (Via::Forwarded, _) => true,
            (_, Some(is_forwarder)) => is_forwarder,
            (Via::Direct, None) => self.has_collector && self.applications == 0,
            (Via::Proxy, None) => !self.has_proxy || self.applications == 0,
            // If no container is known as a collector, one of the applications is that collector.
            (Via::Collector, None) => self.applications <= u8::from(!self.has_collector),
        }
    }
}

pub fn is_mesh_proxy(container: &Container) -> bool {
    MESH_PROXIES.contains(&container.name.as_str()) || MESH_PROXIES.contains(&image_name(container))
}

/// The last part of the image's path, without tag and digest.
fn image_name(container: &Container) -> &str {
    let last = container.image.rsplit('/').next().unwrap_or_default();
    last.split([':', '@']).next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the routes for which the pod's address identifies records. A container is written as `name=image`.
    fn trusted(containers: &[&str], annotation: Option<&str>) -> Vec<Via> {
        let container = |text: &&str| {
            let (name, image) = text.split_once('=').unwrap_or((text, "registry.example/own:1"));
            Container { name: name.into(), image: image.into(), ..Container::default() }
        };
        let mut pod = Pod { containers: containers.iter().map(container).collect(), ..Pod::default() };
        pod.meta.annotations.extend(annotation.map(|value| (FORWARDER.to_owned(), value.to_owned())));
        let routes = [Via::Direct, Via::Proxy, Via::Collector, Via::Forwarded];
        routes.into_iter().filter(|via| !Role::of(&pod).forwards(*via)).collect()
    }

    #[test]
    fn the_address_identifies_a_pod_with_a_sidecar_but_not_a_standalone_forwarder() {
        use Via::{Collector, Direct, Proxy};
        let collector = "main=registry:5000/otel/opentelemetry-collector-contrib:0.110.0@sha256:00";
        let table: [(&[&str], &[Via]); 10] = [
            (&["app"], &[Direct]),
            (&["debt-collector=shop/vector-search:1"], &[Direct]),
            (&["app", "istio-proxy"], &[Direct, Proxy]),
            (&["app", collector], &[Direct, Collector]),
            (&["app", "custom-agent"], &[Direct, Collector]),
            (&["proxy=envoyproxy/envoy:v1"], &[Direct]),
            (&[collector], &[]),
            (&[collector, "istio-proxy"], &[]),
            (&["gateway=registry.example/bulkhead-gateway:1", "linkerd-proxy"], &[]),
            (&["main=grafana/alloy:v1", "config-reloader"], &[]),
        ];
        for (containers, expected) in table {
            assert_eq!(trusted(containers, None), expected, "{containers:?}");
        }
        assert_eq!(trusted(&["app"], Some("true")), []);
        assert_eq!(trusted(&[collector], Some("false")), [Direct, Proxy, Collector]);
    }
}
