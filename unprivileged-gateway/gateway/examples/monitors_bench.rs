//! Measures the evaluation of all monitors in a large cluster: the first round, a round without changes, and a round
//! after one pod changed.
//!
//!     cargo run --release -p gateway --example monitors_bench [ROUNDS]
//!
//! The cluster has 500 services with 20 pods each (10,000 endpoints; 12 labels and 5 annotations per pod), 300
//! ServiceMonitors for one namespace each, and one for all namespaces. The first round shows what every round would
//! cost without caching.

use config::Secret;
use discovery::Settings;
use discovery::monitor::{Cluster, Monitors, Secrets, ServiceMonitor};
use discovery::objects::{Endpoint, EndpointSet, Port, Service, Subset};
use discovery::secrets::SecretLookupError;
use pods::object::{Container, ContainerPort, Map, Meta, ObjectKey, Pod};
use serde_json::json;
use std::time::{Duration, Instant};

const SERVICES: usize = 500;
const PODS: usize = 20;
const MONITORS: usize = 300;

struct NoSecrets;

impl Secrets for NoSecrets {
    fn secret(&self, _: &str, _: &str, _: &str) -> Result<Secret, SecretLookupError> {
        Err(SecretLookupError::NotReadYet { object: "the object".to_owned() })
    }
    fn config_map(&self, _: &str, _: &str, _: &str) -> Result<String, SecretLookupError> {
        Err(SecretLookupError::NotReadYet { object: "the object".to_owned() })
    }
}

fn meta(namespace: &str, name: &str, labels: usize, app: &str) -> Meta {
    let mut map: Map = (0..labels).map(|at| (format!("example.com/label-{at}"), format!("value-{at}"))).collect();
    map.insert("app".to_owned(), app.to_owned());
    let annotations = (0..labels / 2).map(|at| (format!("example.com/note-{at}"), "some words".repeat(4))).collect();
    let key = ObjectKey { namespace: namespace.into(), name: name.into() };
    Meta { key, uid: name.to_owned(), labels: map, annotations }
}

fn pod(service: usize, at: usize) -> Pod {
    let namespace = format!("team-{service}");
    let app = format!("app-{service}");
    let port = ContainerPort { name: "metrics".to_owned(), number: 9090, protocol: "TCP".to_owned() };
    Pod {
        meta: meta(&namespace, &format!("{app}-{at}"), 11, &app),
        node: format!("node-{}", at % 50).into(),
        ips: vec![std::net::IpAddr::from([10, 1, service as u8, (service / 256 * 100 + at) as u8])],
        phase: "Running".to_owned(),
        containers: vec![Container { name: "app".to_owned(), ports: vec![port], ..Container::default() }],
        ..Pod::default()
    }
}

fn cluster() -> Cluster {
    let mut cluster = Cluster::default();
    for service in 0..SERVICES {
        let namespace = format!("team-{service}");
        let app = format!("app-{service}");
        let pods: Vec<Pod> = (0..PODS).map(|at| pod(service, at)).collect();
        let endpoint = |pod: &Pod| Endpoint {
            addresses: pod.ips.iter().map(ToString::to_string).collect(),
            target: Some(("Pod".to_owned(), pod.meta.key.clone())),
            ..Endpoint::default()
        };
        let port =
            Port { name: "metrics".to_owned(), number: Some(9090), protocol: "TCP".to_owned(), ..Port::default() };
        let slice = EndpointSet {
            meta: meta(&namespace, &format!("{app}-x"), 2, &app),
            service: app.as_str().into(),
            address_type: "IPv4".to_owned(),
            subsets: vec![Subset { ports: vec![port], endpoints: pods.iter().map(endpoint).collect() }],
        };
        cluster.slices.put(slice.into());
        cluster.services.put(Service { meta: meta(&namespace, &app, 2, &app), ..Service::default() }.into());
        for pod in pods {
            drop(cluster.pods.put(pod.into()));
        }
        if service < MONITORS {
            let spec = json!({"selector": {"matchLabels": {"app": app}}, "endpoints": [{"port": "metrics"}]});
            cluster.service_monitors.put(ServiceMonitor::new(meta(&namespace, &app, 0, &app), spec).into());
        }
    }
    let spec = json!({"selector": {}, "namespaceSelector": {"any": true}, "endpoints": [{"port": "metrics"}]});
    cluster.service_monitors.put(ServiceMonitor::new(meta("infra", "all", 0, "all"), spec).into());
    cluster
}

/// Returns the resident memory of this process in bytes, or 0 without `/proc`.
fn resident() -> usize {
    let text = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    text.split(' ').nth(1).and_then(|pages| pages.parse::<usize>().ok()).unwrap_or_default() * 4096
}

fn main() {
    let rounds = std::env::args().nth(1).and_then(|n| n.parse().ok()).unwrap_or(21);
    let mut cluster = cluster();
    let before = resident();
    let mut monitors = Monitors::new(Settings::default());
    let targets: usize = monitors.jobs(&cluster, &NoSecrets).values().map(|job| job.targets.len()).sum();
    println!("{targets} targets, {} bytes each in addition to the objects", (resident() - before) / targets);
    let mut times: [Vec<Duration>; 3] = Default::default();
    for round in 0..rounds {
        let mut timed = |scenario: usize, monitors: &mut Monitors, cluster: &Cluster| {
            let start = Instant::now();
            let jobs = monitors.jobs(cluster, &NoSecrets);
            times[scenario].push(start.elapsed());
            jobs.len()
        };
        timed(0, &mut Monitors::new(Settings::default()), &cluster);
        timed(1, &mut monitors, &cluster);
        cluster.pods.put(pod(round % SERVICES, 0).into());
        timed(2, &mut monitors, &cluster);
    }
    let median = |times: &mut Vec<Duration>| {
        times.sort();
        times[times.len() / 2].as_secs_f64() * 1e3
    };
    let [first, same, changed] = times.each_mut().map(median);
    println!("first round {first:.1} ms; nothing changed {same:.2} ms; one pod changed {changed:.2} ms");
    println!("first / changed: {:.0}", first / changed);
}
