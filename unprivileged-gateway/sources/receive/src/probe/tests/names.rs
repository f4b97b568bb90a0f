//! Tests the Kubernetes labels of the probe's frames.

use super::*;
use pods::chosen::sample_rule;
use pods::sample;
use std::sync::Arc;

const UID: &str = "0d1c2b3a-0000-4000-8000-00000000abcd";
const CONTAINER: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

fn names(intake_meta: &IntakeMetadata) -> String {
    intake_meta.enrichment.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
}

fn open(connection: &mut FakeConnection<'_>, file: u32, uid: &str) {
    let path = format!("shop_cart_{uid}/web/0.log").into_bytes();
    connection.emit(0, &Message::Opened(Opened { path, ..opened(file, file as u8, 0) }), b"");
}

fn pod(uid: &str) -> Arc<pods::object::Pod> {
    let mut pod = sample(uid, "10.0.0.1");
    pod.meta.labels.insert("app.kubernetes.io/name".into(), "cart".into());
    pod.containers[0].id = format!("containerd://{CONTAINER}");
    pod.into()
}

#[test]
fn lines_wait_for_a_pod_that_appears_late_and_stay_in_order() {
    let (_fixture, mut probe, gateway) = setup();
    gateway.pods.replace_all(Vec::new());
    let mut connection = probe.greet(1);
    open(&mut connection, 1, UID);
    connection.bytes(1, 1, 0, "first\n");
    connection.bytes(2, 1, 6, "second\n");
    // The window is sent after the lines, so its acknowledgement shows that the gateway has read them.
    connection.stacks(1, 1);
    assert_eq!(connection.durable(), (StreamId::Profiles, 1));
    assert!(gateway.held(Signal::Logs).is_empty());
    gateway.pods.put(pod(UID));
    connection.until(StreamId::Logs, 2);
    let held = gateway.held(Signal::Logs);
    assert_eq!(gateway.text(), "first\nsecond\n");
    let expected = "host.name=machine app=cart container_runtime=containerd k8s.node.name=n1";
    assert_eq!([names(&held[0].0), names(&held[1].0)], [expected, expected]);
    gateway.end();
}

#[test]
fn without_an_api_server_nothing_waits() {
    let (_fixture, mut probe, gateway) = setup();
    let mut connection = probe.greet(1);
    open(&mut connection, 1, UID);
    let begun = Instant::now();
    connection.bytes(1, 1, 0, "x\n");
    connection.until(StreamId::Logs, 1);
    assert!(begun.elapsed() < TIMEOUT, "the line waited for metadata although no watch runs");
    assert_eq!(names(&gateway.held(Signal::Logs)[0].0), "host.name=machine");
    gateway.end();
}

#[test]
fn stacks_are_labelled_with_their_container() {
    let (_fixture, mut probe, gateway) = setup();
    gateway.pods.put(pod(UID));
    let mut annotated = sample("other", "10.0.0.2");
    annotated.meta.annotations.insert("profiles.grafana.com/service_name".into(), "checkout".into());
    gateway.pods.put(annotated.into());
    let mut connection = probe.greet(1);
    let containers = [(CONTAINER, UID), ("restarted-since", "other"), ("ffffffffffffffff", "unknown")];
    for (seq, (container, uid)) in (1..).zip(containers) {
        let (head, table) = window(seq, 1);
        let head = Stacks { container: container.into(), pod_uid: uid.into(), ..head };
        connection.emit(seq, &Message::Stacks(head), &table.encode());
    }
    connection.until(StreamId::Profiles, 3);
    let held: Vec<String> = gateway.held(Signal::Profiles).iter().map(|(intake_meta, _)| names(intake_meta)).collect();
    let pod = format!("pod=cart-{UID}");
    assert_eq!(
        held,
        [
            format!("__name__=process_cpu service_name=ebpf/shop/web node=n1 namespace=shop {pod} container=web"),
            "__name__=process_cpu service_name=checkout node=n1 namespace=shop pod=cart-other container=web".to_owned(),
            "__name__=process_cpu service_name=ebpf/container/ffffffffffff node=n1 container_id=ffffffffffff \
             pod_uid=unknown"
                .to_owned(),
        ]
    );
    gateway.end();
}

#[test]
fn lines_and_stacks_are_stored_with_the_chosen_labels() {
    let (_fixture, mut probe, gateway) = setup();
    let rules = [sample_rule("team.name", &["pod.label.app.kubernetes.io/name"]), sample_rule("node", &["node.name"])];
    gateway.pods.chosen().set_rules(&Arc::from(rules));
    gateway.pods.put(pod(UID));
    let mut connection = probe.greet(1);
    open(&mut connection, 1, UID);
    connection.bytes(1, 1, 0, "x\n");
    connection.until(StreamId::Logs, 1);
    let (head, table) = window(1, 1);
    connection.emit(1, &Message::Stacks(Stacks { container: CONTAINER.into(), ..head }), &table.encode());
    connection.until(StreamId::Profiles, 1);
    let labels = gateway.held(Signal::Logs).remove(0).0.file.unwrap().labels;
    assert_eq!(labels, [("team.name".into(), "cart".into()), ("node".into(), "n1".to_owned())]);
    let profile = names(&gateway.held(Signal::Profiles)[0].0);
    assert!(profile.ends_with("container=web team_name=cart") && profile.matches("node=").count() == 1, "{profile}");
    gateway.end();
}
