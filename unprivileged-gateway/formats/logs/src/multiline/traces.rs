//! Recognises the lines that continue a record, for `multiline: auto`.
//!
//! It knows the traces of Java, .NET, Python, Go, Node, Ruby, Rust and PHP, the messages of PostgreSQL, MySQL's slow
//! log and JSON in several lines. Any other line is *free text*. That continues a record only if it follows at once,
//! and if the record begins with a time or an exception. A line that begins as loggers begin theirs is never joined.
//! The decision depends on the record so far and on the line, never on later lines. Only a Python traceback can be
//! taken back, by the frame which shows that its exception was not caught.
//!
//! Limitation: the trace of an uncaught exception is joined to a warning or an error directly before it in the same
//! stream, if the language prints a logged exception in the same way.

use super::signs::{
    announces_python_exception, begins_record, begins_with_level, has_ruby_message, head, indent, is_class_name,
    is_error_line, is_go_function, is_goroutine, is_java_header, is_node_place, is_php_error, is_php_frame,
    is_postgresql_addition, is_ruby_frame, is_rust_panic, is_whole, may_be_record, open_brackets, reports_failure,
    starts_with_any,
};
use crate::{ansi, formats, level, time};
use memchr::memmem;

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
    /// Ruby has printed an uncaught exception. After an empty line it shows the source.
    RubyError,
    /// Exactly one line of any text follows, such as the message of Rust's panic.
    Announced,
    SlowQuery,
    /// JSON whose members are indented, or which has this many open brackets.
    Json,
    OpenJson(i32),
    Ended,
}

/// The maximum number of lines that are taken for the rest of an exception's message.
const MESSAGE_LINES_MAX: u8 = 20;
/// The maximum number of lines of free text in a record.
const FREE_LINES_MAX: u8 = 200;

/// These lines begin a record of their own, because the program is ending.
const UNCAUGHT: [&str; 4] =
    ["Exception in thread \"", "Unhandled exception. ", "Unhandled Exception:", "Fatal error. "];
const GO_STARTS: [&str; 6] = ["panic: ", "fatal error: ", "SIGSEGV: ", "SIGQUIT: ", "SIGABRT: ", "runtime: "];
const GO_LINES: [&str; 6] = ["created by ", "[signal ", "exit status ", "runtime stack:", "...", "PC=0x"];
/// These lines never begin a record.
const CONTINUATIONS: [&str; 16] = [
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
    "[stacktrace]",
    "Did you mean?",
];
const PYTHON_CHAINS: [&str; 2] = ["During handling of the above exception", "The above exception was the direct cause"];
/// The first lines of the traceback of an exception, and of that of a group of exceptions.
const PYTHON_STARTS: [&str; 2] =
    ["Traceback (most recent call last):", "  + Exception Group Traceback (most recent call last):"];

/// The state of one stream.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Recogniser {
    pub(super) trace: Trace,
    /// The number of lines of free text in the open record.
    free_lines: u8,
    /// The number of records in a row, including the open one, whose first line begins with a digit or a bracket.
    timed_records: u8,
    /// Whether the last line was joined as free text, and may be the first that Python has printed of an exception.
    pub(super) has_new_traceback: bool,
    /// Whether the last line is the start of any traceback, such as a later one of a chain.
    awaits_first_frame: bool,
}

impl Recogniser {
    #[inline]
    pub(super) fn begin(&mut self, line: &[u8]) {
        let is_timed = matches!(line, [b'0'..=b'9' | b'[', ..]);
        let timed_records = if is_timed { self.timed_records.saturating_add(1) } else { 0 };
        *self = Recogniser { timed_records, ..Recogniser::default() };
    }

    /// `is_prompt` says whether the line has followed the previous one at once.
    #[inline]
    pub(super) fn continues(&mut self, record: &[u8], whole_line: &[u8], is_prompt: bool) -> bool {
        self.has_new_traceback = false;
        // Most lines begin with a date, and need no further look.
        if let [b'1' | b'2', b'0'..=b'9', b'0'..=b'9', b'0'..=b'9', b'-' | b'/', b'0' | b'1', ..] = whole_line {
            return is_postgresql_addition(record, whole_line);
        }
        let first = ansi::strip(head(record));
        let line = ansi::strip(head(whole_line));
        if self.trace == Trace::Unknown {
            self.trace = Trace::of_first_line(record, &first);
        }
        self.trace = match self.trace.after(record, &first, whole_line, &line) {
            Next::Record => return false,
            Next::Trace(next) => next,
            Next::FreeText(next) if is_prompt && self.takes_free_text(&first, &line) => {
                self.free_lines = self.free_lines.saturating_add(1);
                // A chain begins without frames if its first exception was never raised.
                let may_be_cause = self.trace == Trace::Text && is_error_line(&line);
                self.has_new_traceback = next == Trace::PythonFrames || may_be_cause;
                next
            }
            Next::FreeText(_) => return false,
        };
        self.awaits_first_frame = self.trace == Trace::PythonFrames && starts_with_any(&line, &PYTHON_STARTS);
        true
    }

    /// The first frame of an uncaught exception is the program itself, while that of a logged one is its handler. In
    /// a chain of exceptions, this holds only for the last traceback.
    #[inline]
    pub(super) fn takes_back_traceback(&mut self, line: &[u8]) -> bool {
        let is_outermost =
            || [&b"in <module>"[..], b"in _run_module_as_main"].iter().any(|end| line.trim_ascii_end().ends_with(end));
        std::mem::take(&mut self.awaits_first_frame) && is_outermost()
    }

    fn takes_free_text(&self, first: &[u8], line: &[u8]) -> bool {
        if self.trace == Trace::Text && is_class_name(line) {
            return begins_record(first, first);
        }
        let header = formats::recognise(first);
        let has_time = header.is_some_and(|header| header.time.is_some()) || time::in_text(first).is_some();
        let level = header.and_then(|header| header.level).or_else(|| level::detect(first));
        let announces_more = first.trim_ascii_end().ends_with(b":");
        // A rule against debug lines would take an uncaught exception with it.
        let is_detail = matches!(level, Some("trace" | "debug")) && starts_with_any(line, &PYTHON_STARTS);
        let is_loggers = has_time && (announces_more || !is_detail && (level.is_some() || self.timed_records > 2));
        let is_expected = is_loggers || matches!(self.trace, Trace::Message(1..));
        is_expected && self.free_lines < FREE_LINES_MAX && !may_be_record(first, line)
    }
}

/// What a line is to the open record.
enum Next {
    /// It begins a new one.
    Record,
    /// It is a part of a known trace, which has this state afterwards.
    Trace(Trace),
    FreeText(Trace),
}

impl Trace {
    /// `line` is the beginning of `record` without colours.
    fn of_first_line(record: &[u8], line: &[u8]) -> Trace {
        if record.starts_with(b"{\"") && matches!(record.trim_ascii_end(), [.., b',' | b'[' | b'{']) {
            return Trace::OpenJson(open_brackets(record));
        }
        match line.trim_ascii_end() {
            [b'{' | b'['] | [b'[', b'{'] | [.., b' ', b'{'] if !is_error_line(line) => Trace::Json,
            _ if starts_with_any(line, &GO_STARTS) || is_goroutine(line) => Trace::Go,
            _ if starts_with_any(line, &PYTHON_STARTS) => Trace::PythonFrames,
            _ if starts_with_any(line, &UNCAUGHT) => Trace::Message(MESSAGE_LINES_MAX),
            _ if is_rust_panic(line) => Trace::Announced,
            // Without its frames, nothing would show where the message of such an exception ends.
            text if is_class_name(line) => Trace::Message(if text.ends_with(b":") { MESSAGE_LINES_MAX } else { 0 }),
            _ if starts_with_any(line, &["# Time: ", "# User@Host: "]) => Trace::SlowQuery,
            _ if is_node_place(line) => Trace::NodeSource,
            _ if is_ruby_frame(line) => Trace::RubyError,
            _ if is_java_header(line) => Trace::JavaHeader,
            _ => Trace::Text,
        }
    }

    /// `first` and `line` are the beginnings of the record and of `whole_line`, without colours.
    fn after(self, record: &[u8], first: &[u8], whole_line: &[u8], line: &[u8]) -> Next {
        let certain = |next: Option<Trace>| next.map_or(Next::Record, Next::Trace);
        let text = line.trim_ascii();
        match self {
            Trace::RubyError if text.is_empty() => return Next::Trace(Trace::Announced),
            _ if text.is_empty() => return Next::Trace(self),
            Trace::SlowQuery => {
                let has_user = || memmem::find(record, b"# User@Host: ").is_some();
                let is_next = line.starts_with(b"# Time: ") || line.starts_with(b"# User@Host: ") && has_user();
                let is_other = is_whole(whole_line) || formats::recognise(line).is_some_and(|it| it.time.is_some());
                return certain((!is_next && !is_other).then_some(self));
            }
            Trace::OpenJson(open) => {
                let open = open.saturating_add(open_brackets(whole_line));
                let next = if open > 0 { Trace::OpenJson(open) } else { Trace::Ended };
                return certain(b"\"]}, \t".contains(&line[0]).then_some(next));
            }
            Trace::NodeSource => return Next::Trace(Trace::NodeError),
            Trace::JavaHeader if begins_with_level(line) => return Next::Trace(Trace::Text),
            Trace::Json if matches!(line.trim_ascii_end(), b"}" | b"]" | b"}]") => return Next::Trace(Trace::Ended),
            _ => {}
        }
        if indent(line) > 0 && !starts_with_any(line, &PYTHON_STARTS) {
            return certain(self.after_indented(first, line, text));
        }
        if is_postgresql_addition(record, line) {
            return Next::Trace(self);
        }
        let is_uncaught = starts_with_any(line, &UNCAUGHT) || is_rust_panic(line) || announces_python_exception(line);
        let is_new = is_uncaught || begins_record(whole_line, line);
        let is_failure = || self == Trace::Text && reports_failure(first);
        let first_frame_is_ruby = || record.split(|byte| *byte == b'\n').take(3).any(is_ruby_frame);
        let is_logged = || begins_record(first, first);
        Next::Trace(match self {
            Trace::Go if line.starts_with(b"fatal error: ") && first.starts_with(b"runtime: ") => self,
            _ if starts_with_any(line, &GO_STARTS) => return Next::Record,
            // The name of a Python exception may look like a level.
            Trace::PythonFrames if !is_new || is_error_line(line) => {
                Trace::Message(if is_logged() { MESSAGE_LINES_MAX } else { 0 })
            }
            _ if is_new => return Next::Record,
            _ if starts_with_any(line, &PYTHON_CHAINS) => Trace::PythonChain,
            _ if starts_with_any(line, &PYTHON_STARTS) => match self {
                _ if self == Trace::PythonChain || is_failure() => Trace::PythonFrames,
                Trace::Text => return Next::FreeText(Trace::PythonFrames),
                _ => return Next::Record,
            },
            _ if line.starts_with(b"Caused by: ") => Trace::Message(MESSAGE_LINES_MAX),
            _ if starts_with_any(line, &CONTINUATIONS) || is_php_frame(line) => Trace::Frames,
            Trace::Frames if line.starts_with(b"- /") || line.starts_with(b"Next ") && is_php_error(line) => self,
            _ if text.iter().all(|byte| b"}]),;^~\"".contains(byte)) => self,
            _ if is_goroutine(line) => Trace::Go,
            Trace::Go if starts_with_any(line, &GO_LINES) || is_go_function(text) => self,
            Trace::Json if line.starts_with(b"\"") => self,
            Trace::NodeError => Trace::Message(MESSAGE_LINES_MAX),
            Trace::Announced => Trace::Frames,
            // MyBatis marks each line of its messages.
            Trace::Message(_) if line.starts_with(b"### ") => self,
            Trace::Message(left @ 1..) => return Next::FreeText(Trace::Message(left - 1)),
            // Ruby prints the causes of an exception in the same form as the exception.
            Trace::Frames | Trace::RubyError if is_ruby_frame(line) && first_frame_is_ruby() => Trace::Frames,
            _ if is_ruby_frame(line) => {
                return certain((is_failure() || !has_ruby_message(whole_line)).then_some(Trace::Frames));
            }
            Trace::Text if is_class_name(line) && is_failure() => Trace::Message(MESSAGE_LINES_MAX),
            Trace::Text if is_class_name(line) => return Next::FreeText(Trace::Message(MESSAGE_LINES_MAX)),
            Trace::Text if is_error_line(line) && is_failure() && !is_error_line(first) => Trace::Frames,
            // Go's loggers print functions without their arguments.
            Trace::Text if is_go_function(text) && is_logged() && is_failure() => Trace::Go,
            // The frames are the end of a trace.
            Trace::Text | Trace::Message(_) if !is_node_place(line) => return Next::FreeText(Trace::Text),
            _ => return Next::Record,
        })
    }

    fn after_indented(self, first: &[u8], line: &[u8], text: &[u8]) -> Option<Trace> {
        let is_frame = |text: &[u8]| starts_with_any(text, &["at ", "from ", "File \"", "... "]);
        match self {
            // Some loggers align their levels to the right, and some programs indent every line.
            Trace::Text | Trace::Frames if line[0] == b' ' && indent(line) <= 2 && begins_record(text, text) => None,
            Trace::Text if indent(line) <= indent(first) && !is_frame(first.trim_ascii()) => None,
            Trace::Text | Trace::Message(_) | Trace::JavaHeader | Trace::RubyError | Trace::Announced
                if is_frame(text) =>
            {
                Some(Trace::Frames)
            }
            Trace::Message(_) if text.starts_with(b"0: ") => Some(Trace::Frames),
            // The members of a group of exceptions follow its message, so no further message is expected.
            Trace::PythonFrames if text.starts_with(b"+-+-") => Some(Trace::Frames),
            _ => Some(self),
        }
    }
}
