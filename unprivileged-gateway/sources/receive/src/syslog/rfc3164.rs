//! Reads what follows the priority of a message that is not RFC 5424: `TIME HOST TAG[PID]: TEXT`, of which devices omit
//! any part, and Cisco's `SEQUENCE: HOST: TIME: %MNEMONIC: TEXT`.
//!
//! Times are read by [`logs::time`], like those of log files. A word leaves the text only if it certainly is the host
//! or the tag. Logging libraries send their own format after the priority, so the name of a level is neither.
//!
//! Limitation: after the time of RFC 3164 and without a tag, the first word of the text can be mistaken for the host.

use super::message::Message;
use logs::time::{self, Written};

const HOSTNAME_BYTES_MAX: usize = 255;
const TAG_BYTES_MAX: usize = 64;
const IMAGE_TAG_BYTES_MAX: usize = 255;
/// The maximum number of fields before the time of a message from a Cisco device.
const CISCO_FIELDS_MAX: usize = 3;

/// These words begin the messages of devices that send no host name.
const FIRST_WORDS: [&str; 44] = [
    "accept",
    "block",
    "drop",
    "reject",
    "a",
    "accepted",
    "access",
    "an",
    "authentication",
    "cannot",
    "client",
    "configuration",
    "connection",
    "could",
    "device",
    "dhcp",
    "disk",
    "failed",
    "interface",
    "invalid",
    "last",
    "link",
    "login",
    "logout",
    "message",
    "new",
    "no",
    "port",
    "power",
    "received",
    "request",
    "sending",
    "service",
    "session",
    "started",
    "starting",
    "stopped",
    "successful",
    "system",
    "temperature",
    "the",
    "unable",
    "unknown",
    "user",
];

/// These words stand before a colon in many sentences, and are the names of no programs.
const NO_TAGS: [&str; 12] = [
    "denied",
    "down",
    "failed",
    "from",
    "is",
    "reason",
    "refused",
    "rejected",
    "returned",
    "timeout",
    "unreachable",
    "up",
];
/// These words with a number are the names of interfaces.
const INTERFACES: [&str; 6] = ["bond", "eth", "ether", "port", "vlan", "wlan"];

pub(super) fn parse(header: &str) -> Message<'_> {
    let mut message = Message::default();
    // An ASA writes a colon before its time in the format EMBLEM.
    let start = header.strip_prefix(':').filter(|rest| split_time(rest).is_some()).unwrap_or(header).trim_ascii_start();
    let after_time = read_time(start, &mut message).or_else(|| read_cisco_prefix(start, &mut message));
    let rest = after_time.map_or(start, |rest| rest.strip_prefix(':').unwrap_or(rest).trim_ascii_start());
    // Devices write the name of the month, `T` after the date, or a number.
    let is_of_library =
        matches!(message.time_text.as_bytes(), [b'0'..=b'9', _, _, _, b'-' | b'/', _, _, _, _, _, b' ', ..]);
    let has_level = || {
        rest.split_ascii_whitespace().take(3).take_while(|word| !word.ends_with("]:") || is_level(word)).any(is_level)
    };
    if is_of_library && (message.time_text.contains(',') || has_level()) {
        return Message { text: start, ..message };
    }
    let place = match after_time {
        None => Place::Start,
        Some(_) if is_of_library => Place::AfterOtherTime,
        Some(_) => Place::AfterTime,
    };
    let after_host = if message.hostname.is_empty() { read_hostname(rest, place, &mut message) } else { Some(rest) };
    read_tag(after_host.unwrap_or(rest), &mut message);
    if message.hostname.is_empty() && message.app_name.is_empty() {
        // The indentation shows that a line continues a stack trace.
        let is_indented = after_time.is_none() && (header.starts_with('\t') || header.starts_with("  "));
        if is_of_library || is_indented {
            message.text = header;
        }
    }
    message.msg_id = mnemonic(message.text).unwrap_or_default();
    message
}

/// Reads a message that has no priority, if it certainly has the rest of a header.
pub(super) fn parse_without_priority(text: &str) -> Option<Message<'_>> {
    let message = parse(text);
    let has_month = message.time_text.starts_with(|first: char| first.is_ascii_alphabetic());
    let has_names = !message.app_name.is_empty() || has_month && !message.text.starts_with(message.hostname);
    (message.time.is_some() && !message.hostname.is_empty() && has_names).then_some(message)
}

/// Reads the time at the start of `text`, and returns what follows it.
fn read_time<'a>(text: &'a str, message: &mut Message<'a>) -> Option<&'a str> {
    // Cisco marks a clock that was never set with `*`, and one that is no longer synchronised with `.`.
    let unmarked = text.strip_prefix(['*', '.']).unwrap_or(text);
    // NX-OS writes the year first. It follows from the time of receipt as well.
    let after_year = || unmarked.get(5..).filter(|_| unmarked.starts_with("20") && unmarked.as_bytes()[4] == b' ');
    let (written, rest) = split_time(unmarked).or_else(|| split_time(after_year()?)).or_else(|| split_seconds(text))?;
    // A zone that has several meanings is not a part of the time, but it is not a host name either.
    let zone = rest.bytes().skip(1).take_while(u8::is_ascii_uppercase).count();
    let rest = rest.get(1 + zone..).filter(|after| (3..=5).contains(&zone) && after.starts_with(": %")).unwrap_or(rest);
    message.time = Some(written).filter(|_| !text.starts_with('*'));
    message.time_text = &text[..text.len() - rest.len()];
    Some(rest)
}

/// Meraki's devices write seconds since 1970 with a fraction.
fn split_seconds(text: &str) -> Option<(Written, &str)> {
    let (word, rest) = text.split_at(text.find(' ').filter(|_| text.as_bytes().get(10) == Some(&b'.'))?);
    Some((time::unix(word.as_bytes(), None)?, rest))
}

fn split_time(text: &str) -> Option<(Written, &str)> {
    let within = |end: usize| {
        let (written, rest) = time::split_leading(&text.as_bytes()[..end])?;
        Some((written, text.split_at_checked(end - rest.len())?))
    };
    let (written, (time, rest)) = within(text.len())?;
    if matches!(rest.as_bytes(), [] | [b' ', ..] | [b':'] | [b':', b' ' | b'%', ..]) && !is_host_as_zone(time, rest) {
        return Some((written, rest));
    }
    // The start of the host name was read as a zone or a year, as in `WEST-FW1` and `2001:db8::1`.
    within(time.rfind(' ')?).map(|(written, (_, rest))| (written, rest))
}

/// Whether a host with a name such as `WEST` was read as the zone of a time without a year.
fn is_host_as_zone(time: &str, rest: &str) -> bool {
    let has_zone = time.ends_with(|last: char| last.is_ascii_alphabetic()) && !time.ends_with('M');
    has_zone
        && time.starts_with(|first: char| first.is_ascii_alphabetic())
        && rest.strip_prefix(' ').and_then(split_tag).is_some()
}

/// Reads the sequence number, the host name and the time of Cisco's format, each of which is optional and ends with a
/// colon. Returns what follows them.
fn read_cisco_prefix<'a>(text: &'a str, message: &mut Message<'a>) -> Option<&'a str> {
    let mut rest = text;
    let mut sequence = "";
    let mut hostname = "";
    let mut app_name = "";
    for _ in 0..CISCO_FIELDS_MAX {
        let (word, after) = rest.split_once(' ')?;
        // IOS XR writes the host without a colon, and then the place of the card.
        if let Some(time) = after_card(rest).or_else(|| after_card(after).filter(|_| is_hostname(word))) {
            let hostname = if after_card(rest).is_some() { hostname } else { word };
            let after_time = read_time(time, message)?;
            message.sequence = sequence;
            message.hostname = hostname;
            return Some(after_time);
        }
        match word.strip_suffix(':')? {
            "" => {}
            // A wireless controller names its task.
            task if task.starts_with('*') && !hostname.is_empty() => app_name = &task[1..],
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
            *message = Message { sequence, hostname, app_name, ..found };
            return after_time.or(Some(rest));
        }
    }
    None
}

/// Returns what follows a place such as `RP/0/RSP0/CPU0:`.
fn after_card(text: &str) -> Option<&str> {
    let len =
        text.bytes().take_while(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit() || *byte == b'/').count();
    text[len..].strip_prefix(':').filter(|_| text[..len].matches('/').count() >= 2)
}

/// Whether a field is the uptime that a device without a clock writes, such as `00:01:02` or `1w2d`.
fn is_uptime(field: &str) -> bool {
    field.starts_with(|c: char| c.is_ascii_digit()) && field.bytes().all(|byte| b"0123456789:ywdh".contains(&byte))
}

fn is_level(word: &str) -> bool {
    logs::level::named(word.trim_matches(['[', ']', ':']).as_bytes()).is_some()
}

fn is_hostname(word: &str) -> bool {
    word.len() <= HOSTNAME_BYTES_MAX
        && word.starts_with(|c: char| c.is_ascii_alphanumeric() || c == ':')
        && !word.ends_with(':')
        && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_' | b':' | b'@'))
}

/// Where a word stands that may be a host name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Start,
    AfterTime,
    /// It follows a time in the form that logging libraries have.
    AfterOtherTime,
}

/// Reads the first word if it is a host name, and returns the rest. A word that is only a guess stays in the rest.
fn read_hostname<'a>(text: &'a str, place: Place, message: &mut Message<'a>) -> Option<&'a str> {
    // The daemon of AIX names the host in a sentence.
    let forwarded = ["Message forwarded from ", "Forwarded from "].iter().find_map(|start| text.strip_prefix(start));
    if let Some((hostname, rest)) = forwarded.and_then(|rest| rest.split_once(": ")).filter(|(it, _)| is_hostname(it)) {
        message.hostname = hostname;
        return Some(rest);
    }
    let (word, rest) = text.split_once(' ')?;
    // A BIG-IP writes the slot of its blade first.
    let word = word.strip_prefix("slot").and_then(|slot| slot.split_once('/')).map_or(word, |(_, hostname)| hostname);
    let rest = rest.strip_prefix(": ").unwrap_or(rest).trim_start_matches(' ');
    let is_interface = INTERFACES.contains(&word.trim_end_matches(|last: char| last.is_ascii_digit()));
    if !is_hostname(word) || word.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let is_plain = word.bytes().all(|byte| byte.is_ascii_alphabetic());
    let tag = split_tag(rest);
    let has_pid = tag.is_some_and(|(_, pid, text)| !pid.is_empty() && rest[..rest.len() - text.len()].contains("]:"));
    let is_ordinary =
        || is_interface || word.ends_with('.') || FIRST_WORDS.iter().any(|known| known.eq_ignore_ascii_case(word));
    if is_plain && !has_pid && is_level(word) || tag.is_none() && is_ordinary() {
        return None;
    }
    let is_format_next =
        || rest.starts_with('%') || rest.split(' ').next().is_some_and(|next| next.contains(['=', '|', '[']));
    let has_tag_later = || rest.split(' ').nth(1).is_some_and(|word| word.ends_with("]:"));
    let is_certain = match place {
        Place::Start => has_pid || !is_plain && tag.is_some(),
        Place::AfterOtherTime => has_pid || !is_plain && (tag.is_some() || is_format_next()),
        Place::AfterTime => {
            !is_plain && !rest.split(' ').next().is_some_and(is_level)
                || has_tag_later()
                || tag.is_some()
                || is_format_next()
        }
    };
    if is_certain || place == Place::AfterTime {
        message.hostname = word;
    }
    is_certain.then_some(rest)
}

/// Reads the tag, and takes the rest for the text.
fn read_tag<'a>(text: &'a str, message: &mut Message<'a>) {
    message.text = text;
    if !message.app_name.is_empty() {
        return;
    }
    if let Some(parts) = split_tag(text) {
        (message.app_name, message.proc_id, message.text) = parts;
    } else if let Some((word, rest)) = text.split_once(' ').filter(|_| !message.hostname.is_empty()) {
        // A BIG-IP writes the severity before the tag, and UniFi writes the device. Both stay in the text.
        let is_device = word.contains(',') && word.ends_with(':');
        if let Some((app_name, proc_id, _)) =
            split_tag(rest).filter(|(_, pid, _)| is_device || is_level(word) && !pid.is_empty())
        {
            message.app_name = app_name;
            message.proc_id = proc_id;
        }
    }
}

/// Splits `TAG: TEXT`, `TAG[PID]: TEXT` or `TAG[PID] TEXT` into its three parts.
fn split_tag(text: &str) -> Option<(&str, &str, &str)> {
    let is_name =
        |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.' | b'/' | b'@' | b'(' | b')');
    let mut len = text.bytes().take(TAG_BYTES_MAX).take_while(is_name).count();
    // Docker's tag may hold the name of an image with its version.
    if len == TAG_BYTES_MAX || matches!(&text.as_bytes()[len..], [b':', next, ..] if next.is_ascii_alphanumeric()) {
        let long = text.bytes().take(IMAGE_TAG_BYTES_MAX).take_while(|byte| is_name(byte) || *byte == b':').count();
        let pid = text[long..].strip_prefix('[').map(|rest| rest.trim_start_matches(|c: char| c.is_ascii_digit()));
        len = if pid.is_some_and(|rest| rest.starts_with("]: ")) { long } else { len };
    }
    let (tag, rest) = text.split_at(len);
    if !tag.bytes().any(|byte| byte.is_ascii_alphabetic()) {
        return None;
    }
    let (proc_id, rest) = match rest.strip_prefix('[') {
        Some(rest) => {
            let (proc_id, rest) = rest.split_at(rest.bytes().take(TAG_BYTES_MAX).take_while(is_name).count());
            let rest = rest.strip_prefix(']')?;
            (proc_id, rest.strip_prefix(':').unwrap_or(rest))
        }
        None if is_level(tag) || is_exception(tag) || NO_TAGS.contains(&tag) => return None,
        // Without the space this is more likely a URL, or a format such as `CEF:0|`.
        None => ("", rest.strip_prefix(':').filter(|rest| rest.is_empty() || rest.starts_with([' ', '\t']))?),
    };
    Some((tag, proc_id, rest.strip_prefix(' ').unwrap_or(rest)))
}

/// Programs of desktops have names such as `org.gnome.Shell`, so those are no classes.
fn is_exception(word: &str) -> bool {
    let is_class = |(package, name): (&str, &str)| {
        !package.starts_with("org.")
            && !package.starts_with("com.")
            && name.starts_with(|first: char| first.is_ascii_uppercase())
    };
    word.ends_with("Exception") || word.ends_with("Error") || word.rsplit_once('.').is_some_and(is_class)
}

/// Returns `FACILITY-SEVERITY-MNEMONIC` if the text begins with it and a percent sign.
fn mnemonic(text: &str) -> Option<&str> {
    let rest = text.strip_prefix('%')?;
    let is_name = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
    let (name, rest) = rest.split_at(rest.bytes().take(TAG_BYTES_MAX).take_while(is_name).count());
    (name.contains('-') && rest.trim_ascii_start().starts_with(':')).then_some(name)
}
