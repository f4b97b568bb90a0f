//! Tests plain log files that are changed by jobs, logrotate, editors and deployments.

use crate::common::{FakeGateway, Node, Reader, append};
use std::fs;
use std::io::Write;
use std::os::unix::fs::symlink;

#[test]
fn a_file_written_again_with_the_same_first_line_is_read_from_its_beginning() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let file = node.path("plain/copy.log");
    let nights = ["start\nbox 1\n", "start\nbox 2 FAILED\nend\n", "start\nbox 3 stored\nend\n"];
    append(&file, nights[0]);
    let reader = Reader::start(&gateway, &node.options());
    gateway.until_all(nights[0]);
    fs::write(&file, nights[1]).expect("write the file");
    gateway.until_all(&nights[..2].concat());
    reader.stop();
    fs::write(&file, nights[2]).expect("write the file");
    let gateway = gateway.reconnect();
    let reader = Reader::start(&gateway, &node.options());
    gateway.until_all(&nights.concat());
    reader.stop();
}

#[test]
fn the_hole_of_a_truncated_file_is_not_read() {
    for lines in [20, 200_000] {
        let node = Node::new();
        let gateway = FakeGateway::new();
        let mut file = fs::File::create(node.path("plain/app.log")).expect("create the file");
        let old = "old order\n".repeat(lines);
        file.write_all(old.as_bytes()).expect("write the data");
        let reader = Reader::start(&gateway, &node.options());
        gateway.until_all(&old);
        file.set_len(0).expect("set the file's length");
        file.write_all(b"payment 4711 refused\n").expect("write the data");
        gateway.until_all(&(old + "payment 4711 refused\n"));
        reader.stop();
    }
}

#[test]
fn a_pattern_follows_a_directory_that_is_replaced_and_a_link_that_is_switched() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let release = |name: &str, line: &str| {
        fs::create_dir(node.path(name)).expect("create the directory");
        append(&node.path(name).join("app.log"), line);
        symlink(name, node.path("next")).expect("create the symlink");
        fs::rename(node.path("next"), node.path("current")).expect("rename the file");
    };
    release("1", "one\n");
    let reader = Reader::start(&gateway, &node.options_for("current/*.log"));
    gateway.until_all("one\n");
    release("2", "two\n");
    gateway.until_all("one\ntwo\n");
    fs::remove_dir_all(node.path("2")).expect("remove the directory");
    release("2", "three\n");
    gateway.until_all("one\ntwo\nthree\n");
    reader.stop();
}

#[test]
fn a_link_is_followed_beneath_its_own_directory_only() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    append(&node.path("plain/app.20260101"), "inside\n");
    append(&node.path("secret"), "outside\n");
    symlink("app.20260101", node.path("plain/app.log")).expect("create the symlink");
    symlink("../secret", node.path("plain/relative.log")).expect("create the symlink");
    symlink(node.path("secret"), node.path("plain/absolute.log")).expect("create the symlink");
    let reader = Reader::start(&gateway, &node.options());
    gateway.until_refused("link", 2);
    gateway.until_all("inside\n");
    reader.stop();
}

#[test]
fn quiet_text_without_a_newline_is_sent_and_the_file_is_read_further() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let file = node.path("plain/result.log");
    append(&file, "giving up");
    let reader = Reader::start(&gateway, &node.options());
    gateway.until("the end of the line", |held| held.closed().iter().any(|(_, reason)| reason == "quiet"));
    reader.stop();
    append(&file, "\nagain\n");
    let gateway = gateway.reconnect();
    let reader = Reader::start(&gateway, &node.options());
    gateway.until_all("giving up\nagain\n");
    reader.stop();
}

#[test]
fn only_the_unread_lines_of_a_copy_are_read() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let live = node.path("plain/app.log");
    let options = node.options_for("plain/app.log*");
    append(&live, "1\n2\n");
    let reader = Reader::start(&gateway, &options);
    gateway.until_all("1\n2\n");
    // Simulate copytruncate, with a line that was written just before it.
    append(&node.path("plain/app.log.1"), "1\n2\n3\n");
    fs::write(&live, "").expect("write the file");
    gateway.until_all("1\n2\n3\n");
    append(&live, "4\n");
    gateway.until_all("1\n2\n3\n4\n");
    // Replace the file as `sed -i` does.
    append(&node.path("plain/sed0001"), "4\n5\n");
    fs::rename(node.path("plain/sed0001"), &live).expect("rename the file");
    gateway.until_all("1\n2\n3\n4\n5\n");
    reader.stop();
}

#[test]
fn two_programs_that_write_the_same_lines_are_both_read() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    append(&node.path("plain/cart.log"), "started\n");
    let reader = Reader::start(&gateway, &node.options());
    gateway.until_all("started\n");
    append(&node.path("plain/checkout.log"), "started\n");
    gateway.until_all("started\nstarted\n");
    // A file that is written after a truncation is not a copy of the truncated content either.
    fs::write(node.path("plain/cart.log"), "new\n").expect("write the file");
    gateway.until_all("started\nstarted\nnew\n");
    let mut later = fs::File::create(node.path("later")).expect("create the file");
    later.write_all(b"started\n").expect("write the data");
    later.set_modified(std::time::SystemTime::now()).expect("set a precise modification time");
    fs::rename(node.path("later"), node.path("plain/stock.log")).expect("rename the file");
    gateway.until_all("started\nstarted\nnew\nstarted\n");
    reader.stop();
}

#[test]
#[ignore = "slow"]
fn more_files_than_descriptors_among_many_other_names_are_all_followed() {
    const FILES: usize = 4_500;
    let node = Node::new();
    let gateway = FakeGateway::new();
    for n in 0..17_000 {
        append(&node.path(&format!("plain/{n}.txt")), "");
    }
    let reader = Reader::start(&gateway, &node.options());
    for round in 1..=2 {
        for n in 0..FILES {
            append(&node.path(&format!("plain/{n}.log")), &format!("{n:04}\n"));
        }
        gateway.until("every line", |held| held.status.log.read == (round * FILES * 5) as u64);
        gateway.with(|held| assert_eq!(held.streams.values().filter(|bytes| bytes.len() == round * 5).count(), FILES));
    }
    reader.stop();
    gateway.with(|held| assert!(held.closed().iter().any(|(_, reason)| reason == "evicted")));
}
