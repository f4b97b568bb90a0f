//! Encodes frames as OTLP requests. A sender's request is copied without decoding, and small ones are concatenated.
//!
//! A frame first becomes one or more [`EncodedRequest`]s, and [`Joined`] makes pushes of them. One call encodes a
//! *round* of about [`PUSH_BYTES`], which may end within a frame.
//!
//! [`PushBatch::surplus`] is the number of items that were read minus the records of their frames. So items are added
//! to it as they are read, and a frame's records are subtracted when the frame ends.

use super::protocol::{REQUEST_BYTES, is_compressed_with};
use super::series::{NO_OTLP_FORM, SeriesAsOtlp};
use crate::push::{Content, Push};
use crate::transform::{EncodePosition, PUSH_BYTES, PushBatch, RecipientFilter};
use bytes::Bytes;
use config::Compression;
use logs::chunk::otlp::Requests;
use logs::record::Line;
use metrics::translate::to_otlp::samples_in;
use model::attributes::{self, splice};
use model::drop_rule::DropRule;
use model::envelope::{FrameKind, IntakeMetadata};
use model::labels::Labels;
use model::otlp;
use model::record_limit::RECORDS_MAX;
use model::signal::Signal;
use store::frame_codec::{self, DecodedFrame};
use store::reader::file_lines::{Chunk, OTLP_LINE_BYTES};
use wal::Frame;

/// The approximate size that encoding adds to a line of a file.
const LINE_OVERHEAD_BYTES: usize = 64;
/// The approximate size of a pod's attributes.
const POD_ATTRIBUTES_BYTES: usize = 512;

/// The uncompressed body of a request, and its number of items.
struct EncodedRequest {
    body: Bytes,
    items: u64,
}

/// What a round has encoded so far.
struct Round {
    out: PushBatch,
    bytes: usize,
    /// OTLP records and translated series are counted differently, so they never share a request.
    records: Joined,
    translated: Joined,
}

impl Round {
    /// Adds requests of frame `seq`. `original_of_last` is the last of them as its sender has compressed it.
    fn add(&mut self, content: Content, mut requests: Vec<EncodedRequest>, original_of_last: Option<&Bytes>, seq: u64) {
        let joined = if content == Content::TranslatedSeries { &mut self.translated } else { &mut self.records };
        // A frame that `process` has emptied has nothing to send.
        requests.retain(|request| !request.body.is_empty());

        let count = requests.len();
        for (at, EncodedRequest { body, items }) in requests.into_iter().enumerate() {
            self.bytes += body.len();
            let is_last = at + 1 == count;
            if is_last && let Some(original) = original_of_last {
                self.out.pushes.extend(joined.add_alone(body, original.clone(), items, seq));
            } else if let Some(full) = joined.add(body, items, seq) {
                self.out.pushes.push(full);
            }
        }
    }

    fn finish(mut self) -> PushBatch {
        self.out.pushes.extend(self.records.take());
        self.out.pushes.extend(self.translated.take());
        self.out
    }
}

impl RecipientFilter<'_> {
    /// Encodes the next round for OTLP, if any, by concatenating requests up to [`REQUEST_BYTES`].
    /// `series` translates frames of Prometheus series. Without it, they are counted as dropped.
    pub(crate) fn otlp(
        self,
        mut series: Option<&mut SeriesAsOtlp>,
        compression: Compression,
        frames: &[Frame],
        position: &mut EncodePosition,
    ) -> Option<PushBatch> {
        if position.at >= position.part.frames.end {
            return None;
        }
        let mut round = Round {
            out: PushBatch::default(),
            bytes: 0,
            records: Joined::new(self.kind(), Content::Records),
            translated: Joined::new(self.kind(), Content::TranslatedSeries),
        };
        while position.at < position.part.frames.end && round.bytes < PUSH_BYTES {
            let frame = &frames[position.at];
            if let Some(series) = &mut series {
                series.begin_record(frame.seq);
            }

            let mut has_more = false;
            if !frame.is_done(self.id) {
                has_more = self.encode_otlp_frame(series.as_deref_mut(), compression, frame, position, &mut round);
            } else if let Some(series) = &mut series {
                // The destination already has this frame, but the start times of later points depend on it.
                series.skip(std::slice::from_ref(frame));
            }
            position.step(has_more);
        }
        Some(round.finish())
    }

    /// Adds the next requests of a frame to the round. Returns `true` if more of the frame remains.
    fn encode_otlp_frame(
        self,
        series: Option<&mut SeriesAsOtlp>,
        compression: Compression,
        frame: &Frame,
        position: &mut EncodePosition,
        round: &mut Round,
    ) -> bool {
        let decoded = match frame_codec::open(frame) {
            Ok(decoded) => decoded,
            Err(error) => {
                round.out.rejected.push(self.malformed(frame, &error.to_string()));
                return false;
            }
        };
        // The sender's compressed body can be forwarded if no attributes are added to it.
        let is_unchanged = decoded.intake_meta.resources.is_empty();
        let original = frame.original.as_ref().filter(|body| is_unchanged && is_compressed_with(compression, body));

        let content = if decoded.kind == FrameKind::Series { Content::TranslatedSeries } else { Content::Records };
        let mut requests = Vec::new();
        let out = &mut round.out;
        let has_more = match (decoded.kind, series) {
            (FrameKind::Series, Some(series)) => {
                self.translate_series(series, frame, &decoded, position, &mut requests, out)
            }
            (FrameKind::Series, None) => {
                *out.dropped.entry(DropRule::SeriesNotOtlp.name()).or_default() += u64::from(frame.items);
                false
            }
            (FrameKind::OtlpLogs | FrameKind::LogChunk | FrameKind::LogRecords, _) if self.signal == Signal::Logs => {
                self.encode_logs(frame, position, &mut requests, out)
            }
            _ => self.encode_stored_request(frame, &decoded.intake_meta, &decoded.raw, position, &mut requests, out),
        };
        drop(decoded);

        // The sender's own request is the frame's last, after any unfinished lines of files that time out at it.
        let original_of_last = if has_more { None } else { original };
        round.add(content, requests, original_of_last, frame.seq);
        has_more
    }

    /// Translates a frame of series into its next request. Returns `true` if more of the frame remains.
    fn translate_series(
        self,
        series: &mut SeriesAsOtlp,
        frame: &Frame,
        decoded: &DecodedFrame,
        position: &mut EncodePosition,
        requests: &mut Vec<EncodedRequest>,
        out: &mut PushBatch,
    ) -> bool {
        let translated = match series.round(&decoded.intake_meta, &decoded.raw, position.point) {
            Ok(translated) => translated,
            Err(error) => {
                out.rejected.push(self.malformed(frame, &error.to_string()));
                return false;
            }
        };
        // `target_info` becomes attributes, and a histogram may gain a bucket.
        out.surplus += (samples_in(&translated.request) + u64::from(translated.unfit)) as i64;
        if translated.next.is_none() {
            out.surplus -= i64::from(frame.items);
        }
        if translated.unfit > 0 {
            *out.dropped.entry(NO_OTLP_FORM).or_default() += u64::from(translated.unfit);
        }
        // The push counts its samples itself.
        requests.push(EncodedRequest { body: translated.request.into(), items: 0 });
        position.point = translated.next.unwrap_or_default();
        translated.next.is_some()
    }

    /// Encodes the lines of files that end at a frame, then its OTLP request, if any. Returns `true` if more remains.
    fn encode_logs(
        self,
        frame: &Frame,
        position: &mut EncodePosition,
        requests: &mut Vec<EncodedRequest>,
        out: &mut PushBatch,
    ) -> bool {
        let chunk = match Chunk::read(frame) {
            Ok(chunk) => chunk,
            Err(e) => {
                out.rejected.push(self.malformed(frame, &e.to_string()));
                return false;
            }
        };

        let has_more_lines = self.encode_file_lines(&chunk, position, requests, out);
        if has_more_lines {
            return true;
        }

        if chunk.has_lines() {
            out.surplus -= i64::from(frame.items);
        }
        let Some(raw) = chunk.otlp() else { return false };
        self.encode_stored_request(frame, &chunk.decoded.intake_meta, raw, position, requests, out)
    }

    /// Encodes about [`PUSH_BYTES`] of the lines that end at a chunk. Returns `true` if more lines remain.
    fn encode_file_lines(
        self,
        chunk: &Chunk<'_>,
        position: &mut EncodePosition,
        requests: &mut Vec<EncodedRequest>,
        out: &mut PushBatch,
    ) -> bool {
        let mut builder = Requests::default();
        let mut bytes = 0;
        let mut cut = 0;
        let mut lines = 0;
        let mut take = |line: Line<'_>| {
            lines += 1;
            if line.cut || line.text.len() > OTLP_LINE_BYTES {
                cut += 1;
            }
            if let Some(full) = builder.add(&line, self.files, OTLP_LINE_BYTES, REQUEST_BYTES) {
                requests.push(EncodedRequest { body: full.body.into(), items: u64::from(full.items) });
            }
            bytes += line.text.len() + line.metadata.as_bytes().len() + LINE_OVERHEAD_BYTES;
            bytes < PUSH_BYTES
        };
        let has_more = chunk.walk(&mut position.assembler, &mut position.lines, &mut take);
        if let Some(last) = builder.finish(self.files) {
            requests.push(EncodedRequest { body: last.body.into(), items: u64::from(last.items) });
        }
        out.cut += cut;
        out.surplus += lines;
        has_more
    }

    /// Adds pod attributes to a request, and splits it if it becomes too large. Returns `true` if more of it remains.
    fn encode_stored_request(
        self,
        frame: &Frame,
        intake_meta: &IntakeMetadata,
        raw: &Bytes,
        position: &mut EncodePosition,
        requests: &mut Vec<EncodedRequest>,
        out: &mut PushBatch,
    ) -> bool {
        if intake_meta.resources.is_empty() {
            requests.push(EncodedRequest { body: raw.clone(), items: u64::from(frame.items) });
            return false;
        }
        let mut resume_at = Some(position.resource);
        let mut round_bytes = 0;
        while round_bytes < PUSH_BYTES
            && let Some(from) = resume_at
        {
            let mut body = Vec::with_capacity(raw.len().min(REQUEST_BYTES) + POD_ATTRIBUTES_BYTES);
            match splice(raw, &intake_meta.resources, from, REQUEST_BYTES, &mut body) {
                Ok(next) => resume_at = next,
                Err(fault) => {
                    out.rejected.push(self.malformed(frame, fault.text()));
                    return false;
                }
            }
            round_bytes += body.len();
            // A request that was split must be counted again.
            let whole = from == attributes::ResumePoint::default() && resume_at.is_none();
            let items =
                if whole { frame.items } else { otlp::check(self.kind(), &body).map_or(0, |counts| counts.items) };
            requests.push(EncodedRequest { body: body.into(), items: u64::from(items) });
        }
        position.resource = resume_at.unwrap_or_default();
        resume_at.is_some()
    }

    fn kind(self) -> otlp::RequestKind {
        match self.signal {
            Signal::Traces => otlp::RequestKind::Traces,
            Signal::Metrics => otlp::RequestKind::Metrics,
            Signal::Logs | Signal::Profiles => otlp::RequestKind::Logs,
        }
    }

    /// Encodes the next profile for OTLP, if any. Each has its own dictionary and therefore its own push.
    pub(crate) fn otlp_profiles(self, frames: &[Frame], position: &mut EncodePosition) -> Option<PushBatch> {
        let frame = frames[..position.part.frames.end].get(position.at)?;
        position.at += 1;
        let mut out = PushBatch::default();
        if frame.is_done(self.id) {
            return Some(out);
        }
        match profile_as_otlp(frame) {
            Ok((body, labels)) => {
                let bytes = body.len();
                out.pushes.push(Push::whole(body, bytes, labels, frame));
            }
            Err(why) => out.rejected.push(self.malformed(frame, &why)),
        }
        Some(out)
    }
}

/// Returns the request for the profile of a frame, and the profile's labels as text.
fn profile_as_otlp(frame: &Frame) -> Result<(Vec<u8>, String), String> {
    let decoded = frame_codec::open(frame).map_err(|e| e.to_string())?;
    if decoded.kind != FrameKind::Pprof {
        return Err("profiles pushed to /ingest can only be sent to `send.pyroscope` destinations".to_owned());
    }
    let labels = &decoded.intake_meta.enrichment;
    let body = store::profiles::to_otlp(labels, &decoded.raw).map_err(|e| e.to_string())?;
    Ok((body, Labels::new(labels.iter().map(|(name, value)| (&name[..], &value[..]))).to_string()))
}

/// OTLP requests that are concatenated into one, which is a valid request again.
struct Joined {
    kind: otlp::RequestKind,
    content: Content,
    /// Each request with the sequence number of its frame.
    parts: Vec<(Bytes, u64)>,
    bytes: usize,
    items: u64,
}

impl Joined {
    fn new(kind: otlp::RequestKind, content: Content) -> Joined {
        Joined { kind, content, parts: Vec::new(), bytes: 0, items: 0 }
    }

    /// Adds a request. If it does not fit, the earlier requests are returned as one push.
    fn add(&mut self, body: Bytes, items: u64, seq: u64) -> Option<Push> {
        let fits = self.bytes + body.len() <= REQUEST_BYTES && self.items + items <= RECORDS_MAX as u64;
        let full = if fits { None } else { self.take() };
        self.items += items;
        self.bytes += body.len();
        self.parts.push((body, seq));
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
        let items = std::mem::take(&mut self.items);
        self.bytes = 0;
        let seqs = parts.first()?.1..parts.last()?.1 + 1;
        let body = match &parts[..] {
            [(only, ..)] => only.clone(),
            _ => parts.iter().map(|(body, ..)| &body[..]).collect::<Vec<_>>().concat().into(),
        };
        Some(Push::otlp(self.kind, body, items, seqs).holding(self.content))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_that_keeps_its_compression_does_not_overtake_earlier_ones() {
        let mut joined = Joined::new(otlp::RequestKind::Metrics, Content::Records);
        assert!(joined.add(Bytes::new(), 1, 7).is_none());
        assert!(joined.add_alone(Bytes::new(), Bytes::new(), 1, 8).map(|push| push.seqs.start).eq([7, 8]));
    }
}
