//! Reads and changes the value at a path: a field, seen as one of its views, and the keys below it.

use crate::field::SPAN_KINDS;
use crate::tree::Expr;
use crate::value::DEPTH_MAX;
use crate::{Arena, Draft, Fault, Field, Level, List, Map, Type, Value};

/// A list grows by at most this many items when an index beyond its end is set.
const INDEX_MAX: usize = 10_000;

#[derive(Clone, Debug)]
pub(crate) struct Path {
    pub(crate) field: Field,
    /// The level of the field, or the context of a cache.
    pub(crate) level: Level,
    pub(crate) view: View,
    pub(crate) keys: Vec<Expr>,
}

/// Another form in which a field is read and written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum View {
    Plain,
    /// A number of nanoseconds as a time.
    Time,
    /// An ID or the body as a string.
    Text,
    /// The kind of a span as `Server`, and as `SPAN_KIND_SERVER`.
    KindName,
    KindConstant,
    /// One member of `trace_state`.
    Member,
}

const KIND_NAMES: [&str; 6] = ["Unspecified", "Internal", "Server", "Client", "Producer", "Consumer"];
const KIND_CONSTANTS: [&str; SPAN_KINDS.len()] = [
    "SPAN_KIND_UNSPECIFIED",
    "SPAN_KIND_INTERNAL",
    "SPAN_KIND_SERVER",
    "SPAN_KIND_CLIENT",
    "SPAN_KIND_PRODUCER",
    "SPAN_KIND_CONSUMER",
];

impl Path {
    pub(crate) fn kind(&self) -> Type {
        match self.view {
            _ if !self.keys.is_empty() => Type::Any,
            View::Plain => self.field.kind(),
            View::Time => Type::Time,
            View::Text | View::KindName | View::KindConstant | View::Member => Type::Text,
        }
    }

    /// Returns all values that it can have, if they are known.
    pub(crate) fn known_values(&self) -> Option<&'static [&'static str]> {
        match self.view {
            View::KindName => Some(&KIND_NAMES),
            View::KindConstant => Some(&KIND_CONSTANTS),
            _ => None,
        }
    }

    #[inline]
    pub(crate) fn get<'a>(&'a self, draft: &Draft<'a>) -> Result<Value<'a>, Fault> {
        if let ([first, rest @ ..], Type::Map) = (&self.keys[..], self.field.kind()) {
            let entry = draft.entry(self.field, first.text(draft)?)?;
            return entry.map_or(Ok(Value::Nil), |value| index(value, rest, draft));
        }
        let value = draft.get(self.field)?;
        match (self.view, value) {
            (View::Plain, _) => index(value, &self.keys, draft),
            (View::Time, Value::Int(unix_ns)) => Ok(Value::utc(unix_ns)),
            (View::Text, Value::Id(id)) => crate::tree::functions::hex(id, draft.arena),
            (View::Text, _) => value.to_text(draft.arena).map(Value::Text),
            (View::KindName | View::KindConstant, Value::Int(kind)) => {
                Ok(self.known_values().and_then(|names| names.get(kind as usize)).copied().unwrap_or_default().into())
            }
            (View::Member, Value::Text(state)) => {
                let key = self.keys[0].text(draft)?;
                let member = members(state).find_map(|member| member.strip_prefix(key)?.strip_prefix(b"="));
                Ok(Value::Text(member.unwrap_or_default()))
            }
            _ => Ok(Value::Nil),
        }
    }

    /// Returns whether that has changed anything.
    pub(crate) fn set<'a>(&'a self, draft: &mut Draft<'a>, value: Value<'a>) -> Result<bool, Fault> {
        if let ([key], Type::Map) = (&self.keys[..], self.field.kind()) {
            // Finding one key is cheaper than building the map, which an unchanged resource never needs.
            if let Some(old) = draft.entry(self.field, key.text(draft)?)?
                && old.is_same(value, draft.arena)?
            {
                return Ok(false);
            }
        }
        let old = draft.get(self.field)?;
        let new = match self.view {
            View::Plain if !self.keys.is_empty() => {
                value.check_storable_within(DEPTH_MAX.saturating_sub(self.keys.len()))?;
                with_keys(old, &self.keys, value, draft)?
            }
            View::Plain => typed(self.field, value, draft.arena)?,
            _ => self.unviewed(old, value, draft)?,
        };
        // A field that is nil and has a type does not exist in this kind of metric.
        let is_absent = matches!(old, Value::Nil) && self.field.kind() != Type::Any;
        // A data point changes its type even if the number stays the same.
        let is_compared = !matches!(self.field, Field::ValueDouble | Field::ValueInt) && self.field.kind() != Type::Map;
        if is_absent || is_compared && old.is_same(new, draft.arena)? {
            return Ok(false);
        }
        draft.set(self.field, new)?;
        Ok(self.field != Field::Cache)
    }

    /// Returns the value of the field in which its view has this value.
    fn unviewed<'a>(&'a self, old: Value<'a>, value: Value<'a>, draft: &Draft<'a>) -> Result<Value<'a>, Fault> {
        match (self.view, value, old) {
            (View::Time, Value::Time(time), _) => Ok(Value::Int(time.unix_ns)),
            (View::Text, Value::Text(text), Value::Id(id)) if text.len() == 2 * id.len() => {
                crate::tree::functions::unhex(text, draft.arena).map(Value::Id)
            }
            (View::Text, Value::Text(_), Value::Id(_)) => Err(Fault::Invalid("the ID has the wrong length")),
            (View::Text, Value::Text(_), _) => Ok(value),
            (View::KindName | View::KindConstant, Value::Text(text), _) => {
                let mut names = self.known_values().into_iter().flatten();
                let kind = names.position(|name| name.as_bytes() == text);
                kind.map(|kind| Value::Int(kind as i64)).ok_or(Fault::Invalid("the string names no kind of span"))
            }
            (View::Member, Value::Text(text), Value::Text(state)) => {
                let key = self.keys[0].text(draft)?;
                if key.is_empty() || text.is_empty() || key.iter().chain(text).any(|byte| b",=".contains(byte)) {
                    return Err(Fault::Invalid("a member of trace_state is empty, or contains `,` or `=`"));
                }
                let member = [key, b"=", text].concat();
                let others = members(state).filter(|other| !other.starts_with(&member[..=key.len()]));
                let all: Vec<&[u8]> = [&member[..]].into_iter().chain(others).collect();
                draft.arena.copy(&all.join(&b',')).map(Value::Text)
            }
            _ => Err(value.is_not(if self.view == View::Time { Type::Time } else { Type::Text })),
        }
    }
}

fn members(trace_state: &[u8]) -> impl Iterator<Item = &[u8]> {
    trace_state.split(|byte| *byte == b',').map(<[u8]>::trim_ascii).filter(|member| !member.is_empty())
}

/// Returns the value if a field can have it.
fn typed<'a>(field: Field, value: Value<'a>, arena: &'a Arena) -> Result<Value<'a>, Fault> {
    match (field.kind(), value) {
        (Type::Map | Type::List | Type::Messages, Value::Nil) => Ok(field.unset()),
        (Type::Id, Value::Id(id)) if id.len() != field.id_bytes() => Err(Fault::Invalid("the ID has the wrong length")),
        (Type::Messages, Value::Messages(messages)) if messages.iter().next().is_none() => Ok(field.unset()),
        (Type::Messages, _) => Err(value.is_not(Type::Nil)),
        (Type::List, Value::List(list)) => {
            let expected = if field == Field::ExplicitBounds { Type::Double } else { Type::Int };
            let other = list.items(arena)?.iter().find(|item| item.kind() != expected);
            other.map_or(Ok(value), |item| Err(item.is_not(expected)))
        }
        (Type::Any, _) | (Type::Map, Value::Map(_)) => value.check_storable().map(|()| value),
        (expected, _) if expected == value.kind() => Ok(value),
        (expected, _) => Err(value.is_not(expected)),
    }
}

fn position(key: Value<'_>, len: usize) -> Result<usize, Fault> {
    let Value::Int(index) = key else { return Err(key.is_not(Type::Int)) };
    usize::try_from(index).ok().filter(|index| *index < len).ok_or(Fault::Invalid("the index is out of bounds"))
}

/// Returns what the keys select below a value, or nil if a map lacks one of them.
#[inline]
pub(crate) fn index<'a>(mut value: Value<'a>, keys: &'a [Expr], draft: &Draft<'a>) -> Result<Value<'a>, Fault> {
    for key in keys {
        value = match value {
            Value::Map(map) => match map.get(key.text(draft)?, draft.arena)? {
                Some(value) => value,
                None => return Ok(Value::Nil),
            },
            Value::List(list) => {
                let items = list.items(draft.arena)?;
                items[position(key.eval(draft)?, items.len())?]
            }
            _ => return Err(value.is_not(Type::Map)),
        };
    }
    Ok(value)
}

/// Returns `container` with `value` at the keys. Missing maps and lists on the way are created.
fn with_keys<'a>(
    container: Value<'a>,
    keys: &'a [Expr],
    value: Value<'a>,
    draft: &Draft<'a>,
) -> Result<Value<'a>, Fault> {
    let [key, rest @ ..] = keys else { return Ok(value) };
    let arena = draft.arena;
    let key = key.eval(draft)?;
    let (mut items, at) = match (container, key) {
        (Value::Map(_) | Value::Nil, Value::Text(key)) => {
            let map = if let Value::Map(map) = container { map } else { Map::EMPTY };
            let old = if rest.is_empty() { None } else { map.get(key, arena)? };
            return map.with(key, with_keys(old.unwrap_or_default(), rest, value, draft)?, arena).map(Value::Map);
        }
        (Value::Map(_), _) => return Err(key.is_not(Type::Text)),
        (Value::List(list), _) => (list.items(arena)?.to_vec(), position(key, list.len())?),
        (Value::Nil, _) => position(key, INDEX_MAX).map(|at| (vec![Value::Nil; at + 1], at))?,
        _ => return Err(container.is_not(Type::Map)),
    };
    items[at] = with_keys(items[at], rest, value, draft)?;
    Ok(Value::List(List::Items(arena.copy(&items)?)))
}
