//! Decides which lines belong to one record: by a pattern, or by recognising stack traces ([`traces`]).

mod traces;

use model::pattern::Search;
use std::time::Duration;
use traces::Trace;

/// The defaults of `wait`, `max_lines` and `max_bytes`. A record of this size is within Loki's default limit.
pub const WAIT: Duration = Duration::from_secs(3);
pub const MAX_LINES: u32 = 1_000;
pub const MAX_BYTES: u64 = 256 << 10;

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
    trace: Trace,
    has_matched: bool,
}

impl Joiner {
    /// Notes the first line of a record. Returns whether no further line can belong to it.
    #[inline]
    pub fn begin(&mut self, rule: &Rule, line: &[u8]) -> bool {
        self.trace = Trace::default();
        match rule {
            Rule::Auto => Trace::is_whole(line),
            Rule::FirstLine(pattern) => {
                self.has_matched = self.has_matched || pattern.is_match(line);
                !self.has_matched
            }
            Rule::Continuation(_) => false,
        }
    }

    /// Notes that the record continues, although its first lines have been passed on.
    pub fn begin_part(&mut self) {
        if self.trace == Trace::Text {
            self.trace = Trace::Frames;
        }
    }

    /// Returns whether `line` belongs to `record`, which holds the lines since [`Joiner::begin`].
    #[inline]
    pub fn continues(&mut self, rule: &Rule, record: &[u8], line: &[u8]) -> bool {
        match rule {
            Rule::Auto => self.trace.continues(record, line),
            Rule::FirstLine(pattern) => !pattern.is_match(line),
            Rule::Continuation(pattern) => pattern.is_match(line),
        }
    }

    /// Whether the last line was the certain end of its record.
    pub fn has_ended(&self) -> bool {
        self.trace == Trace::Ended
    }
}
