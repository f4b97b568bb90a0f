//! Recognises the lines that continue a record, for `multiline: auto`.
//!
//! It knows the traces of Java, .NET, Python, Go, Node, Ruby, Rust and PHP, the messages of PostgreSQL, MySQL's slow
//! log and indented JSON. A line continues a record only if it looks like a part of one of those, so plain lines stay
//! separate. The decision depends on the record so far and on the line, never on later lines.
//!
//! Limitation: the trace of an uncaught exception is joined to a warning or an error directly before it in the same
//! stream, if the language prints both in the same way.

use crate::{ansi, level, time};
use memchr::{memchr, memmem};
use std::sync::LazyLock;

/// Only this many bytes at the start of a line are searched for the signs of its kind.
const HEAD_BYTES: usize = 256;

/// The kind of the open record, as far as its lines have shown it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Trace {
    /// The first line has not been examined, which most records never need.
    #[default]
    Unknown,
    Text,
    /// The lines so far end with the message of an exception, which may have up to this many further lines.
    Message(u8),
    /// The lines so far end with stack frames.
    Frames,
    /// Python's frames, which are followed by the exception.
    PythonFrames,
    /// Python has announced that a further traceback follows.
    PythonChain,
    Go,
    /// Node has printed the place of an uncaught error. The source line, a marker and the error follow.
    NodeSource,
    NodeError,
    /// `java.util.logging` has printed time and place. The level and the message follow.
    JavaHeader,
    SlowQuery,
    Json,
    Ended,
}

/// The maximum number of lines that are taken for the rest of an exception's message.
const MESSAGE_LINES_MAX: u8 = 20;

/// These lines begin a record of their own, because the program is ending.
const UNCAUGHT: [&str; 4] =
    ["Exception in thread \"", "Unhandled exception. ", "Unhandled Exception:", "Fatal error. "];
const GO_STARTS: [&str; 6] = ["panic: ", "fatal error: ", "SIGSEGV: ", "SIGQUIT: ", "SIGABRT: ", "runtime: "];
const GO_LINES: [&str; 6] = ["created by ", "[signal ", "exit status ", "runtime stack:", "...", "PC=0x"];
/// These lines never begin a record.
const CONTINUATIONS: [&str; 14] = [
    "Caused by:",
    "Wrapped by: ",
    "--- End of ",
    "Stack (most recent call last):",
    "stack backtrace:",
    "Stack backtrace:",
    "Stack trace:",
    "note: run with `RUST_BACKTRACE",
    "note: Some details are omitted",
    "Node.js v",
    "Emitted 'error' event",
    "Original Stack Trace:",
    "Error has been observed at the following site",
    "Require stack:",
];
const PYTHON_CHAINS: [&str; 2] = ["During handling of the above exception", "The above exception was the direct cause"];
const PYTHON_START: &str = "Traceback (most recent call last):";
/// The kinds of line that PostgreSQL adds to a message.
const POSTGRESQL_ADDITIONS: [&str; 7] = ["DETAIL", "HINT", "STATEMENT", "CONTEXT", "QUERY", "LOCATION", "BACKTRACE"];

impl Trace {
    /// Whether a line is a whole record, so that it need not wait for the next one.
    #[inline]
    pub(super) fn is_whole(line: &[u8]) -> bool {
        matches!(line, [] | [b'{', b'"', .., b'}'])
    }

    #[inline]
    pub(super) fn continues(&mut self, record: &[u8], line: &[u8]) -> bool {
        // Most lines begin with a date, and need no further look.
        if let [b'1' | b'2', b'0'..=b'9', b'0'..=b'9', b'0'..=b'9', b'-' | b'/', b'0' | b'1', ..] = line {
            return is_postgresql_addition(record, line);
        }
        let first = ansi::strip(head(record));
        if *self == Trace::Unknown {
            *self = Trace::of_first_line(&first);
        }
        let next = self.after(record, &first, line, &ansi::strip(head(line)));
        *self = next.unwrap_or(*self);
        next.is_some()
    }

    fn of_first_line(line: &[u8]) -> Trace {
        match line.trim_ascii_end() {
            [b'{' | b'['] | [b'[', b'{'] | [.., b' ', b'{'] if !is_error_line(line) => Trace::Json,
            _ if starts_with_any(line, &GO_STARTS) || is_goroutine(line) => Trace::Go,
            _ if line.starts_with(PYTHON_START.as_bytes()) => Trace::PythonFrames,
            _ if starts_with_any(line, &UNCAUGHT) || is_rust_panic(line) || is_class_name(line) => {
                Trace::Message(MESSAGE_LINES_MAX)
            }
            _ if starts_with_any(line, &["# Time: ", "# User@Host: "]) => Trace::SlowQuery,
            _ if is_node_place(line) => Trace::NodeSource,
            _ if is_ruby_frame(line) => Trace::Frames,
            _ if is_java_header(line) => Trace::JavaHeader,
            _ => Trace::Text,
        }
    }

    /// Returns the state after a line, or `None` if the line begins a new record. `first` and `line` are the beginnings
    /// of the record and of `whole_line`, without colours.
    fn after(self, record: &[u8], first: &[u8], whole_line: &[u8], line: &[u8]) -> Option<Trace> {
        let text = line.trim_ascii();
        match self {
            _ if text.is_empty() => return Some(self),
            Trace::SlowQuery => {
                let has_user = || memmem::find(record, b"# User@Host: ").is_some();
                let is_next = line.starts_with(b"# Time: ") || line.starts_with(b"# User@Host: ") && has_user();
                return (!is_next).then_some(self);
            }
            Trace::NodeSource => return Some(Trace::NodeError),
            Trace::JavaHeader if begins_with_level(line) => return Some(Trace::Text),
            Trace::Json if matches!(line.trim_ascii_end(), b"}" | b"]" | b"}]") => return Some(Trace::Ended),
            _ => {}
        }
        if indent(line) > 0 {
            return self.after_indented(first, line, text);
        }
        if is_postgresql_addition(record, line) {
            return Some(self);
        }
        let is_new = starts_with_any(line, &UNCAUGHT) || is_rust_panic(line) || begins_record(whole_line, line);
        let is_failure = || self == Trace::Text && reports_failure(first);
        match self {
            Trace::Go if line.starts_with(b"fatal error: ") && first.starts_with(b"runtime: ") => Some(self),
            _ if starts_with_any(line, &GO_STARTS) => None,
            // The name of a Python exception may look like a level.
            Trace::PythonFrames if !is_new || is_error_line(line) => Some(Trace::Message(python_message_lines(first))),
            _ if is_new => None,
            _ if starts_with_any(line, &PYTHON_CHAINS) => Some(Trace::PythonChain),
            _ if line.starts_with(PYTHON_START.as_bytes()) => {
                (self == Trace::PythonChain || is_failure()).then_some(Trace::PythonFrames)
            }
            _ if line.starts_with(b"Caused by: ") => Some(Trace::Message(MESSAGE_LINES_MAX)),
            _ if starts_with_any(line, &CONTINUATIONS) || is_php_frame(line) => Some(Trace::Frames),
            _ if text.iter().all(|byte| b"}]),;^~".contains(byte)) => Some(self),
            _ if is_goroutine(line) => Some(Trace::Go),
            Trace::Go if starts_with_any(line, &GO_LINES) || is_go_function(text) => Some(self),
            Trace::Json if line.starts_with(b"\"") => Some(self),
            Trace::NodeError => Some(Trace::Message(MESSAGE_LINES_MAX)),
            Trace::Message(left @ 1..) => Some(Trace::Message(left - 1)),
            // Ruby prints the causes of an exception in the same form as the exception.
            Trace::Frames if is_ruby_frame(line) => Some(self),
            _ if is_ruby_frame(line) => (is_failure() || !has_ruby_message(whole_line)).then_some(Trace::Frames),
            Trace::Text if is_class_name(line) => {
                (begins_record(first, first) || is_failure()).then_some(Trace::Message(MESSAGE_LINES_MAX))
            }
            Trace::Text if is_error_line(line) => (is_failure() && !is_error_line(first)).then_some(Trace::Frames),
            // Go's loggers print functions without their arguments.
            Trace::Text if is_go_function(text) => (begins_record(first, first) && is_failure()).then_some(Trace::Go),
            _ => None,
        }
    }

    fn after_indented(self, first: &[u8], line: &[u8], text: &[u8]) -> Option<Trace> {
        let is_frame = |text: &[u8]| starts_with_any(text, &["at ", "from ", "File \"", "... "]);
        match self {
            // Some loggers align their levels to the right, and some programs indent every line.
            Trace::Text | Trace::Frames if line[0] == b' ' && indent(line) <= 2 && begins_record(text, text) => None,
            Trace::Text if indent(line) <= indent(first) && !is_frame(first.trim_ascii()) => None,
            Trace::Text | Trace::Message(_) | Trace::JavaHeader if is_frame(text) => Some(Trace::Frames),
            Trace::Message(_) if text.starts_with(b"0: ") => Some(Trace::Frames),
            _ => Some(self),
        }
    }
}

/// Returns the beginning of the first line.
fn head(text: &[u8]) -> &[u8] {
    let text = &text[..text.len().min(HEAD_BYTES)];
    &text[..memchr(b'\n', text).unwrap_or(text.len())]
}

fn indent(line: &[u8]) -> usize {
    line.iter().take_while(|byte| matches!(byte, b' ' | b'\t')).count()
}

fn starts_with_any(line: &[u8], starts: &[&str]) -> bool {
    starts.iter().any(|start| line.starts_with(start.as_bytes()))
}

fn contains(line: &[u8], text: &str) -> bool {
    memmem::find(line, text.as_bytes()).is_some()
}

/// Whether a line begins as a logger begins its records.
fn begins_record(whole_line: &[u8], line: &[u8]) -> bool {
    let is_clock = |text: &[u8]| matches!(text, [b'0'..=b'2', b'0'..=b'9', b':', _, _, b':', _, b'0'..=b'9', ..]);
    Trace::is_whole(whole_line)
        || starts_with_any(line, &["time=", "ts=", "level=", "t="])
        || is_clock(line.strip_prefix(b"[").unwrap_or(line))
        || begins_with_level(line)
        || time::in_text(line).is_some()
}

/// Whether a line begins with `ERROR`, `[warn]` or .NET's `fail:`, but not with JavaScript's `Error:`.
fn begins_with_level(line: &[u8]) -> bool {
    let text = line.strip_prefix(b"[").unwrap_or(line);
    let (word, rest) = text.split_at(text.iter().take_while(|byte| byte.is_ascii_alphabetic()).count());
    let is_marked =
        word.iter().all(u8::is_ascii_uppercase) || rest.starts_with(b"]") || word.len() == 4 && rest.starts_with(b": ");
    is_marked && level::named(word).is_some()
}

/// Whether an exception that follows this line probably belongs to it.
fn reports_failure(first: &[u8]) -> bool {
    match level::detect(first) {
        Some("trace" | "debug" | "info") => first.ends_with(b":"),
        Some(_) => true,
        None => {
            let first = first.to_ascii_lowercase();
            first.ends_with(b":") || ["error", "fail", "exception"].iter().any(|word| contains(&first, word))
        }
    }
}

/// After a logger's line, the next record is recognisable, so the message of the exception may have several lines.
fn python_message_lines(first: &[u8]) -> u8 {
    if begins_record(first, first) { MESSAGE_LINES_MAX } else { 0 }
}

/// Returns the name at the start of a line such as `TypeError: text`, if it is the name of an exception.
fn exception_name(line: &[u8]) -> Option<&[u8]> {
    let is_in_name = |byte: &&u8| byte.is_ascii_alphanumeric() || b"._$".contains(byte);
    let (name, rest) = line.split_at(line.iter().take_while(is_in_name).count());
    let class = name.rsplit(|byte| *byte == b'.').next()?;
    let is_exception = ["Error", "Exception", "Throwable", "Failure", "Fault"].iter().any(|end| contains(class, end));
    (is_exception && matches!(rest, [] | [b':', ..] | [b' ', b'(' | b'[', ..])).then_some(name)
}

fn is_error_line(line: &[u8]) -> bool {
    exception_name(line).is_some()
}

/// Whether a line begins with the qualified name of an exception, as in Java and .NET.
fn is_class_name(line: &[u8]) -> bool {
    exception_name(line).is_some_and(|name| name.contains(&b'.'))
}

fn is_goroutine(line: &[u8]) -> bool {
    line.starts_with(b"goroutine ") && line.trim_ascii_end().ends_with(b"]:")
}

/// Whether a line is `main.run(0x1, 0x2)`, `panic({0x1, 0x2})` or `net/http.(*conn).serve`.
fn is_go_function(text: &[u8]) -> bool {
    let name = text.split(|byte| *byte == b' ').next().unwrap_or_default();
    let is_call = name.contains(&b'(') && (text.ends_with(b")") || text.len() == HEAD_BYTES);
    let is_name = name.len() == text.len() && name.contains(&b'.') && !name.ends_with(b".") && !name.contains(&b':');
    name.first().is_some_and(u8::is_ascii_alphabetic) && (is_call || is_name)
}

fn is_rust_panic(line: &[u8]) -> bool {
    line.starts_with(b"thread '") && contains(line, " panicked at ")
}

/// Whether a line is `/app/main.js:3` or `node:events:497`.
fn is_node_place(line: &[u8]) -> bool {
    let digits = line.iter().rev().take_while(|byte| byte.is_ascii_digit()).count();
    let Some(file) = line[..line.len() - digits].strip_suffix(b":").filter(|_| digits > 0) else { return false };
    let is_script = || [&b"js"[..], b".ts", b"[eval]"].iter().any(|end| file.ends_with(end));
    file.starts_with(b"node:") || starts_with_any(file, &["/", "file://", "[eval]"]) && is_script()
}

/// Whether a line begins like `app.rb:3:in 'main'`.
fn is_ruby_frame(line: &[u8]) -> bool {
    let place = line.split(|byte| *byte == b' ').next().unwrap_or_default();
    matches!(place, [.., b'0'..=b'9', b':', b'i', b'n'])
}

fn has_ruby_message(line: &[u8]) -> bool {
    contains(line, "': ")
}

fn is_php_frame(line: &[u8]) -> bool {
    matches!(line, [b'#', b'0'..=b'9', b' ', ..] | [b'#', b'0'..=b'9', b'0'..=b'9', b' ', ..])
}

/// Whether a line begins like `Mar 01, 2026 10:00:00 AM`.
fn is_java_header(line: &[u8]) -> bool {
    line.get(6..8) == Some(b", ") && time::in_text(line).is_some()
}

/// Whether a line adds to the PostgreSQL message that the same process wrote before it.
#[inline]
fn is_postgresql_addition(record: &[u8], line: &[u8]) -> bool {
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
