//! The slow path for a record with duplicate fields or names.
//!
//! It handles two attributes whose names are equal after sanitising, an attribute that the resource also has, and a
//! singular field that occurs twice. The record is first rewritten with merged singular fields, and then its pairs are
//! deduplicated by name. The record overrides the scope, which overrides the resource. Within a level the last pair
//! wins, and the record's fields override its attributes.

use super::Limits;
use super::distinct_times::LineHash;
use super::entry::{
    EncoderCaches, EntrySize, Record, ScopeContext, cut, id_pair, is_set, patch_timestamp, reserve_timestamp,
};
use super::metadata::{attribute, merge_levels, plain_pair};
use model::any_value::{Any, EncodeError, text};
use model::otlp;
use model::proto::loki::{entry_adapter, stream_adapter};
use model::proto::otlp::log_record;
use model::wire::{Fields, Value, close, open};

/// Appends the entry of one record. The result equals that of [`super::entry::entry`] wherever that succeeds.
#[cold]
pub(super) fn entry(
    out: &mut Vec<u8>,
    record: &[u8],
    shared: &ScopeContext,
    caches: &mut EncoderCaches,
    limits: &Limits,
) -> Result<EntrySize, EncodeError> {
    let record = otlp::merged_log_record(record)?;
    let mut fields = Record::default();
    let mut body = None;
    let mut record_pairs = Vec::new();
    for field in Fields(&record) {
        match field? {
            (log_record::BODY, Value::Bytes(any)) => body = Some(any),
            (log_record::ATTRIBUTES, Value::Bytes(kv)) => {
                attribute(&mut record_pairs, kv, limits.metadata_bytes)?;
            }
            other => fields.take(other)?,
        }
    }
    let severity = caches.severities.get(fields.number, fields.text);
    record_pairs.extend_from_slice(&severity.rendered);
    for (name, id) in [("trace_id", fields.trace_id), ("span_id", fields.span_id)] {
        if is_set(id) {
            id_pair(&mut record_pairs, name, id);
        }
    }
    if !fields.event_name.is_empty() {
        plain_pair(&mut record_pairs, "event_name", fields.event_name);
    }
    let pairs = merge_levels(&[&shared.resource.rendered, &shared.scope.rendered, &record_pairs]);
    let level_bytes = severity.level_bytes;
    let at = fields.timestamp(shared.received_at);
    let mut totals = EntrySize { entries: pairs.entries(), size: pairs.size, level_bytes, at, ..EntrySize::default() };

    let start = open(out, stream_adapter::ENTRIES);
    let stamp = reserve_timestamp(out);
    if let Some(any) = body {
        let line = open(out, entry_adapter::LINE);
        text(out, Any::parse(any)?, limits.line_bytes)?;
        totals.cut = cut(out, line, limits.line_bytes);
        totals.line_bytes = out.len() - line;
        totals.line_hash = LineHash::of(&out[line..]);
        close(out, line);
    }
    out.extend_from_slice(&pairs.rendered);
    patch_timestamp(out, stamp, totals.at);
    close(out, start);
    Ok(totals)
}
