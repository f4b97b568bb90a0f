//! Reads what follows the priority of a message that is not RFC 5424: `TIME HOST TAG[PID]: TEXT`, of which devices omit
//! any part, and Cisco's `SEQUENCE: HOST: TIME: %MNEMONIC: TEXT`.
//!
//! In `Mar  1 10:00:00 web1 sshd[42]: Accepted`, the host is `web1`, and the *tag* is the program's name, `sshd`.
//! In `17: sw1: Mar  1 10:00:00: %LINK-3-UPDOWN: down`, the *mnemonic* `LINK-3-UPDOWN` names the kind of event.
//! The functions `read_…` store what they find in the message, whereas the functions `split_…` only return it.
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
    let start = match header.strip_prefix(':') {
        Some(rest) if split_time(rest).is_some() => rest.trim_ascii_start(),
        _ => header.trim_ascii_start(),
    };
    let after_time = read_time(start, &mut message).or_else(|| read_cisco_prefix(start, &mut message));
    let rest = after_time.map_or(start, |rest| rest.strip_prefix(':').unwrap_or(rest).trim_ascii_start());

    let place = match after_time {
        None => Place::Start,
        Some(_) if is_library_time(message.time_text) => Place::AfterLibraryTime,
        Some(_) => Place::AfterDeviceTime,
    };

    // A comma in the time, or a level after it, shows a library's own format, which has neither host nor tag.
    if place == Place::AfterLibraryTime && (message.time_text.contains(',') || has_early_level(rest)) {
        return Message { text: start, ..message };
    }

    let after_host = read_hostname(rest, place, &mut message);
    read_tag(after_host, &mut message);

    if message.hostname.is_empty() && message.app_name.is_empty() && is_all_text(header, place) {
        message.text = header;
    }
    message.msg_id = mnemonic(message.text).unwrap_or_default();
    message
}

/// Whether a message without host and tag keeps all of `header` as its text.
fn is_all_text(header: &str, place: Place) -> bool {
    match place {
        // The indentation shows that a line continues a stack trace.
        Place::Start => header.starts_with('\t') || header.starts_with("  "),
        Place::AfterLibraryTime => true,
        Place::AfterDeviceTime => false,
    }
}

/// Whether a time begins like `2026-03-01 10:00`, as logging libraries write it. Devices write the name of the month,
/// `T` after the date, or a number.
fn is_library_time(time: &str) -> bool {
    matches!(time.as_bytes(), [b'0'..=b'9', _, _, _, b'-' | b'/', _, _, _, _, _, b' ', ..])
}

/// Whether one of the first three words is a level, and no `TAG[PID]:` precedes it.
fn has_early_level(text: &str) -> bool {
    for word in text.split_ascii_whitespace().take(3) {
        if is_level(word) {
            return true;
        }
        if word.ends_with("]:") {
            break;
        }
    }
    false
}

/// Reads a message that has no priority, if it certainly has the rest of a header.
pub(super) fn parse_without_priority(text: &str) -> Option<Message<'_>> {
    let message = parse(text);
    let has_month = message.time_text.starts_with(|first: char| first.is_ascii_alphabetic());
    // A host name that is only a guess is still at the start of the text.
    let has_names = !message.app_name.is_empty() || (has_month && !message.text.starts_with(message.hostname));
    (message.time.is_some() && !message.hostname.is_empty() && has_names).then_some(message)
}

/// Reads the time at the start of `text`, and returns what follows it.
fn read_time<'a>(text: &'a str, message: &mut Message<'a>) -> Option<&'a str> {
    // Cisco marks a clock that was never set with `*`, and one that is no longer synchronised with `.`.
    let unmarked = text.strip_prefix(['*', '.']).unwrap_or(text);
    let (written, rest) =
        split_time(unmarked).or_else(|| split_time_after_year(unmarked)).or_else(|| split_seconds(text))?;
    let rest = skip_ambiguous_zone(rest);
    message.time = if text.starts_with('*') { None } else { Some(written) };
    message.time_text = &text[..text.len() - rest.len()];
    Some(rest)
}

/// NX-OS writes the year first. It is skipped, because it follows from the time of receipt as well.
fn split_time_after_year(text: &str) -> Option<(Written, &str)> {
    match text.as_bytes() {
        [b'2', b'0', _, _, b' ', ..] => split_time(&text[5..]),
        _ => None,
    }
}

/// Skips the zone in ` CST: %MNEMONIC`. A zone that has several meanings is not read with the time, but it is not a
/// host name either.
fn skip_ambiguous_zone(text: &str) -> &str {
    let zone_len = text.bytes().skip(1).take_while(u8::is_ascii_uppercase).count();
    match text.get(1 + zone_len..) {
        Some(after) if (3..=5).contains(&zone_len) && after.starts_with(": %") => after,
        _ => text,
    }
}

/// Meraki's devices write seconds since 1970 with a fraction.
fn split_seconds(text: &str) -> Option<(Written, &str)> {
    if text.as_bytes().get(10) != Some(&b'.') {
        return None;
    }
    let (word, rest) = text.split_at(text.find(' ')?);
    Some((time::unix(word.as_bytes(), None)?, rest))
}

fn split_time(text: &str) -> Option<(Written, &str)> {
    let (written, rest) = split_time_within(text, text.len())?;
    let time = &text[..text.len() - rest.len()];
    let ends_word = matches!(rest.as_bytes(), [] | [b' ', ..] | [b':'] | [b':', b' ' | b'%', ..]);
    if ends_word && !is_host_as_zone(time, rest) {
        return Some((written, rest));
    }
    // The start of the host name was read as a zone or a year, as in `WEST-FW1` and `2001:db8::1`.
    split_time_within(text, time.rfind(' ')?)
}

/// Reads a time from the first `end` bytes, and returns it with all that follows it in `text`.
fn split_time_within(text: &str, end: usize) -> Option<(Written, &str)> {
    let (written, unread) = time::split_leading(&text.as_bytes()[..end])?;
    Some((written, text.get(end - unread.len()..)?))
}

/// Whether a host with a name such as `WEST` was read as the zone of a time without a year.
fn is_host_as_zone(time: &str, rest: &str) -> bool {
    // A final `M` is that of `AM` or `PM`.
    let has_zone = time.ends_with(|last: char| last.is_ascii_alphabetic()) && !time.ends_with('M');
    has_zone
        && time.starts_with(|first: char| first.is_ascii_alphabetic())
        && rest.strip_prefix(' ').and_then(split_tag).is_some()
}

/// The fields before the time in Cisco's format. Those that were not found are empty.
#[derive(Default)]
struct CiscoFields<'a> {
    sequence: &'a str,
    hostname: &'a str,
    app_name: &'a str,
}

impl<'a> CiscoFields<'a> {
    /// Adds a field, whose form shows what it is. Returns `None` if it cannot be a part of Cisco's format.
    fn with_field(mut self, field: &'a str) -> Option<CiscoFields<'a>> {
        if field.starts_with('*') && !self.hostname.is_empty() {
            // A wireless controller names its task.
            self.app_name = &field[1..];
        } else if field.bytes().all(|byte| byte.is_ascii_digit()) {
            // Only the first number counts, and an empty field changes nothing.
            if self.sequence.is_empty() {
                self.sequence = field;
            }
        } else if self.hostname.is_empty() && is_hostname(field) && !is_uptime(field) {
            self.hostname = field;
        } else {
            return None;
        }
        Some(self)
    }
}

/// Reads the sequence number, the host name and the time of Cisco's format, each of which is optional and ends with a
/// colon. Returns what follows them.
fn read_cisco_prefix<'a>(text: &'a str, message: &mut Message<'a>) -> Option<&'a str> {
    let mut rest = text;
    let mut fields = CiscoFields::default();
    for _ in 0..CISCO_FIELDS_MAX {
        let (word, after) = rest.split_once(' ')?;
        if let Some(IosXrPrefix { hostname, from_time }) = split_ios_xr(rest, word, after) {
            let after_time = read_time(from_time, message)?;
            message.sequence = fields.sequence;
            message.hostname = hostname.unwrap_or(fields.hostname);
            return Some(after_time);
        }

        fields = fields.with_field(word.strip_suffix(':')?)?;

        // The prefix ends with a time, or with the mnemonic if there is a sequence number.
        rest = after.trim_ascii_start();
        let mut found = Message::default();
        let after_time = read_time(rest, &mut found).filter(|after| after.starts_with(':'));
        if after_time.is_some() || (!fields.sequence.is_empty() && mnemonic(rest).is_some()) {
            let CiscoFields { sequence, hostname, app_name } = fields;
            *message = Message { sequence, hostname, app_name, ..found };
            return Some(after_time.unwrap_or(rest));
        }
    }
    None
}

struct IosXrPrefix<'a> {
    hostname: Option<&'a str>,
    /// The rest of the message, which should begin with the time.
    from_time: &'a str,
}

/// IOS XR writes an optional host without a colon, and then the place of the card: `r1 RP/0/RSP0/CPU0:TIME`.
/// `first_word` and `after_word` are the parts of `text` around its first space.
fn split_ios_xr<'a>(text: &'a str, first_word: &'a str, after_word: &'a str) -> Option<IosXrPrefix<'a>> {
    if let Some(from_time) = after_card(text) {
        return Some(IosXrPrefix { hostname: None, from_time });
    }
    let from_time = after_card(after_word)?;
    if is_hostname(first_word) { Some(IosXrPrefix { hostname: Some(first_word), from_time }) } else { None }
}

/// Returns what follows a place such as `RP/0/RSP0/CPU0:`.
fn after_card(text: &str) -> Option<&str> {
    let len =
        text.bytes().take_while(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit() || *byte == b'/').count();
    let rest = text[len..].strip_prefix(':')?;
    if text[..len].matches('/').count() >= 2 { Some(rest) } else { None }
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
    AfterDeviceTime,
    /// It follows a time in the form that logging libraries have.
    AfterLibraryTime,
}

/// Whether a word is a host name.
enum HostVerdict {
    Certain,
    /// The word is used as the host name, but it also stays in the text.
    Guess,
    NotHost,
}

/// Reads the host name at the start of `text`, unless the message has one. Returns what is left for tag and text.
fn read_hostname<'a>(text: &'a str, place: Place, message: &mut Message<'a>) -> &'a str {
    if !message.hostname.is_empty() {
        return text;
    }
    if let Some((hostname, rest)) = split_forwarded_from(text) {
        message.hostname = hostname;
        return rest;
    }

    let Some((word, rest)) = text.split_once(' ') else { return text };
    // A BIG-IP writes the slot of its blade first.
    let word = word.strip_prefix("slot").and_then(|slot| slot.split_once('/')).map_or(word, |(_, hostname)| hostname);
    let rest = rest.strip_prefix(": ").unwrap_or(rest).trim_start_matches(' ');
    match judge_hostname(word, rest, place) {
        HostVerdict::Certain => {
            message.hostname = word;
            rest
        }
        HostVerdict::Guess => {
            message.hostname = word;
            text
        }
        HostVerdict::NotHost => text,
    }
}

/// The daemon of AIX names the host in a sentence. This returns that host and what follows the sentence.
fn split_forwarded_from(text: &str) -> Option<(&str, &str)> {
    let forwarded = ["Message forwarded from ", "Forwarded from "].iter().find_map(|start| text.strip_prefix(start))?;
    forwarded.split_once(": ").filter(|(hostname, _)| is_hostname(hostname))
}

/// Judges a word by its form, its place, and the `rest` of the message after it.
fn judge_hostname(word: &str, rest: &str, place: Place) -> HostVerdict {
    if !is_hostname(word) || word.bytes().all(|byte| byte.is_ascii_digit()) {
        return HostVerdict::NotHost;
    }

    // A word of letters alone may as well begin a sentence, so it needs more evidence.
    let is_only_letters = word.bytes().all(|byte| byte.is_ascii_alphabetic());
    let tag = split_tag(rest);
    let has_pid = tag.as_ref().is_some_and(|tag| {
        let before_text = &rest[..rest.len() - tag.text.len()];
        !tag.proc_id.is_empty() && before_text.contains("]:")
    });
    if is_only_letters && !has_pid && is_level(word) {
        return HostVerdict::NotHost;
    }
    if tag.is_none() && is_ordinary_word(word) {
        return HostVerdict::NotHost;
    }

    let is_certain = match place {
        Place::Start | Place::AfterLibraryTime if is_only_letters => has_pid,
        Place::Start => tag.is_some(),
        Place::AfterLibraryTime => tag.is_some() || begins_with_format(rest),
        Place::AfterDeviceTime => {
            let looks_like_host = !is_only_letters && !rest.split(' ').next().is_some_and(is_level);
            looks_like_host || is_second_word_tag(rest) || tag.is_some() || begins_with_format(rest)
        }
    };
    if is_certain {
        HostVerdict::Certain
    } else if place == Place::AfterDeviceTime {
        HostVerdict::Guess
    } else {
        HostVerdict::NotHost
    }
}

/// Whether a word is more likely the start of the text than a host name.
fn is_ordinary_word(word: &str) -> bool {
    let is_interface = INTERFACES.contains(&word.trim_end_matches(|last: char| last.is_ascii_digit()));
    is_interface || word.ends_with('.') || FIRST_WORDS.iter().any(|known| known.eq_ignore_ascii_case(word))
}

/// Whether a text begins with something structured, such as `%MNEMONIC`, `key=value` or `CEF:0|`.
fn begins_with_format(text: &str) -> bool {
    text.starts_with('%') || text.split(' ').next().is_some_and(|word| word.contains(['=', '|', '[']))
}

fn is_second_word_tag(text: &str) -> bool {
    text.split(' ').nth(1).is_some_and(|word| word.ends_with("]:"))
}

/// Reads the tag, and takes the rest for the text.
fn read_tag<'a>(text: &'a str, message: &mut Message<'a>) {
    message.text = text;
    if !message.app_name.is_empty() {
        return;
    }
    if let Some(tag) = split_tag(text) {
        message.app_name = tag.app_name;
        message.proc_id = tag.proc_id;
        message.text = tag.text;
    } else if !message.hostname.is_empty()
        && let Some((word, rest)) = text.split_once(' ')
    {
        // A BIG-IP writes the severity before the tag, and UniFi writes the device. Both stay in the text.
        let is_device = word.contains(',') && word.ends_with(':');
        if let Some(Tagged { app_name, proc_id, .. }) = split_tag(rest)
            && (is_device || (is_level(word) && !proc_id.is_empty()))
        {
            message.app_name = app_name;
            message.proc_id = proc_id;
        }
    }
}

fn is_tag_byte(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.' | b'/' | b'@' | b'(' | b')')
}

/// Returns the length of what may be a tag at the start of `text`.
fn tag_len(text: &str) -> usize {
    let len = text.bytes().take(TAG_BYTES_MAX).take_while(is_tag_byte).count();
    let has_version = matches!(&text.as_bytes()[len..], [b':', next, ..] if next.is_ascii_alphanumeric());
    if len < TAG_BYTES_MAX && !has_version {
        return len;
    }

    // Docker's tag may hold the name of an image with its version. That is accepted only before `[PID]: `.
    let image_len = text.bytes().take(IMAGE_TAG_BYTES_MAX).take_while(|b| is_tag_byte(b) || *b == b':').count();
    let Some(rest) = text[image_len..].strip_prefix('[') else { return len };
    let after_pid = rest.trim_start_matches(|c: char| c.is_ascii_digit());
    if after_pid.starts_with("]: ") { image_len } else { len }
}

/// The parts of `TAG[PID]: TEXT`. `proc_id` is empty if there is no PID.
struct Tagged<'a> {
    app_name: &'a str,
    proc_id: &'a str,
    text: &'a str,
}

/// Splits `TAG: TEXT`, `TAG[PID]: TEXT` or `TAG[PID] TEXT` into its three parts.
fn split_tag(text: &str) -> Option<Tagged<'_>> {
    let (tag, rest) = text.split_at(tag_len(text));
    if !tag.bytes().any(|byte| byte.is_ascii_alphabetic()) {
        return None;
    }

    if let Some(rest) = rest.strip_prefix('[') {
        let (proc_id, rest) = rest.split_at(rest.bytes().take(TAG_BYTES_MAX).take_while(is_tag_byte).count());
        let rest = rest.strip_prefix(']')?;
        let rest = rest.strip_prefix(':').unwrap_or(rest);
        return Some(Tagged { app_name: tag, proc_id, text: rest.strip_prefix(' ').unwrap_or(rest) });
    }

    if is_level(tag) || is_exception(tag) || NO_TAGS.contains(&tag) {
        return None;
    }
    let rest = rest.strip_prefix(':')?;
    // Without the space this is more likely a URL, or a format such as `CEF:0|`.
    if !rest.is_empty() && !rest.starts_with([' ', '\t']) {
        return None;
    }
    Some(Tagged { app_name: tag, proc_id: "", text: rest.strip_prefix(' ').unwrap_or(rest) })
}

/// Whether a word is the class of an exception, with which a stack trace begins.
fn is_exception(word: &str) -> bool {
    if word.ends_with("Exception") || word.ends_with("Error") {
        return true;
    }
    let Some((package, name)) = word.rsplit_once('.') else { return false };
    // Desktop programs have names such as `org.gnome.Shell`.
    let may_be_program = package.starts_with("org.") || package.starts_with("com.");
    !may_be_program && name.starts_with(|first: char| first.is_ascii_uppercase())
}

/// Returns `FACILITY-SEVERITY-MNEMONIC` if the text begins with it and a percent sign.
fn mnemonic(text: &str) -> Option<&str> {
    let rest = text.strip_prefix('%')?;
    let is_name = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
    let (name, rest) = rest.split_at(rest.bytes().take(TAG_BYTES_MAX).take_while(is_name).count());
    (name.contains('-') && rest.trim_ascii_start().starts_with(':')).then_some(name)
}
