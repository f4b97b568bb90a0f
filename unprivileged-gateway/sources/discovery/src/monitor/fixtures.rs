//! A test cluster with the namespaces `shop` and `infra`. Each pod has a container `app` and a sidecar.

use crate::monitor::spec::Monitor;
use crate::monitor::{Cluster, Monitors, PodMonitor, Secrets, ServiceMonitor};
use crate::objects::{Endpoint, EndpointSet, Node, Port, Service, Subset};
use crate::secrets::SecretLookupError;
use crate::{Jobs, Settings};
use config::Secret;
use pods::object::{Container, ContainerPort, Map, Meta, ObjectKey, Pod};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

pub(crate) fn map(pairs: &[(&str, &str)]) -> Map {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

pub(crate) fn meta(namespace: &str, name: &str, labels: &[(&str, &str)]) -> Meta {
    let key = ObjectKey { namespace: namespace.into(), name: name.into() };
    Meta { key, uid: format!("uid-{name}"), labels: map(labels), annotations: Map::new() }
}

/// A container with its ports by name and number.
pub(crate) fn container(name: &str, ports: &[(&str, u16)]) -> Container {
    let port = |(name, number): &(&str, u16)| ContainerPort {
        name: (*name).to_owned(),
        number: *number,
        protocol: "TCP".to_owned(),
    };
    Container {
        name: name.to_owned(),
        image: format!("{name}:1"),
        ports: ports.iter().map(port).collect(),
        ..Container::default()
    }
}

/// A running pod with the ports `web` 8080 and `admin` 9090, and a sidecar with `proxy` 15000.
pub(crate) fn pod(namespace: &str, name: &str, ip: &str, labels: &[(&str, &str)]) -> Pod {
    Pod {
        meta: meta(namespace, name, labels),
        node: "n1".into(),
        ips: vec![ip.parse().expect("the address is valid")],
        phase: "Running".to_owned(),
        ready: Some(true),
        containers: vec![
            container("app", &[("web", 8080), ("admin", 9090)]),
            container("sidecar", &[("proxy", 15000)]),
        ],
        ..Pod::default()
    }
}

pub(crate) fn service(namespace: &str, name: &str, labels: &[(&str, &str)]) -> Service {
    Service { meta: meta(namespace, name, labels), ..Service::default() }
}

/// An EndpointSlice of `service` with these pods and ports.
pub(crate) fn endpoint_slice(service: &str, ports: &[(&str, u16)], pods: &[&Pod]) -> EndpointSet {
    let namespace = pods.first().map_or("shop", |pod| &pod.meta.key.namespace);
    let endpoint = |pod: &&Pod| Endpoint {
        addresses: pod.ips.iter().map(IpAddr::to_string).collect(),
        ready: Some(true),
        node: pod.node.to_string(),
        target: Some(("Pod".to_owned(), pod.meta.key.clone())),
        ..Endpoint::default()
    };
    let port = |(name, number): &(&str, u16)| Port {
        name: (*name).to_owned(),
        number: Some(*number),
        protocol: "TCP".to_owned(),
        ..Port::default()
    };
    EndpointSet {
        meta: meta(namespace, &format!("{service}-x1"), &[]),
        service: service.into(),
        address_type: "IPv4".to_owned(),
        subsets: vec![Subset {
            ports: ports.iter().map(port).collect(),
            endpoints: pods.iter().map(endpoint).collect(),
        }],
    }
}

/// Returns a cluster with the service `shop/web` (two pods) and the service `infra/db` (one pod).
pub(crate) fn cluster() -> Cluster {
    let mut cluster = Cluster::default();
    let web = [("app", "web"), ("tier", "front")];
    let one = pod("shop", "web-1", "10.0.0.1", &web);
    let two = pod("shop", "web-2", "10.0.0.2", &web);
    let db = pod("infra", "db-0", "10.0.0.3", &[("app", "db")]);
    cluster.slices.put(endpoint_slice("web", &[("http", 8080), ("metrics", 9090)], &[&one, &two]).into());
    cluster.slices.put(endpoint_slice("db", &[("metrics", 9090)], &[&db]).into());
    cluster.services.put(service("shop", "web", &[("app", "web"), ("team.io/name", "blue")]).into());
    cluster.services.put(service("infra", "db", &[("app", "db"), ("team.io/name", "red")]).into());
    for pod in [one, two, db] {
        cluster.pods.put(pod.into());
    }
    cluster.nodes.put(Node { meta: meta("", "n1", &[("zone", "z1")]), ..Node::default() }.into());
    cluster
}

pub(crate) fn monitor<E: DeserializeOwned>(namespace: &str, name: &str, spec: Value) -> Arc<Monitor<E>> {
    Arc::new(Monitor::new(meta(namespace, name, &[]), spec))
}

pub(crate) fn service_monitor(spec: Value) -> Arc<ServiceMonitor> {
    monitor("shop", "m", spec)
}

pub(crate) fn pod_monitor(spec: Value) -> Arc<PodMonitor> {
    monitor("shop", "m", spec)
}

/// Values by `SECRET/KEY`. The namespace is ignored.
#[derive(Default)]
pub(crate) struct FakeSecrets(pub(crate) BTreeMap<&'static str, &'static str>);

impl Secrets for FakeSecrets {
    fn secret(&self, _: &str, name: &str, key: &str) -> Result<Secret, SecretLookupError> {
        let found = self.0.get(format!("{name}/{key}").as_str());
        found
            .map(|text| Secret::new(*text))
            .ok_or(SecretLookupError::NoKey { object: format!("the Secret `{name}`"), key: key.to_owned() })
    }

    fn config_map(&self, namespace: &str, name: &str, key: &str) -> Result<String, SecretLookupError> {
        self.secret(namespace, name, key).map(|secret| secret.expose().to_owned())
    }
}

/// Builds the jobs of a cluster with empty caches.
pub(crate) fn jobs(cluster: &Cluster) -> Jobs {
    Monitors::new(Settings::default()).jobs(cluster, &FakeSecrets::default())
}

/// The targets of a job as `ADDRESS {LABELS}`.
pub(crate) fn shown(jobs: &Jobs, id: &str) -> Vec<String> {
    let job = jobs.get(id).unwrap_or_else(|| panic!("no job {id} in {:?}", jobs.keys()));
    job.targets.iter().map(|target| format!("{} {}", target.address, target.labels)).collect()
}

pub(crate) fn addresses(jobs: &Jobs, id: &str) -> Vec<String> {
    jobs[id].targets.iter().map(|target| target.address.to_string()).collect()
}

/// Returns the cluster of these YAML documents, parsed as a watch would.
pub(crate) fn cluster_of(objects: &str) -> Cluster {
    let mut cluster = Cluster::default();
    for object in loadgen::kube::documents(objects).expect("the YAML is valid") {
        assert_eq!(crate::kubectl_output::add(&mut cluster, object), Ok(true));
    }
    cluster
}
