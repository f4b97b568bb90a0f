//! Scenarios of a cluster: objects appear, change and go, and the right things are scraped.
//!
//! They run against the test API (`loadgen::kube`). With `BULKHEAD_KUBECONFIG` the same scenarios run against the server it names, each in a
//! namespace of its own that is deleted afterwards; scenarios in which the server misbehaves print `SKIP` there.

mod test_cluster;

use discovery::Credential;
use loadgen::sink::fault::Fault;
use serde_json::json;
use test_cluster::Definitions::*;
use test_cluster::{TestCluster, addresses_of};

#[tokio::test]
async fn selectors_choose_services_by_label_and_namespace() {
    let Some(stage) = TestCluster::open("selectors", Installed).await else { return };
    stage.app("shop", json!({ "app": "shop", "tier": "front" }), &["10.1.0.1", "10.1.0.2"]).await;
    stage.app("stock", json!({ "app": "stock", "tier": "back" }), &["10.1.0.3"]).await;
    stage.app("plain", json!({ "app": "plain" }), &["10.1.0.4"]).await;
    let cases = [
        ("labels", "{ matchLabels: { app: shop } }", vec!["10.1.0.1:9090", "10.1.0.2:9090"]),
        (
            "in",
            "{ matchExpressions: [ { key: app, operator: In, values: [ stock, plain ] } ] }",
            vec!["10.1.0.3:9090", "10.1.0.4:9090"],
        ),
        (
            "not-in",
            "{ matchExpressions: [ { key: tier, operator: NotIn, values: [ front ] } ] }",
            vec!["10.1.0.3:9090", "10.1.0.4:9090"],
        ),
        (
            "exists",
            "{ matchExpressions: [ { key: tier, operator: Exists } ] }",
            vec!["10.1.0.1:9090", "10.1.0.2:9090", "10.1.0.3:9090"],
        ),
        ("does-not-exist", "{ matchExpressions: [ { key: tier, operator: DoesNotExist } ] }", vec!["10.1.0.4:9090"]),
    ];
    for (name, selector, _) in &cases {
        stage.monitor(name, &format!("{{ selector: {selector}, endpoints: [ {{ port: metrics }} ] }}")).await;
    }
    let elsewhere =
        "{ selector: { }, namespaceSelector: { matchNames: [ nowhere ] }, endpoints: [ { port: metrics } ] }";
    stage.monitor("elsewhere", elsewhere).await;
    for (name, _, expected) in &cases {
        stage.until_targets(name, 0, expected).await;
    }
    stage.until_targets("elsewhere", 0, &[]).await;
    stage.close().await;
}

#[tokio::test]
async fn a_port_is_named_by_the_service_or_by_the_container() {
    let Some(stage) = TestCluster::open("ports", Installed).await else { return };
    stage.app("shop", json!({ "app": "shop" }), &["10.1.0.1"]).await;
    let endpoints = "[ { port: web }, { targetPort: 9090 }, { targetPort: metrics }, { port: none } ]";
    stage.monitor("shop", &format!("{{ selector: {{ matchLabels: {{ app: shop }} }}, endpoints: {endpoints} }}")).await;
    let job = stage.until_targets("shop", 0, &["10.1.0.1:8080"]).await;
    stage.until_targets("shop", 1, &["10.1.0.1:9090"]).await;
    stage.until_targets("shop", 2, &["10.1.0.1:9090"]).await;
    stage.until_targets("shop", 3, &[]).await;
    let labels = &job.targets[0].labels;
    let notified =
        ["job", "namespace", "service", "pod", "container", "endpoint", "instance"].map(|name| labels.get(name));
    assert_eq!(notified, ["shop", &stage.namespace, "shop", "shop-0", "main", "web", "10.1.0.1:8080"]);
    stage.close().await;
}

#[tokio::test]
async fn a_bad_endpoint_or_monitor_is_rejected_alone_and_gives_the_reason() {
    let Some(stage) = TestCluster::open("bad neighbours", Installed).await else { return };
    stage.app("shop", json!({ "app": "shop" }), &["10.1.0.1"]).await;
    let endpoints = "[ { port: web, relabelings: [ { regex: '(' } ] }, { port: metrics } ]";
    stage.monitor("half", &format!("{{ selector: {{ }}, endpoints: {endpoints} }}")).await;
    stage.monitor("nonsense", "{ selector: 7, endpoints: [ ] }").await;
    stage.monitor("good", "{ selector: { }, endpoints: [ { port: web } ] }").await;
    stage.until_targets("good", 0, &["10.1.0.1:8080"]).await;
    stage.until_targets("half", 1, &["10.1.0.1:9090"]).await;
    let rejected = stage.outputs.status.look().rejected;
    let why = |id: String| rejected.iter().find(|one| one.id == id).map(|one| one.why.clone()).unwrap_or_default();
    let namespace = &stage.namespace;
    assert!(why(format!("serviceMonitor/{namespace}/half/0")).contains("relabelings"), "{rejected:?}");
    assert!(why(format!("serviceMonitor/{namespace}/nonsense/0")).contains("spec"), "{rejected:?}");
    assert_eq!(rejected.iter().filter(|one| one.id.contains(namespace.as_str())).count(), 2);
    stage.close().await;
}

#[tokio::test]
async fn credentials_are_read_when_used_and_again_when_they_change() {
    let Some(stage) = TestCluster::open("credentials", Installed).await else { return };
    stage.app("shop", json!({ "app": "shop" }), &["10.1.0.1"]).await;
    let key = |key: &str| format!("{{ name: login, key: {key} }}");
    let endpoints =
        format!("[ {{ port: web, basicAuth: {{ username: {}, password: {} }} }} ]", key("user"), key("password"));
    stage.monitor("shop", &format!("{{ selector: {{ }}, endpoints: {endpoints} }}")).await;
    let password = |stage: &TestCluster| match &stage.job("shop", 0)?.settings.access.credential {
        Credential::Basic { user, password } => Some((user.clone(), password.read().ok()?.expose().to_owned())),
        _ => None,
    };
    let missing = |stage: &TestCluster| stage.job("shop", 0)?.problem.clone();
    let why = stage.until("the missing Secret is told", missing).await;
    assert!(why.contains("login"), "{why}");
    for secret in ["one", "two"] {
        let data = json!({ "user": "anna", "password": secret });
        let data: std::collections::BTreeMap<&str, String> =
            data.as_object().unwrap().iter().map(|(k, v)| (k.as_str(), base64(v.as_str().unwrap()))).collect();
        stage.put(json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "login" }, "data": data })).await;
        let what = format!("the password is {secret}");
        stage.until(&what, |stage| password(stage).filter(|known| *known == ("anna".into(), secret.into()))).await;
    }
    stage.until_targets("shop", 0, &["10.1.0.1:8080"]).await;
    stage.close().await;
}

/// As Kubernetes wants it: with padding.
fn base64(text: &str) -> String {
    model::base64::encode(text.as_bytes())
}

#[tokio::test]
async fn definitions_that_are_installed_late_are_picked_up_and_may_go_again() {
    let Some(stage) = TestCluster::open("late definitions", Missing).await else { return };
    stage.app("shop", json!({ "app": "shop" }), &["10.1.0.1"]).await;
    // Annotated pods do not wait for monitors that may never come.
    stage
        .until("the annotated pods are served", |stage| stage.outputs.registry.jobs().get("annotated_pods").cloned())
        .await;
    assert_eq!(
        stage.outputs.status.look().kinds["servicemonitors"].trouble.as_deref(),
        Some("not installed in this cluster")
    );
    stage.install().await;
    stage.monitor("shop", "{ selector: { }, endpoints: [ { port: web } ] }").await;
    stage.until_targets("shop", 0, &["10.1.0.1:8080"]).await;
    stage.delete("apiextensions.k8s.io/v1", "CustomResourceDefinition", "servicemonitors.monitoring.coreos.com").await;
    stage.until("the job is gone", |stage| stage.job("shop", 0).is_none().then_some(())).await;
    stage.close().await;
}

#[tokio::test]
async fn a_cluster_without_slices_is_read_by_its_older_endpoints() {
    let Some(stage) = TestCluster::open("old endpoints", Installed).await else { return };
    let Some(fake) = &stage.fake else {
        println!("SKIP old endpoints: BULKHEAD_KUBECONFIG names a real server, and every real one has slices");
        return stage.close().await;
    };
    fake.fault(Fault { listener: Some("endpointslices".into()), status: Some(404), ..Fault::default() });
    fake.cut_watches();
    let labels = json!({ "app": "shop" });
    stage
        .put(json!({ "apiVersion": "v1", "kind": "Service", "metadata": { "name": "shop", "labels": labels },
                     "spec": { "clusterIP": "None", "ports": [{ "name": "web", "port": 8080 }] } }))
        .await;
    let subset = |ip: &str, port: u16| json!({ "addresses": [{ "ip": ip }], "ports": [{ "name": "web", "port": port, "protocol": "TCP" }] });
    stage
        .put(json!({ "apiVersion": "v1", "kind": "Endpoints", "metadata": { "name": "shop", "labels": labels },
                     "subsets": [subset("10.1.0.1", 8080), subset("10.1.0.2", 8081)] }))
        .await;
    stage.monitor("shop", "{ selector: { matchLabels: { app: shop } }, endpoints: [ { port: web } ] }").await;
    stage.until_targets("shop", 0, &["10.1.0.1:8080", "10.1.0.2:8081"]).await;
    stage.close().await;
}

#[tokio::test]
async fn what_is_deleted_is_no_longer_scraped_and_its_neighbours_are_the_same_jobs() {
    let Some(stage) = TestCluster::open("deletions", Installed).await else { return };
    stage.app("shop", json!({ "app": "shop" }), &["10.1.0.1", "10.1.0.2"]).await;
    stage.app("stock", json!({ "app": "stock" }), &["10.1.0.3"]).await;
    for app in ["shop", "stock"] {
        let spec = format!("{{ selector: {{ matchLabels: {{ app: {app} }} }}, endpoints: [ {{ port: web }} ] }}");
        stage.monitor(app, &spec).await;
    }
    stage.until_targets("shop", 0, &["10.1.0.1:8080", "10.1.0.2:8080"]).await;
    let stock = stage.until_targets("stock", 0, &["10.1.0.3:8080"]).await;
    stage.app("shop", json!({ "app": "shop" }), &["10.1.0.1"]).await;
    stage.until_targets("shop", 0, &["10.1.0.1:8080"]).await;
    stage.delete("monitoring.coreos.com/v1", "ServiceMonitor", "shop").await;
    stage.until("the job is gone", |stage| stage.job("shop", 0).is_none().then_some(())).await;
    assert!(std::sync::Arc::ptr_eq(&stock, &stage.job("stock", 0).unwrap()), "nothing happened to this one");
    stage.close().await;
}

#[tokio::test]
async fn annotated_pods_and_pod_monitors_need_no_service() {
    let Some(stage) = TestCluster::open("pods", Installed).await else { return };
    let pod = |name: &str, ip: &str, scrape: &str| {
        json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": { "name": name, "labels": { "app": name },
                          "annotations": { "prometheus.io/scrape": scrape, "prometheus.io/port": "7070" } },
            "spec": { "nodeName": "scenario", "containers": [{ "name": "main", "image": "scenario", "ports": [{ "name": "web", "containerPort": 8080 }] }] },
            "status": { "phase": "Running", "podIP": ip, "podIPs": [{ "ip": ip }] },
        })
    };
    stage.put(pod("asks", "10.1.0.1", "true")).await;
    stage.put(pod("quiet", "10.1.0.2", "false")).await;
    stage
        .put_yaml(
            "apiVersion: monitoring.coreos.com/v1\nkind: PodMonitor\nmetadata: { name: quiet }\n\
             spec: { selector: { matchLabels: { app: quiet } }, podMetricsEndpoints: [ { port: web } ] }\n",
        )
        .await;
    let id = format!("podMonitor/{}/quiet/0", stage.namespace);
    let monitored = |stage: &TestCluster| {
        stage.outputs.registry.jobs().get(id.as_str()).filter(|job| !job.targets.is_empty()).cloned()
    };
    let job = stage.until("the quiet one is found by its monitor", monitored).await;
    assert_eq!(addresses_of(&job.targets), ["10.1.0.2:8080"]);
    let ours = |stage: &TestCluster| {
        let job = stage.outputs.registry.jobs().get("annotated_pods").cloned()?;
        let ours = job.targets.iter().filter(|target| target.labels.get("namespace") == stage.namespace);
        let ours: Vec<String> = ours.map(|target| target.url()).collect();
        (!ours.is_empty()).then_some(ours)
    };
    assert_eq!(stage.until("the other one is found by its annotations", ours).await, ["http://10.1.0.1:7070/metrics"]);
    stage.close().await;
}

#[tokio::test]
async fn changes_in_the_middle_of_cuts_and_forgotten_history_all_arrive() {
    let Some(stage) = TestCluster::open("cuts", Installed).await else { return };
    let Some(fake) = &stage.fake else {
        println!("SKIP cuts: BULKHEAD_KUBECONFIG names a real server, and this one has to misbehave");
        return stage.close().await;
    };
    stage.monitor("all", "{ selector: { }, endpoints: [ { port: web } ] }").await;
    let mut expected = Vec::new();
    for round in 0..12 {
        let (name, ip) = (format!("app-{round}"), format!("10.1.0.{}", 10 + round));
        stage.app(&name, json!({ "app": name }), &[&ip]).await;
        expected.push(format!("{ip}:8080"));
        match round % 3 {
            0 => fake.cut_watches(),
            1 => fake.forget_history(),
            _ => {}
        }
    }
    let expected: Vec<&str> = expected.iter().map(String::as_str).collect();
    stage.until_targets("all", 0, &expected).await;
    stage.close().await;
}
