//! Encodes WAL records as requests, without I/O.
//!
//! The same records and the same configuration give the same entries, whenever and however often they are requested: a retry, a part of a batch and a
//! start after a crash all come through here. Only which streams share a push follows from how busy they are.

use crate::loki::StreamRates;
use crate::otlp::REQUEST_BYTES;
use crate::push::{Content, Push};
use crate::pyroscope::Packer;
use crate::pyroscope_ingest;
use crate::series_as_otlp::{NO_OTLP_FORM, SeriesAsOtlp};
use bytes::Bytes;
use model::attributes::{self, splice};
use model::chunk::FileLabels;
use model::chunk::join::{self, Line, LineAssembler};
use model::chunk::otlp::Requests;
use model::envelope::{IntakeMetadata, Kind};
use model::labels::Labels;
use model::loki::{Encoder, Filled, LineAdded, Packing, ResumePoint};
use model::otlp;
use model::signal::Signal;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Instant;
use store::QuarantineItem;
use store::frame_codec::{self, DecodedFrame};
use store::reader::file_lines::{Chunk, OTLP_LINE_BYTES};
use telemetry::destination::NOT_OTLP;
use telemetry::now_ns;
use wal::{DestinationId, Frame};

/// What one round of pushes holds before it is sent, however large a request was. Unit: uncompressed bytes.
const PUSH_BYTES: usize = 4 << 20;
/// Lines that a round may put aside before it ends: each holds a payload of its own.
const BAD_MAX: usize = 4 << 10;
/// What a line of a file grows by on its way into a request. Unit: bytes.
const LINE_OVERHEAD_BYTES: usize = 64;
/// Approximate size of a pod's attributes. Unit: bytes.
const NAMES_BYTES: usize = 512;

/// A part of a batch to be sent: frames by index, and which streams of them (all, by default).
#[derive(Clone, Debug)]
pub(super) struct Part {
    pub(super) frames: Range<usize>,
    pub(super) streams: Option<BTreeSet<String>>,
}

/// One round of a part: its pushes hold different streams and may go concurrently; the next round comes after them.
#[derive(Debug, Default)]
pub(super) struct PushBatch {
    pub(super) pushes: Vec<Push>,
    /// Records that can never be sent as they are.
    pub(super) rejected: Vec<QuarantineItem>,
    /// Streams of `held` that were met and left out.
    pub(super) skipped_deferred: BTreeSet<String>,
    /// Lines whose end was cut off.
    pub(super) cut: u64,
    /// The numbers of records that the protocol cannot carry or that a rule leaves out, by rule.
    pub(super) dropped: BTreeMap<&'static str, u64>,
}

/// How far a part has been made into rounds. A part is walked once; only one round of it is in memory at a time.
pub(super) struct EncodePosition {
    part: Part,
    /// The next frame, and where in it; the end of the part's frames once everything has been made into rounds.
    at: usize,
    place: ResumePoint,
    /// The same for a request that goes out as OTLP.
    resource: attributes::ResumePoint,
    /// The number of the next point, for series that go out as OTLP.
    point: usize,
    /// Lines of files that are open, and where in a chunk the next one begins.
    joiner: LineAssembler,
    lines: Option<join::Walk>,
}

impl EncodePosition {
    /// `joiner`: as it is in front of the part's first frame.
    pub(super) fn new(part: Part, joiner: LineAssembler) -> EncodePosition {
        let (place, resource, point) = Default::default();
        EncodePosition { at: part.frames.start, place, resource, point, part, joiner, lines: None }
    }

    /// Lines that are open behind what has been walked.
    pub(super) fn into_joiner(self) -> LineAssembler {
        self.joiner
    }

    /// Returns the frames that are left, if there are any, and moves behind them.
    pub(super) fn take_rest(&mut self) -> Option<Range<usize>> {
        let end = self.part.frames.end;
        Some(std::mem::replace(&mut self.at, end)..end).filter(|rest| !rest.is_empty())
    }

    /// Whether the frame is not yet used up; if it is, the next one comes.
    fn step(&mut self, more: bool) {
        if !more {
            (self.at, self.lines) = (self.at + 1, None);
            (self.place, self.resource, self.point) = Default::default();
        }
    }
}

/// The Loki streams that are left out, and a test for those that get pushes of their own.
pub(super) type SpecialStreams<'a> = (&'a BTreeSet<String>, &'a dyn Fn(&str) -> bool);

/// Selects the records for one destination, leaving out those it already has.
#[derive(Clone, Copy)]
pub(super) struct RecipientFilter<'a> {
    pub(super) id: &'a DestinationId,
    pub(super) signal: Signal,
    pub(super) files: &'a FileLabels,
}

impl RecipientFilter<'_> {
    /// Records of a batch that are excluded from this destination. Those that another gateway has already delivered to it do not count.
    pub(super) fn count_excluded(self, frames: &[Frame]) -> u64 {
        let is_left_out = |f: &&Frame| f.is_done(self.id) && !f.was_delivered(self.id);
        frames.iter().filter(is_left_out).map(|f| u64::from(f.items)).sum()
    }

    pub(super) fn malformed(self, frame: &Frame, why: &str) -> QuarantineItem {
        QuarantineItem::new(self.id, self.signal, frame.seq, "malformed", why, "frame")
            .with_payload(frame_codec::raw_payload(frame), u64::from(frame.items))
    }

    /// Reads frames that are not to be sent (again), since lines that begin in them may end in later ones.
    pub(super) fn skim(self, joiner: &mut LineAssembler, frames: &[Frame]) {
        for frame in frames.iter().filter(|f| !f.is_done(self.id)) {
            if let Some(chunk) = Chunk::open(frame) {
                chunk.read_open_lines(joiner);
            }
        }
    }

    /// OTLP: requests appended end to end, up to the size every receiver takes. None: the part is done.
    pub(super) fn otlp(
        self,
        mut series: Option<&mut SeriesAsOtlp>,
        frames: &[Frame],
        walk: &mut EncodePosition,
    ) -> Option<PushBatch> {
        if walk.at >= walk.part.frames.end {
            return None;
        }
        let (mut out, mut made) = (PushBatch::default(), 0);
        // The two count their records differently, so they share no request.
        let mut open = [Content::Records, Content::TranslatedSeries].map(|content| Joined::new(self.kind(), content));
        while walk.at < walk.part.frames.end && made < PUSH_BYTES {
            let frame = &frames[walk.at];
            let (mut parts, [records, translated]) = (Vec::new(), &mut open);
            series.iter_mut().for_each(|series| series.begin_record(frame.seq));
            let decoded = (!frame.is_done(self.id)).then(|| frame_codec::open(frame));
            let (more, joined) = match (decoded, series.as_deref_mut()) {
                (None, series) => {
                    series.into_iter().for_each(|series| series.skip(std::slice::from_ref(frame)));
                    (false, records)
                }
                (Some(Ok(decoded)), Some(series)) if decoded.kind == Kind::Series => {
                    (self.translated(series, (frame, &decoded), walk, &mut parts, &mut out), translated)
                }
                (Some(decoded), _) => (self.requests((frame, decoded), walk, &mut parts, &mut out), records),
            };
            // Of a frame that `process` has emptied there is nothing to send.
            for (body, items) in parts.into_iter().filter(|(body, _)| !body.is_empty()) {
                made += body.len();
                out.pushes.extend(joined.add(body, items, frame.seq));
            }
            walk.step(more);
        }
        out.pushes.extend(open.iter_mut().filter_map(Joined::take));
        Some(out)
    }

    /// The next request that a frame of series becomes. True: there is more of it.
    fn translated(
        self,
        series: &mut SeriesAsOtlp,
        (frame, decoded): (&Frame, &DecodedFrame),
        walk: &mut EncodePosition,
        parts: &mut Vec<(Bytes, u64)>,
        out: &mut PushBatch,
    ) -> bool {
        let round = series.round(&decoded.intake_meta, &decoded.raw, walk.point).unwrap_or_else(|e| {
            out.rejected.push(self.malformed(frame, &e.to_string()));
            Default::default()
        });
        if round.unfit > 0 {
            *out.dropped.entry(NO_OTLP_FORM).or_default() += u64::from(round.unfit);
        }
        // The push counts its samples itself.
        parts.push((round.request.into(), 0));
        walk.point = round.next.unwrap_or_default();
        round.next.is_some()
    }

    /// The requests that one frame becomes. True: there is more of it.
    fn requests(
        self,
        (frame, decoded): (&Frame, Result<DecodedFrame, model::Malformed>),
        walk: &mut EncodePosition,
        parts: &mut Vec<(Bytes, u64)>,
        out: &mut PushBatch,
    ) -> bool {
        match decoded {
            Ok(DecodedFrame { kind: Kind::OtlpLogs | Kind::LogChunk, .. }) if self.signal == Signal::Logs => {}
            Ok(DecodedFrame { kind: Kind::Series, .. }) => {
                *out.dropped.entry(NOT_OTLP).or_default() += u64::from(frame.items);
                return false;
            }
            Ok(DecodedFrame { intake_meta, raw, .. }) => {
                return self.named(frame, &intake_meta, &raw, walk, parts, out);
            }
            Err(e) => {
                out.rejected.push(self.malformed(frame, &e.to_string()));
                return false;
            }
        };
        let Some(chunk) = Chunk::open(frame) else { return false };
        let (mut made, mut bytes) = (Requests::default(), 0);
        let mut cut = 0;
        let mut take = |line: Line<'_>| {
            cut += u64::from(line.cut || line.text.len() > OTLP_LINE_BYTES);
            let full = made.add(&line, self.files, OTLP_LINE_BYTES, REQUEST_BYTES);
            bytes += line.text.len() + LINE_OVERHEAD_BYTES;
            parts.extend(full.map(|r| (r.body.into(), u64::from(r.items))));
            bytes < PUSH_BYTES
        };
        let more = chunk.walk(&mut walk.joiner, &mut walk.lines, &mut take);
        parts.extend(made.finish(self.files).map(|r| (r.body.into(), u64::from(r.items))));
        out.cut += cut;
        match chunk.otlp().filter(|_| !more) {
            Some(raw) => self.named(frame, &chunk.intake_meta, raw, walk, parts, out),
            None => more,
        }
    }

    /// A request unchanged, or with pod attributes added, and divided if they make it too large. True: there is more of it.
    fn named(
        self,
        frame: &Frame,
        intake_meta: &IntakeMetadata,
        raw: &Bytes,
        walk: &mut EncodePosition,
        parts: &mut Vec<(Bytes, u64)>,
        out: &mut PushBatch,
    ) -> bool {
        if intake_meta.resources.is_empty() {
            parts.push((raw.clone(), u64::from(frame.items)));
            return false;
        }
        let (mut place, mut made) = (Some(walk.resource), 0);
        while let Some(from) = place.filter(|_| made < PUSH_BYTES) {
            let mut body = Vec::with_capacity(raw.len().min(REQUEST_BYTES) + NAMES_BYTES);
            match splice(raw, &intake_meta.resources, from, REQUEST_BYTES, &mut body) {
                Ok(next) => place = next,
                Err(fault) => {
                    out.rejected.push(self.malformed(frame, fault.text()));
                    return false;
                }
            }
            made += body.len();
            let whole = from == attributes::ResumePoint::default() && place.is_none();
            let items =
                if whole { frame.items } else { otlp::check(self.kind(), &body).map_or(0, |counts| counts.items) };
            parts.push((body.into(), u64::from(items)));
        }
        walk.resource = place.unwrap_or_default();
        place.is_some()
    }

    fn kind(self) -> otlp::RequestKind {
        match self.signal {
            Signal::Traces => otlp::RequestKind::Traces,
            Signal::Metrics => otlp::RequestKind::Metrics,
            Signal::Logs | Signal::Profiles => otlp::RequestKind::Logs,
        }
    }

    /// OTLP: a push for each profile, since each has its own dictionary. None: the part is done.
    pub(super) fn otlp_profiles(self, frames: &[Frame], walk: &mut EncodePosition) -> Option<PushBatch> {
        let frame = frames[..walk.part.frames.end].get(walk.at)?;
        walk.at += 1;
        let mut out = PushBatch::default();
        if frame.is_done(self.id) {
            return Some(out);
        }
        let converted =
            frame_codec::open(frame).map_err(|e| e.to_string()).and_then(|decoded| match decoded.kind {
                Kind::Pprof => {
                    let labels = &decoded.intake_meta.enrichment;
                    let body = store::profiles::to_otlp(labels, &decoded.raw).map_err(|e| e.to_string())?;
                    Ok((body, Labels::new(labels.iter().map(|(name, value)| (&name[..], &value[..]))).to_string()))
                }
                _ => Err("it was pushed to /ingest, and only a destination below `send.pyroscope` understands that"
                    .to_owned()),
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

    /// Pyroscope: a push for each profile, in one round. None: the part is done.
    ///
    /// Of a push with several profiles Pyroscope stores the good ones and rejects the whole; sent again, they would count twice.
    pub(super) fn pyroscope(self, to: &Packer, frames: &[Frame], walk: &mut EncodePosition) -> Option<PushBatch> {
        let mut out = PushBatch::default();
        for frame in frames[walk.take_rest()?].iter().filter(|frame| !frame.is_done(self.id)) {
            let items = u64::from(frame.items);
            let DecodedFrame { intake_meta, raw, .. } = match frame_codec::open(frame) {
                Ok(decoded) if decoded.kind == Kind::Pprof => decoded,
                Ok(DecodedFrame { kind: Kind::PyroscopeIngest, intake_meta, raw }) => {
                    let body = pyroscope_ingest::encode(&intake_meta.enrichment, &raw);
                    let application = pyroscope_ingest::application(&intake_meta.enrichment).unwrap_or_default();
                    out.pushes.push(Push::profile(body, raw.len(), application, frame));
                    continue;
                }
                Ok(_) => {
                    out.rejected.push(self.malformed(frame, "it is no profile"));
                    continue;
                }
                Err(e) => {
                    out.rejected.push(self.malformed(frame, &e.to_string()));
                    continue;
                }
            };
            let labels = to.labels(&intake_meta.enrichment);
            let shown = Labels::new(labels.iter().map(|(name, value)| (*name, *value))).to_string();
            if let Err(offence) = to.evaluate(&labels, &raw) {
                out.rejected.push(
                    QuarantineItem::new(self.id, self.signal, frame.seq, offence.reason, &offence.detail, "pprof")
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

    /// Loki: frames until a round is full, which a large request alone can do several times. None: the part is done.
    pub(super) fn loki(
        self,
        encoder: &mut Encoder,
        rates: &mut StreamRates,
        frames: &[Frame],
        walk: &mut EncodePosition,
        (held, is_isolated): SpecialStreams<'_>,
    ) -> Option<PushBatch> {
        let first = frames[..walk.part.frames.end].get(walk.at)?.seq;
        let mut last = first;
        let mut out = PushBatch::default();
        while walk.at < walk.part.frames.end {
            let frame = &frames[walk.at];
            last = frame.seq;
            let more = !frame.is_done(self.id) && self.encode(encoder, frame, walk, &mut out);
            walk.step(more);
            if more || encoder.bytes() >= PUSH_BYTES {
                break;
            }
        }
        let met = RefCell::new(BTreeSet::new());
        let keep = |labels: &str| match (held.contains(labels), &walk.part.streams) {
            (true, _) => {
                met.borrow_mut().insert(labels.to_owned());
                false
            }
            (false, Some(only)) => only.contains(labels),
            (false, None) => true,
        };
        let rates = RefCell::new(rates);
        let alone = |stream: Filled<'_>| {
            let labels = stream.labels;
            rates.borrow_mut().is_alone(stream, Instant::now(), now_ns()) || is_isolated(labels)
        };
        let pushes = encoder.finish(&Packing { keep: &keep, alone: &alone });
        out.pushes = pushes.into_iter().map(|push| Push::loki(push, false, first..last + 1)).collect();
        out.skipped_deferred = met.into_inner();
        Some(out)
    }

    /// One frame into the encoder, from the current position. True: the encoder is full and there is more of the frame.
    fn encode(self, encoder: &mut Encoder, frame: &Frame, walk: &mut EncodePosition, out: &mut PushBatch) -> bool {
        let chunk = match Chunk::read(frame) {
            Ok(chunk) => chunk,
            Err(e) => {
                out.rejected.push(self.malformed(frame, &e.to_string()));
                return false;
            }
        };
        let PushBatch { rejected: bad, cut, .. } = &mut *out;
        let mut take = |line: Line<'_>| {
            match encoder.add_line(&line) {
                LineAdded::Entry { cut: was } => *cut += u64::from(was),
                LineAdded::Refused(why) => bad.push(self.refused(frame, &line, &why)),
            }
            encoder.bytes() < PUSH_BYTES && bad.len() < BAD_MAX
        };
        if chunk.walk(&mut walk.joiner, &mut walk.lines, &mut take) {
            return true;
        }
        let Some(raw) = chunk.otlp() else { return false };
        let added = encoder.add_from(frame.seq, &chunk.intake_meta, raw, walk.place, PUSH_BYTES);
        out.cut += u64::from(added.cut);
        if let Some(e) = added.malformed {
            out.rejected.push(self.malformed(frame, &e.to_string()));
        }
        for offender in added.offenders {
            let item = QuarantineItem::new(self.id, self.signal, frame.seq, offender.reason, &offender.detail, "otlp");
            out.rejected.push(item.with_labels(offender.labels.to_string()).with_payload(offender.request().into(), 1));
        }
        walk.place = added.next.unwrap_or_default();
        added.next.is_some()
    }

    /// A line that Loki would not take, as an OTLP request of its own: it can be sent again once the limit is raised.
    fn refused(self, frame: &Frame, line: &Line<'_>, why: &model::loki::RefusedLine) -> QuarantineItem {
        let mut made = Requests::default();
        made.add(line, self.files, OTLP_LINE_BYTES, usize::MAX);
        let body = made.finish(self.files).map(|r| r.body).unwrap_or_default();
        QuarantineItem::new(self.id, self.signal, frame.seq, why.reason, &why.detail, "otlp")
            .with_labels(why.labels.to_string())
            .with_payload(body.into(), 1)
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

    /// Returns the requests so far as one push if this one does not fit to them.
    fn add(&mut self, body: Bytes, items: u64, seq: u64) -> Option<Push> {
        let full = if self.bytes + body.len() > REQUEST_BYTES { self.take() } else { None };
        self.bytes += body.len();
        self.parts.push((body, items, seq));
        full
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
