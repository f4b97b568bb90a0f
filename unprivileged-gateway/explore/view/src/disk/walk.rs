//! Walks the log lines, spans and profiles of frames, and reads only what the index and the coarse filters need.
//!
//! Indexing and searching both see records through this module, so they cannot disagree about a record's time, service
//! or level. A line of a file belongs to the frame that completes it. The copies that a release has
//! appended are skipped.

use crate::instance::is_loopback;
use crate::log_line::{self, LineGroup, SEARCHED_BYTES_MAX};
use crate::patterns::LineShape;
use crate::profiles::{Window, is_time_profile};
use crate::records::{DecodeError, Encoded};
use crate::search::line::OwnPart;
use crate::span::{self, SpanHead, SpanResource};
use crate::value::{VALUE_BYTES_MAX, cut};
use expression::{Arena, Field, Record};
use logs::chunk::FileLabels;
use logs::chunk::join::LineAssembler;
use logs::loki::severity_level;
use logs::record::Line;
use model::envelope::{FrameKind, IntakeMetadata};
use model::generations::Generations;
use model::otlp::RequestKind;
use model::proto::otlp::{instrumentation_scope, log_record};
use model::wire::{Fields, Value, WireError};
use process::{FrameFields, GroupContext, LineRecord, RecordView, StageSignal};
use std::borrow::Cow;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use store::Outlet;
use store::frame_codec::DecodedFrame;
use store::reader::BATCH_BYTES;
use store::reader::file_lines::Chunk;
use store::release::is_copy;
use wal::{Frame, Log};
use xxhash_rust::xxh3::{Xxh3Default, xxh3_64_with_seed};

/// The level of a failed span. Other spans, and profiles, have an empty level.
pub(super) const FAILED: &str = "error";
/// The memory for the unfinished lines of all files.
const OPEN_LINES_BYTES_MAX: usize = 8 << 20;
/// The encoded size of one generation of remembered senders. Each counts as at least [`SENDER_BYTES_MIN`].
const SENDERS_BYTES_MAX: usize = 256 << 10;
const NAMED_SENDERS_BYTES_MAX: usize = 2 << 20;
const SENDER_BYTES_MIN: usize = 512;
/// The lines of a file are compared with at most this many of its senders.
const FILE_SENDERS_MAX: usize = 16;

/// The attributes of OTLP lines, and the labels of profiles, that tell their senders apart. The others are no part of
/// [`Sender::identity`], because a core may have added one to its copy (`receive.edge.name_label`).
const INSTANCE_NAMES: [&str; 5] = ["service_instance_id", "host_name", "container", "container_id", "process_pid"];
const PROFILE_NAMES: [&str; 7] = ["__name__", "service_name", "node", "namespace", "pod", "container", "container_id"];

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
    pub(super) received_at: u64,
    pub(super) trace_id: [u8; 16],
    pub(super) content: Content<'a>,
    /// The resource and the scope of an OTLP record.
    group: Option<&'a GroupContext<'a>>,
}

pub(super) enum Content<'a> {
    Line(OwnPart<'a>),
    Span(SpanHead<'a>),
    Profile(&'a Window, &'a DecodedFrame),
}

impl Sender {
    pub(super) fn of_lines(group: Arc<LineGroup>, identity: u64) -> Sender {
        let [namespace, pod] = group.pod().map(str::to_owned);
        Sender { service: group.service.as_str().into(), namespace, pod, identity, shared: SenderDetails::Lines(group) }
    }

    /// A span has IDs of its own, so its sender adds nothing to its identity.
    pub(super) fn of_spans(origin: Arc<SpanResource>, scope: Arc<str>) -> Sender {
        let [namespace, pod] = origin.pod();
        Sender {
            service: origin.service.clone(),
            namespace,
            pod,
            identity: 0,
            shared: SenderDetails::Spans(origin, scope),
        }
    }

    /// Whether its service, or the value of one of its labels or attributes, passes a test.
    pub(super) fn any_text(&self, test: &mut dyn FnMut(&[u8]) -> bool) -> bool {
        let arena = Arena::default();
        test(self.service.as_bytes())
            || match &self.shared {
                SenderDetails::Lines(group) => {
                    let matched = group.matched.iter().map(|(_, value)| value);
                    group.labels.values().chain(group.metadata.values()).chain(matched).any(|it| test(it.as_bytes()))
                }
                SenderDetails::Spans(origin, _) => {
                    let pairs = origin.attributes().pairs(&arena).unwrap_or_default();
                    pairs.iter().any(|(_, value)| value.to_text(&arena).is_ok_and(&mut *test))
                }
                SenderDetails::Nothing => false,
            }
    }
}

impl<'a> Head<'a> {
    #[inline]
    fn of_span(span: SpanHead<'a>, group: &'a GroupContext<'a>, received_at: u64) -> Head<'a> {
        Head {
            at: span.start,
            end: span.end,
            received_at,
            trace_id: span.trace_id,
            content: Content::Span(span),
            group: Some(group),
        }
    }

    /// For a line of a file, this searches the text.
    #[inline]
    pub(super) fn level(&self) -> &'static str {
        match &self.content {
            Content::Line(own) => own.level(),
            Content::Span(span) if span.has_failed() => FAILED,
            _ => "",
        }
    }

    /// Passes a line or a span in the form in which conditions read it.
    #[inline]
    pub(super) fn with_record<T>(&self, sender: &Sender, then: impl FnOnce(&dyn Record) -> T) -> Option<T> {
        match (&self.content, &sender.shared) {
            (Content::Line(OwnPart::File(line)), SenderDetails::Lines(file)) => {
                Some(then(&LineRecord::of(file.source.fields(self.received_at), &file.matched, &line.record)))
            }
            (Content::Line(OwnPart::Otlp(record, _)), _) => Some(then(&RecordView::new(*self.group?, record.bytes()))),
            (Content::Span(span), _) => Some(then(&RecordView::new(*self.group?, span.encoded))),
            _ => None,
        }
    }

    pub(super) fn shape<'s>(&self, sender: &'s Sender) -> LineShape<'s> {
        LineShape { service: &sender.service, level: self.level() }
    }
}

pub(super) trait Visitor {
    /// The times of the next frame hold only until the clock of this boot is set.
    fn times_may_change(&mut self, _boot: u64) {}

    /// It is called before the records of each frame.
    fn frame(&mut self, _frame: &DecodedFrame) {}
    /// Returns whether to walk an OTLP request.
    fn request(&mut self, kind: RequestKind, raw: &[u8]) -> bool;
    /// Returns whether to walk the records that follow, up to the next sender.
    fn sender(&mut self, sender: &Arc<Sender>) -> bool;
    /// `index` is the position of the record among those of its sender in the frame, after that of the sender.
    fn record(&mut self, sender: &Arc<Sender>, index: u64, head: Head<'_>);
}

/// Walks the frames of one WAL in their order.
pub(super) struct Walker {
    outlet: Outlet,
    labels: Arc<FileLabels>,
    assembler: LineAssembler,
    /// The frame after the last one that the assembler has seen.
    next_seq: u64,
    senders: Senders,
    /// The last decoded sender and its hash. It may be too large for `senders`, and its scopes must still share it.
    latest: Option<(u64, Arc<Sender>)>,
    /// Whether the visitors read only the service, the pod and the instance of a sender. The scopes of a resource then
    /// share one sender, which has no labels.
    reads_only_names: bool,
}

/// The senders of recent frames, which are too slow to decode for every frame.
type Senders = Generations<Arc<Sender>>;

impl Walker {
    pub(super) fn new(outlet: Outlet, labels: Arc<FileLabels>) -> Walker {
        let assembler = LineAssembler::new(SEARCHED_BYTES_MAX, OPEN_LINES_BYTES_MAX);
        Walker {
            outlet,
            labels,
            assembler,
            next_seq: 0,
            senders: Senders::new(SENDERS_BYTES_MAX),
            latest: None,
            reads_only_names: false,
        }
    }

    /// Returns a walker whose senders are so small that it can remember those of thousands of pods.
    pub(super) fn of_names(self) -> Walker {
        Walker { senders: Senders::new(NAMED_SENDERS_BYTES_MAX), reads_only_names: true, ..self }
    }

    pub(super) fn set_labels(&mut self, labels: Arc<FileLabels>) {
        self.labels = labels;
        self.senders.clear();
        self.latest = None;
    }

    pub(super) fn assembler(&self) -> &LineAssembler {
        &self.assembler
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
            for frame in batch.frames.iter().filter(|frame| frame.seq < seq && !is_copy(frame)) {
                if let Ok(frame) = self.outlet.prepare(log.name(), frame)
                    && let Some(chunk) = Chunk::open(&frame)
                {
                    chunk.read_open_lines(&mut self.assembler);
                }
            }
        }
    }

    /// Walks a frame of `log` as it may leave the gateway. Returns false if it cannot be decoded. Some of its records
    /// may have been visited by then.
    pub(super) fn walk(&mut self, log: &Log, frame: &Frame, visitor: &mut impl Visitor) -> bool {
        self.next_seq = frame.seq + 1;
        if is_copy(frame) {
            return true;
        }
        let unset_boot = self.outlet.unset_boot();
        let Ok(prepared) = self.outlet.prepare(log.name(), frame) else { return false };
        if let Some(boot) = unset_boot {
            visitor.times_may_change(boot);
        }
        self.walk_prepared(&prepared, visitor)
    }

    /// Like [`Walker::walk`], for a frame that needs no preparation.
    pub(super) fn walk_prepared(&mut self, frame: &Frame, visitor: &mut impl Visitor) -> bool {
        let Some(chunk) = Chunk::open(frame) else { return false };
        visitor.frame(&chunk.decoded);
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
            let key = (line.stream, hash_of_own_service(&line));
            let at = known.iter().rposition(|(known, _)| *known == key).unwrap_or_else(|| {
                if known.len() >= FILE_SENDERS_MAX {
                    current = None;
                    known.clear();
                }
                known.push((key, file_sender(senders, &line, key.1, labels, &chunk.decoded.intake_meta)));
                known.len() - 1
            });
            let sender = &known[at].1;
            if current.is_none_or(|(current, _)| current != at) {
                current = Some((at, visitor.sender(sender)));
            }
            index += 1;
            if current.is_some_and(|(_, is_wanted)| is_wanted) {
                let trace_id = line.trace_id.unwrap_or_default();
                let content = Content::Line(OwnPart::File(&line));
                let received_at = chunk.decoded.intake_meta.received_at;
                let head = Head { at: line.at, end: line.at, received_at, trace_id, content, group: None };
                visitor.record(sender, index, head);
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
        let meta = &frame.intake_meta;
        let signal = if kind == RequestKind::Logs { StageSignal::Logs } else { StageSignal::Traces };
        let source = meta.source_name(frame.kind);
        let fields = FrameFields::of(&source, meta);

        let mut scopes = 0;
        for (number, resource) in Encoded::resources(kind, &frame.raw).enumerate() {
            let resource = resource?;
            let of_resource = Header::of(resource, hash_origin(kind, meta, number), 0)?;
            let enrichment = encoded_enrichment(meta, number);

            for scope in resource.scopes() {
                let scope = scope?;
                let of_scope = Header::of(scope, of_resource.hash, of_resource.bytes)?;
                let group = GroupContext::of_parts(signal, fields, [of_resource.last, &enrichment, of_scope.last]);

                // An attribute of the scope can name the pod too.
                let is_shared = self.reads_only_names && !has_attributes(scope);
                let Header { hash, bytes, .. } = if is_shared { of_resource } else { of_scope };
                let sender = match self.known(hash) {
                    Some(known) => known,
                    None => self.remember(
                        hash,
                        bytes,
                        otlp_sender(kind, meta, number, [resource, scope], service_of(group))?,
                    ),
                };
                scopes += 1;
                if !visitor.sender(&sender) {
                    continue;
                }
                for (index, record) in (scopes << 32..).zip(scope.encoded_records()) {
                    let head = match kind {
                        RequestKind::Logs => log_head(record?, &group, meta.received_at)?,
                        _ => Head::of_span(SpanHead::read(record?.bytes())?, &group, meta.received_at),
                    };
                    visitor.record(&sender, index, head);
                }
            }
        }
        Ok(())
    }

    fn known(&mut self, hash: u64) -> Option<Arc<Sender>> {
        match &self.latest {
            Some((latest, sender)) if *latest == hash => Some(sender.clone()),
            _ => self.senders.get(hash),
        }
    }

    /// `bytes` is the encoded size of the sender's resource and scope.
    fn remember(&mut self, hash: u64, mut bytes: usize, mut sender: Sender) -> Arc<Sender> {
        if self.reads_only_names
            && let SenderDetails::Lines(group) = &mut sender.shared
        {
            *group = Arc::new(LineGroup {
                service: group.service.clone(),
                instance: group.instance.clone(),
                ..LineGroup::default()
            });
            bytes = 2 * (sender.service.len() + sender.namespace.len() + sender.pod.len());
        }
        let sender = Arc::new(sender);
        self.senders.insert(hash, sender.clone(), bytes.max(SENDER_BYTES_MIN));
        self.latest = Some((hash, sender.clone()));
        sender
    }
}

fn has_attributes(scope: Encoded<'_>) -> bool {
    let mut fields = scope.encoded_header().flatten().flat_map(Fields);
    fields.any(|field| !matches!(field, Ok((instrumentation_scope::NAME | instrumentation_scope::VERSION, _))))
}

fn hash_of(value: impl Hash) -> u64 {
    let mut hasher = Xxh3Default::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// The description of a resource or a scope.
#[derive(Clone, Copy)]
struct Header<'a> {
    /// The hash and the size include those of what encloses it.
    hash: u64,
    bytes: usize,
    /// It usually has only one part.
    last: &'a [u8],
}

impl<'a> Header<'a> {
    fn of(message: Encoded<'a>, hash: u64, bytes: usize) -> Result<Header<'a>, WireError> {
        message.encoded_header().try_fold(Header { hash, bytes, last: &[] }, |Header { hash, bytes, .. }, part| {
            part.map(|last| Header { hash: xxh3_64_with_seed(last, hash), bytes: bytes + last.len(), last })
        })
    }
}

/// Returns the attributes that the gateway has added to a resource. Early versions stored them for the whole frame.
fn encoded_enrichment(meta: &IntakeMetadata, number: usize) -> Cow<'_, [u8]> {
    let mut encoded = Cow::Borrowed(meta.resources.of(number));
    for (name, value) in &meta.enrichment {
        model::attributes::append(encoded.to_mut(), model::proto::otlp::resource::ATTRIBUTES, name, value);
    }
    encoded
}

fn service_of(group: GroupContext<'_>) -> String {
    let arena = Arena::default();
    let resource = RecordView::new(group, &[]);
    let service = resource.field(Field::Service, &arena).and_then(|service| service.to_text(&arena));

    cut(&String::from_utf8_lossy(service.unwrap_or_default()), VALUE_BYTES_MAX)
}

/// Hashes what the sender of a resource's records is made from, except for the resource and the scope.
fn hash_origin(kind: RequestKind, meta: &IntakeMetadata, number: usize) -> u64 {
    let mut hasher = Xxh3Default::new();
    (&meta.enrichment, meta.resources.of(number), &meta.source, &meta.tenant).hash(&mut hasher);
    match kind {
        RequestKind::Logs => (&meta.promoted, &meta.labels).hash(&mut hasher),
        _ => (&meta.peer, meta.connection).hash(&mut hasher),
    }
    // Only the PID of a sender on this host names a process.
    if kind == RequestKind::Logs && is_loopback(&meta.peer) {
        true.hash(&mut hasher);
    }
    hasher.finish()
}

fn otlp_sender(
    kind: RequestKind,
    meta: &IntakeMetadata,
    number: usize,
    [resource, scope]: [Encoded<'_>; 2],
    service: String,
) -> Result<Sender, DecodeError> {
    if kind == RequestKind::Logs {
        let group = log_line::otlp_group(meta, number, service, &resource.header()?, &scope.header()?);
        let instance = INSTANCE_NAMES.map(|name| group.labels.get(name).or_else(|| group.metadata.get(name)));
        let identity = hash_of((&group.service, group.pod(), instance, &meta.tenant));
        return Ok(Sender::of_lines(group.with_instance(&meta.peer).into(), identity));
    }
    Ok(Sender::of_spans(span::origin(meta, number, &service, resource.header()?).into(), span::scope_name(scope)?))
}

/// Hashes the labels by which a line may name another service than its file does.
#[inline]
fn hash_of_own_service(line: &Line<'_>) -> u64 {
    if line.labels.is_empty() {
        return 0;
    }
    let values = process::service_labels("").iter().map(|name| line.labels.get(name.as_bytes()));
    values.fold(0, |hash, value| xxh3_64_with_seed(value.unwrap_or(b"\0"), hash))
}

fn file_sender(
    senders: &mut Senders,
    line: &Line<'_>,
    own_service: u64,
    labels: &FileLabels,
    closing: &IntakeMetadata,
) -> Arc<Sender> {
    let source = &line.source;
    let stream = line.stream.map(|stream| stream.name());
    // The labels of a file depend on the configuration of the node that reads it, so its identity has none of them.
    let identity = hash_of((&source.root, &source.path, source.id, stream));
    let hash =
        hash_of((identity, own_service, &source.enrichment, &source.written, source.pod.as_ref().map(|pod| &pod.pod)));
    let hash = if source.is_file() {
        hash_of((hash, &source.source_labels, &source.pod_labels))
    } else {
        hash_of((hash, &closing.source, &closing.tenant))
    };
    if let Some(known) = senders.get(hash) {
        return known;
    }
    let sender = Arc::new(Sender::of_lines(log_line::file_group(line, labels, closing).into(), identity));
    senders.insert(hash, sender.clone(), source.path.len() + SENDER_BYTES_MIN);
    sender
}

#[inline]
fn log_head<'a>(record: Encoded<'a>, group: &'a GroupContext<'a>, received_at: u64) -> Result<Head<'a>, WireError> {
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
    Ok(Head {
        at,
        end: at,
        received_at,
        trace_id,
        content: Content::Line(OwnPart::Otlp(record, level)),
        group: Some(group),
    })
}

fn walk_profile(frame: &DecodedFrame, visitor: &mut impl Visitor) -> bool {
    let Ok(window) = Window::read(&frame.intake_meta, &frame.raw) else { return false };
    let (namespace, pod) = window.pod();
    let (at, end) = window.times();
    let label = |name| frame.intake_meta.enrichment.iter().find(|(key, _)| key == name);
    let identity = hash_of(PROFILE_NAMES.map(label));
    let sender = Arc::new(Sender {
        service: "".into(),
        namespace: namespace.into(),
        pod: pod.into(),
        identity,
        shared: SenderDetails::Nothing,
    });
    if visitor.sender(&sender) {
        let head = Head {
            at,
            end,
            received_at: frame.intake_meta.received_at,
            trace_id: [0; 16],
            content: Content::Profile(&window, frame),
            group: None,
        };
        visitor.record(&sender, 0, head);
    }
    true
}
