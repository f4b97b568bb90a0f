//! Tests the reader on a growing journal directory that systemd-journal-remote writes.

mod boots;

use super::*;
use config::{FakeEnvironment, Request, load};
use opentelemetry_proto::tonic::logs::v1::LogsData;
use prost::Message;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::JoinHandle;
use std::time::Duration;
use store::Storage;
use telemetry::Telemetry;
use tokio_util::sync::DropGuard;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the path of systemd-journal-remote. If it or journalctl is missing, prints a skip notice and returns `None`.
fn writer() -> Option<PathBuf> {
    let named = std::env::var_os("BULKHEAD_JOURNAL_REMOTE").map(PathBuf::from);
    let starts = |path: &PathBuf| {
        journal_remote(path).arg("--version").stdout(Stdio::null()).status().is_ok_and(|s| s.success())
    };
    let found = named.into_iter().chain(["/lib/systemd/systemd-journal-remote".into()]).find(starts);
    let reads = Command::new("journalctl").arg("--version").stdout(Stdio::null()).status().is_ok();
    if found.is_none() || !reads {
        testkit::skip(
            "journal",
            "systemd-journal-remote or journalctl is missing; install Debian's systemd-journal-remote and systemd, or \
             set BULKHEAD_JOURNAL_REMOTE",
        );
    }
    found.filter(|_| reads)
}

/// Builds the writer's command. A binary that was extracted from its package needs the path of its libraries.
fn journal_remote(path: &Path) -> Command {
    let mut command = Command::new(path);
    if let Some(libraries) = std::env::var_os("BULKHEAD_JOURNAL_REMOTE_LIBS") {
        command.env("LD_LIBRARY_PATH", libraries);
    }
    command
}

/// Writes the entries `from..to` to a journal file in the directory.
fn write(remote: &Path, directory: &Path, file: &str, from: u32, to: u32) {
    write_with(remote, directory, file, from..to, |_| String::new());
}

/// `more` returns additional fields for an entry. If they name a unit, they also replace the usual ones.
fn write_with(
    remote: &Path,
    directory: &Path,
    file: &str,
    entries: std::ops::Range<u32>,
    more: impl Fn(u32) -> String,
) {
    let mut export = String::new();
    for i in entries {
        let at = 1_700_000_000_000_000_u64 + u64::from(i);
        let more = more(i);
        let usual = format!("MESSAGE=entry {i}\nPRIORITY={}\n_SYSTEMD_UNIT=unit{}.service\n", i % 8, i % 3);
        export += &format!(
            "__REALTIME_TIMESTAMP={at}\n__MONOTONIC_TIMESTAMP={i}\n_BOOT_ID=0123456789abcdef0123456789abcdef\n\
             {}_HOSTNAME=h1\n{more}\n",
            if more.contains("_SYSTEMD_UNIT=") { "" } else { &usual },
        );
    }
    import(remote, &directory.join(file), &export);
}

/// Appends entries in the export format to a journal file.
fn import(remote: &Path, file: &Path, export: &str) {
    let mut child = journal_remote(remote)
        .arg(format!("--output={}", file.display()))
        .args(["--split-mode=none", "-"])
        .stdin(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("the writer starts");
    let mut input = child.stdin.take().expect("stdin is piped");
    input.write_all(export.as_bytes()).expect("the entries are written");
    drop(input);
    assert!(child.wait().expect("the writer exits").success());
}

struct Node {
    dir: tempfile::TempDir,
    storage: Storage,
    telemetry: Telemetry,
}

impl Node {
    fn new() -> Node {
        let dir = tempfile::tempdir().expect("the directory is created");
        std::fs::create_dir(dir.path().join("j")).expect("the directory is created");
        let telemetry = Telemetry::new();
        let storage = Storage::open(&Node::config(dir.path(), ""), telemetry.clone()).expect("the store opens");
        Node { dir, storage, telemetry }
    }

    fn config(dir: &Path, more: &str) -> Config {
        let text = format!(
            "storage: {{ path: {0}/wal, max: 64MiB }}\nlocal_view: {{}}\n\
             logs: {{ journal: {{ directory: {0}/j, {more} }} }}\n",
            dir.display()
        );
        std::fs::write(dir.join("c.yaml"), text).expect("the configuration is written");
        let request = Request { files: vec![dir.join("c.yaml")], ..Request::default() };
        load(&request, &FakeEnvironment::default()).expect("the configuration is valid").config
    }

    fn start(&self) -> (DropGuard, JoinHandle<()>) {
        self.start_with("")
    }

    /// `more` holds further keys of `logs.journal`.
    fn start_with(&self, more: &str) -> (DropGuard, JoinHandle<()>) {
        let stopped = CancellationToken::new();
        let stop = stopped.clone().drop_guard();
        let config = Node::config(self.dir.path(), more);
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let entered = runtime.enter();
        let settings = JournalSettings::of(&config).expect("the journal is configured");
        let tasks = settings.prepare(&self.storage.intake, &stopped).expect("the settings are valid").tasks;
        let start = |task| {
            let Task::Blocking { work, .. } = task else { panic!("each reader should have a thread") };
            std::thread::spawn(work)
        };
        let readers: Vec<_> = tasks.into_iter().map(start).collect();
        drop(entered);
        let thread = std::thread::spawn(move || {
            for reader in readers {
                reader.join().unwrap();
            }
            drop(runtime);
        });
        (stop, thread)
    }

    /// Returns all messages in the WAL, in order.
    fn messages(&self) -> Vec<String> {
        let log = &self.storage.store.log(Signal::Logs).expect("logs have a WAL").log;
        let mut reader = log.reader(0);
        let mut out = Vec::new();
        loop {
            let batch = reader.read(8 << 20).expect("the WAL is readable");
            if batch.frames.is_empty() {
                return out;
            }
            for frame in &batch.frames {
                let (_, _, raw) = model::envelope::decode(&frame.payload).expect("the envelope is valid");
                let request = LogsData::decode(raw).expect("the request is valid");
                let records = request.resource_logs.iter().flat_map(|r| &r.scope_logs).flat_map(|s| &s.log_records);
                let mut texts: Vec<(u64, String)> =
                    records.map(|r| (r.time_unix_nano, format!("{:?}", r.body))).collect();
                assert_eq!(texts.len(), frame.items as usize);
                texts.sort();
                out.extend(texts.into_iter().map(|(_, text)| text));
            }
        }
    }

    fn wait_for_entries(&self, count: usize) {
        testkit::eventually(&format!("{count} entries are stored"), TIMEOUT, || self.messages().len() >= count);
    }
}

#[test]
fn a_growing_journal_is_read_exactly_once_across_restarts() {
    let Some(remote) = writer() else { return };
    let node = Node::new();
    let directory = node.dir.path().join("j");
    write(&remote, &directory, "a.journal", 0, 200);
    let (stop, thread) = node.start();
    node.wait_for_entries(200);
    write(&remote, &directory, "b.journal", 200, 300);
    node.wait_for_entries(300);
    stop.token().cancel();
    thread.join().expect("the reader stops");
    write(&remote, &directory, "c.journal", 300, 1_800);
    let (stop, thread) = node.start();
    node.wait_for_entries(1_800);
    stop.token().cancel();
    thread.join().expect("the reader stops");
    let messages = node.messages();
    let expected: Vec<String> =
        (0..1_800).map(|i| format!("Some(AnyValue {{ value: Some(StringValue(\"entry {i}\")) }})")).collect();
    assert_eq!(messages, expected);
    node.storage.close();
}

#[test]
fn changed_filters_and_labels_continue_at_the_stored_position() {
    let Some(remote) = writer() else { return };
    let node = Node::new();
    let drop_unit = "relabel: [ { source_labels: [ __journal__systemd_unit ], regex: unit0.service, action: drop } ]";
    // Each phase adds eight entries. The third begins at an entry that its `matches` do not select.
    let phases: [(&str, &[u32], u64); 4] = [
        ("", &[0, 1, 2, 3, 4, 5, 6, 7], 0),
        ("min_priority: crit, labels: { job: other }", &[8, 9, 10], 5),
        ("matches: [ PRIORITY=1, +, PRIORITY=6 ]", &[17, 22], 5),
        (drop_unit, &[23, 25, 26, 28, 29, 31], 8),
    ];
    let dropped = || node.telemetry.processed_so_far().remove(&Signal::Logs).unwrap_or_default();
    let mut expected: Vec<u32> = Vec::new();
    for (phase, (settings, numbers, drops)) in (0..).zip(phases) {
        write(&remote, &node.dir.path().join("j"), &format!("{phase}.journal"), 8 * phase, 8 * phase + 8);
        expected.extend(numbers);
        let (stop, thread) = node.start_with(settings);
        node.wait_for_entries(expected.len());
        testkit::eventually("the drops are counted", TIMEOUT, || dropped().values().sum::<u64>() == drops);
        drop(stop);
        thread.join().expect("the reader stops");
    }
    let number = |text: &String| text.trim_matches(|c: char| !c.is_ascii_digit()).parse().expect("it has a number");
    assert_eq!(node.messages().iter().map(number).collect::<Vec<u32>>(), expected);
    assert_eq!((dropped()["logs.journal.min_priority"], dropped()["logs.journal.relabel"]), (5, 3));
}

#[test]
fn the_position_of_earlier_releases_is_kept() {
    let settings = Journal { units: vec!["a".into()], min_priority: Some(config::Priority::Err), ..Journal::default() };
    let earlier = xxhash_rust::xxh3::xxh3_128(br#"None ["a"]"#).to_le_bytes();
    assert_eq!(position::source_id(JournalSource { name: None, settings: &settings }), earlier);
}

#[test]
fn the_reader_stops_while_it_retries_a_missing_directory() {
    let node = Node::new();
    std::fs::remove_dir(node.dir.path().join("j")).expect("the directory is removed");
    let (stop, thread) = node.start();
    // A failed attempt changes no counter. This sleep usually covers one, and the reader must stop in either case.
    std::thread::sleep(Duration::from_millis(100));
    stop.token().cancel();
    thread.join().expect("the reader stops although journalctl fails");
    node.storage.close();
}

#[test]
fn entries_with_large_or_repeated_fields_arrive() {
    let Some(remote) = writer() else { return };
    let node = Node::new();
    let large = "x".repeat(2 * export::MESSAGE_BYTES_MAX);
    let more = [
        format!("COREDUMP={large}\n"),
        format!("MESSAGE={large}\n"),
        format!("MESSAGE=\x01{large}\n"),
        "MESSAGE=too\n".into(),
    ];
    write_with(&remote, &node.dir.path().join("j"), "a.journal", 0..4, |i| more[i as usize].clone());
    let (stop, thread) = node.start();
    node.wait_for_entries(4);
    stop.token().cancel();
    thread.join().expect("the reader stops");
    for (message, end) in node.messages().iter().zip(["entry 0\"", "x...[cut]\"", "x...[cut]\"", "entry 3\\ntoo\""]) {
        assert!(message.contains(end) && message.len() < large.len(), "{message:.100}");
    }
}

#[test]
fn each_container_has_its_own_record_and_pieces_are_joined() {
    let Some(remote) = writer() else { return };
    let node = Node::new();
    let entries = [
        "ERROR failed\nCONTAINER_ID=a",
        "card 4111\nCONTAINER_ID=b\nCONTAINER_PARTIAL_MESSAGE=true",
        "  at one\nCONTAINER_ID=a\n_LINE_BREAK=line-max",
        "1111\nCONTAINER_ID=b",
        ".two\nCONTAINER_ID=a",
    ];
    let fields = |i: u32| format!("MESSAGE={}\n_SYSTEMD_UNIT=docker.service\n_PID=7\n", entries[i as usize]);
    write_with(&remote, &node.dir.path().join("j"), "a.journal", 0..5, fields);
    let (stop, thread) = node.start_with("parse: { format: none, multiline: { wait: 1s } }");
    node.wait_for_entries(2);
    drop(stop);
    thread.join().expect("the reader ends");
    let [first, second] = &node.messages()[..] else { panic!("there should be two records") };
    assert!(
        first.contains(r#""ERROR failed\n  at one.two""#) && second.contains(r#""card 41111111""#),
        "{first} {second}"
    );
}
