//! Reads the fields of logfmt and of the named formats.

use crate::json::{self, Value};
use memchr::memchr;
use model::pattern::{Budget, Search};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::sync::LazyLock;

// The variants have no doc comments, because the schema would then describe each as a type of its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum Format {
    #[default]
    Auto,
    Json,
    Logfmt,
    Text,
    None,
    NginxAccess,
    NginxError,
    ApacheAccess,
    ApacheError,
    Klog,
    Postgresql,
    Docker,
}

pub(super) type Visit<'v, 'a> = &'v mut dyn FnMut(&[u8], Value<'a>);

/// Whether a line begins with `key=`.
pub fn begins_as_logfmt(line: &[u8]) -> bool {
    let key = key_len(line);
    key > 0 && line.get(key) == Some(&b'=')
}

fn key_len(text: &[u8]) -> usize {
    text.iter().take_while(|byte| byte.is_ascii_alphanumeric() || b"_.-@/".contains(byte) || **byte >= 0x80).count()
}

/// Visits the `key=value` pairs of the first line, and skips other words. Returns whether there was a pair.
pub(super) fn logfmt<'a>(mut rest: &'a [u8], visit: Visit<'_, 'a>) -> bool {
    let mut has_pair = false;
    let word = |rest: &mut &'a [u8]| {
        let (word, after) = rest.split_at(rest.iter().take_while(|byte| **byte > b' ').count());
        *rest = after;
        Value::plain(word)
    };
    loop {
        rest = &rest[rest.iter().take_while(|byte| **byte <= b' ' && **byte != b'\n').count()..];
        if matches!(rest, [] | [b'\n', ..]) {
            return has_pair;
        }
        let (key, after) = rest.split_at(key_len(rest));
        let is_pair = !key.is_empty() && after.starts_with(b"=");
        rest = &after[usize::from(is_pair)..];
        let value = match rest.strip_prefix(b"\"") {
            Some(quoted) => {
                rest = quoted;
                // The rest of the text belongs to a value without a closing quote.
                json::string(&mut rest).unwrap_or_else(|| Value::plain(std::mem::take(&mut rest)))
            }
            None => word(&mut rest),
        };
        if is_pair {
            visit(key, value);
            has_pair = true;
        }
    }
}

/// Visits the fields of the common or combined log format, and returns whether the line has it. Fields that are `-` are
/// skipped. The level is derived from the status.
pub(super) fn access_log<'a>(line: &'a [u8], visit: Visit<'_, 'a>) -> bool {
    let until = |rest: &mut &'a [u8], end: u8| {
        let (field, after) = rest.split_at(memchr(end, rest)?);
        *rest = &after[1..];
        Some(field)
    };
    let quoted = |rest: &mut &'a [u8]| {
        *rest = rest.strip_prefix(b" \"")?;
        json::string(rest)
    };
    let mut read = || {
        let mut rest = line;
        let client = until(&mut rest, b' ')?;
        let _identity = until(&mut rest, b' ')?;
        let user = until(&mut rest, b'[')?.strip_suffix(b" ")?;
        let time = until(&mut rest, b']').filter(|time| time.get(2) == Some(&b'/'))?;
        let request = quoted(&mut rest)?.text();
        let [b' ', class @ b'1'..=b'5', b'0'..=b'9', b'0'..=b'9', b' ', after @ ..] = rest else { return None };
        let status = &rest[1..4];
        let bytes;
        (bytes, rest) = after.split_at(memchr(b' ', after).unwrap_or(after.len()));
        let level: &[u8] = match class {
            b'5' => b"error",
            b'4' => b"warn",
            _ => b"info",
        };
        let fields = [("client", client), ("user", user), ("time", time), ("status", status), ("bytes", bytes)];
        for (name, value) in fields.into_iter().chain([("level", level)]).filter(|(_, value)| *value != b"-") {
            visit(name.as_bytes(), Value::plain(value));
        }
        // A request with escapes comes from a client that does not speak HTTP.
        if let std::borrow::Cow::Borrowed(request) = request
            && request.contains(&b' ')
        {
            let parts = ["method", "path", "protocol"].into_iter().zip(request.splitn(3, |byte| *byte == b' '));
            for (name, value) in parts {
                visit(name.as_bytes(), Value::plain(value));
            }
        }
        for name in ["referer", "user_agent", "forwarded_for"] {
            let Some(value) = quoted(&mut rest) else { break };
            if *value.text() != *b"-" {
                visit(name.as_bytes(), value);
            }
        }
        Some(())
    };
    read().is_some()
}

/// The formats that are read with a regular expression.
static EXPRESSIONS: LazyLock<Vec<(Format, Search)>> = LazyLock::new(|| {
    let all = [
        (
            Format::NginxError,
            concat!(
                r"^(?P<time>\d{4}/\d\d/\d\d \d\d:\d\d:\d\d) \[(?P<level>[a-z]+)\] (?P<pid>\d+)#(?P<tid>\d+): ",
                r"(?:\*(?P<connection>\d+) )?(?P<message>(?s:.*?))(?:, client: (?P<client>[^,]*)",
                r#"(?:, server: (?P<server>[^,]*))?(?:, request: "(?P<request>[^"]*)")?"#,
                r#"(?:, upstream: "(?P<upstream>[^"]*)")?(?:, host: "(?P<host>[^"]*)")?(?s:.*))?$"#,
            ),
        ),
        (
            Format::ApacheError,
            concat!(
                r"^\[(?P<time>[A-Z][a-z]{2} [A-Z][^\]]+)\] \[(?:(?P<module>[\w-]*):)?(?P<level>\w+)\] ",
                r"(?:\[pid (?P<pid>\d+)(?::tid (?P<tid>\d+))?\] )?(?:\[(?:client|remote) (?P<client>\S+)\] )?",
                r"(?P<message>(?s:.*))",
            ),
        ),
        (
            Format::Klog,
            concat!(
                r"^(?P<level>[IWEF])(?P<time>\d{4} \d\d:\d\d:\d\d\.\d+) +(?P<thread>\d+) ",
                r"(?P<file>[^ :]+):(?P<source_line>\d+)\] ?(?P<message>(?s:.*))",
            ),
        ),
        (
            Format::Postgresql,
            concat!(
                r"^(?P<time>\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(?:\.\d+)? [A-Za-z0-9+-]+) \[(?P<pid>\d+)[\d-]*\]:? ",
                r"(?:(?P<user>[^ @]*)@(?P<database>\S*) |.*? )??(?P<level>[A-Z]+\d?):  ",
                r"(?P<message>(?:duration: (?P<duration_ms>[\d.]+) ms)?(?s:.*))",
            ),
        ),
    ];
    // A test reads a line of each format, so none of them is missing.
    let compiled = |(format, text)| Some((format, Search::new(text, &mut Budget::default()).ok()?));
    all.into_iter().filter_map(compiled).collect()
});

/// Visits the named groups of an expression, and returns whether it matches.
pub(super) fn groups<'a>(expression: &Search, text: &'a [u8], visit: Visit<'_, 'a>) -> bool {
    let groups = expression.named_groups(text);
    groups
        .map(|groups| {
            for (name, value) in groups {
                visit(name.as_bytes(), Value::plain(value));
            }
        })
        .is_some()
}

/// Visits the fields of a format that has an expression, or of the first one that matches if `format` is `auto`.
pub(super) fn named<'a>(format: Format, text: &'a [u8], visit: Visit<'_, 'a>) -> bool {
    let mut candidates = EXPRESSIONS.iter().filter(|(known, _)| format == *known || format == Format::Auto);
    candidates.any(|(_, expression)| groups(expression, text, visit))
}
