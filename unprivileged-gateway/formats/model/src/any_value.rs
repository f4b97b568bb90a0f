//! Formats an OTLP value as text.
//!
//! Strings are unchanged, numbers are formatted as in Go's and JavaScript's JSON, and bytes are base64, as in OTLP/JSON
//! and the Collector. Lists and maps are compact JSON with sorted keys. The recursion depth follows the input, which
//! [`crate::otlp::check`] limits. Formatting stops early once the output exceeds the limit.
//!
//! Limitation: protobuf allows a singular field to appear twice, and merges the occurrences. No known encoder does
//! that. This module only detects it ([`EncodeError::DuplicateField`]), and the caller takes the slow path, which
//! merges first.

use crate::hex;
use crate::proto::otlp::{any_value, array_value, key_value, key_value_list};
use crate::wire::{self, Fields, NESTING_MAX, Value, WireError};
use std::io::Write;

/// The reason why the fast path cannot encode a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EncodeError {
    Fault(WireError),
    /// A field or name appears twice. This is valid but rare, and the slow path handles it.
    DuplicateField,
}

impl EncodeError {
    /// Returns the message for users.
    pub fn text(self) -> &'static str {
        match self {
            EncodeError::Fault(fault) => fault.text(),
            EncodeError::DuplicateField => "a singular field appears twice",
        }
    }
}

impl From<WireError> for EncodeError {
    fn from(fault: WireError) -> EncodeError {
        EncodeError::Fault(fault)
    }
}

/// An `AnyValue`, borrowed. Lists and maps are the bytes of `ArrayValue` and `KeyValueList`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Any<'a> {
    Empty,
    Text(&'a [u8]),
    Bool(bool),
    Int(i64),
    Double(f64),
    List(&'a [u8]),
    Map(&'a [u8]),
    Bytes(&'a [u8]),
}

impl<'a> Any<'a> {
    #[inline]
    pub fn parse(any: &'a [u8]) -> Result<Any<'a>, EncodeError> {
        let mut found = None;
        for field in Fields(any) {
            let value = match field? {
                (any_value::STRING_VALUE, Value::Bytes(s)) => Any::Text(s),
                (any_value::BOOL_VALUE, Value::Varint(v)) => Any::Bool(v != 0),
                (any_value::INT_VALUE, Value::Varint(v)) => Any::Int(v as i64),
                (any_value::DOUBLE_VALUE, Value::Fixed64(v)) => Any::Double(f64::from_bits(v)),
                (any_value::ARRAY_VALUE, Value::Bytes(b)) => Any::List(b),
                (any_value::KVLIST_VALUE, Value::Bytes(b)) => Any::Map(b),
                (any_value::BYTES_VALUE, Value::Bytes(b)) => Any::Bytes(b),
                // This is an index into a dictionary that only profiles have, so it has no meaning here.
                (any_value::STRING_VALUE_STRINDEX, Value::Varint(_)) => Any::Empty,
                (any_value::STRING_VALUE..=any_value::STRING_VALUE_STRINDEX, _) => return Err(WireError::Type.into()),
                _ => continue,
            };
            if found.replace(value).is_some() {
                return Err(EncodeError::DuplicateField);
            }
        }
        Ok(found.unwrap_or(Any::Empty))
    }
}

/// Returns the key and value of a `KeyValue` that holds only these, in this order, with a key shorter than 128 bytes.
#[inline(always)]
pub fn plain_attribute(attribute: &[u8]) -> Option<(&[u8], &[u8])> {
    const KEY: u8 = wire::len_key(key_value::KEY);
    let [KEY, length @ ..0x80, rest @ ..] = attribute else { return None };
    let (key, rest) = rest.split_at_checked(usize::from(*length))?;
    Some((key, wire::only_bytes(rest, key_value::VALUE)?))
}

/// Returns the key and the encoded value of a `KeyValue`.
#[inline(always)]
pub fn key_value(kv: &[u8]) -> Result<(&[u8], &[u8]), EncodeError> {
    match plain_attribute(kv) {
        Some(usual) => Ok(usual),
        None => unusual_key_value(kv),
    }
}

#[inline(never)]
fn unusual_key_value(kv: &[u8]) -> Result<(&[u8], &[u8]), EncodeError> {
    let mut key: &[u8] = &[];
    let mut value: Option<&[u8]> = None;
    for field in Fields(kv) {
        match field? {
            (key_value::KEY, Value::Bytes(b)) => key = b,
            (key_value::VALUE, Value::Bytes(b)) if value.is_none() => value = Some(b),
            (key_value::VALUE, Value::Bytes(_)) => return Err(EncodeError::DuplicateField),
            (key_value::KEY | key_value::VALUE, _) => return Err(WireError::Type.into()),
            _ => {}
        }
    }
    Ok((key, value.unwrap_or(&[])))
}

/// Appends the string form of `any`. Strings and bytes are written whole; JSON stops soon after `max` bytes.
pub fn text(out: &mut Vec<u8>, any: Any, max: usize) -> Result<(), EncodeError> {
    match any {
        Any::Empty => {}
        Any::Text(s) => out.extend_from_slice(s),
        Any::Bool(b) => out.extend_from_slice(if b { b"true" } else { b"false" }),
        Any::Int(v) => int(out, v),
        Any::Double(v) => double(out, v),
        Any::Bytes(b) => base64(out, b),
        Any::List(_) | Any::Map(_) => json(out, any, max, false)?,
    }
    Ok(())
}

/// Appends compact JSON. If `html` is set, `<`, `>` and `&` are escaped too, as by Go's `json.Marshal`.
///
/// The output stops soon after `max` bytes, where the caller truncates it anyway.
pub fn json(out: &mut Vec<u8>, any: Any, max: usize, html: bool) -> Result<(), EncodeError> {
    let stop_at = out.len().saturating_add(max);
    Json { out, stop_at, html }.value(any, NESTING_MAX)
}

pub fn json_string(out: &mut Vec<u8>, s: &[u8], html: bool) {
    Json { out, stop_at: usize::MAX, html }.string(s);
}

/// Larger maps are written in the sender's order, because sorting them would need too much memory.
const SORT_BYTES_MAX: usize = 1 << 20;

struct Json<'o> {
    out: &'o mut Vec<u8>,
    stop_at: usize,
    html: bool,
}

impl Json<'_> {
    fn full(&self) -> bool {
        self.out.len() > self.stop_at
    }

    fn value(&mut self, any: Any, levels: u32) -> Result<(), EncodeError> {
        match any {
            Any::Empty => self.out.extend_from_slice(b"null"),
            Any::Text(s) => self.string(s),
            Any::Double(v) if !v.is_finite() => {
                self.out.push(b'"');
                double(self.out, v);
                self.out.push(b'"');
            }
            Any::Bytes(b) => {
                self.out.push(b'"');
                base64(self.out, b);
                self.out.push(b'"');
            }
            Any::List(b) => self.list(b, levels.checked_sub(1).ok_or(WireError::Depth)?)?,
            Any::Map(b) => self.map(b, levels.checked_sub(1).ok_or(WireError::Depth)?)?,
            scalar => text(self.out, scalar, usize::MAX)?,
        }
        Ok(())
    }

    fn list(&mut self, list: &[u8], levels: u32) -> Result<(), EncodeError> {
        self.out.push(b'[');
        let mut first = true;
        for field in Fields(list) {
            if let (array_value::VALUES, Value::Bytes(any)) = field? {
                if self.full() {
                    break;
                }
                if !std::mem::take(&mut first) {
                    self.out.push(b',');
                }
                self.value(Any::parse(any)?, levels)?;
            }
        }
        self.out.push(b']');
        Ok(())
    }

    fn map(&mut self, map: &[u8], levels: u32) -> Result<(), EncodeError> {
        let mut pairs = map_pairs(map)?;
        sort_pairs(&mut pairs, map.len());
        self.out.push(b'{');
        for (i, &(key, any)) in pairs.iter().enumerate() {
            if self.full() {
                break;
            }
            if i > 0 {
                self.out.push(b',');
            }
            self.string(key);
            self.out.push(b':');
            self.value(Any::parse(any)?, levels)?;
        }
        self.out.push(b'}');
        Ok(())
    }

    fn string(&mut self, s: &[u8]) {
        self.out.push(b'"');
        let mut rest = s;
        while let Some(n) = first_special(rest) {
            if self.full() {
                rest = &[];
                break;
            }
            let (plain, tail) = rest.split_at(n);
            self.out.extend_from_slice(plain);
            let used = self.escape(tail);
            rest = &tail[used..];
        }
        self.out.extend_from_slice(rest);
        self.out.push(b'"');
    }

    /// Writes the character at the start of `tail`, escaped if necessary, and returns the number of bytes consumed.
    fn escape(&mut self, tail: &[u8]) -> usize {
        match tail {
            // Go always escapes the line and paragraph separators, which end a line in JavaScript.
            [0xe2, 0x80, last @ (0xa8 | 0xa9), ..] => {
                self.out.extend_from_slice(if *last == 0xa8 { b"\\u2028" } else { b"\\u2029" });
                return 3;
            }
            [b'"', ..] => self.out.extend_from_slice(b"\\\""),
            [b'\\', ..] => self.out.extend_from_slice(b"\\\\"),
            [b'\n', ..] => self.out.extend_from_slice(b"\\n"),
            [b'\r', ..] => self.out.extend_from_slice(b"\\r"),
            [b'\t', ..] => self.out.extend_from_slice(b"\\t"),
            [0x08, ..] => self.out.extend_from_slice(b"\\b"),
            [0x0c, ..] => self.out.extend_from_slice(b"\\f"),
            [b, ..] if *b < 0x20 || self.html && matches!(b, b'<' | b'>' | b'&') => {
                self.out.extend_from_slice(b"\\u00");
                hex::append(self.out, &[*b]);
            }
            [b, ..] => self.out.push(*b),
            [] => return 0,
        }
        1
    }
}

/// Returns the position of the first byte that may need an escape in JSON.
#[inline]
fn first_special(text: &[u8]) -> Option<usize> {
    // The compiler tests a whole block at once, because the fold has no early exit.
    let is_plain = |block: &[u8; 16]| !block.iter().fold(false, |found, byte| found | is_special(*byte));
    let (blocks, _) = text.as_chunks::<16>();
    let plain = blocks.iter().take_while(|block| is_plain(block)).count();
    if plain == blocks.len() && text.last_chunk().is_some_and(is_plain) {
        return None;
    }
    let at = text[16 * plain..].iter().position(|byte| is_special(*byte))?;
    Some(16 * plain + at)
}

#[inline(always)]
fn is_special(byte: u8) -> bool {
    (byte < 0x20) | (byte == b'"') | (byte == b'\\') | (byte == b'<') | (byte == b'>') | (byte == b'&') | (byte == 0xe2)
}

/// Keys with their encoded `AnyValue`s.
pub type Pairs<'a> = Vec<(&'a [u8], &'a [u8])>;

/// Returns the keys and values of a `KeyValueList`, in the sender's order.
pub fn map_pairs(map: &[u8]) -> Result<Pairs<'_>, EncodeError> {
    let mut pairs = Vec::new();
    for field in Fields(map) {
        if let (key_value_list::VALUES, Value::Bytes(kv)) = field? {
            pairs.push(key_value(kv)?);
        }
    }
    Ok(pairs)
}

/// Sorts by key, and keeps the last of several equal keys.
pub fn sort_pairs(pairs: &mut Pairs, bytes: usize) {
    if pairs.len() > 1 && bytes <= SORT_BYTES_MAX {
        pairs.reverse();
        pairs.sort_by_key(|p| p.0); // The sort is stable, so the last of equal keys now comes first.
        pairs.dedup_by_key(|p| p.0);
    }
}

pub fn int(out: &mut Vec<u8>, v: i64) {
    out.extend_from_slice(itoa::Buffer::new().format(v).as_bytes());
}

/// Appends the shortest digits that round-trip. As in JSON, an exponent is used below 1e-6 and from 1e21 upwards.
pub(crate) fn double(out: &mut Vec<u8>, v: f64) {
    let size = v.abs();
    let _ = if v.is_nan() {
        write!(out, "NaN")
    } else if v.is_infinite() {
        write!(out, "{}", if v > 0.0 { "Infinity" } else { "-Infinity" })
    } else if size != 0.0 && !(1e-6..1e21).contains(&size) {
        let digits = format!("{v:e}");
        match digits.split_once('e') {
            Some((mantissa, exponent)) if !exponent.starts_with('-') => write!(out, "{mantissa}e+{exponent}"),
            _ => write!(out, "{digits}"),
        }
    } else {
        write!(out, "{v}")
    };
}

/// Appends base64 with the standard alphabet and padding.
pub(crate) fn base64(out: &mut Vec<u8>, b: &[u8]) {
    out.extend_from_slice(crate::base64::encode(b).as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;
    use opentelemetry_proto::tonic::common::v1::{AnyValue, ArrayValue, KeyValue, KeyValueList, any_value::Value as V};
    use prost::Message;

    fn text_of(value: V) -> String {
        let bytes = AnyValue { value: Some(value) }.encode_to_vec();
        let mut out = Vec::new();
        text(&mut out, Any::parse(&bytes).unwrap(), usize::MAX).unwrap();
        String::from_utf8(out).unwrap()
    }

    fn kv(key: &str, value: V) -> KeyValue {
        KeyValue { key: key.into(), value: Some(AnyValue { value: Some(value) }), ..Default::default() }
    }

    fn list(values: Vec<V>) -> V {
        V::ArrayValue(ArrayValue { values: values.into_iter().map(|v| AnyValue { value: Some(v) }).collect() })
    }

    fn s(text: &str) -> V {
        V::StringValue(text.into())
    }

    #[test]
    fn values_are_written_as_go_and_json_would_write_them() {
        let table = [
            (s("as <it> \"is\"\n"), "as <it> \"is\"\n"),
            (V::BoolValue(true), "true"),
            (V::BoolValue(false), "false"),
            (V::IntValue(i64::MIN), "-9223372036854775808"),
            (V::DoubleValue(1.0), "1"),
            (V::DoubleValue(-0.0), "-0"),
            (V::DoubleValue(0.1), "0.1"),
            (V::DoubleValue(1e20), "100000000000000000000"),
            (V::DoubleValue(1e21), "1e+21"),
            (V::DoubleValue(-1.5e300), "-1.5e+300"),
            (V::DoubleValue(0.000001), "0.000001"),
            (V::DoubleValue(1.25e-7), "1.25e-7"),
            (V::DoubleValue(5e-324), "5e-324"),
            (V::DoubleValue(f64::NAN), "NaN"),
            (V::DoubleValue(f64::NEG_INFINITY), "-Infinity"),
            (V::BytesValue(vec![]), ""),
            (V::BytesValue(vec![0xff]), "/w=="),
            (V::BytesValue(vec![0, 1]), "AAE="),
            (V::BytesValue(vec![1, 2, 3]), "AQID"),
            (V::StringValueStrindex(3), ""),
            (list(vec![]), "[]"),
            (list(vec![s("a\"\\\u{1}\u{2028}é<"), V::IntValue(1)]), "[\"a\\\"\\\\\\u0001\\u2028é<\",1]"),
            (list(vec![V::DoubleValue(f64::INFINITY), V::BytesValue(vec![7])]), "[\"Infinity\",\"Bw==\"]"),
            (list(vec![list(vec![list(vec![])]), V::BoolValue(true)]), "[[[]],true]"),
        ];
        for (value, expected) in table {
            assert_eq!(text_of(value.clone()), expected, "{value:?}");
        }
    }

    #[test]
    fn a_map_is_sorted_and_its_last_of_equal_keys_wins() {
        let values = vec![kv("b", V::IntValue(1)), kv("a", s("x")), kv("b", list(vec![])), KeyValue::default()];
        let map = V::KvlistValue(KeyValueList { values });
        assert_eq!(text_of(map), r#"{"":null,"a":"x","b":[]}"#);
    }

    #[test]
    fn html_is_escaped_only_where_go_would() {
        let mut out = Vec::new();
        json_string(&mut out, b"<&>\x08\x0c\t\xe2\x80", true);
        assert_eq!(out, b"\"\\u003c\\u0026\\u003e\\b\\f\\t\xe2\x80\"");
    }

    #[test]
    fn a_special_byte_is_found_at_every_position() {
        for length in 0..50 {
            for at in 0..=length {
                let text: Vec<u8> = (0..length).map(|position| if position == at { b'"' } else { b'a' }).collect();
                assert_eq!(first_special(&text), Some(at).filter(|at| *at < length));
            }
        }
    }

    #[test]
    fn json_stops_soon_after_the_limit() {
        let many = AnyValue { value: Some(list(vec![s("\u{1}\u{1}\u{1}\u{1}\u{1}"); 100_000])) }.encode_to_vec();
        let mut out = Vec::new();
        text(&mut out, Any::parse(&many).unwrap(), 1_000).unwrap();
        assert!(out.len() > 1_000 && out.len() < 1_100, "{}", out.len());
        let long = AnyValue { value: Some(list(vec![s(&"\u{1}".repeat(1 << 20))])) }.encode_to_vec();
        out.clear();
        text(&mut out, Any::parse(&long).unwrap(), 1_000).unwrap();
        assert!(out.len() > 1_000 && out.len() < 1_100, "{}", out.len());
    }
}
