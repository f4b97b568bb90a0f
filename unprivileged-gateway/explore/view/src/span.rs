//! Reads the spans of an OTLP trace request.
//!
//! A span stays encoded, and is searched in that form. It is decoded and shortened only when it is shown.

use crate::instance::{instance_of, is_loopback};
use crate::log_line::ALLOCATION_BYTES;
use crate::records::{DecodeError, Encoded};
use crate::value::{DEPTH_MAX, VALUE_BYTES_MAX, cut, object, text};
use api::{Instance, SpanEvent};
use expression::{Arena, Map};
use model::edit::all;
use model::envelope::IntakeMetadata;
use model::hex;
use model::proto::otlp::{self, span_event, status};
use model::wire::{Fields, Value, WireError};
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{Span, span};
use prost::Message;
use serde_json::value::{RawValue, to_raw_value};
use std::sync::Arc;

/// The maximum number of events that are shown of a span.
const EVENTS_MAX: usize = 256;
/// A larger span is shortened before it is held in memory.
const HELD_BYTES_MAX: usize = 256 << 10;
const _: () = assert!(DEPTH_MAX < 100, "prost limits recursion to 100 levels");

/// The attribute of an event or log record that holds the type of an exception. It is also a search field of spans.
pub(super) const EXCEPTION_FIELD: &str = "exception.type";

const KINDS: [&str; 6] = ["unspecified", "internal", "server", "client", "producer", "consumer"];
const STATUSES: [&str; 3] = ["unset", "ok", "error"];

/// The data that the spans of one resource share.
#[derive(Debug)]
pub(super) struct SpanResource {
    pub(super) service: Arc<str>,
    pub(super) instance: Option<Instance>,
    pub(super) connection: Option<u64>,
    /// The `Resource` with the metadata of the sender's pod. Its texts are shortened.
    pub(super) encoded: Box<[u8]>,
}

impl SpanResource {
    pub(super) fn attributes(&self) -> Map<'_> {
        Map::Encoded(&self.encoded, otlp::resource::ATTRIBUTES)
    }

    /// Returns the Kubernetes namespace and the name of the pod, or empty texts.
    pub(super) fn pod(&self) -> [String; 2] {
        ["k8s.namespace.name", "k8s.pod.name"].map(|key| first_text(self.attributes(), &[key]).unwrap_or_default())
    }
}

/// The fields of an encoded span that are not nested. Times are in Unix nanoseconds.
#[derive(Clone, Copy, Default)]
pub(super) struct SpanHead<'a> {
    pub(super) encoded: &'a [u8],
    pub(super) trace_id: [u8; 16],
    pub(super) span_id: [u8; 8],
    pub(super) parent_id: [u8; 8],
    pub(super) name: &'a [u8],
    pub(super) kind: u8,
    pub(super) start: u64,
    pub(super) end: u64,
    pub(super) status: u8,
    pub(super) status_message: &'a [u8],
}

impl<'a> SpanHead<'a> {
    #[inline]
    pub(super) fn read(encoded: &'a [u8]) -> Result<SpanHead<'a>, WireError> {
        let mut head = SpanHead { encoded, ..SpanHead::default() };
        let known = |number: u64, names: &[&str]| if number < names.len() as u64 { number as u8 } else { 0 };
        let mut fields = Fields(encoded);
        while let Some(field) = fields.next() {
            match field? {
                (otlp::span::ATTRIBUTES, _) => fields.skip_repeats(otlp::span::ATTRIBUTES),
                (otlp::span::TRACE_ID, Value::Bytes(id)) => head.trace_id = id.try_into().unwrap_or_default(),
                (otlp::span::SPAN_ID, Value::Bytes(id)) => head.span_id = id.try_into().unwrap_or_default(),
                (otlp::span::PARENT_SPAN_ID, Value::Bytes(id)) => head.parent_id = id.try_into().unwrap_or_default(),
                (otlp::span::NAME, Value::Bytes(name)) => head.name = name,
                (otlp::span::KIND, Value::Varint(kind)) => head.kind = known(kind, &KINDS),
                (otlp::span::START_TIME_UNIX_NANO, Value::Fixed64(start)) => head.start = start,
                (otlp::span::END_TIME_UNIX_NANO, Value::Fixed64(end)) => head.end = end,
                (otlp::span::STATUS, Value::Bytes(status)) => {
                    for field in Fields(status) {
                        match field? {
                            (status::CODE, Value::Varint(code)) => head.status = known(code, &STATUSES),
                            (status::MESSAGE, Value::Bytes(message)) => head.status_message = message,
                            _ => {}
                        }
                    }
                }
                _ => {}
            }
        }
        Ok(SpanHead { end: head.end.max(head.start), ..head })
    }

    pub(super) fn kind(&self) -> &'static str {
        KINDS[usize::from(self.kind)]
    }

    pub(super) fn status(&self) -> &'static str {
        STATUSES[usize::from(self.status)]
    }

    pub(super) fn has_failed(&self) -> bool {
        self.status() == "error"
    }

    pub(super) fn is_root(&self) -> bool {
        self.parent_id == [0; 8]
    }

    /// Whether the span is an entry point into its service.
    pub(super) fn is_request(&self) -> bool {
        match self.kind() {
            "server" | "consumer" => true,
            "client" => self.is_root() && !is_waiting_for_work(self.name),
            _ => self.is_root(),
        }
    }

    pub(super) fn attributes(&self) -> Map<'a> {
        Map::Encoded(self.encoded, otlp::span::ATTRIBUTES)
    }

    /// Returns the statement of a call to a database.
    pub(super) fn statement(&self) -> Option<String> {
        memchr::memmem::find(self.encoded, b"db.")?;
        expression::statement::of_span(self.attributes(), self.name, &Arena::default())
    }

    /// Returns the type and the message of the span's last `exception` event.
    pub(super) fn exception(&self) -> Option<(String, String)> {
        let of_event = |event| {
            let attributes = Map::Encoded(event, span_event::ATTRIBUTES);
            let message = || first_text(attributes, &["exception.message"]).unwrap_or_default();
            Some((first_text(attributes, &[EXCEPTION_FIELD])?, message()))
        };
        all(self.encoded, otlp::span::EVENTS).filter_map(of_event).last()
    }
}

/// Returns the value of the first of these attributes that a map has, as text.
pub(super) fn first_text(attributes: Map<'_>, keys: &[&str]) -> Option<String> {
    let arena = Arena::default();
    let value = keys.iter().find_map(|key| attributes.get(key.as_bytes(), &arena).ok()?)?;
    Some(cut(&String::from_utf8_lossy(value.to_text(&arena).ok()?), VALUE_BYTES_MAX))
}

#[derive(Clone, Debug)]
pub(super) struct HeldSpan {
    pub(super) trace_id: [u8; 16],
    pub(super) span_id: [u8; 8],
    pub(super) parent_id: [u8; 8],
    /// The start, the end and the time of receipt are in Unix nanoseconds.
    pub(super) start: u64,
    pub(super) end: u64,
    pub(super) received_at: u64,
    pub(super) has_failed: bool,
    pub(super) is_request: bool,
    pub(super) encoded: Arc<[u8]>,
    pub(super) scope: Arc<str>,
    pub(super) origin: Arc<SpanResource>,
}

impl HeldSpan {
    pub(super) fn new(
        head: &SpanHead<'_>,
        received_at: u64,
        scope: &Arc<str>,
        origin: &Arc<SpanResource>,
    ) -> Result<HeldSpan, DecodeError> {
        Ok(HeldSpan {
            trace_id: head.trace_id,
            span_id: head.span_id,
            parent_id: head.parent_id,
            start: head.start,
            end: head.end,
            received_at,
            has_failed: head.has_failed(),
            is_request: head.is_request(),
            encoded: held_bytes(head.encoded)?,
            scope: scope.clone(),
            origin: origin.clone(),
        })
    }

    pub(super) fn head(&self) -> SpanHead<'_> {
        // The span was read in the same way before it was held.
        SpanHead::read(&self.encoded).unwrap_or_default()
    }

    pub(super) fn name(&self) -> String {
        cut(&String::from_utf8_lossy(self.head().name), VALUE_BYTES_MAX)
    }

    /// Returns the span's memory, without that of its resource.
    pub(super) fn bytes(&self) -> usize {
        size_of::<HeldSpan>() + 3 * ALLOCATION_BYTES + self.scope.len() + self.encoded.len()
    }

    pub(super) fn shown(&self) -> api::Span {
        shown(&self.head(), &self.scope, &self.origin)
    }
}

fn origin_bytes(origin: &SpanResource) -> usize {
    size_of::<SpanResource>() + 5 * ALLOCATION_BYTES + origin.service.len() + origin.encoded.len()
}

/// Returns the approximate size of a span in a response, which repeats its resource and is JSON.
pub(super) fn shown_bytes(encoded: &[u8], origin: &SpanResource) -> usize {
    2 * (encoded.len() + origin_bytes(origin))
}

fn held_bytes(encoded: &[u8]) -> Result<Arc<[u8]>, DecodeError> {
    if encoded.len() <= HELD_BYTES_MAX {
        return Ok(encoded.into());
    }
    let mut span: Span = Encoded::span(encoded).ok_or(WireError::Type)?.record()?;
    span.name = cut(&span.name, VALUE_BYTES_MAX);
    span.events.truncate(EVENTS_MAX);
    span.links.clear();
    shorten(&mut span.attributes);
    for event in &mut span.events {
        shorten(&mut event.attributes);
    }
    Ok(span.encode_to_vec().into())
}

fn shorten(attributes: &mut [KeyValue]) {
    for value in attributes.iter_mut().filter_map(|attribute| attribute.value.as_mut()?.value.as_mut()) {
        if let any_value::Value::StringValue(text) = value
            && text.len() > VALUE_BYTES_MAX
        {
            *text = cut(text, VALUE_BYTES_MAX);
        }
    }
}

pub(super) fn scope_name(scope: Encoded<'_>) -> Result<Arc<str>, DecodeError> {
    Ok(cut(&scope.header::<InstrumentationScope>()?.name, VALUE_BYTES_MAX).into())
}

/// `number` is the position of the resource in its request.
pub(super) fn origin(meta: &IntakeMetadata, number: usize, service: &str, mut resource: Resource) -> SpanResource {
    // Enrichment never overwrites the sender's attributes.
    for (key, value) in meta.enrichment_of(number) {
        if resource.attributes.iter().all(|attribute| attribute.key != key) {
            let value = Some(AnyValue { value: Some(any_value::Value::StringValue(value.to_owned())) });
            resource.attributes.push(KeyValue { key: key.to_owned(), value, ..KeyValue::default() });
        }
    }
    shorten(&mut resource.attributes);
    let value = |name: &str| {
        let attribute = resource.attributes.iter().rfind(|attribute| attribute.key == name)?;
        Some(text(attribute.value.as_ref(), VALUE_BYTES_MAX))
    };
    let pid = value("process.pid").filter(|_| is_loopback(&meta.peer) && value("container.id").is_none());
    let namespace = value("k8s.namespace.name");
    let pod = value("k8s.pod.name");
    SpanResource {
        service: service.into(),
        instance: instance_of(namespace.as_deref(), pod.as_deref(), pid.and_then(|pid| pid.parse().ok())),
        connection: meta.connection,
        encoded: resource.encode_to_vec().into(),
    }
}

/// Returns hexadecimal digits, or an empty text for an ID that is not set.
pub(super) fn shown_id(id: [u8; 8]) -> Box<str> {
    if id == [0; 8] { "".into() } else { hex::encode(id).into() }
}

/// Whether a root span of a client only waits for a message, as the blocking commands of Redis and the polls of
/// consumers do.
pub(crate) fn is_waiting_for_work(name: &[u8]) -> bool {
    const OPERATIONS: [&str; 13] = [
        "BLPOP",
        "BRPOP",
        "BLMPOP",
        "BLMOVE",
        "BRPOPLPUSH",
        "BZPOPMIN",
        "BZPOPMAX",
        "BZMPOP",
        "XREAD",
        "XREADGROUP",
        "receive",
        "poll",
        "ReceiveMessage",
    ];
    // This runs for each root span of a client, and the first letter rules out most words.
    let is_waiting = |word: &[u8]| {
        matches!(word.first().map(u8::to_ascii_lowercase), Some(b'b' | b'x' | b'r' | b'p'))
            && OPERATIONS.iter().any(|operation| operation.as_bytes().eq_ignore_ascii_case(word))
    };
    name.split(|byte| matches!(byte, b' ' | b'.')).any(is_waiting)
}

/// Returns a span without its attributes, events and resource.
pub(super) fn brief(head: &SpanHead<'_>, origin: &SpanResource) -> api::Span {
    api::Span {
        trace_id: hex::encode(head.trace_id),
        span_id: shown_id(head.span_id),
        parent_id: shown_id(head.parent_id),
        service: origin.service.clone(),
        name: cut(&String::from_utf8_lossy(head.name), VALUE_BYTES_MAX).into(),
        kind: head.kind().to_owned(),
        start_ns: head.start.to_string(),
        end_ns: head.end.to_string(),
        status: head.status().to_owned(),
        ..api::Span::default()
    }
}

pub(super) fn shown(head: &SpanHead<'_>, scope: &Arc<str>, origin: &SpanResource) -> api::Span {
    let span: Span = Encoded::span(head.encoded).and_then(|encoded| encoded.record().ok()).unwrap_or_default();
    let resource = Resource::decode(&*origin.encoded).unwrap_or_default();
    api::Span {
        instance: origin.instance.clone(),
        status_message: cut(&String::from_utf8_lossy(head.status_message), VALUE_BYTES_MAX).into(),
        scope: scope.clone(),
        attributes: raw(object(&span.attributes, 0)),
        resource: Some(raw(object(&resource.attributes, 0)).into()),
        events: raw(span.events.iter().take(EVENTS_MAX).map(event).collect::<Vec<_>>()),
        ..brief(head, origin)
    }
}

pub(super) fn raw(value: impl serde::Serialize) -> Box<RawValue> {
    to_raw_value(&value).unwrap_or_else(|_| RawValue::NULL.to_owned())
}

fn event(event: &span::Event) -> SpanEvent {
    SpanEvent {
        ts_ns: event.time_unix_nano.to_string(),
        name: cut(&event.name, VALUE_BYTES_MAX),
        attributes: object(&event.attributes, 0),
    }
}
