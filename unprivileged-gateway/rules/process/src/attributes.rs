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
    match Any::parse(any) {
        Ok(Any::Text(text)) => Ok(Cow::Borrowed(text)),
        Ok(parsed) => match render(parsed) {
            // A duplicate field within a list or map is found only now.
            Err(EditError::Unreadable(_)) => render_merged(any).map(Cow::Owned),
            rendered => rendered.map(Cow::Owned),
        },
        Err(EncodeError::DuplicateField) => render_merged(any).map(Cow::Owned),
        Err(error) => Err(error.into()),
    }
}

fn render_merged(any: &[u8]) -> Result<Vec<u8>, EditError> {
    render(Any::parse(&merged_value(any)?)?)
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
        Err(error) => Err(error.into()),
        Ok((name, value)) => f(name, value),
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
                if let Some(value) = merged_text_if_named(pair, name)? {
                    return Ok(Some(Cow::Owned(value)));
                }
            }
        }
    }
    Ok(None)
}

/// Reads a `KeyValue` that may have duplicate fields. They are merged in a temporary copy, so the text is owned.
fn merged_text_if_named(pair: &[u8], name: &str) -> Result<Option<Vec<u8>>, EditError> {
    with_pair(pair, |found, value| {
        if found != name.as_bytes() {
            return Ok(None);
        }
        Ok(Some(text_of(value)?.into_owned()))
    })
}

type Reader<'f> = dyn FnMut(&[u8], &[u8]) -> Result<(), EditError> + 'f;

/// Calls `read` with the name and the encoded value of every attribute.
pub(crate) fn each(message: &[u8], list_field: u32, read: &mut Reader<'_>) -> Result<(), EditError> {
    for pair in all(message, list_field) {
        with_pair(pair, &mut *read)?;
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
    edit(message, |field, pair| {
        if field != list_field {
            return Ok(FieldEdit::Keep);
        }
        with_pair(pair, |name, value| {
            Ok(match visit(name, value)? {
                AttributeEdit::Keep => FieldEdit::Keep,
                AttributeEdit::Drop => FieldEdit::Drop,
                AttributeEdit::Value(text) => put_pair(name, &any_text(&text)),
                AttributeEdit::Encoded(any) => put_pair(name, &any),
                AttributeEdit::Name(new) => put_pair(new.as_bytes(), value),
            })
        })
    })
}

/// Returns the edit that replaces an attribute. `value` is an encoded `AnyValue`.
fn put_pair(name: &[u8], value: &[u8]) -> FieldEdit {
    let mut pair = Vec::with_capacity(name.len() + value.len() + 12);
    put_bytes(&mut pair, key_value::KEY, name);
    put_bytes(&mut pair, key_value::VALUE, value);
    FieldEdit::Put(pair)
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
