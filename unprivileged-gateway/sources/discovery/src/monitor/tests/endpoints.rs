//! Tests which endpoints of a service a monitor selects, and the reasons given for a monitor without targets.

use super::super::fixtures::*;
use crate::Job;
use crate::kubectl_output::add;
use crate::object_cache::Cluster;
use serde_json::{Value, json};
use std::sync::Arc;

/// The service `shop/cart` with these slices, and the pod `cart-0`, whose native sidecar has the port `stats`.
fn cart(service: Value, slices: &[(&str, Value)]) -> Cluster {
    let labels = json!({ "app": "cart", "kubernetes.io/service-name": "cart" });
    let meta = |name: &str| json!({ "namespace": "shop", "name": name, "labels": labels });
    let sidecar = json!({ "name": "mesh", "ports": [{ "name": "stats", "containerPort": 9100 }] });
    let mut objects = vec![
        json!({ "kind": "Service", "metadata": meta("cart"), "spec": service }),
        json!({ "kind": "Pod", "metadata": meta("cart-0"), "status": { "phase": "Running", "podIP": "10.0.0.1" },
                "spec": { "initContainers": [sidecar], "containers": [{ "name": "app" }] } }),
    ];
    objects.extend(slices.iter().map(|(family, endpoint)| {
        json!({ "kind": "EndpointSlice", "metadata": meta(family), "addressType": family,
                "ports": [{ "name": "metrics", "port": 9100 }], "endpoints": [endpoint] })
    }));
    let mut cluster = Cluster::default();
    for object in objects {
        assert_eq!(add(&mut cluster, object), Ok(true));
    }
    cluster
}

fn of_pod(address: &str) -> Value {
    json!({ "addresses": [address], "targetRef": { "kind": "Pod", "name": "cart-0" } })
}

fn job(cluster: &Cluster, spec: Value) -> Arc<Job> {
    let mut cluster = cluster.clone();
    match spec.get("podMetricsEndpoints") {
        Some(_) => drop(cluster.pod_monitors.put(pod_monitor(spec))),
        None => drop(cluster.service_monitors.put(service_monitor(spec))),
    }
    jobs(&cluster).into_values().next().expect("there is one job")
}

fn scraped(cluster: &Cluster, role: &str) -> Vec<String> {
    let job = job(cluster, json!({ "serviceDiscoveryRole": role, "endpoints": [{ "port": "metrics" }] }));
    job.targets.iter().map(|target| target.address.to_string()).collect()
}

#[test]
fn a_native_sidecar_is_found_by_either_port() {
    let cluster = cart(json!({}), &[("IPv4", of_pod("10.0.0.1"))]);
    for endpoint in [json!({ "port": "metrics" }), json!({ "targetPort": "stats" }), json!({ "targetPort": 9100 })] {
        let job = job(&cluster, json!({ "endpoints": [endpoint] }));
        let containers: Vec<&str> = job.targets.iter().map(|target| target.labels.get("container")).collect();
        assert_eq!(containers, ["mesh"], "{endpoint}");
        assert_eq!(job.targets[0].discovered.labels().get("__meta_kubernetes_pod_container_init"), "true");
    }
}

#[test]
fn a_terminating_pod_is_a_target_only_where_prometheus_would_see_it() {
    let slices =
        [("IPv4", json!({ "addresses": ["10.0.0.1"], "conditions": { "ready": false, "terminating": true } }))];
    let regular = cart(json!({}), &slices);
    let publishing = cart(json!({ "publishNotReadyAddresses": true }), &slices);
    assert!(scraped(&regular, "Endpoints").is_empty());
    assert_eq!(scraped(&regular, "EndpointSlice"), ["10.0.0.1:9100"]);
    assert_eq!(scraped(&publishing, "Endpoints"), ["10.0.0.1:9100"]);
}

#[test]
fn an_address_family_is_skipped_only_for_the_pods_of_a_dual_stack_service() {
    let dual = json!({ "ipFamilyPolicy": "RequireDualStack", "ipFamilies": ["IPv6", "IPv4"] });
    let pods = [("IPv4", of_pod("10.0.0.1")), ("IPv6", of_pod("fd00::1"))];
    assert_eq!(scraped(&cart(dual.clone(), &pods), "Endpoints"), ["[fd00::1]:9100"]);
    let hosts = [("FQDN", "db.example.org"), ("IPv4", "10.0.0.1"), ("IPv6", "fd00::1")];
    let hosts = hosts.map(|(family, address)| (family, json!({ "addresses": [address] })));
    let all = ["db.example.org:9100", "10.0.0.1:9100", "[fd00::1]:9100"];
    assert_eq!(scraped(&cart(json!({}), &hosts), "EndpointSlice"), all);
    assert_eq!(scraped(&cart(dual, &hosts), "Endpoints"), all);
}

#[test]
fn every_ignored_field_gets_a_notice_without_its_value() {
    let cluster = cart(json!({}), &[("IPv4", of_pod("10.0.0.1"))]);
    let spec = json!({
        "scrapeClass": "hunter2", "convertClassicHistogramsToNHCB": true, "nativeHistogramMinBucketFactor": "1.1",
        "endpoints": [{
            "port": "metrics", "ofTheFuture": 1,
            "tlsConfig": { "cipherSuites": ["x"] },
        }],
    });
    let noticed = job(&cluster, spec);
    let notice = noticed.notice.as_deref().unwrap_or_default();
    let fields = "scrapeClass convertClassicHistogramsToNHCB nativeHistogramMinBucketFactor \
                  ofTheFuture tlsConfig.cipherSuites";
    for field in fields.split(' ') {
        assert!(notice.contains(&format!("`{field}` is ignored")), "{field}: {notice}");
    }
    assert_eq!((notice.matches("is ignored").count(), noticed.targets.len()), (5, 1), "{notice}");
    assert!(!notice.contains("hunter2"));

    let spec = json!({
        "scrapeNativeHistograms": false, "selectorMechanism": "RoleSelector", "sampleLimit": 5, "scrapeClass": "",
        "endpoints": [{ "port": "metrics", "enableHttp2": false, "proxyUrl": "http://p:1", "noProxy": ".svc" }],
    });
    let supported = job(&cluster, spec);
    assert_eq!((&supported.notice, supported.settings.native_histograms), (&None, false));
    assert_eq!(supported.settings.access.connection.proxy.no_proxy.as_deref(), Some(".svc"));
}

#[test]
fn an_endpoint_and_its_token_server_each_have_their_own_tls_and_proxy() {
    let key = json!({ "name": "login", "key": "password" });
    let oauth2 = json!({
        "clientId": { "secret": key }, "clientSecret": key, "tokenUrl": "https://login/",
        "tlsConfig": { "serverName": "inner" }, "proxyUrl": "http://p:1", "proxyConnectHeader": { "X-Team": [key] },
    });
    let endpoint = json!({ "port": "metrics", "proxyFromEnvironment": true, "oauth2": oauth2 });
    let mut cluster = cart(json!({}), &[("IPv4", of_pod("10.0.0.1"))]);
    cluster.service_monitors.put(service_monitor(json!({ "endpoints": [endpoint] })));
    let secrets = FakeSecrets([("login/password", "hunter2")].into());
    let jobs = crate::monitor::Monitors::new(Default::default()).jobs(&cluster, &secrets);
    let job = jobs.values().next().expect("there is one job");
    let crate::Access { credential: crate::Credential::OAuth2(login), connection } = &*job.settings.access else {
        panic!("{:?}", job.problem)
    };
    assert_eq!((&job.notice, &connection.proxy.choice), (&None, &config::ProxyChoice::Environment));
    let net::connect::ConnectSettings { tls, proxy, .. } = &login.connection;
    assert_eq!((tls.server_name.as_deref(), &connection.tls.server_name), (Some("inner"), &None));
    assert_eq!(proxy.choice, config::ProxyChoice::Url(config::Secret::new("http://p:1")));
    assert_eq!(proxy.connect_headers.iter().map(|(name, _)| name).collect::<Vec<_>>(), ["X-Team"]);
}

#[test]
fn a_monitor_without_targets_explains_why() {
    let selecting =
        json!({ "selector": { "tier": "back" }, "ports": [{ "name": "metrics", "port": 80 }, { "port": 81 }] });
    let served = cart(selecting.clone(), &[("IPv4", of_pod("10.0.0.1"))]);
    let idle = cart(selecting, &[]);
    let terminating_pods =
        cart(json!({}), &[("IPv4", json!({ "addresses": ["10.0.0.1"], "conditions": { "terminating": true } }))]);
    let port = json!([{ "port": "metrics" }]);
    let cases = [
        (
            &served,
            json!({ "endpoints": [{ "port": "9100" }] }),
            "shop/cart matches but has no port named `9100`; it has 81 without a name, `metrics`",
        ),
        (
            &served,
            json!({ "selector": { "matchLabels": { "a": "b" } }, "endpoints": port }),
            "there is no service with the labels `a=b` in the namespace shop",
        ),
        (
            &served,
            json!({ "selector": { "matchLabels": { "tier": "back" } }, "endpoints": port }),
            "shop/cart has them only in `spec.selector`",
        ),
        (
            &served,
            json!({ "namespaceSelector": { "matchNames": ["x"] }, "endpoints": port }),
            "shop/cart matches, but `namespaceSelector`",
        ),
        (&served, json!({ "endpoints": [{ "targetPort": 1 }] }), "its pods declare no port `1`; they have `stats`"),
        (
            &served,
            json!({ "endpoints": [{ "port": "metrics", "relabelings": [{ "action": "drop" }] }] }),
            "rules drop the only target",
        ),
        (&idle, json!({ "endpoints": port }), "has no endpoints: no running pod has the labels `tier=back`"),
        (&terminating_pods, json!({ "endpoints": port }), "all its pods are terminating"),
        (
            &served,
            json!({ "podMetricsEndpoints": port }),
            "shop/cart-0 matches but declares no port named `metrics`; it has `stats`",
        ),
        (
            &served,
            json!({ "selector": { "matchLabels": { "a": "b" } }, "podMetricsEndpoints": port }),
            "there is no pod with the labels `a=b`",
        ),
    ];
    for (cluster, spec, wanted) in cases {
        let job = job(cluster, spec);
        assert!(
            job.empty_reason.as_ref().is_some_and(|reason| reason.contains(wanted)),
            "{wanted}: {:?}",
            job.empty_reason
        );
        assert_eq!(job.problem, None);
    }
    assert_eq!(job(&served, json!({ "endpoints": port })).empty_reason, None);
}
