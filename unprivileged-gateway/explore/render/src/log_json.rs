//! Describes a WAL in the types of the HTTP API.
//!
//! A running gateway and `gateway wal` on a stopped one both use this code, so their output is the same. The quarantine
//! is listed newest first. A running gateway caches its totals ([`Summary`]); for a stopped one the whole quarantine is
//! read.

use crate::frame_json::{self, DecodedItem, Payload};
use api::{
    ExportResponse, ExportedFrame, QuarantineItem, QuarantineItemResponse, QuarantineResponse, Segment,
    UnreadableRange, VerifiedSegment, VerifiedWal, WalBacklog, WalDestination, WalStats,
};
use frames::quarantine::{self, Summary, frames, quarantine_start};
use serde_json::Value;
use std::io::{self, Write};
use wal::inspect::{DestinationView, Entry, Found, HeaderCondition, LocatedRecord, LogView, SegmentInfo, Unreadable};
use wal::{DestinationId, Frame, OnRemove, QUARANTINE, StateFound};

/// The maximum number of segments listed per WAL. The newest are listed, and all are counted.
pub const SEGMENTS_SHOWN_MAX: usize = 1_000;
/// The maximum length of the error text and of the labels in a row of the quarantine list.
const ROW_TEXT_BYTES_MAX: usize = 1_024;
/// A quarantined item larger than this is shown as base64 instead of being decoded.
pub const DECODED_BYTES_MAX: usize = 1 << 20;
/// An item is also shown as base64 if its JSON would take more memory than this.
const TREE_BYTES_MAX: usize = 32 << 20;
/// The payload size of one page of an export. A page has at least one frame.
pub const PAGE_BYTES: usize = 1 << 20;

fn ms(ns: u64) -> u64 {
    ns / 1_000_000
}

/// Describes the size, segments and destinations of a WAL. `configured` returns whether a destination is in the
/// configuration, if that is known.
pub fn stats(view: &LogView, now_ns: u64, configured: &dyn Fn(&DestinationId) -> Option<bool>) -> WalStats {
    let segments: Vec<&SegmentInfo> = view.segments().collect();
    let shown = &segments[segments.len().saturating_sub(SEGMENTS_SHOWN_MAX)..];
    let destination = |d: DestinationView| WalDestination {
        destination: d.id.to_string(),
        configured: configured(&d.id),
        registered_ms: ms(d.registered_at),
        on_remove: match d.on_remove {
            OnRemove::Keep => "keep".into(),
            OnRemove::Discard => "discard".into(),
        },
        next_seq: d.cursor.seq,
        waiting: WalBacklog {
            records: d.waiting.items,
            bytes: d.waiting.bytes,
            oldest_ms: d.waiting.oldest_appended_at.map(ms),
            oldest_age_s: d.waiting.oldest_appended_at.map(|at| now_ns.saturating_sub(at) as f64 / 1e9),
        },
    };
    WalStats {
        name: view.name.clone(),
        bytes: segments.iter().map(|s| s.bytes).sum(),
        segments: segments.len(),
        records_ever: view.items,
        next_seq: view.next_seq,
        oldest_seq: segments.first().map_or(view.next_seq, |s| s.first_seq),
        state: state(view.state).into(),
        closed: view.frozen.clone(),
        left_over: view.stale_segments.clone(),
        files: shown.iter().map(|s| segment(s)).collect(),
        destinations: view.destinations().into_iter().map(destination).collect(),
        ..WalStats::default()
    }
}

fn state(found: StateFound) -> &'static str {
    match found {
        StateFound::Empty => "empty",
        StateFound::Whole => "whole",
        StateFound::PartlyDamaged => "hurt",
        StateFound::Lost => "lost",
    }
}

fn segment(s: &SegmentInfo) -> Segment {
    Segment {
        file: s.file.clone(),
        bytes: s.bytes,
        end: s.end,
        synced: s.synced,
        cover: match s.cover {
            HeaderCondition::Whole => "whole".into(),
            HeaderCondition::Lost => "lost".into(),
            HeaderCondition::Unknown => "unknown".into(),
            HeaderCondition::Later => "later".into(),
        },
        epoch: s.epoch.map(frame_json::epoch),
        first_seq: s.first_seq,
        first_ms: ms(s.first_time),
        records_before: s.items_before,
    }
}

/// Reads every record of a WAL and describes the result.
pub fn verify(view: &LogView) -> VerifiedWal {
    let v = view.verify();
    let shown = &v.segments[v.segments.len().saturating_sub(SEGMENTS_SHOWN_MAX)..];
    let file = |s: &wal::inspect::SegmentCheck| VerifiedSegment {
        segment: segment(&s.info),
        frames: s.frames,
        records: s.items,
        unreadable_bytes: s.unreadable_bytes,
    };
    VerifiedWal {
        name: view.name.clone(),
        ok: v.is_whole(),
        segments: v.segments.len(),
        frames: v.frames,
        records: v.items,
        payload_bytes: v.payload_bytes,
        state_records: v.state_records,
        unknown_records: v.unknown_records,
        repeated_frames: v.repeated,
        first_seq: v.seqs.map(|(first, _)| first),
        last_seq: v.seqs.map(|(_, last)| last),
        first_ms: v.times.map(|(first, _)| ms(first)),
        last_ms: v.times.map(|(_, last)| ms(last)),
        lost_records: v.lost_items,
        damaged_bytes: v.damaged_bytes,
        torn_bytes: v.torn_bytes,
        stretches_found: v.stretches_found,
        stretches: v.stretches.iter().map(|u| unreadable(&view.name, u)).collect(),
        files: shown.iter().map(file).collect(),
    }
}

/// Returns a stored frame as it may be shown, or why it may not.
pub type Prepare<'a> = &'a dyn Fn(&Frame) -> io::Result<Frame>;

/// Describes an unreadable byte range.
pub fn unreadable(log: &str, u: &Unreadable) -> UnreadableRange {
    let file = format!("{log}/{}", u.file);
    UnreadableRange { file, from: u.from, to: u.to, was_synced: u.was_synced, why: u.why.clone() }
}

/// Lists up to `limit` quarantined items older than `before`, newest first. It updates `summary`.
pub fn quarantine_list(
    view: &LogView,
    summary: &mut Summary,
    limit: usize,
    before: Option<u64>,
    prepare: Prepare<'_>,
) -> io::Result<QuarantineResponse> {
    summary.update(view)?;
    let start = quarantine_start(view);
    let mut end = before.unwrap_or(u64::MAX).min(view.next_seq);
    let mut rows = Vec::new();
    let mut width = limit as u64;
    // Sequence numbers are mostly consecutive, so a range of the wanted length usually suffices.
    while rows.len() < limit && end > start {
        let from = end.saturating_sub(width).max(start);
        let mut older = Vec::new();
        for frame in quarantine::frames_between(view, from, end) {
            let frame = frame?;
            if !summary.is_handled(&frame) {
                older.extend(row(&frame, summary, prepare));
            }
        }
        older.reverse();
        rows.append(&mut older);
        end = from;
        width = width.saturating_mul(2);
    }
    rows.truncate(limit);
    let total = summary.total();
    Ok(QuarantineResponse {
        total: total.pieces,
        bytes: total.bytes,
        records: total.records,
        items: rows,
        nodes: Vec::new(),
    })
}

fn row(frame: &Frame, summary: &Summary, prepare: Prepare<'_>) -> Option<QuarantineItem> {
    let (stored, bytes) = quarantine::open(&frame.payload)?;
    let header = match prepare(frame) {
        Ok(prepared) => quarantine::open(&prepared.payload)?.0,
        Err(error) => quarantine::Header { text: error.to_string(), labels: String::new(), ..stored },
    };
    let header = summary.markers().renamed(frame.seq, header);
    Some(describe(frame.seq, &header, bytes.len() as u64, ROW_TEXT_BYTES_MAX))
}

fn describe(id: u64, h: &quarantine::Header, bytes: u64, text_max: usize) -> QuarantineItem {
    let truncated = |text: &str| text[..text.floor_char_boundary(text_max)].to_owned();
    QuarantineItem {
        id,
        at_ms: ms(h.at),
        destination: h.destination.clone(),
        signal: h.signal.clone(),
        node: h.node.clone(),
        seq: h.seq,
        reason: h.reason.clone(),
        text: truncated(&h.text),
        labels: truncated(&h.labels),
        records: h.items,
        format: h.format.clone(),
        bytes,
    }
}

/// Describes a quarantined item with its payload, or returns `None` if it does not exist. It updates `summary`.
pub fn quarantine_show(
    view: &LogView,
    summary: &mut Summary,
    id: u64,
    prepare: Prepare<'_>,
) -> io::Result<Option<QuarantineItemResponse>> {
    summary.update(view)?;
    let frame = frames(view, id.max(quarantine_start(view))).next().transpose()?;
    let frame = frame.filter(|frame| frame.seq == id && !summary.is_handled(frame));
    Ok(frame.as_ref().map(prepare).transpose()?.and_then(|frame| show(frame, summary)))
}

fn show(frame: Frame, summary: &Summary) -> Option<QuarantineItemResponse> {
    let id = frame.seq;
    let frame = frame_json::exported(QUARANTINE, frame);
    let fits = |item: &DecodedItem| serde_json::to_writer(TreeSize::default(), &item.payload).is_ok();
    let decode = |limit| frame_json::quarantined(&frame, limit);
    let mut item = decode(DECODED_BYTES_MAX).filter(fits).or_else(|| decode(0))?;
    item.header = summary.markers().renamed(id, item.header);
    let QuarantineItemResponse { item, payload } = with_payload(&item);
    Some(QuarantineItemResponse { item, payload: serde_json::to_value(payload).ok()? })
}

/// Estimates the size of the [`Value`] of the JSON that is written to it, and fails beyond [`TREE_BYTES_MAX`].
#[derive(Default)]
struct TreeSize {
    bytes: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl Write for TreeSize {
    fn write(&mut self, json: &[u8]) -> io::Result<usize> {
        for byte in json {
            self.is_in_string ^= *byte == b'"' && !self.is_escaped;
            self.is_escaped = *byte == b'\\' && !self.is_escaped;
            self.bytes += match byte {
                // An object allocates a node for eleven entries.
                b'{' if !self.is_in_string => 11 * size_of::<(String, Value)>(),
                b',' if !self.is_in_string => size_of::<Value>(),
                _ => 1,
            };
        }
        if self.bytes > TREE_BYTES_MAX { Err(io::ErrorKind::OutOfMemory.into()) } else { Ok(json.len()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Describes a quarantined item with its payload, which is decoded while it is written.
pub fn with_payload(item: &DecodedItem) -> QuarantineItemResponse<&Payload> {
    QuarantineItemResponse { item: describe(item.id, &item.header, item.bytes, usize::MAX), payload: &item.payload }
}

/// Returns the frames of a WAL from `from` on as they may be exported, and the ranges that cannot be. `summary` is
/// that of the quarantine, whose resolved items are omitted.
pub fn export<'a>(
    view: &'a LogView,
    from: u64,
    prepare: Prepare<'a>,
    summary: Option<&'a Summary>,
) -> impl Iterator<Item = Result<ExportedFrame, UnreadableRange>> + 'a {
    let from = if view.name == QUARANTINE { quarantine_start(view).max(from) } else { from };
    view.walk(from).filter_map(move |found| match found {
        Found::Unreadable(range) => Some(Err(unreadable(&view.name, &range))),
        Found::Record(LocatedRecord { entry: Entry::Frame(frame), .. }) => {
            let is_resolved = summary.is_some_and(|summary| summary.is_handled(&frame));
            (!is_resolved).then(|| exported(&view.name, &frame, prepare))
        }
        Found::Record(_) => None,
    })
}

fn exported(log: &str, frame: &Frame, prepare: Prepare<'_>) -> Result<ExportedFrame, UnreadableRange> {
    match prepare(frame) {
        Ok(prepared) => Ok(frame_json::exported(log, prepared)),
        Err(error) => Err(UnreadableRange {
            file: format!("{log} frames"),
            from: frame.seq,
            to: frame.seq + 1,
            was_synced: true,
            why: error.to_string(),
        }),
    }
}

/// Returns one page of an [`export`]: at least one frame, and about `space` bytes. `next` is null on the last page.
pub fn export_page(
    export: impl Iterator<Item = Result<ExportedFrame, UnreadableRange>>,
    mut space: usize,
) -> ExportResponse {
    let mut page = ExportResponse::default();
    for found in export {
        match found {
            Ok(frame) if space == 0 => {
                page.next = Some(frame.seq);
                break;
            }
            Ok(frame) => {
                space = space.saturating_sub(frame.payload.len().max(1));
                page.frames.push(frame);
            }
            Err(range) if page.unreadable.len() < wal::inspect::RANGES_MAX => page.unreadable.push(range),
            Err(_) => {}
        }
    }
    page
}
