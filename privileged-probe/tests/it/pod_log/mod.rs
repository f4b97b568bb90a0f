//! Tests log files that are rotated, truncated, deleted and replaced while the reader is running or stopped.

mod backlog;
mod compressed;
mod containers;
mod docker;
mod kept;
mod on_request;
mod plain_files;
mod selection;
mod shares;
mod vanished;
mod writers;

use crate::common::{Event, FakeGateway, Node, Reader, append};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

#[test]
fn lines_are_read_as_they_are_written_and_half_a_line_waits() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let file = node.container().join("0.log");
    append(&file, "one\ntw");
    let reader = Reader::start(&gateway, &node.options());
    gateway.until_text(&node.shown("0.log"), "one\n");
    append(&file, "o\nthree\n");
    gateway.until_text(&node.shown("0.log"), "one\ntwo\nthree\n");
    append(&node.path("plain/a.log"), "plain\n");
    append(&node.path("plain/a.txt"), "not asked for\n");
    gateway.until_text(&node.path("plain/a.log").display().to_string(), "plain\n");
    reader.stop();
    gateway.with(|held| {
        let roots: Vec<&str> = held.opened().map(|o| crate::common::root_name(&o.root)).collect();
        assert_eq!(roots, ["pods", "sys"]);
    });
}

#[test]
fn two_rotations_between_two_scans_lose_nothing_and_keep_the_order() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let live = node.container().join("0.log");
    append(&live, "a1\n");
    let reader = Reader::start(&gateway, &node.options());
    gateway.until_text(&node.shown("0.log"), "a1\n");
    reader.stop();
    // The files change while the probe is stopped.
    append(&live, "a2\n");
    fs::rename(&live, node.container().join("0.log.20260101-000000")).expect("rename the file");
    append(&live, "b1\n");
    fs::rename(&live, node.container().join("0.log.20260101-000010")).expect("rename the file");
    append(&live, "c1\n");
    let gateway = gateway.reconnect();
    let reader = Reader::start(&gateway, &node.options());
    gateway.until_all("a1\na2\nb1\nc1\n");
    reader.stop();
    gateway.with(|held| {
        assert_eq!(held.trimmed, 0);
        let reasons: Vec<String> = held.closed().into_iter().map(|(_, reason)| reason).collect();
        assert_eq!(reasons, ["rotated", "rotated"]);
    });
}

#[test]
fn a_file_that_is_removed_is_read_to_its_end_from_the_descriptor() {
    let node = Node::new();
    let gateway = FakeGateway::new().manual_ack();
    let file = node.container().join("0.log");
    append(&file, &"first\n".repeat(10));
    let reader = Reader::start(&gateway, &node.options());
    gateway.until("the first bytes", |held| !held.events.is_empty() && held.streams.values().any(|s| !s.is_empty()));
    append(&file, "last\nwithout an end");
    fs::remove_dir_all(node.path("pods").join(crate::common::POD)).expect("remove the directory");
    gateway.ack();
    gateway.until("the file to be closed", |held| held.closed().iter().any(|(_, reason)| reason == "deleted"));
    let text = gateway.text(&node.shown("0.log"));
    assert!(text.ends_with("last\nwithout an end"), "{text:?}");
    reader.stop();
}

#[test]
fn a_truncated_file_is_a_new_generation_and_begins_again() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let file = node.path("plain/a.log");
    let shown = file.display().to_string();
    append(&file, "header\none\ntwo\n");
    let reader = Reader::start(&gateway, &node.options());
    gateway.until_text(&shown, "header\none\ntwo\n");
    fs::write(&file, "header\n3\n").expect("write the file");
    gateway.until("the second generation", |held| {
        held.streams.iter().any(|((_, generation), bytes)| *generation == 1 && bytes == b"header\n3\n")
    });
    reader.stop();
    gateway.with(|held| {
        assert_eq!(held.closed(), [(shown.clone(), "truncated".to_owned())]);
        let ids: Vec<_> = held.opened().map(|o| (o.id, o.generation)).collect();
        assert_eq!((ids[0].0, ids[0].1, ids[1].1), (ids[1].0, 0, 1), "the same first line should keep the file's ID");
    });
    // Truncate the file while the probe is stopped.
    fs::write(&file, "header\n").expect("write the file");
    let gateway = gateway.reconnect();
    let reader = Reader::start(&gateway, &node.options());
    gateway.until("the third generation", |held| {
        held.streams.iter().any(|((_, generation), bytes)| *generation == 2 && bytes == b"header\n")
    });
    reader.stop();
}

#[test]
fn a_file_truncated_below_unacknowledged_bytes_is_a_new_generation() {
    let node = Node::new();
    let gateway = FakeGateway::new().manual_ack();
    let file = node.path("plain/a.log");
    append(&file, "header\none\ntwo\n");
    let reader = Reader::start(&gateway, &node.options());
    gateway.until_text(&file.display().to_string(), "header\none\ntwo\n");
    reader.stop();
    fs::write(&file, "header\n3\n").expect("write the file");
    let gateway = gateway.reconnect();
    let reader = Reader::start(&gateway, &node.options());
    gateway.until("the second generation", |held| {
        held.streams.iter().any(|((_, generation), bytes)| *generation == 1 && bytes == b"header\n3\n")
    });
    reader.stop();
}

#[test]
fn a_file_that_is_rewritten_longer_than_before_is_noticed_by_its_first_line() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let file = node.path("plain/a.log");
    append(&file, "one\n");
    let reader = Reader::start(&gateway, &node.options());
    gateway.until_text(&file.display().to_string(), "one\n");
    fs::write(&file, "another beginning\nand more\n").expect("write the file");
    gateway.until("the other stream", |held| held.streams.values().any(|s| s == b"another beginning\nand more\n"));
    reader.stop();
}

#[test]
fn a_replaced_file_is_another_file_even_with_the_same_inode() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let file = node.container().join("0.log");
    append(&file, "same\nold\n");
    let reader = Reader::start(&gateway, &node.options());
    gateway.until_text(&node.shown("0.log"), "same\nold\n");
    reader.stop();
    // No process has the file open, so ext4 reuses its inode for the next file.
    let inode =
        |path: &Path| std::os::unix::fs::MetadataExt::ino(&fs::metadata(path).expect("read the file's metadata"));
    let before = inode(&file);
    fs::remove_file(&file).expect("remove the file");
    append(&file, "same\nnew and longer\n");
    if inode(&file) != before {
        testkit::skip("a_replaced_file_with_the_same_inode", "the inode was not reused; put TMPDIR on ext4");
    }
    let gateway = gateway.reconnect();
    let reader = Reader::start(&gateway, &node.options());
    gateway
        .until("the new file from its beginning", |held| held.streams.values().any(|s| s == b"same\nnew and longer\n"));
    reader.stop();
}

#[test]
fn lost_positions_neither_lose_nor_duplicate_lines() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let file = node.container().join("0.log");
    append(&file, "one\ntwo\n");
    let reader = Reader::start(&gateway, &node.options());
    gateway.until_text(&node.shown("0.log"), "one\ntwo\n");
    reader.stop();
    fs::remove_file(node.path("state/positions")).expect("remove the file");
    append(&file, "three\n");
    fs::rename(&file, node.container().join("0.log.20260101-000000")).expect("rename the file");
    append(&file, "four\n");
    let gateway = gateway.reconnect();
    let reader = Reader::start(&gateway, &node.options());
    gateway.until_text(&node.shown("0.log"), "one\ntwo\nthree\nfour\n");
    reader.stop();
    gateway.with(|held| assert_eq!(held.trimmed, 8, "the renamed file should be recognised"));
}

#[test]
fn reading_stops_without_acknowledgements_and_continues_with_them() {
    let node = Node::new();
    let gateway = FakeGateway::new().manual_ack();
    let line = "x".repeat(999) + "\n";
    append(&node.container().join("0.log"), &line.repeat(12_000));
    append(&node.container().join("1.log"), "quiet\n");
    let reader = Reader::start(&gateway, &node.options());
    let bytes = |held: &crate::common::Received| held.streams.values().map(Vec::len).sum::<usize>();
    gateway.until("a full outbox", |held| bytes(held) > 3 << 20);
    // Wait for the next status, which is updated once per second.
    let read = gateway.with(|held| held.status.log.read);
    gateway.until("another status", |held| held.status.log.read >= read && held.status.log.files_open == 2);
    assert!(gateway.with(bytes) <= 4 << 20, "{}", gateway.with(bytes));
    while gateway.with(bytes) < 12_000_006 {
        let before = gateway.with(bytes);
        gateway.ack();
        gateway.until("more bytes", |held| bytes(held) > before || bytes(held) == 12_000_006);
    }
    reader.stop();
}

#[test]
fn a_busy_pod_does_not_keep_a_quiet_one_waiting() {
    let node = Node::new();
    let gateway = FakeGateway::new().manual_ack();
    append(&node.container().join("0.log"), &"loud\n".repeat(2_000_000));
    for i in 0..20 {
        let dir = node.path("pods").join(format!("a_b{i}_0d1c2b3a-0000-4000-8000-00000000abcd/c"));
        fs::create_dir_all(&dir).expect("create the directory");
        append(&dir.join("0.log"), "quiet\n");
    }
    let reader = Reader::start(&gateway, &node.options());
    let quiet = |held: &crate::common::Received| held.streams.values().filter(|s| &s[..] == b"quiet\n").count();
    gateway.until("all quiet pods, before the first acknowledgement", |held| quiet(held) == 20);
    let loud = gateway.with(|held| held.streams.values().map(Vec::len).max());
    assert!(loud < Some(4 << 20), "{loud:?}");
    reader.stop();
}

#[test]
fn a_line_of_any_length_arrives_whole_in_pieces() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let text = "a".repeat(700_000) + "\n" + &"b".repeat(3_000_000) + "\nshort\n";
    append(&node.container().join("0.log"), &text);
    let reader = Reader::start(&gateway, &node.options());
    gateway.until_text(&node.shown("0.log"), &text);
    reader.stop();
    gateway.with(|held| {
        let chunks: Vec<usize> = held
            .events
            .iter()
            .filter_map(|e| if let Event::Bytes { bytes, .. } = e { Some(bytes.len()) } else { None })
            .collect();
        assert_eq!(chunks[0], 700_001, "a line of up to 1 MiB should not be split: {chunks:?}");
    });
}

#[test]
fn names_of_any_bytes_arrive_unchanged() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let name: &[u8] = b"a_b\nc\"}_\xff\xfe..\\x41";
    let dir = node.path("pods").join(std::ffi::OsStr::from_bytes(name)).join("c\nd");
    fs::create_dir_all(&dir).expect("create the directory");
    append(&dir.join("0.log"), "x\n");
    append(&dir.join("0.log\n"), "not a log\n");
    let reader = Reader::start(&gateway, &node.options());
    let expected = [name, b"/c\nd/0.log"].concat();
    gateway.until("the file", |held| held.opened().any(|o| o.path == expected) && held.streams.len() == 1);
    reader.stop();
}

#[test]
fn a_restart_does_not_announce_finished_files() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    append(&node.container().join("0.log.20260101-000000"), "old\n");
    append(&node.container().join("0.log"), "live\n");
    let reader = Reader::start(&gateway, &node.options());
    gateway.until("both files", |held| held.streams.values().filter(|s| !s.is_empty()).count() == 2);
    reader.stop();
    let again = gateway.reconnect();
    let events = again.with(|held| held.events.len());
    let reader = Reader::start(&again, &node.options());
    append(&node.container().join("0.log"), "more\n");
    again.until("the new line", |held| held.streams.values().any(|s| s == b"live\nmore\n"));
    reader.stop();
    again.with(|held| assert_eq!(held.events[events..].iter().filter(|e| matches!(e, Event::Opened(_))).count(), 1));
}

#[test]
fn the_lines_that_replace_the_end_of_a_containers_log_after_a_power_cut_arrive() {
    let node = Node::new();
    let (log, positions) = (node.container().join("0.log"), node.path("state/positions"));
    let mut gateway = FakeGateway::new();
    let mut run_until = |line: &str| {
        append(&log, line);
        let reader = Reader::start(&gateway, &node.options());
        gateway.until(line, |held| held.all().contains(line));
        reader.stop();
        gateway = gateway.reconnect();
    };
    run_until("synced\n");
    let saved = fs::read(&positions).expect("read the positions");
    run_until("old\n");

    fs::write(&positions, saved).expect("restore the positions");
    fs::write(node.path("state/sent-tails"), "").expect("write the file");
    fs::write(&log, "synced\n").expect("restore the log");
    run_until("new\n");
}
