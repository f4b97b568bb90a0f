use super::*;
use crate::intake::Intake;
use crate::{AppendResult, Store, SubmitResult};
use config::{FakeEnvironment, Request, load};
use model::attributes::put;
use model::envelope::IntakeMetadata;
use model::wire::put_bytes;
use wal::{Origin, Stream};

const UID: &str = "0d1c2b3a-0000-4000-8000-00000000abcd";
const STAGES: &str = "process:
  - { name: noise, signal: logs, drop: { line: ^noise } }
  - { name: cards, signal: logs, redact: { line: '\\d{8}' } }
  - { name: team, signal: logs, where: { tier: backend }, set: { team: blue } }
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

fn store(dir: &Path, stages: &str, pods: &PodIndex) -> (Store, Telemetry) {
    let (config, telemetry) = (config(dir, stages), Telemetry::new());
    let store = Store::open(&config, telemetry.clone()).expect("failed to open the store");
    store.process(Stages::new(&config, pods).expect("failed to compile the stages"));
    (store, telemetry)
}

fn chunk(offset: u64, text: &str) -> IncomingFrame {
    let (key, len) = (FileKey { id: [7; 16], generation: 1 }, text.len() as u64);
    let path = format!("shop_cart-1_{UID}/web/0.log");
    let file = FileRef { root: "pods".into(), path, id: key.id, generation: 1, offset, ..FileRef::default() };
    IncomingFrame {
        signal: Signal::Logs,
        kind: FrameKind::LogChunk,
        items: text.matches('\n').count() as u32,
        intake_meta: IntakeMetadata { received_at: 1, file: Some(file), ..IntakeMetadata::default() },
        body: vec![Bytes::copy_from_slice(text.as_bytes())],
        source: telemetry::source::Source::Probe,
        origin: Some(Origin::LogBytes { file: key, offset, len }),
    }
}

/// Returns an OTLP request with one record per line.
fn request(lines: &[&str]) -> IncomingFrame {
    let (mut scope, mut resource, mut all) = (Vec::new(), Vec::new(), Vec::new());
    for line in lines {
        let (mut body, mut record) = (Vec::new(), Vec::new());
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
    let (signal, kind, source) = (Signal::Logs, FrameKind::OtlpLogs, telemetry::source::Source::OtlpHttp);
    IncomingFrame { signal, kind, items: lines.len() as u32, intake_meta, body: vec![all.into()], source, origin: None }
}

/// Returns the record count, file and text of every frame in the WAL.
fn frames(store: &Store) -> Vec<(u32, Option<FileRef>, String)> {
    let log = &store.log(Signal::Logs).expect("logs should be served").log;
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
    let (store, telemetry) = store(dir.path(), STAGES, &PodIndex::default());
    assert_eq!(
        telemetry.processed_so_far()[&Signal::Logs],
        [("noise".to_owned(), 0)].into(),
        "the counter should start at zero"
    );
    assert_eq!(store.append(&request(&["noise 1", "noise 2"]), None), Ok(AppendResult::Dropped));
    assert_eq!(store.append_and_sync(request(&["noise 3"])).await, Ok(SubmitResult::New));
    assert_eq!(store.accept(request(&["noise 4", "card 12345678"])).await, Ok(()));
    let frames = frames(&store);
    let [(1, None, text)] = &frames[..] else { panic!("{frames:?}") };
    assert!(text.contains("card ***") && !text.contains("1234") && !text.contains("noise"), "{text:?}");
    assert_eq!(telemetry.processed_so_far()[&Signal::Logs]["noise"], 4);
    store.close();
}

#[tokio::test]
async fn a_file_continues_after_dropped_lines_also_after_a_restart() {
    let dir = tempfile::tempdir().expect("failed to create a temporary directory");
    let line = |text: &str| format!("2026-01-01T00:00:00Z stdout F {text}\n");
    let (noise, other) =
        ([line("noise 1"), line("noise 2")].concat(), [line("noise 3"), line("card 12345678")].concat());
    let (first, telemetry) = store(dir.path(), STAGES, &PodIndex::default());
    assert_eq!(first.append_and_sync(chunk(0, &noise)).await, Ok(SubmitResult::New));
    assert_eq!(
        first.append_and_sync(chunk(0, &noise)).await,
        Ok(SubmitResult::Duplicate),
        "a dropped chunk should be recognised as a duplicate"
    );
    assert_eq!(first.append_and_sync(chunk(noise.len() as u64, &other)).await, Ok(SubmitResult::New));
    assert_eq!(telemetry.processed_so_far()[&Signal::Logs]["noise"], 3, "a duplicate should not be counted again");
    first.close();
    drop(first);
    let (second, _) = store(dir.path(), STAGES, &PodIndex::default());
    let stream = Stream::File(FileKey { id: [7; 16], generation: 1 });
    let end = (noise.len() + other.len()) as u64;
    assert_eq!(second.synced_watermark(Signal::Logs, &stream).and_then(|mark| mark.contiguous_end()), Some(end));
    let frames = frames(&second);
    let shown: Vec<_> = frames
        .iter()
        .map(|(items, file, text)| (*items, file.as_ref().map(|file| (file.offset, file.len)), text.as_str()))
        .collect();
    assert_eq!(
        shown,
        [
            (0, Some((0, Some(noise.len() as u64))), ""),
            (1, Some((noise.len() as u64, Some(other.len() as u64))), "2026-01-01T00:00:00Z stdout F card ***\n"),
        ]
    );
    second.close();
}

#[test]
fn a_line_is_dropped_whole_across_a_rotation() {
    let dir = tempfile::tempdir().expect("failed to create a temporary directory");
    let (store, telemetry) = store(dir.path(), STAGES, &PodIndex::default());
    let part = |tag: &str, text: &str| format!("2026-01-01T00:00:00Z stdout {tag} {text}\n");
    let begun = part("P", "noise that ");
    let mut end = chunk(begun.len() as u64, "");
    (end.items, end.origin) = (0, None);
    end.intake_meta.file.as_mut().expect("the frame should refer to a file").end = Some("rotated".to_owned());
    let other = |offset: usize, text: &str| {
        let mut chunk = chunk(offset as u64, text);
        let key = FileKey { id: [8; 16], generation: 1 };
        chunk.intake_meta.file.as_mut().expect("the frame should refer to a file").id = key.id;
        chunk.origin = Some(Origin::LogBytes { file: key, offset: offset as u64, len: text.len() as u64 });
        chunk
    };
    let rest = [part("F", "goes on"), part("P", "hello ")].concat();
    for chunk in [chunk(0, &begun), end, other(0, &rest), other(rest.len(), &part("F", "noise of its own"))] {
        assert!(matches!(store.append(&chunk, None), Ok(AppendResult::New(_))), "{chunk:?}");
    }
    store.close();
    let texts: String = frames(&store).into_iter().map(|frame| frame.2).collect();
    let kept = [part("P", "hello "), part("F", "noise of its own")].concat();
    assert_eq!(texts, kept, "a line whose beginning is kept is kept whole");
    assert_eq!(telemetry.processed_so_far()[&Signal::Logs]["noise"], 2);
}

#[tokio::test]
async fn the_journal_continues_after_dropped_entries() {
    let dir = tempfile::tempdir().expect("failed to create a temporary directory");
    let (store, _) = store(dir.path(), STAGES, &PodIndex::default());
    let entries = |seq, cursor: &str, lines: &[&str]| {
        let origin = Some(Origin::Journal { journal: [5; 16], seq, cursor: cursor.to_owned() });
        IncomingFrame { source: telemetry::source::Source::Journal, origin, ..request(lines) }
    };
    assert_eq!(store.append_and_sync(entries(0, "a", &["noise 1", "noise 2"])).await, Ok(SubmitResult::New));
    let mark = || {
        store.synced_watermark(Signal::Logs, &Stream::Journal([5; 16])).expect("the journal should have a watermark")
    };
    assert_eq!((mark().text.as_str(), mark().contiguous_end()), ("a", Some(1)));
    assert_eq!(store.append_and_sync(entries(1, "b", &["hello"])).await, Ok(SubmitResult::New));
    assert_eq!(mark().text, "b");
    let items: Vec<u32> = frames(&store).iter().map(|frame| frame.0).collect();
    assert_eq!(items, [0, 1]);
    store.close();
}

#[tokio::test]
async fn stages_match_pod_labels_and_set_labels_are_stored_with_the_lines() {
    let dir = tempfile::tempdir().expect("failed to create a temporary directory");
    let pods = PodIndex::default();
    let mut pod = pods::sample(UID, "10.0.0.1");
    pod.meta.labels.insert("tier".into(), "backend".into());
    pods.put(Arc::new(pod));
    let (store, _) = store(dir.path(), STAGES, &pods);
    assert_eq!(store.append_and_sync(chunk(0, "hello\n")).await, Ok(SubmitResult::New));
    let frames = frames(&store);
    let [(1, Some(file), text)] = &frames[..] else { panic!("{frames:?}") };
    assert_eq!(
        (&text[..], &file.labels[..], file.len),
        ("hello\n", &[("team".to_owned(), "blue".to_owned())][..], None)
    );
    store.close();
}

#[tokio::test]
async fn stages_keep_the_chosen_labels_that_they_do_not_set() {
    let dir = tempfile::tempdir().expect("failed to create a temporary directory");
    let (store, _) = store(dir.path(), STAGES, &PodIndex::default());
    let pairs = |pairs: [(&str, &str); 2]| pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
    let mut frame = chunk(0, "hello\n");
    frame.intake_meta.file.as_mut().expect("the frame should refer to a file").labels =
        pairs([("team", "red"), ("tier", "backend")]);
    assert_eq!(store.append_and_sync(frame).await, Ok(SubmitResult::New));
    let stored = frames(&store).remove(0).1.expect("the frame should refer to a file");
    assert_eq!(stored.labels, pairs([("tier", "backend"), ("team", "blue")]));
    store.close();
}

#[test]
fn the_hash_depends_on_the_key_and_a_missing_key_is_an_error() {
    let dir = tempfile::tempdir().expect("failed to create a temporary directory");
    let (one, two) = (dir.path().join("one"), dir.path().join("two"));
    std::fs::write(&one, "first").expect("failed to write the key");
    std::fs::write(&two, "second").expect("failed to write the key");
    let hash = |key: Option<&Path>| (hasher(key).expect("failed to read the key").0)(b"1234");
    assert_eq!(hash(Some(&one)), hash(Some(&one)));
    assert!(hash(Some(&one)) != hash(Some(&two)) && hash(Some(&one)) != hash(None));
    let key = dir.path().join("absent").display().to_string();
    let stage =
        format!("process: [ {{ name: x, signal: logs, redact: {{ line: a, with: hash, key_file: {key} }} }} ]\n");
    let Err(why) = Stages::new(&config(dir.path(), &stage), &PodIndex::default()) else {
        panic!("a missing key file should be an error")
    };
    assert!(why.contains("stage `x`"), "{why}");
}
