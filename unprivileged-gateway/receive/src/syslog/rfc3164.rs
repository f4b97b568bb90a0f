//! Reads what follows the priority of a message that is not RFC 5424: `TIME HOST TAG[PID]: TEXT`, of which devices omit
//! any part, and Cisco's `SEQUENCE: HOST: TIME: %MNEMONIC: TEXT`.
//!
//! The parser of `syslog_loose` is not used for these. It requires a time, knows no fractions or zones in it, and takes
//! the tag for the host if the host is missing. Times are read by [`logs::time`], like those of log files.
//!
//! Limitation: without a tag, the first word of the text can be mistaken for a host name.

use super::message::Message;
use logs::time::{self, Written};

const HOSTNAME_BYTES_MAX: usize = 255;
const TAG_BYTES_MAX: usize = 64;
/// The maximum number of fields before the time of a message from a Cisco device.
const CISCO_FIELDS_MAX: usize = 3;

pub(super) fn parse(header: &str) -> Message<'_> {
    let mut message = Message::default();
    let start = header.trim_ascii_start();
    let after_time = read_time(start, &mut message).or_else(|| read_cisco_prefix(start, &mut message));
    let mut rest = after_time.map_or(start, |rest| rest.strip_prefix(':').unwrap_or(rest).trim_ascii_start());
    if message.hostname.is_empty()
        && let Some((hostname, after)) = split_hostname(rest, after_time.is_some())
    {
        message.hostname = hostname;
        rest = after;
    }
    if let Some((app_name, proc_id, text)) = split_tag(rest) {
        message.app_name = app_name;
        message.proc_id = proc_id.into();
        rest = text;
    }
    message.msg_id = mnemonic(rest).unwrap_or_default();
    message.text = rest;
    message
}

/// Reads the time at the start of `text`, and returns what follows it.
fn read_time<'a>(text: &'a str, message: &mut Message<'a>) -> Option<&'a str> {
    // Cisco marks a clock that was never set with `*`, and one that is no longer synchronised with `.`.
    let unmarked = text.strip_prefix(['*', '.']).unwrap_or(text);
    // NX-OS writes the year first. It follows from the time of receipt as well.
    let after_year = || unmarked.get(5..).filter(|_| unmarked.starts_with("20") && unmarked.as_bytes()[4] == b' ');
    let (written, rest) = split_time(unmarked).or_else(|| split_time(after_year()?))?;
    // A zone that has several meanings is not a part of the time, but it is not a host name either.
    let zone = rest.bytes().skip(1).take_while(u8::is_ascii_uppercase).count();
    let rest = rest.get(1 + zone..).filter(|after| (3..=5).contains(&zone) && after.starts_with(": %")).unwrap_or(rest);
    message.time = Some(written).filter(|_| !text.starts_with('*'));
    message.time_text = &text[..text.len() - rest.len()];
    Some(rest)
}

fn split_time(text: &str) -> Option<(Written, &str)> {
    let within = |end: usize| {
        let (written, rest) = time::split_leading(&text.as_bytes()[..end])?;
        Some((written, text.split_at_checked(end - rest.len())?))
    };
    let (written, (time, rest)) = within(text.len())?;
    if matches!(rest.as_bytes(), [] | [b' ', ..] | [b':'] | [b':', b' ' | b'%', ..]) {
        return Some((written, rest));
    }
    // The start of the host name was read as a zone or a year, as in `WEST-FW1` and `2001:db8::1`.
    within(time.rfind(' ')?).map(|(written, (_, rest))| (written, rest))
}

/// Reads the sequence number, the host name and the time of Cisco's format, each of which is optional and ends with a
/// colon. Returns what follows them.
fn read_cisco_prefix<'a>(text: &'a str, message: &mut Message<'a>) -> Option<&'a str> {
    let mut rest = text;
    let mut sequence = "";
    let mut hostname = "";
    for _ in 0..CISCO_FIELDS_MAX {
        let (word, after) = rest.split_once(' ')?;
        match word.strip_suffix(':')? {
            "" => {}
            field if field.bytes().all(|byte| byte.is_ascii_digit()) => {
                sequence = if sequence.is_empty() { field } else { sequence };
            }
            field if hostname.is_empty() && is_hostname(field) && !is_uptime(field) => hostname = field,
            _ => return None,
        }
        rest = after.trim_ascii_start();
        let mut found = Message::default();
        let after_time = read_time(rest, &mut found).filter(|after| after.starts_with(':'));
        if after_time.is_some() || !sequence.is_empty() && mnemonic(rest).is_some() {
            *message = Message { sequence, hostname, ..found };
            return after_time.or(Some(rest));
        }
    }
    None
}

/// Whether a field is the uptime that a device without a clock writes, such as `00:01:02` or `1w2d`.
fn is_uptime(field: &str) -> bool {
    field.starts_with(|c: char| c.is_ascii_digit()) && field.bytes().all(|byte| b"0123456789:ywdh".contains(&byte))
}

fn is_hostname(word: &str) -> bool {
    word.len() <= HOSTNAME_BYTES_MAX
        && word.starts_with(|c: char| c.is_ascii_alphanumeric() || c == ':')
        && !word.ends_with([':', '.'])
        && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_' | b':'))
}

/// Splits off the first word if it is a host name and not the tag or the start of the text.
fn split_hostname(text: &str, follows_time: bool) -> Option<(&str, &str)> {
    let (word, rest) = text.split_once(' ').filter(|(word, _)| is_hostname(word))?;
    let rest = rest.strip_prefix(": ").unwrap_or(rest).trim_ascii_start();
    let is_plain = || word.bytes().all(|byte| byte.is_ascii_alphabetic());
    let continues_sentence = || {
        let next = rest.split(' ').next().unwrap_or_default();
        next.starts_with(|c: char| c.is_ascii_lowercase()) && next.bytes().all(|byte| byte.is_ascii_alphanumeric())
    };
    let is_host =
        if follows_time { !(is_plain() && continues_sentence()) } else { !is_plain() && split_tag(rest).is_some() };
    is_host.then_some((word, rest))
}

/// Splits `TAG: TEXT`, `TAG[PID]: TEXT` or `TAG[PID] TEXT` into its three parts.
fn split_tag(text: &str) -> Option<(&str, &str, &str)> {
    let is_name =
        |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.' | b'/' | b'@' | b'(' | b')');
    let (tag, rest) = text.split_at(text.bytes().take(TAG_BYTES_MAX).take_while(is_name).count());
    if !tag.bytes().any(|byte| byte.is_ascii_alphabetic()) {
        return None;
    }
    let (proc_id, rest) = match rest.strip_prefix('[') {
        Some(rest) => {
            let (proc_id, rest) = rest.split_at(rest.bytes().take(TAG_BYTES_MAX).take_while(is_name).count());
            let rest = rest.strip_prefix(']')?;
            (proc_id, rest.strip_prefix(':').unwrap_or(rest))
        }
        // Without the space this is more likely a URL, or a format such as `CEF:0|`.
        None => ("", rest.strip_prefix(':').filter(|rest| rest.is_empty() || rest.starts_with([' ', '\t']))?),
    };
    Some((tag, proc_id, rest.strip_prefix(' ').unwrap_or(rest)))
}

/// Returns `FACILITY-SEVERITY-MNEMONIC` if the text begins with it and a percent sign.
fn mnemonic(text: &str) -> Option<&str> {
    let rest = text.strip_prefix('%')?;
    let is_name = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
    let (name, rest) = rest.split_at(rest.bytes().take(TAG_BYTES_MAX).take_while(is_name).count());
    (name.contains('-') && rest.trim_ascii_start().starts_with(':')).then_some(name)
}
