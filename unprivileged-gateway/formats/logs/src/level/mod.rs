//! Finds the level of a log record in its text.
//!
//! In a JSON object the level is a field ([`keys`]). In other text it is that of a known format ([`crate::formats`]),
//! or else a guess from the words of the first line ([`words`]). A stack trace without a level is an error.

pub(crate) mod keys;
mod words;

pub use crate::level_names::{LEVELS, NO_LEVEL, Scale, index, named, of_value, severity_number};

use crate::formats::{self, Header};
use crate::json::{self, DOCKER_START, Value};
use keys::Best;
use memchr::{memchr, memmem};

/// A record with one of these texts holds a stack trace.
const TRACE_SIGNS: [&str; 11] = [
    "\n\tat ",
    "\n#011at ",
    "\n    at ",
    "\n   at ",
    "\n  at ",
    "\n  File \"",
    "\n  |   File \"",
    "\n\tfrom ",
    "\ngoroutine ",
    "\nStack trace:\n#0 ",
    "\nStack backtrace:\n",
];

/// What shows the level of a text that is not JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sign {
    /// The place that a known format has for it.
    Header,
    /// A pair such as `level=info`.
    Key,
    /// A word near the start.
    Word,
    Trace,
}

/// Returns Loki's canonical name for the level of a record, if it has one. Never panics.
pub fn detect(text: &[u8]) -> Option<&'static str> {
    if text.starts_with(b"{")
        && let Ok(level) = in_json(text)
    {
        return level;
    }
    if let Some(level) = formats::level_after_time(text) {
        return Some(level);
    }
    let line = formats::first_line(text);
    in_text(text, &line, formats::recognise(&line).as_ref()).map(|(level, _)| level)
}

pub(crate) fn in_json(text: &[u8]) -> Result<Option<&'static str>, json::NotAnObject> {
    let mut best = Best::default();
    let mut implied = None;
    let result = json::find(text, |key, value| {
        match key {
            // Docker's files wrap the line in an object.
            b"log" if text.starts_with(DOCKER_START) => {
                let inner = value.text();
                return Some(inner.trim_ascii_end()).filter(|inner| !inner.starts_with(DOCKER_START)).and_then(detect);
            }
            // Elastic's schema has the level in an object.
            b"log" if value.is_object() => value.children(|key, value| offer(&mut best, key, value)),
            // Loguru has it two objects deep.
            b"record" => implied = implied.or_else(|| of_value(&member(member(value, b"level")?, b"name")?.text())),
            // MongoDB writes a letter.
            b"s" if text.starts_with(br#"{"t":{"$date""#) => return of_value(&value.text()),
            // Serilog omits the level `Information`.
            b"@mt" | b"@m" if text.starts_with(br#"{"@t":"#) => implied = Some("info"),
            _ => offer(&mut best, key, value),
        }
        best.get().filter(|_| best.is_final()).map(|(level, _)| level)
    });
    let found = best.get().map(|(level, _)| level);
    // An object that is truncated still has the level that stands before the cut.
    result.map(|level| level.or(found).or(implied)).or_else(|error| found.map(Some).ok_or(error))
}

#[inline]
fn offer(best: &mut Best, key: &[u8], value: Value<'_>) {
    if let Some(position) = keys::position(key)
        && let Some((level, is_number)) = keys::read(Some(position), &value.text(), None)
        // Serilog and logrus number this key in opposite directions.
        && !(is_number && key == b"Level")
    {
        best.offer(position, level, is_number);
    }
}

fn member<'a>(object: Value<'a>, name: &[u8]) -> Option<Value<'a>> {
    json::find(object.raw(), |key, value| (key == name).then_some(value)).ok()?
}

/// Returns the level of a text. `line` is its [`formats::first_line`], and `header` is that of the line.
pub(crate) fn in_text(text: &[u8], line: &[u8], header: Option<&Header<'_>>) -> Option<(&'static str, Sign)> {
    let in_line = match header {
        Some(Header { level: Some(level), .. }) => return (*level != NO_LEVEL).then_some((*level, Sign::Header)),
        // The message of a format without a level, such as a line of a syslog file, may have a format of its own.
        Some(Header { message, .. }) => match formats::recognise(message).and_then(|inner| inner.level) {
            Some(NO_LEVEL) => return None,
            Some(level) => Some((level, Sign::Header)),
            None => words::guess(message),
        },
        None => words::guess(line),
    };
    in_line.or_else(|| in_later_lines(text, line))
}

fn in_later_lines(text: &[u8], first: &[u8]) -> Option<(&'static str, Sign)> {
    let later = &text[memchr(b'\n', text)?..];
    // `java.util.logging` writes the level at the start of the second line.
    let word = later[1..].iter().take_while(|byte| byte.is_ascii_uppercase()).count();
    if word > 2
        && later.get(1 + word) == Some(&b':')
        && let Some(level) = of_value(&later[1..=word])
    {
        return Some((level, Sign::Header));
    }
    let is_panic = first.starts_with(b"thread '") && memmem::find(first, b" panicked at ").is_some();
    let has_trace = || TRACE_SIGNS.iter().any(|sign| memmem::find(later, sign.as_bytes()).is_some());
    (is_panic || has_trace()).then_some(("error", Sign::Trace))
}

#[cfg(test)]
mod tests;
