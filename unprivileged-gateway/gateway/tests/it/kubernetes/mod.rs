//! Tests that the right targets are discovered while Kubernetes objects are created, changed and deleted.
//!
//! The tests run against the fake API (`loadgen::kube`). With `BULKHEAD_KUBECONFIG` they run against that server, each
//! in its own namespace, which is deleted afterwards. Tests that need a faulty server then print `SKIP`.

mod test_cluster;

use discovery::Credential;
use loadgen::sink::fault::Fault;
use serde_json::json;
use test_cluster::Definitions::*;
use test_cluster::{TestCluster, addresses_of};

#[tokio::test]
async fn selectors_choose_services_by_label_and_namespace() {
    let Some(cluster) = TestCluster::open("selectors", Installed).await else { return };
    cluster.app("shop", json!({ "app": "shop", "tier": "front" }), &["10.1.0.1", "10.1.0.2"]).await;
    cluster.app("stock", json!({ "app": "stock", "tier": "back" }), &["10.1.0.3"]).await;
    cluster.app("plain", json!({ "app": "plain" }), &["10.1.0.4"]).await;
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
        cluster.monitor(name, &format!("{{ selector: {selector}, endpoints: [ {{ port: metrics }} ] }}")).await;
    }
    let elsewhere =
        "{ selector: { }, namespaceSelector: { matchNames: [ nowhere ] }, endpoints: [ { port: metrics } ] }";
    cluster.monitor("elsewhere", elsewhere).await;
    for (name, _, expected) in &cases {
        cluster.until_targets(name, 0, expected).await;
    }
    cluster.until_targets("elsewhere", 0, &[]).await;
    cluster.close().await;
}

#[tokio::test]
async fn a_port_is_named_by_the_service_or_by_the_container() {
    let Some(cluster) = TestCluster::open("ports", Installed).await else { return };
    cluster.app("shop", json!({ "app": "shop" }), &["10.1.0.1"]).await;
    let endpoints = "[ { port: web }, { targetPort: 9090 }, { targetPort: metrics }, { port: none } ]";
    cluster
        .monitor("shop", &format!("{{ selector: {{ matchLabels: {{ app: shop }} }}, endpoints: {endpoints} }}"))
        .await;
    let job = cluster.until_targets("shop", 0, &["10.1.0.1:8080"]).await;
    cluster.until_targets("shop", 1, &["10.1.0.1:9090"]).await;
    cluster.until_targets("shop", 2, &["10.1.0.1:9090"]).await;
    cluster.until_targets("shop", 3, &[]).await;
    let labels = &job.targets[0].labels;
    let actual =
        ["job", "namespace", "service", "pod", "container", "endpoint", "instance"].map(|name| labels.get(name));
    assert_eq!(actual, ["shop", &cluster.namespace, "shop", "shop-0", "main", "web", "10.1.0.1:8080"]);
    cluster.close().await;
}

#[tokio::test]
async fn a_bad_endpoint_or_monitor_is_rejected_alone_and_gives_the_reason() {
    let Some(cluster) = TestCluster::open("invalid monitors", Installed).await else { return };
    cluster.app("shop", json!({ "app": "shop" }), &["10.1.0.1"]).await;
    let endpoints = "[ { port: web, relabelings: [ { regex: '(' } ] }, { port: metrics } ]";
    cluster.monitor("half", &format!("{{ selector: {{ }}, endpoints: {endpoints} }}")).await;
    cluster.monitor("nonsense", "{ selector: 7, endpoints: [ ] }").await;
    cluster.monitor("good", "{ selector: { }, endpoints: [ { port: web } ] }").await;
    cluster.until_targets("good", 0, &["10.1.0.1:8080"]).await;
    cluster.until_targets("half", 1, &["10.1.0.1:9090"]).await;
    let rejected = cluster.outputs.status.snapshot().rejected;
    let why = |id: String| rejected.iter().find(|one| one.id == id).map(|one| one.why.clone()).unwrap_or_default();
    let namespace = &cluster.namespace;
    assert!(why(format!("serviceMonitor/{namespace}/half/0")).contains("relabelings"), "{rejected:?}");
    assert!(why(format!("serviceMonitor/{namespace}/nonsense/0")).contains("spec"), "{rejected:?}");
    assert_eq!(rejected.iter().filter(|one| one.id.contains(namespace.as_str())).count(), 2);
    cluster.close().await;
}

#[tokio::test]
async fn credentials_are_read_when_used_and_again_when_they_change() {
    let Some(cluster) = TestCluster::open("credentials", Installed).await else { return };
    cluster.app("shop", json!({ "app": "shop" }), &["10.1.0.1"]).await;
    let key = |key: &str| format!("{{ name: login, key: {key} }}");
    let endpoints =
        format!("[ {{ port: web, basicAuth: {{ username: {}, password: {} }} }} ]", key("user"), key("password"));
    cluster.monitor("shop", &format!("{{ selector: {{ }}, endpoints: {endpoints} }}")).await;
    let password = |cluster: &TestCluster| match &cluster.job("shop", 0)?.settings.access.credential {
        Credential::Basic { user, password } => Some((user.clone(), password.read().ok()?.expose().to_owned())),
        _ => None,
    };
    let missing = |cluster: &TestCluster| cluster.job("shop", 0)?.problem.clone();
    let why = cluster.until("the missing Secret is reported", missing).await;
    assert!(why.contains("login"), "{why}");
    for secret in ["one", "two"] {
        let data = json!({ "user": "anna", "password": secret });
        let data: std::collections::BTreeMap<&str, String> =
            data.as_object().unwrap().iter().map(|(k, v)| (k.as_str(), base64(v.as_str().unwrap()))).collect();
        cluster
            .put(json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "login" }, "data": data }))
            .await;
        let what = format!("the password is {secret}");
        cluster
            .until(&what, |cluster| password(cluster).filter(|known| *known == ("anna".into(), secret.into())))
            .await;
    }
    cluster.until_targets("shop", 0, &["10.1.0.1:8080"]).await;
    cluster.close().await;
}

/// Kubernetes requires padded Base64.
fn base64(text: &str) -> String {
    model::base64::encode(text.as_bytes())
}

#[tokio::test]
async fn definitions_that_are_installed_late_are_picked_up_and_can_be_removed() {
    let Some(cluster) = TestCluster::open("late definitions", Missing).await else { return };
    cluster.app("shop", json!({ "app": "shop" }), &["10.1.0.1"]).await;
    // Annotated pods must not wait for CRDs that may never be installed.
    cluster
        .until("the annotated pods are served", |cluster| {
            cluster.outputs.registry.jobs().get("annotated_pods").cloned()
        })
        .await;
    assert_eq!(
        cluster.outputs.status.snapshot().kinds["servicemonitors"].trouble.as_deref(),
        Some("not installed in this cluster")
    );
    cluster.install().await;
    cluster.monitor("shop", "{ selector: { }, endpoints: [ { port: web } ] }").await;
    cluster.until_targets("shop", 0, &["10.1.0.1:8080"]).await;
    cluster
        .delete("apiextensions.k8s.io/v1", "CustomResourceDefinition", "servicemonitors.monitoring.coreos.com")
        .await;
    cluster.until("the job is removed", |cluster| cluster.job("shop", 0).is_none().then_some(())).await;
    cluster.close().await;
}

#[tokio::test]
async fn a_cluster_without_endpoint_slices_falls_back_to_endpoints() {
    let Some(cluster) = TestCluster::open("old endpoints", Installed).await else { return };
    let Some(fake) = &cluster.fake else {
        testkit::skip("old endpoints", "BULKHEAD_KUBECONFIG names a real server, which always has EndpointSlices");
        return cluster.close().await;
    };
    fake.fault(Fault { listener: Some("endpointslices".into()), status: Some(404), ..Fault::default() });
    fake.cut_watches();
    let labels = json!({ "app": "shop" });
    cluster
        .put(json!({ "apiVersion": "v1", "kind": "Service", "metadata": { "name": "shop", "labels": labels },
                     "spec": { "clusterIP": "None", "ports": [{ "name": "web", "port": 8080 }] } }))
        .await;
    let subset = |ip: &str, port: u16| {
        let ports = json!([{ "name": "web", "port": port, "protocol": "TCP" }]);
        json!({ "addresses": [{ "ip": ip }], "ports": ports })
    };
    cluster
        .put(json!({ "apiVersion": "v1", "kind": "Endpoints", "metadata": { "name": "shop", "labels": labels },
                     "subsets": [subset("10.1.0.1", 8080), subset("10.1.0.2", 8081)] }))
        .await;
    cluster.monitor("shop", "{ selector: { matchLabels: { app: shop } }, endpoints: [ { port: web } ] }").await;
    cluster.until_targets("shop", 0, &["10.1.0.1:8080", "10.1.0.2:8081"]).await;
    cluster.close().await;
}

#[tokio::test]
async fn a_deleted_object_is_no_longer_scraped_and_other_jobs_are_unchanged() {
    let Some(cluster) = TestCluster::open("deletions", Installed).await else { return };
    cluster.app("shop", json!({ "app": "shop" }), &["10.1.0.1", "10.1.0.2"]).await;
    cluster.app("stock", json!({ "app": "stock" }), &["10.1.0.3"]).await;
    for app in ["shop", "stock"] {
        let spec = format!("{{ selector: {{ matchLabels: {{ app: {app} }} }}, endpoints: [ {{ port: web }} ] }}");
        cluster.monitor(app, &spec).await;
    }
    cluster.until_targets("shop", 0, &["10.1.0.1:8080", "10.1.0.2:8080"]).await;
    let stock = cluster.until_targets("stock", 0, &["10.1.0.3:8080"]).await;
    cluster.app("shop", json!({ "app": "shop" }), &["10.1.0.1"]).await;
    cluster.until_targets("shop", 0, &["10.1.0.1:8080"]).await;
    cluster.delete("monitoring.coreos.com/v1", "ServiceMonitor", "shop").await;
    cluster.until("the job is removed", |cluster| cluster.job("shop", 0).is_none().then_some(())).await;
    assert!(std::sync::Arc::ptr_eq(&stock, &cluster.job("stock", 0).unwrap()), "the unrelated job is not rebuilt");
    cluster.close().await;
}

#[tokio::test]
async fn annotated_pods_and_pod_monitors_need_no_service() {
    let Some(cluster) = TestCluster::open("pods", Installed).await else { return };
    let pod = |name: &str, ip: &str, scrape: &str| {
        json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": { "name": name, "labels": { "app": name },
                          "annotations": { "prometheus.io/scrape": scrape, "prometheus.io/port": "7070" } },
            "spec": {
                "nodeName": "scenario",
                "containers": [{
                    "name": "main", "image": "scenario", "ports": [{ "name": "web", "containerPort": 8080 }],
                }],
            },
            "status": { "phase": "Running", "podIP": ip, "podIPs": [{ "ip": ip }] },
        })
    };
    cluster.put(pod("asks", "10.1.0.1", "true")).await;
    cluster.put(pod("quiet", "10.1.0.2", "false")).await;
    cluster
        .put_yaml(
            "apiVersion: monitoring.coreos.com/v1\nkind: PodMonitor\nmetadata: { name: quiet }\n\
             spec: { selector: { matchLabels: { app: quiet } }, podMetricsEndpoints: [ { port: web } ] }\n",
        )
        .await;
    let id = format!("podMonitor/{}/quiet/0", cluster.namespace);
    let monitored = |cluster: &TestCluster| {
        cluster.outputs.registry.jobs().get(id.as_str()).filter(|job| !job.targets.is_empty()).cloned()
    };
    let job = cluster.until("the pod without annotations is found by its monitor", monitored).await;
    assert_eq!(addresses_of(&job.targets), ["10.1.0.2:8080"]);
    let own_urls = |cluster: &TestCluster| {
        let job = cluster.outputs.registry.jobs().get("annotated_pods").cloned()?;
        let own_urls = job.targets.iter().filter(|target| target.labels.get("namespace") == cluster.namespace);
        let own_urls: Vec<String> = own_urls.map(|target| target.url()).collect();
        (!own_urls.is_empty()).then_some(own_urls)
    };
    assert_eq!(
        cluster.until("the annotated pod is found by its annotations", own_urls).await,
        ["http://10.1.0.1:7070/metrics"]
    );
    cluster.close().await;
}

#[tokio::test]
async fn no_change_is_lost_when_watches_break_or_their_history_expires() {
    let Some(cluster) = TestCluster::open("cuts", Installed).await else { return };
    let Some(fake) = &cluster.fake else {
        testkit::skip("cuts", "BULKHEAD_KUBECONFIG names a real server, but this test needs to inject faults");
        return cluster.close().await;
    };
    cluster.monitor("all", "{ selector: { }, endpoints: [ { port: web } ] }").await;
    let mut expected = Vec::new();
    for round in 0..12 {
        let name = format!("app-{round}");
        let ip = format!("10.1.0.{}", 10 + round);
        cluster.app(&name, json!({ "app": name }), &[&ip]).await;
        expected.push(format!("{ip}:8080"));
        match round % 3 {
            0 => fake.cut_watches(),
            1 => fake.forget_history(),
            _ => {}
        }
    }
    let expected: Vec<&str> = expected.iter().map(String::as_str).collect();
    cluster.until_targets("all", 0, &expected).await;
    cluster.close().await;
}
