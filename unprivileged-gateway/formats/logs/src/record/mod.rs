//! The one form of a log record of a file, which stages, destinations and the local view share (ADR 25).
//!
//! A source without rules is stored as the bytes of its file, and each line becomes a [`Record`] when it is read. For a
//! source with rules, [`crate::chunk::assemble`] joins lines to records on receipt, and [`stored`]
//! writes them to the WAL after the stages have run.

mod fields;
pub mod stored;

pub use fields::Fields;
pub(crate) use fields::is_equal;

use crate::cri::Stream;
use crate::file::LogFileInfo;
use crate::level;
use std::borrow::Cow;
use std::sync::Arc;

/// One event of a log: a line, or several lines that belong together.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Record<'a> {
    /// The time in Unix nanoseconds: the record's own, the runtime's, or the receive time plus the line's index.
    pub at: u64,
    /// Whether `at` is the receive time. It is set only on a machine that corrects its clock's times (ADR 54).
    pub has_time_of_receipt: bool,
    pub stream: Option<Stream>,
    /// The text without a final line feed.
    pub text: Cow<'a, [u8]>,
    /// Whether the text was truncated.
    pub cut: bool,
    /// The level that a parser or the sender has given it, or [`level::NO_LEVEL`]. See [`Record::level`].
    pub parsed_level: Option<&'static str>,
    pub trace_id: Option<[u8; 16]>,
    pub span_id: Option<[u8; 8]>,
    /// Labels that override those of the file. An empty value removes a label.
    pub labels: Fields<'a>,
    pub metadata: Fields<'a>,
}

impl Record<'_> {
    /// Returns the level from a field, or else the one that the text shows.
    #[inline]
    pub fn level(&self) -> Option<&'static str> {
        self.parsed_level.or_else(|| level::detect(&self.text)).filter(|level| *level != level::NO_LEVEL)
    }

    /// Whether its text without colours, or the value of one of its own labels or metadata, passes a test.
    pub fn any_text(&self, test: &mut dyn FnMut(&[u8]) -> bool) -> bool {
        let mut fields = self.metadata.pairs().chain(self.labels.pairs());
        test(&crate::ansi::strip(&self.text)) || fields.any(|(name, value)| name != b"detected_level" && test(value))
    }

    /// Whether the record has IDs, labels or metadata of its own.
    #[inline]
    pub fn has_fields(&self) -> bool {
        self.trace_id.is_some() || self.span_id.is_some() || !self.labels.is_empty() || !self.metadata.is_empty()
    }

    pub fn into_owned(self) -> Record<'static> {
        let labels = self.labels.into_owned();
        let metadata = self.metadata.into_owned();
        Record { text: Cow::Owned(self.text.into_owned()), labels, metadata, ..self }
    }
}

/// A record and the file that it comes from.
#[derive(Clone, Debug, PartialEq)]
pub struct Line<'a> {
    pub source: Arc<LogFileInfo>,
    pub record: Record<'a>,
}

impl<'a> std::ops::Deref for Line<'a> {
    type Target = Record<'a>;

    fn deref(&self) -> &Record<'a> {
        &self.record
    }
}
