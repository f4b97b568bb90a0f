//! Encodes WAL records as pushes to Loki, on several cores if a batch is large.
//!
//! A large batch is divided into sections of consecutive frames. Each is encoded and compressed by a thread of its own,
//! and their streams are joined in order. Invariant: every stream gets the same entries as from a single thread.

use super::StreamRates;
use crate::push::Push;
use crate::transform::{EncodePosition, PUSH_BYTES, Part, PushBatch, RecipientFilter, SpecialStreams};
use logs::chunk::otlp::Requests;
use logs::loki::{self, Encoder, LineAdded, Packing};
use logs::record::Line;
use std::cell::RefCell;
use std::ops::Range;
use std::thread;
use store::QuarantineItem;
use store::reader::file_lines::{Chunk, OTLP_LINE_BYTES};
use telemetry::now_ns;
use wal::Frame;

/// A round also ends after this many rejected lines, because each has its own payload.
const REJECTED_LINES_MAX: usize = 4 << 10;
/// The minimum stored size of a batch that is divided. A destination that keeps up gets smaller ones.
const DIVIDED_BYTES_MIN: usize = 1 << 20;
/// The minimum stored size of a section, which takes about ten times as long to encode as its thread takes to start.
const SECTION_BYTES_MIN: usize = 256 << 10;
const SECTIONS_MAX: usize = 8;

/// The encoder of one destination, and those for the sections of a large batch.
pub(crate) struct LokiEncoders {
    main: Encoder,
    helpers: Vec<Encoder>,
    cores: usize,
}

impl LokiEncoders {
    pub(crate) fn new(main: Encoder, cores: usize) -> LokiEncoders {
        LokiEncoders { main, helpers: Vec::new(), cores }
    }

    #[cfg(test)]
    pub(crate) fn helpers_used(&self) -> usize {
        self.helpers.len()
    }

    /// See [`Encoder::omit_metadata`].
    pub(crate) fn omit_metadata(&mut self) -> bool {
        self.helpers.clear();
        self.main.omit_metadata()
    }
}

/// Divides a range of frames into sections of similar size. Returns none if one thread is enough.
fn sections(frames: &[Frame], range: Range<usize>, cores: usize) -> Vec<Range<usize>> {
    let bytes: usize = frames[range.clone()].iter().map(|frame| frame.raw_len as usize).sum();
    let count = cores.min(SECTIONS_MAX).min(bytes / SECTION_BYTES_MIN);
    if bytes < DIVIDED_BYTES_MIN || count < 2 {
        return Vec::new();
    }
    let mut before = 0;
    let numbers: Vec<usize> = frames[range.clone()]
        .iter()
        .map(|frame| {
            // A frame belongs to the section in which its middle lies.
            let middle = before + frame.raw_len as usize / 2;
            before += frame.raw_len as usize;
            middle * count / bytes
        })
        .collect();
    let mut end = range.start;
    numbers
        .chunk_by(usize::eq)
        .map(|section| {
            end += section.len();
            end - section.len()..end
        })
        .collect()
}

impl RecipientFilter<'_> {
    /// Encodes the next round for Loki. A large request may span several rounds. Returns `None` after the last.
    pub(crate) fn loki(
        self,
        encoders: &mut LokiEncoders,
        rates: &mut StreamRates,
        frames: &[Frame],
        position: &mut EncodePosition,
        special: SpecialStreams<'_>,
    ) -> Option<PushBatch> {
        let SpecialStreams { tenant, deferred, is_isolated } = special;
        let first = frames[..position.part.frames.end].get(position.at)?.seq;
        let mut out = PushBatch::default();
        self.encode_sections(encoders, frames, position, &mut out);
        let encoder = &mut encoders.main;
        self.encode_frames(encoder, frames, position, PUSH_BYTES, &mut out);
        let last = frames[position.at - usize::from(!position.is_within_frame)].seq;
        let keep = |labels: &str| match (deferred.contains(labels), &position.part.streams) {
            (true, _) => false,
            (false, Some(only)) => only.contains(labels),
            (false, None) => true,
        };
        let round = RefCell::new(rates.round(tenant, telemetry::now(), now_ns()));
        let alone = |stream: loki::Part<'_>| {
            round.borrow_mut().is_alone(stream.labels(), stream.amount) || is_isolated(stream.labels())
        };
        let packing = Packing { keep: &keep, alone: &alone, arrange: &|parts| round.borrow_mut().arrange(parts) };
        for encoded in encoder.finish(&packing) {
            let mut push = Push::loki(encoded, false, first..last + 1);
            push.unconfirmed = round.borrow_mut().unconfirmed(&push.streams).into();
            out.pushes.push(push);
        }
        Some(out)
    }

    /// Encodes the beginning of a large part on several threads. It ends with the first section that is unfinished.
    fn encode_sections(
        self,
        LokiEncoders { main, helpers, cores }: &mut LokiEncoders,
        frames: &[Frame],
        position: &mut EncodePosition,
        out: &mut PushBatch,
    ) {
        // Later rounds show that the records expand a lot, so that most sections would be discarded again.
        if position.at > position.part.frames.start || position.is_within_frame {
            return;
        }
        let sections = sections(frames, position.part.frames.clone(), *cores);
        let Some(own) = sections.len().checked_sub(1) else { return };
        helpers.resize_with(helpers.len().max(sections.len()), || main.helper());
        let encode = |encoder: &mut Encoder, mut position: EncodePosition| {
            let mut out = PushBatch::default();
            self.encode_frames(encoder, frames, &mut position, 2 * PUSH_BYTES / sections.len(), &mut out);
            (position, out)
        };
        let results: Vec<_> = thread::scope(|scope| {
            let mut assembler = position.assembler.clone();
            let mut threads = Vec::new();
            let start = |range: &Range<usize>, assembler| {
                EncodePosition::new(Part { frames: range.clone(), streams: None }, assembler)
            };
            let (others, last) = helpers.split_at_mut(own);
            for (range, encoder) in sections.iter().zip(others) {
                let position = start(range, assembler.clone());
                threads.push(
                    thread::Builder::new().name("encode".into()).spawn_scoped(scope, || encode(encoder, position)),
                );
                self.skim(&mut assembler, &frames[range.clone()]);
            }
            let last = encode(&mut last[0], start(&sections[own], assembler));
            let join = |thread: thread::ScopedJoinHandle<'_, _>| {
                thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            };
            threads.into_iter().map(|thread| thread.ok().map(join)).chain([Some(last)]).collect()
        });
        // If a thread could not be started, this one continues from its section.
        for (helper, (reached, section)) in helpers.iter().zip(results.into_iter().map_while(|result| result)) {
            main.append(helper);
            out.rejected.extend(section.rejected);
            out.cut += section.cut;
            out.surplus += section.surplus;
            let is_finished = reached.at == reached.part.frames.end;
            *position = EncodePosition { part: position.part.clone(), ..reached };
            if !is_finished {
                break;
            }
        }
        for helper in helpers.iter_mut() {
            helper.clear();
        }
    }

    /// Encodes frames until the part ends or the encoder holds `until_bytes`.
    fn encode_frames(
        self,
        encoder: &mut Encoder,
        frames: &[Frame],
        position: &mut EncodePosition,
        until_bytes: usize,
        out: &mut PushBatch,
    ) {
        while position.at < position.part.frames.end && encoder.bytes() < until_bytes {
            let frame = &frames[position.at];
            let more = !frame.is_done(self.id) && self.encode(encoder, frame, position, until_bytes, out);
            position.step(more);
            if more {
                break;
            }
        }
    }

    /// Encodes a frame from the current position. Returns `true` if the encoder fills before the frame ends.
    fn encode(
        self,
        encoder: &mut Encoder,
        frame: &Frame,
        position: &mut EncodePosition,
        until_bytes: usize,
        out: &mut PushBatch,
    ) -> bool {
        let chunk = match Chunk::read(frame) {
            Ok(chunk) => chunk,
            Err(e) => {
                out.rejected.push(self.malformed(frame, &e.to_string()));
                return false;
            }
        };
        let PushBatch { rejected, cut, surplus, .. } = &mut *out;
        let mut take = |line: Line<'_>| {
            *surplus += 1;
            match encoder.add_line(&line) {
                LineAdded::Entry { cut: was } => *cut += u64::from(was),
                LineAdded::Refused(why) => rejected.push(self.refused(frame, &line, &why)),
            }
            encoder.bytes() < until_bytes && rejected.len() < REJECTED_LINES_MAX
        };
        if chunk.walk(&mut position.assembler, &mut position.lines, &mut take) {
            return true;
        }
        if chunk.has_lines() {
            out.surplus -= i64::from(frame.items);
        }
        let Some(raw) = chunk.otlp() else { return false };
        let added = encoder.add_from(frame.seq, &chunk.decoded.intake_meta, raw, position.place, until_bytes);
        out.cut += u64::from(added.cut);
        if let Some(e) = added.malformed {
            out.rejected.push(self.malformed(frame, &e.to_string()));
        }
        for offender in added.rejected_records {
            let item = QuarantineItem::new(self.id, self.signal, frame.seq, offender.reason, &offender.detail, "otlp");
            out.rejected.push(item.with_labels(offender.labels.to_string()).with_payload(offender.request().into(), 1));
        }
        position.place = added.next.unwrap_or_default();
        added.next.is_some()
    }

    /// Wraps a line that exceeds Loki's limits in an OTLP request, so that it can be replayed once the limit is raised.
    fn refused(self, frame: &Frame, line: &Line<'_>, why: &logs::loki::RefusedLine) -> QuarantineItem {
        let mut builder = Requests::default();
        builder.add(line, self.files, OTLP_LINE_BYTES, usize::MAX);
        let body = builder.finish(self.files).map(|r| r.body).unwrap_or_default();
        QuarantineItem::new(self.id, self.signal, frame.seq, why.reason, &why.detail, "otlp")
            .with_labels(why.labels.to_string())
            .with_payload(body.into(), 1)
    }
}
