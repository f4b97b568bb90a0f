//! Reads and rewrites encoded lists of `KeyValue`s.
//!
//! Values are compared as text. If an attribute occurs several times, the first is read and all are changed.
//!
//! `list_field` is the number of the protobuf field in which a `message` has its attributes.

use expression::Reads;
use model::any_value::{Any, EncodeError, key_value, text};
use model::edit::{EditError, FieldEdit, all, edit};
use model::otlp::{merged_attribute, merged_value};
use model::proto::otlp::{any_value, key_value};
use model::wire::put_bytes;
use std::borrow::Cow;

pub(crate) use model::attributes::append;

/// The maximum length of the text form of a list or map that is compared.
const TEXT_BYTES_MAX: usize = 1 << 20;

/// Returns the text form of an `AnyValue`. If a field occurs twice at any depth, it is first merged as protobuf does.
pub(crate) fn text_of(any: &[u8]) -> Result<Cow<'_, [u8]>, EditError> {
    let parsed = match Any::parse(any) {
        Ok(Any::Text(text)) => return Ok(Cow::Borrowed(text)),
        Err(EncodeError::DuplicateField) => return render(Any::parse(&merged_value(any)?)?).map(Cow::Owned),
        parsed => parsed?,
    };
    match render(parsed) {
        Err(EditError::Unreadable(_)) => render(Any::parse(&merged_value(any)?)?).map(Cow::Owned),
        text => text.map(Cow::Owned),
    }
}

fn render(any: Any<'_>) -> Result<Vec<u8>, EditError> {
    let mut out = Vec::new();
    text(&mut out, any, TEXT_BYTES_MAX)?;
    Ok(out)
}

/// Encodes a string `AnyValue`. Invalid UTF-8 becomes U+FFFD, since protobuf strings must be valid.
pub(crate) fn any_text(text: &[u8]) -> Vec<u8> {
    let mut any = Vec::with_capacity(text.len() + 4);
    put_bytes(&mut any, any_value::STRING_VALUE, String::from_utf8_lossy(text).as_bytes());
    any
}

/// Calls `f` with the name and value of a `KeyValue`.
fn with_pair<T>(pair: &[u8], f: impl FnOnce(&[u8], &[u8]) -> Result<T, EditError>) -> Result<T, EditError> {
    match key_value(pair) {
        Err(EncodeError::DuplicateField) => {
            let merged = merged_attribute(pair)?;
            let (name, value) = key_value(&merged)?;
            f(name, value)
        }
        pair => pair.map_err(EditError::from).and_then(|(name, value)| f(name, value)),
    }
}

/// Whether a message has an attribute that is read by name.
pub(crate) fn has_any(message: &[u8], list_field: u32, reads: &Reads) -> Result<bool, EditError> {
    if reads.names.is_empty() {
        return Ok(false);
    }
    for pair in all(message, list_field) {
        if with_pair(pair, |found, _| Ok(reads.has_key(found)))? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the value of an attribute as text, or `None` if it is absent.
pub(crate) fn get<'a>(message: &'a [u8], list_field: u32, name: &str) -> Result<Option<Cow<'a, [u8]>>, EditError> {
    for pair in all(message, list_field) {
        match key_value(pair) {
            Ok((found, value)) if found == name.as_bytes() => return text_of(value).map(Some),
            Ok(_) => {}
            Err(_) => {
                // `with_pair` merges duplicate fields into a temporary copy, so the value cannot be borrowed.
                let found = |found: &[u8], value: &[u8]| {
                    let value = if found == name.as_bytes() { Some(text_of(value)?.into_owned()) } else { None };
                    Ok(value)
                };
                if let Some(value) = with_pair(pair, found)? {
                    return Ok(Some(Cow::Owned(value)));
                }
            }
        }
    }
    Ok(None)
}

/// Calls `f` with the name and text of every attribute.
pub(crate) fn each(message: &[u8], list_field: u32, f: &mut dyn FnMut(&[u8], &[u8])) -> Result<(), EditError> {
    for pair in all(message, list_field) {
        with_pair(pair, |name, value| {
            f(name, &text_of(value)?);
            Ok(())
        })?;
    }
    Ok(())
}

pub(crate) enum AttributeEdit {
    Keep,
    Drop,
    /// Replaces the value with this string.
    Value(Vec<u8>),
    /// Replaces the value with this `AnyValue`.
    Encoded(Vec<u8>),
    Name(String),
}

type Visitor<'f> = dyn FnMut(&[u8], &[u8]) -> Result<AttributeEdit, EditError> + 'f;

/// Calls the visitor with the name and value of each attribute. Returns `None` if nothing changes.
pub(crate) fn change(message: &[u8], list_field: u32, visit: &mut Visitor<'_>) -> Result<Option<Vec<u8>>, EditError> {
    edit(message, |found, pair| {
        if found != list_field {
            return Ok(FieldEdit::Keep);
        }
        with_pair(pair, |name, value| {
            let pair = |name: &[u8], value: &[u8]| {
                let mut pair = Vec::with_capacity(name.len() + value.len() + 12);
                put_bytes(&mut pair, key_value::KEY, name);
                put_bytes(&mut pair, key_value::VALUE, value);
                FieldEdit::Put(pair)
            };
            Ok(match visit(name, value)? {
                AttributeEdit::Keep => FieldEdit::Keep,
                AttributeEdit::Drop => FieldEdit::Drop,
                AttributeEdit::Value(text) => pair(name, &any_text(&text)),
                AttributeEdit::Encoded(any) => pair(name, &any),
                AttributeEdit::Name(new) => pair(new.as_bytes(), value),
            })
        })
    })
}

/// Removes every attribute whose name `is_removed` matches.
pub(crate) fn without(
    message: &[u8],
    list_field: u32,
    is_removed: impl Fn(&[u8]) -> bool,
) -> Result<Option<Vec<u8>>, EditError> {
    change(message, list_field, &mut |name, _| {
        Ok(if is_removed(name) { AttributeEdit::Drop } else { AttributeEdit::Keep })
    })
}
