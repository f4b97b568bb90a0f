use super::*;
use crate::enrich::{Attributor, Sender};
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, TracesData};
use pods::chosen::sample_rule;
use pods::hop::Via;
use pods::object::Container;
use pods::{PodIndex, sample};
use prost::Message;
use std::time::Duration;
use telemetry::attribution::{Attribution, PodWait};
use tokio::time::Instant;

const PEER: &str = "10.0.0.1";

/// Returns two pods: `a` at 10.0.0.1 with one container, and `b` at 10.0.0.2 with two and a Deployment.
fn cluster() -> PodIndex {
    let mut a = sample("a", PEER);
    a.started = Some("2026-01-01T00:00:00Z".into());
    a.containers[0].image = "ghcr.io/shop/cart:1.4".into();
    a.meta.labels.insert("app.kubernetes.io/name".into(), "cart".into());
    let mut b = sample("b", "10.0.0.2");
    b.containers.push(Container { name: "proxy".into(), id: "containerd://proxy-b".into(), ..Container::default() });
    b.containers[0].previous_id = "containerd://crashed-b".into();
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
    TracesData { resource_spans: resources.iter().map(of).collect() }.encode_to_vec()
}

fn direct(peer: &str) -> Sender {
    Sender::new(peer.parse().unwrap(), Via::Direct)
}

fn text(set: &[u8]) -> String {
    model::attributes::pairs(set).map(|(n, v)| format!("{n}={v}")).collect::<Vec<_>>().join(" ")
}

fn names(pods: &PodIndex, signal: Signal, peer: &str, resources: &[&[(&str, &str)]]) -> Vec<String> {
    let bytes = request(resources);
    let (table, _) =
        PodFinder::run(pods, direct(peer), None, false, &|finder| metadata(finder, signal, &bytes).resources);
    (0..resources.len()).map(|i| text(table.of(i))).collect()
}

/// Returns the uid of each resource's pod, or `-`.
fn uids(finder: &mut PodFinder<'_>, resources: &[&[(&str, &str)]]) -> String {
    let bytes = request(resources);
    let uids = Fields(&bytes).map(|field| {
        let Ok((1, Value::Bytes(content))) = field else { panic!("{field:?}") };
        finder.find(&Identity::of_resource(content, |_| ())).map_or("-".to_owned(), |pod| pod.meta.uid.clone())
    });
    uids.collect::<Vec<_>>().join(" ")
}

/// Returns the uids of the resources' pods, followed by the results that were counted.
fn attributed(pods: &PodIndex, sender: Sender, resources: &[&[(&str, &str)]]) -> String {
    let (uids, finder) = PodFinder::run(pods, sender, None, false, &|finder| uids(finder, resources));
    let counted = Attribution::ALL.into_iter().filter(|result| finder.counts.count(*result) > 0);
    format!("{uids} {}", counted.map(Attribution::name).collect::<Vec<_>>().join(" "))
}

type Case = (&'static [(&'static str, &'static str)], &'static str);

#[test]
fn a_resource_that_identifies_a_pod_gets_it_whoever_sent_the_request() {
    let pods = cluster();
    let table: [Case; 14] = [
        (&[("k8s.pod.uid", "b")], "b by_attributes"),
        (&[("k8s.pod.ip", "10.0.0.2"), ("host.name", "n1")], "b by_attributes"),
        (&[("container.id", "c-b")], "b by_attributes"),
        (&[("container.id", "containerd://proxy-b")], "b by_attributes"),
        (&[("container.id", "crashed-b")], "b by_attributes"),
        (&[("ip", "10.0.0.2")], "b by_attributes"),
        (&[("k8s.namespace.name", "shop"), ("k8s.pod.name", "cart-b")], "b by_attributes"),
        (&[("k8s.pod.name", "cart-b")], "b by_attributes"),
        (&[("host.name", "10.0.0.2")], "b by_host_name"),
        (&[("host.name", "cart-b"), ("container.id", "of-the-sandbox")], "b by_host_name"),
        (&[("host.name", "cart-b.carts.shop.svc.cluster.local")], "b by_host_name"),
        (&[("k8s.pod.uid", "b"), ("k8s.pod.name", "cart-a")], "- unknown_pod"),
        (&[("k8s.pod.uid", "z"), ("host.name", "cart-b")], "- unknown_pod"),
        (&[("k8s.pod.ip", "10.0.0.9")], "- unknown_pod"),
    ];
    let forwarded = Sender { via: Via::Forwarded, ..direct(PEER) };
    for sender in [direct(PEER), direct("192.168.0.7"), direct("127.0.0.6"), forwarded] {
        for (resource, expected) in table {
            assert_eq!(attributed(&pods, sender, &[resource]), expected, "{sender:?} {resource:?}");
        }
    }
}

#[test]
fn the_address_is_used_only_if_the_resource_names_no_other_origin() {
    let pods = cluster();
    let table: [Case; 15] = [
        (&[], "a by_address"),
        (&[("host.name", "cart-a"), ("container.id", "of-the-sandbox")], "a by_address"),
        (&[("host.name", "n1"), ("k8s.node.name", "n1")], "a by_address"),
        (&[("host.name", "localhost"), ("container.name", "k8s_web_cart-a")], "a by_address"),
        (&[("k8s.namespace.name", "shop"), ("k8s.container.name", "web")], "a by_address"),
        (&[("host.name", "vm-1")], "- other_origin"),
        (&[("host.name", "cart-a.example.org")], "- other_origin"),
        (&[("host.name", "cart-a.carts.bank.svc")], "- other_origin"),
        (&[("host.name", "192.0.2.17")], "- other_origin"),
        (&[("ip", "192.0.2.17")], "- other_origin"),
        (&[("container.id", "foreign")], "- other_origin"),
        (&[("container.name", "billing")], "- other_origin"),
        (&[("k8s.container.name", "billing")], "- other_origin"),
        (&[("k8s.node.name", "n2")], "- other_origin"),
        (&[("k8s.namespace.name", "bank")], "- other_origin"),
    ];
    for (resource, expected) in table {
        assert_eq!(attributed(&pods, direct("::ffff:10.0.0.1"), &[resource]), expected, "{resource:?}");
    }
}

#[test]
fn one_resource_from_elsewhere_shows_that_the_sender_forwards() {
    let pods = cluster();
    let of = |other| attributed(&pods, direct(PEER), &[&[], &[other]]);
    assert_eq!(of(("k8s.pod.uid", "a")), "a a by_attributes by_address");
    assert_eq!(of(("k8s.pod.uid", "b")), "- b by_attributes forwarded");
    assert_eq!(of(("host.name", "vm-1")), "- - forwarded");
}

#[test]
fn a_host_name_of_several_namespaces_needs_a_namespace_or_address() {
    let pods = cluster();
    let mut twin = sample("twin", "10.0.0.3");
    twin.meta.key = pods::object::ObjectKey { namespace: "bank".into(), name: "cart-a".into() };
    pods.put(Arc::new(twin));
    let host = ("host.name", "cart-a");
    let mesh = direct("127.0.0.6");
    assert_eq!(attributed(&pods, mesh, &[&[host]]), "- ambiguous_name");
    assert_eq!(attributed(&pods, mesh, &[&[host, ("k8s.namespace.name", "bank")]]), "twin by_host_name");
    assert_eq!(attributed(&pods, direct("10.0.0.3"), &[&[host]]), "twin by_address");
}

#[test]
fn attributes_match_the_collectors_and_logs_also_get_the_application() {
    let pods = cluster();
    let all = "k8s.namespace.name=shop k8s.pod.name=cart-a k8s.pod.uid=a k8s.pod.start_time=2026-01-01T00:00:00Z \
        k8s.node.name=n1 container.image.name=ghcr.io/shop/cart container.image.tag=1.4 k8s.container.name=web";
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
    assert_eq!(container(&[]), None, "the pod has two containers");
    assert_eq!(container(&[("container.id", "proxy-b")]).as_deref(), Some("proxy"));
    assert_eq!(container(&[("k8s.container.name", "web")]), None, "the sender has already set the name");
}

#[test]
fn an_init_container_does_not_get_the_name_of_the_regular_one() {
    let pods = PodIndex::default();
    let mut pod = sample("a", PEER);
    let id = std::mem::take(&mut pod.containers[0].id);
    pod.containers.insert(0, Container { name: "migrate".into(), init: true, ..Container::default() });
    pods.put(Arc::new(pod.clone()));
    assert!(names(&pods, Signal::Traces, PEER, &[&[]])[0].ends_with("k8s.node.name=n1"));
    pod.containers[1].id = id;
    pods.put(Arc::new(pod));
    assert!(names(&pods, Signal::Traces, PEER, &[&[]])[0].ends_with("k8s.container.name=web"));
}

#[test]
fn the_senders_attributes_are_kept_in_each_resource() {
    let pods = cluster();
    let resources: [&[(&str, &str)]; 4] = [
        &[("k8s.pod.uid", "a"), ("k8s.node.name", "theirs"), ("container.image.tag", "")],
        &[("k8s.pod.ip", "10.0.0.2")],
        &[("k8s.pod.ip", "10.9.9.9")],
        &[("k8s.pod.ip", PEER)],
    ];
    let names = names(&pods, Signal::Traces, PEER, &resources);
    assert!(names[0].contains("k8s.pod.name=cart-a"), "{names:?}");
    assert!(["uid", "node.name", "image.tag"].iter().all(|name| !names[0].contains(name)), "{names:?}");
    assert!(names[1].contains("cart-b") && names[3].contains("k8s.node.name=n1"), "{names:?}");
    assert_eq!(names[2], "");
}

#[test]
fn chosen_values_are_added_unless_the_resource_has_the_attribute() {
    let pods = cluster();
    let app = "k8s.pod.label.app.kubernetes.io/name";
    let rules = [sample_rule("team", &["pod.label.app_kubernetes_io_name"]), sample_rule(app, &["node.name"])];
    pods.chosen().set_rules(&Arc::from(rules));
    let names = names(&pods, Signal::Logs, PEER, &[&[], &[("team", "theirs")], &[(app, "theirs")]]);
    let added: Vec<_> = names.iter().map(|names| names.split_once("container.name=web ").unwrap().1).collect();
    assert_eq!(added, [&format!("team=cart {app}=n1"), &format!("{app}=n1"), "team=cart"]);
}

#[test]
fn what_a_pod_states_against_kubernetes_is_disputed_unless_it_forwards() {
    let pods = cluster();
    let mut other = sample("c", "10.0.0.3");
    other.meta.key.namespace = "bank".into();
    pods.put(Arc::new(other));
    pods.chosen().set_rules(&Arc::from([sample_rule("team", &["pod.label.app_kubernetes_io_name"])]));
    pods.require(pods::PodNeeds { targets: vec![MetadataTarget::OtlpLogs], limit: Duration::from_secs(1) });
    let disputed = |sender, resources: &[&[(&str, &str)]]| {
        let bytes = request(resources);
        PodFinder::run(&pods, sender, None, true, &|finder| metadata(finder, Signal::Logs, &bytes).disputed).0
    };

    let all = Some("k8s.namespace.name");
    let table: [(&[(&str, &str)], _); 8] = [
        (&[], None),
        (&[("namespace", "payments")], None),
        (&[("k8s.namespace.name", "shop"), ("team", "cart")], None),
        (&[("k8s.pod.uid", "b"), ("team", "any")], None),
        (&[("team", "cash")], Some("team")),
        (&[("k8s.namespace.name", "bank")], all),
        (&[("namespace", "bank"), ("host.name", "other")], all),
        (&[("k8s.pod.uid", "c")], all),
    ];
    for (resource, expected) in table {
        assert_eq!(disputed(direct(PEER), &[resource]).as_deref(), expected, "{resource:?}");
        assert_eq!(disputed(Sender { via: Via::Collector, ..direct(PEER) }, &[resource]), None);
        assert_eq!(disputed(direct("192.168.0.7"), &[resource]), None);
    }
    // The second resource makes the sender count as a forwarder, but only for finding pods.
    assert_eq!(disputed(direct(PEER), &[&[], &[("k8s.pod.uid", "c")]]).as_deref(), all);
}

#[test]
fn addresses_of_nodes_and_hops_identify_no_pod() {
    let pods = cluster();
    pods.put(Arc::new(Pod { host_network: true, ..sample("agent", "192.168.0.1") }));
    pods.put(Arc::new(sample("mesh", "127.0.0.6")));
    let mut forwarder = sample("f", "10.0.0.3");
    forwarder.meta.key.name = "jaeger-collector-0".into();
    pods.put(Arc::new(forwarder));
    let node = direct("192.168.0.1");
    assert_eq!(attributed(&pods, node, &[&[("host.name", "n1")]]), "- node_address");
    assert_eq!(attributed(&pods, node, &[&[("container.id", "c-agent")]]), "agent by_attributes");
    let via = |via| Sender { via, ..direct(PEER) };
    for hop in [direct("10.0.0.3"), direct("127.0.0.6"), via(Via::Forwarded), via(Via::Collector), via(Via::Proxy)] {
        assert_eq!(attributed(&pods, hop, &[&[]]), "- forwarded", "{hop:?}");
    }
}

#[tokio::test]
async fn nothing_is_added_without_kubernetes_or_to_an_invalid_request() {
    assert!(Attributor::new(PodIndex::default(), 0).attribute(direct(PEER), 1, |_| ()).await.is_none());
    for bytes in [&b"\xff"[..], b"\x0a\x05\x0a\x03\x0a\x01\xff", b"\x0a\xff", b"\x08\x01"] {
        PodFinder::run(&cluster(), direct(PEER), None, false, &|finder| metadata(finder, Signal::Traces, bytes));
    }
}

const NEW: &str = "10.0.0.9";
const BUDGET: u64 = 1 << 20;
/// The kubelet reports a pod this late. The tests pause tokio's clock, so their sleeps take no real time.
const REPORT_DELAY: Duration = Duration::from_secs(1);

/// Sends one resource, and returns its pod's uid, the seconds that this took, and the result of its wait.
async fn send(attributor: &Attributor, peer: &str, resource: &[(&str, &str)]) -> (String, u64, Option<PodWait>) {
    let start = Instant::now();
    let (uid, counts) = attributor.attribute(direct(peer), 100_000, |finder| uids(finder, &[resource])).await.unwrap();
    (uid, start.elapsed().as_secs(), counts.wait)
}

fn report_later(pods: &PodIndex, pod: Pod) {
    let pods = pods.clone();
    tokio::spawn(async move {
        tokio::time::sleep(REPORT_DELAY).await;
        pods.put(Arc::new(pod));
    });
}

fn found(uid: &str) -> (String, u64, Option<PodWait>) {
    (uid.to_owned(), REPORT_DELAY.as_secs(), Some(PodWait::Found))
}

#[tokio::test(start_paused = true)]
async fn the_first_request_of_a_pod_waits_for_its_address() {
    for phase in ["Running", "Succeeded"] {
        let pods = cluster();
        let attributor = Attributor::new(pods.clone(), BUDGET);
        pods.put(Arc::new(sample("stuck", "")));
        pods.put(Arc::new(sample("new", "")));
        report_later(&pods, Pod { phase: phase.into(), ..sample("new", NEW) });
        assert_eq!(send(&attributor, NEW, &[]).await, found("new"), "{phase}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_reuses_an_address_does_not_get_the_names_of_the_ended_one() {
    for pause in [Duration::ZERO, pods::ENDED_GRACE] {
        let pods = cluster();
        let attributor = Attributor::new(pods.clone(), BUDGET);
        pods.put(Arc::new(Pod { phase: "Succeeded".into(), ..sample("a", PEER) }));
        tokio::time::sleep(pause).await;
        assert_eq!(send(&attributor, PEER, &[]).await.0, if pause.is_zero() { "a" } else { "-" });
        pods.put(Arc::new(sample("second", "")));
        report_later(&pods, sample("second", PEER));
        assert_eq!(send(&attributor, PEER, &[]).await, found("second"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_waits_for_a_stated_address_and_for_a_restarted_container() {
    let pods = cluster();
    let attributor = Attributor::new(pods.clone(), BUDGET);
    let mut restarted = sample("a", PEER);
    restarted.containers[0].id = "containerd://again".into();
    report_later(&pods, restarted);
    assert_eq!(send(&attributor, PEER, &[("container.id", "again")]).await, found("a"));
    pods.put(Arc::new(sample("new", "")));
    let stated = [("k8s.pod.ip", NEW), ("k8s.pod.uid", "new")];
    assert_eq!(send(&attributor, "127.0.0.6", &stated).await, ("new".into(), 0, None));
    report_later(&pods, sample("new", NEW));
    assert_eq!(send(&attributor, "127.0.0.6", &stated[..1]).await, found("new"));
}

#[tokio::test(start_paused = true)]
async fn a_sender_that_is_not_a_pod_waits_once() {
    let pods = cluster();
    let attributor = Attributor::new(pods.clone(), BUDGET);
    let at_once = ("-".to_owned(), 0, None);
    assert_eq!(send(&attributor, NEW, &[]).await, at_once, "no pod is starting");
    pods.put(Arc::new(Pod { host_ip: Some([192, 168, 0, 1].into()), ..sample("stuck", "") }));
    assert_eq!(send(&attributor, NEW, &[]).await, ("-".into(), 2, Some(PodWait::NotFound)));
    for peer in [NEW, "192.168.0.1", "203.0.113.1", "127.0.0.6"] {
        assert_eq!(send(&attributor, peer, &[]).await, at_once, "{peer}");
    }
    pods.watched(false);
    assert_eq!(send(&attributor, "10.0.0.10", &[]).await, at_once, "the watch is down");
}

#[tokio::test(start_paused = true)]
async fn waiting_requests_hold_an_eighth_of_the_budget_at_most() {
    let pods = cluster();
    let attributor = Attributor::new(pods.clone(), BUDGET);
    pods.put(Arc::new(sample("new", "")));
    report_later(&pods, sample("new", NEW));
    let both = tokio::join!(biased; send(&attributor, NEW, &[]), send(&attributor, NEW, &[]));
    assert_eq!(both, (found("new"), ("-".into(), 0, Some(PodWait::NoMemory))));
}

#[tokio::test(start_paused = true)]
async fn startup_waits_for_the_first_pod_list_with_a_timeout() {
    let silent = PodIndex::default();
    silent.listed().await; // No list is expected.
    silent.expect();
    silent.listed().await; // No list arrives.
    assert!(!silent.is_expected());
    let unwatched = PodIndex::default();
    unwatched.expect();
    unwatched.watched(false);
    assert!(!unwatched.is_expected(), "without a watch there is no wait");
    let pods = PodIndex::default();
    pods.expect();
    let late = pods.clone();
    let list = tokio::spawn(async move {
        tokio::task::yield_now().await;
        late.replace_all(vec![Arc::new(sample("a", PEER))]);
    });
    tokio::time::timeout(Duration::from_secs(1), pods.listed()).await.expect("timed out waiting for the pod list");
    assert_eq!(attributed(&pods, direct(PEER), &[&[]]), "a by_address");
    list.await.unwrap();
}
