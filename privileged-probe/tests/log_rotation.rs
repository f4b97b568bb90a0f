//! Tests that every line arrives once, complete and in order, when a simulated kubelet writes logs, the probe's code
//! reads them and the gateway's code joins them.
//!
//! The writer, `kubelet.py`, is independent of the reader. It produces numbered lines, partial records, rotations (also
//! two in quick succession), restarts and deleted pods. One test also kills the reader.

mod common;

use common::{Event, FakeGateway, Node, Reader};
use model::chunk::join::{FileChunk, LineAssembler};
use model::envelope::FileRef;
use std::collections::BTreeMap;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Starts the writer. If python3 is missing, prints SKIP and returns `None`.
fn writer(node: &Node, seconds: u32, seed: u32, rotate_bytes: &str, flags: &[&str]) -> Option<Child> {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/kubelet.py");
    let args = [&node.path("pods").display().to_string(), &seconds.to_string(), &seed.to_string(), rotate_bytes];
    match Command::new("python3").arg(script).args(args).args(flags).stdout(Stdio::piped()).spawn() {
        Ok(child) => Some(child),
        Err(e) => {
            println!("SKIP kubelet: cannot start python3 ({e}): apt-get install python3");
            None
        }
    }
}

/// Joins the chunks into lines as the gateway does, and returns the line numbers of each writer.
fn lines(events: &[Event]) -> BTreeMap<String, Vec<u64>> {
    let mut assembler = LineAssembler::new(1 << 20, 64 << 20);
    let mut out: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    let mut paths = BTreeMap::new();
    // The events of each container, for the failure message.
    let mut history: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (seq, event) in events.iter().enumerate() {
        let (key, offset, raw, end) = match event {
            Event::Opened(opened) => {
                paths.insert((opened.id, opened.generation), String::from_utf8_lossy(&opened.path).into_owned());
                continue;
            }
            Event::Bytes { key, offset, bytes } => (key, *offset, &bytes[..], None),
            Event::Closed { key, end, reason } => (key, *end, &[][..], Some(reason.clone())),
        };
        let file = FileRef {
            root: "pods".into(),
            path: paths[key].clone(),
            id: key.0,
            generation: key.1,
            offset,
            end,
            ..FileRef::default()
        };
        let dir = file.path.rsplit_once('/').map_or("", |(dir, _)| dir);
        let recent = history.entry(dir.to_owned()).or_default();
        recent.push(format!(
            "{seq}: {} {:x?}/{} {offset}+{} {end:?}",
            file.path,
            &key.0[..4],
            key.1,
            raw.len(),
            end = file.end
        ));
        let piece = FileChunk { seq: seq as u64, received_at: 1, clock_id: 0, file: &file, enrichment: &[], raw };
        let mut walk = assembler.begin(&piece);
        while let Some(line) = assembler.next(&piece, &mut walk) {
            assert!(line.source.pod.is_some(), "{:?}", line.source);
            let text = String::from_utf8(line.text.into_owned()).expect("the output should be UTF-8");
            if let Some((writer_id, number)) = check(&text, line.stream.map(|s| s.name()), recent) {
                out.entry(writer_id).or_default().push(number);
            }
        }
    }
    out
}

/// Returns the writer and number of a line, or `None` for an unnumbered line. Panics if the line is corrupt.
fn check(text: &str, stream: Option<&str>, recent: &[String]) -> Option<(String, u64)> {
    if text == "between two rotations" || text == "written to the renamed file" {
        return None;
    }
    let words: Vec<&str> = text.splitn(6, ' ').collect();
    let [pod, container, restart, reported, number, rest] = words[..] else {
        let recent = recent[recent.len().saturating_sub(40)..].join("\n");
        panic!("unexpected line: {text:.100} ({} bytes, {stream:?}) after\n{recent}", text.len())
    };
    let number: u64 = number.parse().expect("parse the number");
    // This is the last line of a container that exited while writing it.
    let Some((filler, size)) = rest.rsplit_once('|').filter(|(f, s)| s.parse() == Ok(f.len())) else {
        return Some((format!("{pod}/{container}/{restart}/{reported}/torn"), number));
    };
    assert!(
        filler.as_bytes().chunks(9).all(|c| format!("{number:08}-").as_bytes().starts_with(c)),
        "{size}: {text:.200}"
    );
    assert_eq!(Some(reported), stream, "{text:.200}");
    Some((format!("{pod}/{container}/{restart}/{reported}"), number))
}

/// Asserts that the received lines match the counts that the writer reports.
fn assert_all_lines_arrive(gateway: &FakeGateway, child: Child, what: &str) {
    let out = child.wait_with_output().expect("wait for the writer");
    assert!(out.status.success(), "the writer failed");
    let written: BTreeMap<String, u64> = serde_json::from_slice(&out.stdout).expect("parse the JSON output");
    let total: u64 = written.values().sum();
    assert!(
        total > 500 && written.len() > 8,
        "the writer wrote too little: {total} lines to {} outputs",
        written.len()
    );
    let (mut events, mut last_event) = (0, Instant::now());
    loop {
        // Joining competes with the reader for CPU, so wait until no more events arrive. The result does not depend on
        // the delay.
        std::thread::sleep(Duration::from_millis(200));
        let received = gateway.with(|held| held.events.len());
        if received > events {
            (events, last_event) = (received, Instant::now());
            continue;
        }
        // Join a copy, because joining takes seconds and the reader needs the lock.
        let found = lines(&gateway.with(|held| held.events.clone()));
        let count: u64 = written.keys().filter_map(|writer_id| found.get(writer_id)).map(|n| n.len() as u64).sum();
        if count >= total || last_event.elapsed() > common::TIMEOUT {
            for (writer_id, count) in &written {
                let numbers = found.get(writer_id).cloned().unwrap_or_default();
                let expected: Vec<u64> = (0..*count).collect();
                let missing = expected.iter().filter(|n| !numbers.contains(n)).count();
                assert_eq!(
                    numbers,
                    expected,
                    "{what}: {writer_id}: {missing} missing, {} received, {count} written",
                    numbers.len()
                );
            }
            let torn = found.keys().filter(|writer_id| writer_id.ends_with("/torn")).count();
            println!("{what}: {total} lines of {} outputs, {torn} truncated by a container exit", written.len());
            break;
        }
    }
}

#[test]
fn every_line_of_a_busy_node_comes_once_whole_and_in_order() {
    let (node, gateway) = (Node::new(), FakeGateway::new());
    let Some(child) = writer(&node, 8, 1, "500000", &[]) else { return };
    let reader = Reader::start(&gateway, &node.options());
    assert_all_lines_arrive(&gateway, child, "undisturbed");
    reader.stop();
    gateway.with(|held| {
        let rotated = held.closed().iter().filter(|(_, reason)| reason == "rotated").count();
        assert!(rotated > 5, "too few rotations: {rotated}");
    });
}

#[test]
fn kills_and_lost_positions_neither_lose_nor_duplicate_lines() {
    let (node, mut gateway) = (Node::new(), FakeGateway::new());
    // Use small files, so that rotations coincide with scans.
    let Some(mut child) = writer(&node, 10, 2, "150000", &["--keep"]) else { return };
    let mut kills = 0;
    while child.try_wait().expect("poll the child process").is_none() {
        let positions = node.path("state/positions");
        let before = std::fs::read(&positions).ok();
        let reader = Reader::start(&gateway, &node.options());
        // Read briefly, so that the stop happens at an arbitrary point. No result depends on the duration.
        std::thread::sleep(Duration::from_millis(700));
        reader.stop();
        // As after `kill -9`: the positions saved at shutdown are lost.
        match before {
            Some(bytes) if kills % 4 != 3 => std::fs::write(&positions, bytes).expect("write the file"),
            _ => drop(std::fs::remove_file(&positions)),
        }
        gateway = gateway.reconnect();
        kills += 1;
    }
    assert!(kills > 3, "{kills}");
    let reader = Reader::start(&gateway, &node.options());
    assert_all_lines_arrive(&gateway, child, &format!("{kills} kills"));
    reader.stop();
    gateway.with(|held| assert!(held.trimmed > 0, "some bytes should have been read twice and trimmed"));
}
