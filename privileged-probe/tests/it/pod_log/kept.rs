//! Tests restarts while the gateway keeps the end of a file, so that the saved position lags behind what was sent.

use crate::common::{FakeGateway, Node, Reader, append};
use crate::pod_log::compressed::{records, rotate};
use ipc::KEEP_NOTHING;
use probe::pod_log::Options;
use std::fs;

/// Stops the reader, lets `meanwhile` change the files, and starts it again. Waits until `all` has arrived, and returns
/// the gateway.
fn restart(reader: Reader, options: &Options, meanwhile: impl FnOnce(), all: &str) -> FakeGateway {
    let before = reader.gateway.clone();
    reader.stop();
    meanwhile();
    let gateway = before.reconnect();
    let reader = Reader::start(&gateway, options);
    gateway.until_all(all);
    reader.stop();
    gateway
}

#[test]
fn the_kept_end_of_a_rotated_file_is_read_again_from_its_archive() {
    let node = Node::new();
    let gateway = FakeGateway::new().manual_ack();
    let live = node.container().join("0.log");
    let rotated = node.container().join("0.log.20260101-000000");
    append(&rotated, &records(0..10));
    append(&live, &records(10..12));
    let reader = Reader::start(&gateway, &node.options());
    gateway.until_all(&records(0..12));
    gateway.ack_below(|file| if file == 1 { records(0..8).len() as u64 } else { 0 });
    let compress = || {
        rotate(&rotated, "0");
        append(&live, &records(12..13));
    };
    let gateway = restart(reader, &node.options(), compress, &records(0..13));
    assert_eq!(gateway.with(|held| held.trimmed), records(8..12).len() as u64);
}

#[test]
fn the_kept_end_of_a_truncated_file_is_read_again_from_its_copy() {
    let node = Node::new();
    let gateway = FakeGateway::new().manual_ack();
    let live = node.path("plain/app.log");
    let copy = node.path("plain/app.log.1");
    let options = node.options_for("plain/app.log*");
    append(&live, "one\ntwo\n");
    let reader = Reader::start(&gateway, &options);
    gateway.until_all("one\ntwo\n");
    fs::copy(&live, &copy).expect("copy the file");
    fs::write(&live, "").expect("truncate the file");
    gateway.until("the copy", |held| held.opened().any(|opened| opened.path.ends_with(b".1")));
    gateway.ack_below(|_| 4);
    let gateway = restart(reader, &options, || append(&copy, "three\n"), "one\ntwo\nthree\n");
    assert_eq!(gateway.with(|held| held.trimmed), 4);
}

#[test]
#[ignore = "slow"]
fn a_position_follows_the_oldest_kept_bytes_and_remembers_a_line_without_a_newline() {
    // File 1 has "one\ntwo". File 2 continues the same stream after that text was sent as a line.
    for (first, second, position) in [(4, KEEP_NOTHING, 4), (KEEP_NOTHING, 7, 7)] {
        let node = Node::new();
        let gateway = FakeGateway::new().manual_ack();
        let file = node.path("plain/app.log");
        append(&file, "one\ntwo");
        let reader = Reader::start(&gateway, &node.options());
        gateway.until_all("one\ntwo");
        append(&file, "\nthree\n");
        gateway.until_all("one\ntwo\nthree\n");
        gateway.ack_below(|file| if file == 1 { first } else { second });
        let gateway = restart(reader, &node.options(), || append(&file, "four\n"), "one\ntwo\nthree\nfour\n");
        let last = gateway.with(|held| held.opened().last().map(|opened| (opened.position, opened.text.flushed_at)));
        assert_eq!(last, Some((position, Some(7))));
    }
}
