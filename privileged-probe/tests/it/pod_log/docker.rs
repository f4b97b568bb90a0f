//! Tests the links that a kubelet on Docker makes below a log root.

use crate::common::{FakeGateway, Node, Reader, append};
use probe::pod_log::Options;
use std::fs;
use std::ops::Range;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) fn records(numbers: Range<u32>) -> String {
    numbers
        .map(|n| format!("{{\"log\":\"{n}\\n\",\"stream\":\"stdout\",\"time\":\"2026-03-01T10:00:00Z\"}}\n"))
        .collect()
}

/// Creates a container's directory and the kubelet's link, and returns the path of the live file.
fn container(node: &Node) -> (PathBuf, Options) {
    let live = node.path("docker/4f2a/4f2a-json.log");
    fs::create_dir_all(node.path("docker/4f2a")).expect("create the directory");
    symlink(&live, node.container().join("0.log")).expect("create the symlink");
    (live, Options { link_roots: vec![node.path("docker")], ..node.options() })
}

/// Rotates as Docker does: every file gets the next number.
pub(crate) fn rotate(live: &Path, suffix: &str) {
    let numbered = |number: u32, suffix: &str| format!("{}.{number}{suffix}", live.display());
    for number in (1..20).rev().filter(|number| Path::new(&numbered(*number, suffix)).exists()) {
        fs::rename(numbered(number, suffix), numbered(number + 1, suffix)).expect("rename the file");
    }
    fs::rename(live, numbered(1, "")).expect("rename the file");
    append(live, "");
    if !suffix.is_empty() {
        assert!(Command::new("gzip").arg(numbered(1, "")).status().expect("run the command").success());
    }
}

#[test]
#[ignore = "slow"]
fn rotated_files_behind_a_link_are_read_once_and_in_order() {
    for suffix in ["", ".gz"] {
        let node = Node::new();
        let mut gateway = FakeGateway::new();
        let (live, options) = container(&node);
        let write = |numbers: Range<u32>| {
            for number in numbers {
                rotate(&live, suffix);
                append(&live, &records(number..number + 1));
            }
        };
        append(&live, &records(0..1));
        for (stopped, running) in [(1..11, 11..13), (13..15, 15..16)] {
            write(stopped.clone());
            let reader = Reader::start(&gateway, &options);
            gateway.until_all(&records(0..stopped.end));
            write(running.clone());
            gateway.until_all(&records(0..running.end));
            reader.stop();
            gateway = gateway.reconnect();
        }
        let prefix = node.shown("0.log");
        assert!(gateway.with(|held| held.opened().all(|opened| opened.path.starts_with(prefix.as_bytes()))));
    }
}

#[test]
fn a_link_leads_only_to_a_log_beneath_a_link_root() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let (live, options) = container(&node);
    append(&live, &records(0..1));
    append(&node.path("secret.log"), "secret\n");
    append(&node.path("docker/4f2a/config.v2.json"), "secret\n");
    symlink(node.path("secret.log"), node.path("docker/4f2a/link.log")).expect("create the symlink");
    symlink(node.path(""), node.path("docker/out")).expect("create the symlink");
    let targets = [
        "secret.log",
        "docker/../secret.log",
        "docker/4f2a/config.v2.json",
        "docker/4f2a/link.log",
        "docker/out/secret.log",
    ];
    for (number, target) in (1..).zip(targets) {
        symlink(node.path(target), node.container().join(format!("{number}.log"))).expect("create the symlink");
    }
    let reader = Reader::start(&gateway, &options);
    gateway.until_refused("link", 5);
    gateway.until_all(&records(0..1));
    reader.stop();
}
