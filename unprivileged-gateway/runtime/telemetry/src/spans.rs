//! The gateway's own spans, which sample a few WAL commits and pushes to backends per second.
//!
//! Each second, the first commit of each WAL and the first push to each destination are sampled, plus a few slow or
//! failed ones. A push is the child of the sampled commit that contains its last record. Spans go only to the local
//! view, so they cause no further commits or pushes.

use crate::destination_info::{DestinationInfo, Request};
use model::destination::ExportProtocol;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, Status, TracesData};
use parking_lot::Mutex;
use prost::Message as _;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};

/// The service name of the spans.
pub const SERVICE: &str = "bulkhead-gateway";
/// The maximum number of WALs and destinations that get one span per second regardless of the outcome.
const NAMES_PER_SECOND: usize = 8;
/// The maximum number of additional spans per second for slow or failed operations.
const NOTABLE_PER_SECOND: u32 = 4;
const SLOW_COMMIT_S: f64 = 0.1;
const SLOW_PUSH_S: f64 = 1.0;
/// The maximum number of spans that are buffered for the view. Further spans are dropped.
const WAITING_MAX: usize = 256;
/// The number of recent commits that a push can become a child of.
const PARENTS_MAX: usize = 64;

/// One write and sync of a WAL.
#[derive(Clone, Copy, Debug)]
pub struct Commit {
    /// The name of a signal or of the quarantine.
    pub log: &'static str,
    pub shard: usize,
    pub seconds: f64,
    pub frames: u64,
    pub bytes: u64,
    /// All frames below this sequence number are synced.
    pub below: u64,
    pub ok: bool,
}

#[derive(Default)]
pub(super) struct Spans {
    on: AtomicBool,
    buffer: Mutex<SpanBuffer>,
}

#[derive(Default)]
struct SpanBuffer {
    waiting: Vec<Span>,
    /// The recent commits, oldest first.
    parents: VecDeque<Parent>,
    /// The current Unix second. `names` and `notable` track the spans that were sampled in it.
    second: u64,
    names: Vec<String>,
    notable: u32,
}

struct Parent {
    log: &'static str,
    shard: usize,
    first: u64,
    below: u64,
    trace_id: Vec<u8>,
    span_id: Vec<u8>,
}

impl Spans {
    /// Enables sampling. It stays off without a local view.
    pub(super) fn turn_on(&self) {
        self.on.store(true, Ordering::Relaxed);
    }

    fn is_on(&self) -> bool {
        self.on.load(Ordering::Relaxed)
    }

    pub(super) fn commit(&self, commit: &Commit, now_ns: u64) {
        if !self.is_on() {
            return;
        }
        let mut buffer = self.buffer.lock();
        let name = format!("commit {}", commit.log);
        if !buffer.should_sample(&name, !commit.ok || commit.seconds >= SLOW_COMMIT_S, now_ns) {
            return;
        }
        let mut span = new_span(name, SpanKind::Internal, commit.seconds, now_ns);
        let first = commit.below.saturating_sub(commit.frames);
        span.attributes = vec![
            text("bulkhead.log", commit.log),
            number("bulkhead.frames", commit.frames),
            number("bulkhead.bytes", commit.bytes),
            number("bulkhead.seq.first", first),
        ];
        if !commit.ok {
            span.status = Some(failure("failed to write the WAL; senders keep the unacknowledged records"));
        }
        let parent = Parent {
            log: commit.log,
            shard: commit.shard,
            first,
            below: commit.below,
            trace_id: span.trace_id.clone(),
            span_id: span.span_id.clone(),
        };
        if buffer.parents.len() == PARENTS_MAX {
            buffer.parents.pop_front();
        }
        buffer.parents.push_back(parent);
        buffer.waiting.push(span);
    }

    pub(super) fn push(&self, to: &DestinationInfo, request: &Request, now_ns: u64) {
        if !self.is_on() {
            return;
        }
        let is_success = match to.wire {
            ExportProtocol::OtlpGrpc => request.status == 0,
            _ => (200..300).contains(&request.status),
        };
        let mut buffer = self.buffer.lock();
        let name = format!("push {}", to.label());
        if !buffer.should_sample(&name, !is_success || request.seconds >= SLOW_PUSH_S, now_ns) {
            return;
        }
        let mut span = new_span(name, SpanKind::Client, request.seconds, now_ns);
        if let Some(parent) = buffer.parent(request) {
            span.trace_id = parent.trace_id.clone();
            span.parent_span_id = parent.span_id.clone();
        }
        span.attributes = vec![
            text("bulkhead.destination", &to.label()),
            text("bulkhead.signal", request.signal.name()),
            number("bulkhead.records", request.items),
            number("bulkhead.bytes", request.bytes),
            text("server.address", &to.host),
        ];
        let code = match to.wire {
            ExportProtocol::OtlpGrpc => "rpc.grpc.status_code",
            _ => "http.response.status_code",
        };
        match request.status {
            -1 => span.status = Some(failure("no response")),
            status => span.attributes.push(signed_number(code, i64::from(status))),
        }
        if !is_success && request.status != -1 {
            span.status = Some(failure(&format!("returned status {}", request.status)));
        }
        buffer.waiting.push(span);
    }

    /// Returns the buffered spans as an OTLP request with their count, or `None` if there are none.
    pub(super) fn take(&self, node: &str) -> Option<(Vec<u8>, u32)> {
        let spans = std::mem::take(&mut self.buffer.lock().waiting);
        if spans.is_empty() {
            return None;
        }
        let count = spans.len() as u32;
        let scope = InstrumentationScope { name: "bulkhead".to_owned(), ..InstrumentationScope::default() };
        let attributes = vec![
            text("service.name", SERVICE),
            text("service.version", env!("CARGO_PKG_VERSION")),
            text("host.name", node),
        ];
        let scope_spans = vec![ScopeSpans { scope: Some(scope), spans, ..ScopeSpans::default() }];
        let resource = Some(Resource { attributes, ..Resource::default() });
        let resource_spans = vec![ResourceSpans { resource, scope_spans, ..ResourceSpans::default() }];
        Some((TracesData { resource_spans }.encode_to_vec(), count))
    }
}

impl SpanBuffer {
    /// Decides whether a span with this name is sampled in the current second.
    fn should_sample(&mut self, name: &str, notable: bool, now_ns: u64) -> bool {
        let second = now_ns / 1_000_000_000;
        if second != self.second {
            self.second = second;
            self.notable = 0;
            self.names.clear();
        }
        if self.waiting.len() >= WAITING_MAX {
            return false;
        }
        if self.names.len() < NAMES_PER_SECOND && !self.names.iter().any(|kept| kept == name) {
            self.names.push(name.to_owned());
            return true;
        }
        let has_space = notable && self.notable < NOTABLE_PER_SECOND;
        self.notable += u32::from(has_space);
        has_space
    }

    fn parent(&self, request: &Request) -> Option<&Parent> {
        let holds = |parent: &&Parent| {
            (parent.log, parent.shard) == (request.signal.name(), request.shard)
                && (parent.first..parent.below).contains(&request.last_seq)
        };
        self.parents.iter().rev().find(holds)
    }
}

/// Creates a root span that ends at `now_ns`.
fn new_span(name: String, kind: SpanKind, seconds: f64, now_ns: u64) -> Span {
    let length = (seconds.max(0.0) * 1e9) as u64;
    Span {
        // An all-zero id is invalid; setting one bit avoids it without a branch.
        trace_id: (fastrand::u128(..) | 1).to_be_bytes().to_vec(),
        span_id: (fastrand::u64(..) | 1).to_be_bytes().to_vec(),
        name,
        kind: kind as i32,
        start_time_unix_nano: now_ns.saturating_sub(length),
        end_time_unix_nano: now_ns,
        ..Span::default()
    }
}

fn failure(message: &str) -> Status {
    Status { message: message.to_owned(), code: StatusCode::Error as i32 }
}

fn text(key: &str, value: &str) -> KeyValue {
    attribute(key, Value::StringValue(value.to_owned()))
}

fn number(key: &str, value: u64) -> KeyValue {
    signed_number(key, i64::try_from(value).unwrap_or(i64::MAX))
}

fn signed_number(key: &str, value: i64) -> KeyValue {
    attribute(key, Value::IntValue(value))
}

fn attribute(key: &str, value: Value) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }), ..KeyValue::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::signal::Signal;

    const NOW: u64 = 1_700_000_000_000_000_000;

    fn on() -> Spans {
        let spans = Spans::default();
        spans.turn_on();
        spans
    }

    fn commit(seconds: f64, below: u64) -> Commit {
        Commit { log: "logs", shard: 0, seconds, frames: 3, bytes: 900, below, ok: true }
    }

    fn request(status: i32, last_seq: u64) -> Request {
        Request { signal: Signal::Logs, status, seconds: 0.02, bytes: 500, items: 9, age_s: None, shard: 0, last_seq }
    }

    fn loki() -> DestinationInfo {
        DestinationInfo {
            kind: "loki".to_owned(),
            name: "logs".to_owned(),
            wire: ExportProtocol::LokiPush,
            signals: vec![Signal::Logs],
            url: "http://127.0.0.1:3100".to_owned(),
            host: "127.0.0.1:3100".to_owned(),
            tenant: String::new(),
            ..DestinationInfo::default()
        }
    }

    fn taken(spans: &Spans) -> Vec<Span> {
        let Some((raw, count)) = spans.take("n1") else { return Vec::new() };
        let request = TracesData::decode(&raw[..]).unwrap();
        assert_eq!(model::otlp::check(model::otlp::RequestKind::Traces, &raw).unwrap().items, count);
        request.resource_spans.into_iter().flat_map(|r| r.scope_spans).flat_map(|s| s.spans).collect()
    }

    #[test]
    fn a_push_is_the_child_of_the_commit_that_holds_its_last_record() {
        let spans = on();
        spans.commit(&commit(0.004, 10), NOW);
        spans.push(&loki(), &request(204, 9), NOW + 1_000_000_000);
        spans.push(&loki(), &request(204, 10), NOW + 2_000_000_000);
        let taken = taken(&spans);
        let [commit, child, foreign] = &taken[..] else { panic!("{taken:?}") };
        assert_eq!((commit.name.as_str(), child.name.as_str()), ("commit logs", "push loki/logs"));
        assert_eq!((&child.trace_id, &child.parent_span_id), (&commit.trace_id, &commit.span_id));
        assert!(foreign.parent_span_id.is_empty() && foreign.trace_id != commit.trace_id);
        assert_eq!(commit.end_time_unix_nano - commit.start_time_unix_nano, 4_000_000);
        let has = |span: &Span, key: &str, value: i64| {
            let expected = Some(Value::IntValue(value));
            span.attributes.iter().any(|a| a.key == key && a.value.as_ref().and_then(|v| v.value.clone()) == expected)
        };
        assert!(has(child, "bulkhead.bytes", 500) && has(child, "bulkhead.records", 9));
        assert!(has(child, "http.response.status_code", 204) && child.status.is_none());
    }

    #[test]
    fn each_second_samples_one_span_per_name_and_a_few_slow_or_failed_ones() {
        let spans = on();
        for i in 0..1000 {
            spans.commit(&commit(0.001, 10 + i), NOW);
        }
        for i in 0..1000 {
            spans.commit(&Commit { log: "traces", ..commit(0.001, 10 + i) }, NOW);
        }
        assert_eq!(taken(&spans).len(), 2, "one span per WAL");
        for i in 0..1000 {
            spans.commit(&commit(0.5, 10 + i), NOW);
        }
        assert_eq!(taken(&spans).len(), 4);
        for _ in 0..1000 {
            spans.push(&loki(), &request(503, 0), NOW);
        }
        let failed = taken(&spans);
        assert_eq!(failed.len(), 1, "the first push is sampled although the limit for failures is reached");
        assert!(
            failed[0].status.as_ref().is_some_and(|status| status.code == 2 && status.message == "returned status 503")
        );
        spans.commit(&commit(0.001, 10), NOW + 1_000_000_000);
        assert_eq!(taken(&spans).len(), 1, "the limits reset every second");
    }

    #[test]
    fn spans_are_kept_only_with_a_view_and_only_up_to_the_limit() {
        let spans = Spans::default();
        spans.commit(&commit(0.001, 10), NOW);
        assert!(spans.take("n1").is_none());
        spans.turn_on();
        for second in 0..10_000 {
            spans.commit(&commit(0.001, 10), NOW + second * 1_000_000_000);
        }
        assert_eq!(taken(&spans).len(), WAITING_MAX);
        assert_eq!(spans.buffer.lock().parents.len(), PARENTS_MAX);
    }
}
