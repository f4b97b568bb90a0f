//! Tests that relabelling rules select and label the logs and profiles of containers by their meta labels.

use crate::log_files::setups;
use crate::log_records::received;
use crate::node_logs::now_text;
use crate::profiles::{FakeProbe, setup};
use e2e::load::sink;
use e2e::probe::missing;
use e2e::{eventually, skip};
use loadgen::kube::{Api, Options, generate};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::task::block_in_place;

const TIMEOUT: Duration = Duration::from_secs(60);

/// These rules keep the pods of the team `blue`, and leave only the labels that they set.
const RULES: &str = "relabel: [ \
    { source_labels: [ __meta_kubernetes_pod_label_team ], regex: blue, action: keep }, \
    { regex: '__.*', action: labelkeep }, \
    { regex: '__meta_kubernetes_pod_label_(team)', action: labelmap }, \
    { source_labels: [ __meta_kubernetes_namespace_label_tier ], target_label: tier }, \
    { source_labels: [ __meta_kubernetes_pod_container_name ], target_label: service_name } ]";

/// Starts an API server with the pods 0 and 1, of the teams `red` and `blue`.
async fn api() -> Api {
    let api = Api::start(Options::default()).await.expect("start the test server");
    let metadata = json!({ "name": "team-0", "labels": { "tier": "gold" } });
    api.apply(json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": metadata })).expect("apply the namespace");
    for (at, team) in ["red", "blue"].into_iter().enumerate() {
        let mut pod = generate::pod(at);
        pod["metadata"]["labels"]["team"] = team.into();
        api.apply(pod).expect("apply the pod");
    }
    api
}

fn metadata(at: usize, key: &str) -> String {
    generate::pod(at)["metadata"][key].as_str().unwrap_or_default().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lines_get_the_labels_of_the_rules_and_dropped_ones_are_counted() {
    if let Some(why) = missing() {
        return skip("relabelled pod logs", &why);
    }
    let (api, sink) = (api().await, sink().await);
    let (mut setup, probe) = setups(&sink, &format!("{{ pods: {{ {RULES} }} }}"));
    setup.extra += &format!("kubernetes: {{ api: '{}' }}\n", api.url());

    for at in 0..2 {
        let name = ["namespace", "name", "uid"].map(|key| metadata(at, key)).join("_");
        let directory = probe.log_root.join(name).join("main");
        std::fs::create_dir_all(&directory).expect("create the directory");
        std::fs::write(directory.join("0.log"), format!("{} stdout F of {at}\n", now_text())).expect("write the file");
    }

    block_in_place(|| {
        let (_probe, gateway) = (probe.start(), setup.start());
        let ledger = || gateway.destination("loki", &setup.loki[0].0);
        eventually("both lines have an outcome", TIMEOUT, || ledger().accepted == 2 && ledger().waiting == 0);
        assert!(ledger().adds_up() && ledger().sent == 1, "{:?}", ledger());

        let [line] = &received(&sink, 1)[..] else { panic!("one line should arrive") };
        assert_eq!(line["line"], "of 1");
        assert_eq!(line["labels"], r#"{service_name="main", stream="stdout", team="blue", tier="gold"}"#);
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn cpu_profiles_get_the_labels_of_the_rules_and_one_of_an_unknown_pod_is_kept() {
    let (api, sink) = (api().await, sink().await);
    let mut setup = setup(sink.pyroscope.expect("the sink should have this listener"));
    setup.extra = setup.extra.replace("cpu: { }", &format!("cpu: {{ {RULES} }}"));
    setup.extra += &format!("kubernetes: {{ api: '{}' }}\n", api.url());

    block_in_place(|| {
        let probe = FakeProbe::listen(&setup);
        let gateway = setup.start();
        let mut connection = probe.greet();
        // Each call waits for its acknowledgement, which a dropped window gets too.
        connection.window_of(1, "", &metadata(0, "uid"));
        connection.window_of(2, "", "");
        connection.window_of(3, "", &metadata(1, "uid"));
        connection.window_of(4, "0123456789abcdef", &metadata(7, "uid"));

        let ledger = || gateway.destination("pyroscope", "p");
        eventually("all windows have an outcome", TIMEOUT, || ledger().accepted == 4 && ledger().waiting == 0);
        assert!(ledger().adds_up() && ledger().sent == 2, "{:?}", ledger());

        let mut labels: Vec<Value> = sink.profiles().by_id.into_values().map(|it| json!(it.labels)).collect();
        labels.sort_by_key(|labels| labels["service_name"].to_string());
        let common = |service: &str| json!({ "__name__": "process_cpu", "cluster": "c1", "service_name": service });
        let mut known = common("main");
        (known["team"], known["tier"]) = ("blue".into(), "gold".into());
        for profile in &mut labels {
            profile.as_object_mut().expect("labels are a map").remove("__delta__");
        }
        assert_eq!(labels, [common("ebpf/container/0123456789ab"), known]);
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_of_profiles_finds_pods_by_its_rules_and_says_why_one_fails() {
    let api = api().await;
    let mut setup = e2e::gateway::Setup::default();
    let closed = e2e::free_address();
    setup.extra = format!(
        "kubernetes: {{ api: '{}' }}\nlocal_view: {{}}\n\
         profiles: {{ pull: {{ annotated_pods: false, kubernetes: {{ blue: {{ role: pod, types: [ goroutine ], \
         interval: 2s, labels: {{ job: go }}, relabel: [ \
         {{ source_labels: [ __meta_kubernetes_pod_label_team ], regex: blue, action: keep }}, \
         {{ target_label: __address__, replacement: '{closed}' }} ] }} }} }} }}\n",
        api.url()
    );

    block_in_place(|| {
        let _gateway = setup.start();
        let target = eventually("a failed request", TIMEOUT, || {
            let all = crate::queries::get(&setup, "targets?state=active")["data"]["activeTargets"].take();
            let [target] = &all.as_array()?[..] else { return None };
            Some(target.clone()).filter(|target| target["health"] == "down")
        });
        assert_eq!(target["scrapeUrl"], format!("http://{closed}/debug/pprof/goroutine"));
        assert_eq!(
            target["labels"],
            json!({ "instance": closed.to_string(), "job": "go", "service_name": "team-0/main" })
        );
        assert!(target["lastError"].as_str().is_some_and(|why| why.contains("refused")), "{target}");

        let failures = setup.metric("bulkhead_profile_pull_failures_total", "profiles/goroutine/kubernetes/blue");
        assert!(failures >= Some(1.0), "{failures:?}");
    });
}
