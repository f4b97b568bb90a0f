//! Merges the singular fields that occur several times in a message, as a protobuf decoder does.

use super::schema::{ANY_VALUE, FieldType, KEY_VALUE, LOG_RECORD, MessageSchema, RESOURCE, SCOPE};
use crate::wire::{self, LEN, NESTING_MAX, WireError};

/// Merges the duplicate singular fields of a log record. This is slow, but no known encoder produces such fields.
pub fn merged_log_record(bytes: &[u8]) -> Result<Vec<u8>, WireError> {
    merged(bytes, &LOG_RECORD, NESTING_MAX)
}

/// Merges the duplicate singular fields of a resource.
pub fn merged_resource(bytes: &[u8]) -> Result<Vec<u8>, WireError> {
    merged(bytes, &RESOURCE, NESTING_MAX)
}

/// Merges the duplicate singular fields of an instrumentation scope.
pub fn merged_scope(bytes: &[u8]) -> Result<Vec<u8>, WireError> {
    merged(bytes, &SCOPE, NESTING_MAX)
}

/// Merges the duplicate singular fields of an attribute.
pub fn merged_attribute(bytes: &[u8]) -> Result<Vec<u8>, WireError> {
    merged(bytes, &KEY_VALUE, NESTING_MAX)
}

/// Merges the duplicate singular fields of an `AnyValue`.
pub fn merged_value(bytes: &[u8]) -> Result<Vec<u8>, WireError> {
    merged(bytes, &ANY_VALUE, NESTING_MAX)
}

/// Copies a message and merges its duplicate singular fields. In protobuf, concatenating encodings merges them.
///
/// In a oneof only the last variant is kept, merged with the occurrences of that variant directly before it.
fn merged(bytes: &[u8], shape: &'static MessageSchema, levels: u32) -> Result<Vec<u8>, WireError> {
    let levels = levels.checked_sub(1).ok_or(WireError::Depth)?;
    let mut fields = Vec::new();
    let mut rest = bytes;
    while !rest.is_empty() {
        let whole = rest;
        let (number, wire) = wire::key(&mut rest)?;
        let content = if wire == LEN {
            wire::bytes(&mut rest)?
        } else {
            wire::skip(&mut rest, number, wire, levels + 1)?;
            &[][..]
        };
        fields.push((number, wire, content, &whole[..whole.len() - rest.len()]));
    }
    if shape.choice {
        fields.retain(|f| shape.knows(f.0));
        let last = fields.last().map_or(0, |f| f.0);
        let run = match shape.singular >> last & 1 {
            1 => fields.iter().rposition(|f| f.0 != last).map_or(0, |i| i + 1),
            _ => fields.len().saturating_sub(1),
        };
        fields.drain(..run);
    }
    let mut out = Vec::with_capacity(bytes.len());
    for (i, &(number, wire, content, whole)) in fields.iter().enumerate() {
        let Some(FieldType::Message(inner)) = shape.fields.get(number as usize) else {
            out.extend_from_slice(whole);
            continue;
        };
        if wire != LEN {
            return Err(WireError::Type);
        }
        let content = match shape.singular >> number & 1 {
            0 => merged(content, inner, levels)?,
            _ if fields[..i].iter().any(|f| f.0 == number) => continue,
            _ => {
                let same = fields[i..].iter().filter(|f| f.0 == number).map(|f| f.2);
                merged(&same.collect::<Vec<_>>().concat(), inner, levels)?
            }
        };
        wire::put_varint(&mut out, u64::from(number << 3 | u32::from(LEN)));
        wire::put_varint(&mut out, content.len() as u64);
        out.extend_from_slice(&content);
    }
    Ok(out)
}
