//! Parses one syslog message, with [`super::rfc5424`] or [`super::rfc3164`].
//!
//! Invariant: parsing never fails, and whatever is not understood stays in the text of the message.

use super::message::Message;
use super::{rfc3164, rfc5424};

const BYTE_ORDER_MARK: char = '\u{feff}';
const PRIORITY_MAX: u8 = 191;

pub(super) fn parse(whole: &str) -> Message<'_> {
    let whole = whole.strip_prefix(BYTE_ORDER_MARK).unwrap_or(whole);
    let Some((priority, rest)) = split_priority(whole) else {
        return rfc3164::parse_without_priority(whole).unwrap_or(Message { text: whole, ..Message::default() });
    };
    let mut message = match rest.strip_prefix("1 ") {
        None => rfc3164::parse(rest),
        // Some senders name the version and omit other parts of the header.
        Some(header) => rfc5424::parse(header)
            .or_else(|| Some(rfc3164::parse(header)).filter(|message| message.time.is_some()))
            .unwrap_or_else(|| Message { text: rest, ..Message::default() }),
    };
    message.priority = Some(priority);
    message.text = message.text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(message.text);
    message
}

fn split_priority(text: &str) -> Option<(u8, &str)> {
    let rest = text.strip_prefix('<')?;
    let digits = rest.bytes().take(3).take_while(u8::is_ascii_digit).count();
    let priority = rest[..digits].parse().ok().filter(|priority| *priority <= PRIORITY_MAX)?;
    Some((priority, rest[digits..].strip_prefix('>')?))
}
