//! Reads the access logs of web servers: the common and the combined format, and their usual variants.

use crate::json::{self, Value};
use memchr::memchr;
use std::net::IpAddr;

/// The maximum number of bytes before the time.
const PREFIX_BYTES_MAX: usize = 512;

/// The fields before the time.
struct Prefix<'a> {
    host: &'a [u8],
    client: &'a [u8],
    user: &'a [u8],
}

/// Reads `CLIENT IDENTITY USER`. The client may follow a virtual host, and may be the first of a list of addresses.
fn prefix(text: &[u8]) -> Option<Prefix<'_>> {
    let is_address = |word: &[u8]| str::from_utf8(word).is_ok_and(|word| word.parse::<IpAddr>().is_ok());
    fn split(text: &[u8]) -> Option<(&[u8], &[u8])> {
        memchr(b' ', text).map(|at| (&text[..at], &text[at + 1..]))
    }
    let (first, mut rest) = split(text)?;
    let mut prefix = Prefix { host: b"-", client: first, user: b"-" };
    let (second, after) = split(rest)?;
    if second != b"-" && !first.ends_with(b",") && after.contains(&b' ') {
        // After an address, a second one is that of a proxy.
        if !is_address(first) {
            prefix = Prefix { host: first, client: second, ..prefix };
        }
        rest = after;
    }
    let mut last = prefix.client;
    while last.ends_with(b",") {
        (last, rest) = split(rest)?;
    }
    prefix.client = prefix.client.split(|byte| *byte == b',').next()?;
    let (identity, user) = split(rest)?;
    // Any other text before the time is a header of another kind, whose words would be wrong values.
    let is_regular = identity == b"-" && !user.starts_with(b"- ") || !user.contains(&b' ') && prefix.host == b"-";
    Some(if is_regular { Prefix { user, ..prefix } } else { Prefix { host: b"-", client: b"-", user: b"-" } })
}

/// Visits the fields of the common or combined log format, and returns whether the first line has it. Fields that are
/// `-` are skipped. The level is derived from the status.
pub(crate) fn access_log<'a>(text: &'a [u8], visit: &mut dyn FnMut(&[u8], Value<'a>)) -> bool {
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
        let open =
            memchr(b'[', &text[..text.len().min(PREFIX_BYTES_MAX)]).filter(|at| text.get(at + 3) == Some(&b'/'))?;
        let line = &text[..memchr(b'\n', text).unwrap_or(text.len())];
        let mut rest = line.get(open + 1..)?;
        let Prefix { host, client, user } = prefix(line[..open].strip_suffix(b" ")?)?;
        let time = until(&mut rest, b']')?;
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
        for (name, value) in
            fields.into_iter().chain([("host", host), ("level", level)]).filter(|(_, value)| *value != b"-")
        {
            visit(name.as_bytes(), Value::plain(value));
        }
        // A request with escapes comes from a client that does not speak HTTP.
        if let std::borrow::Cow::Borrowed(request) = request
            && request.contains(&b' ')
        {
            // Flask puts colours around the request.
            let plain = request.split(|byte| *byte == 0x1b).find(|part| part.contains(&b' ')).unwrap_or(request);
            let start = if request.starts_with(b"\x1b") { memchr(b'm', plain).map_or(0, |at| at + 1) } else { 0 };
            let mut words = plain[start..].splitn(2, |byte| *byte == b' ');
            let method = words.next();
            let target = words.next().unwrap_or_default();
            let end = memchr::memrchr(b' ', target).unwrap_or(target.len());
            let parts =
                ["method", "path", "protocol"].into_iter().zip([method, Some(&target[..end]), target.get(end + 1..)]);
            for (name, value) in parts.filter_map(|(name, value)| Some((name, value?))) {
                visit(name.as_bytes(), Value::plain(value));
            }
        }
        for name in ["referer", "user_agent", "forwarded_for"] {
            let Some(value) = quoted(&mut rest) else { break };
            // Many formats have a duration in the place of the addresses.
            let is_duration =
                name == "forwarded_for" && str::from_utf8(value.raw()).is_ok_and(|it| it.parse::<f32>().is_ok());
            if *value.text() != *b"-" && !is_duration {
                visit(name.as_bytes(), value);
            }
        }
        Some(())
    };
    read().is_some()
}
