//! The converters that test the type of a value, or turn it into another.

use super::call::Arguments;
use super::{ANY, Function, INT, Kind, LIST, Parameter, TEXT, converter, optional, required, target};
use crate::{Arena, Fault, Type, Value};
use base64::Engine;
use base64::engine::GeneralPurpose;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE, URL_SAFE_NO_PAD};
use std::net::IpAddr;

const ONE: &[Parameter] = &[target(ANY)];
const BASE64_NAMES: [&str; 4] = ["base64", "base64-raw", "base64-url", "base64-raw-url"];
const BASE64: [GeneralPurpose; 4] = [STANDARD, STANDARD_NO_PAD, URL_SAFE, URL_SAFE_NO_PAD];
const NOT_A_NUMBER: Fault = Fault::Invalid("the string is not a number of this kind");

/// The results of `Bool`, `Double`, `Int` and `String` are nil for nil.
pub(super) const FUNCTIONS: &[Function] = &[
    converter("Base64Encode", &[target(TEXT), optional("variant", Kind::Choice(&BASE64_NAMES))], Type::Text, |call| {
        call.new_text(base64(call.text_or(1, b"base64")?).unwrap_or(&STANDARD).encode(call.text(0)?))
    }),
    converter("Bool", ONE, Type::Bool, bool),
    converter("Decode", &[target(ANY), required("encoding", TEXT)], Type::Text, decode),
    converter("Double", ONE, Type::Double, |call| Ok(as_double(call.value(0)?)?.map_or(Value::Nil, Value::Double))),
    converter("Hex", ONE, Type::Text, hex_of_value),
    converter("Int", ONE, Type::Int, int),
    converter("IsBool", ONE, Type::Bool, |call| is(call, Type::Bool)),
    converter("IsDouble", ONE, Type::Bool, |call| is(call, Type::Double)),
    converter("IsEmpty", ONE, Type::Bool, is_empty),
    converter("IsInCIDR", &[target(TEXT), required("networks", LIST)], Type::Bool, is_in_cidr),
    converter("IsInt", ONE, Type::Bool, |call| is(call, Type::Int)),
    converter("IsList", ONE, Type::Bool, |call| {
        Ok(Value::Bool(matches!(call.value(0)?, Value::List(_) | Value::Messages(_))))
    }),
    converter("IsMap", ONE, Type::Bool, |call| is(call, Type::Map)),
    converter("IsString", ONE, Type::Bool, |call| is(call, Type::Text)),
    converter("IsValidLuhn", ONE, Type::Bool, is_valid_luhn),
    converter("Log", ONE, Type::Double, |call| match as_double(call.value(0)?)? {
        Some(number) if number > 0.0 => Ok(Value::Double(number.ln())),
        _ => Err(Fault::Invalid("only a positive number has a logarithm")),
    }),
    converter("ParseInt", &[target(TEXT), required("base", INT)], Type::Int, parse_int),
    converter("SpanID", ONE, Type::Id, |call| id(call, 8)),
    converter("String", ONE, Type::Text, |call| {
        Ok(as_string(call.value(0)?, call.arena)?.map_or(Value::Nil, Value::Text))
    }),
    converter("TraceID", ONE, Type::Id, |call| id(call, 16)),
];

/// Returns the string that OTTL makes of a value, or `None` for nil.
#[inline]
pub(super) fn as_string<'a>(value: Value<'a>, arena: &'a Arena) -> Result<Option<&'a [u8]>, Fault> {
    match value {
        Value::Nil => Ok(None),
        Value::Text(text) => Ok(Some(text)),
        Value::Bytes(bytes) | Value::Id(bytes) => hex(bytes, arena)?.to_text(arena).map(Some),
        Value::Duration(ns) => Value::Int(ns).to_text(arena).map(Some),
        _ => value.format(arena, true).map(Some),
    }
}

fn as_double(value: Value<'_>) -> Result<Option<f64>, Fault> {
    Ok(Some(match value {
        Value::Nil => return Ok(None),
        Value::Double(number) => number,
        Value::Int(number) => number as f64,
        Value::Bool(value) => u8::from(value).into(),
        Value::Text(text) => parsed(text)?,
        other => return Err(other.is_not(Type::Double)),
    }))
}

fn parsed<T: std::str::FromStr>(text: &[u8]) -> Result<T, Fault> {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or(NOT_A_NUMBER)
}

fn is<'a>(call: &Arguments<'_, 'a>, kind: Type) -> Result<Value<'a>, Fault> {
    Ok(Value::Bool(call.value(0)?.kind() == kind))
}

fn int<'a>(call: &Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    Ok(match call.value(0)? {
        same @ (Value::Nil | Value::Int(_)) => same,
        Value::Double(number) => Value::Int(number as i64),
        Value::Bool(value) => Value::Int(value.into()),
        Value::Text(text) => Value::Int(parsed(text)?),
        other => return Err(other.is_not(Type::Int)),
    })
}

fn bool<'a>(call: &Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    Ok(match call.value(0)? {
        same @ (Value::Nil | Value::Bool(_)) => same,
        Value::Int(number) => Value::Bool(number != 0),
        Value::Double(number) => Value::Bool(number != 0.0),
        Value::Text(b"1" | b"t" | b"T" | b"true" | b"TRUE" | b"True") => Value::Bool(true),
        Value::Text(b"0" | b"f" | b"F" | b"false" | b"FALSE" | b"False") => Value::Bool(false),
        other => return Err(other.is_not(Type::Bool)),
    })
}

fn is_empty<'a>(call: &Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    Ok(Value::Bool(match call.value(0)? {
        Value::Nil => true,
        Value::Bool(value) => !value,
        Value::Int(number) | Value::Duration(number) => number == 0,
        Value::Double(number) => number == 0.0,
        Value::Text(bytes) | Value::Bytes(bytes) => bytes.is_empty(),
        Value::Id(id) => id.iter().all(|byte| *byte == 0),
        Value::List(list) => list.len() == 0,
        Value::Map(map) => map.len() == 0,
        Value::Time(_) => false,
        Value::Messages(messages) => messages.iter().next().is_none(),
    }))
}

/// With the base 0, a prefix such as `0x` chooses the base, and underscores may separate the digits.
fn parse_int<'a>(call: &Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    let text = call.str(0)?.to_ascii_lowercase();
    let (sign, digits) = text.split_at(usize::from(text.starts_with(['+', '-'])));
    let prefixes = [("0x", 16), ("0b", 2), ("0o", 8), ("0", 8), ("", 10)];
    let (digits, base) = match call.int(1)? {
        0 if digits.ends_with('_') || digits.starts_with('_') || digits.contains("__") => return Err(NOT_A_NUMBER),
        0 => {
            let stripped = |(prefix, base)| {
                Some((digits.strip_prefix(prefix).filter(|rest: &&str| !rest.is_empty())?.replace('_', ""), base))
            };
            prefixes.into_iter().find_map(stripped).ok_or(NOT_A_NUMBER)?
        }
        base @ 2..=36 => (digits.to_owned(), base as u32),
        _ => return Err(Fault::Invalid("the base must be 0, or from 2 to 36")),
    };
    let number = i64::from_str_radix(&format!("{sign}{digits}"), base).ok().filter(|_| !digits.starts_with(['+', '-']));
    number.map(Value::Int).ok_or(NOT_A_NUMBER)
}

pub(crate) fn hex<'a>(bytes: &[u8], arena: &'a Arena) -> Result<Value<'a>, Fault> {
    let mut text = Vec::with_capacity(2 * bytes.len());
    model::hex::append(&mut text, bytes);
    arena.copy(&text).map(Value::Text)
}

pub(crate) fn unhex<'a>(text: &[u8], arena: &'a Arena) -> Result<&'a [u8], Fault> {
    // `decode` would skip a prefix `0x`, and return a shorter ID.
    let id = model::hex::decode(text).ok().filter(|id| 2 * id.len() == text.len());
    arena.copy(&id.ok_or(Fault::Invalid("the ID is not hexadecimal"))?)
}

fn hex_of_value<'a>(call: &Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    match call.value(0)? {
        Value::Nil => Ok(Value::Text(&[])),
        Value::Text(bytes) | Value::Bytes(bytes) => hex(bytes, call.arena),
        Value::Int(number) => hex(&number.to_be_bytes(), call.arena),
        Value::Double(number) => hex(&number.to_be_bytes(), call.arena),
        Value::Bool(value) => hex(&[value.into()], call.arena),
        other => Err(other.is_not(Type::Bytes)),
    }
}

fn id<'a>(call: &Arguments<'_, 'a>, len: usize) -> Result<Value<'a>, Fault> {
    match call.value(0)? {
        Value::Text(id) | Value::Bytes(id) if id.len() == len => Ok(Value::Id(id)),
        Value::Text(text) | Value::Bytes(text) if text.len() == 2 * len => unhex(text, call.arena).map(Value::Id),
        Value::Text(_) | Value::Bytes(_) => Err(Fault::Invalid("the ID has the wrong length")),
        other => Err(other.is_not(Type::Text)),
    }
}

fn base64(name: &[u8]) -> Option<&'static GeneralPurpose> {
    static ENGINES: [GeneralPurpose; 4] = BASE64;
    BASE64_NAMES.iter().position(|known| known.as_bytes() == name).map(|at| &ENGINES[at])
}

fn decode<'a>(call: &Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    let value = call.value(0)?;
    let (Value::Text(encoded) | Value::Bytes(encoded)) = value else { return Err(value.is_not(Type::Text)) };
    let name = call.text(1)?;
    if let Some(engine) = base64(name) {
        return call
            .new_text(engine.decode(encoded).map_err(|_| Fault::Invalid("the string is not base64 of this variant"))?);
    }
    let encoding = encoding_rs::Encoding::for_label(name).ok_or(Fault::Invalid("the encoding is unknown"))?;
    call.new_text(encoding.decode_without_bom_handling(encoded).0.as_bytes())
}

fn is_in_cidr<'a>(call: &Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    let Ok(address) = call.str(0)?.parse::<IpAddr>() else { return Ok(Value::Bool(false)) };
    for network in call.texts(1)? {
        let network = str::from_utf8(network).ok().and_then(model::network::parse);
        let network = network.ok_or(Fault::Invalid("a network is not written as ADDRESS/LENGTH"))?;
        if network.contains(&address.to_canonical()) {
            return Ok(Value::Bool(true));
        }
    }
    Ok(Value::Bool(false))
}

/// Whether the last of these digits is the check digit of the others. Other characters are skipped.
pub fn has_luhn_digit(text: &[u8]) -> bool {
    let digits = text.iter().rev().filter(|byte| byte.is_ascii_digit()).map(|digit| usize::from(digit - b'0'));
    let weighted = digits.enumerate().map(|(at, digit)| if at % 2 == 1 { digit * 2 % 10 + digit / 5 } else { digit });
    weighted.sum::<usize>().is_multiple_of(10)
}

fn is_valid_luhn<'a>(call: &Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    let value = call.value(0)?;
    let text = as_string(value, call.arena)?.ok_or(value.is_not(Type::Text))?;
    if text.iter().any(|byte| !byte.is_ascii_digit() && *byte != b' ') {
        return Err(NOT_A_NUMBER);
    }
    Ok(Value::Bool(text.iter().any(u8::is_ascii_digit) && has_luhn_digit(text)))
}
