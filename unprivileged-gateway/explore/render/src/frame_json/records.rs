//! Converts log records that come from no file to JSON, decoding one record at a time.

use bytes::Bytes;
use logs::record::{Record, stored};
use model::envelope::IntakeMetadata;
use serde::{Serialize, Serializer};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The valid records of a frame, with what they share.
#[derive(Serialize)]
pub struct Records {
    source: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    tenant: String,
    labels: BTreeMap<String, String>,
    #[serde(serialize_with = "write_records")]
    records: Bytes,
}

impl Records {
    /// Returns `None` for the records of a file, and an error if the bytes are not records.
    pub(super) fn new(intake_meta: &IntakeMetadata, bytes: &Bytes) -> Option<Result<Records, String>> {
        let file = intake_meta.file.as_ref().filter(|file| file.root.is_empty())?;
        Some(stored::check(bytes).map_err(|error| error.to_string()).map(|()| Records {
            source: intake_meta.source.clone(),
            tenant: intake_meta.tenant.clone(),
            labels: file.labels.iter().filter(|(_, value)| !value.is_empty()).cloned().collect(),
            records: bytes.clone(),
        }))
    }
}

#[derive(Serialize)]
struct RecordJson<'a> {
    /// The time in Unix nanoseconds, as a decimal string.
    timestamp: String,
    line: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    level: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    trace_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    span_id: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    labels: BTreeMap<&'a str, &'a str>,
    metadata: BTreeMap<&'a str, &'a str>,
}

struct Decoded<'a>(Record<'a>);

impl Serialize for Decoded<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let record = &self.0;
        let json = RecordJson {
            timestamp: record.at.to_string(),
            line: String::from_utf8_lossy(&record.text),
            level: record.level(),
            trace_id: record.trace_id.map(|id| format!("{:032x}", u128::from_be_bytes(id))),
            span_id: record.span_id.map(|id| format!("{:016x}", u64::from_be_bytes(id))),
            labels: record.labels.iter().collect(),
            metadata: record.metadata.iter().collect(),
        };
        json.serialize(serializer)
    }
}

fn write_records<S: Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(stored::records(bytes).map(Decoded))
}
