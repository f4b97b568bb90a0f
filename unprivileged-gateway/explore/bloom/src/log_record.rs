//! Enters the texts of an OTLP log record in one pass over its fields.

use crate::FilterWriter;
use logs::ansi;
use model::any_value::{Any, key_value};
use model::proto::otlp::log_record;
use model::wire::{Fields, Value};
use std::borrow::Cow;

impl FilterWriter {
    /// Adds the tokens of a record. Returns `None` if it has a value that is neither a text, an integer nor a boolean,
    /// in which case the caller must add those of its decoded texts.
    #[inline(never)]
    pub fn add_log_record(&mut self, record: &[u8]) -> Option<()> {
        let mut is_complete = true;
        for field in Fields(record) {
            let value = match field.ok()? {
                (log_record::BODY, Value::Bytes(body)) => Any::parse(body).ok()?,
                (log_record::ATTRIBUTES, Value::Bytes(pair)) => Any::parse(key_value(pair).ok()?.1).ok()?,
                (log_record::EVENT_NAME, Value::Bytes(name)) => Any::Text(name),
                _ => continue,
            };
            match value {
                Any::Text(text) => {
                    self.add_tokens(text);
                    self.add_without_colours(text);
                }
                Any::Int(number) => self.add_tokens(itoa::Buffer::new().format(number).as_bytes()),
                Any::Empty | Any::Bool(_) => {}
                _ => is_complete = false,
            }
        }
        is_complete.then_some(())
    }

    /// Adds a text again if it has colour codes, which may split a word or a number.
    pub fn add_without_colours(&mut self, text: &[u8]) {
        if let Cow::Owned(plain) = ansi::strip(text) {
            self.add_words(&plain);
            self.add_tokens(&plain);
        }
    }
}
