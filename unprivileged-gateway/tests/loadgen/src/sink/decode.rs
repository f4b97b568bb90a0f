//! Decodes request bodies: decompresses them within a limit, then walks their records.
//!
//! Loki pushes and OTLP exports are both reduced to records with a text, which is searched for the record's ID. In a
//! Loki push, only the fields that Loki reads are checked: labels, timestamp, line and metadata.

use super::fault::Faults;
use super::loki::{self, Stream};
use super::record::{RecordKind, SinkState};
use crate::payload::find_id;
use crate::wire::{Fields, Malformed, Value, messages};
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use prost::Message;
use serde_json::json;
use std::io::Read;

/// The maximum decompressed size of a request in bytes. A larger one counts as malformed.
pub const DECODED_MAX: u64 = 256 << 20;

/// One decoded request that can be stored.
pub struct Decoded {
    pub lane: RecordKind,
    /// The decompressed protobuf message.
    pub bytes: Vec<u8>,
    /// The label sets, for faults that name a stream.
    pub streams: Vec<String>,
}

/// Decompresses a body according to `Content-Encoding` or `grpc-encoding`, or as Loki's snappy block.
pub fn decompress(encoding: &str, body: &[u8]) -> Result<Vec<u8>, Malformed> {
    let mut out = Vec::new();
    let read = match encoding {
        "" | "identity" => return Ok(body.to_vec()),
        "gzip" => flate2::read::MultiGzDecoder::new(body).take(DECODED_MAX + 1).read_to_end(&mut out),
        "zstd" => zstd::stream::read::Decoder::new(body).and_then(|d| d.take(DECODED_MAX + 1).read_to_end(&mut out)),
        "snappy" => {
            if snap::raw::decompress_len(body).map_err(|_| Malformed)? as u64 > DECODED_MAX {
                return Err(Malformed);
            }
            return snap::raw::Decoder::new().decompress_vec(body).map_err(|_| Malformed);
        }
        _ => return Err(Malformed),
    };
    match read {
        Ok(n) if n as u64 <= DECODED_MAX => Ok(out),
        _ => Err(Malformed),
    }
}

/// Checks a Loki push: every stream has labels in braces, every entry a timestamp and a UTF-8 line.
pub fn loki(bytes: Vec<u8>) -> Result<Decoded, Malformed> {
    let mut streams = Vec::new();
    for stream in messages(&bytes, 1) {
        let stream = stream?;
        let labels = labels_of(stream)?;
        if !labels.starts_with('{') || !labels.ends_with('}') || labels == "{}" {
            return Err(Malformed);
        }
        for entry in messages(stream, 2) {
            let entry = LokiEntry::read(entry?)?;
            std::str::from_utf8(entry.line).map_err(|_| Malformed)?;
            entry.seconds.ok_or(Malformed)?;
        }
        streams.push(labels.to_owned());
    }
    // `gateway check` sends an empty push.
    if streams.is_empty() && !bytes.is_empty() {
        return Err(Malformed);
    }
    Ok(Decoded { lane: RecordKind::Loki, bytes, streams })
}

/// Checks an OTLP request with the `opentelemetry-proto` structs, JSON included.
pub fn otlp(lane: RecordKind, json: bool, bytes: Vec<u8>) -> Result<Decoded, Malformed> {
    let bytes = match (lane, json) {
        (RecordKind::OtlpTraces, true) => {
            serde_json::from_slice::<ExportTraceServiceRequest>(&bytes).map_err(|_| Malformed)?.encode_to_vec()
        }
        (_, true) => serde_json::from_slice::<ExportLogsServiceRequest>(&bytes).map_err(|_| Malformed)?.encode_to_vec(),
        (_, false) => bytes,
    };
    // A cheap walk is enough here; `store` decodes whole structs only for records that are kept.
    for scope in messages(&bytes, 1) {
        for records in messages(scope?, 2) {
            for record in messages(records?, 2) {
                for field in Fields(record?) {
                    field?;
                }
            }
        }
    }
    Ok(Decoded { lane, bytes, streams: Vec::new() })
}

fn labels_of(stream: &[u8]) -> Result<&str, Malformed> {
    let labels = messages(stream, 1).next().ok_or(Malformed)??;
    std::str::from_utf8(labels).map_err(|_| Malformed)
}

struct LokiEntry<'a> {
    seconds: Option<u64>,
    nanos: u64,
    line: &'a [u8],
}

impl<'a> LokiEntry<'a> {
    fn read(bytes: &'a [u8]) -> Result<LokiEntry<'a>, Malformed> {
        let mut entry = LokiEntry { seconds: None, nanos: 0, line: &[] };
        for field in Fields(bytes) {
            match field? {
                (1, Value::Bytes(stamp)) => {
                    for field in Fields(stamp) {
                        match field? {
                            (1, Value::Int(v)) => entry.seconds = Some(v),
                            (2, Value::Int(v)) => entry.nanos = v,
                            _ => {}
                        }
                    }
                }
                (2, Value::Bytes(line)) => entry.line = line,
                _ => {}
            }
        }
        Ok(entry)
    }

    /// Returns the time in Unix nanoseconds.
    fn at_ns(&self) -> u64 {
        self.seconds.unwrap_or(0).wrapping_mul(1_000_000_000).wrapping_add(self.nanos)
    }
}

/// Stores the records of a request, and skips the streams for which `stored` is false.
pub fn store(
    record: &mut SinkState,
    faults: &Faults,
    listener: &'static str,
    request: &Decoded,
    stored: &dyn Fn(&str) -> bool,
) {
    let outcome = match request.lane {
        RecordKind::Loki => store_loki(record, faults, listener, &request.bytes, stored),
        lane => store_otlp(record, faults, listener, lane, &request.bytes),
    };
    if outcome.is_err() {
        // The request was checked before, so this should not happen.
        record.listener(listener).malformed += 1;
    }
    record.touch();
}

fn count_record(
    record: &mut SinkState,
    faults: &Faults,
    listener: &'static str,
    lane: RecordKind,
    id: Option<(u32, u64)>,
) {
    if faults.discards_next() {
        return;
    }
    let counters = record.listener(listener);
    counters.records += 1;
    match id {
        Some((sender, seq)) => record.tick(lane, sender, seq),
        None => counters.unnumbered += 1,
    }
}

fn store_loki(
    record: &mut SinkState,
    faults: &Faults,
    listener: &'static str,
    bytes: &[u8],
    stored: &dyn Fn(&str) -> bool,
) -> Result<(), Malformed> {
    for stream in messages(bytes, 1) {
        let stream = stream?;
        let labels = labels_of(stream)?;
        if !stored(labels) {
            continue;
        }
        for bytes in messages(stream, 2) {
            let bytes = bytes?;
            let entry = LokiEntry::read(bytes)?;
            count_record(record, faults, listener, RecordKind::Loki, find_id(entry.line));
            record.listener(listener).line_bytes += entry.line.len() as u64;
            if record.keeps() {
                record.keep(json!({
                    "lane": RecordKind::Loki, "labels": labels, "ts_ns": entry.at_ns().to_string(),
                    "line": String::from_utf8_lossy(entry.line), "metadata": metadata(bytes)?,
                }));
            }
        }
    }
    Ok(())
}

/// Decodes the streams of a Loki push.
pub(super) fn streams(bytes: &[u8]) -> Result<Vec<Stream<'_>>, Malformed> {
    let text = |bytes| std::str::from_utf8(bytes).map_err(|_| Malformed);
    let mut streams = Vec::new();
    for stream in messages(bytes, 1) {
        let stream = stream?;
        let mut entries = Vec::new();
        for bytes in messages(stream, 2) {
            let bytes = bytes?;
            let entry = LokiEntry::read(bytes)?;
            let mut metadata = Vec::new();
            for pair in messages(bytes, 3) {
                let pair = pair?;
                let part = |n| messages(pair, n).next().unwrap_or(Ok(&[])).and_then(text);
                metadata.push((part(1)?.into(), part(2)?.into()));
            }
            let at_ns = entry.at_ns() as i64;
            entries.push(loki::Entry { at_ns, line: entry.line.into(), metadata });
        }
        streams.push(Stream { labels: labels_of(stream)?.into(), entries });
    }
    Ok(streams)
}

/// Records the entries of streams that were stored.
pub(super) fn store_streams(
    record: &mut SinkState,
    faults: &Faults,
    listener: &'static str,
    lane: RecordKind,
    streams: &[Stream<'_>],
    stored: &[Vec<bool>],
) {
    for (stream, stored) in streams.iter().zip(stored) {
        for (entry, _) in stream.entries.iter().zip(stored).filter(|(_, is_stored)| **is_stored) {
            count_record(record, faults, listener, lane, find_id(&entry.line));
            record.listener(listener).line_bytes += entry.line.len() as u64;
            if record.keeps() {
                record.keep(json!({
                    "lane": lane, "labels": stream.labels, "ts_ns": entry.at_ns.to_string(),
                    "line": String::from_utf8_lossy(&entry.line), "metadata": entry.metadata,
                }));
            }
        }
    }
    record.touch();
}

/// Returns the structured metadata as pairs, since a map would hide a duplicate name.
fn metadata(entry: &[u8]) -> Result<Vec<(String, String)>, Malformed> {
    let mut pairs = Vec::new();
    for pair in messages(entry, 3) {
        let pair = pair?;
        let part = |n| messages(pair, n).next().unwrap_or(Ok(&[])).map(|b| String::from_utf8_lossy(b).into_owned());
        pairs.push((part(1)?, part(2)?));
    }
    Ok(pairs)
}

fn store_otlp(
    record: &mut SinkState,
    faults: &Faults,
    listener: &'static str,
    lane: RecordKind,
    bytes: &[u8],
) -> Result<(), Malformed> {
    for resource in messages(bytes, 1) {
        for scope in messages(resource?, 2) {
            for one in messages(scope?, 2) {
                count_record(record, faults, listener, lane, otlp_id(lane, one?)?);
            }
        }
    }
    if record.keeps() {
        let request = match lane {
            RecordKind::OtlpTraces => {
                serde_json::to_value(ExportTraceServiceRequest::decode(bytes).map_err(|_| Malformed)?)
            }
            _ => serde_json::to_value(ExportLogsServiceRequest::decode(bytes).map_err(|_| Malformed)?),
        };
        record.keep(json!({ "lane": lane, "request": request.map_err(|_| Malformed)? }));
    }
    Ok(())
}

/// Returns the ID from a log record's body (field 5) or a span's attributes (field 9).
fn otlp_id(lane: RecordKind, record: &[u8]) -> Result<Option<(u32, u64)>, Malformed> {
    if lane == RecordKind::OtlpLogs {
        let Some(body) = messages(record, 5).next() else { return Ok(None) };
        return Ok(messages(body?, 1).next().transpose()?.and_then(find_id));
    }
    for attribute in messages(record, 9) {
        let attribute = attribute?;
        if messages(attribute, 1).next().transpose()? == Some(b"load.id") {
            let Some(value) = messages(attribute, 2).next() else { return Ok(None) };
            return Ok(messages(value?, 1).next().transpose()?.and_then(find_id));
        }
    }
    Ok(None)
}
