//! Tests the jobs that ServiceMonitors and PodMonitors produce.

use super::super::fixtures::*;
use crate::monitor::{Monitors, Secrets};
use crate::secrets::SecretLookupError;
use crate::{Credential, Protocol, Settings};
use config::{Secret, SecretSource};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

const ID: &str = "serviceMonitor/shop/m/0";

fn with(spec: Value) -> crate::monitor::Cluster {
    let mut cluster = cluster();
    cluster.service_monitors.put(service_monitor(spec));
    cluster
}

#[test]
fn named_port_gives_the_default_labels() {
    let spec = json!({"selector": {"matchLabels": {"app": "web"}}, "endpoints": [{"port": "metrics"}]});
    let labels = |n: u8| {
        format!(
            r#"10.0.0.{n}:9090 {{container="app", endpoint="metrics", instance="10.0.0.{n}:9090", job="web", namespace="shop", pod="web-{n}", service="web"}}"#
        )
    };
    assert_eq!(shown(&jobs(&with(spec)), ID), [labels(1), labels(2)]);
}

#[test]
fn a_port_of_the_container_may_be_one_that_the_service_does_not_have() {
    for port in [json!("proxy"), json!(15000)] {
        let spec = json!({"selector": {}, "endpoints": [{"targetPort": port}]});
        let jobs = jobs(&with(spec));
        assert_eq!(addresses(&jobs, ID), ["10.0.0.1:15000", "10.0.0.2:15000"]);
        let labels = &jobs[ID].targets[0].labels;
        assert_eq!((labels.get("container"), labels.get("pod")), ("sidecar", "web-1"));
        assert_eq!(labels.get("endpoint"), port.as_str().unwrap_or("15000"));
    }
    let spec = json!({"selector": {}, "endpoints": [{"targetPort": "web"}]});
    assert_eq!(addresses(&jobs(&with(spec)), ID), ["10.0.0.1:8080", "10.0.0.2:8080"]);
}

#[test]
fn namespace_selector_selects_own_named_or_all_namespaces() {
    let found = |selector: Value| {
        let spec = json!({"selector": {}, "namespaceSelector": selector, "endpoints": [{"port": "metrics"}]});
        addresses(&jobs(&with(spec)), ID).len()
    };
    assert_eq!(found(json!({})), 2);
    assert_eq!(found(json!({"any": true})), 3);
    assert_eq!(found(json!({"matchNames": ["infra"]})), 1);
    assert_eq!(found(json!({"matchNames": ["infra", "infra", "shop", "nowhere"]})), 3);
}

#[test]
fn an_invalid_endpoint_is_rejected_alone_with_a_reason() {
    let spec = json!({"selector": {}, "endpoints": [
        {"port": "metrics"},
        {"port": "metrics", "interval": "soon"},
        {"port": "metrics",
         "relabelings": [{"targetLabel": "a"}, {"sourceLabels": ["a"], "regex": "(", "targetLabel": "b"}]},
        {"port": 5},
        {"port": "metrics",
         "basicAuth": {"username": {"name": "s", "key": "u"}, "password": {"name": "s", "key": "p"}}},
        {"port": "http", "metricRelabelings": [{"action": "frob"}]},
        {"port": "http"},
    ]});
    let jobs = jobs(&with(spec));
    let problem = |index: usize| {
        let job = &jobs[format!("serviceMonitor/shop/m/{index}").as_str()];
        (job.targets.len(), job.problem.clone().unwrap_or_default())
    };
    assert_eq!((problem(0), problem(6)), ((2, String::new()), (2, String::new())));
    for (index, expected) in [
        (1, "`interval: soon` is not a valid duration"),
        (2, "`relabelings`: rule 2: the regex `(` has an unclosed ("),
        (3, "cannot parse the endpoint"),
        (4, "`basicAuth.username`: the Secret `s` has no key `u` with a UTF-8 value"),
        (5, "`metricRelabelings`: rule 1: `frob` is not a valid action"),
    ] {
        let (targets, problem) = problem(index);
        assert!(targets == 0 && problem.contains(expected), "{index}: {problem}");
    }
}

#[test]
fn service_and_pod_labels_are_copied_unless_empty() {
    let spec = json!({
        "selector": {}, "jobLabel": "team.io/name", "targetLabels": ["team.io/name", "missing"],
        "podTargetLabels": ["tier", "missing"],
        "endpoints": [{"port": "metrics", "relabelings": [
            {"sourceLabels": ["__meta_kubernetes_endpointslice_port_name", "__meta_kubernetes_endpoint_port_name"],
             "targetLabel": "both"},
            {"targetLabel": "service", "replacement": ""},
        ]}],
    });
    let jobs = jobs(&with(spec));
    let labels = &jobs[ID].targets[0].labels;
    let found = ["job", "team_io_name", "tier", "missing", "both", "service"].map(|name| labels.get(name));
    assert_eq!(found, ["blue", "blue", "front", "", "metrics;metrics", ""]);
}

#[test]
fn node_labels_are_attached_on_request() {
    for (node, zone) in [(true, "z1"), (false, "")] {
        let rule = json!({"sourceLabels": ["__meta_kubernetes_node_label_zone"], "targetLabel": "zone"});
        let endpoints = json!([{"port": "metrics", "relabelings": [rule]}]);
        let mut cluster =
            with(json!({"selector": {}, "attachMetadata": {"node": node}, "endpoints": endpoints.clone()}));
        let spec = json!({"selector": {}, "attachMetadata": {"node": node},
            "podMetricsEndpoints": [{"port": "web", "relabelings": [rule]}]});
        cluster.pod_monitors.put(pod_monitor(spec));
        let jobs = jobs(&cluster);
        for id in [ID, "podMonitor/shop/m/0"] {
            assert_eq!(jobs[id].targets[0].labels.get("zone"), zone, "{id}");
        }
    }
}

#[test]
fn terminated_pods_are_skipped_unless_filter_running_is_false() {
    for (filter, count) in [(Value::Null, 1), (json!(true), 1), (json!(false), 2)] {
        let mut cluster = with(json!({"selector": {}, "endpoints": [{"port": "metrics", "filterRunning": filter}]}));
        let mut terminated = pod("shop", "web-2", "10.0.0.2", &[]);
        terminated.phase = "Succeeded".to_owned();
        cluster.pods.put(terminated.into());
        assert_eq!(addresses(&jobs(&cluster), ID).len(), count);
    }
}

#[test]
fn a_pod_monitor_finds_ports_of_pods() {
    let mut cluster = cluster();
    let spec = json!({
        "selector": {"matchExpressions": [{"key": "app", "operator": "In", "values": ["web", "api"]}]},
        "jobLabel": "tier",
        "podMetricsEndpoints": [
            {"port": "admin", "path": "/m", "params": {"a": ["1", "2"]}}, {"portNumber": 15000}, {"targetPort": "web"},
        ],
    });
    cluster.pod_monitors.put(pod_monitor(spec));
    let jobs = jobs(&cluster);
    assert_eq!(
        shown(&jobs, "podMonitor/shop/m/0")[0],
        r#"10.0.0.1:9090 {container="app", endpoint="admin", instance="10.0.0.1:9090", job="front", namespace="shop", pod="web-1"}"#
    );
    assert_eq!(jobs["podMonitor/shop/m/0"].targets[0].url(), "http://10.0.0.1:9090/m?a=1&a=2");
    assert_eq!(addresses(&jobs, "podMonitor/shop/m/1"), ["10.0.0.1:15000", "10.0.0.2:15000"]);
    assert_eq!(addresses(&jobs, "podMonitor/shop/m/2"), ["10.0.0.1:8080", "10.0.0.2:8080"]);
}

#[test]
fn fields_that_other_collectors_ignore_are_applied() {
    let spec = json!({
        "selector": {}, "bodySizeLimit": "1.5MB", "fallbackScrapeProtocol": "PrometheusText1.0.0", "sampleLimit": 7,
        "scrapeClassicHistograms": false, "nativeHistogramBucketLimit": 160, "keepDroppedTargets": 3,
        "endpoints": [{
            "port": "metrics", "interval": "5s", "scrapeTimeout": "1m", "scheme": "HTTPS",
            "tlsConfig": {"minVersion": "TLS13", "insecureSkipVerify": true},
        }],
    });
    let jobs = jobs(&with(spec));
    let job = &jobs[ID];
    let settings = &jobs[ID].settings;
    assert_eq!((settings.limits.body, settings.limits.samples, settings.limits.buckets), (1_572_864, 7, 160));
    assert_eq!((settings.fallback, settings.classic_histograms), (Some(Protocol::Text1), false));
    assert_eq!((settings.keep_dropped, settings.access.connection.tls.min_version.as_deref()), (3, Some("TLS13")));
    let times = (job.targets[0].interval, job.targets[0].timeout, job.targets[0].https);
    assert_eq!(times, (Duration::from_secs(5), Duration::from_secs(5), true));
    assert_eq!(job.problem, None);
    assert!(job.notice.as_deref().is_some_and(|notice| notice.contains("`scrapeTimeout: 1m` is longer")));
}

#[test]
fn changed_pod_changes_only_its_target_and_unchanged_job_is_reused() {
    let mut cluster = with(json!({"selector": {}, "endpoints": [{"port": "metrics"}]}));
    let mut monitors = Monitors::new(Settings::default());
    let before = monitors.jobs(&cluster, &FakeSecrets::default());
    let again = monitors.jobs(&cluster, &FakeSecrets::default());
    assert!(Arc::ptr_eq(&before[ID], &again[ID]));
    cluster.pods.put(pod("shop", "web-2", "10.0.0.2", &[("app", "new")]).into());
    let after = monitors.jobs(&cluster, &FakeSecrets::default());
    let same: Vec<bool> = before[ID].targets.iter().zip(&after[ID].targets).map(|(a, b)| Arc::ptr_eq(a, b)).collect();
    assert_eq!(same, [true, false]);
    // The change affects no label of the target.
    assert_eq!(before[ID].targets, after[ID].targets);
    cluster.service_monitors.remove(&service_monitor(json!({})).meta.key);
    assert!(monitors.jobs(&cluster, &FakeSecrets::default()).is_empty());
}

#[test]
fn a_rotated_secret_changes_the_settings_and_no_target() {
    let key = json!({"name": "s", "key": "token"});
    let cluster = with(json!({"selector": {}, "endpoints": [{"port": "metrics", "bearerTokenSecret": key}]}));
    let mut monitors = Monitors::new(Settings::default());
    assert!(monitors.jobs(&cluster, &FakeSecrets::default())[ID].problem.is_some());
    let mut round = |token| monitors.jobs(&cluster, &FakeSecrets([("s/token", token)].into()))[ID].clone();
    let first = round("one\n");
    let second = round("two");
    let third = round("two");
    let shown = |job: &crate::Job| match &job.settings.access.credential {
        Credential::Token { scheme, token: SecretSource::Inline(token) } => format!("{scheme} {}", token.expose()),
        other => panic!("{other:?}"),
    };
    assert_eq!((shown(&first), shown(&second)), ("Bearer one".to_owned(), "Bearer two".to_owned()));
    assert!(Arc::ptr_eq(&first.targets[0], &second.targets[0]) && Arc::ptr_eq(&second, &third));
}

struct NoFiles;

impl Secrets for NoFiles {
    fn secret(&self, _: &str, _: &str, _: &str) -> Result<Secret, SecretLookupError> {
        Err(SecretLookupError::NotReadYet { object: "the object".to_owned() })
    }
    fn config_map(&self, _: &str, _: &str, _: &str) -> Result<String, SecretLookupError> {
        Err(SecretLookupError::NotReadYet { object: "the object".to_owned() })
    }
    fn file(&self, _: &str, _: &str) -> Result<PathBuf, SecretLookupError> {
        Err(SecretLookupError::FilesClosed { section: "closed" })
    }
}

#[test]
fn endpoint_that_names_a_forbidden_file_is_rejected_alone() {
    for requested in [
        json!({"port": "metrics", "bearerTokenFile": "/var/run/token"}),
        json!({"port": "metrics", "tlsConfig": {"caFile": "/var/run/token"}}),
        json!({"port": "metrics", "tlsConfig": {"certFile": "/a", "keyFile": "/var/run/token"}}),
    ] {
        let cluster = with(json!({"selector": {}, "endpoints": [requested, {"port": "metrics"}]}));
        let mut monitors = Monitors::new(Settings::default());
        assert!(
            monitors.jobs(&cluster, &FakeSecrets::default())[ID].problem.is_none(),
            "a file that is allowed must cause no problem"
        );
        let mut monitors = Monitors::new(Settings::default());
        let jobs = monitors.jobs(&cluster, &NoFiles);
        let first = &jobs[ID];
        assert!(first.targets.is_empty() && first.problem.as_deref().is_some_and(|why| why.contains("closed")));
        assert_eq!(
            jobs.values().filter(|job| !job.targets.is_empty()).count(),
            1,
            "the other endpoint must still have targets"
        );
    }
}
