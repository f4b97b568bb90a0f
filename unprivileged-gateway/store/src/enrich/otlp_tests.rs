use super::*;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::ResourceSpans;
use pods::sample;
use prost::Message;
use std::time::Duration;

const PEER: &str = "10.0.0.1";

/// Two pods: `a` at 10.0.0.1 with one container, `b` at 10.0.0.2 with two and a deployment.
fn cluster() -> PodIndex {
    let mut a = sample("a", PEER);
    a.started = Some("2026-01-01T00:00:00Z".into());
    a.containers[0].image = "ghcr.io/shop/cart:1.4".into();
    a.meta.labels.insert("app.kubernetes.io/name".into(), "cart".into());
    let mut b = sample("b", "10.0.0.2");
    b.containers.push(Container { name: "proxy".into(), id: "containerd://proxy-b".into(), ..Container::default() });
    b.meta.labels.insert("pod-template-hash".into(), "5d9f".into());
    b.controller = Some(("ReplicaSet".into(), "checkout-5d9f".into()));
    let pods = PodIndex::default();
    pods.replace_all(vec![Arc::new(a), Arc::new(b)]);
    pods
}

fn request(resources: &[&[(&str, &str)]]) -> Vec<u8> {
    let pair = |(key, value): &(&str, &str)| KeyValue {
        key: (*key).into(),
        value: Some(AnyValue { value: Some(any_value::Value::StringValue((*value).into())) }),
        ..KeyValue::default()
    };
    let of = |attributes: &&[(&str, &str)]| ResourceSpans {
        resource: Some(Resource { attributes: attributes.iter().map(pair).collect(), ..Resource::default() }),
        ..ResourceSpans::default()
    };
    ExportTraceServiceRequest { resource_spans: resources.iter().map(of).collect() }.encode_to_vec()
}

fn names(pods: &PodIndex, signal: Signal, peer: &str, resources: &[&[(&str, &str)]]) -> Vec<String> {
    let table = super::resources(pods, signal, peer.parse().unwrap(), &request(resources));
    let text = |set| model::attributes::pairs(set).map(|(n, v)| format!("{n}={v}")).collect::<Vec<_>>().join(" ");
    (0..resources.len()).map(|i| text(table.of(i))).collect()
}

/// Uid of the pod behind a resource.
fn who(pods: &PodIndex, peer: &str, resource: &[(&str, &str)]) -> Option<String> {
    let names = names(pods, Signal::Traces, peer, &[resource]).remove(0);
    Some(names.split_once("k8s.pod.uid=")?.1.split(' ').next()?.to_owned())
}

#[test]
fn a_pod_is_found_by_resource_attributes_then_by_address() {
    let pods = cluster();
    let unreachable_address = "192.168.0.7";
    type Case = (&'static str, &'static [(&'static str, &'static str)], Option<&'static str>);
    let table: [Case; 14] = [
        (unreachable_address, &[], None),
        (PEER, &[], Some("a")),
        ("::ffff:10.0.0.1", &[], Some("a")),
        (PEER, &[("k8s.pod.ip", "10.0.0.2")], Some("b")),
        (unreachable_address, &[("container.id", "c-b")], Some("b")),
        (PEER, &[("container.id", "containerd://proxy-b")], Some("b")),
        (unreachable_address, &[("ip", "10.0.0.2")], Some("b")),
        (PEER, &[("k8s.namespace.name", "shop"), ("k8s.pod.name", "cart-b")], Some("b")),
        (unreachable_address, &[("host.name", "10.0.0.1")], Some("a")),
        (unreachable_address, &[("host.name", "cart-a")], None),
        (PEER, &[("k8s.pod.ip", "10.0.0.9")], None),
        (PEER, &[("k8s.pod.name", "another")], None),
        (PEER, &[("k8s.namespace.name", "bank")], None),
        (PEER, &[("container.id", "not-known-yet")], Some("a")),
    ];
    for (peer, resource, uid) in table {
        assert_eq!(who(&pods, peer, resource).as_deref(), uid, "{peer} {resource:?}");
    }
    // What the resource has itself is not added again, so the uid is found by another name.
    let by_uid = names(&pods, Signal::Traces, unreachable_address, &[&[("k8s.pod.uid", "b")]]);
    assert!(by_uid[0].contains("k8s.pod.name=cart-b") && !by_uid[0].contains("uid"), "{by_uid:?}");
}

#[test]
fn attributes_match_the_collectors_and_logs_also_get_the_application() {
    let pods = cluster();
    let all = "k8s.namespace.name=shop k8s.pod.name=cart-a k8s.pod.uid=a k8s.pod.start_time=2026-01-01T00:00:00Z k8s.node.name=n1 \
               container.image.name=ghcr.io/shop/cart container.image.tag=1.4 k8s.container.name=web";
    assert_eq!(names(&pods, Signal::Traces, PEER, &[&[]]), [all]);
    assert_eq!(names(&pods, Signal::Metrics, PEER, &[&[]]), [all]);
    let logs = format!("{all} k8s.pod.label.app.kubernetes.io/name=cart");
    assert_eq!(names(&pods, Signal::Logs, PEER, &[&[]]), [logs]);
}

#[test]
fn a_container_is_named_only_if_it_can_be_identified() {
    let pods = cluster();
    let container = |resource: &[(&str, &str)]| {
        let names = names(&pods, Signal::Traces, "10.0.0.2", &[resource]).remove(0);
        assert!(names.contains("k8s.deployment.name=checkout"), "{names}");
        names.split_once("k8s.container.name=").map(|(_, name)| name.to_owned())
    };
    assert_eq!(container(&[]), None, "it has two");
    assert_eq!(container(&[("container.id", "proxy-b")]).as_deref(), Some("proxy"));
    assert_eq!(container(&[("k8s.container.name", "web")]), None, "the sender has set it");
}

#[test]
fn the_senders_attributes_are_kept_in_each_resource() {
    let pods = cluster();
    let resources: [&[(&str, &str)]; 5] = [
        &[("k8s.node.name", "theirs"), ("container.image.tag", "")],
        &[("k8s.pod.ip", "10.0.0.2")],
        &[("k8s.pod.ip", "10.9.9.9")],
        &[],
        &[("service.name", "x")],
    ];
    let names = names(&pods, Signal::Traces, PEER, &resources);
    assert!(names[0].contains("k8s.pod.name=cart-a"), "{names:?}");
    assert!(!names[0].contains("node.name") && !names[0].contains("image.tag"), "{names:?}");
    assert!(names[1].contains("cart-b") && names[3].contains("k8s.node.name=n1"), "{names:?}");
    assert_eq!((&names[2][..], &names[3]), ("", &names[4]));
}

#[test]
fn addresses_of_nodes_and_forwarders_identify_no_pod() {
    let pods = PodIndex::default();
    pods.put(Arc::new(Pod { host_network: true, ..sample("agent", "192.168.0.1") }));
    let mut forwarder = sample("f", "10.0.0.3");
    forwarder.meta.key.name = "jaeger-collector-0".into();
    pods.put(Arc::new(forwarder));
    assert_eq!(who(&pods, "192.168.0.1", &[]), None);
    assert_eq!(who(&pods, "192.168.0.1", &[("container.id", "c-agent")]).as_deref(), Some("agent"));
    assert_eq!(who(&pods, "10.0.0.3", &[]), None);
}

#[test]
fn nothing_is_added_without_kubernetes_or_to_an_invalid_request() {
    let peer = PEER.parse().unwrap();
    assert!(super::resources(&PodIndex::default(), Signal::Traces, peer, &request(&[&[]])).is_empty());
    for bytes in [&b"\xff"[..], b"\x0a\x05\x0a\x03\x0a\x01\xff", b"\x0a\xff", b"\x08\x01"] {
        super::resources(&cluster(), Signal::Traces, peer, bytes);
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_waits_for_the_first_list_and_not_for_ever() {
    let silent = PodIndex::default();
    silent.listed().await; // nothing is expected
    silent.expect();
    silent.listed().await; // and no list arrives
    assert!(!silent.is_expected());
    let away = PodIndex::default();
    away.expect();
    away.watched(false);
    assert!(!away.is_expected(), "without a watch there is no wait");
    let pods = PodIndex::default();
    pods.expect();
    let late = pods.clone();
    let list = tokio::spawn(async move {
        tokio::task::yield_now().await;
        late.replace_all(vec![Arc::new(sample("a", PEER))]);
    });
    tokio::time::timeout(Duration::from_secs(1), pods.listed()).await.expect("the list has come");
    assert_eq!(who(&pods, PEER, &[]).as_deref(), Some("a"));
    list.await.unwrap();
}
