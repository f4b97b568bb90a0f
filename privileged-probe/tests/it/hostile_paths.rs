//! Tests that paths which lead outside their root or would block the reader are refused, each with its own reason.

use crate::common::{FakeGateway, Node, Reader, append};
use nix::sys::stat::{Mode, SFlag, mknod};
use nix::unistd::mkfifo;
use std::fs;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixListener;

const SECRET: &str = "root:secret\n";

fn nothing_leaks(gateway: &FakeGateway) {
    gateway.with(|held| {
        for stream in held.streams.values() {
            assert!(!stream.windows(6).any(|w| w == b"secret"), "the secret was sent to the gateway");
        }
    });
}

#[test]
fn anything_but_a_regular_file_is_refused_with_its_reason() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let secret = node.path("secret");
    append(&secret, SECRET);
    let dir = node.container();
    symlink(&secret, dir.join("1.log")).expect("create the symlink");
    symlink("../../../secret", dir.join("2.log")).expect("create the symlink");
    symlink("/proc/self/fd/0", dir.join("3.log")).expect("create the symlink");
    symlink("0.log", dir.join("4.log")).expect("create the symlink");
    symlink("nowhere", dir.join("5.log")).expect("create the symlink");
    mkfifo(&dir.join("6.log"), Mode::S_IRUSR).expect("create the FIFO");
    let _listener = UnixListener::bind(dir.join("7.log")).expect("bind the socket");
    fs::create_dir(dir.join("8.log")).expect("create the directory");
    let elsewhere = node.path("elsewhere");
    fs::create_dir_all(elsewhere.join("c")).expect("create the directory");
    append(&elsewhere.join("c/0.log"), SECRET);
    symlink(&elsewhere, node.path("pods/linked-pod")).expect("create the symlink");
    symlink(elsewhere.join("c"), node.path("pods").join(crate::common::POD).join("linked"))
        .expect("create the symlink");
    let devices = match mknod(&dir.join("10.log"), SFlag::S_IFCHR, Mode::S_IRUSR, nix::sys::stat::makedev(1, 5)) {
        Ok(()) => 1,
        Err(e) => {
            testkit::skip(
                "a device as a log file",
                &format!("mknod failed: {e}; run the tests as root with CAP_MKNOD"),
            );
            0
        }
    };
    append(&dir.join("0.log"), "honest\n");
    let reader = Reader::start(&gateway, &node.options());
    gateway.until_text(&node.shown("0.log"), "honest\n");
    for (reason, count) in [("link", 7), ("fifo", 1), ("socket", 1), ("directory", 1)] {
        gateway.until_refused(reason, count);
    }
    if devices > 0 {
        gateway.until_refused("device", devices);
    }
    reader.stop();
    nothing_leaks(&gateway);
    gateway.with(|held| assert_eq!(held.opened().count(), 1));
}

/// AKS gives the log of every system pod a second name, which outlives the pod.
#[test]
fn the_log_of_a_pod_is_read_to_its_end_although_it_has_another_hard_link() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let log = node.container().join("0.log");
    append(&log, "one\n");
    fs::hard_link(&log, node.path("second-name")).expect("create the hard link");
    let reader = Reader::start(&gateway, &node.options());
    gateway.until_text(&node.shown("0.log"), "one\n");

    append(&log, "two\n");
    fs::remove_file(&log).expect("delete the file");
    gateway.until_text(&node.shown("0.log"), "one\ntwo\n");
    reader.stop();
}

#[test]
fn plain_files_are_opened_beneath_the_fixed_directory_of_their_pattern() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    append(&node.path("secret"), SECRET);
    let plain = node.path("plain");
    symlink(node.path("secret"), plain.join("a.log")).expect("create the symlink");
    mkfifo(&plain.join("b.log"), Mode::S_IRUSR).expect("create the FIFO");
    fs::create_dir(plain.join("c.log")).expect("create the directory");
    append(&plain.join("d.log"), "honest\n");
    let reader = Reader::start(&gateway, &node.options());
    gateway.until_text(&plain.join("d.log").display().to_string(), "honest\n");
    gateway.until_refused("link", 1);
    gateway.until_refused("fifo", 1);
    reader.stop();
    nothing_leaks(&gateway);
    assert_eq!(gateway.refused("directory"), 0, "a directory that matches a pattern should not count as refused");
}

#[test]
fn a_directory_swapped_for_a_symlink_is_not_followed() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let elsewhere = node.path("elsewhere");
    fs::create_dir_all(elsewhere.join("web")).expect("create the directory");
    append(&elsewhere.join("web/0.log"), SECRET);
    append(&node.container().join("0.log"), "honest\n");
    let reader = Reader::start(&gateway, &node.options());
    let pod = node.path("pods").join(crate::common::POD);
    for _ in 0..300 {
        fs::rename(&pod, node.path("aside")).expect("rename the file");
        symlink(&elsewhere, &pod).expect("create the symlink");
        fs::remove_file(&pod).expect("remove the file");
        fs::rename(node.path("aside"), &pod).expect("rename the file");
    }
    append(&node.container().join("0.log"), "still here\n");
    gateway.until("the regular file", |held| held.streams.values().any(|s| s.ends_with(b"still here\n")));
    reader.stop();
    nothing_leaks(&gateway);
}

#[test]
#[ignore = "slow"]
fn directories_beyond_the_limit_are_refused_and_counted() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    append(&node.container().join("0.log"), "honest\n");
    for i in 0..66_000 {
        fs::create_dir(node.path("pods").join(format!("zz-{i}"))).expect("create the directory");
    }
    let reader = Reader::start(&gateway, &node.options());
    gateway.until("the refusal", |held| held.status.files_refused.iter().any(|count| count.name == "too_many"));
    reader.stop();
}
