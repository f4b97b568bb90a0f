//! Tests that OTLP records from pods reach the backend with the metadata of their own pod, or with none.
//!
//! The test process is the sender, so its records belong to the pod whose address is 127.0.0.1.

use e2e::gateway::{Gateway, Setup};
use e2e::load::sink;
use e2e::{eventually, http, now_ms};
use loadgen::kube::{Api, Options, generate};
use loadgen::sink::Sink;
use loadgen::sink::fault::Fault;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the generator's pod number `at` with a different IP address.
fn pod(at: usize, ip: &str) -> Value {
    let mut pod = generate::pod(at);
    pod["status"]["podIP"] = ip.into();
    pod["status"]["podIPs"] = json!([{ "ip": ip }]);
    pod
}

fn uid(at: usize) -> String {
    generate::pod(at)["metadata"]["uid"].as_str().expect("the value should be a string").to_owned()
}

fn name(at: usize) -> String {
    generate::pod(at)["metadata"]["name"].as_str().expect("the value should be a string").to_owned()
}

fn attributes(pairs: &[(&str, &str)]) -> Value {
    pairs.iter().map(|(key, value)| json!({ "key": key, "value": { "stringValue": value } })).collect()
}

/// Sends one request in which each resource has one span or log line, named after the resource's index.
fn send(setup: &Setup, signal: &str, resources: &[&[(&str, &str)]]) {
    send_with(setup, signal, &[], resources);
}

fn send_with(setup: &Setup, signal: &str, headers: &[(&str, &str)], resources: &[&[(&str, &str)]]) {
    let (groups, scopes, records) = match signal {
        "traces" => ("resourceSpans", "scopeSpans", "spans"),
        _ => ("resourceLogs", "scopeLogs", "logRecords"),
    };
    let record = |at: usize| match signal {
        "traces" => {
            json!({ "traceId": "0af7651916cd43dd8448eb211c80319c", "spanId": "b7ad6b7169203331", "name": at.to_string(),
                            "startTimeUnixNano": "1", "endTimeUnixNano": "2" })
        }
        _ => json!({ "body": { "stringValue": at.to_string() } }),
    };
    let group = |(at, resource): (usize, &&[(&str, &str)])| {
        let resource = json!({ "attributes": attributes(resource) });
        json!({ "resource": resource, scopes: [{ records: [record(at)] }] })
    };
    let request = json!({ groups: resources.iter().enumerate().map(group).collect::<Vec<_>>() }).to_string();
    let headers = [&[("content-type", "application/json")], headers].concat();
    let response = http::request(setup.otlp_http, "POST", &format!("/v1/{signal}"), &headers, request.as_bytes());
    let response = response.expect("send the HTTP request");
    assert_eq!(response.status, 200, "{}", response.text());
}

/// Returns the resource attributes of every span at the backend, by span name.
fn spans(sink: &Sink) -> BTreeMap<String, BTreeMap<String, String>> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut found = BTreeMap::new();
    for kept in sink.recent().iter().filter(|kept| kept["lane"] == "otlp_traces") {
        for group in kept["request"]["resourceSpans"].as_array().into_iter().flatten() {
            let pairs = group["resource"]["attributes"].as_array().into_iter().flatten();
            let pairs: Vec<(String, String)> =
                pairs.map(|p| (text(&p["key"]), text(&p["value"]["stringValue"]))).collect();
            let resource: BTreeMap<String, String> = pairs.iter().cloned().collect();
            assert_eq!(resource.len(), pairs.len(), "duplicate attribute name: {pairs:?}");
            for span in group["scopeSpans"][0]["spans"].as_array().into_iter().flatten() {
                found.insert(text(&span["name"]), resource.clone());
            }
        }
    }
    found
}

fn objects(gateway: &Gateway) -> Option<u64> {
    gateway.status()["kubernetes"]["kinds"]["pods"]["objects"].as_u64()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spans_keep_the_names_of_pods_that_are_deleted_while_the_backend_is_down() {
    let api = Api::start(Options::default()).await.expect("start the test server");
    let sink = sink().await;
    for pod in [pod(0, "127.0.0.1"), pod(1, "10.0.0.2"), pod(2, "10.0.0.3")] {
        api.apply(pod).expect("apply the Kubernetes object");
    }
    let mut setup = Setup::default().otlp("tempo", sink.otlp_grpc, "protocol: grpc, signals: [ traces ]");
    setup.extra = format!("kubernetes: {{ api: \"{}\" }}\n", api.url());
    let gateway = setup.start();
    sink.fault(Fault { status: Some(503), ..Fault::default() });
    let containers = format!("{:064x}", 2);
    tokio::task::block_in_place(|| {
        let by_uid = uid(1);
        let missing = uid(3);
        let resources: [&[(&str, &str)]; 6] = [
            &[("service.name", "x"), ("host.name", &name(0))],
            &[("k8s.pod.uid", &by_uid)],
            &[("container.id", &containers)],
            &[("k8s.pod.ip", "10.0.0.2"), ("k8s.node.name", "theirs")],
            &[("k8s.pod.uid", &missing)],
            &[],
        ];
        send(&setup, "traces", &resources);
        for at in 0..3 {
            let pod = generate::pod(at);
            let namespace = pod["metadata"]["namespace"].as_str().expect("the value should be a string");
            api.delete("pods", namespace, &name(at)).expect("delete the pod");
        }
        eventually("the gateway sees the deleted pods", TIMEOUT, || objects(&gateway).filter(|n| *n == 0));
        gateway.kill();
        let gateway = setup.start();
        sink.fault(Fault::default());
        let spans = eventually("all spans at the backend", TIMEOUT, || Some(spans(&sink)).filter(|s| s.len() == 6));
        let of = |span: usize, name: &str| spans[&span.to_string()].get(name).cloned().unwrap_or_default();
        let pods: Vec<String> = (0..6).map(|span| of(span, "k8s.pod.name")).collect();
        assert_eq!(pods, [name(0), name(1), name(2), name(1), String::new(), String::new()]);
        for span in 0..4 {
            assert_eq!(of(span, "k8s.namespace.name"), "team-0");
            assert_eq!(of(span, "k8s.deployment.name"), "app-0");
            assert_eq!(of(span, "k8s.container.name"), "main");
            assert_eq!(of(span, "k8s.node.name"), if span == 3 { "theirs" } else { "node-0" });
        }
        assert_eq!(of(0, "service.name"), "x");
        drop(gateway);
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lines_get_labels_from_the_pod_once_it_is_known() {
    let api = Api::start(Options::default()).await.expect("start the test server");
    let sink = sink().await;
    let mut setup = Setup::default().loki("body", sink.loki, "");
    setup.extra = format!("kubernetes: {{ api: \"{}\" }}\n", api.url());
    let gateway = setup.start();
    tokio::task::block_in_place(|| {
        send(&setup, "logs", &[&[("service.name", "x")]]);
        assert_eq!(stream(&sink, 1), r#"{exporter="OTLP", job="x", service_name="x"}"#);
        api.apply(pod(0, "127.0.0.1")).expect("apply the Kubernetes object");
        eventually("the gateway knows the pod", TIMEOUT, || objects(&gateway).filter(|n| *n == 1));
        send(&setup, "logs", &[&[("service.name", "x")]]);
        let expected = format!(
            concat!(
                r#"{{app="app-0", container="main", exporter="OTLP", job="x", namespace="team-0", "#,
                r#"pod="{}", service_name="x"}}"#
            ),
            name(0)
        );
        assert_eq!(stream(&sink, 2), expected);
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_signal_gets_its_listed_attributes_and_loki_the_listed_labels() {
    let api = Api::start(Options::default()).await.expect("start the test server");
    let sink = sink().await;
    let system =
        json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "kube-system", "uid": "c-1" } });
    for object in [pod(0, "127.0.0.1"), system] {
        api.apply(object).expect("apply the Kubernetes object");
    }
    let labels = "attribute_labels: { ns: k8s.namespace.name, also: k8s.namespace.name, region: cloud.region }";
    let mut setup =
        Setup::default().loki("body", sink.loki, labels).otlp("tempo", sink.otlp_grpc, "signals: [ traces ]");
    let lists = "{ logs: [ k8s.namespace.name ], traces: [ service.name, k8s.cluster.uid ] }";
    setup.extra = format!("kubernetes: {{ api: '{}', attributes: {lists} }}\n", api.url());
    let _gateway = setup.start();

    tokio::task::block_in_place(|| {
        send(&setup, "logs", &[&[("service.name", "x"), ("cloud.region", "eu")]]);
        assert_eq!(stream(&sink, 1), r#"{also="team-0", ns="team-0", region="eu"}"#);

        send(&setup, "traces", &[&[]]);
        let resource = eventually("the span", TIMEOUT, || spans(&sink).remove("0"));
        assert_eq!(json!(resource), json!({ "service.name": "app-0", "k8s.cluster.uid": "c-1" }));
    });
}

/// Returns the labels of the stream that holds line `number`, counted from 1.
fn stream(sink: &Sink, number: usize) -> String {
    let kept =
        eventually("the line at the backend", TIMEOUT, || Some(sink.recent()).filter(|kept| kept.len() >= number));
    kept[number - 1]["labels"].as_str().expect("the value should be a string").to_owned()
}

fn attributions(setup: &Setup, result: &str) -> Option<f64> {
    setup.metric("bulkhead_receiver_pod_attributions_total", &format!("result=\"{result}\""))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_an_ingress_passes_on_do_not_get_its_names() {
    let api = Api::start(Options::default()).await.expect("start the test server");
    let sink = sink().await;
    let mut client = pod(1, "10.0.0.2");
    client["spec"]["hostname"] = "client".into();
    client["status"]["containerStatuses"][0]["lastState"] =
        json!({ "terminated": { "containerID": "cri-o://crashed" } });
    for pod in [pod(0, "127.0.0.1"), client] {
        api.apply(pod).expect("apply the Kubernetes object");
    }
    let mut setup = Setup::default().loki("body", sink.loki, "");
    setup.extra = format!("kubernetes: {{ api: \"{}\" }}\n", api.url());
    let _gateway = setup.start();
    tokio::task::block_in_place(|| {
        let forwarded = [("x-forwarded-for", "192.0.2.17")];
        let anonymous = r#"{exporter="OTLP"}"#;
        send_with(&setup, "logs", &forwarded, &[&[]]);
        assert_eq!(stream(&sink, 1), anonymous);
        send(&setup, "logs", &[&[("host.name", "vm-1")]]);
        assert_eq!(stream(&sink, 2), anonymous);
        send_with(&setup, "logs", &forwarded, &[&[("host.name", "client")]]);
        assert!(stream(&sink, 3).contains(&name(1)));
        send_with(&setup, "logs", &forwarded, &[&[("container.id", "crashed")]]);
        assert!(stream(&sink, 4).contains(&name(1)));
        let counts = ["forwarded", "other_origin", "by_host_name", "by_address"].map(|of| attributions(&setup, of));
        assert_eq!(counts, [1.0, 1.0, 1.0, 0.0].map(Some));
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_line_of_a_pod_with_a_reused_address_has_its_own_names() {
    let api = Api::start(Options::default()).await.expect("start the test server");
    let sink = sink().await;
    let mut first = pod(0, "127.0.0.1");
    let mut second = generate::pod(1);
    first["status"]["phase"] = "Succeeded".into();
    second["status"] = json!({ "phase": "Pending" });
    for pod in [first, second] {
        api.apply(pod).expect("apply the Kubernetes object");
    }
    let mut setup = Setup::default().loki("body", sink.loki, "");
    setup.extra = format!("kubernetes: {{ api: \"{}\" }}\n", api.url());
    let gateway = setup.start();
    tokio::task::block_in_place(|| {
        std::thread::scope(|scope| {
            scope.spawn(|| send(&setup, "logs", &[&[]]));
            let holds_memory = || gateway.status()["memory"]["used_bytes"].as_u64().filter(|bytes| *bytes > 0);
            eventually("the request waits", TIMEOUT, holds_memory);
            api.apply(pod(1, "127.0.0.1")).expect("apply the Kubernetes object");
        });
        assert!(stream(&sink, 1).contains(&name(1)), "{}", stream(&sink, 1));
        assert_eq!(setup.metric("bulkhead_receiver_pod_waits_total", "result=\"found\""), Some(1.0));
    });
}

const CHOSEN: &str = "
  metadata:
    - { name: team, from: [ pod.label.example.org/team, namespace.label.team ] }
    - { name: zone, from: [ node.label.zone ] }
    - { name: cost.center, from: [ namespace.annotation.example.org/cost-center ], to: [ otlp_traces ] }
";

fn namespace(team: &str) -> Value {
    let metadata =
        json!({ "name": "team-0", "labels": { "team": team }, "annotations": { "example.org/cost-center": "4711" } });
    json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": metadata })
}

fn node(zone: &str, other: &str) -> Value {
    let metadata = json!({ "name": "node-0", "labels": { "zone": zone, "other": other } });
    json!({ "apiVersion": "v1", "kind": "Node", "metadata": metadata })
}

fn wait_for_sample(sink: &Sink, labels: &[(&str, &str)], at_ms: i64) {
    let series = loadgen::sink::series::identity(labels.iter().copied());
    eventually(&format!("a sample of {labels:?}"), TIMEOUT, || sink.series(|stored| stored.at(series, at_ms)));
}

/// Serves the sample `queue` with a fixed time, and returns the port.
async fn serve_sample(at_ms: i64) -> u16 {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("bind the socket");
    let port = listener.local_addr().expect("get the listener's address").port();
    let response = format!("HTTP/1.1 200 OK\r\ncontent-type: text/plain\r\nconnection: close\r\n\r\nqueue 1 {at_ms}\n");
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            if socket.read(&mut [0; 4096]).await.is_ok() {
                let _ = socket.write_all(response.as_bytes()).await;
            }
        }
    });
    port
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chosen_values_reach_every_backend_as_they_were_at_receipt() {
    let api = Api::start(Options::default()).await.expect("start the test server");
    let sink = sink().await;
    for object in [pod(0, "127.0.0.1"), namespace("sales"), node("z1", "a")] {
        api.apply(object).expect("apply the Kubernetes object");
    }
    let tempo = "protocol: grpc, signals: [ traces ]";
    let mut setup = Setup::default().loki("body", sink.loki, "").otlp("tempo", sink.otlp_grpc, tempo);
    setup.extra = format!(
        "  pyroscope: {{ profiles: {{ url: 'http://{}' }} }}\n  remote_write: {{ metrics: {{ url: \
         'http://{}/api/v1/write' }} }}\n\
         kubernetes:\n  api: {}\n  node: node-0{CHOSEN}",
        sink.pyroscope.expect("the sink should have this listener"),
        sink.remote_write.expect("the sink should have this listener"),
        api.url()
    );
    let gateway = setup.start();
    sink.fault(Fault { status: Some(503), ..Fault::default() });
    tokio::task::block_in_place(|| {
        let post = |path: &str, body: &str| {
            let headers = [("content-type", "application/json")];
            let response = http::request(setup.otlp_http, "POST", path, &headers, body.as_bytes());
            assert_eq!(response.expect("send the HTTP request").status, 200);
        };
        send(&setup, "logs", &[&[]]);
        send(&setup, "traces", &[&[]]);
        let at_ms = now_ms() as i64;
        let point = json!({ "asInt": "1", "timeUnixNano": format!("{at_ms}000000") });
        let metric = json!({ "name": "queue", "gauge": { "dataPoints": [point] } });
        post("/v1/metrics", &json!({ "resourceMetrics": [{ "scopeMetrics": [{ "metrics": [metric] }] }] }).to_string());
        post("/ingest?name=cart.cpu%7Bzone%3Down%7D&format=folded", "main 1");

        // Only a change to a selected label or annotation counts as an event.
        for object in [node("z1", "b"), node("z2", "b"), namespace("support")] {
            api.apply(object).expect("apply the Kubernetes object");
        }
        let modified = |kind: &str| {
            setup.metric("prometheus_sd_kubernetes_events_total", &format!("role=\"{kind}\",event=\"update\""))
        };
        eventually("the gateway has seen the changes", TIMEOUT, || modified("namespace").filter(|n| *n > 0.0));
        assert_eq!(
            eventually("the gateway has seen the node's change", TIMEOUT, || modified("node").filter(|n| *n > 0.0)),
            1.0
        );
        gateway.kill();
        let _gateway = setup.start();
        sink.fault(Fault::default());

        let kept =
            |lane: &str| eventually(lane, TIMEOUT, || sink.recent().into_iter().find(|kept| kept["lane"] == lane));
        let labels = kept("loki")["labels"].to_string();
        assert!(labels.ends_with(r#"team=\"sales\", zone=\"z1\"}""#) && !labels.contains("cost_center"), "{labels}");
        let resource = eventually("the span", TIMEOUT, || spans(&sink).remove("0"));
        assert_eq!(["team", "zone", "cost.center"].map(|name| &resource[name]), ["sales", "z1", "4711"]);
        let instance = format!("team-0.{}.main", name(0));
        wait_for_sample(
            &sink,
            &[("__name__", "queue"), ("instance", &instance), ("team", "sales"), ("zone", "z1")],
            at_ms,
        );
        let profile = eventually("the profile", TIMEOUT, || sink.profiles().ingested.pop());
        assert_eq!(profile.query, "name=cart.cpu%7Bzone%3Down%2Cteam%3Dsales%7D&format=folded");
    });
    let nodes: Vec<String> = api.requests().into_iter().filter(|request| request.contains("/nodes")).collect();
    assert!(!nodes.is_empty() && nodes.iter().all(|request| request.contains("metadata.name%3Dnode-0")), "{nodes:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scraped_series_follow_the_chosen_values_of_their_pod() {
    let api = Api::start(Options::default()).await.expect("start the test server");
    let sink = sink().await;
    let mut setup = Setup::default();
    let mut target = pod(0, "127.0.0.1");
    let at_ms = now_ms() as i64;
    target["metadata"]["annotations"]["prometheus.io/port"] = serve_sample(at_ms).await.to_string().into();
    for object in [target, namespace("sales")] {
        api.apply(object).expect("apply the Kubernetes object");
    }
    setup.extra = format!(
        "send:\n  remote_write:\n    metrics:\n      url: http://{}/api/v1/write\n      \
         write_relabel: [ {{ action: labelkeep, regex: '__name__|team' }} ]\n\
         scrape: {{ annotated_pods: {{ interval: 1s }} }}\n\
         kubernetes: {{ api: '{}', metadata: [ {{ name: team, from: [ namespace.label.team ] }} ] }}\n",
        sink.remote_write.expect("the sink should have this listener"),
        api.url()
    );
    let _gateway = setup.start();
    tokio::task::block_in_place(|| {
        wait_for_sample(&sink, &[("__name__", "queue"), ("team", "sales")], at_ms);
        api.apply(namespace("support")).expect("apply the Kubernetes object");
        wait_for_sample(&sink, &[("__name__", "queue"), ("team", "support")], at_ms);
    });
    assert!(
        api.requests().iter().all(|request| !request.contains("/nodes")),
        "nodes should not be watched if no rule needs them"
    );
}
