//! Parses one syslog message. RFC 5424 is read by `syslog_loose`, and everything else by [`super::rfc3164`].
//!
//! Invariant: parsing never fails, and whatever is not understood stays in the text of the message.

use super::rfc3164;
use logs::record::Fields;
use logs::time::Written;
use std::borrow::Cow;
use syslog_loose::{ProcId, StructuredElement, Variant};

const BYTE_ORDER_MARK: char = '\u{feff}';
const PRIORITY_MAX: u8 = 191;
/// Structured data with more parameters, or with longer names, stays in the text.
const PARAMETERS_MAX: usize = 100;
const NAME_BYTES_MAX: usize = 64;

/// Each severity with its level, which is the same as for the journal. The names of severities and facilities are those
/// of Promtail and Alloy, so that their rules can be copied.
const SEVERITIES: [(&str, &str); 8] = [
    ("emergency", "fatal"),
    ("alert", "fatal"),
    ("critical", "critical"),
    ("error", "error"),
    ("warning", "warn"),
    ("notice", "info"),
    ("informational", "info"),
    ("debug", "debug"),
];
const FACILITIES: [&str; 24] = [
    "kern",
    "user",
    "mail",
    "daemon",
    "auth",
    "syslog",
    "lpr",
    "news",
    "uucp",
    "cron",
    "authpriv",
    "ftp",
    "ntp",
    "security",
    "console",
    "solaris-cron",
    "local0",
    "local1",
    "local2",
    "local3",
    "local4",
    "local5",
    "local6",
    "local7",
];

/// A field that the message does not have is empty.
#[derive(Debug, Default)]
pub(super) struct Message<'a> {
    /// This is `None` if the message is not syslog.
    pub(super) priority: Option<u8>,
    /// This is `None` if the message has no time, or says that its clock is not set.
    pub(super) time: Option<Written>,
    pub(super) time_text: &'a str,
    pub(super) hostname: &'a str,
    pub(super) app_name: &'a str,
    pub(super) proc_id: Cow<'a, str>,
    pub(super) msg_id: &'a str,
    /// The sequence number that Cisco's devices send.
    pub(super) sequence: &'a str,
    pub(super) data: Vec<StructuredElement<&'a str>>,
    pub(super) text: &'a str,
}

impl<'a> Message<'a> {
    pub(super) fn parse(whole: &'a str) -> Message<'a> {
        let whole = whole.strip_prefix(BYTE_ORDER_MARK).unwrap_or(whole);
        let Some((priority, rest)) = split_priority(whole) else {
            return Message { text: whole, ..Message::default() };
        };
        let mut message = match rest.strip_prefix("1 ") {
            None => rfc3164::parse(rest),
            // Some senders name the version and omit other parts of the header.
            Some(header) => rfc5424(whole, header)
                .or_else(|| Some(rfc3164::parse(header)).filter(|message| message.time.is_some()))
                .unwrap_or_else(|| Message { text: rest, ..Message::default() }),
        };
        message.priority = Some(priority);
        message.text = message.text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(message.text);
        message
    }

    pub(super) fn severity(&self) -> &'static str {
        self.priority.map_or("", |priority| SEVERITIES[usize::from(priority & 7)].0)
    }

    pub(super) fn level(&self) -> Option<&'static str> {
        self.priority.map(|priority| SEVERITIES[usize::from(priority & 7)].1)
    }

    pub(super) fn facility(&self) -> &'static str {
        self.priority.map_or("", |priority| FACILITIES[usize::from(priority >> 3)])
    }

    /// Adds each parameter of the structured data as `sd_ID_NAME`. The values of a repeated one are joined by commas.
    /// `name` is a buffer.
    pub(super) fn write_data(&self, out: &mut Fields<'static>, name: &mut Vec<u8>) {
        for element in &self.data {
            for (parameter, value) in &element.params {
                let clean = |byte: u8| if byte.is_ascii_alphanumeric() { byte } else { b'_' };
                name.clear();
                for part in [config::SyslogReceiver::DATA_PREFIX, element.id, "_", parameter] {
                    name.extend(part.bytes().map(clean));
                }
                let value = unescape(value);
                match out.get(name).map(|earlier| [earlier, b",", &value].concat()) {
                    Some(joined) => out.set(name, &joined),
                    None => out.set_if_absent(name, &value),
                }
            }
        }
    }
}

fn split_priority(text: &str) -> Option<(u8, &str)> {
    let rest = text.strip_prefix('<')?;
    let digits = rest.bytes().take(3).take_while(u8::is_ascii_digit).count();
    let priority = rest[..digits].parse().ok().filter(|priority| *priority <= PRIORITY_MAX)?;
    Some((priority, rest[digits..].strip_prefix('>')?))
}

/// `header` is the part of `whole` that follows the version.
fn rfc5424<'a>(whole: &'a str, header: &'a str) -> Option<Message<'a>> {
    // The year is only asked for by RFC 3164.
    let parsed = syslog_loose::parse_message_with_year_exact(whole, |_| 0, Variant::RFC5424).ok()?;
    let offset = |part: &str| (part.as_ptr() as usize).checked_sub(whole.as_ptr() as usize);
    let before_text = whole.get(..offset(parsed.msg)?)?.trim_ascii_end();
    let mut text = without_separator(&whole[before_text.len()..]);
    let mut data = parsed.structured_data;
    if before_text.ends_with(']') {
        let start = offset(header.split_ascii_whitespace().nth(5)?)?;
        let is_within_limits = is_within_limits(&data);
        // The parser skips an element that it cannot read.
        if !is_within_limits || Some(written_bytes(&data)) != before_text.len().checked_sub(start) {
            text = &whole[start..];
        }
        data.retain(|_| is_within_limits);
    }
    let nanoseconds = |time: Option<i64>| time.and_then(|at| u64::try_from(at).ok()).unwrap_or(0);
    Some(Message {
        time: parsed.timestamp.map(|time| Written::Unix(nanoseconds(time.timestamp_nanos_opt()))),
        time_text: parsed.timestamp.and_then(|_| header.split(' ').next()).unwrap_or_default(),
        hostname: parsed.hostname.unwrap_or_default(),
        app_name: parsed.appname.unwrap_or_default(),
        proc_id: parsed.procid.map_or(Cow::Borrowed(""), |id| match id {
            ProcId::PID(number) => number.to_string().into(),
            ProcId::Name(name) => name.into(),
        }),
        msg_id: parsed.msgid.unwrap_or_default(),
        data,
        text,
        ..Message::default()
    })
}

/// Removes the space between header and text, and keeps the indentation of the text. rsyslog writes two spaces when it
/// converts from RFC 3164.
fn without_separator(text: &str) -> &str {
    let text = text.strip_prefix(' ').unwrap_or(text);
    text.strip_prefix(' ').filter(|rest| !rest.starts_with(' ')).unwrap_or(text)
}

fn is_within_limits(data: &[StructuredElement<&str>]) -> bool {
    let has_short_names = |element: &StructuredElement<&str>| {
        element.id.len() <= NAME_BYTES_MAX && element.params.iter().all(|(name, _)| name.len() <= NAME_BYTES_MAX)
    };
    data.iter().map(|element| element.params.len()).sum::<usize>() <= PARAMETERS_MAX && data.iter().all(has_short_names)
}

/// Returns the length of the text of those elements that become metadata, which are those with parameters.
fn written_bytes(data: &[StructuredElement<&str>]) -> usize {
    let of_parameter = |(name, value): &(&str, &str)| name.len() + value.len() + r#" ="""#.len();
    let of_element = |element: &StructuredElement<&str>| {
        "[]".len() + element.id.len() + element.params.iter().map(of_parameter).sum::<usize>()
    };
    data.iter().filter(|element| !element.params.is_empty()).map(of_element).sum()
}

/// A backslash before any other character than these three stands for itself (RFC 5424, 6.3.3).
fn unescape(value: &str) -> Cow<'_, [u8]> {
    let mut rest = value.as_bytes();
    if !rest.contains(&b'\\') {
        return rest.into();
    }
    let mut out = Vec::with_capacity(rest.len());
    while let [b'\\', byte @ (b'"' | b'\\' | b']'), after @ ..] | [byte, after @ ..] = rest {
        out.push(*byte);
        rest = after;
    }
    out.into()
}
