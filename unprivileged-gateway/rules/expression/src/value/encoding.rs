//! Reads and writes values as OTLP's `AnyValue`.

use super::{List, Map, Value};
use crate::{Arena, Fault, Type, VALUE_BYTES_MAX};
use model::any_value::{Any, EncodeError};
use model::edit::all;
use model::otlp::merged_value;
use model::proto::otlp::{any_value, array_value, key_value, key_value_list};
use model::wire::{is_text, len_key, put_bytes, put_double, put_number, put_varint, varint_len};
use std::borrow::Cow;

/// The maximum depth of a stored value. A map takes three of the hundred levels that protobuf allows.
pub(crate) const DEPTH_MAX: usize = 28;
/// An upper bound of the bytes that the keys and lengths around one value need.
const VALUE_OVERHEAD_BYTES: usize = 16;

/// Protobuf requires valid UTF-8, so anything else becomes U+FFFD.
#[inline]
fn valid(text: &[u8]) -> Cow<'_, [u8]> {
    if is_text(text) { text.into() } else { String::from_utf8_lossy(text).into_owned().into_bytes().into() }
}

/// Returns the size of a field whose content has this size.
#[inline]
fn field_bytes(content_bytes: usize) -> usize {
    1 + varint_len(content_bytes as u64) + content_bytes
}

#[inline]
fn put_header(out: &mut Vec<u8>, number: u32, content_bytes: usize) {
    out.push(len_key(number));
    put_varint(out, content_bytes as u64);
}

impl<'a> Value<'a> {
    #[inline]
    pub fn decode(any: &'a [u8], arena: &'a Arena) -> Result<Value<'a>, Fault> {
        let any = match Any::parse(any) {
            Err(EncodeError::DuplicateField) => Any::parse(arena.copy(&merged_value(any)?)?)?,
            any => any?,
        };
        Ok(match any {
            Any::Empty => Value::Nil,
            Any::Text(text) => Value::Text(text),
            Any::Bool(value) => Value::Bool(value),
            Any::Int(value) => Value::Int(value),
            Any::Double(value) => Value::Double(value),
            Any::List(list) => Value::List(List::Encoded(list)),
            Any::Map(map) => Value::Map(Map::Encoded(map, key_value_list::VALUES)),
            Any::Bytes(bytes) => Value::Bytes(bytes),
        })
    }

    /// Fails unless the value can be an attribute.
    pub(crate) fn check_storable(self) -> Result<(), Fault> {
        self.check_storable_within(DEPTH_MAX)
    }

    /// Values share their parts, so one may be far larger than its memory. The walk therefore ends at the limit.
    #[inline]
    pub(crate) fn check_storable_within(self, depth: usize) -> Result<(), Fault> {
        match self {
            Value::Bool(_) | Value::Int(_) | Value::Double(_) => Ok(()),
            _ => self.measure(depth, &mut { VALUE_BYTES_MAX }),
        }
    }

    fn measure(self, depth: usize, space: &mut usize) -> Result<(), Fault> {
        let own_bytes = if let Value::Text(bytes) | Value::Bytes(bytes) = self { bytes.len() } else { 0 };
        *space = space.checked_sub(own_bytes + VALUE_OVERHEAD_BYTES).ok_or(Fault::TooLarge)?;
        let inner = || depth.checked_sub(1).ok_or(Fault::TooDeep);
        match self {
            Value::List(list) => {
                for item in list.items(&Arena::default())? {
                    item.measure(inner()?, space)?;
                }
            }
            Value::Map(map) => {
                for (key, value) in map.pairs(&Arena::default())? {
                    *space = space.checked_sub(key.len()).ok_or(Fault::TooLarge)?;
                    value.measure(inner()?, space)?;
                }
            }
            Value::Id(_) | Value::Time(_) | Value::Duration(_) | Value::Messages(_) => {
                return Err(self.is_not(Type::Any));
            }
            _ => {}
        }
        Ok(())
    }

    #[inline]
    fn encoded_bytes(self) -> usize {
        match self {
            Value::Bool(_) => 2,
            Value::Int(value) => 1 + varint_len(value as u64),
            Value::Double(_) => 9,
            Value::Text(text) => field_bytes(valid(text).len()),
            Value::Bytes(bytes) => field_bytes(bytes.len()),
            Value::List(list) => field_bytes(list.encoded_bytes()),
            Value::Map(map) => field_bytes(map.encoded_bytes()),
            Value::Nil | Value::Id(_) | Value::Time(_) | Value::Duration(_) | Value::Messages(_) => 0,
        }
    }

    /// Appends the content of an `AnyValue`. A value that cannot be stored is written as nil.
    pub fn encode(self, out: &mut Vec<u8>) {
        match self {
            Value::Bool(value) => put_number(out, any_value::BOOL_VALUE, value.into()),
            Value::Int(value) => put_number(out, any_value::INT_VALUE, value as u64),
            Value::Double(value) => put_double(out, any_value::DOUBLE_VALUE, value),
            Value::Text(text) => put_bytes(out, any_value::STRING_VALUE, &valid(text)),
            Value::Bytes(bytes) => put_bytes(out, any_value::BYTES_VALUE, bytes),
            Value::List(List::Encoded(list)) => put_bytes(out, any_value::ARRAY_VALUE, list),
            Value::List(list @ List::Items(items)) => {
                put_header(out, any_value::ARRAY_VALUE, list.encoded_bytes());
                for item in items {
                    item.encode_as(array_value::VALUES, out);
                }
            }
            Value::Map(map) => {
                put_header(out, any_value::KVLIST_VALUE, map.encoded_bytes());
                map.encode_as(key_value_list::VALUES, out);
            }
            Value::Nil | Value::Id(_) | Value::Time(_) | Value::Duration(_) | Value::Messages(_) => {}
        }
    }

    /// Appends an `AnyValue` as the field with this number.
    pub fn encode_as(self, number: u32, out: &mut Vec<u8>) {
        put_header(out, number, self.encoded_bytes());
        self.encode(out);
    }
}

impl List<'_> {
    fn encoded_bytes(self) -> usize {
        match self {
            List::Encoded(list) => list.len(),
            List::Items(items) => items.iter().map(|item| field_bytes(item.encoded_bytes())).sum(),
        }
    }
}

impl Map<'_> {
    fn encoded_bytes(self) -> usize {
        let pair_bytes =
            |(key, value): &super::Pair<'_>| field_bytes(valid(key).len()) + field_bytes(value.encoded_bytes());
        match self {
            Map::Encoded(message, number) => all(message, number).map(|pair| field_bytes(pair.len())).sum(),
            Map::Pairs(pairs) => pairs.iter().map(|pair| field_bytes(pair_bytes(pair))).sum(),
        }
    }

    /// Appends each pair as a `KeyValue` with this field number.
    pub fn encode_as(self, number: u32, out: &mut Vec<u8>) {
        match self {
            Map::Encoded(message, own_number) => {
                for pair in all(message, own_number) {
                    put_bytes(out, number, pair);
                }
            }
            Map::Pairs(pairs) => {
                for (key, value) in pairs {
                    let key = valid(key);
                    let value_bytes = value.encoded_bytes();
                    put_header(out, number, field_bytes(key.len()) + field_bytes(value_bytes));
                    put_bytes(out, key_value::KEY, &key);
                    put_header(out, key_value::VALUE, value_bytes);
                    value.encode(out);
                }
            }
        }
    }
}
