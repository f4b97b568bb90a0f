//! The encoding `json`: one flat object for each log record, for readers that do not know OTLP.
//!
//! A member without a value is omitted. `docs/guides/kafka.md` shows an example.

use super::messages::{MESSAGE_OVERHEAD_BYTES, TOTAL_BYTES_MAX, Unfit};
use bytes::Bytes;
use kafka::Outgoing;
use model::any_value::{self, Any, json_string};
use model::divide::messages as nested;
use model::otlp::{merged_attribute, merged_value};
use model::proto::otlp::{instrumentation_scope, log_record, request, resource, resource_logs, scope_logs};
use model::wire::{Fields, Value};
use std::collections::BTreeMap;
use std::io::Write;

pub(super) fn messages(request: &[u8], value_bytes: usize) -> Result<Vec<Outgoing>, Unfit> {
    let mut out = Vec::new();
    let mut ends = Vec::new();
    for (_, group) in nested(request, &[request::RESOURCE_GROUPS]) {
        let mut of_resource = Vec::new();
        let resources = nested(group, &[resource_logs::RESOURCE]);
        let attributes = resources.flat_map(|(_, resource)| nested(resource, &[resource::ATTRIBUTES]));
        write_attributes(&mut of_resource, "resource", attributes);

        for (_, scope) in nested(group, &[resource_logs::SCOPE_LOGS]) {
            let mut shared = of_resource.clone();
            let names =
                nested(scope, &[scope_logs::SCOPE]).flat_map(|(_, it)| nested(it, &[instrumentation_scope::NAME]));
            write_text(&mut shared, "scope", names.last().map_or(&[][..], |(_, name)| name));

            for (_, record) in nested(scope, &[scope_logs::LOG_RECORDS]) {
                let start = out.len();
                write_record(&mut out, record, &shared);
                ends.push(out.len());
                if out.len() - start > value_bytes {
                    return Err(Unfit::Record { bytes: out.len() - start });
                }
                if out.len() + ends.len() * MESSAGE_OVERHEAD_BYTES > TOTAL_BYTES_MAX {
                    return Err(Unfit::Request);
                }
            }
        }
    }

    let out = Bytes::from(out);
    let starts = std::iter::once(0).chain(ends.iter().copied());
    Ok(starts.zip(&ends).map(|(start, end)| Outgoing { key: None, value: out.slice(start..*end) }).collect())
}

/// Every member is written with a comma before it. `shared` has the members of the resource and the scope.
fn write_record(out: &mut Vec<u8>, record: &[u8], shared: &[u8]) {
    let start = out.len();
    let (mut time_ns, mut observed_ns, mut severity) = (0, 0, 0);
    let [mut level, mut event, mut trace_id, mut span_id]: [&[u8]; 4] = Default::default();
    for field in Fields(record).readable() {
        match field {
            (log_record::TIME_UNIX_NANO, Value::Fixed64(value)) => time_ns = value,
            (log_record::OBSERVED_TIME_UNIX_NANO, Value::Fixed64(value)) => observed_ns = value,
            (log_record::SEVERITY_NUMBER, Value::Varint(value)) => severity = value,
            (log_record::SEVERITY_TEXT, Value::Bytes(value)) => level = value,
            (log_record::EVENT_NAME, Value::Bytes(value)) => event = value,
            (log_record::TRACE_ID, Value::Bytes(value)) => trace_id = value,
            (log_record::SPAN_ID, Value::Bytes(value)) => span_id = value,
            _ => {}
        }
    }

    let time_ns = if time_ns == 0 { observed_ns } else { time_ns };
    if time_ns > 0
        && let Ok(time) = jiff::Timestamp::from_nanosecond(time_ns.into())
    {
        // Writing to a vector cannot fail.
        let _ = write!(out, ",\"time\":\"{time:.9}\"");
    }
    write_text(out, "level", level);
    if severity > 0 {
        out.extend_from_slice(b",\"severity_number\":");
        any_value::int(out, (severity as i32).into());
    }
    write_body(out, record);
    write_text(out, "event_name", event);
    write_text(out, "trace_id", model::hex::encode(trace_id).as_bytes());
    write_text(out, "span_id", model::hex::encode(span_id).as_bytes());
    write_attributes(out, "attributes", nested(record, &[log_record::ATTRIBUTES]));
    out.extend_from_slice(shared);

    // The first comma becomes the opening brace. There is one, because `body` is always written.
    out[start] = b'{';
    out.push(b'}');
}

fn write_body(out: &mut Vec<u8>, record: &[u8]) {
    out.extend_from_slice(b",\"body\":");
    let parts = Vec::from_iter(nested(record, &[log_record::BODY]).map(|(_, body)| body));
    match parts[..] {
        [only] => write_value(out, only),
        _ => write_value(out, &parts.concat()),
    }
}

fn write_text(out: &mut Vec<u8>, name: &str, text: &[u8]) {
    if !text.is_empty() {
        write_name(out, name);
        json_string(out, text, false);
    }
}

fn write_name(out: &mut Vec<u8>, name: &str) {
    out.push(b',');
    json_string(out, name.as_bytes(), false);
    out.push(b':');
}

/// Of several attributes with one key, the last one counts.
fn write_attributes<'a>(out: &mut Vec<u8>, name: &str, attributes: impl Iterator<Item = (u32, &'a [u8])>) {
    let mut merged = Vec::new();
    let mut values = BTreeMap::new();
    for (_, attribute) in attributes {
        match any_value::key_value(attribute) {
            Ok((key, value)) => drop(values.insert(key, value)),
            Err(_) => merged.extend(merged_attribute(attribute)),
        }
    }
    values.extend(merged.iter().filter_map(|attribute| any_value::key_value(attribute).ok()));
    if values.is_empty() {
        return;
    }

    write_name(out, name);
    for (index, (key, value)) in values.into_iter().enumerate() {
        out.push(if index == 0 { b'{' } else { b',' });
        json_string(out, key, false);
        out.push(b':');
        write_value(out, value);
    }
    out.push(b'}');
}

/// Writes an encoded `AnyValue`. One in which a field occurs twice is merged first.
fn write_value(out: &mut Vec<u8>, value: &[u8]) {
    let start = out.len();
    let mut write = |value: &[u8]| {
        out.truncate(start);
        Any::parse(value).and_then(|any| any_value::json(out, any, usize::MAX, false)).is_ok()
    };
    // The WAL has only valid requests, so the second attempt succeeds.
    if !write(value) && !merged_value(value).is_ok_and(|merged| write(&merged)) {
        write(&[]);
    }
}
