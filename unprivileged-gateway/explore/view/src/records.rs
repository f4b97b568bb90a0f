//! Decodes an OTLP request of logs or traces one record at a time.
//!
//! The memory that this takes does not depend on the number of records. A single record, resource or scope with very
//! many values is shortened before it is decoded, and gets the attribute [`CUT_ATTRIBUTE`].

use crate::value::{LINE_BYTES_MAX, VALUE_BYTES_MAX};
use model::otlp::{FieldLimit, RequestKind, Shape, occurrences};
use model::proto::otlp::{request, resource_group, scope_group};
use model::wire::WireError;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value};
use opentelemetry_proto::tonic::logs::v1::LogRecord;
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message;

/// The attribute that marks a record, resource or scope that the view has truncated.
pub(super) const CUT_ATTRIBUTE: &str = "bulkhead.view.cut";

/// The limit for the body, the attributes or the events of one record. It allows a few thousand values.
const RECORD_LIMIT: FieldLimit = FieldLimit { bytes: 1 << 20, text_bytes: LINE_BYTES_MAX };
/// The limit for the attributes of a resource or scope. It is lower, because each shown record repeats them.
const SHARED_LIMIT: FieldLimit = FieldLimit { bytes: 128 << 10, text_bytes: VALUE_BYTES_MAX };

#[derive(Debug, thiserror::Error)]
pub(super) enum DecodeError {
    #[error("{}", .0.text())]
    Wire(WireError),
    #[error(transparent)]
    Message(#[from] prost::DecodeError),
}

impl From<WireError> for DecodeError {
    fn from(fault: WireError) -> DecodeError {
        DecodeError::Wire(fault)
    }
}

/// A message that has attributes.
pub(super) trait Attributed: Message + Default {
    fn attributes(&mut self) -> &mut Vec<KeyValue>;
}

macro_rules! attributed {
    ($($message:ty),*) => {$(
        impl Attributed for $message {
            fn attributes(&mut self) -> &mut Vec<KeyValue> {
                &mut self.attributes
            }
        }
    )*};
}
attributed!(Resource, InstrumentationScope, LogRecord, Span);

/// An encoded request, or one of its resources, scopes or records.
#[derive(Clone, Copy)]
pub(super) struct Encoded<'a> {
    bytes: &'a [u8],
    shape: Shape,
}

impl<'a> Encoded<'a> {
    pub(super) fn new(bytes: &'a [u8], shape: Shape) -> Self {
        Encoded { bytes, shape }
    }

    /// Returns an encoded span that is not part of a request.
    pub(super) fn span(bytes: &'a [u8]) -> Option<Self> {
        let scope =
            Shape::of(RequestKind::Traces).child(request::RESOURCE_GROUPS)?.child(resource_group::SCOPE_GROUPS)?;
        Some(Encoded { bytes, shape: scope.child(scope_group::ITEMS)? })
    }

    pub(super) fn bytes(self) -> &'a [u8] {
        self.bytes
    }

    pub(super) fn shape(self) -> Shape {
        self.shape
    }

    /// Iterates over the resources of a request.
    pub(super) fn resources(kind: RequestKind, bytes: &'a [u8]) -> impl Iterator<Item = Result<Self, WireError>> {
        Encoded { bytes, shape: Shape::of(kind) }.children(request::RESOURCE_GROUPS)
    }

    /// Iterates over the scopes of a resource.
    pub(super) fn scopes(self) -> impl Iterator<Item = Result<Self, WireError>> {
        self.children(resource_group::SCOPE_GROUPS)
    }

    /// Iterates over the parts of the description of a resource or scope, which have the same field
    /// number. There is usually one.
    pub(super) fn encoded_header(self) -> impl Iterator<Item = Result<&'a [u8], WireError>> + Clone {
        occurrences(self.bytes, resource_group::RESOURCE)
    }

    /// Decodes the description of a resource or scope.
    pub(super) fn header<M: Attributed>(self) -> Result<M, DecodeError> {
        let parts = self.encoded_header();
        let (count, last) =
            parts.clone().try_fold((0, &[][..]), |(count, _), part| part.map(|part| (count + 1, part)))?;
        if count <= 1 && SHARED_LIMIT.admits(last) {
            return Ok(M::decode(last)?);
        }
        decode_pruned(self.shape.child(resource_group::RESOURCE).ok_or(WireError::Type)?, parts.flatten(), SHARED_LIMIT)
    }

    pub(super) fn encoded_records(self) -> impl Iterator<Item = Result<Self, WireError>> {
        self.children(scope_group::ITEMS)
    }

    /// Decodes a record.
    pub(super) fn record<M: Attributed>(self) -> Result<M, DecodeError> {
        if RECORD_LIMIT.admits(self.bytes) {
            return Ok(M::decode(self.bytes)?);
        }
        decode_pruned(self.shape, std::iter::once(self.bytes), RECORD_LIMIT)
    }

    fn children(self, number: u32) -> impl Iterator<Item = Result<Self, WireError>> {
        let shape = self.shape.child(number).ok_or(WireError::Type);
        occurrences(self.bytes, number).map(move |bytes| Ok(Encoded { bytes: bytes?, shape: shape? }))
    }
}

fn decode_pruned<'a, M: Attributed>(
    shape: Shape,
    parts: impl Iterator<Item = &'a [u8]>,
    limit: FieldLimit,
) -> Result<M, DecodeError> {
    let (bytes, is_pruned) = shape.prune(parts, limit)?;
    let mut message = M::decode(&bytes[..])?;
    if is_pruned {
        let value = Some(AnyValue { value: Some(any_value::Value::BoolValue(true)) });
        message.attributes().push(KeyValue { key: CUT_ATTRIBUTE.to_owned(), value, ..KeyValue::default() });
    }
    Ok(message)
}
