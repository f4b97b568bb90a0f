//! Finds the message of a line: what it says, without its time, its level and its other fields.
//!
//! Patterns and the name `line.message` both use it, so a rule selects the lines that a pattern has counted. It reads
//! only the text, and gives the same result whether or not a parser has seen the line.

use crate::json::{self, Value};
use crate::{ansi, formats, parse};
use std::borrow::Cow;

/// The keys of a message, in order of preference.
pub const MESSAGE_KEYS: [&str; 7] = ["msg", "message", "Message", "@m", "@mt", "event", "body"];
/// The objects in which the parts of a request may lie.
const REQUEST_OBJECTS: [&str; 5] = ["req", "res", "request", "response", "http"];
const METHOD_KEYS: [&str; 3] = ["method", "request_method", "RequestMethod"];
const PATH_KEYS: [&str; 5] = ["path", "url", "uri", "request_uri", "RequestPath"];
const STATUS_KEYS: [&str; 5] = ["status", "statusCode", "status_code", "response_code", "DownstreamStatus"];

fn position(keys: &[&str], key: &[u8]) -> Option<usize> {
    keys.iter().position(|known| known.as_bytes() == key)
}

fn is_text(value: Value<'_>) -> bool {
    !(value.raw().is_empty() || value.is_null() || value.is_object() || value.is_array())
}

/// The fields of a line that may make up its message.
#[derive(Default)]
struct Candidates<'t> {
    /// The message, and the position of its key among [`MESSAGE_KEYS`].
    message: Option<(usize, Value<'t>)>,
    /// The method, the path and the status.
    request: [Option<Value<'t>>; 3],
}

impl<'t> Candidates<'t> {
    fn add(&mut self, key: &[u8], value: Value<'t>) {
        if value.is_object() && position(&REQUEST_OBJECTS, key).is_some() {
            return value.children(|key, child| self.add_to_request(key, child));
        }

        let is_better = |rank: &usize| is_text(value) && self.message.is_none_or(|(best, _)| *rank < best);
        if let Some(rank) = position(&MESSAGE_KEYS, key).filter(is_better) {
            self.message = Some((rank, value));
        }
        self.add_to_request(key, value);
    }

    fn add_to_request(&mut self, key: &[u8], value: Value<'t>) {
        for (part, keys) in self.request.iter_mut().zip([&METHOD_KEYS[..], &PATH_KEYS, &STATUS_KEYS]) {
            if part.is_none() && is_text(value) && position(keys, key).is_some() {
                *part = Some(value);
            }
        }
    }

    /// Returns the method, the path without its query, and the status.
    fn request(&self) -> Option<Cow<'t, [u8]>> {
        let [method, target, status] = self.request.map(|part| part.map(Value::text));
        let target = target?;
        let path = target.split(|byte| *byte == b'?').next()?;
        Some([&*method?, path, &*status?].join(&b' ').into())
    }
}

/// Returns the first line of the message, without colours. A line of no known format is its own message.
pub fn of(text: &[u8]) -> Cow<'_, [u8]> {
    match ansi::strip(text) {
        Cow::Borrowed(text) => of_plain(text),
        Cow::Owned(text) => of_plain(&text).into_owned().into(),
    }
}

fn of_plain(text: &[u8]) -> Cow<'_, [u8]> {
    let after_header = || {
        let rest = formats::recognise(first_line(text))?.message;
        let rest = &rest[rest.iter().take_while(|byte| b" \t]>):|".contains(byte)).count()..];
        let rest = rest.strip_prefix(b"- ").unwrap_or(rest);
        (!rest.is_empty()).then(|| of_fields(rest).unwrap_or(rest.into()))
    };

    match of_fields(text).or_else(after_header).unwrap_or(text.into()) {
        Cow::Borrowed(message) => first_line(message).into(),
        Cow::Owned(message) => first_line(&message).to_vec().into(),
    }
}

fn first_line(text: &[u8]) -> &[u8] {
    let text = text.trim_ascii_start();
    text[..memchr::memchr(b'\n', text).unwrap_or(text.len())].trim_ascii_end()
}

/// Returns the message of JSON, of logfmt or of an access log.
fn of_fields(text: &[u8]) -> Option<Cow<'_, [u8]>> {
    let mut found = Candidates::default();

    if text.trim_ascii_start().starts_with(b"{") {
        json::members(text, |key, value| found.add(key, value));
    } else if parse::begins_as_logfmt(text) {
        parse::visit_fields(text, &mut |key, value| found.add(key, value));
        found.message = found.message.map(|(rank, value)| (rank, parse::with_further_words(text, value)));
    } else {
        formats::access_log(text, &mut |key, value| found.add(key, value));
    }

    // Loggers give all requests the same message.
    match (found.message.map(|(_, value)| value.text()), found.request()) {
        (Some(message), Some(request)) => Some([first_line(&message), &request].join(&b' ').into()),
        (message, request) => message.or(request),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_message_is_found_in_each_kind_of_line() {
        let long =
            format!(r#"{{"level":30,"req":{{"msg":"no","h":"{}"}},"msg":"request completed"}}"#, "x".repeat(5000));
        let access = r#"10.0.0.1 - - [01/Mar/2026:10:00:00 +0000] "GET /healthz?full=1 HTTP/1.1" 200 2 "-" "probe""#;
        let behind_syslog = format!("Mar  1 10:00:00 web1 nginx[7]: {access}");
        let lines = [
            (r#"{"level":"info","event":"e","msg":"cache \"hit\"\nmore","user":7}"#, r#"cache "hit""#),
            (&long, "request completed"),
            (r#"{"method":"POST","uri":"/pay?id=1","status":502}"#, "POST /pay 502"),
            ("msg=request method=GET path=/healthz status=200", "request GET /healthz 200"),
            (
                r#"{"msg":"request completed","req":{"method":"GET","url":"/a"},"res":{"statusCode":404}}"#,
                "request completed GET /a 404",
            ),
            (r#"{"msg":"","user":7}"#, r#"{"msg":"","user":7}"#),
            (r#"ts=2026-03-01T10:00:00Z level=info msg="refund issued" user=7"#, "refund issued"),
            ("level=info msg=refund issued user=7", "refund issued"),
            ("2026-03-01 10:00:00,000 - shop - INFO - password changed", "password changed"),
            ("INFO:shop:cache hit", "cache hit"),
            ("\u{1b}[32m2026-03-01T10:00:00Z INFO\u{1b}[0m cache hit\n  at second.line", "cache hit"),
            (access, "GET /healthz 200"),
            (&behind_syslog, "GET /healthz 200"),
            ("the field msg=hello is not at the start", "the field msg=hello is not at the start"),
            ("", ""),
        ];

        for (line, message) in lines {
            assert_eq!(String::from_utf8_lossy(&super::of(line.as_bytes())), message, "{line}");
        }
    }
}
