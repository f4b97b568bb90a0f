//! Runs a gateway's discovery in a dedicated namespace of the fake API, or of the real cluster in
//! `BULKHEAD_KUBECONFIG`.

use config::{AnnotatedPods, Config, Kubernetes, Monitors, Scrape};
use discovery::kubernetes::{self, RetryDelays, WatchOutputs};
use discovery::{Job, Target};
use kube::api::{ApiResource, DeleteParams, DynamicObject, GroupVersionKind, Patch, PatchParams};
use kube::{Api, Client};
use loadgen::kube::{self as fake, generate};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::task::JoinSet;

/// The timeout is generous, so that a busy machine does not fail the tests.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The field manager for server-side apply.
const MANAGER: &str = "bulkhead-scenarios";

pub(crate) struct TestCluster {
    client: Client,
    /// This is `None` for a real server.
    pub(crate) fake: Option<fake::Api>,
    pub(crate) namespace: String,
    pub(crate) outputs: WatchOutputs,
    _discovery: JoinSet<()>,
}

/// Whether the operator's CRDs are installed before discovery starts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Definitions {
    Installed,
    /// Only the fake API supports this.
    Missing,
}

impl TestCluster {
    /// Returns `None` if the test needs the fake API but a real cluster is configured.
    pub(crate) async fn open(scenario: &str, definitions: Definitions) -> Option<TestCluster> {
        static SCENARIOS: AtomicU32 = AtomicU32::new(0);
        let kubeconfig = std::env::var_os("BULKHEAD_KUBECONFIG").map(PathBuf::from);
        if kubeconfig.is_some() && definitions == Definitions::Missing {
            testkit::skip(scenario, "it needs a cluster without the operator's definitions, not BULKHEAD_KUBECONFIG");
            return None;
        }
        let (fake, kubernetes) = match kubeconfig {
            Some(path) => (None, Kubernetes { kubeconfig: Some(path), ..Kubernetes::default() }),
            None => {
                let api = fake::Api::start(fake::Options::default()).await.expect("a free port");
                let kubernetes = Kubernetes { api: api.url(), ..Kubernetes::default() };
                (Some(api), kubernetes)
            }
        };
        let client = kubernetes::plain_client(&kubernetes).await.expect("a client");
        let number = SCENARIOS.fetch_add(1, Relaxed);
        let namespace = format!("bulkhead-{}-{number}", std::process::id());
        let outputs = WatchOutputs::default();
        let mut cluster = TestCluster { client, fake, namespace, outputs, _discovery: JoinSet::new() };
        if definitions == Definitions::Installed {
            cluster.install().await;
        }
        let namespace = cluster.namespace.clone();
        cluster.put(json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": namespace } })).await;
        let monitors = Monitors { interval: Duration::from_secs(15), ..Monitors::default() };
        let scrape = Scrape {
            servicemonitors: Some(monitors),
            annotated_pods: Some(AnnotatedPods::default()),
            ..Scrape::default()
        };
        let config = Config { kubernetes: Some(kubernetes), scrape: Some(scrape), ..Config::default() };
        let outputs = cluster.outputs.clone();
        let names = net::dns::DnsResolver::system();
        let http = std::sync::Arc::new(scrape::client::Client::new(store::budget::Budget::new(1 << 20), names.clone()));
        let clients = discovery::LookupClients { http, names };
        cluster._discovery.spawn(async move {
            kubernetes::run(&kubernetes::WatchSettings::of(&config), outputs, clients, short_delays()).await
        });
        Some(cluster)
    }

    /// Installs the CRDs of ServiceMonitor and PodMonitor.
    pub(crate) async fn install(&self) {
        for kind in ["ServiceMonitor", "PodMonitor"] {
            let definition = generate::definition(kind);
            let name = definition["metadata"]["name"].as_str().expect("a name").to_owned();
            if self.api(&definition).get_opt(&name).await.expect("the API responds").is_none() {
                self.put(definition).await;
            }
        }
    }

    fn api(&self, object: &Value) -> Api<DynamicObject> {
        let api_version = object["apiVersion"].as_str().expect("a version");
        let kind = object["kind"].as_str().expect("a kind");
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
        match kind {
            "Namespace" | "Node" | "CustomResourceDefinition" => Api::all_with(self.client.clone(), &resource),
            _ => {
                let namespace = object["metadata"]["namespace"].as_str().unwrap_or(&self.namespace);
                Api::namespaced_with(self.client.clone(), namespace, &resource)
            }
        }
    }

    /// Creates or replaces an object and its status. The namespace defaults to that of the test.
    pub(crate) async fn put(&self, object: Value) {
        let api = self.api(&object);
        let name = object["metadata"]["name"].as_str().expect("a name").to_owned();
        let params = PatchParams::apply(MANAGER).force();
        api.patch(&name, &params, &Patch::Apply(&object)).await.unwrap_or_else(|e| panic!("{object}: {e}"));
        if !object["status"].is_null() {
            let patched = api.patch_status(&name, &params, &Patch::Apply(&object)).await;
            patched.unwrap_or_else(|e| panic!("the status of {object}: {e}"));
        }
    }

    pub(crate) async fn put_yaml(&self, text: &str) {
        for object in fake::documents(text).expect("valid YAML") {
            self.put(object).await;
        }
    }

    pub(crate) async fn delete(&self, api_version: &str, kind: &str, name: &str) {
        let api = self.api(&json!({ "apiVersion": api_version, "kind": kind }));
        api.delete(name, &DeleteParams::default().grace_period(0)).await.expect("the object exists");
    }

    /// Creates a Service, its EndpointSlice, and one running pod for each address.
    pub(crate) async fn app(&self, name: &str, labels: Value, addresses: &[&str]) {
        let mut endpoints = Vec::new();
        for (at, ip) in addresses.iter().enumerate() {
            let pod = format!("{name}-{at}");
            self.put(json!({
                "apiVersion": "v1", "kind": "Pod", "metadata": { "name": pod, "labels": { "app": name } },
                "spec": { "nodeName": "scenario", "containers": [{
                    "name": "main", "image": "scenario",
                    "ports": [{ "name": "web", "containerPort": 8080 }, { "name": "metrics", "containerPort": 9090 }],
                }] },
                "status": { "phase": "Running", "podIP": ip, "podIPs": [{ "ip": ip }] },
            }))
            .await;
            let target = json!({ "kind": "Pod", "namespace": self.namespace, "name": pod });
            endpoints.push(json!({ "addresses": [ip], "conditions": { "ready": true }, "targetRef": target }));
        }
        let ports = [("web", 8080), ("metrics", 9090)];
        self.put(json!({
            "apiVersion": "v1", "kind": "Service", "metadata": { "name": name, "labels": labels },
            "spec": { "clusterIP": "None", "ports": ports.map(|(name, port)| json!({ "name": name, "port": port })) },
        }))
        .await;
        self.put(json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": { "name": format!("{name}-slice"), "labels": { "kubernetes.io/service-name": name } },
            "ports": ports.map(|(name, port)| json!({ "name": name, "port": port, "protocol": "TCP" })),
            "endpoints": endpoints,
        }))
        .await;
    }

    /// Creates a ServiceMonitor. `spec` is YAML or JSON.
    pub(crate) async fn monitor(&self, name: &str, spec: &str) {
        let head = "apiVersion: monitoring.coreos.com/v1\nkind: ServiceMonitor\n";
        self.put_yaml(&format!("{head}metadata: {{ name: {name} }}\nspec: {spec}\n")).await;
    }

    /// Returns the job of a monitor's endpoint in the test's namespace.
    pub(crate) fn job(&self, monitor: &str, index: usize) -> Option<Arc<Job>> {
        let id = format!("serviceMonitor/{}/{monitor}/{index}", self.namespace);
        self.outputs.registry.jobs().get(id.as_str()).cloned()
    }

    pub(crate) async fn until<T>(&self, what: &str, found: impl Fn(&TestCluster) -> Option<T>) -> T {
        let mut changes = self.outputs.registry.changes();
        let waiting = async {
            loop {
                if let Some(found) = found(self) {
                    return found;
                }
                changes.changed().await.expect("the registry exists");
            }
        };
        match tokio::time::timeout(TIMEOUT, waiting).await {
            Ok(found) => found,
            Err(_) => panic!(
                "timed out waiting until {what}:\n{:#?}\n{:#?}",
                self.outputs.status.snapshot(),
                self.outputs.registry.jobs()
            ),
        }
    }

    /// Waits until a monitor's endpoint has exactly these addresses as targets.
    pub(crate) async fn until_targets(&self, monitor: &str, index: usize, addresses: &[&str]) -> Arc<Job> {
        let what = format!("{monitor}/{index} has the targets {addresses:?}");
        self.until(&what, |cluster| cluster.job(monitor, index).filter(|job| addresses_of(&job.targets) == addresses))
            .await
    }

    /// Deletes the namespace from a real server.
    pub(crate) async fn close(self) {
        if self.fake.is_none() {
            self.delete("v1", "Namespace", &self.namespace).await;
        }
    }
}

pub(crate) fn addresses_of(targets: &[Arc<Target>]) -> Vec<&str> {
    let mut addresses: Vec<&str> = targets.iter().map(|target| &*target.address).collect();
    addresses.sort_unstable();
    addresses
}

fn short_delays() -> RetryDelays {
    let ms = Duration::from_millis;
    RetryDelays {
        error: ms(5),
        error_max: ms(50),
        absent: ms(10),
        absent_max: ms(50),
        watches: ms(20),
        secrets: ms(50),
        settle: ms(20),
        settle_max: ms(200),
        ..RetryDelays::default()
    }
}
