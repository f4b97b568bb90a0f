//! Searches of the WALs of all nodes.

use crate::{ProcessesResponse, ProfileResponse};

deserializable!(
    /// One page of a search of the WALs. It may have no records although the search continues.
    #[cfg_attr(test, schemars(rename = "{T}SearchPage"))]
    pub struct SearchPage<T: Default> {
        /// The records in the requested order of their own times. A record that several nodes hold occurs once.
        pub records: Vec<T>,
        /// The `cursor` of the next page. Any member accepts it.
        pub next: String,
        pub searched: Searched,
    }

    /// How far a search has come, and which nodes took part.
    #[derive(PartialEq)]
    pub struct Searched {
        /// Whether a part of the time range has not been searched yet.
        pub has_more: bool,
        /// While `has_more` is true, the time up to which the search has come.
        pub reached_ms: u64,
        /// The number of damaged records in the searched part.
        pub unreadable: u64,
        /// The time before which some node has deleted records. It is set if the requested range begins earlier.
        pub deleted_before_ms: Option<u64>,
        /// The nodes that were asked, beginning with the one that responds.
        pub nodes: Vec<NodeAnswer>,
        /// It is set for the search of an archive.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub archive: Option<ArchiveRead>,
    }

    /// What has been read of an archive.
    #[derive(PartialEq)]
    pub struct ArchiveRead {
        /// The bytes of objects, including those of the earlier pages.
        pub bytes: u64,
        /// The bytes at which a search stops.
        pub limit: Option<u64>,
        /// The first of the objects that could not be read.
        pub skipped: Vec<SkippedObject>,
        /// The number of further ones.
        pub more_skipped: u64,
        /// Whether Bulkhead has written any of them, so that records may be missing.
        pub has_gaps: bool,
    }

    #[derive(PartialEq)]
    pub struct SkippedObject {
        /// Its name below the prefix of the archive.
        pub name: String,
        /// The reason, and what to do.
        pub why: String,
    }

    #[derive(PartialEq)]
    pub struct NodeAnswer {
        pub name: String,
        /// The time at which the node's oldest record of the signal arrived, or null if it has none.
        pub held_since_ms: Option<u64>,
        /// Why the node's records are missing from the result, or null if it has responded.
        pub error: Option<String>,
    }

    /// The numbers of the matching records of all nodes. A line counts at its own time, and a span at its end.
    pub struct CountResponse {
        /// The fields by which the records are grouped.
        pub by: Vec<String>,
        /// The start of the first column, and the length of each. Both are 0 without columns.
        pub t0_ms: u64,
        pub step_ms: u64,
        /// All matching records.
        pub total: CountGroup,
        /// The largest groups.
        pub groups: Vec<CountGroup>,
        /// The number of records that are in none of `groups`.
        pub other: u64,
        /// Whether there were too many different values. The counts of the groups may then be too low.
        pub is_cut: bool,
        /// While `has_more` is true, the counts before `reached_ms` are too low.
        pub searched: Searched,
    }

    pub struct CountGroup {
        /// The value of each field. It is empty if the records do not have the field.
        pub values: Vec<String>,
        pub count: u64,
        /// The number of failed spans. Like the percentiles of their durations, it says nothing about lines.
        pub failed: u64,
        pub p50_ms: Option<f64>,
        pub p95_ms: Option<f64>,
        pub p99_ms: Option<f64>,
        /// The number of records in each column.
        pub columns: Vec<u64>,
    }

    /// How the text of a search is understood.
    pub struct SearchTerms {
        /// The search in words, such as `contains "timeout" and level is "error"`.
        pub description: String,
        /// The texts to highlight in the results.
        pub highlights: Vec<String>,
        /// The search for the whole text as it is, or null if that is what it means already.
        pub literal: Option<String>,
        /// A sentence about an operator of another language or an invalid expression in the search, or null.
        #[serde(default)]
        pub mistake: Option<String>,
        /// The search that was probably meant instead, or null.
        #[serde(default)]
        pub respelled: Option<String>,
    }

    /// The fields of some of the matching records, which are drawn from the whole time range.
    pub struct FieldsResponse {
        /// The number of those records.
        pub examined: u64,
        /// The fields that tell records apart come first. If no record matches, they are those without the search.
        pub fields: Vec<FieldValues>,
        /// If no record matches, a sentence about a field of the search that no record in the range has, or null.
        pub unknown: Option<String>,
        /// The search with the field that was probably meant, or null.
        pub respelled: Option<String>,
    }

    pub struct FieldValues {
        pub name: String,
        /// The number of the examined records that have the field, and that of its different values.
        pub records: u64,
        pub distinct: u64,
        /// The most frequent values, up to 20.
        pub values: Vec<FieldValue>,
    }

    pub struct FieldValue {
        pub value: String,
        pub records: u64,
        /// The term that selects the records with this value.
        pub term: String,
    }

    pub struct ProfileSearch {
        pub profile: ProfileResponse,
        pub searched: Searched,
    }
);

serializable!(
    pub struct ProcessesSearch {
        pub processes: ProcessesResponse,
        pub searched: Searched,
    }
);

impl Searched {
    /// Adds what the search of another signal in the same time range covers.
    pub fn add(&mut self, other: &Searched) {
        self.has_more |= other.has_more;
        self.reached_ms = self.reached_ms.max(other.reached_ms);
        self.unreadable = self.unreadable.saturating_add(other.unreadable);
        self.deleted_before_ms = self.deleted_before_ms.max(other.deleted_before_ms);
        self.add_failures(other);
    }

    /// Names the nodes that did not respond for another page, since the sum of both pages lacks their records.
    pub fn add_failures(&mut self, other: &Searched) {
        for failed in other.nodes.iter().filter(|node| node.error.is_some()) {
            match self.nodes.iter_mut().find(|node| node.name == failed.name) {
                Some(node) => node.error.clone_from(&failed.error),
                None => self.nodes.push(failed.clone()),
            }
        }
    }
}

impl ArchiveRead {
    /// Adds what a further scan has read.
    #[must_use]
    pub fn with(mut self, later: ArchiveRead) -> ArchiveRead {
        self.bytes += later.bytes;
        self.more_skipped += later.more_skipped;
        self.has_gaps |= later.has_gaps;
        for object in later.skipped {
            if !self.skipped.contains(&object) {
                self.skipped.push(object);
            }
        }
        self
    }
}
