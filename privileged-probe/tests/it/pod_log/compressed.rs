//! Tests rotated files that `gzip` compresses before, while or after they are read.

use crate::common::{FakeGateway, Node, Reader, append};
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) fn records(numbers: Range<u32>) -> String {
    numbers.map(|n| format!("2026-01-01T00:00:00.{n:09}Z stdout F order {}\n", n.wrapping_mul(2_654_435_761))).collect()
}

/// Renames a file by appending `suffix`, and compresses it.
pub(crate) fn rotate(live: &Path, suffix: &str) -> PathBuf {
    let rotated = format!("{}.{suffix}", live.display());
    fs::rename(live, &rotated).expect("rename the file");
    assert!(Command::new("gzip").arg(&rotated).status().expect("run the command").success());
    (rotated + ".gz").into()
}

#[test]
fn files_that_were_compressed_while_the_probe_was_stopped_are_resumed_in_order() {
    for keeps_positions in [true, false] {
        let node = Node::new();
        let gateway = FakeGateway::new();
        let live = node.container().join("0.log");
        append(&live, &records(0..500));
        let reader = Reader::start(&gateway, &node.options());
        gateway.until_all(&records(0..500));
        reader.stop();

        append(&live, &records(500..20_000));
        rotate(&live, "20260101-000000");
        append(&live, &records(20_000..20_050));
        rotate(&live, "20260101-000010");
        append(&node.container().join("0.log.20260101-000020.tmp"), "an unfinished archive\n");
        append(&live, &records(20_050..20_060));
        if !keeps_positions {
            fs::remove_file(node.path("state/positions")).expect("remove the file");
        }
        let gateway = gateway.reconnect();
        let reader = Reader::start(&gateway, &node.options());
        gateway.until_all(&records(0..20_060));
        reader.stop();
        assert_eq!(gateway.with(|held| held.trimmed == 0), keeps_positions);
    }
}

#[test]
fn a_file_that_was_read_is_not_read_again_once_it_is_compressed() {
    let node = Node::new();
    let mut gateway = FakeGateway::new();
    let live = node.container().join("0.log");
    for round in 0..3 {
        append(&live, &records(round * 10..round * 10 + 10));
        let reader = Reader::start(&gateway, &node.options());
        gateway.until_all(&records(0..round * 10 + 10));
        reader.stop();
        rotate(&live, &format!("20260101-00000{round}"));
        gateway = gateway.reconnect();
    }
    assert_eq!(gateway.with(|held| held.trimmed), 0);
}

#[test]
#[ignore = "slow"]
fn a_truncated_archive_gives_its_readable_part_and_is_reported() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let live = node.container().join("0.log");
    append(&live, &records(0..10_000));
    let archive = fs::File::options().write(true).open(rotate(&live, "20260101-000000")).expect("open the file");
    archive.set_len(archive.metadata().expect("read the file's metadata").len() / 2).expect("set the file's length");
    append(&live, &records(10_000..10_001));
    let reader = Reader::start(&gateway, &node.options());
    gateway.until_text(&node.shown("0.log"), &records(10_000..10_001));
    reader.stop();
    let name = node.shown("0.log.20260101-000000.gz");
    let read = gateway.text(&name);
    assert!(read.starts_with(&records(0..4_500)) && records(0..10_000).starts_with(&read));
    assert_eq!(gateway.with(|held| held.closed()), [(name, ipc::DAMAGED.to_owned())]);
}

#[test]
fn an_archive_of_logrotate_continues_where_its_plain_file_was_left() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let live = node.path("plain/app.log");
    let options = node.options_for("plain/app.log*");
    append(&live, "one\ntwo\n");
    let reader = Reader::start(&gateway, &options);
    gateway.until_all("one\ntwo\n");
    reader.stop();
    append(&live, "three\n");
    rotate(&live, "1");
    append(&node.path("plain/app.log.2.xz"), "not text\n");
    let gateway = gateway.reconnect();
    let reader = Reader::start(&gateway, &options);
    gateway.until_all("one\ntwo\nthree\n");
    gateway.until_refused("compression", 1);
    reader.stop();
}

#[test]
fn a_new_file_that_is_compressed_after_a_kill_is_recognised_and_its_successor_is_not_mistaken_for_it() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let live = node.path("plain/app.log");
    let positions = node.path("state/positions");
    let options = node.options_for("plain/app.log*");
    let saved = gateway.copy_at_first_bytes(&positions);
    let reader = Reader::start(&gateway, &options);
    gateway.until("the first status", |held| held.has_status);
    append(&live, "header\none\n");
    gateway.until_all("header\none\n");
    reader.stop();
    fs::rename(saved, &positions).expect("the positions should be saved before the first bytes are sent");
    rotate(&live, "1");
    append(&live, "header\ntwo\n");
    let gateway = gateway.reconnect();
    let reader = Reader::start(&gateway, &options);
    gateway.until("both files", |held| held.trimmed == 11 && held.all() == "header\none\nheader\ntwo\n");
    reader.stop();
}
