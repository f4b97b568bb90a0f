//! Converts OTLP/JSON to OTLP protobuf in one pass.
//!
//! `serde_json` parses the text, the tables of [`schema`] map each name to a protobuf field, and the output goes
//! directly into one buffer. Intermediate structs would need up to eighty times the size of the text in memory (`{}` is
//! a record). A published decoder of that kind also silently loses values, such as a gauge of "NaN" or an enum given by
//! name.
//!
//! The first pass is *strict*. If it finds invalid input, a *tolerant* pass repairs or skips that. An array of numbers
//! is *packed*: its values share one tag and one length.
//!
//! Limitation: the lengths of nested messages are not known in advance, so each message is moved once when its length
//! is inserted before it. The tolerant pass also scans a value once for each value that contains it, up to a
//! limit. Beyond that, an invalid nested value costs the value that contains it.

mod characters;
mod push;

use crate::listener::errors::RequestError;
use model::base64;
use model::otlp::Repair;
use model::otlp::schema::{self, Field, MessageSchema, Presence, Type};
use model::proto::otlp::{any_value, log_record};
use model::signal::Signal;
use model::wire::NESTING_MAX;
use serde::de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use std::fmt;

/// The tolerant pass scans nested values again for this multiple of the text's size, plus a minimum.
const RESCANS: usize = 2;
const RESCAN_BYTES_MIN: usize = 4 << 20;
/// The maximum ratio of protobuf size to JSON size. The worst case is `0,` in an array of fixed 64-bit numbers.
pub(crate) const GROWTH_MAX: u64 = 4;

// The wire types of protobuf.
const WIRE_VARINT: u64 = 0;
const WIRE_FIXED64: u64 = 1;
const WIRE_LEN: u64 = 2;
const WIRE_FIXED32: u64 = 5;

/// The names of the arrays whose elements are records.
const RECORDS: [&str; 3] = ["logRecords", "spans", "dataPoints"];

/// Converts `text` to at most `max` bytes of protobuf. Invalid input is parsed again in a slower mode, which replaces
/// invalid characters, and skips invalid values and records.
pub(crate) fn convert(signal: Signal, text: &[u8], max: usize) -> Result<(Vec<u8>, Option<Repair>), RequestError> {
    let strict = read(signal, text, max, None);
    if !matches!(strict, Err(RequestError::Malformed(_))) {
        return strict;
    }

    let Some(text) = characters::replace_invalid(text, max) else {
        let why = format!("the request is larger than {max} bytes after invalid UTF-8 is replaced");
        return Err(RequestError::TooLarge(why));
    };
    read(signal, &text, max, Some(Repair::default()))
}

/// Converts a request of Pyroscope's `push.v1`. Its protobuf is smaller than `text`.
pub(super) fn convert_push(text: &[u8], max: usize) -> Result<Vec<u8>, RequestError> {
    let mut out = Out {
        bytes: Vec::with_capacity(text.len()),
        max,
        full: false,
        rescan_bytes: RESCANS * text.len() + RESCAN_BYTES_MIN,
        is_in_value: false,
        repair: None,
    };
    out.read(&push::REQUEST, text).map_err(|e| RequestError::Malformed(format!("invalid push.v1 request: {e}")))?;
    Ok(out.bytes)
}

/// Runs one pass, which is tolerant if it is given a `repair` to fill.
fn read(
    signal: Signal,
    text: &[u8],
    max: usize,
    repair: Option<Repair>,
) -> Result<(Vec<u8>, Option<Repair>), RequestError> {
    let message = match signal {
        Signal::Logs => &schema::LOGS_REQUEST,
        Signal::Traces => &schema::TRACES_REQUEST,
        Signal::Metrics => &schema::METRICS_REQUEST,
        Signal::Profiles => {
            return Err(RequestError::Malformed(
                "JSON is not supported for profiles; send application/x-protobuf".into(),
            ));
        }
    };
    let mut out = Out {
        bytes: Vec::with_capacity(text.len().min(max)),
        max,
        full: false,
        rescan_bytes: RESCANS * text.len() + RESCAN_BYTES_MIN,
        is_in_value: false,
        repair,
    };
    match out.read(message, text) {
        Ok(()) => Ok((out.bytes, out.repair)),
        Err(_) if out.full => {
            Err(RequestError::TooLarge(format!("the request is larger than {max} bytes as protobuf")))
        }
        Err(error) => Err(RequestError::Malformed(format!("invalid OTLP/JSON: {error}"))),
    }
}

/// The protobuf output.
struct Out {
    bytes: Vec<u8>,
    max: usize,
    /// Whether `max` was exceeded. This tells that error from serde's others.
    full: bool,
    /// How many more bytes of nested values may be parsed on their own.
    rescan_bytes: usize,
    /// Whether an `AnyValue` is being parsed on its own.
    is_in_value: bool,
    /// The repairs of the second, tolerant pass. In the first it is `None`, and an invalid record fails the request.
    repair: Option<Repair>,
}

impl Out {
    fn read(&mut self, message: &'static MessageSchema, text: &[u8]) -> Result<(), serde_json::Error> {
        let mut json = serde_json::Deserializer::from_slice(text);
        MessageSeed { message, out: self, depth: 0 }.deserialize(&mut json)?;
        json.end()
    }

    fn is_tolerant(&self) -> bool {
        self.repair.is_some()
    }

    fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.bytes.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.bytes.push(value as u8);
    }

    fn tag(&mut self, field: &Field, wire: u64) {
        self.varint(u64::from(field.number) << 3 | wire);
    }

    /// Inserts the length of the bytes after `start` before them.
    fn insert_length(&mut self, start: usize) {
        let length = self.bytes.len() - start;
        let mut prefix = [0u8; 10];
        let mut size = 0;
        let mut rest = length as u64;
        loop {
            prefix[size] = if rest >= 0x80 { rest as u8 | 0x80 } else { rest as u8 };
            size += 1;
            rest >>= 7;
            if rest == 0 {
                break;
            }
        }
        self.bytes.extend_from_slice(&prefix[..size]);
        self.bytes[start..].rotate_right(size);
    }

    /// Inserts the tag of a length-delimited field at `start`.
    fn insert_tag(&mut self, start: usize, field: &Field) {
        let end = self.bytes.len();
        self.tag(field, WIRE_LEN);
        let tag_len = self.bytes.len() - end;
        self.bytes[start..].rotate_right(tag_len);
    }

    fn check_capacity<E: Error>(&mut self) -> Result<(), E> {
        self.full = self.bytes.len() > self.max;
        if self.full { Err(E::custom("too large")) } else { Ok(()) }
    }
}

/// Returns true if `key` is the field's name in lowerCamelCase or snake_case. Protobuf's JSON mapping allows both.
fn has_name(field: &Field, key: &str) -> bool {
    if field.name == key {
        return true;
    }
    let mut key = key.bytes();
    for letter in field.name.bytes() {
        // The `I` of `traceId` is the `_i` of `trace_id`.
        if letter.is_ascii_uppercase() && key.next() != Some(b'_') {
            return false;
        }
        if key.next() != Some(letter.to_ascii_lowercase()) {
            return false;
        }
    }
    key.next().is_none()
}

/// Reads one JSON object as one message, without its length.
struct MessageSeed<'a> {
    message: &'static MessageSchema,
    out: &'a mut Out,
    depth: u32,
}

impl<'de> DeserializeSeed<'de> for MessageSeed<'_> {
    type Value = ();
    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        json.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for MessageSeed<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an object ({})", self.message.name)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        if self.depth > NESTING_MAX {
            return Err(A::Error::custom(format!("messages are nested deeper than {NESTING_MAX} levels")));
        }
        while let Some(field) = map.next_key_seed(FieldName(self.message))? {
            match field {
                None => drop(map.next_value::<IgnoredAny>()?),
                Some(field) => map.next_value_seed(FieldSeed { field, out: &mut *self.out, depth: self.depth })?,
            }
            self.out.check_capacity()?;
        }
        Ok(())
    }
}

/// Resolves a key to its field, or to `None` if the message has no such field.
struct FieldName(&'static MessageSchema);

impl<'de> DeserializeSeed<'de> for FieldName {
    type Value = Option<&'static Field>;
    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Self::Value, D::Error> {
        json.deserialize_str(self)
    }
}

impl Visitor<'_> for FieldName {
    type Value = Option<&'static Field>;
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a field name")
    }
    fn visit_str<E: Error>(self, key: &str) -> Result<Self::Value, E> {
        Ok(self.0.declared.iter().find(|field| has_name(field, key)))
    }
}

/// Reads the value of a field, which is an array if the field is repeated.
struct FieldSeed<'a> {
    field: &'static Field,
    out: &'a mut Out,
    depth: u32,
}

impl<'de> DeserializeSeed<'de> for FieldSeed<'_> {
    type Value = ();
    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        let FieldSeed { field, out, depth } = self;
        match field.presence {
            Presence::Repeated => json.deserialize_any(ArrayVisitor { field, out, depth }),
            _ => ValueVisitor { field, out, depth, place: Place::Single }.read(json),
        }
    }
}

struct ArrayVisitor<'a> {
    field: &'static Field,
    out: &'a mut Out,
    depth: u32,
}

impl ArrayVisitor<'_> {
    /// Parses each record on its own, so that an invalid one can be counted and skipped.
    fn read_valid_records<'de, A: SeqAccess<'de>>(self, mut array: A) -> Result<(), A::Error> {
        let ArrayVisitor { field, out, depth } = self;
        while let Some(record) = array.next_element::<&RawValue>()? {
            let start = out.bytes.len();
            let read = record.deserialize_any(ValueVisitor { field, out: &mut *out, depth, place: Place::Element });
            out.check_capacity()?;
            if let (Err(error), Some(repair)) = (read, &mut out.repair) {
                repair.add_malformed(error);
                out.bytes.truncate(start);
            }
        }
        Ok(())
    }
}

impl<'de> Visitor<'de> for ArrayVisitor<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an array for {}", self.field.name)
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(()) // null is the default of every field
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<(), A::Error> {
        if self.out.is_tolerant() && RECORDS.contains(&self.field.name) {
            return self.read_valid_records(array);
        }

        let ArrayVisitor { field, out, depth } = self;
        let place = match field.kind {
            Type::Message(_) | Type::Text | Type::Base64 | Type::Id(_) => Place::Element,
            _ => Place::PackedElement,
        };
        let start = out.bytes.len();
        loop {
            let element = ElementSeed(ValueVisitor { field, out: &mut *out, depth, place });
            if array.next_element_seed(element)?.is_none() {
                break;
            }
            out.check_capacity()?;
        }
        if place == Place::PackedElement && out.bytes.len() > start {
            out.insert_length(start);
            out.insert_tag(start, field);
        }
        Ok(())
    }
}

struct ElementSeed<'a>(ValueVisitor<'a>);

impl<'de> DeserializeSeed<'de> for ElementSeed<'_> {
    type Value = ();
    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        self.0.read(json)
    }
}

/// Where a value stands within its field.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    /// The value of a field that is not repeated.
    Single,
    /// An element of an array in which each has its own tag.
    Element,
    PackedElement,
}

/// Reads one value of a field's type and writes it, with its tag unless it is in a packed array.
struct ValueVisitor<'a> {
    field: &'static Field,
    out: &'a mut Out,
    depth: u32,
    place: Place,
}

impl ValueVisitor<'_> {
    fn read<'de, D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        let is_any_value = || matches!(self.field.kind, Type::Message(it) if std::ptr::eq(it, &schema::ANY_VALUE));
        let may_scan = !self.out.is_in_value || self.out.rescan_bytes > 0;
        if self.out.is_tolerant() && self.depth < NESTING_MAX && may_scan && is_any_value() {
            return self.read_or_omit(Deserialize::deserialize(json)?);
        }
        json.deserialize_any(self)
    }

    /// Parses an `AnyValue` on its own, so that it can be left empty if it is invalid. This also restarts the limit
    /// that `serde_json` has for nesting, which is reached before [`NESTING_MAX`].
    fn read_or_omit<E: Error>(self, value: &RawValue) -> Result<(), E> {
        let ValueVisitor { field, out, depth, place } = self;
        let start = out.bytes.len();
        let is_nested = std::mem::replace(&mut out.is_in_value, true);
        if is_nested {
            out.rescan_bytes = out.rescan_bytes.saturating_sub(value.get().len());
        }
        let read = value.deserialize_any(ValueVisitor { field, out: &mut *out, depth, place });
        out.is_in_value = is_nested;
        out.check_capacity()?;
        if let (Err(_), Some(repair)) = (read, &mut out.repair) {
            repair.omitted_values += 1;
            out.bytes.truncate(start);
            out.tag(field, WIRE_LEN);
            out.varint(0);
        }
        Ok(())
    }

    /// Whether an integer that does not fit may become another kind of value. JavaScript writes every whole number as
    /// an `intValue`, however large it is.
    fn may_change_kind(&self) -> bool {
        self.out.is_tolerant() && self.field.name == "intValue"
    }

    fn double_instead(self, value: f64) {
        self.out.varint(u64::from(any_value::DOUBLE_VALUE) << 3 | WIRE_FIXED64);
        self.out.bytes.extend_from_slice(&value.to_le_bytes());
    }

    /// Elements of arrays and members of a oneof are written even if they are the default.
    fn skips(&self, is_default: bool) -> bool {
        is_default && self.place == Place::Single && self.field.presence == Presence::Plain
    }

    fn invalid_value<E: Error>(&self) -> E {
        E::custom(format!("invalid value for {}", self.field.name))
    }

    fn varint(self, value: u64) {
        if !self.skips(value == 0) {
            if self.place != Place::PackedElement {
                self.out.tag(self.field, WIRE_VARINT);
            }
            self.out.varint(value);
        }
    }

    fn fixed<const N: usize>(self, bytes: [u8; N]) {
        if !self.skips(bytes == [0; N]) {
            if self.place != Place::PackedElement {
                self.out.tag(self.field, if N == 8 { WIRE_FIXED64 } else { WIRE_FIXED32 });
            }
            self.out.bytes.extend_from_slice(&bytes);
        }
    }

    fn delimited(self, bytes: &[u8]) {
        if !self.skips(bytes.is_empty()) {
            self.out.tag(self.field, WIRE_LEN);
            self.out.varint(bytes.len() as u64);
            self.out.bytes.extend_from_slice(bytes);
        }
    }

    /// Converts an integer to the type of the field, and fails if it is out of range.
    fn narrow<T: TryFrom<i128>, E: Error>(&self, value: i128) -> Result<T, E> {
        T::try_from(value).map_err(|_| self.invalid_value())
    }

    /// Omits a time that is out of range, so the record gets its observed time, or else the time of receipt. The value
    /// of `timeUnixNano` is kept as an attribute.
    fn omit_log_time(self, value: i128) {
        if self.field.number == log_record::TIME_UNIX_NANO {
            let start = self.out.bytes.len();
            model::attributes::put(&mut self.out.bytes, model::otlp::ORIGINAL_TIME, &value.to_string());
            // Replace the key that `put` wrote with that of a log record's attributes.
            self.out.bytes[start] = model::wire::len_key(log_record::ATTRIBUTES);
        }
    }

    /// Writes an integer in the field's wire type, whichever JSON notation it had.
    fn integer<E: Error>(self, value: i128) -> Result<(), E> {
        match self.field.kind {
            Type::Int32 | Type::Enum(_) => {
                let value = self.narrow::<i32, E>(value)?;
                self.varint(i64::from(value) as u64);
            }
            Type::Int64 if i64::try_from(value).is_err() && self.may_change_kind() => self.double_instead(value as f64),
            Type::Int64 => {
                let value = self.narrow::<i64, E>(value)?;
                self.varint(value as u64);
            }
            Type::Uint32 => {
                let value = self.narrow::<u32, E>(value)?;
                self.varint(u64::from(value));
            }
            Type::Uint64 => {
                let value = self.narrow::<u64, E>(value)?;
                self.varint(value);
            }
            Type::Sint32 => {
                let value = self.narrow::<i32, E>(value)?;
                let zigzag = ((value << 1) ^ (value >> 31)) as u32;
                self.varint(u64::from(zigzag));
            }
            Type::Fixed32 => {
                let value = self.narrow::<u32, E>(value)?;
                self.fixed(value.to_le_bytes());
            }
            Type::LogTime if self.out.is_tolerant() && u64::try_from(value).is_err() => self.omit_log_time(value),
            Type::Fixed64 | Type::PointTime | Type::LogTime => {
                let value = self.narrow::<u64, E>(value)?;
                self.fixed(value.to_le_bytes());
            }
            Type::Sfixed64 => {
                let value = self.narrow::<i64, E>(value)?;
                self.fixed(value.to_le_bytes());
            }
            Type::Double => self.fixed((value as f64).to_le_bytes()),
            _ => return Err(self.invalid_value()),
        }
        Ok(())
    }
}

impl<'de> Visitor<'de> for ValueVisitor<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a value for {}", self.field.name)
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        if self.place != Place::Single { Err(self.invalid_value()) } else { Ok(()) }
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        match self.field.kind {
            Type::Bool => {
                self.varint(u64::from(value));
                Ok(())
            }
            _ => Err(self.invalid_value()),
        }
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        self.integer(i128::from(value))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        self.integer(i128::from(value))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        if let Type::Double = self.field.kind {
            self.fixed(value.to_le_bytes());
            return Ok(());
        }
        // 1e3 is an integer too. No integer type holds a value above 2^64.
        let is_repairable_time = matches!(self.field.kind, Type::LogTime) && self.out.is_tolerant();
        if is_repairable_time || value.fract() == 0.0 && value.abs() <= 18_446_744_073_709_551_616.0 {
            return self.integer(value as i128);
        }
        if self.may_change_kind() {
            self.double_instead(value);
            return Ok(());
        }
        Err(self.invalid_value())
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        match self.field.kind {
            Type::Text => self.delimited(text.as_bytes()),
            Type::Base64 => {
                let bytes = base64::decode(text).ok_or_else(|| self.invalid_value::<E>())?;
                self.delimited(&bytes);
            }
            Type::Id(length) => match id(text, length) {
                Some(id) => self.delimited(&id[16 - length..]),
                // An empty ID is omitted, and in the tolerant pass an invalid one too.
                None if text.is_empty() || self.out.is_tolerant() => {}
                None => return Err(self.invalid_value()),
            },
            Type::Double => {
                let value = double(text).ok_or_else(|| self.invalid_value::<E>())?;
                self.fixed(value.to_le_bytes());
            }
            Type::Enum(known) => match known.iter().position(|name| *name == text) {
                Some(value) => self.varint(value as u64),
                None => {
                    return text.parse::<i32>().map_err(|_| self.invalid_value()).and_then(|v| self.integer(v.into()));
                }
            },
            Type::Bool | Type::Message(_) => return Err(self.invalid_value()),
            // A double would lose the last digits of an unsigned ID.
            Type::Int64 if self.may_change_kind() && text.parse::<i64>().is_err() => {
                model::wire::put_bytes(&mut self.out.bytes, any_value::STRING_VALUE, text.as_bytes());
            }
            _ => return text.parse::<i128>().map_err(|_| self.invalid_value()).and_then(|value| self.integer(value)),
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<(), A::Error> {
        let Type::Message(message) = self.field.kind else { return Err(self.invalid_value()) };
        self.out.tag(self.field, WIRE_LEN);
        let start = self.out.bytes.len();
        MessageSeed { message, out: &mut *self.out, depth: self.depth + 1 }.visit_map(map)?;
        self.out.insert_length(start);
        Ok(())
    }
}

/// Parses a double that protobuf's JSON mapping has encoded as a string.
fn double(text: &str) -> Option<f64> {
    match text {
        "NaN" => Some(f64::NAN),
        "Infinity" => Some(f64::INFINITY),
        "-Infinity" => Some(f64::NEG_INFINITY),
        // Rust also reads "inf" and "nan", which are not JSON.
        _ => text.parse().ok().filter(|value: &f64| value.is_finite()),
    }
}

/// Parses an ID of `length` bytes into the end of a 16-byte array. It accepts hex, also with dashes or without leading
/// zeros, and the base64 of protobuf's standard JSON mapping.
fn id(text: &str, length: usize) -> Option<[u8; 16]> {
    if let Some(id) = hex_id(text, length) {
        return Some(id.to_be_bytes());
    }
    let bytes = base64::decode(text).filter(|bytes| bytes.len() == length)?;
    let mut id = [0; 16];
    id[16 - length..].copy_from_slice(&bytes);
    Some(id)
}

fn hex_id(text: &str, length: usize) -> Option<u128> {
    let mut id = 0;
    let mut digits = 0;
    for digit in text.chars().filter(|c| *c != '-') {
        id = id << 4 | u128::from(digit.to_digit(16)?);
        digits += 1;
    }
    if (1..=2 * length).contains(&digits) { Some(id) } else { None }
}

#[cfg(test)]
mod tests;
