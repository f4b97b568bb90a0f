//! Tests a network share that stops responding.

use crate::common::share::Share;
use crate::common::{FakeGateway, Node, Reader, append};
use probe::pod_log::{SetOptions, StartAt};

#[test]
#[ignore = "slow"]
fn a_share_that_hangs_stops_neither_other_files_nor_the_shutdown() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let Some(share) = Share::mount("a share that hangs", &node.path("plain/team share"), "far 1\n") else { return };
    // One pattern enters the share on its way, and the other begins there.
    let mut options = node.options_for("plain/**/*.log");
    options.files.push(("far".into(), node.path("plain/team share/*.txt").display().to_string()));
    let reader = Reader::start(&gateway, &options);
    gateway.until_all("far 1\n");
    share.hang();
    share.append("far 2\n");
    append(&node.path("plain/near.log"), "near 1\n");
    gateway.until_all("far 1\nnear 1\n");
    gateway.until("the refusal", |held| held.status.files_refused.iter().any(|count| count.name == "not_responding"));
    share.recover();
    gateway.until_all("far 1\nnear 1\nfar 2\n");
    assert_eq!(gateway.with(|held| held.closed()), []);
    share.hang();
    reader.stop();

    append(&node.path("plain/near.log"), "near 2\n");
    let gateway = gateway.reconnect();
    let reader = Reader::start(&gateway, &options);
    gateway.until_all("far 1\nnear 1\nfar 2\nnear 2\n");
    reader.stop();
    assert_eq!(gateway.with(|held| held.trimmed), 0, "the positions should have been saved during the hang");
}

#[test]
#[ignore = "slow"]
fn starting_at_the_end_waits_for_a_share_without_skipping_new_files_beside_it() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let Some(share) = Share::mount("a share that hangs at the start", &node.path("plain/far"), "old\n") else { return };
    let mut options = node.options_for("plain/**/*.log");
    options.sets.insert("sys".into(), SetOptions { start_at: StartAt::End, ..SetOptions::default() });
    share.stop_responding();
    let reader = Reader::start(&gateway, &options);
    gateway.until_refused("not_responding", 1);
    append(&node.path("plain/near.log"), "near\n");
    gateway.until_all("near\n");
    share.recover();
    gateway.until_dropped("start_at", 4);
    share.append("new\n");
    gateway.until_all("near\nnew\n");
    reader.stop();
}
