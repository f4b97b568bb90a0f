//! Tests which files and bytes are read: patterns, exclusions, old content, binary files and holes.

use crate::common::{FakeGateway, Node, Reader, append};
use crate::pod_log::compressed::{records, rotate};
use probe::pod_log::{Exclusion, Options, SetOptions, StartAt};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, SystemTime};

const DAY: Duration = Duration::from_secs(86_400);

fn with_sets(options: Options, set: SetOptions) -> Options {
    Options { sets: [("pods".into(), set.clone()), ("sys".into(), set)].into(), ..options }
}

fn make_old(path: &Path) {
    File::open(path).and_then(|file| file.set_modified(SystemTime::now() - 2 * DAY)).expect("set the time");
}

/// Waits until exactly these lines have arrived, in any order.
fn until_lines(gateway: &FakeGateway, expected: &[&str]) {
    gateway.until("all lines", |held| expected.iter().all(|line| held.all().lines().any(|found| found == *line)));
    assert_eq!(
        gateway.with(|held| held.all().lines().count()),
        expected.len(),
        "{:.500}",
        gateway.with(|held| held.all())
    );
}

#[test]
fn patterns_reach_any_depth_and_exclusions_leave_files_out() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let write = |name: &str| {
        let path = node.path("plain").join(name);
        fs::create_dir_all(path.parent().expect("the path has a directory")).expect("create the directory");
        append(&path, &format!("{name}\n"));
    };
    let deep = "d/".repeat(33) + "deep.log";
    for path in ["syslog", "a/b/c.log", "a/debug.log", "a/tmp/d/e.log", "a/other", &deep] {
        write(path);
    }
    append(&node.container().join("0.log.20260101-000000"), "rotated\n");
    append(&node.container().join("0.log"), "live\n");
    let exclude = ["{debug,trace}*.log", "**/plain/*/tmp/**", "**/shop_*/*/*.log"];
    let exclude = exclude.map(|glob| Exclusion::parse(glob).expect("parse the pattern")).into();
    let options = with_sets(node.options_for("plain/{syslog,**/*.log}"), SetOptions { exclude, ..Default::default() });
    let reader = Reader::start(&gateway, &options);
    gateway.until_refused("too_deep", 1);
    write("new/dir/f.log");
    until_lines(&gateway, &["syslog", "a/b/c.log", "new/dir/f.log"]);
    reader.stop();
}

#[test]
fn starting_at_the_end_skips_only_what_the_first_start_found() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let app = node.path("plain/app.log");
    let pod = node.container().join("0.log");
    append(&app, "archived\n");
    let archive = rotate(&app, "2");
    append(&app, "old\nhalf a");
    append(&pod, &records(0..3));
    let skipped = fs::metadata(&archive).expect("read the file's metadata").len() + 4 + records(0..3).len() as u64;
    let set = SetOptions { start_at: StartAt::End, ..SetOptions::default() };
    let options = with_sets(node.options_for("plain/*.log*"), set);
    let reader = Reader::start(&gateway, &options);
    gateway.until("the container's file", |held| held.opened().next().is_some());
    append(&app, " line\n");
    append(&pod, "pod\n");
    append(&node.path("plain/later.log"), "later\n");
    until_lines(&gateway, &["half a line", "pod", "later"]);
    gateway.until_dropped("start_at", skipped);
    reader.stop();

    append(&app, "while stopped\n");
    rotate(&app, "1");
    append(&app, "successor\n");
    let gateway = gateway.reconnect();
    let reader = Reader::start(&gateway, &options);
    until_lines(&gateway, &["half a line", "pod", "later", "while stopped", "successor"]);
    reader.stop();
}

#[test]
fn an_old_file_is_skipped_until_it_is_written_again() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let old = node.path("plain/old.log");
    let recent = node.path("plain/recent.log");
    append(&old, "archived\n");
    let archive = rotate(&old, "1");
    append(&old, "old\nno newline");
    for path in [&old, &archive] {
        make_old(path);
    }
    append(&recent, "recent\n");
    let options = with_sets(node.options_for("plain/*.log*"), SetOptions { max_age: Some(DAY), ..Default::default() });
    let reader = Reader::start(&gateway, &options);
    gateway.until_dropped("max_age", 14 + fs::metadata(&archive).expect("read the file's metadata").len());
    until_lines(&gateway, &["recent"]);
    reader.stop();
    append(&old, "again\n");
    append(&recent, "unread\n");
    make_old(&recent);
    let gateway = gateway.reconnect();
    let reader = Reader::start(&gateway, &options);
    until_lines(&gateway, &["recent", "again", "unread"]);
    reader.stop();
}

#[test]
fn binary_files_are_refused_and_an_empty_sparse_one_costs_nothing() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let lastlog = File::create(node.path("plain/lastlog")).expect("create the file");
    lastlog.write_all_at(b"\x10\x32\x54\x66pts/0", 292_000).expect("write the data");
    lastlog.set_len(1 << 40).expect("set the file's length");
    File::create(node.path("plain/reserved")).and_then(|file| file.set_len(1 << 40)).expect("create the file");
    fs::copy("/proc/self/exe", node.path("plain/program")).expect("copy the file");
    append(&node.path("plain/text"), "text\n");
    let reader = Reader::start(&gateway, &node.options_for("plain/*"));
    gateway.until_refused("binary", 2);
    gateway.until_all("text\n");
    reader.stop();
}

#[test]
fn holes_are_skipped_and_reserved_space_is_read_when_it_is_filled() {
    const HOLE_END: u64 = 1 << 30;
    let node = Node::new();
    let gateway = FakeGateway::new();
    let file = File::create(node.path("plain/app.log")).expect("create the file");
    file.write_all_at(b"before the hole\ncut!", 0).expect("write the data");
    file.write_all_at(b"after\n", HOLE_END).expect("write the data");
    file.set_len(HOLE_END + (1 << 20)).expect("set the file's length");
    let reader = Reader::start(&gateway, &node.options());
    gateway.until_all("before the hole\ncut!after\n");
    gateway.until_dropped("hole", HOLE_END - 20);
    file.write_all_at(b"filled\n", HOLE_END + 6).expect("write the data");
    gateway.until_all("before the hole\ncut!after\nfilled\n");
    reader.stop();
}

#[test]
fn nul_bytes_in_an_archive_are_skipped() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let app = node.path("plain/app.log");
    append(&app, &format!("before the hole\n{}after\n", "\0".repeat(4 << 20)));
    rotate(&app, "1");
    let reader = Reader::start(&gateway, &node.options_for("plain/*.gz"));
    gateway.until_all("before the hole\nafter\n");
    reader.stop();
}
