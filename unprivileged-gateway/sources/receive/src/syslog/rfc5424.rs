//! Reads what follows the version of an RFC 5424 message: `TIME HOST APP PID ID DATA TEXT`.
//!
//! The time may be in any usual form, because senders omit its zone or the colon in it. Structured data that is invalid
//! or exceeds a limit stays in the text.

use super::message::{Message, Parameter};
use logs::time;

/// Structured data with more parameters, or with longer names, stays in the text.
const PARAMETERS_MAX: usize = 100;
const NAME_BYTES_MAX: usize = 64;

#[inline]
pub(super) fn parse(header: &str) -> Option<Message<'_>> {
    let mut rest = header;
    let time_text = next_field(&mut rest)?;
    let time = match time_text {
        "" => None,
        _ => Some(time::split_leading(time_text.as_bytes()).filter(|(_, after)| after.is_empty())?.0),
    };
    let hostname = next_field(&mut rest)?;
    let app_name = next_field(&mut rest)?;
    let proc_id = next_field(&mut rest)?;
    let msg_id = next_field(&mut rest)?;

    let mut message = Message { time, time_text, hostname, app_name, proc_id, msg_id, ..Message::default() };
    let rest = rest.trim_start_matches(' ');
    message.text = match rest.as_bytes() {
        [b'-', ..] => without_separator(&rest[1..]),
        [b'[', ..] => structured_data(rest, &mut message.data).map_or(rest, without_separator),
        _ => return None,
    };
    Some(message)
}

/// Removes one field and the space after it from `rest`. A dash stands for an empty field.
#[inline]
fn next_field<'a>(rest: &mut &'a str) -> Option<&'a str> {
    // The fields are short, so a plain loop is faster than the search of `split_once`.
    let start = rest.bytes().position(|byte| byte != b' ')?;
    let end = start + rest.as_bytes()[start..].iter().position(|byte| *byte == b' ')?;
    let word = &rest[start..end];
    *rest = &rest[end + 1..];
    Some(if word == "-" { "" } else { word })
}

/// Reads the elements at the start of a text, and returns what follows them unless one of them is invalid.
fn structured_data<'a>(mut rest: &'a str, data: &mut Vec<Parameter<'a>>) -> Option<&'a str> {
    while rest.starts_with('[') {
        let before = data.len();
        let after = element(rest, data);
        if data.len() > PARAMETERS_MAX {
            data.clear();
            return None;
        }
        // An element without parameters would vanish, and is more likely the start of the text.
        match after {
            Some(after) if data.len() > before => rest = after,
            _ => {
                data.truncate(before);
                return None;
            }
        }
    }
    Some(rest)
}

/// Adds the parameters of `[ID NAME="VALUE" ...]` to `data`, and returns what follows the element.
fn element<'a>(text: &'a str, data: &mut Vec<Parameter<'a>>) -> Option<&'a str> {
    let (element, mut rest) = name(&text[1..])?;
    while data.len() <= PARAMETERS_MAX {
        if let Some(after) = rest.strip_prefix(']') {
            return Some(after);
        }
        let (name, after) = name(rest.strip_prefix(' ')?)?;
        let quoted = after.strip_prefix("=\"")?;
        let len = logs::json::string(&mut quoted.as_bytes())?.raw().len();
        data.push(Parameter { element, name, value: quoted.get(..len)? });
        rest = quoted.get(len + 1..)?;
    }
    None
}

fn name(text: &str) -> Option<(&str, &str)> {
    let len = text.bytes().position(|byte| matches!(byte, b' ' | b'=' | b']' | b'"'))?;
    (1..=NAME_BYTES_MAX).contains(&len).then(|| text.split_at(len))
}

/// Removes the space between header and text, and keeps the indentation of the text. rsyslog writes two spaces when it
/// converts from RFC 3164.
fn without_separator(text: &str) -> &str {
    let text = text.strip_prefix(' ').unwrap_or(text);
    text.strip_prefix(' ').filter(|rest| !rest.starts_with(' ')).unwrap_or(text)
}
