//! Bounds the memory that a generated decoder needs for an OTLP message.
//!
//! Two encoded bytes can become a struct of several hundred bytes, so the encoded length is a poor estimate of the
//! decoded size. A [`Shape`] estimates that size in advance, and can shorten a message to a given size.

use super::RequestKind;
use super::schema::{FieldType, MessageSchema, NUMBER_MAX};
use crate::wire::{self, Fields, NESTING_MAX, Value, WireError};

/// The estimated size of one decoded field, without the bytes of its text.
const FIELD_BYTES: usize = 48;
/// The largest factor by which the estimate exceeds the encoded length: a packed number may have a single byte.
const GROWTH_MAX: usize = FIELD_BYTES;

/// The type of an OTLP message.
#[derive(Clone, Copy)]
pub struct Shape(&'static MessageSchema);

/// The limits that [`Shape::prune`] applies to each field of a message.
#[derive(Clone, Copy)]
pub struct FieldLimit {
    /// The estimated decoded size of all occurrences of one field, with everything nested in them.
    pub bytes: usize,
    /// Longer strings are counted with this length, because the caller truncates them.
    pub text_bytes: usize,
}

impl FieldLimit {
    /// Returns whether a message is too short to reach the limit, so that it need not be pruned.
    pub fn admits(self, message: &[u8]) -> bool {
        message.len() <= self.bytes / GROWTH_MAX
    }
}

impl Shape {
    pub fn of(kind: RequestKind) -> Shape {
        Shape(kind.shape())
    }

    /// Returns the type of the field with this number, if that field is a message.
    pub fn child(self, number: u32) -> Option<Shape> {
        match self.0.fields.get(number as usize) {
            Some(FieldType::Message(inner)) => Some(Shape(inner)),
            _ => None,
        }
    }

    /// Estimates the decoded size of a message that [`super::check`] has accepted, without the bytes of its texts.
    pub fn decoded_bytes(self, message: &[u8]) -> usize {
        let size = |(number, value): (u32, Value<'_>)| match (self.0.fields.get(number as usize), value) {
            (Some(FieldType::Message(inner)), Value::Bytes(content)) => {
                FIELD_BYTES + Shape(inner).decoded_bytes(content)
            }
            (Some(FieldType::Varints), Value::Bytes(packed)) => size_of::<u64>() * packed.len(),
            _ => FIELD_BYTES,
        };
        Fields(message).flatten().map(size).sum()
    }

    /// Copies a message and shortens its lists, so that each field stays near the limit. Returns the copy and whether
    /// anything was omitted. Several parts are merged into one message, as protobuf specifies.
    ///
    /// Beyond the limit only the first occurrence of a field in a message is copied, so singular fields are never lost.
    pub fn prune<'a>(
        self,
        parts: impl Iterator<Item = &'a [u8]>,
        limit: FieldLimit,
    ) -> Result<(Vec<u8>, bool), WireError> {
        let mut pruner = Pruner { out: Vec::new(), limit, is_pruned: false };
        let mut used = [0; NUMBER_MAX + 1];
        for field in parts.flat_map(Fields) {
            let (number, value) = field?;
            match used.get_mut(number as usize) {
                Some(used) if *used > limit.bytes => pruner.is_pruned = true,
                Some(used) => pruner.copy(self, (number, value), used, NESTING_MAX)?,
                None => {}
            }
        }
        Ok((pruner.out, pruner.is_pruned))
    }
}

struct Pruner {
    out: Vec<u8>,
    limit: FieldLimit,
    is_pruned: bool,
}

impl Pruner {
    /// Copies one field of a message of this shape, and adds its estimated size to `used`.
    fn copy(&mut self, shape: Shape, field: (u32, Value<'_>), used: &mut usize, levels: u32) -> Result<(), WireError> {
        let (number, value) = field;
        if !shape.0.knows(number) {
            return Ok(());
        }
        *used += FIELD_BYTES;
        let (Some(inner), Value::Bytes(content)) = (shape.child(number), value) else {
            if let Value::Bytes(text) = value {
                *used += text.len().min(self.limit.text_bytes);
            }
            put_field(&mut self.out, number, value);
            return Ok(());
        };
        let levels = levels.checked_sub(1).ok_or(WireError::Depth)?;
        let start = self.out.len();
        let mut seen = 0_u32;
        for field in Fields(content) {
            let (number, value) = field?;
            let bit = 1_u32.checked_shl(number).unwrap_or(0);
            if *used > self.limit.bytes && seen & bit != 0 {
                self.is_pruned = true;
            } else {
                seen |= bit;
                self.copy(inner, (number, value), used, levels)?;
            }
        }
        let mut header = Vec::new();
        put_key(&mut header, number, wire::LEN);
        wire::put_varint(&mut header, (self.out.len() - start) as u64);
        self.out.splice(start..start, header);
        Ok(())
    }
}

fn put_key(out: &mut Vec<u8>, number: u32, wire_type: u8) {
    wire::put_varint(out, u64::from(number) << 3 | u64::from(wire_type));
}

/// Encodes a field as [`Fields`] has read it. A group is omitted.
pub fn put_field(out: &mut Vec<u8>, number: u32, value: Value<'_>) {
    match value {
        Value::Varint(value) => {
            put_key(out, number, wire::VARINT);
            wire::put_varint(out, value);
        }
        Value::Fixed64(value) => {
            put_key(out, number, wire::FIXED64);
            out.extend(value.to_le_bytes());
        }
        Value::Fixed32(value) => {
            put_key(out, number, wire::FIXED32);
            out.extend(value.to_le_bytes());
        }
        Value::Bytes(bytes) => {
            put_key(out, number, wire::LEN);
            wire::put_varint(out, bytes.len() as u64);
            out.extend_from_slice(bytes);
        }
        Value::Group => {}
    }
}

/// Iterates over the occurrences of a field that is a message or a text. It stops after the first error.
pub fn occurrences(message: &[u8], number: u32) -> impl Iterator<Item = Result<&[u8], WireError>> + Clone {
    Fields(message).filter_map(move |field| match field {
        Ok((found, Value::Bytes(content))) if found == number => Some(Ok(content)),
        Ok((found, _)) if found == number => Some(Err(WireError::Type)),
        Ok(_) => None,
        Err(error) => Some(Err(error)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use opentelemetry_proto::tonic::common::v1::{AnyValue, ArrayValue, KeyValue, any_value::Value as Any};
    use opentelemetry_proto::tonic::trace::v1::{Span, Status};
    use prost::Message;

    const LIMIT: FieldLimit = FieldLimit { bytes: 100 * FIELD_BYTES, text_bytes: 100 };

    fn span(attributes: usize, values: usize) -> Span {
        let list = Any::ArrayValue(ArrayValue { values: vec![AnyValue::default(); values] });
        let attribute = KeyValue { key: "k".into(), value: Some(AnyValue { value: Some(list) }), ..Default::default() };
        Span {
            name: "n".repeat(100_000),
            attributes: vec![attribute; attributes],
            events: vec![Default::default(); 3],
            status: Some(Status { message: "failed".into(), code: 2 }),
            start_time_unix_nano: 7,
            flags: 1,
            ..Span::default()
        }
    }

    fn pruned(span: &Span) -> (Span, bool) {
        let shape = [1, 2, 2]
            .into_iter()
            .try_fold(Shape::of(RequestKind::Traces), Shape::child)
            .expect("fields 1, 2 and 2 lead to a span");
        let (bytes, is_pruned) =
            shape.prune([&span.encode_to_vec()[..]].into_iter(), LIMIT).expect("the span is valid");
        assert!(shape.decoded_bytes(&bytes) < 2 * LIMIT.bytes);
        (Span::decode(&bytes[..]).expect("the pruned span is valid"), is_pruned)
    }

    #[test]
    fn a_message_within_the_limit_is_unchanged() {
        assert_eq!(pruned(&span(5, 5)), (span(5, 5), false));
    }

    #[test]
    fn long_lists_are_shortened_and_the_other_fields_stay() {
        assert_eq!(pruned(&span(10_000, 0)), (span(25, 0), true));
        assert_eq!(pruned(&span(2, 10_000)), (span(1, 96), true));
    }
}
