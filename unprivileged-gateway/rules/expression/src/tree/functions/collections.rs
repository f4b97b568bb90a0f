//! The converters of lists and maps.

use super::call::Arguments;
use super::{ANY, BOOL, Function, Kind, LIST, MAP, TEXT, converter, optional, required, target};
use crate::arena::append;
use crate::tree::Expr;
use crate::value::MapBuilder;
use crate::{Fault, Type, Value};
use memchr::memmem;
use std::cmp::Ordering;

pub(super) const FUNCTIONS: &[Function] = &[
    converter("Coalesce", &[required("values", LIST)], Type::Any, coalesce),
    converter("ContainsValue", &[target(LIST), required("item", ANY)], Type::Bool, |call| {
        Ok(Value::Bool(position(call)?.is_some()))
    }),
    converter("Index", &[target(ANY), required("value", ANY)], Type::Int, |call| {
        let found =
            if let Value::Text(text) = call.value(0)? { memmem::find(text, call.text(1)?) } else { position(call)? };
        Ok(Value::Int(found.map_or(-1, |at| at as i64)))
    }),
    converter("Keys", &[target(MAP)], Type::List, |call| {
        call.new_list(call.pairs(0)?.iter().map(|(key, _)| Value::Text(key)))
    }),
    converter("Len", &[target(ANY)], Type::Int, len),
    converter(
        "SliceToMap",
        &[target(LIST), optional("key_path", LIST), optional("value_path", LIST)],
        Type::Map,
        slice_to_map,
    ),
    converter("Sort", &[target(LIST), optional("order", Kind::Choice(&["asc", "desc"]))], Type::List, sort),
    converter(
        "ToKeyValueString",
        &[target(MAP), optional("delimiter", TEXT), optional("pair_delimiter", TEXT), optional("sort_output", BOOL)],
        Type::Text,
        to_key_value_string,
    )
    .checked(super::parsers::check_delimiters),
    converter("Values", &[target(MAP)], Type::List, |call| {
        call.new_list(call.pairs(0)?.iter().map(|(_, value)| *value))
    }),
];

/// The values after the first that is not nil are not evaluated, so they cannot fail.
fn coalesce<'a>(call: &Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    let is_result = |value: &Result<Value<'_>, Fault>| !matches!(value, Ok(Value::Nil));
    let found = match &call.call.arguments[0] {
        Some(Expr::List(values)) => values.iter().map(|value| value.eval(call.draft)).find(is_result),
        _ => call.items(0)?.iter().copied().map(Ok).find(is_result),
    };
    found.unwrap_or(Ok(Value::Nil))
}

/// Returns the position of the second argument in the first.
fn position(call: &Arguments<'_, '_>) -> Result<Option<usize>, Fault> {
    let items = call.items(0)?;
    let wanted = call.value(1)?;
    for (at, item) in items.iter().enumerate() {
        if item.equals(wanted, call.arena)? {
            return Ok(Some(at));
        }
    }
    Ok(None)
}

fn len<'a>(call: &Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    let len = match call.value(0)? {
        Value::Text(bytes) | Value::Bytes(bytes) => bytes.len(),
        Value::List(list) => list.len(),
        Value::Map(map) => map.len(),
        Value::Messages(messages) => messages.iter().count(),
        other => return Err(other.is_not(Type::List)),
    };
    Ok(Value::Int(len as i64))
}

fn slice_to_map<'a>(call: &Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    let path = |index| call.has(index).then(|| call.texts(index)).transpose();
    let key_path = path(1)?;
    let value_path = path(2)?;
    let below = |item: Value<'a>, path: &[&[u8]]| {
        path.iter().try_fold(item, |value, key| match value {
            Value::Map(map) => map.get(key, call.arena)?.ok_or(Fault::Invalid("an item does not have the path")),
            other => Err(other.is_not(Type::Map)),
        })
    };
    let mut map = MapBuilder::new(call.arena);
    for (at, item) in call.items(0)?.iter().enumerate() {
        let key = key_path.map_or_else(|| call.new_text(at.to_string()), |path| below(*item, path))?;
        let Value::Text(key) = key else { return Err(key.is_not(Type::Text)) };
        map.put(key, below(*item, value_path.unwrap_or_default())?)?;
    }
    Ok(map.finish())
}

/// Numbers are sorted as numbers unless the list has other values too. A list with nested values stays as it is.
fn sort<'a>(call: &Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    let items = call.items(0)?;
    if items.iter().any(|item| matches!(item, Value::List(_) | Value::Map(_) | Value::Bytes(_))) {
        return call.value(0);
    }
    let has_only = |kinds: &[Type]| items.iter().all(|item| kinds.contains(&item.kind()));
    let has_integers = has_only(&[Type::Int]);
    let has_numbers = has_only(&[Type::Int, Type::Double]);
    let key = |item: Value<'a>| match item {
        Value::Int(number) if has_numbers && !has_integers => Ok(Value::Double(number as f64)),
        _ if has_numbers => Ok(item),
        _ => item.to_text(call.arena).map(Value::Text),
    };
    let mut keyed = call.arena.collect(items.iter().map(|item| Ok((key(*item)?, *item))))?.to_vec();
    let is_descending = call.text_or(1, b"asc")? == b"desc";
    keyed.sort_by(|(left, _), (right, _)| {
        let order = match (left, right) {
            (Value::Double(left), Value::Double(right)) => left.total_cmp(right),
            _ => left.order(*right).unwrap_or(Ordering::Equal),
        };
        if is_descending { order.reverse() } else { order }
    });
    call.new_list(keyed.into_iter().map(|(_, item)| item))
}

fn to_key_value_string<'a>(call: &Arguments<'_, 'a>) -> Result<Value<'a>, Fault> {
    let delimiters = [call.text_or(1, b"=")?, call.text_or(2, b" ")?];
    let mut pairs = call.pairs(0)?.to_vec();
    if call.bool_or(3, false)? {
        pairs.sort_by_key(|(key, _)| *key);
    }
    let quoted = |text: &[u8]| {
        let escaped = text.split(|byte| *byte == b'"').collect::<Vec<_>>().join(&b"\\\""[..]);
        let needs_quotes = delimiters.iter().any(|delimiter| memmem::find(&escaped, delimiter).is_some());
        if needs_quotes { [b"\"", &escaped[..], b"\""].concat() } else { escaped }
    };
    let mut out = Vec::new();
    for (at, (key, value)) in pairs.into_iter().enumerate() {
        for part in
            [if at > 0 { delimiters[1] } else { b"" }, &quoted(key), delimiters[0], &quoted(value.to_text(call.arena)?)]
        {
            append(&mut out, part)?;
        }
    }
    call.new_text(out)
}
