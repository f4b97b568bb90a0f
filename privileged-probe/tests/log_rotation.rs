//! Scenario: a simulated kubelet writes logs, the probe's code reads them and the gateway's joins them. Guarantee: every line once, whole, in order.
//!
//! The writer (`kubelet.py`) is a separate program, independent of the reader: numbered lines, pieces, rotations (two in quick succession too),
//! restarts, deleted pods. The whole path from the file to the line is tested, kills included.

mod common;

use common::{Event, FakeGateway, Node, Reader};
use model::chunk::join::{FileChunk, LineAssembler};
use model::envelope::FileRef;
use std::collections::BTreeMap;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Starts the writer. None: there is no python3, and that has been reported.
fn writer(node: &Node, seconds: u32, seed: u32, rotate_bytes: &str, flags: &[&str]) -> Option<Child> {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/kubelet.py");
    let args = [&node.path("pods").display().to_string(), &seconds.to_string(), &seed.to_string(), rotate_bytes];
    match Command::new("python3").arg(script).args(args).args(flags).stdout(Stdio::piped()).spawn() {
        Ok(child) => Some(child),
        Err(e) => {
            println!("SKIP kubelet: python3 does not start ({e}): Debian's python3");
            None
        }
    }
}

/// Lines by writer, each with its number, as the gateway would make them of the chunks.
fn lines(events: &[Event]) -> BTreeMap<String, Vec<u64>> {
    let mut joiner = LineAssembler::new(1 << 20, 64 << 20);
    let mut out: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    let mut paths = BTreeMap::new();
    // What came of each container, for a test that failed.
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
        let folder = file.path.rsplit_once('/').map_or("", |(folder, _)| folder);
        let recent = history.entry(folder.to_owned()).or_default();
        recent.push(format!(
            "{seq}: {} {:x?}/{} {offset}+{} {end:?}",
            file.path,
            &key.0[..4],
            key.1,
            raw.len(),
            end = file.end
        ));
        let piece = FileChunk { seq: seq as u64, received_at: 1, clock_id: 0, file: &file, enrichment: &[], raw };
        let mut walk = joiner.begin(&piece);
        while let Some(line) = joiner.next(&piece, &mut walk) {
            assert!(line.source.pod.is_some(), "{:?}", line.source);
            let text = String::from_utf8(line.text.into_owned()).expect("the writer writes text");
            if let Some((who, number)) = check(&text, line.stream.map(|s| s.name()), recent) {
                out.entry(who).or_default().push(number);
            }
        }
    }
    out
}

/// The writer and number of a line; panics if it is not whole. None: one of the lines without a number.
fn check(text: &str, stream: Option<&str>, recent: &[String]) -> Option<(String, u64)> {
    if text == "between two rotations" || text == "written to the renamed file" {
        return None;
    }
    let words: Vec<&str> = text.splitn(6, ' ').collect();
    let [pod, container, restart, reported, number, rest] = words[..] else {
        let recent = recent[recent.len().saturating_sub(40)..].join("\n");
        panic!("not a line of ours: {text:.100} ({} bytes, {stream:?}) after\n{recent}", text.len())
    };
    let number: u64 = number.parse().expect("a number");
    // The last line of a container that ended in the middle of it.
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

/// Compares with what the writer reports it wrote.
fn prove(gateway: &FakeGateway, child: Child, what: &str) {
    let out = child.wait_with_output().expect("the writer ends");
    assert!(out.status.success(), "the writer failed");
    let written: BTreeMap<String, u64> = serde_json::from_slice(&out.stdout).expect("its counts");
    let total: u64 = written.values().sum();
    assert!(total > 500 && written.len() > 8, "the writer had enough to do: {total} lines of {}", written.len());
    let (mut events, mut last_event) = (0, Instant::now());
    loop {
        // Joining takes the processor from the reader, so it waits until no event comes; the result does not depend on the pause.
        std::thread::sleep(Duration::from_millis(200));
        let received = gateway.with(|held| held.events.len());
        if received > events {
            (events, last_event) = (received, Instant::now());
            continue;
        }
        // Of a copy: joining takes seconds, and the reader needs the lock.
        let found = lines(&gateway.with(|held| held.events.clone()));
        let count: u64 = written.keys().filter_map(|who| found.get(who)).map(|n| n.len() as u64).sum();
        if count >= total || last_event.elapsed() > common::TIMEOUT {
            for (who, count) in &written {
                let numbers = found.get(who).cloned().unwrap_or_default();
                let expected: Vec<u64> = (0..*count).collect();
                let missing = expected.iter().filter(|n| !numbers.contains(n)).count();
                assert_eq!(
                    numbers,
                    expected,
                    "{what}: {who}: {missing} missing, {} came, {count} written",
                    numbers.len()
                );
            }
            let torn = found.keys().filter(|who| who.ends_with("/torn")).count();
            println!("{what}: {total} lines of {} outputs, {torn} cut by their container's end", written.len());
            break;
        }
    }
}

#[test]
fn every_line_of_a_busy_node_comes_once_whole_and_in_order() {
    let (node, gateway) = (Node::new(), FakeGateway::new());
    let Some(child) = writer(&node, 8, 1, "500000", &[]) else { return };
    let reader = Reader::start(&gateway, &node.options());
    prove(&gateway, child, "undisturbed");
    reader.stop();
    gateway.with(|held| {
        let rotated = held.closed().iter().filter(|(_, reason)| reason == "rotated").count();
        assert!(rotated > 5, "there were rotations: {rotated}");
    });
}

#[test]
fn a_reader_that_is_killed_and_loses_its_positions_now_and_then_loses_no_line_and_doubles_none() {
    let (node, mut gateway) = (Node::new(), FakeGateway::new());
    // Small files, so that rotations meet scans.
    let Some(mut child) = writer(&node, 10, 2, "150000", &["--keep"]) else { return };
    let mut kills = 0;
    while child.try_wait().expect("the writer can be polled").is_none() {
        let positions = node.path("state/positions");
        let before = std::fs::read(&positions).ok();
        let reader = Reader::start(&gateway, &node.options());
        // A moment of reading, so that the stop happens anywhere; no result depends on its length.
        std::thread::sleep(Duration::from_millis(700));
        reader.stop();
        // As after `kill -9`: the positions saved at shutdown are lost.
        match before {
            Some(bytes) if kills % 4 != 3 => std::fs::write(&positions, bytes).expect("put back"),
            _ => drop(std::fs::remove_file(&positions)),
        }
        gateway = gateway.reconnect();
        kills += 1;
    }
    assert!(kills > 3, "{kills}");
    let reader = Reader::start(&gateway, &node.options());
    prove(&gateway, child, &format!("{kills} kills"));
    reader.stop();
    gateway.with(|held| assert!(held.trimmed > 0, "something was read twice and trimmed"));
}
