//! Tests what the probe holds and reports while the gateway acknowledges nothing.

use super::compressed::{records, rotate};
use crate::common::{FakeGateway, Node, Reader, append};
use std::fs;
use std::time::Duration;
use testkit::eventually;

/// This many records exceed the probe's window.
const MANY: u32 = 80_000;

fn receive_all(gateway: &FakeGateway, text: &str) {
    eventually("all text", Duration::from_secs(120), || {
        gateway.ack();
        gateway.with(|held| held.all().len() >= text.len())
    });
    gateway.until_all(text);
}

#[test]
#[ignore = "slow"]
fn an_archive_replaces_its_deleted_file_and_the_backlog_counts_their_text_once() {
    for is_pod in [true, false] {
        let node = Node::new();
        let gateway = FakeGateway::new().manual_ack();
        let live = if is_pod { node.container().join("0.log") } else { node.path("plain/a.log") };
        append(&live, &records(0..MANY));
        let _reader = Reader::start(&gateway, &if is_pod { node.options() } else { node.options_for("plain/a.log*") });
        gateway.until("the first chunk", |held| !held.has_more.is_empty());

        let archive = rotate(&live, "20260101-000000");
        let total = records(0..MANY).len() as u64;
        gateway.until("the archive to take over", |held| {
            let log = held.status.log;
            held.opened().count() == 2 && (log.read + log.unread, log.unread_deleted) == (total, 0)
        });

        fs::remove_file(archive).expect("remove the file");
        gateway.until("the deleted archive", |held| held.status.log.read + held.status.log.unread_deleted == total);
        append(&live, &records(MANY..MANY + 5));
        receive_all(&gateway, &records(0..MANY + 5));
    }
}

#[test]
fn the_gateway_is_told_about_text_that_waits_for_its_turn() {
    let node = Node::new();
    let gateway = FakeGateway::new().manual_ack();
    let quiet = node.container().join("0.log");
    append(&quiet, &records(0..1));
    let _reader = Reader::start(&gateway, &node.options());
    gateway.until("the first chunk", |held| held.has_more.get(&1) == Some(&false));

    append(&node.container().join("1.log"), &records(0..MANY));
    gateway.until("the window to be full", |held| held.status.log.read > 3 << 20);
    append(&quiet, "half of a line");
    gateway.until("the notice", |held| held.has_more[&1]);

    gateway.ack();
    gateway.until("the notice to be taken back", |held| !held.has_more[&1]);
}
