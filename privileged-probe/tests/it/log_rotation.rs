//! Tests that every line arrives once, complete and in order, when a simulated kubelet writes logs, the probe's code
//! reads them and the gateway's code joins them.
//!
//! The writer, [`Kubelet`], is independent of the reader. It produces numbered lines, partial records, rotations (also
//! two in quick succession), compressed files, restarts and deleted pods. One test also kills the reader.

use crate::common::{Event, FakeGateway, Node, Reader};
use loadgen::payload::find_id;
use loadgen::pod_logs::{Behaviour, Kubelet, Lines, Options, STREAMS, Written};
use logs::chunk::join::{FileChunk, LineAssembler};
use model::envelope::FileRef;
use std::collections::BTreeMap;
use std::time::Duration;
use testkit::eventually;

/// The timeout of waits that last for megabytes of logs.
const TIMEOUT: Duration = Duration::from_secs(180);

fn options(node: &Node, seed: u64, rotate_bytes: u64, delete_after: Option<Duration>) -> Options {
    let behaviour = Behaviour { long_lines: true, compress: true, delete_after, churn: Some(seed), split_lines: false };
    Options::new(&node.path("pods"), 6, 400, rotate_bytes, behaviour)
}

/// Waits until the gateway has this many distinct bytes, and returns their number.
fn wait_for_bytes(gateway: &FakeGateway, bytes: u64) -> u64 {
    eventually(&format!("{bytes} bytes arrive"), TIMEOUT, || {
        let received = gateway.with(|held| held.streams.values().map(|stream| stream.len() as u64).sum());
        if received >= bytes { Ok(received) } else { Err(received) }
    })
}

/// Joins the chunks into lines as the gateway does, and returns the numbers of each sender's complete lines. Panics if
/// a line is corrupt.
fn line_numbers(events: &[Event], lines: &Lines) -> BTreeMap<u32, Vec<u64>> {
    let mut assembler = LineAssembler::new(1 << 20, 64 << 20);
    let mut out = BTreeMap::<u32, Vec<u64>>::new();
    let mut expected = Vec::new();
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
            let context = || {
                let text = String::from_utf8_lossy(&line.text);
                let recent = &recent[recent.len().saturating_sub(40)..];
                format!("unexpected line: {text:.100} ({} bytes) after\n{}", text.len(), recent.join("\n"))
            };
            let (sender, number) = find_id(&line.text).unwrap_or_else(|| panic!("{}", context()));
            lines.fill(&mut expected, sender, number);
            assert!(expected.starts_with(&line.text), "{}", context());
            assert_eq!(line.stream.map(|stream| stream.name()), Some(STREAMS[sender as usize % 2]), "{}", context());
            // A container that exits while it writes a line leaves only the beginning, which the writer does not count.
            if line.text.len() == expected.len() {
                out.entry(sender).or_default().push(number);
            }
        }
    }
    out
}

fn assert_all_lines_arrive(gateway: &FakeGateway, options: &Options, written: &Written) {
    assert!(written.lines > 500 && written.senders.len() > 8, "the writer wrote too little: {written:?}");
    wait_for_bytes(gateway, written.bytes);
    let found = gateway.with(|held| line_numbers(&held.events, &Lines::new(options)));
    for (sender, count) in &written.senders {
        let numbers = found.get(sender).cloned().unwrap_or_default();
        assert_eq!(numbers, (0..*count).collect::<Vec<_>>(), "the lines of sender {sender}");
    }
}

#[test]
#[ignore = "slow"]
fn every_line_of_a_busy_node_comes_once_whole_and_in_order() {
    let node = Node::new();
    let gateway = FakeGateway::new();
    let options = options(&node, 1, 500_000, Some(Duration::from_secs(3)));
    let kubelet = Kubelet::start(options.clone());
    let reader = Reader::start(&gateway, &node.options());
    wait_for_bytes(&gateway, 50 << 20);
    eventually("a pod is deleted", TIMEOUT, || {
        gateway.with(|held| {
            let pod = |path: &[u8]| String::from_utf8_lossy(path).split('/').next().map(str::to_owned);
            held.opened().filter_map(|file| pod(&file.path)).any(|pod| !node.path("pods").join(pod).exists())
        })
    });
    assert_all_lines_arrive(&gateway, &options, &kubelet.stop());
    reader.stop();
    gateway.with(|held| {
        let rotated = held.closed().iter().filter(|(_, reason)| reason == "rotated").count();
        assert!(rotated > 5, "too few rotations: {rotated}");
    });
}

#[test]
#[ignore = "slow"]
fn kills_and_lost_positions_neither_lose_nor_duplicate_lines() {
    let node = Node::new();
    let mut gateway = FakeGateway::new();
    // Small files make rotations coincide with scans. None is deleted, because a stopped reader holds no file open.
    let options = options(&node, 2, 150_000, None);
    let kubelet = Kubelet::start(options.clone());
    let positions = node.path("state/positions");
    let mut received = 0;
    let mut saved = Vec::new();
    for round in 0..12 {
        let reader = Reader::start(&gateway, &node.options());
        received = wait_for_bytes(&gateway, received + (4 << 20));
        reader.stop();
        // The next reader finds current positions, outdated ones as after `kill -9`, or none.
        match round % 4 {
            0 => saved = std::fs::read(&positions).expect("the reader should save its positions"),
            3 => std::fs::remove_file(&positions).expect("remove the file"),
            _ => std::fs::write(&positions, &saved).expect("write the file"),
        }
        gateway = gateway.reconnect();
    }
    let reader = Reader::start(&gateway, &node.options());
    assert_all_lines_arrive(&gateway, &options, &kubelet.stop());
    reader.stop();
    gateway.with(|held| assert!(held.trimmed > 0, "some bytes should have been read twice and trimmed"));
}
