//! Tests that the default root of pods is read only while the gateway wants it.

use crate::common::{FakeGateway, Node, Reader, append};
use crate::pod_log::compressed::records;
use probe::pod_log::{Options, SetOptions, StartAt};
use std::fs;

fn on_request(node: &Node) -> Options {
    Options { pods_on_request: true, ..node.options() }
}

/// Waits until a new plain file has been read, which shows that the roots have been scanned.
fn until_scanned(node: &Node, gateway: &FakeGateway, name: &str) {
    let path = node.path(&format!("plain/{name}.log"));
    append(&path, &format!("{name}\n"));
    gateway.until_text(&path.display().to_string(), &format!("{name}\n"));
}

#[test]
fn pods_are_closed_while_they_are_not_wanted_and_continue_without_loss_or_repeats() {
    let node = Node::new();
    let gateway = FakeGateway::new().manual_ack();
    let live = node.container().join("0.log");
    append(&live, &records(0..2));
    let reader = Reader::start(&gateway, &on_request(&node));
    until_scanned(&node, &gateway, "first");
    gateway.until("only the plain file is open", |held| held.status.log.files_open == 1);
    assert_eq!(gateway.with(|held| held.opened().count()), 1);

    gateway.set_wants_pods(true);
    gateway.until_text(&node.shown("0.log"), &records(0..2));
    gateway.until("both files are open", |held| held.status.log.files_open == 2);

    gateway.set_wants_pods(false);
    gateway.until("the pod's file is closed", |held| held.status.log.files_open == 1);
    append(&live, &records(2..4));
    fs::rename(&live, node.container().join("0.log.20260101-000000")).expect("rename the file");
    append(&live, &records(4..6));
    until_scanned(&node, &gateway, "second");
    assert_eq!(gateway.text(&node.shown("0.log")), records(0..2));

    gateway.set_wants_pods(true);
    gateway.until_text(&node.shown("0.log"), &records(0..6));
    reader.stop();
    gateway.with(|held| assert!(held.trimmed == 0 && held.status.log_dropped.is_empty(), "{:?}", held.status));
}

#[test]
fn the_end_at_which_pods_start_is_the_one_when_they_are_first_wanted() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let live = node.container().join("0.log");
    let set = SetOptions { start_at: StartAt::End, ..SetOptions::default() };
    let options = Options { sets: [("pods".into(), set)].into(), ..on_request(&node) };
    append(&live, &records(0..1));
    let reader = Reader::start(&gateway, &options);
    until_scanned(&node, &gateway, "first");
    append(&live, &records(1..2));

    gateway.set_wants_pods(true);
    gateway.until_dropped("start_at", records(0..2).len() as u64);
    reader.stop();

    // A restart begins without pods, and must not take that for a reason to skip again.
    append(&live, &records(2..3));
    let gateway = gateway.reconnect();
    let reader = Reader::start(&gateway, &options);
    until_scanned(&node, &gateway, "second");
    gateway.set_wants_pods(true);
    gateway.until_text(&node.shown("0.log"), &records(2..3));
    reader.stop();
}
