//! Tests the directories of Docker and Podman on a plain host.

use crate::common::{FakeGateway, Node, Reader, append};
use crate::pod_log::docker::{records, rotate};
use probe::pod_log::{ContainerRoot, Options};
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};

fn options(node: &Node) -> Options {
    fs::create_dir_all(node.path("containers")).expect("create the directory");
    Options { containers: vec![ContainerRoot::new(node.path("containers"))], ..node.options() }
}

/// Creates the directory of a container whose ID repeats `digit`, and returns the path of its live file.
fn docker_container(node: &Node, digit: &str) -> PathBuf {
    let id = digit.repeat(64);
    fs::create_dir_all(node.path("containers").join(&id)).expect("create the directory");
    node.path("containers").join(format!("{id}/{id}-json.log"))
}

/// Replaces a file atomically, as both runtimes do.
fn replace(path: &Path, content: &Value) {
    fs::write(path.with_extension("tmp"), content.to_string()).expect("write the file");
    fs::rename(path.with_extension("tmp"), path).expect("rename the file");
}

fn set_name(live: &Path, name: &str) {
    replace(&live.with_file_name("config.v2.json"), &json!({ "Name": format!("/{name}"), "Config": {} }));
}

/// Returns the container's name in each announcement, without repetitions.
fn names(gateway: &FakeGateway) -> Vec<String> {
    let mut names = Vec::new();
    gateway.with(|held| {
        for container in held.opened().filter_map(|opened| opened.container.as_ref()) {
            names.push(serde_json::from_str::<ipc::ContainerDetails>(&container.details).unwrap_or_default().name);
        }
    });
    names.dedup();
    names
}

#[test]
fn a_later_container_is_read_in_order_through_rotations_a_rename_and_its_removal() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let reader = Reader::start(&gateway, &options(&node));
    let live = docker_container(&node, "a");
    set_name(&live, "web");
    append(&live, &records(0..1));
    gateway.until_all(&records(0..1));
    set_name(&live, "shop");
    append(&live, &records(1..2));
    gateway.until_all(&records(0..2));
    assert_eq!(names(&gateway), ["web", "shop"]);
    for number in 2..5 {
        rotate(&live, ".gz");
        append(&live, &records(number..number + 1));
    }
    gateway.until_all(&records(0..5));
    fs::remove_file(live.with_file_name("config.v2.json")).expect("remove the file");
    append(&live, &records(5..6));
    fs::remove_dir_all(live.parent().expect("the file has a directory")).expect("remove the directory");
    gateway.until_all(&records(0..6));
    reader.stop();
    assert_eq!(names(&gateway), ["web", "shop"]);
}

#[test]
fn a_container_with_invalid_metadata_is_read_and_gets_its_name_later() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let live = docker_container(&node, "b");
    append(&live.with_file_name("config.v2.json"), "{\"Name\":");
    append(&live, &records(0..1));
    let reader = Reader::start(&gateway, &options(&node));
    gateway.until_all(&records(0..1));
    set_name(&live, "web");
    append(&live, &records(1..2));
    gateway.until_all(&records(0..2));
    reader.stop();
    assert_eq!(names(&gateway), ["", "web"]);
}

#[test]
fn a_podman_container_is_named_by_either_list_of_the_store() {
    for list in ["containers.json", "volatile-containers.json"] {
        let node = Node::new();
        let gateway = FakeGateway::new();
        let id = "c".repeat(64);
        let options = options(&node);
        let dir = node.path("containers").join(&id).join("userdata");
        fs::create_dir_all(&dir).expect("create the directory");
        replace(&node.path("containers/containers.json"), &json!([]));
        replace(&node.path("containers").join(list), &json!([{ "id": id, "names": ["db"] }]));
        append(&dir.join("config.json"), "not a log\n");
        let line = "2026-03-01T10:00:00.000000001+01:00 stdout F ready\n";
        append(&dir.join("ctr.log"), line);
        let reader = Reader::start(&gateway, &options);
        gateway.until_all(line);
        reader.stop();
        assert_eq!(names(&gateway), ["db"]);
    }
}
