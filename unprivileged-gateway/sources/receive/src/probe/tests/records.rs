//! Tests that the records of files with rules are stored whole and once, and that the probe keeps what is not stored.

use super::*;
use ipc::KEEP_NOTHING;
use logs::record::stored;
use std::collections::BTreeMap;
use std::sync::Arc;
use store::process::Stages;
use store::reader::file_lines::Chunk;

const UID: &str = "0d1c2b3a-0000-4000-8000-00000000abcd";
/// No record times out during a test with these rules.
const RULES: &str = "logs: { parse: { multiline: { wait: 1m } } }
process:
  - { name: noise, signal: logs, drop: { line: ^noise } }
  - { name: secret, signal: logs, redact: { line: 'key\\n\\tat \\d+' } }
";

impl Gateway {
    fn apply(&self, fixture: &TestStorage, rules: &str) {
        let file = fixture.dir.path().join("rules.yaml");
        std::fs::write(&file, format!("storage: {{ path: /unused }}\nlocal_view: {{}}\nprobe: {{}}\n{rules}"))
            .expect("the rules are written");
        let request = Request { files: vec![file], ..Request::default() };
        let loaded = load(&request, &FakeEnvironment::default()).unwrap_or_else(|e| panic!("{e}"));
        self.storage.set_stages(Stages::new(&loaded.config, &self.pods).expect("the rules are valid"));
    }

    /// Returns the text of each record as a destination reads it.
    fn records(&self) -> Vec<String> {
        let log = &self.storage.store.log(Signal::Logs).expect("logs have a WAL").log;
        let mut assembler = logs::chunk::join::LineAssembler::new(1 << 20, 1 << 20);
        let mut texts = Vec::new();
        for frame in log.reader(0).read(usize::MAX).expect("the WAL is readable").frames {
            Chunk::read(&frame).expect("the frame is valid").walk(&mut assembler, &mut None, &mut |line| {
                texts.push(String::from_utf8_lossy(&line.text).into_owned());
                true
            });
        }
        texts
    }
}

fn setup_with(rules: &str) -> (TestStorage, FakeProbe, Gateway) {
    let (fixture, probe, gateway) = setup();
    gateway.apply(&fixture, rules);
    (fixture, probe, gateway)
}

fn cri(lines: &[&str]) -> String {
    lines.iter().map(|line| format!("2026-01-01T00:00:00Z stdout F {line}\n")).collect()
}

fn len(lines: &[&str]) -> u64 {
    cri(lines).len() as u64
}

impl FakeConnection<'_> {
    /// Announces a file of the container `web`.
    fn open_log(&mut self, file: u32, id: u8, position: u64) {
        let path = format!("shop_cart_{UID}/web/0.log").into_bytes();
        self.emit(0, &Message::Opened(Opened { path, ..opened(file, id, position) }), b"");
    }

    fn rotate(&mut self, file: u32, end: u64) {
        self.emit(0, &Message::Closed(Closed { file, end, reason: "rotated".into() }), b"");
    }

    fn next_ack(&mut self) -> Ack {
        let mut record = [0; ACK_BYTES];
        self.stream.read_exact(&mut record).expect("an acknowledgement arrives");
        Ack::from_bytes(record)
    }

    /// Sends a chunk, and returns what the probe is asked to keep before the chunk is acknowledged.
    fn exchange(&mut self, seq: u64, file: u32, offset: u64, text: &str) -> Vec<(u32, u64)> {
        self.bytes(seq, file, offset, text);
        let acks = std::iter::repeat_with(|| self.next_ack()).take_while(|ack| *ack != Ack::new(StreamId::Logs, seq));
        Vec::from_iter(acks.filter_map(Ack::as_keep).collect::<BTreeMap<_, _>>())
    }
}

#[test]
fn an_open_record_stays_off_the_disk_and_survives_a_disconnect_and_a_reload() {
    let (fixture, mut probe, gateway) = setup_with(RULES);
    let stored = ["INFO a", "noise b", "\tat 0"];
    let open = ["ERROR key"];
    let mut connection = probe.greet(1);
    connection.open_log(1, 7, 0);
    assert_eq!(connection.exchange(1, 1, 0, &(cri(&stored) + &cri(&open))), [(1, len(&stored))]);
    assert_eq!(gateway.records(), ["INFO a"]);
    drop(connection);
    // A probe whose position is older sends stored bytes again.
    let mut connection = probe.greet(2);
    connection.open_log(1, 7, 0);
    assert_eq!(connection.exchange(1, 1, 0, &(cri(&stored) + &cri(&open))), [(1, len(&stored))]);
    gateway.apply(&fixture, &RULES.replace("1m", "59s"));
    let offset = len(&stored) + len(&open);
    let rest = cri(&["\tat 1234", "\tat c", r#"{"d":1}"#]);
    assert_eq!(connection.exchange(2, 1, offset, &rest), [(1, KEEP_NOTHING)]);
    assert_eq!(gateway.records(), ["INFO a", "ERROR ***\n\tat c", r#"{"d":1}"#]);
    assert!(gateway.held(Signal::Logs).iter().all(|(_, raw)| memchr::memmem::find(raw, b"key").is_none()));
    assert_eq!(gateway.telemetry.processed_so_far()[&Signal::Logs]["noise"], 1);
    let accepted: u64 = gateway.telemetry.sources().iter().map(|row| row.accepted).sum();
    assert_eq!(accepted, 4, "the dropped record counts as accepted, and nothing counts twice");
    gateway.end();
}

#[test]
fn a_record_continues_across_a_rotation() {
    let (_fixture, mut probe, gateway) = setup_with(RULES);
    let mut connection = probe.greet(1);
    connection.open_log(1, 7, 0);
    assert_eq!(connection.exchange(1, 1, 0, &cri(&["ERROR a"])), [(1, 0)]);
    connection.rotate(1, len(&["ERROR a"]));
    connection.open_log(2, 8, 0);
    let keeps = connection.exchange(2, 2, 0, &cri(&["\tat b", "INFO c"]));
    assert_eq!(keeps, [(1, KEEP_NOTHING), (2, len(&["\tat b"]))]);
    assert_eq!(gateway.records(), ["ERROR a\n\tat b"]);
    let files =
        gateway.held(Signal::Logs).into_iter().map(|(meta, raw)| (meta.file.map(|file| file.id[0]), raw.is_empty()));
    assert_eq!(files.collect::<Vec<_>>(), [(Some(8), false), (Some(7), true)], "the successor's frame comes first");
    gateway.end();
}

#[test]
fn a_record_is_not_repeated_if_a_crash_has_lost_the_empty_frame_of_the_rotated_file() {
    let (_fixture, mut probe, gateway) = setup_with(RULES);
    let mut body = Vec::new();
    stored::write(&mut body, &logs::record::Record { text: b"ERROR a\n\tat b".into(), ..Default::default() });
    let origin = Some(wal::FrameOrigin::LogBytes {
        file: wal::FileKey { id: [8; 16], generation: 0 },
        offset: 0,
        len: len(&["\tat b"]),
    });
    let signal = Signal::Logs;
    let kind = envelope::FrameKind::LogRecords;
    let source = telemetry::source::Source::Probe;
    let intake_meta = IntakeMetadata::default();
    let body = vec![body.into()];
    let frame = store::intake::IncomingFrame { signal, kind, items: 1, intake_meta, body, source, origin };
    gateway.storage.intake.append(&frame, None).expect("the frame is appended");
    let mut connection = probe.greet(1);
    connection.open_log(1, 7, 0);
    connection.exchange(1, 1, 0, &cri(&["ERROR a"]));
    connection.rotate(1, len(&["ERROR a"]));
    connection.open_log(2, 8, 0);
    assert_eq!(connection.exchange(2, 2, 0, &cri(&["\tat b", r#"{"c":1}"#])), [(1, KEEP_NOTHING)]);
    assert_eq!(gateway.records(), ["ERROR a\n\tat b", r#"{"c":1}"#]);
    gateway.end();
}

#[test]
fn the_last_record_arrives_after_its_wait_and_when_its_file_is_deleted() {
    for (rules, is_deleted) in [(&*RULES.replace("1m", "100ms"), false), (RULES, true)] {
        let (_fixture, mut probe, gateway) = setup_with(rules);
        let mut connection = probe.greet(1);
        connection.open_log(1, 7, 0);
        connection.bytes(1, 1, 0, &cri(&["ERROR a", "\tat b"]));
        if is_deleted {
            connection.close(1, len(&["ERROR a", "\tat b"]));
        }
        eventually("the record is stored", TIMEOUT, || {
            // Only a probe that keeps sending its status lets records time out.
            connection.emit(0, &Message::Status(Box::default()), b"");
            gateway.records() == ["ERROR a\n\tat b"]
        });
        gateway.end();
    }
}

#[test]
#[ignore = "slow"]
fn a_record_of_a_backlog_waits_for_the_next_turn_of_its_file() {
    let (start, rest) = (["ERROR a"], ["\tat b", "INFO c"]);
    for is_rotated in [false, true] {
        let (_fixture, mut probe, gateway) = setup_with(&RULES.replace("1m", "200ms"));
        let mut connection = probe.greet(1);
        connection.open_log(1, 7, 0);
        connection.emit(1, &Message::LogBytes(LogBytes { file: 1, offset: 0, has_more: true }), cri(&start).as_bytes());
        if is_rotated {
            connection.rotate(1, len(&start));
        }

        // The later record of a quiet file shows that the wait has passed.
        connection.emit(0, &Message::Opened(opened(2, 8, 0)), b"");
        connection.bytes(2, 2, 0, &cri(&["ERROR quiet"]));
        let wait_for = |connection: &mut FakeConnection<'_>, last: &str| {
            eventually(last, TIMEOUT, || {
                connection.emit(0, &Message::Status(Box::default()), b"");
                gateway.records().iter().any(|record| record == last)
            });
        };
        wait_for(&mut connection, "ERROR quiet");

        if is_rotated {
            connection.open_log(3, 9, 0);
            connection.bytes(3, 3, 0, &cri(&rest));
        } else {
            connection.bytes(3, 1, len(&start), &cri(&rest));
        }
        wait_for(&mut connection, "INFO c");
        assert_eq!(gateway.records(), ["ERROR quiet", "ERROR a\n\tat b", "INFO c"]);
        gateway.end();
    }
}

#[test]
fn offsets_are_those_of_the_file_when_decoding_changes_the_length() {
    let (_fixture, mut probe, gateway) = setup_with(RULES);
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    let mut connection = probe.greet(1);
    let text = ipc::Text { mark: Some(ipc::Mark::Utf16(ipc::ByteOrder::Little)), ..Default::default() };
    connection.emit(
        0,
        &Message::Opened(Opened { root: Root::Files { name: "app".into() }, text, ..opened(1, 7, 0) }),
        b"",
    );
    let stored = utf16("\u{feff}ERROR ä\r\n\tat 上\r\n");
    let open = utf16("INFO b\r\n");
    connection.emit(
        1,
        &Message::LogBytes(LogBytes { file: 1, offset: 0, has_more: false }),
        &[&stored[..], &open].concat(),
    );
    assert_eq!(connection.next_ack(), Ack::keep(1, stored.len() as u64));
    assert_eq!(gateway.records(), ["ERROR ä\n\tat 上"]);
    gateway.end();
}

#[test]
fn the_open_records_of_all_files_stay_within_what_the_probe_keeps() {
    let (_fixture, mut probe, gateway) = setup_with(RULES);
    let mut connection = probe.greet(1);
    let record = format!("ERROR a\n {}\n", "x".repeat(1_000_000));
    let mut kept = BTreeMap::new();
    for file in 1..=20 {
        connection.open(file, file as u8, 0);
        kept.extend(connection.exchange(file.into(), file, 0, &record));
        assert!(kept.values().filter(|from| **from == 0).count() * record.len() <= ipc::KEPT_BYTES_MAX, "{kept:?}");
    }
    gateway.end();
}

#[test]
fn the_records_of_quiet_files_make_space_for_one_that_is_being_written() {
    let (_fixture, mut probe, gateway) = setup_with(RULES);
    let mut connection = probe.greet(1);
    let mut kept = BTreeMap::new();
    for file in 1..=9 {
        connection.open(file, file as u8, 0);
        let record = format!("ERROR a\n {}\n", "x".repeat(1_000_000 + file as usize));
        kept.extend(connection.exchange(file.into(), file, 0, &record));
    }
    assert_eq!((kept[&1], kept[&9]), (KEEP_NOTHING, 0));
    gateway.end();
}

#[test]
#[ignore = "slow"]
fn a_pod_chooses_its_parser_by_an_annotation_and_stages_match_its_labels() {
    let cases = [
        (&[("bulkhead/parse", "{ format: logfmt, line: msg }")][..], "a"),
        (&[("bulkhead/parse", "off"), ("bulkhead/parse.web", "line: msg\nmultiline: off\n")], "a"),
        (&[("bulkhead/parse", "off"), ("bulkhead/parse.other", "{ line: msg }")], "msg=a other=b"),
        (&[("bulkhead/parse", "{ lines: msg }")], "b"),
        (&[], "b"),
    ];
    let rules = "logs: { pods: { parse: { line: other } } }
process: [ { name: team, signal: logs, where: { tier: backend }, set: { team: blue } } ]";
    for (annotations, expected) in cases {
        let (_fixture, mut probe, gateway) = setup_with(rules);
        let mut pod = pods::sample(UID, "10.0.0.1");
        pod.meta.labels.insert("tier".into(), "backend".into());
        pod.meta.annotations.extend(annotations.iter().map(|(name, value)| ((*name).into(), (*value).into())));
        gateway.pods.put(Arc::new(pod));
        let mut connection = probe.greet(1);
        connection.open_log(1, 7, 0);
        connection.bytes(1, 1, 0, &cri(&["msg=a other=b"]));
        connection.close(1, len(&["msg=a other=b"]));
        eventually("the record is stored", TIMEOUT, || !gateway.records().is_empty());
        assert_eq!(gateway.records(), [expected], "{annotations:?}");
        let file = gateway.held(Signal::Logs).remove(0).0.file.expect("the frame has a file");
        let metrics = gateway.telemetry.exposition(telemetry::Format::Classic, &Default::default()).expect("metrics");
        let is_counted = String::from_utf8_lossy(&metrics).contains("reason=\"annotation\"");
        assert_eq!(is_counted, annotations == [("bulkhead/parse", "{ lines: msg }")]);
        assert_eq!(file.labels, [("team".to_owned(), "blue".to_owned())]);
        gateway.end();
    }
}

#[test]
fn a_record_times_out_once_the_probe_has_found_no_further_line() {
    let (_fixture, mut probe, gateway) = setup_with(&RULES.replace("1m", "200ms"));
    let mut connection = probe.greet(1);
    connection.open_log(1, 7, 0);
    connection.emit(
        1,
        &Message::LogBytes(LogBytes { file: 1, offset: 0, has_more: true }),
        cri(&["ERROR a"]).as_bytes(),
    );
    connection.bytes(2, 1, len(&["ERROR a"]), "");
    eventually("the record", TIMEOUT, || {
        connection.emit(0, &Message::Status(Box::default()), b"");
        gateway.records() == ["ERROR a"]
    });
    gateway.end();
}

#[test]
fn without_rules_the_probe_keeps_the_first_piece_of_a_line_until_the_line_is_whole() {
    for path in [format!("shop_cart_{UID}/web/0.log"), "no_kubelet_name/web/0.log".to_owned()] {
        let (_fixture, mut probe, gateway) = setup();
        let mut connection = probe.greet(1);
        connection.emit(0, &Message::Opened(Opened { path: path.into_bytes(), ..opened(1, 7, 0) }), b"");
        let start = cri(&["hello"]) + &cri(&["begin-"]).replace(" F ", " P ");
        connection.emit(1, &Message::LogBytes(LogBytes { file: 1, offset: 0, has_more: true }), start.as_bytes());
        assert_eq!(connection.next_ack(), Ack::keep(1, len(&["hello"])));

        connection.bytes(2, 1, start.len() as u64, &cri(&["end"]));
        eventually("the whole line", TIMEOUT, || gateway.records() == ["hello", "begin-end"]);
        gateway.end();
    }
}

#[test]
fn without_rules_the_probe_keeps_the_start_of_a_long_line_of_a_plain_file() {
    let (_fixture, mut probe, gateway) = setup();
    let mut connection = probe.greet(1);
    let file = Opened { root: ipc::Root::Files { name: "app".into() }, path: b"a.log".to_vec(), ..opened(1, 7, 0) };
    connection.emit(0, &Message::Opened(file), b"");
    connection.emit(1, &Message::LogBytes(LogBytes { file: 1, offset: 0, has_more: true }), b"begin-");
    assert_eq!(connection.next_ack(), Ack::keep(1, 0));

    connection.bytes(2, 1, 6, "end\nnext\n");
    eventually("the whole line", TIMEOUT, || gateway.records() == ["begin-end", "next"]);
    gateway.end();
}

#[test]
fn a_record_continues_in_the_archive_or_the_copy_of_its_file() {
    for reason in [ipc::EVICTED, "truncated"] {
        let (_fixture, mut probe, gateway) = setup_with(RULES);
        let mut connection = probe.greet(1);
        let end = len(&["ERROR a"]);
        connection.open_log(1, 7, 0);
        connection.emit(
            1,
            &Message::LogBytes(LogBytes { file: 1, offset: 0, has_more: true }),
            cri(&["ERROR a"]).as_bytes(),
        );
        connection.emit(0, &Message::Closed(Closed { file: 1, end, reason: reason.into() }), b"");
        connection.open_log(2, 7, end);
        connection.bytes(2, 2, end, &cri(&["\tat b", "INFO c"]));
        eventually("a record", TIMEOUT, || !gateway.records().is_empty());
        assert_eq!(gateway.records(), ["ERROR a\n\tat b"]);
        gateway.end();
    }
}
