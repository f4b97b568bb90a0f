//! Tells the kinds of line apart that [`super::traces`] knows.

use crate::{formats, level, time};
use memchr::{memchr, memmem};
use std::sync::LazyLock;

/// Only this many bytes at the start of a line are searched for the signs of its kind.
const HEAD_BYTES: usize = 256;
/// The kinds of line that PostgreSQL adds to a message.
const POSTGRESQL_ADDITIONS: [&str; 7] = ["DETAIL", "HINT", "STATEMENT", "CONTEXT", "QUERY", "LOCATION", "BACKTRACE"];

/// Returns the beginning of the first line.
pub(super) fn head(text: &[u8]) -> &[u8] {
    let text = &text[..text.len().min(HEAD_BYTES)];
    &text[..memchr(b'\n', text).unwrap_or(text.len())]
}

pub(super) fn indent(line: &[u8]) -> usize {
    // rsyslog writes a tab as its octal number.
    line.iter().take_while(|byte| matches!(byte, b' ' | b'\t')).count().max(usize::from(line.starts_with(b"#011")))
}

pub(super) fn starts_with_any(line: &[u8], starts: &[&str]) -> bool {
    starts.iter().any(|start| line.starts_with(start.as_bytes()))
}

fn contains(line: &[u8], text: &str) -> bool {
    memmem::find(line, text.as_bytes()).is_some()
}

/// Whether a line is a whole record, so that it need not wait for the next one.
#[inline]
pub(super) fn is_whole(line: &[u8]) -> bool {
    matches!(line, [] | [b'{', b'"', .., b'}'])
}

/// Whether a line begins as a logger or a server begins its records.
pub(super) fn begins_record(whole_line: &[u8], line: &[u8]) -> bool {
    let is_clock = |text: &[u8]| matches!(text, [b'0'..=b'2', b'0'..=b'9', b':', _, _, b':', _, b'0'..=b'9', ..]);
    is_whole(whole_line)
        || starts_with_any(line, &["time=", "ts=", "level=", "t="])
        || starts_with_any(line, &["GET /", "POST /", "PUT /", "PATCH /", "DELETE /", "HEAD /", "OPTIONS /"])
        || is_clock(line.strip_prefix(b"[").unwrap_or(line))
        || begins_with_level(line)
        || time::in_text(line).is_some()
        || formats::recognise(line).is_some_and(|header| header.time.is_some() || !header.format.entry().is_general)
        || formats::access_log(whole_line, &mut |_, _| {})
}

/// Whether a line that no trace explains shows any sign of being a record of its own. `first` begins the open one.
pub(super) fn may_be_record(first: &[u8], line: &[u8]) -> bool {
    let has_level = level::detect(line).is_some() && !is_error_line(line);
    let has_clock =
        line.windows(8).take(64).any(|text| matches!(text, [b'0'..=b'2', _, b':', _, _, b':', _, b'0'..=b'9']));
    let is_address = line
        .split(|byte| b" :".contains(byte))
        .next()
        .is_some_and(|word| str::from_utf8(word).is_ok_and(|word| word.parse::<std::net::Ipv4Addr>().is_ok()));
    // The values of an SQL statement may hold a time too.
    has_level || has_clock && !line.contains(&b'\'') || is_address || begins_alike(first, line)
}

/// Whether two lines begin with the same pattern of digits and other characters.
fn begins_alike(one: &[u8], other: &[u8]) -> bool {
    let form = |line: &[u8]| {
        line.first_chunk::<8>().map(|start| start.map(|byte| if byte.is_ascii_digit() { b'0' } else { byte }))
    };
    form(one).is_some_and(|start| start.contains(&b'0') && form(other) == Some(start))
}

/// Returns how many more brackets a line of JSON opens than it closes.
pub(super) fn open_brackets(mut rest: &[u8]) -> i32 {
    let mut open = 0_i32;
    while let Some((byte, after)) = rest.split_first() {
        rest = after;
        match byte {
            b'"' if crate::json::string(&mut rest).is_none() => break,
            b'{' | b'[' => open += 1,
            b'}' | b']' => open -= 1,
            _ => {}
        }
    }
    open
}

/// Whether a line begins with `ERROR`, `[warn]` or .NET's `fail:`, but not with JavaScript's `Error:`.
pub(super) fn begins_with_level(line: &[u8]) -> bool {
    let text = line.strip_prefix(b"[").unwrap_or(line);
    let (word, rest) = text.split_at(text.iter().take_while(|byte| byte.is_ascii_alphabetic()).count());
    let is_marked =
        word.iter().all(u8::is_ascii_uppercase) || rest.starts_with(b"]") || word.len() == 4 && rest.starts_with(b": ");
    is_marked && level::named(word).is_some()
}

/// Whether an exception that follows this line probably belongs to it.
pub(super) fn reports_failure(first: &[u8]) -> bool {
    match level::detect(first) {
        Some("trace" | "debug" | "info") => first.ends_with(b":"),
        Some(_) => true,
        None => {
            let first = first.to_ascii_lowercase();
            first.ends_with(b":") || ["error", "fail", "exception"].iter().any(|word| contains(&first, word))
        }
    }
}

/// Returns the name at the start of a line such as `TypeError: text`, if it is the name of an exception.
fn exception_name(line: &[u8]) -> Option<&[u8]> {
    let is_in_name = |byte: &&u8| byte.is_ascii_alphanumeric() || b"._$".contains(byte);
    let (name, rest) = line.split_at(line.iter().take_while(is_in_name).count());
    let class = name.rsplit(|byte| *byte == b'.').next()?;
    let is_exception = ["Error", "Exception", "Throwable", "Failure", "Fault"].iter().any(|end| contains(class, end));
    (is_exception && matches!(rest, [] | [b':', ..] | [b' ', b'(' | b'[', ..])).then_some(name)
}

pub(super) fn is_error_line(line: &[u8]) -> bool {
    exception_name(line).is_some()
}

/// Whether a line begins with the qualified name of an exception, as in Java and .NET.
pub(super) fn is_class_name(line: &[u8]) -> bool {
    exception_name(line).is_some_and(|name| name.contains(&b'.'))
}

pub(super) fn is_goroutine(line: &[u8]) -> bool {
    line.starts_with(b"goroutine ") && line.trim_ascii_end().ends_with(b"]:")
}

/// Whether a line is `main.run(0x1, 0x2)`, `panic({0x1, 0x2})` or `net/http.(*conn).serve`.
pub(super) fn is_go_function(text: &[u8]) -> bool {
    let name = text.split(|byte| *byte == b' ').next().unwrap_or_default();
    let is_call = name.contains(&b'(') && (text.ends_with(b")") || text.len() == HEAD_BYTES);
    let is_name = name.len() == text.len() && name.contains(&b'.') && !name.ends_with(b".") && !name.contains(&b':');
    name.first().is_some_and(u8::is_ascii_alphabetic) && (is_call || is_name)
}

/// Whether Python prints this line before the uncaught exception of a thread, a child process or a finaliser.
pub(super) fn announces_python_exception(line: &[u8]) -> bool {
    let is_process = || {
        // `multiprocessing` names its processes like `Process-1` and `ForkPoolWorker-2`.
        let name = line.strip_prefix(b"Process ").map(<[u8]>::trim_ascii_end).unwrap_or_default();
        matches!(name, [.., b'0'..=b'9', b':']) && name.contains(&b'-') && !name.contains(&b' ')
    };
    starts_with_any(line, &["Exception in thread ", "Exception ignored "]) || is_process()
}

pub(super) fn is_rust_panic(line: &[u8]) -> bool {
    line.starts_with(b"thread '") && contains(line, " panicked at ")
}

/// Whether a line is `/app/main.js:3` or `node:events:497`.
pub(super) fn is_node_place(line: &[u8]) -> bool {
    let digits = line.iter().rev().take_while(|byte| byte.is_ascii_digit()).count();
    let Some(file) = line[..line.len() - digits].strip_suffix(b":").filter(|_| digits > 0) else { return false };
    let is_script = || [&b"js"[..], b".ts", b"[eval]"].iter().any(|end| file.ends_with(end));
    file.starts_with(b"node:") || starts_with_any(file, &["/", "file://", "[eval]"]) && is_script()
}

/// Whether a line begins like `app.rb:3:in 'main'`.
pub(super) fn is_ruby_frame(line: &[u8]) -> bool {
    let place = line.split(|byte| *byte == b' ').next().unwrap_or_default();
    matches!(place, [.., b'0'..=b'9', b':', b'i', b'n'])
}

pub(super) fn has_ruby_message(line: &[u8]) -> bool {
    contains(line, "': ")
}

pub(super) fn is_php_error(line: &[u8]) -> bool {
    contains(line, "Exception") || contains(line, "Error")
}

pub(super) fn is_php_frame(line: &[u8]) -> bool {
    matches!(line, [b'#', b'0'..=b'9', b' ', ..] | [b'#', b'0'..=b'9', b'0'..=b'9', b' ', ..])
}

/// Whether a line begins like `Mar 01, 2026 10:00:00 AM`.
pub(super) fn is_java_header(line: &[u8]) -> bool {
    line.get(6..8) == Some(b", ") && time::in_text(line).is_some()
}

/// Whether a line adds to the PostgreSQL message that the same process wrote before it.
#[inline]
pub(super) fn is_postgresql_addition(record: &[u8], line: &[u8]) -> bool {
    static COLON: LazyLock<memmem::Finder<'static>> = LazyLock::new(|| memmem::Finder::new(b":  "));
    // Returns the process ID, if the prefix has one in brackets, and the kind of the line.
    fn parts(line: &[u8]) -> Option<(Option<&[u8]>, &[u8])> {
        let prefix = &line[..COLON.find(&line[..line.len().min(HEAD_BYTES)])?];
        let kind = prefix.iter().rev().take_while(|byte| byte.is_ascii_uppercase()).count();
        let process =
            prefix.split(|byte| *byte == b'[').nth(1).and_then(|rest| rest.split(|byte| *byte == b']').next());
        Some((process, &prefix[prefix.len() - kind..]))
    }
    parts(line).is_some_and(|(process, kind)| {
        POSTGRESQL_ADDITIONS.iter().any(|known| known.as_bytes() == kind)
            && parts(head(record)).is_some_and(|(first, _)| first == process)
    })
}
