//! The typed values of fields. They borrow from the record or from an [`Arena`], and are cheap to copy.

mod collections;
mod compare;
mod encoding;
mod time;

pub(crate) use collections::MapBuilder;
pub use collections::{List, Map, Messages, Pair};
pub(crate) use encoding::DEPTH_MAX;
pub use time::Time;
pub(crate) use time::{TIME_OUT_OF_RANGE, zoned};

use crate::Type;
use crate::{Arena, Fault, VALUE_BYTES_MAX};
use model::any_value::{self, Any};
use model::hex;

#[derive(Clone, Copy, Debug, Default)]
pub enum Value<'a> {
    #[default]
    Nil,
    Bool(bool),
    Int(i64),
    Double(f64),
    /// The text of a file may be invalid UTF-8.
    Text(&'a [u8]),
    Bytes(&'a [u8]),
    /// A trace ID of 16 bytes or a span ID of 8.
    Id(&'a [u8]),
    List(List<'a>),
    Map(Map<'a>),
    Time(Time),
    /// A number of nanoseconds.
    Duration(i64),
    Messages(Messages<'a>),
}

impl<'a> From<&'a str> for Value<'a> {
    fn from(text: &'a str) -> Value<'a> {
        Value::Text(text.as_bytes())
    }
}

impl<'a> Value<'a> {
    pub fn kind(self) -> Type {
        match self {
            Value::Nil => Type::Nil,
            Value::Bool(_) => Type::Bool,
            Value::Int(_) => Type::Int,
            Value::Double(_) => Type::Double,
            Value::Text(_) => Type::Text,
            Value::Bytes(_) => Type::Bytes,
            Value::Id(_) => Type::Id,
            Value::List(_) => Type::List,
            Value::Map(_) => Type::Map,
            Value::Time(_) => Type::Time,
            Value::Duration(_) => Type::Duration,
            Value::Messages(_) => Type::Messages,
        }
    }

    pub(crate) fn utc(unix_ns: i64) -> Value<'a> {
        Value::Time(Time { unix_ns, offset_s: 0 })
    }

    /// Returns the fault for this value in a place that needs another type.
    pub fn is_not(self, expected: Type) -> Fault {
        Fault::Type { expected, found: self.kind() }
    }

    /// Whether a short name has no value here, so that its next candidate is tried.
    pub fn is_blank(self) -> bool {
        matches!(self, Value::Nil | Value::Text([]))
    }

    /// Returns the text that a label or a Loki line has for this value. Lists and maps are JSON, bytes are base64, and
    /// nil and an unset ID are empty.
    #[inline]
    pub fn to_text(self, arena: &'a Arena) -> Result<&'a [u8], Fault> {
        match self {
            Value::Text(text) => Ok(text),
            Value::Nil => Ok(&[]),
            other => other.format(arena, false),
        }
    }

    /// With `escapes_html`, the strings within lists and maps are written as Go writes them.
    pub(crate) fn format(self, arena: &'a Arena, escapes_html: bool) -> Result<&'a [u8], Fault> {
        let mut text = Vec::new();
        match self {
            Value::Id(id) if id.iter().all(|byte| *byte == 0) => {}
            Value::Id(id) => hex::append(&mut text, id),
            Value::Time(time) => text = time::rfc3339(time)?.into_bytes(),
            Value::Duration(ns) => text = format!("{}s", ns as f64 / 1e9).into_bytes(),
            _ => {
                self.check_storable()?;
                let mut encoded = Vec::new();
                self.encode(&mut encoded);
                match Any::parse(&encoded)? {
                    nested @ (Any::List(_) | Any::Map(_)) => {
                        any_value::json(&mut text, nested, VALUE_BYTES_MAX, escapes_html)?;
                    }
                    scalar => any_value::text(&mut text, scalar, VALUE_BYTES_MAX)?,
                }
            }
        }
        if text.len() > VALUE_BYTES_MAX { Err(Fault::TooLarge) } else { arena.copy(&text) }
    }
}
