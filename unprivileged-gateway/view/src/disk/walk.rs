//! Walks the log lines, spans and profiles of frames, and reads only what the index and the coarse filters need.
//!
//! Indexing and searching both see records through this module, so they cannot disagree about a record's time, service
//! or level. A line of a file belongs to the frame that completes it. The copies that a release has
//! appended are skipped.

use crate::log_line::{self, LineGroup};
use crate::profiles::Window;
use crate::reader::is_time_profile;
use crate::records::{DecodeError, Encoded};
use crate::span::{self, SpanResource};
use crate::value::LINE_BYTES_MAX;
use bytes::Bytes;
use logs::chunk::FileLabels;
use logs::chunk::join::LineAssembler;
use logs::loki::severity_level;
use logs::record::Line;
use model::envelope::{FrameKind, IntakeMetadata};
use model::otlp::RequestKind;
use model::proto::otlp::{self, any_value, log_record, status};
use model::wire::{Fields, Value, WireError};
use std::collections::HashMap;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use store::frame_codec::DecodedFrame;
use store::reader::BATCH_BYTES;
use store::reader::file_lines::Chunk;
use store::release::is_copy;
use wal::{Frame, Log};
use xxhash_rust::xxh3::Xxh3Default;

/// The level of a failed span. Other spans, and profiles, have an empty level.
pub(super) const FAILED: &str = "error";
/// The memory for the unfinished lines of all files.
const OPEN_LINES_BYTES_MAX: usize = 8 << 20;
/// The maximum encoded size of the senders that are remembered. Each counts as at least [`SENDER_BYTES_MIN`].
const SENDERS_BYTES_MAX: usize = 256 << 10;
const SENDER_BYTES_MIN: usize = 512;

/// What the records of one resource and scope, file or profile have in common.
pub(super) struct Sender {
    pub(super) service: Arc<str>,
    pub(super) namespace: String,
    pub(super) pod: String,
    /// A hash that is the same on every node that holds the sender's records.
    pub(super) identity: u64,
    pub(super) shared: SenderDetails,
}

pub(super) enum SenderDetails {
    Lines(Arc<LineGroup>),
    /// The resource and the name of the scope.
    Spans(Arc<SpanResource>, Arc<str>),
    Nothing,
}

/// The fields of a record that are cheap to read. Times are in Unix nanoseconds.
pub(super) struct Head<'a> {
    pub(super) at: u64,
    /// The end of a span or profile. For a line it equals `at`.
    pub(super) end: u64,
    pub(super) trace_id: [u8; 16],
    level: &'static str,
    pub(super) content: Content<'a>,
}

pub(super) enum Content<'a> {
    /// An OTLP record, and the encoded body if it is a log record.
    Otlp(Encoded<'a>, &'a [u8]),
    Line(&'a Line<'a>),
    Profile(&'a Window),
}

impl Head<'_> {
    /// For a line of a file, this searches the text.
    pub(super) fn level(&self) -> &'static str {
        if let Content::Line(line) = self.content { log_line::file_level(line) } else { self.level }
    }
}

pub(super) trait Visitor {
    /// Returns whether to walk an OTLP request.
    fn request(&mut self, kind: RequestKind, raw: &[u8]) -> bool;
    /// Returns whether to walk the records that follow, up to the next sender.
    fn sender(&mut self, sender: &Sender) -> bool;
    /// `index` is the position of the record among those of its sender in the frame, after that of the sender.
    fn record(&mut self, frame: &DecodedFrame, sender: &Arc<Sender>, index: u64, head: Head<'_>);
}

/// Walks the frames of one WAL in their order.
pub(super) struct Walker {
    labels: Arc<FileLabels>,
    assembler: LineAssembler,
    /// The frame after the last one that the assembler has seen.
    next_seq: u64,
    senders: Senders,
}

/// The senders of recent frames, which are too slow to decode for every frame.
#[derive(Default)]
struct Senders {
    by_hash: HashMap<u64, Arc<Sender>>,
    bytes: usize,
}

impl Senders {
    fn get(
        &mut self,
        hash: u64,
        bytes: usize,
        decode: impl FnOnce() -> Result<Sender, DecodeError>,
    ) -> Result<Arc<Sender>, DecodeError> {
        if let Some(sender) = self.by_hash.get(&hash) {
            return Ok(sender.clone());
        }
        if self.bytes > SENDERS_BYTES_MAX {
            *self = Senders::default();
        }
        self.bytes += bytes.max(SENDER_BYTES_MIN);
        Ok(self.by_hash.entry(hash).insert_entry(Arc::new(decode()?)).get().clone())
    }
}

impl Walker {
    pub(super) fn new(labels: Arc<FileLabels>) -> Walker {
        // The few extra bytes let a line that is too long be marked as truncated.
        let assembler = LineAssembler::new(LINE_BYTES_MAX + 8, OPEN_LINES_BYTES_MAX);
        Walker { labels, assembler, next_seq: 0, senders: Senders::default() }
    }

    /// Returns the frame in which the oldest unfinished line begins.
    pub(super) fn read_from(&self) -> Option<u64> {
        self.assembler.first_needed_frame()
    }

    /// Prepares to walk from the frame `seq`, before which [`Walker::read_from`] once returned `read_from`.
    pub(super) fn seek(&mut self, log: &Log, read_from: Option<u64>, seq: u64) {
        if self.next_seq == seq && self.read_from() == read_from {
            return;
        }
        self.assembler = self.assembler.new_empty();
        self.next_seq = seq;
        let Some(read_from) = read_from else { return };
        let mut reader = log.search_reader(read_from);
        while reader.position() < seq {
            let Some(batch) =
                reader.read(BATCH_BYTES).ok().filter(|batch| batch.frames.len() + batch.skipped.len() > 0)
            else {
                return;
            };
            let chunks = batch.frames.iter().filter(|frame| frame.seq < seq && !is_copy(frame)).filter_map(Chunk::open);
            for chunk in chunks {
                chunk.read_open_lines(&mut self.assembler);
            }
        }
    }

    /// Returns false if the frame cannot be decoded. Some of its records may have been visited by then.
    pub(super) fn walk(&mut self, frame: &Frame, visitor: &mut impl Visitor) -> bool {
        self.next_seq = frame.seq + 1;
        if is_copy(frame) {
            return true;
        }
        let Some(chunk) = Chunk::open(frame) else { return false };
        self.walk_lines(&chunk, visitor);
        match chunk.decoded.kind {
            FrameKind::OtlpLogs => self.walk_request(RequestKind::Logs, &chunk.decoded, visitor).is_ok(),
            FrameKind::OtlpTraces => self.walk_request(RequestKind::Traces, &chunk.decoded, visitor).is_ok(),
            FrameKind::Pprof if is_time_profile(&chunk.decoded.intake_meta) => walk_profile(&chunk.decoded, visitor),
            _ => true,
        }
    }

    fn walk_lines(&mut self, chunk: &Chunk<'_>, visitor: &mut impl Visitor) {
        let Walker { labels, assembler, senders, .. } = self;
        // The output and the errors of a container alternate, so the senders of both are kept.
        let mut source = None;
        let mut known = Vec::new();
        let mut current = None;
        let mut index = 0;
        chunk.walk(assembler, &mut None, &mut |line| {
            if source.as_ref().is_none_or(|source| !Arc::ptr_eq(source, &line.source)) {
                source = Some(line.source.clone());
                current = None;
                known.clear();
            }
            let at = known.iter().position(|(stream, _)| *stream == line.stream).unwrap_or_else(|| {
                known.push((line.stream, file_sender(senders, &line, labels)));
                known.len() - 1
            });
            let sender = &known[at].1;
            if current.is_none_or(|(current, _)| current != at) {
                current = Some((at, visitor.sender(sender)));
            }
            index += 1;
            if current.is_some_and(|(_, is_wanted)| is_wanted) {
                let trace_id = line.trace_id.unwrap_or_default();
                let content = Content::Line(&line);
                let head = Head { at: line.at, end: line.at, trace_id, level: "", content };
                visitor.record(&chunk.decoded, sender, index, head);
            }
            true
        });
    }

    fn walk_request(
        &mut self,
        kind: RequestKind,
        frame: &DecodedFrame,
        visitor: &mut impl Visitor,
    ) -> Result<(), DecodeError> {
        if !visitor.request(kind, &frame.raw) {
            return Ok(());
        }
        let mut scopes = 0;
        for (number, resource) in Encoded::resources(kind, &frame.raw).enumerate() {
            let resource = resource?;
            let (resource_hash, resource_bytes) = hash_resource(kind, &frame.intake_meta, number, resource)?;
            for scope in resource.scopes() {
                let scope = scope?;
                let (hash, bytes) = hash_header(resource_hash, resource_bytes, scope)?;
                let decode = || otlp_sender(kind, &frame.intake_meta, number, resource, scope, hash);
                let sender = self.senders.get(hash, bytes, decode)?;
                scopes += 1;
                if !visitor.sender(&sender) {
                    continue;
                }
                for (index, record) in (scopes << 32..).zip(scope.encoded_records()) {
                    let head = match kind {
                        RequestKind::Logs => log_head(record?, frame.intake_meta.received_at)?,
                        _ => span_head(record?)?,
                    };
                    visitor.record(frame, &sender, index, head);
                }
            }
        }
        Ok(())
    }
}

fn hash_of(value: impl Hash) -> u64 {
    let mut hasher = Xxh3Default::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Adds the description of a resource or scope to a hash and to a count of bytes.
fn hash_header(hash: u64, bytes: usize, message: Encoded<'_>) -> Result<(u64, usize), WireError> {
    message.encoded_header().try_fold((hash, bytes), |(hash, bytes), part| {
        part.map(|part| (xxhash_rust::xxh3::xxh3_64_with_seed(part, hash), bytes + part.len()))
    })
}

/// Hashes everything from which the sender of a resource's records is made, except for the scope.
fn hash_resource(
    kind: RequestKind,
    meta: &IntakeMetadata,
    number: usize,
    resource: Encoded<'_>,
) -> Result<(u64, usize), WireError> {
    let mut hasher = Xxh3Default::new();
    for pair in meta.enrichment_of(number) {
        pair.hash(&mut hasher);
    }
    match kind {
        RequestKind::Logs => (&meta.promoted, &meta.labels).hash(&mut hasher),
        _ => (&meta.peer, meta.connection).hash(&mut hasher),
    }
    hash_header(hasher.finish(), 0, resource)
}

fn otlp_sender(
    kind: RequestKind,
    meta: &IntakeMetadata,
    number: usize,
    resource: Encoded<'_>,
    scope: Encoded<'_>,
    hash: u64,
) -> Result<Sender, DecodeError> {
    if kind == RequestKind::Logs {
        return Ok(line_sender(log_line::otlp_group(meta, number, &resource.header()?, &scope.header()?), hash));
    }
    let origin = span::origin(meta, number, &resource.header()?);
    let attributes: serde_json::Value = serde_json::from_str(origin.resource.get()).unwrap_or_default();
    let [namespace, pod] =
        ["k8s.namespace.name", "k8s.pod.name"].map(|name| attributes[name].as_str().unwrap_or_default().to_owned());
    let service = origin.service.clone();
    let shared = SenderDetails::Spans(Arc::new(origin), span::scope_name(scope)?);
    // A span has IDs of its own, so its sender adds nothing to its identity.
    Ok(Sender { service, namespace, pod, identity: 0, shared })
}

fn file_sender(senders: &mut Senders, line: &Line<'_>, labels: &FileLabels) -> Arc<Sender> {
    let source = &line.source;
    let stream = line.stream.map(|stream| stream.name());
    // The labels of a file depend on the configuration of the node that reads it, so its identity has none of them.
    let identity = hash_of((&source.root, &source.path, source.id, stream));
    let hash = hash_of((identity, &source.enrichment, &source.written, source.pod.as_ref().map(|pod| &pod.pod)));
    let decode = || line_sender(log_line::file_group(line, labels), identity);
    senders.get(hash, source.path.len(), || Ok(decode())).unwrap_or_else(|_| Arc::new(decode()))
}

fn line_sender(group: LineGroup, identity: u64) -> Sender {
    let [namespace, pod] = [["namespace", "k8s_namespace_name"], ["pod", "k8s_pod_name"]].map(|names| {
        let value = names.iter().find_map(|name| group.labels.get(*name).or_else(|| group.metadata.get(*name)));
        value.cloned().unwrap_or_default()
    });
    Sender {
        service: group.service.as_str().into(),
        namespace,
        pod,
        identity,
        shared: SenderDetails::Lines(Arc::new(group)),
    }
}

#[inline]
fn log_head(record: Encoded<'_>, received_at: u64) -> Result<Head<'_>, WireError> {
    let mut times = [0, 0];
    let mut number = 0;
    let mut text = &[][..];
    let mut body = &[][..];
    let mut trace_id = [0; 16];
    for field in Fields(record.bytes()) {
        match field? {
            (log_record::TIME_UNIX_NANO, Value::Fixed64(time)) => times[0] = time,
            (log_record::OBSERVED_TIME_UNIX_NANO, Value::Fixed64(observed)) => times[1] = observed,
            (log_record::SEVERITY_NUMBER, Value::Varint(severity)) => number = severity as i32,
            (log_record::SEVERITY_TEXT, Value::Bytes(severity)) => text = severity,
            (log_record::BODY, Value::Bytes(value)) => body = value,
            (log_record::TRACE_ID, Value::Bytes(id)) => trace_id = id.try_into().unwrap_or_default(),
            _ => {}
        }
    }
    let at = times.into_iter().find(|at| *at != 0).unwrap_or(received_at);
    let in_text = || logs::level::detect(model::edit::last(body, model::proto::otlp::any_value::STRING_VALUE));
    let level =
        (number == 0 && text.is_empty()).then(in_text).flatten().unwrap_or_else(|| severity_level(number, text));
    Ok(Head { at, end: at, trace_id, level, content: Content::Otlp(record, body) })
}

#[inline]
fn span_head(record: Encoded<'_>) -> Result<Head<'_>, WireError> {
    let mut head = Head { at: 0, end: 0, trace_id: [0; 16], level: "", content: Content::Otlp(record, &[]) };
    for field in Fields(record.bytes()) {
        match field? {
            (otlp::span::TRACE_ID, Value::Bytes(id)) => head.trace_id = id.try_into().unwrap_or_default(),
            (otlp::span::START_TIME_UNIX_NANO, Value::Fixed64(start)) => head.at = start,
            (otlp::span::END_TIME_UNIX_NANO, Value::Fixed64(end)) => head.end = end,
            (otlp::span::STATUS, Value::Bytes(status)) => {
                for field in Fields(status) {
                    if let (status::CODE, Value::Varint(code)) = field? {
                        head.level = if code as i32 == 2 { FAILED } else { "" };
                    }
                }
            }
            _ => {}
        }
    }
    Ok(Head { end: head.end.max(head.at), ..head })
}

fn walk_profile(frame: &DecodedFrame, visitor: &mut impl Visitor) -> bool {
    let Ok(window) = Window::read(&frame.intake_meta, &frame.raw) else { return false };
    let (namespace, pod) = window.pod();
    let (at, end) = window.times();
    let identity = hash_of(&frame.intake_meta.enrichment);
    let sender = Sender {
        service: "".into(),
        namespace: namespace.into(),
        pod: pod.into(),
        identity,
        shared: SenderDetails::Nothing,
    };
    if visitor.sender(&sender) {
        let head = Head { at, end, trace_id: [0; 16], level: "", content: Content::Profile(&window) };
        visitor.record(frame, &Arc::new(sender), 0, head);
    }
    true
}

/// Returns the string in an encoded `AnyValue`.
pub(super) fn string_of(value: &[u8]) -> &[u8] {
    model::otlp::occurrences(value, any_value::STRING_VALUE).flatten().last().unwrap_or_default()
}

/// Returns the part of a frame that holds a record, without a copy.
pub(super) fn slice(frame: &DecodedFrame, record: Encoded<'_>) -> Bytes {
    frame.raw.slice_ref(record.bytes())
}
