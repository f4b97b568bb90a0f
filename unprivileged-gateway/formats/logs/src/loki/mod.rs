//! Transcodes OTLP log requests to Loki pushes without decoding them into structs.
//!
//! [`Encoder::add`] walks a request in one pass (`entry.rs`). Each resource is rendered once (`resource.rs`), and each
//! stream is compressed while it fills (`stream.rs`). [`Encoder::finish`] concatenates the streams into pushes
//! (`packing.rs`). The output depends only on the input, not on time, earlier requests or the cache.
//!
//! Limitation: a record can grow a lot, because its resource's attributes are sent with it. A push must therefore be
//! limited by its output size, with [`Encoder::add_from`].

pub mod extracted;
pub mod push_response;

mod alloy;
mod alloy_entries;
mod alloy_resource;
mod distinct_times;
mod duplicate_fields;
mod encoder;
mod entry;
mod fit;
mod label;
mod label_table;
mod logfmt;
mod metadata;
mod packing;
pub mod pushed;
mod resource;
mod severity;
mod stream;

use crate::chunk::FileLabels;
use model::Malformed;
use model::proto::otlp::{logs_data, resource_logs, scope_logs};
use model::wire::put_bytes;
use resource::EncodedResource;
use std::sync::Arc;

pub use alloy_entries::{AlloyStream, AlloyStreamsError, alloy_streams};
pub use distinct_times::DistinctTimes;
pub use encoder::Encoder;
pub use encoder::file_lines::{LineAdded, RefusedLine};
pub use encoder::meter::{MetadataVisitor, Meter, RecordParts};
pub use entry::CUT_MARKER;
pub use label_table::{JOURNAL, JOURNAL_LABELS, LabelTable};
pub use packing::Packing;
pub use resource::is_on_lines;
pub use severity::level as severity_level;
pub use stream::{Amount, Part};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LineFormat {
    /// The line is the body, and the attributes are structured metadata.
    #[default]
    Body,
    /// The line holds the whole record as JSON, or in its `loki.format`. The labels are those of Alloy's exporter.
    AlloyJson,
}

/// The limits of the backend. The defaults are Loki's defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Longer lines are truncated to this length, including the marker.
    pub line_bytes: usize,
    /// The maximum number of labels of a stream.
    pub label_names: usize,
    pub label_name_bytes: usize,
    pub label_value_bytes: usize,
    /// The maximum total size of a line's structured metadata. Larger metadata is truncated.
    pub metadata_bytes: usize,
    /// The maximum number of structured metadata pairs of a line; 0 means that the backend stores none.
    pub metadata_entries: usize,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            line_bytes: 256 << 10,
            label_names: 15,
            label_name_bytes: 1_024,
            label_value_bytes: 2_048,
            metadata_bytes: 64 << 10,
            metadata_entries: 128,
        }
    }
}

/// The settings of one destination.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// These labels are added to every stream that has no label with the same name.
    pub external_labels: Vec<(String, String)>,
    pub line: LineFormat,
    /// Pairs of a resource attribute and its label, which replace the default labels of OTLP records.
    pub attribute_labels: Option<Vec<(String, String)>>,
    pub limits: Limits,
    /// The labels for lines from files.
    pub files: Arc<FileLabels>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LimitViolation {
    /// Loki's name for the limit, as in `loki_discarded_samples_total{reason}`.
    reason: &'static str,
    detail: String,
}

/// A record that the backend would reject. It is not in any push and must be quarantined.
#[derive(Clone, Debug)]
pub struct RejectedRecord {
    /// The sequence number of the record's frame.
    pub seq: u64,
    /// Loki's name for the limit, such as `label_value_too_long`, or `malformed`.
    pub reason: &'static str,
    /// A description of the violation, with the actual value and the limit.
    pub detail: String,
    /// The labels that the record's stream would have had.
    pub labels: Arc<str>,
    /// The line that would have been sent, or an empty line if the record could not be parsed.
    pub line: Vec<u8>,
    encoded: Arc<EncodedResource>,
    scope: Arc<[u8]>,
    record: Vec<u8>,
}

/// A resource and a scope of more than this size are not repeated for each rejected record.
const REPEATED_BYTES_MAX: usize = 4 << 10;

impl RejectedRecord {
    /// Returns an `ExportLogsServiceRequest` with only this record, its scope and its enriched resource. It can be sent
    /// again once the limit is raised.
    pub fn request(&self) -> Vec<u8> {
        self.request_with(&[])
    }

    /// Whether the next rejected record belongs in the same request, because they share a large resource or scope.
    pub fn is_joined_by(&self, next: &RejectedRecord) -> bool {
        let shares_all = Arc::ptr_eq(&self.encoded, &next.encoded) && Arc::ptr_eq(&self.scope, &next.scope);
        shares_all && self.shared_bytes() > REPEATED_BYTES_MAX && self.reason == next.reason
    }

    /// Like [`RejectedRecord::request`], with the records that join this one.
    pub fn request_with(&self, joined: &[RejectedRecord]) -> Vec<u8> {
        let mut scope_logs = Vec::new();
        put_bytes(&mut scope_logs, scope_logs::SCOPE, &self.scope);
        for rejected in [self].into_iter().chain(joined) {
            put_bytes(&mut scope_logs, scope_logs::LOG_RECORDS, &rejected.record);
        }

        let resource = [&self.encoded.bytes[..], &self.encoded.pod_attributes].concat();
        let mut resource_logs = Vec::new();
        put_bytes(&mut resource_logs, resource_logs::RESOURCE, &resource);
        put_bytes(&mut resource_logs, resource_logs::SCOPE_LOGS, &scope_logs);

        let mut request = Vec::new();
        put_bytes(&mut request, logs_data::RESOURCE_LOGS, &resource_logs);
        request
    }

    fn shared_bytes(&self) -> usize {
        self.encoded.bytes.len() + self.encoded.pod_attributes.len() + self.scope.len()
    }

    /// Estimates the memory of this record and of its part of a request, in bytes.
    fn weight(&self, previous: Option<&RejectedRecord>) -> usize {
        let is_joined = previous.is_some_and(|previous| previous.is_joined_by(self));
        let has_own_labels = !Arc::ptr_eq(&self.labels, &self.encoded.labels);
        let shared_bytes = if is_joined { 0 } else { self.shared_bytes() };
        let label_bytes = if is_joined && !has_own_labels { 0 } else { self.labels.len() };
        size_of::<RejectedRecord>()
            + self.detail.len()
            + self.line.len()
            + self.record.len()
            + shared_bytes
            + label_bytes
    }
}

/// An opaque position in a request. The default is the start of the request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResumePoint {
    /// The number of preceding `ResourceLogs`.
    nth: usize,
    /// The offsets of the `ResourceLogs`, the `ScopeLogs` and the record, each within its parent.
    resource: usize,
    scope: usize,
    record: usize,
}

/// The result of adding a request. Every record is counted once, either in `entries` or in `rejected_records`.
#[derive(Debug, Default)]
pub struct EncodeResult {
    /// The number of records in the push.
    pub entries: u32,
    /// The number of entries that were truncated.
    pub cut: u32,
    /// The rejected records, in order.
    pub rejected_records: Vec<RejectedRecord>,
    /// The error at which parsing stopped. The records before it are counted above and stay in the push.
    pub malformed: Option<Malformed>,
    /// The position at which to continue, if the push filled up before the request ended. Finish the push, then pass
    /// this to [`Encoder::add_from`].
    pub next: Option<ResumePoint>,
}

/// One body for Loki's push endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Push {
    /// The snappy-compressed `PushRequest`.
    pub body: Vec<u8>,
    pub entries: u32,
    /// The size of the `PushRequest` before compression.
    pub raw_bytes: usize,
    /// The rendered labels of each stream.
    pub streams: Vec<String>,
}
