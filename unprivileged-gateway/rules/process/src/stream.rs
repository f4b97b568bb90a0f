//! Turns the bytes of one file or container into batches of processed records, each of which becomes a frame.
//!
//! A batch covers the source bytes from the end of the previous batch to a boundary ([`logs::chunk::assemble`]).
//! Records after the boundary stay in memory, and their source must be kept until they are stored.
//!
//! If a file's source has a parser, or a stage joins its lines, a record with too many lines or bytes is stored as
//! several numbered parts. The assembler may pass on the beginning of such a record before it has the rest,
//! and then marks it as continued.
//!
//! One [`RecordStream`] covers up to three *output streams*, whose lines are joined separately: stdout, stderr, and the
//! lines that name neither.

use crate::Tally;
use crate::lines::{Draft, FileRules};
use logs::chunk::assemble::{Assembled, RecordAssembler, RecordSink, Times, stream_index};
use logs::multiline::MAX_BYTES;
use logs::parse::{Explanation, Failure, History, char_boundary};
use logs::record::{Fields, Record, stored};
use logs::time::timeline::Timeline;
use std::borrow::Cow;
use std::sync::Arc;

/// The name of the metadata that numbers the parts of a record, from 1.
pub const PART: &str = "record_part";
/// A batch should be taken when it has reached this size.
const BATCH_BYTES: usize = 4 << 20;
/// The maximum number of parts into which a record is split at once. Parts exceed their limits rather than this number.
const PARTS_MAX: usize = 1_000;

#[derive(Debug, Default)]
pub struct RecordStream {
    assembler: RecordAssembler,
    output: Output,
}

/// The processed records that have not been taken.
#[derive(Debug, Default)]
struct Output {
    flags_times_of_receipt: bool,
    stored: Vec<u8>,
    records: u32,
    /// The last boundary, up to which a batch can be taken.
    ready: Boundary,
    /// The end of the last batch.
    taken: u64,
    /// Chooses the final time of each record whose parser reads times.
    timeline: Timeline,
    /// What the parser has learnt from each output stream's earlier records, by [`stream_index`].
    histories: [History; 3],
    /// The continued record of each output stream, if it has one.
    continued: [Option<Box<Continued>>; 3],
    tally: Tally,
    /// The mark of the pipeline that was last used.
    mark: Arc<[u32]>,
    /// The mark of an earlier pipeline, and the number of bytes at the start of `stored` that have passed that one.
    earlier_mark: (Arc<[u32]>, usize),
    /// This is `Some` only in a [`RecordStream::traced`] stream.
    trace: Option<Vec<Traced>>,
}

/// A record whose rest is still to come.
#[derive(Debug)]
struct Continued {
    parts_written: usize,
    without_text: Record<'static>,
}

impl Continued {
    /// Gives the rest of the record the level, the IDs and the labels of its earlier parts.
    fn pass_fields_to(self, rest: &mut Record<'_>) {
        let Record { parsed_level, trace_id, span_id, labels, .. } = self.without_text;
        *rest = Record { parsed_level, trace_id, span_id, labels, ..std::mem::take(rest) };
    }
}

/// A position in the source before which all records are complete, with the output that precedes it.
#[derive(Clone, Copy, Debug, Default)]
struct Boundary {
    position: u64,
    stored_len: usize,
    records: u32,
}

/// The result for one assembled record of a sample.
#[derive(Debug)]
pub struct Traced {
    /// The position of its first byte.
    pub start: u64,
    /// Its parts, or the record as it was when a stage dropped it.
    pub records: Vec<Record<'static>>,
    pub tally: Tally,
    pub explanation: Option<Explanation>,
}

#[derive(Debug)]
pub struct Batch {
    /// The position after the last source byte that the batch covers.
    pub end: u64,
    pub records: u32,
    pub tally: Tally,
    /// The mark of the pipeline that its first record has passed; see [`crate::StagePipeline::with_mark`].
    pub mark: Arc<[u32]>,
    stored: Vec<u8>,
}

impl Batch {
    /// Returns the body of a frame of the kind [`model::envelope::FrameKind::LogRecords`].
    pub fn into_body(self) -> Vec<u8> {
        self.stored
    }
}

impl RecordStream {
    /// Returns a stream that begins at this offset of its first file. `is_resumed` means that the records before the
    /// offset may have been stored.
    pub fn at(offset: u64, is_resumed: bool) -> RecordStream {
        let timeline = Timeline::resumed_at(if is_resumed { offset } else { 0 });
        let ready = Boundary { position: offset, stored_len: 0, records: 0 };
        let output = Output { ready, taken: offset, timeline, ..Output::default() };
        RecordStream { assembler: RecordAssembler::at(offset), output }
    }

    /// Returns a stream that notes the result for each record; see [`RecordStream::into_trace`].
    pub fn traced() -> RecordStream {
        RecordStream { output: Output { trace: Some(Vec::new()), ..Output::default() }, ..RecordStream::default() }
    }

    /// Makes the stream flag the records that keep the time of their receipt.
    pub fn flag_times_of_receipt(&mut self) {
        self.output.flags_times_of_receipt = true;
    }

    pub fn into_trace(self) -> Vec<Traced> {
        self.output.trace.unwrap_or_default()
    }

    /// Whether a batch should be taken before more is pushed.
    pub fn is_full(&self) -> bool {
        self.output.ready.stored_len >= BATCH_BYTES
    }

    /// Returns the position after the last source byte that was pushed.
    pub fn position(&self) -> u64 {
        self.assembler.position()
    }

    /// Adds text and returns the number of source bytes consumed; see [`RecordAssembler::push`]. Take a batch before
    /// the rest is pushed.
    pub fn push(&mut self, rules: &FileRules<'_>, text: &[u8], source_len: u64, times: Times) -> u64 {
        self.output.tally.now = times.received_at;
        self.output.stored.reserve(text.len());
        self.assembler.push(text, source_len, rules.assembly(), times, &mut Sink::new(&mut self.output, rules))
    }

    /// Completes the records that have waited long enough.
    pub fn expire(&mut self, rules: &FileRules<'_>, clock: u64) {
        self.assembler.expire(rules.assembly(), clock, &mut Sink::new(&mut self.output, rules));
    }

    /// Notes that the file was rotated. Its records continue in the next bytes that are pushed.
    pub fn end_file(&mut self, rules: &FileRules<'_>, clock: u64) {
        self.assembler.end_file(rules.assembly(), clock, &mut Sink::new(&mut self.output, rules));
    }

    /// Completes the records of an output stream that is silent while the other one writes.
    pub fn release_silent(&mut self, rules: &FileRules<'_>) {
        self.assembler.release_silent(rules.assembly(), &mut Sink::new(&mut self.output, rules));
    }

    /// Completes all records.
    pub fn flush(&mut self, rules: &FileRules<'_>) {
        self.assembler.flush(rules.assembly(), &mut Sink::new(&mut self.output, rules));
    }

    /// Whether [`RecordStream::expire`] could complete something at this time.
    pub fn is_due(&self, clock: u64) -> bool {
        self.assembler.is_due(clock)
    }

    /// Removes the records before the last boundary. Returns `None` if the boundary has not moved.
    pub fn take(&mut self) -> Option<Batch> {
        let output = &mut self.output;
        let Boundary { position: end, stored_len, records } = output.ready;
        if end == output.taken {
            output.stored.shrink_to_fit();
            return None;
        }
        let later = output.stored.split_off(stored_len);
        let stored = std::mem::replace(&mut output.stored, later);
        output.ready = Boundary { position: end, stored_len: 0, records: 0 };
        output.taken = end;
        output.records -= records;
        let (earlier_mark, earlier_len) = &mut output.earlier_mark;
        let mark = if *earlier_len > 0 { earlier_mark.clone() } else { output.mark.clone() };
        *earlier_len = earlier_len.saturating_sub(stored_len);
        Some(Batch { end, records, tally: output.tally.take(), mark, stored })
    }
}

/// Where an assembled text stands within its record. An ordinary record is one text, which is first and not continued.
#[derive(Clone, Copy)]
struct Progress {
    is_first: bool,
    is_continued: bool,
    parts_written: usize,
}

struct Sink<'s, 'r> {
    output: &'s mut Output,
    rules: &'s FileRules<'r>,
}

impl<'s, 'r> Sink<'s, 'r> {
    fn new(output: &'s mut Output, rules: &'s FileRules<'r>) -> Sink<'s, 'r> {
        if output.mark != *rules.mark() {
            let previous = std::mem::replace(&mut output.mark, rules.mark().clone());
            let oldest = if output.earlier_mark.1 > 0 { output.earlier_mark.0.clone() } else { previous };
            output.earlier_mark = (oldest, output.stored.len());
        }
        Sink { output, rules }
    }

    fn write(&mut self, record: &Record<'_>) {
        stored::write(&mut self.output.stored, record);
        self.output.records += 1;
    }

    /// Gives a record that the stages have kept its final time, and writes it.
    #[inline]
    fn write_kept(&mut self, draft: &mut Draft<'_>, progress: &mut Progress) {
        if draft.wants_time {
            draft.record.at = self.output.timeline.place(draft.own_time, draft.reference);
        }
        if self.output.flags_times_of_receipt {
            draft.record.has_time_of_receipt = !draft.reference.is_of_writing && draft.has_first_time();
        }
        self.write_within_limits(&draft.record, progress);
    }

    /// Writes a record as it is, or in parts if it must be split. Parts are counted in `progress`.
    #[inline]
    fn write_within_limits(&mut self, record: &Record<'_>, progress: &mut Progress) {
        let Progress { is_first, is_continued, parts_written } = *progress;
        let is_whole_record = is_first && !is_continued;
        let (max_lines, max_bytes) = match self.rules.multiline() {
            Some(multiline) => (multiline.max_lines, multiline.max_bytes),
            None => (usize::MAX, MAX_BYTES as usize),
        };
        if let Some(parser) = self.rules.joining()
            && (!is_whole_record || exceeds(&record.text, max_lines, max_bytes))
        {
            // A record that is split counts as one failure, however many parts follow.
            if is_first {
                self.output.tally.fail(parser.name(), Failure::Limit);
            }
            progress.parts_written = self.write_parts(record, parts_written, max_lines, max_bytes);
        } else {
            self.write(record);
        }
    }

    /// Notes the result for a record if the stream is traced. Its parts follow the first `stored_before` bytes.
    #[inline]
    fn trace(&mut self, draft: &Draft<'_>, stored_before: usize, is_kept: bool) {
        let Output { trace: Some(trace), stored, tally, .. } = &mut *self.output else { return };
        let mut records: Vec<_> = stored::records(&stored[stored_before..]).map(Record::into_owned).collect();
        if !is_kept {
            let at = draft.own_time.unwrap_or(draft.record.at);
            records.push(Record { at, ..draft.record.clone() }.into_owned());
        }
        trace.push(Traced { start: draft.offset, records, tally: tally.take(), explanation: draft.explanation });
    }

    /// Writes a record in parts that are within the limits. `before` is the number of its earlier parts. Returns the
    /// number of parts so far.
    #[cold]
    fn write_parts(&mut self, record: &Record<'_>, before: usize, max_lines: usize, max_bytes: usize) -> usize {
        let lines = memchr::memchr_iter(b'\n', &record.text).count() + 1;
        let max_lines = max_lines.max(lines.div_ceil(PARTS_MAX));
        let max_bytes = max_bytes.max(record.text.len().div_ceil(PARTS_MAX));
        let mut part = Record { text: Cow::Borrowed(&[]), parsed_level: record.level(), cut: false, ..record.clone() };
        let mut rest = &record.text[..];
        let mut number = before;
        loop {
            let (text, after) = split_first_part(rest, max_lines, max_bytes);
            rest = after;
            number += 1;
            part.text = Cow::Borrowed(text);
            part.metadata.set(PART.as_bytes(), itoa::Buffer::new().format(number).as_bytes());
            part.cut = record.cut && rest.is_empty();
            self.write(&part);
            if rest.is_empty() {
                return number;
            }
            // Each part is 1 ns later, which keeps their order. Only the first has the metadata of the record.
            part.at = part.at.saturating_add(1);
            part.metadata = Fields::default();
        }
    }
}

/// Returns the first part of a text and the rest, without a line end between them. The part ends after `max_lines`, or
/// else with the last line that fits, or else within a line.
fn split_first_part(text: &[u8], max_lines: usize, max_bytes: usize) -> (&[u8], &[u8]) {
    let window = &text[..text.len().min(max_bytes + 1)];
    let mut line_end = memchr::memchr_iter(b'\n', window).nth(max_lines - 1);
    if line_end.is_none() && text.len() > max_bytes {
        line_end = memchr::memrchr(b'\n', window);
    }
    match line_end {
        Some(end) => (&text[..end], &text[end + 1..]),
        None => text.split_at(char_boundary(text, max_bytes)),
    }
}

#[inline]
fn exceeds(text: &[u8], max_lines: usize, max_bytes: usize) -> bool {
    text.len() > max_bytes || (text.len() >= max_lines && memchr::memchr_iter(b'\n', text).count() >= max_lines)
}

impl RecordSink for Sink<'_, '_> {
    #[inline]
    fn record(&mut self, Assembled { record, start, is_continued }: Assembled<'_>) {
        let output = &mut *self.output;
        let index = stream_index(record.stream);
        let mut draft = Draft::new(record, start, output.tally.now);

        let mut progress = Progress { is_first: true, is_continued, parts_written: 0 };
        if let Some(earlier) = output.continued[index].take() {
            progress = Progress { is_first: false, is_continued, parts_written: earlier.parts_written };
            earlier.pass_fields_to(&mut draft.record);
        }
        // The next part inherits this level. It is read now, because the stages may change the text.
        let level_before_stages = if is_continued { draft.record.level() } else { None };

        draft.history = output.histories[index];
        let is_kept = self.rules.apply(&mut draft, &mut output.tally);
        output.histories[index] = draft.history;

        let stored_before = output.stored.len();
        if is_kept {
            self.write_kept(&mut draft, &mut progress);
        }
        self.trace(&draft, stored_before, is_kept);

        if is_continued {
            let parsed_level = draft.record.parsed_level.or(level_before_stages);
            let without_text = Record { text: Cow::Borrowed(&[]), parsed_level, ..draft.record }.into_owned();
            let continued = Continued { parts_written: progress.parts_written, without_text };
            self.output.continued[index] = Some(Box::new(continued));
        }
    }

    #[inline]
    fn boundary(&mut self, position: u64) {
        self.output.ready = Boundary { position, stored_len: self.output.stored.len(), records: self.output.records };
    }

    #[inline]
    fn is_full(&self) -> bool {
        self.output.ready.stored_len >= BATCH_BYTES
    }

    #[inline]
    fn held_bytes(&self) -> usize {
        self.output.stored.len() - self.output.ready.stored_len
    }
}
