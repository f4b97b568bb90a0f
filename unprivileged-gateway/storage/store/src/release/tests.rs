use super::*;
use crate::incoming::{FrameSink, IncomingFrame};
use crate::reader::file_lines::Chunk;
use crate::reader::router::Router;
use crate::{Relayed, Storage};
use config::{FakeEnvironment, Request, load};
use logs::chunk::join::LineAssembler;
use model::envelope::{FileRef, FrameKind, IntakeMetadata};
use model::signal::Signal;
use process::route::Target;
use std::path::Path;
use telemetry::source::Source;
use telemetry::{Telemetry, now_ns};
use wal::{DestinationId, Epoch, Frame, Log, NodeId};

const HOLDS_DEBUG: &str = "where: { level: { not: debug } }, release_ignores: [ level ]";
const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";

/// A store with one destination, which gets the container log of one pod.
struct Node {
    storage: Storage,
    config: Arc<Config>,
    id: DestinationId,
    offset: u64,
}

impl Node {
    fn open(dir: &Path, name: &str, keys: &str) -> Node {
        Node::sending(dir, DestinationId::new("loki", name), &format!("url: 'http://127.0.0.1:1/push', {keys}"))
    }

    fn sending(dir: &Path, id: DestinationId, keys: &str) -> Node {
        let file = dir.join("gateway.yaml");
        let (kind, name) = id.as_str().split_once('/').unwrap();
        let storage = format!("path: '{}', max: 256MiB, compress: true, retain: {{ logs: 1h }}", dir.display());
        let text = format!("storage: {{ {storage} }}\nsend: {{ {kind}: {{ {name}: {{ {keys} }} }} }}\n");
        std::fs::write(&file, text).unwrap();
        let request = Request { files: vec![file], ..Request::default() };
        let config = load(&request, &FakeEnvironment::default()).unwrap_or_else(|e| panic!("{e}")).config;
        Node { storage: Storage::open(&config, Telemetry::new()).unwrap(), config: config.into(), id, offset: 0 }
    }

    fn log(&self) -> &Log {
        &self.storage.store.log(Signal::Logs).unwrap().log
    }

    fn frames(&self) -> Vec<Frame> {
        self.log().reader(0).read(usize::MAX).unwrap().frames
    }

    async fn write(&mut self, bytes: &str) {
        let path = "shop_web_0d1c2b3a-0000-4000-8000-00000000abcd/web/0.log".to_owned();
        let file = Some(FileRef { root: "pods".into(), path, offset: self.offset, ..FileRef::default() });
        self.offset += bytes.len() as u64;
        let intake_meta = IntakeMetadata { received_at: now_ns(), file, ..IntakeMetadata::default() };
        let signal = Signal::Logs;
        let kind = FrameKind::LogChunk;
        let source = Source::Probe;
        let items = bytes.lines().count() as u32;
        let body = vec![bytes.to_owned().into()];
        self.storage
            .intake
            .accept(IncomingFrame { signal, kind, items, intake_meta, body, source, origin: None })
            .await
            .unwrap();
    }

    /// Moves the destination's cursor to the end, and closes the store.
    fn deliver_and_close(self) {
        let end = self.log().stats().synced_seq;
        let waiting = self.log().waiting(&self.id).items;
        self.log().advance(&self.id, end, waiting, end);
        self.storage.close();
    }

    /// Releases a trace, or else the whole pod.
    fn start(&self, job: u64, trace: &str) -> Progress {
        self.start_in(job, trace, FrameRange { seqs: 0..self.log().stats().synced_seq, read_from: None })
    }

    fn start_in(&self, job: u64, trace: &str, range: FrameRange) -> Progress {
        let pod = "web".to_owned();
        let namespace = "shop".to_owned();
        let selection = Selection { trace_id: trace_id(trace), namespace, pod, ..Selection::default() };
        let request = ReleaseRequest { selection, ..ReleaseRequest::default() };
        self.storage.releases.start(job, self.config.clone(), request, Box::new(move |_, _| Ok(vec![range.clone()])))
    }

    async fn release(&self, trace: &str) -> ReleaseResponse {
        let response = finished(self.start(new_job(), trace)).await;
        assert_eq!((&response.nodes[0].error, response.unreadable), (&None, 0));
        response
    }

    /// Returns the lines that the destination gets from copies.
    fn released(&self) -> Vec<String> {
        let to = self.config.send.find(self.id.as_str());
        let recipient = Recipient::new(&self.config, &self.id);
        let router = Router::new(
            &self.id,
            &to.unwrap().routing(),
            &crate::reader::file_lines::labels(&self.config),
            Signal::Logs,
        )
        .unwrap()
        .unwrap();
        let mut frames = self.frames();
        let mut assembler = LineAssembler::new(0, 0);
        let mut lines = Vec::new();
        frames.retain(|frame| is_copy(frame) && !recipient.is_foreign(frame));
        for frame in router.split(&frames, &mut assembler).remove(&Target::Tenant(String::new())).unwrap_or_default() {
            Chunk::read(&frame).unwrap().walk(&mut assembler, &mut None, &mut |line| {
                lines.push(String::from_utf8_lossy(&line.text).into_owned());
                true
            });
        }
        lines
    }
}

async fn finished(mut progress: Progress) -> ReleaseResponse {
    progress.wait_for(|response| !response.is_running).await.unwrap().clone()
}

fn lines(texts: &[&str]) -> String {
    texts.iter().map(|text| format!("2026-12-26T10:00:00Z stdout F {text}\n")).collect()
}

#[tokio::test]
async fn a_line_that_spans_chunks_is_released_whole_and_once() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::open(dir.path(), "main", HOLDS_DEBUG);
    let traced = format!("DEBUG query trace_id={TRACE}");
    let text = lines(&[&format!("INFO sent trace_id={TRACE}"), "DEBUG other", &traced]);
    let (first, second) = text.split_at(text.len() - 10);
    node.write(first).await;
    node.write(second).await;
    assert_eq!(node.release(TRACE).await.logs, 1);
    let overlapping = node.release("").await;
    assert_eq!((overlapping.logs, overlapping.released_earlier), (1, 1));
    assert_eq!(node.released(), [&traced, "DEBUG other"]);
    node.storage.close();
}

#[tokio::test]
async fn only_the_lines_that_end_in_the_found_frames_are_released() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::open(dir.path(), "main", HOLDS_DEBUG);
    let text = lines(&["DEBUG before", "DEBUG within"]);
    let (first, second) = text.split_at(text.len() - 5);
    for bytes in [first, second, &lines(&["DEBUG after"])] {
        node.write(bytes).await;
    }
    let seq = node.frames()[0].seq;
    finished(node.start_in(new_job(), "", FrameRange { seqs: seq + 1..seq + 2, read_from: Some(seq) })).await;
    assert_eq!(node.released(), ["DEBUG within"]);
    node.storage.close();
}

#[tokio::test]
async fn equal_lines_are_each_released_once() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::open(dir.path(), "main", HOLDS_DEBUG);
    for _ in 0..2 {
        node.write(&lines(&["DEBUG tick"; 2])).await;
        assert_eq!(node.release("").await.logs, 2);
    }
    assert_eq!((node.release("").await.logs, node.released().len()), (0, 4));
    node.storage.close();
}

#[tokio::test]
async fn releases_at_the_same_time_share_the_records_and_a_job_runs_once() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::open(dir.path(), "main", HOLDS_DEBUG);
    node.write(&lines(&["DEBUG tick"; 1_000])).await;
    let all: Vec<Progress> = {
        let _turn = node.storage.releases.turn.lock();
        (0..=RUNNING_MAX as u64).map(|job| node.start(job, "")).collect()
    };
    let mut logs = 0;
    let mut errors = Vec::new();
    for (job, progress) in all.into_iter().enumerate() {
        let response = finished(progress).await;
        logs += response.logs;
        errors.extend(response.nodes[0].error.clone());
        assert!(job == RUNNING_MAX || finished(node.start(job as u64, "")).await == response);
    }
    assert_eq!((logs, node.released().len()), (1_000, 1_000));
    assert_eq!(errors, ["16 other releases are in progress; retry later"]);
    node.storage.close();
}

#[tokio::test]
#[ignore = "slow"]
async fn a_release_that_is_cut_continues_when_it_is_repeated() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::open(dir.path(), "main", HOLDS_DEBUG);
    for _ in 0..11 {
        node.write(&lines(&["DEBUG tick"; 9_091])).await;
    }
    for expected in [(100_000, true), (1, false)] {
        let response = node.release("").await;
        assert_eq!((response.logs, response.is_cut), expected);
    }
    node.storage.close();
}

#[tokio::test]
async fn what_was_sent_under_an_earlier_where_or_name_is_not_released() {
    let dir = tempfile::tempdir().unwrap();
    let holds_more = "where: { level: error }, release_ignores: [ level ]";
    for (keys, run) in [("timeout: 1s", 1), (HOLDS_DEBUG, 2), (holds_more, 3)] {
        let mut node = Node::open(dir.path(), "main", keys);
        node.write(&lines(&[&format!("DEBUG {run}"), &format!("INFO {run}")])).await;
        node.deliver_and_close();
    }
    let node = Node::open(dir.path(), "main", HOLDS_DEBUG);
    node.release("").await;
    node.storage.close();
    drop(node);
    let renamed = Node::open(dir.path(), "new", &format!("was: main, {HOLDS_DEBUG}"));
    assert_eq!(renamed.released(), ["DEBUG 2", "DEBUG 3", "INFO 3"]);
    renamed.deliver_and_close();
    let node = Node::open(dir.path(), "new", HOLDS_DEBUG);
    let response = node.release("").await;
    assert_eq!((response.logs, response.released_earlier), (0, 3));
    node.storage.close();
}

#[tokio::test]
async fn damaged_notes_cause_no_duplicates() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::open(dir.path(), "main", HOLDS_DEBUG);
    node.write(&lines(&["DEBUG 1"])).await;
    assert_eq!(node.release("").await.logs, 1);
    node.storage.close();
    drop(node);
    std::fs::write(dir.path().join("releases.json"), "{\"logs\":").unwrap();
    let node = Node::open(dir.path(), "main", HOLDS_DEBUG);
    assert_eq!(node.release("").await.released_earlier, 1);
    node.storage.close();
}

#[tokio::test]
async fn a_successor_knows_the_copies_that_were_handed_over_even_after_a_restart() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [mut leaving, successor] = dirs.each_ref().map(|dir| Node::open(dir.path(), "main", HOLDS_DEBUG));
    leaving.write(&lines(&["DEBUG passed"])).await;
    leaving.write(&lines(&[&format!("DEBUG {TRACE}"), "DEBUG waiting"])).await;
    assert_eq!(leaving.release(TRACE).await.logs, 1);
    let node = NodeId([1; 16]);
    let epoch = Epoch::default();
    let delivered = [leaving.id.delivered()];
    successor.storage.store.begin_relay(Signal::Logs, node, epoch, 1, 1).unwrap();
    for Frame { seq, items, codec, raw_len, payload, .. } in leaving.frames() {
        let done = if seq == 1 { &delivered[..] } else { &[] };
        let frame =
            Relayed { node, epoch, seq, items, codec, raw_len, hops: 0, done, payload: &payload, is_ahead: false };
        assert_eq!(successor.storage.intake.relay(Signal::Logs, Source::HandOver, &frame), Ok(true));
    }
    for node in [leaving, successor] {
        node.storage.close();
    }
    let successor = Node::open(dirs[1].path(), "main", HOLDS_DEBUG);
    successor.release("").await;
    assert_eq!(successor.released(), [&format!("DEBUG {TRACE}"), "DEBUG waiting"]);
    successor.storage.close();
}

#[tokio::test]
async fn a_chunk_that_another_gateway_got_whole_is_not_released_to_it() {
    for (selector, expected) in [("level: error, pod: web", 0), ("level: error, pod: other", 1)] {
        let dir = tempfile::tempdir().unwrap();
        let keys = format!(
            "endpoint: '127.0.0.1:1', tls: {{ cert_file: /c, key_file: /k, ca_file: /a }}, signals: [ logs ], \
             where: {{ {selector} }}, release_ignores: [ level, pod ]"
        );
        let mut node = Node::sending(dir.path(), DestinationId::new("edge", "core"), &keys);
        node.write(&lines(&["DEBUG 1"])).await;
        assert_eq!(node.release("").await.logs, expected, "{selector}");
        node.storage.close();
    }
}
