//! Tests writers that pause within a line, keep a renamed file open, or end lines with a carriage return.

use crate::common::{FakeGateway, Node, Reader, Received, append};
use crate::pod_log::compressed::rotate;
use std::fs::{self, File};
use std::io::Write;

/// Starts a reader, and waits until it watches the directory of plain files.
fn watching(node: &Node, gateway: &FakeGateway, pattern: &str) -> Reader {
    append(&node.path("plain/first.log"), "\n");
    let reader = Reader::start(gateway, &node.options_for(pattern));
    gateway.until_all("\n");
    reader
}

fn shown(node: &Node, name: &str) -> String {
    node.path("plain").join(name).display().to_string()
}

fn is_closed(held: &Received, name: &str, reason: &str) -> bool {
    held.closed().iter().any(|closed| closed.0.ends_with(name) && closed.1 == reason)
}

#[test]
#[ignore = "slow"]
fn half_a_line_waits_while_its_writer_may_continue_it() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let block = "x".repeat(4096);
    append(&node.path("plain/earlier.log"), &block);
    let reader = watching(&node, &gateway, "plain/*.log");
    append(&node.path("plain/appended.log"), "an earlier run\n");
    gateway.until_all("\nan earlier run\n");
    append(&node.path("plain/appended.log"), &block);
    append(&node.path("plain/ended.log"), &block);
    let mut open = File::create(node.path("plain/open.log")).expect("create the file");
    open.write_all(b"card 4111").expect("write the data");
    // Each of these takes the usual wait, so the other files have been quiet for longer.
    for (name, all) in [("a.log", "\nan earlier run\na.log"), ("b.log", "\nan earlier run\na.logb.log")] {
        append(&node.path("plain").join(name), name);
        gateway.until_all(all);
    }
    append(&node.path("plain/appended.log"), "rest\n");
    gateway.until_text(&shown(&node, "appended.log"), &format!("an earlier run\n{block}rest\n"));
    open.write_all(b"1111\nlast words").expect("write the data");
    drop(open);
    gateway.until_text(&shown(&node, "open.log"), "card 41111111\nlast words");
    gateway.until_text(&shown(&node, "ended.log"), &block);
    assert_eq!(gateway.text(&shown(&node, "earlier.log")), "", "nothing is known about this writer");
    reader.stop();
}

#[test]
#[ignore = "slow"]
fn a_renamed_file_is_followed_while_its_writer_keeps_it() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let reader = watching(&node, &gateway, "plain/*.log");
    let [mut slow, mut buffered] = [("slow.log", "one\n"), ("buffered.log", "two\nthr")].map(|(name, text)| {
        let mut file = File::create(node.path("plain").join(name)).expect("create the file");
        file.write_all(text.as_bytes()).expect("write the data");
        gateway.until_text(&shown(&node, name), &text[..4]);
        file
    });
    for name in ["buffered.log", "slow.log"] {
        fs::rename(shown(&node, name), shown(&node, name) + ".1").expect("rename the file");
    }
    gateway.until("the end of the stream", |held| is_closed(held, "slow.log", "rotated"));
    slow.write_all(b"late\n").expect("write the data");
    gateway.until_all("\none\ntwo\nlate\n");
    buffered.write_all(b"ee").expect("write the data");
    drop(buffered);
    gateway.until_all("\none\ntwo\nlate\nthree");
    for name in ["buffered.log.1", "slow.log.1"] {
        fs::remove_file(shown(&node, name)).expect("remove the file");
    }
    gateway.until("the descriptors to be closed", |held| held.status.log.files_open == 1);
    reader.stop();
}

#[test]
#[ignore = "slow"]
fn carriage_returns_end_lines_only_in_a_file_without_line_feeds() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let device = node.path("plain/device.log");
    let bar = "step\r".repeat(1_000) + "done\n";
    append(&device, "one\rtwo\rthr");
    append(&node.path("plain/bar.log"), &(bar.clone() + "step\r"));
    let options = node.options_for("plain/*.log*");
    let reader = Reader::start(&gateway, &options);
    gateway.until_text(&shown(&node, "bar.log"), &(bar + "step\r"));
    gateway.until_text(&shown(&node, "device.log"), "one\rtwo\rthr");
    let mut writer = File::options().append(true).open(&device).expect("open the file");
    writer.write_all(b"ee\rfo").expect("write the data");
    gateway.until_text(&shown(&node, "device.log"), "one\rtwo\rthree\r");
    append(&device, &"ur\r".repeat(400));
    let all = "one\rtwo\rthree\rfo".to_owned() + &"ur\r".repeat(400);
    gateway.until_text(&shown(&node, "device.log"), &all);
    reader.stop();
    for opened in gateway.with(|held| held.opened().cloned().collect::<Vec<_>>()) {
        assert_eq!(opened.text.has_cr_line_ends, opened.path.ends_with(b"device.log"));
    }

    // The file's head has grown since it was identified, and its archive is still recognised.
    append(&device, "five\r");
    rotate(&device, "1");
    let gateway = gateway.reconnect();
    let reader = Reader::start(&gateway, &options);
    gateway.until_text(&shown(&node, "device.log"), &(all + "five\r"));
    reader.stop();
}
