//! Assembles the bytes of one file or container into whole records, before the stages and the WAL see them.
//!
//! Positions count the source bytes that were pushed. After each line the assembler reports the last *boundary*: a
//! position at which every earlier record has been passed on and no later one has. Only bytes before a boundary are
//! stored, so assembling again from a stored position neither splits nor repeats a record.
//!
//! Limits: a record is passed on when it has waited too long, and when [`HELD_BYTES_MAX`] bytes follow the last
//! boundary.

use crate::chunk::join::OPEN_NS;
use crate::chunk::split::{LineStart, Slot, SplitLine, SplitOptions, Splitter, Wrapping};
use crate::cri::Stream;
use crate::multiline::{Joiner, Multiline, Rule};
use crate::record::Record;
use std::borrow::Cow;

/// The maximum number of source bytes after the last boundary. It also limits the text that stages see as one record.
pub const HELD_BYTES_MAX: u64 = 4 << 20;
/// A record that keeps growing is passed on after this many times `wait`, and continues as a further part.
const WAITS_MAX: u64 = 10;
/// A stream counts as silent if the other streams of its file have written this much since its last line.
const SILENT_BYTES: u64 = 16 << 10;
/// A buffer of up to this size is kept for the next record.
const KEPT_BYTES: usize = 2 << 10;

/// The rules for the next lines. They may change at any time.
#[derive(Clone, Copy, Debug)]
pub struct AssemblyRules<'a> {
    pub wrapping: Wrapping,
    pub multiline: Option<&'a Multiline>,
}

impl AssemblyRules<'_> {
    fn split(self) -> SplitOptions {
        SplitOptions { wrapping: self.wrapping, line_bytes: HELD_BYTES_MAX as usize }
    }

    fn wait_ns(self) -> u64 {
        self.multiline.map_or(0, |multiline| u64::try_from(multiline.wait.as_nanos()).unwrap_or(u64::MAX))
    }
}

/// The two times of a push, in nanoseconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Times {
    /// The Unix time of receipt.
    pub received_at: u64,
    /// The clock for timeouts. It should stand still while further lines could not arrive.
    pub clock: u64,
}

/// A record that is passed on.
#[derive(Debug)]
pub struct Assembled<'a> {
    pub record: Record<'a>,
    /// The position of its first byte.
    pub start: u64,
    /// Whether the record was too long to hold, so that the next one of its stream is a further part.
    pub is_continued: bool,
}

pub trait RecordSink {
    fn record(&mut self, assembled: Assembled<'_>);
    fn boundary(&mut self, position: u64);
    /// Whether the sink should be emptied before it gets more records.
    fn is_full(&self) -> bool;
    /// Returns the size of the records that the sink has got since the last boundary.
    fn held_bytes(&self) -> usize;
}

#[derive(Debug, Default)]
pub struct RecordAssembler {
    splitter: Splitter,
    /// The open records of lines without a stream, of stdout and of stderr.
    streams: [OpenRecord; 3],
    /// The position after the last byte.
    position: u64,
    /// The highest position after a record that was passed on.
    passed: u64,
    boundary: u64,
    /// The `wait` of the last push.
    wait_ns: u64,
}

/// Returns the index of a stream in an array with an element for lines without a stream, stdout and stderr.
pub fn stream_index(stream: Option<Stream>) -> usize {
    stream.map_or(0, |stream| 1 + stream as usize)
}

#[derive(Debug, Default)]
struct OpenRecord {
    /// The origin of the first line, or `None` if no record is open.
    began: Option<LineStart>,
    /// The position after the last line, and the clock at its arrival.
    last: LineStart,
    traceback: Option<Traceback>,
    /// The times of the first and of the last line.
    at: u64,
    last_at: u64,
    stream: Option<Stream>,
    text: Vec<u8>,
    cut: bool,
    joiner: Joiner,
}

/// The first line of a Python traceback within a record, in case that is taken back.
#[derive(Clone, Copy, Debug)]
struct Traceback {
    began: LineStart,
    at: u64,
    /// The length of the record's text before it.
    offset: usize,
}

impl RecordAssembler {
    /// Returns an assembler whose first byte has this position.
    pub fn at(position: u64) -> RecordAssembler {
        RecordAssembler { position, passed: position, boundary: position, ..RecordAssembler::default() }
    }

    pub fn position(&self) -> u64 {
        self.position
    }

    /// Adds text and returns the number of source bytes that it has consumed, which is less than `source_len` if the
    /// sink is full. If decoding has changed the length of the text, it must be at most one line.
    pub fn push(
        &mut self,
        text: &[u8],
        source_len: u64,
        rules: AssemblyRules<'_>,
        times: Times,
        sink: &mut impl RecordSink,
    ) -> u64 {
        let start = self.position;
        let mut rest = text;
        let mut at = times.received_at;
        while self.position < start + source_len {
            let began = LineStart { position: self.position, time: times.clock };
            let line = if rest.is_empty() { None } else { self.splitter.next(&mut rest, began, at, rules.split()) };
            self.position = (start + source_len).saturating_sub(rest.len() as u64);
            at = at.saturating_add(1);
            if let Some(line) = line {
                self.add(line, rules, times.clock, sink);
            }
            self.report_boundary(sink);
            if self.holds_too_much(sink) {
                self.make_space(rules, times.clock, sink);
            }
            if sink.is_full() {
                break;
            }
        }
        self.wait_ns = rules.wait_ns();
        self.position - start
    }

    /// Whether [`RecordAssembler::expire`] could pass on something at this time. It needs no rules, so it is cheap.
    pub fn is_due(&self, clock: u64) -> bool {
        let records = self.streams.iter().filter(|open| open.began.is_some()).map(|open| (open.last, self.wait_ns));
        let lines = self.splitter.unfinished().map(|(began, _)| (began, OPEN_NS));
        records.chain(lines).any(|(since, wait_ns)| clock.saturating_sub(since.time) >= wait_ns)
    }

    /// Passes on the lines and records that have waited long enough.
    pub fn expire(&mut self, rules: AssemblyRules<'_>, clock: u64, sink: &mut impl RecordSink) {
        let has_waited = |since: LineStart, ns: u64| clock.saturating_sub(since.time) >= ns;
        for slot in Slot::ALL {
            if self.splitter.began(slot).is_some_and(|began| has_waited(began, OPEN_NS.max(rules.wait_ns()))) {
                self.close_line(slot, rules, 0, sink);
            }
        }
        for index in 0..self.streams.len() {
            let OpenRecord { last, stream, .. } = self.streams[index];
            // An unfinished line may turn out to belong to the record.
            let slots = [Some(Slot::Raw), stream.map(Slot::Pieces)];
            if has_waited(last, rules.wait_ns())
                && slots.iter().flatten().all(|slot| self.splitter.began(*slot).is_none())
            {
                self.pass_on(index, false, rules, sink);
            }
        }
        self.report_boundary(sink);
    }

    /// Passes on the records of silent streams without their wait, because they hold back all later bytes.
    pub fn release_silent(&mut self, rules: AssemblyRules<'_>, sink: &mut impl RecordSink) {
        for index in 0..self.streams.len() {
            let OpenRecord { last, stream, .. } = self.streams[index];
            let has_pieces = stream.is_some_and(|stream| self.splitter.began(Slot::Pieces(stream)).is_some());
            let end = self.splitter.began(Slot::Raw).map_or(self.position, |began| began.position);
            if end.saturating_sub(last.position) >= SILENT_BYTES && !has_pieces {
                self.pass_on(index, false, rules, sink);
            }
        }
        self.report_boundary(sink);
    }

    /// Passes on everything, so that the current position is a boundary.
    pub fn flush(&mut self, rules: AssemblyRules<'_>, sink: &mut impl RecordSink) {
        for slot in Slot::ALL {
            self.close_line(slot, rules, 0, sink);
        }
        for index in 0..self.streams.len() {
            self.pass_on(index, false, rules, sink);
        }
        self.report_boundary(sink);
    }

    /// Ends the last line of a rotated file. Records and pieces of lines continue in its successor.
    pub fn end_file(&mut self, rules: AssemblyRules<'_>, clock: u64, sink: &mut impl RecordSink) {
        self.close_line(Slot::Raw, rules, clock, sink);
        self.report_boundary(sink);
    }

    #[inline]
    fn holds_too_much(&self, sink: &impl RecordSink) -> bool {
        (self.position - self.boundary).max(sink.held_bytes() as u64) > HELD_BYTES_MAX
    }

    /// Closes what holds the boundary back, the oldest first, until the boundary is near the position.
    #[cold]
    fn make_space(&mut self, rules: AssemblyRules<'_>, clock: u64, sink: &mut impl RecordSink) {
        while self.holds_too_much(sink) {
            let Some(oldest) = self.oldest() else { return };
            let is_oldest = |began: Option<LineStart>| began.is_some_and(|began| began.position == oldest);
            if let Some(index) = self.streams.iter().position(|open| is_oldest(open.began)) {
                self.pass_on(index, false, rules, sink);
            } else if let Some(slot) = Slot::ALL.into_iter().find(|slot| is_oldest(self.splitter.began(*slot))) {
                self.close_line(slot, rules, clock, sink);
            }
            self.report_boundary(sink);
        }
    }

    fn close_line(&mut self, slot: Slot, rules: AssemblyRules<'_>, clock: u64, sink: &mut impl RecordSink) {
        if let Some(line) = self.splitter.close(slot, rules.split()) {
            self.add(line, rules, clock, sink);
        }
    }

    #[inline]
    fn add(&mut self, line: SplitLine<'_>, rules: AssemblyRules<'_>, clock: u64, sink: &mut impl RecordSink) {
        let index = stream_index(line.stream);
        let last = LineStart { position: self.position, time: clock };
        if self.streams[index].joiner.takes_back_traceback(&line.text) {
            self.split_before_traceback(index, rules, sink);
        }
        let open = &mut self.streams[index];
        let mut is_part = false;
        if let Some(began) = open.began {
            let rule = rules.multiline.map(|multiline| &multiline.rule);
            // A runtime knows when it has read a line. For other files only the arrival tells.
            let gap_ns = match line.stream {
                Some(_) => line.at.saturating_sub(open.last_at),
                None => clock.saturating_sub(open.last.time),
            };
            let continues = rule.is_some_and(|rule| open.joiner.continues(rule, &open.text, &line.text, gap_ns));
            let is_young = clock.saturating_sub(began.time) < rules.wait_ns().saturating_mul(WAITS_MAX);
            if continues && is_young && self.position - began.position <= HELD_BYTES_MAX {
                open.text.push(b'\n');
                if open.joiner.has_new_traceback() {
                    open.traceback = Some(Traceback { began: line.began, at: line.at, offset: open.text.len() });
                }
                open.text.extend_from_slice(&line.text);
                open.cut = open.cut || line.cut;
                open.last = last;
                open.last_at = line.at;
                if open.joiner.has_ended() {
                    self.pass_on(index, false, rules, sink);
                }
                return;
            }
            is_part = continues;
            if is_part {
                open.joiner.begin_part();
            }
            self.pass_on(index, is_part, rules, sink);
        }
        let open = &mut self.streams[index];
        let SplitLine { text, at, stream, cut, began } = line;
        if !is_part && rules.multiline.is_none_or(|multiline| open.joiner.begin(&multiline.rule, &text)) {
            self.passed = self.position;
            let record = Record { at, stream, text, cut, ..Record::default() };
            return sink.record(Assembled { record, start: began.position, is_continued: false });
        }
        open.text.extend_from_slice(&text);
        open.began = Some(began);
        open.last = last;
        open.at = at;
        open.last_at = at;
        open.stream = stream;
        open.cut = cut;
    }

    #[cold]
    fn split_before_traceback(&mut self, index: usize, rules: AssemblyRules<'_>, sink: &mut impl RecordSink) {
        let open = &mut self.streams[index];
        let Some(Traceback { began, at, offset }) = open.traceback else { return };
        let traceback = open.text.split_off(offset);
        let last = std::mem::replace(&mut open.last, began);
        self.pass_on(index, false, rules, sink);
        let open = &mut self.streams[index];
        open.text = traceback;
        open.began = Some(began);
        open.last = last;
        open.at = at;
    }

    #[inline]
    fn pass_on(&mut self, index: usize, is_continued: bool, rules: AssemblyRules<'_>, sink: &mut impl RecordSink) {
        let open = &mut self.streams[index];
        let Some(began) = open.began.take() else { return };
        let mut text = &open.text[..];
        // `auto` joins empty lines before it knows whether the record continues after them.
        if rules.multiline.is_some_and(|multiline| matches!(multiline.rule, Rule::Auto)) && !is_continued {
            while let [before @ .., b'\n'] = text {
                text = before;
            }
        }
        let OpenRecord { at, stream, cut, .. } = *open;
        let record = Record { at, stream, text: Cow::Borrowed(text), cut, ..Record::default() };
        sink.record(Assembled { record, start: began.position, is_continued });
        self.passed = self.passed.max(open.last.position);
        open.traceback = None;
        open.text.clear();
        open.text.shrink_to(KEPT_BYTES);
    }

    /// Returns the position of the first byte that has not been passed on.
    #[inline]
    fn oldest(&self) -> Option<u64> {
        let records = self.streams.iter().filter_map(|open| open.began);
        records.chain(self.splitter.unfinished().map(|(began, _)| began)).map(|began| began.position).min()
    }

    #[inline]
    fn report_boundary(&mut self, sink: &mut impl RecordSink) {
        let position = self.oldest().unwrap_or(self.position);
        if self.passed <= position && self.boundary < position {
            self.boundary = position;
            sink.boundary(position);
        }
    }
}
