//! Log lines of the local view and the WAL, and their patterns.

use crate::{CoveredRange, Searched};
use std::collections::BTreeMap;

/// Returns a key that the lines of one file or stream share. The output and the errors of a container are one stream.
pub fn origin<'a>(
    service: &'a str,
    labels: &'a BTreeMap<String, String>,
    metadata: &'a BTreeMap<String, String>,
) -> Vec<&'a str> {
    let labels = labels.iter().filter(|(name, _)| !matches!(name.as_str(), "stream" | "level"));
    let values =
        labels.map(|(_, value)| value).chain(["filename", "pod"].iter().filter_map(|name| metadata.get(*name)));
    std::iter::once(service).chain(values.map(String::as_str)).collect()
}

deserializable!(
    /// A log line with the labels and structured metadata that it would have in Loki.
    #[derive(PartialEq)]
    pub struct LogLine {
        /// An opaque ID that sorts in order of arrival, or by time in the result of a search of all nodes.
        pub id: String,
        pub ts_ns: String,
        /// One of `trace`, `debug`, `info`, `warn`, `error`, `critical`, `fatal` and `unknown`.
        pub level: String,
        pub service: String,
        pub line: String,
        pub labels: BTreeMap<String, String>,
        pub metadata: BTreeMap<String, String>,
        /// The hexadecimal trace ID. It is empty if the line has none, as is `span_id`.
        pub trace_id: String,
        pub span_id: String,
        /// Whether the line is returned only as the context of others.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub is_context: bool,
    }

    pub struct PatternsResponse<P: Default = LogPattern> {
        pub covers: CoveredRange,
        /// The number of lines that match the filter.
        pub matched: u64,
        /// Whether the counts are estimates, because the lines had too many different texts.
        pub sampled: bool,
        /// The number of lines that did not fit into the maximum number of patterns.
        pub other: u64,
        /// The patterns, most frequent first.
        pub patterns: Vec<P>,
        /// What the counts cover. It is omitted for the local view.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub searched: Option<Searched>,
    }

    pub struct LogPattern {
        /// The line with `<*>` in place of its variable words.
        pub pattern: String,
        /// An opaque value for the parameter `pattern`, which selects the lines that are counted here.
        pub filter: String,
        pub service: String,
        pub level: String,
        pub count: u64,
        /// The time of the pattern's first line in the range.
        pub first_ms: u64,
        /// The number of lines in each equal part of the covered time range.
        pub trend: Vec<u64>,
    }
);

serializable!(
    pub struct LogsResponse {
        pub covers: CoveredRange,
        /// The number of lines in the requested time range.
        pub total: u64,
        /// The number of lines that match the whole filter.
        pub matched: u64,
        pub facets: LogFacets,
        pub histogram: LogHistogram,
        /// The lines, most recently received first.
        pub lines: Vec<LogLine>,
    }

    pub struct AroundResponse {
        /// The line and its context, in order of arrival.
        pub lines: Vec<LogLine>,
        /// Whether the local view has further lines of the same file or stream before these.
        pub has_earlier: bool,
        pub has_later: bool,
    }

    /// Line counts by value. Each facet applies all filters but its own, so that the other choices stay visible.
    #[derive(Default)]
    pub struct LogFacets {
        pub level: BTreeMap<String, u64>,
        pub service: BTreeMap<String, u64>,
    }

    /// Matched lines by level over time.
    #[derive(Default)]
    pub struct LogHistogram {
        pub t0_ms: u64,
        pub step_ms: u64,
        pub levels: BTreeMap<String, Vec<u64>>,
    }

    /// The lines that have arrived since the previous `logs` event.
    #[derive(Default, PartialEq)]
    pub struct LogsEvent {
        /// The lines, oldest first.
        pub lines: Vec<LogLine>,
        /// The number of lines that the client missed. It may include lines that do not match the filter.
        pub skipped: u64,
    }
);
