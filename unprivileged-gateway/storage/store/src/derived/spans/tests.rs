//! Tests that spans are counted once, through failed syncs, hand-overs and crashes.

use super::*;
use crate::Storage;
use config::{FakeEnvironment, Request, load};
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::metrics::v1::{metric::Data, number_data_point::Value};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, TracesData, span::SpanKind};
use prost::Message;
use telemetry::Telemetry;
use tempfile::TempDir;
use wal::{Epoch, Frame, Log, NodeId};

const SENDER: (NodeId, Epoch) = (NodeId([3; 16]), Epoch { counter: 1, random: 7 });

/// A store whose traces are synced only by [`Member::sync`].
struct Member {
    storage: Storage,
    directory: Arc<TempDir>,
}

impl Member {
    fn new() -> Member {
        Member::open(Arc::new(tempfile::tempdir().unwrap()))
    }

    /// Stops without saving the state, and starts again.
    fn crash(self) -> Member {
        let directory = self.directory.clone();
        drop(self);
        Member::open(directory)
    }

    fn open(directory: Arc<TempDir>) -> Member {
        let file = directory.path().join("gateway.yaml");
        let storage = format!("storage: {{ path: '{}', max: 64MiB }}", directory.path().join("wal").display());
        let send = "send: { otlp: { all: { endpoint: 'http://127.0.0.1:1', signals: [ traces, metrics ] } } }";
        std::fs::write(&file, [&storage, send, "span_metrics: {}", "service_graph: {}"].join("\n")).unwrap();
        let loaded = load(&Request { files: vec![file], ..Request::default() }, &FakeEnvironment::default());
        let storage = Storage::open(&loaded.unwrap_or_else(|e| panic!("{e}")).config, Telemetry::new()).unwrap();
        let (node, epoch) = SENDER;
        storage.store.begin_relay(Signal::Traces, node, epoch, 0, 0).unwrap();
        storage.store.shards(Signal::Traces)[0].committer.stop();
        let member = Member { storage, directory };
        member.sync();
        member
    }

    fn log(&self, signal: Signal) -> &Log {
        &self.storage.store.shards(signal)[0].log
    }

    fn frames(&self, signal: Signal) -> Vec<Frame> {
        let frames = self.log(signal).reader(0).read(usize::MAX).unwrap().frames;
        frames.into_iter().filter(|frame| frame.items > 0).collect()
    }

    fn sync(&self) {
        let _ = self.log(Signal::Traces).commit(now_ns()).unwrap();
    }

    /// Makes the WAL refuse the pending frames, because a file is in place of its directory, and reopens it.
    fn fail_sync(&self) {
        let path = |name: &str| self.directory.path().join("wal").join(name);
        std::fs::rename(path("traces"), path("aside")).unwrap();
        std::fs::write(path("traces"), "").unwrap();
        assert!(self.log(Signal::Traces).roll(now_ns()).is_err());
        std::fs::remove_file(path("traces")).unwrap();
        std::fs::rename(path("aside"), path("traces")).unwrap();
        self.log(Signal::Traces).reopen(now_ns()).unwrap();
    }

    fn receive(&self, spans: u32) {
        let signal = Signal::Traces;
        let kind = FrameKind::OtlpTraces;
        let source = Source::OtlpGrpc;
        let intake_meta = IntakeMetadata { received_at: now_ns(), ..IntakeMetadata::default() };
        let body = vec![request(spans).into()];
        let frame = IncomingFrame { signal, kind, items: spans, intake_meta, body, source, origin: None };
        self.storage.intake.append(&frame, None).unwrap();
    }

    /// Appends another gateway's frame, and returns whether it is new.
    fn relay(&self, source: Source, seq: u64, payload: &[u8]) -> bool {
        let (node, epoch) = SENDER;
        let codec = Codec::Raw;
        let raw_len = payload.len() as u32;
        let frame =
            Relayed { node, epoch, seq, items: 1, codec, raw_len, hops: 1, done: &[], payload, is_ahead: false };
        self.storage.intake.relay(Signal::Traces, source, &frame).unwrap()
    }

    /// Exports the metrics, and returns the numbers of spans and of calls in them.
    async fn counted(&self) -> [i64; 2] {
        self.storage.intake.export_span_metrics(true).await;
        let decode = |frame: Frame| ExportMetricsServiceRequest::decode(frame_codec::open(&frame).unwrap().raw);
        let resources = self.frames(Signal::Metrics).into_iter().flat_map(|it| decode(it).unwrap().resource_metrics);
        let metrics: Vec<_> = resources.flat_map(|it| it.scope_metrics).flat_map(|it| it.metrics).collect();
        ["traces.span.metrics.calls", "traces_service_graph_request_total"].map(|name| {
            let Some(metric) = metrics.iter().rfind(|metric| metric.name == name) else { return 0 };
            let Some(Data::Sum(sum)) = &metric.data else { panic!("{metric:?}") };
            let Some(Value::AsInt(count)) = sum.data_points.last().unwrap().value else { panic!("{sum:?}") };
            count
        })
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.storage.close();
    }
}

/// Returns a request with root spans of one service. Each of them is also a call.
fn request(spans: u32) -> Vec<u8> {
    request_of(SpanKind::Server, spans)
}

fn request_of(kind: SpanKind, spans: u32) -> Vec<u8> {
    let span = Span { trace_id: vec![1; 16], span_id: vec![1; 8], kind: kind.into(), ..Span::default() };
    let value = Some(AnyValue { value: Some(any_value::Value::StringValue("cart".into())) });
    let attributes = vec![KeyValue { key: "service.name".into(), value, ..KeyValue::default() }];
    let resource = Some(Resource { attributes, ..Resource::default() });
    let scope_spans = vec![ScopeSpans { spans: vec![span; spans as usize], ..ScopeSpans::default() }];
    TracesData { resource_spans: vec![ResourceSpans { resource, scope_spans, ..Default::default() }] }.encode_to_vec()
}

/// Returns the payload of a frame from an edge that counts nothing.
fn of_edge(spans: u32) -> Vec<u8> {
    [envelope::header(FrameKind::OtlpTraces, &IntakeMetadata::default()), request(spans)].concat()
}

#[tokio::test]
async fn spans_that_are_sent_again_after_a_failed_sync_are_counted_once() {
    let member = Member::new();
    let send = || {
        member.receive(1);
        assert!(member.relay(Source::Edge, 0, &of_edge(10)));
    };
    send();
    assert_eq!(member.counted().await, [0; 2], "the sync is outstanding");
    member.fail_sync();
    assert_eq!(member.counted().await, [0; 2], "the sync has failed");
    send();
    member.sync();
    assert!(!member.relay(Source::Edge, 0, &of_edge(10)));
    assert_eq!(member.counted().await, [11; 2]);
}

#[tokio::test]
async fn a_backlog_that_is_handed_over_is_counted_only_by_the_leaving_member() {
    let leaving = Member::new();
    let staying = Member::new();
    leaving.receive(1);
    assert!(leaving.relay(Source::Edge, 0, &of_edge(10)));
    leaving.sync();
    let backlog = leaving.frames(Signal::Traces);
    assert_eq!((backlog.len(), leaving.counted().await), (2, [11; 2]));
    for (seq, frame) in (0..).zip(&backlog) {
        assert!(staying.relay(Source::HandOver, seq, &frame_codec::raw_payload(frame)));
    }
    staying.receive(100);
    staying.sync();
    assert_eq!(staying.counted().await, [100; 2]);
}

#[tokio::test]
async fn every_span_counts_once_after_a_crash_wherever_the_state_was_saved() {
    for saved_after in 0..5 {
        let member = Member::new();
        for step in 0..4 {
            match step {
                0 => member.receive(1),
                1 => member.sync(),
                2 => assert_eq!(member.counted().await, [1; 2]),
                _ => assert!(member.relay(Source::Edge, 0, &of_edge(10))),
            }
            if step == saved_after {
                member.storage.derived.save();
            }
        }
        member.sync();
        assert_eq!(member.crash().crash().counted().await, [11; 2], "saved after step {saved_after}");
    }
}

#[tokio::test]
async fn a_waiting_half_survives_a_crash_only_on_the_member_that_has_it() {
    let (sender, owner) = (Member::new(), Member::new());
    let header = envelope::header(FrameKind::OtlpTraces, &IntakeMetadata::default());
    assert!(sender.relay(Source::Edge, 0, &[header, request_of(SpanKind::Client, 3)].concat()));
    sender.sync();

    assert_eq!(sender.counted().await, [3, 0], "an orderly stop keeps the halves");
    let sender = sender.crash().crash();
    for batch in sender.storage.derived.take_foreign_halves(|_| Some(1), 1 << 20).await {
        assert!(owner.storage.derived.receive_halves(&batch.bytes).await);
    }
    for (member, expected) in [(sender.crash(), [3, 0]), (owner.crash(), [0, 3])] {
        member.storage.derived.spans.state.lock().analyzer.expire_all(now_ns());
        assert_eq!(member.counted().await, expected);
    }
}

#[tokio::test]
async fn a_frame_with_too_many_spans_is_refused_from_an_edge_and_never_read_from_a_member() {
    let mut payload = envelope::header(FrameKind::OtlpTraces, &IntakeMetadata::default());
    let mut scopes = Vec::new();
    model::wire::put_bytes(&mut scopes, 2, &[2 << 3 | 2, 0].repeat(model::record_limit::RECORDS_MAX + 1));
    model::wire::put_bytes(&mut payload, 1, &scopes);
    let raw_len = payload.len() as u32;
    let (codec, payload) = frame_codec::recompress(Codec::Lz4, payload.into());
    let (node, epoch) = SENDER;
    let frame = Relayed {
        node,
        epoch,
        seq: 0,
        items: 1,
        codec,
        raw_len,
        hops: 1,
        done: &[],
        payload: &payload,
        is_ahead: false,
    };

    let member = Member::new();
    let refusal = member.storage.intake.relay(Signal::Traces, Source::Edge, &frame).unwrap_err();
    assert_eq!(refusal.class, crate::incoming::RefusalClass::Invalid);
    assert_eq!(member.storage.intake.relay(Signal::Traces, Source::HandOver, &frame), Ok(true));
    member.sync();
    assert!(frame_codec::open(&member.frames(Signal::Traces)[0]).is_err());
}

#[tokio::test]
async fn a_state_that_cannot_be_saved_is_a_problem_until_it_is_saved() {
    let member = Member::new();
    let subjects = || -> Vec<String> {
        let problems = member.storage.store.telemetry().problems();
        problems.update("node", Default::default(), &|_| true, telemetry::problems::Moment::now());
        problems.list().problems.into_iter().map(|problem| problem.subject).collect()
    };
    member.receive(3);
    member.sync();
    member.counted().await;

    let file = member.directory.path().join("wal/derived.bin");
    std::fs::remove_file(&file).unwrap();
    std::fs::create_dir(&file).unwrap();
    member.storage.derived.save();
    assert_eq!(subjects(), ["derived.bin"]);

    std::fs::remove_dir(&file).unwrap();
    member.storage.derived.save();
    assert_eq!(subjects(), [""; 0]);
}
