//! Finds the tokens of an OTLP log record in one pass over its fields.

use crate::FilterWriter;
use expression::query::NUMBER_DIGITS_MIN;
use logs::ansi;
use model::any_value::{Any, key_value};
use model::proto::otlp::log_record;
use model::wire::{Fields, Value};
use std::borrow::Cow;

/// Passes the texts and the integers of a record. Returns `None` if it has a value of another type than
/// these or a boolean.
#[inline(always)]
fn each_value(record: &[u8], mut visit: impl FnMut(Any<'_>)) -> Option<()> {
    let mut is_complete = true;
    for field in Fields(record) {
        let value = match field.ok()? {
            (log_record::BODY, Value::Bytes(body)) => Any::parse(body).ok()?,
            (log_record::ATTRIBUTES, Value::Bytes(pair)) => Any::parse(key_value(pair).ok()?.1).ok()?,
            (log_record::EVENT_NAME, Value::Bytes(name)) => Any::Text(name),
            _ => continue,
        };
        match value {
            Any::Text(_) | Any::Int(_) => visit(value),
            Any::Empty | Any::Bool(_) => {}
            _ => is_complete = false,
        }
    }
    is_complete.then_some(())
}

/// Whether a record may have a value that is not stored as text, and in whose text a test finds a token.
#[inline(never)]
pub fn may_have_as_number(record: &[u8], test: &dyn Fn(&[u8]) -> bool) -> bool {
    const SMALLEST_TOKEN: u64 = 10_u64.pow(NUMBER_DIGITS_MIN as u32 - 1);

    let mut is_found = false;
    let all_seen = each_value(record, |value| {
        if let Any::Int(number) = value
            && number.unsigned_abs() >= SMALLEST_TOKEN
        {
            is_found |= test(itoa::Buffer::new().format(number).as_bytes());
        }
    });
    is_found || all_seen.is_none()
}

impl FilterWriter {
    /// Adds the tokens of a record. Returns `None` if it has a value that is neither a text, an integer nor a boolean,
    /// in which case the caller must add those of its decoded texts.
    #[inline(never)]
    pub fn add_log_record(&mut self, record: &[u8]) -> Option<()> {
        each_value(record, |value| match value {
            Any::Text(text) => {
                self.add_tokens(text);
                self.add_without_colours(text);
            }
            Any::Int(number) => self.add_tokens(itoa::Buffer::new().format(number).as_bytes()),
            _ => {}
        })
    }

    /// Adds a text again if it has colour codes, which may split a word or a number.
    pub fn add_without_colours(&mut self, text: &[u8]) {
        if let Cow::Owned(plain) = ansi::strip(text) {
            self.add_words(&plain);
            self.add_tokens(&plain);
        }
    }
}
