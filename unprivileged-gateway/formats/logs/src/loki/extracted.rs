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
    /// `name` is a result of [`label_name`].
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

/// Appends a key to the name of the object that has it.
fn push_key(name: &mut String, key: &[u8]) {
    let key = String::from_utf8_lossy(key);
    let key = key.trim();
    if !key.is_empty() && !name.is_empty() || key.starts_with(|c: char| c.is_ascii_digit()) {
        name.push('_');
    }
    name.extend(key.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }));
}

fn in_object<'a>(object: &'a [u8], wanted: &str, name: &mut String, depth: usize) -> Option<Cow<'a, [u8]>> {
    let prefix_len = name.len();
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
    found.ok()??
}

fn in_logfmt<'a>(mut rest: &'a [u8], wanted: &str) -> Option<Cow<'a, [u8]>> {
    let mut name = String::new();
    loop {
        let start = &rest[rest.iter().position(|byte| *byte > b' ')?..];
        let word;
        (word, rest) = start.split_at(start.iter().position(|byte| *byte <= b' ').unwrap_or(start.len()));
        let Some(key_len @ 1..) = memchr::memchr2(b'=', b'"', word) else { continue };

        let value = match &word[key_len..] {
            [b'=', b'"', ..] => {
                rest = &start[key_len + 2..];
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
