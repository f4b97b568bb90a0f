//! Converts the payload of a frame to JSON.
//!
//! A payload that cannot be decoded is shown as base64 with the error. A [`Payload`] holds the checked bytes and
//! decodes them in parts while it is serialised, so writing one takes little more memory than its frame.

mod loki;
mod otlp;
mod records;
mod series;

use api::{Epoch, ExportedFrame};
use bytes::Bytes;
use frames::quarantine::ItemFormat;
use frames::{frame_codec, quarantine};
use model::attributes;
use model::envelope::{self, FrameKind};
use model::hex;
use model::signal::Signal;
use serde::Serialize;
use std::collections::BTreeMap;
use wal::{Codec, Frame, FrameOrigin, PAYLOAD_BYTES_MAX};

pub(crate) fn epoch(epoch: wal::Epoch) -> Epoch {
    Epoch { counter: epoch.counter, random: format!("{:016x}", epoch.random) }
}

pub fn exported(log: &str, frame: Frame) -> ExportedFrame {
    ExportedFrame {
        log: log.to_owned(),
        seq: frame.seq,
        epoch: epoch(frame.epoch),
        appended_at: frame.appended_at,
        items: frame.items,
        hops: frame.hops,
        origin: frame.origin.as_ref().map(origin),
        done: frame.done,
        lz4: frame.codec == Codec::Lz4,
        raw_len: frame.raw_len,
        payload: frame.payload,
    }
}

/// Returns the decompressed payload, or an error message.
fn raw(frame: &ExportedFrame) -> Result<Bytes, String> {
    let codec = if frame.lz4 { Codec::Lz4 } else { Codec::Raw };
    frame_codec::payload(codec, frame.raw_len, &frame.payload).map_err(|e| e.to_string())
}

/// Decodes the frame into one line of an export.
pub fn line(frame: &ExportedFrame) -> Line<'_> {
    let contents = match raw(frame) {
        Ok(raw) => Contents::open(&raw, usize::MAX),
        Err(problem) => Contents::undecodable(&frame.payload, problem),
    };
    let (signal, shard) = wal::split_shard_name(&frame.log);
    Line {
        signal,
        shard: (shard > 0).then_some(shard),
        seq: frame.seq,
        epoch: &frame.epoch,
        appended_at: frame.appended_at.to_string(),
        items: frame.items,
        hops: frame.hops,
        origin: frame.origin.as_deref(),
        done: &frame.done,
        contents,
    }
}

/// Decodes the frame for a quarantine export. Returns `None` if it is not a quarantined item.
pub fn quarantined(frame: &ExportedFrame, limit: usize) -> Option<DecodedItem> {
    let raw = raw(frame).ok()?;
    let (header, bytes) = quarantine::open(&raw)?;
    Some(DecodedItem {
        id: frame.seq,
        bytes: bytes.len() as u64,
        payload: quarantined_payload(&header, &raw.slice_ref(bytes), limit),
        header,
    })
}

/// One line of `gateway wal export`.
#[derive(Serialize)]
pub struct Line<'a> {
    signal: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    shard: Option<usize>,
    seq: u64,
    epoch: &'a Epoch,
    appended_at: String,
    items: u32,
    hops: u8,
    origin: Option<&'a str>,
    done: &'a [String],
    #[serde(flatten)]
    contents: Contents,
}

pub struct DecodedItem {
    /// The item's sequence number in the quarantine WAL.
    pub id: u64,
    pub header: quarantine::Header,
    /// The size of the payload.
    pub bytes: u64,
    pub payload: Payload,
}

/// The envelope and payload of a frame.
#[derive(Serialize)]
pub struct Contents {
    kind: Option<&'static str>,
    #[serde(rename = "sidecar")]
    intake_meta: Option<MetadataJson>,
    payload: Payload,
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
}

#[derive(Serialize)]
struct MetadataJson {
    received_at: String,
    peer: String,
    /// Series that came by remote write have the digest of their request, in hexadecimal.
    #[serde(skip_serializing_if = "Option::is_none")]
    digest: Option<String>,
    enrichment: BTreeMap<String, String>,
    /// The attribute sets that are added to the request's resources on delivery.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    resources: Vec<BTreeMap<String, String>>,
}

/// The payload of a frame, decoded if its format is known.
#[derive(Serialize)]
#[serde(tag = "encoding", content = "value", rename_all = "lowercase")]
pub enum Payload {
    /// An OTLP request, as OTLP/JSON.
    Otlp(otlp::Otlp),
    /// One scrape, or one request of remote write.
    Series(#[serde(serialize_with = "series::write")] Bytes),
    Loki(loki::Push),
    /// Log records that come from no file, with their labels.
    Records(records::Records),
    Text(String),
    Frame(Box<Contents>),
    Base64(#[serde(serialize_with = "api::write_base64")] Bytes),
}

impl Contents {
    /// Payloads of more than `limit` bytes are not decoded.
    fn open(raw: &Bytes, limit: usize) -> Contents {
        let (kind, intake_meta, decoded) = match envelope::decode(raw) {
            Ok(opened) => opened,
            Err(e) => return Contents::undecodable(raw, e.to_string()),
        };
        let decoded = raw.slice_ref(decoded);
        let signal = match kind {
            FrameKind::OtlpLogs => Some(Signal::Logs),
            FrameKind::OtlpTraces => Some(Signal::Traces),
            FrameKind::OtlpMetrics => Some(Signal::Metrics),
            FrameKind::LogChunk
            | FrameKind::LogRecords
            | FrameKind::Series
            | FrameKind::Pprof
            | FrameKind::Quarantined
            | FrameKind::Derived
            | FrameKind::PyroscopeIngest => None,
        };
        let opened = match kind {
            _ if decoded.len() > limit => None,
            FrameKind::Series => Some(series(&decoded)),
            FrameKind::LogRecords => records::Records::new(&intake_meta, &decoded).map(|it| it.map(Payload::Records)),
            _ => signal.map(|signal| otlp(signal, &decoded)),
        };
        let (payload, problem) = match opened {
            Some(Ok(payload)) => (payload, None),
            Some(Err(problem)) => (Payload::Base64(decoded), Some(problem)),
            None => (Payload::Base64(decoded), None),
        };
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        let intake_meta = MetadataJson {
            resources: intake_meta.resources.sets().map(|set| attributes::pairs(set).map(owned).collect()).collect(),
            received_at: intake_meta.received_at.to_string(),
            peer: intake_meta.peer,
            digest: intake_meta.digest.map(|digest| format!("{:032x}", u128::from_be_bytes(digest))),
            enrichment: intake_meta.enrichment.into_iter().collect(),
        };
        Contents { kind: Some(name(kind)), intake_meta: Some(intake_meta), payload, problem }
    }

    fn undecodable(stored: &Bytes, problem: String) -> Contents {
        Contents { kind: None, intake_meta: None, payload: Payload::Base64(stored.clone()), problem: Some(problem) }
    }
}

fn name(kind: FrameKind) -> &'static str {
    match kind {
        FrameKind::OtlpLogs => "otlp_logs",
        FrameKind::OtlpTraces => "otlp_traces",
        FrameKind::OtlpMetrics => "otlp_metrics",
        FrameKind::LogChunk => "log_chunk",
        FrameKind::LogRecords => "log_records",
        FrameKind::Series => "series",
        FrameKind::Pprof => "pprof",
        FrameKind::Quarantined => "quarantined",
        FrameKind::PyroscopeIngest => "ingest",
        FrameKind::Derived => "derived",
    }
}

fn otlp(signal: Signal, bytes: &Bytes) -> Result<Payload, String> {
    otlp::Otlp::new(signal, bytes.clone()).map(Payload::Otlp)
}

fn series(bytes: &Bytes) -> Result<Payload, String> {
    metrics::series::parts(bytes).try_for_each(|part| part.map(drop)).map_err(|e| e.to_string())?;
    Ok(Payload::Series(bytes.clone()))
}

/// Decodes the payload of a quarantined item according to its format, or falls back to base64.
fn quarantined_payload(header: &quarantine::Header, bytes: &Bytes, limit: usize) -> Payload {
    let undecoded = || Payload::Base64(bytes.clone());
    if bytes.len() > limit {
        return undecoded();
    }
    let signal = Signal::ALL.into_iter().find(|s| s.name() == header.signal);
    let Some(format) = ItemFormat::from_name(&header.format) else { return undecoded() };
    match format {
        ItemFormat::Line | ItemFormat::Message => match std::str::from_utf8(bytes) {
            Ok(text) => Payload::Text(text.to_owned()),
            Err(_) => undecoded(),
        },
        ItemFormat::Otlp => signal.and_then(|signal| otlp(signal, bytes).ok()).unwrap_or_else(undecoded),
        ItemFormat::Loki => decompress(bytes, limit).and_then(loki::Push::new).map_or_else(undecoded, Payload::Loki),
        ItemFormat::RemoteWrite => {
            decompress(bytes, limit).and_then(|raw| series(&raw.into()).ok()).unwrap_or_else(undecoded)
        }
        ItemFormat::Series => series(bytes).unwrap_or_else(|_| undecoded()),
        ItemFormat::Frame => Payload::Frame(Box::new(Contents::open(bytes, limit))),
        ItemFormat::Pprof | ItemFormat::Pyroscope => undecoded(),
    }
}

/// Returns `None` if the body is not a snappy block of at most `limit` bytes.
fn decompress(body: &[u8], limit: usize) -> Option<Vec<u8>> {
    let fits = snap::raw::decompress_len(body).ok()? <= limit.min(PAYLOAD_BYTES_MAX);
    fits.then(|| snap::raw::Decoder::new().decompress_vec(body).ok())?
}

/// Returns `hop NODE/EPOCH/SEQ`, `file ID.GENERATION@OFFSET+LENGTH`, `stack START/SEQ` or `journal ID/SEQ`.
fn origin(origin: &FrameOrigin) -> String {
    match origin {
        FrameOrigin::Gateway { node, epoch, seq } => {
            format!("hop {node}/{}-{:016x}/{seq}", epoch.counter, epoch.random)
        }
        FrameOrigin::LogBytes { file, offset, len } => {
            format!("file {}.{}@{offset}+{len}", hex::encode(file.id), file.generation)
        }
        FrameOrigin::Stack { start, seq } => format!("stack {}/{seq}", hex::encode(start)),
        FrameOrigin::Journal { journal, seq, .. } => format!("journal {}/{seq}", hex::encode(journal)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metrics::series::SeriesWriter;
    use model::envelope::IntakeMetadata;
    use serde_json::json;

    #[test]
    fn a_scrape_is_shown_as_series_and_damage_as_bytes_with_the_error() {
        let mut writer = SeriesWriter::new(&[("job", "host")]);
        writer.sample("node_load1", &[], 0.5, 7);
        writer.sample("gone", &[], f64::NAN, 7);
        let mut decoded = envelope::header(FrameKind::Series, &IntakeMetadata::default());
        decoded.extend(writer.finish());
        let shown = serde_json::to_value(Contents::open(&Bytes::from(decoded.clone()), usize::MAX)).unwrap();
        let labels = |name: &str| json!({ "__name__": name, "job": "host" });
        assert_eq!((&shown["kind"], &shown["payload"]["encoding"]), (&json!("series"), &json!("series")));
        let series = [("node_load1", json!(0.5)), ("gone", json!(null))];
        let series = series.map(|(name, value)| json!({ "labels": labels(name), "samples": [[7, value]] }));
        assert_eq!(shown["payload"]["value"], json!(series));
        decoded.pop();
        let shown = serde_json::to_value(Contents::open(&Bytes::from(decoded), usize::MAX)).unwrap();
        assert_eq!(shown["payload"]["encoding"], "base64");
        assert!(shown["problem"].as_str().is_some_and(|problem| problem.contains("remote-write")), "{shown}");
    }

    #[test]
    fn a_compressed_remote_write_request_is_shown_as_series_within_the_limit() {
        let mut writer = SeriesWriter::new(&[("job", &"x".repeat(1_000))]);
        writer.sample("up", &[], 1.0, 7);
        let body = Bytes::from(snap::raw::Encoder::new().compress_vec(&writer.finish()).unwrap());
        let header = json!({
            "destination": "remote_write/a", "signal": "metrics", "seq": 1, "reason": "refused", "text": "",
            "labels": "", "items": 1, "format": "remote_write", "at": 0,
        });
        let header = serde_json::from_value(header).unwrap();
        let shown = |limit| serde_json::to_value(quarantined_payload(&header, &body, limit)).unwrap();
        assert_eq!(shown(2_000)["value"][0]["samples"], json!([[7, 1.0]]));
        assert_eq!(shown(500)["encoding"], "base64");
    }
}
