//! Encodes WAL records as requests, without I/O.
//!
//! The same records and configuration always give the same entries, whether for a retry, a part of a batch or a restart
//! after a crash. Only the grouping of streams into pushes depends on their rates.

mod loki;

pub(crate) use loki::LokiEncoders;

use crate::otlp::{REQUEST_BYTES, is_compressed_with};
use crate::push::{Content, Push};
use crate::pyroscope::Packer;
use crate::pyroscope_ingest;
use crate::series_as_otlp::{NO_OTLP_FORM, SeriesAsOtlp};
use bytes::Bytes;
use config::Compression;
use logs::chunk::FileLabels;
use logs::chunk::join::LineAssembler;
use logs::chunk::otlp::Requests;
use logs::loki::ResumePoint;
use logs::record::Line;
use metrics::translate::to_otlp::samples_in;
use model::attributes::{self, splice};
use model::envelope::{FrameKind, IntakeMetadata};
use model::labels::Labels;
use model::otlp;
use model::signal::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use store::QuarantineItem;
use store::frame_codec::{self, DecodedFrame};
use store::reader::file_lines::{Chunk, OTLP_LINE_BYTES, Place};
use telemetry::destination::NOT_OTLP;
use wal::{DestinationId, Frame};

/// The uncompressed size at which a round ends, however large the original request was.
const PUSH_BYTES: usize = 4 << 20;
/// The approximate size that encoding adds to a line of a file.
const LINE_OVERHEAD_BYTES: usize = 64;
/// The approximate size of a pod's attributes.
const POD_ATTRIBUTES_BYTES: usize = 512;

/// A part of a batch to send: a range of frames, and optionally only some of their streams.
#[derive(Clone, Debug)]
pub(super) struct Part {
    pub(super) frames: Range<usize>,
    pub(super) streams: Option<BTreeSet<String>>,
}

/// One round of a part. Its pushes hold different streams and may be sent concurrently, before the next round.
#[derive(Debug, Default)]
pub(super) struct PushBatch {
    pub(super) pushes: Vec<Push>,
    /// Records that can never be sent as they are.
    pub(super) rejected: Vec<QuarantineItem>,
    /// By how many the items that were read exceed the records of their frames. The pieces of a line are one item, and
    /// a data point may be several. It is counted where the frames are read, not from the pushes, so that an item which
    /// is lost in between shows.
    pub(super) surplus: i64,
    /// The number of truncated lines.
    pub(super) cut: u64,
    /// The numbers of records that the protocol cannot carry or that a rule drops, by rule.
    pub(super) dropped: BTreeMap<&'static str, u64>,
}

/// The progress of encoding a part. A part is encoded once, and only one round is in memory at a time.
pub(super) struct EncodePosition {
    part: Part,
    /// The index of the next frame. It is the end of the part once everything is encoded.
    at: usize,
    place: ResumePoint,
    /// The position within a request that is sent as OTLP. `place` is the one for Loki.
    resource: attributes::ResumePoint,
    /// The index of the next point, for series that are sent as OTLP.
    point: usize,
    /// The unfinished lines of files. `lines` is the position of the next line within a chunk.
    assembler: LineAssembler,
    lines: Option<Place>,
    /// Whether a part of the next frame has been encoded.
    is_within_frame: bool,
}

impl EncodePosition {
    /// `assembler` must have the state from just before the part's first frame.
    pub(super) fn new(part: Part, assembler: LineAssembler) -> EncodePosition {
        let (place, resource, point) = Default::default();
        EncodePosition {
            at: part.frames.start,
            place,
            resource,
            point,
            part,
            assembler,
            lines: None,
            is_within_frame: false,
        }
    }

    /// Returns the assembler with the lines that are unfinished at this position.
    pub(super) fn into_assembler(self) -> LineAssembler {
        self.assembler
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.at >= self.part.frames.end
    }

    /// Returns the frames that are left, if there are any, and advances past them.
    pub(super) fn take_rest(&mut self) -> Option<Range<usize>> {
        let end = self.part.frames.end;
        Some(std::mem::replace(&mut self.at, end)..end).filter(|rest| !rest.is_empty())
    }

    /// Advances to the next frame unless `more` of the current one remains.
    fn step(&mut self, more: bool) {
        self.is_within_frame = more;
        if !more {
            self.at += 1;
            self.lines = None;
            (self.place, self.resource, self.point) = Default::default();
        }
    }
}

/// The Loki streams of a tenant that are not encoded together with the others.
#[derive(Clone, Copy)]
pub(super) struct SpecialStreams<'a> {
    pub(super) tenant: &'a str,
    /// These streams are omitted.
    pub(super) deferred: &'a BTreeSet<String>,
    /// Whether a stream gets pushes of its own.
    pub(super) is_isolated: &'a dyn Fn(&str) -> bool,
}

impl SpecialStreams<'static> {
    /// Treats all streams of the destination's own tenant alike.
    pub(super) const NONE: Self = SpecialStreams { tenant: "", deferred: &BTreeSet::new(), is_isolated: &|_| false };
}

/// Selects the records for one destination, skipping those it already has.
#[derive(Clone, Copy)]
pub(super) struct RecipientFilter<'a> {
    pub(super) id: &'a DestinationId,
    pub(super) signal: Signal,
    pub(super) files: &'a FileLabels,
}

impl RecipientFilter<'_> {
    pub(super) fn malformed(self, frame: &Frame, why: &str) -> QuarantineItem {
        QuarantineItem::new(self.id, self.signal, frame.seq, "malformed", why, "frame")
            .with_payload(frame_codec::raw_payload(frame), u64::from(frame.items))
    }

    /// Reads frames that are not sent, because lines that begin in them may end in later frames.
    pub(super) fn skim(self, assembler: &mut LineAssembler, frames: &[Frame]) {
        for frame in frames.iter().filter(|f| !f.is_done(self.id)) {
            if let Some(chunk) = Chunk::open(frame) {
                chunk.read_open_lines(assembler);
            }
        }
    }

    /// Encodes the next round for OTLP, if any, by concatenating requests up to [`REQUEST_BYTES`].
    pub(super) fn otlp(
        self,
        mut series: Option<&mut SeriesAsOtlp>,
        compression: Compression,
        frames: &[Frame],
        position: &mut EncodePosition,
    ) -> Option<PushBatch> {
        if position.at >= position.part.frames.end {
            return None;
        }
        let mut out = PushBatch::default();
        let mut round_bytes = 0;
        // OTLP records and translated series are counted differently, so they never share a request.
        let mut open = [Content::Records, Content::TranslatedSeries].map(|content| Joined::new(self.kind(), content));
        while position.at < position.part.frames.end && round_bytes < PUSH_BYTES {
            let frame = &frames[position.at];
            let mut parts = Vec::new();
            let [records, translated] = &mut open;
            if let Some(series) = &mut series {
                series.begin_record(frame.seq);
            }
            let decoded = (!frame.is_done(self.id)).then(|| frame_codec::open(frame));
            let is_unchanged = matches!(&decoded, Some(Ok(decoded)) if decoded.intake_meta.resources.is_empty());
            let original = frame.original.clone().filter(|body| is_unchanged && is_compressed_with(compression, body));
            let (more, joined) = match (decoded, series.as_deref_mut()) {
                (None, series) => {
                    if let Some(series) = series {
                        series.skip(std::slice::from_ref(frame));
                    }
                    (false, records)
                }
                (Some(Ok(decoded)), Some(series)) if decoded.kind == FrameKind::Series => {
                    (self.translated(series, frame, &decoded, position, &mut parts, &mut out), translated)
                }
                (Some(decoded), _) => (self.requests(frame, decoded, position, &mut parts, &mut out), records),
            };
            // A frame that `process` has emptied has nothing to send.
            parts.retain(|(body, _)| !body.is_empty());
            // The lines that the frame's time has closed come first. Only the last part is the sender's request.
            let own = parts.len().checked_sub(1).filter(|_| !more);
            for (at, (body, items)) in parts.into_iter().enumerate() {
                round_bytes += body.len();
                match original.clone().filter(|_| own == Some(at)) {
                    Some(original) => out.pushes.extend(joined.add_alone(body, original, items, frame.seq)),
                    None => out.pushes.extend(joined.add(body, items, frame.seq)),
                }
            }
            position.step(more);
        }
        out.pushes.extend(open.iter_mut().filter_map(Joined::take));
        Some(out)
    }

    /// Translates a frame of series into its next request. Returns `true` if more of the frame remains.
    fn translated(
        self,
        series: &mut SeriesAsOtlp,
        frame: &Frame,
        decoded: &DecodedFrame,
        position: &mut EncodePosition,
        parts: &mut Vec<(Bytes, u64)>,
        out: &mut PushBatch,
    ) -> bool {
        let round = match series.round(&decoded.intake_meta, &decoded.raw, position.point) {
            Ok(round) => round,
            Err(error) => {
                out.rejected.push(self.malformed(frame, &error.to_string()));
                return false;
            }
        };
        // `target_info` becomes attributes, and a histogram may gain a bucket.
        out.surplus += (samples_in(&round.request) + u64::from(round.unfit)) as i64;
        out.surplus -= if round.next.is_none() { frame.items.into() } else { 0 };
        if round.unfit > 0 {
            *out.dropped.entry(NO_OTLP_FORM).or_default() += u64::from(round.unfit);
        }
        // The push counts its samples itself.
        parts.push((round.request.into(), 0));
        position.point = round.next.unwrap_or_default();
        round.next.is_some()
    }

    /// Encodes one frame as requests. Returns `true` if more of the frame remains.
    fn requests(
        self,
        frame: &Frame,
        decoded: Result<DecodedFrame, model::Malformed>,
        position: &mut EncodePosition,
        parts: &mut Vec<(Bytes, u64)>,
        out: &mut PushBatch,
    ) -> bool {
        match decoded {
            Ok(DecodedFrame { kind: FrameKind::OtlpLogs | FrameKind::LogChunk | FrameKind::LogRecords, .. })
                if self.signal == Signal::Logs => {}
            Ok(DecodedFrame { kind: FrameKind::Series, .. }) => {
                *out.dropped.entry(NOT_OTLP).or_default() += u64::from(frame.items);
                return false;
            }
            Ok(DecodedFrame { intake_meta, raw, .. }) => {
                return self.with_pod_attributes(frame, &intake_meta, &raw, position, parts, out);
            }
            Err(e) => {
                out.rejected.push(self.malformed(frame, &e.to_string()));
                return false;
            }
        };
        let chunk = match Chunk::read(frame) {
            Ok(chunk) => chunk,
            Err(e) => {
                out.rejected.push(self.malformed(frame, &e.to_string()));
                return false;
            }
        };
        let mut builder = Requests::default();
        let mut bytes = 0;
        let mut cut = 0;
        let mut lines = 0;
        let mut take = |line: Line<'_>| {
            lines += 1;
            cut += u64::from(line.cut || line.text.len() > OTLP_LINE_BYTES);
            let full = builder.add(&line, self.files, OTLP_LINE_BYTES, REQUEST_BYTES);
            bytes += line.text.len() + line.metadata.as_bytes().len() + LINE_OVERHEAD_BYTES;
            parts.extend(full.map(|r| (r.body.into(), u64::from(r.items))));
            bytes < PUSH_BYTES
        };
        let more = chunk.walk(&mut position.assembler, &mut position.lines, &mut take);
        parts.extend(builder.finish(self.files).map(|r| (r.body.into(), u64::from(r.items))));
        out.cut += cut;
        out.surplus += lines - if chunk.has_lines() && !more { frame.items.into() } else { 0 };
        match chunk.otlp().filter(|_| !more) {
            Some(raw) => self.with_pod_attributes(frame, &chunk.decoded.intake_meta, raw, position, parts, out),
            None => more,
        }
    }

    /// Adds pod attributes to a request, and splits it if it becomes too large. Returns `true` if more of it remains.
    fn with_pod_attributes(
        self,
        frame: &Frame,
        intake_meta: &IntakeMetadata,
        raw: &Bytes,
        position: &mut EncodePosition,
        parts: &mut Vec<(Bytes, u64)>,
        out: &mut PushBatch,
    ) -> bool {
        if intake_meta.resources.is_empty() {
            parts.push((raw.clone(), u64::from(frame.items)));
            return false;
        }
        let mut place = Some(position.resource);
        let mut round_bytes = 0;
        while let Some(from) = place.filter(|_| round_bytes < PUSH_BYTES) {
            let mut body = Vec::with_capacity(raw.len().min(REQUEST_BYTES) + POD_ATTRIBUTES_BYTES);
            match splice(raw, &intake_meta.resources, from, REQUEST_BYTES, &mut body) {
                Ok(next) => place = next,
                Err(fault) => {
                    out.rejected.push(self.malformed(frame, fault.text()));
                    return false;
                }
            }
            round_bytes += body.len();
            let whole = from == attributes::ResumePoint::default() && place.is_none();
            let items =
                if whole { frame.items } else { otlp::check(self.kind(), &body).map_or(0, |counts| counts.items) };
            parts.push((body.into(), u64::from(items)));
        }
        position.resource = place.unwrap_or_default();
        place.is_some()
    }

    fn kind(self) -> otlp::RequestKind {
        match self.signal {
            Signal::Traces => otlp::RequestKind::Traces,
            Signal::Metrics => otlp::RequestKind::Metrics,
            Signal::Logs | Signal::Profiles => otlp::RequestKind::Logs,
        }
    }

    /// Encodes the next profile for OTLP, if any. Each has its own dictionary and therefore its own push.
    pub(super) fn otlp_profiles(self, frames: &[Frame], position: &mut EncodePosition) -> Option<PushBatch> {
        let frame = frames[..position.part.frames.end].get(position.at)?;
        position.at += 1;
        let mut out = PushBatch::default();
        if frame.is_done(self.id) {
            return Some(out);
        }
        let converted = frame_codec::open(frame).map_err(|e| e.to_string()).and_then(|decoded| match decoded.kind {
            FrameKind::Pprof => {
                let labels = &decoded.intake_meta.enrichment;
                let body = store::profiles::to_otlp(labels, &decoded.raw).map_err(|e| e.to_string())?;
                Ok((body, Labels::new(labels.iter().map(|(name, value)| (&name[..], &value[..]))).to_string()))
            }
            _ => Err("profiles pushed to /ingest can only be sent to `send.pyroscope` destinations".to_owned()),
        });
        match converted {
            Ok((body, labels)) => {
                let bytes = body.len();
                out.pushes.push(Push::profile(body, bytes, labels, frame));
            }
            Err(why) => out.rejected.push(self.malformed(frame, &why)),
        }
        Some(out)
    }

    /// Encodes all remaining profiles for Pyroscope, each as its own push. Returns `None` if there are none.
    ///
    /// Pyroscope stores the valid profiles of a push even when it rejects the push, so a retry would duplicate them.
    pub(super) fn pyroscope(self, to: &Packer, frames: &[Frame], position: &mut EncodePosition) -> Option<PushBatch> {
        let mut out = PushBatch::default();
        for frame in frames[position.take_rest()?].iter().filter(|frame| !frame.is_done(self.id)) {
            let items = u64::from(frame.items);
            let DecodedFrame { intake_meta, raw, .. } = match frame_codec::open(frame) {
                Ok(decoded) if decoded.kind == FrameKind::Pprof => decoded,
                Ok(DecodedFrame { kind: FrameKind::PyroscopeIngest, intake_meta, raw }) => {
                    let body = pyroscope_ingest::encode(&intake_meta.enrichment, &raw);
                    let application = pyroscope_ingest::application(&intake_meta.enrichment).unwrap_or_default();
                    out.pushes.push(Push::profile(body, raw.len(), application, frame));
                    continue;
                }
                Ok(_) => {
                    out.rejected.push(self.malformed(frame, "the frame is not a profile"));
                    continue;
                }
                Err(e) => {
                    out.rejected.push(self.malformed(frame, &e.to_string()));
                    continue;
                }
            };
            let labels = to.labels(&intake_meta.enrichment);
            let shown = Labels::new(labels.iter().map(|(name, value)| (*name, *value))).to_string();
            if let Err(violation) = to.evaluate(&labels, &raw) {
                out.rejected.push(
                    QuarantineItem::new(self.id, self.signal, frame.seq, violation.reason, &violation.detail, "pprof")
                        .with_labels(shown)
                        .with_payload(raw, items),
                );
                continue;
            }
            let mut request = Vec::new();
            to.put(&mut request, frame, &labels, &raw);
            out.pushes.push(Push::profile(request, Packer::length(&raw), shown, frame));
        }
        Some(out)
    }
}

/// OTLP requests that are concatenated into one, which is a valid request again.
struct Joined {
    kind: otlp::RequestKind,
    content: Content,
    /// Each request with its number of records and its frame.
    parts: Vec<(Bytes, u64, u64)>,
    bytes: usize,
}

impl Joined {
    fn new(kind: otlp::RequestKind, content: Content) -> Joined {
        Joined { kind, content, parts: Vec::new(), bytes: 0 }
    }

    /// Adds a request. If it does not fit, the earlier requests are returned as one push.
    fn add(&mut self, body: Bytes, items: u64, seq: u64) -> Option<Push> {
        let full = if self.bytes + body.len() > REQUEST_BYTES { self.take() } else { None };
        self.bytes += body.len();
        self.parts.push((body, items, seq));
        full
    }

    /// Returns the earlier requests as one push, and this one as another with its sender's compressed body. Compressed
    /// bodies are not concatenated, because some receivers would silently ignore all but the first.
    fn add_alone(&mut self, body: Bytes, original: Bytes, items: u64, seq: u64) -> impl Iterator<Item = Push> + use<> {
        let mut push = Push::otlp(self.kind, body, items, seq..seq + 1);
        push.original = Some(original);
        self.take().into_iter().chain([push])
    }

    fn take(&mut self) -> Option<Push> {
        let parts = std::mem::take(&mut self.parts);
        self.bytes = 0;
        let seqs = parts.first()?.2..parts.last()?.2 + 1;
        let body = match &parts[..] {
            [(only, ..)] => only.clone(),
            _ => parts.iter().map(|(body, ..)| &body[..]).collect::<Vec<_>>().concat().into(),
        };
        Some(Push::otlp(self.kind, body, parts.iter().map(|(_, items, _)| items).sum(), seqs).holding(self.content))
    }
}

#[cfg(test)]
mod tests;
