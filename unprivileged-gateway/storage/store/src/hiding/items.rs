//! Applies the stages that a quarantined item lacks to its payload, and to what its header repeats of it.

use super::{CannotHide, edit, edited};
use crate::frame_codec::{self, DecodedFrame};
use crate::marks::union;
use crate::process::Stages;
use crate::quarantine::{Header, ItemFormat};
use bytes::Bytes;
use model::envelope::{FrameKind, IntakeMetadata};
use model::signal::Signal;
use process::StagePipeline;
use wal::{Codec, Frame};

/// It replaces the backend's response, which may quote the record.
const HIDDEN_TEXT: &str = "(hidden, because a later stage has changed these records)";

/// Like [`hide_item`], for a frame of the quarantine's WAL.
pub(super) fn hide_frame(stages: &Stages, frame: &Frame) -> Result<Option<Frame>, CannotHide> {
    let payload = frame_codec::raw_payload(frame);
    let Some((header, bytes)) = frames::quarantine::open(&payload) else { return Ok(None) };
    let Some((header, bytes)) = hide_item(stages, &header, &payload.slice_ref(bytes))? else { return Ok(None) };

    let head = frames::quarantine::head(&header).map_err(|_| unreadable(&header))?;
    let payload = Bytes::from([&head[..], &bytes].concat());
    Ok(Some(Frame { codec: Codec::Raw, raw_len: payload.len() as u32, payload, ..frame.clone() }))
}

fn unreadable(header: &Header) -> CannotHide {
    CannotHide::Item(header.format.clone())
}

/// Returns the item as it may leave the gateway, or `None` if that is how it is stored.
pub(crate) fn hide_item(stages: &Stages, old: &Header, bytes: &Bytes) -> Result<Option<(Header, Bytes)>, CannotHide> {
    let Some(signal) = Signal::ALL.into_iter().find(|signal| signal.name() == old.signal) else { return Ok(None) };
    let current = stages.hiding.marks.of(signal);
    if current.is_empty() {
        return Ok(None);
    }

    let format = ItemFormat::from_name(&old.format);
    let mut header = Header { covers_edges: true, ..old.clone() };
    let passed = old.hidden.as_deref().filter(|_| old.covers_edges).unwrap_or_default();
    let new_bytes = if format == Some(ItemFormat::Frame) {
        // A whole frame may be quarantined before it has passed the stages, so only its own mark counts.
        let decoded = frame_codec::decode(bytes).map_err(|_| unreadable(old))?;
        let passed = decoded.intake_meta.hidden.as_deref().unwrap_or_default();
        edited(stages, signal, passed, &decoded)?.map_or_else(|| bytes.clone(), |edited| edited.encode())
    } else if let Some(pipeline) = stages.hiding.for_request(signal, passed)? {
        if let Some(labels) = edit::stream_labels(&pipeline, &old.tenant, &old.labels) {
            header.labels = labels;
        }
        request(stages, &pipeline, signal, old, bytes)?
    } else {
        return Ok(None);
    };
    if new_bytes == *bytes && header.labels == old.labels {
        return Ok(None);
    }

    // A replay for Loki needs the labels of an item in OTLP. All others are only shown, and may be cut anywhere.
    if format != Some(ItemFormat::Otlp) || signal != Signal::Logs {
        header.labels.clear();
    }
    header.keeps_tenant |= format != Some(ItemFormat::Frame) || model::tenant::is_valid(&old.tenant);
    header.text = HIDDEN_TEXT.to_owned();
    header.hidden = Some(union(passed, current));
    Ok(Some((header, new_bytes)))
}

/// Edits an item that has the format of a backend.
fn request(
    stages: &Stages,
    pipeline: &StagePipeline,
    signal: Signal,
    header: &Header,
    bytes: &Bytes,
) -> Result<Bytes, CannotHide> {
    let intake_meta = IntakeMetadata { tenant: header.tenant.clone(), ..IntakeMetadata::default() };
    let as_frame = |kind, raw: &Bytes| {
        let decoded = DecodedFrame { kind, intake_meta: intake_meta.clone(), raw: raw.clone() };
        Ok(edit::frame(stages, pipeline, &decoded)?.raw)
    };

    match (ItemFormat::from_name(&header.format), signal) {
        (Some(ItemFormat::Loki), _) => edit::push(pipeline, &intake_meta, bytes).ok_or_else(|| unreadable(header)),
        (Some(ItemFormat::Otlp), Signal::Logs) => as_frame(FrameKind::OtlpLogs, bytes),
        (Some(ItemFormat::Otlp), Signal::Traces) => as_frame(FrameKind::OtlpTraces, bytes),
        (Some(ItemFormat::Otlp), _) => as_frame(FrameKind::OtlpMetrics, bytes),
        (Some(ItemFormat::Line), _) => as_frame(FrameKind::LogChunk, bytes),
        // No stage can read it, so all of it is hidden.
        (Some(ItemFormat::Message), _) => Ok(Bytes::new()),
        (Some(ItemFormat::Series), _) => as_frame(FrameKind::Series, bytes),
        (Some(ItemFormat::RemoteWrite), _) => {
            let series = Bytes::from(snap::raw::Decoder::new().decompress_vec(bytes).map_err(|_| unreadable(header))?);
            let edited = as_frame(FrameKind::Series, &series)?;
            if edited == series {
                return Ok(bytes.clone());
            }
            snap::raw::Encoder::new().compress_vec(&edited).map(Bytes::from).map_err(|_| unreadable(header))
        }
        (Some(ItemFormat::Frame | ItemFormat::Pprof | ItemFormat::Pyroscope) | None, _) => Err(unreadable(header)),
    }
}
