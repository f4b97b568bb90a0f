//! Reads the fields of a line, or of all lines of a file or a stream, or of a profile.
//!
//! The labels are the attributes of the resource, under OpenTelemetry's names where those differ. The structured
//! metadata are the attributes of the record.
//!
//! Invariant: a name is looked up in the record's labels, the file's labels, the record's metadata and its other
//! fields, in this order. The text of a line can therefore not hide the namespace that it comes from.
//!
//! A condition asks for a name one [`Layer`] at a time: `Source` is the labels, `Own` the metadata, and `Parsed` the
//! other fields. [`Fault::Unknown`] means that the value cannot be told, as when it differs between a file's lines.

use super::FrameFields;
use expression::{
    Arena, Fault, Field, Layer, Level, Map, Name, Pair, Record, TextVisitor, Value, any_text, is_other_spelling,
};
use logs::level::severity_number;
use logs::record::{self, Fields};
use model::aliases::{as_attribute, is_same};
use model::pod_metadata::may_be_of_file_pod;
use model::signal::Signal;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(super) const SERVICE_NAME: &str = "service.name";
pub(super) const FILENAME: &str = "filename";
pub(crate) const STREAM: &str = "stream";

#[derive(Clone, Copy)]
pub struct LineRecord<'r> {
    pub(crate) frame: FrameFields<'r>,
    /// The labels and the metadata that all lines of the file share.
    pub(crate) labels: &'r [(String, String)],
    pub(crate) own: OwnPart<'r>,
}

#[derive(Clone, Copy)]
pub(crate) enum OwnPart<'r> {
    /// There is nothing but the labels.
    Absent,
    /// The record stands for all lines of a file. They may have labels and fields of their own if `has_fields` is set.
    Unknown { has_fields: bool },
    /// `parsed` holds the fields that are not stored, and `at` is the time that the record will have.
    Line { record: &'r record::Record<'r>, parsed: &'r Fields<'r>, at: u64 },
}

/// Returns the labels that name the service of a source's lines, in order of preference.
pub fn service_labels(source: &str) -> &'static [&'static str] {
    match source {
        "pods" => &[SERVICE_NAME, "service_name", "app", "container"],
        _ if source.starts_with("files/") => &[SERVICE_NAME, "service_name", "job"],
        _ => &[SERVICE_NAME, "service_name", "service", "app", "application", "container", "job"],
    }
}

/// Finds the name and value of a label among those of a file.
pub(crate) fn file_label<'a>(pairs: &'a [(String, String)], name: &Name) -> Option<(&'a str, &'a str)> {
    let find = |key| pairs.iter().find(|(found, _)| found == key).map(|(name, value)| (name.as_str(), value.as_str()));
    name.keys().find_map(find)
}

impl<'r> LineRecord<'r> {
    /// `labels` are the labels and the metadata of the record's file or stream.
    pub fn of(
        frame: FrameFields<'r>,
        labels: &'r [(String, String)],
        record: &'r record::Record<'r>,
    ) -> LineRecord<'r> {
        static NO_FIELDS: Fields<'static> = Fields::EMPTY;
        LineRecord { frame, labels, own: OwnPart::Line { record, parsed: &NO_FIELDS, at: record.at } }
    }

    /// Returns the value of the first of these labels that the record or its file has. It is empty if the record has
    /// removed the label.
    #[inline]
    fn label<'k>(&self, keys: impl Iterator<Item = &'k str> + Clone) -> Result<Option<&'r [u8]>, Fault> {
        let is_stream = || keys.clone().any(|key| key == STREAM);
        match self.own {
            OwnPart::Line { record, .. } => {
                if let Some(value) = keys.clone().find_map(|key| record.labels.get(key.as_bytes())) {
                    return Ok(Some(value));
                }
                if let Some(stream) = record.stream
                    && is_stream()
                    // A stage may have replaced or removed it for the whole file.
                    && self.labels.iter().all(|(key, _)| key != STREAM)
                {
                    return Ok(Some(stream.name().as_bytes()));
                }
            }
            // One file has lines of both stdout and stderr.
            OwnPart::Unknown { .. } if is_stream() => return Err(Fault::Unknown),
            _ => {}
        }

        let of_file = |key| self.labels.iter().find(|(found, value)| found == key && !value.is_empty());
        match keys.clone().find_map(of_file) {
            None if matches!(self.own, OwnPart::Unknown { has_fields: true }) => Err(Fault::Unknown),
            found => Ok(found.map(|(_, value)| value.as_bytes())),
        }
    }

    pub fn service(&self) -> Result<&'r [u8], Fault> {
        for key in service_labels(self.frame.source) {
            if let Some(value @ [_, ..]) = self.label([*key].into_iter())? {
                return Ok(value);
            }
        }
        Ok(&[])
    }

    /// Returns the value of a label that has another spelling of a name, such as `user.email` for `user_email`.
    fn label_by_other_spelling(&self, name: &Name) -> Option<&'r [u8]> {
        let own =
            if let OwnPart::Line { record, .. } = self.own { by_other_spelling(&record.labels, name) } else { None };
        let of_file = || self.labels.iter().find(|(key, value)| name.is_spelt(key.as_bytes()) && !value.is_empty());
        own.or_else(|| Some(of_file()?.1.as_bytes()))
    }

    /// Returns the metadata that a label with the same name hides. As in Loki, it is read as `NAME_extracted`.
    fn hidden(&self, record: &'r record::Record<'r>, name: &Name) -> Option<&'r [u8]> {
        let key = name.hidden_metadata()?;
        let is_same = |other: &[u8]| is_other_spelling(key.as_bytes(), other);
        if !self.all_labels().any(|(label, _)| is_same(label.as_bytes())) {
            return None;
        }
        record.metadata.pairs().find(|(other, _)| is_same(other)).map(|(_, value)| value)
    }

    /// Returns the labels of the record and of its file, each name once.
    pub(super) fn all_labels(&self) -> impl Iterator<Item = (&'r str, &'r str)> + use<'r> {
        let own = if let OwnPart::Line { record, .. } = self.own { Some(&record.labels) } else { None };
        let is_overridden = move |name: &str| own.is_some_and(|own| own.get(name.as_bytes()).is_some());
        let shared = self.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let all = shared.filter(move |(name, _)| !is_overridden(name)).chain(own.into_iter().flat_map(Fields::iter));
        all.filter(|(_, value)| !value.is_empty())
    }

    fn resource_attributes<'a>(&'a self, arena: &'a Arena) -> Result<Value<'a>, Fault> {
        if matches!(self.own, OwnPart::Unknown { has_fields: true }) {
            return Err(Fault::Unknown);
        }
        let labels = self.all_labels().filter(|(name, _)| ![FILENAME, SERVICE_NAME].contains(name));
        let service = Some(self.service()?).filter(|service| !service.is_empty());
        let service = service.map(|service| (SERVICE_NAME.as_bytes(), Value::Text(service)));
        let pairs =
            service.into_iter().chain(labels.map(|(name, value)| (as_attribute(name).as_bytes(), value.into())));
        Ok(Value::Map(Map::Pairs(arena.collect(pairs.map(Ok))?)))
    }

    /// Returns the labels if the Collector's receiver for this source has them as attributes of each record.
    pub(super) fn labels_as_attributes(&self) -> impl Iterator<Item = (&'r str, &'r str)> + use<'r> {
        let are_attributes = self.frame.source == "loki" || self.frame.source.starts_with("syslog/");
        let labels = if are_attributes { Some(self.all_labels()) } else { None };
        labels.into_iter().flatten()
    }

    /// Returns the attributes that say which file a line comes from. They cannot be changed.
    pub(super) fn file_attributes(&self, record: &record::Record<'_>) -> impl Iterator<Item = Pair<'r>> + use<'r> {
        let path = self.labels.iter().find(|(name, _)| name == FILENAME).map(|(_, path)| path.as_str());
        let all = [
            ("log.file.path", path),
            ("log.file.name", path.and_then(|path| path.rsplit('/').next())),
            ("log.iostream", record.stream.map(|stream| stream.name())),
        ];
        all.into_iter().filter_map(|(key, value)| Some((key.as_bytes(), value?.into())))
    }

    fn log_attributes<'a>(&'a self, record: &'a record::Record<'a>, arena: &'a Arena) -> Result<Value<'a>, Fault> {
        let labels = self.labels_as_attributes();
        let others = labels.map(|(name, value)| (name.as_bytes(), value.into())).chain(self.file_attributes(record));
        let others = others.filter(|(key, _)| record.metadata.get(key).is_none());
        let pairs = record.metadata.pairs().map(|(key, value)| (key, Value::Text(value))).chain(others);
        Ok(Value::Map(Map::Pairs(arena.collect(pairs.map(Ok))?)))
    }

    #[inline]
    fn field_of_line<'a>(
        &'a self,
        field: Field,
        record: &'a record::Record<'a>,
        at: u64,
        arena: &'a Arena,
    ) -> Result<Value<'a>, Fault> {
        self.frame.check_unconverted(field)?;
        Ok(match field {
            Field::Identity => Value::Int(xxh3_64_with_seed(&record.text, at) as i64),
            Field::Body => Value::Text(&record.text),
            Field::LogAttributes => self.log_attributes(record, arena)?,
            Field::LogTime => Value::Int(at as i64),
            Field::ObservedTime => self.frame.field(Field::ReceivedAt)?,
            Field::LogLevel => record.level().unwrap_or_default().into(),
            Field::SeverityNumber => Value::Int(record.level().map_or(0, severity_number) as i64),
            Field::SeverityText => {
                Value::Text(arena.copy(&record.level().unwrap_or_default().as_bytes().to_ascii_uppercase())?)
            }
            Field::LogTraceId => record.trace_id.as_ref().map_or(field.unset(), |id| Value::Id(id)),
            Field::LogSpanId => record.span_id.as_ref().map_or(field.unset(), |id| Value::Id(id)),
            _ => self.frame.field(field)?,
        })
    }
}

#[inline]
fn by_other_spelling<'f>(fields: &'f Fields<'_>, name: &Name) -> Option<&'f [u8]> {
    if !name.has_other_spellings() {
        return None;
    }
    fields.pairs().find(|(key, _)| name.is_spelt(key)).map(|(_, value)| value)
}

impl Record for LineRecord<'_> {
    fn field<'a>(&'a self, field: Field, arena: &'a Arena) -> Result<Value<'a>, Fault> {
        match (field, self.own) {
            (Field::Service, _) => self.service().map(Value::Text),
            (Field::ResourceAttributes, _) => self.resource_attributes(arena),
            (_, OwnPart::Line { record, at, .. }) => self.field_of_line(field, record, at, arena),
            (Field::Identity | Field::ReceivedAt, OwnPart::Unknown { .. }) => Err(Fault::Unknown),
            // A greater level is further inside, so these are the fields of single records.
            (_, OwnPart::Unknown { .. }) if field.level() > Level::Scope => Err(Fault::Unknown),
            _ => self.frame.field(field),
        }
    }

    fn entry<'a>(&'a self, field: Field, key: &[u8], arena: &'a Arena) -> Result<Option<Value<'a>>, Fault> {
        if field != Field::ResourceAttributes {
            return if let Value::Map(map) = self.field(field, arena)? { map.get(key, arena) } else { Ok(None) };
        }
        let key = str::from_utf8(key).unwrap_or_default();
        let label = model::aliases::ALIASES.iter().map(|(label, _)| *label).find(|label| is_same(label, key));
        let value =
            if key == SERVICE_NAME { Some(self.service()?) } else { self.label([key].into_iter().chain(label))? };
        match value {
            Some(value @ [_, ..]) => Ok(Some(Value::Text(value))),
            _ => self.frame.absent(),
        }
    }

    fn attribute<'a>(&'a self, name: &Name, layer: Layer, _: &'a Arena) -> Result<Option<Value<'a>>, Fault> {
        // A record that is read back from a request to Loki has the names of its attributes converted to those of
        // labels, and has lost its parsed fields.
        let is_read_back = self.frame.sent_as.is_some();
        let label_names = if is_read_back { Some(name.labels()) } else { None };
        let keys = name.keys().chain(label_names.into_iter().flatten());
        let value = match (layer, self.own) {
            (Layer::Source, _) => self.label(keys)?.or_else(|| self.label_by_other_spelling(name)),
            (Layer::Parsed, _) if is_read_back => return self.frame.absent(),
            (Layer::Own, OwnPart::Line { record, .. }) => {
                let exact = keys.into_iter().find_map(|key| record.metadata.get(key.as_bytes()));
                exact.or_else(|| by_other_spelling(&record.metadata, name)).or_else(|| self.hidden(record, name))
            }
            (Layer::Parsed, OwnPart::Line { parsed, .. }) => {
                let exact = keys.into_iter().find_map(|key| parsed.get(key.as_bytes()));
                match exact.or_else(|| by_other_spelling(parsed, name)) {
                    None => return self.frame.unparsed(name, || parsed.get(super::LOST_FIELDS).is_some()),
                    found => found,
                }
            }
            _ => None,
        };
        Ok(value.map(Value::Text))
    }

    /// The attributes that only name the file or the stream are no texts of a line.
    fn any_text(&self, signal: Signal, arena: &Arena, test: TextVisitor<'_>) -> Result<bool, Fault> {
        match self.own {
            OwnPart::Line { record, .. } => Ok(record.any_text(test)),
            _ => any_text(self, signal, arena, test),
        }
    }

    fn may_lack(&self, key: &[u8]) -> bool {
        self.frame.has_unknown_pod && may_be_of_file_pod(&String::from_utf8_lossy(key))
    }

    fn can_set(&self, field: Field) -> bool {
        use Field::{
            Body, LogAttributes, LogSpanId, LogTime, LogTraceId, ResourceAttributes, SeverityNumber, SeverityText,
        };
        matches!(
            field,
            ResourceAttributes
                | Body
                | LogAttributes
                | LogTime
                | SeverityNumber
                | SeverityText
                | LogTraceId
                | LogSpanId
        )
    }
}
