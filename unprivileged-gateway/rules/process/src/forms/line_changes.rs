//! Turns what statements have changed in a line into its text, its level, its labels and its metadata.
//!
//! Limitation: labels and metadata are text, so every value loses its type, and an empty one is removed.
//!
//! Statements see a line as an OTLP record, with its labels as resource attributes. A [`Draft`] holds their changes.

use super::line::{FILENAME, LineRecord, OwnPart, SERVICE_NAME};
use crate::Pairs;
use expression::{Draft, Fault, Field, Map, Value};
use logs::level::{self, LEVELS};
use logs::record::{Fields, Record};
use model::aliases::{ALIASES, is_same};

/// The new values. They borrow nothing, so that they can be applied to the record that was read.
#[derive(Default)]
pub(crate) struct LineChanges {
    /// The labels that have changed. An empty value removes one.
    pub(crate) labels: Pairs,
    pub(crate) at: Option<u64>,
    text: Option<Vec<u8>>,
    /// Here and in the IDs, `None` keeps the value and `Some(None)` removes it.
    level: Option<Option<&'static str>>,
    trace_id: Option<Option<[u8; 16]>>,
    span_id: Option<Option<[u8; 8]>>,
    metadata: Option<Fields<'static>>,
}

fn id<const N: usize>(id: &[u8]) -> Option<[u8; N]> {
    id.try_into().ok().filter(|id| *id != [0; N])
}

impl LineChanges {
    pub(crate) fn of<'a>(line: &LineRecord<'_>, draft: &Draft<'a>) -> Result<LineChanges, Fault> {
        let mut changes = LineChanges::default();
        let mut by_number = None;
        for change in draft.changes() {
            match *change {
                (Field::Body, body) => changes.text = Some(body.to_text(draft.arena)?.to_vec()),
                (Field::LogTime, Value::Int(at @ 1..)) => changes.at = Some(at as u64),
                (Field::SeverityText, Value::Text(text)) => changes.level = Some(level::of_value(text)),
                (Field::SeverityNumber, Value::Int(number @ 1..=24)) => {
                    // OTLP has four severity numbers for each level.
                    by_number = Some(Some(LEVELS[(number as usize - 1) / 4]))
                }
                (Field::LogTraceId, Value::Id(bytes)) => changes.trace_id = Some(id(bytes)),
                (Field::LogSpanId, Value::Id(bytes)) => changes.span_id = Some(id(bytes)),
                (Field::ResourceAttributes, Value::Map(map)) => changes.add_resource(line, map, draft)?,
                (Field::LogAttributes, Value::Map(map)) => changes.add_attributes(line, map, draft)?,
                _ => {}
            }
        }
        // If both have changed, the severity number outranks the text.
        changes.level = by_number.or(changes.level);
        Ok(changes)
    }

    fn set_label(&mut self, name: &str, value: &[u8]) {
        self.labels.push((name.to_owned(), String::from_utf8_lossy(value).into_owned()));
    }

    /// Notes the labels that the new attributes of the resource remove, change or add.
    fn add_resource<'a>(&mut self, line: &LineRecord<'_>, map: Map<'a>, draft: &Draft<'a>) -> Result<(), Fault> {
        let pairs = map.pairs(draft.arena)?;
        // The file name appears as an attribute of the record, so its absence here does not remove it.
        let labels = || line.all_labels().filter(|(name, _)| *name != FILENAME);
        let has = |name: &str| pairs.iter().any(|(key, _)| str::from_utf8(key).is_ok_and(|key| is_same(name, key)));
        for (name, _) in labels().filter(|(name, _)| !has(name)) {
            self.set_label(name, b"");
        }

        for (key, value) in pairs.iter().take(LABELS_MAX) {
            let key = &*String::from_utf8_lossy(key);
            let value = value.to_text(draft.arena)?;
            let old = labels().find(|(name, _)| is_same(name, key));
            // The service may come from one of several labels.
            let old_value = if key == SERVICE_NAME { line.service()? } else { old.unwrap_or_default().1.as_bytes() };
            if value != old_value {
                // An existing label keeps its name. A new one gets the attribute's short name, if there is one.
                let short = ALIASES.iter().find(|(_, attribute)| *attribute == key).map(|(label, _)| *label);
                self.set_label(old.map(|(name, _)| name).or(short).unwrap_or(key), value);
            }
        }
        if pairs.len() > LABELS_MAX { Err(Fault::TooLarge) } else { Ok(()) }
    }

    /// Notes the new attributes of the record. Those that were labels stay labels, and the others become its metadata.
    fn add_attributes<'a>(&mut self, line: &LineRecord<'_>, map: Map<'a>, draft: &Draft<'a>) -> Result<(), Fault> {
        let OwnPart::Line { record, .. } = line.own else { return Ok(()) };
        let pairs = map.pairs(draft.arena)?;
        if pairs.len() > METADATA_MAX {
            return Err(Fault::TooLarge);
        }

        // For Loki and syslog, the labels appear as attributes too, unless metadata has the same name.
        let labels = line.labels_as_attributes();
        let labels: Vec<_> = labels.filter(|(name, _)| record.metadata.get(name.as_bytes()).is_none()).collect();
        for (name, old) in &labels {
            let new = map.get(name.as_bytes(), draft.arena)?.unwrap_or_default().to_text(draft.arena)?;
            if new != old.as_bytes() {
                self.set_label(name, new);
            }
        }

        let mut metadata = Fields::default();
        for (key, value) in pairs {
            let text = value.to_text(draft.arena)?;
            let is_label = labels.iter().any(|(name, _)| name.as_bytes() == *key);
            // Attributes such as `log.file.path` are derived on each read, so unchanged ones are not stored.
            let is_of_file = line
                .file_attributes(record)
                .any(|(name, old)| name == *key && matches!(old, Value::Text(old) if old == text));
            if !(text.is_empty() || is_label || is_of_file) {
                metadata.set_if_absent(key, text);
            }
        }
        self.metadata = Some(metadata);
        Ok(())
    }

    /// Applies everything but the labels, and returns those.
    pub(crate) fn apply(self, record: &mut Record<'_>) -> Pairs {
        if let Some(text) = self.text {
            // The level may stand in the text that is replaced.
            record.parsed_level = record.level();
            record.text = text.into();
        }
        record.parsed_level = self.level.unwrap_or(record.parsed_level);
        record.at = self.at.unwrap_or(record.at);
        record.trace_id = self.trace_id.unwrap_or(record.trace_id);
        record.span_id = self.span_id.unwrap_or(record.span_id);
        if let Some(metadata) = self.metadata {
            record.metadata = metadata;
        }
        self.labels
    }
}

/// The maximum numbers of labels and of pairs of metadata that statements may leave. Comparing them takes quadratic
/// time.
const LABELS_MAX: usize = 256;
const METADATA_MAX: usize = 1_000;
