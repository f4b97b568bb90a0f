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

/// A stored record has this among its parsed fields if a parser has replaced its line, and so cannot read it again.
pub(crate) const LOST_FIELDS: &[u8] = b"\0lost";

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
    /// The value of [`IntakeMetadata::disputed`].
    pub disputed: Option<&'a str>,
    /// Whether these records have been stored, so that a parser must not change them again.
    pub is_stored: bool,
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
            disputed: intake_meta.disputed.as_deref(),
            is_stored: false,
        }
    }

    /// Whether a condition may be undecided for these records.
    pub(crate) fn lacks_pod(&self) -> bool {
        self.has_unknown_pod || self.missing.is_some()
    }

    /// Returns the result for a name that no parser has found. `has_lost_fields` tells whether the record has the
    /// parsed field [`LOST_FIELDS`].
    fn unparsed(&self, name: &Name, has_lost_fields: impl FnOnce() -> bool) -> Result<Option<Value<'a>>, Fault> {
        if self.is_stored && !is_built_in(name.text()) && has_lost_fields() { Err(Fault::Unknown) } else { Ok(None) }
    }

    /// Fails if a stage reads a field of a line or a series back from a request, because the backend's format may have
    /// changed it: remote write renames metrics, and `alloy_json` wraps lines.
    fn check_unconverted(&self, field: Field) -> Result<(), Fault> {
        if self.is_stored && self.sent_as.is_some() && field != Field::Identity { Err(Fault::Unknown) } else { Ok(()) }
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
