//! Encodes WAL records as pushes to Loki, on several cores if a batch is large.
//!
//! A large batch is split into sections of consecutive frames. Each is encoded and compressed by a thread of its own,
//! and their streams are joined in order. Invariant: every stream gets the same entries as from a single thread.
//!
//! A *part* is the range of frames to encode, and a *round* is one call, which encodes about [`PUSH_BYTES`] of it.
//! An [`EncodePosition`] says where the next round continues: `at` is the index of the frame, `place` the position in
//! its OTLP request, and `lines` the position among its lines of files.
//!
//! The WAL counts each piece of a line as a record, but Loki gets whole lines. [`PushBatch::surplus`] tells the caller
//! the difference, so that it knows how many items to expect. Each line adds 1, and a finished frame of lines subtracts
//! its records, so a line of three pieces gives -2.

use super::StreamRates;
use crate::push::Push;
use crate::transform::{EncodePosition, PUSH_BYTES, Part, PushBatch, RecipientFilter, SpecialStreams};
use logs::chunk::join::LineAssembler;
use logs::chunk::otlp::Requests;
use logs::loki::{Encoder, LineAdded, Packing, Part as StreamPart, RejectedRecord};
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
/// The minimum stored size of a batch that is split into sections. A destination that keeps up gets smaller ones.
const PARALLEL_BYTES_MIN: usize = 1 << 20;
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

/// Splits a range of frames into sections of similar size. Returns none if one thread is enough.
fn split_into_sections(frames: &[Frame], range: Range<usize>, cores: usize) -> Vec<Range<usize>> {
    let bytes: usize = frames[range.clone()].iter().map(|frame| frame.raw_len as usize).sum();
    let count = cores.min(SECTIONS_MAX).min(bytes / SECTION_BYTES_MIN);
    if bytes < PARALLEL_BYTES_MIN || count < 2 {
        return Vec::new();
    }

    let mut bytes_before = 0;
    let mut section_of_frame = Vec::with_capacity(range.len());
    for frame in &frames[range.clone()] {
        // A frame belongs to the section in which its middle lies.
        let middle = bytes_before + frame.raw_len as usize / 2;
        section_of_frame.push(middle * count / bytes);
        bytes_before += frame.raw_len as usize;
    }

    let mut sections = Vec::new();
    let mut start = range.start;
    for section in section_of_frame.chunk_by(usize::eq) {
        sections.push(start..start + section.len());
        start += section.len();
    }
    sections
}

fn includes_stream(part: &Part, labels: &str) -> bool {
    part.streams.as_ref().is_none_or(|only| only.contains(labels))
}

/// Packs the streams that the encoder holds into pushes. Their entries come from the frames `seqs`.
///
/// Loki reports limits only for the last stream of a push. So the rates decide which streams go alone, how the others
/// are ordered, and which of them a success leaves unconfirmed (ADR 34).
fn finish_pushes(
    encoder: &mut Encoder,
    rates: &mut StreamRates,
    part: &Part,
    special: SpecialStreams<'_>,
    seqs: Range<u64>,
    out: &mut PushBatch,
) {
    let SpecialStreams { tenant, deferred, is_isolated } = special;
    // Two callbacks of `Packing` change the planner, and both must be `Fn`.
    let planner = RefCell::new(rates.round(tenant, telemetry::now(), now_ns()));
    let packing = Packing {
        keep: &|labels: &str| !deferred.contains(labels) && includes_stream(part, labels),
        alone: &|stream: StreamPart<'_>| {
            planner.borrow_mut().is_alone(stream.labels(), stream.amount) || is_isolated(stream.labels())
        },
        arrange: &|streams| planner.borrow_mut().arrange(streams),
    };

    for encoded in encoder.finish(&packing) {
        let is_late = false;
        let mut push = Push::loki(encoded, is_late, seqs.clone());
        push.unconfirmed = planner.borrow_mut().unconfirmed(&push.streams).into();
        out.pushes.push(push);
    }
}

/// What one thread has made of a section, apart from the entries, which are in its encoder.
struct EncodedSection {
    reached: EncodePosition,
    out: PushBatch,
}

/// Waits for a thread, and passes its panic on.
fn join<T>(thread: thread::ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Saves the counts by which the identical entries of an unfinished frame get distinct times. The encoder may serve
/// another tenant before it continues the frame.
fn save_times(encoder: &mut Encoder, position: &mut EncodePosition) {
    std::mem::swap(&mut encoder.times, &mut position.times);
}

/// Gives the encoder the counts that [`save_times`] has saved, or empty ones at the start of a frame.
fn restore_times(encoder: &mut Encoder, position: &mut EncodePosition) {
    if position.is_within_frame {
        std::mem::swap(&mut encoder.times, &mut position.times);
    } else {
        encoder.times.clear();
    }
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
        if position.at >= position.part.frames.end {
            return None;
        }
        let first_seq = frames[position.at].seq;

        let mut out = PushBatch::default();
        self.encode_sections(encoders, frames, position, &mut out);
        // The main encoder continues where the sections have ended, or at the start if there were none.
        let encoder = &mut encoders.main;
        self.encode_frames(encoder, frames, position, PUSH_BYTES, &mut out);
        let last_index = if position.is_within_frame { position.at } else { position.at - 1 };
        let last_seq = frames[last_index].seq;

        finish_pushes(encoder, rates, &position.part, special, first_seq..last_seq + 1, &mut out);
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
        // A part that needs a second round has records that expand a lot, so most sections would be discarded again.
        if position.at > position.part.frames.start || position.is_within_frame {
            return;
        }
        let sections = split_into_sections(frames, position.part.frames.clone(), *cores);
        if sections.is_empty() {
            return;
        }

        helpers.resize_with(helpers.len().max(sections.len()), || main.helper());
        let results = self.encode_in_parallel(helpers, frames, &sections, position.assembler.clone());

        for (helper, result) in helpers.iter().zip(results) {
            // If a thread could not be started, the caller continues from the start of its section.
            let Some(EncodedSection { reached, out: section }) = result else { break };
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

    /// Encodes each section with its own helper, and the last one on the calling thread. Returns the position that each
    /// has reached and its results, or `None` if its thread could not be started. `sections` must not be empty.
    fn encode_in_parallel(
        self,
        helpers: &mut [Encoder],
        frames: &[Frame],
        sections: &[Range<usize>],
        mut assembler: LineAssembler,
    ) -> Vec<Option<EncodedSection>> {
        // A section may take twice its share of a round, because the work after an unfinished one is discarded.
        let until_bytes = 2 * PUSH_BYTES / sections.len();
        let last = sections.len() - 1;
        thread::scope(|scope| {
            let (thread_helpers, other_helpers) = helpers.split_at_mut(last);
            let mut threads = Vec::new();
            for (section, encoder) in sections.iter().zip(thread_helpers) {
                let open_lines = assembler.clone();
                let spawned = thread::Builder::new().name("encode".into()).spawn_scoped(scope, move || {
                    self.encode_section(encoder, frames, section, open_lines, until_bytes)
                });
                threads.push(spawned);
                // The next section needs the lines that this one leaves unfinished.
                self.skim(&mut assembler, &frames[section.clone()]);
            }

            let last_result =
                self.encode_section(&mut other_helpers[0], frames, &sections[last], assembler, until_bytes);
            threads.into_iter().map(|thread| thread.ok().map(join)).chain([Some(last_result)]).collect()
        })
    }

    /// `open_lines` has the lines of files that are unfinished before the section.
    fn encode_section(
        self,
        encoder: &mut Encoder,
        frames: &[Frame],
        section: &Range<usize>,
        open_lines: LineAssembler,
        until_bytes: usize,
    ) -> EncodedSection {
        let mut position = EncodePosition::new(Part { frames: section.clone(), streams: None }, open_lines);
        let mut out = PushBatch::default();
        self.encode_frames(encoder, frames, &mut position, until_bytes, &mut out);
        EncodedSection { reached: position, out }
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
            restore_times(encoder, position);

            let mut has_more = false;
            if !frame.is_done(self.id) {
                has_more = self.encode_loki_frame(encoder, frame, position, until_bytes, out);
            }
            position.step(has_more);
            if has_more {
                save_times(encoder, position);
                break;
            }
        }
    }

    /// Encodes a frame from the current position. Returns `true` if the encoder fills before the frame ends.
    fn encode_loki_frame(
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

        // An OTLP frame is walked too, because unfinished lines of files may time out at it.
        let has_more_lines = self.add_file_lines(encoder, frame, &chunk, position, until_bytes, out);
        if has_more_lines {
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
        for group in added.rejected_records.chunk_by(RejectedRecord::is_joined_by) {
            let [record, joined @ ..] = group else { continue };
            let item = QuarantineItem::new(self.id, self.signal, frame.seq, record.reason, &record.detail, "otlp");
            let item = item.with_labels(record.labels.to_string());
            out.rejected.push(item.with_payload(record.request_with(joined).into(), group.len() as u64));
        }

        position.place = added.next.unwrap_or_default();
        added.next.is_some()
    }

    /// Adds the lines that end at a frame to the encoder, until the round is full. Returns `true` if more remain.
    fn add_file_lines(
        self,
        encoder: &mut Encoder,
        frame: &Frame,
        chunk: &Chunk<'_>,
        position: &mut EncodePosition,
        until_bytes: usize,
        out: &mut PushBatch,
    ) -> bool {
        let PushBatch { rejected, cut, surplus, .. } = out;
        let mut take = |line: Line<'_>| {
            *surplus += 1;
            match encoder.add_line(&line) {
                LineAdded::Entry { cut: true } => *cut += 1,
                LineAdded::Entry { cut: false } => {}
                LineAdded::Refused(why) => rejected.push(self.refused_line(frame, &line, &why)),
            }
            encoder.bytes() < until_bytes && rejected.len() < REJECTED_LINES_MAX
        };
        chunk.walk(&mut position.assembler, &mut position.lines, &mut take)
    }

    /// Wraps a line that exceeds Loki's limits in an OTLP request, so that it can be replayed once the limit is raised.
    fn refused_line(self, frame: &Frame, line: &Line<'_>, why: &logs::loki::RefusedLine) -> QuarantineItem {
        let mut builder = Requests::default();
        builder.add(line, self.files, OTLP_LINE_BYTES, usize::MAX);
        let body = builder.finish(self.files).map(|request| request.body).unwrap_or_default();
        QuarantineItem::new(self.id, self.signal, frame.seq, why.reason, &why.detail, "otlp")
            .with_labels(why.labels.to_string())
            .with_payload(body.into(), 1)
    }
}
