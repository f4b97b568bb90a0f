//! Finds the label that LogQL's `| json` or `| logfmt` extracts from a line.
//!
//! These are stricter than [`crate::parse`]: JSON must begin the line, arrays are skipped, and a value of logfmt keeps
//! its punctuation. The first of several equal names counts.

use crate::json;
use std::borrow::Cow;

const DEPTH_MAX: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineParser {
    Json,
    Logfmt,
}

impl LineParser {
    /// Returns the value of the label `name`, which must be a result of [`label_name`].
    pub fn label<'a>(self, line: &'a [u8], name: &str) -> Option<Cow<'a, [u8]>> {
        match self {
            LineParser::Json => in_object(line, name, &mut String::new(), 0),
            LineParser::Logfmt => in_logfmt(line, name),
        }
    }
}

pub fn label_name(key: &str) -> String {
    let mut name = String::new();
    push_key(&mut name, key.as_bytes());
    name
}

/// Appends a key to the label name of the enclosing object, so that `{"a": {"b.c": 1}}` gives `a_b_c`.
fn push_key(name: &mut String, key: &[u8]) {
    let key = String::from_utf8_lossy(key);
    let key = key.trim();
    let needs_separator = !key.is_empty() && !name.is_empty();
    if needs_separator || key.starts_with(|c: char| c.is_ascii_digit()) {
        name.push('_');
    }
    name.extend(key.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }));
}

/// Searches a JSON object and those within it. `name` holds the object's own label name, and is used as a buffer.
fn in_object<'a>(object: &'a [u8], wanted: &str, name: &mut String, depth: usize) -> Option<Cow<'a, [u8]>> {
    let prefix_len = name.len();
    // The closure returns `None` to continue with the next member, and `Some(result)` to end the search.
    let found = json::find(object, |key, value| {
        // Loki reads nothing after a word such as `NaN`.
        if value.is_invalid_word() {
            return Some(None);
        }
        name.truncate(prefix_len);
        push_key(name, key);
        if value.is_object() && wanted.starts_with(name.as_str()) && depth < DEPTH_MAX {
            return in_object(value.raw(), wanted, name, depth + 1).map(Some);
        }
        if name == wanted && !value.is_nested() && !value.is_null() { Some(Some(value.text())) } else { None }
    });
    match found {
        Ok(Some(result)) => result,
        Ok(None) | Err(_) => None,
    }
}

fn in_logfmt<'a>(mut rest: &'a [u8], wanted: &str) -> Option<Cow<'a, [u8]>> {
    let mut name = String::new();
    loop {
        // Words are separated by spaces and control characters.
        let word_start = rest.iter().position(|byte| *byte > b' ')?;
        let from_word = &rest[word_start..];
        let word_len = from_word.iter().position(|byte| *byte <= b' ').unwrap_or(from_word.len());
        let word = &from_word[..word_len];
        rest = &from_word[word_len..];

        let key_len = match memchr::memchr2(b'=', b'"', word) {
            None | Some(0) => continue,
            Some(len) => len,
        };
        let value = match &word[key_len..] {
            [b'=', b'"', ..] => {
                // A quoted value may contain spaces, and so reach beyond the word.
                rest = &from_word[key_len + 2..];
                json::string(&mut rest)?
            }
            [b'=', value @ ..] if memchr::memchr2(b'=', b'"', value).is_none() => json::Value::plain(value),
            _ => continue,
        };

        name.clear();
        push_key(&mut name, &word[..key_len]);
        if name == wanted && !value.raw().is_empty() {
            return Some(value.text());
        }
    }
}
