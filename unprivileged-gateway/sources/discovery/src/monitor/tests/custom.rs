//! Tests the jobs of Probes and ScrapeConfigs.

use super::super::fixtures::*;
use crate::kubectl_output::add;
use crate::{Job, dry_run};
use serde_json::{Value, json};
use std::sync::Arc;

fn job(kind: &str, spec: Value) -> Arc<Job> {
    let mut cluster = cluster_of(include_str!("../../role/objects.yaml"));
    let object = json!({ "kind": kind, "metadata": { "namespace": "shop", "name": "o" }, "spec": spec });
    assert_eq!(add(&mut cluster, object), Ok(true));
    let scrape = serde_json::from_value(json!({ "probes": {}, "scrapeconfigs": {} })).expect("the section is valid");
    dry_run::jobs(&scrape, &[], &cluster).expect("the rules are valid").into_values().next().expect("there is one job")
}

fn targets(job: &Job) -> Vec<String> {
    job.targets.iter().map(|target| format!("{} {}", target.url(), target.labels)).collect()
}

#[test]
fn a_probe_sends_listed_targets_to_its_prober() {
    let job = job(
        "Probe",
        json!({
            "prober": { "url": "blackbox:9115" }, "module": "http_2xx", "interval": "5s", "sampleLimit": 9,
            "params": [{ "name": "module", "values": ["other"] }, { "name": "debug", "values": ["1"] }],
            "targets": { "staticConfig": {
                "static": ["https://a.example.org"], "labels": { "env": "prod" },
                "relabelingConfigs": [{ "sourceLabels": ["__param_module"], "targetLabel": "module" }],
            } },
        }),
    );
    let wanted = "http://blackbox:9115/probe?debug=1&module=http_2xx&target=https%3A%2F%2Fa.example.org \
        {env=\"prod\", instance=\"https://a.example.org\", job=\"probe/shop/o\", module=\"http_2xx\", \
        namespace=\"shop\"}";
    assert_eq!(targets(&job), [wanted]);
    assert_eq!((job.settings.interval.as_secs(), job.settings.limits.samples, &job.notice), (5, 9, &None));
}

#[test]
fn a_probe_sends_the_paths_of_selected_ingresses_to_its_prober() {
    let probe = |label: &str| {
        let ingress = json!({ "selector": { "matchLabels": { "probe": label } } });
        let prober = json!({ "url": "b:1", "scheme": "HTTPS", "path": "/p" });
        job("Probe", json!({ "jobName": "doors", "prober": prober, "targets": { "ingress": ingress } }))
    };
    let wanted = "https://b:1/p?target=https%3A%2F%2Fshop.example.org%2Fcart \
        {ingress=\"front\", instance=\"https://shop.example.org/cart\", job=\"doors\", namespace=\"shop\"}";
    assert_eq!((targets(&probe("yes"))[0].as_str(), probe("yes").targets.len()), (wanted, 3));
    let reason = "there is no ingress with the labels `probe=no` in the namespace shop";
    assert_eq!(probe("no").empty_reason.as_deref(), Some(reason));
}

#[test]
fn a_scrape_config_joins_its_mechanisms_and_names_those_that_are_not_supported() {
    let job = job(
        "ScrapeConfig",
        json!({
            "metricsPath": "/m", "scrapeInterval": "7s", "honorLabels": true, "enableCompression": true,
            "staticConfigs": [{ "targets": ["a:1"], "labels": { "job": "own" } }],
            "kubernetesSDConfigs": [{ "role": "Node" }, { "role": "Pod", "apiServer": "https://other" }],
            "consulSDConfigs": [{ "server": "c:1" }],
            "dnsSDConfigs": [{ "names": ["example.org"], "type": "MX", "port": 25 }],
            "relabelings": [{ "sourceLabels": ["__tmp_prometheus_job_name"], "targetLabel": "was" }],
        }),
    );
    let wanted = [
        r#"http://[fd00::9]:10250/m {instance="n1", job="scrapeConfig/shop/o", was="scrapeConfig/shop/o"}"#,
        r#"http://a:1/m {instance="a:1", job="own", was="own"}"#,
    ];
    assert_eq!(targets(&job), wanted);
    assert_eq!((job.settings.interval.as_secs(), job.settings.honor_labels, &job.problem), (7, true, &None));
    let notices: Vec<&str> =
        job.notice.iter().flat_map(|all| all.split("; ")).filter_map(|one| one.split('`').nth(1)).collect();
    assert_eq!(notices, ["consulSDConfigs", "dnsSDConfigs", "kubernetesSDConfigs.apiServer"]);
}

#[test]
fn an_invalid_object_is_a_job_with_its_reason() {
    let selectors = json!([{ "role": "Service", "label": "a" }]);
    let wide = json!({ "targets": vec!["a"; 100], "labels": { "x": "y".repeat(1 << 20) } });
    for (kind, spec, wanted) in [
        ("ScrapeConfig", json!({ "staticConfigs": [wide, wide] }), "more than 128 MiB"),
        ("Probe", json!({ "prober": { "url": "http://b:1" } }), "`prober.url` is not HOST:PORT"),
        ("Probe", json!({ "prober": { "url": "b:1" } }), "neither `staticConfig` nor `ingress`"),
        ("Probe", json!({ "targets": 5 }), "cannot parse the object's spec"),
        ("ScrapeConfig", json!({ "relabelings": [{ "regex": "(", "targetLabel": "a" }] }), "`relabelings`: rule 1:"),
        ("ScrapeConfig", json!({ "kubernetesSDConfigs": [{ "role": "Job" }] }), "`Job` is not a valid role"),
        (
            "ScrapeConfig",
            json!({ "kubernetesSDConfigs": [{ "role": "Node", "selectors": selectors }] }),
            "cannot select by",
        ),
        ("ScrapeConfig", json!({ "dnsSDConfigs": [{ "names": ["a"], "type": "A" }] }), "needs a `port`"),
        ("ScrapeConfig", json!({ "fileSDConfigs": [{ "files": ["/etc/shadow"] }] }), "does not end with .json"),
    ] {
        let job = job(kind, spec);
        assert!(
            job.targets.is_empty() && job.problem.as_ref().is_some_and(|why| why.contains(wanted)),
            "{:?}",
            job.problem
        );
    }
}
