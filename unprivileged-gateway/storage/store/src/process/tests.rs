use super::*;
use crate::incoming::FrameSink;
use crate::{AppendResult, Storage, SubmitResult};
use config::{FakeEnvironment, Request, load};
use model::attributes::put;
use model::envelope::{FileRef, IntakeMetadata};
use model::wire::put_bytes;
use std::path::Path;
use wal::{FrameOrigin, Stream};

const STAGES: &str = "process:
  - { name: noise, signal: logs, drop: { line: ^noise } }
  - { name: cards, signal: logs, redact: { line: '\\d{8}' } }
";

fn config(dir: &Path, stages: &str) -> Config {
    let file = dir.join("gateway.yaml");
    let storage = dir.join("storage");
    let text =
        format!("storage: {{ path: '{}', max: 64MiB }}\nlocal_view: {{ window: 1m }}\n{stages}", storage.display());
    std::fs::write(&file, text).expect("failed to write the configuration");
    let request = Request { files: vec![file], ..Request::default() };
    load(&request, &FakeEnvironment::default()).unwrap_or_else(|e| panic!("{e}")).config
}

fn store(dir: &Path, stages: &str, pods: &PodIndex) -> (Storage, Telemetry) {
    let config = config(dir, stages);
    let telemetry = Telemetry::new();
    let storage = Storage::open(&config, telemetry.clone()).expect("failed to open the store");
    storage.set_stages(Stages::new(&config, pods).expect("failed to compile the stages"));
    (storage, telemetry)
}

/// Returns an OTLP request with one record per line.
fn request(lines: &[&str]) -> IncomingFrame {
    let mut scope = Vec::new();
    let mut resource = Vec::new();
    let mut all = Vec::new();
    for line in lines {
        let mut body = Vec::new();
        let mut record = Vec::new();
        put_bytes(&mut body, 1, line.as_bytes());
        put_bytes(&mut record, 5, &body);
        put_bytes(&mut scope, 2, &record);
    }
    let mut about = Vec::new();
    put(&mut about, "service.name", "shop");
    put_bytes(&mut resource, 1, &about);
    put_bytes(&mut resource, 2, &scope);
    put_bytes(&mut all, 1, &resource);
    let intake_meta = IntakeMetadata { received_at: 1, ..IntakeMetadata::default() };
    let signal = Signal::Logs;
    let kind = FrameKind::OtlpLogs;
    let source = telemetry::source::Source::OtlpHttp;
    IncomingFrame { signal, kind, items: lines.len() as u32, intake_meta, body: vec![all.into()], source, origin: None }
}

/// Returns the record count, file and text of every frame in the WAL.
fn frames(storage: &Storage) -> Vec<(u32, Option<FileRef>, String)> {
    let log = &storage.store.log(Signal::Logs).expect("logs should be served").log;
    let read = log.reader(0).read(1 << 20).expect("failed to read the WAL");
    let opened = read.frames.iter().map(|frame| {
        let decoded = crate::frame_codec::open(frame).expect("failed to decode the frame");
        (frame.items, decoded.intake_meta.file, String::from_utf8_lossy(&decoded.raw).into_owned())
    });
    opened.collect()
}

#[tokio::test]
async fn dropped_records_are_acknowledged_counted_and_not_stored() {
    let dir = tempfile::tempdir().expect("failed to create a temporary directory");
    let (storage, telemetry) = store(dir.path(), STAGES, &PodIndex::default());
    assert_eq!(
        telemetry.processed_so_far()[&Signal::Logs],
        [("noise".to_owned(), 0)].into(),
        "the counter should start at zero"
    );
    assert_eq!(storage.intake.append(&request(&["noise 1", "noise 2"]), None), Ok(AppendResult::Dropped));
    assert_eq!(storage.intake.append_and_sync(request(&["noise 3"])).await, Ok(SubmitResult::New));
    assert_eq!(storage.intake.accept(request(&["noise 4", "card 12345678"])).await, Ok(()));
    let frames = frames(&storage);
    let [(1, None, text)] = &frames[..] else { panic!("{frames:?}") };
    assert!(text.contains("card ***") && !text.contains("12345678") && !text.contains("noise"), "{text:?}");
    assert_eq!(telemetry.processed_so_far()[&Signal::Logs]["noise"], 4);
    storage.close();
}

#[tokio::test]
async fn the_journal_continues_after_dropped_entries() {
    let dir = tempfile::tempdir().expect("failed to create a temporary directory");
    let (storage, _) = store(dir.path(), STAGES, &PodIndex::default());
    let entries = |seq, cursor: &str, lines: &[&str]| {
        let origin = Some(FrameOrigin::Journal { journal: [5; 16], seq, cursor: cursor.to_owned() });
        IncomingFrame { source: telemetry::source::Source::Journal, origin, ..request(lines) }
    };
    assert_eq!(storage.intake.append_and_sync(entries(0, "a", &["noise 1", "noise 2"])).await, Ok(SubmitResult::New));
    let mark = || {
        storage
            .store
            .synced_watermark(Signal::Logs, &Stream::Journal([5; 16]))
            .expect("the journal should have a watermark")
    };
    assert_eq!((mark().text.as_str(), mark().contiguous_end()), ("a", Some(1)));
    assert_eq!(storage.intake.append_and_sync(entries(1, "b", &["hello"])).await, Ok(SubmitResult::New));
    assert_eq!(mark().text, "b");
    let items: Vec<u32> = frames(&storage).iter().map(|frame| frame.0).collect();
    assert_eq!(items, [0, 1]);
    storage.close();
}

#[tokio::test]
async fn the_parser_of_the_journal_runs_before_the_stages_and_not_for_other_senders() {
    let dir = tempfile::tempdir().expect("failed to create a temporary directory");
    let rules = format!("logs: {{ journal: {{ parse: {{ format: logfmt, line: msg }} }} }}\n{STAGES}");
    let (storage, _) = store(dir.path(), &rules, &PodIndex::default());
    let entry = IncomingFrame { source: Source::Journal, ..request(&["msg=noise"]) };
    assert_eq!(storage.intake.append(&entry, None), Ok(AppendResult::Dropped));
    assert!(matches!(storage.intake.append(&request(&["msg=noise"]), None), Ok(AppendResult::New(_))));
    storage.close();
}

#[test]
fn the_hash_depends_on_the_key_and_a_missing_key_is_an_error() {
    let dir = tempfile::tempdir().expect("failed to create a temporary directory");
    let one = dir.path().join("one");
    let two = dir.path().join("two");
    std::fs::write(&one, "first").expect("failed to write the key");
    std::fs::write(&two, "second").expect("failed to write the key");
    let hash = |own: Option<&Path>, of_cluster: &Path| {
        let own = own.map(|key| format!(", key_file: {}", key.display())).unwrap_or_default();
        let stage = format!("process: [ {{ name: x, signal: logs, redact: {{ line: a, with: hash{own} }} }} ]");
        let config = config(dir.path(), &format!("{stage}\ncluster: {{ key_file: {} }}", of_cluster.display()));
        hash_key::configured(&config).expect("failed to read the key")[0].0(b"1234")
    };
    assert_eq!(hash(Some(&one), &one), hash(Some(&one), &two));
    let all = [hash(Some(&one), &one), hash(Some(&two), &one), hash(None, &one), hash(None, &two)];
    assert_eq!(std::collections::BTreeSet::from(all).len(), all.len());
    let key = dir.path().join("absent").display().to_string();
    let stage =
        format!("process: [ {{ name: x, signal: logs, redact: {{ line: a, with: hash, key_file: {key} }} }} ]\n");
    let Err(why) = Stages::new(&config(dir.path(), &stage), &PodIndex::default()) else {
        panic!("a missing key file should be an error")
    };
    let why = why.to_string();
    assert!(why.contains("stage `x`"), "{why}");
}

/// The numbers follow from the formula in `docs/wire.md`.
#[test]
fn the_stored_fingerprints_do_not_change() {
    let dir = tempfile::tempdir().expect("failed to create a temporary directory");
    let stages = "process:
  - { name: a, signal: logs, redact: { '*': [ card ], pin: '.+' } }
  - { name: b, signal: logs, delete: [ cookie ] }
";
    let all = Vec::from_iter(config(dir.path(), stages).process.iter().flat_map(config::Stage::fingerprints));
    assert_eq!(all, [1_230_597_350, 1_629_210_087, 1_621_246_806]);
}
