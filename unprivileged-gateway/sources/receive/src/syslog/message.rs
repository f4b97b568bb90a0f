//! The parts of one syslog message, which [`super::parse`] finds.

use logs::record::Fields;
use logs::time::Written;
use std::borrow::Cow;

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

/// One parameter of the structured data. Its value still has its escapes.
#[derive(Debug)]
pub(super) struct Parameter<'a> {
    pub(super) element: &'a str,
    pub(super) name: &'a str,
    pub(super) value: &'a str,
}

/// A field that the message does not have is empty.
#[derive(Debug, Default)]
pub(super) struct Message<'a> {
    /// This is `None` if the message has none.
    pub(super) priority: Option<u8>,
    /// This is `None` if the message has no time, or says that its clock is not set.
    pub(super) time: Option<Written>,
    pub(super) time_text: &'a str,
    pub(super) hostname: &'a str,
    pub(super) app_name: &'a str,
    pub(super) proc_id: &'a str,
    pub(super) msg_id: &'a str,
    /// The sequence number that Cisco's devices send.
    pub(super) sequence: &'a str,
    pub(super) data: Vec<Parameter<'a>>,
    pub(super) text: &'a str,
}

impl Message<'_> {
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
        for Parameter { element, name: parameter, value } in &self.data {
            let clean = |byte: u8| if byte.is_ascii_alphanumeric() { byte } else { b'_' };
            name.clear();
            for part in [config::SyslogReceiver::DATA_PREFIX, element, "_", parameter] {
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
