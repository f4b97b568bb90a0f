//! Limits the number of records in a request or a frame, the number of values in a record, and how much a request grows
//! when each record is given its resource.
//!
//! Readers need some memory for each record, however small it is. With this limit that memory is proportional to the
//! size of the data. Real records never reach the limit, because a time and one character take [`RECORD_BYTES_MIN`].

use crate::divide::{LOGS_OR_SPANS, POINTS, messages};
use crate::otlp::RequestKind;
use crate::otlp::schema::{FieldType, MessageSchema};
use crate::proto::remote_write::write_request;
use crate::wire::{Fields, NESTING_MAX, Value};

/// This many records are allowed whatever their size, and this many values in each.
pub const RECORDS_MAX: usize = 1 << 20;
/// More records are allowed if they have this size on average.
const RECORD_BYTES_MIN: usize = 16;
/// The size of an empty message within another one.
const MESSAGE_BYTES_MIN: usize = 2;
/// A message of up to this size cannot exceed a limit, so it is not read.
const SMALL_BYTES: usize = RECORDS_MAX * MESSAGE_BYTES_MIN;

pub const TOO_MANY_RECORDS: &str = "there are more than 1048576 records of less than 16 bytes on average, or as many \
    values in one record; send fewer at a time";

/// A request may have this size with its shared parts repeated, or this multiple of its own size.
const EXPANDED_BYTES_MAX: usize = 512 << 20;
const EXPANSION_MAX: usize = 64;

pub const EXPANDS_TOO_MUCH: &str = "the resources, scopes and metric names, repeated for each of their records, exceed \
    512 MiB and 64 times the size of the request; shorten them, or send fewer records at a time";

/// Whether logs or metrics exceed the limit of expansion. Loki and remote write repeat for each record what OTLP states
/// once, so without it a few megabytes could become many gigabytes.
pub fn expands_too_much(kind: RequestKind, request: &[u8]) -> bool {
    // The worst case is one half shared, and the other half empty records.
    let worst_case = (request.len() / 2).saturating_mul(request.len() / 2 / MESSAGE_BYTES_MIN);
    if kind == RequestKind::Traces || worst_case <= EXPANDED_BYTES_MAX {
        return false;
    }
    let path: &[&[u32]] = if kind == RequestKind::Metrics { &POINTS } else { &LOGS_OR_SPANS };
    expansion(request, path).repeated_bytes > EXPANDED_BYTES_MAX.max(request.len().saturating_mul(EXPANSION_MAX))
}

#[derive(Default)]
struct Expansion {
    records: usize,
    repeated_bytes: usize,
}

/// Measures a message that encloses records. `path` has the numbers of the fields that lead to them.
fn expansion(message: &[u8], path: &[&[u32]]) -> Expansion {
    let [numbers, below @ ..] = path else { return Expansion { records: 1, repeated_bytes: 0 } };
    let mut total = Expansion::default();
    let mut shared_bytes = 0;
    for field in Fields(message).readable() {
        match field {
            (number, Value::Bytes(inner)) if numbers.contains(&number) => {
                let Expansion { records, repeated_bytes } = expansion(inner, below);
                total.records += records;
                total.repeated_bytes = total.repeated_bytes.saturating_add(repeated_bytes);
            }
            (_, Value::Bytes(shared)) => shared_bytes += shared.len(),
            _ => {}
        }
    }
    // A scope without records is combined with its resource too.
    let records = total.records.max(1);
    Expansion { records, repeated_bytes: total.repeated_bytes.saturating_add(shared_bytes.saturating_mul(records)) }
}

fn records_max(data: &[u8]) -> usize {
    RECORDS_MAX.max(data.len() / RECORD_BYTES_MIN)
}

pub(crate) fn lines_fit(text: &[u8]) -> bool {
    text.len() <= RECORDS_MAX || text.iter().filter(|byte| **byte == b'\n').count() <= records_max(text)
}

pub(crate) fn series_fit(request: &[u8]) -> bool {
    let entries = messages(request, &[write_request::TIMESERIES, write_request::METADATA]);
    request.len() <= SMALL_BYTES || entries.count() <= records_max(request)
}

/// The limits also apply to the resources, scopes and metrics that enclose the records.
pub(crate) fn otlp_fits(kind: RequestKind, request: &[u8]) -> bool {
    if request.len() <= SMALL_BYTES {
        return true;
    }
    let path: &[&[u32]] = if kind == RequestKind::Metrics { &POINTS } else { &LOGS_OR_SPANS };
    // `POINTS` is the longer path, so this has an entry for each level of either.
    let mut remaining = [records_max(request); POINTS.len()];
    records_fit(kind.shape(), request, path, &mut remaining)
}

/// Yields the length-delimited fields that a schema knows, with their numbers and types.
fn known_fields<'a>(
    schema: &'a MessageSchema,
    message: &'a [u8],
) -> impl Iterator<Item = (u32, &'a FieldType, &'a [u8])> {
    Fields(message).readable().filter_map(|field| match field {
        (number, Value::Bytes(content)) => Some((number, schema.fields.get(number as usize)?, content)),
        _ => None,
    })
}

/// Subtracts `count` from `remaining`, or returns false if less than that remains.
fn take(remaining: &mut usize, count: usize) -> bool {
    let Some(rest) = remaining.checked_sub(count) else { return false };
    *remaining = rest;
    true
}

/// Whether a protobuf message is within the limits. For each level of nesting from here down to the records, `path` has
/// the numbers of the fields that lead there, and `remaining` the number of messages that are still allowed.
fn records_fit(schema: &MessageSchema, message: &[u8], path: &[&[u32]], remaining: &mut [usize]) -> bool {
    let is_small = message.len() <= SMALL_BYTES;
    if is_small && path.is_empty() {
        return true;
    }

    let mut remaining_values = RECORDS_MAX;
    for (number, field, content) in known_fields(schema, message) {
        let fits = match (field, path) {
            // The field is a record, or encloses records.
            (FieldType::Message(inner), [numbers, below @ ..]) if numbers.contains(&number) => {
                take(&mut remaining[0], 1) && records_fit(inner, content, below, &mut remaining[1..])
            }
            _ => is_small || values_fit(field, content, NESTING_MAX, &mut remaining_values),
        };
        if !fits {
            return false;
        }
    }
    true
}

/// Counts the attributes, events, buckets and other values in a field, down to a depth of `levels`.
fn values_fit(field: &FieldType, content: &[u8], levels: u32, remaining: &mut usize) -> bool {
    match field {
        FieldType::Message(schema) if levels > 0 => {
            take(remaining, 1)
                && known_fields(schema, content)
                    .all(|(_, field, inner)| values_fit(field, inner, levels - 1, remaining))
        }
        // Each byte of a packed list may be a value.
        FieldType::Varints => take(remaining, content.len()),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::envelope::FrameKind;
    use crate::wire::put_bytes;

    /// Returns `count` fields of `bytes` bytes each at the end of a path of field numbers.
    fn nested(path: &[u32], bytes: usize, count: usize) -> Vec<u8> {
        let mut field = Vec::new();
        if let [number] = path {
            put_bytes(&mut field, *number, &vec![0; bytes - MESSAGE_BYTES_MIN]);
            return field.repeat(count);
        }
        put_bytes(&mut field, path[0], &nested(&path[1..], bytes, count));
        field
    }

    #[test]
    fn only_a_large_shared_part_with_many_records_expands_too_much() {
        // The first field of a resource group is its resource, and `path` leads from there to the records.
        let request = |resource_bytes: usize, path: &[u32], records: usize| {
            let mut request = Vec::new();
            put_bytes(&mut request, 1, &[nested(&[1], resource_bytes + 2, 1), nested(path, 20, records)].concat());
            request
        };
        for (kind, path) in [(RequestKind::Logs, &[2, 2][..]), (RequestKind::Metrics, &[2, 2, 5, 1])] {
            assert!(!expands_too_much(kind, &request(16 << 10, path, 32 << 10)), "{kind:?}");
            assert!(expands_too_much(kind, &request(16 << 10, path, (32 << 10) + 1)), "{kind:?}");
            assert!(!expands_too_much(kind, &request(1 << 10, path, 1_000_000)), "{kind:?}");
        }
        assert!(expands_too_much(RequestKind::Logs, &request(1 << 20, &[2], 1_000)), "scopes without records");
        assert!(!expands_too_much(RequestKind::Traces, &request(16 << 10, &[2, 2], 100_000)));
    }

    #[test]
    fn only_very_many_and_very_small_records_exceed_the_limit() {
        let paths: [(FrameKind, &[u32]); 8] = [
            (FrameKind::OtlpLogs, &[1, 1, 1]),
            (FrameKind::OtlpLogs, &[1, 2, 2, 6]),
            (FrameKind::OtlpLogs, &[1, 2, 2, 5, 5, 1]),
            (FrameKind::OtlpLogs, &[1]),
            (FrameKind::OtlpLogs, &[1, 2]),
            (FrameKind::OtlpTraces, &[1, 2, 2]),
            (FrameKind::OtlpMetrics, &[1, 2, 2, 5, 1]),
            (FrameKind::Series, &[1]),
        ];
        for (kind, path) in paths {
            assert!(kind.has_too_many_records(&nested(path, 2, RECORDS_MAX + 1)), "{kind:?} {path:?}");
        }
        assert!(!FrameKind::OtlpLogs.has_too_many_records(&nested(&[1, 2, 2], 2, RECORDS_MAX)));
        assert!(!FrameKind::OtlpLogs.has_too_many_records(&nested(&[1, 2, 2], RECORD_BYTES_MIN, RECORDS_MAX + 1)));

        let lines = vec![b'\n'; RECORDS_MAX + 1];
        assert!(
            FrameKind::LogChunk.has_too_many_records(&lines) && !FrameKind::LogChunk.has_too_many_records(&lines[1..])
        );
    }
}
