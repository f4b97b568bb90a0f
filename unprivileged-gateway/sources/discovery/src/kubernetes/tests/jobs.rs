//! Tests which watches jobs start on the test API, and which problems they report when a watch is refused.

use super::super::*;
use super::{TIMEOUT, clients, eventually_async, short_delays};
use crate::Job;
use loadgen::kube::{Api, Options, generate};
use loadgen::sink::fault::Fault;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use tokio::task::JoinSet;

struct Scenario {
    api: Api,
    outputs: WatchOutputs,
    watches: JoinSet<()>,
}

impl Scenario {
    async fn new() -> Scenario {
        let api = Api::start(Options::default()).await.unwrap();
        for kind in ["ServiceMonitor", "PodMonitor", "Probe", "ScrapeConfig"] {
            api.apply(generate::definition(kind)).unwrap();
        }
        api.apply_yaml(include_str!("../../role/objects.yaml")).unwrap();
        Scenario { api, outputs: WatchOutputs::default(), watches: JoinSet::new() }
    }

    /// Starts the discovery, or restarts it as a reload does.
    async fn run(&mut self, namespaces: &[&str], scrape: Value) {
        self.watches.shutdown().await;
        let config = json!({ "kubernetes": { "api": self.api.url(), "namespaces": namespaces }, "scrape": scrape });
        let config: config::Config = serde_json::from_value(config).unwrap();
        let outputs = self.outputs.clone();
        self.watches.spawn(async move { run(&WatchSettings::of(&config), outputs, clients(), short_delays()).await });
    }

    fn put(&self, kind: &str, namespace: &str, name: &str, spec: Value) {
        let version = if kind == "ScrapeConfig" { "v1alpha1" } else { "v1" };
        let metadata = json!({ "namespace": namespace, "name": name, "labels": { "name": name } });
        let api_version = format!("monitoring.coreos.com/{version}");
        let object = json!({ "apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec });
        self.api.apply(object).unwrap();
    }

    async fn job(&self, id: &str, holds: impl Fn(&Job) -> bool) -> Arc<Job> {
        let mut changes = self.outputs.registry.changes();
        let found = || self.outputs.registry.jobs().remove(id).filter(|job| holds(job));
        let waited = tokio::time::timeout(Duration::from_secs(20), async {
            loop {
                match found() {
                    Some(job) => return job,
                    None => changes.changed().await.unwrap(),
                }
            }
        });
        waited.await.unwrap_or_else(|_| {
            let jobs = self.outputs.registry.jobs();
            let shown: Vec<_> =
                jobs.values().map(|job| (&job.id, job.targets.len(), &job.problem, &job.empty_reason)).collect();
            panic!("timed out waiting for the job {id}: {shown:?}")
        })
    }

    async fn targets(&self, id: &str, count: usize) -> Arc<Job> {
        self.job(id, |job| job.targets.len() == count && job.problem.is_none()).await
    }

    async fn problem(&self, id: &str, text: &str) {
        self.job(id, |job| job.problem.as_ref().is_some_and(|why| why.contains(text))).await;
    }

    /// Returns the lists that were requested, each as `[NAMESPACE/]PLURAL`, with `?` after it for a field selector.
    fn lists(&self) -> Vec<String> {
        let list = |request: &String| {
            let (path, query) = request.split_once('?').filter(|(_, query)| !query.contains("watch=true"))?;
            let path = path.split_once("/namespaces/").map_or(path.rsplit('/').next()?, |(_, rest)| rest);
            Some(format!("{path}{}", if query.contains("fieldSelector") { "?" } else { "" }))
        };
        let mut lists: Vec<String> = self.api.requests().iter().filter_map(list).collect();
        lists.sort();
        lists
    }
}

fn web_monitor(namespaces: Value) -> Value {
    json!({
        "namespaceSelector": namespaces, "serviceDiscoveryRole": "EndpointSlice", "endpoints": [{ "port": "http" }],
    })
}

#[tokio::test]
async fn jobs_share_one_watch_of_each_kind() {
    let mut scenario = Scenario::new().await;
    let jobs = json!({
        "a": { "role": "pod", "namespaces": ["shop"], "selectors": [{ "role": "pod", "label": "app=web" }] },
        "b": { "role": "endpointslice" },
        "c": { "role": "service", "namespaces": ["infra"] },
        "d": { "role": "node", "selectors": [{ "role": "node", "field": "metadata.name=other" }] },
    });
    scenario.run(&[], json!({ "kubernetes": jobs, "servicemonitors": {} })).await;
    for (name, count) in [("a", 2), ("b", 3), ("c", 1), ("d", 0)] {
        scenario.targets(&format!("kubernetes/{name}"), count).await;
    }
    eventually_async("six lists are requested", TIMEOUT, || scenario.lists().len() >= 6).await;
    assert_eq!(scenario.lists(), ["endpointslices", "nodes?", "podmonitors", "pods", "servicemonitors", "services"]);
    let status = json!({
        "addresses": [{ "type": "Hostname", "address": "h" }],
        "daemonEndpoints": { "kubeletEndpoint": { "Port": 1 } },
    });
    scenario
        .api
        .apply(json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": "other" }, "status": status }))
        .unwrap();
    assert_eq!(&*scenario.targets("kubernetes/d", 1).await.targets[0].address, "h:1");
}

#[tokio::test]
async fn roles_in_some_namespaces_suffice_for_monitors_that_are_limited_to_them() {
    let mut scenario = Scenario::new().await;
    scenario.api.grant_only(Some(&["infra", "shop"]));
    scenario.put("ServiceMonitor", "infra", "chosen", web_monitor(json!({ "matchNames": ["shop"] })));
    scenario.put("ServiceMonitor", "infra", "wide", web_monitor(json!({ "any": true })));
    scenario.put("ServiceMonitor", "infra", "unlabelled", web_monitor(json!({})));
    scenario.put("ServiceMonitor", "shop", "chosen", web_monitor(json!({})));
    let section = json!({ "namespaces": ["infra"], "selector": "name in (chosen,wide)" });
    scenario.run(&[], json!({ "servicemonitors": section })).await;
    let job = scenario.targets("serviceMonitor/infra/chosen/0", 1).await;
    assert_eq!(job.targets[0].labels.get("pod"), "web-1");
    scenario.problem("serviceMonitor/infra/wide/0", "services cannot be watched").await;
    assert_eq!(scenario.outputs.registry.jobs().len(), 2);
    assert!(!scenario.outputs.pods.is_watched(), "records must not wait for pods while no watch works");

    // With full permissions, one watch of each kind takes over, and the job keeps its target throughout.
    scenario.api.grant_only(None);
    scenario.targets("serviceMonitor/infra/wide/0", 1).await;
    eventually_async("both services are known", TIMEOUT, || {
        scenario.outputs.status.snapshot().kinds["services"].objects == 2
    })
    .await;
    assert_eq!(scenario.targets("serviceMonitor/infra/chosen/0", 1).await.targets, job.targets);
}

#[tokio::test]
async fn with_kubernetes_namespaces_nothing_is_requested_elsewhere() {
    let mut scenario = Scenario::new().await;
    scenario.put("ServiceMonitor", "infra", "wide", web_monitor(json!({ "any": true })));
    scenario.put("ServiceMonitor", "infra", "outside", web_monitor(json!({ "matchNames": ["kube-system"] })));
    scenario.run(&["infra", "shop"], json!({ "servicemonitors": {} })).await;
    scenario.targets("serviceMonitor/infra/wide/0", 1).await;
    scenario.problem("serviceMonitor/infra/outside/0", "not in `kubernetes.namespaces`").await;
    let pods = &scenario.outputs.pods;
    assert!(pods.by_name("shop", "web-1").is_some() && pods.by_name("infra", "backup-1-x").is_some());
    let lists = scenario.lists();
    let namespaces: BTreeSet<_> = lists.iter().map(|list| list.split('/').next().unwrap()).collect();
    assert_eq!(namespaces, ["infra", "shop"].into());
}

#[tokio::test]
async fn a_failing_kind_holds_back_only_the_jobs_that_need_it() {
    let mut scenario = Scenario::new().await;
    scenario.run(&[], json!({ "kubernetes": { "nodes": { "role": "node" }, "old": { "role": "ingress" } } })).await;
    let before = scenario.targets("kubernetes/nodes", 1).await;
    scenario.targets("kubernetes/old", 2).await;
    let fault = |status| Fault { listener: Some("nodes".to_owned()), status: Some(status), ..Fault::default() };
    scenario.api.fault(fault(503));
    scenario.run(&[], json!({ "kubernetes": { "nodes": { "role": "node" }, "new": { "role": "service" } } })).await;
    scenario.targets("kubernetes/new", 2).await;
    let jobs = scenario.outputs.registry.jobs();
    assert!(Arc::ptr_eq(&jobs["kubernetes/nodes"], &before) && !jobs.contains_key("kubernetes/old"));
    for status in [403, 400] {
        scenario.api.fault(Fault { text: Some(format!("words of {status}")), ..fault(status) });
        scenario.problem("kubernetes/nodes", &format!("nodes cannot be watched: words of {status}")).await;
    }
    scenario.api.fault(Fault::default());
    scenario.targets("kubernetes/nodes", 1).await;
}

#[tokio::test]
async fn objects_start_and_stop_the_watches_and_lookups_that_they_need() {
    let mut scenario = Scenario::new().await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("targets.json");
    std::fs::write(&file, r#"[{ "targets": ["file:1"] }]"#).unwrap();
    let spec = json!({
        "fileSDConfigs": [{ "files": [file] }],
        "httpSDConfigs": [
            { "url": "http://lists/", "authorization": { "credentials": { "name": "s", "key": "token" } } },
        ],
        "dnsSDConfigs": [{ "names": ["127.0.0.1", "::1"], "type": "A", "port": 2 }],
        "kubernetesSDConfigs": [{ "role": "Ingress" }],
    });
    scenario.put("ScrapeConfig", "shop", "all", spec);
    // The token is `listed`, which the test's client returns as the target.
    let metadata = json!({ "namespace": "shop", "name": "s" });
    scenario
        .api
        .apply(json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": { "token": "bGlzdGVk" } }))
        .unwrap();
    scenario.run(&[], json!({ "scrapeconfigs": { "trusted_namespaces": ["shop"] } })).await;
    let job = scenario.targets("scrapeConfig/shop/all", 5).await;
    let addresses: Vec<&str> = job.targets.iter().map(|target| &*target.address).collect();
    assert_eq!(addresses, ["file:1", "listed:80", "127.0.0.1:2", "shop.example.org:80", "a.b.example.org:80"]);

    scenario.run(&[], json!({ "scrapeconfigs": {}, "probes": { "files": false } })).await;
    scenario.problem("scrapeConfig/shop/all", "`scrape.probes.files: false`").await;
    assert_eq!(scenario.job("scrapeConfig/shop/all", |_| true).await.targets.len(), 4);
    scenario.api.delete("scrapeconfigs", "shop", "all").unwrap();
    eventually_async("no ingress is known", TIMEOUT, || {
        scenario.outputs.status.snapshot().kinds["ingresses"].objects == 0
    })
    .await;
    eventually_async("all jobs are removed", TIMEOUT, || scenario.outputs.registry.jobs().is_empty()).await;
}

#[tokio::test]
async fn only_objects_of_trusted_namespaces_may_name_files() {
    let mut scenario = Scenario::new().await;
    let directory = tempfile::tempdir().unwrap();
    let lists = directory.path().join("*.json");
    let endpoint = json!({ "port": "web", "bearerTokenFile": "/token" });
    let tls = json!({ "certFile": "/cert", "keyFile": "/key" });
    let targets = json!({ "staticConfig": { "static": ["a"] } });
    let objects = [
        ("ServiceMonitor", "serviceMonitor/@/m/0", json!({ "endpoints": [endpoint] })),
        ("PodMonitor", "podMonitor/@/m/0", json!({ "podMetricsEndpoints": [endpoint] })),
        ("Probe", "probe/@/m", json!({ "prober": { "url": "p:1" }, "targets": targets, "tlsConfig": tls })),
        ("ScrapeConfig", "scrapeConfig/@/m", json!({ "fileSDConfigs": [{ "files": [lists] }] })),
    ];
    // A client without a service account has the namespace `default`, which must not count as the gateway's own.
    for namespace in ["infra", "default"] {
        for (kind, _, spec) in &objects {
            scenario.put(kind, namespace, "m", spec.clone());
        }
    }

    let trusting = json!({ "trusted_namespaces": ["infra"] });
    scenario.run(&[], json!({ "servicemonitors": {}, "probes": trusting, "scrapeconfigs": {} })).await;
    for (_, id, _) in objects {
        let remedy = "use a Secret, or add the namespace to `scrape.servicemonitors.trusted_namespaces`";
        scenario.problem(&id.replace('@', "default"), remedy).await;
        scenario.job(&id.replace('@', "infra"), |job| job.problem.is_none()).await;
    }
}

#[tokio::test]
async fn probes_and_scrape_configs_are_off_unless_they_are_configured() {
    let mut scenario = Scenario::new().await;
    scenario.put("ScrapeConfig", "shop", "c", json!({ "staticConfigs": [{ "targets": ["a:1"] }] }));
    scenario.put("ServiceMonitor", "shop", "m", web_monitor(json!({})));
    scenario.put("PodMonitor", "shop", "m", json!({ "podMetricsEndpoints": [{ "port": "web" }] }));
    scenario.run(&[], json!({ "servicemonitors": {} })).await;
    scenario.targets("podMonitor/shop/m/0", 1).await;
    assert_eq!(scenario.lists(), ["endpointslices", "podmonitors", "pods", "servicemonitors", "services"]);
    scenario.run(&[], json!({ "podmonitors": {} })).await;
    eventually_async("only the monitor's job exists", TIMEOUT, || {
        scenario.outputs.registry.jobs().keys().map(|id| &**id).eq(["podMonitor/shop/m/0"])
    })
    .await;
}
