//! Writes what a parser has read into an OTLP log record.

use crate::attributes::{self, any_text};
use logs::level;
use logs::parse::Parsed;
use model::edit::EditError;
use model::proto::otlp::log_record;
use model::wire::{copy_fields, fixed64_key, put_bytes, put_varint, varint_key};

/// Returns a `LogRecord` with the parsed values in place of its own.
pub(crate) fn with_parsed(record: &[u8], parsed: &Parsed) -> Result<Vec<u8>, EditError> {
    let is_stored = |name: &[u8]| parsed.labels.get(name).or(parsed.metadata.get(name)).is_some();
    let without_attributes = attributes::without(record, log_record::ATTRIBUTES, is_stored)?;
    let without_matched =
        attributes::without(without_attributes.as_deref().unwrap_or(record), log_record::MATCHED_FIELD, |name| {
            parsed.matched.get(name).is_some()
        })?;
    let own = without_matched.as_deref().or(without_attributes.as_deref()).unwrap_or(record);

    let mut out = Vec::with_capacity(record.len() + 128);
    if let Some(at) = parsed.at {
        out.push(fixed64_key(log_record::TIME_UNIX_NANO));
        out.extend_from_slice(&at.to_le_bytes());
    }
    if let Some(level) = parsed.level {
        out.push(varint_key(log_record::SEVERITY_NUMBER));
        put_varint(&mut out, level::severity_number(level));
        put_bytes(&mut out, log_record::SEVERITY_TEXT, level.to_ascii_uppercase().as_bytes());
    }
    if let Some(line) = &parsed.line {
        put_bytes(&mut out, log_record::BODY, &any_text(line));
    }
    copy_fields(&mut out, own, |number| match number {
        log_record::TIME_UNIX_NANO => parsed.at.is_none(),
        log_record::SEVERITY_NUMBER | log_record::SEVERITY_TEXT => parsed.level.is_none(),
        log_record::BODY => parsed.line.is_none(),
        log_record::TRACE_ID => parsed.trace_id.is_none(),
        log_record::SPAN_ID => parsed.span_id.is_none(),
        _ => true,
    });

    let metadata = parsed.metadata.iter().filter(|(name, _)| parsed.labels.get(name.as_bytes()).is_none());
    for (name, value) in parsed.labels.iter().chain(metadata) {
        attributes::append(&mut out, log_record::ATTRIBUTES, name, value);
    }
    if let Some(id) = &parsed.trace_id {
        put_bytes(&mut out, log_record::TRACE_ID, id);
    }
    if let Some(id) = &parsed.span_id {
        put_bytes(&mut out, log_record::SPAN_ID, id);
    }

    // These two fields are no part of OTLP. `lifted` removes them after the last stage.
    for (name, _) in parsed.labels.iter() {
        put_bytes(&mut out, log_record::LABEL_NAME, name.as_bytes());
    }
    for (name, value) in parsed.matched.iter() {
        attributes::append(&mut out, log_record::MATCHED_FIELD, name, value);
    }
    Ok(out)
}
