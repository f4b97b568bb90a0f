//! Implements [`expression::Record`] for each form in which records are stored, and applies changes to them.
//!
//! Lines and series are presented as the Collector's receivers present them, so that a statement means the same here.
//! Searches read records through these forms too, so a condition selects the same records in a rule and in a search.

mod line;
mod line_changes;
mod line_labels;
mod otlp;
mod otlp_fields;
mod otlp_labels;
mod series;

pub use line::{LineRecord, service_labels};
pub(crate) use line::{OwnPart, STREAM, file_label};
pub(crate) use line_changes::LineChanges;
pub(crate) use line_labels::{LineEdit, edit_file_labels};
pub use otlp::{GroupContext, RecordView};
pub(crate) use otlp::{data_number, point_attributes};
pub(crate) use otlp_fields::rewritten;
pub use otlp_labels::derived_labels;
pub(crate) use otlp_labels::{OtlpEdit, SharedEdit, SharedLabels};
pub(crate) use series::{SeriesLabels, SeriesRecord, changed_labels};

use expression::{Arena, Fault, Field, Layer, Level, Name, Record, Value};
use model::envelope::IntakeMetadata;
use model::pod_metadata::{MissingMetadata, has_unknown_pod, is_built_in};

/// What all records of a frame share.
#[derive(Clone, Copy, Debug, Default)]
pub struct FrameFields<'a> {
    pub source: &'a str,
    pub sender_tenant: &'a str,
    /// The time of receipt in Unix nanoseconds.
    pub received_at: u64,
    /// This is set for records that come from a request to a backend, to the tenant of that request. Their source and
    /// the fields that the request lacks are then unknown.
    pub sent_as: Option<&'a str>,
    /// The value of [`IntakeMetadata::labels`].
    pub labels: &'a [(String, String)],
    /// Whether these are lines of a pod that was unknown.
    pub has_unknown_pod: bool,
    /// What the resources of an OTLP request may lack.
    pub missing: Option<&'a MissingMetadata>,
    /// Whether these are stored records, of which a parser may have read fields that were not stored.
    pub lacks_parsed_fields: bool,
}

impl<'a> FrameFields<'a> {
    pub fn of(source: &'a str, intake_meta: &'a IntakeMetadata) -> FrameFields<'a> {
        FrameFields {
            source,
            sender_tenant: &intake_meta.tenant,
            received_at: intake_meta.received_at,
            sent_as: None,
            labels: &intake_meta.labels,
            has_unknown_pod: has_unknown_pod(&intake_meta.enrichment),
            missing: intake_meta.missing.as_ref(),
            lacks_parsed_fields: false,
        }
    }

    /// Whether a condition may be undecided for these records.
    pub(crate) fn lacks_pod(&self) -> bool {
        self.has_unknown_pod || self.missing.is_some()
    }

    /// Whether a parser may have read a field with this key, which is gone.
    fn may_lack_parsed(&self, key: &[u8]) -> bool {
        self.lacks_parsed_fields && !is_built_in(&String::from_utf8_lossy(key))
    }

    /// Returns a field of the frame, or the unset value of any other.
    fn field(&self, field: Field) -> Result<Value<'a>, Fault> {
        match field {
            Field::Source | Field::SenderTenant if self.sent_as.is_some() => Err(Fault::Unknown),
            Field::Source => Ok(self.source.into()),
            Field::SenderTenant => Ok(self.sender_tenant.into()),
            Field::ReceivedAt => Ok(Value::Int(self.received_at as i64)),
            _ => Ok(field.unset()),
        }
    }

    /// Returns the result for an attribute that no layer has.
    fn absent(&self) -> Result<Option<Value<'a>>, Fault> {
        if self.sent_as.is_some() { Err(Fault::Unknown) } else { Ok(None) }
    }
}

/// Stands for all records of a frame.
pub(crate) struct WholeFrame<'a>(pub(crate) FrameFields<'a>);

impl Record for WholeFrame<'_> {
    fn field<'a>(&'a self, field: Field, _: &'a Arena) -> Result<Value<'a>, Fault> {
        if field.level() == Level::Frame && field != Field::Identity {
            self.0.field(field)
        } else {
            Err(Fault::Unknown)
        }
    }

    fn attribute<'a>(&'a self, _: &Name, _: Layer, _: &'a Arena) -> Result<Option<Value<'a>>, Fault> {
        Err(Fault::Unknown)
    }
}

/// The attributes that name the service of a resource or a series, in order of preference.
pub const SERVICE_KEYS: [&str; 4] = ["service.name", "service_name", "app", "job"];
