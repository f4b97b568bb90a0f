//! Compares monitors with a real Prometheus that is given the same rules and the same discovered labels.

use super::super::fixtures::*;
use crate::monitor::spec::Monitor;
use crate::monitor::{Cluster, CompiledEndpoint, Kind};
use crate::{DiscoveredTarget, Jobs, Settings};
use metrics::relabel::Rule;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use testkit::{Process, free_address, skip};

/// Returns `BULKHEAD_PROMETHEUS_BIN`, or the binary next to `BULKHEAD_PROMTOOL`, since one package holds both.
fn program() -> Option<PathBuf> {
    let named = std::env::var_os("BULKHEAD_PROMETHEUS_BIN").map(PathBuf::from);
    let beside = std::env::var_os("BULKHEAD_PROMTOOL").map(|path| PathBuf::from(path).with_file_name("prometheus"));
    named.or(beside).filter(|path| path.exists())
}

/// Returns a Prometheus job with all generated rules and every target of the cluster, whatever the monitor selects.
fn job<E: Kind + Clone + DeserializeOwned>(
    id: &str,
    cluster: &Cluster,
    monitor: &Monitor<E>,
    unfiltered: &Arc<Monitor<E>>,
) -> Value {
    let endpoint = |monitor: &'_ Monitor<E>| monitor.spec.endpoints[0].clone().expect("the endpoint is valid");
    let plan = CompiledEndpoint::new(id, unfiltered, &endpoint(unfiltered), &Settings::default())
        .expect("the unfiltered monitor is valid");
    let group = |source| {
        let labels = DiscoveredTarget { defaults: plan.defaults.clone(), source: Arc::new(source) }.labels();
        let others: BTreeMap<_, _> = labels.iter().filter(|(name, _)| *name != "__address__").collect();
        json!({"targets": [labels.get("__address__")], "labels": others})
    };
    let rule = |rule: Rule| {
        json!({
            "source_labels": rule.source_labels, "separator": rule.separator, "regex": rule.regex,
            "target_label": rule.target_label, "replacement": rule.replacement, "action": rule.action.name(),
        })
    };
    let steps = endpoint(monitor).steps(monitor).expect("the rules are valid");
    json!({
        "job_name": id,
        "relabel_configs": steps.into_iter().map(|step| rule(step.rule)).collect::<Vec<_>>(),
        "static_configs": E::found(unfiltered, &plan, cluster).into_iter().map(group).collect::<Vec<_>>(),
    })
}

fn get(address: &str, path: &str) -> Option<Value> {
    let mut stream = TcpStream::connect(address).ok()?;
    write!(stream, "GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n").ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    serde_json::from_str(response.split_once("\r\n\r\n")?.1).ok()
}

/// Returns the labels of the targets that Prometheus keeps, by job. It needs some seconds to apply a configuration.
fn kept(program: &Path, jobs: &[Value]) -> BTreeMap<String, BTreeSet<String>> {
    let directory = tempfile::tempdir().expect("failed to create a temporary directory");
    let config = directory.path().join("prometheus.yml");
    let global = json!({"scrape_interval": "1d", "scrape_timeout": "1d"});
    std::fs::write(&config, json!({"global": global, "scrape_configs": jobs}).to_string())
        .expect("failed to write the configuration");
    let address = free_address().to_string();
    let mut command = Command::new(program);
    command
        .arg(format!("--config.file={}", config.display()))
        .arg(format!("--storage.tsdb.path={}", directory.path().join("data").display()))
        .arg(format!("--web.listen-address={address}"));
    let mut server = Process::spawn_logged(&mut command, &directory.path().join("log"));
    let wanted: usize = jobs.iter().filter_map(|job| Some(job["static_configs"].as_array()?.len())).sum();
    let active = server.wait_until("Prometheus lists all targets", Duration::from_secs(60), || {
        let response = get(&address, "/api/v1/targets")?;
        let list = |key: &str| response["data"][key].as_array().cloned().unwrap_or_default();
        Some(list("activeTargets")).filter(|active| active.len() + list("droppedTargets").len() == wanted)
    });
    let mut kept = BTreeMap::<String, BTreeSet<String>>::new();
    for target in active {
        let pool = target["scrapePool"].as_str().unwrap_or_default().to_owned();
        kept.entry(pool).or_default().insert(target["labels"].to_string());
    }
    kept
}

fn ours(jobs: &Jobs) -> BTreeMap<String, BTreeSet<String>> {
    let labels = |target: &Arc<crate::Target>| json!(target.labels.iter().collect::<BTreeMap<_, _>>()).to_string();
    let served = jobs.iter().filter(|(_, job)| !job.targets.is_empty());
    served.map(|(id, job)| (id.to_string(), job.targets.iter().map(labels).collect())).collect()
}

#[test]
#[ignore = "slow"]
fn a_real_prometheus_with_the_generated_rules_keeps_the_same_targets_with_the_same_labels() {
    let Some(program) = program() else {
        return skip("comparing monitors with a real Prometheus", "set BULKHEAD_PROMETHEUS_BIN to run it");
    };
    let own = json!([
        {"sourceLabels": ["__meta_kubernetes_pod_label_app", "endpoint"], "separator": "/", "targetLabel": "path"},
        {"action": "LabelMap", "regex": "__meta_kubernetes_pod_label_(.+)", "replacement": "pod_$1"},
        {"action": "drop", "sourceLabels": ["__address__"], "regex": "10.0.0.2:.*"},
    ]);
    let services = [
        json!({"selector": {"matchLabels": {"app": "web"}}, "endpoints": [{"port": "metrics"}]}),
        json!({"selector": {"matchLabels": {"app": "w.b"}}, "endpoints": [{"port": "http|metrics"}]}),
        json!({"selector": {"matchExpressions": [{"key": "app", "operator": "NotIn", "values": ["db", "x"]}]},
            "endpoints": [{"targetPort": "admin"}]}),
        json!({"selector": {"matchExpressions": [{"key": "app", "operator": "Exists"}]},
            "endpoints": [{"targetPort": 15000}]}),
        json!({"selector": {"matchExpressions": [{"key": "none", "operator": "DoesNotExist"}]}, "endpoints": [{}]}),
        json!({"selector": {}, "jobLabel": "team.io/name", "targetLabels": ["team.io/name", "none"],
            "podTargetLabels": ["tier"],
            "attachMetadata": {"node": true},
            "endpoints": [{"port": "metrics", "filterRunning": false, "relabelings": own}]}),
    ];
    let pods = [
        json!({"selector": {"matchLabels": {"app": "web"}}, "podMetricsEndpoints": [{"port": "web"}]}),
        json!({"selector": {}, "jobLabel": "tier", "podTargetLabels": ["app"],
            "podMetricsEndpoints": [{"targetPort": 9090, "relabelings": own}]}),
    ];
    let mut cluster = cluster();
    let mut terminated = pod("shop", "web-3", "10.0.0.4", &[("app", "web")]);
    terminated.phase = "Succeeded".to_owned();
    cluster.endpoints.put(endpoint_slice("old", &[("metrics", 9090)], &[&terminated]).into());
    cluster.services.put(service("shop", "old", &[("app", "web")]).into());
    cluster.pods.put(terminated.into());
    let mut configs = Vec::new();
    let all = json!({"node": true});
    for (at, spec) in services.into_iter().enumerate() {
        let name = format!("m{at}");
        let id = format!("serviceMonitor/shop/m{at}/0");
        let of = monitor("shop", &name, spec);
        let unfiltered = json!({"selector": {}, "attachMetadata": all, "endpoints": [{"filterRunning": false}]});
        configs.push(job(&id, &cluster, &of, &monitor("shop", &name, unfiltered)));
        cluster.service_monitors.put(of);
    }
    for (at, spec) in pods.into_iter().enumerate() {
        let name = format!("m{at}");
        let id = format!("podMonitor/shop/m{at}/0");
        let of = monitor("shop", &name, spec);
        let unfiltered =
            json!({"selector": {}, "attachMetadata": all, "podMetricsEndpoints": [{"filterRunning": false}]});
        configs.push(job(&id, &cluster, &of, &monitor("shop", &name, unfiltered)));
        cluster.pod_monitors.put(of);
    }
    let ours = ours(&jobs(&cluster));
    assert_eq!(ours.len(), 8, "{ours:?}");
    assert_eq!(ours, kept(&program, &configs));
}
