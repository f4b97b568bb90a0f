//! Walks the body of a push and passes its streams and entries to a [`Writer`], without building a tree.
//!
//! The field numbers are those of Loki's `push.proto`. JSON has two shapes: the current one, with `stream` and
//! `values`, and that of `/api/prom/push`, with `labels` and `entries`. Both are accepted at every path.
//!
//! An error is returned only if the streams cannot be found. The writer counts what is invalid within them.

use super::writer::{SenderTime, Writer};
use logs::json;
use model::labels::{Labels, LabelsBuilder};
use model::proto::google::timestamp;
use model::proto::loki::{entry_adapter, label_pair_adapter, push_request, stream_adapter};
use model::wire::{Fields, Value, WireError};
use serde::de::IgnoredAny;

const SECOND_NS: i128 = 1_000_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Protobuf,
    Json,
    /// Each line that is not empty is an entry without a time, in a stream without labels.
    Lines,
}

pub(super) fn decode<'a>(format: Format, body: &'a [u8], writer: &mut Writer<'a>) -> Result<(), String> {
    match format {
        Format::Protobuf => {
            protobuf_push(body, writer).map_err(|error| format!("the body is not a PushRequest: {}", error.text()))
        }
        Format::Json => json_push(body, writer),
        Format::Lines => {
            writer.begin_stream(b"", || Ok(LabelsBuilder::default()));
            let lines = body.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii_end);
            for line in lines.filter(|line| !line.is_empty()) {
                writer.entry(SenderTime::Unusable(b""), line);
            }
            Ok(())
        }
    }
}

/// Reads labels in the form `{name="value"}`.
fn labels_of_text(text: &[u8]) -> Result<LabelsBuilder, String> {
    String::from_utf8_lossy(text).parse::<Labels>().map(|labels| labels.edit()).map_err(|error| error.to_string())
}

fn protobuf_push<'a>(body: &'a [u8], writer: &mut Writer<'a>) -> Result<(), WireError> {
    for field in Fields(body) {
        if let (push_request::STREAMS, Value::Bytes(stream)) = field? {
            protobuf_stream(stream, writer);
        }
    }
    Ok(())
}

fn protobuf_stream<'a>(stream: &'a [u8], writer: &mut Writer<'a>) {
    let labels = Fields(stream).find_map(|field| match field {
        Ok((stream_adapter::LABELS, Value::Bytes(labels))) => Some(labels),
        _ => None,
    });
    let labels = labels.unwrap_or_default();
    writer.begin_stream(labels, || labels_of_text(labels));
    for field in Fields(stream) {
        let read = match field {
            Ok((stream_adapter::ENTRIES, Value::Bytes(entry))) => protobuf_entry(entry, writer),
            other => other.map(drop),
        };
        if let Err(error) = read {
            writer.skip_entry(error.text());
        }
    }
}

#[inline]
fn protobuf_entry(entry: &[u8], writer: &mut Writer<'_>) -> Result<(), WireError> {
    let mut at = 0;
    let mut line = &[][..];
    for field in Fields(entry) {
        match field? {
            (entry_adapter::TIMESTAMP, Value::Bytes(timestamp)) => at = protobuf_time(timestamp)?,
            (entry_adapter::LINE, Value::Bytes(text)) => line = text,
            (entry_adapter::STRUCTURED_METADATA, Value::Bytes(pair)) => {
                let mut name = &[][..];
                let mut value = &[][..];
                for field in Fields(pair) {
                    match field? {
                        (label_pair_adapter::NAME, Value::Bytes(text)) => name = text,
                        (label_pair_adapter::VALUE, Value::Bytes(text)) => value = text,
                        _ => {}
                    }
                }
                writer.metadata(name, value);
            }
            _ => {}
        }
    }
    // `Unusable` holds the time as the sender wrote it, which is empty if there is none.
    match i64::try_from(at) {
        Ok(0) => writer.entry(SenderTime::Unusable(b""), line),
        Ok(at @ 1..) => writer.entry(SenderTime::At(at as u64), line),
        _ => writer.entry(SenderTime::Unusable(at.to_string().as_bytes()), line),
    }
    Ok(())
}

/// Returns Unix nanoseconds, which are negative before 1970.
#[inline]
fn protobuf_time(timestamp: &[u8]) -> Result<i128, WireError> {
    let mut seconds = 0;
    let mut nanoseconds = 0;
    for field in Fields(timestamp) {
        match field? {
            (timestamp::SECONDS, Value::Varint(value)) => seconds = value as i64,
            (timestamp::NANOS, Value::Varint(value)) => nanoseconds = value as i32,
            _ => {}
        }
    }
    Ok(i128::from(seconds) * SECOND_NS + i128::from(nanoseconds))
}

fn json_push<'a>(body: &'a [u8], writer: &mut Writer<'a>) -> Result<(), String> {
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    // The reader below is tolerant, and would silently skip whatever follows a syntax error.
    serde_json::from_slice::<IgnoredAny>(body).map_err(|error| format!("the body is not valid JSON: {error}"))?;
    let mut streams = None;
    json::members(body, |key, value| {
        if key == b"streams" && streams.is_none() {
            streams = Some(value);
        }
    });
    let streams = streams.filter(|streams| streams.is_array() || streams.is_null());
    let streams =
        streams.ok_or(r#"the body has no array `streams`; send {"streams": [{"stream": {}, "values": []}]}"#)?;
    streams.children(|_, stream| json_stream(stream, writer));
    Ok(())
}

fn json_stream<'a>(stream: json::Value<'a>, writer: &mut Writer<'a>) {
    let mut labels = None;
    let mut entries = None;
    stream.children(|key, value| match key {
        b"stream" | b"labels" if !value.is_null() => labels = Some(value),
        b"values" | b"entries" if !value.is_null() || entries.is_none() => entries = Some(value),
        _ => {}
    });
    let Some(entries) = entries.filter(|entries| entries.is_array() || entries.is_null()) else {
        return writer.skip_stream("a stream must be an object with the array `values`");
    };
    writer.begin_stream(labels.map_or(b"", json::Value::raw), || labels.map_or(labels_of_text(b""), json_labels));
    entries.children(|_, entry| json_entry(entry, writer));
}

fn json_labels(written: json::Value<'_>) -> Result<LabelsBuilder, String> {
    if !written.is_object() {
        return labels_of_text(&written.text());
    }
    let mut labels = LabelsBuilder::default();
    written.children(|name, value| labels.set(&String::from_utf8_lossy(name), &String::from_utf8_lossy(&value.text())));
    Ok(labels)
}

/// Reads `[TIME, LINE, METADATA]` or `{"ts": TIME, "line": LINE}`. A line or a value that is not a string is kept as
/// its JSON text.
fn json_entry(entry: json::Value<'_>, writer: &mut Writer<'_>) {
    let mut time = None;
    let mut line = None;
    let mut metadata = None;
    // The keys of an array are its indexes.
    entry.children(|key, value| match key {
        b"0" | b"ts" | b"timestamp" => time = Some(value),
        b"1" | b"line" => line = Some(value),
        b"2" | b"structuredMetadata" => metadata = Some(value),
        _ => {}
    });
    let Some(line) = line.filter(|line| !line.is_null()) else {
        return writer.skip_entry(r#"an entry must be ["UNIX NANOSECONDS", "LINE"]"#);
    };
    match metadata {
        Some(pairs) if pairs.is_object() => pairs.children(|name, value| writer.metadata(name, &value.text())),
        Some(other) if !matches!(&*other.text(), b"" | b"[]") => writer.metadata(b"metadata", &other.text()),
        _ => {}
    }
    let time = time.map(json::Value::text).unwrap_or_default();
    writer.entry(json_time(&time).map_or(SenderTime::Unusable(&time), SenderTime::At), &line.text());
}

/// Reads Unix nanoseconds or RFC 3339. Some languages write a large number with an exponent.
fn json_time(text: &[u8]) -> Option<u64> {
    let number = str::from_utf8(text).ok()?;
    let at = number.parse().ok().or_else(|| logs::cri::time_ns(text));
    let at = at.or_else(|| number.parse::<f64>().ok().map(|at| at as u64));
    at.filter(|at| (1..i64::MAX as u64).contains(at))
}
