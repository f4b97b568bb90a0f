//! Decides which lines belong to one record: by a pattern, or by recognising stack traces ([`traces`]).
//!
//! All sources use the same [`Joiner`]. [`Writers`] holds the open records of those that mix the lines of many
//! programs.

mod signs;
mod traces;
mod writers;

pub use writers::{Joinable, Writers, wait_ns};

use model::pattern::Search;
use std::ops::Range;
use std::time::Duration;
use traces::{Recogniser, Trace};

/// The defaults of `wait`, `max_lines` and `max_bytes`. A record of this size is within Loki's default limit.
pub const WAIT: Duration = Duration::from_secs(3);
pub const MAX_LINES: u32 = 1_000;
pub const MAX_BYTES: u64 = 256 << 10;

/// A line follows at once if it is written within this time.
const PROMPT_NS: u64 = 100_000_000;

/// The compiled settings of `multiline`.
#[derive(Clone, Debug)]
pub struct Multiline {
    pub rule: Rule,
    /// A record is complete when no line has followed it for this long.
    pub wait: Duration,
    /// A record above one of these limits is stored in parts.
    pub max_lines: usize,
    pub max_bytes: usize,
}

#[derive(Clone, Debug)]
pub enum Rule {
    Auto,
    /// A line that matches begins a record. Until the first match, every line is a record.
    FirstLine(Search),
    /// A line that matches belongs to the record before it.
    Continuation(Search),
}

/// The state that decides about the next line of one stream.
#[derive(Clone, Copy, Debug, Default)]
pub struct Joiner {
    auto: Recogniser,
    has_matched: bool,
}

impl Joiner {
    /// Notes the first line of a record. Returns whether no further line can belong to it.
    #[inline]
    pub fn begin(&mut self, rule: &Rule, line: &[u8]) -> bool {
        self.auto.begin(line);
        match rule {
            Rule::Auto => signs::is_whole(line),
            Rule::FirstLine(pattern) => {
                self.has_matched = self.has_matched || pattern.is_match(line);
                !self.has_matched
            }
            Rule::Continuation(_) => false,
        }
    }

    /// Notes that the record continues, although its first lines have been passed on.
    pub fn begin_part(&mut self) {
        if self.auto.trace == Trace::Text {
            self.auto.trace = Trace::Frames;
        }
    }

    /// Returns whether `line` belongs to `record`, which holds the lines since [`Joiner::begin`]. `gap_ns` is the
    /// time since the last of those was written.
    #[inline]
    pub fn continues(&mut self, rule: &Rule, record: &[u8], line: &[u8], gap_ns: u64) -> bool {
        match rule {
            Rule::Auto => self.auto.continues(record, line, gap_ns <= PROMPT_NS),
            Rule::FirstLine(pattern) => !pattern.is_match(line),
            Rule::Continuation(pattern) => pattern.is_match(line),
        }
    }

    /// Whether the last line has begun a Python traceback that may be taken back from its record.
    pub fn has_new_traceback(&self) -> bool {
        self.auto.has_new_traceback
    }

    /// Whether `line` shows that such a traceback is a record of its own. Call this before [`Joiner::continues`].
    #[inline]
    pub fn takes_back_traceback(&mut self, line: &[u8]) -> bool {
        self.auto.takes_back_traceback(line)
    }

    /// Whether the last line was the certain end of its record.
    pub fn has_ended(&self) -> bool {
        self.auto.trace == Trace::Ended
    }
}

/// Whether a line begins as a logger or a server begins its records.
pub fn is_own_record(line: &[u8]) -> bool {
    !line.is_empty() && signs::begins_record(line, &crate::ansi::strip(signs::head(line)))
}

/// Splits a record that `auto` has joined before each line of free text, so that each part certainly belongs together.
pub fn certain_parts(record: &[u8]) -> Vec<Range<usize>> {
    let mut parts: Vec<Range<usize>> = Vec::new();
    let mut joiner = Joiner::default();
    let mut start = 0;
    for line in record.split(|byte| *byte == b'\n') {
        let end = start + line.len();
        match parts.last_mut().filter(|part| joiner.continues(&Rule::Auto, &record[(*part).clone()], line, u64::MAX)) {
            Some(part) => part.end = end,
            None => {
                joiner.begin(&Rule::Auto, line);
                parts.push(start..end);
            }
        }
        start = end + 1;
    }
    parts
}

/// Returns the text that a record has without joining: its first line, or two lines for the loggers that write the
/// message on the second one, or all of an object of JSON.
pub fn own_text(record: &[u8]) -> &[u8] {
    if crate::json::members(record, |_, _| {}) {
        return record;
    }
    let first = crate::formats::first_line(record);
    let is_dotnet = crate::formats::recognise(&first).is_some_and(|header| header.format.entry().name == "dotnet");
    let further_lines = usize::from(is_dotnet || signs::is_java_header(&first));
    &record[..memchr::memchr_iter(b'\n', record).nth(further_lines).unwrap_or(record.len())]
}
