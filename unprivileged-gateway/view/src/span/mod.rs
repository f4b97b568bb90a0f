//! Decodes an OTLP trace request into spans for display.
//!
//! Each span is converted once, on arrival, into the JSON that the web UI gets, so the view stores text instead of
//! trees. A search for `key=value` parses it again.

pub(super) mod statement;

use crate::instance::{instance_of, is_loopback};
use crate::log_line::ALLOCATION_BYTES;
use crate::records::{DecodeError, Encoded};
use crate::search::Searchable;
use crate::value::{DEPTH_MAX, VALUE_BYTES_MAX, cut, hex, object};
use api::{Instance, SpanEvent};
use model::envelope::IntakeMetadata;
use model::otlp::RequestKind;
use otlp_types::common::{InstrumentationScope, Resource};
use otlp_types::trace::{Span, span};
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};
use std::sync::Arc;

/// The maximum number of events kept per span.
const EVENTS_MAX: usize = 256;
/// A batch ends with the span that reaches this size.
const BATCH_BYTES_MAX: usize = 2 << 20;
const _: () = assert!(DEPTH_MAX < 100, "prost limits recursion to 100 levels");

/// The search field that holds the name of a span that is a request.
pub(super) const REQUEST_FIELD: &str = "span.request";
/// The search field that identifies a database statement regardless of its values.
pub(super) const STATEMENT_FIELD: &str = "span.statement";
/// The attribute of an event or log record that holds the type of an exception. It is also a search field of spans.
pub(super) const EXCEPTION_FIELD: &str = "exception.type";

/// Returns the type and the message of the span's last `exception` event.
pub(super) fn exception_of(span: &HeldSpan) -> Option<(String, String)> {
    let events: Vec<Value> =
        span.events.get().contains(EXCEPTION_FIELD).then(|| serde_json::from_str(span.events.get()))?.ok()?;
    events.iter().rev().find_map(|event| {
        let text = |name: &str| event["attributes"][name].as_str().map(str::to_owned);
        Some((text(EXCEPTION_FIELD)?, text("exception.message").unwrap_or_default()))
    })
}

/// The data that the spans of one resource share.
#[derive(Debug)]
pub(super) struct SpanResource {
    pub(super) service: Arc<str>,
    pub(super) instance: Option<Instance>,
    pub(super) connection: Option<u64>,
    pub(super) resource: Arc<RawValue>,
}

#[derive(Clone, Debug)]
pub(super) struct HeldSpan {
    pub(super) trace_id: [u8; 16],
    pub(super) span_id: Box<str>,
    pub(super) parent_id: Box<str>,
    pub(super) name: Box<str>,
    pub(super) kind: &'static str,
    /// The start and end are in Unix nanoseconds.
    pub(super) start: u64,
    pub(super) end: u64,
    pub(super) status: &'static str,
    pub(super) status_message: Box<str>,
    pub(super) scope: Arc<str>,
    pub(super) attributes: Box<RawValue>,
    pub(super) events: Box<RawValue>,
    pub(super) origin: Arc<SpanResource>,
}

impl Searchable for HeldSpan {
    fn any_text(&self, test: &dyn Fn(&str) -> bool) -> bool {
        [&*self.name, &self.origin.service, &self.status_message, self.attributes.get(), self.events.get()]
            .into_iter()
            .any(test)
    }

    fn ids(&self) -> [String; 2] {
        [hex(&self.trace_id), String::new()]
    }

    fn field(&self, key: &str) -> Option<String> {
        match key {
            "service" => Some(self.origin.service.to_string()),
            "status" => Some(self.status.to_owned()),
            "span_id" => Some(self.span_id.to_string()),
            "kind" => Some(self.kind.to_owned()),
            REQUEST_FIELD => self.is_request().then(|| self.name.to_string()),
            STATEMENT_FIELD => statement::id_of(self),
            EXCEPTION_FIELD => exception_of(self).map(|(name, _)| name).or_else(|| self.attribute(key)),
            _ => self.attribute(key),
        }
    }
}

/// Returns the search term for a text. A phrase cannot contain a quote, so the longest part without one is used.
pub(super) fn phrase(text: &str) -> String {
    format!("\"{}\"", text.split('"').max_by_key(|part| part.len()).unwrap_or_default())
}

/// Returns the search term for a field's value. If the syntax cannot express it, the term also matches other records.
pub(super) fn term(key: &str, value: &str) -> String {
    let is_odd_key = key.starts_with(['-', '/']) || key.contains(|c: char| c.is_whitespace() || "=\"".contains(c));
    match value {
        _ if is_odd_key || value.contains('"') => phrase(value),
        _ if value.contains(char::is_whitespace) => format!("{key}=\"{value}\""),
        _ => format!("{key}={value}"),
    }
}

pub(super) fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

impl HeldSpan {
    /// Looks up an attribute of the span, or else of its resource.
    fn attribute(&self, key: &str) -> Option<String> {
        [self.attributes.get(), self.origin.resource.get()]
            .into_iter()
            .filter(|json| json.contains(key))
            .find_map(|json| serde_json::from_str::<Value>(json).ok()?.get(key).map(plain))
    }

    /// Whether the span is an entry point into its service.
    pub(super) fn is_request(&self) -> bool {
        self.parent_id.is_empty() || matches!(self.kind, "server" | "consumer")
    }

    /// Returns the span's bytes on the heap. Its trace counts the struct itself, and [`origin_bytes`] once per batch.
    pub(super) fn bytes(&self) -> usize {
        let texts = [&self.span_id, &self.parent_id, &self.name, &self.status_message];
        8 * ALLOCATION_BYTES
            + texts.iter().map(|text| text.len()).sum::<usize>()
            + self.scope.len()
            + self.attributes.get().len()
            + self.events.get().len()
    }
}

pub(super) fn origin_bytes(origin: &SpanResource) -> usize {
    size_of::<SpanResource>() + 3 * ALLOCATION_BYTES + origin.service.len() + origin.resource.get().len()
}

/// Returns the approximate size of a span in a response, which repeats its resource.
pub(super) fn shown_bytes(span: &HeldSpan) -> usize {
    span.bytes() + origin_bytes(&span.origin)
}

fn raw(value: impl serde::Serialize) -> Box<RawValue> {
    to_raw_value(&value).unwrap_or_else(|_| RawValue::NULL.to_owned())
}

/// Decodes one request and passes on its spans in batches, until `take` returns false. Returns their number. A span
/// without a valid trace id is skipped.
///
/// Fails if the request is invalid. Earlier batches have been passed on by then.
pub(super) fn decode(
    intake_meta: &IntakeMetadata,
    bytes: &[u8],
    take: &mut dyn FnMut(Vec<HeldSpan>) -> bool,
) -> Result<u64, DecodeError> {
    let mut batch = Vec::new();
    let mut batch_bytes = 0;
    let mut count = 0;
    for (i, resource_spans) in Encoded::resources(RequestKind::Traces, bytes).enumerate() {
        let resource_spans = resource_spans?;
        let resource: Resource = resource_spans.header()?;
        let origin = Arc::new(origin(intake_meta, i, &resource));
        for scope_spans in resource_spans.scopes() {
            let scope_spans = scope_spans?;
            let scope = scope_name(scope_spans)?;
            for span in scope_spans.records::<Span>() {
                let Some(span) = held_span(&span?, &scope, &origin) else { continue };
                batch_bytes += shown_bytes(&span);
                count += 1;
                batch.push(span);
                if batch_bytes >= BATCH_BYTES_MAX {
                    if !take(std::mem::take(&mut batch)) {
                        return Ok(count);
                    }
                    batch_bytes = 0;
                }
            }
        }
    }
    take(batch);
    Ok(count)
}

pub(super) fn scope_name(scope: Encoded<'_>) -> Result<Arc<str>, DecodeError> {
    Ok(cut(&scope.header::<InstrumentationScope>()?.name, VALUE_BYTES_MAX).into())
}

/// `number` is the position of the resource in its request.
pub(super) fn origin(meta: &IntakeMetadata, number: usize, resource: &Resource) -> SpanResource {
    let sent = object(&resource.attributes, 0);
    let known = meta.enrichment_of(number);
    // Enrichment never overwrites the sender's attributes.
    let mut all: serde_json::Map<String, Value> =
        known.map(|(name, value)| (name.to_owned(), Value::from(cut(value, VALUE_BYTES_MAX)))).collect();
    all.extend(sent);
    let service = all.get("service.name").and_then(Value::as_str).unwrap_or_default().into();
    let text = |name| all.get(name).and_then(Value::as_str);
    let pid = all.get("process.pid").filter(|_| is_loopback(&meta.peer) && !all.contains_key("container.id"));
    let instance =
        instance_of(text("k8s.namespace.name"), text("k8s.pod.name"), pid.and_then(|pid| plain(pid).parse().ok()));
    SpanResource { service, instance, connection: meta.connection, resource: raw(all).into() }
}

pub(super) fn held_span(span: &Span, scope: &Arc<str>, origin: &Arc<SpanResource>) -> Option<HeldSpan> {
    let trace_id: [u8; 16] = span.trace_id.as_slice().try_into().ok().filter(|id| *id != [0; 16])?;
    let id = |bytes: &[u8]| {
        if bytes.iter().all(|byte| *byte == 0) { "".into() } else { hex(&bytes[..bytes.len().min(8)]).into() }
    };
    let status = span.status.as_ref();
    Some(HeldSpan {
        trace_id,
        span_id: id(&span.span_id),
        parent_id: id(&span.parent_span_id),
        name: cut(&span.name, VALUE_BYTES_MAX).into(),
        kind: kind(span.kind),
        start: span.start_time_unix_nano,
        end: span.end_time_unix_nano.max(span.start_time_unix_nano),
        status: match status.map_or(0, |status| status.code) {
            1 => "ok",
            2 => "error",
            _ => "unset",
        },
        status_message: status.map(|status| cut(&status.message, VALUE_BYTES_MAX)).unwrap_or_default().into(),
        scope: scope.clone(),
        attributes: raw(object(&span.attributes, 0)),
        events: raw(span.events.iter().take(EVENTS_MAX).map(event).collect::<Vec<_>>()),
        origin: origin.clone(),
    })
}

fn event(event: &span::Event) -> SpanEvent {
    SpanEvent {
        ts_ns: event.time_unix_nano.to_string(),
        name: cut(&event.name, VALUE_BYTES_MAX),
        attributes: object(&event.attributes, 0),
    }
}

fn kind(kind: i32) -> &'static str {
    match kind {
        1 => "internal",
        2 => "server",
        3 => "client",
        4 => "producer",
        5 => "consumer",
        _ => "unspecified",
    }
}
